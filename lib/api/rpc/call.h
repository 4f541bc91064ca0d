/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Pending calls: unary calls whose response depends on something that completes later, such as a
 * replicated write, a queue operation or a password hash.
 *
 * A pending call owns the decoded request and an arena. Both stay valid until the result arrives,
 * even if the client disconnects first, because the backend may still point into them. Each pending
 * call has a token, a number that is never reused, by which a later result finds the call.
 *
 * A service that needs more state embeds struct rp_call as the first member of its own struct.
 * All functions run on the control thread.
 */

#include <api/rpc/rpc.h>
#include <base/util/list.h>

struct rp_call;

/** The size and the hooks of one kind of pending call. */
struct rp_call_type {
	size_t bytes; /**< The size of the struct that embeds struct rp_call. */
	/**
	 * Withdraws the work of a call whose client has gone. Returns true if no result will
	 * arrive, so that the call can be freed at once. May be NULL.
	 */
	bool (*withdraw)(struct rp_call *c);
	/** Frees what the embedding struct owns, just before the call is freed. May be NULL. */
	void (*release)(struct rp_call *c);
};

/** A unary call that waits for a result. */
struct rp_call {
	struct rp_hmap_node node; /**< In rp_rpc.calls; the key is the token of the call. */
	struct rp_rpc *rpc;
	const struct rp_call_type *type;
	struct rp_grpc_call *call; /**< NULL once the client has gone. */
	struct rp_grpc_hold hold;  /**< Charges the memory to the caller until the call is freed. */
	ProtobufCMessage *request; /**< The decoded request, owned by the call; may be NULL. */
	struct rp_arena arena;	   /**< Memory that lives as long as the call. */
	uint64_t writer; /**< The user whose count in rp_rpc.writes includes the call, or 0. */
};

/** The type of a pending call that needs no state beyond struct rp_call. */
extern const struct rp_call_type rp_call_plain;

/**
 * Refuses a call with RESOURCE_EXHAUSTED if a pool of waiting calls is full. A caller that occupies
 * only a small share of the pool is still admitted, so that one client cannot lock the others out.
 *
 * @param used The number of entries in use; the size of the pool is `waiting_calls_max`.
 * @return true if the call has been finished.
 */
bool rp_call_refuse_if_full(struct rp_rpc *rpc, struct rp_grpc_call *call, uint64_t used);

/**
 * Creates a pending call and stores the pending call as the user pointer of the gRPC call.
 *
 * @param type A static description of the embedding struct, which starts out zeroed.
 * @param request The decoded request, or NULL. Ownership passes even if this function fails.
 * @return The embedding struct, or NULL if too many calls are pending. In that case the gRPC call
 *   has been finished with RESOURCE_EXHAUSTED.
 */
void *rp_call_new(struct rp_rpc *rpc, struct rp_grpc_call *call, const struct rp_call_type *type,
	ProtobufCMessage *request);

/**
 * Finds a pending call by its token.
 *
 * @param type The type that the call must have, or NULL to omit that assertion.
 * @return The embedding struct, or NULL if the call no longer exists. A miss is counted.
 */
void *rp_call_find(struct rp_rpc *rpc, uint64_t token, const struct rp_call_type *type);

/**
 * Sends the response unless the client has gone, and frees the pending call.
 *
 * @param m The response, which may lie in the arena of the call.
 */
void rp_call_reply(struct rp_call *c, const ProtobufCMessage *m);

/**
 * Sends an error unless the client has gone, and frees the pending call.
 *
 * @param code A gRPC status code.
 * @param message The status message, which is copied.
 */
void rp_call_fail(struct rp_call *c, int code, const char *message);

/** Frees a pending call whose gRPC call has already been finished or cancelled. */
void rp_call_free(struct rp_call *c);

/** Frees all pending calls at shutdown. The backend must not deliver any result afterwards. */
void rp_call_free_all(struct rp_rpc *rpc);

/**
 * Handles the cancellation of a unary call; use this function as the method's `on_cancel`. The
 * pending call, if one exists, stays until its result arrives unless the work can be withdrawn.
 */
void rp_call_on_cancel(struct rp_grpc_call *call, enum rp_grpc_cancel why, void *ctx);
