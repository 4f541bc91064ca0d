/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Random runs of process requests: `queue_process_sim_test [first seed [how many]]`. Requesters ask
 * and cancel, workers come, go, answer, reject and die, queues move. By the bits of the seed: nodes
 * without a requester die (1), requesters go on at other nodes in the middle of their answers (2),
 * and the nodes where they are die and start anew (4). What must hold:
 *
 *   - no request runs twice at the same time: a second worker has it only when the first has left,
 *     has rejected it, or was fenced
 *   - each request that was taken ends exactly once at its requester, with an answer or one error;
 *     one that was refused brings nothing
 *   - outputs come in order, and none behind the end
 *   - a worker whose last output was taken has answered; one whose was not has not
 *
 * That holds whichever node dies, the one that the requester is connected to as well.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "requests.h"

#define ASKS 160
#define NODES 4
#define WORKERS 5
/* Of a request that nobody tells of: its time, the guard of its reply queue, and some steps. */
#define GUARD (3 * SEC)
/* Nodes die one by one: in so long what one knew is known at two again. */
#define BETWEEN_DEATHS (20 * MS)

static uint64_t seed_first = 1, seed_count = 20;

/* Over all runs: nodes that died, and those of them that dispatched the requests; nodes of
 * requesters that died; requesters that went elsewhere, and with something on its way to them;
 * requests. */
static unsigned deaths, dispatcher_deaths, falls, roams, roams_amid, taken;

struct run_ask {
	struct ask *a;
	unsigned requester;
	unsigned outputs; /**< put, and taken */
	unsigned seen, ends;
	uint64_t end;
	bool exposed;  /**< its answer may have lain in a node that died */
	bool answered; /**< a last output was taken */
	int holder;    /**< client that has it, as far as its requester could know; -1 */
};

struct put_output {
	unsigned token, ask;
	uint64_t value;
	bool last;
};

struct worker {
	struct client *client;
	unsigned uuid, seen;
};

struct run {
	struct cluster *c;
	struct rp_rand rand;
	struct run_ask asks[ASKS];
	unsigned ask_count;
	struct client *requesters[2];
	unsigned requester_seen[2];
	struct worker workers[WORKERS];
	struct put_output outputs[4096];
	unsigned output_count, uuids;
	bool killed, dies, roams, falls;
	int fallen; /**< node of a requester that is dead; -1 */
	uint64_t fallen_until_ns, spared_until_ns;
	unsigned gpu_percent; /**< of workers that have what some requests need */
};

static const char *const replies[] = {"reply-0", "reply-1"};

static uint32_t below(struct run *r, uint32_t n)
{
	return (uint32_t)rp_rand_below(&r->rand, n);
}

static bool chance(struct run *r, uint32_t percent)
{
	return below(r, 100) < percent;
}

/* Values say whose they are: ask * 1000 + which output, in multiples that carry no long filler. */
static uint64_t value_of(unsigned ask, unsigned which)
{
	return ((uint64_t)ask * 1000 + which) * 8 + 1;
}

static unsigned ask_of(uint64_t value)
{
	return (unsigned)((value - 1) / 8 / 1000);
}

static unsigned which_of(uint64_t value)
{
	return (unsigned)((value - 1) / 8 % 1000);
}

/* A node that lives, not `other` if there is a choice. */
static unsigned living(struct run *r, unsigned other)
{
	unsigned node = below(r, NODES);

	for (unsigned i = 0; i < NODES; i++, node = (node + 1) % NODES) {
		if (!r->c->nodes[node].dead && node != other)
			return node;
	}
	return other;
}

static void random_ask(struct run *r)
{
	unsigned i = r->ask_count, q = below(r, 2);
	struct ask_options o = {
		.left_us = 20000 + below(r, r->gpu_percent < 50 ? 5000 : 3000) * 1000};
	char tail[16];

	if (i == ASKS || !r->requesters[q]->open)
		return;
	if (chance(r, 30))
		o.need = "gpu";
	if (chance(r, 20)) {
		o.priority = (uint8_t)below(r, 10);
		o.flags = RP_PROCESS_PRIORITY;
	}
	snprintf(tail, sizeof(tail), "r%u", i);
	r->asks[i].requester = q;
	r->asks[i].holder = -1;
	/* At its requester's node. */
	r->asks[i].a = ask(r->c, r->requesters[q]->node, Q, tail, value_of(i, 0), replies[q], &o);
	r->ask_count++;
}

