/* SPDX-License-Identifier: Apache-2.0 */

/* The command `survey` in a build without libraft, which knows no data directories. */

#include <stdio.h>

#include "commands.h"

int survey(struct client *c, const struct options *o)
{
	fprintf(stderr,
		"ringpostctl: cannot survey %s, because this build lacks libraft; use the ringpostctl that came with the node\n",
		ESCAPED(o->argv[0]));
	return 1;
}
