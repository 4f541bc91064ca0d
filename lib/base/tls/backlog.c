/* SPDX-License-Identifier: Apache-2.0 */

/* The order of the steps of TLS handshakes; see backlog.h. */

#include <base/tls/backlog.h>
#include <base/util/assert.h>

/* This leaves a client of NATS, whose default timeout is 2 s, the time to finish its login. */
#define OVERDUE_NS (500 * RP_NS_PER_MS)
/* A client that needs more steps sends its flights in crumbs, and loses its precedence. */
#define PREFERRED_STEPS_MAX 8
/* The most handshakes that one call moves to `overdue`. */
#define AGING_MAX 256

static bool has_precedence(const struct rp_tls_waiter *waiter)
{
	return waiter->steps > 0 && waiter->steps < PREFERRED_STEPS_MAX;
}

static struct rp_tls_waiter *waiter_at(struct rp_list *by_age)
{
	return rp_list_entry(by_age, struct rp_tls_waiter, by_age);
}

void rp_tls_backlog_init(struct rp_tls_backlog *backlog)
{
	rp_turns_init(&backlog->begun);
	rp_turns_init(&backlog->recent);
	rp_list_init(&backlog->recent_by_age);
	rp_list_init(&backlog->overdue);
	backlog->count = 0;
	backlog->begun_streak = 0;
}

void rp_tls_backlog_free(struct rp_tls_backlog *backlog)
{
	RP_ASSERT(backlog->count == 0);
	rp_turns_free(&backlog->begun);
	rp_turns_free(&backlog->recent);
}

void rp_tls_backlog_add(struct rp_tls_backlog *backlog, struct rp_tls_waiter *waiter,
	uint64_t source, uint64_t now_ns)
{
	if (waiter->is_waiting)
		return;
	waiter->is_waiting = true;
	backlog->count++;
	if (has_precedence(waiter)) {
		rp_turns_add(&backlog->begun, &waiter->turn, source, /* line= */ 0);
		return;
	}
	waiter->overdue_ns = now_ns + OVERDUE_NS;
	rp_turns_add(&backlog->recent, &waiter->turn, source, /* line= */ 0);
	rp_list_push_back(&backlog->recent_by_age, &waiter->by_age);
}

void rp_tls_backlog_remove(struct rp_tls_backlog *backlog, struct rp_tls_waiter *waiter)
{
	if (!waiter->is_waiting)
		return;
	waiter->is_waiting = false;
	backlog->count--;
	if (has_precedence(waiter)) {
		rp_turns_remove(&backlog->begun, &waiter->turn);
		return;
	}
	rp_list_remove(&waiter->by_age);
	if (rp_turn_is_queued(&waiter->turn))
		rp_turns_remove(&backlog->recent, &waiter->turn);
}

static void move_overdue(struct rp_tls_backlog *backlog, uint64_t now_ns)
{
	for (unsigned i = 0; i < AGING_MAX && !rp_list_empty(&backlog->recent_by_age); i++) {
		struct rp_tls_waiter *oldest = waiter_at(backlog->recent_by_age.next);

		if (now_ns < oldest->overdue_ns)
			return;
		rp_turns_remove(&backlog->recent, &oldest->turn);
		rp_list_remove(&oldest->by_age);
		rp_list_push_back(&backlog->overdue, &oldest->by_age);
	}
}

/* Returns the handshake whose turn it is, or NULL, and ends that turn. */
static struct rp_tls_waiter *take_turn(struct rp_turns *turns)
{
	struct rp_turn *turn = rp_turns_take(turns);

	return turn ? RP_CONTAINER_OF(turn, struct rp_tls_waiter, turn) : NULL;
}

/* Returns the new handshake that is next, or NULL, and ends its turn. */
static struct rp_tls_waiter *take_new(struct rp_tls_backlog *backlog)
{
	struct rp_tls_waiter *recent = take_turn(&backlog->recent);

	if (recent || rp_list_empty(&backlog->overdue))
		return recent;
	return waiter_at(backlog->overdue.prev);
}

struct rp_tls_waiter *rp_tls_backlog_next(struct rp_tls_backlog *backlog, uint64_t now_ns)
{
	struct rp_tls_waiter *waiter = NULL;

	if (backlog->count == 0)
		return NULL;
	move_overdue(backlog, now_ns);
	if (backlog->begun_streak >= PREFERRED_STEPS_MAX)
		waiter = take_new(backlog);
	if (!waiter)
		waiter = take_turn(&backlog->begun);
	if (!waiter)
		waiter = take_new(backlog);
	if (has_precedence(waiter))
		backlog->begun_streak++;
	else
		backlog->begun_streak = 0;
	rp_tls_backlog_remove(backlog, waiter);
	return waiter;
}
