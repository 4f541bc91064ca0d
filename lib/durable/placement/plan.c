/* SPDX-License-Identifier: Apache-2.0 */

/* The planner of the placement. See plan.h. */

#include <durable/placement/plan.h>
#include <durable/replica/space.h>

/* A node may exceed another node by one queue, and by this fraction of that node's count. */
#define TOLERANCE_DIVISOR 16

/* An allowance exceeds the fair size by a quarter, and by this many negligible differences. */
#define ALLOWANCE_FACTOR 1.25
#define ALLOWANCE_NEGLIGIBLES 4
/* The target of a move stays this far below the weight at which a copy would have to leave. */
#define WEIGHT_MARGIN 0.875
/* A move leaves this part of the target free, so that the queues there can still grow. */
#define FULLNESS_MAX 0.875
/* A copy is small up to this multiple of the mean size, and large above the second multiple. */
#define SMALL_FACTOR 0.5
#define LARGE_FACTOR 2.0

/* Visits the nodes in a mask, in ascending order. */
#define foreach_bit(node, mask)                                               \
	for (uint32_t node = next_node(mask, 0); node < RP_DURABLE_NODES_MAX; \
		node = next_node(mask, node + 1))

/*
 * In a gain, a pair of copies that no longer shares a rack outweighs any difference of the loads.
 */
#define RACK_GAIN (1ll << 32)
/* The gain of a move for the sizes is this number times the weight that the target still lacks. */
#define WEIGHT_GAIN (1 << 16)

/*
 * A pass visits all queues, and runs only when the earlier passes find no move. A direct pass moves
 * only from above the mean to below the mean, so that few queues move twice. The counts are evened
 * out with small copies first, and never with large ones.
 */
static const struct pass {
	enum rp_plan_reason reason;
	bool is_direct;
	double size_factor; /* A pass for a count moves no copy above this multiple of the mean. */
} passes[] = {
	{RP_PLAN_RACKS},
	{RP_PLAN_SIZES},
	{RP_PLAN_COPIES, true, SMALL_FACTOR},
	{RP_PLAN_COPIES, true, LARGE_FACTOR},
	{RP_PLAN_DISPATCHERS, true, LARGE_FACTOR},
	{RP_PLAN_COPIES, false, LARGE_FACTOR},
	{RP_PLAN_DISPATCHERS, false, LARGE_FACTOR},
};

