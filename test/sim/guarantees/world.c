/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the cluster of a scenario, and acts as the cluster's operator. See world.h. */

#include <stdio.h>
#include <stdlib.h>

#include <queue/inspect.h>

#include "checker.h"
#include "newcomers.h"
#include "stops.h"
#include "world.h"

/* The daemon compares the peers with the Raft members at this interval. */
#define PEERS_NS (100 * MS)

/* The daemon's default of stop.grace_ms, and the interval at which it checks the verdict. */
#define STOP_GRACE_NS (5 * SEC)
#define VERDICT_POLL_NS (5 * MS)

#define RECOVER_AGAIN_NS (3 * SEC)

enum drain { DRAIN_OFF, DRAIN_ASKING, DRAIN_ASKING_FORCED, DRAIN_ON };

/* The state that ends with the process of a node. */
struct process {
	enum drain drain;
	bool is_avoided;
	bool is_aside;	      /* The member stutters, and sheds its work as in a drain. */
	uint64_t stop_by_ns;  /* After SIGTERM, the end of the wait for a safe stop; otherwise 0. */
	bool is_handing_over; /* The node is a Raft leader that looks for a successor. */
	/* The operator's `ringpostctl recover` for each queue. `done` is NULL unless it is open. */
	struct recovery {
		struct rp_raft_adapter_query query;
		const struct queue *queue;
	} recoveries[QUEUES_MAX];
};

/* The operator's plan for the node at one address. */
enum role { ROLE_VACANT, ROLE_JOINING, ROLE_MEMBER, ROLE_LEAVING, ROLE_EMPTIED };

static struct world {
	struct world_hooks hooks;
	uint64_t members_wake_ns;
	enum role roles[NODES_MAX];
	unsigned wanted_size, joined;
	uint64_t started_ns[NODES_MAX];
	uint64_t replace_ns[NODES_MAX]; /* When the operator replaces a node with ROLE_EMPTIED. */
	bool has_published[NODES_MAX];	/* The cluster has recorded the member's data directory. */
	struct process processes[NODES_MAX];
	uint64_t recovered_ns[QUEUES_MAX]; /* When the operator last recovered a queue, or 0. */
} world;

/* ---- Raft on the simulator's clock ---- */

static void wake_members(uint64_t at_ns);

static void follow_member(unsigned node)
{
	const struct rp_raft *raft = harness.nodes[node].raft;
	bool is_aside = raft && rp_raft_status(raft)->behind == RP_RAFT_BEHIND_STUTTER;
	struct process *p = &world.processes[node];

	if (is_aside == p->is_aside || !world_is_up(node) || sim_is_frozen(scenario.sim, node))
		return;
	NOTE("node %u %s", node, is_aside ? "steps aside" : "returns");
	p->is_aside = is_aside;
	counts.steps_aside += is_aside;
	sim_drain(scenario.sim, node, is_aside || p->drain == DRAIN_ON);
}

static void run_members(void *unused)
{
	if (now_ns() != world.members_wake_ns)
		return;
	world.members_wake_ns = RP_NEVER;
	wake_members(persist_run_members());
	for (unsigned node = 0; node < scenario.options.nodes; node++)
		follow_member(node);
}

static void wake_members(uint64_t at_ns)
{
	at_ns = RP_MAX(at_ns, now_ns() + 1);
	if (!has_raft() || at_ns >= world.members_wake_ns)
		return;
	world.members_wake_ns = at_ns;
	after(at_ns - now_ns(), run_members, NULL);
}

/* ---- The Raft adapter on the simulator's rings ---- */

static void send_to_shard(unsigned node, unsigned shard, const struct rp_ring_msg *m)
{
	rp_queue_proxy_send(sim_queue_proxy(scenario.sim, node), shard, m);
}

static void send_to_control(unsigned node, unsigned shard, const struct rp_ring_msg *m)
{
	rp_datapath_send(sim_datapath(scenario.sim, node, shard), RP_DATAPATH_CONTROL, m);
}

static bool is_connected(unsigned node, uint64_t peer)
{
	return sim_is_connected(scenario.sim, node, peer);
}

