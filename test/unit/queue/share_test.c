/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests how groups share the workers' time, and how affinity holds under load, on a simulated
 * clock.
 *
 * A tenant keeps a fixed number of jobs open. The workers run each job for the time that its tenant
 * has chosen, and the tests look at the record of all runs.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <cmocka.h>

#include <base/util/log.h>

#include "cluster.h"

#define JOBS_MAX 60000
#define TENANTS_MAX 100
#define KEYS_MAX 100
#define LONG_NS (2 * SEC)
#define SHORT_NS (100 * MS)
/* The simulated cluster needs at most this time to pass on a command or an event. */
#define LATE_NS MS

static struct tenant {
	char group[8]; /* Empty for the jobs without a group. */
	const char *need;
	uint8_t priority;
	uint64_t run_ns;
	bool varies; /* The run times are uniform from 0.5 to 1.5 times `run_ns`. */
	unsigned first_key, key_count;
	uint64_t pause_ns; /* The time between the end of a job and the next submission. */
	bool has_stopped;
	bool resubmits; /* Each job is marked as resubmitted. */
	bool cancels;	/* Each job is cancelled at the start, and the handler runs on. */
} tenants[TENANTS_MAX];

static struct job {
	struct tenant *tenant;
	unsigned key;
	uint16_t worker;
	uint64_t id, put_ns, start_ns, end_ns;
} jobs[JOBS_MAX], *started[JOBS_MAX];

/* The report of the worker with the handle N, if a tenant cancels. The worker has one slot. */
static struct rp_consumer_settings reports[9];

static struct cluster cluster, *const c = &cluster;
static struct rp_queue_policy policy;
static unsigned job_count, started_count;
static uint16_t worker_count;

/* ---- Tenants and workers ---- */

static void expect_ok(void *ctx, const struct rp_queue_result *result)
{
	assert_int_equal(result->status, RP_Q_OK);
}

static void submit(void *tenant)
{
	struct tenant *t = tenant;
	unsigned index = job_count++;
	struct rp_fields f = {.job_id = index + 1,
		.ttl_us = 100000 * SEC / RP_NS_PER_US,
		.attributes = {
			.has_priority = true, .priority = t->priority, .group = text(t->group)}};
	uint8_t fields[256], flags;
	char key[16];

	assert_true(index < JOBS_MAX);
	jobs[index] = (struct job){.tenant = t, .put_ns = c->now_ns};
	if (t->key_count > 0) {
		jobs[index].key = t->first_key + (unsigned)cluster_random(c, t->key_count);
		snprintf(key, sizeof(key), "%u", jobs[index].key);
		f.attributes.affinity = text(key);
	}
	if (t->need)
		f.meta = (struct rp_meta){.need_count = 1, .need = {text(t->need)}};
	flags = rp_fields_write(fields, &f);
	cluster_publish_with(c, 0, "q",
		&(struct rp_message){text("k"), {fields, rp_fields_size(&f)},
			{(uint8_t *)&index, sizeof(index)}, flags},
		t->resubmits ? RP_QUEUE_PUBLISH_RESUBMITTED : 0, expect_ok, NULL);
}

static void report(uint16_t worker, uint32_t busy)
{
	struct rp_queue_subscription request = {
		.handle = worker, .name = text("q"), .reconfigure = true};

	reports[worker].exact_slots = true;
	reports[worker].prefetch = 1;
	reports[worker].busy = busy;
	request.settings = reports[worker];
	rp_queue_subscribe(cluster_engine(c, 0, "q"), &request, c->now_ns);
}

static void report_busy(void *job)
{
	report(((struct job *)job)->worker, 1);
}

static void cancel(void *ctx)
{
	struct job *job = ctx;
	const struct rp_queue_cancel ref = {{(uint64_t)(job - jobs) + 1, .key_bytes = 1}};

	cluster_submit(c, 0, "q", RP_QUEUE_CANCEL,
		(struct rp_span){(const uint8_t *)&ref, sizeof(ref)}, text("k"), expect_ok, NULL);
	cluster_after(c, LATE_NS, report_busy, job);
}

