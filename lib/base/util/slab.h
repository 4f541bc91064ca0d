/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A slab allocator for small objects that are numerous and may live long. One thread uses each
 * slab.
 *
 * The allocator groups objects into large blocks by size. malloc() would place the objects in the
 * order of allocation and so mix long-lived and short-lived objects. After a burst of short-lived
 * objects, no page would then be free to return to the system.
 */

#include <stddef.h>
#include <stdint.h>

#include <base/util/list.h>

/** The number of size classes, in steps of 8 bytes. Larger objects come from malloc(). */
#define RP_SLAB_CLASSES 64

struct rp_slab {
	struct rp_list classes[RP_SLAB_CLASSES]; /**< The blocks, by size class. */
};

/** Initializes a slab without blocks. The struct must not move afterwards. */
void rp_slab_init(struct rp_slab *slab);

/** Frees the empty blocks, and detaches the others. rp_slab_free() can still free their objects. */
void rp_slab_destroy(struct rp_slab *slab);

/**
 * Allocates `bytes` of uninitialized memory that is aligned to 8 bytes. The caller releases the
 * memory with rp_slab_free(). Never returns NULL: the process aborts if memory runs out.
 */
void *rp_slab_alloc(struct rp_slab *slab, size_t bytes);

/**
 * Frees memory from rp_slab_alloc(), even after the slab has been destroyed. `item` must not be
 * NULL.
 */
void rp_slab_free(void *item);
