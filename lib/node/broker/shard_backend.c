/* SPDX-License-Identifier: Apache-2.0 */

/* The control end of queue operations, deliveries and the unary path. */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/revision.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <cluster/stream/deliver.h>
#include <node/broker/job_priv.h>

/** status u32, epoch u32, dispatcher u64, little-endian: what DeliverOne answers. */
#define UNARY_ANSWER_BYTES 16
/** Pieces of a value that one delivery hands on without a copy. */
#define PIECES_MAX 64
/** A put takes none of the pool's last part: half of what lib/node/embed keeps for operations. */
#define BROKER_RESERVE_PART 32

#define ENGINE_TOKENS (RP_BROKER_REQUEST_FLAG | RP_BROKER_OUTPUT_FLAG)

/* ---- operations ---- */

/* Parts that go with an operation: the name, and what is behind it. */
static unsigned op_parts(enum rp_ring_msg_type type)
{
	if (type == RP_RING_MSG_PUT || type == RP_RING_MSG_ACK_BATCH)
		return 3;
	return type == RP_RING_MSG_JOB_CANCEL ? 2 : 1;
}

/* By uuid and queue: one of several that have the same is enough to say no. */
static uint64_t user_key(uint32_t hash, const uint8_t uuid[RP_UUID_BYTES])
{
	uint64_t key;

	memcpy(&key, uuid, sizeof(key));
	return key ^ hash;
}

/* The consumer that it names is here, and somebody else's. */
static bool is_of_another(struct rp_broker *c, const struct rp_broker_queue_op *op)
{
	uint64_t key = user_key(op->hash, op->uuid);
	struct rp_hmap_node *n;

	if (op->user == 0 || c->users.count == 0 || (op->flags & RP_QMSG_NO_HOLDER) ||
		(op->type != RP_RING_MSG_ACK && op->type != RP_RING_MSG_REJECT))
		return false;
	for (n = *rp_hmap_chain(&c->users, key); n; n = n->next) {
		const struct broker_consumer *k =
			RP_CONTAINER_OF(n, struct broker_consumer, by_uuid);

		if (n->key == key && memcmp(k->uuid, op->uuid, RP_UUID_BYTES) == 0 &&
			span_equal((struct rp_span){k->name, k->name_length}, op->name))
			return k->user != op->user;
	}
	return false;
}

/* Builds the ring message for a client's operation. The caller adds the mbuf. */
static struct rp_ring_msg op_message(const struct rp_broker_queue_op *op, uint64_t token)
{
	struct rp_ring_msg m = {
		.type = (uint8_t)op->type,
		.name_length = (uint16_t)op->name.length,
		.hash = op->hash,
	};
	struct rp_ring_message_op target = {
		.token = token, .message_id = op->idx, .flags = op->flags};

	memcpy(target.consumer_uuid, op->uuid, RP_UUID_BYTES);
	if (op->type == RP_RING_MSG_PUT) {
		m.put = (struct rp_ring_put){
			.token = token, .key_length = (uint16_t)op->tail.length};
	} else if (op->type == RP_RING_MSG_ACK) {
		m.ack = target;
	} else if (op->type == RP_RING_MSG_GET) {
		m.get = target;
	} else if (op->type == RP_RING_MSG_REJECT) {
		m.reject = target;
	} else if (op->type == RP_RING_MSG_ACK_BATCH) {
		m.ack_batch = (struct rp_ring_ack_batch){
			.token = token, .count = (uint32_t)(op->value.length / sizeof(uint64_t))};
		memcpy(m.ack_batch.consumer_uuid, op->uuid, RP_UUID_BYTES);
		RP_ASSERT(m.ack_batch.count > 0 && m.ack_batch.count <= RP_RING_ACK_BATCH_MAX);
	} else if (op->type == RP_RING_MSG_PURGE) {
		m.purge = (struct rp_ring_purge){
			.token = token, .action = op->flags, .messages_max = (uint32_t)op->idx};
	} else {
		RP_ASSERT(op->type == RP_RING_MSG_JOB_CANCEL);
		m.job_cancel = (struct rp_ring_job_cancel){.token = token, .job_id = op->idx};
	}
	return m;
}

