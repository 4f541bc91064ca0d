/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The entry points of the stack: creation and destruction, the receive loop, and rp_tcp_poll(),
 * which runs the timers and serves the dirty connections. Only this file calls the application's
 * event handlers.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/siphash.h>
#include <base/util/table_alloc.h>
#include <net/tcp/tcp_priv.h>

#define STACK_TIMER_BUDGET 64  /* timers fired per poll */
#define STACK_DIRTY_BUDGET 512 /* connections served per poll */
#define OOO_MBUFS_LEAST 1024u
#define OOO_MBUFS_MOST 32768u /* a chain counts its mbufs in 16 bits */
#define RECEIVE_BUFFER_LEAST 2048u
/* Neighbour entries for hosts without a connection, which get echo replies, cookies or resets. */
#define NEIGHBOURS_SPARE 256

static void stack_defaults(struct rp_tcp_config *c)
{
	if (!c->connections_max)
		c->connections_max = 1024;
	if (!c->net.neighbours_max)
		c->net.neighbours_max =
			c->connections_max + c->net.static_neighbour_count + NEIGHBOURS_SPARE;
	if (!c->listeners_max)
		c->listeners_max = 16;
	if (!c->time_wait_max)
		c->time_wait_max = 4 * c->connections_max;
	if (!c->segments_max)
		c->segments_max = RP_TCP_SEGMENTS_DEFAULT;
	if (!c->backlog)
		c->backlog = 128;
	if (!c->send_buffer_bytes)
		c->send_buffer_bytes = 1 << 20;
	if (!c->unsent_bytes_max)
		c->unsent_bytes_max = 128 << 10;
	if (!c->receive_buffer_bytes)
		c->receive_buffer_bytes = 1 << 20;
	if (!c->port_first)
		c->port_first = 32768;
	if (!c->port_last)
		c->port_last = 60999;
	if (!c->rto_min_ns)
		c->rto_min_ns = 200 * RP_NS_PER_MS;
	if (!c->rto_max_ns)
		c->rto_max_ns = 60 * RP_NS_PER_S;
	if (!c->ack_delay_max_ns)
		c->ack_delay_max_ns = 40 * RP_NS_PER_MS;
	if (!c->user_timeout_ns)
		c->user_timeout_ns = 180 * RP_NS_PER_S;
	if (!c->time_wait_ns)
		c->time_wait_ns = 60 * RP_NS_PER_S;
	if (!c->fin_wait_ns)
		c->fin_wait_ns = 60 * RP_NS_PER_S;
}

static bool stack_config_ok(const struct rp_tcp_config *c)
{
	const uint32_t records_max = 1u << 28;

	return c->connections_max < records_max && c->time_wait_max < records_max &&
	       c->segments_max < records_max && c->reassembly_max < records_max &&
	       c->listeners_max <= 1024 && c->route_count <= RP_TCP_ROUTES_MAX &&
	       c->port_first <= c->port_last && c->receive_buffer_bytes <= 1u << 30 &&
	       c->receive_buffer_bytes >= RECEIVE_BUFFER_LEAST &&
	       c->send_buffer_bytes <= 1u << 30 && c->send_buffer_bytes >= 2048 &&
	       c->unsent_bytes_max >= 2048 && c->receive_shift_least <= TCP_SHIFT_MAX &&
	       c->shard < RP_PLACE_SHARDS_MAX && (!c->place || c->redirect) &&
	       c->ooo_mbufs_max <= OOO_MBUFS_MOST && c->net.header_pool &&
	       rte_pktmbuf_data_room_size(c->net.header_pool) >=
		       RTE_PKTMBUF_HEADROOM + RP_NET_HEADROOM + TCP_HEADER_BYTES +
			       TCP_OPTIONS_MAX &&
	       (!c->net.control_pool || rte_pktmbuf_data_room_size(c->net.control_pool) >=
						RTE_PKTMBUF_HEADROOM + RP_NET_HEADROOM +
							TCP_HEADER_BYTES + 2 * TCP_OPTIONS_MAX);
}

