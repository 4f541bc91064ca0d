/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The TLS of the data plane, and by default of the control plane, with OpenSSL 3. See struct
 * rp_tls_library.
 *
 * The same files serve both libraries, so a certificate must get the same verdict here as in
 * mbedtls.c. verify_peer() corrects the cases in which the defaults of the libraries differ.
 */

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <base/util/assert.h>
#include "tls_priv.h"

/* The peer chooses among these. A finite-field group would cost the shard many milliseconds. */
#define FAST_GROUPS "X25519:P-256"
#define GROUPS FAST_GROUPS ":P-384:P-521"
/* The number of X25519 in a ClientHello (RFC 8446, 4.2.7). */
#define GROUP_X25519 0x1d
/* Keys and signatures need 112 bits of security: RSA has at least 2048 bits, and SHA-1 is out. */
#define SECURITY_LEVEL 2
#define SECURITY_BITS 112
/* The limits of mbedtls on the peer's chain. */
#define CHAIN_BYTES_MAX RP_TLS_RECORD_BYTES
#define INTERMEDIATES_MAX 8
/*
 * OpenSSL fetches a record in two parts, and continues with the next record until one has data. A
 * peer could occupy the thread with KeyUpdate messages, so one read may fetch only this often.
 */
#define READ_FETCHES_MAX 32

/*
 * The memory that OpenSSL 3.0 allocates for a session, as its allocator hooks report. A session
 * has OPEN_BYTES at rest. A handshake message or a record that is under way adds its buffers.
 */
#define OPEN_BYTES (18u << 10)
#define HANDSHAKE_BYTES (30u << 10)
#define RECORD_BUFFER_BYTES (17u << 10)
/* A decoded certificate of the peer takes this much, and a multiple of its encoded size. */
#define CERTIFICATE_BYTES (4u << 10)
#define CERTIFICATE_SIZE_FACTOR 3

struct ossl_crl {
	X509_CRL *crl;
	/* The key that has been found to have signed the list, or NULL. Any thread sets it once. */
	EVP_PKEY *signer;
};

struct ossl_config {
	struct rp_tls_config base;
	SSL_CTX *ctx;
	BIO_METHOD *bio;
	struct ossl_crl *crls;
	unsigned crl_count;
};

struct ossl_session {
	struct rp_tls_session base;
	SSL *ssl;	    /* NULL until the first step of a server's handshake. */
	bool starved;	    /* The current call of OpenSSL has run out of ciphertext. */
	unsigned fetches;   /* The calls of bio_read() during the current read. */
	int missing_bytes;  /* With `starved`: the size of the fetch that has found nothing. */
	size_t chain_bytes; /* The memory of the peer's certificates. */
};

static struct ossl_config *config_of(const struct rp_tls_config *config)
{
	return (struct ossl_config *)config;
}

static struct ossl_session *session_of(const struct rp_tls_session *session)
{
	return (struct ossl_session *)session;
}

/* Returns the reason of the oldest error, and empties the thread's queue of errors. */
static const char *take_error(const char *otherwise)
{
	const char *reason = ERR_peek_error() ? ERR_reason_error_string(ERR_peek_error()) : NULL;

	ERR_clear_error();
	return reason ? reason : otherwise;
}

/* ---- The BIO, through which OpenSSL reaches the session's struct rp_tls_io ---- */

static int bio_write(BIO *bio, const char *data, int length)
{
	return tls_session_send(BIO_get_data(bio), data, (size_t)length) ? length : -1;
}

static int bio_read(BIO *bio, char *out, int size)
{
	struct ossl_session *s = BIO_get_data(bio);
	size_t n;

	BIO_clear_retry_flags(bio);
	if (s->base.state == TLS_OPEN && ++s->fetches > READ_FETCHES_MAX) {
		tls_session_fail(&s->base, -EPROTO, "the peer sends too many records without data");
		return -1;
	}
	n = s->base.io->receive(s->base.io_ctx, out, (size_t)size);
	if (n > 0)
		return (int)n;
	s->starved = true;
	s->missing_bytes = size;
	BIO_set_retry_read(bio);
	return -1;
}

static long bio_control(BIO *bio, int command, long number, void *pointer)
{
	return command == BIO_CTRL_FLUSH;
}

/* ---- Verification ---- */

static bool crl_covers(const struct ossl_crl *list, const X509 *cert)
{
	return X509_NAME_cmp(X509_CRL_get_issuer(list->crl), X509_get_issuer_name(cert)) == 0;
}

