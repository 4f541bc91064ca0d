/* SPDX-License-Identifier: Apache-2.0 */

/* Subscriptions: attaching, relaying events, credit and the accept timeout. See subscriber.h. */

#include <errno.h>

#include <queue/relay/ownership.h>
#include <queue/relay/publisher.h>
#include <queue/relay/subscriber.h>

#define ATTACH_RETRY_NS (100 * RP_NS_PER_MS)

enum subscription_state {
	SUBSCRIPTION_ATTACHING, /* The attach command has no result yet. */
	SUBSCRIPTION_WAITING,	/* The attach command has failed, and will be repeated. */
	SUBSCRIPTION_ATTACHED,
	SUBSCRIPTION_RECALLING, /* The client does not read, and the owner is dropping its events.
				 */
	SUBSCRIPTION_BLOCKED, /* The dropped events are returned, and the client is still behind. */
	SUBSCRIPTION_CLOSED,  /* The client has gone. Only its record is still to be updated. */
};

/* An event that the owner could not take yet. */
struct held_event {
	struct rp_list link;
	struct rp_buffer *buffer; /* Contains `rest`, or is NULL if `rest` is a copy in `bytes`. */
	struct rp_span rest;
	uint32_t size;
	uint8_t type;
	uint8_t bytes[]; /* Begins with the frame's bytes before `rest`; see pass(). */
};

struct subscription {
	struct rp_list link;
	struct rp_list stalled;
	struct rp_hmap_node by_id, by_handle;
	struct timer timer;
	struct queue *queue;
	enum subscription_state state;
	uint8_t uuid[RP_UUID_BYTES];
	struct vector settings;
	bool recorded;	   /* The consumer's record has been seen to name this node. */
	bool fixed;	   /* The consumer's record does not replace `settings`. */
	bool unrecorded;   /* The consumer has no record at all. */
	bool was_attached; /* Some attach has succeeded. */
	bool disconnected; /* The client, and not this node, has closed the subscription. */
	uint8_t drain;	   /* An enum drain_state. */
	uint64_t opened_ns;
	uint64_t attach_id;
	uint64_t node;	   /* The dispatcher of the present attach, or 0 while that is unknown. */
	uint64_t since_ns; /* The start of the wait for a dispatcher, or for the client to read. */
	struct rp_list held;

	uint64_t next_event; /* The revision to resume from: the last event passed on, plus one. */
	uint64_t passed_event, written_event;
	uint64_t report_event; /* The dispatcher must hear when this event is written. */
	/* Credit returns in two steps: `mark_bytes` at `mark_event`, then `later_bytes`. */
	uint64_t mark_event, mark_bytes, later_bytes, credit_bytes;
	uint64_t deliveries;
	struct rp_client_info client;
	struct tree_node by_uuid;
};

static struct subscription *subscription_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct subscription, link);
}

static struct subscription *find_by_handle(const struct rp_queues *qs, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->handles, handle);

	return n ? RP_CONTAINER_OF(n, struct subscription, by_handle) : NULL;
}

static struct subscription *find_by_attach(const struct rp_queues *qs, uint64_t attach_id)
{
	struct rp_hmap_node *n = rp_hmap_find(&qs->subscriptions, attach_id & ~ATTACH_SERIAL_MASK);

	return n ? RP_CONTAINER_OF(n, struct subscription, by_id) : NULL;
}

static bool uuid_before(const struct tree_node *n, const void *uuid)
{
	return memcmp(RP_CONTAINER_OF(n, struct subscription, by_uuid)->uuid, uuid, RP_UUID_BYTES) <
	       0;
}

static struct subscription *find_by_uuid(const struct queue *q, const uint8_t uuid[RP_UUID_BYTES])
{
	struct tree_node *n = tree_seek(q->roles->by_uuid, uuid_before, uuid);
	struct subscription *sub = n ? RP_CONTAINER_OF(n, struct subscription, by_uuid) : NULL;

	return sub && memcmp(sub->uuid, uuid, RP_UUID_BYTES) == 0 ? sub : NULL;
}

static void held_free(struct rp_queues *qs, struct held_event *e)
{
	if (e->buffer)
		memory_unshare(&qs->memory, e->buffer);
	memory_free(&qs->memory, e, e->size);
}

