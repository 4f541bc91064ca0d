/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The data path of an established link: sending and receiving frames, and heartbeats.
 *
 * Senders add frames to the line's bounded queue. A flush joins the queued frames into large
 * batches for the transport. The receive path splits the byte stream into frames and delivers them
 * in bursts.
 *
 * Each side sends a PING with its current time every heartbeat_ns, and the other side echoes the
 * time in a PONG. Both can wait behind a window of data, so any frame counts as an answer: the link
 * is dead after dead_after_ns without a frame. A part of a frame does not count, because a damaged
 * length could otherwise keep a useless link alive.
 *
 * The handshake and the heartbeats are small, so they pass a switch whose MTU is too low. A new
 * link therefore begins with a probe: enough PINGs in one write to fill a packet. All but the last
 * PING carry the time 0, and the PONG of the last PING proves the link. Each side sends its probe
 * before its first PONG, so that PONG proves both directions.
 */

#include <errno.h>

#include <base/util/assert.h>
#include <base/util/log.h>
#include <base/util/node_name.h>
#include <base/util/mbuf.h>
#include <model/name_hash.h>

#include <cluster/link/chain.h>
#include "link_priv.h"

#define HEARTBEAT_BYTES (RP_FRAME_HEADER_BYTES + sizeof(struct rp_frame_heartbeat))
/*
 * Frames are delivered after this many bytes have been decrypted or verified, so that the stream
 * layer copies the bytes while they are in the CPU's cache.
 */
#define CACHED_BYTES RP_TLS_RECORD_BYTES

void link_line_attach(struct link_line *line, struct link_conn *c, uint32_t bundle, uint64_t now_ns)
{
	if (line->conn)
		link_conn_abort(line->conn, now_ns);
	link_line_drop(line);
	line->blocked = line->space_wanted = false;
	line->ping_due = line->pong_due = line->pinged = false;
	line->last_ping_ns = line->rtt_ns = 0;
	line->answered_ns = 0;
	line->frames_sent = line->frames_received = 0;
	line->bytes_sent = line->bytes_received = 0;
	line->conn = c;
	c->line = line;
	c->bundle = bundle;
}

void link_line_mark(struct link_line *line)
{
	if (rp_list_empty(&line->dirty))
		rp_list_push_back(&line->peer->links->dirty, &line->dirty);
}

void link_line_up(struct link_line *line, uint64_t now_ns)
{
	struct rp_links *l = line->peer->links;

	RP_ASSERT(line->conn && line->conn->state == LINK_PROVEN);
	line->conn->state = LINK_UP;
	line->answered_ns = line->heard_ns = line->ping_at_ns = now_ns;
	line->loss = (struct link_loss){.sampled_ns = now_ns};
	link_arm_timer(l, now_ns);
	link_line_mark(line);
	RP_LOG(RP_LOG_LINK, RP_LOG_DEBUG, "link %u to node %s is up over %s", line->link,
		RP_NODE_TEXT(line->peer->node), line->conn->conn->transport->name);
}

static bool header_ok(const struct link_conn *c, const struct rp_frame_header *h)
{
	if (h->length > RP_FRAME_LENGTH_MAX)
		return false;
	if (rp_frame_is_stream(h->type) || rp_frame_is_heartbeat(h->type))
		return true;
	return rp_frame_is_monitor(h->type) && link_is_monitor(c->line->link);
}

/* Processes a PING or PONG. Returns false for a PONG whose PING cannot have been sent. */
static bool heartbeat_frame(
	struct link_line *line, const struct rp_frame_header *h, uint64_t value, uint64_t now_ns)
{
	struct rp_links *l = line->peer->links;

