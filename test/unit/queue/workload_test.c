/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests that a busy tenant neither delays a quiet tenant nor exceeds a memory quota. The tenants
 * have the quotas "big-" and "small-". The tests count polls, which stand for the shard's time.
 */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <catalog/catalog.h>
#include <check/queue/check.h>
#include <queue/fields.h>
#include <queue/backlog/reservation.h>

#define QUOTA_BYTES (32 << 20)
#define BIG_QUEUES 100
#define BATCH 256
#define PEER 2
/* The handle of the quiet tenant's consumer, and the token of that tenant's commands. */
#define QUIET (1u << 20)

static struct rp_queue_budget budget;
/* The engine compares a new snapshot with the previous snapshot, so two buffers alternate. */
static struct rp_catalog catalog, snapshots[2];
static struct rp_queues *qs;
static uint64_t now_ns;

/* The engine's output to the clients and the peer. */
static struct {
	unsigned delivered, quiet_delivered, results, quiet_results, refusals;
	unsigned frames, quiet_frames, records;
	struct rp_queue_range last;
} seen;
/* The deliveries and the frames that the owner takes before applying backpressure. */
static unsigned ring_space, stream_space;

static const char *big_queue(unsigned index)
{
	static char name[16];

	snprintf(name, sizeof(name), "big-%u", index);
	return name;
}

static uint8_t *on_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	if (hash == rp_queue_hash("small-q", strlen("small-q")))
		seen.quiet_frames++;
	seen.frames++;
	if (stream_space > 0)
		stream_space--;
	return NULL;
}

static bool on_congested(void *ctx, uint64_t node, uint32_t hash)
{
	return stream_space == 0;
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
	seen.results++;
	if (token == QUIET)
		seen.quiet_results++;
	if (result->status != RP_Q_OK)
		seen.refusals++;
}

static int on_deliver(void *ctx, uint64_t handle, const struct rp_queue_delivery *d)
{
	if (ring_space == 0)
		return -EAGAIN;
	ring_space--;
	seen.delivered += d->count;
	if (handle == QUIET)
		seen.quiet_delivered += d->count;
	seen.last = (struct rp_queue_range){d->first_id, d->count};
	return 0;
}

static int on_notice(void *ctx, uint64_t handle, const struct rp_queue_notice *notice)
{
	return 0;
}

static bool on_records_congested(void *ctx)
{
	return false;
}

