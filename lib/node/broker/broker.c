/* SPDX-License-Identifier: Apache-2.0 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include <base/util/log.h>
#include <base/util/mbuf.h>
#include <node/broker/job_priv.h>

#define STEP_BUDGET 256

void *broker_alloc(size_t size)
{
	void *p = calloc(1, size);

	RP_ASSERT(p != NULL);
	return p;
}

/* ---- rings ---- */

void broker_send(struct rp_broker *c, unsigned shard, const struct rp_ring_msg *m)
{
	struct broker_post *p;

	broker_accepted_send(c);
	if (rp_list_empty(&c->posts[shard]) && c->ops->post(c->ctx, shard, m) == 0)
		return;
	p = broker_alloc(sizeof(*p));
	p->m = *m;
	rp_list_push_back(&c->posts[shard], &p->node);
}

void broker_accepted_send(struct rp_broker *c)
{
	struct rp_ring_msg m;

	if (!c->accepted.written.consumer)
		return;
	m = c->accepted;
	c->accepted.written.consumer = 0;
	broker_send(c, c->accepted_shard, &m);
}

void rp_broker_burst(struct rp_broker *c, bool begins)
{
	c->in_burst = begins;
	broker_accepted_send(c);
}

static bool posts_run(struct rp_broker *c)
{
	bool left = false;

	for (uint32_t s = 0; s < c->shards; s++) {
		while (!rp_list_empty(&c->posts[s])) {
			struct broker_post *p =
				rp_list_entry(c->posts[s].next, struct broker_post, node);

			if (c->ops->post(c->ctx, s, &p->m) != 0) {
				left = true;
				break;
			}
			rp_list_unlink(&p->node);
			free(p);
		}
	}
	return left;
}

static void posts_free(struct rp_broker *c)
{
	struct rp_list *n;

	for (uint32_t s = 0; s < RP_SHARDS_MAX; s++)
		while ((n = rp_list_pop_front(&c->posts[s]))) {
			struct broker_post *p = rp_list_entry(n, struct broker_post, node);

			rte_pktmbuf_free(p->m.mbuf);
			free(p);
		}
}

struct rte_mbuf *broker_chain(struct rp_broker *c, const struct rp_span *parts, unsigned count)
{
	struct rte_mbuf *first = rte_pktmbuf_alloc(c->pool), *last = first;

	for (unsigned i = 0; first && i < count; i++) {
		const uint8_t *p = parts[i].data;
		size_t left = parts[i].length;

		while (left > 0) {
			size_t n = RP_MIN(left, (size_t)rte_pktmbuf_tailroom(last));

			if (n == 0) {
				last->next = rte_pktmbuf_alloc(c->pool);
				if (!last->next) {
					rte_pktmbuf_free(first);
					first = NULL;
					break;
				}
				last = last->next;
				first->nb_segs++;
				continue;
			}
			memcpy(rte_pktmbuf_mtod_offset(last, uint8_t *, last->data_len), p, n);
			last->data_len = (uint16_t)(last->data_len + n);
			first->pkt_len += (uint32_t)n;
			p += n;
			left -= n;
		}
	}
	if (!first)
		c->counters.no_buffers++;
	return first;
}

/* ---- replication's callbacks: record now, act in rp_broker_run() ---- */

static int repl_send(void *ctx, rp_repl_peer_id peer, enum rp_repl_kind kind, struct rp_span bytes,
	uint64_t token)
{
	struct rp_broker *c = ctx;

	return c->ops->peer_call(c->ctx, peer, kind, bytes, token);
}

static void repl_dial(void *ctx, rp_repl_peer_id peer, const char *address)
{
	struct rp_broker *c = ctx;

	c->ops->dial(c->ctx, peer, address);
}

static void repl_hangup(void *ctx, rp_repl_peer_id peer)
{
	struct rp_broker *c = ctx;

	c->ops->hangup(c->ctx, peer);
}

