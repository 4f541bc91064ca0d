/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Wildcard matching without backtracking, because clients choose both the patterns and the names.
 *
 * The stars divide a pattern into parts. The first and the last part have fixed places in the name.
 * Each other part takes its first occurrence after the previous part, which leaves the most room
 * for the rest. The cost is linear in the name's length, for parts of up to FILTER_BYTES.
 */

#include <stdint.h>
#include <string.h>

#include <base/util/glob.h>

/* A part of at most this length is compared at every place of the name. */
#define SHORT_PART_BYTES 8
/* The search for a longer part follows this many of its bytes at once, with one bit for each. */
#define FILTER_WORDS 4
#define FILTER_BYTES (64 * FILTER_WORDS)

/* A piece of a pattern without a star. */
struct part {
	const char *text;
	size_t length;
};

/* `name` must have at least the part's length. */
static bool part_matches(struct part p, const char *name)
{
	for (size_t i = 0; i < p.length; i++) {
		if (p.text[i] != '?' && p.text[i] != name[i])
			return false;
	}
	return true;
}

/* Returns the end of a part's first occurrence between `name` and `end`, or NULL. */
static const char *find_short(struct part p, const char *name, const char *end)
{
	for (; (size_t)(end - name) >= p.length; name++) {
		if (part_matches(p, name))
			return name + p.length;
	}
	return NULL;
}

/*
 * Works as find_short(), with the shift-and algorithm. Bit i of `state` is set if the name so far
 * ends with the first i + 1 bytes of the part.
 */
static const char *find_long(struct part p, const char *name, const char *end)
{
	const size_t last = (p.length < FILTER_BYTES ? p.length : FILTER_BYTES) - 1;
	const size_t words = last / 64 + 1;
	/* The places of each byte value in the part. Those of '?' accept every byte. */
	uint64_t places[FILTER_WORDS][256];
	uint64_t state[FILTER_WORDS] = {0};

	memset(places, 0, words * sizeof(places[0]));
	for (size_t i = 0; i <= last; i++)
		places[i / 64][(uint8_t)p.text[i]] |= UINT64_C(1) << i % 64;
	for (const char *at = name; (size_t)(end - at) >= p.length - last; at++) {
		uint64_t carry = 1;
		bool passes_filter;

		for (size_t w = 0; w < words; w++) {
			uint64_t shifted = state[w] << 1 | carry;

			carry = state[w] >> 63;
			state[w] = shifted & (places[w][(uint8_t)*at] | places[w]['?']);
		}
		passes_filter = state[last / 64] >> last % 64 & 1;
		if (passes_filter && part_matches(p, at - last))
			return at - last + p.length;
	}
	return NULL;
}

/* Matches the rest of a name with the rest of a pattern, which starts with a star. */
static bool match_from_star(const char *star, const char *name, const char *end)
{
	const char *last_star = strrchr(star, '*');
	const struct part tail = {last_star + 1, strlen(last_star + 1)};

	if ((size_t)(end - name) < tail.length)
		return false;
	end -= tail.length;
	if (!part_matches(tail, end))
		return false;
	while (name && star < last_star) {
		const struct part p = {star + 1, strcspn(star + 1, "*")};

		if (p.length <= SHORT_PART_BYTES)
			name = find_short(p, name, end);
		else
			name = find_long(p, name, end);
		star = p.text + p.length;
	}
	return name != NULL;
}

bool rp_glob_match(const char *pattern, const void *bytes, size_t name_length)
{
	const char *name = name_length > 0 ? bytes : "";
	size_t at = 0;

	for (; pattern[at] && pattern[at] != '*'; at++) {
		if (at == name_length)
			return false;
		if (pattern[at] != '?' && pattern[at] != name[at])
			return false;
	}
	if (!pattern[at])
		return at == name_length;
	return match_from_star(pattern + at, name + at, name + name_length);
}
