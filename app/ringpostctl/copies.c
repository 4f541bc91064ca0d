/* SPDX-License-Identifier: Apache-2.0 */

/* The commands `copies` and `rebalance`, for durable queues. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>

#include "cluster.h"
#include "commands.h"
#include "json.h"
#include "table.h"

/* One node's view of a queue. */
struct row {
	Ringpost__V1__DurableQueueView *view;
	bool from_dispatcher;
};

/* For each queue, the dispatcher's view of the latest epoch comes first. */
static int row_compare(const void *left, const void *right)
{
	const struct row *a = left, *b = right;

	return strcmp(a->view->name, b->view->name) ?: (int)b->view->epoch - (int)a->view->epoch ?: b->from_dispatcher - a->from_dispatcher;
}

/* Marks two adjacent figures as unknown. */
static void cells_unknown(char (*cells)[TABLE_CELL_SIZE])
{
	strcpy(cells[0], "?");
	strcpy(cells[1], "?");
}

static void print_rows(const struct row *rows, size_t count)
{
	static const struct table_column columns[] = {
		{"QUEUE", ALIGN_LEFT},
		{"DURABILITY", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"MESSAGES", ALIGN_RIGHT},
		{"SIZE", ALIGN_RIGHT},
		{"NODE", ALIGN_LEFT},
		{"COPY", ALIGN_LEFT},
		{"LAG", ALIGN_RIGHT},
		{"LAG TIME", ALIGN_RIGHT},
		{0},
	};
	struct table t;

	table_init(&t, columns);
	for (size_t i = 0; i < count; i++) {
		const Ringpost__V1__DurableQueueView *v = rows[i].view;

		for (size_t k = 0; k == 0 || k < v->n_copies; k++) {
			char(*cells)[TABLE_CELL_SIZE] = table_row(&t);

			if (k == 0) {
				snprintf(cells[0], TABLE_CELL_SIZE, "%s", v->name);
				snprintf(cells[1], TABLE_CELL_SIZE, "%s", v->durability);
				snprintf(cells[2], TABLE_CELL_SIZE, "%s", v->state);
				snprintf(cells[3], TABLE_CELL_SIZE, "%" PRIu64, v->messages);
				text_bytes(cells[4], v->bytes);
			}
			/* Only the dispatcher has the figures. */
			if (k == 0 && !rows[i].from_dispatcher)
				cells_unknown(&cells[3]);
			if (k == v->n_copies)
				break;
			text_node(cells[5], v->copies[k]->node);
			snprintf(cells[6], TABLE_CELL_SIZE, "%s", v->copies[k]->state);
			text_bytes(cells[7], v->copies[k]->lag_bytes);
			text_ns(cells[8], v->copies[k]->lag_ns);
			if (!rows[i].from_dispatcher)
				cells_unknown(&cells[7]);
		}
	}
	table_print(&t);
}

static int print_merged(
	const struct cluster *cluster, Ringpost__V1__CopiesReply **replies, bool json)
{
	Ringpost__V1__CopiesReply merged = *replies[0];
	struct row *rows;
	size_t count = cluster->count, total = 0;
	int rc = 0;

	for (size_t i = 0; i < count; i++)
		total += replies[i] ? replies[i]->n_queues : 0;
	rows = calloc(total + 1, sizeof(*rows));
	merged.queues = calloc(total + 1, sizeof(merged.queues[0]));
	RP_ASSERT(rows && merged.queues);
	total = merged.n_queues = 0;
	for (size_t i = 0; i < count; i++) {
		merged.more |= replies[i] && replies[i]->more;
		for (size_t k = 0; replies[i] && k < replies[i]->n_queues; k++)
			rows[total++] = (struct row){replies[i]->queues[k],
				replies[i]->queues[k]->dispatcher == replies[i]->node};
	}
	qsort(rows, total, sizeof(*rows), row_compare);
	for (size_t i = 0; i < total; i++) {
		if (i > 0 && strcmp(rows[i].view->name, rows[i - 1].view->name) == 0)
			continue;
		rows[merged.n_queues] = rows[i];
		merged.queues[merged.n_queues++] = rows[i].view;
	}
	if (json) {
		json_t *root = json_head("ringpost.copies", merged.node);

		json_object_update_new(root, json_message(&merged.base));
		if (!cluster->restricted)
			cluster_add_unanswered(cluster, root);
		rc = json_print(root);
	} else {
		print_rows(rows, merged.n_queues);
		cluster_warn(cluster);
	}
	if (merged.more)
		fprintf(stderr, "ringpostctl: the list is incomplete; give a longer prefix\n");
	free(merged.queues);
	free(rows);
	return rc;
}

