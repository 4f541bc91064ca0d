/* SPDX-License-Identifier: Apache-2.0 */

/* The TLS of the control plane, with mbedtls 2.28 or 3.x. See struct rp_tls_library. */

#include <errno.h>
#include <stdlib.h>

#include <mbedtls/asn1.h>
#include <mbedtls/ctr_drbg.h>
#include <mbedtls/entropy.h>
#include <mbedtls/error.h>
#include <mbedtls/oid.h>
#include <mbedtls/ssl.h>
#include <mbedtls/version.h>

#include <base/util/span.h>
#include "tls_priv.h"

#ifndef MBEDTLS_THREADING_C
#error "Handshakes on several threads need MBEDTLS_THREADING_C; use -Dcontrol_tls=openssl"
#endif

/*
 * TLS 1.3 keeps its keys in the process-wide PSA key store. Several threads of a process may
 * perform handshakes, so the store must have locks and must grow on demand. The channel binding
 * needs the exporter.
 */
#if defined(MBEDTLS_SSL_PROTO_TLS1_3) && defined(MBEDTLS_PSA_KEY_STORE_DYNAMIC) && \
	defined(MBEDTLS_SSL_KEYING_MATERIAL_EXPORT)
#define MBED_HAS_1_3 1
#include <psa/crypto.h>
#else
#define MBED_HAS_1_3 0
#endif

/* The verification flag for a certificate with several common names. mbedtls never sets it. */
#define MBED_BADCERT_NAMES MBEDTLS_X509_BADCERT_OTHER
/* The same for an authority with name constraints. No flag of mbedtls has this bit. */
#define MBED_BADCERT_CONSTRAINTS (1u << 30)
#define MBED_USE_OPENSSL "build with -Dcontrol_tls=openssl"

/* An open session keeps two record buffers, and its keys. */
#define MBED_OPEN_BYTES (2 * RP_TLS_RECORD_BYTES + (4u << 10))
/* A decoded certificate of the peer takes this much, and twice its encoded size. */
#define MBED_CERTIFICATE_BYTES (2u << 10)

struct mbed_session {
	struct rp_tls_session base;
	mbedtls_ssl_context ssl;
#if MBEDTLS_VERSION_MAJOR < 3
	/* A shallow copy of the configuration, because the key callback gets its context there. */
	mbedtls_ssl_config own_config;
#endif
	bool bound; /* `binding` is valid. */
	uint8_t binding[RP_TLS_BINDING_BYTES];
};

struct mbed_config {
	struct rp_tls_config base;
	mbedtls_ssl_config ssl;
	mbedtls_x509_crt cert, ca;
	mbedtls_x509_crl crl;
	mbedtls_pk_context key;
	mbedtls_entropy_context entropy;
	mbedtls_ctr_drbg_context drbg;
	int suites[TLS_SUITES_MAX + 1];
#if MBEDTLS_VERSION_MAJOR < 3
	mbedtls_ecp_group_id curves[MBEDTLS_ECP_DP_MAX + 1];
#endif
};

static struct mbed_config *config_of(const struct rp_tls_config *config)
{
	return (struct mbed_config *)config;
}

static struct mbed_session *session_of(const struct rp_tls_session *session)
{
	return (struct mbed_session *)session;
}

/* ---- The channel binding ---- */

/* Derives the channel binding of TLS 1.2 (RFC 5705, section 4, and RFC 9266, section 3). */
static void session_bind_1_2(struct mbed_session *s, const unsigned char master[48],
	const unsigned char client_random[32], const unsigned char server_random[32],
	mbedtls_tls_prf_types prf)
{
	uint8_t seed[64];

	memcpy(seed, client_random, 32);
	memcpy(seed + 32, server_random, 32);
	s->bound = mbedtls_ssl_tls_prf(prf, master, 48, TLS_BINDING_LABEL, seed, sizeof(seed),
			   s->binding, sizeof(s->binding)) == 0;
}

