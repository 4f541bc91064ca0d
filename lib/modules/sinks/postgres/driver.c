/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the PostgreSQL sink for the queues and the key prefixes (prefixes.h) of its entries. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <modules/sinks/postgres/postgres.h>
#include <modules/sinks/driver.h>
#include <modules/sinks/postgres/prefixes.h>

struct postgres_sink {
	struct sink_context *context;
	struct rp_postgres *postgres;	/**< NULL if postgres.url has never been set */
	struct sink_prefixes *prefixes; /**< NULL until `postgres` exists and the node is ready */
	struct rp_local_client_watch *watches[RP_POSTGRES_ENTRIES_MAX];
	unsigned watch_count;
	bool has_url;
};

static void scan(void *sink, bool is_periodic)
{
	struct postgres_sink *s = sink;

	if (!s->postgres)
		return;
	for (unsigned i = 0; i < rp_postgres_entry_count(s->postgres); i++) {
		bool is_prefix;
		struct rp_span event = rp_postgres_event(s->postgres, i, &is_prefix);
		enum sink_duty duty;

		if (is_prefix)
			continue;
		duty = sink_duty_for(s->context, event, is_periodic);
		if (duty != SINK_DUTY_UNCHANGED)
			rp_postgres_queue(s->postgres, i, duty == SINK_DUTY_CONSUME);
	}
	if (s->prefixes && is_periodic)
		sink_prefixes_run(s->prefixes);
}

static void start(void *sink)
{
	struct postgres_sink *s = sink;
	struct sink_context *context = s->context;

	/* A reload cannot change the entries, so the first start lasts. */
	if (!s->postgres || s->prefixes)
		return;
	for (unsigned i = 0; i < rp_postgres_entry_count(s->postgres); i++) {
		bool is_prefix;
		struct rp_span event = rp_postgres_event(s->postgres, i, &is_prefix);
		char from[RP_NAME_BYTES_MAX + 4], to[RP_NAME_BYTES_MAX + 5];

		if (is_prefix)
			continue;
		snprintf(
			from, sizeof(from), "/q/%.*s", (int)event.length, (const char *)event.data);
		snprintf(to, sizeof(to), "%s0", from);
		s->watches[s->watch_count++] = sink_watch_records(context, from, to);
	}
	s->prefixes = sink_prefixes_create(context->env, s->postgres);
}

static void on_space(void *ctx, unsigned entry)
{
	sink_prefixes_resume(((struct postgres_sink *)ctx)->prefixes, entry);
}

static bool leads(void *ctx)
{
	struct postgres_sink *s = ctx;

	return s->has_url && s->prefixes && sink_prefixes_leads(s->prefixes);
}

static void confirm(void *ctx, unsigned entry)
{
	sink_prefixes_confirm(((struct postgres_sink *)ctx)->prefixes, entry);
}

static struct rp_postgres *postgres_create(
	struct postgres_sink *s, const struct rp_conf *c, char *error, size_t error_size)
{
	const struct rp_postgres_config config = {
		.loop = s->context->env->loop,
		.host = &s->context->host.ops,
		.url = c->postgres.url,
		.upsert = c->postgres.upsert,
		.dead_letter = c->postgres.dead_letter,
		.on_space = on_space,
		.leads = leads,
		.confirm = confirm,
		.ctx = s,
	};
	char why[400];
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
	struct sink_context context = {.env = &env};
	struct postgres_sink none = {.context = &context};
	struct rp_postgres *postgres;
	int rc;

	RP_ASSERT(env.loop != NULL);
	postgres = postgres_create(&none, conf, error, error_size);
	rc = postgres ? sink_prefixes_check(postgres, conf, NULL, error, error_size) : -EINVAL;
	rp_postgres_destroy(postgres);
	rp_loop_destroy(env.loop);
	return rc;
}

static int check_options(const struct rp_conf *conf, char *error, size_t error_size)
{
	char why[400];

	if (!wants_postgres(conf))
		return 0;
	if (!rp_postgres_url_is_valid(conf->postgres.url)) {
		snprintf(error, error_size,
			"postgres.url: not a connection string of libpq; in a URL, percent-encode "
			"special characters of the password");
		return -EINVAL;
	}
	if (rp_postgres_check(
		    conf->postgres.upsert, conf->postgres.dead_letter, why, sizeof(why)) != 0) {
		snprintf(error, error_size, "postgres.upsert: %s", why);
		return -EINVAL;
	}
	return check_prefixes(conf, error, error_size);
}

