/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The messages of a queue, from their arrival to their outcome.
 *
 * A plain message needs only its descriptor in the log, and a cursor finds the oldest ready
 * message. A message that is retried, redelivered or being dead-lettered gets a struct entry, as
 * does every job. A parked message, and a delayed message on disk, are *folded* back into their
 * descriptors, because a whole backlog can be parked or delayed. The backlog does not choose
 * consumers.
 *
 * A task is a plain message with attributes. When a task leaves, the backlog appends its outcome,
 * which stays in the log until it expires, but counts as no message.
 *
 * Invariants:
 * - Every live message is counted once: by its descriptor's state in `ready`, `assigned`, `delayed`
 *   or `parked`, as an outcome in `kept`, or by its entry's state in `entries`. The sum
 *   is log.live.
 * - A descriptor in state DESC_ENTRY and its entry refer to each other.
 * - An entry has a ready list exactly in ENTRY_READY, and a run exactly in ENTRY_ASSIGNED, apart
 *   from the moment between backlog_entry() or consumer_release() and the next entry_set_state().
 * - The ids `head_id`, `delayed_id` and `parked_id` are lower bounds, which searches tighten.
 *
 * Only the shard's thread may call these functions.
 *
 * Terms of this folder, besides those of lib/queue/state.h:
 * - borrowed log: a log that lib/durable owns, and lends to the state while this node dispatches.
 * - cursor: the id from which the log is searched for ready messages that are on no list.
 * - matching: finding the filters that accept a message, and putting it on the list for
 *   those filters.
 * - pass: a walk that matches the older ready messages again, because new filters have appeared.
 * - trace: the timeline of one message, which an operator has asked for.
 */

#include <queue/base/directory.h>
#include <queue/log/log.h>
#include <queue/task/task_table.h>

struct state;

enum entry_kind {
	ENTRY_PLAIN,
	ENTRY_JOB,
};

enum entry_state {
#define X(name, next) ENTRY_##name,
#include <queue/backlog/entry_states.def>
#undef X
	ENTRY_STATE_COUNT
};

/** The limit of entry.backoffs. */
#define BACKOFFS_MAX DESC_BACKOFFS_MAX
/** A message that has been in this many crashes is a suspect. See trial.h. */
#define CRASHES_OF_SUSPECT 2u
/** The limit of entry.crashes, at which a job fails unless deliveries_max sets another limit. */
#define CRASHES_MAX 3u
/** The width of the counters that share a word of an entry with its flags. */
#define ENTRY_COUNTER_BITS 29
/** The widths of the three counters that a culprit has in that place. */
#define ENTRY_PAUSE_BITS 14
#define ENTRY_PAUSES_BITS 4
#define ENTRY_ACKS_BITS (ENTRY_COUNTER_BITS - ENTRY_PAUSE_BITS - ENTRY_PAUSES_BITS)

/**
 * The side entry of a message that needs more state than a descriptor has. queue/ready writes
 * `list` and `is_resubmitted`. queue/dispatch writes `cancelled` and `is_fault`.
 */
