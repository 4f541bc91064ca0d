/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Read-only views of the link state, and the texts of stages and failures. The Admin service,
 * `ringpostctl links`, the metrics and the log use them.
 */

#include <errno.h>

#include "link_priv.h"

/* Returns the peer's address on one of its ports, or family 0 if no path leads there. */
static struct rp_endpoint address_on(const struct link_peer *p, uint8_t peer_port)
{
	for (unsigned i = 0; i < p->path_count; i++)
		if (p->paths[i].route.peer_port == peer_port)
			return p->paths[i].route.endpoint;
	return (struct rp_endpoint){0};
}

/* Returns the state of a peer's paths if only the bundle, and no monitor, gives information. */
static uint8_t unmonitored_state(const struct link_peer *p)
{
	if (!p->up)
		return RP_LINK_PATH_DOWN;
	if (p->path_count > 1)
		return RP_LINK_PATH_TESTING;
	if (p->lead.loss_percent > 0)
		return RP_LINK_PATH_LOSSY;
	return p->lead.black_holes ? RP_LINK_PATH_BLACK_HOLE : RP_LINK_PATH_UP;
}

/* Describes the paths to a peer on the lead, and returns their number. */
static uint8_t paths_info(const struct link_peer *p, struct rp_link_path_info *out)
{
	const struct link_lead *lead = &p->lead;
	bool monitored = link_paths_monitored(p);
	struct rp_link_path_report own[RP_LINK_PATHS_MAX];

	if (!link_is_lead(p->links) || !p->added)
		return 0;
	for (unsigned i = 0; i < lead->report_count; i++)
		out[i] = (struct rp_link_path_info){
			.peer = address_on(p, lead->report[i].dialer_port),
			.port = lead->report[i].acceptor_port,
			.peer_port = lead->report[i].dialer_port,
			.state = lead->report[i].state,
			.loss_percent = lead->report[i].loss_percent,
			.active = p->up && i == lead->report_path};
	if (lead->report_count > 0)
		return lead->report_count;
	link_paths_report(p, own);
	for (unsigned i = 0; i < p->path_count; i++) {
		const struct rp_link_path *route = &p->paths[i].route;

		out[i] = (struct rp_link_path_info){.peer = route->endpoint,
			.port = route->port,
			.peer_port = route->peer_port,
			.state = monitored ? own[i].state : unmonitored_state(p),
			.loss_percent = monitored ? own[i].loss_percent : lead->loss_percent,
			.active = p->up && (monitored ? i == lead->path : p->path_count == 1),
			.kernel = route->transport->single_shard};
	}
	return p->path_count;
}

void rp_links_count_paths(const struct rp_links *l, uint32_t counts[RP_LINK_PATH_STATE_COUNT])
{
	memset(counts, 0, RP_LINK_PATH_STATE_COUNT * sizeof(counts[0]));
	for (uint32_t i = 0; i < l->peer_count; i++) {
		struct rp_link_path_info paths[RP_LINK_PATHS_MAX];

		for (unsigned n = paths_info(l->peers[i], paths); n-- > 0;)
			counts[paths[n].state]++;
	}
}

int rp_links_info(const struct rp_links *l, uint64_t node, struct rp_link_info *info)
{
	const struct link_peer *p = link_peer_of(l, node);

	if (!p || !(p->added || p->up))
		return -ENOENT;
	*info = (struct rp_link_info){
		.node = node,
		.up = p->up,
		.dialing = p->lead.state == LINK_LEAD_FORMING,
		.bundle = p->up ? p->bundle : 0,
		.boot = p->boot,
		.up_since_ns = p->up ? p->up_since_ns : 0,
		.last_refusal = p->lead.last_refusal,
		.downs = p->lead.downs,
		.last_down = p->lead.last_down,
		.down_ns = p->lead.down_ns,
		.flaps = p->lead.flaps >= LINK_FLAPS_MIN ? p->lead.flaps : 0,
		.flap_ns = p->lead.flap_ns,
		.held_until_ns = p->lead.held_until_ns,
		.loss_percent = p->lead.loss_percent,
		.damages = p->lead.damages,
		.last_damage = p->lead.last_damage,
		.black_hole_mtu = p->up && p->lead.black_holes != 0 ? p->lead.black_hole_mtu : 0,
		.per_peer = p->per_peer,
	};
	info->path_count = paths_info(p, info->paths);
	memcpy(info->owners, p->owners, sizeof(info->owners));
	for (unsigned j = 0; j < LINK_MONITOR_FIRST; j++) {
		const struct link_line *line = p->lines[j];

		if (!line || !line->conn || line->conn->state != LINK_UP)
			continue;
		info->queued_frames += line->waiting;
		info->rtt_ns = RP_MAX(info->rtt_ns, line->rtt_ns);
		info->answered_ns = RP_MAX(info->answered_ns, line->answered_ns);
	}
	return 0;
}

