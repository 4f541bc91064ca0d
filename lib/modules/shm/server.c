/* SPDX-License-Identifier: Apache-2.0 */

/* The listener, and the life of a connection from the hello to its release. See shm.h. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

#include <base/util/accept_log.h>
#include <base/util/assert.h>
#include <base/util/log_limit.h>
#include <base/util/login_clock.h>
#include <model/client_usage.h>

#include <modules/shm/session.h>
#include <modules/shm/socket.h>

/* The limits on connections that have not logged in: in total, for one account, and in time. */
#define GREETINGS_MAX 256
#define ACCOUNT_GREETINGS_MAX 32
#define GREETING_NS (10 * RP_NS_PER_S)
/* The listener rests while this many refused connections wait for a thread to close them. */
#define REFUSING_MAX 256
#define ACCEPTS_MAX 16
#define RETRY_NS (100 * RP_NS_PER_MS)
/* Keeps the name of a login apart from the name of an account. */
#define USER_PREFIX "user "
/* A client that has given way to a smaller user has this long to read the reason. */
#define DISPLACED_NS RP_NS_PER_S
#define TEXT_DISPLACED \
	"the node has too many clients, and this user has the most; raise shm.connections"
#define TEXT_LOGINS "too many clients are logging in; try again"

enum shm_connection_state {
	SHM_CONNECTION_HELLO,	/**< The node waits for the hello. */
	SHM_CONNECTION_LOGIN,	/**< The credentials are being checked. */
	SHM_CONNECTION_SERVING, /**< A shard has the session. */
	/** The shard has been told to close the session, and gets no further message about it. */
	SHM_CONNECTION_CLOSING,
	/** The shard is done. The memory stays intact until the client has closed its socket. */
	SHM_CONNECTION_RELEASED,
	SHM_CONNECTION_DONE, /**< The timer repeats the attempt to release the resources. */
};

struct shm_connection {
	struct rp_list link; /**< In rp_shm.connections. */
	struct rp_shm *shm;
	enum shm_connection_state state;
	int socket;
	struct rp_loop_fd watch; /**< Removed once the client has closed its socket. */
	struct rp_loop_timer timer;
	struct shm_quota *quota;
	struct rp_shares *shares; /**< Where the quota's share counts the connection, or NULL. */
	bool is_displaced;	  /**< The connection has given way to a smaller user. */
	uint32_t uid;
	char address[48]; /**< Describes the client to operators. */
	uint32_t shard;
	bool has_main_queue; /**< The hello has chosen `shard`. */
	struct rp_login *login;
	struct rp_rights *rights;
	struct shm_session *session; /**< NULL before SHM_CONNECTION_SERVING. */
};

struct rp_shm {
	struct rp_shm_config config;
	struct shm_poller *pollers[RP_SHARDS_MAX];
	uint32_t sessions[RP_SHARDS_MAX]; /**< The number of sessions on each shard. */
	uint32_t poller_count;
	struct rp_list connections;
	/** The connections before a login, after a login, of this process, and over a limit. */
	struct shm_quota *greeting, *serving, *local, *refusing;
	struct rp_shares greeting_shares, serving_shares;
	char *path;
	int listener;
	struct rp_loop_fd watch;
	struct rp_loop_timer accept_timer;
	struct rp_log_limit log_limit, accept_log;
	uint64_t accepted, refused;
};

static void log_connection(struct shm_connection *c, const char *what, const char *reason)
{
	struct rp_shm *shm = c->shm;

	if (rp_log_limit_allow(&shm->log_limit, RP_LOG_QUEUE, "closed shared-memory connections",
		    rp_loop_now_ns(shm->config.loop)))
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING, "%s the client at %s: %s", what, c->address,
			reason);
}

static void send_to_shard(struct shm_poller *p, enum rp_shm_event event, struct shm_session *s)
{
	p->path.send_to_shard(p->path.ctx, (struct rp_shm_msg){.event = event, .session = s});
}

/* Counts a connection in the share of its quota, as a part of `shares`. NULL ends the counting. */
static void set_shares(struct shm_connection *c, struct rp_shares *shares)
{
	if (c->shares)
		rp_shares_add(c->shares, &c->quota->share, -1);
	c->shares = shares;
	if (shares)
		rp_shares_add(shares, &c->quota->share, 1);
}

/* ---- The end of a connection ---- */

static void end_login(struct shm_connection *c)
{
	rp_login_end(c->login);
	rp_rights_unref(c->rights);
	c->login = NULL;
	c->rights = NULL;
}

