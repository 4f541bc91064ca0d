/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Generates keys, X.509 certificates and revocation lists with OpenSSL, so that the tests need no
 * certificate files.
 */

#include "test_certs.h"

#include <stdio.h>
#include <string.h>

#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include <base/util/assert.h>

#define CHECK(call) RP_ASSERT((call) > 0)
#define DAY_S 86400L

struct rp_span test_span(const char *pem)
{
	return (struct rp_span){.data = (const uint8_t *)pem, .length = strlen(pem)};
}

static X509 *cert_of(const struct test_cert *c)
{
	BIO *in = BIO_new_mem_buf(c->cert, -1);
	X509 *cert = PEM_read_bio_X509(in, NULL, NULL, NULL);

	BIO_free(in);
	return cert;
}

static EVP_PKEY *key_of(const struct test_cert *c)
{
	BIO *in = BIO_new_mem_buf(c->key, -1);
	EVP_PKEY *key = PEM_read_bio_PrivateKey(in, NULL, NULL, NULL);

	BIO_free(in);
	return key;
}

/* Moves the content of a memory BIO to a string. */
static void take_text(BIO *bio, char *out, size_t size)
{
	int n = BIO_read(bio, out, (int)size);

	RP_ASSERT(n > 0 && (size_t)n < size);
	out[n] = 0;
}

static void add_extension(X509 *cert, int nid, const char *value)
{
	X509_EXTENSION *extension;

	if (!value || !value[0])
		return;
	extension = X509V3_EXT_nconf_nid(NULL, NULL, nid, value);
	CHECK(X509_add_ext(cert, extension, -1));
	X509_EXTENSION_free(extension);
}

static void add_common_name(X509 *cert, const char *cn, size_t length)
{
	CHECK(X509_NAME_add_entry_by_NID(X509_get_subject_name(cert), NID_commonName,
		V_ASN1_UTF8STRING, (const uint8_t *)cn, (int)length, -1, 0));
}

void test_cert_issue(
	struct test_cert *out, const struct test_cert *issuer, const struct test_cert_options *o)
{
	static long serial;
	EVP_PKEY *key = o->rsa_bits ? EVP_RSA_gen(o->rsa_bits) : EVP_EC_gen("P-256");
	EVP_PKEY *signer = issuer ? key_of(issuer) : NULL;
	X509 *cert = X509_new(), *authority = issuer ? cert_of(issuer) : NULL;
	BIO *text = BIO_new(BIO_s_mem());

	CHECK(X509_set_version(cert, X509_VERSION_3));
	CHECK(ASN1_INTEGER_set(X509_get_serialNumber(cert), ++serial));
	CHECK(ASN1_TIME_set_string_X509(
		X509_getm_notBefore(cert), o->begin ? o->begin : "20200101000000Z"));
	CHECK(ASN1_TIME_set_string_X509(
		X509_getm_notAfter(cert), o->end ? o->end : "20991231235959Z"));
	add_common_name(cert, o->cn, o->cn_length ? o->cn_length : strlen(o->cn));
	if (o->second_cn)
		add_common_name(cert, o->second_cn, strlen(o->second_cn));
	CHECK(X509_set_issuer_name(cert, X509_get_subject_name(issuer ? authority : cert)));
	CHECK(X509_set_pubkey(cert, key));
	add_extension(cert, NID_basic_constraints,
		o->constraints ? o->constraints
		: issuer       ? "CA:FALSE"
			       : "CA:TRUE");
	add_extension(cert, NID_subject_alt_name, o->names);
	add_extension(cert, NID_key_usage, o->usage);
	add_extension(cert, NID_ext_key_usage, o->extended_usage);
	add_extension(cert, NID_name_constraints, o->name_constraints);
	CHECK(X509_sign(cert, issuer ? signer : key, o->sha1 ? EVP_sha1() : EVP_sha256()));
	CHECK(PEM_write_bio_X509(text, cert));
	take_text(text, out->cert, sizeof(out->cert));
	CHECK(PEM_write_bio_PrivateKey(text, key, NULL, NULL, 0, NULL, NULL));
	take_text(text, out->key, sizeof(out->key));
	BIO_free(text);
	X509_free(authority);
	X509_free(cert);
	EVP_PKEY_free(signer);
	EVP_PKEY_free(key);
}

void test_cert_make(struct test_cert *out, const struct test_cert *issuer, const char *cn,
	const char *dns, const uint8_t *a)
{
	char names[256] = "";
	int n = dns ? snprintf(names, sizeof(names), "DNS:%s%s", dns, a ? "," : "") : 0;

	if (a)
		snprintf(names + n, sizeof(names) - (size_t)n, "IP:%u.%u.%u.%u", a[0], a[1], a[2],
			a[3]);
	test_cert_issue(out, issuer, &(struct test_cert_options){.cn = cn, .names = names});
}

void test_crl_make(struct test_crl *out, const struct test_cert *issuer,
	const struct test_cert *revoked, int age_days)
{
	X509 *authority = cert_of(issuer), *cert = cert_of(revoked);
	ASN1_TIME *begin = X509_gmtime_adj(NULL, -age_days * DAY_S - 60);
	ASN1_TIME *end = X509_gmtime_adj(NULL, (1 - age_days) * DAY_S);
	X509_REVOKED *entry = X509_REVOKED_new();
	X509_CRL *crl = X509_CRL_new();
	EVP_PKEY *key = key_of(issuer);
	BIO *text = BIO_new(BIO_s_mem());
	uint8_t *der = out->der;

	CHECK(X509_CRL_set_version(crl, X509_CRL_VERSION_2));
	CHECK(X509_CRL_set_issuer_name(crl, X509_get_subject_name(authority)));
	CHECK(X509_CRL_set1_lastUpdate(crl, begin));
	CHECK(X509_CRL_set1_nextUpdate(crl, end));
	CHECK(X509_REVOKED_set_serialNumber(entry, X509_get_serialNumber(cert)));
	CHECK(X509_REVOKED_set_revocationDate(entry, X509_getm_notBefore(cert)));
	CHECK(X509_CRL_add0_revoked(crl, entry));
	CHECK(X509_CRL_sign(crl, key, EVP_sha256()));
	CHECK(PEM_write_bio_X509_CRL(text, crl));
	take_text(text, out->pem, sizeof(out->pem));
	out->der_length = (size_t)i2d_X509_CRL(crl, &der);
	BIO_free(text);
	EVP_PKEY_free(key);
	X509_CRL_free(crl);
	ASN1_TIME_free(begin);
	ASN1_TIME_free(end);
	X509_free(cert);
	X509_free(authority);
}
