/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A consumer goes on at another node with what it holds. Its dispatchers tell that node, when they
 * have heard of it. One that is cut off just then does not, and will offer those messages to others
 * in the belief that their holder was told (fence.c). So the node that it has left says what it
 * holds, and the new one takes that back in its stead.
 *
 * Such a hold is `carried` until its dispatcher speaks of it. One that does not, and could, has
 * settled it.
 */

#include <base/util/bytes.h>

#include "queue_priv.h"

#define CARRY_HEAD_BYTES 37
/* Of links.dead_after_ms: by then a dispatcher has spoken, or its fence is due. */
#define CARRY_LASTS 3

void carry_tell(struct rp_queues *qs, const struct host *h, uint64_t node, uint64_t now_ns)
{
	for (const struct rp_list *n = h->holds.next; n != &h->holds;) {
		uint8_t bytes[WORD_BYTES];
		struct rp_writer w = ledger_writer(qs, bytes);
		struct rp_qmsg word = ledger_word(h, WORD_HOLDS);

		for (; n != &h->holds; n = n->next) {
			const struct hold *hold = rp_list_entry(n, struct hold, link);

			/* A request goes to no other worker on presumption. */
			if (hold->request || hold->output || hold->gated || hold->returned ||
				hold->from == node)
				continue;
			if (w.end - w.pos < CARRY_HEAD_BYTES + hold->tail_length)
				break;
			rp_write_le64(&w, hold->from);
			rp_write_le64(&w, hold->idx);
			rp_write_le64(&w, hold->alloc_node);
			rp_write_le64(&w, hold->mod_revision);
			rp_write_le32(&w, hold->attempt);
			rp_write_u8(&w, hold->tail_length);
			rp_write_bytes(&w, hold_tail(hold).data, hold->tail_length);
		}
		if (w.pos == bytes || !witness_send(qs, node, &word, bytes, w.pos, now_ns))
			return;
	}
}

static void carry_arm(struct rp_queues *qs, struct host *h, uint64_t now_ns)
{
	h->carry_ns = now_ns + CARRY_LASTS * qs->config.dead_after_ns;
	rp_list_unlink(&h->carry);
	rp_list_push_back(&qs->carrying, &h->carry);
}

static bool carry_read(struct rp_reader *r, struct offer *o, const uint8_t **tail)
{
	o->from = rp_read_le64(r);
	o->idx = rp_read_le64(r);
	o->alloc_node = rp_read_le64(r);
	o->mod_revision = rp_read_le64(r);
	o->attempt = rp_read_le32(r);
	o->tail_length = rp_read_u8(r);
	*tail = rp_read_bytes(r, o->tail_length);
	return !r->bad && o->tail_length > 0 && o->idx;
}

void carry_receive(
	struct rp_queues *qs, const struct rp_qmsg *m, struct rp_reader *r, uint64_t now_ns)
{
	struct queue *q = queue_find_by(qs, (struct rp_span){m->name, m->name_length}, m->hash);
	const struct consumer *c = q ? consumer_find(qs, q, m->uuid) : NULL;
	struct host *h = c ? c->host : NULL;
	struct offer o = {0};
	const uint8_t *tail;

	/* It has its prefetch of the dispatcher, and may have as much of a former one. */
	while (h && h->hold_count < 2ull * c->prefetch && carry_read(r, &o, &tail)) {
		const struct peer *p = is_self(qs, o.from) ? NULL : peer_find(qs, o.from);
		struct hold *hold;

		/* Its client has what it has resumed behind. */
		if (!p || o.mod_revision >= h->floor || hold_find(qs, h, o.idx) ||
			done_find(qs, h, o.idx, 0) ||
			!(hold = hold_new(qs, h, &o, tail, o.mod_revision)))
			continue;
		hold->accepted = hold->carried = true;
		carry_arm(qs, h, now_ns);
		if (p->fenced)
			hold_fence(qs, hold, now_ns);
	}
}

bool carry_poll(struct rp_queues *qs, uint64_t now_ns)
{
	struct host *h = rp_list_entry(qs->carrying.next, struct host, carry);
	struct rp_list *n, *next;

	if (h->carry_ns > now_ns)
		return false;
	rp_list_unlink(&h->carry);
	rp_list_foreach_safe (n, next, &h->holds) {
		struct hold *hold = rp_list_entry(n, struct hold, link);

		if (hold->carried && peer_find(qs, hold->from)->fence_ns == RP_NEVER)
			hold_forget(qs, hold);
		else if (hold->carried)
			carry_arm(qs, h, now_ns);
	}
	return true;
}
