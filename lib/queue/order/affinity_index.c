/* SPDX-License-Identifier: Apache-2.0 */

/* The index of the ready jobs by their affinity keys. See affinity_index.h. */

#include <queue/order/affinity.h>
#include <queue/order/affinity_index.h>
#include <queue/state.h>

/* An index grows to the first size however full the node is, and never beyond the second. */
#define INDEX_JOBS_MIN 256u
#define INDEX_JOBS_MAX 65536u
/* One index takes at most this part of the node's memory. */
#define INDEX_MEMORY_SHARE 32
/* A key takes this many strands to its new owner. Each other strand follows when it is found. */
#define MOVED_STRANDS_MAX 32

/* ---- The orders of the trees ---- */

/* A position in any of the trees. */
struct index_place {
	uint64_t major, minor, id;
};

static bool index_place_before(struct index_place a, const struct index_place *b)
{
	if (a.major != b->major)
		return a.major < b->major;
	if (a.minor != b->minor)
		return a.minor < b->minor;
	return a.id < b->id;
}

static struct index_place place_by_key(const struct affinity_job *job)
{
	return (struct index_place){job->key_hash, (uintptr_t)job->list, affinity_job_id(job)};
}

static struct index_place place_by_list(const struct affinity_job *job)
{
	return (struct index_place){job->owner, (uintptr_t)job->list, affinity_job_id(job)};
}

static struct index_place place_by_age(const struct affinity_job *job)
{
	return (struct index_place){job->owner, job->list->rank.level, affinity_job_id(job)};
}

static bool before_by_key(const struct tree_node *n, const void *place)
{
	const struct affinity_job *job = RP_CONTAINER_OF(n, struct affinity_job, by_key);

	return index_place_before(place_by_key(job), place);
}

static bool before_by_list(const struct tree_node *n, const void *place)
{
	const struct affinity_job *job = RP_CONTAINER_OF(n, struct affinity_job, by_list);

	return index_place_before(place_by_list(job), place);
}

static bool before_by_age(const struct tree_node *n, const void *place)
{
	const struct affinity_job *job = RP_CONTAINER_OF(n, struct affinity_job, by_age);

	return index_place_before(place_by_age(job), place);
}

/* ---- Strands ---- */

/* Returns the oldest job of a key's first strand whose list has at least this address, or NULL. */
static struct affinity_job *strand_seek(
	const struct affinity_index *index, uint64_t key_hash, uintptr_t list_address)
{
	struct index_place place = {key_hash, list_address, /* id= */ 0};
	struct tree_node *n = tree_seek(index->by_key, before_by_key, &place);
	struct affinity_job *job = n ? RP_CONTAINER_OF(n, struct affinity_job, by_key) : NULL;

	return job && job->key_hash == key_hash ? job : NULL;
}

/* Returns the oldest job of the index that has the key and the list of `job`, or NULL. */
static struct affinity_job *strand_first(
	const struct affinity_index *index, const struct affinity_job *job)
{
	struct affinity_job *first = strand_seek(index, job->key_hash, (uintptr_t)job->list);

	return first && first->list == job->list ? first : NULL;
}

/* Files a strand, of which `job` is the oldest job, under an owner. */
static void strand_file(struct affinity_index *index, struct affinity_job *job, uint64_t owner)
{
	struct index_place place;

	job->owner = owner;
	job->is_first = true;
	place = place_by_list(job);
	tree_insert(&index->by_list, &job->by_list, before_by_list, &place);
	place = place_by_age(job);
	tree_insert(&index->by_age, &job->by_age, before_by_age, &place);
}

static void strand_unfile(struct affinity_index *index, struct affinity_job *job)
{
	job->is_first = false;
	tree_remove(&index->by_list, &job->by_list);
	tree_remove(&index->by_age, &job->by_age);
}

static void strand_move(struct state *s, struct affinity_job *job, uint64_t owner)
{
	strand_unfile(s->affinity_index, job);
	strand_file(s->affinity_index, job, owner);
	work_spend(s->qs, RP_COST_ITEM);
}

static uint64_t owner_of_consumer(const struct consumer *c)
{
	return c->by_uuid.key;
}

/* Returns the owner of a key, or 0 if the queue does not remember the key. */
static uint64_t owner_of_key(const struct state *s, uint64_t key_hash)
{
	const struct affinity_key *key = affinity_find(s, key_hash);

	return key ? state_hash(s, (struct rp_span){key->consumer, RP_UUID_BYTES}) : 0;
}

void affinity_index_move(struct state *s, uint64_t key_hash, const struct consumer *c)
{
	struct affinity_job *first = strand_seek(s->affinity_index, key_hash, 0);

	for (unsigned i = 0; first && i < MOVED_STRANDS_MAX; i++) {
		strand_move(s, first, owner_of_consumer(c));
		first = strand_seek(s->affinity_index, key_hash, (uintptr_t)first->list + 1);
	}
}

/* ---- Adding and removing jobs ---- */

bool affinity_index_is_full(const struct state *s)
{
	const struct memory *memory = s->memory;
	uint64_t limit_bytes =
		__atomic_load_n(&memory->allocator->budget->limit_bytes, __ATOMIC_RELAXED);
	uint64_t count = s->affinity_index->by_id.count;

	if (count < INDEX_JOBS_MIN)
		return false;
	if (count >= INDEX_JOBS_MAX)
		return true;
	if (count * sizeof(struct affinity_job) >= limit_bytes / INDEX_MEMORY_SHARE)
		return true;
	return !memory_fits(memory, 0, MEMORY_NEW_WORK);
}

