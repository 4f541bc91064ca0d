/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* What a Deliver stream tells the queues about its backlog; see queue/base/full_link.h. */

#include <stdint.h>

/**
 * A stream is *full* while it has a backlog that moves. A stream that keeps up is not full, and
 * neither is one that pauses because its peer is frozen or cut off. All fields are then 0.
 */
struct rp_link_load {
	uint64_t full_ns;     /**< For how long the stream has been full without a break. */
	uint64_t bytes_per_s; /**< The recent rate, which is not 0 in a full stream. */
	uint64_t backlog_ns;  /**< The time that the unconfirmed bytes need at that rate. */
};
