/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * What Admin.Diagnose learns about the sinks, which are consumers inside the node that write to a
 * database. All functions and callbacks run on the control thread.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

struct rp_admin;

/** A queue or a key prefix that a sink of this node writes to a table. */
struct rp_admin_sink {
	const char *database; /**< The product's name. */
	struct rp_span source;
	bool is_prefix;
	const char *table;
	uint32_t failures; /**< Consecutive failures. The remaining fields count only above 0. */
	const char *error, *remedy;
	bool may_blame_message; /**< The sink may continue if the oldest message is removed. */
};

/** Receives the sinks. The argument `sink` and its strings are valid only during the call. */
struct rp_admin_sink_visitor {
	void (*visit)(void *ctx, const struct rp_admin_sink *sink);
	void *ctx;
};

/** Passes each sink of this node to `visitor`. */
typedef void (*rp_admin_sinks_fn)(void *ctx, struct rp_admin_sink_visitor *visitor);

/**
 * Makes the service diagnose the sinks that `fn` lists.
 *
 * @param uuid The consumer UUID of all sinks, which must outlive the service.
 */
void rp_admin_set_sinks(
	struct rp_admin *admin, const uint8_t *uuid, rp_admin_sinks_fn fn, void *ctx);
