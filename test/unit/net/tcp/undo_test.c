/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include "wire.h"

/* Tests that the stack undoes spurious timeouts and recoveries, and does not undo real ones. */

/* This peer may delay its ACKs. With a near peer, several probes would precede a timeout. */
static const struct sim_config plain = {
	.seed = 6, .rtt_ns = 1000, .tcp = {{.ack_delay_max_ns = 40 * RP_NS_PER_MS}}};
#define MSS 1448
#define MS RP_NS_PER_MS
#define S RP_NS_PER_S

static struct rp_tcp_info info(struct wire *w)
{
	struct rp_tcp_info i;

	rp_tcp_conn_info(w->app.conn, &i);
	return i;
}

static void put32(uint8_t *p, uint32_t v)
{
	for (unsigned i = 0; i < 4; i++)
		p[i] = (uint8_t)(v >> (24 - 8 * i));
}

static void more(struct wire *w, uint32_t bytes)
{
	w->app.chunk = bytes;
	w->app.to_send += bytes;
	app_pump(&w->app);
	sim_poll(w->sim, 0);
}

/*
 * Sends an ACK that echoes the timestamp `echo`, or has no timestamps if `echo` is 0. If `to` is
 * not 0, the ACK has the SACK block [from, to).
 */
static void ack(struct wire *w, uint32_t number, uint32_t echo, uint32_t from, uint32_t to)
{
	uint8_t o[28] = {1, 1, 8, 10};
	unsigned n = 0;

	if (echo) {
		put32(o + 4, ++w->ts);
		put32(o + 8, echo);
		n = 12;
	}
	if (to) {
		memcpy(o + n, (uint8_t[]){1, 1, 5, 10}, 4);
		put32(o + n + 4, w->irs + from);
		put32(o + n + 8, w->irs + to);
		n += 12;
	}
	wire_send(w, &(struct wire_segment){.flags = ACK,
			     .seq = w->iss + 1,
			     .ack = w->irs + number,
			     .window = 0xffff,
			     .options = o,
			     .options_length = n});
}

/*
 * Accepts a connection with SACK, and with timestamps if `ts`. Then gives the stack one RTT sample
 * of `rtt_ns` plus 2 ms.
 */
static struct wire *start_at(bool ts, uint64_t rtt_ns)
{
	static const uint8_t with[20] = {
		2, 4, 0x05, 0xb4, 4, 2, 8, 10, 0, 0, 0, 100, 0, 0, 0, 0, 1, 3, 3, 7};
	static const uint8_t without[12] = {2, 4, 0x05, 0xa8, 1, 1, 4, 2, 1, 3, 3, 7};
	struct wire *w = wire_new(&plain);
	struct wire_out *out;

	SIM_CHECK(w->sim, app_listen(&w->app, 80, NULL) == 0);
	wire_send(w, &(struct wire_segment){.flags = SYN,
			     .seq = w->iss,
			     .window = 0xffff,
			     .options = ts ? with : without,
			     .options_length = ts ? 20 : 12});
	out = wire_take(w);
	w->irs = out->seq;
	w->ts = 100;
	wire_wait(w, rtt_ns);
	ack(w, 1, ts ? out->ts_value : 0, 0, 0);
	SIM_CHECK(w->sim, w->app.opened);
	more(w, MSS);
	out = wire_take(w);
	wire_wait(w, rtt_ns + 2 * MS);
	w->out_next = w->out_count;
	ack(w, 1 + MSS, ts ? out->ts_value : 0, 0, 0);
	return w;
}

static struct wire *start(bool ts)
{
	return start_at(ts, 0);
}

#define FIRST (1 + MSS)

/*
 * The path stalls until the RTO expires, and then the ACKs of the original segments arrive. Eifel
 * detection (RFC 3522) undoes the timeout, and no further segment is retransmitted.
 */
static void a_stall_with_timestamps(void **state)
{
	struct wire *w = start(true);
	uint32_t ts, cwnd = info(w).cwnd;
	uint64_t srtt_ns = info(w).srtt_ns;

	more(w, 8 * MSS);
	ts = wire_take(w)->ts_value;
	wire_wait(w, 40 * MS);
	assert_true(info(w).rtos >= 1);
	assert_int_equal(info(w).cwnd <= 2 * MSS, 1);
	w->out_next = w->out_count;
	ack(w, FIRST + MSS, ts, 0, 0);
	assert_int_equal(info(w).undos, 1);
	assert_true(info(w).cwnd >= cwnd);
	assert_false(info(w).recovery);
	assert_int_equal(info(w).backoff, 0);
	wire_none(w);
	for (unsigned i = 2; i <= 8; i++)
		ack(w, FIRST + i * MSS, ts, 0, 0);
	wire_none(w);
	assert_int_equal(info(w).unacked, 0);
	/* RFC 4015: the RTT estimate and the RTO adapt to the stall. */
	assert_true(info(w).srtt_ns > srtt_ns + 3 * MS);
	assert_true(info(w).rto_ns > 40 * MS);
	wire_free(w);
}