struct entry {
	union {
		struct tree_node by_id; /**< While `list` is set: a place in backlog.by_id. */
		/** Otherwise: a place on backlog.calls_due or .seeking_group, or on none. */
		struct rp_list link;
	};
	struct ready_list *list; /**< Set in the state ENTRY_READY. */
	struct rp_list all;	 /**< A place on backlog.entry_list. */
	struct timer timer;
	struct state *owner;
	uint64_t id, born_ns;
	uint64_t until_ns; /**< The message is not delivered before this time. */
	uint64_t call;	   /**< The token of the open call about this message, or 0. */
	struct run *run;   /**< Set in the state ENTRY_ASSIGNED. */
	uint32_t deliveries;
	uint32_t failures; /**< The deliveries that count against deliveries_max. */
	union {
		struct {
			/**
			 * For an assigned or fencing job: how long its reply queue will have been
			 * silent at the next timer.
			 */
			uint32_t unanswered_ms : ENTRY_COUNTER_BITS;
			uint32_t is_resubmitted : 1; /**< See order/precedence.h. */
			uint32_t is_idempotent : 1;  /**< The job may run again after a crash. */
			uint32_t is_culprit : 1;     /**< See redelivery/poison.h. */
		};
		/* For a culprit. */
		struct {
			/** The low bits of consumers_connected_ns() at the end of the pause. */
			uint32_t pause_end : ENTRY_PAUSE_BITS;
			uint32_t pauses : ENTRY_PAUSES_BITS; /**< The pauses so far, at least 1. */
			/** The low bits of backlog.acks at the last crash. */
			uint32_t acks_at_crash : ENTRY_ACKS_BITS;
		};
	};
	uint8_t state : 3; /**< An enum entry_state. */
	/** The backoffs after a rejection by all consumers, up to BACKOFFS_MAX. */
	uint8_t backoffs : 3;
	/** The crashes of consumers that had the message, up to CRASHES_MAX. See trial.h. */
	uint8_t crashes : 2;
	/** In ENTRY_DISCARDING, and in ENTRY_FENCING for the case of a refusal. */
	uint8_t outcome : 5;
	uint8_t mode : 2;      /**< An enum rp_job_mode. */
	bool is_fault : 1;     /**< The worker has marked the result of the job as its own fault. */
	uint8_t priority;      /**< May be RP_PRIORITY_DEFAULT for a plain message. */
	uint8_t kind : 1;      /**< An enum entry_kind. */
	bool has_reply : 1;    /**< The job has a reply queue. */
	bool is_indexed : 1;   /**< `by_key` is linked. */
	bool cancelled : 1;    /**< The job only occupies the slot of a worker with `basic`. */
	bool has_needs : 1;    /**< The job requires capabilities. */
	bool is_retrying : 1;  /**< message_group.retrying counts the entry. */
	bool seeks_group : 1;  /**< The message is pending for a consumer group that is unknown. */
	bool has_wait_max : 1; /**< The job has its own wait_max_ms. */
	struct message_group *message_group; /**< May be NULL. */
	struct vector rejectors; /**< The uuids of the consumers that have rejected the message. */
	struct vector reason;	 /**< The text of the last reject or retry, with a terminator. */
	union {
		struct {
			/** For the first job of `same_key`: a place in backlog.jobs_by_key. */
			struct rp_hmap_node by_key;
			/** A ring of the jobs with one key, in their order. */
			struct rp_list same_key;
		};
		struct {
			/** For an orphan: a place in backlog.orphans. */
			struct tree_node by_worker;
			struct open_task *task; /**< For a plain message; see entry_task(). */
		};
	};
	union {
		uint64_t job_id;	      /**< For a job. */
		struct consumer_group *group; /**< For a plain message; see entry_group(). */
	};
	union {
		uint64_t deadline_ns; /**< For a job. */
		/** For a plain message: 0 unless the message is an orphan. */
		union mark_wait wait;
	};
};

/** The memory that the allocator uses for an entry. */
#define ENTRY_BYTES 256

/**
 * An element of the binary heap backlog.delays. The element is stale if its message has another
 * state or a later time by now.
 */
struct delay {
	uint64_t at_ns, id;
};

/**
 * queue/consumer writes `unrecorded`. queue/redelivery writes `served_ns`, `detach_id` and
 * `culprit_id`. queue/transfer writes `copied_id`.
 */
