/* SPDX-License-Identifier: Apache-2.0 */

/* The target of `tools/fuzz --self-test`. RP_PLANTED_FAULT names the fault that most inputs hit. */

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void *volatile block;
static volatile int number;

static bool has(const char *fault)
{
	return strcmp(getenv("RP_PLANTED_FAULT") ?: "", fault) == 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	if (size < 2)
		return 0;
	RP_ASSERT(!has("assertion"));
	if (has("overread"))
		number = data[size];
	if (has("overflow"))
		number = INT32_MAX - 1 + (int)size;
	if (has("leak"))
		block = malloc(size);
	return 0;
}
