/* SPDX-License-Identifier: Apache-2.0 */

/* The simulated disks and the model of Raft. See world.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <queue/frame.h>

#include "world.h"

#define SECTOR_BYTES 512

struct world world;

static uint64_t random_below(uint64_t n)
{
	return cluster_random(&world.cluster, n);
}

static struct world_disk *disk_of(const struct shard *s)
{
	return &world.disks[s->node->index][s->index];
}

static unsigned shard_index(const char *queue)
{
	return rp_hash_pick(rp_queue_hash(queue, strlen(queue)), CLUSTER_SHARDS);
}

/* ---- Disks ---- */

static void file_write(struct world_file *f, size_t offset, struct rp_span bytes)
{
	if (offset + bytes.length > f->length) {
		f->data = realloc(f->data, offset + bytes.length);
		memset(f->data + f->length, 0, offset + bytes.length - f->length);
		f->length = offset + bytes.length;
	}
	rp_span_write(f->data + offset, bytes);
}

static void file_remove(struct world_file *f)
{
	free(f->data);
	*f = (struct world_file){0};
}

/* Performs a write. A crash stops the write at some step, and keeps any sectors of the data. */
static void perform(struct world_disk *disk, bool crash)
{
	const struct rp_durable_write *w = disk->write;
	uint64_t steps = crash ? random_below(4) : 4;

	RP_ASSERT(w->file < WORLD_FILES_MAX);
	for (size_t at = 0, bytes; at < w->data.length; at += bytes) {
		bytes = RP_MIN(w->data.length - at, SECTOR_BYTES - (w->offset + at) % SECTOR_BYTES);
		if (steps > 1 || (steps == 1 && random_below(3) > 0))
			file_write(&disk->files[w->file], w->offset + at,
				(struct rp_span){w->data.data + at, bytes});
	}
	if (steps > 2 && w->head.length > 0)
		file_write(&disk->files[0], 0, w->head);
	for (uint64_t file = w->remove_first; steps > 2 && file < w->remove_end; file++) {
		if (steps > 3 || random_below(2))
			file_remove(&disk->files[file]);
	}
	disk->write = NULL;
}

static uint64_t disk_delay(const struct world_disk *disk)
{
	return world.cluster.now_ns + 1 +
	       random_below(world.disk_latency_ns[disk->shard->node->index]);
}

static void on_write(void *ctx, const struct rp_durable_write *w)
{
	struct world_disk *disk = ctx;

	RP_ASSERT(!disk->write);
	disk->write = w;
	disk->write_ns = disk_delay(disk);
}

static void on_read(void *ctx, uint64_t file, uint64_t offset, uint8_t *out, uint32_t bytes)
{
	struct world_disk *disk = ctx;

	RP_ASSERT(!disk->read_out);
	disk->read_file = file;
	disk->read_offset = offset;
	disk->read_out = out;
	disk->read_bytes = bytes;
	disk->read_ns = disk_delay(disk);
}

uint64_t world_disk_bytes(unsigned node)
{
	uint64_t bytes = 0;

	for (unsigned i = 0; i < CLUSTER_SHARDS * WORLD_FILES_MAX; i++)
		bytes += world.disks[node][i / WORLD_FILES_MAX].files[i % WORLD_FILES_MAX].length;
	return bytes;
}

static void complete_io(struct world_disk *disk, uint64_t now_ns)
{
	if (disk->write && now_ns >= disk->write_ns) {
		bool fails = disk->fail_next_write;

		disk->fail_next_write = false;
		perform(disk, fails);
		rp_durable_written(disk->durable, !fails, now_ns);
		if (world.capacity_bytes) {
			uint64_t used = world_disk_bytes(disk->shard->node->index);

			RP_ASSERT(used <= world.capacity_bytes);
			rp_durable_set_free_bytes(disk->durable, world.capacity_bytes - used);
		}
	}
	if (disk->read_out && now_ns >= disk->read_ns) {
		const struct world_file *f = &disk->files[disk->read_file];
		bool ok = disk->read_offset + disk->read_bytes <= f->length;

		if (ok)
			memcpy(disk->read_out, f->data + disk->read_offset, disk->read_bytes);
		disk->read_out = NULL;
		rp_durable_read(disk->durable, ok, now_ns);
	}
}

void world_wipe(unsigned node)
{
	for (unsigned i = 0; i < CLUSTER_SHARDS * WORLD_FILES_MAX; i++)
		file_remove(&world.disks[node][i / WORLD_FILES_MAX].files[i % WORLD_FILES_MAX]);
}

