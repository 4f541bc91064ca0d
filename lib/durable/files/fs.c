/* SPDX-License-Identifier: Apache-2.0 */

/* The system calls on the files and directories of the durable queues. See fs.h. */

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <time.h>
#include <unistd.h>

#include <base/util/log.h>
#include <durable/files/fs.h>

#define SET_ASIDE_MAX 10000
#define ZEROS_BYTES (256u << 10)

uint64_t fs_clock_ns(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint64_t)now.tv_sec * RP_NS_PER_S + (uint64_t)now.tv_nsec;
}

bool fs_is_damage(int rc)
{
	switch (-rc) {
	case EIO:
	case EBADMSG:
	case EUCLEAN:
	case ENODATA:
	case EILSEQ:
		return true;
	default:
		return false;
	}
}

bool fs_is_no_space(int rc)
{
	return rc == -ENOSPC || rc == -EDQUOT;
}

/* ---- Files ---- */

int fs_open(const struct directory *dir, const char *name, int flags)
{
	int fd = openat(dir->fd, name, flags | O_CLOEXEC, 0600);

	return fd < 0 ? -errno : fd;
}

void fs_close(int *fd)
{
	if (*fd >= 0)
		close(*fd);
	*fd = -1;
}

int fs_write(int fd, struct rp_span bytes, uint64_t offset)
{
	size_t done = 0;

	while (done < bytes.length) {
		ssize_t written =
			pwrite(fd, bytes.data + done, bytes.length - done, (off_t)(offset + done));

		if (written >= 0)
			done += (size_t)written;
		else if (errno != EINTR)
			return -errno;
	}
	return 0;
}

int64_t fs_read(int fd, uint8_t *out, size_t bytes, uint64_t offset)
{
	size_t done = 0;

	while (done < bytes) {
		ssize_t got = pread(fd, out + done, bytes - done, (off_t)(offset + done));

		if (got > 0)
			done += (size_t)got;
		else if (got == 0 || fs_is_damage(-errno))
			break;
		else if (errno != EINTR)
			return -errno;
	}
	return (int64_t)done;
}

int fs_write_zeros(int fd, uint64_t bytes, uint64_t offset)
{
	static uint8_t zeros[ZEROS_BYTES];
	int rc = 0;

	for (uint64_t done = 0; rc == 0 && done < bytes; done += sizeof(zeros))
		rc = fs_write(fd, (struct rp_span){zeros, RP_MIN(bytes - done, sizeof(zeros))},
			offset + done);
	return rc;
}

/*
 * syncfs() succeeds on every file system, but only writes the kernel's dirty pages, and then leaves
 * the rest to the operation sync_fs. These file systems commit their journal and flush the device
 * there. FUSE, for example, does not pass the request on.
 */
bool fs_has_working_syncfs(int fd)
{
	struct statfs fs;

	if (fstatfs(fd, &fs) != 0)
		return false;
	return fs.f_type == EXT4_SUPER_MAGIC || fs.f_type == XFS_SUPER_MAGIC ||
	       fs.f_type == BTRFS_SUPER_MAGIC;
}

int fs_allocate(int fd, uint64_t bytes)
{
	while (fallocate(fd, 0, 0, (off_t)bytes) != 0) {
		/* Some file systems cannot reserve space, and the node then does without. */
		if (errno == EOPNOTSUPP)
			return 0;
		if (errno != EINTR)
			return -errno;
	}
	return 0;
}

/* Replaces the content of an open file, and syncs the file. */
static int replace_content(int fd, struct rp_span bytes)
{
	int rc = fs_write(fd, bytes, 0);

	if (rc != 0)
		return rc;
	if (ftruncate(fd, (off_t)bytes.length) != 0)
		return -EIO;
	return fdatasync(fd) == 0 ? 0 : -errno;
}

int fs_store(const struct directory *dir, const char *name, struct rp_span bytes)
{
	int fd = fs_open(dir, name, O_WRONLY | O_CREAT);
	int rc;

	if (fd < 0)
		return fd;
	rc = replace_content(fd, bytes);
	close(fd);
	return rc;
}

