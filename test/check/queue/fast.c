/* SPDX-License-Identifier: Apache-2.0 */

/* The invariants of the fast path. See dispatch/fast_table.h. */

#include <check/queue/check_priv.h>
#include <queue/dispatch/fast_table.h>

#define COUNTED "a state counts the records of its fast path"

/* Checks that an event without a run follows the runs of its consumer, which has sent the event. */
static void check_fast_event(struct check *c, const struct consumer *consumer, uint64_t event)
{
	const struct rp_list *last = consumer->runs.prev;

	CHECK(c, consumer->state == CONSUMER_ACTIVE && consumer->node == c->qs->config.node,
		"the fast path serves only active consumers on this node");
	CHECK(c, event < consumer->next_event, "a fast event has been sent");
	CHECK(c, last == &consumer->runs || run_last_event(run_of(last)) < event,
		"a fast event follows the runs of its consumer");
}

/* Checks the fast jobs, and counts them in the tallies of their workers. Returns their number. */
static uint64_t check_fast_jobs(struct check *c, const struct state *s)
{
	uint64_t count = 0, bytes = 0, next_id = log_end_id(&s->backlog.log);

	foreach_checked (job, c, &s->fast->records, struct fast_job, record.link) {
		struct tally *worker = tally_of(c, job->worker, TALLY_CONSUMER);

		worker->messages++;
		worker->references++;
		worker->returned += job->has_responded;
		check_fast_event(c, job->worker, job->event);
		CHECK(c, job->by_message.key >= next_id && job->by_message.key < s->queue->next_id,
			"the ids of fast jobs rise, and follow the log");
		CHECK(c, check_is_in_map(&s->fast->by_message, &job->by_message),
			"a fast job can be found by its message");
		check_add_block(c, job, sizeof(*job) + job->message_bytes);
		next_id = job->by_message.key + 1;
		bytes += job->message_bytes;
		count++;
	}
	CHECK(c, count == 0 || backlog_ready(s) == 0, "no message is ready beside a fast job");
	CHECK_EQUAL(c, COUNTED, s->fast->by_message.count, count);
	CHECK_EQUAL(c, COUNTED, s->fast->job_bytes, bytes);
	c->found.messages += count;
	c->found.message_bytes += bytes;
	return count;
}

/* Checks the fast replies and the kept responses of an inbox. Returns the number of responses. */
static uint64_t check_fast_replies(struct check *c, const struct state *s)
{
	const struct vector *responses = &s->fast->responses;
	uint64_t count = 0, last_event = 0;

	CHECK(c, s->fast_count == 0 || inbox_requester(s), "an inbox with records has a requester");
	foreach_checked (reply, c, &s->fast->records, struct fast_reply, record.link)
		check_add_block(c, reply, sizeof(*reply) + reply->queue_bytes);
	for (size_t at = 0; at < responses->length; count++) {
		const struct fast_response *kept = (const void *)(responses->data + at);

		check_fast_event(c, inbox_requester(s), kept->event);
		CHECK(c, kept->event > last_event, "the kept responses are in the order of events");
		last_event = kept->event;
		at += sizeof(*kept) + kept->chunk_bytes;
	}
	return count;
}

void check_fast(struct check *c, const struct state *s)
{
	const struct fast_table *t = s->fast;
	uint64_t records = 0, events;
	const struct memory *previous;

	if (!t) {
		CHECK(c, s->fast_count == 0 && s->fast_events == 0, COUNTED);
		return;
	}
	previous = check_charge_to(c, s->client_memory);
	check_add_vector(c, &t->responses);
	check_charge_to(c, s->memory);
	check_add_block(c, t, sizeof(*t));
	check_add_timer(c, &t->timer);
	foreach_checked (record, c, &t->records, struct fast_record, link) {
		CHECK(c, check_is_in_map(&t->by_job, &record->by_job),
			"a fast record can be found by its job");
		CHECK(c, rp_wheel_armed(&t->timer.node), "a fast record has a timer");
		records++;
	}
	events = s->queue->is_inbox ? check_fast_replies(c, s) : check_fast_jobs(c, s);
	check_charge_to(c, previous);
	CHECK_EQUAL(c, COUNTED, t->by_job.count, records);
	CHECK_EQUAL(c, COUNTED, s->fast_events, events);
	CHECK_EQUAL(c, COUNTED, s->fast_count, s->queue->is_inbox ? records + events : records);
	CHECK(c, s->fast_count <= FAST_RECORDS_MAX, "the records of the fast path are bounded");
	CHECK(c, s->fast_count == 0 || (s->phase == PHASE_SERVING && !state_has_leavers(s)),
		"only a settled state has fast records");
}
