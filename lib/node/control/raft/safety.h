/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Asks whether it is safe to stop this node (durable/safety.h), keeps the node's stop intent in
 * Raft, and implements Admin.SafeToStop. Without data_dir, every stop is safe and nothing is
 * recorded. All functions run on the control thread.
 */

#include <durable/safety.h>
#include <node/control/core/component.h>

struct rp_admin;

enum control_verdict {
	/** The stop is safe, and the other nodes count this node as stopped. */
	CONTROL_VERDICT_SAFE,
	CONTROL_VERDICT_UNSAFE,
	/** The first check since control_safety_intend() has not finished. */
	CONTROL_VERDICT_PENDING,
};

/** What the other components need to know. All fields are 0 without data_dir. */
struct control_safety {
	struct safety_host *host;
	/** The latest answer. The check is repeated while the node has an intent. */
	enum control_verdict verdict;
	struct rp_stop_reasons reasons;
	bool has_majority;  /**< The node reached a majority of the voters a moment ago. */
	bool awaits_refill; /**< The node has not had all its copies yet since its start. */
};

/**
 * Sets the node's intent, which the component then records in Raft. RP_STOP_EXIT is final.
 *
 * @param is_firm The node stops whatever the answer is. Any other intent is recorded only together
 * with a safe answer.
 */
void control_safety_intend(struct rp_control *ctl, enum rp_stop_kind kind, bool is_firm);

/** Starts a check now. Call this function when the member has caught up with Raft. */
void control_safety_update(struct rp_control *ctl);

/**
 * Returns the number of messages that durable queues lose with this node. The shards must have
 * stopped.
 */
uint64_t control_safety_messages_lost(struct rp_control *ctl);

/** Registers Admin.SafeToStop. Returns 0 or -errno. */
int control_safety_admin_register(struct rp_admin *admin);

/** Runs the checks. The component follows the durable queues. */
extern const struct control_component control_safety_component;
