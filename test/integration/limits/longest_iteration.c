/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that measures the longest loop iteration of the main thread, in
 * nanoseconds of the thread's CPU time. The number is in the file "longest-iteration" of the
 * working directory. The test creates the file, and writes 0 to start a new measurement.
 *
 * With RP_ITERATION_THREAD, the library measures the one thread whose name contains that text. A
 * shard calls epoll_wait() in each iteration while the shard has a NATS client.
 */

#include <dlfcn.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define EXPORT __attribute__((visibility("default")))

static bool is_measured(void)
{
	const char *wanted = getenv("RP_ITERATION_THREAD");
	char name[16] = "";

	if (!wanted)
		return gettid() == getpid();
	prctl(PR_GET_NAME, name);
	return strstr(name, wanted) != NULL;
}

static void iteration_end(void)
{
	static volatile uint64_t *longest_ns;
	static uint64_t last_ns;
	struct timespec t;
	uint64_t now_ns;

	if (!is_measured())
		return;
	if (!longest_ns)
		longest_ns = mmap(NULL, sizeof(*longest_ns), PROT_READ | PROT_WRITE, MAP_SHARED,
			open("longest-iteration", O_RDWR | O_CLOEXEC), 0);
	if (longest_ns == MAP_FAILED)
		abort();
	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	now_ns = (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
	if (now_ns - last_ns > *longest_ns)
		*longest_ns = now_ns - last_ns;
	last_ns = now_ns;
}

EXPORT int epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms)
{
	__typeof__(epoll_wait) *real = dlsym(RTLD_NEXT, "epoll_wait");

	iteration_end();
	return real(fd, events, count, timeout_ms);
}

EXPORT int epoll_pwait2(int fd, struct epoll_event *events, int count,
	const struct timespec *timeout, const sigset_t *mask)
{
	__typeof__(epoll_pwait2) *real = dlsym(RTLD_NEXT, "epoll_pwait2");

	iteration_end();
	return real(fd, events, count, timeout, mask);
}