static bool crl_names(const struct ossl_crl *list, const X509 *cert)
{
	return X509_CRL_get0_by_serial(list->crl, NULL, X509_get0_serialNumber(cert)) > 0;
}

/* Checks the signature of a list. The signer is remembered, because a list can have megabytes. */
static bool crl_verify(struct ossl_crl *list, EVP_PKEY *key)
{
	EVP_PKEY *none = NULL;
	bool is_first;

	if (X509_CRL_verify(list->crl, key) != 1 || !EVP_PKEY_up_ref(key))
		return false;
	/* The handshake of another thread may have been first. */
	is_first = __atomic_compare_exchange_n(
		&list->signer, &none, key, /* weak= */ false, __ATOMIC_RELEASE, __ATOMIC_RELAXED);
	if (!is_first)
		EVP_PKEY_free(key);
	return true;
}

/* Returns true if `authority` has signed a list. */
static bool crl_is_from(struct ossl_crl *list, X509 *authority)
{
	EVP_PKEY *key = X509_get0_pubkey(authority);
	EVP_PKEY *signer = __atomic_load_n(&list->signer, __ATOMIC_ACQUIRE);
	bool valid;

	if (!key || !(X509_get_key_usage(authority) & KU_CRL_SIGN))
		return false;
	ERR_set_mark();
	valid = signer ? EVP_PKEY_eq(signer, key) == 1 : crl_verify(list, key);
	ERR_pop_to_mark();
	return valid;
}

/*
 * Returns the X509_V_* verdict of the revocation lists on a certificate. An authority needs no
 * list. As in etcd, an expired list still revokes its entries and rejects nothing else.
 */
static int verify_not_revoked(struct ossl_config *c, X509 *cert, X509 *issuer)
{
	for (struct ossl_crl *list = c->crls; list && list < c->crls + c->crl_count; list++) {
		if (!crl_covers(list, cert))
			continue;
		if (!crl_is_from(list, issuer)) {
			if (!c->base.between_nodes)
				return X509_V_ERR_CRL_SIGNATURE_FAILURE;
		} else if (crl_names(list, cert)) {
			return X509_V_ERR_CERT_REVOKED;
		}
	}
	return X509_V_OK;
}

/* Returns the X509_V_* verdict on a chain that OpenSSL has accepted. The peer's own comes first. */
static int verify_chain(struct ossl_config *c, STACK_OF(X509) * chain)
{
	X509 *leaf = sk_X509_value(chain, 0);
	const X509_NAME *subject = X509_get_subject_name(leaf);
	int cn = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);

	/* A certificate in the CA file vouches for itself only if it has issued itself. */
	if (sk_X509_num(chain) == 1 && X509_NAME_cmp(subject, X509_get_issuer_name(leaf)) != 0)
		return X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY;
	if (!(X509_get_key_usage(leaf) & KU_DIGITAL_SIGNATURE))
		return X509_V_ERR_KEYUSAGE_NO_DIGITAL_SIGNATURE;
	for (int i = 1; i < sk_X509_num(chain); i++) {
		X509 *issuer = sk_X509_value(chain, i);
		int verdict = verify_not_revoked(c, sk_X509_value(chain, i - 1), issuer);

		if (!(X509_get_extension_flags(issuer) & (EXFLAG_CA | EXFLAG_V1)))
			return X509_V_ERR_INVALID_CA;
		if (verdict != X509_V_OK)
			return verdict;
	}
	/*
	 * The common name can name a user, and programs disagree on which of several names counts.
	 */
	if ((c->base.server || c->base.between_nodes) && cn >= 0 &&
		X509_NAME_get_index_by_NID(subject, NID_commonName, cn) >= 0)
		return X509_V_ERR_APPLICATION_VERIFICATION;
	return X509_V_OK;
}

/* Returns true if the server's certificate has the name that may replace its address. */
static bool verify_has_alias(X509_STORE_CTX *store)
{
	const unsigned flags = X509_CHECK_FLAG_NO_WILDCARDS | X509_CHECK_FLAG_NEVER_CHECK_SUBJECT;
	const SSL *ssl = X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
	const struct rp_tls_session *s = BIO_get_data(SSL_get_rbio(ssl));
	X509 *cert = X509_STORE_CTX_get0_cert(store);

	return s->address_alias && X509_check_host(cert, s->address_alias, 0, flags, NULL) == 1;
}

/*
 * Returns true if the current certificate is that of an authority with anyExtendedKeyUsage, which
 * etcd accepts and OpenSSL does not. Any other extended key usage restricts what a CA may issue.
 */
