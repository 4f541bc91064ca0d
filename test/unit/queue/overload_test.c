/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Load shedding, the estimates of run times, and the fields wait_max_ms, group_depth_max and
 * job_ttl_max_ms. The workers run on the virtual clock: a job's value says how long the job takes.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "cluster.h"

#define MEAN_NS (100 * MS)
#define FOREVER_NS (1000 * SEC)
#define REQUESTER 100
#define KINDS 2

/* The value of a job. */
struct work {
	uint64_t run_ns;
	unsigned kind;
	const char *need;
	uint32_t wait_max_ms;
};

/* The worker with the handle N, which has one slot. */
static struct worker {
	uint64_t id; /* The running job, or 0. */
	uint64_t end_ns;
	unsigned kind;
} workers[9];

/* A stream of jobs whose run times are uniform from 0.5 to 1.5 times `mean_ns`. */
struct load {
	uint64_t gap_ns, mean_ns, timeout_ns;
	const char *group;
	unsigned kind;
	uint8_t priority;
	const char *need;
	unsigned key_count; /* The number of affinity keys. */
	uint64_t next_ns;
};

static struct cluster cluster, *const c = &cluster;
static struct rp_queue_policy policy;
static unsigned home; /* The node of the clients. */
static unsigned started[KINDS], finished[KINDS];
static uint64_t last_job_id, last_id, last_ttl_us;
static enum rp_qstatus last_status;
static char last_chunk[512];

static void finish_job(void *ctx)
{
	struct worker *w = ctx;

	if (w->id == 0 || c->now_ns < w->end_ns)
		return;
	finished[w->kind]++;
	cluster_ack(c, home, "q", (uint16_t)(w - workers), w->id, 1, NULL, NULL);
	w->id = 0;
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct work work = {FOREVER_NS};
	struct rp_fields fields;

	if (id == 0)
		return;
	if (handle == REQUESTER) {
		snprintf(last_chunk, sizeof(last_chunk), "%.*s", (int)m->value.length,
			m->value.data);
		return;
	}
	if (deliveries == 0) {
		workers[handle].id = 0;
		return;
	}
	assert_true(rp_fields_read(&fields, m));
	last_ttl_us = fields.ttl_us;
	last_id = id;
	if (m->value.length == sizeof(work))
		memcpy(&work, m->value.data, sizeof(work));
	workers[handle] = (struct worker){id, c->now_ns + work.run_ns, work.kind};
	started[work.kind]++;
	cluster_after(c, work.run_ns, finish_job, &workers[handle]);
}

static void on_ended(uint64_t handle, enum rp_queue_end reason)
{
}

static bool is_stalled(uint64_t handle)
{
	return false;
}

static void keep_status(void *ctx, const struct rp_queue_result *result)
{
	last_status = result->status;
}

static enum rp_qstatus status(void)
{
	last_status = RP_QSTATUS_COUNT;
	cluster_run(c, 10 * MS);
	return last_status;
}

static void forget_counts(void)
{
	memset(started, 0, sizeof(started));
	memset(finished, 0, sizeof(finished));
}

static void add_workers(unsigned count)
{
	for (uint16_t i = 1; i <= count; i++)
		cluster_subscribe(c, home, "q", i, i, 0, ";prefetch=1");
	cluster_run(c, 10 * MS);
}

static void start(unsigned nodes, struct rp_queue_policy p)
{
	memset(workers, 0, sizeof(workers));
	forget_counts();
	last_chunk[0] = '\0';
	home = 0;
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
	cluster_fini(c);
	return 0;
}

static void reload(void)
{
	for (unsigned i = 0; i < c->node_count; i++)
		cluster_set_policies(c, i, &policy, 1);
}

/* Moves the queue from node 0 to node 1, which the clients then use. */
static void transfer(void)
{
	cluster_set_mode(c, 0, RP_QUEUES_DRAINING);
	cluster_run(c, 500 * MS);
	assert_int_equal(cluster_totals(c, 0).counters.transfers_out, 1);
	home = 1;
}

static uint64_t outcomes(enum rp_queue_outcome outcome)
{
	return cluster_totals(c, home).counters.outcomes[outcome];
}

