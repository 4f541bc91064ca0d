/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sessions between nodes, so that a request ends at its requester though the dispatcher of its
 * reply queue dies.
 *
 * That dispatcher tells one other node, a witness, that a request lives, and later that it is over.
 * The requester waits for the first (gate.c). A node that hands a session over stays its witness,
 * and one whose client is shown an end notes that. All these are copies, and do nothing. When the
 * queue has another dispatcher they are sent there, as hearsay: that it is over wins, and what
 * lives ends by its time, if by nothing else. A session that is over is kept until its witnesses
 * know.
 *
 * On the wire it is a HANDOVER with KEEPS and a payload, of which docs/reference/wire-protocol.md
 * has the layout.
 */

#include <string.h>

#include <base/util/bytes.h>

#include "queue_priv.h"

#define SESSIONS_BYTES 8192
#define SESSIONS_FRAMES 8
#define SESSION_HEAD_BYTES 19

#define SESSION_OVER 0x01
#define SESSION_CANCELLED 0x02
#define SESSION_COPY 0x04
#define SESSION_HEARSAY 0x08

/* Words that did not go are said again after so long. */
#define WITNESS_AGAIN_NS (100 * RP_NS_PER_MS)

/* Of one session, as it came. */
struct session_word {
	uint64_t request, ends_ns;
	uint8_t flags;
	struct rp_span tail, name;
};

static void session_write(
	struct rp_writer *w, const struct session *s, uint8_t flags, uint64_t now_ns)
{
	rp_write_le64(w, s->request);
	rp_write_le64(w, s->ends_ns > now_ns ? (s->ends_ns - now_ns) / RP_NS_PER_MS : 0);
	rp_write_u8(w, (uint8_t)(flags | (s->over ? SESSION_OVER : 0) |
				 (s->cancelled ? SESSION_CANCELLED : 0)));
	rp_write_u8(w, s->tail_length);
	rp_write_bytes(w, s->tail, s->tail_length);
	rp_write_u8(w, s->name_length);
	rp_write_bytes(w, s->name, s->name_length);
}

static bool session_read(struct rp_reader *r, struct session_word *w, uint64_t now_ns)
{
	uint64_t left_ms;

	w->request = rp_read_le64(r);
	left_ms = rp_read_le64(r);
	w->ends_ns = now_ns + RP_MIN(left_ms, RP_PROCESS_LEFT_US_MAX / 1000) * RP_NS_PER_MS;
	w->flags = rp_read_u8(r);
	w->tail.length = rp_read_u8(r);
	w->tail.data = rp_read_bytes(r, w->tail.length);
	w->name.length = rp_read_u8(r);
	w->name.data = rp_read_bytes(r, w->name.length);
	return !r->bad && w->tail.length > 0 && w->request;
}

bool witness_send(struct rp_queues *qs, uint64_t to, struct rp_qmsg *m, const uint8_t *bytes,
	const uint8_t *end, uint64_t now_ns)
{
	m->payload = rp_mbuf_from(qs->config.pool, bytes, (size_t)(end - bytes));
	if (m->payload && peer_send(qs, to, m, now_ns) == 0)
		return true;
	rte_pktmbuf_free(m->payload);
	return false;
}

static bool sessions_send(struct rp_queues *qs, const struct queue *q, uint64_t to, uint64_t token,
	const uint8_t *bytes, const uint8_t *end, uint64_t now_ns)
{
	struct rp_qmsg m = qmsg_for(q, RP_QMSG_HANDOVER);

	m.flags = RP_QMSG_KEEPS;
	m.token = token;
	return witness_send(qs, to, &m, bytes, end, now_ns);
}

/* ---- to witnesses; `slot` is of qs->peers, from 1 ---- */

static bool is_witness(const struct session *s, unsigned slot)
{
	return s->witnesses[(slot - 1) / 64] >> (slot - 1) % 64 & 1;
}

static void witness_set(struct session *s, unsigned slot, bool is)
{
	if (is != is_witness(s, slot))
		s->witnesses[(slot - 1) / 64] ^= 1ull << (slot - 1) % 64;
}

bool session_has_witness(const struct session *s)
{
	uint64_t any = 0;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(s->witnesses); i++)
		any |= s->witnesses[i];
	return any != 0;
}

