/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Replaces the callbacks of the etcd services in Raft mode (api/rpc/consensus.h). The original
 * callbacks continue to serve the second store.
 *
 * Leases live in the Raft store. When a key of the second store takes a lease, that store gets a
 * lease with the same id that never expires, called a shadow. Each member revokes the shadow
 * when the member applies the end of the real lease.
 */

#include <stdio.h>

#include <kv/mvcc/lease.h>
#include <node/control/security/auth.h>

#include <base/util/alloc.h>

#include "raft_priv.h"

#define SHADOW_CHECK_NS (200 * RP_NS_PER_MS)

/* A proposal, a barrier or a query for which a service waits. */
struct request {
	struct rp_list link;
	struct control_raft_host *h;
	rp_api_done_fn done;
	rp_api_lease_fn lease_done;
	void *ctx;
};

static struct control_raft_host *host_of(void *ctx)
{
	return ((struct rp_control *)ctx)->raft.host;
}

static struct request *request_new(struct control_raft_host *h, rp_api_done_fn done, void *ctx)
{
	struct request *q = rp_zalloc(sizeof(*q));

	*q = (struct request){.h = h, .done = done, .ctx = ctx};
	rp_list_push_back(&h->requests, &q->link);
	raft_kick(h);
	return q;
}

static void request_free(struct request *q)
{
	rp_list_unlink(&q->link);
	free(q);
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

static void on_done(void *ctx, const struct rp_raft_result *result)
{
	struct request *q = ctx;

	q->done(q->ctx, code_of(result->error), rp_raft_error_text(result->error), &result->kv);
	request_free(q);
}

/* ---- the two stores ---- */

static bool backend_is_second(void *ctx, struct rp_span key, struct rp_span end)
{
	return control_key_is_second(ctx, key, end);
}

/* Refuses a range with keys in both stores, which have no revision in common. */
static int backend_check(void *ctx, enum rp_api_access access, struct rp_span key,
	struct rp_span end, const struct rp_api_caller *caller, const char **message)
{
	const char *prefix = control_dividing_prefix(ctx, key, end);
	struct control_raft_host *h = host_of(ctx);

	if (!prefix)
		return h->broadcast.check(ctx, access, key, end, caller, message);
	snprintf(h->refusal, sizeof(h->refusal),
		"ringpost: the range includes both keys that Raft replicates and keys under %.48s (local_prefix or zone_prefix); use a separate request for each part",
		prefix);
	*message = h->refusal;
	return RP_GRPC_INVALID_ARGUMENT;
}

/* Grants or revokes a lease in the second store, which applies the write at once. */
static void shadow_change(struct rp_control *ctl, enum rp_kv_system_type type, int64_t id)
{
	struct rp_kv_system_op op = {.type = type, .lease = id, .ttl_s = RP_KV_LEASE_TTL_MAX_S};

	rp_broker_propose(ctl->broker, &(struct rp_kv_txn){.system = &op, .system_count = 1}, 0,
		control_now(ctl));
	control_kick(ctl);
}

static void shadow_grant(struct rp_control *ctl, int64_t id)
{
	struct rp_kv_lease lease;

	if (id != 0 && rp_kv_lease_get(ctl->raft.kv, id, 0, &lease) &&
		!rp_kv_lease_get(rp_broker_kv(ctl->broker), id, 0, &lease))
		shadow_change(ctl, RP_KV_SYSTEM_GRANT, id);
}

static void shadows_grant(struct rp_control *ctl, const struct rp_kv_txn *t)
{
	for (uint32_t i = 0; i < t->success_count + t->failure_count; i++) {
		const struct rp_kv_op *op =
			i < t->success_count ? &t->success[i] : &t->failure[i - t->success_count];

		if (op->type == RP_KV_OP_PUT)
			shadow_grant(ctl, op->put.lease);
		else if (op->type == RP_KV_OP_TXN)
			shadows_grant(ctl, op->txn);
	}
}

/*
 * Revokes the shadow of each lease that has ended. A member that replays its log does not, because
 * a client may have granted the same id again since.
 */
static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	struct rp_control *ctl = ctx;

	for (uint32_t i = 0; ctl->raft.ready && i < count; i++) {
		int64_t id = events[i].kv->deleted
				     ? rp_kv_lease_of_record(rp_kv_version_key(events[i].kv))
				     : 0;

		if (id != 0 && rp_kv_lease_is_in_use(rp_broker_kv(ctl->broker), id))
			shadow_change(ctl, RP_KV_SYSTEM_REVOKE, id);
	}
}

/* Revokes the shadows that have reached this node after the end of their leases. */
static void on_lease_timer(void *ctx)
{
	struct control_raft_host *h = ctx;
	struct rp_control *ctl = h->ctl;
	struct rp_kv *second = rp_broker_kv(ctl->broker);
	struct rp_kv_lease lease;
	uint32_t count;
	int64_t *ids = rp_kv_lease_list(second, &count);

	for (uint32_t i = 0; ctl->raft.ready && ctl->raft.status->leader != 0 && i < count; i++)
		if (rp_kv_lease_get(second, ids[i], 0, &lease) && lease.expiry_ns != RP_NEVER &&
			!rp_kv_lease_get(ctl->raft.kv, ids[i], 0, &lease))
			shadow_change(ctl, RP_KV_SYSTEM_REVOKE, ids[i]);
	free(ids);
	rp_loop_timer_in(ctl->loop, &h->lease_timer, SHADOW_CHECK_NS);
}

