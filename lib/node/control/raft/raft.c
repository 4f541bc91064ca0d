/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the Raft member on the event loop, and connects the member to its disk; see raft.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <sys/epoll.h>

#include <api/grpc/status.h>
#include <base/util/alloc.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <node/control/raft/clock_guard.h>
#include <node/control/raft/raft.h>

#include "raft_priv.h"

/* A write to the log that takes this long makes the disk count as slow for SLOW_FOR_NS. */
#define SLOW_WRITE_NS (500 * RP_NS_PER_MS)
#define SLOW_FOR_NS (30 * RP_NS_PER_S)
/* As in etcd, streams that require a leader end after this many election timeouts without one. */
#define LEADERLESS_ELECTIONS 3
/* The longest wait of a stopping edge node for its removal. */
#define LEAVE_NS (2 * RP_NS_PER_S)
/* The work for watchers that have fallen behind, in versions per run. */
#define STEP_BUDGET 4096
#define HEADROOM_BYTES_MIN (UINT64_C(1) << 20)
#define HEADROOM_BYTES_MAX (UINT64_C(16) << 20)

/** The number of buckets for the duration of log writes. The bounds double from 1 ms. */
#define RAFT_WRITE_BUCKETS 14

struct control_raft {
	struct control_env *env;
	const struct control_raft_events *events;
	void *ctx;

	bool (*send)(void *ctx, uint64_t node, struct rp_span message);
	void *send_ctx;
	struct rp_control_data *data; /**< NULL in broadcast mode, and before the start */
	struct rp_raft *raft;
	struct control_raft_view view;
	struct rp_list proposals; /**< the txns without a result */
	struct clock_guard clocks;
	struct rp_loop_task task; /**< runs the member */
	struct rp_loop_fd disk_watch;
	struct rp_loop_timer timer;
	uint64_t leader, term;	 /**< as last logged */
	uint8_t cluster_version; /**< as last logged */
	uint64_t leader_ns;	 /**< when a leader was last known */
	uint64_t majority_ns; /**< when the cluster could last commit, or the member has started */
	bool leader_lost, loss_seen; /**< the loss is yet to be, or has been, reported to clients */
	bool disk_full, is_behind, stop_seen, ended;
	uint64_t write_ns; /**< when the open write began; 0 if none is open */
	uint64_t slow_until_ns;
	uint64_t leave_until_ns; /**< 0 until an edge node asks for its removal */
	uint64_t log_bytes, write_sum_ns, writes[RAFT_WRITE_BUCKETS + 1];
};

/* ---- the disk ---- */

static void on_write(void *ctx, const struct rp_raft_write *w)
{
	struct control_raft *h = ctx;

	h->write_ns = rp_loop_now_ns(h->env->loop);
	rp_storage_write(h->data->storage, w);
}

static void on_snapshot_save(void *ctx, const struct rp_raft_snapshot *s)
{
	rp_storage_snapshot_save(((struct control_raft *)ctx)->data->storage, s);
}

static bool on_snapshot_read(void *ctx, uint64_t offset, void *out, size_t length)
{
	struct control_raft *h = ctx;

	return rp_storage_snapshot_read(h->data->storage, offset, out, length);
}

static void duration_note(struct control_raft *h, uint64_t duration_ns, uint64_t now_ns)
{
	if (duration_ns >= SLOW_WRITE_NS) {
		h->view.slow_ns = RP_MAX(h->view.slow_ns, duration_ns);
		h->slow_until_ns = now_ns + SLOW_FOR_NS;
	} else if (now_ns >= h->slow_until_ns) {
		h->view.slow_ns = 0;
	}
}

static void failure_log(struct control_raft *h, const char *what, int status)
{
	RP_LOG(RP_LOG_REPL, RP_LOG_ERROR, "raft: cannot write the %s in data_dir %s: %s", what,
		h->env->conf->data_dir,
		status == -ESTALE ? "the file has been truncated or deleted" : strerror(-status));
}

