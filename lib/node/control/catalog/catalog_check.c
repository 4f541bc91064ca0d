/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Applies a txn to a copy of the catalog, and checks each changed definition against that copy. See
 * catalog_check.h.
 *
 * A conflict that exists already refuses no txn that leaves the conflict alone. A restore, or two
 * nodes in broadcast mode, can store such a conflict.
 */

#include <stdio.h>

#include <base/util/cost.h>
#include <base/util/glob.h>
#include <node/conf/prefixes.h>
#include <node/control/catalog/catalog_check.h>
#include <node/control/catalog/store_share.h>

#define DEAD_LETTER_HOPS_MAX 64
/* The work for one txn, in about the cost of comparing a byte. That is less than 0.1 s. */
#define WORK_MAX (16 << 20)
/* The same for a txn of a tenant, which is about 2 ms. */
#define CONFINED_WORK_MAX (384 << 10)
/* The amount that a changed definition adds to control_check.cost_bytes, besides the value. */
#define CHANGE_BYTES 1024
/*
 * The averages over the streams and the consumer groups that a quota allows. All streams share a
 * single table of subjects, and the deletion of a stream removes all filters of the stream in a
 * single step.
 */
#define QUOTA_SUBJECTS_PER_QUEUE 16
#define QUOTA_FILTERS_PER_CONSUMER 4
/* The longest pattern that a tenant may add. */
#define CONFINED_PATTERN_BYTES_MAX 64u

/* The check of one txn. */
struct run {
	const struct control_env *env;
	const struct rp_kv_txn *txn;
	const struct rp_catalog *seen, *before;
	struct rp_catalog after; /* The result of the branch that is being checked. */
	struct control_check *out;
	int64_t work;
	size_t put_bytes;
	bool is_outdated, is_exhausted;
	char error[RP_DEFINITION_ERROR_BYTES];
};

/* Writes the refusal for a key from `r->error`, and returns false. */
static bool refuse(struct run *r, struct rp_span key)
{
	char name[RP_DEFINITION_ERROR_BYTES];

	rp_definition_fail(name, "%.*s", (int)RP_MIN(key.length, 128u), key.data);
	snprintf(r->out->refusal, sizeof(r->out->refusal), "ringpost: %.128s: %s", name, r->error);
	return false;
}

static bool refuse_definition(struct run *r, const struct rp_definition *d)
{
	char key[RP_DEFINITION_KEY_BYTES];

	return refuse(r, rp_definition_key_format(key, d->key.path));
}

static bool has_work_left(struct run *r)
{
	return r->work >= 0 ||
	       rp_definition_fail(r->error,
		       "checking the txn's definitions takes too much work; split the txn");
}

/* ---- Guards ---- */

static void guard_add(struct run *r, struct rp_kv_compare compare)
{
	struct control_check *out = r->out;
	uint8_t *key = rp_arena_alloc(&out->arena, compare.key.length + 1);

	rp_span_write(key, compare.key);
	compare.key.data = key;
	out->guards = rp_array_grow(
		out->guards, &out->guard_size, (uint64_t)out->guard_count + 1, sizeof(compare));
	out->guards[out->guard_count++] = compare;
	r->work -= RP_COST_ITEM;
}

/* Adds a guard that fails after a put or a delete of one definition. */
static void guard_definition(struct run *r, const struct rp_definition *d)
{
	char text[RP_DEFINITION_KEY_BYTES];
	struct rp_span key = rp_definition_key_format(text, d->key.path);

	guard_add(r, control_catalog_unchanged(r->env->catalog, key));
}

/* Adds a guard that fails after a put of any definition. A delete goes unnoticed. */
static void guard_catalog(struct run *r)
{
	guard_add(r, (struct rp_kv_compare){.result = RP_KV_LESS,
			     .target = RP_KV_TARGET_MOD,
			     .key = rp_span_of(RP_CATALOG_PREFIX),
			     .end = rp_span_of(RP_CATALOG_END),
			     .number = rp_kv_revision(control_keys(r->env->stores)) + 1});
}

/* ---- The keys of an operation ---- */

static bool precedes(struct rp_span a, struct rp_span b)
{
	int order = memcmp(a.data, b.data, RP_MIN(a.length, b.length));

	return order < 0 || (order == 0 && a.length < b.length);
}

