/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The types and the codec of ringpost.v1.Peer, the gRPC service between the control threads of a
 * cluster (proto/ringpost/v1/peer.proto).
 *
 * To serve the methods, the node fills in a struct rp_peer_backend; see service.h. To call a
 * peer, the node encodes a request, calls one of the paths below, and decodes the response. The
 * messages of Apply and Sync are opaque bytes here, which lib/cluster/broadcast encodes and
 * decodes.
 *
 * The codec has no state, and may be used on any thread. The callbacks run on the control thread.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

struct rp_api_lease_time;

#define RP_PEER_PATH_PROVE "/ringpost.v1.Peer/Prove"
#define RP_PEER_PATH_APPLY "/ringpost.v1.Peer/Apply"
#define RP_PEER_PATH_SYNC "/ringpost.v1.Peer/Sync"
#define RP_PEER_PATH_DELIVER_ONE "/ringpost.v1.Peer/DeliverOne"
#define RP_PEER_PATH_LEASE "/ringpost.v1.Peer/Lease"
#define RP_PEER_PATH_DEFINITIONS "/ringpost.v1.Peer/Definitions"

/** One step of the Prove handshake, in which the caller shows that it knows the cluster secret. */
struct rp_peer_prove {
	/** The node id that the caller claims. */
	uint64_t node;
	struct rp_span cluster; /**< The caller's cluster UUID, 16 bytes. */
	/** The handshake message, which is opaque to the service. */
	struct rp_span frame;
	bool auth_required; /**< The caller's value of the option auth.required. */
	bool tls;	    /**< Server side only: the connection is encrypted. */
	bool peer_port;	    /**< Server side only: the caller uses one of listen_peer_urls. */
	/** Server side only: the address of the caller, such as "10.0.0.1:4711". */
	const char *address;
};

/** The response to one step of the Prove handshake. */
struct rp_peer_prove_reply {
	struct rp_span frame;
	/** The handshake is complete, and the server accepts the caller as a peer. */
	bool proved;
	uint64_t node; /**< The server's node id. */
	uint64_t boot; /**< Identifies the server's incarnation; 0 if unknown. */
};

/**
 * The node's side of the Peer service. The node completes each `token` exactly once (service.h).
 * `node` is the verified id of the caller. Spans are valid only during the callback.
 */
struct rp_peer_backend {
	void *ctx;
	/**
	 * Handles one step of the handshake. `connection` is a non-zero id that is the same for all
	 * calls on one connection, so the node can keep the state of the handshake under that id.
	 */
	void (*prove)(
		void *ctx, uint64_t token, uint64_t connection, const struct rp_peer_prove *prove);
	/** Reports that a connection that called Prove has closed. May be NULL. */
	void (*connection_closed)(void *ctx, uint64_t connection);
	/** Handles an encoded Apply request, which carries replicated writes. */
	void (*apply)(void *ctx, uint64_t token, uint64_t node, struct rp_span message);
	/** Handles an encoded Sync request, by which a peer catches up. */
	void (*sync)(void *ctx, uint64_t token, uint64_t node, struct rp_span message);
	/** Handles a stream frame that arrived by the gRPC fallback. The response is empty. */
	void (*deliver_one)(void *ctx, uint64_t token, uint64_t node, struct rp_span frame);
	/** Sends an empty response once the shards have the definitions of this revision. */
	void (*definitions)(void *ctx, uint64_t token, int64_t revision);
};

/**
 * Encodes a ProveRequest.
 *
 * @param length Receives the size of the message.
 * @return The message, which the caller frees; never NULL.
 */
void *rp_peer_encode_prove(const struct rp_peer_prove *prove, size_t *length);

/**
 * Encodes a ProveReply.
 *
 * @param length Receives the size of the message in bytes.
 * @return The message, which the caller frees; never NULL.
 */
void *rp_peer_encode_prove_reply(const struct rp_peer_prove_reply *reply, size_t *length);

/**
 * Encodes a Frame message that contains a copy of `frame`.
 *
 * @param length Receives the size of the message in bytes.
 * @return The message, which the caller frees; never NULL.
 */
void *rp_peer_encode_frame(struct rp_span frame, size_t *length);

/**
 * Encodes the request of Lease, which with `renew` also renews the lease; see
 * rp_peer_encode_prove().
 */
void *rp_peer_encode_lease_request(int64_t lease, bool renew, size_t *length);

/** Encodes the request of Definitions; see rp_peer_encode_prove(). */
void *rp_peer_encode_definitions_request(int64_t revision, size_t *length);

/**
 * Decodes a ProveRequest.
 *
 * @param out Receives spans that point into `data`.
 * @return 0, or -EBADMSG if the message is malformed.
 */
int rp_peer_decode_prove(struct rp_span data, struct rp_peer_prove *out);

/**
 * Decodes a ProveReply. Absent fields are zero, and unknown fields are skipped.
 *
 * @param out Receives the fields. `out->frame` points into `data`.
 * @return 0, or -EBADMSG if the message is malformed.
 */
int rp_peer_decode_prove_reply(struct rp_span data, struct rp_peer_prove_reply *out);

/**
 * Extracts the frame from a Frame message.
 *
 * @param frame Receives a span that points into `data`, or an empty span if the field is absent.
 * @return 0, or -EBADMSG if the message is malformed.
 */
int rp_peer_decode_frame(struct rp_span data, struct rp_span *frame);

/**
 * Decodes the response of Lease. Returns 0, or -EBADMSG if the message is malformed or has an
 * unknown state.
 */
int rp_peer_decode_lease_time(struct rp_span data, struct rp_api_lease_time *out);

/**
 * Extracts the node id and the cluster id from a Maintenance.Status response. A dialling node calls
 * Status first, to learn which node answers at an address.
 *
 * @return 0, or -EBADMSG if the message is malformed.
 */
int rp_peer_decode_status(struct rp_span data, uint64_t *member_id, uint64_t *cluster_id);
