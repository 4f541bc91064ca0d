/* SPDX-License-Identifier: Apache-2.0 */

/*
 * A library for LD_PRELOAD that lets a test turn kill -9 into a power failure for DATA_DIR/queues.
 *
 * The library records each change of those files, and each sync, in the file unsynced/journal of
 * the working directory. After the kill, volatile_cache.py undoes a random part of the changes that
 * no sync has covered. A record is one line:
 *
 *   write INODE OFFSET BYTES OLD_SIZE PATH   followed by the bytes that the write has replaced
 *   create DIRECTORY_INODE PATH
 *   remove DIRECTORY_INODE INODE PATH        unsynced/INODE is a link to the removed file
 *   sync INODE POSITION                      covers the earlier records; inode 0 means all files
 *
 * A sync only pauses, because the journal decides what is durable. Two files in the working
 * directory control the library:
 *
 *   fail-sync   While this file exists, each sync fails.
 *   kill-at     "COUNT PID...". The library waits for a write to a queue's file, lets COUNT more
 *               operations pass that are not part of a commit, and then kills the processes.
 */

#undef _FILE_OFFSET_BITS
#undef _FORTIFY_SOURCE

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define SYNC_US 500
#define EXPORT __attribute__((visibility("default")))

/* Orders the records as the operations. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int journal_fd = -1;
/* The operations that have passed since "kill-at" took effect. */
static int passed;

static int open_directly(int directory_fd, const char *name, int flags, mode_t mode)
{
	return (int)syscall(SYS_openat, directory_fd, name, flags, mode);
}

static void begin(void)
{
	pthread_mutex_lock(&lock);
	if (journal_fd >= 0)
		return;
	mkdir("unsynced", 0700);
	journal_fd =
		open_directly(AT_FDCWD, "unsynced/journal", O_WRONLY | O_CREAT | O_APPEND, 0600);
	if (journal_fd < 0)
		abort();
}

static void end(void)
{
	pthread_mutex_unlock(&lock);
}

/* Stores the path of a descriptor, or of a name below it. Returns true for the files of queues. */
static bool is_tracked(char path[PATH_MAX], int fd, const char *name)
{
	char link[32];
	ssize_t length;

	snprintf(link, sizeof(link), "/proc/self/fd/%d", fd);
	length = name && name[0] == '/' ? 0 : readlink(link, path, PATH_MAX - 1);
	if (length < 0)
		return false;
	snprintf(path + length, PATH_MAX - (size_t)length, "%s%s", name && length ? "/" : "",
		name ? name : "");
	return strstr(path, "/queues") != NULL;
}

static unsigned long directory_inode(char *path)
{
	char *slash = strrchr(path, '/');
	struct stat st = {0};

	*slash = '\0';
	stat(path, &st);
	*slash = '/';
	return st.st_ino;
}

/* Counts an operation, and kills the processes of "kill-at" when the operation is due. */
static void count_operation(bool may_be_first)
{
	FILE *f = passed > 0 || may_be_first ? fopen("kill-at", "r") : NULL;
	int count, pid;

	if (!f)
		return;
	if (fscanf(f, "%d", &count) == 1 && passed++ >= count) {
		while (fscanf(f, "%d", &pid) == 1)
			kill(pid, SIGKILL);
		kill(getpid(), SIGKILL);
	}
	fclose(f);
}

static void record_write(int fd, const char *path, off64_t offset, size_t bytes)
{
	int reader = open_directly(AT_FDCWD, path, O_RDONLY, 0);
	char *old = calloc(1, bytes + 1);
	struct stat st;

	if (!old || fstat(fd, &st) != 0 || pread(reader, old, bytes, offset) < 0)
		abort();
	dprintf(journal_fd, "write %lu %lld %zu %lld %s\n", (unsigned long)st.st_ino,
		(long long)offset, bytes, (long long)st.st_size, path);
	if (write(journal_fd, old, bytes) != (ssize_t)bytes)
		abort();
	free(old);
	close(reader);
}

