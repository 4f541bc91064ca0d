/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A minimal node that stands in for the control thread of one engine. The engine's messages are
 * queued in an inbox and handled once in each loop iteration. See node.h.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/mbuf.h>

#include "node.h"

#define INBOX_SLOTS 8192u
#define MESSAGES_MAX 65536u
#define BURST 32

/* Derives a consumer's UUID from its number. */
static void uuid_of(uint64_t token, uint8_t uuid[RP_UUID_BYTES])
{
	memset(uuid, 0x5a, RP_UUID_BYTES);
	memcpy(uuid, &token, sizeof(token));
}

static bool is_server(const struct perf_node *e)
{
	return e->run->options->server;
}

/* ---- Messages from the engine ---- */

static int perf_node_post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	struct perf_node *e = ctx;

	RP_ASSERT(to == RP_ENGINE_CONTROL);
	/* Reserve half of the inbox for responses, which must never be refused. */
	if (e->inbox_tail - e->inbox_head >=
		(rp_ring_msg_is_new_work(m->type) ? INBOX_SLOTS / 2 : INBOX_SLOTS))
		return -EAGAIN;
	e->inbox[e->inbox_tail++ % INBOX_SLOTS] = *m;
	return 0;
}

static void perf_node_random(void *ctx, void *out, size_t length)
{
	RP_ASSERT(getrandom(out, length, 0) == (ssize_t)length);
}

static const struct rp_engine_ops engine_ops = {.post = perf_node_post, .random = perf_node_random};

/* ---- Messages to the engine ---- */

static void to_engine(struct perf_node *e, const struct rp_ring_msg *m)
{
	rp_engine_on_message(e->engine, RP_ENGINE_CONTROL, m, e->now_ns);
}

/*
 * Allocates an mbuf that holds `name` followed by `more`. Fails the run and returns NULL if the
 * pool is empty.
 */
static struct rte_mbuf *text_mbuf(
	struct perf_node *e, const char *name, const void *more, size_t length)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(e->run->worker->pool);
	size_t n = strlen(name);

	if (!m) {
		e->run->why = "out of buffers";
		e->run->finished = true;
		return NULL;
	}
	memcpy(rte_pktmbuf_append(m, (uint16_t)(n + length)), name, n);
	if (length > 0)
		memcpy(rte_pktmbuf_mtod_offset(m, void *, n), more, length);
	return m;
}

static void to_engine_with_text(struct perf_node *e, struct rp_ring_msg *m, const char *name,
	const void *more, size_t length)
{
	m->mbuf = text_mbuf(e, name, more, length);
	m->name_length = (uint16_t)strlen(name);
	if (m->mbuf)
		to_engine(e, m);
}

void perf_node_consume(struct perf_node *e, const char *queue)
{
	static const char fields[] = ";prefetch=1024";
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_CONSUMER_OPEN, .consumer_open.consumer = e->consumers + 1};

	uuid_of(m.consumer_open.consumer, m.consumer_open.consumer_uuid);
	e->consumers++;
	to_engine_with_text(e, &m, queue, fields, sizeof(fields) - 1);
}

/* Epoch 1 is deliberately old. The other node's response supplies the current epoch. */
void perf_node_set_dispatcher(struct perf_node *e, const char *queue, uint64_t node)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_DISPATCHER};
	char text[64];

	snprintf(text, sizeof(text), "%" PRIu64 ";epoch=1", node);
	to_engine_with_text(e, &m, queue, text, strlen(text));
}

static void on_claimed(struct perf_node *e, const struct rp_ring_msg *claimed)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_SET_DISPATCHER};
	char text[64], name[RP_NAME_BYTES_MAX + 1] = "";

	memcpy(name, rte_pktmbuf_mtod(claimed->mbuf, const void *), claimed->name_length);
	snprintf(text, sizeof(text), "%u;epoch=%u",
		is_server(e) ? PERF_NODE_SERVER : PERF_NODE_CLIENT, claimed->claimed.epoch);
	to_engine_with_text(e, &m, name, text, strlen(text));
}

/* ---- Deliveries and responses ---- */

