/* SPDX-License-Identifier: Apache-2.0 */

/* The kinds of faults, and the rounds in which the faults strike. See faults.h. */

#include "checker.h"
#include "clients.h"
#include "definitions.h"
#include "faults.h"
#include "world.h"

#define ACTIVE_MAX 16

/* The clusters in which a kind of fault can occur. */
enum needs { ANY, NO_RAFT, RAFT, DISK };

struct kind {
	const char *name;
	enum level level; /* A fault above LEVEL_NO_FAILURES is a failure. */
	enum needs needs;
	unsigned weight;
	/* Begins the fault at a node. Returns false if the fault is not possible now. */
	bool (*begin)(unsigned node);
	void (*end)(unsigned node); /* NULL for a fault that ends by itself. */
};

static struct faults {
	uint64_t enabled; /* A bit for each kind. */
	bool in_round;
	unsigned losses_left; /* The number of copies that the round may still destroy. */
	struct active {
		const struct kind *kind;
		unsigned node;
	} active[ACTIVE_MAX];
	unsigned active_count;
	uint64_t stalls_ns[NODES_MAX]; /* The length of the stalls of a node that stutters, or 0. */
} faults;

static void await_next_fault(void);
static void overlap_faults(void);
static void aim_crash(unsigned node);

/* Returns a random node other than `node`, or `node` if that node is alone. */
static unsigned other_node(unsigned node)
{
	unsigned other = node;

	for (unsigned i = 0; i < 20 && other == node; i++)
		other = world_random_node();
	return other;
}

static bool is_running(unsigned node)
{
	return world_is_up(node) && !sim_is_frozen(scenario.sim, node);
}

static bool may_lose_copy(void)
{
	if (faults.losses_left == 0)
		return false;
	faults.losses_left--;
	return true;
}

/* Returns true if the end of a node's process stays within the guarantees. */
static bool may_exit(unsigned node)
{
	return world_is_up(node) && (scenario.durability != RP_QUEUE_REPLICATED || may_lose_copy());
}

/* ---- Clients ---- */

static bool reconnect_client(unsigned node)
{
	clients_disturb(CLIENT_RECONNECTS);
	return true;
}

static bool crash_client(unsigned node)
{
	clients_disturb(CLIENT_CRASHES);
	return true;
}

static bool stall_client(unsigned node)
{
	clients_disturb(CLIENT_STALLS);
	return true;
}

static bool deliver_late_resume(unsigned node)
{
	clients_disturb(CLIENT_RESUMES_LATE);
	return true;
}

static bool stop_worker(unsigned node)
{
	return clients_stop_worker();
}

static void restart_workers(unsigned node)
{
	clients_restart_workers();
}

/* ---- The operator ---- */

/* Returns true if another node serves, and a node has its links to the others. */
static bool has_successor(unsigned node)
{
	return world_serving_node(node + 1) != (int)node && sim_knows_peers(scenario.sim, node);
}

/*
 * Returns true if a serving node may leave whatever its stop guard says. Without a failure, the
 * operator leaves a successor, and in a Raft cluster takes out only one node of a healthy cluster.
 */
static bool may_leave(unsigned node)
{
	if (has_successor(node) && !(has_raft() && world_problem()))
		return true;
	if (checker_is_calm_since(now_ns()))
		return false;
	/* The outage may last longer than the recovery from the earlier failure. */
	checker_on_failure();
	return true;
}

static bool drain(unsigned node)
{
	bool is_calm = checker_is_calm_since(now_ns());

	if (world_serving_node(node) != (int)node)
		return false;
	/* The guard alone has to keep the guarantees, however many nodes are out already. */
	if (has_raft() && is_calm && has_successor(node)) {
		world_drain(node, false);
		return true;
	}
	if (!may_leave(node))
		return false;
	world_drain(node, has_raft() && one_in(2));
	return true;
}

