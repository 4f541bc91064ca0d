/* SPDX-License-Identifier: Apache-2.0 */

/* Serves the listeners of a new node that waits for its peers; see lobby.h. */

#include <stdio.h>
#include <sys/stat.h>

#include <ringpost/v1/admin.pb-c.h>
#include <services.h>

#include <api/gateway/gateway.h>
#include <api/gateway/health.h>
#include <api/http/request.h>
#include <api/peer/peer.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <node/control/core/server_limits.h>
#include <node/control/raft/lobby.h>
#include <node/control/raft/join_wire.h>

/* The name under which /readyz, `status` and `doctor` report the wait. */
#define LOBBY_CONDITION "waiting_to_join"
#define LOBBY_PUBLIC_REASON \
	"this node waits for its peers; for the reason, read the node's log or run `ringpostctl doctor` at its admin_socket"
#define LOBBY_ADMIN "/ringpost.v1.Admin/"

struct lobby_method {
	struct rp_grpc_method method;
	char path[128];
};

struct lobby {
	struct rp_loop *loop;
	const struct rp_conf *conf;
	const struct rp_join *join;
	uint64_t started_ns;
	struct rp_grpc_server *server;
	int admin_listener; /**< the number of the listener on admin_socket, or -1 */
	struct rp_gateway *gateway;
	struct rp_health *health;
	struct lobby_method *methods;
	struct rp_http_handler probes[3];
	char reason[RP_JOIN_TEXT_BYTES];
};

/* Returns why the node waits. The text is valid until the next call. */
static char *lobby_reason(struct lobby *l)
{
	rp_join_explain(l->join, rp_loop_now_ns(l->loop), l->reason);
	return l->reason;
}

/* Returns true for a caller that needs no login. The lobby has no users, and cannot check one. */
static bool lobby_trusts(const struct lobby *l, const struct rp_http_conn *conn)
{
	if (l->admin_listener >= 0 && rp_http_conn_listener(conn) == l->admin_listener)
		return true;
	return !l->conf->auth.required && rp_http_conn_is_local(conn);
}

/* Returns as much of the reason as a caller may know. */
static const char *lobby_reason_for(struct lobby *l, const struct rp_http_conn *conn)
{
	return lobby_trusts(l, conn) ? lobby_reason(l) : LOBBY_PUBLIC_REASON;
}

/* ---- the probes ---- */

static void lobby_reply_text(struct rp_http_request *request, int status, const char *text)
{
	rp_http_reply(request, status, "text/plain; charset=utf-8", text, strlen(text));
}

static void lobby_on_livez(struct rp_http_request *request, void *ctx)
{
	lobby_reply_text(request, 200, "ok\n");
}

static void lobby_on_readyz(struct rp_http_request *request, void *ctx)
{
	char body[RP_JOIN_TEXT_BYTES + 64];

	snprintf(body, sizeof(body), "[-]" LOBBY_CONDITION " failed: %s\n",
		lobby_reason_for(ctx, rp_http_request_conn(request)));
	lobby_reply_text(request, 503, body);
}

static void lobby_on_health(struct rp_http_request *request, void *ctx)
{
	lobby_reply_text(request, 503,
		"{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\",\"degraded\":{\"" LOBBY_CONDITION
		"\":\"this node waits for its peers\"}}");
}

/* ---- the calls ---- */

static void lobby_reply(struct rp_grpc_call *call, const ProtobufCMessage *message)
{
	uint8_t *bytes = rp_malloc(protobuf_c_message_get_packed_size(message) + 1);

	rp_grpc_call_reply_take(call, bytes, protobuf_c_message_pack(message, bytes));
}

static void lobby_on_join(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	const struct lobby *l = ctx;
	struct rp_join_answer answer = rp_join_answer_empty(l->join);
	struct rp_join_request request;
	struct raft_join_signature signature;

	if (!rp_http_conn_is_on_peer_port(rp_grpc_call_conn(call)) ||
		!raft_join_parse((struct rp_span){data, length}, &request, &signature)) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"the request is malformed or was not sent to a peer URL");
		return;
	}
	/* A fellow founder knows the cluster's id already, and nobody else needs the id. */
	if (memcmp(request.self.cluster, answer.cluster, RP_UUID_BYTES) != 0)
		memset(answer.cluster, 0, RP_UUID_BYTES);
	rp_join_check_version(&request, RP_CLUSTER_VERSION_MIN, RP_CLUSTER_VERSION_MAX, &answer);
	raft_join_reply(call, &answer);
}

