/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Implements the local client; see local_client.h.
 *
 * Each operation becomes a struct client_call that owns copies of its arguments. A finished call
 * moves to a list, and a task invokes its callback. A callback therefore never runs inside the
 * function that started the operation.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <base/util/assert.h>
#include <node/control/control_priv.h>
#include <node/control/local_client.h>
#include <node/control/queue_api.h>
#include <kv/mvcc/watch.h>
#include <model/key.h>
#include <connector/clickhouse/clickhouse.h>

#define RETRY_NS (1 * RP_NS_PER_MS)
/**
 * The most events that wait for one watch's callback. Beyond that, the store keeps the events until
 * the watch resumes.
 */
#define WATCH_PENDING_MAX 1024

/** An operation in progress. The copies of its arguments follow in `bytes`. */
struct client_call {
	struct rp_list node; /**< in the client's list `calls` or `finished` */
	/** in the client's list `waiting` while the shard's ring is full */
	struct rp_list waiting;
	struct rp_control *ctl;
	rp_control_done_fn done; /**< may be NULL */
	void *ctx;
	int status;
	int64_t result;
	char message[200];
	struct rp_kv_op kv_op;
	struct rp_kv_txn txn;
	struct rp_request op, *batch; /**< `batch` points to `op`, or to an array in `bytes`. */
	uint8_t bytes[];
};

struct rp_control_consumer {
	struct rp_list node; /**< in the client's list `all_consumers` */
	struct rp_hmap_node by_handle;
	struct rp_control *ctl;
	struct rp_control_consumer_ops ops;
	void *ctx;
	uint32_t hash;
	uint8_t uuid[RP_UUID_BYTES];
	size_t name_length;
	uint8_t name[RP_NAME_BYTES_MAX];
};

struct watch_event {
	struct rp_list node;
	struct rp_kv_version *version;
};

struct rp_control_watch {
	struct rp_list node; /**< in the client's list `watches` */
	struct rp_control *ctl;
	struct rp_kv *kv;
	struct rp_kv_watcher *watcher; /**< NULL after a compaction has ended the watch */
	struct rp_control_watch_ops ops;
	void *ctx;
	struct rp_list pending; /**< struct watch_event */
	uint32_t pending_count;
	int64_t compacted; /**< if not 0, the watch ends after its pending events */
	bool starved;	   /**< the store is holding back events until the watch resumes */
	struct rp_loop_task task;
};

static void *alloc(size_t size)
{
	void *p = calloc(1, size);

	RP_ASSERT(p != NULL);
	return p;
}

/* ---- completion ---- */

static void finish(struct client_call *x, int status, const char *message, int64_t result)
{
	struct control_local_client *e = &x->ctl->client;

	x->status = status;
	x->result = result;
	snprintf(x->message, sizeof(x->message), "%s", message);
	rp_list_unlink(&x->node);
	rp_list_push_back(&e->finished, &x->node);
	rp_loop_task_post(x->ctl->loop, &e->task);
}

static void on_finished(void *ctx)
{
	struct control_local_client *e = ctx;
	struct rp_list batch, *n;

	/* Calls that these callbacks start will complete in a later run of this task. */
	rp_list_init(&batch);
	rp_list_splice_back(&batch, &e->finished);
	while ((n = rp_list_pop_front(&batch))) {
		struct client_call *x = rp_list_entry(n, struct client_call, node);

		if (x->done)
			x->done(x->ctx, x->status, x->message, x->result);
		free(x);
	}
}

static struct client_call *call_new(
	struct rp_control *ctl, size_t bytes, rp_control_done_fn done, void *ctx)
{
	struct client_call *x = alloc(sizeof(*x) + bytes);

	x->ctl = ctl;
	x->batch = &x->op;
	x->done = done;
	x->ctx = ctx;
	rp_list_init(&x->waiting);
	rp_list_push_back(&ctl->client.calls, &x->node);
	return x;
}

static struct rp_span copy(uint8_t **at, struct rp_span s)
{
	struct rp_span out = {*at, s.length};

	if (s.length > 0)
		memcpy(*at, s.data, s.length);
	*at += s.length;
	return out;
}

/* ---- keys ---- */

