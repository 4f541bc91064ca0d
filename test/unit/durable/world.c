/* SPDX-License-Identifier: Apache-2.0 */

/* Connects the engines of cluster.h to their disks and Raft members. See world.h. */

#include <base/util/alloc.h>
#include <check/durable/check.h>
#include <queue/base/directory.h>

#include "world.h"

/* A message on its way to a shard. The engines of cluster.h have no rings. */
struct transit {
	struct rp_list link;
	uint64_t at_ns;
	struct rp_ring_msg m;
};

struct cluster world;
static struct rp_list inboxes[PERSIST_NODES_MAX][CLUSTER_SHARDS];

static uint64_t now(void)
{
	return world.now_ns;
}

static void send_to_shard(unsigned node, unsigned shard, const struct rp_ring_msg *m)
{
	struct shard *s = &world.nodes[node].shards[shard];
	struct transit *t = rp_malloc(sizeof(*t));

	*t = (struct transit){.at_ns = now() + pick(MS / 4), .m = *m};
	rp_list_push_back(&inboxes[node][shard], &t->link);
	s->due_ns = RP_MIN(s->due_ns, t->at_ns);
}

static void send_to_control(unsigned node, unsigned shard, const struct rp_ring_msg *m)
{
	rp_raft_adapter_on_message(&persist.nodes[node].raft_adapter, shard, m, now());
}

/* Delivers the messages that arrive by `until_ns`, in order. Returns the time of the next one. */
static uint64_t deliver(const struct shard *s, uint64_t until_ns)
{
	struct rp_raft_adapter_shard *end = &persist.nodes[s->node->index].disks[s->index].end;
	struct rp_list *inbox = &inboxes[s->node->index][s->index];

	while (!rp_list_empty(inbox)) {
		struct transit *t = rp_list_entry(inbox->next, struct transit, link);

		if (t->at_ns > until_ns)
			return t->at_ns;
		rp_list_remove(&t->link);
		rp_raft_adapter_shard_on_message(end, RP_SHARDS_MAX, &t->m, now());
		free(t);
	}
	return RP_NEVER;
}

static bool is_connected(unsigned node, uint64_t other)
{
	const struct peer *peer = peer_find(world.nodes[node].shards[0].qs, other);

	return peer && peer->reachable;
}

static void on_started(struct shard *s)
{
	rp_list_init(&inboxes[s->node->index][s->index]);
	persist_shard_start(s->node->index, s->index, CLUSTER_SHARDS, s->qs);
	s->due_ns = 0;
}

static uint64_t on_polled(struct shard *s)
{
	uint64_t message_ns = deliver(s, now());
	uint64_t poll_ns = persist_shard_poll(s->node->index, s->index);

	return RP_MIN(message_ns, poll_ns);
}

static void on_crashing(struct shard *s)
{
	persist_shard_crash(s->node->index, s->index);
	/* The closed end discards the messages. */
	deliver(s, RP_NEVER);
}

void world_init(uint64_t seed, unsigned node_count)
{
	static const struct cluster_extension extension = {
		on_started, on_polled, on_crashing, persist_run_members, .check = rp_durable_check};
	static const struct persist_ops ops = {now, send_to_shard, send_to_control, is_connected};

	cluster_init(&world, seed, node_count);
	world.extension = &extension;
	persist_init(seed, node_count, node_id(0), &ops);
}

void world_fini(void)
{
	cluster_fini(&world);
	persist_fini();
}
