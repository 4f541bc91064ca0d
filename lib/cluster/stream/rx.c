/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The receiver's side of a stream. This file reassembles messages from frames, offers each message
 * to on_msg() in order, and responds with a hop ack or a refusal. credit.c decides how much the
 * sender may send.
 */

#include <base/util/assert.h>
#include <base/util/mbuf.h>
#include <base/util/seq32.h>
#include <cluster/link/chain.h>

#include "deliver_priv.h"

void dl_rx_want(struct dl_rx *rx, uint8_t want)
{
	rx->wants |= want;
	if (rp_list_empty(&rx->dirty))
		rp_list_push_back(&rx->peer->dirty_rx, &rx->dirty);
	dl_peer_schedule(rx->peer);
}

/* Returns the handle by which the peer addresses the stream: the shard's index and the slot. */
static uint32_t rx_handle(const struct dl_rx *rx)
{
	const struct rp_deliver *d = rx->peer->d;

	return d->config.shard << 24 | DL_SLOT_RX | dl_slab_index(&d->rxs, rx);
}

static bool emit_opened(struct dl_peer *p, uint32_t hash, uint32_t remote,
	const struct dl_opened *o, uint32_t epoch, uint64_t dispatcher)
{
	uint8_t body[DL_OPENED_BYTES];
	struct rp_frame_header h = {
		.type = RP_FRAME_OPENED,
		.handle = remote,
		.epoch = epoch,
		.dispatcher = dispatcher,
	};

	return dl_emit_small(p, hash, &h, body, dl_opened_write(o, body));
}

void dl_rx_open(struct dl_peer *p, const struct rp_frame_header *h, const struct dl_open *o)
{
	struct rp_deliver *d = p->d;
	struct dl_rx *rx = dl_slab_get(&d->rxs);

	if (!rx) {
		const struct dl_opened refusal = {.status = RP_Q_LIMIT};

		d->counters.refused_here[RP_Q_LIMIT]++;
		/*
		 * If the refusal cannot be sent, the sender's stall timeout takes effect instead.
		 */
		if (p->backlog_count >= DL_BACKLOG_FRAMES ||
			!emit_opened(p, h->handle, o->handle, &refusal, h->epoch, h->dispatcher))
			d->counters.frames_unsent++;
		return;
	}
	*rx = (struct dl_rx){
		.live = true,
		.kind = o->kind,
		.peer = p,
		.hash = h->handle,
		.remote = o->handle,
		.name_length = o->name_length,
		.epoch = h->epoch,
		.dispatcher = h->dispatcher,
	};
	memcpy(rx->name, o->name, o->name_length);
	rp_list_init(&rx->dirty);
	rp_list_init(&rx->credit_wait);
	rp_list_init(&rx->paused_entry);
	rp_list_init(&rx->backlog_messages);
	rp_list_push_back(&p->rxs, &rx->in_peer);
	p->rx_count++;
	p->rx_links[dl_link_of(d, rx->hash)]++;
	d->counters.streams_accepted++;
	dl_credit_begin(rx);
	dl_rx_want(rx, DL_RX_WANT_OPENED);
}

static void rx_drop_messages(struct dl_rx *rx)
{
	struct rp_deliver *d = rx->peer->d;
	struct rp_list *n;

	if (rx->partial)
		d->counters.partial_dropped++;
	rte_pktmbuf_free(rx->q.payload);
	rx->q.payload = NULL;
	rx->partial = false;
	rx->paused = false;
	rp_list_unlink(&rx->paused_entry);
	while ((n = rp_list_pop_front(&rx->backlog_messages)) != NULL) {
		struct dl_msg *m = rp_list_entry(n, struct dl_msg, entry);

		rte_pktmbuf_free(m->q.payload);
		dl_slab_put(&d->parked, m);
	}
}

void dl_rx_free(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;

	rx_drop_messages(rx);
	dl_credit_end(rx);
	rp_list_unlink(&rx->in_peer);
	rp_list_unlink(&rx->dirty);
	p->rx_count--;
	p->rx_links[dl_link_of(p->d, rx->hash)]--;
	rx->live = false;
	dl_slab_put(&p->d->rxs, rx);
	dl_credit_shares(p);
}