static void finish(void *ctx)
{
	struct job *job = ctx;

	if (job->tenant->cancels)
		report(job->worker, 0);
	else
		cluster_ack(c, 0, "q", job->worker, job->id, 1, expect_ok, NULL);
	if (!job->tenant->has_stopped)
		cluster_after(c, job->tenant->pause_ns, submit, job->tenant);
}

static void on_event(uint64_t handle, uint64_t event, uint64_t id, uint32_t deliveries,
	const struct rp_message *m)
{
	struct job *job;
	uint64_t run_ns;
	unsigned index;

	if (id == 0)
		return;
	if (deliveries == 0) {
		reports[handle].busy_event = event;
		return;
	}
	memcpy(&index, m->value.data, sizeof(index));
	job = &jobs[index];
	run_ns = job->tenant->run_ns;
	if (job->tenant->varies)
		run_ns = run_ns / 2 + cluster_random(c, run_ns);
	job->worker = (uint16_t)handle;
	job->id = id;
	job->start_ns = c->now_ns;
	job->end_ns = c->now_ns + run_ns;
	started[started_count++] = job;
	cluster_after(c, run_ns, finish, job);
	if (job->tenant->cancels)
		cluster_after(c, LATE_NS, cancel, job);
}

static void start(struct rp_queue_policy settings)
{
	policy = settings;
	policy.match = "q";
	job_count = 0;
	started_count = 0;
	worker_count = 0;
	memset(tenants, 0, sizeof(tenants));
	cluster_init(c, 1, 1);
	c->hooks.event = on_event;
	c->policies = &policy;
	c->policy_count = 1;
	c->latency_ns = 1;
	cluster_start(c, 0);
	cluster_run(c, 5 * SEC);
}

static void add_workers(unsigned count, unsigned slots, const char *capability)
{
	char settings[64];

	snprintf(settings, sizeof(settings), ";prefetch=%u;cap=%s", slots, capability);
	for (unsigned i = 0; i < count; i++) {
		worker_count++;
		cluster_subscribe(c, 0, "q", worker_count, worker_count, 0, settings);
	}
}

/* Starts a tenant that keeps `open_jobs` jobs waiting or running. */
static struct tenant *add_tenant(struct tenant settings, unsigned open_jobs)
{
	struct tenant *t = tenants;

	while (t->run_ns > 0)
		t++;
	*t = settings;
	for (unsigned i = 0; i < open_jobs; i++)
		submit(t);
	cluster_run(c, LATE_NS);
	return t;
}

/* Runs the cluster, and returns the time at which the run began. */
static uint64_t run_for(uint64_t for_ns)
{
	uint64_t began_ns = c->now_ns;

	cluster_run(c, for_ns);
	return began_ns;
}

/* ---- Measurements ---- */

/* Returns the part of `slots` slots, in percent, that a tenant has held since `from_ns`. */
static unsigned percent_held(const struct tenant *t, unsigned slots, uint64_t from_ns)
{
	uint64_t all_ns = slots * (c->now_ns - from_ns), held_ns = 0;

	for (unsigned i = 0; i < started_count; i++) {
		uint64_t start_ns = RP_MAX(started[i]->start_ns, from_ns);
		uint64_t end_ns = RP_MIN(started[i]->end_ns, c->now_ns);

		if (started[i]->tenant == t && start_ns < end_ns)
			held_ns += end_ns - start_ns;
	}
	return (unsigned)((100 * held_ns + all_ns / 2) / all_ns);
}

