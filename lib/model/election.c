/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Orders the claims to a queue, chooses epochs, and counts the network hops of a route. record.h
 * declares and documents the functions.
 */

#include <base/util/assert.h>
#include <model/record.h>

/* Time-based epochs count from 2026-01-01 00:00:00 UTC, given here in minutes since 1970. */
#define EPOCH_ORIGIN_MINUTES (1767225600ull / 60)
#define US_PER_MINUTE 60000000ull

int rp_route_dispatcher_compare(
	uint32_t epoch_a, uint64_t node_a, uint32_t epoch_b, uint64_t node_b)
{
	if (epoch_a != epoch_b)
		return epoch_a < epoch_b ? -1 : 1;
	return (node_a > node_b) - (node_a < node_b);
}

uint32_t rp_route_epoch_next(uint32_t epoch_seen, uint64_t wall_us)
{
	uint64_t minutes = wall_us / US_PER_MINUTE;
	uint64_t next = (uint64_t)epoch_seen + 1;

	minutes = minutes > EPOCH_ORIGIN_MINUTES ? minutes - EPOCH_ORIGIN_MINUTES : 0;
	/* Ignore a clock that is beyond the range of epochs, so that claims remain possible. */
	if (minutes <= RP_EPOCH_MAX)
		next = RP_MAX(next, minutes);
	return next <= RP_EPOCH_MAX ? (uint32_t)next : 0;
}

/* Returns the number of network hops between two nodes: 0 for the same node, otherwise 1. */
static uint32_t route_hop(uint64_t from, uint64_t to)
{
	return from != to;
}

uint32_t rp_route_cost_leg(
	uint32_t nodes, uint64_t producer, uint64_t dispatcher, uint64_t consumer)
{
	if (!dispatcher)
		return nodes > 0 ? nodes - 1 : 0;
	return route_hop(producer, dispatcher) + route_hop(dispatcher, consumer);
}

uint32_t rp_route_cost_round_trip(uint32_t nodes, uint64_t requester, uint64_t worker,
	uint64_t request_dispatcher, uint64_t reply_dispatcher)
{
	return rp_route_cost_leg(nodes, requester, request_dispatcher, worker) +
	       rp_route_cost_leg(nodes, worker, reply_dispatcher, requester);
}

uint32_t rp_route_cost_ack(uint64_t node, uint64_t dispatcher)
{
	return route_hop(node, dispatcher);
}
