/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * One member of a Raft cluster, with its replica of the key-value store. libraft supplies the
 * consensus algorithm. This module adds the log, forwarding, linearizable reads, snapshots,
 * membership and lease expiry. See docs/internals/raft.md.
 *
 * The module reads no clock and performs no I/O:
 * 1. Read the disk, and call rp_raft_create().
 * 2. Report inputs with rp_raft_receive(), rp_raft_written() and rp_raft_snapshot_saved(), and make
 *    requests with rp_raft_propose() and rp_raft_barrier().
 * 3. Call rp_raft_run() after every batch of such calls, and at the time that it returns.
 *
 * All functions run on one thread. A completion callback may make new requests. The callbacks in
 * struct rp_raft_ops must not call into the module.
 */

#include <base/util/hash.h>
#include <base/util/stutter.h>
#include <cluster/raft/disk.h>
#include <cluster/raft/machine.h>

struct rp_raft;

/** The most voters, except during a swap (votes.h). Further members only receive the log. */
#define RP_RAFT_VOTERS_MAX 5

/** The I/O that the caller performs. */
struct rp_raft_ops {
	/**
	 * Sends a message, which may be lost or reordered but must not be duplicated.
	 *
	 * @return False if the message has certainly not been sent.
	 */
	bool (*send)(void *ctx, uint64_t node, struct rp_span message);
	/** Starts a write. `w` is valid until the caller calls rp_raft_written(). */
	void (*write)(void *ctx, const struct rp_raft_write *w);
	/**
	 * Starts to replace the stored snapshot atomically. `s` is valid until the caller calls
	 * rp_raft_snapshot_saved().
	 */
	void (*snapshot_save)(void *ctx, const struct rp_raft_snapshot *s);
	/** Reads from the snapshot that was last reported as saved. Returns false on failure. */
	bool (*snapshot_read)(void *ctx, uint64_t offset, void *out, size_t length);
	/** Returns true if a tenant has used half of its share of the store. May be NULL. */
	bool (*is_share_half_used)(void *ctx);
};

/** The settings that can change while the member runs. */
struct rp_raft_settings {
	uint64_t quota_bytes; /**< the store's quota while this member is the leader; 0 for none */
	uint64_t history_ns;  /**< the age at which the leader compacts history; 0 for never */
	/** A compaction that would free less is postponed while the store has enough space. */
	uint64_t compaction_min_bytes;
	char name[RP_RAFT_NAME_BYTES];
};

/** The parameters of rp_raft_create(). Only `ops` and `ctx` are used after that call. */
struct rp_raft_config {
	uint64_t node;
	uint64_t disk; /**< a random number that identifies the data directory; not 0 */
	uint64_t seed; /**< a random number that differs at each start */
	struct rp_hash_key hash_key; /**< a random key for the tables of the store */
	uint32_t election_ms, heartbeat_ms;
	uint32_t snapshot_entries; /**< the number of log entries between two snapshots */
	uint32_t chunk_bytes;	   /**< the target size of entries and messages; 0 means 512 KiB */
	uint32_t lost_ms;	   /**< a voter that fails for this long is swapped; 0 means 15 s */
	const char *peer_urls, *client_urls;
	struct rp_raft_settings settings;
	/**
	 * The ids and peer URLs of the founding members, sorted by id. The list is used only with
	 * an empty disk, and is empty for a member that joins an existing cluster.
	 */
	const struct rp_raft_member *founders;
	uint32_t founder_count;
	struct rp_span import;	/**< the image with which the founders start, or an empty span */
	uint8_t import_version; /**< the cluster version that `import` needs, or 0 */
	bool force_new_cluster; /**< makes this member the only member, but only once */
	bool is_edge;		/**< the member has joined as an edge node */
	const struct rp_raft_ops *ops;
	void *ctx;
};

/**
 * Returns the cluster version of a disk, or 0 if the disk is empty or too damaged to tell.
 * rp_raft_create() refuses a version that this release does not support.
 */
uint8_t rp_raft_stored_version(const struct rp_raft_stored *stored);

/**
 * Creates a member from the contents of its disk. The store receives the entries that the disk
 * marks as committed, and rp_raft_run() applies the others later.
 *
 * @param stored Borrowed for the call.
 * @param now_ns The monotonic time.
 * @param why Receives a static description of the damage if the result is NULL.
 * @return The member, or NULL if the contents of the disk are damaged.
 */
struct rp_raft *rp_raft_create(const struct rp_raft_config *config,
	const struct rp_raft_stored *stored, uint64_t now_ns, const char **why);

/** Frees the member and its store, without completing requests. No I/O may be in progress. */
void rp_raft_destroy(struct rp_raft *r);

