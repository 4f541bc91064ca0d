/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Executes local transactions (rp_kv_apply()).
 *
 * The store cannot roll back, so a txn runs in passes, and only the last pass writes:
 * 1. Evaluate the compares of the txn and of its nested txns, and record the chosen branches.
 * 2. Check the chosen operations against the store's state and against the read limits.
 * 3. Run the chosen operations and then the system operations, and commit.
 *
 * validate.c has the checks that do not depend on the store's state.
 */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/cost.h>

#include "kv_priv.h"

/* A txn with read limits may visit twice as many keys as the store has versions, plus this many. */
#define APPLY_VISITS_BASE 262144

/* The state of a txn during rp_kv_apply(). */
struct apply {
	struct rp_kv *kv;
	const struct rp_kv_writer *writer;
	/*
	 * The branch of each visited txn in depth-first order; 1 means success. Each pass replays
	 * the array from path_next = 0.
	 */
	uint8_t *paths;
	uint32_t path_count, path_size, path_next;
	uint64_t stamp; /* the timestamp of all the txn's writes; 0 before the first write */
	struct rp_kv_read_budget budget;
	const struct rp_kv_key *compared_key; /* the last key that a compare has visited */
	enum kv_range_mode mode;
	bool single;
};

/* Evaluates a compare for a version, or for a missing key if `v` is NULL. */
static bool compare_holds(const struct rp_kv_compare *c, const struct rp_kv_version *v)
{
	int64_t number = 0;
	int order = 0;

	switch (c->target) {
	case RP_KV_TARGET_VALUE:
		order = v ? kv_bytes_compare(
				    v->value, v->value_length, c->value.data, c->value.length)
			  : 0;
		break;
	case RP_KV_TARGET_VERSION:
		number = v ? v->version : 0;
		break;
	case RP_KV_TARGET_CREATE:
		number = v ? v->create_revision : 0;
		break;
	case RP_KV_TARGET_MOD:
		number = v ? v->mod_revision : 0;
		break;
	case RP_KV_TARGET_LEASE:
		number = v ? v->lease : 0;
		break;
	}
	if (c->target >= RP_KV_TARGET_VERSION && c->target <= RP_KV_TARGET_LEASE &&
		c->target != RP_KV_TARGET_VALUE)
		order = (number > c->number) - (number < c->number);
	switch (c->result) {
	case RP_KV_EQUAL:
		return order == 0;
	case RP_KV_GREATER:
		return order > 0;
	case RP_KV_LESS:
		return order < 0;
	case RP_KV_NOT_EQUAL:
		return order != 0;
	}
	return true;
}

/*
 * Returns true if a log shows that no selected key has been written at or after a revision. Returns
 * false if the log has lost such commits, or has more than `steps_max` such versions.
 */
static bool log_spares(
	const struct kv_log *log, const struct kv_selector *s, int64_t revision, uint64_t steps_max)
{
	uint64_t steps = 0;

	if (revision <= log->compacted)
		return false;
	for (uint64_t n = kv_log_below(log, revision); n < log->count; n++) {
		const struct kv_commit *commit = kv_log_at(log, n);

		steps += commit->count;
		if (steps > steps_max)
			return false;
		for (uint32_t i = 0; i < commit->count; i++) {
			const struct rp_kv_key *k = commit->versions[i]->key;
			int order = kv_bytes_compare(
				k->bytes, k->length, s->start.data, s->start.length);

			if (order >= 0 && kv_selector_below_end(s, k))
				return false;
		}
	}
	return true;
}

/*
 * Proves from the logs that a range is older than a revision, without visiting the range's keys.
 *
 * @return The number of keys in the range, or 0 if the compare is of another kind or needs
 *   the visit.
 */
static int64_t keys_proven_older(const struct apply *a, const struct rp_kv_compare *c)
{
	const struct kv_selector s = kv_selector_of(c->key, c->end);
	bool asks_age = c->target == RP_KV_TARGET_MOD && c->result == RP_KV_LESS && c->number > 0;
	uint64_t count;

	if (!asks_age || s.single || kv_compare_cost(c->end.length) > 0)
		return 0;
	count = kv_tree_count_live(&a->kv->index, &s);
	if ((int64_t)count > a->budget.keys || a->budget.compared < 0)
		return 0;
	if (!log_spares(&a->kv->log, &s, c->number, count) ||
		!log_spares(&a->kv->short_log, &s, c->number, count))
		return 0;
	return (int64_t)count;
}

