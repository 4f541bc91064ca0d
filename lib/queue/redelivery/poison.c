/* SPDX-License-Identifier: Apache-2.0 */

/* The pauses of culprits. See poison.h. */

#include <queue/backlog/history.h>
#include <queue/ready/pool.h>
#include <queue/redelivery/poison.h>
#include <queue/state.h>

#define PAUSE_NS_MIN RP_NS_PER_S
#define PAUSE_NS_MAX (900 * RP_NS_PER_S)
/*
 * The longest pause of a message that holds others back. A longer pause is a series of such delays,
 * because a durable queue stores a delay, and the next dispatcher could not end it early.
 */
#define PAUSE_DELAY_NS_MAX (60 * RP_NS_PER_S)
/* The unit of entry.pause_end. */
#define PAUSE_TICK_NS (125 * RP_NS_PER_MS)
#define PAUSE_TICKS_MASK ((1u << ENTRY_PAUSE_BITS) - 1)
/* How often a culprit checks whether its turn has come, or whether a consumer has connected. */
#define CULPRIT_POLL_NS RP_NS_PER_S
/* A culprit is reported from this pause on. Good messages rarely get so far. */
#define PAUSES_OF_REPORT 4

_Static_assert(2 * PAUSE_NS_MAX / PAUSE_TICK_NS <= PAUSE_TICKS_MASK,
	"the end of a pause must tell the future from the past");

/* Returns true if other messages may have to wait for a delayed retry. */
static bool holds_others_back(const struct entry *e)
{
	return entry_group(e) || (e->message_group && e->owner->policy->group_limit == 1);
}

static uint32_t ticks_now(const struct state *s)
{
	return (uint32_t)(consumers_connected_ns(s) / PAUSE_TICK_NS);
}

static void set_pause_left(struct entry *e, uint64_t left_ns)
{
	uint32_t ticks = (uint32_t)(left_ns / PAUSE_TICK_NS);

	entry_set_pause_end(e, (ticks_now(e->owner) + ticks) & PAUSE_TICKS_MASK);
}

static uint64_t pause_left_ns(const struct entry *e)
{
	uint64_t left_ns =
		((e->pause_end - ticks_now(e->owner)) & PAUSE_TICKS_MASK) * PAUSE_TICK_NS;

	/* The first delay is the whole pause of such a message. */
	if (holds_others_back(e))
		return 0;
	/* The difference has wrapped if the end has passed. */
	return left_ns <= PAUSE_NS_MAX ? left_ns : 0;
}

static struct entry *find_culprit(struct state *s, uint64_t id)
{
	struct log_ref r;
	struct entry *e;

	if (!log_find(&s->backlog.log, id, &r))
		return NULL;
	e = desc_entry(log_desc(&r));
	return e && e->kind == ENTRY_PLAIN && e->is_culprit ? e : NULL;
}

/* Starts a pause of a culprit, which its caller then requeues. */
static void start_pause(struct entry *e, uint64_t pause_ns)
{
	const struct entry *worst = find_culprit(e->owner, e->owner->backlog.culprit_id);

	set_pause_left(e, pause_ns);
	entry_hold_until(e, e->owner->qs->now_ns + RP_MIN(pause_ns, PAUSE_DELAY_NS_MAX));
	if (!worst || worst->pauses < e->pauses)
		e->owner->backlog.culprit_id = e->id;
}

void poison_begin_pause(struct entry *e)
{
	entry_blame(e, e->is_culprit ? e->pauses + 1u : 1u, e->owner->backlog.acks);
	start_pause(e, RP_MIN(PAUSE_NS_MIN << (e->pauses - 1), PAUSE_NS_MAX));
}

void poison_restore(struct entry *e, const struct frame_entry *in)
{
	uint32_t acks = e->owner->backlog.acks;

	entry_blame(e, in->backoffs, in->blame == BLAME_OTHERS_SUCCEED ? acks - 1 : acks);
	start_pause(e, RP_MIN(in->delay_ns, PAUSE_NS_MAX));
}

uint64_t poison_delay_left_ns(const struct entry *e)
{
	uint64_t now_ns = e->owner->qs->now_ns;
	uint64_t left_ns = e->until_ns - RP_MIN(e->until_ns, now_ns);

	return poison_is_waiting(e) ? RP_MAX(left_ns, pause_left_ns(e)) : left_ns;
}

/* Returns true if a culprit whose pause has ended has to wait for other messages. */
static bool must_yield(const struct entry *e)
{
	struct state *s = e->owner;
	struct rp_message m;
	struct log_ref r;

	if (entry_blame_at(e, s->backlog.acks) == BLAME_OTHERS_SUCCEED)
		return false;
	/* The members of a consumer group have credit only now and then, so the pause must do. */
	if (entry_group(e) || backlog_ready(s) == 0)
		return false;
	/* A consumer that stays idle can take none of the ready messages. */
	r = entry_ref(e);
	m = log_summary(&r);
	return !pools_have_idle_consumer(s, &m);
}

bool poison_prolong(struct entry *e)
{
	uint64_t left_ns = pause_left_ns(e);
	uint64_t delay_ns = RP_MIN(left_ns, PAUSE_DELAY_NS_MAX);

	/* An end that stayed in the past would come round again. */
	set_pause_left(e, left_ns);
	if (left_ns == 0 && !must_yield(e))
		return false;
	if (left_ns == 0 || e->owner->consumers.active == 0)
		delay_ns = RP_MAX(delay_ns, CULPRIT_POLL_NS);
	entry_ready_at(e, e->owner->qs->now_ns + delay_ns);
	return true;
}

const struct entry *poison_worst_culprit(struct state *s)
{
	const struct entry *e = find_culprit(s, s->backlog.culprit_id);

	return e && e->pauses >= PAUSES_OF_REPORT ? e : NULL;
}