static int on_dead_letter(void *ctx, uint64_t token, const struct rp_queue_dead_letter *letter)
{
	return -EAGAIN;
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static void on_presence(void *ctx, struct rp_span name, const uint8_t uuid[RP_UUID_BYTES],
	enum rp_queue_presence presence, const struct rp_consumer_settings *settings)
{
	seen.records++;
}

static void define(const char *key, const char *value)
{
	char error[RP_DEFINITION_ERROR_BYTES];
	struct rp_definition *d = rp_definition_parse(rp_span_of(key), rp_span_of(value), error);
	bool uses_first = qs->catalog == &snapshots[0];
	struct rp_catalog *next = &snapshots[uses_first ? 1 : 0];

	assert_non_null(d);
	rp_catalog_put(&catalog, d);
	rp_catalog_fini(next);
	*next = rp_catalog_snapshot(&catalog);
	rp_queues_set_catalog(qs, next);
}

static void submit(
	const char *queue, enum rp_queue_command type, struct rp_span head, struct rp_span rest)
{
	const struct rp_queue_request request = {.type = type,
		.token = queue[0] == 's' ? QUIET : 0,
		.name = rp_span_of(queue),
		.hash = rp_queue_hash(queue, strlen(queue)),
		.body_bytes = (uint32_t)(head.length + rest.length)};

	rp_queue_submit(qs, &request, head, rest, now_ns);
}

/* Publishes `count` messages with the same fields, which may be NULL. */
static void publish(const char *queue, uint32_t count, const struct rp_fields *f)
{
	static uint8_t batch[BATCH * 64];
	const struct rp_queue_publish head = {.count = count};
	struct rp_message m = {.key = rp_span_of("k")};
	uint8_t fields[48], *end = batch;

	if (f) {
		m.flags = rp_fields_write(fields, f);
		m.fields = (struct rp_span){fields, rp_fields_size(f)};
	}
	for (uint32_t i = 0; i < count; i++, end += rp_message_size(&m))
		rp_message_write(end, &m);
	submit(queue, RP_QUEUE_PUBLISH, (struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){batch, (size_t)(end - batch)});
}

static void subscribe(const char *queue, uint32_t handle, uint32_t prefetch)
{
	struct rp_queue_subscription request = {.handle = handle,
		.name = rp_span_of(queue),
		.settings = {.prefetch = prefetch},
		.unrecorded = true};

	memcpy(request.uuid, &handle, sizeof(handle));
	rp_queue_subscribe(qs, &request, now_ns);
}

static void settle(void)
{
	for (unsigned i = 0; rp_queues_poll(qs, now_ns); i++)
		assert_in_range(i, 0, 100000);
}

static void poll_times(unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		rp_queues_poll(qs, now_ns);
}

static const struct state *state_of(const char *queue)
{
	uint32_t hash = rp_queue_hash(queue, strlen(queue));

	return directory_find(qs, rp_span_of(queue), hash)->roles->state;
}

static int64_t big_quota_bytes(void)
{
	return rp_quota_used(
		rp_catalog_quota(qs->catalog, rp_span_of("big-")), RP_QUOTA_memory_bytes);
}

static int start(void **state)
{
	static const struct rp_queue_ops ops = {.send = on_send,
		.congested = on_congested,
		.result = on_result,
		.deliver = on_deliver,
		.notify = on_notice,
		.dead_letter = on_dead_letter,
		.claimed = on_claimed,
		.presence = on_presence,
		.records_congested = on_records_congested};
	const struct rp_queues_config config = {.node = 1,
		.shards = 1,
		.queues_max = 100000,
		.consumers_max = 100000,
		.dead_after_ns = 3 * RP_NS_PER_S,
		.accept_ns = 3600 * RP_NS_PER_S,
		.limits = {.value_bytes_max = 1024,
			.depth_max = UINT32_MAX,
			.bytes_max = 1u << 30,
			.idle_ns = 3600 * RP_NS_PER_S},
		.budget = &budget};

	budget = (struct rp_queue_budget){.limit_bytes = 512u << 20};
	catalog = snapshots[0] = snapshots[1] = (struct rp_catalog){0};
	now_ns = RP_NS_PER_S;
	ring_space = stream_space = UINT32_MAX;
	qs = rp_queues_create(&config, &ops, NULL, now_ns);
	rp_queues_set_node(qs, 1, RP_NODE_ONLINE, now_ns);
	define("/ringpost/quotas/big-", "{\"memory_bytes\":33554432}");
	define("/ringpost/quotas/small-", "{}");
	memset(&seen, 0, sizeof(seen));
	return 0;
}

static int stop(void **state)
{
	rp_queues_assert(qs, NULL, NULL);
	rp_queues_destroy(qs);
	rp_catalog_fini(&snapshots[0]);
	rp_catalog_fini(&snapshots[1]);
	rp_catalog_fini(&catalog);
	return 0;
}

/* Gives the quiet tenant a queue with a consumer. */
static void start_quiet_tenant(void)
{
	subscribe("small-q", QUIET, 1000);
	settle();
}

/*
 * Gives each queue of the busy tenant a backlog, and then a consumer that wants the whole backlog.
 */
static void start_mass_delivery(void)
{
	const struct rp_fields f = {.attributes = {.has_priority = true, .priority = 1}};

	for (unsigned i = 0; i < BIG_QUEUES; i++) {
		publish(big_queue(i), BATCH, &f);
		settle();
	}
	for (unsigned i = 0; i < BIG_QUEUES; i++)
		subscribe(big_queue(i), i, BATCH);
	while (seen.delivered == 0)
		poll_times(1);
}

static void test_a_queue_gets_its_step_before_the_many_queues_of_another_tenant(void **state)
{
	start_quiet_tenant();
	start_mass_delivery();
	publish("small-q", 2, NULL);
	poll_times(1);
	assert_int_equal(seen.quiet_delivered, 2);
	assert_true(seen.delivered < BIG_QUEUES * BATCH / 2);
}

static void test_the_inboxes_of_a_user_share_one_turn(void **state)
{
	char name[RP_INBOX_NAME_BYTES + 1] = "";

	for (uint32_t i = 0; i <= 5000; i++) {
		uint64_t tag = i < 5000 ? 1 : 2;

		rp_inbox_name_write((uint8_t *)name, 1, tag << RP_INBOX_RANDOM_BITS | i);
		subscribe(name, i, 1);
	}
	/* The election of the inbox's dispatcher and the attach take several steps. */
	poll_times(6);
	assert_int_equal(state_of(name)->consumers.active, 1);
	assert_true(qs->consumer_count < 500);
}

static void test_a_timer_fires_before_the_many_timers_of_another_tenant(void **state)
{
	struct rp_fields job = {.ttl_us = 1000};

	for (job.job_id = 1; job.job_id <= 3000; job.job_id++) {
		publish("big-q", 1, &job);
		settle();
	}
	publish("small-q", 1, &job);
	settle();
	now_ns += 2 * RP_NS_PER_MS;
	poll_times(1);
	assert_int_equal(backlog_depth(state_of("small-q")), 0);
	assert_true(backlog_depth(state_of("big-q")) > 2000);
}

static void test_a_flood_of_commands_defers_only_those_of_its_tenant(void **state)
{
	const struct rp_fields f = {.attributes = {.has_priority = true, .priority = 1}};

	start_quiet_tenant();
	publish("big-q", 1, &f);
	settle();
	seen.results = 0;
	for (unsigned i = 0; i < 5000; i++)
		publish("big-q", 1, &f);
	assert_in_range(seen.results, 1, 1500);
	publish("small-q", 1, &f);
	assert_int_equal(seen.quiet_results, 1);
	poll_times(1);
	assert_in_range(seen.results, 1, 3000);
	settle();
	assert_int_equal(seen.results, 5001);
	assert_int_equal(seen.refusals, 0);
}

/* Publishes a large message to a queue with a consumer, and returns the message's id. */
static uint64_t deliver_large(const char *queue)
{
	static uint8_t value[600 << 10], batch[sizeof(value) + 64];
	const struct rp_message m = {.key = rp_span_of("k"), .value = {value, sizeof(value)}};
	const struct rp_queue_publish head = {.count = 1};

	qs->config.limits.value_bytes_max = sizeof(value);
	rp_message_write(batch, &m);
	submit(queue, RP_QUEUE_PUBLISH, (struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){batch, rp_message_size(&m)});
	settle();
	return seen.last.first_id;
}

static void get(const char *queue, uint64_t id)
{
	const struct rp_queue_get ref = {{.id = id, .flags = RP_QUEUE_ANY_CONSUMER}};

	submit(queue, RP_QUEUE_GET, (struct rp_span){(const uint8_t *)&ref, sizeof(ref)},
		(struct rp_span){0});
}

static void ack_with_message(const char *queue, uint64_t id)
{
	const struct rp_queue_ack head = {.flags = RP_QUEUE_ANY_CONSUMER | RP_QUEUE_WANT_MESSAGE};
	const struct rp_queue_range range = {id, 1};

	submit(queue, RP_QUEUE_ACK, (struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){(const uint8_t *)&range, sizeof(range)});
}

static void test_a_tenant_reads_one_large_message_in_a_loop_iteration(void **state)
{
	enum { QUEUES = 4 };
	uint64_t ids[QUEUES], quiet_id;

	start_quiet_tenant();
	quiet_id = deliver_large("small-q");
	for (unsigned i = 0; i < QUEUES; i++) {
		subscribe(big_queue(i), i, 1);
		ids[i] = deliver_large(big_queue(i));
	}
	seen.results = seen.quiet_results = 0;
	for (unsigned i = 0; i < QUEUES; i++) {
		if (i < QUEUES / 2) {
			get(big_queue(i), ids[i]);
			get(big_queue(i), ids[i]);
		}
		ack_with_message(big_queue(i), ids[i]);
		rp_queues_assert(qs, NULL, NULL);
	}
	get("small-q", quiet_id);
	poll_times(4);
	assert_int_equal(seen.quiet_results, 1);
	assert_in_range(seen.results - seen.quiet_results, 1, 3);
	settle();
	assert_int_equal(seen.results - seen.quiet_results, 2 * QUEUES);
	assert_int_equal(seen.refusals, 0);
}

static void test_tenants_take_turns_at_a_full_ring(void **state)
{
	start_quiet_tenant();
	ring_space = 1;
	start_mass_delivery();
	poll_times(20);
	publish("small-q", 1, NULL);
	poll_times(1);
	ring_space = 2;
	poll_times(1);
	assert_int_equal(seen.quiet_delivered, 1);
}

/* Makes the peer the dispatcher of a queue. */
static void place_at_peer(const char *queue)
{
	char text[128];
	const struct rp_dispatcher_record record = {.node = PEER, .epoch = 1};
	size_t length = (size_t)rp_route_dispatcher_format(&record, text, sizeof(text));

	rp_queue_set_record(
		qs, rp_span_of(queue), (struct rp_span){(uint8_t *)text, length}, now_ns);
}

/* Sends far more commands to the peer than a stream should hold. The peer answers none. */
static void flood_peer(void)
{
	rp_queues_set_node(qs, PEER, RP_NODE_ONLINE, now_ns);
	rp_queues_set_reachable(qs, PEER, true, now_ns);
	place_at_peer("small-q");
	for (unsigned i = 0; i < BIG_QUEUES; i++) {
		place_at_peer(big_queue(i));
		for (unsigned k = 0; k < 200; k++)
			publish(big_queue(i), 1, NULL);
	}
	settle();
}

static void test_a_tenant_has_few_commands_in_a_stream(void **state)
{
	flood_peer();
	assert_in_range(seen.frames, 2000, 3000);
	for (unsigned i = 0; i < 100; i++)
		publish("small-q", 1, NULL);
	settle();
	assert_int_equal(seen.quiet_frames, 100);
}

static void test_tenants_take_turns_at_a_congested_stream(void **state)
{
	stream_space = 0;
	flood_peer();
	publish("small-q", 1, NULL);
	settle();
	for (unsigned i = 0; i < 2; i++) {
		stream_space = 10;
		rp_queues_unblock(qs);
		settle();
	}
	assert_int_equal(seen.quiet_frames, 1);
}

static void test_consumers_that_come_and_go_write_few_records(void **state)
{
	struct rp_queue_subscription request = {
		.name = rp_span_of("big-q"), .settings.fixed = true};

	for (request.handle = 0; request.handle < 3000; request.handle++) {
		rp_queue_subscribe(qs, &request, now_ns);
		rp_queue_unsubscribe(
			qs, request.handle, RP_QUEUE_CLOSE_LEFT, /* begun_task_event= */ 0, now_ns);
		settle();
	}
	assert_int_equal(seen.records, 2 * 1024);
	request.name = rp_span_of("small-q");
	rp_queue_subscribe(qs, &request, now_ns);
	assert_int_equal(seen.records, 2 * 1024 + 1);
}

static void test_each_of_a_crowd_of_new_consumers_gets_its_record(void **state)
{
	struct rp_queue_subscription request = {
		.name = rp_span_of("big-q"), .settings.fixed = true};

	for (request.handle = 0; request.handle < 3000; request.handle++) {
		memcpy(request.uuid, &request.handle, sizeof(request.handle));
		rp_queue_subscribe(qs, &request, now_ns);
	}
	settle();
	assert_int_equal(seen.records, 1024);
	for (unsigned ms = 0; ms < 3000; ms += 10) {
		now_ns += 10 * RP_NS_PER_MS;
		settle();
	}
	assert_int_equal(seen.records, 3000);
}

static void test_a_pattern_reaches_its_queues_gradually_but_before_their_commands(void **state)
{
	const unsigned count = qs->config.work_max / 2;

	for (unsigned i = 0; i < count; i++) {
		publish(big_queue(i), 1, NULL);
		settle();
	}
	define("/ringpost/queues/big-*", "{\"dead_letter\":\"big-old\"}");
	settle();
	define("/ringpost/queues/big-*", "{\"depth_max\":1}");
	/* This snapshot replaces the last snapshot that has the old pattern. */
	define("/ringpost/queues/other", "{}");
	assert_string_equal(state_of(big_queue(count - 1))->policy->dead_letter, "big-old");
	for (unsigned i = 0; i < count; i++)
		publish(big_queue(count - 1 - i), 1, NULL);
	settle();
	assert_int_equal(seen.refusals, count);
}

static void test_a_foreign_quota_starts_no_review(void **state)
{
	for (uint32_t i = 0; i < 2000; i++)
		subscribe("small-q", i, 1);
	settle();
	define("/ringpost/quotas/big-", "{\"queues\":5}");
	assert_false(rp_list_walk_has_next(&state_of("small-q")->consumers.review));
}

static void test_a_new_ttl_reaches_jobs_and_delayed_messages_gradually(void **state)
{
	const struct rp_fields delayed = {.attributes.delay_ms = 3600 * 1000};
	struct rp_fields job = {.ttl_us = 3600ull * 1000 * 1000};
	const struct backlog *b;

	for (job.job_id = 1; job.job_id <= 10000; job.job_id++) {
		publish("big-q", 1, &job);
		publish("big-q", 1, &delayed);
		settle();
	}
	b = &state_of("big-q")->backlog;
	define("/ringpost/queues/big-q", "{\"ttl_ms\":60000}");
	poll_times(1);
	assert_true(rp_list_walk_has_next(&b->review));
	assert_true(b->old_delays.length > 0);
	rp_queues_assert(qs, NULL, NULL);

	define("/ringpost/queues/big-q", "{\"ttl_ms\":1000}");
	settle();
	now_ns += 2 * RP_NS_PER_S;
	settle();
	assert_int_equal(qs->message_count, 0);
}

/* Publishes to a queue until the queue refuses. */
static void fill(const char *queue)
{
	for (seen.refusals = 0; seen.refusals == 0; settle())
		publish(queue, BATCH, NULL);
}

/* Lets a consumer take as much as allowed from a full queue, and then loses the consumer. */
static void redeliver_from_full_queue(const char *queue)
{
	subscribe(queue, 1, 1000000);
	subscribe(queue, 2, 1000000);
	fill(queue);
	assert_true(seen.delivered > 10000);
	rp_queue_unsubscribe(qs, 1, RP_QUEUE_CLOSE_CRASHED, /* begun_task_event= */ 0, now_ns);
	rp_queue_unsubscribe(qs, 2, RP_QUEUE_CLOSE_CRASHED, /* begun_task_event= */ 0, now_ns);
	settle();
	assert_int_equal(state_of(queue)->backlog.entries[ENTRY_READY], seen.delivered);
	fill(queue);
	subscribe(queue, 3, 1000000);
	settle();
}

static void test_a_mass_redelivery_stays_within_the_quota(void **state)
{
	/* The slack is for the guaranteed deliveries, and for the end of the last segment. */
	redeliver_from_full_queue("big-q");
	assert_in_range(big_quota_bytes(), QUOTA_BYTES / 2, QUOTA_BYTES + (256 << 10));
}

static void test_a_mass_redelivery_stays_within_the_budget(void **state)
{
	budget.limit_bytes = 16u << 20;
	redeliver_from_full_queue("other");
	assert_in_range(qs->allocator.used_bytes, budget.limit_bytes / 2, budget.limit_bytes);
}

static void test_puts_cannot_keep_a_full_queue_from_draining(void **state)
{
	struct rp_queue_ack ack = {.consumer = {1}};

	define("/ringpost/quotas/big-", "{\"memory_bytes\":1000000}");
	fill("big-q");
	subscribe("big-q", 1, 200);
	settle();
	for (unsigned i = 1; i <= 100; i++) {
		const struct rp_queue_range range = seen.last;
		unsigned delivered = seen.delivered;

		submit("big-q", RP_QUEUE_ACK, (struct rp_span){(uint8_t *)&ack, sizeof(ack)},
			(struct rp_span){(const uint8_t *)&range, sizeof(range)});
		publish("big-q", BATCH, NULL);
		settle();
		assert_int_equal(seen.delivered, delivered + range.count);
	}
}

static void test_a_full_dead_letter_queue_cannot_keep_a_full_queue_from_draining(void **state)
{
	define("/ringpost/quotas/big-", "{\"memory_bytes\":2000000}");
	define("/ringpost/queues/big-q", "{\"ttl_ms\":1000,\"dead_letter\":\"big-dead\"}");
	publish("big-q", BATCH, NULL);
	publish("big-q", BATCH, NULL);
	settle();
	now_ns += 2 * RP_NS_PER_S;
	settle();
	assert_int_equal(state_of("big-q")->backlog.entries[ENTRY_DISCARDING], 2 * BATCH);
	fill("big-q");
	subscribe("big-q", 1, 200);
	settle();
	assert_int_equal(seen.delivered, 200);
}

static void test_a_mass_expiry_stays_within_the_quota(void **state)
{
	define("/ringpost/quotas/big-", "{\"memory_bytes\":1000000}");
	define("/ringpost/queues/big-q", "{\"ttl_ms\":1000,\"dead_letter\":\"big-dead\"}");
	fill("big-q");
	now_ns += 2 * RP_NS_PER_S;
	settle();
	assert_in_range(big_quota_bytes(), 500000, 1000000 + (256 << 10));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, start, stop)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_a_queue_gets_its_step_before_the_many_queues_of_another_tenant),
		TEST(test_the_inboxes_of_a_user_share_one_turn),
		TEST(test_a_timer_fires_before_the_many_timers_of_another_tenant),
		TEST(test_a_flood_of_commands_defers_only_those_of_its_tenant),
		TEST(test_a_tenant_reads_one_large_message_in_a_loop_iteration),
		TEST(test_tenants_take_turns_at_a_full_ring),
		TEST(test_a_tenant_has_few_commands_in_a_stream),
		TEST(test_tenants_take_turns_at_a_congested_stream),
		TEST(test_consumers_that_come_and_go_write_few_records),
		TEST(test_each_of_a_crowd_of_new_consumers_gets_its_record),
		TEST(test_a_pattern_reaches_its_queues_gradually_but_before_their_commands),
		TEST(test_a_foreign_quota_starts_no_review),
		TEST(test_a_new_ttl_reaches_jobs_and_delayed_messages_gradually),
		TEST(test_a_mass_redelivery_stays_within_the_quota),
		TEST(test_a_mass_redelivery_stays_within_the_budget),
		TEST(test_a_mass_expiry_stays_within_the_quota),
		TEST(test_puts_cannot_keep_a_full_queue_from_draining),
		TEST(test_a_full_dead_letter_queue_cannot_keep_a_full_queue_from_draining),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
