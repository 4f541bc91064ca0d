/* SPDX-License-Identifier: Apache-2.0 */

/* The clock of the shards. See clock.h. */

#include <time.h>

#include <dataplane/ring/clock.h>

static uint64_t clock_ns(clockid_t id)
{
	struct timespec ts;

	clock_gettime(id, &ts);
	return (uint64_t)ts.tv_sec * RP_NS_PER_S + (uint64_t)ts.tv_nsec;
}

void rp_clock_publish(struct rp_clock *c)
{
	c->wall_offset_ns = (int64_t)clock_ns(CLOCK_REALTIME) - (int64_t)clock_ns(CLOCK_MONOTONIC);
}

uint64_t rp_clock_now(void)
{
	return clock_ns(CLOCK_MONOTONIC);
}
