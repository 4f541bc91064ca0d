/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What submit.c offers to the other files at the top of this folder. */

#include <queue/base/directory.h>

/** Submits the commands that dispatchers have for other queues, in order. */
void submit_calls(struct rp_queues *qs);
