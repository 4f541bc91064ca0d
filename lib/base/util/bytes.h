/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Bounds-checked reading and writing of binary data, in both byte orders.
 *
 * An access beyond the end of the buffer sets the `bad` flag. After that, reads return zeros and
 * writes do nothing, so a parser needs to check `bad` only once, at the end. The functions run on
 * any thread.
 */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <base/util/units.h>

struct rp_reader {
	const uint8_t *pos, *end;
	bool bad;
};

struct rp_writer {
	uint8_t *pos, *end;
	bool bad;
};

/** Creates a reader for `length` bytes at `data`, which must outlive the reader. */
static inline struct rp_reader rp_reader_of(const void *data, size_t length)
{
	const uint8_t *p = data;

	return (struct rp_reader){.pos = p, .end = p + length};
}

/** Creates a writer for the buffer of `size` bytes at `data`. */
static inline struct rp_writer rp_writer_of(void *data, size_t size)
{
	uint8_t *p = data;

	return (struct rp_writer){.pos = p, .end = p + size};
}

/** Returns the number of bytes that have not been read yet. */
static inline size_t rp_reader_left(const struct rp_reader *r)
{
	return (size_t)(r->end - r->pos);
}

/**
 * Consumes `n` bytes and returns a pointer to them. Returns NULL and sets `bad` if fewer remain.
 */
static inline const uint8_t *rp_read_bytes(struct rp_reader *r, size_t n)
{
	const uint8_t *p = r->pos;

	if (r->bad || rp_reader_left(r) < n) {
		r->bad = true;
		return NULL;
	}
	r->pos += n;
	return p;
}

/** Appends `n` bytes, or sets `bad` if they do not fit. */
static inline void rp_write_bytes(struct rp_writer *w, const void *data, size_t n)
{
	if (w->bad || (size_t)(w->end - w->pos) < n) {
		w->bad = true;
		return;
	}
	if (n > 0)
		memcpy(w->pos, data, n);
	w->pos += n;
}

/**
 * Defines rp_read_le16(), rp_write_be32() and so on, for 16, 32 and 64 bits. The host must be
 * little-endian.
 */
#define RP_BYTES_DEF(bits, order, conv)                                                  \
	static inline uint##bits##_t rp_read_##order##bits(struct rp_reader *r)          \
	{                                                                                \
		const uint8_t *p = rp_read_bytes(r, bits / 8);                           \
		uint##bits##_t v = 0;                                                    \
		if (p)                                                                   \
			memcpy(&v, p, sizeof(v));                                        \
		return conv(v);                                                          \
	}                                                                                \
	static inline void rp_write_##order##bits(struct rp_writer *w, uint##bits##_t v) \
	{                                                                                \
		v = conv(v);                                                             \
		rp_write_bytes(w, &v, sizeof(v));                                        \
	}

#define RP_BYTES_SAME(v) (v)
RP_BYTES_DEF(16, le, RP_BYTES_SAME)
RP_BYTES_DEF(32, le, RP_BYTES_SAME)
RP_BYTES_DEF(64, le, RP_BYTES_SAME)
RP_BYTES_DEF(16, be, __builtin_bswap16)
RP_BYTES_DEF(32, be, __builtin_bswap32)
RP_BYTES_DEF(64, be, __builtin_bswap64)
#undef RP_BYTES_DEF
#undef RP_BYTES_SAME

/** Reads one byte. Returns 0 and sets `bad` at the end of the input. */
static inline uint8_t rp_read_u8(struct rp_reader *r)
{
	const uint8_t *p = rp_read_bytes(r, 1);

	return p ? *p : 0;
}

/** Appends one byte, or sets `bad` if the buffer is full. */
static inline void rp_write_u8(struct rp_writer *w, uint8_t v)
{
	rp_write_bytes(w, &v, 1);
}
