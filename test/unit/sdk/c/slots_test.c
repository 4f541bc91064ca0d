/* SPDX-License-Identifier: Apache-2.0 */

/* Tests how a worker of libringpost says what it can take, against a shard without a daemon. */

#include <stdio.h>
#include <unistd.h>

#include "fixture.h"

/* A client is silent after 10 s, and the shard checks once a second. */
#define SILENT_MS 13000

static struct rig_connection *requester, *worker;

static int setup(void **state)
{
	rig_start();
	requester = connect_root();
	worker = connect_root();
	return 0;
}

static struct rp_client_consumer *subscribe_exact(uint32_t slots)
{
	return subscribe(worker, "q",
		&(struct rp_client_subscription){.prefetch = slots, .exact_slots = true});
}

/* Returns the settings that the shard has for the worker's first consumer. */
static const struct rp_consumer_settings *settings_at_shard(void)
{
	return &worker->session.consumers[1]->settings;
}

/* Starts a job and cancels it. Returns the worker's event, whose revocation is still unread. */
static struct rp_client_event start_and_cancel(void)
{
	uint64_t number = submit(requester, "first", (struct rp_client_job){0});
	struct rp_client_event job = expect_message(worker, "first");

	assert_int_equal(rp_client_cancel(requester->client, number), 0);
	expect(requester, JOB_DONE, CANCELLED);
	return job;
}

static void without_exact_slots_a_revocation_frees_the_slot(void **state)
{
	struct rp_client_event job;

	subscribe(worker, "q", NULL);
	start_and_cancel();
	submit(requester, "second", (struct rp_client_job){0});
	expect(worker, REVOKED, OK);
	job = expect_message(worker, "second");
	assert_int_equal(rp_client_return(job.consumer, job.id), -EINVAL);
}

static void a_revoked_job_keeps_its_slot_until_its_release(void **state)
{
	struct rp_client_event job;

	subscribe_exact(1);
	job = start_and_cancel();
	submit(requester, "second", (struct rp_client_job){0});
	expect(worker, REVOKED, OK);
	expect_nothing(worker);
	rp_client_release(job.consumer, job.id + 100);
	expect_nothing(worker);
	rp_client_release(job.consumer, job.id);
	assert_int_equal(expect_message(worker, "second").count, 1);
}

static void a_late_result_frees_the_slot(void **state)
{
	struct rp_client_event job;

	subscribe_exact(1);
	job = start_and_cancel();
	expect(worker, REVOKED, OK);
	respond(job, "late", false);
	expect(worker, CONFIRMED, NOT_FOUND);
	assert_int_equal(settings_at_shard()->busy, 1);
	respond(job, "late", true);
	expect(worker, CONFIRMED, NOT_FOUND);
	submit(requester, "second", (struct rp_client_job){0});
	expect_message(worker, "second");
}

static void a_result_that_crosses_its_revocation_needs_no_release(void **state)
{
	subscribe_exact(1);
	respond(start_and_cancel(), "late", true);
	expect(worker, REVOKED, OK);
	expect(worker, CONFIRMED, NOT_FOUND);
	submit(requester, "second", (struct rp_client_job){0});
	expect_message(worker, "second");
}

static void the_slots_can_change_until_the_consumer_stops(void **state)
{
	struct rp_client_consumer *consumer =
		subscribe(worker, "q", &(struct rp_client_subscription){.not_ready = true});

	for (unsigned i = 0; i < 3; i++)
		submit(requester, "job", (struct rp_client_job){0});
	expect_nothing(worker);
	assert_int_equal(rp_client_set_slots(consumer, 2), 0);
	expect_message(worker, "job");
	expect_message(worker, "job");
	expect_nothing(worker);
	assert_int_equal(rp_client_stop(consumer), 0);
	assert_int_equal(rp_client_set_slots(consumer, 3), -EINVAL);
	expect_nothing(worker);
}

static void a_return_is_no_attempt(void **state)
{
	struct rp_client_consumer *consumer = subscribe_exact(2);
	struct rp_client_queue *queue = rp_client_queue_open(requester->client, "q");
	struct rp_client_event second, again;

	/* Both messages arrive in one record, so the library derives the second event number. */
	rp_client_publish(queue, "k", 1, "first", 5);
	rp_client_publish(queue, "k", 1, "second", 6);
	settle(requester);
	expect_message(worker, "first");
	second = expect_message(worker, "second");
	assert_int_equal(rp_client_set_slots(consumer, 1), 0);
	assert_int_equal(rp_client_return(consumer, second.id), 0);
	expect(worker, SETTLED, OK);
	assert_int_equal(rp_client_return(consumer, second.id), -ENOENT);
	expect_nothing(worker);
	assert_int_equal(rp_client_set_slots(consumer, 2), 0);
	again = expect_message(worker, "second");
	assert_int_equal(again.count, 1);
}

