/* SPDX-License-Identifier: Apache-2.0 */

/* The commands that change the members of a cluster. */

#include <stdio.h>
#include <stdlib.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include "cluster.h"
#include "commands.h"

/* The survivors of a forced cluster get this long to elect a leader. */
#define FORCE_WAIT_NS (60 * RP_NS_PER_S)
/* A waiting node that can add itself does so within this many pauses of RETRY_NS. */
#define SELF_JOIN_PAUSES 20

/* Returns the members, which the caller frees, or NULL after printing the failure. */
static Etcdserverpb__MemberListResponse *members_fetch(struct client *c)
{
	Etcdserverpb__MemberListRequest q = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;

	return call_unpack(c, "/etcdserverpb.Cluster/MemberList", &q.base,
		&etcdserverpb__member_list_response__descriptor);
}

/* Returns true if `name` is the name or the hexadecimal id of a member. */
static bool is_named(const Etcdserverpb__Member *member, const char *name)
{
	char *end;
	uint64_t id = strtoull(name, &end, 16);

	if (name[0] == '\0')
		return false;
	return strcmp(member->name, name) == 0 || (*end == '\0' && id == member->id);
}

/*
 * Finds a member by its name or id, also if the member is down.
 *
 * @return An element of `list`, or NULL after printing the failure.
 */
static const Etcdserverpb__Member *member_find(
	const Etcdserverpb__MemberListResponse *list, const char *name)
{
	const Etcdserverpb__Member *found = NULL;
	unsigned matches = 0;

	for (size_t i = 0; i < list->n_members; i++) {
		if (!is_named(list->members[i], name))
			continue;
		found = list->members[i];
		matches++;
	}
	if (matches == 1)
		return found;
	fprintf(stderr, "ringpostctl: %s \"%s\"; see `etcdctl member list`\n",
		matches > 0 ? "give an id, because several members have the name"
			    : "no member has the name or id",
		ESCAPED(name));
	return NULL;
}

/* Removes a member. Returns 0, or 1 after printing the failure. */
static int remove_by_id(struct client *c, uint64_t id, bool accepts_loss)
{
	Etcdserverpb__MemberRemoveRequest q = ETCDSERVERPB__MEMBER_REMOVE_REQUEST__INIT;
	struct response r = {0};
	int rc;

	q.id = id;
	c->accepts_loss = accepts_loss;
	rc = call(c, "/etcdserverpb.Cluster/MemberRemove", &q.base, &r);
	c->accepts_loss = false;
	free(r.data);
	return rc;
}

int member_remove(struct client *c, const struct options *o)
{
	Etcdserverpb__MemberListResponse *list = members_fetch(c);
	const Etcdserverpb__Member *member = list ? member_find(list, o->argv[0]) : NULL;
	int rc = member ? remove_by_id(c, member->id, o->accept_loss) : 1;

	etcdserverpb__member_list_response__free_unpacked(list, NULL);
	if (rc != 0)
		return rc;
	printf("member %s is removed\n", ESCAPED(o->argv[0]));
	return 0;
}

/* ---- member replace ---- */

/*
 * Returns 0 if the connected node has no contact with a permanent member, or 1 after printing the
 * failure.
 */
static int require_absence(struct client *c, uint64_t id, const char *name)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	Ringpost__V1__NodesReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Nodes", &q.base, &ringpost__v1__nodes_reply__descriptor);
	bool is_running = false, is_edge = false;

	if (!r)
		return 1;
	for (size_t i = 0; i < r->n_nodes; i++) {
		if (r->nodes[i]->node != id)
			continue;
		is_running |= r->nodes[i]->self || r->nodes[i]->connected;
		is_edge |= r->nodes[i]->edge;
	}
	ringpost__v1__nodes_reply__free_unpacked(r, NULL);
	if (is_edge)
		fprintf(stderr,
			"ringpostctl: member %s is an edge node, which needs no replacement; start the node again\n",
			ESCAPED(name));
	else if (is_running)
		fprintf(stderr,
			"ringpostctl: member %s is running with its data; stop that node first, or give the new node another name\n",
			ESCAPED(name));
	return is_edge || is_running;
}

/*
 * Returns true if a node with the name or the first peer URL of a removed member has added itself.
 */
static bool has_successor(struct client *c, const Etcdserverpb__Member *old)
{
	Etcdserverpb__MemberListResponse *list = members_fetch(c);
	bool found = false;

	for (size_t i = 0; list && i < list->n_members; i++) {
		const Etcdserverpb__Member *m = list->members[i];

		if (m->id == old->id)
			continue;
		found |= is_named(m, old->name);
		if (m->n_peerurls > 0 && old->n_peerurls > 0)
			found |= strcmp(m->peerurls[0], old->peerurls[0]) == 0;
	}
	etcdserverpb__member_list_response__free_unpacked(list, NULL);
	return found;
}

/* Adds a member at the URLs of a removed member. Returns 0, or 1 after printing the failure. */
static int reserve_urls(struct client *c, const Etcdserverpb__Member *old)
{
	Etcdserverpb__MemberAddRequest q = ETCDSERVERPB__MEMBER_ADD_REQUEST__INIT;
	struct response r = {0};

	q.peerurls = old->peerurls;
	q.n_peerurls = old->n_peerurls;
	q.islearner = old->islearner;
	call_silently(c, "/etcdserverpb.Cluster/MemberAdd", &q.base, &r);
	free(r.data);
	if (!r.failed || has_successor(c, old))
		return 0;
	fprintf(stderr,
		"ringpostctl: the old member is removed, but the new member is not added: %s; run `etcdctl member add` unless the new node has the cluster's secret\n",
		ESCAPED(r.text));
	return 1;
}

