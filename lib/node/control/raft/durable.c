/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Carries the records and the swaps of durable queues between the shards and the registry in Raft;
 * see durable.h. The shards and the control thread talk through mailboxes.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/intent.h>
#include <node/control/raft/durable_priv.h>
#include <node/control/raft/raft_priv.h>

#define SCRUB_NS (30 * RP_NS_PER_S)
#define SLOW_WRITE_NS RP_NS_PER_S
#define SLOW_MEMORY_NS (30 * RP_NS_PER_S)

/* The periodic exchange with a shard. */
struct tick_mail {
	struct rp_durable_settings settings;
	uint64_t free_bytes;
	bool becomes_ready;
	struct rp_durable_stats stats;
	struct rp_durable_vitals vitals;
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

/* ---- Files ---- */

static void shard_submit(
	void *ctx, enum rp_durable_worker worker, struct rp_durable_io *batch, uint32_t count)
{
	struct durable_shard *s = ctx;

	rp_durable_files_submit(s->host->files, s->index, worker, batch, count);
}

static int shard_perform(void *ctx, struct rp_durable_io *batch, uint32_t count)
{
	struct durable_shard *s = ctx;

	return rp_durable_files_perform(s->host->files, s->index, batch, count);
}

static const struct rp_durable_ops durable_ops = {
	.swap = shard_swap,
	.submit = shard_submit,
	.perform = shard_perform,
};

static void shard_on_io(void *ctx, void *worker)
{
	struct durable_shard *s = ctx;

	if (s->durable)
		rp_durable_files_complete(s->host->files, s->index,
			(enum rp_durable_worker)(uintptr_t)worker, durable_now(s));
}

static void on_io(void *ctx, uint32_t shard, enum rp_durable_worker worker)
{
	struct durable_shard *s = &((struct durable_host *)ctx)->shards[shard];

	rp_mailbox_post(rp_shard_mailbox(s->shard), shard_on_io, s, (void *)(uintptr_t)worker);
}

static void shard_on_no_space(void *ctx, void *unused)
{
	struct durable_shard *s = ctx;

	if (s->durable)
		rp_durable_set_free_bytes(s->durable, 0);
}

static void on_no_space(void *ctx, uint32_t shard)
{
	struct durable_shard *s = &((struct durable_host *)ctx)->shards[shard];

	rp_mailbox_post(rp_shard_mailbox(s->shard), shard_on_no_space, s, NULL);
}

static void on_recovering(void *ctx, uint64_t bytes)
{
	const struct rp_control_events *events = &((struct durable_host *)ctx)->ctl->config.events;

	if (events->recovering)
		events->recovering(events->ctx, bytes);
}

/* ---- Records ---- */

static void shard_on_record(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct rp_durable_mail *m = mail;

	if (s->durable)
		rp_durable_set_record(s->durable, m->name, m->record, durable_now(s));
	free(m);
}

void durable_send_changed(void *ctx)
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

/* ---- Placement ---- */

static bool reaches(void *ctx, uint64_t node)
{
	return control_peer_channel(ctx, node) != NULL;
}

static bool is_zoned(void *ctx, struct rp_span queue)
{
	const struct rp_policy *policy = ((struct rp_control *)ctx)->policy;

	return rp_policy_has_zones(policy) && !rp_policy_queue_may_leave(policy, queue, false);
}

static const struct rp_placement_ops placement_ops = {.reaches = reaches, .is_zoned = is_zoned};

static void place(struct durable_host *h, struct rp_durable_settings *settings)
{
	struct rp_control *ctl = h->ctl;
	const struct rp_placement_options options = {.rack = ctl->conf->rack,
		.zone = ctl->conf->zone,
		.rebalance_ns = ctl->conf->queues.rebalance_s * RP_NS_PER_S,
		.stop_wait_ns = ctl->conf->queues.stop_wait_s * RP_NS_PER_S};
	const struct rp_placement *p = &h->placement;

	rp_placement_tick(&h->placement, &options, settings, rp_loop_now_ns(ctl->loop));
	raft_kick(ctl->raft.host);
	ctl->durable.write_us = p->report.flags & RP_PLACE_SLOW ? p->report.write_us : 0;
	ctl->durable.others_write_us = p->others_write_us;
}

uint32_t control_durable_shared_racks(struct rp_control *ctl, struct rp_span *example)
{
	return ctl->durable.host
		       ? rp_placement_count_shared_racks(&ctl->durable.host->placement, example)
		       : 0;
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
	rp_placement_add_vitals(&s->host->placement, &m->vitals);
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
	m->vitals = rp_durable_vitals(s->durable, durable_now(s));
	rp_mailbox_post(&s->host->ctl->mailbox, on_stats, s, m);
}

static void watch_writes(struct durable_host *h)
{
	uint64_t now_ns = rp_loop_clock_ns(), *slow_ns = &h->ctl->durable.slow_ns;
	uint64_t took_ns = rp_durable_files_longest_write_ns(h->files);

	if (took_ns >= SLOW_WRITE_NS) {
		*slow_ns = took_ns;
		h->slow_until_ns = now_ns + SLOW_MEMORY_NS;
	} else if (now_ns >= h->slow_until_ns) {
		*slow_ns = 0;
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
	tick.settings.reserve_bytes = ctl->conf->queues.disk_reserve_bytes;
	tick.settings.refill_bytes_per_s = ctl->conf->queues.refill_bytes_per_s;
	place(h, &tick.settings);
	tick.free_bytes = rp_durable_files_free_bytes(h->files);
	tick.becomes_ready = ctl->raft.ready && !h->ready;
	h->ready = ctl->raft.ready;
	durable_send_changed(h);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		struct tick_mail *m = malloc(sizeof(*m));

		RP_ASSERT(m != NULL);
		memcpy(m, &tick, sizeof(tick));
		rp_mailbox_post(
			rp_shard_mailbox(h->shards[i].shard), shard_on_tick, &h->shards[i], m);
	}
	watch_writes(h);
}

/*
 * A node can exit within milliseconds of recording its intent to stop. The shards must know the
 * intent by then, or they replace the node's copies as after a crash.
 */
static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	const struct rp_span key = {
		(const uint8_t *)RP_STOP_INTENTS_KEY, sizeof(RP_STOP_INTENTS_KEY) - 1};
	struct durable_host *h = ctx;

