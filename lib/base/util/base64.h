/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Base64 (RFC 4648, section 4), for any data but keys and passwords. The
 * functions use tables, and are ten times faster than the constant-time functions of mbedtls. Any
 * thread may call them.
 */

#include <stdint.h>
#include <sys/types.h>

#include <base/util/units.h>

/** Returns the length of the padded text for `bytes` bytes. */
static inline size_t rp_base64_size(size_t bytes)
{
	return (bytes + 2) / 3 * 4;
}

/** Encodes `data` at `out` with padding, and returns the address after the text. */
uint8_t *rp_base64_encode(uint8_t *out, struct rp_span data);

/**
 * Decodes base64. Line breaks are ignored, and padding is optional.
 *
 * @param out Receives at most three quarters of text.length bytes. May be text.data.
 * @return The number of bytes, or -EINVAL.
 */
ssize_t rp_base64_decode(uint8_t *out, struct rp_span text);

/** Works as rp_base64_encode() with the alphabet for URLs (section 5), and without padding. */
uint8_t *rp_base64url_encode(uint8_t *out, struct rp_span data);

/** Works as rp_base64_decode(), but also accepts the alphabet for URLs. */
ssize_t rp_base64url_decode(uint8_t *out, struct rp_span text);
