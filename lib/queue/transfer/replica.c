/* SPDX-License-Identifier: Apache-2.0 */

/* The frames that copy a queue's state, and how a follower applies the frames. See replica.h. */

#include <queue/backlog/history.h>
#include <queue/consumer/restore.h>
#include <queue/dispatch/common.h>
#include <queue/dispatch/dead_letter.h>
#include <queue/dispatch/reply_stream.h>
#include <queue/dispatch/session.h>
#include <queue/journal.h>
#include <queue/redelivery/marks.h>
#include <queue/redelivery/poison.h>
#include <queue/task/attempts.h>
#include <queue/transfer/replica.h>

#define ENCODE_BYTES 65536
/* A message with a side entry or with attributes costs the receiver far more than its bytes do. */
#define ENCODE_ENTRIES 128
/* The amount that one step may send. */
#define STEP_FRAMES 4
#define PART_KEYS 256
/* Without budget, a step still sends a frame, and then finds out whether that was the last. */
#define STEP_FRAMES_MIN 2
/* No duration in a frame may be longer, so that adding a duration to the clock cannot overflow. */
#define DURATION_NS_MAX (1ull << 61)

/* Starts a frame of a copy, and returns the address of its `bytes` bytes. */
static void *replica_frame(
	struct state *s, const struct replica *to, enum frame_type type, size_t bytes)
{
	return state_send(s, to->node, type, to->id, bytes);
}

static uint64_t time_left(const struct state *s, uint64_t at_ns)
{
	return at_ns > s->qs->now_ns ? at_ns - s->qs->now_ns : 0;
}

static struct rp_span contents(const struct vector *b)
{
	return (struct rp_span){b->data, b->length};
}

static void append_span(struct memory *memory, struct vector *v, struct rp_span bytes)
{
	uint8_t *out = vector_append(memory, v, bytes.length);

	rp_span_write(out, bytes);
}

/* ---- The log and the deduplication window ---- */

/* Describes a live message for FRAME_APPEND or RP_QUEUE_MERGE. */
static struct frame_record record_of(const struct state *s, const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);
	struct frame_record record = {.id = log_id(r), .age_ns = s->qs->now_ns - desc->born_ns};

	/* A first delivery that is still open is part of the delivery state, which follows. */
	if (desc->state != DESC_ASSIGNED)
		record.deliveries = message_deliveries(r);
	if (message_is_parked(r))
		record.deliveries |= MARK_PARKED;
	return record;
}

uint32_t replica_encode(struct state *s, uint64_t *from_id, uint32_t count_max,
	bool (*select)(const struct log_ref *r), struct vector *out)
{
	struct memory *memory = s->memory;
	/* The messages follow all records, and are therefore collected in this scratch space. */
	struct vector *batch = &s->qs->found;
	struct log *log = &s->backlog.log;
	uint32_t count = 0, entry_count = 0;
	struct log_ref r;

	out->length = 0;
	batch->length = 0;
	for (bool more = log_seek(log, *from_id, &r); more; more = log_next(log, &r)) {
		const struct log_desc *desc = log_desc(&r);
		struct frame_record record;

		if (count >= count_max || entry_count >= ENCODE_ENTRIES ||
			out->length + batch->length >= ENCODE_BYTES)
			break;
		/* In a transfer, send_large_message() sends such a message without a copy. */
		if (!select && count > 0 && log_buffer(&r))
			break;
		*from_id = log_id(&r) + 1;
		if (desc->state == DESC_SETTLED || (select && !select(&r)))
			continue;
		record = record_of(s, &r);
		append_span(
			memory, out, (struct rp_span){(const uint8_t *)&record, sizeof(record)});
		append_span(&s->qs->memory, batch, log_bytes(&r, 1));
		count++;
		if (desc->state == DESC_ENTRY || desc->is_scheduled)
			entry_count++;
	}
	work_spend(s->qs, count * RP_COST_STEP + entry_count * RP_COST_ITEM);
	append_span(memory, out, contents(batch));
	return count;
}

void replica_rewind(struct state *s)
{
	s->backlog.copied_id = 0;
	vector_free(s->memory, &s->backlog.settled);
	s->dedup.copied = NULL;
	s->is_being_sent = false;
}