/* Returns the payload per receive mbuf for full-sized segments with IPv6 and timestamps. */
static uint32_t stack_mbuf_payload_bytes(const struct rp_tcp_config *c)
{
	const uint32_t mtu = RP_MAX((uint32_t)c->net.iface.mtu, (uint32_t)RP_NET_MTU_MIN);
	const uint32_t frame = mtu + 18; /* with the Ethernet header and a VLAN tag */
	uint32_t data_room = RTE_MBUF_DEFAULT_DATAROOM;

	if (c->rx_pool && rte_pktmbuf_data_room_size(c->rx_pool) > RTE_PKTMBUF_HEADROOM)
		data_room = rte_pktmbuf_data_room_size(c->rx_pool) - RTE_PKTMBUF_HEADROOM;
	return (mtu - 40 - TCP_HEADER_BYTES - TCP_TS_BYTES) / ((frame + data_room - 1) / data_room);
}

/*
 * Makes the receive window and the reassembly limits agree, so that the stack can keep a whole
 * window behind a hole. Limits that are not set follow the receive buffer; lower limits shrink the
 * buffer.
 */
static void stack_size_reassembly(struct rp_tcp_stack *s)
{
	struct rp_tcp_config *c = &s->config;
	const uint32_t bytes = s->mbuf_payload_bytes = stack_mbuf_payload_bytes(c);
	uint32_t kept;

	if (!c->ooo_mbufs_max)
		c->ooo_mbufs_max =
			RP_MIN(RP_MAX(c->receive_buffer_bytes / bytes + 1, OOO_MBUFS_LEAST),
				OOO_MBUFS_MOST);
	if (!c->ooo_mbufs_total)
		c->ooo_mbufs_total = 2 * c->ooo_mbufs_max;
	/* The number of ranges is highest when every second segment is lost. */
	if (!c->ooo_ranges_max)
		c->ooo_ranges_max = c->ooo_mbufs_max / 2 + 1;
	if (!c->reassembly_max)
		c->reassembly_max = RP_MAX(4096u, c->ooo_mbufs_total / 2);
	kept = RP_MIN(c->ooo_mbufs_max, tcp_ooo_share(c->ooo_mbufs_total)) * bytes;
	c->receive_buffer_bytes =
		RP_MIN(c->receive_buffer_bytes, RP_MAX(kept, RECEIVE_BUFFER_LEAST));
}

static void stack_neigh_failed(void *ctx, struct rp_list *user, uint64_t now_ns)
{
	struct tcp_conn *c = RP_CONTAINER_OF(user, struct tcp_conn, neigh_user);

	/*
	 * Only a connection attempt fails. An open connection may recover before its user timeout.
	 */
	if (c->state == TCPS_SYN_SENT)
		c->flags |= TCPF_NEIGH_FAILED;
	c->flags |= TCPF_SOFT_ERROR;
	tcp_mark_dirty(c);
}

static int stack_alloc(struct rp_tcp_stack *s)
{
	const struct rp_tcp_config *c = &s->config;
	uint64_t secret[2];

	memcpy(secret, c->secret, sizeof(secret));
	secret[0] ^= rp_siphash24(c->secret, "flow", 4);
	secret[1] ^= rp_siphash24(c->secret, "table", 5);
	s->conns = rp_table_alloc(c->connections_max, sizeof(*s->conns));
	s->dead = calloc(c->connections_max, sizeof(*s->dead));
	s->tsegs = rp_table_alloc(c->segments_max, sizeof(*s->tsegs));
	s->ooos = calloc(c->reassembly_max, sizeof(*s->ooos));
	s->listeners = calloc(c->listeners_max, sizeof(*s->listeners));
	s->pmtu = calloc(c->connections_max, sizeof(*s->pmtu));
	if (!s->conns || !s->dead || !s->pmtu || !s->tsegs || !s->ooos || !s->listeners ||
		tcp_tw_init(s) ||
		flow_init(&s->flows, c->connections_max + c->time_wait_max, secret))
		return -ENOMEM;
	s->flows.a = (const uint8_t *)s->conns;
	s->flows.a_stride = sizeof(*s->conns);
	s->flows.b = (const uint8_t *)s->tws;
	s->flows.b_stride = sizeof(*s->tws);
	s->flows.split = c->connections_max;
	for (uint32_t i = 0; i < c->connections_max; i++)
		s->conns[i].next_free = i + 1 < c->connections_max ? i + 1 : FLOW_NONE;
	for (uint32_t i = 0; i < c->segments_max; i++)
		rp_list_push_back(&s->tseg_free, &s->tsegs[i].link);
	for (uint32_t i = 0; i < c->reassembly_max; i++)
		rp_list_push_back(&s->ooo_free, &s->ooos[i].link);
	return 0;
}

