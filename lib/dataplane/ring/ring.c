/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The rings between the threads of a node. ring.h describes the slot classes and the wakeup
 * handshake.
 *
 * This file is the only user of these rte_rings, so the file can choose their memory model. The
 * thread sanitizer understands DPDK's C11 model.
 */
#ifndef RTE_USE_C11_MEM_MODEL
#define RTE_USE_C11_MEM_MODEL
#endif

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include <rte_atomic.h>
#include <rte_errno.h>
#include <rte_ring.h>
#include <rte_ring_elem.h>
#include <rte_ring_peek_zc.h>

#include <base/util/assert.h>
#include <dataplane/ring/ring.h>
#include <dataplane/ring/message.h>

#define RING_CONTROL_SLOTS 8191u
#define RING_CONTROL_BACKLOG 4096u
#define RING_SHARD_SLOTS 1023u
#define RING_SHARD_BACKLOG 1024u
#define RING_SLOTS_MAX (1u << 20)
#define HELPER_RETRY_US 1000
#define WINDOW_UNITS RP_RING_PACKETS_OUT_MAX
/* This many bytes of a delivery cost the receiver about as much as a further message. */
#define DELIVERY_BYTES_PER_MESSAGE 1024

/* A circular buffer, private to the sender, of messages that did not fit into the ring. */
struct ring_backlog {
	struct rp_ring_msg *slots;
	uint8_t *flags;
	uint32_t size, first, length;
};

/*
 * Limits the unread messages of one kind, whose weight is counted in up to WINDOW_UNITS units. Only
 * the sender uses a window.
 */
struct ring_window {
	/* For each of the latest units, the ring position that follows the unit's message. */
	uint32_t ends[WINDOW_UNITS];
	uint32_t oldest;
	uint32_t rest; /* The weight of the messages that do not add up to a unit yet. */
};

/** The ring from one endpoint to another. The fields are grouped into cache lines by writer. */
struct ring_pair {
	/* Set at creation and read by both threads. */
	struct rte_ring *ring;
	/**
	 * The send flags of the message in each slot, or NULL for a ring between shards. The sender
	 * writes an entry before the enqueue, and the receiver reads the entry before the dequeue.
	 * The ring's tail indexes order these accesses.
	 */
	uint8_t *flags;
	uint32_t normal_slots, reserve_slots, response_slots;

	/* Used only by the sender. */
	/** Messages in the ring by class, as of `seen_tail`. */
	uint32_t in_ring[3] __rte_cache_aligned;
	/** The receiver's tail index when the sender last read that index. */
	uint32_t seen_tail;
	/** Requests sent on this ring whose response has not been received. */
	uint32_t requests_pending;
	/** Responses that still have to be sent on this ring. */
	uint32_t responses_owed;
	bool waits; /**< A message was refused or backlogged. */
	/** The value of `seen_tail` when `waits` was set. */
	uint32_t waits_tail;
	struct ring_backlog backlog;
	struct ring_window packets_out, deliveries, commands;

	/*
	 * The sender sets this flag to request a wakeup for new space. The receiver clears the
	 * flag.
	 */
	uint32_t wants_space __rte_cache_aligned;
};

/* A thread's access to its outgoing and incoming rings. */
struct rp_ring_endpoint {
	/* Set at creation. */
	struct rp_ring_set *x;
	unsigned id;
	int fd;
	/** Indexed by endpoint id. NULL for absent endpoints. */
	struct ring_pair *out[RP_RING_ENDPOINTS_MAX];
	struct ring_pair *in[RP_RING_ENDPOINTS_MAX];
	struct rte_ring *from_helpers; /**< NULL for the control thread. */

	/*
	 * Used only by the owner. The bit masks name the endpoints that the next flush must visit.
	 */
	uint64_t sent_to __rte_cache_aligned;
	uint64_t taken_from;
	uint64_t backlog_to;
	unsigned next_from;
	uint64_t connected; /* The endpoints that have rings to and from this endpoint. */

	/* Written by the owner and read by any thread. */
	struct rp_ring_stats stats;

	/* Set by the owner before sleeping, and cleared by the thread that wakes the owner. */
	uint32_t sleeping __rte_cache_aligned;
};

struct rp_ring_set {
	uint32_t instance;
	struct rp_ring_endpoint *endpoints[RP_RING_ENDPOINTS_MAX];
};