static void repl_node_state(void *ctx, uint64_t node, enum rp_repl_state state)
{
	static const enum rp_node_state states[] = {
		[RP_REPL_GONE] = RP_NODE_GONE,
		[RP_REPL_SPARE] = RP_NODE_SPARE,
		[RP_REPL_IN_PROGRESS] = RP_NODE_IN_PROGRESS,
		[RP_REPL_ONLINE] = RP_NODE_ONLINE,
	};
	struct rp_broker *c = ctx;
	struct broker_state *s = broker_alloc(sizeof(*s));

	s->id = node;
	s->state = states[state];
	rp_list_push_back(&c->states, &s->node);
}

static void repl_write_done(void *ctx, uint64_t token, bool confirmed)
{
	struct rp_broker *c = ctx;
	struct rp_hmap_node *n = rp_hmap_find(&c->writes, token);
	struct broker_write *w;

	if (!n)
		return;
	w = RP_CONTAINER_OF(n, struct broker_write, by_id);
	rp_list_unlink(&w->node);
	rp_list_push_back(&c->writes_done, &w->node);
}

static void repl_ready(void *ctx, bool alone)
{
	struct rp_broker *c = ctx;

	c->ready_pending = true;
	c->ready_alone = alone;
}

static bool repl_eligible(void *ctx, uint64_t node, struct rp_span key)
{
	struct rp_broker *c = ctx;

	return !c->ops->eligible || c->ops->eligible(c->ctx, node, key);
}

static const struct rp_repl_ops broker_repl_ops = {
	.send = repl_send,
	.dial = repl_dial,
	.hangup = repl_hangup,
	.node_state = repl_node_state,
	.write_done = repl_write_done,
	.ready = repl_ready,
	.eligible = repl_eligible,
};

/* ---- creation ---- */

static struct rp_hmap map_of(unsigned bits)
{
	return (struct rp_hmap){
		.chains = broker_alloc(sizeof(struct rp_hmap_node *) << bits), .bits = bits};
}

static int create_cores(struct rp_broker *c, const struct rp_broker_config *config)
{
	struct rp_kv_config kv = config->kv;
	struct rp_repl_config repl = config->repl;
	struct rp_reader uuid = rp_reader_of(config->cluster_uuid, RP_UUID_BYTES);

	kv.node = c->self.node;
	kv.keep_tombstones = true;
	kv.brief_key = (struct rp_span){(const uint8_t *)"/q/", 3};
	kv.brief_end = (struct rp_span){(const uint8_t *)"/q0", 3};
	c->kv = rp_kv_create(&kv);
	if (!c->kv)
		return -errno;
	c->dead_after_ns = (repl.timeout_ms ? repl.timeout_ms : 3000) * RP_NS_PER_MS;
	repl.node = c->self.node;
	repl.cluster_high = rp_read_be64(&uuid);
	repl.cluster_low = rp_read_be64(&uuid);
	repl.ops = &broker_repl_ops;
	repl.ctx = c;
	c->repl = rp_repl_create(c->kv, &repl);
	if (!c->repl)
		return -errno;
	c->hook = (struct rp_kv_hook){.on_commit = broker_on_commit, .ctx = c};
	rp_kv_hook_add(c->kv, &c->hook);
	return 0;
}

