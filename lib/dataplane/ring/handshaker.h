/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The threads that compute the TLS handshakes of inbound connections. The NATS listener and the
 * links each have a handshaker, so that a flood at one TCP port delays nobody at the other.
 *
 * A step of a handshake takes up to a millisecond or more, which would stall a shard. The shard
 * therefore lends the session to these threads, one of which responds with a message on the
 * shard's helper ring. The threads also destroy sessions, because they have allocated their memory.
 *
 * Each shard has a ring of requests, which all threads serve. The ring reserves a slot for each
 * session that the shard may lend. A shard destroys a session itself if the other slots are full.
 */

#include <dataplane/ring/ring.h>

/** The most sessions that a shard may have lent at a time, to all handshakers together. */
#define RP_HANDSHAKER_LENT_MAX (RP_RING_HELPER_SLOTS / 2)

struct rp_handshaker;
struct rp_tls_session;

/**
 * Starts the threads on the CPUs of the caller, which is the control thread.
 *
 * @param done The type of the messages that return the sessions, in `tls_step_done`.
 * @param slots The capacity of each shard's ring, at least RP_HANDSHAKER_LENT_MAX.
 * @return The handshaker, or NULL with errno set by pthread_create().
 */
struct rp_handshaker *rp_handshaker_create(struct rp_ring_set *rings, enum rp_ring_msg_type done,
	uint32_t shards, uint32_t threads, uint32_t slots);

/**
 * Lets the threads finish all requests, and ends the threads. The shards must have stopped. The
 * remaining messages are then on the helper rings. No step may follow.
 */
void rp_handshaker_stop(struct rp_handshaker *h);

/** Frees a handshaker that has stopped. `h` may be NULL. */
void rp_handshaker_destroy(struct rp_handshaker *h);

/*
 * The functions below run on the shard `shard`, or on the control thread after the shards have
 * stopped. They neither block nor fail.
 */

/** Lends a session for one call of rp_tls_handshake(). The response returns `conn`. */
void rp_handshaker_step(
	struct rp_handshaker *h, uint32_t shard, void *conn, struct rp_tls_session *session);

/** Destroys a session now or later. The session must not be lent. */
void rp_handshaker_release(struct rp_handshaker *h, uint32_t shard, struct rp_tls_session *session);
