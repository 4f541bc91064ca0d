/* SPDX-License-Identifier: Apache-2.0 */

/* Selects the nodes that a command covers, and calls them; see cluster.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>

#include "cluster.h"
#include "json.h"
#include "table.h"

/** The most redirects to follow. A node's record of a dispatcher lags behind a transfer. */
#define REDIRECTS_MAX 4

/* Fetches the members from the connected node, and records the names that are unique. */
static Ringpost__V1__NodesReply *nodes_fetch(struct client *c)
{
	Ringpost__V1__NodesRequest q = RINGPOST__V1__NODES_REQUEST__INIT;
	Ringpost__V1__NodesReply *r;
	uint64_t selected = c->node;

	c->node = 0;
	r = call_unpack(
		c, "/ringpost.v1.Admin/Nodes", &q.base, &ringpost__v1__nodes_reply__descriptor);
	c->node = selected;
	for (size_t i = 0; r && i < r->n_nodes; i++) {
		if (rp_admin_reply_has_unique_name(r, r->nodes[i]))
			rp_node_name_set(r->nodes[i]->node, r->nodes[i]->name);
	}
	return r;
}

int cluster_select_node(struct client *c, const char *name)
{
	Ringpost__V1__NodesReply *r = nodes_fetch(c);
	const Ringpost__V1__NodeView *n;
	const char *why;

	if (!r)
		return 1;
	n = rp_admin_reply_find_node(r, name, &why);
	if (n)
		c->node = n->self ? 0 : n->node;
	else
		fprintf(stderr, "ringpostctl: --node: %s \"%s\"; see ringpostctl nodes\n", why,
			name);
	ringpost__v1__nodes_reply__free_unpacked(r, NULL);
	return n == NULL;
}

int cluster_open(struct cluster *cluster, struct client *c, const struct options *o)
{
	*cluster = (struct cluster){
		.client = c, .nodes = nodes_fetch(c), .restricted = o->node || o->local};
	if (!cluster->nodes)
		return 1;
	cluster->members = calloc(cluster->nodes->n_nodes + 1, sizeof(*cluster->members));
	RP_ASSERT(cluster->members != NULL);
	for (size_t i = 0; i < cluster->nodes->n_nodes; i++) {
		const Ringpost__V1__NodeView *n = cluster->nodes->nodes[i];

		if (!cluster->restricted && !rp_admin_reply_covers(n))
			continue;
		if (!cluster->restricted || (c->node ? n->node == c->node : n->self))
			cluster->members[cluster->count++].view = n;
	}
	if (cluster->count == 0) {
		fputs("ringpostctl: the node has left the cluster\n", stderr);
		return 1;
	}
	if (cluster->count == 1 && cluster->members[0].view->self)
		table_set_own_node(cluster->nodes->node);
	return 0;
}

void cluster_close(struct cluster *cluster)
{
	ringpost__v1__nodes_reply__free_unpacked(cluster->nodes, NULL);
	free(cluster->members);
}

void *cluster_call(struct cluster *cluster, struct member *m, const char *method,
	const ProtobufCMessage *request)
{
	const ProtobufCMethodDescriptor *d = protobuf_c_service_descriptor_get_method_by_name(
		&ringpost__v1__admin__descriptor, method);
	struct client *c = cluster->client;
	uint64_t selected = c->node;
	void *message = NULL;
	struct response a;
	char path[64];

	if (m->view->node == 0)
		snprintf(m->error, sizeof(m->error), "the node at %.200s has never answered",
			ESCAPED(m->view->address));
	if (m->error[0])
		return NULL;
	snprintf(path, sizeof(path), "/ringpost.v1.Admin/%s", method);
	c->node = m->view->self ? 0 : m->view->node;
	call_silently(c, path, request, &a);
	c->node = selected;
	if (!a.failed)
		message = protobuf_c_message_unpack(d->output, NULL, a.length, a.data);
	free(a.data);
	if (message)
		return message;
	/* The connected node has already named a node that it could not reach. */
	if (a.failed && m->view->self)
		snprintf(m->error, sizeof(m->error), "%s", a.text);
	else if (a.code == RP_GRPC_UNAVAILABLE && strstr(a.text, " did not answer: "))
		snprintf(m->error, sizeof(m->error), "%s", strchr(a.text, ' ') + 1);
	else
		snprintf(m->error, sizeof(m->error), "node %.150s did not answer: %.300s",
			NODE_TEXT(m->view->node), a.failed ? a.text : "the response is malformed");
	return NULL;
}

const char *member_name(const struct member *m, char text[RP_NODE_TEXT_BYTES])
{
	if (m->view->node)
		return rp_node_name(text, m->view->node);
	snprintf(text, RP_NODE_TEXT_BYTES, "%s", m->view->address);
	return text;
}

bool cluster_failed(const struct cluster *cluster)
{
	if (cluster->members[0].error[0])
		fprintf(stderr, "ringpostctl: %s\n", cluster->members[0].error);
	return cluster->members[0].error[0];
}

