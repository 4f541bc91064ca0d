/* SPDX-License-Identifier: Apache-2.0 */

/* The execution of commands at a queue's dispatcher. See dispatcher.h. */

#include <base/util/assert.h>
#include <model/dead_letter.h>
#include <queue/schedule/affinity.h>
#include <queue/schedule/backlog.h>
#include <queue/dispatch/backup.h>
#include <queue/schedule/consumer.h>
#include <queue/log/dedup.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/schedule/group.h>
#include <queue/dispatch/job.h>
#include <queue/journal.h>
#include <queue/schedule/match.h>
#include <queue/relay/ownership.h>
#include <queue/schedule/pool.h>
#include <queue/dispatch/quota.h>
#include <queue/schedule/ready.h>
#include <queue/relay/removal.h>
#include <queue/dispatch/scan.h>
#include <queue/dispatch/session.h>
#include <queue/schedule/trace.h>
#include <queue/warm.h>

/* A queue below this size may use the node's reserve of memory. */
#define SMALL_QUEUE_BYTES 65536
/* A session may keep results of this size even on a node whose memory is overdrawn. */
#define SESSION_KEEP_BYTES 65536
/* The number of replayed messages that may wait for their destination. */
#define REPLAY_OPEN_MAX 4096
#define SWEEP_NS RP_NS_PER_S
/* The flags that a client may set on a plain message and on a job. */
#define PLAIN_FLAGS (RP_MESSAGE_FINAL | RP_MESSAGE_HEADERS | RP_MESSAGE_ATTRIBUTES)
#define JOB_FLAGS                                                                    \
	(RP_MESSAGE_JOB | RP_MESSAGE_RAW | RP_MESSAGE_ENCODED | RP_MESSAGE_HEADERS | \
		RP_MESSAGE_ATTRIBUTES)
/* The flags of a message that is enqueued without a look at its fields. */
#define SIMPLE_FLAGS (RP_MESSAGE_FINAL | RP_MESSAGE_HEADERS)
/* The work of enqueueing a job, or a message whose key is deduplicated. */
#define ENQUEUE_WORK 16
/* The consumers of a queue that has at most this many attach even if the budget is used up. */
#define FEW_CONSUMERS 64
#define ATTACH_WORK 8
/* A queue may have this many waiting entries before a late retry needs free memory. */
#define FEW_RETRIES 256

/* ---- The state's life ---- */

/* The phases that may follow each phase. */
static const bool phase_transitions[PHASE_MERGING + 1][PHASE_MERGING + 1] = {
	[PHASE_SERVING] = {[PHASE_SERVING] = true, [PHASE_QUIESCING] = true, [PHASE_FROZEN] = true},
	[PHASE_QUIESCING] =
		{[PHASE_SERVING] = true, [PHASE_QUIESCING] = true, [PHASE_FROZEN] = true},
	[PHASE_FROZEN] = {[PHASE_SERVING] = true, [PHASE_MERGING] = true},
};

void state_set_phase(struct state *s, enum phase phase)
{
	RP_ASSERT(phase_transitions[s->phase][phase]);
	s->phase = phase;
}

void state_set_policy(struct state *s)
{
	s->policy = queue_policy(s->qs, s->queue);
	s->asks_journal = s->qs->journal && (s->journal || s->policy->durability);
	s->special_flags = RP_QUEUE_PUBLISH_PARKED;
	if (!s->policy->is_stream || s->policy->is_being_removed)
		s->special_flags |= RP_QUEUE_PUBLISH_STREAM;
	backlog_on_policy(s);
	consumers_on_policy(s);
	if (s->asks_journal)
		s->qs->journal->on_policy(s);
}

RP_COLD struct state *state_new(struct rp_queues *qs, struct queue *q, enum phase phase)
{
	struct state *s = memory_alloc(&qs->memory, sizeof(*s));

	*s = (struct state){
		.qs = qs, .queue = q, .phase = phase, .sweep_ns = qs->now_ns + SWEEP_NS};
	pools_init(s);
	ready_init(s);
	backlog_init(s);
	consumers_init(s);
	jobs_init(s);
	rp_list_init(&s->sessions);
	rp_list_init(&s->groups);
	state_set_policy(s);
	return s;
}

RP_COLD bool state_dismantle(struct state *s, enum rp_queue_outcome outcome)
{
	work_allow(s->qs);
	return consumers_fini(s) && jobs_fini(s) && backlog_fini(s, outcome) && groups_fini(s) &&
	       ready_fini(s) && dedup_fini(s) && affinity_expire(s);
}

RP_COLD void state_free(struct state *s, enum rp_queue_outcome outcome)
{
	int64_t work_left = s->qs->work_left;

	/* rp_queues_destroy() withdraws the policies without state_set_policy(). */
	s->policy = queue_policy(s->qs, s->queue);
	s->qs->work_left = INT64_MAX / 2;
	state_dismantle(s, outcome);
	s->qs->work_left = work_left;
	while (!rp_list_empty(&s->sessions))
		session_free(s, rp_list_entry(s->sessions.next, struct session, link));
	match_fini(s);
	progress_forget(s);
	memory_free(&s->qs->memory, s->clearing, sizeof(*s->clearing));
	memory_free(&s->qs->memory, s, sizeof(*s));
}

bool state_is_empty(const struct state *s)
{
	return rp_list_empty(&s->sessions) && s->backlog.log.live == 0 &&
	       rp_list_empty(&s->consumers.all) && rp_list_empty(&s->replies.all) &&
	       rp_list_empty(&s->replies.unrouted) && !s->dedup.oldest && !s->clearing &&
	       !s->pin_node && !s->journal && !state_has_leavers(s) && rp_list_empty(&s->groups);
}

struct state *dispatcher_state(struct rp_queues *qs, struct queue *q)
{
	if (!q->roles->state)
		q->roles->state = state_new(qs, q, PHASE_SERVING);
	return q->roles->state;
}

/* ---- Publishing ---- */

static bool has_waiting_consumer(const struct state *s)
{
	return s->consumers.active > 0 && backlog_ready(s) == 0;
}

/* Returns true if unacked messages have not piled up in the queue. */
static bool keeps_up(const struct state *s)
{
	return s->backlog.log.bytes - s->backlog.discarding_bytes <=
	       __atomic_load_n(&s->qs->memory.budget->limit_bytes, __ATOMIC_RELAXED) /
		       RESERVE_SHARE;
}

static uint32_t depth_limit(const struct state *s)
{
	return s->policy->depth_max ? s->policy->depth_max : s->qs->config.limits.depth_max;
}

uint64_t state_bytes_limit(const struct state *s)
{
	if (s->policy->bytes_max)
		return s->policy->bytes_max;
	return s->backlog.log.pager ? RP_QUEUE_BYTES_UNLIMITED : s->qs->config.limits.bytes_max;
}

/* Returns true if the policy answers `status` by dropping the oldest message. */
static bool drops_for(const struct rp_queue_policy *p, enum rp_qstatus status)
{
	/* A queue with limits of its own has not agreed to lose messages below those limits. */
	if (p->depth_max || p->bytes_max)
		return p->drop_oldest && ((status == RP_Q_QUEUE_DEPTH && p->depth_max) ||
						 (status == RP_Q_QUEUE_BYTES && p->bytes_max));
	return p->drop_oldest && status != RP_Q_OK;
}

/* Does the work of admit() for a queue that is near a limit. */
static RP_NOINLINE enum rp_qstatus make_room(struct state *s, uint32_t count, uint64_t bytes,
	bool use_reserve, const uint64_t *dropped_bytes)
{
	uint32_t depth_max = depth_limit(s);
	uint64_t bytes_max = state_bytes_limit(s);
	uint64_t needed = bytes + count * sizeof(struct log_desc);
	uint64_t dropped = dropped_bytes ? *dropped_bytes : 0;
	const struct backlog *b = &s->backlog;

	/* The bodies of a queue on disk are a cache, and lib/durable limits the index entries. */
	if (b->log.pager) {
		needed -= bytes;
		use_reserve = true;
	}
	use_reserve |= b->log.bytes + bytes <= SMALL_QUEUE_BYTES ||
		       (has_waiting_consumer(s) && keeps_up(s));
	for (uint32_t drops = 0;; drops++) {
		enum rp_qstatus status = RP_Q_OK;
		/* A dead-letter queue that stays full must eventually stop the producers. */
		uint32_t ending = RP_MIN(b->entries[ENTRY_DISCARDING], (uint32_t)DISCARDING_MAX);
		uint64_t freed;

		if ((uint64_t)count + backlog_depth(s) - ending > depth_max)
			status = RP_Q_QUEUE_DEPTH;
		else if (b->log.bytes - b->discarding_bytes + bytes > bytes_max)
			status = RP_Q_QUEUE_BYTES;
		else if (!memory_fits(&s->qs->memory, needed, use_reserve || dropped >= needed))
			status = RP_Q_QUEUE_BUFFERS;
		else if (s->policy->quota)
			return quota_admit(s, count, bytes);
		/* Dropped messages give their memory back only when their whole segment is free. */
		if (!drops_for(s->policy, status) || count > depth_max || bytes > bytes_max ||
			b->entries[ENTRY_DISCARDING] >= DISCARDING_MAX ||
			(status == RP_Q_QUEUE_BUFFERS &&
				(b->log.pager || dropped > needed + MEMORY_SEGMENT_BYTES)))
			return status;
		if (dropped_bytes && drops >= FEW_MESSAGES &&
			scan_pauses(s, &(struct command_progress){.dropped_bytes = dropped}))
			return RP_Q_STALL;
		if (!(freed = backlog_drop_oldest(s)))
			return status;
		dropped += freed;
	}
}