static bool verify_is_unrestricted_authority(X509_STORE_CTX *store)
{
	X509 *cert = X509_STORE_CTX_get_current_cert(store);

	if (X509_STORE_CTX_get_error_depth(store) == 0)
		return false;
	if (!(X509_get_extension_flags(cert) & EXFLAG_XKUSAGE))
		return false;
	return X509_get_extended_key_usage(cert) & XKU_ANYEKU;
}

/* Returns true if the current finding of OpenSSL is no reason to reject the chain. */
static bool verify_is_harmless(X509_STORE_CTX *store)
{
	switch (X509_STORE_CTX_get_error(store)) {
	case X509_V_ERR_INVALID_PURPOSE:
		return verify_is_unrestricted_authority(store);
	case X509_V_ERR_IP_ADDRESS_MISMATCH:
		/* Only a session that dials an edge node has an alias. */
		return verify_has_alias(store);
	default:
		return false;
	}
}

/* Overrules the harmless findings. OpenSSL then continues with its other checks. */
static int verify_finding(int ok, X509_STORE_CTX *store)
{
	if (ok || !verify_is_harmless(store))
		return ok;
	X509_STORE_CTX_set_error(store, X509_V_OK);
	return 1;
}

static int verify_peer(X509_STORE_CTX *store, void *config)
{
	if (X509_verify_cert(store) != 1)
		return 0;
	X509_STORE_CTX_set_error(store, verify_chain(config, X509_STORE_CTX_get0_chain(store)));
	return X509_STORE_CTX_get_error(store) == X509_V_OK;
}

/* ---- Configurations ---- */

/* Refuses an encrypted key. OpenSSL's default would ask for the password on the terminal. */
static int no_password(char *out, int size, int writing, void *ctx)
{
	return -1;
}

static BIO *file_open(struct rp_span file)
{
	return BIO_new_mem_buf(file.data, (int)RP_MIN(file.length, (size_t)INT_MAX));
}

/* Returns true if the last read has failed only because the file has no further object. */
static bool file_ended(struct rp_span file)
{
	if (tls_is_pem(file) && ERR_GET_REASON(ERR_peek_last_error()) != PEM_R_NO_START_LINE)
		return false;
	ERR_clear_error();
	return true;
}

static bool config_add_authority(struct ossl_config *c, X509 *cert)
{
	return X509_STORE_add_cert(SSL_CTX_get_cert_store(c->ctx), cert) &&
	       (!c->base.server || SSL_CTX_add_client_CA(c->ctx, cert));
}

/*
 * Returns false, and queues an error, if peers would refuse the signature on a certificate of the
 * own chain. Only older releases of OpenSSL check that themselves. No peer checks a self-signature.
 */
static bool check_signature_strength(X509 *cert)
{
	int bits = 0;

	if (X509_get_extension_flags(cert) & EXFLAG_SS)
		return true;
	if (X509_get_signature_info(cert, NULL, NULL, &bits, NULL) && bits >= SECURITY_BITS)
		return true;
	ERR_raise(ERR_LIB_SSL, SSL_R_CA_MD_TOO_WEAK);
	return false;
}

/* Loads the trusted authorities, or the own chain. */
static bool config_load_certs(struct ossl_config *c, struct rp_span file, bool is_ca)
{
	BIO *in = file_open(file);
	unsigned count = 0;
	bool ok = in != NULL;
	X509 *cert;

	while (ok && (cert = tls_is_pem(file) ? PEM_read_bio_X509(in, NULL, no_password, NULL)
					      : d2i_X509_bio(in, NULL))) {
		struct tm end;

		if (is_ca)
			ok = config_add_authority(c, cert);
		else if (!check_signature_strength(cert))
			ok = false;
		else if (count == 0)
			ok = SSL_CTX_use_certificate(c->ctx, cert);
		else
			ok = SSL_CTX_add1_chain_cert(c->ctx, cert);
		if (ASN1_TIME_to_tm(X509_get0_notAfter(cert), &end))
			tls_expiry_add(&c->base.expiry, is_ca,
				(struct tls_time){end.tm_year + 1900, end.tm_mon + 1, end.tm_mday,
					end.tm_hour, end.tm_min, end.tm_sec});
		X509_free(cert);
		count++;
	}
	BIO_free(in);
	return ok && count > 0 && file_ended(file);
}

