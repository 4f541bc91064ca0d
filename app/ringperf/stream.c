/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The tcp and ktcp transports of the mode transport: the connections that
 * carry a session, and the lcore's loop.
 */

#include <errno.h>
#include <stdlib.h>
#include <sys/prctl.h>

#include <base/util/table_alloc.h>

#include "worker.h"

/** Maximum concurrent handshakes when the client opens many connections. */
#define FLOWS_OPENING 64u
/**
 * With many connections, the limit on queued and unacknowledged segments. More would only add delay
 * and cache misses.
 */
#define FLOWS_SEGMENTS 1024u
/** Prefetch distances, in flows: for the connection, and for the pointer to the connection. */
#define FLOWS_AHEAD 4u
#define FLOWS_POINTERS_AHEAD 8u

/* An additional connection that the bulk test uses. */
struct flow {
	struct rp_conn *conn; /* NULL if closed. */
	struct stream *stream;
	struct perf_input input;
} __attribute__((aligned(RP_CACHE_LINE)));

/*
 * A channel over TCP: the main connection (flow 0) and any additional flows. The channel carries
 * one session at a time.
 */
struct stream {
	struct perf_channel channel;
	struct perf_worker *worker;
	struct rp_conn *conn; /* NULL if not connected. */
	struct perf_session session;
	bool open;	  /* The session has started. */
	bool over;	  /* The loop must end. */
	bool dials_flows; /* The main connection is open, so the client may dial the other flows. */
	uint64_t dialled_ns, give_up_ns;
	struct flow *flows; /* The additional flows; flow 1 is at index 0. */
	unsigned flow_count, flows_open;
};

/* Settings for a data-centre link whose peer acknowledges promptly. */
static const struct rp_conn_options conn_options = {
	.rto_min_ns = 5 * RP_NS_PER_MS,
	.ack_delay_max_ns = 1 * RP_NS_PER_MS,
	.congestion = RP_CONGESTION_DCTCP,
	.ecn = RP_ECN_ASK,
};

static struct rp_conn *conn_of(const struct stream *st, unsigned flow)
{
	return flow == 0 ? st->conn : st->flows[flow - 1].conn;
}

static int stream_send(struct perf_channel *c, unsigned flow, struct rte_mbuf *m, uint64_t now_ns)
{
	struct stream *st = RP_CONTAINER_OF(c, struct stream, channel);

	return st->worker->transport->ops->send(conn_of(st, flow), m, now_ns);
}

static uint32_t stream_space(struct perf_channel *c, unsigned flow, uint32_t bytes)
{
	struct stream *st = RP_CONTAINER_OF(c, struct stream, channel);

	if (c->flows > 1) {
		struct rp_tcp_usage usage;

		rp_tcp_usage(st->worker->stack, &usage);
		if (usage.segments >= FLOWS_SEGMENTS)
			return 0;
		__builtin_prefetch(&st->flows[(flow + FLOWS_POINTERS_AHEAD) % (c->flows - 1)]);
		rp_tcp_prefetch(conn_of(st, (flow + FLOWS_AHEAD) % c->flows));
	}
	return st->worker->transport->ops->send_space(conn_of(st, flow)) / bytes;
}

static void start_session(struct stream *st)
{
	struct perf_worker *w = st->worker;

	st->channel.piece = w->transport->ops->segment_bytes(st->conn);
	st->channel.flows = w->options->server ? 0 : w->options->connections;
	perf_session_init(&st->session, w->options, &st->channel, w->pool, &w->reader, w->results);
	st->open = true;
}

static void on_open(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	struct stream *st = ctx;

	st->dials_flows = st->worker->options->connections > 1;
	if (!st->dials_flows)
		start_session(st);
}

/* Aborts the additional connections. Only the main connection closes gracefully. */
static void abort_flows(struct stream *st, uint64_t now_ns)
{
	for (unsigned i = 0; i < st->flow_count; i++) {
		struct rp_conn *c = st->flows[i].conn;

		st->flows[i].conn = NULL;
		if (c)
			c->transport->ops->abort(c, now_ns);
	}
	st->flow_count = st->flows_open = 0;
}

static void on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct stream *st = ctx;
	uint32_t bytes = chain->pkt_len;

	perf_session_input(&st->session, chain, now_ns);
	rte_pktmbuf_free(chain);
	c->transport->ops->consume(c, bytes, now_ns);
}

static void on_peer_fin(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	c->transport->ops->close(c, now_ns);
}

static const char *const reasons[] = {
	[RP_CLOSE_FIN] = "the server closed the connection",
	[RP_CLOSE_RESET] = "the connection was reset",
	[RP_CLOSE_TIMEOUT] = "the connection timed out",
	[RP_CLOSE_REFUSED] = "the server refused the connection; check --peer and --port",
	[RP_CLOSE_UNREACHABLE] = "the server cannot be reached",
	[RP_CLOSE_ABORTED] = "the connection was aborted",
	[RP_CLOSE_NOMEM] = "out of buffers or connections",
};

