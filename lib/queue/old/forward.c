/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The producer's node, and the dispatcher that takes its forwards. Messages leave in order; one
 * that may have arrived somewhere is asked for there, with REPEAT, as long as that node lives;
 * nothing newer overtakes it. A forward is known by (producer's node, its boot, sequence).
 */

#include <errno.h>
#include <string.h>

#include "trace_priv.h"

/* Ages of more than a thousand years are no ages. */
#define AGE_MAX_US (1ull << 54)
/* A put that waited for longer is forwarded with its age. */
#define AGE_TOLD_NS RP_NS_PER_MS

void put_answer(struct rp_queues *qs, struct message *m, enum rp_qstatus status)
{
	const struct rp_queue_answer answer = {.status = status, .idx = m->idx};

	if (m->answered)
		return;
	m->answered = true;
	qs->ops.answer(qs->ctx, m->token, &answer);
}

/* ---- leaving ---- */

static void unsent_append(struct message *m)
{
	struct queue *q = m->q;

	m->state = MESSAGE_UNSENT;
	m->order = ++q->order;
	q->unsent_count++;
	rp_list_push_back(&q->unsent, &m->link);
}

void forward_put(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	unsent_append(m);
	m->origin_seq = m->order;
	foreign_check(qs, m, now_ns);
	queue_work(qs, m->q);
}

void message_unhand(struct rp_queues *qs, struct message *m, bool back)
{
	if (likely(!m->handed))
		return;
	m->handed = false;
	if (back)
		COUNT(qs, m->q, transfers_returned);
	RP_ASSERT(m->q->handing > 0);
	m->q->handing--;
	qs->handing--;
}

void forward_hand_over(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	m->was_idx = m->idx;
	m->was_alloc = m->alloc_node;
	trace_last(qs, m, RP_QUEUE_STEP_HANDED, m->q->dispatcher, "", now_ns);
	m->handed = true;
	message_unindexed(qs, m);
	producer_forget(qs, m);
	m->q->handing++;
	qs->handing++;
	m->repeat = false;
	m->target = 0;
	COUNT(qs, m->q, transferred);
	unsent_append(m);
	queue_work(qs, m->q);
}

bool forward_hand_over_as_is(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	const struct consumer *c = m->consumer;
	struct binding *b = slab_get(&qs->bindings);

	if (!b)
		return false;
	b->idx = m->idx;
	b->alloc_node = m->alloc_node;
	if (c) {
		settle_doubt(qs, m, now_ns);
		b->mod_revision = m->seen ? m->mod_revision : 0;
		b->node = c->node;
		b->life = c->life;
		memcpy(b->uuid, c->uuid, RP_UUID_BYTES);
		dispatch_unbind(qs, m);
	} else if (m->state == MESSAGE_WAITING) {
		waiting_remove(qs, m);
	} else {
		aside_remove(qs, m);
	}
	m->binding = b;
	forward_hand_over(qs, m, now_ns);
	return true;
}

void forward_follow(struct rp_queues *qs, const struct consumer *c, uint64_t node)
{
	struct rp_list *lists[] = {&c->q->sent, &c->q->unsent}, *n;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(lists) && c->q->handing > 0; i++) {
		rp_list_foreach (n, lists[i]) {
			struct binding *b = rp_list_entry(n, struct message, link)->binding;

			if (b && is_self(qs, b->node) &&
				memcmp(b->uuid, c->uuid, RP_UUID_BYTES) == 0)
				b->node = node;
		}
	}
}

/* Back among the unsent, before what comes after it. */
static void unsent_return(
	struct rp_queues *qs, struct message *m, struct rte_mbuf *payload, uint64_t now_ns)
{
	struct queue *q = m->q;
	struct rp_list *n = q->unsent.next;

