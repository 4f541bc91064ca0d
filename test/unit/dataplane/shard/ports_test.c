/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests packet redirect and transmission through another shard.
 *
 * Two nodes have three shards each. Shard 0 has the only device queue and shard 2 owns the link, so
 * every packet of the link crosses a ring in both directions. The rings are emulated with arrays.
 */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <cmocka.h>

#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <base/util/mbuf.h>
#include <base/util/rand.h>
#include <dataplane/shard/datapath.h>

#include "fixture.h"
#include "../../../eal.h"

#define SHARDS 3
#define LINK_SHARD 2
#define RING 512
#define MS RP_NS_PER_MS

struct node;

struct shard {
	struct node *node;
	unsigned index;
	struct rp_datapath *datapath;
	struct rp_ring_msg ring[RING];
	uint8_t from[RING];
	unsigned head, tail;
};

struct node {
	unsigned index;
	struct rp_place *place;
	struct shard shard[SHARDS];
	struct rte_mempool *pool;
};

static struct node nodes[2];
static struct rp_rand chance;
static unsigned lose_percent; /* The chance that a ring between shards refuses a message. */
static uint64_t now = 1000 * RP_NS_PER_S;

static int post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	struct shard *s = ctx, *target;

	if (to == RP_DATAPATH_CONTROL) {
		rp_ring_msg_free(m);
		return 0;
	}
	target = &s->node->shard[to];
	if ((rp_ring_msg_send_flags(m->type) & RP_RING_CLASS_MASK) == RP_RING_NORMAL &&
		(target->tail - target->head == RING || rp_rand_below(&chance, 100) < lose_percent))
		return -ENOBUFS;
	assert_true(target->tail - target->head < RING);
	target->from[target->tail % RING] = (uint8_t)s->index;
	target->ring[target->tail++ % RING] = *m;
	return 0;
}

static void draw(void *ctx, void *out, size_t length)
{
	for (uint8_t *p = out; length > 0; length--)
		*p++ = (uint8_t)rp_rand_u64(&chance);
}

static const struct rp_datapath_ops ops = {.post = post, .random = draw};

static void tcp_config(struct node *n, struct rp_tcp_config *t)
{
	*t = (struct rp_tcp_config){
		.net = {.iface = {.mac = {2, 0, 0, 0, 0, (uint8_t)(n->index + 1)},
				.mtu = 1500,
				.addresses = {{.ip = RP_IP4(10, 0, 0, (uint8_t)(n->index + 1)),
					.prefix_length = 24}}},
			.header_pool = n->pool},
		.connections_max = 16,
		.segments_max = 1024,
		.rto_min_ns = 5 * MS,
		.secret = {(uint8_t)n->index},
	};
}

static void shard_new(struct node *n, unsigned index)
{
	const struct rp_datapath_config small = small_datapath_config(n->pool, 64);
	struct rp_datapath_config c = {
		.shard = index,
		.shards = SHARDS,
		.link_shard = LINK_SHARD,
		.link_shards = 1u << LINK_SHARD,
		.port_count = 1,
		.ports_foreign = index != 0,
		.place = {n->place},
		.stack_shards = (1u << SHARDS) - 1,
		.listen_port = 7400,
		.links = {.node = n->index + 1,
			.boot = n->index + 5,
			.per_peer = 1,
			.heartbeat_ns = 500 * MS,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.handshake_grace_ns = 10 * RP_NS_PER_S,
			.peer_queue_frames = 1024,
			.peers_max = 4,
			.handshakes_max = 4,
			.pool = n->pool},
		.streams = small.streams,
		.queue = small.queue,
	};
	struct shard *s = &n->shard[index];

	c.queue.node = n->index + 1;
	tcp_config(n, &c.tcp[0]);
	*s = (struct shard){.node = n, .index = index};
	s->datapath = rp_datapath_create(&c, &ops, s, now);
	assert_non_null(s->datapath);
}

static void node_new(unsigned index)
{
	struct node *n = &nodes[index];
	uint8_t table[8];
	char name[32];
	static unsigned serial;

	snprintf(name, sizeof(name), "ports%u", serial++);
	*n = (struct node){.index = index};
	n->pool = rte_pktmbuf_pool_create_by_ops(
		name, 8191, 0, 0, RTE_PKTMBUF_HEADROOM + 2048, SOCKET_ID_ANY, "ring_mp_mc");
	assert_non_null(n->pool);
	n->place = malloc(sizeof(*n->place));
	memset(table, LINK_SHARD, sizeof(table));
	assert_int_equal(rp_place_init(n->place, rp_place_key_default, table, sizeof(table)), 0);
	for (unsigned i = 0; i < SHARDS; i++)
		shard_new(n, i);
}

