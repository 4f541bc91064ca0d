/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Takes snapshots to bound the log, sends them to followers that are too far behind, and installs
 * the snapshots of the leader. A snapshot travels in chunks, each of which is acknowledged.
 *
 * The log is shortened only after the snapshot is durable. start.c repairs the state that a crash
 * between those two writes leaves.
 */

#include <errno.h>

#include <base/util/crc32c.h>

#include "raft_priv.h"

/*
 * A snapshot is also taken after this many bytes of entries, or the last snapshot's size if more.
 */
#define LOG_BYTES (64u << 20)
/* The log keeps this much of what a snapshot covers, for followers that are slightly behind. */
#define TRAILING_ENTRIES 5000u
#define TRAILING_BYTES (16u << 20)
/* An edge node divides both sizes by this number, because its directory is usually in memory. */
#define EDGE_DIVISOR 8
/* A store above this size is saved only when the log weighs a part of the store's size. */
#define SMALL_STORE_BYTES (8u << 20)
#define STORE_TO_LOG_DIVISOR 4
/* What an entry weighs besides its payload, for its memory and for its replay at a restart. */
#define ENTRY_WEIGHT_BYTES 256
#define SAVE_RETRY_NS (2 * RP_NS_PER_S)

static uint64_t size_for_role(const struct rp_raft *r, uint64_t bytes)
{
	return r->edge.is_self ? bytes / EDGE_DIVISOR : bytes;
}

uint8_t raft_version_of(struct rp_span bytes)
{
	if (bytes.length == 0 || !rp_crc32c_matches(bytes))
		return 0;
	return bytes.data[0];
}

/* Decodes the head of a snapshot, which may lack the rest. */
static bool head_parse(struct rp_span bytes, struct raft_snapshot_head *out)
{
	struct rp_reader r = rp_reader_of(bytes.data, bytes.length);

	out->format = rp_read_u8(&r);
	out->index = rp_read_le64(&r);
	out->term = rp_read_le64(&r);
	out->config_index = rp_read_le64(&r);
	out->config = rp_raft_read_span(&r);
	if (r.bad || rp_reader_left(&r) < sizeof(uint32_t))
		return false;
	out->machine = (struct rp_span){r.pos, rp_reader_left(&r) - sizeof(uint32_t)};
	if (out->format < RP_CLUSTER_VERSION_FIRST || out->format > RP_CLUSTER_VERSION_MAX)
		return false;
	return out->term > 0 && out->config_index > 0 && out->config_index <= out->index &&
	       out->index < INT64_MAX;
}

bool raft_snapshot_parse(struct rp_span bytes, struct raft_snapshot_head *out)
{
	return rp_crc32c_matches(bytes) && head_parse(bytes, out) &&
	       raft_config_is_valid(out->config) && raft_machine_is_valid(out->machine);
}

struct raft_snapshot_metadata raft_snapshot_metadata(const struct raft_snapshot_head *head)
{
	return (struct raft_snapshot_metadata){.index = head->index,
		.term = head->term,
		.configuration = raft_config_decode(head->config),
		.configuration_index = head->config_index};
}

static void stored_set(struct rp_raft *r, const struct raft_snapshot_head *head, uint64_t bytes)
{
	r->snapshot.index = head->index;
	r->snapshot.term = head->term;
	r->snapshot.bytes = bytes;
	r->snapshot.damaged = false;
}

void raft_snapshot_load(struct rp_raft *r, const struct raft_snapshot_head *head, uint64_t bytes)
{
	raft_machine_load(&r->machine, head->machine, head->format);
	raft_version_learn(r, r->machine.version);
	raft_config_applied(r, head->config_index, head->config);
	r->applied = head->index;
	r->applied_term = head->term;
	r->applied_bytes = 0;
	stored_set(r, head, bytes);
	/* The samples have measured the history of the store that is now replaced. */
	for (size_t i = 0; i < RP_ARRAY_SIZE(r->samples); i++)
		r->samples[i].history_bytes = 0;
}

/* ---- this member's snapshots ---- */

/* A snapshot writes the whole store, so its cost must be in proportion to the log that it frees. */
static bool log_is_worth_a_snapshot(const struct rp_raft *r)
{
	uint64_t entries = r->applied - r->snapshot.index;
	uint64_t log_bytes = r->applied_bytes + entries * ENTRY_WEIGHT_BYTES;
	struct rp_kv_stats stats;

	rp_kv_stats_get(r->machine.kv, &stats);
	return stats.bytes < SMALL_STORE_BYTES || log_bytes >= stats.bytes / STORE_TO_LOG_DIVISOR;
}

static bool take_is_due(const struct rp_raft *r)
{
	/* A follower that is receiving a snapshot will need the entries after it, so those stay. */
	uint64_t factor =
		r->snapshot.sent_ns != 0 && r->now_ns - r->snapshot.sent_ns < 10 * r->election_ns
			? 4
			: 1;
	uint64_t due_bytes = RP_MAX(size_for_role(r, LOG_BYTES), r->snapshot.bytes);

	if (r->applied > r->written || !rp_kv_compact_done(r->machine.kv))
		return false;
	if (r->snapshot.damaged)
		return true;
	if (r->applied > r->snapshot.index && r->applied_bytes >= factor * due_bytes)
		return true;
	return r->applied - r->snapshot.index >= factor * r->snapshot_entries &&
	       log_is_worth_a_snapshot(r);
}

