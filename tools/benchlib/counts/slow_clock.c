/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Replaces the clock of a node that runs under callgrind, which is so slow that timers would fire
 * for every job. node.py preloads this library, and writes the file `clock`.
 */

#include <fcntl.h>
#include <stdint.h>
#include <sys/mman.h>
#include <time.h>

#include <valgrind/valgrind.h>

#define SLOWDOWN 256

struct clock_file {
	uint64_t slow_since_ns; /* 0 while the clock has its usual speed. */
	uint64_t skipped_ns;
};

uint64_t I_WRAP_SONAME_FNNAME_ZU(NONE, rp_clock_now)(void);
void I_WRAP_SONAME_FNNAME_ZU(NONE, rp_nats_set_time)(void *nats, uint64_t now_ns);

static uint64_t slow_now(void)
{
	static const volatile struct clock_file *file;
	uint64_t now_ns, since_ns;
	struct timespec t;

	if (!file)
		file = mmap(NULL, sizeof(*file), PROT_READ, MAP_SHARED, open("clock", O_RDONLY), 0);
	clock_gettime(CLOCK_MONOTONIC, &t);
	now_ns = (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
	since_ns = file->slow_since_ns;
	if (since_ns != 0 && now_ns > since_ns)
		now_ns = since_ns + (now_ns - since_ns) / SLOWDOWN;
	return now_ns + file->skipped_ns;
}

uint64_t I_WRAP_SONAME_FNNAME_ZU(NONE, rp_clock_now)(void)
{
	return slow_now();
}

/* After a sleep, the NATS listener reads another clock. */
void I_WRAP_SONAME_FNNAME_ZU(NONE, rp_nats_set_time)(void *nats, uint64_t now_ns)
{
	OrigFn real;

	VALGRIND_GET_ORIG_FN(real);
	now_ns = slow_now();
	CALL_FN_v_WW(real, nats, now_ns);
}
