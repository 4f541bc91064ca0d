/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Decides whether this node may drain or stop, and keeps the node's stop intent in Raft.
 * durable/placement/safety.h has the rules.
 *
 * A *survey* gathers the facts for one answer: the peers that respond, the members and intents in
 * Raft, and the queues of each shard. The guard works in *rounds*. A round makes a survey, and then
 * swaps the list of intents if the node's intent has to change. The swap fails if another node has
 * changed the list since the survey began.
 *
 * Invariant: in a cluster of several members, only a round that finds this process's intent in the
 * list approves a stop. Of two nodes that ask at once, the later one thus counts the earlier one as
 * stopped.
 *
 * The module is sans-I/O. The control thread calls all functions, and never from a callback of
 * the Raft member.
 */

#include <node/raft_adapter/raft_adapter.h>
#include <node/raft_adapter/stop_report.h>

/** How far the node has come in its shutdown. */
enum rp_stop_progress {
	RP_STOP_STILL_SERVING,
	RP_STOP_DECIDED,      /**< The node no longer waits for a verdict. */
	RP_STOP_DISCONNECTED, /**< The node has closed the connections to its peers. */
};

/** A survey in progress. Only the guard uses the fields. */
struct rp_stop_survey {
	struct rp_raft_adapter_query query;
	struct rp_stop_guard *guard;
};

/** The services of the owner. No callback may call the guard. */
struct rp_stop_guard_ops {
	/** Returns true if this node is connected to another node. */
	bool (*is_connected)(void *ctx, uint64_t node);
	/** Returns true if a node has announced that its disk takes no Raft entries. */
	bool (*is_log_full)(void *ctx, uint64_t node);
	enum rp_stop_progress (*progress)(void *ctx);
	/**
	 * Makes a call to each connected peer. When each peer has answered or has been
	 * disconnected, or after a timeout, the owner calls rp_stop_guard_on_pinged() with
	 * `survey`.
	 */
	void (*ping_peers)(void *ctx, struct rp_stop_survey *survey);
	/** Asks for a call of rp_stop_guard_run() soon. */
	void (*wake)(void *ctx);
	/** Reports that rp_stop_report.awaits_refill may have changed. May be NULL. */
	void (*on_refill)(void *ctx);
};

/** The arguments of rp_stop_guard_init(). The pointers must outlive the guard's use. */
struct rp_stop_guard_config {
	struct rp_raft_adapter *raft_adapter; /**< Open. Supplies the Raft member and the shards. */
	uint64_t process; /**< A random number that differs at each start of the node. */
	const struct rp_stop_guard_ops *ops;
	void *ctx;
};

enum rp_stop_round_state {
	RP_STOP_ROUND_IDLE,
	RP_STOP_ROUND_RUNNING,
	/** Something has changed since the round began, so another round follows. */
	RP_STOP_ROUND_OUTDATED,
};

/** The owner may read the first two fields. */
struct rp_stop_guard {
	struct rp_stop_report report;
	/** The latest view of the cluster, which stays unchanged from RP_STOP_DISCONNECTED on. */
	struct rp_stop_cluster cluster;

	struct rp_stop_guard_config config;
	enum rp_stop_kind kind; /**< What the node intends. */
	bool is_firm;
	enum rp_stop_round_state state;
	struct rp_stop_survey round;
	uint64_t poll_ns; /**< The time of the next poll; RP_NEVER before the first. */
	bool was_ready;	  /**< The member had caught up at the last run. */
	bool has_logged_refills;
	uint64_t leave_by_ns; /**< The timeout of rp_stop_guard_leave(); 0 before its first call. */
};

/** An operator's question whether a stop would be safe now. The question records no intent. */
struct rp_stop_question {
	/** Receives the answer. The stop is safe if `reasons` has no obstacle. */
	void (*done)(struct rp_stop_question *question, const struct rp_stop_reasons *reasons);

	/* The guard maintains the fields below. */
	struct rp_stop_survey survey;
	bool is_view_stale;
};

/** Prepares a guard, which needs no cleanup. `config` is copied. */
void rp_stop_guard_init(struct rp_stop_guard *guard, const struct rp_stop_guard_config *config);

/**
 * Starts a round that is due. Also call this function when the member has caught up.
 *
 * @return The monotonic time at which to call again, or RP_NEVER.
 */
uint64_t rp_stop_guard_run(struct rp_stop_guard *guard, uint64_t now_ns);

/**
 * Sets the node's intent, which the guard then records in Raft. RP_STOP_EXIT is final.
 *
 * @param is_firm The node stops regardless of the answer. Any other intent is recorded only
 *   together with a safe answer, or with an answer that has rp_stop_reasons.is_only_space.
 */
void rp_stop_guard_intend(
	struct rp_stop_guard *guard, enum rp_stop_kind kind, bool is_firm, uint64_t now_ns);

/**
 * Takes the last step of a stop, after the transfers and before the node closes its connections.
 * The node stores its stop positions (stop_positions.h), and stays for a moment if other stopping
 * nodes need its vote for theirs. Repeat the call every few milliseconds until it succeeds.
 *
 * @return True if the node may exit, which is at once without a majority, and within 5 s.
 */
bool rp_stop_guard_leave(struct rp_stop_guard *guard, uint64_t now_ns);

/** Starts to answer a question, which is borrowed until its `done` runs. */
void rp_stop_guard_ask(struct rp_stop_guard *guard, struct rp_stop_question *question);

/**
 * Completes rp_stop_guard_ops.ping_peers().
 *
 * @param survey The struct rp_stop_survey.
 * @param silent_node 0, or a peer that is still connected but has not answered.
 */
void rp_stop_guard_on_pinged(void *survey, uint64_t silent_node);
