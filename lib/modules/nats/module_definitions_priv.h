/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Writes the definitions of streams and consumers for the shards, on the control thread. */

#include <dataplane/ring/handshaker.h>

void nats_module_on_write(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns);
