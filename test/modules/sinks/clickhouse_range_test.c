/* SPDX-License-Identifier: Apache-2.0 */

/* Tests the ClickHouse sink's check of rows against the ranges of their columns. */

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <base/util/alloc.h>
#include <modules/sinks/clickhouse/row_priv.h>
#include <modules/sinks/clickhouse/schema_priv.h>

static const struct ch_dialect oldest = {CH_VERSION(18, 16)}, basic = {CH_VERSION(24, 8)};
static const struct ch_dialect newest = {
	CH_VERSION(26, 12), .guesses_formats = true, .counts_seconds = true};

/* Returns the column of the first misfit, or "". The rows have no terminator, as in a batch. */
static const char *misfit_of(
	const char *description, const struct ch_dialect *dialect, const char *rows)
{
	static char column[64];
	struct ch_type schema = ch_schema_parse(description, dialect);
	uint8_t *copy = rp_zalloc(strlen(rows));
	const struct rp_span span = {
		copy, (size_t)((uint8_t *)mempcpy(copy, rows, strlen(rows)) - copy)};
	struct ch_misfit misfit;

	column[0] = '\0';
	if (ch_row_classify(span) == CH_ROW_OBJECT && !ch_rows_fit(&schema, span, &misfit))
		strncat(column, misfit.column, sizeof(column) - 1);
	ch_type_fini(&schema);
	free(copy);
	return column;
}

static void values(void **state)
{
	static const struct {
		const struct ch_dialect *dialect;
		const char *type, *good, *bad;
	} cases[] = {
		{&oldest, "UInt8", "0255", "+256"},
		{&oldest, "UInt8", "true", "\"256\""},
		{&oldest, "Int64", "-9223372036854775808", "9223372036854775808"},
		{&oldest, "LowCardinality(Nullable(UInt8))", "null", "-1"},
		{&oldest, "SimpleAggregateFunction(sum, UInt8)", "1", "256"},
		{&oldest, "Tuple(Enum8(\\'a,)\\' = 1), UInt8)", "[\"a,)\", 200]", "[\"a,)\", 300]"},
		{&oldest, "Enum8(\\'404\\' = 1)", "\"404\"", "404"},
		{&oldest, "Enum8(\\'null\\' = 1)", "\"null\"", "null"},
		{&oldest, "Nullable(Enum8(\\'a\\' = 1))", "null", "300"},
		{&oldest, "Enum8(\\'a\\' = 1)\tDEFAULT", "null", "300"},
		{&oldest, "Array(Enum8(\\'a\\' = 1))\tDEFAULT", "null", "[null]"},
		{&oldest, "Float32", "3.4028235e38", "1e39"},
		{&oldest, "Float32", "\"-Infinity\"", "-1000000000000000000000000000000000000000"},
		{&oldest, "Float64", "1e308", "\"1E+309\""},
		{&oldest, "Decimal(4, 2)", "99.994", "99.995"},
		{&oldest, "Decimal(4, 2)", "0e99", "1e99999999999999999999"},
		{&oldest, "Date", "\"0000-00-00\"", "\"2106-01-01\""},
		{&oldest, "Date", "\"2026\\/1\\/5\"", "\"2026-13-01\""},
		{&oldest, "DateTime", "\"1799000000\"", "\"1799000000000\""},
		{&oldest, "DateTime", "\"2026-01-05 23:59:59\"", "\"2026-01-05 25:00:00\""},
		{&basic, "Date32", "\"1900-01-01\"", "\"1899-12-31\""},
		{&basic, "Date", "\"20260105\"", "\"22000105\""},
		{&basic, "DateTime64(3)", "1799000000000", "1799000000000000"},
		{&basic, "DateTime64(3)", "1799000000.5", "1799000000000.5"},
		{&basic, "DateTime64(9)", "1799000000000000000", "9999999999999999999"},
		{&basic, "DateTime64(9, \\'UTC\\')", "\"2262-01-01 00:00:00\"",
			"\"2263-01-01 00:00:00\""},
		{&newest, "DateTime64(3)", "\"1799000000000\"", "1799000000000"},
		{&newest, "DateTime", "\"2026-01-05T10:00:00.999+02:00\"",
			"\"0000-00-00 00:00:00\""},
		{&newest, "DateTime", "\"20260105100000\"", "\"05/01/2200 10:00:00\""},
		{&newest, "Nested(\\n    a String,\\n    b UInt8)", "[{\"a\": 300}]",
			"[{}, {\"b\": 300}]"},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		char *description = rp_format("v\t%s\t\t\n", cases[i].type);
		char *good = rp_format("{\"v\":%s}", cases[i].good);
		char *bad = rp_format("{\"v\":%s}", cases[i].bad);

		if (misfit_of(description, cases[i].dialect, good)[0] != '\0')
			fail_msg("%s refuses %s", cases[i].type, good);
		if (misfit_of(description, cases[i].dialect, bad)[0] == '\0')
			fail_msg("%s accepts %s", cases[i].type, bad);
		free(description);
		free(good);
		free(bad);
	}
}

