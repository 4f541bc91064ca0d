/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Every shard's side of the protocol with the lead. A shard reports the events of its connections,
 * and dials, admits and closes links on the lead's command. Each shard also tracks which bundles
 * are up.
 *
 * An owner repeats the lead's UP message to the other shards before delivering the first frame. No
 * shard therefore receives a forwarded frame of an unknown bundle. As a result, UP can arrive
 * several times, and even after DOWN. Bundle numbers only increase, so a shard ignores an UP that
 * is not above the peer's `floor`.
 */

#include <errno.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/mbuf.h>

#include "link_priv.h"

void link_post(struct rp_links *l, unsigned to, const struct rp_link_msg *m, uint64_t now_ns)
{
	if (to == l->config.shard)
		rp_links_on_msg(l, to, m, now_ns);
	else
		l->ops.post(l->ctx, to, m);
}

void link_post_all(struct rp_links *l, const struct rp_link_msg *m, bool lead_too, uint64_t now_ns)
{
	for (unsigned s = 0; s < l->config.shards; s++)
		if (s != l->config.shard && (lead_too || s != l->config.lead))
			l->ops.post(l->ctx, s, m);
}

static void post_to_lead(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	link_post(l, l->config.lead, m, now_ns);
}

/* ---- reports to the lead ---- */

/* Reports a LOST or FAILED. The end of a monitor concerns only the state of its path. */
static void report_end(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, m->node);
	uint8_t refusal = m->type == LINK_MSG_FAILED ? m->why : RP_LINK_REFUSAL_NONE;

	if (!link_is_monitor(m->link)) {
		post_to_lead(l, m, now_ns);
	} else if (p) {
		if (p->lines[m->link])
			link_line_drop(p->lines[m->link]);
		link_path_on_monitor_end(p, m->link, (enum rp_link_refusal)refusal, now_ns);
	}
}

void link_owner_lost(struct link_conn *c, enum rp_link_down why, uint64_t now_ns)
{
	struct rp_links *l = c->links;
	struct rp_link_msg m = {.type = LINK_MSG_LOST,
		.node = c->line->peer->node,
		.link = c->line->link,
		.bundle = c->bundle,
		.why = (uint8_t)why};

	if (c->conn && why == RP_LINK_DOWN_CLOSED)
		link_conn_close(c, now_ns);
	else
		link_conn_abort(c, now_ns);
	report_end(l, &m, now_ns);
}

/* Finds the ports at both ends of a connection. An acceptor has not been told the path. */
static struct rp_link_damage ports_of(const struct link_conn *c)
{
	const struct rp_transport *transport = c->conn->transport;
	const struct link_peer *p = c->line->peer;
	struct rp_link_damage ports = {.port = -1, .peer_port = -1};
	struct rp_endpoint local, remote;
	size_t address_bytes;

	if (transport->single_shard)
		return ports;
	transport->ops->endpoints(c->conn, &local, &remote);
	address_bytes = remote.family == 4 ? 4 : sizeof(remote.addr);
	for (unsigned i = 0; i < p->path_count; i++) {
		const struct rp_link_path *route = &p->paths[i].route;

		if (route->transport == transport)
			ports.port = (int8_t)route->port;
		if (route->endpoint.family == remote.family &&
			memcmp(route->endpoint.addr, remote.addr, address_bytes) == 0)
			ports.peer_port = (int8_t)route->peer_port;
	}
	return ports;
}

void link_owner_damaged(struct link_conn *c, uint64_t now_ns)
{
	struct rp_link_msg m = {.type = LINK_MSG_DAMAGED,
		.node = c->line->peer->node,
		.boot = c->peer_boot,
		.damage = ports_of(c)};

	c->links->counters.checksum_errors++;
	post_to_lead(c->links, &m, now_ns);
	link_owner_lost(c, RP_LINK_DOWN_DAMAGED, now_ns);
}

void link_owner_failed(struct link_conn *c, enum rp_link_refusal why, uint64_t now_ns)
{
	struct rp_links *l = c->links;
	struct rp_link_msg m = {.type = LINK_MSG_FAILED,
		.node = c->line->peer->node,
		.link = c->line->link,
		.bundle = c->bundle,
		.why = (uint8_t)why};

	link_conn_abort(c, now_ns);
	report_end(l, &m, now_ns);
}

void link_owner_dial_failed(struct link_conn *c, uint64_t now_ns)
{
	c->links->counters.dials_failed++;
	link_owner_failed(c, RP_LINK_REFUSAL_NONE, now_ns);
}

