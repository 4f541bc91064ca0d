/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Executes the simulator's events, and implements the functions that scenarios call: client
 * operations, faults and operator actions. See sim.h.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_cycles.h>
#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <base/util/assert.h>
#include <base/util/list.h>
#include <base/util/mbuf.h>

#include "sim_priv.h"
#include "../eal.h"

#define BURST 32
#define CYCLES_MAX 100000

struct rp_rand *sim_rand(struct sim *s)
{
	return &s->rand;
}

void sim_eal_start(void)
{
	RP_ASSERT(test_eal_init(512) >= 0);
}

struct sim *sim_create(const struct sim_options *options, const struct sim_hooks *hooks)
{
	struct sim *s = calloc(1, sizeof(*s));

	RP_ASSERT(
		s != NULL && options->nodes <= SIM_NODES_MAX && options->shards <= SIM_SHARDS_MAX);
	s->options = *options;
	s->hooks = *hooks;
	s->rand = (struct rp_rand){options->seed};
	s->now_ns = RP_NS_PER_S;
	for (unsigned i = 0; i < options->nodes; i++)
		sim_node_new(s, i);
	for (unsigned i = 0; i < options->nodes; i++)
		sim_node_start(&s->nodes[i]);
	return s;
}

/* ---- executing events ---- */

/*
 * Acts as an Ethernet switch. Delivers a copy of a frame to each addressed node, subject to cuts
 * and impairments, and frees the frame.
 */
static void transmit(struct sim_node *n, struct rte_mbuf *frame)
{
	struct sim *s = n->sim;
	static const uint8_t broadcast[6] = {255, 255, 255, 255, 255, 255};
	const uint8_t *dst = rte_pktmbuf_mtod(frame, const uint8_t *);

	for (unsigned i = 0; i < s->options.nodes; i++) {
		struct rp_impair_verdict v;

		if (i == n->index || s->nodes[i].down || s->frames_cut[n->index][i] ||
			(memcmp(dst, broadcast, 6) != 0 && dst[5] != i + 1))
			continue;
		v = rp_impair_decide(&n->impair);
		for (unsigned c = 0; c < v.copies; c++) {
			struct rte_mbuf *copy =
				rte_pktmbuf_copy(frame, s->nodes[i].queue_pool, 0, UINT32_MAX);

			if (!copy)
				continue;
			sim_schedule(s, (struct event){.at_ns = s->now_ns + 1000 + v.delay_ns[c] +
								n->slow_ns + s->nodes[i].slow_ns,
						.type = EVENT_FRAME,
						.node = i,
						.frame = copy});
		}
	}
	rte_pktmbuf_free(frame);
}

/* Returns the cycle counter, or 0 if the scenario does not count cycles. */
static uint64_t cycles_now(const struct sim_node *n)
{
	return n->options.count_cycles ? rte_rdtsc() : 0;
}

/*
 * Adds the cycles since `begin` to a total. The cap keeps preemption of the simulator out of the
 * total.
 */
static void add_cycles(uint64_t *cycles, uint64_t begin)
{
	uint64_t took = begin ? rte_rdtsc() - begin : 0;

	*cycles += RP_MIN(took, CYCLES_MAX);
}

/* Runs one loop iteration of a shard and schedules the next iteration. */
static void run_shard(struct sim_node *n, unsigned shard)
{
	struct rp_engine *e = n->shards[shard].engine;
	struct rte_mbuf *out[BURST];
	uint64_t begin = cycles_now(n);
	unsigned got;
	bool busy = rp_engine_poll(e, n->sim->now_ns);

	add_cycles(&n->shards[shard].cycles, begin);

	if (rp_engine_tcp(e, 0) && (n->sim->options.stacks != SIM_STACKS_REDIRECT ||
					   shard == sim_link_shard(&n->options))) {
		do {
			begin = cycles_now(n);
			got = rp_engine_tx(e, 0, out, BURST);
			add_cycles(&n->shards[shard].cycles, begin);
			for (unsigned i = 0; i < got; i++)
				transmit(n, out[i]);
		} while (got > 0);
	}
	/* An iteration takes at least a microsecond, so time advances even for a busy shard. */
	sim_wake_shard(n, shard,
		RP_MAX(busy ? 0 : rp_engine_next_deadline(e), n->sim->now_ns + 1000 + n->slow_ns));
}

