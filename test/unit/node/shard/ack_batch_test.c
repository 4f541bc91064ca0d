/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that an ACK_BATCH has the effect of the individual acks and produces a single response. */

#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <cmocka.h>

#include <rte_mbuf.h>
#include <rte_mempool.h>

#include "fixture.h"
#include "../../../eal.h"

#define POOL_ROOM 2048
#define MESSAGES 200
#define CONSUMER (1ull << 63 | 7)
#define NAME "jobs"

static struct rte_mempool *pool;
static uint64_t delivered[MESSAGES];
static unsigned delivered_count, responses;
static struct rp_ring_response response;

static int post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	if (m->type == RP_RING_MSG_DELIVERY)
		delivered[delivered_count++] = m->delivery.message_id;
	if (m->type == RP_RING_MSG_RESPONSE) {
		response = m->response;
		responses++;
	}
	rte_pktmbuf_free(m->mbuf);
	return 0;
}

static void no_random(void *ctx, void *out, size_t length)
{
	memset(out, 1, length);
}

static const struct rp_engine_ops ops = {.post = post, .random = no_random};

static struct rte_mbuf *chain(const void *data, size_t length)
{
	struct rte_mbuf *m = rte_pktmbuf_alloc(pool);

	assert_non_null(m);
	memcpy(rte_pktmbuf_append(m, strlen(NAME)), NAME, strlen(NAME));
	if (length > 0)
		memcpy(rte_pktmbuf_append(m, (uint16_t)length), data, length);
	return m;
}

/*
 * Sends a message about the test queue, with `data` after the name, and polls until the engine is
 * idle.
 */
static void send_to_engine(
	struct rp_engine *e, struct rp_ring_msg m, const void *data, size_t length)
{
	m.name_length = strlen(NAME);
	m.hash = rp_queue_hash((const uint8_t *)NAME, strlen(NAME));
	m.mbuf = chain(data, length);
	rp_engine_on_message(e, RP_ENGINE_CONTROL, &m, 2000);
	for (unsigned i = 0; i < 100 && rp_engine_poll(e, 2000); i++)
		;
}

/*
 * Sends an ACK_BATCH for the consumer whose UUID repeats `consumer_byte`, and checks the response.
 */
static void acks(struct rp_engine *e, const uint64_t *idx, unsigned count, uint8_t consumer_byte)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_ACK_BATCH, .ack_batch = {.token = 99, .count = count}};

	memset(m.ack_batch.consumer_uuid, consumer_byte, RP_UUID_BYTES);
	responses = 0;
	send_to_engine(e, m, idx, count * sizeof(*idx));
	assert_int_equal(responses, 1);
	assert_int_equal(response.token, 99);
	assert_true(response.ack_batch);
	for (unsigned i = 0; i < RP_RING_ACK_BATCHES_PENDING_MAX; i++)
		assert_int_equal(e->acks[i].open, 0);
}

static uint32_t message_count(struct rp_engine *e)
{
	struct rp_queue_totals t;

	rp_queue_get_totals(e->queues, &t);
	return t.held;
}

static struct rp_engine *engine_create(void)
{
	struct rp_engine_config c = small_engine_config(pool, 512);
	struct rp_engine *e = rp_engine_create(&c, &ops, NULL, 0);

	assert_non_null(e);
	rp_engine_on_message(e, RP_ENGINE_CONTROL,
		&(struct rp_ring_msg){.type = RP_RING_MSG_SET_NODE,
			.set_node = {.node = 1, .state = RP_NODE_ONLINE}},
		1000);
	return e;
}

static void batch_has_one_response(void **state)
{
	struct rp_ring_msg open = {
		.type = RP_RING_MSG_CONSUMER_OPEN, .consumer_open.consumer = CONSUMER};
	struct rp_engine *e;
	uint64_t some[4];
	char tail[16];

	pool = rte_pktmbuf_pool_create_by_ops(
		"pool", 1023, 0, 0, RTE_PKTMBUF_HEADROOM + POOL_ROOM, SOCKET_ID_ANY, "ring_mp_mc");
	assert_non_null(pool);
	e = engine_create();
	memset(open.consumer_open.consumer_uuid, 3, RP_UUID_BYTES);
	send_to_engine(e, open, ";prefetch=250", 13);
	for (unsigned i = 0; i < MESSAGES; i++) {
		struct rp_ring_msg put = {.type = RP_RING_MSG_PUT, .put.token = 1000 + i};

		put.put.key_length = (uint16_t)snprintf(tail, sizeof(tail), "t%u", i);
		send_to_engine(e, put, tail, put.put.key_length);
	}
	assert_int_equal(delivered_count, MESSAGES);
	assert_int_equal(message_count(e), MESSAGES);

	/* Acks from another consumer are refused and delete nothing. */
	acks(e, delivered, 4, 4);
	assert_int_equal(response.status, RP_Q_NOT_HOLDER);
	assert_int_equal(response.deleted, 0);
	assert_int_equal(message_count(e), MESSAGES);
	/* An unknown id deletes nothing, and a repeated id counts once. */
	some[0] = some[3] = delivered[0];
	some[1] = delivered[MESSAGES - 1];
	some[2] = delivered[MESSAGES - 1] + 1000;
	acks(e, some, 4, 3);
	assert_int_equal(response.status, RP_Q_OK);
	assert_int_equal(response.deleted, 2);
	assert_int_equal(message_count(e), MESSAGES - 2);
	/* Ack a batch of the maximum size, and then the remaining messages. */
	acks(e, delivered + 1, RP_RING_ACK_BATCH_MAX, 3);
	assert_int_equal(response.deleted, RP_RING_ACK_BATCH_MAX);
	acks(e, delivered + 1 + RP_RING_ACK_BATCH_MAX, MESSAGES - 2 - RP_RING_ACK_BATCH_MAX, 3);
	assert_int_equal(message_count(e), 0);
	rp_engine_destroy(e);
	assert_int_equal(rte_mempool_avail_count(pool), 1023);
	rte_mempool_free(pool);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(batch_has_one_response),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