static void drop_held(struct rp_queues *qs, struct subscription *sub)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&sub->held)))
		held_free(qs, rp_list_entry(n, struct held_event, link));
	rp_list_unlink(&sub->stalled);
}

/* A subscription counts against its quota while the subscription has a handle. */
static void handle_remove(struct rp_queues *qs, struct subscription *sub)
{
	rp_hmap_remove(&qs->handles, &sub->by_handle);
	rp_quota_add(quota_of(qs, queue_name(sub->queue)), RP_QUOTA_consumers, -1);
}

uint32_t subscriber_count_open(const struct queue *q)
{
	const struct rp_list *n;
	uint32_t count = 0;

	rp_list_foreach (n, &q->roles->subscriptions)
		count += subscription_of(n)->state != SUBSCRIPTION_CLOSED;
	return count;
}

static void subscription_free(struct rp_queues *qs, struct subscription *sub)
{
	if (sub->state != SUBSCRIPTION_CLOSED)
		handle_remove(qs, sub);
	rp_hmap_remove(&qs->subscriptions, &sub->by_id);
	drop_held(qs, sub);
	rp_list_remove(&sub->link);
	tree_remove(&sub->queue->roles->by_uuid, &sub->by_uuid);
	queue_timer_set(qs, &sub->timer, RP_NEVER);
	vector_free(&qs->memory, &sub->settings);
	queue_wake(qs, sub->queue);
	memory_free(&qs->memory, sub, sizeof(*sub));
}

static void send_detach(struct rp_queues *qs, struct subscription *sub, enum rp_queue_command type,
	uint64_t event, enum rp_queue_close how)
{
	struct frame_detach *out = publisher_submit(qs, sub->queue, type, sizeof(*out), 0, NULL, 0);

	*out = (struct frame_detach){
		.attach_id = sub->attach_id, .event = event, .how = (uint8_t)how};
	memcpy(out->consumer, sub->uuid, RP_UUID_BYTES);
}

static void set_presence(
	struct rp_queues *qs, const struct subscription *sub, enum rp_queue_presence presence)
{
	struct rp_span settings = {sub->settings.data, sub->fixed ? sub->settings.length : 0};

	/* A client with fixed settings brings them again, so no record has to keep them. */
	if (sub->fixed && presence == RP_QUEUE_CONSUMER_AWAY)
		presence = RP_QUEUE_CONSUMER_LEFT;
	if (!sub->unrecorded)
		qs->ops->presence(qs->ctx, queue_name(sub->queue), sub->uuid, presence, settings);
}

static void subscription_close(
	struct rp_queues *qs, struct subscription *sub, enum rp_queue_close how)
{
	const struct rp_queue_policy *policy = queue_policy(qs, sub->queue);

	send_detach(qs, sub, RP_QUEUE_DETACH, sub->written_event, how);
	if (how == RP_QUEUE_CLOSE_LEFT || how == RP_QUEUE_CLOSE_CRASHED) {
		set_presence(qs, sub, RP_QUEUE_CONSUMER_LEFT);
		subscription_free(qs, sub);
		return;
	}
	handle_remove(qs, sub);
	drop_held(qs, sub);
	sub->state = SUBSCRIPTION_CLOSED;
	sub->disconnected = how == RP_QUEUE_CLOSE_LOST;
	queue_timer_set(qs, &sub->timer,
		qs->now_ns + (policy->resume_ns ? policy->resume_ns : qs->config.limits.resume_ns));
}

static RP_COLD void subscription_end(
	struct rp_queues *qs, struct subscription *sub, enum rp_queue_end why)
{
	qs->ops->ended(qs->ctx, sub->by_handle.key, why);
	subscription_close(qs, sub,
		why == RP_QUEUE_END_REMOVED ? RP_QUEUE_CLOSE_LEFT : RP_QUEUE_CLOSE_EVICTED);
}

/* ---- Attaching ---- */

static bool is_behind(const struct subscription *sub)
{
	return sub->written_event < sub->passed_event || !rp_list_empty(&sub->held);
}

/*
 * Ends an attach at a node that is not the dispatcher in this node's view. In a split brain, that
 * node would otherwise keep a consumer that receives nothing.
 */
