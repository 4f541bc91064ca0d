/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Handles the messages that a shard receives from the control thread and from other shards.
 *
 * rp_engine_on_message() dispatches on the message type. Most handlers unpack the message and call
 * one function of the queues, streams or links. Each handler either passes the message's mbuf on or
 * frees the mbuf. node/ring/message.h describes the messages.
 */

#include <errno.h>
#include <string.h>

#include <rte_mbuf.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/mbuf.h>
#include <node/shard/engine_priv.h>

/* Returns the queue name at the start of the mbuf. The span is valid until the mbuf is freed. */
static struct rp_span name_of(const struct rp_ring_msg *m)
{
	return (struct rp_span){rte_pktmbuf_mtod(m->mbuf, const uint8_t *), m->name_length};
}

/*
 * Removes the queue name from the mbuf and returns the name. rte_pktmbuf_adj() only advances the
 * data offset, so the name stays readable in the headroom.
 */
static struct rp_span cut_name(const struct rp_ring_msg *m)
{
	struct rp_span name = name_of(m);

	rte_pktmbuf_adj(m->mbuf, m->name_length);
	return name;
}

/*
 * Copies the record text that follows the name into `buffer`, because the text may span segments.
 */
static struct rp_span text_of(const struct rp_ring_msg *m, uint8_t buffer[RP_RECORD_BYTES_MAX])
{
	size_t length = m->mbuf->pkt_len - m->name_length;

	length = RP_MIN(length, (size_t)RP_RECORD_BYTES_MAX);
	rp_mbuf_copy_out(m->mbuf, m->name_length, buffer, length);
	return (struct rp_span){buffer, length};
}

static void put_job(
	struct rp_engine *e, const struct rp_ring_msg *m, struct rp_span name, uint64_t now_ns)
{
	/* Deduct the time that the job spent in the ring from its remaining time. */
	struct rp_qmsg_process p = m->put.job;

	p.left_us = rp_process_left_us(p.left_us, p.left_ns, now_ns);
	p.left_ns = now_ns;
	rp_queue_put_process(e->queues, m->put.token, name, m->put.key_length, &p, m->mbuf, now_ns);
}

/*
 * Handles an ACK or JOB_CANCEL. The queues receive the data after the name, or NULL if there is
 * none.
 */
static void on_ack_or_cancel(
	struct rp_engine *e, const struct rp_ring_msg *m, struct rp_span name, uint64_t now_ns)
{
	struct rte_mbuf *rest = m->mbuf;

	if (rest->pkt_len == m->name_length) {
		rte_pktmbuf_free(rest);
		rest = NULL;
	} else {
		cut_name(m);
	}
	if (m->type == RP_RING_MSG_JOB_CANCEL)
		rp_queue_cancel(
			e->queues, m->job_cancel.token, name, rest, m->job_cancel.job_id, now_ns);
	else
		rp_queue_ack(e->queues, m->ack.token, name, m->ack.message_id, m->ack.consumer_uuid,
			m->ack.flags, rest, now_ns);
}

static struct rp_span span_after_name(const struct rp_ring_msg *m)
{
	return (struct rp_span){rte_pktmbuf_mtod_offset(m->mbuf, const uint8_t *, m->name_length),
		(size_t)m->mbuf->data_len - m->name_length};
}

/*
 * The fast path for a plain PUT. The name needs no copy, because rp_queue_put() reads the name
 * before it can free the payload.
 */
static void on_put(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_queue_put(e->queues, m->put.token, cut_name(m), m->put.key_length, m->mbuf, now_ns);
}

/* The fast path for an ACK whose mbuf contains only the queue name. */
static void on_ack(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_queue_ack(e->queues, m->ack.token, name_of(m), m->ack.message_id, m->ack.consumer_uuid,
		m->ack.flags, NULL, now_ns);
	rp_mbuf_free(m->mbuf);
}

