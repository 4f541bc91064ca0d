/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A deterministic simulation of a Raft cluster. sim_world.c supplies the network and the disks,
 * sim_clients.c makes requests and checks the results, and sim_faults.c has the faults. These files
 * are a library for sim_test.c and for test/unit/durable/persist.c.
 */

#include <base/util/rand.h>
#include <cluster/raft/raft.h>

#define MS RP_NS_PER_MS
#define HARNESS_NODES 7
/** The format of a member's name, which takes the number of the slot. */
#define HARNESS_NAME "n%u"
#define HARNESS_LOG_MAX 8192
#define HARNESS_ELECTIONS_MAX 8192
#define HARNESS_WRITES_MAX 8192

/** Ends the process with the seed and a message if `condition` is false. */
#define CHECK(condition, ...) ((condition) ? (void)0 : harness_fail(__LINE__, __VA_ARGS__))

struct member_disk {
	uint64_t id;
	struct rp_bytebuf state, snapshot, entries[HARNESS_LOG_MAX];
	uint64_t first, end; /**< the range of `entries` that may be in use */
};

struct member {
	uint64_t id; /**< 0 if the slot is free */
	bool founder, force_new, is_edge;
	bool lost; /**< the disk is damaged or replaced, so the member must be removed */
	bool disk_full;
	struct rp_raft *raft; /**< NULL while the node is down */
	struct member_disk disk;
	const struct rp_raft_write *write;
	const struct rp_raft_snapshot *save;
	uint64_t run_ns, write_ns, save_ns, paused_ns;
	struct rp_stutter stutter; /**< measures the pauses */
	struct rp_kv_hook hook;
	uint64_t applied; /**< the highest applied index that has been compared */
};

struct packet {
	uint64_t due_ns, from, to, from_disk;
	struct rp_bytebuf bytes;
};

/** Lets a test add modules to the members. Any function may be NULL. */
struct harness_hooks {
	void (*started)(struct member *n);
	void (*ran)(struct member *n); /**< follows each rp_raft_run() */
	void (*stopping)(struct member *n);
	void (*failing)(void); /**< adds to the report of harness_fail() */
};

struct harness {
	uint64_t seed, now_ns, next_id;
	struct rp_rand rand;
	struct member nodes[HARNESS_NODES];
	struct rp_raft_member founders[HARNESS_NODES];
	struct harness_hooks hooks;
	bool shrinking; /**< the operator has asked for a removal, so no disk may be lost */
	uint32_t founder_count, election_ms, snapshot_entries, chunk_bytes, lost_ms;
	uint64_t quota_bytes, history_ns, compaction_min_bytes;
	bool cut[HARNESS_NODES][HARNESS_NODES]; /**< by sender and receiver */
	uint32_t loss_percent, delay_ms, disk_ms;
	struct packet *packets;
	size_t packet_count, packet_size;
	/* The decisions that the cluster has made so far. */
	struct harness_election {
		uint64_t term, leader;
	} elections[HARNESS_ELECTIONS_MAX]; /**< in the order of their discovery */
	uint32_t election_count;
	uint64_t states[HARNESS_LOG_MAX], last_leader;
	int64_t acknowledged; /**< the highest revision that any client has seen */
	uint32_t write_count;
	struct harness_write {
		int64_t revision; /**< 0 until a member applies the write */
		bool refused;
	} writes[HARNESS_WRITES_MAX];
	struct rp_list requests;
};

/** Totals over all seeds, which show that the faults have had an effect. */
/* clang-format off */
#define HARNESS_TOTALS(X) \
	X(swaps) X(swaps_interrupted) \
	X(writes) X(reads) X(crashes) X(torn_writes) X(damage_found) X(empty_disks_refused) \
	X(members_added) X(members_removed) X(snapshots_installed) X(proposals_repeated) \
	X(leases_expired) X(no_space) X(disk_full) X(lost_writes) X(leader_changes) X(edges_ended)
/* clang-format on */

extern struct harness harness;
extern struct harness_totals {
#define X(name) uint64_t name;
	HARNESS_TOTALS(X)
#undef X
} totals;

static inline uint64_t pick(uint64_t n)
{
	return rp_rand_below(&harness.rand, n);
}

/* ---- sim_edges.c ---- */

/** Checks after a node's run that no edge node votes, or ends while it is a member. */
void edges_check(struct member *n);

/** Lets an edge node join through `via`, leave, or vanish. */
void edges_step(struct member *via);

/** Destroys all edge nodes, which the cluster must then remove by itself. */
void edges_vanish(void);

/* ---- sim_clients.c ---- */

/** Prints the seed, the message and the state of the nodes, and exits. */
__attribute__((noreturn, format(printf, 2, 3))) void harness_fail(
	int line, const char *format, ...);

/** Starts to check the commits of a node that has just been created. */
void clients_attach(struct member *n);

/** Forgets the open requests of a node that crashes. */
void clients_detach(struct member *n);

/** Compares a node's leader and state with those that other nodes have had. */
void clients_check(struct member *n);

/** Accepts the loss of the writes after a revision, as the operator of a forced cluster does. */
void clients_forget_writes_after(int64_t revision);

/** Makes a random request on a running node. */
void clients_request(struct member *n);

/** Proposes a put, and returns the number of the put. */
uint32_t clients_put(struct member *n, int64_t lease);

/** Proposes a command whose outcome does not matter. */
void clients_propose(struct member *n, struct rp_raft_command command);

/* ---- sim_world.c ---- */

/** Prepares a simulation without members. The caller then fills in the settings. */
void harness_init(uint64_t seed, uint32_t election_ms);

/** Gives the first `count` slots consecutive ids and empty disks. The members are down. */
void harness_found(uint32_t count, uint64_t first_id);

/** Returns the peer URL of a member. The string is valid until the next call. */
const char *urls_of(uint64_t id);

/** Returns the node with this id, or NULL. */
struct member *member_find(uint64_t id);

/** Starts a node from the data on disk. Returns false if the node finds the disk damaged. */
bool member_start(struct member *n);

/** Stops a node at once. Each write in progress is either completed or lost. */
void member_crash(struct member *n);

/** Replaces the disk of a stopped node by an empty disk. */
void disk_wipe(struct member_disk *d);

/** Runs the network, the disks and the nodes for `duration_ns`. Returns the next event's time. */
uint64_t harness_run(uint64_t duration_ns);

/** Frees the nodes and the packets. */
void harness_free(void);

/* ---- sim_votes.c, which only sim_test.c links ---- */

/** Puts the nodes into random racks, and shortens the time after which a voter is swapped. */
void votes_init(void);

/** Checks how a run has changed a node's voters, and tells the node the places of the members. */
void votes_check(struct member *n);

/** Runs a fault in a recovered cluster that has a stand-by. `recover` restarts all members. */
void votes_exercise(void (*recover)(void));

/* ---- sim_faults.c ---- */

/** Returns the member whose disk has been lost, or NULL. */
struct member *lost_member(void);

/** Returns true if the cluster survives the loss of `n`, and all others know the disk of `n`. */
bool may_lose(const struct member *n);

/**
 * Crashes a member, and empties or damages its disk. A damaged disk must prevent the start.
 *
 * @return True if the disk is empty, so that the member can start and be refused by the others.
 */
bool disk_lose(struct member *n);

/**
 * Replaces `harness.cut` by a random partition around `n`, which often affects one direction only.
 */
void partition(struct member *n);

/** Returns the running member that has applied the most, or NULL. */
struct member *most_advanced(void);

/** Returns true if all members are ready, agree with `best`, and have their proper roles. */
bool has_converged(struct member *best);
