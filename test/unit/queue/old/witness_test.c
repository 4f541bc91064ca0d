/* SPDX-License-Identifier: Apache-2.0 */

/* A request ends once at its requester, though the dispatcher of its reply queue dies. */

#include "queue_priv.h"
#include "requests.h"

static const struct ask_options two_seconds = {.left_us = 2000000};

static void dies(struct cluster *c, unsigned node)
{
	cluster_kill(c, node);
	cluster_state(c, node, RP_NODE_GONE);
}

static void goes_on_at(struct world *w, unsigned node)
{
	w->requester = open_consumer(w->c, node, REPLY, 250, w->requester->open_revision + 1, NULL);
	cluster_run(w->c, 8 * SEC);
}

static uint32_t sessions_at(const struct world *w, unsigned node)
{
	return w->c->nodes[node].qs->sessions.used;
}

/* Requester, worker and both queues are at node 0. */
static struct world all_at_0(unsigned nodes, struct held_job *job)
{
	struct world w = world_new(nodes, NULL);

	w.c->step_ns = MS;
	open_consumer(w.c, 0, Q, 1, 0, NULL);
	settle(w.c);
	*job = *job_of(w.c, 0, asked(&w, "r", 1, &two_seconds)->request);
	return w;
}

static void test_all_dies_with_one_node(void **state)
{
	for (unsigned next = 1; next <= 2; next++) {
		struct held_job job;
		struct world w = all_at_0(3, &job);

		dies(w.c, 0);
		goes_on_at(&w, next);
		got(&w, 1, failed(RP_QUEUE_DEATH_DEADLINE));
		over(&w);
	}
}

static void test_answered_before(void **state)
{
	struct held_job job;
	struct world w = all_at_0(3, &job);

	last_output(w.c, 0, &job, 9);
	settle(w.c);
	got(&w, 1, 9);
	assert_int_equal(totals_of(w.c, 0).replica_updates, 2);
	dies(w.c, 0);
	goes_on_at(&w, 1);
	got(&w, 0, 0);
	over(&w);
}

static void test_answer_lay_there_unread(void **state)
{
	struct held_job job;
	struct world w = all_at_0(2, &job);

	w.requester->blocked = true;
	last_output(w.c, 0, &job, 9);
	settle(w.c);
	dies(w.c, 0);
	goes_on_at(&w, 1);
	got(&w, 1, failed(RP_QUEUE_DEATH_DEADLINE));
	over(&w);
}

static void test_witness_dies_first(void **state)
{
	struct held_job job;
	struct world w = all_at_0(3, &job);
	unsigned witness = sessions_at(&w, 1) ? 1 : 2;

	dies(w.c, witness);
	settle(w.c);
	dies(w.c, 0);
	goes_on_at(&w, 3 - witness);
	got(&w, 1, failed(RP_QUEUE_DEATH_DEADLINE));
	over(&w);
}

/* It dispatches the reply queue on its side, beyond the request's time. */
static void test_witness_behind_a_cut(void **state)
{
	struct held_job job;
	struct world w = all_at_0(2, &job);

	cluster_cut(w.c, 0, 1);
	rp_queue_set_node(w.c->nodes[1].qs, w.c->nodes[0].id, RP_NODE_GONE, w.c->now_ns);
	last_output(w.c, 0, &job, 9);
	cluster_run(w.c, 100 * MS);
	open_consumer(w.c, 1, REPLY, 251, 0, ";match=other");
	cluster_run(w.c, 8 * SEC);
	assert_true(info_of(w.c, 1, REPLY).dispatching);
	cluster_join(w.c, 0, 1);
	cluster_state(w.c, 0, RP_NODE_ONLINE);
	cluster_run(w.c, 8 * SEC);
	got(&w, 1, 9);
	over(&w);
}

/* Its dispatcher dies before it hears that the end was shown. */
static void test_host_knows_what_it_showed(void **state)
{
	struct world w = {.c = cluster_new(3, 1, NULL)};
	struct ask *a;

	open_consumer(w.c, 2, REPLY, 251, 0, ";match=other");
	settle(w.c);
	w.requester = open_consumer(w.c, 0, REPLY, 250, 0, NULL);
	open_consumer(w.c, 1, Q, 1, 0, NULL);
	a = asked(&w, "r", 1, &two_seconds);
	last_output(w.c, 1, job_of(w.c, 1, a->request), 9);
	for (unsigned i = 0; i < 10000 && w.requester->event_count == 0; i++)
		cluster_run(w.c, w.c->step_ns);
	assert_int_equal(info_of(w.c, 2, REPLY).depth, 1);
	dies(w.c, 2);
	cluster_run(w.c, 8 * SEC);
	got(&w, 1, 9);
	over(&w);
}

