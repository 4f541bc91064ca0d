/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the stream layer between two nodes with different numbers of shards.
 *
 * The user of each shard sends numbered records for several hashes. The receiver checks their
 * contents, and accepts a gap in the numbers only if both ends have been told of a reset.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <cmocka.h>

#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <base/util/rand.h>
#include <cluster/deliver/deliver.h>
#include <model/name_hash.h>

#include "../../../eal.h"

#define FLOWS 16
#define WIRE_FRAMES 8192
#define MS RP_NS_PER_MS
#define DEAD_AFTER_NS (3000 * MS)
#define WINDOW_BYTES (128u << 10)
#define REGION_BYTES (8u << 20)
#define LINK RP_DELIVER_PATH_LINK
#define FALLBACK RP_DELIVER_PATH_FALLBACK
#define NONE RP_DELIVER_PATH_NONE

struct record {
	uint32_t bytes, flow, number;
	uint32_t resets; /* The resets that the sender had been told of. */
};

struct flow {
	uint32_t sent, resets;
	uint32_t received, expected, remote_resets;
	bool gap_allowed;
};

/* The frames on their way from a node on one path. */
struct wire {
	struct {
		struct rte_mbuf *frame;
		struct rp_deliver *from;
		uint32_t hash, call;
	} frames[WIRE_FRAMES];
	uint32_t head, tail;
	bool frozen, broken, full;
};

struct shard {
	struct node *node;
	struct rp_deliver *streams;
	bool reachable;
};

static struct node {
	uint32_t shard_count;
	struct shard shards[4];
	struct wire wires[3]; /* Indexed by enum rp_deliver_path. */
	struct flow flows[FLOWS];
	uint32_t unblocks;
} nodes[2];

static struct rte_mempool *pool;
static struct rp_buffer_pool *buffers;
static struct rp_rand rng;
static uint64_t now;
static uint32_t window_bytes = WINDOW_BYTES;

static uint32_t hash_of(unsigned flow)
{
	return flow == FLOWS - 1 ? UINT32_MAX : flow * (UINT32_MAX / (FLOWS - 1));
}

static uint64_t peer_of(const struct node *n)
{
	return n == nodes ? 2 : 1;
}

static struct rp_deliver *streams_of(struct node *n, uint32_t hash)
{
	return n->shards[rp_hash_pick(hash, n->shard_count)].streams;
}

static int wire_push(struct shard *s, enum rp_deliver_path path, uint32_t hash, uint32_t call,
	struct rte_mbuf *m)
{
	struct wire *w = &s->node->wires[path];

	if (w->full)
		return -EAGAIN;
	assert_true(w->tail - w->head < WIRE_FRAMES);
	assert_true(m->pkt_len <= (path == LINK ? RP_FRAME_HEADER_BYTES + RP_FRAME_LENGTH_MAX
						: RP_DELIVER_FALLBACK_BYTES_MAX));
	w->frames[w->tail++ % WIRE_FRAMES] = (typeof(w->frames[0])){m, s->streams, hash, call};
	return 0;
}

static int link_send(void *ctx, uint64_t node, uint32_t hash, struct rte_mbuf *frame)
{
	return wire_push(ctx, LINK, hash, 0, frame);
}

static int fallback_send(void *ctx, uint64_t node, uint32_t hash, uint32_t call, struct rte_mbuf *m)
{
	return wire_push(ctx, FALLBACK, hash, call, m);
}

static int64_t on_receive(
	void *ctx, uint64_t node, struct rp_span bytes, struct rp_buffer *buffer, uint64_t now_ns)
{
	struct shard *s = ctx;
	struct record r;
	size_t at = 0;

	assert_true(s->reachable);
	for (; bytes.length - at >= sizeof(r); at += r.bytes) {
		struct flow *f;

		memcpy(&r, bytes.data + at, sizeof(r));
		if (r.bytes < sizeof(r))
			return -EPROTO;
		if (r.bytes > bytes.length - at)
			break;
		assert_ptr_equal(streams_of(s->node, hash_of(r.flow)), s->streams);
		f = &s->node->flows[r.flow];
		if (r.number != f->expected)
			assert_true(r.number > f->expected && f->gap_allowed &&
				    r.resets > f->remote_resets);
		for (size_t i = sizeof(r); i < r.bytes; i += 97)
			assert_int_equal(bytes.data[at + i], (uint8_t)(r.number + i));
		f->expected = r.number + 1;
		f->remote_resets = r.resets;
		f->gap_allowed = false;
		f->received++;
	}
	return (int64_t)at;
}

