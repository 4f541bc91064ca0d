/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The data structures of the store, and the functions that its files share.
 *
 * - The index is a tree of keys. Each key has an array of versions, oldest first.
 * - A second tree holds the hidden keys, which keep only their newest version.
 * - The commit log lists the versions that each revision created. Watchers that are behind and
 *   compaction both read the log. Short-history keys have a separate log.
 * - Watchers that are up to date are in an interval tree. The others are on lists.
 * - Leases are in a hash table by id and in a min-heap by expiry time.
 *
 * Keys and versions are reference-counted. The index references each key, a version references its
 * key, and both the key and the log reference a version. Memory counts against the quota while the
 * store holds the object, but not while only a result does.
 *
 * All functions run on the thread that owns the store.
 */

#include <string.h>

#include <base/util/arena.h>
#include <base/util/assert.h>
#include <base/util/hmap.h>
#include <base/util/list.h>
#include <base/util/slab.h>
#include <base/util/turns.h>
#include <kv/mvcc/kv.h>
#include <kv/mvcc/lease.h>
#include <kv/mvcc/watch.h>

#include "tree_priv.h"

#define KV_TXN_OPS_MAX 128
/** Bounds the recursion into nested txns, even if txn_ops_max is very large. */
#define KV_TXN_DEPTH_MAX 128
/** The overhead, in bytes, that the quota check assumes for a put and for a system operation. */
#define KV_PUT_COST 256
#define KV_SYSTEM_COST 64
/** How long keys survive whose lease has no record. The record may still be in transit. */
#define KV_LEASE_GRACE_NS (30 * RP_NS_PER_S)
/** The limits of a batch of past events that a watcher receives in a single callback. */
#define KV_CATCH_UP_REVISIONS 1000
#define KV_CATCH_UP_BYTES (1u << 20)
/** The most changes that a search of the index lists. */
#define KV_CHANGES_MAX 2048u
/** See kv_compared_max() and kv_compare_cost(). */
#define KV_COMPARED_BASE (512ull << 20)
#define KV_COMPARED_FREE 256
#define KV_MALLOC_OVERHEAD 16
/**
 * The limits of a txn with `is_confined`: the number of visited keys, and the number of compared
 * bytes.
 */
#define KV_CONFINED_VISITS 32768
#define KV_CONFINED_COMPARED (8 << 20)

/** A key in the index. A deleted key stays while it has versions or a tombstone. */
struct rp_kv_key {
	struct kv_node node;
	uint64_t live_below; /**< live keys in this subtree, this one included */
	/** the weight (share.h) of this key, and of this subtree with this key */
	uint64_t weight, weight_below;
	/** the revision of the latest change of this key, and of this subtree with this key */
	int64_t changed, changed_below;
	uint32_t references;
	uint32_t length;
	uint32_t version_count, version_size;
	struct rp_kv_version **versions; /**< oldest first; points to `one` if the capacity is 1 */
	struct rp_kv_version *one;
	uint64_t stamp, writer;	       /**< timestamp and node of the latest write */
	struct rp_list tombstone_link; /**< entry in kv->tombstones */
	struct kv_lease *lease;	       /**< lease of the newest version, or NULL */
	struct rp_list lease_link;     /**< entry in lease->keys */
	uint32_t epoch;		       /**< see rp_kv_tombstone_set_epoch() */
	bool live;		       /**< the key exists at the current revision */
	bool tombstone;		       /**< the delete is remembered for replication */
	bool indexed;
	bool hidden; /**< the key is in kv->hidden, not in kv->index */
	uint8_t bytes[];
};

/** The in-memory state of a lease, derived from the lease's record and from the attached keys. */
struct kv_lease {
	struct rp_hmap_node by_id; /**< entry in kv->leases; the hash key is the id */
	int64_t ttl_s;		   /**< the granted TTL; 0 before the record arrives */
	uint64_t owner;		   /**< the node that counts down the TTL */
	uint64_t expiry_ns;	   /**< RP_NEVER if another node is the owner */
	uint32_t heap_at;	   /**< index in kv->lease_heap plus 1; 0 if absent */
	bool known;		   /**< false if keys name the lease but no record exists */
	uint32_t key_count;
	struct rp_list keys; /**< the attached keys (struct rp_kv_key) */
};

/** A log entry: the versions that a revision created. */
struct kv_commit {
	int64_t revision;
	uint32_t count;
	struct rp_kv_version *versions[]; /**< references, in the order of operations */
};

/** A circular buffer of commits in ascending order of revision. */
struct kv_log {
	struct kv_commit **ring; /**< `size` slots; a power of two */
	uint64_t size, head, count;
	int64_t compacted; /**< reads below this revision fail; -1 if never compacted */
	int64_t trimmed;   /**< the compaction up to this revision is finished */
};

