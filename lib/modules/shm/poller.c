/* SPDX-License-Identifier: Apache-2.0 */

/* The hooks through which a shard serves sessions, and the life of a session on a shard. */

#include <errno.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <unistd.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <service/channel.h>

#include <modules/shm/session.h>
#include <base/util/share_table.h>

/* The work in one loop iteration, for one session and for all; see shm_requests_run(). */
#define SESSION_BUDGET (64u << 10)
#define ITERATION_BUDGET (256u << 10)
/* The part of that work that a user gets while several users have work. */
#define USER_BUDGET (ITERATION_BUDGET / 4)
/* How long the shard goes on executing the requests of a client that has gone. */
#define LAST_REQUESTS_NS RP_NS_PER_S

#define TEXT_CORRUPT "the client has corrupted its request ring"
#define TEXT_SLOW "the client does not read its events, and shm.backlog_bytes is used up"

static struct shm_session *session_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct shm_session, link);
}

/* Returns a number that all sessions of a user have in common. */
static uint64_t user_of(const struct shm_session *s)
{
	return (uintptr_t)s->user_consumers;
}

static struct shm_user *user_at(const struct rp_list *n)
{
	return rp_list_entry(n, struct shm_user, link);
}

/* Finds or creates a user. A user without a session is freed when any session has input. */
static struct shm_user *user_open(struct shm_poller *p, uint64_t key)
{
	struct shm_user *user;
	struct rp_list *n;

	rp_list_foreach (n, &p->users) {
		if (user_at(n)->key == key)
			return user_at(n);
	}
	user = rp_zalloc(sizeof(*user));
	user->key = key;
	rp_list_init(&user->sessions);
	rp_list_push_back(&p->users, &user->link);
	return user;
}

static void user_free(struct shm_user *user)
{
	rp_list_remove(&user->link);
	free(user);
}

/* ---- The life of a session ---- */

/* Frees everything that the shard keeps for a session. */
static void session_close(struct shm_session *s, enum rp_queue_close how)
{
	if (s->state == SHM_SESSION_CLOSED)
		return;
	s->state = SHM_SESSION_CLOSED;
	shm_operations_abandon(s);
	/* The client cannot resume, so the client's jobs are cancelled at once. */
	rp_inbox_close(&s->inbox, RP_QUEUE_CLOSE_LEFT);
	for (unsigned i = 0; i < SHM_CONSUMERS_MAX; i++) {
		if (s->consumers[i])
			shm_consumer_close(s->consumers[i], how);
	}
	while (!rp_list_empty(&s->backlog))
		shm_outbox_drop(s, rp_list_entry(s->backlog.next, struct shm_parcel, link));
	for (unsigned i = 0; i < s->queues_end; i++) {
		if (s->queues[i])
			rp_slab_free(s->queues[i]);
	}
	/* The client's copy of the doorbell would keep the doorbell in the epoll set. */
	epoll_ctl(s->poller->epoll, EPOLL_CTL_DEL, s->doorbell, NULL);
	shm_large_drop(s);
	rp_rights_unref(s->rights);
	rp_list_unlink(&s->link);
	rp_list_unlink(&s->by_user);
	rp_list_unlink(&s->unflushed);
}

static void send_to_control(struct shm_session *s, enum rp_shm_event event, const char *reason)
{
	const struct rp_shm_path *path = &s->poller->path;

	path->send_to_control(path->ctx, (struct rp_shm_msg){event, s, reason});
}

/* Closes a session, and hands the session back to the control thread. */
static void session_release(struct shm_session *s, enum rp_queue_close how)
{
	session_close(s, how);
	send_to_control(s, RP_SHM_EVENT_RELEASED, NULL);
}

static void session_fail(struct shm_session *s, enum rp_queue_close how, const char *reason)
{
	if (s->state == SHM_SESSION_HUNG_UP) {
		session_release(s, RP_QUEUE_CLOSE_CRASHED);
		return;
	}
	session_close(s, how);
	send_to_control(s, RP_SHM_EVENT_FAILED, reason);
}

/* ---- The control thread's messages ---- */

