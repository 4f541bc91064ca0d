/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Passes writes to the queue proxy's store, and returns each result to its writer. All functions
 * run on the control thread.
 */

#include <api/rpc/backend.h>
#include <node/control/core/queue_proxy_host.h>

#define CONTROL_TEXT_NOT_READY RP_API_TEXT_NOT_READY

struct control_queue_proxy_writes;

/** Creates the component, as component.h describes. */
struct control_queue_proxy_writes *control_queue_proxy_writes_create(
	struct control_env *env, struct control_queue_proxy_host *host);

/** Returns a backend that has only the callbacks `propose` and `record_write`. */
const struct rp_api_backend *control_queue_proxy_writes_ops(
	const struct control_queue_proxy_writes *writes);

/** Returns the number of writes that wait for their result. */
uint64_t control_queue_proxy_writes_pending(const struct control_queue_proxy_writes *writes);

/** Completes the write that `token` identifies; see rp_queue_proxy_ops.write_done. */
void control_write_done(struct control_queue_proxy_writes *writes, uint64_t token,
	const struct rp_kv_result *result);

/** At shutdown, frees the writes that still wait, without completing them. */
extern const struct control_component control_queue_proxy_writes_component;
