/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands `safe-to-stop`, `drain` and `undrain`. `drain` repeats its request until the node
 * accepts, and then polls the node until the node is empty, or is stuck for lack of space.
 */

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>

#include "commands.h"
#include "json.h"

/* The interval between status requests. */
#define POLL_NS (200 * RP_NS_PER_MS)
/* The interval between progress lines. */
#define PROGRESS_NS (2 * RP_NS_PER_S)
/* The longest wait between the closing of a process's sockets and the end of that process. */
#define REAP_MS 2000
/* The node may wait for a silent peer before it says whether a stop is safe. */
#define SAFETY_TIMEOUT_NS (30 * RP_NS_PER_S)
/*
 * On a node that drains, `safe-to-stop` repeats a refused request at this interval and for this
 * long. Each request makes the node check its files and dial its peers.
 */
#define SAFETY_POLL_NS RP_NS_PER_S
#define SAFETY_WAIT_NS (30 * RP_NS_PER_S)
/* A drain is stuck if space is lacking, and nothing leaves the node, during this many requests. */
#define STUCK_POLLS 50

/* Follows the progress of a drain while a queue fits on no other node. */
struct shortage {
	uint64_t least_left; /* The lowest sum of queues and messages during the shortage. */
	unsigned polls; /* The responses since that sum has last fallen; 0 without a shortage. */
};

static void shortage_update(struct shortage *s, const Ringpost__V1__DrainReply *r)
{
	uint64_t left = (uint64_t)r->dispatched + r->messages;

	if (!r->lacks_space)
		s->polls = 0;
	else if (s->polls == 0 || left < s->least_left)
		*s = (struct shortage){.least_left = left, .polls = 1};
	else
		s->polls++;
}

static bool is_empty(const Ringpost__V1__DrainReply *r)
{
	return strcmp(r->state, "drained") == 0;
}

static bool has_started(const Ringpost__V1__DrainReply *r)
{
	return rp_admin_reply_is_drain_state(r->state);
}

static bool is_refused(const Ringpost__V1__DrainReply *r)
{
	return !r->asking && !has_started(r) && r->obstacle[0];
}

static void drain_print(FILE *out, const Ringpost__V1__DrainReply *r)
{
	if (r->obstacle[0])
		fprintf(stderr, "not safe to stop: %s\n", r->obstacle);
	if (r->obstacle[0] && !has_started(r))
		return;
	fprintf(out, "%s: %u queues, %u messages, %u consumers left%s\n", r->state, r->dispatched,
		r->messages, r->consumers,
		r->targets == 0 && r->dispatched > 0 ? "; no other node is online to take them"
						     : "");
	fflush(out);
}

/* Prints the final state, frees the response and returns the exit status. */
static int drain_end(Ringpost__V1__DrainReply *r, bool json, int rc)
{
	if (json)
		rc = json_print_response("ringpost.drain", &r->base) != 0 ? 1 : rc;
	else
		drain_print(stdout, r);
	if (!json && r->warning[0])
		fprintf(stderr, "warning: %s\n", r->warning);
	if (is_refused(r))
		fprintf(stderr,
			"ringpostctl: the drain is refused, and the node keeps serving; try again later, or use --force\n");
	else if (r->lacks_space && rc != 0)
		fprintf(stderr,
			"ringpostctl: the drain cannot finish for lack of space, and the node stays draining; make space and repeat the command, or use `ringpostctl undrain`\n");
	ringpost__v1__drain_reply__free_unpacked(r, NULL);
	return rc;
}

static Ringpost__V1__DrainReply *drain_ask(
	struct client *c, const char *act, const struct options *o)
{
	Ringpost__V1__DrainRequest q = RINGPOST__V1__DRAIN_REQUEST__INIT;

	q.act = (char *)act;
	q.exit = o->exit;
	q.force = o->force;
	q.wait_for_exit = o->exit && o->seconds != 0;
	return call_unpack(
		c, "/ringpost.v1.Admin/Drain", &q.base, &ringpost__v1__drain_reply__descriptor);
}

