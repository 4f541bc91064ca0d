/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A simulated node. This file configures the real queue proxy and datapaths, and implements
 * their callbacks. A ring message or gRPC call becomes a delayed event.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>
#include <rte_mempool.h>

#include <base/util/assert.h>
#include <base/util/list.h>
#include <base/util/mbuf.h>
#include <model/policy.h>

#include "sim_priv.h"

/* The capacity of an emulated control ring, and the part that new work may not use. */
#define RING_SLOTS 1024
#define RING_RESERVE 512

uint64_t sim_node_id(unsigned node)
{
	return 1000 + node;
}

struct rp_queue_proxy_limits sim_limits(const struct sim *s)
{
	return (struct rp_queue_proxy_limits){
		.message_bytes = s->options.message_bytes_max,
		.queue_depth = 65536,
		.queue_bytes = 256 << 20,
		/*
		 * Written chunks count as message memory, so they get the daemon's default share.
		 */
		.replay_bytes = (s->options.memory_bytes ?: 256u << 20) / 16,
		.resume_ns = 2 * RP_NS_PER_S,
		.idle_ns = s->options.idle_ns ?: 600 * RP_NS_PER_S,
		.grpc_fallback = s->options.grpc_fallback,
	};
}

void sim_apply_zone_rules(struct sim_node *n)
{
	static const char *const queues[] = {"/q/"};
	const struct rp_policy_config config = {.zone = {queues, 1}};
	bool any = false;

	for (unsigned i = 0; i < n->sim->options.nodes; i++)
		any |= n->isolated[i];
	rp_queue_proxy_policy_changed(n->control, any ? rp_policy_create(&config) : NULL);
	sim_wake_control(n, n->sim->now_ns);
}

/* ---- rings ---- */

/* Returns true for the messages that a ring refuses first when it fills up. */
static bool is_new_work(enum rp_ring_msg_type type)
{
	return (rp_ring_msg_send_flags(type) & RP_RING_CLASS_MASK) == RP_RING_NORMAL;
}

static int shard_post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	struct shard_ctx *c = ctx;
	struct sim_node *n = c->node;
	bool reserve = !is_new_work(m->type);

	if (to == RP_DATAPATH_CONTROL) {
		if (!reserve && n->to_control[c->shard] >= RING_SLOTS - RING_RESERVE)
			return -EAGAIN;
		n->to_control[c->shard]++;
	} else {
		if (n->options.shard_ring_slots &&
			n->between_shards[c->shard][to] >= n->options.shard_ring_slots)
			return -ENOBUFS;
		n->between_shards[c->shard][to]++;
		n->sim->shard_messages++;
	}
	sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns + RING_NS,
				     .type = EVENT_RING,
				     .node = n->index,
				     .shard = to,
				     .from = c->shard,
				     .m = *m});
	return 0;
}

void sim_random_bytes(struct sim *s, void *out, size_t length)
{
	uint8_t *p = out;

	for (size_t i = 0; i < length; i++)
		p[i] = (uint8_t)rp_rand_u64(&s->rand);
}

static void shard_random(void *ctx, void *out, size_t length)
{
	struct shard_ctx *c = ctx;

	sim_random_bytes(c->node->sim, out, length);
}

static const struct rp_datapath_ops datapath_ops = {.post = shard_post, .random = shard_random};

static uint32_t control_tokens(void *ctx, unsigned shard, enum rp_ring_msg_type type)
{
	struct sim_node *n = ctx;
	uint32_t slots = is_new_work(type) ? RING_SLOTS - RING_RESERVE : RING_SLOTS;

	return n->to_shard[shard] < slots ? slots - n->to_shard[shard] : 0;
}

static int control_post(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	struct sim_node *n = ctx;

	if (control_tokens(n, shard, m->type) == 0) {
		sim_wake_control(n, n->sim->now_ns + RING_NS);
		return -EAGAIN;
	}
	n->to_shard[shard]++;
	sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns + RING_NS,
				     .type = EVENT_RING,
				     .node = n->index,
				     .shard = shard,
				     .from = RP_DATAPATH_CONTROL,
				     .m = *m});
	return 0;
}

/* ---- gRPC calls between nodes ---- */

static unsigned node_of_peer(const struct sim_node *n, rp_repl_peer_id peer)
{
	for (unsigned i = 0; i < n->sim->options.nodes; i++)
		if (i != n->index && n->peers[i] == peer)
			return i;
	return n->index;
}