/* Returns true if a key lies before the end of a delete that has a range. */
static bool is_below_end(const struct rp_kv_delete *del, struct rp_span key)
{
	bool is_endless = del->end.length == 1 && del->end.data[0] == 0;

	return is_endless || precedes(key, del->end);
}

static bool delete_touches(const struct control_env *env, const struct rp_kv_delete *del)
{
	bool touches = rp_catalog_has_key(del->key);

	if (!touches && del->end.length > 0)
		touches = precedes(del->key, rp_span_of(RP_CATALOG_PREFIX)) &&
			  is_below_end(del, rp_span_of(RP_CATALOG_PREFIX));
	/* In Raft mode, the second store has no definitions. */
	if (touches && env->raft->kv)
		return !control_key_is_second(env->stores, del->key, del->end);
	return touches;
}

static bool op_touches(const struct control_env *env, const struct rp_kv_op *op)
{
	if (op->type == RP_KV_OP_TXN)
		return control_check_applies(env, op->txn);
	if (op->type == RP_KV_OP_DELETE)
		return delete_touches(env, &op->del);
	return op->type == RP_KV_OP_PUT && rp_catalog_has_key(op->put.key);
}

bool control_check_applies(const struct control_env *env, const struct rp_kv_txn *txn)
{
	for (uint32_t i = 0; i < txn->success_count; i++) {
		if (op_touches(env, &txn->success[i]))
			return true;
	}
	for (uint32_t i = 0; i < txn->failure_count; i++) {
		if (op_touches(env, &txn->failure[i]))
			return true;
	}
	return false;
}

/* Returns the key of the first operation that can change a definition, or an empty span. */
static struct rp_span first_key(const struct control_env *env, const struct rp_kv_txn *txn)
{
	for (uint32_t i = 0; i < txn->success_count + txn->failure_count; i++) {
		const struct rp_kv_op *op = i < txn->success_count
						    ? &txn->success[i]
						    : &txn->failure[i - txn->success_count];

		if (!op_touches(env, op))
			continue;
		if (op->type == RP_KV_OP_TXN)
			return first_key(env, op->txn);
		return op->type == RP_KV_OP_PUT ? op->put.key : op->del.key;
	}
	return (struct rp_span){0};
}

const struct rp_quota *control_check_quota_of(
	const struct control_env *env, const struct rp_kv_txn *txn)
{
	struct rp_definition_key key = rp_definition_key_parse(first_key(env, txn));

	if (key.kind == RP_DEFINITION_NONE || key.kind == RP_DEFINITION_QUOTA)
		return NULL;
	return control_catalog_quota(env->catalog, key.name);
}

/* ---- Applying a branch to the copy ---- */

/* Checks that the configuration of this node can serve a definition. */
static bool check_durability(struct run *r, const struct rp_definition *d)
{
	char local[RP_NAME_BYTES_MAX + 1];

	if (!rp_definition_policy(d).durability)
		return true;
	if (!r->env->raft->kv)
		return rp_definition_fail(r->error,
			"durability: a durable queue needs Raft mode; set data_dir on every node, or "
			"use \"memory\"");
	if (rp_conf_pattern_has_local_queue(r->env->conf, (const char *)d->key.path.data, local))
		return rp_definition_fail(r->error,
			"durability: the queue \"%.64s\" is under local_prefix, but a durable queue "
			"belongs to the whole cluster; use another name, or \"memory\"",
			local);
	return true;
}

/* Refuses to add a setting that is newer than the cluster, even with its default value. */
static bool check_version(struct run *r, const struct rp_definition *d)
{
	const struct rp_definition *old = rp_catalog_find(r->before, d->key.path);
	uint32_t added = d->set & ~(old ? old->set : 0);

	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		if (!(added & 1u << i))
			continue;
		if (!rp_catalog_allows_field(r->before, &rp_queue_fields[i], r->error))
			return false;
	}
	return true;
}