/* The general path for all operations on messages and jobs. */
static void on_operation(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	/* Copy the name, because the queues may free the mbuf while they still need the name. */
	uint8_t name_bytes[RP_NAME_BYTES_MAX];
	struct rp_span name = name_of(m);

	RP_ASSERT(m->name_length <= RP_NAME_BYTES_MAX);
	memcpy(name_bytes, name.data, name.length);
	name.data = name_bytes;
	if (m->type == RP_RING_MSG_PUT) {
		cut_name(m);
		if (m->put.job.kind != RP_PROCESS_PLAIN)
			put_job(e, m, name, now_ns);
		else
			rp_queue_put_letter(
				e->queues, m->put.token, name, m->put.key_length, m->mbuf, now_ns);
		return;
	}
	if (m->type == RP_RING_MSG_ACK || m->type == RP_RING_MSG_JOB_CANCEL) {
		on_ack_or_cancel(e, m, name, now_ns);
		return;
	}
	if (m->type == RP_RING_MSG_ACK_BATCH) {
		engine_on_ack_batch(e, m, name, now_ns);
		return;
	}
	if (m->type == RP_RING_MSG_JOB_FAIL)
		rp_queue_fail(e->queues, m->job_fail.token, name, m->job_fail.message_id,
			m->job_fail.consumer_uuid, now_ns);
	else if (m->type == RP_RING_MSG_JOB_BEGUN)
		rp_queue_job_begun(e->queues, name, m->job_begun.consumer_uuid,
			m->job_begun.message_id, now_ns);
	else if (m->type == RP_RING_MSG_REPLY_READ)
		rp_queue_run_read(e->queues, name, span_after_name(m), m->reply_read.bytes, now_ns);
	else if (m->type == RP_RING_MSG_GET)
		rp_queue_get(e->queues, m->get.token, name, m->get.message_id, m->get.consumer_uuid,
			m->get.flags, now_ns);
	else if (m->type == RP_RING_MSG_PURGE)
		rp_queue_clear(e->queues, m->purge.token, name, m->purge.action,
			m->purge.messages_max, now_ns);
	else
		rp_queue_reject(e->queues, m->reject.token, name, m->reject.message_id,
			m->reject.consumer_uuid, m->reject.flags, now_ns);
	rte_pktmbuf_free(m->mbuf);
}

static void on_consumer_open(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	uint8_t text[RP_RECORD_BYTES_MAX];
	struct rp_queue_consumer c = {
		.handle = m->consumer_open.consumer,
		.name = name_of(m),
		.start_revision = m->consumer_open.start_revision,
		.created_revision = m->consumer_open.created_revision,
		.fields = text_of(m, text),
	};

	memcpy(c.uuid, m->consumer_open.consumer_uuid, sizeof(c.uuid));
	rp_queue_consumer_open(e->queues, &c, now_ns);
	rte_pktmbuf_free(m->mbuf);
}

static void on_pin(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_queue_pin(e->queues, name_of(m), now_ns);
	rte_pktmbuf_free(m->mbuf);
}

/* Handles a SET_DISPATCHER or SET_CONSUMER. */
static void on_record(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	uint8_t text[RP_RECORD_BYTES_MAX];

	if (m->type == RP_RING_MSG_SET_DISPATCHER)
		rp_queue_set_record(e->queues, name_of(m), text_of(m, text), now_ns);
	else if (rp_queue_set_consumer(e->queues, name_of(m), m->set_consumer.consumer_uuid,
			 text_of(m, text), now_ns) != 0)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"shard %u: consumer table is full; ignored a consumer record, so that consumer may receive no messages",
			e->shard);
	rte_pktmbuf_free(m->mbuf);
}

/*
 * Chooses the TCP stack for reaching an address. A port on the same subnet takes precedence over a
 * port with a gateway. Returns NULL if no port has a route.
 */
static struct rp_transport *tcp_towards(struct rp_engine *e, const struct rp_endpoint *at)
{
	enum rp_net_reach best = RP_NET_UNREACHABLE;
	struct rp_transport *t = NULL;
	union rp_ip ip;

