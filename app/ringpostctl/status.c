/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands `status`, `nodes` and `route explain`, which show the node and its view of the
 * cluster.
 */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <base/util/units.h>

#include "cluster.h"
#include "commands.h"
#include "json.h"
#include "table.h"

/* ---- status ---- */

static void raft_print(const Ringpost__V1__StatusReply *r)
{
	if (r->raft->leader == 0)
		printf("  raft       no leader");
	else if (r->raft->leader == r->node)
		printf("  raft       this node is the leader");
	else
		printf("  raft       the leader is node %s", NODE_TEXT(r->raft->leader));
	printf("; term %" PRIu64 ", entry %" PRIu64 " committed, %" PRIu64 " applied\n",
		r->raft->term, r->raft->commit_index, r->raft->applied_index);
}

static void status_print(const Ringpost__V1__StatusReply *r)
{
	char t[4][TABLE_CELL_SIZE];

	printf("node %s (%" RP_PRI_NODE "): %s\n", ESCAPED(r->name), r->node, r->state);
	for (size_t i = 0; i < r->n_conditions; i++)
		printf("  %-10s %s for %s: %s\n",
			r->conditions[i]->fails_readiness ? "unhealthy" : "degraded",
			r->conditions[i]->name, text_ns(t[0], r->conditions[i]->duration_ns),
			r->conditions[i]->message);
	printf("  version    %s, up %s, clients at %s\n", r->node_version,
		text_ns(t[0], r->uptime_ns), r->client_url);
	if (r->cluster[0])
		printf("  cluster    %s: %u of %u other nodes online, links to %u (%s)\n",
			r->cluster, r->peers_online, r->peers, r->links_up, r->transport);
	else
		printf("  cluster    none (standalone)\n");
	if (r->raft)
		raft_print(r);
	printf("  queues     %u known, %u dispatched here\n", r->queues, r->dispatched);
	printf("  messages   %u, %s bytes, %u unacked\n", r->messages,
		text_bytes(t[1], r->message_bytes), r->unacked);
	printf("  memory     %s of %s bytes for messages\n", text_bytes(t[2], r->memory_bytes),
		text_bytes(t[3], r->memory_limit_bytes));
	printf("  consumers  %u here\n", r->consumers);
	printf("  streams    %u Deliver streams open\n", r->streams);
	printf("  clients    %u connections; %" PRIu64 " key%s, revision %" PRIu64 "\n",
		r->connections, r->keys, text_plural(r->keys), r->revision);
	printf("  nats       %u clients, %u of them on ports\n", r->nats_connections,
		r->nats_port_connections);
	printf("  shards     %u, ports %u, %u of %u message buffers free\n", r->shards, r->ports,
		r->buffers_free, r->buffers);
}

/* Fills the row of a node in the summary. `r` is NULL if the node has not answered. */
static void summary_row(
	char (*row)[TABLE_CELL_SIZE], const struct member *m, const Ringpost__V1__StatusReply *r)
{
	snprintf(row[0], TABLE_CELL_SIZE, "%s", MEMBER_NAME(m));
	snprintf(row[1], TABLE_CELL_SIZE, "%s", r ? r->state : "no answer");
	if (!r) {
		for (unsigned i = 2; i < 9; i++)
			snprintf(row[i], TABLE_CELL_SIZE, "?");
		return;
	}
	snprintf(row[2], TABLE_CELL_SIZE, "%u", r->dispatched);
	snprintf(row[3], TABLE_CELL_SIZE, "%u", r->messages);
	snprintf(row[4], TABLE_CELL_SIZE, "%u", r->unacked);
	snprintf(row[5], TABLE_CELL_SIZE, "%u", r->consumers);
	text_bytes(row[6], r->memory_bytes);
	snprintf(row[7], TABLE_CELL_SIZE, "%u of %u", r->links_up, r->peers);
	text_ns(row[8], r->uptime_ns);
}

/*
 * Returns the reply of the Raft leader, or NULL if no leader has answered. A deposed leader may not
 * know of its successor yet, so the highest term wins.
 */
static const Ringpost__V1__StatusReply *leader_reply(
	const struct cluster *cluster, Ringpost__V1__StatusReply **replies)
{
	const Ringpost__V1__StatusReply *best = NULL;

	for (size_t i = 0; i < cluster->count; i++) {
		const Ringpost__V1__StatusReply *r = replies[i];

		if (r && r->raft && r->raft->leader == r->node &&
			(!best || r->raft->term > best->raft->term))
			best = r;
	}
	return best;
}

