/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `links`. The first table has one row for the bundle to each peer, the second
 * for each link, and the third for each path. Both ends of a bundle report it, because the two can
 * disagree.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>

#include "cluster.h"
#include "commands.h"
#include "json.h"
#include "table.h"

/* Formats the number of links and their shards, such as "2 on 1 2 (rss)". */
static void text_shards(char out[TABLE_CELL_SIZE], const Ringpost__V1__LinkView *l)
{
	int n = snprintf(out, TABLE_CELL_SIZE, "%zu%s", l->n_shards, l->n_shards ? " on" : "");

	for (size_t i = 0; i < l->n_shards && n < TABLE_CELL_SIZE; i++)
		n += snprintf(out + n, (size_t)(TABLE_CELL_SIZE - n), " %u", l->shards[i]);
	if (n < TABLE_CELL_SIZE)
		snprintf(out + n, (size_t)(TABLE_CELL_SIZE - n), " (%s)", l->placement);
}

/* Returns the most specific known reason why a bundle is not up, or "" if the bundle is up. */
static const char *down_reason(const Ringpost__V1__LinkView *l)
{
	if (strcmp(l->state, "up") == 0)
		return "";
	if (l->reason[0])
		return l->reason;
	/* A node of release 0.11 gives no reason. */
	return l->last_refusal[0] ? l->last_refusal : l->obstacle[0] ? l->obstacle : l->last_down;
}

static void bundle_row(char (*row)[TABLE_CELL_SIZE], const Ringpost__V1__LinkView *l)
{
	snprintf(row[0], TABLE_CELL_SIZE, "%s", l->name[0] ? l->name : "-");
	snprintf(row[1], TABLE_CELL_SIZE, "%" RP_PRI_NODE, l->node);
	snprintf(row[2], TABLE_CELL_SIZE, "%s", l->state);
	text_age(row[3], l->up_ns);
	text_age(row[4], l->rtt_ns);
	snprintf(row[5], TABLE_CELL_SIZE, "%u", l->queued_frames);
	snprintf(row[6], TABLE_CELL_SIZE, "%u", l->streams);
	text_bytes(row[7], l->queued_bytes);
	snprintf(row[8], TABLE_CELL_SIZE, "%s",
		l->fallback_streams ? "in use"
		: l->grpc_up	    ? "up"
				    : "down");
	text_shards(row[9], l);
	snprintf(row[10], TABLE_CELL_SIZE, "%u", l->downs);
	snprintf(row[11], TABLE_CELL_SIZE, "%s", down_reason(l));
}

/*
 * Formats how packets reach a link's shard. "out of range" means that the link's queues are on
 * other shards.
 */
static void text_placement(char out[TABLE_CELL_SIZE], const Ringpost__V1__BundleLink *b)
{
	bool many = !strcmp(b->placement, "rss") || !strcmp(b->placement, "redirect");

	snprintf(out, TABLE_CELL_SIZE, "%.40s%s", b->placement,
		many && !b->in_range ? ", out of range" : "");
}

static void bundle_link_row(char (*row)[TABLE_CELL_SIZE], const Ringpost__V1__LinkView *l,
	const Ringpost__V1__BundleLink *b)
{
	char sent[TABLE_CELL_SIZE], received[TABLE_CELL_SIZE];

	text_node(row[0], l->node);
	snprintf(row[1], TABLE_CELL_SIZE, "%u", b->link);
	snprintf(row[2], TABLE_CELL_SIZE, "%s", b->state);
	snprintf(row[3], TABLE_CELL_SIZE, "%u", b->shard);
	text_placement(row[4], b);
	if (strcmp(b->transport, "tcp") == 0)
		snprintf(row[5], TABLE_CELL_SIZE, "ports[%u]", b->port);
	else
		snprintf(row[5], TABLE_CELL_SIZE, "kernel");
	snprintf(row[6], TABLE_CELL_SIZE, "%s", b->local[0] ? b->local : "-");
	snprintf(row[7], TABLE_CELL_SIZE, "%s", b->peer[0] ? b->peer : "-");
	snprintf(row[8], TABLE_CELL_SIZE, "%s", b->dialed ? "local" : "peer");
	if (b->rtt_ns)
		text_ns(row[9], b->rtt_ns);
	else
		snprintf(row[9], TABLE_CELL_SIZE, "-");
	snprintf(row[10], TABLE_CELL_SIZE, "%u", b->queued_frames);
	snprintf(row[11], TABLE_CELL_SIZE, "%u", b->streams);
	snprintf(row[12], TABLE_CELL_SIZE, "%.20s+%.20s", text_bytes(sent, b->bytes_sent),
		text_bytes(received, b->bytes_received));
}

static void path_row(char (*row)[TABLE_CELL_SIZE], const Ringpost__V1__LinkView *l, size_t index)
{
	const Ringpost__V1__LinkPath *p = l->paths[index];
	bool kernel = strcmp(p->transport, "tcp") != 0;

	text_node(row[0], l->node);
	snprintf(row[1], TABLE_CELL_SIZE, "%zu", index);
	snprintf(row[2], TABLE_CELL_SIZE, "%s", p->state);
	snprintf(row[3], TABLE_CELL_SIZE, "%s", p->active ? "yes" : "no");
	snprintf(row[4], TABLE_CELL_SIZE, kernel ? "kernel" : "ports[%u]", p->port);
	snprintf(row[5], TABLE_CELL_SIZE, kernel ? "kernel" : "ports[%u]", p->peer_port);
	snprintf(row[6], TABLE_CELL_SIZE, "%s", p->peer[0] ? p->peer : "-");
	snprintf(row[7], TABLE_CELL_SIZE, l->n_paths > 1 || p->loss_percent > 0 ? "%u%%" : "-",
		p->loss_percent);
}

