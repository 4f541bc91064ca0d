/* SPDX-License-Identifier: Apache-2.0 */

/* Ready lists, their edges to pools, and the order in which they are served. See ready.h. */

#include <queue/schedule/group.h>
#include <queue/schedule/message_group.h>
#include <queue/schedule/pool.h>
#include <queue/schedule/ready.h>
#include <queue/state.h>

/* The number of consumers that are compared for each delivery. */
#define CHOICE_WIDTH 8
/* A queue keeps this many empty lists for reuse, and two more for each pool. */
#define EMPTY_LISTS_MIN 16
/* A queue may have this many edges, and four more for each pool, however full the node is. */
#define EDGES_MIN 1024
#define EDGES_RETRY_NS (100 * RP_NS_PER_MS)
/* However full the node is, a queue's lists may name this many filters, and 32 more per pool. */
#define REFERENCES_MIN 8192
/* A message that matches no more filters than this gets a list, however full the node is. */
#define FEW_FILTERS 16
/* A heap of ids is weeded when the heap is this much longer than twice its messages. */
#define STALE_IDS_MIN 16
/* The approximate memory of a list together with its message group and one edge. */
#define GROUPED_LIST_BYTES 512

/* Says that a pool may take the messages of a list. */
struct edge {
	/* A place in pool.waiting. The rank is never worse than that of the list's first message.
	 */
	struct rank rank;
	struct rp_list at_list; /* A place on ready_list.active or ready_list.inactive. */
	struct rp_list at_pool; /* A place on pool.edges or pool.rejected. */
	struct ready_list *list;
	struct pool *pool;
};

/* ---- Ranks ---- */

static bool turn_before(struct turn a, struct turn b)
{
	return a.id != b.id ? a.id < b.id : (int32_t)(a.serial - b.serial) < 0;
}

/*
 * Compares two messages of one priority. A message joins the line when the message arrives, or at
 * the last delivery from its group if that is later.
 */
static bool line_before(uint64_t a_id, struct turn a, uint64_t b_id, struct turn b)
{
	uint64_t x = RP_MAX(a_id, (uint64_t)a.id), y = RP_MAX(b_id, (uint64_t)b.id);

	if (x != y)
		return x < y;
	return a.id == b.id && a.serial == b.serial ? a_id < b_id : turn_before(a, b);
}

/* The ranks of one class have a total order that no delivery from another list changes. */
static unsigned rank_class(const struct rank *r)
{
	return 2u * r->level + r->is_grouped;
}

static bool rank_before(const struct tree_node *n, const void *key)
{
	const struct rank *a = RP_CONTAINER_OF(n, struct rank, node), *b = key;

	if (rank_class(a) != rank_class(b))
		return rank_class(a) < rank_class(b);
	return a->is_grouped ? line_before(a->id, a->turn, b->id, b->turn) : a->id < b->id;
}

static bool class_before(const struct tree_node *n, const void *class)
{
	return rank_class(RP_CONTAINER_OF(n, struct rank, node)) < *(const unsigned *)class;
}

static unsigned rank_priority(const struct state *s, const struct rank *r)
{
	unsigned priority = r->level - (r->level >= LEVEL_RETURNED	 ? LEVEL_RETURNED
					       : r->level >= LEVEL_PLAIN ? LEVEL_PLAIN
									 : 0u);

	return priority < PRIORITY_LEVELS ? priority : s->policy->priority;
}

static struct rank *rank_of(const struct tree_node *n)
{
	return RP_CONTAINER_OF(n, struct rank, node);
}

/* Groups leave a tree at the front and return at the back, so the two ends need no search. */
static RP_NOINLINE void rank_join(struct ranks *t, struct rank *r)
{
	if (rank_before(t->ends[1], r)) {
		tree_attach(&t->root, t->ends[1], 1, &r->node);
		t->ends[1] = &r->node;
	} else if (!rank_before(t->ends[0], r)) {
		tree_attach(&t->root, t->ends[0], 0, &r->node);
		t->ends[0] = &r->node;
	} else {
		tree_insert(&t->root, &r->node, rank_before, r);
	}
}

static void rank_insert(struct ranks *t, struct rank *r)
{
	r->inserted = true;
	if (t->root) {
		rank_join(t, r);
		return;
	}
	r->node = (struct tree_node){0};
	t->root = t->ends[0] = t->ends[1] = &r->node;
}

static RP_NOINLINE void rank_leave(struct ranks *t, struct rank *r)
{
	for (unsigned end = 0; end < 2; end++) {
		if (t->ends[end] == &r->node)
			t->ends[end] = tree_inward(&r->node, end);
	}
	tree_remove(&t->root, &r->node);
}

static void rank_remove(struct ranks *t, struct rank *r)
{
	if (!r->inserted)
		return;
	r->inserted = false;
	if (t->ends[0] == t->ends[1])
		t->root = NULL;
	else
		rank_leave(t, r);
}

/* Returns the first rank of a tree that is not empty, from a class on, or NULL. */
static struct rank *rank_seek(const struct ranks *t, unsigned class)
{
	if (rank_class(rank_of(t->ends[1])) < class)
		return NULL;
	if (rank_class(rank_of(t->ends[0])) >= class)
		return rank_of(t->ends[0]);
	return rank_of(tree_seek(t->root, class_before, &class));
}

