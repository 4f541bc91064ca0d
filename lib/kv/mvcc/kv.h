/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * An in-memory, multi-version key-value store with the semantics of etcd
 * (docs/reference/etcd-compatibility.md). Keys are ordered as unsigned bytes. Every write creates a
 * new revision, and old revisions stay readable until compaction.
 *
 * Typical use:
 * 1. Create the store with rp_kv_create(). Modules that must see every commit, such as replication,
 *    register with rp_kv_hook_add().
 * 2. Express each client write, even a single put, as a struct rp_kv_txn. Validate the txn with
 *    rp_kv_txn_check() and execute it with rp_kv_apply().
 * 3. Apply the writes of peers with rp_kv_apply_replicated().
 * 4. Read with rp_kv_range(), or with a read-only txn. A result holds references to immutable
 *    versions, so later writes do not change the result.
 *    A read that may be large starts with rp_kv_range_begin() or rp_kv_txn_begin(), and continues
 *    in slices with rp_kv_result_step().
 * 5. Discard history with rp_kv_compact(). Call rp_kv_step() regularly to free that history and to
 *    let slow watchers catch up.
 *
 * Leases are described in lease.h, and watches in watch.h.
 *
 * The store has three kinds of keys:
 * - Ordinary keys behave as in etcd.
 * - Short-history keys are ordinary keys in a configured range whose history can be compacted
 *   earlier than the rest. The node uses that range for queue records, which change often.
 * - Hidden keys hold the server's own records, such as leases. See RP_KV_HIDDEN_PREFIX.
 *
 * All functions must be called from the thread that owns the store, which is the control thread in
 * ringpostd. The store does no I/O and reads no clock. The quota limits client writes only;
 * replicated writes are never refused for lack of space. A failed allocation aborts the process.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <base/util/hash.h>
#include <base/util/list.h>
#include <base/util/units.h>

struct rp_kv;
struct rp_kv_key;

/*
 * A function that works in slices takes a number `*work`, subtracts what it does, and pauses when
 * nothing is left. base/util/cost.h has the units. The store may change between two slices.
 */

/** The errors of store operations. Texts that start with "etcdserver:" are copied from etcd. */
#define RP_KV_ERRORS(X)                                                                                                                             \
	X(OK, "")                                                                                                                                   \
	X(KEY_EMPTY, "etcdserver: key is not provided")                                                                                             \
	X(KEY_NOT_FOUND, "etcdserver: key not found")                                                                                               \
	X(VALUE_PROVIDED, "etcdserver: value is provided")                                                                                          \
	X(LEASE_PROVIDED, "etcdserver: lease is provided")                                                                                          \
	X(LEASE_NOT_FOUND, "etcdserver: requested lease not found")                                                                                 \
	X(TOO_MANY_OPS, "etcdserver: too many operations in txn request")                                                                           \
	X(DUPLICATE_KEY, "etcdserver: duplicate key given in txn request")                                                                          \
	X(INVALID_SORT, "etcdserver: invalid sort option")                                                                                          \
	X(COMPACTED, "etcdserver: mvcc: required revision has been compacted")                                                                      \
	X(FUTURE_REVISION, "etcdserver: mvcc: required revision is a future revision")                                                              \
	X(NO_SPACE, "etcdserver: mvcc: database space exceeded")                                                                                    \
	X(CORRUPT, "etcdserver: corrupt cluster")                                                                                                   \
	X(LEASE_EXISTS, "etcdserver: lease already exists")                                                                                         \
	X(LEASE_TTL_TOO_LARGE, "etcdserver: too large lease TTL")                                                                                   \
	X(TOO_LARGE,                                                                                                                                \
		"ringpost: the response is larger than a quarter of limits.client_memory_bytes; ask for fewer keys at a time, or raise the option") \
	X(TOO_MANY_READS,                                                                                                                           \
		"ringpost: the txn reads the same keys too many times; use fewer overlapping ranges")                                               \
	X(COMPARES_TOO_MUCH,                                                                                                                        \
		"ringpost: the request sorts or compares too many bytes; use fewer or narrower ranges")                                             \
	X(TOO_MANY_LEASES,                                                                                                                          \
		"ringpost: too many leases for their share of quota_backend_bytes; reuse leases, or raise the option")                              \
	X(KEY_RESERVED,                                                                                                                             \
		"ringpost: the key is reserved for the server; a command under /_ringpost/do/ needs a plain put, outside any txn and without a lease")

enum rp_kv_error {
#define X(name, text) RP_KV_##name,
	RP_KV_ERRORS(X)
#undef X
		RP_KV_ERROR_COUNT,
};

