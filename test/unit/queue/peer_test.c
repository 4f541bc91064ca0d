/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that a faulty peer can neither exhaust a node's memory nor corrupt a transferred state. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <queue/base/frame.h>
#include <queue/queue.h>
#include <queue/state.h>

#define PEER 2
#define LIMIT_BYTES (4u << 20)
#define NOW_NS RP_NS_PER_S
#define NEXT_EVENT 100

static struct rp_queue_budget budget;
static struct rp_queues *qs;
static uint8_t last_sent[4096];

static uint8_t *on_send(void *ctx, uint64_t node, uint32_t hash, uint32_t bytes)
{
	return last_sent;
}

static void on_result(void *ctx, uint64_t token, const struct rp_queue_result *result)
{
}

static void on_claimed(void *ctx, struct rp_span name, uint32_t epoch, bool pinned)
{
}

static bool on_records_congested(void *ctx)
{
	return false;
}

static int start(void **state)
{
	static const struct rp_queue_ops ops = {.send = on_send,
		.result = on_result,
		.claimed = on_claimed,
		.records_congested = on_records_congested};
	const struct rp_queues_config config = {.node = 1,
		.shards = 1,
		.queues_max = 1,
		.consumers_max = 2,
		.dead_after_ns = RP_NS_PER_S,
		.limits = {.value_bytes_max = 1024, .depth_max = 1, .bytes_max = 1024},
		.budget = &budget};

	budget = (struct rp_queue_budget){.limit_bytes = LIMIT_BYTES};
	qs = rp_queues_create(&config, &ops, NULL, NOW_NS);
	rp_queues_set_node(qs, 1, RP_NODE_ONLINE, NOW_NS);
	return 0;
}

static int stop(void **state)
{
	rp_queues_destroy(qs);
	return 0;
}

/* Passes the engine a frame for the queue "q". Returns the type of the answer, or 0. */
static uint8_t receive(uint8_t type, const void *body, size_t bytes)
{
	uint8_t frame[2 * RP_RECORD_BYTES_MAX];
	struct frame_header *h = (void *)frame;

	*h = frame_header_of(type, 7, 1, sizeof(*h) + 1 + bytes);
	frame[sizeof(*h)] = 'q';
	memcpy(frame + sizeof(*h) + 1, body, bytes);
	memset(last_sent, 0, sizeof(*h));
	assert_int_equal(
		rp_queues_receive(qs, PEER, (struct rp_span){frame, h->bytes}, NOW_NS), h->bytes);
	assert_true(budget.used_bytes < 3 * LIMIT_BYTES);
	return ((struct frame_header *)last_sent)->type;
}

static void append_message(uint64_t id, struct rp_attributes attributes)
{
	const struct rp_fields f = {.attributes = attributes};
	uint8_t fields[sizeof(struct rp_attributes_header)];
	const struct rp_message m = {.key = {(const uint8_t *)"k", 1},
		.fields = {fields, rp_fields_size(&f)},
		.flags = rp_fields_write(fields, &f)};
	struct RP_PACKED {
		struct frame_append head;
		struct frame_record record;
		uint8_t message[64];
	} frame = {.head.count = 1, .record.id = id};
	const uint8_t *end = rp_message_write(frame.message, &m);

	assert_int_equal(receive(FRAME_APPEND, &frame, (size_t)(end - (uint8_t *)&frame)), 0);
}

/* Transfers a consumer, the plain messages 1 and 2, and the message 3, which has a priority. */
static void begin_transfer(void)
{
	const struct frame_consumer consumer = {
		.uuid = {1}, .node = PEER, .next_event = NEXT_EVENT};
	const struct frame_offer offer = {.bytes = 100, .epoch = 1};

	assert_int_equal(receive(FRAME_OFFER, &offer, sizeof(offer)), FRAME_ACCEPT);
	append_message(1, (struct rp_attributes){0});
	append_message(2, (struct rp_attributes){0});
	append_message(3, (struct rp_attributes){.has_priority = true, .priority = 5});
	assert_int_equal(receive(FRAME_CONSUMER, &consumer, sizeof(consumer)), 0);
}

static void a_transfer_beyond_its_offer_is_refused(void **state)
{
	struct RP_PACKED {
		struct frame_append head;
		struct frame_record record;
		struct rp_message_header message;
		uint8_t bytes[1001];
	} append = {.head.count = 1, .message = {.value_bytes = 1000, .key_bytes = 1}};
	const struct frame_offer offer = {.bytes = 100, .epoch = 1};

	assert_int_equal(receive(FRAME_OFFER, &offer, sizeof(offer)), FRAME_ACCEPT);
	do
		append.record.id++;
	while (receive(FRAME_APPEND, &append, sizeof(append)) != FRAME_REFUSE);
	assert_true(append.record.id > LIMIT_BYTES / sizeof(append));
	/* The copy is freed within the work budget of several polls. */
	assert_true(budget.used_bytes > LIMIT_BYTES / 2);
	for (unsigned i = 0; i < 100; i++)
		rp_queues_poll(qs, NOW_NS);
	assert_true(budget.used_bytes < LIMIT_BYTES);
}

