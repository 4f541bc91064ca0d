/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The neighbour cache, which maps next-hop addresses to MAC addresses for both ARP and IPv6
 * neighbour discovery. The state machine follows RFC 4861 section 7.3.
 *
 * The cache is a fixed array with a chained hash table. Any host on the link can fill the cache, so
 * no operation scans the array: a list orders the entries for eviction, and a heap orders their
 * timers. Each entry queues a few packets during resolution, within a limit for all entries. Every
 * lcore has its own cache, and the on_neigh() callback carries updates between lcores.
 */

#include <errno.h>
#include <stdlib.h>

#include <net/ip/net_priv.h>

/* The retry interval doubles at most this many times. */
#define NEIGH_BACKOFF_MAX 5
/* The most timers that one poll runs. */
#define NEIGH_TIMER_BUDGET 32
/*
 * Token bucket that limits on_neigh() calls: burst size and time per token. After a failover, all
 * hosts of a subnet arrive at once, and one loop iteration can bring a whole receive ring of them.
 */
#define NEIGH_NOTIFY_BURST 1024
#define NEIGH_NOTIFY_GAP_NS (10 * RP_NS_PER_US)

static const char *const neigh_state_names[] = {
#define X(name, text) text,
	NEIGH_STATES(X)
#undef X
};

static uint32_t neigh_hash(const struct rp_net *net, const union rp_ip *ip)
{
	return (uint32_t)rp_siphash24(net->config.secret, ip, sizeof(*ip)) & net->hash_mask;
}

int neigh_table_init(struct rp_net *net)
{
	uint32_t n = net->config.neighbours_max, slots = 1;

	while (slots < 2 * n)
		slots *= 2;
	net->hash_mask = slots - 1;
	net->hash = calloc(slots, sizeof(*net->hash));
	net->neighs = calloc(n, sizeof(*net->neighs));
	net->neigh_heap = calloc(n + 1, sizeof(*net->neigh_heap));
	net->packets = calloc(net->config.pending_max, sizeof(*net->packets));
	if (!net->hash || !net->neighs || !net->neigh_heap || !net->packets)
		return -ENOMEM;
	rp_list_init(&net->neigh_unused);
	rp_list_init(&net->packets_waiting);
	rp_list_init(&net->packets_free);
	for (uint32_t i = 0; i < net->config.pending_max; i++)
		rp_list_push_back(&net->packets_free, &net->packets[i].by_age);
	return 0;
}

/* Removes the oldest of the packets that wait for an entry. The caller owns the result. */
static struct rte_mbuf *neigh_dequeue(struct rp_net *net, struct rp_neigh *n)
{
	struct neigh_packet *p = rp_list_entry(n->pending.next, struct neigh_packet, by_neigh);

	n->pending_count--;
	rp_list_remove(&p->by_neigh);
	rp_list_remove(&p->by_age);
	rp_list_push_front(&net->packets_free, &p->by_age);
	return p->m;
}

static void neigh_drop_pending(struct rp_net *net, struct rp_neigh *n, uint64_t *counter)
{
	while (n->pending_count > 0) {
		rte_pktmbuf_free(neigh_dequeue(net, n));
		(*counter)++;
	}
}

void neigh_table_free(struct rp_net *net)
{
	for (uint32_t i = 0; i < net->neigh_count; i++)
		neigh_drop_pending(net, &net->neighs[i], &net->counters->drop_neigh_failed);
	free(net->hash);
	free(net->neighs);
	free(net->neigh_heap);
	free(net->packets);
}

static void heap_set(struct rp_net *net, uint32_t at, struct rp_neigh *n)
{
	net->neigh_heap[at] = n;
	n->heap_at = at;
}

/*
 * Puts an entry into the vacant position `at`, and moves the entry to where its deadline belongs.
 */
static void heap_place(struct rp_net *net, uint32_t at, struct rp_neigh *n)
{
	struct rp_neigh **heap = net->neigh_heap;

	for (; at > 1 && heap[at / 2]->deadline_ns > n->deadline_ns; at /= 2)
		heap_set(net, at, heap[at / 2]);
	for (uint32_t child; (child = 2 * at) <= net->neigh_heap_count; at = child) {
		if (child < net->neigh_heap_count &&
			heap[child + 1]->deadline_ns < heap[child]->deadline_ns)
			child++;
		if (heap[child]->deadline_ns >= n->deadline_ns)
			break;
		heap_set(net, at, heap[child]);
	}
	heap_set(net, at, n);
}

