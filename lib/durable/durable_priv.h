/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of a shard's durable queues, and the functions that the folder's files share. Each file
 * calls only the files above it. A *copy* is one node's data of a queue. The record's *copy set*
 * lists the *in-sync* copies. The dispatcher is the *leader*, and the nodes that it sends changes
 * to are its *followers*.
 *
 *   crc32c.c      computes and joins CRCs
 *   checksum.c    computes the checksum of a large message in slices
 *   format.c      encodes changes, and checks the files of the write-ahead log
 *   change.c      builds lists of changes
 *   record.c      evaluates and proposes the record of a queue
 *   place.c       ranks the nodes for a new copy
 *   disk.c        appends to the write-ahead log
 *   block.c       keeps the places of a copy's segments in the copy's files
 *   cache.c       reads and caches blocks, and scrubs the files
 *   copy.c        applies changes to a copy, and lists and reads the copy's items
 *   checkpoint.c  moves messages from the write-ahead log to the files of their queues
 *   recovery.c    rebuilds the copies at a start
 *   repair.c      fetches damaged or lost items from other copies
 *   serve.c       connects the dispatcher's copy to the queue engine
 *   leader.c      replicates the dispatcher's changes, and keeps the copy set complete
 *   follower.c    applies those changes on another node
 *   election.c    creates the record, and replaces a dispatcher
 *   durable.c     has the public functions and the engine's hooks
 */

#include <base/util/log.h>
#include <durable/durable.h>
#include <durable/format/format.h>
#include <durable/placement/safety.h>
#include <queue/journal.h>
#include <queue/transfer/replica.h>

/** The time after which a proposal is repeated. */
#define PROPOSAL_RETRY_NS (250 * RP_NS_PER_MS)
#define CHECKSUM_BYTES_PER_WORK 128
/** The limit of rp_durable.kept_bytes. */
#define KEPT_BYTES_MAX (512u << 20)

/* ---- Frames: the type is the fixed part of FRAME_DURABLE, and struct frame_durable follows ----
 */

enum durable_frame_type {
	DURABLE_OPEN, /**< The dispatcher starts a session with a follower. */
	DURABLE_LIST, /**< The dispatcher asks for the follower's ids from a struct list_cursor on.
		       */
	/** The follower lists ids: the cursor at which the list ends, and a CHANGE_MARK for each
	   space. */
	DURABLE_CONTENTS,
	DURABLE_CHANGES, /**< The dispatcher sends changes. */
	DURABLE_STORED,	 /**< The follower has stored `bytes` of changes, and reached `position`. */
	DURABLE_REFUSE,	 /**< The follower ends the session. */
	DURABLE_CLOSE,	 /**< The dispatcher ends the session, or with session 0 its epoch. */
	/** The dispatcher sends its delivery state from the offset `bytes` on. Only the last part
	   has a `position`. With FLAG_SOON, the frame only asks the follower to take over. */
	DURABLE_HANDOVER,
	DURABLE_PROBE,	/**< A node asks for DURABLE_STATUS. */
	DURABLE_STATUS, /**< A node describes its copy. `session` is its record's version. */
	DURABLE_FETCH,	/**< A node asks for the items of a struct fetch_range. */
	DURABLE_ITEMS,	/**< The range that is left to ask for, and CHANGE_ITEMS changes. */
	/** The dispatcher asks a follower to move its copy to disk, and to report. */
	DURABLE_TO_DISK,
	DURABLE_TYPE_COUNT
};

/** In DURABLE_CLOSE: the epoch takes no further command, but the followers are still needed. */
#define SESSION_FROZEN UINT64_MAX

#define FLAG_IN_SET 0x01    /**< The follower's copy is in the copy set. */
#define FLAG_SALVAGING 0x02 /**< The sender's copy is still collecting items; see repair.c. */
#define FLAG_DRAINING 0x04  /**< The sender is draining, or cannot use its disk. */
#define FLAG_LEADING 0x08   /**< The sender is the dispatcher of `epoch`. */
#define FLAG_SOON 0x10	    /**< The sender lacks the record, or a successor is about to claim. */
#define FLAG_RECOVERED 0x20 /**< The sender's copy has the flag copy.recovered. */
#define FLAG_MORE 0x40	    /**< The changes count only together with those of the next frame. */
/** The follower's copy is not on disk. In DURABLE_STATUS, the sender has the memory queue. */
#define FLAG_IN_MEMORY 0x80

struct RP_PACKED frame_durable {
	uint64_t uid, session;
	union {
		uint64_t incarnation;
		uint64_t safe_bytes; /**< In DURABLE_STORED: the result of copy_safe_bytes(). */
	};
	uint64_t bytes; /**< In DURABLE_OPEN: the size of the queue's messages. */
	struct position position;
	uint32_t epoch;
	uint8_t flags;
	uint8_t refusal; /**< An enum rp_qstatus: why a follower takes no new messages. */
};

struct RP_PACKED fetch_range {
	uint64_t first_id, end_id;
	uint8_t space;
};

/** A place in the comparison of two copies. The id UINT64_MAX means that a space is done. */
struct RP_PACKED list_cursor {
	uint64_t id[SPACE_COUNT];
};

/* ---- Files and blocks ---- */

/** Each item in a data file follows its checksum. */
#define RECORD_HEADER_BYTES 4
#define BLOCK_MEMORY_BYTES 64

/** A file of a queue, or a closed file of the write-ahead log. */
struct file {
	struct rp_list link;   /**< A place on copy.files, checkpoint.unused or .obsolete. */
	struct rp_list sparse; /**< A place on checkpoint.sparse, or on none. */
	struct copy *copy;     /**< NULL once the file is to be deleted. */
	struct rp_durable_file id;
	uint64_t bytes;
	uint64_t live_bytes; /**< For a data file: the size of the records of live items. */
	uint64_t changed_ns; /**< For a sparse file: when the file last lost an item. */
	uint32_t crc;	     /**< For an index: the checksum of all bytes. */
	bool is_damaged;     /**< The file is set aside instead of being deleted. */
};

