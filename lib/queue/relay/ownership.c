/* SPDX-License-Identifier: Apache-2.0 */

/* Views, claims and elections. See ownership.h. */

#include <base/util/assert.h>
#include <model/inbox.h>
#include <queue/relay/ownership.h>

/* A claimant asks again after this time. The arbiter repeats its earlier answer. */
#define ELECTION_RETRY_NS (200 * RP_NS_PER_MS)
/* An edge node asks the next member this long after a useless answer. */
#define SPONSOR_RETRY_NS (20 * RP_NS_PER_MS)
/* A dispatcher that inherits nothing starts its message ids at a random number below this limit. */
#define FIRST_SEQUENCE_MAX (1ull << 39)
/* A claim's epoch rises by one each minute, so a lead of 8 epochs outlasts a round twice. */
#define DEFENCE_LEAD 8
#define DEFENCE_ROUND_NS (240 * RP_NS_PER_S)
/* A node that is cut off loses its peers within this part of dead_after_ns of each other. */
#define DEFENCE_SETTLE_DIVISOR 8
/* The majority has defended its queues this part of dead_after_ns after such a node misses it. */
#define DEFENCE_START_DIVISOR 3

/*
 * The states that may follow each state. A state may follow itself with a new view. A node can
 * become the dispatcher without an election, through a transfer or through lib/durable.
 */
static const bool ownership_transitions[OWNERSHIP_LOCAL + 1][OWNERSHIP_LOCAL + 1] = {
	[OWNERSHIP_UNKNOWN][OWNERSHIP_UNKNOWN] = true,
	[OWNERSHIP_UNKNOWN][OWNERSHIP_REMOTE] = true,
	[OWNERSHIP_UNKNOWN][OWNERSHIP_ACQUIRING] = true,
	[OWNERSHIP_UNKNOWN][OWNERSHIP_LOCAL] = true,
	[OWNERSHIP_REMOTE][OWNERSHIP_UNKNOWN] = true,
	[OWNERSHIP_REMOTE][OWNERSHIP_REMOTE] = true,
	[OWNERSHIP_REMOTE][OWNERSHIP_ACQUIRING] = true,
	[OWNERSHIP_REMOTE][OWNERSHIP_LOCAL] = true,
	[OWNERSHIP_ACQUIRING][OWNERSHIP_UNKNOWN] = true,
	[OWNERSHIP_ACQUIRING][OWNERSHIP_REMOTE] = true,
	[OWNERSHIP_ACQUIRING][OWNERSHIP_LOCAL] = true,
	[OWNERSHIP_LOCAL][OWNERSHIP_UNKNOWN] = true,
	[OWNERSHIP_LOCAL][OWNERSHIP_REMOTE] = true,
	[OWNERSHIP_LOCAL][OWNERSHIP_LOCAL] = true,
};

/* Sets a queue's state, and keeps rp_queues.local_count equal to the number of local queues. */
static void set_ownership(struct rp_queues *qs, struct queue *q, enum ownership_state state)
{
	RP_ASSERT(ownership_transitions[q->ownership][state]);
	if (q->ownership == OWNERSHIP_LOCAL) {
		qs->local_count--;
		qs->local_inbox_count -= q->is_inbox;
	}
	if (state == OWNERSHIP_LOCAL) {
		qs->local_count++;
		qs->local_inbox_count += q->is_inbox;
	}
	q->ownership = (uint8_t)state;
	if (q->roles) {
		/*
		 * The wait for an unreachable rival ends, and the subscriptions may have to move.
		 */
		q->roles->outbid_ns = 0;
		q->roles->recheck = true;
		queue_wake(qs, q);
	}
}

/* Sets the state that the view implies for a node that is not the dispatcher. */
static void follow_view(struct rp_queues *qs, struct queue *q)
{
	bool names_peer = q->owner && q->owner != qs->config.node;

	set_ownership(qs, q, names_peer ? OWNERSHIP_REMOTE : OWNERSHIP_UNKNOWN);
}

uint32_t epoch_after(const struct rp_queues *qs, uint32_t epoch)
{
	return rp_route_epoch_next(
		epoch, (qs->now_ns + (uint64_t)qs->wall_offset_ns) / RP_NS_PER_US);
}

/* Returns true if other nodes need an ownership record to find this node's queue. */
static bool needs_record(const struct rp_queues *qs, const struct queue *q)
{
	if (!q->is_inbox || q->recorded)
		return true;
	/*
	 * An inbox's name leads to the node that has created the inbox, until the inbox moves. Any
	 * other inbox only reports a loss to the requester, which may have invented the name.
	 */
	return q->installed != 0;
}

