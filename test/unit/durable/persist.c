/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The disks of simulated nodes, and the hosts of both ends of their Raft adapters. See persist.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/replica/record.h>
#include <queue/backlog/backlog.h>
#include <queue/base/frame.h>

#include "persist.h"

#define ELECTION_MS 1000
#define RESERVE_BYTES (1u << 20)

struct persist persist;
struct persist_totals persist_totals;

static struct rp_span span_of_text(const char *s)
{
	return (struct rp_span){(const uint8_t *)s, strlen(s)};
}

static unsigned index_of(const struct member *n)
{
	return (unsigned)(n - harness.nodes);
}

static struct persist_disk *disk_of(unsigned node, struct rp_span queue)
{
	struct persist_node *n = &persist.nodes[node];

	return &n->disks[rp_hash_pick(rp_queue_hash(queue.data, queue.length), n->shards)];
}

/* ---- Disks ---- */

static void lose_writes(struct persist_disk *disk, enum rp_durable_worker worker)
{
	const struct sim_disk before = disk->files;

	sim_disk_lose_writes(&disk->files, worker, &harness.rand);
	persist_totals.lost_writes += disk->files.lost_writes - before.lost_writes;
	persist_totals.torn_writes += disk->files.torn_writes - before.torn_writes;
	persist_totals.undone_deletions += disk->files.undone_deletions - before.undone_deletions;
}

/* Performs the open batch of a worker. An interrupted batch stops at any operation. */
static void perform(struct persist_disk *disk, enum rp_durable_worker worker, bool is_interrupted)
{
	struct persist_batch *b = &disk->batches[worker];

	if (b->ios)
		sim_disk_perform(&disk->files, worker, b->ios,
			is_interrupted ? (uint32_t)pick(b->count + 1) : b->count);
	b->ios = NULL;
}

static void on_submit(void *ctx, const struct rp_ring_msg *m)
{
	const struct rp_ring_disk_batch *batch = &m->disk_batch;
	struct persist_disk *disk = ctx;

	RP_ASSERT(!disk->batches[batch->worker].ios && batch->operations);
	disk->batches[batch->worker] = (struct persist_batch){batch->operations, batch->count,
		persist.ops->now() + 1 + pick(persist.nodes[disk->node].disk_latency_ns)};
}

static int on_perform(void *ctx, struct rp_durable_io *batch, uint32_t count)
{
	struct persist_disk *disk = ctx;

	if (disk->durable)
		persist.recovery_bytes_max =
			RP_MAX(persist.recovery_bytes_max, disk->durable->qs->allocator.used_bytes);
	for (struct rp_durable_io *io = batch; io < batch + count; io++) {
		if (io->action != RP_DURABLE_READ && io->action != RP_DURABLE_READ_UNCACHED) {
			if (disk->recovery_steps == 0)
				return -EIO;
			disk->recovery_steps--;
		}
		sim_disk_perform(&disk->files, RP_DURABLE_QUEUE_WRITER, io, 1);
	}
	return 0;
}

bool persist_is_busy(unsigned node, enum rp_durable_worker worker)
{
	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++) {
		if (persist.nodes[node].disks[i].batches[worker].ios)
			return true;
	}
	return false;
}

static bool is_in_step(const struct persist_disk *disk, enum persist_step step)
{
	const struct persist_batch *b = &disk->batches[RP_DURABLE_QUEUE_WRITER];
	const struct checkpoint *k = &disk->durable->store.checkpoint;
	bool deletes = b->ios && b->ios->action >= RP_DURABLE_REMOVE;

	if (step == PERSIST_STORING)
		return b->ios && !deletes;
	if (step == PERSIST_COMMITTING)
		return k->state == CHECKPOINT_COMMITTING && !deletes;
	if (step == PERSIST_DELETING)
		return deletes;
	return k->compacted != NULL;
}

