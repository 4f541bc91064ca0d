/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Connects the stop guard (node/bridge/stop_guard.h) to the event loop, to the peers and to the
 * Admin service; see safety.h.
 */

#include <sys/random.h>

#include <ringpost/v1/admin.pb-c.h>

#include <node/admin/method.h>
#include <node/bridge/stop_guard.h>
#include <node/control/raft/safety.h>

struct control_safety {
	struct control_env *env;
	struct control_broker_host *host;
	struct control_phase *phase;
	struct control_peers *peers;
	struct control_catalog *catalog;
	struct control_durable *durable;
	void (*on_refill)(void *ctx);
	void *ctx;

	bool is_running;
	struct rp_stop_guard guard; /* Zeroed without data_dir. */
	struct rp_loop_timer timer;
	struct rp_list calls;
};

/* An open call of Admin.SafeToStop. */
struct safety_call {
	struct rp_list link;
	struct control_safety *safety;
	struct rp_grpc_call *call; /* NULL after a cancellation. */
	struct rp_stop_question question;
};

/* ---- The guard ---- */

static bool guard_is_connected(void *ctx, uint64_t node)
{
	struct control_safety *s = ctx;

	return control_peer_channel(s->peers, node) != NULL;
}

static bool guard_is_log_full(void *ctx, uint64_t node)
{
	struct control_safety *s = ctx;
	struct rp_node_record record;
	bool is_known = rp_broker_node_get(control_broker(s->host), node, &record);

	return is_known && record.log_full;
}

static enum rp_stop_progress guard_progress(void *ctx)
{
	struct control_safety *s = ctx;

	if (control_phase_stop(s->phase) >= CONTROL_STOP_CLOSING)
		return RP_STOP_DISCONNECTED;
	return control_is_stopping(s->phase) ? RP_STOP_DECIDED : RP_STOP_STILL_SERVING;
}

/* Peer.Definitions serves as the ping, because only a peer whose shards run responds to it. */
static void guard_ping_peers(void *ctx, struct rp_stop_survey *survey)
{
	struct control_safety *s = ctx;

	control_catalog_confirm(s->catalog, rp_stop_guard_on_pinged, survey);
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

const struct rp_stop_report *control_safety_report(const struct control_safety *s)
{
	return &s->guard.report;
}

uint64_t control_safety_messages_lost(struct control_safety *s)
{
	struct rp_stop_check check = {.cluster = s->guard.cluster};

	if (s->is_running)
		control_durable_check_stopped(s->durable, &check);
	return check.messages_lost;
}

/* ---- Admin.SafeToStop ---- */

static void respond(
	struct control_safety *s, struct rp_grpc_call *call, const struct rp_stop_reasons *reasons)
{
	Ringpost__V1__SafeToStopReply reply = RINGPOST__V1__SAFE_TO_STOP_REPLY__INIT;

	reply.node = s->env->config.self.node;
	reply.safe = reasons->obstacle[0] == '\0';
	reply.obstacle = (char *)reasons->obstacle;
	reply.warning = (char *)reasons->warning;
	rp_grpc_call_set_user(call, NULL);
	admin_reply(call, &reply.base);
}

static void on_answer(struct rp_stop_question *question, const struct rp_stop_reasons *reasons)
{
	struct safety_call *open = RP_CONTAINER_OF(question, struct safety_call, question);

	if (open->call)
		respond(open->safety, open->call, reasons);
	rp_list_unlink(&open->link);
	free(open);
}

static void on_call(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct control_safety *s = ctx;
	struct safety_call *open;

	if (!s->is_running) {
		respond(s, call, &s->guard.report.reasons);
		return;
	}
	open = rp_zalloc(sizeof(*open));
	open->safety = s;
	open->call = call;
	open->question.done = on_answer;
	rp_list_push_back(&s->calls, &open->link);
	rp_grpc_call_set_user(call, open);
	rp_stop_guard_ask(&s->guard, &open->question);
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct safety_call *open = rp_grpc_call_user(call);

	if (open)
		open->call = NULL;
}

int control_safety_admin_register(struct control_safety *s, struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"SafeToStop", {.on_message = on_call, .on_cancel = on_cancel}},
	};

	return admin_add_methods_for(admin, methods, RP_ARRAY_SIZE(methods), s);
}

/* ---- The component ---- */

static int safety_init(void *ctx, struct control_error *error)
{
	struct control_safety *s = ctx;
	struct rp_stop_guard_config config = {
		.bridge = control_durable_bridge(s->durable), .ops = &guard_ops, .ctx = s};
	ssize_t random_bytes;

	if (!config.bridge)
		return 0;
	random_bytes = getrandom(&config.process, sizeof(config.process), 0);
	RP_ASSERT(random_bytes == sizeof(config.process));
	s->is_running = true;
	rp_stop_guard_init(&s->guard, &config);
	rp_list_init(&s->calls);
	rp_loop_timer_setup(&s->timer, run_guard, s);
	return 0;
}

/* The member does not run again, so no barrier or swap is completed after this function. */
static void safety_fini(void *ctx)
{
	struct control_safety *s = ctx;

	if (!s->is_running)
		return;
	while (!rp_list_empty(&s->calls))
		free(rp_list_entry(rp_list_pop_front(&s->calls), struct safety_call, link));
	rp_loop_timer_cancel(&s->timer);
	s->is_running = false;
}

struct control_safety *control_safety_create(struct control_env *env,
	struct control_broker_host *host, struct control_phase *phase, struct control_peers *peers,
	struct control_catalog *catalog, struct control_durable *durable,
	void (*on_refill)(void *ctx), void *ctx)
{
	return CONTROL_NEW(
		struct control_safety, env, host, phase, peers, catalog, durable, on_refill, ctx);
}

const struct control_component control_safety_component = {
	.name = "safe stop",
	.init = safety_init,
	.fini = safety_fini,
};
