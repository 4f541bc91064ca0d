/* SPDX-License-Identifier: Apache-2.0 */

/* The fullness and the rate of a stream. See load_meter.h. */

#include <base/util/units.h>
#include <cluster/deliver/load_meter.h>

/* The rate covers between one and two such intervals, which evens out retransmissions. */
#define RATE_INTERVAL_NS (500 * RP_NS_PER_MS)

void load_meter_note(struct load_meter *m, struct load_mark now, uint64_t pause_ns)
{
	if (m->full_since_ns == 0 || now.at_ns > m->last.at_ns + pause_ns) {
		m->full_since_ns = now.at_ns;
		m->older = m->newer = now;
	} else if (now.at_ns >= m->newer.at_ns + RATE_INTERVAL_NS) {
		m->older = m->newer;
		m->newer = now;
	}
	m->last = now;
}

struct rp_link_load load_meter_read(
	const struct load_meter *m, uint64_t backlog_bytes, uint64_t now_ns, uint64_t pause_ns)
{
	uint64_t measured_us = (m->last.at_ns - m->older.at_ns) / RP_NS_PER_US;
	uint64_t measured_bytes = m->last.confirmed_bytes - m->older.confirmed_bytes;
	struct rp_link_load load;

	if (m->full_since_ns == 0 || now_ns > m->last.at_ns + pause_ns || measured_us == 0)
		return (struct rp_link_load){0};
	/* The silence since the last credit may be the beginning of a pause. */
	load.full_ns = m->last.at_ns - m->full_since_ns;
	load.bytes_per_s = RP_MAX(measured_bytes * 1000000 / measured_us, (uint64_t)1);
	load.backlog_ns = backlog_bytes * RP_NS_PER_S / load.bytes_per_s;
	return load;
}
