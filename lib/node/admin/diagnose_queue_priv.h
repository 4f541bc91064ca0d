/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The checks of Admin.Diagnose for the queues that this node dispatches. */

#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_report_priv.h>

void diagnose_racks(struct rp_admin *admin, struct findings *all);

void diagnose_queues(struct findings *all, struct rp_ranking *queues);