/* Frees a connection that no shard uses. `reclaim` is false if the client may still be reading. */
static bool connection_free(struct shm_connection *c, bool reclaim)
{
	struct shm_remains remains = {.socket = c->socket, .reclaim = reclaim, .quota = c->quota};

	set_shares(c, NULL);
	end_login(c);
	rp_loop_fd_remove(&c->watch);
	rp_loop_timer_cancel(&c->timer);
	if (c->session) {
		remains.map = c->session->map;
		remains.memory = c->session->memory;
	}
	if (!remains.map.shared && shm_socket_is_harmless(c->socket)) {
		close(c->socket);
		shm_quota_give(c->quota);
	} else if (!shm_remains_release(&remains) && reclaim) {
		return false;
	}
	if (c->session && c->session->doorbell >= 0)
		close(c->session->doorbell);
	if (c->session)
		shm_lender_close(c->session);
	rp_list_remove(&c->link);
	free(c->session);
	free(c);
	return true;
}

static void connection_finish(struct shm_connection *c)
{
	c->state = SHM_CONNECTION_DONE;
	if (!connection_free(c, true))
		rp_loop_timer_in(c->shm->config.loop, &c->timer, RETRY_NS);
}

/* Refuses a client that has no session. */
static void refuse(struct shm_connection *c, enum rp_client_status status, const char *reason)
{
	struct shm_welcome welcome = {.status = status};

	c->shm->refused++;
	snprintf(welcome.reason, sizeof(welcome.reason), "%s", reason);
	shm_socket_welcome(c->socket, welcome, NULL);
	connection_finish(c);
}

/* Sends the shard the last message for the connection's session. */
static void begin_close(struct shm_connection *c, enum rp_shm_event last_event)
{
	c->state = SHM_CONNECTION_CLOSING;
	end_login(c);
	send_to_shard(c->session->poller, last_event, c->session);
}

static void say_goodbye(struct shm_connection *c, const char *reason)
{
	memcpy(c->session->map.shared->goodbye, reason,
		RP_MIN(strlen(reason) + 1, (size_t)SHM_REASON_BYTES));
	shutdown(c->socket, SHUT_WR);
}

static void evict(struct shm_connection *c, const char *reason)
{
	if (c->state != SHM_CONNECTION_SERVING)
		return;
	log_connection(c, "disconnected", reason);
	say_goodbye(c, reason);
	begin_close(c, RP_SHM_EVENT_EVICT);
}

static void on_released(struct shm_connection *c)
{
	c->shm->sessions[c->shard]--;
	c->state = SHM_CONNECTION_RELEASED;
	if (!c->watch.loop)
		connection_finish(c);
	else if (c->is_displaced)
		rp_loop_timer_in(c->shm->config.loop, &c->timer, DISPLACED_NS);
}

/* Takes the newest connection from a user, even if the client never closes the socket. */
static void displace_served(struct rp_shm *shm, const struct rp_share *user)
{
	struct shm_connection *c =
		rp_list_entry(shm->connections.prev, struct shm_connection, link);

	while (!c->shares || &c->quota->share != user)
		c = rp_list_entry(c->link.prev, struct shm_connection, link);
	set_shares(c, NULL);
	c->is_displaced = true;
	if (c->state == SHM_CONNECTION_RELEASED)
		connection_finish(c);
	else
		evict(c, TEXT_DISPLACED);
}

/* Refuses the account's oldest connection that has sent no hello, if any exists. */
static void displace_silent(struct rp_shm *shm, const struct rp_share *account)
{
	struct rp_list *n;

	rp_list_foreach (n, &shm->connections) {
		struct shm_connection *c = rp_list_entry(n, struct shm_connection, link);

		if (c->state == SHM_CONNECTION_HELLO && c->shares && &c->quota->share == account) {
			refuse(c, RP_CLIENT_UNAVAILABLE, TEXT_LOGINS);
			return;
		}
	}
}

void rp_shm_on_control(struct rp_shm_msg msg)
{
	struct shm_connection *c = msg.session->owner;

	if (msg.event == RP_SHM_EVENT_FAILED) {
		evict(c, msg.reason);
		return;
	}
	RP_ASSERT(msg.event == RP_SHM_EVENT_RELEASED);
	on_released(c);
}

/* ---- The start of a connection ---- */

static void choose_shard(struct shm_connection *c, const char *main_queue)
{
	c->has_main_queue = main_queue && main_queue[0];
	if (c->has_main_queue)
		c->shard = rp_hash_pick(
			rp_queue_hash(main_queue, strlen(main_queue)), c->shm->poller_count);
}