static void on_reset(void *ctx, uint64_t node, uint32_t first, uint32_t last, uint64_t now_ns)
{
	struct shard *s = ctx;

	for (unsigned i = 0; i < FLOWS; i++) {
		if (hash_of(i) < first || hash_of(i) > last ||
			streams_of(s->node, hash_of(i)) != s->streams)
			continue;
		s->node->flows[i].resets++;
		s->node->flows[i].gap_allowed = true;
	}
}

static void on_reachable(void *ctx, uint64_t node, bool reachable, uint64_t now_ns)
{
	((struct shard *)ctx)->reachable = reachable;
	if (!reachable)
		on_reset(ctx, node, 0, UINT32_MAX, now_ns);
}

static void on_unblock(void *ctx)
{
	((struct shard *)ctx)->node->unblocks++;
}

static const struct rp_deliver_ops ops = {
	link_send, fallback_send, on_receive, on_reset, on_reachable, on_unblock};

static void set_path(int i, enum rp_deliver_path path)
{
	for (uint32_t s = 0; s < nodes[i].shard_count; s++)
		rp_deliver_set_path(nodes[i].shards[s].streams, peer_of(&nodes[i]), path, now);
}

static void node_start(int i, uint32_t shards, uint32_t links)
{
	nodes[i].shard_count = shards;
	for (uint32_t s = 0; s < shards; s++) {
		const struct rp_deliver_config config = {.seed = rp_rand_u64(&rng),
			.shard = s,
			.shards = shards,
			.links = links,
			.window_bytes = window_bytes,
			.peer_bytes_max = 16 << 20,
			.dead_after_ns = DEAD_AFTER_NS,
			.pool = pool,
			.buffers = buffers};

		nodes[i].shards[s].node = &nodes[i];
		nodes[i].shards[s].streams = rp_deliver_create(&config, &ops, &nodes[i].shards[s]);
		assert_non_null(nodes[i].shards[s].streams);
	}
}

/* Moves up to `count` frames of a wire to the other node. A broken wire loses the frames. */
static void wire_move(int i, enum rp_deliver_path path, uint32_t count)
{
	struct wire *w = &nodes[i].wires[path];

	for (; count > 0 && !w->frozen && w->head != w->tail; count--) {
		typeof(w->frames[0]) f = w->frames[w->head++ % WIRE_FRAMES];
		bool taken = false;

		if (w->broken)
			rte_pktmbuf_free(f.frame);
		else
			taken = rp_deliver_on_frame(streams_of(&nodes[!i], f.hash),
				peer_of(&nodes[!i]), path, f.frame, now);
		if (path == FALLBACK)
			rp_deliver_fallback_done(
				f.from, peer_of(&nodes[i]), f.hash, f.call, !taken, now);
	}
}

static void poll_node(int i)
{
	for (uint32_t s = 0; s < nodes[i].shard_count; s++) {
		if (rp_deliver_next_deadline(nodes[i].shards[s].streams) <= now)
			rp_deliver_poll(nodes[i].shards[s].streams, now);
	}
}

static void run(uint64_t ns)
{
	for (uint64_t end = now + ns; now < end; now += MS) {
		for (int i = 0; i < 2; i++) {
			poll_node(i);
			wire_move(i, LINK, WIRE_FRAMES);
			wire_move(i, FALLBACK, WIRE_FRAMES);
		}
	}
}

static bool send_shared(int i, const struct record *r)
{
	struct rp_buffer *b = rp_buffer_new(buffers, r->bytes);
	uint8_t *at;

	for (size_t j = sizeof(*r); j < r->bytes; j += 97)
		b->data[j] = (uint8_t)(r->number + j);
	at = rp_deliver_send_shared(streams_of(&nodes[i], hash_of(r->flow)), peer_of(&nodes[i]),
		hash_of(r->flow), sizeof(*r), b,
		(struct rp_span){b->data + sizeof(*r), r->bytes - sizeof(*r)});
	rp_buffer_put(b);
	if (!at)
		return false;
	memcpy(at, r, sizeof(*r));
	nodes[i].flows[r->flow].sent++;
	return true;
}

