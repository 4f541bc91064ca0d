/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the sinks (lib/connector) to this node. A sink consumes queues through the local
 * client. This file decides which queues the sinks of this node consume:
 *
 * - Queues: one sink in the cluster consumes a queue, which keeps the rows in order. The sinks of
 *   all nodes use the same consumer UUID, so the dispatcher never serves two sinks at once, and the
 *   consumer's record names the node that writes. If the record names no online node, the
 *   dispatcher's sink takes over at once, and any other sink at its next periodic scan. The queue
 *   then follows its consumer.
 * - PostgreSQL prefixes: see sink_prefixes.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/glob.h>
#include <base/util/log.h>
#include <node/admin/route.h>
#include <node/control/clients/sink_prefixes.h>
#include <node/control/clients/sinks.h>
#include <model/key.h>
#include <connector/clickhouse/clickhouse.h>
#include <connector/postgres/postgres.h>

#define SCAN_NS RP_NS_PER_S
#define QUEUES_MAX 4096

struct control_sinks {
	struct control_env *env;
	struct control_broker_host *host;
	const struct control_raft_view *raft;
	struct control_stores *stores;
	struct control_writer *writer;
	struct control_local_client *client;

	struct rp_sink_host sink_host;
	struct rp_clickhouse *clickhouse; /**< NULL if clickhouse_url has never been set */
	struct rp_postgres *postgres;	  /**< NULL if postgres.url has never been set */
	struct sink_prefixes
		*prefixes; /**< NULL until the PostgreSQL sink exists and the node is ready */
	struct rp_local_client_watch *watches[RP_POSTGRES_ENTRIES_MAX + 1];
	unsigned watch_count;
	struct rp_loop_timer timer;
	struct rp_loop_task task;
	bool ready, paused;
	bool has_clickhouse_url, has_postgres_url; /**< A sink without a URL stays paused. */
};

/* ---- choosing the queues to consume ---- */

/* The result of a scan of the registry. */
struct names {
	uint32_t count;
	struct {
		size_t length;
		uint8_t bytes[RP_NAME_BYTES_MAX];
	} items[];
};

static bool collect_name(void *ctx, const struct rp_kv_version *v)
{
	struct names *names = ctx;
	struct rp_span key = rp_kv_version_key(v);
	struct rp_route_key k;

	rp_route_key_parse(&k, key.data, key.length);
	if (k.kind == RP_KEY_DISPATCHER && k.clickhouse) {
		names->items[names->count].length = k.name.length;
		memcpy(names->items[names->count++].bytes, k.name.data, k.name.length);
	}
	return names->count < QUEUES_MAX;
}

/** What this node's sink should do with a queue. */
enum duty {
	DUTY_NONE,
	DUTY_CONSUME,
	DUTY_UNCHANGED, /**< No sink has the queue, and the dispatcher's sink gets the first chance.
			 */
};

static enum duty duty_for(struct control_sinks *s, struct rp_span name, bool periodic)
{
	struct rp_span record =
		admin_dispatcher_record(rp_broker_kv(control_broker(s->host)), name);
	uint64_t self = s->env->config.self.node;
	uint64_t sink_node = control_consumer_node(s->client, name, control_sink_uuid);
	struct rp_dispatcher_record r;

	if (record.length == 0 || rp_route_dispatcher_parse(&r, record.data, record.length) != 0)
		return DUTY_NONE;
	if (sink_node == self)
		return DUTY_CONSUME;
	if (sink_node != 0)
		return DUTY_NONE;
	return periodic || r.node == self ? DUTY_CONSUME : DUTY_UNCHANGED;
}

static void clickhouse_queue(void *ctx, const struct rp_clickhouse_state *state)
{
	struct control_sinks *s = ctx;

	/* Stop consuming a queue whose dispatcher record has been deleted. */
	if (admin_dispatcher_record(rp_broker_kv(control_broker(s->host)), state->queue).length ==
		0)
		rp_clickhouse_queue(s->clickhouse, state->queue, false);
}

