/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The input and output of a connection, with or without TLS. */

#include <api/nats/state_priv.h>

/** Reads from the connection's stream at most once, and executes the input. */
void nats_conn_read(struct rp_nats_conn *conn);

/** Writes the connection's output, and continues its closing. The connection may be freed. */
void nats_conn_write(struct rp_nats_conn *conn);

/** Frees a closed connection together with its groups and its API request. rp_nats.budget must
 * suffice for its subscriptions and its output. */
void nats_conn_free(struct rp_nats_conn *conn);
