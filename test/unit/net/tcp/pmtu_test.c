/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <cmocka.h>

#include "wire.h"

/*
 * Class 32: tests path MTU discovery, including the validation of ICMP errors and the expiry of a
 * learned MTU (RFC 1191, RFC 5927).
 */

/* The MTU of a narrow path. IPv6 requires at least 1280. */
#define PATH (uint16_t)(sim_family() == 6 ? 1300 : 1000)
#define PATH_MSS (PATH - (sim_family() == 6 ? 60 : 40))

static const struct sim_config plain = {.seed = 6, .rtt_ns = 1000};
#define MSS 1460
#define MS RP_NS_PER_MS
#define ICMP_UNREACHABLE 3

static struct rp_tcp_info info(struct wire *w)
{
	struct rp_tcp_info i;

	rp_tcp_conn_info(w->app.conn, &i);
	return i;
}

static const struct rp_tcp_counters *counters(struct wire *w)
{
	return rp_tcp_counters(w->sim->host[0].stack);
}

static void more(struct wire *w, uint32_t bytes)
{
	w->app.chunk = bytes;
	w->app.to_send += bytes;
	app_pump(&w->app);
	sim_poll(w->sim, 0);
}

static struct wire *start(const struct sim_config *c, uint32_t bytes)
{
	struct wire *w = wire_new(c);

	wire_accept(w, false);
	more(w, bytes);
	return w;
}

/* A valid error lowers the MTU, and the stack retransmits the data in flight at once. */
static void a_valid_error_lowers_the_mtu(void **state)
{
	struct wire *w = start(&plain, 3 * MSS);
	uint32_t cwnd = info(w).cwnd, seq = 1;

	for (unsigned i = 0; i < 3; i++)
		wire_expect(w, ACK, 1 + i * MSS, 1, MSS);
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 1 + MSS);
	while (seq < 1 + 3 * MSS) {
		uint32_t end = 1 + MSS * ((seq - 1) / MSS + 1),
			 n = RP_MIN((uint32_t)PATH_MSS, end - seq);

		wire_expect(w, ACK, seq, 1, n);
		seq += n;
	}
	wire_none(w);
	assert_int_equal(info(w).mss, PATH_MSS);
	assert_int_equal(info(w).path_mtu, PATH);
	/* The error is not a congestion signal (RFC 1191 6.4). */
	wire_put(w, ACK, 1, 1 + 3 * MSS, NULL, 0);
	assert_false(info(w).recovery);
	assert_true(info(w).cwnd >= cwnd);
	wire_free(w);
}

static void invalid_errors_are_ignored(void **state)
{
	struct wire *w = start(&plain, 2 * MSS);

	wire_take(w);
	wire_take(w);
	wire_icmp(w, ICMP_UNREACHABLE, 4, 300, w->irs + 1); /* below 576 */
	wire_icmp(w, ICMP_UNREACHABLE, 4, 0, w->irs + 1);   /* the router reports no MTU */
	/* not below the current MTU */
	wire_icmp(w, ICMP_UNREACHABLE, 4, sim_mtu(&plain), w->irs + 1);
	wire_icmp(w, ICMP_UNREACHABLE, 4, 9000, w->irs + 1);
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 2 * MSS + 1); /* not sent yet */
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs);	       /* acknowledged */
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 1000000);
	wire_none(w);
	assert_int_equal(info(w).mss, MSS);
	assert_int_equal(counters(w)->drop_icmp_invalid, 7);
	/* The error quotes a segment that fits the reported MTU. */
	wire_put(w, ACK, 1, 1 + 2 * MSS, NULL, 0);
	more(w, 100);
	wire_take(w);
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 1 + 2 * MSS);
	assert_int_equal(info(w).mss, MSS);
	assert_int_equal(counters(w)->drop_icmp_invalid, 8);
	wire_free(w);
}

