/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Queue consumers that use the etcd Watch API (docs/reference/keys.md).
 *
 * A watch on the key /q/NAME/c/UUID opens a consumer of the queue NAME. Each delivered message
 * reaches the client as a PUT event, and a cancelled message as a DELETE event. These events do not
 * come from the store. Their revisions form a separate sequence for each consumer, and the store's
 * revision does not change.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/fnv.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "watch_priv.h"

/*
 * How long a stream with an evicted consumer stays open, so that the other consumers on the stream
 * can be evicted too.
 */
#define EVICT_WAIT_NS RP_NS_PER_S

static struct etcd_watch *consumer_find(struct rp_etcd_service *e, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&e->consumers, handle);

	return n ? RP_CONTAINER_OF(n, struct etcd_watch, handle) : NULL;
}

/* Hashes the identity of a consumer. identity_find() resolves collisions. */
static uint64_t identity_hash(struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	return rp_fnv1a(rp_fnv1a(RP_FNV1A_BASIS, name.data, name.length), uuid, RP_UUID_BYTES);
}

static struct etcd_watch *identity_find(
	struct rp_etcd_service *e, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	uint64_t hash = identity_hash(name, uuid);
	struct rp_hmap_node *n = rp_hmap_find(&e->identities, hash);

	for (; n; n = n->next) {
		struct etcd_watch *w = RP_CONTAINER_OF(n, struct etcd_watch, identity);

		if (n->key == hash && w->name_length == name.length &&
			memcmp(w->uuid, uuid, RP_UUID_BYTES) == 0 &&
			memcmp(w->bytes, name.data, name.length) == 0)
			return w;
	}
	return NULL;
}

/* Removes a consumer from the service's tables. The watch stays in its stream. */
static void consumer_unregister(struct etcd_watch *w)
{
	struct rp_etcd_service *e = w->stream->e;

	rp_list_unlink(&w->link);
	rp_hmap_remove(&e->consumers, &w->handle);
	rp_hmap_remove(&e->identities, &w->identity);
	w->stream->consumer_count--;
	e->rpc->stats.consumers--;
}

/* Gives a consumer its handle, and adds the consumer to the service's tables. */
static void consumer_register(struct etcd_watch *w, uint64_t id)
{
	struct rp_etcd_service *e = w->stream->e;
	struct rp_span name = {.data = w->bytes, .length = w->name_length};

	rp_hmap_add(&e->consumers, &w->handle, id);
	rp_hmap_add(&e->identities, &w->identity, identity_hash(name, w->uuid));
	w->stream->consumer_count++;
	e->rpc->stats.consumers++;
}

static void consumer_mark_ended(struct etcd_watch *w)
{
	consumer_unregister(w);
	w->kind = ETCD_WATCH_ENDED;
	w->stream->e->rpc->stats.watches--;
}

/*
 * Cancels a consumer's watch without notifying the backend. The watch id stays in use until the
 * client cancels the watch too.
 */
static void consumer_end(struct etcd_watch *w, const char *reason)
{
	etcd_watch_end(w, reason, 0);
	consumer_mark_ended(w);
}

/* Ends an existing watch on this node that has the same queue and UUID as a new consumer. */
static void replace_previous(struct rp_etcd_service *e, const struct rp_route_key *key)
{
	struct etcd_watch *first = identity_find(e, key->name, key->uuid);
	uint64_t handle;

	if (!first)
		return;
	handle = first->handle.key;
	consumer_end(first, "queue: another watch has taken over this consumer");
	e->backend->consumer_close(e->backend->ctx, handle, RP_API_CONSUMER_REPLACED);
}

static bool filters_puts(const Etcdserverpb__WatchCreateRequest *r)
{
	for (size_t i = 0; i < r->n_filters; i++)
		if ((int)r->filters[i] == ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NOPUT)
			return true;
	return false;
}

static const struct rp_consumer_ops consumer_ops;

