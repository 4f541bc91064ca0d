/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Executes the simulator's events, and implements the functions that scenarios call: faults
 * and operator actions. See sim.h.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_cycles.h>
#include <rte_ether.h>
#include <rte_ip.h>
#include <rte_tcp.h>
#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <base/util/assert.h>
#include <base/util/list.h>
#include <base/util/mbuf.h>
#include <check/queue/check.h>

#include "listener.h"
#include "../eal.h"

#define BURST 32
#define CYCLES_MAX 100000
#define SWITCH_BUFFER_NS (100 * RP_NS_PER_MS)

struct rp_rand *sim_rand(struct sim *s)
{
	return &s->rand;
}

void sim_eal_start(void)
{
	RP_ASSERT(test_eal_init(512) >= 0);
}

/* The average cost of the invariant checker, which is a small part of an iteration's. */
#define CONDITIONS_PER_ITERATION 60

struct sim *sim_create(const struct sim_options *options, const struct sim_hooks *hooks)
{
	struct sim *s = calloc(1, sizeof(*s));
	unsigned present = options->nodes - options->vacant;

	RP_ASSERT(
		s != NULL && options->nodes <= SIM_NODES_MAX && options->shards <= SIM_SHARDS_MAX);
	s->options = *options;
	s->hooks = *hooks;
	s->check_pace.conditions_per_call = CONDITIONS_PER_ITERATION;
	s->rand = (struct rp_rand){options->seed};
	s->now_ns = RP_NS_PER_S;
	rp_list_init(&s->connections);
	for (unsigned i = 0; i < options->nodes; i++)
		s->nodes[i] = (struct sim_node){
			.sim = s, .index = i, .id = i < present ? sim_node_id(i) : 0, .down = true};
	for (unsigned i = 0; i < present && !options->start_down; i++)
		sim_restart(s, i);
	return s;
}

/* ---- executing events ---- */

static bool happens(struct sim *s, double fraction)
{
	return fraction > 0 && (double)rp_rand_below(&s->rand, 1000000) < fraction * 1e6;
}

/* Swaps a bit between two 16-bit words of a TCP payload over IPv4, which preserves their sum. */
static void damage_payload(struct sim *s, struct rte_mbuf *frame)
{
	const struct rte_ether_hdr *ether = rte_pktmbuf_mtod(frame, const void *);
	const struct rte_ipv4_hdr *ip = (const void *)(ether + 1);
	const struct rte_tcp_hdr *tcp = (const void *)(ip + 1);
	uint8_t *bytes = rte_pktmbuf_mtod(frame, uint8_t *);
	size_t start, end, at;
	uint8_t different, bit;

	if (ether->ether_type != RTE_BE16(RTE_ETHER_TYPE_IPV4) || ip->next_proto_id != IPPROTO_TCP)
		return;
	start = sizeof(*ether) + sizeof(*ip) + 4u * (tcp->data_off >> 4);
	end = RP_MIN(sizeof(*ether) + rte_be_to_cpu_16(ip->total_length), (size_t)frame->data_len);
	if (end < start + 3)
		return;
	at = start + rp_rand_below(&s->rand, end - start - 2);
	different = bytes[at] ^ bytes[at + 2];
	bit = different & -different;
	bytes[at] ^= bit;
	bytes[at + 2] ^= bit;
}

uint64_t sim_serialize(const struct sim_node *n, uint64_t *sent_ns, size_t bytes)
{
	if (n->bytes_per_s == 0)
		return 0;
	*sent_ns = RP_MAX(*sent_ns, n->sim->now_ns) + bytes * RP_NS_PER_S / n->bytes_per_s;
	return *sent_ns - n->sim->now_ns;
}

/*
 * Acts as an Ethernet switch. Delivers a copy of a frame to each addressed node, subject to cuts
 * and impairments, and frees the frame.
 */