/* The available nodes, and the sum of the counts that the present pass compares. */
struct available {
	uint32_t mask;
	uint32_t overweight; /* A mask. */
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

static struct rp_durable_size size_plus(struct rp_durable_size a, struct rp_durable_size b)
{
	return (struct rp_durable_size){
		a.memory_bytes + b.memory_bytes, a.disk_bytes + b.disk_bytes};
}

static struct rp_durable_size size_minus(struct rp_durable_size a, struct rp_durable_size b)
{
	return (struct rp_durable_size){
		a.memory_bytes - b.memory_bytes, a.disk_bytes - b.disk_bytes};
}

/* Returns the allowance in one resource, of which the nodes use `used_bytes` of `all_bytes`. */
static uint64_t allowance_of(uint64_t node_bytes, uint64_t used_bytes, uint64_t all_bytes)
{
	double fair_bytes;

	/* A node that has not reported its space is never overweight. */
	if (node_bytes == 0 || all_bytes == 0)
		return UINT64_MAX;
	fair_bytes = (double)used_bytes * (double)node_bytes / (double)all_bytes;
	return (uint64_t)(fair_bytes * ALLOWANCE_FACTOR) +
	       ALLOWANCE_NEGLIGIBLES * space_negligible_bytes(node_bytes) + 1;
}

/* Divides the sizes of the copies among the available nodes, in proportion to their spaces. */
static void set_allowances(struct rp_plan *p)
{
	struct rp_durable_size used = {0}, all = {0};
	uint64_t copies = 0;

	for (uint32_t i = 0; i < p->node_count; i++) {
		if (!p->nodes[i].is_available)
			continue;
		used = size_plus(used, p->nodes[i].size);
		all = size_plus(all, p->nodes[i].space.total);
		copies += p->nodes[i].copies;
	}
	copies = RP_MAX(copies, (uint64_t)1);
	p->mean_size =
		(struct rp_durable_size){used.memory_bytes / copies, used.disk_bytes / copies};
	for (uint32_t i = 0; i < p->node_count; i++) {
		const struct rp_durable_size total = p->nodes[i].space.total;

		p->nodes[i].allowance = (struct rp_durable_size){
			allowance_of(total.memory_bytes, used.memory_bytes, all.memory_bytes),
			allowance_of(total.disk_bytes, used.disk_bytes, all.disk_bytes)};
	}
}

void rp_plan_start(struct rp_plan *p)
{
	for (uint32_t i = 0; i < p->node_count; i++) {
		p->nodes[i].dispatchers = 0;
		p->nodes[i].copies = 0;
		p->nodes[i].size = (struct rp_durable_size){0};
	}
	for (uint32_t k = 0; k < p->queue_count; k++) {
		p->nodes[p->queues[k].dispatcher].dispatchers++;
		foreach_bit (i, p->queues[k].members) {
			p->nodes[i].copies++;
			p->nodes[i].size = size_plus(p->nodes[i].size, p->queues[k].size);
		}
	}
	set_allowances(p);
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
		p->nodes[move->from].size = size_minus(p->nodes[move->from].size, q->size);
		p->nodes[move->to].size = size_plus(p->nodes[move->to].size, q->size);
		/*
		 * The source keeps its old copy for a while, so no later move counts on that space.
		 */
		space_take(&p->nodes[move->to].space, q->size);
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

/* Returns the weight that a node would have with copies of `size` in all. */
static double weight_with(const struct rp_plan_node *node, struct rp_durable_size size)
{
	double memory = (double)size.memory_bytes / (double)node->allowance.memory_bytes;
	double disk = (double)size.disk_bytes / (double)node->allowance.disk_bytes;

	return RP_MAX(memory, disk);
}

static double weight_of(const struct rp_plan_node *node)
{
	return weight_with(node, node->size);
}

/* Returns true if a copy is negligible, or has at most `factor` times the mean size. */
static bool is_within(const struct rp_plan *p, const struct rp_plan_queue *q, double factor)
{
	const struct rp_durable_size total = p->nodes[q->dispatcher].space.total;
	double memory_bytes = factor * (double)p->mean_size.memory_bytes;
	double disk_bytes = factor * (double)p->mean_size.disk_bytes;

	memory_bytes = RP_MAX(memory_bytes, (double)space_negligible_bytes(total.memory_bytes));
	disk_bytes = RP_MAX(disk_bytes, (double)space_negligible_bytes(total.disk_bytes));
	return (double)q->size.memory_bytes <= memory_bytes &&
	       (double)q->size.disk_bytes <= disk_bytes;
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
		if (weight_of(&p->nodes[i]) > 1)
			available.overweight |= bit_of(i);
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

/* Returns true if a node has the free space for a further copy, and would keep some. */
static bool has_space(const struct rp_plan_node *node, const struct rp_plan_queue *q)
{
	return space_fits(&node->space, q->size) &&
	       space_fullness(&node->space, q->size) <= FULLNESS_MAX;
}

/* Returns the gain of a copy's move from an overweight node. The lightest target is the best. */
static int64_t gain_in_weight(
	const struct rp_plan *p, const struct rp_plan_queue *q, uint32_t from, uint32_t to)
{
	const struct rp_plan_node *source = &p->nodes[from], *target = &p->nodes[to];
	double source_weight = weight_of(source);
	double target_weight = weight_with(target, size_plus(target->size, q->size));

	/* The copy takes nothing of the resource that makes the source overweight. */
	if (weight_with(source, size_minus(source->size, q->size)) >= source_weight)
		return 0;
	/* The move would only shift the problem. */
	if (target_weight > source_weight * WEIGHT_MARGIN)
		return 0;
	return (int64_t)((1 - target_weight / source_weight) * WEIGHT_GAIN);
}

/* Returns true if a copy may move to a node merely to even out a count. */
static bool may_move_for_count(const struct rp_plan *p, const struct rp_plan_queue *q, uint32_t to)
{
	const struct rp_plan_node *target = &p->nodes[to];
	double weight = weight_with(target, size_plus(target->size, q->size));

	return weight <= WEIGHT_MARGIN || weight == weight_of(target);
}

/* Returns the gain of a copy's move, apart from the racks. `load_gap` is that of the counts. */
static int64_t gain_of_copy(const struct rp_plan *p, const struct rp_plan_queue *q, uint32_t from,
	uint32_t to, int64_t load_gap)
{
	const struct pass *pass = &passes[p->pass];
	bool is_only_copy = q->members == bit_of(from);

	if (pass->reason == RP_PLAN_SIZES)
		return gain_in_weight(p, q, from, to);
	/*
	 * A single copy takes its dispatcher along, which must not make the dispatchers less even.
	 */
	if (is_only_copy && p->nodes[from].dispatchers <= p->nodes[to].dispatchers)
		return 0;
	return may_move_for_count(p, q, to) ? load_gap : 0;
}

/* Returns what a move achieves in the present pass. A result of 0 or less rules the move out. */
static int64_t gain_of(const struct rp_plan *p, const struct available *available,
	const struct rp_plan_queue *q, uint32_t from, uint32_t to)
{
	enum rp_plan_reason reason = passes[p->pass].reason;
	bool is_for_count = reason == RP_PLAN_COPIES || reason == RP_PLAN_DISPATCHERS;
	uint32_t other_copies = q->members & ~bit_of(from);
	int64_t load_gap = (int64_t)load_of(p, from) - load_of(p, to);
	int64_t gain;
	int freed_pairs;

	if (is_for_count && !evens_load(p, available, from, to))
		return 0;
	/* Only the dispatcher moves. The target has reserved what the takeover needs. */
	if (has_copy(q, to))
		return load_gap;
	if (!zone_allows(p, q, to) || !has_space(&p->nodes[to], q))
		return 0;

	/* No move may put more copies into one rack, and the rack pass must separate some. */
	freed_pairs = rack_mates(p, from, other_copies) - rack_mates(p, to, other_copies);
	if (freed_pairs < 0)
		return 0;
	if (reason == RP_PLAN_RACKS)
		return freed_pairs > 0 ? freed_pairs * RACK_GAIN + load_gap : 0;
	gain = gain_of_copy(p, q, from, to, load_gap);
	return gain > 0 ? freed_pairs * RACK_GAIN + gain : 0;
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
	/* Small copies would relieve a node only in great numbers, which the counts show. */
	if (reason == RP_PLAN_SIZES && is_within(p, q, SMALL_FACTOR))
		return (struct move_ends){0};
	if (reason == RP_PLAN_SIZES)
		return (struct move_ends){q->members & available->overweight, ~q->members};
	if (reason != RP_PLAN_RACKS && !is_within(p, q, passes[p->pass].size_factor))
		return (struct move_ends){0};
	/* Otherwise the dispatcher's own copy moves only if it is the only copy. */
	return (struct move_ends){followers != 0 ? followers : dispatcher, ~q->members};
}

/*
 * Completes `move` with the best move of its queue for its reason. Returns false if there is none.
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

/*
 * A dispatcher cannot give up its own copy while it has followers. Turns such a move into that of
 * the dispatcher to the follower with the fewest dispatchers, and keeps the copy's move for later.
 */
static void make_way(struct rp_plan *p, struct rp_plan_move *move)
{
	const struct rp_plan_queue *q = &p->queues[move->queue];
	uint32_t followers = q->members & ~bit_of(q->dispatcher);

	if (move->from != q->dispatcher || followers == 0 || has_copy(q, move->to))
		return;
	p->follow_up = *move;
	p->has_follow_up = true;
	move->to = (uint8_t)next_node(followers, 0);
	foreach_bit (node, followers) {
		if (p->nodes[node].dispatchers < p->nodes[move->to].dispatchers)
			move->to = (uint8_t)node;
	}
}

/*
 * Returns true, and the move of a copy, if the caller has just moved the dispatcher out of its way.
 */
static bool take_follow_up(struct rp_plan *p, struct rp_plan_move *move)
{
	const struct rp_plan_queue *q;

	if (!p->has_follow_up)
		return false;
	p->has_follow_up = false;
	q = &p->queues[p->follow_up.queue];
	/* The caller has not applied the move of the dispatcher. */
	if (q->dispatcher == p->follow_up.from)
		return false;
	/* A later plan moves the copy, so this plan must not move another copy in its place. */
	if (q->is_fixed) {
		rp_plan_apply(p, &p->follow_up);
		return false;
	}
	*move = p->follow_up;
	return true;
}

/* Returns false if the nodes alone show that the present pass need not visit the queues. */
static bool may_find_move(const struct rp_plan *p, const struct available *available)
{
	enum rp_plan_reason reason = passes[p->pass].reason;

	if (reason == RP_PLAN_RACKS)
		return true;
	if (reason == RP_PLAN_SIZES)
		return available->overweight != 0;
	foreach_bit (from, available->mask) {
		foreach_bit (to, available->mask) {
			if (evens_load(p, available, from, to))
				return true;
		}
	}
	return false;
}

bool rp_plan_next(struct rp_plan *p, struct rp_plan_move *move)
{
	if (take_follow_up(p, move))
		return true;
	while (p->pass < RP_ARRAY_SIZE(passes)) {
		const struct available available = available_of(p);
		bool is_promising = may_find_move(p, &available);

		move->reason = passes[p->pass].reason;
		/*
		 * The pass resumes where the last call has left it, and wraps around from `first`.
		 */
		while (is_promising && p->visited < p->queue_count) {
			move->queue = (p->first % p->queue_count + p->visited) % p->queue_count;
			p->visited++;
			if (find_best_move(p, &available, move)) {
				make_way(p, move);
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
