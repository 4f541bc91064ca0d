/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A *copy* is one node's data of a durable queue.
 *
 * A copy keeps its items in two logs of the kind that the queue engine uses. While the node
 * dispatches the queue, the engine borrows the log of the messages, so the node has each message
 * once. Items never change and ids are never reused, so two copies can be compared by their ranges
 * of ids alone.
 */

#include <base/util/log.h>
#include <durable/store/store.h>
#include <durable/store/transition.h>

/** How far a copy has come in a session. A sequence of 0 means that the copy is incomplete. */
struct progress {
	uint64_t session, bytes, sequence;
};

/** The ids for which a repair asks another node. The struct is also part of frames. */
struct RP_PACKED fetch_range {
	uint64_t first_id, end_id;
	uint8_t space;
};

/**
 * The progress of a copy's repair, which lasts as long as the copy. In a *round*, each node is
 * asked for all damaged items. The store only sets `is_outdated`, when it finds new damage.
 */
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

/** The steps in which a copy moves from memory to disk. copy_set_move() has the transitions. */
enum move {
	MOVE_NONE,
	MOVE_WAITING,	 /**< The copy waits for a checkpoint. */
	MOVE_STORING,	 /**< The present checkpoint stores all items. */
	MOVE_COMMITTING, /**< The commit of that checkpoint has yet to be synced. */
	MOVE_ABANDONED,	 /**< The disk has failed, and the copy counts as one in memory again. */
};

/**
 * Invariants:
 *
 * - Within one session, `stored` is never ahead of `applied`.
 * - The incarnation changes whenever the copy may have lost an item that it has reported as stored.
 * - Only a copy on disk has blocks and files. `stored_descs` and `missing` are sums over
 *   its blocks.
 */
struct copy {
	struct rp_hmap_node by_uid;
	struct rp_list link;	       /**< A place on store.copies or .deleted. */
	struct rp_list dirty, syncing; /**< Places on the lists of struct disk. */
	struct store *store;
	struct queue *queue;  /**< NULL until the copy's name is known, and after the deletion. */
	uint64_t incarnation; /**< 0 after a failure of the disk. */
	struct position position;
	/**
	 * While the copy is in the copy set, no batch after this one is committed. The epoch is 0
	 * until the node has taken part in a commit, or a stop position has vouched for the copy.
	 */
	struct position commit_bound;
	/** The items. A pointer leads to `own_logs`, or to the state that has borrowed the log. */
	struct log *logs[SPACE_COUNT];
	struct log own_logs[SPACE_COUNT]; /**< An element is stale while its log is borrowed. */
	uint64_t sweep_ns;		  /**< The next time to compact `own_logs`. */
	/** The progress that has been applied, that is being written, and that is stored. */
	struct progress applied, writing, stored;
	uint32_t hash;
	bool on_disk;
	/**
	 * Before MOVE_COMMITTING, a change counts as stored at once, and a restart loses the copy.
	 */
	enum move move;
	uint64_t transient_bytes; /**< The jobs that only this dispatcher has; see transient.h. */
	uint64_t unmoved_bytes;	  /**< An estimate of the items that the move has yet to write. */
	/** The copy was read from disk, and has not been in sync with a dispatcher since. */
	bool recovered;
	bool foreign;		/**< The copy comes from another cluster, whose records are gone. */
	bool has_damaged_index; /**< Set by the recovery. */
	/** The index was rebuilt from the data files, so the copy may have acked messages. */
	bool rebuilt;
	/** The epoch of the copy's last session as a follower since the node's start, or 0. */
	uint32_t followed_epoch;
	/** The number of messages that the copy lacks for being complete, or 0 if unknown. */
	uint64_t lost_messages;
	struct vector name;
	struct copy_account account;
	struct window_member member;