struct rp_tcp_stack *rp_tcp_create(const struct rp_tcp_config *config, uint64_t now_ns)
{
	struct rp_tcp_stack *s = calloc(1, sizeof(*s));
	uint64_t neigh_secret[2];

	if (!s)
		return NULL;
	s->config = *config;
	stack_defaults(&s->config);
	if (!stack_config_ok(&s->config)) {
		free(s);
		errno = EINVAL;
		return NULL;
	}
	s->transport.ops = rp_tcp_ops;
	s->transport.name = "tcp";
	s->counters = config->counters ? config->counters : &s->own_counters;
	s->now_ns = now_ns;
	s->pressure_due_ns = config->rx_pool ? now_ns : RP_NEVER;
	s->rx_most = config->rx_pool ? rte_mempool_avail_count(config->rx_pool) : 0;
	s->rand.state = config->seed;
	rp_list_init(&s->dirty);
	rp_list_init(&s->blocked);
	rp_list_init(&s->tseg_free);
	rp_list_init(&s->ooo_free);
	rp_list_init(&s->guests.borrowers);
	rp_list_init(&s->guests.holes);
	rp_wheel_init(&s->wheel, now_ns);
	while ((s->config.receive_buffer_bytes >> s->rcv_shift) > UINT16_MAX)
		s->rcv_shift++;
	s->rcv_shift = RP_MAX(s->rcv_shift, s->config.receive_shift_least);
	stack_size_reassembly(s);
	s->port_counter = (uint32_t)rp_rand_u64(&s->rand);
	s->net_config = s->config.net;
	if (!s->net_config.control_pool)
		s->net_config.control_pool = s->net_config.header_pool;
	if (!s->net_config.payload_pool)
		s->net_config.payload_pool = s->net_config.header_pool;
	s->net_config.on_neigh_failed = stack_neigh_failed;
	neigh_secret[0] = rp_siphash24(config->secret, "neighbour", 9);
	neigh_secret[1] = rp_siphash24(config->secret, "cache", 5);
	memcpy(s->net_config.secret, neigh_secret, sizeof(neigh_secret));
	if (!s->net_config.on_neigh)
		s->net_config.ctx = s;
	if (stack_alloc(s)) {
		rp_tcp_destroy(s);
		errno = ENOMEM;
		return NULL;
	}
	s->net = rp_net_create(&s->net_config, now_ns);
	if (!s->net) {
		int error = errno;

		rp_tcp_destroy(s);
		errno = error;
		return NULL;
	}
	return s;
}

void rp_tcp_destroy(struct rp_tcp_stack *s)
{
	if (!s)
		return;
	for (uint32_t i = 0; s->conns && i < s->conn_top; i++)
		if (s->conns[i].base.transport && !(s->conns[i].flags & TCPF_DEAD))
			tcp_conn_kill(&s->conns[i]);
	tcp_headers_free(s);
	rp_net_destroy(s->net);
	flow_free(&s->flows);
	free(s->conns);
	free(s->dead);
	free(s->tsegs);
	free(s->ooos);
	free(s->listeners);
	free(s->pmtu);
	free(s->tws);
	free(s);
}

/*
 * Prefetches the oldest segment of each connection and then its mbuf, which an ACK is likely to
 * free.
 */
static void stack_fetch_acked(struct tcp_conn *const *conns, unsigned n)
{
	const struct tseg *heads[RP_NET_BURST];
	unsigned k = 0;

	for (unsigned i = 0; i < n; i++) {
		const struct tseg *head = tcp_head(conns[i]);

		if (!head)
			continue;
		__builtin_prefetch(head, 1);
		heads[k++] = head;
	}
	for (unsigned i = 0; i < k; i++) {
		const uint8_t *m = (const uint8_t *)heads[i]->payload;

		if (m) {
			__builtin_prefetch(m, 1);
			__builtin_prefetch(m + RP_CACHE_LINE, 1);
		}
	}
}

/*
 * Processes a burst when there are too many connections to stay in the cache. Separate passes
 * prefetch the flow table slots, the connections and their send queues, so that the cache misses
 * overlap.
 */
static void stack_input_many(
	struct rp_tcp_stack *s, struct rp_net_packet *packets, unsigned k, uint64_t now_ns)
{
	struct tcp_conn *conns[RP_NET_BURST], *guesses[RP_NET_BURST];
	uint32_t hashes[RP_NET_BURST];
	unsigned count = 0;

