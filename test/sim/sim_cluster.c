/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs producers and consumers on a cluster that suffers random faults (cluster_faults.c).
 *
 *   sim_cluster [--seed N] [--seeds COUNT] [--kinds MASK] [--chained] [--trace MSG] [--verbose]
 *
 * The seed determines the cluster's shape, the faults and the traffic. Each run checks that:
 *
 * - no accepted message is lost, unless a node that stored the message crashed;
 * - no message is redelivered while its previous consumer may still ack the message;
 * - first deliveries are in the order of the puts at each node (cluster_order.c);
 * - after the faults have ended, the nodes' stores are equal, all streams close, every queue works,
 *   and no buffer has leaked;
 * - no node floods another node with control messages.
 */

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/log.h>

#include "sim_cluster.h"

/* The most control messages that a shard may send in a run. A few thousand are normal. */
#define CONTROLS_MAX 200000

static void queue_name(unsigned queue, char out[16])
{
	snprintf(out, 16, "q%u", queue);
}

/* ---- clients ---- */

static void put(struct run *r, unsigned q)
{
	unsigned i = r->count;
	struct message *m = &r->messages[i];
	char queue[16], tail[16];
	uint32_t value = i;

	if (r->faults_ended || r->count == MESSAGES_MAX - QUEUES)
		return;
	m->put_ns = sim_now(r->sim);
	m->queue = q;
	m->node = (unsigned)rp_rand_below(&r->rand, r->nodes);
	queue_name(m->queue, queue);
	snprintf(tail, sizeof(tail), "m%u", i);
	m->put = sim_put(r->sim, m->node, queue, tail, &value, sizeof(value),
			 token_of(ACTION_PUT, i)) == 0;
	if (!m->put)
		return;
	order_put(r, i);
	r->count++;
}

static void acknowledge(struct run *r, unsigned i)
{
	struct message *m = &r->messages[i];
	struct consumer *c = &r->consumers[m->consumer];
	char queue[16];

	if (m->acked || m->released)
		return;
	if (c->handle == 0) {
		/* The consumer is about to resume, so try again later. */
		if (c->resumes || c->returns)
			run_schedule(r, 200 * RP_NS_PER_MS, ACTION_ACK, i);
		return;
	}
	queue_name(m->queue, queue);
	m->maybe_acked = true;
	if (sim_ack(r->sim, c->node, queue, m->idx, c->uuid, token_of(ACTION_ACK, i)) != 0)
		run_schedule(r, 200 * RP_NS_PER_MS, ACTION_ACK, i);
}

static void open_consumer(struct run *r, unsigned k)
{
	struct consumer *c = &r->consumers[k];
	char queue[16];

	if (c->handle != 0 || (c->queue < SINGLE_QUEUES && k % 3 > 0))
		return;
	if (c->resumes)
		c->node = (c->node + 1) % r->nodes;
	if (sim_is_down(r->sim, c->node)) {
		if (c->resumes)
			run_schedule(r, 100 * RP_NS_PER_MS, ACTION_OPEN, k);
		return;
	}
	queue_name(c->queue, queue);
	c->handle = ++r->handles << 16 | k;
	if (sim_consumer_resume(r->sim, c->node, queue, c->uuid, c->handle,
		    c->resumes || c->returns ? c->revision + 1 : 0) == 0) {
		c->generation += !c->resumes && !c->returns;
		c->resumes = c->returns = false;
		return;
	}
	/* The consumer missed its chance to resume. */
	if (c->returns)
		consumer_release(r, k);
	c->handle = 0;
	run_schedule(r, (c->resumes ? 100 : 500) * RP_NS_PER_MS, ACTION_OPEN, k);
}

static void on_answered(void *ctx, unsigned node, uint64_t token, const struct rp_result *a)
{
	struct run *r = ctx;
	unsigned i = (unsigned)token;
	struct message *m = &r->messages[i];

	if (token >> 32 == ACTION_PUT) {
		if (i == r->trace)
			run_log(r, "message %u: put at node %u: %s", i, node,
				rp_qstatus_name(a->status));
		m->answered = true;
		m->accepted = a->status == RP_Q_OK;
		order_put_completed(r, i);
		return;
	}
	if (i == r->trace)
		run_log(r, "message %u: ack at node %u: %s, deleted %u", i, node,
			rp_qstatus_name(a->status), a->deleted);
	if (m->released)
		return;
	if (a->status == RP_Q_OK) {
		/* If nothing was deleted, the message no longer belongs to this consumer. */
		m->acked = a->deleted > 0;
		m->released = !m->acked;
		return;
	}
	/* Retry after a temporary error. Other refusals are final. */
	if (a->status == RP_Q_UNREACHABLE || a->status == RP_Q_NO_DISPATCHER ||
		a->status == RP_Q_STOPPING)
		run_schedule(r, 300 * RP_NS_PER_MS, ACTION_ACK, i);
	else
		run_log(r, "ack of message %u at node %u: %s", i, node, rp_qstatus_name(a->status));
}

