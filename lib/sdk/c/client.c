/* SPDX-License-Identifier: Apache-2.0 */

/* Creates and frees a client. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include "client_priv.h"

#define TIMEOUT_MS_DEFAULT 5000u

/* Frees a client, sets errno and returns NULL. */
static struct rp_client *give_up(struct rp_client *c, int error)
{
	rp_client_close(c);
	errno = error;
	return NULL;
}

static struct rp_client *client_new(void)
{
	struct rp_client *c = calloc(1, sizeof(*c));

	if (!c)
		return NULL;
	c->next_number = 1;
	c->socket = c->doorbell = -1;
	rp_list_init(&c->free_tags);
	rp_list_init(&c->used_tags);
	rp_list_init(&c->queues);
	rp_list_init(&c->unsent);
	rp_list_init(&c->gone);
	for (unsigned i = 0; i < SHM_TAGS_MAX; i++)
		rp_list_push_back(&c->free_tags, &c->by_tag[i].link);
	c->timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
	c->epoll = epoll_create1(EPOLL_CLOEXEC);
	if (c->timer < 0 || c->epoll < 0 ||
		epoll_ctl(c->epoll, EPOLL_CTL_ADD, c->timer,
			&(struct epoll_event){.events = EPOLLIN}))
		return give_up(c, errno);
	return c;
}

/* Stores the address and the hello. Returns 0 or an errno value. */
static int set_options(struct rp_client *c, const struct rp_client_options *o)
{
	const char *texts[] = {o->user, o->password, o->token, o->main_queue};
	const char *path = o->path ? o->path : secure_getenv("RINGPOST_SOCKET");
	const struct shm_hello hello = {SHM_MAGIC, SHM_VERSION};
	size_t bytes = sizeof(hello);
	char *at;

	path = path && path[0] ? path : RP_CLIENT_SOCKET_DEFAULT;
	if (strlen(path) >= sizeof(c->address.sun_path))
		return ENAMETOOLONG;
	c->address.sun_family = AF_UNIX;
	strcpy(c->address.sun_path, path);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(texts); i++) {
		texts[i] = texts[i] ? texts[i] : "";
		bytes += strlen(texts[i]) + 1;
	}
	if (bytes > SHM_HELLO_BYTES_MAX)
		return E2BIG;
	c->hello = malloc(bytes);
	if (!c->hello)
		return ENOMEM;
	c->hello_bytes = bytes;
	at = mempcpy(c->hello, &hello, sizeof(hello));
	for (unsigned i = 0; i < RP_ARRAY_SIZE(texts); i++)
		at = stpcpy(at, texts[i]) + 1;
	return 0;
}

/* Connects until the node accepts or denies the client. Returns 0 or an errno value. */
static int await_welcome(struct rp_client *c, uint32_t timeout_ms)
{
	uint64_t now_ns = client_now_ns(false), deadline_ns = now_ns + timeout_ms * RP_NS_PER_MS;
	struct epoll_event event;

	timerfd_settime(c->timer, 0, &(struct itimerspec){.it_value.tv_nsec = 1}, NULL);
	snprintf(c->reason, sizeof(c->reason), "cannot connect to %s: the node does not respond",
		c->address.sun_path);
	for (; now_ns < deadline_ns; now_ns = client_now_ns(false)) {
		epoll_wait(c->epoll, &event, 1,
			(int)RP_MIN((deadline_ns - now_ns) / RP_NS_PER_MS + 1, 1000ull));
		client_connection_run(c);
		if (c->state == CLIENT_CONNECTED)
			return 0;
		if (c->status == RP_CLIENT_DENIED || c->status == RP_CLIENT_INVALID)
			return c->status == RP_CLIENT_DENIED ? EACCES : EPROTO;
	}
	return ETIMEDOUT;
}

struct rp_client *rp_client_connect_sized(const struct rp_client_options *options,
	size_t options_size, char *error, size_t error_size)
{
	struct rp_client_options o;
	bool known = client_struct_read(&o, sizeof(o), options, options_size);
	struct rp_client *c = client_new();
	int rc = !c ? errno : known ? set_options(c, &o) : EINVAL;

	if (c && rc == 0)
		rc = await_welcome(c, o.timeout_ms ? o.timeout_ms : TIMEOUT_MS_DEFAULT);
	if (c && rc == 0) {
		c->must_report = false;
		return c;
	}
	if (error)
		snprintf(error, error_size, "%s", c && c->reason[0] ? c->reason : strerror(rc));
	return give_up(c, rc);
}

struct rp_client *rp_client_adopt(int socket)
{
	struct rp_client *c = client_new();
	int error = errno;

	if (!c) {
		close(socket);
		return give_up(NULL, error);
	}
	client_connection_adopt(c, socket);
	client_connection_run(c);
	c->must_report = false;
	return c->state == CLIENT_CONNECTED ? c : give_up(c, ECONNREFUSED);
}

void rp_client_close(struct rp_client *c)
{
	if (!c)
		return;
	/* The node counts the messages of a consumer that has not unsubscribed as after a crash. */
	for (unsigned i = 0; i < SHM_CONSUMERS_MAX; i++) {
		if (c->consumers[i] && c->consumers[i]->state != CONSUMER_LEAVING)
			rp_client_unsubscribe(c->consumers[i]);
	}
	rp_client_flush(c);
	client_requests_reset(c);
	client_connection_close(c);
	while (!rp_list_empty(&c->queues))
		rp_client_queue_close(rp_list_entry(c->queues.next, struct rp_client_queue, link));
	client_events_free(c);
	if (c->timer >= 0)
		close(c->timer);
	if (c->epoll >= 0)
		close(c->epoll);
	if (c->hello)
		explicit_bzero(c->hello, c->hello_bytes);
	free(c->hello);
	free(c->fragments);
	free(c->borrowed);
	free(c);
}
