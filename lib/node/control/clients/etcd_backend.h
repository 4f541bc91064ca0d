/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The node's side of the etcd services (api/rpc/backend.h): passes writes to the broker, protects
 * the reserved keys, and reports the node's status. members.h supplies the remaining callbacks.
 * All functions run on the control thread.
 */

#include <api/rpc/backend.h>
#include <base/util/hmap.h>
#include <node/control/core/component.h>

/** The callback tables that the services borrow, and the writes in progress. */
struct control_etcd_backend {
	struct rp_api_backend ops;
	struct rp_hmap writes; /**< writes that wait for the broker, by token */
	uint64_t write_token_last;
	bool broadcast_warned; /**< control_broadcast_warn() has logged its warning */
};

#define CONTROL_TEXT_NOT_READY RP_API_TEXT_NOT_READY
#define CONTROL_TEXT_RESERVED "ringpost: keys under /_ringpost/ are written by the nodes only"
/**
 * Returns true for a key below /_ringpost/. Only nodes write these keys, and clients may read the
 * keys.
 */
bool control_key_is_reserved(struct rp_span key);

/** Logs once how a cluster differs from etcd, as soon as the node is ready and has peers. */
void control_broadcast_warn(struct rp_control *ctl);

/**
 * Fills in the callbacks of the etcd services. The other backends in `ctl` must be filled in
 * already.
 */
void control_etcd_backend(struct rp_control *ctl, struct rp_api_backend *backend);

/**
 * Completes the write that `token` identifies; a callback of the broker. `ctx` is the struct
 * rp_control.
 */
void control_write_done(void *ctx, uint64_t token, const struct rp_kv_result *result);

/** Frees the writes that still wait, without completing them. */
void control_writes_free(struct rp_control *ctl);
