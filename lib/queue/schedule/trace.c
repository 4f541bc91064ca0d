/* SPDX-License-Identifier: Apache-2.0 */

/* The shard's table of message traces. See trace.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <queue/schedule/trace.h>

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

/* Returns the trace to overwrite: the oldest that has ended, or otherwise the oldest. */
static struct trace *trace_to_replace(struct rp_queues *qs)
{
	struct trace *best;

	if (!qs->traces)
		qs->traces = calloc(RP_QUEUE_TRACES, sizeof(*qs->traces));
	RP_ASSERT(qs->traces != NULL);
	best = qs->traces;
	for (struct trace *t = qs->traces; t < qs->traces + RP_QUEUE_TRACES; t++) {
		if (!t->state == !best->state ? t->timeline.serial < best->timeline.serial
					      : !t->state)
			best = t;
	}
	return best;
}

struct trace *trace_start(struct state *s, const struct log_ref *r, uint64_t put_node)
{
	struct trace *t = trace_to_replace(s->qs);
	struct rp_message m = log_summary(r);

	if (t->state)
		t->state->traced--;
	s->traced++;
	*t = (struct trace){
		.state = s,
		.queue_id = s->queue->id,
		.born_ns = log_desc(r)->born_ns,
		.timeline = {.serial = ++s->qs->last_trace,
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

RP_COLD void trace_enqueued(struct state *s, uint64_t first_id, uint64_t node)
{
	const struct trace_event event = {.step = "enqueued", .node = s->qs->config.node};
	struct roles *roles = s->queue->roles;
	struct log_ref r;

	if (s->qs->now_ns >= roles->trace_until_ns)
		roles->trace_count = 0;
	for (; roles->trace_count > 0 && log_find(&s->backlog.log, first_id, &r); first_id++) {
		roles->trace_count--;
		trace_add(trace_start(s, &r, node), &event, s->qs->now_ns);
	}
}

static bool is_among(const struct trace *t, const struct state *s, uint64_t id, uint64_t count)
{
	return t->state == s && t->timeline.id - id < count;
}

RP_COLD void trace_record(
	struct state *s, uint64_t first_id, uint64_t count, struct trace_event event)
{
	for (struct trace *t = s->qs->traces; t < s->qs->traces + RP_QUEUE_TRACES; t++) {
		if (is_among(t, s, first_id, count))
			trace_add(t, &event, s->qs->now_ns);
	}
}

RP_COLD void trace_end(
	struct state *s, uint64_t first_id, uint64_t count, enum rp_queue_outcome outcome)
{
	struct trace_event event = {.step = outcome_word(outcome)};

	if (outcome == RP_QUEUE_ACKED)
		event.step = "acknowledged";
	else if (outcome == RP_QUEUE_TRANSFERRED || outcome == RP_QUEUE_MERGED)
		event.node = s->queue->owner;
	else if (outcome != RP_QUEUE_COMPLETED && outcome != RP_QUEUE_PURGED &&
		 outcome != RP_QUEUE_REPLAYED)
		event = (struct trace_event){.step = "discarded", .why = event.step};
	for (struct trace *t = s->qs->traces; s->traced && t < s->qs->traces + RP_QUEUE_TRACES;
		t++) {
		if (!is_among(t, s, first_id, count))
			continue;
		trace_add(t, &event, s->qs->now_ns);
		t->timeline.age_ns = s->qs->now_ns - t->born_ns;
		t->timeline.ended = true;
		t->state = NULL;
		s->traced--;
	}
}