void dl_rx_close(struct dl_rx *rx, const struct rp_frame_header *h)
{
	struct dl_peer *p = rx->peer;

	if (rx->resetting && !rx->peer_closed) {
		rx->peer_closed = true;
		if (!(rx->wants & DL_RX_WANT_CLOSE))
			dl_rx_free(rx);
		return;
	}
	if ((rx->wants & DL_RX_WANT_CLOSE) ||
		(!(h->flags & RP_FRAME_RESET) &&
			(rx->partial || !rp_list_empty(&rx->backlog_messages)))) {
		dl_violation(p, RP_DELIVER_VIOLATION_ORDER);
		return;
	}
	rx_drop_messages(rx);
	dl_credit_end(rx);
	/* Cancel all scheduled frames except an OPENED, which must precede the CLOSE. */
	rx->wants &= DL_RX_WANT_OPENED;
	dl_rx_want(rx, DL_RX_WANT_CLOSE);
	dl_credit_serve(p);
}

void dl_rx_reset(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;

	p->d->counters.streams_reset++;
	rx_drop_messages(rx);
	dl_credit_end(rx);
	rx->resetting = true;
	rx->wants &= DL_RX_WANT_OPENED;
	dl_rx_want(rx, DL_RX_WANT_CLOSE);
	dl_credit_serve(p);
}

void dl_rx_return(struct dl_rx *rx)
{
	if (rx->resetting)
		return;
	if ((rx->wants & (DL_RX_WANT_CLOSE | DL_RX_WANT_RETURNED)) || rx->partial ||
		!rp_list_empty(&rx->backlog_messages)) {
		dl_violation(rx->peer, RP_DELIVER_VIOLATION_ORDER);
		return;
	}
	dl_credit_returned(rx);
	rx->wants &= (uint8_t)~DL_RX_WANT_CREDIT;
	dl_rx_want(rx, DL_RX_WANT_RETURNED);
	dl_credit_serve(rx->peer);
}

/* Sends a cumulative hop ack if any is due. Returns false if the frame could not be sent. */
static bool rx_emit_hop_ack(struct dl_rx *rx)
{
	uint8_t body[DL_TOOK_BYTES];
	struct rp_frame_header h = {
		.type = RP_FRAME_TOOK,
		.handle = rx->remote,
		.epoch = rx->epoch,
		.dispatcher = rx->dispatcher,
	};

	if (rx->acked == rx->acked_sent)
		return true;
	if (rx->peer->blocked ||
		!dl_emit_small(rx->peer, rx->hash, &h, body, dl_took_write(rx->acked, body)))
		return false;
	rx->acked_sent = rx->acked;
	return true;
}

static bool rx_emit_refused(struct dl_rx *rx, const struct dl_msg *m)
{
	uint8_t body[DL_REFUSED_BYTES];
	struct rp_frame_header h = {
		.type = RP_FRAME_REFUSED,
		.handle = rx->remote,
		.epoch = m->response_epoch,
		.dispatcher = m->response_dispatcher,
	};
	const struct dl_refused f = {.seq = rx->seq_done + 1, .status = (uint8_t)m->response};

	if (!rx_emit_hop_ack(rx) || rx->peer->blocked ||
		!dl_emit_small(rx->peer, rx->hash, &h, body, dl_refused_write(&f, body)))
		return false;
	/*
	 * The refusal follows the hop ack of all earlier messages, so the next hop ack counts from
	 * here.
	 */
	rx->acked = rx->acked_sent = f.seq;
	rx->peer->d->counters.refused_here[m->response]++;
	return true;
}

/*
 * Offers a message to on_msg() and responds to the sender. Returns false if the message must wait,
 * because on_msg() postponed the message or the link is full.
 */
static bool rx_respond(struct dl_rx *rx, struct dl_msg *m, uint64_t now_ns)
{
	struct dl_peer *p = rx->peer;
	struct rp_deliver *d = p->d;

	if (unlikely(m->response == DL_NO_RESPONSE)) {
		m->response_epoch = m->q.epoch;
		m->response_dispatcher = m->q.dispatcher;
		m->response = d->ops.on_msg(d->ctx, p->node, &m->q, &m->response_epoch,
			&m->response_dispatcher, now_ns);
		if (m->response == RP_Q_OK)
			m->q.payload = NULL;
		if (m->response < 0 || m->response > RP_DELIVER_PAUSE)
			m->response = RP_Q_INVALID;
	}
	if (m->response == RP_DELIVER_PAUSE) {
		d->counters.backpressure_events++;
		m->response = DL_NO_RESPONSE;
		rx->paused = true;
		if (rp_list_empty(&rx->paused_entry))
			rp_list_push_back(&d->paused, &rx->paused_entry);
		return false;
	}
	if (unlikely(m->response != RP_Q_OK)) {
		if (!rx_emit_refused(rx, m)) {
			dl_rx_want(rx, DL_RX_WANT_PROCESS);
			return false;
		}
	} else {
		rx->acked = rx->seq_done + 1;
		d->counters.received++;
		dl_rx_want(rx, 0);
	}
	rte_pktmbuf_free(m->q.payload);
	m->q.payload = NULL;
	rx->seq_done++;
	rx->bytes_resolved += m->bytes;
	return true;
}

