/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Carries the records and the swaps of durable queues between the shards and the registry in Raft;
 * see durable.h. The shards and the control thread talk through mailboxes.
 */

#include <stdlib.h>

#include <base/util/assert.h>
#include <node/control/durable_priv.h>
#include <node/control/raft_priv.h>

#define SLOW_WRITE_NS RP_NS_PER_S
#define SLOW_MEMORY_NS (30 * RP_NS_PER_S)

/* The periodic exchange with a shard. */
struct tick_mail {
	struct rp_durable_settings settings;
	uint64_t free_bytes;
	bool becomes_ready;
	struct rp_durable_stats stats;
};

/* ---- Proposals ---- */

static void propose(void *ctx, void *mail)
{
	struct rp_control *ctl = ctx;

	if (ctl->durable.host) {
		rp_durable_registry_propose(&ctl->durable.host->registry, mail, NULL);
		raft_kick(ctl->raft.host);
	}
	free(mail);
}

static void shard_swap(
	void *ctx, struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct rp_control *ctl = ((struct durable_shard *)ctx)->host->ctl;

	rp_mailbox_post(&ctl->mailbox, propose, ctl, rp_durable_swap_mail(name, expected, record));
}

static const struct rp_durable_ops durable_ops = {
	.swap = shard_swap,
	.write = durable_files_write,
	.read = durable_files_read,
};

/* ---- Records ---- */

static void shard_on_record(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct rp_durable_mail *m = mail;

	if (s->durable)
		rp_durable_set_record(s->durable, m->name, m->record, durable_now(s));
	free(m);
}

/* Sends the present values of the records that have changed to their shards. */
static void send_changed(void *ctx)
{
	struct durable_host *h = ctx;
	struct rp_durable_mail *m;

	while ((m = rp_durable_registry_next(&h->registry))) {
		uint32_t hash = rp_queue_hash(m->name.data, m->name.length);
		struct durable_shard *s = &h->shards[rp_hash_pick(hash, h->shard_count)];

		rp_mailbox_post(rp_shard_mailbox(s->shard), shard_on_record, s, m);
	}
}

static void on_change(void *ctx)
{
	struct durable_host *h = ctx;

	rp_loop_task_post(h->ctl->loop, &h->task);
}

/* ---- The periodic exchange ---- */

static void on_stats(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct rp_durable_stats *sum = &s->host->ctl->durable.stats;
	struct tick_mail *m = mail;

#define X(name, help) sum->name += m->stats.name - s->stats.name;
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
	s->stats = m->stats;
	free(m);
}

static void shard_on_tick(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct tick_mail *m = mail;

	rp_durable_configure(s->durable, &m->settings);
	rp_durable_set_free_bytes(s->durable, m->free_bytes);
	if (m->becomes_ready)
		rp_durable_set_ready(s->durable, durable_now(s));
	rp_durable_stats(s->durable, durable_now(s), &m->stats);
	rp_mailbox_post(&s->host->ctl->mailbox, on_stats, s, m);
}

static void watch_writes(struct durable_host *h)
{
	uint64_t now_ns = rp_loop_clock_ns(), *slow_ns = &h->ctl->durable.slow_ns;

	if (now_ns >= h->slow_until_ns)
		*slow_ns = 0;
	for (uint32_t i = 0; i < h->shard_count; i++) {
		uint64_t began_ns = atomic_load(&h->shards[i].write_began_ns);
		uint64_t took_ns = atomic_exchange(&h->shards[i].write_longest_ns, 0);

		if (began_ns != 0 && began_ns < now_ns)
			took_ns = RP_MAX(took_ns, now_ns - began_ns);
		if (took_ns >= SLOW_WRITE_NS) {
			*slow_ns = took_ns;
			h->slow_until_ns = now_ns + SLOW_MEMORY_NS;
		}
	}
}