/* Checks the share of the store for a put, which leaves a version even if the value stays. */
static bool check_share(struct run *r, const struct rp_kv_put *put)
{
	struct rp_definition_key key = rp_definition_key_parse(put->key);
	const struct rp_quota *quota;

	if (r->txn->restores || key.kind == RP_DEFINITION_NONE || key.kind == RP_DEFINITION_QUOTA)
		return true;
	quota = rp_catalog_quota(r->before, key.name);
	if (!quota || control_share_allows_definitions(
			      control_keys(r->env->stores), r->before, quota, r->put_bytes))
		return true;
	r->is_exhausted = true;
	return rp_definition_fail(r->error,
		RP_QUOTA_PREFIX "%.64s: the definitions " CONTROL_SHARE_TEXT, quota->prefix);
}

static struct rp_definition *parse_put(struct run *r, const struct rp_kv_put *put)
{
	const struct rp_definition *old;

	if (r->txn->restores)
		return rp_definition_parse_stored(put->key, put->value, r->error);
	old = rp_catalog_find(r->before, rp_definition_key_parse(put->key).path);
	return rp_definition_parse_change(put->key, put->value, old, r->error);
}

/* Checks a put by itself. If the put `runs`, the copy receives the definition. */
static bool apply_put(struct run *r, const struct rp_kv_put *put, bool runs)
{
	const bool restores = r->txn->restores;
	struct rp_definition *d;
	bool valid;

	r->put_bytes += put->value.length;
	if (put->lease && !restores)
		return rp_definition_fail(
			r->error, "a definition cannot have a lease; omit the lease");
	if (r->env->raft->kv &&
		control_key_is_second(r->env->stores, put->key, (struct rp_span){0}))
		return rp_definition_fail(r->error,
			"local_prefix or zone_prefix covers the key, but definitions belong to the whole "
			"cluster; change that option");
	if (!check_share(r, put))
		return false;
	if (put->ignore_value)
		return true;
	d = parse_put(r, put);
	/* A restore keeps even a key that is no definition, which then has no effect. */
	if (!d)
		return restores;
	valid = check_version(r, d) && check_durability(r, d);
	if (valid && r->put_bytes > CONTROL_CHECK_BYTES_MAX && !restores)
		valid = rp_definition_fail(r->error,
			"the txn puts more than %u bytes of definitions; split the txn",
			CONTROL_CHECK_BYTES_MAX);
	if (valid && runs)
		rp_catalog_put(&r->after, d);
	else
		rp_definition_unref(d);
	return valid;
}

/* Deletes the definitions of an index that follow `path` and lie in the range of a delete. */
static void delete_following(struct run *r, const struct rp_kv_delete *del,
	enum rp_catalog_index index, struct rp_span path)
{
	const struct rp_definition *d = rp_catalog_next(&r->after, index, path);

	/* The list of changes keeps a deleted definition alive. */
	for (; d; d = rp_catalog_next(&r->after, index, d->key.path)) {
		char text[RP_DEFINITION_KEY_BYTES];
		struct rp_span key = rp_definition_key_format(text, d->key.path);

		/* The paths of quotas lie among those of queues, although their keys do not. */
		if (d->key.kind == RP_DEFINITION_QUOTA && index != RP_CATALOG_QUOTAS)
			continue;
		if (!is_below_end(del, key))
			return;
		if (!precedes(key, del->key))
			rp_catalog_delete(&r->after, d->key.path);
	}
}

static void apply_delete(struct run *r, const struct rp_kv_delete *del)
{
	const struct rp_span queues = rp_span_of(RP_DEFINITION_PREFIX), none = {0};
	const struct rp_span key = del->key;

	if (del->end.length == 0 || is_below_end(del, key))
		rp_catalog_delete(&r->after, rp_definition_key_parse(key).path);
	if (del->end.length == 0)
		return;
	if (rp_span_has_prefix(key, queues))
		delete_following(r, del, RP_CATALOG_ALL,
			(struct rp_span){key.data + queues.length, key.length - queues.length});
	else if (precedes(key, queues))
		delete_following(r, del, RP_CATALOG_ALL, none);
	delete_following(r, del, RP_CATALOG_QUOTAS, none);
}

/* Returns true if a nested txn takes its branch `success`, and guards that choice. */
static bool choose_branch(struct run *r, const struct rp_kv_txn *t)
{
	bool holds = true;

	for (uint32_t i = 0; holds && i < t->compare_count && r->work >= 0; i++) {
		struct rp_kv_compare pin;

		holds = rp_kv_compare_pin(
			control_keys(r->env->stores), &t->compares[i], &pin, &r->work);
		guard_add(r, pin);
	}
	return holds;
}