void dl_rx_process(struct dl_rx *rx, uint64_t now_ns)
{
	struct rp_deliver *d = rx->peer->d;
	bool done = false;

	rx->paused = false;
	rp_list_unlink(&rx->paused_entry);
	while (!rp_list_empty(&rx->backlog_messages)) {
		struct dl_msg *m = rp_list_entry(rx->backlog_messages.next, struct dl_msg, entry);

		if (!rx_respond(rx, m, now_ns))
			break;
		rp_list_unlink(&m->entry);
		dl_slab_put(&d->parked, m);
		done = true;
	}
	if (done)
		dl_credit_release(rx);
	/* Reset a stream that is still paused while other streams wait for its overdraft. */
	if (rx->paused && rx->peer->overdraft == rx && !rp_list_empty(&rx->peer->credit_wait))
		dl_rx_reset(rx);
}

/*
 * Handles a complete message. Usually the response is immediate, and the message is never stored.
 */
static void rx_complete(struct dl_rx *rx, struct dl_msg *now, uint64_t now_ns)
{
	struct dl_peer *p = rx->peer;
	struct rp_deliver *d = p->d;
	struct dl_msg *m;

	if (unlikely(now->response == DL_NO_RESPONSE &&
		     !dl_payload_gather(d, &now->q.payload, rp_qmsg_head_bytes(&now->q))))
		now->response = RP_Q_LIMIT;
	if (likely(rp_list_empty(&rx->backlog_messages) && !rx->paused &&
		    rx_respond(rx, now, now_ns))) {
		dl_credit_release(rx);
		return;
	}
	m = dl_slab_get(&d->parked);
	if (!m) {
		/*
		 * The shares keep the credit within the slab, so only an excess of paused messages
		 * gets here.
		 */
		rte_pktmbuf_free(now->q.payload);
		dl_violation(p, RP_DELIVER_VIOLATION_CREDIT);
		return;
	}
	*m = *now;
	rp_list_init(&m->control_queue);
	rp_list_push_back(&rx->backlog_messages, &m->entry);
	dl_credit_check_paused(p);
}

/* Decodes a message's first frame into `q`. Reports a violation and returns false on an error. */
static bool rx_head(struct dl_rx *rx, const struct rp_frame_header *h, struct rp_reader *r,
	struct rp_qmsg *q, struct dl_extra *extra)
{
	if (unlikely(rx->partial)) {
		dl_violation(rx->peer, RP_DELIVER_VIOLATION_ORDER);
		return false;
	}
	if (unlikely(!dl_decode(h, r, q, extra) || q->name || extra->has_seq)) {
		dl_violation(rx->peer, RP_DELIVER_VIOLATION_FIELDS);
		return false;
	}
	if (!rp_seq_lt(rx->seq_head, rx->msgs_limit)) {
		dl_violation(rx->peer, RP_DELIVER_VIOLATION_CREDIT);
		return false;
	}
	rx->seq_head++;
	q->name = rx->name;
	q->name_length = rx->name_length;
	q->hash = rx->hash;
	rx->epoch = h->epoch;
	rx->dispatcher = h->dispatcher;
	return true;
}

static bool is_too_large(const struct dl_rx *rx, const struct rp_qmsg *q, uint32_t total)
{
	return total - rp_qmsg_head_bytes(q) > rx->peer->d->config.message_bytes_max;
}

/* Starts a message that has several frames. Returns false after a violation. */
static bool rx_begin(struct dl_rx *rx, const struct rp_frame_header *h, struct rp_reader *r)
{
	struct dl_extra extra;
	struct rp_qmsg q;

	if (!rx_head(rx, h, r, &q, &extra))
		return false;
	rx->q = q;
	rx->partial = true;
	rx->partial_bytes = extra.total;
	rx->partial_end = rx->bytes_received + extra.total;
	rx->discard = is_too_large(rx, &q, extra.total);
	return true;
}

