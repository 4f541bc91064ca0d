/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Carries proposals to the leader, which gathers the proposals into log entries.
 *
 * A proposal is sent to the leader of one term, and only that leader may append the proposal. Terms
 * never decrease along the log. A member that applies an entry of a later term without having seen
 * its proposal therefore knows that the proposal is lost for good, and can safely repeat the
 * proposal.
 */

#include <stdlib.h>

#include <base/util/alloc.h>

#include "raft_priv.h"

/* A member sends no further proposal while this many bytes of its proposals are open. */
#define SENT_BYTES_MAX (8u << 20)
/* The leader drops forwarded commands while this many bytes wait. Their proposals time out. */
#define BATCH_BYTES_MAX (256u << 20)
/* The leader appends no further entry while this many are uncommitted, so batches grow instead. */
#define UNCOMMITTED_MAX 8

static struct raft_proposal *proposal_of(struct rp_list *n)
{
	return rp_list_entry(n, struct raft_proposal, link);
}

static void complete(
	struct rp_raft *r, struct raft_proposal *p, const struct rp_raft_result *result)
{
	rp_list_unlink(&p->link);
	r->status.proposals_pending--;
	p->done(p->ctx, result);
	free(p);
}

static void fail(struct rp_raft *r, struct raft_proposal *p, enum rp_raft_error error)
{
	r->status.proposals_failed++;
	complete(r, p, &(struct rp_raft_result){.error = error});
}

/* Takes a proposal out of the sent ones. */
static void withdraw(struct rp_raft *r, struct raft_proposal *p)
{
	rp_list_unlink(&p->link);
	rp_hmap_remove(&r->by_sequence, &p->node);
	r->sent_bytes -= p->length;
}

bool raft_disks_are_full(struct rp_raft *r)
{
	const struct raft_configuration *c = &r->lib.configuration;
	uint64_t leader = raft_known_leader(r);
	uint32_t usable = 0;

	if (r->status.disk_full)
		return true;
	/* If only the leader's disk is full, the next leader will get the proposals. */
	if (leader == 0 || raft_cluster_can_commit(r))
		return false;
	if (leader != r->id)
		return raft_peer_get(r, leader)->flags & WIRE_FLAG_DISK_FULL;
	for (unsigned i = 0; i < c->n; i++)
		usable +=
			c->servers[i].role == RAFT_VOTER &&
			(c->servers[i].id == r->id ||
				!(raft_peer_get(r, c->servers[i].id)->flags & WIRE_FLAG_DISK_FULL));
	return usable <= raft_voter_count(c) / 2;
}

void raft_put_command(struct rp_raft *r, struct rp_bytebuf *b, uint64_t tag, uint64_t sequence,
	const struct rp_raft_command *command)
{
	size_t start;
	uint32_t length;

	rp_raft_put64(b, tag);
	rp_raft_put64(b, sequence);
	rp_raft_put32(b, 0);
	start = b->length;
	raft_command_encode(b, command, tag != 0 ? r->id : 0, r->machine.auth_version);
	length = (uint32_t)(b->length - start);
	memcpy(b->data + start - sizeof(length), &length, sizeof(length));
}

/* Creates a proposal on `list`. `command` is NULL for a transfer of the leadership. */
static struct raft_proposal *proposal_new(struct rp_raft *r, struct rp_list *list,
	const struct rp_raft_command *command, rp_raft_done_fn done, void *ctx)
{
	struct raft_proposal *p;

	r->message.length = 0;
	if (command)
		raft_put_command(r, &r->message, r->tag, ++r->sequence_last, command);
	p = rp_zalloc(sizeof(*p) + r->message.length);
	if (command) {
		p->sequence = r->sequence_last;
		p->type = command->type;
		p->member = command->member;
		p->length = r->message.length;
		memcpy(p->bytes, r->message.data, p->length);
	}
	p->deadline_ns = raft_deadline_ns(r);
	p->done = done;
	p->ctx = ctx;
	if (raft_command_version(p->type) > r->status.cluster_version)
		list = &r->too_new;
	rp_list_push_back(list, &p->link);
	r->status.proposals_pending++;
	return p;
}

void rp_raft_propose(
	struct rp_raft *r, const struct rp_raft_command *command, rp_raft_done_fn done, void *ctx)
{
	proposal_new(r, &r->unsent, command, done, ctx);
}

void raft_propose_as_leader(
	struct rp_raft *r, const struct rp_raft_command *command, rp_raft_done_fn done)
{
	proposal_new(r, &r->unsent, command, done, r)->term = r->lib.current_term;
}

