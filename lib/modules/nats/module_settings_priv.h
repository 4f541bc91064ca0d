/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Computes the listeners' settings and certificates on the control thread, and sends them to the
 * shards.
 */

#include <modules/nats/module_priv.h>

/** A hidden key can hold a node's record or the state of auth, on which the settings depend. */
void nats_module_on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events,
	uint32_t count, uint64_t origin);

/** Sends the settings to the shards if the settings have changed. */
void nats_module_update(void *ctx);

/** Starts the handshake threads and gives the listeners their certificates. Returns 0 or -errno. */
int nats_module_start_tls(struct nats_module *n, struct control_error *error);