/* Derives the channel binding after a TLS 1.3 handshake (RFC 9266, section 2). */
static void session_bind_1_3(struct mbed_session *s)
{
#if MBED_HAS_1_3
	if (mbedtls_ssl_get_version_number(&s->ssl) == MBEDTLS_SSL_VERSION_TLS1_3)
		s->bound =
			mbedtls_ssl_export_keying_material(&s->ssl, s->binding, sizeof(s->binding),
				TLS_BINDING_LABEL, strlen(TLS_BINDING_LABEL), NULL, 0, 0) == 0;
#endif
}

#if MBEDTLS_VERSION_MAJOR >= 3
static void session_keys(void *session, mbedtls_ssl_key_export_type type,
	const unsigned char *secret, size_t secret_length, const unsigned char client_random[32],
	const unsigned char server_random[32], mbedtls_tls_prf_types prf)
{
	if (type == MBEDTLS_SSL_KEY_EXPORT_TLS12_MASTER_SECRET)
		session_bind_1_2(session, secret, client_random, server_random, prf);
}
#else
static int session_keys(void *session, const unsigned char *master, const unsigned char *keys,
	size_t mac_length, size_t key_length, size_t iv_length,
	const unsigned char client_random[32], const unsigned char server_random[32],
	mbedtls_tls_prf_types prf)
{
	session_bind_1_2(session, master, client_random, server_random, prf);
	return 0;
}
#endif

static bool session_binding(const struct rp_tls_session *s, uint8_t out[RP_TLS_BINDING_BYTES])
{
	if (session_of(s)->bound)
		memcpy(out, session_of(s)->binding, RP_TLS_BINDING_BYTES);
	return session_of(s)->bound;
}

/* ---- Configurations ---- */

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