/*
 * Returns true if a message of rank `a` is ahead of one of rank `b` and the same priority. The
 * messages without a group may be on very many lists, so their turn is kept outside the ranks.
 */
static bool rank_is_ahead(const struct rank *a, const struct rank *b, struct turn ungrouped)
{
	return line_before(a->id, a->is_grouped ? a->turn : ungrouped, b->id,
		b->is_grouped ? b->turn : ungrouped);
}

/* Returns true if waiting has raised a message above one of a higher priority. */
static bool rank_has_aged(const struct state *s, const struct rank *low, const struct rank *high)
{
	uint64_t levels = rank_priority(s, high) - rank_priority(s, low);

	return (int64_t)(high->born_ns - low->born_ns - levels * s->policy->priority_aging_ns) > 0;
}

/*
 * Returns the best rank among `rival`, which may be NULL, and a tree from a level on. Ageing
 * compares only the first message of each priority, so ageing never changes the order within a
 * priority.
 */
static RP_NOINLINE struct rank *rank_search(const struct state *s, const struct turn *ungrouped,
	const struct ranks *t, unsigned level, struct rank *rival)
{
	struct rank *firsts[PRIORITY_LEVELS], *best = NULL;
	unsigned class = 2 * level, found = 0, p;

	if (rival) {
		firsts[p = rank_priority(s, rival)] = rival;
		found = 1u << p;
	}
	for (struct rank *r; (r = rank_seek(t, class));) {
		p = rank_priority(s, r);
		if (!(found >> p & 1) || rank_is_ahead(r, firsts[p], ungrouped[p]))
			firsts[p] = r;
		found |= 1u << p;
		class = rank_class(r) + 1;
	}
	for (; found && (!best || s->policy->priority_aging_ns); found ^= 1u << p) {
		p = 31 - (unsigned)__builtin_clz(found);
		if (!best || rank_has_aged(s, firsts[p], best))
			best = firsts[p];
	}
	return best;
}

/* Returns the best rank from a level on, or NULL. */
static struct rank *rank_best(
	const struct state *s, const struct turn *ungrouped, const struct ranks *t, unsigned level)
{
	if (!t->root)
		return NULL;
	if (t->ends[0] != t->ends[1])
		return rank_search(s, ungrouped, t, level, NULL);
	return rank_of(t->root)->level >= level ? rank_of(t->root) : NULL;
}

/* ---- A list's key ---- */

/* The filters are followed by the encoded needs, the digest of a group, and the rejectors. */
static const struct key_head *list_head(const struct ready_list *l)
{
	return (const struct key_head *)l->keyed.key.data;
}

static struct filter *const *list_filters(const struct ready_list *l)
{
	return (struct filter *const *)(list_head(l) + 1);
}

static uint32_t list_filter_count(const struct ready_list *l)
{
	return list_head(l) ? list_head(l)->filter_count : 0;
}

const struct rp_meta *ready_needs(const struct ready_list *l, struct rp_meta *needs)
{
	if (!list_head(l) || list_head(l)->text_bytes == 0)
		return NULL;
	rp_meta_read(
		needs, (struct rp_span){(const uint8_t *)(list_filters(l) + list_filter_count(l)),
			       list_head(l)->text_bytes});
	return needs;
}

static struct rp_span list_rejectors(const struct ready_list *l)
{
	const struct rp_span *key = &l->keyed.key;

	return (struct rp_span){key->data + key->length - l->rejector_bytes, l->rejector_bytes};
}

/* ---- Lists ---- */

static void list_init(struct state *s, struct ready_list *l, unsigned level)
{
	l->rank.level = (uint8_t)level;
	rp_list_init(&l->active);
	rp_list_init(&l->inactive);
	rp_list_init(&l->work);
	rp_list_init(&l->place);
	rp_list_push_back(&s->ready.all, &l->link);
}

void ready_init(struct state *s)
{
	struct ready *d = &s->ready;
	struct rp_list *lists[] = {
		&d->all, &d->unlinked, &d->reviews, &d->rejected, &d->postponed, &d->empty};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists); i++)
		rp_list_init(lists[i]);
	d->next_limit_check = &d->all;
	list_init(s, &d->log, LEVEL_PLAIN + PRIORITY_LEVELS);
	d->log.serial = ++s->pools.serial;
}

static struct ready_list *list_of_work(const struct rp_list *n)
{
	return rp_list_entry(n, struct ready_list, work);
}

static void list_move(struct ready_list *l, struct rp_list *to)
{
	rp_list_remove(&l->work);
	rp_list_push_back(to, &l->work);
}

/*
 * Many messages that match different sets of many filters need the product of both in the keys of
 * their lists, and no admission has checked that memory.
 */
static bool references_are_scarce(const struct state *s)
{
	return s->ready.reference_count > REFERENCES_MIN + 32ull * s->pools.count &&
	       !memory_fits(&s->qs->memory, 0, false);
}

bool ready_has_space(struct state *s, const struct log_ref *r)
{
	struct rp_schedule schedule;
	struct rp_message m;

	if (log_desc(r)->state == DESC_DELAYED && message_groups_are_scarce(s) &&
		log_schedule(r, &schedule) && schedule.group_digest &&
		!message_group_find(s, schedule.group_digest))
		return false;
	if (!references_are_scarce(s))
		return true;
	m = log_summary(r);
	s->qs->key.length = 0;
	return filters_match(s, &m) <= FEW_FILTERS;
}

