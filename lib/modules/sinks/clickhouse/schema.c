/* SPDX-License-Identifier: Apache-2.0 */

/* Reads the types of a table's columns, and finds the range of each type; see schema_priv.h. */

#include <ctype.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <base/util/alloc.h>
#include <base/util/arena.h>
#include <modules/sinks/clickhouse/decimal_priv.h>
#include <modules/sinks/clickhouse/schema_priv.h>

#define TYPE_DEPTH_MAX 32
#define DAY_S 86400
/** A Time has up to 999:59:59. */
#define TIME_MAX_S (1000 * 3600 - 1)

static const struct integer_type {
	const char *name, *positive_max, *negative_max;
	bool has_names;
} integer_types[] = {
	{"UInt8", "255", "0"},
	{"UInt16", "65535", "0"},
	{"UInt32", "4294967295", "0"},
	{"UInt64", "18446744073709551615", "0"},
	{"UInt128", "340282366920938463463374607431768211455", "0"},
	{"UInt256",
		"115792089237316195423570985008687907853269984665640564039457584007913129639935",
		"0"},
	{"Int8", "127", "128"},
	{"Int16", "32767", "32768"},
	{"Int32", "2147483647", "2147483648"},
	{"Int64", "9223372036854775807", "9223372036854775808"},
	{"Int128", "170141183460469231731687303715884105727",
		"170141183460469231731687303715884105728"},
	{"Int256", "57896044618658097711785492504343953926634992332820282019728792003956564819967",
		"57896044618658097711785492504343953926634992332820282019728792003956564819968"},
	/* The server wraps an element's number before the lookup of the element. */
	{"Enum8", "127", "128", .has_names = true},
	{"Enum16", "32767", "32768", .has_names = true},
};

/** The calendar of the servers from a version on. A day is a year, a month and a day. */
static const struct calendar {
	uint32_t version;
	int last_date[3];
	int first_wide[3], last_wide[3]; /**< The range of Date32 and DateTime64. */
} calendars[] = {
	{CH_VERSION(26, 12), {2149, 6, 6}, {0, 1, 1}, {9999, 12, 31}},
	{CH_VERSION(22, 8), {2149, 6, 6}, {1900, 1, 1}, {2299, 12, 31}},
	{CH_VERSION(21, 4), {2148, 12, 31}, {1925, 1, 1}, {2282, 12, 31}},
	{0, {2105, 12, 31}, {1970, 1, 1}, {2105, 12, 31}},
};

int64_t ch_day_start_s(int year, int month, int day)
{
	return timegm(&(struct tm){.tm_year = year - 1900, .tm_mon = month - 1, .tm_mday = day});
}

static int64_t day_end_s(const int day[3])
{
	return ch_day_start_s(day[0], day[1], day[2]) + DAY_S - 1;
}

static size_t word_length(const char *text)
{
	size_t length = 0;

	while (isalnum((unsigned char)text[length]) || text[length] == '_')
		length++;
	return length;
}

static bool is_word(const char *text, const char *word)
{
	return word_length(text) == strlen(word) && strncmp(text, word, strlen(word)) == 0;
}

/* Returns the address after the quoted text at `text`. */
static const char *quoted_end(const char *text)
{
	const char *at = text + 1;

	while (*at != '\0' && *at != *text)
		at += at[0] == '\\' && at[1] != '\0' ? 2 : 1;
	return at + (*at != '\0');
}

/* Returns the argument after the one at `at`, or NULL after the last argument of a type. */
static const char *next_argument(const char *at)
{
	unsigned depth = 0;

	while (*at != '\0' && (depth > 0 || *at != ')')) {
		if (*at == ',' && depth == 0)
			return at + 1;
		depth += *at == '(';
		depth -= *at == ')';
		at = *at == '\'' || *at == '`' ? quoted_end(at) : at + 1;
	}
	return NULL;
}

/* Copies a text without the backslashes of the escapes. The caller frees the result. */
static char *unescaped(const char *text, size_t length)
{
	char *copy = rp_zalloc(length + 1), *out = copy;

	for (size_t i = 0; i < length; i++) {
		char c = text[i];

		if (c == '\\' && i + 1 < length) {
			c = text[++i];
			if (c == 'n')
				c = '\n';
			else if (c == 't')
				c = '\t';
		}
		*out++ = c;
	}
	return copy;
}

