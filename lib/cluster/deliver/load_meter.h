/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Measures for how long a stream has been full, and how fast its backlog moves. The stream reports
 * each credit that its peer returns. One thread owns a meter, and a zeroed meter is ready for use.
 */

#include <model/link_load.h>

/** A point in the progress of a stream. */
struct load_mark {
	uint64_t at_ns, confirmed_bytes;
};

struct load_meter {
	uint64_t full_since_ns; /**< 0 while the stream is not full. */
	struct load_mark last;	/**< The latest credit. */
	/** The rate counts from `older`, which `newer` replaces at intervals. */
	struct load_mark older, newer;
};

/** Notes that the stream has no backlog worth mentioning, or has been reset. */
static inline void load_meter_clear(struct load_meter *m)
{
	m->full_since_ns = 0;
}

/**
 * Notes a credit after which the stream still has a backlog.
 *
 * @param now The time, and all bytes that the peer has confirmed so far.
 * @param pause_ns A longer time without credit is a pause, which interrupts the fullness.
 */
void load_meter_note(struct load_meter *m, struct load_mark now, uint64_t pause_ns);

/** Returns the load of a stream with `backlog_bytes` that are unsent or unconfirmed. */
struct rp_link_load load_meter_read(
	const struct load_meter *m, uint64_t backlog_bytes, uint64_t now_ns, uint64_t pause_ns);
