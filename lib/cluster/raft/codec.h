/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The encoding of numbers and strings in Raft's messages, entries and snapshots. Numbers are
 * little-endian. A failed allocation aborts the process, as it does in the key-value store.
 */

#include <base/util/bytebuf.h>
#include <base/util/bytes.h>

/** Appends bytes to the struct rp_bytebuf `buffer`. The function is an rp_kv_image_sink_fn. */
void rp_raft_put(void *buffer, const void *data, size_t length);

/** Appends one byte. */
void rp_raft_put8(struct rp_bytebuf *b, uint8_t value);

/** Appends a 32-bit number. */
void rp_raft_put32(struct rp_bytebuf *b, uint32_t value);

/** Appends a 64-bit number. */
void rp_raft_put64(struct rp_bytebuf *b, uint64_t value);

/** Appends a 32-bit length and the bytes of `s`. */
void rp_raft_put_span(struct rp_bytebuf *b, struct rp_span s);

/** Appends a string with its terminator, as a span. NULL stands for the empty string. */
void rp_raft_put_text(struct rp_bytebuf *b, const char *text);

/** Reads what rp_raft_put_span() wrote. Returns an empty span and sets r->bad on failure. */
struct rp_span rp_raft_read_span(struct rp_reader *r);

/**
 * Reads what rp_raft_put_text() wrote.
 *
 * @param size The most bytes that the string may have, including the terminator.
 * @return A pointer into the input, or "" with r->bad set.
 */
const char *rp_raft_read_text(struct rp_reader *r, size_t size);
