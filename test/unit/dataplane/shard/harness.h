/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A cmocka fixture that runs shard 0 of a node with three shards, and records the ring messages
 * that the shard sends. The test plays the control thread and the other shards.
 */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>
#include <rte_mbuf.h>

#include <dataplane/shard/datapath_priv.h>

#include "../../../eal.h"
#include "fixture.h"

#define POOL_SIZE 1023
#define SENT_MAX 2048
#define NOW_NS RP_NS_PER_S

/** The datapath under test and its output. */
static struct {
	struct rte_mempool *pool;
	struct rp_datapath *datapath;
	/** The messages sent so far, without their data, and the receiver of each message. */
	struct rp_ring_msg sent[SENT_MAX];
	unsigned to[SENT_MAX];
	unsigned count;
	uint32_t full_shards; /**< Bit mask of the shards whose ring refuses messages. */
	bool control_full;
} h;

/** Implements rp_datapath_ops.post. */
static inline int harness_post(void *ctx, unsigned to, const struct rp_ring_msg *m)
{
	if (to == RP_DATAPATH_CONTROL ? h.control_full : h.full_shards >> to & 1)
		return to == RP_DATAPATH_CONTROL ? -EAGAIN : -ENOBUFS;
	assert_true(h.count < SENT_MAX);
	rp_ring_msg_free(m);
	h.to[h.count] = to;
	h.sent[h.count] = *m;
	h.sent[h.count].bytes = NULL;
	h.sent[h.count++].mbuf = NULL;
	return 0;
}

/** Implements rp_datapath_ops.random. */
static inline void harness_random(void *ctx, void *out, size_t length)
{
	memset(out, 1, length);
}

/** Polls until the datapath is idle. */
static inline void harness_poll(void)
{
	for (unsigned i = 0; i < 100 && rp_datapath_poll(h.datapath, NOW_NS); i++)
		;
}

/** Passes the datapath a message from the control thread, and polls until the datapath is idle. */
static inline void harness_send(struct rp_ring_msg m)
{
	rp_datapath_on_message(h.datapath, RP_DATAPATH_CONTROL, &m, NOW_NS);
	harness_poll();
}

/** Returns the span of a C string. */
static inline struct rp_span harness_span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

/** Sends a message whose bytes are a queue name followed by `rest`. */
static inline void harness_send_named(struct rp_ring_msg m, const char *name, const char *rest)
{
	m.name_length = (uint16_t)strlen(name);
	m.hash = rp_queue_hash(name, m.name_length);
	m.bytes = rp_ring_bytes_join((struct rp_span[]){harness_span(name), harness_span(rest)}, 2);
	harness_send(m);
}

/**
 * Returns the latest message of a type that the datapath has sent. Fails the test if none exists.
 */
static inline const struct rp_ring_msg *harness_last(enum rp_ring_msg_type type)
{
	for (unsigned i = h.count; i-- > 0;)
		if (h.sent[i].type == type)
			return &h.sent[i];
	fail_msg("the datapath sent no message of type %d", (int)type);
	return NULL;
}

/** Encodes the body of a publish of one message with the key "k". Returns the request. */
static inline struct rp_queue_request harness_publish(
	const char *queue, const char *value, uint8_t body[64])
{
	static uint64_t token = 1000;
	uint8_t *end = rp_message_write(body + sizeof(struct rp_queue_publish),
		&(struct rp_message){.key = harness_span("k"), .value = harness_span(value)});

	*(struct rp_queue_publish *)body = (struct rp_queue_publish){.count = 1};
	return (struct rp_queue_request){.type = RP_QUEUE_PUBLISH,
		.token = ++token,
		.name = harness_span(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.body_bytes = (uint32_t)(end - body)};
}

/** Puts a message with the key "k" and the given value, and returns the status of the put. */
static inline enum rp_qstatus harness_put(const char *queue, const char *value)
{
	uint8_t body[64];
	const struct rp_queue_request request = harness_publish(queue, value, body);
	struct rp_ring_msg m;

	rp_ring_msg_command(&m, NULL, &request, (struct rp_span){0},
		(struct rp_span){(const uint8_t *)body, request.body_bytes});
	harness_send(m);
	assert_int_equal(harness_last(RP_RING_MSG_RESULT)->result.token, request.token);
	return harness_last(RP_RING_MSG_RESULT)->result.result.status;
}

/** Creates the datapath and marks its node as online. */
static inline int harness_setup(void **state)
{
	static const struct rp_datapath_ops ops = {.post = harness_post, .random = harness_random};
	struct rp_datapath_config c;

	memset(&h, 0, sizeof(h));
	h.pool = rte_pktmbuf_pool_create_by_ops(
		"pool", POOL_SIZE, 0, 0, RTE_PKTMBUF_HEADROOM + 2048, SOCKET_ID_ANY, "ring_mp_mc");
	assert_non_null(h.pool);
	c = small_datapath_config(h.pool, 64);
	c.shards = 3;
	h.datapath = rp_datapath_create(&c, &ops, NULL, 0);
	assert_non_null(h.datapath);
	harness_send((struct rp_ring_msg){
		.type = RP_RING_MSG_SET_NODE, .set_node = {.node = 1, .state = RP_NODE_ONLINE}});
	return 0;
}

/** Destroys the datapath and checks that no mbuf has leaked. */
static inline int harness_teardown(void **state)
{
	rp_datapath_destroy(h.datapath);
	assert_int_equal(rte_mempool_avail_count(h.pool), POOL_SIZE);
	rte_mempool_free(h.pool);
	return 0;
}

#define HARNESS_TEST(f) cmocka_unit_test_setup_teardown(f, harness_setup, harness_teardown)
