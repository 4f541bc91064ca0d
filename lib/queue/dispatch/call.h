/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The calls that a queue's dispatcher makes to other queues: commands about jobs, and dead letters.
 *
 * This module only keeps the open calls. The callers repeat a call that has failed, and
 * dispatcher_on_call_done() gives each caller its result. A call can outlive its state, and then
 * ends without effect.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/base/directory.h>

struct entry;
struct reply_stream;
struct state;

/** The time after which a call that has failed is repeated. */
#define CALL_RETRY_NS (100 * RP_NS_PER_MS)

/**
 * An open call. The call is in rp_queues.calls until it is freed. While `owner` is set, the call is
 * also on state.calls, and counts in state.call_count and state.dead_letter_bytes.
 */
struct call {
	struct rp_hmap_node by_token;
	struct rp_list link;	    /**< A place on state.calls. */
	struct rp_list due;	    /**< A place on rp_queues.calls_due, until the submission. */
	struct state *owner;	    /**< NULL once the state is gone. */
	struct workload *workload;  /**< Counts the call while state.call_count does, or is NULL. */
	struct reply_stream *reply; /**< The reply stream that is settling, or NULL. */
	uint64_t message_id;	    /**< Otherwise, the message that the call is about. */
	uint32_t dead_letter_bytes; /**< The size of that message if it travels as a dead letter. */
	struct rp_queue_request request;
	uint8_t body[]; /**< The body of the command, and then the name of the queue. */
};

/**
 * Opens a call with one of the RP_QUEUE_JOB_ commands, which rp_queues_poll() will submit.
 *
 * @param queue The name of the queue to call.
 * @param head, key, reason The parts of the body. The function sets rp_job_name.key_bytes.
 */
struct call *call_about_job(struct state *s, enum rp_queue_command type, struct rp_span queue,
	struct rp_span head, struct rp_span key, struct rp_span reason);

/** Opens a call for a dead letter of `bytes` bytes, which the caller submits. */
struct call *call_for_dead_letter(struct state *s, uint32_t bytes);

/** Makes an entry wait for the result of a call. */
void call_bind(struct call *call, struct entry *e);

/** Arms the timer of an entry whose call has failed, so that the call is repeated. */
void call_retry_later(struct entry *e);

/** Returns the open call with a token, or NULL. */
struct call *call_find(const struct rp_queues *qs, uint64_t token);

/** Separates a call from its state, so that the call ends without effect. */
void call_orphan(struct call *call);

/** Frees a call, with or without a state. */
void call_free(struct rp_queues *qs, struct call *call);

/** Returns true if a state is below its limits on open calls. */
bool calls_may_open(const struct state *s);

/** Orphans all calls of a state. */
void calls_fini(struct state *s);

/** Opens a call whose result nobody needs. The request's name and the body are copied. */
void call_without_owner(
	struct rp_queues *qs, const struct rp_queue_request *request, const uint8_t *body);
