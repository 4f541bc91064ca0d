/* SPDX-License-Identifier: Apache-2.0 */

/* The depths of message groups. See group_depth.h. */

#include <queue/order/group_depth.h>
#include <queue/state.h>

/* A queue may count this many groups, however full the node is. */
#define GROUPS_MIN 256
/* A catch-up counts this many messages even without work budget, so that it makes progress. */
#define VISITS_MIN 64

static struct group_depth *group_depth_find(const struct state *s, uint64_t digest)
{
	struct rp_hmap_node *n = rp_hmap_find(&s->group_depths->by_digest, digest);

	return n ? RP_CONTAINER_OF(n, struct group_depth, by_digest) : NULL;
}

static void group_depth_free(struct state *s, struct group_depth *depth)
{
	rp_hmap_delete(&s->group_depths->by_digest, &depth->by_digest);
	rp_list_remove(&depth->link);
	memory_free(s->memory, depth, sizeof(*depth));
}

const struct group_depth *group_depth_add(struct state *s, uint64_t digest, uint64_t bytes)
{
	struct group_depth *depth = group_depth_find(s, digest);

	if (!depth) {
		depth = memory_alloc(s->memory, sizeof(*depth));
		*depth = (struct group_depth){0};
		rp_hmap_add(&s->group_depths->by_digest, &depth->by_digest, digest);
		rp_list_push_back(&s->group_depths->all, &depth->link);
	}
	depth->count++;
	depth->bytes += bytes;
	return depth;
}

void group_depth_subtract(struct state *s, uint64_t digest, uint64_t bytes)
{
	struct group_depth *depth = group_depth_find(s, digest);

	/* The body of a message on disk may have been unreadable when the message was counted. */
	if (!depth)
		return;
	depth->count--;
	depth->bytes -= RP_MIN(bytes, depth->bytes);
	if (depth->count == 0)
		group_depth_free(s, depth);
}

/* Returns the digest of a message's group, or 0 if the message has left or has no group. */
static uint64_t live_digest(const struct log_ref *r)
{
	struct rp_schedule schedule;

	if (log_desc(r)->state == DESC_SETTLED || log_desc(r)->state == DESC_KEPT)
		return 0;
	log_schedule(r, &schedule);
	return schedule.group_digest;
}

static struct group_depths *group_depths_new(struct state *s)
{
	struct group_depths *depths = memory_alloc(s->memory, sizeof(*depths));

	/* Anyone can compute a digest, so the table needs a secret of its own. */
	*depths = (struct group_depths){.by_digest.secret = &s->qs->config.hash_key};
	rp_list_init(&depths->all);
	return depths;
}

/* Returns true if the node has the memory to count a message of a group. */
static bool can_count(const struct state *s, uint64_t digest)
{
	if (s->group_depths->by_digest.count < GROUPS_MIN || group_depth_find(s, digest))
		return true;
	return memory_fits(s->memory, sizeof(struct group_depth), MEMORY_NEW_WORK);
}

enum rp_qstatus group_depths_catch_up(struct state *s)
{
	struct log *log = &s->backlog.log;
	struct group_depths *depths;
	uint32_t visited = 0;
	struct log_ref r;

	if (!s->group_depths)
		s->group_depths = group_depths_new(s);
	depths = s->group_depths;
	for (bool more = log_seek(log, depths->counted_id, &r); more; more = log_next(log, &r)) {
		uint64_t digest;

		log_pass_outcomes(&r);
		digest = live_digest(&r);
		if (visited >= VISITS_MIN && !work_is_left(s->qs))
			return RP_Q_STALL;
		if (digest) {
			if (!can_count(s, digest))
				return RP_Q_QUEUE_BUFFERS;
			group_depth_add(s, digest, log_size(&r, 1));
		}
		depths->counted_id = log_id(&r) + 1;
		visited++;
		work_spend(s->qs, RP_COST_STEP);
	}
	return RP_Q_OK;
}

void group_depths_on_settle(struct state *s, const struct log_ref *r, uint32_t count)
{
	for (struct log_ref at = *r; at.index < r->index + count; at.index++) {
		uint64_t digest;

		if (log_id(&at) >= s->group_depths->counted_id)
			return;
		digest = live_digest(&at);
		if (digest)
			group_depth_subtract(s, digest, log_size(&at, 1));
	}
}

bool group_depths_fini(struct state *s)
{
	struct group_depths *depths = s->group_depths;

	if (!depths)
		return true;
	while (!rp_list_empty(&depths->all)) {
		if (!work_is_left(s->qs))
			return false;
		work_spend(s->qs, RP_COST_STEP);
		group_depth_free(s, rp_list_entry(depths->all.next, struct group_depth, link));
	}
	rp_hmap_free(&depths->by_digest);
	memory_free(s->memory, depths, sizeof(*depths));
	s->group_depths = NULL;
	return true;
}