static void leave(struct rp_queues *qs, struct queue *q, uint64_t node, uint64_t attach_id)
{
	struct frame_owner *out;

	if (!node || node == queue_dispatcher(qs, q) || !queue_reaches(qs, q, node))
		return;
	out = frame_send(qs, q, node, FRAME_LEFT, attach_id, sizeof(*out));
	*out = (struct frame_owner){q->owner, q->epoch};
}

static void return_credit(struct rp_queues *qs, struct subscription *sub, bool must_report);

static void on_attached(
	struct rp_queues *qs, struct queue *q, uint64_t token, const struct rp_queue_result *result)
{
	struct subscription *sub = find_by_attach(qs, token);

	if (!sub || sub->attach_id != token || sub->state != SUBSCRIPTION_ATTACHING) {
		leave(qs, q, result->node, token);
		return;
	}
	if (result->status == RP_Q_OK) {
		sub->state = SUBSCRIPTION_ATTACHED;
		sub->was_attached = true;
		sub->node = result->node;
		sub->since_ns = qs->now_ns;
		queue_timer_set(qs, &sub->timer,
			is_behind(sub) ? qs->now_ns + qs->config.accept_ns : RP_NEVER);
		/* The dispatcher of an inbox keeps every chunk until it gets a report. */
		if (q->is_inbox && sub->written_event > 0)
			return_credit(qs, sub, true);
		/* The view may have changed while the command was on its way. */
		q->roles->recheck |= sub->node != queue_dispatcher(qs, q);
		queue_wake(qs, q);
	} else if (result->status == RP_Q_LIMIT || result->status == RP_Q_INVALID) {
		subscription_end(qs, sub, RP_QUEUE_END_LIMIT);
	} else {
		sub->state = SUBSCRIPTION_WAITING;
		queue_timer_by(qs, &sub->timer, qs->now_ns + ATTACH_RETRY_NS);
	}
}

static RP_COLD void attach(struct rp_queues *qs, struct subscription *sub)
{
	struct frame_attach *out;

	if (sub->state != SUBSCRIPTION_ATTACHING && sub->state != SUBSCRIPTION_WAITING)
		sub->since_ns = qs->now_ns;
	sub->state = SUBSCRIPTION_ATTACHING;
	sub->attach_id = sub->by_id.key | ((sub->attach_id + 1) & ATTACH_SERIAL_MASK);
	sub->node = 0;
	sub->mark_bytes = sub->later_bytes = sub->credit_bytes = 0;
	drop_held(qs, sub);
	queue_timer_set(qs, &sub->timer, sub->since_ns + qs->config.dead_after_ns);
	out = publisher_submit(qs, sub->queue, RP_QUEUE_ATTACH,
		(uint32_t)(sizeof(*out) + sub->settings.length), qs->now_ns - sub->opened_ns,
		on_attached, sub->attach_id);
	*out = (struct frame_attach){.attach_id = sub->attach_id,
		.start_revision = sub->next_event,
		.again = sub->was_attached,
		.drain = sub->drain};
	memcpy(out->consumer, sub->uuid, RP_UUID_BYTES);
	rp_span_write(
		(uint8_t *)(out + 1), (struct rp_span){sub->settings.data, sub->settings.length});
}

/* A subscription whose client does not read attaches later, when the client has caught up. */
static void attach_again(struct rp_queues *qs, struct subscription *sub)
{
	leave(qs, sub->queue, sub->node, sub->attach_id);
	if (sub->state == SUBSCRIPTION_ATTACHING || sub->state == SUBSCRIPTION_ATTACHED)
		attach(qs, sub);
	else
		sub->node = 0;
}

/* Stores the part of a consumer's record after the node. Returns true if that part has changed. */
static bool set_settings(struct rp_queues *qs, struct subscription *sub, struct rp_span text)
{
	while (text.length > 0 && text.data[0] != ';')
		span_take(&text, 1);
	if (rp_span_equal(text, (struct rp_span){sub->settings.data, sub->settings.length}))
		return false;
	vector_free(&qs->memory, &sub->settings);
	if (text.length > 0)
		rp_span_write(vector_append(&qs->memory, &sub->settings, text.length), text);
	return true;
}

