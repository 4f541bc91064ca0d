/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state and internal functions of the kernel-socket transport. Only the owning thread calls
 * these functions.
 */

#include <stdbool.h>

#include <base/util/list.h>
#include <base/util/log_limit.h>
#include <net/ktcp/ktcp.h>

struct rte_mbuf;

#define KTCP_EVENTS 64
#define KTCP_IOVECS 64
#define KTCP_LISTENERS 8
#define KTCP_ACCEPTS 16
/* Maximum bytes read from a socket in a poll. */
#define KTCP_READ_BYTES (128u << 10)
/*
 * The sizes of one read. Each read allocates its mbufs first, so small messages get a small read.
 */
#define KTCP_SMALL_READ_BYTES 4096u
#define KTCP_LARGE_READ_BYTES 65536u
#define KTCP_BUFFER_BYTES (1u << 20)

enum ktcp_state {
	KTCP_FREE,
	KTCP_OPENING,
	KTCP_OPEN,
	KTCP_CLOSING, /* close() was called; the FIN follows the queued data */
};

struct ktcp_conn {
	struct rp_conn conn;
	struct rp_ktcp *k;
	struct rp_list entry;	/* link in conns_free or conns_used */
	struct rp_list pending; /* linked while the connection has work that epoll does not show */
	int fd;
	uint32_t generation; /* changes when the slot is freed, which exposes stale events */
	enum ktcp_state state;
	const struct rp_conn_events *events;
	void *ctx;
	uint32_t interest; /* the events registered with epoll */
	bool blocked;	   /* the last write would have blocked */
	bool want_writable, fin_received, fin_reported, fin_sent;
	int error; /* errno that ended the socket; the next poll reports it */
	uint32_t unconsumed;
	bool expects_much; /* the last read returned at least KTCP_SMALL_READ_BYTES */
	struct rte_mbuf *tx_first, *tx_last;
	uint32_t tx_offset, tx_bytes;
	struct rp_endpoint local, peer;
};

struct ktcp_listener {
	int fd;
	uint16_t port, asked;
	struct rp_conn_options options;
	rp_accept_fn accept;
	void *ctx;
};

struct rp_ktcp {
	struct rp_transport transport;
	struct rp_ktcp_config config;
	int epoll_fd;
	struct ktcp_conn *conns;
	struct rp_list conns_free, conns_used, pending;
	uint32_t conn_count, listener_count;
	struct ktcp_listener listeners[KTCP_LISTENERS];
	struct rp_ktcp_counters counters;
	struct rp_log_limit accept_log;
};

/** Updates the connection's epoll registration to the events that it can currently act on. */
void ktcp_interest(struct ktcp_conn *c);

/** Schedules ktcp_settle() for the next poll, even if epoll reports nothing for the socket. */
void ktcp_pend(struct ktcp_conn *c);

/* Closes the socket and frees the connection's slot and queued data, without an event. */
void ktcp_free(struct ktcp_conn *c);

/* Delivers on_close with the given reason, and then frees the connection. */
void ktcp_end(struct ktcp_conn *c, enum rp_close_reason why, uint64_t now_ns);

/** Maps the errno of a failed socket to the transport's close reason. */
enum rp_close_reason ktcp_reason(int error);

/**
 * Implements send(): queues a chain and writes as much as the socket accepts.
 *
 * @return 0 after taking ownership of the chain, -EAGAIN if the queue is full, or -EPIPE.
 */
int ktcp_send(struct rp_conn *conn, struct rte_mbuf *chain, uint64_t now_ns);

/**
 * Implements send_space(): returns the bytes that the queue can accept, or 0 unless the connection
 * is open.
 */
uint32_t ktcp_send_space(const struct rp_conn *conn);

/**
 * Implements segment_bytes(): returns 0, because the kernel copies the data and prefers no
 * mbuf size.
 */
uint32_t ktcp_segment_bytes(const struct rp_conn *conn);

/** Implements endpoints(): copies the connection's local and remote endpoints to the caller. */
void ktcp_endpoints(
	const struct rp_conn *conn, struct rp_endpoint *local, struct rp_endpoint *peer);

/**
 * Implements consume(): releases `bytes` of the receive limit, and resumes reading when half is
 * free.
 */
void ktcp_consume(struct rp_conn *conn, uint32_t bytes, uint64_t now_ns);

/** Implements close(): sends a FIN after the queued data, or aborts a connection attempt. */
void ktcp_close(struct rp_conn *conn, uint64_t now_ns);

/**
 * Implements abort(): closes the connection with a RST (RFC 9293, section 3.10.5) and frees the
 * connection without an event. `conn` is invalid afterwards.
 */
void ktcp_abort(struct rp_conn *conn, uint64_t now_ns);

/** Reads available data and delivers it with on_data. The handler may free the connection. */
void ktcp_read(struct ktcp_conn *c, uint64_t now_ns);

/*
 * Writes queued data, and the FIN if due. Sets `blocked` if the socket is full, or `error` on
 * failure.
 */
void ktcp_write(struct ktcp_conn *c);

/* Delivers the events that are due: an error, writable, the peer's FIN, or an orderly close. */
void ktcp_settle(struct ktcp_conn *c, uint64_t now_ns);