/* Sends the ids of the copied messages that have left the queue since the last call. */
static void send_settled(struct state *s, const struct replica *to)
{
	struct vector *settled = &s->backlog.settled;
	struct frame_settle *out;

	if (settled->length == 0)
		return;
	out = replica_frame(s, to, FRAME_SETTLE, sizeof(*out) + settled->length);
	out->count = (uint32_t)(settled->length / sizeof(struct rp_queue_range));
	rp_span_write((uint8_t *)(out + 1), contents(settled));
	settled->length = 0;
}

/* Sends the next message of the log by reference. Returns false unless that message is large. */
static bool send_large_message(struct state *s, const struct replica *to)
{
	struct frame_append *out;
	struct log_ref r;
	bool more = log_seek(&s->backlog.log, s->backlog.copied_id, &r);

	while (more && log_desc(&r)->state == DESC_SETTLED)
		more = log_next(&s->backlog.log, &r);
	if (!more || !log_buffer(&r))
		return false;
	out = frame_send_shared(s->qs, to->node, queue_hash(s->queue), FRAME_APPEND, to->id,
		(struct rp_span){0}, sizeof(*out) + sizeof(struct frame_record), log_buffer(&r),
		log_bytes(&r, 1));
	out->count = 1;
	*(struct frame_record *)(out + 1) = record_of(s, &r);
	s->backlog.copied_id = log_id(&r) + 1;
	return true;
}

/*
 * Sends the next part of the log, from backlog.copied_id on, and advances that id. Returns false if
 * there was nothing to send.
 */
static bool send_log(struct state *s, const struct replica *to)
{
	struct vector encoded = {0};
	uint32_t count = replica_encode(s, &s->backlog.copied_id, UINT32_MAX, NULL, &encoded);

	if (count > 0) {
		struct frame_append *out =
			replica_frame(s, to, FRAME_APPEND, sizeof(*out) + encoded.length);

		out->count = count;
		rp_span_write((uint8_t *)(out + 1), contents(&encoded));
	}
	vector_free(s->memory, &encoded);
	return count > 0;
}

/* Sends the next keys of the deduplication window. Returns false if there were none. */
static bool send_keys(struct state *s, const struct replica *to)
{
	struct dedup_key *k = s->dedup.copied ? s->dedup.copied->next : s->dedup.oldest;
	unsigned count = 0;

	for (; k && count < PART_KEYS; k = k->next, count++) {
		struct frame_dedup *out =
			replica_frame(s, to, FRAME_DEDUP, sizeof(*out) + k->length);

		out->left_ns = time_left(s, k->expires_ns);
		out->id = k->id;
		memcpy(out + 1, k->key, k->length);
		s->dedup.copied = k;
	}
	work_spend(s->qs, count * RP_COST_ITEM);
	return count > 0;
}

/* Sends the next part of the log, or else of the window. Returns false if both have been sent. */
static bool send_next_part(struct state *s, const struct replica *to)
{
	bool has_sent = send_large_message(s, to);

	if (!has_sent)
		has_sent = send_log(s, to);
	if (!has_sent)
		has_sent = send_keys(s, to);
	return has_sent;
}

/* Returns true if a step that has sent `count` parts may send another. */
static bool may_send_part(const struct state *s, unsigned count)
{
	return count < STEP_FRAMES_MIN || (count < STEP_FRAMES && work_is_left(s->qs));
}

bool replica_send_changes(struct state *s, const struct replica *to, bool all)
{
	work_allow(s->qs);
	send_settled(s, to);
	for (unsigned count = 0; all || may_send_part(s, count); count++) {
		bool has_sent;

		if (!all && queue_is_congested(s->qs, s->queue, to->node)) {
			queue_wait_for_space(s->qs, s->queue);
			return false;
		}
		has_sent = send_next_part(s, to);
		if (!has_sent)
			return true;
	}
	/* This step has sent its share, and the next step continues. */
	queue_wake(s->qs, s->queue);
	return false;
}

/* ---- The delivery state ---- */

