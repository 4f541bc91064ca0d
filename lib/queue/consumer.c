/* SPDX-License-Identifier: Apache-2.0 */

/* Consumers, their runs, and the choice of a consumer for each message. See consumer.h. */

#include <base/util/assert.h>
#include <model/subject.h>
#include <queue/backlog.h>
#include <queue/consumer.h>
#include <queue/journal.h>
#include <queue/trace.h>

/* A run of plain messages stops growing at this size, so that one frame stays small. */
#define RUN_BYTES_MAX 32768
/* The number of turns in one step, and the number of consumers compared for each turn. */
#define DISPATCH_BUDGET 256
#define CHOICE_WIDTH 8
/* A consumer gets a bookmark when one search skips this many entries. */
#define BOOKMARK_SKIPS 4
/* The memory that a requeued message needs: an entry, and a run for the next delivery. */
#define REQUEUE_BYTES 384
/* A queue may have this many delivered messages even if the node has no memory to requeue them. */
#define OUTSTANDING_MIN 256u
#define MEMORY_RETRY_NS (100 * RP_NS_PER_MS)
/* The number of runs that one RP_QUEUE_PULL sends before its result. */
#define PULL_BUDGET 4096
/* Waiting this long counts as one level of priority, so that no level starves. */
#define PRIORITY_AGE_NS RP_NS_PER_S
#define BACKOFF_MS_MIN 1000u
#define BACKOFF_MS_MAX 60000u
/* Event numbers skip a random gap, so that the numbers of two dispatchers are unlikely to meet. */
#define EVENT_GAP_MIN (1ull << 20)
#define EVENT_GAP_MAX (1ull << 30)

static struct run *run_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct run, link);
}

static uint64_t run_last_event(const struct run *run)
{
	return run->first_event + 2ull * (run->count - 1);
}

void consumers_init(struct state *s)
{
	rp_list_init(&s->consumers.all);
	rp_list_init(&s->consumers.ready);
	rp_list_init(&s->consumers.waiting);
}

uint64_t consumer_resume_ns(const struct state *s)
{
	return s->policy->resume_ns ? s->policy->resume_ns : s->qs->config.limits.resume_ns;
}

static uint64_t ack_timeout_ns(const struct consumer *c)
{
	return c->settings.ack_timeout_ms ? c->settings.ack_timeout_ms * RP_NS_PER_MS
					  : c->owner->policy->ack_timeout_ns;
}

/* ---- States ---- */

static bool is_attached(const struct consumer *c)
{
	return c->state == CONSUMER_ACTIVE || c->state == CONSUMER_BLOCKED;
}

bool consumer_has_arrived(const struct consumer *c)
{
	return is_attached(c) &&
	       (rp_list_empty(&c->unwritten) ||
		       rp_list_entry(c->unwritten.next, struct run, replay)->first_id != 0);
}

void consumers_on_policy(struct state *s)
{
	struct rp_list *n;

	rp_list_foreach (n, &s->consumers.all) {
		struct consumer *c = rp_list_entry(n, struct consumer, link);

		c->scan_id = 0;
		if (is_attached(c) && ack_timeout_ns(c))
			queue_timer_set(s->qs, &c->timer, s->qs->now_ns);
	}
}

/* Gives a consumer a turn, because the consumer has gained credit. */
static void make_ready(struct consumer *c)
{
	if (c->state != CONSUMER_ACTIVE)
		return;
	rp_list_remove(&c->turn);
	rp_list_push_back(&c->owner->consumers.ready, &c->turn);
}

static void set_resend(struct consumer *c, struct rp_list *n)
{
	struct run *run = n && n != &c->runs ? run_of(n) : NULL;

	c->owner->consumers.resending += (run != NULL) - (c->resend != NULL);
	c->resend = run;
}

static void set_state(struct consumer *c, enum consumer_state state)
{
	struct state *s = c->owner;

	if (is_attached(c))
		rp_hmap_remove(&s->qs->consumers, &c->by_attach);
	s->consumers.active += (state == CONSUMER_ACTIVE) - (c->state == CONSUMER_ACTIVE);
	c->state = state;
	if (is_attached(c))
		rp_hmap_add(&s->qs->consumers, &c->by_attach, c->attach_id);
	rp_list_unlink(&c->turn);
	set_resend(c, NULL);
	make_ready(c);
}

static void set_node(struct consumer *c, uint64_t node)
{
	struct state *s = c->owner;

	s->consumers.local += (node == s->qs->config.node) - (c->node == s->qs->config.node);
	if (c->node != node)
		c->attached_ns = s->qs->now_ns;
	c->node = node;
}

struct consumer *consumer_find(const struct state *s, const uint8_t uuid[RP_UUID_BYTES])
{
	uint64_t hash = state_hash(s, (struct rp_span){uuid, RP_UUID_BYTES});

	for (struct rp_hmap_node *n = rp_hmap_find(&s->consumers.by_uuid, hash); n; n = n->next) {
		struct consumer *c = RP_CONTAINER_OF(n, struct consumer, by_uuid);

		if (memcmp(c->uuid, uuid, RP_UUID_BYTES) == 0)
			return c;
	}
	return NULL;
}

struct consumer *consumer_new(struct state *s, const uint8_t uuid[RP_UUID_BYTES], uint64_t node)
{
	struct consumer *c;

	if (s->qs->consumer_count >= s->qs->config.consumers_max)
		return NULL;
	s->qs->consumer_count++;
	c = memory_alloc(&s->qs->memory, sizeof(*c));
	*c = (struct consumer){.owner = s, .state = CONSUMER_SUSPECT};
	memcpy(c->uuid, uuid, RP_UUID_BYTES);
	rp_list_init(&c->turn);
	rp_list_init(&c->runs);
	rp_list_init(&c->unwritten);
	queue_timer_init(&c->timer, TIMER_CONSUMER);
	rp_list_push_back(&s->consumers.all, &c->link);
	rp_hmap_add(&s->consumers.by_uuid, &c->by_uuid,
		state_hash(s, (struct rp_span){uuid, RP_UUID_BYTES}));
	set_node(c, node);
	return c;
}

