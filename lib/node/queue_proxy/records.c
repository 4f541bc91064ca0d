/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads and writes the records that describe the cluster in the key-value store.
 *
 * - A node record (/_ringpost/node/<id>) announces a node and its link addresses.
 * - A dispatcher record (/q/<name>) names the node that owns a queue, and the epoch.
 * - A consumer record (/q/<name>/c/<uuid>) names the consumer's node and holds the settings.
 *
 * The shards decide who dispatches a queue and where a consumer is, and this file writes those
 * decisions to the store. Clients may change only the settings in a record. publish.c handles the
 * opposite direction. model/record.h defines the formats.
 */

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/log.h>
#include <base/util/node_name.h>
#include <model/inbox.h>
#include <model/key.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/* Clients write no further record for a shard that has yet to get this many. */
#define DELAYED_KEYS_MAX 65536

/* ---- Reading ---- */

struct rp_span queue_proxy_key_value(struct rp_queue_proxy *proxy, struct rp_span key)
{
	struct rp_kv_record r;

	if (!rp_kv_record_get(proxy->kv, key, &r) || r.deleted)
		return (struct rp_span){0};
	return r.value;
}

bool rp_queue_proxy_record_is_current(
	struct rp_queue_proxy *proxy, struct rp_span key, uint64_t node)
{
	return node == proxy->self.node || !proxy->ops->eligible ||
	       proxy->ops->eligible(proxy->ctx, node, key);
}

bool rp_queue_proxy_node_get(
	struct rp_queue_proxy *proxy, uint64_t node, struct rp_node_record *out)
{
	char key[64];
	struct rp_span value;

	snprintf(key, sizeof(key), RP_QUEUE_PROXY_NODE_PREFIX "%" PRIu64, node);
	value = queue_proxy_key_value(proxy, rp_span_of(key));
	out->node = node;
	return value.length > 0 && rp_node_record_parse(out, value.data, value.length) == 0;
}

struct rp_consumer_settings queue_proxy_recorded_settings(
	struct rp_queue_proxy *proxy, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int key_length = rp_route_key_consumer(name, uuid, key, sizeof(key));
	struct rp_consumer_record record;
	struct rp_span value;

	if (key_length < 0)
		return (struct rp_consumer_settings){0};
	value = queue_proxy_key_value(proxy, (struct rp_span){key, (size_t)key_length});
	rp_route_consumer_parse(&record, value.data, value.length);
	return record.settings;
}

/* ---- Writes by the node itself ---- */

/* Applies a write without waiting for the peers. Replication sends the write in the background. */
static void write_txn(struct rp_queue_proxy *proxy, const struct rp_kv_txn *txn)
{
	struct rp_kv_writer writer = {.wall_us = proxy->now.wall_us, .now_ns = proxy->now.ns};
	struct rp_kv_result result = {0};

	if (rp_kv_apply(proxy->kv, txn, &writer, &result) != RP_KV_OK)
		RP_LOG(RP_LOG_ROUTE, RP_LOG_ERROR,
			"cannot write a queue or node record to the key-value store: %s",
			rp_kv_error_text(result.error));
	rp_kv_result_clear(&result);
}

static void write_key(
	struct rp_queue_proxy *proxy, struct rp_span key, struct rp_span value, bool delete)
{
	struct rp_kv_op op = {.type = RP_KV_OP_PUT, .put = {.key = key, .value = value}};
	const struct rp_kv_txn txn = {.success = &op, .success_count = 1};

	if (delete)
		op = (struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {.key = key}};
	else /* keep a lease that a client has attached to the record */
		op.put.ignore_lease = queue_proxy_key_value(proxy, key).length > 0;
	write_txn(proxy, &txn);
}

void queue_proxy_write_self(struct rp_queue_proxy *proxy)
{
	char key[64], value[RP_NODE_RECORD_BYTES_MAX];
	int n = rp_node_record_format(&proxy->self, value, sizeof(value));

	rp_node_name_set(proxy->self.node, proxy->self.name);
	snprintf(key, sizeof(key), RP_QUEUE_PROXY_NODE_PREFIX "%" PRIu64, proxy->self.node);
	if (n > 0) {
		const struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_PUT,
			.key = rp_span_of(key),
			.value = {(uint8_t *)value, (size_t)n}};

		write_txn(proxy, &(struct rp_kv_txn){.system = &op, .system_count = 1});
	}
}

