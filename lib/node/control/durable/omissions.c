/* SPDX-License-Identifier: Apache-2.0 */

/* Finds and reports the queues that a snapshot omits; see omissions.h. */

#include <stdio.h>

#include <base/util/arena.h>
#include <base/util/bytebuf.h>
#include <model/omitted_queues.h>
#include <node/control/durable/omissions.h>
#include <queue/service.h>

/* A hidden key begins with a zero byte, and is therefore no C string. */
#define HIDDEN_KEY(name)   \
	((struct rp_span){ \
		(const uint8_t *)RP_KV_HIDDEN_PREFIX name, sizeof(RP_KV_HIDDEN_PREFIX name) - 1})
#define SNAPSHOT_KEY HIDDEN_KEY("saved/snapshot")
#define BACKUP_KEY HIDDEN_KEY("saved/backup")
/* A weekly backup silences the warning. The warning about a snapshot lasts as long. */
#define RECENT_S (8 * INT64_C(86400))
/* A survey ends after this time without an answer. A silent queue may have items. */
#define SILENCE_NS (3 * RP_NS_PER_S)

/* The value of either key. Integers are little-endian. */
struct RP_PACKED saved {
	int64_t time_s;
	uint64_t node;
	char queues[RP_OMITTED_QUEUES_TEXT_BYTES];
};

/* The count of one queue, by the queue's dispatcher. */
struct question {
	struct rp_operation op;
	struct rp_list link;
	struct rp_api_survey *survey;
	bool is_open, may_have_items;
	struct rp_span name;
};

struct rp_api_survey {
	struct control_env *env;
	rp_api_survey_fn done;
	void *ctx;
	struct rp_arena arena; /* Has the questions and their names. */
	struct rp_list questions;
	uint32_t open_count;
	struct rp_loop_timer timer;
};

/* ---- The warning ---- */

static struct rp_durable_registry *registry_of(const struct control_env *env)
{
	return &control_durable_raft_adapter(env->durable)->registry;
}

/* Returns the value of a key, or a zeroed struct. */
static struct saved saved_read(const struct control_env *env, struct rp_span key)
{
	struct rp_kv_record record;
	struct saved saved = {0};

	if (!rp_kv_record_get(env->raft->kv, key, &record) || record.deleted)
		return saved;
	if (record.value.length >= sizeof(saved))
		memcpy(&saved, record.value.data, sizeof(saved));
	saved.queues[sizeof(saved.queues) - 1] = '\0';
	return saved;
}

/* Records a save at this node, unless Raft has no leader. Returns the value. */
static struct saved saved_write(struct control_env *env, struct rp_span key, struct rp_span omitted)
{
	struct saved saved = {.time_s = time(NULL), .node = env->config.self.node};

	rp_omitted_queues_describe(omitted, saved.queues);
	rp_durable_registry_write(registry_of(env),
		&(struct rp_kv_system_op){.type = RP_KV_SYSTEM_PUT,
			.key = key,
			.value = {(const uint8_t *)&saved, sizeof(saved)}},
		/* done= */ NULL);
	control_raft_kick(env->member);
	return saved;
}

static bool describe_snapshot(const struct control_env *env, const struct saved *snapshot,
	char text[OMISSIONS_WARNING_BYTES])
{
	if (snapshot->queues[0] == '\0')
		return false;
	if (saved_read(env, BACKUP_KEY).time_s > snapshot->time_s - RECENT_S)
		return false;
	snprintf(text, OMISSIONS_WARNING_BYTES,
		"the last etcd snapshot lacks the unfinished messages and tasks of the queues %s, and no recent backup has them; run `ringpostctl backup FILE` regularly",
		snapshot->queues);
	return true;
}

bool omissions_warning(const struct control_env *env, char text[OMISSIONS_WARNING_BYTES])
{
	const struct saved snapshot = saved_read(env, SNAPSHOT_KEY);

	if (snapshot.node != env->config.self.node || snapshot.time_s < time(NULL) - RECENT_S)
		return false;
	return describe_snapshot(env, &snapshot, text);
}

void omissions_on_backup(struct control_env *env)
{
	saved_write(env, BACKUP_KEY, (struct rp_span){0});
}

