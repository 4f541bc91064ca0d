/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of publishers, subscriptions and the recent removals. */

#include <check/queue/check_priv.h>
#include <queue/relay/relay_priv.h>

/*
 * Adds a command to the shard's sums. A *probe* is a command that asks whether the requester of a
 * throttled job has caught up, and owns that job and its withheld results (waiters).
 */
static void add_command(struct check *c, const struct publisher *p, const struct command *command)
{
	c->found.commands++;
	c->found.command_bytes += sizeof(*command) + command->body_bytes;
	if (command->is_shared) {
		const struct shared_body *body = (const void *)command->body;

		check_add_block(c, command, sizeof(*command) + sizeof(*body));
		c->memory_bytes += body->buffer->size;
	} else {
		check_add_block(
			c, command, command_block_bytes(command->type, command->body_bytes));
	}
	if (!command->job)
		return;
	CHECK(c, check_is_in_map(&p->throttled_jobs, &command->job->by_key),
		"a probe asks about a throttled job");
	check_add_block(c, command->job, sizeof(*command->job));
	check_add_timer(c, &command->job->timer);
	c->found.probes++;
	foreach_checked (waiter, c, &command->job->waiters, struct waiter, link)
		check_add_block(c, waiter, sizeof(*waiter));
}

/*
 * Recomputes a publisher's counters and its first unsent command from its lists, and compares them.
 * A probe is either among the commands, or waits for its turn on `throttled`.
 */
static void check_publisher(struct check *c, const struct publisher *p)
{
	const char *invariant = "a publisher counts its commands";
	uint64_t count = 0, bytes = 0, probes = 0, claims[RP_ARRAY_SIZE(p->claims)] = {0};
	const struct rp_list *unsent = &p->commands;
	uint64_t sent_bytes = 0;

	check_add_block(c, p, sizeof(*p));
	foreach_checked (command, c, &p->commands, struct command, link) {
		if (count == p->sent)
			unsent = &command->link;
		if (count < p->sent)
			sent_bytes += command->body_bytes;
		count++;
		bytes += command->body_bytes;
		claims[command->claim]++;
		if (command->job)
			probes++;
		add_command(c, p, command);
	}
	foreach_checked (probe, c, &p->throttled, struct command, link) {
		probes++;
		CHECK(c, rp_wheel_armed(&probe->job->timer.node), "a waiting probe has a timer");
		add_command(c, p, probe);
	}
	CHECK_EQUAL(c, invariant, p->count, count);
	CHECK_EQUAL(c, invariant, p->bytes, bytes);
	CHECK_EQUAL(c, invariant, p->sent_bytes, sent_bytes);
	c->found.workloads.references++;
	c->found.workloads.sent += p->sent;
	c->found.workloads.pending_bytes += p->bytes;
	for (size_t i = 0; i < RP_ARRAY_SIZE(claims); i++)
		CHECK_EQUAL(c, invariant, p->claims[i], claims[i]);
	CHECK(c, p->sent <= count && p->doubtful <= count,
		"%s: %u are sent and %u are doubtful of %" PRIu64, invariant, p->sent, p->doubtful,
		count);
	CHECK(c, p->unsent == unsent, "the unsent commands follow the %u sent ones", p->sent);
	CHECK_EQUAL(c, "every throttled job has one probe", p->throttled_jobs.count, probes);
}

/*
 * Checks that a subscription is in the right tables, and that a closed one will be freed. Adds the
 * subscription, and the events that wait in it, to the shard's sums.
 */
static void check_subscription(
	struct check *c, const struct roles *r, const struct subscription *sub)
{
	const char *invariant = "a subscription is in the tables that fit its state";

	CHECK(c, sub->queue == r->queue, "a subscription belongs to its queue");
	CHECK(c, check_is_in_tree(r->by_uuid, &sub->by_uuid), "%s: the uuids", invariant);
	CHECK(c, check_is_in_map(&c->qs->subscriptions, &sub->by_id), "%s: the ids", invariant);
	c->found.subscriptions++;
	if (sub->state == SUBSCRIPTION_CLOSED) {
		CHECK(c, rp_wheel_armed(&sub->timer.node), "a closed subscription has a timer");
	} else {
		CHECK(c, check_is_in_map(&c->qs->handles, &sub->by_handle), "%s: the handles",
			invariant);
		c->found.open_subscriptions++;
		c->found.inbox_subscriptions += sub->queue->is_inbox;
	}
	if (sub->state != SUBSCRIPTION_CLOSED && sub->drain != DRAIN_EVICTS) {
		CHECK(c, !rp_list_empty(&sub->awaited), "%s: the awaited clients", invariant);
		c->found.awaited_subscriptions++;
	}
	if (!rp_list_empty(&sub->backpressured)) {
		CHECK(c, !rp_list_empty(&sub->queued),
			"a subscription under backpressure has an event");
		c->found.workloads.backpressured++;
	}
	check_add_block(c, sub, sizeof(*sub));
	check_add_vector(c, &sub->settings_data);
	check_add_timer(c, &sub->timer);
	foreach_checked (event, c, &sub->queued, struct queued_event, link) {
		check_add_block(c, event, event->size);
		if (event->buffer)
			c->memory_bytes += event->buffer->size;
	}
}

static bool subscription_before(const struct tree_node *a, const struct tree_node *b)
{
	return memcmp(RP_CONTAINER_OF(a, struct subscription, by_uuid)->uuid,
		       RP_CONTAINER_OF(b, struct subscription, by_uuid)->uuid, RP_UUID_BYTES) < 0;
}

void check_relay(struct check *c, const struct roles *r)
{
	uint64_t subscriptions = 0, open = 0;

	if (r->publisher)
		check_publisher(c, r->publisher);
	check_task_waits(c, r->task_waits);
	foreach_checked (sub, c, &r->subscriptions, struct subscription, link) {
		check_subscription(c, r, sub);
		subscriptions++;
		if (sub->state != SUBSCRIPTION_CLOSED)
			open++;
	}
	CHECK_EQUAL(c, "a queue counts its open subscriptions", r->open_count, open);
	CHECK_EQUAL(c, "the tree of uuids has exactly the subscriptions",
		check_tree(c, r->by_uuid, subscription_before, "by_uuid"), subscriptions);
	check_add_vector(c, &r->failed_acks);
}

void check_removals(struct check *c)
{
	const struct rp_queues *qs = c->qs;
	uint64_t count = 0;

	foreach_checked (removal, c, &qs->removals, struct removal, link) {
		check_add_block(c, removal, sizeof(*removal) + removal->name_bytes);
		count++;
	}
	CHECK_EQUAL(c, "the table of removals has exactly the listed ones",
		qs->removals_by_name.count, count);
}
