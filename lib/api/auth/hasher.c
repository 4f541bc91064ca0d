/* SPDX-License-Identifier: Apache-2.0 */
/*
 * The bcrypt thread; see hasher_priv.h. The thread shares only the two task lists and the fields
 * marked below with the control thread, under one mutex.
 *
 * Unauthenticated clients can fill the queue with login attempts, so the queue is fair. Callers are
 * served round-robin, and so are the connections of one caller. When the queue is full, the newest
 * task of the busiest connection of the busiest caller is dropped.
 */
#include <crypt.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <base/util/assert.h>

#include "hasher_priv.h"

#define SALT_BYTES 16

/* The position of a task among the queued tasks of one owner, which is a caller or a connection. */
struct hasher_share {
	const void *owner; /* Identifies the owner; never dereferenced. */
	/* The value of the hasher's clock when the owner was last served or began to wait. */
	uint64_t served;
	/* The number of the owner's tasks that were queued when this task was added. */
	uint32_t ahead;
};

/* One password to hash or to check. */
struct hash_task {
	struct rp_list link;
	struct hasher_share caller, conn;
	/* The pending call; the bcrypt thread never dereferences this pointer. */
	struct rp_call *call;
	auth_hashed_fn done;
	/* A login has these two fields instead of a call. `login_done` is NULL once detached. */
	void *login;
	auth_login_hashed_fn login_done;
	struct rp_list started; /* A login's place in auth_hasher.logins. */
	uint32_t cost;		/* The bcrypt cost, or 0 to check the password against `hash`. */
	bool matches;
	char hash[CRYPT_OUTPUT_SIZE];
	char password[];
};

struct auth_hasher {
	pthread_t thread;
	bool started;
	uint32_t count; /* The tasks that are queued, running or finished. Control thread only. */
	struct rp_list logins; /* The tasks of logins, in any state. Control thread only. */
	pthread_mutex_t mutex;
	pthread_cond_t wake;
	struct rp_list todo, done; /* Protected by the mutex. */
	uint64_t clock;		   /* A logical clock for fairness. Protected by the mutex. */
	bool stopping;		   /* Protected by the mutex. */
};

/* Runs bcrypt for one task, and stores the result in `hash` or `matches`. */
static void task_hash(struct hash_task *j)
{
	struct crypt_data *data = calloc(1, sizeof(*data));
	char setting[CRYPT_GENSALT_OUTPUT_SIZE], salt[SALT_BYTES];
	const char *out = NULL;

	RP_ASSERT(data != NULL);
	if (j->cost == 0) {
		out = crypt_rn(j->password, j->hash, data, sizeof(*data));
		j->matches = out && strcmp(out, j->hash) == 0;
	} else {
		j->hash[0] = '\0';
		if (getrandom(salt, sizeof(salt), 0) == (ssize_t)sizeof(salt) &&
			crypt_gensalt_rn(
				"$2b$", j->cost, salt, sizeof(salt), setting, sizeof(setting)))
			out = crypt_rn(j->password, setting, data, sizeof(*data));
		/*
		 * etcd's Go library writes the prefix $2a$, which means the same as the $2b$ of
		 * crypt(3).
		 */
		if (out) {
			memcpy(j->hash, out, strlen(out) + 1);
			j->hash[2] = 'a';
		}
	}
	explicit_bzero(data, sizeof(*data));
	free(data);
}

static struct hash_task *task_of(struct rp_list *n)
{
	return rp_list_entry(n, struct hash_task, link);
}

/*
 * Removes and returns the task of the owner that has waited longest. The mutex must be held, and
 * the queue must not be empty.
 */
static struct hash_task *queue_pop(struct auth_hasher *h)
{
	struct hash_task *next = task_of(h->todo.next);
	struct rp_list *n;

	rp_list_foreach (n, &h->todo) {
		struct hash_task *j = task_of(n);

		if (j->caller.served < next->caller.served ||
			(j->caller.served == next->caller.served &&
				j->conn.served < next->conn.served))
			next = j;
	}
	rp_list_unlink(&next->link);
	h->clock++;
	rp_list_foreach (n, &h->todo) {
		if (task_of(n)->caller.owner == next->caller.owner)
			task_of(n)->caller.served = h->clock;
		if (task_of(n)->conn.owner == next->conn.owner)
			task_of(n)->conn.served = h->clock;
	}
	return next;
}

