/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks the guarantees of docs/reference/guarantees.md on simulated clusters with random faults.
 *
 *	sim_guarantees FIRST_SEED COUNT [OPTION]
 *
 * With a COUNT of 1, the program prints the history of the seed. With --corrupt, random bits of the
 * frames between nodes are flipped, and the nodes only have to survive. With --mixed, the clients
 * are those of mixed.h. With --recovery, only the seeds whose clients rejoin their jobs are run,
 * and with --automatic only those with automatic queues. With --short-jobs, every seed has jobs,
 * and most of them qualify for the fast path. With --narrow, the faults strike while the links are
 * overloaded. --digests prints a digest of each seed's history.
 * Each file uses only the files above it:
 *
 *   scenario.c    draws the cluster and the queues of a seed
 *   stops.c       runs the stop guards
 *   world.c       runs the nodes, and plays the operator
 *   checker.c     keeps the history, and checks the guarantees
 *   outcomes.c    does the same for the outcomes of tasks
 *   tasks.c       plays the submitters and the readers of tasks
 *   neighbours.c  puts tasks between the jobs of an automatic queue
 *   definitions.c changes the definitions, and passes them to the nodes
 *   holdings.c    reads what a dispatcher has assigned to a worker
 *   sdk_session.c has the NATS session of an SDK's worker
 *   sdk_workers.c plays such workers for jobs, which issue tickets
 *   sdk_tasks.c   plays such workers for tasks
 *   requesters.c  plays the requesters that have an inbox
 *   workers.c     keeps the slots and the sicknesses of workers
 *   clients.c     plays the producers, the consumers, the workers and the other requesters
 *   mixed.c       plays clients that mix all features on the same queues
 *   newcomers.c   runs the nodes with an empty data directory, and allows only one cluster
 *   faults.c      injects the faults
 *   cold_starts.c shuts the cluster down, and starts it without one node
 *   node_loss.c   loses exactly one node under running jobs or under a backlog
 *   poison.c      ends some seeds with a poison message, or with consumers that crash
 *   main.c        runs the phases of each seed
 */

#include <malloc.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/log.h>
#include <check/durable/check.h>

#include "checker.h"
#include "clients.h"
#include "cold_starts.h"
#include "definitions.h"
#include "faults.h"
#include "mixed.h"
#include "neighbours.h"
#include "node_loss.h"
#include "outcomes.h"
#include "poison.h"
#include "sdk_tasks.h"
#include "sdk_workers.h"
#include "tasks.h"
#include "workers.h"
#include "world.h"

/*
 * A run of at least COVERING_SEEDS must exercise every kind of event. Any change to the code gives
 * each seed another course, so a run that has missed a rare event goes on, up to
 * COVERING_SEEDS_MAX.
 */
#define COVERING_SEEDS 400
#define COVERING_SEEDS_MAX 4000
/* The scenarios with mixed clients or short jobs need only a few common events. */
#define FEW_COVERING_SEEDS 30
#define POLL_NS (50 * MS)
/* The time within which the cluster must recover. A rejected message can wait for a minute. */
#define PATIENCE_NS (120 * SEC)
/* A task can wait for two minutes after each attempt, and a worker may fail several in a row. */
#define WORK_PATIENCE_NS (600 * SEC)
/* A node deletes a surplus copy within this time. */
#define SURPLUS_NS (65 * SEC)
/* The longest ejection ends within this time. */
#define EJECTION_NS (330 * SEC)
/* Without any other fault, a sick pool runs for up to this time before each round. */
#define SICK_NS (20 * SEC)

static bool is_mixed, is_recovery_only, is_automatic_only, has_short_jobs, has_narrow_links;
static bool invariant_is_violated;
static unsigned missing_events;

static const char *find_problem(void)
{
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (world_is_up(node) && !definitions_are_known(node))
			return "a node lacks the latest definitions";
	}
	return world_problem();
}

/* Returns true if a queue lacks a copy, because the nodes have no space for its backlog. */
static bool has_shortage(void)
{
	for (unsigned i = 0; i < scenario.queue_count; i++) {
		if (persist_record(scenario.queues[i].name)->shortage != RP_DURABLE_SHORTAGE_NONE)
			return true;
	}
	return false;
}

