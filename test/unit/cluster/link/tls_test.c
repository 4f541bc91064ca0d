/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests links over TLS: mutual authentication, certificate checks and rotation, the channel
 * binding, and floods of strangers.
 */

#include "nodes.h"

#include "../../base/tls/test_certs.h"

#define COUNTERS(i) rp_links_counters(nodes[i].links)

static struct test_cert ca, other_ca, cert_a, cert_b, cert_other, cert_elsewhere;

/* nodes.h gives both nodes the address link_address. */
static const uint8_t link_address[4] = {0}, other_address[4] = {10, 0, 0, 9};
static struct rp_tls_config *made[16];
static unsigned made_count;
/* The library and the revocation list of the next configuration. */
static const struct rp_tls_library *library = &rp_tls_openssl;
static struct test_crl crl;
/* So few mbufs that large records also use the fallback to small mbufs. */
#define RECORD_MBUFS 3
static struct rte_mempool *record_pool;

static struct rp_tls_config *tls_of(
	const struct test_cert *cert, const struct test_cert *authority, bool server)
{
	struct rp_tls_params p = {
		.library = library,
		.crl = test_span(crl.pem),
		.server = server,
		.cert = test_span(cert->cert),
		.key = test_span(cert->key),
		.ca = test_span(authority->cert),
		.require_peer_cert = true,
	};
	char error[200];

	made[made_count] = rp_tls_config_new(&p, error, sizeof(error));
	assert_non_null(made[made_count]);
	return made[made_count++];
}

static struct rp_links_config secure_config(int i, const struct test_cert *cert)
{
	struct rp_links_config c = node_config(i);

	c.tls_client = tls_of(cert, cert == &cert_other ? &other_ca : &ca, false);
	c.tls_server = tls_of(cert, cert == &cert_other ? &other_ca : &ca, true);
	c.record_pool = record_pool;
	return c;
}

static void secure_end(void)
{
	world_end();
	assert_int_equal(rte_mempool_avail_count(record_pool), RECORD_MBUFS);
	while (made_count > 0)
		rp_tls_config_unref(made[--made_count]);
}

static void frames_cross(void **state)
{
	const uint32_t pieces[] = {1, 100, 1460, FAKE_WINDOW};

	for (size_t k = 0; k < RP_ARRAY_SIZE(pieces); k++) {
		const uint32_t want = pieces[k] == 1 ? 12 : 200;
		struct rp_links_config a = secure_config(0, &cert_a);
		struct rp_links_config b = secure_config(1, &cert_b);
		uint32_t sent[2] = {0, 0};

		world_start(&a, &b);
		net.piece = pieces[k];
		for (int i = 0; i < 20000 && (!nodes[0].bundle || !nodes[1].bundle); i++)
			turn();
		assert_true(nodes[0].bundle != 0 && nodes[1].bundle != 0);
		for (uint32_t i = 0;
			i < 400000 && (nodes[0].frames < want || nodes[1].frames < want); i++) {
			for (int j = 0; j < 2 && sent[j] < want; j++) {
				struct rte_mbuf *m = frame_make(sent[j]);

				if (rp_links_send(nodes[j].links, nodes[j].peer, nodes[j].bundle, 0,
					    m) == 0)
					sent[j]++;
				else
					rte_pktmbuf_free(m);
			}
			turn();
		}
		for (int j = 0; j < 2; j++) {
			assert_int_equal(nodes[j].frames, want);
			assert_int_equal(nodes[j].frame_bad, 0);
			assert_int_equal(nodes[j].ups, 1);
		}
		secure_end();
	}
}

static void heartbeats_and_cuts(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);

	world_start(&a, &b);
	run_for(2 * RP_NS_PER_S);
	assert_true(rp_links_counters(nodes[0].links)->pongs_received >= 3);
	net.hole = true;
	run_for(3500 * RP_NS_PER_MS);
	assert_int_equal(nodes[0].why, RP_LINK_DOWN_DEAD);
	assert_int_equal(nodes[1].bundle, 0);
	net.hole = false;
	run_for(3 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	rp_links_stop(nodes[0].links, now);
	run_for(100 * RP_NS_PER_MS);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_CLOSED);
	secure_end();
}

static void bad_certificates_are_refused(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_other), b = secure_config(1, &cert_b);

	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_TLS] > 0);
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_TLS] +
			    COUNTERS(1)->refused[RP_LINK_REFUSAL_GONE] >
		    0);
	assert_int_equal(COUNTERS(1)->handshakes_done, 0);
	secure_end();
}

