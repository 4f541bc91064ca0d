/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Checks the values in a message against the ranges of their columns; see schema_priv.h.
 *
 * The scan runs for every row, so it builds no tree. row.c has checked the brackets and the quotes,
 * and the server judges the rest of the syntax.
 */

#include <math.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include <jansson.h>

#include <base/util/alloc.h>
#include <modules/sinks/clickhouse/decimal_priv.h>
#include <modules/sinks/clickhouse/schema_priv.h>

/** No date, time or floating-point number is longer. */
#define TIME_BYTES_MAX 64
/** The digits of today's Unix time. Milliseconds have three more. */
#define UNIX_TIME_DIGITS 10
/** Every floating-point type stores a number of this many digits. */
#define FLOAT_SAFE_DIGITS 38

/** The rest of a message. */
struct cursor {
	const uint8_t *at, *end;
	struct ch_misfit *misfit;
	struct rp_bytebuf *out; /**< Receives the rounded rows, or is NULL. */
	const uint8_t *copied;	/**< The end of the text that `out` has. */
};

/** A string without its quotes, or a number or a word. */
struct token {
	struct rp_span text;
	bool is_quoted;
};

static inline bool is_digit(uint8_t c)
{
	return c >= '0' && c <= '9';
}

/* ---- Integers ---- */

static bool integer_fits(const struct ch_type *type, struct rp_span text)
{
	const uint8_t *at = text.data, *end = at + text.length;
	const char *max = type->positive_max;
	size_t digits = 0, max_digits;

	if (text.length > 0 && text.length < type->max_digits && *at != '-')
		return true;
	if (at < end && (*at == '-' || *at == '+')) {
		if (*at == '-')
			max = type->negative_max;
		at++;
	}
	while (at < end && *at == '0')
		at++;
	while (at + digits < end && is_digit(at[digits]))
		digits++;
	max_digits = strlen(max);
	if (digits != max_digits)
		return digits < max_digits;
	return memcmp(at, max, digits) <= 0;
}

/* ---- Fractions ---- */

/* Returns false for a finite number that would become infinite. */
static bool float_fits(const struct ch_type *type, struct rp_span text)
{
	bool is_plain = text.length <= FLOAT_SAFE_DIGITS, fits;
	char *copy;

	/* A negative exponent only makes the number smaller. */
	for (size_t i = 0; is_plain && i + 1 < text.length; i++)
		is_plain = (text.data[i] != 'e' && text.data[i] != 'E') || text.data[i + 1] == '-';
	if (is_plain)
		return true;
	copy = memcpy(rp_zalloc(text.length + 1), text.data, text.length);
	if (type->kind == CH_KIND_FLOAT)
		fits = !isinf(strtof(copy, NULL));
	else
		fits = !isinf(strtod(copy, NULL));
	free(copy);
	return fits;
}

/* Checks a decimal, and replaces it in the cursor's output if the decimal needs rounding. */
static bool decimal_scan(struct cursor *c, const struct ch_type *type, struct rp_span text)
{
	char rounded[CH_DECIMAL_BYTES];
	enum ch_decimal_fit fit = ch_decimal_round(text, type->precision, type->scale, rounded);

	if (fit != CH_DECIMAL_ROUNDED)
		return fit == CH_DECIMAL_UNCHANGED;
	c->misfit->needs_rounding = true;
	if (c->out) {
		rp_bytebuf_append(c->out, c->copied, (size_t)(text.data - c->copied));
		rp_bytebuf_append(c->out, rounded, strlen(rounded));
		c->copied = text.data + text.length;
	}
	return true;
}

/* ---- Dates and times ---- */

static bool seconds_fit(const struct ch_type *type, double seconds)
{
	return seconds >= (double)type->min_s && seconds < (double)type->max_s + 1;
}

/** The runs of digits in a text, such as the year, the month and the day. */
struct numbers {
	unsigned count;
	int64_t values[6];
	unsigned digits[6];
};

static struct numbers numbers_of(const char *text)
{
	struct numbers n = {0};

