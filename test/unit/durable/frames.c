/* SPDX-License-Identifier: Apache-2.0 */

/* Classifies and signs the frames of durable queues. See frames.h. */

#include <durable/replica/leader_state.h>

#include "frames.h"

static const uint8_t types[] = {DURABLE_CHANGES, DURABLE_HANDOVER, DURABLE_CONTENTS, DURABLE_STORED,
	DURABLE_LIST, DURABLE_ITEMS, DURABLE_FETCH, DURABLE_OPEN, DURABLE_STATUS};

_Static_assert(RP_ARRAY_SIZE(types) == FRAMES_KIND_COUNT, "each type is one kind");

unsigned frames_kind_of(const struct frame_header *h, const uint8_t *body)
{
	unsigned kind = 0;

	while (kind < RP_ARRAY_SIZE(types) && (h->type != FRAME_DURABLE || types[kind] != body[0]))
		kind++;
	return kind;
}

void frames_sign(uint8_t *body, struct rp_span intact)
{
	const struct durable_head *head = (const void *)intact.data;
	size_t at = sizeof(*head) + head->fixed_bytes;

	if (head->type == DURABLE_HANDOVER)
		return;
	while (at < intact.length) {
		uint32_t bytes = ((const struct change *)(intact.data + at))->bytes;
		struct change *c = (struct change *)(body + at);

		c->crc = rp_queue_hash(body + at + sizeof(c->crc), bytes - sizeof(c->crc));
		at += bytes;
	}
}