void rp_raft_move_leader(struct rp_raft *r, uint64_t target, rp_raft_done_fn done, void *ctx)
{
	struct raft_proposal *p = proposal_new(r, &r->settling, NULL, done, ctx);

	p->deadline_ns = r->now_ns + 3 * r->election_ns;
	if (!raft_leads(r))
		complete(r, p, &(struct rp_raft_result){.error = RP_RAFT_NOT_LEADER});
	else if (target != r->id && !raft_transfer_begin(r, target))
		complete(r, p, &(struct rp_raft_result){.error = RP_RAFT_BAD_TRANSFEREE});
	else
		p->member = target == r->id ? target : r->transfer.target;
}

/* ---- the leader's batch ---- */

/* Returns the batch of the current term. Commands of an earlier term must never be appended. */
static struct rp_bytebuf *batch_get(struct rp_raft *r)
{
	if (r->batch_term != r->lib.current_term)
		rp_bytebuf_free(&r->batch);
	r->batch_term = r->lib.current_term;
	return &r->batch;
}

struct rp_span raft_command_next(struct rp_reader *commands)
{
	rp_read_bytes(commands, 2 * sizeof(uint64_t));
	return rp_raft_read_span(commands);
}

bool raft_propose_receive(struct rp_raft *r, struct rp_span commands)
{
	struct rp_reader check = rp_reader_of(commands.data, commands.length);

	/* A committed command that cannot be applied would stop all members for good. */
	while (!check.bad && rp_reader_left(&check) > 0)
		if (!raft_machine_may_propose(raft_command_next(&check)))
			return false;
	if (!check.bad && batch_get(r)->length < BATCH_BYTES_MAX)
		rp_bytebuf_append(&r->batch, commands.data, commands.length);
	return !check.bad;
}

/* Appends the batch as entries, each of which starts with the leader's time and quota. */
static void batch_submit(struct rp_raft *r)
{
	struct rp_bytebuf *batch = batch_get(r), entry = {0};
	size_t done = 0;

	while (done < batch->length && r->log.last - r->lib.commit_index < UNCOMMITTED_MAX &&
		!raft_disk_lags(r)) {
		struct rp_reader commands = rp_reader_of(batch->data + done, batch->length - done);
		size_t length;

		do {
			raft_command_next(&commands);
			length = (size_t)(commands.pos - batch->data) - done;
		} while (rp_reader_left(&commands) > 0 && length < r->chunk_bytes);
		entry.length = 0;
		rp_raft_put64(&entry, r->wall_us);
		rp_raft_put64(&entry, r->settings.quota_bytes);
		rp_bytebuf_append(&entry, batch->data + done, length);
		if (!raft_submit(r, RAFT_COMMAND, rp_bytebuf_span(&entry)))
			break;
		done += length;
	}
	rp_bytebuf_free(&entry);
	if (done == batch->length) {
		rp_bytebuf_free(batch);
	} else if (done > 0) {
		batch->length -= done;
		memmove(batch->data, batch->data + done, batch->length);
	}
}

/* ---- sending ---- */

static bool is_for_leader_only(const struct raft_proposal *p)
{
	return p->type == RP_RAFT_EXPIRE || p->type == RP_RAFT_EDGE_REPORT;
}

/*
 * Sends one message of proposals, or fills the leader's own batch. Returns false if none was sent.
 */
static bool send_some(struct rp_raft *r, uint64_t leader)
{
	struct rp_bytebuf *b = leader == r->id
				       ? batch_get(r)
				       : raft_message_begin(r, WIRE_PROPOSE, r->lib.current_term);
	size_t start = b->length;
	struct rp_list *n;
	uint32_t count = 0;

	for (n = r->unsent.next; n != &r->unsent && b->length - start < r->chunk_bytes;
		n = n->next) {
		const struct raft_proposal *p = proposal_of(n);

		/* A timeout of an earlier term is void, because the timers have restarted since. */
		if (!is_for_leader_only(p) || (leader == r->id && p->term == r->lib.current_term))
			rp_bytebuf_append(b, p->bytes, p->length);
		count++;
	}
	if (leader != r->id && !raft_message_send(r, leader))
		return false;
	while (count-- > 0) {
		struct raft_proposal *p = proposal_of(rp_list_pop_front(&r->unsent));

		if (!is_for_leader_only(p))
			p->term = r->lib.current_term;
		rp_list_push_back(&r->sent, &p->link);
		rp_hmap_add(&r->by_sequence, &p->node, p->sequence);
		r->sent_bytes += p->length;
	}
	return true;
}

/* ---- outcomes ---- */

void raft_proposal_applied(
	struct rp_raft *r, uint64_t sequence, const struct rp_raft_result *result)
{
	struct rp_hmap_node *n = rp_hmap_find(&r->by_sequence, sequence);
	struct raft_proposal *p;

	if (!n)
		return;
	p = RP_CONTAINER_OF(n, struct raft_proposal, node);
	withdraw(r, p);
	if (result->error == RP_RAFT_OK &&
		(p->type == RP_RAFT_MEMBER_REMOVE || p->type == RP_RAFT_MEMBER_PROMOTE))
		rp_list_push_back(&r->settling, &p->link);
	else
		complete(r, p, result);
}