/* Takes over a list. The work that OpenSSL would leave to the first handshake happens here. */
static bool config_add_crl(struct ossl_config *c, X509_CRL *crl)
{
	STACK_OF(X509_OBJECT) *trusted = X509_STORE_get0_objects(SSL_CTX_get_cert_store(c->ctx));
	struct ossl_crl *list = realloc(c->crls, (c->crl_count + 1) * sizeof(*list));

	if (!list) {
		X509_CRL_free(crl);
		return false;
	}
	c->crls = list;
	list += c->crl_count++;
	*list = (struct ossl_crl){.crl = crl};
	for (int i = 0; !list->signer && i < sk_X509_OBJECT_num(trusted); i++) {
		X509 *authority = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(trusted, i));

		if (X509_NAME_cmp(X509_CRL_get_issuer(crl), X509_get_subject_name(authority)) == 0)
			(void)crl_is_from(list, authority);
	}
	sk_X509_REVOKED_sort(X509_CRL_get_REVOKED(crl));
	return true;
}

static bool config_load_crls(struct ossl_config *c, struct rp_span file)
{
	BIO *in = file_open(file);
	bool ok = in != NULL;
	X509_CRL *crl;

	while (ok && (crl = tls_is_pem(file) ? PEM_read_bio_X509_CRL(in, NULL, no_password, NULL)
					     : d2i_X509_CRL_bio(in, NULL)))
		ok = config_add_crl(c, crl);
	BIO_free(in);
	return ok && c->crl_count > 0 && file_ended(file);
}

static bool config_load_key(struct ossl_config *c, struct rp_span file)
{
	BIO *in = file_open(file);
	EVP_PKEY *key = NULL;
	bool ok;

	if (in)
		key = tls_is_pem(file) ? PEM_read_bio_PrivateKey(in, NULL, no_password, NULL)
				       : d2i_PrivateKey_bio(in, NULL);
	ok = key && X509_check_private_key(SSL_CTX_get0_certificate(c->ctx), key) &&
	     SSL_CTX_use_PrivateKey(c->ctx, key);
	EVP_PKEY_free(key);
	BIO_free(in);
	return ok;
}

/* Enables the chosen suites, and the protocol versions of those suites. */
static bool config_set_suites(struct ossl_config *c)
{
	char old[TLS_SUITES_MAX * 48] = "", new[sizeof(old)] = "";

	for (unsigned i = 0; i < c->base.suite_count; i++) {
		char *list = tls_suite_is_1_3(c->base.suites[i]) ? new : old;
		size_t used = strlen(list);

		snprintf(list + used, sizeof(old) - used, "%s%s", used ? ":" : "",
			OPENSSL_cipher_name(c->base.suites[i]->name));
	}
	return SSL_CTX_set_ciphersuites(c->ctx, new) &&
	       (!old[0] || SSL_CTX_set_cipher_list(c->ctx, old)) &&
	       SSL_CTX_set_min_proto_version(c->ctx, old[0] ? TLS1_2_VERSION : TLS1_3_VERSION) &&
	       SSL_CTX_set_max_proto_version(c->ctx, new[0] ? TLS1_3_VERSION : TLS1_2_VERSION);
}

/* Selects the first of the server's protocols that the client offers (RFC 7301, 3.2). */
static int alpn_select(SSL *ssl, const uint8_t **out, uint8_t *out_length, const uint8_t *offers,
	unsigned length, void *config)
{
	for (const char **name = ((struct rp_tls_config *)config)->alpn; *name; name++) {
		/* OpenSSL has checked the lengths in the list. */
		for (unsigned at = 0; at < length; at += 1u + offers[at]) {
			if (offers[at] != strlen(*name) ||
				memcmp(offers + at + 1, *name, offers[at]))
				continue;
			*out = offers + at + 1;
			*out_length = offers[at];
			return SSL_TLSEXT_ERR_OK;
		}
	}
	return SSL_TLSEXT_ERR_ALERT_FATAL;
}

static bool config_set_alpn(struct ossl_config *c)
{
	uint8_t offers[256];
	size_t used = 0;

	if (c->base.server) {
		SSL_CTX_set_alpn_select_cb(c->ctx, alpn_select, c);
		return true;
	}
	for (const char **name = c->base.alpn; *name; name++) {
		size_t length = strlen(*name);

		if (used + 1 + length > sizeof(offers))
			return false;
		offers[used] = (uint8_t)length;
		memcpy(offers + used + 1, *name, length);
		used += 1 + length;
	}
	return SSL_CTX_set_alpn_protos(c->ctx, offers, (unsigned)used) == 0;
}

