/* SPDX-License-Identifier: Apache-2.0 */

/* The requesters that have an inbox. See requesters.h. */

#include "faults.h"
#include "requesters.h"
#include "world.h"

#define REQUESTERS 2

static struct requester {
	struct sim_inbox inbox;
	unsigned node;
	bool crashing;
} requesters[REQUESTERS];

/* The jobs, by the number of their message. */
static struct job {
	struct sim_job job;
	struct message *message;
	struct requester *requester;
} jobs[MESSAGES_MAX];

static bool stopped;

static struct job *job_of(struct sim_job *job)
{
	return RP_CONTAINER_OF(job, struct job, job);
}

static bool is_connected(const struct requester *r)
{
	return r->inbox.connection && !r->inbox.deaf;
}

static void connect_requester(void *ctx)
{
	struct requester *r = ctx;
	int node = world_serving_node(one_in(3) ? r->node : world_random_node());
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

		checker_on_job_resumed(job_of(job)->message, r->node, job->id != 0);
	}
	sim_inbox_connect(scenario.sim, r->node, &r->inbox);
}

static void reconnect_soon(struct requester *r)
{
	struct rp_list *l;

	while (r->crashing && (l = rp_list_pop_front(&r->inbox.jobs)))
		checker_on_job_abandoned(job_of(rp_list_entry(l, struct sim_job, link))->message);
	r->crashing = r->inbox.deaf = false;
	after(50 * MS + random_below(200 * MS), connect_requester, r);
}

static void disconnect(void *ctx)
{
	struct requester *r = ctx;

	if (!r->inbox.deaf)
		return;
	NOTE("requester %td %s", r - requesters, r->crashing ? "crashes" : "disconnects");
	sim_inbox_close(&r->inbox);
	reconnect_soon(r);
}

static void on_inbox_ended(void *ctx, struct sim_inbox *inbox)
{
	struct requester *r = RP_CONTAINER_OF(inbox, struct requester, inbox);

	NOTE("requester %td is disconnected", r - requesters);
	reconnect_soon(r);
}

static void on_chunk(void *ctx, struct sim_job *job, const struct sim_delivery *d)
{
	checker_on_chunk(d);
	if (d->is_final)
		faults_on_final_chunk();
}

static void on_job_lost(void *ctx, struct sim_job *job, enum rp_qstatus status)
{
	checker_on_job_lost(job_of(job)->message, status);
}

void requesters_init(struct sim_hooks *hooks)
{
	memset(requesters, 0, sizeof(requesters));
	for (unsigned i = 0; i < REQUESTERS; i++)
		rp_list_init(&requesters[i].inbox.jobs);
	stopped = false;
	hooks->chunk = on_chunk;
	hooks->job_lost = on_job_lost;
	hooks->inbox_ended = on_inbox_ended;
}

void requesters_connect(void)
{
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
	struct job *j = &jobs[m->number];

	*j = (struct job){*job, m, r};
	checker_on_job(m, r->node, history);
	sim_inbox_submit(&r->inbox, &j->job);
	if (cancels)
		after(random_below(200 * MS), cancel, j);
}

void requesters_disturb(enum client_fault fault)
{
	struct requester *r = &requesters[random_below(REQUESTERS)];

	if (!is_connected(r))
		return;
	if (fault == CLIENT_STALLS) {
		NOTE("requester %td stops reading", r - requesters);
		sim_inbox_stall(&r->inbox, now_ns() + random_below(8 * SEC));
		return;
	}
	r->crashing = fault == CLIENT_CRASHES;
	r->inbox.deaf = true;
	after(random_below(10 * MS), disconnect, r);
}

void requesters_leave_node(unsigned node)
{
	for (struct requester *r = requesters; r < requesters + REQUESTERS; r++) {
		if (!r->inbox.connection || r->node != node)
			continue;
		r->inbox.deaf = true;
		disconnect(r);
	}
}

void requesters_stop(void)
{
	stopped = true;
}
