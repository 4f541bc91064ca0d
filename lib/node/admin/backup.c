/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The Admin methods behind `ringpostctl backup` and `restore`. Admin.DurableQueues lists the
 * records in the Raft store. Admin.Export and Admin.Import each become one command for a queue's
 * dispatcher, so any node can serve the calls, and the node keeps no state between calls.
 */

#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <durable/placement/registry.h>
#include <node/admin/admin_priv.h>

#define NAMES_MAX 256
#define PREFIX_BYTES (sizeof(RP_DURABLE_KEY_PREFIX) - 1)
#define KEY_BYTES (PREFIX_BYTES + RP_NAME_BYTES_MAX)
/* A page must fit whatever max_request_bytes is: the highest limits.message_bytes, and the rest. */
#define IMPORT_BYTES_MAX (65u << 20)

/** An Export or Import call that waits for the result of its command. */
struct page_call {
	struct rp_operation op;
	struct rp_admin *admin;
	struct rp_grpc_call *call;
	struct rp_span key; /**< The key of the queue's record, in `text`. */
	uint8_t text[KEY_BYTES];
};

/* Writes the key of a queue's record. A name that is too long is cut. */
static struct rp_span record_key(uint8_t out[KEY_BYTES], ProtobufCBinaryData name)
{
	name.len = RP_MIN(name.len, (size_t)RP_NAME_BYTES_MAX);
	memcpy(out, RP_DURABLE_KEY_PREFIX, PREFIX_BYTES);
	rp_span_write(out + PREFIX_BYTES, (struct rp_span){name.data, name.len});
	return (struct rp_span){out, PREFIX_BYTES + name.len};
}

static void on_durable_queues(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__DurableQueuesRequest *q =
		ringpost__v1__durable_queues_request__unpack(NULL, length, data);
	Ringpost__V1__DurableQueuesReply r = RINGPOST__V1__DURABLE_QUEUES_REPLY__INIT;
	uint8_t from[KEY_BYTES], end[] = RP_DURABLE_KEY_PREFIX;
	struct rp_kv_record records[NAMES_MAX];
	ProtobufCBinaryData names[NAMES_MAX];
	struct rp_admin *admin = ctx;
	uint32_t count = 0;

	if (admin_reject_malformed(call, q))
		return;
	end[PREFIX_BYTES - 1]++;
	r.raft = admin->config.keys != NULL;
	r.admin_socket = admin_is_on_admin_socket(admin, call);
	if (r.raft)
		count = rp_kv_record_page(admin->config.keys, record_key(from, q->after), true,
			(struct rp_span){end, PREFIX_BYTES}, records, NAMES_MAX);
	ringpost__v1__durable_queues_request__free_unpacked(q, NULL);
	for (uint32_t i = 0; i < count; i++) {
		ProtobufCBinaryData name = {records[i].key.length - PREFIX_BYTES,
			(uint8_t *)records[i].key.data + PREFIX_BYTES};

		r.last = name;
		if (!records[i].deleted)
			names[r.n_names++] = name;
	}
	r.names = names;
	admin_reply(call, &r.base);
}

static void page_fail(struct page_call *x, enum rp_qstatus status)
{
	rp_grpc_call_finish(x->call, (enum rp_grpc_code)rp_rpc_queue_status_code(status),
		rp_qstatus_text(status));
}

static void on_exported(struct rp_operation *op, const struct rp_queue_result *result)
{
	Ringpost__V1__ExportReply r = RINGPOST__V1__EXPORT_REPLY__INIT;
	struct page_call *x = RP_CONTAINER_OF(op, struct page_call, op);
	const struct rp_kv *keys = x->admin->config.keys;
	struct rp_kv_record record;
	struct rp_queue_exported page;

	if (result->status == RP_Q_NOT_FOUND) {
		/* A shard learns of a record later than the store does. */
		if (keys && rp_kv_record_get(keys, x->key, &record) && !record.deleted)
			page_fail(x, RP_Q_NO_DISPATCHER);
		else
			admin_reply(x->call, &r.base);
	} else if (result->status != RP_Q_OK || result->data.length < sizeof(page)) {
		page_fail(x, result->status ?: RP_Q_INVALID);
	} else {
		memcpy(&page, result->data.data, sizeof(page));
		page.dead_letter[RP_NAME_BYTES_MAX] = '\0';
		r.uid = page.uid;
		r.next_id = page.next_id;
		r.end_id = page.end_id;
		r.queue_bytes = page.bytes;
		r.durability = page.durability;
		r.dead_letter = page.dead_letter;
		r.count = page.count;
		r.has_tasks = page.has_tasks != 0;
		r.page = (ProtobufCBinaryData){result->data.length - sizeof(page),
			(uint8_t *)result->data.data + sizeof(page)};
		admin_reply(x->call, &r.base);
	}
	free(x);
}

