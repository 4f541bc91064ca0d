/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The formats of the request $RP.TASK.LIST.QUEUE (docs/reference/tasks.md). A request is one
 * command, which visits a bounded part of the queue, so a page may be empty although further tasks
 * follow.
 */

#include <modules/nats/jobs/format_priv.h>

/** Converts the untrusted payload of a request to a command, or returns false with an error. */
bool task_list_read(
	struct rp_span payload, struct rp_queue_task_list *page, struct job_error *error);

/** Appends the reply for the untrusted data of the command's result, which may be empty. */
void task_list_write(struct rp_bytebuf *out, struct rp_span data);