/* Sends a record with a body of `bytes` bytes. A large body of odd size is passed by reference. */
static bool send_record(int i, unsigned flow, uint32_t bytes)
{
	struct flow *f = &nodes[i].flows[flow];
	const struct record r = {bytes + (uint32_t)sizeof(r), flow, f->sent, f->resets};
	struct rp_deliver *ss = streams_of(&nodes[i], hash_of(flow));
	uint8_t *at;

	if (bytes >= RP_BUFFER_BYTES_MIN && bytes % 2)
		return send_shared(i, &r);
	at = rp_deliver_send(ss, peer_of(&nodes[i]), hash_of(flow), r.bytes);
	if (!at)
		return false;
	memcpy(at, &r, sizeof(r));
	for (size_t j = sizeof(r); j < r.bytes; j += 97)
		at[j] = (uint8_t)(r.number + j);
	f->sent++;
	return true;
}

/* Sends a record on every flow in both directions, and checks that all of them arrive. */
static void exchange(uint32_t bytes)
{
	for (unsigned i = 0; i < 2 * FLOWS; i++)
		assert_true(send_record(i / FLOWS, i % FLOWS, bytes));
	run(200 * MS);
	for (unsigned i = 0; i < 2 * FLOWS; i++)
		assert_int_equal(nodes[i / FLOWS].flows[i % FLOWS].sent,
			nodes[!(i / FLOWS)].flows[i % FLOWS].expected);
}

static const struct rp_deliver_counters *counters(int i)
{
	return rp_deliver_counters(nodes[i].shards[0].streams);
}

static struct rp_deliver_info info_of(int i)
{
	struct rp_deliver_info info;

	rp_deliver_info(nodes[i].shards[0].streams, 0, &info);
	return info;
}

static void start(uint32_t shards_a, uint32_t shards_b, uint32_t links, enum rp_deliver_path path)
{
	node_start(0, shards_a, links);
	node_start(1, shards_b, links);
	set_path(0, path);
	set_path(1, path);
	run(10 * MS);
}

static int finish(void **state)
{
	struct rp_buffer_stats stats;

	for (int i = 0; i < 4; i++) {
		struct wire *w = &nodes[i / 2].wires[i % 2 ? LINK : FALLBACK];

		while (w->head != w->tail)
			rte_pktmbuf_free(w->frames[w->head++ % WIRE_FRAMES].frame);
	}
	for (int i = 0; i < 8; i++)
		rp_deliver_destroy(nodes[i / 4].shards[i % 4].streams);
	memset(nodes, 0, sizeof(nodes));
	window_bytes = WINDOW_BYTES;
	rp_buffer_pool_stats(buffers, &stats);
	return rte_mempool_avail_count(pool) == pool->size && stats.in_use == 0 ? 0 : -1;
}

static void nodes_with_different_shards_agree_on_intervals(void **state)
{
	struct rp_deliver_stream_info info;
	uint32_t count = 0;

	start(2, 3, 4, LINK);
	exchange(64);
	/* The first half has boundaries at a quarter and at a third of the hashes. */
	for (uint32_t i = 0; i < rp_deliver_index_end(nodes[0].shards[0].streams); i++)
		count += rp_deliver_stream_at(nodes[0].shards[0].streams, i, &info) && info.open;
	assert_int_equal(count, 3);
	assert_int_equal(info.first_hash, 0x55555556);
	assert_int_equal(info.last_hash, 0x7fffffff);
	assert_int_equal(info.link, 1);
	assert_int_equal(info.version, RP_CLUSTER_VERSION_MAX);
	assert_int_equal(counters(0)->resets + counters(1)->resets, 0);
	assert_null(rp_deliver_send(nodes[0].shards[0].streams, 2, UINT32_MAX, 16));
	assert_null(rp_deliver_send(nodes[0].shards[0].streams, 3, 0, 16));
}

static void bytes_wait_for_the_handshake(void **state)
{
	node_start(0, 1, 1);
	node_start(1, 1, 1);
	set_path(0, LINK);
	assert_true(send_record(0, 3, 10));
	run(500 * MS);
	set_path(1, LINK);
	run(10 * MS);
	assert_int_equal(nodes[1].flows[3].received, 1);
	assert_int_equal(counters(0)->resets, 0);
}

