/* SPDX-License-Identifier: Apache-2.0 */

/* Rounds decimal numbers as text, because a double has too few digits; see decimal_priv.h. */

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <modules/sinks/clickhouse/decimal_priv.h>

/** No message has enough digits to make up for a larger exponent. */
#define EXPONENT_MAX INT32_MAX

/** The number 0.DIGITS times ten to the power of `point`. */
struct decimal {
	bool is_negative;
	/** The digits from the first one above 0. Rounding needs no further ones. */
	char digits[CH_DECIMAL_DIGITS_MAX + 1];
	int64_t count; /**< The digits up to the last one above 0, stored or not. */
	int64_t point;
};

static const uint8_t *sign_parse(const uint8_t *at, const uint8_t *end, bool *is_negative)
{
	*is_negative = at < end && *at == '-';
	return at < end && (*at == '-' || *at == '+') ? at + 1 : at;
}

/* Returns false if the text is not a number. */
static bool decimal_parse(struct rp_span text, struct decimal *d)
{
	const uint8_t *end = text.data + text.length;
	const uint8_t *at = sign_parse(text.data, end, &d->is_negative);
	bool is_fraction = false, has_negative_exponent = false;
	int64_t length = 0, exponent = 0;

	memset(d->digits, '0', sizeof(d->digits));
	for (; at < end && *at != 'e' && *at != 'E'; at++) {
		if (*at == '.' && !is_fraction) {
			is_fraction = true;
		} else if (*at < '0' || *at > '9') {
			return false;
		} else if (*at == '0' && length == 0) {
			d->point -= is_fraction;
		} else {
			if (length < (int64_t)sizeof(d->digits))
				d->digits[length] = (char)*at;
			length++;
			d->point += !is_fraction;
			if (*at != '0')
				d->count = length;
		}
	}
	if (at < end)
		at = sign_parse(at + 1, end, &has_negative_exponent);
	for (; at < end; at++) {
		if (*at < '0' || *at > '9')
			return false;
		if (exponent < EXPONENT_MAX)
			exponent = exponent * 10 + (*at - '0');
	}
	d->point += has_negative_exponent ? -exponent : exponent;
	return true;
}

/* Adds 1 to a number of `length` digits. Returns false if the sum needs a further digit. */
static bool digits_increment(char *digits, int length)
{
	for (int i = length - 1; i >= 0; i--) {
		if (digits[i] != '9') {
			digits[i]++;
			return true;
		}
		digits[i] = '0';
	}
	return false;
}

enum ch_decimal_fit ch_decimal_round(
	struct rp_span text, int precision, int scale, char rounded[CH_DECIMAL_BYTES])
{
	char column[CH_DECIMAL_DIGITS_MAX], *out = rounded;
	const int whole = precision - scale;
	struct decimal d = {0};
	int64_t kept;
	int first = 0;

	if (!decimal_parse(text, &d) || d.count == 0)
		return CH_DECIMAL_UNCHANGED;
	kept = d.point + scale;
	if (kept > precision)
		return CH_DECIMAL_TOO_LARGE;
	if (d.count <= kept)
		return CH_DECIMAL_UNCHANGED;

	memset(column, '0', sizeof(column));
	if (kept > 0)
		memcpy(column + precision - kept, d.digits, (size_t)kept);
	if (kept >= 0 && d.digits[kept] >= '5') {
		if (!digits_increment(column, precision))
			return CH_DECIMAL_TOO_LARGE;
	}

	while (first < whole && column[first] == '0')
		first++;
	if (d.is_negative)
		*out++ = '-';
	if (first == whole)
		*out++ = '0';
	for (int i = first; i < precision; i++) {
		if (i == whole)
			*out++ = '.';
		*out++ = column[i];
	}
	*out = '\0';
	return CH_DECIMAL_ROUNDED;
}
