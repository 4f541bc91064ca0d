/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A hierarchical timing wheel for the data plane's timers. Adding and deleting take constant time.
 *
 * A tick is 8.192 us, which resolves a fraction of a 50 us round trip. The three levels span 8.4
 * ms, 8.6 s and 9 minutes. A later deadline passes through the top level repeatedly. A timer never
 * fires early, and fires at most one tick late.
 *
 * The owner calls rp_wheel_advance() with the current time, and then rp_wheel_pop() until NULL. A
 * wheel belongs to one thread and never allocates.
 *
 * Thousands of timers can share a slot of a coarse level. One call moves only a part of such a
 * crowd to the finer levels. The wheel then stays behind the time, which delays all timers by a few
 * calls, and rp_wheel_next() asks for the next call at once.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/list.h>

#define RP_WHEEL_SHIFT 13
#define RP_WHEEL_TICK_NS (1ull << RP_WHEEL_SHIFT)
#define RP_WHEEL_SLOTS 1024
#define RP_WHEEL_TOP_SLOTS 64
/** The most timers that one call moves out of one coarse slot. */
#define RP_WHEEL_CASCADE_MAX 512

/** One timer, embedded in the object that the timer belongs to. */
struct rp_wheel_node {
	struct rp_list link;
	uint64_t deadline_ns;
	uint16_t slot; /* The slot into which the node was last inserted. */
};

struct rp_wheel {
	uint64_t tick;	    /* The current tick. All earlier timers have expired. */
	uint64_t next_tick; /* A lower bound for the next tick that needs processing. */
	uint32_t count;	    /* The number of nodes in `slots` and `due`. */
	/** Expired nodes that have not been popped yet. */
	struct rp_list due;
	/** One bit for each slot, set while the slot is occupied. */
	uint64_t bits[(2 * RP_WHEEL_SLOTS + RP_WHEEL_TOP_SLOTS) / 64];
	struct rp_list slots[2 * RP_WHEEL_SLOTS + RP_WHEEL_TOP_SLOTS];
};

/**
 * Initializes an empty wheel. `now_ns` is the current time on the clock that all deadlines use. The
 * wheel must not be moved or copied afterwards.
 */
void rp_wheel_init(struct rp_wheel *w, uint64_t now_ns);

/**
 * Initializes a node as unarmed. Call this function before the node's first use, and never on an
 * armed node.
 */
void rp_wheel_node_init(struct rp_wheel_node *n);

/** Arms a node for the absolute time `deadline_ns`. The node must not be armed already. */
void rp_wheel_add(struct rp_wheel *w, struct rp_wheel_node *n, uint64_t deadline_ns);

/** Expires the timers up to the tick `target`. This is the slow path of rp_wheel_advance(). */
void rp_wheel_expire(struct rp_wheel *w, uint64_t target);

/** Advances the wheel to `now_ns`, and makes the expired nodes available to rp_wheel_pop(). */
static inline void rp_wheel_advance(struct rp_wheel *w, uint64_t now_ns)
{
	uint64_t target = now_ns >> RP_WHEEL_SHIFT;

	if (w->next_tick <= target)
		rp_wheel_expire(w, target);
	else
		w->tick = RP_MAX(w->tick, target);
}
/** Returns the next expired node, which is now unarmed, or NULL if there is none. */
static inline struct rp_wheel_node *rp_wheel_pop(struct rp_wheel *w)
{
	struct rp_list *l = rp_list_pop_front(&w->due);

	if (!l)
		return NULL;
	w->count--;
	return rp_list_entry(l, struct rp_wheel_node, link);
}
/** Returns the node that rp_wheel_pop() would return, which stays armed. */
static inline struct rp_wheel_node *rp_wheel_peek(const struct rp_wheel *w)
{
	if (rp_list_empty(&w->due))
		return NULL;
	return rp_list_entry(w->due.next, struct rp_wheel_node, link);
}

/**
 * Moves an expired node to the end of a list of the owner, who can thus choose the order in which
 * timers run. The node stays armed, and rp_wheel_del() takes the node off that list.
 */
static inline void rp_wheel_set_aside(struct rp_wheel_node *n, struct rp_list *list)
{
	rp_list_remove(&n->link);
	rp_list_push_back(list, &n->link);
}

/** Returns true if rp_wheel_advance() has left a part of the work to the next call. */
static inline bool rp_wheel_is_behind(const struct rp_wheel *w, uint64_t now_ns)
{
	return w->next_tick <= now_ns >> RP_WHEEL_SHIFT;
}

/**
 * Returns a time before which no timer expires: 0 if a node is ready to pop, or RP_NEVER if nothing
 * is scheduled.
 */
uint64_t rp_wheel_next(const struct rp_wheel *w);

/** Returns whether the node is waiting, or has expired but has not been popped. */
static inline bool rp_wheel_armed(const struct rp_wheel_node *n)
{
	return !rp_list_empty(&n->link);
}

/** Disarms a node, even if the node has expired. Deleting an unarmed node is harmless. */
static inline void rp_wheel_del(struct rp_wheel *w, struct rp_wheel_node *n)
{
	bool last = n->link.next == n->link.prev;

	if (!rp_wheel_armed(n))
		return;
	rp_list_unlink(&n->link);
	w->count--;
	/*
	 * An expired node has already left its slot, so the bit is cleared only if that slot is
	 * really empty.
	 */
	if (last && rp_list_empty(&w->slots[n->slot]))
		w->bits[n->slot / 64] &= ~(1ull << (n->slot % 64));
}