/* The stack accepts only a few errors from a flood with ever smaller MTUs. */
static void a_flood_is_bounded(void **state)
{
	struct wire *w = start(&plain, 10 * MSS);
	uint16_t most = sim_mtu(&plain) - 1, least = sim_family() == 6 ? 1280 : 700;
	uint64_t rtx;

	for (unsigned i = 0; i < 10; i++)
		wire_take(w);
	for (uint16_t mtu = most; mtu > least; mtu--) {
		wire_icmp(w, ICMP_UNREACHABLE, 4, mtu, w->irs + 1);
		w->out_count = w->out_next = 0;
	}
	assert_in_range(counters(w)->icmp_too_big, 1, 4);
	assert_true(counters(w)->drop_icmp_rate > most - least - 100u);
	rtx = info(w).rtx_segments;
	assert_true(rtx <= 4 * 20);
	wire_free(w);
}

/* RFC 1191 6.3: after ten minutes, the stack tries the full MTU again. */
static void the_path_mtu_expires(void **state)
{
	struct wire *w = start(&plain, MSS);

	wire_take(w);
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 1);
	wire_put(w, ACK, 1, 1 + MSS, NULL, 0);
	for (unsigned i = 0; i < 2; i++) {
		wire_wait(w, 301 * RP_NS_PER_S);
		w->out_count = w->out_next = 0;
		more(w, 100);
		wire_put(w, ACK, 1, 1 + MSS + 100 * (i + 1), NULL, 0);
		wire_wait(w, 10 * RP_NS_PER_S);
		assert_int_equal(info(w).mss, i == 0 ? PATH_MSS : MSS);
	}
	wire_free(w);
}

static void window(struct wire *w, uint32_t ack, uint16_t bytes)
{
	const struct wire_segment s = {
		.flags = ACK, .seq = w->iss + 1, .ack = w->irs + ack, .window = bytes};

	wire_send(w, &s);
}

/*
 * When the MSS grows again, the stack does not append to a full segment whose checksum is already
 * computed.
 */
static void a_full_segment_is_not_extended(void **state)
{
	struct wire *w = start(&plain, MSS);
	struct wire_out *o;
	uint32_t got = 0;

	wire_take(w);
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 1);
	window(w, 1 + MSS, 0);
	assert_int_equal(info(w).mss, PATH_MSS);
	more(w, PATH_MSS);
	for (unsigned i = 0; i < 11; i++) {
		wire_wait(w, 60 * RP_NS_PER_S);
		window(w, 1 + MSS, 0);
	}
	assert_int_equal(info(w).mss, MSS);
	more(w, 100);
	w->out_count = w->out_next = 0;
	window(w, 1 + MSS, 60000);
	while (got < PATH_MSS + 100u && (o = wire_take(w)))
		got += o->length;
	assert_int_equal(got, PATH_MSS + 100);
	wire_free(w);
}

/* A new connection to the same peer starts with the learned MTU. */
static void the_path_mtu_is_cached(void **state)
{
	struct wire *w = start(&plain, MSS);
	struct rp_conn *first = w->app.conn;
	struct rp_transport *t = first->transport;

	wire_take(w);
	wire_icmp(w, ICMP_UNREACHABLE, 4, PATH, w->irs + 1);
	t->ops->abort(first, w->sim->now_ns);
	sim_poll(w->sim, 0);
	app_init(&w->app, w->sim, 0, 1, 2);
	w->app.close = APP_CLOSE_NEVER;
	w->out_count = w->out_next = 0;
	rp_tcp_unlisten(w->sim->host[0].stack, 80, w->sim->now_ns);
	w->remote_port++;
	w->iss += 100000;
	wire_accept(w, false);
	assert_int_equal(info(w).mss, PATH_MSS);
	wire_free(w);
}

/*
 * If large segments are lost without an ICMP error, the stack lowers the MSS after three timeouts.
 */
