/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the surveys and the rounds that decide on a stop. See stop_guard.h. */

#include <stdio.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <node/raft_adapter/stop_guard.h>

#define POLL_NS (100 * RP_NS_PER_MS)
/*
 * A delayed proposal can record an intent that the node has given up, so a node that is not
 * stopping also checks the list, at this interval.
 */
#define IDLE_POLL_NS RP_NS_PER_S
/* The longest wait for the stop positions of this node and of the nodes that stop with it. */
#define LEAVE_NS (5 * RP_NS_PER_S)

static void set_round_state(struct rp_stop_guard *g, enum rp_stop_round_state state)
{
#define TO(name) (1u << RP_STOP_ROUND_##name)
	static const unsigned successors[] = {
		[RP_STOP_ROUND_IDLE] = TO(RUNNING),
		[RP_STOP_ROUND_RUNNING] = TO(IDLE) | TO(OUTDATED),
		[RP_STOP_ROUND_OUTDATED] = TO(IDLE),
	};
#undef TO

	RP_ASSERT(successors[g->state] & (1u << state));
	g->state = state;
}

static struct rp_raft *member_of(const struct rp_stop_guard *g)
{
	return g->config.raft_adapter->config.raft;
}

static void wake_member(const struct rp_stop_guard *g)
{
	const struct rp_raft_adapter_config *raft_adapter = &g->config.raft_adapter->config;

	raft_adapter->ops->wake_raft(raft_adapter->ctx);
}

/* ---- Surveys ---- */

/* Refreshes the view of the members and their intents. */
static void observe_cluster(struct rp_stop_guard *g)
{
	const struct rp_stop_guard_ops *ops = g->config.ops;
	struct rp_stop_cluster *cluster = &g->cluster;
	struct rp_raft *raft = member_of(g);
	struct rp_raft_server server;

	if (ops->progress(g->config.ctx) == RP_STOP_DISCONNECTED)
		return;
	rp_stop_intents_read(rp_raft_machine(raft), &cluster->intents);
	cluster->member_count = 0;
	for (uint32_t i = 0; i < RP_RAFT_MEMBERS_MAX && rp_raft_server_get(raft, i, &server); i++) {
		const struct rp_raft_member *member =
			rp_raft_member_find(rp_raft_machine(raft), server.id);
		bool is_self = server.id == cluster->self;

		/* No stop depends on an edge node, which has neither a vote nor a copy. */
		if (member && member->is_edge && !is_self)
			continue;
		cluster->members[cluster->member_count++] = (struct rp_stop_member){
			.node = server.id,
			.is_voter = server.voter,
			.is_reachable = is_self || ops->is_connected(g->config.ctx, server.id),
			.is_log_full = ops->is_log_full(g->config.ctx, server.id)};
	}
	g->report.has_majority =
		rp_stop_has_majority(cluster) && rp_raft_status(raft)->end == RP_RAFT_END_NONE;
}

/* Takes the present view of the cluster to the shards. `silent_node` counts as unreachable. */
static void survey_shards(struct rp_stop_survey *survey, uint64_t silent_node)
{
	struct rp_stop_guard *g = survey->guard;
	struct rp_stop_check *check = &survey->query.check;

	observe_cluster(g);
	*check = (struct rp_stop_check){.cluster = g->cluster};
	for (uint32_t i = 0; i < check->cluster.member_count; i++) {
		if (check->cluster.members[i].node == silent_node)
			check->cluster.members[i].is_reachable = false;
	}
	rp_raft_adapter_query_start(g->config.raft_adapter, &survey->query);
}

/*
 * A frozen peer stays connected for some seconds, so a survey that can approve a stop starts with a
 * call to each peer.
 */
static void survey_peers_and_shards(struct rp_stop_survey *survey)
{
	const struct rp_stop_guard_config *config = &survey->guard->config;

	config->ops->ping_peers(config->ctx, survey);
}

void rp_stop_guard_on_pinged(void *survey, uint64_t silent_node)
{
	survey_shards(survey, silent_node);
}

static void survey_init(struct rp_stop_survey *survey, struct rp_stop_guard *g,
	void (*done)(struct rp_raft_adapter_query *query))
{
	*survey = (struct rp_stop_survey){
		.query = {.type = RP_RAFT_ADAPTER_CHECK_STOP, .done = done}, .guard = g};
}

/* ---- Rounds ---- */

/* After a start, the node is not ready until a round finds that no queue awaits a copy here. */
static void follow_refills(struct rp_stop_guard *g, uint32_t refills)
{
	if (!g->report.awaits_refill || g->kind == RP_STOP_EXIT)
		return;
	if (refills > 0 && !g->has_logged_refills)
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
			"/readyz fails until this node has its copies of %u durable queues; see `ringpostctl copies`",
			refills);
	else if (refills == 0 && g->has_logged_refills)
		RP_LOG(RP_LOG_NODE, RP_LOG_INFO,
			"no durable queue is waiting for a copy on this node");
	g->has_logged_refills = refills > 0;
	g->report.awaits_refill = refills > 0;
	if (g->config.ops->on_refill)
		g->config.ops->on_refill(g->config.ctx);
}