/* Evaluates a compare for every live key in its range. Fails when the read budget runs out. */
static bool compare_eval(struct apply *a, const struct rp_kv_compare *c)
{
	struct kv_selector s = kv_selector_of(c->key, c->end);
	struct rp_kv_key *k = kv_index_lower(a->kv, s.start, false);
	int64_t proven = keys_proven_older(a, c);
	bool any = false;

	/*
	 * The budget pays for the visits, so that the outcome is that of a member which makes them.
	 */
	a->budget.keys -= proven;
	if (proven > 0)
		return true;
	if (k && !k->live)
		k = kv_index_next_live(k);
	for (; k && kv_selector_below_end(&s, k); k = kv_index_next_live(k)) {
		const struct rp_kv_version *v = k->versions[k->version_count - 1];

		any = true;
		a->compared_key = k;
		a->budget.compared -= kv_compare_cost(RP_MIN((size_t)k->length, c->end.length));
		if (c->target == RP_KV_TARGET_VALUE)
			a->budget.compared -=
				kv_compare_cost(RP_MIN((size_t)v->value_length, c->value.length));
		if (--a->budget.keys < 0 || a->budget.compared < 0 || !compare_holds(c, v))
			return false;
	}
	if (any)
		return true;
	/* As in etcd, a missing key has 0 in all numeric fields and fails every value compare. */
	return c->target != RP_KV_TARGET_VALUE && compare_holds(c, NULL);
}

bool rp_kv_compare_pin(
	struct rp_kv *kv, const struct rp_kv_compare *c, struct rp_kv_compare *pin, int64_t *work)
{
	const struct rp_kv_read_budget budget = {.keys = *work / RP_COST_STEP, .compared = *work};
	struct apply a = {.kv = kv, .budget = budget};
	bool holds = compare_eval(&a, c);
	const struct rp_kv_key *k = a.compared_key;

	*work -= (budget.keys - a.budget.keys) * RP_COST_STEP + budget.compared - a.budget.compared;
	if (holds) {
		*pin = *c;
	} else if (k) {
		/* One key fails the compare for as long as that key stays unchanged. */
		*pin = (struct rp_kv_compare){.target = RP_KV_TARGET_MOD,
			.key = {k->bytes, k->length},
			.number = k->versions[k->version_count - 1]->mod_revision};
	} else {
		/* The compare fails for as long as its range stays empty. */
		*pin = (struct rp_kv_compare){
			.target = RP_KV_TARGET_CREATE, .key = c->key, .end = c->end};
	}
	return holds;
}

/* Chooses the branch of a txn and of each txn nested in that branch. */
static void apply_choose(struct apply *a, const struct rp_kv_txn *t)
{
	const struct rp_kv_op *ops;
	uint32_t count;
	bool success = true;

	for (uint32_t i = 0; success && i < t->compare_count; i++)
		success = compare_eval(a, &t->compares[i]);
	a->paths = rp_array_grow(a->paths, &a->path_size, (uint64_t)a->path_count + 1, 1);
	a->paths[a->path_count++] = success;
	ops = success ? t->success : t->failure;
	count = success ? t->success_count : t->failure_count;
	for (uint32_t i = 0; i < count; i++)
		if (ops[i].type == RP_KV_OP_TXN)
			apply_choose(a, ops[i].txn);
}

static enum rp_kv_error check_put_lease(struct apply *a, const struct rp_kv_put *p)
{
	const struct kv_lease *l = p->lease != 0 ? kv_lease_find(a->kv, p->lease) : NULL;

	return p->lease == 0 || (l && l->known) ? RP_KV_OK : RP_KV_LEASE_NOT_FOUND;
}

static enum rp_kv_error check_put_exists(struct apply *a, const struct rp_kv_put *p)
{
	struct rp_kv_key *k;

	if (!p->ignore_value && !p->ignore_lease)
		return RP_KV_OK;
	k = kv_index_find(a->kv, p->key);
	return k && k->live ? RP_KV_OK : RP_KV_KEY_NOT_FOUND;
}

