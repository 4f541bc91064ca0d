/* SPDX-License-Identifier: Apache-2.0 */

/* Lists the copies in the files of a shard that does not run. See survey.h. */

#include <errno.h>

#include <durable/replica/record.h>
#include <durable/store/recovery.h>
#include <durable/survey.h>

/* The recovery forgets the bodies of the write-ahead log's messages at a fraction of this size. */
#define MEMORY_BYTES (1ull << 30)
#define FILE_BYTES (16u << 20)

struct walk {
	const struct rp_durable_survey *survey;
	struct store store;
	uint64_t last_number; /* A file with a higher number comes from a discarded write. */
	struct vector bytes;
	int error;
};

/* Returns true if the message at `ref` is intact in `read`, which covers the message's block. */
static bool is_intact(const struct rp_durable_io *read, const struct log_ref *ref)
{
	uint64_t offset = record_offset(ref) - read->offset;
	const struct rp_span item = {read->data + offset + RECORD_HEADER_BYTES, log_size(ref, 1)};
	uint32_t crc;

	if (offset + RECORD_HEADER_BYTES + item.length > read->read_bytes)
		return false;
	memcpy(&crc, read->data + offset, sizeof(crc));
	return crc == record_checksum(read->file.uid, SPACE_MESSAGES, log_id(ref),
			      /* buffer= */ NULL, item);
}

/* Reads a segment's block. Nothing is read for a block that has lost its file. */
static struct rp_durable_io read_block(struct walk *w, const struct segment *segment)
{
	const struct block *block = segment->block;
	struct rp_durable_io read = {.action = RP_DURABLE_READ,
		.offset = block->offset,
		.bytes = (uint32_t)segment_file_bytes(segment)};

	w->bytes.length = 0;
	read.data = vector_append(&w->store.io_memory, &w->bytes, read.bytes);
	if (block->file && w->error == 0) {
		read.file = block->file->id;
		w->error = w->survey->read(w->survey->read_ctx, &read, 1);
	}
	return read;
}

/* Counts the damaged messages of a segment in `out`, and no longer as intact. */
static void verify_segment(struct walk *w, struct segment *segment, struct rp_durable_surveyed *out)
{
	const struct block *block = segment->block;
	struct rp_durable_io read;

	/* The recovery has verified the messages of the write-ahead log. */
	if (!block || (block->file && block->file->id.number > w->last_number))
		return;
	read = read_block(w, segment);
	for (struct log_ref ref = {.segment = segment}; ref.index < segment->count; ref.index++) {
		if (log_desc(&ref)->state == DESC_SETTLED || is_intact(&read, &ref))
			continue;
		out->damaged_messages++;
		out->messages--;
		out->bytes -= log_size(&ref, 1);
	}
}

static void report_copy(struct walk *w, const struct copy *copy, enum rp_durable_recovery found)
{
	const struct log *log = copy->logs[SPACE_MESSAGES];
	struct rp_durable_surveyed out = {.name = vector_span(&copy->name),
		.uid = copy_uid(copy),
		.incarnation = copy->incarnation,
		.messages = copy_message_count(copy),
		.bytes = copy_message_bytes(copy),
		.epoch = copy->position.epoch,
		.sequence = copy->position.sequence,
		.has_lost_ids = found == RP_DURABLE_DAMAGED || copy->has_damaged_index,
		.origin = copy_origin(copy)};

	/* Every log looks foreign to a survey that does not know the owner. */
	if (w->survey->owner == 0)
		out.origin &= ~ORIGIN_FOREIGN;
	for (uint32_t i = 0; i < log->count; i++)
		verify_segment(w, log->segments[i], &out);
	if (w->error == 0)
		w->survey->found(w->survey->ctx, &out);
}

int rp_durable_survey(const struct rp_durable_survey *survey,
	const struct rp_durable_entry *entries, size_t count)
{
	static const struct rp_queue_ops no_ops;
	const struct rp_durable_ops ops = {.perform = survey->read};
	const struct rp_durable_config config = {survey->owner ? survey->owner : 1, FILE_BYTES};
	struct rp_queue_budget budget = {.limit_bytes = MEMORY_BYTES};
	const struct rp_queues_config engine = {
		.node = 1, .seed = 1, .shards = 1, .dead_after_ns = 1, .budget = &budget};
	struct rp_queues *qs = rp_queues_create(&engine, &no_ops, NULL, /* now_ns= */ 0);
	struct walk w = {.survey = survey};
	struct rp_list *node;
	int found;

	if (!qs)
		return -ENOMEM;
	for (size_t i = 0; i < count; i++) {
		if (entries[i].file.kind == RP_DURABLE_DATA)
			w.last_number = RP_MAX(w.last_number, entries[i].file.number);
	}
	store_init(&w.store, qs, &config, &ops, survey->read_ctx);
	found = recovery_run(&w.store, entries, count);
	w.error = RP_MIN(found, 0);
	rp_list_foreach (node, &w.store.copies) {
		if (w.error == 0)
			report_copy(&w, rp_list_entry(node, struct copy, link), found);
	}
	vector_free(&w.store.io_memory, &w.bytes);
	store_fini(&w.store);
	rp_queues_destroy(qs);
	return w.error != 0 ? w.error : found;
}

enum rp_durable_condition rp_durable_survey_condition(const struct rp_durable_surveyed *copy,
	uint64_t node, const struct rp_durable_record *record)
{
	static const struct rp_durable_record no_record;
	const struct rp_durable_copy_id id = {node, copy->incarnation};
	bool is_damaged = copy->has_lost_ids || copy->damaged_messages > 0;

	if (is_damaged && copy->origin == 0)
		return RP_CONDITION_INCOMPLETE;
	return record_condition(record ? record : &no_record, id, copy->origin);
}
