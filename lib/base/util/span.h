/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Creates and compares spans. Any thread may call the functions. */

#include <string.h>

#include <base/util/units.h>

/** Returns the span of a string, without the NUL. */
static inline struct rp_span rp_span_of(const char *text)
{
	return (struct rp_span){(const uint8_t *)text, strlen(text)};
}

/** Returns true if two spans have the same bytes. */
static inline bool rp_span_equal(struct rp_span a, struct rp_span b)
{
	return a.length == b.length && (a.length == 0 || memcmp(a.data, b.data, a.length) == 0);
}

/** Returns true if a span has the bytes of a string, without the NUL. */
static inline bool rp_span_is(struct rp_span span, const char *text)
{
	return rp_span_equal(span, rp_span_of(text));
}

/** Returns true if a span begins with the bytes of `prefix`. */
static inline bool rp_span_has_prefix(struct rp_span span, struct rp_span prefix)
{
	return span.length >= prefix.length &&
	       rp_span_equal((struct rp_span){span.data, prefix.length}, prefix);
}

/** Returns true if a span begins with a string. */
static inline bool rp_span_starts_with(struct rp_span span, const char *text)
{
	return rp_span_has_prefix(span, rp_span_of(text));
}