static void witnesses_later(struct rp_queues *qs, uint64_t now_ns)
{
	if (qs->witness_ns == RP_NEVER)
		qs->witness_ns = now_ns + WITNESS_AGAIN_NS;
	else
		qs->witness_again = true;
}

bool witness_tell(
	struct rp_queues *qs, struct session *s, unsigned slot, uint64_t token, uint64_t now_ns)
{
	uint8_t bytes[SESSION_HEAD_BYTES + RP_MESSAGE_KEY_BYTES_MAX + RP_NAME_BYTES_MAX];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));

	session_write(&w, s, SESSION_COPY, now_ns);
	if (!sessions_send(qs, s->q, qs->peers[slot].node, token, bytes, w.pos, now_ns)) {
		witnesses_later(qs, now_ns);
		return false;
	}
	COUNT(qs, s->q, replica_updates);
	witness_set(s, slot, !s->over);
	s->round = qs->witness_round;
	return true;
}

unsigned witness_choose(
	const struct rp_queues *qs, const struct queue *q, const struct session *s, uint64_t now_ns)
{
	uint64_t best_weight = 0;
	unsigned best = 0;

	for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
		uint64_t weight = (qs->peers[i].node ^ q->hash) * 0x9e3779b97f4a7c15ull;

		if (!peer_is_near(qs, q, &qs->peers[i]))
			continue;
		if (s && is_witness(s, i))
			return i;
		if (now_ns < qs->peers[i].mute_until_ns)
			weight = 0;
		if (weight >= best_weight) {
			best_weight = weight;
			best = i;
		}
	}
	return best;
}

void witnesses_tell(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	rp_list_unlink(&s->tell);
	if (s->over) {
		for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
			if (is_witness(s, i) && peer_is_near(qs, s->q, &qs->peers[i]))
				witness_tell(qs, s, i, 0, now_ns);
		}
	} else if (s->q->own && !s->native && s->round != qs->witness_round) {
		/* A Run needs none: its call ends with this node. */
		unsigned slot = witness_choose(qs, s->q, s, now_ns);

		if (slot)
			witness_tell(qs, s, slot, 0, now_ns);
	}
	session_file(qs, s, now_ns);
}

void witnesses_begin(struct rp_queues *qs, struct session *s, uint64_t from, uint64_t now_ns)
{
	const struct peer *p = peer_find(qs, from);

	if (is_self(qs, from))
		return; /* gate_open() */
	if (p && !s->native && peer_is_near(qs, s->q, p))
		witness_set(s, (unsigned)(p - qs->peers), true);
	witnesses_tell(qs, s, now_ns);
}

void witnesses_tell_soon(struct rp_queues *qs, struct session *s)
{
	if (rp_list_empty(&s->tell))
		rp_list_push_back(&qs->tells, &s->tell);
}

void witnesses_doubt(struct rp_queues *qs)
{
	if (!rp_list_empty(&qs->waits))
		qs->gate_ns = 0;
	qs->witness_round++;
	qs->witness_cursor = 0;
	qs->witness_ns = qs->sessions.used > 0 ? 0 : RP_NEVER;
}

static void witness_look(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	if (s->over ? !session_has_witness(s) : s->round == qs->witness_round)
		return;
	/* Its dispatcher may have started again, and have taken the epoch that it had. */
	s->copy = false;
	witnesses_tell(qs, s, now_ns);
}

bool witnesses_poll(struct rp_queues *qs, uint64_t now_ns)
{
	for (unsigned i = 0; i < POLL_BUDGET && !rp_list_empty(&qs->tells); i++)
		witnesses_tell(qs, rp_list_entry(qs->tells.next, struct session, tell), now_ns);
	for (unsigned i = 0; i < POLL_BUDGET && qs->witness_ns <= now_ns; i++) {
		struct session *s;

		if (qs->witness_cursor >= qs->sessions.fresh) {
			qs->witness_ns = qs->witness_again ? now_ns + WITNESS_AGAIN_NS : RP_NEVER;
			qs->witness_again = false;
			qs->witness_cursor = 0;
		} else if ((s = slab_at(&qs->sessions, qs->witness_cursor++))) {
			witness_look(qs, s, now_ns);
		}
	}
	return !rp_list_empty(&qs->tells) || qs->witness_ns <= now_ns;
}

