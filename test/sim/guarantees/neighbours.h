/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The tasks that share an automatic queue with the jobs. They put the queue on disk, and lie
 * between its transient jobs. Each task has a long delay and is cancelled, so no worker sees one.
 */

#include "scenario.h"

/** Forgets the previous seed, and takes the answers for these tasks from hooks.task_answered. */
void neighbours_init(struct sim_hooks *hooks);

/** Starts or stops the submissions. Without load, all remaining tasks are cancelled. */
void neighbours_set_load(bool is_loaded);

/** Returns true if a task may have put the queue of the jobs on disk. */
bool neighbours_have_begun(void);

/** Checks that every copy of the queue has the confirmed tasks that nobody has cancelled. */
void neighbours_check_copies(void);
