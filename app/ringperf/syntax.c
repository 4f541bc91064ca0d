/* SPDX-License-Identifier: Apache-2.0 */

/* Matches, completes and corrects the commands of the shell. See syntax.h. */

#include <limits.h>
#include <stdio.h>
#include <string.h>

#include <base/util/edit_distance.h>

#include "syntax.h"

void syntax_split(struct syntax_words *words, const char *line, const char *separators)
{
	char *rest = words->text;

	snprintf(words->text, sizeof(words->text), "%s", line);
	for (words->count = 0; words->count < SYNTAX_WORDS_MAX; words->count++) {
		bool last = words->count == SYNTAX_WORDS_MAX - 1;

		words->word[words->count] = strtok_r(NULL, last ? "" : separators, &rest);
		if (!words->word[words->count])
			break;
	}
}

static bool fits(const char *alternative, const char *word)
{
	if (strcmp(alternative, "PORT") == 0)
		return word[strspn(word, "0123456789")] == '\0';
	return syntax_is_parameter(alternative) || strcmp(alternative, word) == 0;
}

static bool fits_any(const char *syntax_word, const char *word)
{
	struct syntax_words alternatives;

	syntax_split(&alternatives, syntax_word, "|");
	for (unsigned i = 0; i < alternatives.count; i++)
		if (fits(alternatives.word[i], word))
			return true;
	return false;
}

/* Counts the leading typed words that fit. */
static unsigned fitting(const struct syntax_words *syntax, const struct syntax_words *typed)
{
	unsigned n = 0;

	while (n < syntax->count && n < typed->count && fits_any(syntax->word[n], typed->word[n]))
		n++;
	return n;
}

bool syntax_matches(const char *syntax, const struct syntax_words *typed)
{
	struct syntax_words words;

	syntax_split(&words, syntax, " ");
	return typed->count == words.count && fitting(&words, typed) == words.count;
}

bool syntax_begins(const char *syntax, const struct syntax_words *typed)
{
	struct syntax_words words;

	syntax_split(&words, syntax, " ");
	return fitting(&words, typed) == words.count;
}

void syntax_next(const char *syntax, const struct syntax_words *typed, unsigned position,
	struct syntax_words *alternatives)
{
	struct syntax_words words;

	syntax_split(&words, syntax, " ");
	alternatives->count = 0;
	if (position < words.count && fitting(&words, typed) >= position)
		syntax_split(alternatives, words.word[position], "|");
}

static void append(char line[SYNTAX_LINE_BYTES], const char *word)
{
	size_t length = strlen(line);

	snprintf(line + length, SYNTAX_LINE_BYTES - length, "%s%s", length > 0 ? " " : "", word);
}

/* Appends the alternative that is nearest to any typed word, in case a word was left out. */
static void append_nearest(
	char line[SYNTAX_LINE_BYTES], const char *syntax_word, const struct syntax_words *typed)
{
	struct syntax_words alternatives;
	unsigned best_distance = UINT_MAX;
	const char *best = syntax_word;

	syntax_split(&alternatives, syntax_word, "|");
	for (unsigned a = 0; a < alternatives.count; a++)
		for (unsigned t = 0; t < typed->count; t++) {
			unsigned distance = rp_edit_distance(alternatives.word[a], typed->word[t]);

			if (!syntax_is_parameter(alternatives.word[a]) &&
				distance < best_distance) {
				best_distance = distance;
				best = alternatives.word[a];
			}
		}
	append(line, best);
}

unsigned syntax_nearest(
	const char *syntax, const struct syntax_words *typed, char command[SYNTAX_LINE_BYTES])
{
	char line[SYNTAX_LINE_BYTES] = "";
	struct syntax_words words;
	unsigned distance;

	syntax_split(&words, syntax, " ");
	command[0] = '\0';
	for (unsigned i = 0; i < typed->count; i++)
		append(line, typed->word[i]);
	for (unsigned i = 0; i < words.count; i++)
		if (i < typed->count && fits_any(words.word[i], typed->word[i]))
			append(command, typed->word[i]);
		else
			append_nearest(command, words.word[i], typed);
	distance = rp_edit_distance(line, command);
	/* A command that the user has only begun is nearer than any misspelled command. */
	return fitting(&words, typed) == typed->count ? 0 : distance;
}