/*
 * Fails the run if a message is redelivered while its previous consumer may still ack the message.
 */
static void check_second(struct run *r, unsigned i, unsigned k, uint32_t attempt)
{
	struct message *m = &r->messages[i];

	if (m->deliveries == 0 || m->released)
		return;
	/*
	 * A consumer that failed over during a network fault may receive a duplicate, because its
	 * previous node could not report the delivery.
	 */
	if (k == m->consumer && m->delivered_at != r->consumers[k].node &&
		(r->consumers[k].evicted_ns <= r->connected_since_ns ||
			r->consumers[k].evicted_while_cut))
		return;
	fail(r,
		"message %u of q%u was delivered to consumer %u at node %u, then (attempt %u) to %u "
		"at node %u, while the first consumer could still ack it%s",
		i, m->queue, m->consumer, r->consumers[m->consumer].node, attempt, k,
		r->consumers[k].node, m->acked ? " (and had acked it)" : "");
}

static void on_delivered(void *ctx, unsigned node, uint64_t handle, const struct rp_delivery *d,
	const uint8_t *value, size_t length)
{
	struct run *r = ctx;
	unsigned k = (unsigned)(handle & 0xffff);
	struct consumer *c = &r->consumers[k];
	struct message *m;
	uint32_t i;

	if (c->handle != handle)
		return; /* The watch closed while the delivery was under way. */
	if (length != sizeof(i) || (memcpy(&i, value, sizeof(i)), i >= r->count)) {
		fail(r, "a consumer received a message that was never put");
		return;
	}
	m = &r->messages[i];
	if (i == r->trace)
		run_log(r,
			"message %u: delivered at node %u to consumer %u, idx %" PRIx64
			", attempt %u",
			i, node, k, d->message_id, d->attempt);
	if (m->queue != c->queue)
		fail(r, "message %u of q%u was delivered to a consumer of q%u", i, m->queue,
			c->queue);
	check_second(r, i, k, d->attempt);
	if (m->deliveries == 0)
		order_delivered(r, i, k, d->attempt);
	m->deliveries++;
	c->revision = d->revision;
	m->consumer = k;
	m->delivered_at = node;
	m->idx = d->message_id;
	m->released = false;
	sim_consumer_written(r->sim, node, handle, d->message_id);
	/* Some acks are slow, so that faults hit unacked messages. */
	run_schedule(r,
		rp_rand_below(&r->rand,
			rp_rand_below(&r->rand, 8) == 0 ? 8 * RP_NS_PER_S : 20 * RP_NS_PER_MS),
		ACTION_ACK, i);
}

static void on_withdrawn(void *ctx, unsigned node, uint64_t handle, uint64_t idx)
{
	struct run *r = ctx;
	unsigned k = (unsigned)(handle & 0xffff);

	for (unsigned i = 0; i < r->count; i++) {
		struct message *m = &r->messages[i];

		if (m->deliveries == 0 || m->consumer != k || m->idx != idx)
			continue;
		m->released = true;
		if (i == r->trace)
			run_log(r, "message %u: withdrawn from consumer %u", i, k);
	}
}

static void on_ended(void *ctx, unsigned node, uint64_t handle, const char *reason)
{
	struct run *r = ctx;
	unsigned k = (unsigned)(handle & 0xffff);

	if (r->consumers[k].handle != handle)
		return;
	run_log(r, "consumer %u at node %u was disconnected: %s", k, node, reason);
	if (strcmp(reason, RP_BROKER_TEXT_DRAINING) == 0 && r->consumers[k].revision > 0) {
		/*
		 * An evicted consumer keeps its unacked messages when it resumes at another node.
		 */
		r->consumers[k].handle = 0;
		r->consumers[k].resumes = true;
		r->consumers[k].evicted_ns = sim_now(r->sim);
		r->consumers[k].evicted_while_cut = r->cut[node] != 0;
		run_schedule(r, 50 * RP_NS_PER_MS, ACTION_OPEN, k);
		return;
	}
	consumer_release(r, k);
	run_schedule(r, RP_NS_PER_S, ACTION_OPEN, k);
}

