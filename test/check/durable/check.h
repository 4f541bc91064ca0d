/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The invariant checker of durable queues, which extends that of the queue engine. It is a library
 * of its own, which only tests, fuzzers and the sanitizer build of the daemon link.
 *
 * The invariants are those of one node, and hold whatever a peer sends or a file contains. The
 * simulator checks what holds between the nodes.
 */

struct check;

/** Implements check_layer_fn. The function does nothing on a shard without durable queues. */
void rp_durable_check(struct check *c);
