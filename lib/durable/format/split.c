/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Redistributes the write-ahead logs over another number of shards. See split.h.
 *
 * Each change of the old logs goes to the shard that the hash of its queue now selects. A new log
 * gets at most one file for each old file. format.h describes groups, seals and the head file.
 */

#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/format/split.h>

struct splitter {
	struct rp_queue_budget budget;
	struct allocator allocator;
	struct memory memory;
	struct log_scan scan;
	const struct splitter_ops *ops;
	void *ctx;
	uint32_t shards;
	bool has_lost_changes;
	struct split_log {
		struct vector group;
		uint64_t file, bytes; /* The last file that has been emitted. */
	} logs[RP_SHARDS_MAX];
};

struct splitter *split_begin(
	uint32_t shards, uint64_t owner, const struct splitter_ops *ops, void *ctx)
{
	struct splitter *splitter = calloc(1, sizeof(*splitter));

	RP_ASSERT(splitter != NULL);
	splitter->allocator.budget = &splitter->budget;
	splitter->memory.allocator = &splitter->allocator;
	splitter->scan = (struct log_scan){.memory = &splitter->memory, .owner = owner};
	splitter->ops = ops;
	splitter->ctx = ctx;
	splitter->shards = shards;
	return splitter;
}

void split_log_begin(struct splitter *splitter, struct rp_span head)
{
	splitter->scan.head = head_check(head);
	if (!splitter->scan.head && head.length > 0)
		splitter->ops->damaged(splitter->ctx, 0);
}

/* Collects a change for the shard to which the change's queue belongs from now on. */
static void split_change(void *ctx, const struct change *change)
{
	struct splitter *splitter = ctx;
	struct split_log *log = &splitter->logs[rp_hash_pick(change->hash, splitter->shards)];

	vector_add_span(&splitter->memory, &log->group, change_span(change));
}

/*
 * Emits the collected changes of a shard as the next file of its new log. The file has one group,
 * which also seals the previous file, that is, records that file's size.
 */
static void emit_group(struct splitter *splitter, uint32_t shard)
{
	struct split_log *log = &splitter->logs[shard];

	if (log->file > 0)
		group_seal(&splitter->memory, &log->group, log->file, log->bytes);
	group_commit(&splitter->memory, &log->group, splitter->scan.owner, /* start= */ 0);
	log->bytes = log->group.length;
	log->file++;
	splitter->ops->emit(splitter->ctx, shard, log->file, vector_span(&log->group));
	vector_free(&splitter->memory, &log->group);
}

void split_file(struct splitter *splitter, uint64_t number, struct rp_span bytes)
{
	log_scan_file(&splitter->scan, number, bytes, split_change, splitter);
	for (uint32_t shard = 0; shard < splitter->shards; shard++) {
		if (splitter->logs[shard].group.length > 0)
			emit_group(splitter, shard);
	}
}

void split_log_end(struct splitter *splitter)
{
	struct rp_span files;

	if (!log_scan_end(&splitter->scan))
		splitter->has_lost_changes = true;
	files = vector_span(&splitter->scan.files);
	foreach_element (struct scanned_file, file, files) {
		if (file->is_damaged)
			splitter->ops->damaged(splitter->ctx, file->number);
	}
	vector_free(&splitter->memory, &splitter->scan.files);
}

void split_end(struct splitter *splitter)
{
	for (uint32_t shard = 0; shard < splitter->shards; shard++) {
		const struct split_log *log = &splitter->logs[shard];
		const struct head_file head = head_make(/* first_file= */ 1, log->file, log->bytes);

		/*
		 * Lost changes may belong to any queue, so each new log must appear damaged to the
		 * recovery. A log appears so if it has a file and no head.
		 */
		if (splitter->has_lost_changes && log->file == 0)
			emit_group(splitter, shard);
		if (!splitter->has_lost_changes && log->file > 0)
			splitter->ops->emit(splitter->ctx, shard, /* file= */ 0, BYTES_OF(head));
	}
	allocator_fini(&splitter->allocator);
	free(splitter);
}
