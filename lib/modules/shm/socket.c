/* SPDX-License-Identifier: Apache-2.0 */

/* Quotas, sockets and memory for the connections of untrusted clients. See socket.h. */

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <base/util/assert.h>

#include <modules/shm/socket.h>

/* Linux 6.16 added this option, which makes the kernel refuse descriptors from the peer. */
#ifndef SO_PASSRIGHTS
#define SO_PASSRIGHTS 83
#endif

#define LISTEN_BACKLOG 256
#define THREAD_STACK_BYTES (256u << 10)

/* ---- Quotas ---- */

static struct shm_quota *quota_new(struct shm_quota *total, const char *name)
{
	struct shm_quota *quota = calloc(1, sizeof(*quota) + strlen(name) + 1);

	RP_ASSERT(quota != NULL);
	quota->references = 1;
	quota->total = total;
	strcpy(quota->name, name);
	rp_list_init(&quota->users);
	if (total)
		rp_list_push_back(&total->users, &quota->link);
	return quota;
}

static void quota_unref(struct shm_quota *quota)
{
	if (atomic_fetch_sub(&quota->references, 1) == 1)
		free(quota);
}

struct shm_quota *shm_quota_new(void)
{
	return quota_new(NULL, "");
}

void shm_quota_destroy(struct shm_quota *total)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&total->users)))
		quota_unref(rp_list_entry(n, struct shm_quota, link));
	quota_unref(total);
}

struct shm_quota *shm_quota_take(
	struct shm_quota *total, const char *name, uint32_t total_max, uint32_t user_max)
{
	struct shm_quota *user = NULL;
	struct rp_list *n, *next;

	rp_list_foreach_safe (n, next, &total->users) {
		struct shm_quota *quota = rp_list_entry(n, struct shm_quota, link);

		if (strcmp(quota->name, name) == 0) {
			user = quota;
		} else if (shm_quota_used(quota) == 0) {
			rp_list_remove(n);
			quota_unref(quota);
		}
	}
	if (shm_quota_used(total) >= total_max || (user && shm_quota_used(user) >= user_max))
		return NULL;
	user = user ? user : quota_new(total, name);
	atomic_fetch_add(&user->references, 1);
	atomic_fetch_add(&total->references, 1);
	return user;
}

struct shm_quota *shm_quota_find(const struct shm_quota *total, const char *name)
{
	struct rp_list *n;

	rp_list_foreach (n, &total->users) {
		struct shm_quota *quota = rp_list_entry(n, struct shm_quota, link);

		if (strcmp(quota->name, name) == 0)
			return quota;
	}
	return NULL;
}

void shm_quota_give(struct shm_quota *user)
{
	struct shm_quota *total = user ? user->total : NULL;

	if (!user)
		return;
	quota_unref(user);
	quota_unref(total);
}

/* ---- Sockets ---- */

/* Removes the socket file of a node that has died. */
static void remove_stale(const struct sockaddr_un *address)
{
	struct stat st;
	int fd;

	if (lstat(address->sun_path, &st) != 0 || !S_ISSOCK(st.st_mode))
		return;
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (fd < 0)
		return;
	if (connect(fd, (const struct sockaddr *)address, sizeof(*address)) < 0 &&
		errno == ECONNREFUSED)
		unlink(address->sun_path);
	close(fd);
}

int shm_socket_listen(const char *path)
{
	struct sockaddr_un address = {.sun_family = AF_UNIX};
	int fd, rc, off = 0;
	mode_t mask;

	if (strlen(path) >= sizeof(address.sun_path))
		return -ENAMETOOLONG;
	strcpy(address.sun_path, path);
	remove_stale(&address);
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (fd < 0)
		return -errno;
	setsockopt(fd, SOL_SOCKET, SO_PASSRIGHTS, &off, sizeof(off));
	/* As on a loopback port, every account may connect. The directory can restrict that. */
	mask = umask(0111);
	rc = bind(fd, (struct sockaddr *)&address, sizeof(address));
	umask(mask);
	if (rc == 0 && listen(fd, LISTEN_BACKLOG) == 0)
		return fd;
	rc = -errno;
	close(fd);
	return rc;
}

static ssize_t peek(int socket, void *out, size_t size, bool *has_descriptors)
{
	struct iovec iov = {out, size};
	struct msghdr message = {.msg_iov = &iov, .msg_iovlen = 1};
	ssize_t n = recvmsg(socket, &message, MSG_PEEK | MSG_DONTWAIT);

	*has_descriptors = message.msg_flags & MSG_CTRUNC;
	return n;
}