static void transmit(struct sim_node *n, unsigned port, struct rte_mbuf *frame)
{
	struct sim *s = n->sim;
	static const uint8_t broadcast[6] = {255, 255, 255, 255, 255, 255};
	const uint8_t *dst = rte_pktmbuf_mtod(frame, const uint8_t *);
	uint64_t at_ns = s->now_ns + 1000 + n->slow_ns;

	if (n->frames_sent_ns > s->now_ns + SWITCH_BUFFER_NS) {
		rte_pktmbuf_free(frame);
		return;
	}
	at_ns += sim_serialize(n, &n->frames_sent_ns, frame->pkt_len);
	for (unsigned k = 0; k < s->options.nodes * SIM_PORTS_MAX; k++) {
		unsigned i = k / SIM_PORTS_MAX, to = k % SIM_PORTS_MAX;
		struct rp_impair_verdict v;

		if (i == n->index || s->nodes[i].down || s->frames_cut[n->index][i] ||
			(memcmp(dst, broadcast, 6) != 0 && (dst[5] != i + 1 || dst[4] != to)))
			continue;
		if (to >= s->nodes[i].options.ports || (to != port && !s->options.one_subnet) ||
			happens(s, n->loss_sent[port]) || happens(s, s->nodes[i].loss_received[to]))
			continue;
		v = rp_impair_decide(&n->impair);
		for (unsigned c = 0; c < v.copies; c++) {
			struct rte_mbuf *copy =
				rte_pktmbuf_copy(frame, s->nodes[i].queue_pool, 0, UINT32_MAX);

			if (!copy)
				continue;
			if (happens(s, n->damage[port]))
				damage_payload(s, copy);
			sim_schedule(s,
				(struct event){.at_ns = at_ns + v.delay_ns[c] + s->nodes[i].slow_ns,
					.type = EVENT_FRAME,
					.node = i,
					.port = to,
					.frame = copy});
		}
	}
	rte_pktmbuf_free(frame);
}

uint64_t sim_cycles_now(const struct sim_node *n)
{
	return n->options.count_cycles ? rte_rdtsc() : 0;
}

/* The cap keeps preemption of the simulator out of the total. */
void sim_add_cycles(uint64_t *cycles, uint64_t begin)
{
	uint64_t took = begin ? rte_rdtsc() - begin : 0;

	*cycles += RP_MIN(took, CYCLES_MAX);
}

void sim_check_always(struct sim *s)
{
	s->check_pace.conditions_per_call = 0;
}

static const char *check_node(const struct sim_node *n)
{
	const struct rp_queues *shards[RP_ARRAY_SIZE(n->shards)];

	for (unsigned i = 0; i < n->options.shards; i++)
		shards[i] = rp_datapath_queues(n->shards[i].datapath);
	return rp_queues_check_node(shards, n->options.shards);
}

static void check_invariants(struct sim_node *n, unsigned shard)
{
	const struct rp_queues *qs = rp_datapath_queues(n->shards[shard].datapath);
	struct sim *s = n->sim;
	const char *report;
	struct check c;

	if (s->has_violated_invariant)
		return;
	report = rp_queues_check_paced(&c, qs, s->hooks.check_layer, &s->check_pace);
	if (!report)
		report = check_node(n);
	if (!report)
		return;
	s->has_violated_invariant = true;
	if (!s->hooks.invariant_violated)
		rp_assert_failed(report, __FILE__, __LINE__);
	s->hooks.invariant_violated(n->index, shard, report);
}

/* Runs one loop iteration of a shard and schedules the next iteration. */
static void run_shard(struct sim_node *n, unsigned shard)
{
	struct rp_datapath *dp = n->shards[shard].datapath;
	struct sim_listener *listener = n->shards[shard].listener;
	struct rte_mbuf *out[BURST];
	uint64_t begin = sim_cycles_now(n);
	unsigned got;
	bool busy = listener ? sim_listener_poll(listener) : rp_datapath_poll(dp, n->sim->now_ns);
	uint64_t due_ns =
		n->sim->hooks.shard_polled ? n->sim->hooks.shard_polled(n->index, shard) : RP_NEVER;

	sim_add_cycles(&n->shards[shard].cycles, begin);
	check_invariants(n, shard);

	if (rp_datapath_tcp(dp, 0) && (n->sim->options.stacks != SIM_STACKS_REDIRECT ||
					      shard == sim_link_shard(&n->options))) {
		for (unsigned port = 0; port < n->options.ports; port += got == 0) {
			begin = sim_cycles_now(n);
			got = rp_datapath_tx(dp, port, out, BURST);
			sim_add_cycles(&n->shards[shard].cycles, begin);
			for (unsigned i = 0; i < got; i++)
				transmit(n, port, out[i]);
		}
	}
	if (listener)
		due_ns = RP_MIN(due_ns, sim_listener_deadline(listener));
	/* An iteration takes at least a microsecond, so time advances even for a busy shard. */
	due_ns = busy ? 0 : RP_MIN(due_ns, rp_datapath_next_deadline(dp));
	sim_wake_shard(n, shard, RP_MAX(due_ns, n->sim->now_ns + 1000 + n->slow_ns));
}

