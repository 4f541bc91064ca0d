/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Runs the daemon's stop guard (node/raft_adapter/stop_guard.h) beside each Raft member. The guard
 * decides whether a node may drain, and how long a node waits after SIGTERM.
 */

#include <node/raft_adapter/stop_report.h>

#include "scenario.h"

/** Gives a Raft member that has started a new guard. */
void stops_on_member_started(unsigned node);

/** Runs the guard of a member, and returns the time by which the guard must run again. */
uint64_t stops_run(unsigned node);

/** Implements sim_hooks.leave with rp_stop_guard_leave(). */
bool stops_leave(void *unused, unsigned node);

/**
 * Returns true if a node has begun to leave so late that another node had stopped waiting for it.
 *
 * @param stopped Has a bit for each node that was told to stop at the same moment.
 */
bool stops_is_straggler(unsigned node, unsigned stopped);

/** Calls rp_stop_guard_intend(), if a node has a Raft member. */
void stops_intend(unsigned node, enum rp_stop_kind kind, bool is_firm);

/** Returns the report of a node's guard. Without a Raft member, every stop is safe. */
const struct rp_stop_report *stops_report(unsigned node);
