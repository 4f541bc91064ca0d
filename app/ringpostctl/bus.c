/* SPDX-License-Identifier: Apache-2.0 */

/* The command `bus`, which shows the state of the node's rmb bus. */

#include <inttypes.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include "commands.h"
#include "json.h"
#include "table.h"

static void bus_print(const Ringpost__V1__BusReply *r)
{
	if (r->twin == 0) {
		printf("this node has no rmb twin; set store.url and store.twin\n");
		return;
	}
	printf("twin %" PRIu32 ": %s\n", r->twin, r->serving ? "serving" : "not serving");
	printf("Redis at %s: %s\n", ESCAPED(r->address),
		r->connected ? "connected" : "unreachable");
	if (r->error[0])
		printf("error: %s\n", ESCAPED(r->error));
	printf("from this host: %" PRIu64 " requests, %" PRIu64 " waiting, %" PRIu32 " in flight\n",
		r->requests, r->waiting, r->outgoing);
	printf("for this host: %" PRIu64 " requests, %" PRIu32 " in flight, %" PRIu64 " dropped\n",
		r->commands, r->incoming, r->commands_dropped);
	printf("errors: %" PRIu64 " malformed, %" PRIu64 " expired, %" PRIu64
	       " unknown twins, %" PRIu64 " other\n",
		r->malformed, r->expired, r->unknown_twins, r->failed);
}

int bus(struct client *c, const struct options *o)
{
	Ringpost__V1__BusRequest q = RINGPOST__V1__BUS_REQUEST__INIT;
	Ringpost__V1__BusReply *r;
	int rc = 0;

	r = call_unpack(c, "/ringpost.v1.Admin/Bus", &q.base, &ringpost__v1__bus_reply__descriptor);
	if (!r)
		return 1;
	if (o->json)
		rc = json_print_response("ringpost.bus", &r->base) != 0 ? 1 : 0;
	else
		bus_print(r);
	ringpost__v1__bus_reply__free_unpacked(r, NULL);
	return rc;
}
