/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The bodies and results of the commands for tasks. docs/internals/queue-engine.md has the design.
 *
 * A *task* is a plain message whose key is the task's id, and whose fields have a task part
 * (fields.h). When a task leaves its queue for any reason, an *outcome* takes its place in the log.
 * An outcome is never delivered, and expires after the task's `keep_ms`. An id is *known* while the
 * queue has the task or the outcome.
 *
 * A failure whose task has no `keep_ms` becomes *old* after its first day. An old failure can still
 * be read and retried, but gives up its space to other work, and its id to a new task.
 *
 * The functions are pure and may be called from any thread.
 */

#include <queue/command.h>
#include <queue/fields.h>

/** The flags that the message of a task or an outcome may have. */
#define RP_TASK_MESSAGE_FLAGS (RP_MESSAGE_TASK | RP_MESSAGE_ATTRIBUTES | RP_MESSAGE_HEADERS)

/** The backoffs between this many attempts last over five minutes; see task_backoff_ns(). */
#define RP_TASK_ATTEMPTS_DEFAULT 12
/** How long each kind of outcome is kept if neither task nor queue sets a time. */
#define RP_TASK_SUCCESS_KEEP_MS (3600 * UINT64_C(1000))
#define RP_TASK_CANCELLED_KEEP_MS (24 * RP_TASK_SUCCESS_KEEP_MS)
#define RP_TASK_FAILURE_KEEP_MS (30 * RP_TASK_CANCELLED_KEEP_MS)
/** The age at which a failure becomes old. */
#define RP_TASK_OLD_AGE_MS (24 * 3600 * UINT64_C(1000))
/** The longest wait of one RP_QUEUE_TASK_GET. A longer wait is cut. */
#define RP_TASK_WAIT_MS_MAX 60000u

/** Returns the static word for a state, such as "waiting". */
const char *rp_task_state_word(enum rp_task_state state);

/** Returns true if a text can be a task's id: 1 to 255 bytes without a slash. */
bool rp_task_id_is_valid(struct rp_span id);

/** Returns the number that stands for a user's name, which may be empty, on every node. */
uint64_t rp_task_user(struct rp_span name);

/** Returns the number that stands for the code of an error, or 0 for an empty code. */
static inline uint64_t rp_task_code_hash(struct rp_span code)
{
	return rp_task_user(code);
}

/** For RP_QUEUE_TASK_GET: the report of a task that has succeeded includes the result. */
#define RP_TASK_WANT_RESULT 0x02
/** With RP_TASK_WANT_RESULT: the report may omit a result that is not short. */
#define RP_TASK_ONLY_SHORT 0x04
/** For RP_QUEUE_TASK_GET: the request only ends the wait of the request with the same token. */
#define RP_TASK_END_WAIT 0x08
/** With RP_TASK_WANT_LONG: the report has the task's input, if any, in place of the result. */
#define RP_TASK_WANT_INPUT 0x10
/** For RP_QUEUE_TASK_GET: the report includes the progress. */
#define RP_TASK_WANT_PROGRESS 0x20
/** For RP_QUEUE_TASK_GET: the report includes the history. */
#define RP_TASK_WANT_HISTORY 0x40
/**
 * With RP_TASK_WANT_RESULT: an earlier report has omitted the result. Without this flag and
 * RP_TASK_ONLY_SHORT, the engine asks for such a result by itself.
 */
#define RP_TASK_WANT_LONG 0x80

/** Begins each command for one task, and therefore cannot grow. */
struct RP_PACKED rp_task_caller {
	uint64_t user;	   /**< rp_task_user() of the client's user. */
	uint8_t reads_all; /**< Otherwise, a known id of another submitter gives RP_Q_DENIED. */
};

/** Enqueues a task of the caller unless its id is known. The encoded message follows. */
struct RP_PACKED rp_queue_task_submit {
	struct rp_task_caller caller;
	RP_GROWN_FIELD;
};

/**
 * Reports the task whose id follows; see rp_task_report_read(). With `wait_ms`, the result comes
 * when the task has its outcome, or else after that time. The queue's later commands may overtake
 * such a wait. An unknown id gives RP_Q_NOT_FOUND.
 */
struct RP_PACKED rp_queue_task_get {
	struct rp_task_caller caller;
	uint32_t wait_ms;
	uint8_t flags; /**< RP_TASK_ flags. */
	RP_GROWN_FIELD;
};

/** Cancels the unfinished task whose id follows, revokes its delivery, and reports the task. */
struct RP_PACKED rp_queue_task_cancel {
	struct rp_task_caller caller;
	RP_GROWN_FIELD;
};

/**
 * Replaces the failure whose id follows with its task, which waits with fresh attempts, and reports
 * the task. No limit refuses that task.
 */
struct RP_PACKED rp_queue_task_retry {
	struct rp_task_caller caller;
	uint8_t ends_delay; /**< A delayed task becomes ready. */
	RP_GROWN_FIELD;
};

/** Reports the task whose id follows, and then removes its outcome, if any. */
struct RP_PACKED rp_queue_task_forget {
	struct rp_task_caller caller;
	uint8_t only_failed; /**< Any other outcome stays. */
	uint64_t code_hash;  /**< Unless 0, an outcome with another rp_task_code_hash() stays. */
	RP_GROWN_FIELD;
};

/**
 * The data of a result. The code, the reason, the progress, the history and the task's result
 * follow. Here and in a row, the reason is a result of rp_task_error_brief().
 */
