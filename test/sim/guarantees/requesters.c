/* SPDX-License-Identifier: Apache-2.0 */

/* The requesters that have an inbox. See requesters.h. */

#include <stdio.h>

#include "../session.h"
#include "faults.h"
#include "requesters.h"
#include "sdk_workers.h"
#include "world.h"

#define REQUESTERS 2
/* The SDKs' limits for the legs of a job. */
#define RECOVERY_NS (25 * SEC)
#define RETURN_NS (12 * SEC)
#define RESTART_NS (4 * SEC)
#define FIRST_PAUSE_NS (20 * MS)
#define PAUSE_NS_MAX (500 * MS)
#define RESUBMISSIONS_MAX 3

static struct requester {
	struct sim_inbox inbox;
	unsigned node;
	bool crashing;
	unsigned crashes;
} requesters[REQUESTERS];

/* The jobs, by the number of their message. */
static struct job {
	struct sim_job job;
	struct message *message;
	struct requester *requester;
	unsigned crashes; /* The requester's crashes before the submission. */
	uint64_t deadline_ns;
	unsigned resubmissions_left; /* 0 unless the job is idempotent. */
	/* Since when no leg has arrived, or 0; and the longest pause before the next leg. */
	uint64_t retried_since_ns, pause_ns;
} jobs[MESSAGES_MAX];

static bool stopped;

static struct job *job_of(struct sim_job *job)
{
	return RP_CONTAINER_OF(job, struct job, job);
}

static bool is_connected(const struct requester *r)
{
	return r->inbox.session.connection && !r->inbox.session.is_deaf;
}

static void connect_requester(void *ctx)
{
	struct requester *r = ctx;
	int node = world_client_node(one_in(3) ? r->node : world_random_node());
	struct rp_list *l;

	if (stopped)
		return;
	if (node < 0) {
		after(50 * MS, connect_requester, r);
		return;
	}
	NOTE("requester %td connects to node %d", r - requesters, node);
	r->node = (unsigned)node;
	rp_list_foreach (l, &r->inbox.jobs) {
		struct sim_job *job = rp_list_entry(l, struct sim_job, link);
		bool was_sent = job->number != 0 || job->is_rejoin;

		checker_on_job_resumed(job_of(job)->message, r->node, was_sent);
	}
	sim_inbox_connect(scenario.sim, r->node, &r->inbox);
}

static void reconnect_soon(struct requester *r)
{
	struct sim_job *job;

	while (r->crashing && (job = sim_inbox_forget(&r->inbox)))
		checker_on_job_abandoned(job_of(job)->message);
	r->crashes += r->crashing;
	r->crashing = false;
	after(50 * MS + random_below(200 * MS), connect_requester, r);
}

static void disconnect(void *ctx)
{
	struct requester *r = ctx;

	if (!r->inbox.session.is_deaf)
		return;
	NOTE("requester %td %s", r - requesters, r->crashing ? "crashes" : "disconnects");
	sim_session_close(&r->inbox.session);
	reconnect_soon(r);
}

static void on_inbox_ended(void *ctx, struct sim_inbox *inbox, enum sim_end reason)
{
	struct requester *r = RP_CONTAINER_OF(inbox, struct requester, inbox);

	NOTE("requester %td is disconnected", r - requesters);
	if (reason == SIM_END_DRAINING)
		checker_on_requester_drained();
	reconnect_soon(r);
}

static struct job *submit(struct requester *r, struct message *m, const struct sim_job *job,
	struct job_history history)
{
	struct job *j = &jobs[m->number];

	*j = (struct job){*job, m, r, r->crashes, .deadline_ns = now_ns() + job->ttl_ns};
	j->job.is_idempotent = history.is_idempotent;
	history.is_recoverable = r->inbox.recovers;
	checker_on_job(m, r->node, &history);
	sim_inbox_submit(&r->inbox, &j->job);
	return j;
}

static bool can_restart(const struct job *j)
{
	return j->resubmissions_left > 0 && !j->job.cancelled && j->job.chunk_count == 0;
}

