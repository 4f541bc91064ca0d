/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The etcd Cluster service, which lists, adds, updates and removes members.
 *
 * A member is a Ringpost node. The backend keeps the list of members. This file validates the
 * requests as etcd does and builds the responses.
 */
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "etcd_priv.h"

/* A change of the members that waits for the Raft cluster. */
struct member_call {
	struct rp_call base;
	struct rp_etcd_service *e;
	struct rp_api_command command;
};

/* Builds a Member message in the arena. The strings stay owned by `member`. */
static Etcdserverpb__Member *member_new(struct rp_arena *a, const struct rp_api_member *member)
{
	Etcdserverpb__Member *m = rp_arena_alloc(a, sizeof(*m));

	etcdserverpb__member__init(m);
	m->id = member->id;
	m->name = (char *)(member->name ? member->name : "");
	m->n_peerurls = member->peer_url_count;
	m->peerurls = (char **)member->peer_urls;
	m->n_clienturls = member->client_url_count;
	m->clienturls = (char **)member->client_urls;
	m->islearner = member->is_learner;
	return m;
}

static int member_order(const void *a, const void *b)
{
	uint64_t x = (*(Etcdserverpb__Member *const *)a)->id;
	uint64_t y = (*(Etcdserverpb__Member *const *)b)->id;

	return (x > y) - (x < y);
}

/* Builds the list of all members in the arena, sorted by id. */
static Etcdserverpb__Member **members_new(
	struct rp_etcd_service *e, struct rp_arena *a, size_t *count)
{
	const struct rp_api_member *members = NULL;
	Etcdserverpb__Member **out;

	*count = e->backend->members(e->backend->ctx, &members);
	out = rp_arena_alloc(a, *count * sizeof(out[0]));
	for (size_t i = 0; i < *count; i++)
		out[i] = member_new(a, &members[i]);
	if (*count > 1)
		qsort(out, *count, sizeof(out[0]), member_order);
	return out;
}

static void on_member_list(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__MemberListRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__member_list_request__descriptor, data, length);
	Etcdserverpb__MemberListResponse m = ETCDSERVERPB__MEMBER_LIST_RESPONSE__INIT;
	struct rp_arena a = {0};

	if (!request)
		return;
	m.header = rp_rpc_header_new(&a, e->rpc, 0);
	m.members = members_new(e, &a, &m.n_members);
	rp_rpc_reply(call, &m.base);
	rp_arena_free(&a);
	rp_rpc_message_free(&request->base);
}

/* Validates a peer URL like etcd's types.NewURLs: http or https, a host, a port, and no path. */
static bool url_valid(const char *url)
{
	static const char *const schemes[] = {"http://", "https://"};
	const char *host = NULL, *colon;
	size_t digits;

	for (size_t i = 0; i < RP_ARRAY_SIZE(schemes); i++)
		if (strncmp(url, schemes[i], strlen(schemes[i])) == 0)
			host = url + strlen(schemes[i]);
	if (!host)
		return false;
	colon = strrchr(host, ':');
	if (!colon || colon == host || strpbrk(host, "/?# "))
		return false;
	/* A host with colons must be an IPv6 address in brackets. */
	if (memchr(host, ':', (size_t)(colon - host)) && (host[0] != '[' || colon[-1] != ']'))
		return false;
	digits = strspn(colon + 1, "0123456789");
	return digits > 0 && digits <= 5 && colon[1 + digits] == 0 && atoi(colon + 1) <= 65535;
}

/* Returns true if a member other than `except_id` already has one of the peer URLs. */
static bool urls_known(
	struct rp_etcd_service *e, char *const *urls, size_t url_count, uint64_t except_id)
{
	const struct rp_api_member *members = NULL;
	uint32_t count = e->backend->members(e->backend->ctx, &members);

	for (uint32_t i = 0; i < count; i++)
		for (uint32_t j = 0; members[i].id != except_id && j < members[i].peer_url_count;
			j++)
			for (size_t k = 0; k < url_count; k++)
				if (strcmp(members[i].peer_urls[j], urls[k]) == 0)
					return true;
	return false;
}

static const struct rp_api_member *member_of(struct rp_etcd_service *e, uint64_t id)
{
	const struct rp_api_member *members = NULL;
	uint32_t count = e->backend->members(e->backend->ctx, &members);

	for (uint32_t i = 0; i < count; i++)
		if (members[i].id == id)
			return &members[i];
	return NULL;
}