/* Restarts the nodes that are down, and waits until the cluster is healthy. */
static bool await_health(void)
{
	const char *problem;

	for (uint64_t waited_ns = 0; (problem = find_problem()); waited_ns += POLL_NS) {
		if (waited_ns >= PATIENCE_NS) {
			checker_fail("G8: %s", problem);
			return false;
		}
		for (unsigned node = 0; node < scenario.options.nodes; node++) {
			if (world_is_member(node) || waited_ns == 0)
				world_start(node);
		}
		/* An intact copy remains, so the checker still allows no loss. */
		if (has_raft() && waited_ns >= 20 * SEC && waited_ns % SEC == 0)
			world_recover_queues();
		/* Under load, the backlog may never become small enough for a small node. */
		if (has_raft() && waited_ns >= 30 * SEC && has_shortage()) {
			clients_set_load(false);
			tasks_wind_down();
		}
		/* A queue gets its copies only if it is in use, and if its backlog fits. */
		if (is_mixed && waited_ns % (10 * SEC) == 3 * SEC) {
			definitions_lift_limits();
			mixed_finish_work();
		}
		run_for(POLL_NS);
	}
	NOTE("the cluster is healthy");
	clients_set_divided(false);
	checker_on_health();
	sdk_tasks_check_holdings();
	outcomes_check_copies();
	return true;
}

/* Jobs whose inbox is gone end one after another, so the patience starts again with each step. */
static bool await_quiet(void)
{
	uint64_t least = UINT64_MAX, progress_ns = now_ns();

	while (least > 0) {
		uint64_t left;

		definitions_lift_limits();
		sdk_tasks_check_holdings();
		clients_unpark_all();
		tasks_wind_down();
		run_for(POLL_NS);
		left = checker_work_left() + (is_mixed ? mixed_work_left() : tasks_work_left());
		if (left < least) {
			least = left;
			progress_ns = now_ns();
		} else if (now_ns() - progress_ns >= WORK_PATIENCE_NS) {
			checker_fail("G8: the nodes keep %" PRIu64
				     " messages, commands, transfers or jobs",
				left);
			return false;
		}
	}
	/* A change that was scheduled under load may have set a limit in the last iteration. */
	definitions_lift_limits();
	return true;
}

/*
 * Checks that every slot takes a job again, so that no slot has leaked and no worker is ejected for
 * good. The jobs of an attempt are also the probes of the workers whose ejections have ended.
 */
static void check_slots_return(void)
{
	uint64_t end_ns = now_ns() + EJECTION_NS;

	for (uint64_t pause_ns = SEC; clients_fill_slots();
		pause_ns = RP_MIN(2 * pause_ns, 20 * SEC)) {
		unsigned handlers;

		workers_set_hung(true);
		run_for(SEC);
		handlers = workers_handlers();
		workers_set_hung(false);
		if (!await_quiet() || handlers == workers_slots())
			return;
		if (now_ns() >= end_ns) {
			checker_fail("slots: only %u of %u slots take a job after the faults",
				handlers, workers_slots());
			return;
		}
		run_for(pause_ns);
	}
}

/* Returns true if a node outside a queue's copy set still has messages of that queue. */
static bool has_surplus_copy(void)
{
	for (unsigned i = 0; i < scenario.queue_count * NODES_MAX; i++) {
		const struct queue *q = &scenario.queues[i / NODES_MAX];
		unsigned node = i % NODES_MAX;
		struct rp_durable_info info;
		bool is_in_set = false;

		if (!world_is_up(node) || q->durability == RP_QUEUE_MEMORY)
			continue;
		info = persist_info(node, q->name);
		for (unsigned k = 0; k < info.copy_count; k++)
			is_in_set |= info.copies[k].node == sim_node_id(node);
		if (!is_in_set && info.messages > 0)
			return true;
	}
	return false;
}

static void run_phases(void)
{
	clients_connect();
	if (!await_health())
		return;
	clients_set_load(true);
	neighbours_set_load(true);
	for (unsigned i = 0; i < scenario.rounds; i++) {
		run_for(random_below(scenario.has_sick_workers ? SICK_NS : SEC / 2));
		faults_run_round();
		if (!await_health())
			return;
	}
	if (scenario.has_recovery && scenario.level > LEVEL_NO_FAILURES && !scenario.corrupt) {
		node_loss_run();
		if (!await_health())
			return;
	}
	if (one_in(2)) {
		cold_starts_run();
		if (!await_health())
			return;
	}
	tasks_fill_quota();
	clients_set_load(false);
	neighbours_set_load(false);
	if (node_loss_has_backlog() && await_quiet() && await_health()) {
		node_loss_run_backlog();
		await_health();
	}
	if (await_quiet() && await_health()) {
		/* A surplus copy counts against the quota, which could then refuse the probes. */
		if (scenario.quota_bytes && has_surplus_copy())
			run_for(SURPLUS_NS);
		/* Once a second, a shard checks its disk's space and frees its spare buffers. */
		run_for(has_raft() ? SEC + POLL_NS : 0);
		/* A probe that waits for a stalled worker could exceed wait_max_ms. */
		run_for(RP_MAX(checker_stalls_end_ns(), now_ns()) - now_ns());
		checker_on_probes();
		clients_probe();
		if (await_quiet() && scenario.has_sick_workers)
			check_slots_return();
		sdk_workers_check_slots();
		if (!scenario.corrupt && !checker_has_failed() && poison_run())
			await_quiet();
	}
	checker_check_end();
	if (checker_has_failed() || scenario.corrupt)
		return;
	/*
	 * These checks take long and depend little on the faults, so each seed makes at most one.
	 */
	switch (random_below(12)) {
	case 0:
		checker_check_idle();
		break;
	case 1:
		checker_check_loss_is_counted();
		break;
	case 2:
		clients_stop();
		checker_check_cleanup();
		break;
	}
}

