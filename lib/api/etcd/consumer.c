/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Queue consumers that use the etcd Watch API (docs/reference/keys.md).
 *
 * A watch on the key /q/NAME/c/UUID opens a consumer of the queue NAME. Each delivered message
 * reaches the client as a PUT event, and a cancelled message as a DELETE event. These events do not
 * come from the store. Their revisions form a separate sequence for each consumer, and the store's
 * revision does not change.
 *
 * The watched key may carry the consumer's settings. A client library that resumes a watch sends
 * nothing but that key, so only such settings survive the loss of the consumer's record.
 */
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/etcd/job_json.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/escape.h>
#include <base/util/log.h>
#include <base/util/revision.h>
#include <model/record.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "silence_priv.h"
#include "watch_priv.h"

/*
 * How long a stream with an evicted consumer stays open, so that the other consumers on the stream
 * can be evicted too.
 */
#define EVICT_WAIT_NS RP_NS_PER_S
/* A response takes further deliveries up to these limits, which fit any HTTP/2 window in use. */
#define RESPONSE_EVENTS_MAX 128
#define RESPONSE_BYTES_MAX 16384
/* The time for a larger delivery is measured, because a conversion to JSON can take long. */
#define ESTIMATED_BYTES_MAX 65536
/* Beyond these sizes, a job or a chunk, or else a plain message, is encoded in slices. */
#define ONE_STEP_CONVERTED_BYTES (256u << 10)
#define ONE_STEP_COPIED_BYTES (1u << 20)
/* An upper bound for the encoding of an event, apart from its key and value. */
#define EVENT_OVERHEAD_BYTES 58
/* An upper bound for the value of a job's prev_kv, and for the rest of its encoding. */
#define WAITED_BYTES 48
/* The most consumer watches on one node. */
#define CONSUMERS_MAX 65536
/* The size of a buffer for the reason why a watch's settings are refused. */
#define REFUSAL_BYTES 512

struct etcd_consumer {
	struct rp_subscriber subscriber;
	struct etcd_watch *watch;
	struct etcd_silence silence;
	uint64_t user;	    /* If not 0, other users cannot settle this consumer's messages. */
	bool wants_prev_kv; /* The event of a job or a task has further details in its prev_kv. */
};

static const struct rp_subscriber_ops consumer_ops;
/* The only refusal of consumer_open() that passes, so that the client should reconnect. */
static const char text_shard_behind[] =
	"queue consumer: the queue's shard does not keep up with this user's new consumers; watch again later";

static struct etcd_consumer *consumer_of(struct rp_subscriber *sub)
{
	return RP_CONTAINER_OF(sub, struct etcd_consumer, subscriber);
}

/* Returns the consumer watch on this node with the queue and the UUID of `key`, or NULL. */
static struct etcd_consumer *consumer_find(
	struct rp_etcd_service *e, const struct rp_route_key *key)
{
	struct rp_subscriber *sub = rp_subscriber_find(e->backend->service, key->name, key->uuid);

	return sub && sub->ops == &consumer_ops ? consumer_of(sub) : NULL;
}

uint64_t etcd_consumer_user(struct rp_etcd_service *e, const struct rp_route_key *key)
{
	const struct etcd_consumer *k = consumer_find(e, key);

	return k ? k->user : 0;
}

/* ---- Settings in the watched key ---- */

/* Returns true if the settings in a watched key are valid. Otherwise `refusal` has the reason. */
static bool key_settings_check(struct rp_span settings, char refusal[REFUSAL_BYTES])
{
	struct rp_consumer_record none = {0}, merged;
	struct rp_record_fault fault;
	char name[64];
	int rc = rp_route_consumer_merge(&merged, &none, settings.data, settings.length, &fault);

	if (fault.reason)
		snprintf(refusal, REFUSAL_BYTES, "queue key: setting \"%s\" %s",
			rp_escape(name, sizeof(name), fault.name.data, fault.name.length),
			fault.reason);
	else if (rc != 0)
		snprintf(refusal, REFUSAL_BYTES, "queue key: the settings are longer than %d bytes",
			RP_RECORD_BYTES_MAX);
	return rc == 0;
}

