/* SPDX-License-Identifier: Apache-2.0 */

/* The slots and the sicknesses of the workers. See workers.h. */

#include <stdio.h>

#include <queue/inspect.h>

#include "workers.h"
#include "world.h"

/*
 * Without a failure, a report reaches the dispatcher within this time, and earlier events arrive.
 */
#define REPORT_NS (2 * SEC)
#define SICKNESS_NS_MAX (15 * SEC)
/* Without a failure, the dispatcher learns of a silence within this time. */
#define SILENCE_NS SEC
/* The listener waits much longer, but by then the worker's slots would mostly be taken. */
#define TICKS_PER_SILENCE 2
#define TICK_NS (200 * MS)
/* A worker falls sick, and changes its slots, in one of this many ticks. */
#define TICKS_PER_SICKNESS 25
#define TICKS_PER_CHANGE 15
#define SETTINGS_BYTES 128

struct worker {
	bool exists;
	bool is_exact;
	unsigned slots;
	struct rp_list handlers;
	unsigned running; /* The length of `handlers`. */
	unsigned busy;	  /* The revoked handlers among them. */
	int64_t last_event;
	/* Until this time, a delivery may stem from before the last change of the slots. */
	uint64_t unsettled_until_ns;

	enum sickness sickness;
	uint64_t sick_until_ns;
	/* The last time in which the worker was reported as silent. The end may be RP_NEVER. */
	uint64_t silent_since_ns, silent_until_ns;
	bool is_probed; /* The dispatcher was probing the worker at the last tick. */
	char settings[SETTINGS_BYTES];
};

static struct workers {
	struct worker_ops ops;
	struct worker all[CONSUMERS_MAX];
	bool is_loaded;
} workers;

#define FOR_WORKERS(w)                                                             \
	for (struct worker *w = workers.all; w < workers.all + CONSUMERS_MAX; w++) \
		if (w->exists)

static unsigned number_of(const struct worker *w)
{
	return (unsigned)(w - workers.all);
}

static bool is_silent(const struct worker *w)
{
	return w->silent_until_ns == RP_NEVER;
}

/* ---- Reports ---- */

static void write_settings(struct worker *w)
{
	int length = snprintf(w->settings, sizeof(w->settings), ";prefetch=%u%s%s", w->slots,
		is_silent(w) ? ";silent" : "",
		reruns_jobs(number_of(w)) ? ";at_most_once=false" : "");

	if (w->is_exact)
		snprintf(w->settings + length, sizeof(w->settings) - (size_t)length,
			";exact_slots;busy=%u;busy_event=%" PRId64, w->busy, w->last_event);
}

static void report(struct worker *w)
{
	write_settings(w);
	NOTE("consumer %u reports %s", number_of(w), w->settings);
	workers.ops.configure(number_of(w));
}

void workers_init(const struct worker_ops *ops)
{
	workers = (struct workers){.ops = *ops};
}

void workers_add(unsigned number)
{
	struct worker *w = &workers.all[number];

	*w = (struct worker){.exists = true, .is_exact = !one_in(3)};
	w->slots = 1 + (unsigned)random_below(SLOTS_MAX);
	rp_list_init(&w->handlers);
	write_settings(w);
}

const char *workers_settings(unsigned number)
{
	return workers.all[number].exists ? workers.all[number].settings : NULL;
}

unsigned workers_slots(void)
{
	unsigned sum = 0;

	FOR_WORKERS (w)
		sum += w->slots;
	return sum;
}

unsigned workers_handlers(void)
{
	unsigned sum = 0;

	FOR_WORKERS (w)
		sum += w->running;
	return sum;
}

void workers_on_delay(unsigned number, uint64_t until_ns)
{
	struct worker *w = &workers.all[number];

	w->unsettled_until_ns = RP_MAX(w->unsettled_until_ns, until_ns + REPORT_NS);
}

void workers_on_event(unsigned number, int64_t revision, bool is_revocation)
{
	struct worker *w = &workers.all[number];

	w->last_event = revision;
	if (w->is_exact && is_revocation)
		report(w);
}

