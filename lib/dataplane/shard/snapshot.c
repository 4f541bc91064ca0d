/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Copies the counters and tables of all layers into a struct rp_datapath_snapshot. See snapshot.h.
 */

#include <string.h>

#include <dataplane/shard/datapath_priv.h>
#include <dataplane/shard/ranking.h>

/* Adds two structs that consist only of uint64_t counters. `size` is in bytes. */
static void add_counters(void *sum, const void *part, size_t size)
{
	uint64_t *s = sum;
	const uint64_t *p = part;

	for (size_t i = 0; i < size / sizeof(*s); i++)
		s[i] += p[i];
}

/** The context of the iterators below: the snapshot being filled and the current port. */
struct view_filler {
	struct rp_datapath *dp;
	struct rp_datapath_snapshot *s;
	uint32_t port;
};

static void add_connection(void *ctx, const struct rp_tcp_info *info)
{
	struct view_filler *f = ctx;
	struct rp_datapath_snapshot *s = f->s;

	s->connections[s->connection_count++] =
		(struct rp_datapath_connection_view){.port = f->port, .info = *info};
}

static void add_neighbour(void *ctx, const struct rp_neigh_info *info)
{
	struct view_filler *f = ctx;
	struct rp_datapath_snapshot *s = f->s;

	if (s->neighbour_count < s->neighbours_max)
		s->neighbours[s->neighbour_count++] =
			(struct rp_datapath_neighbour_view){.port = f->port, .info = *info};
	else
		s->neighbours_omitted++;
}

static void add_address(void *ctx, const struct rp_net_address_info *info)
{
	struct view_filler *f = ctx;
	struct rp_datapath_snapshot *s = f->s;

	if (s->addresses && s->address_count < RP_DATAPATH_ADDRESSES_MAX)
		s->addresses[s->address_count++] =
			(struct rp_datapath_address_view){.port = f->port, .info = *info};
}

/* Sums the counters of all TCP stacks, and lists their connections, neighbours and addresses. */
static void snapshot_tcp(struct rp_datapath *dp, struct rp_datapath_snapshot *s)
{
	memset(&s->tcp, 0, sizeof(s->tcp));
	memset(&s->net, 0, sizeof(s->net));
	memset(&s->tcp_usage, 0, sizeof(s->tcp_usage));
	for (uint32_t i = 0; i < dp->port_count; i++) {
		struct view_filler f = {.s = s, .port = i};
		const struct rp_net *net = rp_tcp_net(dp->tcp[i]);
		struct rp_tcp_usage u;

		add_counters(&s->tcp, rp_tcp_counters(dp->tcp[i]), sizeof(s->tcp));
		add_counters(&s->net, rp_net_counters(net), sizeof(s->net));
		rp_tcp_usage(dp->tcp[i], &u);
		s->tcp_usage.connections += u.connections;
		s->tcp_usage.half_open += u.half_open;
		s->tcp_usage.time_wait += u.time_wait;
		s->tcp_usage.segments += u.segments;
		s->tcp_usage.ranges += u.ranges;
		s->tcp_usage.timers += u.timers;
		if (s->connections_max > 0) {
			uint32_t places = s->connections_max - s->connection_count;
			uint32_t shown = rp_tcp_foreach(dp->tcp[i], places, add_connection, &f);

			if (shown == places && u.connections > shown)
				s->connections_omitted += u.connections - shown;
		}
		if (s->neighbours_max > 0)
			rp_net_neigh_foreach(net, add_neighbour, &f);
		rp_net_address_foreach(net, add_address, &f);
	}
}

/* Appends a link to the snapshot. Links beyond the capacity of RP_PEERS_MAX are omitted. */
static void add_line(void *ctx, const struct rp_link_line_info *info)
{
	struct view_filler *f = ctx;
	struct rp_datapath_line_view *v = &f->s->lines[f->s->line_count];

	if (f->s->line_count == RP_PEERS_MAX)
		return;
	f->s->line_count++;
	*v = (struct rp_datapath_line_view){.port = RP_DATAPATH_NO_PORT, .info = *info};
	for (uint32_t i = 0; i < f->dp->port_count; i++)
		if (info->transport == rp_tcp_transport(f->dp->tcp[i]))
			v->port = i;
}

/* Lists the peers, and the links to each peer that this shard owns. */
static void snapshot_links(struct rp_datapath *dp, struct rp_datapath_snapshot *s)
{
	struct view_filler f = {.dp = dp, .s = s};

	s->link_count = s->line_count = 0;
	for (uint32_t i = 0; s->links_known && i < dp->peer_count; i++) {
		const struct datapath_peer *p = &dp->peer_entries[i];
		struct rp_datapath_peer_view *v = &s->links_known[s->link_count];

		v->node = p->by_node.key;
		v->info = (struct rp_link_info){0};
		v->linked = dp->links && rp_links_info(dp->links, v->node, &v->info) == 0 &&
			    dp->shard == dp->link_shard;
		v->unary = p->unary;
		rp_deliver_info(dp->streams, v->node, &v->streams);
		if (dp->links && s->lines)
			rp_links_lines(dp->links, v->node, add_line, &f);
		s->link_count++;
	}
}

static void snapshot_nats_users(const struct rp_datapath *dp, struct rp_client_usage_list *list)
{
	list->count = 0;
	list->omitted = 0;
	if (dp->nats)
		dp->nats_ops->list_users(dp->nats, list);
}

void rp_datapath_snapshot(struct rp_datapath *dp, struct rp_datapath_snapshot *s, uint64_t now_ns)
{
	s->now_ns = now_ns;
	s->connection_count = s->neighbour_count = s->address_count = 0;
	s->connections_omitted = s->neighbours_omitted = 0;
	rp_queues_set_time(dp->queues, now_ns);
	s->datapath = dp->counters;
	rp_queues_totals(dp->queues, &s->queue);
	s->misfit = *rp_queues_misfit(dp->queues);
	if (s->queue_users)
		rp_queues_list_users(dp->queues, s->queue_users);
	s->streams = *rp_deliver_counters(dp->streams);
	rp_deliver_info(dp->streams, 0, &s->streams_info);
	if (dp->buffers)
		rp_buffer_pool_stats(dp->buffers, &s->buffers);
	s->has_links = dp->links && dp->link_shards >> dp->shard & 1;
	if (dp->links) {
		s->links = *rp_links_counters(dp->links);
		rp_links_count_paths(dp->links, s->link_paths);
		s->links_up = dp->shard == dp->link_shard ? rp_links_up_count(dp->links) : 0;
	}
	s->has_tcp = dp->port_count > 0;
	snapshot_tcp(dp, s);
	snapshot_links(dp, s);
	if (s->nats_users)
		snapshot_nats_users(dp, s->nats_users);
	if (s->view)
		datapath_view_fill(dp, s->view, now_ns);
	if (s->ranking)
		rp_ranking_step(s->ranking, dp->queues, dp->shard);
}