static void on_disk(void *ctx, uint32_t events)
{
	struct control_raft *h = ctx;
	uint64_t now_ns = rp_loop_now_ns(h->env->loop);
	struct rp_storage_result log, snapshot;
	unsigned bucket = 0;

	rp_storage_poll(h->data->storage, &log, &snapshot);
	if (log.done) {
		while (bucket < RAFT_WRITE_BUCKETS && log.duration_ns > RP_NS_PER_MS << bucket)
			bucket++;
		h->writes[bucket]++;
		h->write_sum_ns += log.duration_ns;
		h->log_bytes = log.bytes;
		h->write_ns = 0;
		duration_note(h, log.duration_ns, now_ns);
		if (log.status != 0 && (log.status != -ENOSPC || !h->disk_full))
			failure_log(h, "log", log.status);
		else if (log.status == 0 && h->disk_full)
			RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: the disk has space again");
		if (h->disk_full != (log.status == -ENOSPC)) {
			h->disk_full = !h->disk_full;
			rp_queue_proxy_set_log_full(control_queue_proxy(h->env->host), h->disk_full,
				control_now(h->env));
			control_kick(h->env->host);
		}
		if (log.status == 0)
			raft_data_end_import(h->data, h->env->conf);
		rp_raft_written(h->raft, log.status, now_ns);
	}
	if (snapshot.done && snapshot.status != 0 &&
		(snapshot.status != -ENOSPC || !h->view.snapshot_failed))
		failure_log(h, "snapshot", snapshot.status);
	if (snapshot.done) {
		h->view.snapshot_failed = snapshot.status != 0;
		rp_raft_snapshot_saved(h->raft, snapshot.status, snapshot.bytes, now_ns);
	}
	control_raft_kick(h);
}

/* ---- running ---- */

static void leader_follow(struct control_raft *h, uint64_t now_ns)
{
	const struct rp_raft_status *s = h->view.status;

	if (s->leader != 0 && (s->leader != h->leader || s->term != h->term))
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: node %s is the leader in term %" PRIu64,
			RP_NODE_TEXT(s->leader), s->term);
	else if (s->leader == 0 && h->leader != 0)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: no leader is known");
	h->leader = s->leader;
	h->term = s->term;
	h->events->term(h->ctx, RP_MAX(s->term, 1u));
	if (s->leader != 0) {
		h->leader_ns = now_ns;
		h->loss_seen = false;
	} else if (!h->loss_seen && now_ns - h->leader_ns > LEADERLESS_ELECTIONS *
								    h->env->conf->election_timeout *
								    RP_NS_PER_MS) {
		h->leader_lost = h->loss_seen = true;
		control_kick(h->env->host);
	}
}

/* An election is no loss of the majority, and neither is the search for the leader at the start. */
static void majority_follow(struct control_raft *h, uint64_t now_ns)
{
	uint64_t patience_ns = LEADERLESS_ELECTIONS * h->env->conf->election_timeout * RP_NS_PER_MS;
	bool lacked_majority = h->view.lacks_majority;

	if (h->view.status->can_commit || h->majority_ns == 0)
		h->majority_ns = now_ns;
	h->view.lacks_majority = now_ns - h->majority_ns > patience_ns;
	if (h->view.lacks_majority != lacked_majority)
		control_kick(h->env->host);
}

static void version_follow(struct control_raft *h)
{
	if (!h->view.status->ready || h->cluster_version == h->view.status->cluster_version)
		return;
	h->cluster_version = h->view.status->cluster_version;
	RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: the cluster version is " RP_CLUSTER_VERSION_FORMAT,
		h->cluster_version);
	h->events->version_changed(h->ctx);
}

static void behind_follow(struct control_raft *h)
{
	bool is_behind = h->view.status->behind != RP_RAFT_BEHIND_NONE;

	if (is_behind == h->is_behind)
		return;
	h->is_behind = is_behind;
	rp_queue_proxy_set_behind(
		control_queue_proxy(h->env->host), is_behind, control_now(h->env));
	control_kick(h->env->host);
	h->events->behind_changed(h->ctx);
}