void consumer_detach(struct consumer *c, enum consumer_state state, uint64_t wait_ns)
{
	set_state(c, state);
	queue_timer_set(c->owner->qs, &c->timer, c->owner->qs->now_ns + wait_ns);
}

void consumer_suspect(struct consumer *c)
{
	if (is_attached(c))
		consumer_detach(c, CONSUMER_SUSPECT,
			c->owner->qs->config.dead_after_ns + consumer_resume_ns(c->owner));
}

static void send_ended(struct state *s, uint64_t node, uint64_t attach_id, enum rp_queue_end reason)
{
	struct frame_ended *out = state_send(s, node, FRAME_ENDED, attach_id, sizeof(*out));

	out->reason = (uint8_t)reason;
}

void consumer_send_ended(struct consumer *c, enum rp_queue_end reason)
{
	if (c->state != CONSUMER_DETACHED)
		send_ended(c->owner, c->node, c->attach_id, reason);
}

/* ---- Runs ---- */

static void add_unacked(struct consumer *c, int64_t delta)
{
	c->unacked += (uint32_t)delta;
	c->owner->qs->unacked_count += (uint64_t)delta;
}

static struct run *run_new(struct consumer *c, enum run_kind kind, uint64_t first_id,
	uint32_t count, struct rp_span key)
{
	struct rp_queues *qs = c->owner->qs;
	struct run *run = memory_alloc(&qs->memory, sizeof(*run) + key.length);

	*run = (struct run){
		.consumer = c,
		.first_event = c->next_event,
		.first_id = first_id,
		.since_ns = qs->now_ns,
		.count = count,
		.unacked = count,
		.kind = (uint8_t)kind,
		.key_bytes = (uint8_t)key.length,
	};
	rp_span_write(run->key, key);
	rp_list_init(&run->replay);
	rp_list_push_back(&c->runs, &run->link);
	c->next_event += 2ull * count;
	if (kind == RUN_REVOKE)
		rp_list_push_back(&c->unwritten, &run->replay);
	return run;
}

static void run_free(struct run *run)
{
	struct consumer *c = run->consumer;

	if (c->resend == run)
		set_resend(c, run->link.next);
	rp_list_remove(&run->link);
	rp_list_remove(&run->replay);
	c->owner->qs->replay_bytes -= run->replay_bytes;
	memory_free(&c->owner->qs->memory, run, sizeof(*run) + run->key_bytes);
}

/* Returns the entry of a run of kind RUN_ENTRY. */
static struct entry *run_entry(const struct run *run)
{
	struct log_ref r;
	bool found = log_find(&run->consumer->owner->backlog.log, run->first_id, &r);

	RP_ASSERT(found);
	return log_slot(&r)->owner;
}

/* Finds the first message of a run, from `id` on, that the consumer still has. */
static bool run_seek(const struct run *run, uint64_t id, struct log_ref *r)
{
	struct log *log = &run->consumer->owner->backlog.log;
	bool more = log_seek(log, id, r);

	for (; more && log_id(r) < run->first_id + run->count; more = log_next(log, r)) {
		if (message_run(r) == run)
			return true;
	}
	return false;
}

static void assign_entry(struct consumer *c, struct entry *e)
{
	e->run = run_new(c, RUN_ENTRY, e->id, 1, (struct rp_span){0});
	if (e->kind == ENTRY_OUTPUT)
		rp_list_push_back(&c->unwritten, &e->run->replay);
	add_unacked(c, e->kind != ENTRY_OUTPUT);
	c->jobs += e->kind == ENTRY_JOB;
	c->isolating |= e->isolate;
	entry_set_state(e, ENTRY_ASSIGNED);
}

static void run_written(struct run *run)
{
	struct rp_queues *qs = run->consumer->owner->qs;

	run->replay_bytes = sizeof(*run) + run->key_bytes;
	if (run->kind == RUN_ENTRY) {
		struct entry *e = run_entry(run);
		struct log_ref r = entry_ref(e);

		run->replay_bytes += (uint32_t)(sizeof(*e) + log_bytes(&r, 1).length);
		entry_set_state(e, ENTRY_WRITTEN);
	}
	run->since_ns = qs->now_ns;
	qs->replay_bytes += run->replay_bytes;
	rp_list_remove(&run->replay);
	rp_list_push_back(&qs->replay, &run->replay);
	sweep_soon(qs);
}

/* Frees a revocation, or a written output together with its message. */
static void run_forget(struct run *run)
{
	if (run->kind == RUN_ENTRY) {
		struct log_ref r = entry_ref(run_entry(run));

		backlog_remove(run->consumer->owner, &r, RP_QUEUE_ACKED);
	}
	run_free(run);
}

void consumers_expire_replay(struct rp_queues *qs)
{
	while (!rp_list_empty(&qs->replay)) {
		struct run *run = rp_list_entry(qs->replay.next, struct run, replay);

		if (qs->replay_bytes <= qs->config.limits.replay_bytes &&
			qs->now_ns - run->since_ns < JOB_MEMORY_NS) {
			sweep_soon(qs);
			return;
		}
		if (run->kind == RUN_ENTRY)
			run->consumer->lost_event =
				RP_MAX(run->consumer->lost_event, run->first_event);
		run_forget(run);
	}
}