/*
 * Checks the queue's limits and the node's memory, and makes room if the policy allows that. Unless
 * `dropped_bytes`, the command's earlier progress, is NULL, the work budget can interrupt the
 * command.
 */
static enum rp_qstatus admit(struct state *s, uint32_t count, uint64_t bytes, bool use_reserve,
	const uint64_t *dropped_bytes)
{
	const struct log *log = &s->backlog.log;

	if (!s->policy->quota && (uint64_t)log->live + count <= depth_limit(s) &&
		log->bytes + bytes <= (s->policy->bytes_max ?: s->qs->config.limits.bytes_max) &&
		memory_fits(&s->qs->memory, bytes + count * sizeof(struct log_desc), false))
		return RP_Q_OK;
	return make_room(s, count, bytes, use_reserve, dropped_bytes);
}

static struct reply_stream *reply_of(
	const struct state *s, const struct rp_message *m, uint8_t flags)
{
	if (s->replies.by_key.count == 0 || (m->flags & RP_MESSAGE_JOB) ||
		(flags & RP_QUEUE_PUBLISH_DEAD_LETTER))
		return NULL;
	return reply_find(s, m->key, 0);
}

/* Returns true if the deduplication window applies to a valid message. */
static bool is_deduplicated(const struct state *s, const struct rp_message *m, uint8_t flags)
{
	struct rp_fields f;

	return s->policy->dedup_ns && !(flags & RP_QUEUE_PUBLISH_DEAD_LETTER) &&
	       !((m->flags & RP_MESSAGE_JOB) && rp_fields_read(&f, m) &&
		       f.meta.reply_to.length > 0);
}

static enum rp_qstatus check_job(
	struct state *s, const struct rp_message *m, uint8_t flags, uint64_t age_ns)
{
	bool has_worker = s->consumers.workers > 0;
	struct rp_fields f;

	if (!rp_fields_read(&f, m))
		return RP_Q_INVALID;
	if (f.ttl_us * RP_NS_PER_US <= age_ns)
		return RP_Q_DEADLINE;
	if (!has_worker && ((flags & RP_QUEUE_PUBLISH_FAIL_FAST) || s->policy->fail_fast))
		return RP_Q_NO_CONSUMER;
	if (f.meta.need_count > 0 && !(flags & RP_QUEUE_PUBLISH_WAIT) &&
		!pools_accept(s, m, &f.meta, (struct rp_span){0}))
		return has_worker ? RP_Q_INCAPABLE : RP_Q_NO_CONSUMER;
	return RP_Q_OK;
}

/*
 * Returns true if the queue's NATS stream is being deleted, or has just been deleted. Without a
 * removal, a missing definition may only mean that this node has yet to learn of a new stream.
 */
static bool reply_has_ended(const struct state *s)
{
	if (s->policy->is_being_removed)
		return true;
	return !s->policy->is_stream && removal_age_ns(s->qs, queue_name(s->queue)) != RP_NEVER;
}

/* Checks the jobs and chunks of a batch, and counts the messages that need room in the queue. */
static RP_NOINLINE enum rp_qstatus check_each(
	struct state *s, struct rp_span batch, uint8_t flags, uint64_t age_ns, uint32_t *plain)
{
	enum rp_qstatus status = RP_Q_OK;

	if ((flags & RP_QUEUE_PUBLISH_STREAM) && reply_has_ended(s))
		return RP_Q_NO_DISPATCHER;
	*plain = 0;
	while (batch.length > 0 && status == RP_Q_OK) {
		struct rp_message m =
			rp_message_read(span_take(&batch, rp_message_bytes(batch.data)));
		struct reply_stream *t = reply_of(s, &m, flags);

		if (m.flags & ~(m.flags & RP_MESSAGE_JOB ? JOB_FLAGS : PLAIN_FLAGS))
			return RP_Q_INVALID;
		if (!(m.flags & RP_MESSAGE_JOB) && !message_is_valid(&m))
			return RP_Q_INVALID;
		*plain += !t && !(is_deduplicated(s, &m, flags) && dedup_find(s, m.key));
		if (t && (m.flags & RP_MESSAGE_ATTRIBUTES))
			status = RP_Q_CHUNK_ATTRIBUTES;
		else if (t)
			status = reply_admit(t, m.value.length, m.value.length);
		else if (s->queue->is_inbox)
			status = RP_Q_NOT_LIVE;
		else if ((m.flags & RP_MESSAGE_ENCODED) &&
			 rp_message_body(&m).length > s->qs->config.limits.value_bytes_max)
			status = RP_Q_TOO_LARGE;
		else if (m.flags & RP_MESSAGE_JOB)
			status = check_job(s, &m, flags, age_ns);
	}
	return status;
}

static void set_reason(struct entry *e, struct rp_span text)
{
	struct memory *memory = &e->owner->qs->memory;

	vector_free(memory, &e->reason);
	text.length = RP_MIN(text.length, RP_QUEUE_REASON_BYTES_MAX);
	if (text.length > 0)
		*rp_span_write(vector_append(memory, &e->reason, text.length + 1), text) = '\0';
}

static RP_COLD void park_on_arrival(
	struct state *s, const struct log_ref *r, const struct rp_message *m)
{
	struct entry *e = backlog_entry(s, r);
	struct rp_header reason;
	struct rp_fields f;

	if (rp_fields_read(&f, m) && rp_headers_next(&f.headers, &reason))
		set_reason(e, reason.value);
	e->deliveries = 1;
	entry_park(e);
}

static RP_NOINLINE void enqueue_each(struct state *s, struct rp_span batch, uint8_t flags,
	uint64_t born_ns, struct frame_result *result)
{
	while (batch.length > 0) {
		struct rp_span bytes = {batch.data, rp_message_bytes(batch.data)};
		struct rp_message m = rp_message_read(span_take(&batch, bytes.length));
		struct rp_queue_published published = {.id = s->queue->next_id};
		struct reply_stream *t = reply_of(s, &m, flags);
		struct log_ref r;

		if (t) {
			result->flags |= reply_add_message(t, &m) ? FRAME_RESULT_THROTTLED : 0;
		} else if (is_deduplicated(s, &m, flags) &&
			   !dedup_add(s, m.key, s->policy->dedup_ns, published.id)) {
			published = (struct rp_queue_published){dedup_find(s, m.key)->id, true};
			STATE_COUNT(s, deduplicated, 1);
			result->count++;
		} else {
			backlog_append(s, s->queue->next_id++, bytes, 1, born_ns);
			if ((m.flags & ~SIMPLE_FLAGS) &&
				log_find(&s->backlog.log, s->queue->next_id - 1, &r))
				backlog_schedule(s, &r);
			if ((flags & RP_QUEUE_PUBLISH_PARKED) && !(m.flags & RP_MESSAGE_JOB) &&
				log_find(&s->backlog.log, s->queue->next_id - 1, &r))
				park_on_arrival(s, &r, &m);
		}
		if (flags & RP_QUEUE_PUBLISH_WANT_IDS)
			memcpy(vector_append(&s->qs->memory, &s->qs->found, sizeof(published)),
				&published, sizeof(published));
	}
}

static RP_COLD void count_refusal(struct state *s, enum rp_qstatus status)
{
	STATE_COUNT(s, refused_too_large, status == RP_Q_TOO_LARGE);
	STATE_COUNT(s, refused_depth, status == RP_Q_QUEUE_DEPTH);
	STATE_COUNT(s, refused_bytes, status == RP_Q_QUEUE_BYTES);
	STATE_COUNT(s, refused_memory, status == RP_Q_QUEUE_BUFFERS);
	STATE_COUNT(s, refused_quota, rp_qstatus_is_quota(status));
	STATE_COUNT(s, refused_no_consumer, status == RP_Q_NO_CONSUMER || status == RP_Q_INCAPABLE);
	STATE_COUNT(s, refused_deadline, status == RP_Q_DEADLINE);
}