enum kv_watch_state {
	/** Up to date; receives events during each commit. */
	KV_WATCH_SYNCED,
	/** Behind; rp_kv_step() sends events from the log. */
	KV_WATCH_UNSYNCED,
	/** Behind, and paused by backpressure until rp_kv_watcher_resume(). */
	KV_WATCH_BLOCKED,
	/** Ended during a callback; freed when the callbacks have returned. */
	KV_WATCH_DEAD,
};

/** A watcher of the key range [start, end). */
struct rp_kv_watcher {
	struct kv_node node;		      /**< entry in kv->intervals while synced */
	const struct rp_kv_watcher *last_end; /**< the subtree's watcher with the greatest end */
	struct rp_list link;		      /**< entry in the list for the other states */
	struct rp_turn turn;		      /**< entry in kv->catch_up_turns while unsynced */
	uint64_t owner;
	struct rp_kv *kv;
	const struct rp_kv_watch_ops *ops;
	void *ctx;
	enum kv_watch_state state;
	uint32_t filters;
	bool prev_kv;
	bool endless; /**< the range has no upper bound */
	/** the first undelivered revision; only a lower bound while synced */
	int64_t next_revision;
	/** the events to read from the logs before the index is searched again */
	uint32_t search_after_events;
	uint32_t hit_first, hit_last; /**< the watcher's list in kv->hits during a commit */
	uint32_t start_length, end_length;
	uint8_t bytes[]; /**< start, then end; a single key ends at the key plus a zero byte */
};

/** A match between a synced watcher and an event of the current commit. */
struct kv_hit {
	uint32_t event;
	uint32_t next; /**< index of the same watcher's next hit, or KV_HIT_NONE */
};
#define KV_HIT_NONE UINT32_MAX

/** The store. In each growable array, `_count` is the length and `_size` the capacity. */
struct rp_kv {
	struct rp_kv_config config;
	int64_t revision;
	uint64_t stamp; /**< hybrid logical clock */
	bool nospace, corrupt;

	struct kv_tree index;
	struct kv_tree hidden;
	struct rp_list tombstones;

	uint64_t now_ns;
	struct rp_hmap leases; /**< all leases by id; grows as needed */
	uint64_t leases_known;
	struct kv_lease **lease_heap; /**< min-heap by expiry time */
	uint32_t lease_heap_count, lease_heap_size;
	uint64_t lease_id_last;
	uint64_t lease_owner;	/**< the owner of all leases of a replica; 0 for none */
	uint64_t lease_records; /**< keys of lease records, including tombstones */
	struct rp_hmap lease_users, lease_charges; /**< see lease_quota.c */

	struct kv_log log, short_log; /**< short_log is compacted at least as far as log */

	struct rp_kv_event *events; /**< the events of the write in progress */
	uint32_t event_count, event_size;
	int64_t write_revision; /**< the revision of the write in progress, or 0 */
	struct rp_kv_event *hidden_events;
	struct rp_kv_key **hidden_keys; /**< the referenced key of each hidden event */
	uint32_t hidden_event_count, hidden_event_size, hidden_key_size;

	struct rp_list hooks;
	struct rp_list scans; /**< the scans that can pause (struct kv_scan) */

	struct kv_tree intervals;
	struct rp_list unsynced, blocked, dead;
	struct rp_turns catch_up_turns; /**< the order in which the unsynced watchers are served */
	uint32_t dispatching;		/**< nonzero while watcher callbacks run */
	struct kv_hit *hits;
	uint32_t hit_count, hit_size;
	struct rp_kv_watcher **touched;
	uint32_t touched_count, touched_size;
	struct rp_kv_event *outgoing; /**< scratch array for the events of a callback */
	uint32_t outgoing_size;

	struct rp_slab slab; /**< holds the keys, versions and commits */
	struct rp_kv_stats stats;
	uint64_t compacted_bytes; /**< the memory that all compactions have freed */
};

/** Compares two byte strings in key order, and returns a result as memcmp() does. */
static inline int kv_bytes_compare(const void *a, size_t an, const void *b, size_t bn)
{
	size_t n = an < bn ? an : bn;
	int c = n > 0 ? memcmp(a, b, n) : 0;

	return c != 0 ? c : (an > bn) - (an < bn);
}
/** Returns the key that contains a tree node, or NULL for NULL. */
static inline struct rp_kv_key *kv_key_of(struct kv_node *n)
{
	return n ? RP_CONTAINER_OF(n, struct rp_kv_key, node) : NULL;
}
/**
 * A decoded (key, range_end) pair. The pair selects [start, end), or only `start` if `single` is
 * set, or all keys from `start` onwards if `endless` is set.
 */
