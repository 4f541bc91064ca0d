/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The durable queues of one shard. docs/internals/durable-queues.md describes the design.
 *
 * The module extends a queue engine, and takes its time, its peers and its frames from that engine.
 * The owner supplies two more things: a record for each queue, which a consensus protocol changes
 * by compare-and-swap, and the files of the shard's message log.
 *
 * 1. Call rp_durable_create().
 * 2. Pass the files from rp_durable_first_file() on to rp_durable_recover_file(), and call
 *    rp_durable_recover_end().
 * 3. Pass all records to rp_durable_set_record(), and call rp_durable_set_ready().
 * 4. Call rp_durable_flush() after each rp_queues_poll().
 *
 * The module is sans-I/O. The engine's thread calls all functions, and a callback must not call the
 * module or the engine. Every `now_ns` is the engine's monotonic time.
 */

#include <queue/queue.h>

/** The durable queues of one shard. */
struct rp_durable;

/** The largest number of copies of one queue. */
#define RP_DURABLE_COPIES_MAX 5
/** The largest number of nodes among which a dispatcher chooses copies. */
#define RP_DURABLE_NODES_MAX 32

/** The agreed facts about a durable queue. Integers are little-endian. */
struct RP_PACKED rp_durable_record {
	uint64_t version; /**< A random number for each change, which the swap compares; not 0. */
	uint64_t uid;	  /**< Distinguishes the queue from earlier queues with the same name. */
	uint64_t dispatcher;
	uint64_t claim; /**< Identifies the takeover, so that a restart cannot resume an epoch. */
	uint32_t epoch;
	struct rp_queue_storage storage; /**< The values in force. No field is 0. */
	struct rp_queue_storage asked;	 /**< What a client has asked for, or zero. */
	uint8_t count; /**< The number of members. 0 means that the queue has no messages. */
	/** The copies that have every committed change. */
	struct RP_PACKED rp_durable_member {
		uint64_t node, incarnation;
	} members[RP_DURABLE_COPIES_MAX];
};

/** A write to the message log. The owner performs the steps in the order of the fields. */
struct rp_durable_write {
	uint64_t file, offset; /**< Offset 0 creates the file. */
	struct rp_span data;   /**< Written and synced, unless empty. */
	struct rp_span head;   /**< Replaces the head file and is synced, unless empty. */
	uint64_t remove_first, remove_end; /**< These files are deleted, if present. */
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
	/** Starts a write. `w` stays valid until rp_durable_written(), and no other write starts.
	 */
	void (*write)(void *ctx, const struct rp_durable_write *w);
	/** Starts a read into `out`. No other read starts before rp_durable_read(). */
	void (*read)(void *ctx, uint64_t file, uint64_t offset, uint8_t *out, uint32_t bytes);
};

/** The facts that are fixed while the node runs. */
struct rp_durable_config {
	uint64_t owner;	     /**< Identifies the data directory; not 0. */
	uint32_t file_bytes; /**< A file that has reached this size gets no further write. */
};