/* Counts a publish that lib/durable has refused, or interrupts a publish that has to wait. */
static RP_COLD void on_journal_refusal(struct state *s, enum rp_qstatus status)
{
	if (status == RP_Q_STALL)
		progress_await_read(s, &(struct command_progress){0});
	else
		STATE_COUNT(s, refused_durable, status != RP_Q_QUEUE_BUFFERS);
}

static enum rp_qstatus publish(struct state *s, uint64_t node, const struct rp_queue_publish *p,
	struct rp_span body, uint64_t age_ns, struct frame_result *result)
{
	enum rp_qstatus status = RP_Q_OK;
	uint64_t dropped_bytes = s->progress ? progress_resume(s).dropped_bytes : 0;
	struct rp_batch_summary summary;
	bool letter, special;
	uint32_t plain;

	if (!p || p->count == 0 || !rp_batch_check(body, p->count, &summary))
		return RP_Q_INVALID;
	plain = p->count;
	letter = p->flags & RP_QUEUE_PUBLISH_DEAD_LETTER;
	special = (summary.flags & ~SIMPLE_FLAGS) || s->queue->is_inbox ||
		  s->replies.by_key.count > 0 || s->policy->dedup_ns ||
		  (p->flags & s->special_flags);
	if (special && p->count > FEW_MESSAGES &&
		scan_pauses(s, &(struct command_progress){.dropped_bytes = dropped_bytes}))
		return RP_Q_STALL;
	if (special && (status = check_each(s, body, p->flags, age_ns, &plain)) != RP_Q_OK) {
		count_refusal(s, status);
		return status;
	}
	if (summary.value_bytes_max > (uint64_t)s->qs->config.limits.value_bytes_max +
					      (letter ? RP_LETTER_HEAD_BYTES_MAX : 0) &&
		!(summary.flags & RP_MESSAGE_ENCODED && p->count == 1))
		status = RP_Q_TOO_LARGE;
	else if (s->asks_journal && (status = s->qs->journal->admit(s, body.length)
						      ?: s->qs->journal->prepare(s, body)))
		on_journal_refusal(s, status);
	/* The worker's backpressure, and not the queue's limits, bounds the chunks of a job. */
	else if (plain == 0)
		status = RP_Q_OK;
	else if (s->policy->fail_fast && !letter && rp_list_empty(&s->consumers.all))
		status = RP_Q_NO_CONSUMER;
	else
		status = admit(s, plain, body.length, letter, &dropped_bytes);
	if (status != RP_Q_OK) {
		count_refusal(s, status);
		return status;
	}
	result->first_id = s->queue->next_id;
	result->flags = p->flags & RP_QUEUE_PUBLISH_WANT_IDS ? FRAME_RESULT_IDS : 0;
	if (special) {
		enqueue_each(s, body, p->flags, s->qs->now_ns - age_ns, result);
		work_spend(s->qs, (uint64_t)p->count * ENQUEUE_WORK);
	} else {
		backlog_append(s, s->queue->next_id, body, p->count, s->qs->now_ns - age_ns);
		s->queue->next_id += p->count;
	}
	if (s->queue->roles->trace_count > 0)
		trace_enqueued(s, result->first_id, node);
	return RP_Q_OK;
}

/* The result confirms the original message, and therefore waits for a conversion as a put does. */
static enum rp_qstatus confirm_duplicate(
	struct state *s, const struct dedup_key *original, struct frame_result *result)
{
	enum rp_qstatus status = s->asks_journal ? s->qs->journal->admit(s, 0) : RP_Q_OK;

	progress_forget(s);
	if (status == RP_Q_STALL || status == RP_Q_CONVERTING) {
		on_journal_refusal(s, status);
		return status;
	}
	STATE_COUNT(s, deduplicated, 1);
	result->count = 1;
	result->first_id = original->id;
	return RP_Q_OK;
}

static RP_NOINLINE enum rp_qstatus publish_once(struct state *s, uint64_t node, struct rp_span body,
	uint64_t age_ns, struct frame_result *result)
{
	const struct rp_queue_once *once = span_take(&body, sizeof(*once));
	const uint8_t *name = once ? span_take(&body, once->name_bytes) : NULL;
	uint8_t text[1 + RP_QUEUE_ONCE_BYTES_MAX] = DEDUP_NAME_PREFIX;
	const struct dedup_key *original;
	const struct rp_queue_publish *p;
	enum rp_qstatus status;
	struct rp_span key;

	if (!name || once->name_bytes > RP_QUEUE_ONCE_BYTES_MAX)
		return RP_Q_INVALID;
	memcpy(text + 1, name, once->name_bytes);
	key = (struct rp_span){text, 1u + once->name_bytes};
	original = dedup_find(s, key);
	if (original)
		return confirm_duplicate(s, original, result);
	p = span_take(&body, sizeof(*p));
	status = publish(s, node, p, body, age_ns, result);
	if (status == RP_Q_OK && result->count == 0)
		dedup_add_name(s, key, once->window_ms * RP_NS_PER_MS, result->first_id);
	return status;
}

static RP_COLD enum rp_qstatus merge(struct state *s, struct rp_span body, uint64_t age_ns)
{
	const struct frame_records *head = span_take(&body, sizeof(*head));
	const struct frame_record *records =
		head ? span_take(&body, (uint64_t)head->count * sizeof(*records)) : NULL;
	uint64_t removed_ns = removal_age_ns(s->qs, queue_name(s->queue));
	struct rp_batch_summary summary;
	enum rp_qstatus status;

	/* The keys may belong to the removed queue, and would then swallow new messages. */
	if (head && head->count == 0 && removed_ns != RP_NEVER)
		return RP_Q_OK;
	if (head && head->count == 0)
		return dedup_merge(s, body, age_ns) ? RP_Q_OK : RP_Q_INVALID;
	if (!records || !rp_batch_check(body, head->count, &summary) ||
		(summary.flags & ~PLAIN_FLAGS))
		return RP_Q_INVALID;
	for (struct rp_span rest = body; rest.length > 0;) {
		struct rp_message m = rp_batch_take(&rest);

		if (!message_is_valid(&m))
			return RP_Q_INVALID;
	}
	status = s->journal ? s->qs->journal->admit(s, body.length) : RP_Q_OK;
	if (status == RP_Q_OK)
		status = admit(s, head->count, body.length, true, NULL);
	for (uint32_t i = 0; status == RP_Q_OK && i < head->count; i++) {
		struct rp_span bytes = {body.data, rp_message_bytes(body.data)};
		uint64_t id = s->queue->next_id++;
		struct log_ref r;

		span_take(&body, bytes.length);
		if (age_ns + records[i].age_ns >= removed_ns)
			continue;
		backlog_append(s, id, bytes, 1, s->qs->now_ns - age_ns - records[i].age_ns);
		if (!log_find(&s->backlog.log, id, &r))
			continue;
		backlog_schedule(s, &r);
		if (records[i].deliveries > 0) {
			struct entry *e = backlog_entry(s, &r);

			e->deliveries = records[i].deliveries & ~MARK_PARKED;
			if (records[i].deliveries & MARK_PARKED)
				entry_park(e);
			else
				entry_set_state(e, ENTRY_READY);
		}
	}
	return status;
}

/* ---- Acks, rejects and gets ---- */

/* Finds a message that a client may refer to. A message that is being removed does not count. */
static bool find_live(struct state *s, uint64_t id, struct log_ref *r)
{
	const struct entry *e;

	if (!log_find(&s->backlog.log, id, r))
		return false;
	e = log_desc(r)->owner;
	return log_desc(r)->state != DESC_ENTRY || e->state != ENTRY_DISCARDING;
}

/* Returns the id that a command with these flags refers to; see RP_QUEUE_ANY_EPOCH. */
static uint64_t resolve_id(struct state *s, uint64_t id, uint8_t flags)
{
	if (!(flags & RP_QUEUE_ANY_EPOCH) || rp_route_idx_epoch(id) != 0)
		return id;
	return scan_id_of_sequence(s, id);
}

/*
 * Returns true if a client may have got message `id` on the other side of a split brain. The client
 * must then repeat its request. If the client were told that the message is gone, and that side
 * won, the message would stay assigned to the client for good.
 */