static bool apply_ops(struct run *r, const struct rp_kv_op *ops, uint32_t count, bool runs);

static bool apply_nested(struct run *r, const struct rp_kv_txn *t, bool runs)
{
	bool succeeds = runs && choose_branch(r, t);

	if (!has_work_left(r))
		return refuse(r, rp_span_of(RP_CATALOG_PREFIX));
	return apply_ops(r, t->success, t->success_count, succeeds) &&
	       apply_ops(r, t->failure, t->failure_count, runs && !succeeds);
}

/* Checks each put by itself. If the operations `runs`, they also change the copy. */
static bool apply_ops(struct run *r, const struct rp_kv_op *ops, uint32_t count, bool runs)
{
	for (const struct rp_kv_op *op = ops; op < ops + count; op++) {
		bool valid = true;

		if (!op_touches(r->env, op))
			continue;
		if (op->type == RP_KV_OP_TXN)
			valid = apply_nested(r, op->txn, runs);
		else if (op->type == RP_KV_OP_PUT)
			valid = apply_put(r, &op->put, runs) || refuse(r, op->put.key);
		else if (runs)
			apply_delete(r, &op->del);
		if (!valid)
			return false;
	}
	return true;
}

/* ---- Dead-letter queues ---- */

static void resolve(struct run *r, struct rp_span queue, struct rp_catalog_settings *out)
{
	int64_t patterns = r->after.counts[RP_CATALOG_PATTERNS];

	r->work -= RP_COST_ITEM + patterns * (int64_t)queue.length;
	rp_catalog_resolve(&r->after, queue, out);
}

/*
 * Follows the dead-letter queues from a queue, and returns false at a cycle. The end of the work
 * also ends the chain.
 */
static bool chain_ends(struct run *r, struct rp_span queue)
{
	for (unsigned hops = 0; hops < DEAD_LETTER_HOPS_MAX; hops++) {
		struct rp_catalog_settings s;

		if (queue.length == 0 || r->work < 0)
			return true;
		resolve(r, queue, &s);
		/* A delete of the source would uncover another dead_letter. */
		if (s.sources[RP_FIELD_dead_letter])
			guard_definition(r, s.sources[RP_FIELD_dead_letter]);
		queue = rp_span_of(s.policy.dead_letter ?: "");
	}
	return rp_definition_fail(r->error,
		"dead_letter: the dead-letter queues form a cycle through \"%.*s\"; remove one "
		"dead_letter",
		(int)RP_MIN(queue.length, 64u), queue.data);
}

static bool check_dead_letter(
	struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	const char *target = d->dead_letter;

	if (!target)
		return true;
	if (rp_span_is(d->key.name, target))
		return rp_definition_fail(
			r->error, "dead_letter: name a queue other than this queue");
	if (old && old->dead_letter && strcmp(old->dead_letter, target) == 0)
		return true;
	return chain_ends(r, rp_span_of(target));
}

/* Returns true if a definition names a durable storage, or leaves its queues automatic. */
static bool stores_messages(const struct rp_catalog *catalog, const struct rp_definition *d)
{
	struct rp_catalog_settings s;

	if (rp_definition_policy(d).durability)
		return true;
	/* A pattern matches its own text, which here stands for the pattern's queues. */
	rp_catalog_resolve(catalog, d->key.path, &s);
	return s.policy.is_automatic;
}

/* Refuses to give a durable queue a dead-letter queue that cannot inherit the durability. */
static bool check_heir(
	struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	const char *target = d->dead_letter ?: "";
	char local[RP_NAME_BYTES_MAX + 1];
	const struct rp_definition *own;

	if (!target[0] || !rp_conf_pattern_has_local_queue(r->env->conf, target, local))
		return true;
	if (!stores_messages(&r->after, d))
		return true;
	if (old && stores_messages(r->before, old) && strcmp(old->dead_letter ?: "", target) == 0)
		return true;
	own = rp_catalog_find(&r->after, rp_span_of(target));
	if (own && (own->set & 1u << RP_FIELD_durability))
		return true;
	return rp_definition_fail(r->error,
		"dead_letter: the queue \"%.64s\" is under local_prefix, and cannot be as durable as "
		"this queue; use another name, or first set its durability to \"memory\"",
		target);
}

