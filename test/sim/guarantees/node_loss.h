/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The loss of exactly one node, to which G12 applies. The rounds of faults.h overlap their faults,
 * so they check only that a recovery does no harm, and not that it succeeds.
 */

/** Crashes, freezes or cuts off one node of a healthy cluster, and lets that node return. */
void node_loss_run(void);