/* Fills two cells with a node's role and lag, which `leader` knows even if the node is silent. */
static void raft_cells(
	char (*cells)[TABLE_CELL_SIZE], uint64_t node, const Ringpost__V1__StatusReply *leader)
{
	snprintf(cells[0], TABLE_CELL_SIZE, "?");
	snprintf(cells[1], TABLE_CELL_SIZE, "?");
	for (size_t i = 0; leader && i < leader->raft->n_members; i++) {
		const Ringpost__V1__RaftMember *m = leader->raft->members[i];

		if (m->node != node)
			continue;
		snprintf(cells[0], TABLE_CELL_SIZE, "%s", m->role);
		snprintf(cells[1], TABLE_CELL_SIZE, "%" PRIu64, m->lag_entries);
	}
}

/* Prints the status of the first member, followed by a summary if there are further members. */
static void statuses_print(const struct cluster *cluster, Ringpost__V1__StatusReply **replies)
{
	const struct table_column columns[] = {
		{"NODE", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"QUEUES", ALIGN_RIGHT},
		{"MESSAGES", ALIGN_RIGHT},
		{"UNACKED", ALIGN_RIGHT},
		{"CONSUMERS", ALIGN_RIGHT},
		{"MEMORY", ALIGN_RIGHT},
		{"LINKS", ALIGN_RIGHT},
		{"UPTIME", ALIGN_RIGHT},
		{replies[0]->raft ? "RAFT" : NULL, ALIGN_LEFT},
		{"LAG", ALIGN_RIGHT},
		{0},
	};
	const Ringpost__V1__StatusReply *leader = leader_reply(cluster, replies);
	struct table t;

	status_print(replies[0]);
	if (cluster->count == 1)
		return;
	table_init(&t, columns);
	for (size_t i = 0; i < cluster->count; i++) {
		char(*row)[TABLE_CELL_SIZE] = table_row(&t);

		summary_row(row, &cluster->members[i], replies[i]);
		if (replies[0]->raft)
			raft_cells(row + 9, cluster->members[i].view->node, leader);
	}
	putchar('\n');
	table_print(&t);
	cluster_warn(cluster);
}

static int statuses_print_json(const struct cluster *cluster, Ringpost__V1__StatusReply **replies)
{
	json_t *root = json_head("ringpost.status", replies[0]->node), *others = json_array();

	json_object_update_new(root, json_message(&replies[0]->base));
	for (size_t i = 1; i < cluster->count; i++)
		if (replies[i])
			json_array_append_new(others, json_message(&replies[i]->base));
	if (!cluster->restricted) {
		json_object_set(root, "other_nodes", others);
		cluster_add_unanswered(cluster, root);
	}
	json_decref(others);
	return json_print(root);
}

int status(struct client *c, const struct options *o)
{
	Ringpost__V1__StatusRequest q = RINGPOST__V1__STATUS_REQUEST__INIT;
	Ringpost__V1__StatusReply **replies;
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	replies = calloc(cluster.count + 1, sizeof(*replies));
	RP_ASSERT(replies != NULL);
	for (size_t i = 0; rc == 0 && i < cluster.count; i++) {
		replies[i] = cluster_call(&cluster, &cluster.members[i], "Status", &q.base);
		rc = cluster_failed(&cluster);
	}
	if (rc == 0 && o->json)
		rc = statuses_print_json(&cluster, replies);
	else if (rc == 0)
		statuses_print(&cluster, replies);
	for (size_t i = 0; i < cluster.count; i++)
		ringpost__v1__status_reply__free_unpacked(replies[i], NULL);
	free(replies);
	cluster_close(&cluster);
	return rc;
}

/* ---- nodes ---- */

static void node_row(char (*row)[TABLE_CELL_SIZE], const Ringpost__V1__NodeView *n)
{
	snprintf(row[0], TABLE_CELL_SIZE, "%s", n->name[0] ? n->name : "-");
	if (n->node)
		snprintf(row[1], TABLE_CELL_SIZE, "%" RP_PRI_NODE, n->node);
	else
		snprintf(row[1], TABLE_CELL_SIZE, "-");
	snprintf(row[2], TABLE_CELL_SIZE, "%s%s%s%s", n->state, n->edge ? ", edge" : "",
		n->self ? ", this node" : "", n->draining ? ", draining" : "");
	snprintf(row[3], TABLE_CELL_SIZE, "%s", n->self ? "-" : n->connected ? "up" : "down");
	snprintf(row[4], TABLE_CELL_SIZE, "%s", n->self ? "-" : n->link_up ? "up" : "down");
	if (n->synced_ago_ns)
		text_ns(row[5], n->synced_ago_ns);
	else
		snprintf(row[5], TABLE_CELL_SIZE, n->self ? "-" : "never");
	snprintf(row[6], TABLE_CELL_SIZE, "%u", n->queued_writes);
	snprintf(row[7], TABLE_CELL_SIZE, "%s", n->version);
	snprintf(row[8], TABLE_CELL_SIZE, "%s", n->address[0] ? n->address : n->client_url);
}

