/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Handles the messages that a shard receives from the control thread and from other shards.
 *
 * rp_datapath_on_message() dispatches on the message type. Most handlers unpack the message and
 * call one function of the queues, streams or links. Each handler either passes the message's data
 * on or frees the data. dataplane/ring/message.h describes the messages.
 */

#include <errno.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/mbuf.h>
#include <dataplane/shard/datapath_priv.h>

static void on_set_consumer(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_consumer_record record = {
		.node = m->set_consumer.node, .settings = rp_ring_msg_settings(m)};

	rp_queue_set_consumer(dp->queues, rp_ring_msg_name(m), m->set_consumer.consumer_uuid,
		m->set_consumer.deleted ? NULL : &record, now_ns);
}

/* Handles a SET_DISPATCHER or SET_CONSUMER. */
static void on_record(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (m->type == RP_RING_MSG_SET_DISPATCHER)
		rp_queue_set_record(dp->queues, rp_ring_msg_name(m), rp_ring_msg_body(m), now_ns);
	else
		on_set_consumer(dp, m, now_ns);
	rp_ring_msg_free(m);
}

static void update_mode(struct rp_datapath *dp, uint64_t now_ns)
{
	enum rp_queues_mode mode = dp->draining ? RP_QUEUES_DRAINING : RP_QUEUES_SERVING;

	datapath_send_reports(dp);
	rp_queues_set_mode(dp->queues, dp->stopping ? RP_QUEUES_STOPPING : mode, now_ns);
}

static void on_set_node(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (m->set_node.state >= RP_NODE_SYNCING) {
		rp_queues_set_edge(dp->queues, m->set_node.node, m->set_node.is_edge);
		if (dp->links)
			rp_links_set_edge(dp->links, m->set_node.node, m->set_node.is_edge);
	}
	rp_queues_set_node(dp->queues, m->set_node.node, m->set_node.state, now_ns);
	if (m->set_node.state != RP_NODE_GONE || m->set_node.node == 0)
		return;
	if (dp->links)
		rp_links_remove_peer(dp->links, m->set_node.node, now_ns);
}

static void on_set_limits(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_set_limits *limits = &m->set_limits;

	rp_queues_set_limits(dp->queues, &limits->queue);
	datapath_streams_set_limits(
		dp, limits->fallback_enabled, limits->queue.value_bytes_max, now_ns);
	dp->draining = limits->draining;
	update_mode(dp, now_ns);
}

static void on_set_secrets(struct rp_datapath *dp, const struct rp_ring_msg *m)
{
	struct rp_ring_secrets *s = rte_pktmbuf_mtod(m->mbuf, struct rp_ring_secrets *);

	RP_ASSERT(rte_pktmbuf_data_len(m->mbuf) == sizeof(*s));
	if (dp->links)
		rp_links_set_secrets(
			dp->links, s->secret, s->length, s->previous, s->previous_length);
	explicit_bzero(s, sizeof(*s));
	rte_pktmbuf_free(m->mbuf);
}

static void on_set_zone_rules(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_zone_rules *rules = m->zone_rules;
	struct rp_ring_msg applied = {.type = RP_RING_MSG_ZONE_RULES_APPLIED, .zone_rules = rules};

	dp->rules = rules->policy ? rules : NULL;
	rp_queues_set_zones(dp->queues, rules->count > 0, now_ns);
	datapath_send(dp, DATAPATH_THREAD_CONTROL, &applied);
}

static void on_set_tls(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (dp->links) {
		rp_links_set_tls(dp->links, m->set_tls.client, m->set_tls.server, now_ns);
		return;
	}
	rp_tls_config_unref(m->set_tls.client);
	rp_tls_config_unref(m->set_tls.server);
}

/*
 * Begins a stop phase. A previous phase that is still running gets its response first, because the
 * ring requires one response for every request.
 */
static void on_stop(struct rp_datapath *dp, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (dp->stop_phase != RP_RING_STOP_NONE)
		datapath_send(dp, DATAPATH_THREAD_CONTROL,
			&(struct rp_ring_msg){
				.type = RP_RING_MSG_STOPPED, .stopped.phase = dp->stop_phase});
	dp->stop_phase = m->stop.phase;
	dp->stopping = true;
	update_mode(dp, now_ns);
	if (m->stop.phase == RP_RING_STOP_LINKS && dp->links)
		rp_links_stop(dp->links, now_ns);
}

