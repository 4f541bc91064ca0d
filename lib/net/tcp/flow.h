/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The flow table maps the addresses and ports of a segment to the index of a connection or a
 * TIME-WAIT record.
 *
 * The table uses open addressing with linear probing and is at most half full. Removal shifts later
 * slots back, so there are no tombstones. A slot holds only the hash and the index; the key is read
 * from the start of the record. Only the stack's lcore uses the table.
 */

#include <stdbool.h>
#include <stdint.h>

#include <net/ip/net.h>

#define FLOW_NONE UINT32_MAX

struct flow_key {
	union rp_ip remote;
	uint16_t local_port, remote_port; /* host byte order */
	uint32_t local;			  /* index of the local address */
};
_Static_assert(sizeof(struct flow_key) == 24, "hashed as three words");

/* Returns the ports and the local address index as a single word. */
static inline uint64_t flow_key_tail(const struct flow_key *key)
{
	return (uint64_t)key->local << 32 | (uint64_t)key->remote_port << 16 | key->local_port;
}

static inline bool flow_key_equal(const struct flow_key *a, const struct flow_key *b)
{
	return flow_key_tail(a) == flow_key_tail(b) && rp_ip_equal(&a->remote, &b->remote);
}

struct flow_slot {
	uint32_t tag;	/* the full hash */
	uint32_t index; /* FLOW_NONE marks an empty slot */
};

struct flow_table {
	struct flow_slot *slots;
	uint32_t mask, count;
	uint64_t secret[2];
	/*
	 * Indexes below `split` refer to array a (connections), the others to array b (TIME-WAIT
	 * records).
	 */
	const uint8_t *a, *b;
	uint32_t a_stride, b_stride, split;
};

/**
 * Allocates a table for up to entries_max flows. The caller then sets the record arrays.
 *
 * @param secret The key of the hash function.
 * @return 0 or -ENOMEM.
 */
int flow_init(struct flow_table *f, uint32_t entries_max, const uint64_t secret[2]);

/** Frees the slots of a table. The records belong to the caller and are not touched. */
void flow_free(struct flow_table *f);

/** Inserts a record's index. The key must not be in the table, and the table must have space. */
void flow_insert(struct flow_table *f, uint32_t hash, uint32_t index);

/** Removes a record's index, which must be in the table under `hash`. */
void flow_remove(struct flow_table *f, uint32_t hash, uint32_t index);

/** Points the slot of record `from` at record `to`, which must have the same key. */
void flow_replace(struct flow_table *f, uint32_t hash, uint32_t from, uint32_t to);

static inline uint64_t flow_mix(uint64_t a, uint64_t b)
{
	__uint128_t p = (__uint128_t)a * b;

	return (uint64_t)p ^ (uint64_t)(p >> 64);
}

/** Hashes a flow key with a secret, so that a peer cannot provoke collisions. */
static inline uint32_t flow_hash(const struct flow_table *f, const struct flow_key *key)
{
	uint64_t h = flow_mix(key->remote.q[0] ^ f->secret[0], key->remote.q[1] ^ f->secret[1]);

	h = flow_mix(h ^ f->secret[1], flow_key_tail(key) ^ f->secret[0]);
	return (uint32_t)(h ^ h >> 32);
}

static inline void flow_prefetch(const struct flow_table *f, uint32_t hash)
{
	__builtin_prefetch(&f->slots[hash & f->mask]);
}

/**
 * Returns the connection that probably matches a hash, or NULL. The key is not compared, so the
 * result is only a hint.
 */
static inline void *flow_guess(const struct flow_table *f, uint32_t hash)
{
	const struct flow_slot *s = &f->slots[hash & f->mask];

	return s->tag == hash && s->index < f->split
		       ? (void *)(uintptr_t)(f->a + (size_t)s->index * f->a_stride)
		       : NULL;
}

static inline const struct flow_key *flow_key_of(const struct flow_table *f, uint32_t index)
{
	const uint8_t *p = likely(index < f->split)
				   ? f->a + (size_t)index * f->a_stride
				   : f->b + (size_t)(index - f->split) * f->b_stride;

	return (const struct flow_key *)p;
}

/** Returns the index of the record with this key, or FLOW_NONE. */
static inline uint32_t flow_find(
	const struct flow_table *f, const struct flow_key *key, uint32_t hash)
{
	/* The table is never full, so the probe ends at an empty slot. */
	for (uint32_t i = hash & f->mask;; i = (i + 1) & f->mask) {
		const struct flow_slot *s = &f->slots[i];

		if (unlikely(s->index == FLOW_NONE))
			return FLOW_NONE;
		if (likely(s->tag == hash && flow_key_equal(flow_key_of(f, s->index), key)))
			return s->index;
	}
}
