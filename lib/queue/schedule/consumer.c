/* SPDX-License-Identifier: Apache-2.0 */

/* Consumers, their runs, and the choice of a consumer for each message. See consumer.h. */

#include <errno.h>

#include <base/util/assert.h>
#include <queue/base/settings.h>
#include <queue/schedule/affinity.h>
#include <queue/schedule/backlog.h>
#include <queue/schedule/consumer.h>
#include <queue/state.h>
#include <queue/schedule/group.h>
#include <queue/journal.h>
#include <queue/schedule/match.h>
#include <queue/schedule/pool.h>
#include <queue/schedule/rate.h>
#include <queue/schedule/ready.h>
#include <queue/base/stats.h>
#include <queue/relay/subscriber.h>
#include <queue/schedule/trace.h>

/* A run of plain messages stops growing at this size, so that one frame stays small. */
#define RUN_BYTES_MAX 32768
/* A run is requeued as a whole, so it must not be long. */
#define RUN_COUNT_MAX 512u
/* The work of one delivery, and the bytes whose copying counts as one more unit of work. */
#define DELIVERY_WORK 4
#define COPY_BYTES_PER_WORK 256
#define REQUEUE_WORK 16
#define RESUME_SEARCH_MAX 64
/* The memory that a requeued message needs: an entry, and a run for the next delivery. */
#define REQUEUE_BYTES 384
/* A queue may have this many delivered messages even if the node has no memory to requeue them. */
#define OUTSTANDING_MIN 256u
#define MEMORY_RETRY_NS (100 * RP_NS_PER_MS)
/* A queue on disk with more entries than this leaves a quarter of the memory to other queues. */
#define MANY_ENTRIES 1024u
/* The backoff of a message that every consumer has rejected. */
#define REJECTED_NS_MIN RP_NS_PER_S
#define REJECTED_NS_MAX (60 * RP_NS_PER_S)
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
	rp_list_init(&s->consumers.resending);
	rp_list_init(&s->consumers.leaving);
	rp_list_init(&s->consumers.congested);
	rp_list_init(&s->consumers.isolated);
	rp_list_init(&s->consumers.resuming);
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

/* Returns the ack timeout of a message's delivery number `deliveries`, or 0. */
static uint64_t delivery_timeout_ns(const struct consumer *c, uint32_t deliveries)
{
	return deliveries > 1 && c->group && c->group->backoff_count > 0
		       ? group_timeout_ns(c->group, deliveries)
		       : ack_timeout_ns(c);
}

/* ---- States ---- */

static bool is_attached(const struct consumer *c)
{
	return c->state == CONSUMER_ACTIVE || c->state == CONSUMER_BLOCKED;
}

bool consumer_has_greeting(const struct consumer *c)
{
	return !rp_list_empty(&c->unwritten) &&
	       rp_list_entry(c->unwritten.next, struct run, replay)->first_id == 0;
}

bool consumer_has_arrived(const struct consumer *c)
{
	return is_attached(c) && !consumer_has_greeting(c);
}

static uint32_t prefetch_of(const struct consumer *c)
{
	return c->settings.prefetch ? c->settings.prefetch : c->owner->policy->prefetch;
}

static bool is_pull_used_up(const struct consumer *c)
{
	return c->settings.pull && c->next_event >= c->end_event;
}

static enum credit credit_of(const struct consumer *c)
{
	uint32_t prefetch = prefetch_of(c);

	if (is_pull_used_up(c) || c->unacked >= (prefetch ? prefetch : PREFETCH_DEFAULT) ||
		c->isolating || (c->pause == PAUSE_ISOLATION && c->unacked > 0) ||
		c->settings.stopped || c->drain >= DRAIN_WAITING)
		return CREDIT_NONE;
	return (prefetch || c->jobs == 0) && !c->settings.pull ? CREDIT_ANY : CREDIT_PLAIN;
}

uint32_t consumer_free_slots(const struct consumer *c)
{
	uint32_t prefetch = prefetch_of(c), limit;

	if (c->state != CONSUMER_ACTIVE || credit_of(c) == CREDIT_NONE)
		return 0;
	/* Without a prefetch, a worker gets one job at a time. */
	if (!prefetch && !c->settings.pull && (c->settings.basic || c->owner->queue->roles->jobs))
		return c->jobs == 0;
	limit = (prefetch ? prefetch : PREFETCH_DEFAULT) - c->unacked;
	return c->settings.pull ? (uint32_t)RP_MIN(limit, (c->end_event - c->next_event + 1) / 2)
				: limit;
}

/* Moves a consumer to the end of the line that fits its credit. Without credit, there is none. */
static void update_turn(struct consumer *c)
{
	enum credit before = c->credit;
	struct pool *p = c->pool;

	if (c->state != CONSUMER_ACTIVE)
		return;
	rp_list_unlink(&c->in_line);
	c->credit = CREDIT_NONE;
	if (c->unwritten_bytes >= CONSUMER_WINDOW_BYTES || c->pause == PAUSE_CONGESTED)
		return;
	if (c->resend) {
		rp_list_push_back(&c->owner->consumers.resending, &c->in_line);
		return;
	}
	c->credit = credit_of(c);
	if (c->credit != CREDIT_NONE)
		rp_list_push_back(&p->with_credit[c->credit], &c->in_line);
	if (c->credit < before && (p->waiting.root || !rp_list_empty(&p->rejected)))
		pool_wake(c->owner, p);
}

static void drop_turn(struct consumer *c)
{
	rp_list_unlink(&c->in_line);
	c->credit = CREDIT_NONE;
}

static RP_NOINLINE void set_pause(struct consumer *c, enum consumer_pause pause)
{
	struct consumers *cs = &c->owner->consumers;

	rp_list_unlink(&c->paused);
	c->pause = pause;
	if (pause == PAUSE_CONGESTED && rp_list_empty(&cs->congested))
		cs->unblocks = c->owner->qs->unblocks;
	if (pause != PAUSE_NONE)
		rp_list_push_back(
			pause == PAUSE_CONGESTED ? &cs->congested : &cs->isolated, &c->paused);
	update_turn(c);
}

void consumers_on_policy(struct state *s)
{
	struct rp_list *n;

	s->rate_ns =
		s->policy->rate_limit ? RP_MIN(s->rate_ns, s->qs->now_ns + rate_interval_ns(s)) : 0;
	rp_list_foreach (n, &s->consumers.all) {
		struct consumer *c = rp_list_entry(n, struct consumer, link);

		update_turn(c);
		c->timeout_cursor = NULL;
		if (is_attached(c) && ack_timeout_ns(c))
			queue_timer_set(s->qs, &c->timer, s->qs->now_ns);
	}
}

static void set_resend(struct consumer *c, struct rp_list *n)
{
	c->resend = n && n != &c->runs ? run_of(n) : NULL;
}

