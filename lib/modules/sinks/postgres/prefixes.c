/* SPDX-License-Identifier: Apache-2.0 */

/* Feeds the puts under key prefixes to the PostgreSQL sink; see prefixes.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/span.h>
#include <kv/mvcc/watch.h>
#include <node/conf/prefixes.h>
#include <node/control/clients/raft_backend.h>
#include <modules/sinks/postgres/prefixes.h>

/** The start of the hidden key of a prefix. The prefix, a NUL and the table follow. */
#define PROGRESS_KEY RP_KV_HIDDEN_PREFIX "sink"

struct prefix {
	struct sink_prefixes *owner;
	unsigned entry;
	struct rp_kv *kv; /**< NULL if the entry is a queue. */
	struct rp_span key, end, progress_key;
	/** Either the watcher runs, or a full read is being passed on, or the prefix is idle. */
	struct rp_kv_watcher *watcher;
	struct rp_kv_range_result read;
	uint32_t read_next;
	int64_t read_revision; /**< 0 unless a full read is being passed on. */
	int64_t passed;	       /**< The sink has got all puts up to this revision. */
};

struct sink_prefixes {
	struct control_env *env;
	struct rp_postgres *postgres;
	uint64_t term;		  /**< The term in which this node writes as the leader, or 0. */
	struct rp_loop_task task; /**< Continues the full reads. */
	struct prefix at[RP_POSTGRES_ENTRIES_MAX];
};

/* Returns the end of the range of a prefix, whose bytes the caller frees. */
static struct rp_span end_of(struct rp_span prefix)
{
	char *bytes = strndup((const char *)prefix.data, prefix.length);
	size_t length = prefix.length;

	RP_ASSERT(bytes != NULL);
	/* The prefix starts with '/', so the prefix contains a byte that can be incremented. */
	while ((uint8_t)bytes[length - 1] == 0xff)
		length--;
	bytes[length - 1]++;
	return (struct rp_span){(const uint8_t *)bytes, length};
}

int sink_prefixes_check(const struct rp_postgres *postgres, const struct rp_conf *conf,
	const struct rp_policy *running, char *error, size_t error_size)
{
	struct rp_policy *policy;
	int rc = 0;

	if (conf->data_dir[0] == '\0')
		return 0;
	policy = rp_conf_prefix_policy(conf);
	for (unsigned i = 0; rc == 0 && i < rp_postgres_entry_count(postgres); i++) {
		bool is_prefix;
		struct rp_span key = rp_postgres_event(postgres, i, &is_prefix), end;
		const char *divider;

		if (!is_prefix)
			continue;
		end = end_of(key);
		if ((divider = rp_policy_dividing_prefix(policy, key, end))) {
			snprintf(error, error_size,
				"postgres.upsert: only some keys under %.48s are also under %.48s (local_prefix or zone_prefix); use a separate entry for each part",
				(const char *)key.data, divider);
			rc = -EINVAL;
		} else if (running && rp_policy_is_confined(policy, key, end) !=
					      rp_policy_is_confined(running, key, end)) {
			snprintf(error, error_size,
				"postgres.upsert: the change of local_prefix or zone_prefix moves the keys under %.48s to another store; restart the node to apply the change",
				(const char *)key.data);
			rc = -EINVAL;
		}
		free((void *)end.data);
	}
	rp_policy_destroy(policy);
	return rc;
}

/* ---- Reading and watching ---- */

static bool is_replicated(const struct prefix *x)
{
	return x->kv && x->kv == x->owner->env->raft->kv;
}

static void version_pass(struct prefix *x, const struct rp_kv_version *v, int64_t revision)
{
	struct sink_prefixes *s = x->owner;

	if (!is_replicated(x) && v->node != s->env->config.self.node)
		return;
	if (v->deleted)
		rp_postgres_deleted(s->postgres, x->entry);
	else
		rp_postgres_put(s->postgres, x->entry, revision, rp_kv_version_key(v),
			rp_kv_version_value(v),
			!is_replicated(x) &&
				rp_policy_is_confined(control_prefix_policy(s->env->stores),
					rp_kv_version_key(v), (struct rp_span){0}));
}