/* Compares the members' clocks if that is due. Returns the time of the next comparison. */
static uint64_t clocks_follow(struct control_raft *h, uint64_t now_ns)
{
	const struct rp_repl *repl = rp_queue_proxy_repl(control_queue_proxy(h->env->host));
	bool has_changed;

	/* Only a member that has caught up knows who makes a majority. */
	if (!h->view.status->ready)
		return RP_NEVER;
	if (now_ns < h->clocks.review_ns)
		return h->clocks.review_ns;
	has_changed = clock_guard_review(&h->clocks, h->raft, repl, h->env->config.self.node);
	/* A usual start has nothing to report before `progressed`. */
	if (has_changed && (h->view.ready || h->clocks.error_s != 0))
		h->events->clock_changed(h->ctx);
	return h->clocks.review_ns;
}

/* An edge node that did not ask to leave fails, so that its supervisor starts a new member. */
static void edge_removal_handle(struct control_raft *h)
{
	if (h->leave_until_ns != 0) {
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: this edge node has left the cluster");
		return;
	}
	RP_LOG(RP_LOG_REPL, RP_LOG_ERROR,
		"raft: this edge node is no longer a member, because it was out of reach, an operator has removed it, or the cluster or its secret has been replaced; start the node again to join as a new member");
	h->view.exit_status = RP_EXIT_SERVE;
	h->events->ended(h->ctx);
}

static void too_old_handle(struct control_raft *h)
{
	uint8_t version = h->view.status->cluster_version;

	RP_LOG(RP_LOG_REPL, RP_LOG_CRIT,
		"raft: release " RP_VERSION
		" is too old for the cluster version " RP_CLUSTER_VERSION_FORMAT
		"; install release " RP_CLUSTER_VERSION_FORMAT
		" on this node, and keep data_dir, which is intact",
		version, version);
	h->view.exit_status = RP_EXIT_VERSION;
	h->events->ended(h->ctx);
}

static void end_handle(struct control_raft *h, enum rp_raft_end end)
{
	static const char *const texts[] = {
		[RP_RAFT_END_REMOVED] =
			"this member has been removed from the cluster; stop the node for good, or move data_dir away to join again, and keep that directory if it may have the last copy of a queue",
		[RP_RAFT_END_DISK_LOST] =
			"the cluster knows this member with another data_dir, so the member has lost its votes and its log; mount the right volume, or else move data_dir away, start the node, and run `ringpostctl member replace`",
		[RP_RAFT_END_IO] =
			"the disk of data_dir has failed; repair the disk, or replace this member",
		[RP_RAFT_END_DIVERGED] =
			"the log of this member cannot be applied; run the same version on all members, or replace this member",
		[RP_RAFT_END_OLD_COPY] =
			"data_dir lacks log entries that this member has acknowledged, so the directory is an old copy or the disk has lost writes; mount the right volume, or else move data_dir away, start the node, and run `ringpostctl member replace`",
	};

	if (end == RP_RAFT_END_NONE || h->ended)
		return;
	h->ended = true;
	if (end == RP_RAFT_END_TOO_OLD) {
		too_old_handle(h);
		return;
	}
	if (h->env->conf->edge && end == RP_RAFT_END_REMOVED) {
		edge_removal_handle(h);
		return;
	}
	RP_LOG(RP_LOG_REPL, end == RP_RAFT_END_REMOVED ? RP_LOG_WARNING : RP_LOG_CRIT, "raft: %s",
		texts[end]);
	h->view.exit_status = end == RP_RAFT_END_REMOVED ? RP_EXIT_OK : RP_EXIT_SERVE;
	h->events->ended(h->ctx);
}

/* Only the applied log shows whether authentication is on, so this check cannot be earlier. */
static void serving_begin(struct control_raft *h)
{
	if (!rp_conf_needs_stored_auth(h->env->conf) || h->events->has_auth(h->ctx)) {
		h->view.serving = true;
		h->events->progressed(h->ctx);
	} else if (!h->ended) {
		RP_LOG(RP_LOG_NODE, RP_LOG_CRIT, RP_CONF_TEXT_OPEN);
		h->ended = true;
		h->view.exit_status = RP_EXIT_START;
		h->events->ended(h->ctx);
	}
}

static void on_handed_over(void *ctx, const struct rp_raft_result *result)
{
	((struct control_raft *)ctx)->view.handing_over = false;
}

