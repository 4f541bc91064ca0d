/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the stop guard (node/raft_adapter/stop_guard.h) to the event loop, to the peers and to
 * the Admin service; see safety.h.
 */

#include <stdio.h>
#include <sys/random.h>

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/method.h>
#include <node/admin/restart.h>
#include <node/control/durable/safety.h>
#include <node/raft_adapter/stop_guard.h>

/* The pause before a shard is asked again whether the shard's peers have answered. */
#define FORECAST_POLL_NS (5 * RP_NS_PER_MS)

struct control_safety {
	struct control_env *env;
	void (*on_refill)(void *ctx);
	void *ctx;

	bool is_running;
	struct rp_stop_guard guard; /* Zeroed without data_dir. */
	struct rp_loop_timer timer;
	struct rp_admin *admin;
	struct rp_list calls;
};

/* A call of control_safety_ask(), which asks the guard, and then makes a forecast. */
struct safety_call {
	struct rp_list link;
	struct control_safety *safety;
	control_safety_fn done; /* NULL after a cancellation. */
	void *ctx;
	struct rp_stop_question question;
	struct rp_stop_reasons reasons;
	struct rp_queue_forecast forecast;
	uint32_t shard;		       /* The shard that the forecast has come to. */
	struct rp_snapshot_wait *wait; /* NULL unless a shard has the forecast. */
	struct rp_loop_timer timer;
};

/* ---- The guard ---- */

static bool guard_is_connected(void *ctx, uint64_t node)
{
	struct control_safety *s = ctx;

	return control_peer_channel(s->env->peers, node) != NULL;
}

static bool guard_is_log_full(void *ctx, uint64_t node)
{
	struct control_safety *s = ctx;

	return rp_queue_proxy_node_lags(control_queue_proxy(s->env->host), node);
}

static enum rp_stop_progress guard_progress(void *ctx)
{
	struct control_safety *s = ctx;

	if (control_phase_stop(s->env->phase) >= CONTROL_STOP_CLOSING)
		return RP_STOP_DISCONNECTED;
	return control_is_stopping(s->env->phase) ? RP_STOP_DECIDED : RP_STOP_STILL_SERVING;
}

/* Peer.Definitions serves as the ping, because only a peer whose shards run responds to it. */
static void guard_ping_peers(void *ctx, struct rp_stop_survey *survey)
{
	struct control_safety *s = ctx;

	control_catalog_ping(s->env->catalog, rp_stop_guard_on_pinged, survey);
}

static void guard_wake(void *ctx)
{
	struct control_safety *s = ctx;

	rp_loop_timer_in(s->env->loop, &s->timer, 0);
}

static void guard_on_refill(void *ctx)
{
	struct control_safety *s = ctx;

	s->on_refill(s->ctx);
}

static const struct rp_stop_guard_ops guard_ops = {
	.is_connected = guard_is_connected,
	.is_log_full = guard_is_log_full,
	.progress = guard_progress,
	.ping_peers = guard_ping_peers,
	.wake = guard_wake,
	.on_refill = guard_on_refill,
};

static void run_guard(void *ctx)
{
	struct control_safety *s = ctx;
	uint64_t next_ns = rp_stop_guard_run(&s->guard, rp_loop_now_ns(s->env->loop));

	rp_loop_timer_at(s->env->loop, &s->timer, next_ns);
}

void control_safety_update(struct control_safety *s)
{
	if (s->is_running)
		run_guard(s);
}

void control_safety_intend(struct control_safety *s, enum rp_stop_kind kind, bool is_firm)
{
	if (s->is_running)
		rp_stop_guard_intend(&s->guard, kind, is_firm, rp_loop_now_ns(s->env->loop));
}

bool control_safety_leave(struct control_safety *s)
{
	if (!s->is_running)
		return true;
	return rp_stop_guard_leave(&s->guard, rp_loop_now_ns(s->env->loop));
}

const struct rp_stop_report *control_safety_report(const struct control_safety *s)
{
	return &s->guard.report;
}

uint64_t control_safety_messages_lost(struct control_safety *s)
{
	struct rp_stop_check check = {.cluster = s->guard.cluster};

	if (s->is_running)
		control_durable_check_stopped(s->env->durable, &check);
	return check.messages_lost;
}

/* ---- Questions ---- */

static void call_free(struct safety_call *open)
{
	if (open->wait)
		rp_snapshots_cancel(open->wait);
	rp_loop_timer_cancel(&open->timer);
	rp_list_unlink(&open->link);
	free(open);
}

/* Answers unless the call has been cancelled, and frees the call. */
static void call_finish(struct safety_call *open)
{
	open->reasons.messages_lost += open->forecast.stranded_messages;
	if (open->done)
		open->done(open->ctx, &open->reasons);
	call_free(open);
}

static void on_forecast_step(void *ctx)
{
	struct safety_call *open = ctx;
	const struct control_safety *s = open->safety;
	const struct rp_datapath_view *view = s->env->snapshots->view;
	/* A shard whose ring was full has not filled the view. */
	bool must_pause = !view->filled || view->forecast_step == RP_QUEUE_FORECAST_WAITING;

	open->wait = NULL;
	if (view->filled && view->forecast_step == RP_QUEUE_FORECAST_DONE)
		open->shard++;
	rp_loop_timer_in(s->env->loop, &open->timer, must_pause ? FORECAST_POLL_NS : 0);
}