static RP_COLD bool may_be_elsewhere(
	const struct state *s, uint64_t id, const struct consumer *c, uint64_t node)
{
	const struct queue *q = s->queue;

	/* A durable queue has one dispatcher. */
	if (s->journal)
		return false;
	/* The client's own node sends its requests to the side that its deliveries come from. */
	if ((id >= q->first_id && id < q->next_id) ||
		(c && c->node == node && consumer_has_arrived(c)))
		return false;
	return queue_may_be_split(s->qs, q) ||
	       rp_route_idx_epoch(id) >= rp_route_idx_epoch(q->first_id);
}

/* A late ack also counts for a plain message that has been requeued but not yet redelivered. */
static bool may_ack(const struct state *s, const struct log_ref *r, const struct consumer *c)
{
	const struct run *run = message_run(r);
	const struct entry *e = log_desc(r)->owner;

	if (run)
		return run->consumer == c ||
		       (run->consumer->state == CONSUMER_CLOSED &&
			       (log_desc(r)->state == DESC_ASSIGNED || e->kind == ENTRY_PLAIN));
	if (log_desc(r)->state == DESC_ENTRY)
		return e->kind == ENTRY_PLAIN && e->deliveries > 0;
	return log_desc(r)->deliveries > 0 || (s->journal && log_id(r) < s->journal->inherited_id);
}

/* Appends a message to the data of the result. */
static RP_NOINLINE void report_found(struct state *s, const struct log_ref *r, bool with_message)
{
	const struct run *run = message_run(r);
	struct rp_span bytes = with_message ? log_bytes(r, 1) : (struct rp_span){0};
	struct rp_queue_found *found =
		vector_append(&s->qs->memory, &s->qs->found, sizeof(*found) + bytes.length);

	*found = (struct rp_queue_found){
		.id = log_id(r),
		.event =
			run ? run->first_event + RP_QUEUE_EVENT_STRIDE * (log_id(r) - run->first_id)
			    : 0,
		.deliveries = message_deliveries(r),
		.bytes = (uint32_t)bytes.length,
	};
	rp_span_write((uint8_t *)(found + 1), bytes);
}

/* Returns a number of consecutive messages from `r` on, at most `limit`, that are in one run. */
static uint32_t assigned_stretch(const struct log_ref *r, uint64_t limit)
{
	const struct log_desc *first = log_desc(r), *slot = first - 1, *end;
	uint32_t count;

	if (limit == 1 || first->state != DESC_ASSIGNED)
		return 1;
	end = first - RP_MIN(limit, r->segment->count - r->index);
	while (slot > end && slot->word == DESC_ASSIGNED && slot->owner == first->owner)
		slot--;
	/* A compaction leaves gaps between the ids. */
	count = (uint32_t)(first - slot);
	while ((first - (count - 1))->id_delta != first->id_delta + count - 1)
		count /= 2;
	return count;
}

static RP_NOINLINE void ack_one(struct state *s, const struct log_ref *r)
{
	struct entry *e = log_desc(r)->state == DESC_ENTRY ? log_desc(r)->owner : NULL;

	if (e && e->run) {
		e->run->consumer->acks++;
		consumer_release(e, false);
	}
	if (e && e->kind == ENTRY_JOB)
		backlog_discard(s, r, RP_QUEUE_COMPLETED);
	else
		backlog_remove(s, r, RP_QUEUE_ACKED);
}

/*
 * Acks the messages of the ranges, from the id at position p->visited on, and counts the ids that
 * were not found in p->count. Returns false if the work budget has interrupted the command.
 */
static bool ack_each(struct state *s, const struct consumer *c, struct rp_span body, bool report,
	uint8_t flags, bool may_split, struct command_progress *p)
{
	/* An interruption is rare, because a transfer during the pause makes the count wrong. */
	int64_t pause_at = (flags & RP_QUEUE_ACK_EACH) && !report && may_split
				   ? s->qs->work_left - s->qs->config.work_max
				   : INT64_MIN;
	const struct rp_queue_range *range;

	for (uint32_t start = 0; (range = span_take(&body, sizeof(*range)));
		start += range->count) {
		for (uint32_t count; p->visited < start + range->count; p->visited += count) {
			uint32_t done = p->visited - start;
			struct log_ref r;

			if (s->qs->work_left < pause_at && scan_pauses(s, p))
				return false;
			work_spend(s->qs, 2);
			count = 1;
			if (!find_live(s, resolve_id(s, range->first_id + done, flags), &r) ||
				((flags & RP_QUEUE_ACK_EACH) && !may_ack(s, &r, c))) {
				p->count++;
				continue;
			}
			if (report)
				report_found(s, &r, flags & RP_QUEUE_WANT_MESSAGE);
			else
				count = assigned_stretch(&r, range->count - done);
			if (log_desc(&r)->state == DESC_ASSIGNED)
				consumer_ack_plain(s, &r, count);
			else
				ack_one(s, &r);
		}
	}
	return true;
}

/*
 * Checks that the messages of an ack can be returned in one result. Returns RP_Q_TOO_LARGE, or
 * RP_Q_STALL while a message is being read.
 */
static enum rp_qstatus check_return(
	struct state *s, const struct rp_queue_range *ranges, size_t range_count)
{
	enum rp_qstatus status = RP_Q_OK;
	uint64_t bytes = 0, count = 0;
	struct log_ref r;

	for (size_t i = 0; i < range_count; i++) {
		for (uint32_t k = 0; k < ranges[i].count; k++) {
			if (!find_live(s, ranges[i].first_id + k, &r))
				continue;
			bytes += log_size(&r, 1);
			if (++count > 1 && bytes > s->qs->config.limits.value_bytes_max)
				return RP_Q_TOO_LARGE;
			if (!state_fetch(s, &r, FETCH_ONE))
				status = RP_Q_STALL;
		}
	}
	if (status == RP_Q_STALL)
		progress_await_read(s, &(struct command_progress){0});
	return status;
}

/* Returns true if a delivery, a call, a follower or a journal may be waiting for an ack. */
static bool ack_needs_step(const struct state *s)
{
	return backlog_ready(s) > 0 || !rp_list_empty(&s->consumers.resending) || s->clearing ||
	       !rp_list_empty(&s->backlog.calls_due) ||
	       !rp_list_empty(&s->queue->roles->transfers) || s->queue->durable;
}

/*
 * Acks a range of plain messages that one delivery has given to the sender, which is the usual ack.
 * Returns false, and changes nothing, for any other range.
 */
static bool ack_delivery(struct state *s, const struct rp_queue_ack *a, struct rp_queue_range range)
{
	struct log_ref r;

	if ((a->flags & RP_QUEUE_WANT_MESSAGE) || range.count > RP_QUEUE_ACK_COUNT_MAX ||
		!log_find(&s->backlog.log, range.first_id, &r) ||
		log_desc(&r)->state != DESC_ASSIGNED ||
		memcmp(message_run(&r)->consumer->uuid, a->consumer, RP_UUID_BYTES) != 0 ||
		assigned_stretch(&r, range.count) != range.count)
		return false;
	consumer_ack_plain(s, &r, range.count);
	return true;
}

/* Returns the number of ids in the ranges of an ack. */
static uint64_t ack_count(struct rp_span ranges)
{
	uint64_t total = 0;

	for (const struct rp_queue_range *r; (r = span_take(&ranges, sizeof(*r)));)
		total += r->count;
	return total;
}

/* Checks all ranges first, and then acks the ranges. */
static RP_FLATTEN RP_NOINLINE enum rp_qstatus ack_ranges(struct state *s, uint64_t node,
	const struct rp_queue_ack *a, struct rp_span body, struct frame_result *result)
{
	const struct rp_queue_range *ranges = (const void *)body.data;
	size_t range_count = body.length / sizeof(*ranges);
	const struct consumer *c = consumer_find(s, a->consumer);
	struct command_progress p = s->progress ? progress_resume(s) : (struct command_progress){0};
	uint64_t total = ack_count(body), missing = 0;
	enum rp_qstatus status;
	bool report;

	if (body.length % sizeof(*ranges) != 0 || total > RP_QUEUE_ACK_COUNT_MAX)
		return RP_Q_INVALID;
	if (total > FEW_MESSAGES && scan_pauses(s, &p))
		return RP_Q_STALL;
	for (size_t i = 0; i < range_count && p.visited == 0; i++) {
		for (uint32_t done = 0; done < ranges[i].count;) {
			struct log_ref r;
			uint64_t id = resolve_id(s, ranges[i].first_id + done, a->flags);
			bool found = find_live(s, id, &r);

			if (found && !(a->flags & (RP_QUEUE_ANY_CONSUMER | RP_QUEUE_ACK_EACH)) &&
				!may_ack(s, &r, c)) {
				STATE_COUNT(s, acks_refused, 1);
				return RP_Q_NOT_HOLDER;
			}
			if (!found && !(a->flags & RP_QUEUE_ANY_CONSUMER) &&
				may_be_elsewhere(s, id, c, node))
				return RP_Q_NO_DISPATCHER;
			missing += !found;
			done += found ? assigned_stretch(&r, ranges[i].count - done) : 1;
		}
	}
	if ((a->flags & RP_QUEUE_WANT_MESSAGE) && (status = check_return(s, ranges, range_count)))
		return status;
	report = (missing > 0 && !(a->flags & RP_QUEUE_ACK_EACH)) ||
		 (a->flags & RP_QUEUE_WANT_MESSAGE);
	if (!ack_each(s, c, body, report, a->flags, total > FEW_MESSAGES, &p))
		return RP_Q_STALL;
	result->count = p.count;
	STATE_COUNT(s, acks_unknown, result->count);
	return RP_Q_OK;
}

