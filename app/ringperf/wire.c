/* SPDX-License-Identifier: Apache-2.0 */

/* Converts the counters of ports into the load of their cables. See wire.h. */

#include <base/util/units.h>

#include "wire.h"

/** The preamble, the frame check sequence and the gap between two frames (IEEE 802.3). */
#define FRAMING_BYTES 24
/** The Ethernet, IPv4 and TCP headers that TSO adds to each further segment. */
#define SEGMENT_HEADER_BYTES 66

void perf_wire_subtract(struct perf_wire *wire, const struct perf_wire *earlier)
{
	wire->time_ns -= earlier->time_ns;
	for (unsigned i = 0; i < PERF_PORTS_MAX; i++) {
		for (unsigned d = 0; d < PERF_DIRECTIONS; d++) {
			wire->ports[i].bytes[d] -= earlier->ports[i].bytes[d];
			wire->ports[i].frames[d] -= earlier->ports[i].frames[d];
		}
	}
}

static double cable_bytes(const struct perf_wire_port *port, enum perf_direction direction)
{
	double bytes = (double)port->bytes[direction], frames = (double)port->frames[direction];
	double frame_bytes = port->mtu + PERF_ETHER_BYTES;

	/* With TSO or LRO, the cable has carried more frames than the port has counted. */
	if (bytes > frames * (frame_bytes + PERF_VLAN_TAG_BYTES)) {
		double payload = bytes - frames * SEGMENT_HEADER_BYTES;

		frames = payload / (frame_bytes - SEGMENT_HEADER_BYTES);
		bytes = frames * frame_bytes;
	}
	return bytes + frames * FRAMING_BYTES;
}

struct perf_line perf_wire_busiest(const struct perf_wire *growth)
{
	struct perf_line busiest = {0};

	for (unsigned i = 0; growth->time_ns > 0 && i < PERF_PORTS_MAX; i++) {
		const struct perf_wire_port *port = &growth->ports[i];
		double bytes = RP_MAX(cable_bytes(port, PERF_RX), cable_bytes(port, PERF_TX));
		const struct perf_line line = {
			8 * bytes / (double)growth->time_ns, port->line_gbit_s};

		if (perf_line_share(line) > perf_line_share(busiest))
			busiest = line;
	}
	return busiest;
}
