/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Rounds the text of a number for a Decimal column. ClickHouse would cut the surplus digits off. */

#include <base/util/span.h>

/** The digits of the widest Decimal. */
#define CH_DECIMAL_DIGITS_MAX 76
/** The size of a rounded number, with a sign, a leading zero, a point and a terminator. */
#define CH_DECIMAL_BYTES (CH_DECIMAL_DIGITS_MAX + 4)

enum ch_decimal_fit {
	CH_DECIMAL_UNCHANGED, /**< The column stores the text exactly, or it is no number. */
	CH_DECIMAL_ROUNDED,
	CH_DECIMAL_TOO_LARGE,
};

/**
 * Rounds a number to `scale` places, with halves away from zero, as PostgreSQL does.
 *
 * @param precision The column's digits, from `scale` to CH_DECIMAL_DIGITS_MAX.
 * @param rounded Receives the new text if the result is CH_DECIMAL_ROUNDED.
 */
enum ch_decimal_fit ch_decimal_round(
	struct rp_span text, int precision, int scale, char rounded[CH_DECIMAL_BYTES]);
