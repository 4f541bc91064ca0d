/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Claims the path of a unix socket that a device will bind. A lock file beside the socket shows
 * whether the previous owner is alive, so a socket left by a crash can be removed safely.
 */

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <base/util/units.h>

#include "port_priv.h"

#define CLAIM_TRIES 8

/*
 * Returns true if `fd` is still the file at `path`. The previous holder may have unlinked the file.
 */
static bool is_same_file(int fd, const char *path)
{
	struct stat a, b;

	return fstat(fd, &a) == 0 && stat(path, &b) == 0 && a.st_ino == b.st_ino &&
	       a.st_dev == b.st_dev;
}

static int fail_in_use(int fd, const char *path, char *error, size_t error_size)
{
	char owner[32] = "";
	ssize_t n = pread(fd, owner, sizeof(owner) - 1, 0);

	owner[n > 0 ? n : 0] = '\0';
	owner[strcspn(owner, "\n")] = '\0';
	return port_fail(error, error_size, -EADDRINUSE,
		"socket %s is in use: process %s holds %s.lock; stop it, or give this port another "
		"socket",
		path, *owner ? owner : "(unknown)", path);
}

static int take_lock(const char *path, char *error, size_t error_size)
{
	char lock_path[PORT_VALUE_SIZE + 8];

	snprintf(lock_path, sizeof(lock_path), "%s.lock", path);
	for (unsigned i = 0; i < CLAIM_TRIES; i++) {
		int fd = open(lock_path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);

		if (fd < 0)
			return port_fail(error, error_size, -errno,
				"cannot open %s: %s; the folder must exist and be writable",
				lock_path, strerror(errno));
		if (flock(fd, LOCK_EX | LOCK_NB) < 0) {
			int rc = fail_in_use(fd, path, error, error_size);

			close(fd);
			return rc;
		}
		if (is_same_file(fd, lock_path)) {
			if (ftruncate(fd, 0) == 0)
				dprintf(fd, "%d\n", (int)getpid());
			return fd;
		}
		close(fd);
	}
	return port_fail(error, error_size, -EADDRINUSE,
		"cannot lock %s.lock because other processes keep replacing the file;"
		" give this port another socket path",
		path);
}

int port_socket_claim(struct port_socket *s, const char *path, char *error, size_t error_size)
{
	struct stat st;
	int fd;

	s->path[0] = '\0';
	if (strlen(path) >= sizeof(s->path))
		return port_fail(error, error_size, -ENAMETOOLONG,
			"socket %s: its path is longer than %zu bytes", path, sizeof(s->path) - 1);
	fd = take_lock(path, error, error_size);
	if (fd < 0)
		return fd;
	s->lock_fd = fd;
	snprintf(s->path, sizeof(s->path), "%s", path);
	if (lstat(path, &st) < 0)
		return 0;
	if (S_ISSOCK(st.st_mode) && unlink(path) == 0)
		return 0;
	s->path[0] = '\0'; /* keeps port_socket_release() from removing the file */
	close(fd);
	return port_fail(error, error_size, -EADDRINUSE,
		"%s exists and is not a removable socket (mode %o); give this port "
		"another socket path",
		path, (unsigned)st.st_mode);
}

void port_socket_release(struct port_socket *s)
{
	char lock_path[PORT_VALUE_SIZE + 8];

	if (s->path[0] == '\0')
		return;
	unlink(s->path);
	snprintf(lock_path, sizeof(lock_path), "%s.lock", s->path);
	unlink(lock_path);
	close(s->lock_fd);
	s->path[0] = '\0';
}
