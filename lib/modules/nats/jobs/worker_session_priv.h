/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Opens, reconfigures and closes a worker's session and its subscription. */

#include <modules/nats/jobs/worker_state_priv.h>

/** Sends the collected confirmations, and brings the subscription into the state that is wanted. */
void worker_on_tick(struct job_session *s);

/**
 * Returns a worker without a subscription, or NULL with an error. The caller writes the address.
 */
struct worker *worker_new(struct rp_nats_conn *conn, uint64_t key, struct rp_span queue,
	const uint8_t uuid[RP_UUID_BYTES], size_t address_bytes, struct job_error *error);

/** Stores the number of abandoned handlers that the worker has counted at the event `event`. */
void worker_set_busy(struct worker *w, uint64_t busy, uint64_t event);