/* Checks the queues that get their dead_letter from another source, now that `old` is gone. */
static bool check_uncovered(struct run *r, const struct rp_definition *old)
{
	const char *queue;

	if (old->key.kind != RP_DEFINITION_PATTERN)
		return chain_ends(r, old->key.name);
	/* Every queue in a cycle is a dead-letter queue. */
	for (queue = rp_catalog_next_dead_letter_queue(&r->after, ""); queue && r->work >= 0;
		queue = rp_catalog_next_dead_letter_queue(&r->after, queue)) {
		r->work -= RP_COST_ITEM;
		if (!rp_glob_match((const char *)old->key.path.data, queue, strlen(queue)))
			continue;
		if (!chain_ends(r, rp_span_of(queue)))
			return false;
	}
	return true;
}

/* ---- Limits ---- */

static bool check_quota(struct run *r, const struct rp_definition *d)
{
	const struct rp_definition *other =
		rp_catalog_next(&r->after, RP_CATALOG_QUOTAS, rp_span_of(""));

	if (r->after.counts[RP_CATALOG_QUOTAS] > RP_CATALOG_QUOTAS_MAX)
		return rp_definition_fail(r->error,
			"the maximum of %u quotas is reached; delete some", RP_CATALOG_QUOTAS_MAX);
	for (; other; other = rp_catalog_next(&r->after, RP_CATALOG_QUOTAS, other->key.path)) {
		bool overlaps = rp_span_has_prefix(other->key.path, d->key.path) ||
				rp_span_has_prefix(d->key.path, other->key.path);

		if (overlaps && other != d)
			return rp_definition_fail(r->error,
				"the prefix overlaps that of " RP_QUOTA_PREFIX
				"%.128s, but a queue can have only one quota; use another prefix",
				other->quota->prefix);
	}
	return true;
}

/* A quota also limits the definitions and the consumer groups, which outlive their use. */
static bool check_room(struct run *r, const struct rp_definition *d)
{
	const struct rp_quota *quota = rp_catalog_quota(&r->after, d->key.name);
	bool is_group = d->key.kind == RP_DEFINITION_GROUP;
	enum rp_quota_resource resource = is_group ? RP_QUOTA_consumers : RP_QUOTA_queues;
	struct rp_catalog_census census;

	if (!quota || quota->limits[resource] == RP_QUOTA_UNLIMITED)
		return true;
	census = rp_catalog_count(&r->after, rp_span_of(quota->prefix));
	return (is_group ? census.groups : census.queues) <= quota->limits[resource] ||
	       rp_definition_fail(r->error,
		       RP_QUOTA_PREFIX "%.128s allows no more %s; delete some or raise `%s`",
		       quota->prefix, is_group ? "consumer groups" : "definitions",
		       rp_quota_resource_names[resource]);
}

/* Limits the subjects and the filters under a quota, unless the definition gains none. */
static bool check_subject_count(
	struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	const struct rp_quota *quota = rp_catalog_quota(&r->after, d->key.name);
	bool is_group = d->key.kind == RP_DEFINITION_GROUP;
	enum rp_quota_resource resource = is_group ? RP_QUOTA_consumers : RP_QUOTA_queues;
	uint32_t average = is_group ? QUOTA_FILTERS_PER_CONSUMER : QUOTA_SUBJECTS_PER_QUEUE;
	struct rp_catalog_census census;
	uint32_t count;

	if (!quota || d->subject_count <= (old ? old->subject_count : 0))
		return true;
	census = rp_catalog_count(&r->after, rp_span_of(quota->prefix));
	count = is_group ? census.filters : census.subjects;
	if ((count + average - 1) / average <= quota->limits[resource])
		return true;
	return rp_definition_fail(r->error,
		RP_QUOTA_PREFIX
		"%.128s allows %u %s for each of its `%s`; use wildcards or raise the quota",
		quota->prefix, average, is_group ? "filters" : "subjects",
		rp_quota_resource_names[resource]);
}

