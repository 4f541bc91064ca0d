/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Each state machine of durable queues has a table that gives the allowed successors of each state
 * as a mask, and one setter that asserts the transition.
 */

#include <base/util/assert.h>

/** A successor in a table of transitions. */
#define MAY_BECOME(state) (1u << (state))

/** Aborts unless the table `successors` allows a transition. */
#define ASSERT_TRANSITION(successors, from, to) RP_ASSERT((successors)[from] & MAY_BECOME(to))