static void run_mixed_phases(void)
{
	if (!await_health())
		return;
	for (unsigned i = 0; i < scenario.rounds; i++) {
		mixed_set_load(true);
		run_for(random_below(10 * SEC));
		faults_run_round();
		mixed_set_load(false);
		if (!await_health())
			return;
	}
	/* The other seeds end with a backlog, which the nodes must free too. */
	if (!one_in(3)) {
		mixed_finish_work();
		if (!await_quiet())
			return;
		mixed_stop();
		if (one_in(4))
			checker_check_cleanup();
	}
	checker_check_end();
}

static void on_started(unsigned node)
{
	definitions_on_started(node);
	checker_on_started(node);
	outcomes_check_copies();
}

static void on_record_changed(const char *queue, const struct rp_durable_record *old)
{
	checker_on_record_changed(queue, old);
	outcomes_on_record_changed(queue, old);
}

/* Unlike the guarantees, the invariants also hold with corrupt frames. */
static void on_invariant_violated(unsigned node, unsigned shard, const char *report)
{
	printf("seed %" PRIu64 ", %" PRIu64 " ms: invariant violated on node %u, shard %u: %s\n",
		scenario.seed, (uint64_t)(now_ns() / MS), node, shard, report);
	invariant_is_violated = true;
}

/* Returns true if the seed has passed. `digest` depends on every random choice of the seed. */
static bool run_seed(uint64_t seed, bool verbose, bool corrupt, uint64_t *digest)
{
	static const struct world_hooks world_hooks = {on_started, checker_on_exiting,
		on_record_changed, checker_on_recovery, checker_on_drain_approved};
	struct sim_hooks hooks = clients_init();
	const char *leak;

	scenario_draw(seed, verbose, corrupt, is_mixed, has_short_jobs);
	*digest = 0;
	if (is_automatic_only && !scenario.options.has_automatic_queues)
		return true;
	scenario.has_narrow_links = has_narrow_links;
	if (has_narrow_links && scenario.level != LEVEL_ALL)
		return true;
	if (is_recovery_only && !scenario.has_recovery)
		return true;
	if (is_mixed)
		mixed_init(&hooks);
	neighbours_init(&hooks);
	checker_init();
	outcomes_init();
	definitions_init();
	faults_init();
	hooks.tamper = corrupt ? faults_tamper : NULL;
	hooks.check_layer = rp_durable_check;
	hooks.invariant_violated = on_invariant_violated;
	invariant_is_violated = false;
	world_create(&hooks, &world_hooks);
	if (verbose)
		sim_check_always(scenario.sim);
	NOTE("%u nodes, %u shards, durability %d, copies %u, fault level %d, fallback %d",
		scenario.founders, scenario.options.shards, scenario.durability, scenario.copies,
		scenario.level, scenario.options.grpc_fallback);
	if (scenario.options.has_automatic_queues)
		NOTE("the queues on disk are automatic");
	if (is_mixed)
		run_mixed_phases();
	else
		run_phases();
	*digest =
		scenario.rand.state ^ harness.rand.state ^ sim_rand(scenario.sim)->state ^ now_ns();
	leak = world_destroy();
	if (leak)
		printf("seed %" PRIu64 ", at the end: %s\n", seed, leak);
	return !leak && !invariant_is_violated && !checker_has_failed();
}

static void print_event(const char *event, uint64_t count)
{
	printf("%10" PRIu64 " %s\n", count, event);
}

static void note_missing_event(const char *event, uint64_t count)
{
	missing_events += count == 0;
}