/* Creates the memory, sends the welcome, and hands the session to a shard. Returns 0 or -errno. */
static int serve(struct shm_connection *c)
{
	struct rp_shm *shm = c->shm;
	const struct rp_shm_limits *limits = &shm->config.limits;
	struct shm_welcome welcome = {.value_bytes_max = limits->ring_value_bytes_max};
	uint32_t outsize_bytes = limits->value_bytes_max > limits->ring_value_bytes_max
					 ? limits->value_bytes_max
					 : 0;
	struct shm_session *s = c->session = calloc(1, sizeof(*s));
	int fds[2], rc;

	RP_ASSERT(s != NULL);
	welcome.request_bytes = shm_request_ring_bytes(welcome.value_bytes_max);
	fds[1] = s->doorbell = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
	fds[0] = fds[1] < 0 ? -errno
			    : shm_memory_create(&s->map, welcome.request_bytes, outsize_bytes);
	if (fds[0] < 0)
		return fds[0];
	s->memory = fds[0];
	s->slot_bytes = shm_slot_bytes(outsize_bytes);
	for (uint32_t i = 0; !c->has_main_queue && i < shm->poller_count; i++)
		c->shard = shm->sessions[i] < shm->sessions[c->shard] ? i : c->shard;
	s->poller = shm->pollers[c->shard];
	s->trusted = c->quota->total == shm->local;
	if (s->trusted)
		shm_lender_open(s);
	rc = shm_socket_welcome(c->socket, welcome, fds);
	if (rc != 0)
		return rc;
	s->socket = c->socket;
	s->owner = c;
	s->client = rp_client_info_of(c->address, rp_rights_user(c->rights));
	s->rights = rp_rights_ref(c->rights);
	s->user_consumers = &c->quota->consumers;
	shm->sessions[c->shard]++;
	shm->accepted++;
	c->state = SHM_CONNECTION_SERVING;
	rp_loop_timer_cancel(&c->timer);
	send_to_shard(s->poller, RP_SHM_EVENT_ATTACH, s);
	return 0;
}

/*
 * Counts a connection for the user `name`. At the limit, a larger user may have to give way.
 * Returns NULL if the connection is refused.
 */
static struct shm_quota *take_place(struct rp_shm *shm, const char *name)
{
	const struct rp_shm_limits *limits = &shm->config.limits;
	const struct shm_quota *own = shm_quota_find(shm->serving, name);
	uint32_t wanted = (own ? shm_quota_used(own) : 0) + 1;
	const struct rp_share *larger = NULL;
	struct shm_quota *quota;

	if (shm_quota_used(shm->serving) >= limits->connections)
		larger = rp_shares_find_yielder(&shm->serving_shares, wanted);
	if (!larger)
		return shm_quota_take(
			shm->serving, name, limits->connections, limits->user_connections);
	/* A displaced connection counts until the connection's memory has been released. */
	quota = shm_quota_take(
		shm->serving, name, 2 * limits->connections, limits->user_connections);
	/* Such a connection has given way already, and no other has to go in its place. */
	if (quota && shm->serving_shares.total >= limits->connections)
		displace_served(shm, larger);
	return quota;
}

/* Counts a client that has logged in against its user, and serves the client. */
static void admit(struct shm_connection *c)
{
	const struct rp_shm_limits *limits = &c->shm->config.limits;
	const char *user = rp_rights_user(c->rights), *fault;
	char name[RP_NAME_BYTES_MAX + 16];
	struct shm_quota *quota;
	int rc;

	if (user[0])
		snprintf(name, sizeof(name), USER_PREFIX "%s", user);
	else
		snprintf(name, sizeof(name), "uid=%u", c->uid);
	quota = take_place(c->shm, name);
	if (quota) {
		set_shares(c, NULL);
		shm_quota_give(c->quota);
		c->quota = quota;
		set_shares(c, &c->shm->serving_shares);
		rc = serve(c);
		if (rc == 0)
			return;
		fault = strerror(-rc);
	} else if (shm_quota_used(c->shm->serving) >= limits->connections) {
		fault = "the node has too many clients; raise shm.connections";
	} else {
		fault = "the user has too many clients; raise shm.user_connections";
	}
	log_connection(c, "refused", fault);
	refuse(c, RP_CLIENT_UNAVAILABLE, fault);
}

