/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The checks of Admin.Diagnose for the node itself: its conditions, resources, network and users.
 */

#include <node/admin/admin_priv.h>
#include <node/admin/diagnose_report_priv.h>

/** Adds a finding whose text ends with a semicolon and the remedy. */
struct finding *finding_add_with_remedy(
	struct findings *all, bool is_error, const char *check, const char *text);

void diagnose_on_data_warning(void *all, const char *check, const char *text);

/** Reports the health conditions. Several peers that are lost through one port give one finding. */
void diagnose_conditions(struct rp_admin *admin, struct findings *all);

/** An unfinished upgrade is no health condition, because an operator may keep the way back open. */
void diagnose_upgrade(struct rp_admin *admin, struct findings *all);

void diagnose_resources(struct rp_admin *admin, struct findings *all);

void diagnose_restore(struct rp_admin *admin, struct findings *all);

void diagnose_definitions(struct rp_admin *admin, struct findings *all);

void diagnose_certificates(struct rp_admin *admin, struct findings *all);

void diagnose_nats_addresses(struct rp_admin *admin, struct findings *all);

void diagnose_restart(struct rp_admin *admin, struct findings *all);

/** Reports the broken paths between nodes that this node reaches, and thus knows to be running. */
void diagnose_broken_paths(struct rp_admin *admin, struct findings *all);

void diagnose_network(struct rp_admin *admin, struct findings *all);

/** Reports each user at the limit once, although several shards may list that user. */
void diagnose_users(
	struct rp_admin *admin, struct findings *all, const struct rp_queue_users *shards);