/* Keeps the disconnected members of a pool last, and lets waiting chunks look for a consumer. */
static void place_in_pool(struct consumer *c)
{
	struct reply_streams *streams = &c->owner->replies;

	if (!c->pool)
		return;
	rp_list_remove(&c->in_pool);
	if (is_attached(c))
		rp_list_push_front(&c->pool->members, &c->in_pool);
	else
		rp_list_push_back(&c->pool->members, &c->in_pool);
	streams->reroute |= !rp_list_empty(&streams->unrouted);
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
	drop_turn(c);
	place_in_pool(c);
	set_resend(c, NULL);
	c->timeout_cursor = NULL;
	set_pause(c, PAUSE_NONE);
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
	*c = (struct consumer){.owner = s, .state = CONSUMER_SUSPECT, .credit = CREDIT_NONE};
	memcpy(c->uuid, uuid, RP_UUID_BYTES);
	rp_list_init(&c->in_line);
	rp_list_init(&c->paused);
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

bool consumer_has_jobs(const struct consumer *c)
{
	const struct state *s = c->owner;

	return c->jobs > 0 ||
	       (s->queue->is_inbox && (s->replies.running || s->replies.unwritten_bytes > 0));
}

void consumer_check_drain(struct consumer *c)
{
	if (c->drain != DRAIN_WAITING || !is_attached(c) || consumer_has_jobs(c))
		return;
	c->drain = DRAIN_ENDED;
	consumer_send_ended(c, RP_QUEUE_END_DRAINING);
}

/* ---- Runs ---- */

static void add_unacked(struct consumer *c, int64_t delta)
{
	c->unacked += (uint32_t)delta;
	c->owner->qs->unacked_count += (uint64_t)delta;
	if (c->group)
		group_count(c->group, delta, 0);
}

/* Moves a consumer with its unacked messages to another group. Either group may be NULL. */
static void set_group(struct consumer *c, struct consumer_group *g)
{
	uint32_t unacked = c->unacked;

	add_unacked(c, -(int64_t)unacked);
	if (c->group) {
		c->group->members--;
		c->group->left_ns = c->owner->qs->now_ns;
	}
	c->group = g;
	if (g)
		g->members++;
	add_unacked(c, unacked);
}

/* Allocates a run without a consumer. The caller fills the data. */
static struct run *run_alloc(struct rp_queues *qs, enum run_kind kind, uint64_t first_id,
	uint32_t count, size_t data_bytes)
{
	struct run *run = memory_alloc(&qs->memory, sizeof(*run) + data_bytes);

	*run = (struct run){
		.first_id = first_id,
		.since_ns = qs->now_ns,
		.count = count,
		.unacked = count,
		.kind = (uint8_t)kind,
		.data_bytes = (uint32_t)data_bytes,
	};
	rp_list_init(&run->replay);
	return run;
}

/* Gives a run the next event numbers of a consumer. */
static void run_append(struct consumer *c, struct run *run)
{
	run->consumer = c;
	run->first_event = c->next_event;
	rp_list_push_back(&c->runs, &run->link);
	c->next_event += 2ull * run->count;
	if (run->kind >= RUN_REVOKE)
		rp_list_push_back(&c->unwritten, &run->replay);
}

static struct run *run_new(struct consumer *c, enum run_kind kind, uint64_t first_id,
	uint32_t count, struct rp_span data)
{
	struct run *run = run_alloc(c->owner->qs, kind, first_id, count, data.length);

	rp_span_write(run->data, data);
	run_append(c, run);
	return run;
}

static void run_unlink(struct run *run)
{
	struct consumer *c = run->consumer;

	if (c->resend == run)
		set_resend(c, run->link.next);
	if (c->return_cursor == run)
		c->return_cursor = run->link.next != &c->runs ? run_of(run->link.next) : NULL;
	if (c->timeout_cursor == run)
		c->timeout_cursor = run->link.next != &c->runs ? run_of(run->link.next) : NULL;
	rp_list_remove(&run->link);
	rp_list_remove(&run->replay);
}

/* Follows the key in the data of a run that has `is_shared`. */
struct RP_PACKED shared_batch {
	struct rp_buffer *buffer;
	const uint8_t *data;
};

static struct shared_batch *shared_batch_of(const struct run *run)
{
	const struct frame_chunks *head = (const void *)run->data;

	return (struct shared_batch *)((uintptr_t)(head + 1) + head->key_bytes);
}

static void run_memory_free(struct memory *m, struct run *run)
{
	size_t bytes = sizeof(*run) + run->data_bytes;

	if (__builtin_expect(run->is_shared, 0)) {
		memory_unshare(m, shared_batch_of(run)->buffer);
		bytes = sizeof(*run) + (size_t)((uint8_t *)(shared_batch_of(run) + 1) - run->data);
	}
	memory_free(m, run, bytes);
}

static void run_free(struct run *run)
{
	struct rp_queues *qs = run->consumer->owner->qs;

	run_unlink(run);
	qs->replay_bytes -= run->replay_bytes;
	run_memory_free(&qs->memory, run);
}

struct run *chunks_new(struct state *s, uint64_t first_id, uint32_t count,
	const struct frame_chunks *head, struct rp_span key, struct rp_span batch)
{
	struct memory *m = &s->qs->memory;
	bool is_shared = batch.length >= RP_BUFFER_BYTES_MIN && rp_buffer_contains(m->input, batch);
	size_t head_bytes = sizeof(*head) + key.length;
	struct run *run = run_alloc(s->qs, RUN_CHUNKS, first_id, count,
		head_bytes + (is_shared ? sizeof(struct shared_batch) : batch.length));

	run->is_shared = is_shared;
	run->data_bytes = (uint32_t)(head_bytes + batch.length);
	s->replies.unwritten_bytes += run->data_bytes;
	memcpy(run->data, head, sizeof(*head));
	rp_span_write(run->data + sizeof(*head), key);
	if (is_shared) {
		shared_batch_of(run)->buffer = memory_share(m, &batch);
		shared_batch_of(run)->data = batch.data;
	} else {
		rp_span_write(run->data + head_bytes, batch);
	}
	return run;
}

struct run *chunks_restore(struct state *s, const struct frame_run *in, struct rp_span data)
{
	struct rp_span key, batch;
	const struct frame_chunks *head = chunks_read(data, &key, &batch);

	return chunks_new(s, in->first_id, in->count, head, key, batch);
}

const struct frame_chunks *run_chunks(
	const struct run *run, struct rp_span *key, struct rp_span *batch)
{
	const struct frame_chunks *head =
		chunks_read((struct rp_span){run->data, run->data_bytes}, key, batch);

	if (run->is_shared)
		batch->data = shared_batch_of(run)->data;
	return head;
}

/* Notes that chunks no longer wait for their requester, which returns credit to their job. */
static void chunks_leave(struct state *s, const struct run *run)
{
	struct rp_span key, batch;
	const struct frame_chunks *head = run_chunks(run, &key, &batch);
	bool matters = !head->ends_job || (s->queue->is_inbox && inbox_remembers_jobs(s));
	struct reply_stream *t = matters ? reply_find(s, key, head->job_id) : NULL;

	s->replies.unwritten_bytes -= run->data_bytes;
	if (!t)
		return;
	t->unwritten_bytes -= RP_MIN(t->unwritten_bytes, (uint64_t)run->data_bytes);
	/* The requester has confirmed the job's end, so the timer lets the inbox forget the job. */
	if (t->state == REPLY_FINISHED && t->unwritten_bytes == 0 && s->queue->is_inbox)
		queue_timer_set(s->qs, &t->timer, s->qs->now_ns);
}

void chunks_discard(struct state *s, struct run *run)
{
	chunks_leave(s, run);
	STATE_COUNT(s, outputs_discarded, run->count);
	run_memory_free(&s->qs->memory, run);
}

/* Returns the entry of a run of kind RUN_ENTRY. */
static struct entry *run_entry(const struct run *run)
{
	struct log_ref r;
	bool found = log_find(&run->consumer->owner->backlog.log, run->first_id, &r);

	RP_ASSERT(found);
	return log_desc(&r)->owner;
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
	e->run->reports_progress = e->has_reply;
	add_unacked(c, 1);
	c->jobs += e->kind == ENTRY_JOB;
	c->isolating |= e->isolate;
	entry_set_state(e, ENTRY_ASSIGNED);
}

/* Frees a revocation or written chunks, which a resume can then no longer ask for. */
static void run_forget(struct run *run)
{
	if (run->kind == RUN_CHUNKS)
		run->consumer->lost_event = RP_MAX(run->consumer->lost_event, run_last_event(run));
	run_free(run);
}

/*
 * An event that is written to a socket may still be lost, and is kept for a resume. The requester
 * of an inbox confirms its events itself.
 */
static void run_written(struct run *run)
{
	struct state *s = run->consumer->owner;
	struct rp_queues *qs = s->qs;

	if (run->kind == RUN_CHUNKS)
		chunks_leave(s, run);
	if (s->queue->is_inbox) {
		run_free(run);
		return;
	}
	run->replay_bytes = (uint32_t)sizeof(*run) + run->data_bytes;
	run->since_ns = qs->now_ns;
	qs->replay_bytes += run->replay_bytes;
	rp_list_remove(&run->replay);
	rp_list_push_back(&qs->replay, &run->replay);
	sweep_soon(qs);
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
		if (!work_is_left(qs) || run->consumer->owner->is_being_sent) {
			queue_timer_by(qs, &qs->sweep, qs->now_ns + 1);
			return;
		}
		work_spend(qs, 2);
		run_forget(run);
	}
}

