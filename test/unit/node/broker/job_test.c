/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the broker's handling of jobs against a fake shard: the order and the window of response
 * chunks, the check of the worker's user, the closing of reply streams, and the replay of chunks.
 */

#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/bytes.h>
#include <base/util/mbuf.h>
#include <node/broker/broker.h>
#include <model/job_meta.h>

#include "../../../eal.h"

#define REQUEST 7777
#define IDX 42

#define QUEUE "work"
#define REPLY "replies"
#define SENT_MAX 512

static const uint8_t uuid[RP_UUID_BYTES] = {1, 2, 3, 4, 5, 6, 7, 8, 9};

/* A ring message that the broker has posted to the fake shard. */
struct sent {
	struct rp_ring_msg m;
	struct rp_qmsg_process process;
	uint32_t stream, number;
	char value[16]; /**< the first bytes of the value */
	bool answered;
};

static struct world {
	struct rte_mempool *pool;
	struct rp_broker *c;
	uint64_t worker, requester; /**< consumer ids */
	struct sent sent[SENT_MAX];
	unsigned sent_count, answered;
	struct {
		uint64_t token;
		enum rp_qstatus status;
	} answers[SENT_MAX];
	unsigned answer_count;
	uint64_t now_ns;
	char delivered[64]; /**< the first byte of each delivered value */
	bool backpressure;
	char written[64]; /**< for each WRITTEN, the low bytes of its first and last message id */
} w;

static struct rp_span span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

static uint32_t tokens(void *ctx, unsigned shard, enum rp_ring_msg_type type)
{
	return 1000;
}

static int post(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	struct sent *s = &w.sent[w.sent_count];
	uint8_t bytes[1024];
	size_t length = m->mbuf ? rp_mbuf_copy_out(m->mbuf, 0, bytes, sizeof(bytes)) : 0;
	size_t head = m->name_length;

	rte_pktmbuf_free(m->mbuf);
	if (m->type == RP_RING_MSG_WRITTEN) {
		w.written[strlen(w.written)] = (char)m->written.first_id;
		w.written[strlen(w.written)] = (char)(m->written.first_id + m->written.count - 1);
	}
	if (m->type != RP_RING_MSG_PUT && m->type != RP_RING_MSG_ACK &&
		m->type != RP_RING_MSG_JOB_BEGUN && m->type != RP_RING_MSG_JOB_FAIL &&
		m->type != RP_RING_MSG_REJECT)
		return 0;
	assert_true(w.sent_count < SENT_MAX);
	*s = (struct sent){.m = *m};
	if (m->type == RP_RING_MSG_PUT) {
		s->process = m->put.job;
		head += m->put.key_length;
		rp_meta_number_read((struct rp_span){bytes + head, s->process.meta_length},
			&s->stream, &s->number);
		head += s->process.meta_length;
	}
	memcpy(s->value, bytes + head, RP_MIN(length - head, sizeof(s->value) - 1));
	w.sent_count++;
	return 0;
}

static void on_result(void *ctx, const struct rp_result *a)
{
	assert_true(w.answer_count < SENT_MAX);
	w.answers[w.answer_count].token = (uintptr_t)ctx;
	w.answers[w.answer_count++].status = a->status;
}

static int deliver(void *ctx, uint64_t consumer, const struct rp_delivery *d)
{
	if (w.backpressure)
		return -EAGAIN;
	w.delivered[strlen(w.delivered)] = (char)d->value[0].data[0];
	return 0;
}

static int peer_call(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind, struct rp_span bytes,
	uint64_t token)
{
	return -1;
}

static const struct rp_broker_ops ops = {
	.tokens = tokens,
	.post = post,
	.peer_call = peer_call,
};

static struct rp_repl_now now(void)
{
	return (struct rp_repl_now){.ns = w.now_ns, .wall_us = 1000000000 + w.now_ns / 1000};
}

static int submit(struct rp_request request, uintptr_t token)
{
	request.done = on_result;
	request.ctx = (void *)token;
	return rp_broker_submit(w.c, &request, now());
}

