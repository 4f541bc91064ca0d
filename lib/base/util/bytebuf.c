/* SPDX-License-Identifier: Apache-2.0 */

/* The growing byte buffer; see bytebuf.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/bytebuf.h>

/* The space behind a large first append, so that a short trailer does not double the buffer. */
#define SLACK_BYTES 128

bool rp_bytebuf_resize(struct rp_bytebuf *b, size_t capacity)
{
	uint8_t *data;

	if (b->consumed > 0) {
		memmove(b->data, b->data + b->consumed, rp_bytebuf_used(b));
		b->length -= b->consumed;
		b->consumed = 0;
	}
	if (capacity == b->capacity)
		return true;
	/* realloc() moves the pages of a large block instead of copying the bytes. */
	data = realloc(b->data, capacity);
	if (!data)
		return false;
	b->data = data;
	b->capacity = capacity;
	return true;
}

static bool grow(struct rp_bytebuf *b, size_t bytes, size_t capacity_max)
{
	size_t used = rp_bytebuf_used(b), capacity = b->capacity;

	capacity_max = RP_MIN(capacity_max, (size_t)PTRDIFF_MAX);
	if (used > capacity_max || bytes > capacity_max - used)
		return false;
	/*
	 * Moving the contents must free at least as much as it copies, or else the buffer doubles.
	 * A nearly full queue is therefore not moved for every append.
	 */
	if (!b->data || used + bytes > capacity || b->consumed < used)
		capacity = RP_MAX(2 * capacity, used + bytes + SLACK_BYTES);
	return rp_bytebuf_resize(b, RP_MIN(capacity, capacity_max));
}

void rp_bytebuf_grow(struct rp_bytebuf *b, size_t bytes)
{
	bool grown = grow(b, bytes, SIZE_MAX);

	RP_ASSERT(grown);
}

bool rp_bytebuf_try_append(
	struct rp_bytebuf *b, const void *data, size_t length, size_t capacity_max)
{
	if (b->bad || (rp_bytebuf_spare(b) < length && !grow(b, length, capacity_max))) {
		b->bad = true;
		return false;
	}
	rp_bytebuf_append(b, data, length);
	return true;
}

void rp_bytebuf_free(struct rp_bytebuf *b)
{
	free(b->data);
	*b = (struct rp_bytebuf){0};
}