bool persist_is_in_step(unsigned node, enum persist_step step)
{
	for (const struct persist_disk *disk = persist.nodes[node].disks;
		disk < persist.nodes[node].disks + PERSIST_SHARDS_MAX && disk->durable; disk++) {
		if (is_in_step(disk, step))
			return true;
	}
	return false;
}

struct sim_disk *persist_files(unsigned node, const char *queue)
{
	return &disk_of(node, span_of_text(queue))->files;
}

uint64_t persist_disk_bytes(unsigned node)
{
	uint64_t bytes = 0;

	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++)
		bytes += sim_disk_bytes(&persist.nodes[node].disks[i].files);
	return bytes;
}

static uint64_t free_bytes_of(unsigned node)
{
	uint64_t used = persist.capacity_bytes ? persist_disk_bytes(node) : 0;

	RP_ASSERT(used <= persist.capacity_bytes);
	return harness.nodes[node].disk_full ? 0 : (persist.capacity_bytes ?: UINT64_MAX) - used;
}

static void complete_io(struct persist_disk *disk, uint64_t now_ns)
{
	for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++) {
		bool fails = disk->fail_next_write && worker != RP_DURABLE_READER;
		struct rp_ring_msg m;

		if (!disk->batches[worker].ios || now_ns < disk->batches[worker].done_ns)
			continue;
		perform(disk, worker, fails);
		if (fails) {
			disk->fail_next_write = false;
			disk->has_failed = true;
			persist_totals.failed_writes++;
			lose_writes(disk, worker);
		}
		m = (struct rp_ring_msg){.type = RP_RING_MSG_DISK_DONE,
			.disk_done = {worker, !fails, free_bytes_of(disk->node)}};
		rp_raft_adapter_shard_on_message(&disk->end, RP_SHARDS_MAX, &m, now_ns);
	}
}

void persist_wipe(unsigned node)
{
	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++)
		sim_disk_wipe(&persist.nodes[node].disks[i].files);
}

void persist_save_image(unsigned node)
{
	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++)
		sim_disk_copy(&persist.image[i], &persist.nodes[node].disks[i].files);
}

void persist_restore_image(unsigned node)
{
	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++) {
		sim_disk_copy(&persist.nodes[node].disks[i].files, &persist.image[i]);
		sim_disk_wipe(&persist.image[i]);
	}
}

/* Returns false for a byte of the log that the head does not vouch for. */
static bool is_covered(const struct sim_disk *disk, const struct sim_file *f, uint64_t offset)
{
	const struct sim_file *h = sim_disk_last(disk, RP_DURABLE_HEAD);
	const struct log_head *head = h ? head_check((struct rp_span){h->data, h->length}) : NULL;

	return f->id.kind != RP_DURABLE_LOG ||
	       (head && (f->id.number < head->last_file ||
				(f->id.number == head->last_file && offset < head->synced_bytes)));
}

bool persist_flip_bit(unsigned node, bool detectable)
{
	uint64_t at = pick(persist_disk_bytes(node));

	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++) {
		struct sim_disk *disk = &persist.nodes[node].disks[i].files;
		size_t file = 0;

		for (; file < disk->count && at >= disk->files[file].length; file++)
			at -= disk->files[file].length;
		if (file == disk->count)
			continue;
		if (detectable && !is_covered(disk, &disk->files[file], at))
			break;
		disk->files[file].data[at] ^= (uint8_t)(1u << pick(8));
		return true;
	}
	return false;
}

/* Returns a random data file or index of a node, or NULL. */
static struct sim_file *pick_queue_file(unsigned node, struct sim_disk **owner)
{
	enum rp_durable_file_kind kind = pick(2) ? RP_DURABLE_DATA : RP_DURABLE_INDEX;
	struct sim_file *chosen = NULL;
	uint64_t seen = 0;

	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++) {
		struct sim_disk *disk = &persist.nodes[node].disks[i].files;

		for (size_t k = 0; k < disk->count; k++) {
			if (disk->files[k].id.kind != kind || disk->files[k].length == 0 ||
				pick(++seen) != 0)
				continue;
			chosen = &disk->files[k];
			*owner = disk;
		}
	}
	return chosen;
}

