/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The durable queues of one shard. docs/internals/durable-queues.md describes the design.
 *
 * The module extends a queue engine, and takes its time, its peers and its frames from that engine.
 * The owner supplies two more things: a record for each queue, which a consensus protocol changes
 * by compare-and-swap, and the I/O on the shard's files. files.h has that I/O for a real disk.
 *
 * 1. Call rp_durable_create().
 * 2. Call rp_durable_recover().
 * 3. Pass all records to rp_durable_set_record(), and call rp_durable_set_ready().
 * 4. Call rp_durable_flush() after each rp_queues_poll().
 *
 * The module is sans-I/O. The engine's thread calls all functions, and a callback must not call the
 * module or the engine. Every `now_ns` is the engine's monotonic time.
 *
 * Terms of all of lib/durable. store/store.h adds those of the storage, replica/durable_queue.h
 * those of the replication, and lib/queue/state.h those of the *engine*, which is lib/queue.
 * - ballast: a file that only occupies space. Its deletion lets writes go on when the disk is full.
 * - borrowed log: a copy's log of messages while the dispatcher's state uses that log as the
 *   queue's log.
 * - complete copy: one that the copy set names with its present incarnation.
 * - copy set: the copies that have every committed change. They are called in sync.
 * - generation: a directory with the logs for one number of shards. A *rewrite* makes the next one.
 * - group: the changes that one write appends to the write-ahead log, and one sync makes durable.
 * - head: the small file that says where the write-ahead log begins, and how far it is synced.
 * - leader, follower: the dispatcher's role in the replication, and a node that it sends
 *   changes to.
 * - owner: the number that identifies the data directory. A file with another owner is *foreign*.
 * - refill: bringing a follower's copy up to date, by comparing ids and sending what is missing.
 * - reserve: the free space below which the node refuses puts.
 * - scrub: the slow background read of all files, which finds damage early.
 * - set aside: kept on the disk for an operator, but no longer used.
 * - standing: whether a copy of the copy set is complete, as far as this node knows.
 * - window: a limit on the messages that are in transit, which the tenants of a shard share.
 * - worker: one of a shard's I/O threads: the log writer, the queue writer or the reader.
 */

#include <queue/queue.h>

/** The durable queues of one shard. */
struct rp_durable;
struct rp_stop_check;

/** The largest number of copies of one queue. */
#define RP_DURABLE_COPIES_MAX 5
/** The largest number of nodes among which a dispatcher chooses copies. */
#define RP_DURABLE_NODES_MAX 32
/** A first delivery passes the uncommitted changes only while the oldest of them is younger. */
#define RP_DURABLE_AHEAD_NS (120 * RP_NS_PER_MS)

/** How a durable queue is stored. */
struct rp_queue_storage {
	uint8_t durability; /**< An enum rp_queue_durability. */
	uint8_t copies, min_copies;
};

/**
 * The size of a copy of a queue on any node. The memory includes the amount needed for a takeover.
 */
struct RP_PACKED rp_durable_size {
	uint64_t memory_bytes, disk_bytes;
};

/**
 * The space that a node has for copies. The total of the disk is the free space plus the queues'
 * files.
 */
struct RP_PACKED rp_durable_space {
	struct rp_durable_size total; /**< Zero if the node has not reported. */
	struct rp_durable_size free;
};

/** Why the other nodes refuse the copy that a queue lacks. Records hold these numbers. */
enum rp_durable_shortage {
	RP_DURABLE_SHORTAGE_NONE,
	RP_DURABLE_SHORTAGE_SPACE, /**< No node has the memory and the disk space. */
	RP_DURABLE_SHORTAGE_QUOTA, /**< Some node has the space, but not within the quota. */
	RP_DURABLE_SHORTAGE_COUNT
};