void world_flip_bit(unsigned node)
{
	uint64_t at = random_below(world_disk_bytes(node));

	for (unsigned i = 0; i < CLUSTER_SHARDS * WORLD_FILES_MAX; i++) {
		struct world_file *f =
			&world.disks[node][i / WORLD_FILES_MAX].files[i % WORLD_FILES_MAX];

		if (at < f->length) {
			f->data[at] ^= (uint8_t)(1u << random_below(8));
			return;
		}
		at -= f->length;
	}
}

void world_zero_tails(unsigned node, size_t bytes)
{
	for (unsigned shard = 0; shard < CLUSTER_SHARDS; shard++) {
		struct world_file *files = world.disks[node][shard].files,
				  *f = files + WORLD_FILES_MAX - 1;

		while (f > files && f->length == 0)
			f--;
		if (f > files)
			memset(f->data + f->length - RP_MIN(bytes, f->length), 0,
				RP_MIN(bytes, f->length));
	}
}

/* ---- Raft ---- */

static struct world_record *record_of(struct rp_span name)
{
	struct world_record *r = world.records;

	while (r->name[0] && !span_equal(text(r->name), name))
		RP_ASSERT(++r < world.records + WORLD_RECORDS_MAX);
	snprintf(r->name, sizeof(r->name), "%.*s", (int)name.length, name.data);
	return r;
}

const struct rp_durable_record *world_record(const char *queue)
{
	return &record_of(text(queue))->record;
}

static bool has_quorum(unsigned node)
{
	const struct cluster *c = &world.cluster;
	unsigned count = 0;

	for (unsigned i = 0; i < c->node_count; i++)
		count += c->nodes[i].up && !c->nodes[i].frozen && !c->cut[i][node] &&
			 !c->cut[node][i];
	return !world.no_quorum && count > c->node_count / 2;
}

/* The proposals that are on their way. An old one is lost when its place is needed. */
static struct proposal {
	struct world_record *record;
	uint64_t expected;
	struct rp_durable_record next;
} proposals[256];
static unsigned proposal_count;

static void agree(void *ctx)
{
	struct proposal *p = ctx;

	if (p->record && p->record->record.version == p->expected)
		p->record->record = p->next;
	p->record = NULL;
	for (unsigned i = 0; i < CLUSTER_NODES_MAX * CLUSTER_SHARDS; i++)
		world.cluster.nodes[i / CLUSTER_SHARDS].shards[i % CLUSTER_SHARDS].due_ns = 0;
}

static void on_swap(
	void *ctx, struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct world_disk *disk = ctx;
	struct proposal *p = &proposals[proposal_count++ % RP_ARRAY_SIZE(proposals)];

	if (!has_quorum(disk->shard->node->index) || random_below(20) == 0)
		return;
	*p = (struct proposal){
		record_of(name), expected, record ? *record : (struct rp_durable_record){0}};
	cluster_after(&world.cluster, random_below(random_below(20) ? 5 * MS : 2 * SEC), agree, p);
}

/* Tells a shard the present records after a delay. Returns the time at which to call again. */
static uint64_t learn(struct world_disk *disk, uint64_t now_ns)
{
	bool behind = !disk->ready;

	for (unsigned i = 0; i < WORLD_RECORDS_MAX; i++)
		behind |= shard_index(world.records[i].name) == disk->shard->index &&
			  disk->versions[i] != world.records[i].record.version;
	if (!behind)
		return disk->learn_ns = RP_NEVER;
	if (disk->learn_ns == RP_NEVER)
		disk->learn_ns = now_ns + random_below(random_below(20) ? 5 * MS : 500 * MS);
	if (now_ns < disk->learn_ns)
		return disk->learn_ns;
	if (!has_quorum(disk->shard->node->index))
		return disk->learn_ns = now_ns + 100 * MS;
	for (unsigned i = 0; i < WORLD_RECORDS_MAX; i++) {
		const struct world_record *r = &world.records[i];

		if (!r->name[0] || shard_index(r->name) != disk->shard->index)
			continue;
		disk->versions[i] = r->record.version;
		rp_durable_set_record(disk->durable, text(r->name),
			(struct rp_span){(const uint8_t *)&r->record,
				r->record.version ? sizeof(r->record) : 0},
			now_ns);
	}
	if (!disk->ready)
		rp_durable_set_ready(disk->durable, now_ns);
	disk->ready = true;
	return disk->learn_ns = RP_NEVER;
}

