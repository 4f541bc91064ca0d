/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Executes the runs of commands that relay/command_run.h describes.
 *
 * Only the shard's thread may call this function.
 */

#include <queue/state.h>

/**
 * Executes RP_QUEUE_PUBLISH_RUN or RP_QUEUE_RESPOND_RUN from `node`, and returns the run's status.
 */
enum rp_qstatus run_items_execute(struct state *s, uint64_t node, enum rp_queue_command type,
	struct rp_span items, uint64_t age_ns);
