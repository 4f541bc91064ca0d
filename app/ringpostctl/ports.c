/* SPDX-License-Identifier: Apache-2.0 */

/* The command `show ports`, which prints a few lines for each DPDK port of one node. */

#include <inttypes.h>
#include <stdio.h>

#include <ringpost/v1/admin.pb-c.h>

#include "cluster.h"
#include "commands.h"
#include "json.h"
#include "table.h"

/* Formats a rate with a decimal prefix, as in "9.41 G", to which the caller appends the unit. */
static const char *text_rate(char text[TABLE_CELL_SIZE], uint64_t per_s)
{
	static const char *const prefixes[] = {"", "k", "M", "G"};
	double value = (double)per_s;
	unsigned i = 0;

	for (; value >= 999.5 && i + 1 < RP_ARRAY_SIZE(prefixes); i++)
		value /= 1000;
	snprintf(text, TABLE_CELL_SIZE, "%.3g %s", value, prefixes[i]);
	return text;
}

static void words_print(const char *title, char **words, size_t count)
{
	printf("  %-10s %s", title, count == 0 ? "none" : "");
	for (size_t i = 0; i < count; i++)
		printf("%s%s", i > 0 ? ", " : "", ESCAPED(words[i]));
	putchar('\n');
}

static void traffic_print(const char *title, const Ringpost__V1__PortTraffic *t)
{
	char bits[TABLE_CELL_SIZE], packets[TABLE_CELL_SIZE], bytes[TABLE_CELL_SIZE];

	if (t)
		printf("  %-10s %sbit/s, %spps; in total %" PRIu64 " packets, %s bytes\n", title,
			text_rate(bits, t->bits_per_s), text_rate(packets, t->packets_per_s),
			t->packets, text_bytes(bytes, t->bytes));
}

static void port_print(const Ringpost__V1__PortView *p)
{
	char speed[TABLE_CELL_SIZE];

	printf("ports[%u]  %s, driver %s\n", p->port, ESCAPED(p->device), ESCAPED(p->driver));
	printf("  %-10s %s, ", "state", ESCAPED(p->state));
	if (p->speed_mbps > 0)
		printf("%sbit/s, ", text_rate(speed, p->speed_mbps * UINT64_C(1000000)));
	printf("MTU %u, MAC %s\n", p->mtu, ESCAPED(p->mac));
	words_print("addresses", p->addresses, p->n_addresses);
	words_print("gateways", p->gateways, p->n_gateways);
	words_print("offloads", p->offloads, p->n_offloads);
	printf("  %-10s %u, with %u receive and %u transmit descriptors each\n", "queues",
		p->queues, p->rx_descriptors, p->tx_descriptors);
	traffic_print("received", p->rx);
	traffic_print("sent", p->tx);
	printf("  %-10s %s", "drops", p->n_drops == 0 ? "none" : "");
	for (size_t i = 0; i < p->n_drops; i++)
		printf("%s%s %" PRIu64, i > 0 ? ", " : "", ESCAPED(p->drops[i]->name),
			p->drops[i]->count);
	putchar('\n');
}

int show_ports(struct client *c, const struct options *o)
{
	Ringpost__V1__PortsRequest q = RINGPOST__V1__PORTS_REQUEST__INIT;
	Ringpost__V1__PortsReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Ports", &q.base, &ringpost__v1__ports_reply__descriptor);
	struct cluster cluster;
	int rc = 0;

	if (!r)
		return 1;
	/* The text needs the node's name. */
	if (!o->json) {
		rc = cluster_open(&cluster, c, o);
		cluster_close(&cluster);
	}
	if (o->json)
		rc = json_print_response("ringpost.show.ports", &r->base);
	else if (r->n_ports == 0)
		fprintf(stderr, "node %s has no DPDK ports, so its links use kernel sockets\n",
			NODE_TEXT(r->node));
	else
		printf("node %s\n", NODE_TEXT(r->node));
	for (size_t i = 0; i < r->n_ports && !o->json; i++)
		port_print(r->ports[i]);
	ringpost__v1__ports_reply__free_unpacked(r, NULL);
	return rc;
}