/** The agreed facts about a durable queue. Integers are little-endian. */
struct RP_PACKED rp_durable_record {
	uint64_t version; /**< A random number for each change, which the swap compares; not 0. */
	uint64_t uid;	  /**< Distinguishes the queue from earlier queues with the same name. */
	uint64_t dispatcher;
	uint64_t claim; /**< Identifies the takeover, so that a restart cannot resume an epoch. */
	uint32_t epoch;
	struct rp_queue_storage storage; /**< The values in force. No field is 0. */
	/** The rough size of a copy, for the placement; see replica/space.h. */
	struct RP_PACKED rp_durable_size_code {
		uint8_t memory, disk;
	} size;
	uint8_t shortage : 7; /**< An enum rp_durable_shortage. */
	/** The queue has a single copy only because the cluster had a single voter. */
	uint8_t awaits_growth : 1;
	uint8_t count; /**< The size of the copy set. 0 means that the queue has no messages. */
	/**
	 * The in-sync copies, which have every committed change. Further entries up to
	 * `storage.copies` may name the nodes of former copies, which are expected to return.
	 */
	struct RP_PACKED rp_durable_copy_id {
		uint64_t node, incarnation;
	} copy_set[RP_DURABLE_COPIES_MAX];
	/**
	 * The request of the placement controller, which the dispatcher carries out or gives up. If
	 * `from` is the dispatcher, `to` becomes the dispatcher. If `to` has no copy, `to` replaces
	 * `from` in the copy set. A record without a move is stored without this field.
	 */
	struct RP_PACKED rp_durable_move {
		uint64_t from, to;
	} move;
	/**
	 * The epoch in which an operator has last accepted a loss, or 0. The copies that the queue
	 * had until then are set aside, and not deleted. The value 0 is not stored.
	 */
	uint32_t loss_epoch;
};

/** Decodes a stored record. Returns false if the bytes are not a usable record. */
bool rp_durable_record_read(struct rp_span bytes, struct rp_durable_record *out);

/** Returns true if a record describes a memory queue whose conversion has only begun. */
bool rp_durable_record_is_memory(const struct rp_durable_record *r);

/** The kinds of files. format.h describes the contents. */
enum rp_durable_file_kind {
	RP_DURABLE_HEAD,  /**< The range of a shard's log files. */
	RP_DURABLE_LOG,	  /**< A part of a shard's write-ahead log. */
	RP_DURABLE_DATA,  /**< Messages of one queue. */
	RP_DURABLE_INDEX, /**< The index of one queue. */
};

/** Identifies a file of a shard. Only the files of a queue have a `uid` and a `hash`. */
struct rp_durable_file {
	enum rp_durable_file_kind kind;
	uint32_t hash; /**< The hash of the queue's name, which selects the shard. */
	uint64_t uid;
	uint64_t number; /**< 0 for the head, and otherwise at least 1. */
};

/** A file that exists at the start. */
struct rp_durable_entry {
	struct rp_durable_file file;
	uint64_t bytes;
};

enum rp_durable_action {
	/** Reads `bytes` bytes. A failure does not stop the batch. */
	RP_DURABLE_READ,
	/** Reads from the device, and not from the operating system's cache. */
	RP_DURABLE_READ_UNCACHED,
	/** Writes `bytes` bytes, and creates the file if necessary. A failure stops the batch. */
	RP_DURABLE_WRITE,
	/**
	 * Makes all earlier writes of the same worker durable, including those of earlier batches
	 * and the names of new files. Takes no file. A failure stops the batch.
	 */
	RP_DURABLE_SYNC,
	/** Deletes a file if the file exists. A power failure may undo the deletion. */
	RP_DURABLE_REMOVE,
	/** Renames a damaged or foreign file, so that the file is kept and no longer listed. */
	RP_DURABLE_SET_ASIDE,
};

/** One operation of a batch. The owner performs a batch in order. */
struct rp_durable_io {
	enum rp_durable_action action;
	struct rp_durable_file file;
	uint64_t offset;
	uint8_t *data;
	uint32_t bytes;
	/**
	 * The owner sets the number of bytes that a read has delivered before the end or an error.
	 */
	uint32_t read_bytes;
	/** The owner sets this flag if a read has failed for a reason other than damage. */
	bool is_unavailable;
	/** Before a write, the owner must make the releases below this version refuse the log. */
	uint8_t version;
};

/** The workers of a shard run independently, and each has at most one batch at a time. */
enum rp_durable_worker {
	RP_DURABLE_LOG_WRITER,	 /**< Commits wait for this worker. */
	RP_DURABLE_QUEUE_WRITER, /**< Writes the files of the queues, and deletes all files. */
	RP_DURABLE_READER,
	RP_DURABLE_WORKER_COUNT
};

