/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The lead's state machine for the bundle to each peer: IDLE, FORMING, UP and back to IDLE.
 *
 * On the dialing node, a timer starts a bundle, and the lead asks an owner to dial each link. On
 * the accepting node, the first admitted link of a new epoch starts the bundle. The bundle is up
 * when all links are proven. Any failure returns the bundle to IDLE, and the dialer retries with
 * exponential backoff.
 *
 * Every failure of a bundle interrupts its streams. The dialer therefore holds a flapping bundle
 * down, for as long as the messages have another path. Either node does the same with a bundle that
 * loses many packets. On DPDK ports, a hold-down counts only while a monitor finds a path clean.
 *
 * A bundle moves to another path by ending and being dialed again. While a monitor hears the peer,
 * the shards wait for the next bundle and do not use the fallback. If the old path still works,
 * both nodes first drain the bundle, so that no frame is lost.
 *
 * The lead touches no connection of a bundle in this role. All input arrives as messages from the
 * owners, which can include the lead's own shard.
 */

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>

#include "link_priv.h"

#define ECN_SUSPECT_NS (10 * RP_NS_PER_S)
/* A report of loss is forgotten if this many heartbeats bring no other. */
#define LOSS_REPORT_HEARTBEATS 10

static bool has_fallback(const struct link_peer *p)
{
	const struct rp_links *l = p->links;

	return l->ops.has_fallback && l->ops.has_fallback(l->ctx, p->node);
}

/* Returns true if the fallback can replace a faulty bundle. The two may share a bad cable. */
static bool has_better_fallback(const struct link_peer *p)
{
	const struct rp_links *l = p->links;

	if (link_paths_measured(p) && l->ops.is_fallback_lossy &&
		l->ops.is_fallback_lossy(l->ctx, p->node))
		return false;
	return has_fallback(p);
}

void link_lead_schedule(struct link_peer *p, uint64_t now_ns)
{
	struct rp_links *l = p->links;

	p->lead.redial_at_ns = RP_NEVER;
	if (!link_lead_dials(p))
		return;
	p->lead.redial_at_ns = now_ns + p->lead.redial_wait_ns;
	p->lead.redial_wait_ns = RP_MIN(2 * p->lead.redial_wait_ns, l->config.redial_ns_max);
	link_arm_timer(l, p->lead.redial_at_ns);
}

/* Starts a bundle under a new number. All links must be proven within handshake_grace_ns. */
static void begin(
	struct link_peer *p, uint8_t per_peer, uint64_t epoch, uint64_t boot, uint64_t now_ns)
{
	struct rp_links *l = p->links;
	struct link_lead *lead = &p->lead;

	RP_ASSERT(lead->state == LINK_LEAD_IDLE);
	if (++l->bundle_last == 0)
		l->bundle_last = 1;
	lead->state = LINK_LEAD_FORMING;
	lead->bundle = l->bundle_last;
	lead->admitted = lead->proven = lead->black_holes = 0;
	lead->per_peer = per_peer;
	lead->epoch = epoch;
	lead->boot = boot;
	lead->deadline_ns = now_ns + l->config.handshake_grace_ns;
	link_arm_timer(l, lead->deadline_ns);
}

/*
 * Returns true for every 16th dial to a peer that has been unreachable for a long time. The peer is
 * probably down, but a middlebox may be dropping SYNs that request ECN.
 */
static bool should_try_without_ecn(const struct link_lead *lead, uint64_t now_ns)
{
	return lead->dial_since_ns != 0 && now_ns - lead->dial_since_ns > ECN_SUSPECT_NS &&
	       lead->dials % 16 == 15;
}

/* Selects the path of the next bundle, and reports a change. */
static void choose_path(struct link_peer *p)
{
	struct link_lead *lead = &p->lead;
	uint8_t best = link_paths_choose(p);
	enum rp_link_path_state left = p->paths[lead->path].state;
	bool failback = left == RP_LINK_PATH_UP || left == RP_LINK_PATH_RECOVERING;

	if (best == lead->path)
		return;
	p->links->counters.failbacks += failback;
	p->links->counters.failovers += !failback;
	RP_LOG(RP_LOG_LINK, failback ? RP_LOG_INFO : RP_LOG_WARNING,
		"moving the links to node %s from ports[%u], whose path is %s, to the path from ports[%u] to the peer's ports[%u]",
		RP_NODE_TEXT(p->node), p->paths[lead->path].route.port,
		rp_link_path_state_text(left), p->paths[best].route.port,
		p->paths[best].route.peer_port);
	lead->path = best;
}

