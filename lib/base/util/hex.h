/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Decodes hexadecimal digits. Any thread may call the function. */

#include <stdint.h>

/** Returns the value of a hexadecimal digit in either case, or -1 for any other character. */
static inline int rp_hex_digit(uint8_t c)
{
	/* Random digits defeat branch prediction. The table holds each value plus one. */
	/* clang-format off */
	static const int8_t table[256] = {
		['0'] = 1, 2, 3, 4, 5, 6, 7, 8, 9, 10,
		['A'] = 11, 12, 13, 14, 15, 16,
		['a'] = 11, 12, 13, 14, 15, 16,
	};
	/* clang-format on */

	return table[c] - 1;
}
