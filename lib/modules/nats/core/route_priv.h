/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Core NATS: passes each published message to the matching subscriptions on all shards and nodes.
 * lib/modules/nats/README.md describes the design.
 *
 * The publisher's shard searches the local tree of interests. The shard delivers to the local
 * subscriptions, chooses one member of each queue group, and sends one copy to every other shard
 * that has subscriptions outside of queue groups. This work is the message's fan-out. A large
 * fan-out stays open for several loop iterations. Only the later messages of the same user wait for
 * that fan-out. The users take turns with their open fan-outs and with their records from other
 * shards.
 */

#include <modules/nats/conn/work_priv.h>

/** Prepares the routing of a new listener, including the relay and the table of interests. */
void nats_route_init(struct rp_nats *nats);

/** Abandons the open fan-outs of a listener that is being destroyed. */
void nats_route_stop(struct rp_nats *nats);

/** Frees the routing state after all connections have been freed. */
void nats_route_free(struct rp_nats *nats);

/** Prepares the part of a new connection that belongs to core NATS. */
void nats_route_conn_init(struct rp_nats_conn *conn);

/** Ends the router's responses to a connection that is being closed. */
void nats_route_conn_stop(struct rp_nats_conn *conn);

/** Returns true if a connection pays for an open fan-out, whose end calls nats_resume(). */
static inline bool nats_route_uses(const struct rp_nats_conn *conn)
{
	const struct nats_fanout *f = conn->user->routing.fanout;

	return f && f->payer == conn;
}

/**
 * Returns true if a connection may publish `bytes` now. Otherwise the connection is woken later.
 */
bool nats_route_admit(struct rp_nats_conn *conn, size_t bytes);

/** Works as nats_route_admit() for a subscription. */
bool nats_route_admit_subscription(struct rp_nats_conn *conn);

/** Notes what the last operation of a connection has sent to other shards. */
void nats_route_account(struct rp_nats_conn *conn);

/**
 * Returns true if the connection's operations have taken effect on all shards of the node, so that
 * PONG may follow. Otherwise wakes the connection later.
 */
bool nats_route_settle(struct rp_nats_conn *conn);

/**
 * Executes a PUB or HPUB after nats_route_admit().
 *
 * @param captured A stream has the subject, and has taken care of the response and of errors.
 */
void nats_route_publish(struct rp_nats_conn *conn, const struct nats_message *m, bool captured);

/**
 * Copies a message of the listener itself, which nats_route_step() then publishes.
 *
 * @param tenant Names the cause. If too many messages wait, the tenant with the most loses one.
 */
void nats_route_post(struct rp_nats *nats, struct rp_span tenant, struct rp_span subject,
	struct rp_span payload);

/**
 * Continues the open fan-outs, and executes records, each within a budget. Returns true if there
 * was work.
 */
bool nats_route_step(struct rp_nats *nats);

/** Returns true if nats_route_step() or nats_relay_flush() has work. */
bool nats_route_has_work(const struct rp_nats *nats);

/** Returns true if the client probably owes or awaits the reply to a core request. */
static inline bool nats_conn_has_open_replies(const struct rp_nats_conn *conn)
{
	return conn->core.open_replies > 0 &&
	       conn->nats->now_ns - conn->core.request_ns < UNANSWERED_NS;
}
