/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* Lists the files from which each shard recovers. */

#include <durable/files/fs.h>

/**
 * Adds a directory entry to the files from which its shard will recover, or warns of an unknown
 * entry. An fs_visit_fn whose `ctx` is the struct rp_durable_files.
 */
int listing_add(void *ctx, const struct directory *dir, const char *name);
