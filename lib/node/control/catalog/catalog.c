/* SPDX-License-Identifier: Apache-2.0 */

/* Carries the definitions from the store to the shards, and confirms changes. See catalog.h. */

#include <stdio.h>

#include <api/peer/service.h>
#include <base/util/log.h>
#include <dataplane/shard/shard.h>
#include <durable/placement/registry.h>
#include <node/conf/policies.h>
#include <node/control/catalog/catalog.h>
#include <node/metrics/metrics.h>
#include <node/queue_proxy/catalog_feed.h>

/* How often a wait checks for its deadline and for lost peers, and repeats a failed call. */
#define REVIEW_NS (50 * RP_NS_PER_MS)
#define PEER_CALL_NS RP_NS_PER_S
/* A response to a peer must arrive before that peer's call times out. */
#define PEER_RESPONSE_NS (PEER_CALL_NS / 2)
/* A write waits for a silent peer for this fraction of links.dead_after_ms. */
#define PATIENCE_DIVISOR 3
/* A write waits this long for an edge node, and then succeeds without that node. */
#define EDGE_PATIENCE_NS (100 * RP_NS_PER_MS)
#define QUEUE_VERSION_SLOTS 4096
#define CLUSTER_VERSION_POLL_NS (250 * RP_NS_PER_MS)

/** How far a peer has confirmed the writes of this node, in control_catalog.write_serial. */
struct control_catalog_peer {
	struct control_catalog *owner;
	uint64_t confirmed, asked; /**< `asked` is 0 unless a call is open. */
	bool is_late; /**< The peer has missed a deadline, and has not confirmed since. */
};

struct control_catalog {
	struct control_env *env;

	const struct control_catalog_rules *rules; /**< NULL unless a module has rules */
	struct rp_catalog current; /**< The policies, and every valid definition in the store. */
	/** The version of the last change, or deletion, among the queues with each hash. */
	uint64_t queue_versions[QUEUE_VERSION_SLOTS];
	struct rp_kv_hook hook;
	struct rp_catalog_feed feed;
	struct rp_list waits;
	uint64_t write_serial;
	bool delays_peers;
	struct control_catalog_peer confirmations[RP_PEERS_MAX];
	struct rp_loop_task task;
	struct rp_loop_timer timer, version_timer;
};

/* Somebody who waits until the shards, and perhaps the peers, have the definitions. */
struct wait {
	struct rp_list link;
	int64_t revision; /* The Raft store must reach this revision first. 0 once it has. */
	uint64_t version; /* The version of the catalog at that time. */
	uint64_t serial;  /* What the peers must confirm, or 0. */
	bool skips_late_peers;
	uint64_t edge_deadline_ns; /* 0 if edge nodes are not asked. */
	uint64_t deadline_ns;
	uint64_t token; /* For a peer's call, which has no `done`. */
	void (*done)(void *ctx, uint64_t node);
	void *ctx;
};

static void review_soon(struct control_catalog *c)
{
	rp_loop_task_post(c->env->loop, &c->task);
}

/* ---- Reading ---- */

struct rp_catalog control_catalog_copy(struct control_catalog *c)
{
	return rp_catalog_copy(&c->current);
}

const struct rp_catalog *control_catalog_current(const struct control_catalog *c)
{
	return &c->current;
}

struct rp_queue_policy control_queue_policy(const struct control_catalog *c, struct rp_span queue)
{
	struct rp_catalog_settings settings;

	rp_catalog_resolve(&c->current, queue, &settings);
	return settings.policy;
}

bool control_queue_is_durable(const struct control_catalog *c, struct rp_span queue)
{
	struct rp_queue_policy policy = control_queue_policy(c, queue);
	struct rp_durable_record record;

	if (policy.is_automatic)
		return rp_durable_record_find(c->env->raft->kv, queue, &record);
	return policy.durability != RP_QUEUE_MEMORY;
}

struct rp_span control_catalog_own_reply_to(struct control_catalog *c, struct rp_span queue)
{
	const struct rp_definition *d = rp_catalog_find(&c->current, queue);

	return rp_span_of(
		d && rp_definition_policy(d).reply_to ? rp_definition_policy(d).reply_to : "");
}

struct rp_kv_compare control_catalog_unchanged(const struct control_catalog *c, struct rp_span key)
{
	struct rp_kv_record r;

	return (struct rp_kv_compare){.target = RP_KV_TARGET_MOD,
		.key = key,
		.number = rp_kv_record_get(control_keys(c->env->stores), key, &r) && !r.deleted
				  ? r.mod_revision
				  : 0};
}