void rp_queue_proxy_set_names(
	struct rp_queue_proxy *proxy, const char *name, const char *zone, struct rp_repl_now now)
{
	proxy->now = now;
	snprintf(proxy->self.name, sizeof(proxy->self.name), "%s", name);
	snprintf(proxy->self.zone, sizeof(proxy->self.zone), "%s", zone);
	queue_proxy_write_self(proxy);
}

void rp_queue_proxy_set_draining(
	struct rp_queue_proxy *proxy, bool draining, struct rp_repl_now now)
{
	proxy->now = now;
	proxy->self.draining = draining;
	queue_proxy_write_self(proxy);
}

void rp_queue_proxy_set_log_full(struct rp_queue_proxy *proxy, bool is_full, struct rp_repl_now now)
{
	proxy->now = now;
	proxy->self.log_full = is_full;
	queue_proxy_write_self(proxy);
}

void rp_queue_proxy_set_behind(struct rp_queue_proxy *proxy, bool is_behind, struct rp_repl_now now)
{
	proxy->now = now;
	proxy->self.behind = is_behind;
	queue_proxy_write_self(proxy);
}

bool rp_queue_proxy_node_lags(struct rp_queue_proxy *proxy, uint64_t node)
{
	struct rp_node_record record;

	if (!rp_queue_proxy_node_get(proxy, node, &record))
		return false;
	return record.behind || record.log_full;
}

void rp_queue_proxy_restore_self(struct rp_queue_proxy *proxy, struct rp_repl_now now)
{
	proxy->now = now;
	queue_proxy_write_self(proxy);
}

uint64_t queue_proxy_node_of_key(struct rp_span key)
{
	size_t n = strlen(RP_QUEUE_PROXY_NODE_PREFIX);
	char digits[24] = "";

	if (key.length - n >= sizeof(digits))
		return 0;
	memcpy(digits, key.data + n, key.length - n);
	return strtoull(digits, NULL, 10);
}

/* Records this node as a queue's dispatcher for an epoch. Returns false if a newer claim exists. */
static bool record_claim(
	struct rp_queue_proxy *proxy, struct rp_span name, uint32_t epoch, bool pinned)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], old[RP_RECORD_BYTES_MAX], text[RP_RECORD_BYTES_MAX];
	int key_length = rp_route_key_dispatcher(name, key, sizeof(key)), n, newer;
	struct rp_dispatcher_record r;
	struct rp_kv_record stored;
	struct rp_span value;

	if (key_length < 0)
		return true;
	/*
	 * The other nodes would prefer a tombstone to a record of the same or an earlier epoch. The
	 * record of a durable queue can therefore be ahead of the epoch in its message ids.
	 */
	if (rp_kv_record_get(proxy->kv, (struct rp_span){key, (size_t)key_length}, &stored) &&
		stored.deleted && stored.epoch >= epoch)
		epoch = rp_route_epoch_next(stored.epoch, 0) ?: epoch;
	value = queue_proxy_key_value(proxy, (struct rp_span){key, (size_t)key_length});
	value.length = RP_MIN(value.length, sizeof(old));
	if (value.length > 0)
		memcpy(old, value.data, value.length);
	rp_route_dispatcher_parse(&r, old, value.length);
	newer = rp_route_dispatcher_compare(r.epoch, r.node, epoch, proxy->self.node);
	if (newer > 0 || (newer == 0 && (r.pinned || !pinned)))
		return newer == 0;
	r.node = proxy->self.node;
	r.epoch = epoch;
	r.pinned = pinned;
	if (proxy->ops->reply_to)
		r.reply_to = proxy->ops->reply_to(proxy->ctx, name);
	n = rp_route_dispatcher_format(&r, text, sizeof(text));
	if (n < 0)
		return true;
	write_key(proxy, (struct rp_span){key, (size_t)key_length},
		(struct rp_span){text, (size_t)n}, false);
	proxy->counters.claims_written++;
	return true;
}