bool persist_flip_queue_bit(unsigned node)
{
	struct sim_disk *disk;
	struct sim_file *f = pick_queue_file(node, &disk);

	if (f) {
		uint64_t bit = pick(8 * f->length);

		f->data[bit / 8] ^= (uint8_t)(1u << bit % 8);
	}
	return f != NULL;
}

bool persist_delete_queue_file(unsigned node)
{
	struct sim_disk *disk;
	struct sim_file *f = pick_queue_file(node, &disk);

	if (f)
		sim_disk_remove(disk, f->id);
	return f != NULL;
}

static struct copy *copy_of(unsigned node, const char *queue)
{
	struct rp_durable *d = persist_durable(node, queue);
	struct rp_hmap_node *n =
		d ? rp_hmap_find(&d->store.copies_by_uid, persist_record(queue)->uid) : NULL;

	return n ? RP_CONTAINER_OF(n, struct copy, by_uid) : NULL;
}

static bool is_in_file(const struct segment *s)
{
	return s->block && s->block->file && s->block->state != BLOCK_WRITING;
}

/*
 * Returns the record of an item whose segment is in a file, or NULL if the file lacks the record.
 */
static uint8_t *record_in_file(const struct sim_disk *disk, const struct log_ref *r)
{
	const struct sim_file *f = sim_disk_find(disk, r->segment->block->file->id);

	return f && record_offset(r) + RECORD_HEADER_BYTES + log_size(r, 1) <= f->length
		       ? f->data + record_offset(r)
		       : NULL;
}

bool persist_damage_message(unsigned node, const char *queue, uint64_t id)
{
	struct copy *copy = copy_of(node, queue);
	uint8_t *record;
	struct log_ref r;
	uint64_t bit;

	if (!copy || !log_find(copy->logs[SPACE_MESSAGES], id, &r) || !is_in_file(r.segment) ||
		!(record = record_in_file(persist_files(node, queue), &r)))
		return false;
	bit = pick(8 * (RECORD_HEADER_BYTES + log_size(&r, 1)));
	record[bit / 8] ^= (uint8_t)(1u << bit % 8);
	return true;
}

static bool items_are_intact(const struct sim_disk *disk, const struct copy *copy, enum space space)
{
	const struct log *log = copy->logs[space];

	for (uint32_t i = 0; i < log->count; i++) {
		for (struct log_ref r = {log->segments[i]};
			is_in_file(r.segment) && r.index < r.segment->count; r.index++) {
			const uint8_t *record = record_in_file(disk, &r);
			uint32_t crc;

			if (log_desc(&r)->state == DESC_SETTLED)
				continue;
			if (!record)
				return false;
			crc = record_checksum(copy->by_uid.key, space, log_id(&r), NULL,
				(struct rp_span){record + RECORD_HEADER_BYTES, log_size(&r, 1)});
			if (memcmp(record, &crc, sizeof(crc)) != 0)
				return false;
		}
	}
	return true;
}

static bool index_is_intact(const struct sim_disk *disk, const struct copy *copy)
{
	const struct sim_file *f =
		sim_disk_find(disk, copy_file(copy, RP_DURABLE_INDEX, copy->index.number));

	return copy->index.number == 0 ||
	       (f && f->length >= copy->index.bytes &&
		       checksum_add(0, (struct rp_span){f->data, copy->index.bytes}) ==
			       copy->index.crc);
}

bool persist_is_intact(unsigned node)
{
	for (const struct persist_disk *disk = persist.nodes[node].disks;
		disk < persist.nodes[node].disks + PERSIST_SHARDS_MAX && disk->durable; disk++) {
		struct rp_list *n;

		rp_list_foreach (n, &disk->durable->store.copies) {
			const struct copy *copy = rp_list_entry(n, struct copy, link);

			if (copy->missing > 0 || !index_is_intact(&disk->files, copy) ||
				!items_are_intact(&disk->files, copy, SPACE_MESSAGES) ||
				!items_are_intact(&disk->files, copy, SPACE_KEYS))
				return false;
		}
	}
	return true;
}