static void scan_clickhouse(struct control_sinks *s, bool periodic)
{
	static const char *const roots[][2] = {
		{"/q/ch:", "/q/ch;"}, {"/q/clickhouse:", "/q/clickhouse;"}};
	struct names *names = calloc(1, sizeof(*names) + QUEUES_MAX * sizeof(names->items[0]));

	RP_ASSERT(names != NULL);
	for (size_t i = 0; i < RP_ARRAY_SIZE(roots); i++)
		if (names->count < QUEUES_MAX)
			rp_local_client_range(s->client,
				(struct rp_span){(const uint8_t *)roots[i][0], strlen(roots[i][0])},
				(struct rp_span){(const uint8_t *)roots[i][1], strlen(roots[i][1])},
				0, collect_name, names);
	rp_clickhouse_each(s->clickhouse, clickhouse_queue, s);
	for (uint32_t i = 0; i < names->count; i++) {
		struct rp_span name = {names->items[i].bytes, names->items[i].length};
		enum duty duty = duty_for(s, name, periodic);

		if (duty != DUTY_UNCHANGED)
			rp_clickhouse_queue(s->clickhouse, name, duty == DUTY_CONSUME);
	}
	free(names);
}

static void scan_postgres(struct control_sinks *s, bool periodic)
{
	for (unsigned i = 0; i < rp_postgres_entry_count(s->postgres); i++) {
		bool is_prefix;
		struct rp_span event = rp_postgres_event(s->postgres, i, &is_prefix);
		enum duty duty = is_prefix ? DUTY_UNCHANGED : duty_for(s, event, periodic);

		if (duty != DUTY_UNCHANGED)
			rp_postgres_queue(s->postgres, i, duty == DUTY_CONSUME);
	}
}

/* Updates the set of consumed queues. */
static void scan(struct control_sinks *s, bool periodic)
{
	if (s->clickhouse)
		scan_clickhouse(s, periodic);
	if (s->postgres)
		scan_postgres(s, periodic);
	if (s->prefixes && periodic)
		sink_prefixes_run(s->prefixes);
}

static void on_timer(void *ctx)
{
	struct control_sinks *s = ctx;

	scan(s, true);
	rp_loop_timer_in(s->env->loop, &s->timer, SCAN_NS);
}

static void on_records_changed(void *ctx)
{
	scan(ctx, false);
}

static void on_record(void *ctx, const struct rp_kv_version *v)
{
	struct control_sinks *s = ctx;

	rp_loop_task_post(s->env->loop, &s->task);
}

static void watch_records(struct control_sinks *s, const char *from, const char *to)
{
	static const struct rp_local_client_watch_ops ops = {.event = on_record};

	s->watches[s->watch_count++] = rp_local_client_watch(s->client,
		(struct rp_span){(const uint8_t *)from, strlen(from)},
		(struct rp_span){(const uint8_t *)to, strlen(to)}, 0, &ops, s);
}

/* Watches the records of the queues that the existing sinks write, and starts on the prefixes. */
static void sinks_start(struct control_sinks *s)
{
	while (s->watch_count > 0)
		rp_local_client_unwatch(s->watches[--s->watch_count]);
	if (s->clickhouse)
		watch_records(s, "/q/c", "/q/d");
	for (unsigned i = 0; s->postgres && i < rp_postgres_entry_count(s->postgres); i++) {
		bool is_prefix;
		struct rp_span event = rp_postgres_event(s->postgres, i, &is_prefix);
		char from[RP_NAME_BYTES_MAX + 4], to[RP_NAME_BYTES_MAX + 5];

		if (is_prefix)
			continue;
		snprintf(
			from, sizeof(from), "/q/%.*s", (int)event.length, (const char *)event.data);
		snprintf(to, sizeof(to), "%s0", from);
		watch_records(s, from, to);
	}
	if (s->postgres && !s->prefixes)
		s->prefixes = sink_prefixes_create(
			s->env, s->host, s->raft, s->stores, s->writer, s->postgres);
	on_timer(s);
}

void control_sinks_ready(struct control_sinks *s)
{
	if (s->ready)
		return;
	s->ready = true;
	sinks_start(s);
}

static void on_space(void *ctx, unsigned entry)
{
	sink_prefixes_resume(((struct control_sinks *)ctx)->prefixes, entry);
}

static bool leads(void *ctx)
{
	struct control_sinks *s = ctx;

	return s->has_postgres_url && s->prefixes && sink_prefixes_leads(s->prefixes);
}

/* ---- creation ---- */

static struct rp_clickhouse_limits limits_of(const struct rp_conf *c)
{
	return (struct rp_clickhouse_limits){
		.batch_rows = c->clickhouse.batch_rows,
		.batch_bytes = c->clickhouse.batch_bytes,
		.batch_ms = c->clickhouse.batch_ms,
		.in_flight = c->clickhouse.in_flight,
	};
}