static bool stop(unsigned node)
{
	if (world_serving_node(node) != (int)node || !may_leave(node) || !may_exit(node))
		return false;
	/* A queue with a single copy is offline while its node is down. */
	if (scenario.copies == 1)
		checker_on_failure();
	world_stop(node);
	return true;
}

/* A reload gives one node random limits and timeouts. */
static bool reload(unsigned node)
{
	struct rp_queue_proxy_limits l = sim_limits(scenario.sim);

	l.grpc_fallback = scenario.corrupt || one_in(2);
	l.message_bytes = 1u << random_below(17);
	l.queue_depth = 1u << random_below(17);
	l.queue_bytes = 1ull << random_below(29);
	l.resume_ns = (10 + random_below(30)) * 100 * MS;
	l.idle_ns = (1 + random_below(60)) * SEC;
	checker_on_limits(true);
	sim_set_limits(scenario.sim, node, &l);
	return true;
}

static void restore_limits(unsigned node)
{
	const struct rp_queue_proxy_limits l = sim_limits(scenario.sim);

	checker_on_limits(false);
	sim_set_limits(scenario.sim, node, &l);
}

/* The controller reacts to a node's new rack. Other moves come from an outdated view. */
static bool move_queue(unsigned node)
{
	static const char *const racks[] = {"", "a", "a", "b"};

	persist.nodes[node].rack = racks[random_below(RP_ARRAY_SIZE(racks))];
	return world_move(&scenario.queues[one_in(2) ? random_below(scenario.queue_count) : 0],
		world_random_node());
}

static bool may_aim(const struct queue *q)
{
	return scenario.aims_at_changes && scenario.level > LEVEL_NO_FAILURES &&
	       q->durability != RP_QUEUE_MEMORY && faults.active_count < ACTIVE_MAX / 2;
}

/* Crashes the dispatcher of a memory queue as soon as the queue has its first record. */
static void interrupt_conversion(const struct queue *q)
{
	const struct rp_durable_record *r = persist_record(q->name);

	for (unsigned i = 0; i < 4000 && !r->version; i++)
		run_for(250 * RP_NS_PER_US);
	if (r->version &&
		(world_durability(r) == RP_QUEUE_MEMORY || (q->is_automatic && r->count == 0)))
		aim_crash(persist_dispatcher(q->name));
}

/* Changes a definition or a consumer group, or removes a queue, most often for the first queue. */
static void change_queue(void)
{
	const struct queue *q =
		&scenario.queues[one_in(2) ? random_below(scenario.queue_count) : 0];
	bool is_node_down = false;

	for (unsigned node = 0; node < scenario.founders; node++)
		is_node_down |= !world_is_up(node);
	if (q->content != CONTENT_REPLIES && one_in(is_node_down ? 2 : may_aim(q) ? 3 : 6)) {
		if (may_aim(q) && !is_node_down && scenario.founders > 1)
			aim_crash(persist_dispatcher(q->name));
		clients_remove_queue(q);
	} else {
		definitions_change(q);
		if (may_aim(q) && (q->changing->durability || is_automatic_now(q)) &&
			!persist_record(q->name)->version)
			interrupt_conversion(q);
	}
	if (one_in(3))
		clients_change_group(q);
}

static void set_zones(unsigned a, unsigned b, bool isolated)
{
	if (a == b)
		return;
	if (isolated)
		checker_on_removal_barrier();
	sim_set_zone_isolated(scenario.sim, a, b, isolated);
	sim_set_zone_isolated(scenario.sim, b, a, isolated);
}

static bool isolate_zone(unsigned node)
{
	for (unsigned other = 0; other < scenario.options.nodes; other++)
		set_zones(node, other, true);
	checker_on_zone(node, true);
	return true;
}

/* The zone rules separate two nodes that all other nodes reach. */
static bool isolate_pair(unsigned node)
{
	set_zones(node, other_node(node), true);
	return true;
}

static void join_zone(unsigned node)
{
	for (unsigned other = 0; other < scenario.options.nodes; other++)
		set_zones(node, other, false);
	checker_on_zone(node, false);
}