void ownership_take(struct rp_queues *qs, struct queue *q, uint32_t epoch, bool pinned)
{
	q->epoch = epoch;
	q->owner = qs->config.node;
	q->pinned = pinned;
	q->recorded_node = 0;
	set_ownership(qs, q, OWNERSHIP_LOCAL);
	if (needs_record(qs, q))
		qs->ops->claimed(qs->ctx, queue_name(q), epoch, pinned);
}

void ownership_yield(struct rp_queues *qs, struct queue *q)
{
	q->pinned = false;
	follow_view(qs, q);
}

void ownership_release(struct rp_queues *qs, struct queue *q)
{
	if (q->owner == qs->config.node) {
		if (needs_record(qs, q))
			qs->ops->released(qs->ctx, queue_name(q), q->epoch);
		q->owner = 0;
		q->recorded = false;
	}
	ownership_yield(qs, q);
}

void ownership_abstain(struct rp_queues *qs, struct queue *q)
{
	/* The record may never come, and a subscription ends after waiting for dead_after_ns. */
	q->roles->abstain_until_ns = qs->now_ns + qs->config.dead_after_ns / 2;
	/* This node has yet to see the end of an earlier record, which decides the view so far. */
	if (queue_is_durable(q))
		return;
	if (q->ownership == OWNERSHIP_LOCAL)
		ownership_release(qs, q);
	else if (q->ownership == OWNERSHIP_ACQUIRING)
		follow_view(qs, q);
}

void ownership_learn(struct rp_queues *qs, struct queue *q, uint32_t epoch, uint64_t node)
{
	bool names_this_node = node == qs->config.node;

	if (queue_is_durable(q)) {
		/*
		 * Only lib/durable changes this view. The claim counts if the queue stops
		 * being durable.
		 */
		struct frame_owner *ignored = &q->roles->ignored;

		if (rp_route_dispatcher_compare(epoch, node, ignored->epoch, ignored->node) > 0)
			*ignored = (struct frame_owner){node, epoch};
		return;
	}
	if (rp_route_dispatcher_compare(epoch, node, q->epoch, q->owner) <= 0)
		return;
	q->epoch = epoch;
	q->owner = node;
	/*
	 * This node keeps dispatching for now. If the higher epoch is its own, it adopts that epoch
	 * and records it.
	 */
	if (q->ownership == OWNERSHIP_LOCAL) {
		if (names_this_node)
			ownership_take(qs, q, epoch, q->pinned);
		else
			queue_wake(qs, q); /* transfer_step() resolves the split brain. */
		return;
	}
	/* This node's own claim is succeeding, and on_elected() will take the queue. */
	if (q->ownership == OWNERSHIP_ACQUIRING && names_this_node)
		return;
	follow_view(qs, q);
}

void ownership_vacate(struct rp_queues *qs, struct queue *q, uint32_t epoch, uint64_t node)
{
	bool contradicts_view =
		q->ownership == OWNERSHIP_REMOTE && q->owner == node && q->epoch <= epoch;

	if (queue_is_durable(q) || !contradicts_view)
		return;
	/*
	 * An inbox has no record at its first node, so the inbox's next dispatcher may not know
	 * that epoch and have a lower one. The first node is the arbiter, and knows the next
	 * dispatcher.
	 */
	q->epoch = node == rp_inbox_home(queue_name(q)) ? 0 : epoch;
	q->owner = 0;
	follow_view(qs, q);
}

void ownership_on_denial(struct queue *q, uint64_t node)
{
	if (q->recorded_node == node)
		q->recorded_node = 0;
}

/* Writes the deleted record of a queue that this node still dispatches again. */
static void restore_record(struct rp_queues *qs, struct queue *q)
{
	uint32_t epoch;

	/* Only lib/durable chooses the epochs of a durable queue. */
	if (queue_is_durable(q)) {
		ownership_take(qs, q, q->epoch, /* pinned= */ false);
		return;
	}
	epoch = epoch_after(qs, q->epoch);
	if (epoch)
		ownership_take(qs, q, epoch, q->pinned);
}

void ownership_on_record(
	struct rp_queues *qs, struct queue *q, const struct rp_dispatcher_record *record)
{
	bool is_own = q->ownership == OWNERSHIP_LOCAL && q->owner == qs->config.node;