static size_t version_slot(const struct control_catalog *c, struct rp_span queue)
{
	return rp_hash(&c->current.hash_key, queue.data, queue.length) % QUEUE_VERSION_SLOTS;
}

uint64_t control_catalog_queue_version(const struct control_catalog *c, struct rp_span queue)
{
	return c->queue_versions[version_slot(c, queue)];
}

const struct rp_quota *control_catalog_quota(struct control_catalog *c, struct rp_span queue)
{
	return rp_catalog_quota(&c->current, queue);
}

void control_catalog_metrics(struct control_catalog *c, struct rp_metrics *m)
{
	char prefix[RP_METRICS_LABEL_BYTES(RP_NAME_BYTES_MAX)], labels[sizeof(prefix) + 64];
	const struct rp_definition *d;

	for (struct rp_span path = {0}; (d = rp_catalog_next(&c->current, RP_CATALOG_QUOTAS, path));
		path = d->key.path) {
		const struct rp_quota *quota = d->quota;

		rp_metrics_label(prefix, sizeof(prefix), quota->prefix);
		for (unsigned i = 0; i < RP_QUOTA_RESOURCE_COUNT; i++) {
			snprintf(labels, sizeof(labels), "prefix=\"%s\",resource=\"%s\"", prefix,
				rp_quota_resource_names[i]);
			rp_metrics_add(
				m, RP_METRIC_quota_used, labels, (uint64_t)rp_quota_used(quota, i));
			rp_metrics_add(m, RP_METRIC_quota_refusals, labels,
				__atomic_load_n(&quota->usage->refusals[i], __ATOMIC_RELAXED));
			if (quota->limits[i] != RP_QUOTA_UNLIMITED)
				rp_metrics_add(m, RP_METRIC_quota_limit, labels,
					(uint64_t)quota->limits[i]);
		}
	}
}

/* ---- Following the store ---- */

static void on_commit(void *ctx, int64_t revision, const struct rp_kv_event *events, uint32_t count,
	uint64_t origin)
{
	struct control_catalog *c = ctx;

	for (uint32_t i = 0; i < count; i++) {
		const struct rp_kv_version *v = events[i].kv;
		struct rp_span key = rp_kv_version_key(v);

		if (!rp_catalog_has_key(key))
			continue;
		rp_catalog_feed_follow(&c->feed, &(struct rp_kv_record){.key = key,
							 .value = rp_kv_version_value(v),
							 .deleted = v->deleted});
		c->queue_versions[version_slot(c, rp_definition_key_parse(key).name)] =
			c->current.version;
	}
	if (c->current.version != c->feed.sent_version || !rp_list_empty(&c->waits))
		review_soon(c);
}

/* Compares the catalog with the whole store, after a start or after a snapshot from the leader. */
static void on_load(void *ctx)
{
	struct control_catalog *c = ctx;
	struct rp_catalog before = rp_catalog_copy(&c->current);
	struct rp_kv_record r = {.key = rp_span_of(RP_CATALOG_PREFIX)};
	const struct rp_definition *d;

	while (rp_kv_record_page(
		control_keys(c->env->stores), r.key, true, rp_span_of(RP_CATALOG_END), &r, 1))
		rp_catalog_feed_follow(&c->feed, &r);
	for (struct rp_span path = {0}; (d = rp_catalog_next(&before, RP_CATALOG_ALL, path));) {
		char key[RP_DEFINITION_KEY_BYTES];

		path = d->key.path;
		if (!rp_kv_record_get(control_keys(c->env->stores),
			    rp_definition_key_format(key, path), &r) ||
			r.deleted)
			rp_catalog_delete(&c->current, path);
	}
	rp_catalog_fini(&before);
	for (size_t i = 0; i < QUEUE_VERSION_SLOTS; i++)
		c->queue_versions[i] = c->current.version;
	review_soon(c);
}

/* ---- The shards ---- */

static void on_applied(void *ctx)
{
	review_soon(ctx);
}

void control_catalog_publish(struct control_catalog *c)
{
	if (rp_catalog_feed_publish(&c->feed, control_now(c->env)))
		control_kick(c->env->host);
}

void control_catalog_follow_version(struct control_catalog *c)
{
	uint8_t version = control_cluster_version(c->env);

	if (version == c->current.cluster_version)
		return;
	rp_catalog_set_cluster_version(&c->current, version, c->env->raft->kv != NULL);
	rp_conf_set_policies(c->env->conf, &c->current);
	review_soon(c);
}