static void send_rights(struct shm_session *s, struct rp_rights *rights)
{
	struct rp_rights *unread = rp_latest_put(&s->next_rights, rp_rights_ref(rights));

	if (unread)
		rp_rights_unref(unread);
	else
		send_to_shard(s->poller, RP_SHM_EVENT_RIGHTS, s);
}

static void on_login(
	void *ctx, enum rp_login_status status, struct rp_rights *rights, const char *reason)
{
	struct shm_connection *c = ctx;

	if (status != RP_LOGIN_OK && c->state == SHM_CONNECTION_LOGIN) {
		refuse(c, status == RP_LOGIN_DENIED ? RP_CLIENT_DENIED : RP_CLIENT_UNAVAILABLE,
			reason);
		return;
	}
	if (status != RP_LOGIN_OK) {
		evict(c, reason);
		return;
	}
	rp_rights_unref(c->rights);
	c->rights = rp_rights_ref(rights);
	if (c->state == SHM_CONNECTION_LOGIN) {
		admit(c);
		return;
	}
	send_rights(c->session, rights);
}

/* Finds the four strings of a hello. Returns false if the hello is malformed. */
static bool hello_parse(const char *bytes, size_t length, const char *texts[4])
{
	const struct shm_hello expected = {SHM_MAGIC, SHM_VERSION};
	size_t at = sizeof(expected);

	if (length < at || memcmp(bytes, &expected, at) != 0)
		return false;
	for (unsigned i = 0; i < 4; i++) {
		texts[i] = bytes + at;
		at += strnlen(texts[i], length - at) + 1;
		if (at > length)
			return false;
	}
	return true;
}

static void read_hello(struct shm_connection *c)
{
	char bytes[SHM_HELLO_BYTES_MAX];
	ssize_t n = shm_socket_peek(c->socket, bytes, sizeof(bytes));
	const char *texts[4];

	if (n <= 0 || !hello_parse(bytes, (size_t)n, texts)) {
		refuse(c, RP_CLIENT_INVALID,
			"the client is not a libringpost of the node's version");
		return;
	}
	choose_shard(c, texts[3]);
	c->state = SHM_CONNECTION_LOGIN;
	rp_loop_fd_modify(&c->watch, EPOLLRDHUP);
	/* From here on, the client waits for the node. */
	rp_loop_timer_in(c->shm->config.loop, &c->timer, RP_LOGIN_WAIT_FACTOR * GREETING_NS);
	c->login = rp_login_begin(c->shm->config.auth,
		&(struct rp_login_request){.user = texts[0],
			.password = texts[1],
			.token = texts[2],
			.address = c->address,
			.source = c->uid,
			.loopback = true},
		c->shm->config.login_home, on_login, c);
	explicit_bzero(bytes, (size_t)n);
	if (!c->login)
		refuse(c, RP_CLIENT_UNAVAILABLE, TEXT_LOGINS);
}

static void on_socket(void *ctx, uint32_t events)
{
	struct shm_connection *c = ctx;

	if (c->state == SHM_CONNECTION_HELLO && !(events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR))) {
		read_hello(c);
		return;
	}
	rp_loop_fd_remove(&c->watch);
	if (c->state == SHM_CONNECTION_SERVING)
		begin_close(c, RP_SHM_EVENT_HANGUP);
	else if (c->state != SHM_CONNECTION_CLOSING)
		connection_finish(c);
}

static void on_timer(void *ctx)
{
	struct shm_connection *c = ctx;

	if (c->state == SHM_CONNECTION_DONE || c->state == SHM_CONNECTION_RELEASED)
		connection_finish(c);
	else
		refuse(c, RP_CLIENT_UNAVAILABLE, "the login has timed out; try again");
}

static struct shm_connection *connection_new(struct rp_shm *shm, int socket)
{
	struct shm_connection *c = calloc(1, sizeof(*c));
	struct ucred peer = {.uid = (uid_t)-1};

	RP_ASSERT(c != NULL);
	getsockopt(socket, SOL_SOCKET, SO_PEERCRED, &peer, &(socklen_t){sizeof(peer)});
	c->shm = shm;
	c->socket = socket;
	c->uid = peer.uid;
	snprintf(c->address, sizeof(c->address), "shm:pid=%d,uid=%u", peer.pid, peer.uid);
	rp_list_push_back(&shm->connections, &c->link);
	rp_loop_fd_setup(&c->watch, on_socket, c);
	rp_loop_timer_setup(&c->timer, on_timer, c);
	return c;
}

