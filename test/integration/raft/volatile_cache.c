/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that makes kill -9 a power failure for the message log.
 *
 * A write to the log stays in the process's memory until fdatasync(). The sync then stores the
 * write's last sectors before the first ones, with pauses, so that a kill can leave a torn write.
 * While the working directory has a file named "fail-sync", a sync drops the write and fails.
 */

#undef _FILE_OFFSET_BITS
#undef _FORTIFY_SOURCE

#include <errno.h>
#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define SECTOR_BYTES 512
#define PAUSE_US 500
#define EXPORT __attribute__((visibility("default")))

/* A write that has not been synced. */
struct cached {
	struct cached *next;
	int fd;
	off64_t offset;
	size_t bytes;
	char data[];
};

/* Each log has one writer thread. */
static __thread struct cached *cache;

static bool is_message_log(int fd)
{
	char link[32], path[PATH_MAX] = "";

	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	return readlink(link, path, sizeof(path) - 1) > 0 && strstr(path, "/queues/");
}

EXPORT ssize_t pwrite64(int fd, const void *data, size_t bytes, off64_t offset)
{
	struct cached **end = &cache;

	if (!is_message_log(fd))
		return syscall(SYS_pwrite64, fd, data, bytes, offset);
	while (*end)
		end = &(*end)->next;
	if (!(*end = malloc(sizeof(**end) + bytes)))
		abort();
	**end = (struct cached){.fd = fd, .offset = offset, .bytes = bytes};
	memcpy((*end)->data, data, bytes);
	return (ssize_t)bytes;
}

EXPORT ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
	return pwrite64(fd, data, bytes, offset);
}

static void store_part(const struct cached *c, size_t from, size_t to)
{
	if (from == to)
		return;
	usleep(PAUSE_US);
	if (syscall(SYS_pwrite64, c->fd, c->data + from, to - from, c->offset + (off64_t)from) !=
		(long)(to - from))
		abort();
}

EXPORT int fdatasync(int fd)
{
	bool fails = cache && access("fail-sync", F_OK) == 0;

	for (struct cached **at = &cache, *c; (c = *at);) {
		size_t first_bytes = SECTOR_BYTES - (size_t)c->offset % SECTOR_BYTES;

		if (c->fd != fd) {
			at = &c->next;
			continue;
		}
		first_bytes = first_bytes < c->bytes ? first_bytes : c->bytes;
		if (!fails) {
			store_part(c, first_bytes, c->bytes);
			store_part(c, 0, first_bytes);
		}
		*at = c->next;
		free(c);
	}
	if (!fails)
		return (int)syscall(SYS_fdatasync, fd);
	errno = EIO;
	return -1;
}
