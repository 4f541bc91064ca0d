/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests a single link between two nodes (nodes.h): frames, secrets, heartbeats, redialing,
 * backpressure, protocol violations and shutdown.
 */

#include "nodes.h"

#define COUNTERS(i) rp_links_counters(nodes[i].links)

static void both_up_and_frames_cross(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	const uint32_t pieces[] = {1, 3, 17, 100, 1460, 9000, FAKE_WINDOW};

	for (size_t k = 0; k < RP_ARRAY_SIZE(pieces); k++) {
		const uint32_t want = pieces[k] < 17 ? 12 : 300;
		uint32_t sent[2] = {0, 0};

		world_start(&a, &b);
		net.piece = pieces[k];
		for (int i = 0; i < 300 && (!nodes[0].bundle || !nodes[1].bundle); i++)
			turn();
		assert_true(nodes[0].bundle != 0 && nodes[1].bundle != 0);
		for (uint32_t i = 0;
			i < 100000 && (nodes[0].frames < want || nodes[1].frames < want); i++) {
			for (int j = 0; j < 2; j++) {
				struct rte_mbuf *m = frame_make(sent[j]);

				if (sent[j] < want && rp_links_send(nodes[j].links, nodes[j].peer,
							      nodes[j].bundle, 0, m) == 0)
					sent[j]++;
				else
					rte_pktmbuf_free(m);
			}
			turn();
		}
		for (int j = 0; j < 2; j++) {
			assert_int_equal(nodes[j].frames, want);
			assert_int_equal(nodes[j].frame_bad, 0);
			assert_int_equal(COUNTERS(j)->frames_received, want);
			assert_int_equal(COUNTERS(j)->ups, 1);
		}
		assert_int_equal(net.side[0].user_timeout_seen, 1);
		assert_int_equal(net.side[0].dial_options.congestion, RP_CONGESTION_DCTCP);
		assert_true(net.side[0].dial_options.ack_delay_max_ns == RP_NS_PER_MS);
		assert_true(net.side[0].dial_options.user_timeout_ns == 3000 * RP_NS_PER_MS);
		world_end();
	}
}

static void flush_batches_frames_into_one_send(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	uint64_t before;

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	before = COUNTERS(0)->sends_batched;
	for (uint32_t i = 0; i < 20; i++)
		assert_int_equal(
			rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(i)),
			0);
	rp_links_flush(nodes[0].links, now);
	assert_int_equal(COUNTERS(0)->sends_batched, before + 1);
	turn();
	assert_int_equal(nodes[1].frames, 20);
	assert_int_equal(nodes[1].frame_bad, 0);
	world_end();
}

static void secrets(void **state)
{
	struct rp_links_config a = node_config(0), b = node_config(1);

	/* With different secrets, the dialer detects the mismatch first and no bundle comes up. */
	b.secret = secret_2;
	b.secret_length = sizeof(secret_2);
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_MAC] > 1);
	assert_true(COUNTERS(0)->redials > 1);
	world_end();

	/* During a rotation, each node accepts the other node's secret as its previous secret. */
	a.secret_previous = secret_2;
	a.secret_previous_length = sizeof(secret_2);
	b.secret_previous = secret_1;
	b.secret_previous_length = sizeof(secret_1);
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	assert_int_equal(COUNTERS(0)->secret_previous, 1);
	assert_int_equal(COUNTERS(1)->secret_previous, 1);
	world_end();

	/* Links without a secret work only if neither node has a secret. */
	a = node_config(0);
	b = node_config(1);
	a.secret = NULL;
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_MAC] > 0);
	world_end();
	b.secret = NULL;
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	world_end();
}

static void set_secrets(int i, const uint8_t *secret, size_t length, const uint8_t *previous,
	size_t previous_length)
{
	rp_links_set_secrets(nodes[i].links, secret, length, previous, previous_length);
}

/* Closes the bundle and waits, which forces a new handshake. */
static void shake_again(void)
{
	rp_links_violation(nodes[0].links, NODE_B, now);
	run_for(RP_NS_PER_S);
}