static void on_shard_started(unsigned node, unsigned shard, unsigned shards, struct rp_queues *qs)
{
	static const enum rp_ring_msg_type shard_types[] = RP_RAFT_ADAPTER_SHARD_TYPES;
	static const enum rp_ring_msg_type control_types[] = RP_RAFT_ADAPTER_CONTROL_TYPES;
	struct persist_node *n = &persist.nodes[node];

	for (size_t i = 0; i < RP_ARRAY_SIZE(shard_types); i++)
		rp_datapath_set_handler(sim_datapath(scenario.sim, node, shard), shard_types[i],
			rp_raft_adapter_shard_on_message, &n->disks[shard].end);
	for (size_t i = 0; i < RP_ARRAY_SIZE(control_types); i++)
		rp_queue_proxy_set_handler(sim_queue_proxy(scenario.sim, node), control_types[i],
			rp_raft_adapter_on_message, &n->raft_adapter);
	persist_shard_start(node, shard, shards, qs);
}

/* ---- The Raft members ---- */

/* If the cluster has refused a node's Raft member, the node transfers all queues and exits. */
static void on_expelled(unsigned node)
{
	NOTE("the cluster has refused node %u", node);
	if (!sim_is_stopping(scenario.sim, node))
		sim_stop(scenario.sim, node);
}

/* Returns a member whose control thread runs, for a request that is about to be made, or NULL. */
static struct member *random_member(void)
{
	struct member *n = &harness.nodes[world_random_node()];

	if (!n->raft || n->paused_ns > now_ns())
		return NULL;
	harness.now_ns = RP_MAX(harness.now_ns, now_ns());
	wake_members(0);
	return n;
}

void world_use_keys(void)
{
	struct member *n = random_member();

	if (n)
		clients_request(n);
}

/*
 * Makes a node's peers follow the list of Raft members, as
 * lib/node/control/cluster/raft_transport.c does.
 */
static void follow_members(unsigned node)
{
	const struct member *n = &harness.nodes[node];
	const struct rp_raft_machine *machine;
	struct rp_raft_server server;
	unsigned wanted = 0;

	if (!n->raft || n->paused_ns > now_ns())
		return;
	machine = rp_raft_machine(n->raft);
	for (uint32_t i = 0; rp_raft_server_get(n->raft, i, &server); i++)
		wanted |= 1u << server.id % 10;
	for (uint32_t i = 0; i < machine->member_count; i++)
		wanted |= 1u << machine->members[i].id % 10;
	for (unsigned other = 0; other < NODES_MAX; other++) {
		if (other != node && (wanted >> other & 1 || rp_raft_status(n->raft)->ready))
			sim_set_peer(scenario.sim, node, other, wanted >> other & 1);
	}
}

/* ---- Nodes ---- */

bool world_is_up(unsigned node)
{
	return node < scenario.options.nodes && !sim_is_down(scenario.sim, node);
}

unsigned world_random_node(void)
{
	for (;;) {
		unsigned node = (unsigned)random_below(scenario.options.nodes);

		if (sim_present_id(scenario.sim, node) != 0)
			return node;
	}
}

/* A new node without links may be cut off in effect, so the operator waits for the links. */
static bool awaits_links(unsigned node)
{
	unsigned peers = 0;

	if (now_ns() > world.started_ns[node] + 3 * SEC)
		return false;
	for (unsigned other = 0; other < NODES_MAX; other++)
		peers += other != node && world_is_up(other);
	return sim_bundles(scenario.sim, node) < peers;
}

/* In Raft mode, the daemon serves once the Raft member has restored the store. */
static bool has_store(unsigned node)
{
	if (!has_raft())
		return true;
	return harness.nodes[node].raft &&
	       rp_raft_adapter_has_ticked(&persist.nodes[node].raft_adapter);
}

static bool is_serving(unsigned node)
{
	const struct process *p = &world.processes[node];
	bool is_leaving = p->stop_by_ns != 0 || p->drain != DRAIN_OFF || p->is_avoided;

	return sim_is_serving(scenario.sim, node) && !is_leaving && has_store(node) &&
	       !awaits_links(node);
}

void world_set_avoided(unsigned node, bool is_avoided)
{
	world.processes[node].is_avoided = is_avoided;
}

