/* SPDX-License-Identifier: Apache-2.0 */

/* Validates, matches and compares subjects. See subject.h. */

#include <string.h>

#include <model/subject.h>

static bool token_is(struct rp_span token, uint8_t wildcard)
{
	return token.length == 1 && token.data[0] == wildcard;
}

static bool tokens_equal(struct rp_span a, struct rp_span b)
{
	return a.length == b.length && memcmp(a.data, b.data, a.length) == 0;
}

bool rp_subject_is_valid(struct rp_span subject, bool wildcards)
{
	size_t start = 0;

	for (size_t i = 0; i <= subject.length; i++) {
		uint8_t byte = i < subject.length ? subject.data[i] : '.';

		if (byte <= ' ' || byte == 0x7f || (byte == '.' && i == start))
			return false;
		if (byte != '.')
			continue;
		if (i == start + 1 && subject.data[start] == '*' && !wildcards)
			return false;
		if (i == start + 1 && subject.data[start] == '>' &&
			(!wildcards || i < subject.length))
			return false;
		start = i + 1;
	}
	return true;
}

bool rp_subject_matches(struct rp_span pattern, struct rp_span subject)
{
	while (pattern.data && subject.data) {
		struct rp_span p = rp_subject_cut(&pattern, '.'), s;

		if (token_is(p, '>'))
			return true;
		s = rp_subject_cut(&subject, '.');
		if (!token_is(p, '*') && !tokens_equal(p, s))
			return false;
	}
	return !pattern.data && !subject.data;
}

/* Returns the length of the first tokens that two patterns have in common, with their dots. */
static size_t common_bytes(struct rp_span a, struct rp_span b)
{
	size_t length = RP_MIN(a.length, b.length);
	size_t common = 0;

	for (size_t i = 0; i < length && a.data[i] == b.data[i]; i++) {
		if (a.data[i] == '.')
			common = i + 1;
	}
	return common;
}

bool rp_subject_overlaps(struct rp_span a, struct rp_span b)
{
	size_t common = common_bytes(a, b);

	if (common > 0) {
		a = (struct rp_span){a.data + common, a.length - common};
		b = (struct rp_span){b.data + common, b.length - common};
	}
	while (a.data && b.data) {
		struct rp_span x = rp_subject_cut(&a, '.'), y = rp_subject_cut(&b, '.');

		if (token_is(x, '>') || token_is(y, '>'))
			return true;
		if (!token_is(x, '*') && !token_is(y, '*') && !tokens_equal(x, y))
			return false;
	}
	return !a.data && !b.data;
}

size_t rp_subject_literal_bytes(struct rp_span pattern)
{
	for (struct rp_span rest = pattern; rest.data;) {
		struct rp_span token = rp_subject_cut(&rest, '.');

		if (token_is(token, '*') || token_is(token, '>'))
			return (size_t)(token.data - pattern.data);
	}
	return pattern.length;
}