/* Returns the list for a message. `e` is NULL for a message in state DESC_READY. */
static struct ready_list *list_open(struct state *s, const struct rp_message *m,
	const struct entry *e, const struct rp_meta *needs, unsigned priority,
	const struct message_group *g)
{
	unsigned first_level = !e		      ? LEVEL_PLAIN
			       : e->kind == ENTRY_JOB ? 0
			       : e->group	      ? LEVEL_RETURNED
						      : LEVEL_PLAIN;
	unsigned level = first_level + RP_MIN(priority, (unsigned)PRIORITY_LEVELS);
	uint32_t filter_count, need_bytes = 0;
	struct ready_list *l;
	struct key_head *head;
	bool created;

	/* A redelivery must not wait behind a first delivery, for which memory may be lacking. */
	key_start(s, KEYED_LIST)->level = (uint8_t)(e ? level : LEVEL_COUNT + level);
	filter_count = filters_match(s, m);
	if (needs) {
		uint8_t bytes[RP_META_BYTES_MAX];
		struct rp_meta only_needs = *needs;

		only_needs.max_bytes = only_needs.reply_to.length = 0;
		need_bytes = rp_meta_write(&only_needs, bytes);
		key_append(s, bytes, need_bytes);
	}
	if (g)
		key_append(s, &g->by_digest.key, sizeof(g->by_digest.key));
	if (e)
		key_append(s, e->rejectors.data, e->rejectors.length);
	head = (struct key_head *)s->qs->key.data;
	head->filter_count = filter_count;
	head->text_bytes = (uint16_t)need_bytes;
	l = keyed_open(s, sizeof(*l), &created);
	if (!created)
		return l;
	list_init(s, l, level);
	l->rank.is_grouped = g != NULL;
	l->rejector_bytes = e ? (uint32_t)e->rejectors.length : 0;
	for (uint32_t i = 0; i < filter_count; i++)
		list_filters(l)[i]->references++;
	s->ready.reference_count += filter_count;
	list_move(l, &s->ready.unlinked);
	s->ready.empty_count++;
	return l;
}

static void edge_free(struct state *s, struct edge *edge)
{
	rank_remove(&edge->pool->waiting, &edge->rank);
	rp_list_remove(&edge->at_list);
	rp_list_remove(&edge->at_pool);
	memory_free(&s->qs->memory, edge, sizeof(*edge));
	s->ready.edge_count--;
	work_spend(s->qs, 1);
}

static struct edge *edge_at_list(const struct rp_list *n)
{
	return rp_list_entry(n, struct edge, at_list);
}

static void list_free_edges(struct state *s, struct ready_list *l)
{
	rp_list_splice_back(&l->active, &l->inactive);
	while (!rp_list_empty(&l->active))
		edge_free(s, edge_at_list(l->active.next));
	ready_deactivate(s, l);
}

/*
 * A queue on disk may use the node's reserve, because lib/durable limits its index. The groups need
 * far more memory than the index entries do, and so must count towards that limit.
 */
static void list_set_indexed(struct state *s, struct ready_list *l, bool counts_as_index)
{
	s->qs->group_index_bytes +=
		(uint64_t)(counts_as_index - l->counts_as_index) * GROUPED_LIST_BYTES;
	l->counts_as_index = counts_as_index;
}

static void list_free(struct state *s, struct ready_list *l)
{
	list_set_indexed(s, l, false);
	list_free_edges(s, l);
	rp_list_remove(&l->link);
	rp_list_remove(&l->work);
	rp_list_remove(&l->place);
	if (l == &s->ready.log)
		return;
	s->ready.empty_count -= l->count == 0;
	if (l->group)
		message_group_count_ready(s, l->group, -(int)l->count);
	vector_free(&s->qs->memory, &l->ids);
	keyed_hide(s, &l->keyed);
	s->ready.reference_count -= list_filter_count(l);
	for (uint32_t i = 0; i < list_filter_count(l); i++)
		filter_release(s, list_filters(l)[i]);
	keyed_free(s, &l->keyed, sizeof(*l));
	work_spend(s->qs, 2);
}

void ready_activate(struct state *s, struct ready_list *l)
{
	if (!l->rank.inserted && !rp_list_empty(&l->active))
		rank_insert(&s->ready.due, &l->rank);
}

void ready_deactivate(struct state *s, struct ready_list *l)
{
	rank_remove(l->starved ? &s->ready.starved : &s->ready.due, &l->rank);
	l->starved = false;
}

RP_COLD void ready_starve(struct state *s, struct ready_list *l)
{
	ready_deactivate(s, l);
	rank_insert(&s->ready.starved, &l->rank);
	l->starved = true;
}

RP_COLD void ready_retry_starved(struct state *s)
{
	struct ready_list *l = RP_CONTAINER_OF(
		rank_best(s, s->ready.ungrouped, &s->ready.starved, 0), struct ready_list, rank);

	ready_deactivate(s, l);
	ready_activate(s, l);
	work_spend(s->qs, 1);
}

void ready_postpone(struct state *s, struct ready_list *l)
{
	ready_deactivate(s, l);
	list_move(l, &s->ready.postponed);
}

