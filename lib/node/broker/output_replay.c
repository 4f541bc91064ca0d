/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Keeps recent response chunks for requesters that reconnect.
 *
 * A response chunk needs no ack. The reply queue deletes the chunk as soon as the chunk has been
 * written to the requester's socket, so a broken connection can lose chunks. The broker therefore
 * keeps a copy of each chunk for a limited time. A requester that reconnects to this node with a
 * start revision receives the missed chunks. If some of those chunks have been dropped, the
 * reconnect fails once with -ESTALE, so that the requester learns of the gap.
 */

#include <errno.h>

#include <base/util/fnv.h>
#include <node/broker/broker_priv.h>

/* How long a chunk is kept. */
#define REPLAY_NS (60 * RP_NS_PER_S)
/* One history may use at most this fraction (1/N) of limits.replay_bytes. */
#define HISTORY_SHARE 4

/* The recent chunks of one requester, which is identified by a queue and a uuid. */
struct broker_history {
	struct rp_hmap_node by_identity;
	/** NULL while disconnected; the last copy then frees the history */
	struct broker_consumer *consumer;
	struct rp_list copies; /**< struct copy, oldest first */
	/** the newest copy that has been written, or the list head */
	struct rp_list *written;
	uint64_t bytes;
	uint64_t written_revision;
	uint64_t dropped_revision; /**< the revision of the newest copy that has been dropped */
	uint8_t uuid[RP_UUID_BYTES];
	uint8_t name_length;
	uint8_t name[];
};

/* A copy of one delivered chunk. `bytes` holds the key, the job metadata and the value. */
struct copy {
	struct rp_list link, all; /**< in broker_history.copies and in broker_replay.copies */
	struct broker_history *history;
	uint64_t expires_ns;
	struct rp_ring_delivery
		/**
		 * A revision of 0 marks an empty copy, which only keeps a detached history alive.
		 */
		delivery;
	size_t length;
	uint8_t bytes[];
};

#define copy_of(n) rp_list_entry(n, struct copy, link)

static uint64_t identity_of(const struct broker_consumer *consumer)
{
	return rp_fnv1a(rp_fnv1a(RP_FNV1A_BASIS, consumer->name, consumer->name_length),
		consumer->uuid, RP_UUID_BYTES);
}

static struct broker_history *history_find(
	struct rp_broker *b, const struct broker_consumer *consumer)
{
	for (struct rp_hmap_node *n = rp_hmap_find(&b->replay.histories, identity_of(consumer)); n;
		n = n->next) {
		struct broker_history *h = RP_CONTAINER_OF(n, struct broker_history, by_identity);

		if (memcmp(h->uuid, consumer->uuid, RP_UUID_BYTES) == 0 &&
			h->name_length == consumer->name_length &&
			memcmp(h->name, consumer->name, consumer->name_length) == 0)
			return h;
	}
	return NULL;
}

static struct broker_history *history_new(struct rp_broker *b, struct broker_consumer *consumer)
{
	struct broker_history *h = broker_alloc(sizeof(*h) + consumer->name_length);

	rp_list_init(&h->copies);
	h->written = &h->copies;
	memcpy(h->uuid, consumer->uuid, RP_UUID_BYTES);
	memcpy(h->name, consumer->name, consumer->name_length);
	h->name_length = consumer->name_length;
	rp_hmap_add(&b->replay.histories, &h->by_identity, identity_of(consumer));
	h->consumer = consumer;
	return h;
}

static struct copy *copy_new(struct rp_broker *b, struct broker_history *h, size_t length)
{
	struct copy *x = broker_alloc(sizeof(*x) + length);

	x->history = h;
	x->length = length;
	x->expires_ns = b->now.ns + REPLAY_NS;
	rp_list_push_back(&h->copies, &x->link);
	rp_list_push_back(&b->replay.copies, &x->all);
	h->bytes += sizeof(*x) + length;
	b->replay.bytes += sizeof(*x) + length;
	return x;
}

static void copy_free(struct rp_broker *b, struct copy *x)
{
	struct broker_history *h = x->history;

	if (h->written == &x->link)
		h->written = x->link.prev;
	rp_list_unlink(&x->link);
	rp_list_unlink(&x->all);
	h->bytes -= sizeof(*x) + x->length;
	b->replay.bytes -= sizeof(*x) + x->length;
	free(x);
	if (!h->consumer && h->bytes == 0) {
		rp_hmap_remove(&b->replay.histories, &h->by_identity);
		free(h);
	}
}