int world_serving_node(unsigned preferred)
{
	for (unsigned i = 0; i < scenario.options.nodes; i++) {
		unsigned node = (preferred + i) % scenario.options.nodes;

		if (is_serving(node))
			return (int)node;
	}
	return -1;
}

int world_client_node(unsigned preferred)
{
	bool gathers = scenario.has_short_jobs && !one_in(3);

	return world_serving_node(gathers ? 0 : preferred);
}

struct rp_queues *world_engine(unsigned node, const struct queue *q)
{
	uint32_t hash = rp_queue_hash(q->name, strlen(q->name));

	return rp_datapath_queues(sim_datapath(
		scenario.sim, node, rp_hash_pick(hash, sim_shards(scenario.sim, node))));
}

struct rp_queues_totals world_totals(unsigned node, unsigned shard)
{
	struct rp_queues_totals t;

	rp_queues_totals(rp_datapath_queues(sim_datapath(scenario.sim, node, shard)), &t);
	return t;
}

unsigned world_dispatcher(const struct queue *q)
{
	for (unsigned node = 0; node < NODES_MAX; node++) {
		struct rp_queue_info info;

		if (world_is_up(node) &&
			rp_queue_info(world_engine(node, q), span_of(q->name), &info) && info.local)
			return node;
	}
	return world_random_node();
}

uint32_t world_epoch(const struct queue *q)
{
	return has_raft() ? persist_record(q->name)->epoch : 0;
}

enum rp_queue_durability world_durability(const struct rp_durable_record *r)
{
	return r->storage.durability == RP_QUEUE_REPLICATED && r->storage.copies == 1
		       ? RP_QUEUE_MEMORY
		       : r->storage.durability;
}

static void start(unsigned node)
{
	NOTE("node %u starts with id %" PRIu64, node, sim_present_id(scenario.sim, node));
	world.started_ns[node] = now_ns();
	newcomers_stop(node);
	sim_restart(scenario.sim, node);
	wake_members(0);
	world.hooks.started(node);
}

void world_start(unsigned node)
{
	const struct member *n = &harness.nodes[node];

	if (newcomers_kind(node) == NEWCOMER_UNMOUNTED)
		newcomers_stop(node);
	if (world_is_up(node) || sim_present_id(scenario.sim, node) == 0)
		return;
	if (newcomers_kind(node) != NEWCOMER_NONE)
		return;
	/* The stamps of a new process must be later than the stamps of the previous process. */
	run_for(100 * RP_NS_PER_US);
	/* A member with a damaged disk refuses to start. A member with an empty disk tries. */
	if (!world_is_up(node) && sim_present_id(scenario.sim, node) != 0 &&
		(!n->lost || n->disk.state.length == 0))
		start(node);
}

static void count_events(unsigned node)
{
	for (unsigned shard = 0; shard < sim_shards(scenario.sim, node); shard++) {
		struct rp_queue_counters c = world_totals(node, shard).counters;
		struct rp_durable_stats stats = {0};

		if (persist.nodes[node].disks[shard].durable)
			rp_durable_stats(
				persist.nodes[node].disks[shard].durable, now_ns(), &stats);
		counts.checkpoints += stats.checkpoints;
		counts.read_bytes += stats.log_read_bytes;
		counts.scrubbed_bytes += stats.scrubbed_bytes;
		counts.repairs += stats.messages_repaired;
		counts.transfers += c.transfers_out;
		counts.split_brains += c.ownership_lost;
		counts.resends += c.resends;
		counts.returns += c.returns;
		counts.ack_timeouts += c.ack_timeouts;
		counts.trials += c.trials;
		counts.jobs_fast += c.jobs_fast;
		counts.jobs_promoted += c.jobs_promoted;
		counts.commands_in_runs += c.commands_in_runs;
		counts.settlements_repeated += c.settlements_repeated;
		counts.settlements_forwarded += c.settlements_forwarded;
		counts.ejections += c.ejections;
		counts.confirmations_missed += c.confirmations_missed;
		counts.commands_duplicate += c.commands_duplicate;
	}
}

void world_crash(unsigned node)
{
	if (!world_is_up(node))
		return;
	NOTE("node %u exits", node);
	world.hooks.exiting(node);
	count_events(node);
	sim_crash(scenario.sim, node);
	memset(&world.processes[node], 0, sizeof(world.processes[node]));
}

