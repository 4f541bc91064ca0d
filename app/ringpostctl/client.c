/* SPDX-License-Identifier: Apache-2.0 */

/* The connection to the node, the login, and blocking unary calls; see client.h. */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <etcdserverpb/auth.pb-c.h>

#include <base/tls/tls.h>
#include <base/util/alloc.h>
#include <base/util/ca_file.h>
#include <base/util/node_name.h>
#include <base/util/units.h>
#include <api/http/credentials.h>

#include "client.h"

#define TIMEOUT_NS (5 * RP_NS_PER_S)
/** A call that the node has aborted is repeated for about ten seconds. */
#define ABORTED_RETRIES 100
#define ABORTED_PAUSE_NS (100 * RP_NS_PER_MS)
/* This exceeds the 10 s for which a busy node keeps a connection that waits for its handshake. */
#define PATIENT_TIMEOUT_NS (12 * RP_NS_PER_S)
#define PING_INTERVAL_NS (2 * RP_NS_PER_S)
/* A consumer of a frozen node must resume at another node before the dispatcher gives it up. */
#define PING_TIMEOUT_NS (4 * RP_NS_PER_S)
#define PATIENT_PING_TIMEOUT_NS (10 * RP_NS_PER_S)

static void on_state(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
	const char *reason, void *ctx)
{
	struct client *c = ctx;

	c->ready = state == RP_GRPC_CHANNEL_READY;
	c->lost = state == RP_GRPC_CHANNEL_LOST;
	snprintf(c->reason, sizeof(c->reason), "%s", reason ? reason : "");
}

static void on_response(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct response *a = ctx;

	a->done = true;
	a->failed = code != RP_GRPC_OK;
	a->code = code;
	snprintf(a->text, sizeof(a->text), "%s: %s", rp_grpc_code_name(code), ESCAPED(message));
	if (a->failed)
		return;
	a->data = malloc(length + 1);
	if (!a->data)
		abort();
	memcpy(a->data, data, length);
	a->length = length;
}

bool is_temporary(enum rp_grpc_code code)
{
	return code == RP_GRPC_UNAVAILABLE || code == RP_GRPC_CANCELLED ||
	       code == RP_GRPC_DEADLINE_EXCEEDED;
}

bool needs_login(const char *error)
{
	/* A token expires, and any change of users or roles makes a JWT invalid. */
	return strstr(error, "invalid auth token") || strstr(error, "auth store is old");
}

bool is_too_large(const char *error)
{
	return strstr(error, "too large") || strstr(error, "larger than max");
}

static bool lacks_user(const char *error)
{
	return strstr(error, "user name is empty") != NULL;
}

static bool lacks_login(const char *error)
{
	return lacks_user(error) || needs_login(error);
}

const char *login_hint(const char *error)
{
	return lacks_user(error) ? "; auth is on, so give --user" : "";
}

struct rp_grpc_client_call *call_start(struct client *c, const char *path,
	const ProtobufCMessage *request, uint64_t deadline_ns, rp_grpc_unary_fn done, void *ctx)
{
	struct rp_grpc_client_call *rpc;
	struct rp_grpc_header headers[5];
	size_t header_count = 0;
	char node[24];
	size_t length = protobuf_c_message_get_packed_size(request);
	uint8_t *data = malloc(length + 1);

	if (!data)
		abort();
	protobuf_c_message_pack(request, data);
	snprintf(node, sizeof(node), "%" RP_PRI_NODE, c->node);
	if (c->token)
		headers[header_count++] = (struct rp_grpc_header){"token", c->token};
	if (c->node)
		headers[header_count++] = (struct rp_grpc_header){"ringpost-node", node};
	if (c->restores)
		headers[header_count++] = (struct rp_grpc_header){"ringpost-restore", "1"};
	if (c->acts_as_root)
		headers[header_count++] = (struct rp_grpc_header){"ringpost-as-root", "1"};
	if (c->accepts_loss)
		headers[header_count++] = (struct rp_grpc_header){"ringpost-accept-loss", "1"};
	rpc = rp_grpc_channel_unary(
		c->channel, path, headers, header_count, deadline_ns, data, length, done, ctx);
	if (!rpc)
		abort();
	free(data);
	return rpc;
}