void consumer_written(struct consumer *c, uint64_t event, uint32_t credit_bytes)
{
	while (!rp_list_empty(&c->unwritten)) {
		struct run *run = rp_list_entry(c->unwritten.next, struct run, replay);

		if (run_last_event(run) > event)
			break;
		run_written(run);
	}
	c->unwritten_bytes -= RP_MIN(c->unwritten_bytes, credit_bytes);
	update_turn(c);
}

/* ---- Sending events ---- */

/* Sends a FRAME_DELIVER that refers to the buffer of a large message. Returns the fixed part. */
static RP_NOINLINE struct frame_deliver *send_large(
	const struct consumer *c, struct rp_buffer *buffer, struct rp_span batch)
{
	const struct state *s = c->owner;

	if (s->journal)
		return s->qs->journal->deliver(s->queue, c->node, c->attach_id, buffer, batch);
	return frame_send_shared(s->qs, c->node, queue_hash(s->queue), FRAME_DELIVER, c->attach_id,
		(struct rp_span){0}, sizeof(struct frame_deliver), buffer, batch);
}

static void send_messages(struct consumer *c, uint64_t event, const struct log_ref *r,
	uint32_t count, uint32_t deliveries)
{
	struct state *s = c->owner;
	struct rp_span batch = log_bytes(r, count);
	bool exact;
	const struct frame_deliver deliver = {event, log_id(r),
		s->qs->now_ns - log_desc(r)->born_ns, count, deliveries,
		c->group ? group_undelivered(c->group, &exact) : 0};
	struct rp_buffer *buffer = log_buffer(r);
	bool is_passed = c->node == s->qs->config.node && !s->journal &&
			 subscriber_deliver(s->qs, c->attach_id, &deliver, batch, buffer);

	if (!is_passed && buffer) {
		*send_large(c, buffer, batch) = deliver;
	} else if (!is_passed) {
		struct frame_deliver *out = state_send(
			s, c->node, FRAME_DELIVER, c->attach_id, sizeof(*out) + batch.length);

		*out = deliver;
		memcpy(out + 1, batch.data, batch.length);
	}
	c->unwritten_bytes += batch.length;
	work_spend(s->qs, DELIVERY_WORK + batch.length / COPY_BYTES_PER_WORK);
}

static void send_revoke(const struct run *run)
{
	const struct consumer *c = run->consumer;
	struct frame_revoke *out = state_send(
		c->owner, c->node, FRAME_REVOKE, c->attach_id, sizeof(*out) + run->data_bytes);

	*out = (struct frame_revoke){run->first_event, run->first_id};
	memcpy(out + 1, run->data, run->data_bytes);
}

static void count_chunks(struct consumer *c, size_t bytes)
{
	c->unwritten_bytes += bytes + CHUNKS_WINDOW_COST;
	work_spend(c->owner->qs, DELIVERY_WORK + bytes / COPY_BYTES_PER_WORK);
}

void *chunks_send(struct state *s, uint64_t node, uint8_t type, uint64_t to, size_t *bytes,
	const struct run *run, uint32_t skip)
{
	struct rp_span key, batch;
	struct frame_chunks head = *run_chunks(run, &key, &batch);
	size_t fixed_bytes = *bytes, head_bytes = fixed_bytes + sizeof(head) + key.length;
	uint8_t *out;

	for (uint32_t i = 0; i < skip; i++)
		rp_batch_take(&batch);
	head.number += skip;
	*bytes = sizeof(head) + key.length + batch.length;
	/* The journal holds frames back, and therefore needs a copy. */
	if (run->is_shared && !s->journal) {
		out = frame_send_shared(s->qs, node, queue_hash(s->queue), type, to,
			(struct rp_span){0}, head_bytes, shared_batch_of(run)->buffer, batch);
	} else {
		out = state_send(s, node, type, to, head_bytes + batch.length);
		rp_span_write(out + head_bytes, batch);
	}
	memcpy(out + fixed_bytes, &head, sizeof(head));
	rp_span_write(out + fixed_bytes + sizeof(head), key);
	return out;
}

/* Sends the chunks of a run to its consumer, except the first `skip`. */
static RP_NOINLINE void send_chunks(const struct run *run, uint32_t skip)
{
	struct consumer *c = run->consumer;
	size_t bytes = sizeof(struct frame_deliver);
	struct frame_deliver *out =
		chunks_send(c->owner, c->node, FRAME_CHUNKS, c->attach_id, &bytes, run, skip);

	*out = (struct frame_deliver){.first_event = run->first_event + 2ull * skip,
		.first_id = run->first_id + skip,
		.count = run->count - skip,
		.deliveries = 1};
	count_chunks(c, bytes);
}

RP_NOINLINE void consumer_add_chunks(struct consumer *c, struct run *run, bool is_passed)
{
	struct state *s = c->owner;

	run_append(c, run);
	if (c->state != CONSUMER_ACTIVE || c->resend)
		return;
	if (is_passed)
		count_chunks(c, run->data_bytes);
	else if (c->unwritten_bytes >= CONSUMER_WINDOW_BYTES ||
		 queue_congested(s->qs, s->queue, c->node))
		c->resend = run;
	else
		send_chunks(run, 0);
	if (c->resend || c->unwritten_bytes >= CONSUMER_WINDOW_BYTES) {
		update_turn(c);
		queue_wake(s->qs, s->queue);
	}
}

int consumer_pass_chunks(struct consumer *c, struct rp_queue_delivery *d)
{
	struct state *s = c->owner;
	int rc;

	if (c->state != CONSUMER_ACTIVE || c->resend || c->node != s->qs->config.node ||
		c->unwritten_bytes >= CONSUMER_WINDOW_BYTES || s->journal)
		return -EAGAIN;
	d->first_event = c->next_event;
	/* Only an inbox keeps no written chunks for a resume. */
	rc = subscriber_deliver_chunks(s->qs, c->attach_id, d, s->queue->is_inbox);
	if (rc == RP_QUEUE_WRITTEN)
		c->next_event += 2ull * d->count;
	return rc;
}

/* Sends the unacked part of the next run again. Returns false while a message is being read. */
static RP_COLD bool resend_run(struct consumer *c)
{
	struct run *run = c->resend;
	uint64_t skip = c->resend_event > run->first_event ? c->resend_event - run->first_event : 0;
	struct log_ref r;

	set_resend(c, run->link.next);
	if (run_last_event(run) < c->resend_event)
		return true;
	if (run->kind == RUN_REVOKE) {
		send_revoke(run);
		return true;
	}
	if (run->kind == RUN_CHUNKS) {
		send_chunks(run, (uint32_t)(skip + 1) / 2);
		return true;
	}
	for (uint64_t id = run->first_id + (skip + 1) / 2; run_seek(run, id, &r); id++) {
		uint64_t event;

		id = log_id(&r);
		event = run->first_event + 2 * (id - run->first_id);
		if (!state_fetch(c->owner, &r, FETCH_ONE)) {
			c->resend = run;
			c->resend_event = event;
			return false;
		}
		send_messages(
			c, event, &r, 1, run->kind == RUN_ENTRY ? run_entry(run)->deliveries : 1);
		STATE_COUNT(c->owner, resends, 1);
		TRACE(c->owner, id, 1, .step = "resent", .consumer = c);
	}
	return true;
}

/* ---- Acks and failures ---- */

void consumer_ack_plain(struct state *s, const struct log_ref *r, uint32_t count)
{
	struct run *run = log_desc(r)->owner;
	struct consumer *c = run->consumer;

	backlog_remove_plain(s, r, count, RP_QUEUE_ACKED);
	add_unacked(c, -(int64_t)count);
	c->acks += count;
	run->unacked -= count;
	if (run->unacked == 0)
		run_free(run);
	update_turn(c);
}

