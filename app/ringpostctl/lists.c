/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands `queues`, `consumers` and `streams`, which print a listing (listing.h) as a table or
 * as JSON.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/units.h>

#include "commands.h"
#include "json.h"
#include "listing.h"
#include "table.h"

/* The description of a list command. */
struct list {
	enum listing_kind kind;
	/* The `kind` of the JSON document, and the name of the member with the rows. */
	const char *json_kind, *rows;
	const struct table_column *columns;
	/* Fills the cells of a table row. */
	void (*row)(char (*cells)[TABLE_CELL_SIZE], const struct listing_row *row);
};

static void text_count(char *cell, uint64_t count)
{
	snprintf(cell, TABLE_CELL_SIZE, "%" PRIu64, count);
}

static void text_name(char *cell, const char *name)
{
	snprintf(cell, TABLE_CELL_SIZE, "%s", name);
}

/* Describes a row without figures, which the JSON document keeps apart from the other rows. */
static json_t *unavailable_json(enum listing_kind kind, const struct listing_row *row)
{
	if (kind == LISTING_QUEUES)
		return rp_admin_reply_unreachable_queue(row->queue->name, row->queue->dispatcher);
	return json_pack("{s:o, s:o, s:o}", "queue", json_text(row->consumer->queue), "uuid",
		json_text(row->consumer->uuid), "node", json_node_id(row->consumer->node));
}

static int list_print_json(
	const struct list *list, const struct listing *l, const struct cluster *cluster)
{
	uint64_t node = cluster->members[0].view->node;
	json_t *root = json_head(list->json_kind, node);
	json_t *rows = json_array(), *unavailable = json_array();

	for (const struct listing_row *row = l->rows; row < l->rows + l->count; row++) {
		if (row->unavailable)
			json_array_append_new(unavailable, unavailable_json(l->kind, row));
		else
			json_array_append_new(rows, json_row(row->message, node));
	}
	json_object_set_new(root, list->rows, rows);
	if (!cluster->restricted) {
		json_object_set(root, "unavailable", unavailable);
		cluster_add_unanswered(cluster, root);
	}
	json_decref(unavailable);
	return json_print(root);
}

static void list_print(const struct list *list, const struct listing *l)
{
	struct table t;

	table_init(&t, list->columns);
	for (size_t i = 0; i < l->count; i++)
		list->row(table_row(&t), &l->rows[i]);
	table_print(&t);
}

static int list_run(struct client *c, const struct list *list, const struct options *o)
{
	struct listing l = {
		.kind = list->kind, .name = o->argc > 0 ? o->argv[0] : "", .exact = o->exact};
	struct cluster cluster;
	int rc;

	if (o->exact && o->argc == 0)
		return bad_usage("--exact needs a queue name");
	rc = cluster_open(&cluster, c, o);
	if (rc == 0)
		rc = listing_fetch(&l, &cluster);
	/* An empty list must not hide a mistyped name. */
	if (rc == 0 && o->exact && l.count == 0 && !cluster.restricted)
		rc = cluster_check_queue(&cluster, l.name);
	if (rc == 0 && o->json) {
		rc = list_print_json(list, &l, &cluster);
	} else if (rc == 0) {
		list_print(list, &l);
		cluster_warn(&cluster);
	}
	listing_free(&l);
	cluster_close(&cluster);
	return rc;
}

/* ---- the three ---- */

static void queue_row(char (*cells)[TABLE_CELL_SIZE], const struct listing_row *row)
{
	const Ringpost__V1__QueueView *q = row->queue;

	text_name(cells[0], q->name);
	text_place(cells[1], q->dispatcher);
	text_count(cells[2], q->messages);
	text_count(cells[3], q->ready);
	text_count(cells[4], q->in_flight);
	text_bytes(cells[5], q->bytes);
	text_count(cells[6], q->consumers_local + q->consumers_remote);
	text_age(cells[7], q->ready_oldest_ns);
	text_age(cells[8], q->in_flight_oldest_ns);
	text_count(cells[9], q->forwards);
	text_count(cells[10], q->refused);
	text_count(cells[11], q->shard);
	/* Only the dispatcher has the figures. Every node counts its own messages in transit. */
	for (unsigned i = 2; !q->here && i <= 10; i++)
		if (i != 9)
			text_name(cells[i], "?");
}