static void take(struct rp_raft *r)
{
	struct rp_bytebuf *b = &r->save.request.bytes;

	rp_raft_put8(b, r->machine.version);
	rp_raft_put64(b, r->applied);
	rp_raft_put64(b, r->applied_term);
	rp_raft_put64(b, r->applied_config_index);
	rp_raft_put_span(b, rp_bytebuf_span(&r->applied_config));
	raft_machine_save(&r->machine, b);
	r->save.request.image = rp_kv_image_take(r->machine.kv);
	r->save.state = SAVE_OWN;
	r->ops->snapshot_save(r->ctx, &r->save.request);
}

static void own_saved(struct rp_raft *r, const struct raft_snapshot_head *head, uint64_t bytes)
{
	uint64_t first = head->index + 1, kept = 0;
	uint64_t trailing_bytes = size_for_role(r, TRAILING_BYTES);
	bool is_new = head->index > r->snapshot.index;

	stored_set(r, head, bytes);
	r->status.snapshots_saved++;
	if (!is_new)
		return;
	while (first > r->log.first &&
		head->index + 1 - first < RP_MIN(TRAILING_ENTRIES, r->snapshot_entries / 2) &&
		(kept += raft_log_entry(&r->log, first - 1)->length) <= trailing_bytes)
		first--;
	raft_step_event(r, &(struct raft_event){.type = RAFT_SNAPSHOT,
				   .snapshot = {raft_snapshot_metadata(head),
					   (unsigned)(head->index + 1 - first)}});
	raft_log_trim(&r->log, first);
	r->applied_bytes = 0;
	for (uint64_t i = head->index + 1; i <= r->applied; i++)
		r->applied_bytes += raft_log_entry(&r->log, i)->length;
	r->state_changed = true;
}

/* ---- sending ---- */

static void chunk_send(struct rp_raft *r, struct raft_peer *p)
{
	struct raft_follower *f = &p->follower;
	size_t length = RP_MIN(r->snapshot.bytes - f->snapshot_offset, (uint64_t)r->chunk_bytes);
	struct rp_bytebuf *b = raft_message_begin(r, WIRE_CHUNK, r->lib.current_term);

	rp_raft_put64(b, r->snapshot.index);
	rp_raft_put64(b, r->snapshot.bytes);
	rp_raft_put64(b, f->snapshot_offset);
	f->chunk_ns = r->now_ns;
	if (r->ops->snapshot_read(r->ctx, f->snapshot_offset, rp_bytebuf_extend(b, length), length))
		raft_message_send(r, p->id);
	else
		r->snapshot.damaged = true;
}

void raft_snapshot_on_ack(struct rp_raft *r, struct raft_peer *p, struct rp_reader *body)
{
	uint64_t index = rp_read_le64(body), offset = rp_read_le64(body);
	struct raft_follower *f = &p->follower;

	if (body->bad || index != f->snapshot_index || index != r->snapshot.index ||
		offset == f->snapshot_offset)
		return;
	r->snapshot.sent_ns = r->now_ns;
	r->snapshot.damaged |= offset == RAFT_OFFSET_DAMAGED;
	f->snapshot_offset = offset;
	f->chunk_ns = 0;
	if (offset >= r->snapshot.bytes)
		f->snapshot_index = 0;
}

static void sends_run(struct rp_raft *r)
{
	for (struct raft_peer *p = r->peers; p < r->peers + r->peer_count; p++) {
		struct raft_follower *f = &p->follower;
		raft_index match = 0;

		if (f->snapshot_index == 0)
			continue;
		if (raft_match_index(&r->lib, p->id, &match) != 0 || match >= f->snapshot_index ||
			f->snapshot_index != r->snapshot.index ||
			f->snapshot_offset > r->snapshot.bytes)
			f->snapshot_index = 0;
		else if (!r->snapshot.damaged &&
			 (f->chunk_ns == 0 || r->now_ns - f->chunk_ns >= r->election_ns))
			chunk_send(r, p);
	}
}

/* ---- receiving ---- */

static bool incoming_is_complete(const struct rp_raft *r)
{
	return r->incoming.bytes.length > 0 && r->incoming.bytes.length == r->incoming.total;
}