static struct rp_postgres *postgres_create(
	struct control_sinks *s, const struct rp_conf *c, char *error, size_t error_size)
{
	const struct rp_postgres_config config = {
		.loop = s->env->loop,
		.host = &s->sink_host,
		.url = c->postgres.url,
		.upsert = c->postgres.upsert,
		.dead_letter = c->postgres.dead_letter,
		.on_space = on_space,
		.leads = leads,
		.ctx = s,
	};
	char why[200];
	struct rp_postgres *postgres = rp_postgres_create(&config, why, sizeof(why));

	if (!postgres)
		snprintf(error, error_size, "postgres.upsert: %s", why);
	return postgres;
}

static bool wants_postgres(const struct rp_conf *c)
{
	return c->postgres.url[0] && c->postgres.upsert[0];
}

/* A temporary sink lists the prefixes. A sink opens no connection until a value arrives. */
static int check_prefixes(const struct rp_conf *conf, char *error, size_t error_size)
{
	struct control_env env = {.loop = rp_loop_new()};
	struct control_sinks none = {.env = &env};
	struct rp_postgres *postgres;
	int rc;

	RP_ASSERT(env.loop != NULL);
	postgres = postgres_create(&none, conf, error, error_size);
	rc = postgres ? sink_prefixes_check(postgres, conf, NULL, error, error_size) : -EINVAL;
	rp_postgres_destroy(postgres);
	rp_loop_destroy(env.loop);
	return rc;
}

int control_sinks_check_options(const struct rp_conf *conf, char *error, size_t error_size)
{
	char why[200];

	if (conf->clickhouse_url[0] && !rp_clickhouse_url_is_valid(conf->clickhouse_url)) {
		snprintf(error, error_size,
			"clickhouse_url: expected http://[user[:password]@]host:port");
		return -EINVAL;
	}
	if (wants_postgres(conf) && !rp_postgres_url_is_valid(conf->postgres.url)) {
		snprintf(error, error_size,
			"postgres.url: not a connection string of libpq; in a URL, percent-encode "
			"special characters of the password");
		return -EINVAL;
	}
	if (wants_postgres(conf) && rp_postgres_check(conf->postgres.upsert,
					    conf->postgres.dead_letter, why, sizeof(why)) != 0) {
		snprintf(error, error_size, "postgres.upsert: %s", why);
		return -EINVAL;
	}
	return wants_postgres(conf) ? check_prefixes(conf, error, error_size) : 0;
}

int control_sinks_check(
	struct control_sinks *s, const struct rp_conf *conf, char *error, size_t error_size)
{
	const struct rp_policy *running = s->prefixes ? control_prefix_policy(s->stores) : NULL;
	int rc = control_sinks_check_options(conf, error, error_size);

	if (rc != 0 || !s->postgres)
		return rc;
	return sink_prefixes_check(s->postgres, conf, running, error, error_size);
}

/* Applies a configuration that has passed control_sinks_check(). */
static void sinks_reload(void *ctx, const struct rp_conf *c)
{
	struct control_sinks *s = ctx;
	const struct rp_clickhouse_config clickhouse = {
		.loop = s->env->loop,
		.host = &s->sink_host,
		.url = c->clickhouse_url,
		.database = c->clickhouse_db,
		.node = s->env->config.self.node,
		.limits = limits_of(c),
	};
	char error[256];

	s->has_clickhouse_url = c->clickhouse_url[0] != '\0';
	s->has_postgres_url = wants_postgres(c);
	if (s->has_clickhouse_url && !s->clickhouse)
		s->clickhouse = rp_clickhouse_create(&clickhouse);
	else if (s->has_clickhouse_url &&
		 strcmp(c->clickhouse_url, s->env->conf->clickhouse_url) != 0)
		rp_clickhouse_set_url(s->clickhouse, c->clickhouse_url);
	if (s->clickhouse)
		rp_clickhouse_set_limits(s->clickhouse, &clickhouse.limits);
	if (s->has_postgres_url && !s->postgres)
		s->postgres = postgres_create(s, c, error, sizeof(error));
	else if (s->has_postgres_url && strcmp(c->postgres.url, s->env->conf->postgres.url) != 0)
		rp_postgres_set_url(s->postgres, c->postgres.url);
	control_sinks_pause(s, s->paused);
	if (s->ready)
		sinks_start(s);
}

