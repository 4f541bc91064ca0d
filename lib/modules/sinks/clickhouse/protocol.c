/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The text formats of ClickHouse's HTTP interface: quoted table names, and request URLs with
 * their settings. This file does no I/O.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <curl/curl.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <modules/sinks/clickhouse/clickhouse_priv.h>

static const char *const prefixes[] = {"ch:", "clickhouse:"};

/*
 * Returns the queue name without its prefix. The data pointer is NULL if the name has no ClickHouse
 * prefix.
 */
static struct rp_span name_rest(struct rp_span name)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(prefixes); i++) {
		size_t n = strlen(prefixes[i]);

		if (name.length >= n && memcmp(name.data, prefixes[i], n) == 0)
			return (struct rp_span){name.data + n, name.length - n};
	}
	return (struct rp_span){0};
}

static char *quote(char *at, struct rp_span name)
{
	*at++ = '`';
	for (size_t i = 0; i < name.length; i++) {
		if (name.data[i] == '`' || name.data[i] == '\\')
			*at++ = '\\';
		*at++ = (char)name.data[i];
	}
	*at++ = '`';
	return at;
}

char *ch_table_of(struct rp_span name, const char *database)
{
	struct rp_span table = name_rest(name);
	struct rp_span db = {(const uint8_t *)database, strlen(database)};
	const uint8_t *dot = table.length ? memchr(table.data, '.', table.length) : NULL;
	char *text, *at;

	if (dot) {
		db = (struct rp_span){table.data, (size_t)(dot - table.data)};
		table.length -= db.length + 1;
		table.data = dot + 1;
	}
	if (db.length == 0 || table.length == 0 || memchr(db.data, 0, db.length) ||
		memchr(table.data, 0, table.length))
		return NULL;
	at = text = rp_zalloc(2 * (db.length + table.length) + 6);
	at = quote(at, db);
	*at++ = '.';
	quote(at, table);
	return text;
}

static char *url_part(CURLU *u, CURLUPart part, unsigned flags)
{
	char *text = NULL, *copy = NULL;

	if (curl_url_get(u, part, &text, flags) == CURLUE_OK)
		copy = strdup(text);
	curl_free(text);
	return copy;
}

int ch_url_parse(const char *text, char **url, char **user, char **password)
{
	CURLU *u = curl_url();
	char *scheme;
	bool ok;

	RP_ASSERT(u != NULL);
	*url = *user = *password = NULL;
	ok = curl_url_set(u, CURLUPART_URL, text, 0) == CURLUE_OK;
	scheme = ok ? url_part(u, CURLUPART_SCHEME, 0) : NULL;
	ok = scheme && (strcmp(scheme, "http") == 0 || strcmp(scheme, "https") == 0);
	free(scheme);
	if (ok) {
		*user = url_part(u, CURLUPART_USER, CURLU_URLDECODE);
		*password = url_part(u, CURLUPART_PASSWORD, CURLU_URLDECODE);
		curl_url_set(u, CURLUPART_USER, NULL, 0);
		curl_url_set(u, CURLUPART_PASSWORD, NULL, 0);
		*url = url_part(u, CURLUPART_URL, 0);
		/* After an unencoded / in the password, the user looks like the host. */
		ok = *url != NULL && (*user || !strchr(*url, '@'));
	}
	curl_url_cleanup(u);
	return ok ? 0 : -EINVAL;
}

static void query_add(CURLU *u, const char *name, const char *value)
{
	char *pair;

	RP_ASSERT(asprintf(&pair, "%s=%s", name, value) >= 0);
	/* libcurl encodes everything except the first '='. */
	RP_ASSERT(curl_url_set(u, CURLUPART_QUERY, pair, CURLU_APPENDQUERY | CURLU_URLENCODE) ==
		  CURLUE_OK);
	free(pair);
}

static CURLU *url_begin(const struct rp_clickhouse *c)
{
	CURLU *u = curl_url();

	RP_ASSERT(u != NULL && curl_url_set(u, CURLUPART_URL, c->url, 0) == CURLUE_OK);
	return u;
}

static char *url_end(CURLU *u)
{
	char *text = url_part(u, CURLUPART_URL, 0);

	RP_ASSERT(text != NULL);
	curl_url_cleanup(u);
	return text;
}

/* ---- Settings ---- */

#define SKIP_UNKNOWN_FIELDS "input_format_skip_unknown_fields"
#define SKIP_UNKNOWN_KEYS "input_format_json_ignore_unknown_keys_in_named_tuple"
/* The detection returns these names only if they give a server its struct ch_dialect. */
#define TIME_FORMAT "date_time_input_format"
#define TIME_IN_TICKS "input_format_read_datetime_number_as_raw_value"

