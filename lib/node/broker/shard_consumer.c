/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The consumers of the shard backend.
 *
 * A shard decides which consumer receives a message, but only the control thread can write to the
 * client's connection. This file passes each DELIVERY to the consumer's API, and reports to the
 * shard when the message has been written. While the client applies backpressure, deliveries wait
 * in the consumer's backlog, from which the shard can recall a message.
 */

#include <errno.h>

#include <rte_mbuf.h>

#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <base/util/revision.h>
#include <model/job_meta.h>
#include <node/broker/broker_priv.h>

/** A value with more mbuf segments than this is copied into one buffer for the delivery. */
#define PIECES_MAX 64

/* ---- Opening and closing ---- */

struct broker_consumer *broker_consumer_find(struct rp_broker *b, uint64_t id)
{
	struct rp_hmap_node *n = rp_hmap_find(&b->consumers.by_id, id);

	return n ? RP_CONTAINER_OF(n, struct broker_consumer, by_id) : NULL;
}

/* Returns the key of a consumer in broker_consumers.by_uuid. `hash` is that of the queue name. */
static uint64_t user_key(uint32_t hash, const uint8_t uuid[RP_UUID_BYTES])
{
	uint64_t key;

	memcpy(&key, uuid, sizeof(key));
	return key ^ hash;
}

bool broker_consumer_is_foreign(struct rp_broker *b, const struct rp_request *request)
{
	uint64_t key = user_key(request->hash, request->uuid);
	struct rp_hmap_node *n;

	if (request->user == 0 || b->consumers.by_uuid.count == 0 ||
		(request->flags & RP_QMSG_NO_HOLDER) ||
		(request->type != RP_REQUEST_ACK && request->type != RP_REQUEST_REJECT))
		return false;
	for (n = rp_hmap_find(&b->consumers.by_uuid, key); n; n = n->next) {
		const struct broker_consumer *k =
			RP_CONTAINER_OF(n, struct broker_consumer, by_uuid);

		if (n->key == key && memcmp(k->uuid, request->uuid, RP_UUID_BYTES) == 0 &&
			span_equal((struct rp_span){k->name, k->name_length}, request->name))
			return k->user != request->user;
	}
	return false;
}

static void backlogged_free(struct broker_backlogged *entry)
{
	rp_list_unlink(&entry->node);
	free(entry);
}

static void consumer_free(struct rp_broker *b, struct broker_consumer *k)
{
	while (!rp_list_empty(&k->backlog))
		backlogged_free(rp_list_entry(k->backlog.next, struct broker_backlogged, node));
	if (k->history)
		broker_replay_detach(b, k->history);
	broker_completion_cancel(b, k->by_id.key);
	rp_hmap_remove(&b->consumers.by_id, &k->by_id);
	if (k->user)
		rp_hmap_remove(&b->consumers.by_uuid, &k->by_uuid);
	free(k);
}

/* Frees a consumer that its shard has refused or detached, and notifies the API. */
static void consumer_end(struct broker_consumer *k, const char *reason, bool reconnect)
{
	const struct rp_consumer_ops *ops = k->ops;
	uint64_t id = k->by_id.key;
	void *ctx = k->ctx;

	consumer_free(k->broker, k);
	ops->end(ctx, id, reason, reconnect);
}

/* Handles the shard's response to CONSUMER_OPEN. Replayed chunks precede all new deliveries. */
static void on_opened(void *ctx, const struct rp_result *result)
{
	struct broker_consumer *k = ctx;

	if (result->status == RP_Q_OK)
		broker_consumer_writable(k->broker, k->by_id.key);
	else
		consumer_end(k, rp_qstatus_text(result->status), false);
}

