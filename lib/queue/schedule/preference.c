/* SPDX-License-Identifier: Apache-2.0 */

/* The choice between the next job and a job with one of the worker's keys. See preference.h. */

#include <queue/order/affinity_index.h>
#include <queue/order/overtaken.h>
#include <queue/order/run_time.h>
#include <queue/order/share.h>
#include <queue/schedule/preference.h>
#include <queue/state.h>

/* The number of candidates in other groups that are tried for each delivery. */
#define OTHER_GROUP_TRIES_MAX 16
/* A job is not overtaken if it has less than this many mean run times left. */
#define URGENT_MEANS 3

/* ---- Lines ---- */

static struct turn place_on_list(uint64_t id)
{
	return (struct turn){.id = id};
}

static uint64_t pool_line(const struct consumer *c, const struct entry *e)
{
	return line_of_pool(c->pool, rank_priority(c->owner, &e->list->rank));
}

static struct turn place_at_pool(const struct consumer *c, const struct entry *e)
{
	return rank_place(c->owner, c->pool->ungrouped, &e->list->rank, e->id);
}

/* Returns true if overtaking could make a job miss a deadline, and so cost the queue a success. */
static bool is_urgent(const struct entry *e)
{
	const struct state *s = e->owner;
	uint64_t margin_ns = URGENT_MEANS * run_time_mean_ns(s);

	/* In an overloaded queue every next job is near its deadline, and some must fail anyway. */
	if (s->qs->now_ns < s->shedding.shed_ns + margin_ns)
		return false;
	return e->deadline_ns < s->qs->now_ns + margin_ns;
}

/* Returns true if the next job must go now, to whichever worker is free. */
static bool must_go_now(const struct consumer *c, const struct entry *next)
{
	const struct state *s = c->owner;

	if (is_urgent(next))
		return true;
	if (overtaken_is_overdue(s, line_of_list(next->list), place_on_list(next->id)))
		return true;
	return overtaken_is_overdue(s, pool_line(c, next), place_at_pool(c, next));
}

/* ---- The order within a group ---- */

/* Returns the list that follows `list` among the lists of the group of `e`, or NULL. */
static struct ready_list *group_list_after(const struct entry *e, const struct ready_list *list)
{
	const struct message_group *g = e->list->group;
	const struct rp_list *n;

	/* The messages without a group may be on very many lists, which the pool's line covers. */
	if (!g)
		return list ? NULL : e->list;
	n = list ? list->place.next : g->lists.next;
	return n == &g->lists ? NULL : rp_list_entry(n, struct ready_list, place);
}

/*
 * Returns the first list behind `list` on which a candidate would overtake a job of its own group,
 * or NULL. The search begins with `list` NULL.
 */
static struct ready_list *next_passed_list(
	const struct consumer *c, const struct entry *e, struct ready_list *list)
{
	struct state *s = c->owner;

	for (list = group_list_after(e, list); list; list = group_list_after(e, list)) {
		work_spend(s->qs, RP_COST_STEP);
		if (list->rank.id >= e->id || rank_priority(s, &list->rank) != e->priority)
			continue;
		/* A strict order also covers the messages that this worker cannot take. */
		if (s->policy->group_limit == 1 || ready_suits(s, list, c))
			return list;
	}
	return NULL;
}

/*
 * Returns about how many jobs the workers start within affinity_wait_ms. A candidate from further
 * back would overtake more jobs than can start in time. All those jobs would become overdue, and
 * would go to any worker.
 */
static uint64_t reach_of(const struct state *s)
{
	uint64_t slots = s->backlog.entries[ENTRY_ASSIGNED] + 1ull;
	uint64_t mean_ns = run_time_mean_ns(s);

	if (mean_ns == 0)
		return slots;
	return slots * RP_MIN(s->policy->affinity_wait_ns / mean_ns + 1, UINT32_MAX);
}

/* Returns true if a candidate may go before the older messages of its group. */
static bool may_pass_own_group(const struct consumer *c, const struct entry *e)
{
	struct state *s = c->owner;
	bool is_limited = e->list->group && s->policy->group_limit;
	struct log_ref head;

	for (struct ready_list *list = next_passed_list(c, e, NULL); list;
		list = next_passed_list(c, e, list)) {
		/* The list's rank may be out of date, so the list's real first message decides. */
		if (!ready_head(s, list, &head))
			return false;
		if (log_id(&head) >= e->id)
			continue;
		if (is_limited || e->id - log_id(&head) > reach_of(s))
			return false;
		if (overtaken_is_overdue(s, line_of_list(list), place_on_list(log_id(&head))))
			return false;
	}
	return true;
}