static void lobby_on_nodes(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__NodesReply reply = RINGPOST__V1__NODES_REPLY__INIT;
	Ringpost__V1__NodeView self = RINGPOST__V1__NODE_VIEW__INIT, *list[] = {&self};
	const struct lobby *l = ctx;

	self.node = reply.node = l->join->self.founder;
	self.name = (char *)l->join->self.name;
	self.state = (char *)"waiting";
	self.self = true;
	self.version = (char *)RP_VERSION;
	reply.nodes = list;
	reply.n_nodes = 1;
	lobby_reply(call, &reply.base);
}

static void lobby_on_status(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__StatusReply reply = RINGPOST__V1__STATUS_REPLY__INIT;
	Ringpost__V1__Condition condition = RINGPOST__V1__CONDITION__INIT, *list[] = {&condition};
	struct lobby *l = ctx;

	reply.node = l->join->self.founder;
	reply.name = (char *)l->join->self.name;
	reply.node_version = (char *)RP_VERSION;
	reply.state = (char *)"not ready";
	reply.uptime_ns = condition.duration_ns = rp_loop_now_ns(l->loop) - l->started_ns;
	reply.peers = l->join->peer_count;
	condition.name = (char *)LOBBY_CONDITION;
	condition.message = lobby_reason(l);
	condition.fails_readiness = true;
	reply.conditions = list;
	reply.n_conditions = 1;
	lobby_reply(call, &reply.base);
}

static void lobby_on_diagnose(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__DiagnoseReply reply = RINGPOST__V1__DIAGNOSE_REPLY__INIT;
	Ringpost__V1__Finding finding = RINGPOST__V1__FINDING__INIT, *list[] = {&finding};
	struct lobby *l = ctx;
	char *semicolon;

	finding.check = (char *)LOBBY_CONDITION;
	finding.severity = (char *)"error";
	finding.message = lobby_reason(l);
	semicolon = strrchr(finding.message, ';');
	if (semicolon) {
		*semicolon = '\0';
		finding.remedy = semicolon + 1 + strspn(semicolon + 1, " ");
	}
	reply.node = l->join->self.founder;
	reply.findings = list;
	reply.n_findings = 1;
	lobby_reply(call, &reply.base);
}

static void lobby_on_other(struct rp_grpc_call *call, void *ctx)
{
	rp_grpc_call_finish(
		call, RP_GRPC_UNAVAILABLE, lobby_reason_for(ctx, rp_grpc_call_conn(call)));
}

static void lobby_refuse_stranger(struct rp_grpc_call *call, void *ctx)
{
	if (!lobby_trusts(ctx, rp_grpc_call_conn(call)))
		lobby_on_other(call, ctx);
}

/* The caller is a member, which quotes the text in its own report about this peer. */
static void lobby_on_member_status(struct rp_grpc_call *call, void *ctx)
{
	if (rp_http_conn_is_on_peer_port(rp_grpc_call_conn(call)))
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"the node there has an empty data_dir, and waits to join");
	else
		lobby_on_other(call, ctx);
}

static const struct rp_grpc_call_ops *lobby_ops_of(const char *path)
{
	static const struct rp_grpc_call_ops other = {.on_start = lobby_on_other};
	static const struct {
		const char *path;
		struct rp_grpc_call_ops ops;
	} served[] = {
		{RAFT_PATH_JOIN, {.on_message = lobby_on_join}},
		{"/etcdserverpb.Maintenance/Status", {.on_start = lobby_on_member_status}},
		{LOBBY_ADMIN "Nodes",
			{.on_start = lobby_refuse_stranger, .on_message = lobby_on_nodes}},
		{LOBBY_ADMIN "Status",
			{.on_start = lobby_refuse_stranger, .on_message = lobby_on_status}},
		{LOBBY_ADMIN "Diagnose",
			{.on_start = lobby_refuse_stranger, .on_message = lobby_on_diagnose}},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(served); i++)
		if (strcmp(path, served[i].path) == 0)
			return &served[i].ops;
	return &other;
}

/* Registers every method, because clients treat an unknown method as a permanent error. */
static void lobby_add_methods(struct lobby *l)
{
	const ProtobufCServiceDescriptor *const *service;
	struct lobby_method *m;
	size_t count = 0;

	for (service = rp_proto_services; *service; service++)
		count += (*service)->n_methods;
	m = l->methods = rp_zalloc(count * sizeof(*m));
	for (service = rp_proto_services; *service; service++) {
		if (strcmp((*service)->name, "grpc.health.v1.Health") == 0)
			continue;
		for (unsigned i = 0; i < (*service)->n_methods; i++, m++) {
			snprintf(m->path, sizeof(m->path), "/%s/%s", (*service)->name,
				(*service)->methods[i].name);
			m->method = (struct rp_grpc_method){m->path, RP_GRPC_UNARY,
				lobby_ops_of(m->path), l, RAFT_JOIN_BYTES_MAX};
			RP_ASSERT(rp_grpc_server_add_methods(l->server, &m->method, 1) == 0);
		}
	}
}

