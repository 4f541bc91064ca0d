/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Leases, as in etcd: a key that is attached to a lease is deleted when the lease expires or is
 * revoked. See "Leases" in docs/reference/etcd-compatibility.md.
 *
 * A lease is stored as a hidden key, called the lease's record, and so replicates like any key.
 *
 * 1. Grant, revoke and adopt a lease with the system operations of a txn (kv.h).
 * 2. The node that granted or adopted a lease is the owner. Only the owner counts down the TTL.
 *    rp_kv_lease_keepalive() restarts the countdown without a write. Other nodes must forward
 *    keepalives to the owner.
 * 3. The store never revokes a lease by itself. The caller polls rp_kv_lease_expired() and revokes
 *    each expired lease with a txn, so that the deletes replicate.
 * 4. When an owner dies, another node finds its leases with rp_kv_lease_orphans() and adopts them.
 *
 * A replicated key can name a lease that has no record on this node. Either the record is still in
 * transit, or the key was put while the lease expired on another node. Such a lease expires after a
 * grace period of 30 s unless the record arrives.
 *
 * A lease takes about 150 bytes. Grant, keepalive and expiry take O(log n) time. All functions must
 * be called from the store's thread. Times are nanoseconds of the monotonic clock.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>
#include <kv/mvcc/kv.h>

#define RP_KV_LEASE_TTL_MAX_S 9000000000
/** A grant with a shorter TTL gets this TTL instead. */
#define RP_KV_LEASE_TTL_MIN_S 2

/** A description of a lease, as rp_kv_lease_get() returns it. */
struct rp_kv_lease {
	int64_t id, ttl_s;  /**< the id and the granted TTL */
	int64_t left_s;	    /**< remaining seconds, rounded down; the full TTL for a remote lease */
	uint64_t owner;	    /**< id of the node that counts down the TTL */
	uint64_t expiry_ns; /**< RP_NEVER if another node is the owner */
	uint32_t key_count;
};

/**
 * Looks up a lease and describes the lease in `out`.
 *
 * @return False if the lease has no record or has expired.
 */
bool rp_kv_lease_get(const struct rp_kv *kv, int64_t id, uint64_t now_ns, struct rp_kv_lease *out);

/** Returns true if the lease has a record or an attached key, so that a txn can revoke it. */
bool rp_kv_lease_is_in_use(const struct rp_kv *kv, int64_t id);

/** Returns the id of the lease whose record has this hidden key, or 0 for any other key. */
int64_t rp_kv_lease_of_record(struct rp_span key);

/** The outcome of a keepalive. */
enum rp_kv_lease_state {
	RP_KV_LEASE_NONE,    /**< the lease does not exist */
	RP_KV_LEASE_RENEWED, /**< the full TTL starts again */
	RP_KV_LEASE_EXPIRED, /**< too late; the lease is waiting to be revoked */
	RP_KV_LEASE_REMOTE,  /**< another node is the owner */
};

/**
 * Restarts the TTL of a lease that this node owns. Nothing is written or replicated.
 *
 * @return RP_KV_LEASE_RENEWED, or the reason why the lease was not renewed.
 */
enum rp_kv_lease_state rp_kv_lease_keepalive(struct rp_kv *kv, int64_t id, uint64_t now_ns);

/**
 * Calls `fn` for each key attached to a lease, in no particular order. `fn` must not change the
 * store.
 */
void rp_kv_lease_keys(
	const struct rp_kv *kv, int64_t id, void (*fn)(void *ctx, struct rp_span key), void *ctx);

/**
 * Adds the newest version of each key of a lease to a result. rp_kv_result_step() then sorts the
 * versions by key.
 *
 * @param out A zeroed result, or one that only this function has filled. The result gets a range as
 *   its only operation. The caller calls rp_kv_result_clear().
 */
void rp_kv_lease_read(const struct rp_kv *kv, int64_t id, struct rp_kv_result *out);

/**
 * Lists the leases that have a record, in order of expiry. Remote leases come last.
 *
 * @param count Receives the number of ids.
 * @return An array of ids, which the caller frees.
 */
int64_t *rp_kv_lease_list(const struct rp_kv *kv, uint32_t *count);

/**
 * Finds the lease that expired first. The same lease is returned until the caller revokes it.
 *
 * @param id Receives the lease's id.
 * @return False if no lease has expired.
 */
bool rp_kv_lease_expired(const struct rp_kv *kv, uint64_t now_ns, int64_t *id);

/** Returns the time at which the next lease expires, or RP_NEVER if no lease is counting down. */
uint64_t rp_kv_lease_next_ns(const struct rp_kv *kv);

/**
 * Generates a positive lease id that is not in use. The id combines a 15-bit hash of the node id
 * with the hybrid logical clock, so a collision with another node or an earlier run is unlikely.
 */
int64_t rp_kv_lease_id_new(struct rp_kv *kv);

/** Returns true if the shares of the quota allow a grant to `user`; see rp_kv_system_op.user. */
bool rp_kv_lease_quota_allows(const struct rp_kv *kv, uint64_t user);

/** Returns the number of leases that count against `user`, including remembered ended ones. */
uint64_t rp_kv_lease_count_of(const struct rp_kv *kv, uint64_t user);

/** Returns the user against whom a lease counts, or 0. */
uint64_t rp_kv_lease_user(const struct rp_kv *kv, int64_t id);

/** Returns the number of remote leases, which are the leases that other nodes own. */
uint32_t rp_kv_lease_remote_count(const struct rp_kv *kv);

/**
 * Finds remote leases whose owner is gone.
 *
 * @param orphaned Called with `ctx` and an owner's node id; returns true if that node is gone.
 * @param ids Receives up to `max` lease ids.
 * @return The number of ids found.
 */
uint32_t rp_kv_lease_orphans(const struct rp_kv *kv, bool (*orphaned)(void *ctx, uint64_t owner),
	void *ctx, int64_t *ids, uint32_t max);

/**
 * Names the node that counts down all present and future leases of a replica. If that node is this
 * node, every lease starts again with its full TTL.
 *
 * @param owner A node id, or 0 if no node counts.
 */
void rp_kv_lease_set_owner(struct rp_kv *kv, uint64_t owner, uint64_t now_ns);

/**
 * Lists expired leases. The store does not change.
 *
 * @param ids Receives up to `max` lease ids.
 * @return The number of ids.
 */
uint32_t rp_kv_lease_expired_list(
	const struct rp_kv *kv, uint64_t now_ns, int64_t *ids, uint32_t max);