static enum rp_kv_error check_put(struct apply *a, const struct rp_kv_put *p)
{
	enum rp_kv_error lease = check_put_lease(a, p), exists = check_put_exists(a, p);

	/* A peer would store this key as a hidden record, so no caller may bypass the check. */
	if (rp_kv_is_hidden(p->key))
		return RP_KV_KEY_RESERVED;
	if (a->single)
		return lease ? lease : exists;
	return exists ? exists : lease;
}

static enum rp_kv_error check_range(struct apply *a, const struct rp_kv_range *r)
{
	const struct kv_selector s = kv_selector_of(r->key, r->end);

	if (r->revision == 0)
		return RP_KV_OK;
	if (r->revision > a->kv->revision)
		return RP_KV_FUTURE_REVISION;
	return r->revision < kv_compacted_for(a->kv, &s) ? RP_KV_COMPACTED : RP_KV_OK;
}

/*
 * Checks the chosen operations against the store's state. To report errors in etcd's order, the
 * caller checks all puts first (`puts` is true) and then all ranges.
 */
static enum rp_kv_error apply_check(struct apply *a, const struct rp_kv_txn *t, bool puts)
{
	bool success = a->paths[a->path_next++];
	const struct rp_kv_op *ops = success ? t->success : t->failure;
	uint32_t count = success ? t->success_count : t->failure_count;

	for (uint32_t i = 0; i < count; i++) {
		enum rp_kv_error error = RP_KV_OK;

		if (ops[i].type == RP_KV_OP_TXN)
			error = apply_check(a, ops[i].txn, puts);
		else if (ops[i].type == RP_KV_OP_PUT && puts)
			error = check_put(a, &ops[i].put);
		else if (ops[i].type == RP_KV_OP_RANGE && !puts)
			error = check_range(a, &ops[i].range);
		if (error)
			return error;
	}
	return RP_KV_OK;
}

/* Subtracts the results of the chosen operations from the budget, before anything is written. */
static void apply_measure(struct apply *a, const struct rp_kv_txn *t)
{
	bool success = a->paths[a->path_next++];
	const struct rp_kv_op *ops = success ? t->success : t->failure;
	uint32_t count = success ? t->success_count : t->failure_count;

	for (uint32_t i = 0; i < count; i++) {
		const struct rp_kv_op *op = &ops[i];

		if (op->type == RP_KV_OP_TXN)
			apply_measure(a, op->txn);
		else if (op->type == RP_KV_OP_RANGE)
			kv_range_measure(a->kv, &op->range, &a->budget);
		else if (op->type == RP_KV_OP_PUT && op->put.prev_kv)
			kv_range_measure(
				a->kv, &(struct rp_kv_range){.key = op->put.key}, &a->budget);
		else if (op->type == RP_KV_OP_DELETE && op->del.prev_kv)
			kv_range_measure(a->kv,
				&(struct rp_kv_range){.key = op->del.key, .end = op->del.end},
				&a->budget);
	}
}

/* Returns the txn's timestamp. The first call advances the hybrid logical clock. */
static uint64_t apply_stamp(struct apply *a)
{
	if (a->stamp == 0) {
		/* kv->stamp is the highest known timestamp, so this write wins over all others. */
		a->stamp = RP_MAX(a->writer->wall_us, a->kv->stamp + 1);
		a->kv->stamp = a->stamp;
	}
	return a->stamp;
}

static struct rp_kv_version *key_newest(const struct rp_kv_key *k)
{
	return k->live ? k->versions[k->version_count - 1] : NULL;
}

static void apply_put(struct apply *a, const struct rp_kv_put *p, struct rp_kv_op_result *out)
{
	struct rp_kv *kv = a->kv;
	struct rp_kv_key *k = kv_index_find_or_add(kv, p->key);
	struct rp_kv_version *prev = key_newest(k), *v;
	struct rp_span value = p->value;

	/*
	 * The key existed at the check, but an earlier delete in this txn may have removed the key.
	 */
	if (p->ignore_value)
		value = prev ? rp_kv_version_value(prev) : (struct rp_span){0};
	v = kv_version_new(a->kv, k, value);
	v->mod_revision = kv_write_revision(kv);
	v->create_revision = prev ? prev->create_revision : v->mod_revision;
	v->version = prev ? prev->version + 1 : 1;
	v->lease = p->ignore_lease ? (prev ? prev->lease : 0) : p->lease;
	v->stamp = apply_stamp(a);
	v->node = a->writer->node ? a->writer->node : kv->config.node;
	if (p->prev_kv && prev)
		out->put.prev = rp_kv_version_ref(prev);
	kv_key_append(kv, k, v);
	kv_event_add(kv, v, prev);
	kv->stats.puts++;
}

