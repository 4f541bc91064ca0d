/* SPDX-License-Identifier: Apache-2.0 */

/* The surroundings of two queue engines and their services. See pair.h. */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <check/queue/check.h>

#include "pair.h"

#define ROUNDS_MAX 1000

struct pair pair;

/* ---- From a service to its engine ---- */

static struct rp_queues *engine_of(struct rp_channel *channel)
{
	return RP_CONTAINER_OF(channel, struct pair_node, channel)->qs;
}

static void follow_up(struct rp_channel *channel, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	rp_queue_submit(engine_of(channel), request, head, rest, pair.now_ns);
}

static int submit(struct rp_channel *channel, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest)
{
	follow_up(channel, request, head, rest);
	return 0;
}

static enum rp_qstatus open_job(struct rp_channel *channel, uint64_t handle,
	const struct rp_queue_job_open *job, struct rp_span key, struct rp_span queue)
{
	return rp_queue_open_job(engine_of(channel), handle, job, key, queue, pair.now_ns);
}

static bool start_job(struct rp_channel *channel, uint64_t handle, const struct rp_job_request *job)
{
	return rp_queue_start_job(engine_of(channel), handle, job, pair.now_ns);
}

static enum rp_job_ending end_job(struct rp_channel *channel, const struct rp_job_end *end)
{
	return rp_queue_end_job(engine_of(channel), end, pair.now_ns);
}

static int subscribe(struct rp_channel *channel, const struct rp_queue_subscription *request)
{
	rp_queue_subscribe(engine_of(channel), request, pair.now_ns);
	return 0;
}

static void unsubscribe(struct rp_channel *channel, uint32_t hash, uint64_t handle,
	enum rp_queue_close how, uint64_t begun_task_event)
{
	rp_queue_unsubscribe(engine_of(channel), handle, how, begun_task_event, pair.now_ns);
}

static void written(struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_written(engine_of(channel), handle, event, pair.now_ns);
}

static void recalled(struct rp_channel *channel, uint32_t hash, uint64_t handle, uint64_t event)
{
	rp_queue_recalled(engine_of(channel), handle, event, pair.now_ns);
}

/* ---- From an engine to its node ---- */

static struct rp_service *service_of(void *node)
{
	return ((struct pair_node *)node)->service;
}

static uint8_t *on_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	struct pair_node *n = ctx;

	if (n->is_cut)
		return NULL;
	RP_ASSERT(n->frame_bytes + bytes <= sizeof(n->frames));
	n->frame_bytes += bytes;
	return n->frames + n->frame_bytes - bytes;
}

static bool on_congested(void *ctx, uint64_t node, uint32_t hash)
{
	return false;
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
	rp_service_callbacks.result(service_of(ctx), token, result);
}

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	return rp_service_callbacks.deliver(service_of(ctx), handle, d) ? RP_QUEUE_WRITTEN : 0;
}

static int on_notice(void *ctx, uint64_t handle, const struct rp_queue_notice *notice)
{
	rp_service_callbacks.notify(service_of(ctx), handle, notice);
	return 0;
}

static void on_recall(void *ctx, uint64_t handle)
{
	rp_service_callbacks.recall(service_of(ctx), handle);
}

static void on_ended(void *ctx, uint64_t handle, enum rp_queue_end reason)
{
	rp_service_callbacks.ended(service_of(ctx), handle, reason);
}

static void on_hold(void *ctx, uint64_t holder, const struct rp_queue_delivery *d)
{
	rp_service_callbacks.hold(service_of(ctx), holder, d);
}

static uint64_t on_submission(void *ctx, uint64_t handle, const struct rp_message *job)
{
	return rp_service_callbacks.submission(service_of(ctx), handle, job);
}

/* Two nodes find a dispatcher by its election and its redirects, and so need no records. */
static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
}

static bool on_records_congested(void *ctx)
{
	return false;
}

/* ---- The nodes ---- */

static void catalog_free(struct rp_catalog *catalog)
{
	if (catalog)
		rp_catalog_fini(catalog);
	free(catalog);
}

void pair_set_policy(const struct rp_queue_policy *policy)
{
	for (struct pair_node *n = pair.nodes; n < pair.nodes + PAIR_NODES; n++) {
		struct rp_catalog *old = n->catalog;

		n->catalog = rp_zalloc(sizeof(*n->catalog));
		rp_catalog_set_policies(n->catalog, policy, policy ? 1 : 0);
		rp_catalog_set_cluster_version(n->catalog, RP_CLUSTER_VERSION_MAX, false);
		rp_queues_set_catalog(n->qs, n->catalog);
		catalog_free(old);
	}
}

