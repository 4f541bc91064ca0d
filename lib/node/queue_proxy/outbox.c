/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Sends messages to the shards in order.
 *
 * A ring can be full. Client requests are then refused, so that backpressure reaches the client.
 * The messages of the queue proxy and of the components must not be lost, so such messages wait in
 * a backlog for each shard until rp_queue_proxy_run() finds space. No message overtakes that
 * backlog, except the snapshot and impairment commands.
 */

#include <rte_mbuf.h>

#include <base/util/alloc.h>
#include <node/queue_proxy/queue_proxy_priv.h>

/*
 * A watch cannot wait for space, because its client could open any number of further streams. A
 * user may therefore add this many subscriptions to the backlogs, and then none until those are
 * empty.
 */
#define USER_SUBSCRIPTIONS_MAX 16384

/** A message that waits for space in a ring. */
struct queue_proxy_post {
	struct rp_list node;
	struct rp_ring_msg m;
};

void queue_proxy_send(struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m)
{
	struct queue_proxy_post *p;

	if (rp_list_empty(&proxy->outbox.backlog[shard]) &&
		proxy->ops->post(proxy->ctx, shard, m) == 0)
		return;
	p = rp_zalloc(sizeof(*p));
	p->m = *m;
	rp_list_push_back(&proxy->outbox.backlog[shard], &p->node);
}

void rp_queue_proxy_send(struct rp_queue_proxy *proxy, unsigned shard, const struct rp_ring_msg *m)
{
	RP_ASSERT(shard < proxy->shards && rp_ring_msg_is_for_component(m->type));
	queue_proxy_send(proxy, shard, m);
}

bool queue_proxy_can_post(struct rp_queue_proxy *proxy, unsigned shard, enum rp_ring_msg_type type)
{
	return rp_list_empty(&proxy->outbox.backlog[shard]) &&
	       proxy->ops->tokens(proxy->ctx, shard, type) > 0;
}

bool queue_proxy_admit_subscription(struct rp_queue_proxy *proxy, unsigned shard, const char *user)
{
	uint64_t hash = rp_hash(&proxy->hash_key, user, strlen(user));
	uint16_t *count = &proxy->outbox.subscriptions[hash % QUEUE_PROXY_USER_GROUPS];

	if (rp_list_empty(&proxy->outbox.backlog[shard]))
		return true;
	if (*count == USER_SUBSCRIPTIONS_MAX)
		return false;
	*count += 1;
	return true;
}

struct rte_mbuf *queue_proxy_chain(
	struct rp_queue_proxy *proxy, const struct rp_span *parts, unsigned count)
{
	struct rte_mbuf *first = rte_pktmbuf_alloc(proxy->pool), *last = first;

	for (unsigned i = 0; first && i < count; i++) {
		const uint8_t *p = parts[i].data;
		size_t left = parts[i].length;

		while (left > 0) {
			size_t n = RP_MIN(left, (size_t)rte_pktmbuf_tailroom(last));

			if (n == 0) {
				last->next = rte_pktmbuf_alloc(proxy->pool);
				if (!last->next) {
					rte_pktmbuf_free(first);
					first = NULL;
					break;
				}
				last = last->next;
				first->nb_segs++;
				continue;
			}
			memcpy(rte_pktmbuf_mtod_offset(last, uint8_t *, last->data_len), p, n);
			last->data_len = (uint16_t)(last->data_len + n);
			first->pkt_len += (uint32_t)n;
			p += n;
			left -= n;
		}
	}
	if (!first)
		proxy->counters.no_buffers++;
	return first;
}

bool queue_proxy_outbox_flush(struct rp_queue_proxy *proxy)
{
	bool left = false, has_sent = false;

	for (uint32_t s = 0; s < proxy->shards; s++) {
		while (!rp_list_empty(&proxy->outbox.backlog[s])) {
			struct queue_proxy_post *p = rp_list_entry(
				proxy->outbox.backlog[s].next, struct queue_proxy_post, node);

			if (proxy->ops->post(proxy->ctx, s, &p->m) != 0) {
				left = true;
				break;
			}
			rp_list_unlink(&p->node);
			free(p);
			has_sent = true;
		}
	}
	if (has_sent && !left)
		memset(proxy->outbox.subscriptions, 0, sizeof(proxy->outbox.subscriptions));
	return left;
}

bool rp_queue_proxy_settle_outbox(struct rp_queue_proxy *proxy)
{
	bool had_messages = false;

	for (uint32_t s = 0; s < proxy->shards; s++) {
		struct rp_list *backlog = &proxy->outbox.backlog[s];

		while (!rp_list_empty(backlog)) {
			struct queue_proxy_post *p =
				rp_list_entry(backlog->next, struct queue_proxy_post, node);

			had_messages = true;
			if (!rp_ring_msg_is_for_component(p->m.type))
				rp_ring_msg_free(&p->m);
			else if (proxy->ops->post(proxy->ctx, s, &p->m) != 0)
				break;
			rp_list_unlink(&p->node);
			free(p);
		}
	}
	return had_messages;
}

void queue_proxy_outbox_free(struct rp_queue_proxy *proxy)
{
	struct rp_list *n;

	for (uint32_t s = 0; s < RP_SHARDS_MAX; s++)
		while ((n = rp_list_pop_front(&proxy->outbox.backlog[s]))) {
			struct queue_proxy_post *p =
				rp_list_entry(n, struct queue_proxy_post, node);

			rp_ring_msg_free(&p->m);
			free(p);
		}
}
