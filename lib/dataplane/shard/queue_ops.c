/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The callbacks through which the shard's queues act (struct rp_queue_ops in queue/queue.h).
 *
 * Frames for other nodes go to the streams (stream_ops.c), and results and events go to the clients
 * (clients.c). This file turns the remaining callbacks into ring messages for the control thread,
 * which owns the key-value store and formats dead letters.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/escape.h>
#include <base/util/log.h>
#include <dataplane/shard/datapath_priv.h>

static bool queue_is_node_local(void *ctx, struct rp_span name)
{
	const struct rp_datapath *dp = ctx;

	return dp->rules &&
	       !rp_policy_queue_may_leave(dp->rules->policy, name, /* same_zone= */ true);
}

static bool queue_isolated(void *ctx, struct rp_span name, uint64_t node)
{
	const struct rp_datapath *dp = ctx;

	return rp_zone_rules_isolate(dp->rules, name, node);
}

static struct rp_span text_span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, text ? strlen(text) : 0};
}

static int queue_dead_letter(void *ctx, uint64_t token, const struct rp_queue_dead_letter *letter)
{
	struct rp_span to = text_span(letter->to), reason = text_span(letter->reason);
	const struct rp_span parts[] = {letter->from, to, reason, letter->message};
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_DEAD_LETTER,
		.name_length = (uint16_t)letter->from.length,
		.bytes = rp_ring_bytes_join(parts, RP_ARRAY_SIZE(parts) - (letter->buffer != NULL)),
		.dead_letter = {.token = token,
			.age_ns = letter->age_ns,
			.outcome = letter->outcome,
			.deliveries = letter->deliveries,
			.target_length = (uint16_t)to.length,
			.reason_length = (uint16_t)reason.length},
	};

	m.bytes->buffer = letter->buffer ? rp_buffer_get(letter->buffer) : NULL;
	m.bytes->shared = letter->message;
	if (datapath_try_send(ctx, DATAPATH_THREAD_CONTROL, &m) == 0)
		return 0;
	rp_ring_bytes_free(m.bytes);
	return -EAGAIN;
}

/* Sends a message about one of a queue's records to the control thread. */
static void send_record_change(struct rp_datapath *dp, struct rp_span name, struct rp_ring_msg *m)
{
	m->name_length = (uint16_t)name.length;
	m->bytes = rp_ring_bytes_join(&name, 1);
	datapath_send(dp, DATAPATH_THREAD_CONTROL, m);
}

static void queue_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
	send_record_change(ctx, name,
		&(struct rp_ring_msg){.type = RP_RING_MSG_CLAIMED, .claimed = {epoch, pinned}});
}

static void queue_released(void *ctx, struct rp_span name, uint32_t epoch)
{
	send_record_change(ctx, name,
		&(struct rp_ring_msg){.type = RP_RING_MSG_RELEASED, .released = {epoch}});
}

static void queue_presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence, const struct rp_consumer_settings *settings)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_CONSUMER_PRESENCE,
		.name_length = (uint16_t)name.length,
		.bytes = rp_ring_bytes_with_settings(name, settings, (struct rp_span){0}),
		.consumer_presence.presence = presence};

	memcpy(m.consumer_presence.consumer_uuid, uuid, RP_UUID_BYTES);
	datapath_send(ctx, DATAPATH_THREAD_CONTROL, &m);
}

static bool queue_records_congested(void *ctx)
{
	struct rp_datapath *dp = ctx;

	return (dp->outbox_threads >> DATAPATH_THREAD_CONTROL & 1) ||
	       (dp->ops->behind && dp->ops->behind(dp->ctx));
}

const struct rp_queue_ops datapath_queue_ops = {
	.send = datapath_stream_send,
	.version = datapath_stream_version,
	.congested = datapath_stream_congested,
	.send_shared = datapath_stream_send_shared,
	.congested_large = datapath_stream_congested_large,
	.bulk_ns = datapath_stream_bulk_ns,
	.load = datapath_stream_load,
	.isolated = queue_isolated,
	.is_node_local = queue_is_node_local,
	.nats_frame = datapath_nats_frame,
	.exhausted = datapath_nats_exhausted,
	.result = datapath_client_result,
	.deliver = datapath_client_deliver,
	.notify = datapath_client_notify,
	.recall = datapath_client_recall,
	.ended = datapath_client_ended,
	.hold = datapath_client_hold,
	.submission = datapath_client_submission,
	.call = datapath_client_call,
	.dead_letter = queue_dead_letter,
	.claimed = queue_claimed,
	.released = queue_released,
	.presence = queue_presence,
	.records_congested = queue_records_congested,
};