static void secrets_change_in_place(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	const size_t one = sizeof(secret_1), two = sizeof(secret_2);

	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	/*
	 * Rotate in three steps, node by node: accept the new secret, use the new secret, drop the
	 * old secret.
	 */
	for (int step = 0; step < 3; step++) {
		for (int i = 1; i >= 0; i--) {
			if (step == 0)
				set_secrets(i, secret_1, one, secret_2, two);
			else if (step == 1)
				set_secrets(i, secret_2, two, secret_1, one);
			else
				set_secrets(i, secret_2, two, NULL, 0);
			run_for(RP_NS_PER_S);
			/*
			 * Each change leaves the bundle up, and a new handshake succeeds after each
			 * change.
			 */
			assert_int_equal(nodes[0].downs, step * 2 + 1 - i);
			shake_again();
			assert_true(nodes[0].bundle && nodes[1].bundle);
		}
	}
	assert_int_equal(nodes[0].ups, 7);
	assert_int_equal(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_MAC], 0);
	assert_int_equal(COUNTERS(1)->refused[RP_LINK_REFUSAL_MAC], 0);
	assert_int_equal(COUNTERS(0)->secret_previous + COUNTERS(1)->secret_previous, 2);
	/* A node that missed the rotation is refused. */
	set_secrets(0, secret_1, one, NULL, 0);
	shake_again();
	assert_false(nodes[0].bundle || nodes[1].bundle);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_MAC] > 0);
	/* Remove the secret from both nodes. */
	set_secrets(0, NULL, 0, NULL, 0);
	run_for(RP_NS_PER_S);
	assert_false(nodes[0].bundle || nodes[1].bundle);
	set_secrets(1, NULL, 0, NULL, 0);
	run_for(3 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	world_end();
}

static void counters_match_the_traffic(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);

	world_start(&a, &b);
	net.side[1].accept = NULL;
	run_for(RP_NS_PER_S);
	assert_int_equal(COUNTERS(0)->dials_failed, COUNTERS(0)->dials);
	assert_true(COUNTERS(0)->dials_failed > 1);
	net.side[1].accept = rp_links_accept;
	run_for(3 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	assert_in_range(COUNTERS(0)->time_to_up_ns, 900 * RP_NS_PER_MS, 1300 * RP_NS_PER_MS);
	assert_int_equal(COUNTERS(1)->time_to_up_ns, 0);
	for (uint32_t i = 0; i < 10; i++)
		assert_int_equal(
			rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(i)),
			0);
	run_for(2 * RP_NS_PER_S);
	assert_int_equal(COUNTERS(0)->frames_sent, 10);
	assert_int_equal(COUNTERS(1)->frames_received, 10);
	assert_int_equal(COUNTERS(1)->frames_sent, 0);
	assert_true(COUNTERS(0)->pings_sent >= 4);
	assert_int_equal(COUNTERS(1)->pings_received, COUNTERS(0)->pings_sent);
	assert_int_equal(COUNTERS(0)->pongs_received, COUNTERS(0)->pings_sent);
	/* received_bytes includes the handshake, but sent_bytes does not. */
	assert_true(COUNTERS(0)->sent_bytes > 10 * RP_FRAME_HEADER_BYTES);
	assert_int_equal(COUNTERS(1)->received_bytes, COUNTERS(0)->sent_bytes +
							      LINK_PREAMBLE_BYTES +
							      LINK_HELLO_BYTES + LINK_FINISH_BYTES);
	/* Frames that are queued when the bundle ends are freed and counted. */
	net.space_max = 1;
	for (uint32_t i = 0; i < 5; i++)
		assert_int_equal(
			rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(i)),
			0);
	rp_links_violation(nodes[0].links, NODE_B, now);
	assert_int_equal(COUNTERS(0)->frames_dropped, 5);
	world_end();
}

