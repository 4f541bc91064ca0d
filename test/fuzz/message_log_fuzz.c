/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the recovery of durable queues. The input is read three times: as a damaged log file, as
 * changes whose checksums and commit the harness supplies, and as damage to the indexes and data
 * files that the first recovery produces from those changes. A second recovery reads these files.
 */

#include <stdlib.h>

#include <base/util/log.h>
#include <check/durable/check.h>
#include <durable/format/split.h>
#include <check/queue/check.h>
#include <sim_disk.h>

#define OWNER 7
#define STEPS 40
#define EDITS_MAX 4

/* The disk, and the open batch of each worker. */
struct host {
	struct sim_disk disk;
	struct rp_durable_io *batches[RP_DURABLE_WORKER_COUNT];
	uint32_t counts[RP_DURABLE_WORKER_COUNT];
};

struct RP_PACKED edit {
	uint8_t file;
	uint16_t offset;
	uint8_t mask;
};

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void ignore_file(void *ctx, uint32_t shard, uint64_t file, struct rp_span bytes)
{
}

static void ignore_damage(void *ctx, uint64_t file)
{
}

static int perform(void *ctx, struct rp_durable_io *batch, uint32_t count)
{
	sim_disk_perform(&((struct host *)ctx)->disk, RP_DURABLE_QUEUE_WRITER, batch, count);
	return 0;
}

static void submit(
	void *ctx, enum rp_durable_worker worker, struct rp_durable_io *batch, uint32_t count)
{
	struct host *h = ctx;

	h->batches[worker] = batch;
	h->counts[worker] = count;
}

/* Recovers the files, and gives the checkpoints and the scrub time to run. */
static void run_node(struct host *h)
{
	static const struct rp_queue_ops queue_ops;
	static const struct rp_durable_ops ops = {.submit = submit, .perform = perform};
	struct rp_queue_budget budget = {.limit_bytes = 1u << 24};
	const struct rp_queues_config config = {
		.node = 1, .shards = 1, .queues_max = 16, .dead_after_ns = 1, .budget = &budget};
	struct rp_queues *qs = rp_queues_create(&config, &queue_ops, NULL, 1);
	struct rp_durable *d =
		rp_durable_create(qs, &(struct rp_durable_config){OWNER, 4096, 1}, &ops, h);
	bool is_running = sim_disk_recover(&h->disk, d, 1) >= 0;

	for (uint64_t step = 1; is_running && step <= STEPS; step++) {
		rp_durable_flush(d, step * 10 * RP_NS_PER_S);
		rp_queues_assert(qs, rp_durable_check, NULL);
		for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++) {
			if (!h->batches[worker])
				continue;
			sim_disk_perform(&h->disk, worker, h->batches[worker], h->counts[worker]);
			h->batches[worker] = NULL;
			rp_durable_complete(d, worker, true, step * 10 * RP_NS_PER_S);
		}
	}
	rp_durable_destroy(d);
	rp_queues_destroy(qs);
}

/* Gives the changes of an index valid checksums again, as far as their sizes are plausible. */
static void sign_index(struct sim_file *f)
{
	struct vector whole = {f->data, sizeof(struct file_header)};

	while (whole.length + sizeof(struct change) <= f->length) {
		uint32_t bytes = ((const struct change *)(f->data + whole.length))->bytes;

		if (bytes < sizeof(struct change) || bytes > f->length - whole.length)
			break;
		whole.length += bytes;
	}
	changes_sign(&whole, sizeof(struct file_header));
}

/* Takes the edits from the end of the input. */
static void damage_files(struct sim_disk *disk, struct rp_span input)
{
	for (size_t i = 1; i <= RP_MIN(input.length / sizeof(struct edit), EDITS_MAX); i++) {
		const struct edit *edit = (const struct edit *)(input.data + input.length) - i;
		struct sim_file *f =
			sim_disk_last(disk, edit->file & 1 ? RP_DURABLE_INDEX : RP_DURABLE_DATA);

		if (!f)
			continue;
		f->data[edit->offset % f->length] ^= edit->mask;
		if (f->id.kind == RP_DURABLE_INDEX && !(edit->file & 2))
			sign_index(f);
	}
}

static void make_group(struct memory *m, struct vector *group, struct rp_span input)
{
	const struct change *header;

	while ((header = span_take(&input, sizeof(*header)))) {
		size_t bytes = RP_MIN(input.length, (uint16_t)(header->bytes - sizeof(*header))),
		       offset = group->length;

		rp_span_write(change_append(m, group, *header, bytes)->body,
			(struct rp_span){span_take(&input, bytes), bytes});
		changes_sign(group, offset);
		if (header->type == CHANGE_COMMIT ||
			!change_check(
				(struct rp_span){group->data + offset, group->length - offset}))
			group->length = offset;
	}
	group_commit(m, group, OWNER, 0);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const struct splitter_ops splitter_ops = {ignore_file, ignore_damage};
	struct splitter *splitter = split_begin(2, OWNER, &splitter_ops, NULL);
	const struct head_file head = head_make(1, 2, 0);
	const struct rp_span input = {data, size},
			     head_bytes = {(const uint8_t *)&head, sizeof(head)};
	struct rp_queue_budget budget = {0};
	struct allocator allocator = {.budget = &budget};
	struct memory memory = {.allocator = &allocator};
	struct vector group = {0};
	struct host h = {0};

	rp_log_set_level(RP_LOG_CRIT);
	make_group(&memory, &group, input);
	sim_disk_write(&h.disk, (struct rp_durable_file){RP_DURABLE_HEAD}, 0,
		size & 1 ? input : head_bytes);
	sim_disk_write(&h.disk, (struct rp_durable_file){RP_DURABLE_LOG, .number = 1}, 0, input);
	sim_disk_write(&h.disk, (struct rp_durable_file){RP_DURABLE_LOG, .number = 2}, 0,
		vector_span(&group));
	run_node(&h);
	damage_files(&h.disk, input);
	run_node(&h);
	sim_disk_wipe(&h.disk);

	split_log_begin(splitter, head_bytes);
	split_file(splitter, 1, input);
	split_file(splitter, 2, vector_span(&group));
	split_log_end(splitter);
	split_end(splitter);
	vector_free(&memory, &group);
	allocator_fini(&allocator);
	return 0;
}