	if (rp_ip_from_endpoint(&ip, at))
		return NULL;
	for (uint32_t i = 0; i < e->port_count; i++) {
		enum rp_net_reach reach = rp_net_reach(rp_tcp_net(e->tcp[i]), &ip);

		if (reach <= best)
			continue;
		best = reach;
		t = rp_tcp_transport(e->tcp[i]);
	}
	return t;
}

/*
 * Rebuilds the peer's RSS table, so that the links can choose source ports that reach the right
 * shard of the peer.
 */
static void place_peer(struct rp_engine *e, uint64_t node, const struct rp_ring_set_peer *peer)
{
	struct engine_peer *p = engine_peer_get(e, node);
	struct rp_place *place = p && e->peer_places ? &e->peer_places[p - e->peer_slots] : NULL;

	if (!place || peer->table_size == 0 || peer->owners == 0 ||
		rp_place_init_spread(place, peer->rss_key, peer->table_size, peer->owners) != 0)
		place = NULL;
	rp_links_place_peer(e->links, node, place, peer->shards, peer->owners);
}

/* Registers a peer with the links. The userspace stack is preferred to kernel TCP. */
static void on_set_peer(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_set_peer *peer = &m->set_peer;
	struct rp_transport *t;
	struct rp_endpoint at;

	if (!e->links)
		return;
	if (!(e->link_shards >> e->shard & 1)) {
		rp_links_add_peer(e->links, peer->node, NULL, NULL, now_ns);
		return;
	}
	at = (struct rp_endpoint){.family = peer->tcp_family, .port = peer->tcp_port};
	memcpy(at.addr, peer->tcp_addr, sizeof(at.addr));
	t = tcp_towards(e, &at);
	if (!t && peer->ktcp_family != 0 && e->ktcp) {
		t = e->ktcp;
		at = (struct rp_endpoint){.family = peer->ktcp_family, .port = peer->ktcp_port};
		memcpy(at.addr, peer->ktcp_addr, sizeof(at.addr));
	}
	if (rp_links_add_peer(e->links, peer->node, t, t ? &at : NULL, now_ns) == -ENOSPC)
		RP_LOG(RP_LOG_LINK, RP_LOG_ERROR,
			"cannot add a link to a new peer: the node already has limits.peers peers; raise limits.peers");
	place_peer(e, peer->node, peer);
	if (!t && e->shard == e->link_shard)
		RP_LOG(RP_LOG_LINK, RP_LOG_WARNING,
			"no transport in common with node %s: messages will use the gRPC fallback; check links.transport and the link addresses of both nodes",
			RP_NODE_TEXT(peer->node));
}

static void on_set_node(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	rp_queue_set_node(e->queues, m->set_node.node, m->set_node.state, now_ns);
	if (m->set_node.state != RP_NODE_GONE)
		return;
	if (e->links)
		rp_links_remove_peer(e->links, m->set_node.node, now_ns);
	rp_deliver_peer_remove(e->deliver, m->set_node.node, now_ns);
}

static void on_set_fallback(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct engine_peer *p = engine_peer_get(e, m->set_fallback.node);

	if (p && !m->set_fallback.up) {
		p->ping_sent_ns = RP_MAX(p->ping_sent_ns, m->set_fallback.last_contact_ns);
		p->ping_answered_ns = RP_MAX(p->ping_answered_ns, m->set_fallback.last_contact_ns);
	}
	engine_peer_set_fallback(e, m->set_fallback.node, m->set_fallback.up, now_ns);
}

static void on_fallback_in(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_deliver_response answer = {0};
	int rc = rp_deliver_on_fallback_frame(
		e->deliver, m->fallback_in.node, m->mbuf, &answer, now_ns);
	const struct rp_ring_msg done = {
		.type = RP_RING_MSG_FALLBACK_IN_DONE,
		.fallback_in_done = {.token = m->fallback_in.token,
			.failed = rc != 0,
			.status = answer.status,
			.epoch = answer.epoch,
			.dispatcher = answer.dispatcher},
	};

	e->counters.grpc_responses++;
	engine_send_control(e, &done);
}

