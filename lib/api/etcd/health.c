/* SPDX-License-Identifier: Apache-2.0 */
/*
 * etcd's HTTP endpoints /health, /livez, /readyz and /version, for load balancers and
 * orchestrators.
 *
 * The responses have etcd's format. Ringpost adds its own health conditions, which the backend
 * supplies. A condition either fails readiness or only marks the node as degraded. The query
 * ?exclude=NAME skips an alarm in /health, and skips a condition or the drain check.
 */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "etcd_priv.h"

static bool query_is(struct rp_http_request *request, const char *name, const char *wanted)
{
	const char *value;
	size_t length;

	return rp_http_query_get(request, name, &value, &length) && length == strlen(wanted) &&
	       memcmp(value, wanted, length) == 0;
}

static bool excluded(struct rp_http_request *request, const char *check)
{
	return query_is(request, "exclude", check);
}

static bool condition_fails(struct rp_http_request *request, const struct rp_api_condition *c)
{
	return c->fails_readiness && !excluded(request, c->name);
}

/** The body of a response. Text that does not fit is cut off. */
struct body {
	char text[2048];
	size_t length;
};

__attribute__((format(printf, 2, 3))) static void body_add(struct body *b, const char *format, ...)
{
	va_list args;

	va_start(args, format);
	vsnprintf(b->text + b->length, sizeof(b->text) - b->length, format, args);
	va_end(args);
	b->length += strlen(b->text + b->length);
}

/* Returns true for GET and HEAD. Responds with 405 to any other method. */
static bool only_get(struct rp_http_request *request)
{
	const char *method = rp_http_method(request);

	if (strcmp(method, "GET") == 0 || strcmp(method, "HEAD") == 0)
		return true;
	rp_http_reply(request, 405, "text/plain", "Method Not Allowed\n", 19);
	return false;
}

static void on_health(struct rp_http_request *request, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	struct rp_api_status status = {0};
	const char *reason = NULL;
	struct body body = {0};

	if (!only_get(request))
		return;
	e->backend->status(e->backend->ctx, &status);
	if (rp_kv_alarm_active(e->kv, RP_KV_ALARM_NOSPACE) && !excluded(request, "NOSPACE"))
		reason = "ALARM NOSPACE";
	else if (rp_kv_alarm_active(e->kv, RP_KV_ALARM_CORRUPT) && !excluded(request, "CORRUPT"))
		reason = "ALARM CORRUPT";
	else if (status.unhealthy)
		reason = status.unhealthy;
	else if (status.leader == 0)
		reason = "RAFT NO LEADER";
	/* As in etcd, ?serializable=true asks about this node alone. */
	for (uint32_t i = 0; !reason && i < status.condition_count; i++)
		if (condition_fails(request, &status.conditions[i]) &&
			!query_is(request, "serializable", "true"))
			reason = status.conditions[i].description;
	body_add(&body, "{\"health\":\"%s\",\"reason\":\"%.128s\"", reason ? "false" : "true",
		reason ? reason : "");
	for (uint32_t i = 0; i < status.condition_count; i++)
		body_add(&body, "%s\"%s\":\"%s\"", i == 0 ? ",\"degraded\":{" : ",",
			status.conditions[i].name, status.conditions[i].description);
	body_add(&body, status.condition_count > 0 ? "}}" : "}");
	rp_http_reply(
		request, reason ? 503 : 200, "text/plain; charset=utf-8", body.text, body.length);
}

/** The checks of /livez or /readyz. */
struct probe {
	struct body body;
	bool failed;
};

/* Adds the result of one check. `error_text` is NULL if the check has passed. */
static void probe_add(struct probe *p, const char *name, const char *error_text)
{
	p->failed |= error_text != NULL;
	if (error_text)
		body_add(&p->body, "[-]%s failed: %.100s\n", name, error_text);
	else
		body_add(&p->body, "[+]%s ok\n", name);
}

/* Responds with "ok", or with 503 if a check has failed. A failure or ?verbose lists the checks. */
static void probe_reply(struct rp_http_request *request, struct probe *p)
{
	if (!p->failed && !rp_http_query_get(request, "verbose", NULL, NULL))
		p->body.length = 0;
	if (!p->failed)
		body_add(&p->body, "ok\n");
	rp_http_reply(request, p->failed ? 503 : 200, "text/plain; charset=utf-8", p->body.text,
		p->body.length);
}

static void on_livez(struct rp_http_request *request, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	struct rp_api_status status = {0};
	struct probe probe = {0};

	if (!only_get(request))
		return;
	e->backend->status(e->backend->ctx, &status);
	/* Reads are served from memory, so any response proves that reads work. */
	probe_add(&probe, "serializable_read", NULL);
	if (status.needs_restart)
		probe_add(
			&probe, "message_log", "a write has failed, and only a restart cures that");
	probe_reply(request, &probe);
}

static void on_readyz(struct rp_http_request *request, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	struct rp_api_status status = {0};
	struct probe probe = {0};

	if (!only_get(request))
		return;
	e->backend->status(e->backend->ctx, &status);
	probe_add(&probe, "data_corruption",
		rp_kv_alarm_active(e->kv, RP_KV_ALARM_CORRUPT) ? "alarm activated: CORRUPT" : NULL);
	probe_add(&probe, "serializable_read", NULL);
	probe_add(&probe, "linearizable_read",
		status.unhealthy || status.leader != 0 ? status.unhealthy
						       : "etcdserver: no leader");
	if (status.draining && !excluded(request, "drain"))
		probe_add(&probe, "drain", "this node is draining");
	if (status.refilling && !excluded(request, "refill"))
		probe_add(&probe, "refill",
			"this node does not have its copies of the durable queues yet");
	for (uint32_t i = 0; i < status.condition_count; i++) {
		const struct rp_api_condition *c = &status.conditions[i];

		if (condition_fails(request, c))
			probe_add(&probe, c->name, c->description);
		else
			body_add(&probe.body, "[!]%s degraded: %s\n", c->name, c->description);
	}
	probe_reply(request, &probe);
}

static void on_version(struct rp_http_request *request, void *ctx)
{
	static const char body[] =
		"{\"etcdserver\":\"" ETCD_VERSION "\",\"etcdcluster\":\"" ETCD_VERSION_CLUSTER
		"\",\"storage\":\"" ETCD_VERSION_CLUSTER "\"}";

	if (only_get(request))
		rp_http_reply(request, 200, "application/json", body, sizeof(body) - 1);
}

int rp_etcd_service_add_http(struct rp_etcd_service *e, struct rp_grpc_server *server)
{
	e->http[0] = (struct rp_http_handler){
		.path = "/health", .on_request = on_health, .ctx = e, .any_host = true};
	e->http[1] =
		(struct rp_http_handler){.path = "/version", .on_request = on_version, .ctx = e};
	e->http[2] = (struct rp_http_handler){
		.path = "/livez", .on_request = on_livez, .ctx = e, .any_host = true};
	e->http[3] = (struct rp_http_handler){
		.path = "/readyz", .on_request = on_readyz, .ctx = e, .any_host = true};
	return rp_grpc_server_add_http(server, e->http, RP_ARRAY_SIZE(e->http));
}
