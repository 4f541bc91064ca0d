/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Finds out from /proc whether a TCP port belongs to another process of this program. The check of
 * a configuration can then tell a running node from a foreign server, such as etcd.
 */

#include <dirent.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "check_priv.h"

#define LISTENERS_MAX 64
#define PROC_PATH_BYTES 48
#define PROGRAM_NAME_BYTES 32

/** The inodes of the sockets that listen on one port, each on another address. */
struct listeners {
	ino_t inodes[LISTENERS_MAX];
	unsigned count;
};

/* Adds the listeners on `port` from a socket table, such as /proc/net/tcp. */
static void listeners_read(struct listeners *listeners, const char *path, uint16_t port)
{
	FILE *table = fopen(path, "re");
	char line[256];

	if (!table)
		return;
	while (listeners->count < LISTENERS_MAX && fgets(line, sizeof(line), table)) {
		unsigned long long inode;
		unsigned local_port, state;
		int fields = sscanf(line, " %*s %*[0-9A-F]:%x %*s %x %*s %*s %*s %*s %*s %llu",
			&local_port, &state, &inode);

		if (fields == 3 && state == TCP_LISTEN && local_port == port)
			listeners->inodes[listeners->count++] = inode;
	}
	fclose(table);
}

static bool listeners_include(const struct listeners *listeners, ino_t inode)
{
	for (unsigned i = 0; i < listeners->count; i++)
		if (listeners->inodes[i] == inode)
			return true;
	return false;
}

/* Reads the name of a process's program. The name is empty if the process has ended. */
static void program_name(int pid, char name[PROGRAM_NAME_BYTES])
{
	char path[PROC_PATH_BYTES];
	FILE *file;

	name[0] = '\0';
	snprintf(path, sizeof(path), "/proc/%d/comm", pid);
	file = fopen(path, "re");
	if (!file)
		return;
	if (!fgets(name, PROGRAM_NAME_BYTES, file))
		name[0] = '\0';
	fclose(file);
}

/*
 * Returns true if the process has one of the sockets, or if this user may not see its descriptors.
 */
static bool process_may_own(int pid, const struct listeners *listeners)
{
	char path[PROC_PATH_BYTES];
	const struct dirent *entry;
	bool is_found = false;
	DIR *descriptors;

	snprintf(path, sizeof(path), "/proc/%d/fd", pid);
	descriptors = opendir(path);
	if (!descriptors)
		return errno == EACCES;
	while (!is_found && (entry = readdir(descriptors))) {
		struct stat st;

		if (fstatat(dirfd(descriptors), entry->d_name, &st, 0) != 0)
			is_found = errno == EACCES;
		else if (S_ISSOCK(st.st_mode))
			is_found = listeners_include(listeners, st.st_ino);
	}
	closedir(descriptors);
	return is_found;
}

bool node_may_listen_on(uint16_t port)
{
	char own_name[PROGRAM_NAME_BYTES], name[PROGRAM_NAME_BYTES];
	DIR *processes = opendir("/proc");
	struct listeners listeners = {.count = 0};
	const struct dirent *entry;
	bool is_found = false;

	if (!processes)
		return true;
	listeners_read(&listeners, "/proc/net/tcp", port);
	listeners_read(&listeners, "/proc/net/tcp6", port);
	program_name(getpid(), own_name);
	while (!is_found && (entry = readdir(processes))) {
		int pid = atoi(entry->d_name);

		if (pid <= 0 || pid == getpid())
			continue;
		program_name(pid, name);
		if (strcmp(name, own_name) == 0)
			is_found = process_may_own(pid, &listeners);
	}
	closedir(processes);
	return is_found;
}