static void test_tail_is_used_again(void **state)
{
	struct held_job job;
	struct world w = all_at_0(3, &job);

	last_output(w.c, 0, &job, 9);
	settle(w.c);
	assert_int_equal(asked(&w, "r", 2, &two_seconds)->status, RP_Q_OK);
	dies(w.c, 0);
	goes_on_at(&w, 1);
	got(&w, 1, failed(RP_QUEUE_DEATH_DEADLINE));
	over(&w);
}

static void test_nobody_comes_back(void **state)
{
	struct held_job job;
	struct world w = all_at_0(2, &job);

	dies(w.c, 0);
	assert_int_equal(sessions_at(&w, 1), 1);
	cluster_run(w.c, 40 * SEC);
	assert_int_equal(sessions_at(&w, 1), 0);
	over(&w);
}

/* A requester with its worker at node 0, which dies after so many steps. */
static struct ask *dies_after(struct world *w, unsigned steps)
{
	bool answered = false;
	struct ask *a;

	*w = world_new(3, NULL);
	open_consumer(w->c, 0, Q, 1, 0, NULL);
	settle(w->c);
	a = ask(w->c, 0, Q, "r", 1, REPLY, &two_seconds);
	for (unsigned i = 0; i < steps; i++) {
		if (!answered && (answered = job_of(w->c, 0, a->request)))
			last_output(w->c, 0, job_of(w->c, 0, a->request), 9);
		cluster_run(w->c, w->c->step_ns);
	}
	dies(w->c, 0);
	w->c->step_ns = MS;
	return a;
}

static void test_dies_at_any_moment(void **state)
{
	unsigned answers = 0, errors = 0;

	for (unsigned i = 0; i < 120; i++) {
		struct world w;
		const struct ask *a = dies_after(&w, i / 2);
		unsigned had = w.requester->event_count;

		if (had > 0)
			w.requester->open_revision = w.requester->events[0].revision;
		goes_on_at(&w, 1 + i % 2);
		if (a->done)
			got(&w, 1 - had, failed(RP_QUEUE_DEATH_DEADLINE));
		answers += had;
		errors += a->done && !had;
		over(&w);
	}
	assert_true(answers > 20 && errors > 0);
}

/* It may be of a watch that the witness has not heard of. */
static void test_a_higher_revision_proves_nothing(void **state)
{
	struct held_job job;
	struct world w = all_at_0(2, &job);

	w.requester->mute = true;
	last_output(w.c, 0, &job, 9);
	settle(w.c);
	assert_int_equal(w.c->nodes[1].qs->ledger_entries.used, 1);
	dies(w.c, 0);
	w.requester->open_revision += 1000000000;
	goes_on_at(&w, 1);
	got(&w, 1, failed(RP_QUEUE_DEATH_DEADLINE));
	cluster_run(w.c, 60 * SEC);
	assert_int_equal(w.c->nodes[1].qs->ledgers_slab.used, 0);
	over(&w);
}

static void test_a_silent_witness_delays_once(void **state)
{
	struct held_job job;
	struct world w = all_at_0(2, &job);

	cluster_silence(w.c, 0, 1, true);
	output(w.c, 0, REPLY, &job, 1);
	cluster_run(w.c, 90 * MS);
	got(&w, 0, 0);
	cluster_run(w.c, 20 * MS);
	got(&w, 1, 1);
	last_output(w.c, 0, &job, 9);
	cluster_run(w.c, 10 * MS);
	got(&w, 2, 9);
	assert_int_equal(totals_of(w.c, 0).replica_timeouts, 2);
	over(&w);
}

/* Its client is a worker on the same watch: revisions grow all the same. */
static void test_a_cancel_overtakes(void **state)
{
	struct held_job job;
	struct world w = all_at_0(2, &job);

	ask(w.c, 0, REPLY, "other", 17, "elsewhere", NULL);
	settle(w.c);
	cluster_silence(w.c, 0, 1, true);
	last_output(w.c, 0, &job, 9);
	cluster_run(w.c, 10 * MS);
	cancel(w.c, 0, REPLY, "other");
	cluster_run(w.c, 200 * MS);
	got(&w, 3, 9);
	assert_true(w.requester->events[1].deleted);
	assert_true(w.requester->events[1].revision < w.requester->events[2].revision);
	over(&w);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_all_dies_with_one_node),
		cmocka_unit_test(test_answered_before),
		cmocka_unit_test(test_answer_lay_there_unread),
		cmocka_unit_test(test_witness_dies_first),
		cmocka_unit_test(test_witness_behind_a_cut),
		cmocka_unit_test(test_host_knows_what_it_showed),
		cmocka_unit_test(test_tail_is_used_again),
		cmocka_unit_test(test_nobody_comes_back),
		cmocka_unit_test(test_dies_at_any_moment),
		cmocka_unit_test(test_a_higher_revision_proves_nothing),
		cmocka_unit_test(test_a_silent_witness_delays_once),
		cmocka_unit_test(test_a_cancel_overtakes),
	};

	return cmocka_run_group_tests(tests, cluster_group_setup, NULL);
}