static void random_worker(struct run *r)
{
	struct worker *w = &r->workers[below(r, WORKERS)];
	/* Where nodes die the workers are mostly where that may be. */
	unsigned node = r->dies && chance(r, 80) ? 2 + below(r, 2) : below(r, NODES);

	if (w->client && (!w->client->open || w->client->ended)) {
		w->client = NULL;
	} else if (w->client) {
		close_consumer(r->c, w->client,
			chance(r, 70) ? RP_QUEUE_CLOSE_ENDED : RP_QUEUE_CLOSE_LEFT);
		w->client = NULL;
	} else if (!r->c->nodes[node].dead) {
		w->uuid = ++r->uuids % 200;
		w->seen = 0;
		w->client = open_consumer(r->c, node, Q, w->uuid, 0,
			chance(r, r->gpu_percent) ? ";cap=gpu,cpu" : NULL);
	}
}

static struct held_job *held_by(struct run *r, const struct worker *w, unsigned i)
{
	struct held_job *j = job_of(r->c, w->client->node, r->asks[i].a->request);

	return j && memcmp(j->uuid, w->client->uuid, RP_UUID_BYTES) == 0 ? j : NULL;
}

static void put_one(struct run *r, struct worker *w, unsigned i, bool last)
{
	struct held_job *j = held_by(r, w, i);
	struct put_output *o = &r->outputs[r->output_count];

	if (!j || r->output_count == RP_ARRAY_SIZE(r->outputs) || r->asks[i].outputs > 900)
		return;
	o->ask = i;
	o->last = last;
	o->value = value_of(i, ++r->asks[i].outputs);
	o->token = last ? last_output(r->c, w->client->node, j, o->value)
			: output(r->c, w->client->node, replies[r->asks[i].requester], j, o->value);
	r->output_count++;
}

/* The one before has gone, was told, or is out of reach, when another one is shown the request. */
static void look_at_job(struct run *r, struct worker *w, const struct event *e)
{
	struct run_ask *x;
	int me = (int)(w->client - r->c->clients);

	if (e->deleted) {
		for (unsigned i = 0; i < r->ask_count; i++) {
			if (r->asks[i].holder == me && strcmp(r->asks[i].a->tail, e->tail) == 0)
				r->asks[i].holder = -1;
		}
		return;
	}
	x = &r->asks[ask_of(e->value)];
	if (x->holder >= 0 && x->holder != me) {
		const struct client *before = &r->c->clients[x->holder];

		if (before->open && !before->ended && !r->c->nodes[before->node].dead)
			fail_msg("request %u runs at two workers", (unsigned)(x - r->asks));
	}
	x->holder = me;
}

static void work(struct run *r, struct worker *w)
{
	if (!w->client || !w->client->open || w->client->ended)
		return;
	while (w->seen < w->client->event_count)
		look_at_job(r, w, &w->client->events[w->seen++]);
	for (unsigned i = 0; i < r->ask_count; i++) {
		if (r->asks[i].holder != (int)(w->client - r->c->clients) || !chance(r, 6))
			continue;
		if (chance(r, 55)) {
			put_one(r, w, i, false);
		} else if (chance(r, 60)) {
			put_one(r, w, i, true);
			r->asks[i].holder = -1;
		} else if (chance(r, 50)) {
			struct held_job *j = held_by(r, w, i);

			if (j)
				reject(r->c, w->client->node, Q, w->uuid, j->idx);
			r->asks[i].holder = -1;
		}
	}
}