	/* block.c and checkpoint.c */
	struct rp_list changed; /**< A place on checkpoint.changed or .waiting, or on none. */
	struct rp_list files;
	struct file *data_file, *index_file; /**< The files that may grow, or NULL. */
	struct change_index index;	     /**< The index that the write-ahead log names. */
	struct change_list index_changes;    /**< The changes that the index has yet to get. */
	uint64_t index_entries; /**< The descriptors and ranges that the index has been given. */
	uint64_t stored_descs;	/**< The number of descriptors in the segments that have a block. */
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

#define COPY_LOG(copy, level, format, ...)                                                \
	RP_LOG(RP_LOG_QUEUE, level, "queue %.*s (files %08x-%016jx-*): " format,          \
		(int)(copy)->name.length,                                                 \
		(copy)->name.length ? (const char *)(copy)->name.data : "", (copy)->hash, \
		(uintmax_t)copy_uid(copy), ##__VA_ARGS__)

/** Returns the uid of the queue whose data a copy has. */
static inline uint64_t copy_uid(const struct copy *copy)
{
	return copy->by_uid.key;
}

/** Changes the step of a copy's move to disk, and asserts that the transition is allowed. */
static inline void copy_set_move(struct copy *copy, enum move move)
{
	static const unsigned successors[] = {
		[MOVE_NONE] = MAY_BECOME(MOVE_WAITING) | MAY_BECOME(MOVE_ABANDONED),
		[MOVE_WAITING] = MAY_BECOME(MOVE_STORING) | MAY_BECOME(MOVE_ABANDONED),
		[MOVE_STORING] = MAY_BECOME(MOVE_COMMITTING) | MAY_BECOME(MOVE_ABANDONED),
		[MOVE_COMMITTING] = MAY_BECOME(MOVE_NONE) | MAY_BECOME(MOVE_ABANDONED),
		[MOVE_ABANDONED] = 0,
	};

	ASSERT_TRANSITION(successors, copy->move, move);
	copy->move = move;
}

/** Returns the account that pays for a copy: that of its queue, or else the shard's. */
static inline struct memory *copy_memory(const struct copy *copy)
{
	return copy->queue ? &copy->queue->roles->memory : &copy->store->qs->memory;
}

/** Returns the quota that covers a copy, or NULL. */
static inline const struct rp_quota *copy_quota(const struct copy *copy)
{
	return copy->queue ? queue_quota(copy->queue) : NULL;
}

/** Makes a file count for a copy, or with NULL for none. The caller moves the file to its list. */
static inline void file_set_copy(struct file *file, struct copy *copy)
{
	if (file->copy)
		file->copy->account.file_bytes -= file->bytes;
	file->copy = copy;
	if (copy)
		copy->account.file_bytes += file->bytes;
}

/** Gives the queue of a copy a step, if the copy has a queue. */
static inline void copy_wake(const struct copy *copy)
{
	if (copy->queue)
		queue_wake(copy->store->qs, copy->queue);
}

/** Returns true if the engine has borrowed one of a copy's logs. */
static inline bool copy_is_borrowed(const struct copy *copy, enum space space)
{
	return copy->logs[space] != &copy->own_logs[space];
}

/** Returns the dispatcher's state that has borrowed the log of the messages, or NULL. */
static inline struct state *copy_borrower(const struct copy *copy)
{
	if (!copy_is_borrowed(copy, SPACE_MESSAGES))
		return NULL;
	return RP_CONTAINER_OF(copy->logs[SPACE_MESSAGES], struct state, backlog.log);
}

/** Returns true if a restart would keep every change that a copy reports as stored. */
static inline bool copy_is_on_disk(const struct copy *copy)
{
	return copy->on_disk && copy->move == MOVE_NONE;
}

/** Returns the ORIGIN_ flags of a copy. */
static inline uint8_t copy_origin(const struct copy *copy)
{
	return (copy->foreign ? ORIGIN_FOREIGN : 0) | (copy->rebuilt ? ORIGIN_REBUILT : 0);
}

/** Returns true if copy.commit_bound is known. */
static inline bool copy_has_commit_bound(const struct copy *copy)
{
	return copy->commit_bound.epoch != 0;
}

/** Returns true if a copy was read from disk, and nothing has shown that it is no old image. */
static inline bool copy_is_unverified(const struct copy *copy)
{
	return copy->recovered && !copy_has_commit_bound(copy);
}

/** Returns the number of messages in a copy, which may be NULL. */
static inline uint64_t copy_message_count(const struct copy *copy)
{
	return copy ? copy->logs[SPACE_MESSAGES]->live : 0;
}

/** Returns the size of the messages in a copy, which may be NULL, without transient jobs. */
static inline uint64_t copy_message_bytes(const struct copy *copy)
{
	return copy ? copy->logs[SPACE_MESSAGES]->bytes - copy->transient_bytes : 0;
}

/** Returns the size of a copy's messages, without those that have yet to move to disk. */
static inline uint64_t copy_safe_bytes(const struct copy *copy)
{
	uint64_t bytes = copy_message_bytes(copy);

	return bytes - RP_MIN(bytes, copy->unmoved_bytes);
}

/** Returns the time from which a copy, which may be NULL, counts as unreadable, or RP_NEVER. */
static inline uint64_t copy_unreadable_at(const struct copy *copy)
{
	if (!copy || copy->unreadable_ns == RP_NEVER)
		return RP_NEVER;
	return copy->unreadable_ns + copy->store->qs->config.dead_after_ns;
}

/** Returns the header for a change of a copy. */
static inline struct change copy_header(
	const struct copy *copy, enum change_type type, enum space space)
{
	return (struct change){
		.uid = copy_uid(copy), .hash = copy->hash, .type = type, .space = space};
}

/** Returns true if the header of a change names a copy. */
static inline bool copy_owns_change(const struct copy *copy, const struct change *change)
{
	return change->uid == copy_uid(copy) && change->hash == copy->hash;
}

/** Returns the identity of a file of a copy. */
static inline struct rp_durable_file copy_file(
	const struct copy *copy, enum rp_durable_file_kind kind, uint64_t number)
{
	return (struct rp_durable_file){kind, copy->hash, copy_uid(copy), number};
}

/** Creates an empty copy without a name. The store must have no copy with this uid. */
struct copy *copy_new(struct store *store, uint64_t uid, uint32_t hash, bool on_disk);

/** Returns the copy with a uid, or NULL. */
struct copy *copy_find(const struct store *store, uint64_t uid);

/** Makes a copy without a name the copy of a queue, with a new incarnation. */
void copy_assign(struct copy *copy, struct queue *q);

/** Gives a copy a new incarnation, which says that the copy may have lost data. */
void copy_reincarnate(struct copy *copy);

/** Makes a foreign or rebuilt copy an ordinary one, because the queue continues with its items. */
void copy_clear_origin(struct copy *copy);

/** Starts to move a copy to disk, unless that has happened, or the disk is full or has failed. */
void copy_move_to_disk(struct copy *copy);

/**
 * Makes a copy on a failed disk count as a copy in memory. The copy still has every item, because
 * only the items of a successful write are paged out.
 */
void copy_abandon_move(struct copy *copy);

/** Takes the incarnation from a copy on a failed disk, so that no record names the copy. */
void copy_fail(struct copy *copy);

/** Frees a copy whose log is not borrowed. The next checkpoint deletes the files. */
void copy_free(struct copy *copy);

/** Frees the deleted copies within the budget `work_left`. Returns false if more is left. */
bool copy_free_deleted(struct store *store, int64_t work_left);

/** Deletes an outdated copy for good, and counts and logs the copy's items with `reason`. */
void copy_discard(struct copy *copy, const char *reason);

/**
 * Has the items of a copy that no longer changes written to the copy's files, also if the copy is
 * in memory. Returns true once the files are synced. No event announces that moment.
 */
bool copy_save(struct copy *copy);

/** Deletes a copy for good, and has the files set aside. */
void copy_set_aside(struct copy *copy);

/** Writes to the log that a file is to be set aside, so that no recovery deletes the file. */
void copy_log_aside(struct store *store, const struct file *file);

/** Writes a copy's incarnation, position and name to the log, if the copy is on disk. */
void copy_describe(struct copy *copy);

/** Writes a change with a body in two parts to the log, if the copy is on disk. */
void copy_log(struct copy *copy, enum change_type type, struct rp_span fixed, struct rp_span rest);

/** Finds the first live item whose id is at least `id`. Returns false at the end. */
bool copy_seek(struct copy *copy, enum space space, uint64_t id, struct log_ref *ref);

/** Finds the first live item from `id` up to `end_id`. Returns false if the range has none. */
bool copy_seek_before(
	struct copy *copy, enum space space, uint64_t id, uint64_t end_id, struct log_ref *ref);

/** Finds the first damaged segment that has an id of at least `id`. Returns false at the end. */
bool copy_seek_damaged(struct copy *copy, enum space space, uint64_t id, struct log_ref *ref);

/**
 * Adds the live ids from `id` on, with their marks, to an array of struct mark_range in the
 * I/O memory. One call does about as much work as one loop iteration may do.
 *
 * @return The id at which to continue, which is above `id`, or UINT64_MAX at the end.
 */
uint64_t copy_list(struct copy *copy, enum space space, uint64_t id, struct vector *ranges);

/** Works as copy_list() for the items from `id` up to `end_id` whose marks have a wait. */
void copy_list_waits(
	struct copy *copy, enum space space, uint64_t id, uint64_t end_id, struct vector *ranges);

/**
 * Adds the live items from *id on to `out`, up to the end of their segment or to `end_id`.
 *
 * @param id Receives the id at which to continue.
 * @return 0, -EAGAIN while the items are being read or checksummed, or -EIO while they await
 *   a repair.
 */
int copy_read(struct copy *copy, enum space space, uint64_t *id, uint64_t end_id,
	struct change_list *out);

/** Removes the items from `id` up to `end_id` from a log that is not borrowed, only in memory. */
void copy_remove(struct copy *copy, enum space space, uint64_t id, uint64_t end_id);

/** Applies a valid CHANGE_ITEMS in memory. With `only_damaged`, the log may be borrowed. */
void copy_add_items(struct copy *copy, const struct change *change, bool only_damaged);

/** Applies a valid change to a log that is not borrowed, without writing the change. */
void copy_apply(struct copy *copy, const struct change *change);

/** Applies and stores valid, signed changes. copy.stored then catches up with copy.applied. */
void copy_store(struct copy *copy, struct rp_span changes);

/** Works as copy_store() for the dispatcher, whose engine has applied the changes of messages. */
void copy_store_batch(struct copy *copy, const struct change_list *batch);

/** Removes the damaged items for good. The log must not be borrowed. */
void copy_remove_damaged(struct copy *copy);

/** Ends a step of a copy's queue: updates the account, and compacts the memory now and then. */
void copy_step(struct copy *copy);