void consumer_written(struct consumer *c, uint64_t event, uint32_t credit_bytes)
{
	while (!rp_list_empty(&c->unwritten)) {
		struct run *run = rp_list_entry(c->unwritten.next, struct run, replay);

		if (run->first_event > event)
			break;
		run_written(run);
	}
	c->unwritten_bytes -= RP_MIN(c->unwritten_bytes, credit_bytes);
	make_ready(c);
}

/* ---- Sending events ---- */

static void send_messages(struct consumer *c, uint64_t event, const struct log_ref *r,
	uint32_t count, uint32_t deliveries)
{
	struct state *s = c->owner;
	struct rp_span batch = log_bytes(r, count);
	struct frame_deliver *out =
		state_send(s, c->node, FRAME_DELIVER, c->attach_id, sizeof(*out) + batch.length);

	*out = (struct frame_deliver){event, log_id(r), s->qs->now_ns - log_slot(r)->born_ns, count,
		deliveries, backlog_ready(s) + state_unloaded_count(s)};
	memcpy(out + 1, batch.data, batch.length);
	c->unwritten_bytes += batch.length;
}

static void send_revoke(const struct run *run)
{
	const struct consumer *c = run->consumer;
	struct frame_revoke *out = state_send(
		c->owner, c->node, FRAME_REVOKE, c->attach_id, sizeof(*out) + run->key_bytes);

	*out = (struct frame_revoke){run->first_event, run->first_id};
	memcpy(out + 1, run->key, run->key_bytes);
}

/* Sends the unacked part of the next run again. */
static RP_COLD void resend_run(struct consumer *c)
{
	struct run *run = c->resend;
	uint64_t skip = c->resend_event > run->first_event ? c->resend_event - run->first_event : 0;
	struct log_ref r;

	set_resend(c, run->link.next);
	if (run->kind == RUN_REVOKE) {
		send_revoke(run);
		return;
	}
	for (uint64_t id = run->first_id + (skip + 1) / 2; run_seek(run, id, &r); id++) {
		id = log_id(&r);
		send_messages(c, run->first_event + 2 * (id - run->first_id), &r, 1,
			run->kind == RUN_ENTRY ? run_entry(run)->deliveries : 1);
		STATE_COUNT(c->owner, resends, 1);
		TRACE(c->owner, id, 1, .step = "resent", .consumer = c);
	}
}

/* ---- Acks and failures ---- */

void consumer_ack_plain(struct state *s, const struct log_ref *r, uint32_t count)
{
	struct run *run = log_slot(r)->owner;
	struct consumer *c = run->consumer;

	backlog_remove_plain(s, r, count, RP_QUEUE_ACKED);
	add_unacked(c, -(int64_t)count);
	c->acks += count;
	run->unacked -= count;
	if (run->unacked == 0)
		run_free(run);
	make_ready(c);
}

void consumer_release(struct entry *e, bool revoke)
{
	struct run *run = e->run;
	struct consumer *c = run->consumer;

	e->run = NULL;
	if (--run->unacked == 0)
		run_free(run);
	add_unacked(c, -(e->kind != ENTRY_OUTPUT));
	c->jobs -= e->kind == ENTRY_JOB;
	c->isolating &= c->unacked > 0;
	make_ready(c);
	if (revoke) {
		struct log_ref r = entry_ref(e);

		run = run_new(c, RUN_REVOKE, e->id, 1, log_message(&r).key);
		STATE_COUNT(e->owner, revocations, 1);
		if (c->state == CONSUMER_ACTIVE && !c->resend)
			send_revoke(run);
	}
}

bool consumer_matches_key(const struct consumer *c, struct rp_span key)
{
	struct rp_span prefix = c->settings.match;

	return key.length >= prefix.length &&
	       span_equal((struct rp_span){key.data, prefix.length}, prefix);
}

static bool has_filters(const struct consumer *c)
{
	return c->settings.match.length > 0 || c->settings.max_bytes > 0 ||
	       c->settings.filter.length > 0;
}

static RP_NOINLINE bool passes_filters(const struct consumer *c, const struct rp_message *m)
{
	return consumer_matches_key(c, m->key) &&
	       (c->settings.filter.length == 0 ||
		       rp_subject_matches_any(c->settings.filter, m->key)) &&
	       (!c->settings.max_bytes || m->value.length <= c->settings.max_bytes ||
		       (m->flags & RP_MESSAGE_OUTPUT));
}

RP_NOINLINE bool consumer_matches(const struct consumer *c, const struct entry *e)
{
	struct rp_message m;
	struct rp_meta meta;
	struct log_ref r;

	if (!has_filters(c) && !e->has_needs)
		return true;
	r = entry_ref(e);
	m = log_message(&r);
	return passes_filters(c, &m) &&
	       (!e->has_needs || (job_read(&m, &meta) && rp_meta_is_met(&meta, c->settings.cap)));
}

static bool may_take(const struct consumer *c, const struct entry *e)
{
	for (size_t at = 0; at < e->rejectors.length; at += RP_UUID_BYTES) {
		if (memcmp(e->rejectors.data + at, c->uuid, RP_UUID_BYTES) == 0)
			return false;
	}
	return consumer_matches(c, e);
}

static bool any_consumer(
	const struct entry *e, bool (*test)(const struct consumer *, const struct entry *))
{
	const struct rp_list *n;

	rp_list_foreach (n, &e->owner->consumers.all) {
		const struct consumer *c = rp_list_entry(n, struct consumer, link);

		if (c->state != CONSUMER_CLOSED && test(c, e))
			return true;
	}
	return false;
}

bool consumers_match(const struct entry *e)
{
	return any_consumer(e, consumer_matches);
}

static bool is_rejected_by_all(const struct entry *e)
{
	return e->rejectors.length > 0 && !any_consumer(e, may_take);
}