static void look_at_answer(struct run *r, const struct event *e)
{
	struct run_ask *x = NULL;

	assert_false(e->deleted);
	for (unsigned i = 0; i < r->ask_count; i++) {
		if (strcmp(r->asks[i].a->tail, e->tail) == 0)
			x = &r->asks[i];
	}
	assert_non_null(x);
	if (x->ends > 0)
		fail_msg("request %s: an event behind its end", e->tail);
	if (e->process.kind == RP_PROCESS_END) {
		x->ends++;
		x->end = e->value;
	}
	if (e->value >= FAILED_BASE)
		return;
	/* In order, each once. */
	assert_ptr_equal(x, &r->asks[ask_of(e->value)]);
	if (which_of(e->value) <= x->seen)
		fail_msg("request %s: output %u behind %u, at %llu ms", e->tail, which_of(e->value),
			x->seen, (unsigned long long)(e->at_ns / MS));
	x->seen = which_of(e->value);
}

/* It goes on at that node, behind what it has. */
static void requester_at(struct run *r, unsigned q, unsigned node)
{
	struct client *old = r->requesters[q];
	uint64_t revision = old->event_count > 0 ? old->events[old->event_count - 1].revision
						 : old->open_revision;

	while (r->requester_seen[q] < old->event_count)
		look_at_answer(r, &old->events[r->requester_seen[q]++]);
	if (old->open)
		close_consumer(r->c, old, RP_QUEUE_CLOSE_ENDED);
	r->requesters[q] = open_consumer(r->c, node, replies[q], 250 + q, revision + 1, NULL);
	r->requester_seen[q] = 0;
}

/* What its dispatcher believes to be on its way to it. */
static bool has_more_to_come(struct run *r, unsigned q)
{
	for (unsigned i = 0; i < NODES; i++) {
		if (!r->c->nodes[i].dead && info_of(r->c, i, replies[q]).in_flight > 0)
			return true;
	}
	return false;
}

static void random_roam(struct run *r)
{
	unsigned q = below(r, 2), node = living(r, r->requesters[q]->node);

	if (!r->requesters[q]->open)
		return;
	roams++;
	roams_amid += has_more_to_come(r, q);
	requester_at(r, q, node);
}

static void look(struct run *r)
{
	for (unsigned q = 0; q < 2; q++) {
		while (r->requester_seen[q] < r->requesters[q]->event_count)
			look_at_answer(r, &r->requesters[q]->events[r->requester_seen[q]++]);
		/* Sent away, or its node has died. */
		if (!r->requesters[q]->open)
			requester_at(r, q, living(r, r->requesters[q]->node));
	}
	for (unsigned i = 0; i < WORKERS; i++)
		work(r, &r->workers[i]);
}

static void node_dies(struct run *r, unsigned node)
{
	for (unsigned q = 0; q < 2; q++) {
		struct client *cl = r->requesters[q];

		while (r->requester_seen[q] < cl->event_count)
			look_at_answer(r, &cl->events[r->requester_seen[q]++]);
	}
	for (unsigned i = 0; i < r->ask_count; i++) {
		struct run_ask *x = &r->asks[i];
		struct rp_queue_info there = info_of(r->c, node, replies[x->requester]);

		x->exposed |= x->ends == 0 && there.depth + there.forwards > 0;
	}
	print_message("%llu ms: node %u dies\n", (unsigned long long)(r->c->now_ns / MS), node);
	r->spared_until_ns = r->c->now_ns + BETWEEN_DEATHS;
	cluster_kill(r->c, node);
	cluster_state(r->c, node, RP_NODE_GONE);
}

/* Not a requester's: what is asked of it is asked elsewhere. */
static void random_death(struct run *r)
{
	unsigned node = 2 + below(r, NODES - 2);

	if (r->killed || r->c->nodes[2].dead || r->c->nodes[3].dead ||
		r->c->now_ns < r->spared_until_ns)
		return;
	/* The worst of them, where there is a choice: who dispatches the requests. */
	if (!r->c->nodes[5 - node].dead && info_of(r->c, 5 - node, Q).dispatching)
		node = 5 - node;
	r->killed = true;
	deaths++;
	dispatcher_deaths += info_of(r->c, node, Q).dispatching;
	node_dies(r, node);
}

/* A requester's node, with whatever is there; it starts anew a while later. */
static void random_fall(struct run *r)
{
	unsigned node = r->requesters[below(r, 2)]->node;

	if (r->fallen >= 0 || r->c->nodes[node].dead || r->c->now_ns < r->spared_until_ns)
		return;
	falls++;
	r->killed |= info_of(r->c, node, Q).dispatching;
	r->fallen = (int)node;
	r->fallen_until_ns = r->c->now_ns + (20 + below(r, 400)) * MS;
	node_dies(r, node);
}

