/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The generations of the logs, and the rewrite for another number of shards. */

#include <durable/files/files.h>
#include <durable/files/fs.h>
#include <durable/files/name.h>

/** A directory with the logs of one number of shards. */
struct generation {
	unsigned number, shards;
	char name[NAME_BYTES];
};

/** Keeps the newest generation in the struct generation `ctx`. An fs_visit_fn. */
int generation_find_newest(void *ctx, const struct directory *root, const char *name);

/** Opens the generation for the present number of shards, and removes all other generations. */
int generation_open(struct rp_durable_files *f);
