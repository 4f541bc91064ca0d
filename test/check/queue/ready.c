/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a state's filters, pools, ready lists and consumer groups. */

#include <check/queue/check_priv.h>

/* Adds an object with a key. An object that is not hidden must be in the shard's table. */
static void add_keyed(struct check *c, const struct keyed *k, size_t size, bool is_hidden)
{
	check_add_block(c, k, size + k->key.length);
	if (is_hidden)
		return;
	CHECK(c, check_is_in_map(&c->qs->keyed, &k->by_key),
		"a filter, pool, list or group can be found by its key");
	c->found.keyed++;
}

typedef void hook_visitor(struct check *c, const struct trie_hook *hook);

/* Adds the nodes of a trie from `t` down, and visits their hooks unless `visit` is NULL. */
static void add_trie(struct check *c, const struct trie *t, hook_visitor *visit)
{
	const struct rp_list *lists[2];
	uint64_t hooks = 0;

	if (!t)
		return;
	lists[0] = &t->exact;
	lists[1] = &t->open;
	check_add_block(c, t, sizeof(*t) + t->end);
	for (size_t i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		foreach_checked (hook, c, lists[i], struct trie_hook, link) {
			hooks++;
			if (visit)
				visit(c, hook);
		}
	}
	CHECK_EQUAL(c, "a node of a trie counts its hooks", t->hook_count, hooks);
	add_trie(c, t->star, visit);
	for (const struct trie *child = t->child; child; child = child->sibling)
		add_trie(c, child, visit);
}

static bool pool_is_retired(const struct pool *p)
{
	return rp_list_empty(&p->sibling);
}

static void add_pool(struct check *c, const struct pool *p)
{
	tally_add(c, p, TALLY_POOL);
	add_keyed(c, &p->keyed, sizeof(*p), pool_is_retired(p));
	check_add_vector(c, &p->hooks);
}

/* Adds the pools of a filter, or with NULL the pools without a filter. */
static void add_pool_set(struct check *c, const struct pool_set *set, const struct filter *f)
{
	add_trie(c, set->caps, /* visit= */ NULL);
	foreach_checked (p, c, &set->all, struct pool, sibling) {
		CHECK(c, p->filter == f, "a pool is in the set of its filter");
		add_pool(c, p);
	}
}

/* Adds each filter once. A filter without pools is only in ready lists. */
static void add_filter(struct check *c, const struct filter *f)
{
	bool has_pools = !rp_list_empty(&f->pools.all);
	const struct memory *previous;

	if (tally_find(c, f, TALLY_FILTER))
		return;
	tally_add(c, f, TALLY_FILTER)->references = has_pools ? 1 : 0;
	previous = check_charge_to(c, &c->queue->roles->client_memory);
	add_keyed(c, &f->keyed, sizeof(*f), !has_pools);
	check_add_vector(c, &f->hooks);
	add_pool_set(c, &f->pools, f);
	check_charge_to(c, previous);
}

static void add_hooked_filter(struct check *c, const struct trie_hook *hook)
{
	add_filter(c, hook->owner);
}

static void add_pools(struct check *c, const struct state *s)
{
	add_pool_set(c, &s->pools.unfiltered, NULL);
	add_trie(c, s->pools.filters, add_hooked_filter);
	/* A retired pool stays woken until it has lost its edges. */
	foreach_checked (p, c, &s->pools.woken, struct pool, work) {
		if (pool_is_retired(p))
			add_pool(c, p);
	}
}

/* Adds the ready lists, with their edges and filters, and checks the counts. */
static void add_lists(struct check *c, const struct state *s)
{
	uint64_t edges = 0, references = 0;

	foreach_checked (l, c, &s->ready.all, struct ready_list, link) {
		tally_add(c, l, TALLY_LIST);
		if (l != &s->ready.log)
			add_keyed(c, &l->keyed, sizeof(*l), /* is_hidden= */ false);
		check_add_vector(c, &l->ids);
		edges += check_list(c, &l->active, "active edges");
		edges += check_list(c, &l->inactive, "inactive edges");
		for (uint32_t i = 0; i < filter_count_of(l); i++) {
			add_filter(c, filter_at(l, i));
			tally_of(c, filter_at(l, i), TALLY_FILTER)->references++;
			references++;
		}
	}
	CHECK_EQUAL(c, "a state counts its edges", s->ready.edge_count, edges);
	CHECK_EQUAL(
		c, "a state counts the filters of its lists", s->ready.reference_count, references);
	c->memory_bytes += edges * memory_block_bytes(sizeof(struct edge));
}

static void add_consumer_groups(struct check *c, const struct state *s)
{
	foreach_checked (g, c, &s->groups, struct consumer_group, link) {
		tally_add(c, g, TALLY_CONSUMER_GROUP);
		add_keyed(c, &g->keyed, sizeof(*g), /* is_hidden= */ false);
		check_add_vector(c, &g->settings_data);
	}
}

