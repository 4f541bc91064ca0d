/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Dials the peers and makes calls to them; see peers.h.
 *
 * A dial has four steps:
 *
 *   1. Connect.
 *   2. Call Maintenance.Status to learn the peer's node id and cluster id.
 *   3. Call Prove to exchange nonces (see proof.h).
 *   4. Call Prove again to exchange MACs. Nodes without a secret skip this step.
 *
 * The queue proxy then learns that the peer is connected. If the peer has not dialed back a few
 * seconds later, the peer does not know this node, and this node announces itself with MemberAdd.
 */

#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cluster/raft/raft.h>
#include <etcdserverpb/rpc.pb-c.h>

#include <base/tls/edge_name.h>
#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <node/control/cluster/peers.h>
#include <node/control/cluster/peers_priv.h>
#include <node/control/raft/raft.h>

/** The timeout of calls to a peer, except for the calls of replication. */
#define CALL_TIMEOUT_NS (10 * RP_NS_PER_S)
#define TLS_HANDSHAKE_NS (5 * RP_NS_PER_S)
/** The timeout of a lease query is short, because a client is waiting and can retry. */
#define LEASE_TIMEOUT_NS RP_NS_PER_S
#define ANNOUNCE_DELAY_NS (5 * RP_NS_PER_S)
#define PATH_MEMBER_ADD "/etcdserverpb.Cluster/MemberAdd"
#define PATH_STATUS "/etcdserverpb.Maintenance/Status"

/** A unary call to a peer on behalf of the queue proxy. */
struct control_call {
	struct control_peer *peer;
	uint64_t token; /**< identifies the call to the queue proxy */
	bool deliver;	/**< true for DeliverOne, false for a replication call */
};

/* ---- calling ---- */

/*
 * Starts a unary call to a peer. The header x-peer marks the caller as a node. `timeout_ns` may be
 * RP_NEVER.
 */
static void call_unary(struct control_peer *p, const char *path, const void *data, size_t length,
	uint64_t timeout_ns, rp_grpc_unary_fn done, void *ctx)
{
	char node[24];
	struct rp_grpc_header header = {"x-peer", node};
	uint64_t deadline_ns = timeout_ns == RP_NEVER
				       ? RP_NEVER
				       : rp_loop_now_ns(p->owner->env->loop) + timeout_ns;

	snprintf(node, sizeof(node), "%" PRIu64, p->owner->env->config.self.node);
	RP_ASSERT(rp_grpc_channel_unary(p->channel, path, &header, 1, deadline_ns, data, length,
			  done, ctx) != NULL);
}

/* ---- announcing this node ---- */

static bool is_loopback(const struct rp_conf_endpoint *e)
{
	return strcmp(e->host, "localhost") == 0 || strncmp(e->host, "127.", 4) == 0 ||
	       strcmp(e->host, "::1") == 0;
}

/* Returns true if the peer can dial this node at `url`. */
static bool is_usable_by(const struct control_peer *p, const char *url)
{
	struct rp_conf_endpoint own, peer;

	return rp_conf_endpoint_parse(url, 2379, &own) == 0 && !own.is_unix &&
	       !rp_conf_endpoint_is_wildcard(&own) &&
	       rp_conf_endpoint_parse(p->address, 2379, &peer) == 0 &&
	       (!is_loopback(&own) || is_loopback(&peer));
}

static void on_added(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct control_peer *p = ctx;

	if (code == RP_GRPC_OK)
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "announced to %s", p->address);
	else
		RP_LOG(RP_LOG_REPL, RP_LOG_WARNING, "%s refused to add this node as a member: %s",
			p->address, message);
}

/* Announces this node with MemberAdd, unless the peer has dialed this node in the meantime. */
static void on_announce(void *ctx)
{
	struct control_peer *p = ctx;
	Etcdserverpb__MemberAddRequest q = ETCDSERVERPB__MEMBER_ADD_REQUEST__INIT;
	const char *url = control_own_peer_url(p->owner->env->members);
	uint8_t packed[400];

	if (p->state != CONTROL_PEER_CONNECTED ||
		control_proof_has_node(p->owner->env->proofs, p->node) || !is_usable_by(p, url))
		return;
	q.n_peerurls = 1;
	q.peerurls = (char **)&url;
	RP_ASSERT(etcdserverpb__member_add_request__get_packed_size(&q) <= sizeof(packed));
	call_unary(p, PATH_MEMBER_ADD, packed, etcdserverpb__member_add_request__pack(&q, packed),
		CALL_TIMEOUT_NS, on_added, p);
}