struct rp_broker *rp_broker_create(
	const struct rp_broker_config *config, const struct rp_broker_ops *ops, void *ctx)
{
	struct rp_broker *c;
	int rc;

	if (config->shards == 0 || config->shards > RP_SHARDS_MAX || config->self.node == 0) {
		errno = EINVAL;
		return NULL;
	}
	c = broker_alloc(sizeof(*c));
	c->ops = ops;
	c->ctx = ctx;
	c->self = config->self;
	memcpy(c->cluster_uuid, config->cluster_uuid, sizeof(c->cluster_uuid));
	c->transport_tcp = config->transport_tcp;
	c->transport_ktcp = config->transport_ktcp;
	c->shards = config->shards;
	c->pool = config->pool;
	c->consumers_max = config->consumers_max ? config->consumers_max : 65536;
	c->auto_compaction_ns = config->auto_compaction_ns;
	c->consumers = map_of(BROKER_CONSUMER_BITS);
	c->writes = map_of(BROKER_WRITE_BITS);
	c->unaries = map_of(BROKER_UNARY_BITS);
	c->letters = map_of(BROKER_LETTER_BITS);
	c->requests = map_of(BROKER_REQUEST_BITS);
	c->jobs = map_of(BROKER_JOB_BITS);
	c->job_replies = map_of(BROKER_JOB_BITS);
	c->outputs = map_of(BROKER_OUTPUT_BITS);
	c->readers = map_of(BROKER_CONSUMER_BITS);
	rp_list_init(&c->copies);
	c->replay_bytes_max = config->replay_bytes ? config->replay_bytes : 32u << 20;
	c->users = map_of(BROKER_USER_BITS);
	/* Requests and streams of outputs of an earlier life are others: nodes remember them. */
	c->stream_last = (uint32_t)(config->self.boot * 0x9e3779b97f4a7c15ull >> 32);
	c->process_last = c->stream_last;
	c->runs = map_of(BROKER_REQUEST_BITS);
	c->run_requests = map_of(BROKER_REQUEST_BITS);
	rp_list_init(&c->jobs_waiting);
	rp_list_init(&c->requests_closing);
	c->message_bytes = config->message_bytes ? config->message_bytes : 1572864;
	rp_list_init(&c->policies);
	rp_list_init(&c->writes_done);
	rp_list_init(&c->publish);
	rp_list_init(&c->settings);
	c->settings_by_key = map_of(BROKER_CONSUMER_BITS);
	rp_list_init(&c->states);
	for (unsigned s = 0; s < RP_SHARDS_MAX; s++)
		rp_list_init(&c->posts[s]);
	rc = create_cores(c, config);
	if (rc == 0)
		return c;
	rp_broker_destroy(c);
	errno = -rc;
	return NULL;
}

static void writes_free(struct rp_broker *c)
{
	for (size_t i = 0; i < 1u << BROKER_WRITE_BITS; i++)
		while (c->writes.chains[i]) {
			struct broker_write *w =
				RP_CONTAINER_OF(c->writes.chains[i], struct broker_write, by_id);

			rp_hmap_remove(&c->writes, &w->by_id);
			rp_kv_result_clear(&w->result);
			free(w);
		}
}

void rp_broker_destroy(struct rp_broker *c)
{
	struct rp_list *n;

	if (!c)
		return;
	writes_free(c);
	broker_queue_free(c);
	broker_publish_free(c);
	posts_free(c);
	while ((n = rp_list_pop_front(&c->states)))
		free(rp_list_entry(n, struct broker_state, node));
	rp_policy_destroy(c->policy);
	rp_repl_destroy(c->repl);
	if (c->kv && c->hook.on_commit)
		rp_kv_hook_remove(c->kv, &c->hook);
	rp_kv_destroy(c->kv);
	free(c->consumers.chains);
	free(c->settings_by_key.chains);
	free(c->writes.chains);
	free(c->unaries.chains);
	free(c->letters.chains);
	free(c->requests.chains);
	free(c->jobs.chains);
	free(c->job_replies.chains);
	free(c->outputs.chains);
	free(c->users.chains);
	free(c->readers.chains);
	free(c->runs.chains);
	free(c->run_requests.chains);
	free(c);
}

struct rp_kv *rp_broker_kv(struct rp_broker *c)
{
	return c->kv;
}

struct rp_repl *rp_broker_repl(struct rp_broker *c)
{
	return c->repl;
}

const struct rp_broker_counters *rp_broker_counters(const struct rp_broker *c)
{
	return &c->counters;
}

/* ---- peers ---- */

void rp_broker_peer_remove(struct rp_broker *c, rp_repl_peer_id peer, struct rp_repl_now now)
{
	c->now = now;
	rp_repl_peer_remove(c->repl, peer, now);
}

