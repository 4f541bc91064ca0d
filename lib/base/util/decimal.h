/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Parses unsigned decimal numbers. Any thread may call the functions. */

#include <errno.h>

#include <base/util/span.h>

/** Every number of this many digits fits into 64 bits. */
#define RP_DECIMAL_SAFE_DIGITS 19

/** Returns the digits with which a text begins, which may be none. */
static inline struct rp_span rp_decimal_prefix(struct rp_span text)
{
	size_t length = 0;

	while (length < text.length && text.data[length] >= '0' && text.data[length] <= '9')
		length++;
	return (struct rp_span){text.data, length};
}

/**
 * Parses a text that consists only of digits, and may have leading zeros. A caller that has
 * limited the text to RP_DECIMAL_SAFE_DIGITS does not pay for the check for an overflow.
 *
 * @param out Receives the number, and stays unchanged after an error.
 * @return 0, -EINVAL if the text is empty or has any other byte, or else -ERANGE if the number is
 *   above `max`.
 */
static inline int rp_decimal_parse(struct rp_span text, uint64_t max, uint64_t *out)
{
	bool has_overflowed = false;
	uint64_t value = 0;

	if (text.length == 0)
		return -EINVAL;
	for (size_t i = 0; i < text.length; i++) {
		uint64_t digit = (uint64_t)text.data[i] - '0';

		if (digit > 9)
			return -EINVAL;
		if (text.length > RP_DECIMAL_SAFE_DIGITS && value > (UINT64_MAX - digit) / 10)
			has_overflowed = true;
		value = value * 10 + digit;
	}
	if (has_overflowed || value > max)
		return -ERANGE;
	*out = value;
	return 0;
}