/* Refuses the call if a URL is invalid or belongs to another member. `id` is 0 for a new member. */
static bool urls_refused(struct rp_etcd_service *e, struct rp_grpc_call *call, char *const *urls,
	size_t count, uint64_t id)
{
	bool valid = count > 0;

	for (size_t i = 0; i < count; i++)
		valid = valid && url_valid(urls[i]);
	if (!valid)
		rp_rpc_refuse(call, RP_GRPC_INVALID_ARGUMENT,
			"etcdserver: given member URLs are invalid");
	else if (urls_known(e, urls, count, id))
		rp_rpc_refuse(
			call, RP_GRPC_FAILED_PRECONDITION, "etcdserver: Peer URLs already exists");
	else
		return false;
	return true;
}

/* Completes a change of the members that the cluster has applied. */
static void change_done(void *ctx, int status, const char *message, const struct rp_kv_result *r)
{
	struct member_call *c = ctx;
	struct rp_arena *a = &c->base.arena;
	Etcdserverpb__MemberAddResponse added = ETCDSERVERPB__MEMBER_ADD_RESPONSE__INIT;
	/* The responses to MemberRemove, MemberUpdate and MemberPromote have the same fields. */
	Etcdserverpb__MemberRemoveResponse m = ETCDSERVERPB__MEMBER_REMOVE_RESPONSE__INIT;

	if (status != RP_GRPC_OK) {
		rp_call_fail(&c->base, status, message);
		return;
	}
	added.header = m.header = rp_rpc_header_new(a, c->e->rpc, 0);
	added.members = m.members = members_new(c->e, a, &m.n_members);
	added.n_members = m.n_members;
	for (size_t i = 0; i < m.n_members; i++)
		if (m.members[i]->id == c->command.member)
			added.member = m.members[i];
	rp_call_reply(&c->base, c->command.type == RP_API_MEMBER_ADD ? &added.base : &m.base);
}

/* Proposes a change of the members in Raft mode. Takes ownership of `request`. */
static void change_propose(struct rp_etcd_service *e, struct rp_grpc_call *call,
	ProtobufCMessage *request, struct rp_api_command command)
{
	static const struct rp_call_type type = {.bytes = sizeof(struct member_call)};
	bool adds = command.type == RP_API_MEMBER_ADD;
	struct member_call *c;

	if ((adds || command.type == RP_API_MEMBER_UPDATE) &&
		urls_refused(e, call, command.urls, command.url_count, command.member)) {
		rp_rpc_message_free(request);
		return;
	}
	while (adds && command.member == 0)
		(void)!getrandom(&command.member, sizeof(command.member), 0);
	c = rp_call_new(e->rpc, call, &type, request);
	if (!c)
		return;
	c->e = e;
	c->command = command;
	e->backend->consensus->command(e->backend->consensus->ctx, &command, change_done, c);
}

static void member_add(struct rp_etcd_service *e, struct rp_grpc_call *call,
	const Etcdserverpb__MemberAddRequest *r)
{
	const struct rp_api_backend *b = e->backend;
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	Etcdserverpb__MemberAddResponse m = ETCDSERVERPB__MEMBER_ADD_RESPONSE__INIT;
	struct rp_api_member member = {0};
	const char *message = NULL;
	struct rp_arena a = {0};
	int code;

	if (urls_refused(e, call, r->peerurls, r->n_peerurls, 0))
		return;
	if (!b->member_add) {
		rp_rpc_refuse(call, RP_GRPC_UNIMPLEMENTED,
			"ringpost: this node does not support adding members");
		return;
	}
	code = b->member_add(b->ctx, (const char *const *)r->peerurls, (uint32_t)r->n_peerurls,
		r->islearner, &caller, &member, &message);
	if (code != RP_GRPC_OK) {
		rp_rpc_refuse(call, code, message);
		return;
	}
	/*
	 * `member` may point into the request, so the response is sent before the request is freed.
	 */
	m.header = rp_rpc_header_new(&a, e->rpc, 0);
	m.member = member_new(&a, &member);
	m.members = members_new(e, &a, &m.n_members);
	rp_rpc_reply(call, &m.base);
	rp_arena_free(&a);
}

static void on_member_add(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__MemberAddRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__member_add_request__descriptor, data, length);

	if (!request)
		return;
	if (e->backend->consensus) {
		change_propose(e, call, &request->base,
			(struct rp_api_command){RP_API_MEMBER_ADD, .number = request->islearner,
				.urls = request->peerurls, .url_count = request->n_peerurls});
		return;
	}
	member_add(e, call, request);
	rp_rpc_message_free(&request->base);
}

