/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that lets syncs fail. The file "failing-sync" in the working directory
 * has the line "ERRNO TEXT". Each sync of a file whose path contains TEXT then fails with that
 * number. The path of every syncfs() is "syncfs".
 */

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define EXPORT __attribute__((visibility("default")))

static int sync_unless_failing(long call, int fd)
{
	char link[32], path[PATH_MAX] = "syncfs", text[128];
	FILE *rule = fopen("failing-sync", "re");
	int error = 0, fields = 0;

	if (rule) {
		fields = fscanf(rule, "%d %127s", &error, text);
		fclose(rule);
	}
	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	if (call != SYS_syncfs && readlink(link, path, sizeof(path) - 1) < 0)
		fields = 0;
	if (fields != 2 || !strstr(path, text))
		return (int)syscall(call, fd);
	errno = error;
	return -1;
}

EXPORT int fdatasync(int fd)
{
	return sync_unless_failing(SYS_fdatasync, fd);
}

EXPORT int fsync(int fd)
{
	return sync_unless_failing(SYS_fsync, fd);
}

EXPORT int syncfs(int fd)
{
	return sync_unless_failing(SYS_syncfs, fd);
}
