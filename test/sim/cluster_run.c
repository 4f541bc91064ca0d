/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Helpers for all parts of sim_cluster: failing the run, logging and timers.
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
	run_log(r, "FAILED: %s", r->fault);
}

void run_log(struct run *r, const char *format, ...)
{
	va_list ap;

	if (!r->verbose)
		return;
	va_start(ap, format);
	printf("%11.3f ms: ", (double)sim_now(r->sim) / RP_NS_PER_MS);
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

uint64_t run_random(struct run *r, uint64_t n)
{
	return rp_rand_below(&r->rand, n);
}

bool run_is_calm_since(const struct run *r, uint64_t since_ns)
{
	return r->calm_since_ns <= since_ns;
}

void run_queue_name(unsigned queue, char out[16])
{
	snprintf(out, 16, "q%u", queue);
}
