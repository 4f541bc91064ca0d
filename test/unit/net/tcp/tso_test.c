/* SPDX-License-Identifier: Apache-2.0 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include "sim.h"

/*
 * Class 27: the segments that a NIC makes from TSO frames must be identical to those that the stack
 * sends without TSO. The simulation segments by the same rules against which
 * test/unit/net/port/offload_test.c checks GSO.
 */

#define MS RP_NS_PER_MS
/* Early losses can keep the window small, so a case takes further seeds until it has this many. */
#define SUPERS_MIN 21

static uint64_t seed = 1;

/* A hash and totals of all frames that a host sent. */
struct record {
	uint64_t hash, frames, bytes;
};

static bool record(void *ctx, const struct sim_frame_info *f)
{
	struct record *r = (struct record *)ctx + f->from;

	for (uint32_t i = 0; i < f->length; i++)
		r->hash = (r->hash ^ f->data[i]) * 0x100000001b3ull;
	r->frames++;
	r->bytes += f->length;
	return true;
}

static bool both_closed(void *ctx)
{
	struct app *a = ctx;

	return a[0].closed && a[1].closed;
}

static void transfer(struct sim_config *c, bool tso, struct record records[2], uint64_t *supers)
{
	struct app a[2];
	struct sim *s;

	memset(records, 0, 2 * sizeof(*records));
	c->tap = record;
	c->tap_ctx = records;
	c->tcp[0].net.iface.tx_tso = c->tcp[1].net.iface.tx_tso = tso;
	s = sim_new(c);
	for (unsigned i = 0; i < 2; i++) {
		app_init(&a[i], s, i, 11 + i, 12 - i);
		a[i].to_send = i == 0 ? 2000000 : 300000;
		a[i].chunk = i == 0 ? 16000 : 0;
		a[i].rand.state = seed + i;
	}
	SIM_CHECK(s, app_listen(&a[1], 7, NULL) == 0);
	SIM_CHECK(s, app_dial(&a[0], 7, NULL) == 0);
	SIM_CHECK(s, sim_run(s, s->now_ns + 300 * RP_NS_PER_S, both_closed, a));
	SIM_CHECK(s, a[1].received == 2000000 && a[0].received == 300000);
	*supers = s->supers[0] + s->supers[1];
	sim_free(s);
}

static void check(struct sim_config c)
{
	struct record plain[2], cut[2];
	uint64_t supers;

	c.seed = seed;
	for (uint64_t total = 0; total < SUPERS_MIN; total += supers) {
		transfer(&c, false, plain, &supers);
		assert_int_equal(supers, 0);
		transfer(&c, true, cut, &supers);
		assert_true(supers > 0);
		for (unsigned i = 0; i < 2; i++) {
			assert_int_equal(plain[i].frames, cut[i].frames);
			assert_int_equal(plain[i].bytes, cut[i].bytes);
			assert_true(plain[i].hash == cut[i].hash);
		}
		c.seed++;
	}
}

static void the_same_bytes_without_losses(void **state)
{
	check((struct sim_config){.rtt_ns = MS, .byte_ps = 800});
	check((struct sim_config){.rtt_ns = 20 * MS, .mtu = 9000});
	check((struct sim_config){.rtt_ns = MS, .tcp = {{.no_timestamps = true}}});
}

static void the_same_bytes_with_losses(void **state)
{
	check((struct sim_config){.rtt_ns = 2 * MS, .byte_ps = 800, .impair = {.drop = 0.01}});
	check((struct sim_config){.rtt_ns = 2 * MS,
		.byte_ps = 800,
		.impair = {.reorder = 0.05, .reorder_ns = 300000}});
}

/* A segment with CWR, the response to a mark, is sent separately. */
static void the_same_bytes_with_marks(void **state)
{
	struct sim_config c = {.rtt_ns = MS, .byte_ps = 8000, .mark_frames = 20};

	check(c);
}

/* Large buffers become large segments, which must not show on the wire. */
static void large_segments_without_losses(void **state)
{
	check((struct sim_config){.external = true, .rtt_ns = MS, .byte_ps = 800});
	check((struct sim_config){
		.external = true, .rtt_ns = MS, .byte_ps = 8000, .mark_frames = 20});
	/* The peer's window ends inside the large segments. */
	check((struct sim_config){
		.external = true, .rtt_ns = MS, .tcp[1].receive_buffer_bytes = 20000});
}

/* Only the lost parts of a large segment are sent again, with and without SACK. */
static void large_segments_with_losses(void **state)
{
	for (unsigned no_sack = 0; no_sack < 2; no_sack++) {
		struct sim_config c = {.external = true,
			.rtt_ns = 2 * MS,
			.byte_ps = 800,
			.impair = {.drop = 0.01},
			.tcp = {{.no_sack = no_sack}}};

		check(c);
	}
	check((struct sim_config){.external = true,
		.rtt_ns = 2 * MS,
		.byte_ps = 800,
		.impair = {.reorder = 0.05, .reorder_ns = 300000}});
}

