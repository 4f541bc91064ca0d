/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The JSON gateway: translates HTTP POST requests with JSON bodies into gRPC calls and back.
 *
 * A unary method returns one JSON object. A streaming method returns one line for each message,
 * either {"result": ...} or {"error": ...}. The body of a bidirectional method may contain several
 * JSON values, and each value becomes one request message. The formats are those of etcd's gateway.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <api/gateway/gateway.h>
#include <api/grpc/bridge.h>
#include <api/grpc/unpacker.h>

#include <api/gateway/json.h>

#define GATEWAY_TYPE "application/json"
#define LOGIN_PATH "auth/authenticate"
/* A request body may have this many values. The parser needs up to 250 bytes for each value. */
#define GATEWAY_VALUES_MAX 65536
#define TEXT_TOO_MANY_VALUES \
	"json: the body has more than 65536 values; send several smaller requests, or use gRPC"

/* This table maps the paths of etcd's gateway to gRPC methods. */
static const struct {
	const char *path, *method; /* `path` is relative to a prefix such as "/v3/". */
} gateway_paths[] = {
	{"kv/range", "etcdserverpb.KV/Range"},
	{"kv/put", "etcdserverpb.KV/Put"},
	{"kv/deleterange", "etcdserverpb.KV/DeleteRange"},
	{"kv/txn", "etcdserverpb.KV/Txn"},
	{"kv/compaction", "etcdserverpb.KV/Compact"},
	{"watch", "etcdserverpb.Watch/Watch"},
	{"lease/grant", "etcdserverpb.Lease/LeaseGrant"},
	{"lease/revoke", "etcdserverpb.Lease/LeaseRevoke"},
	{"kv/lease/revoke", "etcdserverpb.Lease/LeaseRevoke"},
	{"lease/keepalive", "etcdserverpb.Lease/LeaseKeepAlive"},
	{"lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"},
	{"kv/lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"},
	{"lease/leases", "etcdserverpb.Lease/LeaseLeases"},
	{"kv/lease/leases", "etcdserverpb.Lease/LeaseLeases"},
	{"cluster/member/add", "etcdserverpb.Cluster/MemberAdd"},
	{"cluster/member/remove", "etcdserverpb.Cluster/MemberRemove"},
	{"cluster/member/update", "etcdserverpb.Cluster/MemberUpdate"},
	{"cluster/member/list", "etcdserverpb.Cluster/MemberList"},
	{"cluster/member/promote", "etcdserverpb.Cluster/MemberPromote"},
	{"maintenance/alarm", "etcdserverpb.Maintenance/Alarm"},
	{"maintenance/status", "etcdserverpb.Maintenance/Status"},
	{"maintenance/defragment", "etcdserverpb.Maintenance/Defragment"},
	/* etcd 3.4 and 3.5 serve HashKV under the first path, and etcd 3.6 under the second. */
	{"maintenance/hash", "etcdserverpb.Maintenance/HashKV"},
	{"maintenance/hashkv", "etcdserverpb.Maintenance/HashKV"},
	{"maintenance/snapshot", "etcdserverpb.Maintenance/Snapshot"},
	{"maintenance/transfer-leadership", "etcdserverpb.Maintenance/MoveLeader"},
	{"maintenance/downgrade", "etcdserverpb.Maintenance/Downgrade"},
	{"auth/enable", "etcdserverpb.Auth/AuthEnable"},
	{"auth/disable", "etcdserverpb.Auth/AuthDisable"},
	{"auth/status", "etcdserverpb.Auth/AuthStatus"},
	{LOGIN_PATH, "etcdserverpb.Auth/Authenticate"},
	{"auth/user/add", "etcdserverpb.Auth/UserAdd"},
	{"auth/user/get", "etcdserverpb.Auth/UserGet"},
	{"auth/user/list", "etcdserverpb.Auth/UserList"},
	{"auth/user/delete", "etcdserverpb.Auth/UserDelete"},
	{"auth/user/changepw", "etcdserverpb.Auth/UserChangePassword"},
	{"auth/user/grant", "etcdserverpb.Auth/UserGrantRole"},
	{"auth/user/revoke", "etcdserverpb.Auth/UserRevokeRole"},
	{"auth/role/add", "etcdserverpb.Auth/RoleAdd"},
	{"auth/role/get", "etcdserverpb.Auth/RoleGet"},
	{"auth/role/list", "etcdserverpb.Auth/RoleList"},
	{"auth/role/delete", "etcdserverpb.Auth/RoleDelete"},
	{"auth/role/grant", "etcdserverpb.Auth/RoleGrantPermission"},
	{"auth/role/revoke", "etcdserverpb.Auth/RoleRevokePermission"},
	{"lock/lock", "v3lockpb.Lock/Lock"},
	{"lock/unlock", "v3lockpb.Lock/Unlock"},
	{"election/campaign", "v3electionpb.Election/Campaign"},
	{"election/proclaim", "v3electionpb.Election/Proclaim"},
	{"election/leader", "v3electionpb.Election/Leader"},
	{"election/observe", "v3electionpb.Election/Observe"},
	{"election/resign", "v3electionpb.Election/Resign"},
};