static void dial(struct link_peer *p, uint64_t now_ns)
{
	struct rp_links *l = p->links;
	struct link_lead *lead = &p->lead;
	struct rp_link_msg m = {.type = LINK_MSG_OPEN, .node = p->node};
	uint32_t usable = l->config.owner_shards;

	choose_path(p);
	if (p->paths[lead->path].route.transport->single_shard)
		usable = 1u << l->config.lead;
	lead->redial_at_ns = RP_NEVER;
	begin(p, p->dial_links, lead->epoch + 1, 0, now_ns);
	m.path = lead->path;
	m.per_peer = lead->per_peer;
	m.bundle = lead->bundle;
	m.epoch = lead->epoch;
	m.flags = should_try_without_ecn(lead, now_ns) ? LINK_MSG_ECN_ASK : 0;
	lead->dials++;
	if (lead->dial_since_ns == 0)
		lead->dial_since_ns = now_ns;
	else
		l->counters.redials++;
	/* A dial on this shard can fail synchronously and end the bundle; stop in that case. */
	for (uint8_t j = 0;
		j < m.per_peer && lead->bundle == m.bundle && lead->state == LINK_LEAD_FORMING;
		j++) {
		int owner = rp_link_place(link_peer_rank(p), j, m.per_peer, l->config.shards,
			usable, l->config.skip_shard_zero);

		RP_ASSERT(owner >= 0);
		lead->owners[j] = (uint8_t)owner;
		lead->admitted |= 1u << j;
		m.link = j;
		link_post(l, (unsigned)owner, &m, now_ns);
	}
}

/* Counts the failure of a bundle, and starts a hold-down if the bundle is flapping or lossy. */
static void count_flap(struct link_peer *p, bool is_lossy, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;
	uint64_t hold_ns = 0;

	lead->flaps = now_ns < lead->flaps_until_ns ? lead->flaps + 1 : 1;
	if (is_lossy || lead->flaps >= LINK_FLAPS_MIN) {
		uint32_t doublings = is_lossy ? lead->flaps : lead->flaps - LINK_FLAPS_MIN;

		hold_ns = RP_MIN(LINK_HOLD_NS_MIN << RP_MIN(doublings, 8u), LINK_HOLD_NS_MAX);
	}
	lead->flap_ns = now_ns;
	lead->flaps_until_ns = now_ns + hold_ns + LINK_FLAP_WINDOW_NS;
	/* The dialer sees the failures too, but not the packets that the acceptor loses. */
	if (hold_ns == 0 || !(is_lossy || link_lead_dials(p)) || !has_better_fallback(p))
		return;
	lead->hold_ns = hold_ns;
	lead->held_until_ns = now_ns + hold_ns;
	link_arm_timer(p->links, now_ns);
	p->links->counters.hold_downs++;
	if (is_lossy)
		RP_LOG(RP_LOG_LINK, RP_LOG_WARNING,
			"the link to node %s loses too many packets; holding it down until it is clean, while messages use the gRPC fallback",
			RP_NODE_TEXT(p->node));
	else
		RP_LOG(RP_LOG_LINK, RP_LOG_WARNING,
			"the link to node %s is flapping, with %u failures in a row; holding it down for at least %u s, while messages use the gRPC fallback",
			RP_NODE_TEXT(p->node), lead->flaps, (unsigned)(hold_ns / RP_NS_PER_S));
}

/*
 * Restarts a hold-down while no path is clean, and ends one that has expired or lost its fallback.
 */
static void review_hold(struct link_peer *p, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (link_paths_monitored(p) && !link_paths_have_clean(p, now_ns)) {
		lead->held_until_ns = now_ns + lead->hold_ns;
		lead->flaps_until_ns = lead->held_until_ns + LINK_FLAP_WINDOW_NS;
	}
	if (lead->held_until_ns > now_ns && has_better_fallback(p))
		return;
	lead->held_until_ns = 0;
	/* The next poll closes the monitor of a single path. */
	link_arm_timer(p->links, now_ns);
}