static void on_run(void *ctx)
{
	struct control_raft *h = ctx;
	struct rp_repl_now now = control_now(h->env);
	bool was_ready = h->view.ready;
	uint64_t next_ns, clocks_ns;

	/* A leader that stops spares the cluster an election timeout. */
	if (h->view.handing_over && !h->stop_seen) {
		h->stop_seen = true;
		rp_raft_move_leader(h->raft, 0, on_handed_over, h);
	}
	next_ns = rp_raft_run(h->raft, now.ns, now.wall_us);
	if (rp_kv_step_wanted(h->view.kv) && rp_kv_step(h->view.kv, STEP_BUDGET))
		next_ns = now.ns;
	clocks_ns = clocks_follow(h, now.ns);
	rp_loop_timer_at(h->env->loop, &h->timer, RP_MIN(next_ns, clocks_ns));
	duration_note(h, h->write_ns ? now.ns - h->write_ns : 0, now.ns);
	leader_follow(h, now.ns);
	majority_follow(h, now.ns);
	version_follow(h);
	behind_follow(h);
	/* The comparison of the clocks begins when the member has caught up. */
	if (h->clocks.stage != CLOCK_GUARD_LISTENING && !h->view.ready) {
		h->view.ready = true;
		if (h->view.status->voters == 2)
			RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
				"raft: a cluster of two voters stops if either fails; add a third member");
		if (h->view.serving) {
			h->events->progressed(h->ctx);
			RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: caught up with the log");
		}
	}
	if (!h->view.serving && (h->view.ready || h->view.status->restored))
		serving_begin(h);
	if (h->view.ready && !was_ready)
		h->events->caught_up(h->ctx);
	end_handle(h, h->view.status->end);
}

/* ---- the txns of clients ---- */

/* A txn that waits for its result. */
struct proposal {
	struct rp_list link;
	rp_api_done_fn done;
	void *done_ctx;
};

static void proposal_free(struct proposal *p)
{
	rp_list_unlink(&p->link);
	free(p);
}

/* Returns the status code that etcd uses for an error. */
static int code_of(enum rp_raft_error error)
{
	static const int codes[] = {
		[RP_RAFT_OK] = RP_GRPC_OK,
		[RP_RAFT_TIMED_OUT] = RP_GRPC_UNAVAILABLE,
		[RP_RAFT_DISK_FULL] = RP_GRPC_RESOURCE_EXHAUSTED,
		[RP_RAFT_DISK_FILLED] = RP_GRPC_UNAVAILABLE,
		[RP_RAFT_AUTH_CHANGED] = RP_GRPC_ABORTED,
		[RP_RAFT_MEMBER_NOT_FOUND] = RP_GRPC_NOT_FOUND,
		[RP_RAFT_MALFORMED] = RP_GRPC_INTERNAL,
	};

	return error == RP_RAFT_OK || codes[error] != 0 ? codes[error]
							: RP_GRPC_FAILED_PRECONDITION;
}

void control_raft_complete(rp_api_done_fn done, void *done_ctx, const struct rp_raft_result *result)
{
	done(done_ctx, code_of(result->error), rp_raft_error_text(result->error), &result->kv);
}

static void on_proposed(void *ctx, const struct rp_raft_result *result)
{
	struct proposal *p = ctx;

	control_raft_complete(p->done, p->done_ctx, result);
	proposal_free(p);
}

void control_raft_propose(
	struct control_raft *h, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx)
{
	const struct rp_raft_command command = {
		RP_RAFT_TXN, .checked = !txn->unchecked, .txn = txn};
	struct proposal *p = rp_zalloc(sizeof(*p));

	*p = (struct proposal){.done = done, .done_ctx = done_ctx};
	rp_list_push_back(&h->proposals, &p->link);
	control_raft_kick(h);
	rp_raft_propose(h->raft, &command, on_proposed, p);
}

/* ---- the component ---- */

static bool on_send(void *ctx, uint64_t node, struct rp_span message)
{
	struct control_raft *h = ctx;

	return h->send(h->send_ctx, node, message);
}

static bool on_is_share_half_used(void *ctx)
{
	struct control_raft *h = ctx;

	return h->events->is_share_half_used(h->ctx);
}

static struct rp_raft_settings settings_of(const struct rp_conf *c)
{
	struct rp_raft_settings s = {.quota_bytes = c->quota_backend_bytes,
		.history_ns = c->kv.auto_compaction_s * RP_NS_PER_S,
		.compaction_min_bytes = c->kv.compaction_min_bytes};

