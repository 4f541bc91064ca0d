/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the wait of a response for output space. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <api/http/space.h>

#define ENOUGH 1000

static void test_small_message_keeps_the_wait(void **state)
{
	struct http_space_wait w = {0};

	assert_false(http_space_wait_end(&w, ENOUGH));
	assert_false(http_space_admit(&w, 5000, 100, ENOUGH));
	assert_true(http_space_admit(&w, 10, 100, ENOUGH));
	assert_false(http_space_admit(&w, 200, 90, ENOUGH));
	assert_false(http_space_wait_end(&w, ENOUGH - 1));
	assert_true(http_space_wait_end(&w, ENOUGH));
	assert_false(http_space_wait_end(&w, ENOUGH));
	assert_true(http_space_admit(&w, 5000, ENOUGH, ENOUGH));
}

static void test_small_messages_cannot_starve_a_large_one(void **state)
{
	struct http_space_wait w = {0};

	for (int i = 0; i < 100; i++)
		assert_true(http_space_admit(&w, 100, 500, ENOUGH));
	assert_false(http_space_admit(&w, 5000, 500, ENOUGH));
	for (int i = 0; i < 100; i++)
		assert_int_equal(http_space_admit(&w, 100, 500, ENOUGH), i * 100 <= ENOUGH);
	assert_true(http_space_wait_end(&w, ENOUGH));
	assert_true(http_space_admit(&w, 100, 500, ENOUGH));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_small_message_keeps_the_wait),
		cmocka_unit_test(test_small_messages_cannot_starve_a_large_one),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
