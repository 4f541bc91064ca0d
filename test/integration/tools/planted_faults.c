/* SPDX-License-Identifier: Apache-2.0 */

/* A unit test with the fault that its argument names. test_planted_faults.py runs this program. */

#include <limits.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <rte_common.h>
#include <rte_eal.h>
#include <rte_launch.h>

static const char *fault;
static void *volatile block;
static volatile int number = INT_MAX;

static bool has(const char *name)
{
	return strcmp(fault, name) == 0;
}

static int run_shard(void *arg)
{
	/* A register or the stack may still point to the last blocks. */
	for (int i = 0; has("leak") && i < 100; i++)
		block = malloc(1000);
	if (has("overflow"))
		number = number + 1;
	if (has("race"))
		number = 1;
	return 0;
}

static void test_shard(void **state)
{
	char lcores[32];
	char *words[] = {"test", "--no-huge", "-m", "16", "--no-pci", "--no-shconf",
		"--no-telemetry", "--lcores", lcores};
	int cpu = sched_getcpu();

	snprintf(lcores, sizeof(lcores), "(0,1)@%d", cpu);
	assert_true(rte_eal_init(RTE_DIM(words), words) >= 0);
	assert_int_equal(rte_eal_remote_launch(run_shard, NULL, 1), 0);
	if (has("race"))
		number = 2;
	assert_int_equal(rte_eal_wait_lcore(1), 0);
}

static int tear_down(void **state)
{
	assert_false(has("teardown_asserts"));
	return has("teardown_fails") ? -1 : 0;
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(test_shard)};

	fault = argc > 1 ? argv[1] : "none";
	return cmocka_run_group_tests(tests, NULL, tear_down);
}