/* Places a new task behind an earlier task, if both tasks have the same owner. */
static void share_follow(struct hasher_share *share, const struct hasher_share *earlier)
{
	if (share->owner != earlier->owner)
		return;
	share->served = earlier->served;
	share->ahead++;
}

/* Appends a task to the queue. The mutex must be held. */
static void queue_add(struct auth_hasher *h, struct hash_task *j)
{
	struct rp_list *n;

	j->caller.served = j->conn.served = ++h->clock;
	rp_list_foreach (n, &h->todo) {
		share_follow(&j->caller, &task_of(n)->caller);
		share_follow(&j->conn, &task_of(n)->conn);
	}
	rp_list_push_back(&h->todo, &j->link);
}

/* Removes and returns the task that a full queue drops. The mutex must be held. */
static struct hash_task *queue_drop(struct auth_hasher *h)
{
	struct hash_task *worst = task_of(h->todo.next);
	struct rp_list *n;

	rp_list_foreach (n, &h->todo)
		if (task_of(n)->caller.ahead >= worst->caller.ahead)
			worst = task_of(n);
	rp_list_foreach (n, &h->todo)
		if (task_of(n)->caller.owner == worst->caller.owner &&
			task_of(n)->conn.ahead >= worst->conn.ahead)
			worst = task_of(n);
	rp_list_unlink(&worst->link);
	return worst;
}

/* The main function of the bcrypt thread. */
static void *hasher_main(void *arg)
{
	struct auth_hasher *h = arg;

	pthread_setname_np(pthread_self(), "rp-bcrypt");
	pthread_mutex_lock(&h->mutex);
	for (;;) {
		struct hash_task *j;

		while (!h->stopping && rp_list_empty(&h->todo))
			pthread_cond_wait(&h->wake, &h->mutex);
		if (h->stopping)
			break;
		j = queue_pop(h);
		pthread_mutex_unlock(&h->mutex);
		task_hash(j);
		pthread_mutex_lock(&h->mutex);
		rp_list_push_back(&h->done, &j->link);
	}
	pthread_mutex_unlock(&h->mutex);
	return NULL;
}

struct auth_hasher *auth_hasher_new(void)
{
	struct auth_hasher *h = calloc(1, sizeof(*h));

	RP_ASSERT(h != NULL);
	pthread_mutex_init(&h->mutex, NULL);
	pthread_cond_init(&h->wake, NULL);
	rp_list_init(&h->logins);
	rp_list_init(&h->todo);
	rp_list_init(&h->done);
	return h;
}

/* Erases the password and frees the task. */
static void task_free(struct hash_task *j)
{
	rp_list_remove(&j->started);
	explicit_bzero(j->password, strlen(j->password));
	free(j);
}

void auth_hasher_free(struct auth_hasher *h)
{
	struct rp_list *n;

	if (!h)
		return;
	if (h->started) {
		pthread_mutex_lock(&h->mutex);
		h->stopping = true;
		pthread_cond_signal(&h->wake);
		pthread_mutex_unlock(&h->mutex);
		pthread_join(h->thread, NULL);
	}
	while ((n = rp_list_pop_front(&h->todo)) || (n = rp_list_pop_front(&h->done)))
		task_free(rp_list_entry(n, struct hash_task, link));
	pthread_cond_destroy(&h->wake);
	pthread_mutex_destroy(&h->mutex);
	free(h);
}

/* Queues a task, and takes ownership of the task. Returns false if the task was dropped. */
static bool hasher_add(struct auth_hasher *h, struct hash_task *j)
{
	struct rp_call *c = j->call;
	struct hash_task *dropped = NULL;
	bool queued;

	if (!h->started && pthread_create(&h->thread, NULL, hasher_main, h) != 0) {
		task_free(j);
		return false;
	}
	h->started = true;
	if (c) {
		j->caller.owner = c->hold.caller;
		j->conn.owner = rp_grpc_call_conn(c->call);
		rp_grpc_call_charge(c->call, (ssize_t)(sizeof(*j) + strlen(j->password)));
	}
	pthread_mutex_lock(&h->mutex);
	queue_add(h, j);
	if (h->count < AUTH_HASHER_QUEUE_MAX)
		h->count++;
	else
		dropped = queue_drop(h);
	pthread_cond_signal(&h->wake);
	pthread_mutex_unlock(&h->mutex);
	if (!dropped)
		return true;
	queued = dropped != j;
	if (queued && dropped->login)
		dropped->login_done(dropped->login, NULL, false);
	else if (queued)
		rp_call_fail(dropped->call, RP_GRPC_RESOURCE_EXHAUSTED, AUTH_TEXT_TOO_MANY);
	task_free(dropped);
	return queued;
}

