/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The gRPC fallback, for sending and receiving. Each message travels as a single frame in its own
 * call. A flow has at most one call in progress, which preserves the order of its messages. See
 * docs/reference/wire-protocol.md.
 */

#include <errno.h>

#include <base/util/assert.h>
#include <base/util/mbuf.h>
#include <cluster/link/chain.h>

#include "deliver_priv.h"

/* Returns the token of a flow's current call: the call's generation and the flow's index plus 1. */
static uint64_t token_of(const struct dl_flow *f)
{
	return (uint64_t)f->call_generation << 32 | (dl_slab_index(&f->peer->d->flows, f) + 1);
}

/* Returns the flow that waits for the call with this token, or NULL if the token is stale. */
static struct dl_flow *flow_of(struct rp_deliver *d, uint64_t token)
{
	uint32_t index = (uint32_t)token;
	struct dl_flow *f = index > 0 ? dl_slab_at(&d->flows, index - 1) : NULL;

	return f && f->live && f->call_pending && f->call_generation == token >> 32 ? f : NULL;
}

void dl_fallback_next(struct dl_flow *f, uint64_t now_ns)
{
	struct dl_peer *p = f->peer;

	RP_ASSERT(f->unary && !f->call_pending);
	if (f->count == 0) {
		dl_flow_release(f);
		return;
	}
	/* After RP_Q_STALL the flow waits for its retry time, even if new messages arrive. */
	if (f->retry_ns > now_ns && !rp_list_empty(&f->wait_entry) && dl_peer_can_fall_back(p))
		return;
	if (p->up && ((f->reopen && f->fallback_left == 0) || !dl_peer_can_fall_back(p))) {
		dl_flow_to_stream(f, now_ns);
		return;
	}
	if (dl_peer_can_fall_back(p) && rp_list_empty(&f->wait_entry)) {
		rp_list_push_back(&p->fallback_ready, &f->wait_entry);
		dl_peer_schedule(p);
	}
}

/* Suspends calls to the peer, with exponential backoff. */
static void peer_back_off(struct dl_peer *p, uint64_t now_ns)
{
	p->call_backoff_ns = RP_MIN(RP_MAX(2 * p->call_backoff_ns, DL_FALLBACK_BACKOFF_NS_MIN),
		DL_FALLBACK_BACKOFF_NS_MAX);
	p->call_retry_at_ns = now_ns + p->call_backoff_ns;
	p->d->retry_at_ns = RP_MIN(p->d->retry_at_ns, p->call_retry_at_ns);
}

/* Encodes a whole message, including the queue name, as a single frame. */
static struct rte_mbuf *flat_frame(struct rp_deliver *d, const struct dl_msg *m)
{
	struct rp_frame_header h = {.handle = m->q.hash, .length = m->bytes};
	const struct dl_extra extra = {.has_total = m->bytes > 0, .total = m->bytes};
	struct dl_cursor cursor = {.segment = m->q.payload, .left = m->bytes};
	uint8_t head[DL_HEAD_BYTES_MAX];
	struct rp_qmsg q = m->q;
	uint32_t n;

	if (q.process.kind)
		q.process.left_us =
			rp_process_left_us(q.process.left_us, q.process.left_ns, d->now_ns);
	n = dl_encode(&h, &q, &extra, true, head);
	return dl_frame_build(d, head, n, &cursor, m->bytes);
}

/* Starts a call for the flow's first message. Returns false if the call could not be started. */
static bool flow_call(struct dl_flow *f, uint64_t now_ns)
{
	struct dl_peer *p = f->peer;
	struct rp_deliver *d = p->d;
	struct dl_msg *m = rp_list_entry(f->messages.next, struct dl_msg, entry);
	struct rte_mbuf *frame = flat_frame(d, m);

	f->call_generation++;
	if (!frame)
		return false;
	/*
	 * Update the state first, because fallback_send() may deliver the result before it returns.
	 */
	f->call_pending = true;
	p->calls_pending++;
	m->sent = true;
	if (d->ops.fallback_send(d->ctx, p->node, f->hash, frame, token_of(f)) == 0)
		return true;
	rte_pktmbuf_free(frame);
	f->call_pending = false;
	m->sent = false;
	p->calls_pending--;
	return false;
}