static void announce_later(struct control_peer *p)
{
	rp_loop_timer_cancel(&p->announce_timer);
	rp_loop_timer_setup(&p->announce_timer, on_announce, p);
	rp_loop_timer_in(p->owner->env->loop, &p->announce_timer, ANNOUNCE_DELAY_NS);
}

/* ---- the result of a dial ---- */

static bool is_edge(const struct control_peer *p)
{
	return rp_repl_is_edge(
		rp_queue_proxy_repl(control_queue_proxy(p->owner->env->host)), p->node);
}

/*
 * Ends a dial or a connection, records the cause for the health check, and notifies the
 * queue proxy.
 */
static void peer_end(struct control_peer *p, enum control_dial_result result, const char *why)
{
	struct control_peers *peers = p->owner;
	/*
	 * Only a refused connection proves that the peer is not running. After any other error, the
	 * peer may merely be busy.
	 */
	bool absent = strcmp(why, strerror(ECONNREFUSED)) == 0;

	if (p->state == CONTROL_PEER_IDLE)
		return;
	if (p->state == CONTROL_PEER_CONNECTED)
		RP_LOG(RP_LOG_REPL, is_edge(p) ? RP_LOG_INFO : RP_LOG_WARNING,
			"lost the connection to %s: %s", p->address, why);
	else
		RP_LOG(RP_LOG_REPL, RP_LOG_DEBUG, "no connection to %s: %s", p->address, why);
	p->dial_result = result;
	snprintf(p->dial_error, sizeof(p->dial_error), "%s", why);
	p->state = CONTROL_PEER_IDLE;
	p->want_hangup = true;
	rp_loop_task_post(peers->env->loop, &peers->task);
	rp_queue_proxy_peer_failed(
		control_queue_proxy(peers->env->host), p->id, absent, control_now(peers->env));
	control_kick(peers->env->host);
}

static void peer_failed(struct control_peer *p, const char *why)
{
	peer_end(p, CONTROL_DIAL_UNREACHABLE, why);
}

static void peer_rejected(struct control_peer *p, const char *why)
{
	peer_end(p, CONTROL_DIAL_REJECTED, why);
}

static struct control_peer *find_connected(struct control_peers *peers, uint64_t node)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (peers->by_id[i] && peers->by_id[i]->node == node &&
			peers->by_id[i]->state == CONTROL_PEER_CONNECTED &&
			peers->by_id[i]->channel)
			return peers->by_id[i];
	return NULL;
}

/*
 * Returns true if the URL of one Raft member has led to another member. That happens while DNS
 * still gives the former address of a restarted host, and another member has received that address.
 */
static bool is_misdirected(const struct control_peer *p)
{
	bool url_of_other = false, node_elsewhere = false;
	struct rp_conf_endpoint dialed, listed;
	struct rp_raft_server server;

	if (!p->owner->env->raft->kv || rp_conf_endpoint_parse(p->address, 2379, &dialed) != 0)
		return false;
	for (uint32_t i = 0; control_raft_server(p->owner->env->member, i, &server); i++) {
		bool same = rp_conf_member_endpoint(server.peer_urls, &listed) == 0 &&
			    rp_conf_endpoint_equal(&listed, &dialed);

		url_of_other |= same && server.id != p->node;
		node_elsewhere |= !same && server.id == p->node;
	}
	return p->node == p->owner->env->config.self.node || (url_of_other && node_elsewhere);
}