static void on_written(
	void *ctx, int grpc_status, const char *message, const struct rp_kv_result *r)
{
	struct client_call *x = ctx;

	if (grpc_status != RP_GRPC_OK)
		finish(x, grpc_status, message, 0);
	else if (r->error != RP_KV_OK)
		finish(x, RP_GRPC_FAILED_PRECONDITION, rp_kv_error_text(r->error), 0);
	else if (x->kv_op.type == RP_KV_OP_DELETE)
		finish(x, RP_GRPC_OK, "", r->txn.op_count ? r->txn.ops[0].del.deleted : 0);
	else
		finish(x, RP_GRPC_OK, "", r->revision);
}

/*
 * Validates the key of a put or a delete, and submits the write. Queue records go to the registry,
 * and other keys go to the store.
 */
static void write_key(struct client_call *x)
{
	struct rp_control *ctl = x->ctl;
	struct rp_span key = x->kv_op.type == RP_KV_OP_PUT ? x->kv_op.put.key : x->kv_op.del.key;
	struct rp_route_key k;
	enum rp_kv_error error;

	rp_route_key_parse(&k, key.data, key.length);
	if (k.kind == RP_KEY_INVALID || k.kind == RP_KEY_SINK || rp_route_key_is_traffic(&k)) {
		finish(x, RP_GRPC_INVALID_ARGUMENT,
			k.kind == RP_KEY_SINK
				? rp_key_reason_text(RP_KEY_REASON_CLICKHOUSE_CONSUMER)
			: k.kind == RP_KEY_INVALID
				? rp_key_reason_text(k.reason)
				: "queue key: this key names a message; send and ack messages with the queue functions",
			0);
		return;
	}
	if (control_key_is_reserved(key)) {
		finish(x, RP_GRPC_PERMISSION_DENIED, CONTROL_TEXT_RESERVED, 0);
		return;
	}
	if (rp_route_key_is_registry(&k)) {
		ctl->etcd_backend.ops.record_write(ctl, &k,
			x->kv_op.type == RP_KV_OP_PUT ? x->kv_op.put.value : (struct rp_span){0}, 0,
			false, NULL, on_written, x);
		return;
	}
	x->txn = (struct rp_kv_txn){
		.success = &x->kv_op, .success_count = 1, .single = true, .unchecked = true};
	error = rp_kv_txn_check(&x->txn, 1);
	if (error != RP_KV_OK)
		finish(x, RP_GRPC_INVALID_ARGUMENT, rp_kv_error_text(error), 0);
	else
		ctl->etcd_backend.ops.propose(ctl, &x->txn, on_written, x);
}

void rp_control_put(struct rp_control *ctl, struct rp_span key, struct rp_span value,
	rp_control_done_fn done, void *ctx)
{
	struct client_call *x = call_new(ctl, key.length + value.length, done, ctx);
	uint8_t *at = x->bytes;

	x->kv_op.type = RP_KV_OP_PUT;
	x->kv_op.put.key = copy(&at, key);
	x->kv_op.put.value = copy(&at, value);
	write_key(x);
}

void rp_control_delete(
	struct rp_control *ctl, struct rp_span key, rp_control_done_fn done, void *ctx)
{
	struct client_call *x = call_new(ctl, key.length, done, ctx);
	uint8_t *at = x->bytes;

	x->kv_op.type = RP_KV_OP_DELETE;
	x->kv_op.del.key = copy(&at, key);
	write_key(x);
}

ssize_t rp_control_range(struct rp_control *ctl, struct rp_span key, struct rp_span end,
	int64_t limit, bool (*fn)(void *ctx, const struct rp_kv_version *v), void *ctx)
{
	struct rp_kv_range range = {.key = key, .end = end, .limit = limit};
	struct rp_kv_range_result r;
	size_t n = 0;
	bool more = true;

	if (control_dividing_prefix(ctl, key, end))
		return -EINVAL;
	if (rp_kv_range(control_store(ctl, key, end), &range, &r) != RP_KV_OK)
		return 0;
	while (more && n < r.item_count)
		more = fn(ctx, r.items[n++]);
	rp_kv_range_result_clear(&r);
	return (ssize_t)n;
}

/* ---- watches ---- */

static void event_free(struct watch_event *v)
{
	rp_kv_version_unref(v->version);
	free(v);
}