static void set_slots(struct worker *w, unsigned slots)
{
	counts.slot_changes++;
	if (slots < w->slots)
		workers_on_delay(number_of(w), now_ns());
	w->slots = slots;
	report(w);
}

/* ---- Handlers ---- */

static struct handler *handler_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct handler, link);
}

/* Returns true if no failure or removal can have hidden a worker's handler from the dispatcher. */
static bool has_only_known_handlers(const struct worker *w)
{
	for (const struct rp_list *n = w->handlers.next; n != &w->handlers; n = n->next) {
		const struct message *m = handler_of(n)->message;

		if (m->meets_removal || !checker_is_calm_since(m->put_ns))
			return false;
	}
	return true;
}

static void check_slots(const struct worker *w, const struct message *m)
{
	unsigned offered = now_ns() < w->unsettled_until_ns ? SLOTS_MAX : w->slots;

	if (w->is_exact && w->running >= offered && checker_is_calm_since(m->put_ns) &&
		has_only_known_handlers(w))
		checker_fail("slots: job %u went to consumer %u, which has %u handlers in %u slots",
			m->number, number_of(w), w->running, w->slots);
}

static void check_silence(
	const struct worker *w, const struct message *m, const struct sim_delivery *d)
{
	bool was_put_in_silence = m->put_ns > w->silent_since_ns + SILENCE_NS;

	if (was_put_in_silence && d->arrived_ns < w->silent_until_ns &&
		checker_is_calm_since(w->silent_since_ns))
		checker_fail(
			"silence: job %u went to the silent consumer %u", m->number, number_of(w));
}

/* Checks that a job that has been in two crashes does not share its worker. */
static void check_trial(const struct worker *w, const struct message *m)
{
	if (!checker_is_calm_since(m->put_ns) || !has_only_known_handlers(w))
		return;
	for (const struct rp_list *n = w->handlers.next; n != &w->handlers; n = n->next) {
		const struct handler *other = handler_of(n);

		if (other->is_revoked)
			continue;
		if (checker_is_suspect(m) || checker_is_suspect(other->message))
			checker_fail("poison: the jobs %u and %u share consumer %u during a trial",
				m->number, other->message->number, number_of(w));
	}
}

bool handler_begin(
	struct handler *h, unsigned number, struct message *m, const struct sim_delivery *d)
{
	struct worker *w = &workers.all[number];

	if (!w->exists)
		return true;
	check_slots(w, m);
	check_silence(w, m, d);
	check_trial(w, m);
	if (w->is_exact && w->running >= w->slots)
		return false;
	*h = (struct handler){.worker = w, .message = m};
	rp_list_push_back(&w->handlers, &h->link);
	w->running++;
	return true;
}

void handler_end(struct handler *h)
{
	struct worker *w = h->worker;

	if (!w)
		return;
	h->worker = NULL;
	rp_list_remove(&h->link);
	w->running--;
	if (!h->is_revoked)
		return;
	w->busy--;
	if (w->is_exact)
		report(w);
}

static void end_revoked_handler(void *handler)
{
	struct handler *h = handler;

	if (h->worker && workers_is_stuck(number_of(h->worker)))
		after(TICK_NS, end_revoked_handler, h);
	else
		handler_end(h);
}

void handler_revoke(struct handler *h)
{
	if (!h->worker || h->is_revoked)
		return;
	counts.busy_handlers += h->worker->is_exact;
	h->is_revoked = true;
	h->worker->busy++;
	after(random_below(workers.is_loaded ? 2 * SEC : MS), end_revoked_handler, h);
}

void workers_on_crash(unsigned number)
{
	struct worker *w = &workers.all[number];

	if (!w->exists)
		return;
	while (w->running > 0) {
		struct handler *h = handler_of(rp_list_pop_front(&w->handlers));

		if (!h->is_revoked)
			checker_on_worker_crash(h->message);
		h->worker = NULL;
		w->running--;
	}
	w->busy = 0;
	w->last_event = 0;
	write_settings(w);
}