/* Deletes a queue's dispatcher record, unless another node's claim has replaced the record. */
static void record_release(struct rp_queue_proxy *proxy, struct rp_span name, uint32_t epoch)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];
	int key_length = rp_route_key_dispatcher(name, key, sizeof(key));
	struct rp_dispatcher_record r;
	struct rp_span value;

	if (key_length < 0)
		return;
	value = queue_proxy_key_value(proxy, (struct rp_span){key, (size_t)key_length});
	if (rp_route_dispatcher_parse(&r, value.data, value.length) == 0 &&
		r.node == proxy->self.node && r.epoch >= epoch)
		write_key(proxy, (struct rp_span){key, (size_t)key_length}, (struct rp_span){0},
			true);
}

/* Replaces an existing consumer record by a cleanup. An empty `value` deletes the record. */
static void write_cleanup(struct rp_queue_proxy *proxy, struct rp_span key, struct rp_span value)
{
	struct rp_kv_record old,
		record = {.key = key,
			.value = value,
			.deleted = value.length == 0,
			.stamp = RP_MAX(proxy->now.wall_us, rp_kv_stamp(proxy->kv) + 1),
			.node = RP_REPL_WRITER_CLEANUP};

	if (!record.deleted && rp_kv_record_get(proxy->kv, key, &old))
		record.lease = old.lease;
	rp_kv_apply_replicated(proxy->kv, &record, 1, 0);
}

/*
 * Updates a consumer's record. A consumer that arrives always takes the record. When a consumer
 * goes, the record changes only if the record still names `node`. An absent consumer's record is
 * kept if it has settings.
 */
static void record_presence(struct rp_queue_proxy *proxy, uint64_t node, struct rp_span name,
	const uint8_t uuid[RP_UUID_BYTES], enum rp_queue_presence presence,
	const struct rp_consumer_settings *settings)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], old[RP_RECORD_BYTES_MAX], text[RP_RECORD_BYTES_MAX];
	int key_length = rp_route_key_consumer(name, uuid, key, sizeof(key)), n;
	struct rp_consumer_record r;
	struct rp_route_key parsed;
	struct rp_span value;

	if (key_length < 0)
		return;
	value = queue_proxy_key_value(proxy, (struct rp_span){key, (size_t)key_length});
	value.length = RP_MIN(value.length, sizeof(old));
	if (value.length > 0)
		memcpy(old, value.data, value.length);
	rp_route_consumer_parse(&r, old, value.length);
	rp_route_key_parse(&parsed, key, (size_t)key_length);
	if (presence == RP_QUEUE_CONSUMER_HERE) {
		/* The queue proxy looks for a worker's capabilities in the record. */
		if (settings->fixed)
			r = (struct rp_consumer_record){.settings = {.cap = settings->cap,
								.match = settings->match,
								.prefetch = settings->prefetch}};
		r.node = node;
	} else if (r.node != node) {
		return;
	} else if (presence == RP_QUEUE_CONSUMER_AWAY &&
		   !rp_consumer_settings_are_default(&r.settings) &&
		   parsed.kind == RP_KEY_CONSUMER) {
		r.node = 0;
	} else {
		write_cleanup(
			proxy, (struct rp_span){key, (size_t)key_length}, (struct rp_span){0});
		return;
	}
	n = rp_route_consumer_format(&r, text, sizeof(text));
	if (n > 0 && r.node == 0)
		write_cleanup(proxy, (struct rp_span){key, (size_t)key_length},
			(struct rp_span){text, (size_t)n});
	else if (n > 0)
		write_key(proxy, (struct rp_span){key, (size_t)key_length},
			(struct rp_span){text, (size_t)n}, false);
}