struct RP_PACKED rp_task_report_header {
	uint32_t attempt;
	uint32_t result_bytes; /**< The result's size, even if the report omits the result. */
	uint16_t reason_bytes;
	uint8_t code_bytes;
	uint8_t state;
	uint16_t progress_bytes;
	uint64_t fingerprint;
	uint16_t history_bytes;
	uint16_t attempts_max;
	uint64_t next_attempt_at_ms;
	RP_GROWN_FIELD;
};

/** What a queue knows about a task. The spans are borrowed. */
struct rp_task_report {
	enum rp_task_state state;
	uint32_t attempt;	     /**< The number of deliveries so far. */
	struct rp_span code, reason; /**< The last error. The code is empty if there is none. */
	struct rp_span frame;	     /**< The place of that error in the handler. May be empty. */
	struct rp_span
		history; /**< Encoded; see task_history.h. Empty without RP_TASK_WANT_HISTORY. */
	struct rp_span progress; /**< Empty unless the task runs, and the asker wants the value. */
	struct rp_span result;	 /**< Empty without RP_TASK_WANT_RESULT. */
	uint32_t result_bytes;	 /**< The size of the result, whether included or not. */
	uint64_t fingerprint;	 /**< 0 if the task has none, and in a listing. */
	uint16_t attempts_max;	 /**< The limit on failed attempts, or 0 if unknown. */
	uint64_t next_attempt_at_ms; /**< The wall-clock time at which a delay ends, or 0. */
};

/**
 * Decodes the data of a successful RP_QUEUE_TASK_GET or _CANCEL, which may come from another node.
 *
 * @param out Receives the report, which points into `data`.
 * @return False if the data is malformed.
 */
bool rp_task_report_read(struct rp_task_report *out, struct rp_span data);

/**
 * Lists a page of the tasks of all submitters. The result's data is the struct for the next page,
 * and the rows for rp_task_row_take().
 */
struct RP_PACKED rp_queue_task_list {
	uint64_t next_id; /**< The first message id to visit. In a result, 0 marks the last page. */
	uint32_t rows_left;
	uint8_t states;		/**< A bit for each enum rp_task_state to list. */
	uint8_t wants_progress; /**< As RP_TASK_WANT_PROGRESS. */
	uint32_t rows_to_skip;	/**< The tasks to pass over first. */
	/** Unless 0, the rows say which tasks call the function with this rp_task_code_hash(). */
	uint64_t function_hash;
	RP_GROWN_FIELD;
};

/** Begins a row of a listing. The id, the code, the reason and the progress follow. */
struct RP_PACKED rp_task_row_header {
	uint64_t age_ns;
	uint32_t attempt, result_bytes;
	uint16_t reason_bytes;
	uint8_t code_bytes, id_bytes;
	uint8_t state;
	uint16_t progress_bytes;
	uint8_t calls_function;
	RP_GROWN_FIELD;
};

/** Returns the size of the texts that follow the header of a row. */
static inline size_t rp_task_row_text_bytes(const struct rp_task_row_header *h)
{
	return (size_t)h->id_bytes + h->code_bytes + h->reason_bytes + h->progress_bytes;
}

/** A listed task. The spans are borrowed. */
struct rp_task_row {
	struct rp_span id;
	uint64_t age_ns;     /**< The age of the outcome, or else of the task. */
	bool calls_function; /**< See rp_queue_task_list.function_hash. */
	struct rp_task_report report;
};

/** Removes the first row from untrusted bytes. Returns false if there is no valid row. */
bool rp_task_row_take(struct rp_task_row *out, struct rp_span *rows);

/** Returns true if untrusted bytes are the message of one unfinished task of `submitter`. */
bool rp_task_is_valid(struct rp_span bytes, uint64_t submitter);

/** Returns the part of a progress value that a queue keeps, which splits no UTF-8 character. */
struct rp_span rp_task_progress_cut(struct rp_span value);

/** The error of an attempt. The spans are borrowed, and the code is empty if there is no error. */
struct rp_task_error {
	struct rp_span code, reason;
	struct rp_span frame, traceback; /**< Where the handler has failed. May be empty. */
};

/**
 * Returns the error that a worker reports, cut to its limits. An empty code stands for
 * WORKER_ERROR.
 *
 * @param text Any bytes: the reason, which the frame and the traceback may follow, each after a
 *   zero byte.
 */
struct rp_task_error rp_task_error_of(struct rp_span code, struct rp_span text);

/** The most bytes that rp_task_error_write() writes. */
#define RP_TASK_ERROR_BYTES_MAX \
	(RP_TASK_CODE_BYTES_MAX + 1 + RP_TASK_BRIEF_BYTES_MAX + 1 + RP_TRACEBACK_BYTES_MAX)

/**
 * Encodes an error that is within its limits: the code, a line feed, and the text of
 * rp_task_error_of().
 *
 * @return The encoded bytes, which are in `out`.
 */
struct rp_span rp_task_error_write(
	uint8_t out[RP_TASK_ERROR_BYTES_MAX], struct rp_task_error error);

/** Decodes any bytes as the result of rp_task_error_write(), and cuts the parts to their limits. */
struct rp_task_error rp_task_error_read(struct rp_span text);

/**
 * Writes the reason and any frame of an error, as rp_task_error_of() reads them. Returns that text.
 */
struct rp_span rp_task_error_brief(
	uint8_t out[RP_TASK_BRIEF_BYTES_MAX], struct rp_task_error error);
