/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests how the queue engine finds poison messages, with workers that run whatever they are given.
 *
 * The first character of a message's key says what the message does to its worker: 'X' crashes the
 * worker, 'L' takes ten minutes, 'm' takes five seconds, and any other takes 100 ms.
 *
 * The workers' settings are those of a frame, so at_most_once is off unless they name it.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <cmocka.h>

#include <base/util/log.h>
#include <model/job_meta.h>
#include <queue/fields.h>
#include <queue/inspect.h>

#include "cluster.h"

#define WORKERS_MAX 64
#define TASKS_MAX 16384
#define JOB_TTL_NS (3600 * SEC)
#define CRASH_AFTER_NS (10 * MS)
/* The time after which the dispatcher has given up a worker that has crashed. */
#define GONE_NS (RESUME_NS + 100 * MS)

/* A worker's number is also its handle, and the start of its uuid. */
static struct worker {
	const char *settings;
	unsigned node;
	bool is_alive;
	unsigned running;
} workers[WORKERS_MAX];

static struct task {
	struct worker *worker;
	uint64_t id;
	char kind;
} tasks[TASKS_MAX];

static struct pool_run {
	unsigned worker_count, task_count;
	unsigned crashes;
	unsigned finished[128]; /* By the first character of the key. */
	bool restarts;		/* A new worker replaces each worker that crashes. */
	bool puts_messages;	/* put() publishes plain messages instead of jobs. */
	bool is_broken;		/* Every message crashes its worker. */
	bool puts_idempotent;	/* put() declares its jobs idempotent. */
	const char *group;	/* The message group of put(), or NULL. */
	char failure[256];	/* The last final chunk that has reached the requester. */
} run;

static struct cluster cluster, *const c = &cluster;
static struct rp_queue_policy policy;

static uint16_t number_of(const struct worker *w)
{
	return (uint16_t)(w - workers);
}

static struct worker *add_worker_at(unsigned node, const char *settings)
{
	struct worker *w = &workers[++run.worker_count];

	assert_true(run.worker_count < WORKERS_MAX);
	*w = (struct worker){.settings = settings, .node = node, .is_alive = true};
	cluster_subscribe(c, node, "q", number_of(w), number_of(w), 0, settings);
	return w;
}

static struct worker *add_worker(const char *settings)
{
	struct worker *w = add_worker_at(0, settings);

	cluster_run(c, MS);
	return w;
}

static void crash(void *worker)
{
	struct worker *w = worker;

	if (!w->is_alive)
		return;
	w->is_alive = false;
	run.crashes++;
	cluster_unsubscribe(c, w->node, "q", number_of(w), RP_QUEUE_CLOSE_LOST);
	if (run.restarts)
		add_worker_at(w->node, w->settings);
}

static void finish(void *task)
{
	const struct task *t = task;

	if (!t->worker->is_alive)
		return;
	t->worker->running--;
	run.finished[(int)t->kind]++;
	cluster_ack(c, t->worker->node, "q", number_of(t->worker), t->id, 1, NULL, NULL);
}

static uint64_t run_time_ns(char kind)
{
	if (kind == 'L')
		return 600 * SEC;
	return kind == 'm' ? 5 * SEC : 100 * MS;
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct worker *w = &workers[handle];
	struct task *t = &tasks[run.task_count];

	if (deliveries == 0)
		return;
	/* The requester has the handle 0. */
	if (handle == 0) {
		snprintf(run.failure, sizeof(run.failure), "%.*s", (int)m->value.length,
			m->value.data);
		return;
	}
	run.task_count++;
	assert_true(run.task_count < TASKS_MAX);
	*t = (struct task){w, id, (char)m->key.data[0]};
	w->running++;
	if (t->kind == 'X' || run.is_broken)
		cluster_after(c, CRASH_AFTER_NS, crash, w);
	else
		cluster_after(c, run_time_ns(t->kind), finish, t);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void start(unsigned nodes, struct rp_queue_policy p)
{
	run = (struct pool_run){0};
	cluster_init(c, 1, nodes);
	policy = p;
	policy.match = "q";
	c->policies = &policy;
	c->policy_count = 1;
	c->hooks = (struct cluster_hooks){on_event, on_ended, is_stalled};
	for (unsigned i = 0; i < nodes; i++)
		cluster_start(c, i);
	cluster_run(c, 5 * SEC);
}

static int stop(void **state)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_totals(c, i);
	cluster_fini(c);
	return 0;
}

