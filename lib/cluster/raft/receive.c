/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Handles the messages of other members. libraft asserts on unexpected input and mishandles a few
 * legal messages, so this file checks and reshapes each message first. See "Guards" in
 * docs/internals/raft.md.
 */

#include <stdlib.h>

#include "raft_priv.h"

/* The most entries of one message. libraft has at most half as many in flight. */
#define MESSAGE_ENTRIES_MAX 64

/* The envelope of a message. A handler sets body.bad if the message is malformed. */
struct message {
	struct raft_peer *peer;
	uint64_t from, term;
	struct rp_reader body;
};

/* ---- entries ---- */

static void step_append(struct rp_raft *r, const struct message *m, struct raft_append_entries a)
{
	/* libraft frees this pointer, or returns the pointer with the first accepted entry. */
	void *batch = a.n_entries > 0 ? raft_malloc(1) : NULL;

	for (unsigned i = 0; i < a.n_entries; i++)
		a.entries[i].batch = batch;
	a.term = m->term;
	raft_step_message(
		r, &(struct raft_message){
			   .type = RAFT_APPEND_ENTRIES, .server_id = m->from, .append_entries = a});
}

static void entries_skip(struct raft_append_entries *a, unsigned count)
{
	a->prev_log_index += count;
	a->prev_log_term = a->entries[count - 1].term;
	a->entries += count;
	a->n_entries -= count;
}

/*
 * Passes entries to libraft in parts, so that a configuration is always first in its part. libraft
 * records a configuration under the index of the message's first new entry.
 */
static void entries_feed(struct rp_raft *r, const struct message *m, struct raft_append_entries a)
{
	do {
		struct raft_append_entries part = a;
		bool matches = raft_term_of(r, a.prev_log_index) == a.prev_log_term;

		for (part.n_entries = RP_MIN(a.n_entries, 1u);
			part.n_entries < a.n_entries &&
			a.entries[part.n_entries].type != RAFT_CHANGE;)
			part.n_entries++;
		/*
		 * libraft tracks one uncommitted configuration. A leader appends a configuration
		 * only after the previous one is committed, even if this member does not know that
		 * yet.
		 */
		if (matches && a.n_entries > 0 && a.entries[0].type == RAFT_CHANGE &&
			r->lib.configuration_uncommitted_index <= a.prev_log_index)
			raft_commit_config(r, r->lib.configuration_uncommitted_index);
		/* libraft would lower its commit index to the end of an old message. */
		if (a.prev_log_index + part.n_entries < r->lib.commit_index)
			part.leader_commit = 0;
		step_append(r, m, part);
		if (!matches || part.n_entries == 0 || r->status.end != RP_RAFT_END_NONE)
			return;
		entries_skip(&a, part.n_entries);
	} while (a.n_entries > 0);
}

static bool entries_parse(struct message *m, struct raft_append_entries *a)
{
	uint64_t term;

	a->prev_log_index = rp_read_le64(&m->body);
	a->prev_log_term = term = rp_read_le64(&m->body);
	a->leader_commit = rp_read_le64(&m->body);
	while (!m->body.bad && rp_reader_left(&m->body) > 0) {
		struct raft_record e;

		if (a->n_entries == MESSAGE_ENTRIES_MAX ||
			!raft_record_parse(rp_raft_read_span(&m->body), &e) ||
			e.index != a->prev_log_index + a->n_entries + 1 || e.term < term ||
			e.type < RAFT_COMMAND || e.type > RAFT_CHANGE ||
			(e.index == 1 && (e.term != 1 || e.type != RAFT_CHANGE)) ||
			(e.type == RAFT_CHANGE && !raft_config_is_valid(e.payload)))
			return false;
		term = e.term;
		a->entries[a->n_entries++] = (struct raft_entry){.term = e.term,
			.type = e.type,
			.buf = {(void *)e.payload.data, e.payload.length}};
	}
	return !m->body.bad && term <= m->term && a->prev_log_index < INT64_MAX &&
	       (a->prev_log_index == 0) == (a->prev_log_term == 0);
}

