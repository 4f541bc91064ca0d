/* SPDX-License-Identifier: Apache-2.0 */

/* The commands that change the members of a cluster. */

#include <stdio.h>
#include <stdlib.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "commands.h"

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
