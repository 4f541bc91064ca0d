/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs the checks for a safe stop; see safety.h. A check visits the shards in turn.
 *
 * The node's own checks run in rounds. A round reads the intents, asks the shards, and then swaps
 * the list if the node's intent has to change. A swap fails if another node has changed the list
 * since the round began. A stop is approved only by a round that finds the node's intent in the
 * list.
 */

#include <stdio.h>
#include <sys/random.h>

#include <ringpost/v1/admin.pb-c.h>

#include <base/util/log.h>
#include <cluster/raft/raft.h>
#include <node/admin/method.h>
#include <node/control/raft/safety.h>

#define POLL_NS (100 * RP_NS_PER_MS)
/* A delayed proposal can record an intent that the node has given up, so a node that is not
 * stopping also checks the list, at this interval. */
#define IDLE_POLL_NS RP_NS_PER_S

/* A check that is visiting the shards. */
struct survey {
	struct control_durable_survey visit; /* Comes first, because `done` receives its address. */
	/* The next fields serve Admin.SafeToStop. Only the control thread uses these fields. */
	struct rp_list link;
	struct rp_grpc_call *call; /* The call is NULL after a cancellation. */
	enum rp_raft_error error;
};

enum round_state {
	ROUND_IDLE,
	ROUND_RUNNING,
	ROUND_OUTDATED, /* Something has changed since the round began, so another round follows. */
};

struct control_safety {
	struct control_env *env;
	struct control_broker_host *host;
	const struct control_raft_view *raft;
	struct control_raft *member;
	struct control_phase *phase;
	struct control_peers *peers;
	struct control_catalog *catalog;
	struct control_durable *durable;
	void (*on_refill)(void *ctx);
	void *ctx;

	bool is_running;
	struct control_safety_report report;
	/* The latest view of the cluster is kept unchanged after the node has closed the
	 * connections to the peers. */
	struct rp_stop_cluster cluster;
	enum rp_stop_kind kind;
	bool is_firm;
	enum round_state state;
	struct survey round;
	bool has_logged_refills;
	struct rp_loop_timer timer;
	struct rp_list calls;
};

/* ---- Surveys ---- */

static void observe(struct control_safety *h)
{
	struct rp_stop_cluster *c = &h->cluster;
	struct rp_raft *raft = control_raft_core(h->member);
	struct rp_raft_server server;
	struct rp_node_record record;

	if (control_phase_stop(h->phase) >= CONTROL_STOP_CLOSING)
		return;
	rp_stop_intents_read(rp_raft_machine(raft), &c->intents);
	c->member_count = 0;
	for (uint32_t i = 0; i < RP_RAFT_MEMBERS_MAX && rp_raft_server_get(raft, i, &server); i++)
		c->members[c->member_count++] = (struct rp_stop_member){server.id, server.voter,
			server.id == c->self || control_peer_channel(h->peers, server.id),
			rp_broker_node_get(control_broker(h->host), server.id, &record) &&
				record.log_full};
	h->report.has_majority =
		rp_stop_has_majority(c) && h->raft->status->end == RP_RAFT_END_NONE;
}

/* `silent` is 0, or a peer that is connected but has not answered. */
static void survey_visit(void *survey, uint64_t silent)
{
	struct survey *s = survey;
	struct control_safety *h = s->visit.ctx;
	struct rp_stop_cluster *c = &s->visit.check.cluster;

	observe(h);
	s->visit.check = (struct rp_stop_check){.cluster = h->cluster};
	for (uint32_t i = 0; i < c->member_count; i++)
		c->members[i].is_reachable &= c->members[i].node != silent;
	control_durable_survey(h->durable, &s->visit);
}

/*
 * A frozen peer stays connected for some seconds. A survey that can approve a stop therefore first
 * waits until each peer has answered a call or has been disconnected.
 */
static void survey_start(struct survey *s)
{
	struct control_safety *h = s->visit.ctx;

	if (s->call || (h->kind != RP_STOP_NONE && h->report.verdict != CONTROL_VERDICT_SAFE))
		control_catalog_confirm(h->catalog, survey_visit, s);
	else
		survey_visit(s, 0);
}

/* ---- The node's own rounds ---- */

