/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Reports the cause of a failed delivery in the counters, in a task's history and in the log. A
 * line of the log reads:
 *
 * 	queue mail: message 4294967297 with the key "order-17" is requeued after delivery 1 to
 * 	web-3: the consumer disconnected
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/redelivery/fate.h>

/** Returns a static clause that names the cause of a failure to an operator. */
const char *failure_text(enum failure why);

/**
 * Counts and logs a failed delivery, before its fate is applied. The log has a limit for each
 * cause, so that frequent retries do not hide a crash.
 *
 * @param c The consumer that has had the item, or NULL for an orphan.
 */
void failure_report(
	const struct consumer *c, const struct entry *e, enum failure why, enum fate fate);