static void on_snapshot(struct control_env *env, struct rp_span omitted)
{
	char text[OMISSIONS_WARNING_BYTES];
	struct saved snapshot;

	/* A cluster that has only keys needs no write. */
	if (omitted.length == 0 && saved_read(env, SNAPSHOT_KEY).queues[0] == '\0')
		return;
	snapshot = saved_write(env, SNAPSHOT_KEY, omitted);
	if (describe_snapshot(env, &snapshot, text))
		RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "%s", text);
}

/* ---- The survey ---- */

static struct rp_service *service_of(const struct rp_api_survey *survey)
{
	return rp_queue_proxy_service(control_queue_proxy(survey->env->host));
}

static void await_answers(struct rp_api_survey *survey)
{
	rp_loop_timer_in(
		survey->env->loop, &survey->timer, survey->open_count > 0 ? SILENCE_NS : 0);
}

static void on_counted(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct question *q = RP_CONTAINER_OF(op, struct question, op);
	struct rp_queue_counts counts;

	if (result->status == RP_Q_NOT_FOUND) {
		q->may_have_items = false;
	} else if (result->status == RP_Q_OK && result->data.length >= sizeof(counts)) {
		memcpy(&counts, result->data.data, sizeof(counts));
		/* No backup has the jobs with a requester either. */
		q->may_have_items = counts.depth > counts.requested_jobs;
	}
	q->is_open = false;
	q->survey->open_count--;
	await_answers(q->survey);
}

static void ask(struct rp_api_survey *survey, struct rp_span name)
{
	static const struct rp_queue_stat stat;
	struct question *q = rp_arena_alloc(&survey->arena, sizeof(*q));
	uint8_t *text = rp_arena_alloc(&survey->arena, name.length);
	struct rp_queue_request request = {.type = RP_QUEUE_STAT,
		.name = {text, name.length},
		.hash = rp_queue_hash(name.data, name.length)};

	rp_span_write(text, name);
	*q = (struct question){.op.done = on_counted,
		.survey = survey,
		.is_open = true,
		.may_have_items = true,
		.name = request.name};
	rp_list_push_back(&survey->questions, &q->link);
	survey->open_count++;
	rp_service_submit(service_of(survey), &q->op, &request,
		(struct rp_span){(const uint8_t *)&stat, sizeof(stat)}, (struct rp_span){0});
}

void omissions_cancel(struct rp_api_survey *survey)
{
	struct rp_list *node;

	rp_list_foreach (node, &survey->questions) {
		struct question *q = rp_list_entry(node, struct question, link);

		if (q->is_open)
			rp_service_abandon(service_of(survey), &q->op);
	}
	rp_loop_timer_cancel(&survey->timer);
	rp_arena_free(&survey->arena);
	free(survey);
}

static void finish(void *ctx)
{
	struct rp_api_survey *survey = ctx;
	struct rp_bytebuf omitted = {0};
	struct rp_list *node;

	rp_list_foreach (node, &survey->questions) {
		const struct question *q = rp_list_entry(node, struct question, link);

		if (!q->may_have_items)
			continue;
		rp_bytebuf_append(&omitted, q->name.data, q->name.length);
		rp_bytebuf_append(&omitted, &(char){RP_OMITTED_QUEUES_SEPARATOR}, 1);
	}
	on_snapshot(survey->env, rp_bytebuf_span(&omitted));
	survey->done(survey->ctx, rp_bytebuf_span(&omitted));
	control_kick(survey->env->host);
	rp_bytebuf_free(&omitted);
	omissions_cancel(survey);
}

struct rp_api_survey *omissions_survey(struct control_env *env, rp_api_survey_fn done, void *ctx)
{
	struct rp_api_survey *survey = CONTROL_NEW(struct rp_api_survey, env, done, ctx);
	struct rp_span name = {0}, record;

	rp_list_init(&survey->questions);
	rp_loop_timer_setup(&survey->timer, finish, survey);
	while (rp_durable_registry_walk(registry_of(env), &name, &record))
		ask(survey, name);
	await_answers(survey);
	control_kick(env->host);
	return survey;
}