static void on_attach(struct shm_session *s)
{
	/* An edge-triggered watch reports each write, although nobody resets the eventfd. */
	struct epoll_event event = {.events = EPOLLIN | EPOLLET};

	rp_list_init(&s->unflushed);
	rp_list_init(&s->backlog);
	rp_list_init(&s->operations);
	rp_list_init(&s->waiters);
	s->silence.due_ns = RP_NEVER;
	shm_requester_init(s);
	rp_list_push_back(&s->poller->sessions, &s->link);
	s->user = user_open(s->poller, user_of(s));
	rp_list_push_back(&s->user->sessions, &s->by_user);
	if (epoll_ctl(s->poller->epoll, EPOLL_CTL_ADD, s->doorbell, &event) != 0)
		session_fail(s, RP_QUEUE_CLOSE_EVICTED, "the node cannot watch another descriptor");
}

static void on_rights(struct shm_session *s)
{
	struct rp_rights *rights = rp_latest_take(&s->next_rights);

	RP_ASSERT(rights != NULL);
	if (s->state == SHM_SESSION_CLOSED) {
		rp_rights_unref(rights);
		return;
	}
	rp_rights_unref(s->rights);
	s->rights = rights;
	s->rights_serial++;
	shm_consumers_recheck(s);
	shm_requester_recheck(s);
}

static void on_hangup(struct shm_session *s)
{
	if (s->state == SHM_SESSION_CLOSED)
		session_release(s, RP_QUEUE_CLOSE_CRASHED);
	else
		s->state = SHM_SESSION_HUNG_UP;
}

static void on_drain(struct shm_poller *p)
{
	enum shm_drain_change change = atomic_exchange(&p->drain_change, SHM_DRAIN_UNCHANGED);

	RP_ASSERT(change != SHM_DRAIN_UNCHANGED);
	p->draining = change == SHM_DRAIN_STARTED;
}

void shm_poller_on_message(struct shm_poller *p, struct rp_shm_msg msg)
{
	switch (msg.event) {
	case RP_SHM_EVENT_ATTACH:
		on_attach(msg.session);
		return;
	case RP_SHM_EVENT_RIGHTS:
		on_rights(msg.session);
		return;
	case RP_SHM_EVENT_HANGUP:
		on_hangup(msg.session);
		return;
	case RP_SHM_EVENT_EVICT:
		/* The client may still be running a job, so no other worker may get the job. */
		session_release(msg.session, RP_QUEUE_CLOSE_EVICTED);
		return;
	case RP_SHM_EVENT_DRAIN:
		on_drain(p);
		return;
	case RP_SHM_EVENT_FAILED:
	case RP_SHM_EVENT_RELEASED:
		break;
	}
	RP_ASSERT(!"this event is never sent to a shard");
}

/* ---- The hooks ---- */

/* Gives a session a turn, and returns the work done. The session may be released. */
static uint64_t session_receive(struct shm_session *s, uint64_t now_ns)
{
	int64_t work = 0;

	/* A client that has woken up does not wait for the next regular check. */
	if (s->silence.is_silent)
		shm_silence_check(s, now_ns);
	if (shm_requests_wait(s) && now_ns >= s->retry_ns)
		work = shm_requests_run(s, SESSION_BUDGET);
	if (work < 0) {
		shm_count(&s->poller->malformed, 1);
		session_fail(s, RP_QUEUE_CLOSE_CRASHED, TEXT_CORRUPT);
		return 1;
	}
	if (s->state != SHM_SESSION_HUNG_UP)
		return (uint64_t)work;
	if (!s->close_ns)
		s->close_ns = now_ns + LAST_REQUESTS_NS;
	if (shm_requests_wait(s) && now_ns < s->close_ns)
		return (uint64_t)work;
	session_release(s, RP_QUEUE_CLOSE_CRASHED);
	return (uint64_t)work + 1;
}

/* Gives a user a turn, and returns the work done, but at most `budget`. The user may be freed. */
static uint64_t user_receive(struct shm_user *user, uint64_t budget, uint64_t now_ns)
{
	struct rp_list *n, *next;
	uint64_t work = 0;

	rp_list_foreach_safe (n, next, &user->sessions) {
		if (work >= budget) {
			/* The user's next turn starts with this session. */
			rp_list_move_front(&user->sessions, n, user->sessions.prev);
			break;
		}
		work += session_receive(rp_list_entry(n, struct shm_session, by_user), now_ns);
	}
	if (rp_list_empty(&user->sessions))
		user_free(user);
	return RP_MIN(work, budget);
}