	/* An intent is the only change of its transaction. */
	if (h->ready && count == 1 && rp_span_equal(rp_kv_version_key(events[0].kv), key))
		rp_loop_timer_in(h->ctl->loop, &h->timer, 0);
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
	const struct rp_durable_config config = {.owner = owner,
		.file_bytes = rp_durable_files_file_bytes(h->files),
		.scrub_ns = SCRUB_NS,
		.refill_clock_ns = &h->refill_clock_ns};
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
	rp_engine_set_wall_offset(rp_shard_engine(s->shard), h->ctl->config.clock->wall_offset_ns);
	return rp_durable_files_recover(
		       h->files, index, s->durable, durable_now(s), error->text, error->size)
		       ?: rp_shard_add_protocol(s->shard, &protocol);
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
	rp_loop_task_setup(&h->task, durable_send_changed, h);
	rp_loop_timer_setup(&h->timer, on_tick, h);
	rp_durable_registry_init(&h->registry, ctl->raft.host->raft, on_change, h);
	h->intents_hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = h};
	rp_kv_hook_add(ctl->raft.kv, &h->intents_hook);
	rp_placement_init(&h->placement, &h->registry, ctl->config.self.node, &placement_ops, ctl);
	owner = rp_storage_identity(ctl->raft.host->data->storage)->disk;
	h->files = rp_durable_files_open(
		&(struct rp_durable_files_config){.data_dir = ctl->conf->data_dir,
			.shards = h->shard_count,
			.owner = owner,
			.reserve_bytes = ctl->conf->queues.disk_reserve_bytes,
			.done = on_io,
			.no_space = on_no_space,
			.recovering = on_recovering,
			.ctx = h},
		error->text, error->size);
	rc = h->files ? 0 : -errno;
	for (uint32_t i = 0; rc == 0 && i < h->shard_count; i++)
		rc = shard_init(h, i, owner, error);
	return rc;
}

static void durable_fini(struct rp_control *ctl)
{
	struct durable_host *h = ctl->durable.host;

	if (!h)
		return;
	rp_durable_files_close(h->files);
	for (uint32_t i = 0; i < h->shard_count; i++) {
		if (h->shards[i].durable)
			rp_durable_destroy(h->shards[i].durable);
		h->shards[i].durable = NULL;
	}
	ctl->durable.host = NULL;
	control_components_run_mail(ctl);
	rp_kv_hook_remove(ctl->raft.kv, &h->intents_hook);
	rp_durable_registry_fini(&h->registry);
	rp_loop_task_cancel(&h->task);
	rp_loop_timer_cancel(&h->timer);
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
	rp_metrics_add(m, RP_METRIC_durable_moves, "", ctl->durable.host->placement.moves_started);
}
