/* SPDX-License-Identifier: Apache-2.0 */

/* Frames and signs the messages of Raft.Join; see join_wire.h. */

#include <api/peer/peer.h>
#include <base/tls/hmac.h>
#include <base/util/assert.h>
#include <base/util/fnv.h>
#include <node/control/raft/join_wire.h>
#include <node/control/security/proof.h>

uint64_t raft_join_token(const struct rp_conf *conf)
{
	return rp_fnv1a(
		RP_FNV1A_BASIS, conf->initial_cluster_token, strlen(conf->initial_cluster_token));
}

static void join_sign(struct rp_span request, struct rp_span secret, uint8_t mac[CONTROL_MAC_BYTES])
{
	struct rp_bytebuf text = {0};

	rp_raft_put_text(&text, "ringpost join 1");
	rp_bytebuf_append(&text, request.data, request.length);
	RP_ASSERT(rp_hmac(secret.data, secret.length, text.data, text.length, mac));
	rp_bytebuf_free(&text);
}

void *raft_join_frame(const struct rp_join_request *request, struct rp_span secret, size_t *length)
{
	uint8_t mac[CONTROL_MAC_BYTES] = {0};
	struct rp_bytebuf b = {0}, encoded = {0};
	void *frame;

	rp_join_request_encode(request, &encoded);
	if (secret.data)
		join_sign(rp_bytebuf_span(&encoded), secret, mac);
	rp_raft_put_span(&b, (struct rp_span){mac, secret.data ? sizeof(mac) : 0});
	rp_bytebuf_append(&b, encoded.data, encoded.length);
	rp_bytebuf_free(&encoded);
	frame = rp_peer_encode_frame(rp_bytebuf_span(&b), length);
	rp_bytebuf_free(&b);
	return frame;
}

bool raft_join_parse(struct rp_span message, struct rp_join_request *request,
	struct raft_join_signature *signature)
{
	struct rp_span frame;
	struct rp_reader r;

	if (rp_peer_decode_frame(message, &frame) != 0)
		return false;
	r = rp_reader_of(frame.data, frame.length);
	signature->mac = rp_raft_read_span(&r);
	signature->request = (struct rp_span){r.pos, rp_reader_left(&r)};
	return !r.bad && rp_join_request_decode(signature->request, request);
}

void raft_join_reply(struct rp_grpc_call *call, const struct rp_join_answer *answer)
{
	struct rp_bytebuf b = {0};
	size_t length;
	void *frame;

	rp_join_answer_encode(answer, &b);
	frame = rp_peer_encode_frame(rp_bytebuf_span(&b), &length);
	rp_bytebuf_free(&b);
	rp_grpc_call_reply_take(call, frame, length);
}

bool raft_join_is_signed(const struct raft_join_signature *signature, struct rp_span secret)
{
	uint8_t expected[CONTROL_MAC_BYTES];

	if (!secret.data || signature->mac.length != sizeof(expected))
		return false;
	join_sign(signature->request, secret, expected);
	return control_proof_equal(signature->mac.data, expected);
}