/* Each close reason of the transport maps to a reason for the bundle. */
static void close_reasons_map_to_down_reasons(void **state)
{
	static const struct {
		enum rp_close_reason close;
		enum rp_link_down why;
	} cases[] = {
		{RP_CLOSE_FIN, RP_LINK_DOWN_CLOSED},
		{RP_CLOSE_RESET, RP_LINK_DOWN_RESET},
		{RP_CLOSE_TIMEOUT, RP_LINK_DOWN_TIMEOUT},
		{RP_CLOSE_NOMEM, RP_LINK_DOWN_NOMEM},
		{RP_CLOSE_REFUSED, RP_LINK_DOWN_NETWORK},
		{RP_CLOSE_UNREACHABLE, RP_LINK_DOWN_NETWORK},
		{RP_CLOSE_ABORTED, RP_LINK_DOWN_NETWORK},
	};
	const struct rp_links_config a = node_config(0), b = node_config(1);
	struct rp_link_info info;

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		world_start(&a, &b);
		run_for(RP_NS_PER_S);
		assert_true(nodes[0].bundle && nodes[1].bundle);
		fake_end(rp_list_entry(net.conns.next, struct fake_conn, entry), cases[i].close,
			now);
		assert_int_equal(nodes[0].bundle, 0);
		assert_int_equal(nodes[0].why, cases[i].why);
		assert_int_equal(COUNTERS(0)->downs[cases[i].why], 1);
		assert_int_equal(rp_links_info(nodes[0].links, NODE_B, &info), 0);
		assert_int_equal(info.downs, 1);
		assert_int_equal(info.last_down, cases[i].why);
		assert_int_equal(info.down_ns, now);
		world_end();
	}
}

/* An mbuf shortage delays heartbeats. The link survives and continues when mbufs are available. */
static void link_survives_an_mbuf_shortage(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	struct rte_mbuf *taken[8192];
	unsigned n = 0;

	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	while (n < RP_ARRAY_SIZE(taken) && (taken[n] = rte_pktmbuf_alloc(pool)))
		n++;
	run_for(RP_NS_PER_S);
	assert_true(COUNTERS(0)->no_buffers > 0);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	while (n > 0)
		rte_pktmbuf_free(taken[--n]);
	run_for(5 * RP_NS_PER_S);
	assert_int_equal(nodes[0].downs + nodes[1].downs, 0);
	assert_true(COUNTERS(0)->pongs_received > 8);
	world_end();
}

static struct rp_link_line_info seen;

static void see_line(void *ctx, const struct rp_link_line_info *info)
{
	(*(unsigned *)ctx)++;
	seen = *info;
}

static void a_link_is_shown_in_each_stage(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	bool stages[RP_LINK_STAGE_COUNT] = {0};
	unsigned n;

	world_start(&a, &b);
	net.piece = 16;
	for (int i = 0; i < 100; i++) {
		n = 0;
		rp_links_poll(nodes[0].links, now);
		rp_links_lines(nodes[0].links, NODE_B, see_line, &n);
		if (n > 0)
			stages[seen.stage] = true;
		assert_true(n == 0 || (seen.dialed && seen.link == 0 && seen.in_range));
		turn();
		now += RP_NS_PER_MS;
	}
	assert_true(stages[RP_LINK_STAGE_DIALING] && stages[RP_LINK_STAGE_HANDSHAKE]);
	assert_true(stages[RP_LINK_STAGE_UP]);
	for (uint32_t i = 0; i < 3; i++)
		rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(i));
	n = 0;
	rp_links_lines(nodes[0].links, NODE_B, see_line, &n);
	assert_int_equal(n, 1);
	assert_int_equal(seen.queued_frames, 3);
	net.piece = FAKE_WINDOW;
	run_for(RP_NS_PER_S);
	n = 0;
	rp_links_lines(nodes[1].links, NODE_A, see_line, &n);
	assert_int_equal(n, 1);
	assert_int_equal(seen.stage, RP_LINK_STAGE_UP);
	assert_false(seen.dialed);
	assert_int_equal(seen.frames_received, 3);
	assert_true(seen.bytes_received > 3 * RP_FRAME_HEADER_BYTES && seen.bytes_sent > 0);
	assert_string_equal(rp_link_stage_text(seen.stage), "up");
	assert_ptr_equal(seen.transport, &net.side[1].transport);
	n = 0;
	rp_links_lines(nodes[1].links, 999, see_line, &n);
	assert_int_equal(n, 0);
	world_end();
}

