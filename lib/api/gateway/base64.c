/* SPDX-License-Identifier: Apache-2.0 */

/* The base64 conversions that the JSON converter uses. */

#include <stdlib.h>
#include <string.h>
#include <sys/types.h>

#include <mbedtls/base64.h>

#include <base/util/base64.h>
#include <api/gateway/json.h>

char *rp_gateway_base64(const uint8_t *data, size_t length)
{
	uint8_t *text = malloc(rp_base64_size(length) + 1);

	if (text)
		*rp_base64_encode(text, (struct rp_span){data, length}) = '\0';
	return (char *)text;
}

/*
 * Rewrites base64 text into the only form that mbedtls decodes correctly: the standard alphabet,
 * with padding. Line breaks are dropped, as in Go's decoder and therefore in etcd. `out` must have
 * space for `length` + 2 bytes. Returns the new length, or -1 if the text cannot be base64.
 */
static ssize_t base64_normalize(unsigned char *out, const char *text, size_t length)
{
	size_t n = 0;

	for (size_t i = 0; i < length; i++) {
		char c = text[i];

		/* mbedtls would skip trailing spaces, which etcd rejects. */
		if (c == ' ')
			return -1;
		if (c != '\n' && c != '\r')
			out[n++] = c == '-' ? '+' : c == '_' ? '/' : c;
	}
	/* Padding is optional, but partial padding is an error. */
	if (n % 4 == 1 || (n % 4 != 0 && out[n - 1] == '='))
		return -1;
	while (n % 4 != 0)
		out[n++] = '=';
	return (ssize_t)n;
}

bool rp_gateway_unbase64(struct rp_bytebuf *out, const char *text, size_t length)
{
	/* One allocation holds the normalized text and, behind that text, the decoded bytes. */
	size_t size = length + 2, decoded = 0;
	unsigned char *scratch = malloc(2 * size);
	ssize_t n;
	bool valid;

	if (!scratch) {
		out->bad = true;
		return true;
	}
	n = base64_normalize(scratch, text, length);
	valid = n >= 0 &&
		mbedtls_base64_decode(scratch + size, size, &decoded, scratch, (size_t)n) == 0;
	if (valid)
		rp_gateway_append(out, scratch + size, decoded);
	free(scratch);
	return valid;
}
