/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A requester's own node may die at any moment, so it tells its client nothing that would be lost
 * with it. Three things wait here for another node's word:
 *
 *   - that a request is taken, until its witness has the session (witness.c);
 *   - an output or an end, until a witness has its revision (ledger.c); and whatever comes behind
 *     it, as revisions grow;
 *   - the outputs of a watch that resumes, until all nodes have said what its client has.
 *
 * Any number of them wait at the same time. A node that lets one wait in vain is not waited for
 * until it would be known to be dead.
 */

#include <errno.h>

#include "queue_priv.h"

#define GATE_WAIT_NS (100 * RP_NS_PER_MS)

#define gated_of(l) rp_list_entry(l, struct gate_wait, of_host)

static void gate_due(struct rp_queues *qs, uint64_t at_ns)
{
	qs->gate_ns = RP_MIN(qs->gate_ns, at_ns);
}

static struct gate_wait *wait_new(struct rp_queues *qs, enum wait_kind kind, struct host *h)
{
	struct gate_wait *w = slab_get(&qs->waits_slab);

	if (!w)
		return NULL;
	w->kind = (uint8_t)kind;
	w->host = h;
	rp_list_push_back(&qs->waits, &w->link);
	rp_list_init(&w->of_host);
	if (h)
		rp_list_push_back(&h->gated, &w->of_host);
	return w;
}

static void wait_free(struct rp_queues *qs, struct gate_wait *w)
{
	if (w->hold)
		w->hold->gated = false;
	rte_pktmbuf_free(w->delivery.payload);
	rp_list_unlink(&w->link);
	rp_list_unlink(&w->of_host);
	slab_put(&qs->waits_slab, w);
}

/* ---- asking ---- */

static bool watch_is_asking(const struct host *h)
{
	return !rp_list_empty(&h->gated) && gated_of(h->gated.next)->kind == WAIT_WATCH;
}

static bool is_mute(const struct peer *p, uint64_t now_ns)
{
	return now_ns < p->mute_until_ns;
}

/* The same for all outputs of a consumer, while it serves. NULL: it is none, or nobody is near. */
static struct peer *event_witness(struct rp_queues *qs, const struct hold *hold, uint64_t now_ns)
{
	struct host *h = hold->host;

	if (!hold->output)
		return NULL;
	if (!h->witness || !peer_is_near(qs, h->c->q, h->witness) || is_mute(h->witness, now_ns)) {
		unsigned slot = witness_choose(qs, h->c->q, NULL, now_ns);

		h->witness = slot ? &qs->peers[slot] : NULL;
	}
	return h->witness;
}

/* To who is to answer by now; w->peer is NULL where that is nobody. */
static void wait_send(struct rp_queues *qs, struct gate_wait *w, uint64_t now_ns)
{
	uint64_t token = slab_id(&qs->waits_slab, w);

	if (w->kind == WAIT_OPEN) {
		struct session *s = slab_find(&qs->sessions, w->session);
		unsigned slot = s ? witness_choose(qs, s->q, s, now_ns) : 0;

		w->peer = slot ? &qs->peers[slot] : NULL;
		w->sent = slot && witness_tell(qs, s, slot, token, now_ns);
	} else if (w->kind == WAIT_EVENT) {
		w->peer = event_witness(qs, w->hold, now_ns);
		w->sent = w->peer && !is_mute(w->peer, now_ns) &&
			  ledger_tell(qs, w->hold, w->peer->node, token, now_ns);
		w->hold->witnessed |= w->sent;
	} else if (peer_is_near(qs, w->host->c->q, w->peer)) {
		struct rp_qmsg m = ledger_word(w->host, WORD_WATCHES);

		m.token = token;
		w->sent = peer_send(qs, w->peer->node, &m, now_ns) == 0;
	} else {
		w->peer = NULL;
	}
}

