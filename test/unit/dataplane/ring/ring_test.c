/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the slot classes, backlogs and wakeups of the rings, with all endpoints on one thread. */

#include <errno.h>
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <dataplane/ring/ring.h>
#include <dataplane/ring/message.h>

#include "../../../eal.h"

/* Control rings with 10 normal, 2 reserve and 8 response slots. NORMAL requests may reserve 7. */
static const struct rp_ring_config small = {
	.shard_count = 2,
	.control_socket = -1,
	.shard_socket = {-1, -1},
	.control_slots = 20,
	.control_reserve_slots = 2,
	.control_response_slots = 8,
	.control_backlog_slots = 3,
	.shard_slots = 4,
	.shard_backlog_slots = 3,
};

static struct rp_ring_msg message(uint64_t token)
{
	return (struct rp_ring_msg){
		.type = RP_RING_MSG_COMMAND, .command = {.token = token, .age_ns = ~token}};
}

static int setup(void **state)
{
	*state = rp_ring_set_create(&small);
	assert_non_null(*state);
	return 0;
}

static int teardown(void **state)
{
	rp_ring_set_destroy(*state);
	return 0;
}

static int send_token(struct rp_ring_endpoint *e, unsigned to, uint64_t token, unsigned flags)
{
	struct rp_ring_msg m = message(token);

	return rp_ring_send(e, to, &m, flags);
}

static void expect(struct rp_ring_endpoint *e, unsigned from, uint64_t token)
{
	struct rp_ring_msg m;

	assert_int_equal(rp_ring_recv(e, from, &m, 1), 1);
	assert_int_equal(m.command.token, token);
	assert_int_equal(m.command.age_ns, ~token);
}

static void unread_deliveries_are_limited_by_their_messages(void **state)
{
	struct rp_ring_endpoint *c = rp_ring_endpoint(*state, RP_RING_CONTROL);
	struct rp_ring_endpoint *s = rp_ring_endpoint(*state, 0);
	const struct rp_ring_msg half = {
		.type = RP_RING_MSG_DELIVERY, .delivery.delivery.count = RP_RING_DELIVERED_MAX / 2};
	const struct rp_ring_msg single = {
		.type = RP_RING_MSG_DELIVERY, .delivery.delivery.count = 1};
	struct rp_ring_msg m;

	assert_int_equal(rp_ring_post(s, RP_RING_CONTROL, &half), 0);
	assert_int_equal(rp_ring_post(s, RP_RING_CONTROL, &half), 0);
	assert_int_equal(rp_ring_post(s, RP_RING_CONTROL, &half), -EAGAIN);
	assert_int_equal(rp_ring_post(s, RP_RING_CONTROL, &single), 0);
	assert_int_equal(rp_ring_recv(c, 0, &m, 1), 1);
	assert_int_equal(rp_ring_post(s, RP_RING_CONTROL, &half), 0);
	assert_int_equal(rp_ring_post(s, RP_RING_CONTROL, &half), -EAGAIN);
}

static void each_class_is_limited_to_its_slots(void **state)
{
	struct rp_ring_endpoint *c = rp_ring_endpoint(*state, RP_RING_CONTROL);
	struct rp_ring_endpoint *s = rp_ring_endpoint(*state, 0);
	struct rp_ring_stats stats;

	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL), 10);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL | RP_RING_REQUEST), 7);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_RESERVE | RP_RING_REQUEST), 8);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_RESERVE), 12 + 3);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_RESPONSE), 0);
	for (uint64_t i = 0; i < 10; i++)
		assert_int_equal(send_token(c, 0, i, RP_RING_NORMAL), 0);
	assert_int_equal(send_token(c, 0, 99, RP_RING_NORMAL), -EAGAIN);
	/* Two messages fit into the reserve and three into the backlog. */
	for (uint64_t i = 10; i < 15; i++)
		assert_int_equal(send_token(c, 0, i, RP_RING_RESERVE), 0);
	assert_int_equal(send_token(c, 0, 99, RP_RING_RESERVE), -EAGAIN);
	rp_ring_get_stats(c, &stats);
	assert_int_equal(stats.sent, 12);
	assert_int_equal(stats.backlogged, 3);
	assert_int_equal(stats.no_token, 2);
	/* A NORMAL message must not overtake the backlog. */
	expect(s, RP_RING_CONTROL, 0);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL), 0);
	assert_int_equal(send_token(c, 0, 15, RP_RING_NORMAL), -EAGAIN);
	for (uint64_t i = 1; i < 12; i++)
		expect(s, RP_RING_CONTROL, i);
	assert_int_equal(rp_ring_flush(c), 0);
	assert_int_equal(send_token(c, 0, 15, RP_RING_NORMAL), 0);
	for (uint64_t i = 12; i < 16; i++)
		expect(s, RP_RING_CONTROL, i);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL), 10);
}