/* Requires that two tenants get equal parts of all slots, in each of a few windows. */
static void expect_halves(const struct tenant *a, const struct tenant *b, unsigned slots)
{
	/* Each window has the time for two dozen long jobs of a tenant. */
	uint64_t window_ns = 2 * 24 * LONG_NS / slots;

	for (unsigned i = 0; i < 4; i++) {
		uint64_t from_ns = run_for(window_ns);

		assert_in_range(percent_held(a, slots, from_ns), 45, 55);
		assert_in_range(
			percent_held(a, slots, from_ns) + percent_held(b, slots, from_ns), 99, 101);
	}
}

/* Returns the part of the runs, in percent, whose worker had the previous job with the same key. */
static unsigned percent_hits(void)
{
	uint16_t last_worker[KEYS_MAX] = {0};
	unsigned hits = 0;

	for (unsigned i = 0; i < started_count; i++) {
		if (last_worker[started[i]->key] == started[i]->worker)
			hits++;
		last_worker[started[i]->key] = started[i]->worker;
	}
	return 100 * hits / started_count;
}

/* Returns the longest time for which later jobs of the same tenant kept overtaking a job. */
static uint64_t longest_overtaking_ns(void)
{
	uint64_t longest_ns = 0;

	for (const struct job *job = jobs; job < jobs + job_count; job++) {
		uint64_t first_ns = 0;

		for (unsigned i = 0; i < started_count && started[i] != job; i++) {
			if (started[i] < job || started[i]->tenant != job->tenant)
				continue;
			if (first_ns == 0)
				first_ns = started[i]->start_ns;
			longest_ns = RP_MAX(longest_ns, started[i]->start_ns - first_ns + 1);
		}
	}
	return longest_ns;
}

/* ---- Groups ---- */

static void test_groups_get_equal_time(void **state)
{
	for (unsigned variant = 0; variant < 8; variant++) {
		unsigned slots = variant & 1 ? 8 : 1;
		struct tenant slow = {"slow", .run_ns = LONG_NS, .varies = variant & 2};
		struct tenant quick = {"quick", .run_ns = SHORT_NS, .varies = variant & 2};
		const struct tenant *a, *b;

		/* The jobs without a group count as a single group. */
		if (variant & 4)
			slow.group[0] = '\0';
		start((struct rp_queue_policy){0});
		a = add_tenant(slow, 20);
		b = add_tenant(quick, 20);
		add_workers(slots, 1, "any");
		expect_halves(a, b, slots);
		cluster_fini(c);
	}
}

static void test_a_group_with_one_waiting_job_gets_its_share(void **state)
{
	for (unsigned slots = 1; slots <= 8; slots += 7) {
		const struct tenant *slow, *quick;

		start((struct rp_queue_policy){0});
		add_workers(1, slots, "any");
		slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS, .varies = true}, 20);
		run_for(100 * SEC);
		quick = add_tenant(
			(struct tenant){"quick", .run_ns = SHORT_NS, .varies = true}, slots + 1);
		run_for(LONG_NS);
		expect_halves(slow, quick, slots);
		cluster_fini(c);
	}
}

static void test_a_new_group_of_long_jobs_does_not_take_every_slot(void **state)
{
	const struct tenant *slow;

	start((struct rp_queue_policy){0});
	add_workers(2, 4, "any");
	add_tenant((struct tenant){"quick", .run_ns = SHORT_NS}, 20);
	run_for(10 * SEC);
	slow = add_tenant((struct tenant){"slow", .run_ns = 100 * SEC}, 20);
	assert_in_range(percent_held(slow, 8, run_for(10 * SEC)), 35, 75);
	cluster_fini(c);
}

static void test_an_idle_group_saves_nothing(void **state)
{
	struct tenant *slow, *quick;

	start((struct rp_queue_policy){0});
	add_workers(1, 1, "any");
	slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS}, 5);
	quick = add_tenant((struct tenant){"quick", .run_ns = SHORT_NS, .has_stopped = true}, 5);
	run_for(300 * SEC);
	quick->has_stopped = false;
	for (unsigned i = 0; i < 5; i++)
		submit(quick);
	expect_halves(slow, quick, 1);
	cluster_fini(c);
}