static void on_delivery(struct perf_node *e, const struct rp_ring_msg *d)
{
	uint8_t copy[PERF_NODE_HEAD_BYTES];
	struct perf_node_message m = {
		.consumer = d->delivery.consumer,
		.length = d->mbuf->pkt_len - d->delivery.key_length,
		.value = rte_pktmbuf_mtod_offset(d->mbuf, const uint8_t *, d->delivery.key_length),
	};

	e->received++;
	if (d->mbuf->data_len <
		d->delivery.key_length + RP_MIN(m.length, (uint32_t)PERF_NODE_HEAD_BYTES)) {
		rp_mbuf_copy_out(d->mbuf, d->delivery.key_length, copy, sizeof(copy));
		m.value = copy;
	}
	if (m.length < e->run->options->size)
		e->run->faults++;
	else
		e->ops->on_message(e, &m, e->now_ns);
	e->acks[e->ack_count++] =
		(struct perf_node_ack){d->delivery.consumer, d->delivery.message_id};
}

static void acknowledge(struct perf_node *e)
{
	for (unsigned i = 0; i < e->ack_count; i++) {
		const struct perf_node_ack *a = &e->acks[i];
		const struct rp_ring_msg ack = {
			.type = RP_RING_MSG_CONSUMER_ACK,
			.consumer_ack = {.token = a->consumer,
				.consumer = a->consumer,
				.message_id = a->message_id},
		};

		to_engine(e, &ack);
	}
	e->ack_count = 0;
}

static void on_response(struct perf_node *e, const struct rp_ring_msg *a)
{
	/* This is the response to an ack or to the opening of a consumer. */
	if (a->response.token < PERF_NODE_TOKEN_MIN) {
		e->run->faults += a->response.status != RP_Q_OK;
		return;
	}
	e->open--;
	e->answered++;
	e->ops->on_response(e, a->response.token, a->response.status == RP_Q_OK, e->now_ns);
}

static void on_link(struct perf_node *e, const struct rp_ring_msg *m)
{
	e->up = m->link_state.up;
	if (!e->up && !is_server(e) && e->put > 0) {
		e->run->why = "the link went down";
		e->run->finished = true;
	}
}

static void on_engine_message(struct perf_node *e, struct rp_ring_msg *m)
{
	if (m->type == RP_RING_MSG_DELIVERY && !e->stopping)
		on_delivery(e, m);
	else if (m->type == RP_RING_MSG_RESPONSE && !e->stopping)
		on_response(e, m);
	else if (m->type == RP_RING_MSG_CLAIMED)
		on_claimed(e, m);
	else if (m->type == RP_RING_MSG_LINK_STATE)
		on_link(e, m);
	rp_ring_msg_free(m);
}

bool perf_node_put(struct perf_node *e, const char *queue, uint64_t token, const void *head,
	uint32_t head_bytes, uint64_t now_ns)
{
	struct rte_mempool *pool = e->run->worker->pool;
	uint32_t room = (uint32_t)rte_pktmbuf_data_room_size(pool) - RTE_PKTMBUF_HEADROOM;
	uint32_t size = RP_MAX(e->run->options->size, head_bytes), left;
	uint32_t name = (uint32_t)strlen(queue);
	struct rp_ring_msg m = {.type = RP_RING_MSG_PUT, .put = {.token = token, .key_length = 1}};
	struct rte_mbuf *last = rte_pktmbuf_alloc(pool);
	uint8_t *p;

	if (!last)
		return false;
	m.mbuf = last;
	m.name_length = (uint16_t)name;
	p = rte_pktmbuf_mtod(last, uint8_t *);
	memcpy(p, queue, name);
	p[name] = 'x';
	memcpy(p + name + 1, head, head_bytes);
	last->data_len = (uint16_t)RP_MIN(name + 1 + size, room);
	m.mbuf->pkt_len = name + 1 + size;
	for (left = m.mbuf->pkt_len - last->data_len; left > 0; left -= last->data_len) {
		last->next = rte_pktmbuf_alloc(pool);
		if (!last->next) {
			rte_pktmbuf_free(m.mbuf);
			return false;
		}
		last = last->next;
		m.mbuf->nb_segs++;
		last->data_len = (uint16_t)RP_MIN(left, room);
	}
	e->open++;
	e->put++;
	rp_engine_on_message(e->engine, RP_ENGINE_CONTROL, &m, now_ns);
	return true;
}

/* ---- Polling ---- */

static bool drain(struct perf_node *e)
{
	unsigned n = e->inbox_tail - e->inbox_head;

	for (unsigned i = 0; i < n; i++) {
		on_engine_message(e, &e->inbox[e->inbox_head % INBOX_SLOTS]);
		e->inbox_head++;
	}
	/* Restart at slot 0 when the inbox is empty, so that the same cache lines are reused. */
	if (e->inbox_head == e->inbox_tail)
		e->inbox_head = e->inbox_tail = 0;
	return n > 0;
}