static enum rp_link_stage stage_of(const struct link_conn *c)
{
	switch (c->state) {
	case LINK_UP:
		return RP_LINK_STAGE_UP;
	case LINK_PROVEN:
		return RP_LINK_STAGE_PROVEN;
	case LINK_PROBING:
		return RP_LINK_STAGE_PROBING;
	case LINK_DIALING:
		return RP_LINK_STAGE_DIALING;
	case LINK_SECURING:
	case LINK_CHALLENGE:
	case LINK_VERDICT:
	/* The remaining states never occur on a line. */
	case LINK_PREAMBLE:
	case LINK_ACCEPTING:
	case LINK_HELLO:
	case LINK_FINISH:
	case LINK_REJECTED:
	case LINK_DECIDE:
	case LINK_CLOSING:
	case LINK_FREE:
		break;
	}
	return RP_LINK_STAGE_HANDSHAKE;
}

static void line_info(const struct link_line *line, struct rp_link_line_info *info)
{
	const struct rp_links *l = line->peer->links;
	const struct link_conn *c = line->conn;

	*info = (struct rp_link_line_info){
		.node = line->peer->node,
		.link = line->link,
		.stage = stage_of(c),
		.dialed = l->config.node < line->peer->node,
		.in_range = link_in_range(
			l->config.shard, l->config.shards, line->link, line->peer->per_peer),
		.aimed = c->aimed,
		.queued_frames = line->waiting,
		.rtt_ns = line->rtt_ns,
		.answered_ns = line->answered_ns,
		.frames_sent = line->frames_sent,
		.frames_received = line->frames_received,
		.bytes_sent = line->bytes_sent,
		.bytes_received = line->bytes_received,
	};
	if (!c->conn)
		return;
	info->transport = c->conn->transport;
	info->transport->ops->endpoints(c->conn, &info->local, &info->peer);
}

void rp_links_lines(const struct rp_links *l, uint64_t node,
	void (*fn)(void *ctx, const struct rp_link_line_info *info), void *ctx)
{
	const struct link_peer *p = link_peer_of(l, node);

	for (unsigned j = 0; p && j < LINK_MONITOR_FIRST; j++) {
		struct rp_link_line_info info;

		if (!p->lines[j] || !p->lines[j]->conn)
			continue;
		line_info(p->lines[j], &info);
		fn(ctx, &info);
	}
}

const char *rp_link_stage_text(enum rp_link_stage stage)
{
	static const char *const texts[] = {
#define X(name, text) [RP_LINK_STAGE_##name] = text,
		RP_LINK_STAGES(X)
#undef X
	};

	return (unsigned)stage < RP_LINK_STAGE_COUNT ? texts[stage] : "?";
}

const char *rp_link_down_text(enum rp_link_down why)
{
	static const char *const texts[] = {
#define X(name, text) [RP_LINK_DOWN_##name] = text,
		RP_LINK_DOWNS(X)
#undef X
	};

	return (unsigned)why < RP_LINK_DOWN_COUNT ? texts[why] : "?";
}

const char *rp_link_refusal_text(enum rp_link_refusal why)
{
	static const char *const texts[] = {
#define X(name, number, text) [number] = text,
		RP_LINK_REFUSALS(X)
#undef X
	};

	return (unsigned)why < RP_LINK_REFUSAL_COUNT ? texts[why] : "?";
}

const char *link_refusal_remedy(enum rp_link_refusal why)
{
	static const char *const texts[RP_LINK_REFUSAL_COUNT] = {
		[RP_LINK_REFUSAL_CLUSTER] = "; give both nodes the same cluster UUID",
		[RP_LINK_REFUSAL_K] = "; set the same value on both nodes",
		[RP_LINK_REFUSAL_MAC] = "; check links.secret_file on both nodes",
		[RP_LINK_REFUSAL_UNKNOWN_PEER] =
			"; if this persists, check the peers of the accepting node",
		[RP_LINK_REFUSAL_WRONG_NODE] =
			"; check the link address that the dialed node advertises",
		[RP_LINK_REFUSAL_NAME] = "; add the link address to the certificate",
		[RP_LINK_REFUSAL_LOSSY] = "; check the cables and switches between the nodes",
		[RP_LINK_REFUSAL_PROBE] =
			"; raise the MTU of the switches on the path, or lower links.mtu on both nodes",
	};

	return (unsigned)why < RP_LINK_REFUSAL_COUNT && texts[why] ? texts[why] : "";
}

enum rp_log_level link_refusal_level(enum rp_link_refusal why)
{
	/*
	 * At every join, one node learns of the other first. If the refusals last, the dialer's
	 * health check reports the missing link with this reason.
	 */
	return why == RP_LINK_REFUSAL_UNKNOWN_PEER ? RP_LOG_DEBUG : RP_LOG_WARNING;
}

const struct rp_link_counters *rp_links_counters(const struct rp_links *l)
{
	return &l->counters;
}

uint32_t rp_links_up_count(const struct rp_links *l)
{
	return l->up_count;
}

uint32_t rp_links_handshakes(const struct rp_links *l)
{
	return l->handshake_count;
}