static void watch_free(struct rp_control_watch *w)
{
	struct rp_list *n;

	rp_kv_watcher_cancel(w->watcher);
	rp_loop_task_cancel(&w->task);
	while ((n = rp_list_pop_front(&w->pending)))
		event_free(rp_list_entry(n, struct watch_event, node));
	rp_list_unlink(&w->node);
	free(w);
}

/* Delivers one event in each run of the task, because the callback may free the watch. */
static void on_watch_task(void *ctx)
{
	struct rp_control_watch *w = ctx;
	struct rp_list *n = rp_list_pop_front(&w->pending);
	struct rp_control_watch_ops ops = w->ops;
	void *user = w->ctx;

	if (n) {
		struct watch_event *v = rp_list_entry(n, struct watch_event, node);

		w->pending_count--;
		if (w->starved && w->pending_count < WATCH_PENDING_MAX / 2) {
			w->starved = false;
			rp_kv_watcher_resume(w->watcher);
			control_kick(w->ctl);
		}
		if (w->pending_count > 0 || w->compacted)
			rp_loop_task_post(w->ctl->loop, &w->task);
		ops.event(user, v->version);
		event_free(v);
		return;
	}
	if (w->compacted) {
		int64_t compacted = w->compacted;

		watch_free(w);
		if (ops.end)
			ops.end(user, compacted);
	}
}

static bool on_events(void *ctx, struct rp_kv_watcher *watcher, int64_t revision,
	const struct rp_kv_event *events, uint32_t count)
{
	struct rp_control_watch *w = ctx;

	if (w->pending_count >= WATCH_PENDING_MAX) {
		w->starved = true;
		return false;
	}
	for (uint32_t i = 0; i < count; i++) {
		struct watch_event *v = alloc(sizeof(*v));

		/* Take a reference, so that the version outlives a compaction. */
		v->version = rp_kv_version_ref((struct rp_kv_version *)events[i].kv);
		rp_list_push_back(&w->pending, &v->node);
		w->pending_count++;
	}
	rp_loop_task_post(w->ctl->loop, &w->task);
	return true;
}

static void on_compacted(void *ctx, struct rp_kv_watcher *watcher, int64_t compacted_revision)
{
	struct rp_control_watch *w = ctx;

	w->watcher = NULL;
	w->compacted = compacted_revision;
	rp_loop_task_post(w->ctl->loop, &w->task);
}

struct rp_control_watch *rp_control_watch(struct rp_control *ctl, struct rp_span key,
	struct rp_span end, int64_t start_revision, const struct rp_control_watch_ops *ops,
	void *ctx)
{
	static const struct rp_kv_watch_ops kv_ops = {
		.on_events = on_events, .on_compacted = on_compacted};
	struct rp_control_watch *w = alloc(sizeof(*w));
	struct rp_kv_watch_options o = {
		.key = key, .end = end, .start_revision = start_revision, .ops = &kv_ops, .ctx = w};

	w->ctl = ctl;
	w->ops = *ops;
	w->ctx = ctx;
	rp_list_init(&w->pending);
	rp_loop_task_setup(&w->task, on_watch_task, w);
	rp_list_push_back(&ctl->client.watches, &w->node);
	w->kv = control_store(ctl, key, end);
	if (!control_dividing_prefix(ctl, key, end))
		w->watcher = rp_kv_watch(w->kv, &o);
	if (w->watcher) {
		control_kick(ctl);
		return w;
	}
	watch_free(w);
	return NULL;
}

/* Ends the watches whose keys a change of local_prefix or zone_prefix has moved. */
static void client_reload(struct rp_control *ctl, const struct rp_conf *next)
{
	struct rp_list *n;

	rp_list_foreach (n, &ctl->client.watches) {
		struct rp_control_watch *w = rp_list_entry(n, struct rp_control_watch, node);
		struct rp_span key, end;

		if (!w->watcher)
			continue;
		rp_kv_watcher_range(w->watcher, &key, &end);
		if (w->kv == control_store(ctl, key, end) &&
			!control_dividing_prefix(ctl, key, end))
			continue;
		rp_kv_watcher_cancel(w->watcher);
		w->starved = false;
		on_compacted(w, NULL, rp_kv_revision(w->kv));
	}
}

void rp_control_unwatch(struct rp_control_watch *w)
{
	if (w)
		watch_free(w);
}

