/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The subscriptions of a service.
 *
 * An event goes straight to the protocol if the protocol can take it, and otherwise waits in the
 * subscriber's backlog. The dispatcher's credit bounds the backlog, and the engine recalls the
 * backlog of a client that does not read. A protocol on the control thread may close a subscriber
 * in any callback, so the subscriber is looked up again after each callback.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <service/service_priv.h>

/* The largest number of deliveries that a protocol is offered in one call. */
#define OFFER_MAX 128

/* An event that the protocol has not taken completely. */
struct event {
	struct rp_list link;
	uint64_t *account, size; /* See rp_subscriber.backlog_bytes. */
	uint64_t updated_ns;	 /* The time at which `rest` had its age. */
	/* The remaining messages. A revocation has a count of 0, and its key in `batch`. */
	struct rp_queue_delivery rest;
	uint8_t bytes[];
};

const char *rp_queue_end_text(enum rp_queue_end reason)
{
	static const char *const texts[] = {
		[RP_QUEUE_END_REPLACED] =
			"queue consumer: another client has subscribed with this uuid",
		[RP_QUEUE_END_REMOVED] = "queue consumer: its registration was deleted",
		[RP_QUEUE_END_LIMIT] = "queue consumer: the node has too many queues or consumers",
		[RP_QUEUE_END_QUOTA] =
			"queue consumer: a quota in /ringpost/quotas/ allows no more queues or consumers with this prefix; stop a consumer or raise the quota",
		[RP_QUEUE_END_OUTPUTS_LOST] =
			"queue consumer: response chunks since that revision have been dropped (limits.replay_bytes); watch again for the rest",
		[RP_QUEUE_END_DRAINING] =
			"queue consumer: the node is draining, watch at another endpoint",
		[RP_QUEUE_END_UNAVAILABLE] =
			"queue consumer: this node cannot reach the queue's dispatcher; watch at another endpoint",
	};

	return texts[reason];
}

void rp_delivery_skip(struct rp_queue_delivery *d, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++)
		rp_batch_take(&d->batch);
	d->first_event += RP_QUEUE_EVENT_STRIDE * count;
	d->first_id += count;
	d->number += d->job_id ? count : 0;
	d->count -= count;
}

/* ---- The tables ---- */

static struct rp_subscriber *find_by_handle(const struct rp_service *service, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&service->subscribers, handle);

	return n ? RP_CONTAINER_OF(n, struct rp_subscriber, by_handle) : NULL;
}

static uint64_t identity_hash(
	const struct rp_service *service, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	const struct rp_hash_key *key = &service->config.hash_key;

	return rp_hash_more(key, rp_hash(key, name.data, name.length), uuid, RP_UUID_BYTES);
}

struct rp_subscriber *rp_subscriber_find(
	const struct rp_service *service, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	uint64_t hash = identity_hash(service, name, uuid);

	for (struct rp_hmap_node *n = rp_hmap_find(&service->identities, hash); n; n = n->next) {
		struct rp_subscriber *sub = RP_CONTAINER_OF(n, struct rp_subscriber, by_identity);

		if (sub->by_handle.key && sub->name.length == name.length &&
			memcmp(sub->uuid, uuid, RP_UUID_BYTES) == 0 &&
			memcmp(sub->name.data, name.data, name.length) == 0)
			return sub;
	}
	return NULL;
}

static struct event *event_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct event, link);
}

static void event_free(struct rp_list *n)
{
	struct event *e = event_of(n);

	if (e->account)
		*e->account -= e->size;
	rp_buffer_put(e->rest.buffer);
	free(e);
}

static void events_free(struct rp_list *events)
{
	for (struct rp_list *n; (n = rp_list_pop_front(events));)
		event_free(n);
}

static void make_due(struct rp_subscriber *sub)
{
	if (sub->by_handle.key && rp_list_empty(&sub->due))
		rp_list_push_back(&sub->service->due_subscribers, &sub->due);
}

static void forget_handle(struct rp_subscriber *sub)
{
	if (sub->by_handle.key)
		rp_hmap_remove(&sub->service->subscribers, &sub->by_handle);
	sub->by_handle.key = 0;
	sub->service->closed_count++;
	sub->blocked = sub->recalled = false;
	rp_list_unlink(&sub->due);
	events_free(&sub->backlog);
}

/* ---- Opening and closing ---- */

int subscription_open(struct rp_service *service, struct rp_subscriber *sub,
	struct rp_queue_subscription *request)
{
	int rc;

	if (!sub->service) {
		sub->service = service;
		sub->hash = rp_queue_hash(sub->name.data, sub->name.length);
		rp_list_init(&sub->due);
		rp_list_init(&sub->backlog);
		rp_hmap_add(&service->identities, &sub->by_identity,
			identity_hash(service, sub->name, sub->uuid));
	}
	request->handle = ++service->last_serial;
	request->name = sub->name;
	request->start_revision = sub->next_event;
	memcpy(request->uuid, sub->uuid, RP_UUID_BYTES);
	sub->awaited_event = sub->written_event = 0;
	sub->reported_event = sub->next_event - (sub->next_event > 0);
	rp_hmap_add(&service->subscribers, &sub->by_handle, request->handle);
	rc = service->channel ? service->channel->subscribe(service->channel, request) : -EAGAIN;
	if (rc != 0)
		forget_handle(sub);
	return rc;
}

