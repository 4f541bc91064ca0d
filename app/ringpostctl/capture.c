/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `capture`. The node produces a pcapng file and streams it in whole blocks, and this
 * file writes the blocks to the output.
 */

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>

#include "commands.h"

/* The state of a capture. */
struct capture {
	Ringpost__V1__CaptureRequest request;
	uint32_t ports[OPTIONS_PORTS_MAX];
	const char *path;
	int fd;
	bool ended, failed;
	/* The totals from the node's latest message. */
	uint64_t packets, dropped;
	struct rp_loop_signals signals;
};

static bool write_all(int fd, const uint8_t *data, size_t length)
{
	while (length > 0) {
		ssize_t n = write(fd, data, length);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return false;
		data += n;
		length -= (size_t)n;
	}
	return true;
}

/*
 * Appends the blocks of a message to the file. EPIPE is a normal end, because the reader of a
 * pipe may quit at any time.
 */
static void on_message(
	struct rp_grpc_client_call *rpc, const uint8_t *data, size_t length, void *ctx)
{
	struct capture *x = ctx;
	Ringpost__V1__CaptureReply *r = ringpost__v1__capture_reply__unpack(NULL, length, data);

	if (!r || x->ended)
		goto out;
	x->packets = r->packets;
	x->dropped = r->dropped;
	if (!write_all(x->fd, r->data.data, r->data.len)) {
		x->failed = errno != EPIPE;
		if (x->failed)
			fprintf(stderr, "ringpostctl: %s: %s\n", x->path, strerror(errno));
		x->ended = true;
	}
out:
	if (r)
		ringpost__v1__capture_reply__free_unpacked(r, NULL);
}

/*
 * Handles the end of the call. If the capture has already ended locally, the status only reflects
 * the client's own disconnect.
 */
static void on_finish(
	struct rp_grpc_client_call *rpc, enum rp_grpc_code code, const char *message, void *ctx)
{
	struct capture *x = ctx;

	if (x->ended)
		return;
	x->ended = true;
	x->failed = code != RP_GRPC_OK;
	if (x->failed)
		fprintf(stderr, "ringpostctl: %s: %s\n", rp_grpc_code_name(code), message);
}

static void on_signal(void *ctx, int signo)
{
	struct capture *x = ctx;

	x->ended = true;
}

static const struct rp_grpc_client_ops capture_ops = {
	.on_message = on_message, .on_finish = on_finish};

/* Starts the streaming call, and runs the event loop until the capture ends. */
static int capture_run(struct client *c, struct capture *x)
{
	size_t length = ringpost__v1__capture_request__get_packed_size(&x->request);
	uint8_t *data = malloc(length + 1);
	struct rp_grpc_header token = {"token", c->token};
	struct rp_grpc_client_call *rpc;
	int rc = 0;

	if (!data)
		abort();
	ringpost__v1__capture_request__pack(&x->request, data);
	rpc = rp_grpc_channel_call(c->channel, "/ringpost.v1.Admin/Capture", &token,
		c->token ? 1 : 0, RP_NEVER, &capture_ops, x);
	if (rpc) {
		rp_grpc_client_call_send(rpc, data, length);
		rp_grpc_client_call_half_close(rpc);
	}
	free(data);
	while (rpc && !x->ended && rc >= 0)
		rc = rp_loop_run_once(c->loop, RP_NEVER);
	if (x->packets > 0 || !x->failed)
		fprintf(stderr, "%" PRIu64 " packets captured, %" PRIu64 " dropped\n", x->packets,
			x->dropped);
	return !rpc || x->failed || rc < 0 ? 1 : 0;
}

static int output_open(struct capture *x)
{
	if (!x->path || !strcmp(x->path, "-")) {
		x->path = "standard output";
		x->fd = STDOUT_FILENO;
		return 0;
	}
	x->fd = open(x->path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	if (x->fd >= 0)
		return 0;
	fprintf(stderr, "ringpostctl: %s: %s\n", x->path, strerror(errno));
	return 1;
}

int capture(struct client *c, const struct options *o)
{
	struct capture x = {.request = RINGPOST__V1__CAPTURE_REQUEST__INIT};
	sigset_t set;
	int rc;

	if (!o->output && isatty(STDOUT_FILENO))
		return bad_usage("a capture cannot be written to a terminal; give -w FILE");
	if (o->seconds == 0)
		return bad_usage("--seconds must be greater than 0");
	x.path = o->output;
	memcpy(x.ports, o->ports, sizeof(x.ports));
	x.request.ports = x.ports;
	x.request.n_ports = o->port_count;
	x.request.snaplen_bytes = o->snaplen;
	x.request.packets_max = o->packets;
	x.request.duration_ns = o->seconds > 0 ? (uint64_t)(o->seconds * 1e9) : 0;
	if (o->peer)
		x.request.peer = o->peer;
	signal(SIGPIPE, SIG_IGN);
	sigemptyset(&set);
	sigaddset(&set, SIGINT);
	sigaddset(&set, SIGTERM);
	if (client_connect(c) != 0 || output_open(&x) != 0)
		return 1;
	rc = rp_loop_signals_add(c->loop, &x.signals, &set, on_signal, &x);
	rc = rc == 0 ? capture_run(c, &x) : 1;
	rp_loop_signals_remove(&x.signals);
	if (x.fd != STDOUT_FILENO && close(x.fd) != 0)
		rc = 1;
	/* Disconnect now, so that no callback reaches `x` after this function has returned. */
	rp_grpc_channel_disconnect(c->channel);
	return rc;
}
