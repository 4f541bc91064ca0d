/* SPDX-License-Identifier: Apache-2.0 */

/* Tests that creating the services validates the configuration. */

#include <errno.h>

#include "rig.h"

static void test_config(void **state)
{
	struct rp_api_config config = {.cluster_id = 1, .member_id = 0, .raft_term = 1};

	errno = 0;
	assert_null(rp_api_create(&config));
	assert_int_equal(errno, EINVAL);
	rp_api_destroy(NULL);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_config),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
