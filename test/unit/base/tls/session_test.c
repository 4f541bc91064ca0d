/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests TLS sessions by connecting a client and a server in memory: handshakes, certificate checks,
 * ALPN, data transfer and corrupt input. The tests run with each pairing of the two libraries.
 */

#include <errno.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <cmocka.h>

#include <base/util/rand.h>
#include <base/tls/tls_priv.h>

#include "pair.h"

static const uint8_t address[4] = {127, 0, 0, 1}, other_address[4] = {127, 0, 0, 2};
static struct test_cert ca, server_cert, client_cert, stranger_ca, stranger_cert;
static const char *const alpn_both[] = {"h2", "http/1.1", NULL};
static const char *const alpn_h2[] = {"h2", NULL};
static const char *const alpn_old[] = {"http/1.1", NULL};
/* The libraries of the client and of the server. */
static const struct rp_tls_library *libraries[2];

/* Returns the IANA name of the negotiated cipher suite, or NULL. */
static const char *suite_of(const struct rp_tls_session *s)
{
	for (unsigned i = 0; rp_tls_open(s) && i < s->config->suite_count; i++)
		if (s->config->suites[i]->id == s->config->library->suite(s))
			return s->config->suites[i]->name;
	return NULL;
}

static bool both_have_1_3(void)
{
	return libraries[0]->has_1_3 && libraries[1]->has_1_3;
}

static int setup(void **state)
{
	test_cert_make(&ca, NULL, "authority", NULL, NULL);
	test_cert_make(&server_cert, &ca, "server", "node.test", address);
	test_cert_make(&client_cert, &ca, "root", NULL, NULL);
	test_cert_make(&stranger_ca, NULL, "stranger", NULL, NULL);
	test_cert_make(&stranger_cert, &stranger_ca, "root", "node.test", address);
	return 0;
}

static struct rp_tls_config *make(bool server, const struct test_cert *cert,
	const struct test_cert *trust, const char *const *alpn)
{
	struct rp_tls_params p = {
		.library = libraries[server],
		.server = server,
		.cert = test_span(cert ? cert->cert : ""),
		.key = test_span(cert ? cert->key : ""),
		.ca = test_span(trust ? trust->cert : ""),
		.require_peer_cert = server && trust,
		.skip_verify = !server && !trust,
		.alpn = alpn,
	};

	return config_must(&p);
}

static void test_handshake(void **state)
{
	static const size_t pieces[] = {1, 7, 1000, 100000};
	struct pair p;

	for (size_t i = 0; i < RP_ARRAY_SIZE(pieces); i++) {
		pair_open(&p, make(false, &client_cert, &ca, alpn_h2),
			make(true, &server_cert, &ca, alpn_both), "node.test", NULL, pieces[i]);
		assert_true(rp_tls_open(p.client));
		assert_true(rp_tls_open(p.server));
		assert_string_equal(rp_tls_alpn(p.client), "h2");
		assert_string_equal(rp_tls_alpn(p.server), "h2");
		assert_string_equal(rp_tls_peer_cn(p.server), "root");
		assert_string_equal(rp_tls_peer_cn(p.client), "server");
		assert_non_null(strstr(suite_of(p.client), both_have_1_3() ? "TLS_AES" : "ECDHE"));
		assert_string_equal(rp_tls_error(p.client), "");
		pair_close(&p);
	}
}

static struct rp_tls_config *make_with_suite(bool server, const char *suite)
{
	const char *const suites[] = {suite, NULL};
	const struct test_cert *cert = server ? &server_cert : &client_cert;
	struct rp_tls_params p = {
		.library = libraries[server],
		.server = server,
		.cert = test_span(cert->cert),
		.key = test_span(cert->key),
		.ca = test_span(ca.cert),
		.require_peer_cert = server,
		.suites = suite ? suites : NULL,
	};

	return rp_tls_config_new(&p, NULL, 0);
}

/* Returns whether both ends are open and have derived the same channel binding. */
static bool bindings_agree(struct rp_tls_session *client, struct rp_tls_session *server)
{
	uint8_t a[RP_TLS_BINDING_BYTES], b[RP_TLS_BINDING_BYTES];

	return rp_tls_binding(client, a) && rp_tls_binding(server, b) &&
	       memcmp(a, b, sizeof(a)) == 0;
}