static void neigh_arm(struct rp_net *net, struct rp_neigh *n, uint64_t deadline_ns)
{
	n->deadline_ns = deadline_ns;
	heap_place(net, n->heap_at ? n->heap_at : ++net->neigh_heap_count, n);
	net->front.neigh_due_ns = RP_MIN(net->front.neigh_due_ns, deadline_ns);
}

static void neigh_disarm(struct rp_net *net, struct rp_neigh *n)
{
	struct rp_neigh *last;

	if (!n->heap_at)
		return;
	last = net->neigh_heap[net->neigh_heap_count--];
	if (last != n)
		heap_place(net, n->heap_at, last);
	n->heap_at = 0;
}

struct rp_neigh *neigh_find(struct rp_net *net, const union rp_ip *ip)
{
	for (uint32_t i = net->hash[neigh_hash(net, ip)]; i; i = net->neighs[i - 1].next)
		if (rp_ip_equal(&net->neighs[i - 1].ip, ip))
			return &net->neighs[i - 1];
	return NULL;
}

static void neigh_unhash(struct rp_net *net, struct rp_neigh *n)
{
	uint32_t *link = &net->hash[neigh_hash(net, &n->ip)];
	uint32_t self = (uint32_t)(n - net->neighs + 1);

	while (*link != self)
		link = &net->neighs[*link - 1].next;
	*link = n->next;
}

/* Makes an entry the last to be evicted. A referenced or static entry is never evicted. */
static void neigh_touch(struct rp_net *net, struct rp_neigh *n)
{
	rp_list_unlink(&n->unused);
	if (n->user_count == 0 && !n->fixed)
		rp_list_push_back(&net->neigh_unused, &n->unused);
}

/*
 * Evicts a FAILED entry, or else the least recently used entry. Returns NULL if every entry is
 * referenced or static.
 */
static struct rp_neigh *neigh_evict(struct rp_net *net)
{
	struct rp_list *first = rp_list_pop_front(&net->neigh_unused);
	struct rp_neigh *n;

	if (!first)
		return NULL;
	n = rp_list_entry(first, struct rp_neigh, unused);
	neigh_drop_pending(net, n, &net->counters->drop_neigh_full);
	neigh_unhash(net, n);
	neigh_disarm(net, n);
	return n;
}

/* Allocates an entry, by eviction if necessary. The caller sets the state. */
static struct rp_neigh *neigh_new(struct rp_net *net, const union rp_ip *ip)
{
	struct rp_neigh *n = net->neigh_count < net->config.neighbours_max
				     ? &net->neighs[net->neigh_count++]
				     : neigh_evict(net);
	uint32_t slot = neigh_hash(net, ip);

	if (!n)
		return NULL;
	*n = (struct rp_neigh){.ip = *ip, .next = net->hash[slot]};
	net->hash[slot] = (uint32_t)(n - net->neighs + 1);
	rp_list_init(&n->users);
	rp_list_init(&n->pending);
	rp_list_push_back(&net->neigh_unused, &n->unused);
	memcpy(n->eth.src, net->iface.mac, 6);
	n->eth.type = rp_ip_is4(ip) ? RTE_BE16(NET_ETHERTYPE_IP4) : RTE_BE16(NET_ETHERTYPE_IP6);
	return n;
}

static uint64_t neigh_retry_ns(const struct rp_net *net, const struct rp_neigh *n)
{
	return net->config.neigh_retry_ns << RP_MIN(n->tries - 1u, NEIGH_BACKOFF_MAX);
}

/* Sends a request: to all hosts if `all` is true, otherwise to the cached MAC address. */
static void neigh_request(struct rp_net *net, const struct rp_neigh *n, bool all)
{
	if (rp_ip_is4(&n->ip))
		arp_request(net, &n->ip, all ? NULL : n->eth.dst);
	else
		nd_solicit(net, &n->ip, all ? NULL : n->eth.dst);
}

