/* SPDX-License-Identifier: Apache-2.0 */

/* Implements the server side of the Prove method; see prove_service.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <base/util/log_limit.h>
#include <base/util/node_name.h>
#include <node/control/cluster/prove_service.h>

struct control_proofs {
	struct control_env *env;

	struct rp_hmap pending; /**< exchanges that await the client's MAC, by connection id */
	uint64_t nodes[RP_PEERS_MAX]; /**< the latest nodes that authenticated; a circular buffer */
	uint32_t node_count;	      /**< the number of entries ever added to `nodes` */
	struct rp_log_limit failure_log; /**< limits the warnings about wrong proofs */
};

/** An exchange that has completed its first step on one connection. */
struct control_proof {
	struct rp_hmap_node by_connection;
	uint64_t node;
	uint8_t nonce[CONTROL_NONCE_BYTES], peer_nonce[CONTROL_NONCE_BYTES];
};

bool control_proof_has_node(const struct control_proofs *proofs, uint64_t node)
{
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++)
		if (proofs->nodes[i] == node)
			return true;
	return false;
}

bool control_proof_has_any_node(const struct control_proofs *proofs)
{
	return proofs->node_count > 0;
}

uint64_t control_proof_pending(const struct control_proofs *proofs)
{
	return proofs->pending.count;
}

static void remember_node(struct control_proofs *proofs, uint64_t node)
{
	if (!control_proof_has_node(proofs, node))
		proofs->nodes[proofs->node_count++ % RP_PEERS_MAX] = node;
}

static struct control_proof *proof_find(struct control_proofs *proofs, uint64_t connection)
{
	struct rp_hmap_node *n = rp_hmap_find(&proofs->pending, connection);

	return n ? RP_CONTAINER_OF(n, struct control_proof, by_connection) : NULL;
}

static void proof_free(struct control_proofs *proofs, struct control_proof *f)
{
	rp_hmap_remove(&proofs->pending, &f->by_connection);
	free(f);
}

/* Handles the first step: stores the client's nonce, and responds with a new nonce. */
static void prove_hello(struct control_proofs *proofs, uint64_t token, uint64_t connection,
	const struct rp_peer_prove *prove)
{
	struct rp_peer_prove_reply reply = {
		.node = proofs->env->config.self.node, .boot = proofs->env->config.self.boot};
	struct control_proof *f = proof_find(proofs, connection);

	if (!f) {
		f = calloc(1, sizeof(*f));
		RP_ASSERT(f != NULL);
		rp_hmap_insert(&proofs->pending, &f->by_connection, connection);
	}
	f->node = prove->node;
	memcpy(f->peer_nonce, prove->frame.data, CONTROL_NONCE_BYTES);
	control_proof_nonce(f->nonce);
	reply.frame = (struct rp_span){f->nonce, sizeof(f->nonce)};
	rp_peer_reply_prove(rp_api_peer(control_api(proofs->env->services)), token, 0, &reply);
}

/*
 * Returns true if the client's MAC matches `secret`, and then computes the server's MAC into
 * `answer`.
 */
static bool prove_check(struct control_proofs *proofs, const struct control_proof *f,
	const struct rp_peer_prove *prove, struct rp_span secret, uint8_t answer[CONTROL_MAC_BYTES])
{
	struct control_proof_input in = {
		.cluster_uuid = proofs->env->config.cluster_uuid,
		.client_node = f->node,
		.server_node = proofs->env->config.self.node,
		.client_nonce = f->peer_nonce,
		.server_nonce = f->nonce,
	};
	uint8_t mac[CONTROL_MAC_BYTES];

	if (!secret.data)
		return false;
	control_proof_mac(secret.data, secret.length, &in, CONTROL_PROOF_CLIENT, mac);
	if (!control_proof_equal(mac, prove->frame.data))
		return false;
	control_proof_mac(secret.data, secret.length, &in, CONTROL_PROOF_SERVER, answer);
	return true;
}

/*
 * Handles the second step: accepts a MAC made with the current or the previous secret. Each pair of
 * nonces allows one attempt.
 */
static void prove_proof(struct control_proofs *proofs, uint64_t token, uint64_t connection,
	const struct rp_peer_prove *prove)
{
	const struct rp_control_config *c = &proofs->env->config;
	struct control_proof *f = proof_find(proofs, connection);
	struct rp_peer_prove_reply reply = {.node = c->self.node, .proved = true};
	uint8_t answer[CONTROL_MAC_BYTES];
	uint64_t node = prove->node;

	if (!f || f->node != node ||
		(!prove_check(proofs, f, prove, control_secret(proofs->env->secrets), answer) &&
			!prove_check(proofs, f, prove,
				control_secret_previous(proofs->env->secrets), answer))) {
		if (rp_log_limit_allow(&proofs->failure_log, RP_LOG_REPL,
			    "wrong proofs of the secret", rp_loop_now_ns(proofs->env->loop)))
			RP_LOG(RP_LOG_REPL, RP_LOG_WARNING,
				"a caller at %s that claims to be node %s did not prove the secret; check links.secret_file on both nodes",
				prove->address, RP_NODE_TEXT(node));
		rp_peer_fail(rp_api_peer(control_api(proofs->env->services)), token,
			RP_GRPC_PERMISSION_DENIED, "ringpost: the secret is wrong");
	} else {
		reply.frame = (struct rp_span){answer, sizeof(answer)};
		remember_node(proofs, node);
		rp_peer_reply_prove(
			rp_api_peer(control_api(proofs->env->services)), token, node, &reply);
	}
	if (f)
		proof_free(proofs, f);
}