/* Without a session, an ack that the work budget could interrupt is refused with RP_Q_STALL. */
static enum rp_qstatus ack(struct state *s, uint64_t node, const struct rp_queue_ack *a,
	struct rp_span body, struct frame_result *result, bool has_session)
{
	const struct rp_queue_range *range = (const void *)body.data;
	enum rp_qstatus status = RP_Q_OK;

	if (!a)
		return RP_Q_INVALID;
	if (s->progress || body.length != sizeof(*range) || !ack_delivery(s, a, *range))
		status = has_session || ack_count(body) <= FEW_MESSAGES
				 ? ack_ranges(s, node, a, body, result)
				 : RP_Q_STALL;
	if (status == RP_Q_OK && ack_needs_step(s))
		queue_wake(s->qs, s->queue);
	return status;
}

/* Appends a message to the data of the result, with an empty value. */
static void report_without_value(struct state *s, const struct log_ref *r)
{
	struct rp_message m = log_message(r);

	m.value.length = 0;
	report_found(s, r, false);
	rp_message_write(vector_append(&s->qs->memory, &s->qs->found, rp_message_size(&m)), &m);
	((struct rp_queue_found *)s->qs->found.data)->bytes = (uint32_t)rp_message_size(&m);
}

/* Returns true if the node has the memory to give a retried message its entry. */
static bool retry_fits(const struct state *s)
{
	const uint32_t *entries = s->backlog.entries;

	return entries[ENTRY_READY] + entries[ENTRY_DELAYED] < FEW_RETRIES ||
	       memory_fits(&s->qs->memory, sizeof(struct entry), false);
}

/*
 * Retries a message that no consumer has. After a failover, the dispatcher has no trace of the
 * delivery. The message must still hold back its message group and its consumer group as any other
 * retry does, and therefore gets an entry with a delivery.
 */
static enum rp_qstatus retry_late(struct state *s, const struct log_ref *r, uint64_t delay_ns)
{
	struct entry *e;

	if (log_desc(r)->state != DESC_ENTRY && !retry_fits(s))
		return RP_Q_QUEUE_BUFFERS;
	if (!state_fetch_summary(s, r, FETCH_ONE)) {
		progress_await_read(s, &(struct command_progress){0});
		return RP_Q_STALL;
	}
	e = backlog_entry(s, r);
	e->deliveries = RP_MAX(e->deliveries, 1u);
	entry_seek_group(e);
	entry_ready_at(e, s->qs->now_ns + group_retry_ns(e->group, e->deliveries, delay_ns));
	if (s->backlog.log.pager)
		entry_fold(e);
	return RP_Q_OK;
}

/* Applies a command with RP_QUEUE_LATE to a plain message that has come back from its consumer. */
static RP_COLD enum rp_qstatus settle_late(struct state *s, const struct log_ref *r,
	enum rp_queue_command type, uint64_t delay_ns, struct rp_span reason)
{
	struct entry *e = log_desc(r)->state == DESC_ENTRY ? log_desc(r)->owner : NULL;

	if (type == RP_QUEUE_RETRY && !message_is_parked(r))
		return retry_late(s, r, delay_ns);
	if (type == RP_QUEUE_DISCARD) {
		STATE_COUNT(s, rejects, 1);
		set_reason(backlog_entry(s, r), reason);
		backlog_discard(s, r, RP_QUEUE_REJECTED);
	} else if (type == RP_QUEUE_EXTEND && e && e->state == ENTRY_DELAYED && e->group &&
		   group_timeout_ns(e->group, e->deliveries) > 0) {
		entry_ready_at(e, s->qs->now_ns + group_timeout_ns(e->group, e->deliveries));
	}
	return RP_Q_OK;
}

static enum rp_qstatus get(struct state *s, const struct log_ref *r, uint8_t flags)
{
	if (!state_fetch(s, r, FETCH_ONE))
		progress_await_read(s, &(struct command_progress){0});
	else if (flags & RP_QUEUE_WITHOUT_VALUE)
		report_without_value(s, r);
	else
		report_found(s, r, true);
	return RP_Q_OK;
}

static RP_NOINLINE enum rp_qstatus get_or_requeue(
	struct state *s, uint64_t node, enum rp_queue_command type, struct rp_span body)
{
	const struct rp_queue_message_ref *ref = span_take(&body, sizeof(*ref));
	struct entry *e;
	struct log_ref r;
	uint64_t id;

	if (!ref)
		return RP_Q_INVALID;
	progress_forget(s);
	id = type == RP_QUEUE_GET ? ref->id : resolve_id(s, ref->id, ref->flags);
	if (type == RP_QUEUE_GET && (ref->flags & RP_QUEUE_ANY_STATE))
		return find_live(s, id, &r) ? get(s, &r, ref->flags) : RP_Q_NOT_FOUND;
	if ((ref->flags & RP_QUEUE_LATE) && find_live(s, id, &r) && !message_run(&r) &&
		may_ack(s, &r, NULL))
		return settle_late(s, &r, type, ref->delay_ms * RP_NS_PER_MS, body);
	if (!find_live(s, id, &r) || !message_run(&r))
		return may_be_elsewhere(s, id, consumer_find(s, ref->consumer), node)
			       ? RP_Q_NO_DISPATCHER
			       : RP_Q_NOT_FOUND;
	if (!(ref->flags & RP_QUEUE_ANY_CONSUMER) &&
		memcmp(message_run(&r)->consumer->uuid, ref->consumer, RP_UUID_BYTES) != 0) {
		STATE_COUNT(s, acks_refused, type != RP_QUEUE_GET);
		return RP_Q_NOT_HOLDER;
	}
	if (type == RP_QUEUE_GET)
		return get(s, &r, ref->flags);
	if (type == RP_QUEUE_EXTEND) {
		consumer_extend(message_run(&r));
		return RP_Q_OK;
	}
	e = backlog_entry(s, &r);
	if (type == RP_QUEUE_RETRY && (ref->flags & RP_QUEUE_UNSEEN)) {
		STATE_COUNT(s, returns, 1);
		consumer_fail(e, FAILURE_UNDELIVERED, 0);
		return RP_Q_OK;
	}
	set_reason(e, body);
	if (type == RP_QUEUE_DISCARD && (ref->flags & RP_QUEUE_RESPONSE_LOST)) {
		job_fail(e, RP_QUEUE_FAILED);
		return RP_Q_OK;
	}
	TRACE(s, e->id, 1, type == RP_QUEUE_REJECT ? "rejected" : "retry",
		(const char *)e->reason.data, e->run->consumer, e->deliveries, 0);
	STATE_COUNT(s, rejects, type != RP_QUEUE_RETRY);
	STATE_COUNT(s, retries, type == RP_QUEUE_RETRY);
	if (type == RP_QUEUE_DISCARD)
		consumer_fail(e, FAILURE_DISCARD, 0);
	else if (type == RP_QUEUE_REJECT && (ref->flags & RP_QUEUE_MAY_PARK) &&
		 e->kind == ENTRY_PLAIN && !has_dead_letter_queue(s))
		consumer_fail(e, FAILURE_PARK, 0);
	else if (type == RP_QUEUE_REJECT)
		consumer_fail(e, FAILURE_REJECT, 0);
	else
		consumer_fail(e, FAILURE_RETRY, ref->delay_ms * RP_NS_PER_MS);
	return RP_Q_OK;
}

/* ---- Consumers ---- */

static void close_consumer(struct consumer *c, enum failure why)
{
	uint8_t prefix[RP_MESSAGE_KEY_BYTES_MAX + 1];
	struct rp_span match = {prefix, RP_MIN(c->settings.match.length, sizeof(prefix))};
	struct state *s = c->owner;
	struct pool *p = c->pool;

	/* A prefix that is longer than every key still matches nothing after the cut. */
	rp_span_write(prefix, (struct rp_span){c->settings.match.data, match.length});
	consumer_close(c, why);
	if (rp_list_empty(&p->members))
		replies_on_departure(s, match, why == FAILURE_LEFT || s->queue->is_inbox);
}

