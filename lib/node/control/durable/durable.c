/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects both ends of the Raft adapter (node/raft_adapter/raft_adapter.h) to the rings, the event
 * loop and the disk; see durable.h.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/statvfs.h>

#include <dataplane/shard/shard.h>
#include <model/restore_key.h>
#include <node/control/raft/clock_guard.h>
#include <node/control/durable/durable.h>
#include <node/control/durable/durable_priv.h>
#include <node/metrics/metrics.h>

#define SCRUB_NS (30 * RP_NS_PER_S)
/* A write that takes this long makes the disk count as slow for SLOW_MEMORY_NS. */
#define SLOW_WRITE_NS RP_NS_PER_S
#define SLOW_MEMORY_NS (30 * RP_NS_PER_S)
/* Shorter than a tick of the Raft adapter, so that each tick can start the maintenance. */
#define MAINTENANCE_PAUSE_NS (900 * RP_NS_PER_MS)
/* The durable queues are reported from this share of their limit on. */
#define CROWDED_PERCENT 80
/* The search for the commonest prefix pauses for this long for each queue that it has read. */
#define PREFIX_PAUSE_NS RP_NS_PER_MS

/* ---- A shard's end ---- */

static void shard_send(void *ctx, const struct rp_ring_msg *m)
{
	struct durable_shard *s = ctx;

	rp_datapath_send(s->datapath, RP_DATAPATH_CONTROL, m);
}

static void shard_submit(void *ctx, const struct rp_ring_msg *m)
{
	struct durable_shard *s = ctx;

	io_threads_submit(s->threads, m);
}

static int shard_perform(void *ctx, struct rp_durable_io *batch, uint32_t count)
{
	struct durable_shard *s = ctx;

	return rp_durable_files_perform(s->component->files, s->index, batch, count);
}

static const struct rp_raft_adapter_shard_ops shard_ops = {
	.send = shard_send,
	.submit = shard_submit,
	.perform = shard_perform,
};

static void shard_on_message(void *ctx, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct durable_shard *s = ctx;

	/* The last messages of the I/O threads arrive after those threads have ended. */
	if (m->type == RP_RING_MSG_DISK_FULL && s->threads)
		io_threads_on_full_received(s->threads);
	rp_raft_adapter_shard_on_message(&s->end, from, m, now_ns);
}

static bool shard_flush(void *ctx, uint64_t now_ns)
{
	struct durable_shard *s = ctx;

	s->flush_ns = rp_durable_flush(s->end.durable, now_ns);
	return false;
}

static uint64_t shard_sleep_begin(void *ctx, uint64_t now_ns)
{
	const struct durable_shard *s = ctx;

	return s->flush_ns;
}

/* ---- The files ---- */

static void on_no_space(void *ctx, uint32_t shard)
{
	struct control_durable *d = ctx;

	io_threads_report_full(d->shards[shard].threads);
}

static void on_recovering(void *ctx, uint64_t bytes)
{
	const struct control_durable *d = ctx;
	const struct rp_control_events *events = &d->env->config.events;

	if (events->recovering)
		events->recovering(events->ctx, bytes);
}

static void watch_writes(struct control_durable *d)
{
	uint64_t now_ns = rp_loop_clock_ns();
	uint64_t took_ns = rp_durable_files_longest_write_ns(d->files);

	if (took_ns >= SLOW_WRITE_NS) {
		d->report.slow_ns = took_ns;
		d->slow_until_ns = now_ns + SLOW_MEMORY_NS;
	} else if (now_ns >= d->slow_until_ns) {
		d->report.slow_ns = 0;
	}
}

static void *maintenance_main(void *files)
{
	rp_durable_files_maintain(files);
	return NULL;
}

/* Starts the maintenance of the files on a thread, unless the last one is still running. */
static void maintain_files(struct control_durable *d)
{
	uint64_t now_ns = rp_loop_now_ns(d->env->loop);

	rp_durable_files_set_copies(d->files, d->report.stats.copies);
	d->report.log_state = rp_durable_files_log_state(d->files);
	if (d->has_maintainer && pthread_tryjoin_np(d->maintainer, NULL) == 0)
		d->has_maintainer = false;
	if (d->has_maintainer || now_ns < d->maintain_ns)
		return;
	if (!rp_durable_files_need_maintenance(d->files))
		return;
	d->maintain_ns = now_ns + MAINTENANCE_PAUSE_NS;
	d->has_maintainer = pthread_create(&d->maintainer, NULL, maintenance_main, d->files) == 0;
}

