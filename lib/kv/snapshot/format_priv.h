/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The constants of bbolt's file format, version 2. All integers are little-endian.
 *
 * A page starts with a header. A branch or leaf page continues with an array of fixed-size
 * elements, and then the keys and values. The `pos` of an element is the offset from the element to
 * its key. A large page extends over `overflow` additional pages.
 */

#include <stdint.h>
#include <string.h>

#include <base/util/fnv.h>

#define BOLT_MAGIC 0xED0CDAEDu
#define BOLT_VERSION 2u
#define BOLT_PAGE_HEADER 16u /* id u64, flags u16, count u16, overflow u32 */
#define BOLT_BRANCH 0x01
#define BOLT_LEAF 0x02
#define BOLT_META 0x04
#define BOLT_FREELIST 0x10
#define BOLT_LEAF_ELEMENT 16u	/* flags u32, pos u32, key bytes u32, value bytes u32 */
#define BOLT_BRANCH_ELEMENT 16u /* pos u32, key bytes u32, page u64 */
#define BOLT_IS_BUCKET 0x01	/* leaf element flag: the value is a bucket */
#define BOLT_BUCKET_HEADER 16u	/* root page u64 (0: an inline page follows), sequence u64 */
/*
 * The body of a meta page: magic, version, page size and flags as u32; then root page, sequence,
 * free list page, page count, txn id and checksum as u64.
 */
#define BOLT_META_BYTES 64u

/* Returns the checksum of a meta page's body: FNV-1a over the fields before the checksum. */
static inline uint64_t bolt_checksum(const uint8_t *meta)
{
	return rp_fnv1a(RP_FNV1A_BASIS, meta, BOLT_META_BYTES - 8);
}