/* Enters INCOMPLETE and sends the first request. */
static void neigh_start(struct rp_net *net, struct rp_neigh *n, uint64_t now_ns)
{
	n->state = NEIGH_INCOMPLETE;
	n->tries = 1;
	neigh_request(net, n, true);
	neigh_arm(net, n, now_ns + neigh_retry_ns(net, n));
}

struct rp_neigh *neigh_next_hop(struct rp_net *net, const union rp_ip *remote, uint64_t now_ns)
{
	union rp_ip hop;
	struct rp_neigh *n;
	int rc = net_next_hop(net, remote, &hop);

	if (rc < 0) {
		errno = -rc;
		return NULL;
	}
	n = neigh_find(net, &hop);
	if (!n) {
		n = neigh_new(net, &hop);
		if (!n) {
			errno = ENOBUFS;
			return NULL;
		}
		neigh_start(net, n, now_ns);
	} else if (n->state == NEIGH_FAILED) {
		neigh_start(net, n, now_ns);
	}
	neigh_touch(net, n);
	return n;
}

void neigh_count_failure(struct rp_net *net)
{
	if (errno == ENOBUFS)
		net->counters->drop_neigh_full++;
	else
		net->counters->drop_no_route++;
}

struct rp_neigh *rp_neigh_ref(
	struct rp_net *net, const union rp_ip *remote, struct rp_list *user, uint64_t now_ns)
{
	struct rp_neigh *n = neigh_next_hop(net, remote, now_ns);

	if (n) {
		n->user_count++;
		rp_list_unlink(&n->unused);
		rp_list_push_back(&n->users, user);
	}
	return n;
}

void rp_neigh_unref(struct rp_net *net, struct rp_neigh *neigh, struct rp_list *user)
{
	rp_list_unlink(user);
	neigh->user_count--;
	neigh_touch(net, neigh);
}

static void neigh_reachable(struct rp_net *net, struct rp_neigh *n, uint64_t now_ns)
{
	uint64_t span_ns = net->config.neigh_reachable_ns;

	n->state = NEIGH_REACHABLE;
	n->tries = 0;
	n->confirmed_ns = now_ns;
	/*
	 * Randomize between 0.5 and 1.5 times the base, so that hosts do not probe in step (RFC
	 * 4861 section 6.3.2).
	 */
	neigh_arm(net, n, now_ns + span_ns / 2 + rp_rand_below(&net->rand, span_ns + 1));
}

void rp_neigh_confirm(struct rp_net *net, struct rp_neigh *neigh, uint64_t now_ns)
{
	if (likely(neigh->state == NEIGH_REACHABLE))
		neigh->confirmed_ns = now_ns;
	else if (neigh->state == NEIGH_STALE || neigh->state == NEIGH_PROBE)
		neigh_reachable(net, neigh, now_ns);
}

void rp_neigh_suspect(struct rp_net *net, struct rp_neigh *neigh, uint64_t now_ns)
{
	if ((neigh->state != NEIGH_REACHABLE && neigh->state != NEIGH_STALE) || neigh->fixed)
		return;
	neigh->state = NEIGH_PROBE;
	neigh->tries = 0;
	neigh_arm(net, neigh, now_ns);
}

/* Sends the packets that waited for resolution. */
static void neigh_flush(struct rp_net *net, struct rp_neigh *n)
{
	while (n->pending_count > 0) {
		struct rte_mbuf *m = neigh_dequeue(net, n);

		net_link_header(net, m, &n->eth);
		net_tx_push(net, m, true);
	}
}

/*
 * Reports an update to the other lcores. The rate limit keeps a flood of unsolicited replies from
 * filling the rings between lcores.
 */
static void neigh_notify(
	struct rp_net *net, const struct neigh_update *update, unsigned flags, uint64_t now_ns)
{
	uint64_t earliest_ns = now_ns - RP_MIN(now_ns, NEIGH_NOTIFY_BURST * NEIGH_NOTIFY_GAP_NS);

	if (!net->config.on_neigh)
		return;
	net->notify_tokens_ns = RP_MAX(net->notify_tokens_ns, earliest_ns);
	if (net->notify_tokens_ns > now_ns) {
		net->counters->neigh_updates_limited++;
		return;
	}
	net->notify_tokens_ns += NEIGH_NOTIFY_GAP_NS;
	if (update->solicited)
		flags |= RP_NEIGH_CONFIRMED;
	net->config.on_neigh(net->config.ctx, update->ip, update->mac, flags);
}