static void set_peers(unsigned node, bool is_peer)
{
	for (unsigned other = 0; other < scenario.options.nodes; other++) {
		if (other == node || !sim_present_id(scenario.sim, other))
			continue;
		sim_set_peer(scenario.sim, node, other, is_peer);
		sim_set_peer(
			scenario.sim, other, node, is_peer && sim_present_id(scenario.sim, node));
	}
}

/* Reloads remove a running node from the peers, so that the node forms a cluster of its own. */
static bool remove_peer(unsigned node)
{
	clients_set_divided(true);
	checker_on_removal_barrier();
	set_peers(node, false);
	return true;
}

static void add_peer(unsigned node)
{
	set_peers(node, true);
}

/* Adds a member, removes a running member, or does both. */
static bool change_members(unsigned node)
{
	if (scenario.founders == 1)
		return false;
	if (one_in(3)) {
		/* Two nodes may join at once. */
		bool has_grown = one_in(2) && world_grow();

		return world_grow() || has_grown;
	}
	if (!world_is_member(node) || harness.shrinking || !may_lose_copy())
		return false;
	world_remove(node, false);
	return true;
}

/* ---- Nodes ---- */

static bool slow_down(unsigned node)
{
	sim_set_slow(scenario.sim, node, 5 * MS);
	return true;
}

static void speed_up(unsigned node)
{
	sim_set_slow(scenario.sim, node, 0);
}

static bool crash(unsigned node)
{
	if (!may_exit(node))
		return false;
	checker_on_failure();
	world_crash(node);
	if (one_in(3))
		world_start(node);
	return true;
}

static bool is_writing(void)
{
	for (unsigned node = 0; node < NODES_MAX; node++) {
		if (harness.nodes[node].raft && harness.nodes[node].write)
			return true;
		if (persist_is_busy(node, RP_DURABLE_LOG_WRITER) ||
			persist_is_busy(node, RP_DURABLE_QUEUE_WRITER))
			return true;
	}
	return false;
}

/* The power usually fails while a write is in progress. */
static bool cut_power(unsigned node)
{
	checker_on_failure();
	if (!one_in(4)) {
		clients_burst();
		if (one_in(2))
			world_use_keys();
		for (unsigned i = 0; i < 40 && !is_writing(); i++)
			run_for(250 * RP_NS_PER_US);
	}
	for (node = 0; node < NODES_MAX; node++)
		world_crash(node);
	return true;
}

/* The power of all nodes fails while one node is in a random step of its background work. */
static bool interrupt_checkpoint(unsigned node)
{
	enum persist_step step = (enum persist_step)random_below(PERSIST_STEP_COUNT);

	checker_on_failure();
	for (unsigned i = 0; i < 3000 && !persist_is_in_step(node, step); i++) {
		if (i % 500 == 0)
			clients_burst();
		run_for(MS);
	}
	for (node = 0; node < NODES_MAX; node++)
		world_crash(node);
	return true;
}

static void start_all(unsigned node)
{
	for (node = 0; node < scenario.options.nodes; node++)
		world_start(node);
}

/* A node crashes and never returns. The operator may or may not remove the node from the peers. */
static bool lose_node(unsigned node)
{
	if (!world_is_up(node) || other_node(node) == node)
		return false;
	checker_on_failure();
	world_crash(node);
	sim_replace(scenario.sim, node, 0);
	if (one_in(2))
		set_peers(node, false);
	return true;
}

static bool freeze(unsigned node)
{
	if (!is_running(node))
		return false;
	checker_on_failure();
	world_freeze(node, random_below(7 * SEC));
	if (one_in(2))
		clients_leave_node(node);
	return true;
}

static void stall_again(void *slot)
{
	const uint64_t *stall_ns = slot;
	unsigned node = (unsigned)(stall_ns - faults.stalls_ns);

	if (*stall_ns == 0)
		return;
	checker_on_failure();
	if (is_running(node))
		world_freeze(node, *stall_ns);
	after(*stall_ns + 100 * MS, stall_again, slot);
}