static void run_control(struct sim_node *n)
{
	uint64_t at_ns = rp_queue_proxy_run(n->control, sim_now_of(n));

	sim_wake_control(n, RP_MAX(at_ns, n->sim->now_ns + 1000 + n->slow_ns));
}

static void on_ring(struct sim_node *n, const struct event *e)
{
	uint64_t begin = sim_cycles_now(n);

	if (e->shard == RP_DATAPATH_CONTROL) {
		n->to_control[e->from]--;
		rp_queue_proxy_on_message(n->control, e->from, &e->m, sim_now_of(n));
		sim_wake_control(n, n->sim->now_ns);
		return;
	}
	if (e->from == RP_DATAPATH_CONTROL)
		n->to_shard[e->shard]--;
	else
		n->between_shards[e->from][e->shard]--;
	rp_datapath_on_message(n->shards[e->shard].datapath, e->from, &e->m, n->sim->now_ns);
	sim_add_cycles(&n->shards[e->shard].cycles, begin);
	sim_wake_shard(n, e->shard, n->sim->now_ns);
}

static void on_request(struct sim_node *n, const struct event *e)
{
	struct rp_span bytes = {e->bytes, e->length}, answer = {0};
	uint64_t from = n->sim->nodes[e->peer].id;
	int rc;

	if (from == 0) {
		sim_call_respond(n, e->peer, e->kind, answer, e->token, true);
		return;
	}
	if (e->kind >= 0) {
		rc = rp_queue_proxy_on_request(n->control, from, (enum rp_repl_kind)e->kind, bytes,
			&answer, sim_now_of(n));
		sim_call_respond(n, e->peer, e->kind, answer, e->token, rc != 0);
	} else {
		struct fallback_call *w = calloc(1, sizeof(*w));

		RP_ASSERT(w != NULL);
		*w = (struct fallback_call){
			.id = ++n->fallback_call_id_last, .token = e->token, .caller = e->peer};
		rp_list_push_back(&n->fallback_calls, &w->node);
		if (rp_queue_proxy_fallback_receive(n->control, from, bytes, w->id) != 0) {
			rp_list_unlink(&w->node);
			free(w);
			sim_call_respond(n, e->peer, -1, answer, e->token, true);
		}
	}
	sim_wake_control(n, n->sim->now_ns);
}

static void on_response(struct sim_node *n, const struct event *e)
{
	struct rp_span answer = {e->bytes, e->length};

	if (e->kind >= 0)
		rp_queue_proxy_peer_result(n->control, e->token, e->failed, answer, sim_now_of(n));
	else
		rp_queue_proxy_fallback_result(n->control, e->token, e->failed);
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
	if (is_disconnected(n->sim, n->index, e->peer)) {
		/*
		 * The third argument tells the queue proxy that the peer is absent, and not merely
		 * unreachable.
		 */
		rp_queue_proxy_peer_failed(
			n->control, n->peers[e->peer], n->sim->nodes[e->peer].down, sim_now_of(n));
	} else {
		n->peer_open[e->peer] = true;
		if (rp_queue_proxy_peer_connected(n->control, n->peers[e->peer],
			    n->sim->nodes[e->peer].id, uuid, sim_now_of(n)) != 0)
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
		sim_call_respond(n, e->peer, e->kind, (struct rp_span){0}, e->token, true);
	rte_pktmbuf_free(e->frame);
	rp_ring_msg_free(&e->m);
	free(e->bytes);
	return true;
}

/*
 * Postpones an event of a frozen node until the node resumes. Returns true if the node is frozen.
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
	if (e->type == EVENT_WAKE_CLIENTS && n->clients.wake_ns == e->at_ns)
		n->clients.wake_ns = n->frozen_until_ns;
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
	rp_queue_proxy_stop(n->control, phase);
	sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns + timeout_ms * RP_NS_PER_MS,
				     .type = EVENT_STOP,
				     .node = n->index,
				     .token = phase});
}

/* Closes the links of a node that has transferred its queues, once the scenario agrees. */
static void leave(struct sim_node *n)
{
	const struct sim_hooks *hooks = &n->sim->hooks;
	bool may_close = true;

	if (hooks->leave)
		may_close = hooks->leave(hooks->ctx, n->index);
	if (may_close)
		stop_phase_begin(n, RP_RING_STOP_LINKS);
	else
		sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns + 5 * RP_NS_PER_MS,
					     .type = EVENT_STOP,
					     .node = n->index,
					     .token = RP_RING_STOP_QUEUES});
}