/* ---- Candidates ---- */

/* Adds the jobs that have arrived since the last choice to the index, within the work budget. */
static void fill_index(struct state *s)
{
	affinity_index_open(s);
	while (work_is_left(s->qs) && !affinity_index_is_full(s)) {
		const struct entry *e = backlog_next_entry(s, s->affinity_index->end_id);
		struct log_ref r;

		if (!e)
			return;
		r = entry_ref(e);
		affinity_index_append(e, &r);
	}
}

static struct entry *candidate_entry(struct state *s, const struct affinity_job *job)
{
	work_spend(s->qs, RP_COST_ITEM);
	return backlog_next_entry(s, affinity_job_id(job));
}

/* Returns true if a candidate may go before the next job, as far as order is concerned. */
static bool may_go_first(const struct consumer *c, const struct entry *e, const struct entry *next)
{
	struct state *s = c->owner;

	/* The next job may owe its place to its age, which the candidate does not have. */
	if (s->policy->priority_aging_ns && ready_is_outranked(s, next->list, c->pool, e->born_ns))
		return false;
	return may_pass_own_group(c, e);
}

/* Returns true if a worker may get a job from a list whose group does not have the turn. */
static bool is_open_to(const struct consumer *c, const struct ready_list *list)
{
	if (list->has_suspects || !ready_suits(c->owner, list, c))
		return false;
	return !list->group || !message_group_is_full(c->owner, list->group);
}

/* Returns a worker's oldest candidate in another group that may go before `next`, or NULL. */
static struct entry *find_in_other_groups(const struct consumer *c, const struct entry *next)
{
	struct state *s = c->owner;
	uint64_t from_id = 0;

	for (unsigned i = 0; i < OTHER_GROUP_TRIES_MAX; i++) {
		const struct affinity_job *job = affinity_index_from(c, next->list, from_id);
		struct entry *e;
		bool may_advance;

		if (!job)
			return NULL;
		from_id = affinity_job_id(job) + 1;
		e = candidate_entry(s, job);
		if (e->list->group == next->list->group || !is_open_to(c, e->list))
			continue;
		if (!may_go_first(c, e, next))
			continue;
		/* This limit keeps a group whose jobs are all hits from taking the others' time. */
		may_advance = share_claim_advance(s, e->list, s->policy->affinity_wait_ns);
		if (may_advance)
			return e;
	}
	return NULL;
}

/* Returns the candidate that a worker gets, which may be `next` itself, or NULL. */
static struct entry *find_candidate(const struct consumer *c, struct entry *next)
{
	struct state *s = c->owner;
	const struct affinity_job *job = affinity_index_on_list(c, next->list);

	if (job) {
		struct entry *e = candidate_entry(s, job);

		if (e == next || may_go_first(c, e, next))
			return e;
	}
	return s->message_groups ? find_in_other_groups(c, next) : NULL;
}

/* Starts the time of every job that the candidate `e` is the first to overtake. */
static void mark_overtaken(
	const struct consumer *c, const struct entry *e, const struct entry *next)
{
	struct state *s = c->owner;
	/* A named group that uses its own turn passes no other group. */
	bool passes_other_lists = e->list != next->list || !e->list->group;

	overtaken_mark(s, line_of_list(next->list), place_on_list(next->id + 1));
	for (struct ready_list *list = next_passed_list(c, e, NULL); list;
		list = next_passed_list(c, e, list))
		overtaken_mark(s, line_of_list(list), place_on_list(e->id));
	if (passes_other_lists)
		overtaken_mark(s, pool_line(c, e), place_at_pool(c, e));
}

struct entry *preference_choose(struct consumer *c, struct entry *next)
{
	struct entry *e;

	if (must_go_now(c, next))
		return next;
	fill_index(c->owner);
	e = find_candidate(c, next);
	if (!e || e == next)
		return next;
	mark_overtaken(c, e, next);
	return e;
}