/* Asks, asks again, or gives up. Nothing follows from it yet. */
static void wait_step(struct rp_queues *qs, struct gate_wait *w, uint64_t now_ns)
{
	if (w->passed || (w->kind == WAIT_EVENT && watch_is_asking(w->host)))
		return;
	if (!w->deadline_ns)
		w->deadline_ns = now_ns + GATE_WAIT_NS;
	if (!w->sent || w->peer->lost || w->peer->state != RP_NODE_ONLINE)
		wait_send(qs, w, now_ns);
	if (w->peer && !is_mute(w->peer, now_ns) && now_ns < w->deadline_ns) {
		gate_due(qs, w->sent ? w->deadline_ns : now_ns + qs->config.retry_ns);
		return;
	}
	w->passed = true;
	if (!w->peer)
		return;
	if (!is_mute(w->peer, now_ns))
		w->peer->mute_until_ns = now_ns + qs->config.dead_after_ns;
	COUNT_SHARD(qs, replica_timeouts);
}

/* ---- passing ---- */

/* Another dispatcher's end of the same request is on its way to the client, and may not get there.
 */
static bool end_has_rival(const struct hold *hold)
{
	const struct rp_list *n;

	rp_list_foreach (n, &hold->host->holds) {
		const struct hold *other = rp_list_entry(n, struct hold, link);

		if (other->from == hold->from)
			break;
		if (other->request == hold->request && !other->accepted && !other->returned)
			return true;
	}
	return false;
}

/* False: not now. */
static bool event_pass(struct rp_queues *qs, struct gate_wait *w, uint64_t now_ns)
{
	struct rp_queue_delivery *d = &w->delivery;
	struct hold *hold = w->hold;
	struct host *h = w->host;
	const struct done *done = done_find(qs, h, hold->idx, hold->alloc_node);

	if (hold->output &&
		((done && done->output) || session_is_past(qs, h->c->q, d->payload, d->tail_length,
						   d->process.request, NULL))) {
		COUNT(qs, h->c->q, response_chunks_stale);
		wait_free(qs, w);
		hold_accepted(qs, hold, now_ns);
		return true;
	}
	if (h->open) {
		d->mod_revision = hold->mod_revision;
		if ((hold->request && end_has_rival(hold)) ||
			qs->ops.deliver(qs->ctx, h->handle, d) < 0)
			return false;
		d->payload = NULL;
	}
	wait_free(qs, w);
	return true;
}

/* What follows from it, if it has passed. */
static void wait_end(struct rp_queues *qs, struct gate_wait *w, uint64_t now_ns)
{
	struct host *h = w->host;
	struct rp_list *n;

	if (!w->passed || (w->kind == WAIT_EVENT && h->gated.next != &w->of_host))
		return;
	if (w->kind == WAIT_OPEN) {
		qs->ops.answer(qs->ctx, w->token, &(struct rp_queue_answer){.status = RP_Q_OK});
		wait_free(qs, w);
		return;
	}
	if (w->kind == WAIT_WATCH) {
		wait_free(qs, w);
		if (watch_is_asking(h))
			return;
		rp_list_foreach (n, &h->gated)
			wait_step(qs, gated_of(n), now_ns);
	}
	while (!rp_list_empty(&h->gated) && gated_of(h->gated.next)->passed) {
		if (!event_pass(qs, gated_of(h->gated.next), now_ns)) {
			gate_due(qs, now_ns + qs->config.retry_ns);
			return;
		}
	}
}

void gate_noted(
	struct rp_queues *qs, uint64_t node, const struct rp_qmsg *m, bool lost, uint64_t now_ns)
{
	struct gate_wait *w = slab_find(&qs->waits_slab, m->token);
	struct peer *p = peer_find(qs, node);

	if (!p || !w || w->peer != p || rp_list_empty(&w->link) ||
		(w->hold && w->hold->mod_revision != m->mod_revision))
		return;
	if (lost) {
		w->sent = false;
		gate_due(qs, now_ns + qs->config.retry_ns);
		return;
	}
	w->passed = true;
	wait_end(qs, w, now_ns);
}

void gate_poll(struct rp_queues *qs, uint64_t now_ns)
{
	struct rp_list all, *n;

	qs->gate_ns = RP_NEVER;
	rp_list_init(&all);
	rp_list_splice_back(&all, &qs->waits);
	while ((n = rp_list_pop_front(&all))) {
		struct gate_wait *w = rp_list_entry(n, struct gate_wait, link);

		rp_list_push_back(&qs->waits, n);
		wait_step(qs, w, now_ns);
		wait_end(qs, w, now_ns);
	}
}

