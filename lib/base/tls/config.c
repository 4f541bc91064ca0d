/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Builds a reference-counted mbedtls configuration from PEM text: certificates, key, revocation
 * list, cipher suites and ALPN. The file supports mbedtls 2.28 and 3.x.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <mbedtls/error.h>
#include <mbedtls/oid.h>

#include <base/util/assert.h>
#include <base/util/bytes.h>
#include "tls_priv.h"

/* TLS 1.3 comes first. For TLS 1.2, RFC 9113 allows only ephemeral key exchange with an AEAD. */
static const int config_suites[TLS_SUITES_MAX + 1] = {
#if TLS_HAS_1_3
	MBEDTLS_TLS1_3_AES_128_GCM_SHA256,
	MBEDTLS_TLS1_3_AES_256_GCM_SHA384,
	MBEDTLS_TLS1_3_CHACHA20_POLY1305_SHA256,
#endif
	MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
	MBEDTLS_TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	MBEDTLS_TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
	MBEDTLS_TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	MBEDTLS_TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	MBEDTLS_TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
	0,
};

bool rp_tls_has_1_3(void)
{
	return TLS_HAS_1_3;
}

/* RFC 8446, B.4: the identifiers of the TLS 1.3 suites begin with 0x13. */
static bool config_is_1_3(int suite)
{
	return suite >> 8 == 0x13;
}

#if MBEDTLS_VERSION_MAJOR >= 3
static mbedtls_ssl_protocol_version config_version(int suite)
{
	return config_is_1_3(suite) ? MBEDTLS_SSL_VERSION_TLS1_3 : MBEDTLS_SSL_VERSION_TLS1_2;
}
#endif

/* Adapts the caller's entropy source to the error convention of mbedtls. */
static int config_entropy(void *ctx, unsigned char *out, size_t length)
{
	struct rp_tls_config *c = ctx;

	return c->entropy_fn(c->entropy_ctx, out, length) == 0 ? 0
							       : MBEDTLS_ERR_ENTROPY_SOURCE_FAILED;
}

/* Writes "`what`: description of the mbedtls `code`" to `error`, truncated to `size` bytes. */
static void config_error(char *error, size_t size, const char *what, int code)
{
	struct rp_writer w;
	char why[128] = "";

	if (!error || size == 0)
		return;
	mbedtls_strerror(code, why, sizeof(why));
	w = rp_writer_of(error, size - 1);
	rp_write_bytes(&w, what, strlen(what));
	rp_write_bytes(&w, ": ", 2);
	rp_write_bytes(&w, why, RP_MIN(strlen(why), (size_t)(w.end - w.pos)));
	*w.pos = 0;
}

/*
 * Returns a terminated copy of `pem`, which the caller frees. mbedtls requires the terminator for
 * PEM.
 */
static char *config_text(struct rp_span pem)
{
	char *text = malloc(pem.length + 1);

	if (text) {
		memcpy(text, pem.data, pem.length);
		text[pem.length] = 0;
	}
	return text;
}

static int config_parse_crt(mbedtls_x509_crt *crt, struct rp_span pem)
{
	char *text = config_text(pem);
	int ret;

	if (!text)
		return MBEDTLS_ERR_X509_ALLOC_FAILED;
	ret = mbedtls_x509_crt_parse(crt, (const unsigned char *)text, pem.length + 1);
	free(text);
	/* A positive result is the number of certificates in the chain that failed to parse. */
	return ret > 0 ? MBEDTLS_ERR_X509_INVALID_FORMAT : ret;
}

static int config_parse_crl(mbedtls_x509_crl *crl, struct rp_span pem)
{
	char *text;
	int ret;

	if (pem.length == 0)
		return 0;
	text = config_text(pem);
	if (!text)
		return MBEDTLS_ERR_X509_ALLOC_FAILED;
	/*
	 * The length of PEM input includes the terminator, but the length of DER input must be
	 * exact.
	 */
	if (memmem(pem.data, pem.length, "-----BEGIN", 10))
		ret = mbedtls_x509_crl_parse(crl, (const unsigned char *)text, pem.length + 1);
	else
		ret = mbedtls_x509_crl_parse_der(crl, pem.data, pem.length);
	free(text);
	return ret;
}

static unsigned config_count_common_names(const mbedtls_x509_crt *crt)
{
	unsigned count = 0;

	for (const mbedtls_x509_name *n = &crt->subject; n; n = n->next)
		count += n->oid.p && MBEDTLS_OID_CMP(MBEDTLS_OID_AT_CN, &n->oid) == 0;
	return count;
}

