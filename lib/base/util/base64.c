/* SPDX-License-Identifier: Apache-2.0 */

/* Table-driven base64. See base64.h. */

#include <endian.h>
#include <errno.h>
#include <stdbool.h>
#include <string.h>

#include <base/util/base64.h>

static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/* The two digits of each value of 12 bits. */
static uint8_t digit_pairs[64 * 64][2];

__attribute__((constructor)) static void fill_digit_pairs(void)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(digit_pairs); i++) {
		digit_pairs[i][0] = (uint8_t)digits[i / 64];
		digit_pairs[i][1] = (uint8_t)digits[i % 64];
	}
}

uint8_t *rp_base64_encode(uint8_t *out, struct rp_span data)
{
	size_t i = 0;

	/* The first loop loads eight bytes and encodes six. The second loop encodes the rest. */
	for (; i + sizeof(uint64_t) <= data.length; i += 6, out += 8) {
		uint64_t bits;

		memcpy(&bits, data.data + i, sizeof(bits));
		bits = be64toh(bits);
		memcpy(out, digit_pairs[bits >> 52], 2);
		memcpy(out + 2, digit_pairs[bits >> 40 & 0xfff], 2);
		memcpy(out + 4, digit_pairs[bits >> 28 & 0xfff], 2);
		memcpy(out + 6, digit_pairs[bits >> 16 & 0xfff], 2);
	}
	for (; i < data.length; i += 3) {
		bool second = i + 1 < data.length, third = i + 2 < data.length;
		int bits = data.data[i] << 16 | (second ? data.data[i + 1] << 8 : 0) |
			   (third ? data.data[i + 2] : 0);

		*out++ = (uint8_t)digits[bits >> 18];
		*out++ = (uint8_t)digits[bits >> 12 & 63];
		*out++ = (uint8_t)(second ? digits[bits >> 6 & 63] : '=');
		*out++ = (uint8_t)(third ? digits[bits & 63] : '=');
	}
	return out;
}

uint8_t *rp_base64url_encode(uint8_t *out, struct rp_span data)
{
	const uint8_t *end = rp_base64_encode(out, data);

	for (; out < end && *out != '='; out++) {
		if (*out == '+')
			*out = '-';
		else if (*out == '/')
			*out = '_';
	}
	return out;
}

static ssize_t base64_decode(uint8_t *out, struct rp_span text, bool allows_url)
{
	unsigned count = 0, padding = 0;
	uint8_t values[256], *at = out;
	uint32_t bits = 0;

	memset(values, 64, sizeof(values));
	for (uint8_t i = 0; i < 64; i++)
		values[(uint8_t)digits[i]] = i;
	if (allows_url) {
		values['-'] = values['+'];
		values['_'] = values['/'];
	}
	/* Most texts have no line break, and only their last group needs the second loop. */
	for (; text.length >= 4; text.data += 4, text.length -= 4) {
		uint32_t a = values[text.data[0]], b = values[text.data[1]];
		uint32_t c = values[text.data[2]], d = values[text.data[3]];

		if ((a | b | c | d) >= 64)
			break;
		*at++ = (uint8_t)(a << 2 | b >> 4);
		*at++ = (uint8_t)(b << 4 | c >> 2);
		*at++ = (uint8_t)(c << 6 | d);
	}
	for (size_t i = 0; i < text.length; i++) {
		uint8_t c = text.data[i];

		if (values[c] == 64 || padding > 0) {
			if ((c != '=' && c != '\r' && c != '\n') || (padding += c == '=') > 2)
				return -EINVAL;
			continue;
		}
		bits = bits << 6 | values[c];
		if (++count < 4)
			continue;
		*at++ = (uint8_t)(bits >> 16);
		*at++ = (uint8_t)(bits >> 8);
		*at++ = (uint8_t)bits;
		count = 0;
	}
	if (count == 1 || (padding > 0 && count + padding != 4))
		return -EINVAL;
	bits <<= 6 * (4 - count);
	for (unsigned i = 1; i < count; i++)
		*at++ = (uint8_t)(bits >> (24 - 8 * i));
	return at - out;
}

ssize_t rp_base64_decode(uint8_t *out, struct rp_span text)
{
	return base64_decode(out, text, /* allows_url= */ false);
}

ssize_t rp_base64url_decode(uint8_t *out, struct rp_span text)
{
	return base64_decode(out, text, /* allows_url= */ true);
}