/* The suites of either end select the protocol version. */
static void test_versions(void **state)
{
	const char *v12 = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
		   *v13 = "TLS_AES_256_GCM_SHA384";
	struct pair p;

	if (!libraries[1]->has_1_3)
		assert_null(make_with_suite(true, v13));
	for (int i = 0; i < (both_have_1_3() ? 4 : 2); i++) {
		const char *suite = i < 2 ? v12 : v13;

		pair_open(&p, make_with_suite(false, i % 2 ? suite : NULL),
			make_with_suite(true, i % 2 ? NULL : suite), NULL, NULL, 4096);
		assert_true(bindings_agree(p.client, p.server));
		assert_string_equal(suite_of(p.server), suite);
		pair_close(&p);
	}
	if (both_have_1_3()) {
		pair_open(&p, make_with_suite(false, v12), make_with_suite(true, v13), NULL, NULL,
			4096);
		assert_int_equal(p.server_result, -EPROTO);
		pair_close(&p);
	}
}

/* Each suite of TLS 1.2 for an ECDSA certificate can be selected, also by Go's name. */
static void test_suites(void **state)
{
	static const char *const names[] = {"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
		"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
		"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305"};
	struct pair p;

	for (size_t i = 0; i < RP_ARRAY_SIZE(names); i++) {
		pair_open(&p, make_with_suite(false, NULL), make_with_suite(true, names[i]), NULL,
			NULL, 4096);
		assert_true(bindings_agree(p.client, p.server));
		assert_non_null(strstr(suite_of(p.client), names[i]));
		pair_close(&p);
	}
}

#define THREADS 4
#define THREAD_PAIRS 12

/* Starts all handshakes before it finishes any, as a shard with many peers does. */
static void *handshake_many(void *failures)
{
	struct rp_tls_config *client_config = make_with_suite(false, NULL);
	struct rp_tls_config *server_config = make_with_suite(true, NULL);
	struct rp_tls_session *client[THREAD_PAIRS], *server[THREAD_PAIRS];
	uint8_t byte;
	ssize_t a, b;

	for (int i = 0; i < THREAD_PAIRS; i++) {
		client[i] = rp_tls_session_new(client_config, NULL, (struct rp_span){0});
		server[i] = rp_tls_session_new(server_config, NULL, (struct rp_span){0});
		(void)rp_tls_read(client[i], &byte, 1);
	}
	for (int i = 0; i < THREAD_PAIRS; i++) {
		handshake(client[i], server[i], 4096, &a, &b);
		*(int *)failures += !bindings_agree(client[i], server[i]);
		rp_tls_session_destroy(client[i]);
		rp_tls_session_destroy(server[i]);
	}
	rp_tls_config_unref(client_config);
	rp_tls_config_unref(server_config);
	return NULL;
}

/* Threads with their own configurations still share the PSA key store of TLS 1.3. */
static void test_threads(void **state)
{
	pthread_t threads[THREADS];
	int failures[THREADS] = {0};

	for (int i = 0; i < THREADS; i++)
		assert_int_equal(
			pthread_create(&threads[i], NULL, handshake_many, &failures[i]), 0);
	for (int i = 0; i < THREADS; i++)
		pthread_join(threads[i], NULL);
	for (int i = 0; i < THREADS; i++)
		assert_int_equal(failures[i], 0);
}

static void test_alpn(void **state)
{
	struct pair p;

	pair_open(&p, make(false, NULL, &ca, alpn_old), make(true, &server_cert, NULL, alpn_both),
		"node.test", NULL, 4096);
	assert_string_equal(rp_tls_alpn(p.server), "http/1.1");
	assert_null(rp_tls_peer_cn(p.server));
	pair_close(&p);
	/* A client that offers no protocol connects without ALPN. */
	pair_open(&p, make(false, NULL, &ca, NULL), make(true, &server_cert, NULL, alpn_both),
		"node.test", NULL, 4096);
	assert_true(rp_tls_open(p.server));
	assert_null(rp_tls_alpn(p.server));
	pair_close(&p);
	/* The handshake fails if the two sides share no protocol. */
	pair_open(&p, make(false, NULL, &ca, alpn_old), make(true, &server_cert, NULL, alpn_h2),
		"node.test", NULL, 4096);
	assert_int_equal(p.server_result, -EPROTO);
	assert_int_equal(p.client_result, -EPROTO);
	pair_close(&p);
}

