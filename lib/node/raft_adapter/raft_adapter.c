/* SPDX-License-Identifier: Apache-2.0 */

/* The control thread's end of the Raft adapter to the durable queues. See raft_adapter.h. */

#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <durable/placement/intent.h>
#include <model/restore_key.h>
#include <node/raft_adapter/raft_adapter.h>

#define TICK_NS RP_NS_PER_S

static void send_to_shard(
	struct rp_raft_adapter *adapter, unsigned shard, const struct rp_ring_msg *m)
{
	adapter->config.ops->send(adapter->config.ctx, shard, m);
}

static unsigned shard_of(const struct rp_raft_adapter *adapter, struct rp_span queue)
{
	return rp_hash_pick(rp_queue_hash(queue.data, queue.length), adapter->config.shard_count);
}

/* Returns true once the shards may use their copies, which needs current records and a clock. */
static bool may_use_copies(const struct rp_raft_adapter *adapter)
{
	const struct rp_raft_adapter_ops *ops = adapter->config.ops;

	if (ops->awaits_clock && ops->awaits_clock(adapter->config.ctx))
		return false;
	return rp_raft_status(adapter->config.raft)->ready;
}

/* ---- Records and swaps ---- */

static void send_changed_records(struct rp_raft_adapter *adapter)
{
	for (;;) {
		struct rp_durable_mail *changed = rp_durable_registry_next(&adapter->registry);
		struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_RECORD};

		if (!changed)
			return;
		m.name_length = (uint16_t)changed->name.length;
		m.bytes = rp_ring_bytes_join((struct rp_span[]){changed->name, changed->record}, 2);
		send_to_shard(adapter, shard_of(adapter, changed->name), &m);
		free(changed);
	}
}

static void propose_swap(struct rp_raft_adapter *adapter, const struct rp_ring_msg *m)
{
	const struct rp_span body = rp_ring_msg_body(m);
	const struct rp_durable_record *record = body.length > 0 ? (const void *)body.data : NULL;
	struct rp_durable_mail *swap =
		rp_durable_swap_mail(rp_ring_msg_name(m), m->durable_swap.expected_version, record);

	rp_durable_registry_propose(&adapter->registry, swap, adapter->config.ops->swap_done);
	free(swap);
	adapter->config.ops->wake_raft(adapter->config.ctx);
}

/* ---- Syncs ---- */

struct sync {
	struct rp_list link;
	uint16_t name_bytes;
	uint8_t name[];
};

static void sync_add(struct rp_raft_adapter *adapter, struct rp_span name)
{
	struct sync *sync = rp_malloc(sizeof(*sync) + name.length);

	sync->name_bytes = (uint16_t)name.length;
	rp_span_write(sync->name, name);
	rp_list_push_back(&adapter->syncs.later, &sync->link);
	adapter->config.ops->wake(adapter->config.ctx);
}

static void on_barrier(void *ctx, const struct rp_raft_result *result)
{
	struct rp_raft_adapter *adapter = ctx;

	if (!adapter->config.raft)
		return;
	adapter->syncs.barrier =
		result->error == RP_RAFT_OK ? RP_BARRIER_PASSED : RP_BARRIER_FAILED;
	adapter->config.ops->wake(adapter->config.ctx);
}

static void syncs_answer(struct rp_raft_adapter *adapter, bool is_current)
{
	while (!rp_list_empty(&adapter->syncs.covered)) {
		struct rp_list *link = rp_list_pop_front(&adapter->syncs.covered);
		struct sync *sync = rp_list_entry(link, struct sync, link);
		const struct rp_span name = {sync->name, sync->name_bytes};
		const struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_SYNCED,
			.name_length = sync->name_bytes,
			.bytes = rp_ring_bytes_join(&name, 1),
			.durable_synced.is_current = is_current};

		send_to_shard(adapter, shard_of(adapter, name), &m);
		free(sync);
	}
}

/* Answers the syncs whose barrier has ended, and begins the next. The changed records go first. */
static void syncs_run(struct rp_raft_adapter *adapter)
{
	bool is_current;

	if (adapter->syncs.barrier == RP_BARRIER_OPEN)
		return;
	syncs_answer(adapter, adapter->syncs.barrier == RP_BARRIER_PASSED);
	adapter->syncs.barrier = RP_BARRIER_NONE;
	if (rp_list_empty(&adapter->syncs.later))
		return;
	rp_list_splice_back(&adapter->syncs.covered, &adapter->syncs.later);
	is_current = rp_raft_barrier(adapter->config.raft, on_barrier, adapter);
	if (is_current) {
		syncs_answer(adapter, is_current);
		return;
	}
	adapter->syncs.barrier = RP_BARRIER_OPEN;
	adapter->config.ops->wake_raft(adapter->config.ctx);
}

