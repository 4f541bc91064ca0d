/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The planner of the placement. See plan.h.
 *
 * Terms:
 * - move: passes a queue's copy, its dispatcher or both from one node to another.
 * - pass: one visit of all queues in search of moves for one reason; see `passes`.
 * - load: a node's number of dispatchers in a pass for dispatchers, and otherwise of copies.
 * - mask: a set of nodes, with one bit for each index of rp_plan.nodes.
 * - follower: a node that has a copy of a queue, and is not its dispatcher.
 */

#include <durable/placement/plan.h>

/* A node may exceed another node by one queue, and by this fraction of that node's count. */
#define TOLERANCE_DIVISOR 16

/* Visits the nodes in a mask, in ascending order. */
#define foreach_bit(node, mask)                                               \
	for (uint32_t node = next_node(mask, 0); node < RP_DURABLE_NODES_MAX; \
		node = next_node(mask, node + 1))

/* In a gain, a pair of copies that no longer shares a rack outweighs any difference of the loads.
 */
#define RACK_GAIN (1ll << 32)

/*
 * A pass visits all queues, and runs only when the earlier passes find no move. A direct pass moves
 * only from above the mean to below the mean, so that few queues move twice.
 */
static const struct pass {
	enum rp_plan_reason reason;
	bool is_direct;
} passes[] = {
	{RP_PLAN_RACKS, false},
	{RP_PLAN_COPIES, true},
	{RP_PLAN_DISPATCHERS, true},
	{RP_PLAN_COPIES, false},
	{RP_PLAN_DISPATCHERS, false},
};

/* The available nodes, and the sum of the counts that the present pass compares. */
struct available {
	uint32_t mask;
	uint64_t count, load;
};

/* Returns the bit of a node in a mask of nodes. */
static uint32_t bit_of(uint32_t node)
{
	return 1u << node;
}

/* Returns the first node of a mask from `first` on, or RP_DURABLE_NODES_MAX. */
static uint32_t next_node(uint32_t mask, uint32_t first)
{
	if (first >= RP_DURABLE_NODES_MAX || mask >> first == 0)
		return RP_DURABLE_NODES_MAX;
	return first + (uint32_t)__builtin_ctz(mask >> first);
}

static bool has_copy(const struct rp_plan_queue *q, uint32_t node)
{
	return q->members & bit_of(node);
}

void rp_plan_start(struct rp_plan *p)
{
	for (uint32_t i = 0; i < p->node_count; i++) {
		p->nodes[i].dispatchers = 0;
		p->nodes[i].copies = 0;
	}
	for (uint32_t k = 0; k < p->queue_count; k++) {
		p->nodes[p->queues[k].dispatcher].dispatchers++;
		foreach_bit (i, p->queues[k].members)
			p->nodes[i].copies++;
	}
}

void rp_plan_apply(struct rp_plan *p, const struct rp_plan_move *move)
{
	struct rp_plan_queue *q = &p->queues[move->queue];

	/* If the target has a copy already, only the dispatcher changes. */
	if (has_copy(q, move->from) && !has_copy(q, move->to)) {
		q->members &= ~bit_of(move->from);
		q->members |= bit_of(move->to);
		p->nodes[move->from].copies--;
		p->nodes[move->to].copies++;
	}
	if (move->from == q->dispatcher) {
		q->dispatcher = move->to;
		p->nodes[move->from].dispatchers--;
		p->nodes[move->to].dispatchers++;
	}
}

/* Returns the number of nodes in `mask` that are in the rack of `node`. */
static int rack_mates(const struct rp_plan *p, uint32_t node, uint32_t mask)
{
	int count = 0;

	/* A node without a rack shares none. */
	if (p->nodes[node].rack == 0)
		return 0;
	foreach_bit (other, mask) {
		if (p->nodes[other].rack == p->nodes[node].rack)
			count++;
	}
	return count;
}

unsigned rp_plan_shared_racks(const struct rp_plan *p, const struct rp_plan_queue *q)
{
	uint32_t earlier = 0;
	int pairs = 0;

	/* Each pair is counted at its later node. */
	foreach_bit (node, q->members) {
		pairs += rack_mates(p, node, earlier);
		earlier |= bit_of(node);
	}
	return (unsigned)pairs;
}

/* Returns the count of a node that the present pass evens out. */
static uint32_t load_of(const struct rp_plan *p, uint32_t node)
{
	if (passes[p->pass].reason == RP_PLAN_DISPATCHERS)
		return p->nodes[node].dispatchers;
	return p->nodes[node].copies;
}

/* Returns the nodes that may give up and receive queues, with their number and their total load. */
static struct available available_of(const struct rp_plan *p)
{
	struct available available = {0};

	for (uint32_t i = 0; i < p->node_count; i++) {
		if (!p->nodes[i].is_available)
			continue;
		available.mask |= bit_of(i);
		available.count++;
		available.load += load_of(p, i);
	}
	return available;
}

