/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the order in which the steps of handshakes are taken. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <base/tls/backlog.h>

static struct rp_tls_backlog backlog;
static struct rp_tls_waiter waiters[10];
static uint64_t now_ns;

static void add(unsigned index, uint64_t source)
{
	rp_tls_backlog_add(&backlog, &waiters[index], source, now_ns);
}

/* Empties the backlog. `order` has one digit for each waiter. */
static void expect_order(const char *order)
{
	for (; *order; order++)
		assert_ptr_equal(rp_tls_backlog_next(&backlog, now_ns), &waiters[*order - '0']);
	assert_null(rp_tls_backlog_next(&backlog, now_ns));
}

static void sources_take_turns(void **state)
{
	for (unsigned i = 0; i < 4; i++)
		add(i, 1);
	add(4, 2);
	add(5, 2);
	add(6, 3);
	expect_order("0461523");
}

static void a_handshake_that_has_begun_goes_first_unless_it_comes_in_crumbs(void **state)
{
	waiters[1].steps = 100;
	waiters[2].steps = 1;
	for (unsigned i = 0; i < 3; i++)
		add(i, i);
	expect_order("201");
}

static void begun_handshakes_cannot_shut_out_a_new_one(void **state)
{
	for (unsigned i = 0; i < 9; i++) {
		waiters[i].steps = 1;
		add(i, 1);
	}
	add(9, 2);
	expect_order("0123456798");
}

static void overdue_handshakes_go_last_and_the_newest_first(void **state)
{
	for (unsigned i = 0; i < 3; i++)
		add(i, i);
	now_ns += RP_NS_PER_S;
	add(3, 0);
	add(4, 0);
	expect_order("34210");
}

static void a_handshake_can_leave_any_class(void **state)
{
	waiters[0].steps = 1;
	for (unsigned i = 0; i < 3; i++)
		add(i, 0);
	now_ns += RP_NS_PER_S;
	add(3, 0);
	add(3, 0);
	assert_ptr_equal(rp_tls_backlog_next(&backlog, now_ns), &waiters[0]);
	add(0, 0);
	rp_tls_backlog_remove(&backlog, &waiters[0]);
	rp_tls_backlog_remove(&backlog, &waiters[2]);
	rp_tls_backlog_remove(&backlog, &waiters[3]);
	rp_tls_backlog_remove(&backlog, &waiters[3]);
	expect_order("1");
}

static int setup(void **state)
{
	memset(waiters, 0, sizeof(waiters));
	rp_tls_backlog_init(&backlog);
	return 0;
}

static int teardown(void **state)
{
	rp_tls_backlog_free(&backlog);
	return 0;
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(sources_take_turns),
		TEST(a_handshake_that_has_begun_goes_first_unless_it_comes_in_crumbs),
		TEST(begun_handshakes_cannot_shut_out_a_new_one),
		TEST(overdue_handshakes_go_last_and_the_newest_first),
		TEST(a_handshake_can_leave_any_class),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
