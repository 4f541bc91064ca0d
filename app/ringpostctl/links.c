/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `links`. The first table has one row for the bundle to each peer, and the second
 * table has one row for each link.
 */

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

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
	return l->last_refusal[0] ? l->last_refusal : l->obstacle[0] ? l->obstacle : l->last_down;
}

static void bundle_row(char (*row)[TABLE_CELL_SIZE], const Ringpost__V1__LinkView *l)
{
	snprintf(row[0], TABLE_CELL_SIZE, "%.60s", l->name[0] ? l->name : "-");
	snprintf(row[1], TABLE_CELL_SIZE, "%" RP_PRI_NODE, l->node);
	snprintf(row[2], TABLE_CELL_SIZE, "%s", l->state);
	text_ns(row[3], l->up_ns);
	text_ns(row[4], l->rtt_ns);
	snprintf(row[5], TABLE_CELL_SIZE, "%u", l->queued_frames);
	snprintf(row[6], TABLE_CELL_SIZE, "%u", l->streams);
	text_bytes(row[7], l->queued_bytes);
	snprintf(row[8], TABLE_CELL_SIZE, "%s",
		l->fallback_streams ? "in use"
		: l->grpc_up	    ? "up"
				    : "down");
	text_shards(row[9], l);
	snprintf(row[10], TABLE_CELL_SIZE, "%u", l->downs);
	snprintf(row[11], TABLE_CELL_SIZE, "%.63s", down_reason(l));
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
	snprintf(row[6], TABLE_CELL_SIZE, "%.60s", b->local[0] ? b->local : "-");
	snprintf(row[7], TABLE_CELL_SIZE, "%.60s", b->peer[0] ? b->peer : "-");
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

static void links_print(const Ringpost__V1__LinksReply *r)
{
	static const char *const heads[] = {"NODE", "ID", "STATE", "UPTIME", "RTT", "QUEUED",
		"STREAMS", "BACKLOG", "GRPC FALLBACK", "LINKS", "DOWNS", "DOWN REASON", NULL};
	static const char *const line_heads[] = {"NODE", "LINK", "STATE", "SHARD", "PLACEMENT",
		"PORT", "LOCAL", "PEER", "DIALER", "RTT", "QUEUED", "STREAMS", "BYTES", NULL};
	struct table t, lines;

	table_init(&t, heads, 0x4f8);
	table_init(&lines, line_heads, 0x1e0a);
	for (size_t i = 0; i < r->n_links; i++) {
		const Ringpost__V1__LinkView *l = r->links[i];

		bundle_row(table_row(&t), l);
		for (size_t j = 0; j < l->n_bundle_links; j++)
			bundle_link_row(table_row(&lines), l, l->bundle_links[j]);
	}
	table_print(&t);
	putchar('\n');
	table_print(&lines);
}

int links(struct client *c, const struct options *o)
{
	Ringpost__V1__LinksRequest q = RINGPOST__V1__LINKS_REQUEST__INIT;
	Ringpost__V1__LinksReply *r;
	int rc = 0;

	if (!o->json && client_load_node_names(c) != 0)
		return 1;
	r = call_unpack(
		c, "/ringpost.v1.Admin/Links", &q.base, &ringpost__v1__links_reply__descriptor);
	if (!r)
		return 1;
	if (o->json)
		rc = json_print_response("ringpost.links", &r->base);
	else
		links_print(r);
	ringpost__v1__links_reply__free_unpacked(r, NULL);
	return rc;
}
