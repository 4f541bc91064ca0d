/* SPDX-License-Identifier: Apache-2.0 */

/* Insertion and removal in the flow table. flow.h describes the table and has the inline lookup. */

#include <errno.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/table_alloc.h>
#include <net/tcp/flow.h>

int flow_init(struct flow_table *f, uint32_t entries_max, const uint64_t secret[2])
{
	uint32_t slots = 64;

	while (slots < 2 * entries_max)
		slots *= 2;
	*f = (struct flow_table){.mask = slots - 1, .secret = {secret[0] | 1, secret[1] | 1}};
	f->slots = rp_table_alloc(slots, sizeof(*f->slots));
	if (!f->slots)
		return -ENOMEM;
	for (uint32_t i = 0; i < slots; i++)
		f->slots[i].index = FLOW_NONE;
	return 0;
}

void flow_free(struct flow_table *f)
{
	free(f->slots);
	f->slots = NULL;
}

void flow_insert(struct flow_table *f, uint32_t hash, uint32_t index)
{
	uint32_t i = hash & f->mask;

	RP_ASSERT(f->count <= f->mask / 2);
	while (f->slots[i].index != FLOW_NONE)
		i = (i + 1) & f->mask;
	f->slots[i] = (struct flow_slot){.tag = hash, .index = index};
	f->count++;
}

static uint32_t flow_slot_of(const struct flow_table *f, uint32_t hash, uint32_t index)
{
	uint32_t i = hash & f->mask;

	while (f->slots[i].index != index) {
		RP_ASSERT(f->slots[i].index != FLOW_NONE);
		i = (i + 1) & f->mask;
	}
	return i;
}

void flow_remove(struct flow_table *f, uint32_t hash, uint32_t index)
{
	uint32_t hole = flow_slot_of(f, hash, index);

	for (uint32_t i = (hole + 1) & f->mask; f->slots[i].index != FLOW_NONE;
		i = (i + 1) & f->mask) {
		uint32_t home = f->slots[i].tag & f->mask;

		/* Move the entry into the hole unless that would put it before its home slot. */
		if (((i - home) & f->mask) >= ((i - hole) & f->mask)) {
			f->slots[hole] = f->slots[i];
			hole = i;
		}
	}
	f->slots[hole].index = FLOW_NONE;
	f->count--;
}

void flow_replace(struct flow_table *f, uint32_t hash, uint32_t from, uint32_t to)
{
	f->slots[flow_slot_of(f, hash, from)].index = to;
}