struct backlog {
	struct log log;
	uint64_t head_id;  /**< No message below this id is in state DESC_READY. */
	uint32_t ready;	   /**< The number of messages in state DESC_READY. */
	uint32_t assigned; /**< The number of messages in state DESC_ASSIGNED. */
	uint32_t reserved; /**< The messages whose return is paid for; see reservation.h. */
	uint32_t delayed;  /**< The number of messages in state DESC_DELAYED. */
	uint32_t parked;   /**< The number of messages in state DESC_PARKED. */
	uint32_t entries[ENTRY_STATE_COUNT];
	uint64_t discarding_bytes; /**< The size of the messages in ENTRY_DISCARDING. */
	uint64_t matched_id;	   /**< The plain messages below this id have met the filters. */
	/** Every message in state DESC_READY below this id has expired, or has its own schedule. */
	uint64_t cursor_id;
	bool match_paused;	      /**< The matching waits for memory or for a read. */
	bool defers_groups;	      /**< backlog_restore() has run out of memory for groups. */
	struct rp_list entry_list;    /**< All entries, in the order of their creation. */
	struct tree_node *by_id;      /**< The ready entries. */
	struct rp_list calls_due;     /**< The entries that need a call to another queue. */
	struct rp_list seeking_group; /**< The delayed entries with `seeks_group`. */
	struct rp_hmap jobs_by_key;
	uint32_t job_count;
	uint32_t acks; /**< Rises with each ack of plain messages or of a task, and may wrap. */
	/** While a follower exists, messages below `copied_id` are listed here when they settle. */
	struct vector settled;
	uint64_t copied_id;
	struct vector delays;	/**< A heap with the times of the messages in state DESC_DELAYED. */
	uint64_t delays_ttl_ns; /**< The TTL that those times take into account. */
	/** The elements that have yet to get their times for that TTL. */
	struct vector old_delays;
	struct rp_list_walk review; /**< Applies new time limits and groups to `entry_list`. */
	bool doubts_jobs;	    /**< The review also does the work of backlog_doubt_jobs(). */
	uint64_t confirmed_by_ns;   /**< Until this time, deliveries wait for the doubted jobs. */
	uint64_t ttl_ns;	    /**< The TTL that the timers of the entries enforce. */
	uint64_t wait_max_ns;	    /**< The wait_max_ms that the timers of the entries enforce. */
	uint64_t delayed_id;	    /**< No message below this id is delayed. */
	uint64_t parked_id;	    /**< No message below this id is parked. */
	struct rp_list unrecorded;  /**< The runs whose marks are out of date; see marks.h. */
	struct tree_node *orphans;  /**< The orphans, by the hashes of their workers. */
	uint32_t orphan_count;	    /**< The orphans, which `entries` counts as delayed. */
	uint64_t served_ns;	    /**< The time since which a durable queue's state serves. */
	uint32_t kept;		    /**< The number of outcomes, which are in state DESC_KEPT. */
	uint64_t kept_bytes;	    /**< Their encoded size. */
	uint64_t kept_value_bytes;  /**< The part of that size which a pager keeps on disk. */
	/** A heap of struct delay with the times at which outcomes expire or become old. */
	struct vector expiries;
	struct log *lender;   /**< Receives the log when the state ends, or is NULL. */
	struct log *returned; /**< The lender, until marks_detach() has ended, or NULL. */
	uint64_t detach_id;   /**< The next message for marks_detach(). */
	/** The culprit with the most pauses, which may have gone. 0 until there has been one. */
	uint64_t culprit_id;
};

/**
 * Expiry and drop-oldest pause while this many messages wait for the dead-letter queue. Each such
 * message has an entry, and those entries must not use up the memory that the dead letters need.
 */
#define DISCARDING_MAX 4096

/** Prepares the backlog of a zeroed state. */
void backlog_init(struct state *s);

/**
 * Takes over the log of a durable queue's copy. marks_restore() must follow, and
 * backlog_return_log() gives the log back.
 */
void backlog_borrow(struct state *s, struct log *log);

/**
 * Makes the log of a memory queue a borrowed one, as backlog_borrow() would have. Every entry needs
 * entry_mark() before the log is copied.
 */
void backlog_give_log(struct state *s, struct log *lender);

/**
 * Calls `visit` for the entries in the order of their ids, within the work budget.
 *
 * @param id The place at which to continue, which starts as 0.
 * @param visit May remove the entry's message.
 * @return False if another call has to follow.
 */
bool backlog_visit_entries(struct state *s, uint64_t *id, void (*visit)(struct entry *e));

/**
 * Gives a borrowed log back to lib/durable with its messages, which count as transferred. The state
 * may only be dismantled afterwards, which begins with marks_detach().
 */
void backlog_return_log(struct state *s);

/**
 * Makes a live message of a borrowed log ready, delayed or parked, or gives a job its entry.
 *
 * @param until_ns Not 0 for a plain message that has to wait for a retry until this time.
 */
void backlog_restore(struct state *s, const struct log_ref *r, uint64_t until_ns);

/** Applies a new policy to the stored messages. New time limits start a review. */
void backlog_on_policy(struct state *s);

/**
 * Continues a review of the entries within the work budget, and wakes the queue. Nothing may be
 * delivered in the same step, because the timers of the reviewed entries may be due.
 */
void backlog_review(struct state *s);

/**
 * Starts a review that moves every waiting job with a reply queue to ENTRY_FENCING, because any
 * reply queue may have been lost with a node. A job that is confirmed returns to its place.
 */
void backlog_doubt_jobs(struct state *s);

/**
 * Returns true if a delivery could overtake a doubted job that is about to be confirmed. The wait
 * ends at backlog.confirmed_by_ns, so that the jobs of a silent node delay nobody for long.
 */
bool backlog_awaits_confirmations(const struct state *s);

/**
 * Frees every message, and counts each message with `outcome`. No consumer may have a message.
 * Returns false if the work budget has run out first.
 */
