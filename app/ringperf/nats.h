/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Client connections of the NATS protocol (docs.nats.io), over Ringpost's TCP or kernel sockets,
 * with optional TLS and a login. The connections implement the part of the protocol that ringperf
 * needs. An error ends the run. All functions run on the lcore.
 */

#include <base/util/bytebuf.h>
#include <base/util/list.h>

#include "mode.h"

/** A received message. The spans are valid during the callback. */
struct perf_nats_message {
	struct rp_span subject, reply, headers, payload;
};

/** What the connections of a run share. */
struct perf_nats {
	struct perf_run *run;
	struct rp_tls_config *tls; /**< NULL without --cacert. */
	char *login;		   /**< The JSON of the operation CONNECT. */
	struct rp_list senders;	   /**< The connections that may have unsent output. */
};

struct perf_nats_conn {
	/* The owner sets these three fields, and zeroes the others. */
	struct perf_nats *nats;
	void (*on_message)(struct perf_nats_conn *c, const struct perf_nats_message *message);
	/** Reports that the server has processed a change of the subscription. */
	void (*on_confirmed)(struct perf_nats_conn *c);

	/** The owner may set this field. The workers of a fleet connect to --worker-peer. */
	bool uses_worker_peer;

	struct rp_conn *conn;
	struct rp_tls_session *tls;
	bool is_greeted;     /**< The server's first INFO has arrived, so the client may send. */
	struct rp_list link; /**< In perf_nats.senders. */
	struct rp_bytebuf input, output;
};

/**
 * Prepares TLS and the login from the run's options. Call perf_nats_end() even after a failure.
 *
 * @return False if the run has failed.
 */
bool perf_nats_begin(struct perf_nats *nats, struct perf_run *run);

/** Frees the shared state, which may also be zeroed. The connections must be closed. */
void perf_nats_end(struct perf_nats *nats);

/**
 * Starts to connect to --peer or --worker-peer, and --port. Call perf_nats_close() even after a
 * failure.
 *
 * @param subject The subject to subscribe to. A space and a queue group may follow.
 * @return False if the run has failed.
 */
bool perf_nats_connect(struct perf_nats_conn *c, const char *subject, uint64_t now_ns);

/** Ends the subscription of perf_nats_connect(). */
void perf_nats_unsubscribe(struct perf_nats_conn *c);

/** Aborts a connection, which may be closed or zeroed, and frees its buffers. Not for callbacks. */
void perf_nats_close(struct perf_nats_conn *c, uint64_t now_ns);

/** Returns true if the send buffer has space for one more message of any size. */
bool perf_nats_has_space(const struct perf_nats_conn *c);

/**
 * Appends a message to the send buffer.
 *
 * @param reply The subject for a response; may be empty.
 * @param start The first bytes of the payload, which zeros pad to `bytes` bytes.
 */
void perf_nats_publish(struct perf_nats_conn *c, struct rp_span subject, struct rp_span reply,
	struct rp_span start, uint32_t bytes);

/** Passes as much of all send buffers to the transport as the transport accepts. */
void perf_nats_flush(struct perf_nats *nats, uint64_t now_ns);

/** Writes a number's decimal digits, at most 20, without a NUL. Returns the end of the digits. */
char *perf_nats_put_number(char *out, uint64_t number);

/** Returns the bytes of a C string, without the NUL. */
static inline struct rp_span perf_nats_text(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

/** Returns true if the bytes contain a C string. */
static inline bool perf_nats_contains(struct rp_span bytes, const char *text)
{
	return memmem(bytes.data, bytes.length, text, strlen(text)) != NULL;
}