/* If only the acceptor rejects a certificate, its alert must reach the dialer. */
static void dialer_learns_that_its_certificate_is_untrusted(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);

	a.tls_client = tls_of(&cert_other, &ca, false);
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_TLS] > 0);
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_TLS] > 0);
	assert_int_equal(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_GONE], 0);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_GONE], 0);
	secure_end();
}

/* A valid certificate for another address is refused, by the dialer and by the acceptor. */
static void certificate_must_name_the_link_address(void **state)
{
	for (int i = 0; i < 2; i++) {
		struct rp_links_config a = secure_config(0, i == 0 ? &cert_elsewhere : &cert_a);
		struct rp_links_config b = secure_config(1, i == 1 ? &cert_elsewhere : &cert_b);

		world_start(&a, &b);
		run_for(RP_NS_PER_S);
		assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
		assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_NAME] > 0);
		assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_NAME] > 0, i == 0);
		secure_end();
	}
}

/* A certificate without the link address must be valid for the peer's DNS name, at both ends. */
static void certificate_may_name_the_host(void **state)
{
	static const char *const hosts[] = {
		"a.pods.example", "", "a.other.example", "a.b.pods.example", ".pods.example"};
	struct test_cert cert;

	test_cert_make(&cert, &ca, "pods", "*.pods.example", NULL);
	for (size_t k = 0; k < 2 * RP_ARRAY_SIZE(hosts); k++) {
		struct rp_links_config a = secure_config(0, &cert), b = secure_config(1, &cert);

		world_start(&a, &b);
		for (size_t i = 0; i < 2; i++)
			rp_links_name_peer(nodes[i].links, nodes[i].peer,
				hosts[i == k % 2 ? k / 2 : 0], (struct rp_endpoint){0});
		run_for(RP_NS_PER_S);
		assert_int_equal(nodes[0].ups + nodes[1].ups, k < 2 ? 2 : 0);
		assert_int_equal(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_NAME] > 0, k >= 2);
		secure_end();
	}
}

/* The address of a node's URL admits a certificate only for that node, at both ends. */
static void certificate_may_name_the_address_of_the_url(void **state)
{
	static const struct rp_endpoint hosts[] = {
		{.family = 4, .addr = {192, 0, 2, 1}}, {.family = 4, .addr = {192, 0, 2, 2}}};
	struct test_cert own[2], as_text;
	const struct test_cert *const pairs[][2] = {{&own[0], &own[1]}, {&own[0], &own[0]},
		{&own[1], &own[1]}, {&as_text, &own[1]}, {&own[0], &as_text}};

	test_cert_make(&own[0], &ca, "a", NULL, hosts[0].addr);
	test_cert_make(&own[1], &ca, "b", NULL, hosts[1].addr);
	/* Neither a common name nor a DNS name stands for an address. */
	test_cert_make(&as_text, &ca, "192.0.2.1", "*.0.2.2", NULL);
	for (size_t k = 0; k < RP_ARRAY_SIZE(pairs); k++) {
		struct rp_links_config a = secure_config(0, pairs[k][0]);
		struct rp_links_config b = secure_config(1, pairs[k][1]);

		world_start(&a, &b);
		for (size_t i = 0; i < 2; i++)
			rp_links_name_peer(nodes[i].links, nodes[i].peer, "", hosts[1 - i]);
		run_for(RP_NS_PER_S);
		assert_int_equal(nodes[0].ups + nodes[1].ups, k == 0 ? 2 : 0);
		assert_int_equal(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_NAME] > 0, k > 0);
		secure_end();
	}
}

/* New certificates apply to new handshakes and leave established links up. */
static void certificates_change_in_place(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);
	struct rp_tls_config *client, *server;

	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	client = tls_of(&cert_other, &other_ca, false);
	server = tls_of(&cert_other, &other_ca, true);
	rp_links_set_tls(nodes[0].links, rp_tls_config_ref(client), rp_tls_config_ref(server), now);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].downs + nodes[1].downs, 0);
	rp_links_violation(nodes[0].links, NODE_B, now);
	run_for(RP_NS_PER_S);
	assert_false(nodes[0].bundle || nodes[1].bundle);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_TLS] > 0);
	/* The bundle returns when the other node has the new certificates too. */
	rp_links_set_tls(nodes[1].links, rp_tls_config_ref(client), rp_tls_config_ref(server), now);
	run_for(3 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	secure_end();
	/* rp_links_set_tls() has no effect on plaintext links. */
	a = node_config(0);
	world_start(&a, NULL);
	client = tls_of(&cert_a, &ca, false);
	rp_links_set_tls(nodes[0].links, rp_tls_config_ref(client), rp_tls_config_ref(client), now);
	secure_end();
}