/*
 * Returns true if `address` is the host of a member. Without a secret, this is the only check of a
 * caller.
 */
static bool is_peer_address(struct control_proofs *proofs, const char *address)
{
	struct rp_conf_endpoint caller, peer;

	if (rp_conf_endpoint_parse(address, 1, &caller) != 0)
		return false;
	for (uint32_t i = 0; i < RP_PEERS_MAX; i++) {
		struct rp_repl_peer_info info;

		if (!rp_repl_peer_get(rp_queue_proxy_repl(control_queue_proxy(proofs->env->host)),
			    i, &info) ||
			rp_conf_endpoint_parse(info.address, 1, &peer) != 0)
			continue;
		peer.port = caller.port; /* the caller's source port is arbitrary */
		if (rp_conf_endpoint_equal(&peer, &caller))
			return true;
	}
	return false;
}

void control_proof_on_prove(struct control_proofs *proofs, uint64_t token, uint64_t connection,
	const struct rp_peer_prove *prove)
{
	struct rp_peer_prove_reply reply = {.node = proofs->env->config.self.node,
		.boot = proofs->env->config.self.boot,
		.proved = true};
	struct control_proof *f = proof_find(proofs, connection);
	const char *refusal = control_auth_prove_refusal(proofs->env->auth, prove);

	if (!proofs->env->config.has_cluster || prove->cluster.length != RP_UUID_BYTES ||
		memcmp(prove->cluster.data, proofs->env->config.cluster_uuid, RP_UUID_BYTES) != 0) {
		rp_peer_fail(rp_api_peer(control_api(proofs->env->services)), token,
			RP_GRPC_PERMISSION_DENIED,
			"ringpost: the caller belongs to another cluster");
		return;
	}
	if (prove->node == proofs->env->config.self.node) {
		/*
		 * The incarnation in the reply tells the caller whether it has dialed itself or a
		 * duplicate.
		 */
		reply.proved = false;
		rp_peer_reply_prove(
			rp_api_peer(control_api(proofs->env->services)), token, 0, &reply);
		return;
	}
	if (prove->node == 0 || prove->frame.length != CONTROL_NONCE_BYTES) {
		rp_peer_fail(rp_api_peer(control_api(proofs->env->services)), token,
			RP_GRPC_INVALID_ARGUMENT, "ringpost: the Prove request is malformed");
		return;
	}
	if (refusal) {
		rp_peer_fail(rp_api_peer(control_api(proofs->env->services)), token,
			RP_GRPC_PERMISSION_DENIED, refusal);
	} else if (!control_secret(proofs->env->secrets).data &&
		   (proofs->env->raft->kv || is_peer_address(proofs, prove->address))) {
		remember_node(proofs, prove->node);
		rp_peer_reply_prove(rp_api_peer(control_api(proofs->env->services)), token,
			prove->node, &reply);
	} else if (!control_secret(proofs->env->secrets).data) {
		rp_peer_fail(rp_api_peer(control_api(proofs->env->services)), token,
			RP_GRPC_PERMISSION_DENIED,
			"ringpost: without links.secret_file only configured peer addresses are trusted, and the caller's address is not one of them");
	} else if (!f) {
		prove_hello(proofs, token, connection, prove);
	} else {
		prove_proof(proofs, token, connection, prove);
	}
}

void control_proof_on_closed(struct control_proofs *proofs, uint64_t connection)
{
	struct control_proof *f = proof_find(proofs, connection);

	if (f)
		proof_free(proofs, f);
}

static int proof_init(void *ctx, struct control_error *error)
{
	struct control_proofs *proofs = ctx;

	proofs->pending = control_map_new();
	return 0;
}

static void proof_fini(void *ctx)
{
	struct control_proofs *proofs = ctx;

	for (size_t i = 0; proofs->pending.chains && i < 1u << CONTROL_PENDING_BITS; i++)
		while (proofs->pending.chains[i]) {
			struct control_proof *f = RP_CONTAINER_OF(
				proofs->pending.chains[i], struct control_proof, by_connection);

			rp_hmap_remove(&proofs->pending, &f->by_connection);
			free(f);
		}
	free(proofs->pending.chains);
}

struct control_proofs *control_proofs_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_proofs, env);
}

const struct control_component control_proof_component = {
	.name = "proof",
	.init = proof_init,
	.fini = proof_fini,
};