static void test_time_that_nobody_waited_for_is_free(void **state)
{
	struct tenant *early;
	const struct tenant *late;

	start((struct rp_queue_policy){0});
	add_workers(1, 1, "any");
	early = add_tenant((struct tenant){"early", .run_ns = 300 * SEC, .has_stopped = true}, 1);
	run_for(300 * SEC - SHORT_NS);
	*early = (struct tenant){"early", .run_ns = SHORT_NS};
	late = add_tenant((struct tenant){"late", .run_ns = SHORT_NS}, 5);
	for (unsigned i = 0; i < 4; i++)
		submit(early);
	expect_halves(early, late, 1);
	cluster_fini(c);
}

static void test_shares_follow_a_change_of_the_run_times(void **state)
{
	struct tenant *a, *b;

	start((struct rp_queue_policy){0});
	a = add_tenant((struct tenant){"a", .run_ns = 10 * SEC, .varies = true}, 20);
	b = add_tenant((struct tenant){"b", .run_ns = 10 * SEC, .varies = true}, 20);
	add_workers(2, 4, "any");
	run_for(100 * SEC);
	a->run_ns = LONG_NS;
	b->run_ns = SHORT_NS;
	run_for(30 * SEC);
	expect_halves(a, b, 8);
	cluster_fini(c);
}

/* The group has no message between two jobs. */
static void test_a_group_keeps_its_debt_between_jobs(void **state)
{
	const struct tenant *slow, *quick;

	start((struct rp_queue_policy){0});
	add_workers(1, 1, "any");
	quick = add_tenant((struct tenant){"", .run_ns = SHORT_NS}, 5);
	slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS, .pause_ns = 1500 * MS}, 1);
	expect_halves(slow, quick, 1);
	cluster_fini(c);
}

static void test_a_group_below_its_share_hardly_waits(void **state)
{
	for (uint32_t limit = 0; limit <= 1; limit++) {
		const struct tenant *slow;

		start((struct rp_queue_policy){.group_limit = limit});
		add_workers(8, 1, "any");
		add_tenant((struct tenant){"", .run_ns = SHORT_NS, .varies = true}, 20);
		slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS}, limit ? 5 : 1);
		assert_in_range(percent_held(slow, 1, run_for(30 * SEC)), 95, 100);
		cluster_fini(c);
	}
}

static void test_groups_with_equal_run_times_alternate(void **state)
{
	start((struct rp_queue_policy){0});
	add_tenant((struct tenant){"a", .run_ns = SHORT_NS}, 5);
	add_tenant((struct tenant){"b", .run_ns = SHORT_NS}, 5);
	add_workers(1, 1, "any");
	run_for(30 * SEC);
	for (unsigned i = 1; i < started_count; i++)
		assert_ptr_not_equal(started[i]->tenant, started[i - 1]->tenant);
	cluster_fini(c);
}

/* The same two groups also keep a much faster kind of worker busy. */
static void test_each_kind_of_worker_is_shared_by_itself(void **state)
{
	const struct tenant *slow, *quick;

	start((struct rp_queue_policy){0});
	slow = add_tenant((struct tenant){"a", "gpu", .run_ns = LONG_NS}, 5);
	quick = add_tenant((struct tenant){"b", "gpu", .run_ns = SHORT_NS}, 5);
	add_tenant((struct tenant){"a", "cpu", .run_ns = 500 * MS, .varies = true}, 20);
	add_tenant((struct tenant){"b", "cpu", .run_ns = SEC, .varies = true}, 20);
	add_workers(1, 1, "gpu");
	add_workers(1, 8, "cpu");
	expect_halves(slow, quick, 1);
	cluster_fini(c);
}

static void test_workers_of_different_kinds_share_the_same_jobs(void **state)
{
	const struct tenant *slow, *quick;

	start((struct rp_queue_policy){0});
	slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS, .varies = true}, 20);
	quick = add_tenant((struct tenant){"quick", .run_ns = SHORT_NS, .varies = true}, 20);
	for (char name = 'a'; name < 'a' + 8; name++)
		add_workers(1, 1, (char[]){name, '\0'});
	expect_halves(slow, quick, 8);
	cluster_fini(c);
}

