/* SPDX-License-Identifier: Apache-2.0 */

/* The queue of the responses that are produced in slices. See sliced_priv.h. */

#include "sliced_priv.h"

static struct etcd_sliced *sliced_of(struct rp_list *n)
{
	return rp_list_entry(n, struct etcd_sliced, link);
}

void etcd_sliced_init(struct etcd_sliced *s, const struct etcd_sliced_ops *ops,
	struct rp_etcd_service *e, struct rp_grpc_call *call)
{
	*s = (struct etcd_sliced){.ops = ops, .e = e, .call = call};
	rp_list_init(&s->link);
}

void etcd_sliced_queue(struct etcd_sliced *s)
{
	rp_grpc_hold_begin(&s->hold, s->call);
	s->conn = rp_grpc_call_conn(s->call);
	rp_list_push_back(&s->e->sliced, &s->link);
	s->e->may_have_second |= sliced_of(s->e->sliced.next)->hold.caller != s->hold.caller;
}

void etcd_sliced_start(struct etcd_sliced *s)
{
	bool waits = etcd_sliced_busy(s->e);

	etcd_sliced_queue(s);
	if (!waits)
		s->ops->step(s, &(int64_t){ETCD_SLICE_WORK});
}

/* Moves the responses of a caller that has had its turn to the back, and its connection's last. */
static void turn_end(const struct etcd_sliced *served)
{
	struct rp_list caller, conn, *n, *t;

	rp_list_init(&caller);
	rp_list_init(&conn);
	rp_list_foreach_safe (n, t, &served->e->sliced) {
		if (sliced_of(n)->hold.caller != served->hold.caller)
			continue;
		rp_list_unlink(n);
		rp_list_push_back(sliced_of(n)->conn == served->conn ? &conn : &caller, n);
	}
	rp_list_splice_back(&served->e->sliced, &caller);
	rp_list_splice_back(&served->e->sliced, &conn);
}

void etcd_sliced_leave(struct etcd_sliced *s)
{
	if (s->e->sliced_second == s)
		s->e->sliced_second = NULL;
	rp_list_unlink(&s->link);
	if (s->has_turn)
		turn_end(s);
	s->has_turn = false;
	rp_grpc_hold_end(&s->hold);
}

void etcd_sliced_free(struct etcd_sliced *s)
{
	etcd_sliced_leave(s);
	/* One event can end many responses, so only a small response is released at once. */
	if (!s->ops->release(s, &(int64_t){ETCD_SLICE_WORK / 2}))
		rp_list_push_back(&s->e->sliced_ended, &s->link);
}

/* Returns the first response of another caller than that of `first`, or NULL. */
static struct etcd_sliced *find_second(const struct etcd_sliced *first)
{
	struct rp_list *n;

	rp_list_foreach (n, &first->e->sliced) {
		if (sliced_of(n)->hold.caller != first->hold.caller)
			return sliced_of(n);
	}
	return NULL;
}

/* Returns the response that gets the next slice. The queue must not be empty. */
static struct etcd_sliced *choose_response(struct rp_etcd_service *e)
{
	struct etcd_sliced *first = sliced_of(e->sliced.next);

	if (e->sliced_second == first)
		e->sliced_second = NULL;
	if (!e->sliced_second && e->may_have_second)
		e->sliced_second = find_second(first);
	e->may_have_second = e->sliced_second != NULL;
	e->is_seconds_turn = e->sliced_second && !e->is_seconds_turn;
	return e->is_seconds_turn ? e->sliced_second : first;
}

void etcd_sliced_run(struct rp_etcd_service *e)
{
	int64_t work = ETCD_SLICE_WORK;

	/* Releasing goes first, so that ended responses cannot pile up. */
	while (work > 0 && !rp_list_empty(&e->sliced_ended)) {
		struct etcd_sliced *s = sliced_of(rp_list_pop_front(&e->sliced_ended));

		if (!s->ops->release(s, &work))
			rp_list_push_back(&e->sliced_ended, &s->link);
	}
	if (work > 0 && etcd_sliced_busy(e)) {
		struct etcd_sliced *s = choose_response(e);

		s->has_turn = true;
		s->ops->step(s, &work);
	}
}
