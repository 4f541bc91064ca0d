/* SPDX-License-Identifier: Apache-2.0 */

/* Prints the help texts of ringpostctl. See help.h. */

#include <stdbool.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/help_text.h>

#include "help.h"

/** The columns in which the descriptions of commands and of options begin. */
#define COMMAND_COLUMN 40
#define OPTION_COLUMN 32

#define USAGE "usage: ringpostctl [OPTION...] COMMAND [ARGUMENT...]\n"

enum kind { GROUP_COMMON, GROUP_RARE, COMMAND, OPTION, END };

/** The lines of commands.def. The options before the first group are global. */
static const struct line {
	enum kind kind;
	const char *name, *arguments, *help, *short_name;
} lines[] = {
#define RP_GROUP(title, use) {GROUP_##use, title},
#define RP_COMMAND(words, arguments, function, help) {COMMAND, words, arguments, help, ""},
#define RP_OPTION(short_name, long_name, value, help) {OPTION, long_name, value, help, short_name},
#include "commands.def"
	{END},
};

struct term {
	char text[96];
};

/* Returns a command or an option as the user types it, such as "-n, --count N". */
static struct term term_of(const struct line *l, const char *indent)
{
	bool has_both_names = l->short_name[0] && l->name[0];
	struct term term;

	snprintf(term.text, sizeof(term.text), "%s%s%s%s%s%s", indent, l->short_name,
		has_both_names ? ", " : "", l->name, l->arguments[0] ? " " : "", l->arguments);
	return term;
}

static void print_options(FILE *out, const struct line *first, const char *indent)
{
	for (const struct line *o = first; o->kind == OPTION; o++)
		rp_help_item(out, term_of(o, indent).text, OPTION_COLUMN, o->help);
}

/* Prints a command with the first sentence of its help. */
static void print_summary(FILE *out, const struct line *command)
{
	const char *end = strstr(command->help, ". ");
	size_t length = end ? (size_t)(end - command->help) : strlen(command->help);
	char sentence[256];

	snprintf(sentence, sizeof(sentence), "%.*s", (int)length, command->help);
	rp_help_item(out, term_of(command, "").text, COMMAND_COLUMN, sentence);
}

static bool is_in_group(const struct line *l)
{
	return l->kind == COMMAND || l->kind == OPTION;
}

static void print_summaries(FILE *out, const struct line *group)
{
	for (const struct line *l = group + 1; is_in_group(l); l++) {
		if (l->kind == COMMAND)
			print_summary(out, l);
	}
}

/* Lists the commands of a group. No line ends within a command's name. */
static void print_names(FILE *out, const struct line *group)
{
	size_t used = 0;

	for (const struct line *l = group + 1; is_in_group(l); l++) {
		if (l->kind != COMMAND)
			continue;
		if (used + strlen(", ") + strlen(l->name) >= RP_HELP_COLUMNS) {
			fputs(",\n", out);
			used = 0;
		}
		used += (size_t)fprintf(out, "%s%s", used == 0 ? "  " : ", ", l->name);
	}
	fputc('\n', out);
}

void help_overview(FILE *out)
{
	fputs(USAGE, out);
	for (const struct line *l = lines; l->kind != END; l++) {
		if (is_in_group(l))
			continue;
		fprintf(out, "\n%s:\n", l->name);
		if (l->kind == GROUP_COMMON)
			print_summaries(out, l);
		else
			print_names(out, l);
	}
	fputs("\nTo reach another node, give --endpoints HOST:PORT, and if necessary --user NAME and --cacert FILE.\n"
	      "`ringpostctl COMMAND --help` describes a command. `ringpostctl --help-all` describes everything.\n",
		out);
}

void help_all(FILE *out)
{
	fputs(USAGE "\nOptions of all commands:\n", out);
	print_options(out, lines, "");
	fputs("\nThe options for connecting can also come from the environment: --cacert from\n"
	      "RINGPOSTCTL_CACERT or else from ETCDCTL_CACERT, and so on.\n",
		out);
	for (const struct line *l = lines; l->kind != END; l++) {
		if (l->kind == COMMAND) {
			rp_help_item(out, term_of(l, "").text, OPTION_COLUMN, l->help);
			print_options(out, l + 1, "    ");
		} else if (l->kind != OPTION) {
			fprintf(out, "\n%s:\n", l->name);
		}
	}
}

void help_family(FILE *out, const char *word)
{
	size_t length = strlen(word);

	fprintf(out, "usage: ringpostctl [OPTION...] %s COMMAND [ARGUMENT...]\n\n", word);
	for (const struct line *l = lines; l->kind != END; l++) {
		if (l->kind == COMMAND && strncmp(l->name, word, length) == 0 &&
			l->name[length] == ' ')
			print_summary(out, l);
	}
	fprintf(out, "\n`ringpostctl %s COMMAND --help` describes a command.\n", word);
}

static const struct line *command_at(int position)
{
	for (const struct line *l = lines;; l++) {
		RP_ASSERT(l->kind != END);
		if (l->kind != COMMAND)
			continue;
		if (position == 0)
			return l;
		position--;
	}
}

void help_command(FILE *out, int command)
{
	const struct line *l = command_at(command);
	char description[512];

	fprintf(out, "usage: ringpostctl [OPTION...] %s\n\n", term_of(l, "").text);
	snprintf(description, sizeof(description), "%s.", l->help);
	rp_help_paragraph(out, 0, description);
	if (l[1].kind == OPTION)
		fputs("\nOptions:\n", out);
	print_options(out, l + 1, "");
	fputs("\n`ringpostctl --help-all` also lists the options for connecting to a node.\n", out);
}