/** Returns the message that a client receives for an error, as a static string. */
const char *rp_kv_error_text(enum rp_kv_error error);

/**
 * An immutable, reference-counted version of a key; the equivalent of etcd's KeyValue. A delete
 * creates a version too, called a tombstone. Only the store writes these fields.
 */
struct rp_kv_version {
	uint32_t references;
	uint32_t value_length;
	struct rp_kv_key *key;	 /**< opaque; see rp_kv_version_key() */
	int64_t create_revision; /**< revision that created the key; 0 in a tombstone */
	int64_t mod_revision;
	int64_t version; /**< puts since the key was created; 0 in a tombstone */
	int64_t lease;
	uint64_t stamp; /**< timestamp of the write; see rp_kv_stamp() */
	uint64_t node;	/**< id of the node that made the write */
	bool deleted;	/**< true for a tombstone, which has no value */
	uint8_t value[];
};

/** Returns the key of a version. The bytes are valid as long as the version is. */
struct rp_span rp_kv_version_key(const struct rp_kv_version *v);

/** Returns the value of a version. The bytes are valid as long as the version is. */
static inline struct rp_span rp_kv_version_value(const struct rp_kv_version *v)
{
	return (struct rp_span){.data = v->value, .length = v->value_length};
}
/**
 * Adds a reference to a version, which then survives compaction and even the store. Returns `v`.
 */
struct rp_kv_version *rp_kv_version_ref(struct rp_kv_version *v);

/** Releases a reference to a version, and frees the version with the last reference. */
void rp_kv_version_unref(struct rp_kv_version *v);

/** Releases references from the end of an array, in slices. Returns true when `*count` is 0. */
bool rp_kv_versions_release(struct rp_kv_version **items, uint32_t *count, int64_t *work);

/** The parameters of rp_kv_create(). */
struct rp_kv_config {
	/** The revision of the empty store, at least 0. The first write gets the next revision. */
	int64_t initial_revision;
	/** A client put that would exceed this size raises the NOSPACE alarm. 0 means no quota. */
	uint64_t quota_bytes;
	uint32_t txn_ops_max; /**< most operations in a txn; 0 selects 128 */
	uint64_t node;	      /**< this node's id, recorded in local writes */
	/**
	 * Keep the timestamp of a deleted key, even past compaction, until rp_kv_tombstone_purge().
	 * Replication needs the timestamp to reject older puts.
	 */
	bool keep_tombstones;
	/**
	 * The range [key, end) of short-history keys, or two empty spans for none. The bytes must
	 * outlive the store.
	 */
	struct rp_span short_history_key, short_history_end;
	/**
	 * The store is one replica of a state machine, so its contents must depend only on the
	 * writes. Only rp_kv_compact_step() frees compacted versions, and all leases share the
	 * owner that rp_kv_lease_set_owner() names.
	 */
	bool replica;
	/** A random number from which a replica generates lease ids. */
	uint64_t lease_id_seed;
	struct rp_hash_key hash_key; /**< a random key for the tables of leases */
};

/**
 * Creates an empty store.
 *
 * @param config The parameters, which are copied.
 * @return The store, or NULL with errno EINVAL if initial_revision is negative.
 */
struct rp_kv *rp_kv_create(const struct rp_kv_config *config);

/**
 * Frees a store and cancels all watchers. Results and referenced versions stay valid. Accepts NULL.
 */
void rp_kv_destroy(struct rp_kv *kv);

/** Returns the current revision, which is the revision of the latest write. */
int64_t rp_kv_revision(const struct rp_kv *kv);

/**
 * Returns the oldest revision that can still be read, or -1 if nothing is compacted. A store with
 * an initial revision above 1 starts as compacted at that revision.
 */
int64_t rp_kv_compacted_revision(const struct rp_kv *kv);

/**
 * Changes the limits of a running store. An active NOSPACE alarm stays active.
 *
 * @param quota_bytes The new quota, or 0 for none.
 * @param txn_ops_max The most operations in a txn, or 0 for the default of 128.
 */
void rp_kv_set_limits(struct rp_kv *kv, uint64_t quota_bytes, uint32_t txn_ops_max);

/** Returns the limit on the operations in a txn, for use with rp_kv_txn_check(). */
uint32_t rp_kv_txn_ops_max(const struct rp_kv *kv);

/** Returns the store's quota in bytes, or 0 if the store has no quota. */
uint64_t rp_kv_quota_bytes(const struct rp_kv *kv);

