/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include <stdbool.h>

/*
 * The loss of exactly one node, to which G12 applies. The rounds of faults.h overlap their faults,
 * so they check only that a recovery does no harm, and not that it succeeds.
 */

/** Crashes, freezes or cuts off one node of a healthy cluster, and lets that node return. */
void node_loss_run(void);

/** Returns true if the scenario has a queue and the faults for node_loss_run_backlog(). */
bool node_loss_has_backlog(void);

/**
 * Gives a durable queue a backlog, and cuts its dispatcher off while the consumers empty the
 * backlog. Sometimes the dispatcher then crashes. The cluster must be healthy and without work.
 */
void node_loss_run_backlog(void);