void ready_inventory(struct check *c, const struct state *s)
{
	check_charge_to(c, s->client_memory);
	add_pools(c, s);
	add_consumer_groups(c, s);
	check_charge_to(c, s->memory);
	add_lists(c, s);
}

/* Returns the ready list to which a live message refers, or NULL. */
static const struct ready_list *list_of_desc(struct check *c, const struct log_desc *desc)
{
	if (desc->state == DESC_READY)
		return desc->owner;
	if (desc->state != DESC_ENTRY)
		return NULL;
	tally_of(c, desc->owner, TALLY_ENTRY);
	return ((const struct entry *)desc->owner)->list;
}

/* Notes that a list has the id of a message, unless the id is stale or repeated. */
static void note_listed(
	struct check *c, const struct state *s, const struct ready_list *l, uint64_t id)
{
	const struct log_desc *desc = check_find_desc(s, id);

	if (desc && list_of_desc(c, desc) == l && !tally_find(c, desc, TALLY_LISTED_DESC))
		tally_add(c, desc, TALLY_LISTED_DESC);
}

void check_id_heap(struct check *c, const struct state *s, const struct ready_list *l)
{
	const uint64_t *ids = (const uint64_t *)l->ids.data;
	size_t count = l->ids.length / sizeof(*ids);

	/* A list that has never had two messages keeps the only id in its rank. */
	if (count == 0 && l->count > 0)
		note_listed(c, s, l, l->rank.id);
	for (size_t i = 0; i < count; i++) {
		CHECK(c, i == 0 || ids[(i - 1) / 2] <= ids[i],
			"the ids of a ready list form a heap: position %zu", i);
		note_listed(c, s, l, ids[i]);
	}
}

/* The pools of a state. */
struct pool_counts {
	uint64_t pools, edges, with_credit;
};

/*
 * Checks a pool's list of members, and its lines of the members that can take a message, of which
 * there is one for each kind of credit. Adds the pool to `counts`.
 */
static void check_pool(struct check *c, const struct pool *p, struct pool_counts *counts)
{
	const char *invariant = "a consumer is on the lists of its pool that fit its credit";

	CHECK_EQUAL(c, invariant, check_list(c, &p->members, "members"),
		tally_of(c, p, TALLY_POOL)->references);
	for (unsigned credit = 0; credit < CREDIT_NONE; credit++) {
		foreach_checked (member, c, &p->with_credit[credit], struct consumer, in_line) {
			CHECK(c,
				member->pool == p && member->credit == credit &&
					member->state == CONSUMER_ACTIVE,
				"%s: the credit is %d and the state %d", invariant, member->credit,
				member->state);
			counts->with_credit++;
		}
	}
	if (rp_list_empty(&p->members) && !p->is_kept)
		CHECK(c, !rp_list_empty(&p->work), "a pool without members is about to be freed");
	check_tree(c, p->waiting.root, /* before= */ NULL, "waiting edges");
	counts->edges +=
		check_list(c, &p->edges, "edges") + check_list(c, &p->rejected, "rejected");
	if (!pool_is_retired(p))
		counts->pools++;
}

/* Checks the pools of the filters below a node of the trie. Several hooks may lead to a filter. */
static void check_filtered_pools(struct check *c, const struct trie *t, struct pool_counts *counts)
{
	const struct rp_list *lists[] = {&t->exact, &t->open};

	for (size_t i = 0; i < RP_ARRAY_SIZE(lists); i++) {
		foreach_checked (hook, c, lists[i], struct trie_hook, link) {
			const struct filter *f = hook->owner;
			bool is_first_hook = (const uint8_t *)hook == f->hooks.data;

			if (!is_first_hook)
				continue;
			foreach_checked (p, c, &f->pools.all, struct pool, sibling)
				check_pool(c, p, counts);
			check_team(c, &f->pools);
		}
	}
	if (t->star)
		check_filtered_pools(c, t->star, counts);
	for (const struct trie *child = t->child; child; child = child->sibling)
		check_filtered_pools(c, child, counts);
}

void check_pools(struct check *c, const struct state *s, uint64_t consumers_with_credit)
{
	struct pool_counts counts = {0};

	foreach_checked (p, c, &s->pools.unfiltered.all, struct pool, sibling)
		check_pool(c, p, &counts);
	check_team(c, &s->pools.unfiltered);
	if (s->pools.filters)
		check_filtered_pools(c, s->pools.filters, &counts);
	foreach_checked (p, c, &s->pools.woken, struct pool, work) {
		if (pool_is_retired(p))
			check_pool(c, p, &counts);
	}
	CHECK_EQUAL(c, "a state counts its pools", s->pools.count, counts.pools);
	CHECK_EQUAL(c, "every edge has a pool", s->ready.edge_count, counts.edges);
	CHECK_EQUAL(c, "a consumer with credit is in line at its pool", consumers_with_credit,
		counts.with_credit);
}

