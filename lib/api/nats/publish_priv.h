/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Publishes and acks. Consecutive publishes for one queue become one command, and so do consecutive
 * acks. An open batch points into the connection's input, so the parser flushes the batches before
 * it returns.
 */

#include <api/nats/state_priv.h>

/**
 * Removes Nats-Request-Info from the headers of a message. nats-server describes the sender in that
 * header, so a consumer may trust it.
 *
 * @return The new length. The remaining headers end where the original headers ended.
 */
size_t nats_headers_sanitize(uint8_t *headers, size_t length);

/** Executes a PUB or HPUB whose subject is not part of the JetStream API. */
void nats_publish(struct rp_nats_conn *conn, const struct nats_message *m);

/** Executes a PUB whose subject starts with "$JS.ACK.". */
void nats_ack(struct rp_nats_conn *conn, const struct nats_message *m);

/** Submits the open batches, which belong to `conn`. Publishes go before acks. */
void nats_batches_flush(struct rp_nats_conn *conn);