enum block_state {
	BLOCK_WRITING,	 /**< The segment is in memory, and in the open batch of the checkpoint. */
	BLOCK_CACHED,	 /**< The segment is in memory, and in the file. */
	BLOCK_PAGED_OUT, /**< The segment's items are only in the file. */
	BLOCK_READING,
	BLOCK_DAMAGED, /**< The block has no file, so only another copy has the items. */
};

/** The place of a segment's items in a data file. The segment owns the block. */
struct block {
	struct rp_list link; /**< A place on checkpoint.writing or cache.blocks, or on none. */
	struct copy *copy;
	struct file *file;
	uint64_t first_id; /**< The segment's first id, since the segment moves in memory. */
	uint64_t until_ns; /**< The time at which the cache gives the block up. */
	uint32_t offset;   /**< The position of the first record. */
	uint32_t step;	   /**< copy.step at the last use. */
	uint8_t space;
	uint8_t state;	 /**< An enum block_state. */
	bool is_scanned; /**< The block has been used only by scans since it was read. */
};

_Static_assert(sizeof(struct block) <= BLOCK_MEMORY_BYTES, "a block is part of the index");

/* ---- Copies ---- */

/** How far a copy has come in a session. A sequence of 0 means that the copy is incomplete. */
struct progress {
	uint64_t session, bytes, sequence;
};

/** The progress of repair.c. In a *round*, each node is asked for all damaged items. */
struct repair {
	uint64_t node;	/**< The node that is being asked, or 0. */
	uint64_t token; /**< Identifies the open request, or is 0. */
	struct fetch_range range;
	uint64_t next_ns;    /**< The timeout of the request, or the start of the next round. */
	uint32_t node_index; /**< The next of rp_durable_settings.nodes in this round. */
	bool is_outdated;    /**< This round has missed a node or some damage. */
	bool is_scrubbed;    /**< The whole copy has been searched for further damage. */
	uint64_t salvage_version; /**< The record's version, if the request is part of a salvage. */
	/** A bit for each copy of the record `salvaged_version` that has supplied its items. */
	uint8_t salvaged;
	uint64_t salvaged_version;
};

/** The steps in which a copy moves from memory to disk. */
enum move {
	MOVE_NONE,
	MOVE_WAITING,	 /**< The copy waits for a checkpoint. */
	MOVE_STORING,	 /**< The present checkpoint stores all items. */
	MOVE_COMMITTING, /**< The commit of that checkpoint has yet to be synced. */
};

/** One node's copy of a durable queue. */
struct copy {
	struct rp_hmap_node by_uid;
	struct rp_list link;	       /**< A place on rp_durable.copies or .deleted. */
	struct rp_list dirty, syncing; /**< Places on the lists of struct disk. */
	struct rp_durable *d;
	struct durable_queue *queue; /**< NULL until the copy's name is known. */
	uint64_t incarnation;	     /**< Changes whenever data may have been lost. */
	struct position position;
	/** The items. Each pointer leads to `own_logs`, or to the state that has borrowed the log.
	 */
	struct log *logs[SPACE_COUNT];
	struct log own_logs[SPACE_COUNT];
	uint64_t sweep_ns; /**< The next time to compact `own_logs`. */
	/** The progress that has been applied, that is being written, and that is stored. */
	struct progress applied, writing, stored;
	uint32_t hash;
	bool on_disk;
	/** Before MOVE_COMMITTING, a change counts as stored at once, and a restart loses the copy.
	 */
	enum move move;
	uint64_t unmoved_bytes; /**< An estimate of the items that the move has yet to write. */
	/** The copy was read from disk, and has not been in sync with a dispatcher since. */
	bool recovered;
	bool foreign;		/**< The copy comes from another cluster, whose records are gone. */
	bool has_damaged_index; /**< Set by the recovery. */
	struct vector name;

	/* block.c and checkpoint.c */
	struct rp_list changed; /**< A place on checkpoint.changed or .waiting, or on none. */
	struct rp_list files;
	struct file *data_file, *index_file; /**< The files that may grow, or NULL. */
	struct change_index index;	     /**< The index that the write-ahead log names. */
	struct change_list index_changes;    /**< The changes that the index has yet to get. */
	uint64_t
		index_entries; /**< The number of slots and ranges that the index has been given. */
	uint64_t stored_slots; /**< The number of slots in the segments that have a block. */
	uint64_t unstored_id[SPACE_COUNT];    /**< The index has all segments below this id. */
	uint64_t indexed_end_id[SPACE_COUNT]; /**< The index has no item from this id on. */
	uint64_t missing;		      /**< The number of live items in damaged blocks. */

	/* cache.c */
	uint32_t step;		/**< Counts the steps of the queue. */
	uint32_t read_count;	/**< The open reads that the queue may be waiting for. */
	bool awaits_step;	/**< A read has completed since the last step. */
	uint64_t unreadable_ns; /**< The time since which a read is being repeated, or RP_NEVER. */
	bool is_scrub_urgent;
	struct rp_list scrubbed; /**< A place on scrub.copies, or on none. */

	struct repair repair;
};

/* ---- The shard's storage ---- */

#define WRITE_SAMPLES 15

/** The shard's write-ahead log. */
struct disk {
	uint64_t first_file, last_file; /**< The last file receives the writes. */
	uint64_t last_bytes;		/**< Includes the group that is being written. */
	uint64_t file_bytes;		/**< The size of all other files of the shard. */
	uint64_t free_bytes;
	uint64_t full_until_ns; /**< Until this time, a refused put makes the disk count as full. */
	/** The next group, and the group that is being written. */
	struct change_list filling, writing;
	struct rp_list dirty, syncing; /**< The copies with changes in those two groups. */
	struct vector batch; /**< An array of struct rp_durable_io. Empty unless a write is open. */
	struct head_file head;
	uint64_t head_ns; /**< The time at which the head is due. */
	uint64_t busy_ns; /**< The time since which changes wait for the disk, or RP_NEVER. */
	/** The calls of disk_cut(): all, those whose head is being written, and the synced ones. */
	uint64_t cuts, written_cuts, synced_cuts;
	bool is_new, failed;
	uint64_t started_ns;		  /**< The start of the open write. */
	uint32_t write_us[WRITE_SAMPLES]; /**< The durations of the latest writes, or 0. */
	uint64_t sampled_writes; /**< The counter log_writes at the last disk_write_us(). */
};

