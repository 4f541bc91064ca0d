/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The module sinks: consumers inside the node that write messages and keys to ClickHouse and
 * PostgreSQL. docs/how-to/sinks.md describes the guarantees.
 *
 * The whole module runs on the control thread. The folder of each database has the sink, which sees
 * the node only through sink.h, and a driver (driver.h), which configures the sink and chooses its
 * queues. This file runs the drivers that the program was built with.
 */

#include <errno.h>
#include <stdio.h>

#include <modules/sinks/driver.h>
#include <node/control/core/module.h>
#include <node/control/lifecycle/admin_backend.h>

#define SCAN_NS RP_NS_PER_S

/* The list ends with NULL. */
static const struct sink_driver *const drivers[] = {
#if RP_WITH_CLICKHOUSE
	&sink_clickhouse_driver,
#endif
#if RP_WITH_POSTGRES
	&sink_postgres_driver,
#endif
	NULL,
};

struct sinks_module {
	struct sink_context context;
	/** The state of each driver, or NULL before `init`. */
	void *sinks[RP_ARRAY_SIZE(drivers)];
	struct rp_loop_timer timer;
	bool ready, paused;
};

/* Loops over the indices of the sinks that exist. */
#define foreach_sink(i, s) for (size_t i = 0; (s)->sinks[i]; i++)

/* ---- choosing the queues to consume ---- */

static void on_timer(void *ctx)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s)
		drivers[i]->scan(s->sinks[i], true);
	rp_loop_timer_in(s->context.env->loop, &s->timer, SCAN_NS);
}

static void on_records_changed(void *ctx)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s)
		drivers[i]->scan(s->sinks[i], false);
}

static void sinks_start(struct sinks_module *s)
{
	foreach_sink (i, s)
		drivers[i]->start(s->sinks[i]);
	on_timer(s);
}

static void sinks_ready(void *ctx)
{
	struct sinks_module *s = ctx;

	if (s->ready)
		return;
	s->ready = true;
	sinks_start(s);
}

/* ---- configuration ---- */

/* Refuses the options of the sinks that this program was built without. */
static int check_built(const struct rp_conf *conf, char *error, size_t error_size)
{
	bool wants_postgres = conf->postgres.url[0] || conf->postgres.upsert[0];

	if (!RP_WITH_CLICKHOUSE && conf->clickhouse_url[0]) {
		snprintf(error, error_size,
			"clickhouse_url: this program was built without the ClickHouse sink; build it "
			"with -Dclickhouse=enabled, or remove the option");
		return -EINVAL;
	}
	if (!RP_WITH_POSTGRES && wants_postgres) {
		snprintf(error, error_size,
			"postgres: this program was built without the PostgreSQL sink; build it with "
			"-Dpostgres=enabled, or remove the options");
		return -EINVAL;
	}
	return 0;
}

static int sinks_check(void *ctx, const struct rp_conf *conf, struct control_error *error)
{
	struct sinks_module *s = ctx;
	int rc = check_built(conf, error->text, error->size);

	for (size_t i = 0; rc == 0 && drivers[i]; i++)
		rc = drivers[i]->check_options(conf, error->text, error->size);
	if (!s)
		return rc;
	foreach_sink (i, s) {
		if (rc == 0 && drivers[i]->check_change)
			rc = drivers[i]->check_change(s->sinks[i], conf, error->text, error->size);
	}
	return rc;
}

static void set_paused(struct sinks_module *s, bool on)
{
	s->paused = on;
	foreach_sink (i, s)
		drivers[i]->pause(s->sinks[i], on);
}

static void sinks_reload(void *ctx, const struct rp_conf *conf)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s)
		drivers[i]->configure(s->sinks[i], conf);
	set_paused(s, s->paused);
	if (s->ready)
		sinks_start(s);
}

/* ---- the other hooks ---- */

static void *sinks_create(struct control_env *env)
{
	struct sinks_module *s = CONTROL_NEW(struct sinks_module, .context.env = env);

	sink_host_init(&s->context.host, env);
	return s;
}

static void sinks_describe(void *ctx, struct rp_admin_sink_visitor *visitor)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s)
		drivers[i]->describe(s->sinks[i], visitor);
}

static int sinks_init(void *ctx, struct control_error *error)
{
	struct sinks_module *s = ctx;
	const struct rp_conf *conf = s->context.env->conf;
	int rc;

	rp_loop_timer_setup(&s->timer, on_timer, s);
	rp_loop_task_setup(&s->context.scan_task, on_records_changed, s);
	rc = sinks_check(s, conf, error);
	if (rc != 0)
		return rc;
	for (size_t i = 0; drivers[i]; i++)
		s->sinks[i] = drivers[i]->create(&s->context);
	sinks_reload(s, conf);
	rp_admin_set_sinks(control_admin(s->context.env->admin_backend), sink_consumer_uuid,
		sinks_describe, s);
	return 0;
}

static void sinks_fini(void *ctx)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s) {
		drivers[i]->destroy(s->sinks[i]);
		s->sinks[i] = NULL;
	}
	sink_host_fini(&s->context.host);
	rp_loop_timer_cancel(&s->timer);
	rp_loop_task_cancel(&s->context.scan_task);
}

static void sinks_drain(void *ctx, bool on)
{
	set_paused(ctx, on);
}

static void sinks_stop(void *ctx, enum control_stop_state phase)
{
	if (phase == CONTROL_STOP_WAITING)
		set_paused(ctx, true);
}

static uint32_t sinks_consumers(void *ctx)
{
	struct sinks_module *s = ctx;

	return s->context.host.consumer_count;
}

static bool sinks_is_busy(void *ctx)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s) {
		if (drivers[i]->is_busy(s->sinks[i]))
			return true;
	}
	return false;
}

static void sinks_metrics(void *ctx, struct rp_metrics *m)
{
	struct sinks_module *s = ctx;

	foreach_sink (i, s)
		drivers[i]->add_metrics(s->sinks[i], m);
}

const struct rp_module rp_sinks_module = {
	.name = "sinks",
	.create = sinks_create,
	.init = sinks_init,
	.ready = sinks_ready,
	.check = sinks_check,
	.reload = sinks_reload,
	.metrics = sinks_metrics,
	.drain = sinks_drain,
	.stop = sinks_stop,
	.is_busy = sinks_is_busy,
	.consumers = sinks_consumers,
	.fini = sinks_fini,
	.destroy = free,
};