int fs_open_synced(const struct directory *dir, const char *name)
{
	int fd = fs_open(dir, name, O_RDONLY);

	if (fd < 0)
		return fd;
	if (fdatasync(fd) != 0) {
		close(fd);
		return -EIO;
	}
	posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
	return fd;
}

/* Reads an open file into memory that the caller frees. `out` is set only after a success. */
static int load_content(int fd, struct rp_span *out)
{
	struct stat st;
	uint8_t *data;
	int64_t bytes;

	if (fstat(fd, &st) != 0)
		return -errno;
	if (st.st_size > UINT32_MAX)
		return -EFBIG;
	/* The extra byte gives even an empty file an address. */
	data = malloc((size_t)st.st_size + 1);
	if (!data)
		return -EFBIG;
	bytes = fs_read(fd, data, (size_t)st.st_size, 0);
	if (bytes < 0) {
		free(data);
		return (int)bytes;
	}
	*out = (struct rp_span){data, (size_t)bytes};
	return 0;
}

int fs_load(const struct directory *dir, const char *name, struct rp_span *out)
{
	int fd = fs_open_synced(dir, name);
	int rc;

	*out = (struct rp_span){0};
	if (fd < 0)
		return fd == -ENOENT ? 0 : fd;
	rc = load_content(fd, out);
	close(fd);
	return rc;
}

int fs_set_aside(const struct directory *dir, const char *name, bool keep_name)
{
	char kept[NAME_MAX + 1];
	int rc;

	/* An earlier file of the same name may have been set aside too. */
	snprintf(kept, sizeof(kept), "%.200s" SET_ASIDE_SUFFIX, name);
	for (unsigned i = 2; faccessat(dir->fd, kept, F_OK, AT_SYMLINK_NOFOLLOW) == 0; i++) {
		if (i == SET_ASIDE_MAX)
			return -EEXIST;
		snprintf(kept, sizeof(kept), "%.200s.%u" SET_ASIDE_SUFFIX, name, i);
	}
	if (keep_name)
		rc = linkat(dir->fd, name, dir->fd, kept, 0);
	else
		rc = renameat(dir->fd, name, dir->fd, kept);
	/* The damage may be that the file is missing. */
	if (rc != 0)
		return errno == ENOENT ? 0 : -errno;
	RP_LOG(RP_LOG_QUEUE, RP_LOG_ERROR,
		"the file %s/%s is damaged, belongs to another data directory or was not used by "
		"`ringpostctl recover`, and is kept as %s; the node no longer uses the file; check the "
		"disk, and delete the file when all queues are ok and nobody needs its messages",
		dir->path, name, kept);
	return 0;
}

/* ---- Directories ---- */

int fs_open_directory(struct directory *dir, const struct directory *parent, const char *name)
{
	snprintf(dir->path, sizeof(dir->path), "%.3000s/%.255s", parent->path, name);
	dir->fd = -1;
	if (mkdirat(parent->fd, name, 0700) == 0) {
		/* The new name must be durable before any file in the directory is. */
		if (fsync(parent->fd) != 0)
			return -errno;
	} else if (errno != EEXIST) {
		return -errno;
	}
	dir->fd = fs_open(parent, name, O_RDONLY | O_DIRECTORY);
	return dir->fd < 0 ? dir->fd : 0;
}

static int is_no_dot(const struct dirent *e)
{
	return strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0;
}

static int by_name(const struct dirent **a, const struct dirent **b)
{
	return strcmp((*a)->d_name, (*b)->d_name);
}

int fs_visit(const struct directory *dir, fs_visit_fn *fn, void *ctx)
{
	struct dirent **entries;
	int count = scandirat(dir->fd, ".", &entries, is_no_dot, by_name), rc = 0;

	if (count < 0)
		return -errno;
	for (int i = 0; i < count; i++) {
		if (rc == 0)
			rc = fn(ctx, dir, entries[i]->d_name);
		free(entries[i]);
	}
	free(entries);
	return rc;
}

int fs_report_unknown(const struct directory *dir, const char *name)
{
	RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
		"%s/%s %s; the node leaves the file alone; move or delete the file if nobody needs it",
		dir->path, name,
		strstr(name, SET_ASIDE_SUFFIX) ? "was set aside as damaged or foreign"
					       : "is not a file of this node's durable queues");
	return 0;
}