/* Returns true if session_receive() has something to do for any session. */
static bool has_input(const struct shm_poller *p)
{
	struct rp_list *n;

	rp_list_foreach (n, &p->sessions) {
		const struct shm_session *s = session_of(n);

		if (shm_requests_wait(s) || s->silence.is_silent || s->state == SHM_SESSION_HUNG_UP)
			return true;
	}
	return false;
}

/* Gives the users their turns. Returns true if there was work. */
static bool users_receive(struct shm_poller *p, uint64_t now_ns)
{
	bool has_one_user = p->users.next == p->users.prev;
	uint64_t user_budget = has_one_user ? ITERATION_BUDGET : USER_BUDGET;
	struct rp_list *n, *next;
	uint64_t work = 0;

	rp_list_foreach_safe (n, next, &p->users) {
		if (work >= ITERATION_BUDGET) {
			/* The next iteration starts with this user. */
			rp_list_move_front(&p->users, n, p->users.prev);
			break;
		}
		work += user_receive(user_at(n), user_budget, now_ns);
	}
	return work > 0;
}

static bool receive(void *ctx, uint64_t now_ns)
{
	struct shm_poller *p = ctx;
	bool busy = false;

	p->now_ns = now_ns;
	if (now_ns >= p->silence_check_ns)
		shm_silence_check_all(p);
	if (has_input(p))
		busy = users_receive(p, now_ns);
	if (!rp_list_empty(&p->repeats))
		busy |= shm_operations_repeat(p);
	return busy;
}

/* Returns the size of a session's waiting events, apart from the parcel that is leaving. */
static uint64_t excess_bytes(const struct shm_session *s)
{
	if (rp_list_empty(&s->backlog))
		return s->backlog_bytes;
	return s->backlog_bytes - sizeof(struct shm_parcel) -
	       rp_list_entry(s->backlog.next, struct shm_parcel, link)->event.bytes;
}

/* Returns the slowest session of the user with the most waiting events. Some events must wait. */
static struct shm_session *find_slowest(const struct shm_poller *p)
{
	struct shm_session *slowest = NULL;
	struct rp_share_table users = {0};
	uint64_t largest;
	struct rp_list *n;

	rp_list_foreach (n, &p->unflushed) {
		struct shm_session *s = rp_list_entry(n, struct shm_session, unflushed);

		if (excess_bytes(s) > 0)
			rp_share_table_add(&users, user_of(s), /* item= */ NULL, excess_bytes(s));
	}
	largest = rp_holder_of(rp_shares_largest(&users.shares))->by_user.key;
	rp_share_table_clear(&users);
	rp_list_foreach (n, &p->unflushed) {
		struct shm_session *s = rp_list_entry(n, struct shm_session, unflushed);

		if (user_of(s) != largest)
			continue;
		if (!slowest || excess_bytes(s) > excess_bytes(slowest))
			slowest = s;
	}
	return slowest;
}

/*
 * Adds up the waiting events, and closes a session of the largest user if the sum is above the
 * limit. One parcel may exceed the limit by itself. Returns true if a session was closed.
 */
static bool limit_backlogs(struct shm_poller *p)
{
	uint64_t total = 0, excess = 0;
	struct rp_list *n;

	rp_list_foreach (n, &p->unflushed) {
		struct shm_session *s = rp_list_entry(n, struct shm_session, unflushed);

		total += s->backlog_bytes;
		excess += excess_bytes(s);
	}
	atomic_store_explicit(&p->backlog_bytes, total, memory_order_relaxed);
	if (excess <= atomic_load_explicit(&p->backlog_bytes_max, memory_order_relaxed))
		return false;
	shm_count(&p->evicted, 1);
	session_fail(find_slowest(p), RP_QUEUE_CLOSE_EVICTED, TEXT_SLOW);
	return true;
}

/* Flushes the sessions with news or a backlog. Returns true if a position has moved. */
static bool flush_sessions(struct shm_poller *p)
{
	struct rp_list *n, *next, served;
	bool busy = false;

	rp_list_foreach (n, &p->users) {
		user_at(n)->large_bytes = 0;
		user_at(n)->small_bytes = 0;
	}
	rp_list_init(&served);
	rp_list_foreach_safe (n, next, &p->unflushed) {
		struct shm_session *s = rp_list_entry(n, struct shm_session, unflushed);
		uint64_t earlier_bytes = s->user->large_bytes + s->user->small_bytes;

		busy |= shm_outbox_flush(s);
		/* A session that has written, and has more to write, lets the others go first. */
		if (!rp_list_empty(n) &&
			s->user->large_bytes + s->user->small_bytes > earlier_bytes) {
			rp_list_remove(n);
			rp_list_push_back(&served, n);
		}
	}
	rp_list_splice_back(&p->unflushed, &served);
	return busy;
}

