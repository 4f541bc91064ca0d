/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of a whole state, and of its reply streams, calls and sessions. */

#include <check/queue/check_priv.h>
#include <queue/dispatch/call.h>
#include <queue/dispatch/clearing.h>
#include <queue/dispatch/progress.h>
#include <queue/dispatch/session.h>

/* Adds the memory of the publishers' sessions, and checks the size of their kept results. */
static void check_sessions(struct check *c, const struct state *s)
{
	foreach_checked (session, c, &s->sessions, struct session, link) {
		uint64_t kept_bytes = 0;

		check_add_block(c, session, sizeof(*session));
		foreach_checked (kept, c, &session->results, struct kept_result, link) {
			check_add_block(c, kept, kept_result_block_bytes(kept));
			if (kept->buffer)
				c->memory_bytes += kept->buffer->size;
			kept_bytes += sizeof(*kept) + kept->data.length;
		}
		CHECK_EQUAL(
			c, "a session counts its kept results", session->kept_bytes, kept_bytes);
	}
}

/*
 * Checks that each reply stream, which is the record of one job's response, can be found and can
 * end. The tree `running` has the unfinished streams. The table of keys has all but the superseded
 * streams, whose key a later job has taken.
 */
static void check_replies(struct check *c, const struct state *s)
{
	const char *invariant = "a reply stream is in the tables that fit its state";
	const struct reply_streams *replies = &s->replies;
	const bool has_tree = !s->queue->is_inbox;
	uint64_t running = 0, current = 0;

	foreach_checked (reply, c, &replies->all, struct reply_stream, link) {
		CHECK(c, reply->owner == s, "a reply stream belongs to its state");
		check_add_block(c, reply, sizeof(*reply) + reply->key_bytes + reply->queue_bytes);
		check_add_timer(c, &reply->timer);
		if (reply->state == REPLY_FINISHED) {
			c->found.finished_replies++;
		} else {
			CHECK(c, !has_tree || check_is_in_tree(replies->running, &reply->running),
				"%s: job %" PRIu64 " is not among the running", invariant,
				reply->job_id);
			running++;
		}
		if (reply->state == REPLY_OPEN || reply->state == REPLY_STREAMING)
			CHECK(c, rp_wheel_armed(&reply->timer.node),
				"a live reply stream has a timer: job %" PRIu64, reply->job_id);
		if (!reply->superseded) {
			CHECK(c, check_is_in_map(&replies->by_key, &reply->by_key),
				"%s: job %" PRIu64 " has no key", invariant, reply->job_id);
			current++;
		}
	}
	CHECK_EQUAL(c, invariant, replies->running_count, running);
	if (has_tree)
		CHECK_EQUAL(c, invariant,
			check_tree(c, replies->running, /* before= */ NULL, "running"), running);
	CHECK_EQUAL(c, invariant, replies->by_key.count, current);
	for (const struct departure *d = replies->departures; d; d = d->next)
		check_add_block(c, d, sizeof(*d));
}

/* Checks a state's calls, which are its open commands to other queues, against its counters. */
static void check_state_calls(struct check *c, const struct state *s)
{
	const char *invariant = "a state counts its calls";
	uint64_t counted = 0, dead_letter_bytes = 0;

	foreach_checked (call, c, &s->calls, struct call, link) {
		CHECK(c, call->owner == s, "a call belongs to its state");
		CHECK(c, check_is_in_map(&c->qs->calls, &call->by_token),
			"a call is in the table of tokens");
		/* state.call_count leaves this kind of call out. */
		if (call->request.type != RP_QUEUE_JOB_CHECK)
			counted++;
		dead_letter_bytes += call->dead_letter_bytes;
		c->found.owned_calls++;
	}
	CHECK_EQUAL(c, invariant, s->call_count, counted);
	CHECK_EQUAL(c, invariant, s->dead_letter_bytes, dead_letter_bytes);
}

/*
 * The containers of a state stay valid while it is freed, but the references between them do not.
 */
void check_dismantled_state(struct check *c, const struct state *s)
{
	const struct memory *previous = check_charge_to(c, s->memory);

	CHECK(c, s->qs == c->qs && s->queue == c->queue, "a state belongs to its queue");
	check_add_block(c, s, sizeof(*s));
	check_add_block(c, s->clearing, sizeof(*s->clearing));
	check_add_block(c, s->progress, sizeof(*s->progress));
	check_log(c, &s->backlog.log);
	check_dedup(c, &s->dedup);
	schedule_inventory(c, s);
	task_inventory(c, s);
	check_replies(c, s);
	check_state_calls(c, s);
	check_charge_to(c, s->client_memory);
	check_sessions(c, s);
	check_charge_to(c, previous);
}

void check_state(struct check *c, const struct state *s, uint64_t restored_id)
{
	check_dismantled_state(c, s);
	check_schedule(c, s, restored_id);
	check_tasks(c, s, restored_id);
}

void check_dispatch(struct check *c, const struct roles *r)
{
	const struct memory *previous = check_charge_to(c, &r->client_memory);

	/* The deferred commands wait behind a long command that was interrupted. */
	foreach_checked (d, c, &r->deferred, struct deferred, link) {
		check_add_block(c, d, sizeof(*d) + (d->buffer ? 0 : d->rest.length));
		/* The publisher accounts for the buffer of this node's own command. */
		if (d->buffer && d->node != c->qs->config.node)
			c->memory_bytes += d->buffer->size;
	}
	check_charge_to(c, previous);
	if (!r->state)
		return;
	CHECK(c, state_is_served(r->state),
		"the state in a queue's roles is served: its phase is %d", r->state->phase);
	if (r->state->progress)
		CHECK(c, !rp_list_empty(&r->deferred), "an interrupted command is deferred");
	check_state(c, r->state, UINT64_MAX);
	check_progress(c, r->state);
}

/* A walk through the table of calls, which also has the calls whose state is gone. */
struct call_walk {
	struct check *check;
	uint64_t owned, due;
};

static void add_call(struct rp_hmap_node *n, void *ctx)
{
	const struct call *call = RP_CONTAINER_OF(n, struct call, by_token);
	struct call_walk *walk = ctx;

	check_charge_to(walk->check, call->owner ? call->owner->memory : &walk->check->qs->memory);
	check_add_block(walk->check, call,
		sizeof(*call) + call->request.body_bytes + call->request.name.length);
	if (call->owner)
		walk->owned++;
	if (call->workload) {
		walk->check->found.workloads.references++;
		walk->check->found.workloads.calls++;
	}
	if (!rp_list_empty(&call->due))
		walk->due++;
}

void check_calls(struct check *c)
{
	struct call_walk walk = {.check = c};

	if (c->qs->calls.count > 0)
		rp_hmap_each(&c->qs->calls, add_call, &walk);
	CHECK_EQUAL(
		c, "a call with an owner is on its owner's list", walk.owned, c->found.owned_calls);
	CHECK_EQUAL(c, "a due call is in the table of tokens",
		check_list(c, &c->qs->calls_due, "calls_due"), walk.due);
}