static void test_many_groups_get_equal_time(void **state)
{
	const unsigned count = 20, slots = 8;
	uint64_t from_ns;

	start((struct rp_queue_policy){0});
	for (unsigned i = 0; i < count; i++) {
		struct tenant t = {.run_ns = i == 0 ? SHORT_NS / 2 : i * SHORT_NS, .varies = true};

		snprintf(t.group, sizeof(t.group), "%u", i);
		add_tenant(t, 12);
	}
	add_workers(slots, 1, "any");
	from_ns = run_for(200 * SEC);
	/* Each group is owed 40 % of one slot. */
	for (unsigned i = 0; i < count; i++)
		assert_in_range(percent_held(&tenants[i], 1, from_ns), 37, 43);
	cluster_fini(c);
}

static void test_a_group_pays_for_the_handlers_of_its_cancelled_jobs(void **state)
{
	const struct tenant *slow;

	start((struct rp_queue_policy){0});
	add_workers(8, 1, "any");
	run_for(LATE_NS);
	for (uint16_t worker = 1; worker <= worker_count; worker++)
		report(worker, 0);
	add_tenant((struct tenant){"quick", .run_ns = 2 * SHORT_NS, .varies = true}, 20);
	slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS, .cancels = true}, 20);
	assert_in_range(percent_held(slow, 8, run_for(60 * SEC)), 25, 55);
	cluster_fini(c);
}

/* ---- Affinity ---- */

#define AFFINITY_SLOTS 32
#define AFFINITY_WAIT_NS (10 * SHORT_NS)

static const struct tenant keyed = {.run_ns = SHORT_NS, .varies = true, .key_count = KEYS_MAX};

static void test_affinity_holds_under_load(void **state)
{
	for (uint64_t wait_ns = 0; wait_ns <= AFFINITY_WAIT_NS; wait_ns += AFFINITY_WAIT_NS) {
		const struct tenant *t;

		start((struct rp_queue_policy){.affinity_wait_ns = wait_ns});
		t = add_tenant(keyed, 200 + AFFINITY_SLOTS);
		add_workers(8, 4, "any");
		assert_int_equal(percent_held(t, AFFINITY_SLOTS, run_for(10 * SEC)), 100);
		assert_in_range(percent_hits(), wait_ns ? 85 : 0, wait_ns ? 100 : 25);
		assert_true(longest_overtaking_ns() <= wait_ns);
		cluster_fini(c);
	}
}

/* The backlog takes three times affinity_wait_ms to run. */
static void test_affinity_holds_in_a_deep_backlog(void **state)
{
	start((struct rp_queue_policy){.affinity_wait_ns = AFFINITY_WAIT_NS});
	add_tenant(keyed, 30 * AFFINITY_SLOTS);
	add_workers(8, 4, "any");
	run_for(5 * SEC);
	assert_in_range(percent_hits(), 80, 100);
	cluster_fini(c);
}

/* The jobs have waited far longer than affinity_wait_ms before the first is overtaken. */
static void test_a_job_is_overtaken_for_a_limited_time(void **state)
{
	struct tenant two_keys = {.run_ns = SHORT_NS, .key_count = 2};

	start((struct rp_queue_policy){.affinity_wait_ns = AFFINITY_WAIT_NS});
	add_tenant(two_keys, 100);
	run_for(10 * SEC);
	add_workers(1, 1, "any");
	run_for(10 * SEC);
	assert_in_range(longest_overtaking_ns(), AFFINITY_WAIT_NS / 2, AFFINITY_WAIT_NS);
	cluster_fini(c);
}

