/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands with which a consumer follows up a delivery: RP_QUEUE_ACK, and the commands for one
 * message, which are RP_QUEUE_GET, _REJECT, _RETRY, _EXTEND and _DISCARD.
 *
 * A command may be interrupted, as progress.h describes. The result's data is appended to
 * rp_queues.found. `node` is the publisher's node. Only the shard's thread may call these
 * functions.
 */

#include <queue/state.h>

/**
 * Executes RP_QUEUE_ACK, and returns its status.
 *
 * @param head NULL if the body was too short.
 * @param ranges The rest of the body.
 * @param result Its `count` receives the number of ids that were not found.
 * @param has_session If false, an ack that the work budget could interrupt is not started, and has
 *   the status RP_Q_STALL.
 */
enum rp_qstatus ack_execute(struct state *s, uint64_t node, const struct rp_queue_ack *head,
	struct rp_span ranges, struct frame_result *result, bool has_session);

/** Executes a command whose body begins with struct rp_queue_message_ref, and returns its status.
 */
enum rp_qstatus ack_execute_for_message(
	struct state *s, uint64_t node, enum rp_queue_command type, struct rp_span body);