/** The I/O that the owner performs. */
struct rp_durable_ops {
	/**
	 * Proposes to replace a queue's record if the record still has the version `expected`. The
	 * proposal may be lost or delayed, and only rp_durable_set_record() shows the outcome.
	 *
	 * @param expected 0 for a record that does not exist.
	 * @param record The new record, or NULL to delete the record.
	 */
	void (*swap)(void *ctx, struct rp_span name, uint64_t expected,
		const struct rp_durable_record *record);
	/**
	 * Asks for every change of a queue's record that has been agreed by now. The owner writes
	 * nothing for that purpose, and calls rp_durable_synced() exactly once.
	 */
	void (*sync)(void *ctx, struct rp_span name);
	/** Starts a batch, which stays valid until the owner calls rp_durable_complete(). */
	void (*submit)(void *ctx, enum rp_durable_worker worker, struct rp_durable_io *batch,
		uint32_t count);
	/**
	 * Performs a batch at once, as RP_DURABLE_QUEUE_WRITER would, but without waiting for free
	 * space. Only rp_durable_recover() calls this function.
	 *
	 * @return 0, or the -errno of the operation that has stopped the batch.
	 */
	int (*perform)(void *ctx, struct rp_durable_io *batch, uint32_t count);
};

/** The facts that are fixed while the node runs. */
struct rp_durable_config {
	uint64_t owner;	     /**< Identifies the data directory; not 0. */
	uint32_t file_bytes; /**< A file that has reached this size gets no further write. */
	uint64_t scrub_ns; /**< The shortest pause before a pass that verifies the queues' files. */
	/**
	 * A zeroed variable that all shards of the node share, and in which they account for their
	 * refills. May be NULL if refills have no limit.
	 */
	uint64_t *refill_clock_ns;
	uint64_t free_bytes; /**< The free space of the disk at the start, or 0 if unknown. */
};

/* The flags of a node's place. */
#define RP_PLACE_SLOW 0x1	  /**< The node's disk is much slower than those of the others. */
#define RP_PLACE_FULL 0x2	  /**< The node's disk is full, or has failed. */
#define RP_PLACE_STOPPING 0x4	  /**< The node drains, or has stopped on purpose. */
#define RP_PLACE_AWAITED 0x8	  /**< The copies of the stopped node are not replaced yet. */
#define RP_PLACE_BEHIND 0x10	  /**< The node does not learn of changed records. */
#define RP_PLACE_WRONG_CLOCK 0x20 /**< A majority contradicts the node's wall clock. */

/**
 * Returns the limit on durable queues for a queue with a consumer, and for a restore. The further
 * sixteenth keeps forgotten queues from locking out a worker that restarts. It also covers the
 * queues by which several nodes together can exceed `queues_max`.
 */
static inline uint32_t rp_durable_extended_limit(uint32_t queues_max)
{
	return queues_max + queues_max / 16;
}

/** The facts that change while the node runs. */
struct rp_durable_settings {
	uint32_t queues_max;	     /**< The limit on the durable queues of all shards. */
	uint64_t reserve_bytes;	     /**< Puts are refused when the disk has less free space. */
	uint64_t refill_bytes_per_s; /**< The limit on the node's refills; 0 for none. */
	bool has_leader;	     /**< Raft has a leader, so records can change. */
	bool may_lack_records;	     /**< A new cluster has been forced since the start. */
	/** Raft may have positions from rp_durable_stop(), so the node takes part in no commit. */
	bool has_stop_positions;
	uint32_t node_count;
	uint64_t nodes[RP_DURABLE_NODES_MAX]; /**< The nodes that may have copies. */
	struct rp_durable_place {
		uint32_t rack; /**< The hash of the rack's name, or 0. */
		uint32_t flags;
	} places[RP_DURABLE_NODES_MAX];
	uint32_t loads[RP_DURABLE_NODES_MAX]; /**< The number of copies on each node. */
	struct rp_durable_space spaces[RP_DURABLE_NODES_MAX];
	/**
	 * The wall clock of the stored times minus the engine's clock. The value counts only from
	 * rp_durable_set_ready() on, and the owner keeps a wrong clock of the host out of it.
	 */
	int64_t wall_offset_ns;
};

/**
 * Adds durable queues to an engine that has no queues yet.
 *
 * @param config Copied.
 * @param ops Must outlive the result, as must `ctx` and `qs`.
 */
