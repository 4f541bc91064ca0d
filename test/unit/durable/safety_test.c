/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the rules for a safe stop, and the list of stop intents. */

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include <durable/placement/safety.h>

#define SELF 1
#define PROCESS 7

static struct rp_stop_check check;
static struct rp_stop_reasons reasons;

/* Starts a check on node 1 of a cluster whose voters are all reachable. */
static void cluster_of(uint32_t voters)
{
	check = (struct rp_stop_check){.cluster = {.self = SELF, .process = PROCESS}};
	while (check.cluster.member_count < voters) {
		uint32_t i = check.cluster.member_count++;

		check.cluster.members[i] = (struct rp_stop_member){i + 1, true, true};
	}
}

static bool intend(uint64_t node, uint64_t process, enum rp_stop_kind kind)
{
	return rp_stop_intents_set(
		&check.cluster.intents, (struct rp_stop_intent){node, process, (uint8_t)kind});
}

/* Returns a replicated queue with 10 messages, and with complete copies on the first nodes. */
static struct rp_stop_queue queue_with(uint8_t copies, uint8_t min_copies)
{
	struct rp_stop_queue q = {.name = {(const uint8_t *)"q", 1},
		.storage = {RP_QUEUE_REPLICATED, copies, min_copies},
		.node_count = check.cluster.member_count,
		.has_complete_copy = true,
		.messages = 10,
		.is_candidate = true};

	for (uint64_t node = 2; node <= copies; node++)
		q.others[q.other_count++] = (struct rp_stop_copy){node, RP_COPY_COMPLETE};
	return q;
}

static bool is_safe(void)
{
	return rp_stop_is_safe(&check, &reasons);
}

/* Checks one queue, without a change to `check`. */
static struct rp_stop_check result_for(struct rp_stop_queue q)
{
	struct rp_stop_check result = check;

	rp_stop_check_add(&result, &q);
	return result;
}

static bool is_safe_with(struct rp_stop_queue q)
{
	struct rp_stop_check result = result_for(q);

	return rp_stop_is_safe(&result, &reasons);
}

static void raft_must_keep_its_majority(void **state)
{
	cluster_of(5);
	check.cluster.members[4].is_reachable = false;
	assert_true(is_safe());
	assert_string_equal(reasons.warning, "");
	intend(2, 1, RP_STOP_DRAIN);
	assert_false(is_safe());
	assert_non_null(strstr(reasons.obstacle, "2 of 5 voters"));
	assert_true(rp_stop_has_majority(&check.cluster));
}

static void a_voter_with_a_full_log_does_not_count(void **state)
{
	cluster_of(3);
	check.cluster.members[2].is_log_full = true;
	assert_false(is_safe());
	assert_non_null(strstr(reasons.obstacle, "has a full disk"));
}

static void a_learner_does_not_count(void **state)
{
	cluster_of(4);
	check.cluster.members[3].is_voter = false;
	check.cluster.members[2].is_reachable = false;
	assert_false(is_safe());
	check.cluster.self = 4;
	assert_true(is_safe());
}

static void a_small_cluster_causes_only_a_warning(void **state)
{
	for (uint32_t voters = 1; voters <= 2; voters++) {
		cluster_of(voters);
		assert_true(is_safe());
		assert_non_null(strstr(reasons.warning, "no Raft majority"));
	}
}

static void the_earlier_intent_wins(void **state)
{
	cluster_of(3);
	intend(SELF, PROCESS, RP_STOP_DRAIN);
	intend(2, 1, RP_STOP_EXIT);
	assert_true(intend(SELF, PROCESS, RP_STOP_EXIT));
	assert_false(intend(SELF, PROCESS, RP_STOP_EXIT));
	assert_int_equal(check.cluster.intents.version, 3);
	assert_true(is_safe());
	check.cluster.self = 2;
	check.cluster.process = 1;
	assert_false(is_safe());
}

static void the_intent_of_an_earlier_process_keeps_no_place(void **state)
{
	cluster_of(3);
	intend(SELF, PROCESS - 1, RP_STOP_EXIT);
	intend(2, 1, RP_STOP_DRAIN);
	assert_false(is_safe());
	intend(SELF, PROCESS, RP_STOP_EXIT);
	assert_false(is_safe());
	intend(2, 1, RP_STOP_NONE);
	assert_true(is_safe());
}