static void on_timer(void *ctx, uint64_t id)
{
	struct run *r = ctx;
	unsigned i = (unsigned)id;

	switch ((enum action)(id >> 32)) {
	case ACTION_PUT:
		put(r, (unsigned)rp_rand_below(&r->rand, QUEUES));
		if (!r->faults_ended)
			run_schedule(r, rp_rand_below(&r->rand, 100 * RP_NS_PER_MS), ACTION_PUT, 0);
		return;
	case ACTION_BURST:
		put(r, i);
		return;
	case ACTION_ACK:
		acknowledge(r, i);
		return;
	case ACTION_OPEN:
		open_consumer(r, i);
		return;
	case ACTION_FAULT_BEGIN:
	case ACTION_FAULT_END:
		faults_set(r, i, id >> 32 == ACTION_FAULT_BEGIN);
		return;
	case ACTION_CHECK_MEMBERSHIP:
		order_check_membership(r);
		return;
	}
}

/* ---- running a seed ---- */

static bool joined(void *ctx)
{
	return sim_is_joined(((struct run *)ctx)->sim);
}

/* Returns true if the cluster still owes the delivery or the ack of a message. */
static bool is_outstanding(const struct message *m)
{
	return m->accepted && !m->excused && !m->acked && !(m->released && m->maybe_acked);
}

static bool settled(const struct run *r)
{
	for (unsigned i = 0; i < r->count; i++)
		if (is_outstanding(&r->messages[i]))
			return r->fault[0] != '\0';
	return true;
}

/* Checks the state of the cluster after all traffic has ended and idle streams have closed. */
static void check_end(struct run *r)
{
	char why[400];

	for (unsigned i = 0; i < r->count; i++) {
		const struct message *m = &r->messages[i];

		if (is_outstanding(m))
			fail(r, "message %u of q%u, accepted at node %u, %s", i, m->queue, m->node,
				m->deliveries == 0 ? "was never delivered"
				: m->released ? "was released by its consumer and never redelivered"
					      : "could not be acked");
	}
	order_check(r);
	for (unsigned n = 1; n < r->nodes; n++)
		if (!sim_stores_equal(r->sim, 0, n, why, sizeof(why)))
			fail(r, "stores differ: %s", why);
	for (unsigned n = 0; n < r->nodes; n++)
		for (unsigned s = 0; s < r->shards; s++) {
			struct rp_engine *e = sim_engine(r->sim, n, s);
			const char *audit = rp_queue_audit(rp_engine_queues(e));
			struct rp_deliver_info info;
			struct rp_queue_totals t;

			rp_deliver_info(rp_engine_deliver(e), 0, &info);
			rp_queue_get_totals(rp_engine_queues(e), &t);
			if (info.streams_out > 0 || info.streams_in > 0 || info.messages > 0)
				fail(r, "node %u shard %u has %u+%u streams, %u messages on them",
					n, s, info.streams_out, info.streams_in, info.messages);
			if (t.requests > 0)
				fail(r, "node %u shard %u: %u requests have no response", n, s,
					t.requests);
			if (rp_deliver_counters(rp_engine_deliver(e))->controls_framed >
				CONTROLS_MAX)
				fail(r, "node %u shard %u sent too many control messages", n, s);
			if (audit)
				fail(r, "node %u shard %u: %s", n, s, audit);
		}
}

/* Checks that every queue still accepts and delivers a message after the faults have ended. */
static void check_alive(struct run *r)
{
	unsigned first = r->count;

	for (unsigned q = 0; q < QUEUES; q++) {
		struct message *m = &r->messages[r->count];
		uint32_t value = r->count;
		char queue[16];

		*m = (struct message){.queue = q, .node = q % r->nodes, .put_ns = sim_now(r->sim)};
		queue_name(q, queue);
		if (sim_put(r->sim, m->node, queue, "last", &value, sizeof(value),
			    token_of(ACTION_PUT, r->count)) != 0)
			fail(r, "a put at node %u could not start after the faults had ended",
				m->node);
		order_put(r, r->count);
		r->count++;
	}
	sim_run_until(r->sim, sim_now(r->sim) + 20 * RP_NS_PER_S, NULL, NULL);
	for (unsigned i = first; i < r->count; i++)
		if (!r->messages[i].accepted || !r->messages[i].acked)
			fail(r, "q%u is stuck: a put at node %u was %s", r->messages[i].queue,
				r->messages[i].node,
				!r->messages[i].answered   ? "never completed"
				: !r->messages[i].accepted ? "refused"
							   : "not delivered");
}

