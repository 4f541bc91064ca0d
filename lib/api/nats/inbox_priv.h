/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The subscriptions of a connection. Ringpost has no fan-out, so a subscription is only an inbox
 * for the replies to the requests of the same connection.
 */

#include <api/nats/state_priv.h>

/** Executes SUB with a sid of at most SID_BYTES_MAX bytes. A refusal leaves the connection open. */
void nats_subscribe(struct rp_nats_conn *conn, struct rp_span subject, struct rp_span sid);

/** Executes UNSUB. A `count` other than 0 ends the subscription after that many messages. */
void nats_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count);

/**
 * Finds the inbox for a reply subject of at most SUBJECT_BYTES_MAX bytes.
 *
 * @param reply Receives the address, which is empty if there is no such inbox.
 * @return The inbox, or NULL.
 */
struct nats_inbox *nats_inbox_find(
	struct rp_nats_conn *conn, struct rp_span subject, struct nats_reply *reply);

/** Counts a message for an inbox, which may end the inbox and detach its pull requests. */
void nats_inbox_count(struct rp_nats_conn *conn, struct nats_inbox *inbox);

/** Stores the address for the only reply to a request, and counts that reply in advance. */
static inline void nats_inbox_reserve(
	struct rp_nats_conn *conn, struct rp_span subject, struct nats_reply *reply)
{
	struct nats_inbox *inbox = nats_inbox_find(conn, subject, reply);

	if (inbox)
		nats_inbox_count(conn, inbox);
}

/** Ends all subscriptions of a connection. */
void nats_inboxes_free(struct rp_nats_conn *conn);