bool queue_proxy_on_record_change(struct rp_queue_proxy *proxy, const struct rp_ring_msg *m)
{
	struct rp_span name = rp_ring_msg_name(m);

	if (m->type == RP_RING_MSG_CLAIMED)
		return record_claim(proxy, name, m->claimed.epoch, m->claimed.pinned);
	if (m->type == RP_RING_MSG_RELEASED) {
		record_release(proxy, name, m->released.epoch);
	} else {
		struct rp_consumer_settings settings = rp_ring_msg_settings(m);

		record_presence(proxy, proxy->self.node, name, m->consumer_presence.consumer_uuid,
			m->consumer_presence.presence, &settings);
	}
	return true;
}

/* ---- The records of removed nodes ---- */

/* Ends the record of a consumer or a temporary queue if the record names `node`. */
static void prune_record(
	struct rp_queue_proxy *proxy, struct rp_span key, struct rp_span value, uint64_t node)
{
	struct rp_dispatcher_record dispatcher;
	struct rp_route_key parsed;

	rp_route_key_parse(&parsed, key.data, key.length);
	if (parsed.kind == RP_KEY_CONSUMER) {
		record_presence(proxy, node, parsed.name, parsed.uuid, RP_QUEUE_CONSUMER_AWAY,
			/* settings= */ NULL);
	} else if (parsed.kind == RP_KEY_DISPATCHER && rp_queue_is_temporary(parsed.name)) {
		rp_route_dispatcher_parse(&dispatcher, value.data, value.length);
		if (dispatcher.node == node)
			write_key(proxy, key, (struct rp_span){0}, /* delete= */ true);
	}
}

/* Deletes the records of a removed node's clients, which only that node would have deleted. */
static void prune_clients(struct rp_queue_proxy *proxy, uint64_t node)
{
	struct rp_kv_record r = {.key = rp_span_of("/q/")};
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX];

	while (rp_kv_record_page(proxy->kv, r.key, /* after= */ true, rp_span_of("/q0"), &r, 1)) {
		if (r.deleted || r.key.length > sizeof(key))
			continue;
		/* A write invalidates the record's own copy of the key. */
		rp_span_write(key, r.key);
		r.key.data = key;
		prune_record(proxy, r.key, r.value, node);
	}
}

void rp_queue_proxy_each_node(
	struct rp_queue_proxy *proxy, void (*visit)(void *ctx, uint64_t node), void *ctx)
{
	struct rp_kv_record r = {.key = rp_span_of(RP_QUEUE_PROXY_NODE_PREFIX)};

	while (rp_kv_record_page(
		proxy->kv, r.key, true, rp_span_of(RP_QUEUE_PROXY_PREFIX "node0"), &r, 1)) {
		uint64_t node = queue_proxy_node_of_key(r.key);

		if (!r.deleted && node != 0)
			visit(ctx, node);
	}
}

bool rp_queue_proxy_prune_nodes(struct rp_queue_proxy *proxy,
	bool (*is_member)(void *ctx, uint64_t node), void *ctx, struct rp_repl_now now)
{
	struct rp_kv_record r = {.key = rp_span_of(RP_QUEUE_PROXY_NODE_PREFIX)};
	struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_DELETE};
	char key[64];

	proxy->now = now;
	while (rp_kv_record_page(
		proxy->kv, r.key, true, rp_span_of(RP_QUEUE_PROXY_PREFIX "node0"), &r, 1)) {
		uint64_t node = queue_proxy_node_of_key(r.key);

		if (r.deleted || node == 0 || node == proxy->self.node || is_member(ctx, node))
			continue;
		op.key = (struct rp_span){memcpy(key, r.key.data, r.key.length), r.key.length};
		write_txn(proxy, &(struct rp_kv_txn){.system = &op, .system_count = 1});
		prune_clients(proxy, node);
		r.key = op.key;
	}
	return op.key.length > 0;
}

/* ---- Writes by clients ---- */

/* Formats the error for an invalid setting. The text is valid until the next error. */
static const char *setting_error(
	struct rp_queue_proxy *proxy, const char *record, const struct rp_record_fault *fault)
{
	char name[65] = "";

