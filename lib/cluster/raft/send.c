/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Keeps the table of peers, and encodes and sends messages. No message leaves while the term or the
 * vote in memory is newer than that on the disk, except for a greeting with the disk's term.
 */

#include "raft_priv.h"

/* Further messages are dropped while this many bytes are held. */
#define HELD_BYTES_MAX (1u << 20)

struct raft_server *raft_server_find(const struct raft_configuration *c, uint64_t id)
{
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].id == id)
			return &c->servers[i];
	return NULL;
}

uint32_t raft_voter_count(const struct raft_configuration *c)
{
	uint32_t count = 0;

	for (unsigned i = 0; i < c->n; i++)
		count += c->servers[i].role == RAFT_VOTER;
	return count;
}

struct raft_peer *raft_peer_get(struct rp_raft *r, uint64_t id)
{
	uint32_t i;

	for (i = 0; i < r->peer_count; i++)
		if (r->peers[i].id == id)
			return &r->peers[i];
	if (r->peer_count < RAFT_PEERS_MAX) {
		r->peer_count++;
	} else {
		/* The table is larger than a configuration and the member list together. */
		for (i = 0; raft_server_find(&r->lib.configuration, r->peers[i].id) ||
			    rp_raft_member_find(&r->machine, r->peers[i].id);)
			i++;
	}
	r->peers[i] = (struct raft_peer){.id = id};
	return &r->peers[i];
}

uint64_t raft_term_of(const struct rp_raft *r, uint64_t index)
{
	if (index >= r->log.first && index <= r->log.last)
		return raft_log_get(&r->log, index).term;
	return index == r->snapshot.index ? r->snapshot.term : 0;
}

uint64_t raft_known_leader(const struct rp_raft *r)
{
	if (raft_leads(r))
		return r->id;
	return r->followed_term == r->lib.current_term &&
			       r->now_ns - r->followed_ns < r->election_ns
		       ? r->followed
		       : 0;
}

uint8_t raft_disk_flags(const struct rp_raft *r)
{
	if (r->status.disk_full)
		return WIRE_FLAG_DISK_FULL;
	return r->write.has_hung || raft_write_hangs(r) ? WIRE_FLAG_DISK_HUNG : 0;
}

bool raft_can_store(struct rp_raft *r, uint64_t id)
{
	const struct raft_peer *p;

	if (id == r->id)
		return raft_disk_flags(r) == 0;
	p = raft_peer_get(r, id);
	if (p->follower.heard_ns == 0 || r->now_ns - p->follower.heard_ns >= r->election_ns)
		return false;
	return !(p->flags & (WIRE_FLAG_DISK_FULL | WIRE_FLAG_DISK_HUNG));
}

bool raft_cluster_can_commit(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->lib.configuration;
	uint64_t leader = raft_known_leader(r);
	uint32_t count = 0;

	if (leader == 0)
		return false;
	if (leader != r->id)
		return raft_peer_get(r, leader)->flags & WIRE_FLAG_CAN_COMMIT;
	for (const struct raft_server *s = c->servers; s < c->servers + c->n; s++)
		count += s->role == RAFT_VOTER && raft_can_store(r, s->id);
	return count > raft_voter_count(c) / 2;
}

static bool vote_is_durable(const struct rp_raft *r)
{
	return r->durable_term == r->lib.current_term && r->durable_vote == r->lib.voted_for;
}

struct rp_bytebuf *raft_message_begin(struct rp_raft *r, enum raft_wire_type type, uint64_t term)
{
	uint8_t flags = raft_disk_flags(r) | r->aside.flags;

	if (raft_leads(r) && raft_cluster_can_commit(r))
		flags |= WIRE_FLAG_CAN_COMMIT;
	if (r->edge.is_self)
		flags |= WIRE_FLAG_EDGE;
	r->message.length = 0;
	rp_raft_put8(&r->message, type);
	rp_raft_put8(&r->message, flags);
	rp_raft_put64(&r->message, r->disk);
	rp_raft_put64(&r->message, term);
	return &r->message;
}

static bool transmit(struct rp_raft *r, uint64_t node, struct rp_span message)
{
	bool sent = r->ops->send(r->ctx, node, message);

	r->status.messages_sent += sent;
	return sent;
}

bool raft_message_send(struct rp_raft *r, uint64_t node)
{
	/* libraft responds to this member itself after a forced entry. */
	if (node == 0 || node == r->id || r->status.end != RP_RAFT_END_NONE)
		return false;
	if (vote_is_durable(r))
		return transmit(r, node, rp_bytebuf_span(&r->message));
	if (r->held.length >= HELD_BYTES_MAX)
		return false;
	rp_raft_put64(&r->held, node);
	rp_raft_put_span(&r->held, rp_bytebuf_span(&r->message));
	return true;
}

