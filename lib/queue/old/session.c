/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Process requests at the dispatcher of their reply queue. A session begins before its request is
 * put (OPEN), takes outputs in their order as long as its requester reads, and takes one end. Who
 * has ended stays known for a while, so that what comes late is refused. An end that nobody tells
 * of in time is told here. What other nodes know of it is in witness.c.
 */

#include <string.h>

#include <model/job_meta.h>

#include "queue_priv.h"

/* One that has ended is remembered for so long beyond its time. */
#define MEMORY_NS (60 * RP_NS_PER_S)
/* Hearsay that one lives is forgotten well before anybody forgets that it has ended. */
#define HEARSAY_NS (MEMORY_NS / 2)

static struct rp_span head_of(const struct rte_mbuf *payload, uint16_t tail_length)
{
	return (struct rp_span){rte_pktmbuf_mtod(payload, const uint8_t *), tail_length};
}

static struct session **session_bucket(
	const struct rp_queues *qs, const struct queue *q, struct rp_span tail)
{
	uint64_t h = (rp_queue_hash(tail.data, tail.length) ^ (uint64_t)q->hash << 32) *
		     0x9e3779b97f4a7c15ull;

	return &qs->session_table[(h >> 32) & qs->session_mask];
}

struct session *session_find(const struct rp_queues *qs, const struct queue *q, struct rp_span tail)
{
	struct session *s;

	if (!q->more || q->more->session_count == 0)
		return NULL;
	s = *session_bucket(qs, q, tail);
	while (s && !(s->q == q && s->tail_length == tail.length &&
			    memcmp(s->tail, tail.data, tail.length) == 0))
		s = s->hash_next;
	return s;
}

/* A consumer may take outputs beyond its prefetch while there are some to come. */
static void consumers_update(struct rp_queues *qs, struct queue *q)
{
	struct rp_list *n;

	rp_list_foreach (n, &q->consumers)
		consumer_update(qs, rp_list_entry(n, struct consumer, link));
}

static void session_arm(struct rp_queues *qs, struct session *s, uint64_t at_ns, uint64_t now_ns)
{
	rp_wheel_del(&qs->session_wheel, &s->due);
	rp_wheel_advance(&qs->session_wheel, now_ns);
	rp_wheel_add(&qs->session_wheel, &s->due, at_ns);
}

static uint64_t session_due_ns(const struct session *s, uint64_t now_ns)
{
	if (!s->copy && !s->q->own)
		return now_ns + SESSION_AGAIN_NS;
	if (session_has_ended(s))
		return RP_MAX(s->ends_ns, now_ns) + MEMORY_NS;
	if (s->copy)
		return s->ends_ns + HEARSAY_NS;
	return s->cancelled ? RP_MIN(s->ends_ns, now_ns + SESSION_AGAIN_NS) : s->ends_ns;
}

void session_file(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	rp_list_unlink(&s->link);
	rp_list_push_back(s->copy ? &s->q->more->copies : &s->q->more->sessions, &s->link);
	rp_list_unlink(&s->old);
	if (s->over && s->messages == 0 && !session_has_witness(s))
		rp_list_push_back(&qs->ended, &s->old);
	else if (s->copy)
		rp_list_push_back(&qs->copies, &s->old);
	session_arm(qs, s, session_due_ns(s, now_ns), now_ns);
}

void session_free(struct rp_queues *qs, struct session *s)
{
	struct rp_span tail = {s->tail, s->tail_length};
	struct session **at = session_bucket(qs, s->q, tail);

	RP_ASSERT(s->messages == 0);
	while (*at != s)
		at = &(*at)->hash_next;
	*at = s->hash_next;
	rp_list_unlink(&s->link);
	rp_list_unlink(&s->old);
	rp_list_unlink(&s->room);
	rp_list_unlink(&s->tell);
	rp_wheel_del(&qs->session_wheel, &s->due);
	blob_put(&qs->session_blobs, s->tail, s->tail_length);
	blob_put(&qs->session_blobs, s->name, s->name_length);
	if (--s->q->more->session_count == 0)
		consumers_update(qs, s->q);
	slab_put(&qs->sessions, s);
}

/* The one that ended first is forgotten before there is no room for another; else a copy. */
static struct session *session_get(struct rp_queues *qs)
{
	struct session *s = slab_get(&qs->sessions);
	const struct rp_list *old = rp_list_empty(&qs->ended) ? &qs->copies : &qs->ended;

	if (s || rp_list_empty(old))
		return s;
	session_free(qs, rp_list_entry(old->next, struct session, old));
	return slab_get(&qs->sessions);
}

