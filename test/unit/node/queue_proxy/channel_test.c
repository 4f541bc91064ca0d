/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the channel of the control thread's service, and the queue proxy's other commands. The test
 * plays the shards.
 */

#include <stdarg.h>
#include <stddef.h>
#include <setjmp.h>
#include <stdint.h>
#include <cmocka.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <node/queue_proxy/queue_proxy.h>
#include <queue/service.h>
#include <service/channel.h>

#define SHARDS 4
#define POSTED_MAX 128

/* A ring message from the queue proxy. `bytes` has the start of the message's bytes. */
struct posted {
	unsigned shard;
	struct rp_ring_msg m;
	char bytes[512];
};

/* The results that an operation's callback has received. */
struct outcome {
	struct rp_operation op;
	unsigned calls;
	struct rp_queue_result result;
};

/* The events that a subscriber's callbacks have received. */
struct client {
	struct rp_subscriber sub;
	bool backpressure;
	char values[16]; /* the first byte of each delivered value */
	unsigned calls;	 /* the number of calls of deliver() */
	enum rp_queue_end end;
};

static const struct rp_repl_now now = {.ns = RP_NS_PER_S, .wall_us = 1000000000};

static struct fixture {
	struct rp_queue_proxy *queue_proxy;
	struct rp_service *service;
	bool ring_full;
	struct posted posted[POSTED_MAX];
	unsigned posted_count;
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
	if (m->bytes)
		memcpy(p->bytes, m->bytes->data, RP_MIN(m->bytes->length, sizeof(p->bytes) - 1));
	rp_ring_msg_free(m);
	return 0;
}

static const struct posted *last_posted(void)
{
	assert_true(f.posted_count > 0);
	return &f.posted[f.posted_count - 1];
}

static void receive(unsigned shard, struct rp_ring_msg m)
{
	rp_queue_proxy_on_message(f.queue_proxy, shard, &m, now);
}

static void respond(const struct posted *p, enum rp_qstatus status)
{
	receive(p->shard, (struct rp_ring_msg){.type = RP_RING_MSG_RESULT,
				  .result = {p->m.command.token, {.status = status}}});
}

static const void *body_of(const struct posted *p, enum rp_queue_command type)
{
	assert_int_equal(p->m.command.type, type);
	return p->bytes + p->m.name_length;
}

/* Returns the first message of a publish. */
static struct rp_message published(const struct posted *p)
{
	return rp_message_read(
		(const uint8_t *)body_of(p, RP_QUEUE_PUBLISH) + sizeof(struct rp_queue_publish));
}

/* Returns ring bytes that hold `head` and an encoded message with the key "k". */
static struct rp_ring_bytes *encode(struct rp_span head, struct rp_span value)
{
	const struct rp_message m = {.key = span("k"), .value = value};
	struct rp_ring_bytes *bytes = rp_ring_bytes_new(head.length + rp_message_size(&m));

	rp_message_write(rp_span_write(bytes->data, head), &m);
	return bytes;
}

/* Delivers a message with the single byte `letter`. The event number is twice that byte. */
static void deliver(const struct client *c, char letter)
{
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_DELIVERY,
			   .delivery = {c->sub.by_handle.key, {.first_event = 2ull * letter,
								      .first_id = (uint64_t)letter,
								      .count = 1}},
			   .bytes = encode(span(""), (struct rp_span){(uint8_t *)&letter, 1})});
}

/* ---- The fake protocol ---- */

static void on_result(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct outcome *o = RP_CONTAINER_OF(op, struct outcome, op);

	o->calls++;
	o->result = *result;
}

static struct rp_queue_request request_of(enum rp_queue_command type, const char *queue)
{
	return (struct rp_queue_request){
		.type = type, .name = span(queue), .hash = rp_queue_hash(queue, strlen(queue))};
}

static bool has_space(enum rp_queue_command type, const char *queue)
{
	const struct rp_queue_request request = request_of(type, queue);

	return rp_service_has_space(f.service, &request);
}

