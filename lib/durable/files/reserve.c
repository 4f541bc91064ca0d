/* SPDX-License-Identifier: Apache-2.0 */

/* Measures the free space, and keeps the ballast and the spares. See reserve.h. */

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <durable/files/name.h>
#include <durable/files/reserve.h>

/* The first spare of a shard has the size of a log file, and each further one half of the last. */
#define SPARES 6
/* A log file has the name of this slot while the file is being turned into a spare. */
#define RECYCLING_SLOT SPARES
/* A checkpoint may create a data file and an index for each copy. The rest is for the logs. */
#define INODES_PER_COPY 2
#define INODES_MIN 16
#define NO_LIMIT UINT64_MAX

/* Allocates the first `bytes` of a file. Returns 0 or -errno. */
typedef int allocate_fn(int fd, uint64_t bytes);

/* ---- Measuring ---- */

static uint64_t ballast_bytes_of(const struct reserve *r)
{
	return r->bytes / 2;
}

/*
 * Returns the free space with which the node refuses puts, but still stores the results of tasks.
 */
static uint64_t just_below_reserve(const struct reserve *r)
{
	return r->bytes - 1;
}

/* Returns the free bytes of the file system. A lack of inodes counts as a lack of space. */
static uint64_t measure(const struct reserve *r)
{
	struct statvfs fs;
	uint64_t bytes;

	if (fstatvfs(r->dir->fd, &fs) != 0)
		return UINT64_MAX / 2;
	bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
	/* A file system without a fixed number of inodes, such as btrfs, reports none. */
	if (fs.f_files > 0 && fs.f_favail < INODES_MIN + INODES_PER_COPY * r->copies)
		return RP_MIN(bytes, just_below_reserve(r) - r->spare_bytes);
	return bytes;
}

/* The spares are a part of the reserve, so they take no space from the messages. */
static uint64_t measure_with_spares(const struct reserve *r)
{
	return measure(r) + r->spare_bytes;
}

/* The margin keeps the ballast itself from making the node refuse puts. */
static bool has_space_for_ballast(const struct reserve *r, uint64_t free_bytes)
{
	return free_bytes > r->bytes + 2 * ballast_bytes_of(r);
}

/* ---- The files. The caller has the lock. ---- */

/* Returns the size of a file, or -1 if the file is missing. */
static int64_t size_of(const struct reserve *r, const char *name)
{
	struct stat st;

	return fstatat(r->dir->fd, name, &st, 0) == 0 ? st.st_size : -1;
}

static int64_t spare_size(const struct reserve *r, uint32_t shard, unsigned slot)
{
	char name[NAME_BYTES];

	return size_of(r, name_of_spare(name, shard, slot));
}

static int64_t wanted_spare_size(const struct reserve *r, unsigned slot)
{
	return (int64_t)(r->log_file_bytes >> slot);
}

/* Updates the fields that describe the files. */
static void review_files(struct reserve *r)
{
	int64_t ballast_bytes = size_of(r, BALLAST);
	bool is_complete = ballast_bytes == (int64_t)ballast_bytes_of(r);
	uint64_t spare_bytes = 0;

	for (uint32_t shard = 0; shard < r->shards; shard++) {
		for (unsigned slot = 0; slot < SPARES; slot++) {
			int64_t bytes = spare_size(r, shard, slot);

			if (bytes > 0)
				spare_bytes += (uint64_t)bytes;
			if (bytes < wanted_spare_size(r, slot))
				is_complete = false;
		}
	}
	r->has_ballast = ballast_bytes >= 0;
	r->spare_bytes = RP_MIN(spare_bytes, r->bytes / 4);
	r->is_complete = is_complete;
}

/* An allocate_fn that writes to each block if the file system cannot reserve space. */
static int allocate_surely(int fd, uint64_t bytes)
{
	return -posix_fallocate(fd, 0, (off_t)bytes);
}

/* Creates a file if necessary, and gives the file an allocated size. */
static int resize(const struct reserve *r, const char *name, uint64_t bytes, allocate_fn *allocate)
{
	int64_t old_bytes = size_of(r, name);
	int fd = fs_open(r->dir, name, O_RDWR | O_CREAT);
	int rc = 0;

	if (fd < 0)
		return fd;
	if (old_bytes < (int64_t)bytes)
		rc = allocate(fd, bytes);
	else if (old_bytes > (int64_t)bytes && ftruncate(fd, (off_t)bytes) != 0)
		rc = -errno;
	close(fd);
	return rc;
}

static void release_ballast(struct reserve *r)
{
	unlinkat(r->dir->fd, BALLAST, 0);
	r->has_ballast = false;
	r->is_complete = false;
}

/* Completes the spares, as far as that leaves the space that a checkpoint needs. */
static int fill_spares(struct reserve *r, allocate_fn *allocate)
{
	char name[NAME_BYTES];
	int rc = 0;

	for (unsigned slot = 0; slot < SPARES; slot++) {
		int64_t bytes = wanted_spare_size(r, slot);

		for (uint32_t shard = 0; rc == 0 && shard < r->shards; shard++) {
			if (spare_size(r, shard, slot) >= bytes)
				continue;
			if (measure(r) >= (uint64_t)bytes + ballast_bytes_of(r))
				rc = resize(r, name_of_spare(name, shard, slot), (uint64_t)bytes,
					allocate);
		}
	}
	review_files(r);
	return rc;
}

/* Completes the spares and the ballast, if the disk seems to have the space. */
static void fill(struct reserve *r, allocate_fn *allocate)
{
	int rc = fill_spares(r, allocate);

	if (rc == 0 && (r->has_ballast || has_space_for_ballast(r, measure_with_spares(r))))
		rc = resize(r, BALLAST, ballast_bytes_of(r), allocate);
	if (fs_is_no_space(rc)) {
		r->limit_bytes = 0;
		release_ballast(r);
	}
	review_files(r);
}

