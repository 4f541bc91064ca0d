/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The delayed messages without an entry, and the heap of their times. */

#include <queue/backlog/backlog.h>
#include <queue/state.h>

/** Removes the element at a position of a heap. The last element fills the hole. */
void delay_heap_remove(struct vector *elements, size_t at);

void delay_heap_push(struct state *s, struct vector *heap, struct delay element);

/** Puts a message that has left its previous state into the state DESC_DELAYED. */
void delays_add(struct state *s, const struct log_ref *r, uint64_t until_ns);
