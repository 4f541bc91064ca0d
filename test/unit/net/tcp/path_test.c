/* SPDX-License-Identifier: Apache-2.0 */
/* Tests two stacks with a node's configuration on a path whose RTT grows or that loses segments. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "sim.h"
#include "../../../node_tcp.h"

#define MSS 1448
#define FLOWS 2

struct path {
	struct sim *sim;
	struct app sender[FLOWS], receiver[FLOWS];
	/* While `losing` is set, the next data segment and its retransmissions are lost. */
	bool losing, hole_known;
	uint32_t hole;
	bool lose_alternate; /* every second segment behind the hole is lost as well */
};

static bool path_tap(void *ctx, const struct sim_frame_info *f)
{
	struct path *p = ctx;

	if (!p->losing || f->from != 0 || f->payload == 0 || f->data[f->l4 + 3] != 1)
		return true; /* only the flow to port 1 loses segments */
	if (!p->hole_known)
		p->hole = f->seq;
	p->hole_known = true;
	return f->seq != p->hole && !(p->lose_alternate && (f->seq - p->hole) / MSS % 2 == 0);
}

static void path_run(struct path *p, uint64_t duration_ns)
{
	sim_run(p->sim, p->sim->now_ns + duration_ns, NULL, NULL);
}

static void path_open(struct path *p, const struct rp_tcp_config *tcp, uint64_t rtt_ns)
{
	*p = (struct path){0};
	p->sim = sim_new(&(struct sim_config){.seed = 5,
		.rtt_ns = rtt_ns,
		.tcp = {*tcp, *tcp},
		.header_mbufs = 16383,
		.payload_mbufs = 16383,
		.rx_mbufs = 16383,
		.check_every = 101,
		.trust = true,
		.tap = path_tap,
		.tap_ctx = p});
	for (unsigned i = 0; i < FLOWS; i++) {
		app_init(&p->sender[i], p->sim, 0, 3, 4);
		app_init(&p->receiver[i], p->sim, 1, 4, 3);
		p->sender[i].close = APP_CLOSE_NEVER;
		p->receiver[i].close = APP_CLOSE_ON_FIN;
		assert_int_equal(app_listen(&p->receiver[i], (uint16_t)(i + 1), NULL), 0);
		assert_int_equal(app_dial(&p->sender[i], (uint16_t)(i + 1), NULL), 0);
	}
	path_run(p, RP_NS_PER_S);
}

static void path_send(struct path *p, unsigned flow, uint64_t bytes)
{
	p->sender[flow].to_send += bytes;
	app_pump(&p->sender[flow]);
	sim_poll(p->sim, 0);
}

static void path_close(struct path *p)
{
	p->losing = false;
	path_run(p, 30 * RP_NS_PER_S);
	for (unsigned i = 0; i < FLOWS; i++) {
		assert_int_equal(p->receiver[i].received, p->sender[i].to_send);
		app_close(&p->sender[i]);
	}
	path_run(p, 30 * RP_NS_PER_S);
	sim_free(p->sim);
}

static struct rp_tcp_info info_of(const struct app *a)
{
	struct rp_tcp_info info;

	rp_tcp_conn_info(a->conn, &info);
	return info;
}

static void grow_round_trip(const struct rp_tcp_config *tcp, uint64_t rtt_ns, uint32_t bytes)
{
	const uint64_t before_ns = 30 * RP_NS_PER_US;
	uint64_t settled = 0;
	struct path p;

	path_open(&p, tcp, before_ns);
	p.sender[0].chunk = bytes;
	for (unsigned i = 0; i < 90; i++) {
		if (i == 20)
			sim_set_impair(p.sim,
				&(struct rp_impair_spec){.delay_ns = (rtt_ns - before_ns) / 2});
		if (i == 50)
			settled = info_of(&p.sender[0]).rtx_segments;
		path_send(&p, 0, bytes);
		path_run(&p, 3 * rtt_ns + 2345 * RP_NS_PER_US);
	}
	assert_in_range(settled, 0, 40);
	assert_int_equal(info_of(&p.sender[0]).rtx_segments, settled);
	assert_in_range(info_of(&p.sender[0]).srtt_ns, rtt_ns / 10 * 9, rtt_ns + 2 * RP_NS_PER_MS);
	path_close(&p);
}

