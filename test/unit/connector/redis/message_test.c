/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the JSON format, the ids and the expiry of msgbus messages. */

#include "rig.h"

#include <stdlib.h>

static struct rp_msgbus_message *parse(const char *json)
{
	return rp_msgbus_message_parse((struct rp_span){(const uint8_t *)json, strlen(json)});
}

static void json_round_trip(void **state)
{
	static const char json[] =
		"{\"ver\":1,\"uid\":\"u\",\"cmd\":\"c\",\"exp\":20,\"try\":2,\"dat\":\"aGk=\",\"tag\":"
		"\"t\",\"src\":4294967295,\"dst\":[1,2],\"ret\":\"r\",\"shm\":\"s\",\"now\":1653454930,"
		"\"err\":\"\",\"sig\":\"x\",\"pxy\":false}";
	struct rp_msgbus_message *m = parse(json), *c;
	size_t length, n;
	char *text;
	uint8_t *data;

	assert_non_null(m);
	assert_int_equal(m->source, UINT32_MAX);
	assert_int_equal(m->now, 1653454930);
	data = rp_msgbus_message_data(m, &n);
	assert_int_equal(n, 2);
	assert_memory_equal(data, "hi", 2);
	free(data);
	c = rp_msgbus_message_copy(m);
	text = rp_msgbus_message_format(c, &length);
	assert_string_equal(text, json);
	assert_int_equal(length, strlen(json));
	free(text);
	rp_msgbus_message_free(c);
	rp_msgbus_message_free(m);
}

static void missing_fields_are_empty(void **state)
{
	struct rp_msgbus_message *m = parse("{\"err\":null,\"tag\":null,\"dst\":null}");

	assert_non_null(m);
	assert_string_equal(m->error, "");
	assert_int_equal(m->destination_count, 0);
	rp_msgbus_message_free(m);
}

static void malformed_json_is_refused(void **state)
{
	static const char *const bad[] = {"", "[]", "1", "{", "{\"uid\":1}", "{\"dst\":1}",
		"{\"dst\":[-1]}", "{\"dst\":[\"1\"]}", "{\"src\":4294967296}", "{\"exp\":\"1\"}",
		"{\"uid\":\"\\u0000\"}", "{}x"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++)
		if (parse(bad[i]))
			fail_msg("%s was accepted", bad[i]);
}

static void ttl_never_grows(void **state)
{
	struct rp_msgbus_message *m = rp_msgbus_message_new();
	uint64_t ttl;

	m->expiration = 10;
	m->now = 1000;
	assert_true(rp_msgbus_message_ttl(m, 1000000, &ttl));
	assert_int_equal(ttl, 10000);
	assert_true(rp_msgbus_message_ttl(m, 1000001, &ttl));
	assert_int_equal(ttl, 9999);
	assert_true(rp_msgbus_message_ttl(m, 1009999, &ttl));
	assert_int_equal(ttl, 1);
	assert_true(rp_msgbus_message_ttl(m, 1010000, &ttl));
	assert_int_equal(ttl, 0);
	assert_true(rp_msgbus_message_ttl(m, UINT64_MAX / 4, &ttl));
	assert_int_equal(ttl, 0);
	/* A clock that is behind the sender's does not extend the lifetime. */
	assert_true(rp_msgbus_message_ttl(m, 5000, &ttl));
	assert_int_equal(ttl, 10000);
	m->expiration = 0;
	assert_false(rp_msgbus_message_ttl(m, 1000000, &ttl));
	m->expiration = INT64_MAX;
	assert_false(rp_msgbus_message_ttl(m, 1000000, &ttl));
	rp_msgbus_message_free(m);
}

static void ids_are_uuids(void **state)
{
	uint8_t bytes[16];
	char id[RP_MSGBUS_ID_SIZE], other[RP_MSGBUS_ID_SIZE];

	memset(bytes, 0xff, sizeof(bytes));
	rp_msgbus_id_format(bytes, id);
	assert_string_equal(id, "ffffffff-ffff-4fff-bfff-ffffffffffff");
	memset(bytes, 0, sizeof(bytes));
	rp_msgbus_id_format(bytes, id);
	assert_string_equal(id, "00000000-0000-4000-8000-000000000000");
	rp_msgbus_id_new(id);
	rp_msgbus_id_new(other);
	assert_string_not_equal(id, other);
}

static void invalid_base64_is_refused(void **state)
{
	struct rp_msgbus_message *m = rp_msgbus_message_new();
	size_t n;
	uint8_t *data = rp_msgbus_message_data(m, &n);

	assert_non_null(data);
	assert_int_equal(n, 0);
	free(data);
	rp_msgbus_text_set(&m->data, "not base64!");
	assert_null(rp_msgbus_message_data(m, &n));
	rp_msgbus_message_free(m);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(json_round_trip),
		cmocka_unit_test(missing_fields_are_empty),
		cmocka_unit_test(malformed_json_is_refused),
		cmocka_unit_test(ttl_never_grows),
		cmocka_unit_test(ids_are_uuids),
		cmocka_unit_test(invalid_base64_is_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