	for (size_t i = 0; i < fault->name.length && i < sizeof(name) - 1; i++)
		name[i] = isprint(fault->name.data[i]) ? (char)fault->name.data[i] : '?';
	snprintf(proxy->record_error, sizeof(proxy->record_error), "%s record: setting \"%s\" %s",
		record, name, fault->reason);
	return proxy->record_error;
}

/*
 * Merges a client's put into a dispatcher record. Returns the length of the new record in `text`,
 * or a negative errno with the cause in *message.
 */
static int merge_dispatcher(struct rp_queue_proxy *proxy, struct rp_span old, struct rp_span value,
	uint8_t *text, const char **message)
{
	struct rp_dispatcher_record current, merged;
	struct rp_record_fault fault;
	int rc;

	rp_route_dispatcher_parse(&current, old.data, old.length);
	rc = rp_route_dispatcher_merge(&merged, &current, value.data, value.length, &fault);
	if (fault.reason)
		*message = setting_error(proxy, "dispatcher", &fault);
	else if (rc == -EPERM)
		*message = "dispatcher record: a client may change reply_to and pinned only";
	else
		*message = "dispatcher record: expected ;reply_to=<queue> and ;pinned";
	return rc ? rc : rp_route_dispatcher_format(&merged, text, RP_RECORD_BYTES_MAX);
}

/* Merges a client's put into a consumer record, with the results of merge_dispatcher(). */
static int merge_consumer(struct rp_queue_proxy *proxy, struct rp_span old, struct rp_span value,
	uint8_t *text, const char **message)
{
	struct rp_consumer_record current, merged;
	struct rp_record_fault fault;
	int rc;

	rp_route_consumer_parse(&current, old.data, old.length);
	rc = rp_route_consumer_merge(&merged, &current, value.data, value.length, &fault);
	if (fault.reason)
		*message = setting_error(proxy, "consumer", &fault);
	else if (rc == -EPERM)
		*message = "consumer record: the node is written by the server only; begin the "
			   "settings with ';'";
	else
		*message = "consumer record: expected ;cap=..;max_bytes=..;prefetch=..;match=..";
	return rc ? rc : rp_route_consumer_format(&merged, text, RP_RECORD_BYTES_MAX);
}

/* Returns true if so many records wait for a queue's shard that clients may write no more. */
static bool shard_is_behind(const struct rp_queue_proxy *proxy, struct rp_span name)
{
	unsigned shard = rp_hash_pick(rp_queue_hash(name.data, name.length), proxy->shards);

	return proxy->delayed[shard].count >= DELAYED_KEYS_MAX;
}

int rp_queue_proxy_record_prepare(struct rp_queue_proxy *proxy, const struct rp_route_key *key,
	struct rp_span value, int64_t lease, bool prev_kv, struct rp_record_write *out,
	const char **message)
{
	int length = rp_route_key_canonical(key, out->key, sizeof(out->key)), n;
	struct rp_span at = {out->key, (size_t)length};
	uint8_t *text = out->value;

	out->txn = (struct rp_kv_txn){.success = &out->op, .success_count = 1};
	out->op =
		(struct rp_kv_op){.type = RP_KV_OP_DELETE, .del = {.key = at, .prev_kv = prev_kv}};
	*message = "not a record";
	if (length < 0)
		return -EINVAL;
	if (lease != 0 && key->kind != RP_KEY_CONSUMER) {
		*message = "dispatcher record: a lease is for consumer records only";
		return -EINVAL;
	}
	if (value.data && shard_is_behind(proxy, key->name)) {
		*message =
			"queue record: the queue's shard does not keep up with the changes; try again later";
		return -ENOSPC;
	}
	if (value.data) {
		n = key->kind == RP_KEY_DISPATCHER
			    ? merge_dispatcher(
				      proxy, queue_proxy_key_value(proxy, at), value, text, message)
			    : merge_consumer(proxy, queue_proxy_key_value(proxy, at), value, text,
				      message);
		if (n < 0)
			return n == -EPERM ? -EPERM : -EINVAL;
		if (key->kind == RP_KEY_CONSUMER && !queue_proxy_key_value(proxy, at).data &&
			(*message = queue_proxy_settings_refusal(proxy, key->name)))
			return -ENOSPC;
		out->op = (struct rp_kv_op){.type = RP_KV_OP_PUT,
			.put = {.key = at,
				.value = {text, (size_t)n},
				.lease = lease,
				.prev_kv = prev_kv}};
	}
	return 0;
}

