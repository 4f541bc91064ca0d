/* SPDX-License-Identifier: Apache-2.0 */

/* The client's socket: connecting, the handshake, wakeups, and the timer for reconnecting. */

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

#include <base/util/rand.h>

#include "client_priv.h"

#define BACKOFF_MS_MIN 5u
#define BACKOFF_MS_MAX 250u
/* A wrong password costs the node a bcrypt hash, so a denied client retries rarely. */
#define BACKOFF_MS_DENIED 2000u

uint64_t client_now_ns(bool coarse)
{
	struct timespec ts;

	clock_gettime(coarse ? CLOCK_MONOTONIC_COARSE : CLOCK_MONOTONIC, &ts);
	return (uint64_t)ts.tv_sec * RP_NS_PER_S + (uint64_t)ts.tv_nsec;
}

void client_wake_node(struct rp_client *c, uint32_t moved)
{
	if (shm_must_wake(&c->map.shared->node_sleeping, moved))
		eventfd_write(c->doorbell, 1);
}

/*
 * Shortens a pause by up to half, so that the clients of a restarted node do not return in waves.
 */
static uint64_t with_jitter(const struct rp_client *c, uint64_t pause_ns)
{
	struct rp_rand rand = {client_now_ns(/* coarse= */ false) ^ (uintptr_t)c};

	return pause_ns - rp_rand_below(&rand, pause_ns / 2);
}

void client_connection_close(struct rp_client *c)
{
	struct itimerspec timer = {0};
	uint64_t pause_ns;

	/* The node reclaims the memory when the socket closes, so the mapping goes first. */
	shm_map_close(&c->map);
	client_outsize_close(&c->outsize);
	if (c->doorbell >= 0)
		close(c->doorbell);
	if (c->socket >= 0) {
		epoll_ctl(c->epoll, EPOLL_CTL_DEL, c->socket, NULL);
		close(c->socket);
	}
	c->socket = c->doorbell = -1;
	c->state = CLIENT_WAITING;
	c->backoff_ms = c->status == RP_CLIENT_DENIED || c->status == RP_CLIENT_INVALID
				? BACKOFF_MS_DENIED
				: RP_MIN(RP_MAX(2 * c->backoff_ms, BACKOFF_MS_MIN), BACKOFF_MS_MAX);
	pause_ns = with_jitter(c, c->backoff_ms * RP_NS_PER_MS);
	timer.it_value.tv_sec = (time_t)(pause_ns / RP_NS_PER_S);
	timer.it_value.tv_nsec = (long)(pause_ns % RP_NS_PER_S);
	if (c->address.sun_path[0] != '\0')
		timerfd_settime(c->timer, 0, &timer, NULL);
}

/* Ends an attempt to connect. */
static void fail(struct rp_client *c, enum rp_client_status status, const char *cause)
{
	c->must_report = status != RP_CLIENT_UNAVAILABLE && status != c->status;
	c->status = status;
	snprintf(c->reason, sizeof(c->reason), "cannot connect to %s: %.*s", c->address.sun_path,
		SHM_REASON_BYTES, cause);
	client_connection_close(c);
}

void client_connection_adopt(struct rp_client *c, int socket)
{
	c->socket = socket;
	c->state = CLIENT_GREETING;
	if (epoll_ctl(c->epoll, EPOLL_CTL_ADD, socket, &(struct epoll_event){.events = EPOLLIN}))
		fail(c, RP_CLIENT_UNAVAILABLE, strerror(errno));
}

static void dial(struct rp_client *c)
{
	int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), error;

	if (fd >= 0 && connect(fd, (struct sockaddr *)&c->address, sizeof(c->address)) == 0) {
		/* If the node has already closed the socket, its welcome gives the reason. */
		send(fd, c->hello, c->hello_bytes, MSG_NOSIGNAL);
		client_connection_adopt(c, fd);
		return;
	}
	error = errno;
	if (fd >= 0)
		close(fd);
	fail(c, error == EACCES ? RP_CLIENT_DENIED : RP_CLIENT_UNAVAILABLE,
		error == ENOENT || error == ECONNREFUSED
			? "no node listens there; start ringpostd with that path as shm.socket"
			: strerror(error));
}