#define RING_BIT(id) (UINT64_C(1) << (id))

/**
 * Adds to a counter. Each counter has a single writer, so no atomic read-modify-write is needed.
 */
static void ring_count(uint64_t *counter, uint64_t n)
{
	__atomic_store_n(counter, __atomic_load_n(counter, __ATOMIC_RELAXED) + n, __ATOMIC_RELAXED);
}

/* ---- creation ---- */

static void *ring_zalloc(size_t size)
{
	void *p = NULL;

	size = (size + RP_CACHE_LINE - 1) / RP_CACHE_LINE * RP_CACHE_LINE;
	if (posix_memalign(&p, RP_CACHE_LINE, size) != 0)
		return NULL;
	memset(p, 0, size);
	return p;
}

static void ring_pair_free(struct ring_pair *p)
{
	if (!p)
		return;
	rte_ring_free(p->ring);
	free(p->flags);
	free(p->backlog.slots);
	free(p->backlog.flags);
	free(p);
}

static struct ring_pair *ring_pair_create(
	const struct rp_ring_set *x, const struct rp_ring_config *c, unsigned from, unsigned to)
{
	bool control = from == RP_RING_CONTROL || to == RP_RING_CONTROL;
	uint32_t slots = control ? c->control_slots : c->shard_slots;
	struct ring_pair *p = ring_zalloc(sizeof(*p));
	char name[RTE_RING_NAMESIZE];

	if (!p)
		return NULL;
	snprintf(name, sizeof(name), "xc%u_%u_%u", x->instance, from, to);
	p->ring = rte_ring_create_elem(name, sizeof(struct rp_ring_msg), slots,
		to == RP_RING_CONTROL ? c->control_socket : c->shard_socket[to],
		RING_F_SP_ENQ | RING_F_SC_DEQ | RING_F_EXACT_SZ);
	if (!p->ring)
		goto fail;
	if (control) {
		p->response_slots = c->control_response_slots;
		p->reserve_slots = c->control_reserve_slots;
		p->normal_slots = slots - p->response_slots - p->reserve_slots;
		p->flags = ring_zalloc(p->ring->size);
		if (!p->flags)
			goto fail;
	}
	p->backlog.size = control ? c->control_backlog_slots : c->shard_backlog_slots;
	p->backlog.slots = ring_zalloc(p->backlog.size * sizeof(struct rp_ring_msg));
	p->backlog.flags = ring_zalloc(p->backlog.size);
	if (!p->backlog.slots || !p->backlog.flags)
		goto fail;
	return p;
fail:
	ring_pair_free(p);
	return NULL;
}

static struct rp_ring_endpoint *endpoint_create(struct rp_ring_set *x, unsigned id)
{
	struct rp_ring_endpoint *e = ring_zalloc(sizeof(*e));

	if (!e)
		return NULL;
	e->x = x;
	e->id = id;
	e->fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
	if (e->fd < 0) {
		free(e);
		return NULL;
	}
	return e;
}

/* Fills in the defaults and validates the result. Returns 0 or -EINVAL. */
static int ring_config_complete(struct rp_ring_config *c)
{
	if (c->shard_count < 1 || c->shard_count > RP_SHARDS_MAX)
		return -EINVAL;
	if (c->control_slots == 0)
		c->control_slots = RING_CONTROL_SLOTS;
	if (c->control_reserve_slots == 0)
		c->control_reserve_slots = RP_MAX(c->control_slots / 8, 1u);
	if (c->control_response_slots == 0)
		c->control_response_slots = RP_MAX(c->control_slots / 2, 1u);
	if (c->control_backlog_slots == 0)
		c->control_backlog_slots = RING_CONTROL_BACKLOG;
	if (c->shard_slots == 0)
		c->shard_slots = RING_SHARD_SLOTS;
	if (c->shard_backlog_slots == 0)
		c->shard_backlog_slots = RING_SHARD_BACKLOG;
	if (c->control_slots > RING_SLOTS_MAX || c->shard_slots > RING_SLOTS_MAX ||
		c->control_backlog_slots > RING_SLOTS_MAX ||
		c->shard_backlog_slots > RING_SLOTS_MAX)
		return -EINVAL;
	if ((uint64_t)c->control_reserve_slots + c->control_response_slots >= c->control_slots)
		return -EINVAL;
	return 0;
}

