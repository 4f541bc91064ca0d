/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Creates certificate authorities and signed certificates at the start of a test. */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

struct test_cert {
	char cert[4096], key[2048]; /* Both are terminated PEM texts. */
};

/**
 * Generates a key and a certificate with the common name `cn`. Aborts on failure.
 * @param issuer The signing authority, or NULL to create a self-signed authority.
 * @param dns A DNS name for the SubjectAltName, or NULL.
 * @param address An IPv4 address of 4 bytes for the SubjectAltName, or NULL.
 */
void test_cert_make(struct test_cert *out, const struct test_cert *issuer, const char *cn,
	const char *dns, const uint8_t *address);

/** Returns a span over a PEM string, without the terminator. */
struct rp_span test_span(const char *pem);
