/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Subjects and subject patterns, as NATS defines them.
 *
 * A subject consists of non-empty tokens that are separated by dots. In a pattern, the token `*`
 * matches any one token, and a last token `>` matches one or more tokens. A message that arrives
 * through the NATS listener has its subject as the message key.
 *
 * The functions have no state, take linear time and run on any thread.
 */

#include <base/util/units.h>

/** For permissions and prefix policies, a subject stands for the key with this prefix. */
#define RP_SUBJECT_KEY_PREFIX "/nats/"

/**
 * Checks the syntax of a subject, which must not contain white space or control characters.
 *
 * @param wildcards Allows the wildcard tokens of a pattern.
 */
bool rp_subject_is_valid(struct rp_span subject, bool wildcards);

/** Returns true if a valid pattern matches `subject`, which may be any byte string. */
bool rp_subject_matches(struct rp_span pattern, struct rp_span subject);

/** Returns true if some subject matches both valid patterns. */
bool rp_subject_overlaps(struct rp_span a, struct rp_span b);

/** Returns the number of bytes before a valid pattern's first wildcard, or else the length. */
size_t rp_subject_literal_bytes(struct rp_span pattern);

/**
 * Removes the text before the next `separator`, and the separator, from the front of a span.
 *
 * @param rest Its `data` becomes NULL after the last part.
 * @return The removed text.
 */
static inline struct rp_span rp_subject_cut(struct rp_span *rest, uint8_t separator)
{
	struct rp_span part = {rest->data, 0};

	while (part.length < rest->length && part.data[part.length] != separator)
		part.length++;
	*rest = part.length < rest->length ? (struct rp_span){part.data + part.length + 1,
						     rest->length - part.length - 1}
					   : (struct rp_span){0};
	return part;
}
