/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Timers, work lists and lanes. See work_priv.h.
 *
 * Terms:
 * - lane: a line in which connections wait for one kind of slow work, such as API requests.
 * - turn: the right of one connection to do that work in one loop iteration. A pause follows a slow
 *   turn.
 */

#include <api/nats/conn/work_priv.h>

/* The least cost of a timer, in the units of rp_nats.budget. */
#define TIMER_COST 1024
/* After a turn, a lane pauses for this multiple of the iteration's duration, up to a limit. */
#define LANE_PAUSE_FACTOR 3
#define LANE_PAUSE_NS_MAX (30 * RP_NS_PER_MS)
/* A turn that was quicker than this needs no pause. */
#define LANE_QUICK_NS (200 * RP_NS_PER_US)

void nats_work_init(struct rp_nats *nats)
{
	rp_list_init(&nats->work.input);
	rp_list_init(&nats->work.output);
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++)
		rp_list_init(&nats->work.lanes[kind].waiting);
	rp_wheel_init(&nats->work.wheel, nats->now_ns);
}

void nats_work_conn_init(struct rp_nats_conn *conn, void (*on_timer)(struct nats_timer *timer))
{
	rp_list_init(&conn->work.input);
	rp_list_init(&conn->work.output);
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++) {
		rp_list_init(&conn->work.places[kind].link);
		conn->work.places[kind].conn = conn;
	}
	nats_timer_init(&conn->work.timer, on_timer);
}

void nats_work_conn_stop(struct rp_nats_conn *conn)
{
	rp_list_unlink(&conn->work.input);
	nats_timer_set(conn->nats, &conn->work.timer, RP_NEVER);
}

void nats_work_conn_free(struct rp_nats_conn *conn)
{
	RP_ASSERT(rp_list_empty(&conn->work.input));
	rp_list_remove(&conn->work.output);
}

void nats_timers_run(struct rp_nats *nats)
{
	rp_wheel_advance(&nats->work.wheel, nats->now_ns);
	while (nats->budget > 0) {
		struct rp_wheel_node *node = rp_wheel_pop(&nats->work.wheel);
		struct nats_timer *timer;

		if (!node)
			return;
		timer = RP_CONTAINER_OF(node, struct nats_timer, node);
		nats->budget -= TIMER_COST;
		timer->fn(timer);
	}
}

/* ---- Lanes ---- */

/* Returns true if a lane can give a turn now. */
static bool lane_is_open(const struct rp_nats *nats, const struct nats_lane *lane)
{
	return !lane->held && !lane->used_ns && nats->now_ns >= lane->open_ns;
}

bool nats_lane_is_free(const struct rp_nats *nats, enum lane_kind kind)
{
	const struct nats_lane *lane = &nats->work.lanes[kind];

	return lane_is_open(nats, lane) && rp_list_empty(&lane->waiting);
}

void nats_lane_join(struct rp_nats_conn *conn, enum lane_kind kind)
{
	struct nats_place *place = &conn->work.places[kind];

	if (rp_list_empty(&place->link))
		rp_list_push_back(&conn->nats->work.lanes[kind].waiting, &place->link);
}

bool nats_lane_enter(struct rp_nats_conn *conn, enum lane_kind kind)
{
	struct nats_lane *lane = &conn->nats->work.lanes[kind];
	bool is_next = lane->turn == conn || rp_list_empty(&lane->waiting);

	if (!is_next || !lane_is_open(conn->nats, lane)) {
		nats_lane_join(conn, kind);
		return false;
	}
	rp_list_unlink(&conn->work.places[kind].link);
	lane->turn = NULL;
	/* This closes the lane until lane_end_turn() has measured the turn. */
	lane->used_ns = conn->nats->now_ns;
	return true;
}

void nats_lane_hold(struct rp_nats *nats, enum lane_kind kind)
{
	nats->work.lanes[kind].held = true;
}

void nats_lane_release(struct rp_nats *nats, enum lane_kind kind)
{
	nats->work.lanes[kind].held = false;
}

void nats_lanes_leave(struct rp_nats_conn *conn)
{
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++) {
		struct nats_lane *lane = &conn->nats->work.lanes[kind];

		rp_list_unlink(&conn->work.places[kind].link);
		if (lane->turn == conn)
			lane->turn = NULL;
	}
}

/* Starts the pause after the turn that the previous loop iteration has taken. */
static void lane_end_turn(const struct rp_nats *nats, struct nats_lane *lane)
{
	uint64_t took_ns = nats->now_ns - lane->used_ns;

	if (took_ns > LANE_QUICK_NS)
		lane->open_ns =
			nats->now_ns + RP_MIN(LANE_PAUSE_FACTOR * took_ns, LANE_PAUSE_NS_MAX);
	lane->used_ns = 0;
}

/* Ends the lane's last turn, and wakes the connection that gets the next one. */
static void lane_step(struct rp_nats *nats, enum lane_kind kind)
{
	struct nats_lane *lane = &nats->work.lanes[kind];

	if (lane->used_ns)
		lane_end_turn(nats, lane);
	if (rp_list_empty(&lane->waiting) || !lane_is_open(nats, lane))
		return;
	/* A connection that could not use its turn enters the lane again when it is ready. */
	if (lane->turn) {
		rp_list_unlink(&lane->turn->work.places[kind].link);
		nats_wake_input(lane->turn);
	}
	lane->turn = NULL;
	if (rp_list_empty(&lane->waiting))
		return;
	lane->turn = rp_list_entry(lane->waiting.next, struct nats_place, link)->conn;
	/* The connection reads first, before others can use up the budget of this iteration. */
	rp_list_unlink(&lane->turn->work.input);
	rp_list_push_front(&nats->work.input, &lane->turn->work.input);
}

void nats_lanes_step(struct rp_nats *nats)
{
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++)
		lane_step(nats, kind);
}

static uint64_t lane_deadline(const struct nats_lane *lane)
{
	/* The next iteration measures the duration of the turn, so the shard must not sleep. */
	if (lane->used_ns)
		return 0;
	if (lane->held || rp_list_empty(&lane->waiting))
		return RP_NEVER;
	return lane->open_ns;
}

uint64_t nats_work_deadline(const struct rp_nats *nats)
{
	uint64_t at_ns;

	if (!rp_list_empty(&nats->work.input) || !rp_list_empty(&nats->work.output))
		return 0;
	at_ns = rp_wheel_next(&nats->work.wheel);
	for (enum lane_kind kind = 0; kind < LANE_COUNT; kind++)
		at_ns = RP_MIN(at_ns, lane_deadline(&nats->work.lanes[kind]));
	return at_ns;
}
