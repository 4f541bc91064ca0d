/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of one run of sim_cluster, which these files share:
 *
 *   sim_cluster.c      the phases of a run, the final checks and the command line
 *   cluster_clients.c  the clients, and the checks of each event that a client sees
 *   cluster_faults.c   fault injection
 *   cluster_run.c      logging, timers and other helpers
 *
 * Messages, deliveries and consumers are identified by their index in struct run.
 */

#include <inttypes.h>

#include "sim.h"

#define QUEUES 12
/* The first SINGLE_QUEUES queues and the reply queue have one consumer, and the others three. */
#define SINGLE_QUEUES 4
#define JOB_QUEUE (QUEUES - 2)
#define REPLY_QUEUE (QUEUES - 1)
#define CONSUMERS_MAX (QUEUES * 3)
#define MESSAGES_MAX 4096
#define TASKS_MAX (4 * MESSAGES_MAX)
#define FAULTS_MAX 64
/** The period in which faults begin. */
#define FAULT_PERIOD_NS (40 * RP_NS_PER_S)
#define JOB_TTL_MS 40000

/** The purpose of a timer or request. A token has the action above an index of 32 bits. */
enum action {
	ACTION_PRODUCE = 1, /* Puts a message on a random queue, and schedules itself. */
	ACTION_PUT,	    /* As a timer, puts on a queue. As a request, the put of a message. */
	ACTION_WORK,	    /* The next step of a task. */
	ACTION_OPEN,
	ACTION_FAULT_BEGIN,
	ACTION_FAULT_END,
	ACTION_RESTART,
	ACTION_WATCH_CLUSTER,
};

/** The history of a plain message or a job. */
struct message {
	unsigned queue, node;
	uint32_t length;
	uint64_t put_ns;
	enum { PUT_PENDING, PUT_CONFIRMED, PUT_REFUSED, PUT_UNKNOWN } put;
	bool acked;
	/* A crash has destroyed a copy, or an ack has had an unknown outcome. */
	bool may_be_gone;
	bool released; /* The last consumer has given the message up, or has disappeared. */
	unsigned consumer;
	uint32_t attempt; /* The delivery count of the last delivery, or 0. */
	unsigned outputs_confirmed, outputs_seen, terminals;
};

/** A delivery that a client is working on. */
struct task {
	unsigned consumer, message;
	uint32_t generation;
	uint64_t id;
	unsigned outputs;
	int node;      /* The node at which a request is pending, or -1. */
	bool repeated; /* An earlier request may have succeeded. */
	bool giving_up, done;
};

/** A client that consumes from one queue. The client resumes whenever its watch ends. */
struct consumer {
	unsigned queue, node;
	uint8_t uuid[RP_UUID_BYTES];
	uint64_t handle;     /* 0 while the client is disconnected. */
	uint32_t generation; /* Increases when the client crashes and forgets its tasks. */
	int64_t revision;    /* The revision to resume from, or 0 to start afresh. */
	uint64_t closed_ns;  /* When the client closed its connection, or 0 once it has resumed. */
	int last_first[SIM_NODES_MAX]; /* The latest first delivery from each producer's node. */
};

/** A fault and its targets: two nodes, or a queue and one of its consumers. */
struct fault {
	unsigned kind, a, b;
	uint64_t lasts_ns;
};

struct run {
	struct sim *sim;
	struct rp_rand rand;
	unsigned nodes;
	/* Two of three faults begin shortly after the previous fault began or ended. */
	bool chained;
	bool faults_ended; /* The run makes no more faults and no more random puts. */
	struct message messages[MESSAGES_MAX];
	struct task tasks[TASKS_MAX];
	unsigned message_count, task_count;
	struct consumer consumers[CONSUMERS_MAX];
	uint64_t handles;
	struct fault faults[FAULTS_MAX];
	unsigned failures; /* The faults in progress that the guarantees count as failures. */
	/* When the cluster had recovered from its last failure. The time may lie in the future. */
	uint64_t calm_since_ns;
	/* A node has been removed or has started alone, so the nodes form separate clusters. */
	bool divided;
	unsigned strict_count; /* The messages to which all guarantees applied. */
	bool verbose;
	unsigned trace; /* The message whose steps are logged. */
	char fault[512];
};

/* ---- cluster_run.c ---- */

/** Marks the run as failed, with a printf-style reason. Only the first reason is kept. */
__attribute__((format(printf, 2, 3))) void fail(struct run *r, const char *format, ...);

/** Prints a line with the simulated time, if the run is verbose. */
__attribute__((format(printf, 2, 3))) void run_log(struct run *r, const char *format, ...);

/** Combines an action and an index into a token for a timer or a request. */
uint64_t token_of(enum action action, unsigned i);

/** Schedules an action with index `i`, to run `ns` nanoseconds from now. */
void run_schedule(struct run *r, uint64_t ns, enum action action, unsigned i);

/** Returns a random number below `n`. */
uint64_t run_random(struct run *r, uint64_t n);

/** Returns true if no failure, and no recovery from a failure, has happened since `since_ns`. */
bool run_is_calm_since(const struct run *r, uint64_t since_ns);

/** Writes the name of a queue to `out`. */
void run_queue_name(unsigned queue, char out[16]);

/* ---- cluster_clients.c ---- */

/** Returns the hooks of the clients. The caller adds `timer` and `stopped`. */
struct sim_hooks clients_hooks(struct run *r);

/** Creates the consumers and connects each to a random node. */
void clients_start(struct run *r);

/** Puts a message or a job through a node. Returns false if the put could not start. */
bool clients_put(struct run *r, unsigned queue, unsigned node);

/** Returns `preferred` if that node serves clients, otherwise another such node, or -1. */
int clients_pick_node(struct run *r, unsigned preferred);

/** Connects consumer `k` unless it is connected, and keeps trying after a refusal. */
void clients_open(struct run *r, unsigned k);

/** Makes the next request of task `i`. */
void clients_work(struct run *r, unsigned i);

/** Closes the watch of consumer `k`, which soon reconnects. After a `crash`, it starts afresh. */
void clients_disconnect(struct run *r, unsigned k, bool crash);

/** Breaks the connections of all clients to a node that has exited or does not respond. */
void clients_leave_node(struct run *r, unsigned node);

/* ---- cluster_faults.c ---- */

/** Returns the bit mask `kinds` without unknown bits, and without failures unless `failures`. */
unsigned faults_valid_kinds(unsigned kinds, bool failures);

/** Draws two to nine random faults of the given kinds, and schedules their beginnings and ends. */
void faults_schedule(struct run *r, unsigned kinds);

/** Begins or ends the fault with index `i`. */
void faults_set(struct run *r, unsigned i, bool on);

/** Ends the process of a node that has stopped, and schedules its restart. `ctx` is the run. */
void faults_on_stopped(void *ctx, unsigned node);

/** Ends the process of a running node at once. */
void faults_kill(struct run *r, unsigned node);

/** Updates run.calm_since_ns, and schedules itself again. */
void faults_watch_cluster(struct run *r);

/** The simulator's hook for a node that has become ready. */
void faults_on_ready(void *ctx, unsigned node, bool alone);

/** Restores all nodes, paths and options, regardless of how the faults overlapped. */
void faults_clear(struct run *r);