static void follow_refills(struct control_safety *h, uint32_t refills)
{
	if (!h->report.awaits_refill || h->kind == RP_STOP_EXIT)
		return;
	if (refills > 0 && !h->has_logged_refills)
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
			"/readyz fails until this node has its copies of %u durable queues; see `ringpostctl copies`",
			refills);
	else if (refills == 0 && h->has_logged_refills)
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
			"no durable queue is waiting for a copy on this node");
	h->has_logged_refills = refills > 0;
	h->report.awaits_refill = refills > 0;
	h->on_refill(h->ctx);
}

/* `error` is the outcome of the round's swap. */
static void round_end(struct control_safety *h, enum rp_raft_error error)
{
	struct control_safety_report *safety = &h->report;

	if (h->state == ROUND_OUTDATED) {
		rp_loop_timer_in(h->env->loop, &h->timer, 0);
	} else {
		if (rp_stop_is_safe(&h->round.visit.check, &safety->reasons) && error != RP_RAFT_OK)
			snprintf(safety->reasons.obstacle, sizeof(safety->reasons.obstacle),
				"the intent to stop cannot be recorded in Raft: %s",
				rp_raft_error_text(error));
		safety->verdict =
			safety->reasons.obstacle[0] ? CONTROL_VERDICT_UNSAFE : CONTROL_VERDICT_SAFE;
		if (h->raft->ready)
			follow_refills(h, h->round.visit.check.refills);
	}
	h->state = ROUND_IDLE;
}

static void on_swapped(void *ctx, const struct rp_raft_result *result)
{
	struct control_safety *h = ctx;

	/* Only the store shows whether the swap has succeeded. */
	if (result->error == RP_RAFT_OK)
		h->state = ROUND_OUTDATED;
	round_end(h, result->error);
}

static void on_surveyed(void *ctx, void *survey)
{
	struct control_safety *h = ctx;
	const struct rp_stop_cluster *c = &h->round.visit.check.cluster;
	struct rp_stop_intents next = c->intents;
	const struct rp_stop_intent *old = rp_stop_intents_find(&next, c->self);
	struct rp_stop_intent intent = {c->self, c->process, (uint8_t)h->kind};
	struct rp_stop_reasons reasons;
	struct rp_kv_system_op op;

	if (!h->is_firm && !(old && old->process == c->process) &&
		!rp_stop_is_safe(&h->round.visit.check, &reasons))
		intent.kind = RP_STOP_NONE;
	/* A cluster with a single member needs no intents. */
	if (c->member_count == 1)
		intent.kind = RP_STOP_NONE;
	if (h->state == ROUND_OUTDATED || !rp_stop_has_majority(c) ||
		!rp_stop_intents_set(&next, intent)) {
		round_end(h, RP_RAFT_OK);
		return;
	}
	op = rp_stop_intents_swap(&next);
	rp_raft_propose(control_raft_core(h->member),
		&(struct rp_raft_command){.type = RP_RAFT_TXN,
			.txn = &(struct rp_kv_txn){.system = &op, .system_count = 1}},
		on_swapped, h);
	control_raft_kick(h->member);
}

static void on_timer(void *ctx)
{
	struct control_safety *h = ctx;
	bool is_needed;

	observe(h);
	is_needed = h->kind != RP_STOP_NONE ||
		    (h->raft->ready &&
			    (h->report.awaits_refill ||
				    rp_stop_intents_find(&h->cluster.intents, h->cluster.self)));
	rp_loop_timer_in(h->env->loop, &h->timer, is_needed ? POLL_NS : IDLE_POLL_NS);
	if (is_needed && h->state == ROUND_IDLE && !control_is_stopping(h->phase)) {
		h->state = ROUND_RUNNING;
		survey_start(&h->round);
	}
}

void control_safety_update(struct control_safety *h)
{
	if (!h->is_running)
		return;
	if (h->state == ROUND_RUNNING)
		h->state = ROUND_OUTDATED;
	on_timer(h);
}

void control_safety_intend(struct control_safety *h, enum rp_stop_kind kind, bool is_firm)
{
	if (!h->is_running || h->kind == RP_STOP_EXIT)
		return;
	h->kind = kind;
	h->is_firm = is_firm;
	h->report.verdict = CONTROL_VERDICT_PENDING;
	control_safety_update(h);
}

