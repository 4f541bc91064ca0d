/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Constant tables that classify counters: which counters count dropped packets and frames, and
 * which counters count the outcomes of queue messages.
 *
 * The tables contain only names, because the counters belong to higher layers. Code that displays
 * counters uses the tables to recognize losses and their severity. Any thread may read the tables.
 */

#include <stdint.h>

/**
 * NORMAL drops occur on a healthy network, ODD drops deserve investigation, and BAD drops lose
 * accepted data.
 */
enum rp_drop_severity { RP_DROP_NORMAL, RP_DROP_ODD, RP_DROP_BAD };

/** One counter of drops, from drop_reason.def. */
struct rp_drop_reason {
	const char *module, *counter;
	enum rp_drop_severity severity;
};

extern const struct rp_drop_reason rp_drop_reasons[];
extern const unsigned rp_drop_reasons_count;

/** The role of a counter in the balance of messages that message_outcome.def describes. */
enum rp_outcome {
	RP_OUTCOME_IN,
	RP_OUTCOME_DELIVERED,
	RP_OUTCOME_PASSED,
	RP_OUTCOME_REASON,
	RP_OUTCOME_REFUSED,
	RP_OUTCOME_COUNT
};

/** One counter of message outcomes, from message_outcome.def. */
struct rp_message_outcome {
	const char *counter; /**< The name of a counter of lib/queue. */
	enum rp_outcome outcome;
	enum rp_drop_severity severity;
};

extern const struct rp_message_outcome rp_message_outcomes[];
extern const unsigned rp_message_outcomes_count;

/** Returns the static name that users see: "normal", "warning" (ODD) or "error" (BAD). */
const char *rp_drop_severity_name(enum rp_drop_severity severity);