static void syncs_free(struct rp_raft_adapter *adapter)
{
	rp_list_splice_back(&adapter->syncs.covered, &adapter->syncs.later);
	while (!rp_list_empty(&adapter->syncs.covered)) {
		struct rp_list *link = rp_list_pop_front(&adapter->syncs.covered);

		free(rp_list_entry(link, struct sync, link));
	}
}

/* ---- Ticks ---- */

/* Runs the placement, and describes the cluster and the options for the shards. */
static void prepare_settings(struct rp_raft_adapter *adapter,
	const struct rp_raft_adapter_inputs *inputs, struct rp_durable_settings *settings,
	uint64_t now_ns)
{
	/* The shards compare settings together with their padding. */
	memset(settings, 0, sizeof(*settings));
	settings->queues_max = inputs->queues_max;
	settings->reserve_bytes = inputs->reserve_bytes;
	settings->refill_bytes_per_s = inputs->refill_bytes_per_s;
	settings->wall_offset_ns = inputs->wall_offset_ns;
	settings->has_stop_positions = adapter->positions.state != RP_POSITIONS_WITHDRAWN;
	rp_placement_tick(&adapter->placement, &inputs->placement, settings, now_ns);
	adapter->config.ops->wake_raft(adapter->config.ctx);
}

static void send_ticks(struct rp_raft_adapter *adapter, uint64_t now_ns)
{
	const struct rp_raft_adapter_inputs inputs =
		adapter->config.ops->inputs(adapter->config.ctx);
	struct rp_durable_settings settings;
	const struct rp_span body = {(const uint8_t *)&settings, sizeof(settings)};
	struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_TICK};

	adapter->tick_ns = now_ns + TICK_NS;
	adapter->tick_count++;
	adapter->was_ready = may_use_copies(adapter);
	prepare_settings(adapter, &inputs, &settings, now_ns);
	m.durable_tick.free_bytes = inputs.free_bytes;
	m.durable_tick.is_ready = adapter->was_ready;
	for (unsigned shard = 0; shard < adapter->config.shard_count; shard++) {
		struct rp_raft_adapter_shard_view *view = &adapter->shards[shard];

		/* Each tick has the whole state, so a stalled shard needs only a later tick. */
		view->has_missed_tick = view->open_ticks == RP_RING_DURABLE_TICKS_MAX;
		if (view->has_missed_tick)
			continue;
		view->open_ticks++;
		m.bytes = rp_ring_bytes_join(&body, 1);
		send_to_shard(adapter, shard, &m);
	}
}

static void tick_soon(struct rp_raft_adapter *adapter)
{
	adapter->tick_ns = 0;
	adapter->config.ops->wake(adapter->config.ctx);
}

static void on_report(struct rp_raft_adapter *adapter, unsigned shard, const struct rp_ring_msg *m)
{
	struct rp_raft_adapter_shard_view *view = &adapter->shards[shard];
	struct rp_durable_stats stats;

	RP_ASSERT(view->open_ticks > 0 && m->bytes->length == sizeof(stats));
	view->open_ticks--;
	memcpy(&stats, m->bytes->data, sizeof(stats));
#define X(name, help) adapter->stats.name += stats.name - view->stats.name;
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
	view->stats = stats;
	rp_placement_add_vitals(&adapter->placement, &m->durable_report, adapter->stats.log_bytes);
	if (view->open_ticks > 0)
		return;
	/* The shard has the state from before its stall, which may lack a stop intent. */
	if (view->has_missed_tick)
		tick_soon(adapter);
	else
		adapter->answered_tick = adapter->tick_count;
}

bool rp_raft_adapter_has_ticked(const struct rp_raft_adapter *adapter)
{
	return adapter->tick_ns != RP_NEVER;
}

uint64_t rp_raft_adapter_measure_space(struct rp_raft_adapter *adapter)
{
	if (rp_raft_adapter_has_ticked(adapter))
		tick_soon(adapter);
	return adapter->tick_count + 1;
}

