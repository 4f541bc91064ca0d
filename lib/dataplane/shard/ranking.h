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
	 * Selects the rows with a problem. A queue's score is an enum rp_queue_problem. A
	 * consumer's score is that of RP_RANKING_SILENT.
	 */
	RP_RANKING_PROBLEMS,
	RP_RANKING_SILENT, /**< The longest time for which a delivery has shown no progress. */
	/* The remaining orders apply only to queues. */
	RP_RANKING_MESSAGES,
	RP_RANKING_BYTES,
	RP_RANKING_CONSUMERS,
	RP_RANKING_ENQUEUED,
	RP_RANKING_FAILURES, /**< The jobs and the attempts of tasks that have failed recently. */
};

/** The problems of a queue, from the least to the most urgent. A queue reports its most urgent. */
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
	/** A message has waited for a free slot or for its trial for a third of `stuck_ns`. */
	RP_QUEUE_PROBLEM_SATURATED,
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

/** The rows that a ranking selects, and their order. */
struct rp_ranking_query {
	bool consumers; /**< Ranks consumers instead of queues. */
	enum rp_ranking_order order;
	uint32_t limit;			      /**< From 1 to RP_RANKING_ROWS_MAX. */
	char contains[RP_NAME_BYTES_MAX + 1]; /**< The queue's name must contain this text. */
	char after[RP_NAME_BYTES_MAX + 1];    /**< The queue's name must sort after this name. */
	bool dead_letters;		      /**< The queue must be a dead-letter queue. */
	uint64_t stuck_ns;		      /**< For RP_RANKING_PROBLEMS. */
};

/** A row that a ranking has kept. */
struct rp_ranking_row {
	uint64_t score;
	uint32_t shard;
	struct rp_datapath_view_row row;
};

/** A ranking. The control thread zeroes the struct and sets `query`. */
struct rp_ranking {
	struct rp_ranking_query query;

	uint64_t cursor;  /**< Where the next step begins; 0 after a shard's last step. */
	uint32_t matched; /**< The selected rows so far, including those that were not kept. */
	uint32_t count;	  /**< The kept rows. */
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