enum checkpoint_state {
	CHECKPOINT_IDLE,
	CHECKPOINT_STORING,
	CHECKPOINT_SYNCING,
	CHECKPOINT_SYNCED,     /**< The checkpoint waits for checkpoint_commit(). */
	CHECKPOINT_COMMITTING, /**< The log is being cut. The obsolete files are then deleted. */
};

struct checkpoint {
	enum checkpoint_state state;
	uint64_t due_ns;       /**< The latest start of the next checkpoint. */
	uint64_t log_bytes;    /**< The growth of the log since the start of the last checkpoint. */
	uint64_t commit_bytes; /**< The size of the last commit. */
	uint64_t first_file;   /**< The first file of the log that this checkpoint keeps. */
	uint64_t last_number;  /**< No file of a queue has a higher number. */
	struct rp_list changed,
		waiting; /**< The copies for the next checkpoint, and for this one. */
	struct rp_list unused, obsolete; /**< The files that those two checkpoints delete. */
	uint64_t unused_bytes;		 /**< The size of the queues' files among `unused`. */

	/* The copy that is being stored. */
	struct copy *copy;
	unsigned space;
	uint64_t id[SPACE_COUNT], end_id[SPACE_COUNT];
	bool rewrites_index;

	/* The batch that is being built or written. */
	struct vector batch, data;
	struct vector shared;  /**< The references to the buffers of the batch's large messages. */
	uint64_t shared_bytes; /**< The size of those messages. */
	struct rp_list writing;
	uint32_t visited; /**< The work that has gone into the batch, in segments. */

	/* The compaction. */
	struct rp_list sparse; /**< The damaged files, and then the sparse ones by `changed_ns`. */
	struct file *compacted;
	unsigned compacted_space;
	uint64_t compacted_id;
};

enum read_kind {
	READ_BLOCK, /**< Pages a block in. */
	READ_SCRUB, /**< Only verifies a block. */
	READ_INDEX, /**< Verifies a part of an index. */
};

struct read {
	struct copy *copy; /**< NULL if the copy has been freed. */
	struct rp_durable_io io;
	struct rp_buffer *buffer; /**< Receives a large message while the read is in the batch. */
	uint64_t first_id;
	uint8_t space, kind;
	bool has_failed, is_large;
};

/** A pass that reads all blocks and indexes, slowly. */
struct scrub {
	struct rp_list copies; /**< The copies that the pass has not finished. */
	uint64_t next_ns, busy_ns;
	bool is_reading;
	struct copy *copy; /**< The copy to which the remaining fields apply, or NULL. */
	unsigned space;
	uint64_t id, index_offset;
	uint64_t end_id[SPACE_COUNT]; /**< Later items are left to the next pass. */
	struct change_index index;
	uint32_t crc;
};

#define READ_BATCH_MAX 64u

struct cache {
	struct log_pager pager;
	uint64_t block_count;
	uint64_t index_bytes;  /**< This shard's share of rp_queue_budget.index_bytes. */
	struct rp_list blocks; /**< The blocks in state BLOCK_CACHED, least recently used first. */
	struct vector reads;   /**< An array of struct read, which starts with the open batch. */
	struct vector failed;  /**< An array of struct read, which are repeated at `retry_ns`. */
	uint64_t retry_ns;
	uint64_t reading_bytes;
	struct rp_durable_io batch[READ_BATCH_MAX];
	uint32_t batch_count;
	bool is_checking; /**< The batch has been read, and its checksums are being prepared. */
	struct vector data;
	struct scrub scrub;
};

/* ---- The dispatcher ---- */

enum remote_state {
	REMOTE_CLOSED,
	REMOTE_OPENING,
	REMOTE_FILLING, /**< The follower gets new changes, and the items that it lacks. */
	REMOTE_FILLED,
};

/** The dispatcher's view of another node's copy. */
struct remote_copy {
	uint64_t node, session, incarnation;
	enum remote_state state;
	uint8_t flags;
	enum rp_qstatus refusal; /**< Why the follower takes no new messages. */
	uint64_t sent_bytes, stored_bytes, sequence;
	uint64_t progress_ns;	/**< The time since which the dispatcher waits for the follower. */
	uint64_t open_after_ns; /**< No session starts before this time. */
	uint64_t ask_after_ns;	/**< No DURABLE_TO_DISK is sent before this time. */
	uint64_t safe_bytes;
	uint64_t join_after_ns;		    /**< The copy does not join the set before this time. */
	struct list_cursor compared;	    /**< The ids below this place have been compared. */
	bool is_listing;		    /**< The dispatcher waits for DURABLE_CONTENTS. */
	uint64_t removed[SPACE_COUNT];	    /**< The surplus items that the comparison has found. */
	struct vector missing[SPACE_COUNT]; /**< Arrays of struct id_range. */
	/** Changes for an in-sync copy, which are sent when that copy is filled. */
	struct change_list collected;
	size_t missing_done;
	uint64_t fill_id;
	bool has_refilled; /**< This session has used the node's allowance for refills. */
};

enum service {
	SERVICE_WAITING, /**< The set of copies is not complete yet. */
	SERVICE_LOADING, /**< The state is being built from the copy. */
	SERVICE_SERVING, /**< The state is the queue's state in the engine. */
	SERVICE_FROZEN,	 /**< The state is about to be handed over. */
	SERVICE_STOPPED, /**< The state has been given up, and only a new epoch serves again. */
};

/** The kinds of changes that have not been stored yet, in the order of their storing. */
enum {
	PENDING_MESSAGES,
	PENDING_KEYS,
	PENDING_MARKS,
	PENDING_SETTLED,
	PENDING_EXPIRED,
	PENDING_COUNT
};