static void wrong_cluster_is_reported(void **state)
{
	struct rp_links_config a = node_config(0), b = node_config(1);
	struct rp_link_info info;

	b.cluster_uuid[0]++;
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[0].ups + nodes[1].ups, 0);
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_CLUSTER] > 0);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_CLUSTER] > 0);
	assert_int_equal(rp_links_info(nodes[0].links, NODE_B, &info), 0);
	assert_int_equal(info.last_refusal, RP_LINK_REFUSAL_CLUSTER);

	/* The refusal is outdated once nobody listens at the address. */
	net.side[1].accept = NULL;
	run_for(30 * RP_NS_PER_S);
	assert_int_equal(rp_links_info(nodes[0].links, NODE_B, &info), 0);
	assert_int_equal(info.last_refusal, RP_LINK_REFUSAL_NONE);
	world_end();
}

static void dead_peer_is_detected_in_time(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	struct rp_link_info info;
	uint64_t cut;

	world_start(&a, &b);
	run_for(2 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	assert_true(COUNTERS(0)->pongs_received >= 3);
	assert_int_equal(rp_links_info(nodes[0].links, NODE_B, &info), 0);
	net.hole = true;
	cut = now;
	while (nodes[0].bundle && now < cut + 10 * RP_NS_PER_S)
		run_for(10 * RP_NS_PER_MS);
	assert_int_equal(nodes[0].why, RP_LINK_DOWN_DEAD);
	assert_in_range(now - info.answered_ns, 3000 * RP_NS_PER_MS, 3020 * RP_NS_PER_MS);
	assert_true(now - cut <= 3020 * RP_NS_PER_MS);
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[1].bundle, 0);
	/* The bundle returns when the network does. */
	net.hole = false;
	run_for(3 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	assert_int_equal(nodes[0].ups, 2);
	world_end();
}

/* A middlebox may drop SYNs that request ECN, so some dials eventually allow a fallback. */
static void some_redials_allow_no_ecn(void **state)
{
	struct rp_links_config a = node_config(0), b = node_config(1);

	a.conn.ecn = b.conn.ecn = RP_ECN_INSIST;
	world_start(&a, &b);
	run_for(RP_NS_PER_S);
	assert_int_equal(net.side[0].dial_options.ecn, RP_ECN_INSIST);
	net.hole = true;
	run_for(200 * RP_NS_PER_S);
	assert_in_range(net.side[0].ecn_dials[RP_ECN_ASK], 3, 20);
	assert_true(net.side[0].ecn_dials[RP_ECN_INSIST] > 2 * net.side[0].ecn_dials[RP_ECN_ASK]);
	net.hole = false;
	run_for(20 * RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[1].bundle);
	world_end();
}

/* The bundle returns within a second, for any length of outage and any phase of the dial. */
static void redial_within_a_second(void **state)
{
	for (uint64_t away_ms = 4000; away_ms < 40000; away_ms += 1130) {
		struct rp_links_config a = node_config(0), b = node_config(1);

		world_start(&a, &b);
		run_for(RP_NS_PER_S);
		net.hole = true;
		run_for(away_ms * RP_NS_PER_MS);
		assert_false(nodes[0].bundle);
		net.hole = false;
		run_for(RP_NS_PER_S);
		assert_true(nodes[0].bundle && nodes[1].bundle);
		world_end();
	}
}

static void full_queue_applies_backpressure(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	uint32_t sent = 0;
	struct rte_mbuf *m;

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	net.hole = true;
	for (; sent < 1000; sent++) {
		m = frame_make(sent);
		if (rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, m) != 0)
			break;
	}
	assert_int_equal(sent, 64);
	assert_int_equal(rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, m), -EAGAIN);
	assert_int_equal(COUNTERS(0)->queue_full, 2);
	/* Frames from other shards may exceed peer_queue_frames, up to posted_frames. */
	for (int i = 0; i < 3 * 64; i++) {
		struct rte_mbuf *posted = frame_make(64 + (uint32_t)i);

		assert_int_equal(
			rp_links_send_posted(nodes[0].links, NODE_B, nodes[0].bundle, 0, posted),
			0);
	}
	assert_int_equal(
		rp_links_send_posted(nodes[0].links, NODE_B, nodes[0].bundle, 0, m), -EAGAIN);
	/* Frames also stay queued while the transport has no space. */
	net.space_max = 12000;
	turn();
	assert_int_equal(nodes[0].space_events, 0);
	net.hole = false;
	for (int i = 0; i < 2000; i++)
		turn();
	assert_int_equal(nodes[0].space_events, 1);
	assert_int_equal(nodes[1].frames, 4 * 64);
	rte_pktmbuf_free(m);
	m = frame_make(4 * 64);
	assert_int_equal(rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, m), 0);
	turn();
	turn();
	assert_int_equal(nodes[1].frames, 4 * 64 + 1);
	assert_int_equal(nodes[1].frame_bad, 0);
	world_end();
}

