/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node's authentication rules: the password of the user root, and the peers that the node may
 * dial or accept (docs/reference/threat-model.md). All functions run on the control thread.
 */

#include <api/peer/peer.h>
#include <node/control/server/grpc_services.h>
#include <node/control/security/secrets.h>

struct control_auth;

/** Creates the component, as component.h describes. */
struct control_auth *control_auth_create(struct control_env *env);

/**
 * Logs what is open to strangers, and warns about the existing administrators if auth.required is
 * new on this node. Call this function in Raft mode, when the member begins to serve and when the
 * member has caught up with the log.
 */
void control_auth_review(struct control_auth *auth);

/** Calls `fn` for each way in which strangers can use the node. `text` ends with "; REMEDY". */
void control_auth_list_openings(const struct control_auth *auth,
	void (*fn)(void *arg, const char *check, const char *text), void *arg);

/**
 * Reads metrics.password_file. The call blocks.
 *
 * @param password Receives the password, or "" if the option is not set.
 * @return 0, or -EINVAL with the cause and the remedy in `why`.
 */
int control_auth_read_metrics_password(const struct rp_conf *conf,
	char password[RP_CONF_PASSWORD_BYTES_MAX + 1], char *why, size_t why_size);

/**
 * Reads root's password for a reload, and tests metrics.password_file.
 *
 * @param password Receives the password, or "" if auth.required is not set.
 * @return 0, or -EINVAL with an error in `report`.
 */
int control_auth_load(const struct rp_conf *conf, char password[RP_CONF_PASSWORD_BYTES_MAX + 1],
	struct rp_conf_report *report);

/**
 * Sets root's password to the result of control_auth_load(), and records a new one in `changes`.
 */
void control_auth_use(struct control_auth *auth, const struct rp_conf *next, const char *password,
	struct rp_conf_changes *changes);

/**
 * Returns a static text that explains why the node must not dial a peer, or NULL if that is
 * allowed.
 */
const char *control_auth_dial_refusal(
	const struct control_auth *auth, const struct rp_conf_endpoint *peer);

/**
 * Returns a static text that explains why the node must not accept a peer, or NULL if that is
 * allowed.
 */
const char *control_auth_prove_refusal(
	const struct control_auth *auth, const struct rp_peer_prove *prove);

/** Enables authentication at startup if auth.required is set. */
extern const struct control_component control_auth_component;
