/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The Admin service as etcd keys (docs/how-to/etcdctl.md). A range under /_ringpost/ reads the
 * state of the queues, links and ports, and a put under /_ringpost/do/ runs a command.
 *
 * These keys are not stored. A request makes the Admin calls that ringpostctl would make, on behalf
 * of its caller (key_call.h), so the methods apply their own rights, logging and forwarding. All
 * functions run on the control thread.
 */

#include <api/rpc/rpc.h>
#include <node/admin/admin.h>

#define RP_ADMIN_COMMAND_PREFIX RP_KV_NODES_PREFIX "do/"

/** The refusal of a watch or a txn that lies within the keys that are not stored. */
#define RP_ADMIN_TEXT_STATE_KEY                                                             \
	"ringpost: the keys of queues, links, ports and commands under " RP_KV_NODES_PREFIX \
	" are not stored, so they cannot be watched or used in a txn; poll the state with a plain get"

/** Returns true if [key, end) selects keys of this header, and no stored key. */
bool rp_admin_range_is_unstored(struct rp_span key, struct rp_span end);

/**
 * Serves a Range, unless the store alone can answer it.
 *
 * @param range Copied.
 * @return True if the call has been finished, or has become a pending call of `rpc`.
 */
bool rp_admin_serve_range(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_kv_range *range);

/** Serves a Put if its key is that of a command. Works as rp_admin_serve_range(). */
bool rp_admin_serve_put(struct rp_admin *admin, struct rp_rpc *rpc, struct rp_grpc_call *call,
	const struct rp_kv_put *put);