/* ---- Request and reply queues ---- */

/*
 * Returns a queue's dispatcher record, and the record's key in *key. `key_bytes` is the key's
 * buffer.
 */
static struct rp_dispatcher_record record_of(
	struct rp_queue_proxy *proxy, struct rp_span name, struct rp_span *key, uint8_t *key_bytes)
{
	struct rp_dispatcher_record r;
	struct rp_span value;
	int length = rp_route_key_dispatcher(name, key_bytes, RP_REGISTRY_KEY_BYTES_MAX);

	*key = (struct rp_span){key_bytes, length > 0 ? (size_t)length : 0};
	value = queue_proxy_key_value(proxy, *key);
	rp_route_dispatcher_parse(&r, value.data, value.length);
	return r;
}

static void record_put(
	struct rp_queue_proxy *proxy, struct rp_span key, const struct rp_dispatcher_record *r)
{
	uint8_t text[RP_RECORD_BYTES_MAX];
	int n = rp_route_dispatcher_format(r, text, sizeof(text));

	if (n > 0)
		write_key(proxy, key, (struct rp_span){text, (size_t)n}, false);
}

void rp_queue_proxy_show_reply_to(struct rp_queue_proxy *proxy, struct rp_span name,
	struct rp_span reply_to, struct rp_repl_now now)
{
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_span key;
	struct rp_dispatcher_record r = record_of(proxy, name, &key, bytes);

	proxy->now = now;
	if ((r.node ? r.node != proxy->self.node : r.reply_to.length == 0) ||
		rp_span_equal(r.reply_to, reply_to))
		return;
	r.reply_to = reply_to;
	record_put(proxy, key, &r);
}

int rp_queue_proxy_queue_link(struct rp_queue_proxy *proxy, struct rp_span request,
	struct rp_span reply, struct rp_repl_now now)
{
	struct rp_queue_request pin = {.type = RP_QUEUE_PIN,
		.name = reply,
		.hash = rp_queue_hash(reply.data, reply.length)};
	uint8_t bytes[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_dispatcher_record r;
	struct rp_span key;

	proxy->now = now;
	if (!rp_repl_ready(proxy->repl))
		return -EAGAIN;
	rp_service_submit(
		proxy->channel.service, NULL, &pin, (struct rp_span){0}, (struct rp_span){0});
	r = record_of(proxy, request, &key, bytes);
	r.reply_to = reply;
	record_put(proxy, key, &r);
	return 0;
}

int rp_queue_proxy_record_settings(struct rp_queue_proxy *proxy, struct rp_span queue,
	const uint8_t uuid[RP_UUID_BYTES], const struct rp_consumer_settings *settings,
	struct rp_repl_now now)
{
	uint8_t key[RP_REGISTRY_KEY_BYTES_MAX], text[RP_RECORD_BYTES_MAX];
	int key_length = rp_route_key_consumer(queue, uuid, key, sizeof(key));
	size_t text_bytes = rp_consumer_settings_encoded_bytes(settings);
	struct rp_record_write write;
	struct rp_kv_result result;
	struct rp_route_key parsed;
	const char *message;
	int rc;

	if (key_length < 0 || rp_consumer_settings_fault(settings))
		return -EINVAL;
	rp_route_key_parse(&parsed, key, (size_t)key_length);
	if (!rp_route_key_is_registry(&parsed))
		return -EINVAL;
	rp_consumer_settings_encode(settings, text, text_bytes);
	proxy->now = now;
	rc = rp_queue_proxy_record_prepare(
		proxy, &parsed, (struct rp_span){text, text_bytes}, 0, false, &write, &message);
	if (rc != 0)
		return rc;
	if (rp_repl_propose(proxy->repl, &write.txn, 0, &result, now) == RP_REPL_REFUSED)
		return -EAGAIN;
	rp_kv_result_clear(&result);
	return 0;
}
