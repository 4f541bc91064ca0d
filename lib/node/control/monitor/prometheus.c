/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Serves /metrics; see prometheus.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/http/request.h>
#include <base/util/assert.h>
#include <node/control/core/server_limits.h>
#include <node/control/monitor/prometheus.h>

/** The rendered metrics in one format. All requests of one snapshot round share the page. */
struct control_metrics_page {
	char *text; /**< NULL until a request needs the page */
	size_t length;
	uint64_t round; /**< the snapshot round that the page shows */
};

struct control_prometheus {
	struct control_env *env;
	struct control_services *services;
	struct rp_snapshots *snapshots;
	struct control_metrics *metrics;

	struct rp_http_handler handler;
	struct rp_grpc_server *server; /**< for metrics.listen, or NULL */
	struct control_metrics_page pages[RP_METRICS_OPENMETRICS + 1]; /**< by format */
	struct rp_loop_task release; /**< frees the pages once the round's requests are served */
};

/** A request that waits for a snapshot. */
struct scrape {
	struct control_prometheus *owner;
	struct rp_http_request *request;
	struct rp_snapshot_wait *wait;
};

static void pages_free(void *ctx)
{
	struct control_prometheus *p = ctx;

	for (size_t i = 0; i < RP_ARRAY_SIZE(p->pages); i++) {
		free(p->pages[i].text);
		p->pages[i].text = NULL;
	}
}

static void on_snapshot(void *arg)
{
	struct scrape *scrape = arg;
	struct control_prometheus *p = scrape->owner;
	const char *type;
	enum rp_metrics_format format =
		rp_metrics_format_of(rp_http_header(scrape->request, "accept"), &type);
	struct control_metrics_page *page = &p->pages[format];

	/* The request needs no login, so a flood must not cost one rendering for each request. */
	if (!page->text || page->round != p->snapshots->round) {
		struct rp_metrics m;

		rp_metrics_init(&m);
		control_metrics_collect(p->metrics, &m);
		free(page->text);
		page->text = rp_metrics_text(&m, format, &page->length);
		page->round = p->snapshots->round;
		rp_metrics_free(&m);
		rp_loop_task_post(p->env->loop, &p->release);
	}
	rp_http_reply(scrape->request, 200, type, page->text, page->length);
	free(scrape);
}

static void on_request(struct rp_http_request *request, void *ctx)
{
	struct scrape *scrape = calloc(1, sizeof(*scrape));
	struct control_prometheus *p = ctx;

	RP_ASSERT(scrape != NULL);
	scrape->owner = p;
	scrape->request = request;
	scrape->wait = rp_snapshots_add(p->snapshots, NULL, on_snapshot, scrape);
	rp_http_set_user(request, scrape);
	rp_snapshots_start(p->snapshots);
}

static void on_cancel(struct rp_http_request *request, void *ctx)
{
	struct scrape *scrape = rp_http_user(request);

	rp_snapshots_cancel(scrape->wait);
	free(scrape);
}

int control_prometheus_listen(struct control_prometheus *p, char *error, size_t error_size)
{
	struct rp_grpc_server_config config = rp_grpc_server_config_default();
	const char *address = p->env->conf->metrics.listen;
	int rc;

	if (address[0] == '\0')
		return 0;
	config.shares_limits_with = control_server(p->services);
	p->server = rp_grpc_server_new(p->env->loop, &config);
	if (!p->server)
		return -errno;
	control_limits_allow_browsers(p->server, p->env->conf);
	rc = rp_grpc_server_add_http(p->server, &p->handler, 1);
	/* As in etcd, this port serves the probes that have no client certificate. */
	if (rc == 0)
		rc = rp_api_add_health(control_api(p->services), p->server);
	if (rc == 0)
		rc = rp_grpc_server_listen(p->server, address, NULL, NULL);
	if (rc < 0)
		snprintf(error, error_size, "metrics.listen: cannot listen on %s: %s", address,
			strerror(-rc));
	return rc < 0 ? rc : 0;
}

static int prometheus_init(void *ctx, struct control_error *error)
{
	struct control_prometheus *p = ctx;

	rp_loop_task_setup(&p->release, pages_free, p);
	p->handler = (struct rp_http_handler){
		.path = "/metrics",
		.on_request = on_request,
		.on_cancel = on_cancel,
		.ctx = p,
		.any_host = true,
	};
	return rp_grpc_server_add_http(control_server(p->services), &p->handler, 1);
}

static void prometheus_reload(void *ctx, const struct rp_conf *next)
{
	struct control_prometheus *p = ctx;

	if (p->server)
		control_limits_allow_browsers(p->server, next);
}

static void prometheus_fini(void *ctx)
{
	struct control_prometheus *p = ctx;

	rp_grpc_server_destroy(p->server);
	rp_loop_task_cancel(&p->release);
	pages_free(p);
}

struct control_prometheus *control_prometheus_create(struct control_env *env,
	struct control_services *services, struct rp_snapshots *snapshots,
	struct control_metrics *metrics)
{
	return CONTROL_NEW(struct control_prometheus, env, services, snapshots, metrics);
}

const struct control_component control_prometheus_component = {
	.name = "prometheus",
	.init = prometheus_init,
	.reload = prometheus_reload,
	.fini = prometheus_fini,
};