static bool on_events(void *ctx, struct rp_kv_watcher *w, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct prefix *x = ctx;

	if (!rp_postgres_has_space(x->owner->postgres, x->entry))
		return false;
	for (uint32_t i = 0; i < count; i++)
		version_pass(x, events[i].kv, events[i].kv->mod_revision);
	x->passed = events[count - 1].kv->mod_revision;
	return true;
}

/* Reads the current keys in the order of their last puts, because two keys may share a row. */
static void read_begin(struct prefix *x)
{
	const struct rp_kv_range range = {.key = x->key,
		.end = x->end,
		.sort_order = RP_KV_SORT_ASCEND,
		.sort_target = RP_KV_SORT_MOD};

	rp_postgres_full_read(x->owner->postgres, x->entry);
	RP_ASSERT(rp_kv_range(x->kv, &range, &x->read) == RP_KV_OK);
	x->read_next = 0;
	x->read_revision = rp_kv_revision(x->kv);
	rp_loop_task_post(x->owner->env->loop, &x->owner->task);
}

static void on_compacted(void *ctx, struct rp_kv_watcher *w, int64_t compacted_revision)
{
	struct prefix *x = ctx;

	x->watcher = NULL;
	read_begin(x);
}

static void prefix_stop(struct prefix *x)
{
	rp_kv_watcher_cancel(x->watcher);
	x->watcher = NULL;
	if (x->read_revision)
		rp_kv_range_result_clear(&x->read);
	x->read_revision = x->passed = 0;
}

static void watch_after(struct prefix *x, int64_t revision)
{
	static const struct rp_kv_watch_ops ops = {
		.on_events = on_events, .on_compacted = on_compacted};

	prefix_stop(x);
	x->passed = revision;
	x->watcher = rp_kv_watch(x->kv, &(struct rp_kv_watch_options){.key = x->key,
						.end = x->end,
						.start_revision = revision + 1,
						.ops = &ops,
						.ctx = x});
	RP_ASSERT(x->watcher != NULL);
	control_kick(x->owner->env->host);
}

static void on_task(void *ctx)
{
	struct sink_prefixes *s = ctx;

	for (struct prefix *x = s->at; x < s->at + RP_ARRAY_SIZE(s->at); x++) {
		if (!x->read_revision)
			continue;
		while (x->read_next < x->read.item_count &&
			rp_postgres_has_space(s->postgres, x->entry))
			version_pass(x, x->read.items[x->read_next++], 0);
		if (x->read_next == x->read.item_count)
			watch_after(x, x->read_revision);
	}
}

void sink_prefixes_resume(struct sink_prefixes *s, unsigned entry)
{
	if (s->at[entry].watcher)
		rp_kv_watcher_resume(s->at[entry].watcher);
	rp_loop_task_post(s->env->loop, &s->task);
	control_kick(s->env->host);
}

/* ---- The leader's progress ---- */

/* Returns the revision up to which a leader has written the prefix, or 0. */
static int64_t progress_read(const struct prefix *x)
{
	struct rp_kv_record r;
	int64_t revision = 0;

	if (rp_kv_record_get(x->kv, x->progress_key, &r) && !r.deleted &&
		r.value.length == sizeof(revision))
		memcpy(&revision, r.value.data, sizeof(revision));
	return revision <= rp_kv_revision(x->kv) ? revision : 0;
}

static void on_stored(void *ctx, int status, const char *message, const struct rp_kv_result *result)
{
}

/* Stores the progress if it has grown. A write that fails is made up for in the next second. */
static void progress_store(struct prefix *x)
{
	struct sink_prefixes *s = x->owner;
	int64_t passed = RP_MAX(x->passed, x->watcher ? rp_kv_watcher_progress(x->watcher) : 0);
	int64_t written = RP_MIN(passed, rp_postgres_oldest(x->owner->postgres, x->entry) - 1);
	const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_PUT,
		.key = x->progress_key,
		.value = {(const uint8_t *)&written, sizeof(written)}};

	/* Raft copies the txn. */
	if (written > progress_read(x))
		control_writer_propose(s->env->writer,
			&(struct rp_kv_txn){.system = &op, .system_count = 1, .unchecked = true},
			on_stored, NULL);
}