rp_repl_peer_id rp_broker_peer_add(struct rp_broker *c, const char *address, struct rp_repl_now now)
{
	c->now = now;
	return rp_repl_peer_add(c->repl, address, now);
}

void rp_broker_start(struct rp_broker *c, struct rp_repl_now now)
{
	c->now = now;
	broker_write_self(c);
	rp_repl_start(c->repl, now);
}

static void set_unary(struct rp_broker *c, uint64_t node, bool up)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_FALLBACK,
		.set_fallback = {.node = node, .up = up, .last_contact_ns = c->now.ns},
	};

	for (uint32_t s = 0; s < c->shards; s++)
		broker_send(c, s, &m);
}

int rp_broker_peer_connected(struct rp_broker *c, rp_repl_peer_id peer, uint64_t node,
	const uint8_t cluster_uuid[RP_UUID_BYTES], struct rp_repl_now now)
{
	struct rp_reader r = rp_reader_of(cluster_uuid, RP_UUID_BYTES);
	uint64_t high = rp_read_be64(&r), low = rp_read_be64(&r);
	int rc;

	c->now = now;
	rc = rp_repl_peer_connected(c->repl, peer, node, high, low, now);
	if (rc == 0)
		set_unary(c, node, true);
	return rc;
}

void rp_broker_peer_failed(
	struct rp_broker *c, rp_repl_peer_id peer, bool absent, struct rp_repl_now now)
{
	struct rp_repl_peer_info info;

	c->now = now;
	if (rp_repl_peer_get(c->repl, peer, &info) && info.connected && info.node != 0)
		set_unary(c, info.node, false);
	rp_repl_peer_failed(c->repl, peer, absent, now);
}

void rp_broker_peer_result(struct rp_broker *c, uint64_t token, bool failed, struct rp_span answer,
	struct rp_repl_now now)
{
	c->now = now;
	rp_kv_set_now(c->kv, now.ns);
	rp_repl_result(c->repl, token, failed, answer, now);
}

int rp_broker_on_request(struct rp_broker *c, uint64_t from, enum rp_repl_kind kind,
	struct rp_span bytes, struct rp_span *answer, struct rp_repl_now now)
{
	c->now = now;
	rp_kv_set_now(c->kv, now.ns);
	return rp_repl_on_request(c->repl, from, kind, bytes, answer, now);
}

/* ---- writes ---- */

int rp_broker_propose(
	struct rp_broker *c, const struct rp_kv_txn *txn, uint64_t token, struct rp_repl_now now)
{
	struct broker_write *w = broker_alloc(sizeof(*w));

	c->now = now;
	w->token = token;
	rp_list_init(&w->node);
	rp_hmap_insert(&c->writes, &w->by_id, ++c->write_id_last);
	switch (rp_repl_propose(c->repl, txn, w->by_id.key, &w->result, now)) {
	case RP_REPL_REFUSED:
		rp_hmap_remove(&c->writes, &w->by_id);
		free(w);
		return -EAGAIN;
	case RP_REPL_DONE:
		rp_list_push_back(&c->writes_done, &w->node);
		return 0;
	case RP_REPL_WAITING:
		return 0;
	}
	RP_ASSERT(!"an outcome that does not exist");
	return -EINVAL;
}

static void writes_run(struct rp_broker *c)
{
	struct rp_list batch, *n;

	rp_list_init(&batch);
	rp_list_splice_back(&batch, &c->writes_done);
	while ((n = rp_list_pop_front(&batch))) {
		struct broker_write *w = rp_list_entry(n, struct broker_write, node);

		rp_hmap_remove(&c->writes, &w->by_id);
		c->ops->write_done(c->ctx, w->token, &w->result);
		rp_kv_result_clear(&w->result);
		free(w);
	}
}

/* ---- a turn ---- */

