/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The usage of a listener's shared limits by each user, for display to the operator. */

#include <stdint.h>

/** The most users in a list. */
#define RP_CLIENT_USAGE_ROWS 160
/** The size of the longest user name, including the terminator. */
#define RP_CLIENT_USAGE_NAME_BYTES 256

/** The usage of a user at a listener. A resource that the listener lacks is 0. */
struct rp_client_usage {
	/** The user's name, or the source address while authentication is disabled. */
	char name[RP_CLIENT_USAGE_NAME_BYTES];
	uint32_t connections;
	uint32_t sessions;	/**< The requesters and workers of jobs. */
	uint32_t consumers;	/**< The pairs of a connection and a JetStream consumer. */
	uint32_t subscriptions; /**< The subscriptions of core NATS. */
	uint64_t subscription_bytes;
	uint64_t buffer_bytes; /**< The connections, with their buffers and open requests. */
};

/**
 * The users that hold the most of each resource, in no particular order. Connections that have not
 * logged in are not listed.
 */
struct rp_client_usage_list {
	uint32_t count;
	uint32_t omitted; /**< The number of smaller users. */
	struct rp_client_usage rows[RP_CLIENT_USAGE_ROWS];
};
