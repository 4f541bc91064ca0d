/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that makes a disk slow. While the working directory has the file
 * "slow-sync", each fdatasync() takes as many milliseconds longer as that file has bytes.
 */

#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

__attribute__((visibility("default"))) int fdatasync(int fd)
{
	struct stat st;

	if (stat("slow-sync", &st) == 0)
		usleep((useconds_t)st.st_size * 1000);
	return (int)syscall(SYS_fdatasync, fd);
}
