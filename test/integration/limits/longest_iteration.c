/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that measures the longest loop iteration of the main thread, in
 * nanoseconds of the thread's CPU time. The number is in the file "longest-iteration" of the
 * working directory. The test creates the file, and writes 0 to start a new measurement.
 *
 * With RP_ITERATION_THREAD, the library measures the one thread whose name contains that text. An
 * iteration then ends when the thread polls the first epoll set again that it has polled. A shard
 * polls while the shard has kernel sockets of links or of NATS clients. While those sockets are
 * idle, the iterations of 50 us count as one.
 *
 * With COUNT_COPIES, a second number follows: the most bytes that memcpy() and memmove() have
 * copied in one iteration.
 */

#include <dlfcn.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

#define EXPORT __attribute__((visibility("default")))

static __thread __attribute__((tls_model("initial-exec"))) uint64_t copied_bytes;

#ifdef COUNT_COPIES
EXPORT void *memmove(void *to, const void *from, size_t bytes)
{
	copied_bytes += bytes;
	bcopy(from, to, bytes);
	return to;
}

EXPORT void *memcpy(void *to, const void *from, size_t bytes)
{
	return memmove(to, from, bytes);
}
#endif

static bool is_measured(int fd)
{
	const char *wanted = getenv("RP_ITERATION_THREAD");
	static int first_fd = -1;
	char name[16] = "";

	if (!wanted)
		return gettid() == getpid();
	prctl(PR_GET_NAME, name);
	if (!strstr(name, wanted))
		return false;
	first_fd = first_fd < 0 ? fd : first_fd;
	return fd == first_fd;
}

static void iteration_end(int fd)
{
	static volatile struct {
		uint64_t ns, copied_bytes;
	} * most;
	static uint64_t last_ns;
	struct timespec t;
	uint64_t now_ns;

	if (!is_measured(fd))
		return;
	if (!most)
		most = mmap(NULL, sizeof(*most), PROT_READ | PROT_WRITE, MAP_SHARED,
			open("longest-iteration", O_RDWR | O_CLOEXEC), 0);
	if (most == MAP_FAILED)
		abort();
	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	now_ns = (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
	if (now_ns - last_ns > most->ns)
		most->ns = now_ns - last_ns;
	if (copied_bytes > most->copied_bytes)
		most->copied_bytes = copied_bytes;
	copied_bytes = 0;
	last_ns = now_ns;
}

EXPORT int epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms)
{
	__typeof__(epoll_wait) *real = dlsym(RTLD_NEXT, "epoll_wait");

	iteration_end(fd);
	return real(fd, events, count, timeout_ms);
}

EXPORT int epoll_pwait2(int fd, struct epoll_event *events, int count,
	const struct timespec *timeout, const sigset_t *mask)
{
	__typeof__(epoll_pwait2) *real = dlsym(RTLD_NEXT, "epoll_pwait2");

	iteration_end(fd);
	return real(fd, events, count, timeout, mask);
}