static void large_records_cross_both_paths(void **state)
{
	start(1, 2, 1, FALLBACK);
	exchange(0);
	assert_true(send_record(0, 1, 5 << 20));
	run(20 * MS);
	/* The switch to the link happens in the middle of the record, and needs no reset. */
	assert_int_equal(nodes[1].flows[1].received, 1);
	set_path(0, LINK);
	set_path(1, LINK);
	exchange(100000);
	assert_int_equal(nodes[1].flows[1].received, 3);
	assert_int_equal(counters(0)->resets, 0);
	assert_true(counters(0)->fallback_sent_bytes > 0 && counters(0)->link_sent_bytes > 0);
	run(2100 * MS);
	assert_true(info_of(0).buffer_bytes + info_of(1).buffer_bytes < 256 << 10);
	assert_true(rp_deliver_idle(nodes[0].shards[0].streams));
	assert_int_equal(rp_deliver_next_deadline(nodes[0].shards[0].streams), RP_NEVER);
}

static void a_confirmation_waits_for_an_arriving_large_record(void **state)
{
	struct rp_deliver *stopping;
	bool is_confirmed = false;

	start(1, 1, 1, LINK);
	stopping = nodes[1].shards[0].streams;
	send_record(0, 1, (3 << 20) + 1);
	send_record(1, 1, 10);
	for (int i = 0; i < 1000 && !is_confirmed; i++) {
		run(MS);
		is_confirmed = rp_deliver_confirm(stopping);
	}
	assert_true(is_confirmed);
	assert_int_equal(nodes[0].flows[1].received, 1);
	assert_int_equal(nodes[1].flows[1].received, 1);
}

static void small_records_overtake_only_the_large_records_of_other_hashes(void **state)
{
	struct rp_deliver *a;

	start(1, 1, 1, LINK);
	a = nodes[0].shards[0].streams;
	send_record(0, 1, 10);
	send_record(0, 1, (3 << 20) + 1);
	send_record(0, 1, 10);
	run(2 * MS);
	assert_true(rp_deliver_congested(a, 2, hash_of(1)));
	assert_false(rp_deliver_congested_large(a, 2, hash_of(2)));
	assert_false(rp_deliver_congested(a, 2, hash_of(2)));
	assert_false(rp_deliver_idle(a));
	/* The small record finds credit although the peer returns none. */
	nodes[1].wires[LINK].frozen = true;
	run(2 * MS);
	send_record(0, 2, 10);
	run(MS);
	assert_int_equal(nodes[1].flows[2].received, 1);
	assert_int_equal(nodes[1].flows[1].received, 1);
	nodes[1].wires[LINK].frozen = false;
	run(500 * MS);
	assert_int_equal(nodes[1].flows[1].received, 3);
	assert_int_equal(nodes[0].unblocks, 1);
	assert_in_range(counters(0)->shared_bytes, (3 << 20) - 1024, (3 << 20) + 1);
}

static void a_flood_of_small_records_does_not_starve_a_large_record(void **state)
{
	start(1, 1, 1, LINK);
	send_record(0, 1, (1 << 20) + 1);
	for (int i = 0; i < 40; i++) {
		while (!rp_deliver_congested(nodes[0].shards[0].streams, 2, hash_of(2)))
			send_record(0, 2, 1000);
		run(MS);
	}
	assert_int_equal(nodes[1].flows[1].received, 1);
}

/*
 * Runs until node 1 has the first record of a flow, and returns the bytes that arrived meanwhile.
 */
static uint64_t bytes_until_first_record(unsigned flow)
{
	uint64_t before = counters(1)->link_received_bytes;

	for (int i = 0; i < 1000 && nodes[1].flows[flow].received == 0; i++)
		run(MS);
	return counters(1)->link_received_bytes - before;
}

static void a_short_large_record_passes_the_backlogs_of_other_hashes(void **state)
{
	start(1, 1, 1, LINK);
	for (unsigned i = 0; i < 6; i++)
		send_record(0, i % 3, (1 << 20) + 1);
	assert_false(rp_deliver_congested(nodes[0].shards[0].streams, 2, hash_of(5)));
	send_record(0, 5, 20001);
	assert_false(rp_deliver_congested(nodes[0].shards[0].streams, 2, hash_of(5)));
	assert_in_range(bytes_until_first_record(5), 1 << 20, (1 << 20) + 2 * WINDOW_BYTES);
	exchange(1);
}

