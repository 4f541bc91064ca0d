/* SPDX-License-Identifier: Apache-2.0 */

/* The pace of the attempts to connect again; see outage.h. */

#include <unistd.h>

#include <base/util/rand.h>
#include <base/util/units.h>

#include "outage.h"

#define FIRST_PAUSE_NS (100 * RP_NS_PER_MS)
/* The default of queues.resume_ms. For this long, a pause is at most RESUME_PAUSE_MAX_NS. */
#define RESUME_NS (5 * RP_NS_PER_S)
#define RESUME_PAUSE_MAX_NS (500 * RP_NS_PER_MS)
#define PAUSE_MAX_NS (2 * RP_NS_PER_S)

uint64_t outage_plan_attempt(struct outage *outage, uint32_t endpoint_count, uint64_t now_ns)
{
	struct rp_rand rand = {now_ns ^ (uint64_t)getpid() << 32};
	bool begins_round = outage->attempts % endpoint_count == 0;
	uint64_t limit_ns;

	if (outage->attempts == 0)
		outage->began_ns = now_ns;
	outage->attempts++;
	if (!begins_round)
		return now_ns;
	limit_ns = now_ns - outage->began_ns < RESUME_NS ? RESUME_PAUSE_MAX_NS : PAUSE_MAX_NS;
	outage->ceiling_ns = RP_MAX(2 * outage->ceiling_ns, FIRST_PAUSE_NS);
	outage->ceiling_ns = RP_MIN(outage->ceiling_ns, limit_ns);
	return now_ns + outage->ceiling_ns - rp_rand_below(&rand, outage->ceiling_ns / 2);
}

bool outage_is_patient(const struct outage *outage, uint32_t endpoint_count)
{
	if (outage->attempts == 0)
		return false;
	return endpoint_count == 1 || outage->attempts > endpoint_count;
}