void link_owner_proven(struct link_conn *c, uint64_t now_ns)
{
	struct rp_link_msg m = {.type = LINK_MSG_PROVEN,
		.node = c->line->peer->node,
		.link = c->line->link,
		.bundle = c->bundle,
		.boot = c->peer_boot};

	c->state = LINK_PROVEN;
	c->links->counters.handshakes_done++;
	if (!link_is_monitor(m.link)) {
		post_to_lead(c->links, &m, now_ns);
		return;
	}
	link_line_up(c->line, now_ns);
	/* The next poll processes the frames that have arrived behind the probe. */
	c->rx_starved = true;
	link_path_on_monitor_up(c->line->peer, m.link, c->peer_boot, now_ns);
}

void link_owner_check_path(struct link_conn *c, uint64_t now_ns)
{
	const struct rp_transport_ops *ops = c->conn->transport->ops;
	struct rp_link_msg m = {.type = LINK_MSG_BLACK_HOLE,
		.node = c->line->peer->node,
		.link = c->line->link,
		.bundle = c->bundle,
		.mtu = ops->black_hole_mtu ? (uint16_t)ops->black_hole_mtu(c->conn) : 0};

	if (m.mtu == c->black_hole_mtu)
		return;
	c->black_hole_mtu = m.mtu;
	if (!link_is_monitor(m.link))
		post_to_lead(c->links, &m, now_ns);
}

void link_owner_check_loss(struct link_conn *c, uint64_t now_ns)
{
	struct rp_link_msg m = {
		.type = LINK_MSG_LOSSY, .node = c->line->peer->node, .bundle = c->bundle};

	m.loss_percent = link_loss_review(c->line, now_ns);
	m.flags = link_loss_is_severe(c->line) ? LINK_MSG_SEVERE : 0;
	if (m.loss_percent > 0 && !link_is_monitor(c->line->link))
		post_to_lead(c->links, &m, now_ns);
}

/* Identifies a connection in an ADMIT message: 20 bits of index and 12 bits of generation. */
static uint32_t token_of(const struct link_conn *c)
{
	return (uint32_t)(c - c->links->conns) | (c->generation & 0xfff) << 20;
}

void link_owner_request_admission(struct link_conn *c, uint64_t now_ns)
{
	struct rp_link_msg m = {.type = LINK_MSG_ADMIT,
		.node = c->hello.dialer,
		.link = c->hello.link,
		.per_peer = c->hello.k,
		.epoch = c->hello.epoch,
		.boot = c->hello.dialer_boot,
		.token = token_of(c)};

	c->state = LINK_DECIDE;
	post_to_lead(c->links, &m, now_ns);
}

/* ---- commands from the lead ---- */

static void fail_open(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct rp_link_msg failed = {.type = LINK_MSG_FAILED,
		.node = m->node,
		.link = m->link,
		.bundle = m->bundle,
		.why = RP_LINK_REFUSAL_NONE};

	l->counters.dials_failed++;
	report_end(l, &failed, now_ns);
}

/*
 * Returns the bit of the peer's shard that has the same rank among the peer's owners as this shard
 * has here. Returns 0 if the nodes have different numbers of owners. A device without RSS delivers
 * a packet to the queue number that the sender used, so the counterpart receives the packet without
 * a redirect.
 */
static uint32_t counterpart(const struct link_peer *p)
{
	const struct rp_links_config *c = &p->links->config;
	uint32_t left = p->far_owners;
	int before = __builtin_popcount(c->owner_shards & ((1u << c->shard) - 1));

	if (__builtin_popcount(c->owner_shards) != __builtin_popcount(left))
		return 0;
	while (before-- > 0)
		left &= left - 1;
	return left & -left;
}

/*
 * Sets the peer's shards that a dial should reach. The best is the counterpart if that shard is in
 * the link's range, then any owner in the range, and then any owner.
 */
static void aim(const struct link_peer *p, uint8_t link, struct rp_conn_options *options)
{
	uint32_t k = p->per_peer, in_range = 0;

	options->parallel = k > 1 && !link_is_monitor(link) ? link + 1 : 0;
	if (!p->far_place)
		return;
	for (uint32_t s = 0; s < p->far_shards; s++)
		if (link_in_range(s, p->far_shards, link, k))
			in_range |= 1u << s;
	in_range &= p->far_owners;
	options->far_place = p->far_place;
	if (in_range & counterpart(p))
		in_range = counterpart(p);
	options->far_shards = in_range ? in_range : p->far_owners;
}