static void rise(struct run *r)
{
	if (r->fallen < 0 || r->c->now_ns < r->fallen_until_ns)
		return;
	cluster_restart(r->c, (unsigned)r->fallen);
	r->fallen = -1;
}

/* Where nodes die the requesters' stay, with what is known of the answers. */
static void random_move(struct run *r, bool dies)
{
	unsigned node = dies ? 2 + below(r, NODES - 2) : below(r, NODES);

	if (r->c->nodes[node].dead)
		return;
	/* Whoever dispatches gives it away, and takes work again. */
	rp_queue_drain(r->c->nodes[node].qs, true, r->c->now_ns);
	cluster_run(r->c, 5 * MS);
	rp_queue_drain(r->c->nodes[node].qs, false, r->c->now_ns);
}

static void finish(struct run *r)
{
	r->fallen_until_ns = 0;
	rise(r);
	for (unsigned i = 0; i < WORKERS; i++) {
		struct client *cl = r->workers[i].client;

		if (cl && cl->open && !cl->ended)
			close_consumer(r->c, cl, RP_QUEUE_CLOSE_ENDED);
		r->workers[i].client = NULL;
	}
	r->c->step_ns = MS;
	cluster_run(r->c, 5200 * MS + GUARD + 2 * SEC);
	look(r);
	cluster_audit(r->c);
}

static void judge(struct run *r)
{
	for (unsigned i = 0; i < r->ask_count; i++) {
		const struct run_ask *x = &r->asks[i];
		const struct node *n = &r->c->nodes[x->a->node];

		/* Its client never heard of it: the node that it was put at has died. */
		if (!x->a->done && !n->dead && n->boot == x->a->boot)
			fail_msg("request %u: its put was not answered", i);
		if (!x->a->done)
			continue;
		taken += x->a->status == RP_Q_OK;
		if (x->a->status == RP_Q_OK && x->ends != 1)
			fail_msg("request %s of %s: %u ends", x->a->tail, x->a->reply, x->ends);
		if (x->a->status != RP_Q_OK && x->a->status != RP_Q_UNREACHABLE && x->ends > 0)
			fail_msg("request %u: refused with %s, and an end", i,
				rp_qstatus_name(x->a->status));
	}
	for (unsigned k = 0; k < r->output_count; k++) {
		const struct put_output *o = &r->outputs[k];
		const struct answer *a = answer_of(r->c, o->token);
		const struct run_ask *x = &r->asks[o->ask];

		/* The node that it was put at, or the one that took it, may have died with it. */
		if (!o->last || !a->done)
			continue;
		if (a->status == RP_Q_OK && a->deleted && x->end != o->value && !r->killed &&
			!x->exposed)
			fail_msg("request %u: its last output was taken, and %#llx came", o->ask,
				(unsigned long long)x->end);
		if (a->status == RP_Q_OK && !a->deleted)
			assert_true(x->end != o->value || r->killed);
	}
	for (unsigned i = 0; i < NODES; i++) {
		if (r->c->nodes[i].dead)
			continue;
		assert_int_equal(info_of(r->c, i, Q).depth, 0);
		assert_int_equal(r->c->nodes[i].job_count, 0);
	}
}

/* Over all runs; a node that died takes its own along. */
static struct rp_queue_counters sum;

static void add_up(struct run *r)
{
	for (unsigned i = 0; i < NODES; i++) {
		struct rp_queue_counters k;

		if (r->c->nodes[i].dead)
			continue;
		k = totals_of(r->c, i);
		for (unsigned n = 0; n < RP_QUEUE_COUNTER_COUNT; n++)
			((uint64_t *)&sum)[n] += ((const uint64_t *)&k)[n];
	}
}

