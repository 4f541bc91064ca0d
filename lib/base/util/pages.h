/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures the process's resident memory, and returns unused memory to the kernel. The functions
 * make system calls, so keep them off the fast path.
 */

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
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
