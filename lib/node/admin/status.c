/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Status summarizes this node: its state, its health conditions and the totals of its shards.
 * Admin.Nodes lists this node and its peers.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>

#include <rte_mempool.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <cluster/raft/raft.h>
#include <node/admin/admin_priv.h>
#include <model/key.h>

/* ---- status ---- */

static void status_peers(struct rp_admin *admin, Ringpost__V1__StatusReply *r)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (!rp_repl_peer_get(rp_queue_proxy_repl(admin->queue_proxy), i, &info) ||
			info.self)
			continue;
		if (info.is_edge && info.state != RP_REPL_ONLINE)
			continue;
		r->peers++;
		r->peers_online += info.state == RP_REPL_ONLINE;
	}
}

/* Like the lists, the dispatched queues and the consumers leave out the inboxes of requesters. */
static void status_shards(struct rp_admin *admin, Ringpost__V1__StatusReply *r)
{
	for (uint32_t s = 0; s < admin->config.self.shards; s++) {
		const struct rp_datapath_snapshot *snap = &admin->snapshots->shards[s];

		r->links_up += snap->has_links ? snap->links_up : 0;
		r->queues += snap->queue.queues;
		r->dispatched += snap->queue.local_queues - snap->queue.local_inboxes;
		r->messages += (uint32_t)snap->queue.messages;
		r->message_bytes += snap->queue.bytes;
		r->consumers += snap->queue.subscriptions - snap->queue.inbox_subscriptions;
		r->unacked += (uint32_t)snap->queue.unacked;
		r->memory_bytes += snap->queue.memory_bytes;
		r->memory_limit_bytes = snap->queue.budget.limit_bytes;
		r->streams += snap->streams_info.open;
	}
}

static void status_disk(struct rp_admin *admin, Ringpost__V1__StatusReply *r)
{
	struct statvfs fs;

	if (admin->conf->data_dir[0] == '\0' || statvfs(admin->conf->data_dir, &fs) != 0)
		return;
	r->disk_used_bytes = (uint64_t)(fs.f_blocks - fs.f_bfree) * fs.f_frsize;
	r->disk_free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
}

/* Fills r->conditions. The caller frees that array and the returned items. */
static Ringpost__V1__Condition *status_conditions(
	struct rp_admin *admin, Ringpost__V1__StatusReply *r)
{
	Ringpost__V1__Condition *items;
	struct rp_admin_condition c;

	for (uint32_t cursor = 0; admin->ops->next_condition(admin->ctx, &cursor, &c);)
		r->n_conditions++;
	items = calloc(r->n_conditions + 1, sizeof(*items));
	r->conditions = calloc(r->n_conditions + 1, sizeof(*r->conditions));
	RP_ASSERT(items && r->conditions);
	for (uint32_t cursor = 0, i = 0; admin->ops->next_condition(admin->ctx, &cursor, &c); i++) {
		ringpost__v1__condition__init(&items[i]);
		items[i].name = (char *)c.name;
		items[i].message = (char *)c.message;
		items[i].fails_readiness = c.fails_readiness;
		items[i].duration_ns = rp_loop_now_ns(admin->loop) - c.since_ns;
		r->conditions[i] = &items[i];
	}
	return items;
}

/** The Raft part of a status, with the members that the part points to. */
struct raft_item {
	Ringpost__V1__RaftView view;
	Ringpost__V1__RaftMember members[RP_PEERS_MAX], *list[RP_PEERS_MAX];
};

static char *raft_role(const struct rp_raft_server *server, uint64_t leader)
{
	if (server->id == leader)
		return "leader";
	if (server->is_edge)
		return "edge";
	return server->voter ? "follower" : "learner";
}

/* Fills `x` and returns the view in `x`, or returns NULL in broadcast mode. */
static Ringpost__V1__RaftView *status_raft(struct rp_admin *admin, struct raft_item *x)
{
	const struct rp_raft_status *s = admin_node_state(admin).raft;
	struct rp_raft_server server;

	if (!s)
		return NULL;
	ringpost__v1__raft_view__init(&x->view);
	x->view.leader = s->leader;
	x->view.term = s->term;
	x->view.commit_index = s->commit_index;
	x->view.applied_index = s->applied_index;
	x->view.members = x->list;
	for (uint32_t i = 0; i < RP_PEERS_MAX && admin->ops->raft_server(admin->ctx, i, &server);
		i++) {
		Ringpost__V1__RaftMember *m = x->list[x->view.n_members++] = &x->members[i];

		ringpost__v1__raft_member__init(m);
		m->node = server.id;
		m->role = raft_role(&server, s->leader);
		m->lag_entries = server.lag;
	}
	return &x->view;
}