/* The sender learns a longer RTT within a few messages, with and without timestamps and SACK. */
static void a_longer_round_trip_is_learned(void **state)
{
	static const uint64_t rtts_us[] = {450, 1700, 8000, 120000};
	static const uint32_t sizes[] = {60, 2 * MSS};
	struct rp_tcp_config tcp = test_node_tcp_config("");

	for (unsigned options = 0; options < 4; options++) {
		tcp.no_timestamps = options & 1;
		tcp.no_sack = options & 2;
		for (unsigned r = 0; r < RP_ARRAY_SIZE(rtts_us); r++)
			for (unsigned s = 0; s < RP_ARRAY_SIZE(sizes); s++)
				grow_round_trip(&tcp, rtts_us[r] * RP_NS_PER_US, sizes[s]);
	}
}

/* Opens the congestion window, then sends a whole receive window behind a persistent hole. */
static void fill_behind_a_hole(struct path *p, const char *options, bool alternate)
{
	const struct rp_tcp_config tcp = test_node_tcp_config(options);

	path_open(p, &tcp, 2 * RP_NS_PER_MS);
	p->sender[0].pieces = true;
	p->sender[0].chunk = 8 * MSS;
	path_send(p, 0, 12 << 20);
	while (p->receiver[0].received < p->sender[0].to_send)
		path_run(p, RP_NS_PER_MS);
	p->losing = true;
	p->lose_alternate = alternate;
	path_send(p, 0, 5 << 20);
	path_run(p, 20 * RP_NS_PER_MS);
	assert_int_equal(rp_tcp_counters(p->sim->host[1].stack)->drop_ooo_limit, 0);
}

static void the_whole_window_is_kept_behind_a_hole(void **state)
{
	struct path p;

	fill_behind_a_hole(&p, "", false);
	assert_in_range(info_of(&p.receiver[0]).receive_window, 3900000, 4 << 20);
	assert_in_range(
		info_of(&p.receiver[0]).receive_window - info_of(&p.receiver[0]).ooo, 1, 3 * MSS);
	path_close(&p);
}

static void short_segments_are_packed(void **state)
{
	struct path p;

	fill_behind_a_hole(&p, "links: {mtu: 1100}", false);
	assert_in_range(info_of(&p.receiver[0]).ooo, 3900000, 4 << 20);
	path_close(&p);
}

static void every_second_segment_is_kept(void **state)
{
	struct rp_tcp_usage usage;
	struct path p;

	fill_behind_a_hole(&p, "", true);
	rp_tcp_usage(p.sim->host[1].stack, &usage);
	assert_in_range(usage.ranges, 1000, 1500);
	path_close(&p);
}

/*
 * While one connection holds most of the shared mbufs, another advertises only the window that it
 * could buffer.
 */
static void the_window_follows_the_shared_budget(void **state)
{
	const struct rp_tcp_config tcp = test_node_tcp_config("");
	struct path p;
	uint32_t left;

	fill_behind_a_hole(&p, "", false);
	left = tcp.ooo_mbufs_total * MSS - info_of(&p.receiver[0]).ooo;
	path_send(&p, 1, 6 << 20);
	path_run(&p, 100 * RP_NS_PER_MS);
	assert_in_range(info_of(&p.receiver[1]).receive_window, left / 2, left);
	p.losing = false;
	path_run(&p, 3 * RP_NS_PER_S);
	path_send(&p, 1, 2 * MSS);
	path_run(&p, 10 * RP_NS_PER_MS);
	assert_in_range(info_of(&p.receiver[1]).receive_window, 3900000, 4 << 20);
	path_close(&p);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_longer_round_trip_is_learned),
		cmocka_unit_test(the_whole_window_is_kept_behind_a_hole),
		cmocka_unit_test(short_segments_are_packed),
		cmocka_unit_test(every_second_segment_is_kept),
		cmocka_unit_test(the_window_follows_the_shared_budget),
	};

	return sim_eal() ? 1 : cmocka_run_group_tests(tests, NULL, NULL);
}