static void on_open_request(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, m->node);
	const struct rp_link_path *path =
		p && m->path < p->path_count ? &p->paths[m->path].route : NULL;
	struct link_line *line = path ? link_line_get(p, m->link) : NULL;
	struct rp_conn_options options = link_conn_options(l);
	struct link_conn *c = line && !l->stopping ? link_conn_new(l) : NULL;
	uint64_t wait_ns = RP_MAX(LINK_DIAL_NS, l->config.heartbeat_ns);

	l->counters.dials++;
	if (!c) {
		fail_open(l, m, now_ns);
		return;
	}
	if (options.ecn == RP_ECN_INSIST && (m->flags & LINK_MSG_ECN_ASK)) {
		options.ecn = RP_ECN_ASK;
		wait_ns += LINK_DIAL_NS_ECN;
	}
	if (!link_is_monitor(m->link))
		p->per_peer = m->per_peer;
	aim(p, m->link, &options);
	link_line_attach(line, c, m->bundle, now_ns);
	c->state = LINK_DIALING;
	c->hello.epoch = m->epoch;
	c->hello.k = m->per_peer;
	c->deadline_ns = now_ns + RP_MIN(wait_ns, l->config.handshake_grace_ns);
	c->aimed = options.far_place && !path->transport->single_shard;
	c->conn = path->transport->ops->dial(
		path->transport, &path->endpoint, &options, &link_events, c, now_ns);
	if (!c->conn) {
		link_conn_abort(c, now_ns);
		fail_open(l, m, now_ns);
		return;
	}
	link_arm_timer(l, c->deadline_ns);
}

/*
 * Returns the connection that waits for admission under a token, or NULL if that connection has
 * ended.
 */
static struct link_conn *conn_of(struct rp_links *l, uint32_t token)
{
	uint32_t index = token & 0xfffff;

	if (index >= l->conn_count || token_of(&l->conns[index]) != token ||
		l->conns[index].state != LINK_DECIDE)
		return NULL;
	return &l->conns[index];
}

/* Forwards the lead's verdict to the dialer, and attaches an admitted connection to its line. */
static void on_verdict(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_conn *c = conn_of(l, m->token);
	struct link_peer *p = m->why == RP_LINK_REFUSAL_NONE ? link_peer_get(l, m->node) : NULL;
	struct link_line *line = p ? link_line_get(p, m->link) : NULL;
	struct rp_link_msg failed = {.type = LINK_MSG_FAILED,
		.node = m->node,
		.link = m->link,
		.bundle = m->bundle,
		.why = RP_LINK_REFUSAL_NONE};

	if (c)
		link_conn_enter(c);
	if (c && !link_handshake_verdict(c, (enum rp_link_refusal)m->why, now_ns)) {
		link_conn_leave(c);
		c = NULL;
	}
	if (m->why != RP_LINK_REFUSAL_NONE) {
		if (c)
			link_conn_leave(c);
		return;
	}
	/* The admitted link is unusable, so the lead must abandon the bundle. */
	if (!c || !line) {
		if (c) {
			link_handshake_fail(c, RP_LINK_REFUSAL_GONE, now_ns);
			link_conn_leave(c);
		}
		report_end(l, &failed, now_ns);
		return;
	}
	rp_list_unlink(&c->entry);
	l->handshake_count--;
	if (!link_is_monitor(m->link))
		p->per_peer = m->per_peer;
	link_line_attach(line, c, m->bundle, now_ns);
	link_line_probe(c, c->hello.dialer_boot, now_ns);
	link_conn_leave(c);
}

/* Marks a bundle as down on this shard. With `moving`, the lead expects another bundle at once. */
static void peer_down(struct link_peer *p, enum rp_link_down why, bool moving, uint64_t now_ns)
{
	struct rp_links *l = p->links;

	p->up = p->sending = false;
	p->moving = moving;
	l->up_count--;
	if (!moving)
		l->ops.on_down(l->ctx, p->node, why, now_ns);
	else if (l->ops.on_moving)
		l->ops.on_moving(l->ctx, p->node, now_ns);
}

/* Marks a bundle as up, starts this shard's links, and delivers the frames that arrived early. */
static void on_up(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_get(l, m->node);
	bool owns = false;

	if (!p || (int32_t)(m->bundle - p->floor) <= 0)
		return;
	if (p->up)
		peer_down(p, RP_LINK_DOWN_SUPERSEDED, m->flags & LINK_MSG_MOVING, now_ns);
	p->floor = p->bundle = m->bundle;
	p->up = p->sending = true;
	p->moving = false;
	p->per_peer = m->per_peer;
	p->boot = m->boot;
	p->up_since_ns = now_ns;
	memcpy(p->owners, m->owners, sizeof(p->owners));
	l->up_count++;
	for (unsigned j = 0; j < LINK_MONITOR_FIRST; j++) {
		struct link_line *line = p->lines[j];

		if (!line || !line->conn || line->conn->bundle != m->bundle ||
			line->conn->state != LINK_PROVEN)
			continue;
		link_line_up(line, now_ns);
		owns = true;
	}
	if (owns && !link_is_lead(l))
		link_post_all(l, m, false, now_ns);
	l->ops.on_up(l->ctx, p->node, p->bundle, p->boot, now_ns);
	for (unsigned j = 0; j < LINK_MONITOR_FIRST && p->up && p->bundle == m->bundle; j++) {
		struct link_conn *c = p->lines[j] ? p->lines[j]->conn : NULL;

		if (!c || c->state != LINK_UP || (!c->rx && !c->cipher))
			continue;
		link_conn_enter(c);
		link_line_receive(c, now_ns);
		link_conn_leave(c);
	}
}