/* A positive result is the number of certificates in the chain that failed to parse. */
static int config_parse_crt(mbedtls_x509_crt *crt, struct rp_span pem)
{
	char *text = config_text(pem);
	int ret;

	if (!text)
		return MBEDTLS_ERR_X509_ALLOC_FAILED;
	ret = mbedtls_x509_crt_parse(crt, (const unsigned char *)text, pem.length + 1);
	free(text);
	return ret;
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
	if (tls_is_pem(pem))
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

static bool config_has_name_constraints(const mbedtls_x509_crt *crt)
{
	/* The extension's identifier, behind its tag and its length. */
	static const char id[] = "\x06\x03" MBEDTLS_OID_NAME_CONSTRAINTS;

	return crt->v3_ext.len > 0 && memmem(crt->v3_ext.p, crt->v3_ext.len, id, strlen(id));
}

/* Adjusts the verdict of mbedtls on one certificate of the peer's chain. */
static int config_verify(void *ctx, mbedtls_x509_crt *crt, int depth, uint32_t *flags)
{
	const struct rp_tls_config *c = ctx;
	const char *usage = c->server ? MBEDTLS_OID_CLIENT_AUTH : MBEDTLS_OID_SERVER_AUTH;

	/* As in etcd, an expired list still revokes its entries and rejects nothing else. */
	*flags &= ~(uint32_t)(MBEDTLS_X509_BADCRL_EXPIRED | MBEDTLS_X509_BADCRL_FUTURE);
	if (c->between_nodes)
		*flags &= ~(uint32_t)MBEDTLS_X509_BADCRL_NOT_TRUSTED;
	/*
	 * The common name can name a user, and programs disagree on which of several names counts.
	 */
	if (depth == 0 && (c->server || c->between_nodes) && config_count_common_names(crt) > 1)
		*flags |= MBED_BADCERT_NAMES;
	/* mbedtls cannot read critical name constraints, and would ignore the others. */
	if (depth > 0 && config_has_name_constraints(crt))
		*flags |= MBED_BADCERT_CONSTRAINTS;
	/* mbedtls checks the extended key usage only in the peer's own certificate. */
	if (depth > 0 && mbedtls_x509_crt_check_extended_key_usage(crt, usage, strlen(usage)) != 0)
		*flags |= MBEDTLS_X509_BADCERT_EXT_KEY_USAGE;
	return 0;
}

static int config_parse_key(struct mbed_config *c, struct rp_span pem)
{
	char *text = config_text(pem);
	int ret;

	if (!text)
		return MBEDTLS_ERR_PK_ALLOC_FAILED;
#if MBEDTLS_VERSION_MAJOR >= 3
	ret = mbedtls_pk_parse_key(&c->key, (const unsigned char *)text, pem.length + 1, NULL, 0,
		mbedtls_ctr_drbg_random, &c->drbg);
#else
	ret = mbedtls_pk_parse_key(&c->key, (const unsigned char *)text, pem.length + 1, NULL, 0);
#endif
	explicit_bzero(text, pem.length);
	free(text);
	return ret;
}

/* Checks that the certificate and the private key belong together. */
static int config_check_pair(struct mbed_config *c)
{
#if MBEDTLS_VERSION_MAJOR >= 3
	return mbedtls_pk_check_pair(&c->cert.pk, &c->key, mbedtls_ctr_drbg_random, &c->drbg);
#else
	return mbedtls_pk_check_pair(&c->cert.pk, &c->key);
#endif
}

static void config_add_expiry(struct mbed_config *c, const mbedtls_x509_crt *chain)
{
	for (const mbedtls_x509_crt *crt = chain; crt && crt->version; crt = crt->next) {
		const mbedtls_x509_time *t = &crt->valid_to;

		tls_expiry_add(&c->base.expiry, chain == &c->ca,
			(struct tls_time){t->year, t->mon, t->day, t->hour, t->min, t->sec});
	}
}

#if MBEDTLS_VERSION_MAJOR >= 3
static mbedtls_ssl_protocol_version config_version(const struct tls_suite *suite)
{
	return tls_suite_is_1_3(suite) ? MBEDTLS_SSL_VERSION_TLS1_3 : MBEDTLS_SSL_VERSION_TLS1_2;
}
#else
/* The default order begins with P-521, whose key exchange takes several times as long. */
static void config_prefer_p256(struct mbed_config *c)
{
	unsigned count = 0;

	c->curves[count++] = MBEDTLS_ECP_DP_SECP256R1;
	for (const mbedtls_ecp_group_id *id = c->ssl.curve_list; *id != MBEDTLS_ECP_DP_NONE; id++)
		if (*id != MBEDTLS_ECP_DP_SECP256R1)
			c->curves[count++] = *id;
	mbedtls_ssl_conf_curves(&c->ssl, c->curves);
}
#endif

/* Enables the chosen suites, and the protocol versions of those suites. */
static void config_set_suites(struct mbed_config *c)
{
	const struct rp_tls_config *base = &c->base;

	for (unsigned i = 0; i < base->suite_count; i++)
		c->suites[i] = base->suites[i]->id;
	mbedtls_ssl_conf_ciphersuites(&c->ssl, c->suites);
#if MBEDTLS_VERSION_MAJOR >= 3
	mbedtls_ssl_conf_max_tls_version(&c->ssl, config_version(base->suites[0]));
	mbedtls_ssl_conf_min_tls_version(
		&c->ssl, config_version(base->suites[base->suite_count - 1]));
#else
	mbedtls_ssl_conf_min_version(
		&c->ssl, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
	mbedtls_ssl_conf_max_version(
		&c->ssl, MBEDTLS_SSL_MAJOR_VERSION_3, MBEDTLS_SSL_MINOR_VERSION_3);
#endif
}

/*
 * Applies the parameters. Returns 0, or an mbedtls error code with `*what` naming the failed step.
 */
static int config_setup(struct mbed_config *c, const struct rp_tls_params *p, const char **what)
{
	int ret;

	*what = "entropy";
#if MBED_HAS_1_3
	/* Only the first call in a process has an effect. The call seeds the generator of PSA. */
	if (psa_crypto_init() != PSA_SUCCESS)
		return MBEDTLS_ERR_ENTROPY_SOURCE_FAILED;
#endif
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
	config_set_suites(c);
#if MBEDTLS_VERSION_MAJOR < 3
	config_prefer_p256(c);
#endif
	mbedtls_ssl_conf_renegotiation(&c->ssl, MBEDTLS_SSL_RENEGOTIATION_DISABLED);
	mbedtls_ssl_conf_authmode(
		&c->ssl, c->base.verify ? MBEDTLS_SSL_VERIFY_REQUIRED : MBEDTLS_SSL_VERIFY_NONE);
	ret = c->base.alpn ? mbedtls_ssl_conf_alpn_protocols(&c->ssl, c->base.alpn) : 0;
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
		return 0;
	*what = "certificate";
	ret = config_parse_crt(&c->cert, p->cert);
	if (ret != 0)
		return ret;
	*what = "key";
	ret = config_parse_key(c, p->key);
	if (ret == 0 && config_check_pair(c) != 0)
		ret = MBEDTLS_ERR_PK_TYPE_MISMATCH;
	return ret != 0 ? ret : mbedtls_ssl_conf_own_cert(&c->ssl, &c->cert, &c->key);
}

/* Writes the cause for a result of config_setup(). */
static void config_describe(int ret, struct tls_config_error *error)
{
	/* The low bits have the code of the ASN.1 parser. */
	bool is_of_extension = (-ret & ~0x7f) == -MBEDTLS_ERR_X509_INVALID_EXTENSIONS;

	if (ret > 0 || is_of_extension)
		snprintf(error->why, sizeof(error->why),
			"the file is damaged, or has an extension that mbedtls lacks, such as name constraints; " MBED_USE_OPENSSL);
	else if (ret == MBEDTLS_ERR_PK_TYPE_MISMATCH)
		snprintf(error->why, sizeof(error->why), TLS_ERROR_MISMATCH);
	else
		mbedtls_strerror(ret, error->why, sizeof(error->why));
}

static bool config_init(
	struct rp_tls_config *config, const struct rp_tls_params *p, struct tls_config_error *error)
{
	struct mbed_config *c = config_of(config);
	int ret;

	mbedtls_ssl_config_init(&c->ssl);
	mbedtls_x509_crt_init(&c->cert);
	mbedtls_x509_crt_init(&c->ca);
	mbedtls_x509_crl_init(&c->crl);
	mbedtls_pk_init(&c->key);
	mbedtls_entropy_init(&c->entropy);
	mbedtls_ctr_drbg_init(&c->drbg);
	ret = config_setup(c, p, &error->what);
	if (ret != 0) {
		config_describe(ret, error);
		return false;
	}
	config_add_expiry(c, &c->cert);
	config_add_expiry(c, &c->ca);
	return true;
}

static void config_fini(struct rp_tls_config *config)
{
	struct mbed_config *c = config_of(config);

	mbedtls_ssl_config_free(&c->ssl);
	mbedtls_x509_crt_free(&c->cert);
	mbedtls_x509_crt_free(&c->ca);
	mbedtls_x509_crl_free(&c->crl);
	mbedtls_pk_free(&c->key);
	mbedtls_ctr_drbg_free(&c->drbg);
	mbedtls_entropy_free(&c->entropy);
}

/* ---- Sessions ---- */

static int session_send(void *s, const unsigned char *data, size_t length)
{
	return tls_session_send(s, data, length) ? (int)length : MBEDTLS_ERR_SSL_ALLOC_FAILED;
}

static int session_receive(void *ctx, unsigned char *out, size_t size)
{
	struct rp_tls_session *s = ctx;
	size_t n = s->io->receive(s->io_ctx, out, size);

	return n > 0 ? (int)n : MBEDTLS_ERR_SSL_WANT_READ;
}

static bool session_init(struct rp_tls_session *s, const char *server_name)
{
	mbedtls_ssl_context *ssl = &session_of(s)->ssl;
	mbedtls_ssl_config *config = &config_of(s->config)->ssl;

#if MBEDTLS_VERSION_MAJOR < 3
	session_of(s)->own_config = *config;
	config = &session_of(s)->own_config;
	mbedtls_ssl_conf_export_keys_ext_cb(config, session_keys, s);
#endif
	mbedtls_ssl_init(ssl);
	if (mbedtls_ssl_setup(ssl, config) != 0)
		return false;
	s->library_bytes = MBED_OPEN_BYTES;
	mbedtls_ssl_set_bio(ssl, s, session_send, session_receive, NULL);
#if MBEDTLS_VERSION_MAJOR >= 3
	mbedtls_ssl_set_export_keys_cb(ssl, session_keys, s);
#endif
	/* mbedtls 3.6 refuses to verify a certificate unless the name is set, even to NULL. */
	return s->config->server || mbedtls_ssl_set_hostname(ssl, server_name) == 0;
}

static void session_fini(struct rp_tls_session *s)
{
	mbedtls_ssl_free(&session_of(s)->ssl);
}

/* Returns -EAGAIN if `code` asks for input. Otherwise fails the session, and returns the -errno. */
static int session_result(struct rp_tls_session *s, int code)
{
	bool rejected = code == MBEDTLS_ERR_X509_CERT_VERIFY_FAILED;
	uint32_t flags = rejected ? mbedtls_ssl_get_verify_result(&session_of(s)->ssl) : 0;
	char error[sizeof(s->error)];

	if (code == MBEDTLS_ERR_SSL_WANT_READ || code == MBEDTLS_ERR_SSL_WANT_WRITE)
		return -EAGAIN;
	if (flags & MBEDTLS_X509_BADCERT_REVOKED)
		return tls_session_fail(s, -EACCES, TLS_ERROR_REVOKED);
	if (flags & MBED_BADCERT_NAMES)
		return tls_session_fail(s, -EACCES, TLS_ERROR_NAMES);
	if (flags & MBED_BADCERT_CONSTRAINTS)
		return tls_session_fail(s, -EACCES,
			"mbedtls cannot enforce the name constraints of the certificate's CA; " MBED_USE_OPENSSL);
	mbedtls_strerror(code, error, sizeof(error));
	rejected |= code == MBEDTLS_ERR_SSL_NO_CLIENT_CERTIFICATE;
	return tls_session_fail(s, rejected ? -EACCES : -EPROTO, error);
}

static bool session_is_revoked(const struct rp_tls_session *s, const struct rp_tls_config *config)
{
	const mbedtls_x509_crt *crt = mbedtls_ssl_get_peer_cert(&session_of(s)->ssl);

	for (; crt; crt = crt->next)
		for (const mbedtls_x509_crl *crl = &config_of(config)->crl; crl && crl->version;
			crl = crl->next)
			if (crl->issuer_raw.len == crt->issuer_raw.len &&
				memcmp(crl->issuer_raw.p, crt->issuer_raw.p, crt->issuer_raw.len) ==
					0 &&
				mbedtls_x509_crt_is_revoked(crt, crl))
				return true;
	return false;
}

static void session_read_cn(struct rp_tls_session *s, const mbedtls_x509_crt *crt)
{
	for (const mbedtls_x509_name *n = &crt->subject; n; n = n->next) {
		if (n->oid.p && MBEDTLS_OID_CMP(MBEDTLS_OID_AT_CN, &n->oid) == 0) {
			tls_session_set_cn(s, n->val.p, n->val.len);
			return;
		}
	}
}

/* Returns true if the peer's certificate has exactly this subject alternative name. */
static bool session_has_alt_name(const struct rp_tls_session *s, int type, struct rp_span name)
{
	const mbedtls_x509_crt *crt = mbedtls_ssl_get_peer_cert(&session_of(s)->ssl);

	if (!crt)
		return false;
	for (const mbedtls_x509_sequence *n = &crt->subject_alt_names; n; n = n->next) {
		if (n->buf.tag == (MBEDTLS_ASN1_CONTEXT_SPECIFIC | type) &&
			n->buf.len == name.length && memcmp(n->buf.p, name.data, name.length) == 0)
			return true;
	}
	return false;
}

static bool session_has_address(const struct rp_tls_session *s, struct rp_span address)
{
	return session_has_alt_name(s, MBEDTLS_X509_SAN_IP_ADDRESS, address);
}

static bool session_has_server_address(const struct rp_tls_session *s)
{
	if (s->address_alias &&
		session_has_alt_name(s, MBEDTLS_X509_SAN_DNS_NAME, rp_span_of(s->address_alias)))
		return true;
	return session_has_address(s, (struct rp_span){s->address, s->address_length});
}

static int session_handshake(struct rp_tls_session *s)
{
	mbedtls_ssl_context *ssl = &session_of(s)->ssl;
	const mbedtls_x509_crt *crt;
	int ret;

	ret = mbedtls_ssl_handshake(ssl);
	if (ret != 0)
		return session_result(s, ret);
	/* mbedtls has verified the server's name, but does not verify an IP address. */
	if (s->config->verify && s->address_length > 0 && !session_has_server_address(s)) {
		(void)mbedtls_ssl_send_alert_message(
			ssl, MBEDTLS_SSL_ALERT_LEVEL_FATAL, MBEDTLS_SSL_ALERT_MSG_BAD_CERT);
		return session_result(s, MBEDTLS_ERR_X509_CERT_VERIFY_FAILED);
	}
	crt = mbedtls_ssl_get_peer_cert(ssl);
	if (s->config->verify && crt)
		session_read_cn(s, crt);
	for (; crt; crt = crt->next)
		s->library_bytes += MBED_CERTIFICATE_BYTES + 2 * crt->raw.len;
	session_bind_1_3(session_of(s));
	return 0;
}

static ssize_t session_read(struct rp_tls_session *s, void *out, size_t size)
{
	int ret = mbedtls_ssl_read(&session_of(s)->ssl, out, size);

	if (ret == MBEDTLS_ERR_SSL_PEER_CLOSE_NOTIFY)
		return 0;
	return ret >= 0 ? ret : session_result(s, ret);
}

static ssize_t session_write(struct rp_tls_session *s, const void *data, size_t length)
{
	int ret = mbedtls_ssl_write(&session_of(s)->ssl, data, length);

	return ret > 0 ? ret : session_result(s, ret);
}

static void session_close(struct rp_tls_session *s)
{
	(void)mbedtls_ssl_close_notify(&session_of(s)->ssl);
}

static const char *session_alpn(const struct rp_tls_session *s)
{
	return mbedtls_ssl_get_alpn_protocol(&session_of(s)->ssl);
}

static uint16_t session_suite(const struct rp_tls_session *s)
{
	return (uint16_t)mbedtls_ssl_get_ciphersuite_id(
		mbedtls_ssl_get_ciphersuite(&session_of(s)->ssl));
}

const struct rp_tls_library rp_tls_mbedtls = {
	.config_bytes = sizeof(struct mbed_config),
	.session_bytes = sizeof(struct mbed_session),
	.has_1_3 = MBED_HAS_1_3,
	.config_init = config_init,
	.config_fini = config_fini,
	.session_init = session_init,
	.session_fini = session_fini,
	.handshake = session_handshake,
	.read = session_read,
	.write = session_write,
	.close = session_close,
	.is_revoked = session_is_revoked,
	.has_address = session_has_address,
	.binding = session_binding,
	.alpn = session_alpn,
	.suite = session_suite,
};