static void expect_refused(const struct test_cert *client, const struct test_cert *client_trust,
	const struct test_cert *server, const struct test_cert *server_trust, const char *name,
	const uint8_t *ip, bool by_server)
{
	struct pair p;

	pair_open(&p, make(false, client, client_trust, alpn_h2),
		make(true, server, server_trust, alpn_h2), name, ip, 4096);
	assert_int_equal(by_server ? p.server_result : p.client_result, -EACCES);
	assert_int_not_equal(rp_tls_error(by_server ? p.server : p.client)[0], 0);
	assert_true(rp_tls_write(by_server ? p.server : p.client, "x", 1) < 0);
	pair_close(&p);
}

static void test_certificates(void **state)
{
	struct pair p;

	expect_refused(NULL, &ca, &server_cert, &ca, "node.test", NULL, true);
	expect_refused(&stranger_cert, &ca, &server_cert, &ca, "node.test", NULL, true);
	expect_refused(NULL, &ca, &stranger_cert, NULL, "node.test", NULL, false);
	expect_refused(NULL, &ca, &server_cert, NULL, "other.test", NULL, false);
	expect_refused(NULL, &ca, &server_cert, NULL, NULL, other_address, false);
	pair_open(&p, make(false, NULL, &ca, alpn_h2), make(true, &server_cert, NULL, alpn_h2),
		NULL, address, 4096);
	assert_true(rp_tls_open(p.client));
	pair_close(&p);
	/* A client with `skip_verify` accepts any certificate and reports no common name. */
	pair_open(&p, make(false, NULL, NULL, alpn_h2), make(true, &stranger_cert, NULL, alpn_h2),
		"other.test", NULL, 4096);
	assert_true(rp_tls_open(p.client));
	assert_null(rp_tls_peer_cn(p.client));
	pair_close(&p);
}

static void test_bad_parameters(void **state)
{
	char error[128];
	struct rp_tls_params p = {.library = libraries[1], .server = true};

	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	p.cert = test_span("-----BEGIN CERTIFICATE-----\nnonsense\n-----END CERTIFICATE-----\n");
	p.key = test_span(server_cert.key);
	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	assert_non_null(strstr(error, "certificate: "));
	p.cert = test_span(server_cert.cert);
	p.key = test_span(client_cert.key);
	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	assert_non_null(strstr(error, "key: "));
	p.key = test_span(server_cert.key);
	p.ca = test_span("nonsense");
	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	assert_non_null(strstr(error, "ca: "));
	p.ca = test_span(ca.cert);
	p.crl = test_span(ca.cert);
	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	assert_non_null(strstr(error, "crl: "));
	p.ca = p.crl = (struct rp_span){0};
	p.suites = (const char *const[]){"TLS_RSA_WITH_AES_128_CBC_SHA", NULL};
	assert_null(rp_tls_config_new(&p, error, sizeof(error)));
	assert_string_equal(error, "cipher suites: the list names no supported suite");
	p.suites = NULL;
	p.require_peer_cert = true;
	assert_null(rp_tls_config_new(&p, error, 8));
	assert_int_equal(strlen(error), 7);
	assert_null(rp_tls_config_new(&p, NULL, 0));
}

/*
 * Sends data of random sizes in both directions, split at random points, and verifies the content.
 */
static void test_bytes(void **state)
{
	const char *text = getenv("RP_SEED");
	struct rp_rand rand = {text ? strtoull(text, NULL, 0) : 1};
	uint64_t sent[2] = {0}, received[2] = {0};
	static uint8_t buf[70000];
	struct pair p;

	print_message("seed %llu\n", (unsigned long long)rand.state);
	pair_open(&p, make(false, NULL, &ca, alpn_h2), make(true, &server_cert, NULL, alpn_h2),
		"node.test", NULL, 4096);
	for (int round = 0; round < 1000; round++) {
		int direction = (int)rp_rand_below(&rand, 2);
		struct rp_tls_session *from = direction ? p.server : p.client;
		struct rp_tls_session *to = direction ? p.client : p.server;
		size_t n = (size_t)rp_rand_below(&rand, rp_rand_below(&rand, 10) ? 500 : 70000);
		ssize_t got;

		for (size_t i = 0; i < n; i++)
			buf[i] = (uint8_t)((sent[direction] + i) * 31);
		assert_int_equal(rp_tls_write(from, buf, n), n);
		sent[direction] += n;
		while (rp_tls_pending(from).length > 0) {
			(void)transfer(from, to, 1 + (size_t)rp_rand_below(&rand, 40000));
			while ((got = rp_tls_read(to, buf, sizeof(buf))) > 0) {
				for (ssize_t i = 0; i < got; i++)
					assert_int_equal(buf[i],
						(uint8_t)((received[direction] + (uint64_t)i) *
							  31));
				received[direction] += (uint64_t)got;
			}
			assert_int_equal(got, -EAGAIN);
		}
		assert_int_equal(received[direction], sent[direction]);
	}
	rp_tls_close(p.client);
	(void)transfer(p.client, p.server, 4096);
	assert_int_equal(rp_tls_read(p.server, buf, sizeof(buf)), 0);
	assert_int_equal(rp_tls_read(p.server, buf, sizeof(buf)), 0);
	pair_close(&p);
}