static void on_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct stream *st = ctx;
	struct perf_worker *w = st->worker;

	st->conn = NULL;
	st->dials_flows = false;
	abort_flows(st, now_ns);
	if (!st->open && !w->options->server && now_ns < st->give_up_ns &&
		(why == RP_CLOSE_REFUSED || why == RP_CLOSE_UNREACHABLE ||
			why == RP_CLOSE_TIMEOUT || why == RP_CLOSE_RESET))
		return; /* the server has not started yet */
	if (st->open) {
		if (!st->session.finished)
			perf_session_fail(&st->session, reasons[why]);
		perf_session_fini(&st->session);
	}
	if (w->options->server) {
		if (st->open)
			st->over = perf_count_session(w);
		st->open = false;
		return;
	}
	w->why = st->open ? st->session.why : reasons[why];
	st->over = true;
}

static const struct rp_conn_events stream_events = {
	.on_open = on_open,
	.on_data = on_data,
	.on_peer_fin = on_peer_fin,
	.on_close = on_close,
};

static void on_flow_open(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	struct stream *st = ((struct flow *)ctx)->stream;

	if (++st->flows_open + 1 == st->worker->options->connections)
		start_session(st);
}

static void on_flow_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	struct flow *flow = ctx;
	uint32_t bytes = chain->pkt_len;

	perf_session_input_flow(&flow->stream->session, &flow->input, chain, now_ns);
	rte_pktmbuf_free(chain);
	c->transport->ops->consume(c, bytes, now_ns);
}

static void on_flow_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	struct flow *flow = ctx;
	struct stream *st = flow->stream;

	flow->conn = NULL;
	/*
	 * A client that has finished resets these connections before it closes the main connection.
	 */
	if (st->worker->options->server)
		return;
	if (st->open)
		perf_session_fail(&st->session, reasons[why]);
	st->worker->why = reasons[why];
	st->over = true;
}

static const struct rp_conn_events flow_events = {
	.on_open = on_flow_open,
	.on_data = on_flow_data,
	.on_peer_fin = on_peer_fin,
	.on_close = on_flow_close,
};

static struct flow *next_flow(struct stream *st)
{
	struct flow *flow = &st->flows[st->flow_count++];

	*flow = (struct flow){.stream = st};
	return flow;
}

static int on_accept(void *listen_ctx, struct rp_conn *c, const struct rp_endpoint *peer,
	const struct rp_conn_events **events, void **ctx, uint64_t now_ns)
{
	struct stream *st = listen_ctx;

	if (st->conn) {
		struct flow *flow;

		if (!st->open || st->flow_count + 1 >= st->worker->options->connections)
			return -EBUSY;
		flow = next_flow(st);
		flow->conn = c;
		*events = &flow_events;
		*ctx = flow;
		return 0;
	}
	st->conn = c;
	*events = &stream_events;
	*ctx = st;
	start_session(st);
	return 0;
}

static void dial(struct stream *st, uint64_t now_ns)
{
	struct perf_worker *w = st->worker;
	struct rp_endpoint peer = {.family = 4, .port = w->options->tcp_port};

	if (st->dialled_ns > 0 && now_ns - st->dialled_ns < PERF_DIAL_AGAIN_NS)
		return;
	if (st->dialled_ns == 0)
		st->give_up_ns = now_ns + w->options->connect_ns;
	st->dialled_ns = now_ns;
	memcpy(peer.addr, w->options->peer, sizeof(w->options->peer));
	st->conn = w->transport->ops->dial(
		w->transport, &peer, &conn_options, &stream_events, st, now_ns);
	if (!st->conn && now_ns >= st->give_up_ns) {
		w->why = strerror(errno);
		st->over = true;
	}
}

/* Dials the additional connections, a few at a time. The session starts when all are open. Returns
 * true if a connection was dialled. */
static bool dial_flows(struct stream *st, uint64_t now_ns)
{
	struct perf_worker *w = st->worker;
	struct rp_endpoint peer = {.family = 4, .port = w->options->tcp_port};
	bool dialled = false;

	memcpy(peer.addr, w->options->peer, sizeof(w->options->peer));
	while (st->flow_count + 1 < w->options->connections &&
		st->flow_count - st->flows_open < FLOWS_OPENING) {
		struct flow *flow = next_flow(st);

		flow->conn = w->transport->ops->dial(
			w->transport, &peer, &conn_options, &flow_events, flow, now_ns);
		if (!flow->conn) {
			w->why = strerror(errno);
			st->over = true;
			return false;
		}
		dialled = true;
	}
	return dialled;
}

/* Connects, polls the session, and closes the connection when the session has finished. Returns
 * true if there was work to do. */
