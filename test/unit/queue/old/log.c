/* SPDX-License-Identifier: Apache-2.0 */

/*
 * For whoever replays a seed: with RP_LOG_QUEUE=<name> in the environment a simulation prints all
 * that the engines are told of that queue, a line each. The linker puts these functions in front of
 * the engine's own (`--wrap`, see dep_queue_log), so the product knows nothing of it.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "queue_priv.h"

#define WRAP(type, name, ...)                                         \
	type __real_rp_queue_##name(struct rp_queues *, __VA_ARGS__); \
	type __wrap_rp_queue_##name(struct rp_queues *, __VA_ARGS__); \
	type __wrap_rp_queue_##name(struct rp_queues *qs, __VA_ARGS__)

static const char *wanted;

__attribute__((constructor)) static void wanted_read(void)
{
	wanted = getenv("RP_LOG_QUEUE");
}

/* Begins a line, where it is of that queue; NULL: of all queues of the shard that has it. */
static bool line(struct rp_queues *qs, const struct rp_span *name, uint64_t now_ns)
{
	struct rp_span own;

	if (!wanted)
		return false;
	own = (struct rp_span){(const uint8_t *)wanted, strlen(wanted)};
	if (name ? name->length != own.length || memcmp(name->data, own.data, own.length) != 0
		 : !queue_find_awake(qs, own))
		return false;
	printf("%12.3f ms: %" PRIu64 " ", (double)now_ns / RP_NS_PER_MS, qs->config.node);
	return true;
}

static void field(const char *name, uint64_t value)
{
	if (value)
		printf(" %s %" PRIx64, name, value);
}

static void message(struct rp_queues *qs, const char *what, uint64_t node, const struct rp_qmsg *m,
	int status, uint64_t now_ns)
{
	if (!line(qs, &(struct rp_span){m->name, m->name_length}, now_ns))
		return;
	printf("%s %" PRIu64 " %s (%x, %" PRIu64 ")", what, node, rp_qmsg_type_name(m->type),
		m->epoch, m->dispatcher);
	if (m->status)
		printf(" %s", rp_qstatus_name(m->status));
	field("flags", m->flags);
	field("idx", m->idx);
	field("uuid", m->uuid[0]);
	field("attempt", m->attempt);
	field("token", m->token);
	field("revision", m->mod_revision);
	field("sequence", m->producer_seq);
	field("holder", m->holder_node);
	field("life", m->holder_life);
	field("count", m->count);
	if (m->payload && m->tail_length > 0 && m->tail_length <= m->payload->data_len)
		printf(" \"%.*s\"", m->tail_length, rte_pktmbuf_mtod(m->payload, const char *));
	printf("%s%s\n", status ? ": " : "", status ? rp_qstatus_name(status) : "");
}

WRAP(int, on_msg, uint64_t from, const struct rp_qmsg *m, uint32_t *epoch, uint64_t *dispatcher,
	uint64_t now_ns)
{
	message(qs, "from", from, m, 0, now_ns);
	return __real_rp_queue_on_msg(qs, from, m, epoch, dispatcher, now_ns);
}

WRAP(void, on_took, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns)
{
	message(qs, "taken by", node, m, 0, now_ns);
	__real_rp_queue_on_took(qs, node, m, now_ns);
}

WRAP(void, on_refused, uint64_t node, const struct rp_qmsg *m, enum rp_qstatus status,
	uint32_t epoch, uint64_t dispatcher, uint64_t now_ns)
{
	message(qs, "refused by", node, m, (int)status, now_ns);
	__real_rp_queue_on_refused(qs, node, m, status, epoch, dispatcher, now_ns);
}

WRAP(void, on_lost, uint64_t node, const struct rp_qmsg *m, uint64_t now_ns)
{
	message(qs, "lost to", node, m, 0, now_ns);
	__real_rp_queue_on_lost(qs, node, m, now_ns);
}

