/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The states of the paths to a peer, and the choice of the path for the bundle. See "Paths" in
 * proto/wire-protocol.md. Only the dialer's lead judges the paths, from the results of the
 * tests in monitor.c.
 *
 * A path is down if a connection on it has failed, or if a test has had no response for a third of
 * links.dead_after_ms while another path responded. The bundle belongs on the first path that is
 * up, or else on the path with the lowest state. A bundle stays on a recovering path unless a
 * preferred path is up.
 *
 * Only the monitors are measured. A fault that spares the monitor, such as one bad member of a
 * bond, therefore moves the bundle only if a link fails.
 */

#include <base/util/log.h>
#include <base/util/node_name.h>

#include "link_priv.h"

/* The decaying sums of struct link_path count in units of 1 / LOSS_ONE. */
#define LOSS_ONE 256
/* A path is lossy at this many gaps in about LOSS_TESTS tests, which is a loss of 1.6 %. */
#define LOSS_TESTS 16
#define LOSS_GAPS 4
/* A lossy path begins to recover after this many consecutive tests without a gap. */
#define CLEAN_TESTS 8
/*
 * A path recovers for this many heartbeats. The time doubles with each further fault, until the
 * path has been up for FORGIVE_HEARTBEATS.
 */
#define RECOVERY_HEARTBEATS 20
#define RECOVERY_DOUBLINGS_MAX 5
#define FORGIVE_HEARTBEATS 600
/* A path with this share of gaps loses about a tenth of its packets. */
#define USELESS_PERCENT 9

static uint8_t loss_percent(const struct link_path *path)
{
	uint32_t gaps = RP_MAX(path->gaps[0], path->gaps[1]);

	return (uint8_t)(path->packets ? RP_MIN(100 * gaps / path->packets, 100u) : 0);
}

static uint64_t recovery_ns(const struct link_peer *p, const struct link_path *path)
{
	return RECOVERY_HEARTBEATS * p->links->config.heartbeat_ns
	       << RP_MIN(path->faults - 1, (uint32_t)RECOVERY_DOUBLINGS_MAX);
}

void link_path_set_state(
	struct link_peer *p, struct link_path *path, enum rp_link_path_state state, uint64_t now_ns)
{
	struct rp_links *l = p->links;
	bool was_up = path->state == RP_LINK_PATH_UP;

	if (state == path->state)
		return;
	if (was_up) {
		if (now_ns - path->since_ns >= FORGIVE_HEARTBEATS * l->config.heartbeat_ns)
			path->faults = 0;
		path->faults++;
		l->counters.path_faults++;
	}
	/* The loss of the whole peer has its own log line. */
	if (p->up && (was_up || (state == RP_LINK_PATH_UP && path->faults > 0)))
		RP_LOG(RP_LOG_LINK, was_up && !p->is_edge ? RP_LOG_WARNING : RP_LOG_INFO,
			"the path from ports[%u] to ports[%u] of node %s is %s", path->route.port,
			path->route.peer_port, RP_NODE_TEXT(p->node),
			rp_link_path_state_text(state));
	path->state = state;
	path->since_ns = now_ns;
}

/* Derives the state of a path that has just responded to a test. */
static void judge(struct link_peer *p, struct link_path *path, bool black_hole, uint64_t now_ns)
{
	uint32_t gaps = RP_MAX(path->gaps[0], path->gaps[1]);
	bool was_lossy = path->state == RP_LINK_PATH_LOSSY;

	if (black_hole) {
		link_path_set_state(p, path, RP_LINK_PATH_BLACK_HOLE, now_ns);
		path->faults = RP_MAX(path->faults, 1u);
	} else if ((was_lossy || gaps >= LOSS_GAPS * LOSS_ONE) && path->clean_tests < CLEAN_TESTS) {
		link_path_set_state(p, path, RP_LINK_PATH_LOSSY, now_ns);
	} else if (path->state == RP_LINK_PATH_RECOVERING) {
		/* Half of the loss that makes a path lossy starts the recovery again. */
		if (gaps >= LOSS_GAPS * LOSS_ONE / 2)
			path->since_ns = now_ns;
		if (path->faults == 0 || now_ns - path->since_ns >= recovery_ns(p, path))
			link_path_set_state(p, path, RP_LINK_PATH_UP, now_ns);
	} else if (path->state != RP_LINK_PATH_UP) {
		if (was_lossy)
			path->gaps[0] = path->gaps[1] = 0;
		link_path_set_state(
			p, path, path->faults ? RP_LINK_PATH_RECOVERING : RP_LINK_PATH_UP, now_ns);
	}
}

/* Rates a path for the bundle. A lower rank is better. */
static unsigned rank(const struct link_peer *p, unsigned index)
{
	static const uint8_t ranks[RP_LINK_PATH_STATE_COUNT] = {
		[RP_LINK_PATH_RECOVERING] = 1,
		[RP_LINK_PATH_BLACK_HOLE] = 2,
		[RP_LINK_PATH_LOSSY] = 3,
		[RP_LINK_PATH_DOWN] = 4,
	};
	enum rp_link_path_state state = p->paths[index].state;

	if (p->lead.state != LINK_LEAD_UP)
		return ranks[state];
	/* A working bundle does not move to an untested path, or away from a recovering one. */
	if (index != p->lead.path && state == RP_LINK_PATH_TESTING)
		return ranks[RP_LINK_PATH_DOWN];
	return index == p->lead.path && state == RP_LINK_PATH_RECOVERING ? 0 : ranks[state];
}

