/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Sizes as a person writes them in the configuration and on the command line. */

#include <stdbool.h>
#include <stdint.h>

/**
 * Parses a size such as "4096", "1.5 MiB" or "2GB". The case of the unit does not matter. A unit of
 * one letter, as in "14.2K", is binary, and the size is then rounded down. Any thread may call the
 * function.
 *
 * @param value Receives the size in bytes.
 * @return False if the text is malformed, or is no whole number of bytes below 2^64.
 */
bool rp_size_parse(const char *text, uint64_t *value);

/** The size of a buffer for rp_size_text(). */
#define RP_SIZE_TEXT_BYTES 16

/** Writes a rounded size such as "12.5 MiB" for a message to an operator, and returns `text`. */
const char *rp_size_text(char text[RP_SIZE_TEXT_BYTES], uint64_t bytes);

/** Calls rp_size_text() with a buffer that lives until the enclosing block ends. */
#define RP_SIZE_TEXT(bytes) rp_size_text((char[RP_SIZE_TEXT_BYTES]){0}, bytes)