void dl_fallback_pump(struct dl_peer *p, uint64_t now_ns)
{
	while (!rp_list_empty(&p->fallback_ready) && dl_peer_can_fall_back(p) &&
		p->calls_pending < p->d->config.unary_window && now_ns >= p->call_retry_at_ns) {
		struct dl_flow *f =
			rp_list_entry(p->fallback_ready.next, struct dl_flow, wait_entry);

		rp_list_unlink(&f->wait_entry);
		if (!flow_call(f, now_ns)) {
			rp_list_push_front(&p->fallback_ready, &f->wait_entry);
			peer_back_off(p, now_ns);
		}
	}
}

static void call_failed(struct dl_flow *f, uint64_t now_ns)
{
	struct dl_peer *p = f->peer;
	struct dl_msg *m = rp_list_entry(f->messages.next, struct dl_msg, entry);

	p->d->counters.grpc_failures++;
	/* The message may have arrived although the call failed. */
	if (!(m->q.flags & RP_QMSG_REPEAT))
		p->d->counters.retransmissions++;
	m->q.flags |= RP_QMSG_REPEAT;
	m->sent = false;
	f->call_pending = false;
	peer_back_off(p, now_ns);
	if (!p->up && !dl_peer_can_fall_back(p))
		dl_peer_return_messages(p, false, now_ns);
	else
		dl_fallback_next(f, now_ns);
}

/* Reports the peer's response to the flow's first message, and advances the flow. */
static void call_completed(
	struct dl_flow *f, const struct rp_deliver_response *response, uint64_t now_ns)
{
	struct dl_peer *p = f->peer;
	struct rp_deliver *d = p->d;
	struct dl_msg *m = dl_flow_pop(f);

	if (f->kind == DL_CONTROL) {
		d->counters.controls_grpc++;
	} else if (response->status == RP_Q_OK) {
		if (f->kind == DL_FORWARD)
			d->counters.forwards_grpc++;
		else
			d->counters.deliveries_grpc++;
		d->counters.hop_acks++;
		dl_flow_event(f, RP_DELIVER_EVENT_FALLBACK_ACKED, 0);
		d->ops.on_hop_ack(d->ctx, p->node, &m->q, now_ns);
	} else {
		d->counters.refused[response->status]++;
		d->ops.on_refused(d->ctx, p->node, &m->q, response->status, response->epoch,
			response->dispatcher, now_ns);
		m->q.payload = NULL;
	}
	dl_msg_free(d, m);
	/*
	 * Clear the flag only now, so that a send from the callbacks could not start another call.
	 */
	f->call_pending = false;
	if (f->fallback_left > 0)
		f->fallback_left--;
	if (!p->up && !dl_peer_can_fall_back(p))
		dl_peer_return_messages(p, false, now_ns);
	else
		dl_fallback_next(f, now_ns);
}

void rp_deliver_fallback_result(struct rp_deliver *d, uint64_t token, int error,
	const struct rp_deliver_response *response, uint64_t now_ns)
{
	struct dl_flow *f = flow_of(d, token);
	struct dl_peer *p;

	if (!f)
		return;
	p = f->peer;
	p->calls_pending--;
	dl_peer_schedule(p);
	if (error != 0 || (unsigned)response->status >= RP_QSTATUS_COUNT) {
		call_failed(f, now_ns);
		return;
	}
	p->call_backoff_ns = p->call_retry_at_ns = 0;
	if (response->status == RP_Q_STALL && dl_peer_can_fall_back(p)) {
		f->call_pending = false;
		rp_list_entry(f->messages.next, struct dl_msg, entry)->sent = false;
		dl_flow_park(f, now_ns);
		return;
	}
	call_completed(f, response, now_ns);
}

void dl_fallback_timers(struct rp_deliver *d, uint64_t now_ns)
{
	while (!rp_list_empty(&d->waiting)) {
		struct dl_flow *f = rp_list_entry(d->waiting.next, struct dl_flow, wait_entry);

		if (f->retry_ns > now_ns)
			break;
		rp_list_unlink(&f->wait_entry);
		if (f->unary) {
			dl_fallback_next(f, now_ns);
			continue;
		}
		if (f->count == 0)
			dl_flow_release(f);
		else if (f->peer->d->txs.taken < f->peer->d->txs.count || f->tx)
			dl_flow_to_stream(f, now_ns);
		else
			dl_flow_refuse(f, RP_Q_LIMIT, now_ns);
	}
	if (d->retry_at_ns <= now_ns) {
		d->retry_at_ns = RP_NEVER;
		for (uint32_t i = 0; i < d->peer_count; i++) {
			struct dl_peer *p = &d->peers[i];

			if (rp_list_empty(&p->fallback_ready))
				continue;
			if (p->call_retry_at_ns <= now_ns)
				dl_peer_schedule(p);
			else
				d->retry_at_ns = RP_MIN(d->retry_at_ns, p->call_retry_at_ns);
		}
	}
}

