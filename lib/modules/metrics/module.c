/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The module metrics: exports the node's metrics to Prometheus (prometheus.h) and to DPDK's
 * telemetry socket (telemetry.h). docs/how-to/monitoring.md describes both.
 *
 * The core collects the metrics, because the Admin service and embedding programs read them too.
 */

#include <modules/metrics/prometheus.h>
#include <modules/metrics/telemetry.h>
#include <node/control/core/module.h>

struct metrics_module {
	struct prometheus *prometheus;
	struct telemetry *telemetry;
};

static void *metrics_create(struct control_env *env)
{
	return CONTROL_NEW(struct metrics_module, prometheus_create(env), telemetry_create(env));
}

static int metrics_init(void *ctx, struct control_error *error)
{
	struct metrics_module *m = ctx;
	int rc = prometheus_init(m->prometheus, error->text, error->size);

	return rc != 0 ? rc : telemetry_init(m->telemetry);
}

static int metrics_listen(void *ctx, struct control_error *error)
{
	struct metrics_module *m = ctx;

	return prometheus_listen(m->prometheus, error->text, error->size);
}

static void metrics_reload(void *ctx, const struct rp_conf *next)
{
	struct metrics_module *m = ctx;

	prometheus_reload(m->prometheus, next);
}

static void metrics_fini(void *ctx)
{
	struct metrics_module *m = ctx;

	telemetry_fini(m->telemetry);
	prometheus_fini(m->prometheus);
}

static void metrics_destroy(void *ctx)
{
	struct metrics_module *m = ctx;

	free(m->telemetry);
	free(m->prometheus);
	free(m);
}

const struct rp_module rp_metrics_module = {
	.name = "metrics",
	.create = metrics_create,
	.init = metrics_init,
	.listen = metrics_listen,
	.reload = metrics_reload,
	.fini = metrics_fini,
	.destroy = metrics_destroy,
};