static void on_stopped(void *ctx, unsigned node)
{
	world_crash(node);
}

static unsigned node_of(const struct process *p)
{
	return (unsigned)(p - world.processes);
}

/* Starts or refuses a drain once the guard has a verdict. */
static void continue_drain(void *process)
{
	struct process *p = process;
	unsigned node = node_of(p);
	enum rp_stop_verdict verdict = stops_report(node)->verdict;

	if (p->drain != DRAIN_ASKING && p->drain != DRAIN_ASKING_FORCED)
		return;
	if (verdict == RP_VERDICT_PENDING || sim_is_frozen(scenario.sim, node)) {
		after(VERDICT_POLL_NS, continue_drain, p);
		return;
	}
	if (verdict == RP_VERDICT_UNSAFE && p->drain == DRAIN_ASKING) {
		NOTE("node %u refuses to drain: %s", node, stops_report(node)->reasons.obstacle);
		counts.drains_refused++;
		world_cancel_drain(node);
		return;
	}
	NOTE("node %u drains", node);
	p->drain = DRAIN_ON;
	sim_drain(scenario.sim, node, true);
	if (verdict == RP_VERDICT_SAFE && harness.nodes[node].raft) {
		counts.drains_approved++;
		world.hooks.drain_approved(node);
	}
}

void world_drain(unsigned node, bool is_forced)
{
	world.processes[node].drain = is_forced ? DRAIN_ASKING_FORCED : DRAIN_ASKING;
	stops_intend(node, RP_STOP_DRAIN, is_forced);
	continue_drain(&world.processes[node]);
}

void world_cancel_drain(unsigned node)
{
	struct process *p = &world.processes[node];

	if (p->drain == DRAIN_ON)
		sim_drain(scenario.sim, node, p->is_aside);
	if (p->drain != DRAIN_OFF)
		stops_intend(node, RP_STOP_NONE, false);
	p->drain = DRAIN_OFF;
}

bool world_is_draining(unsigned node)
{
	return world.processes[node].drain == DRAIN_ON;
}

static bool delays_stop(const struct process *p)
{
	const struct rp_stop_report *report = stops_report(node_of(p));

	if (sim_is_frozen(scenario.sim, node_of(p)))
		return true;
	if (now_ns() >= p->stop_by_ns)
		return false;
	if (sim_has_sessions(scenario.sim, node_of(p)))
		return true;
	return rp_stop_should_wait(report) || (p->is_handing_over && report->has_majority);
}

static void continue_stop(void *process)
{
	struct process *p = process;
	unsigned node = node_of(p);

	if (p->stop_by_ns == 0)
		return;
	if (delays_stop(p)) {
		after(VERDICT_POLL_NS, continue_stop, p);
		return;
	}
	NOTE("node %u stops waiting; %s", node, stops_report(node)->reasons.obstacle);
	counts.stops_unsafe += stops_report(node)->verdict == RP_VERDICT_UNSAFE;
	p->stop_by_ns = 0;
	if (!sim_is_stopping(scenario.sim, node))
		sim_stop(scenario.sim, node);
}

static void on_handed_over(void *process, const struct rp_raft_result *result)
{
	struct process *p = process;

	p->is_handing_over = false;
}

/* A Raft leader also transfers the leadership, as in lib/node/control/lifecycle/stop.c. */
void world_stop(unsigned node)
{
	struct process *p = &world.processes[node];
	const struct member *n = &harness.nodes[node];

	p->stop_by_ns = now_ns() + STOP_GRACE_NS;
	stops_intend(node, RP_STOP_EXIT, true);
	sim_dismiss_clients(scenario.sim, node);
	if (n->raft && rp_raft_status(n->raft)->leader == n->id) {
		p->is_handing_over = true;
		rp_raft_move_leader(n->raft, 0, on_handed_over, p);
		persist_wake_member(node);
	}
	continue_stop(p);
}

void world_freeze(unsigned node, uint64_t for_ns)
{
	struct member *n = &harness.nodes[node];

	sim_freeze(scenario.sim, node, now_ns() + for_ns);
	n->paused_ns = RP_MAX(n->paused_ns, now_ns() + for_ns);
}

/* ---- The operator ---- */