/* The node runs only in short bursts, and often for long enough to step aside. */
static bool stutter(unsigned node)
{
	if (faults.stalls_ns[node] != 0)
		return false;
	faults.stalls_ns[node] = 200 * MS + random_below(one_in(3) ? 2 * SEC : 600 * MS);
	stall_again(&faults.stalls_ns[node]);
	run_for(random_below(20 * SEC));
	return true;
}

static void end_stutter(unsigned node)
{
	faults.stalls_ns[node] = 0;
}

static bool stall_raft(unsigned node)
{
	struct member *n = &harness.nodes[node];

	n->paused_ns = RP_MAX(n->paused_ns, now_ns() + random_below(6 * SEC));
	return true;
}

static bool skew_clock(unsigned node)
{
	checker_on_removal_barrier();
	sim_set_skew(scenario.sim, node, one_in(2) ? 300000000 : -300000000);
	return true;
}

static void set_clock(unsigned node)
{
	sim_set_skew(scenario.sim, node, 0);
}

/* ---- The network ---- */

static bool reset_streams(unsigned node)
{
	if (!is_running(node))
		return false;
	/* The delivery state of a durable queue is sent once, so a reset can lose that state. */
	if (has_raft() && world_problem())
		checker_on_failure();
	checker_on_reset();
	sim_reset_streams(scenario.sim, node, other_node(node));
	return true;
}

static bool reset_links(unsigned node)
{
	unsigned other = other_node(node);

	if (!is_running(node) || other == node)
		return false;
	sim_reset_links(scenario.sim, node, other);
	return true;
}

static bool spoil_cable(unsigned node)
{
	double fraction = (double)(5 + random_below(45)) / 100;

	checker_on_failure();
	sim_port_loss(scenario.sim, node, 0, one_in(4) ? 0 : fraction, one_in(4) ? 0 : fraction);
	run_for(random_below(10 * SEC));
	return true;
}

static void replace_cable(unsigned node)
{
	sim_port_loss(scenario.sim, node, 0, 0, 0);
}

static void cut_path(unsigned from, unsigned to, bool frames, bool calls)
{
	/* Only the frames on the gRPC fallback can be corrupted, because TCP has checksums. */
	sim_cut(scenario.sim, from, to, frames || (scenario.corrupt && faults.in_round), calls);
}

/* Replaces the partition. A partition usually cuts links, gRPC calls and Raft alike. */
static bool cut_network(unsigned node)
{
	enum { FRAMES = 1, CALLS = 2, RAFT_MESSAGES = 4 };
	static const unsigned partial[] = {FRAMES, FRAMES | CALLS, CALLS | RAFT_MESSAGES};
	unsigned layers = one_in(3) ? partial[random_below(RP_ARRAY_SIZE(partial))] : ~0u;
	bool one_way = false;

	partition(&harness.nodes[node]);
	for (unsigned a = 0; a < scenario.options.nodes; a++) {
		for (unsigned b = 0; b < scenario.options.nodes; b++) {
			bool cut = a != b && harness.cut[a][b];

			cut_path(a, b, cut && (layers & FRAMES), cut && (layers & CALLS));
			if (!cut || !world_is_up(a) || !world_is_up(b))
				continue;
			NOTE("the path from node %u to node %u is cut, in layers %u", a, b,
				layers & 7);
			one_way |= !harness.cut[b][a];
		}
	}
	if (!(layers & RAFT_MESSAGES))
		memset(harness.cut, 0, sizeof(harness.cut));
	counts.partitions_one_way += one_way;
	return true;
}

static void heal_network(unsigned node)
{
	memset(harness.cut, 0, sizeof(harness.cut));
	for (unsigned i = 0; i < NODES_MAX * NODES_MAX; i++)
		cut_path(i / NODES_MAX, i % NODES_MAX, false, false);
}