/*
 * Refuses a tenant's new pattern if a comparison with the pattern can take long. A shard compares a
 * name with all patterns in a single step, and only a part between two stars has to be searched
 * for.
 */
static bool check_shape(struct run *r, const struct rp_definition *d)
{
	const char *pattern = (const char *)d->key.path.data;
	bool has_two_stars;

	if (!r->txn->is_confined || d->key.kind != RP_DEFINITION_PATTERN)
		return true;
	has_two_stars = strchr(pattern, '*') != strrchr(pattern, '*');
	if (!has_two_stars && d->key.path.length <= CONFINED_PATTERN_BYTES_MAX)
		return true;
	return rp_definition_fail(r->error,
		"a queue user's pattern may have one * and %u bytes; simplify the pattern, or ask "
		"an operator to add it",
		CONFINED_PATTERN_BYTES_MAX);
}

/* Returns true if the txn takes an index beyond `max`, and the tenant of `d` beyond its part. */
static bool grows_beyond(const struct run *r, const struct rp_definition *d,
	enum rp_catalog_index index, uint32_t max)
{
	if (r->after.counts[index] <= RP_MAX(r->before->counts[index], max))
		return false;
	return !rp_catalog_is_within_part(&r->after, index, d->key.name, /* added= */ 0, max);
}

static bool check_totals(struct run *r, const struct rp_definition *d)
{
	uint32_t streams_max = r->env->conf->nats.definitions;

	if (grows_beyond(r, d, RP_CATALOG_PATTERNS, RP_CATALOG_PATTERNS_MAX))
		return rp_definition_fail(r->error,
			"the maximum of %u patterns is reached; delete some, or name single queues",
			RP_CATALOG_PATTERNS_MAX);
	if (grows_beyond(r, d, RP_CATALOG_STREAMS, streams_max))
		return rp_definition_fail(r->error,
			"the maximum of %u NATS streams and consumers is reached; delete some or raise "
			"nats.definitions",
			streams_max);
	return true;
}

/* ---- The changed definitions ---- */

/* Refuses to raise the copies of a queue that stays in memory. */
static bool check_copies(
	struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	const struct rp_queue_policy was =
		old ? rp_definition_policy(old) : (struct rp_queue_policy){0};
	const struct rp_queue_policy policy = rp_definition_policy(d);
	unsigned before = RP_MAX(was.copies, was.min_copies);
	struct rp_catalog_settings s;

	if (RP_MAX(policy.copies, policy.min_copies) <= RP_MAX(before, 1u))
		return true;
	/* The queues of a pattern may have a durability of their own. */
	if (policy.durability || (r->env->raft->kv && d->key.kind == RP_DEFINITION_PATTERN))
		return true;
	resolve(r, d->key.name, &s);
	return s.policy.durability ||
	       rp_definition_fail(r->error,
		       "%s: a memory queue has no copies; also set durability to \"replicated\" or \"disk\"",
		       policy.copies > 1 ? "copies" : "min_copies");
}

static bool check_module_rules(
	struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	const struct control_catalog_rules *rules = control_catalog_rules(r->env->catalog);

	return !rules || rules->check(&r->after, old, d, &r->work, r->error);
}

/* Checks a definition that the txn puts. `old` is NULL for a new key. */
static bool check_definition(
	struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	guard_definition(r, d);
	if (d->key.kind == RP_DEFINITION_QUOTA)
		return old || check_quota(r, d);
	if (!old && !check_room(r, d))
		return false;
	if (!old && !check_shape(r, d))
		return false;
	if (!check_subject_count(r, old, d))
		return false;
	if (rp_span_is(d->key.name, rp_definition_policy(d).reply_to ?: ""))
		return rp_definition_fail(r->error, "reply_to: name a queue other than this queue");
	return check_totals(r, d) && check_copies(r, old, d) && check_dead_letter(r, old, d) &&
	       check_heir(r, old, d) && check_module_rules(r, old, d) && has_work_left(r);
}

/* Returns true if `wanted` keeps an item of the list `seen` that the list `present` has lost. */
static bool keeps_lost_subject(const char *seen, const char *present, const char *wanted)
{
	while (wanted) {
		struct rp_span subject = rp_definition_take_subject(&wanted);

		if (rp_definition_lists_subject(seen, subject) &&
			!rp_definition_lists_subject(present, subject))
			return true;
	}
	return false;
}

