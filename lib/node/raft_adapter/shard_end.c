/* SPDX-License-Identifier: Apache-2.0 */

/* Translates between the durable queues of a shard and ring messages. See shard_end.h. */

#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/bytebuf.h>
#include <node/raft_adapter/query.h>
#include <node/raft_adapter/shard_end.h>

/* ---- Requests of the durable queues ---- */

static void send_swap(
	void *ctx, struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct rp_raft_adapter_shard *end = ctx;
	const struct rp_span parts[] = {
		name, {(const uint8_t *)record, record ? sizeof(*record) : 0}};
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_SWAP,
		.name_length = (uint16_t)name.length,
		.bytes = rp_ring_bytes_join(parts, RP_ARRAY_SIZE(parts)),
		.durable_swap.expected_version = expected};

	end->ops->send(end->ctx, &m);
}

static void send_sync(void *ctx, struct rp_span name)
{
	struct rp_raft_adapter_shard *end = ctx;
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_SYNC,
		.name_length = (uint16_t)name.length,
		.bytes = rp_ring_bytes_join(&name, 1)};

	end->ops->send(end->ctx, &m);
}

static void submit_batch(
	void *ctx, enum rp_durable_worker worker, struct rp_durable_io *batch, uint32_t count)
{
	struct rp_raft_adapter_shard *end = ctx;
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DISK_BATCH,
		.disk_batch = {.worker = worker, .count = count, .operations = batch}};

	end->ops->submit(end->ctx, &m);
}

static int perform_batch(void *ctx, struct rp_durable_io *batch, uint32_t count)
{
	struct rp_raft_adapter_shard *end = ctx;

	return end->ops->perform(end->ctx, batch, count);
}

void rp_raft_adapter_shard_open(struct rp_raft_adapter_shard *end, struct rp_queues *qs,
	const struct rp_durable_config *config, const struct rp_raft_adapter_shard_ops *ops,
	void *ctx)
{
	static const struct rp_durable_ops durable_ops = {.swap = send_swap,
		.sync = send_sync,
		.submit = submit_batch,
		.perform = perform_batch};

	*end = (struct rp_raft_adapter_shard){.ops = ops, .ctx = ctx};
	end->durable = rp_durable_create(qs, config, &durable_ops, end);
}

void rp_raft_adapter_shard_close(struct rp_raft_adapter_shard *end)
{
	if (end->durable)
		rp_durable_destroy(end->durable);
	end->durable = NULL;
}

/* ---- Queries ---- */

static struct rp_raft_adapter_query *query_of(struct rp_durable_walk *walk)
{
	return RP_CONTAINER_OF(walk, struct rp_raft_adapter_query, walk);
}

static void add_row(struct rp_raft_adapter_listing *listing, const struct rp_durable_info *info)
{
	struct rp_raft_adapter_row *row;

	if (listing->count == RP_RAFT_ADAPTER_ROWS_MAX) {
		listing->is_truncated = true;
		return;
	}
	if (listing->count == listing->capacity) {
		listing->capacity = RP_MAX(2 * listing->capacity, 1u);
		listing->rows = realloc(listing->rows, listing->capacity * sizeof(*row));
		RP_ASSERT(listing->rows != NULL);
	}
	row = &listing->rows[listing->count++];
	*row = (struct rp_raft_adapter_row){.info = *info};
	memcpy(row->name, info->name.data, info->name.length);
}

static void list_queue(struct rp_durable_walk *walk, struct durable_queue *dq)
{
	struct rp_raft_adapter_query *query = query_of(walk);
	struct rp_durable_info info;

	rp_durable_describe(dq, &info);
	if (rp_span_has_prefix(info.name, rp_span_of(query->name)))
		add_row(&query->listing, &info);
}

static void check_queue(struct rp_durable_walk *walk, struct durable_queue *dq)
{
	rp_durable_add_to_check(dq, &query_of(walk)->check);
}

static void accept_loss(
	struct rp_raft_adapter_shard *end, struct rp_raft_adapter_query *query, uint64_t now_ns)
{
	const struct rp_span name = rp_span_of(query->name);

	query->loss_status = rp_durable_plan_loss(end->durable, name, now_ns, &query->loss);
	if (query->loss_status == 0 && !query->is_dry_run)
		query->loss_status = rp_durable_accept_loss(end->durable, name, now_ns);
}

static void return_query(struct rp_durable_walk *walk)
{
	struct rp_raft_adapter_query *query = query_of(walk);
	const struct rp_ring_msg done = {
		.type = RP_RING_MSG_DURABLE_QUERY_DONE, .durable_query = query};

	query->end->ops->send(query->end->ctx, &done);
}

