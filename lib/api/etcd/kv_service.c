/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The methods Range, Put, DeleteRange and Compact of the etcd KV service. Txn is in kv_txn.c.
 *
 * Each handler validates the request, checks the caller's access, and then dispatches on the kind
 * of key (docs/reference/keys.md):
 * - An ordinary key is read from the store, or written through the backend's propose().
 * - The record of a queue or a consumer is read under its canonical spelling, and written through
 *   the backend's record_write().
 * - A message key becomes a queue operation (kv_queue.c).
 * - So does the key of a task, for which kv_task.c also checks the access.
 * - The backend's serve_own_key() answers for the state and the commands under /_ringpost/.
 */
#include <stdio.h>
#include <string.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "kv_priv.h"
#include "queue_user_priv.h"
#include "reply_priv.h"
#include "watch_priv.h"

#define TEXT_TOO_LARGE "etcdserver: request is too large"

static void refuse_key(struct rp_grpc_call *call, const struct rp_route_key *k)
{
	char text[256];

	etcd_key_error_text(k, text, sizeof(text));
	rp_rpc_refuse(call, RP_GRPC_INVALID_ARGUMENT, text);
}

/* Parses the key of a request. A range with an `end` counts as ordinary. */
static void parse(struct rp_route_key *k, struct rp_span key, struct rp_span end)
{
	if (end.length == 0)
		rp_route_key_parse(k, key.data, key.length);
	else
		*k = (struct rp_route_key){.kind = RP_KEY_ORDINARY};
}

/*
 * Refuses a write during shutdown, or if the request exceeds the size limit. Returns true if the
 * call was refused.
 */
static bool write_refused(struct rp_etcd_service *e, struct rp_grpc_call *call, size_t length)
{
	if (rp_rpc_refuse_if_stopped(e->rpc, call))
		return true;
	if (length <= e->rpc->config.request_bytes_max)
		return false;
	rp_rpc_refuse(call, RP_GRPC_INVALID_ARGUMENT, TEXT_TOO_LARGE);
	return true;
}

/* Refuses the call unless the caller may access the range. Returns true if the call was refused. */
static bool access_refused(struct rp_etcd_service *e, struct rp_grpc_call *call,
	enum rp_api_access access, struct rp_span key, struct rp_span end)
{
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = NULL;
	int code = rp_auth_check(e->auth, access, key, end, &caller, &message);

	if (code != RP_GRPC_OK)
		rp_rpc_refuse(call, code, message);
	return code != RP_GRPC_OK;
}

/* Works as access_refused() for the key and the value of a put. */
static bool put_refused(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_put *put)
{
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = etcd_queue_user_put_refusal(e, call, put);
	int code = message ? RP_GRPC_INVALID_ARGUMENT
			   : rp_auth_check_put(e->auth, put, &caller, &message);

	if (code != RP_GRPC_OK)
		rp_rpc_refuse(call, code, message);
	return code != RP_GRPC_OK;
}

/*
 * Refuses the call unless the caller may write all keys of the lease. Returns true if the call was
 * refused.
 */
static bool lease_refused(struct rp_etcd_service *e, struct rp_grpc_call *call, int64_t lease)
{
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = NULL;
	int code = rp_auth_check_lease(e->auth, RP_API_WRITE, lease, &caller, &message);

	if (code != RP_GRPC_OK)
		rp_rpc_refuse(call, code, message);
	return code != RP_GRPC_OK;
}

/* Returns true if the backend has taken a Range or a Put under /_ringpost/. */
static bool backend_serves(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_op *op)
{
	const struct rp_api_backend *b = e->backend;

	if (!rp_kv_is_node_record(op->type == RP_KV_OP_PUT ? op->put.key : op->range.key))
		return false;
	return b->serve_own_key && b->serve_own_key(b->ctx, e->rpc, call, op);
}

/* ---- Range ---- */

/*
 * Reads a range from the store and sends the response, now or later. Takes ownership of `request`.
 * `record` is the parsed key if the range is the record of a queue or a consumer, or else NULL.
 */
static void range_reply(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__RangeRequest *request, const struct rp_kv_range *range,
	const struct rp_route_key *record)
{
	struct etcd_reply *r = etcd_reply_new(e, call, &request->base);

	r->range = *range;
	if (record) {
		r->outline.client_key = range->key;
		r->range.key = etcd_canonical(&r->arena, record);
	}
	r->outline.alias = rp_alias_range(&r->arena, &r->range.key, &r->range.end);
	r->kv = rp_rpc_store(e->rpc, r->range.key, r->range.end);
	etcd_reply_send(r);
}