int rp_broker_queue_op(struct rp_broker *c, const struct rp_broker_queue_op *op, uint64_t token,
	struct rp_repl_now now)
{
	unsigned shard = rp_hash_pick(op->hash, c->shards);
	struct rp_span parts[3] = {op->name, op->tail, op->value};
	struct rp_ring_msg m;

	c->now = now;
	RP_ASSERT(!(token & (BROKER_CONSUMER_FLAG | BROKER_LETTER_FLAG | RP_BROKER_REQUEST_FLAG |
				    RP_BROKER_OUTPUT_FLAG)));
	RP_ASSERT(op->name.length <= RP_NAME_BYTES_MAX);
	if (is_of_another(c, op)) {
		const struct rp_broker_answer no = {.status = RP_Q_NOT_HOLDER};

		c->ops->queue_answer(c->ctx, token, &no);
		return 0;
	}
	broker_accepted_send(c);
	if (!rp_list_empty(&c->posts[shard]) || c->ops->tokens(c->ctx, shard, op->type) == 0)
		goto wait;
	if (op->type == RP_RING_MSG_ACK_BATCH &&
		c->acks_open[shard] == RP_RING_ACK_BATCHES_PENDING_MAX)
		goto wait;
	/* What is left is for those who empty the pool; and puts on their way give back theirs. */
	if (op->type == RP_RING_MSG_PUT &&
		rte_mempool_avail_count(c->pool) < c->pool->size / BROKER_RESERVE_PART)
		goto wait;
	if (op->type == RP_RING_MSG_PUT &&
		(broker_job_put(c, op, token) == 0 || broker_request_put(c, op, token) == 0))
		return 0;
	m = op_message(op, token);
	m.mbuf = broker_chain(c, parts, op_parts(op->type));
	if (!m.mbuf)
		goto wait;
	if (c->ops->post(c->ctx, shard, &m) != 0) {
		rte_pktmbuf_free(m.mbuf);
		goto wait;
	}
	if (op->type == RP_RING_MSG_PUT)
		c->counters.queue_puts++;
	else if (op->type == RP_RING_MSG_ACK)
		c->counters.queue_acks++;
	else if (op->type == RP_RING_MSG_ACK_BATCH) {
		c->counters.queue_acks += m.ack_batch.count;
		c->acks_open[shard]++;
	} else if (op->type == RP_RING_MSG_GET)
		c->counters.queue_gets++;
	else if (op->type == RP_RING_MSG_REJECT)
		c->counters.queue_rejects++;
	else if (op->type == RP_RING_MSG_JOB_CANCEL)
		c->counters.queue_cancels++;
	return 0;

wait:
	c->counters.queue_waits++;
	return -EAGAIN;
}

/* The value behind the tail, as spans of the chain where it has few segments, else as one copy. */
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

