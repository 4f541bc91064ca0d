/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Helpers for all parts of sim_cluster: failing the run, logging, timers and releasing a consumer.
 */

#include <stdarg.h>
#include <stdio.h>

#include "sim_cluster.h"

void fail(struct run *r, const char *format, ...)
{
	va_list ap;

	if (r->fault[0] != '\0')
		return;
	va_start(ap, format);
	vsnprintf(r->fault, sizeof(r->fault), format, ap);
	va_end(ap);
}

void run_log(struct run *r, const char *format, ...)
{
	va_list ap;

	if (!r->verbose)
		return;
	va_start(ap, format);
	printf("%8" PRIu64 " ms: ", sim_now(r->sim) / 1000000);
	vprintf(format, ap);
	printf("\n");
	va_end(ap);
}

uint64_t token_of(enum action action, unsigned i)
{
	return (uint64_t)action << 32 | i;
}

void run_schedule(struct run *r, uint64_t ns, enum action action, unsigned i)
{
	sim_at(r->sim, sim_now(r->sim) + ns, token_of(action, i));
}

void consumer_release(struct run *r, unsigned k)
{
	r->consumers[k].handle = 0;
	r->consumers[k].resumes = r->consumers[k].returns = false;
	for (unsigned i = 0; i < r->count; i++)
		if (r->messages[i].deliveries > 0 && r->messages[i].consumer == k)
			r->messages[i].released = true;
}
