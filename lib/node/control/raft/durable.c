/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Carries the records and the swaps of durable queues between the shards and the registry in Raft;
 * see durable.h. The shards and the control thread talk through mailboxes.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <durable/placement/intent.h>
#include <node/control/raft/durable.h>
#include <node/control/raft/durable_priv.h>
#include <node/metrics/metrics.h>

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
	struct control_durable *d = ctx;

	if (d->is_running) {
		rp_durable_registry_propose(&d->registry, mail, NULL);
		control_raft_kick(d->member);
	}
	free(mail);
}

static void shard_swap(
	void *ctx, struct rp_span name, uint64_t expected, const struct rp_durable_record *record)
{
	struct control_durable *d = ((struct durable_shard *)ctx)->host;

	rp_mailbox_post(&d->env->mailbox, propose, d, rp_durable_swap_mail(name, expected, record));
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
	struct durable_shard *s = &((struct control_durable *)ctx)->shards[shard];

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
	struct durable_shard *s = &((struct control_durable *)ctx)->shards[shard];

	rp_mailbox_post(rp_shard_mailbox(s->shard), shard_on_no_space, s, NULL);
}

static void on_recovering(void *ctx, uint64_t bytes)
{
	const struct rp_control_events *events =
		&((struct control_durable *)ctx)->env->config.events;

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

/* Sends the records that have changed to their shards. */
static void durable_send_changed(void *ctx)
{
	struct control_durable *d = ctx;
	struct rp_durable_mail *m;

	while ((m = rp_durable_registry_next(&d->registry))) {
		uint32_t hash = rp_queue_hash(m->name.data, m->name.length);
		struct durable_shard *s = &d->shards[rp_hash_pick(hash, d->shard_count)];

		rp_mailbox_post(rp_shard_mailbox(s->shard), shard_on_record, s, m);
	}
}

static void on_change(void *ctx)
{
	struct control_durable *d = ctx;

	rp_loop_task_post(d->env->loop, &d->task);
}

/* ---- Placement ---- */

static bool reaches(void *ctx, uint64_t node)
{
	struct control_durable *d = ctx;

	return control_peer_channel(d->peers, node) != NULL;
}

static bool is_zoned(void *ctx, struct rp_span queue)
{
	struct control_durable *d = ctx;
	const struct rp_policy *policy = control_prefix_policy(d->stores);

	return rp_policy_has_zones(policy) && !rp_policy_queue_may_leave(policy, queue, false);
}

static const struct rp_placement_ops placement_ops = {.reaches = reaches, .is_zoned = is_zoned};

static void place(struct control_durable *d, struct rp_durable_settings *settings)
{
	const struct rp_placement_options options = {.rack = d->env->conf->rack,
		.zone = d->env->conf->zone,
		.rebalance_ns = d->env->conf->queues.rebalance_s * RP_NS_PER_S,
		.stop_wait_ns = d->env->conf->queues.stop_wait_s * RP_NS_PER_S};
	const struct rp_placement *p = &d->placement;

	rp_placement_tick(&d->placement, &options, settings, rp_loop_now_ns(d->env->loop));
	control_raft_kick(d->member);
	d->report.write_us = p->report.flags & RP_PLACE_SLOW ? p->report.write_us : 0;
	d->report.others_write_us = p->others_write_us;
}

uint32_t control_durable_shared_racks(struct control_durable *d, struct rp_span *example)
{
	return d->is_running ? rp_placement_count_shared_racks(&d->placement, example) : 0;
}

/* ---- The periodic exchange ---- */

static void on_stats(void *ctx, void *mail)
{
	struct durable_shard *s = ctx;
	struct rp_durable_stats *sum = &s->host->report.stats;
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
	rp_mailbox_post(&s->host->env->mailbox, on_stats, s, m);
}

static void watch_writes(struct control_durable *d)
{
	uint64_t now_ns = rp_loop_clock_ns(), *slow_ns = &d->report.slow_ns;
	uint64_t took_ns = rp_durable_files_longest_write_ns(d->files);

	if (took_ns >= SLOW_WRITE_NS) {
		*slow_ns = took_ns;
		d->slow_until_ns = now_ns + SLOW_MEMORY_NS;
	} else if (now_ns >= d->slow_until_ns) {
		*slow_ns = 0;
	}
}

static void on_tick(void *ctx)
{
	struct control_durable *d = ctx;
	struct tick_mail tick;

	rp_loop_timer_in(d->env->loop, &d->timer, RP_NS_PER_S);
	/* The shards compare settings together with their padding. */
	memset(&tick, 0, sizeof(tick));
	tick.settings.queues_max =
		(d->env->conf->queues.durable_max + d->shard_count - 1) / d->shard_count;
	tick.settings.reserve_bytes = d->env->conf->queues.disk_reserve_bytes;
	tick.settings.refill_bytes_per_s = d->env->conf->queues.refill_bytes_per_s;
	place(d, &tick.settings);
	tick.free_bytes = rp_durable_files_free_bytes(d->files);
	tick.becomes_ready = d->raft->ready && !d->ready;
	d->ready = d->raft->ready;
	durable_send_changed(d);
	for (uint32_t i = 0; i < d->shard_count; i++) {
		struct tick_mail *m = malloc(sizeof(*m));

		RP_ASSERT(m != NULL);
		memcpy(m, &tick, sizeof(tick));
		rp_mailbox_post(
			rp_shard_mailbox(d->shards[i].shard), shard_on_tick, &d->shards[i], m);
	}
	watch_writes(d);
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
	struct control_durable *d = ctx;

	/* An intent is the only change of its transaction. */
	if (d->ready && count == 1 && rp_span_equal(rp_kv_version_key(events[0].kv), key))
		rp_loop_timer_in(d->env->loop, &d->timer, 0);
}

void control_durable_update(struct control_durable *d)
{
	if (d->is_running)
		on_tick(d);
}

/* ---- The check for a safe stop ---- */

static void shard_survey(void *ctx, void *survey)
{
	struct durable_shard *shard = ctx;
	struct control_durable_survey *s = survey;

	rp_durable_check_stop(shard->durable, durable_now(shard), &s->check);
	if (shard->index + 1 < shard->host->shard_count)
		rp_mailbox_post(rp_shard_mailbox(shard[1].shard), shard_survey, shard + 1, s);
	else
		rp_mailbox_post(&shard->host->env->mailbox, s->done, s->ctx, s);
}

void control_durable_survey(struct control_durable *d, struct control_durable_survey *survey)
{
	/* The shards must know the records that precede the intents in Raft's log. */
	durable_send_changed(d);
	rp_mailbox_post(rp_shard_mailbox(d->shards[0].shard), shard_survey, d->shards, survey);
}

void control_durable_check_stopped(struct control_durable *d, struct rp_stop_check *check)
{
	for (struct durable_shard *s = d->shards; s < d->shards + d->shard_count; s++)
		rp_durable_check_stop(s->durable, durable_now(s), check);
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
	struct control_durable *d, uint32_t index, uint64_t owner, struct control_error *error)
{
	const struct rp_durable_config config = {.owner = owner,
		.file_bytes = rp_durable_files_file_bytes(d->files),
		.scrub_ns = SCRUB_NS,
		.refill_clock_ns = &d->refill_clock_ns};
	struct durable_shard *s = &d->shards[index];
	const struct rp_protocol protocol = {.receive = shard_receive,
		.flush = shard_flush,
		.sleep_begin = shard_sleep_begin,
		.fd = -1,
		.ctx = s};

	s->host = d;
	s->index = index;
	s->shard = d->env->config.shards[index];
	s->durable = rp_durable_create(
		rp_engine_queues(rp_shard_engine(s->shard)), &config, &durable_ops, s);
	rp_engine_set_wall_offset(rp_shard_engine(s->shard), d->env->config.clock->wall_offset_ns);
	return rp_durable_files_recover(
		       d->files, index, s->durable, durable_now(s), error->text, error->size)
		       ?: rp_shard_add_protocol(s->shard, &protocol);
}

static int durable_init(void *ctx, struct control_error *error)
{
	struct control_durable *d = ctx;
	uint64_t owner;
	int rc;

	if (!d->raft->kv || !d->env->config.shards)
		return 0;
	d->is_running = true;
	d->shard_count = d->env->config.self.shards;
	rp_loop_task_setup(&d->task, durable_send_changed, d);
	rp_loop_timer_setup(&d->timer, on_tick, d);
	rp_durable_registry_init(&d->registry, control_raft_core(d->member), on_change, d);
	d->intents_hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = d};
	rp_kv_hook_add(d->raft->kv, &d->intents_hook);
	rp_placement_init(&d->placement, &d->registry, d->env->config.self.node, &placement_ops, d);
	owner = control_raft_disk(d->member);
	d->files = rp_durable_files_open(
		&(struct rp_durable_files_config){.data_dir = d->env->conf->data_dir,
			.shards = d->shard_count,
			.owner = owner,
			.reserve_bytes = d->env->conf->queues.disk_reserve_bytes,
			.done = on_io,
			.no_space = on_no_space,
			.recovering = on_recovering,
			.ctx = d},
		error->text, error->size);
	rc = d->files ? 0 : -errno;
	for (uint32_t i = 0; rc == 0 && i < d->shard_count; i++)
		rc = shard_init(d, i, owner, error);
	return rc;
}