	q->recorded = record != NULL;
	q->recorded_node = record ? record->node : 0;
	if (!record) {
		/*
		 * The other nodes keep their view, because the dispatcher may restore the record.
		 */
		if (is_own)
			restore_record(qs, q);
		return;
	}
	if (is_own) {
		int order = rp_route_dispatcher_compare(
			record->epoch, record->node, q->epoch, q->owner);

		/* An operator may have changed the pin in this node's own record. */
		if (record->node == q->owner && record->epoch == q->epoch)
			q->pinned = record->pinned;
		/*
		 * An inbox without a record needs one now, or its rival never learns who has won.
		 */
		if (q->is_inbox && order < 0)
			ownership_take(qs, q, q->epoch, q->pinned);
	}
	ownership_learn(qs, q, record->epoch, record->node);
}

/* Returns a node's weight in rendezvous hashing. All nodes must compute the same weight. */
static uint64_t arbiter_weight(const struct queue *q, uint64_t node)
{
	struct rp_rand mix = {node ^ (uint64_t)queue_hash(q) << 20};

	return rp_rand_u64(&mix);
}

/* Returns true if a peer may be the arbiter or the sponsor of a queue. */
static bool may_decide(const struct rp_queues *qs, const struct queue *q, const struct peer *p)
{
	if (p->state != RP_NODE_ONLINE || !p->reachable || p->is_edge)
		return false;
	return !queue_isolated(qs, q, p->node);
}

/*
 * Returns the node that decides a queue's elections, which may be this node. That is the home of an
 * inbox if possible. Otherwise it is the usable node with the highest weight, so that nodes with
 * the same peers choose the same arbiter without talking to each other. Returns 0 on an edge
 * node that needs a permanent member and reaches none.
 */
static uint64_t arbiter_of(const struct rp_queues *qs, const struct queue *q)
{
	uint64_t home = rp_inbox_home(queue_name(q));
	uint64_t best = qs->is_edge ? 0 : qs->config.node;

	if (home && queue_reaches(qs, q, home))
		return home;
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (best && arbiter_weight(q, p->node) <= arbiter_weight(q, best))
			continue;
		if (may_decide(qs, q, p))
			best = p->node;
	}
	if (!best && queue_may_live_on(qs, q, qs->config.node))
		return qs->config.node;
	return best;
}

static void send_owner(struct rp_queues *qs, uint64_t node, enum frame_type type,
	struct rp_span name, struct frame_owner owner)
{
	struct frame_owner *out = frame_send_raw(
		qs, node, rp_queue_hash(name.data, name.length), type, 0, name, sizeof(*out));

	*out = owner;
}

void ownership_announce(struct rp_queues *qs, const struct queue *q, struct frame_owner owner)
{
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (queue_reaches(qs, q, p->node))
			send_owner(qs, p->node, FRAME_ANNOUNCE, queue_name(q), owner);
	}
}

uint64_t ownership_ask_sponsor(struct rp_queues *qs, struct queue *q)
{
	uint64_t members[RP_PEERS_MAX];
	uint32_t count = 0;
	uint64_t sponsor;

	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (may_decide(qs, q, p))
			members[count++] = p->node;
	}
	if (count == 0)
		return 0;
	/* The hash spreads the queues over the members. */
	sponsor = members[(queue_hash(q) + q->roles->sponsor_turn) % count];
	q->roles->sponsor_turn++;
	send_owner(qs, sponsor, FRAME_SPONSOR, queue_name(q), (struct frame_owner){0});
	return sponsor;
}

void ownership_answer_edge(struct rp_queues *qs, const struct queue *q, uint64_t node, bool is_open)
{
	const struct frame_owner view = {q->owner, q->epoch}, none = {0};

	send_owner(qs, node, FRAME_ELECTED, queue_name(q), is_open ? view : none);
}

/* Asks the arbiter for the queue's dispatcher. With `claim`, this node offers to dispatch. */
static void election_start(struct rp_queues *qs, struct queue *q, bool claim)
{
	bool needs_sponsor = claim && !queue_may_live_on(qs, q, qs->config.node);
	struct roles *r = q->roles;

	r->claiming = claim;
	r->arbiter = needs_sponsor ? ownership_ask_sponsor(qs, q) : arbiter_of(qs, q);
	/* The return of a permanent member wakes the queue. */
	if (!r->arbiter)
		return;
	r->election_ns = qs->now_ns + ELECTION_RETRY_NS;
	set_ownership(qs, q, OWNERSHIP_ACQUIRING);
	if (needs_sponsor)
		return;
	send_owner(qs, r->arbiter, claim ? FRAME_ELECT : FRAME_LOOKUP, queue_name(q),
		(struct frame_owner){q->owner, q->epoch});
}