static void run_control(struct sim_node *n)
{
	uint64_t begin = cycles_now(n), at_ns = rp_broker_run(n->control, sim_now_of(n));

	add_cycles(&n->control_cycles, begin);
	sim_wake_control(n, RP_MAX(at_ns, n->sim->now_ns + 1000 + n->slow_ns));
}

static void on_ring(struct sim_node *n, const struct event *e)
{
	uint64_t begin = cycles_now(n);

	if (e->shard == RP_ENGINE_CONTROL) {
		n->to_control[e->from]--;
		rp_broker_on_message(n->control, e->from, &e->m, sim_now_of(n));
		add_cycles(&n->control_cycles, begin);
		sim_wake_control(n, n->sim->now_ns);
		return;
	}
	if (e->from == RP_ENGINE_CONTROL)
		n->to_shard[e->shard]--;
	else
		n->between_shards[e->from][e->shard]--;
	rp_engine_on_message(n->shards[e->shard].engine, e->from, &e->m, n->sim->now_ns);
	add_cycles(&n->shards[e->shard].cycles, begin);
	sim_wake_shard(n, e->shard, n->sim->now_ns);
}

static void on_request(struct sim_node *n, const struct event *e)
{
	struct rp_span bytes = {e->bytes, e->length}, answer = {0};
	uint64_t from = sim_node_id(e->peer);
	int rc;

	if (n->sim->calls_cut) {
		sim_response(n, e->peer, e->kind, answer, e->token, true);
		return;
	}
	if (e->kind >= 0) {
		rc = rp_broker_on_request(n->control, from, (enum rp_repl_kind)e->kind, bytes,
			&answer, sim_now_of(n));
		sim_response(n, e->peer, e->kind, answer, e->token, rc != 0);
	} else {
		struct fallback_call *w = calloc(1, sizeof(*w));

		RP_ASSERT(w != NULL);
		*w = (struct fallback_call){
			.id = ++n->fallback_call_id_last, .token = e->token, .caller = e->peer};
		rp_list_push_back(&n->fallback_calls, &w->node);
		if (rp_broker_fallback_receive(n->control, from, bytes, w->id) != 0) {
			rp_list_unlink(&w->node);
			free(w);
			sim_response(n, e->peer, -1, answer, e->token, true);
		}
	}
	sim_wake_control(n, n->sim->now_ns);
}

static void on_response(struct sim_node *n, const struct event *e)
{
	struct rp_span answer = {e->bytes, e->length};

	if (e->kind >= 0)
		rp_broker_peer_result(n->control, e->token, e->failed, answer, sim_now_of(n));
	else
		rp_broker_fallback_result(n->control, e->token, e->failed);
	sim_wake_control(n, n->sim->now_ns);
}

/* Returns true if two nodes cannot connect. A connection needs both directions. */
static bool is_disconnected(const struct sim *s, unsigned a, unsigned b)
{
	return s->nodes[a].down || s->nodes[b].down || s->nodes[b].frozen_until_ns > s->now_ns ||
	       s->calls_cut_from[a][b] || s->calls_cut_from[b][a];
}

static void on_dialed(struct sim_node *n, const struct event *e)
{
	static const uint8_t uuid[RP_UUID_BYTES] = "a cluster's uuid";

	if (n->peers[e->peer] == RP_REPL_NO_PEER)
		return; /* The peer was removed during the dial. */
	if (n->sim->calls_cut || is_disconnected(n->sim, n->index, e->peer)) {
		/*
		 * The third argument tells the broker that the peer is absent, and not merely
		 * unreachable.
		 */
		rp_broker_peer_failed(n->control, n->peers[e->peer],
			n->sim->calls_cut || n->sim->nodes[e->peer].down, sim_now_of(n));
	} else {
		n->peer_open[e->peer] = true;
		if (rp_broker_peer_connected(n->control, n->peers[e->peer], sim_node_id(e->peer),
			    uuid, sim_now_of(n)) != 0)
			n->peer_open[e->peer] = false;
	}
	sim_wake_control(n, n->sim->now_ns);
}

