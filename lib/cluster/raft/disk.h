/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What a Raft member keeps on its disk: one state record, the log entries by index, and one
 * snapshot. The storage treats all three as opaque bytes. Each of them ends with a CRC-32C, which
 * rp_raft_create() verifies.
 */

#include <cluster/raft/codec.h>
#include <kv/mvcc/image.h>

/** An immutable log entry. The record holds the index, term, type, payload and checksum. */
struct rp_raft_entry {
	uint32_t references;
	uint32_t length;
	uint8_t record[];
};

/** A change of the stored log. The storage makes the whole change durable, or none of it. */
struct rp_raft_write {
	struct rp_span state; /**< replaces the state record */
	uint64_t first;	      /**< the entries below this index are deleted */
	uint64_t from;	      /**< the entries from this index on are replaced by `entries` */
	struct rp_raft_entry **entries;
	uint32_t count;
};

/** A snapshot that is being saved. */
struct rp_raft_snapshot {
	/** The bytes before the image, or the whole snapshot if `image` is NULL. */
	struct rp_bytebuf bytes;
	struct rp_kv_image *image;
};

/** The contents of the disk at startup. An empty span means that the item does not exist. */
struct rp_raft_stored {
	struct rp_span state, snapshot;
	const struct rp_span *entries; /**< the records, in the order of their indexes */
	size_t count;
};

/** Passes the bytes of a snapshot to `sink`. Any thread may call this function. */
void rp_raft_snapshot_write(
	const struct rp_raft_snapshot *snapshot, rp_kv_image_sink_fn sink, void *ctx);