static void test_affinity_keeps_the_order_of_limited_groups(void **state)
{
	for (uint32_t limit = 1; limit <= 2; limit++) {
		start((struct rp_queue_policy){
			.affinity_wait_ns = AFFINITY_WAIT_NS, .group_limit = limit});
		/* Most groups are conversations with one key. The others have five keys. */
		for (unsigned i = 0; i < TENANTS_MAX - 4; i++) {
			struct tenant t = keyed;

			snprintf(t.group, sizeof(t.group), "%u", i);
			t.first_key = i;
			t.key_count = i % 16 == 0 ? 5 : 1;
			add_tenant(t, 3);
		}
		add_workers(8, 4, "any");
		run_for(10 * SEC);
		assert_int_equal(longest_overtaking_ns(), 0);
		assert_in_range(percent_hits(), 70, 100);
		cluster_fini(c);
	}
}

static void test_affinity_does_not_cross_priorities(void **state)
{
	struct tenant urgent = {.priority = 1, .run_ns = SHORT_NS};
	const struct tenant *low;

	start((struct rp_queue_policy){.affinity_wait_ns = AFFINITY_WAIT_NS});
	add_workers(1, 1, "any");
	low = add_tenant((struct tenant){"low", .run_ns = SHORT_NS, .key_count = 1}, 5);
	add_tenant(urgent, 5);
	run_for(SHORT_NS);
	assert_int_equal(percent_held(low, 1, run_for(10 * SEC)), 0);
	cluster_fini(c);
}

/* Each job of the first group is a hit, and the other group has no keys. */
static void test_affinity_does_not_defeat_fair_sharing(void **state)
{
	const struct tenant *slow, *quick;

	start((struct rp_queue_policy){.affinity_wait_ns = AFFINITY_WAIT_NS});
	slow = add_tenant((struct tenant){"slow", .run_ns = LONG_NS, .key_count = 20}, 100);
	quick = add_tenant((struct tenant){"quick", .run_ns = SHORT_NS}, 20);
	add_workers(2, 4, "any");
	expect_halves(slow, quick, 8);
	cluster_fini(c);
}

/* ---- Resubmitted jobs ---- */

static void expect_starts(const unsigned *indexes, unsigned count)
{
	assert_int_equal(started_count, count);
	for (unsigned i = 0; i < count; i++)
		assert_int_equal(started[i] - jobs, indexes[i]);
}

/* The needs put the jobs on two lists. */
static void test_resubmitted_jobs_precede_their_group_in_their_own_order(void **state)
{
	for (unsigned variant = 0; variant < 4; variant++) {
		struct tenant t = {"a", .run_ns = SHORT_NS, .has_stopped = true};

		if (variant & 1)
			t.group[0] = '\0';
		start((struct rp_queue_policy){.group_limit = variant & 2 ? 1 : 0});
		add_tenant(t, 3);
		t.resubmits = true;
		add_tenant(t, 1);
		t.need = "gpu";
		add_tenant(t, 2);
		t.need = NULL;
		add_tenant(t, 1);
		add_workers(1, 1, "gpu");
		run_for(SEC);
		expect_starts((const unsigned[]){3, 4, 5, 6, 0, 1, 2}, 7);
		cluster_fini(c);
	}
}

static void test_a_resubmitted_job_waits_for_a_higher_priority(void **state)
{
	struct tenant t = {.run_ns = SHORT_NS, .has_stopped = true};

	start((struct rp_queue_policy){0});
	add_tenant(t, 1);
	t.resubmits = true;
	add_tenant(t, 1);
	add_tenant((struct tenant){.priority = 1, .run_ns = SHORT_NS, .has_stopped = true}, 2);
	add_workers(1, 1, "any");
	run_for(SEC);
	expect_starts((const unsigned[]){2, 3, 1, 0}, 4);
	cluster_fini(c);
}