struct leader {
	struct journal journal;
	enum service service;
	struct state *state;
	uint32_t epoch;
	uint64_t claim, incarnation;
	uint64_t sequence, committed, sent_bytes;
	uint64_t next_key_id;
	/** The progress of SERVICE_LOADING: the next key and message, and the place in the
	 * handover. */
	uint64_t key_load_id, load_id;
	size_t handover_offset;
	/** The progress of SERVICE_FROZEN: the successor, the next message and the bytes sent. */
	struct replica successor;
	uint64_t retried_id, handed_bytes;
	struct change_list pending[PENDING_COUNT];
	/** The dispatcher's frames, each after a struct held. */
	struct vector held;
	size_t held_first, held_stamped;
	uint64_t held_shared_bytes;	/**< The large messages to which the held frames refer. */
	enum rp_qstatus refusal;	/**< The reason why the copies take no new messages. */
	bool is_proposing;		/**< `proposal` may still replace the record. */
	struct rp_queue_storage wanted; /**< The last result of record_wanted(). */
	struct rp_durable_record proposal;
	uint64_t proposed_ns;  /**< When `proposal` was first made. */
	uint64_t ask_after_ns; /**< No follower is asked to take over before this time. */
	uint64_t blocked_ns;   /**< The time since which an in-sync copy prevents commits, or
				  RP_NEVER. */
	uint64_t used_ns, quiesce_ns;
	/** Enough healthy copies exist, so the copy set does without the slow and full ones. */
	bool shuns_impaired;
	uint64_t dropped;	/**< The latest node whose refill has failed. */
	uint64_t failed_target; /**< The target of the record's move, if its refill has failed. */
	uint32_t remote_count;
	struct remote_copy remotes[2 * RP_DURABLE_COPIES_MAX];
};

struct RP_PACKED held {
	uint64_t sequence, node, to;
	uint32_t bytes;
	uint8_t type;
	uint8_t data[];
};

/* ---- Queues ---- */

/** The answer of a node to DURABLE_PROBE. */
struct answer {
	uint64_t node;
	struct frame_durable frame;
};

/** A durable queue on any node of the cluster. */
struct durable_queue {
	struct rp_list link;
	struct rp_durable *d;
	struct queue *q;
	struct rp_durable_record record; /**< A version of 0 means that no record exists. */
	bool is_suspended; /**< The stored record is malformed, so this node leaves the queue alone.
			    */
	struct copy *copy;
	struct leader *leader;
	uint64_t claim;	     /**< The claim that this node has proposed, or 0. */
	uint64_t propose_ns; /**< No proposal is made before this time. */
	/** The time since which publishes wait for more durability or copies, or RP_NEVER. */
	uint64_t stall_ns;

	struct vector requests; /**< The requests of other nodes that repair.c has yet to answer. */

	struct rp_list deferred; /**< The frames that wait for a checksum; see durable.c. */

	/** The record that this node is deleting. A uid of 0 means none. */
	struct {
		uint64_t uid, since_ns;
		uint64_t dispatcher; /**< 0 if the queue was not served. */
	} removal;

	/** What the dispatcher keeps while its queue starts afresh with less durability. */
	struct {
		struct dedup window;
		uint32_t epoch; /**< The epoch of the next queue. */
		bool is_to_memory;
	} downgrade;

	/* As a follower. */
	uint64_t session, session_incarnation;
	struct frame_durable reported;
	struct vector parts; /**< The changes of the frames with FLAG_MORE; see follower.c. */
	uint64_t disk_full_until_ns; /**< Until then, the follower reports no space for a move. */
	bool was_full;		     /**< This node has given up a refill for lack of space. */
	/** The delivery state of the previous dispatcher, and the frame with the last part. */
	struct vector handover;
	struct frame_durable handover_frame;
	uint64_t handover_ns; /**< When the first part arrived. */

	/* As a node that looks for the dispatcher. */
	bool confirmed; /**< The record's dispatcher has said that it leads. */
	enum rp_qstatus refusal;
	uint64_t search_ns; /**< The start of the search, or RP_NEVER. */
	uint64_t probe_ns, claim_after_ns;
	uint64_t surplus_ns; /**< The time since which the copy is not needed, or RP_NEVER. */
	struct vector answers;
	/** The latest epoch whose dispatcher has announced that it no longer leads. */
	uint64_t ended_uid;
	uint32_t ended_epoch;
};

struct rp_durable {
	struct rp_queues *qs;
	struct rp_durable_config config;
	struct rp_durable_settings settings;
	const struct rp_durable_ops *ops;
	void *ctx;
	bool ready;
	uint64_t ready_ns;
	struct rp_list queues, copies;
	struct rp_list deleted; /**< The deleted copies whose segments are still being freed. */
	uint32_t queue_count;
	struct rp_hmap copies_by_uid;
	struct disk disk;
	struct checkpoint checkpoint;
	struct cache cache;
	uint64_t unstored_bytes; /**< The size of the live items on disk that have no block. */
	uint64_t unmoved_bytes;	 /**< The sum of copy.unmoved_bytes, which is part of that size. */
	bool is_recovering, is_reading_index;
	/** Buffers for I/O have their own limits, and must not use up the message memory. */
	struct memory io_memory;
	struct rp_queue_budget io_budget;
	struct vector changes;	  /**< Scratch space. */
	struct change_list items; /**< Scratch space, which is empty between two uses. */
	uint64_t kept_bytes; /**< The size of the deferred frames and of the followers' parts. */
	struct rp_durable_stats stats;
};

