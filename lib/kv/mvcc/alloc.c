/* SPDX-License-Identifier: Apache-2.0 */

/* Grows the store's arrays. */

#include <stdlib.h>

#include "kv_priv.h"

void *kv_grow(void *array, uint32_t *size, uint64_t want, size_t item)
{
	uint64_t n = *size > 0 ? *size : 16;

	if (want <= *size)
		return array;
	while (n < want)
		n *= 2;
	RP_ASSERT(n <= UINT32_MAX);
	array = realloc(array, n * item);
	RP_ASSERT(array != NULL);
	*size = (uint32_t)n;
	return array;
}
