/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Creates and destroys the queue proxy, and dispatches the two kinds of input to the other files of
 * this folder: timers in rp_queue_proxy_run(), and messages from the shards in
 * rp_queue_proxy_on_message(). queue_proxy.h describes the queue proxy, and queue_proxy_priv.h
 * lists the modules.
 */

#include <errno.h>

#include <base/util/alloc.h>
#include <base/util/bytes.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/** How much background work, such as compaction, the store does in one rp_queue_proxy_run(). */
#define STEP_BUDGET 256

/* ---- Creation ---- */

/*
 * Creates the key-value store and the replication state. The keys under /q/ get a short history of
 * their own. Returns 0 or -errno.
 */
static int create_store(struct rp_queue_proxy *proxy, const struct rp_queue_proxy_config *config)
{
	struct rp_kv_config kv = config->kv;
	struct rp_repl_config repl = config->repl;
	struct rp_reader uuid = rp_reader_of(config->cluster_uuid, RP_UUID_BYTES);

	kv.node = proxy->self.node;
	kv.hash_key = proxy->hash_key;
	kv.keep_tombstones = true;
	kv.short_history_key = (struct rp_span){(const uint8_t *)"/q/", 3};
	kv.short_history_end = (struct rp_span){(const uint8_t *)"/q0", 3};
	proxy->kv = rp_kv_create(&kv);
	if (!proxy->kv)
		return -errno;
	proxy->leases.dead_after_ns = (repl.timeout_ms ? repl.timeout_ms : 3000) * RP_NS_PER_MS;
	repl.node = proxy->self.node;
	repl.cluster_high = rp_read_be64(&uuid);
	repl.cluster_low = rp_read_be64(&uuid);
	repl.ops = &queue_proxy_repl_ops;
	repl.ctx = proxy;
	proxy->repl = rp_repl_create(proxy->kv, &repl);
	if (!proxy->repl)
		return -errno;
	proxy->hook = (struct rp_kv_hook){.on_commit = queue_proxy_commit_hook, .ctx = proxy};
	rp_kv_hook_add(proxy->kv, &proxy->hook);
	return 0;
}

static void init_lists(struct rp_queue_proxy *proxy)
{
	for (unsigned s = 0; s < RP_SHARDS_MAX; s++) {
		rp_list_init(&proxy->outbox.backlog[s]);
		rp_list_init(&proxy->delayed[s].keys);
	}
	rp_list_init(&proxy->settings.by_expiry);
	rp_list_init(&proxy->unpublished);
	rp_list_init(&proxy->rules_versions);
	rp_list_init(&proxy->peers.changes);
	rp_list_init(&proxy->relays.pending);
	rp_list_init(&proxy->relays.postponed);
}

struct rp_queue_proxy *rp_queue_proxy_create(
	const struct rp_queue_proxy_config *config, const struct rp_queue_proxy_ops *ops, void *ctx)
{
	struct rp_queue_proxy *proxy;
	int rc;

	if (config->shards == 0 || config->shards > RP_SHARDS_MAX || config->self.node == 0) {
		errno = EINVAL;
		return NULL;
	}
	proxy = rp_zalloc(sizeof(*proxy));
	proxy->ops = ops;
	proxy->ctx = ctx;
	proxy->self = config->self;
	proxy->transport_tcp = config->transport_tcp;
	proxy->transport_ktcp = config->transport_ktcp;
	proxy->shards = config->shards;
	proxy->pool = config->pool;
	proxy->hash_key = config->hash_key;
	proxy->message_bytes = config->message_bytes ? config->message_bytes : 1572864;
	proxy->compaction.auto_compaction_ns = config->auto_compaction_ns;
	queue_proxy_channel_init(proxy, config->now_ns ? config->now_ns : &proxy->now.ns);
	init_lists(proxy);
	rc = create_store(proxy, config);
	if (rc == 0)
		return proxy;
	rp_queue_proxy_destroy(proxy);
	errno = -rc;
	return NULL;
}

void rp_queue_proxy_destroy(struct rp_queue_proxy *proxy)
{
	if (!proxy)
		return;
	queue_proxy_channel_free(proxy);
	queue_proxy_relays_free(proxy);
	queue_proxy_fallback_free(proxy);
	queue_proxy_peers_free(proxy);
	queue_proxy_zone_rules_free(proxy);
	queue_proxy_publish_free(proxy);
	queue_proxy_settings_free(proxy);
	queue_proxy_commands_free(proxy);
	queue_proxy_outbox_free(proxy);
	rp_repl_destroy(proxy->repl);
	if (proxy->kv && proxy->hook.on_commit)
		rp_kv_hook_remove(proxy->kv, &proxy->hook);
	rp_kv_destroy(proxy->kv);
	free(proxy->broken_paths);
	free(proxy);
}

struct rp_kv *rp_queue_proxy_kv(struct rp_queue_proxy *proxy)
{
	return proxy->kv;
}

struct rp_repl *rp_queue_proxy_repl(struct rp_queue_proxy *proxy)
{
	return proxy->repl;
}

const struct rp_queue_proxy_counters *rp_queue_proxy_counters(const struct rp_queue_proxy *proxy)
{
	return &proxy->counters;
}

void rp_queue_proxy_set_time(struct rp_queue_proxy *proxy, struct rp_repl_now now)
{
	proxy->now = now;
}

void rp_queue_proxy_start(struct rp_queue_proxy *proxy, struct rp_repl_now now)
{
	proxy->now = now;
	queue_proxy_write_self(proxy);
	rp_repl_start(proxy->repl, now);
}

/* ---- Timers and deferred work ---- */