/* Returns true if the member list gives this peer URL to an edge node. */
static bool is_edge_url(const struct control_peers *peers, const struct rp_conf_endpoint *url)
{
	struct rp_conf_endpoint listed;
	struct rp_raft_server server;

	if (!peers->env->raft->kv)
		return false;
	for (uint32_t i = 0; control_raft_server(peers->env->member, i, &server); i++) {
		if (server.is_edge && rp_conf_member_endpoint(server.peer_urls, &listed) == 0 &&
			rp_conf_endpoint_equal(&listed, url))
			return true;
	}
	return false;
}

/* Returns the IP address of a connected peer. A peer behind a unix socket is on this host. */
static struct rp_endpoint reached_address(const struct control_peer *p)
{
	struct rp_endpoint e = {.family = 4, .addr = {127, 0, 0, 1}};
	union {
		struct sockaddr any;
		struct sockaddr_in v4;
		struct sockaddr_in6 v6;
	} a = {0};
	socklen_t length = sizeof(a);

	/* After a failure the connection is lost, and the next dial corrects the address. */
	(void)getpeername(rp_grpc_channel_socket(p->channel), &a.any, &length);
	if (a.any.sa_family == AF_INET) {
		memcpy(e.addr, &a.v4.sin_addr, 4);
	} else if (a.any.sa_family == AF_INET6) {
		e.family = 6;
		memcpy(e.addr, &a.v6.sin6_addr, 16);
	}
	return e;
}

/*
 * Reports a completed dial to the queue proxy. The queue proxy may refuse the peer; the queue proxy
 * then logs the reason once and dials less often.
 */
static void peer_connected(struct control_peer *p, const uint8_t cluster_uuid[RP_UUID_BYTES])
{
	struct control_peers *peers = p->owner;
	const struct control_peer *other = find_connected(peers, p->node);
	char why[sizeof(p->dial_error)];
	int rc;

	if (is_misdirected(p)) {
		/* The next dial resolves the name again. */
		snprintf(why, sizeof(why), "the URL leads to node %.80s, which is another member",
			RP_NODE_TEXT(p->node));
		peer_failed(p, why);
		return;
	}
	if (other && p->boot != 0 && other->boot != 0 && other->boot != p->boot) {
		snprintf(why, sizeof(why), "it has the same node id as %.100s", other->address);
		peer_rejected(p, why);
		return;
	}
	p->state = CONTROL_PEER_CONNECTED;
	rc = rp_queue_proxy_peer_connected(control_queue_proxy(peers->env->host), p->id, p->node,
		cluster_uuid, control_now(peers->env));
	p->dial_result = rc == -EPERM ? CONTROL_DIAL_REJECTED : CONTROL_DIAL_OK;
	snprintf(p->dial_error, sizeof(p->dial_error), "%s",
		rc == -EPERM ? "the cluster UUIDs differ" : "");
	if (rc == 0) {
		RP_LOG(RP_LOG_REPL, RP_LOG_INFO, "connected to %s: node %s", p->address,
			RP_NODE_TEXT(p->node));
		rp_queue_proxy_peer_reached(
			control_queue_proxy(peers->env->host), p->id, p->node, reached_address(p));
		if (!peers->env->raft->kv)
			announce_later(p);
	} else {
		p->state = CONTROL_PEER_IDLE;
		p->want_hangup = true;
		rp_loop_task_post(peers->env->loop, &peers->task);
		if (rc == -EEXIST)
			RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
				"%s is node %s, which has another address already", p->address,
				RP_NODE_TEXT(p->node));
	}
	control_kick(peers->env->host);
}

/* ---- a dial ---- */

static struct control_proof_input proof_input(struct control_peer *p)
{
	return (struct control_proof_input){
		.cluster_uuid = p->owner->env->config.cluster_uuid,
		.client_node = p->owner->env->config.self.node,
		.server_node = p->node,
		.client_nonce = p->nonce,
		.server_nonce = p->peer_nonce,
	};
}

static enum control_dial_result dial_result_of(enum rp_grpc_code code)
{
	return code == RP_GRPC_PERMISSION_DENIED ? CONTROL_DIAL_REJECTED : CONTROL_DIAL_UNREACHABLE;
}

