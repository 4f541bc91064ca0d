/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The attach of a consumer's subscriber. The command comes from another node, and is validated.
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
enum rp_qstatus consumer_attach(struct state *s, uint64_t node,
	const struct rp_queue_attach *attach, const struct rp_consumer_settings *settings,
	uint64_t age_ns);

/** Notes the first event that a departed client's subscription has not passed on. */
void consumer_note_unseen(struct consumer *c, uint64_t event);