int broker_consumer_open(
	void *backend, const struct rp_consumer_params *params, uint64_t id, int64_t *revision)
{
	struct rp_broker *b = backend;
	int64_t created_revision = rp_revision_of_watch(params->start_revision, b->now.wall_us);
	struct rp_span name = params->name;
	struct rp_span parts[2] = {name, broker_consumer_fields(b, name, params->uuid)};
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_CONSUMER_OPEN,
		.name_length = (uint16_t)name.length,
		.hash = params->hash,
		.consumer_open = {.consumer = id,
			.start_revision = (uint64_t)RP_MAX(params->start_revision, 0),
			.created_revision = (uint64_t)created_revision},
	};
	struct broker_consumer *k;

	if (b->consumers.by_id.count >= b->consumers.max)
		return -ENOSPC;
	memcpy(m.consumer_open.consumer_uuid, params->uuid, RP_UUID_BYTES);
	m.mbuf = broker_chain(b, parts, 2);
	if (!m.mbuf)
		return -EAGAIN;
	k = broker_alloc(sizeof(*k) + name.length);
	k->broker = b;
	k->ops = params->ops;
	k->ctx = params->ctx;
	k->user = params->user;
	k->shard = rp_hash_pick(params->hash, b->shards);
	memcpy(k->uuid, params->uuid, RP_UUID_BYTES);
	k->name_length = (uint8_t)name.length;
	memcpy(k->name, name.data, name.length);
	rp_list_init(&k->backlog);
	if (broker_replay_attach(b, k, m.consumer_open.start_revision) < 0) {
		rte_pktmbuf_free(m.mbuf);
		free(k);
		return -ESTALE;
	}
	rp_hmap_add(&b->consumers.by_id, &k->by_id, id);
	if (k->user)
		rp_hmap_add(&b->consumers.by_uuid, &k->by_uuid, user_key(params->hash, k->uuid));
	/* The shard uses the consumer's id as the token of the response. */
	broker_expect_response_to(b, id, on_opened, k);
	broker_send(b, k->shard, &m);
	*revision = created_revision;
	b->counters.consumers_opened++;
	return 0;
}

/* Hands a message that the client never received back to the shard. */
static void send_returned(struct rp_broker *b, unsigned shard, uint64_t consumer, uint64_t id)
{
	const struct rp_ring_msg m = {
		.type = RP_RING_MSG_RETURNED,
		.returned = {.consumer = consumer, .message_id = id},
	};

	broker_send(b, shard, &m);
}

void broker_consumer_close(void *backend, uint64_t id, enum rp_consumer_close reason)
{
	static const enum rp_queue_close reasons[] = {
		[RP_CONSUMER_CLOSE_DISCONNECTED] = RP_QUEUE_CLOSE_ENDED,
		[RP_CONSUMER_CLOSE_LEFT] = RP_QUEUE_CLOSE_LEFT,
		[RP_CONSUMER_CLOSE_SHUTDOWN] = RP_QUEUE_CLOSE_SERVER,
	};
	struct rp_broker *b = backend;
	struct broker_consumer *k = broker_consumer_find(b, id);
	const struct rp_ring_msg m = {
		.type = RP_RING_MSG_CONSUMER_CLOSE,
		.consumer_close = {.consumer = id, .reason = reasons[reason]},
	};
	struct rp_list *n;

	if (!k)
		return;
	/* Return the backlog first, so that other consumers can have those messages at once. */
	rp_list_foreach (n, &k->backlog)
		send_returned(b, k->shard, id,
			rp_list_entry(n, struct broker_backlogged, node)->delivery.message_id);
	broker_send(b, k->shard, &m);
	consumer_free(b, k);
}

void broker_on_consumer_ended(struct rp_broker *b, const struct rp_ring_msg *m)
{
	static const char *const reasons[] = {
		[RP_QUEUE_END_REPLACED] = RP_CONSUMER_TEXT_REPLACED,
		[RP_QUEUE_END_REMOVED] = "queue consumer: its registration was deleted",
		[RP_QUEUE_END_STOPPING] = "etcdserver: server stopped",
		[RP_QUEUE_END_DRAINING] = RP_BROKER_TEXT_DRAINING,
	};
	struct broker_consumer *k = broker_consumer_find(b, m->consumer_ended.consumer);
	enum rp_queue_end reason = m->consumer_ended.reason;

	if (k)
		consumer_end(k, reasons[reason],
			reason == RP_QUEUE_END_DRAINING || reason == RP_QUEUE_END_STOPPING);
}

static void consumer_drop(struct rp_hmap_node *n, void *ctx)
{
	consumer_free(ctx, RP_CONTAINER_OF(n, struct broker_consumer, by_id));
}

