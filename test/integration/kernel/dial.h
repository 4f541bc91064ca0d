/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Opens connections from our TCP stack to a kernel server, for test_interop.py.
 *
 * Each connection sends its bytes, half-closes, and reads until the peer's FIN. With `peer_first`,
 * the connection waits for the peer's bytes and FIN before sending. The two modes cover both orders
 * of a half-close.
 */

#include <stdbool.h>
#include <stdint.h>

#include <net/tcp/tcp.h>

struct dial_plan {
	struct rp_endpoint peer; /* Family 0 disables dialing. */
	uint32_t total, at_once, bytes;
	bool peer_first;
	bool ecn; /* Request ECN. */
};

/** Returns the counters of the dialed connections. */
struct dial_counts {
	uint64_t begun, good, refused_sends;
	uint64_t bad_bytes, short_streams; /* Corrupt bytes and incomplete connections. */
	uint64_t closed[RP_CLOSE_NOMEM + 1];
};

/** Stores the plan, the stack to dial from, and the pool for payload mbufs. */
void dial_begin(const struct dial_plan *plan, struct rp_tcp_stack *stack, struct rte_mempool *pool);

/** Opens connections up to the plan's limits. Call once per loop iteration. */
void dial_turn(uint64_t now_ns);

/** Returns true after all planned connections have been opened and closed. */
bool dial_done(void);
const struct dial_counts *dial_counts(void);
