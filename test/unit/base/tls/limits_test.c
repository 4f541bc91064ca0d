/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests what a peer can make an OpenSSL session do beyond an ordinary handshake. The peer is plain
 * OpenSSL, which can send what a session never sends.
 */

#include <errno.h>
#include <malloc.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>
#include <openssl/ssl.h>

#include <base/tls/tls_priv.h>

#include "pair.h"

/* What the NATS listener charges for a session, less the largest output that it lets wait. */
#define SESSION_BYTES_MAX ((128u << 10) - 2 * RP_TLS_RECORD_BYTES)

static struct test_cert ca, cert;
static struct rp_tls_config *config;
static struct rp_tls_session *server;
static SSL_CTX *client_ctx;
static SSL *client;
static unsigned key_updates;

static int setup(void **state)
{
	client_ctx = SSL_CTX_new(TLS_client_method());
	SSL_CTX_set_security_level(client_ctx, 0);
	client = SSL_new(client_ctx);
	SSL_set_bio(client, BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
	SSL_set_connect_state(client);
	server = rp_tls_session_new(config, NULL, (struct rp_span){0});
	return 0;
}

static int teardown(void **state)
{
	rp_tls_session_destroy(server);
	SSL_free(client);
	SSL_CTX_free(client_ctx);
	return 0;
}

/*
 * Passes the client's output to the server and back, and returns the result of the server's read.
 */
static ssize_t exchange(void)
{
	uint8_t bytes[RP_TLS_IN_BYTES];
	int n = BIO_read(SSL_get_wbio(client), bytes, sizeof(bytes));
	struct rp_span out;
	ssize_t result;

	if (n > 0)
		assert_int_equal(rp_tls_feed(server, bytes, (size_t)n), n);
	result = rp_tls_read(server, bytes, sizeof(bytes));
	out = rp_tls_pending(server);
	BIO_write(SSL_get_rbio(client), out.data, (int)out.length);
	rp_tls_sent(server, out.length);
	return result;
}

static ssize_t client_connect(void)
{
	ssize_t result = 0;

	for (int flight = 0; flight < 4; flight++) {
		SSL_do_handshake(client);
		result = exchange();
	}
	return result;
}

static void old_versions_are_refused(void **state)
{
	SSL_set_min_proto_version(client, TLS1_VERSION);
	SSL_set_max_proto_version(client, TLS1_1_VERSION);
	assert_int_equal(client_connect(), -EPROTO);
}

static void suites_without_aead_are_refused(void **state)
{
	SSL_set_max_proto_version(client, TLS1_2_VERSION);
	assert_true(SSL_set_cipher_list(client, "ALL:!AESGCM:!CHACHA20"));
	assert_int_equal(client_connect(), -EPROTO);
}

/* The client's key share is for a slow group, so the server asks for another one. */
static void finite_field_groups_are_avoided(void **state)
{
	assert_true(SSL_set1_groups_list(client, "ffdhe2048:P-256"));
	assert_int_equal(client_connect(), -EAGAIN);
	assert_true(rp_tls_open(server));
	assert_int_equal(SSL_get_negotiated_group(client), NID_X9_62_prime256v1);
}

static void large_curves_serve_only_clients_without_x25519(void **state)
{
	assert_true(SSL_set1_groups_list(client, "P-384:P-521:X25519"));
	assert_int_equal(client_connect(), -EAGAIN);
	assert_true(rp_tls_open(server));
	assert_int_equal(SSL_get_negotiated_group(client), NID_X25519);

	teardown(state);
	setup(state);
	assert_true(SSL_set1_groups_list(client, "P-384"));
	assert_int_equal(client_connect(), -EAGAIN);
	assert_true(rp_tls_open(server));
	assert_int_equal(SSL_get_negotiated_group(client), NID_secp384r1);
}

static void sessions_cannot_be_resumed(void **state)
{
	for (int version = TLS1_2_VERSION; version <= TLS1_3_VERSION; version++) {
		char byte;

		teardown(state);
		setup(state);
		SSL_set_max_proto_version(client, version);
		assert_int_equal(client_connect(), -EAGAIN);
		assert_true(rp_tls_open(server) && SSL_read(client, &byte, 1) < 0);
		assert_false(SSL_SESSION_is_resumable(SSL_get_session(client)));
	}
}

static void renegotiation_is_refused(void **state)
{
	SSL_set_max_proto_version(client, TLS1_2_VERSION);
	client_connect();
	assert_true(rp_tls_open(server) && SSL_renegotiate(client));
	client_connect();
	assert_int_not_equal(SSL_do_handshake(client), 1);
}

static void key_updates_are_limited(void **state)
{
	client_connect();
	for (int count = 2; count <= 200; count *= 100) {
		for (int i = 0; i < count; i++)
			assert_true(SSL_key_update(client, SSL_KEY_UPDATE_REQUESTED) &&
				    SSL_do_handshake(client) == 1);
		assert_int_equal(SSL_write(client, "x", 1), 1);
		assert_int_equal(exchange(), count == 2 ? 1 : -EPROTO);
		assert_int_equal(rp_tls_write(server, "y", 1), count == 2 ? 1 : -EPROTO);
	}
	assert_non_null(strstr(rp_tls_error(server), "without data"));
}

static void count_key_updates(
	int sent, int version, int type, const void *data, size_t length, SSL *ssl, void *ctx)
{
	key_updates +=
		!sent && type == SSL3_RT_HANDSHAKE && *(const uint8_t *)data == SSL3_MT_KEY_UPDATE;
}

static void a_worn_key_is_replaced(void **state)
{
	char byte;

	client_connect();
	SSL_set_msg_callback(client, count_key_updates);
	server->key_records = TLS_KEY_RECORDS_MAX - 3;
	for (char i = 0; i < 10; i++) {
		assert_int_equal(rp_tls_write(server, &i, 1), 1);
		exchange();
		assert_true(SSL_read(client, &byte, 1) == 1 && byte == i);
	}
	assert_int_equal(key_updates, 1);
}

/* The header of a ClientHello of 128 KiB must not reserve that memory. */
static void a_huge_hello_is_refused(void **state)
{
	static const uint8_t hello[] = {22, 3, 1, 0, 6, 1, 2, 0, 0, 3, 3};

	BIO_write(SSL_get_wbio(client), hello, sizeof(hello));
	assert_int_equal(exchange(), -EPROTO);
	assert_null(rp_tls_alpn(server));
	assert_true(rp_tls_session_recheck(server, config));
}

/* Under a sanitizer, mallinfo2() reports nothing and the test has no effect. */
static void memory_is_bounded(void **state)
{
	static const uint8_t record[RP_TLS_RECORD_BYTES];
	size_t with;

	client_connect();
	SSL_write(client, record, sizeof(record));
	SSL_write(client, record, sizeof(record) - 100);
	assert_int_equal(exchange(), sizeof(record));
	assert_int_equal(rp_tls_write(server, record, sizeof(record)), sizeof(record));
	exchange();
	with = mallinfo2().uordblks;
	rp_tls_session_destroy(server);
	server = NULL;
	assert_in_range(with - mallinfo2().uordblks, 0, SESSION_BYTES_MAX);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(old_versions_are_refused),
		TEST(suites_without_aead_are_refused),
		TEST(finite_field_groups_are_avoided),
		TEST(large_curves_serve_only_clients_without_x25519),
		TEST(sessions_cannot_be_resumed),
		TEST(renegotiation_is_refused),
		TEST(key_updates_are_limited),
		TEST(a_worn_key_is_replaced),
		TEST(a_huge_hello_is_refused),
		TEST(memory_is_bounded),
	};
	int failures;

	test_cert_make(&ca, NULL, "authority", NULL, NULL);
	test_cert_make(&cert, &ca, "server", NULL, NULL);
	config = config_must(&(struct rp_tls_params){.library = &rp_tls_openssl,
		.server = true,
		.cert = test_span(cert.cert),
		.key = test_span(cert.key)});
	failures = cmocka_run_group_tests(tests, NULL, NULL);
	rp_tls_config_unref(config);
	return failures;
}