/* Submits a job without a reply queue. */
static void submit_with(struct work work, uint64_t timeout_ns, struct rp_attributes attributes)
{
	const struct rp_fields fields = {.job_id = ++last_job_id,
		.meta = {.need_count = work.need ? 1 : 0,
			.need = {text(work.need ?: "")},
			.wait_max_ms = work.wait_max_ms},
		.ttl_us = timeout_ns / RP_NS_PER_US,
		.attributes = attributes};
	uint8_t encoded[128];
	struct rp_message m = {.key = {(const uint8_t *)&fields.job_id, sizeof(fields.job_id)},
		.fields = {encoded, rp_fields_size(&fields)},
		.value = {(const uint8_t *)&work, sizeof(work)}};

	m.flags = rp_fields_write(encoded, &fields);
	cluster_publish(c, home, "q", &m, keep_status, NULL);
}

static void submit(uint64_t run_ns, uint64_t timeout_ns)
{
	submit_with((struct work){run_ns}, timeout_ns, (struct rp_attributes){0});
}

static void submit_from(const struct load *l)
{
	uint64_t run_ns = l->mean_ns / 2 + cluster_random(c, l->mean_ns);
	struct rp_attributes attributes = {
		.group = text(l->group ?: ""), .has_priority = true, .priority = l->priority};
	uint8_t key;

	if (l->key_count > 0) {
		key = (uint8_t)('A' + cluster_random(c, l->key_count));
		attributes.affinity = (struct rp_span){&key, 1};
	}
	submit_with((struct work){run_ns, l->kind, l->need}, l->timeout_ns, attributes);
}

static void run_loads(struct load *loads, unsigned count, uint64_t for_ns)
{
	for (uint64_t end_ns = c->now_ns + for_ns; c->now_ns < end_ns; cluster_run(c, 5 * MS)) {
		for (struct load *l = loads; l < loads + count; l++) {
			l->next_ns = l->next_ns ?: c->now_ns;
			for (; l->next_ns <= c->now_ns; l->next_ns += l->gap_ns)
				submit_from(l);
		}
	}
}

/* Offers two workers `factor` times their capacity. Returns the achieved percentage. */
static unsigned goodput(unsigned factor, uint64_t timeout_ns)
{
	struct load load = {MEAN_NS / 2 / factor, MEAN_NS, timeout_ns};

	run_loads(&load, 1, 30 * MEAN_NS);
	forget_counts();
	run_loads(&load, 1, 50 * MEAN_NS);
	return finished[0];
}

/* Lets the only worker run jobs of `run_ns` in a row. */
static void teach(uint64_t run_ns, uint64_t timeout_ns)
{
	for (unsigned i = 0; i < 16; i++) {
		submit(run_ns, timeout_ns);
		cluster_run(c, run_ns + 10 * MS);
	}
	forget_counts();
}

/* ---- Shedding ---- */

static void test_an_overloaded_pool_finishes_what_it_can(void **state)
{
	start(1, (struct rp_queue_policy){0});
	add_workers(2);
	assert_in_range(goodput(2, 4 * MEAN_NS), 85, 110);
	assert_in_range(goodput(10, 4 * MEAN_NS), 85, 110);
}

static void test_a_busy_pool_sheds_nothing(void **state)
{
	struct load load = {MEAN_NS * 10 / 16, MEAN_NS, 20 * MEAN_NS};

	start(1, (struct rp_queue_policy){0});
	add_workers(2);
	run_loads(&load, 1, 100 * MEAN_NS);
	assert_int_equal(outcomes(RP_QUEUE_SHED) + outcomes(RP_QUEUE_DEADLINE), 0);
}

static void test_the_mean_is_learnt_from_runs_that_are_all_cut_short(void **state)
{
	struct load load = {MEAN_NS / 8, MEAN_NS, 4 * MEAN_NS};

	start(1, (struct rp_queue_policy){0});
	/* The workers find only jobs that are about to expire. */
	run_loads(&load, 1, 10 * MEAN_NS);
	add_workers(2);
	assert_in_range(goodput(4, 4 * MEAN_NS), 85, 110);
}

static void test_a_pool_recovers_after_all_jobs_have_hung(void **state)
{
	struct load hanging = {2 * MEAN_NS, FOREVER_NS, 4 * MEAN_NS};

	start(1, (struct rp_queue_policy){0});
	add_workers(2);
	run_loads(&hanging, 1, 40 * MEAN_NS);
	assert_in_range(goodput(4, 4 * MEAN_NS), 85, 110);
}