/* ---- The control thread's end ---- */

static void raft_adapter_send(void *ctx, unsigned shard, const struct rp_ring_msg *m)
{
	struct control_durable *d = ctx;

	rp_queue_proxy_send(control_queue_proxy(d->env->host), shard, m);
}

static void raft_adapter_wake(void *ctx)
{
	struct control_durable *d = ctx;

	rp_loop_task_post(d->env->loop, &d->task);
}

static void raft_adapter_wake_raft(void *ctx)
{
	struct control_durable *d = ctx;

	control_raft_kick(d->env->member);
}

static bool is_restoring(const struct control_durable *d)
{
	struct rp_kv_record marker;

	return rp_kv_record_get(d->env->raft->kv, rp_span_of(RP_RESTORE_KEY), &marker) &&
	       !marker.deleted;
}

/* Returns the pause between two runs of the placement controller, or 0 for no runs. */
static uint64_t rebalance_pause_ns(const struct control_durable *d)
{
	/* A restore has placed the queues by their final sizes, which the records lack so far. */
	if (is_restoring(d))
		return 0;
	return d->env->conf->queues.rebalance_s * RP_NS_PER_S;
}

static struct rp_raft_adapter_inputs raft_adapter_inputs(void *ctx)
{
	struct control_durable *d = ctx;
	const struct rp_conf *conf = d->env->conf;
	uint32_t queues_max = conf->queues.durable_max;

	return (struct rp_raft_adapter_inputs){
		.placement = {.rack = conf->rack,
			.zone = conf->zone,
			.rebalance_ns = rebalance_pause_ns(d),
			.stop_wait_ns = conf->queues.stop_wait_s * RP_NS_PER_S},
		.queues_max = is_restoring(d) ? rp_durable_extended_limit(queues_max) : queues_max,
		.reserve_bytes = conf->queues.disk_reserve_bytes,
		.refill_bytes_per_s = conf->queues.refill_bytes_per_s,
		.free_bytes = rp_durable_files_free_bytes(d->files),
		.wall_offset_ns = control_raft_clocks(d->env->member)->wall_offset_ns,
	};
}

static bool reaches(void *ctx, uint64_t node)
{
	struct control_durable *d = ctx;

	return control_peer_channel(d->env->peers, node) != NULL;
}

static bool is_behind(void *ctx, uint64_t node)
{
	struct control_durable *d = ctx;
	struct rp_node_record record;

	return rp_queue_proxy_node_get(control_queue_proxy(d->env->host), node, &record) &&
	       record.behind;
}

static bool has_wrong_clock(void *ctx, uint64_t node)
{
	const struct control_durable *d = ctx;

	return clock_guard_is_wrong(control_raft_clocks(d->env->member), node);
}

static bool awaits_clock(void *ctx)
{
	const struct control_durable *d = ctx;

	return control_raft_clocks(d->env->member)->stage != CLOCK_GUARD_ACCEPTED;
}

static bool is_zoned(void *ctx, struct rp_span queue)
{
	struct control_durable *d = ctx;
	const struct rp_policy *policy = control_prefix_policy(d->env->stores);

	return rp_policy_has_zones(policy) && !rp_policy_queue_may_leave(policy, queue, false);
}

static const struct rp_raft_adapter_ops raft_adapter_ops = {
	.send = raft_adapter_send,
	.wake = raft_adapter_wake,
	.wake_raft = raft_adapter_wake_raft,
	.inputs = raft_adapter_inputs,
	.placement = {.reaches = reaches,
		.is_behind = is_behind,
		.has_wrong_clock = has_wrong_clock,
		.is_zoned = is_zoned},
	.awaits_clock = awaits_clock,
};

static void raft_adapter_on_message(
	void *ctx, unsigned shard, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct control_durable *d = ctx;

	rp_raft_adapter_on_message(&d->raft_adapter, shard, m, now_ns);
	d->report.stats = d->raft_adapter.stats;
}