void subscriber_open(
	struct rp_queues *qs, struct queue *q, const struct rp_queue_subscription *request)
{
	const struct rp_quota *quota = quota_of(qs, queue_name(q));
	struct subscription *sub = find_by_uuid(q, request->uuid);
	struct rp_consumer_record record;

	if (request->cannot_fail_over && qs->mode != RP_QUEUES_SERVING) {
		qs->ops->ended(qs->ctx, request->handle, RP_QUEUE_END_DRAINING);
		return;
	}
	if (qs->handles.count >= qs->config.consumers_max) {
		qs->ops->ended(qs->ctx, request->handle, RP_QUEUE_END_LIMIT);
		return;
	}
	if (rp_quota_refuses(
		    quota, RP_QUOTA_consumers, !sub || sub->state == SUBSCRIPTION_CLOSED)) {
		qs->ops->ended(qs->ctx, request->handle, RP_QUEUE_END_QUOTA);
		return;
	}
	rp_quota_add(quota, RP_QUOTA_consumers, 1);
	if (sub && sub->state != SUBSCRIPTION_CLOSED)
		subscription_end(qs, sub, RP_QUEUE_END_REPLACED);
	if (sub)
		subscription_free(qs, sub);
	sub = memory_alloc(&qs->memory, sizeof(*sub));
	*sub = (struct subscription){.queue = q,
		.unrecorded = request->unrecorded,
		.drain = request->cannot_fail_over ? DRAIN_WAITS : DRAIN_EVICTS,
		.client = request->client,
		.opened_ns = qs->now_ns,
		.since_ns = qs->now_ns,
		.next_event = request->start_revision};
	memcpy(sub->uuid, request->uuid, RP_UUID_BYTES);
	rp_list_init(&sub->stalled);
	rp_list_init(&sub->held);
	queue_timer_init(&sub->timer, TIMER_SUBSCRIPTION);
	rp_list_push_back(&q->roles->subscriptions, &sub->link);
	tree_insert(&q->roles->by_uuid, &sub->by_uuid, uuid_before, sub->uuid);
	rp_hmap_add(&qs->subscriptions, &sub->by_id, next_serial(qs));
	rp_hmap_add(&qs->handles, &sub->by_handle, request->handle);
	set_settings(qs, sub, request->settings);
	rp_route_consumer_parse(&record, request->settings.data, request->settings.length);
	sub->fixed = record.fixed;
	set_presence(qs, sub, RP_QUEUE_CONSUMER_HERE);
	attach(qs, sub);
}

void subscriber_configure(struct rp_queues *qs, uint64_t handle, struct rp_span settings)
{
	struct subscription *sub = find_by_handle(qs, handle);

	if (!sub || !set_settings(qs, sub, settings))
		return;
	set_presence(qs, sub, RP_QUEUE_CONSUMER_HERE);
	attach_again(qs, sub);
}

void subscriber_close(struct rp_queues *qs, uint64_t handle, enum rp_queue_close how)
{
	struct subscription *sub = find_by_handle(qs, handle);

	if (sub)
		subscription_close(qs, sub, how);
}

void subscriber_on_record(struct rp_queues *qs, struct queue *q, const uint8_t uuid[RP_UUID_BYTES],
	struct rp_span text)
{
	struct subscription *sub = find_by_uuid(q, uuid);
	struct rp_consumer_record record;

	if (!sub)
		return;
	if (sub->state == SUBSCRIPTION_CLOSED) {
		/*
		 * The client has disconnected and then deleted its key. If the deletion reached the
		 * dispatcher before the detach did, the dispatcher has ignored the deletion. This
		 * second detach releases the consumer's messages.
		 */
		if (text.length == 0 && sub->recorded && sub->disconnected) {
			send_detach(
				qs, sub, RP_QUEUE_DETACH, sub->written_event, RP_QUEUE_CLOSE_LEFT);
			subscription_free(qs, sub);
		}
		return;
	}
	/* A deletion before the subscription's own record is the echo of an earlier client. */
	if (text.length == 0 && sub->recorded)
		subscription_end(qs, sub, RP_QUEUE_END_REMOVED);
	if (text.length == 0)
		return;
	rp_route_consumer_parse(&record, text.data, text.length);
	sub->recorded |= record.node == qs->config.node;
	if (sub->recorded && !sub->fixed && set_settings(qs, sub, text))
		attach_again(qs, sub);
}