static unsigned count_role(enum role role)
{
	unsigned count = 0;

	for (unsigned i = 0; i < NODES_MAX; i++)
		count += world.roles[i] == role;
	return count;
}

bool world_is_member(unsigned node)
{
	return world.roles[node] == ROLE_MEMBER;
}

bool world_is_growing(void)
{
	return count_role(ROLE_JOINING) + count_role(ROLE_EMPTIED) > 0;
}

bool world_grow(void)
{
	if (world.wanted_size == NODES_MAX)
		return false;
	world.wanted_size++;
	return true;
}

void world_remove(unsigned node, bool replace)
{
	world.roles[node] = ROLE_LEAVING;
	world.wanted_size -= !replace && world.wanted_size > scenario.founders;
	harness.shrinking = true;
}

static uint64_t new_id(unsigned node)
{
	return sim_node_id(node) + 10 * ++world.joined;
}

static void start_newcomer(unsigned node, uint64_t id)
{
	newcomers_start(node, one_in(3) ? NEWCOMER_WITHOUT_SECRET : NEWCOMER_WITH_SECRET, id);
}

void world_start_emptied(unsigned node)
{
	world.roles[node] = ROLE_EMPTIED;
	world.replace_ns[node] = now_ns() + random_below(4 * SEC);
	start_newcomer(node, new_id(node));
}

/* Gives an address to a new member, which has a new id and empty disks. */
static void begin_joining(unsigned node, uint64_t id)
{
	struct member *n = &harness.nodes[node];

	counts.members_replaced += world.roles[node] == ROLE_EMPTIED;
	world.roles[node] = ROLE_JOINING;
	world.has_published[node] = false;
	sim_replace(scenario.sim, node, 0);
	n->id = id;
	n->founder = n->lost = n->disk_full = false;
	disk_wipe(&n->disk);
	persist_wipe(node);
}

/* Every new node gets the list of all addresses in use, as the pods of the Helm chart do. */
static unsigned listed_addresses(void)
{
	unsigned listed = 0;

	for (unsigned node = 0; node < NODES_MAX; node++)
		listed |= (unsigned)(world.roles[node] != ROLE_VACANT) << node;
	return listed;
}

static void on_admitted(unsigned node, uint64_t id)
{
	if (world.roles[node] == ROLE_EMPTIED) {
		if (now_ns() < world.replace_ns[node])
			checker_fail(
				"one cluster: the emptied node %u has evicted its member", node);
		begin_joining(node, id);
	}
	counts.members_added += world.roles[node] == ROLE_JOINING;
	world.roles[node] = ROLE_MEMBER;
	sim_replace(scenario.sim, node, id);
	start(node);
}

static bool has_volume(unsigned node)
{
	return world.roles[node] == ROLE_MEMBER && world.has_published[node] &&
	       newcomers_kind(node) == NEWCOMER_NONE;
}

/*
 * Lets members that are down run without their volumes. Only one member needs to keep its volume.
 */
static void unmount_volumes(void)
{
	unsigned volumes = 0;

	for (unsigned node = 0; node < NODES_MAX; node++) {
		const struct member *n = &harness.nodes[node];

		world.has_published[node] |= n->raft && rp_raft_status(n->raft)->ready;
		if (newcomers_kind(node) == NEWCOMER_UNMOUNTED && world.roles[node] != ROLE_MEMBER)
			newcomers_stop(node);
		volumes += has_volume(node);
	}
	for (unsigned node = 0; node < NODES_MAX && volumes > 1; node++) {
		if (!has_volume(node) || world_is_up(node) || !one_in(4))
			continue;
		counts.volumes_unmounted++;
		newcomers_start(node, NEWCOMER_UNMOUNTED, 0);
		volumes--;
	}
}

static void propose(enum rp_raft_command_type type, uint64_t id, bool learner)
{
	struct member *via = random_member();

	if (via)
		clients_propose(via, (struct rp_raft_command){.type = type,
					     .member = id,
					     .number = learner,
					     .urls = newcomers_url(id % 10)});
}

