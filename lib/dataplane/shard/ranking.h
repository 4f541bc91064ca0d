/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Selects the first rows of a node's queues or consumers in some order, without copying the rest.
 *
 * The control thread lends a struct rp_ranking to one shard after another, as part of a snapshot.
 * Each loan is a step of bounded cost, in which the shard offers a part of its table to the
 * ranking. A ranking covers only the queues that the node dispatches.
 */

#include <dataplane/shard/snapshot.h>

/** The most rows that a ranking keeps. */
#define RP_RANKING_ROWS_MAX 500
/** The most rows that a shard examines in one step. */
#define RP_RANKING_STEP_ROWS 2048
/** A consumer has a problem when its deliveries have been recalled this many times in a row. */
#define RP_RANKING_RECALLS 3

/** The score by which rows are sorted, highest first. Rows with equal scores are sorted by name. */
enum rp_ranking_order {
	RP_RANKING_NAME, /**< Every row has the score 0. */
	RP_RANKING_UNACKED,
	RP_RANKING_OLDEST, /**< The age of the oldest ready or unacked message. */
	/**
	 * Selects the rows with a problem. A queue's score is its most urgent enum
	 * rp_queue_problem, and the ranking keeps some queues with each problem. A consumer's score
	 * is that of RP_RANKING_SILENT.
	 */
	RP_RANKING_PROBLEMS,
	RP_RANKING_SILENT, /**< The longest time for which a delivery has shown no progress. */
	/* The remaining orders apply only to queues. */
	RP_RANKING_MESSAGES,
	RP_RANKING_BYTES,
	RP_RANKING_CONSUMERS,
	RP_RANKING_ENQUEUED,
	RP_RANKING_FAILURES, /**< The jobs and the attempts of tasks that have failed recently. */
	RP_RANKING_FAILED_TASKS, /**< The failed tasks that the queue keeps. */
};

/**
 * The problems of a queue, from the least to the most urgent. A queue reports each of the first
 * three, and its most urgent other problem.
 */
enum rp_queue_problem {
	RP_QUEUE_PROBLEM_NONE,
	/** The queue keeps failed tasks. They stay for long, and must not hide another problem. */
	RP_QUEUE_PROBLEM_FAILED_TASKS,
	/** See rp_queue_info.outcomes_nearly_full. This problem hides no other either. */
	RP_QUEUE_PROBLEM_OUTCOMES_NEARLY_FULL,
	/** See rp_queue_info.tasks_failing. Such failures often cause the next problems. */
	RP_QUEUE_PROBLEM_TASKS_FAILING,
	/** See rp_queue_info.is_unanswered. The next problems would explain this one. */
	RP_QUEUE_PROBLEM_UNANSWERED,
	/** A message has waited for a free slot for a third of `stuck_ns`. */
	RP_QUEUE_PROBLEM_SATURATED,
	RP_QUEUE_PROBLEM_TRIALS, /**< A message has waited equally long for its trial. */
	/** A message has waited equally long, and none of the queue's consumers accepts it. */
	RP_QUEUE_PROBLEM_UNMATCHED,
	/** A message has waited for `stuck_ns` without a consumer. */
	RP_QUEUE_PROBLEM_NO_CONSUMER,
	/** A job or a task has waited for a third of `stuck_ns`, and no worker is ready. */
	RP_QUEUE_PROBLEM_NO_WORKER,
	RP_QUEUE_PROBLEM_DEAD_LETTERS, /**< A dead-letter queue has messages and no consumer. */
	RP_QUEUE_PROBLEM_PARKED,       /**< The queue has parked messages. */
	RP_QUEUE_PROBLEM_POISON,       /**< A message keeps returning to the queue. */
	RP_QUEUE_PROBLEM_NEARLY_FULL,  /**< The queue has reached nine tenths of a limit. */
	RP_QUEUE_PROBLEM_FAILING,      /**< See rp_queue_info.failing. */
	RP_QUEUE_PROBLEM_FULL,
	RP_QUEUE_PROBLEM_OUTCOMES, /**< See rp_queue_info.refuses_tasks. */
	RP_QUEUE_PROBLEM_COUNT,
};