void subscriber_on_reset(struct rp_queues *qs, struct queue *q, uint64_t node)
{
	struct rp_list *n;

	/* An attach without a result may have been executed before the dispatcher saw the reset. */
	rp_list_foreach (n, &q->roles->subscriptions) {
		if (subscription_of(n)->node == node || subscription_of(n)->node == 0)
			attach_again(qs, subscription_of(n));
	}
}

RP_COLD void subscriber_recheck(struct rp_queues *qs, struct queue *q)
{
	struct rp_list *n;

	work_allow(qs);
	rp_list_foreach (n, &q->roles->subscriptions) {
		struct subscription *sub = subscription_of(n);
		bool has_moved = sub->node && sub->node != queue_dispatcher(qs, q);

		/* An inbox must not take jobs while its requester is still unknown. */
		if (!has_moved &&
			(sub->state != SUBSCRIPTION_WAITING || q->ownership != OWNERSHIP_LOCAL))
			continue;
		if (!work_take(qs, REATTACH_WORK)) {
			q->roles->recheck = true;
			queue_wake(qs, q);
			return;
		}
		if (has_moved)
			attach_again(qs, sub);
		else
			attach(qs, sub);
	}
}

/* ---- Events ---- */

static void on_chunks_passed(struct subscription *sub, const struct rp_queue_delivery *d)
{
	sub->report_event = sub->passed_event = rp_queue_last_event(d);
	sub->later_bytes += chunks_bytes(d) + CHUNKS_WINDOW_COST;
	sub->deliveries += d->count;
}

static RP_NOINLINE bool pass_chunks(struct rp_queues *qs, struct subscription *sub,
	const struct frame_deliver *d, struct rp_span batch, struct rp_buffer *buffer)
{
	const struct frame_chunks *head = (const void *)(d + 1);
	const struct rp_queue_delivery delivery = {.buffer = buffer,
		.first_event = d->first_event,
		.first_id = d->first_id,
		.count = d->count,
		.deliveries = 1,
		.batch = batch,
		.number = head->number,
		.job_id = head->job_id,
		.job_key = {(const uint8_t *)(head + 1), head->key_bytes},
		.ends_job = head->ends_job};

	if (qs->ops->deliver(qs->ctx, sub->by_handle.key, &delivery) < 0)
		return false;
	on_chunks_passed(sub, &delivery);
	return true;
}

/* Notes that the events up to `passed_event` wait for the client. */
static void on_passed(struct rp_queues *qs, struct subscription *sub, bool was_caught_up)
{
	sub->next_event = sub->passed_event + 1;
	if (was_caught_up) {
		sub->since_ns = qs->now_ns;
		queue_timer_by(qs, &sub->timer, qs->now_ns + qs->config.accept_ns);
	}
}

/*
 * Passes an event to the owner. `buffer` contains `rest`, or is NULL. For FRAME_CHUNKS, `rest` is
 * only the batch, and the head and the key follow `fixed`. Returns false if the owner cannot take
 * the event now.
 */
static bool pass(struct rp_queues *qs, struct subscription *sub, uint8_t type, const void *fixed,
	struct rp_span rest, struct rp_buffer *buffer)
{
	const struct frame_deliver *d = fixed;
	const struct frame_revoke *revoke = fixed;
	bool caught_up = sub->written_event >= sub->passed_event;

	if (type == FRAME_REVOKE) {
		if (qs->ops->revoke(qs->ctx, sub->by_handle.key, revoke->event, revoke->id, rest) !=
			0)
			return false;
		sub->report_event = sub->passed_event = revoke->event;
	} else if (type == FRAME_CHUNKS) {
		if (!pass_chunks(qs, sub, d, rest, buffer))
			return false;
	} else {
		const struct rp_queue_delivery delivery = {d->first_event, d->first_id, d->count,
			d->deliveries, d->age_ns, rest, d->remaining, .buffer = buffer};

		if (qs->ops->deliver(qs->ctx, sub->by_handle.key, &delivery) < 0)
			return false;
		sub->passed_event = d->first_event + RP_QUEUE_EVENT_STRIDE * (d->count - 1);
		sub->later_bytes += rest.length;
		sub->deliveries += d->count;
	}
	on_passed(qs, sub, caught_up);
	return true;
}

