/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A reference model of the store: a single list of all changes, searched from the end. The model
 * accepts the store's own request structs, so a test can run each request on both and compare the
 * results. Keys are the letters "a" to "h", and values are single digits.
 */

#include <stdbool.h>
#include <stdint.h>

#include <kv/mvcc/kv.h>

#define MODEL_KEYS 8
#define MODEL_CHANGES_MAX 40000
/** Lease ids run from 1 to this number. */
#define MODEL_LEASES 5

struct model_change {
	int64_t revision;
	int key;
	bool deleted;
	char value;
	int64_t create, version, lease;
};

struct model_lease {
	bool alive;
	int64_t ttl_s;
	uint64_t expiry_ns;
};

struct model {
	int64_t revision, compacted;
	uint32_t change_count;
	struct model_change changes[MODEL_CHANGES_MAX];
	uint64_t stamp_last, node;
	struct model_lease leases[MODEL_LEASES + 1];
	/* The latest write of each key, known while the key is live or has a tombstone. */
	bool known[MODEL_KEYS];
	uint64_t stamp[MODEL_KEYS], writer[MODEL_KEYS];
};

/** Returns the index of a key, from 0 for "a", or -1 if the model has no such key. */
int model_key_of(struct rp_span key);

/** Returns true if a request's key and range end select the key with index `k`. */
bool model_selects(struct rp_span key, struct rp_span end, int k);

/** Returns the state of a key at a revision, or NULL if the key did not exist. */
const struct model_change *model_at(const struct model *m, int key, int64_t revision);

/** Returns the prev_kv that a watcher should receive with changes[i], or NULL. */
const struct model_change *model_before(const struct model *m, uint32_t i);

/** Returns true if the duplicate-key rule should refuse the txn. */
bool model_duplicates(const struct rp_kv_txn *t);

/**
 * Applies a txn to the model and checks the store's result `r`. Returns NULL, or a description of
 * the mismatch.
 */
const char *model_apply(
	struct model *m, const struct rp_kv_txn *t, uint64_t wall_us, const struct rp_kv_result *r);

/**
 * Checks the store's result of a read at revision `current`. Returns NULL, or a description of the
 * mismatch.
 */
const char *model_range(const struct model *m, const struct rp_kv_range *q, int64_t current,
	enum rp_kv_error error, const struct rp_kv_range_result *r);

/** Grants a lease in the model, and returns the result that the store should give. */
enum rp_kv_error model_grant(
	struct model *m, int64_t id, int64_t ttl_s, uint64_t wall_us, uint64_t now_ns);

/** Revokes a lease in the model, and returns the result that the store should give. */
enum rp_kv_error model_revoke(struct model *m, int64_t id, uint64_t wall_us);

/** Returns the id of the lease that expired first, or 0 if no lease has expired. */
int64_t model_expired(const struct model *m, uint64_t now_ns);

/** Applies replicated records to the model, and returns the number that won. */
uint32_t model_replicated(struct model *m, const struct rp_kv_record *records, uint32_t count);
