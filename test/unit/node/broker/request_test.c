/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the broker's requests, completions and choice of backend. The test plays both the shards
 * and an external backend, which serves the queues whose names start with "ext".
 */

#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <cmocka.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/mbuf.h>
#include <node/broker/broker.h>

#include "../../../eal.h"

#define SHARDS 4
#define POSTED_MAX 128

/* A ring message from the broker. `bytes` replaces its mbuf. */
struct posted {
	unsigned shard;
	struct rp_ring_msg m;
	char bytes[64];
};

/* What a request's completion callback has received. */
struct outcome {
	unsigned calls;
	struct rp_result result;
	char value[16];
};

/* What a consumer's callbacks have received. */
struct client {
	uint64_t id;
	bool backpressure;
	int error;	 /* the permanent error of every delivery, or 0 */
	char values[16]; /* the first byte of each delivered value */
	unsigned ends;
	bool reconnect;
};

static struct rte_mempool *pool;
static const struct rp_repl_now now = {.ns = RP_NS_PER_S, .wall_us = 1000000000};

static struct fixture {
	struct rp_broker *broker;
	bool ring_full;
	bool external_policy; /* the policy that selects the external backend is in force */
	struct posted posted[POSTED_MAX];
	unsigned posted_count;
	/* Calls of the external backend. */
	const struct rp_request *external_request;
	uint64_t external_opened, external_closed, external_writable;
	enum rp_consumer_close external_reason;
} f;

static struct rp_span span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

/* ---- The fake shards ---- */

static uint32_t ring_space(void *ctx, unsigned shard, enum rp_ring_msg_type type)
{
	return f.ring_full ? 0 : 1000;
}

static int ring_post(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	struct posted *p = &f.posted[f.posted_count];

	if (f.ring_full)
		return -EAGAIN;
	assert_true(f.posted_count++ < POSTED_MAX);
	*p = (struct posted){.shard = shard, .m = *m};
	if (m->mbuf)
		rp_mbuf_copy_out(m->mbuf, 0, p->bytes, sizeof(p->bytes) - 1);
	rte_pktmbuf_free(m->mbuf);
	return 0;
}

static const struct posted *last_posted(void)
{
	assert_true(f.posted_count > 0);
	return &f.posted[f.posted_count - 1];
}

static void receive(unsigned shard, struct rp_ring_msg m)
{
	rp_broker_on_message(f.broker, shard, &m, now);
}

static void respond(uint64_t token, enum rp_qstatus status)
{
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_RESPONSE,
			   .response = {.token = token, .status = status}});
}

/* Delivers a message whose id and one-byte value are both `letter`. */
static void deliver(const struct client *c, char letter)
{
	const char bytes[2] = {'k', letter};

	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_DELIVERY,
			   .delivery = {.consumer = c->id,
				   .message_id = (uint64_t)letter,
				   .key_length = 1},
			   .mbuf = rp_mbuf_from(pool, bytes, sizeof(bytes))});
}

/* ---- The fake external backend ---- */

static bool is_external(void *ctx, struct rp_span name)
{
	return f.external_policy && name.length >= 3 && memcmp(name.data, "ext", 3) == 0;
}

static int external_submit(void *backend, const struct rp_request *request)
{
	assert_ptr_equal(backend, &f);
	f.external_request = request;
	return 0;
}

static int external_open(void *backend, const struct rp_consumer_params *params, uint64_t consumer,
	int64_t *revision)
{
	f.external_opened = consumer;
	return 0;
}

static void external_close(void *backend, uint64_t consumer, enum rp_consumer_close reason)
{
	f.external_closed = consumer;
	f.external_reason = reason;
}

static void external_writable(void *backend, uint64_t consumer)
{
	f.external_writable = consumer;
}

/* ---- The fake API ---- */

static void on_result(void *ctx, const struct rp_result *result)
{
	struct outcome *o = ctx;

	o->calls++;
	o->result = *result;
	if (result->has_message)
		snprintf(o->value, sizeof(o->value), "%.*s", (int)result->value.length,
			(const char *)result->value.data);
}