void ready_resume(struct state *s)
{
	for (struct rp_list *n; (n = rp_list_pop_front(&s->ready.postponed));)
		ready_activate(s, list_of_work(n));
}

void ready_announce(struct state *s, struct ready_list *l, uint64_t id, uint64_t born_ns)
{
	bool overtakes = id < l->rank.id;

	/* The ranks of the parked edges would hide a message that comes back to the front. */
	if (overtakes)
		rp_list_splice_back(&l->active, &l->inactive);
	if (overtakes || l->count == 0) {
		ready_deactivate(s, l);
		l->rank.id = id;
		l->rank.born_ns = born_ns;
	}
	ready_activate(s, l);
}

static struct ready_list *list_of_place(const struct rp_list *n)
{
	return rp_list_entry(n, struct ready_list, place);
}

void ready_recheck_limit(struct state *s, struct message_group *g)
{
	const struct rp_list *n;

	if (!g->is_limited || message_group_is_full(s, g))
		return;
	g->is_limited = false;
	rp_list_foreach (n, &g->lists) {
		ready_activate(s, list_of_place(n));
		work_spend(s->qs, 1);
	}
}

RP_COLD void ready_on_policy(struct state *s)
{
	if (s->ready.group_limit != s->policy->group_limit)
		s->ready.next_limit_check = s->ready.all.next;
	s->ready.group_limit = s->policy->group_limit;
}

static RP_COLD void list_release_next(struct state *s)
{
	struct ready_list *l = rp_list_entry(s->ready.next_limit_check, struct ready_list, link);

	s->ready.next_limit_check = l->link.next;
	work_spend(s->qs, 1);
	if (l->group)
		ready_recheck_limit(s, l->group);
}

/* ---- The ids of a list ---- */

/*
 * The ids form a binary heap. The id of a message that leaves the list stays in the heap as a stale
 * id, so that a message needs no position.
 *
 * Many lists never have two messages at once. The heap therefore stays empty until a second message
 * arrives, and until then the list's rank has the only id.
 */

static uint64_t *ids_of(const struct ready_list *l)
{
	return (uint64_t *)l->ids.data;
}

static size_t ids_length(const struct ready_list *l)
{
	return l->ids.length / sizeof(uint64_t);
}

/* Fills the hole at position `at` with an id. */
static void ids_place(struct ready_list *l, size_t at, uint64_t id)
{
	uint64_t *ids = ids_of(l);

	for (; at > 0 && ids[(at - 1) / 2] > id; at = (at - 1) / 2)
		ids[at] = ids[(at - 1) / 2];
	for (size_t child; (child = 2 * at + 1) < ids_length(l); at = child) {
		child += child + 1 < ids_length(l) && ids[child + 1] < ids[child];
		if (ids[child] >= id)
			break;
		ids[at] = ids[child];
	}
	ids[at] = id;
}

/* Adds an id to a list that has a message. The list's rank must not reflect the new id yet. */
static void ids_push(struct state *s, struct ready_list *l, uint64_t id)
{
	if (ids_length(l) == 0)
		*(uint64_t *)vector_append(&s->qs->memory, &l->ids, sizeof(id)) = l->rank.id;
	vector_append(&s->qs->memory, &l->ids, sizeof(id));
	ids_place(l, ids_length(l) - 1, id);
	vector_trim(&s->qs->memory, &l->ids);
}

/* Finds the message at a position of the heap. A stale id is removed instead. */
static bool ids_check(struct state *s, struct ready_list *l, size_t at, struct log_ref *r)
{
	if (log_find(&s->backlog.log, ids_of(l)[at], r) &&
		(log_desc(r)->state == DESC_ENTRY ? ((struct entry *)log_desc(r)->owner)->list
						  : log_desc(r)->owner) == l)
		return true;
	l->ids.length -= sizeof(uint64_t);
	if (at < ids_length(l))
		ids_place(l, at, ids_of(l)[ids_length(l)]);
	vector_trim(&s->qs->memory, &l->ids);
	work_spend(s->qs, 1);
	return false;
}

/* Removes stale ids faster than new ids arrive, a few at a time. */
static void ids_weed(struct state *s, struct ready_list *l)
{
	struct log_ref r;

	for (unsigned i = 0; i < 4 && ids_length(l) > 2ull * l->count + STALE_IDS_MIN; i++) {
		l->prune_position = l->prune_position > 0 && l->prune_position <= ids_length(l)
					    ? l->prune_position - 1
					    : (uint32_t)ids_length(l) - 1;
		ids_check(s, l, l->prune_position, &r);
	}
}

RP_NOINLINE bool ready_head(struct state *s, struct ready_list *l, struct log_ref *r)
{
	if (ids_length(l) == 0)
		return l->count > 0 && log_find(&s->backlog.log, l->rank.id, r);
	while (l->count > 0) {
		if (ids_check(s, l, 0, r))
			return true;
		if (!work_is_left(s->qs))
			break;
	}
	return false;
}