int copies(struct client *c, const struct options *o)
{
	Ringpost__V1__ListRequest q = RINGPOST__V1__LIST_REQUEST__INIT;
	Ringpost__V1__CopiesReply **replies = NULL;
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	q.queue = o->argc > 0 ? o->argv[0] : "";
	if (rc == 0) {
		replies = calloc(cluster.count, sizeof(replies[0]));
		RP_ASSERT(replies != NULL);
		for (size_t i = 0; i < cluster.count; i++)
			replies[i] = cluster_call(&cluster, &cluster.members[i], "Copies", &q.base);
		rc = cluster_failed(&cluster) || print_merged(&cluster, replies, o->json);
	}
	for (size_t i = 0; replies && i < cluster.count; i++)
		ringpost__v1__copies_reply__free_unpacked(replies[i], NULL);
	free(replies);
	cluster_close(&cluster);
	return rc;
}

static void print_plan(const Ringpost__V1__RebalanceReply *plan, bool dry_run)
{
	static const struct table_column columns[] = {
		{"QUEUE", ALIGN_LEFT},
		{"MOVE", ALIGN_LEFT},
		{"FROM", ALIGN_LEFT},
		{"TO", ALIGN_LEFT},
		{"TO SPREAD", ALIGN_LEFT},
		{0},
	};
	struct table t;

	if (plan->total == 0) {
		printf("no move would improve the placement\n");
		return;
	}
	table_init(&t, columns);
	for (size_t i = 0; i < plan->n_moves; i++) {
		char(*cells)[TABLE_CELL_SIZE] = table_row(&t);

		snprintf(cells[0], TABLE_CELL_SIZE, "%s", plan->moves[i]->queue);
		snprintf(cells[1], TABLE_CELL_SIZE, "%s", plan->moves[i]->what);
		text_node(cells[2], plan->moves[i]->source);
		text_node(cells[3], plan->moves[i]->target);
		snprintf(cells[4], TABLE_CELL_SIZE, "%s", plan->moves[i]->reason);
	}
	table_print(&t);
	if (plan->n_moves < plan->total)
		printf("the list shows only the first %zu moves\n", plan->n_moves);
	printf("%u move%s %s\n", plan->total, text_plural(plan->total),
		dry_run ? "would be made" : "will be made, a few at a time");
}

static int print_plan_json(const Ringpost__V1__RebalanceReply *plan, bool dry_run, uint64_t node)
{
	json_t *root = json_head("ringpost.rebalance", node), *moves = json_array();

	for (size_t i = 0; i < plan->n_moves; i++) {
		const Ringpost__V1__MoveView *m = plan->moves[i];

		json_array_append_new(
			moves, json_pack("{s:o, s:s, s:o, s:o, s:s}", "queue", json_text(m->queue),
				       "what", m->what, "from", json_node_id(m->source), "to",
				       json_node_id(m->target), "reason", m->reason));
	}
	json_object_update_new(root, json_pack("{s:b, s:I, s:o}", "dry_run", dry_run, "total",
					     (json_int_t)plan->total, "moves", moves));
	return json_print(root);
}

int rebalance(struct client *c, const struct options *o)
{
	Ringpost__V1__RebalanceReply *plan = NULL;
	struct cluster cluster;
	int rc;

	if (o->node || o->local)
		return bad_usage("a rebalance concerns the whole cluster; omit --node and --local");
	rc = cluster_open(&cluster, c, o) || !(plan = rebalance_call(c, o->dry_run));
	if (rc == 0 && o->json)
		rc = print_plan_json(plan, o->dry_run, c->node ?: cluster.nodes->node);
	else if (rc == 0)
		print_plan(plan, o->dry_run);
	ringpost__v1__rebalance_reply__free_unpacked(plan, NULL);
	cluster_close(&cluster);
	return rc;
}