static void on_append(struct rp_raft *r, struct message *m)
{
	struct raft_entry entries[MESSAGE_ENTRIES_MAX];
	struct raft_append_entries a = {.entries = entries};
	uint64_t covered = r->snapshot.index;

	if (!entries_parse(m, &a) || m->term == 0 ||
		(raft_leads(r) && m->term == r->lib.current_term)) {
		m->body.bad = true;
		return;
	}
	/*
	 * For an old term, libraft responds in the current term with an uninitialised index. The
	 * sender may lead the current term by now, and would take that index as stored.
	 */
	if (m->term < r->lib.current_term) {
		raft_send_numbers(r, m->from, WIRE_APPENDED, (uint64_t[]){0, 0}, 2);
		return;
	}
	r->followed = m->from;
	r->followed_term = m->term;
	r->followed_ns = r->now_ns;
	r->behind.leader_commit = a.leader_commit;
	if (raft_is_installing(r)) {
		step_append(r, m, (struct raft_append_entries){0});
		return;
	}
	/* libraft takes an entry that the snapshot has replaced for a missing one. */
	if (a.prev_log_index + a.n_entries < covered)
		a = (struct raft_append_entries){
			.prev_log_index = covered, .prev_log_term = r->snapshot.term};
	else if (a.prev_log_index < covered)
		entries_skip(&a, (unsigned)(covered - a.prev_log_index));
	if (r->status.disk_full || raft_disk_lags(r))
		a.n_entries = 0;
	entries_feed(r, m, a);
}

static void on_appended(struct rp_raft *r, struct message *m)
{
	uint64_t rejected = rp_read_le64(&m->body), last = rp_read_le64(&m->body);
	raft_index match = 0;

	if (m->body.bad || raft_match_index(&r->lib, m->from, &match) != 0)
		return;
	if (m->term == r->lib.current_term) {
		m->peer->follower.heard_ns = r->now_ns;
		/*
		 * The message may be old. Only the follower can tell whether it has lost entries.
		 */
		if (rejected != 0 && last < match)
			raft_send_numbers(r, m->from, WIRE_MATCH, (uint64_t[]){match}, 1);
		/* libraft asserts that no rejection contradicts an earlier acknowledgement. */
		if (rejected != 0 && rejected <= match)
			rejected = last = 0;
		else if (rejected != 0)
			last = RP_MIN(RP_MAX(last, (uint64_t)match), rejected - 1);
	}
	raft_step_message(
		r, &(struct raft_message){.type = RAFT_APPEND_ENTRIES_RESULT,
			   .server_id = m->from,
			   .append_entries_result = {
				   .term = m->term, .rejected = rejected, .last_log_index = last}});
}

/* Advances the commit index as a heartbeat would, but without a response. */
static void on_commit(struct rp_raft *r, struct message *m)
{
	uint64_t index = rp_read_le64(&m->body), term = rp_read_le64(&m->body);

	if (!m->body.bad && !raft_is_installing(r) && index > r->lib.commit_index && term != 0 &&
		raft_term_of(r, index) == term)
		r->lib.commit_index = index;
}

/* ---- elections ---- */

static void on_vote(struct rp_raft *r, struct message *m)
{
	struct raft_message vote = {.type = RAFT_REQUEST_VOTE, .server_id = m->from};
	struct raft_server *self = raft_server_find(&r->lib.configuration, r->id);
	bool borrows_role = self && self->role != RAFT_VOTER && r->lib.state == RAFT_FOLLOWER;

	vote.request_vote.term = m->term;
	vote.request_vote.candidate_id = m->from;
	vote.request_vote.last_log_index = rp_read_le64(&m->body);
	vote.request_vote.last_log_term = rp_read_le64(&m->body);
	vote.request_vote.pre_vote = rp_read_le64(&m->body);
	vote.request_vote.disrupt_leader = rp_read_le64(&m->body);
	if (m->body.bad || m->term == 0)
		return;
	/*
	 * libraft refuses votes until the follower itself campaigns, which a stand-by never does.
	 */
	if (r->lib.state == RAFT_FOLLOWER && raft_known_leader(r) == 0)
		r->lib.follower_state.current_leader.id = 0;
	/*
	 * A stand-by may have been promoted by an entry that has not arrived, and libraft would
	 * refuse the vote forever. The candidate's configuration decides which votes count.
	 */
	if (borrows_role)
		self->role = RAFT_VOTER;
	raft_step_message(r, &vote);
	if (borrows_role)
		self->role = RAFT_STANDBY;
}