/* Appends a part to a type, which takes over `part` and `field`. `field` may be NULL. */
static void part_add(struct ch_type *type, struct ch_type part, char *field)
{
	part.field = field;
	part.field_length = field ? strlen(field) : 0;
	type->parts = rp_array_grow(
		type->parts, &type->part_capacity, type->part_count + 1, sizeof(part));
	type->parts[type->part_count++] = part;
}

/* Returns a container, or CH_KIND_OTHER if no part has a range. */
static struct ch_type pruned(struct ch_type type)
{
	for (uint32_t i = 0; i < type.part_count; i++) {
		if (type.parts[i].kind != CH_KIND_OTHER)
			return type;
	}
	ch_type_fini(&type);
	return (struct ch_type){0};
}

/* Returns the type of a date or a time, or CH_KIND_OTHER. `arguments` may be NULL. */
static struct ch_type time_parse(
	const char *text, const char *arguments, const struct ch_dialect *dialect)
{
	const struct calendar *calendar = calendars;
	struct ch_type type = {0};
	int64_t wide_min_s, wide_max_s;

	while (dialect->version < calendar->version)
		calendar++;
	wide_min_s = ch_day_start_s(
		calendar->first_wide[0], calendar->first_wide[1], calendar->first_wide[2]);
	wide_max_s = day_end_s(calendar->last_wide);

	if (is_word(text, "Date"))
		type = (struct ch_type){
			CH_KIND_DATE, "Date", .max_s = day_end_s(calendar->last_date)};
	else if (is_word(text, "Date32"))
		type = (struct ch_type){
			CH_KIND_DATE, "Date32", .min_s = wide_min_s, .max_s = wide_max_s};
	else if (is_word(text, "DateTime"))
		type = (struct ch_type){CH_KIND_DATETIME, "DateTime",
			.max_s = RP_MIN(wide_max_s, (int64_t)UINT32_MAX)};
	else if (is_word(text, "DateTime64"))
		type = (struct ch_type){CH_KIND_DATETIME, "DateTime64", .min_s = wide_min_s,
			.max_s = wide_max_s, .has_fractions = true};
	else if (is_word(text, "Time"))
		type = (struct ch_type){
			CH_KIND_TIME, "Time", .min_s = -TIME_MAX_S, .max_s = TIME_MAX_S};
	else if (is_word(text, "Time64"))
		type = (struct ch_type){CH_KIND_TIME, "Time64", .min_s = -TIME_MAX_S,
			.max_s = TIME_MAX_S, .has_fractions = true};

	type.guesses_formats = type.kind == CH_KIND_DATETIME && dialect->guesses_formats;
	type.integer_s = type.kind == CH_KIND_DATE ? DAY_S : 1;
	if (type.has_fractions && arguments && isdigit((unsigned char)*arguments)) {
		int64_t ticks_per_s = 1;

		for (int digits = *arguments - '0'; digits > 0; digits--)
			ticks_per_s *= 10;
		/* The column stores the ticks in 64 bits. */
		type.max_s = RP_MIN(type.max_s, INT64_MAX / ticks_per_s);
		type.min_s = RP_MAX(type.min_s, INT64_MIN / ticks_per_s);
		if (!dialect->counts_seconds)
			type.integer_s /= (double)ticks_per_s;
	}
	return type;
}

/* Returns a Decimal, or CH_KIND_OTHER. The server describes all its spellings as Decimal(P, S). */
static struct ch_type decimal_type_parse(const char *arguments)
{
	const char *second = next_argument(arguments);
	long precision = strtol(arguments, NULL, 10);
	long scale = second ? strtol(second, NULL, 10) : 0;

	if (scale < 0 || scale > precision || precision > CH_DECIMAL_DIGITS_MAX)
		return (struct ch_type){0};
	return (struct ch_type){
		CH_KIND_DECIMAL, "Decimal", .precision = (int)precision, .scale = (int)scale};
}

static struct ch_type type_parse(
	const char *text, const struct ch_dialect *dialect, unsigned depth);

