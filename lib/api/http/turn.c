/* SPDX-License-Identifier: Apache-2.0 */

/* Divides the time of the loop's thread among callers. turn.h states the rule. */

#include <errno.h>
#include <stdlib.h>
#include <time.h>

#include <base/loop/nested.h>
#include <base/util/assert.h>
#include <base/util/hmap.h>
#include "http_priv.h"

#define TURN_HASH_BITS 10
/*
 * The length of a slice: long while a single caller has been active for TURN_ALONE_AFTER_NS, and
 * short otherwise.
 */
#define TURN_ALONE_SLICE_NS RP_NS_PER_MS
#define TURN_SHARED_SLICE_NS (RP_NS_PER_MS / 5)
#define TURN_ALONE_AFTER_NS RP_NS_PER_S
/* The time that all callers of a class together may take in one iteration without waiting. */
#define TURN_CLASS_NS (2 * RP_NS_PER_MS)
/* After a longer step, a caller rests if another caller has been active within TURN_RECENT_NS. */
#define TURN_LONG_STEP_NS (3 * RP_NS_PER_MS / 2)
#define TURN_RECENT_NS (100 * RP_NS_PER_MS)
/* The length of a rest as a multiple of the step, and the longest rest. */
#define TURN_REST_FACTOR 3
#define TURN_REST_NS_MAX (50 * RP_NS_PER_MS)
/* The further connections of a caller are polled in a crowd. */
#define TURN_DIRECT_CONNS_MAX 16
/* Each crowd takes a descriptor. Further callers with many connections share the crowds. */
#define TURN_CROWDS_MAX 32

enum turn_kind { TURN_INPUT, TURN_EVENTS, TURN_WORK, TURN_KINDS };

/* The queues of a caller. The first two have connections, and are indexed by http_turn.busy. */
enum turn_queue { TURN_QUIET, TURN_BUSY, TURN_STEPS, TURN_QUEUES };

/*
 * The queue that a caller prefers in each successive slice. A flood thus delays a quiet connection
 * from the same address only briefly, and input cannot outrun the work that the input causes.
 */
static const enum turn_queue turn_cycle[] = {TURN_STEPS, TURN_QUIET, TURN_STEPS, TURN_BUSY};

/* The time that has been taken without waiting, in the loop iteration that began at `start_ns`. */
struct turn_usage {
	uint64_t start_ns;
	uint64_t used_ns[TURN_KINDS];
};

/* Polls the sockets of a caller that has many, so that their events delay nobody else's. */
struct turn_crowd {
	struct rp_loop *loop; /* A nested loop, or NULL before the first use. */
	uint32_t caller_count;
};

struct turn_caller {
	struct rp_hmap_node by_key;
	struct http_turns *turns;
	enum rp_http_class class;
	uint32_t references;	  /* Each connection and each running slice holds a reference. */
	uint32_t conn_count;	  /* The connections whose present caller this is. */
	struct turn_crowd *crowd; /* NULL until the caller has had many connections. */
	struct rp_list queues[TURN_QUEUES];
	struct rp_list round_node; /* In the round while something waits, except during a rest. */
	struct rp_loop_timer rest_timer; /* Armed during a rest. */
	unsigned cycle_index;		 /* The position in `turn_cycle`. */
	uint64_t round_ns;     /* The time used since the caller reached the head of the round. */
	uint64_t long_step_ns; /* The start of the last loop iteration with a long step. */
	struct turn_usage usage;
};

struct turn_class {
	struct rp_hmap by_key;
	struct rp_hmap_node *chains[1u << TURN_HASH_BITS];
	struct rp_list round;
	struct turn_usage usage;
	uint64_t paused_ns; /* The start of the loop iteration in which the class takes no input. */
};

/* A slice that is running. A step of work can start inside another slice. */
struct turn_slice {
	struct turn_slice *outer;
	struct turn_caller *caller;
	uint64_t begin_ns, deadline_ns;
	uint64_t inner_ns; /* The part that the callers of inner slices have paid for. */
	bool has_produced; /* The first message always fits, so that every slice makes progress. */
};

