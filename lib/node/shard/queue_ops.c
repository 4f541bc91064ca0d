/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The callbacks through which the shard's queues act (struct rp_queue_ops in queue/queue.h).
 *
 * queue_send() passes a message for another node to the streams. Nearly every other callback
 * becomes a ring message to the control thread, which owns the clients and the key-value store.
 *
 * A callback that returns int may report -EAGAIN when the ring is full, and the queues then retry.
 * A callback that returns nothing uses the ring's reserve through engine_send_control().
 */

#include <errno.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <node/shard/engine_priv.h>

/* Allocates an mbuf that contains `a` followed by `b`. Returns NULL if the pool is empty. */
static struct rte_mbuf *text_mbuf(struct rp_engine *e, struct rp_span a, struct rp_span b)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(e->pool);

	if (!m)
		return NULL;
	/*
	 * The spans are queue names, message keys or job metadata, which always fit into one mbuf.
	 */
	if (a.length > 0)
		memcpy(rte_pktmbuf_append(m, (uint16_t)a.length), a.data, a.length);
	if (b.length > 0)
		memcpy(rte_pktmbuf_append(m, (uint16_t)b.length), b.data, b.length);
	return m;
}

static int queue_send(void *ctx, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns)
{
	struct rp_engine *e = ctx;

	return rp_deliver_send(e->deliver, node, m, now_ns);
}

bool engine_is_zone_isolated(void *ctx, struct rp_span name, uint64_t node)
{
	const struct rp_engine *e = ctx;

	return engine_rules_part(e->rules, name, node);
}

static void send_response(struct rp_engine *e, uint64_t token, const struct rp_queue_answer *a)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_RESPONSE,
		.mbuf = a->payload,
		.response = {.token = token,
			.revision = a->mod_revision,
			.status = a->status,
			.deleted = a->deleted,
			.attempt = a->attempt,
			.kept = a->kept,
			.refusal = a->refusal,
			.key_length = a->tail_length,
			.meta_length = a->meta_length},
	};

	engine_send_control(e, &m);
}

/* Completes an operation. The result either counts towards an ack batch or becomes a RESPONSE. */
static void queue_answer(void *ctx, uint64_t token, const struct rp_queue_answer *a)
{
	if (!engine_ack_batch_complete(ctx, token, a))
		send_response(ctx, token, a);
}

static struct rp_ring_msg delivery_of(uint64_t consumer, const struct rp_queue_delivery *d)
{
	return (struct rp_ring_msg){
		.type = RP_RING_MSG_DELIVERY,
		.mbuf = d->payload,
		.delivery = {.consumer = consumer,
			.message_id = d->idx,
			.revision = d->mod_revision,
			.attempt = d->attempt,
			.key_length = d->tail_length,
			.job = d->process},
	};
}

static int queue_deliver(void *ctx, uint64_t consumer, const struct rp_queue_delivery *d)
{
	struct rp_engine *e = ctx;
	struct rp_ring_msg m = delivery_of(consumer, d);

	return e->ops->post(e->ctx, RP_ENGINE_CONTROL, &m) == 0 ? 0 : -EAGAIN;
}

/*
 * Announces a job that the client received through another node. The control thread needs only a
 * copy of the key and the metadata, and the queue keeps the payload.
 */
static int queue_job_here(void *ctx, uint64_t consumer, const struct rp_queue_delivery *d)
{
	struct rp_engine *e = ctx;
	struct rp_ring_msg m = delivery_of(consumer, d);
	struct rp_span head = {rte_pktmbuf_mtod(d->payload, const uint8_t *),
		(size_t)d->tail_length + d->process.meta_length};

	m.delivery.already_written = true;
	m.mbuf = text_mbuf(e, head, (struct rp_span){0});
	if (!m.mbuf)
		return -EAGAIN;
	if (e->ops->post(e->ctx, RP_ENGINE_CONTROL, &m) == 0)
		return 0;
	rte_pktmbuf_free(m.mbuf);
	return -EAGAIN;
}

static void queue_job_over(void *ctx, uint64_t request, uint64_t message_id)
{
	engine_send_control(
		ctx, &(struct rp_ring_msg){.type = RP_RING_MSG_JOB_RELEASED,
			     .job_released = {.job_id = request, .message_id = message_id}});
}

static void queue_output_room(void *ctx, uint64_t request)
{
	engine_send_control(ctx, &(struct rp_ring_msg){.type = RP_RING_MSG_REPLY_CREDIT,
					 .reply_credit.job_id = request});
}

static int queue_run_event(void *ctx, const struct rp_queue_run_event *event)
{
	struct rp_engine *e = ctx;
	const struct rp_ring_msg m = {
		.type = RP_RING_MSG_REPLY_CHUNK,
		.mbuf = event->payload,
		.reply_chunk = {.job_id = event->request,
			.key_length = event->tail_length,
			.meta_length = event->meta_length,
			.last = event->end},
	};

	return e->ops->post(e->ctx, RP_ENGINE_CONTROL, &m) == 0 ? 0 : -EAGAIN;
}

static void queue_recall(void *ctx, uint64_t consumer, uint64_t message_id)
{
	engine_send_control(
		ctx, &(struct rp_ring_msg){.type = RP_RING_MSG_RECALL,
			     .recall = {.consumer = consumer, .message_id = message_id}});
}

/*
 * Sends a message whose mbuf contains `text`. If no mbuf is free, the loss is counted and logged.
 */
