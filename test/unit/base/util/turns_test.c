/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the order of a queue in which owners take turns. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/util/turns.h>

static struct rp_turns turns;
static struct rp_turn items[10];

/* Serves all items. `order` has one digit for each item. */
static void expect_order(const char *order)
{
	for (; *order; order++) {
		struct rp_turn *item = rp_turns_take(&turns);

		assert_ptr_equal(item, &items[*order - '0']);
		rp_turns_remove(&turns, item);
	}
	assert_null(rp_turns_first(&turns));
	rp_turns_free(&turns);
}

static void owners_and_their_lines_take_turns(void **state)
{
	rp_turns_init(&turns);
	rp_turns_add(&turns, &items[0], /* owner= */ 1, /* line= */ 1);
	rp_turns_add(&turns, &items[1], 1, 1);
	rp_turns_add(&turns, &items[2], 1, 2);
	rp_turns_add(&turns, &items[3], 2, 1);
	expect_order("0321");
}

static void every_second_turn_goes_to_the_newest_line(void **state)
{
	rp_turns_init(&turns);
	turns.favours_newcomers = true;
	for (unsigned i = 0; i < 6; i++)
		rp_turns_add(&turns, &items[i], /* owner= */ i, /* line= */ 0);
	expect_order("051423");
}

static void a_line_is_favoured_only_once(void **state)
{
	rp_turns_init(&turns);
	turns.favours_newcomers = true;
	for (unsigned i = 0; i < 6; i++)
		rp_turns_add(&turns, &items[i], /* owner= */ i / 3, /* line= */ 0);
	expect_order("034152");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(owners_and_their_lines_take_turns),
		cmocka_unit_test(every_second_turn_goes_to_the_newest_line),
		cmocka_unit_test(a_line_is_favoured_only_once),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
