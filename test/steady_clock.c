/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Hides the stalls of a busy machine from a test that runs both ends of a protocol with real
 * timers. In a program that contains this file, and in its libraries, CLOCK_MONOTONIC follows real
 * time but advances by at most STEP_MAX_NS from one reading to the next.
 */

#include <pthread.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include <base/util/units.h>

#define STEP_MAX_NS (2 * RP_NS_PER_MS)

int clock_gettime(clockid_t clock, struct timespec *time)
{
	static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
	static uint64_t last_real_ns, steady_ns = RP_NS_PER_S;
	uint64_t real_ns;

	if (clock != CLOCK_MONOTONIC)
		return (int)syscall(SYS_clock_gettime, clock, time);

	pthread_mutex_lock(&mutex);
	syscall(SYS_clock_gettime, clock, time);
	real_ns = (uint64_t)time->tv_sec * RP_NS_PER_S + (uint64_t)time->tv_nsec;
	steady_ns += RP_MIN(real_ns - last_real_ns, STEP_MAX_NS);
	last_real_ns = real_ns;
	time->tv_sec = (time_t)(steady_ns / RP_NS_PER_S);
	time->tv_nsec = (long)(steady_ns % RP_NS_PER_S);
	pthread_mutex_unlock(&mutex);
	return 0;
}