/* Counts a message that joins or leaves a list. The groups report these counts. */
static void count_listed(struct state *s, const struct ready_list *l, int delta)
{
	s->ready.listed_count += (uint32_t)delta;
	if (l->rank.level < LEVEL_PLAIN || l->rank.level >= LEVEL_RETURNED) {
		s->ready.non_plain_count += (uint32_t)delta;
		return;
	}
	for (uint32_t i = list_filter_count(l); i-- > 0;)
		list_filters(l)[i]->plain_count += (uint32_t)delta;
}

/* Counts that a message has left a list. */
static RP_NOINLINE void list_shrink(struct state *s, struct ready_list *l)
{
	struct message_group *g = l->group;

	count_listed(s, l, -1);
	if (--l->count == 0) {
		l->ids.length = 0;
		if (l->ids.capacity > STALE_IDS_MIN * sizeof(uint64_t))
			vector_free(&s->qs->memory, &l->ids);
		ready_deactivate(s, l);
		list_set_indexed(s, l, false);
		l->group = NULL;
		rp_list_remove(&l->place);
		rp_list_push_back(&s->ready.empty, &l->place);
		s->ready.empty_count++;
	}
	if (!g)
		return;
	/* Another list may have been held for this message. */
	ready_recheck_limit(s, g);
	message_group_count_ready(s, g, -1);
}

RP_NOINLINE void ready_unlist_desc(struct state *s, struct log_desc *slot)
{
	s->ready.scheduled_count -= slot->is_scheduled;
	list_shrink(s, slot->owner);
	slot->owner = NULL;
}

void ready_remove_entry(struct entry *e)
{
	list_shrink(e->owner, e->list);
	e->list = NULL;
}

/* Prepares an empty list for a message of the group `g`, which may be NULL. */
static void list_occupy(struct state *s, struct ready_list *l, struct message_group *g)
{
	rp_list_unlink(&l->place);
	s->ready.empty_count--;
	if (l->rejector_bytes > 0 && l->serial)
		list_move(l, &s->ready.reviews);
	if (!g)
		return;
	list_set_indexed(s, l, s->backlog.log.pager != NULL);
	l->group = g;
	rp_list_push_back(&g->lists, &l->place);
	/* A message that comes back must not win its group another turn. */
	ready_deactivate(s, l);
	if (turn_before(l->rank.turn, g->turn))
		l->rank.turn = g->turn;
}

RP_NOINLINE void ready_add(struct state *s, const struct log_ref *r, const struct rp_meta *needs)
{
	struct log_desc *slot = log_desc(r);
	struct entry *e = slot->state == DESC_ENTRY ? slot->owner : NULL;
	struct ready_list *l, *old = e ? e->list : slot->owner;
	struct rp_schedule schedule = {.priority = e ? e->priority : RP_PRIORITY_DEFAULT};
	struct message_group *g = e ? e->message_group : NULL;
	struct rp_message m = log_summary(r);

	if (!e && slot->is_scheduled) {
		log_schedule(r, &schedule);
		g = message_group_open(s, &schedule);
		s->ready.scheduled_count += !old;
		work_spend(s->qs, 4);
	}
	l = list_open(s, &m, e, needs, schedule.priority, g);
	work_spend(s->qs, 3);
	if (l == old)
		return;
	if (g)
		message_group_count_ready(s, g, 1);
	if (old)
		list_shrink(s, old);
	if (e)
		e->list = l;
	else
		slot->owner = l;
	if (l->count == 0)
		list_occupy(s, l, g);
	else
		ids_push(s, l, log_id(r));
	ready_announce(s, l, log_id(r), slot->born_ns);
	l->count++;
	count_listed(s, l, 1);
	ids_weed(s, l);
}

/* ---- Edges ---- */

/*
 * Many lists that many pools can take need the product of both in edges, and no admission has
 * checked that memory. On a full node, some lists therefore wait unlinked until others are empty.
 */
static bool edges_are_scarce(const struct state *s)
{
	return s->ready.edge_count > EDGES_MIN + 4ull * s->pools.count &&
	       !memory_fits(&s->qs->memory, 0, false);
}

static bool edge_new(struct state *s, struct pool *p, void *list)
{
	struct edge *edge = memory_alloc(&s->qs->memory, sizeof(*edge));
	struct ready_list *l = list;

	*edge = (struct edge){.list = l, .pool = p};
	rp_list_push_back(&l->active, &edge->at_list);
	rp_list_push_back(&p->edges, &edge->at_pool);
	s->ready.edge_count++;
	ready_activate(s, l);
	work_spend(s->qs, 1);
	return false;
}

/* Hides an active edge from its list. */
static void edge_hide(struct edge *edge)
{
	rp_list_remove(&edge->at_list);
	rp_list_push_back(&edge->list->inactive, &edge->at_list);
	rank_remove(&edge->pool->waiting, &edge->rank);
}

/* Parks an edge until its pool has credit for the list. */
static void edge_park(struct edge *edge)
{
	edge_hide(edge);
	edge->rank = edge->list->rank;
	rank_insert(&edge->pool->waiting, &edge->rank);
}

static void edge_activate(struct state *s, struct edge *edge)
{
	rank_remove(&edge->pool->waiting, &edge->rank);
	rp_list_remove(&edge->at_list);
	rp_list_push_back(&edge->list->active, &edge->at_list);
	ready_activate(s, edge->list);
	work_spend(s->qs, 1);
}

static void edge_move(struct edge *edge, struct rp_list *to)
{
	rp_list_remove(&edge->at_pool);
	rp_list_push_back(to, &edge->at_pool);
}