bool backlog_fini(struct state *s, enum rp_queue_outcome outcome);

/** Returns the number of messages, which leaves out the kept outcomes of tasks. */
uint32_t backlog_depth(const struct state *s);

/** Returns the number of messages that a consumer could be given now. */
uint32_t backlog_ready(const struct state *s);

/** Returns the number of parked messages. */
uint32_t backlog_parked(const struct state *s);

/** Counts `count` ready plain messages as assigned, and reserves the memory for their return. */
void backlog_count_assigned(struct state *s, uint32_t count);

/** Returns the entry of a message, or NULL if the message has none. */
static inline struct entry *desc_entry(const struct log_desc *desc)
{
	return desc->state == DESC_ENTRY ? desc->owner : NULL;
}

/** Returns true if a message is parked. */
static inline bool message_is_parked(const struct log_ref *r)
{
	const struct entry *e = desc_entry(log_desc(r));

	return e ? e->state == ENTRY_PARKED : log_desc(r)->state == DESC_PARKED;
}

/** Returns true if the queue's policy names a dead-letter queue. */
bool has_dead_letter_queue(const struct state *s);

/** Appends `count` messages of a checked batch as ready plain messages, from id `first_id`. */
void backlog_append(
	struct state *s, uint64_t first_id, struct rp_span batch, uint32_t count, uint64_t born_ns);

/**
 * Applies the fields of a message that has just been appended: a job gets its entry, and a message
 * with attributes is delayed or joins its ready list. Any other message stays as it is. An outcome
 * is in state DESC_KEPT afterwards. A task or an outcome replaces any earlier item with its key.
 */
void backlog_schedule(struct state *s, const struct log_ref *r);

/**
 * Returns true if a valid message from a merge or a backup must not be appended, because the queue
 * has a task or an outcome with the same id that has to stay. `age_ns` is the message's age.
 */
bool backlog_has_better_task(struct state *s, const struct rp_message *m, uint64_t age_ns);

/** Returns how often the reply queue of an assigned job is asked whether it still wants the job. */
uint64_t job_check_interval_ns(const struct state *s);

/** Returns RP_QUEUE_INTERRUPTED for a recoverable job, and `outcome` for any other message. */
static inline enum rp_queue_outcome entry_loss_outcome(
	const struct entry *e, enum rp_queue_outcome outcome)
{
	return e->mode == RP_JOB_PLAIN ? outcome : RP_QUEUE_INTERRUPTED;
}

/** Returns the part of a rejoin's fields that names the running job, or NULL for another entry. */
const struct rp_rejoin *entry_rejoin(const struct entry *e);

/** Returns true if a message's fields are valid for the message's flags. */
bool message_is_valid(const struct rp_message *m);

/**
 * Returns a live message's entry. A message without an entry gets one. If no consumer has the
 * message, the caller must then set the new entry's state.
 */
struct entry *backlog_entry(struct state *s, const struct log_ref *r);

/**
 * Replaces backlog_schedule() for a job without attributes whose fields are decoded. The caller
 * must deliver the new entry, or pass the entry's `until_ns` to entry_ready_at().
 */
struct entry *backlog_open_job(struct state *s, const struct log_ref *r, struct rp_span key,
	const struct rp_fields *fields);

/**
 * Appends a valid job that has been counted as enqueued, and works as backlog_open_job().
 *
 * @param r Receives the job's place in the log.
 */
struct entry *backlog_add_counted_job(
	struct state *s, uint64_t id, struct rp_span job, uint64_t born_ns, struct log_ref *r);

/** Returns how often a live message has been delivered. */
static inline uint32_t message_deliveries(const struct log_ref *r)
{
	const struct log_desc *desc = log_desc(r);

	if (desc->state == DESC_ENTRY)
		return ((const struct entry *)desc->owner)->deliveries;
	return desc->state == DESC_ASSIGNED ? 1 : desc->deliveries;
}

/** Returns true if a message may only be delivered to a consumer that has no other message. */
static inline bool entry_is_suspect(const struct entry *e)
{
	return e->crashes >= CRASHES_OF_SUSPECT;
}

/** Returns true if a worker has a message, although no consumer does. See orphan.h. */
static inline bool entry_is_orphan(const struct entry *e)
{
	return e->kind != ENTRY_JOB && e->wait.bits != 0;
}

/** Works as entry_is_orphan() for any live message. */
static inline bool message_is_orphan(const struct log_ref *r)
{
	const struct entry *e = desc_entry(log_desc(r));

	return e && entry_is_orphan(e);
}