/**
 * Both sides send the maximum number of requests and fill both rings. Every response still fits.
 */
static void responses_always_fit(void **state)
{
	struct rp_ring_endpoint *e[2] = {
		rp_ring_endpoint(*state, RP_RING_CONTROL), rp_ring_endpoint(*state, 1)};
	unsigned other[2] = {1, RP_RING_CONTROL};

	for (unsigned round = 0; round < 50; round++) {
		unsigned requests[2] = {0, 0}, filled[2] = {0, 0}, responses[2] = {0, 0};
		struct rp_ring_msg got[32];

		for (unsigned k = 0; k < 2; k++) {
			while (send_token(e[k], other[k], requests[k],
				       RP_RING_NORMAL | RP_RING_REQUEST) == 0)
				requests[k]++;
			assert_int_equal(requests[k], 7);
			assert_int_equal(send_token(e[k], other[k], requests[k]++,
						 RP_RING_RESERVE | RP_RING_REQUEST),
				0);
			assert_int_equal(
				send_token(e[k], other[k], 9, RP_RING_RESERVE | RP_RING_REQUEST),
				-EAGAIN);
		}
		/* Both sides receive the requests, and other messages then fill the rings again. */
		for (unsigned k = 0; k < 2; k++)
			assert_int_equal(rp_ring_recv(e[k], other[k], got, 32), 8);
		for (unsigned k = 0; k < 2; k++) {
			while (send_token(e[k], other[k], 0, RP_RING_NORMAL) == 0)
				filled[k]++;
			while (send_token(e[k], other[k], 0, RP_RING_RESERVE) == 0)
				filled[k]++;
			assert_int_equal(filled[k], 12 + 3);
			assert_int_equal(rp_ring_space(e[k], other[k], RP_RING_RESPONSE), 8);
		}
		for (unsigned k = 0; k < 2; k++)
			for (; responses[k] < 8; responses[k]++)
				assert_int_equal(
					send_token(e[k], other[k], 100, RP_RING_RESPONSE), 0);
		for (unsigned k = 0; k < 2; k++) {
			assert_int_equal(rp_ring_recv(e[k], other[k], got, 32), 20);
			assert_int_equal(got[19].command.token, 100);
		}
		for (unsigned k = 0; k < 2; k++)
			assert_int_equal(rp_ring_flush(e[k]), 0);
		for (unsigned k = 0; k < 2; k++)
			assert_int_equal(rp_ring_recv(e[k], other[k], got, 32), 3);
	}
}

static void response_returns_the_request_budget(void **state)
{
	struct rp_ring_endpoint *c = rp_ring_endpoint(*state, RP_RING_CONTROL);
	struct rp_ring_endpoint *s = rp_ring_endpoint(*state, 0);

	for (uint64_t i = 0; i < 7; i++)
		assert_int_equal(send_token(c, 0, i, RP_RING_NORMAL | RP_RING_REQUEST), 0);
	for (uint64_t i = 0; i < 7; i++)
		expect(s, RP_RING_CONTROL, i);
	/* Receiving a request frees the request's slot, but not the response slot. */
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL), 10);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL | RP_RING_REQUEST), 0);
	assert_int_equal(send_token(s, RP_RING_CONTROL, 70, RP_RING_RESPONSE), 0);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL | RP_RING_REQUEST), 0);
	expect(c, 0, 70);
	assert_int_equal(rp_ring_space(c, 0, RP_RING_NORMAL | RP_RING_REQUEST), 1);
}