ssize_t shm_socket_peek(int socket, void *out, size_t size)
{
	bool has_descriptors;

	return peek(socket, out, size, &has_descriptors);
}

bool shm_socket_is_harmless(int socket)
{
	uint8_t bytes[SHM_HELLO_BYTES_MAX];
	bool has_descriptors;
	ssize_t n;
	int queued;

	if (shutdown(socket, SHUT_RDWR) != 0 || ioctl(socket, FIONREAD, &queued) != 0)
		return false;
	/* Descriptors always travel with bytes, so a peek that sees every byte sees them too. */
	if (queued == 0)
		return true;
	n = peek(socket, bytes, sizeof(bytes), &has_descriptors);
	explicit_bzero(bytes, sizeof(bytes));
	return n == queued && !has_descriptors;
}

int shm_socket_welcome(int socket, struct shm_welcome welcome, const int fds[2])
{
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(2 * sizeof(int))] = {0};
	struct iovec iov = {&welcome, sizeof(welcome)};
	struct msghdr message = {.msg_iov = &iov, .msg_iovlen = 1};
	int smallest = 1;

	welcome.magic = SHM_MAGIC;
	welcome.version = SHM_VERSION;
	/* A client that never reads its wakeups must not hold much of the kernel's memory. */
	setsockopt(socket, SOL_SOCKET, SO_SNDBUF, &smallest, sizeof(smallest));
	if (fds) {
		struct cmsghdr *h = (struct cmsghdr *)control;

		message.msg_control = control;
		message.msg_controllen = sizeof(control);
		*h = (struct cmsghdr){.cmsg_len = CMSG_LEN(2 * sizeof(int)),
			.cmsg_level = SOL_SOCKET,
			.cmsg_type = SCM_RIGHTS};
		memcpy(CMSG_DATA(h), fds, 2 * sizeof(int));
	}
	return sendmsg(socket, &message, MSG_DONTWAIT | MSG_NOSIGNAL) < 0 ? -errno : 0;
}

/* ---- Memory ---- */

int shm_memory_create(struct shm_map *map, uint32_t request_bytes, uint32_t outsize_value_bytes_max)
{
	size_t bytes = shm_file_bytes(request_bytes) +
		       SHM_OUTSIZE_SLOTS * shm_slot_bytes(outsize_value_bytes_max);
	int fd = memfd_create("ringpost-client", MFD_CLOEXEC | MFD_ALLOW_SEALING), rc;

	if (fd < 0)
		return -errno;
	/* A client that could shrink the file would kill the node with SIGBUS. */
	if (ftruncate(fd, (off_t)bytes) != 0 ||
		fcntl(fd, F_ADD_SEALS, F_SEAL_SHRINK | F_SEAL_GROW | F_SEAL_SEAL) != 0)
		rc = -errno;
	else
		rc = shm_map_open(map, fd, request_bytes);
	if (rc != 0) {
		close(fd);
		return rc;
	}
	map->shared->outsize_value_bytes_max = outsize_value_bytes_max;
	return fd;
}

static void *release_main(void *arg)
{
	struct shm_remains r = *(struct shm_remains *)arg;

	free(arg);
	/* The pages that the node has touched count as the node's for as long as they exist. */
	if (r.map.shared && r.reclaim) {
		madvise(r.map.shared, SHM_SHARED_BYTES + SHM_EVENT_RING_BYTES, MADV_REMOVE);
		madvise(r.map.requests, r.map.request_bytes, MADV_REMOVE);
	}
	if (r.map.shared)
		close(r.memory);
	shm_map_close(&r.map);
	close(r.socket);
	shm_quota_give(r.quota);
	return NULL;
}

bool shm_remains_release(const struct shm_remains *remains)
{
	struct shm_remains *copy = malloc(sizeof(*copy));
	pthread_attr_t attributes;
	pthread_t thread;
	int rc;

	RP_ASSERT(copy != NULL);
	*copy = *remains;
	pthread_attr_init(&attributes);
	pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
	pthread_attr_setstacksize(&attributes, THREAD_STACK_BYTES);
	rc = pthread_create(&thread, &attributes, release_main, copy);
	pthread_attr_destroy(&attributes);
	if (rc != 0)
		free(copy);
	return rc == 0;
}