	while (*text != '\0' && n.count < RP_ARRAY_SIZE(n.values)) {
		unsigned digits = 0;
		int64_t value = 0;

		/* A longer number stays too large for any part of a date. */
		for (; is_digit((uint8_t)text[digits]); digits++) {
			if (digits < UNIX_TIME_DIGITS)
				value = value * 10 + (text[digits] - '0');
		}
		text += digits ?: 1;
		n.values[n.count] = value;
		n.digits[n.count] = digits;
		n.count += digits > 0;
	}
	return n;
}

static int64_t days_in_month(int64_t year, int64_t month)
{
	static const uint8_t days[] = {31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
	bool is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);

	return days[month - 1] + (month == 2 && is_leap);
}

/*
 * Judges a year, a month, a day and a time of day, without their time zone. The server would take
 * 30 February for a day in March.
 */
static bool calendar_fits(const struct ch_type *type, const int64_t v[6])
{
	/* The servers that write their zero in this way also read it. */
	if (v[0] == 0 && v[1] == 0 && v[2] == 0)
		return !type->guesses_formats;
	if (v[1] < 1 || v[1] > 12 || v[2] < 1 || v[2] > days_in_month(v[0], v[1]))
		return false;
	if (v[3] > 24 || v[4] > 59 || v[5] > 60)
		return false;
	/* Every type has these years, which saves the conversion. */
	if (v[0] >= 1970 && v[0] <= 2105)
		return true;
	return seconds_fit(type, (double)(ch_day_start_s((int)v[0], (int)v[1], (int)v[2]) +
					  v[3] * 3600 + v[4] * 60 + v[5]));
}

/* Judges a string that has only a number, which is a Unix time unless it has the form of a date. */
static bool quoted_number_fits(const struct ch_type *type, const char *text)
{
	size_t digits = strspn(text, "0123456789");
	bool may_be_date = type->kind == CH_KIND_DATE || type->guesses_formats;

	/* The text is YYYYMMDD, or that and hhmmss. */
	if (may_be_date && (digits == 8 || digits == 14)) {
		int64_t date = strtoll(text, NULL, 10) / (digits == 14 ? 1000000 : 1);

		return calendar_fits(
			type, (int64_t[6]){date / 10000, date / 100 % 100, date % 100});
	}
	/* The server recognizes milliseconds and smaller units by their length. */
	if ((type->has_fractions || type->guesses_formats) &&
		(digits == 13 || digits == 16 || digits == 19))
		return seconds_fit(type, (double)numbers_of(text).values[0]);
	return seconds_fit(type, strtod(text, NULL));
}

static bool quoted_time_fits(const struct ch_type *type, const char *text)
{
	struct numbers n = numbers_of(text);

	if (n.count > 0 && n.count <= 2 && text[strspn(text, "+-.0123456789")] == '\0')
		return quoted_number_fits(type, text);
	if (type->kind == CH_KIND_TIME)
		return n.values[0] <= type->max_s / 3600 && n.values[1] <= 59 && n.values[2] <= 59;
	if (n.count >= 3 && n.digits[0] == 4 && n.digits[1] <= 2 && n.digits[2] <= 2) {
		/* Longer numbers are a compact time of day, a fraction or an offset. */
		for (unsigned i = 3; i < n.count; i++) {
			if (n.digits[i] > 2)
				n.values[i] = 0;
		}
		return calendar_fits(type, n.values);
	}
	/* In any other format, only the year is certain. */
	for (unsigned i = 0; i < n.count; i++) {
		if (n.digits[i] == 4 || n.digits[i] == 8)
			return calendar_fits(type,
				(int64_t[6]){n.digits[i] == 8 ? n.values[i] / 10000 : n.values[i],
					1, 1});
	}
	return true;
}