	for (unsigned i = 0; i < k; i++) {
		struct flow_key key;

		hashes[i] = 0;
		if (packets[i].kind != RP_NET_TCP)
			continue;
		key = tcp_key_of(&packets[i]);
		hashes[i] = flow_hash(&s->flows, &key);
		flow_prefetch(&s->flows, hashes[i]);
	}
	for (unsigned i = 0; i < k; i++) {
		struct tcp_conn *c = NULL;

		if (packets[i].kind == RP_NET_TCP && (i == 0 || hashes[i] != hashes[i - 1]))
			c = flow_guess(&s->flows, hashes[i]);
		guesses[i] = c;
		if (!c)
			continue;
		tcp_conn_prefetch(c);
		conns[count++] = c;
	}
	stack_fetch_acked(conns, count);
	for (unsigned i = 0; i < k; i++) {
		/*
		 * tcp_input() compares the key of s->recent, and then needs no second lookup. An
		 * earlier packet of the burst may have taken the connection out of the flow table.
		 */
		if (guesses[i] && guesses[i]->state == TCPS_ESTABLISHED)
			s->recent = guesses[i];
		if (likely(packets[i].kind == RP_NET_TCP))
			tcp_input(s, &packets[i], now_ns);
		else
			tcp_icmp(s, &packets[i], now_ns);
	}
}

/* Processes up to RP_NET_BURST validated packets. */
static void stack_input(
	struct rp_tcp_stack *s, struct rp_net_packet *packets, unsigned k, uint64_t now_ns)
{
	if (unlikely(s->conn_count > TCP_CONNS_CACHED)) {
		stack_input_many(s, packets, k, now_ns);
		return;
	}
	for (unsigned i = 0; i < k; i++) {
		if (likely(packets[i].kind == RP_NET_TCP))
			tcp_input(s, &packets[i], now_ns);
		else
			tcp_icmp(s, &packets[i], now_ns);
	}
}

static void stack_rx_bursts(
	struct rp_tcp_stack *s, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	struct rp_net_packet packets[RP_NET_BURST];

	for (unsigned burst; n > 0; frames += burst, n -= burst) {
		burst = RP_MIN(n, (unsigned)RP_NET_BURST);
		stack_input(s, packets, rp_net_rx(s->net, frames, burst, packets, now_ns), now_ns);
	}
}

void rp_tcp_rx(struct rp_tcp_stack *s, struct rte_mbuf **frames, unsigned n, uint64_t now_ns)
{
	struct rp_net_packet packet;

	s->now_ns = RP_MAX(s->now_ns, now_ns);
	if (unlikely(n != 1))
		stack_rx_bursts(s, frames, n, now_ns);
	else if (likely(rp_net_rx(s->net, frames, 1, &packet, now_ns)))
		stack_input(s, &packet, 1, now_ns);
}

void rp_tcp_rx_packets(
	struct rp_tcp_stack *s, struct rte_mbuf **handed, unsigned n, uint64_t now_ns)
{
	struct rp_net_packet packets[RP_NET_BURST];

	s->now_ns = RP_MAX(s->now_ns, now_ns);
	while (n > 0) {
		unsigned burst = RP_MIN(n, (unsigned)RP_NET_BURST), k = 0;

		for (unsigned i = 0; i < burst; i++)
			if (rp_net_rx_redirected(s->net, handed[i], &packets[k]))
				k++;
		s->counters->redirected_in += k;
		stack_input(s, packets, k, now_ns);
		handed += burst;
		n -= burst;
	}
}

void rp_tcp_rx_error(struct rp_tcp_stack *s, const struct rp_net_packet *error, uint64_t now_ns)
{
	struct rp_net_packet p = *error;

	s->now_ns = RP_MAX(s->now_ns, now_ns);
	p.redirected = true;
	s->counters->redirected_in++;
	tcp_icmp(s, &p, now_ns);
}

/*
 * Offers a new connection to the listener's accept callback. Returns false if the connection was
 * rejected or closed.
 */
static bool serve_accept(struct tcp_conn *c, uint64_t now_ns)
{
	struct tcp_listener *l = c->listener;
	struct rp_endpoint peer = rp_ip_to_endpoint(&c->key.remote, c->key.remote_port);
	const struct rp_conn_events *events = NULL;
	void *ctx = NULL;

	c->flags &= ~TCPF_EV_ACCEPT;
	tcp_half_open_done(c);
	if (l->accept(l->ctx, &c->base, &peer, &events, &ctx, now_ns) || !events) {
		if (!(c->flags & TCPF_DEAD)) {
			tcp_send_control(c, c->snd_nxt, TCP_RST | TCP_ACK, now_ns);
			tcp_conn_kill(c);
		}
		return false;
	}
	c->events = events;
	c->events_ctx = ctx;
	return !(c->flags & TCPF_DEAD);
}

