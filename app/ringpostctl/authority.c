/* SPDX-License-Identifier: Apache-2.0 */

/* Creates keys and certificates with OpenSSL; see authority.h. */

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/rand.h>
#include <openssl/x509v3.h>

#include <base/tls/edge_name.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>

#include "authority.h"

#define CA_DAYS 3650
/* Apple's systems refuse a server's certificate that is valid for more than 825 days. */
#define NODE_DAYS 820
/* A certificate is valid from the day before, because the clock of a host may be behind. */
#define BACKDATE_DAYS 1
/* The upper bound of a common name in RFC 5280, with the terminator. */
#define COMMON_NAME_BYTES 65

/** An extension in the syntax of x509v3_config(5). A list ends with a NULL value. */
struct extension {
	int nid;
	const char *value;
};

/** A decoded identity. */
struct pair {
	X509 *certificate;
	EVP_PKEY *key;
};

bool is_ip_address(const char *text)
{
	struct in6_addr address;

	return inet_pton(AF_INET, text, &address) == 1 || inet_pton(AF_INET6, text, &address) == 1;
}

void identity_free(struct identity *identity)
{
	if (identity->key)
		explicit_bzero(identity->key, strlen(identity->key));
	free(identity->key);
	free(identity->certificate);
	*identity = (struct identity){0};
}

/* ---- PEM ---- */

static void pair_free(struct pair *pair)
{
	X509_free(pair->certificate);
	EVP_PKEY_free(pair->key);
}

/* Decodes an identity. A part that is invalid stays NULL. */
static struct pair pair_decode(const struct identity *identity)
{
	BIO *certificate = BIO_new_mem_buf(identity->certificate, -1);
	BIO *key = BIO_new_mem_buf(identity->key, -1);
	struct pair pair;

	RP_ASSERT(certificate && key);
	pair.certificate = PEM_read_bio_X509(certificate, NULL, NULL, NULL);
	pair.key = PEM_read_bio_PrivateKey(key, NULL, NULL, NULL);
	BIO_free(certificate);
	BIO_free(key);
	return pair;
}

/* Frees a memory BIO, and returns its contents as an allocated text. */
static char *bio_take(BIO *bio)
{
	char *data, *text;
	long length = BIO_get_mem_data(bio, &data);

	text = strndup(data, (size_t)length);
	RP_ASSERT(text != NULL);
	BIO_free(bio);
	return text;
}

static struct identity pair_encode(const struct pair *pair)
{
	BIO *certificate = BIO_new(BIO_s_mem()), *key = BIO_new(BIO_s_mem());
	int written = 0;

	RP_ASSERT(certificate && key);
	written += PEM_write_bio_X509(certificate, pair->certificate);
	written += PEM_write_bio_PrivateKey(key, pair->key, NULL, NULL, 0, NULL, NULL);
	RP_ASSERT(written == 2);
	return (struct identity){bio_take(certificate), bio_take(key)};
}

/* ---- Certificates. The functions that return a bool stop at OpenSSL's first failure. ---- */

static bool set_serial(X509 *certificate)
{
	BIGNUM *serial = BN_new();
	bool ok = serial != NULL;

	ok = ok && BN_rand(serial, 127, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY);
	ok = ok && BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(certificate));
	BN_free(serial);
	return ok;
}

static bool set_names(X509 *certificate, const char *common_name, const X509 *issuer)
{
	X509_NAME *subject = X509_NAME_new();
	bool ok = subject != NULL;

	ok = ok && X509_NAME_add_entry_by_NID(subject, NID_commonName, MBSTRING_UTF8,
			   (const unsigned char *)common_name, -1, -1, 0);
	ok = ok && X509_set_subject_name(certificate, subject);
	ok = ok && X509_set_issuer_name(certificate, X509_get_subject_name(issuer));
	X509_NAME_free(subject);
	return ok;
}

static bool set_validity(X509 *certificate, int days, const X509 *issuer)
{
	bool ok = X509_time_adj_ex(X509_getm_notBefore(certificate), -BACKDATE_DAYS, 0, NULL);

	ok = ok && X509_time_adj_ex(X509_getm_notAfter(certificate), days, 0, NULL);
	/* A certificate is of no use after its issuer has expired. */
	if (ok &&
		ASN1_TIME_compare(X509_get0_notAfter(certificate), X509_get0_notAfter(issuer)) > 0)
		ok = X509_set1_notAfter(certificate, X509_get0_notAfter(issuer));
	return ok;
}

static bool add_extensions(X509 *certificate, const struct extension *list, X509 *issuer)
{
	X509V3_CTX context = {0};
	bool ok = true;

	X509V3_set_ctx(&context, issuer, certificate, NULL, NULL, 0);
	for (const struct extension *e = list; ok && e->value; e++) {
		X509_EXTENSION *extension = X509V3_EXT_nconf_nid(NULL, &context, e->nid, e->value);

		ok = extension && X509_add_ext(certificate, extension, -1);
		X509_EXTENSION_free(extension);
	}
	return ok;
}

