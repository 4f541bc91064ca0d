/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the rule that chooses the voters. */

#include <ctype.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/rand.h>
#include <cluster/raft/votes.h>

#define MEMBERS_MAX 9
/* The letters of enum rp_vote_health: steady, new, draining, failing and lost. */
static const char healths[] = ".ndfl";

/*
 * Applies the rule until it rests, and returns the resulting `racks`. Each letter is the rack of a
 * member, in upper case for a voter. The letter x means no rack. The first member leads.
 */
static const char *settle(const char *racks, const char *health)
{
	static char result[MEMBERS_MAX + 1];
	struct rp_vote_member members[MEMBERS_MAX];
	uint32_t count = (uint32_t)strlen(racks);

	strcpy(result, racks);
	for (int step = 0; step < 2 * MEMBERS_MAX; step++) {
		struct rp_vote_change next;

		for (uint32_t i = 0; i < count; i++)
			members[i] = (struct rp_vote_member){.id = i,
				.rack = (uint32_t)('x' - tolower(result[i])),
				.health =
					(enum rp_vote_health)(strchr(healths, health[i]) - healths),
				.is_voter = isupper(result[i]),
				.is_leader = i == 0};
		next = rp_votes_next(members, count);
		if (next.step == RP_VOTE_KEEP)
			return result;
		assert_int_equal(members[next.id].is_voter, next.step == RP_VOTE_DEMOTE);
		result[next.id] ^= 'a' ^ 'A';
	}
	fail_msg("the rule does not rest for %s with %s", racks, health);
	return result;
}

static void test_small_clusters(void **state)
{
	assert_string_equal(settle("Aa", ".n"), "AA");
	assert_string_equal(settle("Aa", ".d"), "Aa");
	assert_string_equal(settle("ABC", "..l"), "ABC");
	assert_string_equal(settle("ABCa", "...."), "ABCA");
	assert_string_equal(settle("AAABC", "...ll"), "AAABC");
}

static void test_lost_voters(void **state)
{
	assert_string_equal(settle("XXXXXx", "..l..."), "XXxXXX");
	assert_string_equal(settle("XXXXXx", ".fd..."), "XXXXXx");
	assert_string_equal(settle("XXXXXxxxx", "..l..ndfl"), "XXXXXxxxx");
	assert_string_equal(settle("AABBCabc", "....l..."), "AABBcabC");
	/* A working voter in a crowded rack is better than a lost one. */
	assert_string_equal(settle("AABBCa", "....l."), "AABBcA");
}

static void test_racks(void **state)
{
	assert_string_equal(settle("ABCAAbbcc", "........."), "ABCaABbcc");
	assert_string_equal(settle("AAAAAbbc", "........"), "AaaaABBC");
	assert_string_equal(settle("AAAXXx", "......"), "AaAXXX");
	assert_string_equal(settle("AAABBc", ".....n"), "AAABBc");
	/* These majorities cannot be avoided. */
	assert_string_equal(settle("AAAABbbb", "........"), "AAAABbbb");
	assert_string_equal(settle("AAABCa", "......"), "AAABCa");
}

static void test_interrupted_swap(void **state)
{
	assert_string_equal(settle("AAABBC", ".....f"), "AAABBc");
	assert_string_equal(settle("AAABBC", ".....d"), "AAABBc");
	assert_string_equal(settle("ABBBCC", "nnnnnn"), "AbBBCC");
	assert_string_equal(settle("XXXXXX", "nndfnn"), "XXXxXX");
}

static void test_rule_always_rests(void **state)
{
	struct rp_rand rand = {1};

	for (int round = 0; round < 200000; round++) {
		char racks[MEMBERS_MAX + 1] = "", health[MEMBERS_MAX + 1] = "";

		for (int i = 0; i <= round % MEMBERS_MAX; i++) {
			racks[i] = "ABCXabcx"[rp_rand_below(&rand, i == 0 ? 4 : 8)];
			health[i] = "......ndfl"[rp_rand_below(&rand, 10)];
		}
		assert_true(isupper(settle(racks, health)[0]));
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_small_clusters),
		cmocka_unit_test(test_lost_voters),
		cmocka_unit_test(test_racks),
		cmocka_unit_test(test_interrupted_swap),
		cmocka_unit_test(test_rule_always_rests),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
