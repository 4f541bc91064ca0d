/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Credit-based flow control, on the receiver's side.
 *
 * Credit bounds the memory that peers can make this shard use. All credit comes out of two budgets:
 * peer_budget_bytes for each peer, and budget_bytes for all peers. A stream's `reserved` bytes are
 * charged to both budgets, and each CREDIT frame lets the sender send up to bytes_resolved +
 * reserved.
 *
 * Normally `reserved` equals `base`, which grows up to the stream's share. The share is the
 * configured window, or less if many streams are active. Shares use at most half of a budget.
 * Granted credit cannot be revoked, so a stream above its share shrinks only as the stream uses its
 * credit. A new stream therefore starts with a quarter of a share, and n streams that open in
 * succession reserve only O(log n) of the budget.
 *
 * A message that exceeds the credit announces its length in its first frame, and the receiver
 * raises `reserved` to cover the message. An announcement costs a round trip, so a small share for
 * every stream is better than a full window for a few streams.
 *
 * If the budget cannot cover an announced message, one stream of the peer gets an overdraft, and
 * the other streams wait in credit_wait. At most OVERDRAFTS_MAX peers have an overdraft at a time.
 * Every announced message therefore completes eventually, and memory is bounded by the budget plus
 * OVERDRAFTS_MAX messages.
 */

#include <rte_branch_prediction.h>

#include <base/util/seq32.h>

#include "deliver_priv.h"

#define OVERDRAFTS_MAX 4
#define SHARE_PART 2u
#define START_PART 8u
/* The smallest share, which is enough for a few small messages. */
#define SHARE_BYTES_MIN 512u
#define SHARE_MESSAGES_MIN 8u

static void budget_charge(struct dl_peer *p, uint64_t bytes)
{
	p->credit_given += bytes;
	p->d->credit_given += bytes;
}

static void budget_return(struct dl_peer *p, uint64_t bytes)
{
	p->credit_given -= bytes;
	p->d->credit_given -= bytes;
}

/* Charges bytes to both budgets. Returns false, without charging, if either budget is exceeded. */
static bool budget_take(struct dl_peer *p, uint64_t bytes)
{
	struct rp_deliver *d = p->d;

	if (p->credit_given + bytes > d->config.peer_budget_bytes)
		return false;
	if (d->config.budget_bytes && d->credit_given + bytes > d->config.budget_bytes) {
		d->budget_short = true;
		return false;
	}
	budget_charge(p, bytes);
	return true;
}

/* Returns the credit that a stream of this peer should have while no message is announced. */
static uint32_t rx_share(const struct dl_peer *p)
{
	return RP_MIN(p->share, p->d->share);
}

/* Divides 1/part of a budget among n streams, within SHARE_BYTES_MIN and the window. */
static uint32_t share_of(const struct rp_deliver *d, uint32_t budget, uint32_t part, uint32_t n)
{
	uint32_t window = d->config.window_bytes, least = RP_MIN(window, SHARE_BYTES_MIN);

	return RP_MIN(RP_MAX(budget / part / RP_MAX(n, 1u), least), window);
}

/* Returns the initial credit of a new stream. */
static uint32_t rx_start(const struct dl_peer *p)
{
	const struct rp_deliver_config *c = &p->d->config;
	uint32_t start = share_of(p->d, c->peer_budget_bytes, START_PART, p->rx_count);

	if (c->budget_bytes)
		start = RP_MIN(start, share_of(p->d, c->budget_bytes, START_PART, p->d->rxs.taken));
	return start;
}

/* The shares are cached, so that the path of a message needs no division. */
void dl_credit_shares(struct dl_peer *p)
{
	struct rp_deliver *d = p->d;
	uint32_t all = d->rxs.taken - d->rx_quiet, budget = d->config.budget_bytes;

	p->share = share_of(d, d->config.peer_budget_bytes, SHARE_PART, p->rx_count - p->rx_quiet);
	d->share = budget ? share_of(d, budget, SHARE_PART, all) : d->config.window_bytes;
	/*
	 * The messages of paused streams are stored in d->parked, so the credit must fit into that
	 * slab.
	 */
	d->share_messages = d->config.messages_max / 2 / RP_MAX(all, 1u);
	d->share_messages = RP_MAX(d->share_messages, SHARE_MESSAGES_MIN);
	d->share_messages = RP_MIN(d->share_messages, d->config.window_messages);
}

static void rx_set_quiet(struct dl_rx *rx, bool quiet)
{
	if (rx->quiet == quiet)
		return;
	rx->quiet = quiet;
	rx->peer->rx_quiet += quiet ? 1 : -1u;
	rx->peer->d->rx_quiet += quiet ? 1 : -1u;
	dl_credit_shares(rx->peer);
}

static void overdraft_end(struct dl_rx *rx)
{
	if (rx->peer->overdraft != rx)
		return;
	rx->peer->overdraft = NULL;
	rx->peer->d->overdrafts--;
}

/*
 * Returns the bytes that the incomplete message needs reserved, or 0 if there is no such message.
 */
static uint64_t rx_need(const struct dl_rx *rx)
{
	uint64_t window = rx->peer->d->config.window_bytes;

	if (likely(!rx->partial))
		return 0;
	if (rx->discard)
		return RP_MIN(window, rx->partial_end - rx->bytes_resolved);
	return rx->partial_end - rx->bytes_resolved;
}

/*
 * Reserves credit for the incomplete message, with an overdraft if necessary. Returns false if the
 * stream must wait.
 */
