/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Admin.History: returns the node's totals of the last ten minutes, so that the status page has
 * charts as soon as it opens. A timer collects the totals of the shards, one shard after another.
 * The same timer samples the faults of the network for Admin.Diagnose.
 */

#include <errno.h>
#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include <net/port/port.h>
#include <node/admin/admin_priv.h>

#define INTERVAL_NS (2 * RP_NS_PER_S)
#define SAMPLES_MAX 301
/* The samples of the faults span one minute. */
#define FAULT_SAMPLES_MAX 31

struct admin_history {
	struct rp_loop_timer timer;
	/** The shard fills this snapshot, which leaves out the queues and is therefore cheap. */
	struct rp_datapath_snapshot snapshot;
	uint32_t shard;			 /**< the shard that is being asked */
	Ringpost__V1__HistorySample sum; /**< the totals of the shards before that shard */
	uint64_t count;			 /**< the samples taken; sample i is at i % SAMPLES_MAX */
	Ringpost__V1__HistorySample samples[SAMPLES_MAX];
	/** The same for the faults. The samples that have not been taken yet are zero. */
	struct admin_network_faults faults_sum, faults[FAULT_SAMPLES_MAX];
};

static void totals_add(Ringpost__V1__HistorySample *sum, const struct rp_queues_totals *t)
{
	const struct rp_queue_counters *c = &t->counters;

	sum->messages += t->messages;
	sum->published += c->puts;
	sum->delivered += c->deliveries_local + c->deliveries_remote;
	sum->acked += c->outcomes[RP_QUEUE_ACKED] + c->outcomes[RP_QUEUE_COMPLETED];
	sum->refused += rp_queue_refusals(c);
	sum->failed += c->jobs_unsuccessful + c->job_faults + c->task_attempts_failed;
	for (unsigned i = 0; i < RP_QUEUE_TIMES_BUCKETS; i++)
		sum->waits += t->wait.buckets[i];
	sum->wait_sum_us += t->wait.sum_ns / RP_NS_PER_US;
}

static void shard_faults_add(struct admin_network_faults *sum, const struct rp_datapath_snapshot *s)
{
	sum->no_route += s->tcp.drop_no_route;
	sum->excess_syns += s->tcp.cookies_sent + s->tcp.listen_overflow;
	sum->good_cookies += s->tcp.cookies_good;
	for (unsigned i = 0; i < RP_LINK_REFUSAL_COUNT; i++)
		sum->link_handshakes += s->links.refused[i];
}

static void node_faults_add(struct admin_network_faults *sum, const struct rp_admin *admin)
{
	for (uint32_t i = 0; i < admin->config.port_count; i++)
		sum->rx_missed[i] = rp_port_counters(admin->config.ports[i])->nic_rx_missed;
	if (admin->nats_state)
		sum->nats_handshakes = admin->nats_state(admin->nats_ctx).handshakes_failed;
}

struct admin_network_faults admin_history_faults(const struct rp_admin *admin)
{
	const struct admin_history *h = admin->history;
	const struct admin_network_faults *oldest = &h->faults[h->count % FAULT_SAMPLES_MAX];
	struct admin_network_faults f =
		h->faults[(h->count + FAULT_SAMPLES_MAX - 1) % FAULT_SAMPLES_MAX];

	f.no_route -= oldest->no_route;
	for (uint32_t i = 0; i < admin->config.port_count; i++)
		f.rx_missed[i] -= oldest->rx_missed[i];
	f.excess_syns -= oldest->excess_syns;
	f.good_cookies -= oldest->good_cookies;
	f.link_handshakes -= oldest->link_handshakes;
	f.nats_handshakes -= oldest->nats_handshakes;
	return f;
}

static void on_history_snapshot(void *ctx);

/* Asks the next shard. If the shard's ring is full, the history skips this sample. */
static void shard_ask(struct rp_admin *admin)
{
	struct admin_history *h = admin->history;

	if (rp_queue_proxy_snapshot(
		    admin->queue_proxy, h->shard, &h->snapshot, on_history_snapshot, admin) != 0)
		rp_loop_timer_in(admin->loop, &h->timer, INTERVAL_NS);
	admin_kick(admin);
}

static void on_history_snapshot(void *ctx)
{
	struct rp_admin *admin = ctx;
	struct admin_history *h = admin->history;

	totals_add(&h->sum, &h->snapshot.queue);
	shard_faults_add(&h->faults_sum, &h->snapshot);
	if (++h->shard < admin->config.self.shards) {
		shard_ask(admin);
		return;
	}
	node_faults_add(&h->faults_sum, admin);
	h->faults[h->count % FAULT_SAMPLES_MAX] = h->faults_sum;
	h->sum.at_us = rp_loop_now_ns(admin->loop) / RP_NS_PER_US;
	h->samples[h->count++ % SAMPLES_MAX] = h->sum;
	rp_loop_timer_in(admin->loop, &h->timer, INTERVAL_NS);
}

static void on_history_timer(void *ctx)
{
	struct rp_admin *admin = ctx;

	if (admin_node_state(admin).stopping)
		return;
	ringpost__v1__history_sample__init(&admin->history->sum);
	admin->history->faults_sum = (struct admin_network_faults){0};
	admin->history->shard = 0;
	shard_ask(admin);
}

static void on_history(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	Ringpost__V1__HistoryRequest *q = ringpost__v1__history_request__unpack(NULL, length, data);
	Ringpost__V1__HistoryReply r = RINGPOST__V1__HISTORY_REPLY__INIT;
	Ringpost__V1__HistorySample *list[SAMPLES_MAX];
	struct rp_admin *admin = ctx;
	struct admin_history *h = admin->history;

	if (admin_reject_malformed(call, q))
		return;
	for (uint64_t i = h->count - RP_MIN(h->count, (uint64_t)SAMPLES_MAX); i < h->count; i++)
		if (h->samples[i % SAMPLES_MAX].at_us > q->after_us)
			list[r.n_samples++] = &h->samples[i % SAMPLES_MAX];
	r.node = admin->config.self.node;
	r.samples = list;
	r.now_us = rp_loop_now_ns(admin->loop) / RP_NS_PER_US;
	r.wall_us = admin_now(admin).wall_us;
	r.incarnation = admin->config.self.boot;
	admin_reply(call, &r.base);
	ringpost__v1__history_request__free_unpacked(q, NULL);
}

int admin_history_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {{"History", {.on_message = on_history}}};

	admin->history = calloc(1, sizeof(*admin->history));
	if (!admin->history)
		return -ENOMEM;
	rp_loop_timer_setup(&admin->history->timer, on_history_timer, admin);
	rp_loop_timer_in(admin->loop, &admin->history->timer, INTERVAL_NS);
	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

void admin_history_fini(struct rp_admin *admin)
{
	if (admin->history)
		rp_loop_timer_cancel(&admin->history->timer);
	free(admin->history);
}