int queues(struct client *c, const struct options *o)
{
	static const struct table_column columns[] = {
		{"QUEUE", ALIGN_LEFT},
		{"DISPATCHER", ALIGN_LEFT},
		{"MESSAGES", ALIGN_RIGHT},
		{"READY", ALIGN_RIGHT},
		{"UNACKED", ALIGN_RIGHT},
		{"BYTES", ALIGN_RIGHT},
		{"CONSUMERS", ALIGN_RIGHT},
		{"OLDEST READY", ALIGN_RIGHT},
		{"OLDEST UNACKED", ALIGN_RIGHT},
		{"IN TRANSIT", ALIGN_RIGHT},
		{"REFUSED", ALIGN_RIGHT},
		{"SHARD", ALIGN_RIGHT},
		{0},
	};
	static const struct list l = {
		.kind = LISTING_QUEUES,
		.json_kind = "ringpost.queues",
		.rows = "queues",
		.columns = columns,
		.row = queue_row,
	};

	return list_run(c, &l, o);
}

static void consumer_row(char (*cells)[TABLE_CELL_SIZE], const struct listing_row *row)
{
	const Ringpost__V1__ConsumerView *x = row->consumer;

	text_name(cells[0], x->queue);
	text_name(cells[1], x->name[0] ? x->name : "-");
	text_place(cells[2], x->node);
	text_name(cells[3], x->state);
	text_count(cells[4], x->prefetch);
	text_count(cells[5], x->unacked);
	text_count(cells[6], x->busy);
	text_age(cells[7], x->run_mean_ns);
	text_age(cells[8], x->run_longest_ns);
	text_count(cells[9], x->failures);
	text_age(cells[10], x->oldest_ns);
	/* Only the dispatcher has the figures. */
	for (unsigned i = 5; !x->dispatched && i <= 10; i++)
		text_name(cells[i], "?");
	text_name(cells[11], x->uuid);
	text_name(cells[12], x->client[0] ? x->client : "-");
	text_name(cells[13], x->user[0] ? x->user : "-");
	text_name(cells[14], x->match);
}

int consumers(struct client *c, const struct options *o)
{
	static const struct table_column columns[] = {
		{"QUEUE", ALIGN_LEFT},
		{"NAME", ALIGN_LEFT},
		{"NODE", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"PREFETCH", ALIGN_RIGHT},
		{"UNACKED", ALIGN_RIGHT},
		{"REVOKED", ALIGN_RIGHT},
		{"MEAN RUN", ALIGN_RIGHT},
		{"LONGEST RUN", ALIGN_RIGHT},
		{"FAILURES", ALIGN_RIGHT},
		{"OLDEST UNACKED", ALIGN_RIGHT},
		{"CONSUMER", ALIGN_LEFT},
		{"CLIENT", ALIGN_LEFT},
		{"USER", ALIGN_LEFT},
		{"MATCH", ALIGN_LEFT},
		{0},
	};
	static const struct list l = {
		.kind = LISTING_CONSUMERS,
		.json_kind = "ringpost.consumers",
		.rows = "consumers",
		.columns = columns,
		.row = consumer_row,
	};

	return list_run(c, &l, o);
}

static void stream_row(char (*cells)[TABLE_CELL_SIZE], const struct listing_row *row)
{
	const Ringpost__V1__StreamView *x = row->stream;

	text_node(cells[0], x->node);
	snprintf(cells[1], TABLE_CELL_SIZE, "%08x-%08x", x->first_hash, x->last_hash);
	snprintf(cells[2], TABLE_CELL_SIZE, "%s", x->state);
	if (strcmp(x->path, "link") == 0)
		snprintf(cells[3], TABLE_CELL_SIZE, "link %u", x->link);
	else
		snprintf(cells[3], TABLE_CELL_SIZE, "%s", x->path);
	text_bytes(cells[4], x->queued_bytes);
	text_bytes(cells[5], x->credit_bytes);
	text_bytes(cells[6], x->sent_bytes);
	text_bytes(cells[7], x->received_bytes);
	text_count(cells[8], x->resets);
	text_count(cells[9], x->shard);
}

int streams(struct client *c, const struct options *o)
{
	static const struct table_column columns[] = {
		{"NODE", ALIGN_LEFT},
		{"HASHES", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"PATH", ALIGN_LEFT},
		{"BACKLOG", ALIGN_RIGHT},
		{"CREDIT", ALIGN_RIGHT},
		{"SENT", ALIGN_RIGHT},
		{"RECEIVED", ALIGN_RIGHT},
		{"RESETS", ALIGN_RIGHT},
		{"SHARD", ALIGN_RIGHT},
		{0},
	};
	static const struct list l = {
		.kind = LISTING_STREAMS,
		.json_kind = "ringpost.streams",
		.rows = "streams",
		.columns = columns,
		.row = stream_row,
	};
	struct options one_node = *o;

	/* A stream has two ends, so the list describes one node. */
	one_node.local = !o->node;
	return list_run(c, &l, &one_node);
}