static void on_query(
	struct rp_raft_adapter_shard *end, struct rp_raft_adapter_query *query, uint64_t now_ns)
{
	struct rp_durable_info info;

	query->end = end;
	if (query->type == RP_RAFT_ADAPTER_ACCEPT_LOSS) {
		accept_loss(end, query, now_ns);
		return_query(&query->walk);
	} else if (query->type == RP_RAFT_ADAPTER_LIST && query->listing.is_exact) {
		if (rp_durable_find(end->durable, rp_span_of(query->name), now_ns, &info))
			add_row(&query->listing, &info);
		return_query(&query->walk);
	} else {
		query->walk.visit = query->type == RP_RAFT_ADAPTER_LIST ? list_queue : check_queue;
		query->walk.done = return_query;
		rp_durable_walk_start(end->durable, &query->walk, now_ns);
	}
}

/* ---- Other messages ---- */

static void send_report(struct rp_raft_adapter_shard *end, uint64_t now_ns)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_REPORT};
	struct rp_durable_stats stats;

	rp_durable_stats(end->durable, now_ns, &stats);
	m.bytes = rp_ring_bytes_join(&(struct rp_span){(const uint8_t *)&stats, sizeof(stats)}, 1);
	m.durable_report = rp_durable_vitals(end->durable, now_ns);
	end->ops->send(end->ctx, &m);
}

static void on_tick(struct rp_raft_adapter_shard *end, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_durable_settings settings;

	RP_ASSERT(m->bytes->length == sizeof(settings));
	memcpy(&settings, m->bytes->data, sizeof(settings));
	rp_durable_configure(end->durable, &settings);
	rp_durable_set_free_bytes(end->durable, m->durable_tick.free_bytes);
	if (m->durable_tick.is_ready && !end->is_ready) {
		end->is_ready = true;
		rp_durable_set_ready(end->durable, now_ns);
	}
	send_report(end, now_ns);
}

static void add_position(void *positions, const struct rp_durable_position *position)
{
	rp_bytebuf_append(positions, position, sizeof(*position));
}

static void on_stop(struct rp_raft_adapter_shard *end)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_DURABLE_STOPPED};
	struct rp_bytebuf positions = {0};
	struct rp_span body;

	rp_durable_stop(end->durable, add_position, &positions);
	body = rp_bytebuf_span(&positions);
	m.bytes = rp_ring_bytes_join(&body, 1);
	rp_bytebuf_free(&positions);
	end->ops->send(end->ctx, &m);
}

static void on_disk_done(
	struct rp_raft_adapter_shard *end, const struct rp_ring_disk_done *done, uint64_t now_ns)
{
	rp_durable_complete(end->durable, done->worker, done->ok, now_ns);
	if (done->worker != RP_DURABLE_READER)
		rp_durable_set_free_bytes(end->durable, done->free_bytes);
}

static void dispatch(
	struct rp_raft_adapter_shard *end, const struct rp_ring_msg *m, uint64_t now_ns)
{
	switch (m->type) {
	case RP_RING_MSG_DURABLE_RECORD:
		rp_durable_set_record(
			end->durable, rp_ring_msg_name(m), rp_ring_msg_body(m), now_ns);
		break;
	case RP_RING_MSG_DURABLE_SYNCED:
		rp_durable_synced(
			end->durable, rp_ring_msg_name(m), m->durable_synced.is_current, now_ns);
		break;
	case RP_RING_MSG_DURABLE_TICK:
		on_tick(end, m, now_ns);
		break;
	case RP_RING_MSG_DURABLE_QUERY:
		on_query(end, m->durable_query, now_ns);
		break;
	case RP_RING_MSG_DURABLE_VOUCH:
		rp_durable_vouch(end->durable, rp_ring_msg_body(m));
		break;
	case RP_RING_MSG_DURABLE_STOP:
		on_stop(end);
		break;
	case RP_RING_MSG_DISK_DONE:
		on_disk_done(end, &m->disk_done, now_ns);
		break;
	case RP_RING_MSG_DISK_FULL:
		rp_durable_set_free_bytes(end->durable, 0);
		break;
	default:
		RP_ASSERT(!"the type is not in RP_RAFT_ADAPTER_SHARD_TYPES");
	}
}

void rp_raft_adapter_shard_on_message(
	void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_raft_adapter_shard *end = ctx;

	if (end->durable)
		dispatch(end, m, now_ns);
	rp_ring_bytes_free(m->bytes);
}
