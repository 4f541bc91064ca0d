/* SPDX-License-Identifier: Apache-2.0 */

/* The spaces of the peers, and the search for a transfer's target. See target.h. */

#include <queue/base/admission.h>
#include <queue/dispatch/fast.h>
#include <queue/transfer/target.h>

/* A shard asks a peer for the free space at most this often. */
#define SPACE_ASK_NS RP_NS_PER_S
/* A serving node tries all peers again when none has refused for this long. */
#define SEARCH_PAUSE_NS (100 * RP_NS_PER_MS)
#define PRESSURE_STEPS 16u
/* A queue is negligible for a node up to this fraction of the node's limit. */
#define NEGLIGIBLE_FRACTION 1024
/* A larger figure from a peer is cut, so that no sum or product overflows. */
#define SPACE_BYTES_MAX ((uint64_t)1 << 56)

/* ---- Spaces ---- */

uint64_t target_needed_bytes(const struct state *s)
{
	/*
	 * The only large part of the clients' memory that moves along is the chunks that wait for
	 * requesters.
	 */
	return s->memory->used_bytes + s->replies.unwritten_bytes;
}

uint64_t target_free_bytes(struct rp_queue_space space)
{
	uint64_t limit_bytes = space.limit_bytes, used_bytes = space.used_bytes;

	return memory_space_at(limit_bytes, limit_bytes - RP_MIN(limit_bytes, used_bytes));
}

/* The hash selects the shard at either end, so the answer takes the hash of the question. */
static void send_space(struct rp_queues *qs, uint64_t node, uint32_t hash, bool is_question)
{
	uint64_t limit_bytes = memory_budget_bytes(&qs->memory);
	struct frame_space *out = frame_send_raw(
		qs, node, hash, FRAME_SPACE, hash, (struct rp_span){0}, sizeof(*out));

	*out = (struct frame_space){.limit_bytes = limit_bytes,
		.used_bytes = limit_bytes - RP_MIN(limit_bytes, memory_free_bytes(&qs->memory)),
		.is_question = is_question};
}

void target_ask_peers(struct rp_queues *qs, const struct queue *q)
{
	for (struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		/* A question may have been lost, but a silent peer is not asked as often. */
		uint64_t pause_ns =
			p->question.is_open ? 2 * qs->config.dead_after_ns : SPACE_ASK_NS;
		bool is_recent =
			p->question.at_ns != 0 && qs->now_ns - p->question.at_ns < pause_ns;

		if (!peer_is_available(p) || is_recent)
			continue;
		/* The last answer stays good enough only while the questions follow each other. */
		if (qs->now_ns - p->question.at_ns >= 2 * SPACE_ASK_NS)
			p->space = (struct rp_queue_space){0};
		p->question = (struct peer_question){.at_ns = qs->now_ns, .is_open = true};
		send_space(qs, p->node, queue_hash(q), /* is_question= */ true);
	}
}

bool target_awaits_peers(const struct rp_queues *qs, uint64_t wait_ns)
{
	for (const struct peer *p = qs->peers; p < qs->peers + qs->peer_count; p++) {
		if (!peer_is_available(p) || !p->question.is_open || p->space.limit_bytes != 0)
			continue;
		if (qs->now_ns - p->question.at_ns < wait_ns)
			return true;
	}
	return false;
}

void target_on_space(struct rp_queues *qs, const struct frame *f)
{
	const struct frame_space *in = f->fixed;
	struct peer *p = peer_find(qs, f->node);
	uint64_t limit_bytes = in->limit_bytes, used_bytes = in->used_bytes;

	if (in->is_question) {
		send_space(qs, f->node, (uint32_t)f->to, /* is_question= */ false);
		return;
	}
	if (!p || !p->question.is_open)
		return;
	p->question.is_open = false;
	p->space.limit_bytes = RP_MIN(limit_bytes, SPACE_BYTES_MAX);
	p->space.used_bytes = RP_MIN(used_bytes, SPACE_BYTES_MAX) + p->question.offered_bytes;
}

void target_on_offer(struct peer *p, uint64_t bytes)
{
	p->space.used_bytes += bytes;
	p->question.offered_bytes += bytes;
}

/* Subtracts the bytes that target_on_offer() has counted. */
static void withdraw_offer(struct peer *p, uint64_t bytes)
{
	uint64_t used_bytes = p->space.used_bytes;

	p->space.used_bytes = used_bytes - RP_MIN(used_bytes, bytes);
	p->question.offered_bytes -= RP_MIN(p->question.offered_bytes, bytes);
}