struct http_turns {
	struct rp_loop *loop;
	struct turn_class classes[RP_HTTP_TRUSTED + 1];
	struct turn_crowd crowds[TURN_CROWDS_MAX];
	struct rp_loop_timer round_timer;
	struct turn_slice *running;
	/*
	 * The key of the untrusted caller that was active last, the time of that activity, and the
	 * time when any other untrusted caller was last active.
	 */
	uint64_t last_key, last_active_ns, other_active_ns;
	/* A reading of the thread's CPU time, and the loop iteration of that reading. */
	uint64_t cpu_ns, cpu_iteration_ns;
};

/* ---- callers ---- */

static struct turn_class *turn_class_of(const struct turn_caller *c)
{
	return &c->turns->classes[c->class];
}

static bool turn_is_resting(const struct turn_caller *c)
{
	return rp_loop_timer_armed(&c->rest_timer);
}

static bool turn_has_waiting(const struct turn_caller *c)
{
	for (enum turn_queue i = 0; i < TURN_QUEUES; i++) {
		if (!rp_list_empty(&c->queues[i]))
			return true;
	}
	return false;
}

static void turn_enter_round(void *caller)
{
	struct turn_caller *c = caller;

	if (turn_is_resting(c) || !turn_has_waiting(c))
		return;
	if (rp_list_empty(&c->round_node))
		rp_list_push_back(&turn_class_of(c)->round, &c->round_node);
	if (!rp_loop_timer_armed(&c->turns->round_timer))
		rp_loop_timer_in(c->turns->loop, &c->turns->round_timer, 0);
}

/* Finds or creates a caller, and takes a reference. Returns NULL if memory runs out. */
static struct turn_caller *turn_caller_get(
	struct http_turns *turns, enum rp_http_class class, uint64_t key)
{
	struct rp_hmap_node *n = rp_hmap_find(&turns->classes[class].by_key, key);
	struct turn_caller *c;

	if (n) {
		c = RP_CONTAINER_OF(n, struct turn_caller, by_key);
		c->references++;
		return c;
	}
	c = malloc(sizeof(*c));
	if (!c)
		return NULL;
	*c = (struct turn_caller){.turns = turns, .class = class, .references = 1};
	rp_list_init(&c->round_node);
	for (enum turn_queue i = 0; i < TURN_QUEUES; i++)
		rp_list_init(&c->queues[i]);
	rp_loop_timer_setup(&c->rest_timer, turn_enter_round, c);
	rp_hmap_insert(&turns->classes[class].by_key, &c->by_key, key);
	return c;
}

/* Drops a reference. `c` may be NULL. */
static void turn_caller_put(struct turn_caller *c)
{
	if (!c)
		return;
	c->references--;
	if (c->references > 0)
		return;
	RP_ASSERT(!turn_has_waiting(c));
	rp_hmap_remove(&turn_class_of(c)->by_key, &c->by_key);
	rp_list_unlink(&c->round_node);
	rp_loop_timer_cancel(&c->rest_timer);
	if (c->crowd)
		c->crowd->caller_count--;
	free(c);
}

/* ---- crowds ---- */

/* Gives a caller the crowd that has the fewest callers, unless descriptors or memory run out. */
static void turn_choose_crowd(struct turn_caller *c)
{
	struct turn_crowd *crowds = c->turns->crowds, *least = &crowds[0];

	for (unsigned i = 1; i < TURN_CROWDS_MAX; i++) {
		if (crowds[i].caller_count < least->caller_count)
			least = &crowds[i];
	}
	if (!least->loop)
		least->loop = rp_loop_new_nested(c->turns->loop);
	if (!least->loop)
		return;
	least->caller_count++;
	c->crowd = least;
}