static bool rx_reserve(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;
	uint64_t need = rx_need(rx), share = rx_share(p);

	if (need > rx->reserved && rx->reserved < share && budget_take(p, share - rx->reserved))
		rx->base = rx->reserved = share;
	if (need <= rx->reserved)
		return true;
	if (!budget_take(p, need - rx->reserved)) {
		if (p->overdraft || p->d->overdrafts >= OVERDRAFTS_MAX) {
			p->d->budget_short |= !p->overdraft;
			return false;
		}
		p->overdraft = rx;
		p->d->overdrafts++;
		rx->overdraft_end = rx->partial_end;
		budget_charge(p, need - rx->reserved);
	}
	rx->reserved = need;
	return true;
}

/* Returns true if the sender has used half of its credit, which justifies a CREDIT frame. */
static bool rx_is_used(const struct dl_rx *rx)
{
	uint64_t half = RP_MIN(rx->reserved, (uint64_t)rx->peer->d->config.window_bytes) / 2;

	return rx->bytes_resolved + rx->reserved >= rx->bytes_limit + RP_MAX(half, 1u);
}

/*
 * Schedules a CREDIT frame if half of the bytes or messages are used, or if an incomplete message
 * needs the credit.
 */
static void rx_credit(struct dl_rx *rx)
{
	uint64_t bytes = rx->bytes_resolved + rx->reserved;
	uint32_t window = rx->peer->d->share_messages, messages = rx->seq_done + window;
	bool stuck = rx->partial && rx->partial_end > rx->bytes_limit && bytes > rx->bytes_limit;

	if (unlikely(stuck || rx_is_used(rx) ||
		     rp_seq_geq(messages, rx->msgs_limit + (window + 1) / 2)))
		dl_rx_want(rx, DL_RX_WANT_CREDIT);
}

/* Doubles the base credit of a stream that uses its credit, up to the stream's share. */
static void rx_grow(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;
	uint64_t share = rx_share(p), more;

	if (likely(rx->base >= share || !rp_list_empty(&p->credit_wait) || !rx_is_used(rx)))
		return;
	more = RP_MIN(RP_MAX(rx->base, (uint64_t)SHARE_BYTES_MIN), share - rx->base);
	if (!budget_take(p, more))
		return;
	rx->base += more;
	rx->reserved += more;
}

static void peer_serve(struct dl_peer *p)
{
	while (!rp_list_empty(&p->credit_wait)) {
		struct dl_rx *rx = rp_list_entry(p->credit_wait.next, struct dl_rx, credit_wait);

		if (!rx_reserve(rx))
			return;
		rp_list_unlink(&rx->credit_wait);
		rx_credit(rx);
	}
}

void dl_credit_serve(struct dl_peer *p)
{
	struct rp_deliver *d = p->d;

	peer_serve(p);
	if (likely(!d->budget_short))
		return;
	/*
	 * The global budget may have space for other peers. Starting after this peer is fair to
	 * all.
	 */
	d->budget_short = false;
	for (uint32_t i = 1; i < d->peer_count; i++) {
		struct dl_peer *other = &d->peers[(p - d->peers + i) % d->peer_count];

		if (other->node != 0)
			peer_serve(other);
	}
}

/*
 * A paused stream must not keep the overdraft from other streams. dl_rx_process() resets the
 * stream.
 */
void dl_credit_check_paused(struct dl_peer *p)
{
	if (p->overdraft && p->overdraft->paused && !rp_list_empty(&p->credit_wait))
		dl_rx_want(p->overdraft, DL_RX_WANT_PROCESS);
}

/*
 * A stream with waiting messages cannot get the overdraft, which is meant for a single message.
 * Such a stream tries again when its waiting messages are resolved.
 */
void dl_credit_announce(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;
	uint64_t need = rx_need(rx);

	rx_set_quiet(rx, false);
	if (need > rx->reserved && rp_list_empty(&rx->credit_wait)) {
		if (!rp_list_empty(&rx->backlog_messages)) {
			if (rp_list_empty(&p->credit_wait) && budget_take(p, need - rx->reserved))
				rx->reserved = need;
		} else if (!rp_list_empty(&p->credit_wait) || !rx_reserve(rx)) {
			rp_list_push_back(&p->credit_wait, &rx->credit_wait);
			dl_credit_check_paused(p);
		}
	}
	rx_credit(rx);
}

/* Credit above the base returns to the budget, unless the sender may still use that credit. */
void dl_credit_release(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;
	uint64_t keep;

	rx->base = RP_MIN(rx->base, (uint64_t)rx_share(p));
	keep = RP_MAX(rx->base, rx->bytes_limit - rx->bytes_resolved);
	if (unlikely(rx->partial))
		keep = RP_MAX(keep, RP_MIN(rx->reserved, rx_need(rx)));
	if (rx->reserved > keep) {
		budget_return(p, rx->reserved - keep);
		rx->reserved = keep;
	}
	if (rx->bytes_resolved >= rx->overdraft_end)
		overdraft_end(rx);
	dl_credit_serve(p);
	rx_grow(rx);
	dl_credit_announce(rx);
}

void dl_credit_begin(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;
	uint32_t start;

	dl_credit_shares(p);
	rx->msgs_limit = p->d->share_messages;
	start = rx_start(p);
	if (rp_list_empty(&p->credit_wait) && budget_take(p, start))
		rx->base = rx->reserved = rx->bytes_limit = start;
}

void dl_credit_end(struct dl_rx *rx)
{
	struct dl_peer *p = rx->peer;

	rp_list_unlink(&rx->credit_wait);
	budget_return(p, rx->reserved);
	rx->reserved = rx->base = 0;
	overdraft_end(rx);
	rx_set_quiet(rx, false);
}

void dl_credit_returned(struct dl_rx *rx)
{
	dl_credit_end(rx);
	rx->bytes_limit = rx->bytes_received;
	rx->msgs_limit = rx->seq_done + RP_MIN(rx->peer->d->share_messages, SHARE_MESSAGES_MIN);
	rx_set_quiet(rx, true);
}
