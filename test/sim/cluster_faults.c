/* SPDX-License-Identifier: Apache-2.0 */

/* Fault injection for sim_cluster: crashes, network faults, and operator actions such as drains. */

#include <stdlib.h>

#include <queue/inspect.h>

#include "sim_cluster.h"

/* Each fault begins in the middle of a 6 ms burst of puts on one queue. */
#define BURST_MESSAGES 300
#define BURST_STEP_NS (20 * RP_NS_PER_US)
/* After the nodes have joined again, every timeout that a failure started ends within this time. */
#define RECOVERY_NS (8 * RP_NS_PER_S)
#define WATCH_NS (100 * RP_NS_PER_MS)

/* The kinds of faults: X(constant, text). Bit i of the option --kinds enables kind i. */
#define KINDS(X)                                                                             \
	/* The guarantees do not count these kinds as failures. */                           \
	X(DRAIN, "drain")                                                                    \
	X(STOP, "stop")			/* SIGTERM, and a restart. */                        \
	X(LIMITS, "limits")		/* A reload sets random limits and timeouts. */      \
	X(RECONNECT, "reconnect")	/* A consumer disconnects and resumes. */            \
	X(CLIENT_CRASH, "client crash") /* A consumer disconnects and starts afresh. */      \
	X(SLOW, "slow")                                                                      \
	/* These kinds are failures. */                                                      \
	X(CRASH, "crash")                                                                    \
	X(FREEZE, "freeze")                                                                  \
	X(PARTITION, "partition") /* Cuts one node off from all others. */                   \
	X(CUT, "cut")		  /* Cuts a pair of nodes in both directions. */             \
	X(ONE_WAY, "one way")                                                                \
	X(HALF_OPEN, "half open") /* Drops a pair's frames, but not its gRPC calls. */       \
	X(ONE_WAY_FRAMES, "one-way frames")                                                  \
	X(LINK_RESET, "link reset")                                                          \
	X(SKEW, "skew")                                                                      \
	X(ZONE, "zone")		  /* A reload puts a node into a zone of its own. */         \
	X(ZONE_PAIR, "zone pair") /* Zone rules separate two nodes that all others reach. */ \
	X(MEMBER, "member")	  /* A reload removes a node from the cluster. */

enum kind {
#define X(name, text) FAULT_##name,
	KINDS(X)
#undef X
		FAULT_KINDS
};

static const char *const kind_names[] = {
#define X(name, text) text,
	KINDS(X)
#undef X
};

/* ---- Crashes and stops ---- */

struct listing {
	struct run *run;
	uint64_t count;
};

static void excuse_message(void *ctx, const struct rp_queue_message_info *info)
{
	struct listing *l = ctx;
	char key[16] = "";

	memcpy(key, info->message.key.data, RP_MIN(info->message.key.length, sizeof(key) - 1));
	l->run->messages[strtoul(key + 1, NULL, 10)].may_be_gone = true;
	l->count++;
}

/* Notes the messages that are lost with a shard (G5). */
static void excuse_shard(struct run *r, unsigned node, unsigned shard)
{
	struct rp_queues *qs = rp_engine_queues(sim_engine(r->sim, node, shard));
	struct listing l = {.run = r};
	struct rp_queues_totals totals;
	char name[16];

	for (unsigned q = 0; q < QUEUES; q++) {
		struct rp_queue_page page = {.exact = true, .rows_max = 256};

		run_queue_name(q, name);
		page.name = (struct rp_span){(const uint8_t *)name, strlen(name)};
		do
			page.cursor = rp_queue_list_messages(qs, &page, false, excuse_message, &l);
		while (page.cursor != 0);
	}
	/* The messages of a transfer or a merge have no listing, so any message may be among them.
	 */
	rp_queues_totals(qs, &totals);
	for (unsigned i = 0; totals.messages > l.count && i < r->message_count; i++)
		r->messages[i].may_be_gone = true;
}

void faults_kill(struct run *r, unsigned node)
{
	for (unsigned s = 0; !run_is_calm_since(r, sim_now(r->sim)) && s < sim_shards(r->sim, node);
		s++)
		excuse_shard(r, node, s);
	sim_crash(r->sim, node);
	clients_leave_node(r, node);
}