void persist_zero_tails(unsigned node, size_t bytes)
{
	for (unsigned i = 0; i < PERSIST_SHARDS_MAX; i++) {
		struct sim_file *f =
			sim_disk_last(&persist.nodes[node].disks[i].files, RP_DURABLE_LOG);

		if (f)
			memset(f->data + f->length - RP_MIN(bytes, f->length), 0,
				RP_MIN(bytes, f->length));
	}
}

/* ---- The agreed records ---- */

static struct persist_record *record_of(struct rp_span name)
{
	struct persist_record *r = persist.records;

	while (r->name[0] && !rp_span_equal(span_of_text(r->name), name))
		RP_ASSERT(++r < persist.records + PERSIST_RECORDS_MAX);
	if (!r->name[0])
		snprintf(r->name, sizeof(r->name), "%.*s", (int)name.length, name.data);
	return r;
}

const struct rp_durable_record *persist_record(const char *queue)
{
	return &record_of(span_of_text(queue))->record;
}

unsigned persist_dispatcher(const char *queue)
{
	const struct member *n = member_find(persist_record(queue)->dispatcher);

	return n ? index_of(n) : PERSIST_NODES_MAX;
}

bool persist_is_member(const char *queue, unsigned node)
{
	return record_has(persist_record(queue), harness.nodes[node].id, 0);
}

static void agree(const struct rp_durable_mail *m)
{
	struct persist_record *r = record_of(m->name);
	const struct rp_durable_record old = r->record;

	r->record = (struct rp_durable_record){0};
	rp_span_write((uint8_t *)&r->record, m->record);
	if (r->record.move.to && !old.move.to) {
		persist_totals.dispatcher_moves += r->record.move.from == old.dispatcher;
		persist_totals.copy_moves += r->record.move.from != old.dispatcher;
	}
	if (persist.ops->record_changed && r->record.version != old.version)
		persist.ops->record_changed(r->name, &old);
}

/* A member that starts can apply a deletion before its registry exists. */
static void agree_on_deletions(const struct member *n)
{
	for (const struct persist_record *r = persist.records; r->name[0]; r++) {
		struct rp_durable_mail *m = rp_durable_swap_mail(span_of_text(r->name), 0, NULL);
		const struct rp_span key = {
			m->key, sizeof(RP_DURABLE_KEY_PREFIX) - 1 + m->name.length};
		struct rp_kv_record stored;

		if (!rp_kv_record_get(rp_raft_machine(n->raft)->kv, key, &stored) || stored.deleted)
			agree(m);
		free(m);
	}
}

unsigned persist_copies_having(const char *queue, uint64_t id)
{
	const struct rp_durable_record *r = persist_record(queue);
	unsigned mask = 0;

	for (unsigned i = 0; i < r->count; i++) {
		const struct member *member = member_find(r->copy_set[i].node);
		const struct copy *copy = member ? copy_of(index_of(member), queue) : NULL;
		struct log_ref ref;

		if (copy && copy->incarnation == r->copy_set[i].incarnation &&
			log_find(copy->logs[SPACE_MESSAGES], id, &ref))
			mask |= 1u << index_of(member);
	}
	return mask;
}

unsigned persist_copies_differ(const char *queue, uint64_t id, bool expected)
{
	const struct rp_durable_record *r = persist_record(queue);
	bool needs_files = r->storage.durability == RP_QUEUE_DISK;
	unsigned having = persist_copies_having(queue, id);
	unsigned mask = 0;

	for (unsigned i = 0; i < r->count; i++) {
		const struct member *member = member_find(r->copy_set[i].node);
		const struct copy *copy = member ? copy_of(index_of(member), queue) : NULL;

		if (!copy || copy->incarnation != r->copy_set[i].incarnation)
			continue;
		if ((bool)(having & 1u << index_of(member)) != expected)
			mask |= 1u << index_of(member);
		/* After a failed write, the files may lack whatever the copy has in memory. */
		if (needs_files && disk_of(index_of(member), span_of_text(queue))->has_failed)
			mask |= 1u << index_of(member);
	}
	return mask;
}