/* Runs the phases of a seed: joining, traffic with faults, recovery, and the final checks. */
static void drive(struct run *r, unsigned kinds)
{
	if (!sim_run_until(r->sim, sim_now(r->sim) + 30 * RP_NS_PER_S, joined, r)) {
		fail(r, "the nodes did not join within 30 s");
		return;
	}
	order_check_membership(r);
	for (unsigned k = 0; k < CONSUMERS_MAX; k++) {
		struct consumer *c = &r->consumers[k];

		c->queue = k / 3;
		c->node = (unsigned)rp_rand_below(&r->rand, r->nodes);
		for (unsigned b = 0; b < RP_UUID_BYTES; b++)
			c->uuid[b] = (uint8_t)rp_rand_u64(&r->rand);
		open_consumer(r, k);
	}
	faults_schedule(r, kinds);
	run_schedule(r, 0, ACTION_PUT, 0);
	sim_run_until(r->sim, sim_now(r->sim) + FAULT_PERIOD_NS + 14 * RP_NS_PER_S, NULL, NULL);
	r->faults_ended = true;
	faults_clear(r);
	if (!sim_run_until(r->sim, sim_now(r->sim) + 120 * RP_NS_PER_S, joined, r))
		fail(r, "the nodes did not join again within 120 s");
	for (unsigned k = 0; k < CONSUMERS_MAX; k++)
		open_consumer(r, k);
	for (unsigned s = 0; s < 120 && !settled(r); s++)
		sim_run_until(r->sim, sim_now(r->sim) + RP_NS_PER_S, NULL, NULL);
	check_alive(r);
	sim_run_until(r->sim, sim_now(r->sim) + 70 * RP_NS_PER_S, NULL, NULL);
	check_end(r);
}

static bool run_seed(uint64_t seed, unsigned kinds, unsigned trace, bool chained, bool verbose)
{
	struct run *r = calloc(1, sizeof(*r));
	struct sim_options options = {
		.nodes = 3 + seed % 2,
		.shards = seed % 3 == 0 ? 4 : 1 + seed % 2,
		.seed = seed,
		.network = {.drop = 0.002,
			.reorder = 0.002,
			.reorder_ns = 50000,
			.delay_ns = 20000},
		.call_delay_ns = 200000,
		.unary_fallback = seed % 5 != 0,
		.message_bytes_max = 1 << 16,
		.verbose = verbose,
	};
	struct sim_hooks hooks = {.ctx = r,
		.answered = on_answered,
		.delivered = on_delivered,
		.withdrawn = on_withdrawn,
		.ended = on_ended,
		.timer = on_timer};
	const char *leak;
	bool ok;

	RP_ASSERT(r != NULL);
	options.links = options.shards == 4 ? 2 : 1;
	options.stacks = options.shards == 4 ? SIM_STACKS_RSS : SIM_STACKS_ONE;
	r->rand = (struct rp_rand){seed * 3 + 1};
	r->nodes = options.nodes;
	r->shards = options.shards;
	r->links = options.links;
	r->connected_since_ns = RP_NEVER;
	r->verbose = verbose;
	r->chained = chained;
	r->trace = trace;
	r->sim = sim_create(&options, &hooks);
	drive(r, kinds);
	leak = sim_destroy(r->sim);
	if (leak)
		fail(r, "%s", leak);
	ok = r->fault[0] == '\0';
	if (!ok)
		printf("FAILED seed %" PRIu64 ": %s\nreplay: sim_cluster --seed %" PRIu64
		       " --kinds 0x%x%s --verbose\n",
			seed, r->fault, seed, kinds, chained ? " --chained" : "");
	else if (verbose)
		printf("seed %" PRIu64 ": %u messages\n", seed, r->count);
	fflush(stdout);
	free(r);
	return ok;
}

int main(int argc, char **argv)
{
	uint64_t seed = 1, seeds = 1, failed = 0;
	unsigned kinds = faults_valid_kinds(UINT32_MAX);
	unsigned trace = UINT32_MAX;
	bool chained = false, verbose = false;

	for (int i = 1; i < argc; i++) {
		const char *v = i + 1 < argc ? argv[i + 1] : "";

		if (!strcmp(argv[i], "--verbose")) {
			verbose = true;
			continue;
		}
		if (!strcmp(argv[i], "--chained")) {
			chained = true;
			continue;
		}
		i++;
		if (!strcmp(argv[i - 1], "--seed"))
			seed = strtoull(v, NULL, 10);
		else if (!strcmp(argv[i - 1], "--seeds"))
			seeds = strtoull(v, NULL, 10);
		else if (!strcmp(argv[i - 1], "--trace"))
			trace = (unsigned)strtoul(v, NULL, 10);
		else if (!strcmp(argv[i - 1], "--kinds"))
			kinds = faults_valid_kinds((unsigned)strtoul(v, NULL, 0));
		else
			return fprintf(stderr, "unknown argument %s\n", argv[i - 1]), 2;
	}
	if (kinds == 0)
		return fprintf(stderr, "--kinds selects no valid kind of fault\n"), 2;
	rp_log_set_level(verbose ? RP_LOG_WARNING : RP_LOG_CRIT);
	sim_eal_start();
	for (uint64_t s = seed; s < seed + seeds; s++)
		failed += !run_seed(s, kinds, trace, chained, verbose);
	printf("%" PRIu64 " passed, %" PRIu64 " failed\n", seeds - failed, failed);
	return failed ? 1 : 0;
}