static void discard(struct entry *e, enum rp_queue_outcome outcome)
{
	struct log_ref r = entry_ref(e);

	backlog_discard(e->owner, &r, outcome);
}

void consumers_requeue(struct entry *e)
{
	struct state *s = e->owner;

	if (!is_rejected_by_all(e)) {
		entry_ready_at(e, e->until_ns);
		if (entry_expiry(e) <= s->qs->now_ns)
			discard(e, e->kind == ENTRY_JOB ? RP_QUEUE_DEADLINE : RP_QUEUE_EXPIRED);
	} else if (e->kind == ENTRY_JOB || (s->policy->dead_letter && s->policy->dead_letter[0])) {
		discard(e, RP_QUEUE_REJECTED);
	} else {
		STATE_COUNT(s, rejected_by_all, 1);
		e->rejectors.length = 0;
		e->backoff_ms = RP_MIN(RP_MAX(2 * e->backoff_ms, BACKOFF_MS_MIN), BACKOFF_MS_MAX);
		entry_ready_at(e, s->qs->now_ns + e->backoff_ms * RP_NS_PER_MS);
	}
}

/* Reconsiders the rejected messages after the set of willing consumers has shrunk. */
static void review_rejected(struct state *s)
{
	struct rp_list *n, *next;

	for (unsigned i = 0; i <= PRIORITY_LEVELS; i++) {
		struct rp_list *list =
			i < PRIORITY_LEVELS ? &s->backlog.jobs[i] : &s->backlog.redeliveries;

		rp_list_foreach_safe (n, next, list) {
			if (is_rejected_by_all(rp_list_entry(n, struct entry, link)))
				consumers_requeue(rp_list_entry(n, struct entry, link));
		}
	}
}

/* Returns the lower of the policy's and the consumer's limit on failed deliveries, or 0. */
static uint32_t failure_limit(const struct consumer *c)
{
	uint32_t policy = c->owner->policy->deliveries_max, own = c->settings.deliveries_max;

	return policy && own ? RP_MIN(policy, own) : policy | own;
}

/*
 * `alone` says that the consumer had no other message, so that a crash counts against this message.
 * A consumer whose own limit is 1 wants no redelivery, so its crash counts against every message.
 */
static void requeue_failed(const struct consumer *c, struct entry *e, enum failure why, bool alone)
{
	uint32_t limit = failure_limit(c);
	bool crash = why == FAILURE_CRASHED || why == FAILURE_LOST;
	bool refused = why == FAILURE_REJECT || why == FAILURE_RETRY;
	bool counts = refused || (crash && (alone || c->settings.deliveries_max == 1));
	/*
	 * Under a consumer's own limit, only a crash that could not be counted starts an isolation.
	 */
	bool suspect = crash && (!counts || e->owner->policy->deliveries_max);

	if (e->kind == ENTRY_OUTPUT || why == FAILURE_UNSEEN) {
		e->deliveries -= e->deliveries > 0;
		consumers_requeue(e);
		return;
	}
	e->failures += counts;
	e->isolate = limit && (suspect || (e->isolate && !refused));
	e->outcome = refused ? RP_QUEUE_REJECTED : RP_QUEUE_WORKER_LOST;
	if (e->kind == ENTRY_JOB && why == FAILURE_LOST)
		discard(e, RP_QUEUE_WORKER_LOST);
	else if (why == FAILURE_FINAL)
		discard(e, RP_QUEUE_REJECTED);
	else if (counts && limit && e->failures >= limit)
		discard(e, RP_QUEUE_EXHAUSTED);
	else if (e->has_reply && !is_rejected_by_all(e))
		entry_set_state(e, ENTRY_ASKING);
	else
		consumers_requeue(e);
}

void consumer_fail(struct entry *e, enum failure why, uint64_t delay_ns)
{
	const struct consumer *c = e->run->consumer;
	struct rp_queues *qs = e->owner->qs;

	if (why == FAILURE_REJECT || (why == FAILURE_RETRY && e->kind == ENTRY_JOB))
		memcpy(buffer_append(&qs->memory, &e->rejectors, RP_UUID_BYTES), c->uuid,
			RP_UUID_BYTES);
	e->until_ns = qs->now_ns + delay_ns;
	consumer_release(e, false);
	requeue_failed(c, e, why, true);
}

/* Requeues the messages of a run from `id` on. The run may be freed. */
static void run_fail(struct run *run, uint64_t id, enum failure why, bool alone)
{
	static const char *const causes[] = {
		[FAILURE_UNSEEN] = "the client did not read",
		[FAILURE_LEFT] = "the consumer left",
		[FAILURE_CRASHED] = "the consumer disconnected",
		[FAILURE_LOST] = "the consumer was lost",
		[FAILURE_RETRY] = "ack timeout",
	};
	const struct consumer *c = run->consumer;
	struct state *s = c->owner;
	struct log_ref r;

	for (bool more = true; more && run_seek(run, id, &r);) {
		struct entry *e = backlog_entry(s, &r);

		id = e->id + 1;
		more = run->unacked > 1;
		TRACE(s, e->id, 1, "returned", causes[why], run->consumer, e->deliveries, 0);
		consumer_release(e, why == FAILURE_RETRY);
		requeue_failed(c, e, why, alone);
	}
}

static void fail_all(struct consumer *c, enum failure why)
{
	bool alone = c->unacked == 1;

	while (!rp_list_empty(&c->runs)) {
		struct run *run = run_of(c->runs.next);

		if (run->kind == RUN_REVOKE || run->replay_bytes)
			run_forget(run);
		else
			run_fail(run, run->first_id, why, alone);
	}
	c->lost_event = 0;
}