static int open_consumer(const char *queue, uint64_t user, int64_t start_revision, uint64_t *id)
{
	static const struct rp_consumer_ops consumer_ops = {.deliver = deliver};
	struct rp_consumer_params params = {
		.name = span(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.start_revision = start_revision,
		.user = user,
		.ops = &consumer_ops,
	};
	int64_t revision;

	memcpy(params.uuid, uuid, sizeof(uuid));
	return rp_broker_consumer_open(w.c, &params, id, &revision, now());
}

/* Creates a broker and delivers one job to a worker that belongs to `user`. */
static int setup_of(uint64_t user)
{
	struct rp_broker_config config = {
		.self = {.node = 1, .boot = 9, .per_peer = 1, .shards = 1},
		.cluster_uuid = "a cluster's uuid",
		.shards = 1,
		.kv = {.initial_revision = 1},
		.message_bytes = 4 << 20,
		.replay_bytes = 16384,
		.pool = w.pool,
	};
	struct rp_meta meta = {.reply_to = span(REPLY)};
	struct rp_qmsg_process p = {
		.kind = RP_PROCESS_REQUEST, .request = REQUEST, .left_ns = 60 * RP_NS_PER_S};
	uint8_t bytes[1024] = "t1";
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_DELIVERY,
		.delivery = {.message_id = IDX, .key_length = 2, .revision = 5},
	};

	w = (struct world){.pool = w.pool, .now_ns = RP_NS_PER_S};
	w.c = rp_broker_create(&config, &ops, NULL);
	assert_non_null(w.c);
	assert_int_equal(open_consumer(QUEUE, user, 0, &w.worker), 0);
	m.delivery.consumer = w.worker;
	p.meta_length = (uint16_t)rp_meta_write(&meta, bytes + 2);
	m.delivery.job = p;
	m.mbuf = rp_mbuf_from(w.pool, bytes, 2u + p.meta_length + 1);
	rp_broker_on_message(w.c, 0, &m, now());
	return 0;
}

static int setup(void **state)
{
	return setup_of(0);
}

static int teardown(void **state)
{
	rp_broker_destroy(w.c);
	assert_int_equal(rte_mempool_avail_count(w.pool), w.pool->size);
	return 0;
}

static void put_by(uint64_t user, uint64_t token, const char *value)
{
	const struct rp_request op = {
		.type = RP_REQUEST_PUT,
		.hash = rp_queue_hash(REPLY, strlen(REPLY)),
		.name = span(REPLY),
		.key = span("t1"),
		.value = span(value),
		.user = user,
	};

	assert_int_equal(submit(op, token), 0);
}

static void put(uint64_t token, const char *value)
{
	put_by(0, token, value);
}

/* Responds to the oldest message that waits for a response, and returns that message. */
static struct sent *respond_next(enum rp_qstatus status)
{
	struct sent *s = NULL;
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_RESPONSE, .response = {.status = status, .deleted = 1}};

	for (unsigned i = 0; i < w.sent_count && !s; i++) {
		if (!w.sent[i].answered && w.sent[i].m.type != RP_RING_MSG_JOB_BEGUN &&
			w.sent[i].m.type != RP_RING_MSG_JOB_FAIL)
			s = &w.sent[i];
	}
	assert_non_null(s);
	s->answered = true;
	if (s->m.type == RP_RING_MSG_PUT)
		m.response.token = s->m.put.token;
	else
		m.response.token =
			s->m.type == RP_RING_MSG_ACK ? s->m.ack.token : s->m.reject.token;
	rp_broker_on_message(w.c, 0, &m, now());
	return s;
}

/* Returns the number of puts that are in flight. */
static unsigned puts_in_flight(void)
{
	unsigned n = 0;

	for (unsigned i = 0; i < w.sent_count; i++)
		n += !w.sent[i].answered && w.sent[i].m.type == RP_RING_MSG_PUT;
	return n;
}

/* Asserts the token and the status of the request that completed in position `at`. */
static void expect_result(unsigned at, uint64_t token, enum rp_qstatus status)
{
	assert_true(at < w.answer_count);
	assert_int_equal(w.answers[at].token, token);
	assert_string_equal(rp_qstatus_name(w.answers[at].status), rp_qstatus_name(status));
}

/* Chunks do not wait for each other's results, but the final chunk waits for all of them. */
static void test_chunks_are_pipelined(void **state)
{
	put(1, "a");
	put(2, "b");
	put(3, "c");
	put(4, "{\"v\":1,\"final\":true}");
	assert_int_equal(w.sent_count, 4); /* JOB_BEGUN and three chunks */
	assert_int_equal(w.sent[0].m.type, RP_RING_MSG_JOB_BEGUN);
	for (unsigned i = 1; i <= 3; i++) {
		assert_int_equal(w.sent[i].process.kind, RP_PROCESS_OUTPUT);
		assert_int_equal(w.sent[i].number, i);
		assert_int_equal(w.sent[i].stream, w.sent[1].stream);
		assert_int_equal(w.sent[i].value[0], 'a' + (int)i - 1);
	}
	respond_next(RP_Q_OK);
	respond_next(RP_Q_OK);
	assert_int_equal(w.sent_count, 4);
	respond_next(RP_Q_OK);
	assert_int_equal(w.sent_count, 5);
	assert_int_equal(w.sent[4].m.type, RP_RING_MSG_ACK);
	respond_next(RP_Q_OK);
	for (unsigned i = 0; i < 4; i++)
		expect_result(i, i + 1, RP_Q_OK);
}