void perf_node_rx(
	struct perf_run *r, unsigned port, struct rte_mbuf **burst, unsigned n, uint64_t now_ns)
{
	struct perf_node *e = r->state;

	e->got = true;
	rp_engine_rx(e->engine, port, burst, n, now_ns);
}

static bool transmit(struct perf_node *e, uint64_t now_ns)
{
	struct rp_port_queue *q = e->run->worker->queue;
	struct rte_mbuf *out[BURST];
	unsigned n, total = 0;

	if (!q)
		return false;
	do {
		n = rp_engine_tx(e->engine, 0, out, RP_MIN((unsigned)rp_port_tx_space(q), BURST));
		rp_port_tx_burst(q, out, n, now_ns);
		total += n;
	} while (n == BURST);
	return total > 0;
}

/* Counts the time since the previous iteration as busy or idle, according to that iteration. */
static void count_iteration(struct perf_node *e, uint64_t now_ns)
{
	uint64_t took_ns = e->iteration_ns ? now_ns - e->iteration_ns : 0;

	if (e->was_busy)
		e->loop_load.busy_ns += took_ns;
	else
		e->loop_load.idle_ns += took_ns;
	e->iteration_ns = now_ns;
	e->loop_load.turns++;
}

bool perf_node_poll(struct perf_run *r, uint64_t now_ns)
{
	struct perf_node *e = r->state;
	int64_t offset_ns = r->worker->reader.wall_offset_ns;
	bool worked;

	count_iteration(e, now_ns);
	e->now_ns = now_ns;
	if (offset_ns != e->wall_offset_ns) {
		e->wall_offset_ns = offset_ns;
		rp_engine_set_wall_offset(e->engine, offset_ns);
	}
	worked = rp_engine_poll_in(e->engine, now_ns);
	worked |= drain(e);
	if (e->ops->after_events)
		e->ops->after_events(e, now_ns);
	worked |= rp_engine_poll_out(e->engine, now_ns);
	worked |= transmit(e, now_ns);
	if (r->worker->queue)
		rp_port_tx_flush(r->worker->queue, now_ns);
	acknowledge(e);
	worked |= e->got;
	e->got = false;
	e->was_busy = worked;
	e->loop_load.busy_turns += worked;
	return worked;
}

/* ---- Load statistics ---- */

static void load_now(const struct perf_node *e, struct perf_load *l)
{
	const struct rp_deliver_counters *d = rp_deliver_counters(rp_engine_deliver(e->engine));
	const struct rp_link_counters *k = rp_links_counters(rp_engine_links(e->engine));

	*l = e->loop_load;
	l->messages = e->put + e->received;
	l->frames_out = d->frames_out;
	l->frames_in = d->frames_in;
	l->sends = k->sends_batched;
	if (e->run->worker->port) {
		const struct rp_tcp_counters *t = rp_tcp_counters(rp_engine_tcp(e->engine, 0));

		l->segments_out = t->tx_segments;
		l->segments_in = t->rx_segments;
		l->acks_out = t->acks_sent;
	}
}

void perf_node_load_begin(struct perf_node *e)
{
	load_now(e, &e->load_from);
}

void perf_node_load(const struct perf_node *e, struct perf_load *load)
{
	load_now(e, load);
#define X(name, text) load->name -= e->load_from.name;
	PERF_LOADS(X)
#undef X
}

bool perf_node_is_up(struct perf_node *e, uint64_t now_ns)
{
	if (e->up)
		return true;
	if (!is_server(e) && now_ns - e->run->begun_ns > e->run->options->connect_ns) {
		e->run->why = "no link to the peer; check that it runs the same mode with --serve";
		e->run->finished = true;
	}
	return false;
}

/* ---- Lifecycle ---- */

