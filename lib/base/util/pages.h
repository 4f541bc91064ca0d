/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Returns unused memory to the kernel. Each call is a system call, so keep the function off the
 * fast path. */

#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

/**
 * Returns the pages that lie entirely within `length` bytes at `p` to the kernel. Those pages read
 * as zeros afterwards.
 */
static inline void rp_pages_release(void *p, size_t length)
{
	uintptr_t mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1;
	uintptr_t first = ((uintptr_t)p + mask) & ~mask, end = ((uintptr_t)p + length) & ~mask;

	if (first < end)
		/* If this fails, the pages stay allocated. */
		madvise((void *)first, end - first, MADV_DONTNEED);
}
