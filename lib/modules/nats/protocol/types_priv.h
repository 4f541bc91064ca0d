/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state of the part protocol: sockets, TLS sessions, input and logins.
 *
 * Terms of this folder, besides those of lib/modules/nats/nats.h:
 * - anonymous connection: one that has not logged in.
 * - claim: an amount that a smaller user has got beyond a node-wide limit.
 * - greeting: the first INFO line, which is sent in the clear before TLS begins.
 * - lame-duck mode: the node is draining, and asks its clients to reconnect elsewhere. A connection
 *   then goes through CONN_LEAVING, perhaps CONN_REFUSING, and CONN_PARTING (conn/states.def).
 * - large payload: one that is received into a buffer of its own, and not into the input.
 * - lent: said of a TLS session that another thread is using for a step of the handshake.
 * - operation: one line of the client protocol, with its payload if it has one.
 * - parting: the orderly end of a connection, which first sends its remaining output.
 * - source: the index of a client's address, by which connections are counted.
 * - stall: the socket accepts no output.
 * - survey: the pass over a user's connections that chooses the victim for the memory.
 */

#include <modules/nats/conn/types_priv.h>
#include <base/tls/backlog.h>
#include <base/util/list_walk.h>
#include <base/util/login_clock.h>

/** The connections that have not logged in; see anonymous_priv.h. */
struct nats_shard_anonymous {
	uint32_t count;
	struct rp_hmap sources;	 /**< Of type struct nats_source, by nats_client.source. */
	struct rp_shares shares; /**< The number of connections of each source. */
};

struct nats_conn_anonymous {
	struct nats_source *source; /**< NULL unless the connection is anonymous. */
	struct rp_list link;
	uint64_t stalled_ns; /**< The time from which a login that has begun counts as stalled. */
};

/** The reasons to visit all connections of a shard. */
enum conn_walk {
	WALK_TLS,      /**< New revocation lists may exclude a client. */
	WALK_SETTINGS, /**< The clients need a new INFO, or have to leave. */
	WALK_COUNT,
};

/** The results so far of a pass over the connections of the user with the most memory. */
struct nats_memory_survey {
	struct nats_user *user; /**< NULL unless a survey is under way. */
	struct rp_list_walk walk;
	struct rp_nats_conn *largest;
	/** Of the stalled connections, the one that has held the most memory for the longest. */
	struct rp_nats_conn *worst_stalled;
	uint64_t stalled_bytes, closed_bytes;
	bool is_discarding; /**< A closed connection still has output. */
};

struct nats_shard_protocol {
	struct rp_list_walk walks[WALK_COUNT]; /**< Each one passes over `conns`. */
	struct nats_memory_survey survey;
	/** All connections, including the closed ones that are not yet freed. */
	struct rp_list conns;
	uint64_t last_conn_id;
	struct nats_shard_anonymous anonymous;
	struct rp_tls_config *tls;
	struct rp_tls_backlog handshakes; /**< The handshakes that have input for a step. */
	uint32_t lent_count;
	bool has_claims_left;	  /**< The budget has ended nats_yield_to_claims(). */
	uint64_t memory_check_ns; /**< No connection is closed for its memory before this time. */
};

/** How long a client has sent nothing; see liveness_priv.h. */
struct nats_silence {
	uint64_t total_ns;
	uint64_t counted_ns; /**< The time up to which `total_ns` has been counted. */
	uint64_t pinged_ns; /**< The value of `total_ns` at the last PING, or 0 before the first. */
};

struct nats_conn_protocol {
	/* io.c */
	struct rp_list link; /**< A place on nats_shard_protocol.conns. */
	const struct rp_nats_io *ops;
	void *io;
	struct rp_tls_session *tls;
	size_t tls_bytes;      /**< The memory that the connection pays for `tls` and `sealed`. */
	size_t greeting_bytes; /**< The bytes at the start of the output that TLS does not cover. */
	/** Ciphertext that a port sends by reference. It precedes what is pending in `tls`. */
	struct {
		struct rp_buffer *buffer; /**< NULL unless `bytes` has unsent ciphertext. */
		struct rp_bytebuf bytes;  /**< Describes the data of `buffer`. */
	} sealed;
	struct rp_tls_waiter handshake;
	bool is_lent; /**< Another thread uses `tls` for a step of the handshake. */
	bool readable, writable, input_ended;
	bool has_timed_out; /**< The socket has failed without a FIN or a RST from the client. */

	/* liveness.c */
	struct nats_silence silence;
	/** While an operation is unfinished, the time of the next sign of life. Otherwise 0. */
	uint64_t sign_due_ns;
	uint64_t used_ns; /**< The time of the last read or write. */

	/* parser.c and large.c */
	struct rp_bytebuf input;
	size_t needed_bytes; /**< The size of the incomplete operation in `input`, if known. */
	/** Receives the large payload of the last operation in `input`, with its line break. */
	struct {
		struct rp_buffer *buffer;
		struct rp_bytebuf bytes; /**< The part of the buffer after its headroom. */
	} large;
	/** Few bytes have followed the last large payload, so another one is likely to follow. */
	bool expects_large;

	/* lifecycle.c */
	uint64_t deadline_ns; /**< The time at which the state ends at the latest, or RP_NEVER. */
	struct rp_login_clock login_clock; /**< Sets `deadline_ns` until the login. */
	struct nats_conn_anonymous anonymous;
	struct rp_login *login;
	/** When a leaving client will have stopped publishing; RP_NEVER until its PONG. */
	uint64_t informed_ns;
	uint32_t source_index; /**< After the admission, the index in rp_nats_node.by_source. */
	bool pong_sent;	       /**< The client's first PING has been answered. */
	bool info_outdated;    /**< The settings have changed since the last INFO. */
};
