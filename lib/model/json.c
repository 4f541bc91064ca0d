/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A validating JSON scanner, and the conversion of strings. See json.h. A function named skip_*()
 * returns the address after the construct at `p`, or NULL if the construct is malformed.
 *
 * A string is processed in words of eight bytes. Within a word that needs work, the code avoids
 * branches that depend on the text, because a random mix of escapes would make each byte cost a
 * mispredicted branch.
 */

#include <string.h>

#include <base/util/decimal.h>
#include <model/json.h>

#define DEPTH_MAX 2048
#define NAME_BYTES_MAX 16
#define EACH_BYTE(c) (0x0101010101010101ull * (c))
#define WORD_BYTES 8

/* The byte for which a short escape stands, by the escape's letter. */
static const uint8_t escaped_bytes[256] = {['"'] = '"',
	['\\'] = '\\',
	['/'] = '/',
	['b'] = '\b',
	['f'] = '\f',
	['n'] = '\n',
	['r'] = '\r',
	['t'] = '\t'};

/* The escape that a string needs for each byte, and the number of bytes that the escape adds. */
#define SHORT(letter)          \
	{                      \
		"\\" letter, 1 \
	}
#define LONG(digits)               \
	{                          \
		"\\u00" #digits, 5 \
	}
static const struct escape {
	char text[WORD_BYTES - 1];
	uint8_t added;
} escapes[256] = {LONG(00), LONG(01), LONG(02), LONG(03), LONG(04), LONG(05), LONG(06), LONG(07),
	SHORT("b"), SHORT("t"), SHORT("n"), LONG(0b), SHORT("f"), SHORT("r"), LONG(0e), LONG(0f),
	LONG(10), LONG(11), LONG(12), LONG(13), LONG(14), LONG(15), LONG(16), LONG(17), LONG(18),
	LONG(19), LONG(1a), LONG(1b), LONG(1c), LONG(1d), LONG(1e),
	LONG(1f), ['"'] = SHORT("\""), ['\\'] = SHORT("\\")};

/*
 * The states of a UTF-8 validator (RFC 3629, section 4). NEED_n awaits n continuation bytes, and
 * AFTER_x restricts the byte after the lead byte x. State 0 means an error.
 */
enum { WHOLE = 1, NEED_1, NEED_2, NEED_3, AFTER_E0, AFTER_ED, AFTER_F0, AFTER_F4 };

/*
 * For each byte, a row with six bits for each state. The bits hold the position of the next state.
 */
#define GO(from, to) (6ull * (to) << 6 * (from))
#define CONTINUE (GO(NEED_1, WHOLE) | GO(NEED_2, NEED_1) | GO(NEED_3, NEED_2))
static const uint64_t utf8_rows[256] = {
	[0x00 ... 0x7f] = GO(WHOLE, WHOLE),
	[0x80 ... 0x8f] = CONTINUE | GO(AFTER_ED, NEED_1) | GO(AFTER_F4, NEED_2),
	[0x90 ... 0x9f] = CONTINUE | GO(AFTER_ED, NEED_1) | GO(AFTER_F0, NEED_2),
	[0xa0 ... 0xbf] = CONTINUE | GO(AFTER_E0, NEED_1) | GO(AFTER_F0, NEED_2),
	[0xc2 ... 0xdf] = GO(WHOLE, NEED_1),
	[0xe0] = GO(WHOLE, AFTER_E0),
	[0xe1 ... 0xec] = GO(WHOLE, NEED_2),
	[0xed] = GO(WHOLE, AFTER_ED),
	[0xee ... 0xef] = GO(WHOLE, NEED_2),
	[0xf0] = GO(WHOLE, AFTER_F0),
	[0xf1 ... 0xf3] = GO(WHOLE, NEED_3),
	[0xf4] = GO(WHOLE, AFTER_F4),
};

struct scan {
	const uint8_t *end;
	const char *const *names;
	unsigned count;
	struct rp_span *values;
	struct rp_json_summary summary;
};

/* ---- Characters ---- */

static bool is_space(uint8_t c)
{
	return c <= ' ' && (c == ' ' || c == '\n' || c == '\r' || c == '\t');
}

