/* SPDX-License-Identifier: Apache-2.0 */
/*
 * A test server that runs the services on the real gRPC server with the fake node as the backend,
 * so that real etcd clients can connect.
 *
 *   etcd_server HOST:PORT
 *
 * The program prints its port, and serves until SIGTERM or SIGINT.
 */
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/loop/loop.h>
#include <api/grpc/server.h>

#include "fake_node.h"

#define STEP_BUDGET 4096

static bool is_stopping;

static void on_signal(void *ctx, int signo)
{
	(void)signo;
	is_stopping = true;
}

struct turn {
	struct rp_loop *loop;
	struct rp_loop_timer timer;
	struct fake_node *node;
};

/* Runs the store and the services once, and schedules the next run. */
static void turn_run(void *ctx)
{
	struct turn *t = ctx;
	bool more = rp_kv_step(t->node->kv, STEP_BUDGET);

	fake_node_clock(t->node, rp_loop_now_ns(t->loop));
	fake_node_dispatch(t->node);
	rp_api_run(t->node->api, rp_loop_now_ns(t->loop));
	rp_loop_timer_in(t->loop, &t->timer, more ? 0 : RP_NS_PER_MS);
}

int main(int argc, char **argv)
{
	struct rp_grpc_server_config config = rp_grpc_server_config_default();
	struct rp_api_config etcd = {.cluster_id = 0xc1, .member_id = 200, .raft_term = 2};
	static struct fake_node node;
	struct rp_loop_signals signals;
	struct turn turn = {.node = &node};
	struct rp_grpc_server *server;
	uint16_t port = 0;
	sigset_t set;

	if (argc != 2) {
		fprintf(stderr, "usage: %s HOST:PORT\n", argv[0]);
		return 2;
	}
	sigemptyset(&set);
	sigaddset(&set, SIGTERM);
	sigaddset(&set, SIGINT);
	turn.loop = rp_loop_new();
	rp_loop_signals_add(turn.loop, &signals, &set, on_signal, NULL);
	server = rp_grpc_server_new(turn.loop, &config);
	fake_node_init(&node, 1);
	etcd.kv = node.kv;
	etcd.server = server;
	etcd.backend = &node.backend;
	etcd.progress_interval_ns = 200 * RP_NS_PER_MS;
	node.api = rp_api_create(&etcd);
	if (!node.api || rp_grpc_server_listen(server, argv[1], NULL, &port) < 0) {
		fprintf(stderr, "cannot serve on %s\n", argv[1]);
		return 1;
	}
	printf("%u\n", port);
	fflush(stdout);
	rp_loop_timer_setup(&turn.timer, turn_run, &turn);
	turn_run(&turn);
	while (!is_stopping && rp_loop_run_once(turn.loop, RP_NEVER) >= 0)
		;
	rp_loop_timer_cancel(&turn.timer);
	rp_api_stop(node.api);
	rp_grpc_server_destroy(server);
	rp_api_destroy(node.api);
	fake_node_free(&node);
	rp_loop_signals_remove(&signals);
	rp_loop_destroy(turn.loop);
	return 0;
}