/* Creates a ring for every ordered pair of endpoints. */
static int ring_connect(struct rp_ring_set *x, const struct rp_ring_config *c)
{
	for (unsigned from = 0; from < RP_RING_ENDPOINTS_MAX; from++) {
		for (unsigned to = 0; to < RP_RING_ENDPOINTS_MAX; to++) {
			struct ring_pair *p;

			if (from == to || !x->endpoints[from] || !x->endpoints[to])
				continue;
			p = ring_pair_create(x, c, from, to);
			if (!p)
				return -ENOMEM;
			x->endpoints[from]->out[to] = p;
			x->endpoints[to]->in[from] = p;
			x->endpoints[to]->connected |= 1ull << from;
		}
	}
	return 0;
}

/* Creates the ring from the helper threads to each shard. */
static int ring_connect_helpers(struct rp_ring_set *x, const struct rp_ring_config *c)
{
	for (unsigned shard = 0; shard < c->shard_count; shard++) {
		struct rp_ring_endpoint *e = x->endpoints[shard];
		char name[RTE_RING_NAMESIZE];

		snprintf(name, sizeof(name), "xc%u_helpers_%u", x->instance, shard);
		e->from_helpers =
			rte_ring_create_elem(name, sizeof(struct rp_ring_msg), RP_RING_HELPER_SLOTS,
				c->shard_socket[shard], RING_F_SC_DEQ | RING_F_EXACT_SZ);
		if (!e->from_helpers)
			return -ENOMEM;
	}
	return 0;
}

uint64_t rp_ring_memory_bytes(unsigned shards)
{
	uint64_t slots = 2 * (RING_CONTROL_SLOTS + 1) + (shards - 1) * (RING_SHARD_SLOTS + 1) +
			 (RP_RING_HELPER_SLOTS + 1);

	return shards * slots * sizeof(struct rp_ring_msg);
}

struct rp_ring_set *rp_ring_set_create(const struct rp_ring_config *config)
{
	/* Ring names must be unique in the process, which may contain several nodes. */
	static uint32_t instances;
	struct rp_ring_config c = *config;
	struct rp_ring_set *x;
	int error = ring_config_complete(&c);

	if (error) {
		errno = -error;
		return NULL;
	}
	x = calloc(1, sizeof(*x));
	if (!x)
		return NULL;
	x->instance = __atomic_fetch_add(&instances, 1, __ATOMIC_RELAXED);
	for (unsigned id = 0; id < RP_RING_ENDPOINTS_MAX && !error; id++) {
		if (id >= c.shard_count && id != RP_RING_CONTROL)
			continue;
		x->endpoints[id] = endpoint_create(x, id);
		if (!x->endpoints[id])
			error = errno == EMFILE ? -EMFILE : -ENOMEM;
	}
	if (!error)
		error = ring_connect(x, &c);
	if (!error)
		error = ring_connect_helpers(x, &c);
	if (error) {
		rp_ring_set_destroy(x);
		errno = -error;
		return NULL;
	}
	return x;
}

void rp_ring_set_destroy(struct rp_ring_set *x)
{
	if (!x)
		return;
	for (unsigned id = 0; id < RP_RING_ENDPOINTS_MAX; id++) {
		struct rp_ring_endpoint *e = x->endpoints[id];

		if (!e)
			continue;
		for (unsigned to = 0; to < RP_RING_ENDPOINTS_MAX; to++)
			ring_pair_free(e->out[to]);
		rte_ring_free(e->from_helpers);
		close(e->fd);
		free(e);
	}
	free(x);
}

struct rp_ring_endpoint *rp_ring_endpoint(struct rp_ring_set *x, unsigned id)
{
	RP_ASSERT(id < RP_RING_ENDPOINTS_MAX && x->endpoints[id]);
	return x->endpoints[id];
}

unsigned rp_ring_endpoint_id(const struct rp_ring_endpoint *e)
{
	return e->id;
}

/* ---- slot accounting ---- */

static uint32_t ring_consumer_tail(const struct ring_pair *p)
{
	return __atomic_load_n(&p->ring->cons.tail, __ATOMIC_ACQUIRE);
}