static int replace(struct client *c, const Etcdserverpb__Member *old, const struct options *o)
{
	const char *name = o->argv[0];

	if (require_absence(c, old->id, name) != 0)
		return 1;
	if (remove_by_id(c, old->id, o->accept_loss) != 0)
		return 1;
	/* The waiting node goes first, because that node may have another address. */
	for (unsigned i = 0; i < SELF_JOIN_PAUSES; i++) {
		if (has_successor(c, old)) {
			printf("member %s is replaced, and the new node is joining\n",
				ESCAPED(name));
			return 0;
		}
		pause_for(c, RETRY_NS, NULL);
	}
	if (reserve_urls(c, old) != 0)
		return 1;
	printf("member %s is replaced; a node with an empty data_dir and the same peer URL takes its place\n",
		ESCAPED(name));
	return 0;
}

int member_replace(struct client *c, const struct options *o)
{
	Etcdserverpb__MemberListResponse *list = members_fetch(c);
	const Etcdserverpb__Member *old = list ? member_find(list, o->argv[0]) : NULL;
	int rc = old ? replace(c, old, o) : 1;

	etcdserverpb__member_list_response__free_unpacked(list, NULL);
	return rc;
}

/* ---- force-new-cluster ---- */

static Ringpost__V1__ForceNewClusterReply *force_call(
	struct client *c, const struct options *o, bool accept_loss)
{
	Ringpost__V1__ForceNewClusterRequest q = RINGPOST__V1__FORCE_NEW_CLUSTER_REQUEST__INIT;

	q.survivors = o->argv;
	q.n_survivors = (size_t)o->argc;
	q.accept_loss = accept_loss;
	return call_unpack(c, "/ringpost.v1.Admin/ForceNewCluster", &q.base,
		&ringpost__v1__force_new_cluster_reply__descriptor);
}

/* Returns true if a member responds and knows a Raft leader. */
static bool reports_leader(struct cluster *cluster, struct member *m)
{
	Ringpost__V1__StatusRequest q = RINGPOST__V1__STATUS_REQUEST__INIT;
	Ringpost__V1__StatusReply *r = cluster_call(cluster, m, "Status", &q.base);
	bool has_leader = r && r->raft && r->raft->leader != 0;

	ringpost__v1__status_reply__free_unpacked(r, NULL);
	return has_leader;
}

/*
 * Checks that no other member in reach has a leader. The connected node may only be cut off from a
 * working majority, which a forced cluster would remove. Returns 0, or 1 after printing the
 * failure.
 */
static int require_no_leader(struct client *c, const struct options *o)
{
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	for (size_t i = 0; rc == 0 && i < cluster.count; i++) {
		struct member *m = &cluster.members[i];

		if (m->view->self || !m->view->connected)
			continue;
		if (!reports_leader(&cluster, m))
			continue;
		fprintf(stderr,
			"ringpostctl: member %s reports that the cluster has a leader, so no majority is lost; run `ringpostctl doctor` at that member\n",
			MEMBER_NAME(m));
		rc = 1;
	}
	cluster_close(&cluster);
	return rc;
}

/* Waits until the forced cluster serves. Returns 0, or 1 after printing the failure. */
static int await_forced_cluster(struct client *c, const struct options *o)
{
	for (uint64_t waited_ns = 0; waited_ns < FORCE_WAIT_NS; waited_ns += RETRY_NS) {
		Ringpost__V1__ForceNewClusterReply *r = force_call(c, o, /* accept_loss= */ false);
		bool is_done;

		if (!r)
			return 1;
		is_done = r->serving && r->n_others == 0;
		ringpost__v1__force_new_cluster_reply__free_unpacked(r, NULL);
		if (is_done)
			return 0;
		pause_for(c, RETRY_NS, NULL);
	}
	fputs("ringpostctl: the survivors have no leader yet; check that all of them run, reach each other and have disk space, or repeat the command with those that do\n",
		stderr);
	return 1;
}

int force_new_cluster(struct client *c, const struct options *o)
{
	Ringpost__V1__ForceNewClusterReply *first;
	int rc;

	if (!o->accept_loss)
		return bad_usage(
			"a forced cluster loses the writes that reached no survivor; confirm with --accept-loss");
	if (o->local)
		return bad_usage("a forced cluster concerns all survivors; omit --local");
	if (require_no_leader(c, o) != 0)
		return 1;
	first = force_call(c, o, /* accept_loss= */ true);
	if (!first)
		return 1;
	rc = await_forced_cluster(c, o);
	for (size_t i = 0; rc == 0 && i < first->n_others; i++)
		printf("member %s is removed\n", ESCAPED(first->others[i]));
	if (rc == 0)
		puts("the new cluster has a leader; `ringpostctl recover --all --dry-run` shows the offline queues");
	ringpost__v1__force_new_cluster_reply__free_unpacked(first, NULL);
	return rc;
}
