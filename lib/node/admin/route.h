/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Builds the per-node entries of an Admin.Route response. A place is a node that has consumers of
 * the queue. Queues on the shards and queues in Redis both use these functions, on the control
 * thread.
 */

#include <node/admin/method.h>

struct Ringpost__V1__RoutePlace;

/** The storage for one place: the protobuf message, the node's name and the hops. */
struct admin_place;

/**
 * Allocates an array of RP_PEERS_MAX places, and aborts if memory runs out. Release the array with
 * free().
 */
struct admin_place *admin_places_new(void);

/**
 * Initializes places[i] for `node`, without hops. Returns its message, which points into `places`.
 */
struct Ringpost__V1__RoutePlace *admin_place_init(
	struct rp_admin *admin, struct admin_place *places, uint32_t i, uint64_t node);

/**
 * Appends a hop to a place. A place has at most three hops.
 *
 * @param step A string literal such as "put", "forward" or "deliver".
 * @param way A string literal that names the path; see RouteHop in admin.proto.
 */
void admin_place_hop(struct Ringpost__V1__RoutePlace *place, const char *step, uint64_t from,
	uint64_t to, const char *way);

/**
 * Returns the value of the key /q/{name}, or an empty span. The span is valid until the store
 * changes.
 */
struct rp_span admin_dispatcher_record(struct rp_kv *kv, struct rp_span name);