uint64_t session_ends_ns(const struct rp_queues *qs, uint64_t left_us, uint64_t now_ns)
{
	return now_ns + RP_MIN(left_us, RP_PROCESS_LEFT_US_MAX) * RP_NS_PER_US +
	       qs->config.guard_ns;
}

struct session *session_new(struct rp_queues *qs, struct queue *q, struct rp_span tail,
	struct rp_span name, uint64_t request, uint64_t ends_ns, uint64_t now_ns)
{
	struct queue_more *more = queue_more(qs, q);
	struct session *s = session_get(qs), **bucket;

	if (!s)
		return NULL;
	rp_list_init(&s->old);
	rp_list_init(&s->room);
	rp_list_init(&s->tell);
	s->tail = blob_get(&qs->session_blobs, tail.data, (uint32_t)tail.length);
	s->name = blob_get(&qs->session_blobs, name.data, (uint32_t)name.length);
	if (!s->tail || !s->name) {
		blob_put(&qs->session_blobs, s->tail, s->tail ? (uint32_t)tail.length : 0);
		blob_put(&qs->session_blobs, s->name, s->name ? (uint32_t)name.length : 0);
		slab_put(&qs->sessions, s);
		return NULL;
	}
	s->tail_length = (uint8_t)tail.length;
	s->name_length = (uint8_t)name.length;
	s->q = q;
	s->request = request;
	s->ends_ns = ends_ns;
	rp_list_init(&s->link);
	rp_wheel_node_init(&s->due);
	bucket = session_bucket(qs, q, tail);
	s->hash_next = *bucket;
	*bucket = s;
	session_file(qs, s, now_ns);
	if (q->own)
		COUNT(qs, q, reply_streams);
	if (more->session_count++ == 0)
		consumers_update(qs, q);
	return s;
}

void sessions_free(struct rp_queues *qs, struct queue *q)
{
	if (!q->more)
		return;
	rp_list_splice_back(&q->more->sessions, &q->more->copies);
	while (!rp_list_empty(&q->more->sessions))
		session_free(qs, rp_list_entry(q->more->sessions.next, struct session, link));
}

/*
 * What is known of the tail, where word of that request comes. If that is nothing, or hearsay of an
 * earlier one, the dispatcher that knew of it is dead: it begins here. NULL: there is no room.
 */
static struct session *session_need(struct rp_queues *qs, struct queue *q, struct rp_span tail,
	uint64_t request, uint64_t left_us, uint64_t now_ns)
{
	struct session *s = session_find(qs, q, tail);

	if (s && (s->request == request || !s->hearsay || !s->over || s->messages > 0))
		return s;
	if (s)
		session_free(qs, s);
	s = session_new(qs, q, tail, (struct rp_span){0}, request,
		session_ends_ns(qs, left_us, now_ns), now_ns);
	if (s)
		witnesses_tell_soon(qs, s);
	return s;
}

static void session_over(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	s->over = true;
	witnesses_tell(qs, s, now_ns);
}

void session_shown(struct rp_queues *qs, struct queue *q, struct rp_span tail, uint64_t request,
	uint64_t now_ns)
{
	struct session *s = session_need(qs, q, tail, request, 0, now_ns);

	if (!s || s->request != request)
		return;
	/* Its dispatcher hears of it by the report, and the next one by the copy. */
	if (!q->own && s->name_length == 0 && s->messages == 0 && !session_has_witness(s))
		s->copy = s->hearsay = true;
	session_over(qs, s, now_ns);
}

bool session_is_past(const struct rp_queues *qs, const struct queue *q,
	const struct rte_mbuf *payload, uint16_t tail_length, uint64_t request,
	const struct message *m)
{
	const struct session *s = session_find(qs, q, head_of(payload, tail_length));

	return s && s->request == request &&
	       (s->over || (m && s->last && s->last != m &&
				   (m->process.kind == RP_PROCESS_END || m->idx > s->last->idx)));
}

/* ---- what comes ---- */

static bool has_listener(const struct queue *q)
{
	struct rp_list *n;

	rp_list_foreach (n, &q->consumers) {
		const struct consumer *c = rp_list_entry(n, struct consumer, link);

		if (c->host || c->life || c->record_node)
			return true;
	}
	return false;
}

