/* SPDX-License-Identifier: Apache-2.0 */

/* The entry points of the checker, and the totals of a shard. See check.h. */

#include <base/util/assert.h>
#include <check/queue/check_priv.h>

/* Compares the shard's counters and tables with the objects that its queues have. */
static void check_totals(struct check *c)
{
	const char *counted = "the shard's totals equal the sums of its queues";
	const char *listed = "the shard's tables have exactly the objects of its queues";
	const char *shared = "the workloads count the work of their queues";
	const struct check_totals *found = &c->found;
	const struct rp_queues *qs = c->qs;

	CHECK_EQUAL(c, counted, qs->message_count, found->messages);
	CHECK_EQUAL(c, counted, qs->message_bytes, found->message_bytes);
	CHECK_EQUAL(c, counted, qs->unacked_count, found->unacked);
	CHECK_EQUAL(c, counted, qs->consumer_count, found->consumers);
	CHECK_EQUAL(c, counted, qs->inbox_handle_count, found->inbox_subscriptions);
	CHECK_EQUAL(c, counted, qs->affinity_key_count, found->affinity_keys);
	CHECK_EQUAL(c, counted, qs->replay_bytes, found->replay_bytes);
	CHECK_EQUAL(c, counted, qs->finished_count, found->finished_replies);
	CHECK_EQUAL(c, counted, qs->pending_count, found->commands);
	CHECK_EQUAL(c, counted, qs->throttled_count, found->probes);
	CHECK_EQUAL(c, counted, qs->pending_bytes, found->command_bytes);

	CHECK_EQUAL(c, listed, qs->consumers.count, found->attached_consumers);
	CHECK_EQUAL(c, listed, qs->keyed.count, found->keyed);
	CHECK_EQUAL(c, listed, qs->subscriptions.count, found->subscriptions);
	CHECK_EQUAL(c, listed, qs->handles.count, found->open_subscriptions);
	CHECK_EQUAL(c, listed, qs->transfers.count, found->transfers);
	CHECK_EQUAL(c, listed, qs->followers.count, found->followers);
	CHECK_EQUAL(c, listed, qs->wheel.count, found->timers);
	CHECK_EQUAL(c, listed, check_list(c, &qs->replay, "replay"), found->replay_runs);
	CHECK_EQUAL(c, listed, check_list(c, &qs->finished, "finished"), found->finished_replies);
	CHECK_EQUAL(c, listed, check_list(c, &qs->awaited.all, "awaited"),
		found->awaited_subscriptions);
	CHECK_EQUAL(c, listed, qs->awaited.count, found->awaited_subscriptions);

	CHECK_EQUAL(c, shared, c->workloads.references, found->workloads.references);
	CHECK_EQUAL(c, shared, c->workloads.sent, found->workloads.sent);
	CHECK_EQUAL(c, shared, c->workloads.calls, found->workloads.calls);
	CHECK_EQUAL(c, shared, c->workloads.pending_bytes, found->workloads.pending_bytes);
	CHECK_EQUAL(c, shared, c->workloads.backpressured, found->workloads.backpressured);
}

/*
 * Checks each module's part of every queue in use, and then the objects of the shard itself. The
 * totals come last, because all other checks add to them. `layer` checks a higher layer, or is
 * NULL. A report names the queue in `c->queue`.
 */
static void check_shard(struct check *c, check_layer_fn *layer)
{
	check_directory(c);
	for (uint32_t i = 0; i < directory_index_count(c->qs); i++) {
		const struct queue *q = directory_at(c->qs, i);

		if (!q || !q->roles)
			continue;
		c->queue = q;
		check_charge_to(c, &q->roles->client_memory);
		check_relay(c, q->roles);
		check_charge_to(c, &q->roles->memory);
		check_roles(c, q->roles);
		check_dispatch(c, q->roles);
		check_transfers(c, q->roles);
	}
	c->queue = NULL;
	check_charge_to(c, &c->qs->memory);
	if (layer)
		layer(c);
	c->queue = NULL;
	check_removals(c);
	check_calls(c);
	check_totals(c);
	check_accounts(c);
}

const char *rp_queues_check(struct check *c, const struct rp_queues *qs, check_layer_fn *layer)
{
	*c = (struct check){.qs = qs, .account = &qs->memory};
	if (setjmp(c->on_violation) == 0)
		check_shard(c, layer);
	free(c->tallies);
	return c->report[0] ? c->report : NULL;
}

const char *rp_queues_check_paced(
	struct check *c, const struct rp_queues *qs, check_layer_fn *layer, struct check_pace *pace)
{
	const char *report;

	/* The calls after a check pay off its cost, and skip their own checks meanwhile. */
	if (pace->conditions_per_call > 0 && pace->debt > pace->conditions_per_call) {
		pace->debt -= pace->conditions_per_call;
		return NULL;
	}
	report = rp_queues_check(c, qs, layer);
	pace->debt = c->conditions;
	return report;
}

void rp_queues_assert(const struct rp_queues *qs, check_layer_fn *layer, struct check_pace *pace)
{
	struct check_pace unlimited = {0};
	struct check c;
	const char *report = rp_queues_check_paced(&c, qs, layer, pace ? pace : &unlimited);

	if (report)
		rp_assert_failed(report, __FILE__, __LINE__);
}