struct rp_durable *rp_durable_create(struct rp_queues *qs, const struct rp_durable_config *config,
	const struct rp_durable_ops *ops, void *ctx);

/** Frees the module, after which the engine may only be destroyed. No I/O may be in progress. */
void rp_durable_destroy(struct rp_durable *d);

/** The state in which a recovery has found a message log. */
enum rp_durable_recovery {
	RP_DURABLE_INTACT,  /**< The log has all synced data. */
	RP_DURABLE_DAMAGED, /**< Synced data is missing, so no copy counts as complete any more. */
	RP_DURABLE_FOREIGN, /**< The log comes from another data directory, with the same effect. */
};

/**
 * Rebuilds the copies from the indexes and the log. The owner must have synced the files, and must
 * have given the engine its wall clock.
 *
 * @param entries The shard's head and log files, and the files of the queues that belong to the
 *   shard, in any order.
 * @return An enum rp_durable_recovery, -EPROTO for a log of another version of the format, or the
 *   error of a write. After an error, the files are still usable, and `d` may only be destroyed.
 */
int rp_durable_recover(struct rp_durable *d, const struct rp_durable_entry *entries, size_t count,
	uint64_t now_ns);

/** Replaces the settings with a copy of `settings`. */
void rp_durable_configure(struct rp_durable *d, const struct rp_durable_settings *settings);

/** Reports the free space of the disk. */
void rp_durable_set_free_bytes(struct rp_durable *d, uint64_t free_bytes);

/** A shard's measurements of the disk and of the node's space. */
struct rp_durable_vitals {
	/** The median duration of the latest synced writes; 0 if the shard has been idle. */
	uint32_t write_us;
	bool is_full;		     /**< The disk takes no new messages. */
	uint64_t total_memory_bytes; /**< The memory that an empty node could give to copies. */
	struct rp_durable_size free; /**< The space that the node could give to further copies. */
};

/**
 * Describes the disk since the last call, which should be about a second ago. On a node that counts
 * as slow, the call also causes a write, so that an idle node notices its recovery. The
 * dispatchers also bring `size` and `shortage` in a few of their records up to date.
 */
struct rp_durable_vitals rp_durable_vitals(struct rp_durable *d, uint64_t now_ns);

/** Applies the present record of a queue. An empty span means that no record exists. */
void rp_durable_set_record(
	struct rp_durable *d, struct rp_span name, struct rp_span record, uint64_t now_ns);

/** Completes rp_durable_ops.sync(). `is_current` is false if the record may still be stale. */
void rp_durable_synced(struct rp_durable *d, struct rp_span name, bool is_current, uint64_t now_ns);

/**
 * Reports that the records include every change that was agreed before this node started, and that
 * the settings have a usable wall clock. Until then, the node neither leads nor receives a copy.
 */
void rp_durable_set_ready(struct rp_durable *d, uint64_t now_ns);

/** Starts the I/O that is due, and returns the time by which to call again, or RP_NEVER. */
uint64_t rp_durable_flush(struct rp_durable *d, uint64_t now_ns);

/**
 * Completes the batch of a worker.
 *
 * @param ok False if a write or a sync has failed. The node then serves no copy on disk until its
 *   next start.
 */
void rp_durable_complete(
	struct rp_durable *d, enum rp_durable_worker worker, bool ok, uint64_t now_ns);

/* ---- Accepting a loss ---- */

/** The conditions of a copy: X(constant, word). docs/how-to/durable-queues.md explains them. */
#define RP_DURABLE_CONDITIONS(X)    \
	X(COMPLETE, "complete")     \
	X(OUTDATED, "outdated")     \
	X(INCOMPLETE, "incomplete") \
	X(REBUILT, "rebuilt")       \
	X(FOREIGN, "foreign")       \
	X(UNRECORDED, "unrecorded")

enum rp_durable_condition {
#define X(name, word) RP_CONDITION_##name,
	RP_DURABLE_CONDITIONS(X)
#undef X
};

/** Returns the static word for a condition. Any thread may call this function. */
const char *rp_durable_condition_word(enum rp_durable_condition condition);

