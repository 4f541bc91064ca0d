/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The TLS configuration struct and the mbedtls feature tests that config.c and session.c share. */

#include <mbedtls/ctr_drbg.h>
#include <mbedtls/entropy.h>
#include <mbedtls/pk.h>
#include <mbedtls/ssl.h>
#include <mbedtls/x509_crl.h>
#include <mbedtls/x509_crt.h>

#include <base/tls/compat.h>
#include <base/tls/tls.h>

/*
 * TLS 1.3 keeps its keys in the process-wide PSA key store. Shards and the control thread perform
 * handshakes concurrently, so the store must have locks and must grow on demand. Links also need
 * the exporter for their channel binding.
 */
#if defined(MBEDTLS_SSL_PROTO_TLS1_3) && defined(MBEDTLS_THREADING_C) && \
	defined(MBEDTLS_PSA_KEY_STORE_DYNAMIC) && defined(MBEDTLS_SSL_KEYING_MATERIAL_EXPORT)
#define TLS_HAS_1_3 1
#include <psa/crypto.h>
#else
#define TLS_HAS_1_3 0
#endif

#define TLS_SUITES_MAX 9
/* The verification flag for a certificate with several common names. mbedtls never sets it. */
#define TLS_BADCERT_NAMES MBEDTLS_X509_BADCERT_OTHER

#if MBEDTLS_VERSION_MAJOR < 3
/* Derives the channel binding when mbedtls 2.28 exports the keys of a handshake. Returns 0. */
int tls_session_keys(void *config, const unsigned char *master, const unsigned char *keys,
	size_t mac_length, size_t key_length, size_t iv_length,
	const unsigned char client_random[32], const unsigned char server_random[32],
	mbedtls_tls_prf_types prf);
#endif

struct rp_tls_config {
	unsigned refs;
	bool server, between_nodes;
	bool verify; /* The peer must present a valid certificate. */
	mbedtls_ssl_config ssl;
	mbedtls_x509_crt cert, ca;
	mbedtls_x509_crl crl;
	mbedtls_pk_context key;
	mbedtls_entropy_context entropy;
	mbedtls_ctr_drbg_context drbg;
	int (*entropy_fn)(void *ctx, uint8_t *out, size_t length);
	void *entropy_ctx;
	int suites[TLS_SUITES_MAX + 1];
	/* One allocation that contains the pointers and then the strings. */
	const char **alpn;
	/*
	 * The session whose handshake is running. The key callback of mbedtls 2.28 does not
	 * identify the session.
	 */
	struct rp_tls_session *handshaking;
};