void consumer_release(struct entry *e, bool revoke)
{
	struct run *run = e->run;
	struct consumer *c = run->consumer;

	if (e->kind == ENTRY_JOB)
		times_record(
			&e->owner->queue->roles->jobs->run, e->owner->qs->now_ns - run->since_ns);
	e->run = NULL;
	if (--run->unacked == 0)
		run_free(run);
	add_unacked(c, -1);
	c->jobs -= e->kind == ENTRY_JOB;
	c->isolating &= c->unacked > 0;
	if (revoke) {
		struct log_ref r = entry_ref(e);

		run = run_new(c, RUN_REVOKE, e->id, 1, log_summary(&r).key);
		STATE_COUNT(e->owner, revocations, 1);
		if (c->state == CONSUMER_ACTIVE && !c->resend)
			send_revoke(run);
	}
	/* A revocation is an event, so it can use up the credit of a consumer that pulls. */
	update_turn(c);
	consumer_check_drain(c);
}

static bool is_rejected_by_all(const struct entry *e)
{
	return e->rejectors.length > 0 &&
	       !entry_has_consumer(e, (struct rp_span){e->rejectors.data, e->rejectors.length});
}

static void discard(struct entry *e, enum rp_queue_outcome outcome)
{
	struct log_ref r = entry_ref(e);

	backlog_discard(e->owner, &r, outcome);
}

void consumers_requeue(struct entry *e)
{
	struct state *s = e->owner;

	/* A job waits for a worker until its deadline, whichever workers have left. */
	if (e->kind == ENTRY_JOB || !is_rejected_by_all(e)) {
		entry_ready_at(e, e->until_ns);
		if (entry_expiry(e) <= s->qs->now_ns) {
			discard(e, e->kind == ENTRY_JOB ? RP_QUEUE_DEADLINE : RP_QUEUE_EXPIRED);
			return;
		}
	} else if (has_dead_letter_queue(s)) {
		discard(e, RP_QUEUE_REJECTED);
		return;
	} else {
		STATE_COUNT(s, rejected_by_all, 1);
		e->rejectors.length = 0;
		e->backoffs = RP_MIN(e->backoffs + 1u, BACKOFFS_MAX);
		entry_ready_at(e, s->qs->now_ns + RP_MIN(REJECTED_NS_MIN << (e->backoffs - 1),
							  REJECTED_NS_MAX));
	}
	if (s->backlog.log.pager)
		entry_fold(e);
}

/* Looks at the first message of a list that may have lost its last consumer. */
static RP_COLD void review_next(struct state *s, struct ready_list *l)
{
	struct log_ref r;
	struct entry *e;

	if (!ready_head(s, l, &r)) {
		if (l->count == 0)
			ready_end_review(s, l);
		return;
	}
	e = log_desc(&r)->owner;
	work_spend(s->qs, 4);
	if (e->kind == ENTRY_JOB) {
		ready_end_review(s, l);
	} else if (entry_has_consumer(
			   e, (struct rp_span){e->rejectors.data, e->rejectors.length})) {
		/* A filter that the list does not know yet may accept only this message. */
		entry_match(e);
		if (e->list == l)
			ready_end_review(s, l);
	} else if (e->rejectors.length > 0) {
		consumers_requeue(e);
	} else {
		ready_end_review(s, l);
	}
}

/* Returns the lower of the policy's and the consumer's limit on failed deliveries, or 0. */
static uint32_t failure_limit(const struct consumer *c)
{
	uint32_t policy = c->owner->policy->deliveries_max, own = c->settings.deliveries_max;

	return policy && own ? RP_MIN(policy, own) : policy | own;
}

/* Tells the node of a group's member that a message has reached its limit of failed deliveries. */
static void send_exhausted(const struct consumer *c, const struct entry *e)
{
	struct state *s = c->owner;
	struct rp_span name = queue_name(s->queue), group = c->settings.group;
	uint64_t node = c->state == CONSUMER_CLOSED ? c->last_node : c->node;
	struct frame_exhausted *out =
		state_send(s, queue_reaches(s->qs, s->queue, node) ? node : s->qs->config.node,
			FRAME_EXHAUSTED, 0, sizeof(*out) + name.length + group.length);

	*out = (struct frame_exhausted){e->id, e->deliveries, (uint8_t)name.length};
	rp_span_write(rp_span_write((uint8_t *)(out + 1), name), group);
}

/* Parks or dead-letters a message that has reached its limit of failed deliveries. A job fails. */
static RP_COLD void exhaust(const struct consumer *c, struct entry *e)
{
	if (c->settings.group.length > 0)
		send_exhausted(c, e);
	if (e->kind == ENTRY_JOB || has_dead_letter_queue(e->owner))
		discard(e, RP_QUEUE_EXHAUSTED);
	else
		entry_park(e);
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

	if (e->cancelled) {
		discard(e, RP_QUEUE_CANCELLED);
		return;
	}
	e->deliveries -= why == FAILURE_UNDELIVERED && e->deliveries > 0;
	/* The members of a group leave on purpose when the group is deleted. */
	if (c->group && e->deliveries > 0 && why != FAILURE_LEFT)
		entry_join_group(e, c->group);
	if (why == FAILURE_UNDELIVERED) {
		consumers_requeue(e);
		return;
	}
	e->failures += counts;
	e->isolate = limit && (suspect || (e->isolate && !refused));
	e->outcome = refused ? RP_QUEUE_REJECTED : RP_QUEUE_WORKER_LOST;
	if (e->kind == ENTRY_JOB && (why == FAILURE_LOST || (crash && c->settings.basic)))
		discard(e, RP_QUEUE_WORKER_LOST);
	else if (why == FAILURE_DISCARD)
		discard(e, RP_QUEUE_REJECTED);
	else if (why == FAILURE_PARK)
		entry_park(e);
	else if (counts && limit && e->failures >= limit)
		exhaust(c, e);
	else if (e->kind == ENTRY_JOB && refused && is_rejected_by_all(e))
		discard(e, RP_QUEUE_REJECTED);
	else if (e->has_reply)
		entry_set_state(e, ENTRY_FENCING);
	else
		consumers_requeue(e);
}

void consumer_fail(struct entry *e, enum failure why, uint64_t delay_ns)
{
	const struct consumer *c = e->run->consumer;
	struct rp_queues *qs = e->owner->qs;

	if (why == FAILURE_REJECT || (why == FAILURE_RETRY && e->kind == ENTRY_JOB))
		memcpy(vector_append(&qs->memory, &e->rejectors, RP_UUID_BYTES), c->uuid,
			RP_UUID_BYTES);
	e->until_ns = qs->now_ns + group_retry_ns(c->group, e->deliveries, delay_ns);
	consumer_release(e, false);
	requeue_failed(c, e, why, true);
}

/* Requeues the messages of a run from `id` on. The run may be freed. */
static void run_fail(struct run *run, uint64_t id, enum failure why, bool alone)
{
	static const char *const causes[] = {
		[FAILURE_UNDELIVERED] = "the client did not read",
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
		work_spend(s->qs, REQUEUE_WORK);
	}
}

/*
 * Passes unwritten chunks on to the next consumer that accepts them. The chunks of a requester that
 * has left on purpose do not wait for such a consumer.
 */
static void chunks_return(struct run *run, enum failure why)
{
	struct state *s = run->consumer->owner;
	struct rp_span key, batch;

	run_unlink(run);
	run_chunks(run, &key, &batch);
	if ((why == FAILURE_LEFT || s->queue->is_inbox) && !pools_find_requester(s, key)) {
		chunks_discard(s, run);
		return;
	}
	rp_list_init(&run->replay);
	run->consumer = NULL;
	run->since_ns = s->qs->now_ns;
	rp_list_push_back(&s->replies.returned, &run->link);
	s->replies.reroute = true;
	queue_wake(s->qs, s->queue);
}

