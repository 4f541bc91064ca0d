/* SPDX-License-Identifier: Apache-2.0 */

/*
 * What a requester has, when the node that showed it is dead.
 *
 * That node told a witness of the event and its revision first (gate.c). Whether the event got out
 * only the client knows, and says by the start revision of its next watch, of which all nodes hear.
 * That names the last event which it has, and so all before it of the same watch. That it is higher
 * proves nothing: it may be of a later watch. In doubt an event is shown again.
 */

#include <string.h>

#include <base/util/bytes.h>

#include "queue_priv.h"

#define LEDGER_NS (60 * RP_NS_PER_S)
/* Entries beyond those that their host waits for: word that they were shown is on its way. */
#define LEDGER_SPARE 256ull
#define ENTRY_HEAD_BYTES 25
#define WORD_BYTES_MIN 512u
/* As many as a host remembers (done.c). */
#define SHOWN_MAX 1024

#define entry_of(l) rp_list_entry(l, struct ledger_entry, link)

static struct ledger **ledger_at(const struct rp_queues *qs, uint32_t hash, const uint8_t *uuid)
{
	struct ledger **at =
		&qs->ledger_table[(rp_queue_hash(uuid, RP_UUID_BYTES) ^ hash) & qs->uuid_mask];

	while (*at && !((*at)->hash == hash && memcmp((*at)->uuid, uuid, RP_UUID_BYTES) == 0))
		at = &(*at)->hash_next;
	return at;
}

static void ledger_strike(struct rp_queues *qs, struct ledger *l, struct ledger_entry *e)
{
	rp_list_unlink(&e->link);
	l->count--;
	blob_put(&qs->session_blobs, e->tail, e->tail_length);
	slab_put(&qs->ledger_entries, e);
}

static void ledger_free(struct rp_queues *qs, struct ledger *l)
{
	if (!l)
		return;
	while (l->count > 0)
		ledger_strike(qs, l, entry_of(l->entries.next));
	*ledger_at(qs, l->hash, l->uuid) = l->hash_next;
	rp_list_unlink(&l->link);
	slab_put(&qs->ledgers_slab, l);
}

static struct ledger *ledger_oldest(const struct rp_queues *qs)
{
	return rp_list_empty(&qs->ledgers) ? NULL
					   : rp_list_entry(qs->ledgers.next, struct ledger, link);
}

/* With room for an entry: those that were silent for the longest make it. */
static struct ledger *ledger_get(struct rp_queues *qs, const struct rp_qmsg *m, uint64_t now_ns)
{
	struct ledger **at, *l;

	while (qs->ledgers_slab.used == qs->ledgers_slab.capacity ||
		qs->ledger_entries.used == qs->ledger_entries.capacity)
		ledger_free(qs, ledger_oldest(qs));
	at = ledger_at(qs, m->hash, m->uuid);
	if (!(l = *at)) {
		l = *at = slab_get(&qs->ledgers_slab);
		rp_list_init(&l->link);
		rp_list_init(&l->entries);
		l->hash = m->hash;
		memcpy(l->uuid, m->uuid, RP_UUID_BYTES);
	}
	l->ends_ns = now_ns + LEDGER_NS;
	rp_list_unlink(&l->link);
	rp_list_push_back(&qs->ledgers, &l->link);
	return l;
}

void ledgers_poll(struct rp_queues *qs, uint64_t now_ns)
{
	struct ledger *l;

	for (unsigned i = 0; i < POLL_BUDGET && (l = ledger_oldest(qs)) && l->ends_ns <= now_ns;
		i++)
		ledger_free(qs, l);
}

/* ---- words ---- */

/* Of an entry, as it travels. */
struct event_word {
	uint64_t idx, alloc_node, request;
	struct rp_span tail;
};

static void event_write(struct rp_writer *w, const struct event_word *e)
{
	rp_write_le64(w, e->idx);
	rp_write_le64(w, e->alloc_node);
	rp_write_le64(w, e->request);
	rp_write_u8(w, (uint8_t)e->tail.length);
	rp_write_bytes(w, e->tail.data, e->tail.length);
}