/* Publishes a job without a reply queue, or a plain message. `need` may be empty. */
static void put_one(char kind, const char *need, uint64_t ttl_ns)
{
	static uint64_t last_job_id;
	uint8_t encoded[RP_FIELDS_BYTES_MAX];
	struct rp_fields fields = {.attributes.group = text(run.group ?: "")};
	struct rp_message m = {.key = {(const uint8_t *)&kind, 1}};

	if (!run.puts_messages) {
		fields.job_id = ++last_job_id;
		fields.ttl_us = ttl_ns / RP_NS_PER_US;
		fields.is_idempotent = run.puts_idempotent;
		fields.meta = (struct rp_meta){.need_count = *need != 0, .need = {text(need)}};
	}
	m.flags = rp_fields_write(encoded, &fields);
	m.fields = (struct rp_span){encoded, rp_fields_size(&fields)};
	cluster_publish(c, 0, "q", &m, NULL, NULL);
}

static void put(const char *kinds)
{
	for (; *kinds; kinds++)
		put_one(*kinds, "", JOB_TTL_NS);
	cluster_run(c, MS);
}

static void put_many_needing(char kind, const char *need, unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		put_one(kind, need, JOB_TTL_NS);
	cluster_run(c, MS);
}

static void put_many(char kind, unsigned count)
{
	put_many_needing(kind, "", count);
}

static struct rp_queue_info info(unsigned node)
{
	struct rp_queue_info found = {0};

	rp_queue_info(cluster_engine(c, node, "q"), text("q"), &found);
	return found;
}

static uint64_t given_up(void)
{
	return info(0).counters.outcomes[RP_QUEUE_EXHAUSTED] + info(0).parked;
}

/*
 * Lets two workers with these settings crash with the waiting messages. The messages become
 * suspects RESUME_NS later.
 */
static void crash_twice(const char *settings)
{
	crash(add_worker(settings));
	cluster_run(c, GONE_NS);
	crash(add_worker(settings));
}

static void test_a_poison_job_fails_after_three_workers(void **state)
{
	start(1, (struct rp_queue_policy){0});
	for (unsigned i = 0; i < 5; i++)
		add_worker("");
	cluster_subscribe(c, 0, "reply", 0, 0, 0, "");
	cluster_submit_job(c, 0, "q", "reply", 1, "X", JOB_TTL_NS, NULL, NULL);
	cluster_run(c, 60 * SEC);
	assert_int_equal(run.crashes, 3);
	assert_non_null(strstr(run.failure, "WORKER_LOST"));
	assert_non_null(strstr(run.failure, "crash its workers"));
}

static void test_only_idempotent_jobs_outlive_a_poison_neighbour(void **state)
{
	start(1, (struct rp_queue_policy){0});
	run.restarts = true;
	put("o");
	run.puts_idempotent = true;
	put("Xi");
	add_worker(";prefetch=8;at_most_once");
	cluster_run(c, 60 * SEC);
	assert_int_equal(run.crashes, 3);
	assert_int_equal(run.finished['i'], 1);
	assert_int_equal(run.finished['o'], 0);
	assert_int_equal(info(0).counters.outcomes[RP_QUEUE_WORKER_LOST], 1);
	assert_int_equal(given_up(), 1);
}

static void test_a_removed_worker_fails_its_jobs_and_returns_the_rest(void **state)
{
	struct worker *w;

	start(2, (struct rp_queue_policy){0});
	put("o");
	run.puts_idempotent = true;
	put("i");
	run.puts_messages = true;
	put("p");
	w = add_worker_at(1, ";prefetch=8;at_most_once");
	cluster_run(c, 50 * MS);
	assert_int_equal(w->running, 3);
	w->is_alive = false;
	cluster_unsubscribe(c, w->node, "q", number_of(w), RP_QUEUE_CLOSE_REMOVED);
	add_worker("");
	cluster_run(c, 10 * SEC);
	assert_int_equal(run.finished['o'], 0);
	assert_int_equal(run.finished['i'] + run.finished['p'], 2);
}

static void start_with_messages(struct rp_queue_policy p)
{
	start(1, p);
	run.restarts = run.puts_messages = true;
}

/* Ends the pauses of all culprits, as `ringpostctl parked requeue` does. */
static void requeue_all(unsigned node)
{
	const struct rp_queue_purge purge = {.end_id = UINT64_MAX, .act = RP_QUEUE_REQUEUE_PARKED};

	cluster_submit(c, node, "q", RP_QUEUE_PURGE,
		(struct rp_span){(const uint8_t *)&purge, sizeof(purge)}, text(""), NULL, NULL);
	cluster_run(c, SEC / 2);
}

