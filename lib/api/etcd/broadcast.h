/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Refusals that keep etcd clients from relying on consensus in a cluster that replicates by
 * broadcast. Each node applies a write at once and numbers revisions by itself, so two nodes can
 * both grant one lock. All functions run on the control thread.
 */

#include <api/rpc/backend.h>

/** Returns why the Lock and Election services are refused (FAILED_PRECONDITION), or NULL. */
const char *etcd_broadcast_service_refusal(const struct rp_api_backend *backend);

/** Returns why a Txn is refused (FAILED_PRECONDITION), or NULL. Nested Txns are checked too. */
const char *etcd_broadcast_txn_refusal(
	const struct rp_api_backend *backend, const struct rp_kv_txn *txn);

/**
 * Returns true if a watch on ordinary keys starts at a revision that must come from another node.
 * Such a watch would stay silent until this node's revision caught up.
 */
bool etcd_broadcast_revision_is_foreign(
	const struct rp_api_backend *backend, const struct rp_kv *kv, int64_t start_revision);
