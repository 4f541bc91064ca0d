/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The system calls on the files and directories of the durable queues. Unless its comment says
 * otherwise, a function that returns an int returns 0 or -errno. Any thread may call the functions.
 */

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>

#include <base/util/span.h>

#define SET_ASIDE_SUFFIX ".damaged"

/** An open directory. */
struct directory {
	int fd;
	char path[PATH_MAX]; /**< For messages. */
};

/** Receives an entry of a directory. A result other than 0 ends the visit. */
typedef int fs_visit_fn(void *ctx, const struct directory *dir, const char *name);

/** Returns the monotonic time. */
uint64_t fs_clock_ns(void);

/** Returns true for the errors with which a disk or a file system reports lost data. */
bool fs_is_damage(int rc);

/** Returns true for the errors of a full disk and of a quota. */
bool fs_is_no_space(int rc);

/** Returns the descriptor of a file in a directory, or -errno. */
int fs_open(const struct directory *dir, const char *name, int flags);

/** Closes a descriptor unless it is negative, and sets the descriptor to -1. */
void fs_close(int *fd);

/** Writes all bytes at an offset. */
int fs_write(int fd, struct rp_span bytes, uint64_t offset);

/** Returns the number of bytes before the end of the file or the first damage, or -errno. */
int64_t fs_read(int fd, uint8_t *out, size_t bytes, uint64_t offset);

/** Writes zeros. */
int fs_write_zeros(int fd, uint64_t bytes, uint64_t offset);

/** Returns true if syncfs() is known to make all files durable on the file system of `fd`. */
bool fs_has_working_syncfs(int fd);

/** Reserves space for the first `bytes` of a file, if the file system can do that. */
int fs_allocate(int fd, uint64_t bytes);

/** Makes `bytes` the content of a file, and syncs the file, but not the file's name. */
int fs_store(const struct directory *dir, const char *name, struct rp_span bytes);

/**
 * Opens a file of a log at the start. A process that was killed may have left data that is not on
 * the disk yet, and after a failed sync the cache can have data that the disk lacks. The files of
 * the queues have neither problem, because the log names only those parts that have been synced.
 */
int fs_open_synced(const struct directory *dir, const char *name);

/** Reads a file of a log into memory that the caller frees. A missing file is empty. */
int fs_load(const struct directory *dir, const char *name, struct rp_span *out);

/** Gives a file an unused name with SET_ASIDE_SUFFIX. With `keep_name`, the file has both names. */
int fs_set_aside(const struct directory *dir, const char *name, bool keep_name);

/**
 * Opens a directory, and creates the directory if necessary. After an error, dir->fd is negative.
 */
int fs_open_directory(struct directory *dir, const struct directory *parent, const char *name);

/** Calls `fn` for the entries of a directory in the order of their names, until the first error. */
int fs_visit(const struct directory *dir, fs_visit_fn *fn, void *ctx);

/** Warns of a file that the node does not use. Returns 0, so that a visit goes on. */
int fs_report_unknown(const struct directory *dir, const char *name);