void consumer_extend(struct run *run)
{
	/* The time of a written output orders the shard's list of such outputs. */
	if (run->replay_bytes)
		return;
	run->since_ns = run->consumer->owner->qs->now_ns;
	run->extended = true;
}

void consumer_check_ack_timeout(struct consumer *c)
{
	uint64_t timeout_ns = ack_timeout_ns(c);
	struct rp_queues *qs = c->owner->qs;
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &c->runs) {
		struct run *run = run_of(n);

		if (!timeout_ns || run->kind == RUN_REVOKE ||
			(run->kind == RUN_ENTRY && run_entry(run)->kind != ENTRY_PLAIN))
			continue;
		if (qs->now_ns - run->since_ns < timeout_ns) {
			queue_timer_by(qs, &c->timer, run->since_ns + timeout_ns);
			if (!run->extended)
				return;
			continue;
		}
		STATE_COUNT(c->owner, ack_timeouts, run->unacked);
		run_fail(run, run->first_id, FAILURE_RETRY, true);
	}
}

/* Returns the first run that has an event at or after `event`, or the head of the list. */
static struct rp_list *first_run_from(struct consumer *c, uint64_t event)
{
	struct rp_list *n = c->runs.prev;

	while (n != &c->runs && run_last_event(run_of(n)) >= event)
		n = n->prev;
	return n->next;
}

/*
 * Returns true if a further recall would continue the consumer's series. A client that does not
 * read is recalled once in accept_ns plus a part of dead_after_ns.
 */
static bool was_recalled_lately(const struct consumer *c)
{
	const struct rp_queues *qs = c->owner->qs;

	return qs->now_ns - c->recalled_ns < 3 * qs->config.accept_ns + qs->config.dead_after_ns;
}

uint32_t consumer_recalls(const struct consumer *c)
{
	bool behind = c->unacked > 0 || !rp_list_empty(&c->unwritten);

	if (c->state == CONSUMER_ACTIVE)
		return behind && was_recalled_lately(c) ? c->recalls : 0;
	return c->state == CONSUMER_BLOCKED ? c->recalls : 0;
}

void consumer_return(struct consumer *c, uint64_t first_event)
{
	c->recalls = was_recalled_lately(c) ? c->recalls + 1 : 1;
	c->recalled_ns = c->owner->qs->now_ns;
	set_state(c, CONSUMER_BLOCKED);
	for (struct rp_list *n = first_run_from(c, first_event), *next; n != &c->runs; n = next) {
		struct run *run = run_of(n);
		uint64_t skip = first_event > run->first_event ? first_event - run->first_event : 0;
		uint32_t before = c->unacked;

		next = n->next;
		/*
		 * Outputs and revocations are meant for this consumer, so a resume resends these
		 * events.
		 */
		if (rp_list_empty(&run->replay))
			run_fail(run, run->first_id + (skip + 1) / 2, FAILURE_UNSEEN, false);
		STATE_COUNT(c->owner, returns, before - c->unacked);
	}
}

void consumer_close(struct consumer *c, enum failure why)
{
	set_state(c, CONSUMER_CLOSED);
	fail_all(c, why);
	review_rejected(c->owner);
}

void consumer_free(struct consumer *c)
{
	struct state *s = c->owner;

	set_state(c, CONSUMER_CLOSED);
	while (!rp_list_empty(&c->runs))
		run_free(run_of(c->runs.next));
	add_unacked(c, -(int64_t)c->unacked);
	set_node(c, 0);
	queue_timer_set(s->qs, &c->timer, RP_NEVER);
	rp_list_remove(&c->link);
	rp_hmap_remove(&s->consumers.by_uuid, &c->by_uuid);
	if (s->consumers.by_uuid.count == 0)
		rp_hmap_free(&s->consumers.by_uuid);
	buffer_free(&s->qs->memory, &c->settings_text);
	bookmark_free(s, &c->bookmark);
	s->qs->consumer_count--;
	memory_free(&s->qs->memory, c, sizeof(*c));
}

/* ---- Attaching ---- */

void consumer_configure(struct consumer *c, struct rp_span settings)
{
	struct buffer *text = &c->settings_text;
	bool had_settings = text->length > 0;

	if (span_equal((struct rp_span){text->data, text->length}, settings))
		return;
	text->length = 0;
	if (settings.length > 0)
		rp_span_write(
			buffer_append(&c->owner->qs->memory, text, settings.length), settings);
	rp_route_consumer_parse(&c->settings, text->data, text->length);
	c->scan_id = 0;
	bookmark_free(c->owner, &c->bookmark);
	if (state_is_served(c->owner) && (had_settings || c->next_event))
		review_rejected(c->owner);
}

static uint64_t event_after_gap(struct rp_queues *qs, uint64_t event)
{
	return (event + EVENT_GAP_MIN + rp_rand_below(&qs->rand, EVENT_GAP_MAX - EVENT_GAP_MIN)) &
	       ~1ull;
}

enum rp_qstatus consumer_attach(struct state *s, uint64_t node, const struct frame_attach *attach,
	struct rp_span settings, uint64_t age_ns)
{
	struct consumer *c = consumer_find(s, attach->consumer);
	bool same =
		c && c->node == node && (c->attach_id ^ attach->attach_id) <= ATTACH_SERIAL_MASK;
	uint64_t from = RP_MAX(attach->start_revision, (uint64_t)same);