static void on_answer(struct rp_broker *c, const struct rp_ring_msg *m)
{
	struct rp_broker_answer a = {
		.status = m->response.status,
		.deleted = m->response.deleted,
		.kept = m->response.kept,
		.refusal = m->response.refusal,
		.revision = m->response.revision,
		.attempt = m->response.attempt,
		.has_message = m->mbuf != NULL,
	};
	void *copy = NULL;

	if (m->response.token & BROKER_CONSUMER_FLAG) {
		struct broker_consumer *k =
			broker_consumer_find(c, m->response.token & ~BROKER_CONSUMER_FLAG);

		if (k && m->response.status != RP_Q_OK) {
			uint64_t handle = k->by_handle.key;

			broker_consumer_free(c, k);
			c->ops->consumer_end(
				c->ctx, handle, rp_qstatus_text(m->response.status), false);
		} else if (k) {
			/* What it has missed comes first. */
			rp_broker_consumer_room(c, k->by_handle.key);
		}
		rte_pktmbuf_free(m->mbuf);
		return;
	}
	if (m->response.token & BROKER_LETTER_FLAG) {
		broker_letter_answered(c, m);
		return;
	}
	/* Embedders' and services' tokens have bits of their own above these. */
	if ((m->response.token & ENGINE_TOKENS) == RP_BROKER_REQUEST_FLAG) {
		broker_request_answered(c, m);
		return;
	}
	if ((m->response.token & ENGINE_TOKENS) == RP_BROKER_OUTPUT_FLAG) {
		broker_job_answered(c, m);
		return;
	}
	if (m->mbuf) {
		size_t head = (size_t)m->response.key_length + m->response.meta_length;
		size_t length = m->mbuf->pkt_len - head;

		copy = broker_alloc(length + 1);
		rp_mbuf_copy_out(m->mbuf, head, copy, length);
		a.tail = (struct rp_span){
			rte_pktmbuf_mtod(m->mbuf, const uint8_t *), m->response.key_length};
		a.value = (struct rp_span){copy, length};
	}
	c->ops->queue_answer(c->ctx, m->response.token, &a);
	free(copy);
	rte_pktmbuf_free(m->mbuf);
}

/* ---- consumers ---- */

struct broker_consumer *broker_consumer_find(struct rp_broker *c, uint64_t handle)
{
	struct rp_hmap_node *n = rp_hmap_find(&c->consumers, handle);

	return n ? RP_CONTAINER_OF(n, struct broker_consumer, by_handle) : NULL;
}

static void held_free(struct broker_held *h)
{
	rp_list_unlink(&h->node);
	free(h);
}

void broker_consumer_free(struct rp_broker *c, struct broker_consumer *k)
{
	while (!rp_list_empty(&k->held))
		held_free(rp_list_entry(k->held.next, struct broker_held, node));
	if (k->reader)
		broker_replay_leave(c, k->reader);
	rp_hmap_remove(&c->consumers, &k->by_handle);
	if (k->user)
		rp_hmap_remove(&c->users, &k->by_uuid);
	free(k);
}

void rp_broker_consumer_user(struct rp_broker *c, uint64_t consumer, uint64_t user)
{
	struct broker_consumer *k = broker_consumer_find(c, consumer);

	if (!k || k->user || !user)
		return;
	k->user = user;
	rp_hmap_insert(
		&c->users, &k->by_uuid, user_key(rp_queue_hash(k->name, k->name_length), k->uuid));
}

int rp_broker_consumer_open(struct rp_broker *c, uint64_t consumer, struct rp_span name,
	uint32_t hash, const uint8_t uuid[RP_UUID_BYTES], int64_t start_revision, int64_t *revision,
	struct rp_repl_now now)
{
	unsigned shard = rp_hash_pick(hash, c->shards);
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_CONSUMER_OPEN,
		.name_length = (uint16_t)name.length,
		.hash = hash,
		.consumer_open = {.consumer = consumer | BROKER_CONSUMER_FLAG,
			.start_revision = start_revision > 0 ? (uint64_t)start_revision : 0,
			.created_revision =
				(uint64_t)rp_revision_of_watch(start_revision, now.wall_us)},
	};
	struct rp_span parts[2] = {name, broker_consumer_fields(c, name, uuid)};
	struct broker_consumer *k;

	c->now = now;
	RP_ASSERT(!(consumer & BROKER_CONSUMER_FLAG));
	if (c->consumers.count >= c->consumers_max)
		return -ENOSPC;
	memcpy(m.consumer_open.consumer_uuid, uuid, RP_UUID_BYTES);
	m.mbuf = broker_chain(c, parts, 2);
	if (!m.mbuf)
		return -EAGAIN;
	k = broker_alloc(sizeof(*k) + name.length);
	k->shard = shard;
	memcpy(k->uuid, uuid, RP_UUID_BYTES);
	k->name_length = (uint8_t)name.length;
	memcpy(k->name, name.data, name.length);
	rp_list_init(&k->held);
	if (broker_replay_open(c, k, m.consumer_open.start_revision) < 0) {
		rte_pktmbuf_free(m.mbuf);
		free(k);
		return -ESTALE;
	}
	rp_hmap_insert(&c->consumers, &k->by_handle, consumer);
	broker_send(c, shard, &m);
	/* Below every delivery to come: those of before are sent again from start_revision on. */
	*revision = (int64_t)m.consumer_open.created_revision;
	c->counters.consumers_opened++;
	return 0;
}