static enum rp_qstatus session_open(struct rp_queues *qs, struct queue *q, uint64_t from,
	const struct rp_qmsg_process *p, const struct rte_mbuf *payload, uint16_t tail_length,
	uint64_t now_ns)
{
	struct rp_span tail = head_of(payload, tail_length);
	struct rp_span bytes = {
		rte_pktmbuf_mtod_offset(payload, const uint8_t *, tail_length), p->meta_length};
	struct session *s = session_find(qs, q, tail);
	struct rp_meta meta = {0};

	/* What the former dispatcher knows of is on its way here. */
	if (q->move && q->move->from) {
		COUNT(qs, q, refused_dispatcher);
		return RP_Q_STALL;
	}
	if (p->left_us == 0) {
		COUNT(qs, q, refused_deadline);
		return RP_Q_DEADLINE;
	}
	if (s && s->request == p->request)
		return RP_Q_OK;
	if (s && (!s->over || s->messages > 0)) {
		COUNT(qs, q, refused_exists);
		return RP_Q_EXISTS;
	}
	if (s)
		session_free(qs, s);
	rp_meta_read(&meta, bytes);
	s = session_new(qs, q, tail, meta.reply_to, p->request,
		session_ends_ns(qs, p->left_us, now_ns), now_ns);
	if (!s) {
		COUNT(qs, q, refused_limit);
		return RP_Q_LIMIT;
	}
	s->native = p->flags & RP_PROCESS_NATIVE;
	witnesses_begin(qs, s, from, now_ns);
	return RP_Q_OK;
}

static enum rp_qstatus refuse(struct rp_queues *qs, struct queue *q)
{
	COUNT(qs, q, response_chunks_refused);
	return RP_Q_NOT_LIVE;
}

/* The requester is this node's own: it gets it at once, or its worker waits. */
static enum rp_qstatus session_pass(struct rp_queues *qs, struct session *s,
	const struct rp_qmsg_process *p, struct rte_mbuf *payload, uint16_t tail_length)
{
	struct rp_queue_run_event e = {
		.request = s->request,
		.end = p->kind == RP_PROCESS_END,
		.tail_length = tail_length,
		.meta_length = p->meta_length,
		.payload = payload,
	};

	payload_share(payload);
	if (qs->ops.run_event(qs->ctx, &e) == 0)
		return RP_Q_OK;
	rte_pktmbuf_free(payload);
	COUNT(qs, s->q, response_chunks_deferred);
	return e.end ? RP_Q_STALL : RP_Q_BUSY;
}

static bool has_room(const struct rp_queues *qs, const struct session *s, uint32_t bytes)
{
	return s->bytes == 0 || s->bytes + bytes <= qs->config.output_credit;
}

static struct rp_span meta_of(
	const struct rte_mbuf *payload, uint16_t tail_length, uint16_t meta_length)
{
	return (struct rp_span){
		rte_pktmbuf_mtod_offset(payload, const uint8_t *, tail_length), meta_length};
}

/* Not so: one that stands before it was refused. */
static bool is_in_turn(const struct session *s, struct rp_span meta)
{
	uint32_t stream, number;

	return !rp_meta_number_read(meta, &stream, &number) || number == 1 ||
	       (s->stream == stream && s->number + 1 == number);
}

static void session_took(struct session *s, struct rp_span meta)
{
	if (!rp_meta_number_read(meta, &s->stream, &s->number))
		s->stream = s->number = 0;
}

void session_waits(struct rp_queues *qs, struct queue *q, const struct rte_mbuf *payload,
	uint16_t tail_length, uint64_t node)
{
	struct session *s = session_find(qs, q, head_of(payload, tail_length));

	if (s)
		s->waiter = node;
}

/* Half of what it may have unread is free. */
static void session_look_for_room(struct rp_queues *qs, struct session *s)
{
	if (s->waiter && s->bytes <= qs->config.output_credit / 2 && rp_list_empty(&s->room))
		rp_list_push_back(&qs->rooms, &s->room);
}

static void session_tell_room(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	struct rp_qmsg m = qmsg_for(s->q, RP_QMSG_ACCEPTED);
	uint64_t node = s->waiter;

	s->waiter = 0;
	m.alloc_node = s->request;
	if (!is_self(qs, node))
		/* Should it be lost, it is asked for. */
		peer_send(qs, node, &m, now_ns);
	else if (qs->ops.output_room)
		qs->ops.output_room(qs->ctx, s->request);
}

