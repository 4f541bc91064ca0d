/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests how the interceptor validates and counts the API versions of clients. access_test.c covers
 * the access classes.
 */

#include <errno.h>

#include "rig.h"

static void client_add(void *ctx, const char *version, bool stream, uint64_t requests)
{
	char *out = ctx;

	sprintf(out + strlen(out), "%s %s %d;", version, stream ? "stream" : "unary",
		(int)requests);
}

static void client_calls(struct rig *r, const char *path, const char *version)
{
	fake_version = version;
	fake_call_free(fake_call_new(r->server, path, NULL));
	fake_version = NULL;
}

/* The metadata client-api-version must be valid UTF-8, for unary calls and for streams. */
static void test_client_version(void **state)
{
	static const char *const paths[] = {
		RIG_RANGE, "/etcdserverpb.Watch/Watch", "/etcdserverpb.Maintenance/Status"};
	struct rig *r = *state;

	for (size_t i = 0; i < RP_ARRAY_SIZE(paths); i++) {
		struct rp_grpc_call *c;

		fake_version = "3.6 \xc3\xa4";
		c = fake_call_new(r->server, paths[i], NULL);
		assert_false(c->over);
		fake_call_free(c);
		fake_version = "3.\xff";
		c = fake_call_new(r->server, paths[i], NULL);
		if (!c->over)
			fake_call_send(c, "", 0);
		assert_true(c->over);
		assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
		assert_string_equal(c->message, "etcdserver: invalid client api version");
		fake_call_free(c);
		fake_version = NULL;
	}
}

/* Calls are counted by version, and the number of distinct versions is bounded. */
static void test_client_counts(void **state)
{
	struct rig *r = *state;
	char text[1024] = "", version[32];

	rp_api_each_client(r->e, client_add, text);
	assert_string_equal(text, "");
	client_calls(r, RIG_RANGE, NULL);
	client_calls(r, RIG_RANGE, "3.5");
	client_calls(r, RIG_RANGE, "3.5");
	client_calls(r, RIG_WATCH, "3.5");
	client_calls(r, RIG_RANGE, "3.\"6}\n");
	client_calls(r, RIG_RANGE, "\" ");
	rp_api_each_client(r->e, client_add, text);
	assert_string_equal(text, "unknown unary 2;3.5 unary 2;3.5 stream 1;3.6 unary 1;");
	for (int i = 0; i < 100; i++) {
		snprintf(version, sizeof(version), "9.%d.0123456789012345678", i);
		client_calls(r, RIG_RANGE, version);
	}
	client_calls(r, RIG_RANGE, "3.5");
	text[0] = '\0';
	rp_api_each_client(r->e, client_add, text);
	assert_non_null(strstr(text, "3.5 unary 3;"));
	assert_non_null(strstr(text, "9.11.012345678901234567 unary 1;other unary 88;"));
}

int main(void)
{
#define T(f) cmocka_unit_test_setup_teardown(f, rig_setup, rig_teardown)
	const struct CMUnitTest tests[] = {
		T(test_client_version),
		T(test_client_counts),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
