/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The queue operations of each user, on their way to the shards.
 *
 * The ring to a shard has a limited number of places for commands, and a command keeps its place
 * until its result, which a client can delay. Each user therefore has a *backlog*:
 *
 * - A call waits in its user's backlog if the shard has no space, or if the user has OPEN_MAX
 *   commands without a result.
 * - A call waits only behind the calls of its own user.
 * - The backlogs take turns in each loop iteration.
 *
 * While auth is off, all calls share one backlog, to which OPEN_MAX does not apply.
 */

#include <errno.h>
#include <stdlib.h>

#include <base/util/alloc.h>

#include "kv_priv.h"

/* The ring to a shard has places for about three and a half times as many commands. */
#define OPEN_MAX 1024
/* The calls that one turn of a backlog submits, and the refused calls that it passes. */
#define TURN_SUBMISSIONS_MAX 256
#define TURN_REFUSALS_MAX 4096

/* A backlog exists while it has a waiting call or an open call, and during its turn. */
struct etcd_backlog {
	struct rp_hmap_node by_user;
	struct rp_list turn;	/* A place on rp_etcd_service.waiting, while a call waits. */
	struct rp_list waiting; /* The calls, oldest first. */
	uint32_t open_count;	/* The calls that have been submitted, and have not ended. */
	bool has_turn;
};

static struct etcd_backlog *backlog_open(struct rp_etcd_service *e, uint64_t user)
{
	struct rp_hmap_node *n = rp_hmap_find(&e->backlogs, user);
	struct etcd_backlog *b;

	if (n)
		return RP_CONTAINER_OF(n, struct etcd_backlog, by_user);
	b = rp_zalloc(sizeof(*b));
	rp_list_init(&b->turn);
	rp_list_init(&b->waiting);
	rp_hmap_add(&e->backlogs, &b->by_user, user);
	return b;
}

/* Ends the wait for a turn if no call waits, and frees a backlog that is unused. */
static void backlog_tidy(struct rp_etcd_service *e, struct etcd_backlog *b)
{
	if (!rp_list_empty(&b->waiting) || b->has_turn)
		return;
	rp_list_unlink(&b->turn);
	if (b->open_count > 0)
		return;
	rp_hmap_remove(&e->backlogs, &b->by_user);
	free(b);
}

static bool backlog_is_full(const struct etcd_backlog *b)
{
	return b->open_count >= OPEN_MAX && b->by_user.key != 0;
}

/* Submits a call, which may be freed then. Returns false if the shard has no space. */
static bool try_submit(struct etcd_call *c)
{
	struct etcd_backlog *b = c->backlog;
	int rc;

	c->waits = false;
	b->open_count++;
	rc = etcd_command_submit(c);
	if (rc != -EAGAIN)
		return true;
	b->open_count--;
	c->waits = true;
	return false;
}

void etcd_call_queue(struct etcd_call *c)
{
	struct rp_etcd_service *e = c->e;
	struct etcd_backlog *b = backlog_open(e, c->user);

	c->backlog = b;
	if (rp_list_empty(&b->waiting) && !backlog_is_full(b)) {
		bool is_submitted = try_submit(c);

		if (is_submitted)
			return;
	}
	c->waits = true;
	rp_list_push_back(&b->waiting, &c->link);
	if (rp_list_empty(&b->turn))
		rp_list_push_back(&e->waiting, &b->turn);
}

void etcd_call_leave_backlog(struct etcd_call *c)
{
	struct etcd_backlog *b = c->backlog;

	if (!b)
		return;
	if (c->waits)
		rp_list_unlink(&c->link);
	else
		b->open_count--;
	backlog_tidy(c->e, b);
}

/* Submits waiting calls. A refused call does not hold up the calls for other shards or queues. */
static void backlog_take_turn(struct etcd_backlog *b)
{
	unsigned submissions = 0, refusals = 0;
	struct rp_list refused;

	rp_list_init(&refused);
	while (!rp_list_empty(&b->waiting) && !backlog_is_full(b)) {
		struct rp_list *link = rp_list_pop_front(&b->waiting);
		bool is_submitted = try_submit(rp_list_entry(link, struct etcd_call, link));

		if (is_submitted) {
			submissions++;
		} else {
			rp_list_push_back(&refused, link);
			refusals++;
		}
		if (submissions == TURN_SUBMISSIONS_MAX || refusals == TURN_REFUSALS_MAX)
			break;
	}
	rp_list_splice_back(&refused, &b->waiting);
	rp_list_splice_back(&b->waiting, &refused);
}

void etcd_calls_run(struct rp_etcd_service *e)
{
	struct rp_list *first = rp_list_pop_front(&e->waiting);
	struct rp_list due;

	if (!first)
		return;
	/* The first backlog may take all space, so the backlogs take turns at being the first. */
	rp_list_push_back(&e->waiting, first);
	rp_list_init(&due);
	rp_list_splice_back(&due, &e->waiting);
	while (!rp_list_empty(&due)) {
		struct etcd_backlog *b = rp_list_entry(due.next, struct etcd_backlog, turn);

		rp_list_remove(&b->turn);
		rp_list_push_back(&e->waiting, &b->turn);
		b->has_turn = true;
		backlog_take_turn(b);
		b->has_turn = false;
		backlog_tidy(e, b);
	}
}