struct kv_selector {
	struct rp_span start, end;
	bool single, endless;
};

/** Decodes the key and range end of a request. The selector borrows both spans. */
struct kv_selector kv_selector_of(struct rp_span key, struct rp_span end);

/** Returns true if a key, which must not be below the start, is inside the selection. */
bool kv_selector_below_end(const struct kv_selector *s, const struct rp_kv_key *k);

/** Initializes both key trees and the list of tombstones as empty. */
void kv_index_init(struct rp_kv *kv);

/** Looks up a visible key, which may be deleted. Returns NULL if the index has no entry. */
struct rp_kv_key *kv_index_find(const struct rp_kv *kv, struct rp_span key);

/** Looks up a visible key, and inserts an entry without versions if the key is missing. */
struct rp_kv_key *kv_index_find_or_add(struct rp_kv *kv, struct rp_span key);

/**
 * Looks up a key in the visible or the hidden tree, according to the prefix. Returns NULL if
 * absent.
 */
struct rp_kv_key *kv_any_find(const struct rp_kv *kv, struct rp_span key);

/** Looks up a key as kv_any_find() does, and inserts an entry if the key is missing. */
struct rp_kv_key *kv_any_find_or_add(struct rp_kv *kv, struct rp_span key);

/** Returns the first hidden key that is >= `key` (> with `after`), live or deleted, or NULL. */
struct rp_kv_key *kv_hidden_lower(const struct rp_kv *kv, struct rp_span key, bool after);

/** Returns the first visible key that is >= `key` (> with `after`), live or deleted, or NULL. */
struct rp_kv_key *kv_index_lower(const struct rp_kv *kv, struct rp_span key, bool after);

/** Returns the next key in the same tree, live or deleted, or NULL at the end. */
struct rp_kv_key *kv_index_next(const struct rp_kv_key *k);

/** Returns the first live key after `k`, or NULL. Skips subtrees without live keys. */
struct rp_kv_key *kv_index_next_live(struct rp_kv_key *k);

/** Returns the first key that is >= `key` (> with `after`), live or deleted, or NULL. */
struct rp_kv_key *kv_tree_lower(const struct kv_tree *t, struct rp_span key, bool after);

/** Counts the selected live keys in logarithmic time, from the subtree counts. */
uint64_t kv_tree_count_live(const struct kv_tree *t, const struct kv_selector *s);

/**
 * Counts the selected keys that were live at a past revision. The function corrects the present
 * count by the keys that have changed since, and so does not visit the others.
 *
 * @return False if so many keys have changed that only a scan in slices may count them.
 */
bool kv_index_count_at(
	const struct rp_kv *kv, const struct kv_selector *s, int64_t revision, int64_t *count);

/** The result of kv_index_changes(). */
struct kv_changes {
	uint32_t count;
	uint32_t visits; /**< the keys that the search has visited */
	int64_t revisions[KV_CHANGES_MAX];
};

/**
 * Lists the revision of each version that the selected keys have from revision `from` on, in
 * ascending order. The keys that have not changed since then add only logarithmic time.
 *
 * @param max At most KV_CHANGES_MAX.
 * @return False if there are more than `max` such versions. The list is then incomplete.
 */
bool kv_index_changes(const struct rp_kv *kv, const struct kv_selector *s, int64_t from,
	uint32_t max, struct kv_changes *out);

/** Removes a key from its tree if the key has no versions and no tombstone. May free `k`. */
void kv_index_reap(struct rp_kv *kv, struct rp_kv_key *k);

/**
 * Appends the newest version to a key, and takes over the caller's reference. Updates the key's
 * timestamp, tombstone and lease, and the store's statistics.
 */
void kv_key_append(struct rp_kv *kv, struct rp_kv_key *k, struct rp_kv_version *v);

/** Removes the oldest `count` versions from a key, and releases them. */
void kv_key_drop(struct rp_kv *kv, struct rp_kv_key *k, uint32_t count);

/** Adds a key to the list of tombstones, or removes the key from that list. */
void kv_key_set_tombstone(struct rp_kv *kv, struct rp_kv_key *k, bool on);

/** Returns the version that a read at `revision` sees, or NULL if the key did not exist then. */
struct rp_kv_version *kv_key_at(const struct rp_kv_key *k, int64_t revision);

/** Returns the number of the key's versions whose mod_revision is at most `revision`. */
uint32_t kv_key_versions_until(const struct rp_kv_key *k, int64_t revision);