static void dispatch(struct sim *s, struct event *e)
{
	struct sim_node *n = &s->nodes[e->node];

	if (drop_if_node_crashed(s, e) || postpone_if_frozen(s, e))
		return;

	sim_listeners_set_time(n);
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

		uint64_t begin = sim_cycles_now(n);

		rp_datapath_rx(n->shards[shard].datapath, e->port, &e->frame, 1, s->now_ns);
		sim_add_cycles(&n->shards[shard].cycles, begin);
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
			leave(n);
		break;
	case EVENT_WAKE_CLIENTS:
		if (n->clients.wake_ns == e->at_ns) {
			n->clients.wake_ns = RP_NEVER;
			sim_clients_run(n);
		}
		break;
	case EVENT_TIMER:
		if (e->fn)
			e->fn(e->ctx);
		else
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
	return s->nodes[node].shards[shard].cycles;
}

void sim_at(struct sim *s, uint64_t at_ns, uint64_t id)
{
	sim_schedule(
		s, (struct event){
			   .at_ns = RP_MAX(at_ns, s->now_ns), .type = EVENT_TIMER, .token = id});
}

void sim_after(struct sim *s, uint64_t delay_ns, void (*fn)(void *ctx), void *ctx)
{
	sim_schedule(s,
		(struct event){
			.at_ns = s->now_ns + delay_ns, .type = EVENT_TIMER, .fn = fn, .ctx = ctx});
}

void sim_wake(struct sim *s, unsigned node, unsigned shard, uint64_t at_ns)
{
	sim_wake_shard(&s->nodes[node], shard, at_ns);
}

/* ---- faults ---- */

void sim_crash(struct sim *s, unsigned node)
{
	struct sim_node *n = &s->nodes[node];

	RP_ASSERT(!n->down);
	n->down = true;
	sim_clients_drop(n, true);
	sim_listeners_free(n);
	sim_node_free(n);
	n->incarnation++;
	for (unsigned i = 0; i < s->options.nodes; i++) {
		struct sim_node *o = &s->nodes[i];

		if (i == node || o->down || !o->peer_open[node])
			continue;
		o->peer_open[node] = false;
		/* The kernel of the crashed node resets the gRPC connections. */
		rp_queue_proxy_peer_failed(o->control, o->peers[node], true, sim_now_of(o));
		sim_wake_control(o, s->now_ns);
	}
}

void sim_stop(struct sim *s, unsigned node)
{
	struct sim_node *n = &s->nodes[node];

	RP_ASSERT(!n->down && n->stop_phase == RP_RING_STOP_NONE);
	sim_dismiss_clients(s, node);
	sim_clients_evict(n);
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
	       rp_repl_state_of(rp_queue_proxy_repl(n->control), n->id) == RP_REPL_ONLINE;
}

bool sim_is_frozen(const struct sim *s, unsigned node)
{
	return !s->nodes[node].down && s->nodes[node].frozen_until_ns > s->now_ns;
}

bool sim_is_stopping(const struct sim *s, unsigned node)
{
	return !s->nodes[node].down && s->nodes[node].stop_phase != RP_RING_STOP_NONE;
}

void sim_replace(struct sim *s, unsigned node, uint64_t id)
{
	RP_ASSERT(s->nodes[node].down && (id == 0 || sim_index_of(id) == node));
	s->nodes[node].id = id;
}

uint64_t sim_present_id(const struct sim *s, unsigned node)
{
	return s->nodes[node].id;
}