static void send_group(struct state *s, const struct replica *to, const struct consumer_group *g)
{
	size_t settings_bytes = rp_consumer_settings_encoded_bytes(&g->settings);
	struct frame_group *out = replica_frame(s, to, FRAME_GROUP, sizeof(*out) + settings_bytes);

	out->idle_ns = s->qs->now_ns - g->left_ns;
	rp_consumer_settings_encode(&g->settings, out + 1, settings_bytes);
	work_spend(s->qs, RP_COST_ITEM);
}

static struct rp_span unknown_group(void)
{
	return (struct rp_span){(const uint8_t *)FRAME_UNKNOWN_GROUP, strlen(FRAME_UNKNOWN_GROUP)};
}

/* Returns the name of the group for which an entry is pending, or an empty name. */
static struct rp_span group_name_of(const struct entry *e)
{
	if (e->seeks_group)
		return unknown_group();
	return entry_group(e) ? e->group->settings.group : (struct rp_span){0};
}

/*
 * Sends the entry of a message that the follower has already. The variable part consists of the
 * uuids of the consumers that have rejected the message, the group's name and the reason.
 */
static void send_entry(struct state *s, const struct replica *to, const struct entry *e)
{
	struct rp_span group = group_name_of(e);
	struct rp_span reason = contents(&e->reason);
	struct frame_entry *out;
	uint8_t *rest;

	/* The reason travels without its terminator. */
	if (reason.length > 0)
		reason.length--;
	out = replica_frame(s, to, FRAME_ENTRY,
		sizeof(*out) + e->rejectors.length + group.length + reason.length);
	*out = (struct frame_entry){
		.id = e->id,
		.delay_ns = poison_delay_left_ns(e),
		.deliveries = e->deliveries,
		.failures = e->failures,
		.backoffs = e->is_culprit ? e->pauses : e->backoffs,
		.rejector_count = (uint32_t)(e->rejectors.length / RP_UUID_BYTES),
		.state = e->state,
		.outcome = e->outcome,
		.crashes = e->crashes,
		.group_bytes = (uint8_t)group.length,
		.wait = entry_is_orphan(e) ? e->wait.bits : 0,
		.blame = entry_blame_at(e, s->backlog.acks),
	};
	rest = rp_span_write((uint8_t *)(out + 1), contents(&e->rejectors));
	rest = rp_span_write(rest, group);
	rp_span_write(rest, reason);
}

/* Sends the state of a message without an entry that is parked, or has been parked. */
static void send_desc(struct state *s, const struct replica *to, const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);
	struct frame_entry *out = replica_frame(s, to, FRAME_ENTRY, sizeof(*out));

	/* A requeued message travels as one whose delay has just ended. */
	*out = (struct frame_entry){.id = log_id(r),
		.deliveries = desc->deliveries,
		.state = desc->state == DESC_PARKED ? ENTRY_PARKED : ENTRY_DELAYED,
		.folded = true};
	work_spend(s->qs, RP_COST_ITEM);
}

/*
 * Sends the marks of the messages without an entry, from `to->desc_id` on. That id becomes
 * UINT64_MAX at the end. Returns false if the budget has run out.
 */
static bool send_descs(struct state *s, struct replica *to)
{
	struct log *log = &s->backlog.log;
	struct log_ref r;
	/* The copies of a durable queue have the marks already. */
	bool more = !s->journal && log_seek(log, to->desc_id, &r);

	for (; more; more = log_next(log, &r)) {
		const struct log_desc *desc = log_desc(&r);

		to->desc_id = log_id(&r);
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_STEP);
		if (!r.segment->is_marked)
			r.index = r.segment->count - 1; /* The rest of the segment is skipped. */
		else if (desc->state != DESC_ENTRY && desc_mark(desc) > 0)
			send_desc(s, to, &r);
	}
	to->desc_id = UINT64_MAX;
	return true;
}

/* Sends the history of a task. */
static void send_task_history(
	struct state *s, const struct replica *to, const struct task_history *kept)
{
	struct rp_span text = {kept->text, kept->bytes};
	struct frame_task_error *out;
	struct log_ref r;

	out = replica_frame(s, to, FRAME_TASK_ERROR, sizeof(*out) + text.length);
	*out = (struct frame_task_error){.id = kept->id, .is_history = true};
	if (log_find(&s->backlog.log, kept->id, &r))
		out->attempts = task_at(s, &r)->attempts;
	rp_span_write((uint8_t *)(out + 1), text);
}