static void revocation_ends_a_link(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);

	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	test_crl_make(&crl, &ca, &cert_a, 0);
	b = secure_config(1, &cert_b);
	crl.pem[0] = 0;
	rp_links_set_tls(nodes[1].links, rp_tls_config_ref(b.tls_client),
		rp_tls_config_ref(b.tls_server), now);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_REVOKED);
	assert_false(nodes[0].bundle || nodes[1].bundle);
	secure_end();
}

static void a_changed_record_counts_as_damage(void **state)
{
	const struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);

	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(
		rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(1)), 0);
	rp_links_flush(nodes[0].links, now);
	rp_list_entry(net.conns.next, struct fake_conn, entry)->out[20] ^= 1;
	turn();
	assert_int_equal(nodes[1].frames, 0);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_DAMAGED);
	secure_end();
}

/* The peer uses mbedtls. Either node can be the dialer. */
static void mbedtls_peer_connects(void **state)
{
	for (int i = 0; i < 2; i++) {
		struct rp_links_config c[2];

		library = rp_tls_control;
		c[i] = secure_config(i, &cert_a);
		library = &rp_tls_openssl;
		c[1 - i] = secure_config(1 - i, &cert_b);
		world_start(&c[0], &c[1]);
		run_for(2 * RP_NS_PER_S);
		assert_true(nodes[0].bundle && nodes[1].bundle);
		assert_true(COUNTERS(0)->pongs_received > 0 && COUNTERS(1)->pongs_received > 0);
		secure_end();
	}
}

static void plain_and_tls_do_not_mix(void **state)
{
	for (int i = 0; i < 2; i++) {
		struct rp_links_config a = i ? secure_config(0, &cert_a) : node_config(0);
		struct rp_links_config b = i ? node_config(1) : secure_config(1, &cert_b);

		world_start(&a, &b);
		run_for(RP_NS_PER_S);
		assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
		assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_MODE] > 0);
		secure_end();
	}
}

/* ---- a hand-written dialer with its own TLS session ---- */

struct raw {
	struct rp_conn *conn;
	struct rp_tls_session *tls;
	bool open, closed;
	uint8_t in[1024];
	size_t in_length;
};

static void raw_flush(struct raw *r)
{
	struct rp_span out = rp_tls_pending(r->tls);
	struct rte_mbuf *m;

	if (out.length == 0 || r->closed)
		return;
	m = rp_mbuf_from(pool, out.data, out.length);
	rp_tls_sent(r->tls, out.length);
	if (fake_send(r->conn, m, now) != 0)
		rte_pktmbuf_free(m);
}

static void raw_read(struct raw *r)
{
	ssize_t n;

	while ((n = rp_tls_read(r->tls, r->in + r->in_length, sizeof(r->in) - r->in_length)) > 0)
		r->in_length += (size_t)n;
	raw_flush(r);
}

static void raw_open(void *ctx, struct rp_conn *c, uint64_t t)
{
	((struct raw *)ctx)->open = true;
}

static void raw_data(void *ctx, struct rp_conn *c, struct rte_mbuf *m, uint64_t t)
{
	static uint8_t bytes[FAKE_WINDOW];
	struct raw *r = ctx;
	size_t n = rp_mbuf_copy_out(m, 0, bytes, sizeof(bytes));

	c->transport->ops->consume(c, m->pkt_len, t);
	rte_pktmbuf_free(m);
	assert_int_equal(rp_tls_feed(r->tls, bytes, n), n);
	raw_read(r);
}

static void raw_writable(void *ctx, struct rp_conn *c, uint64_t t)
{
}