/* Returns true if commands should wait for the dispatcher on `node`, instead of replacing it. */
static bool is_usable(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	const struct peer *p = peer_find(qs, node);

	if (!p || queue_isolated(qs, q, node))
		return false;
	/* A node that is online is waited for even if no path to that node exists yet. */
	return p->reachable || p->state == RP_NODE_ONLINE;
}

/*
 * Returns true if the node in the record may still dispatch, although the view is higher. A view
 * can come from a granted claim that its claimant has abandoned, and such a claim replaces nobody.
 */
static bool may_follow_record(const struct rp_queues *qs, const struct queue *q)
{
	/* A view without an epoch has been reset, and only the arbiter can renew that view. */
	if (q->recorded_node == 0 || q->epoch == 0)
		return false;
	return q->recorded_node != qs->config.node && is_usable(qs, q, q->recorded_node);
}

/* Returns true if a command with this need may make this node the dispatcher. */
static bool may_claim(const struct rp_queues *qs, const struct queue *q, enum claim need)
{
	if (!qs->online)
		return false;
	if (qs->mode != RP_QUEUES_SERVING)
		return need == CLAIM_ALWAYS;
	/* The queue has a dispatcher in this node's view, but that dispatcher has failed. */
	if (q->ownership == OWNERSHIP_REMOTE)
		return need >= CLAIM_IF_LOST;
	return need >= CLAIM_IF_SERVING;
}

/*
 * Returns true if an inbox's node may be alive, and merely has no path to this node yet. An edge
 * node serves as soon as it reaches the permanent members, and meets the other edge nodes later.
 */
static bool awaits_home(const struct rp_queues *qs, const struct queue *q)
{
	uint64_t home = rp_inbox_home(queue_name(q));
	const struct peer *p = peer_find(qs, home);

	if (!qs->is_edge || !home || home == qs->config.node)
		return false;
	return !p || (!p->reachable && p->state >= RP_NODE_SYNCING);
}

/* Returns true if the arbiter has just found no dispatcher, and no better arbiter has appeared. */
static bool is_found_vacant(const struct rp_queues *qs, const struct queue *q)
{
	uint64_t home = rp_inbox_home(queue_name(q));

	/* Only its home knows of an inbox without a record, so a substitute's answer is void. */
	if (home && home != q->roles->arbiter && queue_reaches(qs, q, home))
		return false;
	return q->roles->found_vacant;
}

/*
 * Returns the time from which this node may claim a queue. A node without a Raft leader may be the
 * one that is cut off, and could return before the majority has begun its defence.
 */
static uint64_t earliest_claim_ns(const struct rp_queues *qs, const struct queue *q)
{
	const struct peer *owner = peer_find(qs, q->owner);
	bool may_be_cut_off = qs->defence.uses_raft && !qs->defence.has_leader;

	if (!may_be_cut_off || !owner || q->durable || q->is_inbox)
		return q->roles->abstain_until_ns;
	return RP_MAX(q->roles->abstain_until_ns,
		owner->changed_ns + qs->config.dead_after_ns / DEFENCE_START_DIVISOR);
}

enum route ownership_route(struct rp_queues *qs, struct queue *q, enum claim need, uint64_t *node)
{
	bool claims;

	if (q->ownership == OWNERSHIP_LOCAL) {
		*node = qs->config.node;
		return ROUTE_FOUND;
	}
	*node = q->owner;
	if (q->ownership == OWNERSHIP_REMOTE && is_usable(qs, q, q->owner))
		return ROUTE_FOUND;
	if (q->ownership == OWNERSHIP_ACQUIRING)
		return ROUTE_WAIT;
	/* The queue has been granted to this node, and its state is still arriving. */
	if (q->owner == qs->config.node && q->roles->incoming)
		return ROUTE_WAIT;
	/* The view keeps its epoch, so that a later claim still exceeds every known epoch. */
	if (may_follow_record(qs, q)) {
		q->owner = q->recorded_node;
		follow_view(qs, q);
		*node = q->owner;
		return ROUTE_FOUND;
	}

