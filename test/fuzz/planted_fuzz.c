/* SPDX-License-Identifier: Apache-2.0 */

/* The target of `tools/fuzz --self-test`. RP_PLANTED_FAULT names the fault that most inputs hit. */

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/mbuf.h>
#include <base/util/slab.h>

#include "../eal.h"
#include "../failing_pool.h"

/* libFuzzer alone does not make an input this long that reaches no new code. */
#define LONG_INPUT_BYTES 65536

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void *volatile block;
static volatile int number;

static bool has(const char *fault)
{
	return strcmp(getenv("RP_PLANTED_FAULT") ?: "", fault) == 0;
}

static void read_freed_item(void)
{
	struct rp_slab slab;
	uint8_t *kept, *freed;

	rp_slab_init(&slab);
	/* This item would keep a block of the slab allocated. */
	kept = rp_slab_alloc(&slab, 1);
	freed = rp_slab_alloc(&slab, 1);
	rp_slab_free(freed);
	number = *freed;
	rp_slab_free(kept);
	rp_slab_destroy(&slab);
}

/* Reads the byte after a received packet, or else its first byte after the packet's release. */
static void misread_packet(bool reads_beyond)
{
	static struct rte_mempool *pool;
	const uint8_t *bytes;
	struct rte_mbuf *m;

	if (!pool) {
		RP_ASSERT(test_eal_init(64) >= 0);
		pool = pile_create("planted", 7, 512);
	}
	m = pile_tighten(rp_mbuf_from(pool, "abc", 3));
	bytes = rte_pktmbuf_mtod(m, const uint8_t *);
	if (reads_beyond)
		number = bytes[m->data_len];
	rte_pktmbuf_free(m);
	if (!reads_beyond)
		number = bytes[0];
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size < 2)
		return 0;
	RP_ASSERT(!has("assertion"));
	if (has("overread"))
		number = data[size];
	if (has("overflow"))
		number = INT32_MAX - 1 + (int)size;
	if (has("leak"))
		block = malloc(size);
	if (has("freed-item"))
		read_freed_item();
	if (has("packet-overread") || has("freed-packet"))
		misread_packet(has("packet-overread"));
	RP_ASSERT(!has("long-input") || size < LONG_INPUT_BYTES);
	return 0;
}