static bool is_writable(const struct tcp_conn *c)
{
	if (!(c->flags & TCPF_WANT_WRITE) || tcp_stack_of(c)->starved)
		return false;
	if (c->flags & (TCPF_FIN_QUEUED | TCPF_EV_CLOSE))
		return false;
	return c->is_guest ? tcp_guest_has_space(c) : tcp_send_fits(c, c->want_bytes);
}

static void serve_writable(struct tcp_conn *c, uint64_t now_ns)
{
	if (!is_writable(c))
		return;
	c->flags &= ~TCPF_WANT_WRITE;
	if (c->events->on_writable)
		c->events->on_writable(c->events_ctx, &c->base, now_ns);
}

/*
 * Delivers the events that precede data: accept and open. Returns false if the connection has
 * ended.
 */
static bool serve_before_data(struct tcp_conn *c, uint64_t now_ns)
{
	if (c->flags & TCPF_NEIGH_FAILED) {
		c->flags &= ~TCPF_NEIGH_FAILED;
		if (c->state == TCPS_SYN_SENT)
			tcp_conn_close(c, RP_CLOSE_UNREACHABLE);
	}
	if (c->flags & TCPF_EV_ACCEPT && !serve_accept(c, now_ns))
		return false;
	if (c->flags & TCPF_EV_OPEN) {
		c->flags &= ~TCPF_EV_OPEN;
		c->events->on_open(c->events_ctx, &c->base, now_ns);
	}
	return !(c->flags & TCPF_DEAD);
}

/*
 * Delivers the events that follow data: peer FIN, writable and close. Returns false if the
 * connection has ended.
 */
static bool serve_after_data(struct tcp_conn *c, uint64_t now_ns)
{
	if (c->flags & TCPF_EV_FIN && !(c->flags & TCPF_DEAD)) {
		c->flags &= ~TCPF_EV_FIN;
		if (c->events->on_peer_fin)
			c->events->on_peer_fin(c->events_ctx, &c->base, now_ns);
	}
	if (c->flags & TCPF_DEAD)
		return false;
	serve_writable(c, now_ns);
	if (c->flags & TCPF_DEAD)
		return false;
	if (c->flags & TCPF_EV_CLOSE) {
		c->events->on_close(c->events_ctx, &c->base, c->close_reason, now_ns);
		tcp_conn_kill(c);
		return false;
	}
	return true;
}

/* Serves a dirty connection: delivers its events in order, then sends its output. */
static inline void serve(struct tcp_conn *c, uint64_t now_ns)
{
	if (unlikely(c->flags & TCPF_WORK_BEFORE_DATA) && !serve_before_data(c, now_ns))
		return;
	if (c->rx.bytes > 0 && c->events) {
		if (unlikely(tcp_chain_sparse(&c->rx, c->rcv_mss)))
			tcp_chain_collapse(&c->rx);
		c->unconsumed += c->rx.bytes;
		c->events->on_data(c->events_ctx, &c->base, tcp_chain_take(&c->rx), now_ns);
	}
	if (unlikely(c->flags & TCPF_WORK_AFTER_DATA) && !serve_after_data(c, now_ns))
		return;
	/*
	 * The handlers may have marked the connection dirty again, but the output below covers
	 * that.
	 */
	if (!(c->flags & (TCPF_BLOCKED | TCPF_EV_FIN | TCPF_NEIGH_FAILED)))
		rp_list_unlink(&c->dirty);
	tcp_output(c, now_ns);
	if (unlikely(c->flags & TCPF_WANT_WRITE) && is_writable(c))
		tcp_mark_dirty(c); /* the output freed send space */
}

static bool stack_has_segments(const struct rp_tcp_stack *s)
{
	return s->tseg_count <= s->config.segments_max / 4 * 3;
}

/* Wakes the senders that were refused, once a quarter of the segment records is free again. */
static void stack_wake_starved(struct rp_tcp_stack *s)
{
	if (!stack_has_segments(s))
		return;
	s->starved = false;
	for (uint32_t i = 0; i < s->conn_top; i++)
		if (s->conns[i].flags & TCPF_WANT_WRITE)
			tcp_mark_dirty(&s->conns[i]);
}