uint64_t rp_queue_proxy_run(struct rp_queue_proxy *proxy, struct rp_repl_now now)
{
	uint64_t next_ns;
	bool more, has_backlog;

	proxy->now = now;
	if (rp_repl_next_ns(proxy->repl) <= now.ns)
		rp_repl_tick(proxy->repl, now);
	next_ns = RP_MIN(queue_proxy_compaction_run(proxy), queue_proxy_settings_run(proxy));
	next_ns = RP_MIN(next_ns, queue_proxy_registry_compaction_run(proxy));
	next_ns = RP_MIN(next_ns, queue_proxy_leases_run(proxy));
	next_ns = RP_MIN(next_ns, queue_proxy_relays_run(proxy));
	more = rp_kv_step(proxy->kv, STEP_BUDGET);
	queue_proxy_peers_flush(proxy);
	has_backlog = queue_proxy_outbox_flush(proxy);
	has_backlog |= queue_proxy_publish_flush(proxy);
	if (has_backlog)
		next_ns = RP_MIN(next_ns, now.ns + RP_NS_PER_MS);
	if (more || !rp_list_empty(&proxy->peers.changes))
		next_ns = now.ns;
	return RP_MIN(next_ns, rp_repl_next_ns(proxy->repl));
}

/* ---- Messages from the shards ---- */

void rp_queue_proxy_set_handler(
	struct rp_queue_proxy *proxy, enum rp_ring_msg_type type, rp_ring_handler_fn fn, void *ctx)
{
	rp_ring_handlers_set(&proxy->handlers, type, fn, ctx);
}

void rp_queue_proxy_on_message(struct rp_queue_proxy *proxy, unsigned shard,
	const struct rp_ring_msg *m, struct rp_repl_now now)
{
	proxy->now = now;
	switch ((enum rp_ring_msg_type)m->type) {
	case RP_RING_MSG_RESULT:
	case RP_RING_MSG_DELIVERY:
	case RP_RING_MSG_NOTICE:
	case RP_RING_MSG_RECALL:
	case RP_RING_MSG_ENDED:
		queue_proxy_on_service_message(proxy, m);
		return;
	case RP_RING_MSG_CLAIMED:
	case RP_RING_MSG_RELEASED:
	case RP_RING_MSG_CONSUMER_PRESENCE:
		/* A shard that has missed the newer claim would remain a second dispatcher. */
		if (!queue_proxy_on_record_change(proxy, m))
			queue_proxy_publish_dispatcher(proxy, rp_ring_msg_name(m));
		rp_ring_bytes_free(m->bytes);
		return;
	case RP_RING_MSG_FALLBACK_OUT:
		queue_proxy_on_fallback_out(proxy, shard, m);
		return;
	case RP_RING_MSG_FALLBACK_IN_DONE:
		queue_proxy_on_fallback_in_done(proxy, m);
		return;
	case RP_RING_MSG_COMMAND_DONE:
		queue_proxy_on_command_done(proxy, m);
		return;
	case RP_RING_MSG_CAPTURE:
		proxy->ops->tapped(proxy->ctx, shard, m->mbuf);
		return;
	case RP_RING_MSG_STOPPED:
		proxy->ops->stopped(proxy->ctx, shard, m->stopped.phase);
		return;
	case RP_RING_MSG_DEAD_LETTER:
		queue_proxy_on_dead_letter(proxy, shard, m);
		return;
	case RP_RING_MSG_ZONE_RULES_APPLIED:
		queue_proxy_on_zone_rules_applied(proxy, m);
		return;
		/* clang-format off */
	RP_RING_COMPONENT_CASES
		rp_ring_handlers_call(&proxy->handlers, shard, m, now.ns);
		return;
	/* clang-format on */
	case RP_RING_MSG_PUBLISH:
	case RP_RING_MSG_COMMAND:
	case RP_RING_MSG_CLEAR:
	case RP_RING_MSG_SUBSCRIBE:
	case RP_RING_MSG_UNSUBSCRIBE:
	case RP_RING_MSG_REPORTS:
	case RP_RING_MSG_WRITTEN:
	case RP_RING_MSG_RECALLED:
	case RP_RING_MSG_DEAD_LETTER_DONE:
	case RP_RING_MSG_SET_ZONE_RULES:
	case RP_RING_MSG_SET_DISPATCHER:
	case RP_RING_MSG_SET_CONSUMER:
	case RP_RING_MSG_SET_NODE:
	case RP_RING_MSG_SET_PEER:
	case RP_RING_MSG_SET_FALLBACK:
	case RP_RING_MSG_FALLBACK_LOSS:
	case RP_RING_MSG_SET_BROKEN_PATHS:
	case RP_RING_MSG_SET_LOCATION:
	case RP_RING_MSG_SET_LIMITS:
	case RP_RING_MSG_SET_SECRETS:
	case RP_RING_MSG_SET_TLS:
	case RP_RING_MSG_FALLBACK_IN:
	case RP_RING_MSG_FALLBACK_OUT_DONE:
	case RP_RING_MSG_SNAPSHOT:
	case RP_RING_MSG_IMPAIR:
	case RP_RING_MSG_TAP:
	case RP_RING_MSG_STOP:
	case RP_RING_MSG_FRAME_OUT:
	case RP_RING_MSG_FRAME_IN:
	case RP_RING_MSG_LINK:
	case RP_RING_MSG_PACKETS_IN:
	case RP_RING_MSG_PACKETS_OUT:
	case RP_RING_MSG_ICMP_IN:
	case RP_RING_MSG_NEIGH:
	case RP_RING_MSG_NATS:
	case RP_RING_MSG_TYPE_COUNT:
		break;
	}
	RP_ASSERT(!"this message type is never sent to the control thread");
}