int rp_shm_connect_local(struct rp_shm *shm, const char *main_queue)
{
	struct shm_connection *c;
	int ends[2], rc;

	if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0)
		return -errno;
	c = connection_new(shm, ends[0]);
	c->quota = shm_quota_take(shm->local, "", UINT32_MAX, UINT32_MAX);
	c->rights = rp_login_trusted();
	choose_shard(c, main_queue);
	rc = rp_loop_fd_add(shm->config.loop, &c->watch, c->socket, EPOLLRDHUP);
	if (rc == 0)
		rc = serve(c);
	if (rc == 0)
		return ends[1];
	close(ends[1]);
	connection_finish(c);
	return rc;
}

/* ---- The listener ---- */

/* Makes room for a login of the account `name`. Several users may share an account. */
static void make_room_for_greeting(struct rp_shm *shm, const char *name)
{
	const struct shm_quota *own = shm_quota_find(shm->greeting, name);

	if (own && shm_quota_used(own) >= ACCOUNT_GREETINGS_MAX)
		displace_silent(shm, &own->share);
	else if (shm_quota_used(shm->greeting) >= GREETINGS_MAX)
		displace_silent(shm, rp_shares_largest(&shm->greeting_shares));
}

static void greet(struct rp_shm *shm, int socket)
{
	struct shm_connection *c = connection_new(shm, socket);
	char name[16];

	snprintf(name, sizeof(name), "%u", c->uid);
	make_room_for_greeting(shm, name);
	c->quota = shm_quota_take(shm->greeting, name, GREETINGS_MAX, ACCOUNT_GREETINGS_MAX);
	if (!c->quota) {
		c->quota = shm_quota_take(shm->refusing, "", UINT32_MAX, UINT32_MAX);
		refuse(c, RP_CLIENT_UNAVAILABLE, TEXT_LOGINS);
		return;
	}
	set_shares(c, &shm->greeting_shares);
	if (rp_loop_fd_add(shm->config.loop, &c->watch, socket, EPOLLIN | EPOLLRDHUP) != 0)
		refuse(c, RP_CLIENT_UNAVAILABLE, "the node cannot watch another descriptor");
	else
		rp_loop_timer_in(shm->config.loop, &c->timer, GREETING_NS);
}

static void on_listener(void *ctx, uint32_t events)
{
	struct rp_shm *shm = ctx;

	for (unsigned i = 0; i < ACCEPTS_MAX; i++) {
		bool has_room = shm_quota_used(shm->refusing) < REFUSING_MAX;
		int fd = has_room ? accept4(shm->listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC)
				  : -1;
		int error = errno;

		if (fd >= 0) {
			greet(shm, fd);
			continue;
		}
		if (has_room)
			rp_accept_log(&shm->accept_log, RP_LOG_QUEUE, "shared-memory", error,
				rp_loop_now_ns(shm->config.loop));
		/* Without a free descriptor, the listener would stay readable and the loop spin. */
		if (!has_room || error != EAGAIN) {
			rp_loop_fd_modify(&shm->watch, 0);
			rp_loop_timer_in(shm->config.loop, &shm->accept_timer, RETRY_NS);
		}
		return;
	}
}

static void on_accept_timer(void *ctx)
{
	rp_loop_fd_modify(&((struct rp_shm *)ctx)->watch, EPOLLIN);
}

int rp_shm_listen(struct rp_shm *shm, const char *path)
{
	int fd = shm_socket_listen(path);

	if (fd < 0)
		return fd;
	shm->listener = fd;
	shm->path = strdup(path);
	RP_ASSERT(shm->path != NULL);
	return rp_loop_fd_add(shm->config.loop, &shm->watch, fd, EPOLLIN);
}

static void close_listener(struct rp_shm *shm)
{
	if (!shm->path)
		return;
	rp_loop_fd_remove(&shm->watch);
	rp_loop_timer_cancel(&shm->accept_timer);
	unlink(shm->path);
	free(shm->path);
	shm->path = NULL;
	/* The connections that were never accepted can carry descriptors too. */
	if (!shm_remains_release(&(struct shm_remains){.socket = shm->listener}))
		close(shm->listener);
}

/* ---- The server ---- */

struct rp_shm *rp_shm_create(const struct rp_shm_config *config)
{
	struct rp_shm *shm = calloc(1, sizeof(*shm));