static void test_one_hung_job_does_not_cause_shedding(void **state)
{
	start(1, (struct rp_queue_policy){0});
	add_workers(1);
	teach(MEAN_NS, 20 * MEAN_NS);
	submit(FOREVER_NS, 20 * MEAN_NS);
	cluster_run(c, 21 * MEAN_NS);
	for (unsigned i = 0; i < 18; i++)
		submit(MEAN_NS, 20 * MEAN_NS);
	cluster_run(c, 20 * MEAN_NS);
	assert_int_equal(finished[0], 18);
}

static void test_short_jobs_with_their_own_timeout_are_not_shed(void **state)
{
	/*
	 * A short job waits for up to five long jobs, and then has less than a long job's
	 * time left.
	 */
	start(1, (struct rp_queue_policy){0});
	add_workers(1);
	teach(MEAN_NS / 20, 5 * MEAN_NS);
	teach(MEAN_NS, 100 * MEAN_NS);
	for (unsigned i = 0; i < 4; i++)
		submit(MEAN_NS, 100 * MEAN_NS);
	for (unsigned i = 0; i < 3; i++)
		submit(MEAN_NS / 20, 5 * MEAN_NS);
	cluster_run(c, 6 * MEAN_NS);
	assert_int_equal(finished[0], 7);
}

static void test_each_group_is_shed_by_its_own_run_time(void **state)
{
	struct load loads[] = {{MEAN_NS / 4, MEAN_NS, 4 * MEAN_NS, "long", 0},
		{MEAN_NS / 10, MEAN_NS / 10, 4 * MEAN_NS, "short", 1}};

	start(1, (struct rp_queue_policy){0});
	add_workers(2);
	run_loads(loads, 2, 30 * MEAN_NS);
	forget_counts();
	run_loads(loads, 2, 50 * MEAN_NS);
	for (unsigned kind = 0; kind < KINDS; kind++) {
		assert_true(started[kind] > 20);
		assert_true(finished[kind] * 100 >= started[kind] * 85);
	}
}

/*
 * Requires that the jobs of an overload finish, although the worker also gets far more short jobs.
 */
static void expect_long_jobs_to_finish(struct load short_jobs)
{
	struct load loads[] = {{MEAN_NS / 4, MEAN_NS, 4 * MEAN_NS}, short_jobs};

	loads[0].need = short_jobs.need ? "slow" : NULL;
	run_loads(loads, 2, 20 * MEAN_NS);
	forget_counts();
	run_loads(loads, 2, 30 * MEAN_NS);
	assert_true(started[0] > 20);
	assert_true(finished[0] * 100 >= started[0] * 85);
}

static void test_each_priority_is_shed_by_its_own_run_time(void **state)
{
	start(1, (struct rp_queue_policy){0});
	add_workers(2);
	expect_long_jobs_to_finish(
		(struct load){MEAN_NS / 8, MEAN_NS / 20, 4 * MEAN_NS, .kind = 1, .priority = 9});
}

static void test_each_need_is_shed_by_its_own_run_time(void **state)
{
	start(1, (struct rp_queue_policy){0});
	cluster_subscribe(c, 0, "q", 1, 1, 0, ";prefetch=1;cap=slow");
	cluster_subscribe(c, 0, "q", 2, 2, 0, ";prefetch=1;cap=quick");
	expect_long_jobs_to_finish(
		(struct load){MEAN_NS / 8, MEAN_NS / 20, 4 * MEAN_NS, .kind = 1, .need = "quick"});
}

static void test_affinity_holds_while_jobs_are_shed(void **state)
{
	struct load load = {MEAN_NS / 8, MEAN_NS, 8 * MEAN_NS, .key_count = 20};
	uint64_t earlier_hits, hits;

	start(1, (struct rp_queue_policy){.affinity_wait_ns = 10 * MEAN_NS});
	add_workers(4);
	run_loads(&load, 1, 30 * MEAN_NS);
	forget_counts();
	earlier_hits = cluster_totals(c, 0).counters.affinity_hits;
	run_loads(&load, 1, 25 * MEAN_NS);
	hits = cluster_totals(c, 0).counters.affinity_hits - earlier_hits;
	assert_in_range(finished[0], 85, 110);
	assert_true(hits * 100 >= started[0] * 70ull);
}

