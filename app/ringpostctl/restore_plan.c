/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Chooses the nodes for the queues of a backup, or finds that the queues do not fit.
 *
 * The choice is a bin packing, which takes the largest queue first. The first attempt spreads the
 * queues evenly. If a queue then has no place, further attempts pack the nodes more tightly.
 */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/rand.h>
#include <durable/durable.h>

#include "backup.h"
#include "cluster.h"
#include "restore.h"
#include "table.h"

/* The attempts stop after placing this many queues in all. */
#define PLACEMENTS_MAX 200000
/* The fullness counts in steps, so that the numbers of copies decide among small queues. */
#define FULLNESS_STEPS 256
/* The criteria of a cost are fields of one number, with the most important in the highest bits. */
#define COST_RACK_MATES_SHIFT 56
#define COST_FULLNESS_SHIFT 32

enum strategy {
	STRATEGY_EMPTIEST,
	STRATEGY_FULLEST,
	STRATEGY_RANDOM,
};

struct node {
	uint64_t id;
	uint32_t rack;
	struct rp_durable_space space;
	uint32_t copies, dispatchers;
};

struct plan {
	struct node measured[RP_DURABLE_NODES_MAX];
	struct node nodes[RP_DURABLE_NODES_MAX]; /* The nodes with the queues of this attempt. */
	size_t node_count;
	uint32_t queues_max;
	struct saved_queue **order; /* The queues that stay, and then the others by size. */
	size_t count;
	struct rp_rand rand;
};

/* ---- The nodes ---- */

/* Lets a node measure its space. Returns the result, or NULL if the node does not answer. */
static Ringpost__V1__SpaceReply *space_fetch(struct cluster *cluster, struct member *m)
{
	Ringpost__V1__SpaceRequest request = RINGPOST__V1__SPACE_REQUEST__INIT;
	uint64_t end_ns = rp_loop_clock_ns() + backup_patience_ns(cluster->client);

	while (rp_loop_clock_ns() < end_ns) {
		Ringpost__V1__SpaceReply *r = cluster_call(cluster, m, "Space", &request.base);

		if (!r || r->measured || !r->takes_copies)
			return r;
		request.measurement = r->measurement;
		ringpost__v1__space_reply__free_unpacked(r, NULL);
		pause_for(cluster->client, RETRY_NS, NULL);
	}
	snprintf(m->error, sizeof(m->error), "the node has not measured its space");
	return NULL;
}

static void node_add(struct plan *p, uint64_t id, const Ringpost__V1__SpaceReply *r)
{
	p->measured[p->node_count] = (struct node){.id = id,
		.rack = r->rack,
		.space = {.total = {r->memory_bytes, r->disk_bytes},
			.free = {r->free_memory_bytes, r->free_disk_bytes}}};
	p->node_count++;
	p->queues_max = RP_MIN(p->queues_max, r->queues_max);
}

/* Measures the nodes that can take copies. Stores the id of the connected node in `self`. */
static int nodes_fetch(struct client *c, struct plan *p, uint64_t *self)
{
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, c->options);

	for (size_t i = 0; rc == 0 && i < cluster.count; i++) {
		struct member *m = &cluster.members[i];
		Ringpost__V1__SpaceReply *r = space_fetch(&cluster, m);

		if (m->view->self)
			*self = m->view->node;
		if (r && r->takes_copies && !m->view->draining &&
			p->node_count < RP_DURABLE_NODES_MAX)
			node_add(p, m->view->node, r);
		ringpost__v1__space_reply__free_unpacked(r, NULL);
	}
	if (rc == 0)
		rc = cluster_failed(&cluster);
	if (rc == 0)
		cluster_warn(&cluster);
	cluster_close(&cluster);
	return rc;
}

static bool fits(const struct node *node, struct rp_durable_size size)
{
	return size.memory_bytes <= node->space.free.memory_bytes &&
	       size.disk_bytes <= node->space.free.disk_bytes;
}

static double share_of(uint64_t bytes, uint64_t total_bytes)
{
	return (double)bytes / (double)RP_MAX(total_bytes, (uint64_t)1);
}

