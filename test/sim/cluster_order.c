/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks the ordering guarantee (docs/reference/guarantees.md) for sim_cluster.
 *
 * If two messages were put on the same queue through the same node, a consumer that receives both
 * must receive the earlier message first. The guarantee has these exceptions:
 *
 * - A message is redelivered, and the queue has several consumers or a new dispatcher.
 * - The put of either message did not succeed, so its outcome is unknown.
 * - Different dispatchers accepted the messages while not all nodes were connected.
 * - Different dispatchers accepted the messages from different incarnations of the node.
 *
 * A message can be delivered before its put completes. Reorderings are therefore only noted during
 * the run, and judged at the end.
 */

#include <stdio.h>
#include <string.h>

#include "sim_cluster.h"

#define WATCH_NS (10 * RP_NS_PER_MS)

/* Returns the dispatcher of a message's queue, according to the node where the message was put. */
static struct owner current_owner(struct run *r, const struct message *m)
{
	char name[16];
	int length = snprintf(name, sizeof(name), "q%u", m->queue);
	uint32_t hash = rp_queue_hash(name, (size_t)length);
	struct rp_queue_info info = {0};

	if (sim_is_down(r->sim, m->node))
		return (struct owner){0};
	rp_queue_info(rp_engine_queues(sim_engine(r->sim, m->node, rp_hash_pick(hash, r->shards))),
		(struct rp_span){(const uint8_t *)name, (size_t)length}, &info, sim_now(r->sim));
	return (struct owner){info.dispatcher, info.epoch};
}

static bool owner_equal(const struct owner *a, const struct owner *b)
{
	return a->dispatcher && a->dispatcher == b->dispatcher && a->epoch == b->epoch;
}

void order_put(struct run *r, unsigned i)
{
	r->messages[i].incarnation = r->incarnations[r->messages[i].node];
	r->messages[i].owner_at_put = current_owner(r, &r->messages[i]);
}

/* Returns true if all nodes are running, are in one zone, and consider each other online. */
static bool all_connected(struct run *r)
{
	for (unsigned a = 0; a < r->nodes; a++) {
		if (sim_is_down(r->sim, a))
			return false;
		for (unsigned b = 0; b < r->nodes; b++)
			if (r->isolated[a][b] ||
				rp_repl_state_of(rp_broker_repl(sim_broker(r->sim, a)),
					sim_node_id(b)) != RP_REPL_ONLINE)
				return false;
	}
	return true;
}

void order_put_completed(struct run *r, unsigned i)
{
	struct message *m = &r->messages[i];

	m->owner_at_response = current_owner(r, m);
	m->connected = r->connected_since_ns < m->put_ns && all_connected(r);
}

void order_check_membership(struct run *r)
{
	if (!all_connected(r))
		r->connected_since_ns = RP_NEVER;
	else if (r->connected_since_ns == RP_NEVER)
		r->connected_since_ns = sim_now(r->sim);
	run_schedule(r, WATCH_NS, ACTION_CHECK_MEMBERSHIP, 0);
}

void order_delivered(struct run *r, unsigned i, unsigned k, uint32_t attempt)
{
	struct message *m = &r->messages[i];

	m->first_consumer = k;
	m->first_generation = r->consumers[k].generation;
	m->first_attempt = attempt;
	for (unsigned j = i + 1; j < r->count; j++) {
		const struct message *n = &r->messages[j];

		if (n->deliveries == 0 || n->queue != m->queue || n->node != m->node ||
			n->first_consumer != k || n->first_generation != m->first_generation)
			continue;
		if (m->queue >= SINGLE_QUEUES && (attempt > 1 || n->first_attempt > 1))
			continue;
		if (r->swapped_count < MESSAGES_MAX)
			r->swapped[r->swapped_count++] = (struct swapped){i, j, k};
		return;
	}
}

/* Returns true if the dispatcher and epoch stayed the same throughout both puts. */
static bool same_dispatcher(const struct message *a, const struct message *b)
{
	return owner_equal(&a->owner_at_put, &a->owner_at_response) &&
	       owner_equal(&b->owner_at_put, &b->owner_at_response) &&
	       owner_equal(&a->owner_at_put, &b->owner_at_put);
}

void order_check(struct run *r)
{
	for (unsigned s = 0; s < r->swapped_count; s++) {
		const struct swapped *w = &r->swapped[s];
		const struct message *a = &r->messages[w->earlier],
				     *b = &r->messages[w->run_schedule];

		if (!a->accepted || !b->accepted)
			continue;
		if (!same_dispatcher(a, b) &&
			(!b->connected || a->first_attempt > 1 || a->incarnation != b->incarnation))
			continue;
		fail(r, "message %u of q%u, put at node %u, arrived after message %u at consumer %u, though %s",
			w->earlier, a->queue, a->node, w->run_schedule, w->consumer,
			b->connected ? "all nodes were connected"
				     : "the same dispatcher accepted both");
	}
}
