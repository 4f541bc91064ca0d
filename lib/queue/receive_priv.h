/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What receive.c offers to the other files at the top of this folder. */

#include <queue/base/directory.h>

/** Processes the frames that this shard has sent to itself so far. */
void receive_loopback(struct rp_queues *qs);