/*
 * Returns the shard that receives a frame: the RSS hash decides for TCP over IPv4, if RSS is
 * enabled.
 */
static unsigned queue_of(const struct sim_node *n, const struct rte_mbuf *frame)
{
	const uint8_t *p = rte_pktmbuf_mtod(frame, const uint8_t *), *ip = p + 14;
	const uint8_t *ports = ip + (ip[0] & 15) * 4;
	union rp_ip src, dst;
	struct rp_place_flow flow = {.src = &src, .dst = &dst};

	if (n->sim->options.stacks != SIM_STACKS_RSS || p[12] != 8 || p[13] != 0 || ip[9] != 6)
		return sim_link_shard(&n->options);
	src = rp_ip_from4(ip + 12);
	dst = rp_ip_from4(ip + 16);
	flow.src_port = (uint16_t)(ports[0] << 8 | ports[1]);
	flow.dst_port = (uint16_t)(ports[2] << 8 | ports[3]);
	return rp_place_shard_of(&n->place, &flow);
}

/*
 * Drops an event whose node has crashed since the event was scheduled. A dropped request fails at
 * its caller. Returns true if the event was dropped.
 */
static bool drop_if_node_crashed(struct sim *s, struct event *e)
{
	struct sim_node *n = &s->nodes[e->node];

	if (e->type == EVENT_TIMER || (!n->down && e->incarnation == n->incarnation))
		return false;
	if (e->type == EVENT_REQUEST)
		sim_response(n, e->peer, e->kind, (struct rp_span){0}, e->token, true);
	rte_pktmbuf_free(e->frame);
	rp_ring_msg_free(&e->m);
	free(e->bytes);
	return true;
}

/* Postpones an event of a frozen node until the node resumes. Returns true if the node is frozen.
 */
static bool postpone_if_frozen(struct sim *s, struct event *e)
{
	struct sim_node *n = &s->nodes[e->node];

	if (e->type == EVENT_TIMER || n->frozen_until_ns <= s->now_ns)
		return false;
	if (e->type == EVENT_FRAME) {
		rte_pktmbuf_free(e->frame);
		return true;
	}
	if (e->type == EVENT_WAKE_SHARD && n->shards[e->shard].wake_ns == e->at_ns)
		n->shards[e->shard].wake_ns = n->frozen_until_ns;
	if (e->type == EVENT_WAKE_CONTROL && n->control_wake_ns == e->at_ns)
		n->control_wake_ns = n->frozen_until_ns;
	e->at_ns = n->frozen_until_ns;
	sim_schedule(s, *e);
	return true;
}

/* Begins a phase of a graceful stop, with the daemon's default timeout. */
static void stop_phase_begin(struct sim_node *n, enum rp_ring_stop_phase phase)
{
	uint64_t timeout_ms = phase == RP_RING_STOP_QUEUES ? 5000 : 500;

	n->stop_phase = phase;
	n->shards_stopped = 0;
	rp_broker_stop(n->control, phase);
	sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns + timeout_ms * RP_NS_PER_MS,
				     .type = EVENT_STOP,
				     .node = n->index,
				     .token = phase});
}