/* All segments are lost, so the ACK echoes the timestamp of the retransmission. */
static void a_true_timeout_with_timestamps(void **state)
{
	struct wire *w = start(true);
	struct wire_out *out;
	uint32_t cwnd = info(w).cwnd;

	more(w, 8 * MSS);
	for (unsigned i = 0; i < 8; i++)
		wire_take(w);
	wire_wait(w, 12 * MS);
	for (out = wire_take(w); out && out->seq != w->irs + FIRST; out = wire_take(w))
		;
	assert_non_null(out);
	w->out_next = w->out_count;
	ack(w, FIRST + MSS, out->ts_value, 0, 0);
	assert_int_equal(info(w).undos, 0);
	assert_true(info(w).recovery);
	assert_true(info(w).cwnd < cwnd);
	assert_int_equal(wire_take(w)->seq, w->irs + FIRST + MSS); /* the next hole */
	/* Only the first ACK can prove a timeout spurious. A later old echo is ignored. */
	ack(w, FIRST + 2 * MSS, out->ts_value - 50, 0, 0);
	assert_int_equal(info(w).undos, 0);
	wire_free(w);
}

/*
 * Without timestamps, an ACK for segments that were never retransmitted proves the timeout spurious
 * (F-RTO).
 */
static void a_stall_without_timestamps(void **state)
{
	struct wire *w = start(false);
	uint32_t cwnd = info(w).cwnd;
	uint64_t rtx;

	more(w, 8 * MSS);
	wire_wait(w, 12 * MS);
	assert_int_equal(info(w).rtos, 1);
	w->out_next = w->out_count;
	ack(w, FIRST + 3 * MSS, 0, 0, 0);
	assert_int_equal(info(w).undos, 1);
	assert_true(info(w).cwnd >= cwnd);
	rtx = info(w).rtx_segments;
	wire_wait(w, MS);
	ack(w, FIRST + 8 * MSS, 0, 0, 0);
	assert_int_equal(info(w).rtx_segments, rtx);
	assert_int_equal(info(w).unacked, 0);
	wire_free(w);
}

/*
 * Without timestamps and SACK, such an ACK proves nothing, because the receiver may have queued the
 * later segments behind a lost first one.
 */
static void no_undo_without_sack_or_timestamps(void **state)
{
	struct wire *w = wire_new(&plain);

	wire_accept(w, false);
	more(w, 8 * 1460);
	wire_wait(w, 6 * MS);
	assert_int_equal(info(w).rtos, 1);
	wire_put(w, ACK, 1, 1 + 8 * 1460, NULL, 0);
	assert_int_equal(info(w).undos, 0);
	assert_true(info(w).ssthresh <= 7 * 1460);
	wire_free(w);
}

/* The ACK covers only the retransmitted segment, so the timeout was real. */
static void a_true_timeout_without_timestamps(void **state)
{
	struct wire *w = start(false);

	more(w, 8 * MSS);
	wire_wait(w, 12 * MS);
	ack(w, FIRST + MSS, 0, 0, 0);
	assert_int_equal(info(w).undos, 0);
	/* Later ACKs could all be responses to retransmissions. */
	ack(w, FIRST + 3 * MSS, 0, 0, 0);
	assert_int_equal(info(w).undos, 0);
	assert_true(info(w).recovery);
	wire_free(w);
}

/* Reordering beyond RACK's window starts a recovery, which the timestamp echo undoes (RFC 3522). */
static void a_late_segment_with_timestamps(void **state)
{
	struct wire *w = start(true);
	uint32_t ts, cwnd;

	more(w, 9 * MSS);
	ts = wire_take(w)->ts_value;
	cwnd = info(w).cwnd;
	wire_wait(w, 3 * MS);
	ack(w, FIRST, ts, FIRST + MSS, FIRST + 5 * MSS);
	wire_wait(w, 2 * MS);
	assert_true(info(w).recovery);
	assert_true(info(w).rtx_segments >= 1);
	ack(w, FIRST + 5 * MSS, ts, 0, 0); /* the first segment was only delayed */
	assert_int_equal(info(w).undos, 1);
	assert_true(info(w).cwnd >= cwnd && info(w).cwnd < 100 * MSS);
	assert_true(info(w).reordering);
	assert_false(info(w).recovery);
	wire_free(w);
}

static void undo_before_the_retransmission(void **state)
{
	struct wire *w = start(true);
	uint32_t ts, ssthresh = info(w).ssthresh;

	more(w, 9 * MSS);
	ts = wire_take(w)->ts_value;
	w->burst = true;
	ack(w, FIRST, ts, FIRST + MSS, FIRST + 5 * MSS);
	assert_true(info(w).recovery);
	w->burst = false;
	ack(w, FIRST + 5 * MSS, ts, 0, 0);
	assert_false(info(w).recovery);
	assert_int_equal(info(w).ssthresh, ssthresh);
	wire_free(w);
}

