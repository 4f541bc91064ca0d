/* SPDX-License-Identifier: Apache-2.0 */

/* The message logs and the control threads of the simulated nodes. See world.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/durable_priv.h>
#include <queue/frame.h>

#include "world.h"

#define SECTOR_BYTES 512
/* The first three values are those of the daemon. */
#define ELECTION_MS 1000
#define TICK_NS SEC
#define LEADERLESS_TICK_NS (100 * MS)
#define RESERVE_BYTES (1u << 20)

/* Mail for a shard: a record, or else the periodic update. */
struct mail {
	struct rp_list link;
	uint64_t at_ns;
	struct rp_durable_mail *record;
	struct rp_durable_settings settings;
	uint64_t free_bytes;
	bool becomes_ready;
};

struct world world;
struct world_totals world_totals;

static uint64_t random_below(uint64_t n)
{
	return cluster_random(&world.cluster, n);
}

static struct world_disk *disk_of(const struct shard *s)
{
	return &world.disks[s->node->index][s->index];
}

static unsigned shard_index(struct rp_span queue)
{
	return rp_hash_pick(rp_queue_hash(queue.data, queue.length), CLUSTER_SHARDS);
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
	size_t kept = 0;

	RP_ASSERT(w->file < WORLD_FILES_MAX);
	for (size_t at = 0, bytes; at < w->data.length; at += bytes) {
		bytes = RP_MIN(w->data.length - at, SECTOR_BYTES - (w->offset + at) % SECTOR_BYTES);
		if (steps == 0 || (steps == 1 && random_below(3) == 0))
			continue;
		file_write(&disk->files[w->file], w->offset + at,
			(struct rp_span){w->data.data + at, bytes});
		kept += bytes;
	}
	world_totals.lost_writes += kept == 0 && w->data.length > 0;
	world_totals.torn_writes += kept > 0 && kept < w->data.length;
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

static uint64_t free_bytes_of(unsigned node)
{
	uint64_t used = world.capacity_bytes ? world_disk_bytes(node) : 0;

	RP_ASSERT(used <= world.capacity_bytes);
	return sim.nodes[node].disk_full ? 0 : (world.capacity_bytes ?: UINT64_MAX) - used;
}

static void complete_io(struct world_disk *disk, uint64_t now_ns)
{
	if (disk->write && now_ns >= disk->write_ns) {
		bool fails = disk->fail_next_write;

		disk->fail_next_write = false;
		world_totals.failed_writes += fails;
		perform(disk, fails);
		rp_durable_written(disk->durable, !fails, now_ns);
		rp_durable_set_free_bytes(disk->durable, free_bytes_of(disk->shard->node->index));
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

static struct world_file image[CLUSTER_SHARDS][WORLD_FILES_MAX];

void world_save_image(unsigned node)
{
	for (unsigned shard = 0; shard < CLUSTER_SHARDS; shard++) {
		for (unsigned i = 0; i < WORLD_FILES_MAX; i++) {
			const struct world_file *f = &world.disks[node][shard].files[i];

			file_remove(&image[shard][i]);
			if (f->data)
				file_write(
					&image[shard][i], 0, (struct rp_span){f->data, f->length});
		}
	}
}

void world_restore_image(unsigned node)
{
	world_wipe(node);
	for (unsigned shard = 0; shard < CLUSTER_SHARDS; shard++)
		memcpy(world.disks[node][shard].files, image[shard], sizeof(image[shard]));
	memset(image, 0, sizeof(image));
}

/* Returns true if the head of a log vouches for a byte of that log. */
static bool is_covered(const struct world_file *files, uint64_t file, uint64_t offset)
{
	const struct log_head *head = (const void *)files[0].data;

	return file == 0 ||
	       (head && (file < head->last_file ||
				(file == head->last_file && offset < head->synced_bytes)));
}

bool world_flip_bit(unsigned node, bool detectable)
{
	uint64_t at = random_below(world_disk_bytes(node));

	for (unsigned i = 0; i < CLUSTER_SHARDS * WORLD_FILES_MAX; i++) {
		struct world_file *files = world.disks[node][i / WORLD_FILES_MAX].files;
		unsigned file = i % WORLD_FILES_MAX;

		if (at >= files[file].length) {
			at -= files[file].length;
			continue;
		}
		if (detectable && !is_covered(files, file, at))
			break;
		files[file].data[at] ^= (uint8_t)(1u << random_below(8));
		return true;
	}
	return false;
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

/* ---- The agreed records ---- */

static struct world_record *record_of(struct rp_span name)
{
	struct world_record *r = world.records;

	while (r->name[0] && !span_equal(text(r->name), name))
		RP_ASSERT(++r < world.records + WORLD_RECORDS_MAX);
	if (!r->name[0])
		snprintf(r->name, sizeof(r->name), "%.*s", (int)name.length, name.data);
	return r;
}

const struct rp_durable_record *world_record(const char *queue)
{
	return &record_of(text(queue))->record;
}

unsigned world_dispatcher(const char *queue)
{
	return world_record(queue)->dispatcher % CLUSTER_NODES_MAX;
}

bool world_is_member(const char *queue, unsigned node)
{
	return record_has(world_record(queue), world.cluster.nodes[node].id, 0);
}

static void agree(const struct rp_durable_mail *m)
{
	struct world_record *r = record_of(m->name);
	const struct rp_durable_record old = r->record;

	r->record = (struct rp_durable_record){0};
	rp_span_write((uint8_t *)&r->record, m->record);
	if (world.on_record && r->record.version != old.version)
		world.on_record(r->name, &old);
}

unsigned world_copies_differ(const char *queue, uint64_t id, bool expected)
{
	const struct rp_durable_record *r = world_record(queue);
	unsigned mask = 0;

	for (unsigned i = 0; i < r->count; i++) {
		unsigned node = r->members[i].node % CLUSTER_NODES_MAX;
		struct rp_durable *d = world_durable(node, queue);
		struct rp_hmap_node *n = d ? rp_hmap_find(&d->copies_by_uid, r->uid) : NULL;
		const struct copy *copy = n ? RP_CONTAINER_OF(n, struct copy, by_uid) : NULL;
		const struct extents *x;
		size_t at;

		if (!copy || copy->incarnation != r->members[i].incarnation)
			continue;
		x = &copy->spaces[SPACE_MESSAGES];
		at = extents_find(x, id);
		if ((at < x->count && x->items[at].first_id <= id) != expected)
			mask |= 1u << node;
	}
	return mask;
}

/* ---- Control threads, which do what lib/node/control/durable.c does ---- */

static unsigned index_of(const struct member *n)
{
	return (unsigned)(n - sim.nodes);
}

static struct mail *post(struct world_disk *disk)
{
	struct mail *m = calloc(1, sizeof(*m));

	m->at_ns = world.cluster.now_ns + random_below(MS / 4);
	disk->shard->due_ns = RP_MIN(disk->shard->due_ns, m->at_ns);
	rp_list_push_back(&disk->inbox, &m->link);
	return m;
}

static void on_member_started(struct member *n)
{
	struct world_control *control = &world.controls[index_of(n)];

	*control = (struct world_control){.exit_ns = RP_NEVER};
	rp_durable_registry_init(&control->registry, n->raft, NULL, NULL);
}

static void on_member_ran(struct member *n)
{
	struct world_control *control = &world.controls[index_of(n)];
	struct world_disk *disks = world.disks[index_of(n)];
	const struct rp_raft_status *status = rp_raft_status(n->raft);
	struct rp_durable_mail *record;

	while ((record = rp_durable_registry_next(&control->registry))) {
		if (n->applied > world.applied)
			agree(record);
		post(&disks[shard_index(record->name)])->record = record;
	}
	world.applied = RP_MAX(world.applied, n->applied);
	if (!(status->ready || status->restored) || sim.now_ns < control->tick_ns)
		return;
	for (unsigned i = 0; i < CLUSTER_SHARDS; i++) {
		struct mail *m = post(&disks[i]);

		m->settings.queues_max = world.queues_max;
		m->settings.reserve_bytes = world.capacity_bytes / 4 ?: RESERVE_BYTES;
		rp_durable_registry_nodes(&control->registry, &m->settings);
		m->free_bytes = free_bytes_of(index_of(n));
		m->becomes_ready = status->ready && !control->ready;
	}
	control->ready = status->ready;
	control->tick_ns = sim.now_ns + (status->ready ? TICK_NS : LEADERLESS_TICK_NS);
}

/* Thaws a node or ends its stop, unless the node has restarted since the timer was set. */
static void on_timer(void *ctx)
{
	struct node *node = ctx;
	const struct world_control *control = &world.controls[node->index];

	node->frozen &= world.cluster.now_ns < control->thaw_ns;
	if (node->up && world.cluster.now_ns >= control->exit_ns)
		cluster_crash(&world.cluster, node->index);
}

/* A node whose member has been refused by the cluster transfers its queues and exits. */
static void on_member_stopping(struct member *n)
{
	struct world_control *control = &world.controls[index_of(n)];
	struct cluster *c = &world.cluster;

	rp_durable_registry_fini(&control->registry);
	if (rp_raft_status(n->raft)->end == RP_RAFT_END_NONE ||
		!world.disks[index_of(n)][0].durable)
		return;
	control->exit_ns = c->now_ns + random_below(2) * random_below(2 * SEC);
	cluster_set_mode(c, index_of(n), RP_QUEUES_STOPPING);
	cluster_after(c, control->exit_ns - c->now_ns, on_timer, &c->nodes[index_of(n)]);
}

void world_freeze(unsigned node, uint64_t for_ns)
{
	struct cluster *c = &world.cluster;

	c->nodes[node].frozen = true;
	sim.nodes[node].paused_ns = world.controls[node].thaw_ns = c->now_ns + for_ns;
	cluster_after(c, for_ns, on_timer, &c->nodes[node]);
}

static uint64_t run_members(void)
{
	sim.now_ns = RP_MAX(sim.now_ns, world.cluster.now_ns);
	return sim_run(1);
}

static void on_swapped(void *ctx, const struct rp_raft_result *result)
{
	world_totals.swaps_unknown += result->error == RP_RAFT_TIMED_OUT;
}

static void on_swap(
	void *ctx, struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	unsigned node = ((struct world_disk *)ctx)->shard->node->index;
	struct rp_durable_mail *swap = rp_durable_swap_mail(name, expected, record);
	uint64_t at_ns = world.cluster.now_ns + random_below(MS / 4);
	struct member *n = &sim.nodes[node];

	if (n->raft)
		rp_durable_registry_propose(&world.controls[node].registry, swap, on_swapped);
	n->run_ns = RP_MIN(n->run_ns, at_ns);
	world_totals.swaps++;
	free(swap);
}

/* ---- Shards ---- */

static void mail_free(struct mail *m)
{
	rp_list_remove(&m->link);
	free(m->record);
	free(m);
}

/* Handles the mail that has arrived, in order. Returns the time of the next mail. */
static uint64_t read_mail(struct world_disk *disk, uint64_t now_ns)
{
	while (!rp_list_empty(&disk->inbox)) {
		struct mail *m = rp_list_entry(disk->inbox.next, struct mail, link);

		if (m->at_ns > now_ns)
			return m->at_ns;
		if (m->record) {
			rp_durable_set_record(
				disk->durable, m->record->name, m->record->record, now_ns);
		} else {
			rp_durable_configure(disk->durable, &m->settings);
			rp_durable_set_free_bytes(disk->durable, m->free_bytes);
		}
		if (m->becomes_ready)
			rp_durable_set_ready(disk->durable, now_ns);
		mail_free(m);
	}
	return RP_NEVER;
}

static void on_started(struct shard *s)
{
	static const struct rp_durable_ops ops = {on_swap, on_write, on_read};

	struct world_disk *disk = disk_of(s);
	const struct rp_span head = {disk->files[0].data, disk->files[0].length};
	struct member *n = &sim.nodes[s->node->index];
	uint64_t first_file = rp_durable_first_file(head);

	sim.now_ns = RP_MAX(sim.now_ns, world.cluster.now_ns);
	if (!n->raft)
		member_start(n);
	disk->shard = s;
	rp_list_init(&disk->inbox);
	disk->durable = rp_durable_create(
		s->qs, &(struct rp_durable_config){n->disk.id, world.file_bytes}, &ops, disk);
	for (unsigned i = 1; i < WORLD_FILES_MAX; i++) {
		if (i < first_file)
			file_remove(&disk->files[i]);
		else if (disk->files[i].data)
			rp_durable_recover_file(disk->durable, i,
				(struct rp_span){disk->files[i].data, disk->files[i].length});
	}
	world_totals.damaged_logs +=
		rp_durable_recover_end(disk->durable, head) == RP_DURABLE_DAMAGED;
	s->due_ns = 0;
}

static uint64_t on_polled(struct shard *s)
{
	struct world_disk *disk = disk_of(s);
	uint64_t now_ns = world.cluster.now_ns, mail_ns = read_mail(disk, now_ns), at_ns;

	complete_io(disk, now_ns);
	at_ns = rp_durable_flush(disk->durable, now_ns);
	at_ns = RP_MIN(at_ns, mail_ns);
	at_ns = RP_MIN(at_ns, disk->write ? disk->write_ns : RP_NEVER);
	return RP_MIN(at_ns, disk->read_out ? disk->read_ns : RP_NEVER);
}

static void on_crashing(struct shard *s)
{
	struct world_disk *disk = disk_of(s);

	if (disk->write)
		perform(disk, true);
	disk->read_out = NULL;
	disk->fail_next_write = false;
	rp_durable_destroy(disk->durable);
	disk->durable = NULL;
	while (!rp_list_empty(&disk->inbox))
		mail_free(rp_list_entry(disk->inbox.next, struct mail, link));
	member_crash(&sim.nodes[s->node->index]);
}

/* ---- The world ---- */

static void found(uint64_t seed)
{
	sim_init(seed, ELECTION_MS);
	/* The two generators must not produce the same numbers. */
	sim.rand.state = rp_rand_u64(&world.cluster.rand);
	sim.hooks = (struct sim_hooks){on_member_started, on_member_ran, on_member_stopping};
	sim.snapshot_entries = 16;
	sim.chunk_bytes = 2000;
	sim.delay_ms = sim.disk_ms = 1;
	sim_found(world.cluster.node_count, node_id(0));
}

void world_init(uint64_t seed, unsigned node_count)
{
	static const struct cluster_extension extension = {
		on_started, on_polled, on_crashing, run_members};

	memset(&world, 0, sizeof(world));
	cluster_init(&world.cluster, seed, node_count);
	world.cluster.extension = &extension;
	/* A tiny budget interrupts every scan. */
	world.cluster.work_max = seed % 4 == 3 ? 8 : 0;
	world.file_bytes = 64u << 10;
	world.queues_max = WORLD_RECORDS_MAX;
	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++)
		world.disk_latency_ns[i] = 4 * MS;
	found(seed);
}

void world_refound(void)
{
	sim_free();
	found(sim.seed);
	world.applied = 0;
	memset(world.records, 0, sizeof(world.records));
}

void world_fini(void)
{
	cluster_fini(&world.cluster);
	sim_free();
	for (unsigned i = 0; i < CLUSTER_NODES_MAX; i++)
		world_wipe(i);
}

struct rp_durable *world_durable(unsigned node, const char *queue)
{
	return world.disks[node][shard_index(text(queue))].durable;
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
	unsigned node = world_dispatcher(queue);

	return r->version && world.cluster.nodes[node].up &&
	       world.cluster.nodes[node].id == r->dispatcher && r->count == r->storage.copies &&
	       world_info(node, queue).state == RP_DURABLE_OK &&
	       world_info(node, queue).epoch == r->epoch;
}