/* Raft's messages are lost, delayed and reordered, and its writes are slow. */
static void impair_raft(void)
{
	harness.loss_percent = one_in(2) ? (uint32_t)random_below(15) : 0;
	harness.delay_ms = 1 + (uint32_t)random_below(15);
	harness.disk_ms = 1 + (uint32_t)random_below(15);
}

static void repair_raft(void)
{
	harness.loss_percent = 0;
	harness.delay_ms = harness.disk_ms = 1;
}

void faults_tamper(uint8_t *bytes, size_t length)
{
	if (faults.in_round && length > 0 && one_in(10))
		bytes[random_below(RP_MIN(length, 400u))] ^= (uint8_t)(1u << random_below(8));
}

/* ---- Disks ---- */

static bool slow_down_disk(unsigned node)
{
	static const uint64_t latencies_ns[] = {200 * MS, SEC, 10 * SEC};

	persist.nodes[node].disk_latency_ns =
		latencies_ns[random_below(RP_ARRAY_SIZE(latencies_ns))];
	return true;
}

static void speed_up_disk(unsigned node)
{
	persist.nodes[node].disk_latency_ns = PERSIST_DISK_LATENCY_NS;
}

static bool fill_disk(unsigned node)
{
	harness.nodes[node].disk_full = true;
	return true;
}

static void free_disk(unsigned node)
{
	harness.nodes[node].disk_full = false;
}

/* Damages a message log in a way that the node can detect, and leaves Raft's files intact. */
static bool damage_log(unsigned node)
{
	const char *queue = scenario.queues[0].name;
	struct persist_node *n = &persist.nodes[node];
	uint64_t kind = random_below(4);

	if (!may_lose_copy())
		return false;
	checker_on_failure();
	if (kind >= 2)
		world_crash(node);
	if (kind == 0) {
		uint32_t hash = rp_queue_hash(queue, strlen(queue));

		n->disks[rp_hash_pick(hash, n->shards)].fail_next_write = true;
	} else if (kind == 3 && one_in(2)) {
		counts.deleted_logs++;
		persist_wipe(node);
	} else if (kind == 3) {
		counts.deleted_files += persist_delete_queue_file(node);
	} else {
		/* Several flips can also destroy what a manifest would restore. */
		for (uint64_t i = one_in(2) ? 1 : 1 + random_below(30); i > 0; i--)
			counts.bit_flips += persist_flip_bit(node, true);
	}
	return true;
}

/* Damages the files of the queues. A running node must repair the files without a restart. */
static bool damage_queue_files(unsigned node)
{
	if (!may_lose_copy())
		return false;
	checker_on_failure();
	if (one_in(2))
		counts.deleted_files += persist_delete_queue_file(node);
	for (uint64_t i = 1 + random_below(4); i > 0; i--)
		counts.queue_bit_flips += persist_flip_queue_bit(node);
	return true;
}

/* Damages other messages in each copy, so that no copy is intact. */
static bool damage_all_copies(unsigned node)
{
	const struct queue *q = &scenario.queues[0];
	uint64_t salt = random_below(NODES_MAX);
	bool has_damaged = false;

	if (faults.losses_left == 0)
		return false;
	for (unsigned i = 0; i < 40; i++) {
		uint64_t id = checker_waiting_id(q);

		has_damaged |=
			persist_damage_message((unsigned)((id + salt) % NODES_MAX), q->name, id);
	}
	faults.losses_left -= has_damaged;
	return has_damaged;
}

/* A node recovers from a damaged log only by a restart. */
static void restart(unsigned node)
{
	world_crash(node);
	for (unsigned shard = 0; shard < PERSIST_SHARDS_MAX; shard++)
		persist.nodes[node].disks[shard].fail_next_write = false;
	world_start(node);
}