/* Sends a run of the consumer that was sent last, or a run of chunks without a consumer. */
static void send_run(struct state *s, const struct replica *to, const struct run *run)
{
	size_t bytes = sizeof(struct frame_run);
	struct frame_run *out;

	/* The batch of a run of chunks may be in a shared buffer, which chunks_send() handles. */
	if (run->kind == RUN_CHUNKS) {
		out = chunks_send(s, to->node, FRAME_CHUNK_RUN, to->id, &bytes, run, 0);
	} else {
		out = replica_frame(s, to, FRAME_RUN, bytes + run->data_bytes);
		memcpy(out + 1, run->data, run->data_bytes);
	}
	*out = (struct frame_run){.first_event = run->first_event,
		.first_id = run->first_id,
		.age_ns = s->qs->now_ns - run->since_ns,
		.count = run->count,
		.kind = run->kind,
		.notice_kind = run->notice_kind,
		.written = run->replay_bytes > 0,
		.unrouted = run->consumer == NULL};
	work_spend(s->qs, rp_cost_copy(run->data_bytes));
}

/*
 * Sends a consumer with its settings, but without its runs. Times travel as durations, because the
 * nodes have different clocks.
 */
static void send_consumer(struct state *s, const struct replica *to, const struct consumer *c)
{
	size_t settings_bytes = rp_consumer_settings_encoded_bytes(&c->settings);
	struct frame_consumer *out =
		replica_frame(s, to, FRAME_CONSUMER, sizeof(*out) + settings_bytes);

	*out = (struct frame_consumer){
		.node = c->node,
		.attach_id = c->attach_id,
		.next_event = c->next_event,
		.lost_event = c->lost_event,
		.subscription_age_ns = s->qs->now_ns - c->subscribed_ns,
		.left_ns = time_left(s, c->timer.node.deadline_ns),
		.gone = c->state == CONSUMER_DETACHED,
		.revoked = c->kept.revoked,
		.revoked_event = c->kept.last_event,
		.is_evicted = c->is_evicted,
	};
	memcpy(out->uuid, c->uuid, RP_UUID_BYTES);
	rp_consumer_settings_encode(&c->settings, out + 1, settings_bytes);
	work_spend(s->qs, RP_COST_ITEM);
}

/* Sends the progress of one job's response, followed by the job's key and the name of its queue. */
static void send_reply_stream(
	struct state *s, const struct replica *to, const struct reply_stream *reply)
{
	size_t text_bytes = (size_t)reply->key_bytes + reply->queue_bytes;
	struct frame_reply_stream *out =
		replica_frame(s, to, FRAME_REPLY_STREAM, sizeof(*out) + text_bytes);

	*out = (struct frame_reply_stream){.job_id = reply->job_id,
		.left_ns = time_left(s, reply->until_ns),
		.unwritten_bytes = reply->unwritten_bytes,
		.blocked_ns = reply->blockage.total_ns,
		.paused = reply->paused,
		.recovery = reply->recovery,
		.digest = reply->digest,
		.max_bytes = reply->max_bytes,
		.chunk_count = reply->chunk_count,
		.fenced_attempt = reply->fenced_attempt,
		.state = (uint8_t)reply->state,
		.outcome = (uint8_t)reply->outcome,
		.key_bytes = reply->key_bytes};
	memcpy(out + 1, reply->text, text_bytes);
}

/* Sends a session, and then each of its kept results. */
static void send_session(struct state *s, const struct replica *to, const struct session *session)
{
	struct frame_session *out = replica_frame(s, to, FRAME_SESSION, sizeof(*out));
	const struct rp_list *n;

	*out = (struct frame_session){session->node, session->id, session->next_sequence};
	rp_list_foreach (n, &session->results) {
		const struct kept_result *kept = rp_list_entry(n, struct kept_result, link);
		struct frame_result *result =
			replica_frame(s, to, FRAME_OUTCOME, sizeof(*result) + kept->data.length);

		*result = kept->result;
		rp_span_write((uint8_t *)(result + 1), kept->data);
	}
}

