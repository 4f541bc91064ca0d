/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Finds the members of a JSON object without building a document.
 *
 * The scanner serves code that reads a client's message on a shard. It allocates nothing, its cost
 * is linear in the length of the text, and it has no limit on nesting. It does not validate values,
 * so it accepts NaN, huge numbers and invalid UTF-8. It gives up where decoders could disagree on
 * the boundaries of strings and members: at comments, single quotes, unquoted names, and zero bytes
 * outside strings.
 *
 * The functions have no shared state and run on any thread.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <base/util/units.h>

enum rp_json_step {
	RP_JSON_MEMBER,	   /**< The scanner has found a member. */
	RP_JSON_END,	   /**< The object is complete. The scanner ignores the bytes after it. */
	RP_JSON_IRREGULAR, /**< The text is cut off, or decoders could read it in several ways. */
};

struct rp_json_scan {
	/** The text from the start of the current member's value to the end of the input. */
	struct rp_span rest;
	/** The current member's name, without the opening quote. */
	struct rp_span name;

	/*
	 * The other fields are private. The masks have one bit for each byte of the current block.
	 */
	struct rp_span text;
	size_t block, next_block; /* Offsets in `text`. */
	size_t last_string;	  /* The offset after the last opening quote of earlier blocks. */
	uint64_t events; /* The brackets, colons and irregular bytes that are still to be read. */
	uint64_t opening, closing, colons, irregular;
	uint64_t strings;		     /* The opening quotes. */
	int64_t depth;			     /* 0 directly inside the object. */
	bool in_string, escaped, after_word; /* The state at the start of the next block. */
};

/** Sixteen bytes that the compiler processes with vector instructions, at any alignment. */
typedef uint8_t rp_json_bytes __attribute__((vector_size(16), aligned(1), may_alias));

/** Starts a scan. Returns false if the first byte of `text` is not an opening brace. */
bool rp_json_scan_start(struct rp_json_scan *scan, struct rp_span text);

/**
 * Advances to the next member of the object, and skips the members of nested objects. The caller
 * stops at the first result other than RP_JSON_MEMBER.
 */
enum rp_json_step rp_json_scan_next(struct rp_json_scan *scan);

/**
 * Returns true if some decoder takes the current member for `name`. The comparison decodes escapes,
 * ignores case as Go's encoding/json does, and ends at a zero byte as decoders in C do.
 *
 * @param name ASCII text in lower case.
 */
bool rp_json_scan_name_is(const struct rp_json_scan *scan, const char *name);

/**
 * Decodes the current member's value as a queue name.
 *
 * @param out Receives the terminated name.
 * @return The length of the name, or 0 unless the value is a string of valid Unicode and a valid
 *   queue name.
 */
size_t rp_json_scan_queue(const struct rp_json_scan *scan, char out[RP_NAME_BYTES_MAX + 1]);