/* Returns true if a ClientHello has a key share of TLS 1.3, and supports X25519. */
static bool hello_allows_x25519(SSL *ssl)
{
	const unsigned char *groups;
	size_t length;

	if (!SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_key_share, &groups, &length))
		return false;
	if (!SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_supported_groups, &groups, &length))
		return false;
	/* The list's own length comes first. */
	for (size_t at = 2; at + 1 < length; at += 2) {
		if (groups[at] == 0 && groups[at + 1] == GROUP_X25519)
			return true;
	}
	return false;
}

/*
 * OpenSSL accepts whichever key share the client has sent. Recent Go clients send one of P-384,
 * which makes a handshake ten times as expensive, and a fleet then cannot reconnect in time. With
 * the shorter list, OpenSSL asks such a client for another share (RFC 8446, 4.1.4).
 */
static int prefer_fast_groups(SSL *ssl, int *alert, void *arg)
{
	if (!hello_allows_x25519(ssl) || SSL_set1_groups_list(ssl, FAST_GROUPS))
		return SSL_CLIENT_HELLO_SUCCESS;
	*alert = SSL_AD_INTERNAL_ERROR;
	return SSL_CLIENT_HELLO_ERROR;
}

/* Sets the options of the protocol, which override those of the host's openssl.cnf. */
static bool config_set_options(struct ossl_config *c)
{
	SSL_CTX *ctx = c->ctx;

	SSL_CTX_set_security_level(ctx, SECURITY_LEVEL);
	SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION |
					 SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_NO_TICKET);
#ifdef SSL_OP_NO_RX_CERTIFICATE_COMPRESSION
	SSL_CTX_set_options(ctx, SSL_OP_NO_RX_CERTIFICATE_COMPRESSION);
#endif
	/* A resumed session would skip the checks of the certificate. */
	SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
	SSL_CTX_set_num_tickets(ctx, 0);
	/* The peer gets the chain of the certificate file, without additions from the CA file. */
	SSL_CTX_set_mode(ctx, SSL_MODE_NO_AUTO_CHAIN);
	/* Most of the many clients are idle, and need no record buffers. A link is always busy. */
	if (!c->base.between_nodes)
		SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS);
	SSL_CTX_set_max_cert_list(ctx, CHAIN_BYTES_MAX);
	SSL_CTX_set_client_hello_cb(ctx, prefer_fast_groups, NULL);
	if (c->base.verify) {
		SSL_CTX_set_verify(
			ctx, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, verify_finding);
		SSL_CTX_set_cert_verify_callback(ctx, verify_peer, c);
		SSL_CTX_set_verify_depth(ctx, INTERMEDIATES_MAX);
		/* Every authority of the CA file is trusted, whether or not it is a root. */
		X509_VERIFY_PARAM_set_flags(SSL_CTX_get0_param(ctx), X509_V_FLAG_PARTIAL_CHAIN);
		X509_VERIFY_PARAM_set_hostflags(
			SSL_CTX_get0_param(ctx), X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
	}
	return SSL_CTX_set1_groups_list(ctx, GROUPS) && config_set_suites(c) &&
	       (!c->base.alpn || config_set_alpn(c));
}

/*
 * Runs a handshake of each version with the server's own certificate. OpenSSL loads an algorithm at
 * its first use, which would pause a shard for milliseconds. A failure here has no consequence.
 */
static void config_warm_up(struct ossl_config *c)
{
	for (int version = TLS1_2_VERSION; version <= TLS1_3_VERSION; version++) {
		SSL *client = SSL_new(c->ctx), *server = SSL_new(c->ctx);
		BIO *a, *b;

		if (client && server && BIO_new_bio_pair(&a, 0, &b, 0)) {
			SSL_set_bio(client, a, a);
			SSL_set_bio(server, b, b);
			SSL_set_max_proto_version(client, version);
			SSL_set_verify(client, SSL_VERIFY_NONE, NULL);
			for (int flight = 0; flight < 3; flight++) {
				(void)SSL_connect(client);
				(void)SSL_accept(server);
			}
		}
		SSL_free(client);
		SSL_free(server);
	}
	ERR_clear_error();
}