/* ---- Shards ---- */

static void configure(struct world_disk *disk)
{
	struct rp_durable_settings settings = {world.queues_max, world.capacity_bytes / 4};

	for (unsigned i = 0; i < world.cluster.node_count; i++) {
		if (!world.removed[i])
			settings.nodes[settings.node_count++] = node_id(i);
	}
	rp_durable_configure(disk->durable, &settings);
}

void world_set_removed(unsigned node, bool removed)
{
	world.removed[node] = removed;
	for (unsigned i = 0; i < CLUSTER_NODES_MAX * CLUSTER_SHARDS; i++) {
		if (world.disks[i / CLUSTER_SHARDS][i % CLUSTER_SHARDS].durable)
			configure(&world.disks[i / CLUSTER_SHARDS][i % CLUSTER_SHARDS]);
	}
}

static void on_started(struct shard *s)
{
	static const struct rp_durable_ops ops = {on_swap, on_write, on_read};

	struct world_disk *disk = disk_of(s);

	disk->shard = s;
	disk->ready = false;
	disk->learn_ns = RP_NEVER;
	memset(disk->versions, 0, sizeof(disk->versions));
	disk->durable = rp_durable_create(s->qs,
		&(struct rp_durable_config){world.owners[s->node->index], world.file_bytes}, &ops,
		disk);
	for (unsigned i = 1; i < WORLD_FILES_MAX; i++) {
		if (disk->files[i].data)
			rp_durable_recover_file(disk->durable, i,
				(struct rp_span){disk->files[i].data, disk->files[i].length});
	}
	disk->recovery = rp_durable_recover_end(
		disk->durable, (struct rp_span){disk->files[0].data, disk->files[0].length});
	configure(disk);
	s->due_ns = 0;
}

static uint64_t on_polled(struct shard *s)
{
	struct world_disk *disk = disk_of(s);
	uint64_t now_ns = world.cluster.now_ns, learn_ns = learn(disk, now_ns), at_ns;

	complete_io(disk, now_ns);
	at_ns = rp_durable_flush(disk->durable, now_ns);
	at_ns = RP_MIN(at_ns, learn_ns);
	at_ns = RP_MIN(at_ns, disk->write ? disk->write_ns : RP_NEVER);
	return RP_MIN(at_ns, disk->read_out ? disk->read_ns : RP_NEVER);
}

static void on_crashing(struct shard *s)
{
	struct world_disk *disk = disk_of(s);

	if (disk->write)
		perform(disk, true);
	disk->read_out = NULL;
	rp_durable_destroy(disk->durable);
	disk->durable = NULL;
}

void world_init(uint64_t seed, unsigned node_count)
{
	static const struct cluster_extension extension = {on_started, on_polled, on_crashing};

	memset(&world, 0, sizeof(world));
	memset(proposals, 0, sizeof(proposals));
	proposal_count = 0;
	cluster_init(&world.cluster, seed, node_count);
	world.cluster.extension = &extension;
	world.file_bytes = 64u << 10;
	world.queues_max = WORLD_RECORDS_MAX;
	for (unsigned i = 0; i < node_count; i++) {
		world.owners[i] = rp_rand_u64(&world.cluster.rand) | 1;
		world.disk_latency_ns[i] = 4 * MS;
	}
}

void world_fini(void)
{
	cluster_fini(&world.cluster);
	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++)
		world_wipe(i);
}

struct rp_durable *world_durable(unsigned node, const char *queue)
{
	return world.disks[node][shard_index(queue)].durable;
}

static void keep_info(void *ctx, const struct rp_durable_info *info)
{
	struct rp_durable_info *wanted = ctx;

	if (span_equal(info->name, wanted->name))
		*wanted = *info;
}

struct rp_durable_info world_info(unsigned node, const char *queue)
{
	struct rp_durable_info info = {.name = text(queue)};

	rp_durable_list(world_durable(node, queue), world.cluster.now_ns, keep_info, &info);
	return info;
}

bool world_is_healthy(const char *queue)
{
	const struct rp_durable_record *r = world_record(queue);
	unsigned node = (unsigned)(r->dispatcher - node_id(0));

	return r->version && world.cluster.nodes[node].up && r->count == r->storage.copies &&
	       world_info(node, queue).state == RP_DURABLE_OK &&
	       world_info(node, queue).epoch == r->epoch;
}