static void send_with_text(struct rp_engine *e, struct rp_ring_msg *m, struct rp_span text)
{
	m->mbuf = text_mbuf(e, text, (struct rp_span){0});
	if (!m->mbuf) {
		e->counters.control_messages_lost++;
		RP_LOG(RP_LOG_NODE, RP_LOG_ERROR,
			"shard %u: out of message buffers; dropped %s to the control thread; raise dpdk.memory_mib",
			e->shard, rp_ring_msg_type_name(m->type));
		return;
	}

	engine_send_control(e, m);
}

static void queue_withdraw(void *ctx, uint64_t consumer, uint64_t message_id, struct rp_span key,
	uint64_t mod_revision)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_WITHDRAW,
		.withdraw = {.consumer = consumer,
			.message_id = message_id,
			.revision = mod_revision,
			.key_length = (uint16_t)key.length},
	};

	send_with_text(ctx, &m, key);
}

static void queue_consumer_ended(void *ctx, uint64_t consumer, enum rp_queue_end why)
{
	engine_send_control(ctx, &(struct rp_ring_msg){.type = RP_RING_MSG_CONSUMER_ENDED,
					 .consumer_ended = {.consumer = consumer, .reason = why}});
}

static void queue_consumer_here(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_CONSUMER_PRESENCE,
		.name_length = (uint16_t)name.length,
		.consumer_presence.presence = presence,
	};

	memcpy(m.consumer_presence.consumer_uuid, uuid, RP_UUID_BYTES);
	send_with_text(ctx, &m, name);
}

static void queue_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_CLAIMED,
		.name_length = (uint16_t)name.length,
		.claimed = {.epoch = epoch, .pinned = pinned},
	};

	send_with_text(ctx, &m, name);
}

/*
 * Chains `payload` after the message's mbuf and sends the message. Returns 0 if the payload was
 * taken. On -EAGAIN the message's own mbuf is freed, and the caller keeps the payload.
 */
static int send_with_payload(struct rp_engine *e, struct rp_ring_msg *m, struct rte_mbuf *payload)
{
	struct rte_mbuf *last = rte_pktmbuf_lastseg(m->mbuf);

	/* rte_pktmbuf_chain() would modify the payload's first mbuf, which has other owners. */
	if (payload) {
		last->next = payload;
		m->mbuf->nb_segs += payload->nb_segs;
		m->mbuf->pkt_len += payload->pkt_len;
	}
	if (e->ops->post(e->ctx, RP_ENGINE_CONTROL, m) == 0)
		return 0;
	last->next = NULL;
	if (payload) {
		m->mbuf->nb_segs -= payload->nb_segs;
		m->mbuf->pkt_len -= payload->pkt_len;
	}
	rte_pktmbuf_free(m->mbuf);
	return -EAGAIN;
}

static int queue_process_end(void *ctx, uint64_t token, const struct rp_queue_process_end *end)
{
	struct rp_engine *e = ctx;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_JOB_END,
		.name_length = (uint16_t)end->name.length,
		.job_end = {.token = token,
			.job_id = end->request,
			.outcome = end->death,
			.reply_to_length = (uint16_t)end->reply_to.length,
			.key_length = (uint16_t)end->tail.length},
	};

	m.mbuf = text_mbuf(e, end->name, end->reply_to);
	if (!m.mbuf)
		return -EAGAIN;
	memcpy(rte_pktmbuf_append(m.mbuf, (uint16_t)end->tail.length), end->tail.data,
		end->tail.length);
	return send_with_payload(e, &m, end->payload);
}

static void queue_cancel(void *ctx, struct rp_span name, struct rp_span key, uint64_t request)
{
	struct rp_engine *e = ctx;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_JOB_ABANDONED,
		.name_length = (uint16_t)name.length,
		.mbuf = text_mbuf(e, name, key),
		.job_abandoned = {.job_id = request, .key_length = (uint16_t)key.length},
	};

	/* If no mbuf is free, the queue repeats the request later. */
	if (m.mbuf)
		engine_send_control(e, &m);
}

static int queue_dead_letter(void *ctx, uint64_t token, const struct rp_queue_letter *letter)
{
	const struct rp_span to = {(const uint8_t *)letter->to, strlen(letter->to)};
	struct rp_engine *e = ctx;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_DEAD_LETTER,
		.name_length = (uint16_t)letter->name.length,
		.dead_letter = {.token = token,
			.age_us = letter->age_ns / RP_NS_PER_US,
			.reason = letter->death,
			.deliveries = letter->deliveries,
			.target_length = (uint16_t)to.length,
			.key_length = letter->tail_length,
			.meta_length = letter->process.meta_length},
	};

	m.mbuf = text_mbuf(e, letter->name, to);
	return m.mbuf ? send_with_payload(e, &m, letter->payload) : -EAGAIN;
}

static void queue_released(void *ctx, struct rp_span name, uint32_t epoch)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_RELEASED,
		.name_length = (uint16_t)name.length,
		.released.epoch = epoch,
	};

	send_with_text(ctx, &m, name);
}

static bool queue_behind(void *ctx)
{
	struct rp_engine *e = ctx;

	return e->ops->behind && e->ops->behind(e->ctx);
}

const struct rp_queue_ops engine_queue_ops = {
	.behind = queue_behind,
	.dead_letter = queue_dead_letter,
	.process_end = queue_process_end,
	.job_here = queue_job_here,
	.job_over = queue_job_over,
	.output_room = queue_output_room,
	.cancel = queue_cancel,
	.run_event = queue_run_event,
	.send = queue_send,
	.apart = engine_is_zone_isolated,
	.answer = queue_answer,
	.deliver = queue_deliver,
	.recall = queue_recall,
	.withdraw = queue_withdraw,
	.consumer_ended = queue_consumer_ended,
	.consumer_here = queue_consumer_here,
	.claimed = queue_claimed,
	.released = queue_released,
};