/* Applies the parameters. Returns NULL, or the name of the step that has failed. */
static const char *config_setup(struct ossl_config *c, const struct rp_tls_params *p)
{
	c->ctx = SSL_CTX_new(TLS_method());
	c->bio = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "ringpost");
	if (!c->ctx || !c->bio || !config_set_options(c))
		return "configuration";
	BIO_meth_set_write(c->bio, bio_write);
	BIO_meth_set_read(c->bio, bio_read);
	BIO_meth_set_ctrl(c->bio, bio_control);
	if (p->ca.length > 0 && !config_load_certs(c, p->ca, true))
		return "ca";
	if (p->ca.length > 0 && p->crl.length > 0 && !config_load_crls(c, p->crl))
		return "crl";
	if (p->cert.length > 0 && !config_load_certs(c, p->cert, false))
		return "certificate";
	if (p->cert.length > 0 && !config_load_key(c, p->key))
		return "key";
	if (p->server)
		config_warm_up(c);
	return NULL;
}

static bool config_init(
	struct rp_tls_config *config, const struct rp_tls_params *p, struct tls_config_error *error)
{
	int reason;

	ERR_clear_error();
	error->what = config_setup(config_of(config), p);
	if (!error->what)
		return true;
	/* Only X509_check_private_key() reports through this part of OpenSSL in that step. */
	if (strcmp(error->what, "key") == 0 && ERR_GET_LIB(ERR_peek_last_error()) == ERR_LIB_X509) {
		ERR_clear_error();
		snprintf(error->why, sizeof(error->why), TLS_ERROR_MISMATCH);
		return false;
	}
	reason =
		ERR_GET_LIB(ERR_peek_error()) == ERR_LIB_SSL ? ERR_GET_REASON(ERR_peek_error()) : 0;
	snprintf(error->why, sizeof(error->why), "%s%s", take_error("the content is invalid"),
		reason == SSL_R_EE_KEY_TOO_SMALL || reason == SSL_R_CA_KEY_TOO_SMALL ||
				reason == SSL_R_CA_MD_TOO_WEAK
			? "; use SHA-256, and ECDSA or RSA with at least 2048 bits"
			: "");
	return false;
}

static void config_fini(struct rp_tls_config *config)
{
	struct ossl_config *c = config_of(config);

	for (unsigned i = 0; i < c->crl_count; i++) {
		X509_CRL_free(c->crls[i].crl);
		EVP_PKEY_free(c->crls[i].signer);
	}
	free(c->crls);
	SSL_CTX_free(c->ctx);
	BIO_meth_free(c->bio);
}

bool rp_tls_config_has_host(const struct rp_tls_config *config, const char *host)
{
	/* Clients in Go ignore the common name. */
	const unsigned flags =
		X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS | X509_CHECK_FLAG_NEVER_CHECK_SUBJECT;
	const int not_an_address = -2;
	X509 *cert;
	int rc;

	RP_ASSERT(config->library == &rp_tls_openssl);
	cert = SSL_CTX_get0_certificate(config_of(config)->ctx);
	rc = X509_check_ip_asc(cert, host, 0);
	if (rc == not_an_address)
		rc = X509_check_host(cert, host, 0, flags, NULL);
	return rc == 1;
}

/* ---- Sessions ---- */

/* Creates the state of OpenSSL. Returns false if memory ran out. */
static bool session_start(struct ossl_session *s)
{
	const struct ossl_config *c = config_of(s->base.config);
	BIO *bio;

	s->ssl = SSL_new(c->ctx);
	bio = s->ssl ? BIO_new(c->bio) : NULL;
	if (!bio)
		return false;
	BIO_set_data(bio, s);
	BIO_set_init(bio, 1);
	SSL_set_bio(s->ssl, bio, bio);
	if (c->base.server)
		SSL_set_accept_state(s->ssl);
	else
		SSL_set_connect_state(s->ssl);
	return true;
}

static bool session_init(struct rp_tls_session *base, const char *server_name)
{
	struct ossl_session *s = session_of(base);
	X509_VERIFY_PARAM *expected;

	/* A server accepts many connections at once, and may run their handshakes elsewhere. */
	if (base->config->server)
		return true;
	if (!session_start(s))
		return false;
	expected = SSL_get0_param(s->ssl);
	if (server_name && (!SSL_set_tlsext_host_name(s->ssl, server_name) ||
				   !X509_VERIFY_PARAM_set1_host(expected, server_name, 0)))
		return false;
	return base->address_length == 0 ||
	       X509_VERIFY_PARAM_set1_ip(expected, base->address, base->address_length);
}

static void session_fini(struct rp_tls_session *s)
{
	SSL_free(session_of(s)->ssl);
}

