/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Durations as a person writes them in the configuration and on the command line. The functions run
 * on any thread.
 */

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

/**
 * Parses a duration such as "1.5h" or "1m30s". The units are those of Go, and "d" for days.
 *
 * @return False if the text is malformed, lacks a unit, or exceeds 2^64 ns.
 */
bool rp_duration_parse(const char *text, uint64_t *ns);

/**
 * Parses a duration for a setting that counts in `unit`, such as "ms".
 *
 * @return False if `unit` is no unit of time, or the text is no duration of a whole number of
 *   units.
 */
bool rp_duration_parse_in(const char *text, const char *unit, uint64_t *count);

/** Prints a duration in the largest of Go's units that gives a whole number. */
void rp_duration_print(uint64_t ns, FILE *out);
