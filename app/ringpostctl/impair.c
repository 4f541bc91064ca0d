/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `impair`, with which tests make a port drop, delay or reorder frames.
 */

#include <stdlib.h>

#include <ringpost/v1/admin.pb-c.h>

#include "commands.h"

int impair(struct client *c, const struct options *o)
{
	Ringpost__V1__ImpairRequest q = RINGPOST__V1__IMPAIR_REQUEST__INIT;
	struct response a;
	char *end;
	int rc;

	q.port = (uint32_t)strtoul(o->argv[0], &end, 10);
	if (*end != '\0')
		return bad_usage("\"%s\" is not a port; give its index in ports[]", o->argv[0]);
	if (o->argc > 1)
		q.spec = o->argv[1];
	rc = call(c, "/ringpost.v1.Admin/Impair", &q.base, &a);
	free(a.data);
	return rc;
}