static void control_dial(void *ctx, rp_repl_peer_id peer, const char *address)
{
	struct sim_node *n = ctx;

	sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns + n->sim->options.call_delay_ns,
				     .type = EVENT_DIALED,
				     .node = n->index,
				     .peer = node_of_peer(n, peer)});
}

static void control_hangup(void *ctx, rp_repl_peer_id peer)
{
	struct sim_node *n = ctx;

	n->peer_open[node_of_peer(n, peer)] = false;
}

/*
 * Returns when a request or response arrives. On a cut path, sets *failed and returns the timeout.
 */
static uint64_t call_at(const struct sim_node *from, unsigned to, bool *failed)
{
	const struct sim *s = from->sim;

	if (!s->calls_cut_from[from->index][to])
		return s->now_ns + s->options.call_delay_ns + from->slow_ns + s->nodes[to].slow_ns;
	*failed = true;
	return s->now_ns + CALL_TIMEOUT_NS;
}

static uint8_t *copy_bytes(struct rp_span s)
{
	uint8_t *p = malloc(s.length + 1);

	RP_ASSERT(p != NULL);
	if (s.length > 0)
		memcpy(p, s.data, s.length);
	return p;
}

static void request(
	struct sim_node *n, unsigned peer, int kind, struct rp_span bytes, uint64_t token)
{
	bool failed = false;
	uint64_t at_ns = call_at(n, peer, &failed);
	uint8_t *copy;

	if (failed) {
		sim_schedule(n->sim, (struct event){.at_ns = at_ns,
					     .type = EVENT_RESPONSE,
					     .node = n->index,
					     .kind = kind,
					     .token = token,
					     .failed = true,
					     .bytes = copy_bytes((struct rp_span){0})});
		return;
	}
	at_ns += sim_serialize(n, &n->calls_sent_ns, bytes.length);
	copy = copy_bytes(bytes);
	if (kind < 0 && n->sim->hooks.tamper)
		n->sim->hooks.tamper(copy, bytes.length);
	sim_schedule(n->sim, (struct event){.at_ns = at_ns,
				     .type = EVENT_REQUEST,
				     .node = peer,
				     .peer = n->index,
				     .kind = kind,
				     .token = token,
				     .bytes = copy,
				     .length = bytes.length});
}

void sim_call_respond(struct sim_node *n, unsigned caller, int kind, struct rp_span bytes,
	uint64_t token, bool failed)
{
	uint64_t at_ns = call_at(n, caller, &failed);

	sim_schedule(n->sim, (struct event){.at_ns = at_ns,
				     .type = EVENT_RESPONSE,
				     .node = caller,
				     .kind = kind,
				     .token = token,
				     .failed = failed,
				     .bytes = copy_bytes(bytes),
				     .length = bytes.length});
}

static int control_peer_call(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind,
	struct rp_span bytes, uint64_t token)
{
	struct sim_node *n = ctx;
	unsigned to = node_of_peer(n, peer);

	if (!n->peer_open[to])
		return -ENOTCONN;
	request(n, to, (int)kind, bytes, token);
	return 0;
}

static bool control_eligible(void *ctx, uint64_t node, struct rp_span key)
{
	const struct sim_node *n = ctx;
	unsigned to = sim_index_of(node);

	return to >= n->sim->options.nodes || !n->isolated[to] || key.length < 3 ||
	       memcmp(key.data, "/q/", 3) != 0;
}

static bool control_same_zone(void *ctx, uint64_t node)
{
	const struct sim_node *n = ctx;
	unsigned to = sim_index_of(node);

	return to < n->sim->options.nodes && !n->isolated[to];
}

static int control_unary_call(void *ctx, uint64_t node, struct rp_span frame, uint64_t token)
{
	struct sim_node *n = ctx;
	unsigned to = sim_index_of(node);

	if (node != n->sim->nodes[to].id || !n->peer_open[to])
		return -ENOTCONN;
	request(n, to, -1, frame, token);
	return 0;
}

static void control_unary_answer(void *ctx, uint64_t token, bool failed)
{
	struct sim_node *n = ctx;
	struct rp_list *l;

	rp_list_foreach (l, &n->fallback_calls) {
		struct fallback_call *w = rp_list_entry(l, struct fallback_call, node);

		if (w->id != token)
			continue;
		sim_call_respond(n, w->caller, -1, (struct rp_span){0}, w->token, failed);
		rp_list_unlink(&w->node);
		free(w);
		return;
	}
	RP_ASSERT(!"an answer to a call that nobody made");
}