/** A handler may take this long to notice that its job was revoked. */
#define RP_RANKING_HUNG_NS (5 * RP_NS_PER_S)

/** Returns true if the handlers of revoked jobs have taken all slots of a worker for too long. */
static inline bool rp_ranking_is_hung(const struct rp_queue_worker_info *w, uint64_t stuck_ns)
{
	return w->hung_ns > RP_MIN(stuck_ns, RP_RANKING_HUNG_NS);
}

/** Returns true if the handlers of revoked jobs have taken some slot of a worker for too long. */
static inline bool rp_ranking_has_stuck_slot(
	const struct rp_queue_worker_info *w, uint64_t stuck_ns)
{
	return w->busy_ns > stuck_ns;
}

/**
 * Returns true if a consumer has left a plain message unacked for too long. A job or a task is
 * never stuck: a job has its deadline, and the worker or the queue enforces the time limit of a
 * task.
 */
static inline bool rp_ranking_is_stuck(const struct rp_queue_consumer_info *c, uint64_t stuck_ns)
{
	return c->message_silent_ns > 0 && c->message_silent_ns >= stuck_ns;
}

/** Selects queues by their names. A zeroed struct selects all. */
struct rp_name_filter {
	char contains[RP_NAME_BYTES_MAX + 1]; /**< The name must contain this text. */
	/** Has the length of `contains`. Each byte of the name may match either text. */
	char other_case[RP_NAME_BYTES_MAX + 1];
	char after[RP_NAME_BYTES_MAX + 1]; /**< The name must sort after this name. */
};

/**
 * Fills a zeroed filter from a request. `other_case` may be empty. Any thread may call this
 * function.
 *
 * @return NULL, or a static text that says why the request is invalid.
 */
const char *rp_name_filter_set(struct rp_name_filter *filter, const char *contains,
	const char *other_case, const char *after);

/** Returns true if a filter selects a name. Any thread may call this function. */
bool rp_name_filter_selects(const struct rp_name_filter *filter, struct rp_span name);

/** The rows that a ranking selects, and their order. */
struct rp_ranking_query {
	bool consumers; /**< Ranks consumers instead of queues. */
	enum rp_ranking_order order;
	uint32_t limit; /**< From 1 to RP_RANKING_ROWS_MAX. */
	struct rp_name_filter names;
	bool dead_letters; /**< The queue must be a dead-letter queue. */
	/** If not 0, a queue needs a problem in this mask of bits, and a consumer any problem. */
	uint32_t problems;
	uint32_t rows_per_problem; /**< For RP_RANKING_PROBLEMS of queues. */
	uint64_t stuck_ns;	   /**< For `problems` and RP_RANKING_PROBLEMS. */
};

/** A row that a ranking has kept. */
struct rp_ranking_row {
	uint64_t score;
	uint32_t shard;
	uint32_t problems; /**< For RP_RANKING_PROBLEMS: the bits for which a queue is kept. */
	struct rp_datapath_view_row row;
};

/** A ranking. The control thread zeroes the struct and sets `query`. */
struct rp_ranking {
	struct rp_ranking_query query;

	uint64_t cursor;  /**< Where the next step begins; 0 after a shard's last step. */
	uint32_t matched; /**< The selected rows so far, including those that were not kept. */
	uint32_t count;	  /**< The kept rows. */
	/** For RP_RANKING_PROBLEMS: the queues with each problem, whether kept or not. */
	uint32_t problem_counts[RP_QUEUE_PROBLEM_COUNT];
	struct rp_ranking_row *sorted[RP_RANKING_ROWS_MAX]; /**< The kept rows, in order. */
	struct rp_ranking_row rows[RP_RANKING_ROWS_MAX];
};

/**
 * Offers the next part of a shard's queues or consumers to a ranking, and advances `r->cursor`.
 * Only the shard's thread may call this function.
 *
 * @param shard The shard's index, which is recorded in the rows.
 */
void rp_ranking_step(struct rp_ranking *r, const struct rp_queues *queues, uint32_t shard);