static void test_window_limits(void **state)
{
	static char large[200001];

	for (unsigned i = 0; i < 100; i++)
		put(1 + i, "x");
	assert_int_equal(puts_in_flight(), 64);
	respond_next(RP_Q_OK);
	assert_int_equal(puts_in_flight(), 64);
	for (unsigned i = 0; i < 99; i++)
		respond_next(RP_Q_OK);
	assert_int_equal(puts_in_flight(), 0);
	memset(large, 'y', sizeof(large) - 1);
	put(200, large);
	put(201, large);
	put(202, "x");
	assert_int_equal(puts_in_flight(), 1);
	respond_next(RP_Q_OK);
	assert_int_equal(puts_in_flight(), 2);
	respond_next(RP_Q_OK);
	respond_next(RP_Q_OK);
}

/* A refused chunk and all later chunks are resent in their original order. */
static void test_refused_in_the_middle(void **state)
{
	uint32_t first;

	put(1, "a");
	put(2, "b");
	put(3, "c");
	first = w.sent[1].stream;
	respond_next(RP_Q_OK);
	respond_next(RP_Q_BUSY);
	put(4, "d");
	assert_int_equal(puts_in_flight(), 1);
	respond_next(RP_Q_BUSY);
	assert_int_equal(puts_in_flight(), 0);
	assert_int_equal(w.answer_count, 1);
	/* The reply stream reports new credit. */
	rp_broker_on_message(w.c, 0,
		&(struct rp_ring_msg){
			.type = RP_RING_MSG_REPLY_CREDIT, .reply_credit.job_id = REQUEST},
		now());
	assert_int_equal(puts_in_flight(), 3);
	for (unsigned i = 0; i < 3; i++) {
		const struct sent *s = &w.sent[w.sent_count - 3 + i];

		assert_int_equal(s->value[0], 'b' + (int)i);
		assert_int_equal(s->number, i + 1);
		assert_int_not_equal(s->stream, first);
	}
	for (unsigned i = 0; i < 3; i++)
		respond_next(RP_Q_OK);
	for (unsigned i = 0; i < 4; i++)
		expect_result(i, i + 1, RP_Q_OK);
}

/* If no REPLY_CREDIT arrives, a timer retries. A large chunk is preceded by an empty probe. */
static void test_probe_without_credit(void **state)
{
	static char large[10001];

	memset(large, 'y', sizeof(large) - 1);
	put(1, large);
	respond_next(RP_Q_BUSY);
	rp_broker_run(w.c, now());
	assert_int_equal(puts_in_flight(), 0);
	w.now_ns += 200 * RP_NS_PER_MS;
	assert_true(rp_broker_run(w.c, now()) > 0);
	assert_int_equal(puts_in_flight(), 1);
	assert_int_equal(w.sent[w.sent_count - 1].process.kind, RP_PROCESS_PROBE);
	respond_next(RP_Q_OK);
	assert_int_equal(puts_in_flight(), 1);
	assert_int_equal(w.sent[w.sent_count - 1].process.kind, RP_PROCESS_OUTPUT);
	respond_next(RP_Q_OK);
	expect_result(0, 1, RP_Q_OK);
}

/* A chunk with an unknown outcome fails, and the later chunks start a new sequence. */
static void test_unreachable(void **state)
{
	put(1, "a");
	put(2, "b");
	respond_next(RP_Q_UNREACHABLE);
	expect_result(0, 1, RP_Q_UNREACHABLE);
	assert_int_equal(puts_in_flight(), 1);
	respond_next(RP_Q_BUSY);
	w.now_ns += 200 * RP_NS_PER_MS;
	rp_broker_run(w.c, now());
	assert_int_equal(puts_in_flight(), 1);
	assert_int_equal(w.sent[w.sent_count - 1].number, 1);
	assert_int_equal(w.sent[w.sent_count - 1].value[0], 'b');
	respond_next(RP_Q_OK);
	expect_result(1, 2, RP_Q_OK);
}