	rp_list_unlink(&m->link);
	q->sent_count--;
	rte_pktmbuf_free(m->payload);
	m->payload = payload;
	m->state = MESSAGE_UNSENT;
	m->sends++;
	while (n != &q->unsent && rp_list_entry(n, struct message, link)->order < m->order)
		n = n->next;
	rp_list_insert_between(&m->link, n->prev, n);
	q->unsent_count++;
	foreign_check(qs, m, now_ns);
}

static void unsent_take(struct message *m)
{
	rp_list_unlink(&m->link);
	m->q->unsent_count--;
}

void forward_behind(struct queue *q)
{
	struct rp_list *n, *next, *last = q->unsent.prev;

	for (n = q->unsent.next; n != &q->unsent; n = n == last ? &q->unsent : next) {
		struct message *m = rp_list_entry(n, struct message, link);

		next = n->next;
		if (m->answered || m->repeat)
			continue;
		unsent_take(m);
		unsent_append(m);
		m->origin_seq = m->order;
	}
}

/* Ends a put that nobody took. */
static void unsent_refuse(struct rp_queues *qs, struct message *m, enum rp_qstatus status)
{
	unsent_take(m);
	COUNT(qs, m->q, refused_dispatcher);
	put_answer(qs, m, status);
	message_free(qs, m);
}

/* Where the first of the unsent has to go; 0 = nowhere now. */
static uint64_t forward_target(
	struct rp_queues *qs, struct queue *q, const struct message *m, uint64_t now_ns)
{
	const struct peer *p = m->repeat ? peer_find(qs, m->target) : NULL;

	/* It may be there: only that node can say. */
	if (p && p->state == RP_NODE_ONLINE && !is_self(qs, m->target))
		return m->target;
	switch (queue_dispatch(qs, q, RP_CLAIM_PRODUCER, now_ns)) {
	case RP_DISPATCH_LOCAL:
		return qs->config.node;
	case RP_DISPATCH_REMOTE:
		return q->dispatcher;
	case RP_DISPATCH_UNKNOWN:
		break;
	}
	return 0;
}

static void forward_index_bound(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	uint64_t id = slab_id(&qs->messages, m);
	struct binding b = *m->binding;

	slab_put(&qs->bindings, m->binding);
	m->binding = NULL;
	dispatch_index_bound(qs, m, &b, now_ns);
	waiting_mend(qs, id);
}

/* What the tail of a plain message is may be a reason against it. */
static bool tails_matter(const struct queue *q)
{
	return q->more && (q->more->session_count > 0 || !rp_list_empty(&q->more->tails));
}

/*
 * What a new message meets where it is to be indexed. `bytes`: beyond what its queue counts. OK and
 * *consumed: it was for the queue itself, and there is nothing to index.
 */
static enum rp_qstatus new_admit(struct rp_queues *qs, struct queue *q, uint64_t from,
	const struct rp_qmsg_process *p, struct rte_mbuf *payload, uint16_t tail_length,
	bool letter, uint32_t bytes, bool *consumed, uint64_t now_ns)
{
	enum rp_qstatus status;

	/* A plain message, where nothing is known of tails, policies or requests. */
	if (p->kind == RP_PROCESS_PLAIN && !tails_matter(q) && !policy_of(qs, q)) {
		*consumed = false;
		return admit_message(qs, q, bytes, now_ns);
	}
	status = session_admit(qs, q, from, p, payload, tail_length, consumed, now_ns);
	if (status == RP_Q_BUSY)
		session_waits(qs, q, payload, tail_length, from);
	if (status == RP_Q_OK && *consumed)
		COUNT(qs, q, reply_stream_messages);
	if (status != RP_Q_OK || *consumed || p->kind == RP_PROCESS_END)
		return status;
	if (p->kind == RP_PROCESS_OUTPUT)
		return admit_message(qs, q, bytes, now_ns);
	if (p->kind == RP_PROCESS_REQUEST && p->left_us == 0) {
		COUNT(qs, q, refused_deadline);
		return RP_Q_DEADLINE;
	}
	if (p->kind == RP_PROCESS_PLAIN && !letter && dedup_has(qs, q, payload, tail_length))
		return RP_Q_DUPLICATE;
	if (!letter &&
		(policy_fails_fast(qs, q) || job_fails_fast(qs, q, p, payload, tail_length))) {
		COUNT(qs, q, refused_no_consumer);
		return RP_Q_NO_CONSUMER;
	}
	return admit_message(qs, q, bytes, now_ns);
}

