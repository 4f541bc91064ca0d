/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Computes HMACs with OpenSSL; see hmac.h. mbedtls 4 offers HMAC only through its process-wide key
 * store, which has no locks by default.
 */

#include <openssl/evp.h>

#include <base/tls/hmac.h>

bool rp_hmac(const void *key, size_t key_length, const void *text, size_t length,
	uint8_t mac[RP_HMAC_BYTES])
{
	/* OpenSSL takes NULL for a missing key, and not for an empty one. */
	if (key_length == 0)
		key = "";
	return EVP_Q_mac(NULL, "HMAC", NULL, "SHA256", NULL, key, key_length, text, length, mac,
		       RP_HMAC_BYTES, NULL) != NULL;
}

void rp_hmac_warm_up(void)
{
	uint8_t mac[RP_HMAC_BYTES];

	(void)rp_hmac(NULL, 0, "", 0, mac);
}