const struct control_safety_report *control_safety_report(const struct control_safety *h)
{
	return &h->report;
}

uint64_t control_safety_messages_lost(struct control_safety *h)
{
	struct rp_stop_check check = {0};

	if (!h->is_running)
		return 0;
	check.cluster = h->cluster;
	control_durable_check_stopped(h->durable, &check);
	return check.messages_lost;
}

/* ---- Admin.SafeToStop ---- */

static void respond(
	struct control_safety *h, struct rp_grpc_call *call, struct rp_stop_reasons *reasons)
{
	Ringpost__V1__SafeToStopReply reply = RINGPOST__V1__SAFE_TO_STOP_REPLY__INIT;

	reply.node = h->env->config.self.node;
	reply.safe = !reasons->obstacle[0];
	reply.obstacle = reasons->obstacle;
	reply.warning = reasons->warning;
	rp_grpc_call_set_user(call, NULL);
	admin_reply(call, &reply.base);
}

static void on_call_surveyed(void *host, void *survey)
{
	struct survey *s = survey;
	struct rp_stop_reasons reasons;

	if (rp_stop_is_safe(&s->visit.check, &reasons) && s->error != RP_RAFT_OK)
		snprintf(reasons.obstacle, sizeof(reasons.obstacle),
			"no Raft leader has confirmed that this node's view is current; see `ringpostctl status`");
	if (s->call)
		respond(host, s->call, &reasons);
	rp_list_unlink(&s->link);
	free(s);
}

static void on_current(void *survey, const struct rp_raft_result *result)
{
	((struct survey *)survey)->error = result->error;
	survey_start(survey);
}

static void on_call(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct control_safety *h = ctx;
	struct survey *s;

	if (!h->is_running) {
		respond(h, call, &h->report.reasons);
		return;
	}
	s = malloc(sizeof(*s));
	RP_ASSERT(s != NULL);
	*s = (struct survey){.visit = {.done = on_call_surveyed, .ctx = h}, .call = call};
	rp_list_push_back(&h->calls, &s->link);
	rp_grpc_call_set_user(call, s);
	observe(h);
	if (!h->report.has_majority || rp_raft_barrier(control_raft_core(h->member), on_current, s))
		survey_start(s);
	control_raft_kick(h->member);
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct survey *s = rp_grpc_call_user(call);

	if (s)
		s->call = NULL;
}

int control_safety_admin_register(struct control_safety *h, struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"SafeToStop", {.on_message = on_call, .on_cancel = on_cancel}},
	};

	return admin_add_methods_for(admin, methods, RP_ARRAY_SIZE(methods), h);
}

/* ---- The component ---- */

static int safety_init(void *ctx, struct control_error *error)
{
	struct control_safety *h = ctx;

	if (!control_durable_is_running(h->durable))
		return 0;
	h->is_running = true;
	h->cluster.self = h->env->config.self.node;
	RP_ASSERT(getrandom(&h->cluster.process, sizeof(uint64_t), 0) == sizeof(uint64_t));
	h->round = (struct survey){.visit = {.done = on_surveyed, .ctx = h}};
	rp_list_init(&h->calls);
	rp_loop_timer_setup(&h->timer, on_timer, h);
	h->report.awaits_refill = true;
	return 0;
}

/* The member does not run again, so no barrier or swap is completed after this function. */
static void safety_fini(void *ctx)
{
	struct control_safety *h = ctx;
	struct rp_list *n;

	if (!h->is_running)
		return;
	while ((n = rp_list_pop_front(&h->calls)))
		free(rp_list_entry(n, struct survey, link));
	rp_loop_timer_cancel(&h->timer);
	h->is_running = false;
}

struct control_safety *control_safety_create(struct control_env *env,
	struct control_broker_host *host, const struct control_raft_view *raft,
	struct control_raft *member, struct control_phase *phase, struct control_peers *peers,
	struct control_catalog *catalog, struct control_durable *durable,
	void (*on_refill)(void *ctx), void *ctx)
{
	return CONTROL_NEW(struct control_safety, env, host, raft, member, phase, peers, catalog,
		durable, on_refill, ctx);
}

const struct control_component control_safety_component = {
	.name = "safe stop",
	.init = safety_init,
	.fini = safety_fini,
};
