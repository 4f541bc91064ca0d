/* SPDX-License-Identifier: Apache-2.0 */
#include "link_priv.h"
#include "nodes.h"

/*
 * Tests the accepting side of the handshake. A hand-written dialer sends valid and invalid messages
 * to node B. The tests check the refusals, who learns their reasons, and that an established bundle
 * is not disturbed.
 */

#define COUNTERS(i) rp_links_counters(nodes[i].links)

struct raw {
	struct rp_conn *conn;
	bool open, closed, fin;
	uint8_t in[4096];
	uint32_t in_length;
};

static void raw_open(void *ctx, struct rp_conn *c, uint64_t t)
{
	((struct raw *)ctx)->open = true;
}

static void raw_data(void *ctx, struct rp_conn *c, struct rte_mbuf *m, uint64_t t)
{
	struct raw *r = ctx;

	c->transport->ops->consume(c, m->pkt_len, t);
	r->in_length += rp_mbuf_copy_out(
		m, 0, r->in + r->in_length, RP_MIN(m->pkt_len, sizeof(r->in) - r->in_length));
	rte_pktmbuf_free(m);
}

static void raw_writable(void *ctx, struct rp_conn *c, uint64_t t)
{
}

static void raw_fin(void *ctx, struct rp_conn *c, uint64_t t)
{
	((struct raw *)ctx)->fin = true;
	c->transport->ops->close(c, t);
}

static void raw_close(void *ctx, struct rp_conn *c, enum rp_close_reason why, uint64_t t)
{
	((struct raw *)ctx)->closed = true;
}

static const struct rp_conn_events raw_events = {
	.on_open = raw_open,
	.on_data = raw_data,
	.on_writable = raw_writable,
	.on_peer_fin = raw_fin,
	.on_close = raw_close,
};

static void raw_dial(struct raw *r)
{
	const struct rp_conn_options options = {0};

	*r = (struct raw){0};
	r->conn = fake_dial(&net.side[0].transport, NULL, &options, &raw_events, r, now);
	turn();
	assert_true(r->open);
}

static void raw_send(struct raw *r, const void *bytes, size_t n)
{
	struct rte_mbuf *m = rp_mbuf_from(pool, bytes, n);

	if (r->closed || fake_send(r->conn, m, now) != 0)
		rte_pktmbuf_free(m);
	for (int i = 0; i < 4; i++)
		turn();
}

static struct link_hello hello_of(uint64_t dialer, uint64_t boot, uint64_t epoch)
{
	struct link_hello h = {
		.cluster_uuid = "cluster",
		.dialer = dialer,
		.acceptor = NODE_B,
		.dialer_boot = boot,
		.epoch = epoch,
		.dialer_nonce = "nonce",
		.k = 1,
	};

	return h;
}

/* Runs the dialer's handshake with `h` and `secret`. Returns the verdict, or -1 if none arrived. */
static int raw_shake(struct raw *r, struct link_hello *h, const uint8_t *secret)
{
	const struct link_preamble p = {.version = LINK_VERSION,
		.mode = h->mode,
		.link = h->link,
		.k = h->k,
		.node = h->dialer};
	uint8_t out[LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES], mac[LINK_MAC_BYTES], verdict;
	uint64_t acceptor;

	raw_dial(r);
	link_preamble_write(&p, out);
	link_hello_write(h, out + LINK_PREAMBLE_BYTES);
	raw_send(r, out, sizeof(out));
	if (r->in_length < LINK_CHALLENGE_BYTES)
		return -1;
	assert_true(link_challenge_read(h, &acceptor, mac, r->in));
	assert_true(link_mac(h, LINK_FROM_DIALER, secret, 32, mac));
	link_finish_write(mac, out);
	raw_send(r, out, LINK_FINISH_BYTES);
	if (r->in_length < LINK_CHALLENGE_BYTES + LINK_VERDICT_BYTES)
		return -1;
	assert_true(link_verdict_read(&verdict, r->in + LINK_CHALLENGE_BYTES));
	return verdict;
}

static uint64_t seed = 42;

static void only_b(void)
{
	const struct rp_links_config b = node_config(1);

	world_start(NULL, &b);
}

static void raw_done(struct raw *r)
{
	if (!r->closed)
		fake_abort(r->conn, now);
	world_end();
}