static void report_events(void (*report)(const char *event, uint64_t count))
{
	const uint64_t *steps = persist_totals.interrupted_steps;

	faults_report(report);
#define X(name, text) report(text, counts.name);
	EVENTS(X)
#undef X
	report("unsynced writes lost from message logs", persist_totals.lost_writes);
	report("torn writes in message logs", persist_totals.torn_writes);
	report("failed writes to message logs", persist_totals.failed_writes);
	report("deletions undone by a power failure", persist_totals.undone_deletions);
	report("recoveries interrupted by a power failure", persist_totals.interrupted_recoveries);
	report("crashes while a checkpoint writes", steps[PERSIST_STORING]);
	report("crashes while a checkpoint commits", steps[PERSIST_COMMITTING]);
	report("crashes while a checkpoint deletes", steps[PERSIST_DELETING]);
	report("compactions of data files", persist_totals.compactions);
	report("damaged message logs found", persist_totals.damaged_logs);
	report("swaps of records", persist_totals.swaps);
	report("swaps with an unknown outcome", persist_totals.swaps_unknown);
	report("moves of copies", persist_totals.copy_moves);
	report("moves of dispatchers", persist_totals.dispatcher_moves);
	report("writes of keys", totals.writes);
	report("linearizable reads", totals.reads);
	report("unsynced writes lost from Raft logs", totals.lost_writes);
	report("damaged Raft files found", totals.damage_found);
	report("empty disks refused", totals.empty_disks_refused);
	report("changes of the Raft leader", totals.leader_changes);
	report("Raft snapshots installed", totals.snapshots_installed);
}

/* Returns true if a run of `count` seeds has not exercised an event that it must exercise. */
static bool lacks_events(uint64_t count)
{
	if (is_mixed)
		return count >= FEW_COVERING_SEEDS &&
		       !(counts.jobs_succeeded && counts.tasks_succeeded && counts.removals);
	if (has_short_jobs)
		return count >= FEW_COVERING_SEEDS &&
		       !(counts.jobs_fast > counts.jobs_promoted && counts.jobs_promoted &&
			       counts.commands_in_runs);
	if (has_narrow_links)
		return count >= FEW_COVERING_SEEDS && checker_link_refusals() == 0;
	if (is_automatic_only)
		return count >= COVERING_SEEDS && !counts.neighbours;
	if (is_recovery_only)
		return count >= COVERING_SEEDS &&
		       !(counts.rejoins_memory && counts.rejoins_durable);
	missing_events = 0;
	report_events(note_missing_event);
	return count >= COVERING_SEEDS && missing_events > 0;
}

static void on_abort(int number)
{
	fprintf(stderr, "seed %" PRIu64 " has failed an assertion\n", scenario.seed);
}

int main(int argc, char **argv)
{
	uint64_t first, count, failed = 0, digest = 0, other;
	const char *option = argc == 4 ? argv[3] : "";
	bool corrupt = strcmp(option, "--corrupt") == 0;
	bool prints_digests = strcmp(option, "--digests") == 0;

	is_mixed = strcmp(option, "--mixed") == 0;
	is_recovery_only = strcmp(option, "--recovery") == 0;
	is_automatic_only = strcmp(option, "--automatic") == 0;
	has_short_jobs = strcmp(option, "--short-jobs") == 0;
	has_narrow_links = strcmp(option, "--narrow") == 0;
	if (argc != 3 + (has_narrow_links || corrupt || is_mixed || is_automatic_only ||
				is_recovery_only || has_short_jobs || prints_digests)) {
		fprintf(stderr,
			"usage: sim_guarantees FIRST_SEED COUNT [--automatic | --corrupt | --digests | --mixed | --narrow | --recovery | --short-jobs]\n");
		return 2;
	}
	first = strtoull(argv[1], NULL, 0);
	count = strtoull(argv[2], NULL, 0);
	setvbuf(stdout, NULL, _IOLBF, 0);
	rp_log_set_level(count == 1 ? RP_LOG_INFO : RP_LOG_CRIT);
	signal(SIGABRT, on_abort);
	/* Each seed reuses the memory of the previous seed, which saves page faults. */
	mallopt(M_MMAP_THRESHOLD, 32 << 20);
	mallopt(M_TRIM_THRESHOLD, 1 << 30);
	sim_eal_start();
	for (uint64_t seed = first; seed < first + count; seed++) {
		failed += !run_seed(seed, count == 1, corrupt, &other);
		if (seed == first)
			digest = other;
		if (prints_digests)
			printf("seed %" PRIu64 " has the digest %016" PRIx64 "\n", seed, other);
		if (seed + 1 == first + count && count < COVERING_SEEDS_MAX && lacks_events(count))
			count++;
	}
	if (count > 1 && !corrupt)
		report_events(print_event);
	printf("%" PRIu64 " passed, %" PRIu64 " failed\n", count - failed, failed);
	if (lacks_events(count)) {
		printf("the seeds have not exercised the events that have the count 0\n");
		return 1;
	}
	if (count > 1 && failed == 0 && run_seed(first, false, corrupt, &other) &&
		other != digest) {
		printf("a second run of seed %" PRIu64 " differs from the first run\n", first);
		return 1;
	}
	return failed > 0;
}
