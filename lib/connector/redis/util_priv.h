/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Allocation, formatting and hashing helpers for the files of this folder. */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/fnv.h>

/** Allocates zeroed memory, and aborts if none is left. */
static inline void *redis_alloc(size_t size)
{
	void *p = calloc(1, size);

	RP_ASSERT(p != NULL);
	return p;
}

/** Formats a string as printf() does. The caller frees the result. */
__attribute__((format(printf, 1, 2))) static inline char *redis_format(const char *format, ...)
{
	va_list args;
	char *text;
	int n;

	va_start(args, format);
	n = vasprintf(&text, format, args);
	va_end(args);
	RP_ASSERT(n >= 0);
	return text;
}

/** Returns the FNV-1a hash of an entry. */
static inline uint64_t redis_hash(const void *data, size_t length)
{
	return rp_fnv1a(RP_FNV1A_BASIS, data, length);
}