/** Releases the slots of the messages that the receiver has dequeued since the last call. */
static void ring_reclaim(struct ring_pair *p)
{
	uint32_t tail = ring_consumer_tail(p);

	if (!p->flags) {
		p->seen_tail = tail;
		return;
	}
	for (; p->seen_tail != tail; p->seen_tail++) {
		unsigned class = p->flags[p->seen_tail & p->ring->mask] & RP_RING_CLASS_MASK;

		RP_ASSERT(p->in_ring[class] > 0);
		p->in_ring[class]--;
	}
}

/** Returns the free slots of all classes together, as of the last ring_reclaim(). */
static uint32_t ring_free_slots(const struct ring_pair *p)
{
	return p->ring->capacity - (p->ring->prod.head - p->seen_tail);
}

/** Returns the free slots for a class, as of the last ring_reclaim(). */
static uint32_t ring_slots(const struct ring_pair *p, unsigned class)
{
	uint32_t both, left;

	if (!p->flags)
		return ring_free_slots(p);
	both = p->in_ring[RP_RING_NORMAL] + p->in_ring[RP_RING_RESERVE];
	left = p->normal_slots + p->reserve_slots - both;
	if (class == RP_RING_NORMAL)
		left = RP_MIN(left, p->normal_slots - p->in_ring[RP_RING_NORMAL]);
	return left;
}

/** Returns how many more response slots of the opposite ring requests of this class may reserve. */
static uint32_t request_budget(const struct rp_ring_endpoint *e, unsigned to, unsigned class)
{
	const struct ring_pair *p = e->out[to];
	uint32_t most = e->in[to]->response_slots;

	if (class == RP_RING_NORMAL)
		most -= most / 8;
	return p->requests_pending < most ? most - p->requests_pending : 0;
}

/**
 * Requests a wakeup when the receiver dequeues a message. The reference point is `seen_tail`, on
 * which the refusal was based. A fresh read of the tail would miss messages dequeued in between.
 */
static void ring_wait_for(struct ring_pair *p)
{
	p->waits = true;
	p->waits_tail = p->seen_tail;
	__atomic_store_n(&p->wants_space, 1, __ATOMIC_RELAXED);
}

uint32_t rp_ring_backlog(const struct rp_ring_endpoint *e, unsigned to)
{
	return e->out[to]->backlog.length;
}

uint32_t rp_ring_space(struct rp_ring_endpoint *e, unsigned to, unsigned flags)
{
	struct ring_pair *p = e->out[to];
	unsigned class = flags & RP_RING_CLASS_MASK;
	uint32_t n = 0;

	RP_ASSERT(to < RP_RING_ENDPOINTS_MAX && p);
	if (class == RP_RING_RESPONSE)
		return p->responses_owed;
	ring_reclaim(p);
	if (p->backlog.length == 0)
		n = ring_slots(p, class);
	if (!p->flags || class == RP_RING_RESERVE)
		n += p->backlog.size - p->backlog.length;
	if (n == 0)
		ring_wait_for(p);
	if (flags & RP_RING_REQUEST)
		n = RP_MIN(n, request_budget(e, to, class));
	return n;
}

/* ---- sending ---- */

/*
 * Appends a message to a ring in which the caller has found space. DPDK's enqueue would check that
 * space again, by reading the receiver's cache line, and would copy four bytes at a time.
 */
static void ring_write(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m)
{
	struct rte_ring *ring = e->out[to]->ring;
	/* The slots of an rte_ring follow its header. */
	struct rp_ring_msg *slots = (struct rp_ring_msg *)(ring + 1);
	uint32_t head = ring->prod.head;

	slots[head & ring->mask] = *m;
	ring->prod.head = head + 1;
	__atomic_store_n(&ring->prod.tail, head + 1, __ATOMIC_RELEASE);
	e->sent_to |= RING_BIT(to);
	ring_count(&e->stats.sent, 1);
}

/* Works as ring_write(), and counts the message for its class if the ring has classes. */
static void ring_enqueue(
	struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m, unsigned flags)
{
	struct ring_pair *p = e->out[to];

	RP_ASSERT(ring_free_slots(p) > 0);
	if (p->flags) {
		p->flags[p->ring->prod.head & p->ring->mask] = (uint8_t)flags;
		p->in_ring[flags & RP_RING_CLASS_MASK]++;
	}
	ring_write(e, to, m);
}

