/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A run of sim_cluster: its clients and action they saw (sim_cluster.c), action befalls its nodes
 * (sim_trouble.c), and in action order messages came (sim_order.c).
 */

#include <inttypes.h>

#include "sim.h"

#define QUEUES 12
#define CONSUMERS_MAX (QUEUES * 3)
/* Queues below have one consumer, the others three. */
#define SINGLE_QUEUES 4
#define MESSAGES_MAX 4096
/* Puts on one queue, within 6 ms, amid which each fault begins. */
#define BURST_MESSAGES 300
#define BURST_STEP_NS (20 * RP_NS_PER_US)
#define FAULTS_MAX 64
#define FAULT_PERIOD_NS (40 * RP_NS_PER_S)

/* Timers and tokens: action they are for in the upper half, which one in the lower. */
enum action {
	ACTION_PUT = 1,
	ACTION_BURST, /* a put of one, on that queue */
	ACTION_ACK,
	ACTION_OPEN,
	ACTION_FAULT_BEGIN,
	ACTION_FAULT_END,
	ACTION_CHECK_MEMBERSHIP, /* who sees whom */
};

/* Who dispatched a queue, in the eyes of a producer's node. */
struct owner {
	uint64_t dispatcher;
	uint32_t epoch;
};

struct message {
	unsigned delivered_at; /* the node of its last delivery */
	unsigned queue, node;
	bool put, accepted, answered, acked, excused;
	bool maybe_acked; /* it was asked for, and nobody knows action came of it */
	uint64_t put_ns;
	unsigned incarnation; /* of its node */
	struct owner owner_at_put, owner_at_response;
	bool connected; /* all nodes saw each other from before its put until its answer */
	unsigned deliveries;
	/* The last one. */
	unsigned consumer;
	uint32_t generation;
	uint64_t idx;
	bool released; /* that consumer cannot act on it any more */
	/* The first one. */
	unsigned first_consumer;
	uint32_t first_generation, first_attempt;
};

struct consumer {
	unsigned queue, node;
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t handle;	/* 0: closed */
	uint32_t generation;	/* of action it holds: goes on where it resumes */
	int64_t revision;	/* of the last event */
	bool resumes;		/* at another node, behind its last event */
	bool returns;		/* likewise, where it was */
	uint64_t evicted_ns;	/* when it was sent away by a node that drained; 0: never */
	bool evicted_while_cut; /* a way from that node was cut then, known to anybody or not */
};

/* The first delivery of `run_schedule` came before that of `earlier`, of the same producer's node.
 */
struct swapped {
	unsigned earlier, run_schedule, consumer;
};

struct fault {
	unsigned kind, a, b;
};

struct run {
	struct sim *sim;
	struct rp_rand rand;
	unsigned nodes, shards, links, count, done;
	bool chained; /* two of three faults begin just behind the begin or end of the one before */
	bool faults_ended; /* no more faults, no more puts */
	struct message messages[MESSAGES_MAX];
	struct consumer consumers[CONSUMERS_MAX];
	uint64_t handles;
	struct fault faults[FAULTS_MAX];
	unsigned fault_count;
	unsigned incarnations[SIM_NODES_MAX];
	unsigned cut[SIM_NODES_MAX]; /* a bit for each node that it cannot reach at all */
	bool isolated[SIM_NODES_MAX][SIM_NODES_MAX]; /* by a rule */
	uint64_t
		connected_since_ns; /* since when all nodes see each other; RP_NEVER: they do not */
	struct swapped swapped[MESSAGES_MAX];
	unsigned swapped_count;
	bool verbose;
	unsigned trace; /* a message that is told of */
	char fault[512];
};

__attribute__((format(printf, 2, 3))) void fail(struct run *r, const char *format, ...);
__attribute__((format(printf, 2, 3))) void run_log(struct run *r, const char *format, ...);
uint64_t token_of(enum action action, unsigned i);
void run_schedule(struct run *r, uint64_t ns, enum action action, unsigned i);
/** What the consumer has and did not acknowledge is none of its business any more. */
void consumer_release(struct run *r, unsigned k);

/* sim_trouble.c */
/** The kinds of `kinds` that there are. */
unsigned faults_valid_kinds(unsigned kinds);
void faults_schedule(struct run *r, unsigned kinds);
void faults_set(struct run *r, unsigned i, bool on);
/** Whatever overlapped, all is mended. */
void faults_clear(struct run *r);

/* sim_order.c */
void order_put(struct run *r, unsigned i);
void order_put_completed(struct run *r, unsigned i);
void order_check_membership(struct run *r);
/** The first delivery of a message, before it counts as one. */
void order_delivered(struct run *r, unsigned i, unsigned k, uint32_t attempt);
void order_check(struct run *r);