/* ---- The search ---- */

static bool search_has_refusal(
	const struct rp_queues *qs, const struct search *search, const struct peer *p)
{
	size_t index = (size_t)(p - qs->peers);

	return search->refused[index / 8] & (1u << index % 8);
}

void target_review_search(struct state *s)
{
	struct search *search = &s->search;
	bool is_draining = s->qs->mode != RP_QUEUES_SERVING;
	bool has_expired = !is_draining && s->qs->now_ns - search->refused_ns >= SEARCH_PAUSE_NS;

	if (search->is_for_drain != is_draining || has_expired)
		*search = (struct search){.is_for_drain = is_draining};
}

bool target_may_receive(const struct rp_queues *qs, const struct queue *q, uint64_t node)
{
	const struct peer *p = peer_find(qs, node);
	const struct state *s = queue_state(q);

	if (!p || p->state != RP_NODE_ONLINE || !p->reachable)
		return false;
	if (qs->now_ns < p->refuses_until_ns || !queue_may_live_on(qs, q, node))
		return false;
	if (s && search_has_refusal(qs, &s->search, p))
		return false;
	return !queue_isolated(qs, q, node);
}

/* Rates a peer for a queue of `bytes`. The lowest result is the best. */
static uint64_t pressure_of(const struct peer *p, uint64_t bytes)
{
	uint64_t limit_bytes = p->space.limit_bytes;
	uint64_t pressure;

	/* A peer that has not answered comes after the peers at which the queue should fit. */
	if (limit_bytes == 0)
		return PRESSURE_STEPS + 1;
	if (bytes > target_free_bytes(p->space))
		return PRESSURE_STEPS + 2;
	pressure = (p->space.used_bytes + bytes) * PRESSURE_STEPS / limit_bytes;
	/* The number of such queues matters more than their size, unless a peer is filling up. */
	if (bytes <= limit_bytes / NEGLIGIBLE_FRACTION)
		return RP_MAX(pressure, (uint64_t)PRESSURE_STEPS / 2);
	return pressure;
}

uint64_t target_choose(const struct rp_queues *qs, const struct queue *q)
{
	uint64_t bytes = queue_has_state(q) ? target_needed_bytes(queue_state(q)) : 0;
	uint64_t best_node = 0, least_pressure = UINT64_MAX;

	/* The hash selects the first peer, and so spreads the queues over equally full peers. */
	for (uint32_t i = 0; i < qs->peer_count; i++) {
		const struct peer *p = &qs->peers[(queue_hash(q) + (uint64_t)i) % qs->peer_count];
		uint64_t pressure = pressure_of(p, bytes);

		if (p->is_edge || pressure >= least_pressure || !target_may_receive(qs, q, p->node))
			continue;
		best_node = p->node;
		least_pressure = pressure;
	}
	return best_node;
}

void target_on_shortage(struct state *s, struct peer *p, uint64_t bytes, uint64_t free_bytes)
{
	struct search *search = &s->search;
	size_t index = (size_t)(p - s->qs->peers);

	withdraw_offer(p, bytes);
	search->refused[index / 8] |= (uint8_t)(1u << index % 8);
	search->refused_ns = s->qs->now_ns;
	if (search->best.node == 0 || free_bytes > search->best.free_bytes)
		search->best = (struct search_result){p->node, free_bytes};
}

bool target_next_round(struct state *s)
{
	const struct search ended = s->search;

	/* No peer has refused for lack of memory. */
	if (ended.best.node == 0)
		return false;
	s->search = (struct search){.is_for_drain = true,
		.is_last_resort = !ended.is_last_resort,
		.failure = ended.is_last_resort ? ended.best : ended.failure};
	return ended.is_last_resort;
}

void target_note_misfit(
	struct rp_queue_misfit *misfit, const struct queue *q, uint64_t node, uint64_t free_bytes)
{
	uint64_t bytes = target_needed_bytes(queue_state_unpromoted(q));

	misfit->count++;
	if (bytes <= misfit->needed_bytes)
		return;
	memcpy(misfit->name, q->name, q->name_bytes);
	misfit->name[q->name_bytes] = '\0';
	misfit->needed_bytes = bytes;
	misfit->node = node;
	misfit->free_bytes = free_bytes;
}