/** The gauges and counters of a store. */
struct rp_kv_stats {
	uint64_t keys;	     /**< live keys, without hidden keys */
	uint64_t tombstones; /**< deleted keys kept for replication */
	uint64_t versions;
	uint64_t bytes;	       /**< memory counted against the quota, including history */
	uint64_t bytes_in_use; /**< memory of the live keys and their newest versions */
	uint64_t commits;      /**< entries in the commit logs */
	uint64_t leases;       /**< leases that have a record */
	uint64_t leases_granted, leases_revoked, leases_renewed; /**< on this node */
	uint64_t watchers, watchers_unsynced, watchers_blocked;
	uint64_t puts, deletes, ranges, txns, events, events_sent; /**< running totals */
};

/** Copies the store's current gauges and counters into `stats`. */
void rp_kv_stats_get(const struct rp_kv *kv, struct rp_kv_stats *stats);

/* ---- Requests. The structs mirror etcd's messages and borrow all their bytes. ---- */

enum rp_kv_sort_order {
	RP_KV_SORT_NONE,
	RP_KV_SORT_ASCEND,
	RP_KV_SORT_DESCEND,
};
enum rp_kv_sort_target {
	RP_KV_SORT_KEY,
	RP_KV_SORT_VERSION,
	RP_KV_SORT_CREATE,
	RP_KV_SORT_MOD,
	RP_KV_SORT_VALUE,
};

/**
 * A read, as in etcd's RangeRequest. Here and in the other requests, `key` and `end` select the
 * keys in [key, end). An empty `end` selects only `key`. An `end` of a single zero byte selects all
 * keys from `key` onwards.
 */
struct rp_kv_range {
	struct rp_span key, end;
	int64_t limit, revision;
	int32_t sort_order, sort_target; /**< raw wire values; see rp_kv_range_check() */
	bool serializable, keys_only, count_only;
	int64_t min_mod_revision, max_mod_revision, min_create_revision, max_create_revision;
};

/** A write of a single key, as in etcd's PutRequest. */
struct rp_kv_put {
	struct rp_span key, value;
	int64_t lease;
	bool prev_kv, ignore_value, ignore_lease;
};

/** A delete of a key or a range, as in etcd's DeleteRangeRequest. */
struct rp_kv_delete {
	struct rp_span key, end;
	bool prev_kv;
};

enum rp_kv_compare_result {
	RP_KV_EQUAL,
	RP_KV_GREATER,
	RP_KV_LESS,
	RP_KV_NOT_EQUAL,
};
enum rp_kv_compare_target {
	RP_KV_TARGET_VERSION,
	RP_KV_TARGET_CREATE,
	RP_KV_TARGET_MOD,
	RP_KV_TARGET_VALUE,
	RP_KV_TARGET_LEASE,
};

/** A condition of a txn, as in etcd's Compare. The condition must hold for every selected key. */
struct rp_kv_compare {
	int32_t result, target; /**< raw wire values; unknown values behave as in etcd */
	struct rp_span key, end;
	int64_t number;	      /**< operand for all targets except VALUE */
	struct rp_span value; /**< operand for the target VALUE */
};

enum rp_kv_op_type {
	RP_KV_OP_NONE, /**< an empty RequestOp; fails with KEY_NOT_FOUND, as in etcd */
	RP_KV_OP_RANGE,
	RP_KV_OP_PUT,
	RP_KV_OP_DELETE,
	RP_KV_OP_TXN,
};

struct rp_kv_txn;

/** An operation in a branch of a txn. */
struct rp_kv_op {
	enum rp_kv_op_type type;
	union {
		struct rp_kv_range range;
		struct rp_kv_put put;
		struct rp_kv_delete del;
		const struct rp_kv_txn *txn;
	};
};

/**
 * Operations on hidden keys and leases, which only the server can add to a txn. These operations do
 * not create a revision, except for the deletes that a revoke causes.
 */
enum rp_kv_system_type {
	RP_KV_SYSTEM_PUT,    /**< writes `value` to the hidden key `key` */
	RP_KV_SYSTEM_DELETE, /**< deletes the hidden key `key`, if present */
	RP_KV_SYSTEM_GRANT,  /**< creates `lease`, which must not be 0, with `ttl_s` */
	RP_KV_SYSTEM_REVOKE, /**< ends `lease` and deletes its keys in one revision */
	RP_KV_SYSTEM_ADOPT,  /**< makes this node the owner of `lease` and restarts the TTL */
	/**
	 * Works as PUT, or as DELETE if `value` is empty, but only if the key's value starts with
	 * the 64-bit number `user`. A missing key counts as 0.
	 */
	RP_KV_SYSTEM_SWAP,
};