/* Turns the survey of a round into the verdict. A failed swap makes a safe stop unsafe. */
static void publish_verdict(struct rp_stop_guard *g, enum rp_raft_error swap_error)
{
	const struct rp_stop_check *check = &g->round.query.check;
	struct rp_stop_reasons *reasons = &g->report.reasons;
	bool is_safe = rp_stop_is_safe(check, reasons);

	if ((is_safe || reasons->is_only_space) && swap_error != RP_RAFT_OK) {
		is_safe = false;
		reasons->is_only_space = false;
		snprintf(reasons->obstacle, sizeof(reasons->obstacle),
			"the intent to stop cannot be recorded in Raft: %s",
			rp_raft_error_text(swap_error));
	}
	g->report.verdict = is_safe ? RP_VERDICT_SAFE : RP_VERDICT_UNSAFE;
	if (g->was_ready)
		follow_refills(g, check->refills);
}

static void outdate_round(struct rp_stop_guard *g)
{
	if (g->state == RP_STOP_ROUND_RUNNING)
		set_round_state(g, RP_STOP_ROUND_OUTDATED);
}

/* `swap_error` is RP_RAFT_OK for a round without a swap. */
static void end_round(struct rp_stop_guard *g, enum rp_raft_error swap_error)
{
	if (g->state == RP_STOP_ROUND_OUTDATED) {
		g->poll_ns = 0;
		g->config.ops->wake(g->config.ctx);
	} else {
		publish_verdict(g, swap_error);
	}
	set_round_state(g, RP_STOP_ROUND_IDLE);
}

static void on_intents_swapped(void *guard, const struct rp_raft_result *result)
{
	/* Only the store shows whether the swap has succeeded, so another round has to look. */
	if (result->error == RP_RAFT_OK)
		outdate_round(guard);
	end_round(guard, result->error);
}

static void swap_intents(struct rp_stop_guard *g, const struct rp_stop_intents *intents)
{
	const struct rp_kv_system_op op = rp_stop_intents_swap(intents);
	const struct rp_kv_txn txn = {.system = &op, .system_count = 1};
	const struct rp_raft_command command = {.type = RP_RAFT_TXN, .txn = &txn};

	rp_raft_propose(member_of(g), &command, on_intents_swapped, g);
	wake_member(g);
}

/* Returns the intent that the list should have for this node, given the result of a survey. */
static enum rp_stop_kind kind_to_record(
	const struct rp_stop_guard *g, const struct rp_stop_check *check)
{
	const struct rp_stop_cluster *cluster = &check->cluster;
	const struct rp_stop_intent *recorded =
		rp_stop_intents_find(&cluster->intents, cluster->self);
	struct rp_stop_reasons reasons;
	bool is_safe;

	/* A single member has nobody to inform. */
	if (cluster->member_count == 1)
		return RP_STOP_NONE;
	if (g->is_firm)
		return g->kind;
	/* An intent keeps its place in the list, even if the stop is not safe at the moment. */
	if (recorded && recorded->process == cluster->process)
		return g->kind;
	is_safe = rp_stop_is_safe(check, &reasons);
	return is_safe || reasons.is_only_space ? g->kind : RP_STOP_NONE;
}

static void on_round_surveyed(struct rp_raft_adapter_query *query)
{
	struct rp_stop_guard *g = RP_CONTAINER_OF(query, struct rp_stop_guard, round.query);
	const struct rp_stop_cluster *cluster = &query->check.cluster;
	const struct rp_stop_intent intent = {.node = cluster->self,
		.process = cluster->process,
		.kind = (uint8_t)kind_to_record(g, &query->check)};
	struct rp_stop_intents intents = cluster->intents;
	bool has_changed = rp_stop_intents_set(&intents, intent);
	bool may_swap = g->state == RP_STOP_ROUND_RUNNING && rp_stop_has_majority(cluster);

	if (has_changed && may_swap)
		swap_intents(g, &intents);
	else
		end_round(g, RP_RAFT_OK);
}

static void start_round(struct rp_stop_guard *g)
{
	bool may_approve = g->kind != RP_STOP_NONE && g->report.verdict != RP_VERDICT_SAFE;

	set_round_state(g, RP_STOP_ROUND_RUNNING);
	if (may_approve)
		survey_peers_and_shards(&g->round);
	else
		survey_shards(&g->round, 0);
}

static bool needs_rounds(const struct rp_stop_guard *g)
{
	if (g->kind != RP_STOP_NONE)
		return true;
	/* A member that has not caught up has outdated records and intents. */
	if (!g->was_ready)
		return false;
	if (g->report.awaits_refill)
		return true;
	/* The intent of a cancelled drain or of an earlier process has to be removed. */
	return rp_stop_intents_find(&g->cluster.intents, g->cluster.self) != NULL;
}