static enum rp_qstatus session_output(struct rp_queues *qs, struct session *s,
	const struct rp_qmsg_process *p, struct rte_mbuf *payload, uint16_t tail_length,
	bool *consumed, uint64_t now_ns)
{
	struct rp_span meta = meta_of(payload, tail_length, p->meta_length);
	uint32_t bytes = payload->pkt_len - p->meta_length;
	enum rp_qstatus status = RP_Q_OK;

	if (s->cancelled)
		return refuse(qs, s->q);
	if (!is_in_turn(s, meta) || !has_room(qs, s, bytes)) {
		COUNT(qs, s->q, response_chunks_deferred);
		return RP_Q_BUSY;
	}
	*consumed = s->native || p->kind == RP_PROCESS_PROBE;
	if (p->kind == RP_PROCESS_PROBE)
		return RP_Q_OK;
	if (s->native) {
		status = session_pass(qs, s, p, payload, tail_length);
		s->bytes += status == RP_Q_OK ? bytes : 0;
		if (status == RP_Q_OK)
			session_took(s, meta);
	}
	if (status == RP_Q_OK)
		COUNT(qs, s->q, response_chunks);
	return status;
}

static enum rp_qstatus session_last(struct rp_queues *qs, struct session *s,
	const struct rp_qmsg_process *p, struct rte_mbuf *payload, uint16_t tail_length,
	bool *consumed, uint64_t now_ns)
{
	enum rp_qstatus status = RP_Q_OK;

	if (s->native) {
		*consumed = true;
		status = session_pass(qs, s, p, payload, tail_length);
	} else if (s->cancelled && !has_listener(s->q)) {
		*consumed = true;
		COUNT(qs, s->q, job_outcomes_unread);
	}
	if (status == RP_Q_OK && *consumed)
		session_over(qs, s, now_ns);
	return status;
}

enum rp_qstatus session_admit(struct rp_queues *qs, struct queue *q, uint64_t from,
	const struct rp_qmsg_process *p, struct rte_mbuf *payload, uint16_t tail_length,
	bool *consumed, uint64_t now_ns)
{
	struct rp_span tail = head_of(payload, tail_length);
	struct session *s;

	*consumed = false;
	if (p->kind == RP_PROCESS_REQUEST)
		return RP_Q_OK;
	if (p->kind == RP_PROCESS_OPEN) {
		*consumed = true;
		return session_open(qs, q, from, p, payload, tail_length, now_ns);
	}
	s = session_find(qs, q, tail);
	/* Whoever does not hold the request has nothing to say in its name. */
	if (p->kind == RP_PROCESS_PLAIN)
		return s ? refuse(qs, q) : RP_Q_OK;
	/* What is to be closed is on its way here. */
	if (p->kind == RP_PROCESS_CLOSE && !s && q->move && q->move->from) {
		COUNT(qs, q, refused_dispatcher);
		return RP_Q_STALL;
	}
	if (p->kind == RP_PROCESS_CLOSE) {
		*consumed = true;
		s = session_need(qs, q, tail, p->request, p->left_us, now_ns);
		if (s && s->request == p->request && s->messages == 0)
			session_over(qs, s, now_ns);
		return RP_Q_OK;
	}
	/* Whether it has ended is on its way here. */
	if ((!s || s->hearsay) && q->move && q->move->from) {
		COUNT(qs, q, response_chunks_deferred);
		return p->kind == RP_PROCESS_END ? RP_Q_STALL : RP_Q_BUSY;
	}
	s = session_need(qs, q, tail, p->request, p->left_us, now_ns);
	if (!s) {
		COUNT(qs, q, refused_limit);
		return RP_Q_LIMIT;
	}
	if (session_has_ended(s) || s->request != p->request)
		return refuse(qs, q);
	if (p->kind == RP_PROCESS_END)
		return session_last(qs, s, p, payload, tail_length, consumed, now_ns);
	return session_output(qs, s, p, payload, tail_length, consumed, now_ns);
}

void session_add(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	struct rp_span tail = head_of(m->payload, m->tail_length);
	struct session *s;

	if (lane_class_of(m) != LANE_OUTPUT)
		return;
	s = m->process.kind == RP_PROCESS_END
		    ? session_need(qs, m->q, tail, m->process.request, 0, now_ns)
		    : session_find(qs, m->q, tail);
	if (!s || s->request != m->process.request)
		return;
	m->session = s;
	if (m->process.kind == RP_PROCESS_OUTPUT)
		session_took(s, meta_of(m->payload, m->tail_length, m->process.meta_length));
	else if (!s->last)
		s->last = m;
	s->messages++;
	s->bytes += m->bytes;
	rp_list_unlink(&s->old);
}