static void poll_version(void *ctx)
{
	struct control_catalog *c = ctx;

	control_catalog_follow_version(c);
	if (RP_IS_GATED(RP_CLUSTER_VERSION_MAX))
		rp_loop_timer_in(c->env->loop, &c->version_timer, CLUSTER_VERSION_POLL_NS);
}

/* ---- Waiting ---- */

static void wait_add(struct control_catalog *c, struct wait wait)
{
	struct wait *w = malloc(sizeof(*w));

	RP_ASSERT(w != NULL);
	*w = wait;
	w->version = c->current.version;
	rp_list_push_back(&c->waits, &w->link);
	review_soon(c);
}

static void on_peer_response(void *ctx, enum rp_grpc_code code)
{
	struct control_catalog_peer *p = ctx;

	/* A peer without the method has no definitions to apply. */
	if (code == RP_GRPC_OK || code == RP_GRPC_UNIMPLEMENTED) {
		p->confirmed = p->asked;
		p->is_late = false;
		review_soon(p->owner);
	}
	p->asked = 0;
}

/*
 * Asks the connected peers that have not confirmed what `w` waits for. Returns one of the peers
 * that hold up `w`, or 0. A call covers all writes so far.
 */
static uint64_t ask_peers(struct control_catalog *c, const struct wait *w, bool is_overdue)
{
	bool has_edge_patience = !is_overdue && rp_loop_now_ns(c->env->loop) < w->edge_deadline_ns;
	uint64_t missing = 0;

	for (unsigned i = 0; i < RP_PEERS_MAX; i++) {
		struct control_catalog_peer *p = &c->confirmations[i];
		struct control_peer_info peer;

		if (!control_peer_get(c->env->peers, i, &peer) || !peer.is_connected) {
			/* The next connection starts without a prejudice. */
			p->is_late = false;
			continue;
		}
		if (p->confirmed >= w->serial || (peer.is_edge && w->edge_deadline_ns == 0))
			continue;
		/* Such a peer serves no clients, or is about to send its clients away. */
		if (rp_queue_proxy_node_lags(control_queue_proxy(c->env->host), peer.node))
			continue;
		if (peer.is_edge && !has_edge_patience)
			p->is_late = true;
		if (!p->is_late || !w->skips_late_peers)
			missing = peer.node;
		if (is_overdue)
			p->is_late = true;
		if (p->asked)
			continue;
		p->owner = c;
		p->asked = c->write_serial;
		control_peer_await_definitions(c->env->peers, i,
			c->env->raft->kv ? rp_kv_revision(c->env->raft->kv) : 0, PEER_CALL_NS,
			on_peer_response, p);
	}
	return missing;
}

/* Returns true if the wait is over, after reporting the outcome. */
static bool wait_review(struct control_catalog *c, struct wait *w)
{
	bool late = rp_loop_now_ns(c->env->loop) >= w->deadline_ns, applied;
	uint64_t missing = w->serial ? ask_peers(c, w, late) : 0;

	if (w->revision && w->revision <= rp_kv_revision(control_keys(c->env->stores))) {
		w->revision = 0;
		w->version = c->current.version;
	}
	applied = !w->revision && w->version <= c->feed.applied_version;
	if (w->done && (!applied || (missing && !late)))
		return false;
	if (!w->done && !late && (!applied || c->delays_peers))
		return false;
	if (w->done)
		w->done(w->ctx, c->env->raft->kv ? missing : 0);
	else if (applied)
		rp_peer_reply(rp_api_peer(control_api(c->env->services)), w->token, rp_span_of(""));
	else
		rp_peer_fail(rp_api_peer(control_api(c->env->services)), w->token,
			RP_GRPC_UNAVAILABLE,
			"ringpost: this node has not applied the definitions yet");
	return true;
}

static void review(void *ctx)
{
	struct control_catalog *c = ctx;
	struct rp_list *n, *next;

	control_catalog_publish(c);
	rp_list_foreach_safe (n, next, &c->waits) {
		struct wait *w = rp_list_entry(n, struct wait, link);

		if (wait_review(c, w)) {
			rp_list_unlink(n);
			free(w);
		}
	}
	if (!rp_list_empty(&c->waits))
		rp_loop_timer_in(c->env->loop, &c->timer, REVIEW_NS);
}

void control_catalog_confirm(
	struct control_catalog *c, void (*done)(void *ctx, uint64_t node), void *ctx)
{
	uint64_t dead_after_ns = c->env->conf->links.dead_after_ms * RP_NS_PER_MS;
	uint64_t patience_ns = RP_MAX(PEER_CALL_NS, dead_after_ns / PATIENCE_DIVISOR);