/** A system operation. The type determines which fields are used. */
struct rp_kv_system_op {
	enum rp_kv_system_type type;
	struct rp_span key, value;
	int64_t lease, ttl_s;
	/** Identifies the user whose share of the quota a grant takes; 0 for no user. */
	uint64_t user;
};

/** A transaction: if all compares hold, the `success` operations run, and otherwise `failure`. */
struct rp_kv_txn {
	const struct rp_kv_compare *compares;
	const struct rp_kv_op *success, *failure;
	uint32_t compare_count, success_count, failure_count;
	/** System operations, which run after either branch. Ignored in a nested txn. */
	const struct rp_kv_system_op *system;
	uint32_t system_count;
	/**
	 * True if the txn wraps a plain Put. etcd checks the lease of a plain Put before the key's
	 * existence, and uses the opposite order inside a Txn.
	 */
	bool single;
	/**
	 * If not 0, the txn is refused before it writes anything when its results would exceed
	 * about this many bytes (RP_KV_TOO_LARGE), or when its ranges would visit far more keys
	 * than the store has (RP_KV_TOO_MANY_READS) or compare far more bytes
	 * (RP_KV_COMPARES_TOO_MUCH). The ranges of such a txn stay unsorted until
	 * rp_kv_result_step(). Only the outermost txn's value counts.
	 */
	uint64_t result_bytes_max;
	/**
	 * True if the txn does not depend on an earlier access check, so that a concurrent change
	 * of users or roles need not refuse the txn. The store ignores this field.
	 */
	bool unchecked;
	/**
	 * True if the txn comes from a tenant, and must not hold the thread for long. The limits
	 * on visited keys and compared bytes are then small, whatever the size of the store. The
	 * Raft log does not have this field, so the proposer calls rp_kv_txn_check_work().
	 */
	bool is_confined;
	/**
	 * True if an administrator writes back keys that a cluster has stored before, so that the
	 * node does not judge the values again. The store ignores this field.
	 */
	bool restores;
	/**
	 * The call of the etcd client that asks for the txn, or NULL. The call is valid only while
	 * the txn is being proposed. The store ignores this field.
	 */
	void *client_call;
};

/* ---- results ---- */

/** The result of a read. Release the result with rp_kv_range_result_clear(). */
struct rp_kv_range_result {
	int64_t count; /**< keys in the range, before limit and filters */
	bool more;
	bool keys_only; /**< the caller must omit the values from the response */
	uint32_t item_count;
	struct rp_kv_version **items; /**< referenced versions, in the requested order */
	struct kv_read *unfinished;   /**< the work that rp_kv_result_step() has left, or NULL */
};

/** Estimates the bytes that a version takes in a response, with or without its value. */
static inline uint64_t rp_kv_result_bytes(const struct rp_kv_version *v, bool keys_only)
{
	return 48 + rp_kv_version_key(v).length + (keys_only ? 0 : v->value_length);
}

struct rp_kv_txn_result;

/** The result of an operation in a txn. `type` selects the member of the union. */
struct rp_kv_op_result {
	enum rp_kv_op_type type;
	int64_t revision; /**< the revision for this operation's response header */
	union {
		struct rp_kv_range_result range;
		struct {
			/** referenced; NULL unless requested and present */
			struct rp_kv_version *prev;
		} put;
		struct {
			int64_t deleted;
			uint32_t prev_count;
			struct rp_kv_version **prevs; /**< referenced; empty unless requested */
		} del;
		struct rp_kv_txn_result *txn;
	};
};

/** The results of the branch that ran. `succeeded` is true for the success branch. */
struct rp_kv_txn_result {
	bool succeeded;
	uint32_t op_count;
	struct rp_kv_op_result *ops;
};

/**
 * The keys that a request may still visit and the bytes that the request may still return. A
 * negative value means that the limit is exceeded.
 */
struct rp_kv_read_budget {
	int64_t keys, bytes;
	int64_t compared; /**< the bytes of keys and values that the request may still compare */
	uint64_t written; /**< the bytes that a txn puts, which its ranges may have to sort too */
};

/** The result of rp_kv_apply(). Release the result with rp_kv_result_clear(). */
struct rp_kv_result {
	enum rp_kv_error error;
	int64_t revision; /**< the store's revision after the txn */
	bool wrote;	  /**< the txn created a revision */
	struct rp_kv_txn_result txn;
	struct rp_kv_read_budget budget; /**< private: the limits of the unfinished ranges */
};

/**
 * Continues the unfinished ranges of a result for one slice. The result stays that of its
 * revision, even if the store is written, compacted or destroyed meanwhile.
 *
 * @return True if the result is complete, or if `r->error` reports an exceeded read limit.
 */
bool rp_kv_result_step(struct rp_kv_result *r, int64_t *work);