static void stack_unblock(struct rp_tcp_stack *s, uint64_t now_ns)
{
	struct rp_list *l;

	if (now_ns < s->blocked_until_ns || rp_net_tx_space(s->net, false) == 0)
		return;
	while ((l = rp_list_pop_front(&s->blocked))) {
		rp_list_entry(l, struct tcp_conn, dirty)->flags &= ~TCPF_BLOCKED;
		rp_list_push_back(&s->dirty, l);
	}
}

/* Prefetches the application's context, which on_data will probably touch. */
static inline void stack_prefetch_owner(const struct tcp_conn *c)
{
	const uint8_t *p = c->events_ctx;

	if (c->rx.bytes > 0) {
		__builtin_prefetch(p, 1);
		__builtin_prefetch(p + RP_CACHE_LINE, 1);
	}
}

static unsigned stack_timers(struct rp_tcp_stack *s, uint64_t now_ns)
{
	struct rp_wheel_node *n;
	unsigned fired = 0;

	while (fired < STACK_TIMER_BUDGET && (n = rp_wheel_pop(&s->wheel))) {
		fired++;
		if (!rp_list_empty(&s->wheel.due))
			tcp_conn_prefetch(
				rp_list_entry(s->wheel.due.next, struct tcp_conn, wheel.link));
		tcp_timer_fired(RP_CONTAINER_OF(n, struct tcp_conn, wheel), now_ns);
	}
	return fired;
}

unsigned rp_tcp_poll(struct rp_tcp_stack *s, uint64_t now_ns)
{
	unsigned served = 0, fired = 0;
	struct rp_list *l;

	s->now_ns = RP_MAX(s->now_ns, now_ns);
	rp_net_poll(s->net, now_ns);
	if (unlikely(now_ns >= s->pressure_due_ns))
		tcp_pressure_poll(s, now_ns);
	rp_wheel_advance(&s->wheel, now_ns);
	if (unlikely(!rp_list_empty(&s->wheel.due)))
		fired = stack_timers(s, now_ns);
	if (unlikely(s->starved))
		stack_wake_starved(s);
	if (unlikely(!rp_list_empty(&s->blocked)))
		stack_unblock(s, now_ns);
	while (served < STACK_DIRTY_BUDGET && (l = rp_list_pop_front(&s->dirty))) {
		served++;
		/* The connection itself is in the cache, because it has just been marked dirty. */
		if (unlikely(!rp_list_empty(&s->dirty)))
			stack_prefetch_owner(rp_list_entry(s->dirty.next, struct tcp_conn, dirty));
		serve(rp_list_entry(l, struct tcp_conn, dirty), now_ns);
	}
	if (unlikely(s->dead_count > 0))
		tcp_conn_reap(s);
	if (unlikely(s->tw_count > 0))
		tcp_tw_expire(s, now_ns);
	return served + fired;
}

unsigned rp_tcp_tx(struct rp_tcp_stack *s, struct rte_mbuf **out, unsigned max)
{
	return rp_net_tx(s->net, out, max);
}

uint64_t rp_tcp_next_deadline(const struct rp_tcp_stack *s)
{
	uint64_t d;

	if (!rp_list_empty(&s->dirty) || (s->starved && stack_has_segments(s)))
		return 0;
	d = RP_MIN(rp_wheel_next(&s->wheel), rp_net_next_deadline(s->net));
	d = RP_MIN(d, tcp_tw_next(s));
	if (s->pressure)
		d = RP_MIN(d, s->pressure_due_ns);
	if (!rp_list_empty(&s->blocked) && rp_net_tx_space(s->net, false) > 0)
		d = RP_MIN(d, s->blocked_until_ns);
	return d;
}

void rp_tcp_set_rto_floor(struct rp_tcp_stack *s, uint64_t rto_min_ns)
{
	s->rto_floor_ns = rto_min_ns;
	for (uint32_t i = 0; i < s->conn_top; i++) {
		struct tcp_conn *c = &s->conns[i];

		if (!c->base.transport || c->flags & TCPF_DEAD)
			continue;
		c->rto_min_ns = RP_MAX(c->rto_min_own_ns, rto_min_ns);
		if (c->state != TCPS_CLOSED)
			tcp_arm(c, s->now_ns);
	}
}