/* What a put meets where it is to be indexed; its own bytes are in q->bytes. */
static enum rp_qstatus forward_admit(
	struct rp_queues *qs, struct message *m, bool *consumed, uint64_t now_ns)
{
	struct rp_qmsg_process p = process_for(m, now_ns);

	return new_admit(qs, m->q, qs->config.node, &p, m->payload, m->tail_length, m->letter, 0,
		consumed, now_ns);
}

/* It was to leave, and did not: what came behind it is still behind it. */
static uint64_t forward_index_again(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	uint64_t idx = m->was_idx, id = slab_id(&qs->messages, m);

	m->idx = m->was_idx;
	m->alloc_node = m->was_alloc;
	producer_again(qs, m);
	message_unhand(qs, m, true);
	message_indexed(qs, m, now_ns);
	trace_indexed(qs, m, now_ns);
	COUNT(qs, m->q, enqueued);
	policy_begin(qs, m, now_ns);
	foreign_check(qs, m, now_ns);
	dispatch_return(qs, m, now_ns);
	waiting_mend(qs, id);
	return idx;
}

static void forward_index_here(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	struct rp_queue_answer answer = {.status = RP_Q_OK};
	bool answered = m->answered, consumed = producer_came_back(qs, m);
	uint64_t token = m->token;

	unsent_take(m);
	if (consumed)
		COUNT(qs, m->q, forwards_duplicate);
	else if (!answered)
		answer.status = forward_admit(qs, m, &consumed, now_ns);
	m->answered = true;
	if (consumed) {
		if (m->process.kind == RP_PROCESS_OPEN && answer.status == RP_Q_OK && !answered)
			answered = gate_open(qs, m, token, now_ns);
		message_free(qs, m);
	} else if (m->binding) {
		producer_again(qs, m);
		forward_index_bound(qs, m, now_ns);
	} else if (m->handed) {
		answer.idx = forward_index_again(qs, m, now_ns);
	} else if (answer.status == RP_Q_OK) {
		answer.idx = dispatch_index(qs, m, now_ns);
	} else {
		message_free(qs, m);
	}
	if (answer.status == RP_Q_DUPLICATE)
		answer.status = RP_Q_OK;
	if (!answered)
		qs->ops.answer(qs->ctx, token, &answer);
}

static void binding_write(struct rp_qmsg *msg, const struct binding *b)
{
	msg->idx = b->idx;
	msg->alloc_node = b->alloc_node;
	msg->mod_revision = b->mod_revision;
	msg->holder_node = b->node;
	msg->holder_life = b->life;
	memcpy(msg->uuid, b->uuid, RP_UUID_BYTES);
}

struct binding binding_read(const struct rp_qmsg *msg)
{
	struct binding b = {
		.idx = msg->idx,
		.alloc_node = msg->alloc_node,
		.mod_revision = msg->mod_revision,
		.node = msg->holder_node,
		.life = msg->holder_life,
	};

	memcpy(b.uuid, msg->uuid, RP_UUID_BYTES);
	return b;
}

/* Of what goes straight through it is left out. */
static uint64_t forward_age_us(const struct message *m, uint64_t now_ns)
{
	uint64_t age = age_ns(m->since_ns, now_ns);

	return m->handed || age >= AGE_TOLD_NS ? age / RP_NS_PER_US : 0;
}

