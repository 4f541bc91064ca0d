/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A client's session of the job protocol (docs/reference/nats-jobs.md). Each session has its own
 * connection to the real NATS listener of a shard. A callback never runs inside a node, and may
 * call any function of the simulator.
 */

#include "sim.h"

/** An event of a session. The spans are valid during the callback. */
struct sim_event {
	struct rp_span verb;
	struct rp_span arguments; /**< The rest of the subject. */
	struct rp_span key;	  /**< The value of the header SIM_KEY_HEADER, or empty. */
	struct rp_span payload;
	uint64_t arrived_ns; /**< When the listener has written the event. */
};

struct sim_session_ops {
	void (*event)(struct sim_session *session, struct sim_event *e);
	/** Follows the event `closed`, or the end of the connection. The session is closed. */
	void (*ended)(struct sim_session *session, enum sim_end reason);
};

/** What a client needs to open a session. */
struct sim_opening {
	unsigned node;
	const char *queue; /**< Selects the shard for a worker. NULL selects a random shard. */
	const char *user;
	const char *json; /**< The payload of the command `open`. */
};

/** Connects to a running node, logs in, and sends `open`. The session must be closed. */
void sim_session_open(struct sim *s, struct sim_session *session, const struct sim_session_ops *ops,
	const struct sim_opening *opening);

/** Opens a session that its client has given up. Nobody reads, and the connection soon ends. */
void sim_session_open_late(struct sim *s, const struct sim_opening *opening, uint64_t for_ns);

/**
 * Sends the command with the formatted verb and arguments, unless the session is not open.
 *
 * @param headers A whole header block, or "".
 */
__attribute__((format(printf, 4, 5))) void sim_session_send(struct sim_session *session,
	const char *headers, struct rp_span payload, const char *format, ...);

/** Makes the socket take no output until `until_ns`. A stall that has begun can only end sooner. */
void sim_session_stall(struct sim_session *session, uint64_t until_ns);

/** Hangs up without a callback, if there is a connection. The node still reads earlier commands. */
void sim_session_close(struct sim_session *session);

/** Removes the next number from the arguments of an event. Returns 0 if there is none. */
uint64_t sim_event_number(struct sim_event *e);

/** Computes the UUID that the listeners derive from a user and a token. */
void sim_token_uuid(const char *user, const char *token, uint8_t uuid[RP_UUID_BYTES]);