/* When a job is released, its unsent chunks fail at once and the others with their results. */
static void test_released_job(void **state)
{
	const struct rp_ring_msg over = {.type = RP_RING_MSG_JOB_RELEASED,
		.job_released = {.job_id = REQUEST, .message_id = IDX}};

	for (unsigned i = 0; i < 66; i++)
		put(1 + i, "x");
	rp_broker_on_message(w.c, 0, &over, now());
	assert_int_equal(w.answer_count, 2);
	expect_result(0, 66, RP_Q_NOT_LIVE);
	put(70, "late");
	expect_result(2, 70, RP_Q_NOT_LIVE);
	for (unsigned i = 0; i < 64; i++)
		respond_next(RP_Q_BUSY);
	assert_int_equal(w.answer_count, 67);
	assert_int_equal(puts_in_flight(), 0);
}

/* Another user cannot ack, reject or respond to a worker's job. */
static void test_users(void **state)
{
	struct rp_request op = {
		.type = RP_REQUEST_ACK,
		.hash = rp_queue_hash(QUEUE, strlen(QUEUE)),
		.name = span(QUEUE),
		.message_id = IDX,
		.user = 200,
	};

	memcpy(op.uuid, uuid, sizeof(op.uuid));
	rp_broker_destroy(w.c);
	setup_of(100);
	put_by(200, 1, "x");
	expect_result(0, 1, RP_Q_NOT_HOLDER);
	assert_int_equal(submit(op, 2), 0);
	expect_result(1, 2, RP_Q_NOT_HOLDER);
	op.type = RP_REQUEST_REJECT;
	assert_int_equal(submit(op, 3), 0);
	expect_result(2, 3, RP_Q_NOT_HOLDER);
	assert_int_equal(w.sent_count, 0);
	/* The worker's own user may do so, and so may any caller while auth is off. */
	op.user = 100;
	assert_int_equal(submit(op, 4), 0);
	op.user = 0;
	assert_int_equal(submit(op, 5), 0);
	assert_int_equal(w.sent_count, 2);
	put_by(100, 6, "x");
	put_by(0, 7, "x");
	assert_int_equal(puts_in_flight(), 2);
	assert_int_equal(w.answer_count, 3);
}

/* The reply stream of a refused job is closed, with retries if the CLOSE fails. */
static void test_close_is_retried(void **state)
{
	const struct rp_request op = {
		.type = RP_REQUEST_PUT,
		.hash = rp_queue_hash("asked", 5),
		.name = span("asked"),
		.key = span("t9"),
		.value = span("{\"v\":1,\"ttl_ms\":5000,\"reply_to\":\"elsewhere\"}"),
	};
	static const enum rp_process_kind kinds[] = {
		RP_PROCESS_OPEN, RP_PROCESS_REQUEST, RP_PROCESS_CLOSE, RP_PROCESS_CLOSE};

	assert_int_equal(submit(op, 1), 0);
	respond_next(RP_Q_OK);
	respond_next(RP_Q_QUEUE_DEPTH);
	expect_result(0, 1, RP_Q_QUEUE_DEPTH);
	respond_next(RP_Q_STALL);
	rp_broker_run(w.c, now());
	assert_int_equal(w.sent_count, 3);
	w.now_ns += 200 * RP_NS_PER_MS;
	rp_broker_run(w.c, now());
	assert_int_equal(w.sent_count, 4);
	for (unsigned i = 0; i < 4; i++)
		assert_int_equal(w.sent[i].process.kind, kinds[i]);
	respond_next(RP_Q_OK);
	w.now_ns += 200 * RP_NS_PER_MS;
	rp_broker_run(w.c, now());
	assert_int_equal(w.sent_count, 4);
	assert_int_equal(w.answer_count, 1);
	/* The retries end when the reply stream would have expired by itself. */
	assert_int_equal(submit(op, 2), 0);
	respond_next(RP_Q_OK);
	respond_next(RP_Q_QUEUE_DEPTH);
	respond_next(RP_Q_STALL);
	w.now_ns += 10 * RP_NS_PER_S;
	rp_broker_run(w.c, now());
	respond_next(RP_Q_STALL);
	w.now_ns += RP_NS_PER_S;
	rp_broker_run(w.c, now());
	assert_int_equal(puts_in_flight(), 0);
}

/* ---- Replay for a requester that reconnects ---- */