/* Submits a lost job again if it is idempotent. G6 applies to each submission as to a new job. */
static void resubmit(const struct job *j)
{
	const struct message *old = j->message;
	const struct job_history history = {.has_inbox = true,
		.is_idempotent = true,
		.chunk_count = old->job.chunk_count,
		.chunk_bytes = old->job.chunk_bytes,
		.may_fail = old->job.may_fail};
	struct sim_job job = {.queue = j->job.queue, .ttl_ns = j->deadline_ns - now_ns()};
	struct message *m;

	if (!can_restart(j) || now_ns() + MS > j->deadline_ns)
		return;
	m = checker_new_message(old->queue, old->length, QUEUES_MAX * NODES_MAX);
	if (!m)
		return;
	NOTE("message %u is submitted again as message %u", old->number, m->number);
	counts.jobs_resubmitted++;
	snprintf(job.key, sizeof(job.key), "%u", m->number);
	job.value = (struct rp_span){checker_value(m), m->length};
	job.attributes = m->attributes;
	job.is_resubmitted = true;
	submit(j->requester, m, &job, history)->resubmissions_left = j->resubmissions_left - 1;
}

static void give_up(const struct job *j)
{
	checker_on_job_lost(j->message, RP_Q_UNREACHABLE);
	resubmit(j);
}

static void rejoin(void *ctx)
{
	struct job *j = ctx;

	if (j->crashes != j->requester->crashes) {
		checker_on_job_abandoned(j->message);
		return;
	}
	if (now_ns() + MS > j->deadline_ns) {
		give_up(j);
		return;
	}
	j->job.is_rejoin = true;
	sim_inbox_submit(&j->requester->inbox, &j->job);
}

/* Submits an idempotent job again, and lets the next rejoin cancel the earlier run. */
static void restart(struct job *j)
{
	counts.runs_abandoned++;
	resubmit(j);
	checker_on_cancel(j->message);
	j->job.cancelled = true;
}

/* Rejoins a job after a pause, unless its legs have failed for too long. */
static void retry(struct job *j, enum rp_qstatus status)
{
	bool lacks_worker = status == RP_Q_NO_CONSUMER;

	NOTE("message %u: leg %u ends with %s", j->message->number, j->job.leg,
		sim_status_name(status));
	if (j->retried_since_ns == 0) {
		j->retried_since_ns = now_ns();
		j->pause_ns = FIRST_PAUSE_NS;
	}
	if (can_restart(j) && (lacks_worker || now_ns() - j->retried_since_ns > RESTART_NS))
		restart(j);
	if (now_ns() - j->retried_since_ns > (lacks_worker ? RETURN_NS : RECOVERY_NS)) {
		give_up(j);
		return;
	}
	after(j->pause_ns - random_below(j->pause_ns / 2), rejoin, j);
	j->pause_ns = RP_MIN(2 * j->pause_ns, PAUSE_NS_MAX);
}

static void on_ticket(void *ctx, struct sim_job *job, const struct rp_ticket *ticket)
{
	struct job *j = job_of(job);

	j->retried_since_ns = 0;
	if (job->is_rejoin) {
		counts.rejoins_cancelled += job->cancelled;
		return;
	}
	checker_on_ticket(j->message, ticket ? sdk_workers_attempt_of(ticket) : 0);
}

static void on_chunk(void *ctx, struct sim_job *job, const struct sim_delivery *d)
{
	struct job *j = job_of(job);
	bool is_unknown_ticket = j->retried_since_ns && rp_span_is(d->code, "WORKER_LOST");

	if (d->is_lost && sim_job_has_ticket(job)) {
		retry(j, RP_Q_UNREACHABLE);
		return;
	}
	j->retried_since_ns = 0;
	checker_on_chunk(d);
	if (d->is_lost || is_unknown_ticket)
		resubmit(j);
	if (d->is_final)
		faults_on_final_chunk();
}