static void a_requester_does_not_see_a_fault(void **state)
{
	struct rp_client_event job, message;

	subscribe(worker, "q", NULL);
	submit(requester, "job", (struct rp_client_job){0});
	job = expect_message(worker, "job");
	assert_int_equal(rp_client_fault(job.consumer, job.id), 0);
	respond(job, "degraded", true);
	expect(worker, CONFIRMED, OK);
	assert_memory_equal(expect(requester, JOB_DONE, OK).value, "degraded", 8);

	publish(requester, "q", "k", "plain");
	settle(requester);
	message = expect_message(worker, "plain");
	assert_int_equal(rp_client_fault(message.consumer, message.id), 0);
	assert_int_equal(rp_client_ack(message.consumer, message.id), 0);
	expect(worker, SETTLED, OK);
}

static void a_job_has_an_id_and_a_waiting_time(void **state)
{
	struct rp_client_event job;

	submit(requester, "job", (struct rp_client_job){0});
	rig_run(500);
	subscribe(worker, "q", NULL);
	job = expect_message(worker, "job");
	assert_int_not_equal(job.job_id, 0);
	assert_in_range(job.waited_us, 500000, 600000);
}

static void a_consumer_has_a_name(void **state)
{
	const char *const invalid[] = {"two words", "a;prefetch=9"};
	char pid[16];
	size_t pid_bytes = (size_t)snprintf(pid, sizeof(pid), ":%d", (int)getpid());
	struct rp_span name;

	subscribe(worker, "q", NULL);
	name = settings_at_shard()->name;
	assert_memory_equal(name.data + name.length - pid_bytes, pid, pid_bytes);
	subscribe(worker, "q", &(struct rp_client_subscription){.name = "gpu3"});
	assert_memory_equal(worker->session.consumers[2]->settings.name.data, "gpu3", 4);
	for (size_t i = 0; i < RP_ARRAY_SIZE(invalid); i++)
		assert_null(rp_client_subscribe(
			worker->client, "q", &(struct rp_client_subscription){.name = invalid[i]}));
}

static void a_frozen_worker_keeps_its_job_and_gets_no_other(void **state)
{
	struct rig_connection *other = connect_root();

	subscribe(worker, "q", &(struct rp_client_subscription){.prefetch = 4});
	submit(requester, "first", (struct rp_client_job){0});
	rig_run(SILENT_MS);
	assert_true(settings_at_shard()->silent);
	submit(requester, "second", (struct rp_client_job){0});
	subscribe(other, "q", &(struct rp_client_subscription){.prefetch = 4});
	expect_message(other, "second");
	expect_nothing(other);

	respond(expect_message(worker, "first"), "done", true);
	expect(worker, CONFIRMED, OK);
	assert_false(settings_at_shard()->silent);
	expect(requester, JOB_DONE, OK);
}

static void a_long_job_and_an_idle_time_are_no_silence(void **state)
{
	subscribe(worker, "q", NULL);
	rig_run(SILENT_MS);
	submit(requester, "long", (struct rp_client_job){0});
	rig_run(2000);
	assert_false(settings_at_shard()->silent);
	/* The confirmation of this chunk stays unread. */
	respond(expect_message(worker, "long"), "begun", false);
	settle(worker);
	rig_run(SILENT_MS);
	assert_false(settings_at_shard()->silent);
}

#define slots_test(function) cmocka_unit_test_setup_teardown(function, setup, rig_teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		slots_test(without_exact_slots_a_revocation_frees_the_slot),
		slots_test(a_revoked_job_keeps_its_slot_until_its_release),
		slots_test(a_late_result_frees_the_slot),
		slots_test(a_result_that_crosses_its_revocation_needs_no_release),
		slots_test(the_slots_can_change_until_the_consumer_stops),
		slots_test(a_return_is_no_attempt),
		slots_test(a_requester_does_not_see_a_fault),
		slots_test(a_job_has_an_id_and_a_waiting_time),
		slots_test(a_consumer_has_a_name),
		slots_test(a_frozen_worker_keeps_its_job_and_gets_no_other),
		slots_test(a_long_job_and_an_idle_time_are_no_silence),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