static void node_start(struct pair_node *n, uint64_t id)
{
	static const struct rp_queue_ops ops = {.send = on_send,
		.congested = on_congested,
		.result = on_result,
		.deliver = on_deliver,
		.notify = on_notice,
		.recall = on_recall,
		.ended = on_ended,
		.hold = on_hold,
		.submission = on_submission,
		.claimed = on_claimed,
		.released = on_released,
		.records_congested = on_records_congested};
	const struct rp_queues_config config = {.node = id,
		.seed = id,
		.shards = 1,
		.queues_max = 10,
		.consumers_max = 10,
		.dead_after_ns = 3 * RP_NS_PER_S,
		.accept_ns = 5 * RP_NS_PER_S,
		.pin_ns = 30 * RP_NS_PER_S,
		.limits = {1u << 20, 10000, 1u << 30, 1u << 20, 5 * RP_NS_PER_S, 600 * RP_NS_PER_S},
		.budget = &n->budget};

	n->id = id;
	n->frame_bytes = 0;
	n->catalog = NULL;
	n->budget = (struct rp_queue_budget){.limit_bytes = 1u << 30};
	n->channel = (struct rp_channel){.submit = submit,
		.follow_up = follow_up,
		.open_job = open_job,
		.start_job = start_job,
		.end_job = end_job,
		.subscribe = subscribe,
		.unsubscribe = unsubscribe,
		.written = written,
		.recalled = recalled};
	n->qs = rp_queues_create(&config, &ops, n, pair.now_ns);
	n->service = rp_service_create(&(struct rp_service_config){.channel = &n->channel,
		.now_ns = &pair.now_ns,
		.node = id,
		.shards = 1,
		.hash_key = {{id}}});
	rp_queues_set_node(n->qs, id, RP_NODE_ONLINE, pair.now_ns);
}

void pair_set_cut(bool is_cut)
{
	for (unsigned i = 0; i < PAIR_NODES; i++) {
		struct pair_node *n = &pair.nodes[i];
		uint64_t peer = pair.nodes[1 - i].id;

		n->is_cut = is_cut;
		n->frame_bytes = 0;
		rp_queues_set_node(
			n->qs, peer, is_cut ? RP_NODE_DOWN : RP_NODE_ONLINE, pair.now_ns);
		rp_queues_set_reachable(n->qs, peer, !is_cut, pair.now_ns);
	}
}

void pair_start(bool is_fast)
{
	pair.now_ns = RP_NS_PER_S;
	for (unsigned i = 0; i < PAIR_NODES; i++) {
		node_start(&pair.nodes[i], i + 1);
		pair.nodes[i].qs->is_fast_path_off = !is_fast;
	}
	pair_set_policy(NULL);
	pair_set_cut(false);
	pair_settle();
}

void pair_stop(void)
{
	for (struct pair_node *n = pair.nodes; n < pair.nodes + PAIR_NODES; n++) {
		rp_service_disconnect(n->service);
		rp_queues_destroy(n->qs);
		rp_service_destroy(n->service);
		catalog_free(n->catalog);
	}
}

void pair_poll(unsigned node)
{
	struct pair_node *n = &pair.nodes[node];

	for (unsigned round = 0;; round++) {
		RP_ASSERT(round < ROUNDS_MAX);
		rp_queues_poll(n->qs, pair.now_ns);
		rp_service_flush(n->service);
		if (!rp_service_has_work(n->service) &&
			rp_queues_next_deadline(n->qs) > pair.now_ns)
			break;
	}
	rp_queues_assert(n->qs, /* layer= */ NULL, /* pace= */ NULL);
}

void pair_step(unsigned from)
{
	struct pair_node *n = &pair.nodes[from];
	struct rp_span frames = {n->frames, n->frame_bytes};
	int64_t taken = rp_queues_receive(pair.nodes[1 - from].qs, n->id, frames, pair.now_ns);

	RP_ASSERT(taken == (int64_t)frames.length);
	n->frame_bytes = 0;
	pair_poll(1 - from);
}

void pair_settle(void)
{
	pair_poll(0);
	pair_poll(1);
	for (unsigned round = 0; pair.nodes[0].frame_bytes || pair.nodes[1].frame_bytes; round++) {
		RP_ASSERT(round < ROUNDS_MAX);
		pair_step(0);
		pair_step(1);
	}
}

void pair_run(uint64_t for_ns)
{
	uint64_t end_ns = pair.now_ns + for_ns;

	pair_settle();
	while (pair.now_ns < end_ns) {
		uint64_t next_ns = RP_MIN(rp_queues_next_deadline(pair.nodes[0].qs),
			rp_queues_next_deadline(pair.nodes[1].qs));

		pair.now_ns = RP_MIN(next_ns, end_ns);
		pair_settle();
	}
}

void pair_reset(void)
{
	for (unsigned i = 0; i < PAIR_NODES; i++) {
		pair.nodes[i].frame_bytes = 0;
		rp_queues_peer_reset(
			pair.nodes[i].qs, pair.nodes[1 - i].id, 0, UINT32_MAX, pair.now_ns);
	}
}
