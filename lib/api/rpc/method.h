/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The description of a gRPC service. Each service folder exports a table of its methods, and the
 * interceptor (api/auth/interceptor.h) registers the tables with the gRPC server.
 */

#include <stdbool.h>
#include <stdint.h>

#include <api/grpc/server.h>

/** The check that the interceptor applies to a method while authentication is enabled. */
enum rp_rpc_access {
	RP_RPC_ACCESS_HANDLER, /**< No check; the handler checks the caller, usually key by key. */
	RP_RPC_ACCESS_ANYONE,  /**< Anyone may call, even without a token. */
	RP_RPC_ACCESS_USER,    /**< Any authenticated user may call. */
	RP_RPC_ACCESS_WRITER,  /**< Any user who may write some key may call. */
	RP_RPC_ACCESS_ROOT,    /**< The caller needs the role root. */
	RP_RPC_ACCESS_ALARM,   /**< Any user may list alarms; other actions need the role root. */
	RP_RPC_ACCESS_STATUS,  /**< Any user may call; a dialling node receives only the ids. */
	RP_RPC_ACCESS_JOIN,    /**< The caller is root, or a verified peer that announces itself. */
};

/** One gRPC method. */
struct rp_rpc_method {
	const char *path; /**< The HTTP/2 path, such as "/etcdserverpb.KV/Put". */
	enum rp_grpc_kind kind;
	const struct rp_grpc_call_ops *ops; /**< The handler. */
	bool small; /**< Requests are limited to 64 KiB instead of the configured request size. */
	enum rp_rpc_access auth;
};

/** A table of methods that share one handler context. */
struct rp_rpc_service {
	const struct rp_rpc_method *methods; /**< A static table. */
	uint32_t count;			     /**< 0 if this node does not offer the service. */
	void *ctx;			     /**< Passed to every handler. */
	bool peers_only;		     /**< Only the other nodes of the cluster may call. */
};