/* Returns the part of a node that would stay free beside a copy that fits, from 0 to 1. */
static double free_share(const struct node *node, struct rp_durable_size size)
{
	const struct rp_durable_space *space = &node->space;
	double memory =
		share_of(space->free.memory_bytes - size.memory_bytes, space->total.memory_bytes);
	double disk = share_of(space->free.disk_bytes - size.disk_bytes, space->total.disk_bytes);

	return RP_MIN(size.disk_bytes > 0 ? RP_MIN(memory, disk) : memory, 1.0);
}

static void node_take(struct node *node, struct rp_durable_size size)
{
	node->space.free.memory_bytes -= size.memory_bytes;
	node->space.free.disk_bytes -= size.disk_bytes;
	node->copies++;
}

/* ---- The packing ---- */

static bool is_on(const struct saved_queue *q, const struct node *node)
{
	for (unsigned i = 0; i < q->node_count; i++) {
		if (q->nodes[i] == node->id)
			return true;
	}
	return false;
}

/* Rates a node for a further copy of a queue. The lowest cost is the best. */
static uint64_t cost_of(struct plan *p, const struct node *node, const struct saved_queue *q,
	enum strategy strategy)
{
	uint64_t free_steps = (uint64_t)(free_share(node, q->size) * FULLNESS_STEPS);
	uint64_t rack_mates = 0;

	if (strategy == STRATEGY_RANDOM)
		return rp_rand_below(&p->rand, UINT32_MAX);
	for (const struct node *other = p->nodes; other < p->nodes + p->node_count; other++) {
		if (node->rack != 0 && other->rack == node->rack && is_on(q, other))
			rack_mates++;
	}
	if (strategy == STRATEGY_EMPTIEST)
		free_steps = FULLNESS_STEPS - free_steps;
	return rack_mates << COST_RACK_MATES_SHIFT | free_steps << COST_FULLNESS_SHIFT |
	       node->copies;
}

/* Returns the best node with space for a further copy of a queue, or NULL. */
static struct node *best_node(struct plan *p, const struct saved_queue *q, enum strategy strategy)
{
	uint64_t least_cost = UINT64_MAX;
	struct node *best = NULL;

	for (struct node *node = p->nodes; node < p->nodes + p->node_count; node++) {
		uint64_t cost;

		if (is_on(q, node) || !fits(node, q->size))
			continue;
		cost = cost_of(p, node, q, strategy);
		if (cost < least_cost) {
			best = node;
			least_cost = cost;
		}
	}
	return best;
}

static unsigned copies_of(const struct plan *p, const struct saved_queue *q)
{
	return q->stays ? q->node_count : (unsigned)RP_MIN(q->copies, RP_MAX(p->node_count, 1u));
}

/* Chooses the nodes of a queue. The node that dispatches the fewest queues comes first. */
static bool place_queue(struct plan *p, struct saved_queue *q, enum strategy strategy)
{
	struct node *dispatcher = NULL;

	q->node_count = 0;
	while (q->node_count < copies_of(p, q)) {
		struct node *node = best_node(p, q, strategy);

		if (!node)
			return false;
		node_take(node, q->size);
		q->nodes[q->node_count] = node->id;
		if (!dispatcher || node->dispatchers < dispatcher->dispatchers) {
			q->nodes[q->node_count] = q->nodes[0];
			q->nodes[0] = node->id;
			dispatcher = node;
		}
		q->node_count++;
	}
	if (dispatcher)
		dispatcher->dispatchers++;
	return true;
}

/* Charges a queue that stays to its nodes. Returns false if one of them lacks the space. */
static bool charge_queue(struct plan *p, const struct saved_queue *q)
{
	for (struct node *node = p->nodes; node < p->nodes + p->node_count; node++) {
		if (!is_on(q, node))
			continue;
		if (!fits(node, q->size))
			return false;
		node_take(node, q->size);
	}
	return true;
}

/* Places all queues. Returns the first queue without a place, or NULL. */
static const struct saved_queue *attempt(struct plan *p, enum strategy strategy)
{
	memcpy(p->nodes, p->measured, sizeof(p->nodes));
	for (size_t i = 0; i < p->count; i++) {
		struct saved_queue *q = p->order[i];
		bool is_placed = q->stays ? charge_queue(p, q) : place_queue(p, q, strategy);

		if (!is_placed)
			return q;
	}
	return NULL;
}