/* Heartbeats overtake the queued frames, so a backlog causes no timeout. */
static void backlog_does_not_delay_heartbeats(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	net.piece = 200;
	net.space_max = 4000;
	for (uint64_t end = now + 6 * RP_NS_PER_S; now < end; now += 5 * RP_NS_PER_MS) {
		struct rte_mbuf *m = frame_make(20);

		while (rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, m) == 0)
			m = frame_make(20);
		rte_pktmbuf_free(m);
		turn();
		turn();
		assert_int_equal(nodes[0].downs, 0);
	}
	assert_true(COUNTERS(0)->pongs_received >= 10);
	world_end();
}

static void violation_closes_and_old_frames_are_refused(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	uint32_t old;
	struct rte_mbuf *m;

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	old = nodes[0].bundle;
	nodes[1].violate_at = 3;
	for (uint32_t i = 0; i < 10; i++)
		assert_int_equal(rp_links_send(nodes[0].links, NODE_B, old, 0, frame_make(i)), 0);
	turn();
	turn();
	assert_int_equal(nodes[1].frames, 3);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_VIOLATION);
	turn();
	assert_int_equal(nodes[0].why, RP_LINK_DOWN_RESET);
	m = frame_make(0);
	assert_int_equal(rp_links_send(nodes[0].links, NODE_B, old, 0, m), -ENOTCONN);
	run_for(RP_NS_PER_S);
	assert_true(nodes[0].bundle && nodes[0].bundle != old);
	assert_int_equal(rp_links_send(nodes[0].links, NODE_B, old, 0, m), -ENOTCONN);
	assert_int_equal(COUNTERS(0)->stale_frames, 2);
	rte_pktmbuf_free(m);
	world_end();
}

static void bad_frames_close_the_bundle(void **state)
{
	struct rp_links_config a = node_config(0), b = node_config(1);
	const struct rp_frame_header bad[] = {
		{.type = 0, .length = 1},
		{.type = RP_FRAME_LARGE + 1, .length = 1},
		{.type = 200, .length = 1},
		{.type = RP_FRAME_PING, .length = RP_FRAME_LENGTH_MAX + 1},
		{.type = RP_FRAME_DATA, .length = RP_FRAME_LENGTH_MAX + 1},
		{.type = RP_FRAME_PONG, .length = 8},
	};

	/* The checksum would find the wrong lengths first. */
	a.skip_checksum = b.skip_checksum = true;
	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++) {
		/* The body makes the PONG echo a time in the future. */
		uint8_t bytes[RP_FRAME_HEADER_BYTES + 8] = {[RP_FRAME_HEADER_BYTES + 7] = 0x7f};

		world_start(&a, &b);
		run_for(50 * RP_NS_PER_MS);
		rp_frame_header_write(&bad[i], bytes);
		assert_int_equal(rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0,
					 rp_mbuf_from(pool, bytes, sizeof(bytes))),
			0);
		turn();
		turn();
		assert_int_equal(nodes[1].bundle, 0);
		assert_int_equal(nodes[1].why, RP_LINK_DOWN_VIOLATION);
		assert_int_equal(COUNTERS(1)->downs[RP_LINK_DOWN_VIOLATION], 1);
		world_end();
	}
}