/* Counts a caller's new connection, and moves the socket to the loop that is to poll the socket. */
static void turn_add_socket(struct turn_caller *c, struct rp_loop_fd *watch)
{
	bool is_direct = c->class == RP_HTTP_TRUSTED || c->conn_count < TURN_DIRECT_CONNS_MAX;
	struct rp_loop *loop = c->turns->loop;

	c->conn_count++;
	if (!watch->loop)
		return;
	if (!is_direct && !c->crowd)
		turn_choose_crowd(c);
	if (!is_direct && c->crowd)
		loop = c->crowd->loop;
	/* After a failure the socket works on in its former loop. */
	(void)rp_loop_fd_move(watch, loop);
}

/* ---- time ---- */

static void turn_note_active(const struct turn_caller *c)
{
	struct http_turns *turns = c->turns;

	if (c->class == RP_HTTP_TRUSTED)
		return;
	if (turns->last_key != c->by_key.key)
		turns->other_active_ns = turns->last_active_ns;
	turns->last_key = c->by_key.key;
	turns->last_active_ns = rp_loop_now_ns(turns->loop);
}

/* Returns true if two different callers have been active within `period_ns`. */
static bool turns_are_shared(const struct http_turns *turns, uint64_t period_ns)
{
	return turns->other_active_ns != 0 &&
	       rp_loop_now_ns(turns->loop) - turns->other_active_ns < period_ns;
}

static uint64_t turns_slice_ns(const struct http_turns *turns)
{
	return turns_are_shared(turns, TURN_ALONE_AFTER_NS) ? TURN_SHARED_SLICE_NS
							    : TURN_ALONE_SLICE_NS;
}

/* Returns the counter of one kind of time for the present loop iteration. */
static uint64_t *turn_used_ns(
	const struct http_turns *turns, struct turn_usage *usage, enum turn_kind kind)
{
	uint64_t now_ns = rp_loop_now_ns(turns->loop);

	if (usage->start_ns != now_ns)
		*usage = (struct turn_usage){.start_ns = now_ns};
	return &usage->used_ns[kind];
}

/* Returns true if a caller may start a slice without waiting. */
static bool turn_has_time(struct turn_caller *c, enum turn_kind kind)
{
	struct http_turns *turns = c->turns;

	if (c->class == RP_HTTP_TRUSTED)
		return true;
	if (turn_is_resting(c))
		return false;
	/* A refused event adds a step, so events that waited for the steps would wait for ever. */
	if (kind != TURN_EVENTS && !rp_list_empty(&c->queues[TURN_STEPS]))
		return false;
	return *turn_used_ns(turns, &c->usage, kind) < turns_slice_ns(turns) &&
	       *turn_used_ns(turns, &turn_class_of(c)->usage, kind) < TURN_CLASS_NS;
}

static void turn_charge(struct turn_caller *c, enum turn_kind kind, uint64_t cost_ns)
{
	*turn_used_ns(c->turns, &c->usage, kind) += cost_ns;
	*turn_used_ns(c->turns, &turn_class_of(c)->usage, kind) += cost_ns;
}

static void turn_rest_after(struct turn_caller *c, uint64_t cost_ns)
{
	uint64_t rest_ns = RP_MIN(cost_ns * TURN_REST_FACTOR, TURN_REST_NS_MAX);

	if (cost_ns < TURN_LONG_STEP_NS || c->class == RP_HTTP_TRUSTED)
		return;
	c->long_step_ns = rp_loop_now_ns(c->turns->loop);
	if (!turns_are_shared(c->turns, TURN_RECENT_NS))
		return;
	rp_list_unlink(&c->round_node);
	rp_loop_timer_at(c->turns->loop, &c->rest_timer, rp_loop_clock_ns() + rest_ns);
}

/* ---- slices ---- */

/* Returns the thread's CPU time since the previous call. This needs a system call. */
static uint64_t turns_read_cpu_ns(struct http_turns *turns)
{
	uint64_t before_ns = turns->cpu_ns;
	struct timespec t;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	turns->cpu_ns = (uint64_t)t.tv_sec * RP_NS_PER_S + (uint64_t)t.tv_nsec;
	turns->cpu_iteration_ns = rp_loop_now_ns(turns->loop);
	return turns->cpu_ns - before_ns;
}