	snprintf(s.name, sizeof(s.name), "%s", c->name);
	return s;
}

static struct rp_raft *member_create(struct control_raft *h, char error[RP_STORAGE_ERROR_BYTES])
{
	static const struct rp_raft_ops ops = {
		on_send, on_write, on_snapshot_save, on_snapshot_read, on_is_share_half_used};
	const struct rp_conf *c = h->env->conf;
	struct rp_raft_config config = {.node = h->env->config.self.node,
		.client_urls = h->env->config.self.client_url,
		.settings = settings_of(c),
		.ops = &ops,
		.ctx = h};

	if (h->data->import.length > 0)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "raft: importing the snapshot in %s/member",
			c->data_dir);
	return raft_data_member_create(h->data, c, &config, rp_loop_now_ns(h->env->loop), error);
}

static void member_reload(void *ctx, const struct rp_conf *next)
{
	struct control_raft *h = ctx;
	struct rp_raft_settings settings = settings_of(next);

	if (!h->raft)
		return;
	rp_raft_configure(h->raft, &settings);
	/* The quota comes from the log. The limit of operations is checked before a proposal. */
	rp_kv_set_limits(h->view.kv, rp_kv_quota_bytes(h->view.kv), next->max_txn_ops);
}

/* Returns the space in the log for a start on a full disk, which claims each durable queue. */
static uint64_t headroom_bytes_of(const struct rp_conf *c)
{
	return RP_MAX(
		RP_MIN(c->queues.disk_reserve_bytes / 8, HEADROOM_BYTES_MAX), HEADROOM_BYTES_MIN);
}

static int member_init(void *ctx, struct control_error *error)
{
	struct control_raft *h = ctx;
	char text[RP_STORAGE_ERROR_BYTES];
	int status;

	if (!h->env->config.data)
		return 0;
	h->data = h->env->config.data;
	rp_loop_task_setup(&h->task, on_run, h);
	rp_loop_timer_setup(&h->timer, on_run, h);
	rp_loop_fd_setup(&h->disk_watch, on_disk, h);
	h->raft = member_create(h, text);
	rp_bytebuf_free(&h->data->import);
	if (!h->raft) {
		snprintf(error->text, error->size, "%s", text);
		return h->data->has_wrong_version ? -EPROTO : -EINVAL;
	}
	h->view.kv = rp_raft_machine(h->raft)->kv;
	h->view.status = rp_raft_status(h->raft);
	member_reload(h, h->env->conf);
	if (h->view.status->has_ignored_force)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: --force-new-cluster is ignored, because the flag has already acted on this data_dir; remove the flag, and use `ringpostctl force-new-cluster` if a majority is lost again");
	else if (h->env->conf->force_new_cluster)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: --force-new-cluster removes all other members; the flag acts only once");
	if (h->env->config.has_cluster && !control_secret(h->env->secrets).data)
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
			"raft: without links.secret_file, whoever reaches listen_peer_urls can act as a member");
	status = rp_storage_start(h->data->storage, headroom_bytes_of(h->env->conf));
	if (status != 0)
		return status;
	control_raft_kick(h);
	return rp_loop_fd_add(
		h->env->loop, &h->disk_watch, rp_storage_fd(h->data->storage), EPOLLIN);
}

static void member_fini(void *ctx)
{
	struct control_raft *h = ctx;

	if (!h->data)
		return;
	rp_loop_task_cancel(&h->task);
	rp_loop_timer_cancel(&h->timer);
	rp_loop_fd_remove(&h->disk_watch);
	/* The threads of the storage read the member's memory, so they end first. */
	rp_storage_close(h->data->storage);
	h->data->storage = NULL;
	rp_raft_destroy(h->raft);
	h->raft = NULL;
	h->view = (struct control_raft_view){0};
	while (!rp_list_empty(&h->proposals))
		proposal_free(rp_list_entry(h->proposals.next, struct proposal, link));
}

struct control_raft *control_raft_create(
	struct control_env *env, const struct control_raft_events *events, void *ctx)
{
	struct control_raft *h = CONTROL_NEW(struct control_raft, env, events, ctx);