/* Publishes a batch of `bytes` zero bytes, which no fake reads. */
static void put(const char *queue, size_t bytes, struct outcome *o)
{
	static const uint8_t batch[1 << 20];
	const struct rp_queue_publish head = {.count = 1};
	struct rp_queue_request request = request_of(RP_QUEUE_PUBLISH, queue);

	*o = (struct outcome){.op.done = on_result};
	assert_int_equal(rp_service_submit(f.service, &o->op, &request,
				 (struct rp_span){(const uint8_t *)&head, sizeof(head)},
				 (struct rp_span){batch, bytes}),
		0);
}

static uint32_t on_deliver(
	struct rp_subscriber *sub, const struct rp_queue_delivery *d, uint32_t count)
{
	struct client *c = RP_CONTAINER_OF(sub, struct client, sub);

	if (c->backpressure)
		return 0;
	c->calls++;
	for (uint32_t i = 0; i < count; i++)
		c->values[strlen(c->values)] = (char)rp_message_read(d[i].batch.data).value.data[0];
	return count;
}

static bool on_notice(struct rp_subscriber *sub, const struct rp_queue_notice *notice)
{
	struct client *c = RP_CONTAINER_OF(sub, struct client, sub);

	c->values[strlen(c->values)] = '-';
	return true;
}

static void on_ended(struct rp_subscriber *sub, enum rp_queue_end reason)
{
	RP_CONTAINER_OF(sub, struct client, sub)->end = reason;
}

/* Opens a subscription, and returns the subscription's handle. */
static uint64_t open_consumer(struct client *c, const char *queue)
{
	static const struct rp_subscriber_ops ops = {on_deliver, on_notice, on_ended};
	struct rp_queue_subscription request = {0};

	c->sub = (struct rp_subscriber){.ops = &ops, .name = span(queue), .collects = true};
	assert_int_equal(rp_subscriber_open(f.service, &c->sub, &request), 0);
	return request.handle;
}

static int setup(void **state)
{
	static const struct rp_queue_proxy_ops ops = {.tokens = ring_space, .post = ring_post};
	const struct rp_queue_proxy_config config = {
		.self = {.node = 1, .shards = SHARDS},
		.cluster_uuid = "a cluster's uuid",
		.shards = SHARDS,
		.kv = {.initial_revision = 1},
	};

	f = (struct fixture){0};
	f.queue_proxy = rp_queue_proxy_create(&config, &ops, NULL);
	assert_non_null(f.queue_proxy);
	f.service = rp_queue_proxy_service(f.queue_proxy);
	return 0;
}

static int teardown(void **state)
{
	rp_queue_proxy_destroy(f.queue_proxy);
	return 0;
}

/* ---- Requests ---- */

static void test_each_result_reaches_its_own_operation(void **state)
{
	struct outcome first, second;

	put("orders", 8, &first);
	put("b", 8, &second);
	assert_int_equal(f.posted[0].shard, rp_hash_pick(rp_queue_hash("orders", 6), SHARDS));
	assert_int_equal(f.posted[0].m.type, RP_RING_MSG_PUBLISH);
	assert_memory_equal(f.posted[0].bytes, "orders", f.posted[0].m.name_length);
	respond(&f.posted[1], RP_Q_QUEUE_DEPTH);
	assert_int_equal(first.calls, 0);
	assert_int_equal(second.result.status, RP_Q_QUEUE_DEPTH);
	/* A repeated response and a response with an unknown token are discarded. */
	respond(&f.posted[0], RP_Q_OK);
	respond(&f.posted[0], RP_Q_OK);
	respond(&(struct posted){.m.command.token = 12345}, RP_Q_OK);
	assert_int_equal(first.calls, 1);
	assert_int_equal(second.calls, 1);
}

static void test_clear_reaches_the_ring(void **state)
{
	struct outcome o = {.op.done = on_result};

	rp_service_clear(f.service, &o.op, span("q"), RP_QUEUE_REPLAYED, 9);
	assert_int_equal(last_posted()->m.clear.outcome, RP_QUEUE_REPLAYED);
	assert_int_equal(last_posted()->m.clear.messages_max, 9);
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_RESULT,
			   .result = {last_posted()->m.clear.token, {.count = 3}}});
	assert_int_equal(o.result.count, 3);
}