/* Responds with an empty result. A producer key never has a stored value. */
static void range_reply_empty(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	Etcdserverpb__RangeResponse m = ETCDSERVERPB__RANGE_RESPONSE__INIT;
	Etcdserverpb__ResponseHeader h = rp_rpc_header(e->rpc, rp_kv_revision(e->kv));

	m.header = &h;
	rp_rpc_reply(call, &m.base);
}

/*
 * Checks the access, and serves a Range according to the kind of its key. Returns true if the
 * function has taken ownership of `request`.
 */
static bool range_dispatch(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__RangeRequest *request, struct rp_kv_range *r)
{
	struct rp_route_key key;
	bool taken = false;

	if (r->end.length > 0 && rp_route_key_has_task_prefix(r->key)) {
		rp_rpc_refuse(call, RP_GRPC_INVALID_ARGUMENT, ETCD_TEXT_SINGLE_TASK);
		return false;
	}
	if (backend_serves(e, call, &(struct rp_kv_op){.type = RP_KV_OP_RANGE, .range = *r}))
		return false;
	parse(&key, r->key, r->end);
	if (key.kind != RP_KEY_TASK && access_refused(e, call, RP_API_READ, r->key, r->end))
		return false;
	switch (key.kind) {
	case RP_KEY_TASK:
		etcd_task_call(e, call, &request->base,
			&(struct rp_kv_op){.type = RP_KV_OP_RANGE, .range = *r}, &key);
		taken = true;
		break;
	case RP_KEY_DISPATCHER:
	case RP_KEY_CONSUMER:
	case RP_KEY_SINK:
		range_reply(e, call, request, r, &key);
		taken = true;
		break;
	case RP_KEY_ORDINARY:
		range_reply(e, call, request, r, NULL);
		taken = true;
		break;
	case RP_KEY_PRODUCE:
		range_reply_empty(e, call);
		break;
	case RP_KEY_DELIVERED:
	case RP_KEY_DELIVERED_SHORT:
		etcd_queue_get(e, call, request, &key);
		taken = true;
		break;
	case RP_KEY_INVALID:
		refuse_key(call, &key);
		break;
	}
	return taken;
}

static void on_range(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__RangeRequest *m =
		rp_rpc_unpack(e->rpc, call, &etcdserverpb__range_request__descriptor, data, length);
	struct rp_kv_range r;
	enum rp_kv_error error;

	if (!m)
		return;
	r = etcd_range_of(m);
	error = rp_kv_range_check(&r);
	if (error)
		rp_rpc_refuse_kv(call, error);
	else if (range_dispatch(e, call, m, &r))
		return;
	rp_rpc_message_free(&m->base);
}

const struct rp_grpc_call_ops etcd_range_ops = {
	.on_message = on_range, .on_cancel = rp_call_on_cancel};

/* ---- writes ---- */

/* Proposes a single put or delete as a txn. */
static void write_one(struct etcd_call *c, struct rp_kv_op op)
{
	struct rp_kv_op *ops = rp_arena_alloc(&c->base.arena, sizeof(ops[0]));
	struct rp_kv_txn *t = rp_arena_alloc(&c->base.arena, sizeof(*t));

	*ops = op;
	t->success = ops;
	t->success_count = 1;
	t->single = true;
	t->client_call = c->base.call;
	t->is_confined = c->base.writer != 0;
	t->result_bytes_max = rp_grpc_call_response_bytes_max(c->base.call);
	etcd_propose(c, etcd_txn_split_deletes(&c->base.arena, t));
}

/*
 * Finishes the write of a record. A shard notices a consumer's deletion only after it has written
 * that record, which can be later than the watch's confirmation, so the delete ends the watch here.
 */
static void on_record_written(
	void *done_ctx, int status, const char *message, const struct rp_kv_result *result)
{
	struct etcd_call *c = done_ctx;
	bool is_deleted = c->kind == ETCD_CALL_DELETE && status == RP_GRPC_OK && !result->error;
	struct rp_route_key key;

	rp_route_key_parse(&key, c->key.data, c->key.length);
	if (is_deleted && key.kind == RP_KEY_CONSUMER)
		etcd_consumer_remove(c->e, &key);
	etcd_write_done(c, status, message, result);
}

/*
 * Writes or deletes the record of a queue or a consumer. record_write() takes a NULL value to mean
 * a delete, so an empty value needs a pointer that is not NULL.
 */
