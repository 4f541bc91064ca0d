/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of one run of sim_cluster, which these files share:
 *
 *   sim_cluster.c     the clients, the main checks and the command line
 *   cluster_faults.c  fault injection
 *   cluster_order.c   the check of message order
 *   cluster_run.c     logging, timers and other helpers
 *
 * Messages and consumers are identified by their index in struct run.
 */

#include <inttypes.h>

#include "sim.h"

#define QUEUES 12
#define CONSUMERS_MAX (QUEUES * 3)
/* The first SINGLE_QUEUES queues have one consumer each, and the other queues have three. */
#define SINGLE_QUEUES 4
#define MESSAGES_MAX 4096
/* Each fault begins in the middle of a 6 ms burst of puts on one queue. */
#define BURST_MESSAGES 300
#define BURST_STEP_NS (20 * RP_NS_PER_US)
#define FAULTS_MAX 64
/** The period in which faults begin. */
#define FAULT_PERIOD_NS (40 * RP_NS_PER_S)

/*
 * The purpose of a timer or request. A token has the action in its upper half and an index below.
 */
enum action {
	ACTION_PUT = 1,
	ACTION_BURST, /* A put of a burst. The index is the queue. */
	ACTION_ACK,
	ACTION_OPEN,
	ACTION_FAULT_BEGIN,
	ACTION_FAULT_END,
	ACTION_CHECK_MEMBERSHIP, /* Checks whether all nodes are connected. */
};

/* A queue's dispatcher and epoch, as the producer's node knew them at some moment. */
struct owner {
	uint64_t dispatcher;
	uint32_t epoch;
};

/**
 * The history of a message. `accepted` means that its put succeeded, and `excused` means that a
 * crash may have destroyed the message.
 */
struct message {
	unsigned delivered_at; /* The node of the last delivery. */
	unsigned queue, node;
	bool put, accepted, answered, acked, excused;
	bool maybe_acked; /* An ack was sent, and may have succeeded. */
	uint64_t put_ns;
	unsigned incarnation; /* The incarnation of the producer's node. */
	struct owner owner_at_put, owner_at_response;
	bool connected; /* All nodes were connected from before the put until its response. */
	unsigned deliveries;
	/* The last delivery. */
	unsigned consumer;
	uint32_t generation;
	uint64_t idx;
	bool released; /* The consumer can no longer ack the message. */
	/* The first delivery. */
	unsigned first_consumer;
	uint32_t first_generation, first_attempt;
};

/** A client that consumes from one queue. */
struct consumer {
	unsigned queue, node;
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t handle;	/* 0 while the consumer is disconnected. */
	uint32_t generation;	/* Grows with each watch that does not resume. */
	int64_t revision;	/* The revision of the last delivery. */
	bool resumes;		/* The consumer is about to resume at another node. */
	bool returns;		/* The consumer is about to resume at the same node. */
	uint64_t evicted_ns;	/* When a draining node evicted the consumer, or 0. */
	bool evicted_while_cut; /* A path from the evicting node was cut at that time. */
};

/* Two messages from the same node that a consumer received in the wrong order. */
struct swapped {
	unsigned earlier, run_schedule, consumer;
};

/** A fault and its targets: two nodes, or a queue and one of its consumers. */
struct fault {
	unsigned kind, a, b;
};

struct run {
	struct sim *sim;
	struct rp_rand rand;
	unsigned nodes, shards, links, count, done;
	/* Two of three faults begin shortly after the previous fault began or ended. */
	bool chained;
	bool faults_ended; /* The run makes no more faults and no more random puts. */
	struct message messages[MESSAGES_MAX];
	struct consumer consumers[CONSUMERS_MAX];
	uint64_t handles;
	struct fault faults[FAULTS_MAX];
	unsigned fault_count;
	unsigned incarnations[SIM_NODES_MAX];
	/* For each node, a bit mask of the nodes that it cannot reach. */
	unsigned cut[SIM_NODES_MAX];
	bool isolated[SIM_NODES_MAX][SIM_NODES_MAX]; /* Pairs that zone rules separate. */
	uint64_t
		connected_since_ns; /* The time since which all nodes are connected, or RP_NEVER. */
	struct swapped swapped[MESSAGES_MAX];
	unsigned swapped_count;
	bool verbose;
	unsigned trace; /* The message whose steps are logged. */
	char fault[512];
};

/** Marks the run as failed, with a printf-style reason. Only the first reason is kept. */
__attribute__((format(printf, 2, 3))) void fail(struct run *r, const char *format, ...);

/** Prints a line with the simulated time, if the run is verbose. */
__attribute__((format(printf, 2, 3))) void run_log(struct run *r, const char *format, ...);

/** Combines an action and an index into a token for a timer or a request. */
uint64_t token_of(enum action action, unsigned i);

/** Schedules an action with index `i`, to run `ns` nanoseconds from now. */
void run_schedule(struct run *r, uint64_t ns, enum action action, unsigned i);

/**
 * Records that consumer `k` has disconnected for good, so that its unacked messages may be
 * redelivered.
 */
void consumer_release(struct run *r, unsigned k);

/** Returns the bit mask `kinds` without the bits that name no kind of fault. */
unsigned faults_valid_kinds(unsigned kinds);

/** Draws two to nine random faults of the given kinds, and schedules their beginnings and ends. */
void faults_schedule(struct run *r, unsigned kinds);

/** Begins or ends the fault with index `i`. */
void faults_set(struct run *r, unsigned i, bool on);

/** Restores all nodes, paths and options, regardless of how the faults overlapped. */
void faults_clear(struct run *r);

/* Records the dispatcher and the node's incarnation at the time that message `i` is put. */
void order_put(struct run *r, unsigned i);

/** Records the dispatcher and the cluster's connectivity when the put of message `i` completes. */
void order_put_completed(struct run *r, unsigned i);

/** Updates run.connected_since_ns, and schedules itself again. */
void order_check_membership(struct run *r);

/**
 * Records the first delivery of message `i` to consumer `k`, and notes a possible reordering. Call
 * this function before counting the delivery.
 */
void order_delivered(struct run *r, unsigned i, unsigned k, uint32_t attempt);

/**
 * Fails the run if a noted reordering violates the guarantee. Call this function at the end of the
 * run.
 */
void order_check(struct run *r);