static RP_COLD enum rp_qstatus attach_consumer(
	struct state *s, uint64_t node, struct rp_span body, uint64_t age_ns)
{
	const struct frame_attach *a = span_take(&body, sizeof(*a));
	struct rp_decoded_settings decoded;

	if (!a || body.length > RP_RECORD_BYTES_MAX || a->start_revision > INT64_MAX / 2)
		return RP_Q_INVALID;
	/* All consumers of a queue attach together after a transfer. */
	progress_forget(s);
	if (s->consumers.by_uuid.count > FEW_CONSUMERS &&
		scan_pauses(s, &(struct command_progress){0}))
		return RP_Q_STALL;
	work_spend(s->qs, ATTACH_WORK);
	rp_consumer_settings_decode(&decoded, body);
	return consumer_attach(s, node, a, &decoded.settings, age_ns);
}

static RP_NOINLINE enum rp_qstatus pull(
	struct state *s, uint64_t node, struct rp_span body, struct frame_result *result)
{
	const struct rp_queue_pull *p = span_take(&body, sizeof(*p));
	struct consumer *c = p ? consumer_find(s, p->consumer) : NULL;

	if (!c || c->node != node || c->state != CONSUMER_ACTIVE)
		return p ? RP_Q_NO_CONSUMER : RP_Q_INVALID;
	if (consumer_pull(c, p->end_event))
		result->first_id = c->next_event;
	return RP_Q_OK;
}

static RP_COLD enum rp_qstatus detach_or_return(
	struct state *s, uint64_t node, enum rp_queue_command type, struct rp_span body)
{
	const struct frame_detach *d = span_take(&body, sizeof(*d));
	struct consumer *c = d ? consumer_find(s, d->consumer) : NULL;

	if (!d)
		return RP_Q_INVALID;
	/* The consumer may have attached through another subscription in the meantime. */
	if (!c || c->node != node || (c->attach_id ^ d->attach_id) > ATTACH_SERIAL_MASK)
		return RP_Q_OK;
	if (type == RP_QUEUE_RETURN) {
		if (c->state == CONSUMER_ACTIVE && c->attach_id == d->attach_id)
			consumer_return(c, d->event);
		return RP_Q_OK;
	}
	consumer_written(c, d->event, 0);
	if (d->how == RP_QUEUE_CLOSE_LEFT)
		close_consumer(c, FAILURE_LEFT);
	else if (d->how == RP_QUEUE_CLOSE_CRASHED)
		close_consumer(c, FAILURE_CRASHED);
	else if (d->how == RP_QUEUE_CLOSE_LOST)
		consumer_detach(c, CONSUMER_DETACHED, consumer_resume_ns(s));
	else
		consumer_suspect(c);
	return RP_Q_OK;
}

RP_FLATTEN RP_NOINLINE void dispatcher_on_written(struct rp_queues *qs, const struct frame *f)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->consumers, f->to);
	struct consumer *c = n ? RP_CONTAINER_OF(n, struct consumer, by_attach) : NULL;
	const struct frame_written *written = f->fixed;

	if (!c || c->node != f->node || !state_is_served(c->owner))
		return;
	queue_wake(qs, c->owner->queue);
	consumer_written(c, written->event, written->credit_bytes);
	if (qs->replay_bytes > qs->config.limits.replay_bytes)
		consumers_expire_replay(qs);
}

void dispatcher_on_left(struct rp_queues *qs, const struct frame *f)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->consumers, f->to);
	struct consumer *c = n ? RP_CONTAINER_OF(n, struct consumer, by_attach) : NULL;

	if (c && c->node == f->node)
		consumer_suspect(c);
}

void dispatcher_on_reset(struct state *s, uint64_t node)
{
	struct rp_list *n;

	rp_list_foreach (n, &s->consumers.all) {
		if (rp_list_entry(n, struct consumer, link)->node == node)
			consumer_suspect(rp_list_entry(n, struct consumer, link));
	}
}

void dispatcher_on_consumer_removed(struct state *s, const uint8_t uuid[RP_UUID_BYTES])
{
	struct consumer *c = consumer_find(s, uuid);

	if (c && c->state == CONSUMER_DETACHED)
		close_consumer(c, FAILURE_LEFT);
}

void dispatcher_on_consumer_timer(struct consumer *c)
{
	if (c->state == CONSUMER_DETACHED)
		close_consumer(c, FAILURE_CRASHED);
	else if (c->state == CONSUMER_SUSPECT)
		close_consumer(c, FAILURE_LOST);
	else
		consumer_check_ack_timeout(c);
}

void dispatcher_on_entry_timer(struct entry *e)
{
	struct state *s = e->owner;

	if (e->state == ENTRY_DISCARDING) {
		entry_set_state(e, ENTRY_DISCARDING);
	} else if (s->phase == PHASE_MERGING) {
		return;
	} else if (entry_expiry(e) <= s->qs->now_ns) {
		job_fail(e, e->kind == ENTRY_JOB && e->deadline_ns <= s->qs->now_ns
				    ? RP_QUEUE_DEADLINE
				    : RP_QUEUE_EXPIRED);
	} else if (e->state == ENTRY_ASSIGNED && e->has_reply) {
		job_check(e);
	} else if (e->state == ENTRY_DELAYED || e->state == ENTRY_READY) {
		consumers_requeue(e);
	} else {
		queue_timer_set(s->qs, &e->timer, entry_expiry(e));
	}
}

/* ---- Commands ---- */

static void execute(struct state *s, const struct frame *f, struct frame_result *result)
{
	const struct frame_command *command = f->fixed;
	enum rp_queue_command type = f->type;
	struct rp_span rest = f->rest;
	const void *head;

	switch (type) {
	case RP_QUEUE_PUBLISH:
		head = span_take(&rest, sizeof(struct rp_queue_publish));
		result->status = (uint8_t)publish(s, f->node, head, rest, command->age_ns, result);
		break;
	case RP_QUEUE_PUBLISH_ONCE:
		result->status =
			(uint8_t)publish_once(s, f->node, f->rest, command->age_ns, result);
		break;
	case RP_QUEUE_PULL:
		result->status = (uint8_t)pull(s, f->node, f->rest, result);
		break;
	case RP_QUEUE_STAT:
		result->status = (uint8_t)scan_stat(s, f->rest);
		break;
	case RP_QUEUE_SEARCH:
		result->status = (uint8_t)scan_search(s, f->rest);
		break;
	case RP_QUEUE_PURGE:
		result->status = (uint8_t)scan_purge(s, f->rest, result);
		break;
	case RP_QUEUE_REMOVE:
		scan_remove(s, f->rest.length > 0 ? command->age_ns : 0);
		break;
	case RP_QUEUE_EXPORT:
		result->status = (uint8_t)backup_export(s, f->rest, result);
		break;
	case RP_QUEUE_IMPORT:
		result->status = (uint8_t)backup_import(s, f->rest, result);
		break;
	case RP_QUEUE_MERGE:
		result->status = (uint8_t)merge(s, f->rest, command->age_ns);
		break;
	case RP_QUEUE_ACK:
		head = span_take(&rest, sizeof(struct rp_queue_ack));
		result->status = (uint8_t)ack(s, f->node, head, rest, result, true);
		break;
	case RP_QUEUE_GET:
	case RP_QUEUE_REJECT:
	case RP_QUEUE_RETRY:
	case RP_QUEUE_EXTEND:
	case RP_QUEUE_DISCARD:
		result->status = (uint8_t)get_or_requeue(s, f->node, type, f->rest);
		break;
	case RP_QUEUE_ATTACH:
		result->status = (uint8_t)attach_consumer(s, f->node, f->rest, command->age_ns);
		break;
	case RP_QUEUE_DETACH:
	case RP_QUEUE_RETURN:
		result->status = (uint8_t)detach_or_return(s, f->node, type, f->rest);
		break;
	case RP_QUEUE_PIN:
		s->pin_node = f->node;
		break;
	case RP_QUEUE_CANCEL:
		result->status = (uint8_t)scan_cancel(s, f->rest, result);
		break;
	case RP_QUEUE_RESPOND:
		reply_respond(s, f->rest, result);
		break;
	case RP_QUEUE_JOB_OPEN:
	case RP_QUEUE_JOB_ABORT:
	case RP_QUEUE_JOB_END:
	case RP_QUEUE_JOB_REDELIVER:
	case RP_QUEUE_JOB_SETTLE:
	case RP_QUEUE_JOB_PROBE:
	case RP_QUEUE_JOB_CHECK:
	case RP_QUEUE_JOB_PAUSE:
	case RP_QUEUE_JOB_CONTINUE:
		job_execute(s, type, f->rest, command->age_ns, result);
		break;
	}
}

