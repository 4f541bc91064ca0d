/* SPDX-License-Identifier: Apache-2.0 */

/* The command `upgrade finish`, which raises the cluster version. */

#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>

#include "commands.h"

static int report_broadcast_mode(struct client *c)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	Ringpost__V1__NodesReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Nodes", &q.base, &ringpost__v1__nodes_reply__descriptor);
	int rc;

	if (!r)
		return 1;
	printf("the cluster version is %s; without data_dir, the version follows the oldest node and needs no command\n",
		ESCAPED(r->cluster_version));
	rc = r->upgrade_unfinished ? 1 : 0;
	if (rc != 0)
		fputs("ringpostctl: some nodes run an older release; find them with `ringpostctl nodes`, and upgrade them\n",
			stderr);
	ringpost__v1__nodes_reply__free_unpacked(r, NULL);
	return rc;
}

static Ringpost__V1__FinishUpgradeReply *finish_call(struct client *c, bool dry_run)
{
	Ringpost__V1__FinishUpgradeRequest q = RINGPOST__V1__FINISH_UPGRADE_REQUEST__INIT;

	q.dry_run = dry_run;
	return call_unpack(c, "/ringpost.v1.Admin/FinishUpgrade", &q.base,
		&ringpost__v1__finish_upgrade_reply__descriptor);
}

static void print_failure(const Ringpost__V1__FinishUpgradeReply *r, bool is_proposed)
{
	for (size_t i = 0; i < r->n_obstacles; i++)
		fprintf(stderr, "ringpostctl: %s\n", ESCAPED(r->obstacles[i]));
	if (is_proposed)
		fputs("ringpostctl: the raise of the cluster version is not confirmed, but may still take effect; see `ringpostctl doctor`, and repeat the command\n",
			stderr);
	else
		fprintf(stderr, "ringpostctl: the cluster version stays %s\n",
			ESCAPED(r->cluster_version));
}

/* Waits for the obstacles to end, has the raise proposed once, and waits for the result. */
static int raise_version(struct client *c)
{
	Ringpost__V1__FinishUpgradeReply *r = finish_call(c, /* dry_run= */ false);
	bool is_proposed = r && !r->finished && r->n_obstacles == 0;
	uint64_t start_ns = rp_loop_clock_ns();
	int rc;

	while (r && !r->finished && rp_loop_clock_ns() - start_ns < r->patience_ns) {
		bool dry_run = is_proposed || r->n_obstacles > 0;

		ringpost__v1__finish_upgrade_reply__free_unpacked(r, NULL);
		pause_for(c, RETRY_NS, NULL);
		r = finish_call(c, dry_run);
		if (r && !dry_run)
			is_proposed = r->n_obstacles == 0;
	}
	if (!r)
		return 1;
	if (r->finished)
		printf("the cluster version is %s %s\n", is_proposed ? "now" : "already",
			ESCAPED(r->cluster_version));
	else
		print_failure(r, is_proposed);
	rc = r->finished ? 0 : 1;
	ringpost__v1__finish_upgrade_reply__free_unpacked(r, NULL);
	return rc;
}

int upgrade_finish(struct client *c, const struct options *o)
{
	Ringpost__V1__StatusRequest q = RINGPOST__V1__STATUS_REQUEST__INIT;
	Ringpost__V1__StatusReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Status", &q.base, &ringpost__v1__status_reply__descriptor);
	bool is_broadcast;

	if (!r)
		return 1;
	/* A new member that still waits has neither Raft nor shards, and refuses the raise. */
	is_broadcast = !r->raft && r->shards > 0;
	ringpost__v1__status_reply__free_unpacked(r, NULL);
	return is_broadcast ? report_broadcast_mode(c) : raise_version(c);
}
