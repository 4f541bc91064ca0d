/* SPDX-License-Identifier: Apache-2.0 */

/* Runs a node inside ringperf, and connects the queue modes to their node. See embedded.h. */

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include <api/grpc/server.h>
#include <node/embed/ringpost.h>

#include "embedded.h"

static struct {
	const struct perf_options *options;
	struct rp_ringpost *node;
	pthread_t thread;
	/** Posted when the node's thread or the shard has done what another thread waits for. */
	sem_t done;
	bool ready, stopping;
	_Atomic(struct perf_run *) run; /**< The run that the shard polls. */
} embedded;

struct connection {
	const char *main_queue;
	struct rp_client *client;
	int error;
};

static void wait_until_done(void)
{
	while (sem_wait(&embedded.done) != 0)
		continue;
}

/* Runs on the shard's lcore. A run keeps the shard awake, because a run has its own schedule. */
static bool on_iteration(void *ctx)
{
	struct perf_run *r = atomic_load_explicit(&embedded.run, memory_order_acquire);

	if (!r)
		return false;
	if (!r->finished && !atomic_load_explicit(&r->stop, memory_order_relaxed)) {
		r->mode->poll(r, perf_now_ns());
		return true;
	}
	atomic_store(&embedded.run, NULL);
	sem_post(&embedded.done);
	return false;
}

void perf_embedded_poll(struct perf_run *run)
{
	atomic_store_explicit(&embedded.run, run, memory_order_release);
	wait_until_done();
}

static void on_ready(void *ctx, bool alone)
{
	if (embedded.ready)
		return;
	embedded.ready = true;
	sem_post(&embedded.done);
}

static void *node_main(void *arg)
{
	const char *flags[] = {"--config", embedded.options->node_config};
	const struct rp_ringpost_config config = {
		.argc = 2, .argv = flags, .events.ready = on_ready};
	char error[1024];
	int status;

	embedded.node = rp_ringpost_create(&config, &status, error, sizeof(error));
	if (!embedded.node)
		fprintf(stderr, "ringperf: %s\n", error);
	else if (rp_ringpost_on_shard(embedded.node, embedded.options->queue, on_iteration, NULL) ==
		 0)
		rp_ringpost_run(embedded.node);
	if (embedded.ready && !embedded.stopping) {
		/* The shard has gone, so a run could never end. */
		fprintf(stderr, "ringperf: the embedded node has stopped\n");
		_Exit(PERF_EXIT_FAILED);
	}
	rp_ringpost_destroy(embedded.node);
	sem_post(&embedded.done);
	return NULL;
}

int perf_embedded_start(const struct perf_options *options)
{
	embedded.options = options;
	sem_init(&embedded.done, 0, 0);
	if (pthread_create(&embedded.thread, NULL, node_main, NULL) != 0) {
		fprintf(stderr, "ringperf: cannot start a thread for the node\n");
		return PERF_EXIT_FAILED;
	}
	wait_until_done();
	if (embedded.ready)
		return 0;
	pthread_join(embedded.thread, NULL);
	return PERF_EXIT_NO_PORT;
}

static void on_stop(void *ctx)
{
	embedded.stopping = true;
	rp_ringpost_stop(embedded.node);
}

void perf_embedded_stop(void)
{
	rp_ringpost_post(embedded.node, on_stop, NULL);
	pthread_join(embedded.thread, NULL);
}

static void on_attach(void *ctx)
{
	(void)rp_grpc_server_attach(rp_ringpost_server(embedded.node), *(int *)ctx, NULL);
	sem_post(&embedded.done);
}

int perf_embedded_admin(void)
{
	int fds[2];

	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, fds) != 0)
		return -1;
	rp_ringpost_post(embedded.node, on_attach, &fds[1]);
	wait_until_done();
	return fds[0];
}

static void on_connect(void *ctx)
{
	struct connection *c = ctx;

	c->client = rp_ringpost_connect(embedded.node, c->main_queue, NULL, NULL);
	c->error = errno;
	sem_post(&embedded.done);
}

struct rp_client *perf_run_connect(struct perf_run *run, const char *path, const char *main_queue)
{
	const struct rp_client_options options = {
		.path = path,
		.user = run->options->user,
		.password = getenv("RINGPOST_PASSWORD"),
		.main_queue = main_queue,
		.timeout_ms = (uint32_t)(run->options->connect_ns / RP_NS_PER_MS),
	};
	struct connection c = {.main_queue = main_queue};
	char error[256] = "";

	if (embedded.ready) {
		rp_ringpost_post(embedded.node, on_connect, &c);
		wait_until_done();
	} else {
		c.client = rp_client_connect(&options, error, sizeof(error));
	}
	if (!c.client)
		perf_run_fail(run, "cannot connect to the node: %s",
			error[0] ? error : strerror(c.error));
	return c.client;
}