/* ---- queues: operations ---- */

static void on_result(void *ctx, const struct rp_result *result)
{
	struct client_call *x = ctx;
	struct control_local_client *e = &x->ctl->client;

	/* The shard is making progress, so its ring may have space for the waiting calls. */
	if (!rp_list_empty(&e->waiting))
		rp_loop_task_post(x->ctl->loop, &e->again);
	finish(x, rp_rpc_queue_status_code(result->status),
		result->status == RP_Q_OK ? "" : rp_qstatus_text(result->status), result->deleted);
}

static void op_start(struct client_call *x)
{
	struct rp_control *ctl = x->ctl;
	struct control_local_client *e = &ctl->client;

	if (!control_is_ready(ctl)) {
		finish(x, RP_GRPC_UNAVAILABLE, CONTROL_TEXT_NOT_READY, 0);
		return;
	}
	x->batch->done = on_result;
	x->batch->ctx = x;
	if (control_queue_submit(ctl, x->batch) == 0)
		return;
	rp_list_push_back(&e->waiting, &x->waiting);
	if (!rp_loop_timer_armed(&e->retry))
		rp_loop_timer_in(ctl->loop, &e->retry, RETRY_NS);
}

static void on_retry(void *ctx)
{
	struct control_local_client *e = ctx;
	struct rp_list batch, *n;

	rp_list_init(&batch);
	rp_list_splice_back(&batch, &e->waiting);
	/*
	 * Retry in order. Once one call finds its ring full, the remaining calls keep waiting
	 * behind that call.
	 */
	while (rp_list_empty(&e->waiting) && (n = rp_list_pop_front(&batch)))
		op_start(rp_list_entry(n, struct client_call, waiting));
	rp_list_splice_back(&e->waiting, &batch);
}

void rp_control_send(struct rp_control *ctl, struct rp_span queue, struct rp_span key,
	struct rp_span value, rp_control_done_fn done, void *ctx)
{
	struct client_call *x = call_new(ctl, queue.length + key.length + value.length, done, ctx);
	uint8_t *at = x->bytes;

	x->op = (struct rp_request){
		.type = RP_REQUEST_PUT,
		.hash = rp_queue_hash(queue.data, queue.length),
		.name = copy(&at, queue),
		.key = copy(&at, key),
		.value = copy(&at, value),
	};
	if (!rp_queue_name_is_valid(queue))
		finish(x, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the queue name must have 1 to 255 bytes and no slash or zero byte",
			0);
	else if (key.length == 0 || key.length > RP_MESSAGE_KEY_BYTES_MAX ||
		 memchr(key.data, '/', key.length))
		finish(x, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the message key must have 1 to 255 bytes and no slash", 0);
	else if (value.length > rp_conf_message_bytes(ctl->conf))
		finish(x, RP_GRPC_INVALID_ARGUMENT, rp_qstatus_text(RP_Q_TOO_LARGE), 0);
	else
		op_start(x);
}

/* ---- queues: consumers ---- */

static struct rp_control_consumer *consumer_find(struct rp_control *ctl, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&ctl->client.consumers, handle);

	return n ? RP_CONTAINER_OF(n, struct rp_control_consumer, by_handle) : NULL;
}

static void consumer_free(struct rp_control_consumer *k)
{
	rp_hmap_remove(&k->ctl->client.consumers, &k->by_handle);
	rp_list_unlink(&k->node);
	free(k);
}

static int on_deliver(void *ctx, uint64_t id, const struct rp_delivery *d, uint32_t count)
{
	struct rp_control *ctl = ctx;
	struct rp_control_consumer *k = consumer_find(ctl, id);

	if (!k)
		return -ENOENT;
	rp_broker_consumer_written(ctl->broker, id, d[count - 1].revision);
	/* The callback may close the consumer. */
	for (uint32_t i = 0; i < count && (k = consumer_find(ctl, id)); i++)
		k->ops.message(k->ctx, &(struct rp_control_message){.message_id = d[i].message_id,
					       .key = d[i].key,
					       .value = d[i].value,
					       .attempt = d[i].attempt,
					       .revision = d[i].revision});
	return (int)count;
}