static void on_voted(struct rp_raft *r, struct message *m)
{
	bool granted = rp_read_le64(&m->body), pre_vote = rp_read_le64(&m->body);

	/* libraft reads the candidate's state in other states too. */
	if (m->body.bad || r->lib.state != RAFT_CANDIDATE ||
		(granted && m->term != r->lib.current_term + pre_vote))
		return;
	raft_step_message(r, &(struct raft_message){.type = RAFT_REQUEST_VOTE_RESULT,
				     .server_id = m->from,
				     .request_vote_result = {.version = 2,
					     .term = m->term,
					     .vote_granted = granted,
					     .pre_vote = pre_vote}});
}

static void on_timeout_now(struct rp_raft *r, struct message *m)
{
	struct raft_message now = {.type = RAFT_TIMEOUT_NOW, .server_id = m->from};

	now.timeout_now.term = m->term;
	now.timeout_now.last_log_index = rp_read_le64(&m->body);
	now.timeout_now.last_log_term = rp_read_le64(&m->body);
	if (!m->body.bad && raft_voter_count(&r->lib.configuration) > 1)
		raft_step_message(r, &now);
}

/* ---- dispatch ---- */

/* Handles the messages that only the leader of the current term sends. */
static void from_leader(struct rp_raft *r, enum raft_wire_type type, struct message *m)
{
	uint64_t number;

	if (type == WIRE_COMMIT) {
		on_commit(r, m);
	} else if (type == WIRE_TIMEOUT_NOW) {
		on_timeout_now(r, m);
	} else if (type == WIRE_CHUNK) {
		raft_snapshot_on_chunk(r, m->from, &m->body);
	} else if (type == WIRE_ASIDE) {
		raft_aside_set(r, rp_read_le64(&m->body));
	} else if (type == WIRE_MATCH) {
		/* Within a term, a follower never discards an entry that it has acknowledged. */
		if (rp_read_le64(&m->body) > r->log.last)
			rp_raft_end(r, RP_RAFT_END_OLD_COPY);
	} else {
		number = rp_read_le64(&m->body);
		raft_send_numbers(r, m->from, WIRE_PONG, &number, 1);
	}
}

/* Handles the messages that only the leader of the current term receives. */
static void to_leader(struct rp_raft *r, enum raft_wire_type type, struct message *m)
{
	struct raft_follower *f = &m->peer->follower;
	uint64_t first, second;

	if (type == WIRE_PROPOSE) {
		m->body.bad = !raft_propose_receive(
			r, (struct rp_span){m->body.pos, rp_reader_left(&m->body)});
	} else if (type == WIRE_CHUNK_ACK) {
		raft_snapshot_on_ack(r, m->peer, &m->body);
	} else if (type == WIRE_PONG) {
		first = rp_read_le64(&m->body);
		if (first <= r->round)
			f->round = RP_MAX(f->round, first);
	} else {
		first = rp_read_le64(&m->body);
		second = rp_read_le64(&m->body);
		/* Replacing an open request could starve the follower. The follower asks again. */
		if (f->read.sequence == 0)
			f->read = (struct raft_read_request){first, second, r->round + 1};
	}
}

static void on_read_index(struct rp_raft *r, struct message *m)
{
	uint64_t tag = rp_read_le64(&m->body), sequence = rp_read_le64(&m->body);
	uint64_t index = rp_read_le64(&m->body);

	if (!m->body.bad && tag == r->tag)
		raft_reads_indexed(r, sequence, index);
}