/* ---- to another dispatcher ---- */

/* How many fit: `taken`, which go. */
static uint32_t sessions_pack(
	const struct queue *q, struct rp_writer *w, struct session **taken, uint64_t now_ns)
{
	const struct rp_list *n;
	uint32_t count = 0;

	rp_list_foreach (n, &q->more->sessions) {
		struct session *s = rp_list_entry(n, struct session, link);

		/* Of what is here still it goes when that has gone. */
		if (s->messages > 0)
			continue;
		if (w->end - w->pos < SESSION_HEAD_BYTES + s->tail_length + s->name_length)
			break;
		session_write(w, s, s->hearsay ? SESSION_HEARSAY : 0, now_ns);
		taken[count++] = s;
	}
	return count;
}

/* The dispatcher has it. */
static void session_to_copy(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	const struct rp_queue_run_event e = {.request = s->request, .end = true};

	/* A requester of this node hears of it from nobody any more. */
	if (s->native && !s->over)
		qs->ops.run_event(qs->ctx, &e);
	s->copy = s->hearsay = true;
	s->native = false;
	s->bytes = 0;
	s->round = qs->witness_round;
	memset(s->witnesses, 0, sizeof(s->witnesses));
	session_file(qs, s, now_ns);
}

bool sessions_hand_over(struct rp_queues *qs, struct queue *q, uint64_t to, uint64_t now_ns)
{
	struct session *taken[SESSIONS_BYTES / SESSION_HEAD_BYTES];
	const struct peer *p = peer_find(qs, to);

	for (unsigned i = 0; q->more && !rp_list_empty(&q->more->sessions); i++) {
		uint8_t bytes[SESSIONS_BYTES];
		struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));
		uint32_t count;

		if (i == SESSIONS_FRAMES || !p || p->lost)
			return false;
		count = sessions_pack(q, &w, taken, now_ns);
		if (count == 0)
			break;
		if (!sessions_send(qs, q, to, 0, bytes, w.pos, now_ns))
			return false;
		for (uint32_t k = 0; k < count; k++)
			session_to_copy(qs, taken[k], now_ns);
	}
	return true;
}

/* It is this node's from now on. Word that it is over, or its end, may be on the way still. */
static void session_adopt(struct rp_queues *qs, struct session *s, uint64_t now_ns)
{
	if (!s->over)
		s->ends_ns = RP_MAX(s->ends_ns, now_ns + SESSION_AGAIN_NS);
	witnesses_tell_soon(qs, s);
}

void sessions_follow(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	struct rp_list all;

	if (!q->more)
		return;
	rp_list_init(&all);
	rp_list_splice_back(&all, &q->more->sessions);
	rp_list_splice_back(&all, &q->more->copies);
	while (!rp_list_empty(&all)) {
		struct session *s = rp_list_entry(all.next, struct session, link);

		s->copy = false;
		s->round = 0;
		if (q->own)
			session_adopt(qs, s, now_ns);
		session_file(qs, s, now_ns);
	}
	/* A move hands them over behind their messages. */
	if (!q->own && (!q->move || q->move->claiming))
		sessions_hand_over(qs, q, q->dispatcher, now_ns);
}

/* ---- from other nodes ---- */

/* Two requests with one tail, of which one is past: the word is of the later one. */
static bool word_displaces(const struct session *s, const struct session_word *w)
{
	return s->hearsay && s->messages == 0 &&
	       (!(w->flags & SESSION_HEARSAY) || (s->over && !(w->flags & SESSION_OVER)));
}

/* What is known of that request now; NULL: it is past, or there is no room. */
static struct session *session_merge(
	struct rp_queues *qs, struct queue *q, const struct session_word *w, uint64_t now_ns)
{
	struct session *s = session_find(qs, q, w->tail);
	bool hearsay = w->flags & (SESSION_COPY | SESSION_HEARSAY);

