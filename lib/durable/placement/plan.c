/* SPDX-License-Identifier: Apache-2.0 */

/* The planner of the placement. See plan.h. */

#include <durable/placement/plan.h>

/* A node may exceed another node by one queue, and by this fraction of that node's count. */
#define TOLERANCE_DIVISOR 16

#define foreach_bit(i, mask)                                               \
	for (uint32_t i, i##_left = (mask);                                \
		i##_left && (i = (uint32_t)__builtin_ctz(i##_left), true); \
		i##_left &= i##_left - 1)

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

void rp_plan_start(struct rp_plan *p)
{
	for (uint32_t i = 0; i < p->node_count; i++)
		p->nodes[i].dispatchers = p->nodes[i].copies = 0;
	for (uint32_t k = 0; k < p->queue_count; k++) {
		p->nodes[p->queues[k].dispatcher].dispatchers++;
		foreach_bit (i, p->queues[k].members)
			p->nodes[i].copies++;
	}
}

void rp_plan_apply(struct rp_plan *p, const struct rp_plan_move *move)
{
	struct rp_plan_queue *q = &p->queues[move->queue];

	if (!(q->members >> move->to & 1) && (q->members >> move->from & 1)) {
		q->members ^= 1u << move->from | 1u << move->to;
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

	foreach_bit (i, p->nodes[node].rack ? mask : 0)
		count += p->nodes[i].rack == p->nodes[node].rack;
	return count;
}

unsigned rp_plan_shared_racks(const struct rp_plan *p, const struct rp_plan_queue *q)
{
	int pairs = 0;

	foreach_bit (i, q->members)
		pairs += rack_mates(p, i, q->members & ((1u << i) - 1));
	return (unsigned)pairs;
}

static uint32_t load_of(const struct rp_plan *p, uint32_t node)
{
	return passes[p->pass].reason == RP_PLAN_DISPATCHERS ? p->nodes[node].dispatchers
							     : p->nodes[node].copies;
}

static struct available available_of(const struct rp_plan *p)
{
	struct available a = {0};

	for (uint32_t i = 0; i < p->node_count; i++) {
		if (!p->nodes[i].is_available)
			continue;
		a.mask |= 1u << i;
		a.count++;
		a.load += load_of(p, i);
	}
	return a;
}

/* Returns what a move achieves in the present pass. A result of 0 or less rules the move out. */
static int64_t gain_of(const struct rp_plan *p, const struct available *a,
	const struct rp_plan_queue *q, uint32_t from, uint32_t to)
{
	const struct pass *pass = &passes[p->pass];
	uint32_t others = q->members & ~(1u << from), zone = p->nodes[q->dispatcher].zone;
	int64_t gap = (int64_t)load_of(p, from) - load_of(p, to);
	int racks;

	if (pass->reason != RP_PLAN_RACKS &&
		(gap <= 1 + load_of(p, to) / TOLERANCE_DIVISOR ||
			(pass->is_direct && (load_of(p, from) * a->count <= a->load ||
						    load_of(p, to) * a->count >= a->load))))
		return 0;
	if (q->members >> to & 1)
		return gap;
	if (q->is_zoned && (!zone || p->nodes[to].zone != zone))
		return 0;
	/* A single copy takes its dispatcher along. */
	if (!others && p->nodes[from].dispatchers <= p->nodes[to].dispatchers)
		return 0;
	racks = rack_mates(p, from, others) - rack_mates(p, to, others);
	if (racks < (pass->reason == RP_PLAN_RACKS))
		return 0;
	return ((int64_t)racks << 32) + gap;
}

/* Finds the best move of a queue in the present pass. */
static bool best_move(const struct rp_plan *p, const struct available *a, struct rp_plan_move *move)
{
	const struct rp_plan_queue *q = &p->queues[move->queue];
	uint32_t own = 1u << q->dispatcher, sources = own, targets = ~q->members;
	int64_t best = 0;

	if (q->is_fixed || (move->reason == RP_PLAN_RACKS && rp_plan_shared_racks(p, q) == 0))
		return false;
	if (move->reason == RP_PLAN_DISPATCHERS && q->members != own)
		targets = q->members;
	else if (q->lacks_copies || (q->members & ~a->mask))
		return false;
	else if (q->members != own)
		sources = q->members & ~own;
	foreach_bit (from, sources & a->mask) {
		foreach_bit (to, targets & a->mask) {
			int64_t gain = gain_of(p, a, q, from, to);

			if (gain <= best)
				continue;
			best = gain;
			move->from = (uint8_t)from;
			move->to = (uint8_t)to;
		}
	}
	return best > 0;
}

bool rp_plan_next(struct rp_plan *p, struct rp_plan_move *move)
{
	while (p->pass < RP_ARRAY_SIZE(passes)) {
		const struct available a = available_of(p);

		move->reason = passes[p->pass].reason;
		while (p->visited < p->queue_count) {
			move->queue = (p->first % p->queue_count + p->visited++) % p->queue_count;
			if (best_move(p, &a, move))
				return p->has_moved = true;
		}
		p->pass = p->has_moved ? 0 : p->pass + 1;
		p->visited = 0;
		p->has_moved = false;
	}
	return false;
}
