/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the ClickHouse sink for the queues whose names start with `ch:` or `clickhouse:`. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <modules/sinks/clickhouse/clickhouse.h>
#include <model/key.h>
#include <node/admin/route.h>
#include <modules/sinks/driver.h>

#define QUEUES_MAX 4096

struct clickhouse_sink {
	struct sink_context *context;
	struct rp_clickhouse *clickhouse; /**< NULL if clickhouse_url has never been set */
	struct rp_local_client_watch *watch;
	bool has_url;
};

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

static void clickhouse_queue(void *ctx, const struct rp_clickhouse_state *state)
{
	struct clickhouse_sink *s = ctx;

	/* Stop consuming a queue whose dispatcher record has been deleted. */
	if (admin_dispatcher_record(
		    rp_queue_proxy_kv(control_queue_proxy(s->context->env->host)), state->queue)
			.length == 0)
		rp_clickhouse_queue(s->clickhouse, state->queue, false);
}

static void scan(void *sink, bool is_periodic)
{
	static const char *const roots[][2] = {
		{"/q/ch:", "/q/ch;"}, {"/q/clickhouse:", "/q/clickhouse;"}};
	struct clickhouse_sink *s = sink;
	struct names *names;

	if (!s->clickhouse)
		return;
	names = calloc(1, sizeof(*names) + QUEUES_MAX * sizeof(names->items[0]));
	RP_ASSERT(names != NULL);
	for (size_t i = 0; i < RP_ARRAY_SIZE(roots); i++)
		if (names->count < QUEUES_MAX)
			rp_local_client_range(s->context->env->client,
				(struct rp_span){(const uint8_t *)roots[i][0], strlen(roots[i][0])},
				(struct rp_span){(const uint8_t *)roots[i][1], strlen(roots[i][1])},
				0, collect_name, names);
	rp_clickhouse_each(s->clickhouse, clickhouse_queue, s);
	for (uint32_t i = 0; i < names->count; i++) {
		struct rp_span name = {names->items[i].bytes, names->items[i].length};
		enum sink_duty duty = sink_duty_for(s->context, name, is_periodic);

		if (duty != SINK_DUTY_UNCHANGED)
			rp_clickhouse_queue(s->clickhouse, name, duty == SINK_DUTY_CONSUME);
	}
	free(names);
}

static void start(void *sink)
{
	struct clickhouse_sink *s = sink;

	if (s->clickhouse && !s->watch)
		s->watch = sink_watch_records(s->context, "/q/c", "/q/d");
}

static int check_options(const struct rp_conf *conf, char *error, size_t error_size)
{
	if (conf->clickhouse_url[0] == '\0' || rp_clickhouse_url_is_valid(conf->clickhouse_url))
		return 0;
	snprintf(error, error_size,
		"clickhouse_url: expected http://[user[:password]@]host:port; percent-encode special characters of the password, such as / as %%2F");
	return -EINVAL;
}

static struct rp_clickhouse_limits limits_of(const struct rp_conf *c)
{
	return (struct rp_clickhouse_limits){
		.batch_rows = c->clickhouse.batch_rows,
		.batch_bytes = c->clickhouse.batch_bytes,
		.batch_ms = c->clickhouse.batch_ms,
		.in_flight = c->clickhouse.in_flight,
	};
}

static void configure(void *sink, const struct rp_conf *conf)
{
	struct clickhouse_sink *s = sink;
	const struct control_env *env = s->context->env;
	const struct rp_clickhouse_config config = {
		.loop = env->loop,
		.host = &s->context->host.ops,
		.url = conf->clickhouse_url,
		.database = conf->clickhouse_db,
		.node = env->config.self.node,
		.limits = limits_of(conf),
	};

	s->has_url = conf->clickhouse_url[0] != '\0';
	if (s->has_url && !s->clickhouse)
		s->clickhouse = rp_clickhouse_create(&config);
	else if (s->has_url && strcmp(conf->clickhouse_url, env->conf->clickhouse_url) != 0)
		rp_clickhouse_set_url(s->clickhouse, conf->clickhouse_url);
	if (s->clickhouse)
		rp_clickhouse_set_limits(s->clickhouse, &config.limits);
}

static void set_paused(void *sink, bool on)
{
	struct clickhouse_sink *s = sink;

	if (s->clickhouse)
		rp_clickhouse_pause(s->clickhouse, on || !s->has_url);
}

static bool is_busy(void *sink)
{
	struct clickhouse_sink *s = sink;

	return s->clickhouse && rp_clickhouse_busy(s->clickhouse);
}

static void add_queue_metrics(void *ctx, const struct rp_clickhouse_state *state)
{
	char label[SINK_LABEL_BYTES];

	sink_label(label, "queue", state->queue);
	rp_metrics_add(ctx, RP_METRIC_clickhouse_pending, label, state->pending);
	rp_metrics_add(ctx, RP_METRIC_clickhouse_pending_bytes, label, state->pending_bytes);
	rp_metrics_add(ctx, RP_METRIC_clickhouse_failures, label, state->failures);
}

static void add_metrics(void *sink, struct rp_metrics *m)
{
	const struct rp_clickhouse_counters *counters;
	struct clickhouse_sink *s = sink;

	if (!s->clickhouse)
		return;
	counters = rp_clickhouse_counters(s->clickhouse);
#define X(field, text) rp_metrics_add(m, RP_METRIC_clickhouse_##field, "", counters->field);
	RP_CLICKHOUSE_COUNTERS(X)
#undef X
	rp_metrics_add(
		m, RP_METRIC_clickhouse_in_flight, "", rp_clickhouse_in_flight(s->clickhouse));
	rp_clickhouse_each(s->clickhouse, add_queue_metrics, m);
}

static void describe_queue(void *ctx, const struct rp_clickhouse_state *state)
{
	const struct rp_admin_sink_visitor *visitor = ctx;
	const char *remedy = "repair what the error names in the database, or correct "
			     "clickhouse_url and run `ringpostctl reload`";

	if (state->obstacle == RP_CLICKHOUSE_OBSTACLE_COLUMN)
		remedy =
			"add a column for the field with ALTER TABLE, or drop all unknown fields by "
			"adding the parameter input_format_skip_unknown_fields=1 to clickhouse_url "
			"and running `ringpostctl reload`";
	visitor->visit(visitor->ctx,
		&(struct rp_admin_sink){
			.database = "ClickHouse",
			.source = state->queue,
			.table = state->table,
			.failures = state->failures,
			.error = state->error,
			.remedy = remedy,
			.may_blame_message = state->obstacle != RP_CLICKHOUSE_OBSTACLE_SERVER,
		});
}

static void describe(void *sink, struct rp_admin_sink_visitor *visitor)
{
	struct clickhouse_sink *s = sink;

	if (s->clickhouse)
		rp_clickhouse_each(s->clickhouse, describe_queue, visitor);
}

static void *create(struct sink_context *context)
{
	struct clickhouse_sink *s = rp_zalloc(sizeof(*s));

	s->context = context;
	return s;
}

static void destroy(void *sink)
{
	struct clickhouse_sink *s = sink;

	if (s->watch)
		rp_local_client_unwatch(s->watch);
	rp_clickhouse_destroy(s->clickhouse);
	free(s);
}

const struct sink_driver sink_clickhouse_driver = {
	.check_options = check_options,
	.create = create,
	.destroy = destroy,
	.configure = configure,
	.start = start,
	.scan = scan,
	.pause = set_paused,
	.is_busy = is_busy,
	.add_metrics = add_metrics,
	.describe = describe,
};