/* Lets the only worker leave on purpose. */
static void stop_worker(void)
{
	workers[run.worker_count].is_alive = false;
	cluster_unsubscribe(c, 0, "q", run.worker_count, RP_QUEUE_CLOSE_LEFT);
}

static void test_a_poison_message_pauses_for_up_to_15_minutes(void **state)
{
	start_with_messages((struct rp_queue_policy){0});
	put("Xaaa");
	add_worker("");
	cluster_run(c, 30 * SEC);
	assert_int_equal(run.finished['a'], 3);
	/* The pauses of 1 s to 512 s are over. */
	cluster_run(c, 1200 * SEC);
	assert_int_equal(run.crashes, 2 + 1 + 10);
	cluster_run(c, 3 * (900 * SEC + GONE_NS));
	assert_int_equal(run.crashes, 2 + 1 + 10 + 3);
	assert_int_equal(given_up(), 0);
	assert_int_equal(info(0).poison_deliveries, run.crashes);
	assert_int_equal(info(0).counters.redeliveries_worker_crashed, 3 * 2 + run.crashes);

	requeue_all(0);
	assert_int_equal(run.crashes, 2 + 1 + 10 + 3 + 1);
	assert_int_equal(info(0).poison_id, 0);
}

static void test_a_pause_runs_only_while_a_consumer_is_connected(void **state)
{
	start_with_messages((struct rp_queue_policy){0});
	put("X");
	add_worker("");
	/* The crash after the pause of 32 s begins one of 64 s. */
	while (run.crashes < 2 + 6)
		cluster_run(c, SEC);
	stop_worker();
	cluster_run(c, 3000 * SEC);
	add_worker("");
	cluster_run(c, 63 * SEC);
	assert_int_equal(run.crashes, 2 + 6);
	cluster_run(c, 2 * SEC);
	assert_int_equal(run.crashes, 2 + 7);
}

static void test_a_culprit_waits_while_others_can_go_first(void **state)
{
	start_with_messages((struct rp_queue_policy){.prefetch = 1});
	put("X");
	add_worker("");
	cluster_run(c, GONE_NS);
	assert_int_equal(run.crashes, 2);
	/* The worker is busy when the pause ends, and the culprit is the oldest message. */
	put("La");
	cluster_run(c, 100 * SEC);
	stop_worker();
	add_worker("");
	cluster_run(c, SEC / 2);
	assert_int_equal(run.crashes, 2);
	assert_int_equal(workers[run.worker_count].running, 1);
}

static void test_a_bad_deployment_parks_nothing(void **state)
{
	start_with_messages((struct rp_queue_policy){0});
	run.is_broken = true;
	put("aaa");
	add_worker("");
	cluster_run(c, 120 * SEC);
	assert_true(run.crashes > 12);
	run.is_broken = false;
	cluster_run(c, 120 * SEC);
	assert_int_equal(run.finished['a'], 3);
	assert_int_equal(given_up(), 0);
}

static void test_a_poison_message_keeps_its_place_in_a_strict_order(void **state)
{
	start_with_messages((struct rp_queue_policy){.group_limit = 1});
	run.group = "ordered";
	put("Xo");
	run.group = NULL;
	add_worker("");
	cluster_run(c, 30 * SEC);
	put("a");
	cluster_run(c, 120 * SEC);
	assert_int_equal(run.finished['a'], 1);
	assert_int_equal(run.finished['o'], 0);
	assert_int_equal(given_up(), 0);
	/* The pauses of such a message end at a minute. */
	run.crashes = 0;
	cluster_run(c, 10 * (60 * SEC + GONE_NS));
	assert_int_equal(run.crashes, 10);
}

static void test_a_pause_moves_with_the_queue(void **state)
{
	start(2, (struct rp_queue_policy){0});
	run.restarts = run.puts_messages = true;
	put("X");
	add_worker("");
	/* The crash after the pause of 128 s begins one of 256 s. */
	while (run.crashes < 2 + 8)
		cluster_run(c, SEC);
	stop_worker();
	cluster_run(c, GONE_NS);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 2 * SEC);
	assert_true(info(1).local);
	assert_int_not_equal(info(1).poison_id, 0);
	add_worker_at(1, "");
	cluster_run(c, 250 * SEC);
	assert_int_equal(run.crashes, 2 + 8);
	cluster_run(c, 500 * SEC);
	assert_int_equal(run.crashes, 2 + 9);
}