int rp_subscriber_open(struct rp_service *service, struct rp_subscriber *sub,
	struct rp_queue_subscription *request)
{
	if (rp_inbox_home(sub->name) || rp_consumer_settings_fault(&request->settings))
		return -EINVAL;
	return subscription_open(service, sub, request);
}

int rp_subscriber_configure(struct rp_subscriber *sub, const struct rp_consumer_settings *settings)
{
	const struct rp_queue_subscription request = {.handle = sub->by_handle.key,
		.name = sub->name,
		.settings = *settings,
		.reconfigure = true};

	if (rp_consumer_settings_fault(settings))
		return -EINVAL;
	if (!request.handle || !sub->service->channel)
		return 0;
	return sub->service->channel->subscribe(sub->service->channel, &request);
}

/* Returns the last event of which the client has everything that needs a report. */
static uint64_t confirmed_event(const struct rp_subscriber *sub)
{
	return sub->written_event >= sub->awaited_event ? sub->next_event - (sub->next_event > 0)
							: sub->written_event;
}

static void report_written(struct rp_subscriber *sub)
{
	struct rp_channel *channel = sub->service->channel;
	uint64_t event = confirmed_event(sub);

	if (event <= sub->reported_event)
		return;
	sub->reported_event = event;
	channel->written(channel, sub->hash, sub->by_handle.key, event);
}

void rp_subscriber_close(struct rp_subscriber *sub, enum rp_queue_close how)
{
	struct rp_service *service = sub->service;
	uint64_t handle = sub->by_handle.key;

	if (!service)
		return;
	if (handle && service->channel)
		report_written(sub);
	forget_handle(sub);
	worker_release_all(sub);
	rp_hmap_remove(&service->identities, &sub->by_identity);
	sub->service = NULL;
	if (handle && service->channel)
		service->channel->unsubscribe(service->channel, sub->hash, handle, how);
}

/* ---- Offering events ---- */

void rp_subscriber_written(struct rp_subscriber *sub, uint64_t event)
{
	sub->written_event = RP_MAX(sub->written_event, event);
	make_due(sub);
}

/* Notes that the protocol has taken the first `count` messages of a delivery. */
static void on_taken(struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	uint64_t last_event = d->first_event + RP_QUEUE_EVENT_STRIDE * (count - 1);

	sub->next_event = last_event + 1;
	if (sub->skipped)
		make_due(sub);
	else
		sub->awaited_event = last_event;
	sub->skipped = false;
	if (sub->holds_jobs &&
		(((const struct rp_message_header *)d->batch.data)->flags & RP_MESSAGE_JOB))
		worker_hold(sub, d);
}

/* Offers the revocation at the front of `events`. Returns the subscriber if it is still open. */
static struct rp_subscriber *offer_revocation(struct rp_subscriber *sub, struct rp_list *events)
{
	const struct rp_service *service = sub->service;
	const struct rp_queue_delivery *d = &event_of(events->next)->rest;
	uint64_t handle = sub->by_handle.key;
	bool taken = sub->ops->revoke(sub, d->first_event, d->first_id, d->batch);

	if (!(sub = find_by_handle(service, handle)))
		return NULL;
	sub->blocked = !taken;
	if (taken) {
		sub->next_event = d->first_event + 1;
		rp_subscriber_release(sub, d->first_id, 1);
		make_due(sub);
		event_free(rp_list_pop_front(events));
	}
	return sub;
}

/* Offers the deliveries at the front of `events`. Returns the subscriber if it is still open. */
static struct rp_subscriber *offer_deliveries(struct rp_subscriber *sub, struct rp_list *events)
{
	const struct rp_service *service = sub->service;
	uint32_t count = 0, limit = sub->collects ? OFFER_MAX : 1, taken;
	uint64_t handle = sub->by_handle.key, now_ns = service_now(service);
	struct rp_queue_delivery deliveries[OFFER_MAX];

	for (struct rp_list *n = events->next;
		n != events && count < limit && event_of(n)->rest.count > 0; n = n->next) {
		struct event *e = event_of(n);

		e->rest.age_ns += now_ns - e->updated_ns;
		e->updated_ns = now_ns;
		deliveries[count++] = e->rest;
	}
	taken = sub->ops->deliver(sub, deliveries, count);
	if (!(sub = find_by_handle(service, handle)))
		return NULL;
	sub->blocked = taken == 0;
	while (taken > 0) {
		struct event *e = event_of(events->next);

		count = RP_MIN(taken, e->rest.count);
		taken -= count;
		on_taken(sub, &e->rest, count);
		if (count < e->rest.count)
			rp_delivery_skip(&e->rest, count);
		else
			event_free(rp_list_pop_front(events));
	}
	return sub;
}

