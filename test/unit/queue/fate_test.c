/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the rules for failed deliveries with a table. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include <queue/redelivery/fate.h>

#define MESSAGE(cause, ...)                                               \
	{                                                                 \
		.why = FAILURE_##cause, .item = ITEM_MESSAGE, __VA_ARGS__ \
	}
#define TASK(cause, ...)                                               \
	{                                                              \
		.why = FAILURE_##cause, .item = ITEM_TASK, __VA_ARGS__ \
	}
#define JOB(cause, ...)                                                                  \
	{                                                                                \
		.why = FAILURE_##cause, .item = ITEM_JOB, .has_reply = true, __VA_ARGS__ \
	}

static const struct row {
	const char *name;
	struct failed_delivery facts;
	struct fate_decision expected;
} rows[] = {
	{"an unread delivery does not count", MESSAGE(UNDELIVERED, .limit = 1),
		{FATE_REQUEUE, .undoes_delivery = true}},
	{"an unread job needs no fence", JOB(UNDELIVERED), {FATE_REQUEUE, .undoes_delivery = true}},
	{"a returned job is fenced", JOB(RETURNED), {FATE_FENCE, .undoes_delivery = true}},
	{"a consumer may leave", MESSAGE(LEFT, .limit = 1, .was_alone = true), {FATE_REQUEUE}},
	{"a worker may leave a task", TASK(LEFT, .limit = 1), {FATE_REQUEUE}},
	{"a worker may leave a job", JOB(LEFT), {FATE_FENCE}},
	{"a discard is final", MESSAGE(DISCARD), {FATE_REJECTED}},
	{"a client may park", MESSAGE(PARK), {FATE_PARK}},
	{"a cancelled job ends", JOB(RETURNED, .is_cancelled = true), {FATE_CANCELLED}},

	{"retries have no default limit", MESSAGE(RETRY, .failures = 99), {FATE_REQUEUE, 100}},
	{"a refusal clears a suspect", MESSAGE(TIMEOUT, .crashes = 2), {FATE_REQUEUE, 1}},
	{"a timeout reaches a limit", MESSAGE(TIMEOUT, .failures = 2, .limit = 3),
		{FATE_EXHAUSTED, 3}},
	{"a rejected message counts", MESSAGE(REJECT, .limit = 1, .has_other_worker = true),
		{FATE_EXHAUSTED, 1}},
	{"a rejected task tries another worker", TASK(REJECT, .limit = 1, .has_other_worker = true),
		{FATE_REQUEUE, .undoes_delivery = true}},
	{"the last rejection uses an attempt", TASK(REJECT, .limit = 1), {FATE_EXHAUSTED, 1}},
	{"a retry uses an attempt", TASK(RETRY, .limit = 2, .has_other_worker = true),
		{FATE_REQUEUE, 1}},
	{"a rejected job stays a suspect", JOB(REJECT, .crashes = 2, .has_other_worker = true),
		{FATE_FENCE, 1, 2}},
	{"a job that nobody wants fails", JOB(REJECT), {FATE_REJECTED, 1}},

	{"a shared crash is no failure", MESSAGE(CRASHED, .crashes = 1, .limit = 2),
		{FATE_REQUEUE, 0, 2}},
	{"a first crash brings no pause", MESSAGE(CRASHED, .was_alone = true),
		{FATE_REQUEUE, 1, 1}},
	{"a suspect pauses", MESSAGE(CRASHED, .crashes = 1, .was_alone = true), {FATE_PAUSE, 2, 2}},
	{"no number of crashes parks",
		MESSAGE(LOST, .failures = 999, .crashes = 3, .was_alone = true),
		{FATE_PAUSE, 1000, 3}},
	{"a limit counts the shared crashes too",
		MESSAGE(CRASHED, .crashes = 2, .limit = 3, .was_alone = true),
		{FATE_EXHAUSTED, 3, 3}},
	{"a limit of 1 counts any crash", MESSAGE(NODE_LOST, .limit = 1), {FATE_EXHAUSTED, 1, 1}},
	{"a lost node blames no message", MESSAGE(NODE_LOST, .crashes = 2, .was_alone = true),
		{FATE_REQUEUE, 0, 2}},
	{"a new client blames no message", MESSAGE(REPLACED, .was_alone = true), {FATE_REQUEUE}},
	{"an overdue orphan counts", MESSAGE(NODE_LOST, .is_overdue = true), {FATE_REQUEUE, 1}},

	{"a crash uses an attempt", TASK(CRASHED, .limit = 3), {FATE_REQUEUE, 1}},
	{"the last attempt is a trial", TASK(NODE_LOST, .failures = 1, .limit = 3),
		{FATE_REQUEUE, 2, 2}},
	{"a crash ends the last attempt", TASK(LOST, .limit = 1), {FATE_EXHAUSTED, 1, 2}},

	{"a job runs at most once", JOB(CRASHED, .was_alone = true), {FATE_WORKER_CRASHED}},
	{"a lost worker may still run", JOB(LOST, .may_rerun = true), {FATE_WORKER_AWAY}},
	{"a replaced worker may still run", JOB(REPLACED, .may_rerun = true), {FATE_WORKER_AWAY}},
	{"an idempotent job runs again", JOB(CRASHED, .may_rerun = true), {FATE_FENCE, 0, 1}},
	{"a job kills three workers",
		JOB(CRASHED, .may_rerun = true, .crashes = 2, .was_alone = true),
		{FATE_EXHAUSTED, 3, 3}},
	{"a limit replaces those three",
		JOB(CRASHED, .may_rerun = true, .crashes = 2, .was_alone = true, .limit = 5),
		{FATE_FENCE, 3, 3}},
};

static void test_the_table(void **state)
{
	for (const struct row *row = rows; row < rows + RP_ARRAY_SIZE(rows); row++) {
		const struct fate_decision d = fate_decide(&row->facts);
		const struct fate_decision *expected = &row->expected;

		if (d.fate != expected->fate || d.undoes_delivery != expected->undoes_delivery)
			fail_msg("%s: fate %d, undone %d", row->name, d.fate, d.undoes_delivery);
		if (d.failures != expected->failures || d.crashes != expected->crashes)
			fail_msg("%s: %u failures, %u crashes", row->name, d.failures, d.crashes);
	}
}

static void test_no_crash_gives_up_a_message_without_a_limit(void **state)
{
	for (enum failure why = FAILURE_CRASHED; failure_is_crash(why); why++) {
		for (unsigned facts = 0; facts < 4 * (CRASHES_MAX + 1); facts++) {
			const struct failed_delivery f = {.why = why,
				.failures = UINT16_MAX,
				.was_alone = facts & 1,
				.is_overdue = facts & 2,
				.crashes = (uint8_t)(facts / 4)};
			enum fate fate = fate_decide(&f).fate;

			assert_true(fate == FATE_REQUEUE || fate == FATE_PAUSE);
		}
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_the_table),
		cmocka_unit_test(test_no_crash_gives_up_a_message_without_a_limit),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
