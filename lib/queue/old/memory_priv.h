/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What the tables cost: memory.c has their memory, idle.c the queues that nobody uses. */

#include <base/util/list.h>
#include <base/util/units.h>

#include "slab.h"

#define MEMORY_SLABS_MAX 64
#define MEMORY_TABLES_MAX 12

struct rp_queues;
struct queue_more;

/* All slabs and hash tables of an engine, and how far a round of trimming them has come. */
struct memory {
	uint64_t trim_at_ns;
	uint32_t part, piece; /**< slabs, then tables; a chunk or a page of it */
	bool tables_due;      /**< many queues have ended */
	bool failed;	      /**< some of it could not be reserved */
	uint32_t slab_count, table_count;
	struct slab *slabs[MEMORY_SLABS_MAX];
	struct memory_table {
		uint8_t *base;
		size_t size;
	} tables[MEMORY_TABLES_MAX];
};

/* What a queue has for its whole life. While it is dormant, this is all. */
struct queue_entry {
	union {
		struct queue *q; /**< awake */
		uint8_t *packed; /**< dormant: a blob */
	};
	/* The rest is of a dormant one. */
	struct queue_entry *hash_next;
	struct rp_list link; /**< qs->dormant, where it is this node that ends it */
	struct producer *producers;
	uint8_t *name;
	uint64_t active_ns;
	uint32_t hash;
	uint8_t name_length, packed_length;
	bool dormant;
};

/* memory.c */
/** 0 or -ENOMEM; memory_fini() follows either. */
int memory_init(struct rp_queues *qs);
void memory_fini(struct rp_queues *qs);
/** A bounded step, when `trim_at_ns` has come. */
void memory_trim(struct rp_queues *qs, uint64_t now_ns);

/* tables.c, for idle.c */
/** The lists of one that is zeroed; of its `more`. */
void queue_init(struct queue *q);
void queue_more_init(struct queue *q);
/** What a queue has while it is awake: empty, in the table, yet to be named and placed. */
struct queue *queue_body_new(struct rp_queues *qs, struct queue_entry *e, uint32_t hash);
void queue_body_free(struct rp_queues *qs, struct queue *q);
/** On the list of its dispatcher's node. */
void queue_place(struct rp_queues *qs, struct queue *q);

/* idle.c */
/** After so long without anything a queue ends. */
void queue_set_idle(struct rp_queues *qs, uint64_t idle_ns);
/** Of the dormant queue with that name; NULL: there is none. */
struct queue_entry *dormant_find(const struct rp_queues *qs, struct rp_span name, uint32_t hash);
struct queue *dormant_wake(struct rp_queues *qs, struct queue_entry *e);
/** The queue, to be read only. A dormant one stays so: it is unpacked into `room` and `more`. */
const struct queue *entry_peek(
	const struct queue_entry *e, struct queue *room, struct queue_more *more);
/** Likewise by its name; NULL: there is none. */
const struct queue *queue_peek(const struct rp_queues *qs, struct rp_span name, struct queue *room,
	struct queue_more *more);
bool idle_poll(struct rp_queues *qs, uint64_t now_ns);
uint64_t idle_next_ns(const struct rp_queues *qs);