static void states_run(struct rp_broker *c)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&c->states))) {
		struct broker_state *s = rp_list_entry(n, struct broker_state, node);
		struct rp_ring_msg m = {
			.type = RP_RING_MSG_SET_NODE,
			.set_node = {.node = s->id, .state = s->state},
		};

		for (uint32_t i = 0; i < c->shards; i++)
			broker_send(c, i, &m);
		/* One that was gone is known to no shard: where its links listen is told anew. */
		if (s->id != c->self.node && s->state == RP_NODE_IN_PROGRESS)
			broker_publish_node(c, s->id);
		/* Whether it is of this node's zone is known since it was dialled. */
		if (c->policy && s->state == RP_NODE_IN_PROGRESS) {
			broker_rules_changed(c);
			broker_publish_registry(c);
		}
		/* A peer that fell away was hung up on, whoever began it. */
		if (s->id != c->self.node && s->state < RP_NODE_IN_PROGRESS)
			set_unary(c, s->id, false);
		if (c->ops->node_state)
			c->ops->node_state(c->ctx, s->id, s->state);
		free(s);
	}
}

/* History older than the interval goes: the revision of the oldest sample, an eighth at a time. */
static uint64_t compaction_run(struct rp_broker *c)
{
	uint64_t period_ns = c->auto_compaction_ns / BROKER_COMPACT_SAMPLES;

	if (c->auto_compaction_ns == 0)
		return RP_NEVER;
	if (c->sample_at_ns == 0)
		c->sample_at_ns = c->now.ns + period_ns;
	if (c->now.ns < c->sample_at_ns)
		return c->sample_at_ns;
	c->sample_at_ns = c->now.ns + period_ns;
	if (c->samples[BROKER_COMPACT_SAMPLES - 1] > rp_kv_compacted_revision(c->kv))
		rp_kv_compact(c->kv, c->samples[BROKER_COMPACT_SAMPLES - 1]);
	memmove(&c->samples[1], &c->samples[0], sizeof(c->samples) - sizeof(c->samples[0]));
	c->samples[0] = rp_kv_revision(c->kv);
	return c->sample_at_ns;
}

/* Records of queues keep their history for as long as it takes to list them and then watch. */
static uint64_t registry_compaction_run(struct rp_broker *c)
{
	if (c->now.ns >= c->registry_sample_at_ns) {
		rp_kv_compact_brief(c->kv, c->registry_sample);
		c->registry_sample = rp_kv_revision(c->kv);
		c->registry_sample_at_ns = c->now.ns + BROKER_REGISTRY_HISTORY_NS;
	}
	return c->registry_sample_at_ns;
}

uint64_t rp_broker_run(struct rp_broker *c, struct rp_repl_now now)
{
	uint64_t next_ns;
	bool more;

	c->now = now;
	if (rp_repl_next_ns(c->repl) <= now.ns)
		rp_repl_tick(c->repl, now);
	next_ns = RP_MIN(compaction_run(c), broker_settings_run(c));
	next_ns = RP_MIN(next_ns, registry_compaction_run(c));
	next_ns = RP_MIN(next_ns, broker_leases_run(c));
	next_ns = RP_MIN(next_ns, broker_jobs_run(c));
	next_ns = RP_MIN(next_ns, broker_requests_run(c));
	next_ns = RP_MIN(next_ns, broker_replay_run(c));
	more = rp_kv_step(c->kv, STEP_BUDGET);
	states_run(c);
	if (c->ready_pending) {
		c->ready_pending = false;
		c->ops->ready(c->ctx, c->ready_alone);
	}
	writes_run(c);
	if (posts_run(c) || broker_publish_run(c))
		next_ns = RP_MIN(next_ns, now.ns + RP_NS_PER_MS);
	if (more || !rp_list_empty(&c->writes_done) || !rp_list_empty(&c->states))
		next_ns = now.ns;
	return RP_MIN(next_ns, rp_repl_next_ns(c->repl));
}