/* Takes the next step for one address. */
static void operate_node(unsigned node, const struct rp_raft_machine *machine)
{
	struct member *n = &harness.nodes[node];
	const struct rp_raft_member *listed = n->id ? rp_raft_member_find(machine, n->id) : NULL;
	unsigned planned = NODES_MAX - count_role(ROLE_VACANT) - count_role(ROLE_LEAVING);
	enum role *role = &world.roles[node];

	if (*role == ROLE_VACANT && planned < world.wanted_size) {
		begin_joining(node, new_id(node));
		start_newcomer(node, n->id);
	} else if (*role == ROLE_EMPTIED && !listed) {
		begin_joining(node, newcomers_id(node));
	} else if (*role == ROLE_JOINING && !listed) {
		if (newcomers_kind(node) == NEWCOMER_WITHOUT_SECRET)
			propose(RP_RAFT_MEMBER_ADD, n->id, one_in(2));
	} else if (*role == ROLE_MEMBER && listed && listed->learner && !listed->is_joining) {
		counts.promotions += listed->disk != 0;
		propose(RP_RAFT_MEMBER_PROMOTE, n->id, false);
	} else if (*role == ROLE_LEAVING && !listed && world_is_up(node)) {
		/*
		 * The node usually exits without the operator, but may know none of the
		 * present members.
		 */
		if (one_in(30))
			world_crash(node);
	} else if (*role == ROLE_LEAVING && !listed) {
		NOTE("node %u has been removed", node);
		*role = ROLE_VACANT;
		counts.members_removed++;
		n->id = 0;
		n->lost = false;
		sim_replace(scenario.sim, node, 0);
	}
}

static bool is_unwanted(uint64_t id)
{
	unsigned node = (unsigned)(id % 10);

	if (id == newcomers_id(node))
		return false;
	if (world.roles[node] == ROLE_EMPTIED)
		return now_ns() >= world.replace_ns[node];
	return !member_find(id) || world.roles[node] == ROLE_LEAVING;
}

/* Repeats the commands of `etcdctl member` until the member list matches the roles. */
static void operate(void)
{
	struct member *best = most_advanced();
	const struct rp_raft_machine *machine;

	if (!best || best->applied < persist.applied)
		return;
	machine = rp_raft_machine(best->raft);
	for (uint32_t i = 0; i < machine->member_count; i++) {
		uint64_t id = machine->members[i].id;

		if (is_unwanted(id))
			propose(RP_RAFT_MEMBER_REMOVE, id, false);
	}
	/* A step can crash the member that owns `machine`. */
	for (unsigned node = 0; node < NODES_MAX && best->raft; node++)
		operate_node(node, machine);
}

static void on_tick(void *unused)
{
	for (unsigned node = 0; node < NODES_MAX; node++)
		follow_members(node);
	unmount_volumes();
	newcomers_run();
	if (one_in(3))
		operate();
	after(PEERS_NS, on_tick, NULL);
}

static void on_recovery_answered(struct rp_raft_adapter_query *query)
{
	const struct recovery *recovery = RP_CONTAINER_OF(query, struct recovery, query);

	query->done = NULL;
	if (query->loss_status != 0)
		return;
	NOTE("the operator recovers %s", query->name);
	world.recovered_ns[recovery->queue - scenario.queues] = now_ns();
	world.hooks.recovery(recovery->queue);
}

static void start_recovery(unsigned node, const struct queue *q)
{
	struct recovery *recovery = &world.processes[node].recoveries[q - scenario.queues];

	if (recovery->query.done || !harness.nodes[node].raft)
		return;
	*recovery = (struct recovery){
		{.type = RP_RAFT_ADAPTER_ACCEPT_LOSS, .done = on_recovery_answered}, q};
	strcpy(recovery->query.name, q->name);
	rp_raft_adapter_query_start(&persist.nodes[node].raft_adapter, &recovery->query);
}

void world_recover_queues(void)
{
	for (unsigned q = 0; q < scenario.queue_count; q++) {
		const char *name = scenario.queues[q].name;
		const struct rp_durable_record *r = persist_record(name);
		unsigned node = world_random_node();
		/*
		 * In a scenario with disks, more nodes may crash than a replicated queue survives.
		 */
		bool waits = world_durability(r) == RP_QUEUE_REPLICATED &&
			     scenario.durability == RP_QUEUE_DISK;

		for (unsigned i = 0; i < r->count; i++)
			waits |= !member_find(r->copy_set[i].node);
		/* The copy that a recovery has chosen may only then turn out to be damaged. */
		waits |= world.recovered_ns[q] &&
			 now_ns() - world.recovered_ns[q] < RECOVER_AGAIN_NS;
		if (waits && sim_is_serving(scenario.sim, node))
			start_recovery(node, &scenario.queues[q]);
	}
}

