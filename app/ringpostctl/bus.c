/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The command `bus`, which shows the state of the node's Redis backend.
 */

#include <inttypes.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include "commands.h"
#include "json.h"
#include "table.h"

static void bus_print(const Ringpost__V1__BusReply *r)
{
	static const char *const heads[] = {
		"QUEUE", "READY", "UNACKED", "REJECTED", "CONSUMERS", NULL};
	char bytes[TABLE_CELL_SIZE];
	struct table t;

	printf("%s %s: %s%s%s\n", r->storage, r->address, r->connected ? "up" : "unreachable",
		r->error[0] ? ": " : "", r->error);
	printf("%" PRIu64 " puts, %" PRIu64 " fetched, %" PRIu64 " acknowledged, %" PRIu64
	       " rejected, %" PRIu64 " returned\n",
		r->puts, r->fetched, r->acks, r->rejects, r->returned);
	printf("%" PRIu64 " unacked on this node, %s bytes, %" PRIu32 " calls pending\n",
		r->unacked, text_bytes(bytes, r->bytes), r->calls);
	table_init(&t, heads, 0x1e);
	for (size_t i = 0; i < r->n_queues; i++) {
		const Ringpost__V1__BusQueue *q = r->queues[i];
		char(*cells)[TABLE_CELL_SIZE] = table_row(&t);

		snprintf(cells[0], TABLE_CELL_SIZE, "%s", q->name);
		snprintf(cells[1], TABLE_CELL_SIZE, "%" PRIu64, q->ready);
		snprintf(cells[2], TABLE_CELL_SIZE, "%" PRIu64, q->in_flight);
		snprintf(cells[3], TABLE_CELL_SIZE, "%" PRIu64, q->rejected);
		snprintf(cells[4], TABLE_CELL_SIZE, "%" PRIu32, q->consumers);
	}
	table_print(&t);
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