/*
 * Applies an update to an entry (RFC 4861 section 7.2.5 and appendix C). ARP updates always
 * override. Returns true if the MAC address is new or has changed.
 */
static bool neigh_apply(
	struct rp_net *net, struct rp_neigh *n, const struct neigh_update *update, uint64_t now_ns)
{
	bool known = n->state != NEIGH_INCOMPLETE && n->state != NEIGH_FAILED;
	bool same = known && (!update->mac || !memcmp(n->eth.dst, update->mac, 6));

	if (n->fixed || (!known && !update->mac))
		return false;
	if (known && !same && !update->override) {
		/* Keep the cached address, but verify it at the next use. */
		if (n->state == NEIGH_REACHABLE) {
			n->state = NEIGH_STALE;
			neigh_disarm(net, n);
		}
		return false;
	}
	if (known && !same)
		net->counters->neigh_moved++;
	net->counters->neigh_learned++;
	if (update->mac)
		memcpy(n->eth.dst, update->mac, 6);
	if (update->solicited) {
		neigh_reachable(net, n, now_ns);
	} else if (!same) {
		/* Use an unsolicited address immediately, and verify it at the next use. */
		n->state = NEIGH_STALE;
		n->confirmed_ns = now_ns;
		neigh_disarm(net, n);
	}
	neigh_flush(net, n);
	return !same;
}

void neigh_learn(struct rp_net *net, const struct neigh_update *update, uint64_t now_ns)
{
	struct rp_neigh *n = neigh_find(net, update->ip);
	bool asked, changed;

	if (!n && update->create && update->mac) {
		n = neigh_new(net, update->ip);
		if (n)
			n->state = NEIGH_INCOMPLETE;
	}
	if (!n) {
		/* Another lcore may have the entry. */
		if (update->mac && (update->announced || update->solicited))
			neigh_notify(net, update, /* flags= */ 0, now_ns);
		return;
	}
	asked = n->state == NEIGH_INCOMPLETE || n->state == NEIGH_PROBE;
	changed = neigh_apply(net, n, update, now_ns);
	if (!update->mac || n->fixed)
		return;
	/* A reply that this lcore has not requested belongs to another lcore. */
	if (changed || (update->solicited && !asked))
		neigh_notify(net, update, RP_NEIGH_CREATE, now_ns);
}

void rp_net_neigh_learn(struct rp_net *net, const union rp_ip *ip, const uint8_t mac[6],
	unsigned flags, uint64_t now_ns)
{
	struct neigh_update update = {
		.ip = ip, .mac = mac, .solicited = flags & RP_NEIGH_CONFIRMED, .override = true};
	struct rp_neigh *n = neigh_find(net, ip);

	if (!n && flags & RP_NEIGH_CREATE) {
		n = neigh_new(net, ip);
		if (n)
			n->state = NEIGH_INCOMPLETE;
	}
	if (n)
		neigh_apply(net, n, &update, now_ns);
}

int neigh_set_static(struct rp_net *net, const struct rp_net_neighbour *neighbour)
{
	struct rp_neigh *n;

	if (neighbour->mac[0] & 1 || !net_on_link(net, &neighbour->ip) ||
		net_addr_find(net, &neighbour->ip) >= 0 || neigh_find(net, &neighbour->ip))
		return -EINVAL;
	n = neigh_new(net, &neighbour->ip);
	if (!n)
		return -ENOSPC;
	memcpy(n->eth.dst, neighbour->mac, 6);
	n->state = NEIGH_REACHABLE;
	n->fixed = true;
	rp_list_unlink(&n->unused);
	return 0;
}

/* Queues a packet until resolution ends. */
static void neigh_enqueue(struct rp_net *net, struct rp_neigh *n, struct rte_mbuf *m)
{
	struct rp_neigh *victim = NULL;
	struct neigh_packet *p;

	/* Drop the oldest packet and keep the latest (RFC 1122 section 2.3.2.2). */
	if (n->pending_count == net->config.neighbour_pending_max)
		victim = n;
	else if (rp_list_empty(&net->packets_free))
		victim = rp_list_entry(net->packets_waiting.next, struct neigh_packet, by_age)
				 ->neigh;
	if (victim) {
		rte_pktmbuf_free(neigh_dequeue(net, victim));
		net->counters->drop_neigh_full++;
	}
	p = rp_list_entry(net->packets_free.next, struct neigh_packet, by_age);
	rp_list_remove(&p->by_age);
	p->neigh = n;
	p->m = m;
	rp_list_push_back(&n->pending, &p->by_neigh);
	rp_list_push_back(&net->packets_waiting, &p->by_age);
	n->pending_count++;
}

