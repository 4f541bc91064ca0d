/* SPDX-License-Identifier: Apache-2.0 */

/* Breaks the texts of --help into lines. See help_text.h. */

#include <base/util/help_text.h>

#include <string.h>

/* The spaces before a term, and the fewest spaces after a term. */
#define GAP 2

/* Returns the length of the words of `text` that fit in `width`, but at least of the first word. */
static size_t line_length(const char *text, size_t width)
{
	size_t length = strcspn(text, " ");

	while (text[length] != '\0') {
		size_t longer = length + 1 + strcspn(text + length + 1, " ");

		if (longer > width)
			break;
		length = longer;
	}
	return length;
}

/* Prints `text` from `column` on. The first line already has `used` characters. */
static void wrap(FILE *out, size_t used, unsigned column, const char *text)
{
	do {
		size_t length = line_length(text, RP_HELP_COLUMNS - column);

		fprintf(out, "%*s%.*s\n", (int)(column - used), "", (int)length, text);
		text += length;
		text += strspn(text, " ");
		used = 0;
	} while (*text != '\0');
}

void rp_help_paragraph(FILE *out, unsigned indent, const char *text)
{
	wrap(out, 0, indent, text);
}

void rp_help_item(FILE *out, const char *term, unsigned column, const char *text)
{
	size_t used = GAP + strlen(term);

	fprintf(out, "%*s%s", GAP, "", term);
	if (used + GAP > column) {
		fputc('\n', out);
		used = 0;
	}
	wrap(out, used, column, text);
}