static void on_tick(void *ctx)
{
	struct durable_host *h = ctx;
	struct rp_control *ctl = h->ctl;
	struct tick_mail tick;

	rp_loop_timer_in(ctl->loop, &h->timer, RP_NS_PER_S);
	/* The shards compare settings together with their padding. */
	memset(&tick, 0, sizeof(tick));
	tick.settings.queues_max =
		(ctl->conf->queues.durable_max + h->shard_count - 1) / h->shard_count;
	tick.settings.reserve_bytes = h->reserve_bytes;
	rp_durable_registry_nodes(&h->registry, &tick.settings);
	tick.free_bytes = durable_files_free_bytes(h);
	tick.becomes_ready = ctl->raft.ready && !h->ready;
	h->ready = ctl->raft.ready;
	send_changed(h);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		struct tick_mail *m = malloc(sizeof(*m));

		RP_ASSERT(m != NULL);
		memcpy(m, &tick, sizeof(tick));
		rp_mailbox_post(
			rp_shard_mailbox(h->shards[i].shard), shard_on_tick, &h->shards[i], m);
	}
	watch_writes(h);
}

void control_durable_update(struct rp_control *ctl)
{
	if (ctl->durable.host)
		on_tick(ctl->durable.host);
}

/* ---- The shards' loops ---- */

static bool shard_receive(void *ctx, uint64_t now_ns)
{
	return false;
}

static bool shard_flush(void *ctx, uint64_t now_ns)
{
	struct durable_shard *s = ctx;

	s->flush_ns = rp_durable_flush(s->durable, now_ns);
	return false;
}

static uint64_t shard_sleep_begin(void *ctx, uint64_t now_ns)
{
	return ((struct durable_shard *)ctx)->flush_ns;
}

/* ---- The component ---- */

static int shard_init(
	struct durable_host *h, uint32_t index, uint64_t owner, struct control_error *error)
{
	const struct rp_durable_config config = {.owner = owner, .file_bytes = h->file_bytes};
	struct durable_shard *s = &h->shards[index];
	const struct rp_protocol protocol = {.receive = shard_receive,
		.flush = shard_flush,
		.sleep_begin = shard_sleep_begin,
		.fd = -1,
		.ctx = s};

	s->host = h;
	s->index = index;
	s->shard = h->ctl->config.shards[index];
	s->durable = rp_durable_create(
		rp_engine_queues(rp_shard_engine(s->shard)), &config, &durable_ops, s);
	return durable_files_start(s, error) ?: rp_shard_add_protocol(s->shard, &protocol);
}

static int durable_init(struct rp_control *ctl, struct control_error *error)
{
	struct durable_host *h;
	uint64_t owner;
	int rc;

	if (!ctl->raft.host || !ctl->config.shards)
		return 0;
	h = ctl->durable.host = calloc(1, sizeof(*h));
	RP_ASSERT(h != NULL);
	h->ctl = ctl;
	h->shard_count = ctl->config.self.shards;
	pthread_mutex_init(&h->ballast_lock, NULL);
	rp_loop_task_setup(&h->task, send_changed, h);
	rp_loop_timer_setup(&h->timer, on_tick, h);
	rp_durable_registry_init(&h->registry, ctl->raft.host->raft, on_change, h);
	owner = rp_storage_identity(ctl->raft.host->data->storage)->disk;
	rc = durable_files_open(h, owner, error);
	for (uint32_t i = 0; rc == 0 && i < h->shard_count; i++)
		rc = shard_init(h, i, owner, error);
	return rc;
}

static void durable_fini(struct rp_control *ctl)
{
	struct durable_host *h = ctl->durable.host;

	if (!h)
		return;
	durable_files_close(h);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		if (h->shards[i].durable)
			rp_durable_destroy(h->shards[i].durable);
		h->shards[i].durable = NULL;
	}
	ctl->durable.host = NULL;
	control_components_run_mail(ctl);
	rp_durable_registry_fini(&h->registry);
	rp_loop_task_cancel(&h->task);
	rp_loop_timer_cancel(&h->timer);
	pthread_mutex_destroy(&h->ballast_lock);
	free(h);
}

const struct control_component control_durable_component = {
	.name = "durable queues",
	.init = durable_init,
	.fini = durable_fini,
};

void control_durable_metrics(struct rp_control *ctl, struct rp_metrics *m)
{
	if (!ctl->durable.host)
		return;
#define X(name, help) rp_metrics_add(m, RP_METRIC_durable_##name, "", ctl->durable.stats.name);
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
}
