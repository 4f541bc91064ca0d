/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Carries Raft's messages over the authenticated connections that peers.c keeps.
 *
 * A member opens one call of Raft.Stream on each connection, and sends messages as requests. A
 * member that has no connection to a node sends responses on that node's call instead. A member
 * that lags needs this path to answer a leader at an address that is still unknown.
 *
 * A frame is one byte of enum frame_kind, and a part of a message.
 */

#include <stdio.h>

#include <api/auth/audit.h>
#include <base/util/alloc.h>
#include <base/util/log.h>
#include <cluster/raft/raft.h>
#include <node/control/raft/join_wire.h>
#include <node/control/cluster/raft_transport.h>

#define FRAME_BYTES (256u << 10)
/* Further messages to a member are dropped while this much is queued. Raft retransmits later. */
#define QUEUED_BYTES_MAX (24u << 20)
#define MESSAGE_BYTES_MAX (UINT32_MAX / 2 + FRAME_BYTES)
#define PEERS_NS (100 * RP_NS_PER_MS)

/* A refusal is a frame and not the call's status, because a caller cannot send a status. */
enum frame_kind {
	FRAME_LAST,	 /* the last part of a message */
	FRAME_MORE,	 /* any other part */
	FRAME_REMOVED,	 /* the receiver has been removed from the cluster */
	FRAME_DISK_LOST, /* the sender knows the receiver with another data directory */
};

struct control_raft_transport {
	struct control_env *env;

	struct rp_list calls, joins;
	uint32_t join_count;
	struct rp_grpc_method methods[2];
	struct rp_loop_timer peers_timer;
};

/* A call of Raft.Stream. Exactly one of `out` and `in` is set. */
struct raft_call {
	struct rp_list link;
	struct control_raft_transport *t;
	uint64_t node;
	struct rp_grpc_channel *channel;
	struct rp_grpc_client_call *out;
	struct rp_grpc_call *in;
	struct rp_bytebuf partial;
	bool refusal_sent;
};

static struct raft_call *raft_call_new(struct control_raft_transport *t, uint64_t node)
{
	struct raft_call *c = rp_zalloc(sizeof(*c));

	c->t = t;
	c->node = node;
	rp_list_push_back(&t->calls, &c->link);
	return c;
}

static void raft_call_free(struct raft_call *c)
{
	rp_list_unlink(&c->link);
	rp_bytebuf_free(&c->partial);
	free(c);
}

/* Returns the newest call to or from a node, or NULL. */
static struct raft_call *raft_call_find(struct control_raft_transport *t, uint64_t node, bool out)
{
	for (struct rp_list *n = t->calls.prev; n != &t->calls; n = n->prev) {
		struct raft_call *c = rp_list_entry(n, struct raft_call, link);

		if (c->node == node && (c->out != NULL) == out)
			return c;
	}
	return NULL;
}

static bool frame_send(struct raft_call *c, enum frame_kind kind, struct rp_span part)
{
	struct rp_bytebuf b = {0};
	size_t length = part.length + 1;
	int status;

	/* A Frame message has one field of bytes, whose length is a varint. */
	rp_raft_put8(&b, 1 << 3 | 2);
	for (; length >= 0x80; length >>= 7)
		rp_raft_put8(&b, (uint8_t)(length | 0x80));
	rp_raft_put8(&b, (uint8_t)length);
	rp_raft_put8(&b, kind);
	rp_bytebuf_append(&b, part.data, part.length);
	if (!c->out)
		return rp_grpc_call_send_take(c->in, b.data, b.length, 0) == 0;
	status = rp_grpc_client_call_send(c->out, b.data, b.length);
	rp_bytebuf_free(&b);
	return status == 0;
}

/* ---- receiving ---- */

/* Passes a whole message to the member, and tells a sender that is refused why. */
static void message_receive(struct raft_call *c, struct rp_span message)
{
	enum rp_raft_end refusal = rp_raft_receive(control_raft_core(c->t->env->member), c->node,
		message, rp_loop_now_ns(c->t->env->loop));

	if (refusal != RP_RAFT_END_NONE && !c->refusal_sent)
		c->refusal_sent = frame_send(c,
			refusal == RP_RAFT_END_REMOVED ? FRAME_REMOVED : FRAME_DISK_LOST,
			rp_span_of(""));
}