/* Empties the whole data directory or damages Raft's files. The operator replaces the member. */
static bool lose_disk(unsigned node)
{
	struct member *n = &harness.nodes[node];

	if (!world_is_member(node) || world_is_growing() || !may_lose(n) || !may_lose_copy())
		return false;
	checker_on_failure();
	world_crash(node);
	world_remove(node, true);
	if (!disk_lose(n))
		return true;
	persist_wipe(node);
	/* A node that keeps its id reaches Raft, whose members must refuse the node. */
	if (one_in(2))
		world_start(node);
	else
		world_start_emptied(node);
	return true;
}

/*
 * Loses synced writes without a trace. The node returns with an old image of its message logs, or
 * with damage that looks like a torn write. Only a comparison with another copy reveals that loss,
 * so the round destroys no further copy.
 */
static void lose_synced_writes(unsigned node)
{
	const char *queue = scenario.queues[0].name;
	uint64_t kind = random_below(6);
	bool old_image = kind >= 3;

	for (unsigned i = 0; i < 20 && old_image && !persist_is_member(queue, node); i++)
		node = world_random_node();
	if (old_image) {
		persist_save_image(node);
		for (uint64_t i = 1 + random_below(3); i > 0; i--)
			await_next_fault();
	}
	NOTE("node %u %s", node,
		old_image ? "gets an old image of its logs" : "loses synced writes");
	checker_on_failure();
	checker_on_silent_loss(node);
	faults.losses_left = 0;
	if (!one_in(3))
		cut_power(node);
	world_crash(node);
	if (old_image) {
		counts.old_images++;
		persist_restore_image(node);
	} else if (kind == 0) {
		counts.bit_flips += persist_flip_bit(node, false);
	} else {
		counts.zeroed_tails++;
		persist_zero_tails(node, 1 + random_below(8192));
	}
	/* The nodes with the other copies often start much later. */
	for (unsigned i = 0; i < NODES_MAX; i++) {
		if (i == node || !persist_is_member(queue, i) || one_in(5))
			world_start(i);
	}
	if (one_in(2))
		run_for(random_below(20 * SEC));
	else
		overlap_faults();
}

/* ---- Rounds ---- */

static const struct kind kinds[] = {
	{"reconnects of a client", LEVEL_NO_FAILURES, ANY, 3, reconnect_client},
	{"crashes of a client", LEVEL_NO_FAILURES, ANY, 1, crash_client},
	{"clients that stop reading", LEVEL_NO_FAILURES, ANY, 1, stall_client},
	{"late resumes", LEVEL_NO_FAILURES, ANY, 3, deliver_late_resume},
	{"workers that stop", LEVEL_NO_FAILURES, ANY, 3, stop_worker, restart_workers},
	{"drains", LEVEL_NO_FAILURES, ANY, 3, drain, world_cancel_drain},
	{"stops", LEVEL_NO_FAILURES, ANY, 2, stop, world_start},
	{"reloads", LEVEL_NO_FAILURES, ANY, 1, reload, restore_limits},
	{"moves and new racks", LEVEL_NO_FAILURES, RAFT, 4, move_queue},
	{"slow nodes", LEVEL_NO_FAILURES, ANY, 1, slow_down, speed_up},
	{"stream resets", LEVEL_NO_FAILURES, ANY, 3, reset_streams},
	{"crashes of one node", LEVEL_CRASHES, ANY, 5, crash, world_start},
	{"crashes of all nodes", LEVEL_CRASHES, DISK, 3, cut_power, start_all},
	{"crashes that aim at a checkpoint", LEVEL_CRASHES, DISK, 4, interrupt_checkpoint,
		start_all},
	{"nodes that never return", LEVEL_CRASHES, NO_RAFT, 2, lose_node},
	{"freezes", LEVEL_ALL, ANY, 4, freeze},
	{"nodes that stutter", LEVEL_ALL, ANY, 2, stutter, end_stutter},
	{"lossy cables", LEVEL_ALL, ANY, 2, spoil_cable, replace_cable},
	{"partitions", LEVEL_ALL, ANY, 9, cut_network, heal_network},
	{"link resets", LEVEL_ALL, ANY, 1, reset_links},
	{"skewed clocks", LEVEL_ALL, NO_RAFT, 2, skew_clock, set_clock},
	{"nodes in a zone of their own", LEVEL_ALL, NO_RAFT, 3, isolate_zone, join_zone},
	{"pairs that the zones separate", LEVEL_ALL, NO_RAFT, 2, isolate_pair, join_zone},
	{"peers removed by a reload", LEVEL_ALL, NO_RAFT, 2, remove_peer, add_peer},
	{"stalled Raft members", LEVEL_ALL, RAFT, 2, stall_raft},
	{"changes of the members", LEVEL_ALL, RAFT, 4, change_members},
	{"lost data directories", LEVEL_ALL, RAFT, 4, lose_disk},
	{"full disks", LEVEL_ALL, RAFT, 2, fill_disk, free_disk},
	{"slow disks", LEVEL_ALL, DISK, 3, slow_down_disk, speed_up_disk},
	{"damaged message logs", LEVEL_ALL, DISK, 5, damage_log, restart},
	{"damaged files of queues", LEVEL_ALL, DISK, 4, damage_queue_files},
	{"damaged messages in all copies", LEVEL_ALL, DISK, 6, damage_all_copies},
};