static void apply_delete_key(struct apply *a, struct rp_kv_key *k)
{
	struct rp_kv *kv = a->kv;
	struct rp_kv_version *prev = key_newest(k);
	struct rp_kv_version *v = kv_version_new(a->kv, k, (struct rp_span){0});

	v->deleted = true;
	v->mod_revision = kv_write_revision(kv);
	v->stamp = apply_stamp(a);
	v->node = a->writer->node ? a->writer->node : kv->config.node;
	kv_key_append(kv, k, v);
	kv_event_add(kv, v, prev);
	kv->stats.deletes++;
}

static void apply_delete(struct apply *a, const struct rp_kv_delete *d, struct rp_kv_op_result *out)
{
	struct kv_selector s = kv_selector_of(d->key, d->end);
	struct rp_kv_key *k = kv_index_lower(a->kv, s.start, false);
	uint32_t size = 0;

	if (k && !k->live)
		k = kv_index_next_live(k);
	for (; k && kv_selector_below_end(&s, k); k = kv_index_next_live(k)) {
		if (d->prev_kv) {
			out->del.prevs = rp_array_grow(out->del.prevs, &size,
				(uint64_t)out->del.prev_count + 1, sizeof(out->del.prevs[0]));
			out->del.prevs[out->del.prev_count++] = rp_kv_version_ref(key_newest(k));
		}
		apply_delete_key(a, k);
		out->del.deleted++;
	}
}

/* Runs the chosen operations, which can no longer fail, and fills in their results. */
static void apply_run(struct apply *a, const struct rp_kv_txn *t, struct rp_kv_txn_result *out)
{
	struct rp_kv *kv = a->kv;
	const struct rp_kv_op *ops;

	out->succeeded = a->paths[a->path_next++];
	ops = out->succeeded ? t->success : t->failure;
	out->op_count = out->succeeded ? t->success_count : t->failure_count;
	if (out->op_count > 0) {
		out->ops = rp_malloc(out->op_count * sizeof(out->ops[0]));
		memset(out->ops, 0, out->op_count * sizeof(out->ops[0]));
	}
	for (uint32_t i = 0; i < out->op_count; i++) {
		struct rp_kv_op_result *r = &out->ops[i];
		enum rp_kv_error error;

		r->type = ops[i].type;
		switch (ops[i].type) {
		case RP_KV_OP_NONE:
			break;
		case RP_KV_OP_RANGE:
			error = kv_range_at(kv, &ops[i].range,
				kv->write_revision > 0 ? kv->write_revision : kv->revision, a->mode,
				&r->range);
			RP_ASSERT(error == RP_KV_OK);
			break;
		case RP_KV_OP_PUT:
			apply_put(a, &ops[i].put, r);
			break;
		case RP_KV_OP_DELETE:
			apply_delete(a, &ops[i].del, r);
			break;
		case RP_KV_OP_TXN:
			r->txn = rp_malloc(sizeof(*r->txn));
			memset(r->txn, 0, sizeof(*r->txn));
			apply_run(a, ops[i].txn, r->txn);
			break;
		}
		r->revision = kv->write_revision > 0 ? kv->write_revision : kv->revision;
	}
}

/* ---- leases and hidden records ---- */

