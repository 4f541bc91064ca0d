/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A deterministic simulation of a Raft cluster. sim_world.c supplies the network and the disks,
 * sim_clients.c makes requests and checks the results, and sim_test.c injects the faults.
 */

#include <base/util/rand.h>
#include <cluster/raft/raft.h>

#define MS RP_NS_PER_MS
#define SIM_NODES 7
#define SIM_ELECTION_MS 100
#define SIM_LOG_MAX 8192
#define SIM_WRITES_MAX 8192

/** Ends the process with the seed and a message if `condition` is false. */
#define CHECK(condition, ...) ((condition) ? (void)0 : sim_fail(__LINE__, __VA_ARGS__))

struct disk {
	uint64_t id;
	struct rp_raft_buffer state, snapshot, entries[SIM_LOG_MAX];
	uint64_t first, end; /**< the range of `entries` that may be in use */
};

struct node {
	uint64_t id; /**< 0 if the slot is free */
	bool founder, force_new;
	bool lost; /**< the disk is damaged or replaced, so the member must be removed */
	bool disk_full;
	struct rp_raft *raft; /**< NULL while the node is down */
	struct disk disk;
	const struct rp_raft_write *write;
	const struct rp_raft_snapshot *save;
	uint64_t run_ns, write_ns, save_ns, paused_ns;
	struct rp_kv_hook hook;
	uint64_t applied; /**< the highest applied index that has been compared */
};

struct packet {
	uint64_t due_ns, from, to, from_disk;
	struct rp_raft_buffer bytes;
};

struct sim {
	uint64_t seed, now_ns, next_id;
	struct rp_rand rand;
	struct node nodes[SIM_NODES];
	struct rp_raft_member founders[SIM_NODES];
	uint32_t founder_count, snapshot_entries, chunk_bytes;
	uint64_t quota_bytes, history_ns;
	bool cut[SIM_NODES][SIM_NODES]; /**< by sender and receiver */
	uint32_t loss_percent, delay_ms, disk_ms;
	struct packet *packets;
	size_t packet_count, packet_size;
	/* What the cluster has decided so far. */
	uint64_t leaders[SIM_LOG_MAX], states[SIM_LOG_MAX];
	int64_t acknowledged; /**< the highest revision that any client has seen */
	uint32_t write_count;
	struct sim_write {
		int64_t revision; /**< 0 until a member applies the write */
		bool refused;
	} writes[SIM_WRITES_MAX];
	struct rp_list requests;
};

/** Totals over all seeds, which show that the faults have had an effect. */
/* clang-format off */
#define SIM_TOTALS(X) \
	X(writes) X(reads) X(crashes) X(torn_writes) X(damage_found) X(empty_disks_refused) \
	X(members_added) X(members_removed) X(snapshots_installed) X(proposals_repeated) \
	X(leases_expired) X(no_space) X(disk_full)
/* clang-format on */

extern struct sim sim;
extern struct sim_totals {
#define X(name) uint64_t name;
	SIM_TOTALS(X)
#undef X
} totals;

static inline uint64_t pick(uint64_t n)
{
	return rp_rand_below(&sim.rand, n);
}

/* ---- sim_clients.c ---- */

/** Prints the seed, the message and the state of the nodes, and exits. */
__attribute__((noreturn, format(printf, 2, 3))) void sim_fail(int line, const char *format, ...);

/** Starts to check the commits of a node that has just been created. */
void clients_attach(struct node *n);

/** Forgets the open requests of a node that crashes. */
void clients_detach(struct node *n);

/** Compares a node's leader and state with those that other nodes have had. */
void clients_check(struct node *n);

/** Makes a random request on a running node. */
void clients_request(struct node *n);

/** Proposes a put, and returns its number. */
uint32_t clients_put(struct node *n, int64_t lease);

/** Proposes a command whose outcome does not matter. */
void clients_propose(struct node *n, struct rp_raft_command command);

/* ---- sim_world.c ---- */

/** Returns the node with this id, or NULL. */
struct node *node_find(uint64_t id);

/** Starts a node from its disk. Returns false if the node finds the disk damaged. */
bool node_start(struct node *n);

/** Stops a node at once. Each write in progress is either completed or lost. */
void node_crash(struct node *n);

/** Replaces the disk of a stopped node by an empty one. */
void disk_wipe(struct disk *d);

/** Runs the network, the disks and the nodes for `duration_ns`. */
void world_run(uint64_t duration_ns);

/** Frees the nodes and the packets. */
void world_free(void);