static void durable_fini(void *ctx)
{
	struct control_durable *d = ctx;

	if (!d->is_running)
		return;
	rp_durable_files_close(d->files);
	for (uint32_t i = 0; i < d->shard_count; i++) {
		if (d->shards[i].durable)
			rp_durable_destroy(d->shards[i].durable);
		d->shards[i].durable = NULL;
	}
	d->is_running = false;
	control_env_run_mail(d->env);
	rp_kv_hook_remove(d->raft->kv, &d->intents_hook);
	rp_durable_registry_fini(&d->registry);
	rp_loop_task_cancel(&d->task);
	rp_loop_timer_cancel(&d->timer);
}

struct control_durable *control_durable_create(struct control_env *env,
	const struct control_raft_view *raft, struct control_raft *member,
	struct control_stores *stores, struct control_peers *peers)
{
	return CONTROL_NEW(struct control_durable, env, raft, member, stores, peers);
}

const struct control_component control_durable_component = {
	.name = "durable queues",
	.init = durable_init,
	.fini = durable_fini,
};

bool control_durable_is_running(const struct control_durable *d)
{
	return d->is_running;
}

const struct control_durable_report *control_durable_report(const struct control_durable *d)
{
	return &d->report;
}

void control_durable_metrics(struct control_durable *d, struct rp_metrics *m)
{
	if (!d->is_running)
		return;
#define X(name, help) rp_metrics_add(m, RP_METRIC_durable_##name, "", d->report.stats.name);
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
	rp_metrics_add(m, RP_METRIC_durable_moves, "", d->placement.moves_started);
}