static void status_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__StatusReply r = RINGPOST__V1__STATUS_REPLY__INIT;
	const struct rp_admin_config *c = &admin->config;
	char cluster[RP_UUID_TEXT_BYTES + 1] = "";
	Ringpost__V1__Condition *conditions = status_conditions(admin, &r);
	struct raft_item raft;
	struct rp_kv_stats kv;

	rp_kv_stats_get(c->keys ? c->keys : rp_queue_proxy_kv(admin->queue_proxy), &kv);
	if (c->cluster_uuid)
		rp_uuid_format(c->cluster_uuid, cluster);
	cluster[RP_UUID_TEXT_BYTES] = '\0';
	r.node = c->self.node;
	r.name = (char *)admin->conf->name;
	r.node_version = (char *)RP_VERSION;
	r.state = (char *)admin_node_state(admin).name;
	r.cluster = cluster;
	r.incarnation = c->self.boot;
	r.uptime_ns = rp_loop_now_ns(admin->loop) - admin_node_state(admin).started_ns;
	r.client_url = (char *)c->self.client_url;
	r.shards = c->self.shards;
	r.ports = c->port_count;
	r.transport = (char *)(c->transport_tcp ? "tcp" : "ktcp");
	r.connections = (uint32_t)rp_grpc_server_stats(c->server).conns_open;
	if (admin->nats_state) {
		struct rp_admin_nats_state nats = admin->nats_state(admin->nats_ctx);

		r.nats_connections = nats.connections;
		r.nats_port_connections = nats.port_connections;
	}
	r.keys = kv.keys;
	r.revision =
		(uint64_t)rp_kv_revision(c->keys ? c->keys : rp_queue_proxy_kv(admin->queue_proxy));
	r.buffers_free = rte_mempool_avail_count(c->pool);
	r.buffers = c->pool->size;
	r.raft = status_raft(admin, &raft);
	status_peers(admin, &r);
	status_shards(admin, &r);
	status_disk(admin, &r);
	admin_reply(a->call, &r.base);
	free(r.conditions);
	free(conditions);
}

static void on_status(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_defer(ctx, call, NULL, status_reply);
}

/* ---- nodes ---- */

/* The response's entry for one node, with the record and the string that the entry points to. */
struct node_item {
	Ringpost__V1__NodeView n;
	struct rp_node_record record;
	char address[300];
};

static bool link_is_up(struct rp_admin *admin, uint64_t node)
{
	for (uint32_t s = 0; s < admin->config.self.shards; s++)
		for (uint32_t i = 0; i < admin->snapshots->shards[s].link_count; i++)
			if (admin->snapshots->shards[s].links_known[i].node == node &&
				admin->snapshots->shards[s].links_known[i].linked)
				return admin->snapshots->shards[s].links_known[i].info.up;
	return false;
}

static void node_record_fill(struct node_item *x)
{
	x->n.name = x->record.name;
	x->n.version = x->record.version;
	x->n.client_url = x->record.client_url;
	x->n.incarnation = x->record.boot;
	x->n.draining = x->record.draining;
	x->n.shards = x->record.shards;
	x->n.links = x->record.per_peer;
}

static void node_self(struct rp_admin *admin, struct node_item *x)
{
	ringpost__v1__node_view__init(&x->n);
	x->record = admin->config.self;
	snprintf(x->record.name, sizeof(x->record.name), "%s", admin->conf->name);
	snprintf(x->record.version, sizeof(x->record.version), "%s", RP_VERSION);
	x->record.newest_version = RP_CLUSTER_VERSION_MAX;
	node_record_fill(x);
	x->n.node = admin->config.self.node;
	x->n.self = true;
	x->n.edge = admin->conf->edge;
	x->n.draining = admin_node_state(admin).draining;
	x->n.state = (char *)rp_repl_state_name(
		rp_repl_state_of(rp_queue_proxy_repl(admin->queue_proxy), x->n.node));
	x->n.address = (char *)admin_node_state(admin).peer_url;
}

static void node_peer(
	struct rp_admin *admin, struct node_item *x, const struct rp_repl_peer_info *info)
{
	uint64_t now_ns = rp_loop_now_ns(admin->loop);

	ringpost__v1__node_view__init(&x->n);
	if (info->node != 0 && rp_queue_proxy_node_get(admin->queue_proxy, info->node, &x->record))
		node_record_fill(x);
	snprintf(x->address, sizeof(x->address), "%s", info->address);
	x->n.node = info->node;
	x->n.state = (char *)rp_repl_state_name(info->state);
	x->n.address = x->address;
	x->n.connected = info->connected;
	x->n.edge = info->is_edge;
	x->n.link_up = link_is_up(admin, info->node);
	x->n.queued_writes = info->queued_writes;
	x->n.queued_bytes = info->queued_bytes;
	x->n.calls_open = info->calls_open;
	if (info->synced_ns != 0)
		x->n.synced_ago_ns = RP_MAX(now_ns - RP_MIN(info->synced_ns, now_ns), 1ull);
}

static void nodes_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__NodesReply r = RINGPOST__V1__NODES_REPLY__INIT;
	struct node_item *items = calloc(RP_PEERS_MAX + 1, sizeof(*items));
	Ringpost__V1__NodeView *list[RP_PEERS_MAX + 1];
	uint8_t version = admin_node_state(admin).cluster_version;
	char version_text[8];

	RP_ASSERT(items != NULL);
	node_self(admin, &items[0]);
	list[r.n_nodes++] = &items[0].n;
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (!rp_repl_peer_get(rp_queue_proxy_repl(admin->queue_proxy), i, &info) ||
			info.self)
			continue;
		node_peer(admin, &items[r.n_nodes], &info);
		list[r.n_nodes] = &items[r.n_nodes].n;
		r.n_nodes++;
	}
	r.node = admin->config.self.node;
	r.nodes = list;
	snprintf(version_text, sizeof(version_text), RP_CLUSTER_VERSION_FORMAT, version);
	r.cluster_version = version_text;
	for (size_t i = 0; i < r.n_nodes; i++)
		r.upgrade_unfinished |= items[i].record.newest_version > version;
	admin_reply(a->call, &r.base);
	free(items);
}

static void on_nodes(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_defer(ctx, call, NULL, nodes_reply);
}

int admin_status_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Status", {.on_message = on_status, .on_cancel = admin_on_cancel}},
		{"Nodes", {.on_message = on_nodes, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
