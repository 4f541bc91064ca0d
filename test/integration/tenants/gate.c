/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD with which stopwatch.py rations the CPU time of the control thread and
 * of the shards. All nodes and the test share one struct gate, in the file that RP_GATE names.
 *
 * A loop iteration ends when its thread polls the first epoll set again that the thread has polled.
 * The thread then adds the iteration's CPU time to its slot, and waits while the slot has used up
 * the allowance. A thread never waits in the middle of its work.
 */

#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/futex.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define EXPORT __attribute__((visibility("default")))
#define THREAD_LOCAL __thread __attribute__((tls_model("initial-exec")))

#define SLOTS_MAX 1024
/* After this wait a thread runs one iteration that does not count, so that heartbeats continue. */
#define PATIENCE_NS 250000000

struct slot {
	_Atomic uint64_t pid, tid;
	_Atomic uint64_t used_ns;    /* Written by the thread. */
	_Atomic uint64_t start_ns;   /* The value of `used_ns` from which the allowance counts. */
	_Atomic uint64_t longest_ns; /* The longest iteration since the test has written 0. */
};

struct gate {
	_Atomic uint32_t changes; /* A futex that counts the changes of the allowance. */
	_Atomic uint32_t slot_count;
	_Atomic uint64_t allowance_ns;
	struct slot slots[SLOTS_MAX];
};

static struct gate *gate;
static __typeof__(epoll_wait) *real_epoll_wait;
static __typeof__(epoll_pwait2) *real_epoll_pwait2;

static THREAD_LOCAL struct {
	struct slot *slot; /* NULL unless the thread is the control thread or a shard. */
	int first_fd;
	uint64_t iteration_start_ns;
	bool iteration_counts;
} self;

__attribute__((constructor)) static void gate_open(void)
{
	int fd = open(getenv("RP_GATE"), O_RDWR | O_CLOEXEC);

	gate = mmap(NULL, sizeof(*gate), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	if (gate == MAP_FAILED)
		abort();
	close(fd);
	real_epoll_wait = dlsym(RTLD_NEXT, "epoll_wait");
	real_epoll_pwait2 = dlsym(RTLD_NEXT, "epoll_pwait2");
}

/* Sets the allowance of all threads. The test calls this function. */
EXPORT void gate_allow(uint64_t allowance_ns);

EXPORT void gate_allow(uint64_t allowance_ns)
{
	gate->allowance_ns = allowance_ns;
	gate->changes++;
	syscall(SYS_futex, &gate->changes, FUTEX_WAKE, INT_MAX, NULL, NULL, 0);
}

static uint64_t cpu_time_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static void take_slot(int fd)
{
	char name[16] = "";
	uint32_t index;

	prctl(PR_GET_NAME, name);
	if (gettid() != getpid() && !strstr(name, "worker"))
		return;
	index = gate->slot_count++;
	if (index >= SLOTS_MAX)
		abort();
	self.slot = &gate->slots[index];
	self.slot->pid = (uint64_t)getpid();
	self.slot->tid = (uint64_t)gettid();
	self.first_fd = fd;
	self.iteration_start_ns = cpu_time_ns();
}

static bool has_allowance(void)
{
	return self.slot->used_ns - self.slot->start_ns < gate->allowance_ns;
}

/* Returns false if the thread has run out of patience. */
static bool wait_for_allowance(void)
{
	const struct timespec patience = {.tv_nsec = PATIENCE_NS};

	for (;;) {
		uint32_t changes = gate->changes;
		long result;

		if (has_allowance())
			return true;
		result =
			syscall(SYS_futex, &gate->changes, FUTEX_WAIT, changes, &patience, NULL, 0);
		if (result < 0 && errno == ETIMEDOUT)
			return false;
	}
}

static void before_poll(int fd)
{
	uint64_t now_ns, took_ns;

	if (!self.slot)
		take_slot(fd);
	if (!self.slot || fd != self.first_fd)
		return;
	now_ns = cpu_time_ns();
	took_ns = now_ns - self.iteration_start_ns;
	if (took_ns > self.slot->longest_ns)
		self.slot->longest_ns = took_ns;
	if (self.iteration_counts)
		self.slot->used_ns += took_ns;
	self.iteration_counts = true;
	self.iteration_start_ns = now_ns;
	if (has_allowance())
		return;
	self.iteration_counts = wait_for_allowance();
	self.iteration_start_ns = cpu_time_ns();
}

EXPORT int epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms)
{
	before_poll(fd);
	return real_epoll_wait(fd, events, count, timeout_ms);
}

EXPORT int epoll_pwait2(int fd, struct epoll_event *events, int count,
	const struct timespec *timeout, const sigset_t *mask)
{
	/* The control thread polls another set before its own loop begins. */
	if (self.slot && gettid() == getpid())
		self.first_fd = fd;
	before_poll(fd);
	return real_epoll_pwait2(fd, events, count, timeout, mask);
}