/* Returns the default time for connecting to an endpoint, and that for logging in. */
static uint64_t admission_timeout_ns(const struct client *c)
{
	return outage_is_patient(&c->outage, c->endpoint_count) ? PATIENT_TIMEOUT_NS : TIMEOUT_NS;
}

/* Makes a call that fails only after `timeout_ns` in which no request or response has advanced. */
static void call_while_advancing(struct client *c, const char *path,
	const ProtobufCMessage *request, uint64_t timeout_ns, struct response *a)
{
	struct rp_grpc_client_call *call = call_start(c, path, request, RP_NEVER, on_response, a);
	uint64_t start_ns = rp_loop_clock_ns();

	while (!a->done) {
		uint64_t end_ns =
			RP_MAX(start_ns, rp_grpc_channel_progress_ns(c->channel)) + timeout_ns;
		uint64_t now_ns = rp_loop_clock_ns();

		if (now_ns >= end_ns) {
			rp_grpc_client_call_cancel(call);
			on_response(
				a, RP_GRPC_DEADLINE_EXCEEDED, "context deadline exceeded", NULL, 0);
			return;
		}
		rp_loop_run_once(c->loop, end_ns - now_ns);
	}
}

/* Makes a call and waits for the response, without printing anything. */
static void call_once(struct client *c, const char *path, const ProtobufCMessage *request,
	uint64_t default_timeout_ns, struct response *a)
{
	uint64_t timeout_ns = c->options->command_timeout_ns ?: c->timeout_ns ?: default_timeout_ns;

	*a = (struct response){0};
	/* These calls carry bodies and results, which take long on a slow network. */
	if (!c->options->command_timeout_ns && strstr(path, "/etcdserverpb.KV/")) {
		call_while_advancing(c, path, request, timeout_ns, a);
		return;
	}
	/* The loop time is stale if the command has waited for standard input. */
	call_start(c, path, request, rp_loop_clock_ns() + timeout_ns, on_response, a);
	while (!a->done && rp_loop_run_once(c->loop, TIMEOUT_NS) >= 0)
		;
}

void client_login(struct client *c, struct response *a)
{
	Etcdserverpb__AuthenticateRequest request = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
	Etcdserverpb__AuthenticateResponse *response = NULL;

	free(c->token);
	c->token = NULL;
	request.name = c->user;
	request.password = c->password;
	call_once(c, "/etcdserverpb.Auth/Authenticate", &request.base, admission_timeout_ns(c), a);
	if (!a->failed)
		response = etcdserverpb__authenticate_response__unpack(NULL, a->length, a->data);
	free(a->data);
	if (response) {
		c->token = strdup(response->token);
		etcdserverpb__authenticate_response__free_unpacked(response, NULL);
	}
	c->logged_in = c->token || strstr(a->text, "authentication is not enabled");
	a->failed = !c->logged_in;
	a->data = NULL;
}

/* Logs in. Returns 0, or 1 after printing the failure. */
static int login(struct client *c)
{
	struct response a;

	client_login(c, &a);
	if (a.failed)
		fprintf(stderr, "ringpostctl: cannot log in as %s: %s\n", c->user, a.text);
	return a.failed ? 1 : 0;
}

/* Loads the TLS configuration on first use. Returns 0 or 2. */
static int tls_load(struct client *c, const char *address)
{
	const struct options *o = c->options;
	const char *system_ca = rp_system_ca_file();
	struct rp_http_tls_files files = {
		.ca = o->cacert, .cert = o->cert, .key = o->key, .skip_verify = o->skip_verify};
	char error[256];

	if (!o->cacert && !o->skip_verify) {
		if (!system_ca)
			return bad_usage(
				"TLS to %s needs --cacert FILE, because this host has no CA certificates",
				address);
		if (access(system_ca, R_OK) != 0)
			return bad_usage("TLS to %s needs --cacert FILE, because %s is unreadable",
				address, system_ca);
		files.ca = system_ca;
	}
	if (!c->tls)
		c->tls = rp_http_tls_client(&files, error, sizeof(error));
	return c->tls ? 0 : bad_usage("%s", error);
}

static bool skip_prefix(char **text, const char *prefix)
{
	bool found = strncmp(*text, prefix, strlen(prefix)) == 0;

	*text += found ? strlen(prefix) : 0;
	return found;
}