static void a_transferred_reason_beyond_the_limit_is_refused(void **state)
{
	struct RP_PACKED {
		struct frame_entry head;
		uint8_t reason[RP_QUEUE_REASON_BYTES_MAX + 1];
	} entry = {.head.id = 1};

	begin_transfer();
	assert_int_equal(receive(FRAME_ENTRY, &entry, sizeof(entry) - 1), 0);
	entry.head.id = 2;
	assert_int_equal(receive(FRAME_ENTRY, &entry, sizeof(entry)), FRAME_REFUSE);
}

static uint8_t receive_run(struct frame_run run)
{
	return receive(FRAME_RUN, &run, sizeof(run));
}

static void a_run_that_does_not_fit_the_state_is_refused(void **state)
{
	const struct frame_run first = {.first_event = 10, .first_id = 1, .count = 1};
	const struct frame_run faulty[] = {
		/*
		 * The run has a message with a priority, a message of the first run, or no message.
		 */
		{.first_event = 12, .first_id = 2, .count = 2},
		{.first_event = 12, .first_id = 1, .count = 2},
		{.first_event = 12, .first_id = 4, .count = 1},
		/* The events lie before the first run, or have not happened yet. */
		{.first_event = 10, .first_id = 2, .count = 1},
		{.first_event = NEXT_EVENT, .first_id = 2, .count = 1},
		/* The message has no entry. */
		{.first_event = 12, .first_id = 2, .count = 1, .kind = RUN_ENTRY},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(faulty); i++) {
		begin_transfer();
		assert_int_equal(receive_run(first), 0);
		assert_int_equal(receive_run(faulty[i]), FRAME_REFUSE);
	}
}

static void an_entry_that_does_not_fit_its_message_is_refused(void **state)
{
	const struct frame_entry ready = {.id = 1}, asking = {.id = 1, .state = ENTRY_FENCING};

	begin_transfer();
	assert_int_equal(receive(FRAME_ENTRY, &asking, sizeof(asking)), FRAME_REFUSE);
	begin_transfer();
	assert_int_equal(receive(FRAME_ENTRY, &ready, sizeof(ready)), 0);
	assert_int_equal(receive(FRAME_ENTRY, &ready, sizeof(ready)), FRAME_REFUSE);
}

static void transferred_settings_beyond_the_limit_are_refused(void **state)
{
	const struct RP_PACKED {
		struct frame_consumer head;
		uint8_t settings[RP_RECORD_BYTES_MAX + 1];
	} consumer = {.head = {.uuid = {2}, .node = PEER}};

	begin_transfer();
	assert_int_equal(receive(FRAME_CONSUMER, &consumer, sizeof(consumer)), FRAME_REFUSE);
}

static void a_grant_whose_ids_would_wrap_is_refused(void **state)
{
	const struct frame_grant grant = {.next_id = UINT64_MAX, .epoch = 1};

	begin_transfer();
	assert_int_equal(receive(FRAME_GRANT, &grant, sizeof(grant)), FRAME_REFUSE);
}

static void a_session_that_confirms_no_result_is_ended(void **state)
{
	const struct rp_queue_request pin = {.type = RP_QUEUE_PIN,
		.name = {(const uint8_t *)"q", 1},
		.hash = rp_queue_hash("q", 1)};
	struct RP_PACKED {
		struct frame_command fixed;
		struct rp_queue_publish head;
	} command = {{.session = 1, .answered = 1}};

	rp_queue_submit(qs, &pin, (struct rp_span){0}, (struct rp_span){0}, NOW_NS);
	rp_queues_poll(qs, NOW_NS);
	/* The dispatcher keeps the refusal of each empty publish. */
	do {
		rp_queues_poll(qs, NOW_NS);
		command.fixed.sequence++;
	} while (receive(RP_QUEUE_PUBLISH, &command, sizeof(command)) == FRAME_RESULT);
	assert_true(command.fixed.sequence > 10000);
	assert_true(budget.used_bytes < LIMIT_BYTES);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(
			a_transfer_beyond_its_offer_is_refused, start, stop),
		cmocka_unit_test_setup_teardown(
			a_transferred_reason_beyond_the_limit_is_refused, start, stop),
		cmocka_unit_test_setup_teardown(
			a_run_that_does_not_fit_the_state_is_refused, start, stop),
		cmocka_unit_test_setup_teardown(
			an_entry_that_does_not_fit_its_message_is_refused, start, stop),
		cmocka_unit_test_setup_teardown(
			transferred_settings_beyond_the_limit_are_refused, start, stop),
		cmocka_unit_test_setup_teardown(
			a_grant_whose_ids_would_wrap_is_refused, start, stop),
		cmocka_unit_test_setup_teardown(
			a_session_that_confirms_no_result_is_ended, start, stop),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
