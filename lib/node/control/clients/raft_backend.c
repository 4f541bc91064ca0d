/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the parts of the etcd services that differ in Raft mode; see raft_backend.h. */

#include <stdio.h>

#include <api/rpc/consensus.h>
#include <cluster/raft/raft.h>
#include <node/control/server/stores.h>
#include <node/control/durable/durable.h>
#include <node/control/clients/raft_backend.h>

#include <base/util/alloc.h>
#include <base/util/escape.h>

/* The space for the names of queues in an error. ringpostctl shows about 500 bytes of an error. */
#define NAMES_BYTES 160

struct control_raft_backend {
	struct control_env *env;

	struct rp_api_consensus consensus;
	struct rp_list requests;
	struct rp_api_member members[RP_RAFT_MEMBERS_MAX];
	struct rp_arena member_strings;
};

/* A proposal, a barrier or a query for which a service waits. */
struct request {
	struct rp_list link;
	struct control_raft_backend *b;
	rp_api_done_fn done;
	rp_api_lease_fn lease_done;
	void *ctx;
	uint64_t member; /**< the member that a removal concerns */
};

static struct request *request_new(struct control_raft_backend *b, rp_api_done_fn done, void *ctx)
{
	struct request *q = rp_zalloc(sizeof(*q));

	*q = (struct request){.b = b, .done = done, .ctx = ctx};
	rp_list_push_back(&b->requests, &q->link);
	control_raft_kick(b->env->member);
	return q;
}

static void request_free(struct request *q)
{
	rp_list_unlink(&q->link);
	free(q);
}

static void on_done(void *ctx, const struct rp_raft_result *result)
{
	struct request *q = ctx;

	control_raft_complete(q->done, q->ctx, result);
	request_free(q);
}

/* ---- reads and leases ---- */

static bool backend_is_second(void *ctx, struct rp_span key, struct rp_span end)
{
	struct control_raft_backend *b = ctx;

	return control_key_is_second(b->env->stores, key, end);
}

static bool backend_barrier(void *ctx, rp_api_done_fn done, void *done_ctx)
{
	struct request *q = request_new(ctx, done, done_ctx);
	bool current = rp_raft_barrier(control_raft_core(q->b->env->member), on_done, q);

	if (current)
		request_free(q);
	return current;
}

/*
 * A leader that has not applied the whole log may lack the lease, so only this store can deny it.
 */
static void on_lease_time(void *ctx, const struct rp_api_lease_time *time)
{
	struct request *q = ctx;
	struct rp_api_lease_time t = *time;

	if (t.state == RP_API_LEASE_NONE)
		t.state = RP_API_LEASE_MOVED;
	q->lease_done(q->ctx, &t);
	request_free(q);
}

void control_raft_lease_query(struct control_raft_backend *b, uint64_t node, int64_t lease,
	bool renew, rp_api_lease_fn done, void *done_ctx)
{
	struct request *q = request_new(b, NULL, done_ctx);

	q->lease_done = done;
	control_peer_lease_query(q->b->env->peers, node, lease, renew, on_lease_time, q);
}

/* ---- members and alarms ---- */

/* Splits a comma-separated list into an array in the arena. */
static const char *const *urls_split(struct rp_arena *a, const char *urls, uint32_t *count)
{
	const char **list = rp_arena_alloc(a, (strlen(urls) / 2 + 1) * sizeof(list[0]));
	char *rest = strcpy(rp_arena_alloc(a, strlen(urls) + 1), urls);

	for (*count = 0; rest && rest[0] != '\0';)
		list[(*count)++] = strsep(&rest, ",");
	return list;
}

