/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <cmocka.h>

#include "wire.h"

/*
 * Tests what may and may not end a connection: keepalive (RFC 9293 3.8.4), peers that restart,
 * blind attacks (RFC 5961) and ICMP errors.
 */

static const struct sim_config plain = {.seed = 8, .rtt_ns = 1000};
#define MSS 1460
#define MS RP_NS_PER_MS
#define S RP_NS_PER_S
#define ICMP_UNREACHABLE 3
#define ICMP_QUENCH 4
#define ICMP_TIME_EXCEEDED 11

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

static struct wire *dialled(const struct rp_conn_options *o)
{
	struct wire *w = wire_new(&plain);

	assert_int_equal(app_dial(&w->app, 1234, o), 0);
	sim_poll(w->sim, 0);
	w->irs = wire_take(w)->seq;
	wire_put(w, SYN | ACK, 0, 1, NULL, 0);
	wire_expect(w, ACK, 1, 1, 0);
	return w;
}

static void more(struct wire *w, uint32_t bytes)
{
	w->app.chunk = bytes;
	w->app.to_send += bytes;
	app_pump(&w->app);
	sim_poll(w->sim, 0);
}

/* The connection info, which `show tcp` prints, names the next timer and its deadline. */
static void the_next_timer_is_named(void **state)
{
	const struct rp_conn_options o = {.keepalive_idle_ns = 60 * S};
	struct wire *w = dialled(NULL);
	uint8_t byte = app_byte(w->app.peer_pattern, 0);

	assert_string_equal(info(w).timer, "none");
	assert_true(info(w).deadline_ns == RP_NEVER);
	wire_free(w);
	w = dialled(&o);
	assert_string_equal(info(w).timer, "keepalive");
	assert_in_range(info(w).deadline_ns - w->sim->now_ns, 59 * S, 60 * S);
	wire_put(w, ACK, 1, 1, &byte, 1);
	assert_string_equal(info(w).timer, "ack");
	assert_in_range(info(w).deadline_ns - w->sim->now_ns, 1, S / 2);
	more(w, 100);
	wire_expect(w, ACK, 1, 2, 100);
	assert_string_equal(info(w).timer, "rto");
	assert_in_range(info(w).deadline_ns - w->sim->now_ns, 1, 3 * S);
	wire_put(w, ACK, 2, 101, NULL, 0);
	assert_string_equal(info(w).timer, "keepalive");
	app_close(&w->app);
	sim_poll(w->sim, 0);
	wire_expect(w, FIN | ACK, 101, 2, 0);
	wire_put(w, ACK, 2, 102, NULL, 0);
	assert_string_equal(info(w).state, "FIN-WAIT-2");
	assert_string_equal(info(w).timer, "fin-wait");
	wire_free(w);
}

/* Class 22: keepalive is off by default (MUST-25). */
static void no_keepalive_unless_asked_for(void **state)
{
	struct wire *w = dialled(NULL);

	wire_wait(w, 30ull * 86400 * S);
	wire_none(w);
	assert_false(w->app.closed);
	wire_free(w);
}

/*
 * Class 22: an idle connection sends one probe per idle period and stays open while the peer
 * responds.
 */
static void keepalive_with_a_live_peer(void **state)
{
	const struct rp_conn_options o = {.keepalive_idle_ns = 7200 * S};
	struct wire *w = dialled(&o);
	uint64_t last_ns = w->sim->now_ns;

	for (unsigned i = 0; i < 20; i++) {
		struct wire_out *out;

		wire_wait(w, 7200 * S + S);
		out = wire_take(w);
		/* A probe is an ACK with an old sequence number and no data. */
		assert_true(out && out->flags == ACK && out->seq == w->irs && out->length == 0);
		assert_in_range(out->now_ns - last_ns, 7200 * S, 7200 * S + 2 * S);
		wire_none(w);
		wire_put(w, ACK, 1, 1, NULL, 0);
		last_ns = w->sim->now_ns;
		assert_int_equal(info(w).keepalive_sent, 1);
	}
	assert_int_equal(counters(w)->keepalive_probes, 20);
	assert_false(w->app.closed);
	wire_free(w);
}

/*
 * Class 22: without a response, the stack sends the configured probes and then resets the
 * connection.
 */
