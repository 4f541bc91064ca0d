/* SPDX-License-Identifier: Apache-2.0 */

/* The entry point of the checker. See check.h. */

#include <queue/check/check.h>

static void check_shard(struct check *c, check_layer_fn *layer)
{
	const struct rp_list *n;

	check_list(c, &c->qs->active, "the active queues");
	rp_list_foreach (n, &c->qs->active) {
		const struct queue *q = rp_list_entry(n, struct queue, link);

		c->queue = q;
		if (!q->roles->state)
			continue;
		check_log(c, &q->roles->state->backlog.log);
		check_dedup(c, &q->roles->state->dedup);
	}
	c->queue = NULL;
	if (layer)
		layer(c);
}

const char *rp_queues_check(struct check *c, const struct rp_queues *qs, check_layer_fn *layer)
{
	*c = (struct check){.qs = qs};
	if (setjmp(c->on_violation) != 0)
		return c->report;
	check_shard(c, layer);
	return NULL;
}