/** Moves as many backlogged messages into the ring as fit. */
static void ring_backlog_move(struct rp_ring_endpoint *e, unsigned to)
{
	struct ring_pair *p = e->out[to];
	struct ring_backlog *b = &p->backlog;
	uint32_t space;

	ring_reclaim(p);
	space = ring_slots(p, RP_RING_RESERVE);
	for (; b->length > 0 && space > 0; space--) {
		ring_enqueue(e, to, &b->slots[b->first], b->flags[b->first]);
		b->first = (b->first + 1) % b->size;
		b->length--;
	}
	if (b->length > 0)
		ring_wait_for(p);
	else
		e->backlog_to &= ~RING_BIT(to);
}

/* Appends a message to the backlog. Returns false if the backlog is full. */
static bool ring_backlog_push(
	struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m, unsigned flags)
{
	struct ring_pair *p = e->out[to];
	struct ring_backlog *b = &p->backlog;
	uint32_t at;

	ring_wait_for(p);
	if (b->length == b->size)
		return false;
	at = (b->first + b->length++) % b->size;
	b->slots[at] = *m;
	b->flags[at] = (uint8_t)flags;
	e->backlog_to |= RING_BIT(to);
	ring_count(&e->stats.backlogged, 1);
	return true;
}

/* Updates the free slots of a ring, and gives them to the backlog first. */
static void ring_catch_up(struct rp_ring_endpoint *e, unsigned to)
{
	struct ring_pair *p = e->out[to];

	if (p->backlog.length > 0)
		ring_backlog_move(e, to);
	else
		ring_reclaim(p);
}

/* Returns true if a ring between shards takes a message now, as of the last ring_reclaim(). */
static bool ring_is_open(const struct ring_pair *p)
{
	return p->backlog.length == 0 && ring_free_slots(p) > 0;
}

static int ring_send_shard(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m)
{
	ring_catch_up(e, to);
	if (ring_is_open(e->out[to])) {
		ring_write(e, to, m);
		return 0;
	}
	if (ring_backlog_push(e, to, m, RP_RING_NORMAL))
		return 0;
	ring_count(&e->stats.backlog_full, 1);
	return -ENOBUFS;
}

int rp_ring_send(
	struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m, unsigned flags)
{
	struct ring_pair *p = e->out[to];
	unsigned class = flags & RP_RING_CLASS_MASK;

	RP_ASSERT(to < RP_RING_ENDPOINTS_MAX && p && class <= RP_RING_RESPONSE);
	if (!p->flags) {
		RP_ASSERT(flags == RP_RING_NORMAL);
		return ring_send_shard(e, to, m);
	}
	ring_catch_up(e, to);
	if (class == RP_RING_RESPONSE) {
		RP_ASSERT(!(flags & RP_RING_REQUEST) && p->responses_owed > 0);
		p->responses_owed--;
		ring_enqueue(e, to, m, flags);
		return 0;
	}
	if ((flags & RP_RING_REQUEST) && request_budget(e, to, class) == 0)
		goto refused;
	if (p->backlog.length == 0 && ring_slots(p, class) > 0) {
		ring_enqueue(e, to, m, flags);
	} else if (class == RP_RING_NORMAL) {
		ring_wait_for(p);
		goto refused;
	} else if (!ring_backlog_push(e, to, m, flags)) {
		goto refused;
	}
	if (flags & RP_RING_REQUEST)
		p->requests_pending++;
	return 0;
refused:
	ring_count(&e->stats.no_token, 1);
	return -EAGAIN;
}

/* Returns the position that the next message will have. */
static uint32_t ring_position(const struct ring_pair *p)
{
	return p->ring->prod.head + p->backlog.length;
}

/* Returns true if the receiver has yet to read the oldest unit, as of the last ring_reclaim(). */
static bool window_is_full(const struct ring_pair *p, const struct ring_window *w)
{
	return ring_position(p) - w->ends[w->oldest] < ring_position(p) - p->seen_tail;
}

/* Sends a message with the flags of the message's type. */
static int post_with_flags(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m)
{
	struct ring_pair *p = e->out[to];

	if (p->flags)
		return rp_ring_send(e, to, m, rp_ring_msg_send_flags(m->type));
	/* The sender reads the receiver's position only after it has used up the known space. */
	if (!ring_is_open(p))
		return ring_send_shard(e, to, m);
	ring_write(e, to, m);
	return 0;
}