	line->heard_ns = now_ns;
	if (h->type == RP_FRAME_PING) {
		/* Answer only the newest PING at the next flush, so a flood cannot grow a queue. */
		l->counters.pings_received += line->conn->state == LINK_UP;
		line->pong_due = true;
		line->pong_value = value;
		link_line_mark(line);
		return true;
	}
	l->counters.pongs_received += line->conn->state == LINK_UP;
	if (!line->pinged || value > line->last_ping_ns)
		return false;
	if (value < line->answered_ns)
		return true;
	line->answered_ns = value;
	line->rtt_ns = now_ns > value ? now_ns - value : 0;
	return true;
}

/* Reopens the receive window by `n` bytes. With TLS, link_tls_pump() has already done so. */
static void consumed(struct link_conn *c, uint32_t n, uint64_t now_ns)
{
	if (!c->tls)
		c->conn->transport->ops->consume(c->conn, n, now_ns);
}

/* Decrypts the received bytes. Returns false if TLS ended and the link was closed. */
static bool decrypt_received(struct link_conn *c, size_t enough_bytes, uint64_t now_ns)
{
	int rc = link_tls_pump(c, enough_bytes, now_ns);

	if (rc == -ENOBUFS) {
		c->rx_starved = true;
		link_arm_timer(c->links, now_ns + LINK_RETRY_NS);
	} else if (rc == -EPROTO) {
		/* The peer is authenticated, so a bad record has been changed on the way. */
		link_owner_damaged(c, now_ns);
		return false;
	} else if (rc != 0) {
		link_owner_lost(
			c, rc == -EPIPE ? RP_LINK_DOWN_CLOSED : RP_LINK_DOWN_VIOLATION, now_ns);
		return false;
	}
	return true;
}

/* What is at the start of c->rx, or why burst_cut() stopped. */
enum line_next {
	LINE_INCOMPLETE, /* no complete frame */
	LINE_STREAM,	 /* a frame of the stream layer or of a monitor */
	LINE_HEARTBEAT,	 /* a PING or PONG */
	LINE_BAD,	 /* an invalid header */
	LINE_DAMAGED,	 /* a frame that fails the checksum */
	LINE_FULL,	 /* the burst is full */
	LINE_STARVED,	 /* no mbuf is available */
};

/* The frame at the start of c->rx. */
struct line_frame {
	struct rp_frame_header header;
	uint32_t crc; /* 0 unless the link is checked */
};

/* Frames that are delivered together. */
struct line_burst {
	struct rte_mbuf *frames[RP_LINK_BURST];
	unsigned count;
	uint32_t bytes;
};

/* Examines the frame at the start of c->rx. Every received frame passes through this function. */
static enum line_next frame_peek(const struct link_conn *c, struct line_frame *f)
{
	uint8_t copy[RP_FRAME_HEADER_BYTES];
	const uint8_t *head = copy;

	if (!c->rx || c->rx->pkt_len < RP_FRAME_HEADER_BYTES)
		return LINE_INCOMPLETE;
	if (likely(c->rx->data_len >= RP_FRAME_HEADER_BYTES))
		head = rte_pktmbuf_mtod(c->rx, const uint8_t *);
	else
		rp_mbuf_copy_out(c->rx, 0, copy, sizeof(copy));
	if (c->is_checked) {
		int rc = link_checksum_verify(c, head, &f->header, &f->crc);

		if (rc != 0)
			return rc == -EAGAIN ? LINE_INCOMPLETE : LINE_DAMAGED;
	} else {
		rp_frame_header_read(&f->header, head);
		f->crc = 0;
	}
	if (!header_ok(c, &f->header))
		return LINE_BAD;
	if (c->rx->pkt_len < RP_FRAME_HEADER_BYTES + f->header.length)
		return LINE_INCOMPLETE;
	return rp_frame_is_heartbeat(f->header.type) ? LINE_HEARTBEAT : LINE_STREAM;
}