static void raw_fin(void *ctx, struct rp_conn *c, uint64_t t)
{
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

static void raw_say(struct raw *r, const uint8_t *bytes, size_t n)
{
	assert_int_equal(rp_tls_write(r->tls, bytes, n), (ssize_t)n);
	raw_flush(r);
	for (int i = 0; i < 8; i++)
		turn();
}

/*
 * Runs the dialer's handshake. With `wrong`, the MAC covers a corrupted channel binding. Returns
 * the verdict, or -1 if none arrived.
 */
static int raw_shake(struct raw *r, bool wrong)
{
	const struct link_preamble p = {
		.version = LINK_VERSION, .mode = LINK_MODE_TLS, .k = 1, .node = NODE_A};
	struct link_hello h = {.cluster_uuid = "cluster",
		.dialer = NODE_A,
		.acceptor = NODE_B,
		.dialer_boot = 5,
		.epoch = 1,
		.dialer_nonce = "nonce",
		.k = 1,
		.mode = LINK_MODE_TLS};
	uint8_t out[LINK_MESSAGE_BYTES_MAX], mac[LINK_MAC_BYTES], want[LINK_MAC_BYTES], verdict;
	const struct rp_conn_options options = {0};
	uint64_t acceptor;

	r->conn = fake_dial(&net.side[0].transport, NULL, &options, &raw_events, r, now);
	turn();
	assert_true(r->open);
	link_preamble_write(&p, out);
	assert_int_equal(fake_send(r->conn, rp_mbuf_from(pool, out, LINK_PREAMBLE_BYTES), now), 0);
	raw_read(r);
	for (int i = 0; i < 20 && !rp_tls_open(r->tls); i++)
		turn();
	assert_true(rp_tls_open(r->tls));
	link_hello_write(&h, out);
	raw_say(r, out, LINK_HELLO_BYTES);
	assert_int_equal(r->in_length, LINK_CHALLENGE_BYTES);
	assert_true(link_challenge_read(&h, &acceptor, mac, r->in));
	assert_true(rp_tls_binding(r->tls, h.binding));
	/* The acceptor's MAC covers the same channel binding. */
	assert_true(link_mac(&h, LINK_FROM_ACCEPTOR, secret_1, 32, want));
	assert_true(link_mac_equal(want, mac));
	if (wrong)
		h.binding[7] ^= 1;
	assert_true(link_mac(&h, LINK_FROM_DIALER, secret_1, 32, mac));
	link_finish_write(mac, out);
	raw_say(r, out, LINK_FINISH_BYTES);
	if (r->in_length < LINK_CHALLENGE_BYTES + LINK_VERDICT_BYTES)
		return -1;
	assert_true(link_verdict_read(&verdict, r->in + LINK_CHALLENGE_BYTES));
	return verdict;
}

static void wrong_channel_binding_is_refused(void **state)
{
	for (int wrong = 0; wrong < 2; wrong++) {
		struct rp_links_config b = secure_config(1, &cert_b);
		struct raw r = {0};

		world_start(NULL, &b);
		r.tls = rp_tls_session_new(tls_of(&cert_a, &ca, false), NULL, (struct rp_span){0});
		assert_non_null(r.tls);
		assert_int_equal(raw_shake(&r, wrong), wrong ? -1 : RP_LINK_REFUSAL_NONE);
		assert_int_equal(nodes[1].bundle != 0, !wrong);
		assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MAC], wrong);
		assert_int_equal(r.closed, wrong);
		if (!r.closed)
			fake_abort(r.conn, now);
		rp_tls_session_destroy(r.tls);
		secure_end();
	}
}

/* ---- strangers, who replay one ClientHello ---- */

static uint64_t stranger_bytes; /* what the strangers have received */

static void stranger_data(void *ctx, struct rp_conn *c, struct rte_mbuf *m, uint64_t t)
{
	stranger_bytes += m->pkt_len;
	rte_pktmbuf_free(m);
}

/* Connects to node B from the address 0.0.0.`host`, and sends the preamble and a ClientHello. */
static struct rp_conn *stranger_dial(uint8_t host, struct rp_span client_hello)
{
	static const struct rp_conn_events events = {.on_open = raw_open,
		.on_data = stranger_data,
		.on_writable = raw_writable,
		.on_peer_fin = raw_fin,
		.on_close = raw_close};
	static struct raw ignored;
	const struct link_preamble p = {
		.version = LINK_VERSION, .mode = LINK_MODE_TLS, .k = 1, .node = NODE_A};
	struct rp_conn *c = fake_dial(
		&net.side[0].transport, NULL, &(struct rp_conn_options){0}, &events, &ignored, now);
	struct fake_conn *fake = RP_CONTAINER_OF(c, struct fake_conn, conn);