static void frame_receive(struct raft_call *c, const uint8_t *data, size_t length)
{
	enum frame_kind kind;
	struct rp_span part;

	if (rp_peer_decode_frame((struct rp_span){data, length}, &part) != 0 || part.length == 0 ||
		c->partial.length > MESSAGE_BYTES_MAX) {
		rp_bytebuf_free(&c->partial);
		return;
	}
	kind = part.data[0];
	part = (struct rp_span){part.data + 1, part.length - 1};
	if (kind == FRAME_MORE || c->partial.length > 0) {
		rp_bytebuf_append(&c->partial, part.data, part.length);
		part = rp_bytebuf_span(&c->partial);
	}
	switch (kind) {
	case FRAME_MORE:
		return;
	case FRAME_LAST:
		message_receive(c, part);
		break;
	case FRAME_REMOVED:
		rp_raft_end(control_raft_core(c->t->env->member), RP_RAFT_END_REMOVED);
		break;
	case FRAME_DISK_LOST:
		rp_raft_end(control_raft_core(c->t->env->member), RP_RAFT_END_DISK_LOST);
		break;
	}
	rp_bytebuf_free(&c->partial);
	control_raft_kick(c->t->env->member);
}

static void on_start(struct rp_grpc_call *call, void *ctx)
{
	const struct rp_rpc_peer_conn *peer = rp_http_conn_user(rp_grpc_call_conn(call));
	struct raft_call *c;

	if (!peer || !peer->proved) {
		rp_grpc_call_finish(call, RP_GRPC_PERMISSION_DENIED, RP_RPC_TEXT_NOT_PROVED);
		return;
	}
	c = raft_call_new(ctx, peer->node);
	c->in = call;
	rp_grpc_call_set_user(call, c);
}

static void on_request(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	frame_receive(rp_grpc_call_user(call), data, length);
}

static void on_half_close(struct rp_grpc_call *call, void *ctx)
{
	raft_call_free(rp_grpc_call_user(call));
	rp_grpc_call_finish(call, RP_GRPC_OK, NULL);
}

static void on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	if (rp_grpc_call_user(call))
		raft_call_free(rp_grpc_call_user(call));
}

static void on_response(
	struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx)
{
	frame_receive(ctx, data, length);
}

static void on_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message, void *ctx)
{
	raft_call_free(ctx);
}

/* ---- sending ---- */

static struct raft_call *outbound_get(struct control_raft_transport *t, uint64_t node)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = on_response, .on_finish = on_finish};
	struct raft_call *c = raft_call_find(t, node, true);
	struct rp_grpc_channel *channel = c ? NULL : control_peer_channel(t->env->peers, node);

	if (!channel)
		return c;
	c = raft_call_new(t, node);
	c->channel = channel;
	c->out = rp_grpc_channel_call(channel, RAFT_PATH_STREAM, NULL, 0, RP_NEVER, &ops, c);
	if (c->out)
		return c;
	raft_call_free(c);
	return NULL;
}

static bool on_send(void *ctx, uint64_t node, struct rp_span message)
{
	struct raft_call *c = outbound_get(ctx, node);

	if (!c) {
		c = raft_call_find(ctx, node, false);
		return c && message.length <= FRAME_BYTES && frame_send(c, FRAME_LAST, message);
	}
	if (rp_grpc_channel_queued_bytes(c->channel) > QUEUED_BYTES_MAX)
		return false;
	for (size_t at = 0; at < message.length; at += FRAME_BYTES) {
		size_t left = message.length - at;

		if (frame_send(c, left > FRAME_BYTES ? FRAME_MORE : FRAME_LAST,
			    (struct rp_span){message.data + at, RP_MIN(left, (size_t)FRAME_BYTES)}))
			continue;
		/* The receiver discards the incomplete message with the call. */
		if (at > 0) {
			rp_grpc_client_call_cancel(c->out);
			raft_call_free(c);
		}
		return false;
	}
	return true;
}

/* ---- Join ---- */

/* A call of Raft.Join that the member is answering. */
struct join {
	struct rp_list link; /* in control_raft_transport.joins */
	struct control_raft_transport *t;
	struct rp_grpc_call *call; /* NULL once the caller has gone */
	struct rp_join_call question;
	char actor[RP_AUDIT_ACTOR_BYTES];
};

/* Returns NULL, or the reason why a request does not prove the secret of a cluster that has one. */
static const char *join_secret_fault(
	struct control_raft_transport *t, const struct raft_join_signature *signature)
{
	if (!control_secret(t->env->secrets).data)
		return NULL;
	if (signature->mac.length == 0)
		return "the new node has no secret; set links.secret_file to the cluster's secret, and restart the node";
	if (!raft_join_is_signed(signature, control_secret(t->env->secrets)) &&
		!raft_join_is_signed(signature, control_secret_previous(t->env->secrets)))
		return "the new node has another secret; set links.secret_file to the cluster's secret, and restart the node";
	return NULL;
}

/* Returns NULL, or the reason why a node may not add itself to the cluster. */
static const char *join_refusal(
	struct control_raft_transport *t, const struct rp_join_request *request)
{
	struct rp_conf_endpoint e;

