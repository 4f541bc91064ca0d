/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Sizes as a person writes them in the configuration and on the command line. */

#include <stdbool.h>
#include <stdint.h>

/**
 * Parses a size such as "4096", "1.5 MiB" or "2GB". The case of the unit does not matter. Any
 * thread may call the function.
 *
 * @param value Receives the size in bytes.
 * @return False if the text is malformed, or is no whole number of bytes below 2^64.
 */
bool rp_size_parse(const char *text, uint64_t *value);