/* Older clients use the prefixes from the API's alpha and beta versions. */
static const char *const gateway_prefixes[] = {"/v3/", "/v3beta/", "/v3alpha/"};

/* The method and the message types behind one path. */
struct gateway_route {
	const char *path;		     /* The path is relative to the handler's prefix. */
	const struct rp_grpc_method *method; /* This is NULL if the server lacks the method. */
	const ProtobufCMessageDescriptor *input, *output;
	const struct rp_gateway_json_style *style;
};

struct rp_gateway {
	struct rp_grpc_server *server;
	struct rp_http_handler handlers[RP_ARRAY_SIZE(gateway_prefixes)];
	size_t handler_count, route_count;
	struct gateway_route routes[];
};

/* The state of one request. The struct is freed when both the request and the call have ended. */
struct gateway_call {
	const struct gateway_route *route;
	struct rp_http_request *request;  /* NULL after the response ended or the client left. */
	struct rp_grpc_call *call;	  /* NULL after the gRPC call ended. */
	struct rp_grpc_response response; /* The JSON response of a unary method. */
	/* The request messages that have not been sent yet, each after its length as a size_t. */
	struct rp_bytebuf requests;
	const char *fault;  /* Why the body cannot be converted beyond those messages, or NULL. */
	bool streams;	    /* The method returns a stream of messages. */
	bool begun;	    /* The response's headers have been sent. */
	bool requests_done; /* All request messages have been sent. */
	bool busy;	    /* A function that uses this struct is on the stack. */
};

/* ---- responses ---- */

/*
 * Formats an error in the unary or the streaming format. Returns JSON text that the caller frees,
 * or NULL if memory runs out.
 */
static char *error_text(bool streams, enum rp_grpc_code code, const char *text)
{
	int status = rp_grpc_code_to_http(code);
	json_t *message = json_string(text), *error;
	char *out;

	/* An error text can quote bytes from the client, which may not be valid UTF-8. */
	if (!message)
		message = json_string(rp_grpc_code_name(code));
	error = streams ? json_pack("{s:{s:i,s:i,s:O,s:s}}", "error", "grpc_code", (int)code,
				  "http_code", status, "message", message, "http_status",
				  rp_http_reason(status))
			: json_pack("{s:O,s:O,s:i}", "error", message, "message", message, "code",
				  (int)code);
	out = error ? json_dumps(error, JSON_COMPACT) : NULL;
	json_decref(error);
	json_decref(message);
	return out;
}

static void reply_error(
	struct rp_http_request *request, bool streams, enum rp_grpc_code code, const char *text)
{
	char *body = error_text(streams, code, text);

	rp_http_reply(request, rp_grpc_code_to_http(code), GATEWAY_TYPE, body ? body : "{}",
		body ? strlen(body) : 2);
	free(body);
}

static void reply_plain(struct rp_http_request *request, int status)
{
	char text[64];
	int n = snprintf(text, sizeof(text), "%s\n", rp_http_reason(status));

	rp_http_reply(request, status, "text/plain; charset=utf-8", text, (size_t)n);
}

/* Frees the state, unless the request, the call or a function on the stack still uses the state. */
static void call_free(struct gateway_call *g)
{
	if (g->busy || g->request || g->call)
		return;
	rp_grpc_response_clear(&g->response);
	rp_bytebuf_free(&g->requests);
	free(g);
}

/* A response message whose conversion to JSON is in progress. */
struct converter {
	struct rp_gateway_json_writer *writer;
	struct rp_bytebuf text;
};

