/* SPDX-License-Identifier: Apache-2.0 */

/* Compares ranks, and keeps trees of ranks. See rank.h. */

#include <base/util/assert.h>
#include <queue/order/rank.h>
#include <queue/state.h>

/* The indexes of ranks.ends. */
enum { RANKS_FIRST, RANKS_LAST };

static struct rank *rank_of(const struct tree_node *n)
{
	return RP_CONTAINER_OF(n, struct rank, node);
}

/* ---- Comparisons ---- */

bool turn_before(struct turn a, struct turn b)
{
	if (a.id != b.id)
		return a.id < b.id;
	return (int32_t)(a.serial - b.serial) < 0;
}

/*
 * Returns true if message `a` has joined the line of its priority before message `b`. A message
 * joins at its arrival, or at its group's last turn if that is later. Ties go to the earlier turn,
 * and within one turn to the older message.
 */
static bool line_before(uint64_t a_id, struct turn a_turn, uint64_t b_id, struct turn b_turn)
{
	/* Message ids serve as the clock. */
	uint64_t a_joined = RP_MAX(a_id, (uint64_t)a_turn.id);
	uint64_t b_joined = RP_MAX(b_id, (uint64_t)b_turn.id);

	if (a_joined != b_joined)
		return a_joined < b_joined;
	if (a_turn.id == b_turn.id && a_turn.serial == b_turn.serial)
		return a_id < b_id;
	return turn_before(a_turn, b_turn);
}

/*
 * Each level has two classes: first the ranks without a group, then those with one. The ranks of
 * one class have a total order that no delivery from another list changes, so a tree can keep it.
 */
static unsigned first_class_of_level(unsigned level)
{
	return 2 * level;
}

static unsigned rank_class(const struct rank *rank)
{
	return first_class_of_level(rank->level) + (rank->is_grouped ? 1 : 0);
}

/* Defines the order of a tree. */
static bool rank_before(const struct tree_node *n, const void *key)
{
	const struct rank *a = rank_of(n);
	const struct rank *b = key;

	if (rank_class(a) != rank_class(b))
		return rank_class(a) < rank_class(b);
	if (a->is_grouped)
		return line_before(a->id, a->turn, b->id, b->turn);
	return a->id < b->id;
}

static bool class_before(const struct tree_node *n, const void *class)
{
	return rank_class(rank_of(n)) < *(const unsigned *)class;
}

unsigned rank_priority(const struct state *s, const struct rank *rank)
{
	unsigned priority = rank->level;

	if (rank->level >= LEVEL_RETURNED)
		priority -= LEVEL_RETURNED;
	else if (rank->level >= LEVEL_PLAIN)
		priority -= LEVEL_PLAIN;
	/* The extra level of a kind stands for the policy's priority, which a reload can change. */
	return priority < PRIORITY_LEVELS ? priority : s->policy->priority;
}

struct turn rank_place(
	const struct state *s, const struct turn *ungrouped, const struct rank *rank, uint64_t id)
{
	struct turn turn = rank->is_grouped ? rank->turn : ungrouped[rank_priority(s, rank)];

	return id > turn.id ? (struct turn){.id = id} : turn;
}

/* Returns true if rank `a` is ahead of rank `b`, which has the same priority and any class. */
static bool rank_is_ahead(const struct rank *a, const struct rank *b, struct turn ungrouped)
{
	struct turn a_turn = a->is_grouped ? a->turn : ungrouped;
	struct turn b_turn = b->is_grouped ? b->turn : ungrouped;

	return line_before(a->id, a_turn, b->id, b_turn);
}

/* Returns true if waiting has raised a message above one of a higher priority. */
static bool rank_has_aged(const struct state *s, const struct rank *low, const struct rank *high)
{
	uint64_t distance = rank_priority(s, high) - rank_priority(s, low);
	uint64_t needed_ns = distance * s->policy->priority_aging_ns;
	uint64_t older_by_ns = high->born_ns - low->born_ns;

	/* The times may have wrapped, and `low` may be the younger message. */
	return (int64_t)(older_by_ns - needed_ns) > 0;
}

/* ---- Trees ---- */

/*
 * Inserts a rank into a tree that is not empty. Groups leave a tree at the front and return at the
 * back, so the two ends are tried before a search.
 */
static void ranks_insert_among(struct ranks *tree, struct rank *rank)
{
	if (rank_before(tree->ends[RANKS_LAST], rank)) {
		tree_attach(&tree->root, tree->ends[RANKS_LAST], RANKS_LAST, &rank->node);
		tree->ends[RANKS_LAST] = &rank->node;
	} else if (!rank_before(tree->ends[RANKS_FIRST], rank)) {
		tree_attach(&tree->root, tree->ends[RANKS_FIRST], RANKS_FIRST, &rank->node);
		tree->ends[RANKS_FIRST] = &rank->node;
	} else {
		tree_insert(&tree->root, &rank->node, rank_before, rank);
	}
}