/* A command that meets a full ring waits in the queue proxy, and no later command overtakes it. */
static void test_full_ring_applies_backpressure(void **state)
{
	struct outcome o;

	f.ring_full = true;
	assert_false(has_space(RP_QUEUE_PUBLISH, "q"));
	put("q", 8, &o);
	f.ring_full = false;
	assert_false(has_space(RP_QUEUE_ACK, "q"));
	rp_queue_proxy_run(f.queue_proxy, now);
	assert_true(has_space(RP_QUEUE_PUBLISH, "q"));
	respond(&f.posted[0], RP_Q_OK);
	assert_int_equal(o.calls, 1);
}

/* The puts to a queue that does not answer delay neither acks nor the puts to another queue. */
static void test_pending_puts_are_limited(void **state)
{
	struct outcome o[16];

	for (unsigned i = 0; i < 16; i++) {
		assert_true(has_space(RP_QUEUE_PUBLISH, "q"));
		put("q", 1 << 20, &o[i]);
	}
	assert_false(has_space(RP_QUEUE_PUBLISH, "q"));
	assert_true(has_space(RP_QUEUE_ACK, "q"));
	assert_true(has_space(RP_QUEUE_PUBLISH, "other"));
	respond(&f.posted[0], RP_Q_OK);
	assert_true(has_space(RP_QUEUE_PUBLISH, "q"));
}

/* ---- Jobs ---- */

static void respond_and_flush(enum rp_qstatus status)
{
	respond(last_posted(), status);
	rp_service_flush(f.service);
}

static void submit_job(struct outcome *o)
{
	struct rp_job_request job = {.queue = span("q"),
		.key = span("key"),
		.fields = {.ttl_us = 50000, .meta.reply_to = span("ext")}};

	*o = (struct outcome){.op.done = on_result};
	assert_int_equal(rp_service_submit_job(f.service, &o->op, &job), 0);
}

static void test_job_opens_its_reply_stream_first(void **state)
{
	const struct rp_queue_job_open *ref;
	struct outcome o;

	submit_job(&o);
	ref = body_of(last_posted(), RP_QUEUE_JOB_OPEN);
	assert_int_equal(ref->ttl_us, 50000);
	assert_string_equal((const char *)(ref + 1), "keyq");
	respond_and_flush(RP_Q_OK);
	assert_int_equal(published(last_posted()).flags, RP_MESSAGE_JOB);
	assert_memory_equal(published(last_posted()).fields.data, &ref->job.id, sizeof(uint64_t));
	assert_int_equal(o.calls, 0);
	respond_and_flush(RP_Q_OK);
	assert_int_equal(o.calls, 1);
	assert_int_equal(o.result.status, RP_Q_OK);
}

/* A reply stream is removed only if the job has certainly been refused. */
static void test_refused_job_closes_its_reply_stream(void **state)
{
	struct outcome o;

	submit_job(&o);
	respond_and_flush(RP_Q_OK);
	respond_and_flush(RP_Q_QUEUE_DEPTH);
	assert_int_equal(o.result.status, RP_Q_QUEUE_DEPTH);
	body_of(last_posted(), RP_QUEUE_JOB_ABORT);
	submit_job(&o);
	respond_and_flush(RP_Q_OK);
	respond_and_flush(RP_Q_UNREACHABLE);
	body_of(last_posted(), RP_QUEUE_PUBLISH);
}

/* ---- The queue proxy's own commands ---- */

static void count_call(void *ctx)
{
	++*(unsigned *)ctx;
}

static void test_commands_complete_separately(void **state)
{
	unsigned snapshots = 0, taps = 0;

	assert_int_equal(
		rp_queue_proxy_snapshot(f.queue_proxy, 0, NULL, count_call, &snapshots), 0);
	rp_queue_proxy_tap(f.queue_proxy, 0, NULL, count_call, &taps);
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
				   .outcome = RP_QUEUE_REJECTED,
				   .target_length = 4,
				   .reason_length = 4},
			   .bytes = encode(span("qdeadbusy"), span("v"))});
	assert_memory_equal(last_posted()->bytes, "dead", 4);
	assert_non_null(strstr(
		(const char *)published(last_posted()).value.data, "\"detail\":\"busy\"}}\nv"));
	respond(last_posted(), RP_Q_OK);
	assert_int_equal(last_posted()->shard, 2);
	assert_int_equal(last_posted()->m.type, RP_RING_MSG_DEAD_LETTER_DONE);
	assert_int_equal(last_posted()->m.dead_letter_done.token, 77);
}