static void a_queue_must_keep_min_copies(void **state)
{
	struct rp_stop_queue q;

	cluster_of(5);
	q = queue_with(3, 2);
	assert_true(is_safe_with(q));
	q.others[0].standing = RP_COPY_UNCONFIRMED;
	assert_false(is_safe_with(q));
	assert_non_null(strstr(reasons.obstacle, "queue \"q\" would keep 1 of the 2"));
	q.has_complete_copy = false;
	assert_true(is_safe_with(q));
	intend(3, 1, RP_STOP_DRAIN);
	assert_true(is_safe());
	assert_false(is_safe_with(queue_with(3, 2)));
	assert_non_null(strstr(reasons.obstacle, "is draining, so its copies do not count"));
}

static void a_queue_without_a_spare_copy_blocks_only_to_prevent_a_loss(void **state)
{
	struct rp_stop_queue q;

	cluster_of(3);
	assert_true(is_safe_with(queue_with(1, 1)));
	q = queue_with(2, 2);
	assert_true(is_safe_with(q));
	assert_non_null(strstr(reasons.warning, "queue \"q\""));
	q.others[0].standing = RP_COPY_INCOMPLETE;
	assert_false(is_safe_with(q));
	q.is_on_disk = true;
	assert_true(is_safe_with(q));
}

static void only_the_last_copy_in_memory_is_a_loss(void **state)
{
	struct rp_stop_queue q;

	cluster_of(3);
	q = queue_with(3, 2);
	check.cluster.members[1].is_reachable = false;
	intend(3, 1, RP_STOP_DRAIN);
	assert_int_equal(result_for(q).messages_lost, 0);
	intend(3, 1, RP_STOP_EXIT);
	assert_int_equal(result_for(q).messages_lost, 10);
	q.is_on_disk = true;
	assert_int_equal(result_for(q).messages_lost, 0);
}

static void readiness_waits_only_for_a_possible_refill(void **state)
{
	struct rp_stop_queue q;

	cluster_of(5);
	q = queue_with(3, 2);
	assert_int_equal(result_for(q).refills, 0);
	q.has_complete_copy = false;
	assert_int_equal(result_for(q).refills, 1);
	q.is_offline = true;
	assert_int_equal(result_for(q).refills, 0);
	q.is_offline = q.is_candidate = false;
	assert_int_equal(result_for(q).refills, 0);
	q.is_candidate = true;
	q.others[q.other_count++] = (struct rp_stop_copy){4, RP_COPY_COMPLETE};
	assert_int_equal(result_for(q).refills, 0);
}

static void a_lack_of_space_is_named_and_lets_a_drain_start(void **state)
{
	struct rp_stop_queue q;

	cluster_of(3);
	q = queue_with(3, 2);
	q.other_count = 1;
	assert_false(is_safe_with(q));
	assert_false(reasons.is_only_space);
	q.shortage = (struct rp_stop_shortage){3, true, 3 << 20, 1 << 20};
	assert_false(is_safe_with(q));
	assert_true(reasons.is_only_space);
	assert_non_null(strstr(reasons.obstacle, "needs 3.0 MiB of disk space, and node 3 has"));
	check.cluster.members[1].is_reachable = false;
	assert_false(is_safe_with(q));
	assert_false(reasons.is_only_space);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(raft_must_keep_its_majority),
		cmocka_unit_test(a_voter_with_a_full_log_does_not_count),
		cmocka_unit_test(a_learner_does_not_count),
		cmocka_unit_test(a_small_cluster_causes_only_a_warning),
		cmocka_unit_test(the_earlier_intent_wins),
		cmocka_unit_test(the_intent_of_an_earlier_process_keeps_no_place),
		cmocka_unit_test(a_queue_must_keep_min_copies),
		cmocka_unit_test(a_queue_without_a_spare_copy_blocks_only_to_prevent_a_loss),
		cmocka_unit_test(only_the_last_copy_in_memory_is_a_loss),
		cmocka_unit_test(readiness_waits_only_for_a_possible_refill),
		cmocka_unit_test(a_lack_of_space_is_named_and_lets_a_drain_start),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