static bool is_digit(uint8_t c)
{
	return c >= '0' && c <= '9';
}

/* Returns true if a whole word follows, and none of its bytes needs an escape. */
static inline bool is_plain_word(const uint8_t *p, const uint8_t *end)
{
	uint64_t word;

	if (end - p < WORD_BYTES)
		return false;
	memcpy(&word, p, sizeof(word));
	return !(((word - EACH_BYTE(' ')) | ((word ^ EACH_BYTE('"')) - EACH_BYTE(1)) |
			 ((word ^ EACH_BYTE('\\')) - EACH_BYTE(1))) &
		 ~word & EACH_BYTE(0x80));
}

static bool is_utf8(const uint8_t *p, size_t length)
{
	uint64_t state = 6 * WHOLE;
	uint8_t all = 0;

	for (size_t i = 0; i < length; i++)
		all |= p[i];
	for (size_t i = 0; all >= 0x80 && i < length; i++)
		state = utf8_rows[p[i]] >> (state & 63);
	return (state & 63) == 6 * WHOLE;
}

/* Returns the value of a hexadecimal digit, or UINT32_MAX for any other byte. */
static inline uint32_t hex_value(uint8_t c)
{
	/* The table has each value plus one, so that the other bytes need no entries. */
	static const uint8_t table[256] = {['0'] = 1,
		2,
		3,
		4,
		5,
		6,
		7,
		8,
		9,
		10,
		['A'] = 11,
		12,
		13,
		14,
		15,
		16,
		['a'] = 11,
		12,
		13,
		14,
		15,
		16};

	return table[c] - 1u;
}

/* Skips \uXXXX, and stores the code unit. */
static inline const uint8_t *skip_unit(const uint8_t *p, const uint8_t *end, uint32_t *unit)
{
	if (end - p < 6 || p[0] != '\\' || p[1] != 'u')
		return NULL;
	*unit = hex_value(p[2]) << 12 | hex_value(p[3]) << 8 | hex_value(p[4]) << 4 |
		hex_value(p[5]);
	return *unit <= UINT16_MAX ? p + 6 : NULL;
}

/* Skips \uXXXX or a surrogate pair, and stores the code point. */
static inline const uint8_t *skip_code(const uint8_t *p, const uint8_t *end, uint32_t *code)
{
	uint32_t low;

	p = skip_unit(p, end, code);
	if (!p || *code < 0xd800 || *code > 0xdfff)
		return p;
	if (*code > 0xdbff || !(p = skip_unit(p, end, &low)) || low < 0xdc00 || low > 0xdfff)
		return NULL;
	*code = 0x10000 + ((*code & 0x3ff) << 10 | (low & 0x3ff));
	return p;
}

/* ---- Scanning ---- */

static const uint8_t *skip_space(const uint8_t *p, const uint8_t *end)
{
	while (p < end && is_space(*p))
		p++;
	return p;
}

static const uint8_t *skip_string(const uint8_t *p, const uint8_t *end)
{
	const uint8_t *first = p;
	uint32_t code;

	if (p == end || *p++ != '"')
		return NULL;
	for (;;) {
		while (is_plain_word(p, end))
			p += WORD_BYTES;
		for (unsigned i = 0; i < WORD_BYTES; i++) {
			bool escaped;

			if (p == end || *p < ' ')
				return NULL;
			if (*p == '"')
				return is_utf8(first, (size_t)(p - first)) ? p + 1 : NULL;
			if (end - p < 2)
				return NULL;
			escaped = *p == '\\';
			if (escaped <= escaped_bytes[p[1]])
				p += 1 + escaped;
			else if (!(p = skip_code(p, end, &code)))
				return NULL;
		}
	}
}

static const uint8_t *skip_digits(const uint8_t *p, const uint8_t *end)
{
	const uint8_t *first = p;

	while (p < end && is_digit(*p))
		p++;
	return p > first ? p : NULL;
}

