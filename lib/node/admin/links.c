/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.Links: reports the bundle of links to each peer, and each link of the bundle. A bundle's
 * links and streams are spread over the shards, so the response combines the snapshots of all
 * shards.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/assert.h>
#include <node/admin/admin_priv.h>

/* The response's entry for one path, with its string. */
struct path_item {
	Ringpost__V1__LinkPath p;
	char peer[RP_ENDPOINT_FILTER_TEXT_SIZE];
};

/* The response's entry for one bundle, with the strings and arrays that the entry points to. */
struct link_item {
	Ringpost__V1__LinkView l;
	char name[128], obstacle[128], reason[384];
	uint32_t shards[RP_SHARDS_MAX];
	Ringpost__V1__BundleLink *list[RP_SHARDS_MAX];
	struct path_item paths[RP_LINK_PATHS_MAX];
	Ringpost__V1__LinkPath *path_list[RP_LINK_PATHS_MAX];
};

/* The response's entry for one link of a bundle, with its strings. */
struct line_item {
	Ringpost__V1__BundleLink b;
	char local[RP_ENDPOINT_FILTER_TEXT_SIZE], peer[RP_ENDPOINT_FILTER_TEXT_SIZE];
};

/*
 * Adds up a bundle's figures over all shards, because every shard sends its queues' frames through
 * the bundle.
 */
static void link_sum(struct rp_admin *admin, struct link_item *x, uint64_t *answered_ns)
{
	for (uint32_t s = 0; s < admin->config.self.shards; s++) {
		for (uint32_t i = 0; i < admin->snapshots->shards[s].link_count; i++) {
			const struct rp_datapath_peer_view *v =
				&admin->snapshots->shards[s].links_known[i];

			if (v->node != x->l.node)
				continue;
			x->l.rtt_ns = RP_MAX(x->l.rtt_ns, v->info.rtt_ns);
			*answered_ns = RP_MAX(*answered_ns, v->info.answered_ns);
			x->l.queued_frames += v->info.queued_frames;
			x->l.streams += v->streams.open;
			x->l.fallback_streams += v->streams.fallback;
			x->l.queued_bytes += v->streams.queued_bytes;
		}
	}
}

static void line_streams(struct rp_admin *admin, uint64_t node, Ringpost__V1__BundleLink *b)
{
	for (uint32_t s = 0; s < admin->config.self.shards; s++) {
		for (uint32_t i = 0; i < admin->snapshots->shards[s].link_count; i++) {
			const struct rp_datapath_peer_view *v =
				&admin->snapshots->shards[s].links_known[i];

			if (v->node == node)
				b->streams += v->streams.on_link[b->link];
		}
	}
}

static void line_counts(
	Ringpost__V1__BundleLink *b, const struct rp_link_line_info *info, uint64_t now_ns)
{
	b->rtt_ns = info->rtt_ns;
	if (info->answered_ns != 0 && info->rtt_ns != 0)
		b->answered_ago_ns = now_ns - RP_MIN(info->answered_ns, now_ns);
	b->queued_frames = info->queued_frames;
	b->frames_sent = info->frames_sent;
	b->frames_received = info->frames_received;
	b->bytes_sent = info->bytes_sent;
	b->bytes_received = info->bytes_received;
}

static void line_fill(struct rp_admin *admin, struct line_item *x, uint32_t shard,
	const struct rp_datapath_line_view *v)
{
	const struct rp_link_line_info *info = &v->info;
	bool kernel = v->port == RP_DATAPATH_NO_PORT;

	ringpost__v1__bundle_link__init(&x->b);
	x->b.link = info->link;
	x->b.shard = shard;
	x->b.state = (char *)rp_link_stage_text(info->stage);
	x->b.transport = (char *)(info->transport ? info->transport->name : "");
	x->b.port = kernel ? 0 : v->port;
	x->b.placement = (char *)(kernel ? "kernel" : admin->config.port_placement[v->port]);
	if (info->local.family != 0)
		rp_endpoint_format(&info->local, x->local, sizeof(x->local));
	if (info->peer.family != 0)
		rp_endpoint_format(&info->peer, x->peer, sizeof(x->peer));
	x->b.local = x->local;
	x->b.peer = x->peer;
	x->b.dialed = info->dialed;
	x->b.in_range = info->in_range;
	x->b.aimed = info->aimed;
	line_counts(&x->b, info, admin->snapshots->shards[shard].now_ns);
	line_streams(admin, info->node, &x->b);
}

/*
 * Lists the links of one bundle in index order, from whichever shard owns each. Returns their
 * number. `lines` must have space for all of them.
 */
static size_t lines_fill(struct rp_admin *admin, struct link_item *x, struct line_item *lines)
{
	size_t n = 0;

	for (uint32_t link = 0; link < RP_SHARDS_MAX; link++) {
		for (uint32_t s = 0; s < admin->config.self.shards; s++) {
			const struct rp_datapath_snapshot *snap = &admin->snapshots->shards[s];

			for (uint32_t i = 0; i < snap->line_count && n < RP_SHARDS_MAX; i++) {
				const struct rp_link_line_info *info = &snap->lines[i].info;

				if (info->node != x->l.node || info->link != link)
					continue;
				line_fill(admin, &lines[n], s, &snap->lines[i]);
				x->list[n] = &lines[n].b;
				n++;
			}
		}
	}
	x->l.bundle_links = x->list;
	x->l.n_bundle_links = n;
	return n;
}