/* Discards what the node still sends. Returns false if the socket is open after `timeout_ns`. */
static bool wait_for_close(int fd, uint64_t timeout_ns)
{
	struct pollfd p = {.fd = fd, .events = POLLIN};
	char discarded[4096];

	for (uint64_t waited_ns = 0; waited_ns < timeout_ns;) {
		ssize_t n = read(fd, discarded, sizeof(discarded));

		if (n == 0 || (n < 0 && errno != EAGAIN && errno != EINTR))
			return true;
		if (poll(&p, 1, POLL_NS / RP_NS_PER_MS) == 0)
			waited_ns += POLL_NS;
	}
	return false;
}

/*
 * Waits until the node's process has exited. The node leaves this client's socket for the kernel to
 * close, which also works from another host. On the node's own host, the process id covers the last
 * moments of the exit. Elsewhere the id may belong to another process, so that wait is short.
 */
static bool wait_for_exit(struct client *c, uint32_t pid, uint64_t timeout_ns)
{
	struct pollfd process = {.events = POLLIN};

	if (!wait_for_close(rp_grpc_channel_socket(c->channel), timeout_ns)) {
		fprintf(stderr,
			"ringpostctl: the node is drained, but its process has not exited within --seconds\n");
		return false;
	}
	process.fd = (int)syscall(SYS_pidfd_open, pid, 0);
	if (process.fd >= 0) {
		(void)poll(&process, 1, REAP_MS);
		close(process.fd);
	}
	return true;
}

/* Waits until the connected node has lost the node of --node. */
static bool wait_for_departure(struct client *c, uint64_t timeout_ns)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	uint64_t begin_ns = rp_loop_now_ns(c->loop), node = c->node;

	c->node = 0;
	do {
		Ringpost__V1__NodesReply *r = call_unpack(c, "/ringpost.v1.Admin/Nodes", &q.base,
			&ringpost__v1__nodes_reply__descriptor);
		bool connected = false;

		if (!r)
			return false;
		for (size_t i = 0; i < r->n_nodes; i++)
			connected |= r->nodes[i]->node == node && r->nodes[i]->connected;
		ringpost__v1__nodes_reply__free_unpacked(r, NULL);
		if (!connected)
			return true;
		pause_for(c, POLL_NS, NULL);
	} while (rp_loop_now_ns(c->loop) - begin_ns < timeout_ns);
	fprintf(stderr, "ringpostctl: the node is drained, but has not left within --seconds\n");
	return false;
}

/*
 * Returns 0 when the node is empty and, with --exit, has exited. Returns 1 after a timeout, a
 * refusal or a failure. Without --seconds, a stuck drain is a failure.
 */
int drain(struct client *c, const struct options *o)
{
	Ringpost__V1__DrainReply *r;
	uint64_t wait_ns = o->seconds >= 0 ? (uint64_t)(o->seconds * 1e9) : RP_NEVER;
	uint64_t begin_ns, reported_ns, spent_ns;
	struct shortage shortage = {0};
	bool done;

	begin_ns = reported_ns = rp_loop_now_ns(c->loop);
	r = drain_ask(c, "begin", o);
	while (r && !is_empty(r) && (r->asking || rp_loop_now_ns(c->loop) - begin_ns < wait_ns)) {
		Ringpost__V1__DrainReply *next;

		shortage_update(&shortage, r);
		if (wait_ns == RP_NEVER && shortage.polls >= STUCK_POLLS)
			break;
		pause_for(c, POLL_NS, NULL);
		if (rp_loop_now_ns(c->loop) - reported_ns >= PROGRESS_NS) {
			drain_print(stderr, r);
			reported_ns = rp_loop_now_ns(c->loop);
		}
		next = drain_ask(c, is_refused(r) ? "begin" : "ask", o);
		ringpost__v1__drain_reply__free_unpacked(r, NULL);
		r = next;
	}
	if (!r)
		return 1;
	done = (wait_ns == 0 && !is_refused(r)) || is_empty(r);
	spent_ns = RP_MIN(rp_loop_now_ns(c->loop) - begin_ns, wait_ns);
	if (done && o->exit && wait_ns > 0)
		done = c->node ? wait_for_departure(c, wait_ns - spent_ns)
			       : wait_for_exit(c, r->pid, wait_ns - spent_ns);
	return drain_end(r, o->json, done ? 0 : 1);
}