static void converter_free(void *ctx)
{
	struct converter *c = ctx;

	rp_gateway_json_writer_free(c->writer);
	rp_bytebuf_free(&c->text);
	free(c);
}

/* Starts the conversion of a response message. Returns false if memory runs out. */
static bool converter_start(const struct gateway_call *g, struct rp_grpc_response *r)
{
	static const char result[] = "{\"result\":";
	/*
	 * Streams have no limit, because the service cannot predict the JSON size and would retry
	 * forever.
	 */
	size_t bytes_max = g->streams ? SIZE_MAX : rp_grpc_call_response_bytes_max(g->call);
	struct converter *c = calloc(1, sizeof(*c));

	if (!c)
		return false;
	if (g->streams)
		rp_gateway_append(&c->text, result, strlen(result));
	c->writer = rp_gateway_json_writer_new(
		&c->text, g->route->output, r->data, r->length, g->route->style, bytes_max);
	if (!c->writer) {
		converter_free(c);
		return false;
	}
	r->converter = c;
	r->converter_free = converter_free;
	return true;
}

/* Converts a response message to JSON for one slice. The message of a stream becomes a line. */
static int on_convert(void *ctx, struct rp_grpc_response *r, int64_t *work)
{
	struct gateway_call *g = ctx;
	struct rp_bytebuf text;
	struct converter *c;
	int error;

	if (!r->converter && !converter_start(g, r))
		return -ENOMEM;
	c = r->converter;
	error = rp_gateway_json_writer_step(c->writer, work);
	if (error < 0)
		return error;
	if (g->streams)
		rp_gateway_append(&c->text, "}\n", 2);
	if (c->text.bad)
		return -ENOMEM;
	text = c->text;
	c->text = (struct rp_bytebuf){0};
	rp_grpc_response_replace(r, RP_GRPC_JSON, text.data, text.length);
	return 0;
}

static void stream_begin(struct gateway_call *g)
{
	if (!g->begun)
		rp_http_begin(g->request, 200, GATEWAY_TYPE);
	g->begun = true;
}

/* Sends the line of a stream at once. A unary call keeps its response until on_finish(). */
static int on_response(void *ctx, struct rp_grpc_response *r, uint64_t cookie)
{
	struct gateway_call *g = ctx;
	int error = 0;

	if (g->streams) {
		stream_begin(g);
		error = rp_http_write_take(g->request, r->data, r->length, cookie);
	} else {
		rp_grpc_response_clear(&g->response);
		g->response = *r;
	}
	if (error != -ENOBUFS)
		r->data = NULL;
	return error;
}

/* Ends a streamed response. An error sets the HTTP status only if no line has been sent yet. */
static void finish_stream(struct gateway_call *g, enum rp_grpc_code code, const char *text)
{
	struct rp_http_request *request = g->request;
	struct rp_bytebuf line = {0};
	char *error = NULL;

	if (code != RP_GRPC_OK && !g->begun) {
		reply_error(request, true, code, text);
		return;
	}
	stream_begin(g);
	if (code != RP_GRPC_OK)
		error = error_text(true, code, text);
	if (error) {
		rp_gateway_append(&line, error, strlen(error));
		rp_gateway_append(&line, "\n", 1);
	}
	if (!line.bad)
		(void)rp_http_write(request, line.data, line.length, 0);
	rp_bytebuf_free(&line);
	free(error);
	rp_http_end(request);
}

static void finish_unary(struct gateway_call *g)
{
	rp_http_reply_take(g->request, 200, GATEWAY_TYPE, g->response.data, g->response.length);
	g->response.data = NULL;
}

static void on_finish(void *ctx, enum rp_grpc_code code, const char *text)
{
	struct gateway_call *g = ctx;

	g->call = NULL;
	if (g->streams)
		finish_stream(g, code, text);
	else if (code != RP_GRPC_OK)
		reply_error(g->request, false, code, text);
	else if (g->response.length > 0)
		finish_unary(g);
	else
		rp_http_reply(g->request, 200, GATEWAY_TYPE, "{}", 2);
	g->request = NULL;
	call_free(g);
}

/* ---- requests ---- */

/* Cancels the call and responds with INVALID_ARGUMENT, because the body cannot be converted. */
static void call_refuse(struct gateway_call *g, const char *why)
{
	struct rp_grpc_call *call = g->call;

	g->call = NULL;
	rp_grpc_bridge_cancel(call);
	on_finish(g, RP_GRPC_INVALID_ARGUMENT, why);
}

