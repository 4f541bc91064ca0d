/* SPDX-License-Identifier: Apache-2.0 */

/* The shutdowns, the old images and the rule for a cold start. See cold_starts.h. */

#include "checker.h"
#include "clients.h"
#include "cold_starts.h"
#include "stops.h"
#include "world.h"

#define POLL_NS (10 * MS)
/* A stop has ended after two grace periods and a few seconds. */
#define EXIT_NS (20 * SEC)
#define RESUME_NS (30 * SEC)
#define NO_NODE NODES_MAX

enum shutdown { IN_TURN, AT_ONCE, POWER_FAILURE, SHUTDOWN_COUNT };

/* A call that an earlier partition has lost can still break a connection during the shutdown. */
static bool has_lost_connection;

static unsigned count_running(void)
{
	unsigned count = 0;

	for (unsigned node = 0; node < NODES_MAX; node++)
		count += world_is_up(node);
	return count;
}

static unsigned random_running_node(void)
{
	for (;;) {
		unsigned node = world_random_node();

		if (world_is_up(node))
			return node;
	}
}

static bool are_running_nodes_connected(void)
{
	for (unsigned node = 0; node < NODES_MAX; node++) {
		for (unsigned other = 0; other < NODES_MAX; other++) {
			uint64_t id = sim_present_id(scenario.sim, other);

			if (node == other || !world_is_up(node) || !world_is_up(other))
				continue;
			if (!sim_is_connected(scenario.sim, node, id))
				return false;
		}
	}
	return true;
}

static void await_exit(unsigned node)
{
	for (uint64_t waited_ns = 0; world_is_up(node); waited_ns += POLL_NS) {
		has_lost_connection |= !are_running_nodes_connected();
		if (waited_ns >= EXIT_NS) {
			checker_fail("cold start: node %u does not exit after SIGTERM", node);
			world_crash(node);
		}
		run_for(POLL_NS);
	}
}

static void stop_and_await(unsigned node)
{
	world_stop(node);
	await_exit(node);
}

static void run_traffic(uint64_t for_ns)
{
	clients_burst();
	run_for(for_ns);
}

/* Takes an image of a node's logs, while the node runs or during an orderly stop. */
static void take_image(unsigned node)
{
	bool is_stopped = one_in(2);

	NOTE("the operator takes an image of node %u", node);
	if (is_stopped)
		stop_and_await(node);
	persist_save_image(node);
	world_start(node);
	run_for(is_stopped ? 10 * SEC : 0);
	run_traffic(random_below(3 * SEC));
}

/* Ends all nodes. Returns a bit for each node that was told to stop while Raft had a majority. */
static unsigned shut_down(enum shutdown shutdown, unsigned members)
{
	unsigned orderly = 0;

	has_lost_connection = false;
	while (shutdown == IN_TURN && count_running() > 0) {
		unsigned node = random_running_node();

		if (count_running() > members / 2)
			orderly |= 1u << node;
		stop_and_await(node);
		if (one_in(2))
			run_traffic(random_below(4 * SEC));
	}
	for (unsigned node = 0; shutdown == AT_ONCE && node < NODES_MAX; node++) {
		if (!world_is_up(node))
			continue;
		orderly |= 1u << node;
		world_stop(node);
	}
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (shutdown == POWER_FAILURE)
			world_crash(node);
		await_exit(node);
	}
	/* A node whose drain lasts for seconds has in effect stopped after the others. */
	for (unsigned node = 0, stopped = orderly; shutdown == AT_ONCE && node < NODES_MAX;
		node++) {
		if (stops_is_straggler(node, stopped))
			orderly &= ~(1u << node);
	}
	/* A node that reaches no majority exits without its stop positions. */
	return has_lost_connection ? 0 : orderly;
}

/* Returns true if a copy of a queue has stopped in order, and the running nodes are enough. */
static bool must_resume(const struct queue *q, unsigned orderly)
{
	const struct rp_durable_record *r = persist_record(q->name);
	bool has_orderly_copy = false, has_running_copy = false;

	if (r->storage.durability != RP_QUEUE_DISK || count_running() < r->storage.min_copies)
		return false;
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (!persist_is_member(q->name, node))
			continue;
		has_orderly_copy |= orderly >> node & 1;
		has_running_copy |= world_is_up(node);
	}
	return has_orderly_copy && has_running_copy;
}

static bool is_served(const struct queue *q)
{
	unsigned node = persist_dispatcher(q->name);
	enum rp_durable_state state;

	/* An empty queue may end. */
	if (persist_record(q->name)->version == 0)
		return true;
	if (node == NO_NODE || !world_is_up(node))
		return false;
	state = persist_info(node, q->name).state;
	return state == RP_DURABLE_OK || state == RP_DURABLE_DEGRADED;
}

/* Checks that a queue resumes without the missing node and without an operator. */
static void check_resumes(const struct queue *q, unsigned missing)
{
	if (persist_record(q->name)->count == 2 && persist_is_member(q->name, missing))
		counts.single_resumptions++;
	for (uint64_t waited_ns = 0; !is_served(q); waited_ns += POLL_NS) {
		if (waited_ns >= RESUME_NS) {
			checker_fail(
				"cold start: %s does not resume without node %u", q->name, missing);
			return;
		}
		run_for(POLL_NS);
	}
}

void cold_starts_run(void)
{
	const enum shutdown shutdown = (enum shutdown)random_below(SHUTDOWN_COUNT);
	const unsigned members = count_running();
	unsigned imaged = NO_NODE, missing, orderly;

	if (scenario.durability != RP_QUEUE_DISK || scenario.level == LEVEL_NO_FAILURES)
		return;
	if (scenario.founders < 3)
		return;
	NOTE("fault: a cold start after shutdown %d", shutdown);
	counts.cold_starts++;
	checker_on_failure();
	/* The copy sets shrink, so that a majority of the nodes can have only one copy of a set. */
	if (shutdown == POWER_FAILURE || one_in(2)) {
		stop_and_await(random_running_node());
		run_traffic(SEC + random_below(3 * SEC));
	}
	missing = random_running_node();
	/* No rule can find the old image of a queue's only copy. */
	if (scenario.copies != 1 && (shutdown == POWER_FAILURE || one_in(3))) {
		imaged = random_running_node();
		take_image(imaged);
	}
	orderly = shut_down(shutdown, members);
	if (imaged != NO_NODE) {
		NOTE("node %u gets an old image of its logs", imaged);
		counts.old_images++;
		checker_on_silent_loss(imaged);
		persist_restore_image(imaged);
	}
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (node != missing)
			world_start(node);
	}
	for (unsigned i = 0; imaged == NO_NODE && i < scenario.queue_count; i++) {
		if (must_resume(&scenario.queues[i], orderly))
			check_resumes(&scenario.queues[i], missing);
	}
	/* An old image gets the time to take over, and a resumed queue to confirm writes. */
	run_traffic(random_below(15 * SEC));
}