/* Fails the session with the error that OpenSSL has reported, and returns the -errno. */
static int session_fail(struct ossl_session *s)
{
	int reason = ERR_GET_LIB(ERR_peek_last_error()) == ERR_LIB_SSL
			     ? ERR_GET_REASON(ERR_peek_last_error())
			     : 0;
	const char *error = take_error("the TLS protocol was violated");
	long verdict = SSL_get_verify_result(s->ssl);
	char text[sizeof(s->base.error)];

	if (reason == SSL_R_PEER_DID_NOT_RETURN_A_CERTIFICATE)
		return tls_session_fail(&s->base, -EACCES,
			"the client has sent no certificate; give the client one from the CA");
	if (reason != SSL_R_CERTIFICATE_VERIFY_FAILED)
		return tls_session_fail(&s->base, -EPROTO, error);
	if (verdict == X509_V_ERR_CERT_REVOKED)
		return tls_session_fail(&s->base, -EACCES, TLS_ERROR_REVOKED);
	if (verdict == X509_V_ERR_APPLICATION_VERIFICATION)
		return tls_session_fail(&s->base, -EACCES, TLS_ERROR_NAMES);
	snprintf(text, sizeof(text), "the certificate was rejected: %s",
		X509_verify_cert_error_string(verdict));
	return tls_session_fail(&s->base, -EACCES, text);
}

static void session_read_cn(struct ossl_session *s, const X509 *cert)
{
	const X509_NAME *subject = X509_get_subject_name(cert);
	int index = X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
	const ASN1_STRING *cn;

	if (index < 0)
		return;
	cn = X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, index));
	tls_session_set_cn(&s->base, ASN1_STRING_get0_data(cn), (size_t)ASN1_STRING_length(cn));
}

static size_t certificate_bytes(const X509 *cert)
{
	int encoded_bytes = cert ? i2d_X509(cert, NULL) : 0;

	if (encoded_bytes <= 0)
		return 0;
	return CERTIFICATE_BYTES + CERTIFICATE_SIZE_FACTOR * (size_t)encoded_bytes;
}

/* Returns the memory of the certificates that the peer has sent. */
static size_t session_chain_bytes(const struct ossl_session *s)
{
	STACK_OF(X509) *chain = SSL_get_peer_cert_chain(s->ssl);
	size_t bytes = certificate_bytes(SSL_get0_peer_certificate(s->ssl));

	for (int i = 0; i < sk_X509_num(chain); i++)
		bytes += certificate_bytes(sk_X509_value(chain, i));
	return bytes;
}

/* Returns true if the last call of OpenSSL has left a part of a received record in its buffer. */
static bool session_has_record(const struct ossl_session *s)
{
	if (!s->starved)
		return SSL_pending(s->ssl) > 0;
	if (s->missing_bytes != SSL3_RT_HEADER_LENGTH)
		return true;
	/* What is missing is either a whole header, or the end of a body. */
	return strcmp(SSL_rstate_string(s->ssl), "RB") == 0;
}

/* Updates `library_bytes` after OpenSSL has taken input. */
static void session_count_memory(struct ossl_session *s)
{
	size_t bytes = OPEN_BYTES + s->chain_bytes;

	if (SSL_in_init(s->ssl))
		bytes += HANDSHAKE_BYTES;
	/* A session between nodes keeps the buffers of both directions. */
	if (s->base.config->between_nodes)
		bytes += 2 * RECORD_BUFFER_BYTES;
	else if (session_has_record(s))
		bytes += RECORD_BUFFER_BYTES;
	s->base.library_bytes = bytes;
}

static int session_handshake(struct rp_tls_session *base)
{
	struct ossl_session *s = session_of(base);
	int rc;

	if (!s->ssl && !session_start(s))
		return tls_session_fail(base, -ENOMEM, take_error("no memory is left"));
	ERR_clear_error();
	s->starved = false;
	rc = SSL_do_handshake(s->ssl);
	s->chain_bytes = session_chain_bytes(s);
	session_count_memory(s);
	if (rc == 1) {
		if (base->config->verify)
			session_read_cn(s, SSL_get0_peer_certificate(s->ssl));
		return 0;
	}
	if (!s->starved || base->failure)
		return session_fail(s);
	/*
	 * OpenSSL reserves up to 171 KiB for a ClientHello that has only begun, which is more than
	 * a session may use. mbedtls requires a single record too.
	 */
	if (SSL_get_state(s->ssl) != TLS_ST_SR_CLNT_HELLO)
		return -EAGAIN;
	SSL_free(s->ssl);
	s->ssl = NULL;
	return tls_session_fail(base, -EPROTO, "the ClientHello does not fit into one record");
}