static void turn_slice_begin(struct turn_slice *slice, struct turn_caller *c)
{
	struct http_turns *turns = c->turns;

	turn_note_active(c);
	if (turns->cpu_iteration_ns != rp_loop_now_ns(turns->loop) &&
		turns_are_shared(turns, TURN_RECENT_NS))
		(void)turns_read_cpu_ns(turns);
	*slice = (struct turn_slice){
		.outer = turns->running, .caller = c, .begin_ns = rp_loop_clock_ns()};
	slice->deadline_ns =
		slice->begin_ns +
		(c->class == RP_HTTP_TRUSTED ? TURN_ALONE_SLICE_NS : turns_slice_ns(turns));
	turns->running = slice;
	c->references++;
}

/* Ends a slice and returns the cost. The slice's reference to the caller remains to be dropped. */
static uint64_t turn_slice_end(struct turn_slice *slice)
{
	struct http_turns *turns = slice->caller->turns;
	uint64_t total_ns = rp_loop_clock_ns() - slice->begin_ns;
	uint64_t cost_ns = total_ns - slice->inner_ns;

	turns->running = slice->outer;
	if (slice->outer) {
		slice->outer->inner_ns += total_ns;
		slice->outer->has_produced |= slice->has_produced;
	}
	/* A caller must not rest because the kernel has preempted the thread. */
	if (cost_ns >= TURN_LONG_STEP_NS) {
		uint64_t cpu_ns = turns_read_cpu_ns(turns);

		cost_ns = RP_MIN(cost_ns, cpu_ns);
	}
	turn_rest_after(slice->caller, cost_ns);
	return cost_ns;
}

/*
 * Runs a slice of input, and returns the cost. If the connection ends, a later task destroys the
 * connection.
 */
static uint64_t turn_run_input(struct rp_http_conn *conn)
{
	struct turn_slice slice;
	uint64_t cost_ns;

	turn_slice_begin(&slice, conn->turn.caller);
	conn->io.deadline_ns = slice.deadline_ns;
	http_io_work(&conn->io);
	cost_ns = turn_slice_end(&slice);
	conn->turn.busy = cost_ns >= TURN_SHARED_SLICE_NS;
	turn_caller_put(slice.caller);
	return cost_ns;
}

/* Runs a step of work, and returns the cost. The calling code must have a reference to `c`. */
static uint64_t turn_run_step(struct turn_caller *c, const struct rp_http_work *work)
{
	struct turn_slice slice;
	uint64_t cost_ns;

	turn_slice_begin(&slice, c);
	work->fn(work->ctx);
	cost_ns = turn_slice_end(&slice);
	turn_caller_put(c);
	return cost_ns;
}

/* ---- the round ---- */

/* Returns the queue from which a caller is served next. The caller has something that waits. */
static enum turn_queue turn_next_queue(struct turn_caller *c)
{
	while (rp_list_empty(&c->queues[turn_cycle[c->cycle_index]]))
		c->cycle_index = (c->cycle_index + 1) % RP_ARRAY_SIZE(turn_cycle);
	return turn_cycle[c->cycle_index];
}

/* Serves the next connection or step of a caller, and returns the cost. */
static uint64_t turn_serve(struct turn_caller *c)
{
	enum turn_queue queue = turn_next_queue(c);
	struct rp_list *n = rp_list_pop_front(&c->queues[queue]);
	struct rp_http_conn *conn;

	if (queue == TURN_STEPS)
		return turn_run_step(c, rp_list_entry(n, struct rp_http_work, node));
	conn = rp_list_entry(n, struct rp_http_conn, turn.wait_node);
	if (conn->io.dead)
		return 0;
	http_conn_set_waiting(conn, false);
	return turn_run_input(conn);
}

/*
 * Moves a caller that has had a slice to the end of the round. A caller with nothing waiting leaves
 * the round.
 */
static void turn_advance(struct turn_caller *c, uint64_t cost_ns)
{
	c->round_ns += cost_ns;
	if (c->round_ns < turns_slice_ns(c->turns) && turn_has_waiting(c))
		return;
	c->round_ns = 0;
	c->cycle_index = (c->cycle_index + 1) % RP_ARRAY_SIZE(turn_cycle);
	rp_list_unlink(&c->round_node);
	turn_enter_round(c);
}

