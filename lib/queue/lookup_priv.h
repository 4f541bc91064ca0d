/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Small helpers that the files at the top of this folder share. */

#include <queue/dispatch/fast.h>

/* A reusable vector that has grown beyond this size is freed after use. */
#define VECTOR_KEEP_BYTES (256u << 10)

static inline struct queue *queue_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct queue, link);
}

static inline uint32_t hash_of(struct rp_span name)
{
	return rp_queue_hash(name.data, name.length);
}

static inline struct queue *find_by_name(const struct rp_queues *qs, struct rp_span name)
{
	return directory_find(qs, name, hash_of(name));
}

/* Returns the state of a queue that this node dispatches, or NULL. `q` may be NULL. */
static inline struct state *state_if_local(const struct queue *q)
{
	return q && q->roles ? queue_state(q) : NULL;
}

/* Empties a reusable vector, and frees the memory of a large vector. */
static inline void recycle_vector(struct rp_queues *qs, struct vector *vector)
{
	vector->length = 0;
	if (vector->capacity > VECTOR_KEEP_BYTES)
		vector_free(&qs->memory, vector);
}