static bool consumer_has_record(const struct rp_etcd_service *e, const struct rp_route_key *key)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_canonical(key, bytes, sizeof(bytes));
	struct rp_kv_record stored;
	bool is_stored = rp_kv_record_get(
		rp_rpc_queue_store(e->rpc), (struct rp_span){bytes, (size_t)length}, &stored);

	return is_stored && !stored.deleted;
}

/*
 * The write of a watch's settings. The backend refuses a write or applies it to this node's store
 * at once, but reports a success only when the peers have the record. The watch does not wait for
 * that report, so the last of the two owners frees the struct.
 */
struct settings_write {
	unsigned owners;
	int status;
	char refusal[REFUSAL_BYTES];
};

static void settings_write_release(struct settings_write *write)
{
	write->owners--;
	if (write->owners == 0)
		free(write);
}

static void on_settings_written(
	void *ctx, int status, const char *message, const struct rp_kv_result *result)
{
	struct settings_write *write = ctx;

	write->status = status;
	if (status != RP_GRPC_OK)
		snprintf(write->refusal, sizeof(write->refusal), "%s", message);
	settings_write_release(write);
}

/*
 * Gives a consumer without a record the settings in its watched key, as a put would. Returns false
 * if the consumer is still without a record. `refusal` then has the reason.
 */
static bool key_settings_apply(
	struct etcd_stream *s, const struct rp_route_key *key, char refusal[REFUSAL_BYTES])
{
	const struct rp_api_backend *b = s->e->backend;
	struct rp_api_caller caller = rp_auth_identify(s->e->auth, s->call);
	struct settings_write *write;

	if (consumer_has_record(s->e, key))
		return true;
	write = rp_zalloc(sizeof(*write));
	write->owners = 2;
	b->record_write(b->ctx, key, key->settings, /* lease= */ 0, /* prev_kv= */ false, &caller,
		on_settings_written, write);
	/* The store itself refuses a write only during an alarm, and reports that later. */
	snprintf(refusal, REFUSAL_BYTES, "queue consumer: cannot store the settings: %.400s",
		write->status != RP_GRPC_OK ? write->refusal : "see `etcdctl alarm list`");
	settings_write_release(write);
	return consumer_has_record(s->e, key);
}

/* ---- Opening and closing ---- */

void etcd_consumer_close(struct etcd_watch *w, enum rp_queue_close how)
{
	etcd_silence_close(&w->consumer->silence);
	rp_subscriber_close(&w->consumer->subscriber, how);
	free(w->consumer);
	w->consumer = NULL;
	rp_list_unlink(&w->link);
	w->stream->consumer_count--;
	w->stream->e->rpc->stats.consumers--;
}

static void consumer_mark_ended(struct etcd_watch *w, enum rp_queue_close how)
{
	etcd_consumer_close(w, how);
	w->kind = ETCD_WATCH_ENDED;
	etcd_watch_count(w);
	w->stream->e->rpc->stats.watches--;
}

/* Cancels a consumer's watch. The watch id stays in use until the client cancels the watch too. */
static void consumer_end(struct etcd_watch *w, const char *reason)
{
	etcd_watch_end(w, reason, 0);
	consumer_mark_ended(w, RP_QUEUE_CLOSE_LOST);
}

/*
 * Makes the client of a consumer reconnect. etcd clients treat a cancelled watch as final, so the
 * whole stream ends with UNAVAILABLE.
 */
static void consumer_evict(struct etcd_watch *w, const char *reason)
{
	consumer_mark_ended(w, RP_QUEUE_CLOSE_LOST);
	etcd_stream_end_in(w->stream, w->stream->consumer_count > 0 ? EVICT_WAIT_NS : 0, reason);
}

void etcd_consumer_remove(struct rp_etcd_service *e, const struct rp_route_key *key)
{
	struct etcd_consumer *k = consumer_find(e, key);
	struct etcd_watch *w;

	if (!k)
		return;
	w = k->watch;
	etcd_watch_end(w, rp_queue_end_text(RP_QUEUE_END_REMOVED), 0);
	consumer_mark_ended(w, RP_QUEUE_CLOSE_REMOVED);
}

static bool filters_puts(const Etcdserverpb__WatchCreateRequest *r)
{
	for (size_t i = 0; i < r->n_filters; i++)
		if ((int)r->filters[i] == ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NOPUT)
			return true;
	return false;
}