static int check_change(void *sink, const struct rp_conf *conf, char *error, size_t error_size)
{
	const struct rp_policy *running = NULL;
	struct postgres_sink *s = sink;

	if (!s->postgres)
		return 0;
	if (s->prefixes)
		running = control_prefix_policy(s->context->env->stores);
	return sink_prefixes_check(s->postgres, conf, running, error, error_size);
}

static void configure(void *sink, const struct rp_conf *conf)
{
	struct postgres_sink *s = sink;
	const char *old_url = s->context->env->conf->postgres.url;
	char error[512];

	s->has_url = wants_postgres(conf);
	if (s->has_url && !s->postgres)
		s->postgres = postgres_create(s, conf, error, sizeof(error));
	else if (s->has_url && strcmp(conf->postgres.url, old_url) != 0)
		rp_postgres_set_url(s->postgres, conf->postgres.url);
}

static void set_paused(void *sink, bool on)
{
	struct postgres_sink *s = sink;

	if (s->postgres)
		rp_postgres_pause(s->postgres, on || !s->has_url);
}

static bool is_busy(void *sink)
{
	struct postgres_sink *s = sink;

	return s->postgres && rp_postgres_busy(s->postgres);
}

static void add_entry_metrics(void *ctx, const struct rp_postgres_state *state)
{
	char label[SINK_LABEL_BYTES];

	sink_label(label, "event", state->event);
	rp_metrics_add(ctx, RP_METRIC_postgres_pending, label, state->pending);
	rp_metrics_add(ctx, RP_METRIC_postgres_failures, label, state->failures);
}

static void add_metrics(void *sink, struct rp_metrics *m)
{
	const struct rp_postgres_counters *counters;
	struct postgres_sink *s = sink;

	if (!s->postgres)
		return;
	counters = rp_postgres_counters(s->postgres);
#define X(field, text) rp_metrics_add(m, RP_METRIC_postgres_##field, "", counters->field);
	RP_POSTGRES_COUNTERS(X)
#undef X
	rp_postgres_each(s->postgres, add_entry_metrics, m);
}

/* Returns the remedy for an error. The text of a server's error begins with its SQLSTATE. */
static const char *remedy_of(const char *error)
{
	static const struct {
		const char *sqlstate, *remedy;
	} remedies[] = {
		{"42703", "add the column, or correct a key column in postgres.upsert and restart"},
		{"42P10", "create a unique index on the key columns that postgres.upsert names"},
		{"42501",
			"grant SELECT, INSERT and UPDATE on the table to the user of postgres.url, "
			"and check the table's row policies"},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(remedies); i++) {
		if (strncmp(error, remedies[i].sqlstate, strlen(remedies[i].sqlstate)) == 0)
			return remedies[i].remedy;
	}
	return "repair what the error names in the database, or correct postgres.url and run "
	       "`ringpostctl reload`";
}

static void describe_entry(void *ctx, const struct rp_postgres_state *state)
{
	const struct rp_admin_sink_visitor *visitor = ctx;

	visitor->visit(visitor->ctx, &(struct rp_admin_sink){
					     .database = "PostgreSQL",
					     .source = state->event,
					     .is_prefix = state->is_prefix,
					     .table = state->table,
					     .failures = state->failures,
					     .error = state->error,
					     .remedy = remedy_of(state->error),
					     .may_blame_message = state->may_blame_value,
				     });
}

static void describe(void *sink, struct rp_admin_sink_visitor *visitor)
{
	struct postgres_sink *s = sink;

	if (s->postgres)
		rp_postgres_each(s->postgres, describe_entry, visitor);
}

static void *create(struct sink_context *context)
{
	struct postgres_sink *s = rp_zalloc(sizeof(*s));

	s->context = context;
	return s;
}

static void destroy(void *sink)
{
	struct postgres_sink *s = sink;

	sink_prefixes_destroy(s->prefixes);
	for (unsigned i = 0; i < s->watch_count; i++)
		rp_local_client_unwatch(s->watches[i]);
	rp_postgres_destroy(s->postgres);
	free(s);
}

const struct sink_driver sink_postgres_driver = {
	.check_options = check_options,
	.check_change = check_change,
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
