/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A client connection of the NATS protocol (docs.nats.io), over Ringpost's TCP or kernel sockets.
 * The connection implements the part of the protocol that ringperf needs. An error ends the run.
 * All functions run on the lcore.
 */

#include "mode.h"

/** A received message. The spans are valid during the callback. */
struct perf_nats_message {
	struct rp_span reply, headers, payload;
};

struct perf_nats_conn {
	struct perf_run *run;
	void (*on_message)(struct perf_run *run, const struct perf_nats_message *message);
	struct rp_conn *conn;
	bool open;  /**< The TCP connection was established. */
	bool ready; /**< The server has processed the subscription of perf_nats_connect(). */
	uint8_t *input, *output;
	uint32_t input_bytes, output_bytes;
};

/**
 * Starts to connect to --peer and --port. Call perf_nats_close() even after a failure.
 *
 * @param c A zeroed connection, of which the caller has set `run` and `on_message`.
 * @param subject The subject to subscribe to.
 * @return False if the run has failed.
 */
bool perf_nats_connect(struct perf_nats_conn *c, const char *subject, uint64_t now_ns);

/** Aborts the connection and frees its buffers. */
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

/** Passes as much of the send buffer to the transport as the transport accepts. */
void perf_nats_flush(struct perf_nats_conn *c, uint64_t now_ns);

/** Returns the bytes of a C string, without the NUL. */
static inline struct rp_span perf_nats_text(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}