/* Makes node A write test frame 0, which has only a header, and returns A's connection. */
static struct fake_conn *write_first_frame(bool a_skips, bool b_skips)
{
	struct rp_links_config a = node_config(0), b = node_config(1);

	a.skip_checksum = a_skips;
	b.skip_checksum = b_skips;
	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	assert_int_equal(
		rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(0)), 0);
	rp_links_flush(nodes[0].links, now);
	return rp_list_entry(net.conns.next, struct fake_conn, entry);
}

static void every_header_bit_is_checked_if_either_node_asks(void **state)
{
	for (unsigned bit = 0; bit < 8 * RP_FRAME_HEADER_BYTES; bit++) {
		struct fake_conn *c = write_first_frame(bit % 3 == 0, bit % 3 == 1);

		c->out[bit / 8] ^= 1u << bit % 8;
		turn();
		assert_int_equal(nodes[1].frames, 0);
		assert_int_equal(nodes[1].why, RP_LINK_DOWN_DAMAGED);
		world_end();
	}
	assert_memory_equal(write_first_frame(true, true)->out, "\5\0\0\0", 4);
	world_end();
}

static void a_stale_frame_is_reported_as_damage(void **state)
{
	struct fake_conn *c = write_first_frame(false, false);
	struct rp_link_info info;

	memcpy(c->out + c->out_length, c->out, c->out_length);
	c->out_length *= 2;
	run_for(RP_NS_PER_S);
	assert_int_equal(nodes[1].frames, 1);
	assert_int_equal(rp_links_info(nodes[1].links, NODE_A, &info), 0);
	assert_true(info.up && info.damages == 1);
	run_for(600 * RP_NS_PER_S);
	assert_int_equal(rp_links_info(nodes[1].links, NODE_A, &info), 0);
	assert_int_equal(info.damages, 0);
	world_end();
}

static void restarted_peer_supersedes(void **state)
{
	struct rp_links_config a = node_config(0), b = node_config(1);
	struct rp_links *dead;

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	/* Node A dies without closing its connection, and restarts with a new boot id. */
	dead = nodes[0].links;
	nodes[0].links = NULL;
	a.boot = 777;
	node_start(&nodes[2], 0, &a);
	run_for(100 * RP_NS_PER_MS);
	assert_true(nodes[2].bundle != 0);
	assert_int_equal(nodes[1].downs, 1);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_SUPERSEDED);
	assert_int_equal(nodes[1].ups, 2);
	rp_links_destroy(dead);
	world_end();
}

static void tiny_segments_do_not_exhaust_the_pool(void **state)
{
	static uint8_t bytes[RP_FRAME_HEADER_BYTES + RP_FRAME_LENGTH_MAX];
	const struct rp_frame_header h = {.type = RP_FRAME_DATA, .length = RP_FRAME_LENGTH_MAX};
	const struct rp_links_config a = node_config(0), b = node_config(1);

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	rp_frame_header_write(&h, bytes);
	assert_int_equal(rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0,
				 rp_mbuf_from(pool, bytes, sizeof(bytes))),
		0);
	rp_links_flush(nodes[0].links, now);
	net.piece = 1;
	for (int i = 0; i < 20000; i++) {
		fake_step(&net, now);
		assert_true(rte_mempool_avail_count(pool) > pool_start - 20);
	}
	assert_int_equal(nodes[1].frames, 1);
	world_end();
}