static void everything_happened(void **state)
{
	static const enum rp_queue_counter expected[] = {RP_QUEUE_COUNTER_jobs_completed,
		RP_QUEUE_COUNTER_jobs_timed_out, RP_QUEUE_COUNTER_jobs_cancelled,
		RP_QUEUE_COUNTER_jobs_no_consumer, RP_QUEUE_COUNTER_jobs_worker_lost,
		RP_QUEUE_COUNTER_rejected, RP_QUEUE_COUNTER_rejects,
		RP_QUEUE_COUNTER_response_chunks, RP_QUEUE_COUNTER_reply_streams,
		RP_QUEUE_COUNTER_reply_streams_expired, RP_QUEUE_COUNTER_reconnect_queries,
		RP_QUEUE_COUNTER_redeliveries, RP_QUEUE_COUNTER_transferred,
		RP_QUEUE_COUNTER_puts_forwarded};

	print_message("%u requests; %u nodes died, %u of them dispatched; %u of requesters; "
		      "%u requesters moved, %u amid their answers\n",
		taken, deaths, dispatcher_deaths, falls, roams, roams_amid);
	if (seed_count < 20)
		return;
	assert_true(deaths && dispatcher_deaths && falls && roams && roams_amid);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(expected); i++) {
		uint64_t n = ((const uint64_t *)&sum)[expected[i]];

		print_message(
			"%s %llu\n", rp_queue_counter_name(expected[i]), (unsigned long long)n);
		if (n == 0)
			fail_msg("%s: never", rp_queue_counter_name(expected[i]));
	}
}

static void one(uint64_t seed)
{
	struct run *r = calloc(1, sizeof(*r));
	bool dies = seed % 2;

	assert_non_null(r);
	print_message("seed %llu\n", (unsigned long long)seed);
	r->c = cluster_new(NODES, seed, NULL);
	r->rand.state = seed * 7919 + 1;
	r->c->delay_max_ns = 2 * MS;
	r->dies = dies;
	r->roams = seed & 2;
	r->falls = seed & 4;
	r->fallen = -1;
	r->gpu_percent = seed % 3 == 0 ? 7 : 60;
	for (unsigned q = 0; q < 2; q++)
		r->requesters[q] = open_consumer(r->c, q, replies[q], 250 + q, 0, NULL);
	cluster_run(r->c, 20 * MS);
	for (unsigned i = 0; i < 1500; i++) {
		if (chance(r, 12))
			random_ask(r);
		if (chance(r, 4))
			random_worker(r);
		if (chance(r, 3) && r->ask_count > 0)
			cancel(r->c, living(r, NODES), Q, r->asks[below(r, r->ask_count)].a->tail);
		if (chance(r, 1) && chance(r, 30))
			random_move(r, dies);
		if (dies && i > 300 && chance(r, 4))
			random_death(r);
		if (r->roams && chance(r, 2))
			random_roam(r);
		if (r->falls && i > 200 && chance(r, 1) && chance(r, 40))
			random_fall(r);
		rise(r);
		cluster_run(r->c, MS);
		look(r);
		if (i % 64 == 0)
			cluster_audit(r->c);
	}
	finish(r);
	judge(r);
	add_up(r);
	cluster_free(r->c);
	free(r);
}

static void random_runs(void **state)
{
	for (uint64_t s = 0; s < seed_count; s++)
		one(seed_first + s);
}

/* A requester went away and came back while its node was asked for an output, and never got that.
 */
static void there_and_back(void **state)
{
	one(1758);
}

/* A reply queue's dispatcher died behind its TOOK, before the witness had its word. */
static void word_dies_with_its_node(void **state)
{
	one(5319);
}

/* The word of a requester's last node came behind that of its present one. */
static void older_word_comes_last(void **state)
{
	one(10094);
}

/* A former dispatcher died with a question of order, and no put left for seconds. */
static void question_dies_with_its_node(void **state)
{
	one(4206);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(random_runs),
		cmocka_unit_test(everything_happened),
		cmocka_unit_test(there_and_back),
		cmocka_unit_test(word_dies_with_its_node),
		cmocka_unit_test(older_word_comes_last),
		cmocka_unit_test(question_dies_with_its_node),
	};

	if (argc > 1)
		seed_first = strtoull(argv[1], NULL, 10);
	if (argc > 1)
		seed_count = argc > 2 ? strtoull(argv[2], NULL, 10) : 1;
	return cmocka_run_group_tests(tests, cluster_group_setup, NULL);
}