/*
 * Counts `n` payload bytes of a message that ends at offset `end`. Reports a violation and returns
 * false if the bytes exceed the credit or contradict the announced length.
 */
static bool rx_count(struct dl_rx *rx, uint32_t n, uint64_t end, bool more)
{
	rx->bytes_received += n;
	if (likely(rx->bytes_received <= rx->bytes_limit && rx->bytes_received <= end &&
		    more == (rx->bytes_received < end)))
		return true;
	dl_violation(rx->peer, rx->bytes_received > rx->bytes_limit ? RP_DELIVER_VIOLATION_CREDIT
								    : RP_DELIVER_VIOLATION_LENGTH);
	return false;
}

/* Removes the first bytes of a frame. If nothing remains, frees the frame and returns NULL. */
static struct rte_mbuf *frame_trim(struct rte_mbuf *frame, uint32_t bytes)
{
	if (frame->data_len > bytes) {
		rte_pktmbuf_adj(frame, (uint16_t)bytes);
		return frame;
	}
	rp_chain_skip(&frame, bytes);
	return frame;
}

/* The fast path for a message in a single frame, which needs no reassembly state. */
static void rx_single_frame(struct dl_rx *rx, const struct rp_frame_header *h, struct rp_reader *r,
	struct rte_mbuf *frame, uint64_t now_ns)
{
	const uint8_t *fields = r->pos;
	struct dl_extra extra;
	struct dl_msg m;
	uint32_t n;

	if (!rx_head(rx, h, r, &m.q, &extra)) {
		rte_pktmbuf_free(frame);
		return;
	}
	n = h->length - (uint32_t)(r->pos - fields);
	if (!rx_count(rx, n, rx->bytes_received + extra.total, false)) {
		rte_pktmbuf_free(frame);
		return;
	}
	m.flow = NULL;
	m.frames = m.seq = 0;
	m.sent = false;
	m.bytes = n;
	m.response = DL_NO_RESPONSE;
	m.response_epoch = m.q.epoch;
	m.response_dispatcher = m.q.dispatcher;
	if (unlikely(is_too_large(rx, &m.q, extra.total))) {
		rx->bytes_resolved += n;
		m.bytes = 0;
		m.response = RP_Q_TOO_LARGE;
		rte_pktmbuf_free(frame);
	} else {
		m.q.payload = frame_trim(frame, h->length - n + RP_FRAME_HEADER_BYTES);
	}
	rx_complete(rx, &m, now_ns);
}

static void rx_parts_complete(struct dl_rx *rx, uint64_t now_ns)
{
	struct dl_msg now = {
		.q = rx->q,
		.bytes = rx->discard ? 0 : rx->partial_bytes,
		.response = rx->discard ? RP_Q_TOO_LARGE : DL_NO_RESPONSE,
		.response_epoch = rx->q.epoch,
		.response_dispatcher = rx->q.dispatcher,
	};

	rx->q.payload = NULL;
	rx->partial = rx->discard = false;
	rx_complete(rx, &now, now_ns);
}

void dl_rx_payload(struct dl_rx *rx, const struct rp_frame_header *h, struct rp_reader *r,
	struct rte_mbuf *frame, uint64_t now_ns)
{
	struct dl_peer *p = rx->peer;
	const uint8_t *fields = r->pos;
	uint32_t n;
	bool more = h->flags & RP_FRAME_MORE;

	if (likely(!(h->flags & (RP_FRAME_CONT | RP_FRAME_MORE)))) {
		rx_single_frame(rx, h, r, frame, now_ns);
		return;
	}
	if (h->flags & RP_FRAME_CONT) {
		if (!rx->partial || h->fields != 0) {
			rte_pktmbuf_free(frame);
			dl_violation(p, RP_DELIVER_VIOLATION_ORDER);
			return;
		}
	} else if (!rx_begin(rx, h, r)) {
		rte_pktmbuf_free(frame);
		return;
	}
	n = h->length - (uint32_t)(r->pos - fields);
	if (!rx_count(rx, n, rx->partial_end, more)) {
		rte_pktmbuf_free(frame);
		return;
	}
	frame = frame_trim(frame, h->length - n + RP_FRAME_HEADER_BYTES);
	if (rx->discard) {
		rx->bytes_resolved += n;
		rte_pktmbuf_free(frame);
	} else if (frame && more && dl_payload_move(p->d, &rx->q.payload, frame)) {
		p->d->counters.chunks_copied++;
		rte_pktmbuf_free(frame);
	} else if (frame) {
		rp_mbuf_append(&rx->q.payload, frame);
	}
	if (more)
		dl_credit_announce(rx);
	else
		rx_parts_complete(rx, now_ns);
}