static struct rp_request request_of(enum rp_request_type type, const char *queue, struct outcome *o)
{
	return (struct rp_request){
		.type = type,
		.name = span(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.key = span("key"),
		.value = span("value"),
		.done = on_result,
		.ctx = o,
	};
}

/* Submits a request that must reach a shard, and returns its ring message. */
static const struct posted *submit(struct rp_request request)
{
	unsigned before = f.posted_count;

	assert_int_equal(rp_broker_submit(f.broker, &request, now), 0);
	assert_int_equal(f.posted_count, before + 1);
	return last_posted();
}

static int on_deliver(void *ctx, uint64_t consumer, const struct rp_delivery *d)
{
	struct client *c = ctx;

	assert_int_equal(consumer, c->id);
	if (c->backpressure)
		return -EAGAIN;
	if (c->error)
		return c->error;
	c->values[strlen(c->values)] = (char)d->value[0].data[0];
	return 0;
}

static void on_end(void *ctx, uint64_t consumer, const char *reason, bool reconnect)
{
	struct client *c = ctx;

	c->ends++;
	c->reconnect = reconnect;
}

static void open_consumer(struct client *c, const char *queue)
{
	static const struct rp_consumer_ops ops = {.deliver = on_deliver, .end = on_end};
	const struct rp_consumer_params params = {
		.name = span(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.ops = &ops,
		.ctx = c,
	};
	int64_t revision;

	assert_int_equal(rp_broker_consumer_open(f.broker, &params, &c->id, &revision, now), 0);
}

static int setup(void **state)
{
	static const struct rp_broker_ops ops = {
		.tokens = ring_space, .post = ring_post, .is_external = is_external};
	static const struct rp_backend_ops external = {
		.submit = external_submit,
		.consumer_open = external_open,
		.consumer_close = external_close,
		.consumer_writable = external_writable,
	};
	const struct rp_broker_config config = {
		.self = {.node = 1, .shards = SHARDS},
		.cluster_uuid = "a cluster's uuid",
		.shards = SHARDS,
		.kv = {.initial_revision = 1},
		.pool = pool,
	};

	f = (struct fixture){.external_policy = true};
	f.broker = rp_broker_create(&config, &ops, NULL);
	assert_non_null(f.broker);
	rp_broker_set_external_backend(f.broker, &external, &f);
	return 0;
}

static int teardown(void **state)
{
	rp_broker_destroy(f.broker);
	assert_int_equal(rte_mempool_avail_count(pool), pool->size);
	return 0;
}

/* ---- Requests ---- */

static void test_put_reaches_the_shard_of_its_queue(void **state)
{
	struct outcome o = {0};
	const struct posted *p = submit(request_of(RP_REQUEST_PUT, "orders", &o));

	assert_int_equal(p->shard, rp_hash_pick(rp_queue_hash("orders", 6), SHARDS));
	assert_int_equal(p->m.type, RP_RING_MSG_PUT);
	assert_string_equal(p->bytes, "orderskeyvalue");
	assert_int_equal(p->m.name_length, 6);
	assert_int_equal(p->m.put.key_length, 3);
	assert_int_equal(o.calls, 0);
}

static void test_request_fields_reach_the_ring(void **state)
{
	struct outcome o = {0};
	struct rp_request r = request_of(RP_REQUEST_ACK, "q", &o);
	const struct posted *p;

	r.message_id = 7;
	r.job_id = 8;
	r.messages_max = 9;
	r.flags = RP_QMSG_WANT_MESSAGE;
	p = submit(r);
	assert_int_equal(p->m.type, RP_RING_MSG_ACK);
	assert_int_equal(p->m.ack.message_id, 7);
	assert_int_equal(p->m.ack.flags, RP_QMSG_WANT_MESSAGE);
	assert_string_equal(p->bytes, "q");
	r.type = RP_REQUEST_CANCEL;
	p = submit(r);
	assert_int_equal(p->m.type, RP_RING_MSG_JOB_CANCEL);
	assert_int_equal(p->m.job_cancel.job_id, 8);
	assert_string_equal(p->bytes, "qkey");
	r.type = RP_REQUEST_REPLAY;
	p = submit(r);
	assert_int_equal(p->m.type, RP_RING_MSG_PURGE);
	assert_int_equal(p->m.purge.action, RP_QUEUE_REPLAY);
	assert_int_equal(p->m.purge.messages_max, 9);
	r.type = RP_REQUEST_PURGE;
	assert_int_equal(submit(r)->m.purge.action, RP_QUEUE_PURGE);
}

static void test_full_ring_refuses_a_request(void **state)
{
	struct outcome o = {0};
	struct rp_request r = request_of(RP_REQUEST_PUT, "q", &o);

	f.ring_full = true;
	assert_int_equal(rp_broker_submit(f.broker, &r, now), -EAGAIN);
	f.ring_full = false;
	assert_int_equal(o.calls, 0);
	respond(submit(r)->m.put.token, RP_Q_OK);
	assert_int_equal(o.calls, 1);
}

/* The last mbufs of the pool are reserved for the requests that free messages. */
static void test_low_pool_refuses_puts_but_not_acks(void **state)
{
	static struct rte_mbuf *taken[1024];
	unsigned count = pool->size - 2;
	struct outcome o = {0};
	struct rp_request put = request_of(RP_REQUEST_PUT, "q", &o);

	assert_int_equal(rte_pktmbuf_alloc_bulk(pool, taken, count), 0);
	assert_int_equal(rp_broker_submit(f.broker, &put, now), -EAGAIN);
	submit(request_of(RP_REQUEST_ACK, "q", &o));
	rte_pktmbuf_free_bulk(taken, count);
}

static void test_ack_batches_are_limited(void **state)
{
	const uint64_t ids[2] = {1, 2};
	struct outcome o = {0};
	struct rp_request r = request_of(RP_REQUEST_ACK_BATCH, "q", &o);
	const struct posted *p = NULL;

	r.value = (struct rp_span){(const uint8_t *)ids, sizeof(ids)};
	for (unsigned i = 0; i < RP_RING_ACK_BATCHES_PENDING_MAX; i++)
		p = submit(r);
	assert_int_equal(p->m.ack_batch.count, 2);
	assert_int_equal(rp_broker_submit(f.broker, &r, now), -EAGAIN);
	receive(p->shard, (struct rp_ring_msg){.type = RP_RING_MSG_RESPONSE,
				  .response = {.token = p->m.ack_batch.token, .ack_batch = true}});
	submit(r);
}

/* ---- Completions ---- */

static void test_each_response_reaches_its_own_callback(void **state)
{
	struct outcome first = {0}, second = {0};
	uint64_t first_token = submit(request_of(RP_REQUEST_PUT, "a", &first))->m.put.token;
	uint64_t second_token = submit(request_of(RP_REQUEST_PUT, "b", &second))->m.put.token;

	respond(second_token, RP_Q_QUEUE_DEPTH);
	assert_int_equal(first.calls, 0);
	assert_int_equal(second.result.status, RP_Q_QUEUE_DEPTH);
	respond(first_token, RP_Q_OK);
	assert_int_equal(first.result.status, RP_Q_OK);
	/* A repeated response and a response with an unknown token are discarded. */
	respond(first_token, RP_Q_OK);
	respond(12345, RP_Q_OK);
	assert_int_equal(first.calls, 1);
	assert_int_equal(second.calls, 1);
}

static void test_result_carries_the_message(void **state)
{
	struct outcome o = {0};
	uint64_t token = submit(request_of(RP_REQUEST_GET, "q", &o))->m.get.token;

	receive(0,
		(struct rp_ring_msg){.type = RP_RING_MSG_RESPONSE,
			.response = {.token = token, .revision = 5, .attempt = 2, .key_length = 3},
			.mbuf = rp_mbuf_from(pool, "keyhello", 8)});
	assert_string_equal(o.value, "hello");
	assert_int_equal(o.result.revision, 5);
	assert_int_equal(o.result.attempt, 2);
}

static void count_call(void *ctx)
{
	++*(unsigned *)ctx;
}

static void test_commands_complete_separately(void **state)
{
	unsigned snapshots = 0, taps = 0;

	assert_int_equal(rp_broker_snapshot(f.broker, 0, NULL, count_call, &snapshots), 0);
	rp_broker_tap(f.broker, 0, NULL, count_call, &taps);
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_COMMAND_DONE,
			   .command_done.token = f.posted[1].m.tap.token});
	assert_int_equal(snapshots, 0);
	assert_int_equal(taps, 1);
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_COMMAND_DONE,
			   .command_done.token = f.posted[0].m.snapshot.token});
	assert_int_equal(snapshots, 1);
}