/*
 * Ends the records of old failures and of old losses. A loss stays on record until the next bundle,
 * because the acceptor cannot see for how long the dialer prolongs a hold-down.
 */
static void expire_flaps(struct link_peer *p, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (lead->loss_until_ns > now_ns)
		link_arm_timer(p->links, lead->loss_until_ns);
	else if (lead->state == LINK_LEAD_UP)
		lead->loss_percent = 0;
	if (lead->flaps_until_ns > now_ns)
		link_arm_timer(p->links, lead->flaps_until_ns);
	else
		lead->flaps = lead->flaps_until_ns = 0;
}

/* Sends a message to all shards. This shard comes last, because a callback may remove the peer. */
static void broadcast(struct rp_links *l, const struct rp_link_msg *m, uint64_t now_ns)
{
	link_post_all(l, m, true, now_ns);
	link_owner_on_msg(l, m, now_ns);
}

/* Declares a bundle up and notifies all shards. */
static void up(struct link_peer *p, uint64_t now_ns)
{
	struct rp_links *l = p->links;
	struct link_lead *lead = &p->lead;
	struct rp_link_msg m = {
		.type = LINK_MSG_UP, .node = p->node, .bundle = lead->bundle, .boot = lead->boot};

	m.per_peer = lead->per_peer;
	m.flags = lead->moving_until_ns != 0 ? LINK_MSG_MOVING : 0;
	lead->moving_until_ns = 0;
	lead->state = LINK_LEAD_UP;
	lead->deadline_ns = RP_NEVER;
	lead->redial_at_ns = RP_NEVER;
	lead->redial_wait_ns = l->config.redial_ns_min;
	lead->last_refusal = RP_LINK_REFUSAL_NONE;
	lead->dials = 0;
	/* A restart of the peer explains the earlier failures. */
	if (lead->boot != p->boot)
		lead->flaps = lead->flaps_until_ns = 0;
	/* The peer may have restarted with other offloads. */
	if (lead->boot != lead->damage_boot)
		lead->damages = 0;
	if (lead->dial_since_ns != 0)
		l->counters.time_to_up_ns += now_ns - lead->dial_since_ns;
	lead->dial_since_ns = 0;
	l->counters.ups++;
	memcpy(m.owners, lead->owners, sizeof(m.owners));
	RP_LOG(RP_LOG_LINK, RP_LOG_INFO, "up: node %s, bundle %u, %u link%s", RP_NODE_TEXT(p->node),
		lead->bundle, lead->per_peer, lead->per_peer == 1 ? "" : "s");
	link_paths_announce(p, now_ns);
	broadcast(l, &m, now_ns);
}

/* Ends the wait for a bundle on another path, if the wait has become pointless or too long. */
static void expire_move(struct link_peer *p, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (lead->moving_until_ns == 0)
		return;
	if (now_ns < lead->moving_until_ns && link_paths_alive(p, now_ns)) {
		link_arm_timer(
			p->links, RP_MIN(lead->moving_until_ns, now_ns + LINK_HOLD_CHECK_NS));
		return;
	}
	lead->moving_until_ns = 0;
	broadcast(p->links,
		&(struct rp_link_msg){.type = LINK_MSG_STRANDED,
			.node = p->node,
			.why = (uint8_t)lead->last_down},
		now_ns);
}

/* Records the end of a bundle that was up. Returns true if the shards should wait for the next. */
static bool count_down(struct link_peer *p, enum rp_link_down why, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;
	bool planned = why == RP_LINK_DOWN_STOPPED || why == RP_LINK_DOWN_MOVED;

	if (!p->is_edge)
		p->links->counters.downs[why]++;
	lead->downs++;
	lead->last_down = why;
	lead->down_ns = now_ns;
	RP_LOG(RP_LOG_LINK, planned || p->is_edge ? RP_LOG_INFO : RP_LOG_WARNING,
		"down: node %s: %s", RP_NODE_TEXT(p->node), rp_link_down_text(why));
	if (link_down_is_orderly(why))
		return false;
	if (why == RP_LINK_DOWN_LOSSY) {
		count_flap(p, /* is_lossy= */ true, now_ns);
		return false;
	}
	if (!planned && !link_paths_blame(p, now_ns)) {
		count_flap(p, /* is_lossy= */ false, now_ns);
		/* The waits for several bundles in a row would outlast the commands' timeout. */
		if (lead->flaps > 1 && has_fallback(p))
			return false;
	}
	return why != RP_LINK_DOWN_REVOKED && lead->held_until_ns == 0 &&
	       link_paths_alive(p, now_ns);
}