void session_remove(struct rp_queues *qs, struct message *m)
{
	struct session *s = m->session;

	if (likely(!s))
		return;
	m->session = NULL;
	s->bytes -= m->bytes;
	s->messages--;
	if (s->last == m) {
		s->last = NULL;
		s->over |= !m->handed;
	}
	if (s->over || m->handed)
		witnesses_tell_soon(qs, s);
	session_look_for_room(qs, s);
}

void rp_queue_run_read(struct rp_queues *qs, struct rp_span name, struct rp_span tail,
	uint32_t bytes, uint64_t now_ns)
{
	struct queue *q = queue_find(qs, name);
	struct session *s = q ? session_find(qs, q, tail) : NULL;

	if (!s || !s->native)
		return;
	s->bytes -= RP_MIN(s->bytes, (uint64_t)bytes);
	session_look_for_room(qs, s);
}

/* ---- time ---- */

static void session_cancel(struct rp_queues *qs, struct session *s)
{
	s->cancelled = true;
	qs->ops.cancel(qs->ctx, (struct rp_span){s->name, s->name_length},
		(struct rp_span){s->tail, s->tail_length}, s->request);
}

void sessions_look(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	struct rp_list *n;

	if (!q->own || q->more->session_count == 0 || has_listener(q))
		return;
	rp_list_foreach (n, &q->more->sessions) {
		struct session *s = rp_list_entry(n, struct session, link);

		if (session_has_ended(s) || s->cancelled || s->hearsay || s->native ||
			s->name_length == 0)
			continue;
		session_cancel(qs, s);
		session_arm(qs, s, RP_MIN(s->ends_ns, now_ns + SESSION_AGAIN_NS), now_ns);
	}
}

/* Nobody has told how it ended. */
static void session_expire(struct rp_queues *qs, struct session *s)
{
	const struct rp_queue_process_end end = {
		.name = {s->name, s->name_length},
		.reply_to = queue_name(s->q),
		.tail = {s->tail, s->tail_length},
		.request = s->request,
		.death = s->cancelled ? RP_QUEUE_DEATH_CANCELLED : RP_QUEUE_DEATH_DEADLINE,
	};

	if (qs->ops.process_end(qs->ctx, 0, &end) == 0)
		COUNT(qs, s->q, reply_streams_expired);
}

/* Somebody who would be shown its end is within reach. */
static bool is_heard(struct rp_queues *qs, const struct session *s)
{
	struct rp_list *n;

	rp_list_foreach (n, &s->q->consumers) {
		const struct consumer *c = rp_list_entry(n, struct consumer, link);
		const struct peer *p = peer_find(qs, c->node);

		if (c->life && p && !p->lost && c->match_length <= s->tail_length &&
			(c->match_length == 0 || memcmp(c->match, s->tail, c->match_length) == 0))
			return true;
	}
	return false;
}

static bool is_forgotten(const struct session *s, uint64_t now_ns)
{
	if (s->messages > 0)
		return false;
	if (s->over)
		return now_ns >= s->ends_ns + MEMORY_NS;
	return s->hearsay && now_ns >= s->ends_ns + HEARSAY_NS;
}

static void session_due(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	struct queue *q = s->q;

	if (is_forgotten(s, now_ns)) {
		if (q->own && !s->over)
			COUNT(qs, q, job_outcomes_unread);
		session_free(qs, s);
		return;
	}
	session_file(qs, s, now_ns);
	if (!q->own && !s->copy && q->dispatcher && !is_self(qs, q->dispatcher))
		sessions_hand_over(qs, q, q->dispatcher, now_ns);
	if (!q->own || session_has_ended(s))
		return;
	if (now_ns < s->ends_ns) {
		if (s->cancelled)
			session_cancel(qs, s);
		return;
	}
	/* Its requester may be behind a cut, with the node that had it, and have its answer. */
	if (!s->hearsay || is_heard(qs, s))
		session_expire(qs, s);
	session_arm(qs, s, now_ns + SESSION_AGAIN_NS, now_ns);
}

bool sessions_poll(struct rp_queues *qs, uint64_t now_ns)
{
	for (unsigned i = 0; i < POLL_BUDGET && !rp_list_empty(&qs->rooms); i++)
		session_tell_room(qs,
			rp_list_entry(rp_list_pop_front(&qs->rooms), struct session, room), now_ns);
	rp_wheel_advance(&qs->session_wheel, now_ns);
	for (unsigned i = 0; i < POLL_BUDGET; i++) {
		struct rp_wheel_node *n = rp_wheel_pop(&qs->session_wheel);

		if (!n)
			return !rp_list_empty(&qs->rooms);
		session_due(qs, RP_CONTAINER_OF(n, struct session, due), now_ns);
	}
	return true;
}