static int forward_send(struct rp_queues *qs, struct message *m, uint64_t node, uint64_t now_ns)
{
	struct rp_qmsg msg = qmsg_for(m->q, RP_QMSG_FORWARD);
	/* For witness_opened(). */
	bool keeps = unlikely(m->process.kind == RP_PROCESS_OPEN);
	int error;

	m->sends++;
	msg.flags = (m->repeat ? RP_QMSG_REPEAT : 0) | (m->letter ? RP_QMSG_LETTER : 0);
	msg.tail_length = m->tail_length;
	msg.age_us = forward_age_us(m, now_ns);
	msg.deliveries = m->handed ? message_deliveries(m) : 0;
	msg.producer_node = m->origin_node;
	msg.producer_boot = m->origin_boot;
	msg.producer_seq = m->origin_seq;
	msg.token = m->handed ? m->order : 0;
	msg.attempt = m->handed ? m->attempt : 0;
	msg.count = m->handed ? confirm_boot(qs) : 0;
	if (unlikely(m->binding))
		binding_write(&msg, m->binding);
	msg.process = process_for(m, now_ns);
	msg.payload = keeps ? payload_share(m->payload) : m->payload;
	msg.cookie = slab_id(&qs->messages, m) | (uint64_t)m->sends << 48;
	error = peer_send(qs, node, &msg, now_ns);
	if (unlikely(error)) {
		rte_pktmbuf_free(keeps ? msg.payload : NULL);
		return error;
	}
	foreign_remove(qs, m);
	if (!keeps)
		m->payload = NULL;
	m->target = node;
	m->epoch = m->q->epoch;
	m->state = MESSAGE_SENT;
	unsent_take(m);
	rp_list_push_back(&m->q->sent, &m->link);
	m->q->sent_count++;
	return 0;
}

/* Its time is over: it goes nowhere, and who waits for it is told. False: it may be elsewhere. */
static bool forward_over(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	if (m->repeat || m->binding)
		return false;
	if (m->handed) {
		unsent_take(m);
		forward_index_again(qs, m, now_ns);
		return true;
	}
	unsent_take(m);
	COUNT(qs, m->q, refused_deadline);
	put_answer(qs, m, RP_Q_DEADLINE);
	message_free(qs, m);
	return true;
}

/* True when it has left, or ended; false: it waits, and the queue with it. */
static bool forward_step(struct rp_queues *qs, struct queue *q, struct message *m, uint64_t now_ns)
{
	struct peer *p = m->repeat && !m->answered ? peer_find(qs, m->target) : NULL;
	uint64_t target;
	int error;

	if (job_is_over(m, now_ns) && forward_over(qs, m, now_ns))
		return true;

	/*
	 * It may be there, and that node may live behind a cut: another one would deliver it a
	 * second time. What became of it is not known, and its producer is told just that. Likewise
	 * of one that may be at a node which the queue's keys do not go to any more.
	 */
	if (p && !is_self(qs, p->node) &&
		(p->state != RP_NODE_ONLINE || p->falls != m->falls ||
			queue_is_apart(qs, q, p->node))) {
		unsent_refuse(qs, m, RP_Q_UNREACHABLE);
		return true;
	}
	target = forward_target(qs, q, m, now_ns);
	if (!target) {
		if (!m->answered) {
			unsent_refuse(qs, m, RP_Q_NO_DISPATCHER);
			return true;
		}
		queue_later(qs, q, now_ns);
		return false;
	}
	/* What was put before it has to arrive first, wherever it is. */
	if (queue_yields(q, now_ns) ||
		(!m->answered && !m->repeat && !left_all(qs, q, target, now_ns))) {
		queue_later(qs, q, now_ns);
		return false;
	}
	/* What was sent elsewhere, or to an earlier claim, is answered first; and the receiver
	 * remembers only so many. */
	if (q->sent_count > 0) {
		const struct message *first = rp_list_entry(q->sent.next, struct message, link);

		if (first->target != target || first->epoch != q->epoch ||
			m->order - first->order >= qs->config.forward_window)
			return false;
	}
	if (unlikely(m->handed && m->target != target) &&
		(left_ahead(qs, q, target, now_ns) ||
			(m->target && !confirm_take_back(qs, q, m->target)))) {
		queue_later(qs, q, now_ns);
		return false;
	}
	if (is_self(qs, target)) {
		forward_index_here(qs, m, now_ns);
		return true;
	}
	error = forward_send(qs, m, target, now_ns);
	p = peer_find(qs, target);
	if (likely(!error)) {
		m->falls = p ? p->falls : 0;
		return true;
	}
	if ((error == -EMSGSIZE || error == -EINVAL) && !m->answered) {
		unsent_refuse(qs, m, error == -EMSGSIZE ? RP_Q_TOO_LARGE : RP_Q_INVALID);
		return true;
	}
	if ((error == -ENOBUFS || error == -ENETUNREACH) && p) {
		queue_unwork(q);
		rp_list_push_back(&p->blocked_queues, &q->work);
	} else {
		queue_later(qs, q, now_ns);
	}
	return false;
}

