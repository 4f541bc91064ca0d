/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The gRPC load generator: connects the channels, starts calls on schedule and records their
 * latencies. See calls.h.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "calls.h"

/** Maximum calls started in one loop iteration. */
#define BATCH_MAX 64u

void calls_fail(struct calls *c, const char *reason)
{
	if (c->failed)
		return;
	c->failed = true;
	snprintf(c->reason, sizeof(c->reason), "%s", reason);
	c->run->why = c->reason;
	c->run->finished = true;
}

static void on_state(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
	const char *reason, void *ctx)
{
	struct calls *c = ctx;
	unsigned i = 0;

	while (i < c->channel_count && c->channels[i] != channel)
		i++;
	if (state == RP_GRPC_CHANNEL_READY) {
		c->ready_count++;
		c->ready[i] = true;
	} else if (state == RP_GRPC_CHANNEL_LOST) {
		/* The server may not have started yet. */
		if (!c->started && !c->ready[i])
			c->redial_ns = rp_loop_clock_ns() + PERF_DIAL_AGAIN_NS;
		else
			calls_fail(c, reason);
	}
}

static void redial(struct calls *c)
{
	c->redial_ns = 0;
	for (unsigned i = 0; i < c->channel_count; i++)
		if (!c->ready[i] && rp_grpc_channel_connect(c->channels[i]) != 0)
			calls_fail(c, strerror(errno));
}

/* Records the completion of a call and frees its entry. `reason` is NULL after a success. */
static void call_end(struct perf_call *s, const char *reason)
{
	struct calls *c = s->calls;

	c->open--;
	s->next = c->free;
	c->free = (unsigned)(s - c->all);
	if (reason) {
		perf_pace_lost(&c->run->pace, s->planned_ns);
		if (!c->has_reported)
			fprintf(stderr, "ringperf: a call failed: %s\n", reason);
		c->has_reported = true;
	} else if (!c->ops->silent) {
		perf_pace_done(&c->run->pace, s->planned_ns, s->begun_ns, 1, rp_loop_clock_ns());
	}
}

static void done(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	call_end(ctx, code == RP_GRPC_OK ? NULL : message);
}

static int open_channels(struct calls *c)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();
	const struct perf_options *o = c->run->options;
	char address[64];

	config.on_state = on_state;
	config.ctx = c;
	config.message_bytes_max = PERF_MESSAGE_MAX + CALLS_OVERHEAD_BYTES;
	/* The window limits the output. */
	config.out_bytes_max = SIZE_MAX / 2;
	snprintf(address, sizeof(address), "%u.%u.%u.%u:%u", o->peer[0], o->peer[1], o->peer[2],
		o->peer[3], o->tcp_port);
	for (unsigned i = 0; i < c->channel_count; i++) {
		c->channels[i] = rp_grpc_channel_new(c->loop, address, &config);
		if (!c->channels[i] || rp_grpc_channel_connect(c->channels[i]) != 0)
			return -EIO;
	}
	return 0;
}

int calls_begin(struct perf_run *r, const struct calls_ops *ops)
{
	const struct perf_options *o = r->options;
	unsigned window = perf_run_window(r);
	struct calls *c = calloc(1, sizeof(*c));

	if (!c)
		return -ENOMEM;
	r->state = c;
	*c = (struct calls){.run = r,
		.ops = ops,
		.loop = rp_loop_new(),
		.channel_count = o->connections,
		.call_count = o->connections * window,
		.buffer = calloc(1, o->size + CALLS_OVERHEAD_BYTES),
		.value = calloc(1, o->size)};
	c->channels = calloc(c->channel_count, sizeof(struct rp_grpc_channel *));
	c->ready = calloc(c->channel_count, sizeof(*c->ready));
	c->all = calloc(c->call_count, sizeof(*c->all));
	if (!c->loop || !c->channels || !c->ready || !c->all || !c->buffer || !c->value) {
		r->why = "out of memory or file descriptors";
		return -ENOMEM;
	}
	if (!o->has_peer) {
		r->why = "--peer is required";
		return -EINVAL;
	}
	if (open_channels(c) != 0) {
		r->why = "cannot start a connection to --peer";
		return -EIO;
	}
	for (unsigned i = 0; i < c->call_count; i++)
		c->all[i] = (struct perf_call){
			.calls = c, .channel = c->channels[i % c->channel_count], .next = i + 1};
	return 0;
}