void broker_consumers_free(struct rp_broker *b)
{
	rp_hmap_each(&b->consumers.by_id, consumer_drop, b);
	rp_hmap_free(&b->consumers.by_id);
	rp_hmap_free(&b->consumers.by_uuid);
}

/* ---- Delivering ---- */

/* Returns the length of the message key and the job metadata, which precede the value. */
static uint32_t head_length(const struct rp_ring_delivery *d)
{
	return (uint32_t)d->key_length + d->job.meta_length;
}

/* Copies the job's id, deadline and limits into the delivery that the API receives. */
static void describe_job(const struct rp_broker *b, const struct rp_ring_delivery *d,
	const uint8_t *head, struct rp_delivery *out)
{
	uint64_t deadline_ns = rp_ring_delivery_deadline_ns(d);
	struct rp_meta meta;

	if (!rp_meta_read(&meta, (struct rp_span){head + d->key_length, d->job.meta_length}))
		return;
	out->job_id = d->job.request;
	out->left_us = deadline_ns > b->now.ns ? (deadline_ns - b->now.ns) / RP_NS_PER_US : 0;
	/* The broker may have read the clock before the shard did, but time left never grows. */
	out->left_us = RP_MIN(out->left_us, d->job.left_us);
	out->priority = d->job.priority;
	out->max_bytes = meta.max_bytes;
}

/*
 * Closes and frees a consumer whose API has refused a message with a permanent error. The shard
 * would otherwise offer the same message to the same consumer forever. The client may reconnect,
 * which restarts the consumer's revisions from a value that both sides agree on.
 */
static void consumer_fail(struct rp_broker *b, struct broker_consumer *k, int error)
{
	const struct rp_consumer_ops *ops = k->ops;
	uint64_t id = k->by_id.key;
	void *ctx = k->ctx;

	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"queue \"%.*s\": closing a consumer that cannot receive a message, and returning the message to the queue: %s",
		(int)k->name_length, (const char *)k->name, strerror(-error));
	broker_consumer_close(b, id, RP_CONSUMER_CLOSE_DISCONNECTED);
	ops->end(ctx, id, "queue consumer: a message could not be delivered; connect again", true);
}

/*
 * Passes one message to the API. `head` points to the key and the job metadata. Returns false under
 * backpressure, in which case the caller keeps the message. After a permanent error, the message
 * goes back to the shard and `k` is freed.
 */
static bool deliver(struct rp_broker *b, struct broker_consumer *k,
	const struct rp_ring_delivery *d, const uint8_t *head, const struct rp_span *value,
	unsigned value_count)
{
	struct rp_delivery delivery = {
		.message_id = d->message_id,
		.key = {head, d->key_length},
		.value = value,
		.value_count = value_count,
		.revision = (int64_t)d->revision,
		.attempt = d->attempt,
	};
	int rc;

	if (d->job.kind == RP_PROCESS_REQUEST)
		describe_job(b, d, head, &delivery);
	if (d->job.kind == RP_PROCESS_OUTPUT || d->job.kind == RP_PROCESS_END)
		broker_replay_keep(
			b, k, d, (struct rp_span){head, head_length(d)}, value, value_count);
	/* A callback that accepts the message may also close the consumer, which frees `k`. */
	rc = k->ops->deliver(k->ctx, k->by_id.key, &delivery);
	if (rc == 0) {
		b->counters.deliveries++;
		return true;
	}
	if (k->history)
		broker_replay_discard(b, k->history, d->message_id);
	if (rc == -EAGAIN)
		return false;
	send_returned(b, k->shard, d->consumer, d->message_id);
	consumer_fail(b, k, rc);
	return true;
}

/*
 * Describes the value in an mbuf chain as spans, and returns their number. If the value had to be
 * copied, *copy is the buffer that the caller must free.
 */
static unsigned value_pieces(
	const struct rte_mbuf *m, uint32_t head_length, struct rp_span *pieces, void **copy)
{
	size_t length = m->pkt_len - head_length;
	unsigned n = 0;

	*copy = NULL;
	if (m->nb_segs > PIECES_MAX) {
		*copy = broker_alloc(length + 1);
		pieces[0] = (struct rp_span){*copy, length};
		rp_mbuf_copy_out(m, head_length, *copy, length);
		return 1;
	}
	for (size_t skip = head_length; m; m = m->next, skip = 0)
		if (m->data_len > skip)
			pieces[n++] =
				(struct rp_span){rte_pktmbuf_mtod_offset(m, const uint8_t *, skip),
					m->data_len - skip};
	return n;
}