	RP_ASSERT(shm != NULL);
	shm->config = *config;
	shm->greeting = shm_quota_new();
	shm->serving = shm_quota_new();
	shm->local = shm_quota_new();
	shm->refusing = shm_quota_new();
	rp_list_init(&shm->connections);
	rp_loop_fd_setup(&shm->watch, on_listener, shm);
	rp_loop_timer_setup(&shm->accept_timer, on_accept_timer, shm);
	return shm;
}

int rp_shm_add_shard(struct rp_shm *shm, struct rp_service *service, const struct rp_shm_path *path,
	struct rp_protocol *protocol)
{
	struct shm_poller *p = shm_poller_create(service, path, protocol);

	if (!p)
		return -errno;
	p->backlog_bytes_max = shm->config.limits.backlog_bytes / shm->config.shards;
	shm->pollers[shm->poller_count++] = p;
	return 0;
}

void rp_shm_on_shard(struct rp_shm *shm, uint32_t shard, struct rp_shm_msg msg)
{
	shm_poller_on_message(shm->pollers[shard], msg);
}

void rp_shm_destroy(struct rp_shm *shm)
{
	if (!shm)
		return;
	close_listener(shm);
	for (uint32_t i = 0; i < shm->poller_count; i++)
		shm_poller_destroy(shm->pollers[i]);
	while (!rp_list_empty(&shm->connections)) {
		struct shm_connection *c =
			rp_list_entry(shm->connections.next, struct shm_connection, link);

		if (c->state == SHM_CONNECTION_SERVING)
			say_goodbye(c, "the node has stopped");
		connection_free(c, false);
	}
	shm_quota_destroy(shm->greeting);
	shm_quota_destroy(shm->serving);
	shm_quota_destroy(shm->local);
	shm_quota_destroy(shm->refusing);
	free(shm);
}

void rp_shm_set_limits(struct rp_shm *shm, const struct rp_shm_limits *limits)
{
	shm->config.limits = *limits;
	for (uint32_t i = 0; i < shm->poller_count; i++)
		shm->pollers[i]->backlog_bytes_max = limits->backlog_bytes / shm->config.shards;
}

void rp_shm_set_draining(struct rp_shm *shm, bool draining)
{
	enum shm_drain_change change = draining ? SHM_DRAIN_STARTED : SHM_DRAIN_ENDED;

	for (uint32_t i = 0; i < shm->poller_count; i++) {
		struct shm_poller *p = shm->pollers[i];
		enum shm_drain_change unread = atomic_exchange(&p->drain_change, change);

		/* Otherwise, the message for the unread change is still on its way. */
		if (unread == SHM_DRAIN_UNCHANGED)
			send_to_shard(p, RP_SHM_EVENT_DRAIN, NULL);
	}
}

void rp_shm_stop(struct rp_shm *shm)
{
	close_listener(shm);
	rp_shm_set_draining(shm, true);
}

void rp_shm_list_users(const struct rp_shm *shm, struct rp_client_usage_list *list)
{
	const struct rp_shares *shares = &shm->serving_shares;
	uint32_t ring_bytes = shm_request_ring_bytes(shm->config.limits.ring_value_bytes_max);

	list->count = 0;
	list->omitted = 0;
	for (const struct rp_share *share = rp_shares_next(shares, NULL); share;
		share = rp_shares_next(shares, share)) {
		const struct shm_quota *user = RP_CONTAINER_OF(share, struct shm_quota, share);
		const char *name = user->name;
		struct rp_client_usage *row;

		if (list->count == RP_CLIENT_USAGE_ROWS) {
			list->omitted++;
			continue;
		}
		row = &list->rows[list->count++];
		*row = (struct rp_client_usage){
			.connections = (uint32_t)share->amount,
			.consumers = user->consumers,
			.buffer_bytes = share->amount * shm_file_bytes(ring_bytes),
		};
		if (strncmp(name, USER_PREFIX, strlen(USER_PREFIX)) == 0)
			name += strlen(USER_PREFIX);
		snprintf(row->name, sizeof(row->name), "%s", name);
	}
}

void rp_shm_get_stats(const struct rp_shm *shm, struct rp_shm_stats *stats)
{
	*stats = (struct rp_shm_stats){.accepted = shm->accepted,
		.refused = shm->refused,
		.connections = shm_quota_used(shm->serving) + shm_quota_used(shm->local)};
	for (uint32_t i = 0; i < shm->poller_count; i++) {
		stats->backlog_bytes += shm->pollers[i]->backlog_bytes;
#define X(name, help) stats->name += shm->pollers[i]->name;
		RP_SHM_COUNTERS(X)
#undef X
	}
}
