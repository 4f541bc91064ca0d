/* SPDX-License-Identifier: Apache-2.0 */

/* Loses one node under running jobs or under a backlog. See node_loss.h. */

#include "clients.h"
#include "node_loss.h"
#include "sdk_tasks.h"
#include "sdk_workers.h"
#include "world.h"

#define POLL_NS (100 * MS)
#define CALM_POLLS 200
/* Even a queue without a second copy is served again within the 25 s of G12. */
#define OUTAGE_NS_MAX (14 * SEC)
/* The clients of a silent node leave within this time. */
#define NOTICE_NS_MAX (8 * SEC)
/*
 * A node that is cut off still answers its clients, which leave only when it has lost its leader.
 * The simulator's resume time is so short that an earlier departure would count as a crash.
 */
#define CUT_NOTICE_NS_MIN (3 * SEC)
/* The other nodes have a leader, and have raised their epochs, after this time. */
#define DEFENDED_NS (8 * SEC)
/* A cancellation must take effect before the worker gives a lost job up by itself. */
#define SURVIVAL_NS (REJOIN_NS - 2 * SEC)
/* A full pool has this many jobs for each slot, so that its backlog outlasts the loss. */
#define JOBS_PER_SLOT 5
/* This long after the node's return, every dispatcher knows of the loss. */
#define NOTICED_NS (4 * SEC)
/* This long after the node's return, the running jobs of lost inboxes have timed out too. */
#define SETTLED_NS (12 * SEC)
/* A slot may stand free beside a waiting job for this long. */
#define IDLE_NS_MAX (2 * SEC)
/* Consumers with a small prefetch need longer than RP_DURABLE_AHEAD_NS for so many messages. */
#define BACKLOG 100

static void set_cut_off(unsigned node, bool is_cut)
{
	for (unsigned other = 0; other < scenario.options.nodes; other++) {
		if (other == node)
			continue;
		harness.cut[node][other] = harness.cut[other][node] = is_cut;
		sim_cut(scenario.sim, node, other, is_cut, is_cut);
		sim_cut(scenario.sim, other, node, is_cut, is_cut);
	}
}

static void await_silent_node(unsigned node, uint64_t outage_ns, uint64_t notice_ns_min)
{
	uint64_t notice_ns = notice_ns_min + random_below(NOTICE_NS_MAX - notice_ns_min);

	run_for(RP_MIN(notice_ns, outage_ns));
	if (notice_ns >= outage_ns)
		return;
	clients_leave_node(node);
	run_for(outage_ns - notice_ns);
}

/* Returns the epoch with which a node dispatches a memory queue, or 0. */
static uint32_t local_epoch(unsigned node, const struct queue *q)
{
	struct rp_queue_info info = {0};

	if (world_is_up(node) && q->durability == RP_QUEUE_MEMORY)
		rp_queue_info(world_engine(node, q), span_of(q->name), &info);
	return info.local ? info.epoch : 0;
}

/* Checks that a node that is cut off would win no queue from Raft's majority. */
static void check_defence(unsigned victim)
{
	for (unsigned i = 0; i < scenario.queue_count * NODES_MAX; i++) {
		const struct queue *q = &scenario.queues[i / NODES_MAX];
		uint32_t claimed = local_epoch(victim, q);
		uint32_t defended = local_epoch(i % NODES_MAX, q);

		if (i % NODES_MAX == victim || claimed == 0 || defended == 0)
			continue;
		EXPECT(defended > claimed, "defence: node %u would take %s from the majority",
			victim, q->name);
	}
}

static void cut_off(unsigned node, uint64_t outage_ns)
{
	NOTE("node %u is cut off", node);
	set_cut_off(node, true);
	world_set_avoided(node, true);
	await_silent_node(node, outage_ns, CUT_NOTICE_NS_MIN);
	if (outage_ns >= DEFENDED_NS)
		check_defence(node);
	world_set_avoided(node, false);
	set_cut_off(node, false);
}

