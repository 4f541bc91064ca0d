/* SPDX-License-Identifier: Apache-2.0 */

/* Tests how snapshot rounds group their waiters. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <errno.h>
#include <node/admin/snapshots.h>

#define SHARDS 2

static struct rp_snapshots s;
static int request_result;
static char calls[8]; /* the names of the waiters that have been called, in order */

static int request(void *ctx, unsigned shard, struct rp_datapath_snapshot *buffer)
{
	return request_result;
}

static void done(void *name)
{
	strcat(calls, name);
}

static void init(int result)
{
	request_result = result;
	calls[0] = '\0';
	assert_int_equal(rp_snapshots_init(&s, SHARDS, request, NULL), 0);
}

static void complete_round(const char *expected_calls)
{
	for (unsigned i = 0; i < SHARDS; i++)
		rp_snapshots_shard_done(&s);
	assert_string_equal(calls, expected_calls);
}

static void late_waiters_share_the_next_round(void **state)
{
	init(0);
	rp_snapshots_wait(&s, done, "a");
	rp_snapshots_wait(&s, done, "b");
	rp_snapshots_wait(&s, done, "c");
	complete_round("a");
	complete_round("abc");
	assert_int_equal(s.round, 2);
	rp_snapshots_fini(&s);
}

static void page_gets_its_own_round_on_one_shard(void **state)
{
	const struct rp_snapshot_query query = {.wanted = true, .shard = 1, .cursor = 9};

	init(0);
	rp_snapshots_add(&s, NULL, done, "a");
	rp_snapshots_add(&s, &query, done, "P");
	rp_snapshots_wait(&s, done, "b");
	assert_null(s.shards[1].view);
	complete_round("a");
	assert_null(s.shards[0].view);
	assert_int_equal(s.shards[1].view->cursor, 9);
	complete_round("aP");
	complete_round("aPb");
	rp_snapshots_fini(&s);
}

static void full_rings_complete_the_round_at_once(void **state)
{
	init(-EAGAIN);
	s.view->filled = true;
	rp_snapshots_add(&s, &(struct rp_snapshot_query){.wanted = true}, done, "P");
	rp_snapshots_start(&s);
	assert_string_equal(calls, "P");
	assert_false(s.view->filled);
	rp_snapshots_fini(&s);
}

static void cancelled_and_abandoned_waiters_are_not_called(void **state)
{
	struct rp_snapshot_wait *wait;

	init(0);
	wait = rp_snapshots_add(&s, NULL, done, "a");
	rp_snapshots_wait(&s, done, "b");
	rp_snapshots_cancel(wait);
	complete_round("b");
	rp_snapshots_wait(&s, done, "c");
	rp_snapshots_fini(&s);
	assert_string_equal(calls, "b");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(late_waiters_share_the_next_round),
		cmocka_unit_test(page_gets_its_own_round_on_one_shard),
		cmocka_unit_test(full_rings_complete_the_round_at_once),
		cmocka_unit_test(cancelled_and_abandoned_waiters_are_not_called),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
