/* SPDX-License-Identifier: Apache-2.0 */

/* Dials peers on trial; see trial_dial.h. The steps are those of a real dial in peers.c. */

#include <stdio.h>
#include <string.h>

#include <api/grpc/client.h>
#include <api/peer/peer.h>
#include <base/util/assert.h>
#include <node/control/cluster/trial_dial.h>
#include <node/control/security/proof.h>

#define TIMEOUT_NS (1500 * RP_NS_PER_MS)

struct dial {
	const struct control_trial_identity *identity;
	struct control_trial_peer *peer;
	struct rp_grpc_channel *channel;
	bool is_over;
	uint8_t nonce[CONTROL_NONCE_BYTES];
};

static void dial_end(struct dial *d, enum control_trial_verdict verdict, const char *cause)
{
	if (d->is_over)
		return;
	d->is_over = true;
	d->peer->verdict = verdict;
	snprintf(d->peer->cause, sizeof(d->peer->cause), "%s", cause);
}

/* Ends a dial whose call has failed. Only PERMISSION_DENIED is a verdict of the peer. */
static void dial_fail(struct dial *d, enum rp_grpc_code code, const char *message)
{
	dial_end(d,
		code == RP_GRPC_PERMISSION_DENIED ? CONTROL_TRIAL_REFUSED : CONTROL_TRIAL_SILENT,
		message);
}

static void send_prove(struct dial *d, struct rp_span frame, rp_grpc_unary_fn done)
{
	const struct rp_peer_prove prove = {.node = d->identity->node,
		.cluster = {d->identity->cluster_uuid, RP_UUID_BYTES},
		.frame = frame,
		.auth_required = d->identity->auth_required};
	size_t length;
	void *data = rp_peer_encode_prove(&prove, &length);
	struct rp_grpc_client_call *call = rp_grpc_channel_unary(
		d->channel, RP_PEER_PATH_PROVE, NULL, 0, RP_NEVER, data, length, done, d);

	free(data);
	if (!call)
		dial_end(d, CONTROL_TRIAL_SILENT, "");
}

static void on_proof(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	if (code == RP_GRPC_OK)
		dial_end(ctx, CONTROL_TRIAL_ACCEPTED, "");
	else
		dial_fail(ctx, code, message);
}

static void send_proof(struct dial *d, const uint8_t peer_nonce[CONTROL_NONCE_BYTES])
{
	const struct control_trial_identity *own = d->identity;
	const struct control_proof_input in = {.cluster_uuid = own->cluster_uuid,
		.client_node = own->node,
		.server_node = d->peer->node,
		.client_nonce = d->nonce,
		.server_nonce = peer_nonce};
	uint8_t mac[CONTROL_MAC_BYTES];

	control_proof_mac(own->secret.data, own->secret.length, &in, CONTROL_PROOF_CLIENT, mac);
	send_prove(d, (struct rp_span){mac, sizeof(mac)}, on_proof);
}

static void on_hello(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct dial *d = ctx;
	bool has_secret = d->identity->secret.length > 0;
	struct rp_peer_prove_reply reply;
	int rc;

	if (code != RP_GRPC_OK) {
		dial_fail(d, code, message);
		return;
	}
	rc = rp_peer_decode_prove_reply((struct rp_span){data, length}, &reply);
	/* A peer without a secret accepts the caller at once. */
	if (rc != 0 || reply.node != d->peer->node)
		dial_end(d, CONTROL_TRIAL_SILENT, "");
	else if (reply.proved && !has_secret)
		dial_end(d, CONTROL_TRIAL_ACCEPTED, "");
	else if (!has_secret || reply.frame.length != CONTROL_NONCE_BYTES)
		dial_end(d, CONTROL_TRIAL_REFUSED, "only one of the two nodes has a secret");
	else
		send_proof(d, reply.frame.data);
}

static void on_channel(struct rp_grpc_channel *channel, enum rp_grpc_channel_state state,
	const char *reason, void *ctx)
{
	struct dial *d = ctx;
	char cause[sizeof(d->peer->cause)];

	if (state == RP_GRPC_CHANNEL_READY) {
		control_proof_nonce(d->nonce);
		send_prove(d, (struct rp_span){d->nonce, sizeof(d->nonce)}, on_hello);
	} else if (rp_grpc_channel_has_tls_failed(channel)) {
		snprintf(cause, sizeof(cause), "one node refuses the other's certificate (%s)",
			reason);
		dial_end(d, CONTROL_TRIAL_REFUSED, cause);
	} else {
		dial_end(d, CONTROL_TRIAL_SILENT, reason);
	}
}

static void dial_start(struct dial *d, struct rp_loop *loop)
{
	struct rp_grpc_channel_config config = rp_grpc_channel_config_default();

	if (d->peer->url.tls && !d->identity->tls) {
		dial_end(d, CONTROL_TRIAL_REFUSED,
			"the peer's URL is https, but tls.peer_ca_file is not set");
		return;
	}
	config.tls = d->peer->url.tls ? d->identity->tls : NULL;
	config.server_name = d->peer->url.host;
	config.on_state = on_channel;
	config.ctx = d;
	d->channel = rp_grpc_channel_new(loop, d->peer->address, &config);
	if (d->channel)
		rp_grpc_channel_connect(d->channel);
	else
		dial_end(d, CONTROL_TRIAL_SILENT, "");
}

void control_trial_dial(const struct control_trial_identity *identity,
	struct control_trial_peer *peers, unsigned count)
{
	uint64_t deadline_ns = rp_loop_clock_ns() + TIMEOUT_NS;
	struct dial dials[CONTROL_TRIAL_PEERS_MAX];
	struct rp_loop *loop = rp_loop_new();

	RP_ASSERT(count <= CONTROL_TRIAL_PEERS_MAX);
	if (!loop)
		return;
	for (unsigned i = 0; i < count; i++) {
		dials[i] = (struct dial){identity, &peers[i]};
		dial_start(&dials[i], loop);
	}
	for (unsigned i = 0; i < count; i++) {
		while (!dials[i].is_over && rp_loop_now_ns(loop) < deadline_ns)
			rp_loop_run_once(loop, deadline_ns - rp_loop_now_ns(loop));
	}
	for (unsigned i = 0; i < count; i++)
		rp_grpc_channel_destroy(dials[i].channel);
	rp_loop_destroy(loop);
}
