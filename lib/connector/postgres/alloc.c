/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Allocation helpers of the PostgreSQL sink, which abort when memory is exhausted.
 */

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <connector/postgres/postgres_priv.h>

void *pg_alloc(size_t size)
{
	void *p = calloc(1, size);

	RP_ASSERT(p != NULL);
	return p;
}

char *pg_format(const char *format, ...)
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