	fake->host = host;
	link_preamble_write(&p, fake->out);
	memcpy(fake->out + LINK_PREAMBLE_BYTES, client_hello.data, client_hello.length);
	fake->out_length = LINK_PREAMBLE_BYTES + (uint32_t)client_hello.length;
	return c;
}

/* Returns a session whose pending output is its ClientHello. */
static struct rp_tls_session *stranger_session(void)
{
	struct rp_tls_session *s = rp_tls_session_new(
		tls_of(&cert_other, &other_ca, false), NULL, (struct rp_span){0});

	assert_int_equal(rp_tls_handshake(s), -EAGAIN);
	stranger_bytes = 0;
	return s;
}

static void only_the_handshaker_answers_a_hello(void **state)
{
	struct rp_links_config b = secure_config(1, &cert_b);
	struct rp_tls_session *s = stranger_session();

	world_start(NULL, &b);
	handshaker.is_held = true;
	/* Address 0 is that of the peer, and gets no more of the shard's time than the others. */
	for (uint8_t host = 0; host < 100; host++) {
		stranger_dial(host, rp_tls_pending(s));
		run_for(1);
	}
	assert_int_equal(stranger_bytes, 0);
	assert_int_equal(handshaker.count, RP_LINK_LENT_MAX);
	/* Of the lent sessions, one has lost its connection to the newer strangers. */
	handshaker.is_held = false;
	run_for(RP_NS_PER_S);
	assert_true(stranger_bytes > 0);
	assert_int_equal(handshaker.count, 0);
	/* A node may stop while a session is lent, and while others wait. */
	handshaker.is_held = true;
	for (uint8_t host = 1; host < 5; host++)
		stranger_dial(host, rp_tls_pending(s));
	run_for(1);
	rp_tls_session_destroy(s);
	secure_end();
}

/* In each turn, more strangers arrive than the node has space for, and one step is computed. */
static void flood_until_linked(struct rp_span client_hello)
{
	for (unsigned i = 0; i < 100 && !(nodes[0].bundle && nodes[1].bundle); i++) {
		for (unsigned j = 0; j < 20; j++)
			stranger_dial((uint8_t)(1 + (20 * i + j) % 200), client_hello);
		turn();
	}
	assert_true(nodes[0].bundle && nodes[1].bundle);
}

static void a_peer_links_during_a_flood(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);
	struct rp_tls_session *s = stranger_session();

	world_start(&a, &b);
	flood_until_linked(rp_tls_pending(s));
	assert_int_equal(COUNTERS(0)->dials, 1);
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_CAP] > 0);
	rp_tls_session_destroy(s);
	secure_end();
}

/* The node dials from an address that it does not advertise, as behind a NAT. */
static void a_peer_is_known_by_its_last_source(void **state)
{
	static const struct rp_endpoint advertised = {
		.family = 4, .addr = {10, 0, 0, 9}, .port = 7400};
	struct rp_links_config a = secure_config(0, &cert_elsewhere), b = secure_config(1, &cert_b);
	struct rp_tls_session *s = stranger_session();

	world_start(&a, &b);
	rp_links_add_peer(nodes[1].links, NODE_A,
		&(struct rp_link_path){.transport = &net.side[1].transport, .endpoint = advertised},
		1, now);
	run_for(RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	rp_links_violation(nodes[0].links, NODE_B, now);
	run_for(1);
	assert_int_equal(nodes[1].bundle, 0);
	now += RP_NS_PER_S;
	flood_until_linked(rp_tls_pending(s));
	rp_tls_session_destroy(s);
	secure_end();
}

/* A peer that is not known by its address competes with strangers who outrun the handshaker. */
static void an_unknown_source_gets_its_chance(void **state)
{
	static const struct rp_endpoint advertised = {
		.family = 4, .addr = {10, 0, 0, 9}, .port = 7400};
	struct rp_links_config a = secure_config(0, &cert_elsewhere), b = secure_config(1, &cert_b);
	struct rp_tls_session *s = stranger_session();
	struct rp_rand rand = {1};
	unsigned count = 0;

	b.handshakes_max = 64;
	a.redial_ns_min = a.redial_ns_max = RP_NS_PER_MS;
	world_start(&a, &b);
	rp_links_add_peer(nodes[1].links, NODE_A,
		&(struct rp_link_path){.transport = &net.side[1].transport, .endpoint = advertised},
		1, now);
	while (count < b.handshakes_max)
		stranger_dial((uint8_t)(1 + count++), rp_tls_pending(s));
	for (unsigned i = 0; i < 1000 && !nodes[1].bundle; i++, now += RP_NS_PER_MS) {
		for (uint64_t j = rp_rand_below(&rand, 6); j > 0; j--)
			stranger_dial((uint8_t)(1 + count++ % 200), rp_tls_pending(s));
		turn();
	}
	assert_true(nodes[1].bundle);
	rp_tls_session_destroy(s);
	secure_end();
}

static void a_waiting_handshake_has_limited_input(void **state)
{
	static const uint8_t too_much[RP_TLS_IN_BYTES + 1];
	struct rp_links_config b = secure_config(1, &cert_b);
	struct rp_tls_session *s = stranger_session();

	world_start(NULL, &b);
	handshaker.is_held = true;
	for (uint8_t host = 1; host <= RP_LINK_LENT_MAX; host++)
		stranger_dial(host, rp_tls_pending(s));
	run_for(1);
	stranger_dial(9, (struct rp_span){too_much, sizeof(too_much)});
	run_for(RP_NS_PER_S);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MALFORMED], 1);
	rp_tls_session_destroy(s);
	secure_end();
}

