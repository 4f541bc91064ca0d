/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Records the steps of the messages that an operator has asked to trace. inspect.h has the public
 * functions. A queue without traced messages pays one test of state.traced for each batch.
 *
 * Only the shard's thread may call these functions.
 */

#include <queue/inspect.h>
#include <queue/state.h>

/** A trace, of which rp_queues.traces has RP_QUEUE_TRACES. */
struct trace {
	struct state *state; /**< The state that has the message, or NULL if the trace has ended. */
	uint64_t queue_id, born_ns;
	struct rp_queue_trace timeline; /**< The serial is 0 in an unused trace. */
};

/** Something that has happened to one or more messages. */
struct trace_event {
	const char *step;
	const char *why;		 /**< May be NULL. */
	const struct consumer *consumer; /**< May be NULL. */
	uint32_t deliveries;
	uint64_t node; /**< Used if there is no consumer. */
};

/** Starts the trace of a live message with the step "put" at `put_node`, which may be 0. */
struct trace *trace_start(struct state *s, const struct log_ref *r, uint64_t put_node);

/** Appends a step that happened at `at_ns` on the shard's clock. */
void trace_add(struct trace *t, const struct trace_event *event, uint64_t at_ns);

/** Starts the requested traces for the messages from `first_id` on, which `node` has published. */
void trace_enqueued(struct state *s, uint64_t first_id, uint64_t node);

/** Appends a step to the traced messages among `count` consecutive ids. See TRACE(). */
void trace_record(struct state *s, uint64_t first_id, uint64_t count, struct trace_event event);

/** Ends the traces among `count` consecutive ids with a step for `outcome`. */
void trace_end(struct state *s, uint64_t first_id, uint64_t count, enum rp_queue_outcome outcome);

/** Records a step if the state has traced messages. The last arguments form a trace_event. */
#define TRACE(s, first_id, count, ...)                                                       \
	do {                                                                                 \
		if (__builtin_expect((s)->traced, 0))                                        \
			trace_record(s, first_id, count, (struct trace_event){__VA_ARGS__}); \
	} while (0)
