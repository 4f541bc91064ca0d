/* SPDX-License-Identifier: Apache-2.0 */

/* Divides the time of the loop's thread among callers. turn.h states the rule. */

#include <errno.h>
#include <stdlib.h>

#include <base/util/hmap.h>
#include "http_priv.h"

#define TURN_HASH_BITS 10
/* A connection counts as busy when its last time slice took longer than this. */
#define TURN_BUSY_NS (RP_NS_PER_MS / 4)
/* A value of `used_ns` that stops a class for the rest of the loop iteration. */
#define TURN_PAUSED (UINT64_MAX / 2)

/* The time that each class may spend on input in one loop iteration. */
static const uint64_t class_budget_ns[] = {
	[RP_HTTP_ANONYMOUS] = 4 * RP_NS_PER_MS,
	[RP_HTTP_CLIENT] = 20 * RP_NS_PER_MS,
};

struct turn_caller {
	struct rp_hmap_node by_key;
	/* In the class's `round`, while a connection waits for a slice. */
	struct rp_list wait_node;
	struct http_turns *turns;
	enum rp_http_class class;
	struct rp_list waiting[2]; /* Connections that wait for a slice, indexed by `busy`. */
	bool busy_next;		   /* The index of the `waiting` queue that is served next. */
	/* The time used since the caller reached the head of the round. */
	uint64_t slice_ns;
	uint32_t conn_count;
};

struct turn_class {
	struct rp_hmap by_key;
	struct rp_hmap_node *chains[1u << TURN_HASH_BITS];
	struct rp_list round;  /* The callers that have a connection waiting for a slice. */
	uint64_t iteration_ns; /* The start of the loop iteration that `used_ns` belongs to. */
	uint64_t used_ns;
};

struct http_turns {
	struct rp_loop *loop;
	struct turn_class classes[RP_HTTP_TRUSTED + 1];
	struct rp_loop_timer round_timer;
};

static struct turn_class *turn_class_of(const struct turn_caller *c)
{
	return &c->turns->classes[c->class];
}

static struct turn_caller *turn_caller_get(
	struct http_turns *a, enum rp_http_class class, uint64_t key)
{
	struct rp_hmap_node *n = rp_hmap_find(&a->classes[class].by_key, key);
	struct turn_caller *c;

	if (n)
		return RP_CONTAINER_OF(n, struct turn_caller, by_key);
	c = calloc(1, sizeof(*c));
	if (!c)
		return NULL;
	c->turns = a;
	c->class = class;
	rp_list_init(&c->wait_node);
	rp_list_init(&c->waiting[0]);
	rp_list_init(&c->waiting[1]);
	rp_hmap_insert(&a->classes[class].by_key, &c->by_key, key);
	return c;
}

int http_turn_join(
	struct http_turns *a, struct rp_http_conn *conn, enum rp_http_class class, uint64_t key)
{
	struct turn_caller *c = turn_caller_get(a, class, key);

	if (!c)
		return -ENOMEM;
	c->conn_count++;
	if (!conn->turn.caller) {
		rp_list_init(&conn->turn.wait_node);
		/* The first slice is short, so the server learns cheaply whether a connection is
		 * busy. */
		conn->io.slice_ns = TURN_BUSY_NS;
		conn->io.read_bytes = HTTP_READ_BYTES_MIN;
	} else if (!rp_list_empty(&conn->turn.wait_node)) {
		/* A connection that waits for a slice must ask again under its new caller. */
		http_conn_set_waiting(conn, false);
		http_io_post_work(&conn->io);
	}
	http_turn_leave(conn);
	conn->turn.caller = c;
	return 0;
}

void http_turn_leave(struct rp_http_conn *conn)
{
	struct turn_caller *c = conn->turn.caller;

	if (!c)
		return;
	conn->turn.caller = NULL;
	rp_list_unlink(&conn->turn.wait_node);
	c->conn_count--;
	if (c->conn_count > 0)
		return;
	rp_hmap_remove(&turn_class_of(c)->by_key, &c->by_key);
	rp_list_unlink(&c->wait_node);
	free(c);
}

bool http_turn_is_quiet_and_waiting(const struct rp_http_conn *conn)
{
	return !conn->turn.busy && !rp_list_empty(&conn->turn.wait_node);
}

void http_turns_pause(struct http_turns *a, enum rp_http_class class)
{
	a->classes[class].iteration_ns = rp_loop_now_ns(a->loop);
	a->classes[class].used_ns = TURN_PAUSED;
}