/* Adjusts the verdict of mbedtls on one certificate of the peer's chain. */
static int config_verify(void *ctx, mbedtls_x509_crt *crt, int depth, uint32_t *flags)
{
	const struct rp_tls_config *c = ctx;

	/* As in etcd, an expired list still revokes its entries and rejects nothing else. */
	*flags &= ~(uint32_t)(MBEDTLS_X509_BADCRL_EXPIRED | MBEDTLS_X509_BADCRL_FUTURE);
	if (c->between_nodes)
		*flags &= ~(uint32_t)MBEDTLS_X509_BADCRL_NOT_TRUSTED;
	/*
	 * The common name can name a user, and programs disagree on which of several names counts.
	 */
	if (depth == 0 && (c->server || c->between_nodes) && config_count_common_names(crt) > 1)
		*flags |= TLS_BADCERT_NAMES;
	return 0;
}

static int config_parse_key(struct rp_tls_config *c, struct rp_span pem)
{
	char *text = config_text(pem);
	int ret;

	if (!text)
		return MBEDTLS_ERR_PK_ALLOC_FAILED;
	ret = rp_mbedtls_parse_key(
		&c->key, text, pem.length + 1, mbedtls_ctr_drbg_random, &c->drbg);
	explicit_bzero(text, pem.length);
	free(text);
	return ret;
}

/* Copies the protocol names, because mbedtls keeps only the pointer. */
static int config_set_alpn(struct rp_tls_config *c, const char *const *alpn)
{
	size_t count = 0, bytes = 0;
	char *text;

	if (!alpn)
		return 0;
	for (; alpn[count]; count++)
		bytes += strlen(alpn[count]) + 1;
	c->alpn = malloc((count + 1) * sizeof(*c->alpn) + bytes);
	if (!c->alpn)
		return MBEDTLS_ERR_SSL_ALLOC_FAILED;
	text = (char *)(c->alpn + count + 1);
	for (size_t i = 0; i < count; i++) {
		c->alpn[i] = text;
		text = stpcpy(text, alpn[i]) + 1;
	}
	c->alpn[count] = NULL;
	return mbedtls_ssl_conf_alpn_protocols(&c->ssl, c->alpn);
}

/* Compares an IANA name with the name that mbedtls gives a suite. */
static bool config_suite_is(int suite, const char *name)
{
	const char *ours = mbedtls_ssl_get_ciphersuite_name(suite);

	/* mbedtls begins the names with "TLS-" or "TLS1-3-", and writes '-' for '_'. */
	if (strncmp(name, "TLS", 3) != 0)
		return false;
	name += 3;
	ours += strlen(config_is_1_3(suite) ? "TLS1-3" : "TLS");
	while (*name && (*name == *ours || (*name == '_' && *ours == '-')))
		name++, ours++;
	/* Go omits the hash from the names of the CHACHA20 suites. */
	return *name == 0 && (*ours == 0 || strcmp(ours, "-SHA256") == 0);
}

