/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The edit distance, with which an error message suggests the name that the user probably meant. */

/**
 * Counts the insertions, deletions, substitutions and transpositions between two strings. Any
 * thread may call this function.
 *
 * @return The distance, or UINT32_MAX if a string is longer than 64 bytes.
 */
unsigned rp_edit_distance(const char *a, const char *b);