/* ---- what comes to it ---- */

/* Its caller is in the middle of something: if it passes at once, then with the next poll. */
static void wait_begin(struct rp_queues *qs, struct gate_wait *w, uint64_t now_ns)
{
	wait_step(qs, w, now_ns);
	if (w->passed && (w->kind != WAIT_EVENT || w->host->gated.next == &w->of_host))
		gate_due(qs, 0);
}

bool gate_open(struct rp_queues *qs, const struct message *open, uint64_t token, uint64_t now_ns)
{
	struct session *s = session_find(qs, open->q,
		(struct rp_span){rte_pktmbuf_mtod(open->payload, uint8_t *), open->tail_length});
	struct gate_wait *w;

	if (!s || s->native || !witness_choose(qs, s->q, s, now_ns))
		return false;
	w = wait_new(qs, WAIT_OPEN, NULL);
	if (!w) {
		COUNT_SHARD(qs, replica_timeouts);
		witnesses_tell(qs, s, now_ns);
		return false;
	}
	w->session = slab_id(&qs->sessions, s);
	w->token = token;
	wait_begin(qs, w, now_ns);
	return true;
}

void gate_watch(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	struct rp_qmsg m = ledger_word(h, WORD_WATCHES);

	ledger_receive(qs, qs->config.node, &m, now_ns);
	for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
		struct gate_wait *w;

		if (!peer_is_near(qs, h->c->q, &qs->peers[i]))
			continue;
		if ((w = wait_new(qs, WAIT_WATCH, h))) {
			w->peer = &qs->peers[i];
			wait_begin(qs, w, now_ns);
		} else {
			peer_send(qs, qs->peers[i].node, &m, now_ns);
		}
	}
}

RP_NOINLINE int gate_deliver(
	struct rp_queues *qs, struct hold *hold, const struct rp_queue_delivery *d, uint64_t now_ns)
{
	struct host *h = hold->host;
	bool first = rp_list_empty(&h->gated) ||
		     (!hold->output && gated_of(h->gated.prev)->kind == WAIT_WATCH);
	struct gate_wait *w;

	if (first && !event_witness(qs, hold, now_ns))
		return qs->ops.deliver(qs->ctx, h->handle, d);
	w = wait_new(qs, WAIT_EVENT, h);
	if (!w)
		return -EAGAIN;
	w->hold = hold;
	w->delivery = *d;
	hold->gated = true;
	wait_begin(qs, w, now_ns);
	return 0;
}

bool gate_drop(struct rp_queues *qs, struct hold *hold)
{
	struct rp_list *n = hold->host->gated.next;

	if (likely(!hold->gated))
		return false;
	while (gated_of(n)->hold != hold)
		n = n->next;
	wait_free(qs, gated_of(n));
	gate_due(qs, 0);
	return true;
}

void gate_close(struct rp_queues *qs, struct host *h)
{
	while (!rp_list_empty(&h->gated))
		wait_free(qs, gated_of(h->gated.next));
}

/* To all: it is rare, and more than one may have been asked. */
void gate_unshown(struct rp_queues *qs, struct hold *hold, uint64_t now_ns)
{
	struct rp_qmsg m;

	if (!hold->witnessed)
		return;
	hold->witnessed = false;
	m = ledger_word(hold->host, WORD_UNSHOWN);
	m.mod_revision = hold->mod_revision;
	for (unsigned i = 1; i < RP_ARRAY_SIZE(qs->peers) && qs->peers[i].node; i++) {
		if (peer_is_near(qs, hold->host->c->q, &qs->peers[i]))
			peer_send(qs, qs->peers[i].node, &m, now_ns);
	}
}

void gate_overtaken(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	struct rp_list *n;

	rp_list_foreach (n, &h->gated) {
		struct gate_wait *w = gated_of(n);

		if (!w->hold)
			continue;
		gate_unshown(qs, w->hold, now_ns);
		w->hold->mod_revision = ++h->last_revision;
		w->sent = w->passed = false;
		w->deadline_ns = 0;
		gate_due(qs, 0);
	}
}