static void dispatch(struct rp_raft *r, enum raft_wire_type type, struct message *m)
{
	bool current = m->term == r->lib.current_term && m->term != 0;

	switch (type) {
	case WIRE_HELLO:
		/* The response shows an edge node whether the cluster has been founded again. */
		if ((m->peer->flags & WIRE_FLAG_EDGE) && raft_leads(r))
			raft_send_numbers(r, m->from, WIRE_HELLO, NULL, 0);
		return;
	case WIRE_FORCED:
		raft_force_on_announced(r, m->peer, m->term, &m->body);
		return;
	case WIRE_APPEND:
		on_append(r, m);
		return;
	case WIRE_APPENDED:
		on_appended(r, m);
		return;
	case WIRE_VOTE:
		on_vote(r, m);
		return;
	case WIRE_VOTED:
		on_voted(r, m);
		return;
	case WIRE_READ_INDEX:
		on_read_index(r, m);
		return;
	case WIRE_COMMIT:
	case WIRE_TIMEOUT_NOW:
	case WIRE_CHUNK:
	case WIRE_MATCH:
	case WIRE_PING:
	case WIRE_ASIDE:
		if (current && r->lib.state == RAFT_FOLLOWER)
			from_leader(r, type, m);
		return;
	case WIRE_PROPOSE:
	case WIRE_READ:
	case WIRE_PONG:
	case WIRE_CHUNK_ACK:
		if (current && raft_leads(r))
			to_leader(r, type, m);
		return;
	}
	m->body.bad = true;
}

/*
 * Refuses a removed member, and a member that has lost its disk. Such a member has forgotten all
 * votes and entries, so counting the member could lose committed writes.
 */
static enum rp_raft_end admit(struct rp_raft *r, struct message *m, uint8_t flags, uint64_t disk)
{
	const struct rp_raft_member *member = rp_raft_member_find(&r->machine, m->from);

	if ((flags & WIRE_FLAG_EDGE) && raft_edge_is_removed(r, m->from, m->term))
		return RP_RAFT_END_REMOVED;
	if (!member && raft_machine_has_removed(&r->machine, m->from) &&
		!raft_server_find(&r->applied_servers, m->from) &&
		!raft_server_find(&r->lib.configuration, m->from))
		return RP_RAFT_END_REMOVED;
	m->peer = raft_peer_get(r, m->from);
	if (member && member->disk != 0 ? m->peer->disk != member->disk : m->peer->disk == 0) {
		m->peer->disk = member && member->disk != 0 ? member->disk : disk;
		r->state_changed = true;
	}
	return m->peer->disk == disk ? RP_RAFT_END_NONE : RP_RAFT_END_DISK_LOST;
}

enum rp_raft_end rp_raft_receive(
	struct rp_raft *r, uint64_t from, struct rp_span message, uint64_t now_ns)
{
	struct message m = {.from = from, .body = rp_reader_of(message.data, message.length)};
	uint8_t type = rp_read_u8(&m.body), flags = rp_read_u8(&m.body);
	uint64_t disk = rp_read_le64(&m.body);
	enum rp_raft_end refusal = RP_RAFT_END_NONE;

	r->now_ns = RP_MAX(r->now_ns, now_ns);
	r->status.messages_received++;
	m.term = rp_read_le64(&m.body);
	m.body.bad |= from == 0 || from == r->id || disk == 0 || m.term > INT64_MAX;
	m.body.bad |= raft_force_excludes(r, from, m.term);
	if (!m.body.bad)
		refusal = admit(r, &m, flags, disk);
	if (!m.body.bad && !refusal && r->status.end == RP_RAFT_END_NONE) {
		m.peer->flags = flags;
		m.peer->follower.edge_silence_ns = 0;
		dispatch(r, type, &m);
	}
	r->status.messages_refused += m.body.bad || refusal;
	if (!r->edge.is_self)
		return refusal;
	/* A working leader with another directory leads a new cluster that has the same ids. */
	if (refusal == RP_RAFT_END_DISK_LOST && (flags & WIRE_FLAG_CAN_COMMIT))
		rp_raft_end(r, RP_RAFT_END_REMOVED);
	/* An edge node may have outlived its cluster, and therefore ends no other member. */
	return RP_RAFT_END_NONE;
}
