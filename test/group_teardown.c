/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Makes a failed group teardown fail its test program. cmocka 1.1 prints that failure, but does not
 * count it. The linker sends each test's call of cmocka_run_group_tests() here.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

typeof(_cmocka_run_group_tests) __real__cmocka_run_group_tests, __wrap__cmocka_run_group_tests;

static CMFixtureFunction own_teardown;
static bool has_failed;

static int checked_teardown(void **state)
{
	int rc;

	/* A failed assertion does not return. */
	has_failed = true;
	rc = own_teardown(state);
	has_failed = rc != 0;
	return rc;
}

int __wrap__cmocka_run_group_tests(const char *name, const struct CMUnitTest *const tests,
	const size_t count, CMFixtureFunction setup, CMFixtureFunction teardown)
{
	int failures;

	own_teardown = teardown;
	has_failed = false;
	failures = __real__cmocka_run_group_tests(
		name, tests, count, setup, teardown ? checked_teardown : NULL);
	return failures + has_failed;
}
