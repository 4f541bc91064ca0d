/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/* The names of the files that files.h lists. Any thread may call these functions. */

#include <durable/durable.h>

#define NAME_BYTES 80
#define BALLAST "ballast"
#define COPIES "copies"
#define PROBE "probe"
#define RESTARTED "restarted"

/** Returns a file of a shard's log. File 0 is the head. */
static inline struct rp_durable_file log_file(uint64_t number)
{
	return (struct rp_durable_file){
		.kind = number ? RP_DURABLE_LOG : RP_DURABLE_HEAD, .number = number};
}

/** Writes the name of a file to `name`, and returns `name`. */
const char *name_of_file(char name[NAME_BYTES], uint32_t shard, struct rp_durable_file file);

/** Writes the name SHARD.head to `name`, and returns `name`. */
const char *name_of_version(char name[NAME_BYTES], uint32_t shard);

/** Writes the name of a spare log file to `name`, and returns `name`. */
const char *name_of_spare(char name[NAME_BYTES], uint32_t shard, unsigned slot);

/** Returns true if `name` is the name of a head or of a log file, and then identifies the file. */
bool name_parse_log(const char *name, uint32_t *shard, struct rp_durable_file *file);

/** Returns true if `name` is the name of a data file or an index, and then identifies the file. */
bool name_parse_queue(const char *name, struct rp_durable_file *file);

/** Returns true for the files that have no messages. */
bool name_is_auxiliary(const char *name);