void dl_rx_supersede(struct dl_peer *p, const struct rp_qmsg *m)
{
	struct rp_list *n;

	rp_list_foreach (n, &p->rxs) {
		struct dl_rx *rx = rp_list_entry(n, struct dl_rx, in_peer);

		if (rx->hash != m->hash || rx->kind != dl_frame_type(m->type) ||
			rx->name_length != m->name_length ||
			memcmp(rx->name, m->name, m->name_length) != 0)
			continue;
		if (!rx->resetting && !(rx->wants & DL_RX_WANT_CLOSE))
			dl_rx_reset(rx);
	}
}

/* Grants new credit, or confirms the sender's return of credit if `flags` has RP_FRAME_RETURN. */
static bool rx_emit_credit(struct dl_rx *rx, uint8_t flags)
{
	uint8_t body[DL_CREDIT_BYTES];
	struct rp_frame_header h = {
		.type = RP_FRAME_CREDIT,
		.flags = flags,
		.handle = rx->remote,
		.epoch = rx->epoch,
		.dispatcher = rx->dispatcher,
	};
	struct dl_credit c = {.messages = rx->msgs_limit, .bytes = rx->bytes_limit};

	if (!(flags & RP_FRAME_RETURN)) {
		c.messages = rp_seq_max(rx->msgs_limit, rx->seq_done + rx->peer->d->share_messages);
		c.bytes = RP_MAX(rx->bytes_limit, rx->bytes_resolved + rx->reserved);
	}
	if (rx->peer->blocked ||
		!dl_emit_small(rx->peer, rx->hash, &h, body, dl_credit_write(&c, body)))
		return false;
	rx->msgs_limit = c.messages;
	rx->bytes_limit = c.bytes;
	return true;
}

static bool rx_emit_opened(struct dl_rx *rx)
{
	const struct dl_opened o = {
		.handle = rx_handle(rx),
		.messages = rx->msgs_limit,
		.bytes = rx->bytes_limit,
	};

	return !rx->peer->blocked &&
	       emit_opened(rx->peer, rx->hash, rx->remote, &o, rx->epoch, rx->dispatcher);
}

static bool rx_emit_close(struct dl_rx *rx)
{
	struct rp_frame_header h = {
		.type = RP_FRAME_CLOSE,
		.flags = rx->resetting ? RP_FRAME_RESET : 0,
		.handle = rx->remote,
	};

	return !rx->peer->blocked && dl_emit_small(rx->peer, rx->hash, &h, NULL, 0);
}

/* A frame that cannot be sent stays scheduled, and so do all frames after that frame. */
void dl_rx_service(struct dl_rx *rx, uint64_t now_ns)
{
	bool ok = true;

	if (rx->wants & DL_RX_WANT_OPENED) {
		ok = rx_emit_opened(rx);
		if (ok)
			rx->wants &= (uint8_t)~DL_RX_WANT_OPENED;
	}
	if (ok && (rx->wants & DL_RX_WANT_PROCESS)) {
		rx->wants &= (uint8_t)~DL_RX_WANT_PROCESS;
		dl_rx_process(rx, now_ns);
		ok = !(rx->wants & DL_RX_WANT_PROCESS);
	}
	ok = ok && rx_emit_hop_ack(rx);
	if (ok && (rx->wants & DL_RX_WANT_RETURNED)) {
		ok = rx_emit_credit(rx, RP_FRAME_RETURN);
		if (ok)
			rx->wants &= (uint8_t)~DL_RX_WANT_RETURNED;
	}
	if (ok && (rx->wants & DL_RX_WANT_CREDIT)) {
		ok = rx_emit_credit(rx, 0);
		if (ok)
			rx->wants &= (uint8_t)~DL_RX_WANT_CREDIT;
	}
	if (ok && (rx->wants & DL_RX_WANT_CLOSE)) {
		ok = rx_emit_close(rx);
		rx->wants &= (uint8_t) ~(ok ? DL_RX_WANT_CLOSE : 0);
		if (ok && (!rx->resetting || rx->peer_closed)) {
			dl_rx_free(rx);
			return;
		}
	}
	if (!ok)
		dl_rx_want(rx, 0);
}
