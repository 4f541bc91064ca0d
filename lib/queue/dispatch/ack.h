/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands with which a consumer follows up a delivery: RP_QUEUE_ACK, and the commands for one
 * message, which are RP_QUEUE_GET, _REJECT, _RETRY, _EXTEND, _DISCARD and _FINISH.
 *
 * A command may be interrupted, as progress.h describes. The result's data is appended to
 * rp_queues.found. `node` is the publisher's node. Only the shard's thread may call these
 * functions.
 */

#include <queue/state.h>

/**
 * Executes RP_QUEUE_ACK, and returns its status.
 *
 * @param ranges The rest of the body.
 * @param result Its `missing` receives the number of ids that were not found.
 * @param has_session If false, an ack that the work budget could interrupt is not started, and has
 *   the status RP_Q_STALL.
 */
enum rp_qstatus ack_execute(struct state *s, uint64_t node, const struct rp_queue_ack *head,
	struct rp_span ranges, struct frame_result *result, bool has_session);

/**
 * Executes a command whose body begins with struct rp_queue_message_ref, and returns its status.
 */
enum rp_qstatus ack_execute_for_message(struct state *s, uint64_t node, enum rp_queue_command type,
	const struct rp_queue_message_ref *ref, struct rp_span body);

/** Executes RP_QUEUE_FINISH, and returns its status. */
enum rp_qstatus ack_execute_finish(
	struct state *s, uint64_t node, const struct rp_queue_finish *in, struct rp_span body);

/**
 * Prepares a command whose result will have the value of the message `r`. ack_count_read() follows.
 *
 * @return RP_Q_OK if the message is in memory, RP_Q_STALL if the command has been interrupted, or
 *   RP_Q_LIMIT without the memory for the result.
 */
enum rp_qstatus ack_admit_read(struct state *s, const struct log_ref *r);

/** Counts `bytes` bytes of messages in a result, which may pause the tenant's further reads. */
void ack_count_read(struct state *s, size_t bytes);

/** Returns true if something may have been waiting for an ack, or for the end of a job. */
bool ack_needs_step(const struct state *s);
