/* SPDX-License-Identifier: Apache-2.0 */

/* Applies the limits of a queue user. See queue_user_priv.h. */

#include <catalog/definition.h>

#include "queue_user_priv.h"

/* A team may send the definitions of 100 streams and 1,000 consumers at once. */
#define WRITES_MAX 1280
/*
 * A write of definitions: the size of the request, and the size of the definitions. Each change and
 * each JSON value counts extra, in proportion to the processing time.
 */
#define TXN_REQUEST_BYTES_MAX (64u << 10)
#define TXN_DEFINITION_BYTES_MAX (24u << 10)
#define CHANGE_BYTES 512
#define VALUE_BYTES 16

uint64_t etcd_queue_user(struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	struct rp_api_caller caller;

	if (!rp_auth_is_enabled(e->auth))
		return 0;
	caller = rp_auth_identify(e->auth, call);
	return rp_auth_queue_user(e->auth, &caller);
}

bool etcd_queue_user_admit_write(struct rp_etcd_service *e, struct rp_call *c)
{
	uint64_t user = etcd_queue_user(e, c->call);

	if (rp_tally_count(&e->rpc->writes, user) >= WRITES_MAX) {
		rp_call_fail(c, RP_GRPC_RESOURCE_EXHAUSTED, "etcdserver: too many requests");
		return false;
	}
	c->writer = user;
	rp_tally_add(&e->rpc->writes, user);
	return true;
}

static size_t put_definition_bytes(const struct rp_kv_put *put)
{
	const struct rp_span text = put->value;
	size_t bytes = CHANGE_BYTES + text.length;
	bool is_quoted = false;

	/* Such a definition is refused without being parsed, and with a more precise error. */
	if (text.length > RP_DEFINITION_VALUE_BYTES_MAX)
		return CHANGE_BYTES;
	for (size_t i = 0; i < text.length; i++) {
		if (text.data[i] == '"')
			is_quoted = !is_quoted;
		else if (is_quoted)
			i += text.data[i] == '\\';
		else if (text.data[i] == ',' || text.data[i] == '[' || text.data[i] == '{')
			bytes += VALUE_BYTES;
	}
	return bytes;
}

static size_t txn_definition_bytes(const struct rp_kv_txn *txn);

static size_t ops_definition_bytes(const struct rp_kv_op *ops, uint32_t count)
{
	size_t bytes = 0;

	for (const struct rp_kv_op *op = ops; op < ops + count; op++) {
		if (op->type == RP_KV_OP_TXN)
			bytes += txn_definition_bytes(op->txn);
		else if (op->type == RP_KV_OP_PUT && rp_catalog_has_key(op->put.key))
			bytes += put_definition_bytes(&op->put);
		else if (op->type == RP_KV_OP_DELETE && rp_catalog_has_key(op->del.key))
			bytes += CHANGE_BYTES;
	}
	return bytes;
}

static size_t txn_definition_bytes(const struct rp_kv_txn *txn)
{
	return ops_definition_bytes(txn->success, txn->success_count) +
	       ops_definition_bytes(txn->failure, txn->failure_count);
}

const char *etcd_queue_user_txn_refusal(const struct rp_kv_txn *txn, size_t length)
{
	size_t bytes = txn_definition_bytes(txn);

	if (bytes == 0)
		return NULL;
	if (bytes <= TXN_DEFINITION_BYTES_MAX && length <= TXN_REQUEST_BYTES_MAX)
		return NULL;
	return "ringpost: the txn changes too many definitions for a user who has permissions only for queues; split the txn";
}

const char *etcd_queue_user_put_refusal(
	struct rp_etcd_service *e, struct rp_grpc_call *call, const struct rp_kv_put *put)
{
	if (!rp_catalog_has_key(put->key) || put_definition_bytes(put) <= TXN_DEFINITION_BYTES_MAX)
		return NULL;
	if (etcd_queue_user(e, call) == 0)
		return NULL;
	return "ringpost: the definition has too many JSON values; remove the members that have no effect";
}
