/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that makes a disk slow. While the working directory has the file
 * "slow-sync", each fdatasync() takes as many milliseconds longer as that file has bytes. A
 * change of the file also applies to the calls that are waiting. If the file "sync-count" exists,
 * each call appends a byte to it.
 */

#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STEP_MS 50

static void count_sync(void)
{
	int fd = open("sync-count", O_WRONLY | O_APPEND | O_CLOEXEC);

	if (fd < 0)
		return;
	if (write(fd, "", 1) != 1)
		abort();
	close(fd);
}

__attribute__((visibility("default"))) int fdatasync(int fd)
{
	struct stat st;
	off_t waited_ms = 0;

	count_sync();
	while (stat("slow-sync", &st) == 0 && waited_ms < st.st_size) {
		off_t left_ms = st.st_size - waited_ms;
		off_t step_ms = left_ms < STEP_MS ? left_ms : STEP_MS;

		usleep((useconds_t)step_ms * 1000);
		waited_ms += step_ms;
	}
	return (int)syscall(SYS_fdatasync, fd);
}