static void decimals_are_rounded(void **state)
{
	static const char *const cases[][3] = {
		{"Decimal(10, 2)", "0.7999999999999999", "0.80"},
		{"Decimal(10, 2)", "\"-1.005\"", "\"-1.01\""},
		{"Decimal(10, 2)", "999.995", "1000.00"},
		{"Decimal(10, 2)", "5e-3", "0.01"},
		{"Decimal(10, 2)", "0.0009", "0.00"},
		{"Decimal(10, 2)", "0.123456E+3", "123.46"},
		{"Decimal(10, 2)", "1.500", "1.500"},
		{"Decimal(10, 2)", "1.555x", "1.555x"},
		{"Decimal(2, 2)", "0.125", "0.13"},
		{"Decimal(38, 0)", "12345678901234567890123456789.5",
			"12345678901234567890123456790"},
		{"Array(Nullable(Decimal(9, 1)))", "[0.25, null, 2, 0.24]", "[0.3, null, 2, 0.2]"},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		char *description = rp_format("v\t%s\n", cases[i][0]);
		char *sent = rp_format("{\"v\":%s,\"w\":0.125}", cases[i][1]);
		char *wanted = rp_format("{\"v\":%s,\"w\":0.125}", cases[i][2]);
		struct ch_type schema = ch_schema_parse(description, &newest);
		struct rp_bytebuf out = {0};

		ch_rows_round(&schema, rp_span_of(sent), &out);
		rp_bytebuf_append(&out, "", 1);
		assert_string_equal((const char *)out.data, wanted);
		rp_bytebuf_free(&out);
		ch_type_fini(&schema);
		free(description);
		free(sent);
		free(wanted);
	}
}

static const char table[] =
	"text\tString\nid\tUInt8\nID\tUInt16\nn.a\tArray(UInt8)\n\xc3\xbc\tMap(Date, Tuple(a Int8))\n";

static void each_field_finds_its_column(void **state)
{
	static const char *const cases[][2] = {
		{"{\"ID\": 300, \"text\": \"\\\", \\\"id\\\": 300\", \"id\": 3}", ""},
		{"{\"other\": {\"id\": [300, \"]\"]}, \"text\": {\"id\": 300}}", ""},
		{"{\"other\": {\"id\": [1, \"]\"]}, \"id\": 300}", "id"},
		{"{\"id\": 1}\n{\"id\": 2} { \"id\" : 300 }", "id"},
		{"{\"N.A\": [1, 300]}", "n.a"},
		{"{\"\\u00fc\": {\"2026-01-05\": {\"a\": 300}}}", "\xc3\xbc"},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++)
		assert_string_equal(misfit_of(table, &newest, cases[i][0]), cases[i][1]);
}

/* The sanitizers watch these scans, which must also end. */
static void damaged_rows_and_descriptions_are_harmless(void **state)
{
	static const char row[] =
		"{\"id\":1,\"n.a\":[2],\"\\u00fc\":{\"2026-01-05\":{\"a\":3}},\"x\":[\"4\"]}";
	static const char marks[] = "{}[]\"\\,:()`'\t\n 9";

	for (const char *mark = marks; *mark != '\0'; mark++) {
		for (size_t at = 0; at < sizeof(table) - 1; at++) {
			char damaged_table[sizeof(table)], damaged_row[sizeof(row)];

			memcpy(damaged_table, table, sizeof(table));
			memcpy(damaged_row, row, sizeof(row));
			damaged_table[at] = damaged_row[at % (sizeof(row) - 1)] = *mark;
			misfit_of(table, &newest, damaged_row);
			assert_string_equal(misfit_of(damaged_table, &newest, row), "");
			damaged_table[at + 1] = '\0';
			assert_string_equal(misfit_of(damaged_table, &newest, row), "");
		}
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(values),
		cmocka_unit_test(decimals_are_rounded),
		cmocka_unit_test(each_field_finds_its_column),
		cmocka_unit_test(damaged_rows_and_descriptions_are_harmless),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
