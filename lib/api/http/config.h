/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The limits and timeouts of the HTTP server, which also apply to the gRPC calls that the server
 * carries. docs/reference/limits.md explains the limits to operators.
 */

#include <stdbool.h>
#include <stdint.h>

/** Bounds on the resources that clients can make the server use. */
struct rp_http_limits {
	/** The connections that all untrusted callers share. */
	uint32_t connections;
	/** Concurrent HTTP/2 streams on one connection (SETTINGS_MAX_CONCURRENT_STREAMS). */
	uint32_t streams;
	/** The size of one request's header list. */
	uint32_t header_bytes;
	/** The size of one gRPC request message. */
	uint32_t message_bytes;
	/** The size of the body of one plain HTTP request. */
	uint32_t http_body_bytes;
	/** The HTTP/2 receive window of a stream. */
	uint32_t stream_window_bytes;
	/** The HTTP/2 receive window of a connection. */
	uint32_t conn_window_bytes;
	/** Incomplete and undelivered request messages of one connection. */
	uint64_t conn_in_bytes;
	/** The memory that all untrusted callers share. */
	uint64_t memory_bytes;
	/** Unsent output of one streaming response. */
	uint64_t call_out_bytes;
	/** Unsent output of all responses on one connection. */
	uint64_t conn_out_bytes;
	/** The RST_STREAM frames that a client may send in a burst (the "rapid reset" defence). */
	uint32_t stream_resets_burst;
	/** The RST_STREAM frames that a client may send per second after the burst. */
	uint32_t stream_resets_rate;
};

struct rp_http_config {
	struct rp_http_limits limits;
	/** The server sends an HTTP/2 PING after this much silence. 0 disables these pings. */
	uint64_t ping_interval_ns;
	/** The server closes a connection that stays silent for this long after a PING. */
	uint64_t ping_timeout_ns;
	/** TCP keepalive probes begin after a client's host has been silent for this long. */
	uint64_t keepalive_idle_ns;
	/**
	 * The server closes a connection whose host has been silent for this long. 0 means never.
	 */
	uint64_t keepalive_timeout_ns;
	/**
	 * The minimum interval between a client's PINGs. After three early PINGs without a response
	 * in between, the server sends GOAWAY "too_many_pings". 0 disables the check.
	 */
	uint64_t client_ping_min_ns;
	/** Raises that minimum to two hours while the client has no open stream, as etcd does. */
	bool client_ping_needs_call;
	/** A new client's own time for the TLS handshake and its first bytes; see login_clock.h. */
	uint64_t handshake_timeout_ns;
};

/** Returns the default limits and timeouts. Any thread may call this function. */
struct rp_http_config rp_http_config_default(void);