/* Sends the estimates of the jobs' run times, if the queue has any. */
static void send_run_times(struct state *s, const struct replica *to)
{
	uint32_t count = run_time_count(s);
	struct frame_run_times *out;

	if (count == 0)
		return;
	out = replica_frame(
		s, to, FRAME_RUN_TIMES, sizeof(*out) + count * sizeof(struct frame_run_time));
	out->count = count;
	run_time_encode(s, (struct frame_run_time *)(out + 1));
}

/* Sends a consumer or its next run. Returns true if the consumer has no further run. */
static bool send_consumer_part(struct state *s, struct replica *to, const struct consumer *c)
{
	if (to->run) {
		send_run(s, to, rp_list_entry(to->run, struct run, link));
		to->run = to->run->next;
	} else {
		send_consumer(s, to, c);
		to->run = c->runs.next;
	}
	if (to->run != &c->runs)
		return false;
	to->run = NULL;
	return true;
}

/* Sends the next frames for the item `to->item` of a list. Returns true if the item is complete. */
static bool send_item(struct state *s, struct replica *to, const struct rp_list *list)
{
	if (list == &s->consumers.all)
		return send_consumer_part(s, to, rp_list_entry(to->item, struct consumer, link));
	if (list == &s->groups)
		send_group(s, to, rp_list_entry(to->item, struct consumer_group, link));
	else if (list == &s->backlog.entry_list)
		send_entry(s, to, rp_list_entry(to->item, struct entry, all));
	else if (list == &s->replies.all)
		send_reply_stream(s, to, rp_list_entry(to->item, struct reply_stream, link));
	else if (list == &s->sessions)
		send_session(s, to, rp_list_entry(to->item, struct session, link));
	else if (s->tasks && list == &s->tasks->histories)
		send_task_history(s, to, rp_list_entry(to->item, struct task_history, link));
	else
		/* The two remaining lists have the runs of chunks that no consumer has. */
		send_run(s, to, rp_list_entry(to->item, struct run, link));
	return true;
}

/*
 * Continues to send the items of a list, which may be NULL. Returns false if the work budget has
 * run out.
 */
static bool send_list(struct state *s, struct replica *to, const struct rp_list *list)
{
	if (!list)
		return true;
	if (!to->item)
		to->item = list->next;
	while (to->item != list) {
		bool is_complete;

		if (!work_is_left(s->qs))
			return false;
		is_complete = send_item(s, to, list);
		if (is_complete)
			to->item = to->item->next;
		work_spend(s->qs, RP_COST_ITEM);
	}
	to->item = NULL;
	return true;
}

bool replica_send_delivery_state(struct state *s, struct replica *to)
{
	/*
	 * Entries refer to groups, and the runs of consumers refer to entries, so the order
	 * matters.
	 */
	const struct rp_list *lists[] = {&s->groups, &s->backlog.entry_list, &s->consumers.all,
		&s->replies.returned, &s->replies.unrouted, &s->replies.all, &s->sessions,
		s->tasks ? &s->tasks->histories : NULL};
	bool is_sent;

	work_allow(s->qs);
	/* Nothing may expire meanwhile, because `to` points into the lists. */
	s->is_being_sent = true;
	is_sent = send_descs(s, to);
	while (is_sent && to->part < RP_ARRAY_SIZE(lists)) {
		is_sent = send_list(s, to, lists[to->part]);
		if (is_sent)
			to->part++;
	}
	if (!is_sent) {
		queue_wake(s->qs, s->queue);
		return false;
	}
	send_run_times(s, to);
	s->is_being_sent = false;
	return true;
}

/* ---- The follower ---- */

/*
 * A frame comes from a peer, which may be faulty. Each function below checks its frame against the
 * state before the function changes what the frame describes, so the state is valid after a
 * refusal. A function returns false to refuse its frame.
 */

/*
 * Adds the messages of a FRAME_APPEND to the log. `rest` has a record with the id and the age of
 * each message, and then the batch.
 */
