/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends ring messages to the control thread and to other shards, and handles full rings.
 *
 * A sender that can retry, such as a delivery or an outgoing frame, learns that the ring is full.
 * Any other message waits in the outbox, and the ring counts as full until that outbox is empty.
 * The outbox needs no limit of its own: each such message concerns a request, a subscription, a
 * queue or a bundle, whose numbers are limited, and the queues postpone their record writes while
 * it is in use. service/submission.c limits the commands for jobs, links.c limits the received
 * frames, and dataplane/ring/message.h gives the bound for each message of a component.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>
#include <dataplane/shard/datapath_priv.h>

/** A message that waits for space in a ring. */
struct waiting {
	struct rp_list link;
	struct rp_ring_msg m;
};

static int post(struct rp_datapath *dp, unsigned to, const struct rp_ring_msg *m)
{
	return dp->ops->post(dp->ctx, to == DATAPATH_THREAD_CONTROL ? RP_DATAPATH_CONTROL : to, m);
}

int datapath_try_send(struct rp_datapath *dp, unsigned to, const struct rp_ring_msg *m)
{
	return dp->outbox_threads >> to & 1 ? -ENOBUFS : post(dp, to, m);
}

void datapath_send(struct rp_datapath *dp, unsigned to, const struct rp_ring_msg *m)
{
	struct waiting *w;

	if (datapath_try_send(dp, to, m) == 0)
		return;
	w = rp_malloc(sizeof(*w));
	w->m = *m;
	if (!(dp->outbox_threads >> to & 1))
		rp_list_init(&dp->outbox[to]);
	rp_list_push_back(&dp->outbox[to], &w->link);
	dp->outbox_count[to]++;
	dp->outbox_threads |= 1ull << to;
}

void rp_datapath_send(struct rp_datapath *dp, unsigned to, const struct rp_ring_msg *m)
{
	RP_ASSERT(rp_ring_msg_is_for_component(m->type));
	datapath_send(dp, to == RP_DATAPATH_CONTROL ? DATAPATH_THREAD_CONTROL : to, m);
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
static void drain(struct rp_datapath *dp, enum drain_mode mode)
{
	for (uint64_t left = dp->outbox_threads; left; left &= left - 1) {
		unsigned to = (unsigned)__builtin_ctzll(left);
		struct rp_list *outbox = &dp->outbox[to];

		while (!rp_list_empty(outbox)) {
			struct waiting *w = rp_list_entry(outbox->next, struct waiting, link);

			if (!is_posted(mode, &w->m))
				rp_ring_msg_free(&w->m);
			else if (post(dp, to, &w->m) != 0)
				break;
			rp_list_remove(&w->link);
			dp->outbox_count[to]--;
			free(w);
		}
		if (rp_list_empty(outbox))
			dp->outbox_threads &= ~(1ull << to);
	}
}

void datapath_outbox_flush(struct rp_datapath *dp)
{
	drain(dp, POST_ALL);
}

bool rp_datapath_settle_outbox(struct rp_datapath *dp)
{
	bool had_messages = dp->outbox_threads != 0;

	drain(dp, POST_FOR_COMPONENTS);
	return had_messages;
}

void datapath_outbox_free(struct rp_datapath *dp)
{
	drain(dp, POST_NONE);
}