static void short_large_records_do_not_starve_a_long_one(void **state)
{
	start(1, 1, 1, LINK);
	send_record(0, 2, 20001);
	send_record(0, 1, (1 << 20) + 1);
	for (int i = 0; i < 60; i++) {
		for (unsigned flow = 2; flow < 4; flow++) {
			while (!rp_deliver_congested(nodes[0].shards[0].streams, 2, hash_of(flow)))
				send_record(0, flow, 20001);
		}
		run(MS);
	}
	assert_int_equal(nodes[1].flows[1].received, 1);
	assert_true(nodes[1].flows[2].received > 40 && nodes[1].flows[3].received > 40);
}

static void small_records_that_ignore_congestion_congest_only_their_hash(void **state)
{
	struct rp_deliver *a;

	start(1, 1, 1, LINK);
	a = nodes[0].shards[0].streams;
	for (int i = 0; i < 1500; i++)
		send_record(0, 1, 4000);
	run(10 * MS);
	assert_true(rp_deliver_congested(a, 2, hash_of(1)));
	assert_false(rp_deliver_congested(a, 2, hash_of(2)));
	send_record(0, 2, 100);
	assert_true(bytes_until_first_record(2) <= 3 * WINDOW_BYTES);
	exchange(1);
	assert_int_equal(counters(0)->resets, 0);
}

static void bulk_senders_leave_memory_for_the_others(void **state)
{
	struct rp_deliver *a;
	unsigned flow = 0;

	start(1, 1, 1, LINK);
	a = nodes[0].shards[0].streams;
	for (; !rp_deliver_congested_large(a, 2, hash_of(flow)); flow++)
		send_record(0, flow, (1 << 20) + 1);
	assert_false(rp_deliver_congested(a, 2, hash_of(flow)));
	exchange(1);
	assert_true(nodes[0].unblocks > 0);
}

static void a_buffer_outside_the_region_is_copied(void **state)
{
	start(1, 1, 1, LINK);
	send_record(0, 1, REGION_BYTES + 1);
	poll_node(0);
	/* The copy is one buffer, which may straddle two pages of the device. */
	assert_in_range(
		nodes[0].wires[LINK].frames[nodes[0].wires[LINK].head].frame->nb_segs, 2, 3);
	run(500 * MS);
	assert_int_equal(nodes[1].flows[1].received, 1);
	assert_int_equal(counters(0)->shared_bytes, 0);
}

static uint64_t buffer_bytes_in_use(void)
{
	struct rp_buffer_stats stats;

	rp_buffer_pool_stats(buffers, &stats);
	return stats.in_use_bytes;
}

static void a_frame_of_small_records_refers_to_one_buffer(void **state)
{
	struct wire *w = &nodes[0].wires[LINK];
	const struct rte_mbuf *frame;

	start(1, 1, 1, LINK);
	for (int i = 0; i < 15; i++)
		send_record(0, 0, 1000);
	poll_node(0);
	assert_int_equal(w->tail - w->head, 1);
	frame = w->frames[w->head].frame;
	/* The buffer may straddle two pages of the device. */
	assert_in_range(frame->nb_segs, 2, 3);
	assert_true(RTE_MBUF_HAS_EXTBUF(frame->next));
	exchange(1000);
	assert_int_equal(buffer_bytes_in_use(), 0);
}

static void small_records_are_copied_while_the_region_is_full(void **state)
{
	struct rp_buffer *all = rp_buffer_new(buffers, REGION_BYTES - sizeof(*all));

	assert_true(all->in_region);
	start(1, 1, 1, LINK);
	exchange(4000);
	rp_buffer_put(all);
}

static void lone_records_for_a_frozen_peer_take_at_most_twice_their_size(void **state)
{
	const uint32_t sizes[] = {0, 1000, 2100, 4080, 8200, 16000};

	start(1, 1, 1, LINK);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(sizes); i++) {
		uint64_t in_flight_bytes;

		for (int n = 0; n < 300; n++) {
			send_record(0, 0, sizes[i]);
			poll_node(0);
		}
		in_flight_bytes = counters(0)->link_sent_bytes - counters(1)->link_received_bytes;
		assert_true(in_flight_bytes <= WINDOW_BYTES);
		assert_true(buffer_bytes_in_use() <= 2 * in_flight_bytes);
		exchange(1);
	}
}