/* Sends a message that takes `units` of a window, unless the window is full. */
static int post_in_window(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m,
	struct ring_window *w, uint32_t units)
{
	struct ring_pair *p = e->out[to];
	int rc;

	ring_reclaim(p);
	if (window_is_full(p, w)) {
		ring_wait_for(p);
		return -EAGAIN;
	}
	rc = post_with_flags(e, to, m);
	if (rc != 0)
		return rc;
	for (uint32_t i = 0; i < RP_MIN(units, (uint32_t)WINDOW_UNITS); i++) {
		w->ends[w->oldest] = ring_position(p);
		w->oldest = (w->oldest + 1) % WINDOW_UNITS;
	}
	return 0;
}

/* Sends a message, unless the receiver has yet to read messages that weigh `weight_max` in all. */
static int post_weighed(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m,
	struct ring_window *w, uint32_t weight, uint32_t weight_max)
{
	const uint32_t unit = weight_max / WINDOW_UNITS;
	uint32_t sum = w->rest + weight;
	int rc;

	if (sum < unit)
		rc = post_with_flags(e, to, m);
	else
		rc = post_in_window(e, to, m, w, sum / unit);
	if (rc == 0)
		w->rest = sum % unit;
	return rc;
}

static int post_delivery(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m)
{
	const struct rp_queue_delivery *d = &m->delivery.delivery;
	uint32_t weight = d->count + d->batch.length / DELIVERY_BYTES_PER_MESSAGE;

	return post_weighed(e, to, m, &e->out[to]->deliveries, weight, RP_RING_DELIVERED_MAX);
}

/*
 * Sends a PUBLISH or a COMMAND. A client on a shard may leave before the result, and no longer pays
 * for the command then. The control thread's calls pay until their results.
 */
static int post_command(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m)
{
	uint32_t bytes = (uint32_t)rp_ring_msg_body(m).length;

	/* The ring's slots bound the small commands, which need not wait for the large ones. */
	if (bytes < RP_BUFFER_BYTES_MIN || e->id == RP_RING_CONTROL)
		return post_with_flags(e, to, m);
	return post_weighed(e, to, m, &e->out[to]->commands, bytes, RP_RING_COMMAND_BYTES_MAX);
}

int rp_ring_post(struct rp_ring_endpoint *e, unsigned to, const struct rp_ring_msg *m)
{
	RP_ASSERT(to < RP_RING_ENDPOINTS_MAX && e->out[to]);
	if (m->type == RP_RING_MSG_DELIVERY)
		return post_delivery(e, to, m);
	if (m->type == RP_RING_MSG_PUBLISH || m->type == RP_RING_MSG_COMMAND)
		return post_command(e, to, m);
	if (m->type == RP_RING_MSG_PACKETS_OUT)
		return post_in_window(e, to, m, &e->out[to]->packets_out, 1);
	return post_with_flags(e, to, m);
}

/* ---- receiving ---- */

static uint32_t ring_unread(const struct ring_pair *p)
{
	return __atomic_load_n(&p->ring->prod.tail, __ATOMIC_ACQUIRE) - p->ring->cons.head;
}

/* Takes `n` unread messages. Reads the slots, because DPDK would copy four bytes at a time. */
static void ring_dequeue(struct ring_pair *p, struct rp_ring_msg *out, uint32_t n)
{
	struct rte_ring_zc_data slots;
	unsigned taken =
		rte_ring_dequeue_zc_bulk_elem_start(p->ring, sizeof(*out), n, &slots, NULL);

	RP_ASSERT(taken == n);
	memcpy(out, slots.ptr1, slots.n1 * sizeof(*out));
	/* The other messages are at the start of the ring's array. */
	if (slots.n1 < n)
		memcpy(out + slots.n1, slots.ptr2, (n - slots.n1) * sizeof(*out));
	rte_ring_dequeue_zc_elem_finish(p->ring, n);
}

unsigned rp_ring_recv(
	struct rp_ring_endpoint *e, unsigned from, struct rp_ring_msg *out, unsigned max)
{
	struct ring_pair *p = e->in[from], *back = e->out[from];
	uint32_t n;

