/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the link handshake and framing with bytes from an unauthenticated connection.
 *
 * In the first byte, bit 0 makes the node the acceptor instead of the dialer. Bit 1 removes the
 * secret, so that the input can get past the handshake. The other bits select the size of the
 * reads. At the end the handshake must have finished or timed out, and no mbuf may have leaked.
 *
 * The same input then selects bits to flip between two real nodes. No changed frame may arrive.
 */

#include <errno.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <base/util/rand.h>
#include <cluster/link/link.h>

#include "../eal.h"
#include "../failing_pool.h"
#include "../unit/cluster/link/fake_transport.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct rte_mempool *pool;
static unsigned pool_start;

/* A fake transport with a single connection, which discards the bytes sent. */
struct wire {
	struct rp_transport transport;
	struct rp_conn conn;
	const struct rp_conn_events *events;
	void *ctx;
	rp_accept_fn accept;
	void *listen_ctx;
	bool alive, closing;
	uint32_t unconsumed;
};

static struct wire *wire_of(const struct rp_conn *c)
{
	return RP_CONTAINER_OF(c->transport, struct wire, transport);
}

static struct rp_conn *wire_dial(struct rp_transport *t, const struct rp_endpoint *peer,
	const struct rp_conn_options *options, const struct rp_conn_events *events, void *ctx,
	uint64_t now)
{
	struct wire *w = RP_CONTAINER_OF(t, struct wire, transport);

	if (w->alive)
		return NULL;
	w->alive = true;
	w->closing = false;
	w->unconsumed = 0;
	w->events = events;
	w->ctx = ctx;
	return &w->conn;
}

static int wire_listen(struct rp_transport *t, uint16_t port, const struct rp_conn_options *options,
	rp_accept_fn accept, void *listen_ctx)
{
	struct wire *w = RP_CONTAINER_OF(t, struct wire, transport);

	w->accept = accept;
	w->listen_ctx = listen_ctx;
	return 0;
}

static int wire_send(struct rp_conn *c, struct rte_mbuf *chain, uint64_t now)
{
	RP_ASSERT(wire_of(c)->alive);
	rte_pktmbuf_free(chain);
	return 0;
}

static uint32_t wire_space(const struct rp_conn *c)
{
	return 65536;
}

static uint32_t wire_piece(const struct rp_conn *c)
{
	return 0;
}

static void wire_consume(struct rp_conn *c, uint32_t bytes, uint64_t now)
{
	RP_ASSERT(bytes <= wire_of(c)->unconsumed);
	wire_of(c)->unconsumed -= bytes;
}

static void wire_ends(const struct rp_conn *c, struct rp_endpoint *local, struct rp_endpoint *peer)
{
	*local = *peer = (struct rp_endpoint){0};
}

static void wire_close(struct rp_conn *c, uint64_t now)
{
	RP_ASSERT(wire_of(c)->alive);
	wire_of(c)->closing = true;
}

static void wire_abort(struct rp_conn *c, uint64_t now)
{
	RP_ASSERT(wire_of(c)->alive);
	wire_of(c)->alive = false;
}

static const struct rp_transport_ops wire_ops = {
	.dial = wire_dial,
	.listen = wire_listen,
	.send = wire_send,
	.send_space = wire_space,
	.segment_bytes = wire_piece,
	.endpoints = wire_ends,
	.consume = wire_consume,
	.close = wire_close,
	.abort = wire_abort,
};

static void on_random(void *ctx, void *out, size_t length)
{
	memset(out, 0x42, length);
}

static void on_up(void *ctx, uint64_t node, uint32_t bundle, uint64_t boot, uint64_t now)
{
}

static void on_down(void *ctx, uint64_t node, enum rp_link_down why, uint64_t now)
{
}

static void on_frames(void *ctx, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t now)
{
	struct rp_links **l = ctx;

	RP_ASSERT(n > 0 && n <= RP_LINK_BURST);
	for (unsigned i = 0; i < n; i++) {
		RP_ASSERT(frames[i]->data_len >= RP_FRAME_HEADER_BYTES);
		/* Let the input make the upper layer report a protocol violation. */
		if (*rte_pktmbuf_mtod_offset(frames[i], uint8_t *, 5) == 0xee)
			rp_links_violation(*l, node, now);
		rte_pktmbuf_free(frames[i]);
	}
}

static void on_space(void *ctx, uint64_t node, uint64_t now)
{
}

static const struct rp_links_ops ops = {
	.random = on_random,
	.on_up = on_up,
	.on_down = on_down,
	.on_frames = on_frames,
	.on_space = on_space,
};

static void start(void)
{
	RP_ASSERT(test_eal_init(64) >= 0);
	pool = pile_create("fuzz", 2047, RTE_MBUF_DEFAULT_BUF_SIZE);
	pool_start = rte_mempool_avail_count(pool);
	rp_log_set_level(RP_LOG_CRIT);
}

static void feed(struct wire *w, const uint8_t *data, size_t size, uint32_t piece, uint64_t now)
{
	while (size > 0 && w->alive) {
		size_t n = RP_MIN(size, (size_t)piece);
		struct rte_mbuf *m = pile_tighten(rp_mbuf_from(pool, data, n));

		/*
		 * A long frame in small pieces can hold all mbufs, as it would fill TCP's window.
		 */
		if (!m)
			return;
		w->unconsumed += (uint32_t)n;
		w->events->on_data(w->ctx, &w->conn, m, now);
		data += n;
		size -= n;
	}
}

/* ---- damage between two nodes ---- */

#define PAIR_FRAME_BYTES 2500

static struct {
	struct fake_net net;
	struct rp_links *links[2];
	uint8_t frame[PAIR_FRAME_BYTES];
} pair;