/* The source shard learns the result of the put into the dead-letter queue. */
static void test_dead_letter_is_relayed(void **state)
{
	receive(2, (struct rp_ring_msg){.type = RP_RING_MSG_DEAD_LETTER,
			   .name_length = 1,
			   .dead_letter = {.token = 77,
				   .reason = RP_QUEUE_DEATH_REJECTED,
				   .target_length = 4,
				   .key_length = 1},
			   .mbuf = rp_mbuf_from(pool, "qdeadkv", 7)});
	assert_true(last_posted()->m.put.dead_letter);
	assert_memory_equal(last_posted()->bytes, "deadk{", 6);
	respond(last_posted()->m.put.token, RP_Q_OK);
	assert_int_equal(last_posted()->shard, 2);
	assert_int_equal(last_posted()->m.type, RP_RING_MSG_DEAD_LETTER_DONE);
	assert_int_equal(last_posted()->m.dead_letter_done.token, 77);
}

/* ---- Consumers ---- */

static void test_backlog_keeps_the_order(void **state)
{
	struct client c = {0}, other = {0};

	open_consumer(&c, "q");
	open_consumer(&other, "q");
	c.backpressure = true;
	deliver(&c, 'a');
	c.backpressure = false;
	deliver(&c, 'b');
	deliver(&other, 'x');
	assert_string_equal(c.values, "");
	rp_broker_consumer_writable(f.broker, c.id);
	assert_string_equal(c.values, "ab");
	assert_string_equal(other.values, "x");
}

