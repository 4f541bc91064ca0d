/* SPDX-License-Identifier: Apache-2.0 */

/* Tests every way in which a job of libringpost can end, against a shard without a daemon. */

#include "fixture.h"

static struct rig_connection *requester, *worker;

static int setup(void **state)
{
	rig_start();
	requester = connect_root();
	worker = connect_root();
	return 0;
}

/* Submits a job, and returns the event with which the worker has received the job. */
static struct rp_client_event start_job(struct rp_client_job job)
{
	submit(requester, "work", job);
	return expect_message(worker, "work");
}

static void a_job_without_a_worker_fails(void **state)
{
	uint64_t number = submit(requester, "", (struct rp_client_job){.fail_fast = true});

	assert_int_equal(expect(requester, JOB_DONE, NO_CONSUMER).id, number);
	number = submit(requester, "", (struct rp_client_job){.ttl_ms = 50});
	assert_int_equal(expect(requester, JOB_DONE, DEADLINE_EXCEEDED).id, number);
}

static void a_waiting_job_can_be_cancelled(void **state)
{
	uint64_t number = submit(requester, "", (struct rp_client_job){0});

	assert_int_equal(rp_client_cancel(requester->client, number), 0);
	assert_int_equal(expect(requester, JOB_DONE, CANCELLED).id, number);
}

static void a_worker_that_awaits_each_chunk_is_hardly_delayed(void **state)
{
	const unsigned iterations = 5000;
	struct rp_client_event job, e;
	unsigned confirmed = 0;

	subscribe(worker, "q", NULL);
	job = start_job((struct rp_client_job){0});
	rig.confirms_late = true;
	respond(job, "token", false);
	for (unsigned i = 0; i < iterations; i++) {
		assert_int_equal(rp_client_flush(worker->client), 0);
		rig.now_ns += 20 * RP_NS_PER_US;
		rig_iterate();
		rp_client_poll(requester->client, &e, 1, 0);
		if (rp_client_poll(worker->client, &e, 1, 0) == 1) {
			assert_int_equal(e.status, RP_CLIENT_OK);
			confirmed++;
			respond(job, "token", false);
		}
	}
	assert_in_range(confirmed, iterations * 95 / 100, iterations - 1);
}

static void a_job_needs_a_capable_worker(void **state)
{
	struct rp_client_event job;

	subscribe(worker, "q", &(struct rp_client_subscription){.capabilities = "gpu"});
	submit(requester, "", (struct rp_client_job){.need = "two words"});
	expect(requester, JOB_DONE, INVALID);
	submit(requester, "", (struct rp_client_job){.need = "gpu,tpu"});
	expect(requester, JOB_DONE, NO_CONSUMER);

	job = start_job((struct rp_client_job){.need = "gpu"});
	assert_int_equal(rp_client_ack(job.consumer, job.id), 0);
	expect(worker, SETTLED, OK);
	assert_int_equal(expect(requester, JOB_DONE, OK).value_bytes, 0);
}

static void a_job_fails_when_every_worker_has_rejected_it(void **state)
{
	struct rp_client_event done;

	subscribe(worker, "q", NULL);
	subscribe(worker, "q", NULL);
	submit(requester, "work", (struct rp_client_job){0});
	for (unsigned i = 0; i < 2; i++) {
		struct rp_client_event job = expect_message(worker, "work");

		assert_int_equal(rp_client_reject(job.consumer, job.id, i ? "no cheese" : NULL), 0);
		expect(worker, SETTLED, OK);
	}
	done = expect(requester, JOB_DONE, REJECTED);
	assert_string_equal(done.code, "REJECTED");
	assert_non_null(strstr(done.reason, "no cheese"));
}

static void a_chunk_above_max_bytes_fails_its_job(void **state)
{
	subscribe(worker, "q", NULL);
	respond(start_job((struct rp_client_job){.max_bytes = 4}), "too long", false);
	expect(worker, CONFIRMED, TOO_LARGE);
	expect(worker, REVOKED, OK);
	expect(requester, JOB_DONE, TOO_LARGE);
}