/* Receives the welcome. Each descriptor in `fds` that did not arrive stays -1. */
static ssize_t receive_welcome(int socket, struct shm_welcome *welcome, int fds[2])
{
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(2 * sizeof(int))];
	struct iovec iov = {welcome, sizeof(*welcome)};
	struct msghdr message = {.msg_iov = &iov,
		.msg_iovlen = 1,
		.msg_control = control,
		.msg_controllen = sizeof(control)};
	ssize_t n = recvmsg(socket, &message, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
	const struct cmsghdr *h = n > 0 ? CMSG_FIRSTHDR(&message) : NULL;

	if (h && h->cmsg_level == SOL_SOCKET && h->cmsg_type == SCM_RIGHTS)
		memcpy(fds, CMSG_DATA(h), RP_MIN(h->cmsg_len - CMSG_LEN(0), 2 * sizeof(int)));
	return n;
}

/* Maps the memory of a connection. Returns 0 or -errno. */
static int map_memory(struct rp_client *c, int fd, uint32_t request_bytes)
{
	int rc = shm_map_open(&c->map, fd, request_bytes);

	return rc != 0 ? rc : client_outsize_open(&c->outsize, &c->map, fd);
}

static void read_welcome(struct rp_client *c)
{
	struct shm_welcome w;
	int fds[2] = {-1, -1}, rc;
	ssize_t n = receive_welcome(c->socket, &w, fds);

	if (n < 0 && (errno == EAGAIN || errno == EINTR))
		return;
	c->doorbell = fds[1];
	if (n <= 0) {
		fail(c, RP_CLIENT_UNAVAILABLE, "the node closed the connection");
	} else if (n != sizeof(w) || w.magic != SHM_MAGIC || w.version != SHM_VERSION) {
		fail(c, RP_CLIENT_INVALID,
			"the socket is not the shm.socket of a node with this library's version; "
			"correct the path, or upgrade and restart the node");
	} else if (w.status != RP_CLIENT_OK) {
		fail(c, (enum rp_client_status)w.status, w.reason);
	} else if ((rc = fds[1] < 0 ? -EMFILE : map_memory(c, fds[0], w.request_bytes))) {
		fail(c, RP_CLIENT_UNAVAILABLE, strerror(-rc));
	} else {
		c->state = CLIENT_CONNECTED;
		c->value_bytes_max =
			RP_MAX(w.value_bytes_max, c->map.shared->outsize_value_bytes_max);
		c->status = RP_CLIENT_OK;
		c->reason[0] = '\0';
		c->backoff_ms = 0;
		c->must_report = true;
	}
	if (fds[0] >= 0)
		close(fds[0]);
}

static void read_wakeups(struct rp_client *c)
{
	char bytes[64];
	ssize_t n = recv(c->socket, bytes, sizeof(bytes), MSG_DONTWAIT);
	const char *goodbye = c->map.shared->goodbye;

	if (n > 0 || (n < 0 && (errno == EAGAIN || errno == EINTR)))
		return;
	c->state = CLIENT_HUNG_UP;
	c->status = RP_CLIENT_UNAVAILABLE;
	snprintf(c->reason, sizeof(c->reason), "%.*s", SHM_REASON_BYTES,
		goodbye[0] ? goodbye : "the node has closed the connection");
}

bool client_connection_run(struct rp_client *c)
{
	enum client_state before = c->state;
	uint64_t expirations;

	if (c->state == CLIENT_CONNECTED) {
		read_wakeups(c);
	} else if (c->state == CLIENT_GREETING) {
		read_welcome(c);
	} else if (c->state == CLIENT_WAITING &&
		   read(c->timer, &expirations, sizeof(expirations)) > 0) {
		dial(c);
		return true;
	}
	return c->state != before;
}