static bool event_read(struct rp_reader *r, struct event_word *e)
{
	e->idx = rp_read_le64(r);
	e->alloc_node = rp_read_le64(r);
	e->request = rp_read_le64(r);
	e->tail.length = rp_read_u8(r);
	e->tail.data = rp_read_bytes(r, e->tail.length);
	return !r->bad && e->tail.length > 0 && e->tail.length <= RP_MESSAGE_KEY_BYTES_MAX;
}

static struct rp_qmsg word_of(
	struct rp_span name, uint32_t hash, const uint8_t *uuid, enum witness_word word)
{
	struct rp_qmsg m = {
		.type = RP_QMSG_HANDOVER,
		.flags = RP_QMSG_KEEPS,
		.count = word,
		.name = name.data,
		.name_length = (uint8_t)name.length,
		.hash = hash,
	};

	memcpy(m.uuid, uuid, RP_UUID_BYTES);
	return m;
}

struct rp_qmsg ledger_word(const struct host *h, enum witness_word word)
{
	struct rp_qmsg m = word_of(queue_name(h->c->q), h->c->q->hash, h->c->uuid, word);

	m.idx = h->watch_life;
	m.alloc_node = h->floor;
	return m;
}

struct rp_writer ledger_writer(const struct rp_queues *qs, uint8_t bytes[WORD_BYTES])
{
	uint32_t room = RP_MAX(qs->config.message_bytes_max, WORD_BYTES_MIN);

	return rp_writer_of(bytes, RP_MIN(room, WORD_BYTES));
}

static struct rp_qmsg word_back(const struct rp_qmsg *m, enum witness_word word)
{
	return word_of((struct rp_span){m->name, m->name_length}, m->hash, m->uuid, word);
}

bool ledger_tell(struct rp_queues *qs, const struct hold *hold, uint64_t node, uint64_t token,
	uint64_t now_ns)
{
	uint8_t bytes[ENTRY_HEAD_BYTES + RP_MESSAGE_KEY_BYTES_MAX];
	struct rp_writer w = rp_writer_of(bytes, sizeof(bytes));
	struct rp_qmsg m = ledger_word(hold->host, WORD_SHOWS);

	m.token = token;
	m.mod_revision = hold->mod_revision;
	m.attempt = hold->host->hold_count;
	event_write(&w,
		&(struct event_word){hold->idx, hold->alloc_node, hold->request, hold_tail(hold)});
	return witness_send(qs, node, &m, bytes, w.pos, now_ns);
}

void ledger_confirm(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m, uint64_t now_ns)
{
	struct rp_qmsg noted = word_back(m, WORD_NOTED);

	noted.token = m->token;
	noted.mod_revision = m->mod_revision;
	/* Should it be lost, the wait for it has an end. */
	if (m->token)
		peer_send(qs, from, &noted, now_ns);
}

/* ---- the witness ---- */

static void on_shows(
	struct rp_queues *qs, const struct rp_qmsg *m, struct rp_reader *r, uint64_t now_ns)
{
	struct ledger *l = ledger_get(qs, m, now_ns);
	struct ledger_entry *e;
	struct event_word w;
	uint8_t *tail;

	if (!event_read(r, &w))
		return;
	while (l->count >= LEDGER_SPARE + m->attempt)
		ledger_strike(qs, l, entry_of(l->entries.next));
	tail = blob_get(&qs->session_blobs, w.tail.data, (uint32_t)w.tail.length);
	if (!tail)
		return;
	e = slab_get(&qs->ledger_entries);
	*e = (struct ledger_entry){
		.idx = w.idx,
		.alloc_node = w.alloc_node,
		.request = w.request,
		.revision = m->mod_revision,
		.floor = m->alloc_node,
		.life = m->idx,
		.tail = tail,
		.tail_length = (uint8_t)w.tail.length,
	};
	rp_list_push_back(&l->entries, &e->link);
	l->count++;
}

