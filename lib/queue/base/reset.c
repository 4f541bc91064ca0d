/* SPDX-License-Identifier: Apache-2.0 */

/* The history of the resets of streams. See reset.h. */

#include <stdlib.h>

#include <base/util/assert.h>
#include <queue/base/reset.h>

/* The latest reset of a range of queue hashes. */
struct reset {
	uint32_t first_hash, last_hash;
	uint32_t number;
};

static bool reset_covers(const struct reset *reset, uint32_t hash)
{
	return reset->first_hash <= hash && hash <= reset->last_hash;
}

void reset_add(struct rp_queues *qs, struct peer *p, uint32_t first_hash, uint32_t last_hash)
{
	const struct reset added = {first_hash, last_hash, qs->last_reset + 1};
	uint32_t kept = 0;

	qs->last_reset = added.number;
	/* The new reset replaces the earlier resets within its range, which bounds the history. */
	for (uint32_t i = 0; i < p->reset_count; i++) {
		const struct reset old = p->resets[i];

		if (reset_covers(&added, old.first_hash) && reset_covers(&added, old.last_hash))
			continue;
		p->resets[kept] = old;
		kept++;
	}
	p->reset_count = kept + 1;
	p->resets = reallocarray(p->resets, p->reset_count, sizeof(added));
	RP_ASSERT(p->resets != NULL);
	p->resets[kept] = added;
}

bool reset_of_peer_follows(const struct peer *p, const struct queue *q, uint32_t stamp)
{
	for (uint32_t i = 0; i < p->reset_count; i++) {
		const struct reset *reset = &p->resets[i];

		if (reset->number > stamp && reset_covers(reset, queue_hash(q)))
			return true;
	}
	return false;
}