static void run_raft_adapter(void *ctx)
{
	struct control_durable *d = ctx;
	const struct rp_placement *placement = &d->raft_adapter.placement;
	uint64_t next_ns = rp_raft_adapter_run(&d->raft_adapter, rp_loop_now_ns(d->env->loop));
	bool is_slow = placement->report.flags & RP_PLACE_SLOW;

	rp_loop_timer_at(d->env->loop, &d->timer, next_ns);
	d->report.write_us = is_slow ? placement->report.write_us : 0;
	d->report.others_write_us = placement->others_write_us;
	d->report.clock_error_s = control_raft_clocks(d->env->member)->error_s;
	d->report.awaits_clock = awaits_clock(d);
	watch_writes(d);
	maintain_files(d);
}

void control_durable_update(struct control_durable *d)
{
	if (d->is_running)
		run_raft_adapter(d);
}

/* ---- The component ---- */

static void open_raft_adapter(struct control_durable *d)
{
	static const enum rp_ring_msg_type types[] = RP_RAFT_ADAPTER_CONTROL_TYPES;
	const struct rp_raft_adapter_config config = {.raft = control_raft_core(d->env->member),
		.node = d->env->config.self.node,
		.shard_count = d->shard_count,
		.ops = &raft_adapter_ops,
		.ctx = d};

	rp_loop_task_setup(&d->task, run_raft_adapter, d);
	rp_loop_timer_setup(&d->timer, run_raft_adapter, d);
	rp_raft_adapter_open(&d->raft_adapter, &config);
	for (size_t i = 0; i < RP_ARRAY_SIZE(types); i++)
		rp_queue_proxy_set_handler(
			control_queue_proxy(d->env->host), types[i], raft_adapter_on_message, d);
}

static int open_files(struct control_durable *d, struct control_error *error)
{
	const struct rp_durable_files_config config = {.data_dir = d->env->conf->data_dir,
		.shards = d->shard_count,
		.owner = control_raft_disk(d->env->member),
		.reserve_bytes = d->env->conf->queues.disk_reserve_bytes,
		.no_space = on_no_space,
		.recovering = on_recovering,
		.ctx = d};

	d->files = rp_durable_files_open(&config, error->text, error->size);
	return d->files ? 0 : -errno;
}

/* Returns the free space of a directory's file system, or 0 if that is unknown. */
static uint64_t free_bytes_of(const char *path)
{
	struct statvfs fs;

	return statvfs(path, &fs) == 0 ? (uint64_t)fs.f_bavail * fs.f_frsize : 0;
}

/* Recovers the durable queues of a shard, and adds those queues to the shard's loop. */
static int open_shard(struct control_durable *d, uint32_t index, struct control_error *error)
{
	static const enum rp_ring_msg_type types[] = RP_RAFT_ADAPTER_SHARD_TYPES;
	const struct rp_durable_config config = {.owner = control_raft_disk(d->env->member),
		.file_bytes = rp_durable_files_file_bytes(d->files),
		.scrub_ns = SCRUB_NS,
		.refill_clock_ns = &d->refill_clock_ns,
		.free_bytes = free_bytes_of(d->env->conf->data_dir)};
	struct rp_shard *shard = d->env->config.shards[index];
	struct durable_shard *s = &d->shards[index];
	const struct rp_protocol protocol = {
		.flush = shard_flush, .sleep_begin = shard_sleep_begin, .fd = -1, .ctx = s};
	int rc;

	*s = (struct durable_shard){
		.component = d, .index = index, .datapath = rp_shard_datapath(shard)};
	rp_raft_adapter_shard_open(
		&s->end, rp_datapath_queues(s->datapath), &config, &shard_ops, s);
	for (size_t i = 0; i < RP_ARRAY_SIZE(types); i++)
		rp_datapath_set_handler(s->datapath, types[i], shard_on_message, s);
	rp_datapath_set_wall_offset(s->datapath, d->env->config.clock->wall_offset_ns);
	rc = rp_durable_files_recover(d->files, index, s->end.durable, rp_datapath_now(s->datapath),
		error->text, error->size);
	if (rc != 0)
		return rc;
	s->threads = io_threads_start(d->files, d->env->config.rings, index);
	if (!s->threads)
		return -errno;
	return rp_shard_add_protocol(shard, &protocol);
}