/* Finds out by allocation how much space the disk has, and returns the new limit. */
static uint64_t try_reserve(struct reserve *r)
{
	uint64_t free_bytes = measure_with_spares(r);
	uint64_t limit_bytes = NO_LIMIT;

	/* The file system admits the shortage, so its own figure holds. */
	if (free_bytes < r->bytes)
		return just_below_reserve(r);
	/* The results of tasks may use a quarter of the reserve. */
	if (resize(r, BALLAST, r->bytes / 4, allocate_surely) != 0)
		limit_bytes = 0;
	else if (resize(r, BALLAST, r->bytes - r->spare_bytes, allocate_surely) != 0)
		limit_bytes = just_below_reserve(r);
	if (limit_bytes == NO_LIMIT && has_space_for_ballast(r, free_bytes))
		resize(r, BALLAST, ballast_bytes_of(r), allocate_surely);
	else
		release_ballast(r);
	return limit_bytes;
}

/* Renames a log file to a spare. A recovery must never find the old changes under a new name. */
static void recycle(struct reserve *r, uint32_t shard, unsigned slot, const char *log_name)
{
	char name[NAME_BYTES], spare[NAME_BYTES];
	int64_t bytes = size_of(r, log_name);
	int dir_fd = r->dir->fd;
	int fd;

	name_of_spare(name, shard, RECYCLING_SLOT);
	if (bytes <= 0 || renameat(dir_fd, log_name, dir_fd, name) != 0)
		return;
	fd = fsync(dir_fd) == 0 ? fs_open(r->dir, name, O_WRONLY) : -1;
	if (fd >= 0 && fs_write_zeros(fd, (uint64_t)bytes, 0) == 0 && fdatasync(fd) == 0)
		renameat(dir_fd, name, dir_fd, name_of_spare(spare, shard, slot));
	else
		unlinkat(dir_fd, name, 0);
	fs_close(&fd);
	review_files(r);
}

/* ---- The interface ---- */

void reserve_init(struct reserve *r)
{
	char name[NAME_BYTES];

	pthread_mutex_init(&r->lock, NULL);
	r->limit_bytes = NO_LIMIT;
	for (uint32_t shard = 0; shard < r->shards; shard++)
		unlinkat(r->dir->fd, name_of_spare(name, shard, RECYCLING_SLOT), 0);
	review_files(r);
}

uint64_t reserve_free_bytes(struct reserve *r)
{
	uint64_t free_bytes = measure(r);
	uint64_t before = atomic_exchange(&r->checked_free_bytes, free_bytes);
	/* Another program that is still filling the disk would take the ballast's space too. */
	bool needs_ballast = free_bytes < ballast_bytes_of(r) / 2 && free_bytes >= before;
	uint64_t limit_bytes = r->limit_bytes;

	/* The control thread must not wait for a trial. */
	if (needs_ballast && pthread_mutex_trylock(&r->lock) == 0) {
		if (r->has_ballast)
			release_ballast(r);
		pthread_mutex_unlock(&r->lock);
		free_bytes = measure(r);
	}
	return RP_MIN(free_bytes + r->spare_bytes, limit_bytes);
}

uint64_t reserve_first_use_bytes(const struct reserve *r)
{
	return has_space_for_ballast(r, r->checked_free_bytes) ? ballast_bytes_of(r) : 0;
}

void reserve_on_use(struct reserve *r)
{
	bool was_used = atomic_exchange(&r->is_used, true);

	if (was_used)
		return;
	/* Producers can fill a small disk before the next maintenance. A put waits, so be quick. */
	pthread_mutex_lock(&r->lock);
	fill(r, fs_allocate);
	pthread_mutex_unlock(&r->lock);
}

void reserve_on_no_space(struct reserve *r)
{
	pthread_mutex_lock(&r->lock);
	r->limit_bytes = 0;
	release_ballast(r);
	pthread_mutex_unlock(&r->lock);
}

bool reserve_is_limited(const struct reserve *r)
{
	return r->limit_bytes != NO_LIMIT;
}

bool reserve_needs_maintenance(const struct reserve *r)
{
	return reserve_is_limited(r) || (r->is_used && !r->is_complete);
}

void reserve_maintain(struct reserve *r)
{
	/* A write that waits needs the space more than a trial does. */
	if (r->waiting_writes > 0 || !reserve_needs_maintenance(r))
		return;
	pthread_mutex_lock(&r->lock);
	if (reserve_is_limited(r))
		r->limit_bytes = try_reserve(r);
	if (!reserve_is_limited(r))
		fill(r, allocate_surely);
	pthread_mutex_unlock(&r->lock);
}

void reserve_take_spare(struct reserve *r, uint32_t shard, const char *log_name)
{
	char name[NAME_BYTES];

	pthread_mutex_lock(&r->lock);
	for (unsigned slot = 0; slot < SPARES; slot++) {
		if (renameat(r->dir->fd, name_of_spare(name, shard, slot), r->dir->fd, log_name) ==
			0)
			break;
	}
	review_files(r);
	pthread_mutex_unlock(&r->lock);
}

void reserve_recycle(struct reserve *r, uint32_t shard, const char *log_name)
{
	unsigned slot = 0;

	/* Without a limit, the maintenance creates new spares, which costs less. */
	if (!reserve_is_limited(r))
		return;
	pthread_mutex_lock(&r->lock);
	while (slot < SPARES && spare_size(r, shard, slot) >= 0)
		slot++;
	if (slot < SPARES)
		recycle(r, shard, slot, log_name);
	pthread_mutex_unlock(&r->lock);
}