void ranks_insert(struct ranks *tree, struct rank *rank)
{
	rank->inserted = true;
	if (tree->root) {
		ranks_insert_among(tree, rank);
		return;
	}
	rank->node = (struct tree_node){0};
	tree->root = &rank->node;
	tree->ends[RANKS_FIRST] = &rank->node;
	tree->ends[RANKS_LAST] = &rank->node;
}

/* Returns true if a tree that is not empty has only one rank. */
static bool ranks_have_one(const struct ranks *tree)
{
	return tree->ends[RANKS_FIRST] == tree->ends[RANKS_LAST];
}

/* Removes a rank from a tree that has other ranks too. */
static void ranks_remove_among(struct ranks *tree, struct rank *rank)
{
	for (unsigned end = RANKS_FIRST; end <= RANKS_LAST; end++) {
		if (tree->ends[end] == &rank->node)
			tree->ends[end] = tree_inward(&rank->node, end);
	}
	tree_remove(&tree->root, &rank->node);
}

void ranks_remove(struct ranks *tree, struct rank *rank)
{
	if (!rank->inserted)
		return;
	rank->inserted = false;
	if (ranks_have_one(tree))
		tree->root = NULL;
	else
		ranks_remove_among(tree, rank);
}

/* Returns the first rank of a tree that is not empty, from a class on, or NULL. */
static struct rank *ranks_seek(const struct ranks *tree, unsigned class)
{
	if (rank_class(rank_of(tree->ends[RANKS_LAST])) < class)
		return NULL;
	if (rank_class(rank_of(tree->ends[RANKS_FIRST])) >= class)
		return rank_of(tree->ends[RANKS_FIRST]);
	return rank_of(tree_seek(tree->root, class_before, &class));
}

/* ---- The best rank ---- */

/* The rank at the front of each priority's line. */
struct line_fronts {
	uint32_t priorities; /* Bit p says that `ranks[p]` is set. */
	struct rank *ranks[PRIORITY_LEVELS];
};

/* Makes a rank the front of its priority, unless the present front is ahead of it. */
static void fronts_offer(const struct state *s, struct line_fronts *fronts, struct rank *rank,
	const struct turn *ungrouped)
{
	unsigned priority = rank_priority(s, rank);
	bool is_first = !(fronts->priorities & (1u << priority));

	if (is_first || rank_is_ahead(rank, fronts->ranks[priority], ungrouped[priority]))
		fronts->ranks[priority] = rank;
	fronts->priorities |= 1u << priority;
}

/* Removes and returns the front with the highest priority. There must be a front. */
static struct rank *fronts_pop(struct line_fronts *fronts)
{
	unsigned priority = 31 - (unsigned)__builtin_clz(fronts->priorities);

	fronts->priorities &= ~(1u << priority);
	return fronts->ranks[priority];
}

/*
 * Finds the front of each priority's line, and returns the front with the highest priority, unless
 * a lower one has waited long enough to pass it.
 */
struct rank *ranks_search(const struct state *s, const struct turn *ungrouped,
	const struct ranks *tree, unsigned level, struct rank *rival)
{
	struct line_fronts fronts;
	struct rank *best;

	RP_ASSERT(tree->root);
	fronts.priorities = 0;
	if (rival)
		fronts_offer(s, &fronts, rival, ungrouped);
	/* A class is sorted, so only its first rank can be at a front. */
	for (struct rank *first = ranks_seek(tree, first_class_of_level(level)); first;
		first = ranks_seek(tree, rank_class(first) + 1))
		fronts_offer(s, &fronts, first, ungrouped);
	if (!fronts.priorities)
		return NULL;

	best = fronts_pop(&fronts);
	/* Ageing compares only the fronts, so it never changes the order within a priority. */
	while (fronts.priorities && s->policy->priority_aging_ns) {
		struct rank *lower = fronts_pop(&fronts);

		if (rank_has_aged(s, lower, best))
			best = lower;
	}
	return best;
}

struct rank *ranks_best(const struct state *s, const struct turn *ungrouped,
	const struct ranks *tree, unsigned level)
{
	struct rank *only;

	if (!tree->root)
		return NULL;
	if (!ranks_have_one(tree))
		return ranks_search(s, ungrouped, tree, level, /* rival= */ NULL);
	only = rank_of(tree->root);
	return only->level >= level ? only : NULL;
}
