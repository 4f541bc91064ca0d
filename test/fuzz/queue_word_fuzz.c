/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Fuzzes the queue engine's parsing of HANDOVER payloads (docs/reference/wire-protocol.md).
 *
 * The first byte selects whether this node or its peer dispatches the queue. Up to WORDS_MAX
 * payloads follow, each after a count byte, an options byte and a 16-bit length. The engine must
 * pass its audit, and no mbuf may leak.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/bytes.h>
#include <base/util/mbuf.h>
#include <queue/old/queue.h>

#include "../eal.h"

#define SELF 102
#define PEER 101
#define WORDS_MAX 8
#define COUNTS 8 /* The valid values of `count`, plus an invalid value. */
#define BUFFERS 1023
#define RESUMED_AT (1ull << 60)
#define SPAN(text) ((struct rp_span){(const uint8_t *)(text), sizeof(text) - 1})
#define NAME SPAN("q")

enum option {
	KEEPS = 1,
	ASKS = 2,   /**< The frame has a token. */
	LOSES = 4,  /**< The peer becomes unreachable afterwards. */
	PAUSES = 8, /**< A second passes afterwards. */
};

static struct rte_mempool *pool;
static uint64_t now_ns;

static int take(struct rte_mbuf *payload)
{
	rte_pktmbuf_free(payload);
	return 0;
}

static int on_send(void *ctx, uint64_t node, const struct rp_qmsg *m, uint64_t at_ns)
{
	return node == PEER ? take(m->payload) : -ENETUNREACH;
}

static void on_answer(void *ctx, uint64_t token, const struct rp_queue_answer *answer)
{
	take(answer->payload);
}

static int on_deliver(void *ctx, uint64_t consumer, const struct rp_queue_delivery *d)
{
	return take(d->payload);
}

static int on_process_end(void *ctx, uint64_t token, const struct rp_queue_process_end *end)
{
	return take(end->payload);
}

static int on_run_event(void *ctx, const struct rp_queue_run_event *event)
{
	return take(event->payload);
}

static void on_recall(void *ctx, uint64_t consumer, uint64_t idx)
{
}

static void on_withdraw(
	void *ctx, uint64_t consumer, uint64_t idx, struct rp_span tail, uint64_t mod_revision)
{
}

static void on_ended(void *ctx, uint64_t consumer, enum rp_queue_end why)
{
}

static void on_here(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence)
{
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_cancel(void *ctx, struct rp_span name, struct rp_span tail, uint64_t request)
{
}

static void on_released(void *ctx, struct rp_span name, uint32_t epoch)
{
}

/* No input makes a dead letter or a job. */
static const struct rp_queue_ops ops = {
	.send = on_send,
	.answer = on_answer,
	.deliver = on_deliver,
	.recall = on_recall,
	.withdraw = on_withdraw,
	.consumer_ended = on_ended,
	.consumer_here = on_here,
	.claimed = on_claimed,
	.process_end = on_process_end,
	.cancel = on_cancel,
	.run_event = on_run_event,
	.released = on_released,
};

static void pass(struct rp_queues *qs, uint64_t ns)
{
	const char *fault;

	now_ns += ns;
	for (unsigned i = 0; i < 100 && rp_queue_poll(qs, now_ns); i++)
		continue;
	fault = rp_queue_audit(qs);
	if (fault) {
		fprintf(stderr, "does not hold: %s\n", fault);
		abort();
	}
}

static void word_receive(struct rp_queues *qs, const uint8_t *uuid, struct rp_reader *r)
{
	const uint8_t count = rp_read_u8(r), options = rp_read_u8(r);
	const uint16_t length = rp_read_le16(r);
	const uint8_t *bytes = rp_read_bytes(r, length);
	struct rp_qmsg m = {
		.type = RP_QMSG_HANDOVER,
		.flags = options & KEEPS ? RP_QMSG_KEEPS : 0,
		.count = count % COUNTS,
		.name = NAME.data,
		.name_length = (uint16_t)NAME.length,
		.hash = rp_queue_hash(NAME.data, NAME.length),
		.token = options & ASKS ? 1 : 0,
	};
	uint64_t dispatcher;
	uint32_t epoch;

	if (r->bad || !length)
		return;
	memcpy(m.uuid, uuid, RP_UUID_BYTES);
	m.payload = rp_mbuf_from(pool, bytes, length);
	if (!m.payload || rp_queue_on_msg(qs, PEER, &m, &epoch, &dispatcher, now_ns) != RP_Q_OK)
		abort();
	if (options & LOSES)
		rp_queue_peer_lost(qs, PEER, now_ns, now_ns, now_ns);
	pass(qs, options & PAUSES ? RP_NS_PER_S : RP_NS_PER_MS);
}

static struct rp_queues *engine_new(bool dispatches)
{
	const struct rp_queue_config config = {
		.node = SELF,
		.boot = 1,
		.pool = pool,
		.queues_max = 16,
		.messages_max = 256,
		.consumers_max = 16,
		.holds_max = 256,
		.requests_max = 64,
		.producers_max = 16,
		.tails_max = 64,
	};
	struct rp_queues *qs = rp_queue_create(&config, &ops, NULL);

	if (!qs)
		abort();
	now_ns = 1000 * RP_NS_PER_S;
	rp_queue_set_node(qs, SELF, RP_NODE_ONLINE, now_ns);
	rp_queue_set_node(qs, PEER, RP_NODE_ONLINE, now_ns);
	rp_queue_set_record(qs, NAME,
		dispatches ? SPAN("102;epoch=1;dedup_s=60") : SPAN("101;epoch=1;dedup_s=60"),
		now_ns);
	return qs;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const struct rp_queue_consumer consumer = {
		.handle = 1,
		.name = NAME,
		.uuid = {1},
		.start_revision = RESUMED_AT,
		.fields = SPAN(""),
	};
	struct rp_reader r = rp_reader_of(data, size);
	struct rp_queues *qs;

	if (!pool && (test_eal_init(64) < 0 ||
			     !(pool = rte_pktmbuf_pool_create("fuzz", BUFFERS, 0, 0, 640, -1))))
		abort();
	qs = engine_new(rp_read_u8(&r) & 1);
	rp_queue_consumer_open(qs, &consumer, now_ns);
	pass(qs, RP_NS_PER_MS);
	for (unsigned i = 0; i < WORDS_MAX && !r.bad; i++)
		word_receive(qs, consumer.uuid, &r);
	for (unsigned i = 0; i < 20; i++)
		pass(qs, 4 * RP_NS_PER_S);
	rp_queue_destroy(qs);
	if (rte_mempool_avail_count(pool) != BUFFERS)
		abort();
	return 0;
}
