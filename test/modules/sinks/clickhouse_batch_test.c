/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the parts of the ClickHouse sink that do no I/O: table names, URLs, error codes and
 * batches.
 */

#include <setjmp.h>
#include <stdarg.h>
#include <errno.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include <modules/sinks/clickhouse/clickhouse_priv.h>

static struct rp_span text(const char *s)
{
	return (struct rp_span){(const uint8_t *)s, strlen(s)};
}

static void tables(void **state)
{
	static const struct {
		const char *queue, *table;
	} cases[] = {
		{"ch:t", "`def`.`t`"},
		{"clickhouse:t", "`def`.`t`"},
		{"ch:d.t", "`d`.`t`"},
		{"ch:a b.c`d\\e", "`a b`.`c\\`d\\\\e`"},
		{"ch:", NULL},
		{"ch:.t", NULL},
		{"ch:d.", NULL},
		{"other", NULL},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		char *table = ch_table_of(text(cases[i].queue), "def");

		if (cases[i].table)
			assert_string_equal(table, cases[i].table);
		else
			assert_null(table);
		free(table);
	}
}

static void urls(void **state)
{
	const struct ch_http_response login_page = {.status = 200, .body = "<html>"};
	const struct ch_http_response settings = {.status = 200,
		.has_own_header = true,
		.body = "insert_deduplication_token\ninput_format_parallel_parsing\nwait_for_async_insert\n"
			"date_time_input_format\n24.8.1.5\n"};
	struct rp_clickhouse c = {0};
	char *url;

	assert_int_equal(
		ch_url_parse("http://u%40x:p%3Aq@127.0.0.1:8123", &c.url, &c.user, &c.password), 0);
	assert_string_equal(c.user, "u@x");
	assert_string_equal(c.password, "p:q");
	assert_false(ch_settings_parse(&login_page, &c.settings, &c.dialect));
	assert_true(ch_settings_parse(&settings, &c.settings, &c.dialect));
	assert_int_equal(c.dialect.version, CH_VERSION(24, 8));
	assert_true(c.dialect.guesses_formats && !c.dialect.counts_seconds);
	url = ch_insert_url(&c, "`d`.`t&x`", "tok");
	assert_string_equal(url,
		"http://127.0.0.1:8123/?query=INSERT+INTO+%60d%60.%60t%26x%60+FORMAT+JSONEachRow&"
		"max_insert_block_size=100000000&input_format_parallel_parsing=0&"
		"input_format_skip_unknown_fields=0&input_format_allow_errors_num=0&"
		"input_format_allow_errors_ratio=0&wait_for_async_insert=1&insert_deduplication_token=tok");
	free(url);
	free(c.url);
	/* The configured URL may let the server skip fields, but not confirm an insert early. */
	c.url = strdup("http://h/?wait_for_async_insert=0&input_format_skip_unknown_fields=1");
	url = ch_insert_url(&c, "t", "tok");
	assert_non_null(strstr(url, "/?input_format_skip_unknown_fields=1&query="));
	assert_null(strstr(url, "input_format_skip_unknown_fields=0"));
	assert_null(strstr(url, "wait_for_async_insert=0"));
	assert_non_null(strstr(url, "wait_for_async_insert=1"));
	free(url);
	free(c.url);
	free(c.user);
	free(c.password);
	assert_int_equal(ch_url_parse("ftp://h", &c.url, &c.user, &c.password), -EINVAL);
	assert_int_equal(ch_url_parse("", &c.url, &c.user, &c.password), -EINVAL);
	free(c.user);
	free(c.password);
}

