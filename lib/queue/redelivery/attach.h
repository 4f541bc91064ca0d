/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The two ways in which a consumer arrives at a dispatcher: its subscriber attaches, or the
 * previous dispatcher sends the consumer's runs. Both inputs come from other nodes, and are
 * validated.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/consumer/consumer.h>

/**
 * Executes RP_QUEUE_ATTACH from `node`, sent `age_ns` ago. A known consumer that names one of its
 * events resumes and keeps its messages. Any other consumer starts afresh. An attach that is out of
 * date is answered with FRAME_ENDED.
 *
 * @return RP_Q_OK, or RP_Q_LIMIT if the shard has too many consumers.
 */
enum rp_qstatus consumer_attach(struct state *s, uint64_t node, const struct frame_attach *attach,
	const struct rp_consumer_settings *settings, uint64_t age_ns);

/**
 * Restores the next run of a consumer from the description in a transfer or a handover.
 *
 * @return False if the description does not fit the consumer's events or the queue's messages. The
 *   state is then unchanged.
 */
bool consumer_restore_run(struct consumer *c, const struct frame_run *in, struct rp_span data);