	/*
	 * No usable dispatcher is known. A node that may not claim the queue still asks the
	 * arbiter, unless the dispatcher is merely unreachable or the arbiter has just answered.
	 */
	claims = may_claim(qs, q, need);
	if (claims && qs->now_ns < earliest_claim_ns(qs, q)) {
		queue_wake_by(qs, q, earliest_claim_ns(qs, q));
		return ROUTE_WAIT;
	}
	if (!claims && q->ownership == OWNERSHIP_REMOTE)
		return ROUTE_UNAVAILABLE;
	if (!claims && is_found_vacant(qs, q))
		return awaits_home(qs, q) ? ROUTE_WAIT : ROUTE_VACANT;
	election_start(qs, q, claims);
	return ROUTE_WAIT;
}

/* Returns true if the view names this node for an inbox that this node has lost in a restart. */
static bool is_lost_inbox(const struct rp_queues *qs, const struct queue *q)
{
	if (!q->is_inbox || q->owner != qs->config.node)
		return false;
	return q->ownership == OWNERSHIP_UNKNOWN && !q->roles->incoming;
}

/*
 * Answers FRAME_ELECT or FRAME_LOOKUP with a dispatcher, or with zeros if there is none. The
 * arbiter grants a claim unless the arbiter knows of a dispatcher that the claimant does not.
 */
static struct frame_owner arbitrate(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *claimant_view = f->fixed;
	const struct frame_owner view = {q->owner, q->epoch}, none = {0};
	uint32_t epoch;

	if (queue_is_durable(q)) {
		/* A dispatcher that has seen the end of its queue must not resume that epoch. */
		return q->owner == f->node ? none : view;
	}
	/* Claimants forget the epochs of an inbox's first node, so such a view only seems newer. */
	if (q->owner && q->epoch > claimant_view->epoch && !is_lost_inbox(qs, q))
		return view;

	epoch = epoch_after(qs, RP_MAX(q->epoch, claimant_view->epoch));
	/* An inbox's first epoch has no record, so a claim of another node skips that epoch. */
	if (epoch && q->is_inbox && f->node != rp_inbox_home(queue_name(q)))
		epoch = epoch_after(qs, epoch);
	/* The epochs are used up. */
	if (!epoch)
		return none;
	if (q->ownership == OWNERSHIP_LOCAL) {
		/* The arbiter itself dispatches, and outbids the claimant's view. */
		ownership_take(qs, q, epoch, q->pinned);
	} else if (f->type == FRAME_ELECT) {
		/* The claim is granted. The arbiter's view now names the claimant to any rival. */
		ownership_learn(qs, q, epoch, f->node);
	} else {
		return none;
	}
	return (struct frame_owner){q->owner, q->epoch};
}

/* Starts to dispatch a queue without inherited messages, at the epoch in the view. */
static void win_election(struct rp_queues *qs, struct queue *q, bool is_failover)
{
	/* A random start makes it unlikely that two dispatchers of one epoch use the same ids. */
	uint64_t sequence = 1 + rp_rand_below(&qs->rand, FIRST_SEQUENCE_MAX - 1);

	q->first_id = rp_route_idx_pack(q->epoch, sequence);
	q->next_id = q->first_id;
	COUNT(qs, q, claims, 1);
	if (is_failover)
		COUNT(qs, q, failovers, 1);
	ownership_take(qs, q, q->epoch, /* pinned= */ false);
}

/* Handles a sponsor's answer. An edge node cannot outbid, so even a lower view replaces its own. */
static void on_sponsored(struct rp_queues *qs, struct queue *q, const struct frame_owner *answer)
{
	struct roles *r = q->roles;

	if (!answer->node || !is_usable(qs, q, answer->node)) {
		r->election_ns = RP_MIN(r->election_ns, qs->now_ns + SPONSOR_RETRY_NS);
		return;
	}
	if (!queue_is_durable(q)) {
		q->owner = answer->node;
		q->epoch = answer->epoch;
	}
	follow_view(qs, q);
}

/*
 * Ends an election with the arbiter's answer, which names this node, another node or no node. This
 * node starts to dispatch only if it has claimed the queue and knows of no higher claim.
 */