/** Works as rp_kv_result_clear() in slices. Returns true when the result is empty. */
bool rp_kv_result_release(struct rp_kv_result *r, int64_t *work);

/**
 * Takes over the results of a txn's operations, so that they outlive a callback. The owner of
 * `from` still clears `from`, whose operations all have the type RP_KV_OP_NONE afterwards.
 */
struct rp_kv_result rp_kv_result_take(const struct rp_kv_result *from);

/**
 * Releases the versions and the array that a range result holds. The struct itself is not freed.
 */
void rp_kv_range_result_clear(struct rp_kv_range_result *r);

/**
 * Releases everything that a txn result holds, including nested results. The struct itself is not
 * freed.
 */
void rp_kv_result_clear(struct rp_kv_result *r);

/* ---- Validation. These functions need no store and report errors in etcd's order. ---- */

/**
 * Validates a range request without reading a store.
 *
 * @return RP_KV_OK, RP_KV_KEY_EMPTY, or RP_KV_INVALID_SORT for an unknown sort order or sort
 *   target.
 */
enum rp_kv_error rp_kv_range_check(const struct rp_kv_range *r);

/**
 * Validates a put request.
 *
 * @return RP_KV_OK, RP_KV_KEY_EMPTY, RP_KV_VALUE_PROVIDED, RP_KV_LEASE_PROVIDED, or
 *   RP_KV_KEY_RESERVED for a hidden key.
 */
enum rp_kv_error rp_kv_put_check(const struct rp_kv_put *p);

/**
 * Validates a delete request without reading a store.
 *
 * @return RP_KV_OK, or RP_KV_KEY_EMPTY if the request has no key.
 */
enum rp_kv_error rp_kv_delete_check(const struct rp_kv_delete *d);

/**
 * Validates a txn and all nested operations.
 *
 * @param ops_max The most compares, and the most operations in a branch. A nested txn may use only
 *   the part of the limit that the enclosing txns leave.
 * @return RP_KV_OK, RP_KV_TOO_MANY_OPS, the error of an invalid operation, or RP_KV_DUPLICATE_KEY
 *   if a branch puts a key twice or both puts and deletes a key.
 */
enum rp_kv_error rp_kv_txn_check(const struct rp_kv_txn *t, uint32_t ops_max);

/**
 * Returns true if a txn has no system operation, and no put or delete in any branch at any depth.
 */
bool rp_kv_txn_is_read_only(const struct rp_kv_txn *t);

/**
 * Returns true if a txn has a put in any branch at any depth. The NOSPACE alarm refuses such a txn.
 */
bool rp_kv_txn_has_put(const struct rp_kv_txn *t);

/* ---- reads and writes ---- */

/**
 * Evaluates a compare, and describes why the outcome is what it is.
 *
 * @param pin Receives a compare that holds now. As long as `pin` holds, `c` keeps its outcome. The
 *   spans point into `c` or into the store, and are valid until the store changes.
 * @param work Reduced by the cost, in about the cost of comparing a byte. If the result is
 *   negative, the evaluation was abandoned and its outcome means nothing.
 * @return True if `c` holds.
 */
bool rp_kv_compare_pin(
	struct rp_kv *kv, const struct rp_kv_compare *c, struct rp_kv_compare *pin, int64_t *work);

/** The time and origin of a local write. */
struct rp_kv_writer {
	uint64_t wall_us; /**< wall clock, for the hybrid logical clock */
	uint64_t now_ns;  /**< monotonic clock, for leases; see rp_kv_set_now() */
	uint64_t origin;  /**< passed to the hooks; 0 for a local write */
	uint64_t node;	  /**< the node to record in the versions; 0 for the store's own node */
};

/**
 * Reads a key or a range of keys.
 *
 * @param r A request that has passed rp_kv_range_check().
 * @param out Receives the result on success. The caller calls rp_kv_range_result_clear().
 * @return RP_KV_OK, RP_KV_COMPACTED or RP_KV_FUTURE_REVISION.
 */
enum rp_kv_error rp_kv_range(
	struct rp_kv *kv, const struct rp_kv_range *r, struct rp_kv_range_result *out);

/**
 * Starts a client's read at the current state of the store. rp_kv_result_step() continues the read,
 * and fails with RP_KV_TOO_LARGE or RP_KV_COMPARES_TOO_MUCH if the read exceeds a limit.
 *
 * @param r A request that has passed rp_kv_range_check(). The result does not borrow from `r`.
 * @param bytes_max The limit on the result, as rp_kv_result_bytes() counts.
 * @param out Receives an error of rp_kv_range(), or the range as its only operation. The caller
 *   calls rp_kv_result_clear().
 */
