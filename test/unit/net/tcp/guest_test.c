/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include <base/util/mbuf.h>
#include <base/util/rand.h>
#include <net/tcp/guest.h>

#include "wire.h"

/* Tests how guests share the buffers of a stack. The test plays the peers of all guests. */

#define SHARED_MBUFS 64
#define OOO_MBUFS 64
#define PEERS_MAX 40
#define PORT 80
#define PEER_PORT_FIRST 50000
/* The segment size of a peer that announces none. */
#define MSS 536

struct peer {
	struct rp_conn *conn; /* NULL after the connection has ended. */
	uint16_t port;
	uint32_t irs;
	uint32_t queued_bytes, received_bytes;
	bool is_writable;
};

static struct wire *w;
static struct peer peers[PEERS_MAX];
static unsigned peer_count;
static const uint8_t zeros[MSS];

static void on_data(void *ctx, struct rp_conn *c, struct rte_mbuf *chain, uint64_t now_ns)
{
	((struct peer *)ctx)->received_bytes += chain->pkt_len;
	c->transport->ops->consume(c, chain->pkt_len, now_ns);
	rte_pktmbuf_free(chain);
}

static void on_writable(void *ctx, struct rp_conn *c, uint64_t now_ns)
{
	((struct peer *)ctx)->is_writable = true;
}

static void on_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t now_ns)
{
	assert_int_equal(why, RP_CLOSE_ABORTED);
	((struct peer *)ctx)->conn = NULL;
}

static int on_accept(void *ctx, struct rp_conn *c, const struct rp_endpoint *from,
	const struct rp_conn_events **events, void **conn_ctx, uint64_t now_ns)
{
	static const struct rp_conn_events peer_events = {
		.on_data = on_data, .on_writable = on_writable, .on_close = on_close};
	struct peer *p = &peers[from->port - PEER_PORT_FIRST];

	p->conn = c;
	*events = &peer_events;
	*conn_ctx = p;
	return 0;
}

/* Delivers a segment of a peer, with `length` bytes at `offset`, which acknowledges `acked`. */
static void put(struct peer *p, uint32_t offset, uint32_t length, uint32_t acked, uint16_t window)
{
	w->out_count = w->out_next = 0;
	w->remote_port = p->port;
	wire_send(w, &(struct wire_segment){.flags = ACK,
			     .seq = 1 + offset,
			     .ack = p->irs + 1 + acked,
			     .window = window,
			     .data = zeros,
			     .length = length});
}

static struct peer *join(uint16_t window)
{
	/* Only a connection with SACK takes the fast paths for ACKs. */
	static const uint8_t sack_permitted[] = {1, 1, 4, 2};
	struct peer *p = &peers[peer_count];

	*p = (struct peer){.port = (uint16_t)(PEER_PORT_FIRST + peer_count)};
	peer_count++;
	w->out_count = w->out_next = 0;
	w->remote_port = p->port;
	wire_send(w, &(struct wire_segment){.flags = SYN,
			     .window = window,
			     .options = sack_permitted,
			     .options_length = sizeof(sack_permitted)});
	p->irs = wire_take(w)->seq;
	put(p, 0, 0, 0, window);
	assert_non_null(p->conn);
	return p;
}

/* Queues segments until the guest has to wait. Returns their number. */
static unsigned fill(struct peer *p)
{
	unsigned count = 0;

	while (rp_tcp_guest_space(p->conn, MSS).bytes == MSS) {
		struct rte_mbuf *m = rp_mbuf_from(w->sim->host[0].payload_pool, zeros, MSS);

		assert_int_equal(p->conn->transport->ops->send(p->conn, m, w->sim->now_ns), 0);
		p->queued_bytes += MSS;
		count++;
	}
	p->is_writable = false;
	rp_tcp_guest_wait(p->conn, w->sim->now_ns);
	w->out_count = w->out_next = 0;
	sim_poll(w->sim, 0);
	assert_null(rp_tcp_check(w->sim->host[0].stack));
	return count;
}

/* Acknowledges a guest's whole queue, a segment at a time. */
static void drain(struct peer *p, unsigned segments)
{
	while (segments-- > 0)
		put(p, 0, 0, p->queued_bytes - segments * MSS, UINT16_MAX);
}