static void paths_fill(struct link_item *x, const struct rp_link_info *info)
{
	for (unsigned i = 0; i < info->path_count; i++) {
		const struct rp_link_path_info *path = &info->paths[i];
		struct path_item *item = &x->paths[i];

		ringpost__v1__link_path__init(&item->p);
		item->p.transport = (char *)(path->kernel ? "ktcp" : "tcp");
		item->p.port = path->port;
		item->p.peer_port = path->peer_port;
		if (path->peer.family != 0)
			rp_endpoint_format(&path->peer, item->peer, sizeof(item->peer));
		item->p.peer = item->peer;
		item->p.state = (char *)rp_link_path_state_text(path->state);
		item->p.loss_percent = path->loss_percent;
		item->p.active = path->active;
		x->path_list[i] = &item->p;
	}
	x->l.paths = x->path_list;
	x->l.n_paths = info->path_count;
}

static void link_fill(struct rp_admin *admin, struct link_item *x, uint32_t shard,
	const struct rp_datapath_peer_view *v)
{
	uint64_t now_ns = admin->snapshots->shards[shard].now_ns, answered_ns = 0;

	ringpost__v1__link_view__init(&x->l);
	admin_node_name(admin, v->node, x->name, sizeof(x->name));
	x->l.node = v->node;
	x->l.name = x->name;
	x->l.shard = shard;
	x->l.state = (char *)(v->info.up ? "up" : v->info.dialing ? "dialing" : "down");
	x->l.grpc_up = v->unary;
	x->l.bundle = v->info.bundle;
	x->l.incarnation = v->info.boot;
	if (v->info.up)
		x->l.up_ns = now_ns - RP_MIN(v->info.up_since_ns, now_ns);
	if (v->info.last_refusal != RP_LINK_REFUSAL_NONE)
		x->l.last_refusal = (char *)rp_link_refusal_text(v->info.last_refusal);
	x->l.downs = v->info.downs;
	if (v->info.downs > 0) {
		x->l.last_down = (char *)rp_link_down_text(v->info.last_down);
		x->l.down_ago_ns = now_ns - RP_MIN(v->info.down_ns, now_ns);
	}
	x->l.placement = (char *)admin->config.placement;
	admin->ops->link_mismatch(admin->ctx, v->node, x->obstacle, sizeof(x->obstacle));
	if (v->info.held_until_ns > now_ns)
		snprintf(x->obstacle, sizeof(x->obstacle),
			"flapping or lossy; held down for at least %u s",
			(unsigned)((v->info.held_until_ns - now_ns) / RP_NS_PER_S + 1));
	x->l.obstacle = x->obstacle;
	admin->ops->link_reason(admin->ctx, &v->info, x->reason, sizeof(x->reason));
	x->l.reason = x->reason;
	link_sum(admin, x, &answered_ns);
	if (answered_ns != 0)
		x->l.answered_ago_ns = now_ns - RP_MIN(answered_ns, now_ns);
	for (uint32_t j = 0; v->info.up && j < v->info.per_peer; j++)
		x->shards[x->l.n_shards++] = v->info.owners[j];
	x->l.shards = x->shards;
	paths_fill(x, &v->info);
}

static void links_reply(struct rp_admin *admin, struct admin_request *a)
{
	Ringpost__V1__LinksReply r = RINGPOST__V1__LINKS_REPLY__INIT;
	size_t most = 0, most_lines = 0, used = 0;
	struct link_item *items;
	struct line_item *lines;

	for (uint32_t s = 0; s < admin->config.self.shards; s++) {
		most += admin->snapshots->shards[s].link_count;
		most_lines += admin->snapshots->shards[s].line_count;
	}
	items = calloc(most + 1, sizeof(*items));
	lines = calloc(most_lines + 1, sizeof(*lines));
	r.links = calloc(most + 1, sizeof(*r.links));
	RP_ASSERT(items && lines && r.links);
	for (uint32_t s = 0; s < admin->config.self.shards; s++) {
		for (uint32_t i = 0; i < admin->snapshots->shards[s].link_count; i++) {
			struct link_item *x = &items[r.n_links];

			if (!admin->snapshots->shards[s].links_known[i].linked)
				continue;
			link_fill(admin, x, s, &admin->snapshots->shards[s].links_known[i]);
			used += lines_fill(admin, x, lines + used);
			r.links[r.n_links++] = &x->l;
		}
	}
	r.node = admin->config.self.node;
	admin_reply(a->call, &r.base);
	free(r.links);
	free(lines);
	free(items);
}

static void on_links(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	admin_defer(ctx, call, NULL, links_reply);
}

int admin_links_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"Links", {.on_message = on_links, .on_cancel = admin_on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}
