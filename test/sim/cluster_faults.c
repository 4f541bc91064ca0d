/* SPDX-License-Identifier: Apache-2.0 */

/* Fault injection for sim_cluster: crashes, network faults, and operator actions such as drains. */

#include <rte_mbuf.h>

#include "sim_cluster.h"

/* The kinds of faults. Bit i of the option --kinds enables kind i. */
enum kind {
	FAULT_CRASH,
	FAULT_PARTITION, /* Cuts one node off from all others. */
	FAULT_CUT,	 /* Cuts a pair of nodes in both directions. */
	FAULT_ONE_WAY,
	FAULT_HALF_OPEN, /* Drops a pair's frames, but not its gRPC calls. */
	FAULT_SKEW,
	FAULT_SLOW,
	FAULT_LEAVE,	      /* A consumer closes its watch. */
	FAULT_LIMITS,	      /* A reload sets random limits, timeouts and fallback. */
	FAULT_DRAIN,	      /* Drains a node, and later cancels the drain. */
	FAULT_ZONE,	      /* A reload puts a node into a zone of its own. */
	FAULT_MEMBER,	      /* A reload removes a node from the cluster. */
	FAULT_RECONNECT,      /* A consumer disconnects and resumes at once. */
	FAULT_ZONE_PAIR,      /* Zone rules separate two nodes that all others can reach. */
	FAULT_ONE_WAY_FRAMES, /* Drops frames in one direction, so that hop acks are lost. */
	FAULT_KINDS,
};

static const char *const kind_names[] = {"crash", "partition", "cut", "one way", "half open",
	"skew", "slow", "leave", "limits", "drain", "zone", "member", "reconnect", "zone pair",
	"one-way frames"};

/* Parses the number in a queue name or message key, such as "q3" or "m17". */
static unsigned number_of(const uint8_t *text, size_t length)
{
	unsigned n = 0;

	for (size_t i = 1; i < length; i++)
		n = n * 10 + (unsigned)(text[i] - '0');
	return n;
}

static void excuse_queue(struct run *r, unsigned queue)
{
	for (unsigned i = 0; i < r->count; i++)
		if (r->messages[i].queue == queue && !r->messages[i].acked)
			r->messages[i].excused = true;
}

/* Excuses the messages that a queue currently stores on this shard. */
static void excuse_enqueued(struct run *r, struct rp_queues *qs, struct rp_span name)
{
	struct rp_queue_message_info infos[32];
	uint32_t n, skip = 0;

	do {
		n = rp_queue_messages(qs, name, skip, infos, RP_ARRAY_SIZE(infos), sim_now(r->sim));
		for (uint32_t k = 0; k < n; k++) {
			const uint8_t *tail = rte_pktmbuf_mtod(infos[k].payload, const uint8_t *);
			unsigned i = number_of(tail, infos[k].tail_length);

			if (tail[0] == 'm' && i < r->count)
				r->messages[i].excused = true;
		}
		skip += n;
	} while (n == RP_ARRAY_SIZE(infos));
}

/*
 * Excuses the messages that a crash of the node may destroy: the messages that the node stores. If
 * the node is forwarding messages of a queue, all unacked messages of that queue are excused.
 */
static void excuse(struct run *r, unsigned node)
{
	for (unsigned s = 0; s < r->shards; s++) {
		struct rp_queues *qs = rp_engine_queues(sim_engine(r->sim, node, s));
		struct rp_queue_info info;
		uint32_t cursor = 0;

		while (rp_queue_next(qs, &cursor, &info, sim_now(r->sim))) {
			if (info.name.length < 2)
				continue;
			if (info.forwards > 0)
				excuse_queue(r, number_of(info.name.data, info.name.length));
			else if (info.depth > 0)
				excuse_enqueued(r, qs, info.name);
		}
	}
}

static void crash(struct run *r, unsigned node)
{
	if (sim_is_down(r->sim, node))
		return;
	excuse(r, node);
	r->incarnations[node]++;
	sim_crash(r->sim, node);
	for (unsigned k = 0; k < CONSUMERS_MAX; k++)
		if (r->consumers[k].node == node)
			consumer_release(r, k);
	/* The node's pending puts never complete, and so do not count as accepted. */
}

static void set_path(struct run *r, unsigned a, unsigned b, bool frames, bool calls)
{
	sim_cut(r->sim, a, b, frames, calls);
	r->cut[a] = (r->cut[a] & ~(1u << b)) | (unsigned)(frames && calls) << b;
}

static void cut(struct run *r, unsigned a, unsigned b, bool on)
{
	set_path(r, a, b, on, on);
	set_path(r, b, a, on, on);
}

/* Gives a single node random limits, or restores the defaults. */
static void reconfigure(struct run *r, unsigned node, bool on)
{
	struct rp_broker_limits l = sim_limits(r->sim);

	if (on) {
		l.unary_fallback = rp_rand_below(&r->rand, 2);
		l.message_bytes = 1u << rp_rand_below(&r->rand, 17);
		l.queue_depth = 1u << rp_rand_below(&r->rand, 17);
		l.queue_bytes = 1ull << rp_rand_below(&r->rand, 29);
		l.resume_ns = (1 + rp_rand_below(&r->rand, 30)) * 100 * RP_NS_PER_MS;
		l.idle_ns = (1 + rp_rand_below(&r->rand, 60)) * RP_NS_PER_S;
	}
	sim_set_limits(r->sim, node, &l);
}