static bool apply_append(struct state *s, const struct frame_append *head, struct rp_span rest)
{
	const struct frame_record *records =
		span_take(&rest, (uint64_t)head->count * sizeof(*records));
	struct rp_batch_summary summary;

	if (!records || !rp_batch_check(rest, head->count, &summary))
		return false;
	for (uint32_t i = 0; i < head->count; i++) {
		struct rp_span bytes = {rest.data, rp_message_bytes(rest.data)};
		struct rp_message m = rp_batch_take(&rest);
		bool needs_schedule = m.flags & (RP_MESSAGE_JOB | RP_MESSAGE_ATTRIBUTES);
		uint64_t id = records[i].id;
		struct log_ref r;

		/* The log needs ascending ids. */
		if (id <= s->last_id || !id_fits_epoch(id, RP_EPOCH_MAX))
			return false;
		if (!message_is_valid(&m))
			return false;
		s->last_id = id;
		backlog_append(s, id, bytes, 1, s->qs->now_ns - records[i].age_ns);
		/* A job needs its entry, and attributes may delay a message or choose its list. */
		if (needs_schedule && log_find(&s->backlog.log, id, &r))
			backlog_schedule(s, &r);
	}
	return true;
}

/* Removes the ranges of messages that have left the source's queue since they were copied. */
static bool apply_settle(struct state *s, const struct frame_settle *head, struct rp_span rest)
{
	const struct rp_queue_range *ranges =
		span_take(&rest, (uint64_t)head->count * sizeof(*ranges));
	struct log_ref r;

	if (!ranges)
		return false;
	for (uint32_t i = 0; i < head->count; i++) {
		for (uint32_t k = 0; k < ranges[i].count; k++) {
			if (!log_find(&s->backlog.log, ranges[i].first_id + k, &r))
				return false;
			/* Runs arrive only after the source has stopped, when nothing settles. */
			if (message_run(&r))
				return false;
			backlog_remove(s, &r, RP_QUEUE_TRANSFERRED);
		}
	}
	return true;
}

static bool apply_dedup(struct state *s, const struct frame_dedup *in, struct rp_span key)
{
	if (key.length == 0 || key.length > RP_MESSAGE_KEY_BYTES_MAX ||
		in->left_ns > DURATION_NS_MAX)
		return false;
	dedup_add_name(s, key, in->left_ns, in->id);
	return true;
}

/* Creates the consumer group that `settings` names, and restores how long it has been idle. */
static bool apply_group(struct state *s, const struct frame_group *in, struct rp_span settings)
{
	struct rp_decoded_settings decoded;
	struct consumer_group *g;

	if (settings.length > RP_RECORD_BYTES_MAX)
		return false;
	rp_consumer_settings_decode(&decoded, settings);
	g = consumers_configure_group(s, &decoded.settings);
	if (g)
		group_set_idle_since(g, s->qs->now_ns - in->idle_ns);
	return g != NULL;
}

/* Returns true if the sender can have the message `r` in the state that a frame describes. */
static bool entry_fits(const struct frame_entry *in, const struct log_ref *r)
{
	const struct entry *e = entry_if_any(r);

	if (in->state >= ENTRY_STATE_COUNT || in->outcome >= RP_QUEUE_OUTCOME_COUNT)
		return false;
	if (in->delay_ns > DURATION_NS_MAX || message_run(r))
		return false;
	/* An outcome has no delivery state, and a task is never parked. */
	if (log_desc(r)->state == DESC_KEPT)
		return false;
	if (log_desc(r)->is_task && in->state == ENTRY_PARKED)
		return false;
	/* A plain message gets its entry from one frame, and has no reply queue to ask. */
	if (!e)
		return in->state != ENTRY_FENCING;
	/* A plain message with an entry has had its frame already. */
	if (e->kind != ENTRY_JOB)
		return false;
	/* A job has had its entry since its arrival, keeps the entry, and is never parked. */
	if (in->state == ENTRY_PARKED || in->folded)
		return false;
	return in->state != ENTRY_FENCING || e->has_reply;
}

/* Returns true if a frame describes no orphan, or an orphan that the queue can have. */
static bool wait_fits(const struct frame_entry *in, const struct log_ref *r)
{
	if (in->wait == 0)
		return true;
	/* Only a job has its entry already. */
	if (entry_if_any(r))
		return false;
	return wait_is_delivery((union mark_wait){in->wait}) && in->state == ENTRY_DELAYED &&
	       in->deliveries > 0;
}