	/* The client of this older subscription has probably moved to the newer subscription. */
	if (c && !same && (attach->again || age_ns > s->qs->now_ns - c->subscribed_ns)) {
		send_ended(s, node, attach->attach_id, RP_QUEUE_END_UNAVAILABLE);
		return RP_Q_OK;
	}
	if (c && from && from <= c->lost_event) {
		c->lost_event = 0;
		send_ended(s, node, attach->attach_id, RP_QUEUE_END_OUTPUTS_LOST);
		return RP_Q_OK;
	}
	if (c && !same)
		consumer_send_ended(c, RP_QUEUE_END_REPLACED);
	if (!c && !(c = consumer_new(s, attach->consumer, node)))
		return RP_Q_LIMIT;
	consumer_configure(c, settings);
	if (from == 0 || from > c->next_event) {
		fail_all(c, from == 0 && c->state == CONSUMER_DETACHED ? FAILURE_CRASHED
								       : FAILURE_LOST);
		c->next_event = event_after_gap(s->qs, RP_MAX(from, c->next_event));
		/*
		 * A client that returns to its earlier dispatcher must resume beyond that
		 * dispatcher.
		 */
		if (from > 1 && !c->settings.pull)
			run_new(c, RUN_REVOKE, 0, 1, (struct rp_span){0});
	}
	/* A client that pulls learns the event numbers from this event, and then sends its credit.
	 */
	if (c->settings.pull)
		run_new(c, RUN_REVOKE, 0, 1, (struct rp_span){0});
	set_state(c, CONSUMER_SUSPECT);
	set_node(c, node);
	if (!same)
		c->subscribed_ns = s->qs->now_ns - age_ns;
	c->attach_id = attach->attach_id;
	set_state(c, CONSUMER_ACTIVE);
	consumer_written(c, from - (from > 0), 0);
	c->unwritten_bytes = 0;
	c->resend_event = from;
	set_resend(c, first_run_from(c, from));
	queue_timer_set(s->qs, &c->timer, ack_timeout_ns(c) ? s->qs->now_ns : RP_NEVER);
	return RP_Q_OK;
}

bool consumer_restore_run(struct consumer *c, const struct frame_run *in, struct rp_span key)
{
	struct state *s = c->owner;
	uint64_t next_event = c->next_event;
	struct run *run = NULL;
	struct log_ref r;

	c->next_event = in->first_event;
	if (in->kind == RUN_REVOKE && key.length <= RP_MESSAGE_KEY_BYTES_MAX) {
		run = run_new(c, RUN_REVOKE, in->first_id, 1, key);
	} else if (in->kind == RUN_ENTRY && log_find(&s->backlog.log, in->first_id, &r) &&
		   log_slot(&r)->state == SLOT_ENTRY && !message_run(&r)) {
		assign_entry(c, log_slot(&r)->owner);
		run = message_run(&r);
	} else if (in->kind == RUN_PLAIN && in->count > 0) {
		/* The messages of the range that are neither settled nor requeued are unacked. */
		run = run_new(c, RUN_PLAIN, in->first_id, in->count, (struct rp_span){0});
		run->unacked = 0;
		for (bool more = log_seek(&s->backlog.log, in->first_id, &r);
			more && log_id(&r) - in->first_id < in->count;
			more = log_next(&s->backlog.log, &r)) {
			if (log_slot(&r)->state != SLOT_READY)
				continue;
			log_slot(&r)->state = SLOT_ASSIGNED;
			log_slot(&r)->owner = run;
			run->unacked++;
		}
		add_unacked(c, run->unacked);
		s->backlog.ready -= run->unacked;
		s->backlog.assigned += run->unacked;
	}
	c->next_event = next_event;
	if (!run || run->unacked == 0)
		return false;
	run->since_ns = s->qs->now_ns - in->age_ns;
	if (in->written && !rp_list_empty(&run->replay))
		run_written(run);
	return true;
}

/* ---- Dispatch ---- */

/* Returns the bucket of struct rp_queue_times for a duration. */
static unsigned times_bucket(uint64_t ns)
{
	uint64_t below_us = (ns - (ns > 0)) / RP_NS_PER_US;

	return RP_MIN((64u - (unsigned)__builtin_clzll(2 * below_us + 1)) / 2,
		RP_QUEUE_TIMES_BUCKETS - 1u);
}

static void times_add(struct rp_queue_times *t, unsigned bucket, uint32_t count, uint64_t mean_ns,
	uint64_t max_ns)
{
	t->buckets[bucket] += count;
	t->sum_ns += mean_ns * count;
	t->max_ns = RP_MAX(t->max_ns, max_ns);
}

/*
 * Records how long `count` messages from the slot `first` on have waited. Their ages decrease, so a
 * stretch whose two ends are in one bucket needs no look at the messages between the ends.
 */
static void record_waits(struct state *s, const struct log_slot *first, uint32_t count)
{
	for (uint32_t n; count > 0; count -= n, first -= n) {
		uint64_t oldest_ns = s->qs->now_ns - first->born_ns, mean_ns = oldest_ns;
		unsigned bucket = times_bucket(oldest_ns);

		for (n = count; n > 1; n /= 2) {
			uint64_t newest_ns = s->qs->now_ns - (first - (n - 1))->born_ns;

			if (oldest_ns == newest_ns || bucket == times_bucket(newest_ns)) {
				mean_ns = (oldest_ns + newest_ns) / 2;
				break;
			}
		}
		times_add(&s->qs->wait, bucket, n, mean_ns, oldest_ns);
		times_add(&s->queue->roles->wait, bucket, n, mean_ns, oldest_ns);
	}
}

/* Counts the delivery of `count` messages from `r` on. `deliveries` is 1 for a first delivery. */
static void count_deliveries(
	struct consumer *c, const struct log_ref *r, uint32_t count, uint32_t deliveries)
{
	struct state *s = c->owner;

	c->deliveries += count;
	if (deliveries == 1)
		record_waits(s, log_slot(r), count);
	TRACE(s, log_id(r), count, .step = "delivered", .consumer = c, .deliveries = deliveries);
	if (c->node == s->qs->config.node)
		STATE_COUNT(s, deliveries_local, count);
	else
		STATE_COUNT(s, deliveries_remote, count);
	if (ack_timeout_ns(c))
		queue_timer_by(s->qs, &c->timer, s->qs->now_ns + ack_timeout_ns(c));
}