static bool deliver_mbuf(
	struct rp_broker *b, struct broker_consumer *k, const struct rp_ring_msg *m)
{
	struct rp_span pieces[PIECES_MAX];
	void *copy;
	unsigned n = value_pieces(m->mbuf, head_length(&m->delivery), pieces, &copy);
	bool done =
		deliver(b, k, &m->delivery, rte_pktmbuf_mtod(m->mbuf, const uint8_t *), pieces, n);

	free(copy);
	return done;
}

void broker_on_delivery(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct broker_consumer *k = broker_consumer_find(b, m->delivery.consumer);
	uint32_t length = m->mbuf->pkt_len;

	if (k && m->delivery.job.kind == RP_PROCESS_REQUEST)
		broker_job_track(b, k, m);
	if (m->delivery.already_written) {
		/* The client received the job before it reconnected, so tracking is enough. */
	} else if (!k) {
		/* CONSUMER_CLOSE is on its way to the shard, which then redelivers the message. */
		b->counters.deliveries_late++;
	} else if (!rp_list_empty(&k->backlog) || !deliver_mbuf(b, k, m)) {
		rp_mbuf_copy_out(
			m->mbuf, 0, broker_backlog_append(k, &m->delivery, length), length);
		b->counters.deliveries_deferred++;
	}
	rte_pktmbuf_free(m->mbuf);
}

void broker_consumer_writable(void *backend, uint64_t id)
{
	struct rp_broker *b = backend;
	struct broker_consumer *k;

	/* Each delivery may close the consumer, so look the consumer up again every time. */
	while ((k = broker_consumer_find(b, id)) && !rp_list_empty(&k->backlog)) {
		struct broker_backlogged *entry = rp_list_entry(
			rp_list_pop_front(&k->backlog), struct broker_backlogged, node);
		uint32_t head = head_length(&entry->delivery);
		struct rp_span value = {entry->bytes + head, entry->length - head};

		if (!deliver(b, k, &entry->delivery, entry->bytes, &value, 1)) {
			rp_list_push_front(&k->backlog, &entry->node);
			return;
		}
		free(entry);
	}
}

void broker_consumer_written(void *backend, uint64_t id, uint64_t message_id)
{
	struct rp_broker *b = backend;
	struct broker_consumer *k = broker_consumer_find(b, id);

	if (!k)
		return;
	if (k->history)
		broker_replay_written(k->history, message_id);
	broker_send_written(b, k->shard, id, message_id);
}

/* ---- Taking messages back ---- */

/* Removes a message from a consumer's backlog. Returns false if the backlog has no match. */
static bool backlog_remove(struct broker_consumer *k, uint64_t message_id)
{
	struct rp_list *n;

	rp_list_foreach (n, &k->backlog) {
		struct broker_backlogged *entry = rp_list_entry(n, struct broker_backlogged, node);

		if (entry->delivery.message_id == message_id) {
			backlogged_free(entry);
			return true;
		}
	}
	return false;
}

void broker_on_recall(struct rp_broker *b, const struct rp_ring_msg *m)
{
	struct broker_consumer *k = broker_consumer_find(b, m->recall.consumer);

	if (k && backlog_remove(k, m->recall.message_id))
		send_returned(b, k->shard, m->recall.consumer, m->recall.message_id);
}

void broker_on_withdraw(struct rp_broker *b, const struct rp_ring_msg *m)
{
	const struct rp_ring_withdraw *w = &m->withdraw;
	struct broker_consumer *k = broker_consumer_find(b, w->consumer);
	struct rp_span key = {rte_pktmbuf_mtod(m->mbuf, const uint8_t *), w->key_length};

	b->counters.withdrawals += k != NULL;
	if (k && !backlog_remove(k, w->message_id))
		k->ops->withdraw(k->ctx, w->consumer, w->message_id, key, (int64_t)w->revision);
	rte_pktmbuf_free(m->mbuf);
}