static void write_record(struct etcd_call *c, const struct rp_route_key *key, struct rp_kv_op op)
{
	const struct rp_api_backend *b = c->e->backend;
	bool put = op.type == RP_KV_OP_PUT;
	struct rp_api_caller caller = rp_auth_identify(c->e->auth, c->base.call);
	struct rp_span value = {0};
	const char *message = NULL;
	int code = RP_GRPC_OK;

	if (put && key->kind == RP_KEY_DISPATCHER)
		code = etcd_queue_check_record(c->e, op.put.value, &caller, &message);
	if (code != RP_GRPC_OK) {
		rp_call_fail(&c->base, code, message);
		return;
	}
	c->key = put ? op.put.key : op.del.key;
	if (b->record_write) {
		if (put)
			value = (struct rp_span){
				.data = op.put.value.data ? op.put.value.data : (const uint8_t *)"",
				.length = op.put.value.length};
		b->record_write(b->ctx, key, value, put ? op.put.lease : 0,
			put ? op.put.prev_kv : op.del.prev_kv, &caller, on_record_written, c);
		return;
	}
	if (put)
		op.put.key = etcd_canonical(&c->base.arena, key);
	else
		op.del.key = etcd_canonical(&c->base.arena, key);
	write_one(c, op);
}

/* Refuses the call unless the caller may make a put or a delete. Returns true if it was refused. */
static bool write_access_refused(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_op *op)
{
	const struct rp_kv_delete *d = &op->del;
	const struct rp_kv_put *p = &op->put;

	if (op->type == RP_KV_OP_DELETE) {
		if (access_refused(e, call, RP_API_WRITE, d->key, d->end))
			return true;
		return d->prev_kv && access_refused(e, call, RP_API_READ, d->key, d->end);
	}
	if (put_refused(e, call, p))
		return true;
	if (p->lease != 0 && lease_refused(e, call, p->lease))
		return true;
	return p->prev_kv && access_refused(e, call, RP_API_READ, p->key, (struct rp_span){0});
}

/*
 * Checks the access, and serves a Put or a DeleteRange according to the kind of its key. Takes
 * ownership of `request`.
 */
static void write_dispatch(struct rp_etcd_service *e, struct rp_grpc_call *call,
	ProtobufCMessage *request, struct rp_kv_op op)
{
	bool put = op.type == RP_KV_OP_PUT;
	struct rp_route_key key;
	struct etcd_call *c;

	/* A ranged delete affects only ordinary keys (delete_range.c), so its key is not parsed. */
	parse(&key, put ? op.put.key : op.del.key, put ? (struct rp_span){0} : op.del.end);
	if (key.kind != RP_KEY_TASK && write_access_refused(e, call, &op)) {
		rp_rpc_message_free(request);
		return;
	}
	switch (key.kind) {
	case RP_KEY_TASK:
		etcd_task_call(e, call, request, &op, &key);
		break;
	case RP_KEY_ORDINARY:
	case RP_KEY_DISPATCHER:
	case RP_KEY_CONSUMER:
		c = etcd_call_new(e, call, put ? ETCD_CALL_PUT : ETCD_CALL_DELETE, request);
		if (!c || !etcd_queue_user_admit_write(e, &c->base))
			break;
		if (key.kind == RP_KEY_ORDINARY)
			write_one(c, op);
		else
			write_record(c, &key, op);
		break;
	case RP_KEY_PRODUCE:
	case RP_KEY_DELIVERED:
	case RP_KEY_DELIVERED_SHORT:
		if (put)
			etcd_queue_put(e, call, (Etcdserverpb__PutRequest *)request, &key);
		else
			etcd_queue_delete(
				e, call, (Etcdserverpb__DeleteRangeRequest *)request, &key);
		break;
	case RP_KEY_SINK:
	case RP_KEY_INVALID:
		refuse_key(call, &key);
		rp_rpc_message_free(request);
		break;
	}
}

static void on_put(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__PutRequest *m =
		rp_rpc_unpack(e->rpc, call, &etcdserverpb__put_request__descriptor, data, length);
	struct rp_kv_op op = {.type = RP_KV_OP_PUT};
	enum rp_kv_error error;

	if (!m)
		return;
	op.put = etcd_put_of(m);
	error = rp_kv_put_check(&op.put);
	if (error == RP_KV_KEY_RESERVED) {
		if (!write_refused(e, call, length) && !backend_serves(e, call, &op))
			rp_rpc_refuse_kv(call, error);
	} else if (error) {
		rp_rpc_refuse_kv(call, error);
	} else if (!write_refused(e, call, length)) {
		write_dispatch(e, call, &m->base, op);
		return;
	}
	rp_rpc_message_free(&m->base);
}