static void backend_propose(
	void *ctx, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx)
{
	struct control_raft_host *h = host_of(ctx);
	struct rp_api_txn_use use = rp_api_txn_use_of(&h->ctl->etcd_backend.ops, txn);

	if (use.second && !use.raft) {
		shadows_grant(h->ctl, txn);
		h->broadcast.propose(ctx, txn, done, done_ctx);
		return;
	}
	rp_raft_propose(h->raft,
		&(struct rp_raft_command){RP_RAFT_TXN, .checked = !txn->unchecked, .txn = txn},
		on_done, request_new(h, done, done_ctx));
}

static void backend_record_write(void *ctx, const struct rp_route_key *key, struct rp_span value,
	int64_t lease, bool prev_kv, const struct rp_api_caller *caller, rp_api_done_fn done,
	void *done_ctx)
{
	shadow_grant(ctx, lease);
	host_of(ctx)->broadcast.record_write(
		ctx, key, value, lease, prev_kv, caller, done, done_ctx);
}

static bool backend_coordination_unsafe(void *ctx, struct rp_span key, struct rp_span end)
{
	return key.length > 0 && control_key_is_second(ctx, key, end) &&
	       host_of(ctx)->broadcast.coordination_unsafe(ctx, key, end);
}

static bool backend_barrier(void *ctx, rp_api_done_fn done, void *done_ctx)
{
	struct request *q = request_new(host_of(ctx), done, done_ctx);
	bool current = rp_raft_barrier(q->h->raft, on_done, q);

	if (current)
		request_free(q);
	return current;
}

/* A leader that has not applied the whole log may lack the lease, so only this store can deny it.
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

static void backend_lease_query(
	void *ctx, uint64_t node, int64_t lease, bool renew, rp_api_lease_fn done, void *done_ctx)
{
	struct request *q = request_new(host_of(ctx), NULL, done_ctx);

	q->lease_done = done;
	q->h->broadcast.lease_query(ctx, node, lease, renew, on_lease_time, q);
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

static uint32_t backend_members(void *ctx, const struct rp_api_member **members)
{
	struct control_raft_host *h = host_of(ctx);
	const struct rp_raft_machine *m = rp_raft_machine(h->raft);

	rp_arena_free(&h->member_strings);
	h->member_strings = (struct rp_arena){0};
	for (uint32_t i = 0; i < m->member_count; i++) {
		const struct rp_raft_member *from = &m->members[i];
		struct rp_api_member *to = &h->members[i];

		*to = (struct rp_api_member){from->id, from->name, .is_learner = from->learner};
		to->peer_urls =
			urls_split(&h->member_strings, from->peer_urls, &to->peer_url_count);
		to->client_urls =
			urls_split(&h->member_strings, from->client_urls, &to->client_url_count);
	}
	*members = h->members;
	return m->member_count;
}

/* Joins the peer URLs of a command in their canonical form. Returns NULL, or why they are refused.
 */
static const char *urls_join(
	struct rp_control *ctl, const struct rp_api_command *c, char urls[RP_RAFT_URLS_BYTES])
{
	size_t used = 0;