/* Returns the reason why the node takes no consumer at present, or NULL. */
static const char *temporary_refusal(const struct rp_api_backend *b)
{
	if (b->draining && b->draining(b->ctx))
		return rp_queue_end_text(RP_QUEUE_END_DRAINING);
	/* Before the first sync, a new record would overwrite the settings that peers have kept. */
	return b->synced && !b->synced(b->ctx) ? RP_API_TEXT_NOT_READY : NULL;
}

/* Opens the consumer of a new watch. Returns NULL, or the reason for a refusal. */
static const char *consumer_open(struct etcd_watch *w, const struct rp_route_key *key,
	const Etcdserverpb__WatchCreateRequest *r)
{
	const int64_t start_revision = r->start_revision;
	struct rp_etcd_service *e = w->stream->e;
	struct rp_grpc_call *call = w->stream->call;
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	struct rp_queue_subscription request = {
		.client =
			rp_client_info_of(rp_http_conn_peer(rp_grpc_call_conn(call)), caller.user)};
	struct etcd_consumer *k = malloc(sizeof(*k));
	int rc;

	RP_ASSERT(k != NULL);
	*k = (struct etcd_consumer){.subscriber = {.ops = &consumer_ops,
					    .name = {w->bytes, w->name_length},
					    .next_event = (uint64_t)RP_MAX(start_revision, 0),
					    .collects = true},
		.watch = w,
		.user = rp_auth_user_hash(&caller),
		.wants_prev_kv = r->prev_kv};
	memcpy(k->subscriber.uuid, key->uuid, RP_UUID_BYTES);
	etcd_silence_open(e, &k->silence, &k->subscriber, rp_grpc_call_conn(call));
	w->kind = ETCD_WATCH_CONSUMER;
	w->consumer = k;
	w->stream->consumer_count++;
	if (++e->rpc->stats.consumers > CONSUMERS_MAX)
		return "queue consumer: too many consumers on this node";
	if (start_revision > RP_REVISION_START_MAX)
		return "queue consumer: the start revision is too high; use 0, or the last event's mod_revision plus one";
	rc = rp_subscriber_open(e->backend->service, &k->subscriber, &request);
	if (rc == -EAGAIN)
		return text_shard_behind;
	if (rc != 0)
		return "queue consumer: the queue is the private inbox of a requester; use another name";
	return NULL;
}

void etcd_consumer_create(struct etcd_stream *s, const Etcdserverpb__WatchCreateRequest *r,
	int64_t id, const struct rp_route_key *key)
{
	struct etcd_consumer *previous = consumer_find(s->e, key);
	bool has_settings = key->settings.length > 0;
	char refusal[REFUSAL_BYTES];
	struct etcd_watch *w;
	const char *reason;

	if (has_settings && !key_settings_check(key->settings, refusal)) {
		etcd_stream_refuse(s, refusal);
		return;
	}
	if (filters_puts(r)) {
		etcd_stream_refuse(s, "queue: a consumer's watch cannot use the NOPUT filter");
		return;
	}
	if (previous)
		consumer_end(previous->watch, "queue: another watch has taken over this consumer");
	if ((reason = temporary_refusal(s->e->backend))) {
		etcd_stream_end_in(s, ETCD_RETRY_DELAY_NS, reason);
		return;
	}
	if (has_settings && !key_settings_apply(s, key, refusal)) {
		etcd_stream_refuse(s, refusal);
		return;
	}
	w = etcd_watch_new(s, id, key->name, key->consumer);
	if ((reason = consumer_open(w, key, r))) {
		consumer_mark_ended(w, RP_QUEUE_CLOSE_LOST);
		etcd_watch_free(w);
		if (reason == text_shard_behind)
			etcd_stream_end_in(s, ETCD_RETRY_DELAY_NS, reason);
		else
			etcd_stream_refuse(s, reason);
		return;
	}
	w->progress_notify = r->progress_notify;
	w->last_revision = RP_MAX(r->start_revision - 1, 0);
	etcd_watch_created(w, etcd_watch_revision(w));
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	struct etcd_watch *w = consumer_of(sub)->watch;

	if (reason >= RP_QUEUE_END_DRAINING)
		consumer_evict(w, rp_queue_end_text(reason));
	else if (reason == RP_QUEUE_END_REPLACED)
		consumer_end(w, "queue consumer: replaced by a later watch of the same uuid");
	else
		consumer_end(w, rp_queue_end_text(reason));
}

