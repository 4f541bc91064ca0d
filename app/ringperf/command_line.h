/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The command line of ringperf: [EAL ARGUMENT... --] [MODE] [OPTION]... */

#include "options.h"

/**
 * Parses and validates the command line. `o` keeps pointers into argv.
 *
 * @return 0 to continue, 1 after printing the help, the version or the man page, or -1 after
 *   printing a usage error.
 */
int perf_command_line_read(int argc, char **argv, struct perf_options *o);