static void test_close_returns_the_backlog(void **state)
{
	struct client c = {.backpressure = true};

	open_consumer(&c, "q");
	deliver(&c, 'a');
	rp_broker_consumer_close(f.broker, c.id, RP_CONSUMER_CLOSE_LEFT);
	assert_int_equal(f.posted[1].m.type, RP_RING_MSG_RETURNED);
	assert_int_equal(f.posted[1].m.returned.message_id, 'a');
	assert_int_equal(f.posted[2].m.consumer_close.reason, RP_QUEUE_CLOSE_LEFT);
	/* Neither a late delivery nor the response to the open reaches the closed consumer. */
	c.backpressure = false;
	deliver(&c, 'b');
	respond(c.id, RP_Q_LIMIT);
	assert_string_equal(c.values, "");
	assert_int_equal(c.ends, 0);
}

static void test_permanent_error_ends_the_consumer(void **state)
{
	struct client c = {.error = -EINVAL};

	open_consumer(&c, "orders");
	deliver(&c, 'a');
	assert_int_equal(f.posted[f.posted_count - 2].m.type, RP_RING_MSG_RETURNED);
	assert_int_equal(last_posted()->m.type, RP_RING_MSG_CONSUMER_CLOSE);
	deliver(&c, 'a');
	assert_int_equal(c.ends, 1);
}

static void test_huge_start_revision_is_refused(void **state)
{
	static const char *const queues[] = {"orders", "ext"};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(queues); i++) {
		const struct rp_consumer_params params = {
			.name = span(queues[i]), .start_revision = INT64_MAX};
		int64_t revision;
		uint64_t id;

		assert_int_equal(
			rp_broker_consumer_open(f.broker, &params, &id, &revision, now), -ERANGE);
	}
}