/* Returns the subscription with an attach id if an event would overtake no frame, or NULL. */
static struct subscription *find_direct(const struct rp_queues *qs, uint64_t attach_id)
{
	struct subscription *sub = find_by_attach(qs, attach_id);

	return sub && sub->attach_id == attach_id && sub->state == SUBSCRIPTION_ATTACHED &&
			       loopback_is_idle(qs) && rp_list_empty(&qs->backpressured)
		       ? sub
		       : NULL;
}

bool subscriber_deliver(struct rp_queues *qs, uint64_t attach_id, const struct frame_deliver *d,
	struct rp_span batch, struct rp_buffer *buffer)
{
	struct subscription *sub = find_direct(qs, attach_id);

	return sub && pass(qs, sub, FRAME_DELIVER, d, batch, buffer);
}

int subscriber_deliver_chunks(struct rp_queues *qs, uint64_t attach_id,
	const struct rp_queue_delivery *d, bool may_forget)
{
	struct subscription *sub = find_direct(qs, attach_id);
	int rc = sub ? qs->ops->deliver(qs->ctx, sub->by_handle.key, d) : -EAGAIN;
	bool caught_up;

	if (rc < 0)
		return rc;
	caught_up = sub->written_event >= sub->passed_event;
	if (rc != RP_QUEUE_WRITTEN || !may_forget || !caught_up) {
		on_chunks_passed(sub, d);
		on_passed(qs, sub, caught_up);
		return 0;
	}
	sub->written_event = sub->passed_event = rp_queue_last_event(d);
	sub->next_event = sub->passed_event + 1;
	sub->deliveries += d->count;
	return RP_QUEUE_WRITTEN;
}

/* Returns the size of the head and the key that follow the fixed part of a FRAME_CHUNKS. */
static size_t chunks_head_bytes(const struct frame *f)
{
	const struct frame_chunks *head =
		(const void *)((const struct frame_deliver *)f->fixed + 1);

	return f->type == FRAME_CHUNKS ? sizeof(*head) + head->key_bytes : 0;
}

static RP_COLD void hold(
	struct rp_queues *qs, struct subscription *sub, const struct frame *f, struct rp_span rest)
{
	bool is_shared = qs->memory.input && rest.length >= RP_BUFFER_BYTES_MIN;
	size_t head_bytes = frame_fixed_bytes[f->type] + chunks_head_bytes(f);
	size_t size = sizeof(struct held_event) + head_bytes + (is_shared ? 0 : rest.length);
	struct held_event *e = memory_alloc(&qs->memory, size);

	*e = (struct held_event){.rest = rest, .size = (uint32_t)size, .type = f->type};
	memcpy(e->bytes, f->fixed, head_bytes);
	if (is_shared)
		e->buffer = memory_share(&qs->memory, &e->rest);
	else
		e->rest.data = memcpy(e->bytes + head_bytes, rest.data, rest.length);
	rp_list_push_back(&sub->held, &e->link);
	if (rp_list_empty(&sub->stalled) && sub->state == SUBSCRIPTION_ATTACHED)
		rp_list_push_back(&qs->backpressured, &sub->stalled);
}

RP_COLD void subscribers_retry(struct rp_queues *qs)
{
	while (!rp_list_empty(&qs->backpressured)) {
		struct subscription *sub =
			rp_list_entry(qs->backpressured.next, struct subscription, stalled);
		struct held_event *e = rp_list_entry(sub->held.next, struct held_event, link);

		if (!pass(qs, sub, e->type, e->bytes, e->rest, e->buffer))
			return;
		rp_list_remove(&e->link);
		held_free(qs, e);
		rp_list_unlink(&sub->stalled);
		if (!rp_list_empty(&sub->held))
			rp_list_push_back(&qs->backpressured, &sub->stalled);
	}
}

