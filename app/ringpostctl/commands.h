/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declares the function of each command in commands.def. A command receives an open client and the
 * parsed options, whose number of arguments has been checked. A command returns the exit status: 0
 * for success, 1 for a failure, or 2 for a usage error, after which main() prints the usage.
 */

#include "client.h"
#include "options.h"

#define RP_COMMAND(words, arguments, function, help) \
	int function(struct client *c, const struct options *o);
#include "commands.def"
