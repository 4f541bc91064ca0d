/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The tasks and outcomes of a queue by their keys, and what a dispatcher knows about an unfinished
 * task beyond its message: the history, the progress, and the nodes that wait for the outcome.
 *
 * The keys stay in the log, whose summaries of tasks and outcomes are always in memory. A new
 * dispatcher therefore builds the table from the log, without reading a file.
 *
 * Invariants, which test/check/queue/task.c verifies:
 * - No two items have the same key.
 * - The item of a failure is the first member of a struct failed_task, and that of another outcome
 *   is a bare struct task_item. Any other item is the first member of a struct open_task.
 * - Every unfinished task has an item. An outcome without an item has expired.
 *
 * Only the shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - item: the table's record of a task or of an outcome.
 * - watcher: a node on which a client waits for the outcome of a task.
 */

#include <queue/base/directory.h>
#include <queue/base/stats.h>
#include <queue/base/tree.h>
#include <queue/log/log.h>
#include <queue/task_history.h>

struct state;

struct task_item {
	struct rp_hmap_node by_key;
	uint64_t id; /**< The id of the task's message, or of the outcome. */
};

/** The history of an unfinished task, which attempts.h maintains. */
struct task_history {
	struct rp_list link; /**< A place on task_table.histories. */
	uint64_t id;	     /**< The id of the task's message. */
	uint16_t bytes;
	uint8_t text[]; /**< From rp_task_history_write(). */
};

/** The last value from the worker of a task's present attempt. No transfer copies the value. */
struct task_progress {
	struct rp_list link; /**< A place on task_table.progress_values. */
	uint16_t bytes;
	uint8_t text[];
};

/** An orphaned task that has been cancelled, and whose worker has yet to learn that. */
struct task_revocation {
	struct rp_list link; /**< A place on task_table.revocations. */
	uint64_t id;
	uint64_t until_ns; /**< The worker is no longer expected after this time. */
	uint32_t worker;   /**< See worker_hash(). */
	uint8_t key_bytes;
	uint8_t key[];
};

/** An unfinished task. queue/backlog writes `delivered_ns`. */
struct open_task {
	struct task_item item;
	struct task_history *history;	/**< NULL if no attempt is known. */
	struct task_progress *progress; /**< NULL if the attempt has reported no value. */
	uint64_t delivered_ns;		/**< The time of this dispatcher's last delivery, or 0. */
	uint32_t max_bytes; /**< The size limit of the result, within this node's limit. */
	uint32_t watchers;  /**< Bits for the nodes that wait; see task_watch(). */
	uint16_t attempts;
};

/** The outcome of a failed task. */
struct failed_task {
	struct task_item item;
	struct tree_node by_end; /**< With `is_old`: a place in task_table.old.by_end. */
	uint64_t end_ns;	 /**< With `is_old`: the time at which the failure expires. */
	bool is_old;
	bool was_read; /**< This dispatcher has reported the failure to a client. */
};

/** The memory of an item, including the slab's header and a share of the table's buckets. */
#define TASK_ITEM_EXTRA_BYTES 24
#define TASK_BYTES (sizeof(struct open_task) + TASK_ITEM_EXTRA_BYTES)
#define OUTCOME_ITEM_BYTES (sizeof(struct task_item) + TASK_ITEM_EXTRA_BYTES)
#define FAILURE_ITEM_BYTES (sizeof(struct failed_task) + TASK_ITEM_EXTRA_BYTES)

/** Returns the memory of the item of an outcome. */
static inline size_t outcome_item_bytes(enum rp_task_state state)
{
	return state == RP_TASK_FAILED ? FAILURE_ITEM_BYTES : OUTCOME_ITEM_BYTES;
}

/** The old failures of a queue; see lib/queue/task.h. They are not in backlog.expiries. */
struct old_failures {
	struct tree_node *by_end;
	uint32_t count;
	uint64_t bytes, paged_bytes; /**< As backlog.kept_bytes and .kept_value_bytes. */
};

struct task_table {
	struct rp_hmap by_key;
	struct rp_list histories, progress_values, revocations;
	uint64_t item_bytes; /**< The memory that the state's account pays for all items. */
	size_t freed_chains; /**< The progress of task_table_fini(). */
	/** Every unfinished task is in one of the first three. */
	uint32_t counts[RP_TASK_STATE_COUNT];
	uint32_t declined; /**< The failures that have a handler's own code, and are not old. */
	struct old_failures old;
	uint64_t drops_logged_until_ns; /**< Limits the rate of task_report_drop()'s lines. */
	struct recent_results attempts;
	struct rp_queue_times run; /**< The times for which deliveries have occupied a slot. */
};

