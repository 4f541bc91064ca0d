/* SPDX-License-Identifier: Apache-2.0 */

/* Chooses the consumers on which suspects are tried. See trial.h. */

#include <queue/health/trial.h>
#include <queue/ready/ready.h>
#include <queue/state.h>

/* Only this many of the first lists of suspects are considered at a time. */
#define TRIAL_LISTS_MAX 16
/* The most candidates that are compared for one list. */
#define CANDIDATES_MAX 64
/* The most runs that are visited in search of a consumer's oldest delivery. */
#define RUNS_VISITED_MAX 16
/* A trial delays the next one for at most this time, if there are enough workers for both. */
#define TRIAL_GAP_NS RP_NS_PER_S
/* The patience doubles with each review, so that it outlasts jobs of any length in the end. */
#define PATIENCE_NS_MIN RP_NS_PER_S
#define PATIENCE_NS_MAX (24 * 3600 * RP_NS_PER_S)

/* The first lists of ready.suspects. */
struct suspect_lists {
	struct ready_list *at[TRIAL_LISTS_MAX];
	unsigned count;
};

/* The best of the candidates that have been compared. */
struct candidates {
	struct consumer *best; /* NULL until a candidate has been compared. */
	uint64_t best_busy_ns; /* The age of that consumer's oldest delivery. */
	unsigned count;	       /* The candidates of the present list. */
};

static struct consumer *consumer_in_role(const struct rp_list *n)
{
	return rp_list_entry(n, struct consumer, in_trials);
}

/* Returns the first consumer that has a role, or NULL. */
static struct consumer *first_in_role(const struct state *s, enum trial_role role)
{
	const struct rp_list *consumers = &s->trials.consumers[role];

	return rp_list_empty(consumers) ? NULL : consumer_in_role(consumers->next);
}

static void collect_lists(const struct state *s, struct suspect_lists *lists)
{
	struct tree_node *n = s->ready.suspects.ends[0];

	lists->count = 0;
	while (n && lists->count < TRIAL_LISTS_MAX) {
		lists->at[lists->count] = RP_CONTAINER_OF(n, struct ready_list, rank.node);
		lists->count++;
		n = tree_next(n);
	}
}

/* Returns the age of the oldest delivery that a consumer still has, or 0 if none is found. */
static uint64_t busy_ns(const struct consumer *c)
{
	const struct rp_list *n = c->runs.next;

	for (unsigned i = 0; i < RUNS_VISITED_MAX && n != &c->runs; i++) {
		const struct run *run = run_of(n);

		if (run_has_messages(run))
			return c->owner->qs->now_ns - run->since_ns;
		n = n->next;
	}
	return 0;
}

/* ---- Starting a trial ---- */

/* Returns the time from which the running trials allow a further one, or RP_NEVER. */
static uint64_t next_trial_ns(const struct state *s)
{
	uint32_t running_max = team_serving(&s->pools.unfiltered.team) / 2;
	uint64_t youngest_ns = TRIAL_GAP_NS;
	uint32_t running = 0;
	const struct rp_list *n;

	rp_list_foreach (n, &s->trials.consumers[TRIAL_RUNNING]) {
		const struct consumer *c = consumer_in_role(n);

		/* Such a consumer gets no messages anyway, so its trial holds up nobody. */
		if (c->state == CONSUMER_DETACHED || c->settings.silent)
			continue;
		running++;
		if (running >= running_max)
			return RP_NEVER;
		youngest_ns = RP_MIN(youngest_ns, busy_ns(c));
	}
	return s->qs->now_ns + (TRIAL_GAP_NS - youngest_ns);
}

static bool can_start_trial(const struct ready_list *list, const struct consumer *c)
{
	return c->unacked == 0 && ready_has_credit(list, c);
}

/* Returns the first list whose suspect a consumer can take now, or NULL. */
static struct ready_list *list_to_try(const struct suspect_lists *lists, const struct consumer *c)
{
	for (unsigned i = 0; i < lists->count; i++) {
		struct ready_list *list = lists->at[i];

		if (can_start_trial(list, c) && ready_suits(c->owner, list, c))
			return list;
	}
	return NULL;
}

/*
 * Returns an idle consumer that can take a suspect of `*list` now, or NULL. The idle consumers that
 * can take no suspect lose their role.
 */
static struct consumer *match_idle_consumer(
	struct state *s, const struct suspect_lists *lists, struct ready_list **list)
{
	for (;;) {
		struct consumer *c = first_in_role(s, TRIAL_IDLE);

		if (!c)
			return NULL;
		work_spend(s->qs, RP_COST_STEP);
		*list = list_to_try(lists, c);
		if (*list)
			return c;
		consumer_set_trial_role(c, TRIAL_NONE);
	}
}

/* ---- Emptying a consumer ---- */

static bool is_candidate(const struct ready_list *list, const struct consumer *c)
{
	if (c->trial_role == TRIAL_RUNNING)
		return false;
	if (!ready_suits(c->owner, list, c))
		return false;
	if (ready_has_credit(list, c))
		return true;
	/* Emptying helps only if the consumer's messages are what keeps the suspect away. */
	if (c->state != CONSUMER_ACTIVE || c->unacked == 0)
		return false;
	return consumer_wants_messages(c);
}