bool world_move(const struct queue *q, unsigned node)
{
	struct rp_durable_record r = *persist_record(q->name);
	struct member *via = random_member();
	struct rp_durable_mail *swap;
	uint64_t expected = r.version;

	if (!via || r.count == 0 || r.move.to || rp_durable_record_is_memory(&r))
		return false;
	r.version = rp_rand_u64(&scenario.rand) | 2;
	r.move.from = r.copy_set[random_below(r.count)].node;
	r.move.to = harness.nodes[node].id;
	swap = rp_durable_swap_mail(span_of(q->name), expected, &r);
	rp_durable_registry_propose(&persist.nodes[via - harness.nodes].registry, swap, NULL);
	via->run_ns = 0;
	free(swap);
	return true;
}

/* ---- Health ---- */

static bool raft_is_healthy(void)
{
	struct member *best = most_advanced();

	for (unsigned i = 0; i < NODES_MAX; i++) {
		if (harness.nodes[i].raft && harness.nodes[i].paused_ns > now_ns())
			return false;
	}
	return best && count_role(ROLE_MEMBER) == world.wanted_size &&
	       count_role(ROLE_VACANT) == NODES_MAX - world.wanted_size && has_converged(best) &&
	       rp_raft_machine(best->raft)->member_count == world.wanted_size &&
	       rp_raft_status(best->raft)->voters == world.wanted_size;
}

static bool queue_is_healthy(const struct queue *q)
{
	enum rp_queue_durability wanted = q->changing ? q->changing->durability : q->durability;

	/* An automatic queue needs no record until it has a message. */
	if (is_automatic_now(q))
		wanted = persist_record(q->name)->version ? RP_QUEUE_DISK : RP_QUEUE_MEMORY;
	if (wanted == RP_QUEUE_MEMORY && !persist_record(q->name)->version)
		return true;
	return persist_is_healthy(q->name) && world_durability(persist_record(q->name)) >= wanted;
}

static bool has_stop_intents(void)
{
	struct rp_stop_intents intents;

	rp_stop_intents_read(rp_raft_machine(most_advanced()->raft), &intents);
	return intents.count > 0;
}

const char *world_problem(void)
{
	if (has_raft() && !raft_is_healthy())
		return "Raft has not recovered";
	for (unsigned node = 0; node < scenario.options.nodes; node++) {
		if (sim_present_id(scenario.sim, node) && world_serving_node(node) != (int)node)
			return "a node does not serve";
	}
	if (!sim_is_joined(scenario.sim))
		return "the nodes have not joined";
	for (unsigned q = 0; q < scenario.queue_count; q++) {
		if (!queue_is_healthy(&scenario.queues[q]))
			return "a durable queue has not regained its copies";
	}
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (!persist_is_intact(node))
			return "a node has not repaired its files";
		if (stops_report(node)->awaits_refill)
			return "a node still waits for its copies";
	}
	if (has_raft() && has_stop_intents())
		return "a node has not withdrawn its intent to stop";
	return NULL;
}

static void describe_copy(unsigned node, const char *name)
{
#define X(name, word) word,
	static const char *const states[] = {RP_DURABLE_STATES(X)};
#undef X
	struct rp_durable_info info = persist_info(node, name);

	printf("    %s, epoch %u, %" PRIu64 " messages", states[info.state], info.epoch,
		info.messages);
	for (unsigned k = 0; k < info.copy_count; k++)
		printf(", %" PRIu64 " %s", info.copies[k].node, info.copies[k].state);
	printf("\n");
}

static void describe_inbox(void *ctx, const struct rp_queue_info *info)
{
	if (rp_inbox_home(info->name))
		printf("  %.*s at node %u: dispatcher %" PRIu64 ", epoch %u\n",
			(int)info->name.length, info->name.data, *(unsigned *)ctx, info->dispatcher,
			info->epoch);
}