static enum rp_kv_error system_check(struct apply *a, const struct rp_kv_txn *t)
{
	for (uint32_t i = 0; i < t->system_count; i++) {
		const struct rp_kv_system_op *op = &t->system[i];
		const struct kv_lease *l = kv_lease_find(a->kv, op->lease);

		switch (op->type) {
		case RP_KV_SYSTEM_PUT:
		case RP_KV_SYSTEM_SWAP:
		case RP_KV_SYSTEM_DELETE:
			RP_ASSERT(rp_kv_is_hidden(op->key));
			break;
		case RP_KV_SYSTEM_GRANT:
			if (op->ttl_s > RP_KV_LEASE_TTL_MAX_S)
				return RP_KV_LEASE_TTL_TOO_LARGE;
			if (op->lease == 0 || (l && l->known))
				return RP_KV_LEASE_EXISTS;
			break;
		case RP_KV_SYSTEM_REVOKE:
			if (!l)
				return RP_KV_LEASE_NOT_FOUND;
			break;
		case RP_KV_SYSTEM_ADOPT:
			if (!l || !l->known)
				return RP_KV_LEASE_NOT_FOUND;
			break;
		}
	}
	return RP_KV_OK;
}

/* Writes the record of a lease with this node as the owner, which restarts the TTL. */
static void lease_write(struct rp_kv *kv, int64_t id, int64_t ttl_s, uint64_t stamp)
{
	uint8_t key[KV_LEASE_KEY_BYTES], value[KV_LEASE_VALUE_BYTES];
	struct rp_kv_key *k = kv_any_find_or_add(kv, kv_lease_record_key(key, id));

	kv_hidden_write(kv, k,
		kv_lease_record_value(value, ttl_s, kv->config.replica ? 0 : kv->config.node),
		false, stamp, kv->config.node);
}

/* Deletes the record of a lease. The record must exist. */
static void lease_erase(struct rp_kv *kv, int64_t id, uint64_t stamp)
{
	uint8_t key[KV_LEASE_KEY_BYTES];
	struct rp_kv_key *k = kv_any_find(kv, kv_lease_record_key(key, id));

	RP_ASSERT(k && k->live);
	kv_hidden_write(kv, k, (struct rp_span){0}, true, stamp, kv->config.node);
}

static void system_revoke(struct apply *a, int64_t id)
{
	struct kv_lease *l = kv_lease_find(a->kv, id);
	bool known = l->known;
	uint32_t count = l->key_count;
	struct rp_kv_key **keys = kv_lease_sorted(l);

	/* Deleting the last key of a lease that has no record frees `l`. */
	for (uint32_t i = 0; i < count; i++)
		apply_delete_key(a, keys[i]);
	free(keys);
	if (known)
		lease_erase(a->kv, id, apply_stamp(a));
	a->kv->stats.leases_revoked++;
}

static void system_swap(struct apply *a, const struct rp_kv_system_op *op)
{
	const struct rp_kv_key *k = kv_any_find(a->kv, op->key);
	const struct rp_kv_version *v = k && k->live ? k->versions[k->version_count - 1] : NULL;
	uint64_t found = 0;

	if (v)
		memcpy(&found, v->value, RP_MIN(v->value_length, sizeof(found)));
	if (found == op->user && (v || op->value.length > 0))
		kv_hidden_write(a->kv, kv_any_find_or_add(a->kv, op->key), op->value,
			op->value.length == 0, apply_stamp(a), a->kv->config.node);
}

static void system_run(struct apply *a, const struct rp_kv_txn *t)
{
	struct rp_kv *kv = a->kv;

	for (uint32_t i = 0; i < t->system_count; i++) {
		const struct rp_kv_system_op *op = &t->system[i];
		struct rp_kv_key *k;

		switch (op->type) {
		case RP_KV_SYSTEM_PUT:
			k = kv_any_find_or_add(kv, op->key);
			kv_hidden_write(kv, k, op->value, false, apply_stamp(a), kv->config.node);
			break;
		case RP_KV_SYSTEM_DELETE:
			k = kv_any_find(kv, op->key);
			if (k && k->live)
				kv_hidden_write(kv, k, (struct rp_span){0}, true, apply_stamp(a),
					kv->config.node);
			break;
		case RP_KV_SYSTEM_SWAP:
			system_swap(a, op);
			break;
		case RP_KV_SYSTEM_GRANT:
			lease_write(kv, op->lease, op->ttl_s, apply_stamp(a));
			kv_lease_quota_charge(kv, op->lease, op->user);
			kv->stats.leases_granted++;
			break;
		case RP_KV_SYSTEM_REVOKE:
			if (kv_lease_find(kv, op->lease))
				system_revoke(a, op->lease);
			break;
		case RP_KV_SYSTEM_ADOPT:
			lease_write(
				kv, op->lease, kv_lease_find(kv, op->lease)->ttl_s, apply_stamp(a));
			break;
		}
	}
}