bool persist_visit_keys(
	unsigned node, const char *queue, void (*visit)(void *ctx, struct rp_span key), void *ctx)
{
	const struct copy *copy = copy_of(node, queue);
	struct log_ref ref;

	if (!copy || !record_has(persist_record(queue), harness.nodes[node].id, copy->incarnation))
		return false;
	for (bool has_next = log_seek(copy->logs[SPACE_MESSAGES], 0, &ref); has_next;
		has_next = log_next(copy->logs[SPACE_MESSAGES], &ref)) {
		if (log_desc(&ref)->state != DESC_SETTLED)
			visit(ctx, log_summary(&ref).key);
	}
	return true;
}

/* ---- The control thread's end of the Raft adapter ---- */

static unsigned node_of(const struct persist_node *control)
{
	return (unsigned)(control - persist.nodes);
}

void persist_wake_member(unsigned node)
{
	uint64_t at_ns = persist.ops->now() + pick(MS / 4);
	struct member *n = &harness.nodes[node];

	n->run_ns = RP_MIN(n->run_ns, at_ns);
	if (persist.ops->wake_members)
		persist.ops->wake_members(at_ns);
}

/* The Raft adapter runs after each run of the member. */
static void wake_control(void *control)
{
	persist_wake_member(node_of(control));
}

static void send_to_shard(void *control, unsigned shard, const struct rp_ring_msg *m)
{
	persist.ops->send_to_shard(node_of(control), shard, m);
}

/* The clock of a simulated node is never wrong. */
static int64_t wall_offset_of(const struct persist_node *control)
{
	const struct rp_durable *durable = control->disks[0].end.durable;

	return durable ? durable->qs->wall_offset_ns : 0;
}

static struct rp_raft_adapter_inputs inputs_of(void *ctx)
{
	const struct persist_node *control = ctx;

	return (struct rp_raft_adapter_inputs){
		.placement = {control->rack ?: "", "", persist.rebalance_ns, persist.stop_wait_ns},
		.queues_max = persist.queues_max * control->shards,
		.reserve_bytes = persist.capacity_bytes / 4 ?: RESERVE_BYTES,
		.refill_bytes_per_s = persist.refill_bytes_per_s,
		.free_bytes = free_bytes_of(node_of(control)),
		.wall_offset_ns = wall_offset_of(control),
	};
}

static bool is_connected(void *control, uint64_t node)
{
	return persist.ops->is_connected(node_of(control), node);
}

static bool is_zoned(void *ctx, struct rp_span queue)
{
	return false;
}

static void on_swapped(void *ctx, const struct rp_raft_result *result)
{
	persist_totals.swaps_unknown += result->error == RP_RAFT_TIMED_OUT;
}

static void on_member_started(struct member *n)
{
	static const struct rp_raft_adapter_ops ops = {.send = send_to_shard,
		.wake = wake_control,
		.wake_raft = wake_control,
		.inputs = inputs_of,
		.placement = {.reaches = is_connected, .is_zoned = is_zoned},
		.swap_done = on_swapped};
	struct persist_node *control = &persist.nodes[index_of(n)];
	const struct rp_raft_adapter_config config = {
		n->raft, n->id, control->shards, &ops, control};

	rp_durable_registry_init(&control->registry, n->raft, NULL, NULL);
	rp_raft_adapter_open(&control->raft_adapter, &config);
	if (persist.ops->member_started)
		persist.ops->member_started(index_of(n));
}

/* Takes the agreed records from a member that has applied more than any other. */
static void follow_records(const struct member *n)
{
	struct persist_node *control = &persist.nodes[index_of(n)];
	bool is_ahead = n->applied > persist.applied;
	struct rp_durable_mail *record;

	while ((record = rp_durable_registry_next(&control->registry))) {
		if (is_ahead)
			agree(record);
		free(record);
	}
	if (is_ahead && !rp_raft_adapter_has_ticked(&control->raft_adapter))
		agree_on_deletions(n);
	persist.applied = RP_MAX(persist.applied, n->applied);
}