static bool is_candidate_of_any(const struct suspect_lists *lists, const struct consumer *c)
{
	for (unsigned i = 0; i < lists->count; i++) {
		if (is_candidate(lists->at[i], c))
			return true;
	}
	return false;
}

/*
 * Returns true if a consumer whose oldest delivery has the age `age_ns` will probably be empty
 * before the best candidate. A delivery that has lasted long is likely to last much longer.
 */
static bool is_better_candidate(
	const struct candidates *found, const struct consumer *c, uint64_t age_ns)
{
	if (!found->best)
		return true;
	if (age_ns != found->best_busy_ns)
		return age_ns < found->best_busy_ns;
	return c->unacked < found->best->unacked;
}

static void candidates_add(struct candidates *found, struct consumer *c)
{
	uint64_t age_ns = busy_ns(c);

	found->count++;
	if (!is_better_candidate(found, c, age_ns))
		return;
	found->best = c;
	found->best_busy_ns = age_ns;
}

/* Compares the members of the pools to which `edges`, which belong to `list`, lead. */
static void candidates_search(struct state *s, struct candidates *found,
	const struct ready_list *list, const struct rp_list *edges)
{
	const struct rp_list *at_list, *in_pool;

	rp_list_foreach (at_list, edges) {
		const struct pool *p = rp_list_entry(at_list, struct edge, at_list)->pool;

		rp_list_foreach (in_pool, &p->members) {
			struct consumer *c = rp_list_entry(in_pool, struct consumer, in_pool);

			if (found->count == CANDIDATES_MAX)
				return;
			work_spend(s->qs, RP_COST_STEP);
			if (is_candidate(list, c))
				candidates_add(found, c);
		}
	}
}

/* Returns the best candidate of all lists, or NULL. A list without a candidate is sent back. */
static struct consumer *choose_candidate(struct state *s, const struct suspect_lists *lists)
{
	struct candidates found = {0};

	for (unsigned i = 0; i < lists->count; i++) {
		struct ready_list *list = lists->at[i];

		found.count = 0;
		candidates_search(s, &found, list, &list->active);
		candidates_search(s, &found, list, &list->inactive);
		if (found.count > 0)
			continue;
		/* The list waits at its pools as any other, and returns when one has credit. */
		ready_deactivate(s, list);
		ready_activate(s, list);
	}
	return found.best;
}

static void release_emptying(struct state *s)
{
	struct consumer *c = first_in_role(s, TRIAL_EMPTYING);

	if (!c)
		return;
	consumer_set_trial_role(c, TRIAL_NONE);
	consumer_update_credit(c);
}

/* Sets the time at which the choice of the consumer is reviewed. A review doubles the patience. */
static void plan_review(struct trials *trials, uint64_t now_ns)
{
	if (trials->patience_ns == 0)
		trials->patience_ns = PATIENCE_NS_MIN;
	else if (now_ns >= trials->review_ns)
		trials->patience_ns = RP_MIN(2 * trials->patience_ns, PATIENCE_NS_MAX);
	trials->review_ns = now_ns + trials->patience_ns;
}

/* Chooses the consumer to empty, which may be the same again, or may turn out to be idle. */
static void start_emptying(struct state *s, const struct suspect_lists *lists)
{
	struct consumer *c;

	release_emptying(s);
	c = choose_candidate(s, lists);
	if (!c)
		return;
	if (c->unacked == 0)
		consumer_set_trial_role(c, TRIAL_IDLE);
	else
		consumer_set_trial_role(c, TRIAL_EMPTYING);
	consumer_update_credit(c);
	plan_review(&s->trials, s->qs->now_ns);
}

/* Returns true if a consumer is being emptied, and is still a reasonable choice. */
static bool keeps_emptying(const struct state *s, const struct suspect_lists *lists)
{
	const struct consumer *c = first_in_role(s, TRIAL_EMPTYING);

	if (!c || s->qs->now_ns >= s->trials.review_ns)
		return false;
	return is_candidate_of_any(lists, c);
}

/* ---- The interface ---- */

void trials_stop_emptying(struct state *s)
{
	release_emptying(s);
	s->trials.patience_ns = 0;
}

void trials_enlist(struct ready_list *list, struct consumer *c)
{
	ready_await_trial(c->owner, list);
	if (c->unacked == 0)
		consumer_set_trial_role(c, TRIAL_IDLE);
}

struct consumer *trials_advance(struct state *s, struct ready_list **list)
{
	uint64_t start_ns = next_trial_ns(s);
	struct suspect_lists lists;

	if (start_ns > s->qs->now_ns) {
		trials_stop_emptying(s);
		if (start_ns != RP_NEVER)
			queue_wake_by(s->qs, s->queue, start_ns);
		return NULL;
	}
	/* Each further round has found an idle consumer, or has sent all its lists back. */
	while (s->ready.suspects.root && work_is_left(s->qs)) {
		struct consumer *c;

		collect_lists(s, &lists);
		c = match_idle_consumer(s, &lists, list);
		if (c)
			return c;
		if (!keeps_emptying(s, &lists))
			start_emptying(s, &lists);
		if (first_in_role(s, TRIAL_EMPTYING)) {
			queue_wake_by(s->qs, s->queue, s->trials.review_ns);
			return NULL;
		}
	}
	if (s->ready.suspects.root)
		queue_wake(s->qs, s->queue);
	return NULL;
}