static bool time_fits(const struct ch_type *type, struct token t)
{
	size_t length = RP_MIN(t.text.length, (size_t)TIME_BYTES_MAX);
	char text[TIME_BYTES_MAX + 1], *end;
	double number = 0;

	memcpy(text, t.text.data, length);
	text[length] = '\0';
	if (t.is_quoted)
		return quoted_time_fits(type, text);
	for (end = text + (*text == '-'); is_digit((uint8_t)*end); end++)
		number = number * 10 + (*end - '0');
	if (end == text)
		return true;
	if (*text == '-')
		number = -number;
	/* A number with a fraction or an exponent never counts ticks. */
	if (*end != '\0')
		return seconds_fit(
			type, strtod(text, NULL) * (type->has_fractions ? 1 : type->integer_s));
	return seconds_fit(type, number * type->integer_s) && number < (double)INT64_MAX;
}

/* ---- The scan ---- */

static inline bool is_separator(uint8_t c)
{
	return c <= ' ' || c == ',' || c == ':';
}

static inline bool is_opening(uint8_t c)
{
	return c == '{' || c == '[';
}

static inline bool is_closing(uint8_t c)
{
	return c == '}' || c == ']';
}

/* Moves to the next value. At the end of an object or an array, passes it and returns false. */
static inline bool cursor_next(struct cursor *c)
{
	const uint8_t *at = c->at;
	bool has_value;

	while (at < c->end && is_separator(*at))
		at++;
	has_value = at < c->end && !is_closing(*at);
	c->at = has_value || at == c->end ? at : at + 1;
	return has_value;
}

/* Returns the closing quote of the string whose text begins at `text`, or `end`. */
static inline const uint8_t *string_end(const uint8_t *text, const uint8_t *end)
{
	const uint8_t *quote = memchr(text, '"', (size_t)(end - text));

	if (quote && quote[-1] != '\\')
		return quote;
	while (text < end && *text != '"')
		text += *text == '\\' ? 2 : 1;
	return RP_MIN(text, end);
}

/* Passes the value at the cursor, which is no object and no array. */
static inline struct token cursor_token(struct cursor *c)
{
	const uint8_t *start = c->at, *at = start + 1;

	if (*start == '"') {
		at = string_end(at, c->end);
		c->at = RP_MIN(at + 1, c->end);
		return (struct token){{start + 1, (size_t)(at - start - 1)}, .is_quoted = true};
	}
	while (at < c->end && !is_separator(*at) && !is_closing(*at))
		at++;
	c->at = at;
	return (struct token){{start, (size_t)(at - start)}};
}

/* Passes the value at the cursor, with all its parts. */
static void cursor_skip(struct cursor *c)
{
	unsigned depth = 0;

	do {
		if (!cursor_next(c)) {
			depth--;
		} else if (is_opening(*c->at)) {
			depth++;
			c->at++;
		} else {
			cursor_token(c);
		}
	} while (depth > 0 && c->at < c->end);
}

static bool token_fits(struct cursor *c, const struct ch_type *type, struct token t)
{
	bool fits = true;

	if (type->refuses_null && !t.is_quoted && rp_span_equal(t.text, rp_span_of("null"))) {
		c->misfit->type_name = type->type_name;
		c->misfit->is_null = true;
		return false;
	}
	if (type->kind == CH_KIND_INTEGER)
		fits = (t.is_quoted && type->has_names) || integer_fits(type, t.text);
	else if (type->kind == CH_KIND_DECIMAL)
		fits = decimal_scan(c, type, t.text);
	else if (type->kind == CH_KIND_FLOAT || type->kind == CH_KIND_DOUBLE)
		fits = float_fits(type, t.text);
	else if (type->kind == CH_KIND_DATE || type->kind == CH_KIND_DATETIME ||
		 type->kind == CH_KIND_TIME)
		fits = time_fits(type, t);
	if (!fits)
		c->misfit->type_name = type->type_name;
	return fits;
}

/* Returns a tuple's field, or NULL. A newer server also finds a name in another case. */
static struct ch_type *field_search(const struct ch_type *tuple, const char *name, size_t length)
{
	struct ch_type *found = NULL;

