/* SPDX-License-Identifier: Apache-2.0 */

/* Searches the ordered patterns of a catalog as a tree of tokens. See overlap.h. */

#include <errno.h>

#include <base/util/assert.h>
#include <base/util/cost.h>
#include <catalog/overlap.h>
#include <model/subject.h>

/* Holds the start of a stored pattern, a token of the wanted pattern, and a dot. */
#define BOUND_BYTES (RP_DEFINITION_VALUE_BYTES_MAX + RP_MESSAGE_KEY_BYTES_MAX + 1)

/* The first place at which a stored pattern rules out the subjects of the wanted pattern. */
struct mismatch {
	struct rp_span parent; /* The earlier tokens of the stored pattern, each with its dot. */
	struct rp_span stored; /* The rest of the stored pattern. */
	struct rp_span wanted; /* The wanted token, or empty if the wanted pattern has ended. */
};

static bool is_wildcard(struct rp_span token)
{
	return token.length == 1 && (token.data[0] == '*' || token.data[0] == '>');
}

/* Compares two patterns that do not overlap. Returns false if the stored pattern is too short. */
static bool find_mismatch(struct rp_span stored, struct rp_span wanted, struct mismatch *out)
{
	const uint8_t *start = stored.data;

	while (stored.data) {
		struct rp_span token;

		*out = (struct mismatch){{start, (size_t)(stored.data - start)}, stored};
		if (!wanted.data)
			return true;
		token = rp_subject_cut(&stored, '.');
		out->wanted = rp_subject_cut(&wanted, '.');
		if (!is_wildcard(token) && !is_wildcard(out->wanted) &&
			!rp_span_equal(token, out->wanted))
			return true;
	}
	return false;
}

static bool precedes(struct rp_span a, struct rp_span b)
{
	int order = memcmp(a.data, b.data, RP_MIN(a.length, b.length));

	return order < 0 || (order == 0 && a.length < b.length);
}

/*
 * Returns the lowest text after a mismatched pattern with which an overlapping pattern can start.
 * Below the same parent, only the wildcards and the wanted token can overlap. A pattern either ends
 * with such a token or continues with a dot, and longer tokens can lie between those two places.
 */
static struct rp_span next_candidate(const struct mismatch *m, uint8_t text[BOUND_BYTES])
{
	const struct rp_span tokens[] = {rp_span_of("*"), rp_span_of(">"), m->wanted};
	uint8_t *child = text + m->parent.length;
	uint8_t trial[RP_MESSAGE_KEY_BYTES_MAX + 1];
	struct rp_span best = {child, 0};

	memcpy(text, m->parent.data, m->parent.length);
	for (size_t i = 0; m->wanted.length > 0 && i < RP_ARRAY_SIZE(tokens); i++) {
		struct rp_span candidate = {trial, tokens[i].length};

		memcpy(trial, tokens[i].data, tokens[i].length);
		trial[tokens[i].length] = '.';
		if (!precedes(m->stored, candidate))
			candidate.length++;
		if (!precedes(m->stored, candidate))
			continue;
		if (best.length > 0 && !precedes(candidate, best))
			continue;
		memcpy(child, candidate.data, candidate.length);
		best.length = candidate.length;
	}
	if (best.length > 0)
		return (struct rp_span){text, m->parent.length + best.length};
	/* The parent has no further candidate. The root has no successor. */
	if (m->parent.length == 0)
		return (struct rp_span){0};
	text[m->parent.length - 1] = '.' + 1;
	return (struct rp_span){text, m->parent.length};
}

int rp_catalog_find_overlap(const struct rp_catalog *c, struct rp_catalog_subject wanted,
	int64_t *work, struct rp_span *found)
{
	enum rp_catalog_index index =
		wanted.queue.length > 0 ? RP_CATALOG_FILTERS : RP_CATALOG_SUBJECTS;
	struct rp_catalog_subject at = {.queue = wanted.queue};
	uint8_t text[BOUND_BYTES];

	RP_ASSERT(wanted.subject.length <= RP_MESSAGE_KEY_BYTES_MAX);
	while (rp_catalog_next_subject(c, index, &at) && rp_span_equal(at.queue, wanted.queue)) {
		struct mismatch mismatch;

		*work -= RP_COST_STEP + (int64_t)at.subject.length;
		if (*work < 0)
			return -E2BIG;
		if (rp_subject_overlaps(at.subject, wanted.subject)) {
			*found = at.path;
			if (!rp_span_equal(at.path, wanted.path))
				return -EEXIST;
		} else if (find_mismatch(at.subject, wanted.subject, &mismatch)) {
			at.subject = next_candidate(&mismatch, text);
			at.path = (struct rp_span){0};
			if (at.subject.length == 0)
				return 0;
		}
	}
	return 0;
}