/* Creates a key and its certificate, which is self-signed if `ca` is NULL. Returns 0 or 1. */
static int identity_create(struct identity *out, const struct pair *ca, const char *common_name,
	int days, const struct extension *extensions)
{
	struct pair own = {X509_new(), EVP_EC_gen("P-256")};
	const struct pair *issuer = ca ? ca : &own;
	bool ok = own.certificate && own.key;

	ok = ok && X509_set_version(own.certificate, X509_VERSION_3);
	ok = ok && X509_set_pubkey(own.certificate, own.key);
	ok = ok && set_serial(own.certificate);
	ok = ok && set_names(own.certificate, common_name, issuer->certificate);
	ok = ok && set_validity(own.certificate, days, issuer->certificate);
	ok = ok && add_extensions(own.certificate, extensions, issuer->certificate);
	ok = ok && X509_sign(own.certificate, issuer->key, EVP_sha256()) > 0;
	if (ok) {
		*out = pair_encode(&own);
	} else {
		fprintf(stderr, "ringpostctl: OpenSSL cannot create the certificate \"%s\":\n",
			common_name);
		ERR_print_errors_fp(stderr);
	}
	pair_free(&own);
	return ok ? 0 : 1;
}

int authority_create(struct identity *ca)
{
	static const struct extension extensions[] = {
		{NID_basic_constraints, "critical,CA:TRUE,pathlen:0"},
		{NID_key_usage, "critical,keyCertSign,cRLSign"},
		{NID_subject_key_identifier, "hash"},
		{0, NULL},
	};
	char common_name[COMMON_NAME_BYTES];
	unsigned tag = 0;

	/* A client that trusts several clusters finds the right CA by its name. */
	RAND_bytes((unsigned char *)&tag, sizeof(tag));
	snprintf(common_name, sizeof(common_name), "Ringpost CA %08x", tag);
	return identity_create(ca, NULL, common_name, CA_DAYS, extensions);
}

const char *authority_fault(const struct identity *ca)
{
	struct pair pair = pair_decode(ca);
	const char *fault = NULL;

	if (!pair.certificate)
		fault = "ca.pem is not a certificate in PEM";
	else if (!pair.key)
		fault = "ca.key is not a private key in PEM";
	else if (X509_check_private_key(pair.certificate, pair.key) != 1)
		fault = "ca.key does not belong to ca.pem";
	else if (X509_cmp_current_time(X509_get0_notAfter(pair.certificate)) <= 0)
		fault = "ca.pem has expired";
	pair_free(&pair);
	return fault;
}

void authority_id(const struct identity *ca, char id[AUTHORITY_ID_BYTES])
{
	struct pair pair = pair_decode(ca);
	unsigned char digest[EVP_MAX_MD_SIZE];
	int ok = X509_pubkey_digest(pair.certificate, EVP_sha256(), digest, NULL);

	RP_ASSERT(ok);
	for (size_t i = 0; i < AUTHORITY_ID_BYTES / 2; i++)
		snprintf(id + 2 * i, 3, "%02x", digest[i]);
	pair_free(&pair);
}

static const char *kind_of(const char *name)
{
	return is_ip_address(name) ? "IP" : "DNS";
}

/* Issues a node's certificate. `names` has the subject alternative names in OpenSSL's syntax. */
static int issue(
	const struct identity *ca, const char *name, const char *names, struct identity *node)
{
	char common_name[COMMON_NAME_BYTES];
	const struct extension extensions[] = {
		{NID_basic_constraints, "critical,CA:FALSE"},
		{NID_key_usage, "critical,digitalSignature"},
		{NID_ext_key_usage, "serverAuth,clientAuth"},
		{NID_subject_key_identifier, "hash"},
		{NID_authority_key_identifier, "keyid:always"},
		{NID_subject_alt_name, names},
		{0, NULL},
	};
	struct pair issuer = pair_decode(ca);
	int rc;

	/* With tls.client_cert_auth, a common name is a login, so the name must not be a user's. */
	snprintf(common_name, sizeof(common_name), "Ringpost node %.50s", name);
	rc = identity_create(node, &issuer, common_name, NODE_DAYS, extensions);
	pair_free(&issuer);
	return rc;
}

int authority_issue(
	const struct identity *ca, const char *const *hosts, size_t count, struct identity *node)
{
	char *names = rp_format("%s:%s", kind_of(hosts[0]), hosts[0]);
	int rc;

	for (size_t i = 1; i < count; i++) {
		char *earlier = names;

		if (hosts[i][0] == '\0' || strcmp(hosts[i], hosts[i - 1]) == 0)
			continue;
		names = rp_format("%s,%s:%s", earlier, kind_of(hosts[i]), hosts[i]);
		free(earlier);
	}
	rc = issue(ca, hosts[0], names, node);
	free(names);
	return rc;
}

int authority_issue_edge(const struct identity *ca, struct identity *node)
{
	return issue(ca, RP_TLS_EDGE_NAME,
		"DNS:" RP_TLS_EDGE_NAME ",DNS:localhost,IP:127.0.0.1,IP:::1", node);
}