/* Runs two poison messages among four others on one worker, which always gets the whole bundle. */
static void check_bundle(uint32_t limit, bool puts_messages, unsigned crashes)
{
	start(1, (struct rp_queue_policy){.deliveries_max = limit});
	run.restarts = true;
	run.puts_messages = puts_messages;
	put("aXaaXa");
	add_worker(";prefetch=8");
	cluster_run(c, 120 * SEC);
	assert_int_equal(run.crashes, crashes);
	assert_int_equal(run.finished['a'], 4);
	assert_int_equal(given_up(), 2);
	stop(NULL);
}

static void test_the_neighbours_of_poison_messages_survive(void **state)
{
	/* The first two crashes are shared. */
	check_bundle(0, /* puts_messages= */ false, 2 + 2 * 1);
	check_bundle(2, /* puts_messages= */ false, 2 + 2 * 1);
	check_bundle(2, /* puts_messages= */ true, 2 + 2 * 1);
	check_bundle(5, /* puts_messages= */ false, 2 + 2 * 3);
	check_bundle(5, /* puts_messages= */ true, 2 + 2 * 3);
}

static void test_a_limit_of_one_allows_no_redelivery(void **state)
{
	start(1, (struct rp_queue_policy){.deliveries_max = 1});
	run.restarts = run.puts_messages = true;
	put("Xa");
	add_worker("");
	cluster_run(c, 60 * SEC);
	assert_int_equal(run.crashes, 1);
	assert_int_equal(given_up(), 2);
}

static void test_a_first_crash_holds_up_nobody(void **state)
{
	start(1, (struct rp_queue_policy){.deliveries_max = 5});
	put("aaa");
	crash(add_worker(";prefetch=8"));
	add_worker(";prefetch=8");
	put("L");
	cluster_run(c, GONE_NS + SEC);
	assert_int_equal(run.finished['a'], 3);
}

static void test_a_waiting_suspect_holds_up_one_worker(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 4});
	put("ss");
	crash_twice("");
	for (unsigned i = 0; i < 3; i++)
		add_worker("");
	put("LLL");
	cluster_run(c, GONE_NS);
	put_many('m', 9);
	assert_int_equal(info(0).unacked, 3 + 2 * 3);
	cluster_run(c, 20 * SEC);
	assert_int_equal(run.finished['m'], 9);
	assert_int_equal(run.finished['s'], 0);
	/* A worker that is idle makes the emptying needless. */
	add_worker("");
	cluster_run(c, SEC);
	assert_int_equal(run.finished['s'], 2);
	put_many('m', 13);
	assert_int_equal(info(0).unacked, 16);
}

static void test_the_emptying_ends_when_the_suspect_expires(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 4});
	put_one('s', "", 12500 * MS);
	crash_twice("");
	add_worker("");
	put("L");
	cluster_run(c, GONE_NS);
	put("m");
	assert_int_equal(info(0).unacked, 1);
	cluster_run(c, 2400 * MS);
	assert_int_equal(info(0).unacked, 2);
}

static void test_a_worker_with_a_long_job_is_not_waited_for(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 4});
	put("s");
	crash_twice("");
	add_worker("");
	put("L");
	/* The second worker is never idle by itself. */
	add_worker("");
	put_many('a', 500);
	cluster_run(c, GONE_NS + 400 * MS);
	assert_int_equal(run.finished['s'], 1);
	assert_true(info(0).ready > 0);
}

static void test_the_choice_moves_on_from_a_job_that_turns_out_long(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 4});
	put("s");
	crash_twice("");
	add_worker(";cap=short");
	put_many_needing('a', "short", 500);
	cluster_run(c, RESUME_NS - 10 * MS);
	/* The long job is the youngest delivery when the choice is made. */
	put_one('L', "long", JOB_TTL_NS);
	add_worker(";cap=long");
	cluster_run(c, 4 * SEC);
	assert_int_equal(run.finished['s'], 1);
	assert_true(info(0).ready > 0);
}

static void test_suspects_that_need_different_workers_do_not_wait_for_each_other(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 4});
	put_one('g', "gpu", JOB_TTL_NS);
	put_one('t', "tpu", JOB_TTL_NS);
	put_one('n', "nobody", JOB_TTL_NS);
	crash_twice(";cap=gpu,tpu,nobody");
	add_worker("");
	add_worker(";cap=gpu");
	add_worker(";cap=tpu");
	put_one('L', "gpu", JOB_TTL_NS);
	put_one('m', "tpu", JOB_TTL_NS);
	cluster_run(c, SEC);
	put_one('m', "tpu", JOB_TTL_NS);
	cluster_run(c, 10 * SEC);
	assert_int_equal(run.finished['t'], 1);
	assert_int_equal(run.finished['g'] + run.finished['n'], 0);
	cluster_run(c, 600 * SEC);
	assert_int_equal(run.finished['g'], 1);
}