/** The settings of an insert. A server refuses a setting that it does not know. */
static const struct insert_setting {
	const char *name;
	const char *value; /**< NULL stands for the batch's token. */
	bool is_optional;  /**< Only newer servers have the setting. */
	bool is_default;   /**< A value in the configured URL takes precedence. */
} insert_settings[] = {
	/* The batch is a single block, so that a parse error stores no row. */
	{"max_insert_block_size", "100000000"},
	{"input_format_parallel_parsing", "0", .is_optional = true},
	/* The server must not drop a field or a row in silence. */
	{SKIP_UNKNOWN_FIELDS, "0", .is_default = true},
	{SKIP_UNKNOWN_KEYS, "0", .is_optional = true, .is_default = true},
	{"input_format_allow_errors_num", "0", .is_default = true},
	{"input_format_allow_errors_ratio", "0", .is_default = true},
	/* An asynchronous insert would otherwise be confirmed before it is parsed and stored. */
	{"wait_for_async_insert", "1", .is_optional = true},
	{"wait_for_async_insert_timeout", "600", .is_optional = true, .is_default = true},
	/* A backlog can span any number of partitions, and halves would only create more parts. */
	{"max_partitions_per_insert_block", "0", .is_optional = true, .is_default = true},
	{"insert_deduplication_token", NULL, .is_optional = true},
};

/* Returns the start of the parameter `name` in the query of a URL, or NULL. */
static char *parameter_find(char *query, const char *name)
{
	size_t length = strlen(name);

	for (char *at = query; at && (at = strstr(at, name)); at += length)
		if ((at == query || at[-1] == '&') && at[length] == '=')
			return at;
	return NULL;
}

/* Removes each occurrence of the parameter `name` from the query of a URL, which may be NULL. */
static void parameter_remove(char *query, const char *name)
{
	char *at;

	while ((at = parameter_find(query, name))) {
		const char *rest = at + strcspn(at, "&");

		rest += *rest == '&';
		memmove(at, rest, strlen(rest) + 1);
	}
}

/* Returns true if the configured URL decides about a setting. `query` may be NULL. */
static bool is_chosen(char *query, const struct insert_setting *setting)
{
	const char *skips = parameter_find(query, SKIP_UNKNOWN_FIELDS);

	/* A user who lets the server skip fields also means those of a tuple. */
	if (strcmp(setting->name, SKIP_UNKNOWN_KEYS) == 0 && skips &&
		!strchr("0fF", skips[strlen(SKIP_UNKNOWN_FIELDS "=")]))
		return true;
	return setting->is_default && parameter_find(query, setting->name);
}

char *ch_insert_url(const struct rp_clickhouse *c, const char *table, const char *token)
{
	CURLU *u = url_begin(c);
	char *given = url_part(u, CURLUPART_QUERY, 0);
	char *insert = rp_format("INSERT INTO %s FORMAT JSONEachRow", table);

	for (size_t i = 0; i < RP_ARRAY_SIZE(insert_settings); i++)
		if (!insert_settings[i].is_default)
			parameter_remove(given, insert_settings[i].name);
	curl_url_set(u, CURLUPART_QUERY, given && given[0] ? given : NULL, 0);
	query_add(u, "query", insert);
	for (size_t i = 0; i < RP_ARRAY_SIZE(insert_settings); i++) {
		const struct insert_setting *setting = &insert_settings[i];
		bool is_known = !setting->is_optional || (c->settings & (1u << i));

		if (is_known && !is_chosen(given, setting))
			query_add(u, setting->name, setting->value ?: token);
	}
	free(insert);
	free(given);
	return url_end(u);
}

char *ch_describe_url(const struct rp_clickhouse *c, const char *table)
{
	CURLU *u = url_begin(c);
	char *query = rp_format("DESCRIBE TABLE %s FORMAT TabSeparated", table);

	query_add(u, "query", query);
	free(query);
	return url_end(u);
}

char *ch_detection_url(const struct rp_clickhouse *c)
{
	CURLU *u = url_begin(c);
	char *query = NULL;
	size_t length;
	FILE *f = open_memstream(&query, &length);

	RP_ASSERT(f != NULL);
	fputs("SELECT name FROM system.settings WHERE name IN (", f);
	for (size_t i = 0; i < RP_ARRAY_SIZE(insert_settings); i++)
		fprintf(f, "%s'%s'", i > 0 ? ", " : "", insert_settings[i].name);
	fputs(") OR (name = '" TIME_FORMAT "' AND value != 'basic')", f);
	fputs(" OR (name = '" TIME_IN_TICKS "' AND value IN ('0', 'false'))", f);
	fputs(" UNION ALL SELECT version() AS name FORMAT TabSeparated", f);
	fclose(f);
	query_add(u, "query", query);
	free(query);
	return url_end(u);
}

static bool line_is(const char *line, const char *name)
{
	return strcspn(line, "\n") == strlen(name) && strncmp(line, name, strlen(name)) == 0;
}

bool ch_settings_parse(
	const struct ch_http_response *a, uint32_t *settings, struct ch_dialect *dialect)
{
	const char *line = a->body;

	if (!ch_response_is_ok(a) || strstr(line, "Exception"))
		return false;
	*settings = 0;
	*dialect = (struct ch_dialect){0};
	while (*line != '\0') {
		size_t length = strcspn(line, "\n");
		char *end;
		unsigned long major = strtoul(line, &end, 10);

		if (*end == '.')
			dialect->version = (uint32_t)CH_VERSION(major, strtoul(end + 1, NULL, 10));
		dialect->guesses_formats |= line_is(line, TIME_FORMAT);
		dialect->counts_seconds |= line_is(line, TIME_IN_TICKS);
		for (size_t i = 0; i < RP_ARRAY_SIZE(insert_settings); i++) {
			if (line_is(line, insert_settings[i].name))
				*settings |= 1u << i;
		}
		line += length + (line[length] == '\n');
	}
	return true;
}