void rp_broker_consumer_close(struct rp_broker *c, uint64_t consumer, enum rp_queue_close how)
{
	struct broker_consumer *k = broker_consumer_find(c, consumer);
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_CONSUMER_CLOSE,
		.consumer_close = {.consumer = consumer | BROKER_CONSUMER_FLAG, .reason = how},
	};

	if (!k)
		return;
	/* What no client saw goes back first, so that it is free for another consumer at once. */
	while (!rp_list_empty(&k->held)) {
		struct broker_held *h = rp_list_entry(k->held.next, struct broker_held, node);
		struct rp_ring_msg back = {
			.type = RP_RING_MSG_RETURNED,
			.returned = {.consumer = m.consumer_close.consumer,
				.message_id = h->m.delivery.message_id},
		};

		broker_send(c, k->shard, &back);
		held_free(h);
	}
	broker_send(c, k->shard, &m);
	broker_consumer_free(c, k);
}

void rp_broker_consumer_accepted(struct rp_broker *c, uint64_t consumer, uint64_t idx)
{
	struct broker_consumer *k = broker_consumer_find(c, consumer);
	uint64_t token = consumer | BROKER_CONSUMER_FLAG;

	if (!k)
		return;
	if (k->reader)
		broker_replay_written(k->reader, idx);
	if (c->accepted.written.consumer == token &&
		c->accepted.written.first_id + c->accepted.written.count == idx) {
		c->accepted.written.count++;
		return;
	}
	broker_accepted_send(c);
	c->accepted = (struct rp_ring_msg){.type = RP_RING_MSG_WRITTEN,
		.written = {.consumer = token, .first_id = idx, .count = 1}};
	c->accepted_shard = k->shard;
	if (!c->in_burst)
		broker_accepted_send(c);
}

static int show(struct rp_broker *c, struct broker_consumer *k, const struct rp_ring_msg *m,
	const uint8_t *tail, const struct rp_span *value, unsigned value_count)
{
	struct rp_broker_delivery d = {
		.idx = m->delivery.message_id,
		.tail = {tail, m->delivery.key_length},
		.value = value,
		.value_count = value_count,
		.revision = (int64_t)m->delivery.revision,
		.attempt = m->delivery.attempt,
	};
	const struct rp_qmsg_process *p = &m->delivery.job;
	struct rp_meta meta;
	int rc;

	if (p->kind == RP_PROCESS_REQUEST &&
		rp_meta_read(
			&meta, (struct rp_span){tail + m->delivery.key_length, p->meta_length})) {
		uint64_t deadline_ns = rp_ring_delivery_deadline_ns(&m->delivery);

		d.request = p->request;
		d.left_us = deadline_ns > c->now.ns ? (deadline_ns - c->now.ns) / RP_NS_PER_US : 0;
		d.priority = p->priority;
		d.max_bytes = meta.max_bytes;
		d.reply_to = meta.reply_to;
	}
	if (p->kind == RP_PROCESS_OUTPUT || p->kind == RP_PROCESS_END)
		broker_replay_keep(c, k, m,
			(struct rp_span){tail, (size_t)m->delivery.key_length + p->meta_length},
			value, value_count);
	/* Who takes it may close the consumer at once. */
	rc = c->ops->deliver(c->ctx, k->by_handle.key, &d);
	if (rc == 0)
		c->counters.deliveries++;
	else if (k->reader)
		broker_replay_unshown(c, k->reader, m->delivery.message_id);
	return rc;
}