/* Sets the zone rule on both nodes. */
static void set_isolated(struct run *r, unsigned a, unsigned b, bool isolated)
{
	r->isolated[a][b] = r->isolated[b][a] = isolated;
	sim_set_zone_isolated(r->sim, a, b, isolated);
	sim_set_zone_isolated(r->sim, b, a, isolated);
}

static void set_fault(struct run *r, const struct fault *f, bool on)
{
	switch ((enum kind)f->kind) {
	case FAULT_CRASH:
		if (on) {
			crash(r, f->a);
		} else if (sim_is_down(r->sim, f->a)) {
			sim_restart(r->sim, f->a);
			for (unsigned k = 0; k < CONSUMERS_MAX; k++)
				if (r->consumers[k].node == f->a)
					run_schedule(r, 2 * RP_NS_PER_S, ACTION_OPEN, k);
		}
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
		set_path(r, f->a, f->b, on, on);
		return;
	case FAULT_HALF_OPEN:
		set_path(r, f->a, f->b, on, false);
		set_path(r, f->b, f->a, on, false);
		return;
	case FAULT_ONE_WAY_FRAMES:
		set_path(r, f->a, f->b, on, false);
		return;
	case FAULT_SKEW:
		sim_set_skew(r->sim, f->a, on ? (int64_t)(f->b % 2 ? 1 : -1) * 300000000 : 0);
		return;
	case FAULT_SLOW:
		sim_set_slow(r->sim, f->a, on ? 5 * RP_NS_PER_MS : 0);
		return;
	case FAULT_LEAVE:
		if (on && r->consumers[f->a * 3 + f->b].handle != 0) {
			unsigned k = f->a * 3 + f->b;
			uint64_t handle = r->consumers[k].handle;

			consumer_release(r, k);
			sim_consumer_close(r->sim, r->consumers[k].node, handle);
			run_schedule(r, 3 * RP_NS_PER_S, ACTION_OPEN, k);
		}
		return;
	case FAULT_RECONNECT:
		if (on && r->consumers[f->a * 3 + f->b].handle != 0 &&
			r->consumers[f->a * 3 + f->b].revision > 0) {
			struct consumer *c = &r->consumers[f->a * 3 + f->b];
			uint64_t handle = c->handle;

			c->handle = 0;
			c->returns = true;
			sim_consumer_close(r->sim, c->node, handle);
			/*
			 * The delay is below the smallest queues.resume_ms that reconfigure() sets.
			 */
			run_schedule(r, 20 * RP_NS_PER_MS, ACTION_OPEN, f->a * 3 + f->b);
		}
		return;
	case FAULT_LIMITS:
		reconfigure(r, f->a, on);
		return;
	case FAULT_DRAIN:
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

unsigned faults_valid_kinds(unsigned kinds)
{
	return kinds & ((1u << FAULT_KINDS) - 1);
}

void faults_set(struct run *r, unsigned i, bool on)
{
	const struct fault *f = &r->faults[i];

	run_log(r, "%s %s: %u %u", on ? "begins" : "ends", kind_names[f->kind], f->a, f->b);
	set_fault(r, f, on);
}

void faults_clear(struct run *r)
{
	for (unsigned a = 0; a < r->nodes; a++) {
		for (unsigned b = 0; b < r->nodes; b++)
			set_path(r, a, b, false, false);
		sim_set_slow(r->sim, a, 0);
		sim_set_skew(r->sim, a, 0);
		if (sim_is_down(r->sim, a))
			sim_restart(r->sim, a);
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
	return at + rp_rand_below(&r->rand, 100 * RP_NS_PER_US << rp_rand_below(&r->rand, 15));
}

void faults_schedule(struct run *r, unsigned kinds)
{
	uint64_t began = 0, ended = 0;

	r->fault_count = 2 + (unsigned)rp_rand_below(&r->rand, 8);
	for (unsigned i = 0; i < r->fault_count; i++) {
		struct fault *f = &r->faults[i];
		uint64_t at = rp_rand_below(&r->rand, FAULT_PERIOD_NS);
		uint64_t lasts = RP_NS_PER_S / 2 + rp_rand_below(&r->rand, 12 * RP_NS_PER_S);
		unsigned queue = (unsigned)rp_rand_below(&r->rand, QUEUES);

		if (r->chained && i % 3 > 0)
			at = soon_after(r,
				ended < FAULT_PERIOD_NS && rp_rand_below(&r->rand, 3) == 0 ? ended
											   : began);
		began = at;
		ended = at + lasts;
		do
			f->kind = (unsigned)rp_rand_below(&r->rand, FAULT_KINDS);
		while (!(kinds >> f->kind & 1));
		f->a = (unsigned)rp_rand_below(&r->rand, r->nodes);
		f->b = (f->a + 1 + (unsigned)rp_rand_below(&r->rand, r->nodes - 1)) % r->nodes;
		if (f->kind == FAULT_LEAVE || f->kind == FAULT_RECONNECT) {
			f->a = queue;
			f->b = (unsigned)rp_rand_below(&r->rand, 3);
		}
		for (unsigned k = 0; k < BURST_MESSAGES; k++)
			run_schedule(r, at + k * BURST_STEP_NS, ACTION_BURST, queue);
		at += BURST_MESSAGES / 2 * BURST_STEP_NS;
		run_schedule(r, at, ACTION_FAULT_BEGIN, i);
		run_schedule(r, at + lasts, ACTION_FAULT_END, i);
	}
}