/* Returns a type with one part for each argument. The parts of a tuple may have names. */
static struct ch_type container_parse(
	enum ch_kind kind, const char *arguments, const struct ch_dialect *dialect, unsigned depth)
{
	struct ch_type type = {.kind = kind};

	for (const char *at = arguments; at; at = next_argument(at)) {
		char *field = NULL;

		at += strspn(at, " \n");
		if (*at == '`' && at[1] != '\0') {
			field = unescaped(at + 1, (size_t)(quoted_end(at) - at) - 2);
			at = quoted_end(at);
		} else if (at[word_length(at)] == ' ') {
			field = unescaped(at, word_length(at));
			at += word_length(at);
		}
		part_add(&type, type_parse(at, dialect, depth + 1), field);
	}
	return pruned(type);
}

static struct ch_type type_parse(const char *text, const struct ch_dialect *dialect, unsigned depth)
{
	const char *arguments;

	if (!text || depth > TYPE_DEPTH_MAX)
		return (struct ch_type){0};
	text += strspn(text, " \n");
	arguments = text[word_length(text)] == '(' ? text + word_length(text) + 1 : NULL;
	if (is_word(text, "Nullable")) {
		struct ch_type type = type_parse(arguments, dialect, depth + 1);

		type.refuses_null = false;
		return type;
	}
	if (is_word(text, "LowCardinality"))
		return type_parse(arguments, dialect, depth + 1);
	if (is_word(text, "SimpleAggregateFunction") && arguments)
		return type_parse(next_argument(arguments), dialect, depth + 1);
	if (is_word(text, "Array"))
		return container_parse(CH_KIND_ARRAY, arguments, dialect, depth);
	if (is_word(text, "Map"))
		return container_parse(CH_KIND_MAP, arguments, dialect, depth);
	if (is_word(text, "Tuple"))
		return container_parse(CH_KIND_TUPLE, arguments, dialect, depth);
	if (is_word(text, "Nested")) {
		struct ch_type array = {.kind = CH_KIND_ARRAY};

		part_add(&array, container_parse(CH_KIND_TUPLE, arguments, dialect, depth), NULL);
		return pruned(array);
	}
	if (is_word(text, "Decimal") && arguments)
		return decimal_type_parse(arguments);
	if (is_word(text, "BFloat16"))
		return (struct ch_type){CH_KIND_FLOAT, "BFloat16"};
	if (is_word(text, "Float32"))
		return (struct ch_type){CH_KIND_FLOAT, "Float32"};
	if (is_word(text, "Float64"))
		return (struct ch_type){CH_KIND_DOUBLE, "Float64"};
	for (size_t i = 0; i < RP_ARRAY_SIZE(integer_types); i++) {
		const struct integer_type *t = &integer_types[i];

		if (is_word(text, t->name))
			return (struct ch_type){CH_KIND_INTEGER, t->name,
				.positive_max = t->positive_max, .negative_max = t->negative_max,
				.max_digits = strlen(t->positive_max), .has_names = t->has_names,
				.refuses_null = t->has_names};
	}
	return time_parse(text, arguments, dialect);
}

struct ch_type ch_schema_parse(const char *description, const struct ch_dialect *dialect)
{
	struct ch_type table = {.kind = CH_KIND_TUPLE};

	/* Each line begins with a column's name, its type, and the kind of its default. */
	for (const char *line = description; *line != '\0';) {
		size_t name_length = strcspn(line, "\t\n");
		const char *at = line + name_length + (line[name_length] == '\t');
		size_t type_length = strcspn(at, "\t\n");
		char *type = unescaped(at, type_length);
		struct ch_type column = type_parse(type, dialect, 0);

		if (at[type_length] == '\t' && word_length(at + type_length + 1) > 0)
			column.refuses_null = false;
		part_add(&table, column, unescaped(line, name_length));
		free(type);
		line = at + strcspn(at, "\n");
		line += *line == '\n';
	}
	return pruned(table);
}

void ch_type_fini(struct ch_type *type)
{
	for (uint32_t i = 0; i < type->part_count; i++)
		ch_type_fini(&type->parts[i]);
	free(type->parts);
	free(type->field);
}