/*
 * Parses an item of --endpoints, which the function modifies. As in etcdctl, an endpoint without a
 * scheme uses TLS if there is a TLS option. Returns 0 or 2.
 */
static int endpoint_parse(struct client *c, char *text, struct endpoint *endpoint)
{
	const struct options *o = c->options;
	bool tls = o->cacert || o->cert || o->key || o->skip_verify;

	if (strncmp(text, "unix://", 7) == 0)
		memmove(text + 5, text + 7, strlen(text + 7) + 1);
	if (skip_prefix(&text, "https://")) {
		tls = true;
	} else if (skip_prefix(&text, "http://") || strncmp(text, "unix:", 5) == 0) {
		if (o->tls_flag)
			return bad_usage(
				"the TLS options need an endpoint of the form https://host:port");
		tls = false;
	}
	/* etcdctl accepts a URL that ends with a slash. */
	if (text[0] && strncmp(text, "unix:", 5) != 0 && text[strlen(text) - 1] == '/')
		text[strlen(text) - 1] = '\0';
	if (tls && tls_load(c, text) != 0)
		return 2;
	*endpoint = (struct endpoint){text, tls ? c->tls : NULL};
	return 0;
}

/* Starts to connect to the next endpoint. Returns 0 or 2. */
static int endpoint_next(struct client *c)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();
	const struct options *o = c->options;

	c->current_endpoint = c->next_endpoint;
	c->next_endpoint++;
	c->endpoint = c->endpoints[c->current_endpoint].address;
	config.tls = c->endpoints[c->current_endpoint].tls;
	config.on_state = on_state;
	config.ctx = c;
	/* The largest request, or a delivery of the largest job in base64, must fit. */
	config.message_bytes_max = config.out_bytes_max = 256u << 20;
	config.connect_timeout_ns = o->dial_timeout_ns ?: admission_timeout_ns(c);
	if (c->fails_over) {
		config.ping_interval_ns = PING_INTERVAL_NS;
		config.ping_timeout_ns =
			c->endpoint_count > 1 ? PING_TIMEOUT_NS : PATIENT_PING_TIMEOUT_NS;
	}
	rp_grpc_channel_destroy(c->channel);
	c->ready = c->lost = c->has_asked_identity = false;
	c->channel = rp_grpc_channel_new(c->loop, c->endpoint, &config);
	if (!c->channel)
		return bad_usage(
			"\"%s\" is not an address; give host:port or unix:/path", c->endpoint);
	rp_grpc_channel_connect(c->channel);
	return 0;
}

/*
 * Decides once whether to keep a new connection. Returns true if its node is not ready although
 * another endpoint is ready. That endpoint is then the next one.
 */
static bool choose_better_endpoint(struct client *c)
{
	if (c->has_chosen || c->endpoint_count == 1)
		return false;
	c->has_chosen = true;
	if (probe_channel(c->loop, c->channel) != PROBE_NOT_READY)
		return false;
	for (uint32_t i = 1; i < c->endpoint_count; i++) {
		uint32_t other = (c->current_endpoint + i) % c->endpoint_count;

		if (probe_endpoint(c->loop, &c->endpoints[other]) == PROBE_READY) {
			c->next_endpoint = other;
			return true;
		}
	}
	return false;
}

/*
 * Treats a new connection as lost if its server is etcd, which has the same default port. etcd
 * would confirm every put of a message, and would leave every consumer silent.
 */
static void refuse_etcd(struct client *c)
{
	bool is_etcd;

	if (!c->ready || c->has_asked_identity)
		return;
	c->has_asked_identity = true;
	is_etcd = probe_finds_etcd(c->loop, c->channel);
	if (!is_etcd)
		return;
	c->ready = false;
	c->lost = true;
	/* A command that fails over returns to the endpoint again and again. */
	if (c->etcd_endpoint != c->endpoint)
		fprintf(stderr,
			"ringpostctl: reached etcd or another gRPC server at %s instead of Ringpost; stop that server and start ringpostd, or give the node's address with --endpoints\n",
			c->endpoint);
	c->etcd_endpoint = c->endpoint;
}

