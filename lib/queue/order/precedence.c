/* SPDX-License-Identifier: Apache-2.0 */

/* The index of the resubmitted jobs that are ready. See precedence.h. */

#include <base/util/assert.h>
#include <queue/order/precedence.h>
#include <queue/state.h>

/* A position in the order of the index. */
struct place {
	const struct message_group *group;
	unsigned level;
	uintptr_t list;
	uint64_t id;
};

static struct place place_of(const struct entry *e)
{
	return (struct place){e->list->group, e->list->rank.level, (uintptr_t)e->list, e->id};
}

static struct resubmitted_job *job_of(const struct tree_node *n)
{
	return RP_CONTAINER_OF(n, struct resubmitted_job, node);
}

static bool job_before(const struct tree_node *n, const void *key)
{
	const struct place own = place_of(job_of(n)->entry);
	const struct place *other = key;

	if (own.group != other->group)
		return (uintptr_t)own.group < (uintptr_t)other->group;
	if (own.level != other->level)
		return own.level < other->level;
	if (own.list != other->list)
		return own.list < other->list;
	return own.id < other->id;
}

void precedence_add(struct entry *e)
{
	struct resubmitted_job *job = memory_alloc(e->owner->memory, sizeof(*job));
	const struct place place = place_of(e);

	job->entry = e;
	tree_insert(&e->owner->ready.resubmitted, &job->node, job_before, &place);
}

void precedence_remove(struct entry *e)
{
	const struct place place = place_of(e);
	struct tree_node *n = tree_seek(e->owner->ready.resubmitted, job_before, &place);

	RP_ASSERT(n && job_of(n)->entry == e);
	tree_remove(&e->owner->ready.resubmitted, n);
	memory_free(e->owner->memory, job_of(n), sizeof(struct resubmitted_job));
}

struct entry *precedence_next(
	const struct state *s, const struct ready_list *list, const struct entry *earlier)
{
	struct place place = {list->group, list->rank.level};
	const struct tree_node *n;
	struct entry *e;

	if (earlier)
		place.list = (uintptr_t)earlier->list + 1;
	n = tree_seek(s->ready.resubmitted, job_before, &place);
	if (!n)
		return NULL;
	e = job_of(n)->entry;
	return e->list->group == place.group && e->list->rank.level == place.level ? e : NULL;
}
