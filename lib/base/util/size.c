/* SPDX-License-Identifier: Apache-2.0 */

/* Parses sizes. See size.h. */

#include <ctype.h>
#include <stdio.h>
#include <strings.h>

#include <base/util/decimal.h>
#include <base/util/size.h>
#include <base/util/units.h>

/*
 * Parses an optional decimal fraction into millionths, so that "1.5 MiB" needs no floating point.
 */
static bool fraction_parse(const char **text, uint64_t *millionths)
{
	uint64_t scale = 100000;

	*millionths = 0;
	if (**text != '.')
		return true;
	(*text)++;
	if (!isdigit((unsigned char)**text))
		return false;
	for (; isdigit((unsigned char)**text); (*text)++, scale /= 10) {
		if (scale == 0)
			return false;
		*millionths += (uint64_t)(**text - '0') * scale;
	}
	return true;
}

bool rp_size_parse(const char *text, uint64_t *value)
{
	static const struct {
		const char *name;
		uint64_t bytes;
		bool is_rounded; /**< The tables of ringpostctl print sizes such as 14.2K. */
	} units[] = {
		{"", 1},
		{"B", 1},
		{"KiB", 1ull << 10},
		{"MiB", 1ull << 20},
		{"GiB", 1ull << 30},
		{"TiB", 1ull << 40},
		{"K", 1ull << 10, true},
		{"M", 1ull << 20, true},
		{"G", 1ull << 30, true},
		{"T", 1ull << 40, true},
		{"kB", 1000},
		{"MB", 1000000},
		{"GB", 1000000000},
		{"TB", 1000000000000},
	};
	const struct rp_span digits = rp_decimal_prefix(rp_span_of(text));
	uint64_t whole = 0, millionths, v;
	__uint128_t bytes;

	if (rp_decimal_parse(digits, UINT64_MAX, &whole) != 0)
		return false;
	text += digits.length;
	if (!fraction_parse(&text, &millionths))
		return false;
	while (*text == ' ')
		text++;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(units); i++) {
		if (strcasecmp(text, units[i].name) != 0)
			continue;
		bytes = ((__uint128_t)whole * 1000000 + millionths) * units[i].bytes;
		v = (uint64_t)(bytes / 1000000);
		if ((bytes % 1000000 != 0 && !units[i].is_rounded) || bytes / 1000000 > UINT64_MAX)
			return false;
		*value = v;
		return true;
	}
	return false;
}

const char *rp_size_text(char text[RP_SIZE_TEXT_BYTES], uint64_t bytes)
{
	static const char *const units[] = {"KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};
	double number = (double)bytes / 1024;
	unsigned unit = 0;

	for (; number >= 1024; unit++)
		number /= 1024;
	snprintf(text, RP_SIZE_TEXT_BYTES, "%.1f %s", number, units[unit]);
	return text;
}