static RP_NOINLINE void deliver_entry(struct consumer *c, struct entry *e)
{
	struct log_ref r = entry_ref(e);

	STATE_COUNT(c->owner, redeliveries, e->deliveries > 0);
	e->deliveries++;
	if (c->owner->journal && e->kind != ENTRY_OUTPUT)
		c->owner->qs->journal->mark(c->owner, e->id, e->deliveries);
	assign_entry(c, e);
	send_messages(c, e->run->first_event, &r, 1, e->deliveries);
	count_deliveries(c, &r, 1, e->deliveries);
}

static bool is_expired(const struct state *s, const struct log_slot *slot)
{
	return s->policy->ttl_ns && s->qs->now_ns - slot->born_ns >= s->policy->ttl_ns;
}

static bool is_due(const struct state *s, const struct log_slot *slot)
{
	return s->qs->now_ns - slot->born_ns >= s->policy->delay_ns && !is_expired(s, slot);
}

/* Returns true if the consumer may take every plain message as soon as the message is ready. */
static bool takes_all(const struct consumer *c)
{
	return !(c->settings.match.length | c->settings.max_bytes | c->settings.filter.length |
		 c->owner->policy->delay_ns | c->owner->policy->ttl_ns);
}

/*
 * Delivers the message at `r` and up to `limit` - 1 ready messages that directly follow that
 * message.
 */
static void deliver_plain(struct consumer *c, const struct log_ref *r, uint32_t limit)
{
	struct state *s = c->owner;
	struct run *run = run_new(c, RUN_PLAIN, log_id(r), 0, (struct rp_span){0});
	struct log_slot *first = log_slot(r), *slot = first;
	uint32_t count = 0;
	bool careful;

	limit = RP_MIN(limit, r->segment->count - r->index);
	careful = limit > 1 && !takes_all(c);
	for (;;) {
		slot->state = SLOT_ASSIGNED;
		slot->owner = run;
		slot--;
		if (++count == limit || slot->state != SLOT_READY ||
			slot->id_delta != first->id_delta + count ||
			slot->offset - first->offset >= RUN_BYTES_MAX)
			break;
		if (careful) {
			struct rp_message m = rp_message_read(r->segment->data + slot->offset);

			if (!passes_filters(c, &m) || !is_due(s, slot))
				break;
		}
	}
	run->count = run->unacked = count;
	c->next_event += 2ull * count;
	add_unacked(c, count);
	s->backlog.ready -= count;
	s->backlog.assigned += count;
	if (s->backlog.head_id == run->first_id)
		s->backlog.head_id += count;
	send_messages(c, run->first_event, r, count, 1);
	count_deliveries(c, r, count, 1);
}

/* Finds the oldest message in state SLOT_READY that the consumer may take now. */
static bool next_plain(struct consumer *c, struct log_ref *r)
{
	struct state *s = c->owner;
	bool more = backlog_seek_ready(s, c->scan_id, r);

	if (takes_all(c))
		return more;
	/* An expired message may wait for the dead-letter queue, and must not block the others. */
	for (; more && (has_filters(c) || s->policy->ttl_ns); more = log_next(&s->backlog.log, r)) {
		struct rp_message m = log_message(r);

		c->scan_id = log_id(r);
		if (log_slot(r)->state == SLOT_READY && passes_filters(c, &m) &&
			!is_expired(s, log_slot(r)))
			break;
	}
	if (!more || is_due(s, log_slot(r)))
		return more;
	queue_wake_by(
		s->qs, s->queue, time_at_age(s->qs, log_slot(r)->born_ns, s->policy->delay_ns));
	s->backlog.grew = true;
	return false;
}

static RP_NOINLINE struct entry *search_list(struct consumer *c, const struct rp_list *list)
{
	const struct rp_list *n = bookmark_resume(c->bookmark, list);
	unsigned skips = 0;

	for (; n != list && !may_take(c, rp_list_entry(n, struct entry, link)); n = n->next)
		skips++;
	if (skips >= BOOKMARK_SKIPS)
		bookmark_pass(&c->bookmark, rp_list_entry(n->prev, struct entry, link));
	return n != list ? rp_list_entry(n, struct entry, link) : NULL;
}

/* Returns the first entry of a ready list that the consumer may take, or NULL. */
static struct entry *next_entry(struct consumer *c, const struct rp_list *list)
{
	return rp_list_empty(list) ? NULL : search_list(c, list);
}

/* A message that a consumer could be given next. */
struct candidate {
	struct entry *entry; /* NULL for a message in state SLOT_READY. */
	uint64_t id;	     /* 0 if there is no candidate. */
	uint64_t born_ns;
	unsigned priority;
};

static void consider(const struct state *s, struct candidate *best, struct candidate other)
{
	uint64_t now_ns = s->qs->now_ns;

	if (best->id == 0 ||
		(other.priority == best->priority
				? other.id < best->id
				: other.priority * PRIORITY_AGE_NS + (now_ns - other.born_ns) >
					  best->priority * PRIORITY_AGE_NS +
						  (now_ns - best->born_ns)))
		*best = other;
}

static void consider_list(
	struct consumer *c, struct candidate *best, const struct rp_list *list, unsigned priority)
{
	struct entry *e = next_entry(c, list);

	if (e)
		consider(c->owner, best, (struct candidate){e, e->id, e->born_ns, priority});
}