static void a_black_hole(void **state)
{
	struct sim_config c = plain;
	struct wire *w;
	struct wire_out *o;

	for (unsigned on = 0; on < 2; on++) {
		c.tcp[0].pmtu_blackhole = on;
		w = start(&c, 2 * MSS);
		for (unsigned i = 0; i < 5; i++)
			wire_wait(w, 20 * MS);
		for (o = wire_take(w); w->out_next < w->out_count;)
			o = wire_take(w);
		assert_int_equal(o->length, on ? (sim_family() == 6 ? 1280 - 60 : 1024 - 40) : MSS);
		assert_int_equal(counters(w)->pmtu_blackhole, on);
		wire_free(w);
	}
}

/* Waits until the stack has suspected a black hole `count` times. */
static void wait_suspected(struct wire *w, uint64_t count)
{
	for (unsigned i = 0; i < 10000 && counters(w)->pmtu_blackhole < count; i++) {
		w->out_count = w->out_next = 0;
		wire_wait(w, MS);
	}
	assert_int_equal(counters(w)->pmtu_blackhole, count);
	assert_true(info(w).mss < MSS);
}

static struct wire *start_suspecting(void)
{
	struct sim_config c = plain;
	struct wire *w;

	c.tcp[0].pmtu_blackhole = true;
	w = start(&c, 4 * MSS);
	wait_suspected(w, 1);
	return w;
}

static uint32_t black_hole_mtu(struct wire *w)
{
	return w->app.conn->transport->ops->black_hole_mtu(w->app.conn);
}

/* The black hole is confirmed when small segments have twice arrived in place of large ones. */
static void a_black_hole_is_confirmed(void **state)
{
	struct wire *w = start_suspecting();
	uint32_t small = info(w).mss;

	wire_put(w, ACK, 1, 1 + small, NULL, 0);
	assert_int_equal(info(w).mss, MSS);
	wire_put(w, ACK, 1, 1 + MSS, NULL, 0);
	wait_suspected(w, 2);
	assert_int_equal(black_hole_mtu(w), 0);
	wire_put(w, ACK, 1, 1 + MSS + small, NULL, 0);
	assert_int_equal(black_hole_mtu(w), sim_family() == 6 ? 1280 : 1024);
	assert_int_equal(info(w).mss, small);
	wire_free(w);
}

/* A peer that has only paused acknowledges the large original. */
static void a_pause_is_no_black_hole(void **state)
{
	struct wire *w = start_suspecting();

	wire_put(w, ACK, 1, 1 + MSS, NULL, 0);
	assert_int_equal(info(w).mss, MSS);
	wait_suspected(w, 2);
	wire_put(w, ACK, 1, 1 + 2 * MSS, NULL, 0);
	assert_int_equal(info(w).mss, MSS);
	assert_int_equal(black_hole_mtu(w), 0);
	wire_free(w);
}

/* Two outages confirm nothing if a large segment has arrived between them. */
static void outages_are_no_black_hole(void **state)
{
	struct wire *w = start_suspecting();
	uint32_t small = info(w).mss;

	wire_put(w, ACK, 1, 1 + small, NULL, 0);
	wire_put(w, ACK, 1, 1 + MSS, NULL, 0);
	wire_put(w, ACK, 1, 1 + 2 * MSS, NULL, 0);
	wait_suspected(w, 2);
	wire_put(w, ACK, 1, 1 + 2 * MSS + small, NULL, 0);
	assert_int_equal(info(w).mss, MSS);
	assert_int_equal(black_hole_mtu(w), 0);
	wire_free(w);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_valid_error_lowers_the_mtu),
		cmocka_unit_test(invalid_errors_are_ignored),
		cmocka_unit_test(a_flood_is_bounded),
		cmocka_unit_test(the_path_mtu_expires),
		cmocka_unit_test(a_full_segment_is_not_extended),
		cmocka_unit_test(the_path_mtu_is_cached),
		cmocka_unit_test(a_black_hole),
		cmocka_unit_test(a_black_hole_is_confirmed),
		cmocka_unit_test(a_pause_is_no_black_hole),
		cmocka_unit_test(outages_are_no_black_hole),
	};

	if (sim_eal())
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
