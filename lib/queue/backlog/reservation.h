/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The space that a queue reserves for the return of unacked messages.
 *
 * A plain message in the first delivery has no entry. Such a message can come back at any time, and
 * the entry cannot be refused then. The queue's account is therefore charged at the delivery, and a
 * delivery that does not fit waits. The entry later takes the place of the reservation.
 *
 * An ack leaves the reservation to the next delivery. Puts thus cannot take the memory with which a
 * full queue is drained, and a steady flow of messages does not touch the account.
 *
 * Invariants, which test/check/queue/backlog.c verifies:
 * - backlog.reserved is at least backlog.assigned.
 * - The state's account includes RESERVATION_BYTES for each of backlog.reserved.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/backlog/backlog.h>

/** The memory of a returned message: the entry, and the run of the revocation or next delivery. */
#define RESERVATION_BYTES (ENTRY_BYTES + RESERVATION_RUN_BYTES)
#define RESERVATION_RUN_BYTES 128
/** Up to this many unused reservations stay until the state's next sweep. */
#define RESERVATION_SPARE_MAX 16u
/** A queue may have this many deliveries open, however full the node is. */
#define DELIVERIES_MIN 16u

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