void world_describe(void)
{
	for (unsigned node = 0; node < NODES_MAX; node++) {
		for (unsigned i = 0; world_is_up(node) && i < sim_shards(scenario.sim, node); i++) {
			const struct rp_queues *qs =
				rp_datapath_queues(sim_datapath(scenario.sim, node, i));
			uint64_t ids[16];
			uint32_t count = rp_queues_select_recent(
				qs, RP_ARRAY_SIZE(ids), /* inboxes= */ true, ids);

			rp_queues_list_ids(qs, ids, count, describe_inbox, &node);
		}
	}
	for (unsigned i = 0; i < scenario.queue_count * NODES_MAX; i++) {
		const struct queue *q = &scenario.queues[i / NODES_MAX];
		unsigned node = i % NODES_MAX;
		struct rp_queue_info info = {0};

		if (!world_is_up(node))
			continue;
		rp_queue_info(world_engine(node, q), span_of(q->name), &info);
		printf("  %s at node %u: dispatcher %" PRIu64
		       ", %u ready, %u unacked, %u delayed, %u ending, %u commands\n",
			q->name, node, info.dispatcher, info.ready, info.unacked, info.delayed,
			info.ending, info.pending);
		if (q->durability != RP_QUEUE_MEMORY)
			describe_copy(node, q->name);
	}
}

/* ---- Life cycle ---- */

/* Starts the founders at different times. A founder may crash soon after its decision. */
static void found_cluster(void)
{
	unsigned victim = (unsigned)random_below(scenario.founders);

	for (unsigned node = 0; node < scenario.founders; node++)
		world.roles[node] = ROLE_MEMBER;
	on_tick(NULL);
	for (unsigned node = 0; node < scenario.founders; node++) {
		newcomers_start(node, NEWCOMER_FOUNDER, sim_node_id(node));
		run_for(random_below(300 * MS));
	}
	if (scenario.level != LEVEL_ALL || !world_is_up(victim))
		return;
	checker_on_failure();
	world_crash(victim);
	run_for(random_below(4 * SEC));
	world_start(victim);
}

void world_create(const struct sim_hooks *clients, const struct world_hooks *hooks)
{
	static struct persist_ops ops = {.now = now_ns,
		.send_to_shard = send_to_shard,
		.send_to_control = send_to_control,
		.is_connected = is_connected,
		.member_started = stops_on_member_started,
		.member_ran = stops_run,
		.wake_members = wake_members,
		.expelled = on_expelled};
	static const struct newcomer_hooks newcomer_hooks = {listed_addresses, on_admitted};
	struct sim_hooks all = *clients;

	world = (struct world){
		.hooks = *hooks, .members_wake_ns = RP_NEVER, .wanted_size = scenario.founders};
	all.stopped = on_stopped;
	if (has_raft()) {
		all.leave = stops_leave;
		all.shard_started = on_shard_started;
		all.shard_polled = persist_shard_poll;
		all.shard_crashing = persist_shard_crash;
	}
	scenario.sim = sim_create(&scenario.options, &all);
	ops.record_changed = hooks->record_changed;
	persist_init(scenario.seed, has_raft() ? scenario.founders : 0, sim_node_id(0), &ops);
	persist.file_bytes = scenario.file_bytes;
	persist.interrupts_recovery = true;
	persist.rebalance_ns = one_in(2) ? SEC : 0;
	persist.stop_wait_ns = random_below(10 * SEC);
	persist.refill_bytes_per_s = one_in(2) ? 1u << 20 : 0;
	harness.hooks.failing = world_describe;
	harness.snapshot_entries = 4 + (uint32_t)random_below(20);
	/* The records must change even while the alarm NOSPACE refuses the keys of clients. */
	harness.quota_bytes = one_in(4) ? 600 : 0;
	newcomers_init(&newcomer_hooks);
	if (has_raft()) {
		found_cluster();
		return;
	}
	for (unsigned node = 0; node < scenario.founders; node++) {
		world.roles[node] = ROLE_MEMBER;
		start(node);
	}
}

const char *world_destroy(void)
{
	const char *leak;

	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (world_is_up(node))
			count_events(node);
	}
	leak = sim_destroy(scenario.sim);
	persist_fini();
	newcomers_fini();
	return leak;
}
