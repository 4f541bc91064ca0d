/* SPDX-License-Identifier: Apache-2.0 */

/* Frames and signs the messages of Raft.Join; see join_wire.h. */

#include <mbedtls/md.h>

#include <base/util/assert.h>
#include <base/util/fnv.h>
#include <node/control/raft/join_wire.h>
#include <node/control/security/proof.h>

uint64_t raft_join_token(const struct rp_conf *conf)
{
	return rp_fnv1a(
		RP_FNV1A_BASIS, conf->initial_cluster_token, strlen(conf->initial_cluster_token));
}

static void join_sign(const struct rp_join_request *request, struct rp_span secret,
	uint8_t mac[CONTROL_MAC_BYTES])
{
	struct rp_bytebuf text = {0};

	rp_raft_put_text(&text, "ringpost join 1");
	rp_join_request_encode(request, &text);
	RP_ASSERT(mbedtls_md_hmac(mbedtls_md_info_from_type(MBEDTLS_MD_SHA256), secret.data,
			  secret.length, text.data, text.length, mac) == 0);
	rp_bytebuf_free(&text);
}

void *raft_join_frame(const struct rp_join_request *request, struct rp_span secret, size_t *length)
{
	uint8_t mac[CONTROL_MAC_BYTES] = {0};
	struct rp_bytebuf b = {0};
	void *frame;

	if (secret.data)
		join_sign(request, secret, mac);
	rp_raft_put_span(&b, (struct rp_span){mac, secret.data ? sizeof(mac) : 0});
	rp_join_request_encode(request, &b);
	frame = rp_peer_encode_frame(rp_bytebuf_span(&b), length);
	rp_bytebuf_free(&b);
	return frame;
}

bool raft_join_parse(struct rp_span message, struct rp_join_request *request, struct rp_span *mac)
{
	struct rp_span frame;
	struct rp_reader r;

	if (rp_peer_decode_frame(message, &frame) != 0)
		return false;
	r = rp_reader_of(frame.data, frame.length);
	*mac = rp_raft_read_span(&r);
	return !r.bad &&
	       rp_join_request_decode((struct rp_span){r.pos, rp_reader_left(&r)}, request);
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

bool raft_join_is_old(struct rp_span message)
{
	struct rp_span frame;

	if (rp_peer_decode_frame(message, &frame) != 0)
		return false;
	return frame.length > strlen("http") && memcmp(frame.data, "http", strlen("http")) == 0;
}

bool raft_join_is_signed(
	const struct rp_join_request *request, struct rp_span mac, struct rp_span secret)
{
	uint8_t expected[CONTROL_MAC_BYTES];

	if (!secret.data || mac.length != sizeof(expected))
		return false;
	join_sign(request, secret, expected);
	return control_proof_equal(mac.data, expected);
}