static void keepalive_with_a_dead_peer(void **state)
{
	const struct rp_conn_options o = {.keepalive_idle_ns = 60 * S,
		.keepalive_interval_ns = 10 * S,
		.keepalive_probes = 3};
	struct wire *w = dialled(&o);
	uint64_t start_ns = w->sim->now_ns;

	for (unsigned i = 0; i < 3; i++) {
		wire_wait(w, i ? 10 * S : 60 * S + MS);
		assert_in_range(wire_expect(w, ACK, 0, 1, 0)->now_ns - start_ns, (60 + 10 * i) * S,
			(60 + 10 * i) * S + 2 * MS);
		wire_none(w);
	}
	wire_wait(w, 9 * S);
	assert_false(w->app.closed);
	wire_wait(w, S);
	assert_true(w->app.closed);
	assert_int_equal(w->app.reason, RP_CLOSE_TIMEOUT);
	wire_expect(w, RST | ACK, 1, 1, 0);
	assert_int_equal(counters(w)->closed_keepalive, 1);
	wire_free(w);
}

/* Class 22: one unanswered probe does not end the connection. */
static void keepalive_outlives_a_loss(void **state)
{
	const struct rp_conn_options o = {.keepalive_idle_ns = 60 * S,
		.keepalive_interval_ns = 10 * S,
		.keepalive_probes = 2};
	struct wire *w = dialled(&o);

	for (unsigned i = 0; i < 10; i++) {
		wire_wait(w, 72 * S);
		wire_expect(w, ACK, 0, 1, 0);
		wire_expect(w, ACK, 0, 1, 0); /* the peer responds to the second probe */
		wire_put(w, ACK, 1, 1, NULL, 0);
	}
	assert_false(w->app.closed);
	wire_free(w);
}

/*
 * While data is unacknowledged, the stack sends no keepalive probes and the user timeout applies.
 */
static void keepalive_waits_for_data(void **state)
{
	const struct rp_conn_options o = {.keepalive_idle_ns = 2 * S,
		.keepalive_interval_ns = S,
		.keepalive_probes = 1,
		.user_timeout_ns = 30 * S};
	struct wire *w = dialled(&o);

	more(w, 100);
	wire_wait(w, 29 * S);
	assert_false(w->app.closed);
	assert_int_equal(counters(w)->keepalive_probes, 0);
	wire_wait(w, 2 * S);
	assert_true(w->app.closed);
	w->out_count = w->out_next = 0;
	wire_free(w);

	/* The user timeout also limits keepalive probing (RFC 5482 4). */
	w = dialled(&(struct rp_conn_options){.keepalive_idle_ns = 2 * S,
		.keepalive_interval_ns = S,
		.keepalive_probes = 200,
		.user_timeout_ns = 10 * S});
	wire_wait(w, 9 * S);
	assert_false(w->app.closed);
	wire_wait(w, 2 * S);
	assert_true(w->app.closed);
	w->out_count = w->out_next = 0;
	wire_free(w);
}

/* Keepalive can be enabled and disabled on an open connection, also after a half-close. */
static void keepalive_set_later(void **state)
{
	struct wire *w = dialled(NULL);

	wire_wait(w, 100 * S);
	rp_tcp_shutdown(w->app.conn, w->sim->now_ns);
	sim_poll(w->sim, 0);
	wire_expect(w, FIN | ACK, 1, 1, 0);
	wire_put(w, ACK, 1, 2, NULL, 0);
	wire_wait(w, 1000 * S);
	wire_none(w);
	rp_tcp_set_keepalive(w->app.conn, 10 * S, S, 2, w->sim->now_ns);
	wire_wait(w, S / 2);
	wire_expect(w, ACK, 1, 1, 0);
	rp_tcp_set_keepalive(w->app.conn, 0, 0, 0, w->sim->now_ns);
	wire_wait(w, 1000 * S);
	wire_none(w);
	rp_tcp_set_keepalive(w->app.conn, 10 * S, S, 2, w->sim->now_ns);
	wire_wait(w, 5 * S);
	assert_true(w->app.closed);
	w->out_next = w->out_count;
	wire_free(w);
}

/*
 * Class 22: a restarted peer dials from the same port. The stack sends a challenge ACK, the peer
 * resets, and the peer's next SYN opens a new connection.
 */