int nodes(struct client *c, const struct options *o)
{
	static const struct table_column columns[] = {
		{"NODE", ALIGN_LEFT},
		{"ID", ALIGN_LEFT},
		{"STATE", ALIGN_LEFT},
		{"GRPC", ALIGN_LEFT},
		{"LINK", ALIGN_LEFT},
		{"LAST SYNC", ALIGN_RIGHT},
		{"QUEUED WRITES", ALIGN_RIGHT},
		{"VERSION", ALIGN_LEFT},
		{"ADDRESS", ALIGN_LEFT},
		{0},
	};
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	Ringpost__V1__NodesReply *r;
	struct table t;
	int rc = 0;

	r = call_unpack(
		c, "/ringpost.v1.Admin/Nodes", &q.base, &ringpost__v1__nodes_reply__descriptor);
	if (!r)
		return 1;
	if (o->json) {
		rc = json_print_response("ringpost.nodes", &r->base);
	} else {
		table_init(&t, columns);
		for (size_t i = 0; i < r->n_nodes; i++)
			node_row(table_row(&t), r->nodes[i]);
		table_print(&t);
		if (r->upgrade_unfinished)
			printf("the upgrade is unfinished, and the cluster version is still %s; upgrade all nodes, and run `ringpostctl upgrade finish`\n",
				ESCAPED(r->cluster_version));
	}
	ringpost__v1__nodes_reply__free_unpacked(r, NULL);
	return rc;
}

/* ---- route explain ---- */

/*
 * Prints a node that has consumers of the queue, with the hops and the cost of reaching that
 * node.
 */
static void place_print(const Ringpost__V1__RoutePlace *p)
{
	printf("  node %s, %s: %u consumers\n", NODE_TEXT(p->node), p->state, p->consumers);
	for (size_t i = 0; i < p->n_hops; i++) {
		const Ringpost__V1__RouteHop *h = p->hops[i];

		printf("    %-8s", h->step);
		if (h->from == h->to)
			printf("at node %s", ESCAPED(RP_NODE_NAME(h->from)));
		else
			printf("node %s -> node %s, %s", ESCAPED(RP_NODE_NAME(h->from)),
				ESCAPED(RP_NODE_NAME(h->to)), h->path);
		printf(", peer RPCs: %u\n", h->rpcs);
	}
	printf("    cost in peer RPCs: message %u, ack %u", p->cost_put, p->cost_ack);
	if (p->cost_round_trip || p->cost_put)
		printf(", round trip with the reply %u", p->cost_round_trip);
	printf("\n");
}

static void route_print(const Ringpost__V1__RouteReply *r)
{
	printf("queue %s, shard %u\n", ESCAPED(r->queue), r->shard);
	if (r->dispatcher == 0)
		printf("dispatcher: unknown\n");
	else
		printf("dispatcher: node %s (%s%s), epoch %u%s\n",
			ESCAPED(RP_NODE_NAME(r->dispatcher)), r->state,
			r->dispatching_here ? ", this node" : "", r->epoch,
			r->pinned ? ", pinned" : "");
	if (r->reply_to[0])
		printf("replies: queue %s, dispatcher: %s\n", ESCAPED(r->reply_to),
			r->reply_dispatcher ? ESCAPED(RP_NODE_NAME(r->reply_dispatcher))
					    : "unknown");
	printf("consumers: %u here, %u on other nodes\n", r->consumers_local, r->consumers_remote);
	for (size_t i = 0; i < r->n_places; i++)
		place_print(r->places[i]);
	printf("messages here: %u, unacked %u\n", r->depth, r->in_flight);
	printf("cost in peer RPCs: put from this node %u, ack %u\n", r->cost_put, r->cost_ack);
}

int route_explain(struct client *c, const struct options *o)
{
	Ringpost__V1__RouteRequest q = RINGPOST__V1__ROUTE_REQUEST__INIT;
	Ringpost__V1__RouteReply *r;
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	/* A route begins at the selected node, so only the check of the name needs other nodes. */
	if (rc == 0 && !cluster.restricted)
		rc = cluster_check_queue(&cluster, o->argv[0]);
	cluster_close(&cluster);
	if (rc != 0)
		return rc;
	q.queue = o->argv[0];
	r = call_unpack(
		c, "/ringpost.v1.Admin/Route", &q.base, &ringpost__v1__route_reply__descriptor);
	if (!r)
		return 1;
	if (o->json)
		rc = json_print_response("ringpost.route_explain", &r->base);
	else
		route_print(r);
	ringpost__v1__route_reply__free_unpacked(r, NULL);
	return rc;
}