static void on_elected(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *answer = f->fixed;
	bool had_dispatcher = q->recorded && q->owner;
	struct roles *r = q->roles;
	bool is_accepted, is_newest;

	/* The answer belongs to an election that this node has abandoned. */
	if (q->ownership != OWNERSHIP_ACQUIRING || r->arbiter != f->node)
		return;
	if (r->claiming && !queue_may_live_on(qs, q, qs->config.node)) {
		on_sponsored(qs, q, answer);
		return;
	}
	if (!answer->node) {
		/* A claim that has been refused is repeated when the election times out. */
		if (r->claiming)
			return;
		/* The publisher's next step fails the waiting commands instead of asking again. */
		r->found_vacant = true;
		follow_view(qs, q);
		return;
	}
	ownership_learn(qs, q, answer->epoch, answer->node);
	is_accepted = r->claiming && answer->node == qs->config.node;
	is_newest = q->owner == answer->node && q->epoch == answer->epoch;
	if (is_accepted && is_newest) {
		win_election(qs, q, had_dispatcher);
		return;
	}
	r->found_vacant = false;
	follow_view(qs, q);
}

/* Answers FRAME_ELECT or FRAME_LOOKUP. `q` may be NULL. */
static void answer_claimant(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *claimant_view = f->fixed;
	struct frame_owner answer = {0};

	if (q && !queue_isolated(qs, q, f->node)) {
		answer = arbitrate(qs, q, f);
	} else if (f->type == FRAME_ELECT) {
		/* An arbiter that cannot track the queue must not block the claim. */
		answer = (struct frame_owner){f->node, claimant_view->epoch + 1};
	}
	send_owner(qs, f->node, FRAME_ELECTED, f->name, answer);
}

void ownership_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *in = f->fixed;

	/* No dispatcher could succeed one with such an epoch. */
	if (in->epoch >= RP_EPOCH_MAX)
		return;
	if (f->type == FRAME_ELECT || f->type == FRAME_LOOKUP)
		answer_claimant(qs, q, f);
	else if (q && f->type == FRAME_ELECTED)
		on_elected(qs, q, f);
	else if (q && f->type == FRAME_ANNOUNCE)
		ownership_learn(qs, q, in->epoch, in->node);
}

void ownership_step(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;

	if (q->ownership != OWNERSHIP_ACQUIRING)
		return;
	if (qs->now_ns >= r->election_ns || !queue_reaches(qs, q, r->arbiter))
		follow_view(qs, q);
	else
		queue_wake_by(qs, q, r->election_ns);
}

/* Returns true if this node is in contact with most of the permanent members, but not with all. */
static bool misses_minority(const struct rp_queues *qs)
{
	uint32_t present = 1, missing = qs->unidentified;

	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (p->state == RP_NODE_GONE || p->is_edge)
			continue;
		if (p->reachable && p->state == RP_NODE_ONLINE)
			present++;
		else
			missing++;
	}
	return missing > 0 && present > missing;
}

bool ownership_review_defence(struct rp_queues *qs)
{
	uint64_t settled_ns =
		qs->peers_changed_ns + qs->config.dead_after_ns / DEFENCE_SETTLE_DIVISOR;
	bool needs_steps = !qs->defence.is_active;

	qs->defence.is_active = false;
	if (!qs->defence.has_leader || qs->is_edge || !misses_minority(qs))
		return false;
	if (qs->now_ns < settled_ns) {
		queue_timer_by(qs, &qs->sweep, settled_ns);
		return false;
	}
	qs->defence.is_active = true;
	if (qs->now_ns >= qs->defence.next_round_ns) {
		qs->defence.round++;
		qs->defence.next_round_ns = qs->now_ns + DEFENCE_ROUND_NS;
		needs_steps = true;
	}
	queue_timer_by(qs, &qs->sweep, qs->defence.next_round_ns);
	return needs_steps;
}

void ownership_defend(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;
	uint32_t epoch;

	if (r->defence_round == qs->defence.round || !queue_has_state(q) ||
		q->owner != qs->config.node)
		return;
	/* Raft decides about a durable queue, and only its requester's node claims an inbox. */
	if (q->durable || q->is_inbox)
		return;
	/* The target of a transfer defends the queue. */
	if (!rp_list_empty(&r->transfers))
		return;
	if (qs->ops->records_congested(qs->ctx)) {
		queue_wake_by(qs, q, qs->now_ns + ELECTION_RETRY_NS);
		return;
	}
	r->defence_round = qs->defence.round;
	epoch = epoch_after(qs, q->epoch);
	if (epoch && epoch + DEFENCE_LEAD < RP_EPOCH_MAX)
		ownership_take(qs, q, epoch + DEFENCE_LEAD, q->pinned);
}