static void test_a_resubmitted_job_goes_only_to_a_capable_worker(void **state)
{
	struct tenant t = {.run_ns = SHORT_NS, .has_stopped = true};

	start((struct rp_queue_policy){0});
	add_tenant(t, 2);
	t.resubmits = true;
	t.need = "gpu";
	add_tenant(t, 1);
	add_workers(1, 1, "cpu");
	run_for(SEC);
	expect_starts((const unsigned[]){0, 1}, 2);
	cluster_fini(c);
}

static void test_a_group_gains_nothing_by_resubmitting(void **state)
{
	const struct tenant *plain, *eager;

	start((struct rp_queue_policy){0});
	plain = add_tenant((struct tenant){"plain", .run_ns = SHORT_NS}, 20);
	eager = add_tenant((struct tenant){"eager", .run_ns = LONG_NS, .resubmits = true}, 20);
	add_workers(2, 4, "any");
	expect_halves(plain, eager, 8);
	cluster_fini(c);
}

/* ---- Memory ---- */

static void test_a_drained_queue_frees_its_accounts_and_its_index(void **state)
{
	uint64_t idle_bytes;

	start((struct rp_queue_policy){.affinity_wait_ns = AFFINITY_WAIT_NS});
	idle_bytes = cluster_totals(c, 0).memory_bytes;
	for (unsigned i = 0; i < TENANTS_MAX; i++) {
		struct tenant t = keyed;

		snprintf(t.group, sizeof(t.group), "%u", i);
		t.has_stopped = true;
		add_tenant(t, 5);
	}
	add_workers(2, 4, "any");
	run_for(20 * SEC);
	assert_int_equal(started_count, job_count);
	for (uint16_t worker = 1; worker <= worker_count; worker++)
		cluster_unsubscribe(c, 0, "q", worker, RP_QUEUE_CLOSE_LEFT);
	run_for(5 * SEC);
	assert_true(cluster_totals(c, 0).memory_bytes < idle_bytes + 32768);
	cluster_fini(c);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_groups_get_equal_time),
		cmocka_unit_test(test_a_group_with_one_waiting_job_gets_its_share),
		cmocka_unit_test(test_a_new_group_of_long_jobs_does_not_take_every_slot),
		cmocka_unit_test(test_an_idle_group_saves_nothing),
		cmocka_unit_test(test_time_that_nobody_waited_for_is_free),
		cmocka_unit_test(test_shares_follow_a_change_of_the_run_times),
		cmocka_unit_test(test_a_group_keeps_its_debt_between_jobs),
		cmocka_unit_test(test_a_group_below_its_share_hardly_waits),
		cmocka_unit_test(test_groups_with_equal_run_times_alternate),
		cmocka_unit_test(test_each_kind_of_worker_is_shared_by_itself),
		cmocka_unit_test(test_workers_of_different_kinds_share_the_same_jobs),
		cmocka_unit_test(test_many_groups_get_equal_time),
		cmocka_unit_test(test_a_group_pays_for_the_handlers_of_its_cancelled_jobs),
		cmocka_unit_test(test_affinity_holds_under_load),
		cmocka_unit_test(test_affinity_holds_in_a_deep_backlog),
		cmocka_unit_test(test_a_job_is_overtaken_for_a_limited_time),
		cmocka_unit_test(test_affinity_keeps_the_order_of_limited_groups),
		cmocka_unit_test(test_affinity_does_not_cross_priorities),
		cmocka_unit_test(test_affinity_does_not_defeat_fair_sharing),
		cmocka_unit_test(test_resubmitted_jobs_precede_their_group_in_their_own_order),
		cmocka_unit_test(test_a_resubmitted_job_waits_for_a_higher_priority),
		cmocka_unit_test(test_a_resubmitted_job_goes_only_to_a_capable_worker),
		cmocka_unit_test(test_a_group_gains_nothing_by_resubmitting),
		cmocka_unit_test(test_a_drained_queue_frees_its_accounts_and_its_index),
	};

	if (argc > 1)
		cmocka_set_test_filter(argv[1]);
	rp_log_set_level(RP_LOG_ERROR);
	return cmocka_run_group_tests(tests, NULL, NULL);
}
