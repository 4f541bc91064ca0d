/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What a node knows about the safety of its own stop. stop_guard.h keeps the report current. */

#include <durable/placement/safety.h>

enum rp_stop_verdict {
	/** The stop is safe, and the other nodes count this node as stopped. */
	RP_VERDICT_SAFE,
	RP_VERDICT_UNSAFE,
	/** The first check since rp_stop_guard_intend() has not finished. */
	RP_VERDICT_PENDING,
};

/** A zeroed report describes a node without Raft, for which every stop is safe. */
struct rp_stop_report {
	/** The latest answer. The check is repeated while the node has an intent. */
	enum rp_stop_verdict verdict;
	struct rp_stop_reasons reasons;
	bool has_majority;  /**< The node reached a majority of the voters a moment ago. */
	bool awaits_refill; /**< The node has not had all its copies yet since its start. */
};

/** Returns true if a node that is about to exit should use its grace period to await safety. */
static inline bool rp_stop_should_wait(const struct rp_stop_report *report)
{
	/* Without a majority, the node can neither record its intent nor see a copy set change. */
	return report->verdict != RP_VERDICT_SAFE && report->has_majority;
}
