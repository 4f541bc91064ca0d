/* SPDX-License-Identifier: Apache-2.0 */

/* Recognizes the file systems that lose a data directory, although each sync has succeeded. */

#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>

#include "storage_priv.h"

#define IN_MEMORY ", which a reboot erases"
#define IN_CONTAINER ", as in a container's own layer, which is deleted with the container"

static const char *describe(const char *type)
{
	static const struct {
		const char *type, *text;
	} types[] = {
		{"tmpfs", "tmpfs" IN_MEMORY},
		{"ramfs", "ramfs" IN_MEMORY},
		{"devtmpfs", "devtmpfs" IN_MEMORY},
		{"overlay", "overlayfs" IN_CONTAINER},
		{"fuse.fuse-overlayfs", "fuse-overlayfs" IN_CONTAINER},
		{"aufs", "aufs" IN_CONTAINER},
	};

	for (size_t i = 0; i < RP_ARRAY_SIZE(types); i++) {
		if (strcmp(type, types[i].type) == 0)
			return types[i].text;
	}
	return NULL;
}

static bool is_below(const char *path, const char *mount_point)
{
	size_t length = strcmp(mount_point, "/") == 0 ? 0 : strlen(mount_point);

	if (strncmp(path, mount_point, length) != 0)
		return false;
	return path[length] == '/' || path[length] == '\0';
}

/* The table of mounts is used, because statfs() gives all FUSE file systems the same type. */
const char *rp_storage_volatility(const struct rp_storage *s)
{
	char path[PATH_MAX], line[2 * PATH_MAX];
	const char *text = NULL;
	size_t longest = 0;
	struct mntent mount;
	FILE *mounts;

	if (!realpath(s->path, path))
		return NULL;
	mounts = setmntent("/proc/thread-self/mounts", "re");
	if (!mounts)
		return NULL;
	/* Of several mounts at one place, the last hides the others. */
	while (getmntent_r(mounts, &mount, line, sizeof(line))) {
		if (!is_below(path, mount.mnt_dir) || strlen(mount.mnt_dir) < longest)
			continue;
		longest = strlen(mount.mnt_dir);
		text = describe(mount.mnt_type);
	}
	endmntent(mounts);
	return text;
}