/* ---- the listeners ---- */

/* Returns the number of the new listener, or -errno with a message in `error`. */
static int lobby_listen_on(struct lobby *l, const char *option, const struct rp_conf_endpoint *e,
	struct rp_tls_config *tls, char *error, size_t error_size)
{
	char address[300];
	int listener;

	if (e->is_unix)
		snprintf(address, sizeof(address), "unix:%s", e->host);
	else
		rp_conf_endpoint_format(e, address, sizeof(address));
	listener = rp_grpc_server_listen(l->server, address, e->tls ? tls : NULL, NULL);
	if (listener < 0)
		snprintf(error, error_size, "%s: cannot listen on %s: %s", option, address,
			strerror(-listener));
	return listener;
}

static int lobby_listen_for_admin(struct lobby *l, char *error, size_t error_size)
{
	struct rp_conf_endpoint e = {.is_unix = true};
	mode_t mask = umask(0007);
	int listener;

	snprintf(e.host, sizeof(e.host), "%.*s", (int)sizeof(e.host) - 1, l->conf->admin_socket);
	umask(mask | 0007);
	listener = lobby_listen_on(l, "admin_socket", &e, NULL, error, error_size);
	umask(mask);
	l->admin_listener = listener;
	return listener;
}

int lobby_listen(struct lobby *l, const struct control_tls_set *tls, const char *wildcard_host,
	char *error, size_t error_size)
{
	const struct rp_conf_list *urls = &l->conf->listen_client_urls;
	struct rp_conf_endpoint e;
	int rc = 0;

	for (unsigned i = 0; rc >= 0 && i < urls->count; i++) {
		rp_conf_endpoint_parse(urls->items[i], 2379, &e);
		rc = lobby_listen_on(l, "listen_client_urls", &e, tls->server, error, error_size);
	}
	if (rc >= 0 && l->conf->admin_socket[0] != '\0')
		rc = lobby_listen_for_admin(l, error, error_size);
	if (rc >= 0 && l->conf->metrics.listen[0] != '\0') {
		rp_conf_endpoint_parse(l->conf->metrics.listen, 0, &e);
		rc = lobby_listen_on(l, "metrics.listen", &e, NULL, error, error_size);
	}
	for (unsigned i = 0; rc >= 0 && rp_conf_peer_listener(l->conf, i, &e); i++) {
		if (strcmp(e.host, wildcard_host) == 0)
			e.host[0] = '\0';
		rc = lobby_listen_on(
			l, "listen_peer_urls", &e, tls->peer_server, error, error_size);
		if (rc >= 0)
			(void)rp_grpc_server_reserve_for_peers(l->server, rc);
	}
	return rc < 0 ? rc : 0;
}

struct lobby *lobby_create(
	struct rp_loop *loop, const struct rp_conf *conf, const struct rp_join *join)
{
	struct rp_grpc_server_config config = rp_grpc_server_config_default();
	struct lobby *l = rp_zalloc(sizeof(*l));

	*l = (struct lobby){loop, conf, join, rp_loop_now_ns(loop), .admin_listener = -1,
		.probes = {{"/livez", .on_request = lobby_on_livez, .ctx = l, .any_host = true},
			{"/readyz", .on_request = lobby_on_readyz, .ctx = l, .any_host = true},
			{"/health", .on_request = lobby_on_health, .ctx = l, .any_host = true}}};
	/* Members send a ping every links.heartbeat_ms. */
	config.http.client_ping_min_ns = 0;
	config.http.limits = control_limits_of(conf);
	l->server = rp_grpc_server_new(loop, &config);
	RP_ASSERT(l->server != NULL);
	control_limits_allow_browsers(l->server, conf);
	rp_grpc_server_turn_away(l->server, true);
	lobby_add_methods(l);
	l->health = rp_health_new(l->server);
	l->gateway = rp_gateway_new(l->server, rp_proto_services);
	RP_ASSERT(l->health && l->gateway);
	RP_ASSERT(rp_grpc_server_add_http(l->server, l->probes, RP_ARRAY_SIZE(l->probes)) == 0);
	return l;
}

void lobby_review(struct lobby *l)
{
	rp_grpc_server_turn_away(l->server, rp_join_sees_leader(l->join, rp_loop_now_ns(l->loop)));
}

void lobby_destroy(struct lobby *l)
{
	rp_grpc_server_destroy(l->server);
	rp_gateway_destroy(l->gateway);
	rp_health_destroy(l->health);
	free(l->methods);
	free(l);
}