static RP_COLD void redirect(struct rp_queues *qs, const struct queue *q, const struct frame *f,
	enum redirect_reason reason)
{
	const struct frame_command *command = f->fixed;
	struct frame_redirect *out =
		q && q->durable
			? qs->journal->send(q, f->node, FRAME_REDIRECT, command->from, sizeof(*out))
			: frame_send_raw(qs, f->node, command->hash, FRAME_REDIRECT, command->from,
				  (struct rp_span){0}, sizeof(*out));

	*out = (struct frame_redirect){
		.session = command->session,
		.sequence = command->sequence,
		.node = reason == REDIRECT_MOVED ? q->owner : 0,
		.epoch = RP_MAX(command->epoch, q ? q->epoch : 0),
		.reason = (uint8_t)reason,
	};
}

/* Says why a node that is not the dispatcher does not execute a command. */
static enum redirect_reason redirect_reason(
	const struct rp_queues *qs, const struct queue *q, const struct frame *f)
{
	const struct frame_command *command = f->fixed;

	if (!q)
		return f->name.length > 0 ? REDIRECT_VACANT : REDIRECT_STALE_ID;
	if (queue_is_durable(q))
		return qs->journal->redirect_reason(q);
	if (q->ownership == OWNERSHIP_REMOTE && rp_route_dispatcher_compare(q->epoch, q->owner,
							command->epoch, qs->config.node) > 0)
		return REDIRECT_MOVED;
	if (q->ownership >= OWNERSHIP_ACQUIRING || q->roles->follower)
		return REDIRECT_BUSY;
	return REDIRECT_VACANT;
}

/* Returns the session of a command, or NULL if the command may have run at another dispatcher. */
static struct session *session_of(struct state *s, const struct frame *f)
{
	const struct frame_command *command = f->fixed;
	struct session *session = session_find(s, f->node);

	if (session && session->id == command->session) {
		/* The node that publishes most is then found first. */
		if (f->type == RP_QUEUE_PUBLISH && s->sessions.next != &session->link) {
			rp_list_remove(&session->link);
			rp_list_push_front(&s->sessions, &session->link);
		}
		return session;
	}
	if (command->sequence != 1)
		return NULL;
	/* If the command had arrived before, this very dispatcher would have the session. */
	if ((command->flags & FRAME_COMMAND_DOUBTFUL) && command->session_epoch != s->queue->epoch)
		return NULL;
	/* The step schedules the sweep that expires the session. */
	queue_wake(s->qs, s->queue);
	return session_new(s, f->node, command->session, 1);
}

static void send_result(struct state *s, const struct frame *f, const struct frame_result *result,
	struct rp_span data)
{
	const struct frame_command *command = f->fixed;
	struct frame_result *out =
		state_send(s, f->node, FRAME_RESULT, command->from, sizeof(*out) + data.length);

	*out = *result;
	out->from = s->queue->id;
	rp_span_write((uint8_t *)(out + 1), data);
}

/* Returns false if the command has been interrupted, for lack of budget or for a read. */
static bool run_command(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	const struct frame_command *command = f->fixed;
	struct frame_result result = {.session = command->session, .sequence = command->sequence};
	const struct kept_result *kept;
	struct session *session;
	struct rp_span data;
	struct state *s;

	if (q && queue_isolated(qs, q, f->node)) {
		redirect(qs, q, f, REDIRECT_ISOLATED);
		return true;
	}
	if (!q || q->ownership != OWNERSHIP_LOCAL ||
		((command->flags & FRAME_COMMAND_DURABLE) && !q->durable)) {
		redirect(qs, q, f, redirect_reason(qs, q, f));
		return true;
	}
	s = dispatcher_state(qs, q);
	session = session_of(s, f);
	if (!session || command->sequence > session->next_sequence) {
		redirect(qs, q, f, REDIRECT_NO_SESSION);
		return true;
	}
	session->used_ns = qs->now_ns;
	session_trim(s, session, command->answered);
	/* A publisher that never confirms its results must not exhaust the node's memory. */
	if (session->kept_bytes > SESSION_KEEP_BYTES && memory_is_overdrawn(&qs->memory)) {
		session_free(s, session);
		redirect(qs, q, f, REDIRECT_NO_SESSION);
		return true;
	}
	if (command->sequence < session->next_sequence) {
		STATE_COUNT(s, commands_duplicate, 1);
		kept = session_kept(session, command->sequence);
		send_result(s, f, kept ? &kept->result : &result,
			kept ? (struct rp_span){kept->data, kept->data_bytes}
			     : (struct rp_span){0});
		return true;
	}
	qs->found.length = 0;
	execute(s, f, &result);
	if (s->progress)
		return false;
	session->next_sequence++;
	data = (struct rp_span){qs->found.data, qs->found.length};
	session_keep(s, session, &result, data);
	send_result(s, f, &result, data);
	return true;
}

/* A copy of a command's frame, which waits as it might have waited in its stream. */
struct deferred {
	struct rp_list link;
	uint64_t node, since_ns;
	struct rp_buffer *buffer; /* Contains `rest`, or is NULL if `rest` is a copy in `bytes`. */
	struct rp_span rest;
	uint8_t type;
	struct frame_command command;
	uint8_t bytes[];
};

static bool awaits_read(const struct queue *q)
{
	const struct state *s = q->roles->state;

	return s && s->progress && s->progress->awaits_read;
}

/* Returns the budget that a command's buffer takes, unless the publisher counts the buffer. */
static int64_t deferred_shared_bytes(const struct rp_queues *qs, const struct deferred *d)
{
	return d->buffer && d->node != qs->config.node ? d->buffer->size : 0;
}

static RP_COLD void defer(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	bool is_shared = rp_buffer_contains(qs->memory.input, f->rest);
	struct deferred *d =
		memory_alloc(&qs->memory, sizeof(*d) + (is_shared ? 0 : f->rest.length));

	*d = (struct deferred){.node = f->node,
		.since_ns = qs->now_ns,
		.buffer = is_shared ? rp_buffer_get(qs->memory.input) : NULL,
		.rest = {is_shared ? f->rest.data : d->bytes, f->rest.length},
		.type = f->type,
		.command = *(const struct frame_command *)f->fixed};
	if (!is_shared)
		rp_span_write(d->bytes, f->rest);
	memory_charge(&qs->memory, deferred_shared_bytes(qs, d));
	rp_list_push_back(&q->roles->deferred, &d->link);
	queue_wake(qs, q);
	/* A command cannot be dropped, so a node without memory gives up the work budget instead.
	 */
	while (memory_is_overdrawn(&qs->memory) && !rp_list_empty(&q->roles->deferred) &&
		!awaits_read(q))
		dispatcher_resume(qs, q);
}

void dispatcher_on_command(struct rp_queues *qs, struct queue *q, const struct frame *f)
{
	if ((q && !rp_list_empty(&q->roles->deferred)) || !run_command(qs, q, f))
		defer(qs, q, f);
}

/* Returns the concatenation of two spans, which is valid until the next call. */
static struct rp_span join(struct rp_queues *qs, struct rp_span head, struct rp_span rest)
{
	if (head.length == 0 || rest.length == 0)
		return head.length ? head : rest;
	qs->body.length = 0;
	if (head.length + rest.length > qs->body.capacity)
		sweep_soon(qs);
	rp_span_write(
		rp_span_write(
			vector_append(&qs->memory, &qs->body, head.length + rest.length), head),
		rest);
	return (struct rp_span){qs->body.data, qs->body.length};
}

/* Takes a struct from the front of a body in two parts, and leaves the remainder in `rest`. */
static const void *take_head(
	struct rp_queues *qs, struct rp_span head, struct rp_span *rest, size_t bytes)
{
	if (head.length == bytes)
		return head.data;
	*rest = join(qs, head, *rest);
	return span_take(rest, bytes);
}

/* Executes a step of a job at once. Returns false for a command whose result may have to wait. */
static RP_NOINLINE bool execute_for_job(struct state *s, enum rp_queue_command type,
	struct rp_span head, struct rp_span rest, uint64_t age_ns, struct frame_result *result)
{
	if (type != RP_QUEUE_JOB_OPEN && type != RP_QUEUE_JOB_SETTLE && type != RP_QUEUE_JOB_CHECK)
		return false;
	queue_wake(s->qs, s->queue);
	job_execute(s, type, join(s->qs, head, rest), age_ns, result);
	return true;
}

