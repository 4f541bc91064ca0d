/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What settings.c offers to the other files at the top of this folder. */

#include <queue/base/directory.h>

/** Does something with one queue of a pass. */
typedef void queue_visitor(struct rp_queues *qs, struct queue *q);

/** Makes the cached policy of every queue out of date. */
void next_policy_version(struct rp_queues *qs);

/** Gives the present settings to all states of a queue. */
void apply_policy(struct rp_queues *qs, struct queue *q);

/** Applies new settings to a queue that is in use. */
void queue_on_policy(struct rp_queues *qs, struct queue *q);

/** Makes every queue resolve the settings again. An idle queue does so at the next use. */
void renew_all_policies(struct rp_queues *qs, queue_visitor *renew);
