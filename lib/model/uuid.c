/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Converts UUIDs between text and binary. key.h declares the functions, because queue keys identify
 * consumers by UUID.
 */

#include <errno.h>
#include <string.h>

#include <base/util/hex.h>
#include <model/key.h>

/* Returns true if the 8-4-4-4-12 form has a dash before this hexadecimal digit, counted from 0. */
static bool uuid_dash_before(unsigned digit)
{
	return digit == 8 || digit == 12 || digit == 16 || digit == 20;
}

int rp_uuid_parse(const void *text, size_t length, uint8_t uuid[RP_UUID_BYTES])
{
	const uint8_t *p = text;
	bool dashed = length == RP_UUID_TEXT_BYTES;
	uint8_t bytes[RP_UUID_BYTES];

	if (!dashed && length != 2 * RP_UUID_BYTES)
		return -EINVAL;
#pragma GCC unroll 16
	for (unsigned i = 0; i < RP_UUID_BYTES; i++) {
		int high, low;

		if (dashed && uuid_dash_before(2 * i) && *p++ != '-')
			return -EINVAL;
		high = rp_hex_digit(*p++);
		low = rp_hex_digit(*p++);
		if ((high | low) < 0)
			return -EINVAL;
		bytes[i] = (uint8_t)(high << 4 | low);
	}
	memcpy(uuid, bytes, sizeof(bytes));
	return 0;
}

void rp_uuid_format(const uint8_t uuid[RP_UUID_BYTES], char out[RP_UUID_TEXT_BYTES])
{
	static const char digits[] = "0123456789abcdef";
	size_t at = 0;

	for (unsigned i = 0; i < 2 * RP_UUID_BYTES; i++) {
		if (uuid_dash_before(i))
			out[at++] = '-';
		out[at++] = digits[i % 2 ? uuid[i / 2] & 15 : uuid[i / 2] >> 4];
	}
}
