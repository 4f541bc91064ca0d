/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The checks of Admin.Diagnose for the consumers of this node's queues, and for the sinks. */

#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_report_priv.h>

void diagnose_sinks(struct rp_admin *admin, struct findings *all);

void diagnose_consumer(struct rp_admin *admin, struct findings *all, struct rp_ranking_row *row,
	uint64_t stuck_ns);
