/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The file SHARD.head, which names the format of a log. The functions return 0 or -errno. */

#include <durable/files/fs.h>

/**
 * Writes SHARD.head, a single head that names only the format. Every version of ringpostd refuses a
 * log if that file has another format, so the file is written before the log is changed.
 */
int version_store(const struct directory *dir, uint32_t shard, uint8_t version);

/** Returns an error if a file is an intact head of another format. A missing file is no error. */
int version_check(const struct directory *dir, const char *name);

/** Raises `*version` to the version that SHARD.head names, if any. */
int version_load(const struct directory *dir, uint32_t shard, uint8_t *version);
