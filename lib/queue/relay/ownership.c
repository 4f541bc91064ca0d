/* SPDX-License-Identifier: Apache-2.0 */

/* Views, claims and elections. See ownership.h. */

#include <model/inbox.h>
#include <queue/relay/ownership.h>

/* A claimant asks again after this time. The arbiter answers a repeated question in the same way.
 */
#define ELECTION_RETRY_NS (200 * RP_NS_PER_MS)
/* A dispatcher that inherits nothing starts its message ids at a random number below this limit. */
#define FIRST_SEQUENCE_MAX (1ull << 39)

static void set_ownership(struct rp_queues *qs, struct queue *q, enum ownership_state state)
{
	qs->local_count += (state == OWNERSHIP_LOCAL) - (q->ownership == OWNERSHIP_LOCAL);
	q->ownership = (uint8_t)state;
	if (q->roles) {
		q->roles->outbid_ns = 0;
		q->roles->recheck = true;
		queue_wake(qs, q);
	}
}

/* Sets the state that the view implies for a node that is not the dispatcher. */
static void follow_view(struct rp_queues *qs, struct queue *q)
{
	set_ownership(qs, q,
		q->owner && q->owner != qs->config.node ? OWNERSHIP_REMOTE : OWNERSHIP_UNKNOWN);
}

uint32_t epoch_after(const struct rp_queues *qs, uint32_t epoch)
{
	return rp_route_epoch_next(
		epoch, (qs->now_ns + (uint64_t)qs->wall_offset_ns) / RP_NS_PER_US);
}

/* The name of an inbox leads to the node that has created the inbox, until the inbox moves. */
static bool needs_record(const struct rp_queues *qs, const struct queue *q)
{
	return !q->is_inbox || q->recorded || q->installed ||
	       rp_inbox_home(queue_name(q)) != qs->config.node;
}