/* Estimates the bytes that operations add to the store. The larger branch of a txn counts. */
static uint64_t ops_cost(const struct rp_kv_op *ops, uint32_t count);

static uint64_t txn_cost(const struct rp_kv_txn *t)
{
	uint64_t success = ops_cost(t->success, t->success_count);
	uint64_t failure = ops_cost(t->failure, t->failure_count);

	return RP_MAX(success, failure) + (uint64_t)t->system_count * KV_SYSTEM_COST;
}

static uint64_t ops_cost(const struct rp_kv_op *ops, uint32_t count)
{
	uint64_t cost = 0;

	for (uint32_t i = 0; i < count; i++) {
		if (ops[i].type == RP_KV_OP_PUT)
			cost += KV_PUT_COST + ops[i].put.key.length + ops[i].put.value.length;
		else if (ops[i].type == RP_KV_OP_TXN)
			cost += txn_cost(ops[i].txn);
	}
	return cost;
}

static bool txn_grants(const struct rp_kv_txn *t)
{
	for (uint32_t i = 0; i < t->system_count; i++)
		if (t->system[i].type == RP_KV_SYSTEM_GRANT)
			return true;
	return false;
}

/*
 * Checks the alarms and the share of leases, and raises NOSPACE if the txn would exceed the quota.
 */
static enum rp_kv_error apply_allowed(struct rp_kv *kv, const struct rp_kv_txn *t)
{
	if (kv->corrupt && !rp_kv_txn_is_read_only(t))
		return RP_KV_CORRUPT;
	if (!rp_kv_txn_has_put(t) && !txn_grants(t))
		return RP_KV_OK;
	if (kv->config.quota_bytes > 0 && kv->stats.bytes + txn_cost(t) > kv->config.quota_bytes)
		kv->nospace = true;
	if (kv->nospace)
		return RP_KV_NO_SPACE;
	for (uint32_t i = 0; i < t->system_count; i++)
		if (t->system[i].type == RP_KV_SYSTEM_GRANT &&
			!rp_kv_lease_quota_allows(kv, t->system[i].user))
			return RP_KV_TOO_MANY_LEASES;
	return RP_KV_OK;
}

static struct rp_kv_read_budget budget_of(const struct rp_kv *kv, const struct rp_kv_txn *txn)
{
	struct rp_kv_read_budget budget = KV_UNLIMITED;

	if (txn->result_bytes_max > 0)
		budget = (struct rp_kv_read_budget){
			.keys = APPLY_VISITS_BASE + 2 * (int64_t)kv->stats.versions,
			.bytes = (int64_t)txn->result_bytes_max,
			.compared = kv_compared_max(kv),
			.written = txn_cost(txn)};
	if (txn->is_confined) {
		budget.keys = KV_CONFINED_VISITS;
		budget.compared = KV_CONFINED_COMPARED;
	}
	return budget;
}

enum rp_kv_error rp_kv_txn_check_work(struct rp_kv *kv, const struct rp_kv_txn *txn)
{
	struct apply a = {.kv = kv, .budget = budget_of(kv, txn)};

	apply_choose(&a, txn);
	if (!kv_budget_error(&a.budget))
		apply_measure(&a, txn);
	free(a.paths);
	return kv_budget_error(&a.budget);
}

