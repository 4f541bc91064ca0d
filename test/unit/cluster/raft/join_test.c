/* SPDX-License-Identifier: Apache-2.0 */

/* Tests when the answers of its peers let a new node found a cluster. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include <base/util/units.h>
#include <cluster/raft/join.h>

static struct rp_join join;

static int prepare(void **state)
{
	join = (struct rp_join){.self.cluster = {1}, .may_found = true, .peer_count = 2};
	return 0;
}

/* Passes the answer of an empty peer to the node, and returns the node's decision. */
static enum rp_join_action hear_empty(uint32_t peer, uint64_t now_ms)
{
	const struct rp_join_answer answer = rp_join_answer_empty(&join);

	rp_join_hear(&join, peer, &answer, now_ms * RP_NS_PER_MS);
	return rp_join_decide(&join, now_ms * RP_NS_PER_MS).action;
}

static void peers_that_are_empty_together_found_the_cluster(void **state)
{
	assert_int_equal(hear_empty(0, 100), RP_JOIN_WAIT);
	assert_int_equal(hear_empty(1, 101), RP_JOIN_WAIT);
	assert_int_equal(hear_empty(0, 200), RP_JOIN_FOUND);
}

/* Peer 0 gets its volume back and is cut off, and then peer 1 loses its volume. */
static void peers_that_are_empty_in_turn_found_nothing(void **state)
{
	assert_int_equal(hear_empty(0, 100), RP_JOIN_WAIT);
	assert_int_equal(hear_empty(0, 200), RP_JOIN_WAIT);
	for (uint64_t now_ms = 900; now_ms < 5000; now_ms += 100)
		assert_int_equal(hear_empty(1, now_ms), RP_JOIN_WAIT);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(peers_that_are_empty_together_found_the_cluster, prepare),
		cmocka_unit_test_setup(peers_that_are_empty_in_turn_found_nothing, prepare),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
