/* SPDX-License-Identifier: Apache-2.0 */

/* The command `trace`, which prints the timeline of a message as its dispatcher recorded it. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>

#include "cluster.h"
#include "commands.h"
#include "json.h"
#include "table.h"

/** The default of --seconds. */
#define WAIT_S 10
/** The number of traces that a node keeps. */
#define TRACES_MAX 64u
/** The interval between polls. */
#define ASK_NS (50 * RP_NS_PER_MS)

static Ringpost__V1__TraceReply *trace_ask(struct client *c, const Ringpost__V1__TraceRequest *q)
{
	return call_unpack(
		c, "/ringpost.v1.Admin/Trace", &q->base, &ringpost__v1__trace_reply__descriptor);
}

static void trace_print(const Ringpost__V1__Trace *t)
{
	static const struct table_column columns[] = {
		{"TIME", ALIGN_RIGHT},
		{"DELTA", ALIGN_RIGHT},
		{"STEP", ALIGN_LEFT},
		{"DELIVERY", ALIGN_RIGHT},
		{"NODE", ALIGN_LEFT},
		{"CONSUMER", ALIGN_LEFT},
		{0},
	};
	char age[TABLE_CELL_SIZE];
	struct table table;
	uint64_t before_ns = 0;

	printf("message %" PRIu64 ", key %s, %" PRIu64 " bytes: ", t->id, ESCAPED(t->key), t->size);
	printf(t->ended ? "finished %s after the put\n" : "put %s ago\n", text_ns(age, t->age_ns));
	if (t->waits_for[0])
		printf("  why waiting: %s\n", ESCAPED(t->waits_for));
	if (t->omitted)
		puts("  earlier deliveries are omitted");
	table_init(&table, columns);
	for (size_t i = 0; i < t->n_steps; i++) {
		const Ringpost__V1__TraceStep *s = t->steps[i];
		char(*row)[TABLE_CELL_SIZE] = table_row(&table);

		text_ns(row[0], s->at_ns);
		if (i > 0)
			text_ns(row[1], s->at_ns - RP_MIN(before_ns, s->at_ns));
		snprintf(row[2], TABLE_CELL_SIZE, "%s%s%s", s->step, s->why[0] ? ": " : "", s->why);
		if (s->attempt)
			snprintf(row[3], TABLE_CELL_SIZE, "%u", s->attempt);
		if (s->node)
			text_node(row[4], s->node);
		snprintf(row[5], TABLE_CELL_SIZE, "%s", s->consumer);
		before_ns = s->at_ns;
	}
	table_print(&table);
}

static int reply_print(const Ringpost__V1__TraceReply *r, bool json)
{
	json_t *root, *list;

	if (!json) {
		for (size_t i = 0; i < r->n_traces; i++) {
			if (i > 0)
				putchar('\n');
			trace_print(r->traces[i]);
		}
		puts("\nThe clock starts at the queue's node, so the times omit any wait in the client or on a link.");
		return 0;
	}
	root = json_head("ringpost.trace", r->node);
	list = json_array();
	for (size_t i = 0; i < r->n_traces; i++)
		json_array_append_new(list, json_message(&r->traces[i]->base));
	json_object_set_new(root, "queue", json_text(r->queue));
	json_object_set_new(root, "traces", list);
	return json_print(root);
}

static bool all_finished(const Ringpost__V1__TraceReply *r, uint32_t count)
{
	uint32_t ended = 0;

	for (size_t i = 0; i < r->n_traces; i++)
		ended += r->traces[i]->ended;
	return ended >= count;
}

/*
 * Asks the node to trace the next messages, and polls until they have finished or `seconds` have
 * passed. Returns the traces so far, or NULL after printing that there are none.
 */
static Ringpost__V1__TraceReply *trace_wait(
	struct client *c, Ringpost__V1__TraceRequest *q, double seconds)
{
	uint64_t end_ns = rp_loop_now_ns(c->loop) + (uint64_t)(seconds * 1e9);
	uint32_t count = q->next;
	Ringpost__V1__TraceReply *r;

	q->for_ns = (uint64_t)(seconds * 1e9);
	r = trace_ask(c, q);
	if (!r)
		return NULL;
	q->above = r->above;
	q->next = 0;
	while (r && !all_finished(r, count) && rp_loop_now_ns(c->loop) < end_ns) {
		ringpost__v1__trace_reply__free_unpacked(r, NULL);
		pause_for(c, ASK_NS, NULL);
		r = trace_ask(c, q);
	}
	if (r && r->n_traces > 0)
		return r;
	if (r)
		fprintf(stderr, "ringpostctl: no message arrived in queue \"%s\" within %g s\n",
			ESCAPED(q->queue), seconds);
	ringpost__v1__trace_reply__free_unpacked(r, NULL);
	return NULL;
}

int trace(struct client *c, const struct options *o)
{
	Ringpost__V1__TraceRequest q = RINGPOST__V1__TRACE_REQUEST__INIT;
	Ringpost__V1__TraceReply *r;
	int rc;

	q.queue = o->argv[0];
	if (o->argc > 1 && options_message_id(o->argv[1], &q.id) != 0)
		return 2;
	if (q.id && (o->count || o->seconds >= 0))
		return bad_usage("--count and --seconds cannot be combined with a message id");
	if (o->count > TRACES_MAX)
		return bad_usage("--count must be at most %u", TRACES_MAX);
	if (cluster_select_dispatcher(c, o, o->argv[0]) != 0)
		return 1;
	q.next = q.id ? 0 : RP_MAX(o->count, 1u);
	r = q.id ? trace_ask(c, &q) : trace_wait(c, &q, o->seconds >= 0 ? o->seconds : WAIT_S);
	if (!r)
		return 1;
	rc = reply_print(r, o->json);
	ringpost__v1__trace_reply__free_unpacked(r, NULL);
	return rc;
}