/* Removes the queued task of a call or of a login. Returns false if the queue has no such task. */
static bool cancel(struct auth_hasher *h, const void *owner)
{
	struct hash_task *found = NULL;
	struct rp_list *n;

	pthread_mutex_lock(&h->mutex);
	rp_list_foreach (n, &h->todo) {
		if (task_of(n)->call == owner || task_of(n)->login == owner) {
			found = task_of(n);
			rp_list_unlink(n);
			break;
		}
	}
	pthread_mutex_unlock(&h->mutex);
	if (!found)
		return false;
	h->count--;
	task_free(found);
	return true;
}

bool auth_hasher_cancel(struct auth_hasher *h, const struct rp_call *c)
{
	return cancel(h, c);
}

void auth_hasher_detach_login(struct auth_hasher *h, const void *login)
{
	struct rp_list *n;

	if (cancel(h, login))
		return;
	rp_list_foreach (n, &h->logins)
		if (rp_list_entry(n, struct hash_task, started)->login == login)
			rp_list_entry(n, struct hash_task, started)->login_done = NULL;
}

static struct hash_task *task_new(const char *password, struct rp_call *c, auth_hashed_fn done)
{
	size_t length = strlen(password);
	struct hash_task *j = calloc(1, sizeof(*j) + length + 1);

	RP_ASSERT(j != NULL);
	rp_list_init(&j->link);
	rp_list_init(&j->started);
	j->call = c;
	j->done = done;
	memcpy(j->password, password, length + 1);
	return j;
}

bool auth_hasher_make(struct auth_hasher *h, const char *password, uint32_t cost, struct rp_call *c,
	auth_hashed_fn done)
{
	struct hash_task *j = task_new(password, c, done);

	j->cost = cost;
	return hasher_add(h, j);
}

bool auth_hasher_check(struct auth_hasher *h, const char *password, const char *hash,
	struct rp_call *c, auth_hashed_fn done)
{
	struct hash_task *j = task_new(password, c, done);
	size_t length = strlen(hash);

	memcpy(j->hash, hash, RP_MIN(length, sizeof(j->hash) - 1));
	return hasher_add(h, j);
}

void auth_hasher_check_login(struct auth_hasher *h, const char *password, struct rp_span hash,
	uint64_t source, auth_login_hashed_fn done, void *login)
{
	struct hash_task *j = task_new(password, NULL, NULL);

	if (hash.length > 0)
		memcpy(j->hash, hash.data, RP_MIN(hash.length, sizeof(j->hash) - 1));
	/* An odd number differs from the address of every caller of the etcd API. */
	j->caller.owner = (const void *)(uintptr_t)(source << 1 | 1);
	j->conn.owner = j->login = login;
	j->login_done = done;
	rp_list_push_back(&h->logins, &j->started);
	if (!hasher_add(h, j))
		done(login, NULL, false);
}

bool auth_hasher_run(struct auth_hasher *h)
{
	struct rp_list done, *n;

	if (h->count == 0)
		return false;
	rp_list_init(&done);
	pthread_mutex_lock(&h->mutex);
	rp_list_splice_back(&done, &h->done);
	pthread_mutex_unlock(&h->mutex);
	while ((n = rp_list_pop_front(&done))) {
		struct hash_task *j = rp_list_entry(n, struct hash_task, link);

		h->count--;
		if (j->call)
			j->done(j->call, j->hash, j->matches);
		else if (j->login_done)
			j->login_done(j->login, j->hash, j->matches);
		task_free(j);
	}
	return h->count > 0;
}

char *auth_hash_make(const char *password, uint32_t cost)
{
	struct hash_task *j = task_new(password, NULL, NULL);
	char *hash;

	j->cost = cost;
	task_hash(j);
	hash = j->hash[0] != '\0' ? strdup(j->hash) : NULL;
	task_free(j);
	return hash;
}

bool auth_hash_matches(const char *password, const char *hash)
{
	struct hash_task *j = task_new(password, NULL, NULL);
	bool matches;

	memcpy(j->hash, hash, RP_MIN(strlen(hash), sizeof(j->hash) - 1));
	task_hash(j);
	matches = j->matches;
	task_free(j);
	return matches;
}
