/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Keeps the jobs of an automatic queue out of the files and the replication.
 *
 * A job's requester learns of a loss, so the job needs no copy. A *transient* job lies in a
 * transient segment of the dispatcher's log (queue/log/log.h). The job causes no change, and
 * checkpoints and refills pass its segment. No copy can therefore have the job without knowing
 * whether the job has started.
 *
 * A transient job has its mark in memory like any other job. When the dispatcher leaves, the job
 * becomes an ordinary item with that mark, and stays one.
 */

#include <durable/replica/leader_state.h>

/**
 * Decides whether the messages that the engine is about to append are one transient job, and
 * prepares the log for them.
 *
 * @return True for a transient job, which needs no change.
 */
bool transient_append(struct durable_queue *dq, struct rp_span batch);

/** Makes the jobs of a former memory queue transient. The log must have nothing else. */
void transient_adopt(struct durable_queue *dq);

/**
 * Turns further transient jobs into ordinary items, from leader.transient_id on, so that a
 * successor gets the jobs. The caller must store the changes.
 *
 * @param out Receives the changes that add the jobs. Is charged to io_memory_of().
 * @return False if jobs remain, for which the queue gets another step.
 */
bool transient_take(struct durable_queue *dq, struct change_list *out);

/** Turns all transient jobs into ordinary items of this node's copy, before the state is freed. */
void transient_end(struct durable_queue *dq);
