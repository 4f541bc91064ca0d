/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Asks peers whether they accept a set of credentials, by dialing them as a restarted node would.
 * A trial connection ends after the proof of the secret, and changes nothing at the peer.
 */

#include <node/conf/conf.h>

struct rp_tls_config;

/** The most peers in one trial. */
#define CONTROL_TRIAL_PEERS_MAX 8

enum control_trial_verdict {
	CONTROL_TRIAL_SILENT, /**< The peer has given no verdict in time. */
	CONTROL_TRIAL_ACCEPTED,
	CONTROL_TRIAL_REFUSED,
};

/** One peer of a trial. The caller fills in the first three fields, and zeroes the others. */
struct control_trial_peer {
	uint64_t node;
	struct rp_conf_endpoint url;
	char address[64]; /**< The IP address and the port, so that no name server is needed. */
	enum control_trial_verdict verdict;
	char cause[200]; /**< The reason for a refusal. */
};

/** The node that dials. */
struct control_trial_identity {
	uint64_t node;
	const uint8_t *cluster_uuid; /**< RP_UUID_BYTES bytes */
	bool auth_required;
	struct rp_span secret;	   /**< Empty if the node has no secret. */
	struct rp_tls_config *tls; /**< For the peers with an https URL. May be NULL. */
};

/**
 * Dials all peers at once, and sets their verdicts. The function has its own event loop and blocks
 * for up to 1.5 s, so the control thread must not call it.
 *
 * @param count At most CONTROL_TRIAL_PEERS_MAX.
 */
void control_trial_dial(const struct control_trial_identity *identity,
	struct control_trial_peer *peers, unsigned count);