static void a_cancelled_job_is_revoked(void **state)
{
	struct rp_client_event job;
	uint64_t number;

	subscribe(worker, "q", NULL);
	number = submit(requester, "work", (struct rp_client_job){0});
	job = expect_message(worker, "work");
	assert_int_equal(rp_client_cancel(requester->client, number), 0);
	expect(requester, JOB_DONE, CANCELLED);
	assert_int_equal(expect(worker, REVOKED, OK).id, job.id);
	respond(job, "late", false);
	expect(worker, CONFIRMED, NOT_FOUND);
}

/* Fails a job after its first chunk, and returns the requester's last event. */
static struct rp_client_event fail_job(
	const char *code, const char *reason, enum rp_client_status status)
{
	struct rp_client_event job = start_job((struct rp_client_job){0}), confirmed, done;
	int64_t first = rp_client_respond(job.consumer, job.id, "begun", 5, false);

	assert_int_equal(job.count, 1);
	assert_int_equal(rp_client_fail(job.consumer, job.id, code, reason), first + 1);
	confirmed = expect(worker, CONFIRMED, OK);
	assert_int_equal(confirmed.id, first);
	assert_int_equal(confirmed.count, 2);
	/* No other consumer gets the job. */
	expect_nothing(worker);
	assert_memory_equal(expect(requester, JOB_OUTPUT, OK).value, "begun", 5);
	done = expect_at(requester, RP_CLIENT_JOB_DONE, status, __FILE__, __LINE__);
	assert_string_equal(done.code, code);
	return done;
}

static void the_requester_gets_the_code_and_the_reason_of_a_failure(void **state)
{
	subscribe(worker, "q", NULL);
	subscribe(worker, "q", NULL);
	assert_string_equal(fail_job("BAD_INPUT", "no pizza", RP_CLIENT_FAILED).reason, "no pizza");
	/* A worker's code cannot turn a failure into a success. */
	assert_string_equal(fail_job("OK", "no", RP_CLIENT_FAILED).reason, "no");
}

static void a_long_reason_is_cut_between_characters(void **state)
{
	char reason[2000 * 3 + 1] = "";
	const char *received;

	for (unsigned i = 0; i < 2000; i++)
		memcpy(reason + 3 * i, "\xe2\x82\xac", 3);
	subscribe(worker, "q", NULL);
	received = fail_job("INTERNAL", reason, RP_CLIENT_INTERNAL).reason;
	reason[SHM_FAILURE_REASON_BYTES_MAX / 3 * 3] = '\0';
	assert_string_equal(received, reason);
}

static void an_invalid_code_is_refused(void **state)
{
	char long_code[257] = "";
	const char *const invalid[] = {NULL, "two words", memset(long_code, 'x', 256)};
	struct rp_client_event job;

	subscribe(worker, "q", NULL);
	job = start_job((struct rp_client_job){0});
	for (size_t i = 0; i < RP_ARRAY_SIZE(invalid); i++)
		assert_int_equal(rp_client_fail(job.consumer, job.id, invalid[i], NULL), -EINVAL);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(a_job_without_a_worker_fails, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(
			a_waiting_job_can_be_cancelled, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(
			a_worker_that_awaits_each_chunk_is_hardly_delayed, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(a_job_needs_a_capable_worker, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(
			a_job_fails_when_every_worker_has_rejected_it, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(
			a_chunk_above_max_bytes_fails_its_job, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(a_cancelled_job_is_revoked, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(
			the_requester_gets_the_code_and_the_reason_of_a_failure, setup,
			rig_teardown),
		cmocka_unit_test_setup_teardown(
			a_long_reason_is_cut_between_characters, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(an_invalid_code_is_refused, setup, rig_teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