/* Checks an event, and reduces `rest`, the variable part of its frame, to what pass() takes. */
static bool event_read(const struct frame *f, struct rp_span *rest)
{
	const struct frame_deliver *d = f->fixed;
	struct rp_batch_summary summary;

	if (f->type == FRAME_REVOKE)
		return f->rest.length <= RP_MESSAGE_KEY_BYTES_MAX;
	/* This shard's own frame with a batch in a buffer has that form already. */
	if (f->type == FRAME_CHUNKS)
		return rest->data != (const uint8_t *)(d + 1) ||
		       (chunks_are_valid(*rest, d->count) && span_take(rest, chunks_head_bytes(f)));
	return d->count > 0 && rp_batch_check(f->rest, d->count, &summary);
}

bool subscriber_on_frame(struct rp_queues *qs, const struct frame *f)
{
	struct subscription *sub = find_by_attach(qs, f->to);
	const struct frame_ended *ended = f->fixed;
	const struct frame_owner *owner = f->fixed;
	struct rp_span rest = f->rest;

	if (!sub || sub->state == SUBSCRIPTION_CLOSED)
		return true;
	if (f->type == FRAME_ENDED) {
		if (ended->reason > RP_QUEUE_END_UNAVAILABLE)
			return false;
		if (sub->attach_id == f->to)
			subscription_end(qs, sub, ended->reason);
	} else if (f->type == FRAME_MOVED) {
		if (owner->epoch <= RP_EPOCH_MAX)
			ownership_learn(qs, sub->queue, owner->epoch, owner->node);
		if (sub->attach_id == f->to)
			attach_again(qs, sub);
	} else if (!event_read(f, &rest)) {
		return false;
	} else if (sub->attach_id == f->to && sub->state == SUBSCRIPTION_ATTACHED) {
		if (!rp_list_empty(&qs->backpressured) ||
			!pass(qs, sub, f->type, f->fixed, rest, qs->memory.input))
			hold(qs, sub, f, rest);
	}
	return true;
}

/* ---- The client's progress ---- */

static void return_credit(struct rp_queues *qs, struct subscription *sub, bool must_report)
{
	struct frame_written *out;

	if (sub->written_event >= sub->mark_event) {
		sub->credit_bytes += sub->mark_bytes;
		sub->mark_event = sub->passed_event;
		sub->mark_bytes = sub->later_bytes;
		sub->later_bytes = 0;
	}
	if (sub->written_event >= sub->passed_event) {
		sub->credit_bytes += sub->mark_bytes + sub->later_bytes;
		sub->mark_bytes = sub->later_bytes = 0;
	}
	if (!sub->node || (!must_report && sub->credit_bytes < CONSUMER_WINDOW_BYTES / 4))
		return;
	out = frame_send(qs, sub->queue, sub->node, FRAME_WRITTEN, sub->attach_id, sizeof(*out));
	*out = (struct frame_written){sub->written_event, (uint32_t)sub->credit_bytes};
	sub->credit_bytes = 0;
}

void subscriber_written(struct rp_queues *qs, uint64_t handle, uint64_t event)
{
	struct subscription *sub = find_by_handle(qs, handle);
	bool must_report;

	if (!sub || event <= sub->written_event)
		return;
	must_report = sub->written_event < sub->report_event;
	sub->written_event = RP_MIN(event, sub->passed_event);
	if (sub->state == SUBSCRIPTION_ATTACHED)
		sub->since_ns = qs->now_ns;
	if (sub->state == SUBSCRIPTION_BLOCKED && !is_behind(sub))
		attach(qs, sub);
	else
		return_credit(qs, sub, must_report);
}

void subscriber_recalled(struct rp_queues *qs, uint64_t handle, uint64_t first_dropped)
{
	struct subscription *sub = find_by_handle(qs, handle);

	if (!sub || sub->state != SUBSCRIPTION_RECALLING)
		return;
	if (first_dropped > 1 && first_dropped <= sub->passed_event) {
		sub->next_event = first_dropped - 1;
		sub->passed_event = sub->written_event;
	}
	send_detach(qs, sub, RP_QUEUE_RETURN, sub->next_event, 0);
	sub->state = SUBSCRIPTION_BLOCKED;
	queue_timer_set(qs, &sub->timer, qs->now_ns + qs->config.dead_after_ns / 4);
}

