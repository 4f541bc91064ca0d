/* SPDX-License-Identifier: Apache-2.0 */

/* Reads files on trial; see file_probe.h. */

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <node/control/security/file_probe.h>

/* The loaders refuse a file of more than 1 MiB. */
#define BLOCK_BYTES 4096
#define BLOCKS_MAX 256

bool control_file_is_fifo(const char *path)
{
	struct stat st;

	return stat(path, &st) == 0 && S_ISFIFO(st.st_mode);
}

int control_file_probe(const char *path)
{
	char block[BLOCK_BYTES];
	ssize_t length = 1;
	int fd, rc;

	if (path[0] == '\0')
		return 0;
	if (control_file_is_fifo(path))
		return -ESPIPE;
	fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
	if (fd < 0)
		return -errno;
	for (unsigned i = 0; i < BLOCKS_MAX && length > 0; i++)
		length = read(fd, block, sizeof(block));
	rc = length < 0 ? -errno : 0;
	close(fd);
	explicit_bzero(block, sizeof(block));
	return rc;
}