#define QUEUE_LOG(dq, level, format, ...)                                            \
	RP_LOG(RP_LOG_QUEUE, level, "queue %.*s: " format, (int)(dq)->q->name_bytes, \
		(dq)->q->name, ##__VA_ARGS__)

#define COPY_LOG(copy, level, format, ...)                                                \
	RP_LOG(RP_LOG_QUEUE, level, "queue %.*s (files %08x-%016jx-*): " format,          \
		(int)(copy)->name.length,                                                 \
		(copy)->name.length ? (const char *)(copy)->name.data : "", (copy)->hash, \
		(uintmax_t)(copy)->by_uid.key, ##__VA_ARGS__)

static inline uint64_t self_of(const struct durable_queue *dq)
{
	return dq->d->qs->config.node;
}

static inline uint64_t now_of(const struct durable_queue *dq)
{
	return dq->d->qs->now_ns;
}

static inline uint64_t dead_after_of(const struct durable_queue *dq)
{
	return dq->d->qs->config.dead_after_ns;
}

static inline bool reaches(const struct durable_queue *dq, uint64_t node)
{
	return queue_reaches(dq->d->qs, dq->q, node);
}

/** Returns true if `at_ns` has come. Otherwise the queue gets a step at that time. */
static inline bool has_come(const struct durable_queue *dq, uint64_t at_ns)
{
	if (now_of(dq) < at_ns && at_ns != RP_NEVER)
		queue_wake_by(dq->d->qs, dq->q, at_ns);
	return now_of(dq) >= at_ns;
}

/** Returns the size of a slice of a checksum, which takes a quarter of an iteration's work. */
static inline size_t slice_bytes(const struct rp_durable *d)
{
	return (size_t)d->qs->config.work_max * CHECKSUM_BYTES_PER_WORK / 4;
}

/** Works as checksum_prepare(). If the function returns false, the queue gets another step. */
static inline bool is_prepared(
	const struct durable_queue *dq, struct rp_buffer *buffer, struct rp_span bytes)
{
	if (checksum_prepare(buffer, bytes, slice_bytes(dq->d)))
		return true;
	work_allow(dq->d->qs);
	work_spend(dq->d->qs, slice_bytes(dq->d) / CHECKSUM_BYTES_PER_WORK);
	queue_wake(dq->d->qs, dq->q);
	return false;
}

/** Returns a random number above 1. */
static inline uint64_t random_id(struct rp_durable *d)
{
	return rp_rand_u64(&d->qs->rand) | 2;
}

/** Converts a time of the shard's clock to the wall clock. */
static inline uint64_t wall_ns(const struct rp_queues *qs, uint64_t at_ns)
{
	return at_ns + (uint64_t)qs->wall_offset_ns;
}

/** Gives the queue of a copy a step, if the copy has a queue. */
static inline void copy_wake(const struct copy *copy)
{
	if (copy->queue)
		queue_wake(copy->d->qs, copy->queue->q);
}

/** Returns true if a restart would keep every change that a copy reports as stored. */
static inline bool copy_is_on_disk(const struct copy *copy)
{
	return copy->on_disk && copy->move == MOVE_NONE;
}

/** Returns the size of a copy's messages, without those that have yet to move to disk. */
static inline uint64_t copy_safe_bytes(const struct copy *copy)
{
	uint64_t bytes = copy->logs[SPACE_MESSAGES]->bytes;

	return bytes - RP_MIN(bytes, copy->unmoved_bytes);
}

/** Returns true if this node keeps the window of a queue that it has ended for a downgrade. */
static inline bool is_downgrading(const struct durable_queue *dq)
{
	return dq->downgrade.window.oldest != NULL;
}

/** Returns true if this node serves a queue from memory, and the queue has no record yet. */
static inline bool has_memory_state(const struct queue *q)
{
	return !queue_is_durable(q) && q->ownership == OWNERSHIP_LOCAL && q->roles->state;
}

/** Returns the time from which a copy, which may be NULL, counts as unreadable, or RP_NEVER. */
static inline uint64_t copy_unreadable_at(const struct copy *copy)
{
	return copy && copy->unreadable_ns != RP_NEVER
		       ? copy->unreadable_ns + copy->d->qs->config.dead_after_ns
		       : RP_NEVER;
}

/** Returns the header for a change of a copy. */
static inline struct change copy_header(
	const struct copy *copy, enum change_type type, enum space space)
{
	return (struct change){
		.uid = copy->by_uid.key, .hash = copy->hash, .type = type, .space = space};
}

/** Returns true if the items of a valid CHANGE_ITEMS can come from a dispatcher of `epoch`. */
static inline bool items_fit_epoch(const struct change *c, uint32_t epoch)
{
	const struct change_items *items = (const void *)c->body;

	return id_fits_epoch(items->first_id + items->count, epoch);
}

/** Returns the identity of a file of a copy. */
static inline struct rp_durable_file copy_file(
	const struct copy *copy, enum rp_durable_file_kind kind, uint64_t number)
{
	return (struct rp_durable_file){kind, copy->hash, copy->by_uid.key, number};
}

/** Returns the id after the last slot of a segment that has a slot. */
static inline uint64_t segment_end_id(const struct segment *s)
{
	return s->first_id + segment_desc(s, s->count - 1)->id_delta + 1;
}

/** Returns the id after the last slot of a log, or 0 for an empty log. */
static inline uint64_t log_end_id(const struct log *log)
{
	uint32_t count = log->count - (log->count > 0 && log->segments[log->count - 1]->count == 0);

	return count > 0 ? segment_end_id(log->segments[count - 1]) : 0;
}

/** Returns true if every id in the range of such a segment is live. */
static inline bool segment_is_dense(const struct segment *s)
{
	return segment_end_id(s) - s->first_id == s->live;
}

/** Returns the size of a segment's records in a data file. */
static inline uint64_t segment_file_bytes(const struct segment *s)
{
	return s->data_bytes + (uint64_t)s->count * RECORD_HEADER_BYTES;
}

/** Returns the position of an item's record in the data file. The segment must have a block. */
static inline uint32_t record_offset(const struct log_ref *r)
{
	return r->segment->block->offset + log_desc(r)->offset + r->index * RECORD_HEADER_BYTES;
}

/* ---- change.c: `m` is the allocator of the list or buffer ---- */

/** Adds a change with a body of `bytes` uninitialised bytes, and returns the body. */
void *changes_start(struct memory *m, struct change_list *list, struct change header, size_t bytes);

/** Adds a batch of items. `first` has the first id, the time and the delivery count. */
void changes_add_items(struct memory *m, struct change_list *list, struct change header,
	struct change_items first, struct rp_span batch);

/** Adds and signs the change of one large message, and takes a reference to its buffer. */
void changes_add_large(struct memory *m, struct change_list *list, struct change header,
	struct change_items items, struct rp_buffer *buffer, struct rp_span message);

/** Returns true if untrusted bytes look like the change of one large message. */
bool changes_are_large(struct rp_span changes);

/** Adds valid, signed changes. A large message stays in `buffer`, which may be NULL. */
void changes_add_signed(struct memory *m, struct change_list *list, struct rp_buffer *buffer,
	struct rp_span changes);

/** Adds the changes of another list. */
void changes_add_list(struct memory *m, struct change_list *list, const struct change_list *other);

/** Empties a list, and keeps its memory. */
void changes_clear(struct change_list *list);

/** Empties a list, and frees its memory. */
void changes_free(struct memory *m, struct change_list *list);

/** Adds a range to a change of the type CHANGE_SETTLE or CHANGE_MARK. */
void changes_add_range(
	struct memory *m, struct change_list *list, struct change header, struct id_range range);

/** Adds a range to an array of struct id_range. */
void ranges_add(struct memory *m, struct vector *ranges, struct id_range range);

/* ---- record.c ---- */

/** Returns true if a record has this copy in its copy set. An incarnation of 0 matches any copy. */
bool record_has(const struct rp_durable_record *r, uint64_t node, uint64_t incarnation);

/** Returns true if this node's copy has every committed change. */
bool record_has_own_copy(const struct durable_queue *dq);

/** Returns the storage that the queue's settings ask for, without zero fields. */
struct rp_queue_storage record_wanted(const struct durable_queue *dq);

/** Proposes a successor of the present record, and gives `next` a version. NULL deletes. */
void record_propose(struct durable_queue *dq, struct rp_durable_record *next);

/** Sends a frame with the uid and the epoch of the record. Returns the space for `extra` bytes. */
void *durable_send(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra);

/** Works as durable_send() for a frame that ends with one change, which travels by reference. */
void *durable_send_large(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	struct frame_durable frame, size_t extra, const struct large_change *c);

/* ---- place.c ---- */

/** Returns true if a node has one of these RP_PLACE_ flags. */
bool place_has(const struct rp_durable *d, uint64_t node, uint32_t flags);

/** Returns true if a queue is on disk, and a node reports that its disk is slow or full. */
bool place_is_impaired(const struct durable_queue *dq, uint64_t node);

/** Returns true if the record names a node for a present or a former copy. */
bool place_is_former(const struct durable_queue *dq, uint64_t node);

/** Names the former copies in `next`, which is a successor of the record with a new copy set. */
void place_keep_former(const struct durable_queue *dq, struct rp_durable_record *next);

/** Counts the present and former copies whose nodes are awaited, and are not in `nodes`. */
unsigned place_count_awaited(const struct durable_queue *dq, const uint64_t *nodes, unsigned count);

/** Returns true if every copy that the queue lacks is left to an awaited node other than this. */
bool place_is_reserved(const struct durable_queue *dq);

/**
 * Rates a node for a further copy beside the copies on `nodes`. The lowest cost is the best, and
 * every cost is below 2^63.
 *
 * @param index An index of rp_durable_settings.nodes.
 */
uint64_t place_cost(
	const struct durable_queue *dq, uint32_t index, const uint64_t *nodes, unsigned count);

/* ---- disk.c ---- */

/** Creates the description of a file, which is on no list. */
struct file *file_new(struct rp_durable *d, struct rp_durable_file id, uint64_t bytes);

/** Frees the description of a file. */
void file_free(struct rp_durable *d, struct file *f);

/** Makes the next group start a new file, unless the last file is empty. */
void disk_close_file(struct rp_durable *d);

/** Makes the head drop the files before `first_file`, once the next group is synced. */
void disk_cut(struct rp_durable *d, uint64_t first_file);

/** Returns true if the disk cannot take `bytes` of new messages. */
bool disk_is_full(const struct rp_durable *d, uint64_t bytes);

/** Returns the time at which the open write counts as stuck, or RP_NEVER if no write is open. */
uint64_t disk_stuck_at(const struct rp_durable *d);

/** Starts the next write if possible. Returns the time at which the head is due, or RP_NEVER. */
uint64_t disk_flush(struct rp_durable *d, bool is_paused);

/** Completes the write, and wakes the queues whose changes are now stored. */
void disk_written(struct rp_durable *d);

/** Returns rp_durable_vitals.write_us. */
uint32_t disk_write_us(struct rp_durable *d);

/* ---- block.c ---- */

/** Makes the next checkpoint visit a copy. */
void copy_changed(struct copy *copy);

/** Makes the next checkpoint delete a file of a copy. */
void file_retire(struct rp_durable *d, struct file *f);

/** Retires a data file without live items, or offers a sparse or damaged one to the compaction. */
void file_review(struct rp_durable *d, struct file *f);

/** Counts `bytes` of items from `id` on that are about to enter a log of a copy. */
void blocks_on_insert(struct copy *copy, enum space space, uint64_t id, uint64_t bytes);

/** Counts `count` items from `r` on, or all items of the segment, that are about to leave. */
void blocks_on_settle(struct copy *copy, const struct log_ref *r, uint32_t count);

/** Gives a segment a block. `file` is NULL for damaged items. */
void block_attach(
	struct copy *copy, enum space space, struct segment *s, struct file *file, uint32_t offset);

/** Takes the block from a segment that is in memory, so that a checkpoint stores the segment. */
void block_detach(struct segment *s);

/** Takes the file from the block of a segment that is paged out. */
void block_set_damaged(struct segment *s);

/** Returns the position of a block's segment. */
struct log_ref block_ref(const struct block *b);

/** Joins a segment that is paged out with its neighbours, if they are neighbours in the file too.
 */
void block_join(struct copy *copy, enum space space, uint32_t position);

/** Makes sure that no segment has slots on both sides of `id`. */
void blocks_cut(struct copy *copy, enum space space, uint64_t id);

/** Forgets a segment of a deleted copy, whose files may be gone. */
void blocks_forget(struct copy *copy, struct segment *s);

/** Adds the removal or the mark of items to the copy's index, if the index may have those items. */
void index_add_range(
	struct copy *copy, enum change_type type, enum space space, struct id_range range);

/* ---- cache.c ---- */

/** Works as state_fetch() for any item of a copy. Reads ahead only below `end_id`. */
bool cache_fetch(struct copy *copy, enum space space, const struct log_ref *r, enum fetch purpose,
	uint64_t end_id);

/** Caches or pages out a block that has been written. */
void cache_on_stored(struct block *b);

/** Notes the end of a step of a copy's queue. */
void cache_on_step(struct copy *copy);

/** Notes the end of the reader's batch. cache_flush() may need several calls to check the batch. */
void cache_on_read(struct rp_durable *d);

/** Scrubs a copy next and at full speed. The queue is woken when `is_scrub_urgent` is cleared. */
void cache_scrub_now(struct copy *copy);

/** Shrinks the cache and starts the reads. Returns the time by which to call again. */
uint64_t cache_flush(struct rp_durable *d);

/** Forgets a copy that is about to be freed. */
void cache_forget(struct copy *copy);

/** Frees the cache of a shard without copies. */
void cache_fini(struct rp_durable *d);

/* ---- copy.c ---- */

/** Creates an empty copy without a name. */
struct copy *copy_new(struct rp_durable *d, uint64_t uid, uint32_t hash, bool on_disk);

/** Creates and stores an empty copy for a queue's record. */
void copy_create(struct durable_queue *dq);

/** Makes a copy without a name the copy of a queue, with a new incarnation. */
void copy_assign(struct copy *copy, struct durable_queue *dq);

/** Starts to move a copy to disk, unless that has happened. Returns false if the disk is full. */
bool copy_move_to_disk(struct copy *copy);

/** Frees a copy whose log is not borrowed. The next checkpoint deletes the files. */
void copy_free(struct copy *copy);

/** Deletes a copy for good. copy_free_deleted() frees the rest of a large copy. */
void copy_delete(struct copy *copy);

/** Frees the deleted copies within the budget `work_left`. Returns false if more is left. */
bool copy_free_deleted(struct rp_durable *d, int64_t work_left);

/** Works as copy_delete(), but has the files set aside. */
void copy_set_aside(struct copy *copy);

/** Deletes the outdated copy of a queue, and counts and logs the copy's items with `reason`. */
void copy_discard(struct copy *copy, const char *reason);

/** Writes a copy's incarnation, position and name to the log, if the copy is on disk. */
void copy_describe(struct copy *copy);

/** Writes a change with a body in two parts to the log, if the copy is on disk. */
void copy_log(struct copy *copy, enum change_type type, struct rp_span fixed, struct rp_span rest);

/** Returns true if the node's index entries take more than so many eighths of its memory. */
bool copy_index_exceeds(const struct rp_durable *d, unsigned eighths);

/** Returns why the node has no space for `bytes` of new messages with this durability, or OK. */
enum rp_qstatus copy_refusal(const struct rp_durable *d, bool on_disk, uint64_t bytes);

/** Finds the first live item whose id is at least `id`. Returns false at the end. */
bool copy_seek(struct copy *copy, enum space space, uint64_t id, struct log_ref *r);

/** Finds the first damaged segment that has an id of at least `id`. Returns false at the end. */
bool copy_seek_damaged(struct copy *copy, enum space space, uint64_t id, struct log_ref *r);

/**
 * Adds the live ids from `id` on, with their delivery counts, to an array of struct id_range in the
 * I/O memory. One call does about as much work as one loop iteration may do.
 *
 * @return The id at which to continue, which is above `id`, or UINT64_MAX at the end.
 */
uint64_t copy_list(struct copy *copy, enum space space, uint64_t id, struct vector *ranges);

/**
 * Adds the live items from *id on to `out`, up to the end of their segment or to `end_id`.
 *
 * @param id Receives the id at which to continue.
 * @return 0, -EAGAIN while the items are being read or checksummed, or -EIO while they await a
 * repair.
 */
int copy_read(struct copy *copy, enum space space, uint64_t *id, uint64_t end_id,
	struct change_list *out);

/** Removes the items from `id` up to `end_id` from a log that is not borrowed, only in memory. */
void copy_remove(struct copy *copy, enum space space, uint64_t id, uint64_t end_id);

/** Applies a valid CHANGE_ITEMS in memory. With `only_damaged`, the log may be borrowed. */
void copy_add_items(struct copy *copy, const struct change *c, bool only_damaged);

/** Applies a valid change to a log that is not borrowed, without writing the change. */
void copy_apply(struct copy *copy, const struct change *c);

/** Applies and stores valid, signed changes. copy.stored then catches up with copy.applied. */
void copy_store(struct copy *copy, struct rp_span changes);

/** Works as copy_store() for the dispatcher, whose engine has applied the changes of messages. */
void copy_store_batch(struct copy *copy, const struct change_list *batch);

/** Removes the damaged items for good. The log must not be borrowed. */
void copy_remove_damaged(struct copy *copy);

/** Ends a step of a copy's queue, and compacts the copy's memory from time to time. */
void copy_step(struct copy *copy);

/* ---- checkpoint.c ---- */

/** Prepares the zeroed rp_durable.checkpoint. */
void checkpoint_init(struct rp_durable *d);

/** Frees rp_durable.checkpoint of a shard without copies. */
void checkpoint_fini(struct rp_durable *d);

/** Starts the next batch if one is due. Returns the time by which to call again. */
uint64_t checkpoint_flush(struct rp_durable *d);

/** Completes a batch. */
void checkpoint_on_written(struct rp_durable *d);

/** Commits a checkpoint in the state CHECKPOINT_SYNCED. No dispatcher may have pending changes. */
void checkpoint_commit(struct rp_durable *d);

/** Returns true if too many messages in memory have no block. */
bool checkpoint_is_behind(const struct rp_durable *d);

/** Returns true if the checkpoint is behind, and can catch up while the log pauses. */
bool checkpoint_pauses_log(const struct rp_durable *d);

/** Stores segments during a recovery if they take too much memory. Returns 0 or -errno. */
int checkpoint_spill(struct rp_durable *d);

/** Runs a checkpoint up to its commit at the end of a recovery. Returns 0 or -errno. */
int checkpoint_now(struct rp_durable *d);

/* ---- recovery.c ---- */

/** Works as rp_durable_recover(), and leaves the copies on rp_durable.copies without queues. */
int recovery_run(struct rp_durable *d, const struct rp_durable_entry *entries, size_t count);

/* ---- repair.c ---- */

/** Asks and answers other nodes. Returns true if the dispatcher must call repair_give_up(). */
bool repair_step(struct durable_queue *dq);

/** Drops the damaged items, and gives the copy a new incarnation. The queue must have no leader. */
void repair_give_up(struct durable_queue *dq);

/** Returns true if this node's copy is incomplete, and has yet to ask a reachable copy for items.
 */
bool repair_is_salvaging(const struct durable_queue *dq);

/** Handles DURABLE_FETCH and DURABLE_ITEMS. Returns false if the frame is malformed. */
bool repair_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame, struct rp_span rest);

/* ---- serve.c ---- */

/* These functions implement the journal_ops of the same names. */
void *serve_send(const struct queue *q, uint64_t node, uint8_t type, uint64_t to, size_t bytes);
struct frame_deliver *serve_deliver(const struct queue *q, uint64_t node, uint64_t to,
	struct rp_buffer *buffer, struct rp_span batch);
enum rp_qstatus serve_admit(struct state *s, uint64_t bytes);
enum rp_qstatus serve_prepare(struct state *s, struct rp_span batch);
void serve_append(struct state *s, uint64_t first_id, struct rp_span batch, uint64_t born_ns);
void serve_settle(struct state *s, const struct log_ref *r, uint32_t count);
void serve_mark(struct state *s, const struct log_ref *r, uint32_t mark);
bool serve_fetch(struct state *s, const struct log_ref *r, enum fetch purpose);
void serve_key_add(struct state *s, struct dedup_key *k);
void serve_key_drop(struct state *s, const struct dedup_key *k);

/** Returns true if a leader's record and copy have less durability or fewer copies than wanted. */
bool serve_is_converting(const struct durable_queue *dq);

/** Continues to serve the state of a memory queue, with a new leader and an empty copy. */
void serve_memory_state(struct durable_queue *dq);

/** Starts a memory queue with the window of a downgrade. The queue must no longer be durable. */
void serve_downgraded(struct rp_queues *qs, struct queue *q, struct dedup *window, uint32_t epoch);

/** Moves the pending changes to `out`. Only the large changes have checksums. */
void serve_take_changes(struct durable_queue *dq, struct change_list *out);

/** Builds the state from the copy step by step, and then starts to serve. */
void serve_load(struct durable_queue *dq);

/**
 * Returns true if a new held result says that a message is gone or has another consumer. A replaced
 * dispatcher could be wrong about that, so such a result needs a commit even without a change.
 */
bool serve_has_denial(const struct durable_queue *dq);

/** Sends the held frames whose changes are committed. No change may be pending. */
void serve_release(struct durable_queue *dq);

/** Frees the held frames without sending them. */
void serve_discard_held(struct durable_queue *dq);

/** Takes the state from the engine, and tells the consumers to attach again. */
void serve_freeze(struct durable_queue *dq);

/**
 * Sends the next part of the delivery state of a frozen state to `node`. No frame may be held.
 *
 * @return True after the last part. Otherwise the queue gets another step.
 */
bool serve_hand_over(struct durable_queue *dq, uint64_t node);

/** Frees the state, and reports an unknown outcome for the commands that are not committed. */
void serve_stop(struct durable_queue *dq);

/** Sets the engine's view of the dispatcher from the record, on a node that does not serve. */
void serve_follow_record(struct durable_queue *dq);

/* ---- leader.c ---- */

/** Starts to lead in the epoch of the record. */
void leader_start(struct durable_queue *dq);

/** Stops leading, and tells the other nodes. `flags` are those of DURABLE_CLOSE. */
void leader_stop(struct durable_queue *dq, uint8_t flags);

/** Frees a leader whose state is gone, without sending a frame. */
void leader_free(struct durable_queue *dq);

/** Stores and replicates the pending changes. */
void leader_flush(struct durable_queue *dq);

/** Stores and replicates the pending changes, commits, and maintains the set of copies. */
void leader_step(struct durable_queue *dq);

/** Handles a frame from a follower. Returns false if the frame is malformed. */
bool leader_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame, struct rp_span rest);

