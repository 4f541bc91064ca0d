/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

#include "client.h"
#include "options.h"

#define RP_COMMAND(words, arguments, function, help) \
	int function(struct client *c, const struct options *o);
#include "commands.def"