int undrain(struct client *c, const struct options *o)
{
	Ringpost__V1__DrainReply *r;

	r = drain_ask(c, "end", o);
	if (!r)
		return 1;
	if (o->json)
		return drain_end(r, true, 0);
	printf("%s: the node accepts queues and consumers again\n", r->state);
	ringpost__v1__drain_reply__free_unpacked(r, NULL);
	return 0;
}

static Ringpost__V1__SafeToStopReply *safety_ask(struct client *c)
{
	Ringpost__V1__SafeToStopRequest q = RINGPOST__V1__SAFE_TO_STOP_REQUEST__INIT;

	return call_unpack(c, "/ringpost.v1.Admin/SafeToStop", &q.base,
		&ringpost__v1__safe_to_stop_reply__descriptor);
}

/* Asks for the node's status, because the role `monitor` may not ask for a drain's progress. */
static bool node_drains(struct client *c)
{
	Ringpost__V1__StatusRequest q = RINGPOST__V1__STATUS_REQUEST__INIT;
	Ringpost__V1__StatusReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Status", &q.base, &ringpost__v1__status_reply__descriptor);
	bool drains;

	if (!r)
		return false;
	drains = rp_admin_reply_is_drain_state(r->state);
	ringpost__v1__status_reply__free_unpacked(r, NULL);
	return drains;
}

/*
 * Returns the node's answer, or NULL after an error. A node that drains gets time to overcome an
 * obstacle: a copy that needs a moment for a large message leaves its queue's copy set for a
 * second, and that must not end a rolling restart just after `drain` has succeeded.
 *
 * After an undrain, the last refusal stands, because the node has queues and clients again.
 */
static Ringpost__V1__SafeToStopReply *safety_await(struct client *c)
{
	Ringpost__V1__SafeToStopReply *r = safety_ask(c);
	uint64_t deadline_ns = rp_loop_now_ns(c->loop) + SAFETY_WAIT_NS;

	if (!r || r->safe || !node_drains(c))
		return r;
	fprintf(stderr, "waiting up to %u s, because %s\n",
		(unsigned)(SAFETY_WAIT_NS / RP_NS_PER_S), r->obstacle);
	while (r && !r->safe && rp_loop_now_ns(c->loop) < deadline_ns) {
		Ringpost__V1__SafeToStopReply *refusal = r;

		pause_for(c, SAFETY_POLL_NS, NULL);
		r = safety_ask(c);
		if (r && !node_drains(c)) {
			fputs("no longer waiting, because the node has been undrained\n", stderr);
			ringpost__v1__safe_to_stop_reply__free_unpacked(r, NULL);
			return refusal;
		}
		ringpost__v1__safe_to_stop_reply__free_unpacked(refusal, NULL);
	}
	return r;
}

/* Returns 0 if it is safe to stop the node, and otherwise 1. */
int safe_to_stop(struct client *c, const struct options *o)
{
	Ringpost__V1__SafeToStopReply *r;
	int rc;

	c->timeout_ns = SAFETY_TIMEOUT_NS;
	r = safety_await(c);
	if (!r)
		return 1;
	rc = r->safe ? 0 : 1;
	if (o->json)
		rc = json_print_response("ringpost.safe_to_stop", &r->base) != 0 ? 1 : rc;
	else if (r->safe)
		puts("safe to stop");
	else
		printf("not safe to stop: %s\n", r->obstacle);
	if (!o->json && r->warning[0])
		printf("warning: %s\n", r->warning);
	ringpost__v1__safe_to_stop_reply__free_unpacked(r, NULL);
	return rc;
}