static void on_proof(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct control_peer *p = ctx;
	struct rp_span secret = control_secret(p->owner->env->secrets);
	struct control_proof_input in = proof_input(p);
	struct rp_peer_prove_reply reply;
	uint8_t mac[CONTROL_MAC_BYTES];

	if (p->state != CONTROL_PEER_PROOF)
		return;
	if (code != RP_GRPC_OK) {
		peer_end(p, dial_result_of(code), message);
		return;
	}
	/* A reload may have removed the secret during the exchange. */
	if (!secret.data) {
		peer_rejected(p, "only one of the two nodes has a secret");
		return;
	}
	control_proof_mac(secret.data, secret.length, &in, CONTROL_PROOF_SERVER, mac);
	if (rp_peer_decode_prove_reply((struct rp_span){data, length}, &reply) != 0 ||
		!reply.proved || reply.frame.length != CONTROL_MAC_BYTES ||
		!control_proof_equal(reply.frame.data, mac)) {
		peer_rejected(p, "the secret is wrong");
		return;
	}
	peer_connected(p, p->owner->env->config.cluster_uuid);
}

static void send_prove(
	struct control_peer *p, const uint8_t *frame, size_t frame_length, rp_grpc_unary_fn done)
{
	struct rp_peer_prove prove = {
		.node = p->owner->env->config.self.node,
		.cluster = {p->owner->env->config.cluster_uuid, RP_UUID_BYTES},
		.frame = {frame, frame_length},
		.auth_required = p->owner->env->conf->auth.required,
	};
	size_t length;
	void *data = rp_peer_encode_prove(&prove, &length);

	call_unary(p, RP_PEER_PATH_PROVE, data, length, CALL_TIMEOUT_NS, done, p);
	free(data);
}

static void on_hello(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct control_peer *p = ctx;
	const struct rp_control_config *c = &p->owner->env->config;
	struct rp_span secret = control_secret(p->owner->env->secrets);
	struct rp_peer_prove_reply reply;
	struct control_proof_input in;
	uint8_t mac[CONTROL_MAC_BYTES];

	if (p->state != CONTROL_PEER_HELLO)
		return;
	if (code != RP_GRPC_OK ||
		rp_peer_decode_prove_reply((struct rp_span){data, length}, &reply) != 0) {
		peer_end(p, dial_result_of(code), message);
		return;
	}
	p->boot = reply.boot;
	if (p->node == c->self.node) {
		/*
		 * In broadcast mode, the queue proxy stops dialing an address of this very process.
		 */
		if (reply.boot == c->self.boot)
			peer_connected(p, c->cluster_uuid);
		else
			peer_end(p, CONTROL_DIAL_OWN_ID, "it has the id of this node");
		return;
	}
	if (reply.proved && !secret.data) {
		peer_connected(p, p->owner->env->config.cluster_uuid);
		return;
	}
	if (reply.proved || !secret.data || reply.frame.length != CONTROL_NONCE_BYTES) {
		peer_rejected(p, "only one of the two nodes has a secret");
		return;
	}
	memcpy(p->peer_nonce, reply.frame.data, CONTROL_NONCE_BYTES);
	in = proof_input(p);
	control_proof_mac(secret.data, secret.length, &in, CONTROL_PROOF_CLIENT, mac);
	p->state = CONTROL_PEER_PROOF;
	send_prove(p, mac, sizeof(mac), on_proof);
}

static void on_status(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct control_peer *p = ctx;
	struct control_peers *peers = p->owner;
	uint64_t cluster_id;

	if (p->state != CONTROL_PEER_STATUS)
		return;
	if (code != RP_GRPC_OK ||
		rp_peer_decode_status((struct rp_span){data, length}, &p->node, &cluster_id) != 0) {
		peer_failed(p, message);
		return;
	}
	if (cluster_id != peers->env->cluster_id) {
		static const uint8_t another[RP_UUID_BYTES];

		p->node = p->node == peers->env->config.self.node ? 0 : p->node;
		p->boot = 0;
		peer_connected(p, another);
		return;
	}
	control_proof_nonce(p->nonce);
	p->state = CONTROL_PEER_HELLO;
	send_prove(p, p->nonce, sizeof(p->nonce), on_hello);
}