/* Starts a row. With several members, the first cell names the member that reports the row. */
static char (
	*row_begin(struct table *t, const struct cluster *cluster, size_t member))[TABLE_CELL_SIZE]
{
	char(*row)[TABLE_CELL_SIZE] = table_row(t);

	if (cluster->count > 1)
		snprintf(*row++, TABLE_CELL_SIZE, "%s", MEMBER_NAME(&cluster->members[member]));
	return row;
}

/* Prints the links of all members. A reply is NULL if its member has not answered. */
static void links_print(const struct cluster *cluster, Ringpost__V1__LinksReply **replies)
{
	static const struct table_column columns[] = {
		{"FROM", ALIGN_LEFT},
		{"NODE", ALIGN_LEFT},
		{"ID", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"UPTIME", ALIGN_RIGHT},
		{"RTT", ALIGN_RIGHT},
		{"QUEUED", ALIGN_RIGHT},
		{"DELIVER STREAMS", ALIGN_RIGHT},
		{"BACKLOG", ALIGN_RIGHT},
		{"GRPC FALLBACK", ALIGN_LEFT},
		{"LINKS", ALIGN_LEFT},
		{"DOWNS", ALIGN_RIGHT},
		{"DOWN REASON", ALIGN_LEFT},
		{0},
	};
	static const struct table_column line_columns[] = {
		{"FROM", ALIGN_LEFT},
		{"NODE", ALIGN_LEFT},
		{"LINK", ALIGN_RIGHT},
		{"STATE", ALIGN_LEFT},
		{"SHARD", ALIGN_RIGHT},
		{"PLACEMENT", ALIGN_LEFT},
		{"PORT", ALIGN_LEFT},
		{"LOCAL", ALIGN_LEFT},
		{"PEER", ALIGN_LEFT},
		{"DIALER", ALIGN_LEFT},
		{"RTT", ALIGN_RIGHT},
		{"QUEUED", ALIGN_RIGHT},
		{"DELIVER STREAMS", ALIGN_RIGHT},
		{"BYTES", ALIGN_RIGHT},
		{0},
	};
	static const struct table_column path_columns[] = {
		{"FROM", ALIGN_LEFT},
		{"NODE", ALIGN_LEFT},
		{"PATH", ALIGN_RIGHT},
		{"STATE", ALIGN_LEFT},
		{"IN USE", ALIGN_LEFT},
		{"PORT", ALIGN_LEFT},
		{"PEER PORT", ALIGN_LEFT},
		{"PEER", ALIGN_LEFT},
		{"LOSS", ALIGN_RIGHT},
		{0},
	};
	/* The column FROM tells the nodes apart, so the tables of a single node omit it. */
	unsigned first_column = cluster->count > 1 ? 0 : 1;
	struct table t, lines, paths;

	table_init(&t, columns + first_column);
	table_init(&lines, line_columns + first_column);
	table_init(&paths, path_columns + first_column);
	for (size_t m = 0; m < cluster->count; m++) {
		if (!replies[m]) {
			char(*row)[TABLE_CELL_SIZE] = row_begin(&t, cluster, m);

			for (unsigned i = 0; i + 1 < t.column_count; i++)
				snprintf(row[i], TABLE_CELL_SIZE, i == 2 ? "no answer" : "?");
		}
		for (size_t i = 0; replies[m] && i < replies[m]->n_links; i++) {
			const Ringpost__V1__LinkView *l = replies[m]->links[i];

			bundle_row(row_begin(&t, cluster, m), l);
			for (size_t j = 0; j < l->n_bundle_links; j++)
				bundle_link_row(
					row_begin(&lines, cluster, m), l, l->bundle_links[j]);
			for (size_t j = 0; j < l->n_paths; j++)
				path_row(row_begin(&paths, cluster, m), l, j);
		}
	}
	table_print(&t);
	putchar('\n');
	table_print(&lines);
	putchar('\n');
	table_print(&paths);
	cluster_warn(cluster);
}

static int links_print_json(const struct cluster *cluster, Ringpost__V1__LinksReply **replies)
{
	json_t *root = json_head("ringpost.links", replies[0]->node), *list = json_array();

	for (size_t m = 0; m < cluster->count; m++) {
		for (size_t i = 0; replies[m] && i < replies[m]->n_links; i++) {
			Ringpost__V1__LinkView *link = replies[m]->links[i];

			link->from = replies[m]->node;
			json_array_append_new(list, json_message(&link->base));
		}
	}
	json_object_set_new(root, "links", list);
	if (!cluster->restricted)
		cluster_add_unanswered(cluster, root);
	return json_print(root);
}

int links(struct client *c, const struct options *o)
{
	Ringpost__V1__LinksRequest q = RINGPOST__V1__LINKS_REQUEST__INIT;
	Ringpost__V1__LinksReply **replies;
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	replies = calloc(cluster.count + 1, sizeof(*replies));
	RP_ASSERT(replies != NULL);
	for (size_t i = 0; rc == 0 && i < cluster.count; i++) {
		replies[i] = cluster_call(&cluster, &cluster.members[i], "Links", &q.base);
		rc = cluster_failed(&cluster);
	}
	if (rc == 0 && o->json)
		rc = links_print_json(&cluster, replies);
	else if (rc == 0)
		links_print(&cluster, replies);
	for (size_t i = 0; i < cluster.count; i++)
		ringpost__v1__links_reply__free_unpacked(replies[i], NULL);
	free(replies);
	cluster_close(&cluster);
	return rc;
}