/* Moves stream frames from c->rx into the burst. With LINE_HEARTBEAT, `f` is that heartbeat. */
static enum line_next burst_cut(struct link_conn *c, struct line_burst *b, struct line_frame *f)
{
	while (c->rx && b->count < RP_LINK_BURST && b->bytes < CACHED_BYTES) {
		enum line_next next = frame_peek(c, f);
		struct rte_mbuf *frame;

		if (next != LINE_STREAM)
			return next;
		frame = rp_chain_cut(c->links->config.pool, &c->rx,
			RP_FRAME_HEADER_BYTES + f->header.length, RP_FRAME_HEADER_BYTES);
		if (!frame)
			return LINE_STARVED;
		/* The layers above know only the plain header. */
		if (c->is_checked)
			rp_frame_header_write(&f->header, rte_pktmbuf_mtod(frame, void *));
		c->received_crc = f->crc;
		b->frames[b->count++] = frame;
		b->bytes += frame->pkt_len;
	}
	return c->rx ? LINE_FULL : LINE_INCOMPLETE;
}

/* Consumes and processes the PING or PONG at the start of c->rx, which may end the probe. */
static void heartbeat_receive(struct link_conn *c, struct line_frame f, uint64_t now_ns)
{
	uint32_t bytes = RP_FRAME_HEADER_BYTES + f.header.length;
	struct rp_frame_heartbeat beat;

	rp_frame_read(c->rx, &f.header, &beat, sizeof(beat));
	rp_chain_skip(&c->rx, bytes);
	c->received_crc = f.crc;
	consumed(c, bytes, now_ns);
	if (!heartbeat_frame(c->line, &f.header, beat.time_ns, now_ns) && link_conn_established(c))
		link_owner_lost(c, RP_LINK_DOWN_VIOLATION, now_ns);
	else if (c->state == LINK_PROBING && f.header.type == RP_FRAME_PONG &&
		 beat.time_ns == c->line->last_ping_ns)
		link_owner_proven(c, now_ns);
}

static void burst_deliver(struct link_conn *c, struct line_burst *b, uint64_t now_ns)
{
	struct rp_links *l = c->links;

	consumed(c, b->bytes, now_ns);
	l->counters.frames_received += b->count;
	c->line->heard_ns = now_ns;
	c->line->frames_received += b->count;
	if (unlikely(link_is_monitor(c->line->link)))
		l->on_monitor_frames(c, b->frames, b->count, now_ns);
	else
		l->ops.on_frames(l->ctx, c->line->peer->node, b->frames, b->count, now_ns);
}

/* Delivers the complete frames of c->rx. */
static void frames_receive(struct link_conn *c, uint64_t now_ns)
{
	struct rp_links *l = c->links;
	enum line_next stop = LINE_FULL;

	/* A callback may close the link, so check the state in every iteration. */
	while (c->state == LINK_UP && (stop == LINE_FULL || stop == LINE_HEARTBEAT)) {
		struct line_frame f = {0};
		struct line_burst b;

		b.count = 0;
		b.bytes = 0;
		stop = burst_cut(c, &b, &f);
		if (b.count > 0)
			burst_deliver(c, &b, now_ns);
		if (stop == LINE_HEARTBEAT && c->state == LINK_UP)
			heartbeat_receive(c, f, now_ns);
	}
	if (c->state != LINK_UP)
		return;
	if (stop == LINE_BAD) {
		link_owner_lost(c, RP_LINK_DOWN_VIOLATION, now_ns);
	} else if (stop == LINE_DAMAGED) {
		link_owner_damaged(c, now_ns);
	} else if (stop == LINE_STARVED) {
		l->counters.no_buffers++;
		c->rx_starved = true;
		link_arm_timer(l, now_ns + LINK_RETRY_NS);
	}
}

void link_line_receive(struct link_conn *c, uint64_t now_ns)
{
	c->rx_starved = false;
	do {
		if (c->tls && !decrypt_received(c, CACHED_BYTES, now_ns))
			return;
		frames_receive(c, now_ns);
	} while (unlikely(c->cipher) && c->state == LINK_UP && !c->rx_starved);
}

