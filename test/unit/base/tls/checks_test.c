/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the checks of a peer's certificate. Every case runs with each library and each version of
 * TLS, because the control plane and the data plane must agree about the same files.
 */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <cmocka.h>

#include <base/tls/expiry.h>
#include <base/tls/tls_priv.h>

#include "pair.h"

#define ISSUE(out, issuer, ...) \
	test_cert_issue(out, issuer, &(struct test_cert_options){.cn = #out, __VA_ARGS__})
#define REVOKED "the certificate has been revoked"

static const char *const suites_1_2[] = {
	"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", NULL};
static const struct rp_tls_library *library;
static const char *const *suites;
static struct test_cert ca, own;

/* The options of the end that checks, and the certificate of the other end. */
struct check {
	const struct test_cert *peer;
	const struct test_cert *trust; /* NULL selects `ca`. */
	struct rp_span crl;
	bool between_nodes, by_client;
	const char *name;
};

static struct rp_tls_config *checker_config(struct check c)
{
	return config_must(&(struct rp_tls_params){.library = library,
		.server = !c.by_client,
		.cert = test_span(own.cert),
		.key = test_span(own.key),
		.ca = test_span((c.trust ? c.trust : &ca)->cert),
		.crl = c.crl,
		.require_peer_cert = true,
		.between_nodes = c.between_nodes,
		.suites = suites});
}

/* The peer has the library of the checker, unless only the other library loads its certificate. */
static struct rp_tls_config *peer_config(struct check c)
{
	struct rp_tls_params p = {.library = library,
		.server = c.by_client,
		.cert = test_span(c.peer->cert),
		.key = test_span(c.peer->key),
		.skip_verify = true};
	struct rp_tls_config *config;

	/* An mbedtls server does not present a certificate with an unsuitable usage. */
	if (c.by_client)
		p.library = &rp_tls_openssl;
	config = rp_tls_config_new(&p, NULL, 0);
	p.library = rp_tls_control;
	return config ? config : config_must(&p);
}

/* Runs a handshake, and returns the session of the end that checks. */
static struct rp_tls_session *shake(struct pair *p, struct check c)
{
	struct rp_tls_config *checker = checker_config(c), *peer = peer_config(c);

	pair_open(
		p, c.by_client ? checker : peer, c.by_client ? peer : checker, c.name, NULL, 4096);
	return c.by_client ? p->client : p->server;
}

/* `error` is NULL if the certificate must be accepted, and otherwise a part of the error. */
static void expect_at(int line, const char *error, struct check c)
{
	struct pair p;
	struct rp_tls_session *s = shake(&p, c);
	ssize_t result = c.by_client ? p.client_result : p.server_result;

	if (rp_tls_open(s) != !error || result != (error ? -EACCES : -EAGAIN) ||
		(error && (!rp_tls_error(s)[0] || !strstr(rp_tls_error(s), error))))
		fail_msg("line %d: result %zd, error \"%s\"", line, result, rp_tls_error(s));
	pair_close(&p);
}

#define ACCEPTS(...) expect_at(__LINE__, NULL, (struct check){__VA_ARGS__})
#define REFUSES(error, ...) expect_at(__LINE__, error, (struct check){__VA_ARGS__})

static void append(struct test_cert *chain, const struct test_cert *next)
{
	assert_true(strlen(chain->cert) + strlen(next->cert) < sizeof(chain->cert));
	memcpy(chain->cert + strlen(chain->cert), next->cert, strlen(next->cert) + 1);
}

static void validity(void **state)
{
	struct test_cert expired, early, old_ca, leaf;

	ISSUE(&expired, &ca, .end = "20210101000000Z");
	ISSUE(&early, &ca, .begin = "20980101000000Z");
	ISSUE(&old_ca, NULL, .end = "20210101000000Z");
	ISSUE(&leaf, &old_ca);
	for (int by_client = 0; by_client < 2; by_client++) {
		ACCEPTS(&own, .by_client = by_client);
		REFUSES("", &expired, .by_client = by_client);
		REFUSES("", &early, .by_client = by_client);
		REFUSES("", &leaf, &old_ca, .by_client = by_client);
	}
}

static void chains(void **state)
{
	struct test_cert middle, leaf, forged, namesake, vague, lone, both = ca;

	ISSUE(&middle, &ca, .constraints = "CA:TRUE");
	ISSUE(&leaf, &middle);
	REFUSES("", &leaf);
	ACCEPTS(&leaf, &middle);
	append(&leaf, &middle);
	ACCEPTS(&leaf);
	/* Only an authority may sign, even if the signer is in the CA file. */
	ISSUE(&forged, &own);
	REFUSES("", &forged, &own);
	append(&forged, &own);
	REFUSES("", &forged);
	ISSUE(&vague, NULL, .constraints = "", .usage = "keyCertSign");
	ISSUE(&forged, &vague);
	REFUSES("", &forged, &vague);
	test_cert_make(&namesake, NULL, "authority", NULL, NULL);
	ISSUE(&forged, &namesake);
	REFUSES("", &forged);
	/* The CA file can list a self-signed certificate, but no other certificate of a peer. */
	ISSUE(&lone, NULL, .constraints = "CA:FALSE");
	append(&both, &lone);
	REFUSES("", &lone);
	ACCEPTS(&lone, &both);
	ACCEPTS(&own, &both);
	REFUSES("", &own, &own);
}

static void usages(void **state)
{
	struct test_cert server, client, agreement;

	ISSUE(&server, &ca, .extended_usage = "serverAuth", .usage = "digitalSignature");
	ISSUE(&client, &ca, .extended_usage = "clientAuth", .usage = "digitalSignature");
	ACCEPTS(&server, .by_client = true);
	ACCEPTS(&client);
	/* The libraries report a wrong usage with different codes. */
	ISSUE(&agreement, &ca, .usage = "keyAgreement");
	for (int i = 0; i < 3; i++) {
		const struct test_cert *wrong[] = {&server, &client, &agreement};
		struct pair p;

		assert_false(rp_tls_open(shake(&p, (struct check){wrong[i], .by_client = i == 1})));
		pair_close(&p);
	}
}

static bool accepts(struct check c)
{
	struct pair p;
	bool is_open = rp_tls_open(shake(&p, c));

	pair_close(&p);
	return is_open;
}

/* As in etcd, the extended key usage of each CA in a chain restricts the peer's certificate. */
static void usages_of_authorities(void **state)
{
	static const struct {
		const char *usage;
		bool admits_clients, admits_servers;
	} cases[] = {
		{"serverAuth", false, true},
		{"clientAuth", true, false},
		{"serverAuth,clientAuth", true, true},
		{"anyExtendedKeyUsage", true, true},
		{"codeSigning", false, false},
	};
	struct test_cert root, middle, leaf;

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		ISSUE(&root, NULL, .extended_usage = cases[i].usage);
		ISSUE(&leaf, &root);
		assert_int_equal(accepts((struct check){&leaf, &root}), cases[i].admits_clients);
		assert_int_equal(accepts((struct check){&leaf, &root, .by_client = true}),
			cases[i].admits_servers);

		ISSUE(&middle, &ca, .constraints = "CA:TRUE", .extended_usage = cases[i].usage);
		ISSUE(&leaf, &middle);
		append(&leaf, &middle);
		assert_int_equal(accepts((struct check){&leaf}), cases[i].admits_clients);
		assert_int_equal(
			accepts((struct check){&leaf, .by_client = true}), cases[i].admits_servers);
	}
}

static bool openssl_loads(const struct test_cert *cert)
{
	struct rp_tls_params p = {.library = &rp_tls_openssl,
		.cert = test_span(cert->cert),
		.key = test_span(cert->key),
		.skip_verify = true};
	struct rp_tls_config *config = rp_tls_config_new(&p, NULL, 0);

	rp_tls_config_unref(config);
	return config != NULL;
}

static void strength(void **state)
{
	static struct test_cert strong, weak, sha1;

	if (!strong.cert[0]) {
		ISSUE(&strong, &ca, .rsa_bits = 2048);
		ISSUE(&weak, &ca, .rsa_bits = 1024);
		ISSUE(&sha1, &ca, .sha1 = true);
	}
	ACCEPTS(&strong);
	ACCEPTS(&strong, .by_client = true);
	assert_false(openssl_loads(&weak));
	assert_false(openssl_loads(&sha1));
	/* Only a peer with mbedtls can therefore present these certificates. */
	if (rp_tls_control != &rp_tls_openssl) {
		REFUSES("", &weak);
		REFUSES("", &sha1);
	}
}

static void names(void **state)
{
	struct test_cert twice, hidden, wild;
	struct pair p;

	ISSUE(&twice, &ca, .second_cn = "root");
	REFUSES("several common names", &twice);
	REFUSES("several common names", &twice, .by_client = true, .between_nodes = true);
	ACCEPTS(&twice, .by_client = true);
	test_cert_issue(&hidden, &ca, &(struct test_cert_options){"root\0x", .cn_length = 6});
	assert_null(rp_tls_peer_cn(shake(&p, (struct check){&hidden})));
	assert_true(rp_tls_open(p.server));
	pair_close(&p);
	ISSUE(&wild, &ca, .names = "DNS:*.a.test,DNS:x*.b.test,IP:10.0.0.1,IP:fd00::1");
	ACCEPTS(&wild, .by_client = true, .name = "n.a.test");
	REFUSES("", &wild, .by_client = true, .name = "m.n.a.test");
	REFUSES("", &wild, .by_client = true, .name = "xy.b.test");
	shake(&p, (struct check){&wild});
	for (uint8_t last = 1; last <= 2; last++) {
		uint8_t v4[4] = {10, 0, 0, last}, v6[16] = {0xfd, [15] = last};

		assert_int_equal(
			rp_tls_peer_has_address(p.server, (struct rp_span){v4, 4}), last == 1);
		assert_int_equal(
			rp_tls_peer_has_address(p.server, (struct rp_span){v6, 16}), last == 1);
	}
	pair_close(&p);
}

/*
 * OpenSSL enforces name constraints, and mbedtls refuses every certificate that is subject to any.
 */
static void name_constraints(void **state)
{
	const char *refusal = library == &rp_tls_openssl ? NULL : "name constraints";
	struct test_cert team, inside, outside;
	struct rp_tls_config *config;
	char error[256] = "";

	ISSUE(&team, &ca, .constraints = "CA:TRUE", .name_constraints = "permitted;DNS:team.test");
	ISSUE(&inside, &team, .names = "DNS:a.team.test");
	ISSUE(&outside, &team, .names = "DNS:a.other.test");
	REFUSES("", &outside, &team);
	REFUSES(refusal, &inside, &team);
	append(&inside, &team);
	append(&outside, &team);
	REFUSES("", &outside);
	REFUSES("", &outside, .by_client = true);
	REFUSES(refusal, &inside);

	ISSUE(&team, NULL, .name_constraints = "critical,permitted;DNS:team.test");
	config = rp_tls_config_new(
		&(struct rp_tls_params){.library = library, .ca = test_span(team.cert)}, error,
		sizeof(error));
	assert_int_equal(config == NULL, refusal != NULL);
	assert_non_null(strstr(error, refusal ?: ""));
	rp_tls_config_unref(config);
}

static void a_foreign_key_is_named(void **state)
{
	const struct rp_tls_params p = {.library = library,
		.cert = test_span(own.cert),
		.key = test_span(ca.key),
		.skip_verify = true};
	char error[256];

	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	assert_string_equal(error, "key: " TLS_ERROR_MISMATCH);
}

/* Returns true if a client that dials 10.0.0.1 accepts the server. */
static bool accepts_with_alias(const struct test_cert *server, const char *alias)
{
	const uint8_t address[4] = {10, 0, 0, 1};
	struct check c = {server, .by_client = true, .between_nodes = true};
	struct pair p = {.client_config = checker_config(c), .server_config = peer_config(c)};
	bool is_open;

	p.client = rp_tls_session_new(p.client_config, NULL, (struct rp_span){address, 4});
	p.server = rp_tls_session_new(p.server_config, NULL, (struct rp_span){0});
	rp_tls_session_set_address_alias(p.client, alias);
	handshake(p.client, p.server, 4096, &p.client_result, &p.server_result);
	is_open = rp_tls_open(p.client);
	pair_close(&p);
	return is_open;
}

/* An alias replaces the check of the address, and no other check. */
static void address_alias(void **state)
{
	const char *alias = "edge.a.test";
	struct test_cert cert, namesake;

	ISSUE(&cert, &ca, .names = "DNS:edge.a.test");
	assert_true(accepts_with_alias(&cert, alias));
	assert_false(accepts_with_alias(&cert, NULL));
	ISSUE(&cert, &ca, .names = "IP:10.0.0.1");
	assert_true(accepts_with_alias(&cert, alias));
	ISSUE(&cert, &ca, .names = "DNS:*.a.test,IP:10.0.0.2");
	assert_false(accepts_with_alias(&cert, alias));
	test_cert_make(&cert, &ca, alias, NULL, NULL);
	assert_false(accepts_with_alias(&cert, alias));
	ISSUE(&cert, &ca, .names = "DNS:edge.a.test", .end = "20210101000000Z");
	assert_false(accepts_with_alias(&cert, alias));
	test_cert_make(&namesake, NULL, "authority", NULL, NULL);
	ISSUE(&cert, &namesake, .names = "DNS:edge.a.test");
	assert_false(accepts_with_alias(&cert, alias));
}

static void revocation(void **state)
{
	struct test_cert bad, namesake, other, middle, leaf;
	struct test_crl list, foreign;
	char two[2 * sizeof(list.pem)];

	ISSUE(&bad, &ca);
	/* A list applies although it has expired or is not yet valid. */
	for (int age_days = -5; age_days <= 5; age_days += 5) {
		test_crl_make(&list, &ca, &bad, age_days);
		REFUSES(REVOKED, &bad, .crl = test_span(list.pem));
		ACCEPTS(&own, .crl = test_span(list.pem));
	}
	REFUSES(REVOKED, &bad, .crl = {list.der, list.der_length}, .by_client = true);
	/* The list of another authority has no effect. */
	ISSUE(&other, NULL);
	test_crl_make(&foreign, &other, &bad, 0);
	ACCEPTS(&bad, .crl = test_span(foreign.pem));
	snprintf(two, sizeof(two), "%s%s", foreign.pem, list.pem);
	REFUSES(REVOKED, &bad, .crl = test_span(two));
	/*
	 * A list with the authority's name and a wrong signature refuses all clients, but no node.
	 */
	test_cert_make(&namesake, NULL, "authority", NULL, NULL);
	test_crl_make(&foreign, &namesake, &bad, 0);
	REFUSES("", &own, .crl = test_span(foreign.pem));
	ACCEPTS(&bad, .crl = test_span(foreign.pem), .between_nodes = true);
	/* An intermediate authority can be revoked, and can revoke. */
	ISSUE(&middle, &ca, .constraints = "CA:TRUE");
	ISSUE(&leaf, &middle);
	append(&leaf, &middle);
	test_crl_make(&list, &ca, &middle, 0);
	REFUSES(REVOKED, &leaf, .crl = test_span(list.pem));
	test_crl_make(&list, &middle, &leaf, 0);
	REFUSES(REVOKED, &leaf, .crl = test_span(list.pem));
}

/* A newer list ends the open sessions and the running handshakes whose chain it names. */
static void revocation_after_reload(void **state)
{
	struct test_cert middle, leaf;
	struct test_crl list;

	ISSUE(&middle, &ca, .constraints = "CA:TRUE");
	ISSUE(&leaf, &middle);
	append(&leaf, &middle);
	for (int i = 0; i < 6; i++) {
		const struct test_cert *revoked[] = {&own, &middle, &leaf};
		struct check c = {&leaf, .by_client = i >= 3};
		struct rp_tls_session *s, *late, *peer;
		struct rp_tls_config *newer;
		bool spared = i % 3 == 0;
		ssize_t a, b;
		struct pair p;

		s = shake(&p, c);
		late = rp_tls_session_new(
			c.by_client ? p.client_config : p.server_config, NULL, (struct rp_span){0});
		peer = rp_tls_session_new(
			c.by_client ? p.server_config : p.client_config, NULL, (struct rp_span){0});
		test_crl_make(&list, i % 3 == 2 ? &middle : &ca, revoked[i % 3], 0);
		c.crl = test_span(list.pem);
		newer = checker_config(c);
		assert_int_equal(rp_tls_session_recheck(s, newer), spared);
		assert_int_equal(rp_tls_write(s, "x", 1), spared ? 1 : -EACCES);
		assert_true(rp_tls_session_recheck(late, newer));
		rp_tls_config_unref(newer);
		handshake(late, peer, 4096, &a, &b);
		assert_int_equal(a, spared ? -EAGAIN : -EACCES);
		assert_string_equal(rp_tls_error(late), spared ? "" : REVOKED);
		rp_tls_session_destroy(late);
		rp_tls_session_destroy(peer);
		pair_close(&p);
	}
}

/* The own chain expires with its first certificate, and the trust with its last. */
static void expiry_times(void **state)
{
	struct test_cert first, second;
	struct rp_tls_config *config;

	ISSUE(&second, NULL, .end = "20400229120000Z");
	ISSUE(&first, &second, .end = "20600101000000Z");
	append(&first, &second);
	config = config_must(&(struct rp_tls_params){.library = library,
		.cert = test_span(first.cert),
		.key = test_span(first.key),
		.ca = test_span(first.cert)});
	assert_int_equal(rp_tls_config_expiry(config).cert_s, 2214129600);
	assert_int_equal(rp_tls_config_expiry(config).ca_s, 2840140800);
	rp_tls_config_unref(config);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(validity),
		cmocka_unit_test(chains),
		cmocka_unit_test(usages),
		cmocka_unit_test(usages_of_authorities),
		cmocka_unit_test(strength),
		cmocka_unit_test(names),
		cmocka_unit_test(name_constraints),
		cmocka_unit_test(a_foreign_key_is_named),
		cmocka_unit_test(address_alias),
		cmocka_unit_test(revocation),
		cmocka_unit_test(revocation_after_reload),
		cmocka_unit_test(expiry_times),
	};
	int combinations = rp_tls_control == &rp_tls_openssl ? 2 : 4;
	int failures = 0;

	test_cert_make(&ca, NULL, "authority", NULL, NULL);
	ISSUE(&own, &ca);
	for (int i = 0; i < combinations; i++) {
		library = i < 2 ? &rp_tls_openssl : rp_tls_control;
		suites = i % 2 ? NULL : suites_1_2;
		if (!suites && !library->has_1_3)
			continue;
		print_message(
			"%s, TLS %s\n", i < 2 ? "OpenSSL" : "mbedtls", suites ? "1.2" : "1.3");
		failures += cmocka_run_group_tests(tests, NULL, NULL);
	}
	return failures;
}