	for (struct ch_type *f = tuple->parts; f < tuple->parts + tuple->part_count; f++) {
		if (!f->field || f->field_length != length ||
			strncasecmp(f->field, name, length) != 0)
			continue;
		if (memcmp(f->field, name, length) == 0)
			return f;
		found = f;
	}
	return found;
}

/*
 * Returns the field for a quoted key, or NULL.
 *
 * @param guess The position of the likely field, which the call corrects.
 */
static struct ch_type *field_find(const struct ch_type *tuple, struct rp_span key, uint32_t *guess)
{
	struct ch_type *f = &tuple->parts[*guess];

	if (f->field && f->field_length == key.length &&
		memcmp(f->field, key.data, key.length) == 0)
		return f;
	if (memchr(key.data, '\\', key.length)) {
		json_t *name = json_loadb(
			(const char *)key.data - 1, key.length + 2, JSON_DECODE_ANY, NULL);

		f = name ? field_search(tuple, json_string_value(name), json_string_length(name))
			 : NULL;
		json_decref(name);
	} else {
		f = field_search(tuple, (const char *)key.data, key.length);
	}
	if (f)
		*guess = (uint32_t)(f - tuple->parts);
	return f;
}

static bool value_fits(struct cursor *c, struct ch_type *type);

/* Checks the members of an object for a tuple or a map. */
static bool members_fit(struct cursor *c, struct ch_type *type)
{
	uint32_t *guess = &type->first_field;

	while (cursor_next(c)) {
		struct ch_type *part = NULL;
		struct token key;

		if (*c->at != '"') {
			cursor_skip(c);
			continue;
		}
		key = cursor_token(c);
		if (!cursor_next(c))
			break;
		if (type->kind == CH_KIND_TUPLE)
			part = field_find(type, key.text, guess);
		else if (!token_fits(c, &type->parts[0], key))
			return false;
		else
			part = &type->parts[type->part_count - 1];
		if (!part) {
			cursor_skip(c);
			continue;
		}
		guess = &part->next_field;
		if (!value_fits(c, part)) {
			/* The outermost field is the column. */
			c->misfit->column = part->field;
			return false;
		}
	}
	return true;
}

/* Checks the elements of an array for an array or a tuple. */
static bool elements_fit(struct cursor *c, struct ch_type *type)
{
	for (uint32_t i = 0; cursor_next(c); i++) {
		if (!value_fits(c, &type->parts[RP_MIN(i, type->part_count - 1)]))
			return false;
	}
	return true;
}

/* Checks and passes the value at the cursor. The depth of the type limits the recursion. */
static bool value_fits(struct cursor *c, struct ch_type *type)
{
	if (!is_opening(*c->at))
		return token_fits(c, type, cursor_token(c));
	if (*c->at == '{' && (type->kind == CH_KIND_TUPLE || type->kind == CH_KIND_MAP)) {
		c->at++;
		return members_fit(c, type);
	}
	if (*c->at == '[' && (type->kind == CH_KIND_TUPLE || type->kind == CH_KIND_ARRAY)) {
		c->at++;
		return elements_fit(c, type);
	}
	cursor_skip(c);
	return true;
}

static bool rows_scan(struct cursor *c, struct ch_type *schema)
{
	if (schema->kind == CH_KIND_OTHER)
		return true;
	while (cursor_next(c)) {
		if (!value_fits(c, schema))
			return false;
	}
	return true;
}

bool ch_rows_fit(struct ch_type *schema, struct rp_span rows, struct ch_misfit *misfit)
{
	struct cursor c = {rows.data, rows.data + rows.length, misfit};

	*misfit = (struct ch_misfit){0};
	return rows_scan(&c, schema);
}

void ch_rows_round(struct ch_type *schema, struct rp_span rows, struct rp_bytebuf *out)
{
	struct ch_misfit ignored;
	struct cursor c = {rows.data, rows.data + rows.length, &ignored, out, rows.data};

	rows_scan(&c, schema);
	rp_bytebuf_append(out, c.copied, (size_t)(c.end - c.copied));
}
