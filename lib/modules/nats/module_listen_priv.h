/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Listens on the addresses of nats.listen. The control thread accepts kernel connections and deals
 * them out to the shards. Connections on a DPDK port start on the shard whose TCP stack receives
 * them.
 */

#include <modules/nats/module_priv.h>

void nats_on_accept_timer(void *ctx);

int nats_listen_on_kernel(struct nats_module *n, const struct rp_conf_endpoint *e);

int nats_listen(void *ctx, struct control_error *error);