static bool class_has_time(struct http_turns *a, enum rp_http_class index)
{
	struct turn_class *class = &a->classes[index];

	if (class->iteration_ns != rp_loop_now_ns(a->loop)) {
		class->iteration_ns = rp_loop_now_ns(a->loop);
		class->used_ns = 0;
	}
	return class->used_ns < class_budget_ns[index];
}

bool http_turn_may_work(struct rp_http_conn *conn)
{
	struct http_turn *turn = &conn->turn;
	struct turn_caller *c = turn->caller;

	if (!c || !rp_list_empty(&turn->wait_node))
		return false;
	if (c->class == RP_HTTP_TRUSTED ||
		(class_has_time(c->turns, c->class) &&
			(!turn->busy || rp_list_empty(&turn_class_of(c)->round))))
		return true;
	/*
	 * The socket leaves the poll set, so that many waiting connections cannot delay other
	 * events.
	 */
	http_conn_set_waiting(conn, true);
	rp_list_push_back(&c->waiting[turn->busy], &turn->wait_node);
	if (rp_list_empty(&c->wait_node))
		rp_list_push_back(&turn_class_of(c)->round, &c->wait_node);
	if (!rp_loop_timer_armed(&c->turns->round_timer))
		rp_loop_timer_in(c->turns->loop, &c->turns->round_timer, 0);
	return false;
}

void http_turn_worked(struct rp_http_conn *conn, uint64_t cost_ns)
{
	struct turn_caller *c = conn->turn.caller;

	if (!c)
		return;
	conn->turn.busy = cost_ns > TURN_BUSY_NS;
	if (conn->turn.busy || c->class != RP_HTTP_ANONYMOUS)
		conn->io.slice_ns = HTTP_SLICE_NS;
	c->slice_ns += cost_ns;
	turn_class_of(c)->used_ns += cost_ns;
}

/*
 * Takes the next connection from a class's round, or returns NULL. All callers get equal time. A
 * caller's slices go to its busy and its quiet connections alternately, so a flood delays a quiet
 * connection from the same address only briefly.
 */
static struct rp_http_conn *class_next(struct turn_class *class)
{
	while (!rp_list_empty(&class->round)) {
		struct turn_caller *c =
			rp_list_entry(class->round.next, struct turn_caller, wait_node);
		struct rp_list *n;

		if (c->slice_ns >= HTTP_SLICE_NS) {
			c->slice_ns = 0;
			c->busy_next = !c->busy_next;
			rp_list_unlink(&c->wait_node);
			rp_list_push_back(&class->round, &c->wait_node);
			continue;
		}
		n = rp_list_pop_front(&c->waiting[c->busy_next]);
		if (!n)
			n = rp_list_pop_front(&c->waiting[!c->busy_next]);
		if (rp_list_empty(&c->waiting[0]) && rp_list_empty(&c->waiting[1]))
			rp_list_unlink(&c->wait_node);
		if (n)
			return rp_list_entry(n, struct rp_http_conn, turn.wait_node);
	}
	return NULL;
}

/* Runs waiting connections until each class has used up its budget for this loop iteration. */
static void turns_on_round_timer(void *ctx)
{
	struct http_turns *a = ctx;

	for (enum rp_http_class i = RP_HTTP_ANONYMOUS; i < RP_HTTP_TRUSTED; i++) {
		struct rp_http_conn *conn;

		/* The queue gets a fresh budget, because quiet connections may bypass the queue. */
		if (a->classes[i].used_ns < TURN_PAUSED)
			a->classes[i].used_ns = 0;
		while (class_has_time(a, i) && (conn = class_next(&a->classes[i]))) {
			http_conn_set_waiting(conn, false);
			http_io_work(&conn->io);
		}
		if (!rp_list_empty(&a->classes[i].round))
			rp_loop_timer_in(a->loop, &a->round_timer, 0);
	}
}

struct http_turns *http_turns_new(struct rp_loop *loop)
{
	struct http_turns *a = calloc(1, sizeof(*a));

	if (!a)
		return NULL;
	a->loop = loop;
	for (size_t i = 0; i < RP_ARRAY_SIZE(a->classes); i++) {
		struct turn_class *class = &a->classes[i];

		class->by_key = (struct rp_hmap){.chains = class->chains, .bits = TURN_HASH_BITS};
		rp_list_init(&class->round);
	}
	rp_loop_timer_setup(&a->round_timer, turns_on_round_timer, a);
	return a;
}

void http_turns_free(struct http_turns *a)
{
	rp_loop_timer_cancel(&a->round_timer);
	free(a);
}
