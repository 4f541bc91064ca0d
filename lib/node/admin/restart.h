/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lets Admin calls wait for the restart check (restart_report.h). One check runs at a time, and
 * serves all calls that have arrived before its start. All functions run on the control thread.
 */

#include <node/admin/admin.h>
#include <node/admin/restart_report.h>

/** Continues a call after the check. `argument` is that of admin_restart_await(). */
typedef void (*admin_restart_fn)(struct rp_grpc_call *call, uint64_t argument, void *ctx);

/** Allocates `admin->restart`, which admin_restart_fini() frees. Returns 0. */
int admin_restart_init(struct rp_admin *admin);

/** Frees the state, including the calls that still wait. */
void admin_restart_fini(struct rp_admin *admin);

/**
 * Calls `resume` when there is a report that is recent enough, unless the call is cancelled first.
 *
 * @param age_max_ns The age up to which the last report serves at once. With 0, the call waits for
 *   a check that starts after now.
 */
void admin_restart_await(struct rp_admin *admin, struct rp_grpc_call *call, uint64_t age_max_ns,
	admin_restart_fn resume, uint64_t argument, void *ctx);

/** Forgets a cancelled call. Returns false if the call was not waiting for a check. */
bool admin_restart_cancel(struct rp_admin *admin, const struct rp_grpc_call *call);

/** Returns the last report, which the next check overwrites. */
const struct rp_restart_report *admin_restart_report(const struct rp_admin *admin);