void subscriber_on_timer(struct rp_queues *qs, struct timer *timer)
{
	struct subscription *sub = RP_CONTAINER_OF(timer, struct subscription, timer);
	uint64_t waited_ns = qs->now_ns - sub->since_ns;

	switch (sub->state) {
	case SUBSCRIPTION_ATTACHING:
	case SUBSCRIPTION_WAITING:
		if (waited_ns >= qs->config.dead_after_ns)
			subscription_end(qs, sub, RP_QUEUE_END_UNAVAILABLE);
		else
			attach(qs, sub);
		break;
	case SUBSCRIPTION_ATTACHED:
		if (sub->written_event >= sub->passed_event)
			break;
		if (waited_ns < qs->config.accept_ns) {
			queue_timer_set(qs, timer, sub->since_ns + qs->config.accept_ns);
			break;
		}
		sub->state = SUBSCRIPTION_RECALLING;
		drop_held(qs, sub);
		qs->ops->recall(qs->ctx, sub->by_handle.key);
		break;
	case SUBSCRIPTION_RECALLING:
		break;
	case SUBSCRIPTION_BLOCKED:
		/*
		 * Without an attach, a dispatcher that suspects the consumer would end the
		 * subscription.
		 */
		if (!is_behind(sub) || !sub->node)
			attach(qs, sub);
		else
			queue_timer_set(qs, timer, qs->now_ns + qs->config.dead_after_ns / 4);
		break;
	case SUBSCRIPTION_CLOSED:
		set_presence(qs, sub, RP_QUEUE_CONSUMER_AWAY);
		subscription_free(qs, sub);
		break;
	}
}

void subscriber_evict(struct rp_queues *qs, struct queue *q, bool all)
{
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &q->roles->subscriptions) {
		struct subscription *sub = subscription_of(n);

		/* An attach that is on its way could replace the client's next subscription. */
		if (sub->state == SUBSCRIPTION_CLOSED || sub->state == SUBSCRIPTION_ATTACHING)
			continue;
		if (sub->drain == DRAIN_EVICTS && all) {
			subscription_end(qs, sub, RP_QUEUE_END_DRAINING);
		} else if (sub->drain == DRAIN_WAITS) {
			sub->drain = DRAIN_WAITING;
			attach_again(qs, sub);
		}
	}
}

bool subscriber_delays_drain(const struct queue *q)
{
	const struct rp_list *n;

	rp_list_foreach (n, &q->roles->subscriptions) {
		if (subscription_of(n)->state != SUBSCRIPTION_CLOSED &&
			subscription_of(n)->drain != DRAIN_EVICTS)
			return true;
	}
	return false;
}

const struct rp_list *subscriber_by_attach(const struct rp_queues *qs, uint64_t attach_id)
{
	const struct subscription *sub = find_by_attach(qs, attach_id);

	return sub ? &sub->link : NULL;
}

void subscriber_warm(const struct rp_list *link)
{
	memory_prefetch(subscription_of(link), offsetof(struct subscription, client));
}

void subscriber_warm_tables(const struct rp_queues *qs, const struct rp_list *link)
{
	memory_prefetch(rp_hmap_chain(&qs->subscriptions, subscription_of(link)->by_id.key), 1);
	memory_prefetch(rp_hmap_chain(&qs->handles, subscription_of(link)->by_handle.key), 1);
}

bool subscriber_describe(const struct rp_list *link, struct rp_queue_consumer_info *info)
{
	const struct subscription *sub = subscription_of(link);

	*info = (struct rp_queue_consumer_info){
		.state = sub->state < SUBSCRIPTION_ATTACHED    ? "attaching"
			 : sub->state == SUBSCRIPTION_ATTACHED ? "open"
							       : "backpressure",
		.deliveries = sub->deliveries,
		.subscribed = true,
		.client = sub->client,
		.unwritten_bytes = is_behind(sub) ? sub->mark_bytes + sub->later_bytes : 0,
	};
	memcpy(info->uuid, sub->uuid, RP_UUID_BYTES);
	return sub->state != SUBSCRIPTION_CLOSED;
}

struct rp_span subscriber_settings(const struct rp_list *link)
{
	const struct vector *text = &subscription_of(link)->settings;

	return (struct rp_span){text->data, text->length};
}

void subscriber_free_all(struct rp_queues *qs, struct queue *q)
{
	while (!rp_list_empty(&q->roles->subscriptions))
		subscription_free(qs, subscription_of(q->roles->subscriptions.next));
}