static void poll_guard(struct rp_stop_guard *g, uint64_t now_ns)
{
	bool is_serving = g->config.ops->progress(g->config.ctx) == RP_STOP_STILL_SERVING;

	observe_cluster(g);
	if (!needs_rounds(g)) {
		g->poll_ns = now_ns + IDLE_POLL_NS;
		return;
	}
	g->poll_ns = now_ns + POLL_NS;
	if (g->state == RP_STOP_ROUND_IDLE && is_serving)
		start_round(g);
}

uint64_t rp_stop_guard_run(struct rp_stop_guard *g, uint64_t now_ns)
{
	if (rp_raft_status(member_of(g))->ready && !g->was_ready) {
		g->was_ready = true;
		g->poll_ns = now_ns;
		outdate_round(g);
	}
	if (now_ns >= g->poll_ns)
		poll_guard(g, now_ns);
	return g->poll_ns;
}

void rp_stop_guard_intend(
	struct rp_stop_guard *g, enum rp_stop_kind kind, bool is_firm, uint64_t now_ns)
{
	if (g->kind == RP_STOP_EXIT)
		return;
	g->kind = kind;
	g->is_firm = is_firm;
	g->report.verdict = RP_VERDICT_PENDING;
	outdate_round(g);
	poll_guard(g, now_ns);
	/* The owner has to learn the time of the next poll. */
	g->config.ops->wake(g->config.ctx);
}

void rp_stop_guard_init(struct rp_stop_guard *g, const struct rp_stop_guard_config *config)
{
	*g = (struct rp_stop_guard){.report.awaits_refill = true,
		.cluster = {.self = config->raft_adapter->config.node, .process = config->process},
		.config = *config,
		.poll_ns = RP_NEVER};
	survey_init(&g->round, g, on_round_surveyed);
}

/* ---- Leaving ---- */

/*
 * Returns true if another node is about to store its stop positions, and would have no majority for
 * that once this node and all others with stored positions have exited.
 */
static bool is_needed_by_stopping_node(const struct rp_stop_guard *g)
{
	const struct rp_raft_machine *machine = rp_raft_machine(member_of(g));
	struct rp_stop_cluster rest = g->cluster;
	bool has_stopping_node = false;

	for (uint32_t i = 0; i < rest.member_count; i++) {
		struct rp_stop_member *member = &rest.members[i];
		const struct rp_stop_intent *intent =
			rp_stop_intents_find(&rest.intents, member->node);

		if (member->node == rest.self || rp_stop_positions_exist(machine, member->node))
			member->is_reachable = false;
		if (member->is_reachable && intent && intent->kind == RP_STOP_EXIT)
			has_stopping_node = true;
	}
	return has_stopping_node && !rp_stop_has_majority(&rest);
}

bool rp_stop_guard_leave(struct rp_stop_guard *g, uint64_t now_ns)
{
	observe_cluster(g);
	/* The copies of a single member have no other copy to wait for. */
	if (!g->report.has_majority || g->cluster.member_count == 1)
		return true;
	if (g->leave_by_ns == 0) {
		g->leave_by_ns = now_ns + LEAVE_NS;
		rp_raft_adapter_stop(g->config.raft_adapter);
	}
	if (now_ns >= g->leave_by_ns)
		return true;
	return !rp_raft_adapter_is_storing_positions(g->config.raft_adapter) &&
	       !is_needed_by_stopping_node(g);
}

/* ---- Questions ---- */

static void on_question_surveyed(struct rp_raft_adapter_query *query)
{
	struct rp_stop_question *question =
		RP_CONTAINER_OF(query, struct rp_stop_question, survey.query);
	struct rp_stop_reasons reasons;
	bool is_safe = rp_stop_is_safe(&query->check, &reasons);

	if (is_safe && question->is_view_stale)
		snprintf(reasons.obstacle, sizeof(reasons.obstacle),
			"no Raft leader has confirmed that this node's view is current; see `ringpostctl status`");
	question->done(question, &reasons);
}

static void on_question_barrier(void *ctx, const struct rp_raft_result *result)
{
	struct rp_stop_question *question = ctx;

	question->is_view_stale = result->error != RP_RAFT_OK;
	survey_peers_and_shards(&question->survey);
}

void rp_stop_guard_ask(struct rp_stop_guard *g, struct rp_stop_question *question)
{
	bool is_current;

	survey_init(&question->survey, g, on_question_surveyed);
	question->is_view_stale = false;
	observe_cluster(g);
	/* A barrier would only time out, and the survey names the missing members. */
	if (!g->report.has_majority) {
		survey_peers_and_shards(&question->survey);
		return;
	}
	is_current = rp_raft_barrier(member_of(g), on_question_barrier, question);
	if (is_current)
		survey_peers_and_shards(&question->survey);
	wake_member(g);
}