void faults_on_stopped(void *ctx, unsigned node)
{
	struct run *r = ctx;

	run_log(r, "node %u exits", node);
	faults_kill(r, node);
	run_schedule(r, run_random(r, 2 * RP_NS_PER_S), ACTION_RESTART, node);
}

/* Returns true if a node may drain or stop. Without a failure, an operator leaves a node serving.
 */
static bool may_leave(struct run *r, unsigned node)
{
	return sim_is_serving(r->sim, node) &&
	       (r->failures > 0 || clients_pick_node(r, node + 1) != (int)node);
}

/* ---- Paths and options ---- */

static void cut(struct run *r, unsigned a, unsigned b, bool on)
{
	sim_cut(r->sim, a, b, on, on);
	sim_cut(r->sim, b, a, on, on);
}

/* Gives a single node random limits, or restores the defaults. */
static void reconfigure(struct run *r, unsigned node, bool on)
{
	struct rp_broker_limits l = sim_limits(r->sim);

	if (on) {
		l.unary_fallback = run_random(r, 2);
		l.message_bytes = 1u << run_random(r, 17);
		l.queue_depth = 1u << run_random(r, 17);
		l.queue_bytes = 1ull << run_random(r, 29);
		l.resume_ns = (10 + run_random(r, 30)) * 100 * RP_NS_PER_MS;
		l.idle_ns = (1 + run_random(r, 60)) * RP_NS_PER_S;
	}
	sim_set_limits(r->sim, node, &l);
}

/* Sets the zone rule on both nodes. */
static void set_isolated(struct run *r, unsigned a, unsigned b, bool isolated)
{
	sim_set_zone_isolated(r->sim, a, b, isolated);
	sim_set_zone_isolated(r->sim, b, a, isolated);
}

static void set_fault(struct run *r, const struct fault *f, bool on)
{
	switch ((enum kind)f->kind) {
	case FAULT_CRASH:
		if (on && !sim_is_down(r->sim, f->a))
			faults_kill(r, f->a);
		else if (!on)
			run_schedule(r, 0, ACTION_RESTART, f->a);
		return;
	case FAULT_STOP:
		if (on && may_leave(r, f->a))
			sim_stop(r->sim, f->a);
		return;
	case FAULT_FREEZE:
		if (!on || sim_is_down(r->sim, f->a))
			return;
		sim_freeze(r->sim, f->a, sim_now(r->sim) + f->lasts_ns);
		clients_leave_node(r, f->a);
		return;
	case FAULT_LINK_RESET:
		if (on && sim_is_serving(r->sim, f->a))
			sim_reset_links(r->sim, f->a, f->b);
		return;
	case FAULT_PARTITION:
		for (unsigned i = 0; i < r->nodes; i++)
			if (i != f->a)
				cut(r, f->a, i, on);
		return;
	case FAULT_CUT:
		cut(r, f->a, f->b, on);
		return;
	case FAULT_ONE_WAY:
		sim_cut(r->sim, f->a, f->b, on, on);
		return;
	case FAULT_HALF_OPEN:
		sim_cut(r->sim, f->a, f->b, on, false);
		sim_cut(r->sim, f->b, f->a, on, false);
		return;
	case FAULT_ONE_WAY_FRAMES:
		sim_cut(r->sim, f->a, f->b, on, false);
		return;
	case FAULT_SKEW:
		sim_set_skew(r->sim, f->a, on ? (int64_t)(f->b % 2 ? 1 : -1) * 300000000 : 0);
		return;
	case FAULT_SLOW:
		sim_set_slow(r->sim, f->a, on ? 5 * RP_NS_PER_MS : 0);
		return;
	case FAULT_RECONNECT:
	case FAULT_CLIENT_CRASH:
		if (on)
			clients_disconnect(r, f->a * 3 + f->b, f->kind == FAULT_CLIENT_CRASH);
		return;
	case FAULT_LIMITS:
		reconfigure(r, f->a, on);
		return;
	case FAULT_DRAIN:
		if (!on || may_leave(r, f->a))
			sim_drain(r->sim, f->a, on);
		return;
	case FAULT_ZONE:
		for (unsigned i = 0; i < r->nodes; i++)
			if (i != f->a)
				set_isolated(r, f->a, i, on);
		return;
	case FAULT_ZONE_PAIR:
		set_isolated(r, f->a, f->b, on);
		return;
	case FAULT_MEMBER:
		r->divided = true;
		for (unsigned i = 0; i < r->nodes; i++) {
			if (i == f->a)
				continue;
			sim_set_peer(r->sim, f->a, i, !on);
			sim_set_peer(r->sim, i, f->a, !on);
		}
		return;
	case FAULT_KINDS:
		break;
	}
}