/* Stores a chunk, and returns the offset that the leader should send next. */
static uint64_t chunk_store(struct rp_raft *r, uint64_t from, uint64_t index, uint64_t total,
	uint64_t offset, struct rp_span chunk)
{
	struct rp_bytebuf *b = &r->incoming.bytes;
	struct raft_snapshot_head head;
	uint8_t version;

	if (raft_is_installing(r) || index <= r->snapshot.index)
		return total;
	if (r->incoming.term != r->lib.current_term || r->incoming.index != index ||
		r->incoming.total != total)
		rp_bytebuf_free(b);
	r->incoming.from = from;
	r->incoming.term = r->lib.current_term;
	r->incoming.index = index;
	r->incoming.total = total;
	r->incoming.heard_ns = r->now_ns;
	if (offset != b->length || chunk.length == 0 || chunk.length > total - offset)
		return b->length;
	rp_bytebuf_append(b, chunk.data, chunk.length);
	if (b->length < total || (raft_snapshot_parse(rp_bytebuf_span(b), &head) &&
					 head.index == index && head.term <= r->lib.current_term))
		return b->length;
	/* A snapshot of a newer version is not damaged, and must not replace this member's data. */
	version = raft_version_of(rp_bytebuf_span(b));
	if (version > RP_CLUSTER_VERSION_MAX)
		raft_version_learn(r, version);
	else
		r->status.snapshots_failed++;
	rp_bytebuf_free(b);
	return RAFT_OFFSET_DAMAGED;
}

void raft_snapshot_on_chunk(struct rp_raft *r, uint64_t from, struct rp_reader *body)
{
	uint64_t index = rp_read_le64(body), total = rp_read_le64(body),
		 offset = rp_read_le64(body);

	if (body->bad)
		return;
	offset = chunk_store(
		r, from, index, total, offset, (struct rp_span){body->pos, rp_reader_left(body)});
	raft_send_numbers(r, from, WIRE_CHUNK_ACK, (uint64_t[]){index, offset}, 2);
}

/* Offers the received snapshot to libraft, and starts to save it if libraft needs it. */
static void install_begin(struct rp_raft *r)
{
	struct raft_snapshot_head head;

	/* For an old term, libraft would acknowledge an uninitialised index. */
	if (r->incoming.term == r->lib.current_term &&
		head_parse(rp_bytebuf_span(&r->incoming.bytes), &head) && head.index > r->applied)
		raft_step_message(r, &(struct raft_message){.type = RAFT_INSTALL_SNAPSHOT,
					     .server_id = r->incoming.from,
					     .install_snapshot = {.term = r->incoming.term,
						     .last_index = head.index,
						     .last_term = head.term,
						     .conf = raft_config_decode(head.config),
						     .conf_index = head.config_index}});
	if (!r->lib.snapshot.installing) {
		rp_bytebuf_free(&r->incoming.bytes);
		return;
	}
	r->save.request.bytes = r->incoming.bytes;
	r->incoming.bytes = (struct rp_bytebuf){0};
	r->save.state = SAVE_RECEIVED;
	r->ops->snapshot_save(r->ctx, &r->save.request);
}

static void install_finish(struct rp_raft *r, const struct raft_snapshot_head *head, uint64_t bytes)
{
	rp_kv_set_now(r->machine.kv, r->now_ns);
	raft_snapshot_load(r, head, bytes);
	raft_log_reset(&r->log, head->index + 1);
	r->written = head->index;
	r->write.last = 0;
	r->state_changed = true;
	r->status.snapshots_installed++;
	raft_step_event(r, &(struct raft_event){.type = RAFT_PERSISTED_SNAPSHOT,
				   .persisted_snapshot = {raft_snapshot_metadata(head), 0, true}});
	/* The snapshot may contain any of the proposals that this member has sent. */
	raft_proposals_abandon(r, RP_RAFT_TIMED_OUT);
}

void rp_raft_snapshot_saved(struct rp_raft *r, int status, uint64_t bytes, uint64_t now_ns)
{
	bool received = r->save.state == SAVE_RECEIVED;
	struct raft_snapshot_head head;

	r->now_ns = RP_MAX(r->now_ns, now_ns);
	r->save.state = SAVE_IDLE;
	if (status != 0) {
		r->status.snapshots_failed++;
		r->save.retry_ns = r->now_ns + SAVE_RETRY_NS;
		if (status != -ENOSPC)
			rp_raft_end(r, RP_RAFT_END_IO);
		if (received) {
			r->save.state = SAVE_RECEIVED_WAIT;
			return;
		}
	} else if (head_parse(rp_bytebuf_span(&r->save.request.bytes), &head)) {
		if (received)
			install_finish(r, &head, bytes);
		else
			own_saved(r, &head, bytes);
	}
	rp_bytebuf_free(&r->save.request.bytes);
	rp_kv_image_free(r->save.request.image);
	r->save.request.image = NULL;
}

void raft_snapshot_run(struct rp_raft *r)
{
	bool may_save = r->now_ns >= r->save.retry_ns;

	if (r->save.state == SAVE_RECEIVED_WAIT && may_save) {
		r->save.state = SAVE_RECEIVED;
		r->ops->snapshot_save(r->ctx, &r->save.request);
	} else if (r->save.state == SAVE_IDLE && incoming_is_complete(r)) {
		install_begin(r);
	} else if (r->save.state == SAVE_IDLE && may_save && take_is_due(r)) {
		take(r);
	}
	if (!incoming_is_complete(r) && r->now_ns - r->incoming.heard_ns > 10 * r->election_ns)
		rp_bytebuf_free(&r->incoming.bytes);
	sends_run(r);
}