static void dispatch(struct sim *s, struct event *e)
{
	struct sim_node *n = &s->nodes[e->node];

	if (drop_if_node_crashed(s, e) || postpone_if_frozen(s, e))
		return;

	switch (e->type) {
	case EVENT_WAKE_SHARD:
		if (n->shards[e->shard].wake_ns == e->at_ns) {
			n->shards[e->shard].wake_ns = RP_NEVER;
			run_shard(n, e->shard);
		}
		break;
	case EVENT_WAKE_CONTROL:
		if (n->control_wake_ns == e->at_ns) {
			n->control_wake_ns = RP_NEVER;
			run_control(n);
		}
		break;
	case EVENT_FRAME: {
		unsigned shard = queue_of(n, e->frame);

		uint64_t begin = cycles_now(n);

		rp_engine_rx(n->shards[shard].engine, 0, &e->frame, 1, s->now_ns);
		add_cycles(&n->shards[shard].cycles, begin);
		sim_wake_shard(n, shard, s->now_ns);
		break;
	}
	case EVENT_RING:
		on_ring(n, e);
		break;
	case EVENT_DIALED:
		on_dialed(n, e);
		break;
	case EVENT_REQUEST:
		on_request(n, e);
		break;
	case EVENT_RESPONSE:
		on_response(n, e);
		break;
	case EVENT_STOP:
		if (e->token == RP_RING_STOP_LINKS)
			s->hooks.stopped(s->hooks.ctx, n->index);
		else if (n->stop_phase == RP_RING_STOP_QUEUES)
			stop_phase_begin(n, RP_RING_STOP_LINKS);
		break;
	case EVENT_TIMER:
		s->hooks.timer(s->hooks.ctx, e->token);
		break;
	}
	free(e->bytes);
}

/* Adds an event to the digest that RP_SIM_DIGEST prints. */
static void trace_event(struct sim *s, const struct event *e)
{
	uint64_t fields[] = {
		e->at_ns, e->type, e->node, e->shard, e->length, e->frame ? e->frame->pkt_len : 0};

	s->event_count++;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(fields); i++)
		s->event_digest = (s->event_digest ^ fields[i]) * 0x100000001b3ull;
}

bool sim_run_until(struct sim *s, uint64_t until_ns, bool (*done)(void *ctx), void *ctx)
{
	struct event *e;

	while ((e = sim_next_event(s, until_ns))) {
		s->now_ns = e->at_ns;
		trace_event(s, e);
		dispatch(s, e);
		sim_event_done(s, e);
		if (done && done(ctx))
			return true;
	}
	s->now_ns = until_ns;
	return done ? done(ctx) : true;
}

uint64_t sim_cycles(const struct sim *s, unsigned node, unsigned shard)
{
	const struct sim_node *n = &s->nodes[node];

	return shard == RP_ENGINE_CONTROL ? n->control_cycles : n->shards[shard].cycles;
}

void sim_at(struct sim *s, uint64_t at_ns, uint64_t id)
{
	sim_schedule(
		s, (struct event){
			   .at_ns = RP_MAX(at_ns, s->now_ns), .type = EVENT_TIMER, .token = id});
}

/* ---- faults ---- */

void sim_crash(struct sim *s, unsigned node)
{
	struct sim_node *n = &s->nodes[node];

	RP_ASSERT(!n->down);
	sim_node_free(n);
	n->down = true;
	n->incarnation++;
	for (unsigned i = 0; i < s->options.nodes; i++) {
		struct sim_node *o = &s->nodes[i];

		if (i == node || o->down || !o->peer_open[node])
			continue;
		o->peer_open[node] = false;
		/* The kernel of the crashed node resets the gRPC connections. */
		rp_broker_peer_failed(o->control, o->peers[node], true, sim_now_of(o));
		sim_wake_control(o, s->now_ns);
	}
}

void sim_stop(struct sim *s, unsigned node)
{
	struct sim_node *n = &s->nodes[node];

	RP_ASSERT(!n->down && n->stop_phase == RP_RING_STOP_NONE);
	while (!rp_list_empty(&n->consumers)) {
		struct sim_client *client =
			rp_list_entry(n->consumers.next, struct sim_client, link);

		rp_broker_consumer_close(n->control, client->consumer, RP_CONSUMER_CLOSE_SHUTDOWN);
		sim_consumer_ops.end(client, client->consumer, RP_BROKER_TEXT_DRAINING, true);
	}
	stop_phase_begin(n, RP_RING_STOP_QUEUES);
}

void sim_freeze(struct sim *s, unsigned node, uint64_t until_ns)
{
	if (s->nodes[node].frozen_until_ns <= s->now_ns)
		s->nodes[node].frozen_until_ns = until_ns;
}