/** Returns the task part of a task or an outcome. The code is valid as long as the position. */
struct rp_task_fields task_fields(const struct log_ref *r);

/** Returns true if the caller of a command may know about the task or the outcome at `r`. */
static inline bool task_is_visible(const struct log_ref *r, const struct rp_task_caller *caller)
{
	return caller->reads_all || task_fields(r).submitter == caller->user;
}

/**
 * Returns the bytes of a task or an outcome that a pager keeps only on disk: the value and the
 * headers.
 */
uint32_t task_paged_bytes(const struct log_ref *r);

/** Returns true if a task's error has a handler's own code, which no node and no SDK uses. */
bool task_code_is_own(struct rp_span code);

/** Returns true for a failed outcome whose code its handler has chosen. */
static inline bool task_is_declined(const struct rp_task_fields *fields)
{
	return fields->state == RP_TASK_FAILED && task_code_is_own(fields->code);
}

/** Counts the end of an attempt in the statistics of a queue that has tasks. */
void task_count_attempt(struct state *s, bool has_failed);

/** Counts that a handler has blamed the input for an attempt that counts as failed. */
void task_count_declined(struct state *s);

/** Returns the item with a key and stores the position of its message in `r`, or returns NULL. */
struct task_item *task_table_find(struct state *s, struct rp_span key, struct log_ref *r);

/** Returns the item of a task or an outcome, or NULL for an outcome without an item. */
struct task_item *task_item_at(const struct state *s, const struct log_ref *r);

/** Returns the unfinished task at `r`. */
static inline struct open_task *task_at(const struct state *s, const struct log_ref *r)
{
	return RP_CONTAINER_OF(task_item_at(s, r), struct open_task, item);
}

/** Returns the item of the failure at `r`, or NULL for any other task or outcome. */
struct failed_task *task_failure_at(const struct state *s, const struct log_ref *r);

/** Returns true if the task or the outcome at `r` is an old failure. */
static inline bool task_is_old_failure(const struct state *s, const struct log_ref *r)
{
	const struct failed_task *failure = task_failure_at(s, r);

	return failure && failure->is_old;
}

/** Makes the failure at `r` old. The failure must have an item. */
void task_table_make_old(struct state *s, const struct log_ref *r);

/** Returns the old failure that expires first, or NULL. */
const struct failed_task *task_table_first_old(const struct state *s);

/**
 * Counts and logs the coming removal of the outcome at `r`, if that is a failure which no client
 * has read. `cause` continues the sentence "the failed task ...".
 */
void task_report_drop(struct state *s, const struct log_ref *r, const char *cause);

/** Adds the item for a task or an outcome whose key has none. A task counts as waiting. */
void task_table_add(struct state *s, const struct log_ref *r, const struct rp_task_fields *fields);

/** Counts a waiting task in another state if `sign` is 1, and as waiting again if `sign` is -1. */
void task_table_count(struct state *s, enum rp_task_state state, int sign);

/** Removes the item of the outcome at `r`, if the outcome has one. */
void task_table_remove_outcome(struct state *s, const struct log_ref *r);

/** Frees a task that counts as waiting, and notifies the nodes that wait for the task. */
void task_table_remove(struct state *s, struct open_task *task, struct rp_span key);

/**
 * Makes the table notify a node when a task leaves the queue. In a large cluster several nodes
 * share a bit, so a notification is only a hint.
 */
void task_watch(const struct state *s, struct open_task *task, uint64_t node);

/** Replaces a task's progress. An empty value, or a lack of memory, leaves the task without one. */
void task_set_progress(struct state *s, struct open_task *task, struct rp_span value);

/** Returns a task's progress, which may be empty, and is valid until the task changes. */
struct rp_span task_get_progress(const struct open_task *task);

/**
 * Replaces a task's history. The texts may lie in the old one. The caller checks the memory for
 * long texts.
 */
void task_set_history(
	struct state *s, struct open_task *task, const struct rp_task_history *history);

/** Decodes a task's history, which is valid until the task changes, and lacks `submitted_ms`. */
void task_get_history(const struct open_task *task, struct rp_task_history *out);

/** Frees a revocation of the table. */
void task_revocation_free(struct state *s, struct task_revocation *revocation);

/** Keeps the revocation of the task `id` for a worker that may return until `until_ns`. */
void task_revocation_add(
	struct state *s, uint64_t id, struct rp_span key, uint32_t worker, uint64_t until_ns);

/** Frees the table of a state that has no entries. Returns false if the work budget has run out. */
bool task_table_fini(struct state *s);
