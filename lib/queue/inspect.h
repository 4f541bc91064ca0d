/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Listings of a shard's queues, consumers and messages, and traces of single messages.
 *
 * A shard serves no client while it fills a listing, so each call returns one page of bounded cost.
 * Ages refer to the engine's present time; see rp_queues_set_time(). Only the engine's thread may
 * call these functions. A callback must not call the engine, and the spans and strings that a
 * callback receives are valid only during the call.
 */

#include <queue/queue.h>

/** Selects a page of a listing. */
struct rp_queue_page {
	struct rp_span name; /**< A prefix of queue names, or a whole name if `exact` is set. */
	bool exact;
	uint64_t cursor; /**< 0 for the first page, and otherwise the previous page's result. */
	/** At least 1. A page may have fewer rows, or none, without being last. */
	uint32_t rows_max;
};

/** Sets the engine's present time without doing any work. */
void rp_queues_set_time(struct rp_queues *qs, uint64_t now_ns);

/** Returns true if a queue has a task or a kept outcome. Any thread may call this function. */
static inline bool rp_queue_has_tasks(const struct rp_queue_info *info)
{
	for (unsigned state = 0; state < RP_TASK_STATE_COUNT; state++) {
		if (info->tasks[state] > 0)
			return true;
	}
	return false;
}

typedef void rp_queue_info_fn(void *ctx, const struct rp_queue_info *info);

/** Calls `fn` for a page of queues. Returns the next page's cursor, or 0 after the last page. */
uint64_t rp_queues_list(const struct rp_queues *qs, const struct rp_queue_page *page,
	rp_queue_info_fn *fn, void *ctx);

/**
 * Selects at most `count_max` queues: first those in use, then those used most recently.
 *
 * @param inboxes Includes the inboxes and the other temporary queues (model/inbox.h).
 * @param ids Receives the ids of the queues, for rp_queues_list_ids().
 * @return The number of ids.
 */
uint32_t rp_queues_select_recent(
	const struct rp_queues *qs, uint32_t count_max, bool inboxes, uint64_t *ids);

/** Calls `fn` for each of `count` selected queues, unless the queue has ended since. */
void rp_queues_list_ids(const struct rp_queues *qs, const uint64_t *ids, uint32_t count,
	rp_queue_info_fn *fn, void *ctx);

/** The most users in a struct rp_queue_users. */
#define RP_QUEUE_USERS_MAX 64

/** The memory of a user's inboxes on a shard, with their reply streams and chunks. */
struct rp_queue_user {
	/** The name from rp_client_user(). Empty if only other nodes have the requesters. */
	char name[RP_CLIENT_USER_BYTES];
	uint32_t inboxes;
	bool is_full; /**< The user's inboxes on all shards have exceeded the user's limit. */
	uint64_t memory_bytes;
};

/** The users that hold the most memory on a shard, largest first. */
struct rp_queue_users {
	uint32_t count;
	uint32_t omitted; /**< The number of other users. */
	struct rp_queue_user rows[RP_QUEUE_USERS_MAX];
};

/**
 * Fills `users`. One call compares the users of the last result with a few thousand others, and the
 * next call continues with further ones.
 */
void rp_queues_list_users(struct rp_queues *qs, struct rp_queue_users *users);

/** The longest name in a struct rp_queue_tally. Longer names of groups and needs are cut. */
#define RP_QUEUE_TALLY_NAME_BYTES 63
/** The most codes that a queue counts. Workers choose the last eight. */
#define RP_QUEUE_CODES_MAX 17
/** The most groups, and the most missing capabilities, in a struct rp_queue_details. */
#define RP_QUEUE_GROUPS_MAX 5
#define RP_QUEUE_NEEDS_MAX 8

/** A name with a number of messages. */
struct rp_queue_tally {
	char name[RP_QUEUE_TALLY_NAME_BYTES + 1];
	uint64_t count;
};

