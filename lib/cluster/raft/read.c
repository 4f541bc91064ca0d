/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Barriers for linearizable reads, by the ReadIndex method (section 6.4 of Ongaro's dissertation).
 *
 * A member asks the leader for its commit index, and waits until it has applied that index. All
 * waiting barriers share one request. The leader answers after a majority has confirmed, later than
 * the request was made, that it is still in the leader's term. The request itself is the
 * confirmation of its sender, so a follower of three voters needs no heartbeat round. Nothing
 * depends on clocks, and nothing is written to the disk.
 */

#include <stdlib.h>

#include <base/util/alloc.h>

#include "raft_priv.h"

struct raft_read {
	struct rp_list link;
	uint64_t sequence; /* the first request that is sent after the barrier began */
	uint64_t index, deadline_ns;
	rp_raft_done_fn done;
	void *ctx;
};

static struct raft_read *read_of(struct rp_list *n)
{
	return rp_list_entry(n, struct raft_read, link);
}

bool rp_raft_barrier(struct rp_raft *r, rp_raft_done_fn done, void *ctx)
{
	struct raft_read *read;

	if (raft_leads_fully(r) && r->applied == r->lib.commit_index &&
		raft_voter_count(&r->lib.configuration) == 1)
		return true;
	read = rp_zalloc(sizeof(*read));
	*read = (struct raft_read){.sequence = r->read_sequence + 1,
		.deadline_ns = raft_deadline_ns(r),
		.done = done,
		.ctx = ctx};
	rp_list_push_back(&r->reads, &read->link);
	r->status.read_barriers++;
	return false;
}

void raft_reads_indexed(struct rp_raft *r, uint64_t sequence, uint64_t index)
{
	if (sequence > r->read_sequence)
		return;
	if (sequence == r->read_sequence)
		r->read_asked_ns = 0;
	while (!rp_list_empty(&r->reads) && read_of(r->reads.next)->sequence <= sequence) {
		struct raft_read *read = read_of(rp_list_pop_front(&r->reads));

		read->index = index;
		rp_list_push_back(&r->reads_indexed, &read->link);
	}
}

static void ask(struct rp_raft *r)
{
	uint64_t leader = raft_known_leader(r);
	bool answer_is_due = r->read_asked_ns != 0 && r->read_term == r->lib.current_term &&
			     r->now_ns - r->read_asked_ns < 2 * r->heartbeat_ns;

	if (rp_list_empty(&r->reads) || leader == 0 || answer_is_due)
		return;
	r->read_sequence++;
	r->read_asked_ns = r->now_ns;
	r->read_term = r->lib.current_term;
	if (leader != r->id)
		raft_send_numbers(r, leader, WIRE_READ, (uint64_t[]){r->tag, r->read_sequence}, 2);
	else if (r->own_read.sequence == 0)
		r->own_read = (struct raft_read_request){r->tag, r->read_sequence, r->round + 1};
}

/* Returns true if a majority has confirmed `round` or a later one. `asker` counts as confirmed. */
static bool is_confirmed(struct rp_raft *r, uint64_t round, uint64_t asker)
{
	const struct raft_configuration *c = &r->lib.configuration;
	uint32_t count = 0;

	for (const struct raft_server *s = c->servers; s < c->servers + c->n; s++)
		count += s->role == RAFT_VOTER &&
			 (s->id == r->id || s->id == asker ||
				 raft_peer_get(r, s->id)->follower.round >= round);
	return count > raft_voter_count(c) / 2;
}

/* Answers a request if possible. Returns the round that the request still needs, or 0. */
static uint64_t answer(struct rp_raft *r, uint64_t asker, struct raft_read_request *request)
{
	uint64_t sequence = request->sequence;

	if (sequence == 0)
		return 0;
	if (!is_confirmed(r, request->round, asker))
		return request->round;
	request->sequence = 0;
	if (asker != r->id) {
		raft_send_numbers(r, asker, WIRE_READ_INDEX,
			(uint64_t[]){request->tag, sequence, r->lib.commit_index}, 3);
		return 0;
	}
	raft_reads_indexed(r, sequence, r->lib.commit_index);
	r->read_asked_ns = 0;
	return 0;
}

void raft_reads_ask(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->lib.configuration;
	uint64_t needed;

	/* An answer to the leader's own request makes way for the next request. */
	if (raft_leads_fully(r))
		answer(r, r->id, &r->own_read);
	ask(r);
	if (!raft_leads_fully(r))
		return;
	needed = answer(r, r->id, &r->own_read);
	for (uint32_t i = 0; i < r->peer_count; i++) {
		uint64_t round = answer(r, r->peers[i].id, &r->peers[i].follower.read);

		needed = RP_MAX(needed, round);
	}
	if (needed == 0 || (needed <= r->round && r->now_ns - r->round_ns < r->heartbeat_ns))
		return;
	r->round++;
	r->round_ns = r->now_ns;
	r->status.read_rounds++;
	for (unsigned i = 0; i < c->n; i++)
		if (c->servers[i].role == RAFT_VOTER && c->servers[i].id != r->id)
			raft_send_numbers(r, c->servers[i].id, WIRE_PING, &r->round, 1);
}

void raft_reads_complete(struct rp_raft *r, uint64_t until_ns)
{
	struct rp_list *lists[] = {&r->reads_indexed, &r->reads};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		while (!rp_list_empty(lists[i])) {
			struct raft_read *read = read_of(lists[i]->next);
			bool current = lists[i] == &r->reads_indexed && read->index <= r->applied;

			if (!current && read->deadline_ns > until_ns)
				break;
			rp_list_unlink(&read->link);
			read->done(read->ctx,
				&(struct rp_raft_result){
					.error = current ? RP_RAFT_OK : RP_RAFT_TIMED_OUT});
			free(read);
		}
	}
}

void raft_reads_free(struct rp_raft *r)
{
	struct rp_list *n;

	rp_list_splice_back(&r->reads, &r->reads_indexed);
	while ((n = rp_list_pop_front(&r->reads)))
		free(read_of(n));
}