/* Returns whether JSON text has more values than the gateway parses. */
static bool has_too_many_values(const char *text, size_t length)
{
	size_t count = 0;
	bool quoted = false;

	for (size_t i = 0; length > GATEWAY_VALUES_MAX && i < length; i++) {
		if (text[i] == '"')
			quoted = !quoted;
		else if (quoted)
			i += text[i] == '\\';
		else
			count += text[i] == ',' || text[i] == '{' || text[i] == '[';
	}
	return count > GATEWAY_VALUES_MAX;
}

/*
 * Parses the next JSON value of a body, and advances the body. Returns NULL at the end, or NULL
 * with `*why` set on an error.
 */
static json_t *next_value(struct rp_span *body, const char **why)
{
	json_error_t error;
	json_t *json;

	while (body->length > 0 && strchr(" \t\r\n", body->data[0])) {
		body->data++;
		body->length--;
	}
	if (body->length == 0)
		return NULL;
	json = json_loadb((const char *)body->data, body->length,
		JSON_DISABLE_EOF_CHECK | JSON_DECODE_ANY | JSON_ALLOW_NUL, &error);
	if (!json) {
		*why = "json: the request body is not valid JSON";
		return NULL;
	}
	body->data += error.position;
	body->length -= (size_t)error.position;
	return json;
}

/* rp_gateway_json_in() or rp_gateway_json_in_escaped(). */
typedef typeof(rp_gateway_json_in) json_in_fn;

/* Appends the message for a JSON value to gateway_call.requests, or sets `out->why`. */
static void append_request(struct rp_grpc_unpacked *out, const ProtobufCMessageDescriptor *type,
	const json_t *json, json_in_fn *json_in)
{
	size_t start = out->bytes.length, length = 0;

	rp_gateway_append(&out->bytes, &length, sizeof(length));
	if (!json_in(&out->bytes, type, json, &out->why) || out->bytes.bad) {
		out->why = out->why ?: "out of memory";
		out->bytes.length = start;
		return;
	}
	length = out->bytes.length - start - sizeof(length);
	memcpy(out->bytes.data + start, &length, sizeof(length));
}

/* Converts the values of a body, up to the first fault. Any thread may call the function. */
static void convert_values(const struct rp_grpc_unpack_request *request,
	struct rp_grpc_unpacked *out, json_in_fn *json_in)
{
	struct rp_span body = request->input;
	size_t count = 0;

	if (has_too_many_values((const char *)body.data, body.length))
		out->why = TEXT_TOO_MANY_VALUES;
	for (; count < request->limit && !out->why; count++) {
		json_t *json = next_value(&body, &out->why);

		if (!json)
			break;
		if (count == GATEWAY_VALUES_MAX)
			out->why = TEXT_TOO_MANY_VALUES;
		else
			append_request(out, request->format, json, json_in);
		json_decref(json);
	}
	/*
	 * An empty body is one empty request, as in etcd. A bidirectional call then gets no
	 * message.
	 */
	if (count == 0 && request->limit == 1 && !out->why)
		append_request(out, request->format, json_null(), json_in);
}

static void convert_body(const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out)
{
	convert_values(request, out, rp_gateway_json_in);
}

static void convert_escaped_body(
	const struct rp_grpc_unpack_request *request, struct rp_grpc_unpacked *out)
{
	convert_values(request, out, rp_gateway_json_in_escaped);
}

/* Passes the next request message to the service. Returns false if no further message follows. */
static bool send_next_request(struct gateway_call *g)
{
	struct rp_span rest = rp_bytebuf_span(&g->requests);
	size_t length;

	if (rest.length == 0) {
		if (g->fault)
			call_refuse(g, g->fault);
		return false;
	}
	memcpy(&length, rest.data, sizeof(length));
	rp_grpc_bridge_message(g->call, rest.data + sizeof(length), length);
	rp_bytebuf_consume(&g->requests, sizeof(length) + length);
	return g->call && g->route->method->kind == RP_GRPC_BIDI;
}

/* Frees the messages, and ends the stream of requests. */
static void end_requests(struct gateway_call *g)
{
	if (g->call)
		rp_grpc_call_charge(g->call, -(ssize_t)g->requests.capacity);
	rp_bytebuf_free(&g->requests);
	if (g->call)
		rp_grpc_bridge_half_close(g->call);
}