/* A put that may wait for another node's word lets pass what others may wait for. */
static struct message *forward_first(const struct queue *q)
{
	struct rp_list *n = q->unsent.next;
	const struct message *first = rp_list_entry(n, struct message, link);

	if (unlikely(q->handing > 0 && !first->repeat)) {
		while (n != &q->unsent && !rp_list_entry(n, struct message, link)->handed)
			n = n->next;
		if (n == &q->unsent)
			n = q->unsent.next;
	}
	return rp_list_entry(n, struct message, link);
}

bool forward_pump(struct rp_queues *qs, struct queue *q, uint64_t now_ns)
{
	for (unsigned budget = POLL_BUDGET; !rp_list_empty(&q->unsent); budget--) {
		struct message *m = forward_first(q);

		if (budget == 0)
			return true;
		if (!forward_step(qs, q, m, now_ns))
			return false;
	}
	return false;
}

static void sent_end(struct rp_queues *qs, struct message *m, enum rp_qstatus status)
{
	struct queue *q = m->q;

	rp_list_unlink(&m->link);
	q->sent_count--;
	put_answer(qs, m, status);
	message_free(qs, m);
	queue_work(qs, q);
}

void forward_took(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	queue_touch(m->q, now_ns);
	if (likely(!m->handed)) {
		COUNT(qs, m->q, puts_forwarded);
		if (unlikely(m->payload))
			witness_opened(qs, m, now_ns);
	} else {
		queue_more(qs, m->q)->handed_to = m->target;
		m->q->more->handed_epoch = m->epoch;
		m->q->more->ahead_ns = now_ns + qs->config.dead_after_ns;
		notice_confirm(qs, m->q, m->target, m->order, m->order, RP_Q_OK);
	}
	if (is_self(qs, m->origin_node))
		left_took(qs, m->q, m->target);
	sent_end(qs, m, RP_Q_OK);
}

void forward_refused(struct rp_queues *qs, struct message *m, struct rte_mbuf *payload,
	enum rp_qstatus status, bool elsewhere, uint64_t now_ns)
{
	struct queue *q = m->q;

	if (status == RP_Q_OK || status == RP_Q_DUPLICATE) {
		rte_pktmbuf_free(payload);
		forward_took(qs, m, now_ns);
		return;
	}
	if (status != RP_Q_MOVED && status != RP_Q_STALL && !m->answered) {
		rte_pktmbuf_free(payload);
		COUNT(qs, q, refused_dispatcher);
		sent_end(qs, m, status);
		return;
	}
	/* It is not there, whatever may have been thought; and it is not lost. */
	unsent_return(qs, m, payload, now_ns);
	m->repeat = false;
	m->target = 0;
	if (status == RP_Q_MOVED && elsewhere)
		queue_work(qs, q);
	else
		queue_later(qs, q, now_ns);
}

void forward_lost(struct rp_queues *qs, struct message *m, struct rte_mbuf *payload, bool repeat,
	uint64_t now_ns)
{
	unsent_return(qs, m, payload, now_ns);
	m->repeat = m->repeat || repeat;
	if (!m->repeat)
		m->target = 0;
	queue_work(qs, m->q);
}