void link_line_probe(struct link_conn *c, uint64_t boot, uint64_t now_ns)
{
	struct rp_links *l = c->links;

	c->peer_boot = boot;
	link_checksum_begin(c);
	if (l->config.probe_bytes == 0) {
		link_owner_proven(c, now_ns);
		return;
	}
	c->state = LINK_PROBING;
	c->deadline_ns = now_ns + RP_MIN(l->config.dead_after_ns, l->config.handshake_grace_ns / 2);
	c->line->answered_ns = now_ns;
	c->line->ping_due = true;
	link_arm_timer(l, c->deadline_ns);
	link_line_mark(c->line);
}

void link_line_probe_receive(struct link_conn *c, uint64_t now_ns)
{
	c->rx_starved = false;
	if (c->tls && !decrypt_received(c, SIZE_MAX, now_ns))
		return;
	while (c->state == LINK_PROBING) {
		struct line_frame f = {0};
		enum line_next next = frame_peek(c, &f);

		if (next == LINE_INCOMPLETE)
			return;
		if (next == LINE_HEARTBEAT)
			heartbeat_receive(c, f, now_ns);
		else if (next == LINE_STREAM) /* The peer does not probe, and uses the link. */
			link_owner_proven(c, now_ns);
		else if (next == LINE_DAMAGED)
			link_owner_damaged(c, now_ns);
		else
			link_owner_lost(c, RP_LINK_DOWN_VIOLATION, now_ns);
	}
}

void link_line_probe_failed(struct link_conn *c, enum rp_link_down why, uint64_t now_ns)
{
	uint64_t began_ns = c->line->answered_ns;

	/* The side that times out first resets the connection, so a late reset is a timeout too. */
	if (now_ns - began_ns >= (c->deadline_ns - began_ns) / 2)
		link_handshake_fail(c, RP_LINK_REFUSAL_PROBE, now_ns);
	else
		link_owner_lost(c, why, now_ns);
}

/*
 * Returns the line for a queue's hash, or NULL unless the line has a usable connection of `bundle`.
 */
static struct link_line *line_for(
	const struct rp_links *l, uint64_t node, uint32_t bundle, uint32_t hash)
{
	const struct link_peer *p = link_peer_of(l, node);
	struct link_line *line = p ? p->lines[rp_hash_pick(hash, p->per_peer)] : NULL;

	if (!line || !line->conn || line->conn->bundle != bundle ||
		(line->conn->state != LINK_UP && line->conn->state != LINK_PROVEN))
		return NULL;
	return line;
}

void link_line_push(struct link_line *line, struct rte_mbuf *frame)
{
	line->waiting++;
	line->ring[line->tail++ & line->ring_mask] = frame;
	link_line_mark(line);
}

static int line_send(struct rp_links *l, uint64_t node, uint32_t bundle, uint32_t hash,
	struct rte_mbuf *frame, uint32_t frames_max)
{
	struct link_line *line = line_for(l, node, bundle, hash);

	if (!line) {
		l->counters.stale_frames++;
		return -ENOTCONN;
	}
	if (line->waiting >= frames_max) {
		l->counters.queue_full++;
		line->space_wanted = true;
		return -EAGAIN;
	}
	link_line_push(line, frame);
	return 0;
}

int rp_links_send(
	struct rp_links *l, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame)
{
	return line_send(l, node, bundle, hash, frame, l->config.peer_queue_frames);
}

int rp_links_send_posted(
	struct rp_links *l, uint64_t node, uint32_t bundle, uint32_t hash, struct rte_mbuf *frame)
{
	return line_send(l, node, bundle, hash, frame, l->config.posted_frames);
}

int rp_links_owner(const struct rp_links *l, uint64_t node, uint32_t hash)
{
	const struct link_peer *p = link_peer_of(l, node);

	return p && p->sending ? p->owners[rp_hash_pick(hash, p->per_peer)] : -ENOTCONN;
}

