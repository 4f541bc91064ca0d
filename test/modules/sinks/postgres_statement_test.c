/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the parts of the PostgreSQL sink that need no server: entry parsing, statements, error
 * classes and message keys.
 */

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <modules/sinks/postgres/postgres_priv.h>

static void entries(void **state)
{
	struct pg_spec *s = calloc(RP_POSTGRES_ENTRIES_MAX, sizeof(*s));
	char error[256];
	int n = pg_specs_parse("jobs=public.jobs:id;\n /conf/a=b/ = s.t\"x : a , b\n\n"
			       "/queue/other=s.with.dots:id;;",
		"dead", s, error, sizeof(error));

	assert_int_equal(n, 4);
	assert_string_equal(s[0].event, "jobs");
	assert_false(s[0].is_prefix);
	assert_string_equal(s[0].table, "\"public\".\"jobs\"");
	assert_string_equal(s[1].event, "/conf/a=b/");
	assert_true(s[1].is_prefix);
	assert_string_equal(s[1].table, "\"s\".\"t\"\"x\"");
	assert_int_equal(s[1].key_count, 2);
	assert_string_equal(s[1].key[1], "b");
	assert_string_equal(s[2].event, "other");
	assert_string_equal(s[2].table, "\"s\".\"with.dots\"");
	assert_string_equal(s[1].parking, "pg:s.t\"x:a,b");
	assert_string_equal(s[3].event, s[1].parking);
	assert_string_equal(s[3].table, s[1].table);
	assert_string_equal(s[3].key[1], "b");
	for (int i = 0; i < n; i++)
		pg_spec_free(&s[i]);
	free(s);
}

static void invalid_entries(void **state)
{
	static const char *const bad[] = {"x", "a=t:id", "a=s.t", "=s.t:id", "a=s.t:", "a=.t:id",
		"a=s.:id", "a=s.t:id,", "a/b=s.t:id", "dead=s.t:id", "/q/dead=s.t:id",
		"ok=s.t:id;a=b", "a=s.t:id b=s.u:id", "a=s.t:id,b=s.u:id", "/a/=s.t:id, /b/=s.u:id",
		"a=s.t:id;/q/a=s.u:id"};
	char error[256];

	assert_int_equal(rp_postgres_check("", "", error, sizeof(error)), 0);
	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++)
		if (rp_postgres_check(bad[i], "dead", error, sizeof(error)) != -EINVAL)
			fail_msg("%s was accepted", bad[i]);
}

/** The statements of one value. */
struct built {
	unsigned count;
	char sql[4][512], json[4][128];
};

static void on_statement(void *ctx, const char *sql, const char *json)
{
	struct built *b = ctx;

	assert_true(b->count < RP_ARRAY_SIZE(b->sql));
	snprintf(b->sql[b->count], sizeof(b->sql[0]), "%s", sql);
	snprintf(b->json[b->count++], sizeof(b->json[0]), "%s", json);
}

static enum pg_shape build(const char *value, struct built *b)
{
	struct pg_entry e = {.spec = {.table = "\"s\".\"t\"", .key = {"id"}, .key_count = 1}};
	struct pg_value v = {.e = &e, .value = (uint8_t *)value, .length = strlen(value)};
	char error[PG_ERROR_SIZE] = "";
	enum pg_shape shape;

	b->count = 0;
	shape = pg_statements(&v, on_statement, b, error);
	assert_true((shape == PG_SHAPE_BAD) == (error[0] != '\0'));
	assert_true((shape == PG_SHAPE_OK) == (b->count > 0));
	pg_statement_forget(&e);
	return shape;
}

static void statements(void **state)
{
	static const char *const bad[] = {
		"{\"id\":1,\"\":2}", "{}", "5", "[1]", "x", "[{\"id\":1},{}]"};
	struct built b;

	assert_int_equal(build("{\"id\":1,\"a\\\"b\":2}", &b), PG_SHAPE_OK);
	assert_string_equal(b.sql[0],
		"insert into \"s\".\"t\" (\"id\",\"a\"\"b\") select \"id\",\"a\"\"b\" from "
		"jsonb_populate_recordset(row((null::\"s\".\"t\").*)::\"s\".\"t\", $1::jsonb) on conflict "
		"(\"id\") do update set \"a\"\"b\"=excluded.\"a\"\"b\"");
	assert_string_equal(b.json[0], "[{\"id\":1,\"a\\\"b\":2}]");
	assert_int_equal(build("[{\"id\":12345678901234567890},{\"id\":2}]", &b), PG_SHAPE_OK);
	assert_non_null(strstr(b.sql[0], "do nothing"));
	assert_string_equal(b.json[0], "[{\"id\":12345678901234567890},{\"id\":2}]");
	assert_int_equal(build("[]", &b), PG_SHAPE_EMPTY);
	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++)
		assert_int_equal(build(bad[i], &b), PG_SHAPE_BAD);
}

/* Only neighbours with the same fields share a statement, and each gets its own text unchanged. */
static void statements_follow_the_fields(void **state)
{
	struct built b;

	build(" [{\"id\":1,\"a\":\"}{\"}, {\"a\":{\"x\":1},\"id\":2} ,\n"
	      "{\"id\":3,\"b\":0.12345678901234567890},{\"id\":4}] ",
		&b);
	assert_int_equal(b.count, 3);
	assert_non_null(strstr(b.sql[0], "(\"id\",\"a\") select"));
	assert_string_equal(b.json[0], "[{\"id\":1,\"a\":\"}{\"}, {\"a\":{\"x\":1},\"id\":2}]");
	assert_non_null(strstr(b.sql[1], "(\"id\",\"b\") select"));
	assert_string_equal(b.json[1], "[{\"id\":3,\"b\":0.12345678901234567890}]");
	assert_non_null(strstr(b.sql[2], "(\"id\") select"));
	assert_string_equal(b.json[2], "[{\"id\":4}]");
}

static void errors(void **state)
{
	static const char *const of_value[] = {"22P02", "23505", "21000", "42804", "44000"};
	static const char *const of_server[] = {"", "40001", "40P01", "08006", "57P01", "53300",
		"55P03", "25006", "42703", "42P01", "3F000", "2200H"};
	static const char *const of_either[] = {"42501", "P0001", "XX000", "0A000", "U0001"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(of_value); i++)
		assert_int_equal(pg_error_blame(of_value[i]), PG_BLAME_VALUE);
	for (size_t i = 0; i < RP_ARRAY_SIZE(of_server); i++)
		assert_int_equal(pg_error_blame(of_server[i]), PG_BLAME_SERVER);
	for (size_t i = 0; i < RP_ARRAY_SIZE(of_either); i++)
		assert_int_equal(pg_error_blame(of_either[i]), PG_BLAME_EITHER);
}

static void message_keys_of_etcd_keys(void **state)
{
	char message_key[RP_MESSAGE_KEY_BYTES_MAX + 1], key[400];

	pg_message_key_of((struct rp_span){(const uint8_t *)"/a/b%c", 6}, message_key);
	assert_string_equal(message_key, "%2Fa%2Fb%25c");
	memset(key, '/', sizeof(key));
	pg_message_key_of((struct rp_span){(const uint8_t *)key, sizeof(key)}, message_key);
	assert_int_equal(strlen(message_key), 255);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(entries),
		cmocka_unit_test(invalid_entries),
		cmocka_unit_test(statements),
		cmocka_unit_test(statements_follow_the_fields),
		cmocka_unit_test(errors),
		cmocka_unit_test(message_keys_of_etcd_keys),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