bool sim_is_serving(const struct sim *s, unsigned node)
{
	const struct sim_node *n = &s->nodes[node];

	return !n->down && n->frozen_until_ns <= s->now_ns && !n->limits.draining &&
	       n->stop_phase == RP_RING_STOP_NONE &&
	       rp_repl_state_of(rp_broker_repl(n->control), n->id) == RP_REPL_ONLINE;
}

void sim_restart(struct sim *s, unsigned node)
{
	struct sim_node *n = &s->nodes[node];

	RP_ASSERT(n->down);
	n->down = false;
	sim_node_new(s, node);
	sim_node_start(n);
}

bool sim_is_down(const struct sim *s, unsigned node)
{
	return s->nodes[node].down;
}

void sim_cut(struct sim *s, unsigned from, unsigned to, bool frames, bool calls)
{
	s->frames_cut[from][to] = frames;
	s->calls_cut_from[from][to] = calls;
}

void sim_reset_links(struct sim *s, unsigned node, unsigned other)
{
	struct sim_node *n = &s->nodes[node];
	unsigned lead = sim_link_shard(&n->options);

	rp_links_violation(rp_engine_links(n->shards[lead].engine), sim_node_id(other), s->now_ns);
	sim_wake_shard(n, lead, s->now_ns);
}

void sim_set_skew(struct sim *s, unsigned node, int64_t skew_us)
{
	struct sim_node *n = &s->nodes[node];

	n->skew_us = skew_us;
	for (unsigned k = 0; !n->down && k < n->options.shards; k++)
		rp_engine_set_wall_offset(n->shards[k].engine, ((int64_t)WALL_US + skew_us) * 1000);
}

void sim_set_slow(struct sim *s, unsigned node, uint64_t slow_ns)
{
	s->nodes[node].slow_ns = slow_ns;
}

/* ---- operator actions ---- */

static void apply_limits(struct sim_node *n)
{
	if (n->down)
		return;
	rp_broker_set_limits(n->control, &n->limits);
	sim_wake_control(n, n->sim->now_ns);
}

void sim_set_limits(struct sim *s, unsigned node, const struct rp_broker_limits *limits)
{
	struct sim_node *n = &s->nodes[node];
	bool draining = n->limits.draining;

	n->limits = *limits;
	n->limits.draining = draining;
	apply_limits(n);
}

void sim_drain(struct sim *s, unsigned node, bool on)
{
	struct sim_node *n = &s->nodes[node];

	n->limits.draining = on;
	apply_limits(n);
	if (!n->down)
		rp_broker_set_draining(n->control, on, sim_now_of(n));
}

void sim_set_zone_isolated(struct sim *s, unsigned node, unsigned other, bool isolated)
{
	struct sim_node *n = &s->nodes[node];

	n->isolated[other] = isolated;
	if (!n->down)
		sim_apply_zone_rules(n);
}

void sim_set_peer(struct sim *s, unsigned node, unsigned other, bool is_peer)
{
	struct sim_node *n = &s->nodes[node];

	if (n->down || is_peer == (n->peers[other] != RP_REPL_NO_PEER))
		return;
	if (is_peer) {
		sim_peer_add(n, other);
	} else {
		rp_broker_peer_remove(n->control, n->peers[other], sim_now_of(n));
		n->peers[other] = RP_REPL_NO_PEER;
		n->peer_open[other] = false;
	}
	sim_wake_control(n, s->now_ns);
}

/* Reads the next key after `at` that is not a tombstone, and stores that key in `at`. */
static bool next_live(struct rp_kv *kv, struct rp_kv_record *r, uint8_t *at, size_t *length)
{
	const struct rp_span end = {(const uint8_t *)"\xff", 1};

	do {
		if (rp_kv_record_page(kv, (struct rp_span){at, *length}, *length > 0, end, r, 1) ==
			0)
			return false;
		RP_ASSERT(r->key.length <= 1024);
		memcpy(at, r->key.data, r->key.length);
		*length = r->key.length;
	} while (r->deleted);
	return true;
}