static void on_fallback_out_done(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_deliver_response answer = {.status = m->fallback_out_done.status,
		.epoch = m->fallback_out_done.epoch,
		.dispatcher = m->fallback_out_done.dispatcher};

	rp_deliver_fallback_result(e->deliver, m->fallback_out_done.token,
		m->fallback_out_done.failed ? -EIO : 0, &answer, now_ns);
}

static void on_set_limits(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	const struct rp_ring_set_limits *limits = &m->set_limits;

	rp_queue_set_limits(e->queues, &limits->queue);
	rp_deliver_raise_message_bytes(
		e->deliver, limits->queue.message_bytes_max + RP_LETTER_HEAD_BYTES_MAX);
	rp_deliver_enable_fallback(e->deliver, limits->fallback_enabled, now_ns);
	rp_queue_drain(e->queues, limits->draining, now_ns);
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

static void on_set_policies(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_ring_msg used = {.type = RP_RING_MSG_POLICIES_APPLIED,
		.policies_applied.policies = m->set_policies.policies};

	e->rules = m->set_policies.zone_rules;
	rp_queue_set_parted(e->queues, e->rules && e->rules->count > 0);
	rp_queue_set_policies(e->queues, m->set_policies.policies, m->set_policies.count);
	rp_deliver_isolate(e->deliver, engine_is_zone_isolated, e, now_ns);
	engine_send_control(e, &used);
}

static void on_set_tls(struct rp_engine *e, const struct rp_ring_msg *m)
{
	if (e->links) {
		rp_links_set_tls(e->links, m->set_tls.client, m->set_tls.server);
		return;
	}
	rp_tls_config_unref(m->set_tls.client);
	rp_tls_config_unref(m->set_tls.server);
}

static void on_snapshot(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	struct rp_ring_msg done = {
		.type = RP_RING_MSG_COMMAND_DONE, .command_done.token = m->snapshot.token};

	rp_engine_snapshot(e, m->snapshot.buffer, now_ns);
	engine_send_control(e, &done);
}

/*
 * Begins a stop phase. A previous phase that is still running gets its response first, because the
 * ring requires one response for every request.
 */
static void on_stop(struct rp_engine *e, const struct rp_ring_msg *m, uint64_t now_ns)
{
	if (e->stop_phase != RP_RING_STOP_NONE)
		engine_send_control(e, &(struct rp_ring_msg){.type = RP_RING_MSG_STOPPED,
					       .stopped.phase = e->stop_phase});
	e->stop_phase = m->stop.phase;
	if (m->stop.phase == RP_RING_STOP_QUEUES)
		rp_queue_stop(e->queues, now_ns);
	if (m->stop.phase == RP_RING_STOP_LINKS && e->links)
		rp_links_stop(e->links, now_ns);
}

void rp_engine_on_message(
	struct rp_engine *e, unsigned from, const struct rp_ring_msg *m, uint64_t now_ns)
{
	e->now_ns = now_ns;
	switch ((enum rp_ring_msg_type)m->type) {
	case RP_RING_MSG_PUT:
		if (m->put.job.kind != RP_PROCESS_PLAIN || m->put.dead_letter)
			on_operation(e, m, now_ns);
		else
			on_put(e, m, now_ns);
		return;
	case RP_RING_MSG_ACK:
		if (m->mbuf->pkt_len == m->name_length)
			on_ack(e, m, now_ns);
		else
			on_operation(e, m, now_ns);
		return;
	case RP_RING_MSG_ACK_BATCH:
	case RP_RING_MSG_GET:
	case RP_RING_MSG_REJECT:
	case RP_RING_MSG_PURGE:
	case RP_RING_MSG_JOB_CANCEL:
	case RP_RING_MSG_JOB_FAIL:
	case RP_RING_MSG_JOB_BEGUN:
	case RP_RING_MSG_REPLY_READ:
		on_operation(e, m, now_ns);
		return;
	case RP_RING_MSG_DEAD_LETTER_DONE:
		rp_queue_dead_lettered(
			e->queues, m->dead_letter_done.token, m->dead_letter_done.status, now_ns);
		return;
	case RP_RING_MSG_SET_POLICIES:
		on_set_policies(e, m, now_ns);
		return;
	case RP_RING_MSG_CONSUMER_OPEN:
		on_consumer_open(e, m, now_ns);
		return;
	case RP_RING_MSG_CONSUMER_CLOSE:
		rp_queue_consumer_close(
			e->queues, m->consumer_close.consumer, m->consumer_close.reason, now_ns);
		return;
	case RP_RING_MSG_WRITTEN:
		for (uint64_t i = 0; i < m->written.count; i++)
			rp_queue_consumer_accepted(
				e->queues, m->written.consumer, m->written.first_id + i, now_ns);
		return;
	case RP_RING_MSG_CONSUMER_ACK:
		rp_queue_consumer_ack(e->queues, m->consumer_ack.token, m->consumer_ack.consumer,
			m->consumer_ack.message_id, now_ns);
		return;
	case RP_RING_MSG_RETURNED:
		rp_queue_consumer_returned(
			e->queues, m->returned.consumer, m->returned.message_id, now_ns);
		return;
	case RP_RING_MSG_SET_DISPATCHER:
	case RP_RING_MSG_SET_CONSUMER:
		on_record(e, m, now_ns);
		return;
	case RP_RING_MSG_PIN:
		on_pin(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_NODE:
		on_set_node(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_PEER:
		on_set_peer(e, m, now_ns);
		return;
	case RP_RING_MSG_SET_FALLBACK:
		on_set_fallback(e, m, now_ns);
		return;
	case RP_RING_MSG_FALLBACK_IN:
		on_fallback_in(e, m, now_ns);
		return;
	case RP_RING_MSG_FALLBACK_OUT_DONE:
		on_fallback_out_done(e, m, now_ns);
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
		on_set_tls(e, m);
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
	case RP_RING_MSG_LINK:
		engine_on_link(e, from, m, now_ns);
		return;
	case RP_RING_MSG_IMPAIR: /* The loop in shard.c handles IMPAIR and TAP. */
	case RP_RING_MSG_TAP:
	case RP_RING_MSG_CAPTURE:
	case RP_RING_MSG_JOB_RELEASED:
	case RP_RING_MSG_REPLY_CREDIT:
	case RP_RING_MSG_JOB_END:
	case RP_RING_MSG_JOB_ABANDONED:
	case RP_RING_MSG_REPLY_CHUNK:
	case RP_RING_MSG_RESPONSE:
	case RP_RING_MSG_DELIVERY:
	case RP_RING_MSG_RECALL:
	case RP_RING_MSG_WITHDRAW:
	case RP_RING_MSG_CONSUMER_ENDED:
	case RP_RING_MSG_DEAD_LETTER:
	case RP_RING_MSG_POLICIES_APPLIED:
	case RP_RING_MSG_CLAIMED:
	case RP_RING_MSG_RELEASED:
	case RP_RING_MSG_CONSUMER_PRESENCE:
	case RP_RING_MSG_FALLBACK_OUT:
	case RP_RING_MSG_FALLBACK_IN_DONE:
	case RP_RING_MSG_LINK_STATE:
	case RP_RING_MSG_COMMAND_DONE:
	case RP_RING_MSG_STOPPED:
	case RP_RING_MSG_TYPE_COUNT:
		break;
	}
	RP_ASSERT(!"unexpected message type for a shard");
}

void rp_engine_prefetch(struct rp_engine *e, const uint32_t *hashes, unsigned n)
{
	uint64_t nodes[RP_QUEUE_FETCH_MAX];

	for (unsigned at = 0; at < n; at += RP_QUEUE_FETCH_MAX) {
		unsigned count = RP_MIN(n - at, (unsigned)RP_QUEUE_FETCH_MAX);

		if (!rp_queue_fetch(e->queues, hashes + at, count, nodes))
			return;
		rp_deliver_prefetch(e->deliver, hashes + at, nodes, count);
	}
}