/* Closes and reopens the requester's consumer, and returns the result of the open. */
static int reconnect(int64_t start_revision)
{
	struct rp_ring_msg opened = {.type = RP_RING_MSG_RESPONSE};
	int rc;

	rp_broker_consumer_close(w.c, w.requester, RP_CONSUMER_CLOSE_DISCONNECTED);
	memset(w.delivered, 0, sizeof(w.delivered));
	rc = open_consumer(REPLY, 0, start_revision, &w.requester);
	opened.response.token = w.requester;
	rp_broker_on_message(w.c, 0, &opened, now());
	return rc;
}

/*
 * Delivers one chunk of 1,000 bytes for each letter. The letter is the message id, the revision and
 * the first byte. The replay limit has space for three such chunks.
 */
static void deliver_chunks(const char *letters, bool written)
{
	for (; *letters; letters++) {
		const struct rp_qmsg_process p = {.kind = RP_PROCESS_OUTPUT};
		const uint8_t bytes[1000] = {'t', (uint8_t)*letters};
		const struct rp_ring_msg m = {.type = RP_RING_MSG_DELIVERY,
			.delivery = {.consumer = w.requester,
				.message_id = bytes[1],
				.revision = bytes[1],
				.key_length = 1,
				.job = p},
			.mbuf = rp_mbuf_from(w.pool, bytes, sizeof(bytes))};

		rp_broker_on_message(w.c, 0, &m, now());
		if (written)
			rp_broker_consumer_written(w.c, w.requester, m.delivery.message_id);
	}
}

static void expect_replay(int64_t start_revision, const char *letters)
{
	assert_int_equal(reconnect(start_revision), 0);
	assert_string_equal(w.delivered, letters);
}

static void test_written_reports_are_merged(void **state)
{
	expect_replay(0, "");
	deliver_chunks("ab", true);
	rp_broker_burst(w.c, true);
	deliver_chunks("cdegh", true);
	assert_string_equal(w.written, "aabbce");
	/* The close must not overtake the pending WRITTEN. */
	expect_replay(0, "");
	assert_string_equal(w.written, "aabbcegh");
	deliver_chunks("ij", true);
	rp_broker_burst(w.c, false);
	assert_string_equal(w.written, "aabbceghij");
}

static void test_replay(void **state)
{
	expect_replay(0, "");
	deliver_chunks("ab", true);
	/* An unwritten chunk is not replayed, because the reply queue still has it. */
	deliver_chunks("c", false);
	expect_replay('b', "b");
	expect_replay('a', "ab");
	w.backpressure = true;
	deliver_chunks("d", false);
	w.backpressure = false;
	rp_broker_consumer_writable(w.c, w.requester);
	rp_broker_consumer_written(w.c, w.requester, 'd');
	expect_replay('a', "abd");
	expect_replay('e', "");
	expect_replay(0, "");
	expect_replay('a', "");
}

static void test_replay_reports_a_gap(void **state)
{
	expect_replay(0, "");
	deliver_chunks("abcde", true);
	expect_replay('c', "cde");
	assert_int_equal(reconnect('b'), -ESTALE);
	expect_replay('b', "cde");
	w.now_ns += 61 * RP_NS_PER_S;
	expect_replay('f', "");
	deliver_chunks("f", true);
	assert_int_equal(reconnect('e'), -ESTALE);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_written_reports_are_merged, setup, teardown),
		cmocka_unit_test_setup_teardown(test_replay, setup, teardown),
		cmocka_unit_test_setup_teardown(test_replay_reports_a_gap, setup, teardown),
		cmocka_unit_test_setup_teardown(test_chunks_are_pipelined, setup, teardown),
		cmocka_unit_test_setup_teardown(test_window_limits, setup, teardown),
		cmocka_unit_test_setup_teardown(test_refused_in_the_middle, setup, teardown),
		cmocka_unit_test_setup_teardown(test_probe_without_credit, setup, teardown),
		cmocka_unit_test_setup_teardown(test_unreachable, setup, teardown),
		cmocka_unit_test_setup_teardown(test_released_job, setup, teardown),
		cmocka_unit_test_setup_teardown(test_users, setup, teardown),
		cmocka_unit_test_setup_teardown(test_close_is_retried, setup, teardown),
	};

	if (test_eal_init(64) < 0)
		return 1;
	w.pool = rte_pktmbuf_pool_create_by_ops(
		"pool", 1023, 0, 0, RTE_PKTMBUF_HEADROOM + 2048, SOCKET_ID_ANY, "ring_mp_mc");
	return w.pool ? cmocka_run_group_tests(tests, NULL, NULL) : 1;
}
