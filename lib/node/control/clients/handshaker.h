/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The thread that computes the TLS handshakes of the shards' clients.
 *
 * A step of a handshake takes a millisecond or more, which would stall a shard. The shard therefore
 * lends the session to this thread, which responds with TLS_STEP_DONE on the shard's helper ring.
 * The thread also destroys sessions, because the thread has allocated their memory.
 *
 * Each shard has a ring of requests to the thread. A shard lends one session at a time, and one
 * slot is reserved for that request. A shard destroys a session itself if the other slots are full.
 */

#include <node/ring/ring.h>

struct control_handshaker;
struct rp_tls_session;

/**
 * Starts the thread on the CPUs of the caller, which is the control thread.
 *
 * @param slots The capacity of each shard's ring, at least 1.
 * @return The handshaker, or NULL with errno set by pthread_create().
 */
struct control_handshaker *control_handshaker_create(
	struct rp_ring_set *rings, uint32_t shards, uint32_t slots);

/**
 * Lets the thread finish all requests, and ends the thread. The shards must have stopped. The
 * caller then delivers the remaining TLS_STEP_DONE messages. No step may follow.
 */
void control_handshaker_stop(struct control_handshaker *h);

/** Frees a handshaker that has stopped and has no lent session. `h` may be NULL. */
void control_handshaker_destroy(struct control_handshaker *h);

/*
 * The functions below run on the shard `shard`, or on the control thread after the shards have
 * stopped. They neither block nor fail.
 */

/** Lends a session for one call of rp_tls_handshake(). The shard must have no other lent session.
 */
void control_handshaker_step(
	struct control_handshaker *h, uint32_t shard, struct rp_tls_session *session);

/** Ends the loan. Call this function first when TLS_STEP_DONE arrives. */
void control_handshaker_step_done(struct control_handshaker *h, uint32_t shard);

/** Destroys a session now or later. A lent session lives until its step is done. */
void control_handshaker_release(
	struct control_handshaker *h, uint32_t shard, struct rp_tls_session *session);
