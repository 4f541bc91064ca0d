/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The hooks through which the queue engine calls its durable queues. */

#include <queue/journal.h>

/** The value of rp_queues.journal on a shard with durable queues. */
extern const struct journal_ops durable_journal_ops;