/* ---- Events ---- */

void etcd_consumer_notify_space(struct etcd_watch *w)
{
	rp_subscriber_writable(&w->consumer->subscriber);
}

void etcd_consumer_written(struct etcd_stream *s, uint64_t cookie)
{
	struct rp_list *n;

	/*
	 * Responses are written in order, so every delivery before this one has been written too.
	 */
	for (bool last = false; !last && (n = rp_list_pop_front(&s->unwritten));) {
		struct etcd_unwritten *a = rp_list_entry(n, struct etcd_unwritten, link);
		struct rp_hmap_node *found = rp_hmap_find(&s->watches, (uint64_t)a->watch_id);
		struct etcd_consumer *k =
			found ? RP_CONTAINER_OF(found, struct etcd_watch, node)->consumer : NULL;

		last = (uint64_t)(uintptr_t)n == cookie;
		if (k && k->subscriber.by_handle.key == a->handle)
			rp_subscriber_written(&k->subscriber, (uint64_t)a->mod_revision);
		free(a);
	}
}

/* The prev_kv of the event of a job or a task. `text` has the value for a job. */
struct waited {
	Mvccpb__KeyValue kv;
	char text[WAITED_BYTES];
};

/* The storage for a WatchResponse with the events of a consumer. */
struct consumer_response {
	uint8_t keys[RESPONSE_BYTES_MAX + RP_DELIVERED_KEY_BYTES_MAX];
	size_t keys_length;
	Mvccpb__KeyValue kvs[RESPONSE_EVENTS_MAX];
	Mvccpb__Event events[RESPONSE_EVENTS_MAX], *pointers[RESPONSE_EVENTS_MAX];
	struct waited waited[RESPONSE_EVENTS_MAX];
	void *blocks[RESPONSE_EVENTS_MAX]; /* The JSON of jobs, chunks and tasks. */
	size_t block_count;
	/*
	 * If not 0, the response has one event, whose value is produced in slices and may take this
	 * much memory. `sliced_value` then stands for the value.
	 */
	size_t sliced_bytes;
	struct rp_value sliced_value;
	Etcdserverpb__ResponseHeader header;
	Etcdserverpb__WatchResponse message;
};

static void response_init(struct consumer_response *r, const struct etcd_watch *w)
{
	r->keys_length = r->block_count = r->sliced_bytes = 0;
	r->header = rp_rpc_header(w->stream->e->rpc, w->last_revision);
	etcdserverpb__watch_response__init(&r->message);
	r->message.header = &r->header;
	r->message.watch_id = etcd_watch_id(w);
	r->message.events = r->pointers;
}

/*
 * Adds a PUT event without a value for the key of a delivered message. Returns NULL if the key is
 * too long, or if the revision is not higher than the consumer's previous revision.
 */
static Mvccpb__Event *response_add(struct consumer_response *r, const struct etcd_watch *w,
	uint64_t message_id, struct rp_span message_key, int64_t revision)
{
	uint8_t *key = r->keys + r->keys_length;
	int length = rp_route_key_delivered(
		etcd_watch_client_key(w), message_id, message_key, key, RP_DELIVERED_KEY_BYTES_MAX);
	size_t i = r->message.n_events;

	if (length < 0 || revision <= r->header.revision)
		return NULL;
	r->keys_length += (size_t)length;
	r->header.revision = revision;
	mvccpb__key_value__init(&r->kvs[i]);
	r->kvs[i].key = (ProtobufCBinaryData){.data = key, .len = (size_t)length};
	r->kvs[i].mod_revision = revision;
	mvccpb__event__init(&r->events[i]);
	r->events[i].kv = &r->kvs[i];
	return r->pointers[r->message.n_events++] = &r->events[i];
}

/* Gives the last event of a response a prev_kv, which borrows its value. */
static void response_add_prev_kv(struct consumer_response *r, struct rp_span value)
{
	size_t last = r->message.n_events - 1;
	Mvccpb__KeyValue *kv = &r->waited[last].kv;

	mvccpb__key_value__init(kv);
	kv->value = rp_rpc_bytes(value);
	r->events[last].prev_kv = kv;
}