/** What an offline queue would keep and lose if an operator accepted the loss now. */
struct rp_durable_loss {
	/** The copy with which the queue continues, and the other copies that have messages. */
	struct rp_durable_found {
		uint64_t node; /**< 0 if no copy was found. */
		uint64_t messages;
		enum rp_durable_condition condition;
	} used, unused[RP_DURABLE_NODES_MAX + 1];
	uint32_t unused_count;
	bool is_counted; /**< `lost_messages` is known. */
	uint64_t lost_messages;
	/** The nodes that may have a copy, and have not answered. */
	struct rp_durable_silent {
		uint64_t node;
		bool had_copy; /**< The record names the node. */
	} silent[RP_DURABLE_NODES_MAX + RP_DURABLE_COPIES_MAX];
	uint32_t silent_count;
};

/**
 * Describes what rp_durable_accept_loss() would do now, and changes nothing.
 *
 * @param loss Filled if the result is 0.
 * @return 0, or an error of rp_durable_accept_loss().
 */
int rp_durable_plan_loss(
	struct rp_durable *d, struct rp_span name, uint64_t now_ns, struct rp_durable_loss *loss);

/**
 * Brings an offline queue back with the most recent copy that a reachable node has, or empty. If
 * all copies are damaged, that copy has the messages of the other copies too. Every other copy is
 * set aside when its node finds the new dispatcher.
 *
 * @return 0 if the change has been proposed, -ENOENT if the queue is not durable, -EBUSY if the
 *   queue is not offline, or -EAGAIN while the other nodes are still being asked.
 */
int rp_durable_accept_loss(struct rp_durable *d, struct rp_span name, uint64_t now_ns);

/* ---- Orderly stops ---- */

/** The last batch of a queue that a node has let be committed. Integers are little-endian. */
struct RP_PACKED rp_durable_position {
	uint64_t uid, sequence;
	uint32_t epoch;
};

/**
 * Ends this node's part in all commits for good, and calls `fn` for each copy on disk whose last
 * part in a commit is known. While such a copy is in its copy set, no later batch is committed.
 */
void rp_durable_stop(struct rp_durable *d,
	void (*fn)(void *ctx, const struct rp_durable_position *position), void *ctx);

/**
 * Lets each copy from disk that has reached a given position take over without a comparison.
 *
 * @param positions An array of struct rp_durable_position, borrowed for the call. No batch after
 *   such a position was committed before this node started. Unknown uids are ignored.
 */
void rp_durable_vouch(struct rp_durable *d, struct rp_span positions);

/* ---- Inspection ---- */

/** The states of a durable queue as one node sees them: X(constant, word). */
#define RP_DURABLE_STATES(X)            \
	X(STARTING, "starting")         \
	X(CONVERTING, "converting")     \
	X(OK, "ok")                     \
	X(DEGRADED, "degraded")         \
	X(FEW_COPIES, "too few copies") \
	X(OFFLINE, "offline")           \
	X(REMOTE, "remote")

/** docs/how-to/durable-queues.md explains the states. REMOTE means that another node dispatches. */
enum rp_durable_state {
#define X(name, word) RP_DURABLE_##name,
	RP_DURABLE_STATES(X)
#undef X
};

/** A durable queue. Only the dispatcher knows the other nodes' copies. */
struct rp_durable_info {
	struct rp_span name; /**< Valid during the callback. */
	enum rp_durable_state state;
	uint64_t dispatcher;
	uint32_t epoch;
	struct rp_queue_storage storage;
	uint64_t messages, bytes; /**< The contents of this node's copy. */
	uint32_t copy_count;
	/** The copies, and how far each copy is behind the dispatcher. */
	struct rp_durable_copy_info {
		uint64_t node;
		const char *state; /**< A static word such as "in sync". */
		uint64_t lag_bytes, lag_ns;
	} copies[2 * RP_DURABLE_COPIES_MAX + 1];
};

struct durable_queue;

/**
 * A pass over the durable queues of a shard that spans loop iterations. The walk visits each queue
 * once that exists from its start to its end. The caller sets the two callbacks.
 */
struct rp_durable_walk {
	struct rp_list link; /**< Private. */
	/** May pass the queue to rp_durable_describe() or rp_durable_add_to_check(). */
	void (*visit)(struct rp_durable_walk *walk, struct durable_queue *dq);
	void (*done)(struct rp_durable_walk *walk);
};

/**
 * Starts a walk, which rp_durable_flush() continues within the engine's work budget. Walks run one
 * after the other. A short walk can end before this function returns.
 *
 * @param walk Borrowed until its `done` runs, or until the module is destroyed.
 */