/* What cannot be shown at all goes back; -EAGAIN: it waits. */
static int shown(struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m, int rc)
{
	struct rp_ring_msg back = {
		.type = RP_RING_MSG_RETURNED,
		.returned = {.consumer = m->delivery.consumer,
			.message_id = m->delivery.message_id},
	};

	if (rc == 0 || rc == -EAGAIN)
		return rc;
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING, "a delivery could not be shown: %s", strerror(-rc));
	broker_send(c, shard, &back);
	return 0;
}

/* What stands before the value. */
static uint32_t head_length(const struct rp_ring_msg *m)
{
	return (uint32_t)m->delivery.key_length + m->delivery.job.meta_length;
}

static int show_mbuf(struct rp_broker *c, struct broker_consumer *k, const struct rp_ring_msg *m)
{
	struct rp_span pieces[PIECES_MAX];
	unsigned shard = k->shard;
	void *copy;
	unsigned n = value_pieces(m->mbuf, head_length(m), pieces, &copy);
	int rc = show(c, k, m, rte_pktmbuf_mtod(m->mbuf, const uint8_t *), pieces, n);

	free(copy);
	return shown(c, shard, m, rc);
}

static int show_held(struct rp_broker *c, struct broker_consumer *k, const struct broker_held *h)
{
	uint32_t head = head_length(&h->m);
	struct rp_span value = {h->bytes + head, h->length - head};
	unsigned shard = k->shard;

	return shown(c, shard, &h->m, show(c, k, &h->m, h->bytes, &value, 1));
}

uint8_t *broker_hold(struct broker_consumer *k, const struct rp_ring_msg *m, size_t length)
{
	struct broker_held *h = broker_alloc(sizeof(*h) + length);

	h->m = *m;
	h->m.mbuf = NULL;
	h->length = length;
	rp_list_push_back(&k->held, &h->node);
	return h->bytes;
}

static void hold(struct rp_broker *c, struct broker_consumer *k, const struct rp_ring_msg *m)
{
	rp_mbuf_copy_out(m->mbuf, 0, broker_hold(k, m, m->mbuf->pkt_len), m->mbuf->pkt_len);
	c->counters.deliveries_deferred++;
}

static void on_delivery(struct rp_broker *c, const struct rp_ring_msg *m)
{
	struct broker_consumer *k =
		broker_consumer_find(c, m->delivery.consumer & ~BROKER_CONSUMER_FLAG);

	if (k && m->delivery.job.kind == RP_PROCESS_REQUEST)
		broker_job_learn(c, k, m, &m->delivery.job);
	if (m->delivery.already_written)
		/* Its client has it. */
		;
	else if (!k)
		/* Its close is on the way to the shard, which offers the message again. */
		c->counters.deliveries_late++;
	else if (!rp_list_empty(&k->held) || show_mbuf(c, k, m) == -EAGAIN)
		hold(c, k, m);
	rte_pktmbuf_free(m->mbuf);
}

void rp_broker_consumer_room(struct rp_broker *c, uint64_t consumer)
{
	struct broker_consumer *k;

	while ((k = broker_consumer_find(c, consumer)) && !rp_list_empty(&k->held)) {
		struct broker_held *h =
			rp_list_entry(rp_list_pop_front(&k->held), struct broker_held, node);

		if (show_held(c, k, h) != 0) {
			rp_list_push_front(&k->held, &h->node);
			return;
		}
		free(h);
	}
}

static struct broker_held *held_find(struct broker_consumer *k, uint64_t idx)
{
	struct rp_list *n;

	rp_list_foreach (n, &k->held) {
		struct broker_held *h = rp_list_entry(n, struct broker_held, node);

		if (h->m.delivery.message_id == idx)
			return h;
	}
	return NULL;
}

static void on_recall(struct rp_broker *c, const struct rp_ring_msg *m)
{
	struct broker_consumer *k =
		broker_consumer_find(c, m->recall.consumer & ~BROKER_CONSUMER_FLAG);
	struct broker_held *h = k ? held_find(k, m->recall.message_id) : NULL;
	struct rp_ring_msg back = {.type = RP_RING_MSG_RETURNED, .returned = m->recall};

	if (!h)
		return;
	held_free(h);
	broker_send(c, k->shard, &back);
}