static void peer_restarts_and_dials(void **state)
{
	struct wire *w = wire_new(&plain);
	struct wire_out *o;

	wire_accept(w, true);
	w->app.to_send = 0;
	for (unsigned i = 0; i < 2; i++) {
		/* The peer's new timestamps can be older or newer than TS.Recent. */
		uint8_t ts[12] = {1, 1, 8, 10, 0, 0, i ? 2 : 0, 0, 0, 0, 0, 0};
		uint32_t seq = w->iss + 5000000 + 1000 * i;

		wire_send(w, &(struct wire_segment){.flags = SYN,
				     .seq = seq,
				     .window = 0xffff,
				     .options = ts,
				     .options_length = 12});
		o = wire_take(w);
		assert_true(o && o->flags == ACK && o->seq == w->irs + 1 && o->ack == w->iss + 1);
		assert_false(w->app.closed);
	}
	/* A host without the connection sends a bare RST with the acknowledged number. */
	wire_send(w, &(struct wire_segment){.flags = RST, .seq = o->ack});
	assert_true(w->app.closed);
	assert_int_equal(w->app.reason, RP_CLOSE_RESET);
	wire_none(w);
	app_init(&w->app, w->sim, 0, 1, 2);
	w->app.close = APP_CLOSE_NEVER;
	w->iss += 5000000;
	w->ts = 0;
	wire_send(w, &(struct wire_segment){.flags = SYN, .seq = w->iss, .window = 0xffff});
	o = wire_take(w);
	assert_true(o && o->flags == (SYN | ACK) && o->ack == w->iss + 1);
	w->irs = o->seq;
	wire_put(w, ACK, 1, 1, NULL, 0);
	assert_true(w->app.opened);
	wire_free(w);
}

/*
 * RFC 5961 3.2: only a RST at RCV.NXT resets the connection. Any other RST in the window causes a
 * challenge ACK.
 */
static void rst_sequence_validation(void **state)
{
	static const struct {
		uint32_t seq;
		bool answer;
	} cases[] = {{2, true}, {60000, true}, {0, false}, {0u - 5000, false}, {1u << 30, false}};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		struct wire *w = wire_new(&plain);

		wire_accept(w, false);
		wire_put(w, RST, cases[i].seq, 0, NULL, 0);
		assert_false(w->app.closed);
		if (cases[i].answer)
			wire_expect(w, ACK, 1, 1, 0);
		wire_none(w);
		wire_put(w, RST, 1, 0, NULL, 0);
		assert_true(w->app.closed);
		wire_free(w);
	}
}

/*
 * RFC 5961 4.2: a SYN with any sequence number causes one challenge ACK and leaves the connection
 * open.
 */
static void any_syn_is_challenged(void **state)
{
	static const uint32_t seqs[] = {0, 1, 2, 60000, 0u - 70000, 1u << 30};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(seqs); i++) {
		struct wire *w = wire_new(&plain);

		wire_accept(w, false);
		wire_put(w, SYN, seqs[i], 0, NULL, 0);
		wire_expect(w, ACK, 1, 1, 0);
		wire_put(w, SYN | ACK, seqs[i], 1, NULL, 0);
		wire_expect(w, ACK, 1, 1, 0);
		wire_none(w);
		assert_false(w->app.closed);
		assert_int_equal(counters(w)->challenge_acks, 2);
		wire_free(w);
	}
}

/*
 * RFC 5961 5.2: the stack drops a segment that acknowledges unsent data or has a very old ACK
 * number.
 */
static void ack_number_validation(void **state)
{
	struct wire *w = wire_new(&plain);
	uint8_t byte = app_byte(2, 0);

	wire_accept(w, false);
	more(w, 100);
	wire_take(w);
	wire_put(w, ACK, 1, 102, &byte, 1); /* acknowledges unsent data */
	wire_expect(w, ACK, 101, 1, 0);
	wire_put(w, ACK, 1, 1u - 70000, &byte, 1);
	wire_expect(w, ACK, 101, 1, 0);
	assert_int_equal(w->app.received, 0);
	assert_int_equal(counters(w)->drop_ack, 2);
	wire_put(w, ACK, 1, 0, &byte, 1); /* old, but within the maximum window */
	assert_int_equal(w->app.received, 1);
	wire_free(w);
}

/*
 * Class 21: challenge ACKs are rate-limited (RFC 5961 7), so two hosts cannot exchange them
 * forever.
 */
static void challenges_are_limited(void **state)
{
	struct wire *w = wire_new(&plain);
	unsigned sent = 0;

	wire_accept(w, false);
	for (unsigned i = 0; i < 1000; i++) {
		wire_put(w, i % 2 ? RST : SYN, 100 + i, 0, NULL, 0);
		while (wire_take(w))
			sent++;
	}
	assert_in_range(sent, 5, 10);
	w->out_count = w->out_next = sent = 0;
	for (unsigned i = 0; i < 1000; i++) {
		wire_wait(w, MS);
		wire_put(w, i % 2 ? RST : SYN, 100 + i, 0, NULL, 0);
		while (wire_take(w))
			sent++;
	}
	assert_in_range(sent, 15, 31); /* 20 per second, plus the burst */
	assert_false(w->app.closed);
	wire_free(w);
}