static int on_withdraw(
	void *ctx, uint64_t id, uint64_t message_id, struct rp_span key, int64_t revision)
{
	struct rp_control_consumer *k = consumer_find(ctx, id);

	if (k && message_id != 0 && k->ops.withdrawn)
		k->ops.withdrawn(k->ctx, message_id);
	return 0;
}

static void on_end(void *ctx, uint64_t id, const char *reason, bool reconnect)
{
	struct rp_control_consumer *k = consumer_find(ctx, id);
	struct rp_control_consumer_ops ops;
	void *user;

	if (!k)
		return;
	ops = k->ops;
	user = k->ctx;
	consumer_free(k);
	if (ops.end)
		ops.end(user, reason);
}

/* Opens the consumer in the broker, and registers it under its new id. Returns 0 or -errno. */
static int consumer_open(struct rp_control_consumer *k, int64_t start_revision)
{
	static const struct rp_consumer_ops ops = {
		.deliver = on_deliver, .withdraw = on_withdraw, .end = on_end};
	struct rp_control *ctl = k->ctl;
	struct rp_consumer_params params = {
		.name = {k->name, k->name_length},
		.hash = k->hash,
		.start_revision = start_revision,
		.client = {.address = "internal"},
		.ops = &ops,
		.ctx = ctl,
	};
	uint64_t id;
	int rc;

	memcpy(params.uuid, k->uuid, sizeof(params.uuid));
	rc = rp_broker_consumer_open(ctl->broker, &params, &id, control_now(ctl));
	if (rc != 0)
		return rc;
	rp_hmap_insert(&ctl->client.consumers, &k->by_handle, id);
	rp_list_push_back(&ctl->client.all_consumers, &k->node);
	return 0;
}

/*
 * Writes a new consumer's settings to its record before the consumer opens, as an etcd client does.
 */
static int fields_put(struct rp_control *ctl, struct rp_control_consumer *k, const char *fields)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	int length = rp_route_key_consumer(
		(struct rp_span){k->name, k->name_length}, k->uuid, bytes, sizeof(bytes));
	struct rp_route_key key;
	const char *message;
	int rc;

	if (!fields || !fields[0])
		return 0;
	/* Parsing the key validates the queue's name. */
	rp_route_key_parse(&key, bytes, (size_t)length);
	if (!rp_route_key_is_registry(&key))
		return -EINVAL;
	/* Nothing waits for the peers to confirm this write. */
	rc = rp_broker_record_write(ctl->broker, &key,
		(struct rp_span){(const uint8_t *)fields, strlen(fields)}, 0, false, 0, &message,
		control_now(ctl));
	return rc == 0 || rc == -EAGAIN ? rc : -EINVAL;
}

struct rp_control_consumer *rp_control_consume(struct rp_control *ctl, struct rp_span queue,
	const uint8_t *uuid, const char *fields, int64_t start_revision,
	const struct rp_control_consumer_ops *ops, void *ctx)
{
	struct rp_control_consumer *k;
	int rc = 0;

	if (!rp_queue_name_is_valid(queue)) {
		errno = EINVAL;
		return NULL;
	}
	if (control_is_draining(ctl) || !control_is_ready(ctl)) {
		errno = control_is_draining(ctl) ? EBUSY : EAGAIN;
		return NULL;
	}
	k = alloc(sizeof(*k));
	k->ctl = ctl;
	k->ops = *ops;
	k->ctx = ctx;
	k->hash = rp_queue_hash(queue.data, queue.length);
	k->name_length = queue.length;
	memcpy(k->name, queue.data, queue.length);
	if (uuid)
		memcpy(k->uuid, uuid, sizeof(k->uuid));
	else
		while (getrandom(k->uuid, sizeof(k->uuid), 0) != (ssize_t)sizeof(k->uuid))
			;
	rc = fields_put(ctl, k, fields);
	if (rc == 0)
		rc = consumer_open(k, start_revision);
	control_kick(ctl);
	if (rc == 0)
		return k;
	free(k);
	errno = -rc;
	return NULL;
}

void rp_control_consumer_close(struct rp_control_consumer *k, bool left)
{
	if (!k)
		return;
	rp_broker_consumer_close(k->ctl->broker, k->by_handle.key,
		left ? RP_CONSUMER_CLOSE_LEFT : RP_CONSUMER_CLOSE_DISCONNECTED);
	control_kick(k->ctl);
	consumer_free(k);
}

