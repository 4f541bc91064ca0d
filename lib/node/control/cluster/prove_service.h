/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The server side of the peer service's Prove method, which security/proof.h describes. All
 * functions run on the control thread.
 */

#include <api/peer/peer.h>
#include <node/control/security/proof.h>
#include <node/control/server/auth.h>

struct control_proofs;

/** Creates the component, as component.h describes. */
struct control_proofs *control_proofs_create(struct control_env *env);

/** Returns true if `node` has dialed this node and authenticated itself. */
bool control_proof_has_node(const struct control_proofs *proofs, uint64_t node);

/** Handles either step of a Prove call; see rp_peer_backend.prove. */
void control_proof_on_prove(struct control_proofs *proofs, uint64_t token, uint64_t connection,
	const struct rp_peer_prove *prove);

/** Discards the unfinished exchange of a closed connection. */
void control_proof_on_closed(struct control_proofs *proofs, uint64_t connection);

/** Allocates and frees the table of unfinished exchanges. */
extern const struct control_component control_proof_component;

/** Returns true if any node has dialed this node and authenticated itself. */
bool control_proof_has_any_node(const struct control_proofs *proofs);

/** Returns the number of exchanges that await their second step. */
uint64_t control_proof_pending(const struct control_proofs *proofs);