void link_lead_down(struct link_peer *p, enum rp_link_down why, uint64_t now_ns)
{
	struct rp_links *l = p->links;
	struct link_lead *lead = &p->lead;
	struct rp_link_msg m = {.type = LINK_MSG_DOWN, .node = p->node, .bundle = lead->bundle};

	if (lead->state == LINK_LEAD_IDLE) {
		expire_move(p, now_ns);
		return;
	}
	/* The dialer ends a drained bundle with a reset. */
	if (lead->state == LINK_LEAD_UP && !p->sending && why == RP_LINK_DOWN_RESET)
		why = RP_LINK_DOWN_MOVED;
	m.why = (uint8_t)why;
	if (lead->state == LINK_LEAD_FORMING) {
		l->counters.incomplete++;
	} else if (count_down(p, why, now_ns)) {
		m.flags = LINK_MSG_MOVING;
		lead->moving_until_ns = now_ns + l->config.dead_after_ns;
	}
	lead->state = LINK_LEAD_IDLE;
	lead->deadline_ns = RP_NEVER;
	lead->move_at_ns = 0;
	link_lead_schedule(p, now_ns);
	if (link_lead_dials(p) && (m.flags != 0 || why == RP_LINK_DOWN_MOVED))
		lead->redial_at_ns = now_ns;
	if (lead->moving_until_ns != 0 || why == RP_LINK_DOWN_MOVED)
		link_arm_timer(l, now_ns);
	broadcast(l, &m, now_ns);
}

/* ---- messages ---- */

static void on_proven(struct link_peer *p, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (lead->state != LINK_LEAD_FORMING || lead->bundle != m->bundle)
		return;
	/* The peer restarted between the handshakes of two links. */
	if (lead->boot != 0 && lead->boot != m->boot) {
		link_lead_down(p, RP_LINK_DOWN_INCOMPLETE, now_ns);
		return;
	}
	lead->boot = m->boot;
	lead->proven |= 1u << m->link;
	if (lead->proven == UINT32_MAX >> (32 - lead->per_peer))
		up(p, now_ns);
}

static void on_failed(struct link_peer *p, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (lead->state == LINK_LEAD_IDLE || lead->bundle != m->bundle)
		return;
	if (m->why != RP_LINK_REFUSAL_NONE && lead->last_refusal != m->why)
		RP_LOG(RP_LOG_LINK, link_refusal_level((enum rp_link_refusal)m->why),
			"cannot connect to node %s (link %u): %s%s", RP_NODE_TEXT(p->node), m->link,
			rp_link_refusal_text((enum rp_link_refusal)m->why),
			link_refusal_remedy((enum rp_link_refusal)m->why));
	/* A dial that finds nobody makes an earlier refusal outdated. */
	lead->last_refusal = (enum rp_link_refusal)m->why;
	if (m->why == RP_LINK_REFUSAL_NONE)
		lead->redial_wait_ns = RP_MIN(lead->redial_wait_ns,
			RP_MAX(LINK_REDIAL_NS_UNREACHABLE, p->links->config.redial_ns_min));
	if (m->why == RP_LINK_REFUSAL_LOSSY)
		count_flap(p, /* is_lossy= */ true, now_ns);
	else if (lead->state == LINK_LEAD_FORMING && m->why != RP_LINK_REFUSAL_UNKNOWN_PEER)
		link_paths_blame(p, now_ns);
	link_lead_down(p,
		lead->state == LINK_LEAD_UP ? RP_LINK_DOWN_NETWORK : RP_LINK_DOWN_INCOMPLETE,
		now_ns);
}