int rp_deliver_fallback_shard(const void *frame, size_t length, uint32_t shards)
{
	struct rp_frame_header h;

	if (length < RP_FRAME_HEADER_BYTES)
		return -EINVAL;
	rp_frame_header_read(&h, frame);
	if (dl_qmsg_type(h.type) == RP_QMSG_TYPE_COUNT)
		return -EINVAL;
	return (int)rp_hash_pick(h.handle, shards);
}

/*
 * Decodes and validates a frame that flat_frame() built. The queue name is copied to `name`.
 * *head_length receives the offset of the payload, or 0 if there is no payload.
 */
static bool flat_decode(struct rp_deliver *d, const struct rte_mbuf *frame, struct rp_qmsg *m,
	uint8_t *name, uint32_t *head_length)
{
	uint8_t buffer[DL_HEAD_BYTES_MAX];
	struct rp_frame_header h;
	struct dl_extra extra;
	struct rp_reader r;
	uint32_t n, fields;
	const uint8_t *head = dl_head_of(frame, buffer, &n);

	if (n < RP_FRAME_HEADER_BYTES)
		return false;
	rp_frame_header_read(&h, head);
	r = rp_reader_of(head + RP_FRAME_HEADER_BYTES, n - RP_FRAME_HEADER_BYTES);
	if (h.length != frame->pkt_len - RP_FRAME_HEADER_BYTES || !dl_decode(&h, &r, m, &extra) ||
		!m->name || (h.flags & (RP_FRAME_MORE | RP_FRAME_CONT)) ||
		rp_queue_hash(m->name, m->name_length) != h.handle)
		return false;
	fields = (uint32_t)(r.pos - head) - RP_FRAME_HEADER_BYTES;
	if (h.length - fields != extra.total)
		return false;
	m->hash = h.handle;
	memcpy(name, m->name, m->name_length);
	m->name = name;
	*head_length = extra.total > 0 ? RP_FRAME_HEADER_BYTES + fields : 0;
	return true;
}

int rp_deliver_on_fallback_frame(struct rp_deliver *d, uint64_t node, struct rte_mbuf *frame,
	struct rp_deliver_response *response, uint64_t now_ns)
{
	struct dl_peer *p = dl_peer_of(d, node);
	uint8_t name[RP_NAME_BYTES_MAX];
	uint32_t head_length;
	struct rp_qmsg m;
	int rc;

	if (!flat_decode(d, frame, &m, name, &head_length)) {
		d->counters.violations[RP_DELIVER_VIOLATION_FIELDS]++;
		rte_pktmbuf_free(frame);
		return -EINVAL;
	}
	*response = (struct rp_deliver_response){
		.status = RP_Q_OK, .epoch = m.epoch, .dispatcher = m.dispatcher};
	if (head_length > 0) {
		rp_chain_skip(&frame, head_length);
		m.payload = frame;
	} else {
		rte_pktmbuf_free(frame);
	}
	if (m.payload && !dl_payload_gather(d, &m.payload, rp_qmsg_head_bytes(&m))) {
		rte_pktmbuf_free(m.payload);
		response->status = RP_Q_STALL;
		return 0;
	}
	if (m.type != RP_QMSG_FORWARD && m.type != RP_QMSG_DELIVER) {
		d->counters.received_control++;
		d->counters.received_grpc++;
		d->ops.on_msg(d->ctx, node, &m, &response->epoch, &response->dispatcher, now_ns);
		return 0;
	}
	if ((m.flags & RP_QMSG_REPEAT) && p)
		dl_rx_supersede(p, &m);
	if (m.payload && m.payload->pkt_len - rp_qmsg_head_bytes(&m) > d->config.message_bytes_max)
		rc = RP_Q_TOO_LARGE;
	else
		rc = d->ops.on_msg(
			d->ctx, node, &m, &response->epoch, &response->dispatcher, now_ns);
	if (rc == RP_DELIVER_PAUSE) {
		d->counters.backpressure_events++;
		rc = RP_Q_STALL;
	}
	if (rc == RP_Q_OK) {
		d->counters.received++;
		d->counters.received_grpc++;
	} else {
		rc = rc < 0 || rc >= RP_QSTATUS_COUNT ? RP_Q_INVALID : rc;
		d->counters.refused_here[rc]++;
		rte_pktmbuf_free(m.payload);
	}
	response->status = (enum rp_qstatus)rc;
	return 0;
}