static unsigned open_count(void)
{
	unsigned count = 0;

	for (unsigned i = 0; i < peer_count; i++)
		count += peers[i].conn != NULL;
	return count;
}

/* A test that has a state gets a device with TSO. */
static int setup(void **state)
{
	const struct sim_config config = {.seed = 7,
		.rtt_ns = 1000,
		.tcp[0] = {.connections_max = 2 * PEERS_MAX,
			.net.iface.tx_tso = *state != NULL,
			.guest_shared_mbufs = SHARED_MBUFS,
			.ooo_mbufs_total = OOO_MBUFS}};
	struct rp_transport *t;

	w = wire_new(&config);
	w->local_port = PORT;
	peer_count = 0;
	t = rp_tcp_transport(w->sim->host[0].stack);
	return t->ops->listen(
		t, PORT, &(struct rp_conn_options){.is_guest = true}, on_accept, NULL);
}

static int teardown(void **state)
{
	for (struct peer *p = peers; p < peers + peer_count; p++)
		if (p->conn)
			p->conn->transport->ops->abort(p->conn, w->sim->now_ns);
	sim_poll(w->sim, 0);
	wire_free(w);
	return 0;
}

static void closed_windows_borrow_nothing(void **state)
{
	unsigned alone = fill(join(UINT16_MAX));

	drain(&peers[0], alone);
	assert_true(peers[0].is_writable);
	while (peer_count < PEERS_MAX - 1)
		assert_int_equal(fill(join(0)), 1);
	assert_int_equal(fill(join(UINT16_MAX)), alone);

	assert_false(peers[1].is_writable);
	put(&peers[1], 0, 0, 0, UINT16_MAX);
	assert_true(peers[1].is_writable);
}

static void silent_hosts_give_way_to_a_live_one(void **state)
{
	struct peer *live = join(UINT16_MAX);
	unsigned segments = 0;

	while (peer_count < PEERS_MAX)
		assert_true(fill(join(UINT16_MAX)) >= 1);
	drain(live, fill(live));
	segments = fill(live);
	assert_true(segments >= SHARED_MBUFS / 8);
	drain(live, segments);
	assert_int_equal(open_count(), PEERS_MAX);

	/* Only a guest that gets ACKs makes the stack reset others. */
	wire_wait(w, 2100 * RP_NS_PER_MS);
	segments = fill(live);
	assert_int_equal(open_count(), PEERS_MAX);
	for (unsigned round = 0; round < 4; round++) {
		drain(live, segments);
		segments = fill(live);
	}
	assert_true(segments >= SHARED_MBUFS / 2);
	assert_null(peers[1].conn);
	/* The last guest has borrowed nothing. */
	assert_non_null(peers[PEERS_MAX - 1].conn);
}

static void the_guests_of_one_user_leave_mbufs_to_another(void **state)
{
	struct peer *other = join(UINT16_MAX);

	/* Each of these guests gets ACKs, and so may use the last quarter. */
	while (peer_count < PEERS_MAX) {
		struct peer *p = join(UINT16_MAX);

		drain(p, fill(p));
		fill(p);
	}
	rp_tcp_guest_set_user(other->conn, 1);
	drain(other, fill(other));
	assert_true(fill(other) > SHARED_MBUFS / 16);
}

static void a_guest_at_its_own_limit_resets_nobody(void **state)
{
	struct peer *live = join(UINT16_MAX);
	struct peer *silent = join(2 * MSS);

	assert_int_equal(fill(silent), 2);
	wire_wait(w, 2100 * RP_NS_PER_MS);
	for (unsigned round = 0; round < 6; round++)
		drain(live, fill(live));
	assert_non_null(silent->conn);
}