static void pair_on_frames(
	void *ctx, uint64_t node, struct rte_mbuf **frames, unsigned n, uint64_t now)
{
	uint8_t bytes[PAIR_FRAME_BYTES];

	for (unsigned i = 0; i < n; i++) {
		RP_ASSERT(frames[i]->pkt_len == sizeof(bytes));
		rp_mbuf_copy_out(frames[i], 0, bytes, sizeof(bytes));
		RP_ASSERT(memcmp(bytes, pair.frame, sizeof(bytes)) == 0);
		rte_pktmbuf_free(frames[i]);
	}
}

static void pair_settle(uint64_t now)
{
	do {
		for (unsigned i = 0; i < 2; i++) {
			rp_links_poll(pair.links[i], now);
			rp_links_flush(pair.links[i], now);
		}
	} while (fake_step(&pair.net, now));
}

/* Connects two nodes, and returns the number of the dialer's bundle. */
static uint32_t pair_start(struct rp_links_config config, uint64_t now)
{
	struct rp_links_ops pair_ops = ops;
	struct rp_link_info info;

	pair_ops.on_frames = pair_on_frames;
	fake_init(&pair.net, pool);
	for (unsigned i = 0; i < 2; i++) {
		const struct rp_link_path path = {.transport = &pair.net.side[i].transport};

		config.node = 1 + i;
		pair.links[i] = rp_links_create(&config, &pair_ops, NULL);
		RP_ASSERT(rp_links_listen(pair.links[i], path.transport, 1) == 0);
		RP_ASSERT(rp_links_add_peer(pair.links[i], 2 - i, &path, 1, now) == 0);
	}
	pair_settle(now);
	RP_ASSERT(rp_links_info(pair.links[0], 2, &info) == 0 && info.up);
	return info.bundle;
}

/* Sends two frames. Each three bytes of the input are an offset, and the bits to flip there. */
static void flip_bits(const struct rp_links_config *config, const uint8_t *data, size_t size)
{
	const struct rp_frame_header h = {
		.type = RP_FRAME_DATA, .length = PAIR_FRAME_BYTES - RP_FRAME_HEADER_BYTES};
	const uint64_t now = RP_NS_PER_S;
	uint32_t bundle = pair_start(*config, now);
	struct fake_conn *c = rp_list_entry(pair.net.conns.next, struct fake_conn, entry);

	rp_frame_header_write(&h, pair.frame);
	for (unsigned i = 0; i < 2; i++)
		RP_ASSERT(rp_links_send(pair.links[0], 2, bundle, 0,
				  rp_mbuf_from(pool, pair.frame, PAIR_FRAME_BYTES)) == 0);
	rp_links_flush(pair.links[0], now);
	/* With more flips, a fuzzer that watches comparisons could repair the CRC. */
	for (size_t i = 1; i + 3 <= RP_MIN(size, (size_t)7); i += 3)
		c->out[(data[i] + 256u * data[i + 1]) % c->out_length] ^= data[i + 2];
	pair.net.piece = 1 + 16u * data[0];
	pair_settle(now);
	rp_links_destroy(pair.links[0]);
	rp_links_destroy(pair.links[1]);
	fake_fini(&pair.net);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t secret[32] = {1, 2, 3};
	struct rp_links_config config = {
		.node = 20,
		.boot = 101,
		.cluster_uuid = "cluster",
		.per_peer = 1,
		.secret = secret,
		.secret_length = sizeof(secret),
		.heartbeat_ns = 500 * RP_NS_PER_MS,
		.dead_after_ns = 3000 * RP_NS_PER_MS,
		.handshake_grace_ns = 10 * RP_NS_PER_S,
		.peer_queue_frames = 16,
		.peers_max = 2,
		.handshakes_max = 2,
		.pool = NULL,
	};
	const struct rp_endpoint at = {.family = 4, .port = 1};
	struct wire w = {.transport = {&wire_ops, "wire"}};
	struct rp_links *l = NULL;
	uint64_t now = RP_NS_PER_S;
	bool accepts;

	if (!pool)
		start();
	if (size < 1)
		return 0;
	accepts = data[0] & 1;
	config.pool = pool;
	/* The input's handshake decides whether its frames need checksums. */
	config.skip_checksum = true;
	if (data[0] & 2)
		config.secret = NULL;
	w.conn.transport = &w.transport;
	l = rp_links_create(&config, &ops, &l);
	RP_ASSERT(l);
	RP_ASSERT(rp_links_listen(l, &w.transport, 1) == 0);
	RP_ASSERT(rp_links_add_peer(l, accepts ? 10 : 30,
			  &(struct rp_link_path){.transport = &w.transport, .endpoint = at}, 1,
			  now) == 0);
	rp_links_poll(l, now);
	if (accepts) {
		w.alive = true;
		RP_ASSERT(w.accept(w.listen_ctx, &w.conn, &at, &w.events, &w.ctx, now) == 0);
	} else {
		RP_ASSERT(w.alive);
		w.events->on_open(w.ctx, &w.conn, now);
	}
	feed(&w, data + 1, size - 1, 1 + (uint32_t)(data[0] >> 2) * 8, now);
	rp_links_flush(l, now);
	for (int i = 0; i < 3; i++) {
		now += 6 * RP_NS_PER_S;
		rp_links_poll(l, now);
		rp_links_flush(l, now);
	}
	RP_ASSERT(rp_links_handshakes(l) == 0);
	if (w.alive && w.closing)
		w.events->on_close(w.ctx, &w.conn, RP_CLOSE_FIN, now);
	rp_links_destroy(l);
	config.skip_checksum = false;
	flip_bits(&config, data, size);
	RP_ASSERT(rte_mempool_avail_count(pool) == pool_start);
	return 0;
}