/* Frames of up to 64 KiB are lost, duplicated and reordered as a whole, and the data survives. */
static void merged_frames(void **state)
{
	const struct rp_impair_spec impairments[] = {
		{0}, {.drop = 0.02, .duplicate = 0.05, .reorder = 0.1, .reorder_ns = 300000}};

	for (unsigned i = 0; i < 2 * RP_ARRAY_SIZE(impairments); i++) {
		struct sim_config c = {.lro = true,
			.external = i % 2,
			.seed = seed,
			.rtt_ns = MS,
			.byte_ps = 800,
			.impair = impairments[i / 2]};
		struct record r[2];
		uint64_t supers;

		for (uint64_t total = 0; total < SUPERS_MIN; total += supers) {
			transfer(&c, true, r, &supers);
			assert_true(supers > 0);
			/* Without losses, a frame holds many segments and gets at most one ACK. */
			assert_true(i / 2 > 0 || r[0].frames + r[1].frames < 2300000 / 1448 / 4);
			c.seed++;
		}
	}
}

/* A port that computes one or both checksums, but does not segment, sends the same frames. */
static void the_same_bytes_with_checksum_offloads(void **state)
{
	for (unsigned external = 0; external < 2; external++) {
		struct sim_config c = {.external = external, .rtt_ns = MS, .seed = seed};
		struct record plain[2], offloaded[2];
		uint64_t supers;

		transfer(&c, false, plain, &supers);
		for (unsigned offloads = 1; offloads < 4; offloads++) {
			c.tcp[0].net.iface.tx_csum_ip = offloads & 1;
			c.tcp[0].net.iface.tx_csum_tcp = offloads & 2;
			transfer(&c, false, offloaded, &supers);
			assert_memory_equal(plain, offloaded, sizeof(plain));
		}
	}
}

#define REQUEST_BYTES 64
#define REQUESTS 500

static void send_next_request(struct app *a)
{
	if (a->received == a->to_send && a->to_send < (uint64_t)REQUESTS * REQUEST_BYTES) {
		a->to_send += REQUEST_BYTES;
		app_pump(a);
	}
}

static bool has_all_replies(void *ctx)
{
	const struct app *a = ctx;

	return a->received == (uint64_t)REQUESTS * REQUEST_BYTES;
}

static void exchange(struct sim_config *c, struct record records[2])
{
	struct app a[2];
	struct sim *s;

	memset(records, 0, 2 * sizeof(*records));
	c->tap = record;
	c->tap_ctx = records;
	s = sim_new(c);
	for (unsigned i = 0; i < 2; i++) {
		app_init(&a[i], s, i, 11, 11);
		a[i].close = APP_CLOSE_ON_FIN;
	}
	a[0].to_send = a[0].chunk = REQUEST_BYTES;
	a[0].on_data = send_next_request;
	a[1].echo = true;
	SIM_CHECK(s, app_listen(&a[1], 7, NULL) == 0);
	SIM_CHECK(s, app_dial(&a[0], 7, NULL) == 0);
	SIM_CHECK(s, sim_run(s, s->now_ns + 3000 * RP_NS_PER_S, has_all_replies, a));
	SIM_CHECK(s, s->payload_sent[0] > a[0].sent);
	app_close(&a[0]);
	SIM_CHECK(s, sim_run(s, s->now_ns + 300 * RP_NS_PER_S, both_closed, a));
	sim_free(s);
}

/* With checksum offloads, a small segment is sent, and sent again, from its own mbuf. */
static void the_same_small_segments_with_checksum_offloads(void **state)
{
	struct sim_config c = {.rtt_ns = MS, .seed = seed, .impair = {.drop = 0.05}};
	struct record plain[2], offloaded[2];

	exchange(&c, plain);
	for (unsigned offloads = 1; offloads < 4; offloads++) {
		for (unsigned i = 0; i < 2; i++) {
			c.tcp[i].net.iface.tx_csum_ip = offloads & 1;
			c.tcp[i].net.iface.tx_csum_tcp = offloads & 2;
		}
		exchange(&c, offloaded);
		assert_memory_equal(plain, offloaded, sizeof(plain));
	}
}

/* With a pool so small that allocations fail, the transfer still completes. */
static void tso_without_mbufs(void **state)
{
	struct sim_config c = {.rtt_ns = MS, .seed = seed, .header_mbufs = 63};
	struct record r[2];
	uint64_t supers;

	transfer(&c, true, r, &supers);
	assert_true(supers > 0);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_same_bytes_without_losses),
		cmocka_unit_test(the_same_bytes_with_losses),
		cmocka_unit_test(the_same_bytes_with_marks),
		cmocka_unit_test(large_segments_without_losses),
		cmocka_unit_test(large_segments_with_losses),
		cmocka_unit_test(merged_frames),
		cmocka_unit_test(the_same_bytes_with_checksum_offloads),
		cmocka_unit_test(the_same_small_segments_with_checksum_offloads),
		cmocka_unit_test(tso_without_mbufs),
	};

	if (getenv("RP_SEED"))
		seed = strtoull(getenv("RP_SEED"), NULL, 0);
	printf("RP_SEED=%llu\n", (unsigned long long)seed);
	if (sim_eal() < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