static const uint8_t *skip_number(const uint8_t *p, const uint8_t *end)
{
	p += *p == '-';
	p = p < end && *p == '0' ? p + 1 : skip_digits(p, end);
	if (p && p < end && *p == '.')
		p = skip_digits(p + 1, end);
	if (p && p < end && (*p | 0x20) == 'e')
		p = skip_digits(p + 1 + (end - p > 1 && (p[1] == '+' || p[1] == '-')), end);
	return p;
}

static const uint8_t *skip_word(const uint8_t *p, const uint8_t *end, const char *word)
{
	size_t length = strlen(word);

	return (size_t)(end - p) >= length && memcmp(p, word, length) == 0 ? p + length : NULL;
}

static void note_member(struct scan *s, struct rp_span name, struct rp_span value)
{
	char text[NAME_BYTES_MAX + 1];
	size_t length = rp_json_string_read((uint8_t *)text, NAME_BYTES_MAX, name);

	text[length] = '\0';
	for (unsigned i = 0; i < s->count; i++) {
		if (text[0] == s->names[i][0] && length == strlen(s->names[i]) &&
			memcmp(text, s->names[i], length) == 0) {
			s->summary.repeated |= s->values[i].length > 0;
			s->values[i] = value;
		}
	}
}

static const uint8_t *skip_container(struct scan *s, const uint8_t *p, uint32_t depth);

/* `depth` is the number of containers around the value. */
static inline const uint8_t *skip_value(struct scan *s, const uint8_t *p, uint32_t depth)
{
	if (p == s->end)
		return NULL;
	switch (*p) {
	case '"':
		return skip_string(p, s->end);
	case '{':
	case '[':
		return depth < DEPTH_MAX ? skip_container(s, p, depth + 1) : NULL;
	case 't':
		return skip_word(p, s->end, "true");
	case 'f':
		return skip_word(p, s->end, "false");
	case 'n':
		return skip_word(p, s->end, "null");
	default:
		return skip_number(p, s->end);
	}
}

static const uint8_t *skip_container(struct scan *s, const uint8_t *p, uint32_t depth)
{
	const uint8_t *end = s->end, close = *p == '{' ? '}' : ']';

	s->summary.depth = RP_MAX(s->summary.depth, depth);
	p = skip_space(p + 1, end);
	if (p < end && *p == close)
		return p + 1;
	for (;; p = skip_space(p + 1, end)) {
		struct rp_span name = {p, 0};
		const uint8_t *value = p;

		if (close == '}') {
			if (!(p = skip_string(p, end)))
				return NULL;
			name.length = (size_t)(p - name.data);
			if ((p = skip_space(p, end)) == end || *p != ':')
				return NULL;
			value = skip_space(p + 1, end);
		}
		if (!(p = skip_value(s, value, depth)))
			return NULL;
		if (depth == 1 && s->count > 0)
			note_member(s, name, (struct rp_span){value, (size_t)(p - value)});
		if ((p = skip_space(p, end)) == end || *p != ',')
			return p < end && *p == close ? p + 1 : NULL;
	}
}

bool rp_json_scan(struct rp_span text, const char *const *names, unsigned count,
	struct rp_span *values, struct rp_json_summary *summary)
{
	struct scan s = {.names = names, .count = count, .values = values};
	const uint8_t *p;

	for (unsigned i = 0; i < count; i++)
		values[i] = (struct rp_span){0};
	if (text.length == 0)
		return false;
	s.end = text.data + text.length;
	p = skip_space(text.data, s.end);
	p = p < s.end && *p == '{' ? skip_container(&s, p, 1) : NULL;
	*summary = s.summary;
	return p && skip_space(p, s.end) == s.end;
}

/* ---- Reading values ---- */

struct rp_span rp_json_next(struct rp_span *rest)
{
	struct scan s = {.end = rest->data + rest->length};
	const uint8_t *item, *p;

	/* `rest` begins with the bracket, comma or colon before the item. */
	if (rest->length < 2)
		return (struct rp_span){0};
	item = skip_space(rest->data + 1, s.end);
	if (!(p = skip_value(&s, item, 1)))
		return (struct rp_span){0};
	rest->data = skip_space(p, s.end);
	rest->length = (size_t)(s.end - rest->data);
	return (struct rp_span){item, (size_t)(p - item)};
}

