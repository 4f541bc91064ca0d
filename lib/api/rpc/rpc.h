/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The state and the helpers that all gRPC services of a node share.
 *
 * struct rp_rpc gives a service access to the key-value store, the node (backend.h), the limits and
 * the counters. The functions here decode a request with bounded memory, and send the response or
 * the error of a unary call. A call that cannot finish at once needs call.h as well.
 *
 * All functions run on the control thread.
 */

#include <protobuf-c/protobuf-c.h>

#include <api/grpc/server.h>
#include <base/util/arena.h>
#include <api/rpc/config.h>
#include <api/rpc/consensus.h>
#include <api/rpc/tally.h>
#include <base/util/hmap.h>

typedef struct Etcdserverpb__ResponseHeader Etcdserverpb__ResponseHeader;

/** The bytes that a gRPC message may have beyond the request limit, as in etcd. */
#define RP_RPC_REQUEST_OVERHEAD_BYTES 524288u

#define RP_RPC_TEXT_STOPPED "etcdserver: server stopped"
#define RP_RPC_TEXT_TIMED_OUT "etcdserver: request timed out"
#define RP_RPC_TEXT_NOT_PROVED \
	"peer: this connection is not authenticated as a peer; call Prove first"

/** The context that all services of one node share. */
struct rp_rpc {
	struct rp_api_config config; /**< A copy, with defaults filled in for the limits. */
	const struct rp_api_backend *backend;
	struct rp_kv *kv;
	uint64_t now_ns; /**< The monotonic time of the latest rp_api_run(). */
	bool stopped;	 /**< The node is shutting down and refuses new writes and streams. */

	struct rp_hmap calls;	/**< The pending unary calls (struct rp_call), by token. */
	uint64_t token_last;	/**< The token of the newest pending call. */
	struct rp_tally writes; /**< The pending calls that have a `writer`. */

	struct rp_api_stats stats;
};

/**
 * The state of a connection that has called Peer.Prove. The Peer service stores this struct as the
 * user pointer of the gRPC connection, and authentication reads the struct to recognise peers.
 */
struct rp_rpc_peer_conn {
	struct rp_rpc *rpc;
	uint64_t id;   /**< Identifies the connection to the backend; never 0. */
	bool proved;   /**< The other side has proved that it knows the cluster secret. */
	uint64_t node; /**< The id of the peer; valid only if `proved` is set. */
};

/**
 * Initialises the shared context and replaces each limit that is 0 with its default.
 *
 * @param config Copied. The objects that `config` points to must outlive `rpc`.
 */
void rp_rpc_init(struct rp_rpc *rpc, const struct rp_api_config *config);

/**
 * Sets the size limit of a write request.
 *
 * @param request_bytes_max The limit in bytes, or 0 for etcd's default of 1.5 MiB.
 */
void rp_rpc_set_request_limit(struct rp_rpc *rpc, uint32_t request_bytes_max);

/** Sets the interval of watch progress notifications. 0 selects etcd's default of 10 minutes. */
void rp_rpc_set_progress_interval(struct rp_rpc *rpc, uint64_t interval_ns);

/** Returns the store that serves a range. Only Raft mode has more than one (consensus.h). */
struct rp_kv *rp_rpc_store(const struct rp_rpc *rpc, struct rp_span key, struct rp_span end);

/** Returns the store that holds the records of queues and consumers. */
struct rp_kv *rp_rpc_queue_store(const struct rp_rpc *rpc);

/** Returns the monotonic time of the current loop iteration, in nanoseconds. */
uint64_t rp_rpc_now_ns(const struct rp_rpc *rpc);

/**
 * Checks for a client that requires a leader (clientv3's WithRequireLeader) while none exists.
 *
 * @return true if the caller of this function should refuse the stream.
 */
bool rp_rpc_leader_missing(struct rp_rpc *rpc, struct rp_grpc_call *call);

/**
 * Refuses a call with UNAVAILABLE if the node is shutting down.
 *
 * @return true if the call has been finished.
 */
bool rp_rpc_refuse_if_stopped(struct rp_rpc *rpc, struct rp_grpc_call *call);

/** Returns the most compares and operations that a txn and its nested txns may have together. */
uint32_t rp_rpc_txn_total_max(const struct rp_rpc *rpc);

/** Returns the most fields that a request may have, including the fields of all nested messages. */
uint32_t rp_rpc_fields_max(const struct rp_rpc *rpc);

/** Returns true if an encoded message of the type `d` has more fields. The work is bounded. */
bool rp_rpc_has_too_many_fields(
	const struct rp_rpc *rpc, const ProtobufCMessageDescriptor *d, struct rp_span message);

/**
 * Decodes a protobuf message with bounded memory and time (lib/node/control/control.h).
 *
 * @param d The type of the message.
 * @param data,length The encoded message.
 * @param bytes Receives the memory that the decoded message occupies. May be NULL.
 * @return A message to free with rp_rpc_message_free(), or NULL if the input is malformed or needs
 *   too much memory.
 */
void *rp_rpc_decode(const struct rp_rpc *rpc, const ProtobufCMessageDescriptor *d,
	const uint8_t *data, size_t length, size_t *bytes);

/**
 * Decodes the request of a call like rp_rpc_decode(), and charges the memory to the call.
 *
 * @return A message to free with rp_rpc_message_free(), or NULL if decoding failed. In that case
 *   the call has been finished with INTERNAL.
 */
void *rp_rpc_unpack(struct rp_rpc *rpc, struct rp_grpc_call *call,
	const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length);

/** Frees a message from rp_rpc_decode() or rp_rpc_unpack(). `m` may be NULL. */
void rp_rpc_message_free(ProtobufCMessage *m);

/**
 * Encodes and sends the response of a unary call, and finishes the call. A response above the
 * caller's size limit finishes the call with RESOURCE_EXHAUSTED instead.
 *
 * @param m The response; the caller keeps ownership.
 */
void rp_rpc_reply(struct rp_grpc_call *call, const ProtobufCMessage *m);

/**
 * Finishes a call with an error.
 *
 * @param code A gRPC status code.
 * @param message The status message, which is copied.
 */
void rp_rpc_refuse(struct rp_grpc_call *call, int code, const char *message);

/** Finishes a call with the status code and the text that etcd uses for an error of the store. */
void rp_rpc_refuse_kv(struct rp_grpc_call *call, enum rp_kv_error error);

/**
 * Counts a request that cannot be decoded, and finishes the call with INTERNAL.
 *
 * @param name The name of the expected message type, for the status message.
 */
void rp_rpc_refuse_malformed(struct rp_rpc *rpc, struct rp_grpc_call *call, const char *name);

/** Returns the gRPC status code that etcd uses for an error of the store. */
int rp_rpc_kv_code(enum rp_kv_error error);

/** Returns a response header with this node's ids and term, and with the given revision. */
Etcdserverpb__ResponseHeader rp_rpc_header(const struct rp_rpc *rpc, int64_t revision);

/** Builds a response header like rp_rpc_header(), in memory that belongs to the arena `a`. */
Etcdserverpb__ResponseHeader *rp_rpc_header_new(
	struct rp_arena *a, const struct rp_rpc *rpc, int64_t revision);

/** Converts a protobuf bytes field to a span, without copying the bytes. */
static inline struct rp_span rp_rpc_span(ProtobufCBinaryData b)
{
	return (struct rp_span){.data = b.data, .length = b.len};
}

/** Converts a span to a protobuf bytes field, without copying the bytes. */
static inline ProtobufCBinaryData rp_rpc_bytes(struct rp_span s)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)s.data, .len = s.length};
}