static void on_channel(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
	const char *reason, void *ctx)
{
	struct control_peer *p = ctx;

	if (state == RP_GRPC_CHANNEL_READY && p->state == CONTROL_PEER_CONNECTING) {
		p->state = CONTROL_PEER_STATUS;
		call_unary(p, PATH_STATUS, "", 0, CALL_TIMEOUT_NS, on_status, p);
	} else if (state == RP_GRPC_CHANNEL_LOST) {
		peer_failed(p, reason);
	}
}

static void dial_now(struct control_peer *p)
{
	struct control_peers *peers = p->owner;
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();
	struct rp_conf_endpoint e;
	const char *refusal;
	char address[280];

	RP_ASSERT(!p->channel);
	if (rp_conf_endpoint_parse(p->address, 2379, &e) != 0) {
		p->state = CONTROL_PEER_CONNECTING;
		peer_failed(p, "the URL is invalid");
		return;
	}
	/* Check on every dial, because a reload can make a member's URL unacceptable. */
	refusal = control_auth_dial_refusal(peers->env->auth, &e);
	if (refusal) {
		if (refusal != p->dial_refusal)
			RP_LOG(RP_LOG_REPL, RP_LOG_ERROR, "not dialing %s: %s", p->address,
				refusal);
		p->dial_refusal = refusal;
		p->state = CONTROL_PEER_CONNECTING;
		peer_failed(p, refusal);
		return;
	}
	p->dial_refusal = NULL;
	rp_conf_endpoint_format(&e, address, sizeof(address));
	config.tls = e.tls ? control_tls_current(peers->env->tls)->peer : NULL;
	config.address_alias = is_edge_url(peers, &e) ? RP_TLS_EDGE_NAME : NULL;
	config.connect_timeout_ns = peers->env->conf->election_timeout * RP_NS_PER_MS;
	/* A silent host is given up soon, but a starved one needs time for the cryptography. */
	if (e.tls)
		config.handshake_timeout_ns = RP_MAX(TLS_HANDSHAKE_NS, config.connect_timeout_ns);
	config.ping_interval_ns = peers->env->conf->links.heartbeat_ms * RP_NS_PER_MS;
	config.ping_timeout_ns = peers->env->conf->links.dead_after_ms * RP_NS_PER_MS;
	/* A sync response carries whole keys, so the limit must allow for the largest key. */
	config.message_bytes_max = (64u << 20) + peers->env->conf->max_request_bytes;
	config.out_bytes_max = config.message_bytes_max;
	config.on_state = on_channel;
	config.ctx = p;
	p->channel = rp_grpc_channel_new(peers->env->loop, address, &config);
	p->state = CONTROL_PEER_CONNECTING;
	/* A known address spares the dial the lookup, whose result serves the next dial. */
	http_known_host_refresh(&p->host, peers->env->loop, address);
	if (p->channel)
		rp_grpc_channel_set_addresses(p->channel, p->host.addrs, p->host.count);
	if (!p->channel || rp_grpc_channel_connect(p->channel) != 0)
		peer_failed(p, "the address cannot be dialed");
}

/*
 * Carries out the requested dials and hangups. The work is deferred to this task because the queue
 * proxy makes the requests from inside its own calls, and must not be reentered.
 */
static void on_peer_task(void *ctx)
{
	struct control_peers *peers = ctx;

	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct control_peer *p = peers->by_id[i];

		if (!p)
			continue;
		if (p->want_hangup) {
			struct rp_grpc_channel *channel = p->channel;

			p->want_hangup = false;
			p->state = CONTROL_PEER_IDLE;
			p->channel = NULL;
			rp_loop_timer_cancel(&p->announce_timer);
			rp_grpc_channel_destroy(channel);
		}
		if (p->want_dial && !p->channel) {
			p->want_dial = false;
			p->loss.packet_total = p->loss.repeat_total = 0;
			dial_now(p);
		}
	}
}