static void add_peer(struct node *n)
{
	const struct rp_port_endpoint address = {
		.endpoint = {
			.family = 4, .port = 7400, .addr = {10, 0, 0, (uint8_t)(2 - n->index)}}};
	struct rp_ring_msg m = rp_ring_msg_set_peer(
		&(struct rp_ring_set_peer){.node = 2 - n->index}, &address, 1, "");

	rp_datapath_on_message(n->shard[LINK_SHARD].datapath, RP_DATAPATH_CONTROL, &m, now);
}

/* Runs one loop iteration of a shard, and copies its frames to shard 0 of the other node. */
static void iterate(struct shard *s)
{
	struct rte_mbuf *out[32];
	unsigned n;

	while (s->head != s->tail) {
		struct rp_ring_msg m = s->ring[s->head % RING];

		rp_datapath_on_message(s->datapath, s->from[s->head++ % RING], &m, now);
	}
	rp_datapath_poll(s->datapath, now);
	if (s->index != 0)
		return; /* Only shard 0 has a device queue. */
	while ((n = rp_datapath_tx(s->datapath, 0, out, 32)) > 0) {
		struct node *peer = &nodes[1 - s->node->index];

		for (unsigned i = 0; i < n; i++) {
			struct rte_mbuf *copy = rte_pktmbuf_copy(out[i], peer->pool, 0, UINT32_MAX);

			rte_pktmbuf_free(out[i]);
			rp_datapath_rx(peer->shard[0].datapath, 0, &copy, 1, now);
		}
	}
}

static void run(uint64_t ns)
{
	for (uint64_t until = now + ns; now < until; now += MS / 10)
		for (unsigned n = 0; n < 2; n++)
			for (unsigned s = 0; s < SHARDS; s++)
				iterate(&nodes[n].shard[s]);
}

/* Destroys both nodes and checks that every mbuf has returned to its pool. */
static void nodes_free(void)
{
	for (unsigned i = 0; i < 2; i++) {
		struct node *n = &nodes[i];

		for (unsigned s = 0; s < SHARDS; s++) {
			struct shard *k = &n->shard[s];

			for (; k->head != k->tail; k->head++)
				rp_ring_msg_free(&k->ring[k->head % RING]);
			rp_datapath_destroy(k->datapath);
		}
		free(n->place);
		assert_int_equal(rte_mempool_avail_count(n->pool), 8191);
		rte_mempool_free(n->pool);
	}
}

static void snapshot(struct shard *s, struct rp_datapath_snapshot *snap)
{
	*snap = (struct rp_datapath_snapshot){0};
	rp_datapath_snapshot(s->datapath, snap, now);
}

static void link_works_on_a_shard_without_a_port_queue(void **state)
{
	struct rp_datapath_snapshot snap;

	chance.state = 7;
	lose_percent = 0;
	node_new(0);
	node_new(1);
	add_peer(&nodes[0]);
	add_peer(&nodes[1]);
	run(3000 * MS);
	for (unsigned i = 0; i < 2; i++) {
		snapshot(&nodes[i].shard[LINK_SHARD], &snap);
		assert_int_equal(snap.links_up, 1);
		snapshot(&nodes[i].shard[0], &snap);
		assert_true(snap.datapath.packets_redirected > 8);
		assert_int_equal(snap.tcp.rx_segments, 0);
		assert_int_equal(snap.tcp.redirected_out, snap.datapath.packets_redirected);
		snapshot(&nodes[i].shard[LINK_SHARD], &snap);
		assert_true(snap.datapath.packets_out > 8);
		assert_int_equal(snap.tcp.redirected_in, snap.tcp.rx_segments);
		assert_int_equal(snap.tcp_usage.connections, 1);
	}
	nodes_free();
}

/* The link comes up although the rings refuse a fifth of the messages. */
static void full_rings_leak_no_mbufs(void **state)
{
	struct rp_datapath_snapshot snap;

	chance.state = 9;
	lose_percent = 20;
	node_new(0);
	node_new(1);
	add_peer(&nodes[0]);
	add_peer(&nodes[1]);
	run(5000 * MS);
	for (unsigned i = 0; i < 2; i++) {
		snapshot(&nodes[i].shard[LINK_SHARD], &snap);
		assert_int_equal(snap.links_up, 1);
		snapshot(&nodes[i].shard[0], &snap);
		assert_true(snap.datapath.packets_dropped > 0);
	}
	nodes_free();
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(link_works_on_a_shard_without_a_port_queue),
		cmocka_unit_test(full_rings_leak_no_mbufs),
	};

	if (test_eal_init(128) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
