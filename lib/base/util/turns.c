/* SPDX-License-Identifier: Apache-2.0 */

/* A queue in which owners take turns; see turns.h. */

#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/turns.h>

/* An owner, whose members are lines, or a line, whose members are items. No group is empty. */
struct rp_turn_group {
	struct rp_turn place; /* `place.group` is NULL for an owner. */
	struct rp_hmap_node node;
	struct rp_list members;
	struct rp_list newcomer; /* A place on rp_turns.newcomers. */
};

static struct rp_turn_group *first_group(const struct rp_list *members)
{
	return rp_list_entry(members->next, struct rp_turn_group, place.link);
}

static struct rp_list *members_of(struct rp_turns *turns, struct rp_turn_group *parent)
{
	return parent ? &parent->members : &turns->owners;
}

/* Finds or creates the line `id` of the owner `parent`, or the owner `id` if `parent` is NULL. */
static struct rp_turn_group *group_open(
	struct rp_turns *turns, struct rp_turn_group *parent, uint64_t id)
{
	uint64_t key = id + (uintptr_t)parent;
	struct rp_turn_group *group;

	for (struct rp_hmap_node *n = rp_hmap_find(&turns->groups, key); n; n = n->next) {
		group = RP_CONTAINER_OF(n, struct rp_turn_group, node);
		if (n->key == key && group->place.group == parent)
			return group;
	}
	group = rp_malloc(sizeof(*group));
	group->place.group = parent;
	rp_list_init(&group->members);
	rp_list_init(&group->newcomer);
	if (parent && turns->favours_newcomers)
		rp_list_push_back(&turns->newcomers, &group->newcomer);
	rp_list_push_back(members_of(turns, parent), &group->place.link);
	rp_hmap_add(&turns->groups, &group->node, key);
	return group;
}

void rp_turns_init(struct rp_turns *turns)
{
	*turns = (struct rp_turns){0};
	rp_list_init(&turns->owners);
	rp_list_init(&turns->newcomers);
}

void rp_turns_free(struct rp_turns *turns)
{
	RP_ASSERT(rp_list_empty(&turns->owners));
	rp_hmap_free(&turns->groups);
}

void rp_turns_add(struct rp_turns *turns, struct rp_turn *item, uint64_t owner, uint64_t line)
{
	struct rp_turn_group *parent = group_open(turns, NULL, owner);

	RP_ASSERT(!rp_turn_is_queued(item));
	item->group = group_open(turns, parent, line);
	rp_list_push_back(&item->group->members, &item->link);
}

static bool serves_newcomer(const struct rp_turns *turns)
{
	return turns->is_newcomers_turn && !rp_list_empty(&turns->newcomers);
}

/* Returns the line whose turn it is. The queue must not be empty. */
static struct rp_turn_group *first_line(const struct rp_turns *turns)
{
	if (serves_newcomer(turns))
		return rp_list_entry(turns->newcomers.prev, struct rp_turn_group, newcomer);
	return first_group(&first_group(&turns->owners)->members);
}

struct rp_turn *rp_turns_first(const struct rp_turns *turns)
{
	if (rp_list_empty(&turns->owners))
		return NULL;
	return rp_list_entry(first_line(turns)->members.next, struct rp_turn, link);
}

static void rotate(struct rp_list *list)
{
	struct rp_list *first = rp_list_pop_front(list);

	RP_ASSERT(first != NULL);
	rp_list_push_back(list, first);
}

void rp_turns_pass(struct rp_turns *turns)
{
	bool was_newcomer = serves_newcomer(turns);

	rp_list_unlink(&first_line(turns)->newcomer);
	turns->is_newcomers_turn = !was_newcomer;
	if (was_newcomer)
		return;
	rotate(&first_group(&turns->owners)->members);
	rotate(&turns->owners);
}

void rp_turns_remove(struct rp_turns *turns, struct rp_turn *item)
{
	struct rp_turn_group *group = item->group;

	RP_ASSERT(group != NULL);
	rp_list_remove(&item->link);
	item->group = NULL;
	while (group && rp_list_empty(&group->members)) {
		struct rp_turn_group *parent = group->place.group;

		rp_list_remove(&group->place.link);
		rp_list_remove(&group->newcomer);
		rp_hmap_remove(&turns->groups, &group->node);
		free(group);
		group = parent;
	}
}

struct rp_turn *rp_turns_take(struct rp_turns *turns)
{
	struct rp_turn *item = rp_turns_first(turns);

	if (item)
		rp_turns_pass(turns);
	return item;
}