static void only_authenticated_dialers_learn_the_reason(void **state)
{
	struct raw r;
	struct link_hello h;
	const struct {
		enum rp_link_refusal want;
		uint8_t k, link, cluster;
		uint64_t dialer, acceptor;
	} cases[] = {
		{RP_LINK_REFUSAL_NONE, 1, 0, 'c', NODE_A, NODE_B},
		{RP_LINK_REFUSAL_K, 2, 0, 'c', NODE_A, NODE_B},
		{RP_LINK_REFUSAL_K, 0, 0, 'c', NODE_A, NODE_B},
		{RP_LINK_REFUSAL_RANGE, 1, 1, 'c', NODE_A, NODE_B},
		{RP_LINK_REFUSAL_CLUSTER, 1, 0, 'd', NODE_A, NODE_B},
		{RP_LINK_REFUSAL_WRONG_NODE, 1, 0, 'c', NODE_A, NODE_B + 1},
		{RP_LINK_REFUSAL_DIRECTION, 1, 0, 'c', NODE_B + 9, NODE_B},
		{RP_LINK_REFUSAL_DIRECTION, 1, 0, 'c', NODE_B, NODE_B},
		{RP_LINK_REFUSAL_UNKNOWN_PEER, 1, 0, 'c', NODE_A + 1, NODE_B},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		for (int proves = 0; proves < 2; proves++) {
			only_b();
			h = hello_of(cases[i].dialer, 5, 1);
			h.k = cases[i].k;
			h.link = cases[i].link;
			h.cluster_uuid[0] = cases[i].cluster;
			h.acceptor = cases[i].acceptor;
			assert_int_equal(raw_shake(&r, &h, proves ? secret_1 : secret_2),
				proves ? (int)cases[i].want : -1);
			assert_int_equal(nodes[1].bundle != 0,
				proves && cases[i].want == RP_LINK_REFUSAL_NONE);
			if (!proves) {
				assert_int_equal(r.in_length, LINK_CHALLENGE_BYTES);
				assert_true(r.closed);
				assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MAC], 1);
			} else if (cases[i].want != RP_LINK_REFUSAL_NONE) {
				assert_true(r.closed);
				assert_int_equal(COUNTERS(1)->refused[cases[i].want], 1);
			}
			assert_int_equal(rp_links_handshakes(nodes[1].links), 0);
			raw_done(&r);
		}
	}
}

static void replays_and_old_epochs_are_refused(void **state)
{
	struct raw r, again;
	struct link_hello h = hello_of(NODE_A, 5, 7), old = hello_of(NODE_A, 5, 7);
	struct link_hello replay;
	const struct link_preamble p = {.version = LINK_VERSION, .k = 1, .node = NODE_A};
	uint8_t out[LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES + LINK_FINISH_BYTES];
	uint8_t mac[LINK_MAC_BYTES];

	only_b();
	replay = h;
	assert_int_equal(raw_shake(&r, &h, secret_1), RP_LINK_REFUSAL_NONE);
	assert_int_equal(nodes[1].ups, 1);
	/* A replay fails, because the acceptor's nonce is new. */
	assert_true(link_mac(&h, LINK_FROM_DIALER, secret_1, 32, mac));
	link_preamble_write(&p, out);
	link_hello_write(&replay, out + LINK_PREAMBLE_BYTES);
	link_finish_write(mac, out + LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES);
	raw_dial(&again);
	raw_send(&again, out, sizeof(out));
	assert_true(again.closed);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MAC], 1);
	/* Reflecting the acceptor's own MAC fails. */
	raw_dial(&again);
	raw_send(&again, out, LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES);
	assert_int_equal(again.in_length, LINK_CHALLENGE_BYTES);
	link_finish_write(again.in + LINK_CHALLENGE_MAC_AT, out);
	raw_send(&again, out, LINK_FINISH_BYTES);
	assert_true(again.closed);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MAC], 2);
	/* An authenticated dialer is refused if its epoch is not newer. */
	assert_int_equal(raw_shake(&again, &old, secret_1), RP_LINK_REFUSAL_OLD_EPOCH);
	assert_int_equal(nodes[1].ups, 1);
	assert_int_equal(nodes[1].downs, 0);
	old = hello_of(NODE_A, 5, 8);
	assert_int_equal(raw_shake(&again, &old, secret_1), RP_LINK_REFUSAL_NONE);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_SUPERSEDED);
	assert_int_equal(nodes[1].ups, 2);
	raw_done(&again);
}