/* Requeues a consumer's messages. Returns false if the work budget has run out first. */
static bool fail_all(struct consumer *c)
{
	while (!rp_list_empty(&c->runs)) {
		struct run *run = run_of(c->runs.next);

		if (!work_is_left(c->owner->qs))
			return false;
		if (run->kind == RUN_REVOKE || run->replay_bytes)
			run_free(run);
		else if (run->kind == RUN_CHUNKS)
			chunks_return(run, c->failure);
		else
			run_fail(run, run->first_id, c->failure, c->had_one_message);
		work_spend(c->owner->qs, 2);
	}
	return true;
}

void consumer_extend(struct run *run)
{
	run->silent_ms = 0;
	/* A job has no ack timeout, and its run time counts from `since_ns`. */
	if (run->reports_progress)
		return;
	run->since_ns = run->consumer->owner->qs->now_ns;
	run->extended = true;
}

void consumer_check_ack_timeout(struct consumer *c)
{
	uint64_t shortest_ns = ack_timeout_ns(c);
	struct rp_queues *qs = c->owner->qs;
	struct rp_list *n = c->timeout_cursor ? &c->timeout_cursor->link : c->runs.next;

	if (!c->timeout_cursor)
		c->timeout_ns = RP_NEVER;
	c->timeout_cursor = NULL;
	if (c->group)
		shortest_ns = RP_MIN(shortest_ns, c->group->shortest_ms * RP_NS_PER_MS);
	while (shortest_ns && n != &c->runs) {
		struct run *run = run_of(n);
		uint64_t timeout_ns;

		if (!work_is_left(qs)) {
			c->timeout_cursor = run;
			queue_timer_by(qs, &c->timer, qs->now_ns);
			return;
		}
		work_spend(qs, 1);
		n = n->next;
		if (run->kind >= RUN_REVOKE ||
			(run->kind == RUN_ENTRY && run_entry(run)->kind != ENTRY_PLAIN))
			continue;
		timeout_ns = delivery_timeout_ns(
			c, run->kind == RUN_ENTRY ? run_entry(run)->deliveries : 1);
		if (qs->now_ns - run->since_ns >= timeout_ns) {
			STATE_COUNT(c->owner, ack_timeouts, run->unacked);
			run_fail(run, run->first_id, FAILURE_RETRY, true);
			continue;
		}
		c->timeout_ns = RP_MIN(c->timeout_ns, run->since_ns + timeout_ns);
		if (!run->extended && run->since_ns + shortest_ns >= c->timeout_ns)
			break;
	}
	queue_timer_by(qs, &c->timer, c->timeout_ns);
}

/*
 * Returns the first run that has an event at or after `event`, or the head of the list. If that run
 * is far from the end, the function returns the oldest run, and resend_run() skips the older runs.
 */
static struct rp_list *first_run_from(struct consumer *c, uint64_t event)
{
	struct rp_list *n = c->runs.prev;

	for (unsigned i = 0; n != &c->runs && run_last_event(run_of(n)) >= event; i++)
		n = i < RESUME_SEARCH_MAX ? n->prev : &c->runs;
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

/*
 * Requeues the deliveries that a blocked consumer has returned. Returns false if the work budget
 * has run out first. The newest run goes first: if the consumer attaches before the end, the older
 * runs are resent, and the messages still arrive in order.
 */
static bool return_runs(struct consumer *c)
{
	for (;;) {
		struct rp_list *n = c->return_cursor ? c->return_cursor->link.prev : c->runs.prev;
		uint32_t before = c->unacked;
		struct run *run;
		uint64_t skip;

		if (n == &c->runs || run_last_event(run_of(n)) < c->return_event)
			return true;
		if (!work_is_left(c->owner->qs))
			return false;
		run = c->return_cursor = run_of(n);
		skip = c->return_event - RP_MIN(c->return_event, run->first_event);
		/* Chunks and revocations are meant for this consumer, so a resume resends them. */
		if (rp_list_empty(&run->replay))
			run_fail(run, run->first_id + (skip + 1) / 2, FAILURE_UNDELIVERED, false);
		STATE_COUNT(c->owner, returns, before - c->unacked);
		work_spend(c->owner->qs, 1);
	}
}

/* Makes a consumer unknown to the queue. The consumer keeps its runs. */
static void consumer_forget(struct consumer *c)
{
	struct state *s = c->owner;

	set_state(c, CONSUMER_CLOSED);
	c->last_node = c->node;
	set_node(c, 0);
	queue_timer_set(s->qs, &c->timer, RP_NEVER);
	rp_list_remove(&c->link);
	rp_hmap_remove(&s->consumers.by_uuid, &c->by_uuid);
	if (s->consumers.by_uuid.count == 0)
		rp_hmap_free(&s->consumers.by_uuid);
	s->qs->consumer_count--;
	pool_leave(c);
	rp_list_push_back(&s->consumers.leaving, &c->in_line);
}

static void consumer_free(struct consumer *c)
{
	struct memory *memory = &c->owner->qs->memory;

	add_unacked(c, -(int64_t)c->unacked);
	set_group(c, NULL);
	rp_list_remove(&c->in_line);
	vector_free(memory, &c->settings_data);
	memory_free(memory, c, sizeof(*c));
}

/* Works through consumers.leaving. Returns false, and wakes the queue, if work is left. */
static RP_COLD bool requeue_leaving(struct state *s)
{
	while (!rp_list_empty(&s->consumers.leaving)) {
		struct consumer *c =
			rp_list_entry(s->consumers.leaving.prev, struct consumer, in_line);

		if (c->state == CONSUMER_CLOSED ? !fail_all(c) : !return_runs(c)) {
			queue_wake(s->qs, s->queue);
			return false;
		}
		if (c->state == CONSUMER_CLOSED)
			consumer_free(c);
		else
			drop_turn(c);
	}
	return true;
}

void consumer_return(struct consumer *c, uint64_t first_event)
{
	c->recalls = was_recalled_lately(c) ? c->recalls + 1 : 1;
	c->recalled_ns = c->owner->qs->now_ns;
	set_state(c, CONSUMER_BLOCKED);
	c->return_cursor = NULL;
	c->return_event = first_event;
	rp_list_push_back(&c->owner->consumers.leaving, &c->in_line);
	work_allow(c->owner->qs);
	requeue_leaving(c->owner);
}

void consumer_close(struct consumer *c, enum failure why)
{
	struct state *s = c->owner;

	c->failure = why;
	c->had_one_message = c->unacked == 1;
	consumer_forget(c);
	ready_review_rejected(s);
	work_allow(s->qs);
	requeue_leaving(s);
}

static struct consumer *first_consumer(const struct state *s)
{
	return rp_list_entry(s->consumers.all.next, struct consumer, link);
}

RP_COLD void consumers_close_all(struct state *s, enum failure why)
{
	int64_t work_left = s->qs->work_left;

	s->qs->work_left = INT64_MAX;
	requeue_leaving(s);
	while (!rp_list_empty(&s->consumers.all))
		consumer_close(first_consumer(s), why);
	s->qs->work_left = work_left;
}

bool consumers_fini(struct state *s)
{
	const struct rp_list *leaving = &s->consumers.leaving;

	while (!rp_list_empty(&s->consumers.all) && work_take(s->qs, 4))
		consumer_forget(first_consumer(s));
	while (!rp_list_empty(leaving) && work_take(s->qs, 2)) {
		struct consumer *c = rp_list_entry(leaving->next, struct consumer, in_line);

		if (rp_list_empty(&c->runs))
			consumer_free(c);
		else
			run_free(run_of(c->runs.next));
	}
	return rp_list_empty(&s->consumers.all) && rp_list_empty(leaving);
}

/* ---- Attaching ---- */

RP_COLD struct consumer_group *consumers_configure_group(
	struct state *s, const struct rp_consumer_settings *settings)
{
	struct consumer_group *g;
	bool is_new, has_new_filter;

