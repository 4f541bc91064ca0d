/* SPDX-License-Identifier: Apache-2.0 */

/* The commands that change the members of a cluster. */

#include <stdio.h>
#include <stdlib.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include "commands.h"

/* The survivors of a forced cluster get this long to elect a leader. */
#define FORCE_WAIT_NS (60 * RP_NS_PER_S)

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
 * @return The id, or 0 after printing the failure.
 */
static uint64_t member_find(struct client *c, const char *name)
{
	Etcdserverpb__MemberListRequest q = ETCDSERVERPB__MEMBER_LIST_REQUEST__INIT;
	Etcdserverpb__MemberListResponse *list = call_unpack(c, "/etcdserverpb.Cluster/MemberList",
		&q.base, &etcdserverpb__member_list_response__descriptor);
	unsigned matches = 0;
	uint64_t id = 0;

	if (!list)
		return 0;
	for (size_t i = 0; i < list->n_members; i++) {
		if (!is_named(list->members[i], name))
			continue;
		id = list->members[i]->id;
		matches++;
	}
	etcdserverpb__member_list_response__free_unpacked(list, NULL);
	if (matches == 1)
		return id;
	fprintf(stderr, "ringpostctl: %s \"%s\"; see `etcdctl member list`\n",
		matches > 0 ? "give an id, because several members have the name"
			    : "no member has the name or id",
		ESCAPED(name));
	return 0;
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
	uint64_t id = member_find(c, o->argv[0]);

	if (id == 0)
		return 1;
	if (remove_by_id(c, id, o->accept_loss) != 0)
		return 1;
	printf("member %s is removed\n", ESCAPED(o->argv[0]));
	return 0;
}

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