/** The figures of a queue that are too costly to compute for every queue of a scan. */
struct rp_queue_details {
	/** For the jobs that have ended, the times from the submission to the first chunk. */
	struct rp_queue_times first_chunk;
	struct rp_queue_times run; /**< The times for which jobs and tasks occupied a slot. */
	uint32_t code_count;	   /**< 0 unless rp_queue_info.has_jobs is set. */
	uint32_t group_count, need_count;
	/** A code. Empty without a failure, and after a fault with the code OK. */
	char last_failure[RP_QUEUE_TALLY_NAME_BYTES + 1];
	/** The jobs that have ended with each code. The code of a success is "OK". */
	struct rp_queue_tally codes[RP_QUEUE_CODES_MAX];
	/**
	 * The named groups with the most ready messages, largest first. Of several hundred groups
	 * whose sizes differ by less than a factor of two, any may appear. A name is empty while
	 * all messages of the group have only been on disk.
	 */
	struct rp_queue_tally groups[RP_QUEUE_GROUPS_MAX];
	/**
	 * The ready jobs for which no worker is capable, by the capabilities that no worker has. If
	 * each need of a job has a worker, but no worker has all, the job counts for each. Only the
	 * queue's first 8,192 ready lists are examined.
	 */
	struct rp_queue_tally needs[RP_QUEUE_NEEDS_MAX];
};

/**
 * Fills `details` for the named queue, at a bounded cost. The figures of an unknown queue are zero.
 * The callback of a listing may call this function.
 */
void rp_queue_describe(
	const struct rp_queues *qs, struct rp_span name, struct rp_queue_details *details);

/** What the dispatcher knows of a consumer as a worker. The counts are those of this dispatcher. */
struct rp_queue_worker_info {
	uint32_t busy; /**< The slots of handlers that still run for revoked deliveries. */
	/** The time for which such handlers have taken all slots, or 0. */
	uint64_t hung_ns;
	/** The time for which such handlers have taken at least one slot, or 0. */
	uint64_t busy_ns;
	/** Of the recently completed jobs and tasks. Both are 0 before the first of them. */
	uint64_t run_mean_ns, run_longest_ns;
	uint64_t peers_run_mean_ns; /**< Of the other workers that accept the same jobs, or 0. */
	uint64_t failures, ejections;
	bool is_failing; /**< Most recent results were failures; see health/health.h. */
	bool is_ejected; /**< The worker is ejected, or was lately and has not yet recovered. */
	bool is_silent;	 /**< The worker's node has not heard from the worker. */
	bool is_slow;	 /**< Most recent jobs have run far longer than at the other workers. */
};

/** A consumer that is connected to this node, or whose queue this node dispatches. */
struct rp_queue_consumer_info {
	struct rp_span name; /**< The queue. */
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t node;	   /**< The consumer's node. */
	const char *state; /**< A static word; see ConsumerView in admin.proto. */
	uint32_t prefetch;
	uint64_t max_bytes;
	struct rp_span match;
	uint64_t deliveries;
	/** The setting `name`, or else the client's address if this node knows it. May be empty. */
	char label[RP_CONSUMER_NAME_BYTES_MAX + 1];

	bool subscribed; /**< The client is connected to this node, and the next two are set. */
	struct rp_client_info client;
	uint64_t unwritten_bytes; /**< The deliveries that wait for the client's connection. */

	bool dispatched; /**< This node is the dispatcher, and the remaining fields are set. */
	uint32_t unacked;
	uint32_t recalls; /**< Recent recalls in a row, or 0 if the consumer has caught up. */
	uint64_t acks;
	uint64_t oldest_ns; /**< The age of the oldest unacked delivery, or 0. */
	/**
	 * The longest time for which an unacked delivery has had no chunk or extension. A job
	 * counts only once that time is far beyond the longest run that the queue has seen.
	 */
	uint64_t silent_ns;
	/** The same for plain messages alone. A job or a task may rightly run for hours. */
	uint64_t message_silent_ns;
	struct rp_queue_worker_info worker;
};

typedef void rp_queue_consumer_fn(void *ctx, const struct rp_queue_consumer_info *info);

/** Calls `fn` for a page of consumers. Returns as rp_queues_list() does. */
uint64_t rp_queue_list_consumers(const struct rp_queues *qs, const struct rp_queue_page *page,
	rp_queue_consumer_fn *fn, void *ctx);