	rp_list_init(&h->proposals);
	return h;
}

const struct control_component control_raft_component = {
	.name = "raft",
	.init = member_init,
	.reload = member_reload,
	.fini = member_fini,
};

/* ---- status and metrics ---- */

const struct control_raft_view *control_raft_view(const struct control_raft *h)
{
	return &h->view;
}

void control_raft_after_events(struct control_raft *h)
{
	if (h->view.kv && rp_kv_step_wanted(h->view.kv))
		control_raft_kick(h);
}

void control_raft_set_stutter(struct control_raft *h, enum rp_stutter_level level)
{
	if (h->raft)
		rp_raft_set_stutter(h->raft, level);
}

void control_raft_hand_over(struct control_raft *h)
{
	h->view.handing_over = h->view.kv && h->view.status->leader == h->env->config.self.node;
	if (h->view.handing_over)
		control_raft_kick(h);
}

bool control_raft_leave(struct control_raft *h)
{
	uint64_t now_ns = rp_loop_now_ns(h->env->loop);

	if (!h->env->conf->edge || h->ended)
		return true;
	if (h->leave_until_ns == 0) {
		h->leave_until_ns = now_ns + LEAVE_NS;
		rp_raft_leave(h->raft);
		control_raft_kick(h);
	}
	return now_ns >= h->leave_until_ns;
}

struct rp_raft *control_raft_core(const struct control_raft *h)
{
	return h->raft;
}

void control_raft_kick(struct control_raft *h)
{
	rp_loop_task_post(h->env->loop, &h->task);
}

const struct clock_guard *control_raft_clocks(const struct control_raft *h)
{
	return &h->clocks;
}

uint64_t control_raft_disk(const struct control_raft *h)
{
	return rp_storage_identity(h->data->storage)->disk;
}

const char *control_raft_directory_warning(const struct control_raft *h)
{
	return h->data ? h->data->warning : "";
}

bool control_raft_take_leader_lost(struct control_raft *h)
{
	bool lost = h->leader_lost;

	h->leader_lost = false;
	return lost;
}

void control_raft_set_sender(struct control_raft *h,
	bool (*send)(void *ctx, uint64_t node, struct rp_span message), void *ctx)
{
	h->send = send;
	h->send_ctx = ctx;
}

bool control_raft_server(const struct control_raft *h, uint32_t i, struct rp_raft_server *out)
{
	return h->raft && rp_raft_server_get(h->raft, i, out);
}

void control_raft_metrics(struct control_raft *h, struct rp_metrics *m)
{
	const struct rp_raft_status *s = h->view.status;
	struct rp_metric_histogram writes = {RAFT_WRITE_BUCKETS + 1};
	struct rp_raft_server server;
	char labels[64];

	if (!h->data)
		return;
#define X(field, text) rp_metrics_add(m, RP_METRIC_raft_##field, "", s->field);
	RP_RAFT_COUNTERS(X)
#undef X
	rp_metrics_add(m, RP_METRIC_raft_term, "", s->term);
	rp_metrics_add(m, RP_METRIC_raft_voters, "", s->voters);
	rp_metrics_add(m, RP_METRIC_raft_log_bytes, "", h->log_bytes);
	rp_metrics_add(m, RP_METRIC_raft_disk_free, "", rp_storage_free_bytes(h->data->storage));
	for (uint32_t i = 0;
		s->leader == h->env->config.self.node && rp_raft_server_get(h->raft, i, &server);
		i++) {
		snprintf(labels, sizeof(labels), "member=\"%" RP_PRI_NODE "\"", server.id);
		rp_metrics_add(m, RP_METRIC_raft_lag, labels, server.lag);
	}
	writes.sum = h->write_sum_ns;
	_Static_assert(RAFT_WRITE_BUCKETS < RP_METRIC_BUCKETS_MAX, "the buckets fit");
	for (unsigned i = 0; i <= RAFT_WRITE_BUCKETS; i++) {
		writes.bounds[i] = RP_NS_PER_MS << i;
		writes.counts[i] = h->writes[i];
	}
	rp_metrics_add_histogram(m, RP_METRIC_raft_write_duration, "", &writes);
}