/** Ends the session with a node whose frames may have been lost. */
void leader_on_reset(struct durable_queue *dq, uint64_t node);

/** Returns the best follower that could take the queue from the dispatcher, or 0. */
uint64_t leader_successor(const struct durable_queue *dq);

/** Implements journal_ops.report_copies. */
void leader_report_copies(const struct state *s);

/** Fills the state and the copies of `info`. */
void leader_describe(const struct durable_queue *dq, struct rp_durable_info *info);

/** Returns what the dispatcher knows about another node's copy in the copy set. */
enum rp_copy_standing leader_standing(const struct durable_queue *dq, struct rp_durable_copy_id m);

/* ---- follower.c ---- */

/** Handles a frame from the dispatcher. Returns false if the frame is malformed. */
bool follower_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame, struct rp_span rest);

/** Reports the follower's progress, or ends a session that cannot continue. */
void follower_step(struct durable_queue *dq);

/** Returns true if this node can hold a copy, and the dispatcher would choose this node for one. */
bool follower_is_candidate(const struct durable_queue *dq);

/** Frees the changes of a batch that has not arrived completely. */
void follower_drop_parts(struct durable_queue *dq);

/* ---- election.c ---- */

/** Forgets what is known about the dispatcher, so that the next step asks the other nodes. */
void election_restart(struct durable_queue *dq);

/** Returns FLAG_IN_MEMORY if this node has or is receiving the state of a memory queue, or 0. */
uint8_t election_memory_flag(const struct queue *q);

/** Returns true if the node of an in-sync copy is reachable, and is known to have that copy. */
bool election_is_complete(const struct durable_queue *dq, struct rp_durable_copy_id m);

/** Returns what a node that does not dispatch knows about another node's copy in the copy set. */
enum rp_copy_standing election_standing(
	const struct durable_queue *dq, struct rp_durable_copy_id m);

/** Creates the record or looks for the dispatcher, on a node that neither leads nor follows. */
void election_step(struct durable_queue *dq);

/** Handles DURABLE_PROBE and DURABLE_STATUS. */
void election_on_frame(struct durable_queue *dq, uint64_t node, enum durable_frame_type type,
	const struct frame_durable *frame);

/** Proposes a takeover, because the dispatcher on `node` has asked this follower for one. */
void election_on_request(
	struct durable_queue *dq, uint64_t node, const struct frame_durable *frame);

/** Implements rp_durable_accept_loss(). */
int election_accept_loss(struct durable_queue *dq);
