/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The help texts of ringpostctl, which come from commands.def. */

#include <stdio.h>

/** Prints the text of --help: all commands by group, with a summary of each common command. */
void help_overview(FILE *out);

/** Prints the text of --help-all: every command with its options, and the global options. */
void help_all(FILE *out);

/** Prints a summary of each command that begins with a word, such as "task". */
void help_family(FILE *out, const char *word);

/** Prints the usage and the options of one command. `command` is a value of options.command. */
void help_command(FILE *out, int command);
