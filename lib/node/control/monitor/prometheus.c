/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Serves /metrics; see prometheus.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <node/control/control_priv.h>
#include <node/control/core/resource_limits.h>
#include <node/control/monitor/metrics.h>

/** A request that waits for a snapshot. */
struct scrape {
	struct rp_control *ctl;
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
	struct rp_control *ctl = scrape->ctl;
	const char *type;
	enum rp_metrics_format format =
		rp_metrics_format_of(rp_http_header(scrape->request, "accept"), &type);
	struct control_metrics_page *page = &ctl->prometheus.pages[format];

	/* The request needs no login, so a flood must not cost one rendering for each request. */
	if (!page->text || page->round != ctl->snapshots.round) {
		struct rp_metrics m;

		rp_metrics_init(&m);
		control_metrics_collect(ctl, &m);
		free(page->text);
		page->text = rp_metrics_text(&m, format, &page->length);
		page->round = ctl->snapshots.round;
		rp_metrics_free(&m);
		rp_loop_task_post(ctl->loop, &ctl->prometheus.release);
	}
	rp_http_reply(scrape->request, 200, type, page->text, page->length);
	free(scrape);
}

static void on_request(struct rp_http_request *request, void *ctx)
{
	struct scrape *scrape = calloc(1, sizeof(*scrape));
	struct rp_control *ctl = ctx;

	RP_ASSERT(scrape != NULL);
	scrape->ctl = ctl;
	scrape->request = request;
	scrape->wait = rp_snapshots_add(&ctl->snapshots, NULL, on_snapshot, scrape);
	rp_http_set_user(request, scrape);
	rp_snapshots_start(&ctl->snapshots);
}

static void on_cancel(struct rp_http_request *request, void *ctx)
{
	struct scrape *scrape = rp_http_user(request);

	rp_snapshots_cancel(scrape->wait);
	free(scrape);
}

int control_prometheus_listen(struct rp_control *ctl, char *error, size_t error_size)
{
	struct rp_grpc_server_config config = rp_grpc_server_config_default();
	const char *address = ctl->conf->metrics.listen;
	int rc;

	if (address[0] == '\0')
		return 0;
	config.shares_limits_with = ctl->server;
	ctl->prometheus.server = rp_grpc_server_new(ctl->loop, &config);
	if (!ctl->prometheus.server)
		return -errno;
	control_limits_allow_browsers(ctl->prometheus.server, ctl->conf);
	rc = rp_grpc_server_add_http(ctl->prometheus.server, &ctl->prometheus.handler, 1);
	/* As in etcd, this port serves the probes that have no client certificate. */
	if (rc == 0)
		rc = rp_api_add_health(ctl->api, ctl->prometheus.server);
	if (rc == 0)
		rc = rp_grpc_server_listen(ctl->prometheus.server, address, NULL, NULL);
	if (rc < 0)
		snprintf(error, error_size, "metrics.listen: cannot listen on %s: %s", address,
			strerror(-rc));
	return rc < 0 ? rc : 0;
}

static int prometheus_init(struct rp_control *ctl, struct control_error *error)
{
	struct control_prometheus *p = &ctl->prometheus;

	rp_loop_task_setup(&p->release, pages_free, p);
	p->handler = (struct rp_http_handler){
		.path = "/metrics",
		.on_request = on_request,
		.on_cancel = on_cancel,
		.ctx = ctl,
		.any_host = true,
	};
	return rp_grpc_server_add_http(ctl->server, &p->handler, 1);
}

static void prometheus_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	if (ctl->prometheus.server)
		control_limits_allow_browsers(ctl->prometheus.server, next);
}

static void prometheus_fini(struct rp_control *ctl)
{
	rp_grpc_server_destroy(ctl->prometheus.server);
	rp_loop_task_cancel(&ctl->prometheus.release);
	pages_free(&ctl->prometheus);
}

const struct control_component control_prometheus_component = {
	.name = "prometheus",
	.init = prometheus_init,
	.reload = prometheus_reload,
	.fini = prometheus_fini,
};