/** A stored message. */
struct rp_queue_message_info {
	uint64_t id;
	struct rp_message message;
	const char *state;     /**< A static word; see QueueMessage in admin.proto. */
	struct rp_span reason; /**< The text of the last reject or retry. May be empty. */
	uint64_t age_ns;
	uint64_t expires_in_ns; /**< The time until the queue's TTL passes, or RP_NEVER. */
	uint32_t deliveries;
	uint64_t node; /**< The node of the consumer that has the message, or 0. */
	uint8_t consumer[RP_UUID_BYTES];
	char consumer_label[RP_CONSUMER_NAME_BYTES_MAX + 1]; /**< See rp_queue_consumer_info. */
	uint64_t job_id;				     /**< 0 unless the message is a job. */
	uint64_t left_ns; /**< For a job, the time until the deadline. */
	uint8_t priority;
	/**
	 * Why a ready or delayed message is not delivered: "paused", "delay", "no capable
	 * consumer", "group limit", "rate limit", "space for outcome", "trial" or "free slot". NULL
	 * in any other state.
	 */
	const char *waits_for;
	uint64_t ready_in_ns; /**< The time until a delay ends, or 0. */
};

/** The messages that a listing includes. */
enum rp_queue_listing {
	RP_QUEUE_LIST_ALL,
	RP_QUEUE_LIST_JOBS,
	RP_QUEUE_LIST_PARKED,
};

typedef void rp_queue_message_fn(void *ctx, const struct rp_queue_message_info *info);

/**
 * Calls `fn` for a page of the messages of the queue `page->name`, oldest first. Only the queue's
 * dispatcher has messages. Returns as rp_queues_list() does.
 */
uint64_t rp_queue_list_messages(const struct rp_queues *qs, const struct rp_queue_page *page,
	enum rp_queue_listing listing, rp_queue_message_fn *fn, void *ctx);

/* ---- Traces ---- */

/** The number of traces that a shard keeps. A new trace preferably replaces a finished trace. */
#define RP_QUEUE_TRACES 64
/** The number of steps in a trace. A longer trace keeps its first two and its latest steps. */
#define RP_QUEUE_TRACE_STEPS 24

/** One step in the life of a message, as the dispatcher saw the step. */
struct rp_queue_trace_step {
	const char *step; /**< A static word; see TraceStep in admin.proto. */
	uint64_t at_ns;	  /**< The time since the put. */
	uint64_t node;	  /**< The node at which the step took effect, or 0. */
	uint8_t consumer[RP_UUID_BYTES];
	uint32_t deliveries;
	char why[68]; /**< The cause of the step, or the start of a consumer's reason. */
};

/** The timeline of one message. */
struct rp_queue_trace {
	uint64_t serial; /**< Increases with each trace that the shard starts. */
	uint64_t id;
	uint64_t age_ns; /**< The time from the put until now, or until the last step if `ended`. */
	bool ended;
	const char *waits_for; /**< As in rp_queue_message_info. */
	uint32_t value_bytes;
	char key[RP_MESSAGE_KEY_BYTES_MAX + 1];
	uint32_t omitted; /**< The number of steps that did not fit. */
	uint32_t step_count;
	struct rp_queue_trace_step steps[RP_QUEUE_TRACE_STEPS];
};

/**
 * Copies the trace of a message to `out`. A stored message is traced from now on.
 *
 * @return False if the message is not stored on this node and has no trace.
 */
bool rp_queue_trace_message(
	struct rp_queues *qs, struct rp_span name, uint64_t id, struct rp_queue_trace *out);

/**
 * Traces the next `count` messages that this node enqueues in a queue within `for_ns`.
 *
 * @return The value of `above` for rp_queue_traces(), or 0 if the shard does not know the queue.
 */
uint64_t rp_queue_trace_next(
	struct rp_queues *qs, struct rp_span name, uint32_t count, uint64_t for_ns);

/** Copies a queue's traces whose serial exceeds `above`, oldest first. Returns their number. */
uint32_t rp_queue_traces(const struct rp_queues *qs, struct rp_span name, uint64_t above,
	struct rp_queue_trace out[RP_QUEUE_TRACES]);