	if (!ctl->config.has_cluster && c->type == RP_API_MEMBER_ADD)
		return "ringpost: this node does not listen for peers; set initial_advertise_peer_urls, restart the node, and run `etcdctl member update`";
	for (size_t i = 0; i < c->url_count; i++) {
		struct rp_conf_endpoint e;
		const char *refusal;
		char address[280];

		if (rp_conf_endpoint_parse(c->urls[i], RP_CONF_PEER_PORT, &e) != 0 ||
			strchr(c->urls[i], ','))
			return "etcdserver: given member URLs are invalid";
		if (c->member != ctl->config.self.node &&
			(refusal = control_auth_dial_refusal(ctl, &e)))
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
static bool removal_costs_quorum(struct control_raft_host *h, uint64_t id)
{
	uint32_t voters = 0, connected = 0;
	struct rp_raft_server s;

	for (uint32_t i = 0; rp_raft_server_get(h->raft, i, &s); i++) {
		if (!s.voter || s.id == id)
			continue;
		voters++;
		connected +=
			s.id == h->ctl->config.self.node || control_peer_connected(h->ctl, s.id);
	}
	return voters > 0 && connected <= voters / 2;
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
	struct control_raft_host *h = host_of(ctx);
	char urls[RP_RAFT_URLS_BYTES] = "";
	const char *refusal = urls_join(h->ctl, c, urls);

	if (c->type == RP_API_ALARM_OFF && c->member == h->ctl->config.self.node)
		rp_kv_alarm_set(h->consensus.second, (enum rp_kv_alarm)c->number, false);
	if (refusal)
		done(done_ctx, RP_GRPC_FAILED_PRECONDITION, refusal, NULL);
	else if (c->type == RP_API_MEMBER_REMOVE && removal_costs_quorum(h, c->member))
		done(done_ctx, RP_GRPC_UNAVAILABLE, "etcdserver: unhealthy cluster", NULL);
	else if (c->type == RP_API_MOVE_LEADER && c->member == 0)
		done(done_ctx, RP_GRPC_FAILED_PRECONDITION,
			rp_raft_error_text(RP_RAFT_BAD_TRANSFEREE), NULL);
	else if (c->type == RP_API_MOVE_LEADER)
		rp_raft_move_leader(h->raft, c->member, on_done, request_new(h, done, done_ctx));
	else
		rp_raft_propose(h->raft,
			&(struct rp_raft_command){types[c->type], .checked = true,
				.member = c->member, .number = c->number, .urls = urls},
			on_done, request_new(h, done, done_ctx));
}

static bool backend_alarm_get(void *ctx, uint32_t i, uint64_t *member, enum rp_kv_alarm *type)
{
	struct control_raft_host *h = host_of(ctx);
	const struct rp_raft_machine *m = rp_raft_machine(h->raft);

	if (i < m->alarm_count) {
		*member = m->alarms[i].member;
		*type = m->alarms[i].type;
		return true;
	}
	/* The second store has its own quota, and its alarm is not replicated. */
	*member = h->ctl->config.self.node;
	*type = RP_KV_ALARM_NOSPACE;
	return i == m->alarm_count && rp_kv_alarm_active(h->consensus.second, *type);
}

/* ---- state ---- */

static void backend_status(void *ctx, struct rp_api_status *status)
{
	struct control_raft_host *h = host_of(ctx);
	const struct rp_raft_status *s = h->ctl->raft.status;
	const struct rp_raft_member *self =
		rp_raft_member_find(rp_raft_machine(h->raft), h->ctl->config.self.node);

	h->broadcast.status(ctx, status);
	status->starting |= !h->ctl->raft.ready;
	status->leader = status->starting ? 0 : s->leader;
	status->raft_index = s->commit_index;
	status->raft_applied_index = s->applied_index;
	status->is_learner = self && self->learner;
	if (!h->ctl->raft.ready && s->leader == 0)
		status->unhealthy = NULL;
}

static bool backend_leader_lost(void *ctx)
{
	bool lost = host_of(ctx)->leader_lost;

	host_of(ctx)->leader_lost = false;
	return lost;
}

static const char *backend_auth_refusal(void *ctx)
{
	struct rp_control *ctl = ctx;

	if (ctl->config.secret || rp_raft_machine(ctl->raft.host->raft)->member_count == 1)
		return NULL;
	return "ringpost: auth cannot be enabled without a cluster secret, because a stranger could act as a member; set links.secret_file on every node";
}

static struct rp_span backend_secret(void *ctx)
{
	const struct rp_control_config *c = &((struct rp_control *)ctx)->config;

	return (struct rp_span){c->secret, c->secret ? c->secret_length : 0};
}

/* ---- the component ---- */

static int backend_init(struct rp_control *ctl, struct control_error *error)
{
	struct rp_api_backend *ops = &ctl->etcd_backend.ops;
	struct control_raft_host *h = ctl->raft.host;

	if (!h)
		return 0;
	h->broadcast = *ops;
	h->consensus = (struct rp_api_consensus){.second = rp_broker_kv(ctl->broker),
		.is_second = backend_is_second,
		.barrier = backend_barrier,
		.command = backend_command,
		.alarm_get = backend_alarm_get,
		.leader_lost = backend_leader_lost,
		.auth_refusal = backend_auth_refusal,
		.secret = backend_secret};
	ops->consensus = &h->consensus;
	ops->check = backend_check;
	ops->propose = backend_propose;
	ops->record_write = backend_record_write;
	ops->coordination_unsafe = backend_coordination_unsafe;
	ops->lease_query = backend_lease_query;
	ops->members = backend_members;
	ops->status = backend_status;
	h->lease_hook = (struct rp_kv_hook){.on_commit = on_commit, .ctx = ctl};
	rp_kv_hook_add(ctl->raft.kv, &h->lease_hook);
	rp_loop_timer_setup(&h->lease_timer, on_lease_timer, h);
	rp_loop_timer_in(ctl->loop, &h->lease_timer, SHADOW_CHECK_NS);
	return raft_transport_start(h);
}

/* The member does not run again, so no request is completed after this function. */
static void backend_fini(struct rp_control *ctl)
{
	struct control_raft_host *h = ctl->raft.host;

	if (!h)
		return;
	if (h->lease_hook.on_commit)
		rp_kv_hook_remove(ctl->raft.kv, &h->lease_hook);
	rp_loop_timer_cancel(&h->lease_timer);
	rp_arena_free(&h->member_strings);
	while (!rp_list_empty(&h->requests))
		request_free(rp_list_entry(h->requests.next, struct request, link));
}

const struct control_component control_raft_backend_component = {
	.name = "raft backend",
	.init = backend_init,
	.fini = backend_fini,
};