/* Makes an entry pending for the consumer group that group_name_of() has named, if any. */
static void restore_group(struct entry *e, struct rp_span name)
{
	struct consumer_group *g = name.length > 0 ? group_find(e->owner, name) : NULL;

	if (g)
		entry_join_group(e, g);
	else if (rp_span_equal(name, unknown_group()))
		entry_seek_group(e);
}

/* Returns the time at which a restored entry becomes ready, or has become ready. */
static uint64_t restored_ready_ns(const struct entry *e, const struct frame_entry *in)
{
	uint64_t ready_ns = e->owner->qs->now_ns + in->delay_ns;

	/* A job's wait for its first delivery has begun at the source, and continues. */
	if (e->kind == ENTRY_JOB && in->deliveries == 0 && in->delay_ns == 0)
		return RP_MIN(e->until_ns, ready_ns);
	return ready_ns;
}

/*
 * Restores the delivery state of a message from FRAME_ENTRY. `rest` has the uuids of the consumers
 * that have rejected the message, the name of its consumer group, and the reason.
 */
static bool apply_entry(struct state *s, const struct frame_entry *in, struct rp_span rest)
{
	struct rp_span rejectors = {.length = (size_t)in->rejector_count * RP_UUID_BYTES};
	struct rp_span group = {.length = in->group_bytes};
	struct entry *e;
	struct log_ref r;

	rejectors.data = span_take(&rest, rejectors.length);
	group.data = span_take(&rest, group.length);
	if (!rejectors.data || !group.data || rest.length > RP_QUEUE_REASON_BYTES_MAX)
		return false;
	if (!log_find(&s->backlog.log, in->id, &r) || !entry_fits(in, &r) || !wait_fits(in, &r))
		return false;
	e = backlog_entry(s, &r);
	entry_restore_history(e, in, rejectors, rest);
	restore_group(e, group);
	entry_hold_until(e, restored_ready_ns(e, in));
	if (in->blame != BLAME_NONE && e->kind == ENTRY_PLAIN)
		poison_restore(e, in);
	/* An entry starts as ready or delayed. An assigned entry gets its state from its run. */
	entry_ready_at(e, e->until_ns);
	if (in->state == ENTRY_DISCARDING || in->state == ENTRY_FENCING ||
		in->state == ENTRY_PARKED)
		entry_set_state(e, in->state);
	else if (in->folded)
		entry_set_state(e, ENTRY_DELAYED); /* A ready entry could not be folded. */
	if (in->wait != 0)
		entry_orphan(e, (union mark_wait){in->wait}, s->qs->now_ns + in->delay_ns);
	if (s->backlog.lender)
		entry_mark(e);
	if (in->folded)
		entry_fold(e);
	return true;
}

static bool apply_task_error(
	struct state *s, const struct frame_task_error *in, struct rp_span text)
{
	struct rp_task_history history;
	struct log_ref r;

	if (!log_find(&s->backlog.log, in->id, &r) || !message_is_stored(&r))
		return false;
	if (!log_desc(&r)->is_task)
		return false;
	if (in->attempts > 0)
		attempts_set_limit(task_at(s, &r), in->attempts);
	if (in->is_history) {
		rp_task_history_read(&history, text);
		task_set_history(s, task_at(s, &r), &history);
	} else {
		/* The error of a running task belongs to the attempt before. */
		bool is_running = backlog_task_state(&r) == RP_TASK_RUNNING;
		uint32_t number = RP_MAX(message_deliveries(&r), 1u) - is_running;

		attempt_set_error(s, task_at(s, &r), number, rp_task_error_read(text));
	}
	return true;
}

/* Creates a consumer from FRAME_CONSUMER. `rest` has the settings. The consumer's runs follow. */
static bool apply_consumer(struct state *s, const struct frame_consumer *in, struct rp_span rest)
{
	struct rp_decoded_settings decoded;
	struct consumer *c;

	if (in->node == 0 || in->next_event > INT64_MAX || in->left_ns > DURATION_NS_MAX)
		return false;
	if (in->revoked > 0 && in->revoked_event >= in->next_event)
		return false;
	if (rest.length > RP_RECORD_BYTES_MAX || consumer_find(s, in->uuid))
		return false;
	c = consumer_new(s, in->uuid, in->node);
	if (!c)
		return false;
	rp_consumer_settings_decode(&decoded, rest);
	consumer_configure(c, &decoded.settings);
	consumer_restore(c, in);
	/* The consumer gets no deliveries until its node attaches here. */
	consumer_detach(c, in->gone ? CONSUMER_DETACHED : CONSUMER_SUSPECT, in->left_ns);
	return true;
}