void rp_control_consumer_ack(struct rp_control_consumer *k, uint64_t message_id, bool reject,
	rp_control_done_fn done, void *ctx)
{
	struct client_call *x = call_new(k->ctl, k->name_length, done, ctx);
	uint8_t *at = x->bytes;

	x->op = (struct rp_request){
		.type = reject ? RP_REQUEST_REJECT : RP_REQUEST_ACK,
		.hash = k->hash,
		.name = copy(&at, (struct rp_span){k->name, k->name_length}),
		.message_id = message_id,
	};
	memcpy(x->op.uuid, k->uuid, sizeof(k->uuid));
	op_start(x);
}

void rp_control_consumer_requeue(
	struct rp_control_consumer *k, uint64_t message_id, uint32_t delay_ms, const char *reason)
{
	struct rp_span text = {(const uint8_t *)reason, strlen(reason)};
	struct client_call *x = call_new(k->ctl, k->name_length + text.length, NULL, NULL);
	uint8_t *at = x->bytes;

	x->op = (struct rp_request){
		.type = delay_ms ? RP_REQUEST_RETRY : RP_REQUEST_REJECT,
		.hash = k->hash,
		.name = copy(&at, (struct rp_span){k->name, k->name_length}),
		.message_id = message_id,
		.delay_ms = delay_ms,
	};
	x->op.value = copy(&at, text);
	memcpy(x->op.uuid, k->uuid, sizeof(k->uuid));
	op_start(x);
}

void rp_control_consumer_acks(struct rp_control_consumer *k, const uint64_t *message_ids,
	unsigned count, rp_control_done_fn done, void *ctx)
{
	struct client_call *x =
		call_new(k->ctl, count * sizeof(*x->batch) + k->name_length, done, ctx);
	uint8_t *at = x->bytes + count * sizeof(*x->batch);

	x->batch = (void *)x->bytes;
	/* A message that another consumer has by now must not fail the acks of the others. */
	*x->batch = (struct rp_request){
		.type = RP_REQUEST_ACK,
		.hash = k->hash,
		.name = copy(&at, (struct rp_span){k->name, k->name_length}),
		.flags = RP_REQUEST_ANY_CONSUMER,
		.followers = count - 1,
	};
	for (unsigned i = 0; i < count; i++)
		x->batch[i].message_id = message_ids[i];
	op_start(x);
}

/* ---- creation ---- */

static struct rp_hmap map_new(void)
{
	return (struct rp_hmap){
		.chains = alloc(sizeof(struct rp_hmap_node *) << CONTROL_PENDING_BITS),
		.bits = CONTROL_PENDING_BITS};
}

static int client_init(struct rp_control *ctl, struct control_error *error)
{
	struct control_local_client *e = &ctl->client;

	e->consumers = map_new();
	rp_list_init(&e->calls);
	rp_list_init(&e->finished);
	rp_list_init(&e->waiting);
	rp_list_init(&e->watches);
	rp_list_init(&e->all_consumers);
	rp_loop_task_setup(&e->task, on_finished, e);
	rp_loop_task_setup(&e->again, on_retry, e);
	rp_loop_timer_setup(&e->retry, on_retry, e);
	return 0;
}

static void client_fini(struct rp_control *ctl)
{
	struct control_local_client *e = &ctl->client;
	struct rp_list *lists[2] = {&e->calls, &e->finished}, *n;

	if (!e->consumers.chains)
		return;
	rp_loop_task_cancel(&e->task);
	rp_loop_task_cancel(&e->again);
	rp_loop_timer_cancel(&e->retry);
	while (!rp_list_empty(&e->watches))
		watch_free(rp_list_entry(e->watches.next, struct rp_control_watch, node));
	while (!rp_list_empty(&e->all_consumers))
		consumer_free(
			rp_list_entry(e->all_consumers.next, struct rp_control_consumer, node));
	for (unsigned i = 0; i < 2; i++)
		while ((n = rp_list_pop_front(lists[i])))
			free(rp_list_entry(n, struct client_call, node));
	free(e->consumers.chains);
	e->consumers.chains = NULL;
}

const struct control_component control_local_client_component = {
	.name = "local client",
	.init = client_init,
	.reload = client_reload,
	.fini = client_fini,
};
