/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Compares a line of the shell with the syntax of a command.
 *
 * A syntax is a sequence of words, such as "show port info|stats PORT|all". A bar separates
 * alternatives. An alternative in capitals is a parameter: PORT stands for a number, and any other
 * name stands for any word. All functions are pure.
 */

#include <stdbool.h>

#define SYNTAX_LINE_BYTES 512
#define SYNTAX_WORDS_MAX 8

/** A line that has been split into words. The last possible word takes the rest of the line. */
struct syntax_words {
	unsigned count;
	const char *word[SYNTAX_WORDS_MAX];
	char text[SYNTAX_LINE_BYTES];
};

/** Splits a copy of `line` at any of the characters in `separators`. */
void syntax_split(struct syntax_words *words, const char *line, const char *separators);

/** Returns true if the typed words are a complete command of this syntax. */
bool syntax_matches(const char *syntax, const struct syntax_words *typed);

/** Returns true if the typed words begin with a complete command of this syntax. */
bool syntax_begins(const char *syntax, const struct syntax_words *typed);

/**
 * Finds the command of this syntax that is most similar to the typed words.
 *
 * @param command Receives the command, with the names of the parameters that were not typed.
 * @return The number of edits between the typed words and that command.
 */
unsigned syntax_nearest(
	const char *syntax, const struct syntax_words *typed, char command[SYNTAX_LINE_BYTES]);

/**
 * Lists the alternatives for the word at `position`. The list is empty unless the typed words
 * before that position fit the syntax.
 */
void syntax_next(const char *syntax, const struct syntax_words *typed, unsigned position,
	struct syntax_words *alternatives);

/** Returns true if an alternative is a parameter. */
static inline bool syntax_is_parameter(const char *alternative)
{
	return alternative[0] >= 'A' && alternative[0] <= 'Z';
}