static void stop_flushes_queued_frames(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	for (uint32_t i = 0; i < 10; i++)
		assert_int_equal(
			rp_links_send(nodes[0].links, NODE_B, nodes[0].bundle, 0, frame_make(i)),
			0);
	rp_links_stop(nodes[0].links, now);
	assert_int_equal(nodes[0].why, RP_LINK_DOWN_STOPPED);
	run_for(100 * RP_NS_PER_MS);
	assert_int_equal(nodes[1].frames, 10);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_CLOSED);
	assert_int_equal(nodes[0].ups, 1);
	assert_int_equal(net.alive, 0);
	world_end();
}

static void removed_peer_is_gone(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);

	world_start(&a, &b);
	run_for(50 * RP_NS_PER_MS);
	rp_links_remove_peer(nodes[1].links, NODE_A, now);
	assert_int_equal(nodes[1].why, RP_LINK_DOWN_REMOVED);
	run_for(2 * RP_NS_PER_S);
	assert_int_equal(nodes[0].bundle, 0);
	assert_true(COUNTERS(1)->refused[RP_LINK_REFUSAL_UNKNOWN_PEER] > 0);
	assert_true(COUNTERS(0)->refused_out[RP_LINK_REFUSAL_UNKNOWN_PEER] > 0);
	world_end();
}

static struct rp_link_info info_of(int i)
{
	struct rp_link_info info;

	assert_int_equal(rp_links_info(nodes[i].links, nodes[i].peer, &info), 0);
	return info;
}

static void a_link_needs_full_sized_packets(void **state)
{
	struct rp_links_config a = node_config(0), b = node_config(1);

	a.probe_bytes = b.probe_bytes = RP_LINK_PROBE_BYTES;
	world_start(&a, &b);
	net.mtu = 9000;
	run_for(10 * RP_NS_PER_S);
	for (int i = 0; i < 2; i++) {
		assert_int_equal(nodes[i].ups, 0);
		assert_int_equal(info_of(i).last_refusal, RP_LINK_REFUSAL_PROBE);
	}
	net.mtu = 0;
	net.piece = 333;
	run_for(10 * RP_NS_PER_S);
	for (int i = 0; i < 2; i++)
		assert_true(nodes[i].ups == 1 && nodes[i].downs == 0);
	world_end();
}

/* A node without probe_bytes answers a probe, and may send frames before its answer. */
static void a_peer_need_not_probe(void **state)
{
	for (int i = 0; i < 4; i++) {
		struct rp_links_config config[2] = {node_config(0), node_config(1)};
		struct node *prober = &nodes[i % 2], *old = &nodes[1 - i % 2];

		config[i % 2].probe_bytes = RP_LINK_PROBE_BYTES;
		world_start(&config[0], &config[1]);
		net.piece = 100;
		for (int k = 0; k < 100 && old->bundle == 0; k++)
			turn();
		assert_int_equal(prober->bundle, 0);
		if (i >= 2)
			assert_int_equal(
				rp_links_send(old->links, old->peer, old->bundle, 0, frame_make(0)),
				0);
		run_for(10 * RP_NS_PER_S);
		assert_true(prober->ups == 1 && prober->downs == 0);
		assert_int_equal(prober->frames, i >= 2);
		world_end();
	}
}

/* Breaks the link until both nodes have noticed, and returns the seconds until it is up again. */
static unsigned flap(void)
{
	unsigned seconds = 0;

	net.hole = true;
	while (nodes[0].bundle != 0 || nodes[1].bundle != 0)
		run_for(5 * RP_NS_PER_MS);
	net.hole = false;
	for (run_for(900 * RP_NS_PER_MS); nodes[0].bundle == 0 && seconds < 100; seconds++)
		run_for(RP_NS_PER_S);
	return seconds;
}

