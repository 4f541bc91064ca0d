/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Creates certificate authorities and signed certificates at the start of a test. */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

struct test_cert {
	char cert[4096], key[2048]; /* Both are terminated PEM texts. */
};

/** The properties of a certificate. The texts of extensions have the syntax of openssl.cnf. */
struct test_cert_options {
	const char *cn, *second_cn;
	size_t cn_length;	 /**< 0 selects the length of the string. */
	const char *begin, *end; /**< Such as "20200101000000Z". The default is 2020 to 2099. */
	/** basicConstraints. By default, only a self-signed certificate is a CA. "" omits it. */
	const char *constraints;
	const char *names, *usage, *extended_usage, *name_constraints;
	unsigned rsa_bits; /**< 0 selects P-256. */
	bool sha1;
};

struct test_crl {
	char pem[2048];
	uint8_t der[1024];
	size_t der_length;
};

/** Generates a key and a certificate, self-signed if `issuer` is NULL. Aborts on failure. */
void test_cert_issue(struct test_cert *out, const struct test_cert *issuer,
	const struct test_cert_options *options);

/** Generates a list with one entry, which was valid for a day `age_days` ago. */
void test_crl_make(struct test_crl *out, const struct test_cert *issuer,
	const struct test_cert *revoked, int age_days);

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
