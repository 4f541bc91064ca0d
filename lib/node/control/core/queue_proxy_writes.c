/* SPDX-License-Identifier: Apache-2.0 */

/* Tracks the writes to the queue proxy's store; see queue_proxy_writes.h. */

#include <errno.h>

#include <api/grpc/server.h>
#include <node/control/core/queue_proxy_writes.h>

struct control_queue_proxy_writes {
	struct control_env *env;
	struct control_queue_proxy_host *host;

	struct rp_api_backend ops;
	struct rp_hmap pending; /**< struct control_write, by token */
	uint64_t token_last;
};

/** A write that waits for the queue proxy's result. */
struct control_write {
	struct rp_hmap_node by_token;
	rp_api_done_fn done;
	void *done_ctx;
};

static struct control_write *write_new(
	struct control_queue_proxy_writes *writes, rp_api_done_fn done, void *done_ctx)
{
	struct control_write *w = calloc(1, sizeof(*w));

	RP_ASSERT(w != NULL);
	w->done = done;
	w->done_ctx = done_ctx;
	rp_hmap_insert(&writes->pending, &w->by_token, ++writes->token_last);
	return w;
}

static void write_fail(struct control_queue_proxy_writes *writes, struct control_write *w, int code,
	const char *message)
{
	rp_hmap_remove(&writes->pending, &w->by_token);
	w->done(w->done_ctx, code, message, NULL);
	free(w);
}

static void backend_propose(
	void *ctx, const struct rp_kv_txn *txn, rp_api_done_fn done, void *done_ctx)
{
	struct control_queue_proxy_writes *writes = ctx;
	struct control_write *w = write_new(writes, done, done_ctx);

	if (rp_queue_proxy_propose(control_queue_proxy(writes->host), txn, w->by_token.key,
		    control_now(writes->env)) != 0)
		write_fail(writes, w, RP_GRPC_UNAVAILABLE, CONTROL_TEXT_NOT_READY);
	control_kick(writes->host);
}

static void backend_record_write(void *ctx, const struct rp_route_key *key, struct rp_span value,
	int64_t lease, bool prev_kv, const struct rp_api_caller *caller, rp_api_done_fn done,
	void *done_ctx)
{
	struct control_queue_proxy_writes *writes = ctx;
	struct control_write *w = write_new(writes, done, done_ctx);
	const char *message = "";
	int rc = rp_queue_proxy_record_write(control_queue_proxy(writes->host), key, value, lease,
		prev_kv, w->by_token.key, &message, control_now(writes->env));

	if (rc == -EAGAIN)
		write_fail(writes, w, RP_GRPC_UNAVAILABLE, CONTROL_TEXT_NOT_READY);
	else if (rc == -EPERM)
		write_fail(writes, w, RP_GRPC_PERMISSION_DENIED, message);
	else if (rc == -ENOSPC)
		write_fail(writes, w, RP_GRPC_RESOURCE_EXHAUSTED, message);
	else if (rc != 0)
		write_fail(writes, w, RP_GRPC_INVALID_ARGUMENT, message);
	control_kick(writes->host);
}

void control_write_done(struct control_queue_proxy_writes *writes, uint64_t token,
	const struct rp_kv_result *result)
{
	struct rp_hmap_node *n = rp_hmap_find(&writes->pending, token);
	struct control_write *w;

	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct control_write, by_token);
	rp_hmap_remove(&writes->pending, &w->by_token);
	w->done(w->done_ctx, RP_GRPC_OK, "", result);
	free(w);
}

static void writes_fini(void *ctx)
{
	struct control_queue_proxy_writes *writes = ctx;

	for (size_t i = 0; i < 1u << CONTROL_PENDING_BITS; i++)
		while (writes->pending.chains[i]) {
			struct control_write *w = RP_CONTAINER_OF(
				writes->pending.chains[i], struct control_write, by_token);

			rp_hmap_remove(&writes->pending, &w->by_token);
			free(w);
		}
	free(writes->pending.chains);
}

const struct rp_api_backend *control_queue_proxy_writes_ops(
	const struct control_queue_proxy_writes *writes)
{
	return &writes->ops;
}

uint64_t control_queue_proxy_writes_pending(const struct control_queue_proxy_writes *writes)
{
	return writes->pending.count;
}

struct control_queue_proxy_writes *control_queue_proxy_writes_create(
	struct control_env *env, struct control_queue_proxy_host *host)
{
	struct control_queue_proxy_writes *writes =
		CONTROL_NEW(struct control_queue_proxy_writes, env, host);

	writes->ops = (struct rp_api_backend){
		.ctx = writes, .propose = backend_propose, .record_write = backend_record_write};
	writes->pending = control_map_new();
	return writes;
}

const struct control_component control_queue_proxy_writes_component = {
	.name = "queue proxy writes",
	.fini = writes_fini,
};