static void on_withdraw(struct rp_broker *c, const struct rp_ring_msg *m)
{
	struct broker_consumer *k =
		broker_consumer_find(c, m->withdraw.consumer & ~BROKER_CONSUMER_FLAG);
	struct broker_held *h = k ? held_find(k, m->withdraw.message_id) : NULL;
	struct rp_span tail = {rte_pktmbuf_mtod(m->mbuf, const uint8_t *), m->withdraw.key_length};

	if (h)
		held_free(h);
	else if (k)
		c->ops->withdraw(c->ctx, k->by_handle.key, m->withdraw.message_id, tail,
			(int64_t)m->withdraw.revision);
	c->counters.withdrawals += k != NULL;
	rte_pktmbuf_free(m->mbuf);
}

static void on_consumer_ended(struct rp_broker *c, const struct rp_ring_msg *m)
{
	static const char *const reasons[] = {
		[RP_QUEUE_END_REPLACED] =
			"queue consumer: replaced by a later watch of the same uuid",
		[RP_QUEUE_END_REMOVED] = "queue consumer: its registration was deleted",
		[RP_QUEUE_END_STOPPING] = "etcdserver: server stopped",
		[RP_QUEUE_END_DRAINING] = RP_BROKER_TEXT_DRAINING,
	};
	struct broker_consumer *k =
		broker_consumer_find(c, m->consumer_ended.consumer & ~BROKER_CONSUMER_FLAG);
	uint64_t handle;

	if (!k)
		return;
	handle = k->by_handle.key;
	broker_consumer_free(c, k);
	c->ops->consumer_end(c->ctx, handle, reasons[m->consumer_ended.reason],
		m->consumer_ended.reason == RP_QUEUE_END_DRAINING ||
			m->consumer_ended.reason == RP_QUEUE_END_STOPPING);
}

/* ---- the unary path ---- */

static void unary_failed(struct rp_broker *c, unsigned shard, uint64_t token)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_FALLBACK_OUT_DONE,
		.fallback_out_done = {.token = token, .failed = true}};

	c->counters.grpc_fallback_failed++;
	broker_send(c, shard, &m);
}

static void on_unary_out(struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m)
{
	struct broker_unary *u = broker_alloc(sizeof(*u));
	size_t length = m->mbuf->pkt_len;
	uint8_t *frame = broker_alloc(length);

	u->shard = shard;
	u->token = m->fallback_out.token;
	rp_hmap_insert(&c->unaries, &u->by_id, ++c->unary_id_last);
	rp_mbuf_copy_out(m->mbuf, 0, frame, length);
	rte_pktmbuf_free(m->mbuf);
	c->counters.grpc_fallback_sent++;
	if (c->ops->unary_call(
		    c->ctx, m->fallback_out.node, (struct rp_span){frame, length}, u->by_id.key)) {
		rp_hmap_remove(&c->unaries, &u->by_id);
		free(u);
		unary_failed(c, shard, m->fallback_out.token);
	}
	free(frame);
}

void rp_broker_unary_result(struct rp_broker *c, uint64_t token, bool failed, struct rp_span answer)
{
	struct rp_hmap_node *n = rp_hmap_find(&c->unaries, token);
	struct rp_reader r = rp_reader_of(answer.data, answer.length);
	struct rp_ring_msg m = {.type = RP_RING_MSG_FALLBACK_OUT_DONE};
	struct broker_unary *u;
	uint32_t status;

	if (!n)
		return;
	u = RP_CONTAINER_OF(n, struct broker_unary, by_id);
	m.fallback_out_done.token = u->token;
	status = rp_read_le32(&r);
	m.fallback_out_done.epoch = rp_read_le32(&r);
	m.fallback_out_done.dispatcher = rp_read_le64(&r);
	m.fallback_out_done.status = status;
	if (failed || r.bad || status >= RP_QSTATUS_COUNT)
		unary_failed(c, u->shard, u->token);
	else
		broker_send(c, u->shard, &m);
	rp_hmap_remove(&c->unaries, &u->by_id);
	free(u);
}