bool sim_stores_equal(struct sim *s, unsigned a, unsigned b, char *why, size_t size)
{
	uint8_t at[2][1024];
	size_t length[2] = {0, 0};
	struct rp_kv_record r[2];

	for (;;) {
		bool more[2];

		more[0] = next_live(rp_broker_kv(s->nodes[a].control), &r[0], at[0], &length[0]);
		more[1] = next_live(rp_broker_kv(s->nodes[b].control), &r[1], at[1], &length[1]);
		if (!more[0] && !more[1])
			return true;
		if (more[0] && more[1] && r[0].key.length == r[1].key.length &&
			r[0].value.length == r[1].value.length &&
			memcmp(r[0].key.data, r[1].key.data, r[0].key.length) == 0 &&
			memcmp(r[0].value.data, r[1].value.data, r[0].value.length) == 0)
			continue;
		snprintf(why, size, "node %u has \"%.*s\" = \"%.*s\", node %u \"%.*s\" = \"%.*s\"",
			a, more[0] ? (int)r[0].key.length : 0, (const char *)at[0],
			more[0] ? (int)r[0].value.length : 0, (const char *)r[0].value.data, b,
			more[1] ? (int)r[1].key.length : 0, (const char *)at[1],
			more[1] ? (int)r[1].value.length : 0, (const char *)r[1].value.data);
		return false;
	}
}

/* ---- operations ---- */

static struct rp_span text(const char *t)
{
	return (struct rp_span){(const uint8_t *)t, strlen(t)};
}

/* Copies a span to `*at`, advances `*at`, and returns the copy. */
static struct rp_span keep(uint8_t **at, struct rp_span span)
{
	*at = rp_span_write(*at, span);
	return (struct rp_span){*at - span.length, span.length};
}

int sim_submit(struct sim *s, unsigned node, const char *queue, const struct rp_request *request,
	uint64_t token)
{
	struct sim_node *n = &s->nodes[node];
	struct rp_request op = *request;
	struct sim_client *client;
	uint8_t *at;
	int rc;

	if (n->down || n->stop_phase != RP_RING_STOP_NONE)
		return -ENOTCONN;
	client = sim_client_new(
		n, &n->requests, token, strlen(queue) + op.key.length + op.value.length);
	at = client->bytes;
	op.name = keep(&at, text(queue));
	op.hash = rp_queue_hash(op.name.data, op.name.length);
	op.key = keep(&at, op.key);
	op.value = keep(&at, op.value);
	op.done = sim_request_done;
	op.ctx = client;
	rc = rp_broker_submit(n->control, &op, sim_now_of(n));
	if (rc != 0)
		sim_client_free(client);
	sim_wake_control(n, s->now_ns);
	return rc;
}

int sim_put(struct sim *s, unsigned node, const char *queue, const char *tail, const void *value,
	size_t length, uint64_t token)
{
	struct rp_request op = {
		.type = RP_REQUEST_PUT,
		.key = text(tail),
		.value = {value, length},
	};

	return sim_submit(s, node, queue, &op, token);
}

int sim_ack(struct sim *s, unsigned node, const char *queue, uint64_t idx,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t token)
{
	struct rp_request op = {
		.type = RP_REQUEST_ACK,
		.message_id = idx,
	};

	memcpy(op.uuid, uuid, sizeof(op.uuid));
	return sim_submit(s, node, queue, &op, token);
}

int sim_consumer_open(struct sim *s, unsigned node, const char *queue,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t consumer)
{
	return sim_consumer_resume(s, node, queue, uuid, consumer, 0);
}

