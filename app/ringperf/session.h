/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The test protocol of the mode transport, independent of the transport.
 * wire.h defines the messages. stream.c and raw.c provide the channels.
 *
 * The owner passes received data to perf_session_input(), and calls perf_session_poll() in each
 * loop iteration until `finished` is set. All functions run on the lcore.
 */

#include <stdbool.h>
#include <stdint.h>

#include <rte_mbuf.h>

#include <base/stats/hist.h>
#include <node/ring/clock.h>

#include "cache_line.h"
#include "options.h"
#include "sum.h"
#include "wire.h"

/**
 * The most bytes that a client generates in one loop iteration, about one burst of full frames.
 * More data would leave the CPU cache before it is sent.
 */
#define PERF_BATCH_BYTES 65536u
#define PERF_CACHE_MBUFS 64

/** A transport that carries messages in order, over one or more flows (connections). */
struct perf_channel {
	/** Sends a message. Takes ownership of the mbuf only if the result is 0. */
	int (*send)(
		struct perf_channel *c, unsigned flow, struct rte_mbuf *message, uint64_t now_ns);
	/** Returns how many messages of this size the flow accepts now. */
	uint32_t (*space)(struct perf_channel *c, unsigned flow, uint32_t bytes);
	/**
	 * The number of flows that the bulk test uses; 0 means 1. All other messages use flow 0.
	 */
	unsigned flows;
	uint32_t overhead; /**< Header bytes that the channel adds to each message. */
	uint32_t piece;	   /**< Preferred bytes for each mbuf; 0 fills the mbufs. */
	bool lossy;	   /**< The channel can drop messages, so the session must retry. */
};

/** The result of one test. The byte counts exclude the channel's overhead. */
struct perf_result {
	enum perf_test test;
	uint32_t size;
	uint64_t elapsed_ns;
	uint64_t sent, received; /**< Messages that the client sent and the server received. */
	uint64_t bytes_sent, bytes_received;
	uint64_t sum_sent, sum_received; /**< Checksums of the bulk test. */
	/** Messages that were out of order or had the wrong size. */
	uint64_t faults;
	uint64_t lost;	    /**< Requests without a reply, on a lossy channel. */
	struct rp_hist rtt; /**< Round-trip times of the rr test, in nanoseconds. */
	double near_ns[2];  /**< CPU distance before and after the test; 0 if not measured. */
};

/** The state of a session. A client goes through START to ENDING once for each run. */
enum perf_phase {
	PERF_PHASE_NEAR,     /**< Pausing to measure the CPU distance. */
	PERF_PHASE_START,    /**< Must send START. */
	PERF_PHASE_STARTING, /**< Waiting for STARTED. */
	PERF_PHASE_RUN,
	PERF_PHASE_DONE,    /**< Must send DONE. */
	PERF_PHASE_ENDING,  /**< Waiting for RESULT. */
	PERF_PHASE_BYE,	    /**< Must send BYE. */
	PERF_PHASE_LEAVING, /**< Waiting for the server's BYE on a lossy channel. */
	PERF_PHASE_SERVE,   /**< The only phase of a server. */
};

/** The parser state of one flow. The most frequently used fields come first. */
struct perf_input {
	uint32_t head_bytes, body_left, body_bytes;
	uint16_t run;
	bool summing;
	struct perf_header in;
	struct perf_sum sum;
	uint64_t seq; /**< The next expected sequence number. */
	uint8_t head[PERF_HEADER_BYTES];
	uint8_t body[PERF_BODY_BYTES];
};

struct perf_session {
	const struct perf_options *options;
	struct perf_channel *channel;
	struct rte_mempool *pool;
	struct rp_clock_reader *clock;
	/** An array of options->test_count results; NULL on a server. */
	struct perf_result *results;
	bool finished;
	const char *why; /**< The error that ended the session, or NULL. */

	/* The current run. */
	enum perf_phase phase;
	enum perf_test test;
	bool warmup;
	unsigned test_index;
	uint16_t run;
	uint32_t message_bytes;
	uint64_t begin_ns, end_ns, asked_ns;
	uint64_t messages, bytes, faults, lost, seq;
	uint64_t sum;		/**< Sum of the messages' checksums. */
	uint64_t done_messages; /**< The message count at which to send RESULT, or 0. */
	unsigned flow;		/**< The flow of the next bulk message. */
	bool request_due;
	bool paused; /**< The session blocked the lcore on purpose; see perf_iteration_paused(). */
	uint64_t requested_ns;
	unsigned byes;

	struct perf_input input; /**< The parser state of flow 0. */

	struct rte_mbuf *cache[PERF_CACHE_MBUFS];
	uint32_t cache_count;
	uint32_t segment_bytes;
};

/**
 * Initialises a session on an open channel. All arguments must outlive the session.
 *
 * @param results The client's array of results, or NULL for a server.
 */
void perf_session_init(struct perf_session *s, const struct perf_options *options,
	struct perf_channel *channel, struct rte_mempool *pool, struct rp_clock_reader *clock,
	struct perf_result *results);

/** Frees the session's cached mbufs. */
void perf_session_fini(struct perf_session *s);

/**
 * Processes data from flow 0. The caller keeps the chain. On a lossy channel, the chain is exactly
 * one message.
 */
void perf_session_input(struct perf_session *s, const struct rte_mbuf *chain, uint64_t now_ns);

/**
 * Processes data from a further flow, whose parser state the caller owns. The caller keeps the
 * chain.
 */
void perf_session_input_flow(struct perf_session *s, struct perf_input *flow,
	const struct rte_mbuf *chain, uint64_t now_ns);

/** Sends whatever the client's phase requires. Returns true if there was work. */
bool perf_session_poll(struct perf_session *s, uint64_t now_ns);

/** Ends the session with an error, unless the session has already finished. `why` is not copied. */
void perf_session_fail(struct perf_session *s, const char *why);