void control_peer_dial(struct control_peers *peers, rp_repl_peer_id peer, const char *address)
{
	struct control_peer *p = peers->by_id[peer];

	if (!p) {
		p = calloc(1, sizeof(*p));
		RP_ASSERT(p != NULL);
		p->owner = peers;
		p->id = peer;
		peers->by_id[peer] = p;
	}
	/* The id may have belonged to another peer. */
	if (strcmp(p->address, address) != 0) {
		p->dial_result = CONTROL_DIAL_UNREACHABLE;
		p->dial_error[0] = '\0';
	}
	snprintf(p->address, sizeof(p->address), "%s", address);
	control_zone_update(p, peers->env->conf);
	p->want_dial = true;
	rp_loop_task_post(peers->env->loop, &peers->task);
}

void control_peer_hangup(struct control_peers *peers, rp_repl_peer_id peer)
{
	struct control_peer *p = peers->by_id[peer];

	if (!p)
		return;
	/* Replication has given up on a dial or on a connection that has not failed by itself. */
	if (p->state != CONTROL_PEER_IDLE) {
		p->dial_result = CONTROL_DIAL_UNREACHABLE;
		p->dial_error[0] = '\0';
	}
	p->want_hangup = true;
	p->want_dial = false;
	rp_loop_task_post(peers->env->loop, &peers->task);
}

/* ---- calls to peers ---- */

static void on_call_done(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct control_call *call = ctx;
	struct control_peers *peers = call->peer->owner;
	struct rp_span answer = {data, length};
	bool failed = code != RP_GRPC_OK;

	if (call->deliver)
		rp_queue_proxy_fallback_result(
			control_queue_proxy(peers->env->host), call->token, failed);
	else
		rp_queue_proxy_peer_result(control_queue_proxy(peers->env->host), call->token,
			failed, answer, control_now(peers->env));
	free(call);
	control_kick(peers->env->host);
}

static int start_call(struct control_peer *p, const char *path, struct rp_span bytes,
	uint64_t token, bool deliver)
{
	struct control_call *call;

	if (!p || p->state != CONTROL_PEER_CONNECTED || !p->channel)
		return -ENOTCONN;
	call = calloc(1, sizeof(*call));
	RP_ASSERT(call != NULL);
	*call = (struct control_call){.peer = p, .token = token, .deliver = deliver};
	/*
	 * Replication hangs up when its calls make no progress, so a large key can take its time.
	 */
	call_unary(p, path, bytes.data, bytes.length, deliver ? CALL_TIMEOUT_NS : RP_NEVER,
		on_call_done, call);
	return 0;
}

int control_peer_call(struct control_peers *peers, rp_repl_peer_id peer, enum rp_repl_kind kind,
	struct rp_span bytes, uint64_t token)
{
	return start_call(peers->by_id[peer],
		kind == RP_REPL_APPLY ? RP_PEER_PATH_APPLY : RP_PEER_PATH_SYNC, bytes, token,
		false);
}

uint64_t control_peer_progress_ns(struct control_peers *peers, rp_repl_peer_id peer)
{
	const struct control_peer *p = peers->by_id[peer];

	return p && p->channel ? rp_grpc_channel_progress_ns(p->channel) : 0;
}

struct rp_grpc_channel *control_peer_channel(struct control_peers *peers, uint64_t node)
{
	struct control_peer *p = find_connected(peers, node);

	return p ? p->channel : NULL;
}

struct lease_call {
	struct control_peer *peer;
	rp_api_lease_fn done;
	void *done_ctx;
};

static void on_lease_time(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct lease_call *call = ctx;
	struct rp_api_lease_time t;

	if (code != RP_GRPC_OK ||
		rp_peer_decode_lease_time((struct rp_span){data, length}, &t) != 0)
		t = (struct rp_api_lease_time){.state = RP_API_LEASE_NO_RESPONSE};
	call->done(call->done_ctx, &t);
	control_kick(call->peer->owner->env->host);
	free(call);
}