void ownership_take(struct rp_queues *qs, struct queue *q, uint32_t epoch, bool pinned)
{
	q->epoch = epoch;
	q->owner = qs->config.node;
	q->pinned = pinned;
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

RP_COLD void ownership_learn(struct rp_queues *qs, struct queue *q, uint32_t epoch, uint64_t node)
{
	if (queue_is_durable(q) && rp_route_dispatcher_compare(epoch, node, q->roles->ignored.epoch,
					   q->roles->ignored.node) > 0)
		q->roles->ignored = (struct frame_owner){node, epoch};
	if (queue_is_durable(q) ||
		rp_route_dispatcher_compare(epoch, node, q->epoch, q->owner) <= 0)
		return;
	q->epoch = epoch;
	q->owner = node;
	if (q->ownership == OWNERSHIP_LOCAL && node == qs->config.node)
		ownership_take(qs, q, epoch, q->pinned);
	else if (q->ownership == OWNERSHIP_LOCAL)
		queue_wake(qs, q);
	else if (q->ownership != OWNERSHIP_ACQUIRING || node != qs->config.node)
		follow_view(qs, q);
}

void ownership_vacate(struct rp_queues *qs, struct queue *q, uint32_t epoch, uint64_t node)
{
	if (queue_is_durable(q) || q->ownership != OWNERSHIP_REMOTE || q->owner != node ||
		q->epoch > epoch)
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

void ownership_on_record(
	struct rp_queues *qs, struct queue *q, const struct rp_dispatcher_record *record)
{
	bool own = q->ownership == OWNERSHIP_LOCAL && q->owner == qs->config.node;

	/*
	 * Other nodes keep their view of a deleted record, since the dispatcher may restore the
	 * record.
	 */
	q->recorded = record != NULL;
	if (!record && own && queue_is_durable(q))
		ownership_take(qs, q, q->epoch, false);
	else if (!record && own && epoch_after(qs, q->epoch))
		ownership_take(qs, q, epoch_after(qs, q->epoch), q->pinned);
	if (!record)
		return;
	if (own && record->node == q->owner && record->epoch == q->epoch)
		q->pinned = record->pinned;
	/* An inbox that has had no record so far needs one, or its rival never learns who has won.
	 */
	if (own && q->is_inbox &&
		rp_route_dispatcher_compare(record->epoch, record->node, q->epoch, q->owner) < 0)
		ownership_take(qs, q, q->epoch, q->pinned);
	ownership_learn(qs, q, record->epoch, record->node);
}

static uint64_t arbiter_weight(const struct queue *q, uint64_t node)
{
	struct rp_rand mix = {node ^ (uint64_t)queue_hash(q) << 20};

	return rp_rand_u64(&mix);
}

static uint64_t arbiter_of(const struct rp_queues *qs, const struct queue *q)
{
	uint64_t best = qs->config.node, home = rp_inbox_home(queue_name(q));

	if (home && queue_reaches(qs, q, home))
		return home;
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (p->state == RP_NODE_ONLINE && p->reachable &&
			arbiter_weight(q, p->node) > arbiter_weight(q, best) &&
			!queue_isolated(qs, q, p->node))
			best = p->node;
	}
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

static RP_COLD void election_start(struct rp_queues *qs, struct queue *q, bool claim)
{
	struct roles *r = q->roles;

	r->claiming = claim;
	r->arbiter = arbiter_of(qs, q);
	r->election_ns = qs->now_ns + ELECTION_RETRY_NS;
	set_ownership(qs, q, OWNERSHIP_ACQUIRING);
	send_owner(qs, r->arbiter, claim ? FRAME_ELECT : FRAME_LOOKUP, queue_name(q),
		(struct frame_owner){q->owner, q->epoch});
}

/* A node that is online is waited for even if no path to that node exists yet. */
static bool is_usable(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	const struct peer *p = peer_find(qs, node);

	return p && (p->reachable || p->state == RP_NODE_ONLINE) && !queue_isolated(qs, q, node);
}

enum route ownership_route(struct rp_queues *qs, struct queue *q, enum claim need, uint64_t *node)
{
	enum claim least = q->ownership == OWNERSHIP_REMOTE ? CLAIM_IF_LOST : CLAIM_IF_SERVING;
	bool claim = qs->online && need >= (qs->mode == RP_QUEUES_SERVING ? least : CLAIM_ALWAYS);

	*node = q->ownership == OWNERSHIP_LOCAL ? qs->config.node : q->owner;
	if (q->ownership == OWNERSHIP_LOCAL ||
		(q->ownership == OWNERSHIP_REMOTE && is_usable(qs, q, q->owner)))
		return ROUTE_FOUND;
	if (q->ownership == OWNERSHIP_ACQUIRING ||
		(q->owner == qs->config.node && q->roles->follower))
		return ROUTE_WAIT;
	if (!claim && q->ownership == OWNERSHIP_REMOTE)
		return ROUTE_UNAVAILABLE;
	if (!claim && q->roles->found_vacant)
		return ROUTE_VACANT;
	election_start(qs, q, claim);
	return ROUTE_WAIT;
}

/*
 * The arbiter grants a claim unless the arbiter knows of a dispatcher that the claimant does not.
 */
static struct frame_owner arbitrate(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *seen = f->fixed;
	/* The first node of an inbox has restarted. Claimants forget the epochs of that node. */
	bool is_lost = q->is_inbox && q->owner == qs->config.node &&
		       q->ownership == OWNERSHIP_UNKNOWN && !q->roles->follower;
	uint32_t epoch;

	/* The claimant has seen the end of its durable queue, and must not resume that epoch. */
	if (queue_is_durable(q) && q->owner == f->node)
		return (struct frame_owner){0};
	if (queue_is_durable(q) || (q->owner && q->epoch > seen->epoch && !is_lost))
		return (struct frame_owner){q->owner, q->epoch};
	epoch = epoch_after(qs, RP_MAX(q->epoch, seen->epoch));
	/* An inbox's first epoch has no record, so a claim of another node skips that epoch. */
	if (epoch && q->is_inbox && f->node != rp_inbox_home(queue_name(q)))
		epoch = epoch_after(qs, epoch);
	if (epoch && q->ownership == OWNERSHIP_LOCAL)
		ownership_take(qs, q, epoch, q->pinned);
	else if (epoch && f->type == FRAME_ELECT)
		ownership_learn(qs, q, epoch, f->node);
	else
		return (struct frame_owner){0};
	return (struct frame_owner){q->owner, q->epoch};
}

static void on_elected(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *answer = f->fixed;
	bool replaces = q->recorded && q->owner;
	struct roles *r = q->roles;

	if (q->ownership != OWNERSHIP_ACQUIRING || r->arbiter != f->node)
		return;
	if (answer->node)
		ownership_learn(qs, q, answer->epoch, answer->node);
	if (r->claiming && answer->node == qs->config.node && q->owner == answer->node &&
		q->epoch == answer->epoch) {
		q->first_id = q->next_id = rp_route_idx_pack(
			q->epoch, 1 + rp_rand_below(&qs->rand, FIRST_SEQUENCE_MAX - 1));
		COUNT(qs, q, claims, 1);
		COUNT(qs, q, failovers, replaces);
		ownership_take(qs, q, q->epoch, false);
	} else if (!r->claiming || answer->node) {
		r->found_vacant = !answer->node;
		follow_view(qs, q);
	}
}

RP_COLD void ownership_on_frame(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_owner *in = f->fixed;
	struct frame_owner answer = {0};

	if (in->epoch >= RP_EPOCH_MAX)
		return;
	if (q && f->type == FRAME_ANNOUNCE)
		ownership_learn(qs, q, in->epoch, in->node);
	if (q && f->type == FRAME_ELECTED)
		on_elected(qs, q, f);
	if (f->type >= FRAME_ELECTED)
		return;
	/* An arbiter that cannot track the queue must not block the claim. */
	if (q && !queue_isolated(qs, q, f->node))
		answer = arbitrate(qs, q, f);
	else if (f->type == FRAME_ELECT)
		answer = (struct frame_owner){f->node, in->epoch + 1};
	send_owner(qs, f->node, FRAME_ELECTED, f->name, answer);
}

RP_COLD void ownership_step(struct rp_queues *qs, struct queue *q)
{
	struct roles *r = q->roles;

	if (q->ownership != OWNERSHIP_ACQUIRING)
		return;
	if (qs->now_ns >= r->election_ns || !queue_reaches(qs, q, r->arbiter))
		follow_view(qs, q);
	else
		queue_wake_by(qs, q, r->election_ns);
}
