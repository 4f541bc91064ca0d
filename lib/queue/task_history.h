/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The history of a task: when the task was submitted, and which workers ran the last attempts.
 *
 * For example, a task whose first worker was killed has two attempts: number 1 on "web-3" with the
 * cause WORKER_CRASHED, and number 2 on "web-4" with the cause SUCCEEDED. task/attempts.h records
 * the attempts.
 *
 * One encoding serves a dispatcher's memory, transfers, reports and the files of outcomes. A memory
 * queue keeps a history with each outcome, so every number is a varint:
 *
 *   the history    submitted_ms, waited_ms and is_incomplete
 *   each attempt   the number, the cause, the start minus the end of the wait, the end minus the
 *                  start, the worker's name and the error from rp_task_error_write()
 *
 * A text follows its length. The differences wrap around, so they also restore an unknown time, or
 * one from a clock that has gone back.
 *
 * The functions are pure and may be called from any thread.
 */

#include <base/util/protobuf.h>
#include <model/consumer_settings.h>
#include <queue/task.h>

/** The causes that end an attempt, as X(constant, word). Files store the numbers. */
#define RP_ATTEMPT_CAUSES(X)                \
	X(NONE, "")                         \
	X(SUCCEEDED, "succeeded")           \
	X(ERROR, "error")                   \
	X(REJECTED, "rejected")             \
	X(CANCELLED, "cancelled")           \
	X(ACK_TIMEOUT, "ack_timeout")       \
	X(WORKER_LEFT, "worker_left")       \
	X(WORKER_CRASHED, "worker_crashed") \
	X(WORKER_LOST, "worker_lost")       \
	X(NODE_LOST, "node_lost")

enum rp_attempt_cause {
#define X(name, word) RP_ATTEMPT_##name,
	RP_ATTEMPT_CAUSES(X)
#undef X
		RP_ATTEMPT_CAUSE_COUNT
};

/** A history keeps the latest attempt, and the last earlier attempt that has failed. */
#define RP_HISTORY_ATTEMPTS_MAX 2

/** The most bytes that rp_task_history_write() writes for an attempt, and in all. */
#define RP_TASK_ATTEMPT_BYTES_MAX \
	(6 * RP_PB_VARINT_BYTES_MAX + RP_CONSUMER_NAME_BYTES_MAX + RP_TASK_ERROR_BYTES_MAX)
#define RP_TASK_HISTORY_BYTES_MAX \
	(3 * RP_PB_VARINT_BYTES_MAX + RP_HISTORY_ATTEMPTS_MAX * RP_TASK_ATTEMPT_BYTES_MAX)

/** One delivery of a task. Times are milliseconds of the wall clock, or 0 if unknown. */
struct rp_task_attempt {
	uint16_t number;
	enum rp_attempt_cause cause; /**< RP_ATTEMPT_NONE while the attempt runs. */
	uint64_t started_ms, ended_ms;
	struct rp_span worker; /**< Empty if unknown. */
	struct rp_task_error error;
};

/** A decoded history. The spans are borrowed. */
struct rp_task_history {
	uint64_t submitted_ms; /**< 0 if unknown. */
	uint64_t waited_ms;    /**< The time until the first delivery, unless `is_incomplete`. */
	bool is_incomplete; /**< An earlier dispatcher has made deliveries that are missing here. */
	unsigned count;
	struct rp_task_attempt attempts[RP_HISTORY_ATTEMPTS_MAX]; /**< The oldest first. */
};

/** Returns the static word for a cause, such as "worker_crashed". */
const char *rp_attempt_cause_word(enum rp_attempt_cause cause);

/** Encodes a history whose texts are within their limits. Returns the bytes, which are in `out`. */
struct rp_span rp_task_history_write(
	uint8_t out[RP_TASK_HISTORY_BYTES_MAX], const struct rp_task_history *history);

/** Decodes untrusted bytes. Empty or malformed bytes give an incomplete history. */
void rp_task_history_read(struct rp_task_history *out, struct rp_span bytes);

/** Returns the most recent error in a history. The code is empty if no attempt has an error. */
struct rp_task_error rp_task_history_error(const struct rp_task_history *history);