int rp_broker_unary_in(struct rp_broker *c, uint64_t node, struct rp_span frame, uint64_t token)
{
	int shard = rp_deliver_fallback_shard(frame.data, frame.length, c->shards);
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_FALLBACK_IN, .fallback_in = {.token = token, .node = node}};

	if (shard < 0) {
		c->counters.grpc_fallback_malformed++;
		return -EINVAL;
	}
	broker_accepted_send(c);
	if (!rp_list_empty(&c->posts[shard]) ||
		c->ops->tokens(c->ctx, (unsigned)shard, RP_RING_MSG_FALLBACK_IN) == 0)
		return -EAGAIN;
	m.mbuf = broker_chain(c, &frame, 1);
	if (!m.mbuf)
		return -EAGAIN;
	if (c->ops->post(c->ctx, (unsigned)shard, &m) != 0) {
		rte_pktmbuf_free(m.mbuf);
		return -EAGAIN;
	}
	c->counters.grpc_fallback_received++;
	return 0;
}

static void on_unary_done(struct rp_broker *c, const struct rp_ring_msg *m)
{
	uint8_t bytes[UNARY_ANSWER_BYTES];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	rp_write_le32(&w, m->fallback_in_done.status);
	rp_write_le32(&w, m->fallback_in_done.epoch);
	rp_write_le64(&w, m->fallback_in_done.dispatcher);
	c->ops->unary_answer(c->ctx, m->fallback_in_done.token,
		(struct rp_span){bytes, m->fallback_in_done.failed ? 0 : sizeof(bytes)});
}

/* ---- what the rings bring ---- */

static void on_named(struct rp_broker *c, const struct rp_ring_msg *m)
{
	struct rp_span name = {rte_pktmbuf_mtod(m->mbuf, const uint8_t *), m->name_length};

	if (m->type == RP_RING_MSG_CLAIMED)
		broker_on_claimed(c, name, m->claimed.epoch, m->claimed.pinned);
	else if (m->type == RP_RING_MSG_RELEASED)
		broker_on_released(c, name, m->released.epoch);
	else
		broker_on_consumer_here(
			c, name, m->consumer_presence.consumer_uuid, m->consumer_presence.presence);
	rte_pktmbuf_free(m->mbuf);
}