/* ---- Sicknesses ---- */

enum sickness workers_sickness(unsigned number)
{
	return workers.all[number].sickness;
}

bool workers_is_stuck(unsigned number)
{
	enum sickness sickness = workers_sickness(number);

	return sickness == SICKNESS_HUNG || sickness == SICKNESS_FROZEN;
}

static void fall_sick(struct worker *w)
{
	static const char *const names[SICKNESS_COUNT] = {
		"", "hung", "frozen", "failing", "slow", "unheard"};
	uint64_t *const uses[SICKNESS_COUNT] = {NULL, &counts.workers_hung, &counts.workers_frozen,
		&counts.workers_failing, &counts.workers_slow, &counts.workers_unheard};

	w->sickness = (enum sickness)(1 + random_below(SICKNESS_COUNT - 1));
	w->sick_until_ns = now_ns() + random_below(SICKNESS_NS_MAX);
	NOTE("consumer %u is %s", number_of(w), names[w->sickness]);
	++*uses[w->sickness];
	if (w->sickness == SICKNESS_FROZEN)
		workers.ops.stall(number_of(w), w->sick_until_ns);
}

static void recover(struct worker *w)
{
	NOTE("consumer %u is healthy", number_of(w));
	/* The end of the load also ends a freeze early. */
	if (w->sickness == SICKNESS_FROZEN && now_ns() < w->sick_until_ns)
		workers.ops.stall(number_of(w), now_ns());
	w->sickness = SICKNESS_NONE;
	if (!is_silent(w))
		return;
	w->silent_until_ns = now_ns();
	report(w);
}

static void fall_silent(struct worker *w)
{
	counts.workers_silent++;
	w->silent_since_ns = now_ns();
	w->silent_until_ns = RP_NEVER;
	report(w);
}

static void step_worker(struct worker *w)
{
	if (w->sickness == SICKNESS_NONE && one_in(TICKS_PER_SICKNESS))
		fall_sick(w);
	else if (w->sickness != SICKNESS_NONE && now_ns() >= w->sick_until_ns)
		recover(w);

	if (w->sickness == SICKNESS_FROZEN || w->sickness == SICKNESS_UNHEARD) {
		if (!is_silent(w) && one_in(TICKS_PER_SILENCE))
			fall_silent(w);
	} else if (w->is_exact && one_in(TICKS_PER_CHANGE)) {
		set_slots(w, (unsigned)random_below(SLOTS_MAX + 1));
	}
}

/* Counts the probes, for which the nodes have no counter. A uuid begins with the number plus 1. */
static void note_probe(void *unused, const struct rp_queue_consumer_info *info)
{
	struct worker *w = &workers.all[(info->uuid[0] - 1u) % CONSUMERS_MAX];
	bool is_probed = strcmp(info->state, "probing") == 0;

	counts.probes += is_probed && !w->is_probed;
	w->is_probed = is_probed;
}

static void tick(void *unused)
{
	struct rp_queue_page page = {
		.name = span_of(scenario.jobs->name), .exact = true, .rows_max = CONSUMERS_MAX};
	unsigned node = world_dispatcher(scenario.jobs);

	if (!workers.is_loaded)
		return;
	FOR_WORKERS (w)
		step_worker(w);
	if (world_is_up(node))
		rp_queue_list_consumers(world_engine(node, scenario.jobs), &page, note_probe, NULL);
	after(TICK_NS, tick, NULL);
}

void workers_set_load(bool on)
{
	workers.is_loaded = on;
	if (on) {
		tick(NULL);
		return;
	}
	FOR_WORKERS (w) {
		recover(w);
		if (w->slots == 0)
			set_slots(w, SLOTS_MAX);
	}
}

void workers_set_hung(bool is_hung)
{
	FOR_WORKERS (w)
		w->sickness = is_hung ? SICKNESS_HUNG : SICKNESS_NONE;
}