static void batch_add(struct link_line *line, struct rp_chain_batch *batch, struct rte_mbuf *frame)
{
	if (line->conn->is_checked)
		link_checksum_seal(line->conn, frame);
	rp_chain_join(batch, frame);
}

static bool batch_heartbeat(struct link_line *line, struct rp_chain_batch *batch,
	enum rp_frame_type type, uint64_t value)
{
	uint8_t bytes[HEARTBEAT_BYTES];
	const struct rp_frame_heartbeat beat = {.time_ns = value};
	const struct rp_frame_header h = {.type = (uint8_t)type, .length = sizeof(beat)};
	struct rte_mbuf *m;

	rp_frame_write(bytes, &h, &beat, sizeof(beat));
	m = rp_mbuf_from(line->peer->links->config.pool, bytes, sizeof(bytes));
	if (!m) {
		line->peer->links->counters.no_buffers++;
		link_line_mark(line);
		return false;
	}
	batch_add(line, batch, m);
	return true;
}

/* Starts an empty batch with the PINGs that pad a probe. Returns false if mbufs ran out. */
static bool batch_padding(struct link_line *line, struct rp_chain_batch *batch)
{
	for (uint32_t n = 0; n < line->peer->links->config.probe_bytes; n += HEARTBEAT_BYTES)
		if (!batch_heartbeat(line, batch, RP_FRAME_PING, 0))
			return false;
	return true;
}

/* Adds a PING, padded if the link is being probed. Returns false, with no batch, without mbufs. */
static bool batch_ping(struct link_line *line, struct rp_chain_batch *batch, uint64_t now_ns)
{
	bool probing = line->conn->state == LINK_PROBING;
	uint32_t crc_before = line->conn->sent_crc;

	if ((probing && !batch_padding(line, batch)) ||
		!batch_heartbeat(line, batch, RP_FRAME_PING, now_ns)) {
		line->conn->sent_crc = crc_before;
		rte_pktmbuf_free(batch->first);
		*batch = (struct rp_chain_batch){NULL, NULL};
		return false;
	}
	line->ping_due = false;
	line->pinged = true;
	line->last_ping_ns = now_ns;
	line->peer->links->counters.pings_sent += !probing;
	return true;
}

/* Heartbeats overtake the queued frames, so that a long queue does not look like a dead peer. */
static void batch_heartbeats(struct link_line *line, struct rp_chain_batch *batch, uint64_t now_ns)
{
	if (line->ping_due && !batch_ping(line, batch, now_ns))
		return;
	if (line->pong_due && batch_heartbeat(line, batch, RP_FRAME_PONG, line->pong_value))
		line->pong_due = false;
}

/*
 * Builds the next batch from due heartbeats and queued frames, or returns NULL if there are none.
 * The batch fits the transport's send space, except that the first mbuf is always included.
 */
static struct rte_mbuf *batch_make(struct link_line *line, uint64_t now_ns)
{
	struct rp_chain_batch batch = {NULL, NULL};
	struct rp_conn *conn = line->conn->conn;
	uint32_t bytes_max = 0;

	batch_heartbeats(line, &batch, now_ns);
	/* The send space matters only if there are frames to join. */
	if (line->waiting + (batch.first != NULL) > 1) {
		uint32_t space = conn->transport->ops->send_space(conn);

		bytes_max = RP_MIN(space, LINK_BATCH_BYTES_MAX);
	}
	while (line->head != line->tail) {
		struct rte_mbuf *frame = line->ring[line->head & line->ring_mask];

		if (batch.first &&
			(batch.first->pkt_len + frame->pkt_len > bytes_max ||
				batch.first->nb_segs + frame->nb_segs > LINK_BATCH_SEGMENTS_MAX))
			break;
		line->head++;
		line->waiting--;
		line->peer->links->counters.frames_sent++;
		line->frames_sent++;
		batch_add(line, &batch, frame);
	}
	return batch.first;
}

