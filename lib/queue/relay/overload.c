/* SPDX-License-Identifier: Apache-2.0 */

/* The refusal of new puts at an overloaded link. See overload.h. */

#include <queue/fields.h>
#include <queue/relay/overload.h>

/* However short the lifetimes are, an overload lasts this long unless the backlog ends. */
#define OVERLOAD_NS_MIN RP_NS_PER_S
/* Behind a long backlog, new puts get the link's rate divided by this number. */
#define PUTS_SHARE_DIVISOR 2
/* The wait of a response is reported to the job's queue, and a long wait also to the operator. */
#define RESPONSE_WAIT_NS_MIN (25 * RP_NS_PER_MS)
#define RESPONSE_WAIT_NS_LONG RP_NS_PER_S
/* A worker may have seen a message with one of these flags. */
#define REPEATING_FLAGS \
	(RP_QUEUE_PUBLISH_DEAD_LETTER | RP_QUEUE_PUBLISH_PARKED | RP_QUEUE_PUBLISH_RESUBMITTED)

/* ---- Lifetimes. RP_NEVER stands for anything that must not be refused. ---- */

/*
 * An etcd worker may put its chunks to the reply queue, where only the dispatcher can tell them
 * from messages. A queue's first put is therefore never refused.
 */
static bool may_be_chunk(const struct publisher *p, const struct rp_message *m)
{
	return (m->flags & RP_MESSAGE_FINAL) || p->has_put_chunks || p->answered + p->sent == 0;
}

static uint64_t message_lifetime_ns(
	const struct publisher *p, const struct rp_message *m, uint64_t ttl_ns)
{
	struct rp_fields fields;

	if (!(m->flags & RP_MESSAGE_JOB))
		return may_be_chunk(p, m) ? RP_NEVER : ttl_ns;
	if (!rp_fields_read(&fields, m) || fields.meta.rejoin)
		return RP_NEVER;
	return RP_MIN(ttl_ns, fields.ttl_us * RP_NS_PER_US);
}

/* Returns the longest lifetime in a batch, which is refused only as a whole. */
static uint64_t batch_lifetime_ns(const struct publisher *p, struct rp_span batch,
	const struct rp_queue_publish *head, uint64_t ttl_ns)
{
	struct rp_batch_summary summary;
	uint64_t lifetime_ns = 0;

	if ((head->flags & REPEATING_FLAGS) || head->count == 0)
		return RP_NEVER;
	/* A job is alone in its batch, so a long batch need not be read to find none. */
	if (head->count > 1 && ttl_ns == RP_NEVER)
		return RP_NEVER;
	if (!rp_batch_check(batch, head->count, &summary))
		return RP_NEVER;
	while (batch.length > 0) {
		const struct rp_message m = rp_batch_take(&batch);

		lifetime_ns = RP_MAX(lifetime_ns, message_lifetime_ns(p, &m, ttl_ns));
	}
	return lifetime_ns;
}

static uint64_t run_lifetime_ns(const struct publisher *p, struct rp_span items, uint64_t ttl_ns)
{
	uint64_t lifetime_ns = 0;
	struct run_command item;

	while (run_item_take(RP_QUEUE_PUBLISH_RUN, &items, &item))
		lifetime_ns = RP_MAX(
			lifetime_ns, batch_lifetime_ns(p, item.rest, &item.head.publish, ttl_ns));
	return lifetime_ns;
}

static uint64_t put_lifetime_ns(struct rp_queues *qs, struct queue *q, const struct command *c)
{
	uint64_t ttl_ns = queue_policy(qs, q)->ttl_ns ?: RP_NEVER;
	struct rp_span body = body_of(c);

	/* A temporary queue takes only response chunks. */
	if (q->is_temporary || !rp_frame_has(c->type, RP_TRAIT_PUBLISHES))
		return RP_NEVER;
	if (c->type == RP_QUEUE_PUBLISH_RUN)
		return run_lifetime_ns(q->roles->publisher, body, ttl_ns);
	if (c->type == RP_QUEUE_PUBLISH) {
		const struct rp_queue_publish *head = span_skip(&body, sizeof(*head));

		return batch_lifetime_ns(q->roles->publisher, body, head, ttl_ns);
	}
	/* The command has one plain message or one task. */
	return ttl_ns;
}

/* ---- The overload of a link ---- */

/* Begins or prolongs an overload. */
static void note_overload(struct rp_queues *qs, struct peer *peer, uint64_t lifetime_ns)
{
	struct link_overload *o = &peer->overload;

	o->noted_ns = qs->now_ns;
	o->until_ns = RP_MAX(o->until_ns, qs->now_ns + RP_MAX(lifetime_ns, OVERLOAD_NS_MIN));
	qs->overloaded_until_ns = RP_MAX(qs->overloaded_until_ns, o->until_ns);
	link_report_full(qs, peer->node);
}

/* Returns the peer to which a publisher sends if that link is overloaded, and fills `load`. */
static struct peer *overloaded_peer(
	const struct rp_queues *qs, const struct queue *q, struct rp_link_load *load)
{
	struct peer *peer;

	if (qs->now_ns >= qs->overloaded_until_ns)
		return NULL;
	peer = peer_find(qs, q->roles->publisher->node);
	if (!peer || qs->now_ns >= peer->overload.until_ns)
		return NULL;
	*load = link_load(qs, q, peer->node);
	/* Otherwise the link has caught up, or has paused, since the last sign of the overload. */
	return qs->now_ns - peer->overload.noted_ns < load->full_ns ? peer : NULL;
}