	if (settings->group.length == 0)
		return NULL;
	g = group_open(s, settings->group);
	is_new = !g->pool;
	has_new_filter = group_configure(g, settings);
	if (has_new_filter)
		backlog_review_group(g);
	if (is_new || has_new_filter)
		backlog_fill_group(g);
	return g;
}

void consumer_configure(struct consumer *c, const struct rp_consumer_settings *settings)
{
	if (c->pool && rp_consumer_settings_equal(&c->settings, settings))
		return;
	c->settings = settings_keep(&c->owner->qs->memory, &c->settings_data, settings);
	drop_turn(c);
	set_group(c, consumers_configure_group(c->owner, settings));
	pool_join(c);
	place_in_pool(c);
	update_turn(c);
	ready_review_rejected(c->owner);
}

/*
 * Requeues the messages of a consumer whose client starts afresh. If that exceeds the work budget,
 * a closed consumer keeps the rest of the messages, and the function returns a new consumer.
 */
static struct consumer *consumer_restart(struct consumer *c, enum failure why)
{
	struct consumer *next;

	c->failure = why;
	c->had_one_message = c->unacked == 1;
	c->lost_event = 0;
	work_allow(c->owner->qs);
	if (fail_all(c))
		return c;
	consumer_forget(c);
	next = consumer_new(c->owner, c->uuid, 0);
	consumer_configure(next, &c->settings);
	next->next_event = c->next_event;
	next->subscribed_ns = c->subscribed_ns;
	next->deliveries = c->deliveries;
	next->acks = c->acks;
	return next;
}

static uint64_t event_after_gap(struct rp_queues *qs, uint64_t event)
{
	return (event + EVENT_GAP_MIN + rp_rand_below(&qs->rand, EVENT_GAP_MAX - EVENT_GAP_MIN)) &
	       ~1ull;
}

enum rp_qstatus consumer_attach(struct state *s, uint64_t node, const struct frame_attach *attach,
	const struct rp_consumer_settings *settings, uint64_t age_ns)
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
		c = consumer_restart(c, from == 0 && c->state == CONSUMER_DETACHED ? FAILURE_CRASHED
										   : FAILURE_LOST);
		c->next_event = event_after_gap(s->qs, RP_MAX(from, c->next_event));
		/*
		 * A client that returns to its earlier dispatcher must resume beyond that
		 * dispatcher. The requester of an inbox learns that its earlier jobs are lost.
		 */
		if ((from > 1 || s->queue->is_inbox) && !c->settings.pull)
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
	c->drain = RP_MIN(attach->drain, (uint8_t)DRAIN_WAITING);
	set_state(c, CONSUMER_ACTIVE);
	/* The earlier events of the same subscription may not have left its node yet. */
	if (!same || !s->queue->is_inbox)
		consumer_written(c, from - (from > 0), 0);
	c->unwritten_bytes = 0;
	c->resend_event = from;
	set_resend(c, first_run_from(c, from));
	update_turn(c);
	queue_timer_set(s->qs, &c->timer, ack_timeout_ns(c) ? s->qs->now_ns : RP_NEVER);
	consumer_check_drain(c);
	return RP_Q_OK;
}

/* ---- Runs that another dispatcher has sent ---- */

/* Returns true if a run's events follow the consumer's last run, and precede the next event. */
static bool events_fit(const struct consumer *c, const struct frame_run *in)
{
	bool follows =
		rp_list_empty(&c->runs) || in->first_event > run_last_event(run_of(c->runs.prev));

	return follows && in->count > 0 && in->first_event < c->next_event &&
	       2ull * in->count <= c->next_event - in->first_event;
}

/* The messages in the range of a plain run that are neither settled nor requeued are unacked. */
static bool is_unacked_in_run(const struct log_desc *slot)
{
	return slot->state == DESC_READY && slot->deliveries == 0;
}

/* Loops over the slots of the ids in a struct frame_run. */
#define foreach_in_run(r, log, in)                         \
	for (bool more = log_seek(log, (in)->first_id, r); \
		more && log_id(r) - (in)->first_id < (in)->count; more = log_next(log, r))

/* Returns true if deliver_plain() can have made a run of these messages, and one is unacked. */
static bool plain_run_fits(struct log *log, const struct frame_run *in)
{
	bool has_unacked = false;
	struct log_ref r;

	if (in->count > RUN_COUNT_MAX || in->first_id > UINT64_MAX - in->count)
		return false;
	foreach_in_run (&r, log, in) {
		const struct log_desc *slot = log_desc(&r);

		if (slot->state == DESC_ASSIGNED)
			return false;
		/* A message with attributes is delivered with an entry. */
		if (is_unacked_in_run(slot) && slot->is_scheduled)
			return false;
		has_unacked |= is_unacked_in_run(slot);
	}
	return has_unacked;
}

/* Returns the entry of a run of kind RUN_ENTRY, or NULL unless that entry waits for a delivery. */
static struct entry *entry_for_run(struct log *log, const struct frame_run *in)
{
	struct log_ref r;
	struct entry *e;

	if (!log_find(log, in->first_id, &r) || log_desc(&r)->state != DESC_ENTRY)
		return NULL;
	e = log_desc(&r)->owner;
	return e->state == ENTRY_READY || e->state == ENTRY_DELAYED ? e : NULL;
}

static bool run_fits(const struct consumer *c, const struct frame_run *in, struct rp_span data)
{
	struct log *log = &c->owner->backlog.log;

	if (!events_fit(c, in))
		return false;
	switch (in->kind) {
	case RUN_PLAIN:
		return plain_run_fits(log, in);
	case RUN_ENTRY:
		return in->count == 1 && entry_for_run(log, in);
	case RUN_REVOKE:
		return in->count == 1 && data.length <= RP_MESSAGE_KEY_BYTES_MAX;
	case RUN_CHUNKS:
		return chunks_are_valid(data, in->count);
	default:
		return false;
	}
}

static void restore_plain_run(struct consumer *c, const struct frame_run *in)
{
	struct run *run = run_new(c, RUN_PLAIN, in->first_id, in->count, (struct rp_span){0});
	struct state *s = c->owner;
	struct log_ref r;

	run->unacked = 0;
	foreach_in_run (&r, &s->backlog.log, in) {
		struct log_desc *slot = log_desc(&r);

		if (!is_unacked_in_run(slot))
			continue;
		slot->word = DESC_ASSIGNED;
		slot->owner = run;
		run->unacked++;
	}
	add_unacked(c, run->unacked);
	s->backlog.ready -= run->unacked;
	s->backlog.assigned += run->unacked;
}

bool consumer_restore_run(struct consumer *c, const struct frame_run *in, struct rp_span data)
{
	struct state *s = c->owner;
	uint64_t next_event = c->next_event;
	struct run *run;

	if (!run_fits(c, in, data))
		return false;
	c->next_event = in->first_event;
	if (in->kind == RUN_PLAIN)
		restore_plain_run(c, in);
	else if (in->kind == RUN_ENTRY)
		assign_entry(c, entry_for_run(&s->backlog.log, in));
	else if (in->kind == RUN_REVOKE)
		run_new(c, RUN_REVOKE, in->first_id, 1, data);
	else
		run_append(c, chunks_restore(s, in, data));
	c->next_event = next_event;
	run = run_of(c->runs.prev);
	run->since_ns = s->qs->now_ns - in->age_ns;
	if (in->written && !rp_list_empty(&run->replay))
		run_written(run);
	return true;
}

/* ---- Dispatch ---- */

/*
 * Records how long `count` messages from the slot `first` on have waited. Their ages decrease, so a
 * stretch whose two ends are in one bucket needs no look at the messages between the ends.
 */
static void record_waits(struct state *s, const struct log_desc *first, uint32_t count)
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
		record_waits(s, log_desc(r), count);
	TRACE(s, log_id(r), count, .step = "delivered", .consumer = c, .deliveries = deliveries);
	if (c->node == s->qs->config.node)
		STATE_COUNT(s, deliveries_local, count);
	else
		STATE_COUNT(s, deliveries_remote, count);
	if (ack_timeout_ns(c))
		queue_timer_by(
			s->qs, &c->timer, s->qs->now_ns + delivery_timeout_ns(c, deliveries));
}