/*
 * Admits an authenticated inbound link that the shard `from` owns, or returns the refusal. A newer
 * epoch or another incarnation replaces the current bundle. An older epoch or a duplicate link is
 * refused.
 */
static enum rp_link_refusal admit(
	struct link_peer *p, unsigned from, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_lead *lead;
	bool same_boot;

	if (!p || !p->added || p->links->stopping)
		return RP_LINK_REFUSAL_UNKNOWN_PEER;
	if (link_is_monitor(m->link))
		return RP_LINK_REFUSAL_NONE;
	lead = &p->lead;
	same_boot = lead->boot == m->boot;
	if (same_boot && lead->held_until_ns != 0)
		return RP_LINK_REFUSAL_LOSSY;
	if (same_boot &&
		(m->epoch < lead->epoch ||
			(m->epoch == lead->epoch && (lead->state != LINK_LEAD_FORMING ||
							    lead->per_peer != m->per_peer ||
							    lead->admitted >> m->link & 1))))
		return RP_LINK_REFUSAL_OLD_EPOCH;
	if (!same_boot || m->epoch > lead->epoch) {
		link_lead_down(p,
			same_boot && link_paths_alive(p, now_ns) ? RP_LINK_DOWN_MOVED
								 : RP_LINK_DOWN_SUPERSEDED,
			now_ns);
		begin(p, m->per_peer, m->epoch, m->boot, now_ns);
	}
	/* Another process with the peer's id explains the failures, even if its bundle fails. */
	if (!same_boot)
		lead->flaps = lead->flaps_until_ns = lead->held_until_ns = 0;
	lead->admitted |= 1u << m->link;
	lead->owners[m->link] = (uint8_t)from;
	return RP_LINK_REFUSAL_NONE;
}

static void on_admit(
	struct rp_links *l, unsigned from, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, m->node);
	struct rp_link_msg answer = {.type = LINK_MSG_VERDICT,
		.node = m->node,
		.link = m->link,
		.per_peer = m->per_peer,
		.token = m->token,
		.why = (uint8_t)admit(p, from, m, now_ns)};

	if (answer.why == RP_LINK_REFUSAL_NONE && !link_is_monitor(m->link))
		answer.bundle = p->lead.bundle;
	link_post(l, from, &answer, now_ns);
}

static void on_black_hole(struct link_lead *lead, const struct rp_link_msg *m)
{
	lead->black_holes &= ~(1u << m->link);
	if (m->mtu == 0)
		return;
	lead->black_holes |= 1u << m->link;
	lead->black_hole_mtu = m->mtu;
}

static void on_damaged(struct link_peer *p, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	lead->damages++;
	lead->last_damage = m->damage;
	lead->damage_boot = m->boot;
	lead->damages_until_ns = now_ns + LINK_DAMAGE_REPORT_NS;
	link_arm_timer(p->links, lead->damages_until_ns);
}

/* Records a link's loss, and leaves a very lossy bundle if only the fallback is better. */
static void on_lossy(struct link_peer *p, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (lead->state != LINK_LEAD_UP || lead->bundle != m->bundle)
		return;
	lead->loss_percent = m->loss_percent;
	lead->loss_until_ns = now_ns + LOSS_REPORT_HEARTBEATS * p->links->config.heartbeat_ns;
	link_arm_timer(p->links, lead->loss_until_ns);
	if ((m->flags & LINK_MSG_SEVERE) && has_better_fallback(p) && !link_paths_have_spare(p))
		link_lead_down(p, RP_LINK_DOWN_LOSSY, now_ns);
}

static void drain_bundle(struct link_peer *p, uint64_t now_ns)
{
	broadcast(p->links,
		&(struct rp_link_msg){
			.type = LINK_MSG_DRAIN, .node = p->node, .bundle = p->lead.bundle},
		now_ns);
}

/* Stores the dialer's view of the paths, and drains a bundle that the dialer is about to move. */
static void on_paths(struct link_peer *p, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	memcpy(lead->report, m->paths, sizeof(lead->report));
	lead->report_count = m->link;
	lead->report_path = m->path;
	lead->heard_ns = now_ns;
	link_arm_timer(p->links, now_ns + p->links->config.dead_after_ns);
	if (p->sending && m->boot == lead->boot && m->epoch == lead->epoch)
		drain_bundle(p, now_ns);
}