/** Returns the replicated state, which lives as long as the member. */
const struct rp_raft_machine *rp_raft_machine(const struct rp_raft *r);

/** Replaces the settings with a copy of `settings`. */
void rp_raft_configure(struct rp_raft *r, const struct rp_raft_settings *settings);

/** What the choice of the voters needs to know about a member. */
struct rp_raft_place {
	uint64_t id;
	uint32_t rack;	  /**< the hash of the rack's name, or 0 */
	bool is_stopping; /**< the member drains or has stopped on purpose, and gets no vote */
};

/** Replaces the places of the members with a copy of at most RP_RAFT_MEMBERS_MAX `places`. */
void rp_raft_set_places(struct rp_raft *r, const struct rp_raft_place *places, uint32_t count);

/** Reports how much time the member's process loses in stalls; see RP_RAFT_BEHIND_STUTTER. */
void rp_raft_set_stutter(struct rp_raft *r, enum rp_stutter_level level);

/**
 * Applies committed entries, completes requests, runs timers, and starts the resulting I/O.
 *
 * @param now_ns,wall_us The monotonic time, and the wall clock in microseconds since 1970.
 * @return The monotonic time at which to call again.
 */
uint64_t rp_raft_run(struct rp_raft *r, uint64_t now_ns, uint64_t wall_us);

/* ---- inputs ---- */

/** Why a member no longer takes part. The first three values also describe a sender. */
enum rp_raft_end {
	RP_RAFT_END_NONE,
	RP_RAFT_END_REMOVED,   /**< the member has been removed from the cluster */
	RP_RAFT_END_DISK_LOST, /**< the cluster knows the member with another data directory */
	RP_RAFT_END_IO,	       /**< the disk has failed */
	RP_RAFT_END_DIVERGED,  /**< the log contradicts a committed entry, or cannot be applied */
	RP_RAFT_END_OLD_COPY,  /**< the log lacks entries that the member has acknowledged */
	RP_RAFT_END_TOO_OLD,   /**< the cluster version is newer than this release supports */
};

/**
 * Handles a message. A malformed message is counted and ignored.
 *
 * @param from The authenticated id of the sender.
 * @return RP_RAFT_END_NONE, or the reason why the sender is refused. The caller reports that reason
 *   to the sender, which passes it to rp_raft_end().
 */
enum rp_raft_end rp_raft_receive(
	struct rp_raft *r, uint64_t from, struct rp_span message, uint64_t now_ns);

/** Makes the member stop taking part. The next rp_raft_run() completes the open requests. */
void rp_raft_end(struct rp_raft *r, enum rp_raft_end reason);

/** Completes ops->write(). `status` is 0, -ENOSPC to retry later, or another fatal -errno. */
void rp_raft_written(struct rp_raft *r, int status, uint64_t now_ns);

/** Completes ops->snapshot_save(). `status` is 0 or -errno, and `bytes` is the snapshot's size. */
void rp_raft_snapshot_saved(struct rp_raft *r, int status, uint64_t bytes, uint64_t now_ns);

/* ---- requests ---- */

/** Completes a request, exactly once. `result` is valid during the call. */
typedef void (*rp_raft_done_fn)(void *ctx, const struct rp_raft_result *result);

/**
 * Proposes a command, and calls `done` when this member has applied it. After TIMED_OUT or
 * DISK_FILLED the command may still take effect, but at most once. The removal or promotion of a
 * member completes only when the set of voters has changed accordingly. A command that is newer
 * than the cluster version fails with COMMAND_TOO_NEW.
 *
 * @param command Copied.
 */
void rp_raft_propose(
	struct rp_raft *r, const struct rp_raft_command *command, rp_raft_done_fn done, void *ctx);

/**
 * Waits until the store contains every write that completed anywhere before this call.
 *
 * @return True if the store is known to be current already, in which case `done` is not called.
 */
bool rp_raft_barrier(struct rp_raft *r, rp_raft_done_fn done, void *ctx);

/**
 * Transfers the leadership, and calls `done` when the new leader is known.
 *
 * @param target A voter, or 0 for the sound voter with the longest log.
 */
void rp_raft_move_leader(struct rp_raft *r, uint64_t target, rp_raft_done_fn done, void *ctx);

/** Makes an edge node ask for its own removal, after which rp_raft_status.end is set. */
void rp_raft_leave(struct rp_raft *r);

/**
 * Starts to force a new cluster after the loss of a majority. The other survivors follow by
 * themselves. Once all of them have, the survivor with the most recent log becomes the leader, and
 * all other members are removed. A further call replaces the list, until that leader is elected.
 *
 * @param survivors The distinct ids of the members that stay, which all become voters.
 * @return 0, -EBUSY if the member has a leader or is installing a snapshot, or -EINVAL if the list
 *   lacks this member or has an id that is not a permanent member's.
 */
