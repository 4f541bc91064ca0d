/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Parks messages, and folds the entries of parked and delayed messages into their descriptors. */

#include <queue/state.h>

/** Puts a message that has left its previous state into the state DESC_PARKED. */
void desc_park(struct state *s, struct log_desc *desc);
