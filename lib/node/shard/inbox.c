/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Handles the messages that a shard receives from the control thread and from other shards.
 *
 * rp_engine_on_message() dispatches on the message type. Most handlers unpack the message and call
 * one function of the queues, streams or links. Each handler either passes the message's data on or
 * frees the data. node/ring/message.h describes the messages.
 */

#include <errno.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/mbuf.h>
#include <node/shard/engine_priv.h>

static void on_set_consumer(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_consumer_record record = {
		.node = m->set_consumer.node, .settings = rp_ring_msg_settings(m)};

	rp_queue_set_consumer(e->queues, rp_ring_msg_name(m), m->set_consumer.consumer_uuid,
		m->set_consumer.deleted ? NULL : &record, now_ns);
}

/* Handles a SET_DISPATCHER or SET_CONSUMER. */
static void on_record(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (m->type == RP_RING_MSG_SET_DISPATCHER)
		rp_queue_set_record(e->queues, rp_ring_msg_name(m), rp_ring_msg_body(m), now_ns);
	else
		on_set_consumer(e, m, now_ns);
	rp_ring_msg_free(m);
}

static void update_mode(struct rp_engine *e, uint64_t now_ns)
{
	enum rp_queues_mode mode = e->draining ? RP_QUEUES_DRAINING : RP_QUEUES_SERVING;

	rp_queues_set_mode(e->queues, e->stopping ? RP_QUEUES_STOPPING : mode, now_ns);
}

static void on_set_node(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_queues_set_node(e->queues, m->set_node.node, m->set_node.state, now_ns);
	if (m->set_node.state != RP_NODE_GONE || m->set_node.node == 0)
		return;
	if (e->links)
		rp_links_remove_peer(e->links, m->set_node.node, now_ns);
}

static void on_set_limits(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_set_limits *limits = &m->set_limits;

	rp_queues_set_limits(e->queues, &limits->queue);
	engine_streams_set_limits(
		e, limits->fallback_enabled, limits->queue.value_bytes_max, now_ns);
	e->draining = limits->draining;
	update_mode(e, now_ns);
}

static void on_set_secrets(struct rp_engine *e, const struct rp_ring_msg *m)
{
	struct rp_ring_secrets *s = rte_pktmbuf_mtod(m->mbuf, struct rp_ring_secrets *);

	RP_ASSERT(rte_pktmbuf_data_len(m->mbuf) == sizeof(*s));
	if (e->links)
		rp_links_set_secrets(
			e->links, s->secret, s->length, s->previous, s->previous_length);
	explicit_bzero(s, sizeof(*s));
	rte_pktmbuf_free(m->mbuf);
}

static void on_set_zone_rules(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct engine_rules *rules = m->zone_rules;
	struct rp_ring_msg applied = {.type = RP_RING_MSG_ZONE_RULES_APPLIED, .zone_rules = rules};

	e->rules = rules->policy ? rules : NULL;
	rp_queues_set_zones(e->queues, rules->count > 0, now_ns);
	engine_send(e, ENGINE_THREAD_CONTROL, &applied);
}

static void on_set_tls(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (e->links) {
		rp_links_set_tls(e->links, m->set_tls.client, m->set_tls.server, now_ns);
		return;
	}
	rp_tls_config_unref(m->set_tls.client);
	rp_tls_config_unref(m->set_tls.server);
}

static void on_snapshot(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_ring_msg done = {
		.type = RP_RING_MSG_COMMAND_DONE, .command_done.token = m->snapshot.token};

	rp_engine_snapshot(e, m->snapshot.out, now_ns);
	engine_send(e, ENGINE_THREAD_CONTROL, &done);
}

/*
 * Begins a stop phase. A previous phase that is still running gets its response first, because the
 * ring requires one response for every request.
 */
static void on_stop(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (e->stop_phase != RP_RING_STOP_NONE)
		engine_send(e, ENGINE_THREAD_CONTROL,
			&(struct rp_ring_msg){
				.type = RP_RING_MSG_STOPPED, .stopped.phase = e->stop_phase});
	e->stop_phase = m->stop.phase;
	e->stopping = true;
	update_mode(e, now_ns);
	if (m->stop.phase == RP_RING_STOP_LINKS && e->links)
		rp_links_stop(e->links, now_ns);
}

