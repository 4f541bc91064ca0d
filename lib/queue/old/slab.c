/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/pages.h>
#include <base/util/units.h>

#include "slab.h"

/* Of an odd number; each step doubles the bits that are right, of which there are three at first.
 */
static uint64_t inverse_of(uint64_t odd)
{
	uint64_t x = odd;

	for (unsigned bits = 3; bits < 64; bits *= 2)
		x *= 2 - odd * x;
	return x;
}

int slab_init(struct slab *s, uint32_t item_size, uint32_t capacity, bool ids)
{
	/* One more than it takes, so that there is always a word with a zero. */
	size_t chunks = capacity / SLAB_CHUNK + 1, items = chunks * SLAB_CHUNK;
	size_t words = items / 64, full_words = words / 64 + 1, generations = ids ? items : 0;

	*s = (struct slab){.item_size = (item_size + 15) & ~15u, .capacity = capacity};
	s->shift = (uint32_t)__builtin_ctz(s->item_size);
	s->inverse = inverse_of(s->item_size >> s->shift);
	s->size = items * s->item_size + (words + full_words) * sizeof(uint64_t) +
		  generations * sizeof(uint16_t) + chunks;
	s->base = rp_pages_reserve(s->size);
	if (!s->base)
		return -ENOMEM;
	s->taken = (uint64_t *)(s->base + items * s->item_size);
	s->full = s->taken + words;
	s->generations = ids ? (uint16_t *)(s->full + full_words) : NULL;
	s->grace = s->base + s->size - chunks;
	return 0;
}

void slab_fini(struct slab *s)
{
	rp_pages_free(s->base, s->size);
	*s = (struct slab){0};
}

/* The word at `low` is full, as all before it are. */
static void slab_advance(struct slab *s)
{
	uint32_t i = s->low / 64;

	s->full[i] |= 1ull << s->low % 64;
	while (s->full[i] == UINT64_MAX)
		i++;
	s->low = i * 64 + (uint32_t)__builtin_ctzll(~s->full[i]);
}

void *slab_get(struct slab *s)
{
	uint64_t *word = &s->taken[s->low];
	uint32_t index = s->low * 64 + (uint32_t)__builtin_ctzll(~*word);

	if (index >= s->fresh) {
		if (index == s->capacity)
			return NULL;
		s->fresh++;
	}
	*word |= *word + 1;
	if (*word == UINT64_MAX)
		slab_advance(s);
	s->used++;
	return memset(s->base + (size_t)index * s->item_size, 0, s->item_size);
}

void slab_put(struct slab *s, void *item)
{
	uint32_t index = slab_index(s, item), w = index / 64;
	uint64_t word = s->taken[w], bit = 1ull << index % 64;

	RP_ASSERT(word & bit);
	s->taken[w] = word ^ bit;
	if (word == UINT64_MAX) {
		s->full[w / 64] &= ~(1ull << w % 64);
		s->low = RP_MIN(s->low, w);
	} else if (word == bit) {
		s->grace[index / SLAB_CHUNK] = 2;
	}
	if (s->generations)
		s->generations[index]++;
	s->used--;
}

void *slab_at(const struct slab *s, uint32_t index)
{
	if (index >= s->fresh || !(s->taken[index / 64] >> index % 64 & 1))
		return NULL;
	return s->base + (size_t)index * s->item_size;
}

bool slab_trim(struct slab *s, uint32_t chunk)
{
	const size_t bytes = (size_t)SLAB_CHUNK * s->item_size;

	if (s->grace[chunk] == 0)
		return false;
	for (uint32_t i = 0; i < SLAB_CHUNK / 64; i++)
		if (s->taken[chunk * (SLAB_CHUNK / 64) + i])
			return false;
	if (--s->grace[chunk] > 0)
		return false;
	rp_pages_release(s->base + chunk * bytes, bytes);
	return true;
}

uint64_t slab_id(const struct slab *s, const void *item)
{
	uint32_t index = slab_index(s, item);

	return (uint64_t)s->generations[index] << 32 | (index + 1);
}

void *slab_find(const struct slab *s, uint64_t id)
{
	uint32_t index = (uint32_t)id - 1;

	if ((uint32_t)id == 0 || index >= s->fresh || s->generations[index] != (uint16_t)(id >> 32))
		return NULL;
	return s->base + (size_t)index * s->item_size;
}

uint32_t blob_size(unsigned class)
{
	static const uint32_t sizes[BLOB_CLASSES] = {16, 32, 64, 96, 128, 256};

	return sizes[class];
}

static unsigned blob_class(uint32_t length)
{
	unsigned c = 0;

	while (blob_size(c) < length)
		c++;
	return c;
}

uint8_t *blob_get(struct blobs *b, const void *data, uint32_t length)
{
	uint8_t *blob;

	RP_ASSERT(length <= 255);
	if (length == 0)
		return b->nothing;
	blob = slab_get(&b->slabs[blob_class(length)]);
	if (blob)
		memcpy(blob, data, length);
	return blob;
}

void blob_put(struct blobs *b, uint8_t *blob, uint32_t length)
{
	if (blob && length > 0)
		slab_put(&b->slabs[blob_class(length)], blob);
}