static void on_down(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_get(l, m->node);
	enum rp_link_down why = (enum rp_link_down)m->why;

	if (!p)
		return;
	if ((int32_t)(m->bundle - p->floor) > 0)
		p->floor = m->bundle;
	for (unsigned j = 0; j < LINK_MONITOR_FIRST; j++) {
		struct link_line *line = p->lines[j];

		if (!line || !line->conn || line->conn->bundle != m->bundle)
			continue;
		/* Send the queued frames before a graceful stop. */
		if (why == RP_LINK_DOWN_STOPPED && line->conn->state == LINK_UP)
			link_line_flush(line, now_ns);
		if (!line->conn)
			continue;
		if (link_down_is_orderly(why) && line->conn->conn &&
			link_conn_established(line->conn))
			link_conn_close(line->conn, now_ns);
		else
			link_conn_abort(line->conn, now_ns);
	}
	for (unsigned j = 0; j < LINK_MONITOR_FIRST; j++)
		if (p->lines[j] && !p->lines[j]->conn)
			link_line_drop(p->lines[j]);
	/* Do this last, because on_down() may remove the peer. */
	if (p->up && p->bundle == m->bundle)
		peer_down(p, why, m->flags & LINK_MSG_MOVING, now_ns);
}

static void on_drain(struct rp_links *l, const struct rp_link_msg *m)
{
	struct link_peer *p = link_peer_of(l, m->node);

	if (p && p->bundle == m->bundle)
		p->sending = false;
}

static void on_stranded(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, m->node);

	if (!p || !p->moving)
		return;
	p->moving = false;
	l->ops.on_down(l->ctx, p->node, (enum rp_link_down)m->why, now_ns);
}

void link_owner_on_msg(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	switch ((enum link_msg)m->type) {
	case LINK_MSG_OPEN:
		on_open_request(l, m, now_ns);
		return;
	case LINK_MSG_VERDICT:
		on_verdict(l, m, now_ns);
		return;
	case LINK_MSG_UP:
		on_up(l, m, now_ns);
		return;
	case LINK_MSG_DOWN:
		on_down(l, m, now_ns);
		return;
	case LINK_MSG_DRAIN:
		on_drain(l, m);
		return;
	case LINK_MSG_STRANDED:
		on_stranded(l, m, now_ns);
		return;
	case LINK_MSG_PROVEN:
	case LINK_MSG_FAILED:
	case LINK_MSG_ADMIT:
	case LINK_MSG_LOST:
	case LINK_MSG_BLACK_HOLE:
	case LINK_MSG_DAMAGED:
	case LINK_MSG_PATHS:
	case LINK_MSG_LOSSY:
		break;
	}
	RP_ASSERT(!"only the lead handles this message type");
}

void rp_links_on_msg(
	struct rp_links *l, unsigned from, const struct rp_link_msg *m, uint64_t now_ns)
{
	switch ((enum link_msg)m->type) {
	case LINK_MSG_PROVEN:
	case LINK_MSG_FAILED:
	case LINK_MSG_ADMIT:
	case LINK_MSG_LOST:
	case LINK_MSG_BLACK_HOLE:
	case LINK_MSG_DAMAGED:
	case LINK_MSG_PATHS:
	case LINK_MSG_LOSSY:
		link_lead_on_msg(l, from, m, now_ns);
		return;
	case LINK_MSG_OPEN:
	case LINK_MSG_VERDICT:
	case LINK_MSG_UP:
	case LINK_MSG_DOWN:
	case LINK_MSG_DRAIN:
	case LINK_MSG_STRANDED:
		link_owner_on_msg(l, m, now_ns);
		return;
	}
	RP_ASSERT(!"unknown link message type");
}

void rp_links_violation(struct rp_links *l, uint64_t node, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, node);
	struct rp_link_msg m = {.type = LINK_MSG_LOST, .node = node, .why = RP_LINK_DOWN_VIOLATION};

	if (!p || !p->up)
		return;
	m.bundle = p->bundle;
	/* Stop delivering this bundle's frames now, without waiting for the lead. */
	for (unsigned j = 0; j < LINK_MONITOR_FIRST && !link_is_lead(l); j++)
		if (p->lines[j] && p->lines[j]->conn && p->lines[j]->conn->bundle == m.bundle)
			link_conn_abort(p->lines[j]->conn, now_ns);
	post_to_lead(l, &m, now_ns);
}