static void on_imported(struct rp_operation *op, const struct rp_queue_result *result)
{
	Ringpost__V1__ImportReply r = RINGPOST__V1__IMPORT_REPLY__INIT;
	struct page_call *x = RP_CONTAINER_OF(op, struct page_call, op);
	struct rp_queue_imported progress;

	if (result->status == RP_Q_NOT_FOUND) {
		page_fail(x, RP_Q_NO_DISPATCHER);
	} else if (result->status != RP_Q_OK || result->data.length < sizeof(progress)) {
		page_fail(x, result->status ?: RP_Q_INVALID);
	} else {
		memcpy(&progress, result->data.data, sizeof(progress));
		r.durability = progress.durability;
		r.begun = progress.has_begun;
		r.position = progress.position;
		r.messages = progress.messages;
		admin_reply(x->call, &r.base);
	}
	free(x);
}

/* Submits the command of a call, whose body is `head` followed by `rest`. */
static void page_submit(struct rp_admin *admin, struct rp_grpc_call *call,
	enum rp_queue_command type, ProtobufCBinaryData queue, struct rp_span head,
	struct rp_span rest)
{
	struct rp_service *service = rp_queue_proxy_service(admin->queue_proxy);
	struct rp_queue_request request = {.type = type,
		.name = {queue.data, queue.len},
		.hash = rp_queue_hash(queue.data, queue.len)};
	struct page_call *x;

	if (!rp_queue_name_is_valid(request.name)) {
		rp_grpc_call_finish(call, RP_GRPC_INVALID_ARGUMENT,
			"queue key: the queue name must have 1 to 255 bytes and no slash");
	} else if (!rp_service_has_space(service, &request)) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"ringpost: the ring to the shard is full; try again");
	} else {
		x = rp_malloc(sizeof(*x));
		*x = (struct page_call){.admin = admin,
			.call = call,
			.op.done = type == RP_QUEUE_EXPORT ? on_exported : on_imported};
		x->key = record_key(x->text, queue);
		rp_grpc_call_set_user(call, x);
		rp_service_submit(service, &x->op, &request, head, rest);
	}
}

static void on_export(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__ExportRequest *q = ringpost__v1__export_request__unpack(NULL, length, data);
	struct rp_queue_export range;

	if (admin_reject_malformed(call, q))
		return;
	range = (struct rp_queue_export){q->uid, q->next_id, q->end_id};
	page_submit(ctx, call, RP_QUEUE_EXPORT, q->queue,
		(struct rp_span){(const uint8_t *)&range, sizeof(range)}, (struct rp_span){0});
	ringpost__v1__export_request__free_unpacked(q, NULL);
}

static void on_import(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__ImportRequest *q = ringpost__v1__import_request__unpack(NULL, length, data);
	struct rp_queue_import head;

	if (admin_reject_malformed(call, q))
		return;
	head = (struct rp_queue_import){q->restore, q->position, q->finish};
	page_submit(ctx, call, RP_QUEUE_IMPORT, q->queue,
		(struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){q->page.data, q->page.len});
	ringpost__v1__import_request__free_unpacked(q, NULL);
}

static void on_page_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct page_call *x = rp_grpc_call_user(call);

	if (x)
		rp_service_abandon(rp_queue_proxy_service(x->admin->queue_proxy), &x->op);
	free(x);
}

int admin_backup_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"DurableQueues", {.on_message = on_durable_queues}},
		{"Export", {.on_message = on_export, .on_cancel = on_page_cancel}},
		{"Import", {.on_message = on_import, .on_cancel = on_page_cancel},
			.request_bytes_max = IMPORT_BYTES_MAX},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