/* Parks an edge whose messages every consumer of the pool that has credit has rejected. */
static RP_COLD void edge_refuse(struct edge *edge)
{
	edge_hide(edge);
	edge_move(edge, &edge->pool->rejected);
}

static struct edge *edge_at_pool(const struct rp_list *n)
{
	return rp_list_entry(n, struct edge, at_pool);
}

/* Connects a new list to the pools that exist. */
static RP_NOINLINE void list_link(struct state *s, struct ready_list *l)
{
	struct rp_meta meta;
	const struct rp_meta *needs = ready_needs(l, &meta);

	pools_find(s, NULL, needs, edge_new, l);
	for (uint32_t i = 0; i < list_filter_count(l); i++)
		pools_find(s, list_filters(l)[i], needs, edge_new, l);
	l->serial = ++s->pools.serial;
	rp_list_unlink(&l->work);
	if (l->rejector_bytes > 0)
		list_move(l, &s->ready.reviews);
	work_spend(s->qs, 2 + list_filter_count(l));
}

/* Returns true if a pool's filter and capabilities accept the messages of a list. */
static bool pool_takes(struct state *s, const struct pool *p, const struct ready_list *l)
{
	bool accepted = !p->filter;
	struct rp_meta meta;

	for (uint32_t i = 0; !accepted && i < list_filter_count(l); i++)
		accepted = list_filters(l)[i] == p->filter;
	return accepted && pool_is_capable(s, p, ready_needs(l, &meta));
}

/* Connects a new pool to the next list, if that list was linked before the pool existed. */
static RP_NOINLINE void pool_link_next(struct state *s, struct pool *p)
{
	struct ready_list *l = rp_list_entry(p->next_to_link, struct ready_list, link);

	p->next_to_link = l->link.next;
	work_spend(s->qs, 1 + list_filter_count(l) / 16);
	if (l->serial == 0 || l->serial > p->serial || !pool_takes(s, p, l))
		return;
	if (l == &s->ready.log || !edges_are_scarce(s)) {
		edge_new(s, p, l);
		return;
	}
	list_free_edges(s, l);
	l->serial = 0;
	list_move(l, &s->ready.unlinked);
}

/* Removes the next edge of a pool without members, or else the pool. */
static RP_COLD void pool_dissolve_next(struct state *s, struct pool *p)
{
	if (!rp_list_empty(&p->sibling))
		pool_retire(s, p);
	/* Without filters, nothing is matched, and the log serves the plain messages again. */
	if (!s->pools.filters)
		ready_activate(s, &s->ready.log);
	rp_list_splice_back(&p->edges, &p->rejected);
	if (rp_list_empty(&p->edges))
		pool_free(s, p);
	else
		edge_free(s, edge_at_pool(p->edges.next));
}

/* Returns the lowest level that a consumer of the pool can take now, or LEVEL_COUNT. */
static unsigned pool_level(const struct pool *p)
{
	/* The ready lists do not know a filter before its first pass has ended. */
	if (p->filter && !rp_list_empty(&p->filter->pending))
		return LEVEL_COUNT;
	if (!rp_list_empty(&p->with_credit[CREDIT_ANY]))
		return p->group ? group_level(p->group) : 0;
	if (rp_list_empty(&p->with_credit[CREDIT_PLAIN]))
		return LEVEL_COUNT;
	return p->group ? RP_MAX(group_level(p->group), (unsigned)LEVEL_PLAIN) : LEVEL_PLAIN;
}

/* Returns the best parked edge for which a pool has credit, or NULL. */
static struct edge *pool_best_edge(const struct state *s, const struct pool *p)
{
	struct rank *best =
		p->waiting.root ? rank_best(s, p->ungrouped, &p->waiting, pool_level(p)) : NULL;

	return best ? RP_CONTAINER_OF(best, struct edge, rank) : NULL;
}

/* Activates a pool's best edge. A pool with more edges is served again when no list is due. */
static void pool_advance(struct state *s, struct pool *p)
{
	struct edge *edge = pool_best_edge(s, p);

	rp_list_unlink(&p->work);
	if (!edge)
		return;
	edge_activate(s, edge);
	if (p->waiting.root)
		rp_list_push_back(&s->pools.with_spare_credit, &p->work);
}

static struct pool *pool_of_work(const struct rp_list *n)
{
	return rp_list_entry(n, struct pool, work);
}

static void pool_step(struct state *s, struct pool *p)
{
	if (p->next_to_link != &s->ready.all) {
		pool_link_next(s, p);
	} else if (rp_list_empty(&p->members) && !p->is_kept) {
		pool_dissolve_next(s, p);
	} else if (!rp_list_empty(&p->rejected)) {
		edge_activate(s, edge_at_pool(p->rejected.next));
		edge_move(edge_at_pool(p->rejected.next), &p->edges);
	} else {
		pool_advance(s, p);
	}
}

static RP_NOINLINE void list_evict(struct state *s)
{
	list_free(s, list_of_place(s->ready.empty.next));
}

/*
 * The order matters: a pool that has lost its members must still meet the new lists, and no list
 * may be evicted during a pass over all lists.
 */
