/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The connections of the modes tcp-stream, tcp-rr and tcp-crr, over Ringpost's TCP or kernel
 * sockets. On the client, the mode decides what to send. The server echoes or discards what it
 * receives. All functions run on the lcore.
 */

#include "mode.h"
#include "sum.h"

struct conns;

/** A larger message is sent in pieces of this size, which fit into any send buffer. */
#define CONNS_PIECE_BYTES (128u << 10)

/** An entry for one connection. */
struct conns_conn {
	struct conns *conns;
	struct rp_conn *c; /**< NULL if not connected. */
	bool open, busy;   /**< `busy` means that a request waits for its reply. */
	uint32_t got;	   /**< Bytes of the reply received so far. */
	uint32_t unsent;   /**< Bytes of the last message that the transport has yet to accept. */
	uint64_t planned_ns, begun_ns;
	struct rte_mbuf *pending; /**< Server: data that waits for send space to be echoed. */
	unsigned next_idle;
	/** With --sum: the bytes since the connection opened, or since the last complete reply. */
	struct perf_sum sent, received;
};

/** Callbacks to the client's mode. on_open and on_bytes may be NULL. */
struct conns_ops {
	void (*on_open)(struct conns_conn *c, uint64_t now_ns);
	void (*on_bytes)(struct conns_conn *c, uint32_t bytes, uint64_t now_ns);
	/** c->c is already NULL when this callback runs. */
	void (*on_close)(struct conns_conn *c, enum rp_close_reason why, uint64_t now_ns);
};

/** All connections of a run, stored in perf_run.state. */
struct conns {
	struct perf_run *run;
	const struct conns_ops *ops; /**< NULL on the server. */
	bool echo;		     /**< Server: echo the data instead of discarding it. */
	unsigned count;		     /**< Number of entries in `all`. */
	unsigned open;
	unsigned idle; /**< Head of the list of idle entries, or `count` if the list is empty. */
	unsigned next_conn;  /**< Round-robin position, for the mode's use. */
	bool started;	     /**< The client's schedule has started. */
	unsigned closed;     /**< The entries whose connections the client has closed at the end. */
	unsigned unfinished; /**< The entries with unsent bytes. */
	uint64_t accepted_bytes; /**< All bytes that the transport has accepted. */
	/**
	 * For the mode tcp-stream, the time of the last reading of conns_acked_bytes(), and its
	 * result.
	 */
	uint64_t sampled_ns, sampled_bytes;
	struct conns_conn *all;
};

/**
 * Allocates the entries. A server also starts to listen.
 *
 * @param echo Whether a server echoes.
 * @param lazy True if the mode dials each connection itself, so that the schedule starts at once.
 * @return 0, or a negative errno.
 */
int conns_begin(
	struct perf_run *r, const struct conns_ops *ops, bool echo, bool lazy, uint64_t now_ns);

/** Aborts all connections and frees the entries. Implements perf_mode.end. */
void conns_end(struct perf_run *r, uint64_t now_ns);

/**
 * Dials the client's missing connections, and starts the schedule when all are open. Returns true
 * once the schedule has started.
 */
bool conns_ready(struct conns *cs, uint64_t now_ns);

/** Dials the peer for one entry. On failure, ends the run and returns false. */
bool conns_dial(struct conns_conn *c, uint64_t now_ns);

/**
 * Sends a message of `size` arbitrary bytes, or its first pieces.
 *
 * @return False if mbufs or send space are lacking, or if the previous message is unfinished.
 */
bool conns_send(struct conns_conn *c, uint32_t size, uint64_t now_ns);

/** Continues the unfinished messages. Returns true if a piece was sent. */
bool conns_send_rest(struct conns *cs, uint64_t now_ns);

/** Returns the bytes that the peer has acknowledged on all connections, which must be open. */
uint64_t conns_acked_bytes(const struct conns *cs);

/** Removes an entry from the idle list and returns the entry, or NULL if the list is empty. */
struct conns_conn *conns_take_idle(struct conns *cs);

/** Adds an entry to the idle list. */
void conns_put_idle(struct conns_conn *c);

/**
 * Accounts for more bytes of a reply. When the reply is complete, records its latency and returns
 * true.
 */
bool conns_reply(struct conns_conn *c, uint32_t bytes);

/** Counts a fault unless the entry's two checksums agree, and restarts both checksums. */
void conns_compare_sums(struct conns_conn *c);

/** Finishes the run when its time is over and the open requests have completed or timed out. */
void conns_finish(struct conns *cs, uint64_t now_ns);