/* Returns the affinity key of a job, which even a queue on disk has in memory. May be empty. */
static struct rp_span job_affinity_key(const struct log_ref *r)
{
	struct rp_message m = log_summary(r);
	struct rp_fields fields;

	return rp_fields_read(&fields, &m) ? fields.attributes.affinity : (struct rp_span){0};
}

/* Adds a ready entry to the index, if the entry is a job with an affinity key. */
static void index_insert(const struct entry *e, const struct log_ref *r)
{
	struct state *s = e->owner;
	struct affinity_index *index = s->affinity_index;
	struct affinity_job *job, *first;
	struct index_place place;
	struct rp_span key;

	work_spend(s->qs, RP_COST_ITEM);
	if (e->kind != ENTRY_JOB)
		return;
	key = job_affinity_key(r);
	if (key.length == 0)
		return;
	job = memory_alloc(s->memory, sizeof(*job));
	*job = (struct affinity_job){.list = e->list, .key_hash = state_hash(s, key)};
	rp_hmap_add(&index->by_id, &job->by_id, e->id);
	first = strand_first(index, job);
	place = place_by_key(job);
	tree_insert(&index->by_key, &job->by_key, before_by_key, &place);
	if (first && affinity_job_id(first) < e->id)
		return;
	/* A job that has come back can be older than the rest of its strand. */
	if (first)
		strand_unfile(index, first);
	strand_file(index, job, owner_of_key(s, job->key_hash));
}

void affinity_index_open(struct state *s)
{
	if (s->affinity_index)
		return;
	s->affinity_index = memory_alloc(s->memory, sizeof(*s->affinity_index));
	*s->affinity_index = (struct affinity_index){0};
}

void affinity_index_append(const struct entry *e, const struct log_ref *r)
{
	index_insert(e, r);
	e->owner->affinity_index->end_id = e->id + 1;
}

void affinity_index_add(const struct entry *e, const struct log_ref *r)
{
	struct state *s = e->owner;

	/* A newer entry is left to affinity_index_append(). */
	if (e->id >= s->affinity_index->end_id)
		return;
	if (s->policy->affinity_wait_ns && !affinity_index_is_full(s))
		index_insert(e, r);
}

void affinity_index_remove(struct entry *e)
{
	struct state *s = e->owner;
	struct affinity_index *index = s->affinity_index;
	struct rp_hmap_node *n = rp_hmap_find(&index->by_id, e->id);
	struct affinity_job *job;

	if (!n)
		return;
	job = RP_CONTAINER_OF(n, struct affinity_job, by_id);
	rp_hmap_delete(&index->by_id, &job->by_id);
	tree_remove(&index->by_key, &job->by_key);
	if (job->is_first) {
		struct affinity_job *next = strand_first(index, job);

		strand_unfile(index, job);
		if (next)
			strand_file(index, next, job->owner);
	}
	memory_free(s->memory, job, sizeof(*job));
	work_spend(s->qs, RP_COST_ITEM);
}

void affinity_index_expire(struct state *s)
{
	struct affinity_index *index = s->affinity_index;

	if (!index || index->by_id.count > 0)
		return;
	/* `end_id` keeps a backlog without keys from being searched again. */
	if (s->policy->affinity_wait_ns && s->backlog.entries[ENTRY_READY] > 0)
		return;
	rp_hmap_free(&index->by_id);
	memory_free(s->memory, index, sizeof(*index));
	s->affinity_index = NULL;
}

/* ---- A consumer's jobs ---- */

/*
 * Returns a job that is filed under a consumer, if the consumer still has the job's key. Otherwise
 * files the job's strand under the key's present owner, and returns NULL.
 */
static struct affinity_job *confirm_owner(const struct consumer *c, struct affinity_job *job)
{
	uint64_t owner = owner_of_key(c->owner, job->key_hash);

	if (owner == job->owner)
		return job;
	strand_move(c->owner, job, owner);
	return NULL;
}

struct affinity_job *affinity_index_on_list(const struct consumer *c, const struct ready_list *list)
{
	struct index_place place = {owner_of_consumer(c), (uintptr_t)list, /* id= */ 0};
	struct tree_node *n = tree_seek(c->owner->affinity_index->by_list, before_by_list, &place);
	struct affinity_job *job = n ? RP_CONTAINER_OF(n, struct affinity_job, by_list) : NULL;

	if (!job || job->owner != place.major || job->list != list)
		return NULL;
	return confirm_owner(c, job);
}

struct affinity_job *affinity_index_from(
	const struct consumer *c, const struct ready_list *list, uint64_t id)
{
	struct index_place place = {owner_of_consumer(c), list->rank.level, id};
	struct tree_node *n = tree_seek(c->owner->affinity_index->by_age, before_by_age, &place);
	struct affinity_job *job = n ? RP_CONTAINER_OF(n, struct affinity_job, by_age) : NULL;

	if (!job || job->owner != place.major || job->list->rank.level != list->rank.level)
		return NULL;
	return confirm_owner(c, job);
}