int rp_broker_set_secrets(struct rp_broker *c, const struct rp_ring_secrets *secrets)
{
	struct rp_span part = {(const uint8_t *)secrets, sizeof(*secrets)};
	struct rp_ring_msg m[RP_SHARDS_MAX];

	for (uint32_t s = 0; s < c->shards; s++) {
		m[s] = (struct rp_ring_msg){
			.type = RP_RING_MSG_SET_SECRETS, .mbuf = broker_chain(c, &part, 1)};
		if (m[s].mbuf)
			continue;
		while (s-- > 0)
			rp_ring_msg_free(&m[s]);
		return -ENOBUFS;
	}
	for (uint32_t s = 0; s < c->shards; s++)
		broker_send(c, s, &m[s]);
	return 0;
}

void rp_broker_set_link_tls(struct rp_broker *c, uint32_t shard, struct rp_tls_config *client,
	struct rp_tls_config *server)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_TLS, .set_tls = {.client = client, .server = server}};

	broker_send(c, shard, &m);
}

void rp_broker_set_limits(struct rp_broker *c, const struct rp_broker_limits *limits)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SET_LIMITS,
		.set_limits = {.queue = {.message_bytes_max = limits->message_bytes,
				       .queue_depth_max = limits->queue_depth,
				       .queue_bytes_max = limits->queue_bytes,
				       .resume_ns = limits->resume_ns,
				       .idle_ns = limits->idle_ns},
			.idle_spin_ns = limits->spin_ns,
			.fallback_enabled = limits->unary_fallback,
			.draining = limits->draining},
	};

	for (uint32_t s = 0; s < c->shards; s++)
		broker_send(c, s, &m);
	c->message_bytes = limits->message_bytes;
	if (limits->auto_compaction_ns == c->auto_compaction_ns)
		return;
	/* Samples taken at another pace say nothing of how old a revision is. */
	c->auto_compaction_ns = limits->auto_compaction_ns;
	c->sample_at_ns = 0;
	memset(c->samples, 0, sizeof(c->samples));
}

void rp_broker_policy_changed(struct rp_broker *c, struct rp_policy *policy)
{
	bool news = policy || c->policy;

	rp_policy_destroy(c->policy);
	c->policy = policy;
	if (!news)
		return;
	/* Behind the rules, so that each queue is looked at with them. */
	broker_rules_changed(c);
	broker_publish_registry(c);
	/* Zones that are joined have a dispatcher each until they hear of the other's. */
	rp_repl_sync_now(c->repl);
}

void rp_broker_set_names(
	struct rp_broker *c, const char *name, const char *zone, struct rp_repl_now now)
{
	c->now = now;
	snprintf(c->self.name, sizeof(c->self.name), "%s", name);
	snprintf(c->self.zone, sizeof(c->self.zone), "%s", zone);
	broker_write_self(c);
}

void rp_broker_set_draining(struct rp_broker *c, bool draining, struct rp_repl_now now)
{
	c->now = now;
	c->self.draining = draining;
	broker_write_self(c);
}

void rp_broker_stop(struct rp_broker *c, uint32_t phase)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_STOP, .stop.phase = phase};

	for (uint32_t s = 0; s < c->shards; s++)
		broker_send(c, s, &m);
}

int rp_broker_snapshot(struct rp_broker *c, unsigned shard, void *buffer, uint64_t token)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_SNAPSHOT, .snapshot = {.token = token, .buffer = buffer}};

	return c->ops->post(c->ctx, shard, &m);
}

void rp_broker_tap(struct rp_broker *c, unsigned shard, void *config, uint64_t token)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_TAP, .tap = {.token = token, .config = config}};

	broker_send(c, shard, &m);
}

int rp_broker_impair(struct rp_broker *c, unsigned shard, uint32_t port, void *spec, uint64_t token)
{
	struct rp_ring_msg m = {
		.type = RP_RING_MSG_IMPAIR, .impair = {.token = token, .port = port, .spec = spec}};

	return c->ops->post(c->ctx, shard, &m);
}