/* Returns the id of the first ready entry that a run of plain messages must not overtake. */
static RP_NOINLINE uint64_t choose_entry(struct consumer *c, struct candidate *best, bool jobs)
{
	const struct state *s = c->owner;
	struct candidate same = {0};

	consider_list(c, &same, &s->backlog.redeliveries, s->policy->priority);
	if (jobs)
		consider_list(c, &same, &s->backlog.jobs[s->policy->priority], s->policy->priority);
	if (same.id)
		consider(s, best, same);
	for (unsigned i = 0; jobs && i < PRIORITY_LEVELS; i++) {
		if (i != s->policy->priority)
			consider_list(c, best, &s->backlog.jobs[i], i);
	}
	return same.id ? same.id : UINT64_MAX;
}

static bool is_out_of_credit(const struct consumer *c)
{
	return c->settings.pull && c->next_event >= c->end_event;
}

/*
 * Returns how many of `count` plain messages may have their first delivery now. Any delivered
 * message can come back and need an entry, which cannot be refused then. The node therefore
 * delivers only as many messages as it has the memory to requeue.
 */
static uint32_t admit_deliveries(struct state *s, uint32_t count)
{
	struct backlog *b = &s->backlog;
	struct rp_queues *qs = s->qs;
	uint32_t outstanding = b->log.live - b->ready;

	if (outstanding + count <= OUTSTANDING_MIN ||
		memory_fits(&qs->memory,
			(qs->unacked_count * qs->config.shards + count) * REQUEUE_BYTES, true))
		return count;
	outstanding -= b->jobs_by_key.count + b->entries[ENTRY_WRITTEN];
	if (outstanding < OUTSTANDING_MIN)
		return RP_MIN(count, OUTSTANDING_MIN - outstanding);
	queue_wake_by(qs, s->queue, qs->now_ns + MEMORY_RETRY_NS);
	b->grew = true;
	return 0;
}

/* Sends a consumer its next run. Returns false if the backlog has no message for the consumer. */
static bool serve(struct consumer *c)
{
	struct state *s = c->owner;
	uint32_t prefetch = c->settings.prefetch ? c->settings.prefetch : s->policy->prefetch;
	uint32_t room = prefetch ? prefetch : PREFETCH_DEFAULT;
	struct entry *output = next_entry(c, &s->backlog.outputs);
	struct candidate best = {0};
	uint64_t end_id = UINT64_MAX;
	struct log_ref r;

	if (is_out_of_credit(c))
		return false;
	if (output) {
		deliver_entry(c, output);
		return true;
	}
	if (c->unacked >= room || c->isolating)
		return false;
	if (next_plain(c, &r) &&
		(room = admit_deliveries(s, RP_MIN(room - c->unacked, s->backlog.ready))) > 0)
		best = (struct candidate){
			NULL, log_id(&r), log_slot(&r)->born_ns, s->policy->priority};
	/* A worker gets one job at a time unless the worker asks for more. */
	if (s->backlog.entries[ENTRY_READY] > 0)
		end_id = choose_entry(c, &best, prefetch || c->jobs == 0);
	/*
	 * A consumer that waits for an isolated message takes no other message while finishing its
	 * current messages.
	 */
	if (best.id == 0 || (best.entry && best.entry->isolate && c->unacked > 0))
		return false;
	if (best.entry) {
		deliver_entry(c, best.entry);
		return true;
	}
	room = RP_MIN(room, RP_MAX(s->backlog.ready / s->consumers.active, 1u));
	if (c->settings.pull)
		room = (uint32_t)RP_MIN(room, (c->end_event - c->next_event + 1) / 2);
	deliver_plain(c, &r, (uint32_t)RP_MIN(room, end_id - best.id));
	return true;
}

void consumer_pull(struct consumer *c, uint64_t end_event)
{
	c->end_event = end_event;
	make_ready(c);
	/* New messages go to the consumers that were already waiting for them. */
	consumers_dispatch(c->owner);
	for (unsigned i = 0; i < PULL_BUDGET && !c->resend; i++) {
		if (c->unwritten_bytes >= CONSUMER_WINDOW_BYTES || !serve(c))
			break;
	}
}

/* Returns the consumer with the fewest unacked messages among the first few that are ready. */
static struct consumer *choose_consumer(const struct state *s)
{
	const struct rp_list *n = s->consumers.ready.next;
	struct consumer *best = rp_list_entry(n, struct consumer, turn);

	for (unsigned i = 1; i < CHOICE_WIDTH && (n = n->next) != &s->consumers.ready; i++) {
		struct consumer *c = rp_list_entry(n, struct consumer, turn);

		if (c->unacked < best->unacked ||
			(c->unacked == best->unacked && c->node == s->qs->config.node &&
				best->node != c->node))
			best = c;
	}
	return best;
}

void consumers_dispatch(struct state *s)
{
	struct consumers *cs = &s->consumers;

	if (s->backlog.grew)
		rp_list_splice_back(&cs->ready, &cs->waiting);
	s->backlog.grew = false;
	for (unsigned turn = 0; !rp_list_empty(&cs->ready) && (backlog_ready(s) || cs->resending);
		turn++) {
		struct consumer *c = choose_consumer(s);
		struct rp_list *list = &cs->ready;

		if (turn == DISPATCH_BUDGET) {
			queue_wake(s->qs, s->queue);
			return;
		}
		rp_list_unlink(&c->turn);
		if (c->unwritten_bytes >= CONSUMER_WINDOW_BYTES ||
			(is_out_of_credit(c) && !c->resend))
			continue;
		if (queue_congested(s->qs, s->queue, c->node)) {
			s->backlog.grew = true;
			list = &cs->waiting;
		} else if (c->resend) {
			resend_run(c);
		} else if (!serve(c)) {
			list = &cs->waiting;
		}
		rp_list_push_back(list, &c->turn);
	}
}
