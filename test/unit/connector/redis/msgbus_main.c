/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A minimal msgbus daemon for one host, which test/integration/redis_backend.py runs. The daemon
 * forwards each local message to itself, passes it to the list of its command, and routes the
 * replies back.
 *
 * Usage: store_bus URL SECONDS
 */

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/loop/loop.h>
#include <connector/redis/msgbus.h>

static struct rp_redis *client;
static struct rp_msgbus *bus;
static bool ended;

static void on_local(void *ctx, const struct rp_redis_result *r);
static void on_queued(void *ctx, const struct rp_redis_result *r);

static void on_done(void *ctx, const struct rp_redis_result *r)
{
	if (r->status != RP_REDIS_OK)
		fprintf(stderr, "%s: %s\n", (const char *)ctx, r->text);
}

static void on_local(void *ctx, const struct rp_redis_result *r)
{
	if (r->status == RP_REDIS_OK)
		rp_msgbus_forward(bus, r->message, on_done, "forward");
	rp_msgbus_local(bus, on_local, NULL);
}

static void on_queued(void *ctx, const struct rp_redis_result *r)
{
	if (r->status == RP_REDIS_OK && r->kind == RP_MSGBUS_KIND_FORWARD)
		rp_msgbus_run(bus, r->message, on_done, "run");
	else if (r->status == RP_REDIS_OK)
		rp_msgbus_reply(bus, r->message, on_done, "reply");
	rp_msgbus_queued(bus, on_queued, NULL);
}

static void on_timer(void *ctx)
{
	ended = true;
}

int main(int argc, char **argv)
{
	struct rp_loop *loop = rp_loop_new();
	struct rp_redis_config config = {.loop = loop, .owner = "1"};
	struct rp_loop_timer timer = {0};

	if (argc != 3 || !loop)
		return 2;
	signal(SIGPIPE, SIG_IGN);
	config.url = argv[1];
	client = rp_redis_create(&config);
	if (!client)
		return 1;
	bus = rp_msgbus_create(client, &(struct rp_msgbus_config){0});
	rp_loop_timer_setup(&timer, on_timer, NULL);
	rp_loop_timer_in(loop, &timer, strtoull(argv[2], NULL, 10) * RP_NS_PER_S);
	rp_msgbus_local(bus, on_local, NULL);
	rp_msgbus_queued(bus, on_queued, NULL);
	while (!ended && rp_loop_run_once(loop, RP_NEVER) >= 0)
		;
	rp_redis_destroy(client);
	rp_msgbus_destroy(bus);
	rp_loop_timer_cancel(&timer);
	rp_loop_destroy(loop);
	return 0;
}