static void outcomes(void **state)
{
	static const struct {
		long status;
		const char *body;
		enum ch_outcome outcome;
	} cases[] = {
		{200, "", CH_OUTCOME_DONE},
		{0, "", CH_OUTCOME_UNKNOWN},
		{200, "<html>Please log in</html>", CH_OUTCOME_UNKNOWN},
		{408, "Code: 159. DB::Exception: Timeout exceeded", CH_OUTCOME_UNKNOWN},
		{413, "too large", CH_OUTCOME_UNCLEAR},
		{500, "Code: 252. DB::Exception: Too many parts (3001)", CH_OUTCOME_RETRY},
		{500, "Code: 252. DB::Exception: Too many partitions for", CH_OUTCOME_UNCLEAR},
		{500, "Code: 395. DB::Exception: Value passed to 'throwIf'", CH_OUTCOME_UNCLEAR},
		{400, "Code: 6. DB::Exception: x: while pushing to view v", CH_OUTCOME_UNCLEAR},
		{500, "Code: 27, e.displayText() = DB::Exception: Cannot parse input",
			CH_OUTCOME_INVALID_ROW},
		{400, "Code: 117. DB::Exception: Unknown field found", CH_OUTCOME_NO_COLUMN},
		{400, "Code: 117. DB::Exception: Duplicate field found", CH_OUTCOME_INVALID_ROW},
		{404, "Code: 60, e.displayText() = DB::Exception: Table x doesn't exist",
			CH_OUTCOME_RETRY},
		{500, "Code: 241, e.displayText() = DB::Exception: Memory limit",
			CH_OUTCOME_TOO_LARGE},
		{200, "Code: 33, e.displayText() = DB::Exception: Cannot read all data",
			CH_OUTCOME_INVALID_ROW},
		{502, "bad gateway", CH_OUTCOME_UNKNOWN},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		const struct ch_http_response a = {.status = cases[i].status,
			.error = "",
			.body = cases[i].body,
			.has_own_header = true};

		assert_int_equal(ch_outcome_of(&a), cases[i].outcome);
	}
	assert_int_equal(ch_outcome_of(&(struct ch_http_response){.status = 200, .body = ""}),
		CH_OUTCOME_UNKNOWN);
}

static void batches_halve_down_to_the_row(void **state)
{
	struct ch_queue q = {.generation = 1};
	struct ch_batch *b, *half;
	char value[16];

	rp_list_init(&q.batches);
	b = ch_batch_new(&q);
	rp_list_push_back(&q.batches, &b->node);
	for (unsigned i = 0; i < 7; i++) {
		snprintf(value, sizeof(value), "{\"id\":%u}", i);
		ch_batch_add(b, i, text(value));
	}
	q.pending = 7;
	q.pending_bytes = b->body.length;
	assert_int_equal(b->body.length, 7 * 9);
	ch_batch_halve(b);
	assert_int_equal(b->count, 3);
	assert_memory_equal(b->body.data, "{\"id\":0}\n{\"id\":1}\n{\"id\":2}\n", b->body.length);
	half = rp_list_entry(b->node.next, struct ch_batch, node);
	assert_int_equal(half->count, 4);
	assert_int_equal(half->rows[0].message_id, 3);
	assert_memory_equal(half->body.data, "{\"id\":3}\n", 9);
	half->rows[1].withdrawn = true;
	half->withdrawn = 1;
	ch_batch_remove_withdrawn(half);
	assert_int_equal(half->count, 3);
	assert_memory_equal(
		half->body.data, "{\"id\":3}\n{\"id\":5}\n{\"id\":6}\n", half->body.length);
	assert_int_equal(q.pending, 6);
	assert_int_equal(q.pending_bytes, 6 * 9);
	ch_batch_free(half);
	ch_batch_free(b);
}

static void token_depends_on_queue_and_rows(void **state)
{
	struct rp_clickhouse c = {.node = 5};
	struct ch_queue q = {.c = &c, .name_length = 4, .name = "ch:t"};
	struct ch_batch *a = ch_batch_new(&q), *b = ch_batch_new(&q);
	char one[96], two[96];

	ch_batch_add(a, 1, text("{}"));
	ch_batch_add(a, 2, text("{}"));
	ch_batch_add(b, 1, text("{}"));
	ch_batch_add(b, 2, text("{}"));
	ch_batch_token(a, one, sizeof(one));
	ch_batch_token(b, two, sizeof(two));
	assert_string_equal(one, two);
	ch_batch_add(b, 3, text("{}"));
	ch_batch_token(b, two, sizeof(two));
	assert_string_not_equal(one, two);
	q.name[3] = 'u';
	ch_batch_token(a, two, sizeof(two));
	assert_string_not_equal(one, two);
	ch_batch_free(a);
	ch_batch_free(b);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(tables),
		cmocka_unit_test(urls),
		cmocka_unit_test(outcomes),
		cmocka_unit_test(batches_halve_down_to_the_row),
		cmocka_unit_test(token_depends_on_queue_and_rows),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
