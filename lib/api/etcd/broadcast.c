/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Detects requests that are only correct with consensus, which a broadcast cluster lacks. See
 * broadcast.h.
 */

#include <api/etcd/broadcast.h>
#include <api/rpc/consensus.h>

#define REASON                                                                                     \
	" in a broadcast cluster: the nodes do not agree on revisions, so two clients could both " \
	"win; if all clients use the same endpoint, set repl.single_endpoint"

static bool is_unsafe(const struct rp_api_backend *b, struct rp_span key, struct rp_span end)
{
	return b->coordination_unsafe && b->coordination_unsafe(b->ctx, key, end);
}

const char *etcd_broadcast_service_refusal(const struct rp_api_backend *backend)
{
	return is_unsafe(backend, (struct rp_span){0}, (struct rp_span){0})
		       ? "ringpost: locks and elections are refused" REASON
		       : NULL;
}

const char *etcd_broadcast_txn_refusal(
	const struct rp_api_backend *backend, const struct rp_kv_txn *txn)
{
	const char *refusal = NULL;

	for (uint32_t i = 0; i < txn->compare_count; i++) {
		const struct rp_kv_compare *c = &txn->compares[i];

		if ((c->target == RP_KV_TARGET_CREATE || c->target == RP_KV_TARGET_MOD) &&
			is_unsafe(backend, c->key, c->end))
			return "ringpost: a Txn that compares revisions of a replicated key is "
			       "refused" REASON;
	}
	for (uint32_t i = 0; !refusal && i < txn->success_count + txn->failure_count; i++) {
		const struct rp_kv_op *op = i < txn->success_count
						    ? &txn->success[i]
						    : &txn->failure[i - txn->success_count];

		if (op->type == RP_KV_OP_TXN)
			refusal = etcd_broadcast_txn_refusal(backend, op->txn);
	}
	return refusal;
}

bool etcd_broadcast_revision_is_foreign(
	const struct rp_api_backend *backend, const struct rp_kv *kv, int64_t start_revision)
{
	if (backend->consensus && kv != backend->consensus->second)
		return false;
	return start_revision > rp_kv_revision(kv) + 1 && backend->has_peers &&
	       backend->has_peers(backend->ctx);
}