void link_lead_on_msg(
	struct rp_links *l, unsigned from, const struct rp_link_msg *m, uint64_t now_ns)
{
	struct link_peer *p = link_peer_of(l, m->node);

	RP_ASSERT(link_is_lead(l));
	if (m->type == LINK_MSG_ADMIT) {
		on_admit(l, from, m, now_ns);
		return;
	}
	if (!p)
		return;
	if (m->type == LINK_MSG_PROVEN)
		on_proven(p, m, now_ns);
	else if (m->type == LINK_MSG_FAILED)
		on_failed(p, m, now_ns);
	else if (m->type == LINK_MSG_DAMAGED)
		on_damaged(p, m, now_ns);
	else if (m->type == LINK_MSG_LOSSY)
		on_lossy(p, m, now_ns);
	else if (m->type == LINK_MSG_PATHS)
		on_paths(p, m, now_ns);
	else if (m->type == LINK_MSG_BLACK_HOLE && p->lead.bundle == m->bundle)
		on_black_hole(&p->lead, m);
	else if (m->type == LINK_MSG_LOST && p->lead.bundle == m->bundle)
		link_lead_down(p,
			p->lead.state == LINK_LEAD_UP ? (enum rp_link_down)m->why
						      : RP_LINK_DOWN_INCOMPLETE,
			now_ns);
}

void link_lead_reconsider_path(struct link_peer *p, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;
	const struct link_line *monitor = p->lines[LINK_MONITOR_FIRST + lead->path];

	if (lead->state == LINK_LEAD_IDLE || lead->move_at_ns != 0 ||
		link_paths_choose(p) == lead->path || !link_paths_alive(p, now_ns))
		return;
	if (p->paths[lead->path].state == RP_LINK_PATH_DOWN) {
		link_lead_down(p, RP_LINK_DOWN_MOVED, now_ns);
	} else if (lead->state == LINK_LEAD_UP) {
		lead->move_at_ns =
			now_ns + RP_MIN(LINK_DRAIN_NS + (monitor ? 4 * monitor->rtt_ns : 0),
					 p->links->config.dead_after_ns / 6);
		link_paths_announce(p, now_ns);
		drain_bundle(p, now_ns);
	}
}

static void poll_paths(struct link_peer *p, uint64_t now_ns)
{
	struct link_lead *lead = &p->lead;

	if (lead->move_at_ns > now_ns)
		link_arm_timer(p->links, lead->move_at_ns);
	else if (lead->move_at_ns != 0)
		link_lead_down(p, RP_LINK_DOWN_MOVED, now_ns);
	if (lead->report_count > 0 && now_ns - lead->heard_ns >= p->links->config.dead_after_ns)
		lead->report_count = 0;
	else if (lead->report_count > 0)
		link_arm_timer(p->links, lead->heard_ns + p->links->config.dead_after_ns);
	expire_move(p, now_ns);
}

void link_lead_poll(struct link_peer *p, uint64_t now_ns)
{
	struct rp_links *l = p->links;
	struct link_lead *lead = &p->lead;

	poll_paths(p, now_ns);
	if (lead->state == LINK_LEAD_FORMING) {
		if (lead->deadline_ns <= now_ns)
			link_lead_down(p, RP_LINK_DOWN_INCOMPLETE, now_ns);
		else
			link_arm_timer(l, lead->deadline_ns);
	}
	if (lead->damages_until_ns > now_ns)
		link_arm_timer(l, lead->damages_until_ns);
	else
		lead->damages = 0;
	if (lead->held_until_ns != 0)
		review_hold(p, now_ns);
	expire_flaps(p, now_ns);
	if (lead->held_until_ns != 0) {
		link_arm_timer(l, RP_MIN(lead->held_until_ns, now_ns + LINK_HOLD_CHECK_NS));
		return;
	}
	if (lead->state == LINK_LEAD_IDLE && lead->redial_at_ns <= now_ns)
		dial(p, now_ns);
	if (lead->state == LINK_LEAD_IDLE && lead->redial_at_ns != RP_NEVER)
		link_arm_timer(l, lead->redial_at_ns);
}
