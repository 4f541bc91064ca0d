/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Locates the members of a JSON object (RFC 8259) in its text, and converts JSON strings.
 *
 * An envelope can have megabytes of data, of which a node needs only the position. A parser that
 * builds a tree would hold the control thread for tens of milliseconds. These functions take time
 * in proportion to the text, and do not allocate. A JSON value is passed as a span of the text,
 * and an empty span stands for an absent value. Any thread may call the functions.
 */

#include <stdbool.h>
#include <stdint.h>

#include <base/util/units.h>

/** The properties of a text that rp_json_scan() reports besides the wanted members. */
struct rp_json_summary {
	uint32_t depth; /**< The deepest nesting of objects and arrays, from 1. */
	bool repeated;	/**< A wanted member appears twice. The last value is reported. */
};

/**
 * Validates a text, and finds members at its top level, however their names are spelled.
 *
 * @param names The names of `count` members, each of at most 15 bytes.
 * @param values Receives the value of each member.
 * @return False unless the text is one JSON object in UTF-8, of at most 2048 levels.
 */
bool rp_json_scan(struct rp_span text, const char *const *names, unsigned count,
	struct rp_span *values, struct rp_json_summary *summary);

/** Returns true if a value begins with `first`, such as '"' for a string or '[' for an array. */
static inline bool rp_json_is(struct rp_span value, char first)
{
	return value.length > 0 && value.data[0] == (uint8_t)first;
}

/* The next four functions take a value of a text that rp_json_scan() has accepted. */

/**
 * Removes the first item from an array or an object, and returns the item. An object yields names
 * and values in turn.
 *
 * @param rest The array or the object before the first call.
 * @return An empty span after the last item.
 */
struct rp_span rp_json_next(struct rp_span *rest);

/** Returns a whole number, saturated at UINT64_MAX. Returns false for any other value. */
bool rp_json_unsigned(struct rp_span value, uint64_t *out);

/** Decodes a string, and returns the length. Writes at most `size` bytes, and stops there. */
size_t rp_json_string_read(uint8_t *out, size_t size, struct rp_span value);

/** Copies a value without the white space between its tokens, and returns the length. */
size_t rp_json_compact(uint8_t *out, struct rp_span value);

/**
 * Returns the size of `bytes` as a JSON string with its quotes, or 0 if the bytes are not UTF-8.
 */
size_t rp_json_string_size(struct rp_span bytes);

/** rp_json_string_write() may overwrite this many bytes after the string. */
#define RP_JSON_SLACK_BYTES 8
/** The space in which rp_json_string_write() can encode any `bytes` bytes. */
#define RP_JSON_STRING_BYTES_MAX(bytes) (6 * (size_t)(bytes) + 2 + RP_JSON_SLACK_BYTES)

/**
 * Encodes a JSON string, and returns the address after the string. A byte that is not valid UTF-8
 * is read as Latin-1.
 */
uint8_t *rp_json_string_write(uint8_t *out, struct rp_span bytes);