static int sinks_init(void *ctx, struct control_error *error)
{
	struct control_sinks *s = ctx;
	int rc;

	s->sink_host = control_sink_host(s->client);
	rp_loop_timer_setup(&s->timer, on_timer, s);
	rp_loop_task_setup(&s->task, on_records_changed, s);
	rc = control_sinks_check(s, s->env->conf, error->text, error->size);
	if (rc == 0)
		sinks_reload(s, s->env->conf);
	return rc;
}

static void sinks_fini(void *ctx)
{
	struct control_sinks *s = ctx;

	sink_prefixes_destroy(s->prefixes);
	for (unsigned i = 0; i < s->watch_count; i++)
		rp_local_client_unwatch(s->watches[i]);
	rp_clickhouse_destroy(s->clickhouse);
	rp_postgres_destroy(s->postgres);
	rp_loop_timer_cancel(&s->timer);
	rp_loop_task_cancel(&s->task);
}

void control_sinks_pause(struct control_sinks *s, bool on)
{
	s->paused = on;
	if (s->clickhouse)
		rp_clickhouse_pause(s->clickhouse, on || !s->has_clickhouse_url);
	if (s->postgres)
		rp_postgres_pause(s->postgres, on || !s->has_postgres_url);
}

static void sinks_drain(void *ctx, bool on)
{
	control_sinks_pause(ctx, on);
}

bool control_sinks_busy(struct control_sinks *s)
{
	return (s->clickhouse && rp_clickhouse_busy(s->clickhouse)) ||
	       (s->postgres && rp_postgres_busy(s->postgres));
}

/* ---- metrics ---- */

static void label_of(char *label, size_t size, const char *name, struct rp_span value)
{
	char text[RP_NAME_BYTES_MAX + 1], escaped[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX)];

	snprintf(text, sizeof(text), "%.*s", (int)value.length, (const char *)value.data);
	rp_metrics_label(escaped, sizeof(escaped), text);
	snprintf(label, size, "%s=\"%s\"", name, escaped);
}

static void metrics_clickhouse(void *ctx, const struct rp_clickhouse_state *state)
{
	char label[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX) + 32];

	label_of(label, sizeof(label), "queue", state->queue);
	rp_metrics_add(ctx, RP_METRIC_clickhouse_pending, label, state->pending);
	rp_metrics_add(ctx, RP_METRIC_clickhouse_pending_bytes, label, state->pending_bytes);
	rp_metrics_add(ctx, RP_METRIC_clickhouse_failures, label, state->failures);
}

static void metrics_postgres(void *ctx, const struct rp_postgres_state *state)
{
	char label[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX) + 32];

	label_of(label, sizeof(label), "event", state->event);
	rp_metrics_add(ctx, RP_METRIC_postgres_pending, label, state->pending);
	rp_metrics_add(ctx, RP_METRIC_postgres_failures, label, state->failures);
}

void control_sinks_metrics(struct control_sinks *s, struct rp_metrics *m)
{
	if (s->clickhouse) {
		const struct rp_clickhouse_counters *c = rp_clickhouse_counters(s->clickhouse);

#define X(field, text) rp_metrics_add(m, RP_METRIC_clickhouse_##field, "", c->field);
		RP_CLICKHOUSE_COUNTERS(X)
#undef X
		rp_metrics_add(m, RP_METRIC_clickhouse_in_flight, "",
			rp_clickhouse_in_flight(s->clickhouse));
		rp_clickhouse_each(s->clickhouse, metrics_clickhouse, m);
	}
	if (s->postgres) {
		const struct rp_postgres_counters *c = rp_postgres_counters(s->postgres);

#define X(field, text) rp_metrics_add(m, RP_METRIC_postgres_##field, "", c->field);
		RP_POSTGRES_COUNTERS(X)
#undef X
		rp_postgres_each(s->postgres, metrics_postgres, m);
	}
}

struct control_sinks *control_sinks_create(struct control_env *env,
	struct control_broker_host *host, const struct control_raft_view *raft,
	struct control_stores *stores, struct control_writer *writer,
	struct control_local_client *client)
{
	return CONTROL_NEW(struct control_sinks, env, host, raft, stores, writer, client);
}

const struct control_component control_sinks_component = {
	.name = "sinks",
	.init = sinks_init,
	.reload = sinks_reload,
	.drain = sinks_drain,
	.fini = sinks_fini,
};
