/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Items of one size, as many as were declared. The memory is reserved at creation and becomes real
 * when an item is first used, so that a large bound costs nothing until it is reached. The lowest
 * free item is given first, so what lives stays together, and slab_trim() can give the rest back.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/** Items that are given back together: whole pages of 4 KiB, as sizes are multiples of 16. */
#define SLAB_CHUNK 256

struct slab {
	uint8_t *base;
	uint64_t *taken; /**< a bit for each item */
	uint64_t *full;	 /**< a bit for each word of `taken` that has no zero */
	uint8_t *grace; /**< of each chunk: trims until it goes; 0 = nothing was freed since it went
			 */
	uint16_t *generations; /**< NULL: its items have no ids */
	uint64_t inverse;      /**< item_size = odd << shift, and inverse * odd = 1 (mod 2^64) */
	uint32_t item_size, shift, capacity;
	uint32_t low;	/**< the first word of `taken` that has a zero */
	uint32_t fresh; /**< items below were used before */
	uint32_t used;
	size_t size; /**< of what is reserved at `base`: items, then the arrays above */
};

/**
 * 0 or -ENOMEM. With `ids` an item has one that is not given again to another soon: a late answer
 * about a freed item finds nothing.
 */
int slab_init(struct slab *s, uint32_t item_size, uint32_t capacity, bool ids);
void slab_fini(struct slab *s);
/** Zeroed; NULL when all are used. */
void *slab_get(struct slab *s);
void slab_put(struct slab *s, void *item);
/** The item at that position; NULL: it is free. */
void *slab_at(const struct slab *s, uint32_t index);
/** 48 bits, never 0. */
uint64_t slab_id(const struct slab *s, const void *item);
/** NULL when that item was freed. */
void *slab_find(const struct slab *s, uint64_t id);
/**
 * Gives the chunk's memory back when none of its items was used since the call before; true then.
 * The chunk begins below `fresh`.
 */
bool slab_trim(struct slab *s, uint32_t chunk);

static inline uint32_t slab_index(const struct slab *s, const void *item)
{
	/* The division has no rest, so a multiplication does it. */
	return (uint32_t)(((uint64_t)((const uint8_t *)item - s->base) >> s->shift) * s->inverse);
}

/** Byte strings of up to 255 bytes, in six sizes. */
#define BLOB_CLASSES 6

struct blobs {
	struct slab slabs[BLOB_CLASSES];
	uint8_t nothing[1]; /**< the blob without bytes */
};

/** Bytes of the items of b->slabs[class]. */
uint32_t blob_size(unsigned class);
/** A copy; NULL when there is no room. `length` up to 255; 0 takes nothing and is not NULL. */
uint8_t *blob_get(struct blobs *b, const void *data, uint32_t length);
void blob_put(struct blobs *b, uint8_t *blob, uint32_t length);