/** The facts that change while the node runs. */
struct rp_durable_settings {
	uint32_t queues_max;	/**< The number of durable queues that the shard may create. */
	uint64_t reserve_bytes; /**< Puts are refused when the disk has less free space. */
	uint32_t node_count;
	uint64_t nodes[RP_DURABLE_NODES_MAX]; /**< The nodes that may have copies. */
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

/**
 * Returns the number of a log's first file. The owner must not replay an earlier file, and should
 * delete that file. A power failure can undo any subset of the last deletions, so such a file can
 * have messages whose acks were in a file that is gone.
 *
 * @param head The content of the head file, which may be empty or damaged.
 * @return 0 if the log has another version of the format, and must not be used.
 */
uint64_t rp_durable_first_file(struct rp_span head);

/** Replays a file of the message log. The numbers must increase. `bytes` may be damaged. */
void rp_durable_recover_file(struct rp_durable *d, uint64_t number, struct rp_span bytes);

/** The state in which a recovery has found a message log. */
enum rp_durable_recovery {
	RP_DURABLE_INTACT,  /**< The log has all synced data. */
	RP_DURABLE_DAMAGED, /**< Synced data is missing, so no copy counts as complete any more. */
	RP_DURABLE_FOREIGN, /**< The log comes from another data directory, with the same effect. */
};

/** Ends the recovery. `head` is the content of the head file, or empty if that file is missing. */
enum rp_durable_recovery rp_durable_recover_end(struct rp_durable *d, struct rp_span head);

/** Replaces the settings with a copy of `settings`. */
void rp_durable_configure(struct rp_durable *d, const struct rp_durable_settings *settings);

/** Reports the free space of the disk. */
void rp_durable_set_free_bytes(struct rp_durable *d, uint64_t free_bytes);

/** Applies the present record of a queue. An empty span means that no record exists. */
void rp_durable_set_record(
	struct rp_durable *d, struct rp_span name, struct rp_span record, uint64_t now_ns);

/** Reports that the records include every change that was agreed before this node started. */
void rp_durable_set_ready(struct rp_durable *d, uint64_t now_ns);

/** Starts the write that is due, and returns the time by which to call again, or RP_NEVER. */
uint64_t rp_durable_flush(struct rp_durable *d, uint64_t now_ns);

/** Completes a write. After a failure, the node serves no copy on disk until its next start. */
void rp_durable_written(struct rp_durable *d, bool ok, uint64_t now_ns);

/** Completes a read. A failure counts as damage. */
void rp_durable_read(struct rp_durable *d, bool ok, uint64_t now_ns);

/**
 * Brings an offline queue back with the most recent copy that a reachable node has, or empty.
 *
 * @return 0 if the change has been proposed, -ENOENT if the queue is not durable, -EBUSY if the
 *   queue is not offline, or -EAGAIN while the other nodes are still being asked.
 */
int rp_durable_accept_loss(struct rp_durable *d, struct rp_span name, uint64_t now_ns);

/* ---- Changing the number of shards ---- */

/** Rewrites message logs before the shards start. One thread calls all functions. */
struct rp_durable_splitter;

/** Receives a file of a new log. File 0 is the head file. */
typedef void rp_durable_split_fn(void *ctx, uint32_t shard, uint64_t file, struct rp_span bytes);

/**
 * Creates an object that turns the logs of any number of shards into the logs of `shards`.
 *
 * @param owner The value of rp_durable_config.owner.
 * @param emit Is called with `ctx` for each new file. The bytes are valid during the call.
 */
struct rp_durable_splitter *rp_durable_split_begin(
	uint32_t shards, uint64_t owner, rp_durable_split_fn *emit, void *ctx);

/** Passes a file of an old log, as for rp_durable_recover_file(). */
void rp_durable_split_file(struct rp_durable_splitter *s, uint64_t number, struct rp_span bytes);

/** Ends an old log, as rp_durable_recover_end() does. The files of the next log may follow. */
void rp_durable_split_log_end(struct rp_durable_splitter *s, struct rp_span head);

/** Emits the head files and frees `s`. Damage in an old log shows as damage in all new logs. */
void rp_durable_split_end(struct rp_durable_splitter *s);

/* ---- Inspection ---- */

/** The states of a durable queue as one node sees them: X(constant, word). */
#define RP_DURABLE_STATES(X)            \
	X(STARTING, "starting")         \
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

/** Calls `fn` for each durable queue of the shard. */
void rp_durable_list(struct rp_durable *d, uint64_t now_ns,
	void (*fn)(void *ctx, const struct rp_durable_info *info), void *ctx);

/** The counters of a shard: X(name, help text). */
#define RP_DURABLE_COUNTERS(X)                                                                              \
	X(takeovers, "Times that this node became the dispatcher of a durable queue")                       \
	X(set_changes, "Changes to the set of copies that this node made as a dispatcher")                  \
	X(refilled_bytes, "Bytes of stored messages sent to copies that lacked them")                       \
	X(items_removed,                                                                                    \
		"Messages and deduplication keys that this node removed from returning or outdated copies") \
	X(copies_damaged, "Copies on this node that lost data through damage or a failed disk")             \
	X(log_writes, "Synced writes to the message log")                                                   \
	X(log_writes_slow, "Synced writes to the message log that took more than 100 ms")                   \
	X(log_written_bytes, "Bytes written to the message log")                                            \
	X(log_read_bytes, "Bytes read from the message log after the recovery")                             \
	X(log_moved_bytes, "Bytes of messages rewritten so that old files could be deleted")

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
	X(log_bytes, "The size of the message log's files")                                        \
	X(disk_full, "Shards that refuse puts to queues on disk because the disk is full")         \
	X(disk_failed, "Shards whose message log has failed; restart the node after the repair")

/** The values of the counters and gauges. */
struct rp_durable_stats {
#define X(name, help) uint64_t name;
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
};

/** Fills `stats`. The cost is linear in the number of durable queues. */
void rp_durable_stats(struct rp_durable *d, uint64_t now_ns, struct rp_durable_stats *stats);

/**
 * Returns the number of an engine's messages that belong to queues on disk, which a stop does not
 * lose. The engine need not have durable queues.
 */
uint64_t rp_durable_message_count(const struct rp_queues *qs);