int rp_raft_force(struct rp_raft *r, const uint64_t *survivors, uint32_t count, uint64_t now_ns);

/* ---- state ---- */

#define RP_RAFT_COUNTERS(X)                                                                      \
	X(leader_changes, "Times this member has learned of a new Raft leader")                  \
	X(proposals_failed, "Proposals that timed out, or were refused because a disk is full")  \
	X(proposals_repeated, "Proposals sent again because the leader had certainly lost them") \
	X(read_barriers, "Requests that waited for the leader to confirm its commit index")      \
	X(read_rounds,                                                                           \
		"Heartbeat rounds with which this leader confirmed its leadership for reads")    \
	X(leases_expired, "Expired leases whose revocation this member proposed as the leader")  \
	X(log_writes, "Synchronous writes to the Raft log")                                      \
	X(log_writes_failed, "Writes to the Raft log that failed")                               \
	X(snapshots_saved, "Raft snapshots that this member has taken and saved")                \
	X(snapshots_failed, "Raft snapshots that could not be saved, or that arrived damaged")   \
	X(snapshots_installed, "Raft snapshots that this member has received from the leader")   \
	X(messages_sent, "Raft messages sent to other members")                                  \
	X(messages_received, "Raft messages received from other members")                        \
	X(messages_refused,                                                                      \
		"Raft messages that were malformed, or came from a removed member or a replaced data directory")

/** Why a member cannot keep up with a leader whose cluster goes on without the member. */
enum rp_raft_behind {
	RP_RAFT_BEHIND_NONE,
	RP_RAFT_BEHIND_DISK_FULL,
	RP_RAFT_BEHIND_DISK_HUNG, /**< a write to the log takes seconds */
	RP_RAFT_BEHIND_LAG,	  /**< entries that were committed seconds ago are not applied */
	RP_RAFT_BEHIND_STUTTER,	  /**< the process keeps losing time, and a majority does not */
};

/** The state and the counters of a member. */
struct rp_raft_status {
	uint64_t leader; /**< 0 if no leader is known */
	uint64_t term, last_index, commit_index, applied_index;
	uint32_t voters, proposals_pending;
	/** The cluster version. This release supports it, except with RP_RAFT_END_TOO_OLD. */
	uint8_t cluster_version;
	bool ready; /**< the store has been current at some time since the start */
	/**
	 * The member has started without finding a leader, but its disk has restored the users and
	 * roles. Like a member that has lost its leader, the member may serve what needs no quorum.
	 */
	bool restored;
	bool disk_full;
	bool can_commit; /**< a leader is known, and hears a majority with sound disks */
	/** A new cluster has been forced since the start, so committed entries may be lost. */
	bool was_forced;
	bool has_ignored_force; /**< `force_new_cluster` had no effect, because it acts only once */
	/**
	 * The cause for which a member that is `ready` or `restored` must not serve clients. The
	 * value changes to or from RP_RAFT_BEHIND_NONE only after some seconds.
	 */
	enum rp_raft_behind behind;
	enum rp_raft_end end;
#define X(name, text) uint64_t name;
	RP_RAFT_COUNTERS(X)
#undef X
};

/** Returns the state as of the last rp_raft_run(). The pointer is valid as long as the member. */
const struct rp_raft_status *rp_raft_status(const struct rp_raft *r);

/** Returns the index of the last entry in the log or the snapshot, and stores that entry's term. */
uint64_t rp_raft_last_entry(const struct rp_raft *r, uint64_t *term);

/**
 * Applies the entries of the log that are not known to be committed. The store then has what a
 * cluster forced from this log would have. The member may only be read and destroyed afterwards.
 */
void rp_raft_apply_whole_log(struct rp_raft *r);

/** Returns true if neither the store nor the log knows of another member, present or removed. */
bool rp_raft_was_always_alone(const struct rp_raft *r);

/** Returns true while the member waits for the leader of a forced cluster. */
bool rp_raft_is_forcing(const struct rp_raft *r);

/** A server of the Raft configuration, which follows the member list with a short delay. */
struct rp_raft_server {
	uint64_t id;
	const char *peer_urls; /**< valid until the next call into the module */
	bool voter;
	bool is_edge;
	uint64_t lag; /**< on the leader, the number of committed entries that the server lacks */
};

/** Describes server number `i` in `out`. Returns false if there are only `i` servers. */
bool rp_raft_server_get(struct rp_raft *r, uint32_t i, struct rp_raft_server *out);
