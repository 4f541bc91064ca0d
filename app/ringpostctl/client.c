/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The connection to the node, the login, and blocking unary calls; see client.h.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <etcdserverpb/auth.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include <base/tls/tls.h>
#include <base/util/node_name.h>
#include <base/util/units.h>
#include <api/http/credentials.h>

#include "client.h"

#define TIMEOUT_NS (5 * RP_NS_PER_S)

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

/* Makes a call and waits for the response, without printing anything. */
static void call_once(
	struct client *c, const char *path, const ProtobufCMessage *request, struct response *a)
{
	struct rp_grpc_header token = {"token", c->token};
	size_t length = protobuf_c_message_get_packed_size(request);
	uint8_t *data = malloc(length + 1);
	int rc = 0;

	if (!data)
		abort();
	protobuf_c_message_pack(request, data);
	*a = (struct response){0};
	rp_grpc_channel_unary(c->channel, path, &token, c->token ? 1 : 0,
		rp_loop_now_ns(c->loop) + (c->timeout_ns ? c->timeout_ns : TIMEOUT_NS), data,
		length, on_response, a);
	while (!a->done && rc >= 0)
		rc = rp_loop_run_once(c->loop, TIMEOUT_NS);
	free(data);
}

/*
 * Gets a token for --user. Like etcdctl, the client continues without a token if the node has
 * authentication off. Returns 0, or 1 after printing the failure.
 */
static int login(struct client *c)
{
	Etcdserverpb__AuthenticateRequest request = ETCDSERVERPB__AUTHENTICATE_REQUEST__INIT;
	Etcdserverpb__AuthenticateResponse *response = NULL;
	struct response a;

	free(c->token);
	c->token = NULL;
	request.name = c->user;
	request.password = c->password;
	call_once(c, "/etcdserverpb.Auth/Authenticate", &request.base, &a);
	if (!a.failed)
		response = etcdserverpb__authenticate_response__unpack(NULL, a.length, a.data);
	free(a.data);
	if (response) {
		c->token = strdup(response->token);
		etcdserverpb__authenticate_response__free_unpacked(response, NULL);
	}
	c->logged_in = c->token || strstr(a.text, "authentication is not enabled");
	if (!c->logged_in)
		fprintf(stderr, "ringpostctl: cannot log in as %s: %s\n", c->user, a.text);
	return c->logged_in ? 0 : 1;
}

int client_connect(struct client *c)
{
	int rc = 0;

	while (!c->ready && !c->lost && rc >= 0)
		rc = rp_loop_run_once(c->loop, TIMEOUT_NS);
	if (c->ready)
		return c->user && !c->logged_in ? login(c) : 0;
	fprintf(stderr,
		"ringpostctl: cannot reach the node at %s: %s; check that the node is running, or give --endpoint\n",
		c->endpoint, c->reason);
	return 1;
}

int call(struct client *c, const char *path, const ProtobufCMessage *request, struct response *a)
{
	*a = (struct response){0};
	if (client_connect(c) != 0)
		return 1;
	call_once(c, path, request, a);
	/* A token expires, and any change of users or roles makes a JWT invalid. */
	if (c->token &&
		(a->code == RP_GRPC_UNAUTHENTICATED || strstr(a->text, "auth store is old"))) {
		if (login(c) != 0)
			return 1;
		call_once(c, path, request, a);
	}
	if (a->failed)
		fprintf(stderr, "ringpostctl: %s%s\n", a->text,
			strstr(a->text, "user name is empty") ? "; auth is on, so give --user"
							      : "");
	return a->failed ? 1 : 0;
}

void *call_unpack(struct client *c, const char *path, const ProtobufCMessage *request,
	const ProtobufCMessageDescriptor *response)
{
	struct response a;
	void *message;

	if (call(c, path, request, &a) != 0)
		return NULL;
	message = protobuf_c_message_unpack(response, NULL, a.length, a.data);
	free(a.data);
	if (!message)
		fprintf(stderr,
			"ringpostctl: cannot decode the response; use the ringpostctl of the node's version\n");
	return message;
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
static char *password_take(char *user)
{
	char *colon = strchr(user, ':'), *copy;
	char *password = colon ? colon + 1 : getenv("RINGPOSTCTL_PASSWORD");

	if (!password && isatty(STDIN_FILENO))
		password = getpass("Password: ");
	if (!password) {
		fputs("ringpostctl: --user: the password is missing; give NAME:PASSWORD or set RINGPOSTCTL_PASSWORD\n",
			stderr);
		return NULL;
	}
	copy = strdup(password);
	if (colon)
		explicit_bzero(colon, strlen(colon));
	return copy;
}

/* Creates the channel for an endpoint, which may begin with http:// or https://. Returns 0 or 2. */
static int channel_make(struct client *c, const struct rp_http_tls_files *files)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();
	bool https = strncmp(c->endpoint, "https://", 8) == 0;
	char error[256];

	if (https && !files->ca)
		return bad_usage(
			"%s needs --cacert FILE; or use the node's admin_socket", c->endpoint);
	if (!https && (files->ca || files->cert || files->key))
		return bad_usage(
			"--cacert, --cert and --key need an endpoint that begins with https://");
	if (https) {
		config.tls = c->tls = rp_http_tls_client(files, error, sizeof(error));
		if (!c->tls)
			return bad_usage("%s", error);
	}
	c->endpoint += https ? 8 : strncmp(c->endpoint, "http://", 7) == 0 ? 7 : 0;
	config.on_state = on_state;
	config.ctx = c;
	config.message_bytes_max = 64u << 20;
	c->loop = rp_loop_new();
	c->channel = c->loop ? rp_grpc_channel_new(c->loop, c->endpoint, &config) : NULL;
	if (!c->channel)
		return bad_usage(
			"\"%s\" is not an address; give host:port or unix:/path", c->endpoint);
	rp_grpc_channel_connect(c->channel);
	return 0;
}

/*
 * Returns the socket of the systemd service, which exists only while the service runs, or else
 * etcd's default address.
 */
static const char *default_endpoint(void)
{
	return access(SERVICE_SOCKET, F_OK) == 0 ? "unix:" SERVICE_SOCKET : "localhost:2379";
}

int client_open(struct client *c, const struct options *o)
{
	const struct rp_http_tls_files files = {.ca = o->cacert, .cert = o->cert, .key = o->key};

	*c = (struct client){
		.user = o->user, .endpoint = o->endpoint ? o->endpoint : default_endpoint()};
	if (c->user && !(c->password = password_take(c->user)))
		return 2;
	return channel_make(c, &files);
}

void client_close(struct client *c)
{
	rp_grpc_channel_destroy(c->channel);
	rp_loop_destroy(c->loop);
	rp_tls_config_unref(c->tls);
	free(c->password);
	free(c->token);
}

int client_load_node_names(struct client *c)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	Ringpost__V1__NodesReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Nodes", &q.base, &ringpost__v1__nodes_reply__descriptor);

	if (!r)
		return 1;
	for (size_t i = 0; i < r->n_nodes; i++) {
		bool unique = true;

		for (size_t k = 0; k < r->n_nodes; k++)
			unique &= r->nodes[k]->node == r->nodes[i]->node ||
				  strcmp(r->nodes[k]->name, r->nodes[i]->name) != 0;
		if (unique)
			rp_node_name_set(r->nodes[i]->node, r->nodes[i]->name);
	}
	ringpost__v1__nodes_reply__free_unpacked(r, NULL);
	return 0;
}