bool rp_raft_adapter_has_measured(const struct rp_raft_adapter *adapter, uint64_t number)
{
	return adapter->answered_tick >= number;
}

static bool is_tick_due(const struct rp_raft_adapter *adapter, uint64_t now_ns)
{
	const struct rp_raft_status *status = rp_raft_status(adapter->config.raft);

	/* The shards must learn of these two steps before the node's clients do. */
	if (may_use_copies(adapter) && !adapter->was_ready)
		return true;
	if ((status->restored || status->ready) && !rp_raft_adapter_has_ticked(adapter))
		return true;
	return now_ns >= adapter->tick_ns;
}

/* ---- Stop positions ---- */

/* Sends each shard a message with a copy of `body`. */
static void send_to_all(
	struct rp_raft_adapter *adapter, enum rp_ring_msg_type type, struct rp_span body)
{
	for (unsigned shard = 0; shard < adapter->config.shard_count; shard++) {
		const struct rp_ring_msg m = {.type = type, .bytes = rp_ring_bytes_join(&body, 1)};

		send_to_shard(adapter, shard, &m);
	}
}

static void read_positions(struct rp_raft_adapter *adapter)
{
	struct rp_bytebuf found = {0};

	rp_stop_positions_read(&adapter->positions, &found);
	if (rp_bytebuf_used(&found) > 0)
		send_to_all(adapter, RP_RING_MSG_DURABLE_VOUCH, rp_bytebuf_span(&found));
	rp_bytebuf_free(&found);
}

/* Takes the next steps with the stop positions. Returns the time of the next call, or RP_NEVER. */
static uint64_t run_positions(struct rp_raft_adapter *adapter, uint64_t now_ns)
{
	struct rp_stop_positions *positions = &adapter->positions;
	const enum rp_stop_positions_state old_state = positions->state;
	const uint64_t old_propose_ns = positions->propose_ns;
	bool is_ready = may_use_copies(adapter);
	uint64_t next_ns;

	if (positions->state == RP_POSITIONS_UNREAD && is_ready && !adapter->is_stopping)
		read_positions(adapter);
	next_ns = rp_stop_positions_run(positions, now_ns);
	if (positions->propose_ns != old_propose_ns)
		adapter->config.ops->wake_raft(adapter->config.ctx);
	if (positions->state != RP_POSITIONS_WITHDRAWN)
		return next_ns;
	if (adapter->is_stopping) {
		rp_stop_positions_collect(positions, adapter->config.shard_count);
		send_to_all(adapter, RP_RING_MSG_DURABLE_STOP, (struct rp_span){0});
	} else if (old_state != RP_POSITIONS_WITHDRAWN) {
		/* The shards wait for this news. */
		adapter->tick_ns = 0;
	}
	return next_ns;
}

void rp_raft_adapter_stop(struct rp_raft_adapter *adapter)
{
	adapter->is_stopping = true;
	adapter->config.ops->wake(adapter->config.ctx);
}

bool rp_raft_adapter_is_storing_positions(const struct rp_raft_adapter *adapter)
{
	if (!adapter->is_stopping || adapter->positions.state == RP_POSITIONS_UNREAD)
		return false;
	return adapter->positions.state != RP_POSITIONS_STORED;
}

/* ---- Following the store ---- */

uint64_t rp_raft_adapter_run(struct rp_raft_adapter *adapter, uint64_t now_ns)
{
	uint64_t positions_ns;

	send_changed_records(adapter);
	syncs_run(adapter);
	positions_ns = run_positions(adapter, now_ns);
	if (is_tick_due(adapter, now_ns))
		send_ticks(adapter, now_ns);
	return RP_MIN(adapter->tick_ns, positions_ns);
}