static bool has_output(const struct link_line *line)
{
	return line->head != line->tail || line->pending || line->ping_due || line->pong_due;
}

void link_line_flush(struct link_line *line, uint64_t now_ns)
{
	struct rp_links *l = line->peer->links;
	struct rp_conn *conn = line->conn->conn;

	while (!line->blocked && has_output(line)) {
		bool fresh = !line->pending;
		uint32_t n;
		int rc;

		if (fresh)
			line->pending = batch_make(line, now_ns);
		if (!line->pending)
			break;
		if (fresh && line->conn->tls) {
			line->pending = link_tls_seal(line->conn, line->pending);
			/* TLS records are numbered, so the link cannot survive a lost record. */
			if (!line->pending) {
				link_owner_lost(line->conn, RP_LINK_DOWN_NOMEM, now_ns);
				return;
			}
		}
		n = line->pending->pkt_len;
		rc = conn->transport->ops->send(conn, line->pending, now_ns);
		if (rc != 0) {
			/* Wait for on_writable(), or for on_close() after -EPIPE. */
			line->blocked = true;
			break;
		}
		line->pending = NULL;
		l->counters.sends_batched++;
		l->counters.sent_bytes += n;
		line->bytes_sent += n;
	}
	if (line->space_wanted && line->waiting <= l->config.peer_queue_frames / 2) {
		line->space_wanted = false;
		if (l->ops.on_space)
			l->ops.on_space(l->ctx, line->peer->node, now_ns);
	}
}

/* Detects a dead peer, schedules the next PING, and retries a receive that lacked mbufs. */
static void heartbeat(struct link_line *line, uint64_t now_ns)
{
	struct rp_links *l = line->peer->links;
	struct link_conn *c = line->conn;

	if (now_ns >= line->heard_ns + l->config.dead_after_ns) {
		link_owner_lost(c, RP_LINK_DOWN_DEAD, now_ns);
		return;
	}
	if (now_ns >= line->ping_at_ns) {
		bool is_answered = line->answered_ns >= line->last_ping_ns;
		unsigned factor =
			is_answered && line->loss.notice_score > 0 ? LINK_LOSS_PING_FACTOR : 1;

		line->ping_due = true;
		line->ping_at_ns = now_ns + l->config.heartbeat_ns / factor;
		link_line_mark(line);
		link_owner_check_path(c, now_ns);
		link_owner_check_loss(c, now_ns);
		if (line->conn != c)
			return;
	}
	link_arm_timer(l, RP_MIN(line->ping_at_ns, line->heard_ns + l->config.dead_after_ns));
	if (c->rx_starved) {
		link_conn_enter(c);
		link_line_receive(c, now_ns);
		link_conn_leave(c);
	}
}

/* Ends a probe that has timed out, and retries a receive that lacked mbufs. */
static void probe_poll(struct link_conn *c, uint64_t now_ns)
{
	link_conn_enter(c);
	if (c->deadline_ns <= now_ns) {
		link_line_probe_failed(c, RP_LINK_DOWN_TIMEOUT, now_ns);
	} else {
		link_arm_timer(c->links, c->deadline_ns);
		if (c->rx_starved)
			link_line_probe_receive(c, now_ns);
	}
	link_conn_leave(c);
}

void link_line_poll(struct link_line *line, uint64_t now_ns)
{
	struct link_conn *c = line->conn;

	if (c->state == LINK_UP)
		heartbeat(line, now_ns);
	else if (c->state == LINK_PROBING)
		probe_poll(c, now_ns);
	else if (c->state == LINK_PROVEN)
		return; /* the lead has a deadline for the whole bundle */
	else if (c->deadline_ns <= now_ns && c->state == LINK_DIALING)
		link_owner_dial_failed(c, now_ns);
	else if (c->deadline_ns <= now_ns)
		link_handshake_fail(c, RP_LINK_REFUSAL_TIMEOUT, now_ns);
	else
		link_arm_timer(line->peer->links, c->deadline_ns);
}