static bool begin_one(struct calls *c, uint64_t now_ns)
{
	struct perf_call *s = &c->all[c->free];
	const uint8_t *data;
	size_t length;

	s->planned_ns = perf_pace_take(&c->run->pace, now_ns);
	s->begun_ns = now_ns;
	c->building = s;
	c->free = s->next;
	c->open++;
	length = c->ops->request(c, c->sent++, &data);
	if (rp_grpc_channel_unary(
		    s->channel, c->ops->path, NULL, 0, RP_NEVER, data, length, done, s))
		return true;
	c->open--;
	calls_fail(c, strerror(errno));
	return false;
}

/* Finishes the run when its time is over and the open calls have completed or timed out. */
static void finish(struct calls *c, uint64_t now_ns)
{
	struct perf_pace *p = &c->run->pace;
	uint64_t end_ns = p->begin_ns + p->config.warmup_ns + p->config.run_ns + p->config.cool_ns;
	bool open = c->open > 0 || p->done + p->lost < p->planned * RP_MAX(p->config.fan_out, 1u);

	if (perf_pace_over(p, now_ns))
		c->run->finished |= !open || now_ns - end_ns >= c->run->options->connect_ns;
}

bool calls_poll(struct perf_run *r, uint64_t now_ns)
{
	struct calls *c = r->state;
	uint64_t next_ns, wait_ns = 0;
	unsigned n = 0;
	int events;

	if (!c->started) {
		if (now_ns - r->begun_ns > r->options->connect_ns)
			calls_fail(c, "timed out waiting for the server; check --peer and --port");
		if (c->redial_ns && rp_loop_clock_ns() >= c->redial_ns)
			redial(c);
		c->started =
			c->ready_count == c->channel_count && (!c->ops->ready || c->ops->ready(c));
		if (c->started)
			perf_run_pace(r, now_ns);
	}
	while (c->started && n < BATCH_MAX && c->free < c->call_count &&
		perf_pace_due(&r->pace, now_ns) && begin_one(c, now_ns))
		n++;
	if (c->started && c->free == c->call_count && perf_pace_due(&r->pace, now_ns))
		perf_pace_block(&r->pace, PERF_WINDOW_FULL);
	if (c->started)
		finish(c, now_ns);
	/* Wake up before the next scheduled call, because epoll waits in whole milliseconds. */
	next_ns = c->started ? perf_pace_next(&r->pace, now_ns) : RP_NEVER;
	if (c->free == c->call_count || next_ns == RP_NEVER)
		wait_ns = RP_NS_PER_MS;
	else if (next_ns > now_ns + 2 * RP_NS_PER_MS)
		wait_ns = next_ns - now_ns - RP_NS_PER_MS;
	/* An iteration either works or sleeps, so that the sleep does not count as busy time. */
	if (r->finished || n > 0 || c->had_events)
		wait_ns = 0;
	events = rp_loop_run_once(c->loop, RP_MIN(wait_ns, 10 * RP_NS_PER_MS));
	if (events < 0)
		calls_fail(c, "epoll_wait failed");
	c->had_events = events > 0;
	return n > 0 || (c->had_events && wait_ns == 0);
}

void calls_end(struct perf_run *r, uint64_t now_ns)
{
	struct calls *c = r->state;

	if (!c)
		return;
	/* Copy the message, because the run outlives this struct. */
	if (r->why == c->reason)
		r->why = strcpy(r->reason, c->reason);
	for (unsigned i = 0; c->channels && i < c->channel_count; i++)
		rp_grpc_channel_destroy(c->channels[i]);
	rp_loop_destroy(c->loop);
	free(c->channels);
	free(c->ready);
	free(c->all);
	free(c->buffer);
	free(c->value);
	free(c->mode);
	free(c);
	r->state = NULL;
}
