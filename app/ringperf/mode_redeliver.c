/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode redeliver: measures how soon the message of a killed consumer reaches another consumer.
 * For each sample, the mode forks a consumer and kills that process while it has a message.
 */

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <sdk/c/client.h>

#include "embedded.h"

#define STEP_MS 10

/* Waits for the next message. Returns false and ends the run if no message arrives in time. */
static bool receive(struct perf_run *r, struct rp_client *client, struct rp_client_event *e)
{
	uint64_t deadline_ns = perf_now_ns() + r->options->connect_ns;

	while (perf_now_ns() < deadline_ns) {
		if (rp_client_poll(client, e, 1, STEP_MS) <= 0)
			continue;
		if (e->type == RP_CLIENT_MESSAGE)
			return true;
		if (e->status != RP_CLIENT_OK)
			perf_run_fail(r, "the node answered %s: %s",
				rp_client_status_name(e->status), e->reason);
		if (r->finished)
			return false;
	}
	perf_run_fail(r, "timed out waiting for a message");
	return false;
}

/* Publishes a message, starts a consumer, and waits until that consumer has the message. */
static struct rp_client_consumer *take_one(
	struct perf_run *r, struct rp_client *client, uint32_t prefetch, struct rp_client_event *e)
{
	const struct rp_client_subscription settings = {.prefetch = prefetch};
	struct rp_client_consumer *consumer =
		rp_client_subscribe(client, r->options->queue, &settings);
	struct rp_client_queue *queue = rp_client_queue_open(client, r->options->queue);

	if (!consumer || !queue || rp_client_publish(queue, "x", 1, "", 0) < 0)
		perf_run_fail(r, "cannot use queue %s", r->options->queue);
	rp_client_queue_close(queue);
	return !r->finished && receive(r, client, e) ? consumer : NULL;
}

/* Runs in the child process. Takes a message, reports that on `pipe`, and waits to be killed. */
static _Noreturn void hold_message(struct perf_run *r, int pipe)
{
	struct rp_client *client = perf_run_connect(r, r->options->socket, r->options->queue);
	struct rp_client_event e;

	prctl(PR_SET_PDEATHSIG, SIGKILL);
	if (client && take_one(r, client, 1, &e) && write(pipe, "", 1) == 1)
		pause();
	_exit(1);
}

/* Returns the id of a process that has an unacked message, or -1. */
static pid_t start_victim(struct perf_run *r)
{
	int fds[2];
	pid_t pid;
	char byte;

	if (pipe(fds) != 0)
		return -1;
	pid = fork();
	if (pid == 0)
		hold_message(r, fds[1]);
	close(fds[1]);
	if (pid > 0 && read(fds[0], &byte, 1) != 1) {
		kill(pid, SIGKILL);
		waitpid(pid, NULL, 0);
		pid = -1;
	}
	close(fds[0]);
	return pid;
}

static void take_sample(struct perf_run *r, struct rp_client *client)
{
	pid_t victim = start_victim(r);
	struct rp_client_consumer *consumer;
	struct rp_client_event e;
	uint64_t killed_ns;

	if (victim < 0) {
		perf_run_fail(r, "the consumer that was to be killed did not get its message");
		return;
	}
	/*
	 * The victim's prefetch is used up, so a second message proves that this consumer is ready.
	 */
	consumer = take_one(r, client, 2, &e);
	if (consumer)
		rp_client_ack(consumer, e.id);
	killed_ns = perf_now_ns();
	kill(victim, SIGKILL);
	if (consumer && receive(r, client, &e)) {
		if (!perf_pace_over(&r->pace, killed_ns))
			perf_pace_done(&r->pace, perf_pace_take(&r->pace, killed_ns), killed_ns, 1,
				perf_now_ns());
		r->faults += e.count != 2;
		rp_client_ack(consumer, e.id);
	}
	rp_client_unsubscribe(consumer);
	/* The next victim's message must not go to this consumer. */
	while (!r->finished &&
		rp_client_poll(client, &e, 1, rp_client_pending(client) > 0 ? STEP_MS : 0) > 0)
		continue;
	waitpid(victim, NULL, 0);
}

static int redeliver_begin(struct perf_run *r, uint64_t now_ns)
{
	r->state = perf_run_connect(r, r->options->socket, r->options->queue);
	perf_run_pace(r, perf_now_ns());
	return r->state ? 0 : -EIO;
}

static bool redeliver_poll(struct perf_run *r, uint64_t now_ns)
{
	if (perf_pace_over(&r->pace, now_ns))
		r->finished = true;
	else
		take_sample(r, r->state);
	return true;
}

static void redeliver_end(struct perf_run *r, uint64_t now_ns)
{
	rp_client_close(r->state);
}

const struct perf_mode perf_mode_redeliver = {
	.name = "redeliver",
	.text = "Kill consumers, and wait until another consumer gets their messages",
	.details =
		"The mode uses libringpost, and needs a node with shm.socket and an empty queue.",
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "from SIGKILL to redelivery",
	.begin = redeliver_begin,
	.poll = redeliver_poll,
	.end = redeliver_end,
};