uint32_t control_raft_members(struct control_raft_backend *b, const struct rp_api_member **members)
{
	const struct rp_raft_machine *m = rp_raft_machine(control_raft_core(b->env->member));

	rp_arena_free(&b->member_strings);
	b->member_strings = (struct rp_arena){0};
	for (uint32_t i = 0; i < m->member_count; i++) {
		const struct rp_raft_member *from = &m->members[i];
		struct rp_api_member *to = &b->members[i];

		*to = (struct rp_api_member){from->id, from->name, .is_learner = from->learner,
			.is_edge = from->is_edge};
		to->peer_urls =
			urls_split(&b->member_strings, from->peer_urls, &to->peer_url_count);
		to->client_urls =
			urls_split(&b->member_strings, from->client_urls, &to->client_url_count);
	}
	*members = b->members;
	return m->member_count;
}

/*
 * Joins the peer URLs of a command in their canonical form. Returns NULL, or why they are refused.
 */
static const char *urls_join(struct control_raft_backend *b, const struct rp_api_command *c,
	char urls[RP_RAFT_URLS_BYTES])
{
	size_t used = 0;

	if (!b->env->config.has_cluster && c->type == RP_API_MEMBER_ADD)
		return "ringpost: this node does not listen for peers; set initial_advertise_peer_urls, restart the node, and run `etcdctl member update`";
	for (size_t i = 0; i < c->url_count; i++) {
		struct rp_conf_endpoint e;
		const char *refusal;
		char address[280];

		if (rp_conf_endpoint_parse(c->urls[i], RP_CONF_PEER_PORT, &e) != 0 ||
			strchr(c->urls[i], ','))
			return "etcdserver: given member URLs are invalid";
		if (c->member != b->env->config.self.node &&
			(refusal = control_auth_dial_refusal(b->env->auth, &e)))
			return refusal;
		rp_conf_endpoint_format(&e, address, sizeof(address));
		used += (size_t)snprintf(urls + used, RP_RAFT_URLS_BYTES - used, "%s%s%s",
			used ? "," : "", e.tls ? "https://" : "http://", address);
		if (used >= RP_RAFT_URLS_BYTES)
			return "ringpost: the peer URLs are longer than 511 bytes together; list fewer";
	}
	return NULL;
}

/* Returns true if the voters that remain without `id` would have no connected majority. */
static bool removal_costs_quorum(struct control_raft_backend *b, uint64_t id)
{
	uint32_t voters = 0, connected = 0;
	struct rp_raft_server s;

	for (uint32_t i = 0; rp_raft_server_get(control_raft_core(b->env->member), i, &s); i++) {
		if (!s.voter || s.id == id)
			continue;
		voters++;
		connected += s.id == b->env->config.self.node ||
			     control_peer_channel(b->env->peers, s.id);
	}
	return voters > 0 && connected <= voters / 2;
}

/*
 * Lists the first queues whose last copy is on a member, and returns the number of all such queues.
 */
static uint32_t list_last_copies(
	struct control_raft_backend *b, uint64_t id, char names[NAMES_BYTES])
{
	const struct rp_raft_adapter *raft_adapter = control_durable_raft_adapter(b->env->durable);
	struct rp_span name = {0}, record;
	uint32_t count = 0;
	size_t used = 0;

	while (raft_adapter && rp_durable_registry_walk(&raft_adapter->registry, &name, &record)) {
		char text[RP_ESCAPE_BYTES(RP_NAME_BYTES_MAX)];

		if (!rp_durable_registry_is_last_copy(&raft_adapter->registry, record, id))
			continue;
		count++;
		if (used >= NAMES_BYTES)
			continue;
		rp_escape(text, sizeof(text), name.data, name.length);
		used += (size_t)snprintf(
			names + used, NAMES_BYTES - used, "%s%s", used > 0 ? ", " : "", text);
	}
	if (used >= NAMES_BYTES)
		strcpy(names + NAMES_BYTES - sizeof("..."), "...");
	return count;
}