void etcd_consumer_create(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r,
	int64_t id, const struct rp_route_key *key)
{
	struct rp_etcd_service *e = s->e;
	const struct rp_api_backend *b = e->backend;
	struct rp_api_caller caller = rp_auth_identify(e->auth, s->call);
	struct rp_consumer_params open = {
		.name = key->name,
		.hash = rp_queue_hash(key->name.data, key->name.length),
		.start_revision = r->start_revision,
		.ops = &consumer_ops,
		.ctx = e,
	};
	const char *reason = "queue: this node does not support consumers";
	struct etcd_watch *w;
	int64_t revision = 0;
	uint64_t consumer = 0;
	int rc = -ENOTSUP;

	if (filters_puts(r)) {
		etcd_stream_refuse(s, "queue: a consumer's watch cannot use the NOPUT filter");
		return;
	}
	memcpy(open.uuid, key->uuid, sizeof(open.uuid));
	open.user = rp_auth_user_hash(&caller);
	replace_previous(e, key);
	w = etcd_watch_new(s, id, key->name, key->consumer);
	w->kind = ETCD_WATCH_CONSUMER;
	w->progress_notify = r->progress_notify;
	memcpy(w->uuid, key->uuid, sizeof(w->uuid));
	if (b->consumer_open)
		rc = b->consumer_open(b->ctx, &open, &consumer, &revision, &reason);
	if (rc != 0) {
		e->rpc->stats.watches--;
		etcd_watch_free(w);
		if (rc == -EAGAIN)
			etcd_stream_end_in(s, ETCD_RETRY_DELAY_NS, reason);
		else
			etcd_stream_refuse(s, reason);
		return;
	}
	consumer_register(w, consumer);
	w->last_revision = revision;
	etcd_watch_created(w, revision);
}

void etcd_consumer_close(struct etcd_watch *w, enum rp_api_consumer_end why)
{
	struct rp_etcd_service *e = w->stream->e;
	uint64_t handle = w->handle.key;

	consumer_unregister(w);
	e->backend->consumer_close(e->backend->ctx, handle, why);
}

void etcd_consumer_notify_space(struct etcd_watch *w)
{
	struct rp_etcd_service *e = w->stream->e;

	e->backend->consumer_writable(e->backend->ctx, w->handle.key);
}

void etcd_consumer_written(struct etcd_stream *s, uint64_t cookie)
{
	struct rp_etcd_service *e = s->e;
	struct rp_list *n;

	/*
	 * Responses are written in order, so every delivery before this one has been written too.
	 */
	while ((n = rp_list_pop_front(&s->unwritten))) {
		struct etcd_unwritten a = *rp_list_entry(n, struct etcd_unwritten, link);
		bool last = (uint64_t)(uintptr_t)n == cookie;

		free(rp_list_entry(n, struct etcd_unwritten, link));
		if (e->backend->consumer_written && consumer_find(e, a.consumer))
			e->backend->consumer_written(
				e->backend->ctx, a.consumer, a.message_id, a.mod_revision);
		if (last)
			return;
	}
}

/* Concatenates the pieces of a delivered value into a buffer that the caller frees. */
static uint8_t *value_join(const struct rp_delivery *d, size_t *length)
{
	uint8_t *value;
	size_t at = 0;

	*length = 0;
	for (uint32_t i = 0; i < d->value_count; i++)
		*length += d->value[i].length;
	value = malloc(*length > 0 ? *length : 1);
	RP_ASSERT(value != NULL);
	for (uint32_t i = 0; i < d->value_count; i++) {
		if (d->value[i].length > 0)
			memcpy(value + at, d->value[i].data, d->value[i].length);
		at += d->value[i].length;
	}
	return value;
}

/* The storage for a WatchResponse with one event. */
struct consumer_event {
	uint8_t key[RP_DELIVERED_KEY_BYTES_MAX];
	Mvccpb__KeyValue kv;
	Mvccpb__Event event, *events[1];
	Etcdserverpb__ResponseHeader header;
	Etcdserverpb__WatchResponse message;
};

/*
 * Builds a PUT event without a value for the key of a delivered message. Returns -EINVAL if the key
 * is too long, or if the revision is not higher than the consumer's previous revision.
 */
