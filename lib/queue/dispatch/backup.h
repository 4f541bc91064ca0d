/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands RP_QUEUE_EXPORT and RP_QUEUE_IMPORT, with which a backup saves and restores the
 * messages of a queue. Each command handles one page of messages, so other commands run in between.
 * A message keeps its stored bytes.
 *
 * A command that has to wait sets state.progress, as progress.h describes. Only the shard's thread
 * may call these functions.
 */

#include <queue/state.h>

/**
 * Executes RP_QUEUE_EXPORT, and appends the result's data to rp_queues.found.
 *
 * @return RP_Q_NOT_FOUND if the queue is not durable.
 */
enum rp_qstatus backup_export(
	struct state *s, const struct rp_queue_export *in, struct frame_result *result);

/** Executes RP_QUEUE_IMPORT, which adds all messages of a page or none. */
enum rp_qstatus backup_import(struct state *s, const struct rp_queue_import *in,
	struct rp_span body, struct frame_result *result);
