/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets a worker with a free slot prefer a job that has one of the worker's affinity keys.
 *
 * ready.c chooses the *next job* and its worker as usual. If the worker does not have that job's
 * key, the worker gets its oldest job on the same ready list instead, which does not concern the
 * other message groups. Failing that, the worker gets a job of another group with the same
 * priority, as an advance on that group's turns (share.h). A worker without such a job takes the
 * next job and its key, so no slot idles, and keys move from busy workers to free ones.
 *
 * An overdue job (overtaken.h) is not overtaken. Neither is a job whose deadline is near, unless
 * the queue sheds jobs anyway, nor a job by a later job of its group while group_limit applies. A
 * worker looks only as far into a list as the workers get within affinity_wait_ms.
 *
 * Only the shard's thread may call this function.
 */

#include <queue/backlog/backlog.h>

struct consumer;

/**
 * Chooses the job for a worker, and notes which jobs are overtaken. The queue must have an
 * affinity_wait_ms.
 *
 * @param c The worker that ready_choose() has returned for `next`.
 * @param next The first job of the best ready list.
 * @return `next`, or a ready job that the worker may take in its place.
 */
struct entry *preference_choose(struct consumer *c, struct entry *next);