void rp_kv_range_begin(struct rp_kv *kv, const struct rp_kv_range *r, uint64_t bytes_max,
	struct rp_kv_result *out);

/**
 * Works as rp_kv_apply() for a read-only txn, but only evaluates the compares. rp_kv_result_step()
 * reads the ranges and checks their limits. The result does not borrow from `txn`.
 */
void rp_kv_txn_begin(struct rp_kv *kv, const struct rp_kv_txn *txn, struct rp_kv_result *out);

/**
 * Tests a txn against the limits on its work, in the present state of the store, and writes
 * nothing.
 *
 * @return RP_KV_OK, or the error with which rp_kv_apply() would report an exceeded limit.
 */
enum rp_kv_error rp_kv_txn_check_work(struct rp_kv *kv, const struct rp_kv_txn *txn);

/**
 * Executes a txn atomically. All changes share a single new revision, and a failed txn changes no
 * key. Hooks and up-to-date watchers are called before the function returns.
 *
 * @param txn A txn that has passed rp_kv_txn_check(). The store copies keys and values.
 * @param writer The clocks and the origin of the write.
 * @param out Receives the result, also on failure. The caller calls rp_kv_result_clear().
 * @return out->error: RP_KV_OK, an alarm (NO_SPACE, CORRUPT), an exceeded read limit (TOO_LARGE,
 *   TOO_MANY_READS, COMPARES_TOO_MUCH), TOO_MANY_LEASES, or the error of an operation.
 */
enum rp_kv_error rp_kv_apply(struct rp_kv *kv, const struct rp_kv_txn *txn,
	const struct rp_kv_writer *writer, struct rp_kv_result *out);

/**
 * Compacts the history. Reads below `revision` fail at once, and rp_kv_step() frees the memory
 * later.
 *
 * @return RP_KV_OK, RP_KV_FUTURE_REVISION, or RP_KV_COMPACTED if the store is already compacted
 *   that far.
 */
enum rp_kv_error rp_kv_compact(struct rp_kv *kv, int64_t revision);

/** A past state of the store, at which a compaction may follow later. */
struct rp_kv_mark {
	int64_t revision;
	uint64_t history_bytes; /**< all history up to `revision`, including what has been freed */
};

/** Returns a mark of the current revision. Loading an image invalidates its `history_bytes`. */
struct rp_kv_mark rp_kv_mark_take(const struct rp_kv *kv);

/** Estimates the memory that a compaction at the revision of `mark` would free, in bytes. */
uint64_t rp_kv_mark_freeable_bytes(const struct rp_kv *kv, struct rp_kv_mark mark);

/**
 * Compacts only the short-history keys, up to `revision` at most. Events that a watcher has yet to
 * receive are kept, unless those keys weigh more than a sixty-fourth of the quota (share.h).
 *
 * Below the compacted revision, a read or watch that lies inside the short-history range fails as
 * compacted. A wider read or watch succeeds, but misses the discarded versions.
 */
void rp_kv_compact_short_history(struct rp_kv *kv, int64_t revision);

/**
 * Frees compacted versions of a replica. Replicas that make the same calls between the same writes
 * have the same size, and therefore reach their quota at the same write.
 *
 * @param budget Roughly the number of versions to visit.
 */
void rp_kv_compact_step(struct rp_kv *kv, uint32_t budget);

/** Returns true if rp_kv_step() has freed all the versions that compaction made unreachable. */
bool rp_kv_compact_done(const struct rp_kv *kv);

/**
 * Does a bounded amount of background work: frees compacted versions and sends past events to
 * watchers that are behind.
 *
 * @param budget Roughly the number of versions to visit for each of the two tasks.
 * @return True if work remains and the caller should call again soon.
 */
bool rp_kv_step(struct rp_kv *kv, uint32_t budget);

/** Returns true if rp_kv_step() has work: a watcher is behind or a compaction is unfinished. */
bool rp_kv_step_wanted(const struct rp_kv *kv);

/** A checksum that is being computed. */
struct rp_kv_hash;

/**
 * Starts a checksum of the keys and their readable versions, for etcd's Hash and HashKV. The
 * checksum does not depend on how far rp_kv_step() has got with a compaction. Short-history and
 * hidden keys are excluded.
 *
 * @param revision The last revision to include, or 0 for the current revision.
 * @param out Receives the state on success. The caller calls rp_kv_hash_free().
 * @return RP_KV_OK, RP_KV_COMPACTED or RP_KV_FUTURE_REVISION.
 */
enum rp_kv_error rp_kv_hash_begin(struct rp_kv *kv, int64_t revision, struct rp_kv_hash **out);

