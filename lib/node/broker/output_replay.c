/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Outputs of process requests need no acknowledge: their queue is done with one when it is in the
 * requester's connection. A connection that breaks takes along what was in it, so the last ones are
 * kept here, for a requester that comes back with a start revision (spec/queues.md, Resume). One
 * that has missed more than is kept is told so.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/fnv.h>
#include <node/broker/job_priv.h>

#define REPLAY_NS (60 * RP_NS_PER_S)
/* One requester has at most this part of what all have. */
#define READER_PART 4

/* A consumer that was shown outputs, over all its watches. */
struct broker_reader {
	struct rp_hmap_node by_identity;
	struct broker_consumer *consumer; /**< NULL: away; it ends with its last copy */
	struct rp_list copies;		  /**< oldest first */
	struct rp_list *written;	  /**< the last of them that is in its connection */
	uint64_t bytes;
	uint64_t written_revision;
	uint64_t lost_revision; /**< the last that is kept no more */
	uint8_t uuid[RP_UUID_BYTES];
	uint8_t name_length;
	uint8_t name[];
};

struct copy {
	struct rp_list link, all; /**< reader->copies, c->copies */
	struct broker_reader *reader;
	uint64_t until_ns;
	struct rp_ring_msg m; /**< revision 0: no output; it keeps a reader that went away */
	size_t length;
	uint8_t bytes[];
};

#define copy_of(n) rp_list_entry(n, struct copy, link)

static uint64_t identity_of(const struct broker_consumer *k)
{
	return rp_fnv1a(rp_fnv1a(RP_FNV1A_BASIS, k->name, k->name_length), k->uuid, RP_UUID_BYTES);
}

static struct broker_reader *reader_find(struct rp_broker *c, const struct broker_consumer *k)
{
	for (struct rp_hmap_node *n = *rp_hmap_chain(&c->readers, identity_of(k)); n; n = n->next) {
		struct broker_reader *r = RP_CONTAINER_OF(n, struct broker_reader, by_identity);

		if (memcmp(r->uuid, k->uuid, RP_UUID_BYTES) == 0 &&
			r->name_length == k->name_length &&
			memcmp(r->name, k->name, k->name_length) == 0)
			return r;
	}
	return NULL;
}

static struct broker_reader *reader_new(struct rp_broker *c, struct broker_consumer *k)
{
	struct broker_reader *r = broker_alloc(sizeof(*r) + k->name_length);

	rp_list_init(&r->copies);
	r->written = &r->copies;
	memcpy(r->uuid, k->uuid, RP_UUID_BYTES);
	memcpy(r->name, k->name, k->name_length);
	r->name_length = k->name_length;
	rp_hmap_insert(&c->readers, &r->by_identity, identity_of(k));
	r->consumer = k;
	return r;
}

static struct copy *copy_new(struct rp_broker *c, struct broker_reader *r, size_t length)
{
	struct copy *x = broker_alloc(sizeof(*x) + length);

	x->reader = r;
	x->length = length;
	x->until_ns = c->now.ns + REPLAY_NS;
	rp_list_push_back(&r->copies, &x->link);
	rp_list_push_back(&c->copies, &x->all);
	r->bytes += sizeof(*x) + length;
	c->replay_bytes += sizeof(*x) + length;
	return x;
}

static void copy_free(struct rp_broker *c, struct copy *x)
{
	struct broker_reader *r = x->reader;

	if (r->written == &x->link)
		r->written = x->link.prev;
	rp_list_unlink(&x->link);
	rp_list_unlink(&x->all);
	r->bytes -= sizeof(*x) + x->length;
	c->replay_bytes -= sizeof(*x) + x->length;
	free(x);
	if (!r->consumer && r->bytes == 0) {
		rp_hmap_remove(&c->readers, &r->by_identity);
		free(r);
	}
}

static void copy_expire(struct rp_broker *c, struct copy *x)
{
	x->reader->lost_revision = RP_MAX(x->reader->lost_revision, x->m.delivery.revision);
	copy_free(c, x);
}

/* The queue offers those again. */
static void drop_unwritten(struct rp_broker *c, struct broker_reader *r)
{
	while (r->copies.prev != r->written)
		copy_free(c, copy_of(r->copies.prev));
}

uint64_t broker_replay_run(struct rp_broker *c)
{
	while (!rp_list_empty(&c->copies)) {
		struct copy *x = rp_list_entry(c->copies.next, struct copy, all);

		if (x->until_ns > c->now.ns && c->replay_bytes <= c->replay_bytes_max)
			return x->until_ns;
		copy_expire(c, x);
	}
	return RP_NEVER;
}

void broker_replay_keep(struct rp_broker *c, struct broker_consumer *k, const struct rp_ring_msg *m,
	struct rp_span head, const struct rp_span *value, unsigned value_count)
{
	size_t length = head.length;
	struct broker_reader *r;
	struct copy *x;
	uint8_t *at;

	if (!k->reader)
		k->reader = reader_new(c, k);
	r = k->reader;
	/* It is being shown again. */
	if (m->delivery.revision <= r->written_revision)
		return;
	for (unsigned i = 0; i < value_count; i++)
		length += value[i].length;
	x = copy_new(c, r, length);
	x->m = *m;
	x->m.mbuf = NULL;
	at = mempcpy(x->bytes, head.data, head.length);
	for (unsigned i = 0; i < value_count; i++)
		at = mempcpy(at, value[i].data, value[i].length);
	while (r->bytes > c->replay_bytes_max / READER_PART)
		copy_expire(c, copy_of(r->copies.next));
	broker_replay_run(c);
}

void broker_replay_written(struct broker_reader *r, uint64_t idx)
{
	if (r->written->next == &r->copies ||
		copy_of(r->written->next)->m.delivery.message_id != idx)
		return;
	r->written = r->written->next;
	r->written_revision = copy_of(r->written)->m.delivery.revision;
}

void broker_replay_unshown(struct rp_broker *c, struct broker_reader *r, uint64_t idx)
{
	if (r->copies.prev != r->written && copy_of(r->copies.prev)->m.delivery.message_id == idx)
		copy_free(c, copy_of(r->copies.prev));
}

void broker_replay_leave(struct rp_broker *c, struct broker_reader *r)
{
	drop_unwritten(c, r);
	copy_new(c, r, 0);
	r->consumer->reader = NULL;
	r->consumer = NULL;
}

int broker_replay_open(struct rp_broker *c, struct broker_consumer *k, uint64_t start_revision)
{
	struct broker_reader *r = reader_find(c, k);
	struct rp_list *n;

	if (!r)
		return 0;
	if (start_revision > 0 && start_revision <= r->lost_revision) {
		r->lost_revision = 0;
		c->counters.replays_refused++;
		return -ESTALE;
	}
	if (r->consumer)
		r->consumer->reader = NULL;
	r->consumer = k;
	k->reader = r;
	/* A new life has missed nothing. */
	if (start_revision == 0) {
		r->written = &r->copies;
		r->written_revision = r->lost_revision = 0;
	}
	drop_unwritten(c, r);
	rp_list_foreach (n, &r->copies) {
		const struct copy *x = copy_of(n);

		if (x->m.delivery.revision < start_revision)
			continue;
		memcpy(broker_hold(k, &x->m, x->length), x->bytes, x->length);
		c->counters.response_chunks_replayed++;
	}
	return 0;
}

void broker_replay_free_all(struct rp_broker *c)
{
	c->replay_bytes_max = 0;
	broker_replay_run(c);
}