/* The frames run out before the bytes in the largest window. */
static void large_records_leave_only_a_reserve_of_any_window(void **state)
{
	const struct {
		uint32_t window_kib, used_kib;
	} cases[] = {{64, 32}, {256, 224}, {1024, 896}, {16384, 3840}};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		window_bytes = cases[i].window_kib << 10;
		start(1, 1, 1, LINK);
		nodes[1].wires[LINK].frozen = true;
		send_record(0, 1, (5 << 20) + 1);
		run(2 * MS);
		assert_int_equal(counters(0)->link_sent_bytes, cases[i].used_kib << 10);
		send_record(0, 2, 16000);
		run(MS);
		assert_int_equal(nodes[1].flows[2].received, 1);
		nodes[1].wires[LINK].frozen = false;
		exchange(1);
		assert_int_equal(finish(NULL), 0);
	}
}

static void large_records_use_half_the_window_while_the_path_is_slow(void **state)
{
	struct wire *w = &nodes[0].wires[LINK];

	start(1, 1, 1, LINK);
	send_record(0, 1, (5 << 20) + 1);
	for (int i = 0; i < 3; i++) {
		run(MS);
		now += DEAD_AFTER_NS;
	}
	poll_node(0);
	assert_int_equal((w->tail - w->head) * RP_FRAME_CHUNK_BYTES, WINDOW_BYTES / 2);
	run(3 * MS);
	poll_node(0);
	assert_true((w->tail - w->head) * RP_FRAME_CHUNK_BYTES > WINDOW_BYTES / 2);
}

static void large_records_of_many_hashes_do_not_overflow(void **state)
{
	struct rp_buffer *b = rp_buffer_new(buffers, 1 << 20);
	struct rp_deliver *a;

	start(1, 1, 1, LINK);
	a = nodes[0].shards[0].streams;
	for (uint32_t hash = 0; hash < 100 && !rp_deliver_congested(a, 2, hash); hash++)
		assert_non_null(rp_deliver_send_shared(
			a, 2, hash, 0, b, (struct rp_span){b->data, 1 << 20}));
	rp_buffer_put(b);
	assert_int_equal(counters(0)->overflows, 0);
}

static void credit_limits_bytes_and_frames(void **state)
{
	struct wire *w = &nodes[0].wires[LINK];

	start(1, 1, 1, LINK);
	w->frozen = true;
	for (int i = 0; i < 1000; i++) {
		send_record(0, 0, 0);
		poll_node(0);
	}
	assert_int_equal(w->tail - w->head, RP_DELIVER_WINDOW_FRAMES);
	w->frozen = false;
	exchange(1);
	w->frozen = true;
	while (!rp_deliver_congested(nodes[0].shards[0].streams, 2, 0)) {
		send_record(0, 0, 4000);
		poll_node(0);
	}
	assert_in_range(counters(0)->link_sent_bytes - counters(1)->link_received_bytes,
		WINDOW_BYTES / 2, WINDOW_BYTES);
	assert_int_equal(nodes[0].unblocks, 0);
	w->frozen = false;
	exchange(1);
	assert_int_equal(nodes[0].unblocks, 1);
}

/* Sends records on a frozen wire until the stream of the hash 0 is congested. */
static void congest(struct rp_deliver *ss)
{
	nodes[0].wires[LINK].frozen = true;
	while (!rp_deliver_congested(ss, 2, 0))
		send_record(0, 0, 4000);
}

static void a_guest_and_the_other_users_take_turns(void **state)
{
	struct rp_deliver *a;

	start(1, 1, 1, LINK);
	a = nodes[0].shards[0].streams;
	assert_true(rp_deliver_admit_guest(a, 2, 0));
	congest(a);
	send_record(0, 0, 4000);
	/* A window of bytes leaves, which is too little for unblock(). */
	poll_node(0);
	assert_false(rp_deliver_congested(a, 2, 0));
	assert_int_equal(nodes[0].unblocks, 0);
	assert_false(rp_deliver_admit_guest(a, 2, 0));

	nodes[0].wires[LINK].frozen = false;
	wire_move(0, LINK, WIRE_FRAMES);
	poll_node(1);
	wire_move(1, LINK, WIRE_FRAMES);
	poll_node(0);
	assert_int_equal(nodes[0].unblocks, 1);
	assert_false(rp_deliver_admit_guest(a, 2, 0));
	congest(a);
	poll_node(0);
	assert_true(rp_deliver_admit_guest(a, 2, 0));
	assert_false(rp_deliver_admit_guest(a, 2, 0));
}