/** Continues a checksum for one slice. Returns true when `*hash` has received the checksum. */
bool rp_kv_hash_step(struct rp_kv_hash *h, int64_t *work, uint32_t *hash);

/** Frees the state of a checksum, whether or not the checksum is complete. Accepts NULL. */
void rp_kv_hash_free(struct rp_kv_hash *h);

/** Computes a whole checksum at once; see rp_kv_hash_begin(). */
enum rp_kv_error rp_kv_hash(struct rp_kv *kv, int64_t revision, uint32_t *hash);

/** A point-in-time list of the store's versions, sorted by revision and then by key. */
struct rp_kv_dump {
	struct rp_kv_version **versions; /**< referenced */
	uint32_t *subs; /**< the position of each version within its revision, from 0 */
	uint32_t count;
	int64_t revision, compacted;
	struct kv_dump_state *unfinished; /**< the work that rp_kv_dump_step() has left, or NULL */
};

/**
 * Starts a list of all readable versions, including tombstones but not hidden keys, for a snapshot.
 * The list has references and copies no values.
 *
 * @param out Receives the unfinished list. The caller calls rp_kv_dump_release().
 */
void rp_kv_dump_begin(struct rp_kv *kv, struct rp_kv_dump *out);

/** Continues a dump for one slice. Returns true if the list is complete. */
bool rp_kv_dump_step(struct rp_kv_dump *d, int64_t *work);

/** Releases a dump, complete or not, in slices. Returns true when the struct has been zeroed. */
bool rp_kv_dump_release(struct rp_kv_dump *d, int64_t *work);

/** The alarms of etcd. NOSPACE refuses puts and lease grants; CORRUPT refuses all local writes. */
enum rp_kv_alarm {
	RP_KV_ALARM_NONE,
	RP_KV_ALARM_NOSPACE,
	RP_KV_ALARM_CORRUPT,
};

/** Returns true if the alarm is raised. RP_KV_ALARM_NONE is never raised. */
bool rp_kv_alarm_active(const struct rp_kv *kv, enum rp_kv_alarm alarm);

/** Raises or clears an alarm. Returns true if the alarm's state changed. */
bool rp_kv_alarm_set(struct rp_kv *kv, enum rp_kv_alarm alarm, bool active);

/* ---- Observing commits ---- */

/**
 * A change of a key. `kv` is the new version, which is a tombstone for a delete. `prev` is the
 * previous version, or NULL if the key did not exist.
 */
struct rp_kv_event {
	const struct rp_kv_version *kv, *prev;
};

/**
 * The two prefixes of hidden keys, which hold the server's own records.
 *
 * Hidden keys replicate like other keys: hooks and the replication functions see them. However, a
 * hidden key creates no revision and has no history, and clients cannot write, count, hash or watch
 * such a key. A client's put fails with RP_KV_KEY_RESERVED.
 *
 * The second prefix holds the node records (cluster/membership/node_record.h). A client can read
 * node records, but only with a range that lies entirely inside that prefix.
 */
#define RP_KV_HIDDEN_PREFIX "\0\0ringpost\0"
#define RP_KV_HIDDEN_PREFIX_BYTES 11
#define RP_KV_NODES_PREFIX "/_ringpost/"
#define RP_KV_NODES_END "/_ringpost0"
#define RP_KV_NODES_PREFIX_BYTES 11
/** Returns true if the key starts with RP_KV_NODES_PREFIX. */
static inline bool rp_kv_is_node_record(struct rp_span key)
{
	return key.length >= RP_KV_NODES_PREFIX_BYTES &&
	       memcmp(key.data, RP_KV_NODES_PREFIX, RP_KV_NODES_PREFIX_BYTES) == 0;
}
/** Returns true if the key starts with either prefix of hidden keys. */
static inline bool rp_kv_is_hidden(struct rp_span key)
{
	return rp_kv_is_node_record(key) ||
	       (key.length >= RP_KV_HIDDEN_PREFIX_BYTES &&
		       memcmp(key.data, RP_KV_HIDDEN_PREFIX, RP_KV_HIDDEN_PREFIX_BYTES) == 0);
}

/**
 * A callback that observes every commit, in order.
 *
 * on_commit() runs after the revision has become readable and before watchers are notified. Changes
 * of hidden keys follow in a separate call, which passes the store's current revision. The events
 * are in the order of the operations and are valid only during the call; rp_kv_version_ref() keeps
 * a version longer. The callback must not write to the store.
 */
