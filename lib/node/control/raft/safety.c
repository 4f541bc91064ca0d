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
#include <node/admin/method.h>
#include <node/control/raft/durable_priv.h>
#include <node/control/monitor/health.h>
#include <node/control/raft/raft_priv.h>

#define POLL_NS (100 * RP_NS_PER_MS)
/* A delayed proposal can record an intent that the node has given up, so a node that is not
 * stopping also checks the list, at this interval. */
#define IDLE_POLL_NS RP_NS_PER_S

/* A check that is visiting the shards, one after the other. */
struct survey {
	struct safety_host *host;
	struct rp_stop_check check;
	void (*done)(void *host, void *survey);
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

struct safety_host {
	struct rp_control *ctl;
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

static void observe(struct safety_host *h)
{
	struct rp_control *ctl = h->ctl;
	struct rp_stop_cluster *c = &h->cluster;
	struct rp_raft *raft = ctl->raft.host->raft;
	struct rp_raft_server server;
	struct rp_node_record record;

	if (ctl->stop.state >= CONTROL_STOP_CLOSING)
		return;
	rp_stop_intents_read(rp_raft_machine(raft), &c->intents);
	c->member_count = 0;
	for (uint32_t i = 0; i < RP_RAFT_MEMBERS_MAX && rp_raft_server_get(raft, i, &server); i++)
		c->members[c->member_count++] = (struct rp_stop_member){server.id, server.voter,
			server.id == c->self || control_peer_connected(ctl, server.id),
			rp_broker_node_get(ctl->broker, server.id, &record) && record.log_full};
	ctl->safety.has_majority =
		rp_stop_has_majority(c) && ctl->raft.status->end == RP_RAFT_END_NONE;
}

static void shard_survey(void *ctx, void *survey)
{
	struct durable_shard *shard = ctx;
	struct survey *s = survey;

	rp_durable_check_stop(shard->durable, durable_now(shard), &s->check);
	if (shard->index + 1 < shard->host->shard_count)
		rp_mailbox_post(rp_shard_mailbox(shard[1].shard), shard_survey, shard + 1, s);
	else
		rp_mailbox_post(&shard->host->ctl->mailbox, s->done, s->host, s);
}

/* `silent` is 0, or a peer that is connected but has not answered. */
static void survey_visit(void *survey, uint64_t silent)
{
	struct survey *s = survey;
	struct durable_host *durable = s->host->ctl->durable.host;
	struct rp_stop_cluster *c = &s->check.cluster;

	observe(s->host);
	s->check = (struct rp_stop_check){.cluster = s->host->cluster};
	for (uint32_t i = 0; i < c->member_count; i++)
		c->members[i].is_reachable &= c->members[i].node != silent;
	/* The shards must know the records that precede the intents in Raft's log. */
	durable_send_changed(durable);
	rp_mailbox_post(
		rp_shard_mailbox(durable->shards[0].shard), shard_survey, durable->shards, s);
}

/*
 * A frozen peer stays connected for some seconds. A survey that can approve a stop therefore first
 * waits until each peer has answered a call or has been disconnected.
 */
static void survey_start(struct survey *s)
{
	struct rp_control *ctl = s->host->ctl;

	if (s->call ||
		(s->host->kind != RP_STOP_NONE && ctl->safety.verdict != CONTROL_VERDICT_SAFE))
		control_catalog_confirm(ctl, survey_visit, s);
	else
		survey_visit(s, 0);
}

/* ---- The node's own rounds ---- */

static void follow_refills(struct safety_host *h, uint32_t refills)
{
	struct rp_control *ctl = h->ctl;

	if (!ctl->safety.awaits_refill || h->kind == RP_STOP_EXIT)
		return;
	if (refills > 0 && !h->has_logged_refills)
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
			"/readyz fails until this node has its copies of %u durable queues; see `ringpostctl copies`",
			refills);
	else if (refills == 0 && h->has_logged_refills)
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
			"no durable queue is waiting for a copy on this node");
	h->has_logged_refills = refills > 0;
	ctl->safety.awaits_refill = refills > 0;
	control_health_publish(ctl);
}

/* `error` is the outcome of the round's swap. */
static void round_end(struct safety_host *h, enum rp_raft_error error)
{
	struct control_safety *safety = &h->ctl->safety;

	if (h->state == ROUND_OUTDATED) {
		rp_loop_timer_in(h->ctl->loop, &h->timer, 0);
	} else {
		if (rp_stop_is_safe(&h->round.check, &safety->reasons) && error != RP_RAFT_OK)
			snprintf(safety->reasons.obstacle, sizeof(safety->reasons.obstacle),
				"the intent to stop cannot be recorded in Raft: %s",
				rp_raft_error_text(error));
		safety->verdict =
			safety->reasons.obstacle[0] ? CONTROL_VERDICT_UNSAFE : CONTROL_VERDICT_SAFE;
		if (h->ctl->raft.ready)
			follow_refills(h, h->round.check.refills);
	}
	h->state = ROUND_IDLE;
}

static void on_swapped(void *ctx, const struct rp_raft_result *result)
{
	struct safety_host *h = ctx;

	/* Only the store shows whether the swap has succeeded. */
	if (result->error == RP_RAFT_OK)
		h->state = ROUND_OUTDATED;
	round_end(h, result->error);
}