void rp_durable_walk_start(struct rp_durable *d, struct rp_durable_walk *walk, uint64_t now_ns);

/** Fills `info` with this node's view of a queue. */
void rp_durable_describe(const struct durable_queue *dq, struct rp_durable_info *info);

/** Works as rp_durable_describe() for a name. Returns false if no such queue is durable. */
bool rp_durable_find(
	struct rp_durable *d, struct rp_span name, uint64_t now_ns, struct rp_durable_info *info);

/** Adds a queue to a check for a safe stop; see safety.h. */
void rp_durable_add_to_check(const struct durable_queue *dq, struct rp_stop_check *check);

/** Adds all queues to a check at once, which suits only a shard that has stopped. */
void rp_durable_check_stop(struct rp_durable *d, uint64_t now_ns, struct rp_stop_check *check);

/** The counters of a shard: X(name, help text). */
#define RP_DURABLE_COUNTERS(X)                                                                              \
	X(takeovers, "Times that this node became the dispatcher of a durable queue")                       \
	X(set_changes, "Changes to the set of copies that this node made as a dispatcher")                  \
	X(refilled_bytes, "Bytes of stored messages sent to copies that lacked them")                       \
	X(items_removed,                                                                                    \
		"Messages and deduplication keys that this node removed from returning or outdated copies") \
	X(copies_damaged, "Copies on this node that lost data through damage or a failed disk")             \
	X(messages_damaged,                                                                                 \
		"Messages and deduplication keys that this node found damaged on its disk")                 \
	X(messages_repaired,                                                                                \
		"Damaged or lost messages and keys that this node fetched from another copy")               \
	X(files_set_aside, "Damaged or foreign files that this node renamed instead of deleting")           \
	X(log_writes, "Synced writes to the write-ahead log")                                               \
	X(log_writes_slow, "Synced writes to the write-ahead log that took more than 100 ms")               \
	X(log_written_bytes, "Bytes written to the write-ahead log")                                        \
	X(log_moved_bytes, "Bytes of messages and indexes written to the files of the queues")              \
	X(log_read_bytes,                                                                                   \
		"Bytes read from the files of the queues for consumers and other copies")                   \
	X(checkpoints, "Times that a shard moved its write-ahead log to the files of the queues")           \
	X(recovery_read_bytes, "Bytes of indexes and of the write-ahead log read at the start")             \
	X(scrubbed_bytes, "Bytes read in the background to verify the files of the queues")

/** The gauges of a shard: X(name, help text). */
#define RP_DURABLE_GAUGES(X)                                                                       \
	X(queues, "Durable queues in the cluster")                                                 \
	X(queues_degraded, "Durable queues of this dispatcher that have fewer copies than wanted") \
	X(queues_few_copies,                                                                       \
		"Durable queues of this dispatcher that are stopped for lack of copies")           \
	X(queues_offline, "Durable queues for which this node finds no copy that may take over")   \
	X(copies, "Copies of durable queues on this node")                                         \
	X(messages, "Messages in the copies on this node")                                         \
	X(lag_bytes, "Bytes that this dispatcher has sent to copies without a confirmation")       \
	X(log_bytes, "The size of the write-ahead logs and of the files of the queues")            \
	X(index_bytes, "Memory used by the index entries of queues on disk")                       \
	X(cache_bytes, "Memory used by the cached message bodies of queues on disk")               \
	X(messages_missing, "Damaged messages and keys on this node that await a repair")          \
	X(copies_unreadable, "Copies with a file that this node cannot read at present")           \
	X(disk_full, "Shards that refuse puts to queues on disk because the disk is full")         \
	X(disk_failed, "Shards whose message log has failed; see `ringpostctl doctor`")

/** The values of the counters and gauges. */
struct rp_durable_stats {
#define X(name, help) uint64_t name;
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
};

/**
 * Fills `stats`, and starts a walk that counts the queues anew. On a shard with many queues, the
 * gauges of the queues therefore come from an earlier call.
 */
void rp_durable_stats(struct rp_durable *d, uint64_t now_ns, struct rp_durable_stats *stats);

/**
 * Returns the number of an engine's messages that belong to durable queues. The engine need not
 * have durable queues.
 */
uint64_t rp_durable_message_count(const struct rp_queues *qs);