static void test_a_probe_corrects_the_estimate_of_a_shed_class(void **state)
{
	struct load loads[] = {{MEAN_NS, MEAN_NS, 100 * MEAN_NS, NULL, 0},
		{MEAN_NS, MEAN_NS / 100, 10 * MEAN_NS, NULL, 1}};

	start(1, (struct rp_queue_policy){0});
	add_workers(1);
	teach(4 * MEAN_NS, 10 * MEAN_NS);
	/*
	 * A standing backlog keeps the second class waiting, although that class has become short.
	 */
	for (unsigned i = 0; i < 7; i++)
		submit(MEAN_NS, 100 * MEAN_NS);
	run_loads(loads, 2, 50 * MEAN_NS);
	assert_true(outcomes(RP_QUEUE_SHED) > 20);
	forget_counts();
	run_loads(loads, 2, 10 * MEAN_NS);
	assert_true(finished[1] >= 7);
}

static void test_a_delay_and_a_pause_are_no_wait(void **state)
{
	start(1, (struct rp_queue_policy){0});
	add_workers(1);
	teach(MEAN_NS, 4 * MEAN_NS);
	for (unsigned i = 0; i < 3; i++)
		submit_with(
			(struct work){MS}, 4 * MEAN_NS, (struct rp_attributes){.delay_ms = 300});
	cluster_run(c, 5 * MEAN_NS);
	assert_int_equal(finished[0], 3);

	teach(MEAN_NS, 4 * MEAN_NS);
	policy.paused = true;
	reload();
	for (unsigned i = 0; i < 3; i++)
		submit(MS, 4 * MEAN_NS);
	cluster_run(c, 3 * MEAN_NS);
	policy.paused = false;
	reload();
	cluster_run(c, MEAN_NS);
	assert_int_equal(finished[0], 3);
}

static void test_the_estimate_and_the_wait_survive_a_transfer(void **state)
{
	start(2, (struct rp_queue_policy){0});
	add_workers(1);
	teach(SEC, 4 * SEC);
	/* The queue is idle, and has no state. */
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LOST);
	cluster_run(c, 2 * RESUME_NS);
	for (unsigned i = 0; i < 3; i++)
		submit(SEC, 4 * SEC);
	cluster_run(c, 2500 * MS);
	transfer();
	add_workers(1);
	cluster_run(c, 100 * MS);
	/* The last job is alone, and gets its chance. */
	assert_int_equal(outcomes(RP_QUEUE_SHED), 2);
	assert_int_equal(started[0], 1);
}

/* ---- wait_max_ms ---- */

static void test_wait_max_fails_a_job_before_its_first_delivery(void **state)
{
	start(1, (struct rp_queue_policy){.wait_max_ns = SEC});
	add_workers(1);
	cluster_subscribe(c, 0, "reply", REQUESTER, REQUESTER, 0, "");
	submit(FOREVER_NS, 60 * SEC);
	submit_with((struct work){0}, 60 * SEC, (struct rp_attributes){.delay_ms = 1000});
	cluster_submit_job(c, 0, "q", "reply", ++last_job_id, "j", 60 * SEC, NULL, NULL);
	cluster_run(c, 950 * MS);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 0);
	cluster_run(c, 100 * MS);
	assert_non_null(strstr(last_chunk,
		"queue \"q\" had no worker for it within wait_max_ms; start more workers"));
	assert_int_equal(outcomes(RP_QUEUE_SHED), 1);
	cluster_run(c, SEC);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 2);

	/* The job that comes back from the worker waits until the deadline. */
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LOST);
	cluster_run(c, 20 * SEC);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 2);
}

static void test_own_wait_max_spares_only_a_job_that_may_have_run(void **state)
{
	const struct work work = {.run_ns = FOREVER_NS, .wait_max_ms = 2000};

	start(2, (struct rp_queue_policy){0});
	add_workers(1);
	submit_with(work, 60 * SEC, (struct rp_attributes){0});
	submit_with(work, 60 * SEC, (struct rp_attributes){0});
	submit(FOREVER_NS, 60 * SEC);
	cluster_run(c, 10 * MS);
	cluster_unsubscribe(c, 0, "q", 1, RP_QUEUE_CLOSE_LEFT);
	transfer();
	cluster_run(c, 1400 * MS);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 0);
	cluster_run(c, 200 * MS);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 1);
	cluster_run(c, 20 * SEC);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 1);
}