static uint64_t uses[RP_ARRAY_SIZE(kinds)];

void faults_report(void (*fn)(const char *name, uint64_t count))
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(kinds); i++)
		fn(kinds[i].name, uses[i]);
}

static bool is_possible(const struct kind *k)
{
	return k->level <= scenario.level &&
	       (k->needs == ANY || k->needs == (has_raft() ? RAFT : NO_RAFT) ||
		       (k->needs == DISK && scenario.durability == RP_QUEUE_DISK));
}

void faults_init(void)
{
	faults = (struct faults){0};
	while (faults.enabled == 0) {
		for (size_t i = 0; i < RP_ARRAY_SIZE(kinds); i++)
			faults.enabled |= (uint64_t)(is_possible(&kinds[i]) && !one_in(3)) << i;
	}
}

static size_t choose_kind(void)
{
	for (;;) {
		size_t i = random_below(RP_ARRAY_SIZE(kinds));

		if (faults.enabled >> i & 1 && random_below(10) < kinds[i].weight)
			return i;
	}
}

/* Returns the dispatcher of a queue, the Raft leader or any node. */
static unsigned choose_victim(void)
{
	const struct member *leader = member_find(harness.last_leader);
	unsigned node =
		one_in(2) ? world_dispatcher(&scenario.queues[random_below(scenario.queue_count)])
		: leader && one_in(2) ? (unsigned)(leader - harness.nodes)
				      : world_random_node();

	return sim_present_id(scenario.sim, node) != 0 ? node : world_random_node();
}

static size_t kind_of(bool (*begin)(unsigned node))
{
	size_t i = 0;

	while (kinds[i].begin != begin)
		i++;
	return i;
}

static void begin_fault_at(size_t i, unsigned node)
{
	const struct kind *k = &kinds[i];

	NOTE("fault: %s, node %u", k->name, node);
	if (!k->begin(node)) {
		NOTE("the fault is not possible now");
		return;
	}
	uses[i]++;
	if (k->level > LEVEL_NO_FAILURES)
		checker_on_failure();
	if (k->end)
		faults.active[faults.active_count++] = (struct active){k, node};
}

static void begin_fault(size_t i)
{
	begin_fault_at(i, choose_victim());
}

static void aim_crash(unsigned node)
{
	if (node < NODES_MAX)
		begin_fault_at(kind_of(crash), node);
}

static void reset_job_dispatcher(void *ctx)
{
	unsigned node = world_dispatcher(scenario.jobs);

	if (faults.in_round && node < NODES_MAX)
		begin_fault_at(kind_of(reset_streams), node);
}

void faults_on_final_chunk(void)
{
	bool is_enabled = faults.enabled >> kind_of(reset_streams) & 1;

	if (is_enabled && one_in(4))
		after(0, reset_job_dispatcher, NULL);
}