/* ---- Consumers ---- */

static void test_deliveries_are_collected(void **state)
{
	struct client c = {0};
	uint64_t handle = open_consumer(&c, "q");

	deliver(&c, 'a');
	deliver(&c, 'b');
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_NOTICE, .notice = {handle, 1000, 'a'}});
	rp_service_flush(f.service);
	assert_string_equal(c.values, "ab-");
	assert_int_equal(c.calls, 1);
	assert_int_equal(last_posted()->m.type, RP_RING_MSG_SUBSCRIBE);
	/* A revocation counts as written together with the preceding delivery. */
	rp_subscriber_written(&c.sub, 2 * 'b');
	rp_service_flush(f.service);
	assert_int_equal(last_posted()->m.progress.event, 1000);
	receive(0, (struct rp_ring_msg){
			   .type = RP_RING_MSG_ENDED, .ended = {handle, RP_QUEUE_END_DRAINING}});
	assert_int_equal(c.end, RP_QUEUE_END_DRAINING);
}

static void test_recall_and_close_drop_the_backlog(void **state)
{
	struct client c = {.backpressure = true};
	uint64_t handle = open_consumer(&c, "q");

	deliver(&c, 'a');
	deliver(&c, 'b');
	receive(0, (struct rp_ring_msg){.type = RP_RING_MSG_RECALL, .recall = {handle}});
	rp_service_flush(f.service);
	assert_int_equal(last_posted()->m.type, RP_RING_MSG_RECALLED);
	assert_int_equal(last_posted()->m.progress.event, 2 * 'a');
	deliver(&c, 'c');
	rp_subscriber_close(&c.sub, RP_QUEUE_CLOSE_LEFT);
	assert_int_equal(last_posted()->m.unsubscribe.how, RP_QUEUE_CLOSE_LEFT);
	assert_string_equal(c.values, "");
}

/* ---- Broken paths ---- */

/* Stores the record of a node that cannot reach `other`, or that reaches all nodes if that is 0. */
static void report_unreached(uint64_t node, uint64_t other)
{
	const struct rp_node_record record = {.node = node,
		.boot = 1,
		.shards = 1,
		.unreached = {other},
		.unreached_count = other != 0};
	struct rp_kv_system_op op = {.type = RP_KV_SYSTEM_PUT};
	const struct rp_kv_txn txn = {.system = &op, .system_count = 1};
	struct rp_kv_writer writer = {.wall_us = now.wall_us, .now_ns = now.ns};
	char key[64], value[RP_NODE_RECORD_BYTES_MAX];
	struct rp_kv_result result = {0};

	snprintf(key, sizeof(key), RP_QUEUE_PROXY_NODE_PREFIX "%u", (unsigned)node);
	assert_true(rp_node_record_format(&record, value, sizeof(value)) > 0);
	op.key = span(key);
	op.value = span(value);
	assert_int_equal(
		rp_kv_apply(rp_queue_proxy_kv(f.queue_proxy), &txn, &writer, &result), RP_KV_OK);
	rp_kv_result_clear(&result);
	rp_queue_proxy_run(f.queue_proxy, now);
}

static uint32_t broken_directions(void)
{
	uint32_t count;

	rp_queue_proxy_broken_paths(f.queue_proxy, &count);
	return count;
}

static void test_a_path_is_broken_only_while_both_ends_report_it(void **state)
{
	report_unreached(3, 4);
	report_unreached(2, 3);
	assert_int_equal(broken_directions(), 0);
	report_unreached(3, 2);
	assert_int_equal(broken_directions(), 2);
	report_unreached(2, 0);
	assert_int_equal(broken_directions(), 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(test_each_result_reaches_its_own_operation),
		TEST(test_a_path_is_broken_only_while_both_ends_report_it),
		TEST(test_clear_reaches_the_ring),
		TEST(test_full_ring_applies_backpressure),
		TEST(test_pending_puts_are_limited),
		TEST(test_job_opens_its_reply_stream_first),
		TEST(test_refused_job_closes_its_reply_stream),
		TEST(test_commands_complete_separately),
		TEST(test_dead_letter_is_relayed),
		TEST(test_deliveries_are_collected),
		TEST(test_recall_and_close_drop_the_backlog),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