static int event_of(struct consumer_event *m, const struct etcd_watch *w, uint64_t message_id,
	struct rp_span message_key, int64_t mod_revision)
{
	int length = rp_route_key_delivered(
		etcd_watch_client_key(w), message_id, message_key, m->key, sizeof(m->key));

	if (length < 0 || mod_revision <= w->last_revision)
		return -EINVAL;
	mvccpb__key_value__init(&m->kv);
	m->kv.key = (ProtobufCBinaryData){.data = m->key, .len = (size_t)length};
	m->kv.mod_revision = mod_revision;
	mvccpb__event__init(&m->event);
	m->event.kv = &m->kv;
	m->events[0] = &m->event;
	m->header = rp_rpc_header(w->stream->e->rpc, mod_revision);
	etcdserverpb__watch_response__init(&m->message);
	m->message.header = &m->header;
	m->message.watch_id = etcd_watch_id(w);
	m->message.events = m->events;
	m->message.n_events = 1;
	return 0;
}

/*
 * Sends a message as a PUT event. Returns -EAGAIN if the stream has no space, and -EINVAL if the
 * revision does not increase or the key is too long.
 */
static int on_deliver(void *ctx, uint64_t consumer, const struct rp_delivery *d)
{
	struct rp_etcd_service *e = ctx;
	struct etcd_watch *w = consumer_find(e, consumer);
	struct consumer_event m;
	struct etcd_unwritten *a;
	uint8_t *value;
	size_t length;
	int status;

	if (!w)
		return -ENOENT;
	status = event_of(&m, w, d->message_id, d->key, d->revision);
	if (status != 0)
		return status;
	value = value_join(d, &length);
	m.kv.value = (ProtobufCBinaryData){.data = value, .len = length};
	m.kv.create_revision = d->revision;
	m.kv.version = d->attempt;
	a = malloc(sizeof(*a));
	RP_ASSERT(a != NULL);
	*a = (struct etcd_unwritten){
		.consumer = consumer, .message_id = d->message_id, .mod_revision = d->revision};
	rp_list_push_back(&w->stream->unwritten, &a->link);
	status = etcd_stream_try_send(w->stream, &m.message, (uint64_t)(uintptr_t)&a->link);
	free(value);
	if (status != 0) {
		rp_list_unlink(&a->link);
		free(a);
		e->rpc->stats.deliveries_no_space++;
		if (rp_list_empty(&w->link))
			rp_list_push_back(&w->stream->starved, &w->link);
		return -EAGAIN;
	}
	w->last_revision = d->revision;
	w->sent = true;
	e->rpc->stats.deliveries_sent++;
	return 0;
}

/* Sends a DELETE event for a delivered message, even if the stream is short of space. */
static int on_withdraw(void *ctx, uint64_t consumer, uint64_t message_id,
	struct rp_span message_key, int64_t mod_revision)
{
	struct rp_etcd_service *e = ctx;
	struct etcd_watch *w = consumer_find(e, consumer);
	struct consumer_event m;
	int status;

	if (!w)
		return -ENOENT;
	status = event_of(&m, w, message_id, message_key, mod_revision);
	if (status != 0)
		return status;
	m.event.type = MVCCPB__EVENT__EVENT_TYPE__DELETE;
	etcd_stream_send(w->stream, &m.message);
	w->last_revision = mod_revision;
	w->sent = true;
	e->rpc->stats.withdrawals_sent++;
	return 0;
}

/*
 * Ends a consumer that the backend has closed. etcd clients treat a cancelled watch as final. To
 * make a client reconnect, the service therefore ends the whole stream with UNAVAILABLE.
 */
static void on_end(void *ctx, uint64_t consumer, const char *reason, bool reconnect)
{
	struct etcd_watch *w = consumer_find(ctx, consumer);

	if (!w)
		return;
	if (!reconnect) {
		consumer_end(w, reason ? reason : "queue: the server closed this consumer");
		return;
	}
	consumer_mark_ended(w);
	etcd_stream_end_in(w->stream, w->stream->consumer_count > 0 ? EVICT_WAIT_NS : 0, reason);
}

static const struct rp_consumer_ops consumer_ops = {
	.deliver = on_deliver,
	.withdraw = on_withdraw,
	.end = on_end,
};
