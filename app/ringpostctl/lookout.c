/* SPDX-License-Identifier: Apache-2.0 */

/* Decides when a consumer leaves a node that is not ready; see lookout.h. */

#include <unistd.h>

#include <base/util/assert.h>
#include <base/util/rand.h>

#include "lookout.h"

/* The first pause is short, because the node has waited for health.grace_ms already. */
#define FIRST_PAUSE_NS RP_NS_PER_S
#define PAUSE_NS (6 * RP_NS_PER_S)
/* The nodes check their health once a second, so one node can become ready that much later. */
#define CONFIRM_NS (1500 * RP_NS_PER_MS)

static void on_readiness(
	struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct lookout *l = ctx;

	l->is_node_unready = probe_result_of(data, length) == PROBE_NOT_READY;
}

static void on_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message, void *ctx)
{
	struct lookout *l = ctx;

	l->watch = NULL;
}

/* The timer only has to end the wait of the event loop. */
static void on_timer(void *ctx)
{
}

void lookout_start(struct lookout *l, struct client *c)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = on_readiness, .on_finish = on_finish};

	lookout_stop(l);
	if (c->endpoint_count == 1)
		return;
	l->client = c;
	rp_loop_timer_setup(&l->timer, on_timer, NULL);
	l->watch = rp_grpc_channel_call(
		c->channel, "/grpc.health.v1.Health/Watch", NULL, 0, RP_NEVER, &ops, l);
	RP_ASSERT(l->watch != NULL);
	rp_grpc_client_call_send(l->watch, "", 0);
	rp_grpc_client_call_half_close(l->watch);
}

static void end_search(struct lookout *l)
{
	probe_close(&l->probe);
	rp_loop_timer_cancel(&l->timer);
	l->state = LOOKOUT_IDLE;
}

void lookout_stop(struct lookout *l)
{
	if (!l->client)
		return;
	end_search(l);
	if (l->watch)
		rp_grpc_client_call_cancel(l->watch);
	*l = (struct lookout){0};
}

/* The pause is random, so that the probes of many consumers are spread out. */
static void pause_before_round(struct lookout *l, uint64_t ceiling_ns)
{
	struct rp_rand rand = {rp_loop_clock_ns() ^ (uint64_t)getpid() << 32};

	l->candidate = l->client->current_endpoint;
	l->state = LOOKOUT_PAUSING;
	rp_loop_timer_in(
		l->client->loop, &l->timer, ceiling_ns - rp_rand_below(&rand, ceiling_ns / 2));
}

/* Probes the next endpoint, or pauses after the last one. */
static void probe_next(struct lookout *l)
{
	struct client *c = l->client;

	l->candidate = (l->candidate + 1) % c->endpoint_count;
	if (l->candidate == c->current_endpoint) {
		pause_before_round(l, PAUSE_NS);
		return;
	}
	l->state = LOOKOUT_PROBING;
	probe_start(&l->probe, c->loop, &c->endpoints[l->candidate]);
	/* The probe may have failed already. */
	rp_loop_wake(c->loop);
}

static void take_result(struct lookout *l)
{
	enum probe_result result = l->probe.result;

	probe_close(&l->probe);
	if (result != PROBE_READY) {
		probe_next(l);
		return;
	}
	l->state = LOOKOUT_CONFIRMING;
	rp_loop_timer_in(l->client->loop, &l->timer, CONFIRM_NS);
}

bool lookout_step(struct lookout *l)
{
	if (!l->is_node_unready) {
		if (l->state != LOOKOUT_IDLE)
			end_search(l);
		return false;
	}
	if (rp_loop_timer_armed(&l->timer))
		return false;
	switch (l->state) {
	case LOOKOUT_IDLE:
		pause_before_round(l, FIRST_PAUSE_NS);
		break;
	case LOOKOUT_PAUSING:
		probe_next(l);
		break;
	case LOOKOUT_PROBING:
		if (l->probe.result != PROBE_PENDING)
			take_result(l);
		break;
	case LOOKOUT_CONFIRMING:
		l->client->next_endpoint = l->candidate;
		return true;
	}
	return false;
}