/**
 * Allocates a version with a copy of `value` and a single reference. The caller sets the metadata.
 */
struct rp_kv_version *kv_version_new(struct rp_kv *kv, struct rp_kv_key *k, struct rp_span value);

/** Releases a reference to a key, and frees the key with the last reference. */
void kv_key_unref(struct rp_kv_key *k);

/**
 * Frees all keys, commits and leases, and the table of leases, without calling a hook or a watcher.
 */
void kv_clear(struct rp_kv *kv);

/* log.c */
/** Returns the commit at position `n`, where 0 is the oldest, or NULL past the end. */
const struct kv_commit *kv_log_at(const struct kv_log *log, uint64_t n);

/**
 * Returns the number of commits below `revision`, which is also the position of the next commit.
 */
uint64_t kv_log_below(const struct kv_log *log, int64_t revision);

/** Removes and frees the oldest commit of a log, which must not be empty. */
void kv_log_pop(struct rp_kv *kv, struct kv_log *log);

/** Returns the log that holds a key's history: the main log or the short-history log. */
const struct kv_log *kv_log_of(const struct rp_kv *kv, const struct rp_kv_key *k);

/**
 * Appends a commit with the events of the write in progress that belong to `log`.
 *
 * @param count The number of such events. Nothing is appended for 0.
 */
void kv_log_push(struct rp_kv *kv, struct kv_log *log, uint32_t count);

/**
 * Returns the compacted revision for a selection. The short-history log applies only if the whole
 * selection lies in the short-history range.
 */
int64_t kv_compacted_for(const struct rp_kv *kv, const struct kv_selector *s);

/* commit.c */
/**
 * Returns the revision of the write in progress. The first call of a write allocates the revision.
 */
int64_t kv_write_revision(struct rp_kv *kv);

/**
 * Adds an event to the write in progress. Takes no reference, because the key holds the versions.
 */
void kv_event_add(struct rp_kv *kv, struct rp_kv_version *v, struct rp_kv_version *prev);

/**
 * Completes the write in progress: logs the events, advances the revision, and calls hooks and
 * watchers. Does nothing if nothing was written.
 */
void kv_commit_finish(struct rp_kv *kv, uint64_t origin);

/* hidden.c */
/** Writes a value or a tombstone to a hidden key, and queues an event for kv_hidden_commit(). */
void kv_hidden_write(struct rp_kv *kv, struct rp_kv_key *k, struct rp_span value, bool deleted,
	uint64_t stamp, uint64_t node);

/** Passes the queued events of hidden keys to the hooks, and then drops the superseded versions. */
void kv_hidden_commit(struct rp_kv *kv, uint64_t origin);

/* lease.c. The key of a lease's record is KV_LEASE_KEY followed by the big-endian id. */
#define KV_LEASE_KEY RP_KV_HIDDEN_PREFIX "lease/"
#define KV_LEASE_KEY_PREFIX_BYTES (RP_KV_HIDDEN_PREFIX_BYTES + 6)
#define KV_LEASE_KEY_BYTES (KV_LEASE_KEY_PREFIX_BYTES + 8)
/** The value of a lease's record is the TTL in seconds and the owner, both 64-bit big-endian. */
#define KV_LEASE_VALUE_BYTES 16

/** Creates the store's hash table of leases, initially empty. */
void kv_lease_init(struct rp_kv *kv);

/** Detaches all keys from their leases, and frees the leases, the table and the heap. */
void kv_lease_destroy(struct rp_kv *kv);

/** Looks up a lease, with or without a record. Returns NULL if the id is not in use. */
struct kv_lease *kv_lease_find(const struct rp_kv *kv, int64_t id);

/**
 * Attaches a visible key to the lease of its newest version, and detaches the key from the old
 * lease.
 */
void kv_lease_key_changed(struct rp_kv *kv, struct rp_kv_key *k);

/**
 * Creates, updates or ends a lease after a hidden key changed. Ignores keys that are not lease
 * records.
 */
void kv_lease_record_changed(struct rp_kv *kv, const struct rp_kv_key *k);

/** Writes the key of a lease's record to `out`, and returns a span of `out`. */
struct rp_span kv_lease_record_key(uint8_t out[KV_LEASE_KEY_BYTES], int64_t id);

/**
 * Writes the value of a lease's record to `out`, and returns a span of `out`. Raises the TTL to the
 * minimum.
 */
struct rp_span kv_lease_record_value(
	uint8_t out[KV_LEASE_VALUE_BYTES], int64_t ttl_s, uint64_t owner);

/**
 * Returns an array of the lease's key_count keys in ascending order. The caller frees the array.
 */