	if (!control_secret(t->env->secrets).data)
		return "the cluster has no secret, so a node cannot add itself; run `etcdctl member add` with the node's peer URL, or set links.secret_file on all nodes";
	if (rp_conf_member_endpoint(request->self.urls, &e) != 0)
		return "the peer URL of the new node is invalid; correct initial_cluster";
	return control_auth_dial_refusal(t->env->auth, &e);
}

static void on_join_answered(struct rp_join_call *question, const struct rp_join_answer *answer)
{
	struct join *j = RP_CONTAINER_OF(question, struct join, question);

	/* A proposal that has timed out may still take effect, so the outcome does not matter. */
	if (question->is_proposed)
		rp_audit(j->actor, "add itself as the member \"%s\" with the peer URL %s",
			question->request.self.name, question->request.self.urls);
	if (j->call)
		raft_join_reply(j->call, answer);
	j->t->join_count--;
	rp_list_unlink(&j->link);
	free(j);
}

static void join_refuse(
	struct control_raft_transport *t, struct rp_grpc_call *call, const char *reason)
{
	struct rp_join_answer answer = {RP_JOIN_REFUSED};

	memcpy(answer.cluster, t->env->config.cluster_uuid, RP_UUID_BYTES);
	snprintf(answer.reason, sizeof(answer.reason), "%s", reason);
	raft_join_reply(call, &answer);
}

/* A caller that lacks the cluster's secret learns nothing about the members or the token. */
static void on_join(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct control_raft_transport *t = ctx;
	struct rp_join_request request;
	struct raft_join_signature signature;
	const char *fault;
	struct join *j;

	if (!rp_http_conn_is_on_peer_port(rp_grpc_call_conn(call)) ||
		t->join_count == RP_RAFT_MEMBERS_MAX ||
		!raft_join_parse((struct rp_span){data, length}, &request, &signature)) {
		rp_grpc_call_finish(call, RP_GRPC_UNAVAILABLE,
			"the request is malformed or was not sent to a peer URL, or too many are open");
		return;
	}
	fault = join_secret_fault(t, &signature);
	if (fault) {
		join_refuse(t, call, fault);
		return;
	}
	j = rp_zalloc(sizeof(*j));
	snprintf(j->actor, sizeof(j->actor), "a new node at %s",
		rp_http_conn_peer(rp_grpc_call_conn(call)));
	j->t = t;
	j->call = call;
	j->question = (struct rp_join_call){.raft = control_raft_core(t->env->member),
		.request = request,
		.token = raft_join_token(t->env->conf),
		.refusal = join_refusal(t, &request),
		.done = on_join_answered};
	memcpy(j->question.cluster, t->env->config.cluster_uuid, RP_UUID_BYTES);
	t->join_count++;
	rp_list_push_back(&t->joins, &j->link);
	rp_grpc_call_set_user(call, j);
	control_raft_kick(t->env->member);
	rp_join_serve(&j->question);
}

static void on_join_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx)
{
	struct join *j = rp_grpc_call_user(call);

	if (j)
		j->call = NULL;
}

/* ---- the peers ---- */

/* Adds the address of a member to the peers if necessary, and marks the peer in `wanted`. */
static void peer_want(
	struct control_raft_transport *t, uint64_t id, const char *urls, bool wanted[RP_PEERS_MAX])
{
	const struct rp_raft_member *member =
		rp_raft_member_find(rp_raft_machine(control_raft_core(t->env->member)), id);
	struct rp_conf_endpoint e;
	char address[280], url[300];
	rp_repl_peer_id peer;

	if (id == t->env->config.self.node || rp_conf_member_endpoint(urls, &e) != 0)
		return;
	rp_conf_endpoint_format(&e, address, sizeof(address));
	snprintf(url, sizeof(url), "%s%s", e.tls ? "https://" : "http://", address);
	for (peer = 0; peer < RP_PEERS_MAX; peer++) {
		struct rp_repl_peer_info info;

		if (rp_repl_peer_get(
			    rp_queue_proxy_repl(control_queue_proxy(t->env->host)), peer, &info) &&
			strcmp(info.address, url) == 0)
			break;
	}
	if (peer == RP_PEERS_MAX) {
		peer = rp_queue_proxy_peer_add(
			control_queue_proxy(t->env->host), url, control_now(t->env));
		control_kick(t->env->host);
	}
	if (peer == RP_REPL_NO_PEER)
		return;
	wanted[peer] = true;
	if (member)
		rp_queue_proxy_peer_set_edge(
			control_queue_proxy(t->env->host), peer, member->is_edge);
}

static bool is_member(void *ctx, uint64_t node)
{
	struct control_raft_transport *t = ctx;

	return rp_raft_member_find(rp_raft_machine(control_raft_core(t->env->member)), node) !=
	       NULL;
}