static enum rp_kv_error apply(struct rp_kv *kv, const struct rp_kv_txn *txn,
	const struct rp_kv_writer *writer, enum kv_range_mode mode, struct rp_kv_result *out)
{
	struct apply a = {.kv = kv, .writer = writer, .mode = mode, .single = txn->single};

	/* Neither a hook nor a watcher may write from inside a commit. */
	RP_ASSERT(kv->write_revision == 0);
	*out = (struct rp_kv_result){.revision = kv->revision};
	out->error = apply_allowed(kv, txn);
	if (out->error)
		return out->error;
	kv->stats.txns++;
	rp_kv_set_now(kv, writer->now_ns);
	a.budget = budget_of(kv, txn);
	out->budget = KV_UNLIMITED;
	apply_choose(&a, txn);
	out->error = kv_budget_error(&a.budget);
	if (!out->error)
		out->error = system_check(&a, txn);
	if (!out->error)
		out->error = apply_check(&a, txn, true);
	if (!out->error) {
		a.path_next = 0;
		out->error = apply_check(&a, txn, false);
	}
	if (mode == KV_RANGE_LATER) {
		out->budget = a.budget;
	} else if (!out->error && txn->result_bytes_max > 0) {
		a.path_next = 0;
		apply_measure(&a, txn);
		out->error = kv_budget_error(&a.budget);
	}
	if (!out->error) {
		a.path_next = 0;
		apply_run(&a, txn, &out->txn);
		system_run(&a, txn);
		out->wrote = kv->write_revision > 0;
		kv_commit_finish(kv, writer->origin);
		out->revision = kv->revision;
	}
	free(a.paths);
	return out->error;
}

enum rp_kv_error rp_kv_apply(struct rp_kv *kv, const struct rp_kv_txn *txn,
	const struct rp_kv_writer *writer, struct rp_kv_result *out)
{
	return apply(kv, txn, writer,
		txn->result_bytes_max > 0 ? KV_RANGE_SORT_LATER : KV_RANGE_WHOLE, out);
}

void rp_kv_txn_begin(struct rp_kv *kv, const struct rp_kv_txn *txn, struct rp_kv_result *out)
{
	apply(kv, txn, &(struct rp_kv_writer){0}, KV_RANGE_LATER, out);
}

/* ---- results ---- */

static bool txn_result_step(
	struct rp_kv_txn_result *t, struct rp_kv_read_budget *budget, int64_t *work)
{
	for (uint32_t i = 0; i < t->op_count; i++) {
		struct rp_kv_op_result *r = &t->ops[i];

		if ((r->type == RP_KV_OP_RANGE && !kv_range_step(&r->range, budget, work)) ||
			(r->type == RP_KV_OP_TXN && !txn_result_step(r->txn, budget, work)))
			return false;
	}
	return true;
}

bool rp_kv_result_step(struct rp_kv_result *r, int64_t *work)
{
	bool complete = r->error || txn_result_step(&r->txn, &r->budget, work);

	if (!r->error)
		r->error = kv_budget_error(&r->budget);
	return complete || r->error;
}

/* Releases the operations from the last to the first. */
static bool txn_result_release(struct rp_kv_txn_result *t, int64_t *work)
{
	for (; t->op_count > 0; t->op_count--) {
		struct rp_kv_op_result *r = &t->ops[t->op_count - 1];

		switch (r->type) {
		case RP_KV_OP_NONE:
			break;
		case RP_KV_OP_RANGE:
			if (!rp_kv_versions_release(r->range.items, &r->range.item_count, work))
				return false;
			rp_kv_range_result_clear(&r->range);
			break;
		case RP_KV_OP_PUT:
			if (r->put.prev)
				rp_kv_version_unref(r->put.prev);
			break;
		case RP_KV_OP_DELETE:
			if (!rp_kv_versions_release(r->del.prevs, &r->del.prev_count, work))
				return false;
			free(r->del.prevs);
			break;
		case RP_KV_OP_TXN:
			if (!txn_result_release(r->txn, work))
				return false;
			free(r->txn);
			break;
		}
	}
	free(t->ops);
	t->ops = NULL;
	return true;
}

bool rp_kv_result_release(struct rp_kv_result *r, int64_t *work)
{
	return txn_result_release(&r->txn, work);
}

void rp_kv_result_clear(struct rp_kv_result *r)
{
	txn_result_release(&r->txn, &(int64_t){INT64_MAX});
}

struct rp_kv_result rp_kv_result_take(const struct rp_kv_result *from)
{
	struct rp_kv_result r = *from;
	size_t bytes = r.txn.op_count * sizeof(r.txn.ops[0]);

	r.txn.ops = NULL;
	if (bytes > 0) {
		r.txn.ops = memcpy(rp_malloc(bytes), from->txn.ops, bytes);
		memset(from->txn.ops, 0, bytes);
	}
	return r;
}
