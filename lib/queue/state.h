/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of a queue at the dispatcher. A transfer moves all of this state together.
 *
 * Each part belongs to the module that defines the part's struct. Other modules may read a part,
 * but only the owning module changes the part.
 *
 * Terms that the whole engine uses, in which `s` is a state, `q` a queue and `qs` the shard:
 * - step: a visit of a queue by the shard. To *wake* a queue is to ask for a step.
 * - work budget: the work that a shard may do in a loop iteration; see work_spend(). A long
 *   operation stops when the budget is used up, and continues in a later step.
 * - log, segment: the queue's messages in the order of their ids, and a single allocation of such
 *   messages.
 * - live, settled: a message is live until the message has an outcome, and is then settled.
 * - task, outcome: a message that leaves an item in the log when the message ends, and that item;
 *   see task.h. The engine also calls the reason for which any message leaves its outcome.
 * - summary: a message without the value and the headers.
 * - mark: what a durable queue stores about the deliveries of a message; see log/mark.h.
 * - journal: the interface to lib/durable. Only the state of a durable queue has a journal.
 * - pager: keeps the bodies of a log's messages in files. Only a queue on disk has a pager.
 * - account, tenant: the payer of an allocation, and the owner of a set of accounts that add up;
 *   see base/memory.h.
 */

#include <model/inbox.h>
#include <queue/backlog/backlog.h>
#include <queue/consumer/consumer.h>
#include <queue/consumer/reply.h>
#include <queue/log/dedup.h>
#include <queue/order/message_group.h>
#include <queue/order/run_time.h>
#include <queue/ready/group.h>
#include <queue/ready/pool.h>
#include <queue/ready/ready.h>
#include <queue/schedule/shed.h>

/** How long written chunks stay resendable, and how long an ended job's chunks are refused. */
#define JOB_MEMORY_NS (60 * RP_NS_PER_S)

enum phase {
	PHASE_SERVING,
	PHASE_QUIESCING, /**< The state is served, but no call starts, because a grant is near. */
	PHASE_FROZEN,	 /**< The state is being received, or has been granted. Nothing changes. */
	PHASE_MERGING,	 /**< The state has lost a split brain, and its messages are leaving. */
};

struct state {
	struct rp_queues *qs;
	struct queue *queue;
	struct memory *memory, *client_memory; /**< The accounts in the queue's roles. */
	const struct rp_queue_policy *policy;  /**< Never NULL. */
	struct journal *journal;	       /**< NULL for a memory queue. */
	enum phase phase;
	bool is_being_sent; /**< The delivery state is on its way, so nothing may expire.
			     */
	/** The queue is durable, or its policy asks for that, so lib/durable admits new messages.
	 */
	bool asks_journal;
	uint8_t special_flags; /**< A publish with one of these flags takes the slow path. */
	uint32_t traced;       /**< The number of messages that trace.c follows. */
	uint64_t last_id;      /**< At a follower, the id of the last message received. */
	struct rp_list sessions;
	struct reply_streams replies;
	struct backlog backlog;
	struct consumers consumers;
	struct pools pools;
	struct pass *pass; /**< The pass of match.c that is in progress, or NULL. */
	struct ready ready;
	struct trials trials;
	struct rp_list groups;
	struct message_groups *message_groups; /**< NULL while there is no named group. */
	struct affinity *affinity;	       /**< NULL while affinity.c knows no key. */
	struct affinity_index *affinity_index; /**< NULL until affinity_wait_ms has applied. */
	struct overtaken *overtaken;	       /**< NULL while no line has an overtaken job. */
	struct shares *shares;		       /**< NULL while no job has met a named group. */
	uint64_t rate_ns; /**< rate_limit forbids a delivery before this time. See rate.h. */
	struct shedding shedding;
	struct group_depths *group_depths; /**< NULL until a group's limit has applied. */
	struct task_table *tasks;	   /**< NULL until the queue has had a task. */
	struct dedup dedup;
	struct rp_list calls; /**< The open calls to other queues. */
	uint32_t call_count;
	uint32_t dead_letter_bytes; /**< The size of the dead letters among the calls. */
	struct clearing *clearing;
	struct command_progress *progress; /**< NULL unless a command has been interrupted. */
	uint64_t pin_node; /**< A node that has asked for the queue to be pinned there, or 0. */
	uint64_t sweep_ns; /**< The next time to compact the log and expire sessions and keys. */
	/** The search for a node that has the memory for the queue; see transfer/target.h. */
	struct search {
		uint8_t refused[RP_PEERS_MAX / 8]; /**< A bit for each index of rp_queues.peers. */
		uint64_t refused_ns;		   /**< The time of the last refusal. */
		/** The refusing peer with the most space: in this round, and in the last failed
		 * one. */
		struct search_result {
			uint64_t node, free_bytes;
		} best, failure;
		bool is_for_drain;
		bool is_last_resort; /**< This is the second round. */
	} search;
};

/** Adds `n` to a counter of the state's queue. */
#define STATE_COUNT(s, name, n) COUNT((s)->qs, (s)->queue, name, n)

/** Returns true if the state executes commands and delivers messages. */
static inline bool state_is_served(const struct state *s)
{
	return s->phase <= PHASE_QUIESCING;
}

/** Returns true if the messages or reply streams of a departed consumer await handling. */
static inline bool state_has_leavers(const struct state *s)
{
	return !rp_list_empty(&s->consumers.leaving) || s->replies.departures ||
	       !rp_list_empty(&s->replies.returned);
}

/** Returns a hash of a message key or a uuid that clients cannot predict. */
static inline uint64_t state_hash(const struct state *s, struct rp_span key)
{
	return rp_hash(&s->qs->config.hash_key, key.data, key.length);
}
