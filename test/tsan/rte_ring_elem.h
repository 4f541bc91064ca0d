/* SPDX-License-Identifier: Apache-2.0 */

/* DPDK orders the relaxed accesses of this header by fences, which ThreadSanitizer ignores. */
#pragma push_macro("__ATOMIC_RELAXED")
#undef __ATOMIC_RELAXED
#define __ATOMIC_RELAXED __ATOMIC_SEQ_CST
#include_next <rte_ring_elem.h>
#pragma pop_macro("__ATOMIC_RELAXED")