static void test_shard_ends_consumers(void **state)
{
	struct client refused = {0}, evicted = {0};

	open_consumer(&refused, "q");
	open_consumer(&evicted, "q");
	respond(refused.id, RP_Q_LIMIT);
	assert_int_equal(refused.ends, 1);
	assert_false(refused.reconnect);
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_CONSUMER_ENDED,
			   .consumer_ended = {
				   .consumer = evicted.id, .reason = RP_QUEUE_END_DRAINING}});
	assert_int_equal(evicted.ends, 1);
	assert_true(evicted.reconnect);
}

/* ---- The choice of backend ---- */

static void test_policy_selects_the_backend(void **state)
{
	struct outcome o = {0};
	struct rp_request r = request_of(RP_REQUEST_PUT, "ext.orders", &o);

	submit(request_of(RP_REQUEST_PUT, "orders", &o));
	assert_null(f.external_request);
	assert_int_equal(rp_broker_submit(f.broker, &r, now), 0);
	/* The backend receives the caller's own struct, not a translation. */
	assert_ptr_equal(f.external_request, &r);
	assert_int_equal(f.posted_count, 1);
}

/* Each reason for a close, including a worker that leaves, must reach the external backend. */
static void test_external_consumer_is_closed_there(void **state)
{
	for (int reason = RP_CONSUMER_CLOSE_DISCONNECTED; reason <= RP_CONSUMER_CLOSE_SHUTDOWN;
		reason++) {
		struct client c = {0};

		open_consumer(&c, "ext.orders");
		assert_int_equal(f.external_opened, c.id);
		rp_broker_consumer_written(f.broker, c.id, 1);
		rp_broker_consumer_writable(f.broker, c.id);
		assert_int_equal(f.external_writable, c.id);
		rp_broker_consumer_close(f.broker, c.id, reason);
		assert_int_equal(f.external_closed, c.id);
		assert_int_equal(f.external_reason, reason);
	}
	assert_int_equal(f.posted_count, 0);
}

static void test_consumer_keeps_its_backend_after_a_reload(void **state)
{
	struct client external = {0}, sharded = {0};

	open_consumer(&external, "ext.orders");
	f.external_policy = false;
	open_consumer(&sharded, "ext.orders");
	rp_broker_consumer_close(f.broker, external.id, RP_CONSUMER_CLOSE_LEFT);
	f.external_policy = true;
	rp_broker_consumer_close(f.broker, sharded.id, RP_CONSUMER_CLOSE_LEFT);
	assert_int_equal(f.external_closed, external.id);
	assert_int_equal(last_posted()->m.consumer_close.consumer, sharded.id);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(test_put_reaches_the_shard_of_its_queue),
		TEST(test_request_fields_reach_the_ring),
		TEST(test_full_ring_refuses_a_request),
		TEST(test_low_pool_refuses_puts_but_not_acks),
		TEST(test_ack_batches_are_limited),
		TEST(test_each_response_reaches_its_own_callback),
		TEST(test_result_carries_the_message),
		TEST(test_commands_complete_separately),
		TEST(test_dead_letter_is_relayed),
		TEST(test_backlog_keeps_the_order),
		TEST(test_close_returns_the_backlog),
		TEST(test_permanent_error_ends_the_consumer),
		TEST(test_huge_start_revision_is_refused),
		TEST(test_shard_ends_consumers),
		TEST(test_policy_selects_the_backend),
		TEST(test_external_consumer_is_closed_there),
		TEST(test_consumer_keeps_its_backend_after_a_reload),
	};

	if (test_eal_init(64) < 0)
		return 1;
	pool = rte_pktmbuf_pool_create_by_ops(
		"pool", 1023, 0, 0, RTE_PKTMBUF_HEADROOM + 2048, SOCKET_ID_ANY, "ring_mp_mc");
	return pool ? cmocka_run_group_tests(tests, NULL, NULL) : 1;
}
