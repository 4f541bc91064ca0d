/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Allocations that abort the process if no memory is left. The caller releases each result with
 * free(). Any thread may call the functions.
 */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>

/** Allocates `bytes` uninitialized bytes. */
static inline void *rp_malloc(size_t bytes)
{
	void *p = malloc(bytes);

	RP_ASSERT(p != NULL);
	return p;
}

/** Allocates `bytes` zeroed bytes. */
static inline void *rp_zalloc(size_t bytes)
{
	void *p = calloc(1, bytes);

	RP_ASSERT(p != NULL);
	return p;
}

/** Formats a string as printf() does. */
__attribute__((format(printf, 1, 2))) static inline char *rp_format(const char *format, ...)
{
	va_list args;
	char *text;
	int length;

	va_start(args, format);
	length = vasprintf(&text, format, args);
	va_end(args);
	RP_ASSERT(length >= 0);
	return text;
}
