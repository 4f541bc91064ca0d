/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * A size-limited list of the header fields of one request. Names are stored in lower case, and
 * names and values are terminated. A zeroed struct with `heap_bytes` set is an empty list. A list
 * is not thread-safe.
 */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct http_header_entry {
	uint32_t name, value; /* Offsets into the list's `text`. */
	uint32_t name_length, value_length;
};

struct http_headers {
	size_t *heap_bytes; /* The counter that heap.h charges. The owner sets this field. */
	char *text;
	struct http_header_entry *entries;
	uint32_t text_length, text_size;
	uint32_t count, count_max;
	uint32_t bytes; /* The list's size as HTTP/2 counts: name + value + 32 for each field. */
};

/**
 * Appends a copy of a field. The call invalidates pointers from http_headers_get().
 * @return 0, -E2BIG if the list would exceed `bytes_max`, or -ENOMEM. Nothing is added on failure.
 */
int http_headers_add(struct http_headers *h, const char *name, size_t name_length,
	const char *value, size_t value_length, uint32_t bytes_max);

/**
 * Returns the first value of the field `name`, or NULL. Stores the value's length if `length` is
 * not NULL.
 */
const char *http_headers_get(const struct http_headers *h, const char *name, size_t *length);
/** Returns the number of fields that have the lower-case name `name`. */
unsigned http_headers_count(const struct http_headers *h, const char *name);

/**
 * Parses Content-Length (RFC 9113, 8.1.1).
 * @param out Receives the length in bytes, or RP_NEVER if the field is absent.
 * @return False if the value is not a decimal number.
 */
bool http_headers_content_length(const struct http_headers *h, uint64_t *out);

/**
 * Checks that the list is a valid HTTP/2 request (RFC 9113, 8.2.2 and 8.3.1). The caller has
 * already checked the characters of each name and value.
 */
bool http_headers_check_request(const struct http_headers *h);

/** Frees the fields and leaves an empty list that can be reused. */
void http_headers_free(struct http_headers *h);