/* Returns the larger of the parts that a copy takes of the memory and of the disk of a node. */
static double weight_of(const struct saved_queue *q, const struct node *node)
{
	return RP_MAX(share_of(q->size.memory_bytes, node->space.total.memory_bytes),
		share_of(q->size.disk_bytes, node->space.total.disk_bytes));
}

static int by_urgency(const void *left, const void *right, void *node)
{
	const struct saved_queue *a = *(struct saved_queue *const *)left;
	const struct saved_queue *b = *(struct saved_queue *const *)right;

	if (a->stays != b->stays)
		return a->stays ? -1 : 1;
	return (weight_of(a, node) < weight_of(b, node)) -
	       (weight_of(a, node) > weight_of(b, node));
}

/* ---- Refusals ---- */

static void print_size(const char *before, struct rp_durable_size size)
{
	char disk[TABLE_CELL_SIZE], memory[TABLE_CELL_SIZE];

	fprintf(stderr, "%s %s of disk space and %s of memory\n", before,
		text_bytes(disk, size.disk_bytes), text_bytes(memory, size.memory_bytes));
}

static void print_shortage(const struct plan *p, const struct saved_queue *misfit)
{
	struct rp_durable_size sum = {0};

	for (size_t i = 0; i < p->count; i++) {
		sum.memory_bytes += p->order[i]->size.memory_bytes * copies_of(p, p->order[i]);
		sum.disk_bytes += p->order[i]->size.disk_bytes * copies_of(p, p->order[i]);
	}
	fprintf(stderr,
		"ringpostctl: the backup does not fit, because the nodes lack the space for queue \"%s\"; add disk space or nodes, lower queues.disk_reserve_bytes, raise limits.queue_memory_bytes, or restore fewer queues\n",
		QUEUE_TEXT(misfit->name));
	print_size("  each copy of that queue needs", misfit->size);
	print_size("  all copies of all queues need", sum);
	for (size_t i = 0; i < p->node_count; i++) {
		fprintf(stderr, "  node %s", NODE_TEXT(p->measured[i].id));
		print_size(" can give", p->measured[i].space.free);
	}
}

static int check_queue_count(const struct plan *p, const struct restore_queues *r)
{
	size_t count = r->cluster_queue_count;
	uint32_t limit = p->queues_max;

	/* A cluster that was full has had a few queues beyond its limit. */
	if (r->selection_count == 0)
		limit = rp_durable_extended_limit(limit);
	for (size_t i = 0; i < r->count; i++)
		count += !r->queues[i].exists && r->queues[i].durability != RP_QUEUE_MEMORY;
	if (count == r->cluster_queue_count || count <= limit)
		return 0;
	fprintf(stderr,
		"ringpostctl: the backup does not fit, because the cluster would have %zu durable queues and allows %u; raise queues.durable_max\n",
		count, p->queues_max);
	return 1;
}

int restore_plan(struct client *c, struct restore_queues *r)
{
	struct plan p = {.queues_max = UINT32_MAX, .count = r->count, .rand = {1}};
	const struct saved_queue *misfit;
	uint64_t self = 0;
	bool has_plan;

	if (nodes_fetch(c, &p, &self) != 0 || check_queue_count(&p, r) != 0)
		return 1;
	p.order = rp_malloc(r->count * sizeof(p.order[0]));
	for (size_t i = 0; i < r->count; i++) {
		struct saved_queue *q = &r->queues[i];

		p.order[i] = q;
		/* A memory queue stays on the node that creates the queue. */
		if (q->durability == RP_QUEUE_MEMORY) {
			q->stays = true;
			q->nodes[0] = self;
			q->node_count = 1;
		}
	}
	qsort_r(p.order, p.count, sizeof(p.order[0]), by_urgency, &p.measured[0]);
	misfit = attempt(&p, STRATEGY_EMPTIEST);
	has_plan = !misfit || !attempt(&p, STRATEGY_FULLEST);
	for (size_t placed = 0; !has_plan && placed < PLACEMENTS_MAX; placed += p.count)
		has_plan = !attempt(&p, STRATEGY_RANDOM);
	if (!has_plan)
		print_shortage(&p, misfit);
	free(p.order);
	return !has_plan;
}