static void a_refused_frame_is_retried(void **state)
{
	start(1, 1, 1, LINK);
	nodes[0].wires[LINK].full = true;
	send_record(0, 0, 50000);
	run(10 * MS);
	nodes[0].wires[LINK].full = false;
	run(2 * MS);
	assert_int_equal(nodes[1].flows[0].received, 1);
}

static void a_lost_link_resets_both_ends(void **state)
{
	start(1, 1, 1, LINK);
	exchange(10);
	nodes[0].wires[LINK].broken = true;
	send_record(0, 0, 10);
	run(10 * MS);
	set_path(0, FALLBACK);
	run(10 * MS);
	assert_int_equal(counters(0)->resets, 1);
	assert_int_equal(counters(1)->resets, 1);
	exchange(0);
}

static void a_one_way_path_makes_the_peer_unreachable(void **state)
{
	start(1, 1, 1, FALLBACK);
	set_path(1, NONE);
	run(2 * DEAD_AFTER_NS);
	assert_false(nodes[0].shards[0].reachable);
	assert_int_equal(counters(0)->timeouts, 1);
	assert_false(send_record(0, 0, 10));
	set_path(1, FALLBACK);
	run(500 * MS);
	exchange(10);
}

static void a_restart_with_other_shards_resets_the_peer(void **state)
{
	start(2, 1, 1, LINK);
	exchange(10);
	rp_deliver_destroy(nodes[1].shards[0].streams);
	node_start(1, 3, 1);
	set_path(1, LINK);
	run(500 * MS);
	for (unsigned i = 0; i < FLOWS; i++)
		assert_true(nodes[0].flows[i].resets > 0);
	exchange(10);
}

static void a_version_mismatch_makes_the_peer_unreachable(void **state)
{
	struct wire *w = &nodes[1].wires[LINK];
	uint8_t *versions;

	node_start(0, 1, 1);
	node_start(1, 1, 1);
	set_path(0, LINK);
	set_path(1, LINK);
	poll_node(1);
	versions =
		rte_pktmbuf_mtod_offset(w->frames[0].frame, uint8_t *, RP_FRAME_HEADER_BYTES + 8);
	versions[0] = versions[1] = RP_CLUSTER_VERSION_MAX + 1;
	wire_move(1, LINK, 1);
	assert_false(nodes[0].shards[0].reachable);
	assert_int_equal(counters(0)->version_mismatches, 1);
	run(500 * MS);
	exchange(10);
}

static void malformed_data_resets_the_stream(void **state)
{
	start(1, 1, 1, LINK);
	memset(rp_deliver_send(nodes[0].shards[0].streams, 2, 0, 100), 0, 100);
	run(500 * MS);
	assert_int_equal(counters(1)->violations, 1);
	assert_int_equal(counters(0)->resets, 1);
	assert_false(rp_deliver_on_frame(
		nodes[0].shards[0].streams, 2, LINK, rp_mbuf_from(pool, "\5abc", 4), now));
	exchange(10);
}

static void the_buffers_of_a_peer_are_bounded(void **state)
{
	const struct record endless = {.bytes = 1u << 30};
	struct rp_deliver *a;

	start(1, 1, 1, LINK);
	a = nodes[0].shards[0].streams;
	memcpy(rp_deliver_send(a, 2, 0, sizeof(endless)), &endless, sizeof(endless));
	for (int i = 0; i < 1000 && counters(1)->overflows == 0; i++) {
		memset(rp_deliver_send(a, 2, 0, 50000), 0, 50000);
		run(MS);
		assert_true(info_of(1).buffer_bytes <= 16 << 20);
	}
	assert_int_equal(counters(1)->overflows, 1);
	run(500 * MS);
	/* A peer that returns no credit cannot make the send buffer grow without limit either. */
	nodes[1].wires[LINK].frozen = true;
	for (int i = 0; i < 1000 && send_record(0, 0, 100000); i++)
		run(MS);
	assert_int_equal(counters(0)->overflows, 1);
	nodes[1].wires[LINK].frozen = false;
	run(500 * MS);
	exchange(10);
}