	RP_ASSERT(from < RP_RING_ENDPOINTS_MAX && p);
	/*
	 * RP_MIN evaluates its arguments twice, and the sender keeps enqueuing, so read the count
	 * first.
	 */
	n = ring_unread(p);
	n = RP_MIN(n, max);
	if (n == 0)
		return 0;
	for (uint32_t i = 0; p->flags && i < n; i++) {
		unsigned flags = p->flags[(p->ring->cons.head + i) & p->ring->mask];

		if ((flags & RP_RING_CLASS_MASK) == RP_RING_RESPONSE) {
			RP_ASSERT(back->requests_pending > 0);
			back->requests_pending--;
		}
		if (flags & RP_RING_REQUEST)
			back->responses_owed++;
	}
	ring_dequeue(p, out, n);
	e->taken_from |= RING_BIT(from);
	ring_count(&e->stats.received, n);
	return n;
}

/* Returns the bit mask of the endpoints whose messages wait. */
static inline uint64_t senders_with_unread(const struct rp_ring_endpoint *e)
{
	uint64_t senders = 0;

	for (uint64_t left = e->connected; left != 0; left &= left - 1) {
		unsigned id = (unsigned)__builtin_ctzll(left);

		if (ring_unread(e->in[id]) > 0)
			senders |= RING_BIT(id);
	}
	return senders;
}

unsigned rp_ring_recv_any(
	struct rp_ring_endpoint *e, struct rp_ring_msg *out, uint8_t *from, unsigned max)
{
	uint64_t left = senders_with_unread(e);
	unsigned done = 0;

	while (left != 0 && done < max) {
		/* The senders take turns, beginning after the one that was served last. */
		uint64_t later = left >> e->next_from << e->next_from;
		unsigned id = (unsigned)__builtin_ctzll(later ? later : left);
		unsigned n = rp_ring_recv(e, id, out + done, max - done);

		left &= ~RING_BIT(id);
		e->next_from = (id + 1) % RP_RING_ENDPOINTS_MAX;
		if (from)
			memset(from + done, (int)id, n);
		done += n;
	}
	return done;
}

/* ---- helper threads ---- */

void rp_ring_helper_send(struct rp_ring_set *x, unsigned shard, const struct rp_ring_msg *m)
{
	struct rte_ring *ring = rp_ring_endpoint(x, shard)->from_helpers;

	RP_ASSERT(ring != NULL && rp_ring_msg_is_for_component(m->type));
	while (rte_ring_mp_enqueue_bulk_elem(ring, m, sizeof(*m), 1, NULL) == 0)
		usleep(HELPER_RETRY_US);
	/* The eventfd stays readable until the shard's next sleep, so no handshake is needed. */
	rp_ring_wake(x, shard);
}

bool rp_ring_has_input(const struct rp_ring_endpoint *e)
{
	const struct rte_ring *ring = e->from_helpers;

	if (__atomic_load_n(&ring->prod.tail, __ATOMIC_RELAXED) != ring->cons.head)
		return true;
	return senders_with_unread(e) != 0;
}

bool rp_ring_helper_recv(struct rp_ring_endpoint *e, struct rp_ring_msg *out)
{
	return rte_ring_sc_dequeue_bulk_elem(e->from_helpers, out, sizeof(*out), 1, NULL) == 1;
}

/* ---- wakeups ---- */

static void wake_if_sleeping(struct rp_ring_endpoint *e, struct rp_ring_endpoint *sleeper)
{
	uint64_t one = 1;

	if (__atomic_load_n(&sleeper->sleeping, __ATOMIC_SEQ_CST) == 0)
		return;
	/* If several senders see the flag, only the first writes to the eventfd. */
	if (__atomic_exchange_n(&sleeper->sleeping, 0, __ATOMIC_SEQ_CST) == 0)
		return;
	RP_ASSERT(write(sleeper->fd, &one, sizeof(one)) == sizeof(one));
	ring_count(&e->stats.wakeups, 1);
}