static void report_unreachable(const struct client *c)
{
	const char *remedy = "check that the node is running, or give --endpoints";

	/* refuse_etcd() has given the reason. */
	if (c->etcd_endpoint == c->endpoint)
		return;
	if (c->next_endpoint < c->endpoint_count)
		remedy = "trying the next endpoint";
	else if (c->tls)
		remedy =
			"check that the node is running with TLS, and check --endpoints and --cacert";
	fprintf(stderr, "ringpostctl: cannot reach the node at %s: %s; %s\n", c->endpoint,
		c->reason, remedy);
}

int client_connect(struct client *c)
{
	for (;;) {
		bool has_better;

		while (!c->ready && !c->lost && rp_loop_run_once(c->loop, TIMEOUT_NS) >= 0)
			;
		refuse_etcd(c);
		has_better = c->ready && choose_better_endpoint(c);
		if (has_better)
			fprintf(stderr, "ringpostctl: the node at %s is not ready; using %s\n",
				c->endpoint, c->endpoints[c->next_endpoint].address);
		else if (c->ready)
			break;
		else
			report_unreachable(c);
		if (c->next_endpoint == c->endpoint_count || endpoint_next(c) != 0)
			return 1;
	}
	/* Most commands must not continue on another node after a lost connection. */
	if (!c->fails_over)
		c->next_endpoint = c->endpoint_count;
	return c->user && !c->logged_in ? login(c) : 0;
}

void call_silently(
	struct client *c, const char *path, const ProtobufCMessage *request, struct response *a)
{
	call_once(c, path, request, TIMEOUT_NS, a);
	if (c->token && needs_login(a->text) && login(c) == 0)
		call_once(c, path, request, TIMEOUT_NS, a);
}

void call_together(struct client *c, const char *path, struct joint_call *calls, size_t count)
{
	uint64_t timeout_ns = c->options->command_timeout_ns ?: c->timeout_ns ?: TIMEOUT_NS;
	uint64_t deadline_ns = rp_loop_clock_ns() + timeout_ns;

	for (struct joint_call *x = calls; x < calls + count; x++) {
		x->response = (struct response){0};
		call_start(c, path, x->request, deadline_ns, on_response, &x->response);
	}
	for (struct joint_call *x = calls; x < calls + count; x++) {
		while (!x->response.done && rp_loop_run_once(c->loop, TIMEOUT_NS) >= 0)
			;
	}
	for (struct joint_call *x = calls; x < calls + count; x++) {
		if (c->token && needs_login(x->response.text))
			call_silently(c, path, x->request, &x->response);
	}
}

int call(struct client *c, const char *path, const ProtobufCMessage *request, struct response *a)
{
	*a = (struct response){0};
	if (client_connect(c) != 0)
		return 1;
	call_silently(c, path, request, a);
	/* An aborted call has met another operation, and has changed nothing. */
	for (unsigned i = 0; i < ABORTED_RETRIES && a->code == RP_GRPC_ABORTED; i++) {
		pause_for(c, ABORTED_PAUSE_NS, NULL);
		call_silently(c, path, request, a);
	}
	/* The etcd API reports a missing or outdated login as INVALID_ARGUMENT. */
	c->last_code = a->failed && lacks_login(a->text) ? RP_GRPC_UNAUTHENTICATED : a->code;
	if (a->failed)
		fprintf(stderr, "ringpostctl: %s%s\n", a->text, login_hint(a->text));
	return a->failed ? 1 : 0;
}

void *response_unpack(struct response *a, const ProtobufCMessageDescriptor *type)
{
	void *message = protobuf_c_message_unpack(type, NULL, a->length, a->data);

	free(a->data);
	if (!message)
		fputs("ringpostctl: cannot decode the response; use the ringpostctl of the node's version\n",
			stderr);
	return message;
}

void *call_unpack(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response)
{
	struct response a;

	if (call(c, path, request, &a) != 0)
		return NULL;
	return response_unpack(&a, response);
}

static void on_pause(void *ctx)
{
	bool *over = ctx;

	*over = true;
}

void pause_for(struct client *c, uint64_t ns, const bool *woken)
{
	struct rp_loop_timer timer;
	bool over = false;

	rp_loop_timer_setup(&timer, on_pause, &over);
	rp_loop_timer_in(c->loop, &timer, ns);
	while (!over && !(woken && *woken) && rp_loop_run_once(c->loop, RP_NEVER) >= 0)
		;
	rp_loop_timer_cancel(&timer);
}

