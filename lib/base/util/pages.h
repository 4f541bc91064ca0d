/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Memory for tables whose bound is large and seldom reached: a page is real from its first write
 * until it is released. Each of these is a system call, and not for the fast path.
 */

#include <stddef.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

/** Zeros, from the begin of a page. NULL: there are no addresses for it. */
static inline void *rp_pages_reserve(size_t size)
{
	void *p = mmap(NULL, size, PROT_READ | PROT_WRITE,
		MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);

	return p == MAP_FAILED ? NULL : p;
}

/** `size` as it was reserved; NULL is fine. */
static inline void rp_pages_free(void *p, size_t size)
{
	if (p)
		munmap(p, size);
}

/** The pages that lie wholly in that part go back to the system, and read as zeros afterwards. */
static inline void rp_pages_release(void *p, size_t length)
{
	uintptr_t mask = (uintptr_t)sysconf(_SC_PAGESIZE) - 1;
	uintptr_t first = ((uintptr_t)p + mask) & ~mask, end = ((uintptr_t)p + length) & ~mask;

	if (first < end)
		madvise((void *)first, end - first, MADV_DONTNEED); /* or they stay */
}