/* Returns the part of a command's age during which the link has been full. */
static uint64_t link_wait_ns(
	const struct rp_queues *qs, const struct queue *q, const struct command *c)
{
	uint64_t age_ns = command_age_ns(qs, c);

	if (age_ns < LINK_WAIT_NS_MIN)
		return 0;
	return RP_MIN(age_ns, link_load(qs, q, q->roles->publisher->node).full_ns);
}

void overload_check_expiry(struct rp_queues *qs, struct queue *q, const struct command *c)
{
	uint64_t wait_ns = link_wait_ns(qs, q, c);
	uint64_t lifetime_ns = wait_ns > 0 ? put_lifetime_ns(qs, q, c) : RP_NEVER;
	struct peer *peer =
		wait_ns >= lifetime_ns ? peer_find(qs, q->roles->publisher->node) : NULL;

	if (peer)
		note_overload(qs, peer, lifetime_ns);
}

static bool is_overdue_response(const struct rp_queues *qs, const struct command *c)
{
	const struct rp_queue_respond *head = (const void *)body_of(c).data;

	if (c->type != RP_QUEUE_RESPOND || head->left_ms == 0)
		return false;
	return command_age_ns(qs, c) >= head->left_ms * RP_NS_PER_MS;
}

void overload_on_end(struct rp_queues *qs, struct queue *q, const struct command *c,
	struct rp_queue_result *result)
{
	uint64_t wait_ns;

	if (c->type != RP_QUEUE_RESPOND && c->type != RP_QUEUE_RESPOND_RUN) {
		overload_check_expiry(qs, q, c);
		return;
	}
	wait_ns = link_wait_ns(qs, q, c);
	if (wait_ns < RESPONSE_WAIT_NS_MIN)
		return;
	result->link_wait_ms = (uint32_t)RP_MIN(wait_ns / RP_NS_PER_MS, (uint64_t)UINT32_MAX);
	/* The deadlines of some responses are unknown here. */
	if (is_overdue_response(qs, c) || wait_ns >= RESPONSE_WAIT_NS_LONG)
		link_report_full(qs, q->roles->publisher->node);
}

/* ---- The next command ---- */

/* Returns the number of messages or jobs in a new put. */
static uint32_t put_count(const struct command *c)
{
	struct rp_span body = body_of(c);
	struct run_command item;
	uint32_t count = 0;

	if (c->type != RP_QUEUE_PUBLISH_RUN)
		return published_count(c);
	while (run_item_take(c->type, &body, &item))
		count++;
	return count;
}

/*
 * Returns the longest backlog that a new put may join. A backlog as large as a client's window
 * would stop the reading of its connection, where the next puts would then age unnoticed.
 */
static uint64_t backlog_ns_max(
	const struct rp_queues *qs, const struct rp_link_load *load, uint64_t lifetime_ns)
{
	uint64_t window_bytes = RP_MAX(qs->config.window_bytes, RP_QUEUE_WINDOW_BYTES_MIN);
	uint64_t window_ns = window_bytes * RP_NS_PER_S / load->bytes_per_s;

	return RP_MIN(lifetime_ns / LINK_LIFETIME_DIVISOR, window_ns / 4 * 3);
}

enum rp_qstatus overload_admit(struct rp_queues *qs, struct queue *q, const struct command *c)
{
	struct rp_link_load load;
	uint64_t lifetime_ns;
	bool has_waited, would_wait;
	struct peer *peer;

	/* A dispatcher may have executed the command. */
	if (c->was_sent || q->roles->publisher->node == qs->config.node)
		return RP_Q_OK;
	if (is_overdue_response(qs, c))
		return RP_Q_NOT_LIVE;
	peer = overloaded_peer(qs, q, &load);
	if (!peer)
		return RP_Q_OK;
	lifetime_ns = put_lifetime_ns(qs, q, c);
	if (load.full_ns < lifetime_ns)
		return RP_Q_OK;

	has_waited = command_age_ns(qs, c) > lifetime_ns / LINK_LIFETIME_DIVISOR;
	would_wait = load.backlog_ns > backlog_ns_max(qs, &load, lifetime_ns) &&
		     qs->now_ns < peer->overload.share_used_ns;
	if (!has_waited && !would_wait)
		return RP_Q_OK;
	note_overload(qs, peer, lifetime_ns);
	COUNT(qs, q, refused_link, put_count(c));
	return RP_Q_LINK_FULL;
}

void overload_charge(struct rp_queues *qs, struct queue *q, const struct command *c)
{
	struct rp_link_load load;
	struct peer *peer = overloaded_peer(qs, q, &load);
	uint64_t lifetime_ns = peer ? put_lifetime_ns(qs, q, c) : RP_NEVER;
	uint64_t allowed_ns = lifetime_ns / LINK_LIFETIME_DIVISOR;
	uint64_t cost_ns, used_ns;

	if (!peer || load.full_ns < lifetime_ns)
		return;
	cost_ns = c->body_bytes * RP_NS_PER_S / load.bytes_per_s * PUTS_SHARE_DIVISOR;
	/* The share can be saved up, and overdrawn, by about the allowed wait. */
	used_ns = RP_MAX(peer->overload.share_used_ns, qs->now_ns - allowed_ns);
	peer->overload.share_used_ns = RP_MIN(used_ns, qs->now_ns + allowed_ns) + cost_ns;
}