static void turns_run_round(struct http_turns *turns, struct turn_class *class)
{
	uint64_t end_ns = rp_loop_clock_ns() + turns_slice_ns(turns);

	while (!rp_list_empty(&class->round) && class->paused_ns != rp_loop_now_ns(turns->loop)) {
		struct turn_caller *c =
			rp_list_entry(class->round.next, struct turn_caller, round_node);

		c->references++;
		turn_advance(c, turn_has_waiting(c) ? turn_serve(c) : 0);
		turn_caller_put(c);
		if (rp_loop_clock_ns() >= end_ns)
			return;
	}
}

static void turns_on_round_timer(void *ctx)
{
	struct http_turns *turns = ctx;

	for (enum rp_http_class i = RP_HTTP_ANONYMOUS; i < RP_HTTP_TRUSTED; i++) {
		turns_run_round(turns, &turns->classes[i]);
		if (!rp_list_empty(&turns->classes[i].round))
			rp_loop_timer_in(turns->loop, &turns->round_timer, 0);
	}
}

/* ---- connections ---- */

int http_turn_join(
	struct http_turns *turns, struct rp_http_conn *conn, enum rp_http_class class, uint64_t key)
{
	struct http_turn *turn = &conn->turn;
	struct turn_caller *c;

	if (turn->former_count == RP_ARRAY_SIZE(turn->former))
		return -ENOMEM;
	c = turn_caller_get(turns, class, key);
	if (!c)
		return -ENOMEM;
	turn_note_active(c);
	turn_add_socket(c, &conn->io.socket.watch);
	if (!turn->caller) {
		rp_list_init(&turn->wait_node);
		/*
		 * The first read is short, so the server learns cheaply whether the input is busy.
		 */
		conn->io.read_bytes = HTTP_READ_BYTES_MIN;
		turn->caller = c;
		return 0;
	}
	/* A connection that waits for a slice must ask again under its new caller. */
	if (!rp_list_empty(&turn->wait_node)) {
		rp_list_unlink(&turn->wait_node);
		http_conn_set_waiting(conn, false);
		http_io_post_work(&conn->io);
	}
	turn->caller->conn_count--;
	turn->former[turn->former_count++] = turn->caller;
	turn->caller = c;
	return 0;
}

void http_turn_leave(struct rp_http_conn *conn)
{
	struct http_turn *turn = &conn->turn;

	if (!turn->caller)
		return;
	rp_list_unlink(&turn->wait_node);
	turn->caller->conn_count--;
	turn_caller_put(turn->caller);
	for (unsigned i = 0; i < turn->former_count; i++)
		turn_caller_put(turn->former[i]);
	*turn = (struct http_turn){0};
}

bool http_turn_is_quiet_and_waiting(const struct rp_http_conn *conn)
{
	return !conn->turn.busy && !rp_list_empty(&conn->turn.wait_node);
}

static bool turn_may_take_input(struct rp_http_conn *conn)
{
	struct turn_caller *c = conn->turn.caller;

	if (c->class == RP_HTTP_TRUSTED)
		return true;
	if (turn_class_of(c)->paused_ns == rp_loop_now_ns(c->turns->loop))
		return false;
	/* Only a quiet connection may overtake the waiting connections of the same caller. */
	if (conn->turn.busy && !rp_list_empty(&c->round_node))
		return false;
	return turn_has_time(c, TURN_INPUT);
}

void http_turn_input(struct rp_http_conn *conn)
{
	struct http_turn *turn = &conn->turn;
	struct turn_caller *c = turn->caller;

	if (!c || !rp_list_empty(&turn->wait_node))
		return;
	if (turn_may_take_input(conn)) {
		turn_charge(c, TURN_INPUT, turn_run_input(conn));
		return;
	}
	/* The socket leaves the poll set, so that many waiting connections delay no other event. */
	http_conn_set_waiting(conn, true);
	rp_list_push_back(&c->queues[turn->busy ? TURN_BUSY : TURN_QUIET], &turn->wait_node);
	turn_enter_round(c);
}