static void end_random_fault(void)
{
	struct active *a = &faults.active[random_below(faults.active_count)], ending = *a;

	NOTE("end of fault: %s, node %u", ending.kind->name, ending.node);
	*a = faults.active[--faults.active_count];
	ending.kind->end(ending.node);
}

/*
 * Lets time pass. The next fault often strikes while a transfer, a swap or a write is in progress.
 */
static void await_next_fault(void)
{
	uint64_t swaps = persist_totals.swaps, kind = random_below(6);

	if (kind < 2 && has_raft() && scenario.level > LEVEL_NO_FAILURES) {
		for (unsigned i = 0; i < 1000 && persist_totals.swaps == swaps; i++)
			run_for(4 * MS);
	} else if (kind == 2 || kind == 3) {
		run_for(random_below(scenario.level == LEVEL_NO_FAILURES ? 2 * SEC : 9 * SEC));
	} else {
		/* Each order of magnitude is about equally likely. */
		run_for(random_below(100 * RP_NS_PER_US << random_below(14)));
	}
	clients_burst();
	run_for(random_below(8 * MS));
}

static void overlap_faults(void)
{
	for (uint64_t i = 1 + random_below(scenario.level == LEVEL_NO_FAILURES ? 8 : 6); i > 0;
		i--) {
		/* The next fault often strikes during the conversion or the removal. */
		if (scenario.has_changes && !one_in(3)) {
			change_queue();
			run_for(random_below(100 * RP_NS_PER_US << random_below(12)));
		}
		begin_fault(choose_kind());
		await_next_fault();
		if (faults.active_count > 0 && one_in(3)) {
			end_random_fault();
			if (one_in(2))
				await_next_fault();
		}
	}
}

/* Begins a round with the loss of a copy. Other faults would often use up the round's losses. */
static void lose_copy_first(void)
{
	static bool (*const losses[])(unsigned node) = {lose_disk, lose_disk, lose_disk, damage_log,
		damage_log, damage_log, damage_log, damage_queue_files, damage_queue_files,
		damage_all_copies};

	if (one_in(4)) {
		lose_synced_writes(choose_victim());
		return;
	}
	/* Only a checkpoint creates the files of a queue. */
	if (scenario.has_backlog || scenario.queues[0].has_tasks)
		await_next_fault();
	begin_fault(kind_of(losses[random_below(RP_ARRAY_SIZE(losses))]));
	await_next_fault();
	overlap_faults();
}

static void set_rates(uint64_t bytes_per_s)
{
	for (unsigned node = 0; node < scenario.options.nodes; node++)
		sim_set_rate(scenario.sim, node, bytes_per_s);
}

static void overload_links(void)
{
	NOTE("the links are narrow and flooded");
	checker_on_failure();
	set_rates(100000 + random_below(200000));
	clients_set_flood(true);
	run_for(random_below(5 * SEC));
}

void faults_run_round(void)
{
	faults.in_round = true;
	faults.losses_left =
		!has_raft() ? 0
		: scenario.has_changes || scenario.options.has_automatic_queues
			? scenario.founders > 1 && scenario.copies != 1
			: persist_record(scenario.queues[0].name)->storage.min_copies - 1u;
	harness.shrinking = false;
	heal_network(0);
	/* A slow Raft keeps the swaps of records open while other faults strike. */
	if (has_raft() && scenario.level == LEVEL_ALL && one_in(2)) {
		checker_on_failure();
		impair_raft();
	}
	if (scenario.has_narrow_links)
		overload_links();
	clients_burst();
	run_for(random_below(8 * MS));
	if (scenario.durability == RP_QUEUE_DISK && scenario.level == LEVEL_ALL &&
		faults.losses_left > 0 && !one_in(5))
		lose_copy_first();
	else
		overlap_faults();
	faults.in_round = false;
	while (faults.active_count > 0)
		end_random_fault();
	heal_network(0);
	repair_raft();
	set_rates(0);
	clients_set_flood(false);
}