/* ---- events of the queue proxy ---- */

static void control_write_done(void *ctx, uint64_t token)
{
}

static void control_ready(void *ctx, bool alone)
{
	struct sim_node *n = ctx;

	if (n->sim->options.verbose)
		printf("%" PRIu64 " us: node %u ready%s\n", n->sim->now_ns / 1000, n->index,
			alone ? " alone" : "");
	if (n->sim->hooks.ready)
		n->sim->hooks.ready(n->sim->hooks.ctx, n->index, alone);
}

static void control_stopped(void *ctx, unsigned shard, uint32_t phase)
{
	struct sim_node *n = ctx;

	if (phase == n->stop_phase && ++n->shards_stopped == n->options.shards)
		sim_schedule(n->sim, (struct event){.at_ns = n->sim->now_ns,
					     .type = EVENT_STOP,
					     .node = n->index,
					     .token = phase});
}

static const struct rp_queue_proxy_ops control_ops = {
	.tokens = control_tokens,
	.post = control_post,
	.peer_call = control_peer_call,
	.dial = control_dial,
	.hangup = control_hangup,
	.eligible = control_eligible,
	.same_zone = control_same_zone,
	.fallback_call = control_unary_call,
	.fallback_respond = control_unary_answer,
	.write_done = control_write_done,
	.ready = control_ready,
	.stopped = control_stopped,
};

/* ---- creation ---- */

/* Returns the pool that an earlier simulation has left, or a new pool. Creating a pool is slow. */
static struct rte_mempool *pool_get(const char *what, unsigned node, unsigned count, unsigned room)
{
	char name[32];
	struct rte_mempool *p;

	snprintf(name, sizeof(name), "sim_%s_%u", what, node);
	p = rte_mempool_lookup(name);
	if (p && p->size == count)
		return p;
	rte_mempool_free(p);
	p = rte_pktmbuf_pool_create(
		name, count, 0, 0, (uint16_t)(room + RTE_PKTMBUF_HEADROOM), SOCKET_ID_ANY);
	RP_ASSERT(p != NULL);
	return p;
}

static struct rp_endpoint address_of(const struct sim_node *n, uint8_t port)
{
	uint8_t host = (uint8_t)(n->index + 1);

	if (n->options.one_subnet)
		return (struct rp_endpoint){4, 7400, {10, 0, 0, (uint8_t)(host + 100 * port)}};
	return (struct rp_endpoint){4, 7400, {10, 0, port, host}};
}

static uint8_t links_of(const struct sim_options *o)
{
	return (uint8_t)(o->links_auto ? o->shards : RP_MAX(o->links, 1u));
}

static void tcp_config(struct sim_node *n, uint8_t port, struct rp_tcp_config *t)
{
	const struct rp_endpoint address = address_of(n, port);

	*t = (struct rp_tcp_config){
		.net = {.iface = {.mac = {2, 0, 0, 0, port, (uint8_t)(n->index + 1)},
				.mtu = 1500,
				.addresses = {{.ip = rp_ip_from4(address.addr),
					.prefix_length = 24}}},
			.header_pool = n->frame_pool,
			.control_pool = n->frame_pool,
			.payload_pool = n->queue_pool,
			.seed = rp_rand_u64(&n->sim->rand)},
		.connections_max = 64,
		.segments_max = 16384,
		.pmtu_blackhole = n->sim->options.ports > 1,
		.rto_min_ns = 5 * RP_NS_PER_MS,
		.ack_delay_max_ns = RP_NS_PER_MS,
		.seed = rp_rand_u64(&n->sim->rand),
	};
	for (unsigned i = 0; i < sizeof(t->secret); i++)
		t->secret[i] = (uint8_t)rp_rand_u64(&n->sim->rand);
}

/* Returns the bit mask of the shards that have a TCP stack and may own links. */
static uint32_t stack_shards(const struct sim_options *o)
{
	if (o->stacks != SIM_STACKS_ONE)
		return (1u << o->shards) - 1;
	return o->shards > 1 ? 2 : 1;
}

unsigned sim_link_shard(const struct sim_options *o)
{
	return o->shards > 1 ? 1 : 0;
}

/* Returns a shard's pool for large messages. The region is small, so that the heap is used too. */
static struct rp_buffer_pool *buffers_of(struct sim_node *n, unsigned shard)
{
	static const uint64_t addresses[1];
	const size_t bytes = 256u << 10;

