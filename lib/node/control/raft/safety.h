/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Asks whether it is safe to stop this node (durable/placement/safety.h), keeps the node's stop intent in
 * Raft, and implements Admin.SafeToStop. Without data_dir, every stop is safe and nothing is
 * recorded. All functions run on the control thread.
 */

#include <durable/placement/safety.h>
#include <node/control/catalog/catalog.h>
#include <node/control/core/phase.h>
#include <node/control/raft/durable.h>

struct rp_admin;

enum control_verdict {
	/** The stop is safe, and the other nodes count this node as stopped. */
	CONTROL_VERDICT_SAFE,
	CONTROL_VERDICT_UNSAFE,
	/** The first check since control_safety_intend() has not finished. */
	CONTROL_VERDICT_PENDING,
};

/** What control_safety_report() returns. All fields are 0 without data_dir. */
struct control_safety_report {
	/** The latest answer. The check is repeated while the node has an intent. */
	enum control_verdict verdict;
	struct rp_stop_reasons reasons;
	bool has_majority;  /**< The node reached a majority of the voters a moment ago. */
	bool awaits_refill; /**< The node has not had all its copies yet since its start. */
};

struct control_safety;

/**
 * Creates the component, as component.h describes.
 *
 * @param on_refill Called when `awaits_refill` may have changed.
 */
struct control_safety *control_safety_create(struct control_env *env,
	struct control_broker_host *host, const struct control_raft_view *raft,
	struct control_raft *member, struct control_phase *phase, struct control_peers *peers,
	struct control_catalog *catalog, struct control_durable *durable,
	void (*on_refill)(void *ctx), void *ctx);

/**
 * Sets the node's intent, which the component then records in Raft. RP_STOP_EXIT is final.
 *
 * @param is_firm The node stops whatever the answer is. Any other intent is recorded only together
 * with a safe answer.
 */
void control_safety_intend(struct control_safety *safety, enum rp_stop_kind kind, bool is_firm);

/** Starts a check now. Call this function when the member has caught up with Raft. */
void control_safety_update(struct control_safety *safety);

/**
 * Returns the number of messages that durable queues lose with this node. The shards must have
 * stopped.
 */
uint64_t control_safety_messages_lost(struct control_safety *safety);

/** Registers Admin.SafeToStop. Returns 0 or -errno. */
int control_safety_admin_register(struct control_safety *safety, struct rp_admin *admin);

/** Runs the checks. The component follows the durable queues. */
extern const struct control_component control_safety_component;

/** Returns the result of the latest check. */
const struct control_safety_report *control_safety_report(const struct control_safety *safety);
