/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The shared context of the services, and the helpers that decode a request and finish a unary
 * call. rpc.h documents the functions.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <api/rpc/rpc.h>
#include <etcdserverpb/rpc.pb-c.h>

#define DEFAULT_REQUEST_BYTES 1572864u
#define DEFAULT_WATCHES_PER_STREAM 65536u
#define DEFAULT_WAITING_CALLS 65536u
#define DEFAULT_PROGRESS_NS (600 * RP_NS_PER_S)

void rp_rpc_set_request_limit(struct rp_rpc *rpc, uint32_t request_bytes_max)
{
	rpc->config.request_bytes_max =
		request_bytes_max > 0 ? request_bytes_max : DEFAULT_REQUEST_BYTES;
}

void rp_rpc_set_progress_interval(struct rp_rpc *rpc, uint64_t interval_ns)
{
	rpc->config.progress_interval_ns = interval_ns > 0 ? interval_ns : DEFAULT_PROGRESS_NS;
}

void rp_rpc_init(struct rp_rpc *rpc, const struct rp_api_config *config)
{
	*rpc = (struct rp_rpc){.config = *config, .backend = config->backend, .kv = config->kv};
	rp_rpc_set_request_limit(rpc, config->request_bytes_max);
	if (config->watches_per_stream_max == 0)
		rpc->config.watches_per_stream_max = DEFAULT_WATCHES_PER_STREAM;
	if (config->waiting_calls_max == 0)
		rpc->config.waiting_calls_max = DEFAULT_WAITING_CALLS;
	rp_rpc_set_progress_interval(rpc, config->progress_interval_ns);
}

void rp_rpc_reply(struct rp_grpc_call *call, const ProtobufCMessage *m)
{
	size_t length = protobuf_c_message_get_packed_size(m);
	uint8_t *data = NULL;

	if (length <= rp_grpc_call_response_bytes_max(call))
		data = malloc(length > 0 ? length : 1);
	if (!data) {
		rp_rpc_refuse(call, RP_GRPC_RESOURCE_EXHAUSTED, RP_GRPC_TEXT_RESPONSE_TOO_LARGE);
		return;
	}
	protobuf_c_message_pack(m, data);
	rp_grpc_call_reply_take(call, data, length);
}

void rp_rpc_refuse(struct rp_grpc_call *call, int code, const char *message)
{
	rp_grpc_call_finish(call, (enum rp_grpc_code)code, message);
}

int rp_rpc_kv_code(enum rp_kv_error error)
{
	switch (error) {
	case RP_KV_OK:
		return RP_GRPC_OK;
	case RP_KV_KEY_EMPTY:
	case RP_KV_KEY_NOT_FOUND:
	case RP_KV_VALUE_PROVIDED:
	case RP_KV_LEASE_PROVIDED:
	case RP_KV_TOO_MANY_OPS:
	case RP_KV_DUPLICATE_KEY:
	case RP_KV_INVALID_SORT:
		return RP_GRPC_INVALID_ARGUMENT;
	case RP_KV_LEASE_NOT_FOUND:
		return RP_GRPC_NOT_FOUND;
	case RP_KV_COMPACTED:
	case RP_KV_FUTURE_REVISION:
		return RP_GRPC_OUT_OF_RANGE;
	case RP_KV_NO_SPACE:
	case RP_KV_TOO_LARGE:
	case RP_KV_TOO_MANY_LEASES:
	case RP_KV_TOO_MANY_READS:
	case RP_KV_COMPARES_TOO_MUCH:
		return RP_GRPC_RESOURCE_EXHAUSTED;
	case RP_KV_CORRUPT:
		return RP_GRPC_DATA_LOSS;
	case RP_KV_LEASE_EXISTS:
		return RP_GRPC_FAILED_PRECONDITION;
	case RP_KV_LEASE_TTL_TOO_LARGE:
		return RP_GRPC_OUT_OF_RANGE;
	case RP_KV_KEY_RESERVED:
		return RP_GRPC_PERMISSION_DENIED;
	case RP_KV_ERROR_COUNT:
		break;
	}
	return RP_GRPC_UNKNOWN;
}

void rp_rpc_refuse_kv(struct rp_grpc_call *call, enum rp_kv_error error)
{
	rp_rpc_refuse(call, rp_rpc_kv_code(error), rp_kv_error_text(error));
}

void rp_rpc_refuse_malformed(struct rp_rpc *rpc, struct rp_grpc_call *call, const char *name)
{
	char text[128];

	rpc->stats.malformed++;
	snprintf(text, sizeof(text), "grpc: error unmarshalling request: %s does not decode", name);
	rp_rpc_refuse(call, RP_GRPC_INTERNAL, text);
}

void *rp_rpc_unpack(struct rp_rpc *rpc, struct rp_grpc_call *call,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length)
{
	size_t bytes;
	ProtobufCMessage *m = rp_rpc_decode(rpc, d, data, length, &bytes);

	if (m)
		rp_grpc_call_charge(call, (ssize_t)bytes);
	else
		rp_rpc_refuse_malformed(rpc, call, d->short_name);
	return m;
}

void rp_rpc_message_free(ProtobufCMessage *m)
{
	if (m)
		protobuf_c_message_free_unpacked(m, NULL);
}

uint64_t rp_rpc_now_ns(const struct rp_rpc *rpc)
{
	return rpc->backend->now_ns ? rpc->backend->now_ns(rpc->backend->ctx) : rpc->now_ns;
}

bool rp_rpc_leader_missing(struct rp_rpc *rpc, struct rp_grpc_call *call)
{
	const char *asked = rp_grpc_call_metadata(call, "hasleader", NULL);
	struct rp_api_status status = {0};

	if (!asked || strcmp(asked, "true") != 0)
		return false;
	rpc->backend->status(rpc->backend->ctx, &status);
	return status.leader == 0;
}

bool rp_rpc_refuse_if_stopped(struct rp_rpc *rpc, struct rp_grpc_call *call)
{
	if (rpc->stopped)
		rp_rpc_refuse(call, RP_GRPC_UNAVAILABLE, RP_RPC_TEXT_STOPPED);
	return rpc->stopped;
}

Etcdserverpb__ResponseHeader rp_rpc_header(const struct rp_rpc *rpc, int64_t revision)
{
	Etcdserverpb__ResponseHeader h = ETCDSERVERPB__RESPONSE_HEADER__INIT;

	h.cluster_id = rpc->config.cluster_id;
	h.member_id = rpc->config.member_id;
	h.revision = revision;
	h.raft_term = rpc->config.raft_term;
	return h;
}

Etcdserverpb__ResponseHeader *rp_rpc_header_new(
	struct rp_arena *a, const struct rp_rpc *rpc, int64_t revision)
{
	Etcdserverpb__ResponseHeader *h = rp_arena_alloc(a, sizeof(*h));

	*h = rp_rpc_header(rpc, revision);
	return h;
}