/* Passes request messages to the service until the body ends or the service pauses reading. */
static void send_requests(void *ctx)
{
	struct gateway_call *g = ctx;

	g->busy = true;
	while (g->call && !g->requests_done && !rp_grpc_bridge_paused(g->call)) {
		g->requests_done = !send_next_request(g);
		if (g->requests_done)
			end_requests(g);
	}
	g->busy = false;
	call_free(g);
}

static void on_converted(void *ctx, struct rp_grpc_unpacked *result)
{
	struct gateway_call *g = ctx;

	g->requests = result->bytes;
	g->fault = result->why;
	rp_grpc_call_charge(g->call, (ssize_t)g->requests.capacity);
	send_requests(g);
}

/* Converts a small body at once, and a large one on another thread. May free `g`. */
static void convert_and_send(struct gateway_call *g, struct rp_span body)
{
	const bool is_escaped = g->route->style && g->route->style->escape_reversibly;
	const struct rp_grpc_unpack_request request = {
		.run = is_escaped ? convert_escaped_body : convert_body,
		.done = on_converted,
		.ctx = g,
		.input = body,
		.format = g->route->input,
		.limit = g->route->method->kind == RP_GRPC_BIDI ? SIZE_MAX : 1};
	struct rp_grpc_unpacked result = {0};

	if (body.length <= RP_GRPC_UNPACK_INLINE_BYTES) {
		request.run(&request, &result);
	} else if (rp_grpc_unpack(g->call, &request) < 0) {
		result.why = "out of memory";
	} else {
		g->busy = false;
		return;
	}
	on_converted(g, &result);
}

static const struct rp_grpc_bridge_ops bridge_ops = {
	.convert = on_convert,
	.message = on_response,
	.finish = on_finish,
	.resumed = send_requests,
};

static const struct gateway_route *route_of(const struct rp_gateway *gateway, const char *path)
{
	for (size_t h = 0; h < gateway->handler_count; h++) {
		const char *prefix = gateway->handlers[h].path;

		if (strncmp(path, prefix, strlen(prefix)) != 0)
			continue;
		for (size_t i = 0; i < gateway->route_count; i++)
			if (strcmp(path + strlen(prefix), gateway->routes[i].path) == 0)
				return &gateway->routes[i];
	}
	return NULL;
}

static void call_begin(struct gateway_call *g)
{
	struct rp_span body;

	body.data = rp_http_body(g->request, &body.length);
	g->busy = true;
	g->call = rp_grpc_bridge_open(g->request, g->route->method, &bridge_ops, g);
	if (g->call && rp_grpc_bridge_admit(g->call, body.length)) {
		convert_and_send(g, body);
		return;
	}
	g->busy = false;
	if (g->request && errno == EINVAL)
		on_finish(g, RP_GRPC_INVALID_ARGUMENT, "invalid grpc-timeout");
	else if (g->request)
		on_finish(g, RP_GRPC_RESOURCE_EXHAUSTED, "out of memory");
	else
		call_free(g);
}

static void call_open(struct rp_http_request *request, const struct gateway_route *route)
{
	struct gateway_call *g = calloc(1, sizeof(*g));

	if (!g) {
		reply_error(request, false, RP_GRPC_RESOURCE_EXHAUSTED, "out of memory");
		return;
	}
	g->route = route;
	g->request = request;
	g->streams =
		route->method->kind == RP_GRPC_SERVER_STREAM || route->method->kind == RP_GRPC_BIDI;
	rp_http_set_user(request, g);
	/* A login has no use without its response, so a client that has hung up costs no hash. */
	if (g->streams || strcmp(route->path, LOGIN_PATH) == 0)
		rp_http_set_endless(request);
	call_begin(g);
}

static void on_request(struct rp_http_request *request, void *ctx)
{
	struct rp_gateway *gateway = ctx;
	const struct gateway_route *route = route_of(gateway, rp_http_path(request));

	if (!route)
		reply_plain(request, 404);
	else if (strcmp(rp_http_method(request), "POST") != 0)
		reply_plain(request, 405);
	else if (!route->method)
		reply_error(request, false, RP_GRPC_UNIMPLEMENTED,
			"this node does not implement the method");
	else
		call_open(request, route);
}