/* A link with an older epoch is refused and leaves the current bundle up. */
static void an_older_epoch_changes_nothing(void **state)
{
	struct raw r, late;
	struct link_hello h = hello_of(NODE_A, 5, 7), old = hello_of(NODE_A, 5, 6);

	only_b();
	assert_int_equal(raw_shake(&r, &h, secret_1), RP_LINK_REFUSAL_NONE);
	assert_int_equal(raw_shake(&late, &old, secret_1), RP_LINK_REFUSAL_OLD_EPOCH);
	assert_true(late.closed && !r.closed);
	assert_int_equal(nodes[1].ups, 1);
	assert_int_equal(nodes[1].downs, 0);
	raw_done(&r);
}

/* A second link with the same index and epoch is refused. */
static void each_link_is_admitted_once(void **state)
{
	struct rp_links_config b = node_config(1);
	struct raw r[3];
	struct link_hello h[3] = {
		hello_of(NODE_A, 5, 7), hello_of(NODE_A, 5, 7), hello_of(NODE_A, 5, 7)};

	b.per_peer = 2;
	world_start(NULL, &b);
	h[0].k = h[1].k = h[2].k = 2;
	h[2].link = 1;
	assert_int_equal(raw_shake(&r[0], &h[0], secret_1), RP_LINK_REFUSAL_NONE);
	assert_int_equal(raw_shake(&r[1], &h[1], secret_1), RP_LINK_REFUSAL_OLD_EPOCH);
	assert_true(r[1].closed && !r[0].closed);
	assert_int_equal(nodes[1].ups, 0);
	assert_int_equal(raw_shake(&r[2], &h[2], secret_1), RP_LINK_REFUSAL_NONE);
	assert_int_equal(nodes[1].ups, 1);
	fake_abort(r[0].conn, now);
	raw_done(&r[2]);
}

/* The acceptor waits handshake_grace_ns for the missing links of a bundle. */
static void an_incomplete_bundle_is_given_up(void **state)
{
	struct rp_links_config b = node_config(1);
	struct link_hello h = hello_of(NODE_A, 5, 7);
	struct raw r;

	b.per_peer = 2;
	world_start(NULL, &b);
	h.k = 2;
	assert_int_equal(raw_shake(&r, &h, secret_1), RP_LINK_REFUSAL_NONE);
	run_for(9900 * RP_NS_PER_MS);
	assert_false(r.closed);
	run_for(200 * RP_NS_PER_MS);
	assert_true(r.closed);
	assert_int_equal(COUNTERS(1)->incomplete, 1);
	assert_int_equal(nodes[1].ups, 0);
	raw_done(&r);
}

/* The dialer's lead abandons a bundle whose links reached different incarnations of the peer. */
static void links_to_different_incarnations_form_no_bundle(void **state)
{
	struct rp_links_config a = node_config(0);
	struct rp_link_msg m = {.type = LINK_MSG_PROVEN, .node = NODE_B};

	a.per_peer = 2;
	for (uint64_t other = 0; other < 2; other++) {
		world_start(&a, NULL);
		turn();
		m.bundle = 1;
		m.link = 0;
		m.boot = 5;
		rp_links_on_msg(nodes[0].links, 0, &m, now);
		assert_int_equal(COUNTERS(0)->incomplete, 0);
		m.link = 1;
		m.boot = 5 + other;
		if (other) {
			rp_links_on_msg(nodes[0].links, 0, &m, now);
			assert_int_equal(nodes[0].ups, 0);
		}
		assert_int_equal(COUNTERS(0)->incomplete, other);
		world_end();
	}
}