bool rp_json_unsigned(struct rp_span value, uint64_t *out)
{
	const struct rp_span digits = rp_decimal_prefix(value);

	*out = 0;
	if (rp_decimal_parse(digits, UINT64_MAX, out) == -ERANGE)
		*out = UINT64_MAX;
	return value.length > 0 && digits.length == value.length;
}

size_t rp_json_string_read(uint8_t *out, size_t size, struct rp_span value)
{
	static const uint8_t leads[] = {0, 0xc0, 0xe0, 0xf0};
	const uint8_t *p = value.data + 1, *end = value.data + value.length - 1;
	size_t n = 0;

	while (p < end && n < size) {
		for (; size - n >= WORD_BYTES && is_plain_word(p, end);
			p += WORD_BYTES, n += WORD_BYTES)
			memcpy(out + n, p, WORD_BYTES);
		for (unsigned i = 0; i < WORD_BYTES && p < end && n < size; i++) {
			const uint8_t choices[2] = {*p, escaped_bytes[p[1]]};
			bool escaped = *p == '\\';
			uint32_t code = 0;
			int more;

			if (escaped <= choices[1]) {
				out[n++] = choices[escaped];
				p += 1 + escaped;
				continue;
			}
			if (!(p = skip_code(p, end, &code)))
				return n;
			if (code < 0x80) {
				out[n++] = (uint8_t)code;
				continue;
			}
			more = 1 + (code >= 0x800) + (code >= 0x10000);
			out[n++] = (uint8_t)(leads[more] | code >> 6 * more);
			while (more-- > 0 && n < size)
				out[n++] = (uint8_t)(0x80 | (code >> 6 * more & 0x3f));
		}
	}
	return n;
}

size_t rp_json_compact(uint8_t *out, struct rp_span value)
{
	bool quoted = false;
	size_t n = 0;

	for (size_t i = 0; i < value.length; i++) {
		uint8_t c = value.data[i];

		if (quoted || c > ' ')
			out[n++] = c;
		if (c == '\\')
			out[n++] = value.data[++i];
		quoted ^= c == '"';
	}
	return n;
}

/* ---- Writing strings ---- */

size_t rp_json_string_size(struct rp_span bytes)
{
	size_t size = bytes.length + 2;

	if (!is_utf8(bytes.data, bytes.length))
		return 0;
	for (size_t i = 0; i < bytes.length; i++)
		size += escapes[bytes.data[i]].added;
	return size;
}

/* Encodes valid UTF-8. */
static uint8_t *write_text(uint8_t *out, const uint8_t *p, size_t length)
{
	for (size_t at = 0; at < length; at += WORD_BYTES) {
		if (is_plain_word(p + at, p + length)) {
			out = mempcpy(out, p + at, WORD_BYTES);
			continue;
		}
		for (size_t i = at; i < RP_MIN(at + WORD_BYTES, length); i++) {
			const struct escape *e = &escapes[p[i]];
			uint8_t added = e->added;

			/* The copy replaces the byte only if the byte needs an escape. */
			*out = p[i];
			memcpy(out + (added == 0), e, sizeof(*e));
			out += 1 + added;
		}
	}
	return out;
}

/* Encodes a text with invalid UTF-8, one character at a time. */
static uint8_t *write_mixed(uint8_t *out, const uint8_t *p, const uint8_t *end)
{
	while (p < end) {
		size_t length = 1u + (*p >= 0xc0) + (*p >= 0xe0) + (*p >= 0xf0);

		if (length <= (size_t)(end - p) && is_utf8(p, length)) {
			out = write_text(out, p, length);
			p += length;
			continue;
		}
		out = mempcpy(out, "\\u00", 4);
		*out++ = (uint8_t) "0123456789abcdef"[*p >> 4];
		*out++ = (uint8_t) "0123456789abcdef"[*p++ & 15];
	}
	return out;
}

uint8_t *rp_json_string_write(uint8_t *out, struct rp_span bytes)
{
	*out++ = '"';
	out = is_utf8(bytes.data, bytes.length)
		      ? write_text(out, bytes.data, bytes.length)
		      : write_mixed(out, bytes.data, bytes.data + bytes.length);
	*out++ = '"';
	return out;
}