WRAP(void, set_node, uint64_t node, enum rp_node_state state, uint64_t now_ns)
{
	if (line(qs, NULL, now_ns))
		printf("sees %" PRIu64 " in state %d\n", node, state);
	__real_rp_queue_set_node(qs, node, state, now_ns);
}

WRAP(void, peer_lost, uint64_t node, uint64_t sent_ns, uint64_t answered_ns, uint64_t now_ns)
{
	if (line(qs, NULL, now_ns))
		printf("has lost %" PRIu64 ": PING sent at %" PRIu64 ", answered at %" PRIu64 "\n",
			node, sent_ns / 1000000, answered_ns / 1000000);
	__real_rp_queue_peer_lost(qs, node, sent_ns, answered_ns, now_ns);
}

WRAP(void, peer_back, uint64_t node, uint64_t now_ns)
{
	if (line(qs, NULL, now_ns))
		printf("has %" PRIu64 " back\n", node);
	__real_rp_queue_peer_back(qs, node, now_ns);
}

WRAP(void, set_record, struct rp_span name, struct rp_span text, uint64_t now_ns)
{
	if (line(qs, &name, now_ns))
		printf("record \"%.*s\"\n", (int)text.length, (const char *)text.data);
	__real_rp_queue_set_record(qs, name, text, now_ns);
}

WRAP(int, set_consumer, struct rp_span name, const uint8_t *uuid, struct rp_span text,
	uint64_t now_ns)
{
	if (line(qs, &name, now_ns))
		printf("record of uuid %x \"%.*s\"\n", uuid[0], (int)text.length,
			(const char *)text.data);
	return __real_rp_queue_set_consumer(qs, name, uuid, text, now_ns);
}

WRAP(void, consumer_open, const struct rp_queue_consumer *c, uint64_t now_ns)
{
	if (line(qs, &c->name, now_ns))
		printf("opens uuid %x at revision %" PRIx64 "\n", c->uuid[0], c->start_revision);
	__real_rp_queue_consumer_open(qs, c, now_ns);
}

static void of_host(
	struct rp_queues *qs, const char *what, uint64_t handle, uint64_t value, uint64_t now_ns)
{
	const struct host *h = wanted ? host_find(qs, handle) : NULL;

	if (h && line(qs, &(struct rp_span){h->c->q->name, h->c->q->name_length}, now_ns))
		printf("client of uuid %x %s %" PRIx64 "\n", h->c->uuid[0], what, value);
}

WRAP(void, consumer_close, uint64_t handle, enum rp_queue_close how, uint64_t now_ns)
{
	of_host(qs, "closes, how", handle, how, now_ns);
	__real_rp_queue_consumer_close(qs, handle, how, now_ns);
}

WRAP(void, consumer_accepted, uint64_t handle, uint64_t idx, uint64_t now_ns)
{
	of_host(qs, "has idx", handle, idx, now_ns);
	__real_rp_queue_consumer_accepted(qs, handle, idx, now_ns);
}

WRAP(void, consumer_ack, uint64_t token, uint64_t handle, uint64_t idx, uint64_t now_ns)
{
	of_host(qs, "acknowledges idx", handle, idx, now_ns);
	__real_rp_queue_consumer_ack(qs, token, handle, idx, now_ns);
}

WRAP(void, ack, uint64_t token, struct rp_span name, uint64_t idx, const uint8_t *uuid,
	uint8_t flags, struct rte_mbuf *last, uint64_t now_ns)
{
	if (line(qs, &name, now_ns))
		printf("uuid %x acknowledges idx %" PRIx64 "\n", uuid ? uuid[0] : 0, idx);
	__real_rp_queue_ack(qs, token, name, idx, uuid, flags, last, now_ns);
}

WRAP(void, stop, uint64_t now_ns)
{
	if (line(qs, NULL, now_ns))
		printf("stops\n");
	__real_rp_queue_stop(qs, now_ns);
}