static void an_mbuf_counts_once_for_each_of_its_segments(void **state)
{
	static const uint8_t three_segments[3 * MSS];
	struct rte_mbuf *m =
		rp_mbuf_from(w->sim->host[0].payload_pool, three_segments, sizeof(three_segments));
	struct peer *p = join(UINT16_MAX), *other = join(UINT16_MAX);
	uint32_t mbufs = rp_tcp_guest_space(other->conn, 2 * MSS).mbufs;

	assert_int_equal(m->nb_segs, 1);
	assert_true(rp_tcp_guest_space(p->conn, m->pkt_len).large_bytes >= m->pkt_len);
	assert_int_equal(p->conn->transport->ops->send(p->conn, m, w->sim->now_ns), 0);
	sim_poll(w->sim, 0);
	/*
	 * The guest has borrowed two mbufs, and its user leaves as many free. Half of that was the
	 * other guest's.
	 */
	assert_int_equal(rp_tcp_guest_space(other->conn, 2 * MSS).mbufs, mbufs - 2);

	/* The ACKs end inside segments, so they both split and trim the queued one. */
	for (uint32_t acked = 3 * MSS % 400; acked <= 3 * MSS; acked += 400) {
		put(p, 0, 0, acked, UINT16_MAX);
		assert_null(rp_tcp_check(w->sim->host[0].stack));
	}
	assert_int_equal(rp_tcp_guest_space(other->conn, 2 * MSS).mbufs, mbufs);
}

static void the_charge_stays_exact_through_any_acks_and_timeouts(void **state)
{
	static const uint8_t piece[3 * MSS];
	struct peer *p = join(UINT16_MAX);
	struct rp_rand rand = {1};
	uint32_t sent = 0, acked = 0;

	for (unsigned round = 0; round < 2000; round++) {
		for (unsigned pieces = 1 + rp_rand_below(&rand, 3); pieces > 0; pieces--) {
			uint32_t wanted = (1 + rp_rand_below(&rand, 6)) * MSS / 2;
			uint32_t bytes = rp_tcp_guest_space(p->conn, wanted).bytes;
			struct rte_mbuf *m;

			if (bytes == 0)
				break;
			m = rp_mbuf_from(w->sim->host[0].payload_pool, piece, bytes);
			assert_int_equal(
				p->conn->transport->ops->send(p->conn, m, w->sim->now_ns), 0);
			p->queued_bytes += bytes;
		}
		sim_poll(w->sim, 0);
		if (rp_rand_below(&rand, 100) == 0)
			wire_wait(w, 300 * RP_NS_PER_MS);
		for (unsigned i = 0; i < w->out_count; i++)
			sent = RP_MAX(sent, w->out[i].seq - (p->irs + 1) + w->out[i].length);
		if (rp_rand_below(&rand, 4) == 0)
			acked += rp_rand_below(&rand, sent - acked + 1);
		else
			acked = sent;
		put(p, 0, 0, acked, UINT16_MAX);
		assert_null(rp_tcp_check(w->sim->host[0].stack));
	}
	assert_true(acked > 1000 * MSS);
}

static void old_holes_give_way_to_a_new_one(void **state)
{
	const uint32_t segments = OOO_MBUFS / 4;
	struct peer *last;

	while (peer_count < 8) {
		last = join(UINT16_MAX);
		for (uint32_t i = 1; i <= segments; i++)
			put(last, i * MSS, MSS, 0, UINT16_MAX);
		assert_null(rp_tcp_check(w->sim->host[0].stack));
	}
	put(last, 0, MSS, 0, UINT16_MAX);
	assert_int_equal(last->received_bytes, (segments + 1) * MSS);
	put(&peers[0], 0, MSS, 0, UINT16_MAX);
	assert_int_equal(peers[0].received_bytes, MSS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(closed_windows_borrow_nothing, setup, teardown),
		cmocka_unit_test_setup_teardown(
			silent_hosts_give_way_to_a_live_one, setup, teardown),
		cmocka_unit_test_setup_teardown(
			a_guest_at_its_own_limit_resets_nobody, setup, teardown),
		cmocka_unit_test_setup_teardown(
			the_guests_of_one_user_leave_mbufs_to_another, setup, teardown),
		cmocka_unit_test_prestate_setup_teardown(
			an_mbuf_counts_once_for_each_of_its_segments, setup, teardown, &w),
		cmocka_unit_test_prestate_setup_teardown(
			the_charge_stays_exact_through_any_acks_and_timeouts, setup, teardown, &w),
		cmocka_unit_test_setup_teardown(old_holes_give_way_to_a_new_one, setup, teardown),
	};

	if (sim_eal() != 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