uint32_t rp_ring_flush(struct rp_ring_endpoint *e)
{
	uint32_t left = 0;

	for (uint64_t m = e->backlog_to; m != 0; m &= m - 1) {
		unsigned to = (unsigned)__builtin_ctzll(m);

		ring_backlog_move(e, to);
		left += e->out[to]->backlog.length;
	}
	if ((e->sent_to | e->taken_from) == 0)
		return left;
	/*
	 * The enqueues and dequeues must be visible before `sleeping` and `wants_space` are read.
	 * This barrier pairs with the barrier in rp_ring_sleep_begin().
	 */
	rte_smp_mb();
	for (uint64_t m = e->sent_to; m != 0; m &= m - 1)
		wake_if_sleeping(e, e->x->endpoints[__builtin_ctzll(m)]);
	for (uint64_t m = e->taken_from; m != 0; m &= m - 1) {
		unsigned from = (unsigned)__builtin_ctzll(m);
		struct ring_pair *p = e->in[from];

		if (__atomic_load_n(&p->wants_space, __ATOMIC_RELAXED) == 0)
			continue;
		/*
		 * Clear the flag before reading `sleeping`. This order pairs with
		 * rearm_space_wakeups().
		 */
		__atomic_exchange_n(&p->wants_space, 0, __ATOMIC_SEQ_CST);
		wake_if_sleeping(e, e->x->endpoints[from]);
	}
	e->sent_to = e->taken_from = 0;
	return left;
}

bool rp_ring_pending(struct rp_ring_endpoint *e)
{
	bool found = false;

	for (uint64_t left = e->connected; left != 0; left &= left - 1) {
		unsigned id = (unsigned)__builtin_ctzll(left);
		struct ring_pair *p = e->out[id];

		if (ring_unread(e->in[id]) > 0)
			found = true;
		if (p->waits && ring_consumer_tail(p) != p->waits_tail) {
			p->waits = false;
			found = true;
		}
	}
	return found;
}

int rp_ring_fd(const struct rp_ring_endpoint *e)
{
	return e->fd;
}

/**
 * Sets `wants_space` again on every ring that is waiting, after `sleeping` has been set.
 *
 * A receiver may have dequeued messages before the refusal, but seen `wants_space` only after the
 * refusal. That receiver cleared the flag while this endpoint was still awake, and would send no
 * wakeup for later dequeues.
 */
static void rearm_space_wakeups(struct rp_ring_endpoint *e)
{
	for (uint64_t left = e->connected; left != 0; left &= left - 1) {
		struct ring_pair *p = e->out[__builtin_ctzll(left)];

		if (p->waits)
			__atomic_store_n(&p->wants_space, 1, __ATOMIC_SEQ_CST);
	}
}

bool rp_ring_sleep_begin(struct rp_ring_endpoint *e)
{
	rp_ring_flush(e);
	__atomic_store_n(&e->sleeping, 1, __ATOMIC_SEQ_CST);
	rearm_space_wakeups(e);
	rte_smp_mb();
	if (rp_ring_pending(e)) {
		__atomic_store_n(&e->sleeping, 0, __ATOMIC_SEQ_CST);
		return false;
	}
	ring_count(&e->stats.sleeps, 1);
	return true;
}

void rp_ring_sleep_end(struct rp_ring_endpoint *e)
{
	uint64_t value;

	__atomic_store_n(&e->sleeping, 0, __ATOMIC_SEQ_CST);
	/* The descriptor is non-blocking, and EAGAIN only means that no wakeup was sent. */
	if (read(e->fd, &value, sizeof(value)) < 0)
		RP_ASSERT(errno == EAGAIN || errno == EINTR);
}

void rp_ring_wake(struct rp_ring_set *x, unsigned to)
{
	uint64_t one = 1;
	ssize_t n;

	RP_ASSERT(to < RP_RING_ENDPOINTS_MAX && x->endpoints[to]);
	do {
		n = write(x->endpoints[to]->fd, &one, sizeof(one));
	} while (n < 0 && errno == EINTR);
}

void rp_ring_get_stats(const struct rp_ring_endpoint *e, struct rp_ring_stats *out)
{
#define X(name, text) out->name = __atomic_load_n(&e->stats.name, __ATOMIC_RELAXED);
	RP_RING_COUNTERS(X)
#undef X
}

void rp_ring_usage(
	const struct rp_ring_set *x, unsigned from, unsigned to, uint32_t *used, uint32_t *size)
{
	const struct rp_ring_endpoint *e =
		from < RP_RING_ENDPOINTS_MAX && to < RP_RING_ENDPOINTS_MAX ? x->endpoints[from]
									   : NULL;
	const struct ring_pair *p = e ? e->out[to] : NULL;

	*used = p ? rte_ring_count(p->ring) : 0;
	*size = p ? rte_ring_get_capacity(p->ring) : 0;
}
