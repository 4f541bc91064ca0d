/* SPDX-License-Identifier: Apache-2.0 */

/* The shard's table of message traces. See trace.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <queue/backlog/trace.h>

/* A full trace keeps this many steps from its start. */
#define FIRST_STEPS 2

static const char *outcome_word(enum rp_queue_outcome outcome)
{
	static const char *const words[] = {
#define X(name, word) word,
		RP_QUEUE_OUTCOMES(X)
#undef X
	};

	return words[outcome];
}

/* Returns true if `a` should be overwritten before `b`: ended traces first, then older ones. */
static bool trace_is_less_useful(const struct trace *a, const struct trace *b)
{
	bool a_has_ended = !a->state;
	bool b_has_ended = !b->state;

	if (a_has_ended != b_has_ended)
		return a_has_ended;
	return a->timeline.serial < b->timeline.serial;
}

/* Returns the trace to overwrite. The first call allocates the shard's table. */
static struct trace *trace_to_replace(struct rp_queues *qs)
{
	struct trace *victim;

	if (!qs->traces)
		qs->traces = calloc(RP_QUEUE_TRACES, sizeof(*qs->traces));
	RP_ASSERT(qs->traces != NULL);
	victim = qs->traces;
	for (struct trace *t = qs->traces; t < qs->traces + RP_QUEUE_TRACES; t++) {
		if (trace_is_less_useful(t, victim))
			victim = t;
	}
	return victim;
}

struct trace *trace_start(struct state *s, const struct log_ref *r, uint64_t put_node)
{
	struct trace *t = trace_to_replace(s->qs);
	struct rp_message m = log_summary(r);

	/* A running trace is overwritten, so its queue has one traced message less. */
	if (t->state)
		t->state->traced--;
	s->traced++;
	s->qs->last_trace++;
	*t = (struct trace){
		.state = s,
		.queue_id = s->queue->id,
		.born_ns = log_desc(r)->born_ns,
		.timeline = {.serial = s->qs->last_trace,
			.id = log_id(r),
			.value_bytes = (uint32_t)m.value.length},
	};
	rp_span_write((uint8_t *)t->timeline.key, m.key);
	trace_add(t, &(struct trace_event){.step = "put", .node = put_node}, t->born_ns);
	return t;
}

void trace_add(struct trace *t, const struct trace_event *event, uint64_t at_ns)
{
	struct rp_queue_trace *line = &t->timeline;
	struct rp_queue_trace_step *step;

	/* A full trace keeps its start and its latest steps, and drops a step in between. */
	if (line->step_count == RP_QUEUE_TRACE_STEPS) {
		line->step_count--;
		line->omitted++;
		memmove(line->steps + FIRST_STEPS, line->steps + FIRST_STEPS + 1,
			(line->step_count - FIRST_STEPS) * sizeof(*step));
	}
	step = &line->steps[line->step_count++];
	*step = (struct rp_queue_trace_step){
		.step = event->step,
		.at_ns = at_ns - t->born_ns,
		.node = event->consumer ? event->consumer->node : event->node,
		.deliveries = event->deliveries,
	};
	if (event->consumer)
		memcpy(step->consumer, event->consumer->uuid, RP_UUID_BYTES);
	snprintf(step->why, sizeof(step->why), "%s", event->why ? event->why : "");
}

void trace_enqueued(struct state *s, uint64_t first_id, uint64_t node)
{
	const struct trace_event event = {.step = "enqueued", .node = s->qs->config.node};
	struct roles *roles = s->queue->roles;
	struct log_ref r;

	/*
	 * `trace_count` is the number of arrivals that an operator wants traced. The request
	 * expires.
	 */
	if (s->qs->now_ns >= roles->trace_until_ns)
		roles->trace_count = 0;
	for (uint64_t id = first_id; roles->trace_count > 0; id++) {
		struct trace *t;

		if (!log_find(&s->backlog.log, id, &r))
			return;
		roles->trace_count--;
		t = trace_start(s, &r, node);
		trace_add(t, &event, s->qs->now_ns);
	}
}

/* Returns true if a running trace follows one of `count` consecutive messages of a state. */
static bool trace_is_among(
	const struct trace *t, const struct state *s, uint64_t first_id, uint64_t count)
{
	return t->state == s && t->timeline.id - first_id < count;
}

void trace_record(struct state *s, uint64_t first_id, uint64_t count, struct trace_event event)
{
	for (struct trace *t = s->qs->traces; t < s->qs->traces + RP_QUEUE_TRACES; t++) {
		if (trace_is_among(t, s, first_id, count))
			trace_add(t, &event, s->qs->now_ns);
	}
}

/* Returns the last step of a message that leaves its queue with `outcome`. */
static struct trace_event trace_last_event(const struct state *s, enum rp_queue_outcome outcome)
{
	const char *word = outcome_word(outcome);

	if (outcome == RP_QUEUE_ACKED)
		return (struct trace_event){.step = "acknowledged"};
	if (outcome == RP_QUEUE_TRANSFERRED || outcome == RP_QUEUE_MERGED)
		return (struct trace_event){.step = word, .node = s->queue->owner};
	if (outcome == RP_QUEUE_COMPLETED || outcome == RP_QUEUE_PURGED ||
		outcome == RP_QUEUE_REPLAYED)
		return (struct trace_event){.step = word};
	return (struct trace_event){.step = "discarded", .why = word};
}

void trace_end(struct state *s, uint64_t first_id, uint64_t count, enum rp_queue_outcome outcome)
{
	struct trace_event event = trace_last_event(s, outcome);

	for (unsigned i = 0; i < RP_QUEUE_TRACES && s->traced > 0; i++) {
		struct trace *t = &s->qs->traces[i];

		if (!trace_is_among(t, s, first_id, count))
			continue;
		trace_add(t, &event, s->qs->now_ns);
		t->timeline.age_ns = s->qs->now_ns - t->born_ns;
		t->timeline.ended = true;
		t->state = NULL;
		s->traced--;
	}
}
