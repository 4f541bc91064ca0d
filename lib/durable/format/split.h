/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Turns the write-ahead logs of any number of shards into the logs of another number of shards. The
 * files of the queues do not depend on that number. The module is sans-I/O, and one thread calls
 * all functions before the shards start.
 */

#include <durable/format/format.h>

struct splitter;

/** The results of a splitter. */
struct splitter_ops {
	/** Receives a file of a new log, valid during the call. File 0 is the head file. */
	void (*emit)(void *ctx, uint32_t shard, uint64_t file, struct rp_span bytes);
	/** Reports that a file of the present old log is damaged or missing. */
	void (*damaged)(void *ctx, uint64_t file);
};

/**
 * Creates a splitter that produces the logs of `shards` shards.
 *
 * @param owner The value of rp_durable_config.owner.
 * @param ops Must outlive the result, as must `ctx`.
 */
struct splitter *split_begin(
	uint32_t shards, uint64_t owner, const struct splitter_ops *ops, void *ctx);

/** Starts an old log. `head` is the untrusted head file, which must last until split_log_end(). */
void split_log_begin(struct splitter *s, struct rp_span head);

/** Passes an untrusted file of the old log. The numbers must grow. */
void split_file(struct splitter *s, uint64_t number, struct rp_span bytes);

/** Ends an old log, and reports its damaged files. */
void split_log_end(struct splitter *s);

/** Emits the head files and frees `s`. Changes that an old log has lost damage all new logs. */
void split_end(struct splitter *s);