	wait_add(c, (struct wait){.serial = ++c->write_serial,
			    .skips_late_peers = true,
			    .edge_deadline_ns = rp_loop_now_ns(c->env->loop) + EDGE_PATIENCE_NS,
			    .deadline_ns = rp_loop_now_ns(c->env->loop) + patience_ns,
			    .done = done,
			    .ctx = ctx});
}

void control_catalog_ping(
	struct control_catalog *c, void (*done)(void *ctx, uint64_t node), void *ctx)
{
	/* A silent peer is disconnected after links.dead_after_ms. */
	wait_add(c, (struct wait){.serial = ++c->write_serial,
			    .deadline_ns = rp_loop_now_ns(c->env->loop) + 2 * PEER_CALL_NS +
					   2 * RP_NS_PER_MS * c->env->conf->links.dead_after_ms,
			    .done = done,
			    .ctx = ctx});
}

void control_catalog_delay_peers(struct control_catalog *c, bool delays)
{
	if (c->delays_peers && !delays)
		review_soon(c);
	c->delays_peers = delays;
}

void control_catalog_await(
	struct control_catalog *c, void (*done)(void *ctx, uint64_t node), void *ctx)
{
	wait_add(c, (struct wait){.done = done, .ctx = ctx});
}

void control_catalog_on_peer_request(struct control_catalog *c, uint64_t token, int64_t revision)
{
	/* A member that is still starting catches up before it serves anybody. */
	wait_add(c, (struct wait){.revision = c->env->raft->serving ? RP_MAX(revision, 0) : 0,
			    .deadline_ns = rp_loop_now_ns(c->env->loop) + PEER_RESPONSE_NS,
			    .token = token});
}

/* ---- The component ---- */

void control_catalog_set_rules(struct control_catalog *c, const struct control_catalog_rules *rules)
{
	RP_ASSERT(c->rules == NULL);
	c->rules = rules;
}

const struct control_catalog_rules *control_catalog_rules(const struct control_catalog *c)
{
	return c->rules;
}

static int catalog_init(void *ctx, struct control_error *error)
{
	struct control_catalog *c = ctx;
	const struct rp_catalog_feed_config feed = {
		.queue_proxy = control_queue_proxy(c->env->host),
		.catalog = &c->current,
		.shard_count = c->env->config.shards ? c->env->config.self.shards : 0,
		.find_ignored = c->rules ? c->rules->find_ignored : NULL,
		.on_applied = on_applied,
		.ctx = c};

	c->current.hash_key = rp_hash_key_random();
	rp_catalog_feed_init(&c->feed, &feed);
	rp_list_init(&c->waits);
	rp_loop_task_setup(&c->task, review, c);
	rp_loop_timer_setup(&c->timer, review, c);
	rp_loop_timer_setup(&c->version_timer, poll_version, c);
	c->hook = (struct rp_kv_hook){.on_commit = on_commit, .on_load = on_load, .ctx = c};
	rp_kv_hook_add(control_keys(c->env->stores), &c->hook);
	/* The policies precede any message of a peer. The definitions follow in the event loop. */
	poll_version(c);
	control_catalog_publish(c);
	on_load(c);
	return 0;
}

static void catalog_reload(void *ctx, const struct rp_conf *next)
{
	struct control_catalog *c = ctx;

	rp_conf_set_policies(next, &c->current);
	control_catalog_publish(c);
}

static void catalog_fini(void *ctx)
{
	struct control_catalog *c = ctx;
	static const struct rp_catalog empty;
	struct rp_list *n;

	if (!c->hook.on_commit)
		return;
	rp_kv_hook_remove(control_keys(c->env->stores), &c->hook);
	rp_loop_task_cancel(&c->task);
	rp_loop_timer_cancel(&c->timer);
	rp_loop_timer_cancel(&c->version_timer);
	for (uint32_t i = 0; c->env->config.shards && i < c->env->config.self.shards; i++)
		rp_datapath_set_catalog(rp_shard_datapath(c->env->config.shards[i]), &empty);
	while ((n = rp_list_pop_front(&c->waits)))
		free(rp_list_entry(n, struct wait, link));
	rp_catalog_feed_fini(&c->feed);
	rp_catalog_fini(&c->current);
}

struct control_catalog *control_catalog_create(struct control_env *env)
{
	return CONTROL_NEW(struct control_catalog, env);
}

const struct control_component control_catalog_component = {
	.name = "catalog",
	.init = catalog_init,
	.reload = catalog_reload,
	.fini = catalog_fini,
};