/* Drops a copy and records the resulting gap. */
static void copy_expire(struct rp_broker *b, struct copy *x)
{
	x->history->dropped_revision = RP_MAX(x->history->dropped_revision, x->delivery.revision);
	copy_free(b, x);
}

/* Drops the copies that were never written, because the reply queue still has those chunks. */
static void drop_unwritten(struct rp_broker *b, struct broker_history *h)
{
	while (h->copies.prev != h->written)
		copy_free(b, copy_of(h->copies.prev));
}

uint64_t broker_replay_run(struct rp_broker *b)
{
	while (!rp_list_empty(&b->replay.copies)) {
		struct copy *x = rp_list_entry(b->replay.copies.next, struct copy, all);

		if (x->expires_ns > b->now.ns && b->replay.bytes <= b->replay.bytes_max)
			return x->expires_ns;
		copy_expire(b, x);
	}
	return RP_NEVER;
}

void broker_replay_keep(struct rp_broker *b, struct broker_consumer *consumer,
	const struct rp_ring_delivery *delivery, struct rp_span head, const struct rp_span *value,
	unsigned value_count)
{
	size_t length = head.length;
	struct broker_history *h;
	struct copy *x;
	uint8_t *at;

	if (!consumer->history)
		consumer->history = history_new(b, consumer);
	h = consumer->history;
	/* This delivery is itself a replay, so the history already has the chunk. */
	if (delivery->revision <= h->written_revision)
		return;
	for (unsigned i = 0; i < value_count; i++)
		length += value[i].length;
	x = copy_new(b, h, length);
	x->delivery = *delivery;
	at = mempcpy(x->bytes, head.data, head.length);
	for (unsigned i = 0; i < value_count; i++)
		at = mempcpy(at, value[i].data, value[i].length);
	while (h->bytes > b->replay.bytes_max / HISTORY_SHARE)
		copy_expire(b, copy_of(h->copies.next));
	broker_replay_run(b);
}

void broker_replay_written(struct broker_history *h, uint64_t id)
{
	if (h->written->next == &h->copies || copy_of(h->written->next)->delivery.message_id != id)
		return;
	h->written = h->written->next;
	h->written_revision = copy_of(h->written)->delivery.revision;
}

void broker_replay_discard(struct rp_broker *b, struct broker_history *h, uint64_t id)
{
	if (h->copies.prev != h->written && copy_of(h->copies.prev)->delivery.message_id == id)
		copy_free(b, copy_of(h->copies.prev));
}

void broker_replay_detach(struct rp_broker *b, struct broker_history *h)
{
	drop_unwritten(b, h);
	copy_new(b, h, 0);
	h->consumer->history = NULL;
	h->consumer = NULL;
}

int broker_replay_attach(
	struct rp_broker *b, struct broker_consumer *consumer, uint64_t start_revision)
{
	struct broker_history *h = history_find(b, consumer);
	struct rp_list *n;

	if (!h)
		return 0;
	if (start_revision > 0 && start_revision <= h->dropped_revision) {
		h->dropped_revision = 0;
		b->counters.replays_refused++;
		return -ESTALE;
	}
	if (h->consumer)
		h->consumer->history = NULL;
	h->consumer = consumer;
	consumer->history = h;
	/* A consumer without a start revision begins a new generation and needs no old chunks. */
	if (start_revision == 0) {
		h->written = &h->copies;
		h->written_revision = h->dropped_revision = 0;
	}
	drop_unwritten(b, h);
	rp_list_foreach (n, &h->copies) {
		const struct copy *x = copy_of(n);

		if (x->delivery.revision < start_revision)
			continue;
		memcpy(broker_backlog_append(consumer, &x->delivery, x->length), x->bytes,
			x->length);
		b->counters.response_chunks_replayed++;
	}
	return 0;
}

void broker_replay_free(struct rp_broker *b)
{
	b->replay.bytes_max = 0;
	broker_replay_run(b);
	rp_hmap_free(&b->replay.histories);
}
