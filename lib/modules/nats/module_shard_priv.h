/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Opens the listener of a shard, runs it in the shard's loop, and passes it the control thread's
 * messages.
 */

#include <modules/nats/module_priv.h>

void nats_shard_send(struct nats_shard *s, const struct rp_ring_msg *m);

void nats_shard_send_settings(struct nats_shard *s, const struct rp_nats_settings *settings);

/** The shard takes over the reference to `tls`. */
void nats_shard_send_tls(struct nats_shard *s, struct rp_tls_config *tls);

/**
 * Only a shard with a TCP stack can serve the clients of a DPDK port. Those shards then get all of
 * the memory, and therefore the kernel sockets too. Such a shard has a stack on every port.
 */
void nats_shards_choose_serving(struct nats_module *n);

int nats_shard_open(struct nats_module *n, struct rp_shard *shard);