static void test_wait_max_follows_a_reload_and_a_transfer(void **state)
{
	start(2, (struct rp_queue_policy){0});
	submit(MS, 60 * SEC);
	cluster_run(c, 2 * SEC);
	submit(MS, 60 * SEC);
	cluster_run(c, SEC);
	policy.wait_max_ns = 2 * SEC;
	reload();
	cluster_run(c, 10 * MS);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 1);
	transfer();
	assert_int_equal(outcomes(RP_QUEUE_SHED), 0);
	cluster_run(c, 600 * MS);
	assert_int_equal(outcomes(RP_QUEUE_SHED), 1);
}

/* ---- group_depth_max ---- */

/* Publishes a batch with a plain message for each letter, which names the group. "-" has none. */
static enum rp_qstatus put_delayed(const char *groups, uint32_t delay_ms)
{
	const struct rp_queue_publish head = {.count = (uint32_t)strlen(groups)};
	uint8_t batch[4096], *end = batch;

	for (const char *group = groups; *group; group++) {
		const struct rp_fields fields = {
			.attributes = {.delay_ms = delay_ms,
				.group = {(const uint8_t *)group, *group == '-' ? 0 : 1}}};
		uint8_t encoded[32];
		struct rp_message m = {text("k"), {encoded, rp_fields_size(&fields)}};

		m.flags = rp_fields_write(encoded, &fields);
		end = rp_message_write(end, &m);
	}
	cluster_submit(c, home, "q", RP_QUEUE_PUBLISH,
		(struct rp_span){(const uint8_t *)&head, sizeof(head)},
		(struct rp_span){batch, (size_t)(end - batch)}, keep_status, NULL);
	return status();
}

static enum rp_qstatus put(const char *groups)
{
	return put_delayed(groups, 0);
}

static void test_group_depth_counts_messages_in_every_state(void **state)
{
	start(2, (struct rp_queue_policy){.group_depth_max = 3});
	assert_int_equal(put("a"), RP_Q_OK);
	assert_int_equal(put_delayed("a", 60000), RP_Q_OK);
	assert_int_equal(put("baa"), RP_Q_GROUP_DEPTH);
	assert_int_equal(put("bbb-----"), RP_Q_OK);
	submit_with((struct work){0}, 60 * SEC, (struct rp_attributes){.group = text("a")});
	assert_int_equal(status(), RP_Q_OK);
	submit_with((struct work){0}, 60 * SEC, (struct rp_attributes){.group = text("a")});
	assert_int_equal(status(), RP_Q_GROUP_DEPTH);

	transfer();
	add_workers(1);
	assert_int_equal(put("a"), RP_Q_GROUP_DEPTH);
	cluster_ack(c, home, "q", 1, last_id, 1, NULL, NULL);
	assert_int_equal(put("a"), RP_Q_OK);
	assert_int_equal(put("a"), RP_Q_GROUP_DEPTH);
}

static void test_a_full_group_displaces_nothing(void **state)
{
	start(1, (struct rp_queue_policy){
			 .group_depth_max = 2, .depth_max = 3, .drop_oldest = true});
	assert_int_equal(put("baa"), RP_Q_OK);
	assert_int_equal(put("a"), RP_Q_GROUP_DEPTH);
	assert_int_equal(outcomes(RP_QUEUE_OVERFLOWED), 0);
	assert_int_equal(put("cc"), RP_Q_OK);
	assert_int_equal(put("a"), RP_Q_OK);
}

static void test_a_new_group_depth_counts_a_backlog_beyond_the_work_budget(void **state)
{
	char groups[101] = {0};

	start(1, (struct rp_queue_policy){0});
	memset(groups, 'a', 100);
	for (unsigned i = 0; i < 100; i++)
		assert_int_equal(put(groups), RP_Q_OK);
	policy.group_depth_max = 10001;
	reload();
	assert_int_equal(put("a"), RP_Q_OK);
	assert_int_equal(put("a"), RP_Q_GROUP_DEPTH);
}

/* ---- job_ttl_max_ms ---- */

