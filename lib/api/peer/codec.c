/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Encodes and decodes the messages of ringpost.v1.Peer, for both the client and the server side.
 * Most decoders read the wire format directly, so that the results can point into the input without
 * an allocation. The field numbers are those of proto/ringpost/v1/peer.proto.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <base/util/protobuf.h>

#include <ringpost/v1/peer.pb-c.h>

#include <api/peer/peer.h>
#include <api/rpc/rpc.h>

static void *encode(const ProtobufCMessage *m, size_t *length)
{
	uint8_t *data;

	*length = protobuf_c_message_get_packed_size(m);
	data = rp_malloc(*length > 0 ? *length : 1);
	protobuf_c_message_pack(m, data);
	return data;
}

void *rp_peer_encode_prove(const struct rp_peer_prove *prove, size_t *length)
{
	Ringpost__V1__ProveRequest m = RINGPOST__V1__PROVE_REQUEST__INIT;

	m.node = prove->node;
	m.cluster = rp_rpc_bytes(prove->cluster);
	m.frame = rp_rpc_bytes(prove->frame);
	m.auth_required = prove->auth_required;
	return encode(&m.base, length);
}

void *rp_peer_encode_prove_reply(const struct rp_peer_prove_reply *reply, size_t *length)
{
	Ringpost__V1__ProveReply m = RINGPOST__V1__PROVE_REPLY__INIT;

	m.frame = rp_rpc_bytes(reply->frame);
	m.proved = reply->proved;
	m.node = reply->node;
	m.boot = reply->boot;
	return encode(&m.base, length);
}

void *rp_peer_encode_frame(struct rp_span frame, size_t *length)
{
	Ringpost__V1__Frame m = RINGPOST__V1__FRAME__INIT;

	m.frame = rp_rpc_bytes(frame);
	return encode(&m.base, length);
}

void *rp_peer_encode_lease_request(int64_t lease, bool renew, size_t *length)
{
	Ringpost__V1__LeaseAsk m = RINGPOST__V1__LEASE_ASK__INIT;

	m.lease = lease;
	m.renew = renew;
	return encode(&m.base, length);
}

void *rp_peer_encode_definitions_request(int64_t revision, size_t *length)
{
	Ringpost__V1__DefinitionsRequest m = RINGPOST__V1__DEFINITIONS_REQUEST__INIT;

	m.revision = revision;
	return encode(&m.base, length);
}

int rp_peer_decode_lease_time(struct rp_span data, struct rp_api_lease_time *out)
{
	Ringpost__V1__LeaseTime *m = ringpost__v1__lease_time__unpack(NULL, data.length, data.data);

	if (!m || (int)m->state < RP_API_LEASE_NONE || (int)m->state > RP_API_LEASE_MOVED) {
		if (m)
			ringpost__v1__lease_time__free_unpacked(m, NULL);
		return -EBADMSG;
	}
	*out = (struct rp_api_lease_time){
		.state = (enum rp_api_lease_state)m->state, .ttl_s = m->ttl_s, .left_s = m->left_s};
	ringpost__v1__lease_time__free_unpacked(m, NULL);
	return 0;
}

int rp_peer_decode_prove(struct rp_span data, struct rp_peer_prove *out)
{
	struct rp_reader w = rp_pb_reader(data);
	struct rp_pb_field f;

	*out = (struct rp_peer_prove){0};
	while (rp_pb_next(&w, &f)) {
		if (f.number == 1 && f.type == RP_PB_FIXED64)
			out->node = f.value;
		else if (f.number == 2 && f.type == RP_PB_BYTES)
			out->cluster = f.bytes;
		else if (f.number == 3 && f.type == RP_PB_BYTES)
			out->frame = f.bytes;
		else if (f.number == 4 && f.type == RP_PB_VARINT)
			out->auth_required = f.value != 0;
	}
	return w.bad ? -EBADMSG : 0;
}

int rp_peer_decode_prove_reply(struct rp_span data, struct rp_peer_prove_reply *out)
{
	struct rp_reader w = rp_pb_reader(data);
	struct rp_pb_field f;

	*out = (struct rp_peer_prove_reply){0};
	while (rp_pb_next(&w, &f)) {
		if (f.number == 1 && f.type == RP_PB_BYTES)
			out->frame = f.bytes;
		else if (f.number == 2 && f.type == RP_PB_VARINT)
			out->proved = f.value != 0;
		else if (f.number == 3 && f.type == RP_PB_FIXED64)
			out->node = f.value;
		else if (f.number == 4 && f.type == RP_PB_FIXED64)
			out->boot = f.value;
	}
	return w.bad ? -EBADMSG : 0;
}

int rp_peer_decode_frame(struct rp_span data, struct rp_span *frame)
{
	struct rp_reader w = rp_pb_reader(data);
	struct rp_pb_field f;

	*frame = (struct rp_span){0};
	while (rp_pb_next(&w, &f))
		if (f.number == 1 && f.type == RP_PB_BYTES)
			*frame = f.bytes;
	return w.bad ? -EBADMSG : 0;
}

int rp_peer_decode_status(struct rp_span data, uint64_t *member_id, uint64_t *cluster_id)
{
	struct rp_reader w = rp_pb_reader(data), header = {0};
	struct rp_pb_field f;

	*member_id = *cluster_id = 0;
	while (rp_pb_next(&w, &f))
		if (f.number == 1 && f.type == RP_PB_BYTES)
			header = rp_pb_reader(f.bytes);
	while (rp_pb_next(&header, &f)) {
		if (f.number == 1 && f.type == RP_PB_VARINT)
			*cluster_id = f.value;
		else if (f.number == 2 && f.type == RP_PB_VARINT)
			*member_id = f.value;
	}
	return w.bad || header.bad ? -EBADMSG : 0;
}