struct rp_kv_hook {
	struct rp_list node;
	void (*on_commit)(void *ctx, int64_t revision, const struct rp_kv_event *events,
		uint32_t count, uint64_t origin);
	/** Reports that rp_kv_image_load() has replaced all keys. May be NULL. */
	void (*on_load)(void *ctx);
	void *ctx;
};

/**
 * Registers a hook after the existing hooks. The caller owns `hook` and keeps it alive until
 * removal.
 */
void rp_kv_hook_add(struct rp_kv *kv, struct rp_kv_hook *hook);

/** Unregisters a hook that rp_kv_hook_add() registered. The hook receives no further commits. */
void rp_kv_hook_remove(struct rp_kv *kv, struct rp_kv_hook *hook);

/* ---- Replication (see cluster/broadcast/broadcast.h) ---- */

/** The latest state of a key, live or deleted, in the form that nodes exchange. */
struct rp_kv_record {
	struct rp_span key, value; /**< the value is empty in a tombstone */
	bool deleted;
	/**
	 * Input only: apply the record regardless of timestamps. The caller has resolved the
	 * conflict.
	 */
	bool force;
	uint32_t epoch; /**< stored with a tombstone, for the caller's conflict resolution */
	int64_t lease;
	uint64_t stamp, node;
	int64_t mod_revision; /**< output only; 0 if no version of a deleted key is left */
};

/**
 * Applies records from a peer by the last-writer-wins rule. A record wins if its (stamp, node) pair
 * is greater than the key's, or if `force` is set. The winners share a single new revision. No
 * revision is created if no visible key changes. Quota and alarms do not apply.
 *
 * @param records The records, which are applied in order and copied.
 * @param origin A value to pass to the hooks.
 * @return The number of records that won.
 */
uint32_t rp_kv_apply_replicated(
	struct rp_kv *kv, const struct rp_kv_record *records, uint32_t count, uint64_t origin);

/**
 * Looks up the latest state of a key, which may be hidden.
 *
 * @param out Receives the record. The spans are valid until the store changes.
 * @return False if the store has neither the key nor a tombstone for the key.
 */
bool rp_kv_record_get(const struct rp_kv *kv, struct rp_span key, struct rp_kv_record *out);

/**
 * Lists records in key order, including tombstones and hidden keys.
 *
 * @param from The first key to list.
 * @param after True to skip `from` itself, in order to continue after the previous page.
 * @param end The exclusive upper bound, or empty for none.
 * @param out Receives up to `max` records. The spans are valid until the store changes.
 * @return The number of records listed.
 */
uint32_t rp_kv_record_page(const struct rp_kv *kv, struct rp_span from, bool after,
	struct rp_span end, struct rp_kv_record *out, uint32_t max);

/**
 * Stores an epoch with the tombstone of a local delete. This is not a write, so a hook may call the
 * function.
 *
 * @param deleted The tombstone version from the delete's event.
 */
void rp_kv_tombstone_set_epoch(const struct rp_kv_version *deleted, uint32_t epoch);

/**
 * Removes old tombstones. Repeated calls cycle through all tombstones.
 *
 * @param stamp_end Tombstones with a lower timestamp are removed.
 * @param budget The most tombstones to examine.
 * @return The number of tombstones removed.
 */
uint32_t rp_kv_tombstone_purge(struct rp_kv *kv, uint64_t stamp_end, uint32_t budget);

/**
 * Advances the store's monotonic time, in nanoseconds; an earlier time is ignored. Call this
 * function before rp_kv_apply_replicated(), because a replicated lease that this node owns counts
 * its TTL from the store's time.
 */
void rp_kv_set_now(struct rp_kv *kv, uint64_t now_ns);

/**
 * Returns the hybrid logical clock: the highest timestamp that the store has issued or received, in
 * microseconds since 1970. A local write gets the wall clock time or this value plus 1, whichever
 * is greater.
 */
uint64_t rp_kv_stamp(const struct rp_kv *kv);

/**
 * Sets the hybrid logical clock back after the wall clock was too far ahead.
 *
 * Every key and tombstone whose stamp is above `wall_us + skew_us` gets a new stamp. A write of
 * this node gets a stamp above all others, so that it replaces the older version that the peers
 * hold. A write of another node gets `wall_us - skew_us`, so that it yields to that node's
 * corrected copy and to later writes. Values and revisions do not change, and no hook or watcher is
 * called. The function visits every key.
 *
 * @param wall_us The corrected wall clock, in microseconds since 1970.
 * @param skew_us How far a stamp may be ahead of the wall clock.
 * @return The number of keys that got a new stamp.
 */
uint32_t rp_kv_rewind(struct rp_kv *kv, uint64_t wall_us, uint64_t skew_us);
