/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The Raft log in memory. libraft knows only the terms of the entries. This copy holds every entry
 * that the disk holds, so a running member never reads the log from its disk.
 */

#include <cluster/raft/disk.h>

/** A decoded entry, which points into the record. `type` is an enum raft_entry_type. */
struct raft_record {
	uint64_t index, term;
	uint8_t type;
	struct rp_span payload;
};

/** The entries from `first` to `last`. The log is empty if `last` is `first` - 1. */
struct raft_entries {
	struct rp_raft_entry **at;
	size_t size;
	uint64_t first, last;
};

/** Decodes a record. Returns false if the record is too short or has a wrong checksum. */
bool raft_record_parse(struct rp_span bytes, struct raft_record *out);

/** Returns the entry `index`, which must be in the log. */
static inline struct rp_raft_entry *raft_log_entry(const struct raft_entries *log, uint64_t index)
{
	return log->at[index - log->first];
}

/** Decodes the entry `index`, which must be in the log. */
struct raft_record raft_log_get(const struct raft_entries *log, uint64_t index);

/** Appends an entry with a copy of `payload`. */
void raft_log_append(struct raft_entries *log, uint64_t term, uint8_t type, struct rp_span payload);

/** Removes the entries from `index` on. `index` must not be below log->first. */
void raft_log_truncate(struct raft_entries *log, uint64_t index);

/** Removes the entries below `index`, which must be from log->first to log->last + 1. */
void raft_log_trim(struct raft_entries *log, uint64_t index);

/** Removes all entries and frees the memory. The next entry gets the index `first`. */
void raft_log_reset(struct raft_entries *log, uint64_t first);

/** Releases a reference to an entry, and frees the entry with the last reference. */
void raft_entry_unref(struct rp_raft_entry *e);