/* ---- arriving ---- */

/* What a dispatcher hands over is recognised by its own sequence. */
static bool forward_is_repeated(
	struct rp_queues *qs, struct queue *q, uint64_t from, const struct rp_qmsg *m)
{
	if (unlikely(m->token))
		return producer_has(producer_find(qs, q, from, confirm_giver(m)), m->token);
	return producer_has(
		producer_find(qs, q, m->producer_node, m->producer_boot), m->producer_seq);
}

static void forward_remember(
	struct rp_queues *qs, struct queue *q, uint64_t from, const struct rp_qmsg *m)
{
	if (unlikely(m->token))
		producer_add(producer_get(qs, q, from, confirm_giver(m)), m->token);
	else
		producer_add(
			producer_get(qs, q, m->producer_node, m->producer_boot), m->producer_seq);
}

/*
 * A giver that has died may have left two copies. The producer's identity tells them, but only
 * while it is inside of the window, which a backlog need not be.
 */
void forward_adopt(struct rp_queues *qs, struct message *m, uint64_t now_ns)
{
	struct queue *q = m->q;
	struct producer *p = producer_get(qs, q, m->origin_node, m->origin_boot);

	if (message_find(qs, q, m->binding->idx, m->binding->alloc_node) ||
		producer_kept(p, m->origin_seq)) {
		COUNT(qs, q, forwards_duplicate);
		message_free(qs, m);
		return;
	}
	producer_add(p, m->origin_seq);
	if (q->own) {
		forward_index_bound(qs, m, now_ns);
		return;
	}
	m->idx = m->binding->idx;
	m->alloc_node = m->binding->alloc_node;
	message_indexed(qs, m, now_ns);
	COUNT(qs, q, enqueued);
	forward_hand_over(qs, m, now_ns);
}

/* Whether this node dispatches the queue in the eyes of the sender too. */
static enum rp_qstatus forward_route(struct rp_queues *qs, struct queue *q, const struct rp_qmsg *m,
	uint32_t *epoch, uint64_t *dispatcher, uint64_t now_ns)
{
	enum rp_dispatch d;

	queue_learn(qs, q, m->epoch, m->dispatcher, now_ns);
	d = queue_dispatch(qs, q, RP_CLAIM_PRODUCER, now_ns);
	*epoch = q->epoch;
	*dispatcher = q->dispatcher;
	switch (d) {
	case RP_DISPATCH_LOCAL:
		break;
	case RP_DISPATCH_REMOTE:
		COUNT(qs, q, stale_epoch_frames);
		COUNT(qs, q, forwards_redirected);
		return RP_Q_MOVED;
	case RP_DISPATCH_UNKNOWN:
		return RP_Q_NO_DISPATCHER;
	}
	if (rp_route_dispatcher_compare(m->epoch, m->dispatcher, q->epoch, q->dispatcher) < 0) {
		COUNT(qs, q, stale_epoch_frames);
		COUNT(qs, q, forwards_redirected);
		return RP_Q_MOVED;
	}
	return RP_Q_OK;
}

/* What a forward of a new message meets here. */
static enum rp_qstatus receive_admit(struct rp_queues *qs, struct queue *q, uint64_t from,
	const struct rp_qmsg *m, bool *consumed, uint64_t now_ns)
{
	bool repeat = (m->flags & RP_QMSG_REPEAT) && m->process.kind <= RP_PROCESS_REQUEST;
	const struct producer *p =
		repeat ? producer_find(qs, q, m->producer_node, m->producer_boot) : NULL;

	/* A later one was taken, so this was refused, and the word was lost: order keeps it so. */
	if (p && m->producer_seq < p->high) {
		COUNT(qs, q, refused_limit);
		return RP_Q_LIMIT;
	}
	return new_admit(qs, q, from, &m->process, m->payload, m->tail_length,
		m->flags & RP_QMSG_LETTER, m->payload->pkt_len, consumed, now_ns);
}

