/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `show drops`. The command reads all counters in one call and prints the node's
 * message balance: in = delivered + passed on + stored + the sum of the reasons.
 * lib/base/stats/message_outcome.def assigns the counters to these terms, and drop_reason.def lists
 * the counters of dropped frames.
 */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <jansson.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>
#include <base/stats/drops.h>

#include "commands.h"
#include "json.h"

/*
 * Sums ringpost_<module>_<counter> over all labels. Sets `*known`, unless `known` is NULL, if the
 * node has the metric.
 */
static uint64_t sum_of(
	const Ringpost__V1__StatsReply *r, const char *module, const char *counter, bool *known)
{
	uint64_t sum = 0;
	char name[96];

	snprintf(name, sizeof(name), "ringpost_%s_%s", module, counter);
	for (size_t i = 0; i < r->n_metrics; i++) {
		if (strcmp(r->metrics[i]->name, name) != 0)
			continue;
		sum += r->metrics[i]->value;
		if (known)
			*known = true;
	}
	return sum;
}

/* The number of messages with each outcome, and the number still stored on the node. */
struct balance {
	uint64_t outcomes[RP_OUTCOME_COUNT];
	uint64_t stored;
};

static void balance_of(const Ringpost__V1__StatsReply *r, struct balance *b)
{
	*b = (struct balance){.stored = sum_of(r, "queue", "messages", NULL)};
	for (unsigned i = 0; i < rp_message_outcomes_count; i++)
		b->outcomes[rp_message_outcomes[i].outcome] +=
			sum_of(r, "queue", rp_message_outcomes[i].counter, NULL);
}

/* Returns the number of messages that are unaccounted for. Any value other than 0 is a bug. */
static int64_t lost(const struct balance *b)
{
	return (int64_t)(b->outcomes[RP_OUTCOME_IN] - b->outcomes[RP_OUTCOME_DELIVERED] -
			 b->outcomes[RP_OUTCOME_PASSED] - b->outcomes[RP_OUTCOME_REASON] -
			 b->stored);
}

static void print_line(const char *what, uint64_t n, const char *note)
{
	printf("  %-32s %14" PRIu64 "%s%s\n", what, n, note[0] ? "  " : "", note);
}

static const char *note_of(enum rp_drop_severity severity)
{
	return severity == RP_DROP_NORMAL ? "" : rp_drop_severity_name(severity);
}

/* Prints the counters with this outcome that are not 0. */
static void print_outcomes(const Ringpost__V1__StatsReply *r, enum rp_outcome outcome)
{
	for (unsigned i = 0; i < rp_message_outcomes_count; i++) {
		const struct rp_message_outcome *f = &rp_message_outcomes[i];
		uint64_t n = sum_of(r, "queue", f->counter, NULL);

		if (f->outcome == outcome && n > 0)
			print_line(f->counter, n, note_of(f->severity));
	}
}

static void print_text(const Ringpost__V1__StatsReply *r, const struct balance *b)
{
	printf("messages\n");
	print_line("in", b->outcomes[RP_OUTCOME_IN], "");
	print_line("delivered", b->outcomes[RP_OUTCOME_DELIVERED], "");
	print_line("passed on", b->outcomes[RP_OUTCOME_PASSED], "");
	print_line("stored", b->stored, "");
	print_outcomes(r, RP_OUTCOME_REASON);
	printf("  %-32s %14" PRId64 "\n", "lost", lost(b));
	printf("refusals\n");
	print_outcomes(r, RP_OUTCOME_REFUSED);
	printf("frames\n");
	for (unsigned i = 0; i < rp_drop_reasons_count; i++) {
		const struct rp_drop_reason *d = &rp_drop_reasons[i];
		uint64_t n = sum_of(r, d->module, d->counter, NULL);
		char what[64];

		snprintf(what, sizeof(what), "%s %s", d->module, d->counter);
		if (n > 0)
			print_line(what, n, note_of(d->severity));
	}
}

static json_t *reason_json(
	const char *module, const char *counter, uint64_t n, enum rp_drop_severity severity)
{
	return json_pack("{s:s, s:s, s:I, s:s}", "module", module, "reason", counter, "count",
		(json_int_t)n, "severity", rp_drop_severity_name(severity));
}

static int print_json(const Ringpost__V1__StatsReply *r, const struct balance *b)
{
	json_t *root = json_head("ringpost.drops", r->node), *messages, *frames = json_array();
	json_t *reasons = json_array(), *refusals = json_array();

	for (unsigned i = 0; i < rp_message_outcomes_count; i++) {
		const struct rp_message_outcome *f = &rp_message_outcomes[i];

		if (f->outcome >= RP_OUTCOME_REASON)
			json_array_append_new(f->outcome == RP_OUTCOME_REASON ? reasons : refusals,
				reason_json("queue", f->counter,
					sum_of(r, "queue", f->counter, NULL), f->severity));
	}
	messages = json_pack("{s:I, s:I, s:I, s:I, s:o, s:I}", "in",
		(json_int_t)b->outcomes[RP_OUTCOME_IN], "delivered",
		(json_int_t)b->outcomes[RP_OUTCOME_DELIVERED], "passed_on",
		(json_int_t)b->outcomes[RP_OUTCOME_PASSED], "stored", (json_int_t)b->stored,
		"reasons", reasons, "lost", (json_int_t)lost(b));
	for (unsigned i = 0; i < rp_drop_reasons_count; i++) {
		const struct rp_drop_reason *d = &rp_drop_reasons[i];
		bool known = false;
		uint64_t n = sum_of(r, d->module, d->counter, &known);

		if (known)
			json_array_append_new(
				frames, reason_json(d->module, d->counter, n, d->severity));
	}
	json_object_set_new(root, "messages", messages);
	json_object_set_new(root, "refusals", refusals);
	json_object_set_new(root, "frames", frames);
	return json_print(root);
}

int show_drops(struct client *c, const struct options *o)
{
	Ringpost__V1__StatsRequest q = RINGPOST__V1__STATS_REQUEST__INIT;
	Ringpost__V1__StatsReply *r;
	struct balance b;
	int rc = 0;

	q.prefix = (char *)"ringpost_";
	r = call_unpack(
		c, "/ringpost.v1.Admin/Stats", &q.base, &ringpost__v1__stats_reply__descriptor);
	if (!r)
		return 1;
	balance_of(r, &b);
	if (o->json)
		rc = print_json(r, &b);
	else
		print_text(r, &b);
	ringpost__v1__stats_reply__free_unpacked(r, NULL);
	return rc;
}
