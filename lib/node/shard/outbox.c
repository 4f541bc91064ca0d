/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends ring messages to the control thread and to other shards, and handles full rings.
 *
 * A sender that can retry, such as a delivery or an outgoing frame, learns that the ring is full.
 * Any other message waits in the outbox, and the ring counts as full until that outbox is empty.
 * The outbox needs no limit of its own: each such message concerns a request, a subscription, a
 * queue or a bundle, whose numbers are limited, and the queues postpone their record writes while
 * it is in use. links.c limits the received frames, and node/ring/message.h gives the bound for
 * each message of a component.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <node/shard/engine_priv.h>

/** A message that waits for space in a ring. */
struct waiting {
	struct rp_list link;
	struct rp_ring_msg m;
};

static int post(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m)
{
	return e->ops->post(e->ctx, to == ENGINE_THREAD_CONTROL ? RP_ENGINE_CONTROL : to, m);
}

int engine_try_send(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m)
{
	return e->outbox_threads >> to & 1 ? -ENOBUFS : post(e, to, m);
}

void engine_send(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m)
{
	struct waiting *w;

	if (engine_try_send(e, to, m) == 0)
		return;
	w = rp_malloc(sizeof(*w));
	w->m = *m;
	if (!(e->outbox_threads >> to & 1))
		rp_list_init(&e->outbox[to]);
	rp_list_push_back(&e->outbox[to], &w->link);
	e->outbox_count[to]++;
	e->outbox_threads |= 1ull << to;
}

void rp_engine_send(struct rp_engine *e, unsigned to, const struct rp_ring_msg *m)
{
	RP_ASSERT(rp_ring_msg_is_for_component(m->type));
	engine_send(e, to == RP_ENGINE_CONTROL ? ENGINE_THREAD_CONTROL : to, m);
}

/** Which messages drain() posts. The function frees the other messages. */
enum drain_mode {
	POST_ALL,
	POST_FOR_COMPONENTS,
	POST_NONE,
};

static bool is_posted(enum drain_mode mode, const struct rp_ring_msg *m)
{
	if (mode == POST_FOR_COMPONENTS)
		return rp_ring_msg_is_for_component(m->type);
	return mode == POST_ALL;
}

/* Posts or frees the messages for each thread, up to the first message that finds no space. */
static void drain(struct rp_engine *e, enum drain_mode mode)
{
	for (uint64_t left = e->outbox_threads; left; left &= left - 1) {
		unsigned to = (unsigned)__builtin_ctzll(left);
		struct rp_list *outbox = &e->outbox[to];

		while (!rp_list_empty(outbox)) {
			struct waiting *w = rp_list_entry(outbox->next, struct waiting, link);

			if (!is_posted(mode, &w->m))
				rp_ring_msg_free(&w->m);
			else if (post(e, to, &w->m) != 0)
				break;
			rp_list_remove(&w->link);
			e->outbox_count[to]--;
			free(w);
		}
		if (rp_list_empty(outbox))
			e->outbox_threads &= ~(1ull << to);
	}
}

void engine_outbox_flush(struct rp_engine *e)
{
	drain(e, POST_ALL);
}

bool rp_engine_settle_outbox(struct rp_engine *e)
{
	bool had_messages = e->outbox_threads != 0;

	drain(e, POST_FOR_COMPONENTS);
	return had_messages;
}

void engine_outbox_free(struct rp_engine *e)
{
	drain(e, POST_NONE);
}