void rp_http_work_run(
	struct rp_http_work *work, struct rp_http_conn *conn, void (*fn)(void *ctx), void *ctx)
{
	struct turn_caller *c = conn->turn.caller;

	if (rp_http_work_is_queued(work))
		return;
	work->fn = fn;
	work->ctx = ctx;
	/* A connection without a caller has failed to open, and only needs to be destroyed. */
	if (!c) {
		fn(ctx);
	} else if (turn_has_time(c, TURN_WORK)) {
		c->references++;
		turn_charge(c, TURN_WORK, turn_run_step(c, work));
		turn_caller_put(c);
	} else {
		rp_list_push_back(&c->queues[TURN_STEPS], &work->node);
		turn_enter_round(c);
	}
}

/* Two long steps of the same caller must not follow each other in an iteration. */
static bool turn_has_had_long_step(const struct turn_caller *c)
{
	return c->long_step_ns == rp_loop_now_ns(c->turns->loop);
}

bool rp_http_conn_has_time(struct rp_http_conn *conn)
{
	struct turn_caller *c = conn->turn.caller;

	return turn_has_time(c, TURN_EVENTS) && !turn_has_had_long_step(c);
}

void rp_http_work_now(struct rp_http_conn *conn, void (*fn)(void *ctx), void *ctx)
{
	const struct rp_http_work work = {.fn = fn, .ctx = ctx};
	struct turn_caller *c = conn->turn.caller;

	turn_charge(c, TURN_EVENTS, turn_run_step(c, &work));
}

uint64_t http_turn_deadline_ns(const struct rp_http_conn *conn)
{
	const struct turn_caller *c = conn->turn.caller;

	return c && c->turns->running ? c->turns->running->deadline_ns : RP_NEVER;
}

static bool turn_is_running(const struct turn_caller *c)
{
	return c->turns->running && c->turns->running->caller == c;
}

bool http_turn_may_produce(struct rp_http_conn *conn)
{
	struct turn_caller *c = conn->turn.caller;
	bool has_time;

	if (!c || c->class == RP_HTTP_TRUSTED)
		return true;
	if (!turn_is_running(c))
		has_time = rp_http_conn_has_time(conn);
	else if (c->turns->running->has_produced)
		has_time = rp_loop_clock_ns() < c->turns->running->deadline_ns;
	else
		has_time = true;
	if (!has_time)
		http_io_post_flush(&conn->io);
	return has_time;
}

void http_turn_produced(struct rp_http_conn *conn, uint64_t estimate_ns)
{
	struct turn_caller *c = conn->turn.caller;

	if (!c)
		return;
	if (turn_is_running(c)) {
		c->turns->running->has_produced = true;
		return;
	}
	turn_note_active(c);
	turn_charge(c, TURN_EVENTS, estimate_ns);
	turn_rest_after(c, estimate_ns);
}

/* ---- life cycle ---- */

void http_turns_pause(struct http_turns *turns, enum rp_http_class class)
{
	turns->classes[class].paused_ns = rp_loop_now_ns(turns->loop);
}

struct http_turns *http_turns_new(struct rp_loop *loop)
{
	struct http_turns *turns = calloc(1, sizeof(*turns));

	if (!turns)
		return NULL;
	turns->loop = loop;
	for (size_t i = 0; i < RP_ARRAY_SIZE(turns->classes); i++) {
		struct turn_class *class = &turns->classes[i];

		class->by_key = (struct rp_hmap){.chains = class->chains, .bits = TURN_HASH_BITS};
		rp_list_init(&class->round);
	}
	rp_loop_timer_setup(&turns->round_timer, turns_on_round_timer, turns);
	return turns;
}

void http_turns_free(struct http_turns *turns)
{
	rp_loop_timer_cancel(&turns->round_timer);
	for (unsigned i = 0; i < TURN_CROWDS_MAX; i++)
		rp_loop_destroy(turns->crowds[i].loop);
	free(turns);
}
