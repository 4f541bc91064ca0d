/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Charges a message group for the handlers that run on after their jobs have been revoked.
 *
 * Such a *lingering* handler keeps its slot (kept_slots.h). Without a charge, a group that cancels
 * its jobs, or whose timeouts are too short, would get that time in addition to its share.
 *
 * A handler is charged when it has ended, and for a limited time. A worker that hangs or is frozen
 * therefore cannot starve the group whose job it happens to have. A report says only how many
 * handlers are left. The ended one is taken to be the newest if that one was revoked a moment ago,
 * and otherwise the oldest.
 *
 * Invariants:
 * - consumer.lingering has at most LINGERING_MAX elements, the oldest first.
 *
 * A transfer forgets the handlers. Only the shard's thread may call these functions.
 */

#include <stdint.h>

struct consumer;
struct share_account;

/** Further handlers of one worker are not charged. */
#define LINGERING_MAX 256u

struct lingering_handler {
	uint64_t account_key; /**< See share_account.by_list. The account may be gone. */
	uint64_t since_ns;    /**< The time of the revocation. */
};

/** Notes that a worker's job, for which `account` has paid so far, is being revoked. */
void lingering_add(struct consumer *c, const struct share_account *account);

/** Charges for the handlers that have ended. Call this after kept_slots_apply_report(). */
void lingering_settle(struct consumer *c);