bool member_is_missed(const struct member *m)
{
	return m->error[0] && !m->view->edge;
}

void cluster_warn(const struct cluster *cluster)
{
	fflush(stdout);
	for (size_t i = 0; i < cluster->count; i++)
		if (member_is_missed(&cluster->members[i]))
			fprintf(stderr, "ringpostctl: the output is incomplete, because %s\n",
				cluster->members[i].error);
}

void cluster_add_unanswered(const struct cluster *cluster, json_t *root)
{
	json_t *list = json_array();

	for (const struct member *m = cluster->members; m < cluster->members + cluster->count; m++)
		if (member_is_missed(m))
			json_array_append_new(list,
				json_pack("{s:o, s:o, s:o}", "node", json_node_id(m->view->node),
					"name", json_text(MEMBER_NAME(m)), "error",
					json_text(m->error)));
	json_object_set_new(root, "unanswered", list);
}

/* ---- the dispatcher of a queue ---- */

static struct member *member_by_id(struct cluster *cluster, uint64_t node)
{
	for (size_t i = 0; i < cluster->count; i++)
		if (cluster->members[i].view->node == node)
			return &cluster->members[i];
	return NULL;
}

/* Returns the node that a member takes for the queue's dispatcher, or 0. */
static uint64_t dispatcher_at(struct cluster *cluster, struct member *m, const char *queue)
{
	Ringpost__V1__RouteRequest q = RINGPOST__V1__ROUTE_REQUEST__INIT;
	Ringpost__V1__RouteReply *r;
	uint64_t node;

	q.queue = (char *)queue;
	r = cluster_call(cluster, m, "Route", &q.base);
	if (!r)
		return 0;
	node = r->dispatching_here ? r->node : r->dispatcher;
	ringpost__v1__route_reply__free_unpacked(r, NULL);
	return node;
}

/* Returns the dispatcher that `*m` names, or 0 after printing that no member knows the queue. */
static uint64_t first_dispatcher(struct cluster *cluster, const char *queue, struct member **m)
{
	/*
	 * The first node usually knows the queue, but zones and replication lag can hide a queue.
	 */
	for (*m = cluster->members; *m < cluster->members + cluster->count; ++*m) {
		uint64_t node = dispatcher_at(cluster, *m, queue);

		if (node != 0 || cluster_failed(cluster))
			return node;
	}
	fprintf(stderr, "ringpostctl: queue \"%s\" does not exist%s; see ringpostctl queues\n",
		ESCAPED(queue), cluster->restricted ? " on this node" : "");
	cluster_warn(cluster);
	return 0;
}

int cluster_check_queue(struct cluster *cluster, const char *queue)
{
	struct member *m;

	return first_dispatcher(cluster, queue, &m) == 0;
}

static int dispatcher_find(struct cluster *cluster, const char *queue)
{
	struct member *m;
	uint64_t node = first_dispatcher(cluster, queue, &m);

	if (node == 0)
		return 1;
	if (cluster->restricted)
		return 0;
	for (unsigned n = 0; node != 0 && node != m->view->node && n < REDIRECTS_MAX; n++) {
		m = member_by_id(cluster, node);
		if (!m) {
			fprintf(stderr,
				"ringpostctl: queue \"%s\" was dispatched by node %s, which is not a member\n",
				ESCAPED(queue), NODE_TEXT(node));
			return 1;
		}
		node = dispatcher_at(cluster, m, queue);
	}
	if (node != m->view->node) {
		fprintf(stderr, "ringpostctl: cannot reach the dispatcher of queue \"%s\": %s\n",
			ESCAPED(queue), m->error[0] ? m->error : "the queue is moving; try again");
		return 1;
	}
	cluster->client->node = m->view->self ? 0 : node;
	return 0;
}

int cluster_select_dispatcher(struct client *c, const struct options *o, const char *queue)
{
	struct cluster cluster;
	int rc = cluster_open(&cluster, c, o);

	if (rc == 0)
		rc = dispatcher_find(&cluster, queue);
	cluster_close(&cluster);
	return rc;
}

/* ---- the Raft leader ---- */

#define LEADER_TRIES 4

/* A node that is not the Raft leader names the leader, which may change between two calls. */
Ringpost__V1__RebalanceReply *rebalance_call(struct client *c, bool dry_run)
{
	Ringpost__V1__RebalanceRequest q = RINGPOST__V1__REBALANCE_REQUEST__INIT;

	q.dry_run = dry_run;
	for (unsigned i = 0; i < LEADER_TRIES; i++) {
		Ringpost__V1__RebalanceReply *plan = call_unpack(c, "/ringpost.v1.Admin/Rebalance",
			&q.base, &ringpost__v1__rebalance_reply__descriptor);

		if (!plan || !plan->leader)
			return plan;
		c->node = plan->leader;
		ringpost__v1__rebalance_reply__free_unpacked(plan, NULL);
	}
	fprintf(stderr, "ringpostctl: the Raft leader keeps changing; try again\n");
	return NULL;
}