static void on_member_ran(struct member *n)
{
	uint64_t raft_adapter_ns, owner_ns = RP_NEVER;

	follow_records(n);
	raft_adapter_ns =
		rp_raft_adapter_run(&persist.nodes[index_of(n)].raft_adapter, harness.now_ns);
	if (persist.ops->member_ran)
		owner_ns = persist.ops->member_ran(index_of(n));
	n->run_ns = RP_MIN(n->run_ns, RP_MIN(raft_adapter_ns, owner_ns));
}

static void on_member_stopping(struct member *n)
{
	struct persist_node *control = &persist.nodes[index_of(n)];

	rp_raft_adapter_close(&control->raft_adapter);
	rp_durable_registry_fini(&control->registry);
	if (rp_raft_status(n->raft)->end != RP_RAFT_END_NONE && control->disks[0].durable &&
		persist.ops->expelled)
		persist.ops->expelled(index_of(n));
}

uint64_t persist_run_members(void)
{
	harness.now_ns = RP_MAX(harness.now_ns, persist.ops->now());
	return harness_run(1);
}

/* ---- The shards' ends of the Raft adapter ---- */

static void send_to_control(void *ctx, const struct rp_ring_msg *m)
{
	const struct persist_disk *disk = ctx;

	persist_totals.swaps += m->type == RP_RING_MSG_DURABLE_SWAP;
	persist.ops->send_to_control(disk->node, disk->shard, m);
}

static void open_end(struct persist_disk *disk, struct rp_queues *qs)
{
	static const struct rp_raft_adapter_shard_ops ops = {
		send_to_control, on_submit, on_perform};
	const struct rp_durable_config config = {harness.nodes[disk->node].disk.id,
		persist.file_bytes, persist.scrub_ns, &persist.nodes[disk->node].refill_clock_ns};

	rp_raft_adapter_shard_open(&disk->end, qs, &config, &ops, disk);
}

/* Runs a recovery in an engine of its own, during or directly after which the power fails. */
static void interrupt_recovery(struct persist_disk *disk, const struct rp_queues *model)
{
	static const struct rp_queue_ops ops;
	struct rp_queue_budget budget = {.limit_bytes = model->config.budget->limit_bytes};
	struct rp_queues_config config = model->config;
	struct rp_queues *qs;

	config.budget = &budget;
	config.seed = pick(UINT64_MAX);
	qs = rp_queues_create(&config, &ops, NULL, persist.ops->now());
	rp_queues_set_wall_offset(qs, model->wall_offset_ns);
	open_end(disk, qs);
	disk->recovery_steps = pick(4u << pick(4));
	persist_totals.interrupted_recoveries +=
		sim_disk_recover(&disk->files, disk->end.durable, persist.ops->now()) < 0;
	lose_writes(disk, RP_DURABLE_WORKER_COUNT);
	rp_raft_adapter_shard_close(&disk->end);
	rp_queues_destroy(qs);
}

void persist_shard_start(unsigned node, unsigned shard, unsigned shards, struct rp_queues *qs)
{
	struct persist_disk *disk = &persist.nodes[node].disks[shard];
	struct member *n = &harness.nodes[node];
	int found;

	RP_ASSERT(node < PERSIST_NODES_MAX && shards <= PERSIST_SHARDS_MAX);
	persist.nodes[node].shards = shards;
	harness.now_ns = RP_MAX(harness.now_ns, persist.ops->now());
	if (!n->raft)
		member_start(n);
	disk->node = node;
	disk->shard = shard;
	if (persist.interrupts_recovery && pick(3) == 0)
		interrupt_recovery(disk, qs);
	disk->recovery_steps = UINT64_MAX;
	open_end(disk, qs);
	disk->durable = disk->end.durable;
	found = sim_disk_recover(&disk->files, disk->durable, persist.ops->now());
	RP_ASSERT(found >= 0);
	persist_totals.damaged_logs += found == RP_DURABLE_DAMAGED;
}