void raft_proposals_repeat(struct rp_raft *r, uint64_t term)
{
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &r->sent) {
		struct raft_proposal *p = proposal_of(n);

		if (p->term >= term)
			continue;
		withdraw(r, p);
		if (is_for_leader_only(p)) {
			complete(r, p, &(struct rp_raft_result){.error = RP_RAFT_NOT_LEADER});
			continue;
		}
		r->status.proposals_repeated++;
		rp_list_push_back(&r->unsent, &p->link);
	}
}

void raft_proposals_abandon(struct rp_raft *r, enum rp_raft_error error)
{
	while (!rp_list_empty(&r->sent)) {
		struct raft_proposal *p = proposal_of(r->sent.next);

		withdraw(r, p);
		fail(r, p, error);
	}
}

/* Fails the proposals of a list that are due. A callback may add proposals to the list. */
static void fail_due(
	struct rp_raft *r, struct rp_list *list, uint64_t until_ns, enum rp_raft_error error)
{
	struct rp_list due, *n, *t;

	rp_list_init(&due);
	rp_list_foreach_safe (n, t, list) {
		if (proposal_of(n)->deadline_ns > until_ns)
			continue;
		if (list == &r->sent)
			withdraw(r, proposal_of(n));
		rp_list_unlink(n);
		rp_list_push_back(&due, n);
	}
	while (!rp_list_empty(&due))
		fail(r, proposal_of(due.next), error);
}

void raft_proposals_expire(struct rp_raft *r, uint64_t until_ns)
{
	struct rp_list *lists[] = {&r->sent, &r->settling, &r->unsent, &r->too_new}, *n, *t;

	/* A removed member learns that its own removal is committed only by being refused. */
	for (unsigned i = 0; r->status.end == RP_RAFT_END_REMOVED && i < 2; i++) {
		rp_list_foreach_safe (n, t, lists[i]) {
			struct raft_proposal *p = proposal_of(n);

			if (p->type != RP_RAFT_MEMBER_REMOVE || p->member != r->id)
				continue;
			if (lists[i] == &r->sent)
				withdraw(r, p);
			complete(r, p, &(struct rp_raft_result){0});
		}
	}
	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
		fail_due(r, lists[i], until_ns, RP_RAFT_TIMED_OUT);
}

/* Returns true if the committed configuration, or the leader, matches the proposal. */
static bool has_settled(const struct rp_raft *r, const struct raft_proposal *p)
{
	const struct raft_server *s = raft_server_find(&r->applied_servers, p->member);

	if (p->type == RP_RAFT_MEMBER_REMOVE)
		return !s;
	if (p->type == RP_RAFT_MEMBER_PROMOTE)
		return (s && s->role == RAFT_VOTER) ||
		       raft_voter_count(&r->applied_servers) >= RP_RAFT_VOTERS_MAX;
	return raft_known_leader(r) == p->member;
}

void raft_proposals_run(struct rp_raft *r)
{
	uint64_t leader = raft_known_leader(r);
	struct rp_list *n, *t;

	rp_list_foreach_safe (n, t, &r->settling)
		if (has_settled(r, proposal_of(n)))
			complete(r, proposal_of(n), &(struct rp_raft_result){0});
	fail_due(r, &r->too_new, RP_NEVER, RP_RAFT_COMMAND_TOO_NEW);
	/* The other voters can commit the proposals of a member with a full disk. */
	if (r->status.disk_full && raft_voter_count(&r->lib.configuration) < 3)
		raft_proposals_abandon(r, RP_RAFT_DISK_FILLED);
	if (!rp_list_empty(&r->unsent) && raft_disks_are_full(r))
		fail_due(r, &r->unsent, RP_NEVER, RP_RAFT_DISK_FULL);
	while (leader != 0 && !rp_list_empty(&r->unsent) && r->sent_bytes < SENT_BYTES_MAX &&
		send_some(r, leader))
		;
	if (!raft_leads(r)) {
		rp_bytebuf_free(&r->batch);
	} else if (raft_term_of(r, r->log.last) != r->lib.current_term) {
		/* Reads and changes of the configuration need a committed entry of this term. */
		raft_submit(r, RAFT_BARRIER, (struct rp_span){0});
	}
	if (raft_leads(r) && r->transfer.target == 0 && !r->status.disk_full)
		batch_submit(r);
}

void raft_proposals_free(struct rp_raft *r)
{
	struct rp_list *n;

	rp_list_splice_back(&r->unsent, &r->settling);
	rp_list_splice_back(&r->unsent, &r->sent);
	rp_list_splice_back(&r->unsent, &r->too_new);
	while ((n = rp_list_pop_front(&r->unsent)))
		free(proposal_of(n));
	r->by_sequence.count = 0;
	rp_hmap_free(&r->by_sequence);
	rp_bytebuf_free(&r->batch);
}