EXPORT ssize_t pwrite64(int fd, const void *data, size_t bytes, off64_t offset)
{
	char path[PATH_MAX];
	ssize_t result;

	if (!is_tracked(path, fd, NULL))
		return syscall(SYS_pwrite64, fd, data, bytes, offset);
	begin();
	record_write(fd, path, offset, bytes);
	result = syscall(SYS_pwrite64, fd, data, bytes, offset);
	if (result > 0 && (strstr(path, "/copies/") || strstr(path, ".range")))
		count_operation(strstr(path, "/copies/"));
	end();
	return result;
}

EXPORT ssize_t pwrite(int fd, const void *data, size_t bytes, off_t offset)
{
	return pwrite64(fd, data, bytes, offset);
}

/* Each part counts as a write, so that a power failure can tear a gathered write anywhere. */
EXPORT ssize_t pwritev64(int fd, const struct iovec *parts, int count, off64_t offset)
{
	ssize_t done = 0;

	for (int i = 0; i < count; i++) {
		ssize_t result = pwrite64(fd, parts[i].iov_base, parts[i].iov_len, offset + done);

		if (result < 0)
			return done > 0 ? done : result;
		done += result;
		if ((size_t)result < parts[i].iov_len)
			break;
	}
	return done;
}

EXPORT ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
	return pwritev64(fd, parts, count, offset);
}

EXPORT int openat64(int directory_fd, const char *name, int flags, ...)
{
	char path[PATH_MAX];
	mode_t mode = 0;
	va_list arguments;
	int fd;

	va_start(arguments, flags);
	if ((flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE)
		mode = va_arg(arguments, mode_t);
	va_end(arguments);
	if (!(flags & O_CREAT) || !is_tracked(path, directory_fd, name))
		return open_directly(directory_fd, name, flags, mode);
	begin();
	if (access(path, F_OK) != 0)
		dprintf(journal_fd, "create %lu %s\n", directory_inode(path), path);
	fd = open_directly(directory_fd, name, flags, mode);
	end();
	return fd;
}

EXPORT int openat(int directory_fd, const char *name, int flags, ...)
	__attribute__((alias("openat64")));

EXPORT int unlinkat(int directory_fd, const char *name, int flags)
{
	char path[PATH_MAX], kept[64];
	struct stat st;
	int result;

	if (flags != 0 || !is_tracked(path, directory_fd, name) || stat(path, &st) != 0)
		return (int)syscall(SYS_unlinkat, directory_fd, name, flags);
	begin();
	snprintf(kept, sizeof(kept), "unsynced/%lu", (unsigned long)st.st_ino);
	if (link(path, kept) == 0)
		dprintf(journal_fd, "remove %lu %lu %s\n", directory_inode(path),
			(unsigned long)st.st_ino, path);
	result = (int)syscall(SYS_unlinkat, directory_fd, name, flags);
	if (result == 0)
		count_operation(false);
	end();
	return result;
}

static int perform_sync(long call, int fd)
{
	char path[PATH_MAX];
	struct stat st;
	off64_t position;

	if (!is_tracked(path, fd, NULL) || fstat(fd, &st) != 0)
		return (int)syscall(call, fd);
	if (access("fail-sync", F_OK) == 0) {
		errno = EIO;
		return -1;
	}
	begin();
	position = lseek64(journal_fd, 0, SEEK_END);
	end();
	usleep(SYNC_US);
	begin();
	dprintf(journal_fd, "sync %lu %lld\n", call == SYS_syncfs ? 0 : (unsigned long)st.st_ino,
		(long long)position);
	if (call == SYS_syncfs || strstr(path, "/copies"))
		count_operation(false);
	end();
	return 0;
}

EXPORT int fdatasync(int fd)
{
	return perform_sync(SYS_fdatasync, fd);
}

EXPORT int fsync(int fd)
{
	return perform_sync(SYS_fsync, fd);
}

EXPORT int syncfs(int fd)
{
	return perform_sync(SYS_syncfs, fd);
}
