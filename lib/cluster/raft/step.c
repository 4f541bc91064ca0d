/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Drives libraft through raft_step(), and keeps the disk up to date with the log, the term and the
 * vote. One write is in progress at a time, and the next write takes whatever has accumulated.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/crc32c.h>

#include "raft_priv.h"

#define WRITE_RETRY_NS (250 * RP_NS_PER_MS)

void rp_raft_end(struct rp_raft *r, enum rp_raft_end reason)
{
	if (r->status.end == RP_RAFT_END_NONE)
		r->status.end = reason;
}

void raft_version_learn(struct rp_raft *r, uint8_t version)
{
	r->status.cluster_version = RP_MAX(r->status.cluster_version, version);
	if (version > RP_CLUSTER_VERSION_MAX)
		rp_raft_end(r, RP_RAFT_END_TOO_OLD);
}

static void take_entries(struct rp_raft *r, const struct raft_update *u)
{
	raft_log_truncate(&r->log, u->entries.index);
	r->written = RP_MIN(r->written, r->log.last);
	r->write.last = RP_MIN(r->write.last, r->log.last);
	for (unsigned i = 0; i < u->entries.n; i++) {
		const struct raft_entry *e = &u->entries.batch[i];

		raft_log_append(
			&r->log, e->term, e->type, (struct rp_span){e->buf.base, e->buf.len});
	}
	/* libraft passes the ownership of the entries' memory to its caller. */
	raft_free(u->entries.batch[0].batch);
}

int raft_step_event(struct rp_raft *r, struct raft_event *event)
{
	struct raft_update u;
	int status;

	event->time = r->now_ns / RP_NS_PER_MS;
	status = raft_step(&r->lib, event, &u);
	if (status != 0) {
		if (event->type != RAFT_SUBMIT && event->type != RAFT_TRANSFER)
			rp_raft_end(r, RP_RAFT_END_DIVERGED);
		return status;
	}
	if (raft_leads(r) && r->led_term != r->lib.current_term) {
		r->led_term = r->lib.current_term;
		r->led_ns = r->now_ns;
		r->votes.probe_end_ns = 0;
		r->transfer.target = 0;
		r->own_read.sequence = 0;
		for (uint32_t i = 0; i < r->peer_count; i++)
			r->peers[i].follower = (struct raft_follower){0};
	}
	if (u.flags & RAFT_UPDATE_ENTRIES)
		take_entries(r, &u);
	if (u.flags & RAFT_UPDATE_SNAPSHOT)
		raft_configuration_close(&u.snapshot.metadata.configuration);
	for (unsigned i = 0; (u.flags & RAFT_UPDATE_MESSAGES) && i < u.messages.n; i++)
		raft_send_library(r, &u.messages.batch[i]);
	return 0;
}

void raft_step_message(struct rp_raft *r, struct raft_message *m)
{
	m->server_address = "";
	raft_step_event(r, &(struct raft_event){.type = RAFT_RECEIVE, .receive.message = m});
}

bool raft_submit(struct rp_raft *r, enum raft_entry_type type, struct rp_span payload)
{
	struct raft_entry e = {.term = r->lib.current_term,
		.type = type,
		.buf = {(void *)payload.data, payload.length},
		.batch = raft_malloc(1)};

	if (raft_step_event(r, &(struct raft_event){.type = RAFT_SUBMIT, .submit = {&e, 1}}) == 0)
		return true;
	raft_free(e.batch);
	return false;
}

void raft_commit_config(struct rp_raft *r, uint64_t index)
{
	struct raft_event event = {.type = RAFT_CONFIGURATION, .configuration.index = index};
	struct rp_span bytes;

	if (index == 0 || r->lib.configuration_uncommitted_index != index)
		return;
	bytes = raft_log_get(&r->log, index).payload;
	if (raft_configuration_decode(&(struct raft_buffer){(void *)bytes.data, bytes.length},
		    &event.configuration.conf) == 0)
		raft_step_event(r, &event);
}

/*
 * libraft stops pipelining to a follower that has not responded since the previous timeout, and
 * timeouts can be a millisecond apart. An empty response stands in for each recent real one.
 */
