/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Serves the status page at /ui, to which / leads (docs/how-to/monitoring.md).
 *
 * The page's files, from the folder status_page, contain no data and need no login. The page gets
 * its data from POST /ui/api/METHOD, which the JSON gateway turns into a call of an Admin method.
 * The access check and the forwarding of the Admin service therefore apply to the page unchanged.
 */

#include <errno.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <api/gateway/gateway.h>
#include <api/gateway/json.h>
#include <api/http/request.h>
#include <node/admin/admin_priv.h>

#include "status_page_files.h"

/** The methods that the page may call. None of these methods changes a queue or the node. */
static const char *const page_methods[] = {"Status", "Nodes", "Links", "Route", "Copies", "Queues",
	"Settings", "Quotas", "Consumers", "Messages", "Tasks", "PeekTask", "Trace", "Rank",
	"Diagnose", "History", "Stats", "Ports", "Access", "QueueNames", NULL};

/* Trusted Types make the browser refuse every assignment of a string as HTML. */
static const struct rp_http_field page_headers[] = {
	{"content-security-policy",
		"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
		"connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
		"require-trusted-types-for 'script'"},
	{"x-content-type-options", "nosniff"},
	{"referrer-policy", "same-origin"},
	{"cache-control", "no-store"},
	{NULL, NULL},
};

#define SCRIPT_TYPE "text/javascript; charset=utf-8"

static const struct page_file {
	const char *path, *type;
	const unsigned char *data;
	size_t length;
} files[] = {
	{"/ui", "text/html; charset=utf-8", index_html, sizeof(index_html)},
	{"/ui/", "text/html; charset=utf-8", index_html, sizeof(index_html)},
	{"/ui/api.js", SCRIPT_TYPE, api_js, sizeof(api_js)},
	{"/ui/app.js", SCRIPT_TYPE, app_js, sizeof(app_js)},
	{"/ui/cluster.js", SCRIPT_TYPE, cluster_js, sizeof(cluster_js)},
	{"/ui/consumers.js", SCRIPT_TYPE, consumers_js, sizeof(consumers_js)},
	{"/ui/dead_letters.js", SCRIPT_TYPE, dead_letters_js, sizeof(dead_letters_js)},
	{"/ui/findings.js", SCRIPT_TYPE, findings_js, sizeof(findings_js)},
	{"/ui/lists.js", SCRIPT_TYPE, lists_js, sizeof(lists_js)},
	{"/ui/nodes.js", SCRIPT_TYPE, nodes_js, sizeof(nodes_js)},
	{"/ui/outage.js", SCRIPT_TYPE, outage_js, sizeof(outage_js)},
	{"/ui/overview.js", SCRIPT_TYPE, overview_js, sizeof(overview_js)},
	{"/ui/queue.js", SCRIPT_TYPE, queue_js, sizeof(queue_js)},
	{"/ui/queue_parts.js", SCRIPT_TYPE, queue_parts_js, sizeof(queue_parts_js)},
	{"/ui/queues.js", SCRIPT_TYPE, queues_js, sizeof(queues_js)},
	{"/ui/rates.js", SCRIPT_TYPE, rates_js, sizeof(rates_js)},
	{"/ui/replicas.js", SCRIPT_TYPE, replicas_js, sizeof(replicas_js)},
	{"/ui/task.js", SCRIPT_TYPE, task_js, sizeof(task_js)},
	{"/ui/tasks.js", SCRIPT_TYPE, tasks_js, sizeof(tasks_js)},
	{"/ui/trace.js", SCRIPT_TYPE, trace_js, sizeof(trace_js)},
	{"/ui/usage.js", SCRIPT_TYPE, usage_js, sizeof(usage_js)},
	{"/ui/widgets.js", SCRIPT_TYPE, widgets_js, sizeof(widgets_js)},
	{"/ui/style.css", "text/css; charset=utf-8", style_css, sizeof(style_css)},
	{"/ui/icon.svg", "image/svg+xml", icon_svg, sizeof(icon_svg)},
};

static void reply_with_reason(struct rp_http_request *request, int status)
{
	const char *reason = rp_http_reason(status);

	rp_http_reply(request, status, "text/plain; charset=utf-8", reason, strlen(reason));
}

static bool is_read(const struct rp_http_request *request)
{
	const char *method = rp_http_method(request);

	return strcmp(method, "GET") == 0 || strcmp(method, "HEAD") == 0;
}

static void on_request(struct rp_http_request *request, void *ctx)
{
	if (!is_read(request)) {
		reply_with_reason(request, 405);
		return;
	}
	for (const struct page_file *f = files; f < files + RP_ARRAY_SIZE(files); f++) {
		if (strcmp(f->path, rp_http_path(request)) == 0) {
			rp_http_reply(request, 200, f->type, f->data, f->length);
			return;
		}
	}
	reply_with_reason(request, 404);
}

static void on_root_request(struct rp_http_request *request, void *ctx)
{
	reply_with_reason(request, is_read(request) ? 302 : 405);
}

int admin_status_page_register(struct rp_admin *admin)
{
	static const struct rp_http_field redirect[] = {{"location", "/ui"}, {NULL, NULL}};
	static const struct rp_http_handler handlers[] = {
		{.path = "/", .exact = true, .on_request = on_root_request, .headers = redirect},
		{.path = "/ui", .on_request = on_request, .headers = page_headers},
		{.path = "/ui/", .on_request = on_request, .headers = page_headers},
	};
	static const struct rp_gateway_json_style style = {.defaults = true,
		.uint64_as_number = true,
		.escape_invalid = true,
		.escape_reversibly = true};
	static const struct rp_gateway_service api = {
		.prefix = "/ui/api/",
		.service = &ringpost__v1__admin__descriptor,
		.methods = page_methods,
		.style = &style,
		.headers = page_headers,
	};

	admin->page_gateway = rp_gateway_new_for(admin->config.server, &api);
	if (!admin->page_gateway)
		return -errno;
	return rp_grpc_server_add_http(admin->config.server, handlers, RP_ARRAY_SIZE(handlers));
}
