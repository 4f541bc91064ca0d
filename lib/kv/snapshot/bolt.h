/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A writer and a reader for bbolt files, the format of etcd snapshots. A bbolt file holds named
 * buckets, and each bucket is a B+tree of key-value pairs. This module knows only the container
 * format; lib/api/etcd decides the contents of the buckets.
 *
 * The writer streams a file without holding the whole file in memory:
 * 1. rp_bolt_writer_new() creates the writer, and rp_bolt_writer_plan() asks for the size of each
 *    pair and plans the pages.
 * 2. rp_bolt_write() produces the bytes. Call the function until it returns 0.
 *
 * The reader works on a complete file in memory, and treats the file as untrusted:
 * 1. rp_bolt_open() checks the meta pages.
 * 2. rp_bolt_each() visits the pairs of a bucket.
 *
 * The module does no I/O and has no global state, so any thread can use a writer or a file that the
 * thread owns.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include <base/util/units.h>

#define RP_BOLT_PAGE_BYTES 4096u

/**
 * A bucket to write. The callbacks supply `count` pairs by index. The keys must be unique and
 * sorted as unsigned bytes, and the pairs must not change once the plan has begun.
 */
struct rp_bolt_bucket {
	const char *name;
	uint64_t count;
	/** Returns the sizes of pair `i` in bytes. May be called repeatedly for a pair. */
	void (*size)(void *ctx, uint64_t i, uint32_t *key, uint32_t *value);
	/** Copies pair `i` into buffers of those sizes. Called once for each pair, in order. */
	void (*fill)(void *ctx, uint64_t i, uint8_t *key, uint8_t *value);
	/** Copies only the key of pair `i`, for a branch page. */
	void (*key)(void *ctx, uint64_t i, uint8_t *key);
	void *ctx;
};

struct rp_bolt_writer;

/**
 * Creates a writer. Call rp_bolt_writer_plan() next.
 *
 * @param buckets An array of `count` buckets, sorted by name. The array and its data must outlive
 *   the writer.
 * @return The writer, or NULL if memory runs out.
 */
struct rp_bolt_writer *rp_bolt_writer_new(const struct rp_bolt_bucket *buckets, uint32_t count);

/**
 * Plans the layout of the file, in steps.
 *
 * @param budget The most pairs and pages to place in this call.
 * @return 0 when the plan is complete, -EAGAIN if the caller must call again, or -ENOMEM.
 */
int rp_bolt_writer_plan(struct rp_bolt_writer *w, uint64_t budget);

/** Returns the total size of the file in bytes, which is known when the plan is complete. */
uint64_t rp_bolt_writer_bytes(const struct rp_bolt_writer *w);

/**
 * Produces the next part of the file.
 *
 * @param out Receives up to `size` bytes.
 * @return The number of bytes produced, 0 at the end of the file, or -ENOMEM.
 */
ssize_t rp_bolt_write(struct rp_bolt_writer *w, uint8_t *out, size_t size);

/** Frees a writer, whether or not the file is complete. Accepts NULL. */
void rp_bolt_writer_free(struct rp_bolt_writer *w);

/** An opened file. The struct owns no memory and needs no cleanup. */
struct rp_bolt_file {
	struct rp_span bytes; /**< the whole file, borrowed from the caller */
	uint32_t page_bytes;
	uint64_t root; /**< id of the root page, which lists the buckets */
};

/**
 * Opens a file by choosing the newer of its valid meta pages.
 *
 * @param bytes The whole file, which must outlive `f`.
 * @param why Receives a static description of the problem on failure.
 * @return 0, or -EINVAL if neither meta page is valid.
 */
int rp_bolt_open(struct rp_bolt_file *f, struct rp_span bytes, const char **why);

/**
 * Visits the pairs of a top-level bucket in key order. Nested buckets are skipped.
 *
 * @param fn Called with `ctx` and spans that point into the file; returns false to stop.
 * @param why Receives a static description of the problem if the result is -EINVAL.
 * @return 0, -ENOENT if the bucket does not exist, -ECANCELED if `fn` stopped the scan, or -EINVAL
 *   if the file is corrupt.
 */
int rp_bolt_each(const struct rp_bolt_file *f, const char *bucket,
	bool (*fn)(void *ctx, struct rp_span key, struct rp_span value), void *ctx,
	const char **why);