static int durable_init(void *ctx, struct control_error *error)
{
	struct control_durable *d = ctx;
	int rc;

	if (!d->env->raft->kv || !d->env->config.shards)
		return 0;
	d->is_running = true;
	d->shard_count = d->env->config.self.shards;
	open_raft_adapter(d);
	rc = open_files(d, error);
	for (uint32_t i = 0; rc == 0 && i < d->shard_count; i++)
		rc = open_shard(d, i, error);
	return rc;
}

static void durable_fini(void *ctx)
{
	struct control_durable *d = ctx;

	if (!d->is_running)
		return;
	d->is_running = false;
	if (d->files)
		rp_durable_files_interrupt(d->files);
	for (uint32_t i = 0; i < d->shard_count; i++) {
		struct durable_shard *s = &d->shards[i];

		io_threads_stop(s->threads);
		s->threads = NULL;
		rp_raft_adapter_shard_close(&s->end);
	}
	if (d->has_maintainer)
		pthread_join(d->maintainer, NULL);
	rp_durable_files_close(d->files);
	rp_raft_adapter_close(&d->raft_adapter);
	rp_loop_task_cancel(&d->task);
	rp_loop_timer_cancel(&d->timer);
}

void control_durable_note_restart(struct control_durable *d)
{
	rp_durable_files_note_restart(d->files);
	d->report.is_restarting = true;
}

struct control_durable *control_durable_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_durable, env);
}

const struct control_component control_durable_component = {
	.name = "durable queues",
	.init = durable_init,
	.fini = durable_fini,
};

/* ---- Inspection ---- */

struct rp_raft_adapter *control_durable_raft_adapter(struct control_durable *d)
{
	return d->is_running ? &d->raft_adapter : NULL;
}

void control_durable_check_stopped(struct control_durable *d, struct rp_stop_check *check)
{
	for (uint32_t i = 0; i < d->shard_count; i++) {
		const struct durable_shard *s = &d->shards[i];

		rp_durable_check_stop(s->end.durable, rp_datapath_now(s->datapath), check);
	}
}

uint32_t control_durable_shared_racks(struct control_durable *d, struct rp_span *example)
{
	return d->is_running ? rp_placement_count_shared_racks(&d->raft_adapter.placement, example)
			     : 0;
}

bool control_durable_crowding(struct control_durable *d, struct rp_admin_crowding *out)
{
	struct rp_admin_crowding *crowding = &d->crowding;
	uint64_t now_ns = rp_loop_now_ns(d->env->loop);

	if (!d->is_running)
		return false;
	crowding->count = d->report.stats.queues;
	crowding->limit = d->env->conf->queues.durable_max;
	if (crowding->count * 100 < crowding->limit * CROWDED_PERCENT)
		return false;
	if (now_ns >= d->prefix_ns) {
		crowding->prefix_count = rp_durable_registry_commonest_prefix(
			&d->raft_adapter.registry, crowding->prefix);
		d->prefix_ns = now_ns + crowding->count * PREFIX_PAUSE_NS;
	}
	*out = *crowding;
	return true;
}

const struct control_durable_report *control_durable_report(const struct control_durable *d)
{
	return &d->report;
}

void control_durable_metrics(struct control_durable *d, struct rp_metrics *m)
{
	char prefix[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX)], labels[sizeof(prefix) + 16];
	struct rp_admin_crowding crowding;

	if (!d->is_running)
		return;
#define X(name, help) rp_metrics_add(m, RP_METRIC_durable_##name, "", d->report.stats.name);
	RP_DURABLE_COUNTERS(X)
	RP_DURABLE_GAUGES(X)
#undef X
	rp_metrics_add(m, RP_METRIC_durable_moves, "", d->raft_adapter.placement.moves_started);
	rp_metrics_add(m, RP_METRIC_durable_queues_max, "", d->env->conf->queues.durable_max);
	if (!control_durable_crowding(d, &crowding))
		crowding = (struct rp_admin_crowding){0};
	rp_metrics_label(prefix, sizeof(prefix), crowding.prefix);
	snprintf(labels, sizeof(labels), "prefix=\"%s\"", prefix);
	rp_metrics_add(m, RP_METRIC_durable_crowding_queues, labels, crowding.prefix_count);
}