/**
 * Makes a plain message without a consumer an orphan until `until_ns`, or changes an orphan's wait.
 * The caller records the change. Any later change of the entry's state ends the wait.
 */
void entry_orphan(struct entry *e, union mark_wait wait, uint64_t until_ns);

/** Returns the first orphan whose wait has the hash `worker`, or NULL. */
struct entry *backlog_find_orphan(const struct state *s, uint32_t worker);

/** Records the mark of a plain message, if the queue is durable. */
void entry_record(struct entry *e);

/** Returns the position of an entry's message. */
struct log_ref entry_ref(const struct entry *e);

/** Returns the task of an entry, or NULL if the message is no task. */
static inline struct open_task *entry_task(const struct entry *e)
{
	return e->kind == ENTRY_PLAIN ? e->task : NULL;
}

/** Returns the state of an unfinished task. */
enum rp_task_state backlog_task_state(const struct log_ref *r);

/** Returns the group for whose redelivery a ready or delayed entry waits, or NULL. */
static inline struct consumer_group *entry_group(const struct entry *e)
{
	return e->kind == ENTRY_PLAIN ? e->group : NULL;
}

/**
 * Makes a plain message that is about to be requeued pending for a group, if the group's filter
 * accepts the message. The message stays pending while the entry is ready or delayed.
 */
void entry_join_group(struct entry *e, struct consumer_group *g);

/**
 * Makes a plain message that is about to be requeued pending for the group that has had the
 * message, although the dispatcher does not know that group. The filters of a queue's groups do
 * not overlap, so the filter identifies the group. The group may also appear during the delay.
 */
void entry_seek_group(struct entry *e);

/**
 * Starts a review if a group is new or has a new filter. The group gets the delayed entries that
 * seek a group and that the filter accepts, and loses the entries that the filter does not accept.
 */
void backlog_on_group(struct consumer_group *g);

/**
 * Moves an entry to a state, and updates the entry's list and timer. The function asserts that
 * entry_states.def allows the transition. A durable queue records the end of a delivery.
 */
void entry_set_state(struct entry *e, enum entry_state state);

/** Frees the entry of a delayed or parked message, if its descriptor can keep the state. */
void entry_fold(struct entry *e);

/** Parks a plain message that no consumer has. A task fails instead. The entry may be freed. */
void entry_park(struct entry *e);

/** Makes a parked message ready in the next step, as if delivered once without a failure. */
void backlog_unpark(struct state *s, const struct log_ref *r);

/** Finds the oldest parked message whose id is at least `id`. */
bool backlog_seek_parked(struct state *s, uint64_t id, struct log_ref *r);

/**
 * Delays a message in state DESC_READY or DESC_DELAYED until `until_ns`. Such a message has no
 * entry, and therefore holds back neither its message group nor a consumer group.
 */
void backlog_delay(struct state *s, const struct log_ref *r, uint64_t until_ns);

/**
 * Makes the messages in state DESC_DELAYED ready whose time has come, within the work budget. A new
 * TTL is first applied to all their times.
 */
void backlog_end_delays(struct state *s);

/** Makes an entry ready at `at_ns`, which may have passed. */
void entry_ready_at(struct entry *e, uint64_t at_ns);

/** Sets the time before which a message that is about to be requeued is not delivered. */
static inline void entry_hold_until(struct entry *e, uint64_t until_ns)
{
	e->until_ns = until_ns;
}

/** Gives an entry its run, or NULL. entry_set_state() must follow. */
static inline void entry_set_run(struct entry *e, struct run *run)
{
	e->run = run;
}

/** Sets the outcome with which the next call to a job's reply queue may end the job. */
static inline void entry_plan_outcome(struct entry *e, enum rp_queue_outcome outcome)
{
	e->outcome = outcome;
}

/** Names the call whose result applies to an entry until its next change of state, or 0. */
static inline void entry_await_call(struct entry *e, uint64_t call)
{
	e->call = call;
}

/** Sets the silence of a job's reply queue, which the next change of state resets. */
static inline void entry_set_unanswered(struct entry *e, uint32_t unanswered_ms)
{
	e->unanswered_ms = unanswered_ms;
}

/** Brings a job's deadline forward to the present. The caller sets the entry's state. */
void entry_end_deadline(struct entry *e);

/** Returns when a job that has not run reaches its own or its queue's wait_max_ms, or RP_NEVER. */
uint64_t entry_wait_end_ns(const struct entry *e);