void control_peer_lease_query(struct control_peers *peers, uint64_t node, int64_t lease, bool renew,
	rp_api_lease_fn done, void *done_ctx)
{
	static const struct rp_api_lease_time nobody = {.state = RP_API_LEASE_NO_RESPONSE};
	struct control_peer *p = find_connected(peers, node);
	struct lease_call *call;
	size_t length;
	void *message;

	if (!p) {
		done(done_ctx, &nobody);
		return;
	}
	call = malloc(sizeof(*call));
	RP_ASSERT(call != NULL);
	*call = (struct lease_call){.peer = p, .done = done, .done_ctx = done_ctx};
	message = rp_peer_encode_lease_request(lease, renew, &length);
	call_unary(p, RP_PEER_PATH_LEASE, message, length, LEASE_TIMEOUT_NS, on_lease_time, call);
	free(message);
}

struct definitions_call {
	void (*done)(void *ctx, enum rp_grpc_code code);
	void *done_ctx;
};

static void on_definitions(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct definitions_call *call = ctx;

	call->done(call->done_ctx, code);
	free(call);
}

void control_peer_await_definitions(struct control_peers *peers, rp_repl_peer_id peer,
	int64_t revision, uint64_t timeout_ns, void (*done)(void *ctx, enum rp_grpc_code code),
	void *done_ctx)
{
	struct control_peer *p = peers->by_id[peer];
	struct definitions_call *call = malloc(sizeof(*call));
	size_t length;
	void *message = rp_peer_encode_definitions_request(revision, &length);

	RP_ASSERT(call != NULL);
	*call = (struct definitions_call){done, done_ctx};
	call_unary(p, RP_PEER_PATH_DEFINITIONS, message, length, timeout_ns, on_definitions, call);
	free(message);
}

int control_peer_fallback_call(
	struct control_peers *peers, uint64_t node, struct rp_span frame, uint64_t token)
{
	struct control_peer *p = find_connected(peers, node);
	size_t length;
	void *message;
	int rc;

	if (!p)
		return -ENOTCONN;
	message = rp_peer_encode_frame(frame, &length);
	rc = start_call(
		p, RP_PEER_PATH_DELIVER_ONE, (struct rp_span){message, length}, token, true);
	free(message);
	return rc;
}

/* ---- the component ---- */

static const char *lookup_fault(const struct control_peer *p)
{
	if (http_known_host_hangs(&p->host))
		return "hangs";
	/* The name of a peer that is down may be gone, as that of a pod in Kubernetes. */
	if (p->state == CONTROL_PEER_CONNECTED && http_known_host_has_failed(&p->host))
		return "fails";
	return NULL;
}

bool control_peer_get(
	const struct control_peers *peers, rp_repl_peer_id peer, struct control_peer_info *info)
{
	const struct control_peer *p = peers->by_id[peer];

	if (p)
		*info = (struct control_peer_info){p->id, p->node, p->address,
			p->state == CONTROL_PEER_CONNECTED, p->dial_result, p->dial_error,
			lookup_fault(p), is_edge(p)};
	return p != NULL;
}

void control_peers_set_tls(struct control_peers *peers, struct rp_tls_config *tls)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (peers->by_id[i] && peers->by_id[i]->channel)
			rp_grpc_channel_set_tls(peers->by_id[i]->channel, tls);
}

void control_peers_restart(struct control_peers *peers)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (peers->by_id[i])
			peer_failed(peers->by_id[i], "a restart was requested");
}

static int peers_init(void *ctx, struct control_error *error)
{
	struct control_peers *peers = ctx;

	rp_loop_task_setup(&peers->task, on_peer_task, peers);
	control_members_add_configured(peers->env->members);
	return 0;
}

static void peers_fini(void *ctx)
{
	struct control_peers *peers = ctx;

	rp_loop_task_cancel(&peers->task);
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct control_peer *p = peers->by_id[i];

		if (!p)
			continue;
		p->state = CONTROL_PEER_IDLE;
		rp_loop_timer_cancel(&p->announce_timer);
		rp_grpc_channel_destroy(p->channel);
		http_known_host_forget(&p->host);
		free(p);
		peers->by_id[i] = NULL;
	}
}

struct control_peers *control_peers_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_peers, env);
}

const struct control_component control_peers_component = {
	.name = "peers",
	.init = peers_init,
	.fini = peers_fini,
};