/*
 * The certificate is revoked after the handshaker has accepted it, but before the session's return.
 */
static void revocation_reaches_a_lent_session(void **state)
{
	struct rp_links_config a = secure_config(0, &cert_a), b = secure_config(1, &cert_b);

	world_start(&a, &b);
	for (int step = 0; step < 2; step++) {
		handshaker.is_held = false;
		handshaker_step();
		handshaker.is_held = true;
		run_for(50 * RP_NS_PER_MS);
		assert_int_equal(handshaker.count, 1);
	}
	assert_int_equal(rp_tls_handshake(handshaker.loans[0].session), 0);
	test_crl_make(&crl, &ca, &cert_a, 0);
	b = secure_config(1, &cert_b);
	crl.pem[0] = 0;
	rp_links_set_tls(nodes[1].links, rp_tls_config_ref(b.tls_client),
		rp_tls_config_ref(b.tls_server), now);
	handshaker.is_held = false;
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
	secure_end();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(frames_cross),
		cmocka_unit_test(heartbeats_and_cuts),
		cmocka_unit_test(bad_certificates_are_refused),
		cmocka_unit_test(dialer_learns_that_its_certificate_is_untrusted),
		cmocka_unit_test(certificate_must_name_the_link_address),
		cmocka_unit_test(certificate_may_name_the_host),
		cmocka_unit_test(certificate_may_name_the_address_of_the_url),
		cmocka_unit_test(certificates_change_in_place),
		cmocka_unit_test(revocation_ends_a_link),
		cmocka_unit_test(a_changed_record_counts_as_damage),
		cmocka_unit_test(mbedtls_peer_connects),
		cmocka_unit_test(plain_and_tls_do_not_mix),
		cmocka_unit_test(wrong_channel_binding_is_refused),
		cmocka_unit_test(only_the_handshaker_answers_a_hello),
		cmocka_unit_test(a_peer_links_during_a_flood),
		cmocka_unit_test(a_peer_is_known_by_its_last_source),
		cmocka_unit_test(an_unknown_source_gets_its_chance),
		cmocka_unit_test(a_waiting_handshake_has_limited_input),
		cmocka_unit_test(revocation_reaches_a_lent_session),
	};

	test_cert_make(&ca, NULL, "the cluster's authority", NULL, NULL);
	test_cert_make(&other_ca, NULL, "another authority", NULL, NULL);
	test_cert_make(&cert_a, &ca, "a", NULL, link_address);
	test_cert_make(&cert_b, &ca, "b", NULL, link_address);
	test_cert_make(&cert_elsewhere, &ca, "c", NULL, other_address);
	test_cert_make(&cert_other, &other_ca, "a", NULL, link_address);
	if (world_setup() < 0)
		return 1;
	record_pool = rte_pktmbuf_pool_create("record", RECORD_MBUFS, 0, 0,
		RTE_PKTMBUF_HEADROOM + RP_LINK_RECORD_ROOM, SOCKET_ID_ANY);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