static void fill_config(struct perf_node *e, struct rp_engine_config *c)
{
	const struct perf_options *o = e->run->options;
	struct perf_worker *w = e->run->worker;
	uint64_t node = o->server ? PERF_NODE_SERVER : PERF_NODE_CLIENT, boot;

	perf_node_random(NULL, &boot, sizeof(boot));
	boot |= 1;
	*c = (struct rp_engine_config){
		.shards = 1,
		.link_shards = 1,
		.listen_port = e->run->options->tcp_port,
		.ktcp = w->ktcp ? rp_ktcp_transport(w->ktcp) : NULL,
		.links = {.node = node,
			.boot = boot,
			.cluster_uuid = "ringperf",
			.per_peer = 1,
			.heartbeat_ns = RP_NS_PER_S,
			.dead_after_ns = 10 * RP_NS_PER_S,
			.handshake_grace_ns = 10 * RP_NS_PER_S,
			.peer_queue_frames = 4096,
			.peers_max = 4,
			.handshakes_max = 4,
			.pool = w->frame_pool},
		.deliver = {.node = node,
			.shards = 1,
			.links = 1,
			.message_bytes_max = PERF_MESSAGE_MAX + 1024,
			/* These are the defaults of a ringpostd of this size. */
			.window_bytes = 64u << 10,
			.peer_budget_bytes = 64u << 20,
			.budget_bytes = 16u << 20,
			.payload_pool = w->pool,
			.streams_max = 2 * PERF_NODE_QUEUES_MAX,
			.peers_max = 4,
			.peer_messages_max = MESSAGES_MAX,
			.messages_max = 2 * MESSAGES_MAX,
			.idle_ns = 60 * RP_NS_PER_S,
			.pool = w->frame_pool},
		.queue = {.node = node,
			.boot = boot,
			.pool = w->pool,
			.message_bytes_max = PERF_MESSAGE_MAX,
			.queue_depth_max = MESSAGES_MAX,
			.queues_max = 2 * PERF_NODE_QUEUES_MAX,
			.messages_max = 2 * MESSAGES_MAX},
	};
	if (w->port) {
		c->port_count = 1;
		c->stack_shards = 1;
		c->tcp[0] = w->tcp_config;
		c->tcp[0].send_buffer_bytes = c->tcp[0].receive_buffer_bytes = 4u << 20;
	}
}

static void set_peer(struct perf_node *e)
{
	const struct perf_options *o = e->run->options;
	struct rp_ring_set_peer p = {.node = o->server ? PERF_NODE_CLIENT : PERF_NODE_SERVER};

	if (e->run->worker->port) {
		p.tcp_family = o->has_peer ? 4 : 0;
		p.tcp_port = e->run->options->tcp_port;
		memcpy(p.tcp_addr, o->peer, sizeof(o->peer));
	} else {
		p.ktcp_family = o->has_peer ? 4 : 0;
		p.ktcp_port = e->run->options->tcp_port;
		memcpy(p.ktcp_addr, o->peer, sizeof(o->peer));
	}
	to_engine(e, &(struct rp_ring_msg){.type = RP_RING_MSG_SET_PEER, .set_peer = p});
}

int perf_node_start(struct perf_run *r, const struct perf_node_ops *ops, uint64_t now_ns)
{
	struct rp_engine_config *c = malloc(sizeof(*c));
	struct perf_node *e = calloc(1, sizeof(*e));

	r->state = e;
	if (e) {
		e->inbox = calloc(INBOX_SLOTS, sizeof(*e->inbox));
		e->acks = calloc(INBOX_SLOTS, sizeof(*e->acks));
	}
	if (!c || !e || !e->inbox || !e->acks) {
		free(c);
		r->why = "out of memory";
		return -ENOMEM;
	}
	e->run = r;
	e->ops = ops;
	e->now_ns = now_ns;
	fill_config(e, c);
	e->engine = rp_engine_create(c, &engine_ops, e, now_ns);
	free(c);
	if (!e->engine) {
		r->why = errno == EADDRINUSE ? "the TCP port is in use; choose another with --port"
					     : "cannot create the engine";
		return -EIO;
	}
	e->wall_offset_ns = r->worker->reader.wall_offset_ns;
	rp_engine_set_wall_offset(e->engine, e->wall_offset_ns);
	for (uint64_t node = PERF_NODE_SERVER; node <= PERF_NODE_CLIENT; node++)
		to_engine(e, &(struct rp_ring_msg){.type = RP_RING_MSG_SET_NODE,
				     .set_node = {.node = node, .state = RP_NODE_ONLINE}});
	set_peer(e);
	return 0;
}

void perf_node_stop(struct perf_run *r, uint64_t now_ns)
{
	struct perf_node *e = r->state;

	if (!e)
		return;
	e->stopping = true;
	if (e->engine) {
		perf_node_load(e, &r->load);
		drain(e);
	}
	rp_engine_destroy(e->engine);
	free(e->mode);
	free(e->acks);
	free(e->inbox);
	free(e);
	r->state = NULL;
}
