/* SPDX-License-Identifier: Apache-2.0 */

/* Redistributes the write-ahead logs over another number of shards. See split.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/format/split.h>

struct splitter {
	struct rp_queue_budget budget;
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
	struct splitter *s = calloc(1, sizeof(*s));

	RP_ASSERT(s != NULL);
	s->memory.budget = &s->budget;
	s->scan = (struct log_scan){.memory = &s->memory, .owner = owner};
	s->ops = ops;
	s->ctx = ctx;
	s->shards = shards;
	return s;
}

void split_log_begin(struct splitter *s, struct rp_span head)
{
	s->scan.head = head_check(head);
	if (!s->scan.head && head.length > 0)
		s->ops->damaged(s->ctx, 0);
}

static void split_change(void *ctx, const struct change *c)
{
	struct splitter *s = ctx;
	struct split_log *log = &s->logs[rp_hash_pick(c->hash, s->shards)];

	memcpy(vector_append(&s->memory, &log->group, c->bytes), c, c->bytes);
}

/* Emits the collected changes of a shard as a file with one group. */
static void emit_group(struct splitter *s, uint32_t shard)
{
	struct split_log *log = &s->logs[shard];

	if (log->file > 0)
		group_seal(&s->memory, &log->group, log->file, log->bytes);
	group_commit(&s->memory, &log->group, s->scan.owner, 0);
	log->bytes = log->group.length;
	s->ops->emit(s->ctx, shard, ++log->file, vector_span(&log->group));
	vector_free(&s->memory, &log->group);
}

void split_file(struct splitter *s, uint64_t number, struct rp_span bytes)
{
	log_scan_file(&s->scan, number, bytes, split_change, s);
	for (uint32_t shard = 0; shard < s->shards; shard++) {
		if (s->logs[shard].group.length > 0)
			emit_group(s, shard);
	}
}

void split_log_end(struct splitter *s)
{
	const struct scanned_file *f;
	struct rp_span files;

	s->has_lost_changes |= !log_scan_end(&s->scan);
	files = vector_span(&s->scan.files);
	while ((f = span_take(&files, sizeof(*f)))) {
		if (f->is_damaged)
			s->ops->damaged(s->ctx, f->number);
	}
	vector_free(&s->memory, &s->scan.files);
}

void split_end(struct splitter *s)
{
	for (uint32_t shard = 0; shard < s->shards; shard++) {
		const struct split_log *log = &s->logs[shard];
		const struct head_file head = head_make(1, log->file, log->bytes);

		/* A log that has a file and no head counts as damaged. */
		if (s->has_lost_changes && log->file == 0)
			emit_group(s, shard);
		if (!s->has_lost_changes && log->file > 0)
			s->ops->emit(s->ctx, shard, 0,
				(struct rp_span){(const uint8_t *)&head, sizeof(head)});
	}
	memory_fini(&s->memory);
	free(s);
}