/* Refuses a removal that would strand the last copy of a queue. Returns true after a refusal. */
static bool refuse_stranding(struct request *q)
{
	const struct rp_raft_machine *m = rp_raft_machine(control_raft_core(q->b->env->member));
	const struct rp_raft_member *member = rp_raft_member_find(m, q->member);
	char names[NAMES_BYTES];
	uint32_t count;
	char *text;

	/* Raft refuses these removals whatever the operator accepts. */
	if (!member || m->member_count == 1)
		return false;
	count = list_last_copies(q->b, q->member, names);
	if (count == 0)
		return false;
	text = rp_format(
		"ringpost: member %s has the last copy of %u durable queue%s (%s); start and drain the member first, or run `ringpostctl member remove %s --accept-loss`",
		member->name, count, count == 1 ? "" : "s", names, member->name);
	q->done(q->ctx, RP_GRPC_FAILED_PRECONDITION, text, NULL);
	free(text);
	return true;
}

/* Continues a removal once the records of the queues are current. */
static void on_removal_current(void *ctx, const struct rp_raft_result *result)
{
	struct request *q = ctx;
	struct rp_raft *raft = control_raft_core(q->b->env->member);
	/* A concurrent removal may take the other copy of a queue away. */
	const struct rp_raft_command command = {RP_RAFT_MEMBER_REMOVE, .checked = true,
		.member = q->member, .number = rp_raft_removal_mark(rp_raft_machine(raft))};

	if (result->error != RP_RAFT_OK)
		on_done(q, result);
	else if (refuse_stranding(q))
		request_free(q);
	else
		rp_raft_propose(raft, &command, on_done, q);
}

/* Removes a member, unless the member has the last copy of a durable queue. */
static void remove_without_loss(struct request *q, uint64_t member)
{
	bool is_current;

	q->member = member;
	is_current = rp_raft_barrier(control_raft_core(q->b->env->member), on_removal_current, q);
	if (is_current)
		on_removal_current(q, &(struct rp_raft_result){0});
}

static void backend_command(
	void *ctx, const struct rp_api_command *c, rp_api_done_fn done, void *done_ctx)
{
	static const enum rp_raft_command_type types[] = {
		[RP_API_COMPACT] = RP_RAFT_COMPACT,
		[RP_API_ALARM_ON] = RP_RAFT_ALARM_ON,
		[RP_API_ALARM_OFF] = RP_RAFT_ALARM_OFF,
		[RP_API_MEMBER_ADD] = RP_RAFT_MEMBER_ADD,
		[RP_API_MEMBER_REMOVE] = RP_RAFT_MEMBER_REMOVE,
		[RP_API_MEMBER_UPDATE] = RP_RAFT_MEMBER_UPDATE,
		[RP_API_MEMBER_PROMOTE] = RP_RAFT_MEMBER_PROMOTE,
	};
	struct control_raft_backend *b = ctx;
	char urls[RP_RAFT_URLS_BYTES] = "";
	const char *refusal = urls_join(b, c, urls);

	if (c->type == RP_API_ALARM_OFF && c->member == b->env->config.self.node)
		rp_kv_alarm_set(b->consensus.second, (enum rp_kv_alarm)c->number, false);
	if (refusal)
		done(done_ctx, RP_GRPC_FAILED_PRECONDITION, refusal, NULL);
	else if (c->type == RP_API_MEMBER_REMOVE && removal_costs_quorum(b, c->member))
		done(done_ctx, RP_GRPC_UNAVAILABLE, "etcdserver: unhealthy cluster", NULL);
	else if (c->type == RP_API_MEMBER_REMOVE && c->number == 0)
		remove_without_loss(request_new(b, done, done_ctx), c->member);
	else if (c->type == RP_API_MEMBER_REMOVE)
		rp_raft_propose(control_raft_core(b->env->member),
			&(struct rp_raft_command){
				types[c->type], .checked = true, .member = c->member},
			on_done, request_new(b, done, done_ctx));
	else if (c->type == RP_API_MOVE_LEADER && c->member == 0)
		done(done_ctx, RP_GRPC_FAILED_PRECONDITION,
			rp_raft_error_text(RP_RAFT_BAD_TRANSFEREE), NULL);
	else if (c->type == RP_API_MOVE_LEADER)
		rp_raft_move_leader(control_raft_core(b->env->member), c->member, on_done,
			request_new(b, done, done_ctx));
	else
		rp_raft_propose(control_raft_core(b->env->member),
			&(struct rp_raft_command){types[c->type], .checked = true,
				.member = c->member, .number = c->number, .urls = urls},
			on_done, request_new(b, done, done_ctx));
}