static RP_NOINLINE void deliver_entry(struct consumer *c, struct entry *e)
{
	struct log_ref r = entry_ref(e);

	STATE_COUNT(c->owner, redeliveries, e->deliveries > 0);
	e->deliveries++;
	/* As for any plain message, the first delivery is not recorded. */
	if (c->owner->journal && (e->kind == ENTRY_JOB || e->deliveries > 1))
		c->owner->qs->journal->mark(c->owner, &r, e->deliveries);
	assign_entry(c, e);
	send_messages(c, e->run->first_event, &r, 1, e->deliveries);
	count_deliveries(c, &r, 1, e->deliveries);
}

static bool is_expired(const struct state *s, const struct log_desc *slot)
{
	return s->policy->ttl_ns && s->qs->now_ns - slot->born_ns >= s->policy->ttl_ns;
}

/*
 * Takes the plain message at `slot` off its ready list, if the message may join a run from the list
 * `l`.
 */
static RP_NOINLINE bool take_slot(
	struct state *s, const struct ready_list *l, struct log_desc *slot)
{
	if ((l != &s->ready.log && slot->owner != l) || is_expired(s, slot) ||
		desc_is_early(s, slot))
		return false;
	ready_remove_desc(s, slot);
	return true;
}

/*
 * Delivers the message at `r` and up to `limit` - 1 messages of the same list that directly follow
 * that message. Returns the number of messages.
 */
static uint32_t deliver_plain(
	struct consumer *c, const struct ready_list *l, const struct log_ref *r, uint32_t limit)
{
	struct state *s = c->owner;
	struct run *run = run_new(c, RUN_PLAIN, log_id(r), 0, (struct rp_span){0});
	struct log_desc *first = log_desc(r), *slot = first;
	uint32_t count = 0;
	bool careful;

	limit = RP_MIN(RP_MIN(limit, RUN_COUNT_MAX), r->segment->count - r->index);
	careful = s->ready.listed_count | s->policy->delay_ns | s->policy->ttl_ns;
	ready_remove_desc(s, first);
	for (;;) {
		slot->word = DESC_ASSIGNED;
		slot->owner = run;
		slot--;
		if (++count == limit || slot->word != DESC_READY ||
			slot->id_delta != first->id_delta + count ||
			slot->offset - first->offset >= RUN_BYTES_MAX ||
			(careful && !take_slot(s, l, slot)))
			break;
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
	return count;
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
	uint32_t outstanding = b->log.live - b->ready - b->delayed;
	uint64_t bytes;

	if (outstanding + count <= OUTSTANDING_MIN)
		return count;
	bytes = (qs->unacked_count * qs->config.shards + count) * REQUEUE_BYTES;
	if (b->log.pager &&
		b->entries[ENTRY_READY] + b->entries[ENTRY_DELAYED] > b->job_count + MANY_ENTRIES)
		bytes += qs->memory.budget->limit_bytes / 4;
	if (memory_fits(&qs->memory, bytes, true))
		return count;
	outstanding -= b->job_count + backlog_parked(s);
	if (outstanding < OUTSTANDING_MIN)
		return RP_MIN(count, OUTSTANDING_MIN - outstanding);
	queue_wake_by(qs, s->queue, qs->now_ns + MEMORY_RETRY_NS);
	return 0;
}

static bool has_own_list(const struct log_desc *slot)
{
	return slot->is_scheduled && slot->owner;
}

/* Moves the cursor past the messages that their own lists serve, within the work budget. */
static RP_NOINLINE bool skip_scheduled(struct state *s, struct log_ref *r)
{
	while (s->backlog.ready > s->ready.scheduled_count && work_take(s->qs, 1)) {
		s->backlog.cursor_id = log_id(r) + 1;
		if (!backlog_seek_ready(s, s->backlog.cursor_id, r))
			break;
		if (!has_own_list(log_desc(r)))
			return true;
	}
	return false;
}

/* Finds the oldest plain message without attributes of a queue without filters. */
static bool log_head(struct state *s, struct log_ref *r)
{
	bool more = backlog_seek_ready(s, s->backlog.cursor_id, r);

	if (more && s->backlog.cursor_id > s->backlog.head_id)
		s->backlog.cursor_id = log_id(r);
	return more && !s->pools.filters && (!has_own_list(log_desc(r)) || skip_scheduled(s, r));
}

static uint32_t run_count_max(const struct state *s)
{
	return RP_MIN(s->backlog.ready, RUN_COUNT_MAX);
}

/*
 * Returns how many of `count` messages from `r` on a group may get in one run. A delivery has only
 * one age, and NATS shows the time of each message.
 */
static RP_NOINLINE uint32_t group_run_limit(
	const struct consumer_group *g, const struct log_ref *r, uint32_t count)
{
	const struct log_desc *first = log_desc(r);
	uint32_t same = 0;

	count = RP_MIN(RP_MIN(count, group_space(g)), r->segment->count - r->index);
	while (same < count && (first - same)->born_ns == first->born_ns)
		same++;
	return same;
}

/* Returns the number of plain messages from `r` on that a consumer's next run may have. */
static uint32_t run_limit(struct consumer *c, const struct log_ref *r)
{
	struct state *s = c->owner;
	uint32_t prefetch = prefetch_of(c);
	uint32_t count = admit_deliveries(
		s, RP_MIN((prefetch ? prefetch : PREFETCH_DEFAULT) - c->unacked, run_count_max(s)));

	if (count > 1)
		count = RP_MIN(count, RP_MAX(s->backlog.ready / s->consumers.active, 1u));
	if (count > 1 && c->settings.pull)
		count = (uint32_t)RP_MIN(count, (c->end_event - c->next_event + 1) / 2);
	return c->group ? group_run_limit(c->group, r, count) : count;
}

/* An expired message may wait for the dead-letter queue, and must not block the others. */
static RP_COLD void skip_expired(struct state *s, struct ready_list *l, const struct log_ref *r)
{
	if (l == &s->ready.log)
		s->backlog.cursor_id = log_id(r) + 1;
	ready_remove_desc(s, log_desc(r));
}

/* Returns true if the stream to a consumer's node has no space for the message `r`. */
static bool is_congested_for(const struct consumer *c, const struct log_ref *r)
{
	struct state *s = c->owner;

	s->consumers.waits_for_large =
		r->segment->data_bytes >= RP_BUFFER_BYTES_MIN && r->segment->count == 1;
	return s->consumers.waits_for_large ? queue_congested_large(s->qs, s->queue, c->node)
					    : queue_congested(s->qs, s->queue, c->node);
}

/*
 * Returns the consumer that last had the affinity key of a message, if that consumer can take the
 * message now, and otherwise `chosen`. The message must be in memory.
 */
static RP_NOINLINE struct consumer *apply_affinity(
	struct ready_list *l, const struct log_ref *r, struct consumer *chosen)
{
	const struct entry *e = log_desc(r)->state == DESC_ENTRY ? log_desc(r)->owner : NULL;
	struct rp_message m = log_message(r);
	struct state *s = chosen->owner;
	struct affinity_key *key;
	struct consumer *last;
	struct rp_fields f;

	if (!rp_fields_read(&f, &m) || f.attributes.affinity.length == 0)
		return chosen;
	key = affinity_open(s, f.attributes.affinity);
	last = consumer_find(s, key->consumer);
	work_spend(s->qs, 4);
	if (last == chosen || (last && ready_accepts(s, l, last) && !is_congested_for(last, r) &&
				      !(e && e->isolate && last->unacked > 0))) {
		STATE_COUNT(s, affinity_hits, 1);
		return last;
	}
	STATE_COUNT(s, affinity_misses, 1);
	memcpy(key->consumer, chosen->uuid, RP_UUID_BYTES);
	return chosen;
}

/* Delivers the message `r` of a list, in a run of at most `limit` messages if there is no entry. */
static void deliver(
	struct consumer *c, struct ready_list *l, const struct log_ref *r, uint32_t limit)
{
	const struct log_desc *slot = log_desc(r);
	struct state *s = c->owner;
	uint32_t count = 1;