/* Lends the forecast to the next shard, or finishes the call after the last shard. */
static void continue_forecast(void *ctx)
{
	struct safety_call *open = ctx;
	const struct control_safety *s = open->safety;
	const struct rp_snapshot_query query = {.wanted = true,
		.kind = RP_DATAPATH_VIEW_FORECAST,
		.shard = open->shard,
		.forecast = &open->forecast};

	_Static_assert(RP_QUEUE_MISFIT_TEXT_BYTES <= RP_STOP_TEXT_BYTES, "the text must fit");
	if (!open->done || open->shard == s->env->snapshots->shard_count) {
		rp_queue_misfit_text(&open->forecast.misfit, open->reasons.obstacle);
		call_finish(open);
		return;
	}
	open->wait = rp_snapshots_add(s->env->snapshots, &query, on_forecast_step, open);
	rp_snapshots_start(s->env->snapshots);
}

static void on_answer(struct rp_stop_question *question, const struct rp_stop_reasons *reasons)
{
	struct safety_call *open = RP_CONTAINER_OF(question, struct safety_call, question);

	open->reasons = *reasons;
	/* The answer names one obstacle. */
	if (reasons->obstacle[0])
		call_finish(open);
	else
		continue_forecast(open);
}

static struct safety_call *call_new(struct control_safety *s, control_safety_fn done, void *ctx)
{
	struct safety_call *open = rp_zalloc(sizeof(*open));

	open->safety = s;
	open->done = done;
	open->ctx = ctx;
	open->question.done = on_answer;
	rp_loop_timer_setup(&open->timer, continue_forecast, open);
	rp_list_push_back(&s->calls, &open->link);
	return open;
}

static void call_start(struct safety_call *open)
{
	if (open->safety->is_running)
		rp_stop_guard_ask(&open->safety->guard, &open->question);
	else
		continue_forecast(open);
}

void control_safety_ask(struct control_safety *s, control_safety_fn done, void *ctx)
{
	call_start(call_new(s, done, ctx));
}

/* ---- Admin.SafeToStop ---- */

/* Adds the faults of the restart check. The first error replaces another obstacle. */
static void add_restart_faults(
	struct rp_stop_reasons *reasons, const struct rp_restart_report *report)
{
	for (const struct rp_restart_fault *f = report->faults; f < report->faults + report->count;
		f++) {
		char *text = f->is_error ? reasons->obstacle : reasons->warning;

		if (f->is_error || text[0] == '\0')
			snprintf(text, RP_STOP_TEXT_BYTES, "%s; %.160s", f->message, f->remedy);
		if (f->is_error)
			return;
	}
}

/* A control_safety_fn whose `ctx` is the gRPC call. */
static void respond(void *ctx, const struct rp_stop_reasons *answer)
{
	Ringpost__V1__SafeToStopReply reply = RINGPOST__V1__SAFE_TO_STOP_REPLY__INIT;
	struct rp_grpc_call *call = ctx;
	const struct safety_call *open = rp_grpc_call_user(call);
	struct rp_stop_reasons reasons = *answer;

	add_restart_faults(&reasons, admin_restart_report(open->safety->admin));
	reply.node = open->safety->env->config.self.node;
	reply.safe = reasons.obstacle[0] == '\0';
	reply.obstacle = reasons.obstacle;
	reply.warning = reasons.warning;
	rp_grpc_call_set_user(call, NULL);
	admin_reply(call, &reply.base);
}

static void on_restart_checked(struct rp_grpc_call *call, uint64_t unused, void *ctx)
{
	struct safety_call *open = call_new(ctx, respond, call);

	rp_grpc_call_set_user(call, open);
	call_start(open);
}

static void on_call(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct control_safety *s = ctx;

	admin_restart_await(s->admin, call, /* age_max_ns= */ 0, on_restart_checked, 0, s);
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct safety_call *open = rp_grpc_call_user(call);

	if (open)
		open->done = NULL;
}

int control_safety_admin_register(struct control_safety *s, struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"SafeToStop", {.on_message = on_call, .on_cancel = on_cancel}},
	};

	s->admin = admin;
	return admin_add_methods_for(admin, methods, RP_ARRAY_SIZE(methods), s);
}

/* ---- The component ---- */

static int safety_init(void *ctx, struct control_error *error)
{
	struct control_safety *s = ctx;
	struct rp_stop_guard_config config = {
		.raft_adapter = control_durable_raft_adapter(s->env->durable),
		.ops = &guard_ops,
		.ctx = s};
	ssize_t random_bytes;

	if (!config.raft_adapter)
		return 0;
	random_bytes = getrandom(&config.process, sizeof(config.process), 0);
	RP_ASSERT(random_bytes == sizeof(config.process));
	s->is_running = true;
	rp_stop_guard_init(&s->guard, &config);
	rp_loop_timer_setup(&s->timer, run_guard, s);
	return 0;
}

/* The member and the shards do not run again, so nothing is completed after this function. */
static void safety_fini(void *ctx)
{
	struct control_safety *s = ctx;

	while (!rp_list_empty(&s->calls))
		call_free(rp_list_entry(s->calls.next, struct safety_call, link));
	if (!s->is_running)
		return;
	rp_loop_timer_cancel(&s->timer);
	s->is_running = false;
}

struct control_safety *control_safety_create(
	struct control_env *env, void (*on_refill)(void *ctx), void *ctx)
{
	struct control_safety *s = CONTROL_NEW(struct control_safety, env, on_refill, ctx);

	/* After a failed start, safety_fini() runs without safety_init(). */
	rp_list_init(&s->calls);
	return s;
}

const struct control_component control_safety_component = {
	.name = "safe stop",
	.init = safety_init,
	.fini = safety_fini,
};