/* Returns true if most voters reject this node, as those of a restored cluster do. */
static bool is_rejected(struct control_raft_transport *t, const bool voters[RP_PEERS_MAX])
{
	struct control_peer_info info;
	uint32_t count = 0;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (voters[i] && control_peer_get(t->env->peers, i, &info))
			count += info.dial_result == CONTROL_DIAL_REJECTED;
	return count > t->env->raft->status->voters / 2;
}

/* Ends an edge node whose cluster is gone, because only a new start can join another cluster. */
static void edge_check_cluster(struct control_raft_transport *t)
{
	struct rp_raft *raft = control_raft_core(t->env->member);
	bool voters[RP_PEERS_MAX] = {0};
	struct rp_raft_server server;

	for (uint32_t i = 0; rp_raft_server_get(raft, i, &server); i++)
		if (server.voter)
			peer_want(t, server.id, server.peer_urls, voters);
	if (is_rejected(t, voters))
		rp_raft_end(raft, RP_RAFT_END_REMOVED);
}

/* Makes the peers follow the members. Configured peers stay until the member list is current. */
static void on_peers_timer(void *ctx)
{
	struct control_raft_transport *t = ctx;
	const struct rp_raft_machine *m = rp_raft_machine(control_raft_core(t->env->member));
	bool wanted[RP_PEERS_MAX] = {0};
	struct rp_repl_peer_info info;
	struct rp_raft_server server;

	for (uint32_t i = 0; rp_raft_server_get(control_raft_core(t->env->member), i, &server); i++)
		peer_want(t, server.id, server.peer_urls, wanted);
	for (uint32_t i = 0; t->env->raft->ready && i < m->member_count; i++)
		peer_want(t, m->members[i].id, m->members[i].peer_urls, wanted);
	for (uint32_t i = 0; t->env->raft->ready && i < RP_PEERS_MAX; i++) {
		if (wanted[i] ||
			!rp_repl_peer_get(
				rp_queue_proxy_repl(control_queue_proxy(t->env->host)), i, &info))
			continue;
		rp_queue_proxy_peer_remove(
			control_queue_proxy(t->env->host), i, control_now(t->env));
		control_kick(t->env->host);
	}
	if (t->env->conf->edge && t->env->raft->status->leader == 0)
		edge_check_cluster(t);
	/* Only the leader knows a new member before that member can write its record. */
	if (t->env->raft->status->ready &&
		t->env->raft->status->leader == t->env->config.self.node &&
		rp_queue_proxy_prune_nodes(
			control_queue_proxy(t->env->host), is_member, t, control_now(t->env)))
		control_kick(t->env->host);
	rp_loop_timer_in(t->env->loop, &t->peers_timer, PEERS_NS);
}

static int transport_init(void *ctx, struct control_error *error)
{
	struct control_raft_transport *t = ctx;
	static const struct rp_grpc_call_ops raft_call_ops = {.on_start = on_start,
		.on_message = on_request,
		.on_half_close = on_half_close,
		.on_cancel = on_cancel};
	static const struct rp_grpc_call_ops join_ops = {
		.on_message = on_join, .on_cancel = on_join_cancel};

	if (!t->env->raft->kv || !t->env->config.has_cluster)
		return 0;
	t->methods[0] = (struct rp_grpc_method){
		RAFT_PATH_STREAM, RP_GRPC_BIDI, &raft_call_ops, t, FRAME_BYTES + 16};
	t->methods[1] = (struct rp_grpc_method){
		RAFT_PATH_JOIN, RP_GRPC_UNARY, &join_ops, t, RAFT_JOIN_BYTES_MAX};
	rp_loop_timer_setup(&t->peers_timer, on_peers_timer, t);
	rp_loop_timer_in(t->env->loop, &t->peers_timer, 0);
	return rp_grpc_server_add_methods(
		control_server(t->env->services), t->methods, RP_ARRAY_SIZE(t->methods));
}

static void transport_fini(void *ctx)
{
	struct control_raft_transport *t = ctx;
	struct rp_list *n;

	rp_loop_timer_cancel(&t->peers_timer);
	while ((n = rp_list_pop_front(&t->joins)))
		free(rp_list_entry(n, struct join, link));
}

struct control_raft_transport *control_raft_transport_create(struct control_env *env)
{
	struct control_raft_transport *t = CONTROL_NEW(struct control_raft_transport, env);

	rp_list_init(&t->calls);
	rp_list_init(&t->joins);
	control_raft_set_sender(env->member, on_send, t);
	return t;
}

const struct control_component control_raft_transport_component = {
	.name = "raft transport",
	.init = transport_init,
	.fini = transport_fini,
};