static void on_surveyed(void *ctx, void *survey)
{
	struct safety_host *h = ctx;
	const struct rp_stop_cluster *c = &h->round.check.cluster;
	struct rp_stop_intents next = c->intents;
	const struct rp_stop_intent *old = rp_stop_intents_find(&next, c->self);
	struct rp_stop_intent intent = {c->self, c->process, (uint8_t)h->kind};
	struct rp_stop_reasons reasons;
	struct rp_kv_system_op op;

	if (!h->is_firm && !(old && old->process == c->process) &&
		!rp_stop_is_safe(&h->round.check, &reasons))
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
	rp_raft_propose(h->ctl->raft.host->raft,
		&(struct rp_raft_command){.type = RP_RAFT_TXN,
			.txn = &(struct rp_kv_txn){.system = &op, .system_count = 1}},
		on_swapped, h);
	raft_kick(h->ctl->raft.host);
}

static void on_timer(void *ctx)
{
	struct safety_host *h = ctx;
	struct rp_control *ctl = h->ctl;
	bool is_needed;

	observe(h);
	is_needed = h->kind != RP_STOP_NONE ||
		    (ctl->raft.ready &&
			    (ctl->safety.awaits_refill ||
				    rp_stop_intents_find(&h->cluster.intents, h->cluster.self)));
	rp_loop_timer_in(ctl->loop, &h->timer, is_needed ? POLL_NS : IDLE_POLL_NS);
	if (is_needed && h->state == ROUND_IDLE && !control_is_stopping(ctl)) {
		h->state = ROUND_RUNNING;
		survey_start(&h->round);
	}
}

void control_safety_update(struct rp_control *ctl)
{
	struct safety_host *h = ctl->safety.host;

	if (!h)
		return;
	if (h->state == ROUND_RUNNING)
		h->state = ROUND_OUTDATED;
	on_timer(h);
}

void control_safety_intend(struct rp_control *ctl, enum rp_stop_kind kind, bool is_firm)
{
	struct safety_host *h = ctl->safety.host;

	if (!h || h->kind == RP_STOP_EXIT)
		return;
	h->kind = kind;
	h->is_firm = is_firm;
	ctl->safety.verdict = CONTROL_VERDICT_PENDING;
	control_safety_update(ctl);
}

uint64_t control_safety_messages_lost(struct rp_control *ctl)
{
	struct durable_host *durable = ctl->durable.host;
	struct rp_stop_check check = {0};

	if (!ctl->safety.host)
		return 0;
	check.cluster = ctl->safety.host->cluster;
	for (struct durable_shard *s = durable->shards; s < durable->shards + durable->shard_count;
		s++)
		rp_durable_check_stop(s->durable, durable_now(s), &check);
	return check.messages_lost;
}

/* ---- Admin.SafeToStop ---- */

static void respond(
	struct rp_control *ctl, struct rp_grpc_call *call, struct rp_stop_reasons *reasons)
{
	Ringpost__V1__SafeToStopReply reply = RINGPOST__V1__SAFE_TO_STOP_REPLY__INIT;

	reply.node = ctl->config.self.node;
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

	if (rp_stop_is_safe(&s->check, &reasons) && s->error != RP_RAFT_OK)
		snprintf(reasons.obstacle, sizeof(reasons.obstacle),
			"no Raft leader has confirmed that this node's view is current; see `ringpostctl status`");
	if (s->call)
		respond(s->host->ctl, s->call, &reasons);
	rp_list_unlink(&s->link);
	free(s);
}

static void on_current(void *survey, const struct rp_raft_result *result)
{
	((struct survey *)survey)->error = result->error;
	survey_start(survey);
}

static void on_call(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *admin)
{
	struct rp_control *ctl = admin_owner(admin);
	struct safety_host *h = ctl->safety.host;
	struct survey *s;

	if (!h) {
		respond(ctl, call, &ctl->safety.reasons);
		return;
	}
	s = malloc(sizeof(*s));
	RP_ASSERT(s != NULL);
	*s = (struct survey){.host = h, .done = on_call_surveyed, .call = call};
	rp_list_push_back(&h->calls, &s->link);
	rp_grpc_call_set_user(call, s);
	observe(h);
	if (!ctl->safety.has_majority || rp_raft_barrier(ctl->raft.host->raft, on_current, s))
		survey_start(s);
	raft_kick(ctl->raft.host);
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct survey *s = rp_grpc_call_user(call);

	if (s)
		s->call = NULL;
}

int control_safety_admin_register(struct rp_admin *admin)
{
	static const struct admin_method methods[] = {
		{"SafeToStop", {.on_message = on_call, .on_cancel = on_cancel}},
	};

	return admin_add_methods(admin, methods, RP_ARRAY_SIZE(methods));
}

/* ---- The component ---- */

static int safety_init(struct rp_control *ctl, struct control_error *error)
{
	struct safety_host *h;

	if (!ctl->durable.host)
		return 0;
	h = ctl->safety.host = calloc(1, sizeof(*h));
	RP_ASSERT(h != NULL);
	h->ctl = ctl;
	h->cluster.self = ctl->config.self.node;
	RP_ASSERT(getrandom(&h->cluster.process, sizeof(uint64_t), 0) == sizeof(uint64_t));
	h->round = (struct survey){.host = h, .done = on_surveyed};
	rp_list_init(&h->calls);
	rp_loop_timer_setup(&h->timer, on_timer, h);
	ctl->safety.awaits_refill = true;
	return 0;
}

/* The member does not run again, so no barrier or swap is completed after this function. */
static void safety_fini(struct rp_control *ctl)
{
	struct safety_host *h = ctl->safety.host;
	struct rp_list *n;

	if (!h)
		return;
	while ((n = rp_list_pop_front(&h->calls)))
		free(rp_list_entry(n, struct survey, link));
	rp_loop_timer_cancel(&h->timer);
	free(h);
	ctl->safety.host = NULL;
}

const struct control_component control_safety_component = {
	.name = "safe stop",
	.init = safety_init,
	.fini = safety_fini,
};
