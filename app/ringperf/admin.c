/* SPDX-License-Identifier: Apache-2.0 */

/* Finds a node's admin service, and makes blocking calls. See admin.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <api/grpc/client.h>
#include <base/util/alloc.h>
#include <base/util/escape.h>
#include <ringpost/v1/admin.pb-c.h>

#include "admin.h"
#include "embedded.h"

static void admin_fail(struct perf_admin *a, const char *cause)
{
	if (cause[0] == '\0')
		cause = "the call has failed";
	rp_escape(a->error, sizeof(a->error), cause, strlen(cause));
}

/* ---- Connecting ---- */

/* Connects to a unix socket, and stores the listener's process id. Returns the socket, or -1. */
static int connect_unix(const struct sockaddr_un *address, pid_t *listener)
{
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	struct ucred peer;
	socklen_t length = sizeof(peer);

	if (fd < 0)
		return -1;
	if (connect(fd, (const struct sockaddr *)address, sizeof(*address)) != 0 ||
		getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &length) != 0) {
		close(fd);
		return -1;
	}
	*listener = peer.pid;
	return fd;
}

/* Returns a connection to admin.sock in the folder of a node's shm.socket, or -1. */
static int connect_beside(const char *path)
{
	struct sockaddr_un client = {.sun_family = AF_UNIX}, admin = client;
	const char *slash = strrchr(path, '/');
	pid_t admin_pid = 0, client_pid = 0;
	int fd, client_fd;

	snprintf(client.sun_path, sizeof(client.sun_path), "%s", path);
	snprintf(admin.sun_path, sizeof(admin.sun_path), "%.*sadmin.sock",
		slash ? (int)(slash + 1 - path) : 0, path);
	fd = connect_unix(&admin, &admin_pid);
	if (fd < 0)
		return -1;
	/* Several nodes can share a folder. */
	client_fd = connect_unix(&client, &client_pid);
	if (client_fd >= 0)
		close(client_fd);
	if (client_fd >= 0 && client_pid == admin_pid)
		return fd;
	close(fd);
	return -1;
}

static int connect_without_endpoint(const struct perf_options *o)
{
	const char *path = o->socket ? o->socket : getenv("RINGPOST_SOCKET");

	if (o->node_config)
		return perf_embedded_admin();
	return connect_beside(path && path[0] ? path : RP_CLIENT_SOCKET_DEFAULT);
}

static void on_admin_state(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
	const char *reason, void *ctx)
{
	if (state == RP_GRPC_CHANNEL_LOST)
		admin_fail(ctx, reason);
}

bool perf_admin_open(struct perf_admin *a, const struct perf_options *o)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();

	*a = (struct perf_admin){.timeout_ns = o->connect_ns, .loop = rp_loop_new()};
	config.connect_timeout_ns = o->connect_ns;
	config.on_state = on_admin_state;
	config.ctx = a;
	if (a->loop)
		a->channel = rp_grpc_channel_new(
			a->loop, o->endpoint ? o->endpoint : "unix:admin.sock", &config);
	if (!a->channel) {
		admin_fail(a, strerror(errno));
		return false;
	}
	if (o->endpoint) {
		rp_grpc_channel_connect(a->channel);
	} else {
		int fd = connect_without_endpoint(o);

		if (fd < 0) {
			admin_fail(
				a, "the node has no accessible admin.sock beside its shm.socket");
			return false;
		}
		rp_grpc_channel_attach(a->channel, fd);
	}
	while (rp_grpc_channel_state(a->channel) == RP_GRPC_CHANNEL_CONNECTING)
		rp_loop_run_once(a->loop, RP_NS_PER_S);
	return rp_grpc_channel_state(a->channel) == RP_GRPC_CHANNEL_READY;
}

void perf_admin_close(struct perf_admin *a)
{
	rp_grpc_channel_destroy(a->channel);
	rp_loop_destroy(a->loop);
	a->channel = NULL;
	a->loop = NULL;
}

/* ---- Calls ---- */

static void on_admin_reply(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct perf_admin *a = ctx;

	a->is_waiting = false;
	if (code == RP_GRPC_OK)
		a->reply = protobuf_c_message_unpack(a->descriptor, NULL, length, data);
	if (!a->reply)
		admin_fail(a, message);
}

void *perf_admin_call(struct perf_admin *a, uint64_t node, const char *path,
	const ProtobufCMessage *request, const ProtobufCMessageDescriptor *descriptor)
{
	uint8_t *packed = rp_malloc(protobuf_c_message_get_packed_size(request) + 1);
	size_t length = protobuf_c_message_pack(request, packed);
	char id[24];
	const struct rp_grpc_header header = {"ringpost-node", id};

	snprintf(id, sizeof(id), "%" PRIx64, node);
	a->descriptor = descriptor;
	a->reply = NULL;
	a->is_waiting = rp_grpc_channel_unary(a->channel, path, &header, node != 0,
				rp_loop_clock_ns() + a->timeout_ns, packed, length, on_admin_reply,
				a) != NULL;
	if (!a->is_waiting)
		admin_fail(a, strerror(errno));
	while (a->is_waiting)
		rp_loop_run_once(a->loop, RP_NS_PER_S);
	free(packed);
	return a->reply;
}

bool perf_admin_free(void *reply)
{
	if (!reply)
		return false;
	protobuf_c_message_free_unpacked(reply, NULL);
	return true;
}

struct perf_storage perf_admin_storage(struct perf_admin *a, const char *queue)
{
	Ringpost__V1__ListRequest request = RINGPOST__V1__LIST_REQUEST__INIT;
	Ringpost__V1__CopiesReply *reply;
	/* The reply lists only durable queues. */
	struct perf_storage storage = {"memory", 1};

	request.queue = (char *)queue;
	request.exact = true;
	reply = perf_admin_call(a, 0, PERF_ADMIN_PATH("Copies"), &request.base,
		&ringpost__v1__copies_reply__descriptor);
	if (!reply)
		return (struct perf_storage){0};
	for (size_t i = 0; i < reply->n_queues; i++) {
		const Ringpost__V1__DurableQueueView *view = reply->queues[i];

		if (strcmp(view->name, queue) != 0)
			continue;
		snprintf(storage.durability, sizeof(storage.durability), "%s", view->durability);
		storage.copies = (unsigned)view->n_copies;
	}
	perf_admin_free(reply);
	return storage;
}