bool neigh_resolve(struct rp_net *net, struct rp_neigh *n, struct rte_mbuf *m, uint64_t now_ns)
{
	if (n->state == NEIGH_FAILED)
		neigh_start(net, n, now_ns);
	if (n->state == NEIGH_INCOMPLETE) {
		neigh_enqueue(net, n, m);
		return true;
	}
	if (n->state == NEIGH_STALE) {
		n->state = NEIGH_PROBE;
		n->tries = 0;
		/*
		 * Delay the first probe, because the reply to this packet may confirm the
		 * neighbour.
		 */
		neigh_arm(net, n, now_ns + net->config.neigh_retry_ns);
	}
	return false;
}

/* Gives up on resolution: drops the queued packets and notifies the entry's users. */
static void neigh_fail(struct rp_net *net, struct rp_neigh *n, uint64_t now_ns)
{
	struct rp_list *u, *next;

	n->state = NEIGH_FAILED;
	n->tries = 0;
	if (n->user_count == 0) {
		rp_list_remove(&n->unused);
		rp_list_push_front(&net->neigh_unused, &n->unused);
	}
	net->counters->neigh_failed++;
	neigh_drop_pending(net, n, &net->counters->drop_neigh_failed);
	if (!net->config.on_neigh_failed)
		return;
	rp_list_foreach_safe (u, next, &n->users)
		net->config.on_neigh_failed(net->config.ctx, u, now_ns);
}

/* Handles the expiry of an entry's timer in any state. */
static void neigh_timer(struct rp_net *net, struct rp_neigh *n, uint64_t now_ns)
{
	neigh_disarm(net, n);
	if (n->state == NEIGH_REACHABLE) {
		uint64_t due_ns = n->confirmed_ns + net->config.neigh_reachable_ns / 2;

		/* rp_neigh_confirm() updates confirmed_ns without rearming the timer. */
		if (due_ns > now_ns)
			neigh_arm(net, n, due_ns);
		else
			n->state = NEIGH_STALE;
		return;
	}
	if (n->state != NEIGH_INCOMPLETE && n->state != NEIGH_PROBE)
		return;
	if (n->tries >= net->config.neigh_tries) {
		if (n->state == NEIGH_PROBE)
			/* unicast probes failed; fall back to broadcast */
			neigh_start(net, n, now_ns);
		else
			neigh_fail(net, n, now_ns);
		return;
	}
	n->tries++;
	neigh_request(net, n, n->state != NEIGH_PROBE);
	neigh_arm(net, n, now_ns + neigh_retry_ns(net, n));
}

static uint64_t neigh_next_ns(const struct rp_net *net)
{
	return net->neigh_heap_count > 0 ? net->neigh_heap[1]->deadline_ns : RP_NEVER;
}

void neigh_poll(struct rp_net *net, uint64_t now_ns)
{
	for (unsigned i = 0; i < NEIGH_TIMER_BUDGET && neigh_next_ns(net) <= now_ns; i++)
		neigh_timer(net, net->neigh_heap[1], now_ns);
	net->front.neigh_due_ns = neigh_next_ns(net);
}

void rp_net_neigh_foreach(const struct rp_net *net,
	void (*cb)(void *ctx, const struct rp_neigh_info *info), void *ctx)
{
	for (uint32_t i = 0; i < net->neigh_count; i++) {
		const struct rp_neigh *n = &net->neighs[i];
		struct rp_neigh_info info = {
			.ip = n->ip,
			.state = n->fixed ? "static" : neigh_state_names[n->state],
			.pending = n->pending_count,
			.users = n->user_count,
			.confirmed_ns = n->confirmed_ns,
		};

		memcpy(info.mac, n->eth.dst, 6);
		cb(ctx, &info);
	}
}
