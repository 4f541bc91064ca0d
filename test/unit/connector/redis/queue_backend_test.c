/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the Redis backend's requests and consumers on the in-memory driver. */

#include "rig.h"

#include <connector/redis/queue_backend.h>

#define QUEUE "work"
#define LIST RP_MSGBUS_PREFIX QUEUE
#define DEPTH_MAX 4
#define PREFETCH 2

/* What a consumer's callbacks have received. */
struct client {
	uint64_t id;
	uint8_t uuid[RP_UUID_BYTES];
	char values[16]; /* the first byte of each delivered value */
	uint64_t message_ids[16];
	int64_t revisions[16];
	unsigned ends;
	bool reconnect;
};

static struct fixture {
	struct rig rig;
	struct rp_redis_backend *backend;
	bool draining;
	enum rp_redis_presence presence; /* the last report */
	uint64_t consumer_last;
	bool done;
	enum rp_qstatus status;
} f;

static struct rp_span span(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

static bool accepts_puts(void *ctx)
{
	return !f.draining;
}

static uint32_t depth_max(void *ctx, struct rp_span name)
{
	return DEPTH_MAX;
}

static uint64_t resume_ns(void *ctx)
{
	return 3600 * RP_NS_PER_S;
}

static uint32_t prefetch(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES])
{
	return PREFETCH;
}

static void presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_redis_presence state)
{
	f.presence = state;
}

static int setup(void **state)
{
	static const struct rp_redis_backend_host host = {
		.accepts_puts = accepts_puts,
		.depth_max = depth_max,
		.resume_ns = resume_ns,
		.prefetch = prefetch,
		.presence = presence,
	};

	f = (struct fixture){0};
	rig_create(&f.rig, false);
	f.backend = rp_redis_backend_create(f.rig.s, f.rig.loop, &host, NULL);
	return 0;
}

static int teardown(void **state)
{
	/* The client must go before the backend, and the backend before the loop. */
	rig_restart(&f.rig);
	rp_redis_backend_destroy(f.backend);
	rig_destroy(&f.rig);
	return 0;
}

static void on_result(void *ctx, const struct rp_result *result)
{
	f.done = true;
	f.status = result->status;
}

/* Submits a request, lets the resulting deliveries happen, and returns the status. */
static enum rp_qstatus submit(struct rp_request request)
{
	request.done = on_result;
	f.done = false;
	assert_int_equal(rp_redis_backend_ops.submit(f.backend, &request), 0);
	assert_true(rig_wait(&f.rig, &f.done, 20000));
	rig_pass(&f.rig, 0);
	return f.status;
}

static enum rp_qstatus put(const char *queue, const char *value)
{
	return submit((struct rp_request){.type = RP_REQUEST_PUT,
		.name = span(queue),
		.key = span("k"),
		.value = span(value)});
}

static enum rp_qstatus ack(const struct client *c, uint64_t message_id)
{
	struct rp_request r = {
		.type = RP_REQUEST_ACK, .name = span(QUEUE), .message_id = message_id};

	memcpy(r.uuid, c->uuid, sizeof(r.uuid));
	return submit(r);
}

static int on_deliver(void *ctx, uint64_t consumer, const struct rp_delivery *d, uint32_t count)
{
	struct client *c = ctx;
	size_t n = strlen(c->values);

	assert_int_equal(consumer, c->id);
	c->values[n] = (char)d->value.data[0];
	c->message_ids[n] = d->message_id;
	c->revisions[n] = d->revision;
	assert_int_equal(d->revision % 2, 0);
	return 1;
}

static void on_end(void *ctx, uint64_t consumer, const char *reason, bool reconnect)
{
	struct client *c = ctx;

	c->ends++;
	c->reconnect = reconnect;
}

static void open_consumer(struct client *c, int64_t start_revision)
{
	static const struct rp_consumer_ops ops = {.deliver = on_deliver, .end = on_end};
	struct rp_consumer_params params = {
		.name = span(QUEUE), .start_revision = start_revision, .ops = &ops, .ctx = c};

	memcpy(params.uuid, c->uuid, sizeof(params.uuid));
	c->id = ++f.consumer_last;
	assert_int_equal(rp_redis_backend_ops.consumer_open(f.backend, &params, c->id), 0);
	rig_pass(&f.rig, 0);
}

static void test_refused_puts(void **state)
{
	assert_int_equal(put("system.local", "x"), RP_Q_INVALID);
	for (unsigned i = 0; i < DEPTH_MAX; i++)
		assert_int_equal(put(QUEUE, "x"), RP_Q_OK);
	assert_int_equal(put(QUEUE, "x"), RP_Q_QUEUE_DEPTH);
	f.draining = true;
	assert_int_equal(put("other", "x"), RP_Q_STOPPING);
}

static void test_ack_frees_prefetch(void **state)
{
	struct client c = {.uuid = {1}}, stranger = {.uuid = {2}};

	open_consumer(&c, 0);
	put(QUEUE, "a");
	put(QUEUE, "b");
	put(QUEUE, "c");
	assert_string_equal(c.values, "ab");
	assert_int_equal(ack(&stranger, c.message_ids[0]), RP_Q_NOT_HOLDER);
	assert_int_equal(ack(&c, c.message_ids[0]), RP_Q_OK);
	assert_string_equal(c.values, "abc");
}

/* Other programs may push entries that are not msgbus messages. */
static void test_raw_entry_is_delivered(void **state)
{
	struct client c = {.uuid = {1}};

	rig_push(&f.rig, LIST, "plain text", 0);
	open_consumer(&c, 0);
	assert_string_equal(c.values, "p");
}

static void test_leaving_requeues_in_order(void **state)
{
	struct client first = {.uuid = {1}}, second = {.uuid = {2}};

	open_consumer(&first, 0);
	put(QUEUE, "a");
	put(QUEUE, "b");
	rp_redis_backend_ops.consumer_close(f.backend, first.id, RP_CONSUMER_CLOSE_LEFT);
	assert_int_equal(f.presence, RP_REDIS_CONSUMER_LEFT);
	open_consumer(&second, 0);
	assert_string_equal(second.values, "ab");
}

static void test_reconnect_redelivers_from_the_revision(void **state)
{
	struct client c = {.uuid = {1}};

	open_consumer(&c, 0);
	put(QUEUE, "a");
	put(QUEUE, "b");
	rp_redis_backend_ops.consumer_close(f.backend, c.id, RP_CONSUMER_CLOSE_DISCONNECTED);
	assert_int_equal(rig_length(&f.rig, LIST), 0);
	open_consumer(&c, c.revisions[1]);
	assert_string_equal(c.values, "abb");
}

static void test_replace_and_evict(void **state)
{
	struct client replaced = {.uuid = {1}}, evicted = {.uuid = {1}};

	open_consumer(&replaced, 0);
	open_consumer(&evicted, 0);
	assert_int_equal(replaced.ends, 1);
	assert_false(replaced.reconnect);
	put(QUEUE, "a");
	rp_redis_backend_evict_all(f.backend, "draining");
	assert_int_equal(evicted.ends, 1);
	assert_true(evicted.reconnect);
	assert_int_equal(f.presence, RP_REDIS_CONSUMER_ABSENT);
	assert_int_equal(rig_length(&f.rig, LIST), 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(test_refused_puts),
		TEST(test_ack_frees_prefetch),
		TEST(test_raw_entry_is_delivered),
		TEST(test_leaving_requeues_in_order),
		TEST(test_reconnect_redelivers_from_the_revision),
		TEST(test_replace_and_evict),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