/* Returns the current term if this node is the leader, and otherwise 0. */
static uint64_t term_as_leader(const struct sink_prefixes *s)
{
	const struct rp_raft_status *raft = s->env->raft->status;

	return s->env->raft->ready && raft->leader == s->env->config.self.node ? raft->term : 0;
}

bool sink_prefixes_leads(const struct sink_prefixes *s)
{
	return s->term != 0 && s->term == term_as_leader(s);
}

static void on_barrier(
	void *ctx, int status, const char *message, const struct rp_kv_result *result)
{
	struct prefix *x = ctx;

	rp_postgres_confirmed(x->owner->postgres, x->entry, status == 0 ? NULL : message);
}

/* A member that passes a read barrier has learned of every election before the barrier began. */
void sink_prefixes_confirm(struct sink_prefixes *s, unsigned entry)
{
	const struct rp_api_consensus *raft = control_raft_consensus(s->env->raft_backend);

	if (raft->barrier(raft->ctx, on_barrier, &s->at[entry]))
		rp_postgres_confirmed(s->postgres, entry, NULL);
}

void sink_prefixes_run(struct sink_prefixes *s)
{
	bool has_changed = s->term != term_as_leader(s);

	s->term = term_as_leader(s);
	for (struct prefix *x = s->at; x < s->at + RP_ARRAY_SIZE(s->at); x++) {
		if (!is_replicated(x))
			continue;
		if (has_changed) {
			prefix_stop(x);
			rp_postgres_lead(s->postgres, x->entry);
		}
		if (s->term == 0)
			continue;
		if (!has_changed)
			progress_store(x);
		else if (progress_read(x) != 0)
			watch_after(x, progress_read(x));
		else
			read_begin(x);
	}
}

/* ---- Creation ---- */

static struct rp_span progress_key_new(struct rp_span prefix, const char *table)
{
	size_t length = sizeof(PROGRESS_KEY) - 1 + prefix.length + 1 + strlen(table);
	uint8_t *key = calloc(1, length);

	RP_ASSERT(key != NULL);
	rp_span_write(
		rp_span_write(mempcpy(key, PROGRESS_KEY, sizeof(PROGRESS_KEY) - 1), prefix) + 1,
		rp_span_of(table));
	return (struct rp_span){key, length};
}

struct sink_prefixes *sink_prefixes_create(struct control_env *env, struct rp_postgres *postgres)
{
	struct sink_prefixes *s = calloc(1, sizeof(*s));

	RP_ASSERT(s != NULL);
	*s = (struct sink_prefixes){.env = env, .postgres = postgres};
	rp_loop_task_setup(&s->task, on_task, s);
	for (unsigned i = 0; i < rp_postgres_entry_count(postgres); i++) {
		struct prefix *x = &s->at[i];
		bool is_prefix;
		struct rp_span key = rp_postgres_event(postgres, i, &is_prefix);

		if (!is_prefix)
			continue;
		*x = (struct prefix){.owner = s,
			.entry = i,
			.key = key,
			.end = end_of(key),
			.progress_key = progress_key_new(key, rp_postgres_table(postgres, i))};
		x->kv = control_store(env->stores, x->key, x->end);
		if (!is_replicated(x))
			watch_after(x, rp_kv_revision(x->kv));
	}
	return s;
}

void sink_prefixes_destroy(struct sink_prefixes *s)
{
	if (!s)
		return;
	for (struct prefix *x = s->at; x < s->at + RP_ARRAY_SIZE(s->at); x++) {
		prefix_stop(x);
		free((void *)x->end.data);
		free((void *)x->progress_key.data);
	}
	rp_loop_task_cancel(&s->task);
	free(s);
}