const struct rp_grpc_call_ops etcd_put_ops = {.on_message = on_put, .on_cancel = rp_call_on_cancel};

static void on_delete(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__DeleteRangeRequest *m = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__delete_range_request__descriptor, data, length);
	struct rp_kv_delete d;
	enum rp_kv_error error;

	if (!m)
		return;
	d = etcd_delete_of(m);
	error = rp_kv_delete_check(&d);
	if (error) {
		rp_rpc_refuse_kv(call, error);
	} else if (rp_route_range_classify(d.key.data, d.key.length, d.end.data, d.end.length) ==
		   RP_RANGE_INSIDE) {
		rp_rpc_refuse(call, RP_GRPC_INVALID_ARGUMENT,
			"queue key: messages and records are deleted one by one, not by range");
	} else if (!write_refused(e, call, length)) {
		write_dispatch(
			e, call, &m->base, (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = d});
		return;
	}
	rp_rpc_message_free(&m->base);
}

const struct rp_grpc_call_ops etcd_delete_ops = {
	.on_message = on_delete, .on_cancel = rp_call_on_cancel};

/* ---- Compact ---- */

static void compact_reply(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	Etcdserverpb__CompactionResponse m = ETCDSERVERPB__COMPACTION_RESPONSE__INIT;
	Etcdserverpb__ResponseHeader h = rp_rpc_header(e->rpc, rp_kv_revision(e->kv));

	m.header = &h;
	rp_rpc_reply(call, &m.base);
}

/* Continues a Compact that the cluster has applied. */
static void compact_done(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct etcd_call *c = ctx;
	Etcdserverpb__CompactionResponse m = ETCDSERVERPB__COMPACTION_RESPONSE__INIT;

	if (status != RP_GRPC_OK) {
		rp_call_fail(&c->base, status, message);
	} else if (r->error) {
		rp_call_fail(&c->base, rp_rpc_kv_code(r->error), rp_kv_error_text(r->error));
	} else if (c->base.call && ((Etcdserverpb__CompactionRequest *)c->base.request)->physical) {
		c->kind = ETCD_CALL_COMPACT;
		rp_list_push_back(&c->e->compactions, &c->link);
	} else {
		m.header = rp_rpc_header_new(&c->base.arena, c->e->rpc, r->revision);
		rp_call_reply(&c->base, &m.base);
	}
}

/*
 * Compacts this node's history. With `physical`, the response waits until the memory has been
 * freed.
 */
static void on_compact(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__CompactionRequest *m = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__compaction_request__descriptor, data, length);
	enum rp_kv_error error;
	struct etcd_call *c;

	if (!m)
		return;
	if (e->backend->consensus) {
		struct rp_api_command command = {RP_API_COMPACT, .number = (uint64_t)m->revision};

		c = etcd_call_new(e, call, ETCD_CALL_COMPACT_PROPOSED, &m->base);
		if (c)
			e->backend->consensus->command(
				e->backend->consensus->ctx, &command, compact_done, c);
		return;
	}
	error = rp_kv_alarm_active(e->kv, RP_KV_ALARM_CORRUPT) ? RP_KV_CORRUPT
							       : rp_kv_compact(e->kv, m->revision);
	if (error) {
		rp_rpc_refuse_kv(call, error);
	} else if (m->physical && !rp_kv_compact_done(e->kv)) {
		c = etcd_call_new(e, call, ETCD_CALL_COMPACT, NULL);
		if (c)
			rp_list_push_back(&e->compactions, &c->link);
	} else {
		compact_reply(e, call);
	}
	rp_rpc_message_free(&m->base);
}

const struct rp_grpc_call_ops etcd_compact_ops = {
	.on_message = on_compact, .on_cancel = rp_call_on_cancel};

void etcd_compactions_run(struct rp_etcd_service *e)
{
	struct rp_list *n;

	if (rp_list_empty(&e->compactions) || !rp_kv_compact_done(e->kv))
		return;
	while ((n = rp_list_pop_front(&e->compactions))) {
		struct etcd_call *c = rp_list_entry(n, struct etcd_call, link);
		Etcdserverpb__CompactionResponse m = ETCDSERVERPB__COMPACTION_RESPONSE__INIT;

		m.header = rp_rpc_header_new(&c->base.arena, e->rpc, rp_kv_revision(e->kv));
		rp_call_reply(&c->base, &m.base);
	}
}