uint8_t link_paths_choose(const struct link_peer *p)
{
	uint8_t best = p->lead.path < p->path_count ? p->lead.path : 0;

	for (uint8_t i = 0; i < p->path_count; i++) {
		const struct link_path *path = &p->paths[i];
		bool loses_less = path->state == RP_LINK_PATH_LOSSY &&
				  4 * loss_percent(path) < loss_percent(&p->paths[best]);

		if (rank(p, i) < rank(p, best) ||
			(rank(p, i) == rank(p, best) && (rank(p, i) == 0 ? i < best : loses_less)))
			best = i;
	}
	return best;
}

bool link_paths_alive(const struct link_peer *p, uint64_t now_ns)
{
	const struct rp_links_config *c = &p->links->config;

	return p->added && !p->links->stopping && p->lead.heard_ns != 0 &&
	       now_ns - p->lead.heard_ns < c->heartbeat_ns + c->dead_after_ns / 3;
}

bool link_paths_blame(struct link_peer *p, uint64_t now_ns)
{
	struct link_path *path = &p->paths[p->lead.path];
	bool suspected;

	if (!link_paths_monitored(p))
		return link_paths_alive(p, now_ns);
	suspected =
		rank(p, p->lead.path) > 0 ||
		(path->asked_ns != 0 && now_ns - path->asked_ns >= p->links->config.heartbeat_ns);
	link_path_set_state(p, path, RP_LINK_PATH_DOWN, now_ns);
	return link_paths_alive(p, now_ns) && link_paths_choose(p) != p->lead.path &&
	       (suspected || rank(p, link_paths_choose(p)) == 0);
}

uint8_t link_paths_report(const struct link_peer *p, struct rp_link_path_report *out)
{
	for (unsigned i = 0; i < p->path_count; i++) {
		const struct link_path *path = &p->paths[i];

		out[i] = (struct rp_link_path_report){.state = (uint8_t)path->state,
			.dialer_port = path->route.port,
			.acceptor_port = path->route.peer_port,
			.loss_percent = loss_percent(path)};
	}
	return p->path_count;
}

bool link_paths_have_spare(const struct link_peer *p)
{
	struct rp_link_path_report own[RP_LINK_PATHS_MAX];
	bool dials = link_lead_dials(p);
	const struct rp_link_path_report *paths = dials ? own : p->lead.report;
	uint8_t count = dials ? link_paths_report(p, own) : p->lead.report_count;
	uint8_t active = dials ? p->lead.path : p->lead.report_path;

	for (uint8_t i = 0; i < count; i++) {
		if (i != active && paths[i].state != RP_LINK_PATH_DOWN &&
			paths[i].loss_percent < USELESS_PERCENT)
			return true;
	}
	return false;
}

bool link_paths_have_clean(const struct link_peer *p, uint64_t now_ns)
{
	if (!link_paths_alive(p, now_ns))
		return false;
	for (unsigned i = 0; i < p->path_count; i++) {
		const struct link_line *monitor = p->lines[LINK_MONITOR_FIRST + i];

		if (!monitor || !monitor->conn || monitor->conn->state != LINK_UP)
			continue;
		if (link_loss_is_low(monitor) && !p->paths[i].is_lossy_inbound)
			return true;
	}
	return false;
}

void link_paths_announce(struct link_peer *p, uint64_t now_ns)
{
	if (!link_paths_monitored(p))
		return;
	p->lead.announce = true;
	link_arm_timer(p->links, now_ns);
}

void link_path_on_monitor_up(struct link_peer *p, uint8_t link, uint64_t boot, uint64_t now_ns)
{
	struct link_path *path = &p->paths[link - LINK_MONITOR_FIRST];

	if (!link_paths_monitored(p))
		return;
	/* A restart of the peer explains the earlier faults. */
	for (unsigned i = 0; boot != p->lead.monitor_boot && i < p->path_count; i++)
		p->paths[i].faults = 0;
	p->lead.monitor_boot = boot;
	path->asked_ns = path->answered_ns = 0;
	path->gap_totals[0] = path->gap_totals[1] = 0;
	link_paths_announce(p, now_ns);
}

void link_path_on_response(struct link_peer *p, struct link_path *path, const uint32_t totals[2],
	bool black_hole, uint64_t now_ns)
{
	path->answered_ns = path->asked_ns;
	path->asked_ns = 0;
	p->lead.heard_ns = now_ns;
	path->packets += LINK_TEST_PACKETS * LOSS_ONE - path->packets / LOSS_TESTS;
	path->clean_tests++;
	for (unsigned d = 0; d < 2; d++) {
		uint32_t gaps =
			RP_MIN(totals[d] - path->gap_totals[d], (uint32_t)LINK_TEST_PACKETS);

		path->gap_totals[d] = totals[d];
		path->gaps[d] += gaps * LOSS_ONE - path->gaps[d] / LOSS_TESTS;
		if (gaps > 0)
			path->clean_tests = 0;
	}
	judge(p, path, black_hole, now_ns);
}

void link_path_on_monitor_end(
	struct link_peer *p, uint8_t link, enum rp_link_refusal why, uint64_t now_ns)
{
	struct link_path *path = &p->paths[link - LINK_MONITOR_FIRST];

	/* The peer may learn of this node later than this node learns of the peer. */
	if (!link_paths_monitored(p) || why == RP_LINK_REFUSAL_UNKNOWN_PEER)
		return;
	if (why != RP_LINK_REFUSAL_NONE)
		path->redial_at_ns = now_ns + p->links->config.redial_ns_max;
	link_path_set_state(p, path, RP_LINK_PATH_DOWN, now_ns);
}

const char *rp_link_path_state_text(enum rp_link_path_state state)
{
	static const char *const texts[] = {
#define X(name, text) [RP_LINK_PATH_##name] = text,
		RP_LINK_PATH_STATES(X)
#undef X
	};

	return (unsigned)state < RP_LINK_PATH_STATE_COUNT ? texts[state] : "?";
}
