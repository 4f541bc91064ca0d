/* SPDX-License-Identifier: Apache-2.0 */

/* Reads and writes the version of a log. See version.h. */

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include <durable/files/name.h>
#include <durable/files/version.h>
#include <durable/format/format.h>

int version_store(const struct directory *dir, uint32_t shard, uint8_t version)
{
	const struct log_head head = version_make(version);
	char name[NAME_BYTES];
	int rc = fs_store(dir, name_of_version(name, shard), BYTES_OF(head));

	if (rc != 0)
		return rc;
	return fsync(dir->fd) == 0 ? 0 : -EIO;
}

int version_check(const struct directory *dir, const char *name)
{
	struct rp_span bytes;
	int rc = fs_load(dir, name, &bytes);

	if (head_has_other_format(bytes))
		rc = -EPROTO;
	free((void *)bytes.data);
	return rc;
}

int version_load(const struct directory *dir, uint32_t shard, uint8_t *version)
{
	char name[NAME_BYTES];
	struct rp_span bytes;
	int rc = fs_load(dir, name_of_version(name, shard), &bytes);

	*version = RP_MAX(*version, head_version(bytes));
	free((void *)bytes.data);
	return rc;
}