static void test_suspects_are_tried_in_turn(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 4});
	put("mmm");
	crash_twice("");
	for (unsigned i = 0; i < 3; i++)
		add_worker("");
	cluster_run(c, GONE_NS);
	assert_int_equal(info(0).unacked, 1);
	cluster_run(c, 16 * SEC);
	assert_int_equal(run.finished['m'], 3);
}

static void test_a_long_trial_does_not_hold_up_the_other_suspects(void **state)
{
	start(1, (struct rp_queue_policy){.prefetch = 8});
	put("LssLs");
	crash_twice("");
	for (unsigned i = 0; i < 4; i++)
		add_worker("");
	cluster_run(c, GONE_NS);
	assert_int_equal(info(0).unacked, 1);
	cluster_run(c, 2 * SEC);
	assert_int_equal(run.finished['s'], 2);
	/* Half of the workers are left to the other jobs. */
	cluster_run(c, 10 * SEC);
	assert_int_equal(info(0).unacked, 2);
	assert_int_equal(run.finished['s'], 2);
}

static void test_the_other_jobs_keep_their_rate(void **state)
{
	const unsigned survivors = 5, slots = 4, jobs_per_s = 10, seconds = 6;
	unsigned before;

	start(1, (struct rp_queue_policy){.prefetch = slots});
	c->skips_checks = true;
	for (unsigned i = 0; i < 8; i++)
		add_worker("");
	put("aaX");
	put_many('a', 6000);
	cluster_run(c, 2 * RESUME_NS);
	before = run.finished['a'];
	cluster_run(c, seconds * SEC);
	assert_int_equal(run.crashes, 3);
	assert_int_equal(given_up(), 1);
	assert_true(
		run.finished['a'] - before >= survivors * slots * jobs_per_s * seconds * 9 / 10);
}

static void test_the_crashes_move_with_the_queue(void **state)
{
	start(2, (struct rp_queue_policy){.prefetch = 4});
	put("Xa");
	crash_twice("");
	cluster_run(c, GONE_NS);
	assert_true(info(0).local);
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 2 * SEC);
	assert_true(info(1).local);
	run.restarts = true;
	add_worker_at(1, "");
	cluster_run(c, 60 * SEC);
	assert_int_equal(run.crashes, 3);
	assert_int_equal(run.finished['a'], 1);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_teardown(test_a_poison_job_fails_after_three_workers, stop),
		cmocka_unit_test_teardown(
			test_only_idempotent_jobs_outlive_a_poison_neighbour, stop),
		cmocka_unit_test_teardown(
			test_a_removed_worker_fails_its_jobs_and_returns_the_rest, stop),
		cmocka_unit_test_teardown(test_a_poison_message_pauses_for_up_to_15_minutes, stop),
		cmocka_unit_test_teardown(
			test_a_pause_runs_only_while_a_consumer_is_connected, stop),
		cmocka_unit_test_teardown(test_a_culprit_waits_while_others_can_go_first, stop),
		cmocka_unit_test_teardown(test_a_bad_deployment_parks_nothing, stop),
		cmocka_unit_test_teardown(
			test_a_poison_message_keeps_its_place_in_a_strict_order, stop),
		cmocka_unit_test_teardown(test_a_pause_moves_with_the_queue, stop),
		cmocka_unit_test(test_the_neighbours_of_poison_messages_survive),
		cmocka_unit_test_teardown(test_a_limit_of_one_allows_no_redelivery, stop),
		cmocka_unit_test_teardown(test_a_first_crash_holds_up_nobody, stop),
		cmocka_unit_test_teardown(test_a_waiting_suspect_holds_up_one_worker, stop),
		cmocka_unit_test_teardown(test_the_emptying_ends_when_the_suspect_expires, stop),
		cmocka_unit_test_teardown(test_a_worker_with_a_long_job_is_not_waited_for, stop),
		cmocka_unit_test_teardown(
			test_the_choice_moves_on_from_a_job_that_turns_out_long, stop),
		cmocka_unit_test_teardown(
			test_suspects_that_need_different_workers_do_not_wait_for_each_other, stop),
		cmocka_unit_test_teardown(test_suspects_are_tried_in_turn, stop),
		cmocka_unit_test_teardown(
			test_a_long_trial_does_not_hold_up_the_other_suspects, stop),
		cmocka_unit_test_teardown(test_the_other_jobs_keep_their_rate, stop),
		cmocka_unit_test_teardown(test_the_crashes_move_with_the_queue, stop),
	};

	rp_log_set_level(RP_LOG_CRIT);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