/* Gives the last event of a response a prev_kv with the waiting time of its job. */
static void response_add_waited(struct consumer_response *r, uint64_t age_ns)
{
	struct waited *waited = &r->waited[r->message.n_events - 1];

	snprintf(waited->text, sizeof(waited->text), "{\"waited_ms\":%" PRIu64 "}",
		(uint64_t)(age_ns / RP_NS_PER_MS));
	response_add_prev_kv(r, rp_span_of(waited->text));
}

/*
 * Returns the value of the prev_kv for the first message of a delivery, or an empty span unless the
 * message is a task. The value takes the message's block, because a task needs no other JSON.
 */
static struct rp_span response_describe_task(
	struct consumer_response *r, const struct rp_queue_delivery *d)
{
	struct rp_message m = rp_message_read(d->batch.data);
	struct rp_span text = {0};
	struct rp_fields fields;

	if (!d->job_id && rp_flags_have_task(m.flags) && rp_fields_read(&fields, &m))
		r->blocks[r->block_count - 1] = rp_task_delivery_to_json(&text, &fields, d->age_ns);
	return text;
}

/*
 * Adds as many messages as fit. Returns false if a revision does not increase or a key is too long.
 */
static bool response_fill(struct consumer_response *r, const struct etcd_watch *w,
	const struct rp_queue_delivery *deliveries, uint32_t count)
{
	size_t bytes = 0;

	for (uint32_t i = 0; i < count; i++) {
		for (struct rp_queue_delivery d = deliveries[i]; d.count > 0;
			rp_delivery_skip(&d, 1)) {
			struct rp_message m = rp_message_read(d.batch.data);
			struct rp_span task = {0};
			struct rp_value value;
			void *block = NULL;
			Mvccpb__Event *event;
			uint64_t job_id;
			bool has_waited;

			/* The first test saves the conversion of a large job that cannot fit. */
			if (bytes > 0 && (m.value.length > RESPONSE_BYTES_MAX ||
						 r->block_count == RESPONSE_EVENTS_MAX))
				return true;
			value = rp_delivery_value(&m.key, &job_id, &d);
			if (r->sliced_bytes > 0) {
				r->sliced_value = value;
				m.value = (struct rp_span){0};
			} else {
				block = rp_value_finish(&m.value, &value);
			}
			r->blocks[r->block_count++] = block;
			has_waited = job_id != 0 && w->consumer->wants_prev_kv;
			if (job_id == 0 && w->consumer->wants_prev_kv)
				task = response_describe_task(r, &d);
			bytes += m.value.length + task.length + EVENT_OVERHEAD_BYTES +
				 (has_waited || task.length > 0 ? WAITED_BYTES : 0);
			if (r->message.n_events > 0 && bytes + r->keys_length > RESPONSE_BYTES_MAX)
				return true;
			event = response_add(r, w, d.first_id, m.key, (int64_t)d.first_event);
			if (!event)
				return false;
			event->kv->value = rp_rpc_bytes(m.value);
			event->kv->create_revision = (int64_t)d.first_event;
			event->kv->version = d.deliveries;
			event->kv->lease = (int64_t)job_id;
			if (has_waited)
				response_add_waited(r, d.age_ns);
			else if (task.length > 0)
				response_add_prev_kv(r, task);
			if (bytes > RESPONSE_BYTES_MAX || r->sliced_bytes > 0)
				return true;
		}
	}
	return true;
}

static void consumer_starve(struct etcd_watch *w)
{
	w->stream->e->rpc->stats.deliveries_no_space++;
	if (rp_list_empty(&w->link))
		rp_list_push_back(&w->stream->starved, &w->link);
}

/*
 * Sends a response with PUT events if the stream has space, and returns the number of events sent.
 * `buffer` contains the value of a sliced response.
 */