static bool poll_session(struct stream *st, uint64_t now_ns)
{
	bool worked;

	if (!st->conn) {
		if (!st->worker->options->server)
			dial(st, now_ns);
		return false;
	}
	if (!st->open)
		return st->dials_flows && dial_flows(st, now_ns);
	worked = perf_session_poll(&st->session, now_ns);
	perf_iteration_paused(st->worker, &st->session);
	/* After a successful session, the server lets the client close first. */
	if (st->session.finished && (!st->worker->options->server || st->session.why)) {
		abort_flows(st, now_ns);
		st->conn->transport->ops->close(st->conn, now_ns);
	}
	return worked;
}

static bool rx_port(struct perf_worker *w, uint64_t now_ns)
{
	struct rte_mbuf *burst[RP_PORT_BURST_MAX];
	uint16_t n = rp_port_rx(w->queue, burst, RP_PORT_BURST_MAX, now_ns);

	if (n > 0)
		rp_tcp_rx(w->stack, burst, n, now_ns);
	return n > 0;
}

/* Transmits only what the port accepts. The other segments wait in the stack. */
static bool tx_port(struct perf_worker *w, uint64_t now_ns)
{
	struct rte_mbuf *burst[RP_PORT_BURST_MAX];
	unsigned n, space, total = 0;

	do {
		space = RP_MIN((unsigned)rp_port_tx_space(w->queue), (unsigned)RP_PORT_BURST_MAX);
		n = rp_tcp_tx(w->stack, burst, space);
		rp_port_tx_burst(w->queue, burst, n, now_ns);
		total += n;
	} while (n == RP_PORT_BURST_MAX);
	rp_port_tx_flush(w->queue, now_ns);
	return total > 0;
}

static void poll_tcp(struct perf_worker *w, struct stream *st)
{
	uint64_t now_ns = perf_iteration_begin(w);
	bool worked = rx_port(w, now_ns);

	worked |= poll_session(st, now_ns);
	worked |= rp_tcp_poll(w->stack, now_ns) > 0;
	worked |= tx_port(w, now_ns);
	if (perf_iteration_end(w, worked, now_ns))
		perf_iteration_sleep(w, now_ns,
			RP_MIN(rp_tcp_next_deadline(w->stack), rp_port_next_ns(w->queue)));
}

static void poll_ktcp(struct perf_worker *w, struct stream *st)
{
	uint64_t now_ns = perf_iteration_begin(w);
	bool worked = rp_ktcp_poll(w->ktcp, now_ns) > 0;

	worked |= poll_session(st, now_ns);
	if (perf_iteration_end(w, worked, now_ns) && !rp_ktcp_pending(w->ktcp))
		perf_iteration_sleep(w, now_ns, RP_NEVER);
}

/* Aborts the connections and keeps polling briefly, so that the last segments reach the peer. */
static void linger(struct perf_worker *w, struct stream *st)
{
	uint64_t until_ns = rp_clock_now(&w->reader) + 50 * RP_NS_PER_MS;

	abort_flows(st, rp_clock_now(&w->reader));
	if (st->conn) {
		st->conn->transport->ops->abort(st->conn, rp_clock_now(&w->reader));
		if (st->open)
			perf_session_fini(&st->session);
		st->conn = NULL;
	}
	st->over = true;
	while (w->stack && rp_clock_now(&w->reader) < until_ns) {
		uint64_t now_ns = perf_iteration_begin(w);

		rx_port(w, now_ns);
		rp_tcp_poll(w->stack, now_ns);
		tx_port(w, now_ns);
	}
}

int perf_stream_loop(void *arg)
{
	struct perf_worker *w = arg;
	struct stream st = {
		.worker = w,
		.channel = {.send = stream_send, .space = stream_space},
	};
	int rc = 0;

	/* The kernel would otherwise end each sleep up to 50 us late, which distorts the pacing. */
	prctl(PR_SET_TIMERSLACK, 1, 0, 0, 0);
	st.flows = rp_table_alloc(w->options->connections, sizeof(*st.flows));
	if (!st.flows) {
		w->why = "out of memory";
		st.over = true;
	}
	w->slot = rp_park_join();
	rp_clock_reader_init(&w->reader, &w->clock);
	if (w->options->server && !st.over)
		rc = w->transport->ops->listen(
			w->transport, w->options->tcp_port, &conn_options, on_accept, &st);
	if (rc < 0) {
		w->why = strerror(-rc);
		st.over = true;
	}
	while (!st.over && !atomic_load_explicit(&w->stop, memory_order_relaxed)) {
		if (w->stack)
			poll_tcp(w, &st);
		else
			poll_ktcp(w, &st);
	}
	linger(w, &st);
	free(st.flows);
	rp_park_leave(w->slot);
	atomic_store_explicit(&w->ended, true, memory_order_release);
	return 0;
}
