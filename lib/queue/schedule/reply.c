/* SPDX-License-Identifier: Apache-2.0 */

/* Finds a reply stream by the key of its job. See reply.h. */

#include <queue/schedule/reply.h>
#include <queue/state.h>

uint64_t reply_hash(const struct state *s, struct rp_span key, uint64_t job_id)
{
	if (!s->queue->is_inbox)
		return state_hash(s, key);
	return job_id ? job_id : rp_inbox_key_read(key);
}

struct reply_stream *reply_find(const struct state *s, struct rp_span key, uint64_t job_id)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->replies.by_key, reply_hash(s, key, job_id));

	for (; n; n = n->next) {
		struct reply_stream *t = RP_CONTAINER_OF(n, struct reply_stream, by_key);

		/* The key of an inbox's job is only another form of the id. */
		if (job_id && s->queue->is_inbox ? t->job_id == job_id
						 : rp_span_equal(reply_key(t), key))
			return !job_id || t->job_id == job_id ? t : NULL;
	}
	return NULL;
}