/* Returns the time by which the surviving jobs and their handlers must have ended. */
static uint64_t lose_node(unsigned node)
{
	uint64_t end_ns = now_ns() + SURVIVAL_NS;
	uint64_t outage_ns = random_below(one_in(4) ? SEC : OUTAGE_NS_MAX);

	if (scenario.level < LEVEL_ALL || one_in(3)) {
		world_crash(node);
		run_for(outage_ns);
		world_start(node);
	} else if (has_raft() && scenario.founders > 1 && !one_in(3)) {
		/* The partition can lose the revocation of a confirmed cancellation. */
		end_ns += REJOIN_NS;
		cut_off(node, outage_ns);
	} else {
		/* So can a dispatcher that thaws, and has yet to learn of its successor. */
		if (node == world_dispatcher(scenario.jobs))
			end_ns += REJOIN_NS;
		NOTE("node %u freezes", node);
		world_freeze(node, outage_ns);
		await_silent_node(node, outage_ns, /* notice_ns_min= */ 0);
	}
	NOTE("node %u returns", node);
	return end_ns;
}

static bool is_calm(void)
{
	return checker_is_calm_since(now_ns()) && clients_are_present() && !world_problem();
}

static unsigned choose_victim(bool is_full)
{
	unsigned callers_node = requesters_random_node();

	if (is_full && world_is_up(callers_node) && !one_in(3))
		return callers_node;
	return one_in(2) ? world_dispatcher(scenario.jobs) : world_random_node();
}

/* Checks that the pool works for the living callers again, soon after the node has returned. */
static void check_progress(void)
{
	run_for(NOTICED_NS);
	checker_on_loss_noticed();
	run_for(SETTLED_NS - NOTICED_NS);
	for (uint64_t end_ns = now_ns() + 2 * IDLE_NS_MAX; now_ns() < end_ns;) {
		const struct message *waiting = checker_waiting_job(now_ns() - IDLE_NS_MAX);
		bool has_idle_slot = sdk_workers_have_idle_slot(now_ns() - IDLE_NS_MAX);

		EXPECT(!waiting || !has_idle_slot || world_problem(),
			"progress: job %u waits beside a free slot", waiting->number);
		counts.full_pools += waiting != NULL;
		run_for(IDLE_NS_MAX / 4);
	}
}

void node_loss_run(void)
{
	bool is_full = one_in(3);
	const struct message *open;
	uint64_t end_ns;

	for (unsigned i = 0; i < CALM_POLLS && !is_calm(); i++)
		run_for(POLL_NS);
	clients_submit_long_jobs();
	if (is_full)
		clients_submit_jobs(JOBS_PER_SLOT * sdk_workers_slots());
	run_for(random_below(SEC));
	requesters_cancel_endless(NOTICE_NS_MAX / 2);
	if (!is_calm())
		return;
	checker_on_node_loss();
	end_ns = lose_node(choose_victim(is_full));
	if (is_full)
		check_progress();
	while (checker_open_survivor() && now_ns() < end_ns)
		run_for(POLL_NS);
	open = checker_open_survivor();
	EXPECT(!open, "G12: job %u or its handler does not end after the loss of one node",
		open->number);
}

/* Puts the backlog, and returns true once every put is confirmed. */
static bool put_backlog(const struct queue *q)
{
	const struct message *backlog[BACKLOG];
	uint64_t end_ns = now_ns() + 10 * SEC;

	for (unsigned i = 0; i < BACKLOG; i++)
		backlog[i] = clients_put_plain(q, /* is_poison= */ false);
	for (unsigned i = 0; i < BACKLOG; i++) {
		while (!backlog[i]->confirmed && now_ns() < end_ns)
			run_for(MS);
	}
	return now_ns() < end_ns;
}

bool node_loss_has_backlog(void)
{
	const struct queue *q = &scenario.queues[0];

	if (scenario.level < LEVEL_ALL || scenario.corrupt || q->content != CONTENT_MESSAGES)
		return false;
	if (q->changing || q->has_attributes || q->sheds_tasks)
		return false;
	return q->durability != RP_QUEUE_MEMORY;
}

void node_loss_run_backlog(void)
{
	const struct queue *q = &scenario.queues[0];
	unsigned node;

	if (!checker_has_space(2 * BACKLOG) || !put_backlog(q))
		return;
	node = world_dispatcher(q);
	NOTE("node %u is cut off under a backlog", node);
	counts.backlogs_interrupted++;
	checker_on_failure();
	set_cut_off(node, true);
	/*
	 * The next dispatcher does not know the last deliveries. It refuses their retries and
	 * rejections, and its own deliveries can overtake those refusals.
	 */
	sdk_tasks_set_failing(true);
	run_for(random_below(SEC));
	sdk_tasks_set_failing(false);
	if (one_in(2))
		world_crash(node);
	run_for(random_below(DEFENDED_NS));
	set_cut_off(node, false);
}