unsigned faults_valid_kinds(unsigned kinds, bool failures)
{
	return kinds & ((1u << (failures ? FAULT_KINDS : FAULT_CRASH)) - 1);
}

void faults_on_ready(void *ctx, unsigned node, bool alone)
{
	((struct run *)ctx)->divided |= alone;
}

void faults_watch_cluster(struct run *r)
{
	if (r->calm_since_ns == RP_NEVER && r->failures == 0 && sim_is_joined(r->sim)) {
		r->calm_since_ns = sim_now(r->sim) + RECOVERY_NS;
		r->divided = false;
	}
	run_schedule(r, WATCH_NS, ACTION_WATCH_CLUSTER, 0);
}

void faults_set(struct run *r, unsigned i, bool on)
{
	const struct fault *f = &r->faults[i];

	run_log(r, "%s %s: %u %u", on ? "begins" : "ends", kind_names[f->kind], f->a, f->b);
	if (f->kind >= FAULT_CRASH) {
		r->failures = on ? r->failures + 1 : r->failures - 1;
		r->calm_since_ns = RP_NEVER;
	}
	set_fault(r, f, on);
}

void faults_clear(struct run *r)
{
	for (unsigned a = 0; a < r->nodes; a++) {
		for (unsigned b = 0; b < r->nodes; b++)
			sim_cut(r->sim, a, b, false, false);
		sim_set_slow(r->sim, a, 0);
		sim_set_skew(r->sim, a, 0);
		reconfigure(r, a, false);
		sim_drain(r->sim, a, false);
	}
	for (unsigned a = 0; a < r->nodes; a++) {
		for (unsigned b = 0; b < r->nodes; b++) {
			if (a == b)
				continue;
			set_isolated(r, a, b, false);
			sim_set_peer(r->sim, a, b, true);
		}
	}
}

/*
 * Returns a time up to 1.6 s after `at`. Each order of magnitude of the delay is about equally
 * likely.
 */
static uint64_t soon_after(struct run *r, uint64_t at)
{
	return at + run_random(r, 100 * RP_NS_PER_US << run_random(r, 15));
}

void faults_schedule(struct run *r, unsigned kinds)
{
	uint64_t began = 0, ended = 0;

	for (unsigned i = 0, count = 2 + (unsigned)run_random(r, 8); i < count; i++) {
		struct fault *f = &r->faults[i];
		uint64_t at = run_random(r, FAULT_PERIOD_NS);
		uint64_t lasts = RP_NS_PER_S / 2 + run_random(r, 12 * RP_NS_PER_S);
		unsigned queue = (unsigned)run_random(r, REPLY_QUEUE);

		if (r->chained && i % 3 > 0)
			at = soon_after(r,
				ended < FAULT_PERIOD_NS && run_random(r, 3) == 0 ? ended : began);
		f->lasts_ns = lasts;
		began = at;
		ended = at + lasts;
		do
			f->kind = (unsigned)run_random(r, FAULT_KINDS);
		while (!(kinds >> f->kind & 1));
		f->a = (unsigned)run_random(r, r->nodes);
		f->b = (f->a + 1 + (unsigned)run_random(r, r->nodes - 1)) % r->nodes;
		if (f->kind == FAULT_CLIENT_CRASH || f->kind == FAULT_RECONNECT) {
			f->a = queue == JOB_QUEUE && run_random(r, 2) ? REPLY_QUEUE : queue;
			f->b = queue < SINGLE_QUEUES || f->a == REPLY_QUEUE
				       ? 0
				       : (unsigned)run_random(r, 3);
		}
		for (unsigned k = 0; k < BURST_MESSAGES; k += queue == JOB_QUEUE ? 20 : 1)
			run_schedule(r, at + k * BURST_STEP_NS, ACTION_PUT, queue);
		at += BURST_MESSAGES / 2 * BURST_STEP_NS;
		run_schedule(r, at, ACTION_FAULT_BEGIN, i);
		run_schedule(r, at + lasts, ACTION_FAULT_END, i);
	}
}
