/* SPDX-License-Identifier: Apache-2.0 */

/* The retry policy that the ClickHouse and PostgreSQL sinks share. */

#include <modules/sinks/sink.h>

/* The longest delay and a round of attempts to connect take less than 30 s together. */
#define DOUBLINGS_MAX 3u

uint64_t rp_sink_backoff_ns(uint32_t failures)
{
	uint32_t doublings = failures > 0 ? failures - 1 : 0;

	return RP_NS_PER_S << RP_MIN(doublings, DOUBLINGS_MAX);
}
