/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Wrappers for the public-key functions whose signatures differ between mbedtls 2.28 and 3.x. Each
 * wrapper takes the parameters of the 3.x function, returns 0 or an mbedtls error code, and may be
 * called on any thread.
 */

#include <stddef.h>

#include <mbedtls/pk.h>
#include <mbedtls/version.h>

typedef int (*rp_mbedtls_random_fn)(void *ctx, unsigned char *out, size_t length);

/** Parses an unencrypted private key. For PEM, `length` includes the terminating zero. */
static inline int rp_mbedtls_parse_key(mbedtls_pk_context *key, const void *text, size_t length,
	rp_mbedtls_random_fn random, void *random_ctx)
{
#if MBEDTLS_VERSION_MAJOR >= 3
	return mbedtls_pk_parse_key(key, text, length, NULL, 0, random, random_ctx);
#else
	return mbedtls_pk_parse_key(key, text, length, NULL, 0);
#endif
}

/** Checks that a public key and a private key belong together. */
static inline int rp_mbedtls_check_pair(const mbedtls_pk_context *public_key,
	const mbedtls_pk_context *private_key, rp_mbedtls_random_fn random, void *random_ctx)
{
#if MBEDTLS_VERSION_MAJOR >= 3
	return mbedtls_pk_check_pair(public_key, private_key, random, random_ctx);
#else
	return mbedtls_pk_check_pair(public_key, private_key);
#endif
}

/** Signs a SHA-256 hash into `out`, which has `size` bytes, and stores the signature's length. */
static inline int rp_mbedtls_sign_sha256(mbedtls_pk_context *key, const unsigned char hash[32],
	unsigned char *out, size_t size, size_t *length, rp_mbedtls_random_fn random,
	void *random_ctx)
{
#if MBEDTLS_VERSION_MAJOR >= 3
	return mbedtls_pk_sign(
		key, MBEDTLS_MD_SHA256, hash, 32, out, size, length, random, random_ctx);
#else
	if (size < MBEDTLS_PK_SIGNATURE_MAX_SIZE)
		return MBEDTLS_ERR_PK_BAD_INPUT_DATA;
	return mbedtls_pk_sign(key, MBEDTLS_MD_SHA256, hash, 32, out, length, random, random_ctx);
#endif
}