void raft_send_held(struct rp_raft *r)
{
	struct rp_reader held;

	if (r->held.length == 0 || !vote_is_durable(r))
		return;
	held = rp_reader_of(r->held.data, r->held.length);
	while (rp_reader_left(&held) > 0) {
		uint64_t node = rp_read_le64(&held);

		transmit(r, node, rp_raft_read_span(&held));
	}
	rp_bytebuf_free(&r->held);
}

static bool send_numbers_in(struct rp_raft *r, uint64_t node, enum raft_wire_type type,
	uint64_t term, const uint64_t *numbers, unsigned count)
{
	rp_bytebuf_append(raft_message_begin(r, type, term), numbers, count * sizeof(numbers[0]));
	return raft_message_send(r, node);
}

bool raft_send_numbers(struct rp_raft *r, uint64_t node, enum raft_wire_type type,
	const uint64_t *numbers, unsigned count)
{
	return send_numbers_in(r, node, type, r->lib.current_term, numbers, count);
}

void raft_send_greeting(struct rp_raft *r, uint64_t node)
{
	if (r->status.end == RP_RAFT_END_NONE)
		transmit(r, node,
			rp_bytebuf_span(raft_message_begin(r, WIRE_HELLO, r->durable_term)));
}

/* Sends entries in messages of about chunk_bytes. libraft limits only the number of entries. */
static void send_entries(struct rp_raft *r, uint64_t node, const struct raft_append_entries *a)
{
	struct raft_follower *f = &raft_peer_get(r, node)->follower;
	uint64_t at = a->prev_log_index, term = a->prev_log_term, last = at + a->n_entries;

	do {
		struct rp_bytebuf *b = raft_message_begin(r, WIRE_APPEND, a->term);

		rp_raft_put64(b, at);
		rp_raft_put64(b, term);
		rp_raft_put64(b, a->leader_commit);
		while (at < last) {
			const struct rp_raft_entry *e = raft_log_entry(&r->log, ++at);

			rp_raft_put_span(b, (struct rp_span){e->record, e->length});
			if (b->length >= r->chunk_bytes)
				break;
		}
		term = raft_term_of(r, at);
		if (!raft_message_send(r, node))
			return;
		f->sent = at;
		f->noticed = RP_MIN(at, (uint64_t)a->leader_commit);
	} while (at < last);
}

void raft_send_library(struct rp_raft *r, const struct raft_message *m)
{
	const struct raft_append_entries_result *appended = &m->append_entries_result;
	const struct raft_request_vote_result *voted = &m->request_vote_result;
	const struct raft_request_vote *vote = &m->request_vote;
	struct raft_follower *f;

	switch (m->type) {
	case RAFT_APPEND_ENTRIES:
		send_entries(r, m->server_id, &m->append_entries);
		break;
	case RAFT_APPEND_ENTRIES_RESULT:
		send_numbers_in(r, m->server_id, WIRE_APPENDED, appended->term,
			(uint64_t[]){appended->rejected, appended->last_log_index}, 2);
		break;
	case RAFT_REQUEST_VOTE:
		send_numbers_in(r, m->server_id, WIRE_VOTE, vote->term,
			(uint64_t[]){vote->last_log_index, vote->last_log_term, vote->pre_vote,
				vote->disrupt_leader},
			4);
		break;
	case RAFT_REQUEST_VOTE_RESULT:
		/*
		 * libraft answers a pre-vote in the term of the request. A candidate with an old
		 * term and the longest log would never learn the current term, and could never win.
		 */
		send_numbers_in(r, m->server_id, WIRE_VOTED,
			RP_MAX(voted->term, r->lib.current_term),
			(uint64_t[]){voted->vote_granted, voted->pre_vote}, 2);
		break;
	case RAFT_TIMEOUT_NOW:
		send_numbers_in(r, m->server_id, WIRE_TIMEOUT_NOW, m->timeout_now.term,
			(uint64_t[]){m->timeout_now.last_log_index, m->timeout_now.last_log_term},
			2);
		break;
	case RAFT_INSTALL_SNAPSHOT:
		/* libraft repeats this request during a transfer. snapshot.c sends the chunks. */
		f = &raft_peer_get(r, m->server_id)->follower;
		if (f->snapshot_index != r->snapshot.index)
			f->snapshot_offset = f->chunk_ns = 0;
		f->snapshot_index = r->snapshot.index;
		break;
	}
}

void raft_send_commit(struct rp_raft *r)
{
	for (unsigned i = 0; raft_leads(r) && i < r->lib.configuration.n; i++) {
		uint64_t node = r->lib.configuration.servers[i].id, index, term;
		struct raft_follower *f;

		if (node == r->id)
			continue;
		f = &raft_peer_get(r, node)->follower;
		index = RP_MIN((uint64_t)r->lib.commit_index, f->sent);
		term = index > f->noticed ? raft_term_of(r, index) : 0;
		if (term == 0)
			continue;
		f->noticed = index;
		raft_send_numbers(r, node, WIRE_COMMIT, (uint64_t[]){index, term}, 2);
	}
}