static uint32_t response_try_send(
	const struct consumer_response *r, struct etcd_watch *w, struct rp_buffer *buffer)
{
	struct etcd_unwritten *a = malloc(sizeof(*a));
	uint64_t cookie;

	RP_ASSERT(a != NULL);
	*a = (struct etcd_unwritten){.watch_id = etcd_watch_id(w),
		.handle = w->consumer->subscriber.by_handle.key,
		.mod_revision = r->header.revision};
	rp_list_push_back(&w->stream->unwritten, &a->link);
	cookie = (uint64_t)(uintptr_t)&a->link;
	if (r->sliced_bytes > 0) {
		etcd_stream_send_value(w->stream, &r->message, r->sliced_value,
			rp_buffer_get(buffer), r->sliced_bytes, cookie);
	} else if (etcd_stream_try_send(w->stream, &r->message, cookie) != 0) {
		rp_list_unlink(&a->link);
		free(a);
		consumer_starve(w);
		return 0;
	}
	w->last_revision = r->header.revision;
	w->sent = true;
	return (uint32_t)r->message.n_events;
}

/* Returns the memory for encoding the first message of a delivery in slices, or 0 for one step. */
static size_t sliced_bytes_of(const struct rp_queue_delivery *d)
{
	struct rp_message m = rp_message_read(d->batch.data);
	bool is_converted = d->job_id != 0 || (m.flags & RP_MESSAGE_JOB);

	/* Escaping can double the size of a body. */
	if (is_converted)
		return m.value.length > ONE_STEP_CONVERTED_BYTES ? 2 * m.value.length : 0;
	return m.value.length > ONE_STEP_COPIED_BYTES ? m.value.length : 0;
}

/* The arguments and the result of on_deliver(). */
struct delivery_step {
	struct etcd_watch *watch;
	const struct rp_queue_delivery *deliveries;
	uint32_t count, taken;
	size_t sliced_bytes;
};

static void deliver(void *ctx)
{
	struct delivery_step *step = ctx;
	struct rp_queue_delivery first = step->deliveries[0];
	struct etcd_watch *w = step->watch;
	struct rp_buffer *buffer = NULL;
	struct consumer_response r;
	bool is_valid;

	response_init(&r, w);
	r.sliced_bytes = step->sliced_bytes;
	if (r.sliced_bytes > 0) {
		buffer = rp_buffer_share(NULL, first.buffer, &first.batch);
		is_valid = response_fill(&r, w, &first, 1);
	} else {
		is_valid = response_fill(&r, w, step->deliveries, step->count);
	}
	if (is_valid) {
		step->taken = response_try_send(&r, w, buffer);
	} else {
		/* A reconnect restarts the revisions from a value that both sides agree on. */
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"queue \"%.*s\": closing a consumer that cannot receive a message, because the revision does not increase or the key is too long",
			(int)w->name_length, (const char *)w->bytes);
		consumer_evict(
			w, "queue consumer: a message could not be delivered; connect again");
	}
	while (r.block_count > 0)
		free(r.blocks[--r.block_count]);
	rp_buffer_put(buffer);
}

static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *deliveries, uint32_t count)
{
	struct delivery_step step = {.watch = consumer_of(sub)->watch,
		.deliveries = deliveries,
		.count = count,
		.sliced_bytes = sliced_bytes_of(deliveries)};
	struct etcd_stream *s = step.watch->stream;

	if (!etcd_stream_is_writable(s))
		consumer_starve(step.watch);
	else if (step.sliced_bytes > 0 && !rp_grpc_call_fits(s->call, step.sliced_bytes))
		consumer_starve(step.watch);
	else if (deliveries->batch.length > ESTIMATED_BYTES_MAX)
		rp_http_work_now(rp_grpc_call_conn(s->call), deliver, &step);
	else
		deliver(&step);
	return step.taken;
}

/*
 * Sends a DELETE event for a revocation, or a progress notification for another notice. Both are
 * sent even if the stream is short of space.
 */
static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct etcd_watch *w = consumer_of(sub)->watch;
	struct consumer_response r;

	response_init(&r, w);
	if (notice->kind != RP_NOTICE_REVOCATION)
		r.header.revision = rp_revision_of_progress((int64_t)notice->event);
	else if (response_add(&r, w, notice->id, notice->key, (int64_t)notice->event))
		r.events[0].type = MVCCPB__EVENT__EVENT_TYPE__DELETE;
	else
		return true;
	etcd_stream_send(w->stream, &r.message);
	w->last_revision = (int64_t)notice->event;
	w->sent = true;
	return true;
}

static const struct rp_subscriber_ops consumer_ops = {
	.deliver = on_deliver,
	.notify = on_notice,
	.ended = on_ended,
};