static void a_flapping_link_is_held_down(void **state)
{
	static const unsigned holds_s[] = {0, 0, 5, 10, 20, 40, 60, 60};
	const struct rp_links_config a = node_config(0), b = node_config(1);

	world_start(&a, &b);
	nodes[0].has_fallback = true;
	run_for(50 * RP_NS_PER_MS);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(holds_s); i++) {
		assert_int_equal(flap(), holds_s[i]);
		assert_int_equal(info_of(0).flaps, i < 2 ? 0 : i + 1);
		assert_int_equal(info_of(1).flaps, i < 2 ? 0 : i + 1);
	}
	assert_int_equal(COUNTERS(0)->hold_downs, 6);
	/* Without a fallback, a bad link is better than none. */
	nodes[0].has_fallback = false;
	assert_int_equal(flap(), 0);
	assert_true(info_of(0).flaps > 0);
	nodes[0].has_fallback = true;
	run_for(121 * RP_NS_PER_S);
	assert_int_equal(info_of(0).flaps, 0);
	assert_int_equal(flap(), 0);
	world_end();
}

static void a_bundle_fails_over_and_returns(void **state)
{
	const struct rp_links_config a = node_config(0), b = node_config(1);
	struct rp_link_path paths[2];

	world_start(&a, &b);
	for (uint8_t i = 0; i < 2; i++)
		paths[i] = (struct rp_link_path){.transport = &net.side[0].transport,
			.endpoint = {.family = 4, .port = 7400, .addr = {10, i}},
			.port = i,
			.peer_port = i};
	assert_int_equal(rp_links_add_peer(nodes[0].links, NODE_B, paths, 2, now), 0);
	run_for(RP_NS_PER_S);
	assert_true(info_of(1).paths[0].active);
	assert_int_equal(info_of(1).paths[1].state, RP_LINK_PATH_UP);

	rp_links_violation(nodes[1].links, NODE_A, now);
	run_for(RP_NS_PER_S);
	assert_true(info_of(0).paths[1].active && info_of(1).paths[1].active);
	assert_int_equal(info_of(0).paths[0].state, RP_LINK_PATH_RECOVERING);
	assert_int_equal(COUNTERS(0)->path_faults, 1);
	assert_int_equal(COUNTERS(0)->failovers, 1);

	run_for(11 * RP_NS_PER_S);
	assert_int_equal(COUNTERS(0)->failbacks, 1);
	for (int i = 0; i < 2; i++) {
		assert_true(info_of(i).paths[0].active);
		assert_int_equal(COUNTERS(i)->downs[RP_LINK_DOWN_MOVED], 1);
		/* The shards never learn of a bundle that is down, so they use no fallback. */
		assert_int_equal(nodes[i].downs, 0);
	}
	world_end();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(both_up_and_frames_cross),
		cmocka_unit_test(flush_batches_frames_into_one_send),
		cmocka_unit_test(secrets),
		cmocka_unit_test(secrets_change_in_place),
		cmocka_unit_test(counters_match_the_traffic),
		cmocka_unit_test(close_reasons_map_to_down_reasons),
		cmocka_unit_test(link_survives_an_mbuf_shortage),
		cmocka_unit_test(a_link_is_shown_in_each_stage),
		cmocka_unit_test(wrong_cluster_is_reported),
		cmocka_unit_test(dead_peer_is_detected_in_time),
		cmocka_unit_test(some_redials_allow_no_ecn),
		cmocka_unit_test(redial_within_a_second),
		cmocka_unit_test(full_queue_applies_backpressure),
		cmocka_unit_test(backlog_does_not_delay_heartbeats),
		cmocka_unit_test(violation_closes_and_old_frames_are_refused),
		cmocka_unit_test(bad_frames_close_the_bundle),
		cmocka_unit_test(restarted_peer_supersedes),
		cmocka_unit_test(tiny_segments_do_not_exhaust_the_pool),
		cmocka_unit_test(stop_flushes_queued_frames),
		cmocka_unit_test(removed_peer_is_gone),
		cmocka_unit_test(a_link_needs_full_sized_packets),
		cmocka_unit_test(a_peer_need_not_probe),
		cmocka_unit_test(every_header_bit_is_checked_if_either_node_asks),
		cmocka_unit_test(a_stale_frame_is_reported_as_damage),
		cmocka_unit_test(a_flapping_link_is_held_down),
		cmocka_unit_test(a_bundle_fails_over_and_returns),
	};

	if (world_setup() < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