static bool is_key_of_positions(struct rp_span key)
{
	const size_t prefix_bytes = sizeof(RP_DURABLE_POSITIONS_PREFIX) - 1;

	return key.length > prefix_bytes &&
	       memcmp(key.data, RP_DURABLE_POSITIONS_PREFIX, prefix_bytes) == 0;
}

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	/* The key begins with a zero byte, so the key is not a C string. */
	const struct rp_span intents_key = {
		(const uint8_t *)RP_STOP_INTENTS_KEY, sizeof(RP_STOP_INTENTS_KEY) - 1};
	struct rp_raft_adapter *adapter = ctx;
	struct rp_span key;

	/* Each of these keys is the only change of its transaction. */
	if (!adapter->was_ready || count != 1)
		return;
	key = rp_kv_version_key(events[0].kv);
	/*
	 * A node can exit within milliseconds of recording its intent to stop. The shards must know
	 * the intent by then, or they replace the node's copies as after a crash.
	 */
	if (rp_span_equal(key, intents_key))
		tick_soon(adapter);
	else if (is_key_of_positions(key))
		adapter->config.ops->wake(adapter->config.ctx);
	/* A restore has a higher limit on queues. */
	if (rp_span_is(key, RP_RESTORE_KEY))
		tick_soon(adapter);
}

/* ---- Queries ---- */

static void send_query(
	struct rp_raft_adapter *adapter, unsigned shard, struct rp_raft_adapter_query *query)
{
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_QUERY, .durable_query = query};

	send_changed_records(adapter);
	send_to_shard(adapter, shard, &m);
}

static bool visits_all_shards(const struct rp_raft_adapter_query *query)
{
	return query->type != RP_RAFT_ADAPTER_ACCEPT_LOSS;
}

void rp_raft_adapter_query_start(
	struct rp_raft_adapter *adapter, struct rp_raft_adapter_query *query)
{
	unsigned first = visits_all_shards(query) ? 0 : shard_of(adapter, rp_span_of(query->name));

	send_query(adapter, first, query);
}

/* A query that went directly to the next shard could overtake the records for that shard. */
static void on_query_done(
	struct rp_raft_adapter *adapter, unsigned shard, struct rp_raft_adapter_query *query)
{
	if (visits_all_shards(query) && shard + 1 < adapter->config.shard_count)
		send_query(adapter, shard + 1, query);
	else
		query->done(query);
}

/* ---- Messages and life cycle ---- */

static void dispatch_from_shard(
	struct rp_raft_adapter *adapter, unsigned shard, const struct rp_ring_msg *m)
{
	RP_ASSERT(shard < adapter->config.shard_count);
	switch (m->type) {
	case RP_RING_MSG_DURABLE_SWAP:
		propose_swap(adapter, m);
		break;
	case RP_RING_MSG_DURABLE_SYNC:
		sync_add(adapter, rp_ring_msg_name(m));
		break;
	case RP_RING_MSG_DURABLE_REPORT:
		on_report(adapter, shard, m);
		break;
	case RP_RING_MSG_DURABLE_QUERY_DONE:
		on_query_done(adapter, shard, m->durable_query);
		break;
	case RP_RING_MSG_DURABLE_STOPPED:
		rp_stop_positions_add(&adapter->positions, rp_ring_msg_body(m));
		adapter->config.ops->wake(adapter->config.ctx);
		break;
	default:
		RP_ASSERT(!"the type is not in RP_RAFT_ADAPTER_CONTROL_TYPES");
	}
}

void rp_raft_adapter_on_message(
	void *ctx, unsigned shard, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_raft_adapter *adapter = ctx;

	if (adapter->config.raft)
		dispatch_from_shard(adapter, shard, m);
	rp_ring_bytes_free(m->bytes);
}

void rp_raft_adapter_open(
	struct rp_raft_adapter *adapter, const struct rp_raft_adapter_config *config)
{
	memset(adapter, 0, sizeof(*adapter));
	adapter->config = *config;
	adapter->tick_ns = RP_NEVER;
	rp_list_init(&adapter->syncs.covered);
	rp_list_init(&adapter->syncs.later);
	rp_durable_registry_init(&adapter->registry, config->raft, config->ops->wake, config->ctx);
	rp_placement_init(&adapter->placement, &adapter->registry, config->node,
		&config->ops->placement, config->ctx);
	rp_stop_positions_init(&adapter->positions, &adapter->registry, config->node);
	adapter->hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = adapter};
	rp_kv_hook_add(rp_raft_machine(config->raft)->kv, &adapter->hook);
}

void rp_raft_adapter_close(struct rp_raft_adapter *adapter)
{
	rp_kv_hook_remove(rp_raft_machine(adapter->config.raft)->kv, &adapter->hook);
	syncs_free(adapter);
	rp_stop_positions_fini(&adapter->positions);
	rp_durable_registry_fini(&adapter->registry);
	adapter->config.raft = NULL;
}
