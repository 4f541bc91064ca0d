/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Small functions for the texts of the protocol: spans, numbers, subjects and JSON members. */

#include <stdlib.h>

#include <jansson.h>

#include <base/util/decimal.h>
#include <modules/nats/nats.h>
#include <base/util/span.h>
#include <model/subject.h>

/** The longest line of the protocol, which is also the limit of nats-server. */
#define LINE_BYTES_MAX 4096
/** The longest subject or pattern. */
#define SUBJECT_BYTES_MAX RP_MESSAGE_KEY_BYTES_MAX
#define SUBJECT_KEY_BYTES_MAX (sizeof(RP_SUBJECT_KEY_PREFIX) + SUBJECT_BYTES_MAX)
#define SID_BYTES_MAX 32
/** Every number with this many decimal digits fits into 64 bits. */
#define NUMBER_DIGITS_MAX 19

/** Makes a span from a string literal. */
#define SPAN(literal) ((struct rp_span){(const uint8_t *)"" literal, sizeof(literal) - 1})
/** Makes a span from the bytes of a variable. */
#define SPAN_OF(variable) ((struct rp_span){(const uint8_t *)&(variable), sizeof(variable)})
/** Expands a span into the arguments of the format "%.*s". */
#define SPAN_ARGS(span) (int)(span).length, (const char *)(span).data

/** Returns the span of a string. NULL counts as empty. */
static inline struct rp_span nats_span(const char *text)
{
	return text ? rp_span_of(text) : SPAN("");
}

/** Returns the bytes from `start` up to, but without, `end`. */
static inline struct rp_span nats_span_between(const uint8_t *start, const uint8_t *end)
{
	return (struct rp_span){start, (size_t)(end - start)};
}

/** Returns a span without its first `bytes` bytes, which the span must have. */
static inline struct rp_span nats_span_after(struct rp_span span, size_t bytes)
{
	return (struct rp_span){span.data + bytes, span.length - bytes};
}

/** Removes `prefix` from the front of a span. Returns false if the span starts otherwise. */
static inline bool nats_skip(struct rp_span *span, struct rp_span prefix)
{
	if (!rp_span_has_prefix(*span, prefix))
		return false;
	*span = nats_span_after(*span, prefix.length);
	return true;
}

/** Returns true if a text starts with a space or a tab. */
static inline bool nats_starts_with_blank(struct rp_span text)
{
	return text.length > 0 && (text.data[0] == ' ' || text.data[0] == '\t');
}

/** Returns a text without the spaces and tabs at its front. */
static inline struct rp_span nats_after_blanks(struct rp_span text)
{
	while (nats_starts_with_blank(text))
		text = nats_span_after(text, 1);
	return text;
}

/** Returns true for an ASCII character that is neither white space nor a control character. */
static inline bool nats_is_visible(uint8_t c)
{
	return c > ' ' && c < 0x7f;
}

/** Parses a decimal number of 1 to NUMBER_DIGITS_MAX digits. Returns false for any other text. */
static inline bool nats_number(struct rp_span text, uint64_t *out)
{
	return text.length <= NUMBER_DIGITS_MAX && rp_decimal_parse(text, UINT64_MAX, out) == 0;
}

/** Returns true for a well-formed subject that is not too long, and that may have wildcards. */
static inline bool nats_is_pattern(struct rp_span text)
{
	return text.length <= SUBJECT_BYTES_MAX && rp_subject_is_valid(text, true);
}

/** Builds the key for a subject of at most SUBJECT_BYTES_MAX bytes in `text`. */
static inline struct rp_span nats_subject_key(
	uint8_t text[SUBJECT_KEY_BYTES_MAX], struct rp_span subject)
{
	uint8_t *p = rp_span_write(text, SPAN(RP_SUBJECT_KEY_PREFIX));

	p = rp_span_write(p, subject);
	return nats_span_between(text, p);
}

/** Returns a hash that all nodes compute alike. A client can predict the result. */
static inline uint64_t nats_public_hash(struct rp_span text)
{
	return rp_hash(&(struct rp_hash_key){{0}}, text.data, text.length);
}

/** Returns a member of a JSON object if the member is a positive integer, and otherwise 0. */
static inline uint64_t nats_positive(const json_t *object, const char *name)
{
	json_int_t value = json_integer_value(json_object_get(object, name));

	return value > 0 ? (uint64_t)value : 0;
}

/** Returns a member of a JSON object if the member is a string, and otherwise "". */
static inline const char *nats_string(const json_t *object, const char *name)
{
	const char *text = json_string_value(json_object_get(object, name));

	return text ? text : "";
}

/** Returns true if nats_string() would return `text`. */
static inline bool nats_string_is(const json_t *object, const char *name, const char *text)
{
	return strcmp(nats_string(object, name), text) == 0;
}

/** Returns true if a member of a JSON object is a string that is not empty. */
static inline bool nats_has_string(const json_t *object, const char *name)
{
	return nats_string(object, name)[0] != '\0';
}

/** Sets a member of a JSON object to a number, or to the largest number that JSON can hold. */
static inline void nats_set_number(json_t *object, const char *name, uint64_t value)
{
	json_object_set_new(
		object, name, json_integer((json_int_t)RP_MIN(value, (uint64_t)INT64_MAX)));
}

/** Returns true if a member of a JSON object is the value `true`. */
static inline bool nats_flag(const json_t *object, const char *name)
{
	return json_is_true(json_object_get(object, name));
}

/** Parses JSON. Returns a new value, or NULL if the text is invalid or exceeds `bytes_max`. */
static inline json_t *nats_json_parse(struct rp_span text, size_t bytes_max)
{
	if (text.length > bytes_max)
		return NULL;
	return json_loadb((const char *)text.data, text.length, 0, NULL);
}
