/* SPDX-License-Identifier: Apache-2.0 */

/* Formats and parses the names of files. See name.h. */

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <durable/files/name.h>

const char *name_of_file(char name[NAME_BYTES], uint32_t shard, struct rp_durable_file file)
{
	/*
	 * The name of a queue's file has no shard, so the file survives a change of their number.
	 */
	if (file.kind == RP_DURABLE_HEAD)
		snprintf(name, NAME_BYTES, "%u.range", shard);
	else if (file.kind == RP_DURABLE_LOG)
		snprintf(name, NAME_BYTES, "%u-%012" PRIu64 ".log", shard, file.number);
	else
		snprintf(name, NAME_BYTES, "%08x-%016" PRIx64 "-%012" PRIu64 ".%s", file.hash,
			file.uid, file.number, file.kind == RP_DURABLE_DATA ? "log" : "index");
	return name;
}

const char *name_of_version(char name[NAME_BYTES], uint32_t shard)
{
	snprintf(name, NAME_BYTES, "%u.head", shard);
	return name;
}

const char *name_of_spare(char name[NAME_BYTES], uint32_t shard, unsigned slot)
{
	snprintf(name, NAME_BYTES, "%u.spare-%u", shard, slot);
	return name;
}

bool name_parse_log(const char *name, uint32_t *shard, struct rp_durable_file *file)
{
	char expected[NAME_BYTES];
	uint64_t number = 0;

	if (sscanf(name, "%9u-%19" SCNu64, shard, &number) < 1)
		return false;
	*file = log_file(number);
	/* A head's name has no number. Only the exact spelling counts. */
	return strcmp(name, name_of_file(expected, *shard, *file)) == 0;
}

bool name_parse_queue(const char *name, struct rp_durable_file *file)
{
	int fields = sscanf(
		name, "%8x-%16" SCNx64 "-%19" SCNu64, &file->hash, &file->uid, &file->number);
	char expected[NAME_BYTES];

	if (fields != 3 || file->number == 0)
		return false;
	file->kind = strstr(name, ".index") ? RP_DURABLE_INDEX : RP_DURABLE_DATA;
	/* Only the exact spelling counts, which excludes the files that were set aside. */
	return strcmp(name, name_of_file(expected, 0, *file)) == 0;
}

bool name_is_auxiliary(const char *name)
{
	char expected[NAME_BYTES];
	unsigned shard = 0, slot;

	if (strcmp(name, BALLAST) == 0 || strcmp(name, PROBE) == 0 || strcmp(name, RESTARTED) == 0)
		return true;
	if (sscanf(name, "%9u.spare-%9u", &shard, &slot) == 2)
		return strcmp(name, name_of_spare(expected, shard, slot)) == 0;
	return strcmp(name, name_of_version(expected, shard)) == 0;
}