/* Returns true if the loads of two nodes justify a move between them in the present pass. */
static bool evens_load(
	const struct rp_plan *p, const struct available *available, uint32_t from, uint32_t to)
{
	uint64_t from_load = load_of(p, from), to_load = load_of(p, to);
	/* The comparisons with the mean are multiplied out, so that nothing is rounded. */
	bool is_from_above_mean = from_load * available->count > available->load;
	bool is_to_below_mean = to_load * available->count < available->load;

	/*
	 * A small difference is not worth a move, and a move would only reverse a difference of 1.
	 */
	if (from_load <= to_load + 1 + to_load / TOLERANCE_DIVISOR)
		return false;
	if (passes[p->pass].is_direct)
		return is_from_above_mean && is_to_below_mean;
	return true;
}

/* Returns true if the zone rules allow a copy of a queue on a node. */
static bool zone_allows(const struct rp_plan *p, const struct rp_plan_queue *q, uint32_t node)
{
	uint32_t zone = p->nodes[q->dispatcher].zone;

	if (!q->is_zoned)
		return true;
	return zone != 0 && p->nodes[node].zone == zone;
}

/* Returns what a move achieves in the present pass. A result of 0 or less rules the move out. */
static int64_t gain_of(const struct rp_plan *p, const struct available *available,
	const struct rp_plan_queue *q, uint32_t from, uint32_t to)
{
	bool is_rack_pass = passes[p->pass].reason == RP_PLAN_RACKS;
	uint32_t other_copies = q->members & ~bit_of(from);
	int64_t load_gap = (int64_t)load_of(p, from) - load_of(p, to);
	int freed_pairs;

	if (!is_rack_pass && !evens_load(p, available, from, to))
		return 0;
	/* Only the dispatcher moves, and all copies stay. */
	if (has_copy(q, to))
		return load_gap;
	if (!zone_allows(p, q, to))
		return 0;
	/* A single copy takes its dispatcher along, which must not make the dispatchers less even.
	 */
	if (other_copies == 0 && p->nodes[from].dispatchers <= p->nodes[to].dispatchers)
		return 0;

	/* No move may put more copies into one rack, and the rack pass must separate some. */
	freed_pairs = rack_mates(p, from, other_copies) - rack_mates(p, to, other_copies);
	if (freed_pairs < 0)
		return 0;
	if (is_rack_pass && freed_pairs == 0)
		return 0;
	return freed_pairs * RACK_GAIN + load_gap;
}

/* The nodes between which a queue may move, as masks. */
struct move_ends {
	uint32_t sources, targets;
};

/* Returns the nodes between which a queue may move for a reason. The masks may be empty. */
static struct move_ends ends_of(const struct rp_plan *p, const struct available *available,
	const struct rp_plan_queue *q, enum rp_plan_reason reason)
{
	uint32_t dispatcher = bit_of(q->dispatcher);
	uint32_t followers = q->members & ~dispatcher;
	bool has_absent_copy = q->members & ~available->mask;

	if (q->is_fixed)
		return (struct move_ends){0};
	if (reason == RP_PLAN_RACKS && rp_plan_shared_racks(p, q) == 0)
		return (struct move_ends){0};
	/* The dispatcher passes to a node that has a copy already. */
	if (reason == RP_PLAN_DISPATCHERS && followers != 0)
		return (struct move_ends){dispatcher, q->members};
	/* A copy moves only while the queue has all its copies. */
	if (q->lacks_copies || has_absent_copy)
		return (struct move_ends){0};
	/* The dispatcher's own copy moves only if it is the only copy. */
	return (struct move_ends){followers != 0 ? followers : dispatcher, ~q->members};
}

/* Completes `move` with the best move of its queue for its reason. Returns false if there is none.
 */
static bool find_best_move(
	const struct rp_plan *p, const struct available *available, struct rp_plan_move *move)
{
	const struct rp_plan_queue *q = &p->queues[move->queue];
	const struct move_ends ends = ends_of(p, available, q, move->reason);
	int64_t best_gain = 0;

	foreach_bit (from, ends.sources & available->mask) {
		foreach_bit (to, ends.targets & available->mask) {
			int64_t gain = gain_of(p, available, q, from, to);

			if (gain <= best_gain)
				continue;
			best_gain = gain;
			move->from = (uint8_t)from;
			move->to = (uint8_t)to;
		}
	}
	return best_gain > 0;
}

bool rp_plan_next(struct rp_plan *p, struct rp_plan_move *move)
{
	while (p->pass < RP_ARRAY_SIZE(passes)) {
		const struct available available = available_of(p);

		move->reason = passes[p->pass].reason;
		/*
		 * The pass resumes where the last call has left it, and wraps around from `first`.
		 */
		while (p->visited < p->queue_count) {
			move->queue = (p->first % p->queue_count + p->visited) % p->queue_count;
			p->visited++;
			if (find_best_move(p, &available, move)) {
				p->has_moved = true;
				return true;
			}
		}
		/* Any move may have made room for a move of an earlier pass. */
		p->pass = p->has_moved ? 0 : p->pass + 1;
		p->visited = 0;
		p->has_moved = false;
	}
	return false;
}