/*
 * Returns true if a new message needs nothing from a step but its delivery. On a shard with very
 * many queues, the steps are cheaper, because they load the queues into the cache in groups.
 */
static bool may_skip_step(const struct state *s)
{
	const struct roles *r = s->queue->roles;

	return rp_list_empty(&r->work) && rp_list_empty(&r->transfers) && !s->clearing &&
	       rp_list_empty(&s->backlog.calls_due) && !warm_pays(s->qs);
}

bool dispatcher_execute(struct state *s, enum rp_queue_command type, struct rp_span head,
	struct rp_span rest, uint64_t age_ns, struct rp_queue_result *result)
{
	struct rp_queues *qs = s->qs;
	const struct rp_queue_publish *p;
	struct frame_result out = {0};
	enum rp_qstatus status;
	uint32_t published = 0;

	qs->found.length = 0;
	if (type == RP_QUEUE_ACK) {
		const struct rp_queue_ack *a = take_head(qs, head, &rest, sizeof(*a));

		status = ack(s, qs->config.node, a, rest, &out, false);
		if (status == RP_Q_STALL)
			return false;
		queue_wake_by(qs, s->queue, s->sweep_ns);
	} else if (type == RP_QUEUE_PUBLISH && s->replies.by_key.count == 0) {
		p = take_head(qs, head, &rest, sizeof(*p));
		status = publish(s, qs->config.node, p, rest, age_ns, &out);
		if (status == RP_Q_OK && p->count == 1 && may_skip_step(s) &&
			consumers_serve_idle(s))
			queue_wake_by(qs, s->queue, s->sweep_ns);
		else
			queue_wake(qs, s->queue);
		published = status == RP_Q_OK ? p->count : 0;
	} else if (execute_for_job(s, type, head, rest, age_ns, &out)) {
		status = out.status;
	} else {
		return false;
	}
	if (s->progress) {
		progress_forget(s);
		return false;
	}
	*result = (struct rp_queue_result){.status = status,
		.count = out.count,
		.published = published,
		.node = qs->config.node,
		.first_id = out.first_id,
		.data = {qs->found.data, qs->found.length}};
	return true;
}

static void deferred_free(struct rp_queues *qs, struct queue *q, struct deferred *d)
{
	if (q->roles->state && q->roles->deferred.next == &d->link)
		progress_forget(q->roles->state);
	rp_list_remove(&d->link);
	memory_charge(&qs->memory, -deferred_shared_bytes(qs, d));
	rp_buffer_put(d->buffer);
	memory_free(&qs->memory, d, sizeof(*d) + (d->buffer ? 0 : d->rest.length));
}

/* Works as run_command(). A large message must not count against its own admission. */
static bool run_deferred(struct rp_queues *qs, struct queue *q, const struct deferred *d)
{
	struct rp_buffer *input = qs->memory.input;
	bool is_done;

	qs->memory.input = d->buffer;
	memory_charge(&qs->memory, -deferred_shared_bytes(qs, d));
	is_done = run_command(qs, q,
		&(struct frame){
			.node = d->node, .type = d->type, .fixed = &d->command, .rest = d->rest});
	memory_charge(&qs->memory, deferred_shared_bytes(qs, d));
	qs->memory.input = input;
	return is_done;
}

RP_COLD void dispatcher_resume(struct rp_queues *qs, struct queue *q)
{
	uint32_t count = 0;

	work_allow(qs);
	while (!rp_list_empty(&q->roles->deferred)) {
		struct deferred *d = rp_list_entry(q->roles->deferred.next, struct deferred, link);

		d->command.age_ns += qs->now_ns - d->since_ns;
		d->since_ns = qs->now_ns;
		/* A command may renew the allowance, so the number of commands has its own limit.
		 */
		if (!work_is_left(qs) || count++ > qs->config.work_max / 16) {
			queue_wake(qs, q);
			return;
		}
		if (!run_deferred(qs, q, d)) {
			if (!awaits_read(q))
				queue_wake(qs, q);
			return;
		}
		work_spend(qs, 4 + d->rest.length / 256);
		deferred_free(qs, q, d);
	}
}

void dispatcher_drop_deferred(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &q->roles->deferred) {
		if (!node || rp_list_entry(n, struct deferred, link)->node == node)
			deferred_free(qs, q, rp_list_entry(n, struct deferred, link));
	}
}

void dispatcher_on_close(struct queue *q, const struct frame *f)
{
	const struct frame_close *close = f->fixed;
	struct state *s = q->roles->state;
	struct session *session = s ? session_find(s, f->node) : NULL;

	if (session && session->id == close->session)
		session_free(s, session);
}

/* ---- Purge and replay ---- */

void clearing_start(
	struct state *s, uint64_t token, enum rp_queue_outcome outcome, uint32_t count_max)
{
	s->clearing = memory_alloc(&s->qs->memory, sizeof(*s->clearing));
	*s->clearing = (struct clearing){.token = token,
		.outcome = outcome,
		.end_id = s->queue->next_id,
		.left = count_max ? count_max : UINT32_MAX};
}

void clearing_end(struct state *s, enum rp_qstatus status)
{
	s->clearing->result.status = status;
	s->qs->ops->result(s->qs->ctx, s->clearing->token, &s->clearing->result);
	memory_free(&s->qs->memory, s->clearing, sizeof(*s->clearing));
	s->clearing = NULL;
}

static bool may_clear(const struct clearing *c, const struct log_ref *r)
{
	const struct entry *e = log_desc(r)->owner;

	if (message_is_parked(r))
		return c->outcome == RP_QUEUE_PURGED;
	if (log_desc(r)->state != DESC_ENTRY)
		return log_desc(r)->state == DESC_READY || log_desc(r)->state == DESC_DELAYED;
	return e->state <= ENTRY_DELAYED &&
	       (c->outcome == RP_QUEUE_PURGED || e->kind == ENTRY_PLAIN);
}

RP_COLD void clearing_step(struct state *s)
{
	struct clearing *c = s->clearing;
	struct log_ref r;

	for (; c->left > 0 && c->open_replays < REPLAY_OPEN_MAX; work_spend(s->qs, 1)) {
		/* The messages that a consumer is returning must be back before the scan passes. */
		if (!work_is_left(s->qs) || !rp_list_empty(&s->consumers.leaving)) {
			queue_wake(s->qs, s->queue);
			return;
		}
		if (!log_seek(&s->backlog.log, c->next_id, &r) || log_id(&r) >= c->end_id) {
			c->left = 0;
			break;
		}
		c->next_id = log_id(&r) + 1;
		if (!may_clear(c, &r))
			continue;
		c->left--;
		*(c->outcome == RP_QUEUE_PURGED ? &c->result.count : &c->open_replays) += 1;
		backlog_discard(s, &r, c->outcome);
	}
	if (c->left > 0 || c->open_replays > 0 || c->committing)
		return;
	c->committing = true;
	if (s->journal)
		state_send(s, 0, FRAME_RESULT, 0, 0);
	else
		clearing_end(s, RP_Q_OK);
}

/* Expires keys, sessions and groups, and compacts the log. Returns true if a later sweep has work.
 */
static RP_COLD bool sweep_state(struct state *s)
{
	struct rp_queues *qs = s->qs;

	if (!dedup_expire(s, qs->now_ns) || !affinity_expire(s) ||
		!log_compact(&s->backlog.log, &qs->memory, &qs->work_left)) {
		queue_wake(qs, s->queue);
		return true;
	}
	sessions_expire(s);
	replies_expire_chunks(s);
	s->sweep_ns = qs->now_ns + SWEEP_NS;
	return groups_expire(s) || s->backlog.log.shrinkable || s->dedup.oldest || s->affinity ||
	       !rp_list_empty(&s->sessions) || !rp_list_empty(&s->replies.unrouted);
}

void dispatcher_step(struct state *s)
{
	struct rp_queues *qs = s->qs;
	bool more = true;

	if (s->clearing) {
		work_allow(qs);
		clearing_step(s);
	}
	if (s->backlog.delayed > 0)
		backlog_end_delays(s);
	if (s->policy->ttl_ns) {
		work_allow(qs);
		backlog_expire(s);
	}
	consumers_dispatch(s);
	if (s->replies.departures || replies_are_routing(s))
		replies_step(s);
	if (s->queue->is_inbox && !rp_list_empty(&s->consumers.all))
		consumer_check_drain(rp_list_entry(s->consumers.all.next, struct consumer, link));
	if (s->phase == PHASE_SERVING && !rp_list_empty(&s->backlog.calls_due))
		dispatcher_start_calls(s);
	if (qs->now_ns >= s->sweep_ns)
		more = sweep_state(s);
	if (more)
		queue_wake_by(qs, s->queue, s->sweep_ns);
}
