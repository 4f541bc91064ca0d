/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A byte buffer on the heap that grows on demand.
 *
 * A writer appends at the end. An owner that uses the buffer as a queue also consumes from the
 * front. Any other owner may read `data` and `length` directly, reduce `length`, or take `data` and
 * release it with free(). Growth moves the contents, which invalidates pointers into the buffer.
 *
 * rp_bytebuf_try_append() and rp_bytebuf_resize() report a failed allocation. The other functions
 * abort the process. A buffer is not thread-safe.
 */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <base/util/units.h>

/** A zeroed struct is an empty buffer. The contents are the bytes from `consumed` to `length`. */
struct rp_bytebuf {
	uint8_t *data;
	size_t consumed, length, capacity;
	bool bad; /**< rp_bytebuf_try_append() has failed, so the contents are incomplete. */
};

/** Returns the size of the contents. */
static inline size_t rp_bytebuf_used(const struct rp_bytebuf *b)
{
	return b->length - b->consumed;
}

/** Returns the bytes that can be appended without moving the contents. */
static inline size_t rp_bytebuf_spare(const struct rp_bytebuf *b)
{
	return b->capacity - b->length;
}

/** Returns the contents, which are valid until the buffer grows. */
static inline struct rp_span rp_bytebuf_span(const struct rp_bytebuf *b)
{
	return (struct rp_span){b->data ? b->data + b->consumed : NULL, rp_bytebuf_used(b)};
}

/** Removes `bytes` bytes, at most rp_bytebuf_used(), from the front. The memory stays allocated. */
static inline void rp_bytebuf_consume(struct rp_bytebuf *b, size_t bytes)
{
	b->consumed += bytes;
	if (b->consumed == b->length)
		b->consumed = b->length = 0;
}

/**
 * Moves the contents to the start of the memory, and sets the capacity. This function is for owners
 * that have their own rule for growth.
 *
 * @param capacity At least rp_bytebuf_used(), and 0 only if the buffer has no memory.
 * @return False if memory runs out. The buffer then keeps its contents and its capacity.
 */
bool rp_bytebuf_resize(struct rp_bytebuf *b, size_t capacity);

/** Makes space for `bytes` more bytes. This function is the slow path of rp_bytebuf_reserve(). */
void rp_bytebuf_grow(struct rp_bytebuf *b, size_t bytes);

/** Returns the address of space for `bytes` more bytes. The caller then advances `length`. */
static inline uint8_t *rp_bytebuf_reserve(struct rp_bytebuf *b, size_t bytes)
{
	if (!b->data || rp_bytebuf_spare(b) < bytes)
		rp_bytebuf_grow(b, bytes);
	return b->data + b->length;
}

/** Appends `bytes` uninitialised bytes, and returns their address. */
static inline uint8_t *rp_bytebuf_extend(struct rp_bytebuf *b, size_t bytes)
{
	uint8_t *start = rp_bytebuf_reserve(b, bytes);

	b->length += bytes;
	return start;
}

/** Appends a copy of `length` bytes, which must not lie in the buffer. */
static inline void rp_bytebuf_append(struct rp_bytebuf *b, const void *data, size_t length)
{
	if (length > 0)
		memcpy(rp_bytebuf_extend(b, length), data, length);
}

/**
 * Appends a copy of `length` bytes, which must not lie in the buffer. A failure sets `bad`, and all
 * later calls fail too, so an encoder needs to check `bad` only once, at the end.
 *
 * @param capacity_max The capacity beyond which the buffer does not grow, or SIZE_MAX.
 * @return False if memory runs out or the contents would exceed `capacity_max`.
 */
bool rp_bytebuf_try_append(
	struct rp_bytebuf *b, const void *data, size_t length, size_t capacity_max);

/** Frees the memory and clears `bad`. The buffer is then empty and can be used again. */
void rp_bytebuf_free(struct rp_bytebuf *b);