	if (!n->buffers[shard]) {
		/* The alignment makes the frames independent of the region's address. */
		n->regions[shard] = aligned_alloc(bytes, bytes);
		RP_ASSERT(n->regions[shard] != NULL);
		n->buffers[shard] = rp_buffer_pool_create(
			&(struct rp_buffer_region){n->regions[shard], bytes, addresses});
	}
	return n->buffers[shard];
}

static void shard_new(struct sim_node *n, unsigned shard)
{
	static const uint8_t secret[32] = "thirty-two bytes of a secret...";
	const struct sim_options *o = &n->options;
	uint64_t boot = 77 + n->index + 100 * n->incarnation;
	struct rp_datapath_config c = {
		.shard = shard,
		.shards = o->shards,
		.link_shard = o->shards > 1 ? 1 : 0,
		.link_shards = stack_shards(o),
		.stack_shards = stack_shards(o),
		.place = {&n->place, &n->place},
		.listen_port = 7400,
		.links = {.node = n->id,
			.boot = boot,
			.cluster_uuid = "a cluster's uuid",
			.per_peer = links_of(o),
			.per_peer_auto = o->links_auto,
			.secret = secret,
			.secret_length = sizeof(secret),
			.heartbeat_ns = 500 * RP_NS_PER_MS,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.handshake_grace_ns = 10 * RP_NS_PER_S,
			.peers_max = SIM_NODES_MAX,
			.handshakes_max = 64,
			.pool = n->frame_pool},
		/* A small window makes the streams wait for credit. */
		.streams = {.window_bytes = RP_DELIVER_WINDOW_BYTES_MIN,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.pool = n->queue_pool},
		.fallback_disabled = !o->grpc_fallback,
		.queue = {.node = n->id,
			.seed = rp_rand_u64(&n->sim->rand),
			.queues_max = 4096,
			.consumers_max = 1024,
			.dead_after_ns = 3 * RP_NS_PER_S,
			.accept_ns = 5 * RP_NS_PER_S,
			.pin_ns = 30 * RP_NS_PER_S,
			.work_max = o->work_max,
			.limits = {.value_bytes_max = n->limits.message_bytes,
				.depth_max = n->limits.queue_depth,
				.bytes_max = n->limits.queue_bytes,
				.replay_bytes = n->limits.replay_bytes / o->shards,
				.resume_ns = n->limits.resume_ns,
				.idle_ns = n->limits.idle_ns},
			.budget = &n->budget,
			.users = &n->users,
			.buffers = buffers_of(n, shard)},
	};

	c.port_count = c.link_shards >> shard & 1 ? o->ports : 0;
	for (uint8_t port = 0; port < c.port_count; port++) {
		if (o->stacks == SIM_STACKS_REDIRECT && shard != c.link_shard) {
			c.ports_foreign |= 1u << port;
			c.queue_shard[port] = (uint8_t)c.link_shard;
		}
		tcp_config(n, port, &c.tcp[port]);
	}
	n->sim->shard_ctx[n->index][shard] = (struct shard_ctx){n, shard};
	n->shards[shard].wake_ns = RP_NEVER;
	n->shards[shard].datapath = rp_datapath_create(
		&c, &datapath_ops, &n->sim->shard_ctx[n->index][shard], n->sim->now_ns);
	RP_ASSERT(n->shards[shard].datapath != NULL);
	rp_datapath_set_wall_offset(
		n->shards[shard].datapath, ((int64_t)WALL_US + n->skew_us) * 1000);
	if (n->sim->hooks.shard_started)
		n->sim->hooks.shard_started(
			n->index, shard, o->shards, rp_datapath_queues(n->shards[shard].datapath));
	sim_wake_shard(n, shard, n->sim->now_ns);
}