int sim_consumer_resume(struct sim *s, unsigned node, const char *queue,
	const uint8_t uuid[RP_UUID_BYTES], uint64_t consumer, int64_t start_revision)
{
	struct sim_node *n = &s->nodes[node];
	struct rp_consumer_params params = {
		.name = text(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.start_revision = start_revision,
		.ops = &sim_consumer_ops,
	};
	struct sim_client *client;
	int rc;

	if (n->down || n->limits.draining || n->stop_phase != RP_RING_STOP_NONE)
		return n->down ? -ENOTCONN : -EBUSY;
	memcpy(params.uuid, uuid, RP_UUID_BYTES);
	params.ctx = client = sim_client_new(n, &n->consumers, consumer, 0);
	rc = rp_broker_consumer_open(n->control, &params, &client->consumer, sim_now_of(n));
	if (rc != 0)
		sim_client_free(client);
	sim_wake_control(n, s->now_ns);
	return rc;
}

/* Returns the open consumer with a scenario's handle, or NULL. */
static struct sim_client *consumer_find(struct sim_node *n, uint64_t handle)
{
	struct rp_list *l;

	rp_list_foreach (l, &n->consumers)
		if (rp_list_entry(l, struct sim_client, link)->handle == handle)
			return rp_list_entry(l, struct sim_client, link);
	return NULL;
}

void sim_consumer_close(struct sim *s, unsigned node, uint64_t consumer)
{
	struct sim_node *n = &s->nodes[node];
	struct sim_client *client;

	if (n->down)
		return;
	client = consumer_find(n, consumer);
	if (client) {
		rp_broker_consumer_close(
			n->control, client->consumer, RP_CONSUMER_CLOSE_DISCONNECTED);
		sim_client_free(client);
	}
	sim_wake_control(n, s->now_ns);
}

void sim_consumer_written(struct sim *s, unsigned node, uint64_t consumer, int64_t revision)
{
	struct sim_node *n = &s->nodes[node];
	struct sim_client *client;

	if (n->down)
		return;
	client = consumer_find(n, consumer);
	if (client)
		rp_broker_consumer_written(n->control, client->consumer, revision);
	sim_wake_control(n, s->now_ns);
}

void sim_network(struct sim *s, const struct rp_impair_spec *spec)
{
	for (unsigned i = 0; i < s->options.nodes; i++)
		rp_impair_set(&s->nodes[i].impair, spec);
}

void sim_calls_cut(struct sim *s, bool cut)
{
	s->calls_cut = cut;
}

struct rp_broker *sim_broker(struct sim *s, unsigned node)
{
	return s->nodes[node].control;
}

unsigned sim_shards(const struct sim *s, unsigned node)
{
	return s->nodes[node].options.shards;
}

struct rp_engine *sim_engine(struct sim *s, unsigned node, unsigned shard)
{
	return s->nodes[node].shards[shard].engine;
}

bool sim_is_joined(struct sim *s)
{
	for (unsigned i = 0; i < s->options.nodes; i++) {
		struct sim_node *n = &s->nodes[i];

		if (n->down || rp_links_up_count(rp_engine_links(
				       n->shards[sim_link_shard(&n->options)].engine)) !=
				       s->options.nodes - 1)
			return false;
		for (unsigned p = 0; p < s->options.nodes; p++)
			if (rp_repl_state_of(rp_broker_repl(n->control), sim_node_id(p)) !=
				RP_REPL_ONLINE)
				return false;
	}
	return true;
}

/* ---- teardown ---- */

/* Reports a leak. The next simulation reuses a pool that has none. */
static void check_pool(struct sim *s, struct rte_mempool *pool)
{
	unsigned in_use = rte_mempool_in_use_count(pool);

	if (in_use > 0 && s->fault[0] == '\0')
		snprintf(s->fault, sizeof(s->fault), "%u buffers of %s have leaked", in_use,
			pool->name);
	if (in_use > 0)
		rte_mempool_free(pool);
}

const char *sim_destroy(struct sim *s)
{
	static char fault[sizeof(s->fault)];

	/* A change that only restructures code must leave this line the same for every seed. */
	if (getenv("RP_SIM_DIGEST"))
		printf("trace: %" PRIu64 " events, digest %016" PRIx64 "\n", s->event_count,
			s->event_digest);
	sim_events_free(s);
	for (unsigned i = 0; i < s->options.nodes; i++) {
		if (!s->nodes[i].down)
			sim_node_free(&s->nodes[i]);
	}
	/*
	 * An mbuf may refer to another node's pool, so check the pools only after all nodes are
	 * freed.
	 */
	for (unsigned i = 0; i < s->options.nodes; i++) {
		check_pool(s, s->nodes[i].queue_pool);
		check_pool(s, s->nodes[i].frame_pool);
	}
	memcpy(fault, s->fault, sizeof(fault));
	free(s);
	return fault[0] ? fault : NULL;
}