static void on_unshown(struct rp_queues *qs, const struct rp_qmsg *m)
{
	struct ledger *l = *ledger_at(qs, m->hash, m->uuid);
	struct rp_list *n, *next;

	if (!l)
		return;
	rp_list_foreach_safe (n, next, &l->entries) {
		if (entry_of(n)->revision == m->mod_revision && entry_of(n)->life == m->idx)
			ledger_strike(qs, l, entry_of(n));
	}
}

/* A watch with that life has begun at that revision. */
static void ledger_judge(struct rp_queues *qs, struct ledger *l, uint64_t floor, uint64_t life)
{
	uint64_t seen_life = 0;

	for (struct rp_list *n = l->entries.prev; n != &l->entries;) {
		struct ledger_entry *e = entry_of(n);

		n = n->prev;
		/* Of that watch, or of a later one. */
		if (e->life == life || e->floor > floor)
			continue;
		if (e->revision + 1 == floor)
			seen_life = e->life;
		if (e->revision < floor)
			e->shown |= e->life == seen_life;
		else if (!e->shown)
			ledger_strike(qs, l, e);
	}
}

/* At the consumer's host, and at the witness, which may take those requests for live. */
static void on_shown(
	struct rp_queues *qs, const struct rp_qmsg *m, struct rp_reader *r, uint64_t now_ns)
{
	struct queue *q = queue_find_by(qs, (struct rp_span){m->name, m->name_length}, m->hash);
	const struct consumer *c = q ? consumer_find(qs, q, m->uuid) : NULL;
	struct event_word w;

	while (q && event_read(r, &w)) {
		if (c && c->host)
			done_read(qs, c->host, w.idx, w.alloc_node);
		if (w.request)
			session_heard_over(qs, q, w.tail, w.request, now_ns);
	}
}

/* False: not all of the answer has gone. */
static bool on_watches(
	struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m, uint64_t now_ns)
{
	struct ledger *l = *ledger_at(qs, m->hash, m->uuid);
	unsigned count = 0;

	if (!l)
		return true;
	ledger_judge(qs, l, m->alloc_node, m->idx);
	/* The newest first: these are in doubt, and a tail may have been used again. */
	for (struct rp_list *n = l->entries.prev;;) {
		uint8_t bytes[WORD_BYTES];
		struct rp_writer w = ledger_writer(qs, bytes);
		struct rp_qmsg shown = word_back(m, WORD_SHOWN);
		struct rp_reader r;

		for (; n != &l->entries && count < SHOWN_MAX; n = n->prev) {
			const struct ledger_entry *e = entry_of(n);
			const struct event_word word = {
				e->idx, e->alloc_node, e->request, {e->tail, e->tail_length}};

			if (w.end - w.pos < ENTRY_HEAD_BYTES + e->tail_length)
				break;
			if (e->shown)
				event_write(&w, &word);
			count += e->shown;
		}
		if (w.pos == bytes)
			return true;
		r = rp_reader_of(bytes, (size_t)(w.pos - bytes));
		on_shown(qs, m, &r, now_ns);
		if (!is_self(qs, from) && !witness_send(qs, from, &shown, bytes, w.pos, now_ns))
			return false;
	}
}

void ledger_receive(struct rp_queues *qs, uint64_t from, const struct rp_qmsg *m, uint64_t now_ns)
{
	uint8_t bytes[WORD_BYTES];
	struct rp_reader r = rp_reader_of(
		bytes, m->payload ? rp_mbuf_copy_out(m->payload, 0, bytes, sizeof(bytes)) : 0);

	switch (m->count) {
	case WORD_NOTED:
		gate_noted(qs, from, m, false, now_ns);
		return;
	case WORD_SHOWS:
		on_shows(qs, m, &r, now_ns);
		break;
	case WORD_UNSHOWN:
		on_unshown(qs, m);
		break;
	case WORD_WATCHES:
		if (!on_watches(qs, from, m, now_ns))
			return;
		break;
	case WORD_SHOWN:
		on_shown(qs, m, &r, now_ns);
		break;
	case WORD_HOLDS:
		carry_receive(qs, m, &r, now_ns);
		break;
	}
	ledger_confirm(qs, from, m, now_ns);
}