bool ready_prepare(struct state *s)
{
	struct ready *d = &s->ready;

	while (work_is_left(s->qs)) {
		bool waiting = !rp_list_empty(&d->unlinked);

		if (waiting && !edges_are_scarce(s)) {
			list_link(s, list_of_work(d->unlinked.next));
		} else if (!rp_list_empty(&s->pools.woken)) {
			pool_step(s, pool_of_work(s->pools.woken.next));
		} else if (d->next_limit_check != &d->all) {
			list_release_next(s);
		} else if (d->empty_count > EMPTY_LISTS_MIN + 2 * s->pools.count ||
			   (d->empty_count > 0 && (waiting || references_are_scarce(s)))) {
			list_evict(s);
		} else {
			if (waiting)
				queue_wake_by(s->qs, s->queue, s->qs->now_ns + EDGES_RETRY_NS);
			return true;
		}
	}
	return false;
}

RP_COLD bool ready_fini(struct state *s)
{
	struct ready *d = &s->ready;

	while (!rp_list_empty(&d->all) && work_take(s->qs, 2))
		list_free(s, rp_list_entry(d->all.next, struct ready_list, link));
	while (!rp_list_empty(&s->pools.woken) && work_take(s->qs, 8))
		pool_dissolve_next(s, pool_of_work(s->pools.woken.next));
	return rp_list_empty(&d->all) && rp_list_empty(&s->pools.woken);
}

/* ---- Reviews ---- */

void ready_review_rejected(struct state *s)
{
	rp_list_splice_back(&s->ready.reviews, &s->ready.rejected);
}

struct ready_list *ready_next_review(const struct state *s)
{
	return rp_list_empty(&s->ready.reviews) ? NULL : list_of_work(s->ready.reviews.next);
}

void ready_end_review(struct state *s, struct ready_list *l)
{
	rp_list_unlink(&l->work);
	if (l->rejector_bytes > 0 && l->count > 0)
		list_move(l, &s->ready.rejected);
}

/* ---- The choice ---- */

struct ready_list *ready_next(struct state *s)
{
	struct rank *best;

	while (!s->ready.due.root && !rp_list_empty(&s->pools.with_spare_credit))
		pool_advance(s, pool_of_work(s->pools.with_spare_credit.next));
	best = rank_best(s, s->ready.ungrouped, &s->ready.due, 0);
	return best ? RP_CONTAINER_OF(best, struct ready_list, rank) : NULL;
}

/* The consumers that have been compared for one delivery. */
struct choice {
	struct consumer *consumer;
	struct edge *edge;
	unsigned count;
};

/* Prefers the consumer with the fewest unacked messages, and then a local consumer. */
static void choice_compare(struct state *s, struct choice *choice, struct edge *edge)
{
	const struct ready_list *l = edge->list;
	unsigned last = l->rank.level >= LEVEL_PLAIN ? CREDIT_PLAIN : CREDIT_ANY;
	const struct rp_list *n;

	for (unsigned credit = 0; credit <= last; credit++) {
		rp_list_foreach (n, &edge->pool->with_credit[credit]) {
			struct consumer *c = rp_list_entry(n, struct consumer, in_line);
			const struct consumer *best = choice->consumer;

			if (l->rejector_bytes > 0 && consumer_is_among(c, list_rejectors(l))) {
				work_spend(s->qs, 1 + l->rejector_bytes / 256);
				continue;
			}
			if (!best || c->unacked < best->unacked ||
				(c->unacked == best->unacked && c->node == s->qs->config.node &&
					best->node != c->node)) {
				choice->consumer = c;
				choice->edge = edge;
			}
			if (++choice->count == CHOICE_WIDTH)
				return;
		}
	}
}

bool ready_confirm(struct state *s, struct ready_list *l, const struct log_ref *head)
{
	const struct tree_node *node = &l->rank.node;
	bool stays =
		l->rank.id == log_id(head) || (!node->parent && !node->child[0] && !node->child[1]);

	if (!stays)
		ready_deactivate(s, l);
	l->rank.id = log_id(head);
	l->rank.born_ns = log_desc(head)->born_ns;
	if (!stays)
		ready_activate(s, l);
	return stays;
}

/* ---- The lists of one message group ---- */

static bool lists_are_siblings(
	const struct state *s, const struct ready_list *a, const struct ready_list *b)
{
	return a != b && rank_priority(s, &a->rank) == rank_priority(s, &b->rank);
}

bool ready_is_limited(const struct state *s, const struct ready_list *l)
{
	return l->group &&
	       (message_group_is_full(s, l->group) ||
		       (l->group->is_limited && !l->rank.inserted && !rp_list_empty(&l->active)));
}

/*
 * Holds a due list of a group if group_limit forbids a delivery from the list. Returns true if the
 * list cannot be served now.
 */
static RP_NOINLINE bool list_hold(struct state *s, struct ready_list *l)
{
	struct message_group *g = l->group;
	bool holds = message_group_is_full(s, g);

	/* A strict order also makes a message wait for an older one that no consumer can take. */
	for (const struct rp_list *n = g->lists.next;
		!holds && s->policy->group_limit == 1 && n != &g->lists; n = n->next) {
		struct ready_list *other = list_of_place(n);
		struct log_ref r;

		work_spend(s->qs, 1);
		if (!lists_are_siblings(s, l, other) || other->rank.id > l->rank.id)
			continue;
		if (!ready_head(s, other, &r))
			return true;
		holds = log_id(&r) < l->rank.id;
		/* The held lists would otherwise keep the edges for which that list waits. */
		if (holds && !other->serial)
			list_link(s, other);
	}
	if (holds) {
		g->is_limited = true;
		ready_deactivate(s, l);
	}
	return holds;
}