void rp_broker_on_message(
	struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m, struct rp_repl_now now)
{
	c->now = now;
	switch ((enum rp_ring_msg_type)m->type) {
	case RP_RING_MSG_RESPONSE:
		c->acks_open[shard] -= m->response.ack_batch;
		on_answer(c, m);
		return;
	case RP_RING_MSG_DELIVERY:
		on_delivery(c, m);
		return;
	case RP_RING_MSG_RECALL:
		on_recall(c, m);
		return;
	case RP_RING_MSG_WITHDRAW:
		on_withdraw(c, m);
		return;
	case RP_RING_MSG_CONSUMER_ENDED:
		on_consumer_ended(c, m);
		return;
	case RP_RING_MSG_CLAIMED:
	case RP_RING_MSG_RELEASED:
	case RP_RING_MSG_CONSUMER_PRESENCE:
		on_named(c, m);
		return;
	case RP_RING_MSG_FALLBACK_OUT:
		on_unary_out(c, shard, m);
		return;
	case RP_RING_MSG_FALLBACK_IN_DONE:
		on_unary_done(c, m);
		return;
	case RP_RING_MSG_LINK_STATE:
		return; /* the shards know; control learns of peers by its own channel */
	case RP_RING_MSG_COMMAND_DONE:
		c->ops->snapshot_done(c->ctx, shard, m->command_done.token);
		return;
	case RP_RING_MSG_CAPTURE:
		c->ops->tapped(c->ctx, shard, m->mbuf);
		return;
	case RP_RING_MSG_STOPPED:
		c->ops->stopped(c->ctx, shard, m->stopped.phase);
		return;
	case RP_RING_MSG_DEAD_LETTER:
		broker_on_dead_letter(c, shard, m);
		return;
	case RP_RING_MSG_POLICIES_APPLIED:
		broker_on_policies_used(c, m);
		return;
	case RP_RING_MSG_JOB_END:
		broker_on_process_end(c, shard, m);
		return;
	case RP_RING_MSG_JOB_ABANDONED:
		broker_on_cancel_ask(c, m);
		return;
	case RP_RING_MSG_JOB_RELEASED:
		broker_on_job_over(c, m);
		return;
	case RP_RING_MSG_REPLY_CREDIT:
		broker_on_output_room(c, m);
		return;
	case RP_RING_MSG_REPLY_CHUNK:
		broker_on_run_event(c, m);
		return;
	case RP_RING_MSG_PUT:
	case RP_RING_MSG_ACK:
	case RP_RING_MSG_ACK_BATCH:
	case RP_RING_MSG_GET:
	case RP_RING_MSG_REJECT:
	case RP_RING_MSG_PURGE:
	case RP_RING_MSG_JOB_CANCEL:
	case RP_RING_MSG_JOB_FAIL:
	case RP_RING_MSG_JOB_BEGUN:
	case RP_RING_MSG_REPLY_READ:
	case RP_RING_MSG_DEAD_LETTER_DONE:
	case RP_RING_MSG_SET_POLICIES:
	case RP_RING_MSG_CONSUMER_OPEN:
	case RP_RING_MSG_CONSUMER_CLOSE:
	case RP_RING_MSG_WRITTEN:
	case RP_RING_MSG_CONSUMER_ACK:
	case RP_RING_MSG_RETURNED:
	case RP_RING_MSG_SET_DISPATCHER:
	case RP_RING_MSG_SET_CONSUMER:
	case RP_RING_MSG_PIN:
	case RP_RING_MSG_SET_NODE:
	case RP_RING_MSG_SET_PEER:
	case RP_RING_MSG_SET_FALLBACK:
	case RP_RING_MSG_SET_LIMITS:
	case RP_RING_MSG_SET_SECRETS:
	case RP_RING_MSG_SET_TLS:
	case RP_RING_MSG_FALLBACK_IN:
	case RP_RING_MSG_FALLBACK_OUT_DONE:
	case RP_RING_MSG_SNAPSHOT:
	case RP_RING_MSG_IMPAIR:
	case RP_RING_MSG_TAP:
	case RP_RING_MSG_STOP:
	case RP_RING_MSG_FRAME_OUT:
	case RP_RING_MSG_FRAME_IN:
	case RP_RING_MSG_LINK:
	case RP_RING_MSG_PACKETS_IN:
	case RP_RING_MSG_PACKETS_OUT:
	case RP_RING_MSG_ICMP_IN:
	case RP_RING_MSG_NEIGH:
	case RP_RING_MSG_TYPE_COUNT:
		break;
	}
	RP_ASSERT(!"a message that control is never sent");
}

void broker_queue_free(struct rp_broker *c)
{
	broker_letter_free(c);
	broker_request_free_all(c);
	broker_job_free_all(c);
	broker_run_free_all(c);
	for (size_t i = 0; i < 1u << BROKER_CONSUMER_BITS; i++)
		while (c->consumers.chains[i])
			broker_consumer_free(c, RP_CONTAINER_OF(c->consumers.chains[i],
							struct broker_consumer, by_handle));
	broker_replay_free_all(c);
	for (size_t i = 0; i < 1u << BROKER_UNARY_BITS; i++)
		while (c->unaries.chains[i]) {
			struct broker_unary *u =
				RP_CONTAINER_OF(c->unaries.chains[i], struct broker_unary, by_id);

			rp_hmap_remove(&c->unaries, &u->by_id);
			free(u);
		}
}
