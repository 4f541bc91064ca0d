/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Takes pages from the kernel, returns pages to the kernel, and measures the resident memory. The
 * functions make system calls, so keep them off the fast path.
 */

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>

#include <base/util/assert.h>

/** Returns `length` zeroed bytes for rp_pages_unmap(). Aborts if the process is out of memory. */
static inline void *rp_pages_map(size_t length)
{
	void *p = mmap(NULL, length, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

	RP_ASSERT(p != MAP_FAILED);
	return p;
}

/** Resizes memory from rp_pages_map() without copying, and returns the new address. May abort. */
static inline void *rp_pages_remap(void *p, size_t old_length, size_t length)
{
	void *moved = mremap(p, old_length, length, MREMAP_MAYMOVE);

	RP_ASSERT(moved != MAP_FAILED);
	return moved;
}

/** Frees the `length` bytes that rp_pages_map() or rp_pages_remap() has returned. */
static inline void rp_pages_unmap(void *p, size_t length)
{
	munmap(p, length);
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

/** Returns the resident memory of the process in bytes, or 0 if /proc cannot be read. */
static inline uint64_t rp_pages_resident_bytes(void)
{
	FILE *statm = fopen("/proc/self/statm", "re");
	unsigned long size_pages, resident_pages;
	int fields;

	if (!statm)
		return 0;
	fields = fscanf(statm, "%lu %lu", &size_pages, &resident_pages);
	fclose(statm);
	return fields == 2 ? (uint64_t)resident_pages * (uint64_t)sysconf(_SC_PAGESIZE) : 0;
}
