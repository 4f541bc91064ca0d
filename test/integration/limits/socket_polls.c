/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that counts the calls of epoll_wait() outside the main thread. The count
 * is in the file "socket-polls" of the working directory, which the test creates.
 */

#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <unistd.h>

static _Atomic uint64_t *polls;

__attribute__((constructor)) static void polls_open(void)
{
	int fd = open("socket-polls", O_RDWR | O_CLOEXEC);

	polls = mmap(NULL, sizeof(*polls), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	if (polls == MAP_FAILED)
		abort();
	close(fd);
}

__attribute__((visibility("default"))) int epoll_wait(
	int fd, struct epoll_event *events, int count, int timeout_ms)
{
	if (gettid() != getpid())
		++*polls;
	return epoll_pwait(fd, events, count, timeout_ms, NULL);
}