/**
 * Returns the time at which an entry's TTL, deadline or longest wait passes in the entry's present
 * state, or RP_NEVER.
 */
uint64_t entry_expiry(const struct entry *e);

/** Returns the outcome of an entry whose entry_expiry() has passed. */
enum rp_queue_outcome entry_expiry_outcome(const struct entry *e);

/** Moves a ready entry to the ready list that fits the present filters. */
void entry_match(struct entry *e);

/** Returns true if a consumer that is not among `rejectors` may take an entry's message. */
bool entry_has_consumer(const struct entry *e, struct rp_span rejectors);

/** Returns the oldest ready entry from `id` on, or NULL. */
struct entry *backlog_next_entry(const struct state *s, uint64_t id);

/** Returns true if a plain message is younger than the policy's delay. */
bool backlog_is_early(const struct state *s, const struct log_desc *desc);

/** Schedules a step for the time at which a message has waited for the policy's delay. */
void backlog_wake_after_delay(struct state *s, const struct log_desc *desc);

/** Works as log_seek() on the queue's log, and is faster if the message `id` is live. */
bool backlog_seek(struct state *s, uint64_t id, struct log_ref *r);

/** Finds the oldest message in state DESC_READY whose id is at least `id`. */
bool backlog_seek_ready(struct state *s, uint64_t id, struct log_ref *r);

/** Spares the next search for a ready message `count` messages that have just been assigned. */
static inline void backlog_advance_head(struct backlog *b, uint64_t first_id, uint32_t count)
{
	if (b->head_id == first_id)
		b->head_id += count;
}

/** Notes that the log itself has no message to deliver below `id`. */
static inline void backlog_advance_cursor(struct backlog *b, uint64_t id)
{
	b->cursor_id = id;
}

/** Puts a job in ENTRY_FENCING whose call has had no answer on backlog.calls_due again. */
static inline void backlog_repeat_call(struct backlog *b, struct entry *e)
{
	rp_list_unlink(&e->link);
	rp_list_push_back(&b->calls_due, &e->link);
}

/** Takes the first entry off backlog.calls_due, because its call starts. */
static inline void backlog_start_call(struct backlog *b)
{
	rp_list_pop_front(&b->calls_due);
}

/** Removes `count` messages that have no entries and follow each other in one segment. */
void backlog_remove_plain(
	struct state *s, const struct log_ref *r, uint32_t count, enum rp_queue_outcome outcome);

/** Removes an entry as backlog_remove() does. `code` is the worker's code for a failed job. */
void backlog_remove_entry(struct entry *e, const struct log_ref *r, enum rp_queue_outcome outcome,
	struct rp_span code);

/**
 * Removes a message that no consumer has, without notifying another queue. A task gets its outcome,
 * unless the task has only moved to another dispatcher.
 */
void backlog_remove(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome);

/**
 * Replaces an outcome that is in memory with the task in it, under a new message id. A durable
 * queue commits both changes in one batch. Returns false if the outcome contains no task.
 */
bool backlog_retry_task(struct state *s, const struct log_ref *r);

/** Works as backlog_remove() for a task that has succeeded with a result. */
void backlog_complete_task(struct state *s, const struct log_ref *r, struct rp_span result);

/** Removes an outcome, or a task that no consumer has, so that the task's id is unknown. */
void backlog_forget_task(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome);

/** Removes the expired outcomes within the work budget, and schedules the next expiry. */
void backlog_expire_outcomes(struct state *s);

/**
 * Removes a message that no consumer has, after the reply queue or dead-letter queue has been
 * notified.
 */
void backlog_discard(struct state *s, const struct log_ref *r, enum rp_queue_outcome outcome);

/**
 * Discards the oldest parked message, or else the oldest ready or delayed message or job. Returns
 * the memory that this frees, but at least 1, or 0 if no message was discarded.
 *
 * @param needs_memory The node lacks memory, which discarding a task would not free.
 */
uint64_t backlog_drop_oldest(struct state *s, bool needs_memory);

/**
 * Discards the expired ready and parked messages within the work budget, and schedules the next
 * expiry.
 */
void backlog_expire(struct state *s);

/**
 * Finds a job by its key.
 *
 * @param job_id The job's id, or 0 for any job with that key that has not ended yet.
 * @return The job's entry, or NULL.
 */
struct entry *backlog_find_job(struct state *s, struct rp_span key, uint64_t job_id);