static void vouch_for_followers(struct rp_raft *r)
{
	for (uint32_t i = 0; i < r->peer_count; i++) {
		uint64_t heard_ns = r->peers[i].follower.heard_ns;

		if (heard_ns != 0 && r->now_ns - heard_ns < r->election_ns / 2)
			raft_step_message(
				r, &(struct raft_message){.type = RAFT_APPEND_ENTRIES_RESULT,
					   .server_id = r->peers[i].id,
					   .append_entries_result.term = r->lib.current_term});
	}
}

void raft_step_timeout(struct rp_raft *r)
{
	const struct raft_server *self = raft_server_find(&r->lib.configuration, r->id);

	if (r->now_ns / RP_NS_PER_MS < raft_timeout(&r->lib))
		return;
	if (raft_leads(r)) {
		vouch_for_followers(r);
	} else if (self && self->role == RAFT_VOTER &&
		   raft_voter_count(&r->lib.configuration) == 1) {
		/* libraft lets the only voter elect itself without starting a new term. */
		r->lib.current_term++;
		r->lib.voted_for = r->id;
	}
	raft_step_event(r, &(struct raft_event){.type = RAFT_TIMEOUT});
}

/* ---- the disk ---- */

/* Encodes the state record. start.c decodes the record. */
static void state_encode(const struct rp_raft *r, struct rp_bytebuf *b)
{
	b->length = 0;
	rp_raft_put8(b, r->status.cluster_version);
	rp_raft_put64(b, r->disk);
	rp_raft_put64(b, r->lib.current_term);
	rp_raft_put64(b, r->lib.voted_for);
	rp_raft_put64(b, r->log.first);
	rp_raft_put64(b, r->log.last);
	rp_raft_put32(b, r->peer_count);
	for (uint32_t i = 0; i < r->peer_count; i++) {
		rp_raft_put64(b, r->peers[i].id);
		rp_raft_put64(b, r->peers[i].disk);
	}
	rp_raft_put64(b, r->applied);
	rp_raft_put32(b, rp_crc32c(0, b->data, b->length));
}

void raft_write_start(struct rp_raft *r)
{
	struct rp_raft_write *w = &r->write.request;

	if (r->write.open || r->now_ns < r->write.retry_ns ||
		(!r->state_changed && r->written == r->log.last &&
			r->durable_term == r->lib.current_term &&
			r->durable_vote == r->lib.voted_for))
		return;
	state_encode(r, &r->write.state);
	*w = (struct rp_raft_write){.state = rp_bytebuf_span(&r->write.state),
		.first = r->log.first,
		.from = r->written + 1,
		.count = (uint32_t)(r->log.last - r->written)};
	w->entries = rp_zalloc(w->count * sizeof(w->entries[0]));
	for (uint32_t i = 0; i < w->count; i++) {
		w->entries[i] = raft_log_entry(&r->log, w->from + i);
		w->entries[i]->references++;
	}
	r->write.open = true;
	r->write.began_ns = r->now_ns;
	r->write.term = r->lib.current_term;
	r->write.vote = r->lib.voted_for;
	r->write.last = r->log.last;
	r->state_changed = false;
	r->ops->write(r->ctx, w);
}

void raft_write_free(struct rp_raft *r)
{
	if (!r->write.open)
		return;
	for (uint32_t i = 0; i < r->write.request.count; i++)
		raft_entry_unref(r->write.request.entries[i]);
	free(r->write.request.entries);
	r->write.open = false;
}

void rp_raft_written(struct rp_raft *r, int status, uint64_t now_ns)
{
	r->now_ns = RP_MAX(r->now_ns, now_ns);
	r->write.has_hung = raft_write_hangs(r);
	/* Only a further write can show that the disk has recovered. */
	r->state_changed |= r->write.has_hung;
	raft_write_free(r);
	r->status.disk_full = status == -ENOSPC;
	if (status != 0) {
		r->status.log_writes_failed++;
		r->state_changed = true;
		r->write.retry_ns = r->now_ns + WRITE_RETRY_NS;
		if (status != -ENOSPC)
			rp_raft_end(r, RP_RAFT_END_IO);
		return;
	}
	r->status.log_writes++;
	r->durable_term = r->write.term;
	r->durable_vote = r->write.vote;
	r->written = RP_MAX(r->written, r->write.last);
	if (r->status.end != RP_RAFT_END_NONE)
		return;
	raft_send_held(r);
	if (!raft_is_installing(r) && r->written > r->lib.last_stored)
		raft_step_event(r, &(struct raft_event){.type = RAFT_PERSISTED_ENTRIES,
					   .persisted_entries.index = r->written});
}