static bool list_is_plain(const struct ready_list *l)
{
	return l->rank.level >= LEVEL_PLAIN && l->rank.level < LEVEL_RETURNED;
}

static void check_edges(struct check *c, const struct ready_list *l, const struct rp_list *edges)
{
	foreach_checked (edge, c, edges, struct edge, at_list) {
		CHECK(c, edge->list == l, "an edge belongs to its list");
		tally_of(c, edge->pool, TALLY_POOL);
		if (edge->rank.inserted)
			CHECK(c, check_is_in_tree(edge->pool->waiting.root, &edge->rank.node),
				"a waiting edge is in the tree of its pool");
	}
}

/* Checks a ready list, and adds its messages to the tallies of the list's filters and group. */
static void check_ready_list(struct check *c, const struct state *s, const struct ready_list *l)
{
	const struct ranks *ranks = l->starved ? &s->ready.starved : &s->ready.due;

	CHECK_EQUAL(c, "a ready list counts its messages", l->count,
		tally_of(c, l, TALLY_LIST)->messages);
	if (l->is_blocked)
		ranks = &s->ready.blocked;
	if (l->awaits_trial) {
		CHECK(c, l->has_suspects && l->count > 0, "only suspects await a trial");
		ranks = &s->ready.suspects;
	}
	if (l->rank.inserted)
		CHECK(c, check_is_in_tree(ranks->root, &l->rank.node),
			"a ranked list is in its tree");
	if (l->account) {
		CHECK(c, l->count > 0 && l->rank.level < LEVEL_PLAIN,
			"only a list with a job has an account");
		tally_of(c, l->account, TALLY_ACCOUNT)->references++;
	}
	check_edges(c, l, &l->active);
	check_edges(c, l, &l->inactive);
	if (l->group)
		tally_of(c, l->group, TALLY_MESSAGE_GROUP)->messages += l->count;
	if (!list_is_plain(l))
		return;
	for (uint32_t i = 0; i < filter_count_of(l); i++)
		tally_of(c, filter_at(l, i), TALLY_FILTER)->messages += l->count;
}

static void check_filters_of(struct check *c, const struct ready_list *l)
{
	const char *invariant = "a filter counts its lists and their messages";

	for (uint32_t i = 0; i < filter_count_of(l); i++) {
		const struct filter *f = filter_at(l, i);
		const struct tally *t = tally_of(c, f, TALLY_FILTER);

		CHECK_EQUAL(c, invariant, f->references, t->references);
		CHECK_EQUAL(c, invariant, f->plain_count, t->messages);
	}
}

void check_ready(struct check *c, const struct state *s)
{
	const char *invariant = "a state counts its ready lists and their messages";
	const struct ready *ready = &s->ready;
	uint64_t listed = 0, non_plain = 0, empty = 0, ranked = 0;

	foreach_checked (l, c, &ready->all, struct ready_list, link) {
		check_ready_list(c, s, l);
		listed += l->count;
		if (!list_is_plain(l))
			non_plain += l->count;
		if (l->count == 0 && l != &ready->log)
			empty++;
		if (l->rank.inserted)
			ranked++;
	}
	/* The tallies of the filters are complete only after the first loop. */
	foreach_checked (l, c, &ready->all, struct ready_list, link)
		check_filters_of(c, l);
	CHECK_EQUAL(c, invariant, ready->listed_count, listed);
	CHECK_EQUAL(c, invariant, ready->non_plain_count, non_plain);
	CHECK_EQUAL(c, invariant, ready->empty_count, empty);
	CHECK_EQUAL(c, invariant, check_list(c, &ready->empty, "empty lists"), empty);
	CHECK_EQUAL(c, "the trees of ranks have exactly the ranked lists", ranked,
		check_tree(c, ready->due.root, /* before= */ NULL, "due") +
			check_tree(c, ready->suspects.root, /* before= */ NULL, "suspects") +
			check_tree(c, ready->blocked.root, /* before= */ NULL, "blocked") +
			check_tree(c, ready->starved.root, /* before= */ NULL, "starved"));
}

void check_consumer_groups(struct check *c, const struct state *s)
{
	const char *invariant = "a consumer group counts its members and their messages";

	foreach_checked (g, c, &s->groups, struct consumer_group, link) {
		const struct tally *t = tally_of(c, g, TALLY_CONSUMER_GROUP);

		CHECK_EQUAL(c, invariant, g->members, t->references);
		CHECK_EQUAL(c, invariant, g->unacked, t->unacked);
		CHECK_EQUAL(c, invariant, g->returned, t->returned);
		tally_of(c, g->pool, TALLY_POOL);
		CHECK(c, g->pool->is_kept, "a consumer group keeps its pool");
	}
}