uint64_t persist_shard_poll(unsigned node, unsigned shard)
{
	struct persist_disk *disk = &persist.nodes[node].disks[shard];
	uint64_t now_ns = persist.ops->now(), at_ns;
	bool was_compacting = is_in_step(disk, PERSIST_COMPACTING);

	complete_io(disk, now_ns);
	at_ns = rp_durable_flush(disk->durable, now_ns);
	persist_totals.compactions += !was_compacting && is_in_step(disk, PERSIST_COMPACTING);
	for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++) {
		if (disk->batches[worker].ios)
			at_ns = RP_MIN(at_ns, disk->batches[worker].done_ns);
	}
	return at_ns;
}

void persist_shard_crash(unsigned node, unsigned shard)
{
	struct persist_disk *disk = &persist.nodes[node].disks[shard];

	for (unsigned step = 0; step < PERSIST_STEP_COUNT; step++)
		persist_totals.interrupted_steps[step] += is_in_step(disk, step);
	for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++)
		perform(disk, worker, true);
	lose_writes(disk, RP_DURABLE_WORKER_COUNT);
	disk->fail_next_write = false;
	disk->has_failed = false;
	rp_raft_adapter_shard_close(&disk->end);
	disk->durable = NULL;
	member_crash(&harness.nodes[node]);
}

/* ---- Life cycle and inspection ---- */

static void found(uint64_t seed, unsigned node_count, uint64_t first_id)
{
	harness_init(seed, ELECTION_MS);
	/* The caller's generator has the same seed, and must not produce the same numbers. */
	harness.rand.state = rp_rand_u64(&(struct rp_rand){seed});
	harness.hooks =
		(struct harness_hooks){on_member_started, on_member_ran, on_member_stopping};
	harness.snapshot_entries = 16;
	harness.chunk_bytes = 2000;
	harness.delay_ms = harness.disk_ms = 1;
	harness_found(node_count, first_id);
}

void persist_init(
	uint64_t seed, unsigned node_count, uint64_t first_id, const struct persist_ops *ops)
{
	persist = (struct persist){.ops = ops,
		.file_bytes = 64u << 10,
		.queues_max = PERSIST_RECORDS_MAX,
		.stop_wait_ns = 300 * RP_NS_PER_S,
		.scrub_ns = 5 * RP_NS_PER_S};
	for (unsigned i = 0; i < PERSIST_NODES_MAX; i++)
		persist.nodes[i].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
	found(seed, node_count, first_id);
}

void persist_refound(void)
{
	harness_free();
	found(harness.rand.state, harness.founder_count, harness.founders[0].id);
	persist.applied = 0;
	memset(persist.records, 0, sizeof(persist.records));
}

void persist_fini(void)
{
	harness_free();
	for (unsigned i = 0; i < PERSIST_NODES_MAX; i++)
		persist_wipe(i);
}

struct rp_durable *persist_durable(unsigned node, const char *queue)
{
	return disk_of(node, span_of_text(queue))->durable;
}

struct rp_durable_info persist_info(unsigned node, const char *queue)
{
	struct rp_durable_info info = {.name = span_of_text(queue)};

	rp_durable_find(persist_durable(node, queue), info.name, persist.ops->now(), &info);
	return info;
}

uint64_t persist_index_bytes(unsigned node, unsigned shard)
{
	return persist.nodes[node].disks[shard].durable->store.cache.index_bytes;
}

bool persist_is_healthy(const char *queue)
{
	const struct rp_durable_record *r = persist_record(queue);
	unsigned node = persist_dispatcher(queue);

	return node < PERSIST_NODES_MAX && persist_durable(node, queue) &&
	       r->count == r->storage.copies && !r->move.to &&
	       persist_info(node, queue).state == RP_DURABLE_OK &&
	       persist_info(node, queue).epoch == r->epoch;
}