void sim_restart(struct sim *s, unsigned node)
{
	struct sim_node *n = &s->nodes[node];

	RP_ASSERT(n->down && n->id != 0);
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

void sim_claim(struct sim *s, unsigned node, struct rp_span queue, uint32_t epoch)
{
	struct sim_node *n = &s->nodes[node];
	const struct rp_ring_msg m = {.type = RP_RING_MSG_CLAIMED,
		.name_length = (uint16_t)queue.length,
		.bytes = rp_ring_bytes_join(&queue, 1),
		.claimed = {epoch}};

	rp_queue_proxy_on_message(n->control, 0, &m, sim_now_of(n));
	sim_wake_control(n, s->now_ns);
}

void sim_reset_links(struct sim *s, unsigned node, unsigned other)
{
	struct sim_node *n = &s->nodes[node];
	unsigned lead = sim_link_shard(&n->options);

	rp_links_violation(
		rp_datapath_links(n->shards[lead].datapath), s->nodes[other].id, s->now_ns);
	sim_wake_shard(n, lead, s->now_ns);
}

/* Streams that leave their links are reset. The streams return before they have sent anything. */
void sim_reset_streams(struct sim *s, unsigned node, unsigned other)
{
	struct sim_node *n = &s->nodes[node];
	uint64_t id = s->nodes[other].id;

	for (unsigned k = 0; k < n->options.shards; k++) {
		struct rp_deliver *ss = rp_datapath_streams(n->shards[k].datapath);
		struct rp_deliver_stream_info info;
		bool on_link = false;

		for (uint32_t i = 0; i < rp_deliver_index_end(ss); i++)
			on_link |= rp_deliver_stream_at(ss, i, &info) && info.node == id &&
				   info.path == RP_DELIVER_PATH_LINK;
		if (!on_link)
			continue;
		rp_datapath_set_now(n->shards[k].datapath, s->now_ns);
		rp_deliver_set_path(ss, id, RP_DELIVER_PATH_FALLBACK, s->now_ns);
		rp_deliver_set_path(ss, id, RP_DELIVER_PATH_LINK, s->now_ns);
		sim_wake_shard(n, k, s->now_ns);
	}
}

void sim_set_skew(struct sim *s, unsigned node, int64_t skew_us)
{
	struct sim_node *n = &s->nodes[node];

	n->skew_us = skew_us;
	for (unsigned k = 0; !n->down && k < n->options.shards; k++)
		rp_datapath_set_wall_offset(
			n->shards[k].datapath, ((int64_t)WALL_US + skew_us) * 1000);
}

void sim_set_rate(struct sim *s, unsigned node, uint64_t bytes_per_s)
{
	s->nodes[node].bytes_per_s = bytes_per_s;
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
	rp_queue_proxy_set_limits(n->control, &n->limits);
	sim_wake_control(n, n->sim->now_ns);
}

void sim_set_limits(struct sim *s, unsigned node, const struct rp_queue_proxy_limits *limits)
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
	if (n->down)
		return;
	rp_queue_proxy_set_draining(n->control, on, sim_now_of(n));
	sim_listeners_update(n);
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
		rp_queue_proxy_peer_remove(n->control, n->peers[other], sim_now_of(n));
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

		more[0] =
			next_live(rp_queue_proxy_kv(s->nodes[a].control), &r[0], at[0], &length[0]);
		more[1] =
			next_live(rp_queue_proxy_kv(s->nodes[b].control), &r[1], at[1], &length[1]);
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

/* ---- the network, and inspection ---- */

void sim_network(struct sim *s, const struct rp_impair_spec *spec)
{
	for (unsigned i = 0; i < s->options.nodes; i++)
		rp_impair_set(&s->nodes[i].impair, spec);
}

void sim_port_damage(struct sim *s, unsigned node, unsigned port, double fraction)
{
	s->nodes[node].damage[port] = fraction;
}

void sim_port_loss(struct sim *s, unsigned node, unsigned port, double sent, double received)
{
	s->nodes[node].loss_sent[port] = sent;
	s->nodes[node].loss_received[port] = received;
}

struct rp_queue_proxy *sim_queue_proxy(struct sim *s, unsigned node)
{
	return s->nodes[node].control;
}

bool sim_propose(struct sim *s, unsigned node, const struct rp_kv_txn *txn, struct rp_repl_now now)
{
	struct rp_queue_proxy *proxy = sim_queue_proxy(s, node);
	struct rp_kv_result result;

	rp_queue_proxy_set_time(proxy, now);
	if (rp_repl_propose(rp_queue_proxy_repl(proxy), txn, 0, &result, now) == RP_REPL_REFUSED)
		return false;
	rp_kv_result_clear(&result);
	return true;
}

struct rp_repl_now sim_queue_proxy_wake(struct sim *s, unsigned node)
{
	sim_wake_control(&s->nodes[node], s->now_ns);
	return sim_now_of(&s->nodes[node]);
}

struct rp_catalog_feed *sim_catalog_feed(
	struct sim *s, unsigned node, void (*on_applied)(void *ctx), void *ctx)
{
	struct rp_catalog_feed *feed = &s->nodes[node].feed;

	feed->config.on_applied = on_applied;
	feed->config.ctx = ctx;
	return feed;
}

unsigned sim_shards(const struct sim *s, unsigned node)
{
	return s->nodes[node].options.shards;
}

struct rp_datapath *sim_datapath(struct sim *s, unsigned node, unsigned shard)
{
	return s->nodes[node].shards[shard].datapath;
}

const char *sim_status_name(enum rp_qstatus status)
{
	static const char *const names[] = {
#define X(name, text) [RP_Q_##name] = #name,
		RP_QSTATUSES(X)
#undef X
	};

	return (unsigned)status < RP_QSTATUS_COUNT ? names[status] : "?";
}

bool sim_is_connected(const struct sim *s, unsigned node, uint64_t peer)
{
	unsigned other = sim_index_of(peer);

	if (peer == 0 || other >= s->options.nodes)
		return false;
	return s->nodes[other].id == peer && s->nodes[node].peer_open[other];
}

bool sim_calls_succeed(const struct sim *s, unsigned node, unsigned other)
{
	return !is_disconnected(s, node, other);
}

unsigned sim_bundles(const struct sim *s, unsigned node)
{
	const struct sim_node *n = &s->nodes[node];

	return rp_links_up_count(
		rp_datapath_links(n->shards[sim_link_shard(&n->options)].datapath));
}

bool sim_knows_peers(struct sim *s, unsigned node)
{
	const struct sim_node *n = &s->nodes[node];
	unsigned peers = 0;

	for (const struct sim_node *p = s->nodes; p < s->nodes + s->options.nodes; p++) {
		if (p->id == 0 || p->down)
			continue;
		if (rp_repl_state_of(rp_queue_proxy_repl(n->control), p->id) != RP_REPL_ONLINE)
			return false;
		peers += p != n;
	}
	return sim_bundles(s, node) == peers;
}

bool sim_is_joined(struct sim *s)
{
	for (unsigned node = 0; node < s->options.nodes; node++) {
		if (s->nodes[node].id != 0 && (s->nodes[node].down || !sim_knows_peers(s, node)))
			return false;
	}
	return true;
}

/* ---- teardown ---- */

/* Reports a leak. The next simulation reuses a pool that has none. */
static void check_pool(struct sim *s, struct rte_mempool *pool)
{
	unsigned in_use = pool ? rte_mempool_in_use_count(pool) : 0;

	if (in_use > 0 && s->fault[0] == '\0')
		snprintf(s->fault, sizeof(s->fault), "%u buffers of %s have leaked", in_use,
			pool->name);
	if (in_use > 0)
		rte_mempool_free(pool);
}

/* Frees a node's pools for large messages, and reports a buffer that has not returned. */
static void check_buffers(struct sim *s, struct sim_node *n)
{
	for (unsigned k = 0; k < SIM_SHARDS_MAX && n->buffers[k]; k++) {
		struct rp_buffer_stats stats;

		rp_buffer_pool_stats(n->buffers[k], &stats);
		if (stats.in_use > 0 && s->fault[0] == '\0')
			snprintf(s->fault, sizeof(s->fault),
				"%" PRIu64 " buffers of large messages have leaked on node %u",
				stats.in_use, n->index);
		rp_buffer_pool_destroy(n->buffers[k]);
		free(n->regions[k]);
	}
}

const char *sim_destroy(struct sim *s)
{
	static char fault[sizeof(s->fault)];

	/* A change that only restructures code must leave this line the same for every seed. */
	if (getenv("RP_SIM_DIGEST"))
		printf("trace: %" PRIu64 " events, digest %016" PRIx64 "\n", s->event_count,
			s->event_digest);
	for (unsigned i = 0; i < s->options.nodes; i++) {
		if (s->nodes[i].down)
			continue;
		sim_clients_drop(&s->nodes[i], false);
		sim_listeners_free(&s->nodes[i]);
		sim_node_free(&s->nodes[i]);
	}
	sim_sessions_free(s);
	sim_events_free(s);
	/*
	 * An mbuf may refer to another node's pool, so check the pools only after all nodes are
	 * freed.
	 */
	for (unsigned i = 0; i < s->options.nodes; i++) {
		check_pool(s, s->nodes[i].queue_pool);
		check_pool(s, s->nodes[i].frame_pool);
		check_buffers(s, &s->nodes[i]);
	}
	memcpy(fault, s->fault, sizeof(fault));
	free(s);
	return fault[0] ? fault : NULL;
}