/* A node that stops still tells how requests ended. */
static bool process_ends(const struct rp_qmsg_process *p)
{
	return p->kind == RP_PROCESS_END || p->kind == RP_PROCESS_CLOSE;
}

enum rp_qstatus forward_receive(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m,
	uint32_t *epoch, uint64_t *dispatcher, uint64_t now_ns)
{
	const struct rp_span name = {m->name, m->name_length};
	struct message *msg;
	enum rp_qstatus status;
	bool consumed = false;
	struct queue *q;

	if (!m->payload || m->tail_length == 0 || m->tail_length > m->payload->data_len ||
		m->tail_length > RP_MESSAGE_KEY_BYTES_MAX || !m->producer_node ||
		!m->producer_boot || !process_is_sound(&m->process, m->payload, m->tail_length))
		return RP_Q_INVALID;
	q = queue_get_by(qs, name, m->hash, now_ns);
	if (!q) {
		COUNT_SHARD(qs, refused_limit);
		return RP_Q_LIMIT;
	}
	COUNT(qs, q, forwards_received);
	if (forward_is_repeated(qs, q, from, m)) {
		COUNT(qs, q, forwards_duplicate);
		return RP_Q_DUPLICATE;
	}
	/* What is handed over goes on from here; what is new waits where it is, if it can go there.
	 */
	if (unlikely(qs->stopping && !m->token && !process_ends(&m->process) &&
		     queue_dispatch(qs, q, RP_CLAIM_NONE, now_ns) != RP_DISPATCH_REMOTE)) {
		COUNT(qs, q, refused_stopping);
		return rp_queue_is_moving(qs) ? RP_Q_STALL : RP_Q_STOPPING;
	}
	if (put_is_too_large(qs, m->payload, rp_qmsg_head_bytes(m), m->flags & RP_QMSG_LETTER) &&
		!m->token) {
		COUNT(qs, q, refused_too_large);
		return RP_Q_TOO_LARGE;
	}
	status = forward_route(qs, q, m, epoch, dispatcher, now_ns);
	if (status == RP_Q_NO_DISPATCHER)
		COUNT(qs, q, refused_dispatcher);
	/* What is handed over was let in before: only the buffers can be missing. */
	if (unlikely(status == RP_Q_OK && m->token))
		status = admit_handed(qs, q, producer_get(qs, q, from, confirm_giver(m)), m->token,
			m->payload->pkt_len, now_ns);
	else if (status == RP_Q_OK)
		status = receive_admit(qs, q, from, m, &consumed, now_ns);
	if (unlikely(status == RP_Q_DUPLICATE || (status == RP_Q_OK && consumed)))
		forward_remember(qs, q, from, m);
	if (status != RP_Q_OK)
		return status;
	if (consumed) {
		rte_pktmbuf_free(m->payload);
		return RP_Q_OK;
	}
	msg = message_new(qs, q, m->payload, m->tail_length, now_ns);
	if (!msg) {
		COUNT(qs, q, refused_limit);
		return RP_Q_LIMIT;
	}
	msg->since_ns = now_ns - RP_MIN(m->age_us, AGE_MAX_US) * RP_NS_PER_US;
	msg->letter = m->flags & RP_QMSG_LETTER;
	msg->process = m->process;
	msg->process.left_ns = now_ns;
	if (unlikely(m->token && m->deliveries <= m->attempt))
		msg->unseen = m->attempt - m->deliveries;
	msg->origin_node = m->producer_node;
	msg->origin_boot = m->producer_boot;
	msg->origin_seq = m->producer_seq;
	msg->answered = true;
	msg->attempt = m->token ? m->attempt : 0;
	forward_remember(qs, q, from, m);
	if (unlikely(q->move && q->move->from == from))
		move_heard(qs, q->move, now_ns);
	if (unlikely(m->token))
		pending_add(qs, msg, from, m, now_ns);
	else
		dispatch_index(qs, msg, now_ns);
	return RP_Q_OK;
}