/* Offers the backlog until the protocol refuses. Returns the subscriber if it is still open. */
static struct rp_subscriber *offer_backlog(struct rp_subscriber *sub)
{
	struct rp_list events;

	/* A callback may close the subscriber, and must still be able to read the messages. */
	rp_list_init(&events);
	rp_list_splice_back(&events, &sub->backlog);
	while (sub && !sub->blocked && !rp_list_empty(&events))
		sub = event_of(events.next)->rest.count > 0 ? offer_deliveries(sub, &events)
							    : offer_revocation(sub, &events);
	if (!sub) {
		events_free(&events);
		return NULL;
	}
	rp_list_splice_back(&events, &sub->backlog);
	rp_list_splice_back(&sub->backlog, &events);
	return sub;
}

void rp_subscriber_writable(struct rp_subscriber *sub)
{
	sub->blocked = false;
	if (sub->by_handle.key && !rp_list_empty(&sub->backlog))
		offer_backlog(sub);
}

/* Adds an event to the backlog, and offers the backlog now or in the flush. */
static RP_NOINLINE void keep(struct rp_subscriber *sub, const struct rp_queue_delivery *d)
{
	size_t size = sizeof(struct event) + d->job_key.length + d->batch.length;
	struct event *e = rp_malloc(d->buffer ? size - d->batch.length : size);

	e->size = size;
	e->account = sub->backlog_bytes;
	if (e->account)
		*e->account += size;
	e->updated_ns = service_now(sub->service);
	e->rest = *d;
	e->rest.job_key.data = e->bytes;
	rp_span_write(e->bytes, d->job_key);
	if (d->buffer) {
		rp_buffer_get(d->buffer);
	} else {
		e->rest.batch.data = e->bytes + d->job_key.length;
		rp_span_write(e->bytes + d->job_key.length, d->batch);
	}
	rp_list_push_back(&sub->backlog, &e->link);
	if (sub->blocked)
		return;
	if (sub->collects)
		make_due(sub);
	else
		offer_backlog(sub);
}

static RP_NOINLINE void keep_rest(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t taken)
{
	struct rp_queue_delivery rest = *d;

	rp_delivery_skip(&rest, taken);
	keep(sub, &rest);
}

RP_FLATTEN bool subscriber_on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	const struct rp_service *service = ctx;
	struct rp_subscriber *sub = find_by_handle(service, handle);
	uint64_t closed_count = service->closed_count;
	uint32_t taken = 0;

	/* The engine learns that a subscriber has gone, and then requeues the messages. */
	if (!sub)
		return false;
	if (!sub->blocked && !sub->collects) {
		taken = sub->ops->deliver(sub, d, 1);
		if (service->closed_count != closed_count && !find_by_handle(service, handle))
			return false;
		sub->blocked = taken == 0;
	}
	if (taken > 0)
		on_taken(sub, d, taken);
	if (taken == d->count)
		return sub->written_event >= sub->awaited_event;
	keep_rest(sub, d, taken);
	return false;
}

void subscriber_on_revoke(
	void *ctx, uint64_t handle, uint64_t event, uint64_t id, struct rp_span key)
{
	struct rp_subscriber *sub = find_by_handle(ctx, handle);

	if (sub)
		keep(sub, &(struct rp_queue_delivery){
				  .first_event = event, .first_id = id, .batch = key});
}

void subscriber_on_recall(void *ctx, uint64_t handle)
{
	struct rp_subscriber *sub = find_by_handle(ctx, handle);

	if (!sub)
		return;
	sub->recalled = true;
	make_due(sub);
}

void subscriber_on_ended(void *ctx, uint64_t handle, enum rp_queue_end reason)
{
	struct rp_subscriber *sub = find_by_handle(ctx, handle);

	/* The events that preceded the end still reach a client that is reading. */
	if (sub) {
		sub->blocked = false;
		sub = offer_backlog(sub);
	}
	if (!sub)
		return;
	forget_handle(sub);
	sub->ops->ended(sub, reason);
}

/* ---- Reports ---- */

static void answer_recall(struct rp_subscriber *sub)
{
	struct rp_channel *channel = sub->service->channel;
	uint64_t first_dropped =
		rp_list_empty(&sub->backlog) ? 0 : event_of(sub->backlog.next)->rest.first_event;

	events_free(&sub->backlog);
	sub->recalled = false;
	channel->recalled(channel, sub->hash, sub->by_handle.key, first_dropped);
}

void subscribers_flush(struct rp_service *service)
{
	for (struct rp_list *n; (n = rp_list_pop_front(&service->due_subscribers));) {
		struct rp_subscriber *sub = rp_list_entry(n, struct rp_subscriber, due);

		if (!sub->blocked && !rp_list_empty(&sub->backlog) && !(sub = offer_backlog(sub)))
			continue;
		report_written(sub);
		if (sub->recalled)
			answer_recall(sub);
	}
}