static bool flush(void *ctx, uint64_t now_ns)
{
	struct shm_poller *p = ctx;
	bool busy;

	p->now_ns = now_ns;
	if (rp_list_empty(&p->unflushed) && rp_list_empty(&p->paused)) {
		atomic_store_explicit(&p->backlog_bytes, 0, memory_order_relaxed);
		return false;
	}
	busy = flush_sessions(p);
	busy |= shm_consumers_resume(p);
	return limit_backlogs(p) || busy;
}

/* Returns the time at which a session has work. The session's client can now wake the shard. */
static uint64_t session_next_ns(struct shm_session *s)
{
	uint64_t at_ns = s->state == SHM_SESSION_HUNG_UP ? s->close_ns : shm_silence_next_ns(s);

	if (s->moved || shm_outbox_can_advance(s))
		return 0;
	/* A result ends the wait for the window, and every result keeps the shard awake. */
	if (shm_requests_wait(s) && shm_window_is_open(s))
		return RP_MIN(at_ns, s->retry_ns);
	return at_ns;
}

static uint64_t sleep_begin(void *ctx, uint64_t now_ns)
{
	struct shm_poller *p = ctx;
	uint64_t at_ns = RP_MIN(shm_consumers_next_ns(p), shm_operations_next_ns(p));
	struct rp_list *n;

	rp_list_foreach (n, &p->sessions) {
		struct shm_session *s = session_of(n);
		bool awaits_read = shm_outbox_waits(s) || s->silence.is_silent;

		atomic_store_explicit(&s->map.shared->node_sleeping,
			SHM_WAKE_RECORDS | (awaits_read ? SHM_WAKE_SPACE : 0),
			memory_order_relaxed);
	}
	atomic_thread_fence(memory_order_seq_cst);
	rp_list_foreach (n, &p->sessions) {
		uint64_t next_ns = session_next_ns(session_of(n));

		at_ns = RP_MIN(at_ns, next_ns);
	}
	return at_ns;
}

static void sleep_end(void *ctx, bool readable)
{
	struct shm_poller *p = ctx;
	struct epoll_event events[64];
	struct rp_list *n;

	rp_list_foreach (n, &p->sessions)
		atomic_store_explicit(
			&session_of(n)->map.shared->node_sleeping, 0, memory_order_relaxed);
	if (readable)
		epoll_wait(p->epoll, events, RP_ARRAY_SIZE(events), 0);
}

/* ---- The poller ---- */

struct shm_poller *shm_poller_create(
	struct rp_service *service, const struct rp_shm_path *path, struct rp_protocol *protocol)
{
	struct shm_poller *p = calloc(1, sizeof(*p));

	if (!p)
		return NULL;
	p->epoll = epoll_create1(EPOLL_CLOEXEC);
	if (p->epoll < 0) {
		free(p);
		return NULL;
	}
	p->service = service;
	p->path = *path;
	p->window_bytes_max = rp_service_window_bytes(service);
	rp_slab_init(&p->slab);
	rp_list_init(&p->sessions);
	rp_list_init(&p->users);
	rp_list_init(&p->unflushed);
	rp_list_init(&p->paused);
	rp_list_init(&p->repeats);
	rp_list_init(&p->spares);
	*protocol = (struct rp_protocol){.receive = receive,
		.flush = flush,
		.sleep_begin = sleep_begin,
		.sleep_end = sleep_end,
		.fd = p->epoll,
		.source = RP_PROTOCOL_MEMORY,
		.ctx = p};
	return p;
}

void shm_poller_destroy(struct shm_poller *p)
{
	rp_service_disconnect(p->service);
	while (!rp_list_empty(&p->sessions))
		session_close(session_of(p->sessions.next), RP_QUEUE_CLOSE_EVICTED);
	while (!rp_list_empty(&p->users))
		user_free(user_at(p->users.next));
	shm_operations_free_spares(p);
	rp_slab_destroy(&p->slab);
	close(p->epoll);
	free(p);
}
