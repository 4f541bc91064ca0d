/* SPDX-License-Identifier: Apache-2.0 */

/*
 * ringpostctl, the administration tool for a Ringpost node. The program parses its command line
 * (options.c), connects to a node (client.c), and runs one of the commands in commands.def. Most
 * commands call the gRPC service ringpost.v1.Admin and print the response as a table or as JSON.
 * docs/reference/cli.md describes the commands for operators.
 */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "commands.h"

/** The function of each command, indexed by options.command. */
static int (*const commands[])(struct client *c, const struct options *o) = {
#define RP_COMMAND(words, arguments, function, help) function,
#include "commands.def"
};

static int run(const struct options *o)
{
	struct client c;
	int rc = client_open(&c, o);

	if (rc == 0)
		rc = commands[o->command](&c, o);
	client_close(&c);
	return rc;
}

int main(int argc, char **argv)
{
	struct options o;
	int rc = options_parse(&o, argc, argv);

	if (rc == 0 && o.help)
		options_usage(stdout, o.command);
	else if (rc == 0 && o.version)
		puts("ringpostctl " RP_VERSION);
	else if (rc == 0)
		rc = run(&o);
	if (rc == 2 && o.command >= 0)
		options_usage(stderr, o.command);
	if (fflush(stdout) != 0 || ferror(stdout)) {
		fprintf(stderr, "ringpostctl: cannot write to standard output: %s\n",
			strerror(errno));
		rc = rc ? rc : 1;
	}
	free(o.argv);
	return rc;
}