void engine_on_set_catalog(
	void *engine, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_msg applied = {
		.type = RP_RING_MSG_CATALOG_APPLIED, .catalog = m->catalog};

	rp_engine_set_catalog(engine, m->catalog.snapshot);
	engine_send(engine, ENGINE_THREAD_CONTROL, &applied);
}

void rp_engine_set_handler(
	struct rp_engine *e, enum rp_ring_msg_type type, rp_ring_handler_fn fn, void *ctx)
{
	rp_ring_handlers_set(&e->handlers, type, fn, ctx);
}

void rp_engine_on_message(
	struct rp_engine *e, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	e->now_ns = now_ns;
	switch ((enum rp_ring_msg_type)m->type) {
	case RP_RING_MSG_PUBLISH:
	case RP_RING_MSG_COMMAND:
	case RP_RING_MSG_CLEAR:
	case RP_RING_MSG_SUBSCRIBE:
	case RP_RING_MSG_UNSUBSCRIBE:
	case RP_RING_MSG_WRITTEN:
	case RP_RING_MSG_RECALLED:
	case RP_RING_MSG_RESULT:
	case RP_RING_MSG_DELIVERY:
	case RP_RING_MSG_REVOKE:
	case RP_RING_MSG_RECALL:
	case RP_RING_MSG_ENDED:
		engine_on_client_message(
			e, from == RP_ENGINE_CONTROL ? ENGINE_THREAD_CONTROL : from, m);
		return;
	case RP_RING_MSG_DEAD_LETTER_DONE:
		rp_queues_call_done(
			e->queues, m->dead_letter_done.token, m->dead_letter_done.status, now_ns);
		return;
	case RP_RING_MSG_SET_ZONE_RULES:
		on_set_zone_rules(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_DISPATCHER:
	case RP_RING_MSG_SET_CONSUMER:
		on_record(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_NODE:
		on_set_node(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_PEER:
		engine_on_set_peer(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_FALLBACK:
		engine_on_set_fallback(e, m, now_ns);
		return;
	case RP_RING_MSG_FALLBACK_IN:
		engine_on_fallback_in(e, m, now_ns);
		return;
	case RP_RING_MSG_FALLBACK_OUT_DONE:
		engine_on_fallback_out_done(e, m, now_ns);
		return;
	case RP_RING_MSG_SNAPSHOT:
		on_snapshot(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_LIMITS:
		on_set_limits(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_SECRETS:
		on_set_secrets(e, m);
		return;
	case RP_RING_MSG_SET_TLS:
		on_set_tls(e, m, now_ns);
		return;
	case RP_RING_MSG_STOP:
		on_stop(e, m, now_ns);
		return;
	case RP_RING_MSG_FRAME_OUT:
		engine_on_frame_out(e, m, now_ns);
		return;
	case RP_RING_MSG_FRAME_IN:
		engine_on_frame_in(e, m, now_ns);
		return;
	case RP_RING_MSG_NEIGH:
	case RP_RING_MSG_PACKETS_IN:
	case RP_RING_MSG_PACKETS_OUT:
	case RP_RING_MSG_ICMP_IN:
		engine_ports_message(e, m, now_ns);
		return;
	case RP_RING_MSG_NATS:
		engine_nats_block(e, m);
		return;
	case RP_RING_MSG_LINK:
		engine_on_link(e, from, m, now_ns);
		return;
		/* clang-format off */
	RP_RING_COMPONENT_CASES
		rp_ring_handlers_call(&e->handlers, from, m, now_ns);
		return;
	/* clang-format on */
	case RP_RING_MSG_IMPAIR: /* The loop in shard.c handles IMPAIR and TAP. */
	case RP_RING_MSG_TAP:
	case RP_RING_MSG_CAPTURE:
	case RP_RING_MSG_DEAD_LETTER:
	case RP_RING_MSG_ZONE_RULES_APPLIED:
	case RP_RING_MSG_CLAIMED:
	case RP_RING_MSG_RELEASED:
	case RP_RING_MSG_CONSUMER_PRESENCE:
	case RP_RING_MSG_FALLBACK_OUT:
	case RP_RING_MSG_FALLBACK_IN_DONE:
	case RP_RING_MSG_COMMAND_DONE:
	case RP_RING_MSG_STOPPED:
	case RP_RING_MSG_TYPE_COUNT:
		break;
	}
	RP_ASSERT(!"unexpected message type for a shard");
}