struct rp_kv_key **kv_lease_sorted(const struct kv_lease *l);

/* lease_quota.c */
/** Counts a newly granted lease against `user`, or against no user if `user` is 0. */
void kv_lease_quota_charge(struct rp_kv *kv, int64_t id, uint64_t user);

/** Updates the counts after a hidden key has entered or left the index, as k->indexed shows. */
void kv_lease_quota_key_indexed(struct rp_kv *kv, const struct rp_kv_key *k);

/** Calls `fn` with `ctx` for each lease that counts against a user. */
void kv_lease_quota_each(
	const struct rp_kv *kv, void (*fn)(void *ctx, int64_t id, uint64_t user), void *ctx);

/** Frees the counts of all users. */
void kv_lease_quota_destroy(struct rp_kv *kv);

/* range.c */
/** How much of a read kv_range_at() leaves to kv_range_step(). */
enum kv_range_mode {
	KV_RANGE_WHOLE,	     /**< nothing */
	KV_RANGE_SORT_LATER, /**< the sort */
	KV_RANGE_LATER,	     /**< the scan and the sort */
};

/**
 * Reads as rp_kv_range() does, but treats `current` as the current revision. A txn passes its
 * uncommitted revision in order to read its own writes.
 */
enum rp_kv_error kv_range_at(struct rp_kv *kv, const struct rp_kv_range *r, int64_t current,
	enum kv_range_mode mode, struct rp_kv_range_result *out);

/**
 * Continues an unfinished read, and subtracts its cost from `budget` and `*work`. Returns true if
 * the read is finished, and false if either has run out.
 */
bool kv_range_step(struct rp_kv_range_result *out, struct rp_kv_read_budget *budget, int64_t *work);

/** A budget that no read can exhaust. */
#define KV_UNLIMITED \
	((struct rp_kv_read_budget){.keys = INT64_MAX, .bytes = INT64_MAX, .compared = INT64_MAX})

/** Returns the error for the read limit that a request has exceeded, or RP_KV_OK. */
static inline enum rp_kv_error kv_budget_error(const struct rp_kv_read_budget *budget)
{
	if (budget->bytes < 0)
		return RP_KV_TOO_LARGE;
	if (budget->keys < 0)
		return RP_KV_TOO_MANY_READS;
	return budget->compared < 0 ? RP_KV_COMPARES_TOO_MUCH : RP_KV_OK;
}

/**
 * Returns the bytes that a request may compare: enough for one pass over the store, plus a base.
 */
static inline int64_t kv_compared_max(const struct rp_kv *kv)
{
	return (int64_t)(KV_COMPARED_BASE + kv->stats.bytes);
}

/** Returns the charge for comparing `length` bytes. A short comparison counts only as a visit. */
static inline int64_t kv_compare_cost(size_t length)
{
	return length > KV_COMPARED_FREE ? (int64_t)(length - KV_COMPARED_FREE) : 0;
}

/**
 * Subtracts the cost of a range from the budget without building a result. Stops when the budget is
 * exhausted.
 */
void kv_range_measure(
	const struct rp_kv *kv, const struct rp_kv_range *r, struct rp_kv_read_budget *budget);

/* share.c */
/** Returns the part of the quota that is unused, in bytes. */
uint64_t kv_free_bytes(const struct rp_kv *kv);

/**
 * Returns true if the short-history keys weigh so much that no watcher may delay their compaction.
 */
bool kv_short_history_is_heavy(const struct rp_kv *kv);

/* compact.c */
/**
 * Frees compacted versions, and subtracts the work from `*budget`. Returns true if work remains.
 */
bool kv_compact_step(struct rp_kv *kv, uint32_t *budget);

/** Initializes the interval tree and the lists of watchers as empty. */
void kv_watch_init(struct rp_kv *kv);

/** Sends the events of the write in progress to the synced watchers whose ranges match. */
void kv_watch_notify(struct rp_kv *kv, int64_t revision);

/**
 * Sends past events to unsynced watchers, and subtracts the work from `*budget`. Returns true if a
 * watcher is still unsynced.
 */
bool kv_watch_step(struct rp_kv *kv, uint32_t *budget);

/**
 * Returns the oldest revision that a watcher of short-history keys has yet to receive, or INT64_MAX
 * if no such watcher is behind.
 */
int64_t kv_watch_short_history_needed(const struct rp_kv *kv);

/** Makes every synced watcher read the revisions after the current one from the log. */
void kv_watch_unsync_all(struct rp_kv *kv);

/** Cancels and frees all remaining watchers, without calling their callbacks. */
void kv_watch_destroy(struct rp_kv *kv);