/* The hello must repeat the fields of the preamble, which TLS does not protect. */
static void hello_must_match_the_preamble(void **state)
{
	for (unsigned i = 0; i < 4; i++) {
		struct link_hello h = hello_of(NODE_A, 5, 1);
		const struct link_preamble p = {.version = LINK_VERSION, .k = 1, .node = NODE_A};
		uint8_t out[LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES];
		struct raw r;

		h.dialer += i == 0;
		h.k += i == 1;
		h.link += i == 2;
		h.mode = i == 3 ? LINK_MODE_TLS : LINK_MODE_PLAIN;
		only_b();
		raw_dial(&r);
		link_preamble_write(&p, out);
		link_hello_write(&h, out + LINK_PREAMBLE_BYTES);
		raw_send(&r, out, sizeof(out));
		assert_true(r.closed);
		assert_int_equal(r.in_length, 0);
		assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MALFORMED], 1);
		raw_done(&r);
	}
}

static void slow_dialers_time_out(void **state)
{
	struct raw r;
	struct link_hello h = hello_of(NODE_A, 5, 1);
	const struct link_preamble p = {.version = LINK_VERSION, .k = 1, .node = NODE_A};
	uint8_t out[LINK_PREAMBLE_BYTES + LINK_HELLO_BYTES];
	const size_t cuts[] = {0, 1, 15, 16, 17, 103, 104};

	link_preamble_write(&p, out);
	link_hello_write(&h, out + LINK_PREAMBLE_BYTES);
	for (size_t i = 0; i < RP_ARRAY_SIZE(cuts); i++) {
		only_b();
		raw_dial(&r);
		/* Sending single bytes does not extend the deadline. */
		run_for(6 * RP_NS_PER_S);
		for (size_t j = 0; j < cuts[i]; j++)
			raw_send(&r, out + j, 1);
		assert_false(r.closed);
		assert_int_equal(rp_links_handshakes(nodes[1].links), 1);
		run_for(3900 * RP_NS_PER_MS);
		assert_false(r.closed);
		run_for(200 * RP_NS_PER_MS);
		assert_true(r.closed);
		assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_TIMEOUT], 1);
		assert_int_equal(r.in_length, cuts[i] < 104 ? 0 : LINK_CHALLENGE_BYTES);
		assert_int_equal(rp_links_handshakes(nodes[1].links), 0);
		raw_done(&r);
	}
}

static void handshake_limit_drops_the_oldest(void **state)
{
	static struct raw r[12];

	only_b();
	for (int i = 0; i < 12; i++)
		raw_dial(&r[i]);
	turn();
	for (int i = 0; i < 12; i++)
		assert_int_equal(r[i].closed, i < 4);
	assert_int_equal(rp_links_handshakes(nodes[1].links), 8);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_CAP], 4);
	for (int i = 4; i < 12; i++)
		fake_abort(r[i].conn, now);
	turn();
	assert_int_equal(rp_links_handshakes(nodes[1].links), 0);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_GONE], 8);
	world_end();
}

static void garbage_closes_only_its_own_connection(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	struct rp_rand rand = {seed};
	uint8_t bytes[300];

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	for (int i = 0; i < 200; i++) {
		struct raw r;
		size_t n = LINK_PREAMBLE_BYTES + rp_rand_below(&rand, 200);

		for (size_t j = 0; j < n; j++)
			bytes[j] = (uint8_t)rp_rand_u64(&rand);
		if (i % 3 == 1)
			memcpy(bytes, "RPLK\3\0\0\1", 8);
		raw_dial(&r);
		raw_send(&r, bytes, n);
		if (!r.closed) {
			assert_int_equal(i % 3, 1);
			fake_abort(r.conn, now);
		}
		assert_int_equal(r.in_length, 0);
		turn();
	}
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_MALFORMED] > 100);
	memcpy(bytes, "RPLK\2\0\0\1", 8);
	struct raw r;
	raw_dial(&r);
	raw_send(&r, bytes, LINK_PREAMBLE_BYTES);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_VERSION], 1);
	memcpy(bytes, "RPLK\3\1\0\1", 8);
	raw_dial(&r);
	raw_send(&r, bytes, LINK_PREAMBLE_BYTES);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MODE], 1);
	assert_int_equal(nodes[0].downs + nodes[1].downs, 0);
	assert_int_equal(rp_links_handshakes(nodes[1].links), 0);
	world_end();
}