static bool backend_alarm_get(void *ctx, uint32_t i, uint64_t *member, enum rp_kv_alarm *type)
{
	struct control_raft_backend *b = ctx;
	const struct rp_raft_machine *m = rp_raft_machine(control_raft_core(b->env->member));

	if (i < m->alarm_count) {
		*member = m->alarms[i].member;
		*type = m->alarms[i].type;
		return true;
	}
	/* The second store has its own quota, and its alarm is not replicated. */
	*member = b->env->config.self.node;
	*type = RP_KV_ALARM_NOSPACE;
	return i == m->alarm_count && rp_kv_alarm_active(b->consensus.second, *type);
}

/* ---- state ---- */

void control_raft_amend_status(struct control_raft_backend *b, struct rp_api_status *status)
{
	const struct rp_raft_status *s = b->env->raft->status;
	const struct rp_raft_member *self = rp_raft_member_find(
		rp_raft_machine(control_raft_core(b->env->member)), b->env->config.self.node);

	status->starting |= !b->env->raft->ready;
	status->leader = status->starting ? 0 : s->leader;
	status->raft_index = s->commit_index;
	status->raft_applied_index = s->applied_index;
	status->is_learner = self && self->learner;
	if (!b->env->raft->ready && s->leader == 0)
		status->unhealthy = NULL;
}

static bool backend_leader_lost(void *ctx)
{
	struct control_raft_backend *b = ctx;

	return control_raft_take_leader_lost(b->env->member);
}

static const char *backend_auth_refusal(void *ctx)
{
	struct control_raft_backend *b = ctx;

	if (control_secret(b->env->secrets).data ||
		rp_raft_machine(control_raft_core(b->env->member))->member_count == 1)
		return NULL;
	return "ringpost: auth cannot be enabled without a cluster secret, because a stranger could act as a member; set links.secret_file on every node";
}

static struct rp_span backend_secret(void *ctx)
{
	struct control_raft_backend *b = ctx;

	return control_secret(b->env->secrets);
}

/* ---- the component ---- */

const struct rp_api_consensus *control_raft_consensus(const struct control_raft_backend *b)
{
	return b->env->raft->kv ? &b->consensus : NULL;
}

static int backend_init(void *ctx, struct control_error *error)
{
	struct control_raft_backend *b = ctx;

	b->consensus.second = rp_queue_proxy_kv(control_queue_proxy(b->env->host));
	return 0;
}

/* The member does not run again, so no request is completed after this function. */
static void backend_fini(void *ctx)
{
	struct control_raft_backend *b = ctx;

	rp_arena_free(&b->member_strings);
	while (!rp_list_empty(&b->requests))
		request_free(rp_list_entry(b->requests.next, struct request, link));
}

struct control_raft_backend *control_raft_backend_create(struct control_env *env)
{
	struct control_raft_backend *b = CONTROL_NEW(struct control_raft_backend, env);

	b->consensus = (struct rp_api_consensus){.ctx = b,
		.is_second = backend_is_second,
		.barrier = backend_barrier,
		.command = backend_command,
		.alarm_get = backend_alarm_get,
		.leader_lost = backend_leader_lost,
		.auth_refusal = backend_auth_refusal,
		.secret = backend_secret};
	rp_list_init(&b->requests);
	return b;
}

const struct control_component control_raft_backend_component = {
	.name = "raft backend",
	.init = backend_init,
	.fini = backend_fini,
};