	if (s && s->request != w->request) {
		if (!word_displaces(s, w))
			return NULL;
		session_free(qs, s);
		s = NULL;
	}
	if (s)
		hearsay &= s->hearsay;
	else if (!(s = session_new(qs, q, w->tail, w->name, w->request, w->ends_ns, now_ns)))
		return NULL;
	/* One that an output made before it came knows neither its queue nor its time. */
	if (s->name_length == 0 && w->name.length > 0) {
		uint8_t *copy =
			blob_get(&qs->session_blobs, w->name.data, (uint32_t)w->name.length);

		if (copy) {
			s->name = copy;
			s->name_length = (uint8_t)w->name.length;
		}
	}
	s->ends_ns = RP_MAX(s->ends_ns, w->ends_ns);
	s->hearsay = hearsay;
	s->cancelled |= (w->flags & SESSION_CANCELLED) != 0;
	s->over |= (w->flags & SESSION_OVER) != 0;
	return s;
}

static void session_take(struct rp_queues *qs, struct queue *q, unsigned slot,
	const struct session_word *w, uint64_t now_ns)
{
	struct session *s = session_merge(qs, q, w, now_ns);
	bool over = w->flags & SESSION_OVER;

	if (!s)
		return;
	if ((w->flags & SESSION_COPY) && q->dispatcher == qs->peers[slot].node &&
		s->messages == 0 && s->over == over && s->hearsay) {
		session_to_copy(qs, s, now_ns);
		return;
	}
	s->copy = false;
	if (q->own) {
		witness_set(s, slot, !over);
		s->round = qs->witness_round;
		session_adopt(qs, s, now_ns);
	}
	session_file(qs, s, now_ns);
}

/* The dispatcher's own word comes by another way, and may die with it. */
void witness_opened(struct rp_queues *qs, const struct message *open, uint64_t now_ns)
{
	const struct session_word w = {
		.request = open->process.request,
		.ends_ns = session_ends_ns(qs, process_for(open, now_ns).left_us, now_ns),
		.flags = SESSION_COPY,
		.tail = {rte_pktmbuf_mtod(open->payload, const uint8_t *), open->tail_length},
		.name = message_meta(open).reply_to,
	};
	const struct session *s = session_find(qs, open->q, w.tail);
	const struct peer *p = peer_find(qs, open->target);

	if (p && !(open->process.flags & RP_PROCESS_NATIVE) && !(s && s->request == w.request))
		session_take(qs, open->q, (unsigned)(p - qs->peers), &w, now_ns);
}

void session_heard_over(struct rp_queues *qs, struct queue *q, struct rp_span tail,
	uint64_t request, uint64_t now_ns)
{
	const struct session_word w = {.request = request,
		.ends_ns = now_ns,
		.flags = SESSION_OVER | SESSION_HEARSAY,
		.tail = tail};
	struct session *s = session_find(qs, q, tail);

	if ((s && s->over) || !(s = session_merge(qs, q, &w, now_ns)))
		return;
	s->copy = false;
	witnesses_tell(qs, s, now_ns);
}

static void session_unsaid(struct rp_queues *qs, struct queue *q, unsigned slot,
	const struct session_word *w, uint64_t now_ns)
{
	struct session *s = session_find(qs, q, w->tail);

	if (!s || s->request != w->request)
		return;
	if (w->flags & SESSION_COPY)
		witness_set(s, slot, true);
	else if (!(w->flags & SESSION_HEARSAY))
		s->hearsay = false;
	s->copy = false;
	s->round = 0;
	session_file(qs, s, now_ns);
	witnesses_later(qs, now_ns);
}

void sessions_receive(struct rp_queues *qs, struct queue *q, uint64_t node, bool lost,
	const struct rte_mbuf *payload, uint64_t now_ns)
{
	const struct peer *p = is_self(qs, node) ? NULL : peer_get(qs, node);
	uint8_t bytes[SESSIONS_BYTES];
	struct rp_reader r =
		rp_reader_of(bytes, rp_mbuf_copy_out(payload, 0, bytes, sizeof(bytes)));
	struct session_word w;

	while (p && session_read(&r, &w, now_ns)) {
		if (lost)
			session_unsaid(qs, q, (unsigned)(p - qs->peers), &w, now_ns);
		else
			session_take(qs, q, (unsigned)(p - qs->peers), &w, now_ns);
	}
	/* Of a former dispatcher: the present one would not know whom to tell that it is over. */
	if (!lost && !q->own && q->dispatcher != node && !is_self(qs, q->dispatcher) &&
		q->dispatcher && (!q->move || q->move->claiming))
		sessions_hand_over(qs, q, q->dispatcher, now_ns);
}
