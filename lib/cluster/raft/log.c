/* SPDX-License-Identifier: Apache-2.0 */

/* The Raft log in memory (log_priv.h), and the stored form of entries and snapshots (disk.h). */

#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/crc32c.h>

#include "log_priv.h"

/* The index, the term, the type and the checksum. */
#define RECORD_OVERHEAD_BYTES 21

static struct raft_record record_decode(const uint8_t *bytes, size_t length)
{
	struct rp_reader r = rp_reader_of(bytes, length);
	struct raft_record out;

	out.index = rp_read_le64(&r);
	out.term = rp_read_le64(&r);
	out.type = rp_read_u8(&r);
	out.payload = (struct rp_span){r.pos, length - RECORD_OVERHEAD_BYTES};
	return out;
}

bool raft_record_parse(struct rp_span bytes, struct raft_record *out)
{
	if (bytes.length < RECORD_OVERHEAD_BYTES || !rp_crc32c_matches(bytes))
		return false;
	*out = record_decode(bytes.data, bytes.length);
	return true;
}

struct raft_record raft_log_get(const struct raft_entries *log, uint64_t index)
{
	const struct rp_raft_entry *e = raft_log_entry(log, index);

	return record_decode(e->record, e->length);
}

void raft_log_append(struct raft_entries *log, uint64_t term, uint8_t type, struct rp_span payload)
{
	size_t length = RECORD_OVERHEAD_BYTES + payload.length, count = log->last + 1 - log->first;
	struct rp_raft_entry *e = malloc(sizeof(*e) + length);
	struct rp_writer w;

	RP_ASSERT(e != NULL);
	e->references = 1;
	e->length = (uint32_t)length;
	w = rp_writer_of(e->record, length);
	rp_write_le64(&w, ++log->last);
	rp_write_le64(&w, term);
	rp_write_u8(&w, type);
	rp_write_bytes(&w, payload.data, payload.length);
	rp_write_le32(&w, rp_crc32c(0, e->record, length - sizeof(uint32_t)));
	if (count == log->size) {
		log->size = 2 * log->size + 64;
		log->at = realloc(log->at, log->size * sizeof(log->at[0]));
		RP_ASSERT(log->at != NULL);
	}
	log->at[count] = e;
}

void raft_entry_unref(struct rp_raft_entry *e)
{
	if (--e->references == 0)
		free(e);
}

void raft_log_truncate(struct raft_entries *log, uint64_t index)
{
	while (log->last >= index)
		raft_entry_unref(raft_log_entry(log, log->last--));
}

void raft_log_trim(struct raft_entries *log, uint64_t index)
{
	if (index == log->first)
		return;
	for (uint64_t i = log->first; i < index; i++)
		raft_entry_unref(raft_log_entry(log, i));
	memmove(log->at, log->at + (index - log->first),
		(log->last + 1 - index) * sizeof(log->at[0]));
	log->first = index;
}

void raft_log_reset(struct raft_entries *log, uint64_t first)
{
	if (log->at)
		raft_log_truncate(log, log->first);
	free(log->at);
	*log = (struct raft_entries){.first = first, .last = first - 1};
}

/* A sink that computes the checksum of the bytes that it passes on. */
struct summing_sink {
	rp_kv_image_sink_fn sink;
	void *ctx;
	uint32_t crc;
};

static void sum_and_pass(void *ctx, const void *data, size_t length)
{
	struct summing_sink *s = ctx;

	s->crc = rp_crc32c(s->crc, data, length);
	s->sink(s->ctx, data, length);
}

void rp_raft_snapshot_write(
	const struct rp_raft_snapshot *snapshot, rp_kv_image_sink_fn sink, void *ctx)
{
	struct summing_sink s = {.sink = sink, .ctx = ctx};

	if (!snapshot->image) {
		sink(ctx, snapshot->bytes.data, snapshot->bytes.length);
		return;
	}
	sum_and_pass(&s, snapshot->bytes.data, snapshot->bytes.length);
	rp_kv_image_write(snapshot->image, sum_and_pass, &s);
	sink(ctx, &s.crc, sizeof(s.crc));
}
