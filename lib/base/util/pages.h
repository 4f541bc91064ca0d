/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Lazily backed memory for tables whose maximum size is large but seldom reached. A page uses
 * physical memory only from its first write until its release. Each function makes a system call,
 * so keep these functions off the fast path.
 */

#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

/** Reserves `size` bytes of zeroed, page-aligned address space. Returns NULL on failure. */
static inline void *rp_pages_reserve(size_t size)
{
	void *p = mmap(NULL, size, PROT_READ | PROT_WRITE,
		MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);

	return p == MAP_FAILED ? NULL : p;
}

/** Frees a reservation. `size` must be the reserved size. `p` may be NULL. */
static inline void rp_pages_free(void *p, size_t size)
{
	if (p)
		munmap(p, size);
}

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