static void full_shard_ring_waits_in_the_backlog(void **state)
{
	struct rp_ring_endpoint *a = rp_ring_endpoint(*state, 0), *b = rp_ring_endpoint(*state, 1);
	struct rp_ring_stats stats;
	uint64_t got = 0;

	for (uint64_t i = 0; i < 7; i++)
		assert_int_equal(send_token(a, 1, i, RP_RING_NORMAL), 0);
	assert_int_equal(send_token(a, 1, 99, RP_RING_NORMAL), -ENOBUFS);
	/* A shard whose output is blocked can still receive. */
	assert_int_equal(send_token(b, 0, 50, RP_RING_NORMAL), 0);
	expect(a, 1, 50);
	assert_int_equal(rp_ring_flush(a), 3);
	expect(b, 0, got++);
	assert_int_equal(rp_ring_flush(a), 2);
	assert_int_equal(send_token(a, 1, 7, RP_RING_NORMAL), 0);
	for (; got < 8; got++) {
		expect(b, 0, got);
		rp_ring_flush(a);
	}
	rp_ring_get_stats(a, &stats);
	assert_int_equal(stats.backlog_full, 1);
	assert_int_equal(stats.backlogged, 4);
	assert_int_equal(stats.sent, 8);
}

static void senders_are_served_round_robin(void **state)
{
	struct rp_ring_endpoint *s0 = rp_ring_endpoint(*state, 0),
				*s1 = rp_ring_endpoint(*state, 1);
	struct rp_ring_endpoint *c = rp_ring_endpoint(*state, RP_RING_CONTROL);
	struct rp_ring_msg m[4];
	uint8_t from[4];

	for (uint64_t i = 0; i < 4; i++) {
		assert_int_equal(send_token(s1, 0, i, RP_RING_NORMAL), 0);
		assert_int_equal(send_token(c, 0, 10 + i, RP_RING_NORMAL), 0);
	}
	assert_int_equal(rp_ring_recv_any(s0, m, from, 3), 3);
	assert_int_equal(from[0], 1);
	assert_int_equal(from[2], 1);
	/* Shard 1 has a message left, but the control thread is served next. */
	assert_int_equal(rp_ring_recv_any(s0, m, from, 1), 1);
	assert_int_equal(from[0], RP_RING_CONTROL);
	assert_int_equal(m[0].command.token, 10);
	assert_int_equal(rp_ring_recv_any(s0, m, from, 4), 4);
	assert_int_equal(from[0], 1);
	assert_int_equal(m[0].command.token, 3);
	assert_int_equal(from[3], RP_RING_CONTROL);
	assert_int_equal(rp_ring_recv_any(s0, m, from, 4), 0);
}

static bool is_woken(struct rp_ring_endpoint *e)
{
	struct pollfd p = {.fd = rp_ring_fd(e), .events = POLLIN};

	return poll(&p, 1, 0) == 1;
}

static void only_sleeping_endpoints_are_woken(void **state)
{
	struct rp_ring_endpoint *c = rp_ring_endpoint(*state, RP_RING_CONTROL);
	struct rp_ring_endpoint *s = rp_ring_endpoint(*state, 0);
	struct rp_ring_msg m[16];

	assert_int_equal(send_token(s, RP_RING_CONTROL, 1, RP_RING_NORMAL), 0);
	rp_ring_flush(s);
	assert_false(is_woken(c));
	assert_false(rp_ring_sleep_begin(c));
	expect(c, 0, 1);
	assert_true(rp_ring_sleep_begin(c));
	assert_int_equal(send_token(s, RP_RING_CONTROL, 2, RP_RING_NORMAL), 0);
	assert_false(is_woken(c));
	rp_ring_flush(s);
	assert_true(is_woken(c));
	rp_ring_sleep_end(c);
	assert_false(is_woken(c));
	expect(c, 0, 2);
	/* A sender that found the ring full is woken when the receiver makes space. */
	while (send_token(s, RP_RING_CONTROL, 3, RP_RING_NORMAL) == 0)
		;
	assert_true(rp_ring_sleep_begin(s));
	assert_int_equal(rp_ring_recv(c, 0, m, 16), 10);
	rp_ring_flush(c);
	assert_true(is_woken(s));
	rp_ring_sleep_end(s);
	assert_int_equal(rp_ring_space(s, RP_RING_CONTROL, RP_RING_NORMAL), 10);
	/* New space is reported only once, so a thread with nothing left to send can sleep. */
	assert_true(rp_ring_pending(s));
	assert_false(rp_ring_pending(s));
	assert_true(rp_ring_sleep_begin(s));
	rp_ring_wake(*state, 0);
	assert_true(is_woken(s));
	rp_ring_sleep_end(s);
	assert_false(is_woken(s));
	assert_false(rp_ring_pending(s));
}