/* Injects a fault into a node. A link that loses frames also ends, as a real bundle does. */
static void random_fault(int i)
{
	enum rp_deliver_path path = (enum rp_deliver_path)rp_rand_below(&rng, 3);
	struct wire *w = &nodes[i].wires[rp_rand_below(&rng, 2) ? LINK : FALLBACK];

	switch (rp_rand_below(&rng, 4)) {
	case 0:
		set_path(i, path);
		break;
	case 1:
		w->frozen = !w->frozen;
		break;
	case 2:
		w->full = !w->full;
		break;
	default:
		w->broken = true;
		wire_move(i, w == &nodes[i].wires[LINK] ? LINK : FALLBACK, 3);
		w->broken = false;
		if (w == &nodes[i].wires[LINK])
			set_path(i, path == LINK ? FALLBACK : path);
	}
}

static void random_faults_cause_no_silent_loss(void **state)
{
	for (uint32_t seed = 0; seed < 200; seed++) {
		rng.state = seed;
		start(1 + seed % 4, 1 + seed / 4 % 3, 1 + seed / 12 % 2, LINK);
		for (int step = 0; step < 1500; step++, now += 3 * MS) {
			int i = (int)rp_rand_below(&rng, 2);

			if (rp_rand_below(&rng, 25) == 0)
				random_fault(i);
			send_record(i, (unsigned)rp_rand_below(&rng, FLOWS),
				(uint32_t)rp_rand_below(&rng, step % 20 ? 200 : 100000));
			poll_node(i);
			wire_move(i, LINK, (uint32_t)rp_rand_below(&rng, 6));
			wire_move(i, FALLBACK, (uint32_t)rp_rand_below(&rng, 6));
		}
		for (int i = 0; i < 4; i++) {
			struct wire *w = &nodes[i / 2].wires[i % 2 ? LINK : FALLBACK];

			w->frozen = w->full = false;
			set_path(i / 2, seed % 2 ? LINK : FALLBACK);
		}
		run(1500 * MS);
		exchange(10);
		assert_int_equal(counters(0)->violations + counters(1)->violations, 0);
		assert_int_equal(finish(NULL), 0);
	}
}

int main(void)
{
#define TEST(name) cmocka_unit_test_teardown(name, finish)
	const struct CMUnitTest tests[] = {
		TEST(nodes_with_different_shards_agree_on_intervals),
		TEST(bytes_wait_for_the_handshake),
		TEST(large_records_cross_both_paths),
		TEST(a_confirmation_waits_for_an_arriving_large_record),
		TEST(small_records_overtake_only_the_large_records_of_other_hashes),
		TEST(a_flood_of_small_records_does_not_starve_a_large_record),
		TEST(a_short_large_record_passes_the_backlogs_of_other_hashes),
		TEST(short_large_records_do_not_starve_a_long_one),
		TEST(small_records_that_ignore_congestion_congest_only_their_hash),
		TEST(bulk_senders_leave_memory_for_the_others),
		TEST(a_buffer_outside_the_region_is_copied),
		TEST(a_frame_of_small_records_refers_to_one_buffer),
		TEST(small_records_are_copied_while_the_region_is_full),
		TEST(lone_records_for_a_frozen_peer_take_at_most_twice_their_size),
		TEST(large_records_leave_only_a_reserve_of_any_window),
		TEST(large_records_use_half_the_window_while_the_path_is_slow),
		TEST(large_records_of_many_hashes_do_not_overflow),
		TEST(credit_limits_bytes_and_frames),
		TEST(a_guest_and_the_other_users_take_turns),
		TEST(a_refused_frame_is_retried),
		TEST(a_lost_link_resets_both_ends),
		TEST(a_one_way_path_makes_the_peer_unreachable),
		TEST(a_restart_with_other_shards_resets_the_peer),
		TEST(a_version_mismatch_makes_the_peer_unreachable),
		TEST(malformed_data_resets_the_stream),
		TEST(the_buffers_of_a_peer_are_bounded),
		TEST(random_faults_cause_no_silent_loss),
	};
	static const uint64_t addresses[REGION_BYTES / RP_BUFFER_DEVICE_PAGE_BYTES + 1];
	static _Alignas(64) uint8_t region[REGION_BYTES];

	if (test_eal_init(128) < 0)
		return 1;
	buffers =
		rp_buffer_pool_create(&(struct rp_buffer_region){region, REGION_BYTES, addresses});
	pool = rte_pktmbuf_pool_create(
		"stream", 16383, 0, 0, RTE_MBUF_DEFAULT_BUF_SIZE, SOCKET_ID_ANY);
	return pool ? cmocka_run_group_tests(tests, NULL, NULL) : 1;
}