static void the_mac_covers_the_fields_of_a_later_version(void **state)
{
	struct link_hello h = hello_of(NODE_A, 100, 1);
	uint8_t out[LINK_HELLO_BYTES + 1], macs[2][LINK_MAC_BYTES];

	link_hello_write(&h, out);
	((struct link_head *)out)->bytes++;
	for (uint8_t value = 0; value < 2; value++) {
		out[LINK_HELLO_BYTES] = value;
		assert_true(link_hello_read(&h, out));
		assert_true(link_mac(&h, LINK_FROM_DIALER, secret_1, 32, macs[value]));
	}
	assert_false(link_mac_equal(macs[0], macs[1]));
}

static void assert_hex(const uint8_t *bytes, size_t n, const char *want)
{
	char hex[2 * LINK_MESSAGE_BYTES_MAX + 1];

	for (size_t i = 0; i < n; i++)
		snprintf(hex + 2 * i, 3, "%02x", bytes[i]);
	assert_string_equal(hex, want);
}

static void golden_bytes(void **state)
{
	static const char *const preamble_hex = "52504c4b030000010a00000000000000";
	static const char *const hello_hex =
		"01035800"
		"636c7573746572000000000000000000"
		"0a00000000000000"
		"1400000000000000"
		"6400000000000000"
		"0100000000000000"
		"4141414141414141414141414141414141414141414141414141414141414141"
		"01000000";
	/* The MACs were computed with another implementation of HMAC-SHA-256. */
	static const char *const challenge_hex =
		"02035500"
		"05bc154c6c877b4d69b106a645ac3f5ff3f0193ed8de20278a5a823ceb69c029"
		"1400000000000000"
		"6500000000000000"
		"4242424242424242424242424242424242424242424242424242424242424242"
		"00";
	static const char *const finish_hex =
		"03032400"
		"179c9af670ed52dba350d49ccb981394b883fc86dcd8601ca1c354aa7a4871bc";
	static const char *const verdict_hex = "0403050004";
	struct link_hello h = hello_of(NODE_A, 100, 1), back;
	const struct link_preamble p = {.version = LINK_VERSION, .k = 1, .node = NODE_A};
	uint8_t out[LINK_MESSAGE_BYTES_MAX], mac[LINK_MAC_BYTES];

	memset(h.dialer_nonce, 0x41, LINK_NONCE_BYTES);
	memset(h.acceptor_nonce, 0x42, LINK_NONCE_BYTES);
	h.acceptor_boot = 101;
	link_preamble_write(&p, out);
	assert_hex(out, LINK_PREAMBLE_BYTES, preamble_hex);
	link_hello_write(&h, out);
	assert_hex(out, LINK_HELLO_BYTES, hello_hex);
	assert_true(link_hello_read(&back, out));
	assert_true(back.epoch == 1 && back.dialer_boot == 100 && back.acceptor == NODE_B);
	link_challenge_write(&h, out);
	assert_true(link_mac(&h, LINK_FROM_ACCEPTOR, secret_1, 32, out + LINK_CHALLENGE_MAC_AT));
	assert_hex(out, LINK_CHALLENGE_BYTES, challenge_hex);
	assert_true(link_mac(&h, LINK_FROM_DIALER, secret_1, 32, mac));
	link_finish_write(mac, out);
	assert_hex(out, LINK_FINISH_BYTES, finish_hex);
	link_verdict_write(RP_LINK_REFUSAL_K, out);
	assert_hex(out, LINK_VERDICT_BYTES, verdict_hex);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(golden_bytes),
		cmocka_unit_test(the_mac_covers_the_fields_of_a_later_version),
		cmocka_unit_test(only_authenticated_dialers_learn_the_reason),
		cmocka_unit_test(replays_and_old_epochs_are_refused),
		cmocka_unit_test(an_older_epoch_changes_nothing),
		cmocka_unit_test(each_link_is_admitted_once),
		cmocka_unit_test(an_incomplete_bundle_is_given_up),
		cmocka_unit_test(links_to_different_incarnations_form_no_bundle),
		cmocka_unit_test(hello_must_match_the_preamble),
		cmocka_unit_test(slow_dialers_time_out),
		cmocka_unit_test(handshake_limit_drops_the_oldest),
		cmocka_unit_test(garbage_closes_only_its_own_connection),
	};

	if (argc > 1)
		seed = strtoull(argv[1], NULL, 0);
	printf("seed %llu\n", (unsigned long long)seed);
	if (world_setup() < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