	if (slot->is_scheduled)
		c = apply_affinity(l, r, c);
	if (s->message_groups)
		ready_end_turn(s, l, c->pool);
	if (slot->word != DESC_READY) {
		deliver_entry(c, slot->state == DESC_ENTRY ? slot->owner : backlog_entry(s, r));
	} else {
		/* A run would take the turns of named groups, or pass messages that have aged. */
		if (s->message_groups || (s->policy->priority_aging_ns && s->ready.listed_count))
			limit = 1;
		if (s->policy->rate_limit)
			limit = RP_MIN(limit, rate_allowance(s));
		count = deliver_plain(c, l, r, limit);
		if (s->backlog.ready == 0)
			ready_deactivate(s, l);
	}
	if (s->policy->rate_limit)
		rate_spend(s, count);
	update_turn(c);
}

/*
 * Delivers the first message of a due list, or removes an obstacle to the next attempt. Returns
 * false while the message is being read. No other list is served meanwhile, which keeps the order.
 */
static bool serve_list(struct state *s, struct ready_list *l, const struct log_ref *r)
{
	const struct log_desc *slot = log_desc(r);
	struct entry *e = slot->state == DESC_ENTRY ? slot->owner : NULL;
	struct consumer *c;
	uint32_t limit = 0;

	if (!e && is_expired(s, slot)) {
		skip_expired(s, l, r);
	} else if (slot->is_scheduled && l == &s->ready.log) {
		/* The message has left its list under a shorter TTL, or had none under a filter. */
		ready_add(s, r, NULL);
	} else if (!e && desc_is_early(s, slot)) {
		ready_postpone(s, l);
	} else if (!(c = ready_choose(s, l))) {
		return true;
	} else if (is_congested_for(c, r)) {
		set_pause(c, PAUSE_CONGESTED);
	} else if (e && e->isolate && c->unacked > 0) {
		set_pause(c, PAUSE_ISOLATION);
	} else if (!e && (limit = run_limit(c, r)) == 0) {
		ready_starve(s, l);
	} else if (!state_fetch(s, r, FETCH_DELIVERY)) {
		return false;
	} else {
		deliver(c, l, r, limit);
	}
	return true;
}

/* Returns true if a consumer must resume, or must be sent its runs again. */
static bool has_consumer_work(const struct consumers *cs)
{
	return !rp_list_empty(&cs->resuming) || !rp_list_empty(&cs->resending);
}

/* Returns false while a message is being read. */
static RP_COLD bool do_consumer_work(struct state *s)
{
	struct consumers *cs = &s->consumers;
	struct consumer *c;

	work_spend(s->qs, 1);
	if (!rp_list_empty(&cs->resuming)) {
		set_pause(rp_list_entry(cs->resuming.next, struct consumer, paused), PAUSE_NONE);
		return true;
	}
	c = rp_list_entry(cs->resending.next, struct consumer, in_line);
	if (queue_congested(s->qs, s->queue, c->node))
		set_pause(c, PAUSE_CONGESTED);
	else if (c->resend && !resend_run(c))
		return false;
	update_turn(c);
	return true;
}

/* The question about the first consumer also asks for a step when a stream has space again. */
static RP_NOINLINE void check_congested(struct state *s)
{
	struct consumers *cs = &s->consumers;
	uint64_t node = rp_list_entry(cs->congested.next, struct consumer, paused)->node;

	if (cs->unblocks != s->qs->unblocks ||
		!(cs->waits_for_large ? queue_congested_large(s->qs, s->queue, node)
				      : queue_congested(s->qs, s->queue, node)))
		rp_list_splice_back(&cs->resuming, &cs->congested);
}

/*
 * Delivers one run if a memory queue has one consumer and only plain messages, so that there is
 * nothing to choose. Most of many busy queues are like that. Returns true if no work is left.
 */
static bool serve_only_consumer(struct state *s)
{
	struct consumer *c;
	struct log_ref r;
	uint32_t limit;

	if (s->consumers.by_uuid.count != 1 || s->ready.listed_count > 0 || s->policy->ttl_ns ||
		s->policy->delay_ns || s->policy->paused || s->policy->rate_limit || s->journal)
		return false;
	c = first_consumer(s);
	if (c->credit > CREDIT_PLAIN || !log_head(s, &r) || log_desc(&r)->word != DESC_READY ||
		is_congested_for(c, &r) || (limit = run_limit(c, &r)) == 0)
		return false;
	deliver_plain(c, &s->ready.log, &r, limit);
	update_turn(c);
	if (s->backlog.ready > 0)
		return false;
	ready_deactivate(s, &s->ready.log);
	return rp_list_empty(&s->pools.woken) && !has_consumer_work(&s->consumers);
}

bool consumers_serve_idle(struct state *s)
{
	const struct consumer *c = s->consumers.by_uuid.count == 1 ? first_consumer(s) : NULL;

	return c && c->unacked == 0 && !c->settings.pull && !s->pools.filters && !s->pass &&
	       rp_list_empty(&s->consumers.leaving) && serve_only_consumer(s);
}

bool consumers_dispatch(struct state *s)
{
	struct consumers *cs = &s->consumers;
	uint64_t matched_id = UINT64_MAX;

	work_allow(s->qs);
	/* Newer messages must not overtake those that are coming back. */
	if (!rp_list_empty(&cs->leaving) && !requeue_leaving(s))
		return false;
	if (s->queue->roles->missed_removals > 0)
		return false;
	if (s->pools.filters || s->pass) {
		matched_id = match_step(s);
		work_allow(s->qs);
	} else if (serve_only_consumer(s)) {
		return true;
	}
	if (!rp_list_empty(&cs->congested))
		check_congested(s);
	ready_resume(s);
	if (s->backlog.ready > s->ready.scheduled_count && !s->pools.filters)
		ready_activate(s, &s->ready.log);
	while (ready_prepare(s)) {
		struct ready_list *l;
		struct log_ref r;

		if (s->backlog.isolation_ended) {
			s->backlog.isolation_ended = false;
			rp_list_splice_back(&cs->resuming, &cs->isolated);
		}
		if (has_consumer_work(cs)) {
			if (!do_consumer_work(s))
				return false;
			continue;
		}
		if ((l = ready_next_review(s))) {
			review_next(s, l);
			continue;
		}
		if (backlog_ready(s) == 0 || s->policy->paused)
			return true;
		if (s->rate_ns > s->qs->now_ns) {
			queue_wake_by(s->qs, s->queue, s->rate_ns);
			return true;
		}
		if (s->ready.starved.root && s->backlog.ready > 0 &&
			admit_deliveries(s, run_count_max(s)) > 0) {
			ready_retry_starved(s);
			if (!s->ready.due.root)
				continue;
		}
		if (!(l = ready_next(s)))
			return matched_id == UINT64_MAX;
		work_spend(s->qs, 1);
		if (!(l == &s->ready.log ? log_head(s, &r) : ready_head(s, l, &r))) {
			if (l->count == 0)
				ready_deactivate(s, l);
		} else if (ready_confirm(s, l, &r)) {
			/* An older message that is not matched yet must not be overtaken. */
			if (l->rank.id >= matched_id || !serve_list(s, l, &r))
				return false;
		}
	}
	queue_wake(s->qs, s->queue);
	return false;
}

bool consumer_pull(struct consumer *c, uint64_t end_event)
{
	const struct filter *f = c->pool->filter;

	c->end_event = end_event;
	update_turn(c);
	return (consumers_dispatch(c->owner) && c->pause != PAUSE_CONGESTED &&
		       (!f || rp_list_empty(&f->pending))) ||
	       is_pull_used_up(c);
}

struct consumer *inbox_requester(const struct state *s)
{
	return rp_list_empty(&s->consumers.all)
		       ? NULL
		       : rp_list_entry(s->consumers.all.next, struct consumer, link);
}
