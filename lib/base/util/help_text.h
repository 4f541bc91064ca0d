/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The layout of the programs' --help. Any thread may call these functions. */

#include <stdio.h>

/** The width of a help text. Only a single word that is longer makes a line exceed it. */
#define RP_HELP_COLUMNS 100

/** Prints `text` to `out`, broken into lines at spaces. Each line has `indent` leading spaces. */
void rp_help_paragraph(FILE *out, unsigned indent, const char *text);

/**
 * Prints a term, such as an option, with its description beside it.
 *
 * @param column The number of characters before each line of `text`. If the term leaves no space
 *   there, the description begins on the next line.
 */
void rp_help_item(FILE *out, const char *term, unsigned column, const char *text);