/**
 * A send is refused between the receiver's dequeue and the receiver's flush. The flush then
 * consumes the wakeup request while the sender is still awake.
 */
static void early_space_notification_does_not_lose_a_wakeup(void **state)
{
	struct rp_ring_endpoint *c = rp_ring_endpoint(*state, RP_RING_CONTROL);
	struct rp_ring_endpoint *s = rp_ring_endpoint(*state, 0);
	struct rp_ring_msg m[4];

	while (send_token(s, RP_RING_CONTROL, 3, RP_RING_NORMAL) == 0)
		;
	assert_int_equal(rp_ring_recv(c, 0, m, 2), 2);
	while (send_token(s, RP_RING_CONTROL, 3, RP_RING_NORMAL) == 0)
		;
	rp_ring_flush(c);
	assert_true(rp_ring_sleep_begin(s));
	assert_false(is_woken(s));
	assert_int_equal(rp_ring_recv(c, 0, m, 1), 1);
	rp_ring_flush(c);
	assert_true(is_woken(s));
	rp_ring_sleep_end(s);
	assert_int_equal(rp_ring_space(s, RP_RING_CONTROL, RP_RING_NORMAL), 1);
}

static void every_type_has_consistent_flags(void **state)
{
	unsigned requests = 0, responses = 0;

	(void)state;
	for (unsigned t = 0; t < RP_RING_MSG_TYPE_COUNT; t++) {
		unsigned flags = rp_ring_msg_send_flags(t), class = flags & RP_RING_CLASS_MASK;

		assert_int_not_equal(flags, RP_RING_RESPONSE | RP_RING_REQUEST);
		requests += (flags & RP_RING_REQUEST) != 0;
		responses += class == RP_RING_RESPONSE;
	}
	assert_int_equal(requests, 7);
	assert_int_equal(responses, 5);
}

static void bad_configurations_are_refused(void **state)
{
	struct rp_ring_config c = small;

	(void)state;
	c.shard_count = 0;
	assert_null(rp_ring_set_create(&c));
	assert_int_equal(errno, EINVAL);
	c = small;
	c.shard_count = RP_SHARDS_MAX + 1;
	assert_null(rp_ring_set_create(&c));
	c = small;
	c.control_reserve_slots = 12;
	assert_null(rp_ring_set_create(&c));
	assert_int_equal(errno, EINVAL);
	rp_ring_set_destroy(NULL);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(
			each_class_is_limited_to_its_slots, setup, teardown),
		cmocka_unit_test_setup_teardown(
			unread_deliveries_are_limited_by_their_messages, setup, teardown),
		cmocka_unit_test_setup_teardown(responses_always_fit, setup, teardown),
		cmocka_unit_test_setup_teardown(
			response_returns_the_request_budget, setup, teardown),
		cmocka_unit_test_setup_teardown(
			full_shard_ring_waits_in_the_backlog, setup, teardown),
		cmocka_unit_test_setup_teardown(senders_are_served_round_robin, setup, teardown),
		cmocka_unit_test_setup_teardown(only_sleeping_endpoints_are_woken, setup, teardown),
		cmocka_unit_test_setup_teardown(
			early_space_notification_does_not_lose_a_wakeup, setup, teardown),
		cmocka_unit_test(every_type_has_consistent_flags),
		cmocka_unit_test(bad_configurations_are_refused),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
