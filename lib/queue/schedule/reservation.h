/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The space that a queue reserves for the return of unacked messages, and for the outcomes of
 * running tasks.
 *
 * A plain message in the first delivery has no entry. Such a message can come back at any time, and
 * the entry cannot be refused then. The queue's account is therefore charged at the delivery, and a
 * delivery that does not fit waits. The entry later takes the place of the reservation.
 *
 * An ack leaves the reservation to the next delivery. Puts thus cannot take the memory with which a
 * full queue is drained, and a steady flow of messages does not touch the account.
 *
 * A task's result is never refused, so the delivery of a task waits for the space of its outcome.
 * The queue *promises* the task's whole `max_bytes`, and keeps its promises within its own
 * bytes_max and its quota. Most results are far below the default `max_bytes`, so the queue
 * *reserves* at most RESULT_RESERVATION_MAX for a task, from the node's memory or disk and from
 * limits.queue_bytes. Running tasks take at most half of a limit, and may take a queue a quarter
 * beyond the limit. A queue that is full of waiting tasks therefore still runs them.
 *
 * Invariants, which check/schedule.c verifies:
 * - backlog.reserved is at least backlog.assigned.
 * - The state's account includes RESERVATION_BYTES for each of backlog.reserved.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/schedule/backlog.h>

/** The memory of a returned message: the entry, and the run of the revocation or next delivery. */
#define RESERVATION_BYTES (ENTRY_BYTES + RESERVATION_RUN_BYTES)
#define RESERVATION_RUN_BYTES 128
/** Up to this many unused reservations stay until the state's next sweep. */
#define RESERVATION_SPARE_MAX 16u
/** A queue may have this many deliveries open, however full the node is. */
#define DELIVERIES_MIN 16u

/** The most space that a queue reserves for the result of a task. */
#define RESULT_RESERVATION_MAX (256u << 10)

/** Returns the number of reservations that no unacked message needs. */
static inline uint32_t reservation_spare(const struct backlog *b)
{
	return b->reserved - b->assigned;
}

/** Charges or refunds the state's account, so that exactly `count` messages have a reservation. */
void reservation_set(struct state *s, uint32_t count);

/** Refunds an unused reservation, if any exists, because a message gets an entry instead. */
void reservation_use(struct state *s);

/**
 * Returns how many of `count` messages without an entry may be delivered now. If the result is 0,
 * the function has scheduled another step.
 */
uint32_t reservation_admit(struct state *s, uint32_t count);

/**
 * Returns true if a further message may expire. An expired message has an entry until the
 * dead-letter queue takes the message, and nothing has reserved the memory for that entry.
 */
bool reservation_may_expire(const struct state *s);

/** Returns true if an entry may be delivered now, and otherwise schedules another step. */
bool reservation_admit_entry(const struct entry *e);

/** Returns true if the queue has the space for the outcome of the waiting task at `r`. */
bool reservation_fits_task(const struct state *s, const struct log_ref *r);

/** Works as reservation_fits_task(), and schedules another step if the result is false. */
bool reservation_admit_task(struct state *s, const struct log_ref *r);

/** Reserves the outcome of a task that now runs if `sign` is 1, and ends that if `sign` is -1. */
void reservation_count_outcome(struct state *s, const struct open_task *task, int sign);

/** Returns the part of the limit on the queue's bytes that running tasks keep from new messages. */
uint64_t reservation_outcome_bytes(const struct state *s, uint64_t limit_bytes);

/** Returns the disk space that the queue reserves for outcomes. */
uint64_t reservation_disk_bytes(const struct state *s);