static void add_quota(struct sim_node *n)
{
	char error[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *d = rp_definition_parse(
		rp_span_of(n->options.quota_key), rp_span_of(n->options.quota_value), error);

	RP_ASSERT(d != NULL);
	rp_catalog_put(&n->catalog, d);
}

void sim_node_new(struct sim *s, unsigned index)
{
	struct sim_node *n = &s->nodes[index];
	unsigned buffers = s->options.buffers ? s->options.buffers : 16383;
	struct rp_queue_proxy_config c = {
		.transport_tcp = true,
		.kv = {.initial_revision = 1},
		.cluster_uuid = "a cluster's uuid",
	};

	n->options = s->options;
	if (s->options.mixed_shards)
		n->options.shards = (s->options.shards - 1 + index) % SIM_SHARDS_MAX + 1;
	n->options.ports = s->options.single_port >> index & 1 ? 1 : RP_MAX(s->options.ports, 1u);
	c.shards = n->options.shards;
	n->stop_phase = RP_RING_STOP_NONE;
	n->frozen_until_ns = 0;
	n->budget = (struct rp_queue_budget){.limit_bytes = s->options.memory_bytes ?: 512u << 20};
	if (s->options.tight_nodes >> index & 1)
		n->budget.limit_bytes = s->options.tight_memory_bytes;
	n->control_wake_ns = RP_NEVER;
	rp_list_init(&n->fallback_calls);
	n->limits = sim_limits(s);
	if (!n->queue_pool) {
		n->queue_pool = pool_get("queue", index, buffers, 2048);
		n->frame_pool = pool_get("frame", index, 2 * buffers + 1, 640);
	}
	rp_impair_init(&n->impair, &s->options.network, rp_rand_u64(&s->rand));
	c.self = (struct rp_node_record){.node = n->id,
		.boot = 77 + index + 100 * n->incarnation,
		.per_peer = links_of(&n->options),
		.per_peer_auto = s->options.links_auto,
		.shards = n->options.shards,
		.tcp_count = n->options.ports};
	for (uint8_t port = 0; port < n->options.ports; port++)
		c.self.tcp[port] = (struct rp_port_endpoint){address_of(n, port), port};
	memcpy(c.self.rss_key, rp_place_key_default, sizeof(c.self.rss_key));
	c.self.rss_table_size = 64;
	c.self.rss_shards = stack_shards(&n->options);
	RP_ASSERT(rp_place_init_spread(
			  &n->place, rp_place_key_default, 64, stack_shards(&n->options)) == 0);
	c.pool = n->queue_pool;
	c.repl.seed = rp_rand_u64(&s->rand);
	n->control = rp_queue_proxy_create(&c, &control_ops, n);
	RP_ASSERT(n->control != NULL);
	rp_catalog_set_policies(&n->catalog, n->options.policies, n->options.policy_count);
	rp_catalog_set_cluster_version(
		&n->catalog, RP_CLUSTER_VERSION_MAX, n->options.has_automatic_queues);
	if (n->options.quota_key)
		add_quota(n);
	rp_catalog_feed_init(&n->feed, &(struct rp_catalog_feed_config){.queue_proxy = n->control,
					       .catalog = &n->catalog,
					       .shard_count = n->options.shards});
	for (unsigned i = 0; i < n->options.shards; i++)
		shard_new(n, i);
	sim_clients_start(n);
}

void sim_peer_add(struct sim_node *n, unsigned other)
{
	char address[64];

	snprintf(address, sizeof(address), "http://10.0.0.%u:2379", other + 1);
	n->peers[other] = rp_queue_proxy_peer_add(n->control, address, sim_now_of(n));
}

void sim_node_start(struct sim_node *n)
{
	for (unsigned p = 0; p < n->sim->options.nodes; p++) {
		n->peers[p] = RP_REPL_NO_PEER;
		n->peer_open[p] = false;
		if (p != n->index && n->sim->nodes[p].id != 0)
			sim_peer_add(n, p);
	}
	rp_queue_proxy_start(n->control, sim_now_of(n));
	rp_catalog_feed_publish(&n->feed, sim_now_of(n));
	sim_apply_zone_rules(n);
	sim_wake_control(n, n->sim->now_ns);
}

void sim_node_free(struct sim_node *n)
{
	struct rp_list *l;

	while ((l = rp_list_pop_front(&n->fallback_calls))) {
		struct fallback_call *w = rp_list_entry(l, struct fallback_call, node);

		sim_call_respond(n, w->caller, -1, (struct rp_span){0}, w->token, true);
		free(w);
	}
	/*
	 * This is the daemon's order: the durable queues, the queue proxy, and then the datapaths.
	 */
	for (unsigned k = 0; n->sim->hooks.shard_crashing && k < n->options.shards; k++)
		n->sim->hooks.shard_crashing(n->index, k);
	rp_queue_proxy_destroy(n->control);
	for (unsigned k = 0; k < n->options.shards; k++)
		rp_datapath_destroy(n->shards[k].datapath);
	rp_catalog_feed_fini(&n->feed);
	rp_catalog_fini(&n->catalog);
	RP_ASSERT(n->budget.used_bytes == 0);
	memset(n->between_shards, 0, sizeof(n->between_shards));
	memset(n->to_shard, 0, sizeof(n->to_shard));
	memset(n->to_control, 0, sizeof(n->to_control));
}