/*
 * A retransmission can overtake delayed segments. Its timestamp must not make the peer's PAWS check
 * drop them.
 */
static void a_retransmission_keeps_delayed_segments_valid(void **state)
{
	struct wire *w = start_at(true, 50 * MS);
	const uint32_t hole = FIRST + 2 * MSS;
	uint32_t ts, late_ts;
	struct wire_out *again;

	more(w, 2 * MSS);
	ts = wire_take(w)->ts_value;
	wire_wait(w, 50 * MS);
	ack(w, FIRST, ts, FIRST + MSS, hole);
	wire_wait(w, 10 * MS);
	ack(w, hole, ts, 0, 0);
	w->out_next = w->out_count;
	more(w, 4 * MSS);
	ts = wire_take(w)->ts_value;
	wire_wait(w, 50 * MS);
	ack(w, hole, ts, hole + MSS, hole + 4 * MSS);
	wire_wait(w, 3 * MS);
	w->out_next = w->out_count;
	more(w, MSS);
	late_ts = wire_take(w)->ts_value;
	wire_wait(w, 10 * MS);
	again = wire_take(w);
	assert_int_equal(again->seq, w->irs + hole);
	assert_true((int32_t)(again->ts_value - ts) > 0);
	assert_true((int32_t)(late_ts - again->ts_value) >= 0);
	/* The stack does not mistake the retransmission's echo for the original's. */
	wire_wait(w, 50 * MS);
	ack(w, hole + 4 * MSS, again->ts_value, 0, 0);
	assert_int_equal(info(w).undos, 0);
	assert_true(info(w).reo_window_ns < 20 * MS);
	wire_free(w);
}

/* An undo while other segments are still marked as lost keeps cwnd bounded. */
static void an_undo_with_losses_left(void **state)
{
	struct wire *w = start(true);
	uint32_t ts;

	more(w, 10 * MSS);
	ts = wire_take(w)->ts_value;
	wire_wait(w, 3 * MS);
	ack(w, FIRST, ts, FIRST + 6 * MSS, FIRST + 9 * MSS);
	wire_wait(w, MS);
	ack(w, FIRST + MSS, ts, FIRST + 6 * MSS, FIRST + 9 * MSS);
	assert_int_equal(info(w).undos, 1);
	assert_null(rp_tcp_check(w->sim->host[0].stack));
	ack(w, FIRST + 10 * MSS, ts, 0, 0);
	assert_true(info(w).cwnd < 100 * MSS);
	assert_int_equal(info(w).unacked, 0);
	wire_free(w);
}

/* A bulk transfer keeps its window although the path repeatedly stalls for longer than the RTO. */
static void stalls_in_bulk(void **state)
{
	struct sim_config c = {.seed = 5, .rtt_ns = 4 * MS, .byte_ps = 8000, .check_every = 10};
	const struct rp_tcp_counters *n;
	struct sim *s = sim_new(&c);
	struct app a, b;

	app_init(&a, s, 0, 11, 22);
	app_init(&b, s, 1, 22, 11);
	a.to_send = 30 << 20;
	SIM_CHECK(s, app_listen(&b, 9, NULL) == 0);
	SIM_CHECK(s, app_dial(&a, 9, NULL) == 0);
	for (unsigned i = 0; i < 20; i++) {
		sim_run(s, s->now_ns + 10 * MS, NULL, NULL);
		/* The receiver pauses, and then receives all queued frames. */
		s->paused_ns[1] = s->now_ns + 60 * MS;
	}
	sim_run(s, s->now_ns + 20 * S, NULL, NULL);
	SIM_CHECK(s, a.closed && b.received == 30 << 20);
	n = rp_tcp_counters(s->host[0].stack);
	SIM_CHECK(s, n->rto > 3 && n->undo >= n->rto / 3);
	SIM_CHECK(s, n->rtx_segments < n->tx_segments / 50);
	sim_free(s);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_stall_with_timestamps),
		cmocka_unit_test(a_true_timeout_with_timestamps),
		cmocka_unit_test(a_stall_without_timestamps),
		cmocka_unit_test(no_undo_without_sack_or_timestamps),
		cmocka_unit_test(a_true_timeout_without_timestamps),
		cmocka_unit_test(a_late_segment_with_timestamps),
		cmocka_unit_test(undo_before_the_retransmission),
		cmocka_unit_test(a_retransmission_keeps_delayed_segments_valid),
		cmocka_unit_test(an_undo_with_losses_left),
		cmocka_unit_test(stalls_in_bulk),
	};

	if (sim_eal())
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