/* Enables the named suites, or all suites, and the protocol versions of those suites. */
static int config_set_suites(struct rp_tls_config *c, const char *const *names)
{
	unsigned count = 0;

	for (unsigned i = 0; config_suites[i] != 0; i++) {
		bool wanted = names == NULL;

		for (unsigned j = 0; !wanted && names[j]; j++)
			wanted = config_suite_is(config_suites[i], names[j]);
		if (wanted)
			c->suites[count++] = config_suites[i];
	}
	if (count == 0)
		return MBEDTLS_ERR_SSL_BAD_CONFIG;
	mbedtls_ssl_conf_ciphersuites(&c->ssl, c->suites);
#if MBEDTLS_VERSION_MAJOR >= 3
	mbedtls_ssl_conf_max_tls_version(&c->ssl, config_version(c->suites[0]));
	mbedtls_ssl_conf_min_tls_version(&c->ssl, config_version(c->suites[count - 1]));
#else
	mbedtls_ssl_conf_min_version(
		&c->ssl, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
	mbedtls_ssl_conf_max_version(
		&c->ssl, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
#endif
	return 0;
}

/*
 * Applies the parameters. Returns 0, or an mbedtls error code with `*what` naming the failed step.
 */
static int config_setup(struct rp_tls_config *c, const struct rp_tls_params *p, const char **what)
{
	int ret;

	*what = "entropy";
#if TLS_HAS_1_3
	/* Only the first call in a process has an effect. The call seeds the generator of PSA. */
	if (psa_crypto_init() != PSA_SUCCESS)
		return MBEDTLS_ERR_ENTROPY_SOURCE_FAILED;
#endif
	if (p->entropy)
		ret = mbedtls_ctr_drbg_seed(&c->drbg, config_entropy, c, NULL, 0);
	else
		ret = mbedtls_ctr_drbg_seed(&c->drbg, mbedtls_entropy_func, &c->entropy, NULL, 0);
	if (ret != 0)
		return ret;
	*what = "configuration";
	ret = mbedtls_ssl_config_defaults(&c->ssl,
		p->server ? MBEDTLS_SSL_IS_SERVER : MBEDTLS_SSL_IS_CLIENT,
		MBEDTLS_SSL_TRANSPORT_STREAM, MBEDTLS_SSL_PRESET_DEFAULT);
	if (ret != 0)
		return ret;
	mbedtls_ssl_conf_rng(&c->ssl, mbedtls_ctr_drbg_random, &c->drbg);
	*what = "cipher suites: the list names no supported suite";
	ret = config_set_suites(c, p->suites);
	if (ret != 0)
		return ret;
	*what = "configuration";
#if MBEDTLS_VERSION_MAJOR < 3
	mbedtls_ssl_conf_export_keys_ext_cb(&c->ssl, tls_session_keys, c);
#endif
	mbedtls_ssl_conf_renegotiation(&c->ssl, MBEDTLS_SSL_RENEGOTIATION_DISABLED);
	ret = config_set_alpn(c, p->alpn);
	if (ret != 0)
		return ret;
	*what = "ca";
	if (p->ca.length > 0) {
		ret = config_parse_crt(&c->ca, p->ca);
		if (ret != 0)
			return ret;
		*what = "crl";
		ret = config_parse_crl(&c->crl, p->crl);
		if (ret != 0)
			return ret;
		mbedtls_ssl_conf_verify(&c->ssl, config_verify, c);
		mbedtls_ssl_conf_ca_chain(&c->ssl, &c->ca, p->crl.length > 0 ? &c->crl : NULL);
	}
	if (p->cert.length == 0)
		return p->server ? MBEDTLS_ERR_SSL_BAD_INPUT_DATA : 0;
	*what = "certificate";
	ret = config_parse_crt(&c->cert, p->cert);
	if (ret != 0)
		return ret;
	*what = "key";
	ret = config_parse_key(c, p->key);
	if (ret == 0)
		ret = rp_mbedtls_check_pair(
			&c->cert.pk, &c->key, mbedtls_ctr_drbg_random, &c->drbg);
	return ret != 0 ? ret : mbedtls_ssl_conf_own_cert(&c->ssl, &c->cert, &c->key);
}

struct rp_tls_config *rp_tls_config_new(
	const struct rp_tls_params *p, char *error, size_t error_size)
{
	struct rp_tls_config *c = calloc(1, sizeof(*c));
	const char *what;
	int ret;

	if (!c) {
		config_error(error, error_size, "memory", MBEDTLS_ERR_SSL_ALLOC_FAILED);
		return NULL;
	}
	c->refs = 1;
	c->server = p->server;
	c->between_nodes = p->between_nodes;
	c->verify = p->server ? p->require_peer_cert : !p->skip_verify;
	c->entropy_fn = p->entropy;
	c->entropy_ctx = p->entropy_ctx;
	mbedtls_ssl_config_init(&c->ssl);
	mbedtls_x509_crt_init(&c->cert);
	mbedtls_x509_crt_init(&c->ca);
	mbedtls_x509_crl_init(&c->crl);
	mbedtls_pk_init(&c->key);
	mbedtls_entropy_init(&c->entropy);
	mbedtls_ctr_drbg_init(&c->drbg);
	ret = config_setup(c, p, &what);
	if (ret == 0 && c->verify && p->ca.length == 0) {
		what = "ca";
		ret = MBEDTLS_ERR_SSL_CA_CHAIN_REQUIRED;
	}
	if (ret != 0) {
		config_error(error, error_size, what, ret);
		rp_tls_config_unref(c);
		return NULL;
	}
	mbedtls_ssl_conf_authmode(
		&c->ssl, c->verify ? MBEDTLS_SSL_VERIFY_REQUIRED : MBEDTLS_SSL_VERIFY_NONE);
	return c;
}

struct rp_tls_config *rp_tls_config_ref(struct rp_tls_config *c)
{
	c->refs++;
	return c;
}

void rp_tls_config_unref(struct rp_tls_config *c)
{
	if (!c)
		return;
	RP_ASSERT(c->refs > 0);
	if (--c->refs > 0)
		return;
	mbedtls_ssl_config_free(&c->ssl);
	mbedtls_x509_crt_free(&c->cert);
	mbedtls_x509_crt_free(&c->ca);
	mbedtls_x509_crl_free(&c->crl);
	mbedtls_pk_free(&c->key);
	mbedtls_ctr_drbg_free(&c->drbg);
	mbedtls_entropy_free(&c->entropy);
	free(c->alpn);
	free(c);
}