/*
 * Restores a run from FRAME_RUN. An *unrouted* run has response chunks that no consumer has been
 * given yet.
 */
static bool apply_run(struct state *s, const struct frame_run *in, struct rp_span data)
{
	if (!in->unrouted) {
		/* The run belongs to the consumer that has arrived last. */
		if (rp_list_empty(&s->consumers.all))
			return false;
		return consumer_restore_run(
			rp_list_entry(s->consumers.all.prev, struct consumer, link), in, data);
	}
	if (!chunks_are_valid(data, in->count))
		return false;
	chunks_restore_unrouted(s, in, data);
	return true;
}

/* Creates the record of one job's response from FRAME_REPLY_STREAM. `rest` begins with the key. */
static bool apply_reply_stream(
	struct state *s, const struct frame_reply_stream *in, struct rp_span rest)
{
	struct rp_span key = {.length = in->key_bytes};
	struct reply_stream *reply;

	/* After the key, `rest` is the name of the job's queue. */
	key.data = span_take(&rest, key.length);
	if (!key.data || key.length == 0)
		return false;
	if (rest.length == 0 || rest.length > RP_NAME_BYTES_MAX)
		return false;
	if (in->state >= REPLY_STATE_COUNT || in->outcome >= RP_QUEUE_OUTCOME_COUNT)
		return false;
	if (in->job_id == 0 || in->left_ns > DURATION_NS_MAX)
		return false;
	if (in->recovery >= RECOVERY_COUNT ||
		(in->recovery != RECOVERY_NONE && !s->queue->is_inbox))
		return false;
	reply = reply_new(s, in->job_id, key, rest, in->left_ns, in->recovery);
	reply_count_unwritten(reply, in->unwritten_bytes);
	blockage_restore(&reply->blockage, RP_MIN(in->blocked_ns, DURATION_NS_MAX));
	reply_restore(reply, in);
	return true;
}

/* Adds a kept result to the session that has arrived last. */
static bool apply_outcome(struct state *s, const struct frame_result *in, struct rp_span data)
{
	if (rp_list_empty(&s->sessions))
		return false;
	session_keep(s, rp_list_entry(s->sessions.prev, struct session, link), in, data);
	return true;
}

static bool apply_run_times(
	struct state *s, const struct frame_run_times *head, struct rp_span rest)
{
	const struct frame_run_time *in = span_take(&rest, (uint64_t)head->count * sizeof(*in));

	if (!in)
		return false;
	return run_time_restore(s, in, head->count);
}

bool replica_apply(struct state *s, const struct frame *f)
{
	const struct frame_session *session = f->fixed;

	switch (f->type) {
	case FRAME_APPEND:
		return apply_append(s, f->fixed, f->rest);
	case FRAME_SETTLE:
		return apply_settle(s, f->fixed, f->rest);
	case FRAME_GROUP:
		return apply_group(s, f->fixed, f->rest);
	case FRAME_ENTRY:
		return apply_entry(s, f->fixed, f->rest);
	case FRAME_TASK_ERROR:
		return apply_task_error(s, f->fixed, f->rest);
	case FRAME_CONSUMER:
		return apply_consumer(s, f->fixed, f->rest);
	case FRAME_REPLY_STREAM:
		return apply_reply_stream(s, f->fixed, f->rest);
	case FRAME_RUN:
	case FRAME_CHUNK_RUN:
		return apply_run(s, f->fixed, f->rest);
	case FRAME_RUN_TIMES:
		return apply_run_times(s, f->fixed, f->rest);
	case FRAME_DEDUP:
		return apply_dedup(s, f->fixed, f->rest);
	case FRAME_SESSION:
		session_new(s, session->node, session->session, session->next_sequence);
		return true;
	case FRAME_OUTCOME:
		return apply_outcome(s, f->fixed, f->rest);
	default:
		return false;
	}
}