void datapath_on_set_catalog(
	void *datapath, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_msg applied = {
		.type = RP_RING_MSG_CATALOG_APPLIED, .catalog = m->catalog};

	rp_datapath_set_catalog(datapath, m->catalog.snapshot);
	datapath_send(datapath, DATAPATH_THREAD_CONTROL, &applied);
}

void rp_datapath_set_handler(
	struct rp_datapath *dp, enum rp_ring_msg_type type, rp_ring_handler_fn fn, void *ctx)
{
	rp_ring_handlers_set(&dp->handlers, type, fn, ctx);
}

void rp_datapath_on_message(
	struct rp_datapath *dp, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	dp->now_ns = now_ns;
	switch ((enum rp_ring_msg_type)m->type) {
	case RP_RING_MSG_PUBLISH:
	case RP_RING_MSG_COMMAND:
	case RP_RING_MSG_CLEAR:
	case RP_RING_MSG_SUBSCRIBE:
	case RP_RING_MSG_UNSUBSCRIBE:
	case RP_RING_MSG_REPORTS:
	case RP_RING_MSG_WRITTEN:
	case RP_RING_MSG_RECALLED:
	case RP_RING_MSG_RESULT:
	case RP_RING_MSG_DELIVERY:
	case RP_RING_MSG_NOTICE:
	case RP_RING_MSG_RECALL:
	case RP_RING_MSG_ENDED:
		datapath_on_client_message(
			dp, from == RP_DATAPATH_CONTROL ? DATAPATH_THREAD_CONTROL : from, m);
		return;
	case RP_RING_MSG_DEAD_LETTER_DONE:
		rp_queues_call_done(
			dp->queues, m->dead_letter_done.token, m->dead_letter_done.status, now_ns);
		return;
	case RP_RING_MSG_SET_ZONE_RULES:
		on_set_zone_rules(dp, m, now_ns);
		return;
	case RP_RING_MSG_SET_DISPATCHER:
	case RP_RING_MSG_SET_CONSUMER:
		on_record(dp, m, now_ns);
		return;
	case RP_RING_MSG_SET_NODE:
		on_set_node(dp, m, now_ns);
		return;
	case RP_RING_MSG_SET_PEER:
		datapath_on_set_peer(dp, m, now_ns);
		return;
	case RP_RING_MSG_FALLBACK_LOSS:
		datapath_on_fallback_loss(dp, m);
		return;
	case RP_RING_MSG_SET_FALLBACK:
		datapath_on_set_fallback(dp, m, now_ns);
		return;
	case RP_RING_MSG_SET_BROKEN_PATHS:
		rp_queues_set_broken_paths(dp->queues, rp_ring_msg_body(m), now_ns);
		rp_ring_msg_free(m);
		return;
	case RP_RING_MSG_SET_LOCATION:
		rp_queue_set_location(dp->queues, rp_ring_msg_name(m), m->set_location.node);
		rp_ring_msg_free(m);
		return;
	case RP_RING_MSG_FALLBACK_IN:
		datapath_on_fallback_in(dp, m, now_ns);
		return;
	case RP_RING_MSG_FALLBACK_OUT_DONE:
		datapath_on_fallback_out_done(dp, m, now_ns);
		return;
	case RP_RING_MSG_SNAPSHOT:
		datapath_listing_start(dp, &m->snapshot);
		return;
	case RP_RING_MSG_SET_LIMITS:
		on_set_limits(dp, m, now_ns);
		return;
	case RP_RING_MSG_SET_SECRETS:
		on_set_secrets(dp, m);
		return;
	case RP_RING_MSG_SET_TLS:
		on_set_tls(dp, m, now_ns);
		return;
	case RP_RING_MSG_STOP:
		on_stop(dp, m, now_ns);
		return;
	case RP_RING_MSG_FRAME_OUT:
		datapath_on_frame_out(dp, m, now_ns);
		return;
	case RP_RING_MSG_FRAME_IN:
		datapath_on_frame_in(dp, m, now_ns);
		return;
	case RP_RING_MSG_NEIGH:
	case RP_RING_MSG_PACKETS_IN:
	case RP_RING_MSG_PACKETS_OUT:
	case RP_RING_MSG_ICMP_IN:
		datapath_ports_message(dp, m, now_ns);
		return;
	case RP_RING_MSG_NATS:
		datapath_nats_block(dp, m);
		return;
	case RP_RING_MSG_LINK:
		datapath_on_link(dp, from, m, now_ns);
		return;
		/* clang-format off */
	RP_RING_COMPONENT_CASES
		rp_ring_handlers_call(&dp->handlers, from, m, now_ns);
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