/* Class 21: the same limit applies to the ACKs for segments that PAWS rejects (RFC 7323 5.3). */
static void paws_acks_are_limited(void **state)
{
	struct wire *w = wire_new(&plain);
	unsigned sent = 0;

	wire_accept(w, true);
	w->ts -= 1000;
	for (unsigned i = 0; i < 1000; i++) {
		wire_put(w, ACK, 1, 1, NULL, 0);
		while (wire_take(w))
			sent++;
	}
	assert_in_range(sent, 1, 10);
	assert_int_equal(counters(w)->drop_paws, 1000);
	wire_free(w);
}

/* Class 21: two sides that both probe a zero window cause no ACK storm. */
static void two_closed_windows(void **state)
{
	struct sim_config c = {.seed = 3, .rtt_ns = 100000};
	struct sim *s;
	struct app a, b;
	uint64_t frames;

	for (unsigned h = 0; h < 2; h++)
		c.tcp[h].receive_buffer_bytes = 8192;
	s = sim_new(&c);
	app_init(&a, s, 0, 11, 22);
	app_init(&b, s, 1, 22, 11);
	a.close = b.close = APP_CLOSE_NEVER;
	a.hold = b.hold = true;
	a.to_send = b.to_send = 100000;
	SIM_CHECK(s, app_listen(&b, 9, NULL) == 0);
	SIM_CHECK(s, app_dial(&a, 9, NULL) == 0);
	sim_run(s, s->now_ns + 10 * S, NULL, NULL);
	frames = s->frames[0] + s->frames[1];
	sim_run(s, s->now_ns + 60 * S, NULL, NULL);
	frames = s->frames[0] + s->frames[1] - frames;
	SIM_CHECK(s, frames > 2 && frames < 60);
	a.hold = b.hold = false;
	app_consume(&a);
	app_consume(&b);
	sim_run(s, s->now_ns + 2 * S, NULL, NULL);
	SIM_CHECK(s, a.received == 100000 && b.received == 100000);
	app_close(&a);
	app_close(&b);
	sim_run(s, s->now_ns + 5 * S, NULL, NULL);
	sim_free(s);
}

/* RFC 1122 4.2.3.9, RFC 5927 5.2: no ICMP error ends an open connection (MUST-55, MUST-56). */
static void icmp_errors_are_soft(void **state)
{
	static const uint8_t kinds[][2] = {{ICMP_UNREACHABLE, 0}, {ICMP_UNREACHABLE, 1},
		{ICMP_UNREACHABLE, 2}, {ICMP_UNREACHABLE, 3}, {ICMP_UNREACHABLE, 5},
		{ICMP_UNREACHABLE, 13}, {ICMP_QUENCH, 0}, {ICMP_TIME_EXCEEDED, 0}};
	struct wire *w = wire_new(&plain);
	uint32_t cwnd;

	wire_accept(w, false);
	more(w, 100);
	wire_take(w);
	cwnd = info(w).cwnd;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(kinds); i++) {
		wire_icmp(w, kinds[i][0], kinds[i][1], 0, w->irs + 1);
		wire_icmp(w, kinds[i][0], kinds[i][1], 0, w->irs + 5000);
		assert_false(w->app.closed);
	}
	assert_int_equal(info(w).cwnd, cwnd); /* Source Quench is ignored (RFC 6633) */
	/* ICMPv6 has no Source Quench, so the test sends another error instead. */
	assert_int_equal(counters(w)->icmp_soft, sim_family() == 6 ? 8 : 7);
	wire_put(w, ACK, 1, 101, NULL, 0);
	assert_int_equal(info(w).unacked, 0);
	wire_free(w);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_next_timer_is_named),
		cmocka_unit_test(no_keepalive_unless_asked_for),
		cmocka_unit_test(keepalive_with_a_live_peer),
		cmocka_unit_test(keepalive_with_a_dead_peer),
		cmocka_unit_test(keepalive_outlives_a_loss),
		cmocka_unit_test(keepalive_waits_for_data),
		cmocka_unit_test(keepalive_set_later),
		cmocka_unit_test(peer_restarts_and_dials),
		cmocka_unit_test(rst_sequence_validation),
		cmocka_unit_test(any_syn_is_challenged),
		cmocka_unit_test(ack_number_validation),
		cmocka_unit_test(challenges_are_limited),
		cmocka_unit_test(paws_acks_are_limited),
		cmocka_unit_test(two_closed_windows),
		cmocka_unit_test(icmp_errors_are_soft),
	};

	if (sim_eal())
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