static void on_job_lost(void *ctx, struct sim_job *job, enum rp_qstatus status)
{
	struct job *j = job_of(job);

	if (!job->is_rejoin && status != RP_Q_UNREACHABLE)
		checker_on_job_lost(j->message, status);
	else if (sim_job_has_ticket(job))
		retry(j, status);
	else
		give_up(j);
}

void requesters_init(struct sim_hooks *hooks)
{
	memset(requesters, 0, sizeof(requesters));
	for (unsigned i = 0; i < REQUESTERS; i++)
		rp_list_init(&requesters[i].inbox.jobs);
	stopped = false;
	hooks->chunk = on_chunk;
	hooks->ticket = on_ticket;
	hooks->job_lost = on_job_lost;
	hooks->inbox_ended = on_inbox_ended;
}

void requesters_connect(void)
{
	requesters[0].inbox.recovers = scenario.has_recovery;
	requesters[1].inbox.recovers = scenario.has_recovery && one_in(2);
	for (unsigned i = 0; scenario.jobs && i < REQUESTERS; i++)
		connect_requester(&requesters[i]);
}

bool requesters_are_connected(void)
{
	return is_connected(&requesters[0]) || is_connected(&requesters[1]);
}

static void cancel(void *ctx)
{
	struct job *j = ctx;

	checker_on_cancel(j->message);
	sim_inbox_cancel(&j->requester->inbox, &j->job);
}

void requesters_submit(struct message *m, const struct sim_job *job,
	const struct job_history *history, bool cancels)
{
	unsigned i = (unsigned)random_below(REQUESTERS);
	struct requester *r = &requesters[is_connected(&requesters[i]) ? i : 1 - i];
	struct job *j = submit(r, m, job, *history);

	if (r->inbox.recovers && history->is_idempotent)
		j->resubmissions_left = RESUBMISSIONS_MAX;
	if (cancels)
		after(random_below(200 * MS), cancel, j);
}

void requesters_cancel_endless(uint64_t within_ns)
{
	struct rp_list *l;

	for (struct requester *r = requesters; r < requesters + REQUESTERS; r++) {
		rp_list_foreach (l, &r->inbox.jobs) {
			struct job *j = job_of(rp_list_entry(l, struct sim_job, link));

			if (j->message->job.is_endless)
				after(random_below(within_ns), cancel, j);
		}
	}
}

/* The jobs that this resume has listed have ended, and the present ones are newer. */
static void resume_late(struct requester *r)
{
	int node = world_serving_node(world_random_node());

	if (node < 0 || r->inbox.name[0] == '\0')
		return;
	NOTE("a late resume of requester %td reaches node %d", r - requesters, node);
	/* A client that learned of its replacement too late to resume would count as a failure. */
	sim_session_stall(&r->inbox.session, 0);
	sim_inbox_resume_late(&r->inbox, (unsigned)node, random_below(20 * MS));
}

void requesters_disturb(enum client_fault fault)
{
	struct requester *r = &requesters[random_below(REQUESTERS)];

	if (!is_connected(r))
		return;
	if (fault == CLIENT_RESUMES_LATE) {
		resume_late(r);
		return;
	}
	if (fault == CLIENT_STALLS) {
		NOTE("requester %td stops reading", r - requesters);
		sim_session_stall(&r->inbox.session, now_ns() + random_below(8 * SEC));
		return;
	}
	r->crashing = fault == CLIENT_CRASHES;
	r->inbox.session.is_deaf = true;
	after(random_below(10 * MS), disconnect, r);
}

unsigned requesters_random_node(void)
{
	return requesters[random_below(REQUESTERS)].node;
}

void requesters_leave_node(unsigned node)
{
	for (struct requester *r = requesters; r < requesters + REQUESTERS; r++) {
		if (!r->inbox.session.connection || r->node != node)
			continue;
		r->inbox.session.is_deaf = true;
		disconnect(r);
	}
}

void requesters_stop(void)
{
	stopped = true;
}