static void test_job_ttl_max_caps_the_deadline(void **state)
{
	start(1, (struct rp_queue_policy){.job_ttl_max_ms = 1000});
	add_workers(1);
	submit(MS, 500 * MS);
	cluster_run(c, 10 * MS);
	assert_int_equal(last_ttl_us, 500000);
	submit(FOREVER_NS, 60 * SEC);
	cluster_run(c, 1010 * MS);
	assert_int_equal(last_ttl_us, 1000000);
	assert_int_equal(outcomes(RP_QUEUE_DEADLINE), 1);
}

static void test_the_reply_stream_of_a_lost_job_has_the_capped_deadline(void **state)
{
	start(2, (struct rp_queue_policy){.job_ttl_max_ms = 1000});
	submit(MS, SEC);
	cluster_subscribe(c, 1, "reply", REQUESTER, REQUESTER, 0, "");
	cluster_run(c, 10 * MS);
	cluster_submit_job(c, 1, "q", "reply", ++last_job_id, "j", 600 * SEC, keep_status, NULL);
	assert_int_equal(status(), RP_Q_OK);
	cluster_run(c, 10 * MS);
	cluster_crash(c, 0);
	cluster_run(c, 4100 * MS);
	assert_non_null(strstr(last_chunk, "deadline"));
}

/* Notes which workers run each of some jobs. A worker is always free, and some are remote. */
static void note_choices(struct rp_queue_policy p, unsigned *chosen, unsigned count)
{
	start(2, p);
	add_workers(2);
	for (uint16_t i = 3; i <= 5; i++) {
		cluster_subscribe(c, 1, "q", i, i, 0, ";prefetch=1");
		cluster_run(c, 10 * MS);
	}
	for (unsigned i = 0; i < count; i++) {
		submit_with((struct work){(5 + i * i % 7 % 5 * 10) * MS}, FOREVER_NS,
			(struct rp_attributes){0});
		cluster_run(c, 4 * MS);
		for (unsigned w = 1; w <= 5; w++) {
			if (workers[w].id == last_id)
				chosen[i] = w;
		}
		assert_int_not_equal(chosen[i], 0);
		cluster_run(c, 6 * MS);
	}
}

static void test_a_lone_job_gets_the_worker_that_its_ready_list_would_choose(void **state)
{
	unsigned direct[40] = {0}, listed[40] = {0};

	note_choices((struct rp_queue_policy){0}, direct, RP_ARRAY_SIZE(direct));
	cluster_fini(c);
	/* A TTL rules out the shortcut. */
	note_choices((struct rp_queue_policy){.ttl_ns = FOREVER_NS}, listed, RP_ARRAY_SIZE(listed));
	assert_memory_equal(direct, listed, sizeof(direct));
}

#define TEST(name) cmocka_unit_test_teardown(name, stop)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(test_an_overloaded_pool_finishes_what_it_can),
		TEST(test_a_lone_job_gets_the_worker_that_its_ready_list_would_choose),
		TEST(test_a_busy_pool_sheds_nothing),
		TEST(test_the_mean_is_learnt_from_runs_that_are_all_cut_short),
		TEST(test_a_pool_recovers_after_all_jobs_have_hung),
		TEST(test_one_hung_job_does_not_cause_shedding),
		TEST(test_short_jobs_with_their_own_timeout_are_not_shed),
		TEST(test_each_group_is_shed_by_its_own_run_time),
		TEST(test_each_priority_is_shed_by_its_own_run_time),
		TEST(test_each_need_is_shed_by_its_own_run_time),
		TEST(test_affinity_holds_while_jobs_are_shed),
		TEST(test_a_probe_corrects_the_estimate_of_a_shed_class),
		TEST(test_a_delay_and_a_pause_are_no_wait),
		TEST(test_the_estimate_and_the_wait_survive_a_transfer),
		TEST(test_wait_max_fails_a_job_before_its_first_delivery),
		TEST(test_own_wait_max_spares_only_a_job_that_may_have_run),
		TEST(test_wait_max_follows_a_reload_and_a_transfer),
		TEST(test_group_depth_counts_messages_in_every_state),
		TEST(test_a_full_group_displaces_nothing),
		TEST(test_a_new_group_depth_counts_a_backlog_beyond_the_work_budget),
		TEST(test_job_ttl_max_caps_the_deadline),
		TEST(test_the_reply_stream_of_a_lost_job_has_the_capped_deadline),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
