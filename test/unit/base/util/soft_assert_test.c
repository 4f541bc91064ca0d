/* SPDX-License-Identifier: Apache-2.0 */

/* Tests when a failed soft assertion ends the process. */

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

#include <base/util/log.h>
#include <base/util/soft_assert.h>

#define ABORTED 255

static int errors;

static void count_error(enum rp_log_component component, enum rp_log_level level, const char *text)
{
	errors += level == RP_LOG_ERROR;
}

static void on_abort(int number)
{
	_exit(ABORTED);
}

/* Fails 100 soft assertions in a child process. Returns the number of logged errors, or ABORTED. */
static int fail_assertions(void)
{
	pid_t child = fork();
	int status;

	if (child == 0) {
		signal(SIGABRT, on_abort);
		rp_log_set_sink(count_error);
		for (int i = 0; i < 100; i++)
			RP_SOFT_ASSERT(i < 0);
		_exit(errors);
	}
	assert_int_equal(waitpid(child, &status, 0), child);
	return WEXITSTATUS(status);
}

static void test_only_a_production_node_survives(void **state)
{
	assert_int_equal(fail_assertions(), ABORTED);

	setenv("RP_FATAL_SOFT_ASSERTS", "1", 1);
	rp_soft_assert_relax();
	assert_int_equal(fail_assertions(), ABORTED);

	unsetenv("RP_FATAL_SOFT_ASSERTS");
	rp_soft_assert_relax();
#ifdef __SANITIZE_ADDRESS__
	assert_int_equal(fail_assertions(), ABORTED);
#else
	assert_int_equal(fail_assertions(), 7);
#endif
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(test_only_a_production_node_survives)};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