/* A flipped bit in a record fails the session, and no plaintext is returned. */
static void test_tampering(void **state)
{
	uint8_t buf[64], wire[2048];
	struct rp_span out;
	struct pair p;
	size_t n;

	pair_open(&p, make(false, NULL, &ca, alpn_h2), make(true, &server_cert, NULL, alpn_h2),
		"node.test", NULL, 4096);
	assert_int_equal(rp_tls_write(p.client, "secret", 6), 6);
	out = rp_tls_pending(p.client);
	n = RP_MIN(out.length, sizeof(wire));
	memcpy(wire, out.data, n);
	assert_null(memmem(wire, n, "secret", 6));
	wire[n - 1] ^= 1;
	assert_int_equal(rp_tls_feed(p.server, wire, n), n);
	assert_int_equal(rp_tls_read(p.server, buf, sizeof(buf)), -EPROTO);
	assert_int_equal(rp_tls_read(p.server, buf, sizeof(buf)), -EPROTO);
	pair_close(&p);
}

static void test_garbage(void **state)
{
	struct rp_tls_config *config = make(true, &server_cert, &ca, alpn_both);
	struct rp_rand rand = {7};
	uint8_t buf[512];

	for (int i = 0; i < 300; i++) {
		struct rp_tls_session *s = rp_tls_session_new(config, NULL, (struct rp_span){0});
		ssize_t result;

		for (size_t j = 0; j < sizeof(buf); j++)
			buf[j] = (uint8_t)rp_rand_u64(&rand);
		if (i % 2) {
			/* A valid record header lets the input reach the handshake parser. */
			buf[0] = 0x16;
			buf[1] = buf[2] = 3;
			buf[3] = 0;
			buf[4] = (uint8_t)(i % 200);
			buf[5] = 1;
		}
		(void)rp_tls_feed(s, buf, 1 + (size_t)rp_rand_below(&rand, sizeof(buf)));
		result = rp_tls_read(s, buf, sizeof(buf));
		assert_true(result == -EAGAIN || result == -EPROTO);
		rp_tls_session_destroy(s);
	}
	rp_tls_config_unref(config);
}

/* A session keeps working after the owner has released the session's configuration. */
static void test_reload(void **state)
{
	struct rp_tls_config *old = make(true, &server_cert, NULL, alpn_h2);
	uint8_t buf[16];
	struct pair p;

	pair_open(&p, make(false, NULL, &ca, alpn_h2), old, "node.test", NULL, 4096);
	rp_tls_config_unref(old); /* The session still has its own reference. */
	p.server_config = make(true, &stranger_cert, NULL, alpn_h2);
	assert_int_equal(rp_tls_write(p.server, "still", 5), 5);
	(void)transfer(p.server, p.client, 4096);
	assert_int_equal(rp_tls_read(p.client, buf, sizeof(buf)), 5);
	pair_close(&p);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_handshake),
		cmocka_unit_test(test_versions),
		cmocka_unit_test(test_suites),
		cmocka_unit_test(test_threads),
		cmocka_unit_test(test_alpn),
		cmocka_unit_test(test_certificates),
		cmocka_unit_test(test_bad_parameters),
		cmocka_unit_test(test_bytes),
		cmocka_unit_test(test_tampering),
		cmocka_unit_test(test_garbage),
		cmocka_unit_test(test_reload),
	};
	int combinations = rp_tls_control == &rp_tls_openssl ? 1 : 4;
	int failures = 0;

	for (int i = 0; i < combinations; i++) {
		libraries[0] = i & 1 ? rp_tls_control : &rp_tls_openssl;
		libraries[1] = i & 2 ? rp_tls_control : &rp_tls_openssl;
		print_message("%s client, %s server\n", i & 1 ? "mbedtls" : "OpenSSL",
			i & 2 ? "mbedtls" : "OpenSSL");
		failures += cmocka_run_group_tests(tests, setup, NULL);
	}
	return failures;
}