static ssize_t session_read(struct rp_tls_session *base, void *out, size_t size)
{
	struct ossl_session *s = session_of(base);
	int n;

	s->starved = false;
	s->fetches = 0;
	n = SSL_read(s->ssl, out, (int)size);
	/* OpenSSL does not read ahead, so it holds at most the rest of one record. */
	base->library_is_drained = SSL_pending(s->ssl) == 0;
	session_count_memory(s);
	if (n > 0)
		return n;
	if (s->starved && !base->failure)
		return -EAGAIN;
	return SSL_get_error(s->ssl, n) == SSL_ERROR_ZERO_RETURN ? 0 : session_fail(s);
}

static ssize_t session_write(struct rp_tls_session *base, const void *data, size_t length)
{
	struct ossl_session *s = session_of(base);
	int n;

	if (base->key_records >= TLS_KEY_RECORDS_MAX && SSL_version(s->ssl) == TLS1_3_VERSION &&
		SSL_is_init_finished(s->ssl) &&
		SSL_key_update(s->ssl, SSL_KEY_UPDATE_NOT_REQUESTED))
		base->key_records = 0;
	n = SSL_write(s->ssl, data, (int)length);
	return n > 0 ? n : session_fail(s);
}

static void session_close(struct rp_tls_session *s)
{
	/* A second call would wait for the peer's close_notify, and discard the data before it. */
	if (!(SSL_get_shutdown(session_of(s)->ssl) & SSL_SENT_SHUTDOWN))
		(void)SSL_shutdown(session_of(s)->ssl);
	ERR_clear_error();
}

static bool config_names(const struct ossl_config *c, const X509 *cert)
{
	for (unsigned i = 0; cert && i < c->crl_count; i++)
		if (crl_covers(&c->crls[i], cert) && crl_names(&c->crls[i], cert))
			return true;
	return false;
}

static bool session_is_revoked(const struct rp_tls_session *s, const struct rp_tls_config *config)
{
	/* On a server, this chain lacks the client's own certificate. */
	STACK_OF(X509) *chain = SSL_get_peer_cert_chain(session_of(s)->ssl);

	for (int i = 0; i < sk_X509_num(chain); i++)
		if (config_names(config_of(config), sk_X509_value(chain, i)))
			return true;
	return config_names(config_of(config), SSL_get0_peer_certificate(session_of(s)->ssl));
}

static bool session_has_address(const struct rp_tls_session *s, struct rp_span address)
{
	X509 *cert = SSL_get0_peer_certificate(session_of(s)->ssl);

	return cert && X509_check_ip(cert, address.data, address.length, 0) == 1;
}

static bool session_has_name(const struct rp_tls_session *s, const char *name)
{
	X509 *cert = SSL_get0_peer_certificate(session_of(s)->ssl);

	/* OpenSSL takes a name with a leading dot as a pattern for a whole domain. */
	return cert && name[0] != '\0' && name[0] != '.' &&
	       X509_check_host(cert, name, 0, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, NULL) == 1;
}

static bool session_binding(const struct rp_tls_session *s, uint8_t out[RP_TLS_BINDING_BYTES])
{
	return SSL_export_keying_material(session_of(s)->ssl, out, RP_TLS_BINDING_BYTES,
		       TLS_BINDING_LABEL, strlen(TLS_BINDING_LABEL), NULL, 0, 0) == 1;
}

static const char *session_alpn(const struct rp_tls_session *s)
{
	const uint8_t *chosen = NULL;
	unsigned length = 0;

	if (session_of(s)->ssl)
		SSL_get0_alpn_selected(session_of(s)->ssl, &chosen, &length);
	for (const char **name = s->config->alpn; length > 0 && name && *name; name++)
		if (strlen(*name) == length && memcmp(*name, chosen, length) == 0)
			return *name;
	return NULL;
}

static uint16_t session_suite(const struct rp_tls_session *s)
{
	return SSL_CIPHER_get_protocol_id(SSL_get_current_cipher(session_of(s)->ssl));
}

const struct rp_tls_library rp_tls_openssl = {
	.config_bytes = sizeof(struct ossl_config),
	.session_bytes = sizeof(struct ossl_session),
	.has_1_3 = true,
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
	.has_name = session_has_name,
	.binding = session_binding,
	.alpn = session_alpn,
	.suite = session_suite,
};
