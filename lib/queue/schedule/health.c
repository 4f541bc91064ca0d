/* SPDX-License-Identifier: Apache-2.0 */

/* The health of workers. See health.h. */

#include <queue/schedule/health.h>
#include <queue/state.h>

void health_record(struct consumer *c, const struct run *run, enum delivery_result result)
{
	if (result == DELIVERY_FAULT || result == DELIVERY_REJECTED || result == DELIVERY_TIMED_OUT)
		c->health.failures++;
}