/*
 * Returns a copy of the password for --user, or NULL after printing why there is none. A password
 * on the command line is erased, because other accounts can read a process's arguments.
 */
static char *password_take(const struct options *o)
{
	char *colon = o->password ? NULL : strchr(o->user, ':'), *copy;
	char *password = colon ? colon + 1 : o->password;

	if (!password && isatty(STDIN_FILENO))
		password = getpass("Password: ");
	if (!password) {
		fputs("ringpostctl: --user: the password is missing; give NAME:PASSWORD or set RINGPOSTCTL_PASSWORD\n",
			stderr);
		return NULL;
	}
	copy = strdup(password);
	explicit_bzero(password, strlen(password));
	if (colon)
		*colon = '\0';
	return copy;
}

/*
 * Returns the socket of the systemd service, which exists only while the service runs, or else
 * etcd's default address.
 */
static const char *default_endpoint(void)
{
	return access(SERVICE_SOCKET, F_OK) == 0 ? "unix:" SERVICE_SOCKET : "localhost:2379";
}

/* Fills in the client's endpoints. Returns 0 or 2. */
static int endpoints_parse(struct client *c)
{
	char *rest = strdup(c->options->endpoints ?: default_endpoint());
	int rc = 0;

	if (!rest)
		abort();
	c->endpoints_text = rest;
	/* A comma in the password would make its first part an endpoint, which an error shows. */
	if (strchr(rest, '@') && !strstr(rest, "unix:"))
		return bad_usage(
			"an endpoint takes no user and no password; give them with --user");
	c->endpoint_count = 1;
	for (const char *p = rest; *p; p++)
		c->endpoint_count += *p == ',';
	c->endpoints = rp_zalloc(c->endpoint_count * sizeof(*c->endpoints));
	for (uint32_t i = 0; i < c->endpoint_count && rc == 0; i++)
		rc = endpoint_parse(c, strsep(&rest, ","), &c->endpoints[i]);
	return rc;
}

/* Ends the pause of a failover, and starts to connect. */
static void failover_connect(struct client *c)
{
	c->next_endpoint %= c->endpoint_count;
	/* A malformed endpoint leaves no channel to continue with. */
	if (endpoint_next(c) != 0)
		exit(2);
	c->failover = FAILOVER_CONNECTING;
}

bool client_fail_over(struct client *c, uint64_t timeout_ns, struct response *a)
{
	uint64_t now_ns = rp_loop_clock_ns();

	if (c->failover == FAILOVER_IDLE) {
		c->pause_end_ns = outage_plan_attempt(&c->outage, c->endpoint_count, now_ns);
		c->failover = FAILOVER_PAUSING;
	}
	if (c->failover == FAILOVER_PAUSING) {
		if (now_ns < c->pause_end_ns) {
			rp_loop_run_once(c->loop, RP_MIN(timeout_ns, c->pause_end_ns - now_ns));
			return false;
		}
		c->has_chosen = false;
		failover_connect(c);
	}
	refuse_etcd(c);
	if (c->ready && choose_better_endpoint(c))
		failover_connect(c);
	if (!c->ready && !c->lost) {
		rp_loop_run_once(c->loop, timeout_ns);
		return false;
	}
	c->failover = FAILOVER_IDLE;
	*a = (struct response){.failed = !c->ready, .code = RP_GRPC_UNAVAILABLE};
	if (c->ready && c->user)
		client_login(c, a);
	return true;
}

int client_open(struct client *c, const struct options *o, bool fails_over)
{
	*c = (struct client){
		.options = o, .user = o->user, .loop = rp_loop_new(), .fails_over = fails_over};
	if (!c->loop)
		abort();
	if (c->user && !(c->password = password_take(o)))
		return 2;
	return endpoints_parse(c) ?: endpoint_next(c);
}

void client_close(struct client *c)
{
	rp_grpc_channel_destroy(c->channel);
	rp_loop_destroy(c->loop);
	rp_tls_config_unref(c->tls);
	free(c->endpoints);
	free(c->endpoints_text);
	free(c->password);
	free(c->token);
}