static void on_member_remove(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	const struct rp_api_backend *b = e->backend;
	Etcdserverpb__MemberRemoveRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__member_remove_request__descriptor, data, length);
	Etcdserverpb__MemberRemoveResponse m = ETCDSERVERPB__MEMBER_REMOVE_RESPONSE__INIT;
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = "";
	struct rp_arena a = {0};
	int code = RP_GRPC_OK;

	if (!request)
		return;
	if (e->backend->consensus) {
		bool accepts_loss = rp_grpc_call_metadata(call, "ringpost-accept-loss", NULL);

		change_propose(e, call, &request->base,
			(struct rp_api_command){RP_API_MEMBER_REMOVE, .member = request->id,
				.number = accepts_loss});
		return;
	}
	if (!member_of(e, request->id)) {
		code = RP_GRPC_NOT_FOUND;
		message = "etcdserver: member not found";
	} else if (request->id == e->rpc->config.member_id) {
		/* A node that removed itself would keep serving as a separate cluster. */
		code = RP_GRPC_FAILED_PRECONDITION;
		message = "etcdserver: re-configuration failed due to not enough started members";
	} else if (!b->member_remove) {
		code = RP_GRPC_UNIMPLEMENTED;
		message = "ringpost: this node does not support removing members";
	} else {
		code = b->member_remove(b->ctx, request->id, &caller, &message);
	}
	if (code == RP_GRPC_OK) {
		m.header = rp_rpc_header_new(&a, e->rpc, 0);
		m.members = members_new(e, &a, &m.n_members);
		rp_rpc_reply(call, &m.base);
	} else {
		rp_rpc_refuse(call, code, message);
	}
	rp_arena_free(&a);
	rp_rpc_message_free(&request->base);
}

static void member_update(struct rp_etcd_service *e, struct rp_grpc_call *call,
	const Etcdserverpb__MemberUpdateRequest *r)
{
	const struct rp_api_backend *b = e->backend;
	Etcdserverpb__MemberUpdateResponse m = ETCDSERVERPB__MEMBER_UPDATE_RESPONSE__INIT;
	struct rp_api_caller caller = rp_auth_identify(e->auth, call);
	const char *message = "";
	struct rp_arena a = {0};
	int code = RP_GRPC_UNIMPLEMENTED;

	if (!member_of(e, r->id)) {
		rp_rpc_refuse(call, RP_GRPC_NOT_FOUND, "etcdserver: member not found");
		return;
	}
	if (urls_refused(e, call, r->peerurls, r->n_peerurls, r->id))
		return;
	if (b->member_update)
		code = b->member_update(b->ctx, r->id, (const char *const *)r->peerurls,
			(uint32_t)r->n_peerurls, &caller, &message);
	else
		message = "ringpost: this node does not support updating members";
	if (code != RP_GRPC_OK) {
		rp_rpc_refuse(call, code, message);
		return;
	}
	m.header = rp_rpc_header_new(&a, e->rpc, 0);
	m.members = members_new(e, &a, &m.n_members);
	rp_rpc_reply(call, &m.base);
	rp_arena_free(&a);
}

static void on_member_update(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__MemberUpdateRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__member_update_request__descriptor, data, length);

	if (!request)
		return;
	if (e->backend->consensus) {
		change_propose(e, call, &request->base,
			(struct rp_api_command){RP_API_MEMBER_UPDATE, .member = request->id,
				.urls = request->peerurls, .url_count = request->n_peerurls});
		return;
	}
	member_update(e, call, request);
	rp_rpc_message_free(&request->base);
}

/* Fails in broadcast mode, which has no learners. */
static void on_member_promote(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct rp_etcd_service *e = ctx;
	Etcdserverpb__MemberPromoteRequest *request = rp_rpc_unpack(
		e->rpc, call, &etcdserverpb__member_promote_request__descriptor, data, length);

	if (!request)
		return;
	if (e->backend->consensus) {
		change_propose(e, call, &request->base,
			(struct rp_api_command){RP_API_MEMBER_PROMOTE, .member = request->id});
		return;
	}
	if (!member_of(e, request->id))
		rp_rpc_refuse(call, RP_GRPC_NOT_FOUND, "etcdserver: member not found");
	else
		rp_rpc_refuse(call, RP_GRPC_FAILED_PRECONDITION,
			"etcdserver: can only promote a learner member");
	rp_rpc_message_free(&request->base);
}

const struct rp_grpc_call_ops etcd_member_remove_ops = {
	.on_message = on_member_remove, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_member_update_ops = {
	.on_message = on_member_update, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_member_promote_ops = {
	.on_message = on_member_promote, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_member_list_ops = {
	.on_message = on_member_list, .on_cancel = rp_call_on_cancel};
const struct rp_grpc_call_ops etcd_member_add_ops = {
	.on_message = on_member_add, .on_cancel = rp_call_on_cancel};
