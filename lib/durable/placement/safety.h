/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Answers the question "is it safe to stop this node?" for a drain, SIGTERM, /readyz and
 * `ringpostctl safe-to-stop`. docs/how-to/upgrade.md states the rules for operators.
 *
 * A stop is safe if Raft keeps its majority, and if every durable queue with a complete copy on
 * this node keeps min_copies other complete copies. A node counts as stopped if the node is
 * unreachable, or has recorded a stop intent (intent.h) earlier than this node. The queues are
 * spread over the shards, so a check takes three steps:
 *
 * 1. Zero a struct rp_stop_check, and fill the field `cluster`.
 * 2. Pass each durable queue to rp_stop_check_add(), as rp_durable_add_to_check() does.
 * 3. Call rp_stop_is_safe().
 *
 * The module is sans-I/O. One thread at a time may use a check.
 */

#include <durable/durable.h>
#include <durable/placement/intent.h>

/** The size of an explanation, including the terminator. */
#define RP_STOP_TEXT_BYTES (RP_NAME_BYTES_MAX + 513)

/** This node's view of the cluster. */
struct rp_stop_cluster {
	uint64_t self;
	uint64_t process; /**< Identifies this process; see rp_stop_intent. */
	struct rp_stop_intents intents;
	uint32_t member_count;
	/** The Raft members, including this node, which is reachable. */
	struct rp_stop_member {
		uint64_t node;
		bool is_voter, is_reachable;
		/** The member cannot store entries, and so does not count for the majority. */
		bool is_log_full;
	} members[RP_RAFT_MEMBERS_MAX];
};

/** The state of a member of the copy set, as far as this node knows. */
enum rp_copy_standing {
	RP_COPY_INCOMPLETE,  /**< The copy's data is lost. */
	RP_COPY_UNCONFIRMED, /**< The copy does not respond at present. */
	RP_COPY_COMPLETE,
};

/** Describes why a queue gets no further copy. */
struct rp_stop_shortage {
	/**
	 * The node that lacks the least space, among the nodes without a copy; 0 if nothing is
	 * short.
	 */
	uint64_t node;
	bool is_disk; /**< Otherwise the node lacks memory. */
	uint64_t needed_bytes, free_bytes;
	bool is_quota; /**< A node has the space, but not within the queue's quota. */
};

/** This node's view of a durable queue. */
struct rp_stop_queue {
	struct rp_span name;
	struct rp_queue_storage storage;
	/** The number of nodes that the membership and the zones allow to have a copy. */
	uint32_t node_count;
	bool has_complete_copy; /**< This node's copy is complete. */
	bool is_on_disk;	/**< This node's copy outlasts a stop. */
	uint64_t messages;	/**< The messages in this node's copy. */
	bool is_offline;
	/** This node can hold a copy, and is among the nodes that the dispatcher would fill. */
	bool is_candidate;
	struct rp_stop_shortage shortage;
	uint32_t other_count;
	/** The copy set without this node. */
	struct rp_stop_copy {
		uint64_t node;
		enum rp_copy_standing standing;
	} others[RP_DURABLE_COPIES_MAX];
};

/** A check in progress. */
struct rp_stop_check {
	struct rp_stop_cluster cluster;
	/** The queues whose refill a restarted node must await before the node is ready. */
	uint32_t refills;
	/** The messages that exist only in this node's memory. */
	uint64_t messages_lost;
	/** Private. safety.c describes the findings. */
	struct rp_stop_finding {
		uint32_t count;
		/* The first of those queues. */
		char name[RP_NAME_BYTES_MAX + 1];
		uint32_t remaining, needed;
		struct rp_stop_shortage shortage;
	} blocking, cramped, fragile, immovable;
};

/** The reasons for an answer. Each string is empty if there is nothing to report. */
struct rp_stop_reasons {
	char obstacle[RP_STOP_TEXT_BYTES]; /**< Why the stop is not safe, and the remedy. */
	/** Names a cluster or a queue that cannot survive any stop. */
	char warning[RP_STOP_TEXT_BYTES];
	/**
	 * The only obstacle is that some queues fit on no further node. Waiting would not help, so
	 * a drain starts to move the other queues, but does not finish.
	 */
	bool is_only_space;
	/**
	 * The warning names a queue whose only copy fits on no other node, and so cannot
	 * be drained.
	 */
	bool has_immovable_queue;
	uint64_t messages_lost; /**< The messages in memory that even a safe stop would lose. */
};

/** Adds a queue to a check. `queue` is borrowed for the call. */
void rp_stop_check_add(struct rp_stop_check *check, const struct rp_stop_queue *queue);

/**
 * Decides whether it is safe to stop this node. A cluster or a queue that could never survive a
 * stop causes only a warning, unless the stop would lose messages that another node could have.
 *
 * @param check Has all durable queues of the node.
 * @param reasons Receives the explanation.
 */
bool rp_stop_is_safe(const struct rp_stop_check *check, struct rp_stop_reasons *reasons);

/** Returns true if a majority of the voters is reachable now, regardless of stop intents. */
bool rp_stop_has_majority(const struct rp_stop_cluster *cluster);