static void on_cancel(struct rp_http_request *request, void *ctx)
{
	struct gateway_call *g = rp_http_user(request);
	struct rp_grpc_call *call = g->call;

	g->request = NULL;
	g->call = NULL;
	if (call)
		rp_grpc_bridge_cancel(call);
	call_free(g);
}

static void on_space(struct rp_http_request *request, void *ctx)
{
	struct gateway_call *g = rp_http_user(request);

	if (g->call)
		rp_grpc_bridge_space(g->call);
}

static void on_written(struct rp_http_request *request, uint64_t cookie, void *ctx)
{
	struct gateway_call *g = rp_http_user(request);

	if (g->call)
		rp_grpc_bridge_written(g->call, cookie);
}

/* ---- creation ---- */

/* Looks up the message types and the server's handler for `method`, given as "service/method". */
static void route_fill(struct rp_gateway *gateway, struct gateway_route *route, const char *method,
	const ProtobufCServiceDescriptor *const *services)
{
	const char *slash = strchr(method, '/');
	char path[128];

	snprintf(path, sizeof(path), "/%s", method);
	for (; *services; services++) {
		const ProtobufCServiceDescriptor *s = *services;
		const ProtobufCMethodDescriptor *m;

		if (strlen(s->name) != (size_t)(slash - method) ||
			memcmp(s->name, method, strlen(s->name)) != 0)
			continue;
		m = protobuf_c_service_descriptor_get_method_by_name(s, slash + 1);
		if (!m)
			return;
		route->input = m->input;
		route->output = m->output;
		route->method = rp_grpc_server_find(gateway->server, path);
	}
}

static struct rp_gateway *gateway_alloc(struct rp_grpc_server *server, size_t route_count)
{
	struct rp_gateway *gateway =
		calloc(1, sizeof(*gateway) + route_count * sizeof(gateway->routes[0]));

	if (gateway) {
		gateway->server = server;
		gateway->route_count = route_count;
	}
	return gateway;
}

/* Registers a handler for each prefix. Frees the gateway and returns NULL on failure. */
static struct rp_gateway *gateway_serve(struct rp_gateway *gateway, const char *const *prefixes,
	size_t count, const struct rp_http_field *headers)
{
	int error;

	gateway->handler_count = count;
	for (size_t i = 0; i < count; i++)
		gateway->handlers[i] = (struct rp_http_handler){
			.path = prefixes[i],
			.on_request = on_request,
			.on_cancel = on_cancel,
			.on_space = on_space,
			.on_written = on_written,
			.ctx = gateway,
			.headers = headers,
		};
	error = rp_grpc_server_add_http(gateway->server, gateway->handlers, count);
	if (error == 0)
		return gateway;
	free(gateway);
	errno = -error;
	return NULL;
}

struct rp_gateway *rp_gateway_new(
	struct rp_grpc_server *server, const ProtobufCServiceDescriptor *const *services)
{
	struct rp_gateway *gateway = gateway_alloc(server, RP_ARRAY_SIZE(gateway_paths));

	if (!gateway)
		return NULL;
	for (size_t i = 0; i < RP_ARRAY_SIZE(gateway_paths); i++) {
		gateway->routes[i].path = gateway_paths[i].path;
		route_fill(gateway, &gateway->routes[i], gateway_paths[i].method, services);
	}
	return gateway_serve(gateway, gateway_prefixes, RP_ARRAY_SIZE(gateway_prefixes), NULL);
}

struct rp_gateway *rp_gateway_new_for(
	struct rp_grpc_server *server, const struct rp_gateway_service *service)
{
	const ProtobufCServiceDescriptor *const services[] = {service->service, NULL};
	struct rp_gateway *gateway;
	size_t count = 0;

	while (service->methods[count])
		count++;
	gateway = gateway_alloc(server, count);
	if (!gateway)
		return NULL;
	for (size_t i = 0; i < count; i++) {
		char method[120];

		snprintf(method, sizeof(method), "%s/%s", service->service->name,
			service->methods[i]);
		gateway->routes[i].path = service->methods[i];
		gateway->routes[i].style = service->style;
		route_fill(gateway, &gateway->routes[i], method, services);
	}
	return gateway_serve(gateway, &service->prefix, 1, service->headers);
}

void rp_gateway_destroy(struct rp_gateway *gateway)
{
	free(gateway);
}