/*
 * A client needs no permission for a queue or a subject that the definition has named before.
 * Returns true if a put relies on that, but the name has been removed while the put was waiting.
 */
static bool keeps_lost_name(
	const struct run *r, const struct rp_definition *old, const struct rp_definition *d)
{
	static const struct rp_definition none;
	const struct rp_definition *seen = rp_catalog_find(r->seen, d->key.path);
	const struct rp_definition *present = old ?: &none;

	if (!seen || seen == old || r->txn->unchecked)
		return false;
	for (const struct rp_queue_field *f = rp_queue_fields; f < rp_queue_fields + RP_FIELD_COUNT;
		f++) {
		const char *name = f->kind == RP_FIELD_QUEUE ? rp_definition_queue(d, f) : "";

		if (name[0] && strcmp(name, rp_definition_queue(seen, f)) == 0 &&
			strcmp(name, rp_definition_queue(present, f)) != 0)
			return true;
	}
	return keeps_lost_subject(seen->subjects, present->subjects, d->subjects) ||
	       keeps_lost_subject(
		       seen->deliver_subject, present->deliver_subject, d->deliver_subject);
}

/* Checks the puts from the last to the first, so that a conflict names the later put. */
static bool check_puts(struct run *r)
{
	for (uint32_t i = r->after.changed_count; i-- > 0;) {
		const struct rp_definition *d = r->after.changed[i];
		const struct rp_definition *old = rp_catalog_find(r->before, d->key.path);

		if (rp_catalog_find(&r->after, d->key.path) != d)
			continue;
		if (!check_definition(r, old, d))
			return refuse_definition(r, d);
		r->is_outdated |= keeps_lost_name(r, old, d);
	}
	return true;
}

/*
 * Checks the changes that remove a dead_letter. The end of the work refuses none of these changes,
 * because an operator must be able to delete the definitions that make the checks expensive.
 */
static bool check_removals(struct run *r)
{
	for (uint32_t i = 0; i < r->after.changed_count; i++) {
		struct rp_span path = r->after.changed[i]->key.path;
		const struct rp_definition *old = rp_catalog_find(r->before, path);
		const struct rp_definition *d = rp_catalog_find(&r->after, path);
		bool removes = old && old->dead_letter && !(d && d->dead_letter);

		if (removes && !check_uncovered(r, old))
			return refuse_definition(r, old);
	}
	return true;
}

static bool check_branch(struct run *r, const struct rp_kv_op *ops, uint32_t count)
{
	bool valid;

	r->after = control_catalog_copy(r->env->catalog);
	valid = apply_ops(r, ops, count, true);
	/* A restore writes what a cluster has stored, in the order of the keys. */
	if (valid && !r->txn->restores)
		valid = check_puts(r) && check_removals(r);
	r->out->cost_bytes += (uint64_t)r->after.changed_count * CHANGE_BYTES;
	rp_catalog_fini(&r->after);
	return valid;
}

enum control_check_verdict control_check_txn(const struct control_env *env,
	const struct rp_kv_txn *txn, const struct rp_catalog *seen, struct control_check *out)
{
	struct run r = {.env = env,
		.txn = txn,
		.seen = seen,
		.before = control_catalog_current(env->catalog),
		.out = out,
		.work = txn->is_confined ? CONFINED_WORK_MAX : WORK_MAX};
	bool valid;

	control_catalog_follow_version(env->catalog);
	valid = check_branch(&r, txn->success, txn->success_count) &&
		check_branch(&r, txn->failure, txn->failure_count);
	out->cost_bytes += r.put_bytes;
	if (!valid)
		return r.is_exhausted ? CONTROL_CHECK_EXHAUSTED : CONTROL_CHECK_REFUSED;
	if (r.is_outdated)
		return CONTROL_CHECK_OUTDATED;
	guard_catalog(&r);
	return CONTROL_CHECK_PASSED;
}

void control_check_clear(struct control_check *check)
{
	free(check->guards);
	rp_arena_free(&check->arena);
	*check = (struct control_check){0};
}