/*
 * Returns a list of the same group that may have an older message for the pool `p`, but a later
 * turn than `l`, or NULL. Turns differ after a delivery to a pool that takes only some of the
 * lists.
 */
static RP_NOINLINE struct ready_list *list_overtaken(
	struct state *s, const struct ready_list *l, const struct pool *p)
{
	const struct rp_list *n;

	rp_list_foreach (n, &l->group->lists) {
		struct ready_list *other = list_of_place(n);

		work_spend(s->qs, 1);
		if (other->rank.id < l->rank.id && lists_are_siblings(s, l, other) &&
			turn_before(l->rank.turn, other->rank.turn) && pool_takes(s, p, other))
			return other;
	}
	return NULL;
}

static void list_set_turn(struct state *s, struct ready_list *l, struct turn turn)
{
	bool was_due = l->rank.inserted, improves = turn_before(turn, l->rank.turn);

	ready_deactivate(s, l);
	l->rank.turn = turn;
	/* The ranks of the parked edges would hide a better turn. */
	if (improves)
		rp_list_splice_back(&l->active, &l->inactive);
	if (was_due || improves)
		ready_activate(s, l);
}

/*
 * Moves a list and its siblings back to a later turn. A list that the pool does not take keeps its
 * turn. Otherwise a group whose jobs are served quickly by one pool would never get a turn at a
 * slower pool.
 */
static RP_NOINLINE void siblings_move_back(
	struct state *s, struct ready_list *l, const struct pool *p, struct turn turn)
{
	const struct rp_list *n;

	rp_list_foreach (n, &l->group->lists) {
		struct ready_list *other = list_of_place(n);

		work_spend(s->qs, 1);
		if (other == l ||
			(lists_are_siblings(s, l, other) && turn_before(other->rank.turn, turn) &&
				pool_takes(s, p, other)))
			list_set_turn(s, other, turn);
	}
}

RP_NOINLINE void ready_end_turn(struct state *s, struct ready_list *l, struct pool *p)
{
	const struct turn turn = {s->queue->next_id - 1, ++s->ready.turn_serial};
	unsigned priority = rank_priority(s, &l->rank);

	if (l->group) {
		l->group->turn = turn;
		siblings_move_back(s, l, p, turn);
	} else {
		s->ready.ungrouped[priority] = p->ungrouped[priority] = turn;
	}
}

/* ---- The consumer of a message ---- */

/* Returns a parked edge of a pool that must be served before the list `l`, or NULL. */
static struct edge *pool_better_edge(
	const struct state *s, const struct pool *p, struct ready_list *l)
{
	struct rank *best =
		p->waiting.root ? rank_search(s, p->ungrouped, &p->waiting, pool_level(p), &l->rank)
				: &l->rank;

	return best != &l->rank ? RP_CONTAINER_OF(best, struct edge, rank) : NULL;
}

RP_NOINLINE bool ready_accepts(struct state *s, struct ready_list *l, const struct consumer *c)
{
	return c->credit <= (l->rank.level >= LEVEL_PLAIN ? CREDIT_PLAIN : CREDIT_ANY) &&
	       pool_level(c->pool) <= l->rank.level && pool_takes(s, c->pool, l) &&
	       !(l->rejector_bytes > 0 && consumer_is_among(c, list_rejectors(l))) &&
	       !pool_better_edge(s, c->pool, l) && !(l->group && list_overtaken(s, l, c->pool));
}

struct consumer *ready_choose(struct state *s, struct ready_list *l)
{
	struct choice choice = {0};
	struct ready_list *older;
	struct rp_list *n, *next;
	struct edge *better;

	if (l->group && s->policy->group_limit && list_hold(s, l))
		return NULL;
	rp_list_foreach_safe (n, next, &l->active) {
		struct edge *edge = edge_at_list(n);
		unsigned before = choice.count;

		if (pool_level(edge->pool) > l->rank.level) {
			edge_park(edge);
		} else {
			choice_compare(s, &choice, edge);
			if (choice.count == before)
				edge_refuse(edge);
		}
		work_spend(s->qs, 1);
		if (choice.count == CHOICE_WIDTH || !work_is_left(s->qs))
			break;
	}
	if (!choice.consumer) {
		if (rp_list_empty(&l->active))
			ready_deactivate(s, l);
		return NULL;
	}
	if ((better = pool_better_edge(s, choice.edge->pool, l))) {
		edge_activate(s, better);
		return NULL;
	}
	if (l->group && (older = list_overtaken(s, l, choice.edge->pool))) {
		const struct turn turn = l->rank.turn;

		/* The older message gets the group's turn at this pool. */
		siblings_move_back(s, l, choice.edge->pool, older->rank.turn);
		list_set_turn(s, older, turn);
		return NULL;
	}
	rp_list_remove(&choice.edge->at_list);
	rp_list_push_back(&l->active, &choice.edge->at_list);
	return choice.consumer;
}
