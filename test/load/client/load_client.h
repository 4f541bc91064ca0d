/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A load generator that puts and consumes messages on two or three nodes through the etcd API, and
 * verifies every delivery. load.py runs the program.
 *
 * Each queue has a producer on every node, and one or two consumers. The placement of the consumers
 * varies with the queue's number, so that messages cross the links in both directions as forwards
 * and as deliveries. A producer has at most one put outstanding, which fixes the order of its
 * messages. Consumers check each message's SHA-256, the order per producer, and the absence of
 * duplicates. They delay their acks to keep `in_flight` messages outstanding.
 *
 * The program has a single thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/list.h>
#include <base/util/rand.h>
#include <api/grpc/client.h>
#include <base/loop/loop.h>

#define NODES 3 /* The maximum. */
#define PUT_CHANNELS 2
#define FIRST_CHANNEL_OF_WATCHES PUT_CHANNELS
#define WATCH_CHANNELS 2
#define ACK_CHANNEL (PUT_CHANNELS + WATCH_CHANNELS)
#define CHANNELS (ACK_CHANNEL + 1)
#define SHA_BYTES 32

struct options {
	const char *endpoint[NODES];
	unsigned nodes;
	const char *prefix; /* The prefix of the queue names. */
	uint32_t messages, queues, large, large_bytes, small_bytes;
	/* The target of unacked messages, and the puts per second (0 is unlimited). */
	uint32_t in_flight, rate;
	uint64_t hold_ns; /* The longest delay of an ack. */
	uint64_t seed;
	uint64_t drain_ns; /* The time allowed for the last messages. */
	int victim;	   /* The node that may stop and restart, or -1. */
	bool roam;	   /* Nodes drain in turn, and consumers fail over without loss. */
};

enum message_state {
	MESSAGE_NEW,
	MESSAGE_SENT,
	MESSAGE_PUT,	 /* The put succeeded. */
	MESSAGE_UNKNOWN, /* The put failed while a node was stopping, so the outcome is unknown. */
};

struct message {
	uint8_t sha[SHA_BYTES];
	uint32_t size;
	uint8_t state;
	uint8_t received, acked;
	uint8_t received_by_victim;
};

struct channel {
	struct load *load;
	struct rp_grpc_channel *grpc;
	struct rp_loop_timer redial;
	unsigned node, index;
	bool ready;
};

/** The producer of a queue at a node. */
struct slot {
	struct load *load;
	struct queue *queue;
	unsigned node;
	/* The used and allocated entries of messages[], and the index of the next put. */
	uint32_t count, room, next;
	struct message *messages;
	uint32_t open; /* Messages that were put and are still expected. */
	bool busy;
	uint64_t sent_ns;
	struct rp_list waiting; /* Linked into load->waiting while the producer may put. */
	struct rp_loop_timer again;
};

struct consumer {
	struct load *load;
	struct queue *queue;
	struct consumer *second; /* Opened after the queue has a dispatcher. */
	unsigned node;
	char uuid[37];
	struct rp_grpc_client_call *call;
	struct rp_loop_timer reopen, look;
	bool open;
	bool known;	     /* The next node knows the dispatcher. */
	int64_t revision;    /* The last event's revision, for resuming with --roam. */
	int64_t last[NODES]; /* The last message number per producer, or -1. */
	/* Per producer: only lower message numbers can have been sent to a watch that has ended. */
	uint32_t missed_below[NODES];
};

struct queue {
	unsigned number, kind;
	unsigned first; /* The node of the first consumer, which is the dispatcher. */
	char name[64];
	struct slot slots[NODES];
	struct consumer consumers[2];
	unsigned consumer_count;
};

/** A received message that awaits its ack. */
struct receipt {
	struct rp_list node;
	struct load *load;
	struct consumer *consumer;
	/* The producer. `number` is an index, because messages[] is reallocated. */
	struct slot *slot;
	uint32_t number;
	uint64_t received_ns;
	bool retried;
	unsigned tries;
	struct rp_loop_timer again;
	char key[];
};

struct tally {
	uint64_t started, put, unknown, put_retries, received, crossed, acked, ack_retries, again;
	uint64_t roamed; /* Consumers that failed over. */
	uint64_t put_at[NODES], received_at[NODES], crossed_to[NODES];
	uint64_t ack_nothing; /* Acks that deleted nothing. */
	uint64_t put_ns_max, put_ns_sum;
};

struct load {
	struct options o;
	struct rp_loop *loop;
	struct rp_rand rand;
	struct channel channels[NODES][CHANNELS];
	struct queue *queues;
	struct rp_list waiting;	 /* Producers that may put. */
	struct rp_list receipts; /* oldest first */
	struct tally tally;
	uint32_t acks_open, consumers_open, consumer_count, queues_known;
	uint64_t begin_ns, in_flight_max, in_flight_sum, in_flight_samples;
	double allowance; /* The token bucket for o.rate. */
	uint64_t allowance_ns;
	struct rp_loop_timer tick, progress;
	struct rp_loop_fd input;
	uint8_t *scratch, *packed;
	bool running, stopping;
	uint64_t stop_ns;
	uint32_t faults;
};

/** Counts a verification failure, and prints the first few to stderr. */
__attribute__((format(printf, 2, 3))) void load_fault(struct load *f, const char *format, ...);

/** Returns the number of messages between the start of their put and the response to their ack. */
uint64_t load_in_flight(const struct load *f);

/** Returns true if nodes may stop during the run. Such a run lasts until standard input closes. */
static inline bool load_may_go(const struct load *f)
{
	return f->o.victim >= 0 || f->o.roam;
}
/** Returns a node other than `node`, preferably with a connected `channel`. */
unsigned load_other_node(const struct load *f, unsigned node, unsigned channel);

/** Computes the SHA-256 of `length` bytes. */
void load_sha(const uint8_t *data, size_t length, uint8_t sha[SHA_BYTES]);

/* Creates a producer for each queue and node, and plans the messages of a finite run. */
void load_slots_create(struct load *f);

/** Frees the producers' messages and cancels their timers. */
void load_slots_destroy(struct load *f);

/** Starts as many puts as the rate and the idle producers allow. */
void load_put_more(struct load *f);

/** Records the first delivery of a producer's message, which may let the producer continue. */
void load_slot_received(struct slot *s);

/** Stops expecting the messages that the victim dispatched, after the victim has disconnected. */
void load_slots_victim_gone(struct load *f);

/* Creates the consumers of all queues without opening them. */
void load_consumers_create(struct load *f);

/** Cancels all watches and drops the pending acks. */
void load_consumers_destroy(struct load *f);

/** Opens each queue's first consumer. A second consumer opens once the dispatcher is known. */
void load_consumers_open(struct load *f);

/** Sends the acks that have waited for `hold_ns`, or that exceed the in-flight target. */
void load_ack_more(struct load *f);
