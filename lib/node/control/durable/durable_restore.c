/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Space and Admin.Place, with which `ringpostctl restore` puts empty queues on the nodes that
 * have space for their messages. Admin.Place writes the same moves as the placement controller.
 */

#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/rand.h>
#include <node/admin/method.h>
#include <node/control/durable/durable_priv.h>

/* Keeps the random version of a record above 1. The version 0 means that no record exists. */
#define VERSION_NONZERO_BIT 2

/* A set of nodes. */
struct nodes {
	const uint64_t *ids;
	size_t count;
};

static bool nodes_have(struct nodes nodes, uint64_t node)
{
	for (size_t i = 0; i < nodes.count; i++) {
		if (nodes.ids[i] == node)
			return true;
	}
	return false;
}

/* Returns a node of `nodes` that is neither in `others` nor `except`, or 0. */
static uint64_t nodes_find_other(struct nodes nodes, struct nodes others, uint64_t except)
{
	for (size_t i = 0; i < nodes.count; i++) {
		if (nodes.ids[i] != except && !nodes_have(others, nodes.ids[i]))
			return nodes.ids[i];
	}
	return 0;
}

/* ---- Admin.Space ---- */

static bool takes_copies(const struct control_durable *d)
{
	struct rp_durable_settings settings;

	rp_durable_registry_nodes(&d->raft_adapter.registry, &settings);
	return nodes_have(
		(struct nodes){settings.nodes, settings.node_count}, d->env->config.self.node);
}

static void on_space(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__SpaceRequest *q = ringpost__v1__space_request__unpack(NULL, length, data);
	Ringpost__V1__SpaceReply r = RINGPOST__V1__SPACE_REPLY__INIT;
	struct control_durable *d = ctx;
	const struct rp_placement *placement = &d->raft_adapter.placement;
	const struct rp_durable_space space = placement->space;

	if (admin_reject_malformed(call, q))
		return;
	r.takes_copies = d->is_running && takes_copies(d);
	if (r.takes_copies) {
		uint64_t startup_bytes = rp_durable_files_first_use_bytes(d->files);

		/*
		 * The periodic measurement may precede the last writes or removals of the caller.
		 */
		r.measurement = q->measurement ?: rp_raft_adapter_measure_space(&d->raft_adapter);
		r.measured = rp_raft_adapter_has_measured(&d->raft_adapter, r.measurement);
		r.memory_bytes = space.total.memory_bytes;
		r.free_memory_bytes = space.free.memory_bytes;
		r.disk_bytes = space.total.disk_bytes;
		r.free_disk_bytes =
			space.free.disk_bytes - RP_MIN(space.free.disk_bytes, startup_bytes);
		r.rack = placement->report.rack;
		r.queues_max = d->env->conf->queues.durable_max;
	}
	admin_reply(call, &r.base);
	ringpost__v1__space_request__free_unpacked(q, NULL);
}

/* ---- Admin.Place ---- */

/* Returns the next move from the copy set `present` towards `wanted`, or a zeroed move. */
static struct rp_durable_move next_move(
	uint64_t dispatcher, struct nodes present, struct nodes wanted)
{
	uint64_t newcomer = nodes_find_other(wanted, present, /* except= */ 0);
	uint64_t surplus_follower = nodes_find_other(present, wanted, dispatcher);

	if (newcomer != 0 && surplus_follower != 0)
		return (struct rp_durable_move){surplus_follower, newcomer};
	if (dispatcher == wanted.ids[0])
		return (struct rp_durable_move){0};
	/* A single copy moves together with its dispatcher. */
	if (nodes_have(present, wanted.ids[0]) || present.count == 1)
		return (struct rp_durable_move){dispatcher, wanted.ids[0]};
	/* The queue has fewer copies than the caller expects, and all of them are wanted. */
	if (nodes_have(wanted, dispatcher))
		return (struct rp_durable_move){0};
	/* The dispatcher's copy can leave only after a follower has become the dispatcher. */
	return (struct rp_durable_move){
		dispatcher, nodes_find_other(present, (struct nodes){0}, dispatcher)};
}

/* Proposes the next move of a queue. Returns true if no move is left. */
static bool place(struct control_durable *d, struct rp_span name, struct rp_durable_record record,
	struct nodes present, struct nodes wanted)
{
	size_t copies = RP_MIN(wanted.count, (size_t)record.storage.copies);
	uint64_t expected = record.version;
	struct rp_durable_mail *swap;

	/* The dispatcher is still carrying out a move, or adding or dropping a copy. */
	if (record.move.to != 0 || record.count != copies)
		return false;
	record.move = next_move(record.dispatcher, present, wanted);
	if (record.move.to == 0)
		return true;
	/* Raft stores at most one successor of a version, so the old version can be the seed. */
	record.version = rp_rand_u64(&(struct rp_rand){expected}) | VERSION_NONZERO_BIT;
	swap = rp_durable_swap_mail(name, expected, &record);
	rp_durable_registry_propose(&d->raft_adapter.registry, swap, /* done= */ NULL);
	free(swap);
	control_raft_kick(d->env->member);
	return false;
}

static void on_place(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	const struct control_durable *d = ctx;
	Ringpost__V1__PlaceRequest *q = ringpost__v1__place_request__unpack(NULL, length, data);
	Ringpost__V1__PlaceReply r = RINGPOST__V1__PLACE_REPLY__INIT;
	uint64_t present[RP_DURABLE_COPIES_MAX];
	struct rp_durable_record record;
	struct rp_span name;

	if (admin_reject_malformed(call, q))
		return;
	name = (struct rp_span){q->queue.data, q->queue.len};
	r.placed = true;
	r.nodes = present;
	if (d->is_running && rp_durable_record_find(d->env->raft->kv, name, &record)) {
		for (; r.n_nodes < record.count; r.n_nodes++)
			present[r.n_nodes] = record.copy_set[r.n_nodes].node;
		if (q->n_nodes > 0)
			r.placed = place(ctx, name, record, (struct nodes){present, r.n_nodes},
				(struct nodes){q->nodes, q->n_nodes});
	}
	admin_reply(call, &r.base);
	ringpost__v1__place_request__free_unpacked(q, NULL);
}

int control_durable_restore_register(struct control_durable *d, struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Space", {.on_message = on_space}},
		{"Place", {.on_message = on_place}},
	};

	return admin_add_methods_for(admin, methods, RP_ARRAY_SIZE(methods), d);
}
