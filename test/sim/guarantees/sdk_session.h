/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What the workers of an SDK have in common: the session with a node's NATS listener, the resume,
 * and the report of the slots. The workers follow lib/sdk/python/ringpost/_worker.py.
 *
 * sdk_workers.c and sdk_tasks.c run the handlers, and clients.c decides when a worker connects.
 */

#include "../session.h"
#include "checker.h"

/** A worker ignores further events `resend` for this long. */
#define RESEND_NS (100 * MS)
/** The count in the confirmation of a delivery's end. */
#define COUNT_END UINT64_MAX

struct sdk_session;

/** The event `revoked`. */
struct revocation {
	uint64_t id;
	bool is_lost;
	/** The refusal of a command, or RP_QSTATUS_COUNT for an event of the queue. */
	enum rp_qstatus status;
};

struct sdk_handlers {
	/** The session has opened, so the worker sends everything unconfirmed. */
	void (*opened)(struct sdk_session *s);
	/** The checker already knows of the delivery. */
	void (*delivered)(struct sdk_session *s, struct message *m, const struct sim_delivery *d);
	void (*rejoined)(struct sdk_session *s, const struct sim_delivery *d);
	void (*revoked)(struct sdk_session *s, struct revocation revocation);
	void (*confirmed)(struct sdk_session *s, uint64_t id, uint64_t count);
	/** `status` is that of a command that has failed for now, or RP_QSTATUS_COUNT. */
	void (*resend)(struct sdk_session *s, uint64_t id, enum rp_qstatus status);
	void (*crashed)(struct sdk_session *s);
	/** Returns the number of handlers that run for deliveries that the worker no longer has. */
	unsigned (*count_busy)(const struct sdk_session *s);
};

struct sdk_session {
	struct sim_session session;
	const struct sdk_handlers *handlers;
	/**
	 * Reports that the node has ended the session. The owner of the consumer sets the field.
	 */
	void (*ended)(unsigned number, enum sim_end reason);
	const struct queue *queue;
	unsigned number; /**< The number of the consumer. */
	unsigned slots, node;
	unsigned crashes;
	char token[JOB_TEXTS_TOKEN_BYTES];
	uint8_t uuid[RP_UUID_BYTES];
	int64_t revision;	  /**< The revision to resume from, or 0 to start afresh. */
	int64_t resumed_revision; /**< The revision of the last resume. */
};

/** Sends a command without headers. The arguments after the payload format the subject. */
#define SDK_SEND(s, payload, ...) sim_session_send(&(s)->session, "", payload, __VA_ARGS__)
#define NO_PAYLOAD ((struct rp_span){0})

/** Prepares a worker without a connection. */
void sdk_session_init(struct sdk_session *s, const struct sdk_handlers *handlers,
	const struct queue *q, unsigned number, unsigned slots);

/** Starts or resumes a disconnected worker at a node. */
void sdk_session_connect(struct sdk_session *s, unsigned node);

/** Lets a copy of the last resume reach a node, on a connection that ends after `for_ns`. */
void sdk_session_resume_late(struct sdk_session *s, unsigned node, uint64_t for_ns);

/** Replaces the worker's process by one with another token. The caller ends the connection. */
void sdk_session_crash(struct sdk_session *s);

/** Reports the worker's slots, and the handlers that keep a slot without a delivery. */
void sdk_session_report(struct sdk_session *s);
