/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Runs bcrypt for requests, of which several can share one task; see hasher_priv.h.
 *
 * The requests of a waiting task are all in `unhashed`, those of a finished task are all in
 * `unreported`, and those of a running task are in neither queue. A task that is not running ends
 * with its last request.
 */
#include <crypt.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <base/loop/loop.h>
#include <base/loop/pool.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/turns.h>

#include "hasher_priv.h"

#define SALT_BYTES 16
/* A request waits this long for its hash, so that a client's close can catch up with the login. */
#define START_DELAY_NS (3 * RP_NS_PER_MS)
/* The time for callbacks in one loop iteration. A callback may sign a token. */
#define REPORTING_NS (RP_NS_PER_MS / 4)

enum task_state { TASK_WAITING, TASK_RUNNING, TASK_FINISHED };

/* One password to hash or to check. */
struct hash_task {
	enum task_state state;
	struct rp_list requests;
	bool has_digest; /* The task is in auth_hasher.by_digest. */
	struct rp_hmap_node by_digest;
	struct auth_digest digest;

	/* While the task is running, the fields below belong to the pool. */
	struct rp_pool_task work;
	uint32_t cost; /* The bcrypt cost, or 0 to check the password against `hash`. */
	bool matches;
	char hash[CRYPT_OUTPUT_SIZE];
	char password[];
};

struct auth_hash_request {
	struct hash_task *task;
	struct rp_list link; /* In the task's `requests`. */
	struct rp_turn turn;
	struct auth_requester requester;
	uint64_t start_ns; /* The earliest time at which this request starts its task. */
};

struct auth_hasher {
	struct rp_pool *pool;
	struct rp_turns unhashed, unreported;
	struct rp_hmap by_digest;
	uint32_t task_count;
	uint64_t *hashes;
};

/* ---- Tasks ---- */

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

static void task_run(struct rp_pool_task *work)
{
	task_hash(RP_CONTAINER_OF(work, struct hash_task, work));
}

static struct hash_task *task_new(const char *password, struct rp_span hash, uint32_t cost)
{
	size_t length = strlen(password);
	struct hash_task *task = rp_zalloc(sizeof(*task) + length + 1);

	rp_list_init(&task->requests);
	task->cost = cost;
	if (hash.length > 0)
		memcpy(task->hash, hash.data, RP_MIN(hash.length, sizeof(task->hash) - 1));
	memcpy(task->password, password, length + 1);
	return task;
}

static void task_free(struct hash_task *task)
{
	explicit_bzero(task->password, strlen(task->password));
	free(task);
}

static void task_end_if_unused(struct auth_hasher *h, struct hash_task *task)
{
	if (task->state == TASK_RUNNING || !rp_list_empty(&task->requests))
		return;
	if (task->has_digest)
		rp_hmap_remove(&h->by_digest, &task->by_digest);
	h->task_count--;
	task_free(task);
}

static uint64_t digest_key(const struct auth_digest *digest)
{
	uint64_t key;

	memcpy(&key, digest->bytes, sizeof(key));
	return key;
}

/* ---- Requests ---- */

/* Returns the queue that has the requests of a task, or NULL. */
static struct rp_turns *queue_of(struct auth_hasher *h, const struct hash_task *task)
{
	if (task->state == TASK_RUNNING)
		return NULL;
	return task->state == TASK_WAITING ? &h->unhashed : &h->unreported;
}

static void request_enqueue(struct auth_hasher *h, struct auth_hash_request *r)
{
	struct rp_turns *queue = queue_of(h, r->task);

	if (queue)
		rp_turns_add(queue, &r->turn, r->requester.owner, r->requester.line);
}

static void request_dequeue(struct auth_hasher *h, struct auth_hash_request *r)
{
	struct rp_turns *queue = queue_of(h, r->task);

	if (queue)
		rp_turns_remove(queue, &r->turn);
}

static void task_set_state(struct auth_hasher *h, struct hash_task *task, enum task_state state)
{
	struct rp_list *n;

	RP_ASSERT(state == task->state + 1);
	rp_list_foreach (n, &task->requests)
		request_dequeue(h, rp_list_entry(n, struct auth_hash_request, link));
	task->state = state;
	rp_list_foreach (n, &task->requests)
		request_enqueue(h, rp_list_entry(n, struct auth_hash_request, link));
}

static struct auth_hash_request *request_new(
	struct auth_hasher *h, struct hash_task *task, const struct auth_requester *requester)
{
	struct auth_hash_request *r = rp_zalloc(sizeof(*r));

	r->task = task;
	r->requester = *requester;
	r->start_ns = rp_loop_clock_ns() + START_DELAY_NS;
	rp_list_push_back(&task->requests, &r->link);
	request_enqueue(h, r);
	return r;
}

/* Takes over a new task, and returns its first request. */
static struct auth_hash_request *task_add(
	struct auth_hasher *h, struct hash_task *task, const struct auth_requester *requester)
{
	h->task_count++;
	return request_new(h, task, requester);
}

/* Returns the next request, or NULL, and ends that request's turn. The request stays queued. */
static struct auth_hash_request *take_turn(struct rp_turns *queue)
{
	struct rp_turn *turn = rp_turns_take(queue);

	return turn ? RP_CONTAINER_OF(turn, struct auth_hash_request, turn) : NULL;
}

struct auth_hash_request *auth_hasher_make(struct auth_hasher *h, const char *password,
	uint32_t cost, const struct auth_requester *requester)
{
	return task_add(h, task_new(password, (struct rp_span){0}, cost), requester);
}

struct auth_hash_request *auth_hasher_check(struct auth_hasher *h, const char *password,
	struct rp_span hash, const struct auth_digest *digest,
	const struct auth_requester *requester)
{
	struct hash_task *task = task_new(password, hash, /* cost= */ 0);

	if (digest) {
		task->has_digest = true;
		task->digest = *digest;
		rp_hmap_add(&h->by_digest, &task->by_digest, digest_key(digest));
	}
	return task_add(h, task, requester);
}

struct auth_hash_request *auth_hasher_join(struct auth_hasher *h, const struct auth_digest *digest,
	const struct auth_requester *requester)
{
	struct rp_hmap_node *n = rp_hmap_find(&h->by_digest, digest_key(digest));

	for (; n; n = n->next) {
		struct hash_task *task = RP_CONTAINER_OF(n, struct hash_task, by_digest);

		if (memcmp(&task->digest, digest, sizeof(*digest)) == 0)
			return request_new(h, task, requester);
	}
	return NULL;
}

struct auth_hash_request *auth_hasher_confirm(
	struct auth_hasher *h, struct rp_span hash, const struct auth_requester *requester)
{
	struct hash_task *task = task_new("", hash, /* cost= */ 0);

	task->state = TASK_FINISHED;
	task->matches = true;
	return task_add(h, task, requester);
}

bool auth_hasher_runs_only_for(const struct auth_hash_request *r)
{
	const struct rp_list *requests = &r->task->requests;

	return r->task->state == TASK_RUNNING && requests->next == requests->prev;
}

void auth_hasher_cancel(struct auth_hasher *h, struct auth_hash_request *r)
{
	request_dequeue(h, r);
	rp_list_remove(&r->link);
	task_end_if_unused(h, r->task);
	free(r);
}

/* ---- The hasher ---- */

static void collect_tasks(struct auth_hasher *h)
{
	for (struct rp_pool_task *w = rp_pool_take(h->pool); w; w = rp_pool_take(h->pool)) {
		struct hash_task *task = RP_CONTAINER_OF(w, struct hash_task, work);

		task_set_state(h, task, TASK_FINISHED);
		task_end_if_unused(h, task);
	}
}

static void start_tasks(struct auth_hasher *h)
{
	while (rp_pool_has_space(h->pool)) {
		struct auth_hash_request *r = take_turn(&h->unhashed);

		/* A request that is too new loses the turn, so that older requests go on. */
		if (!r || rp_loop_clock_ns() < r->start_ns)
			return;
		task_set_state(h, r->task, TASK_RUNNING);
		*h->hashes += 1;
		rp_pool_submit(h->pool, &r->task->work);
	}
}

static void report(struct auth_hasher *h, struct auth_hash_request *r)
{
	struct auth_requester requester = r->requester;
	bool matches = r->task->matches;
	char hash[CRYPT_OUTPUT_SIZE];

	/* The task may end with the request. */
	memcpy(hash, r->task->hash, sizeof(hash));
	auth_hasher_cancel(h, r);
	requester.done(requester.ctx, hash, matches);
}

static void report_results(struct auth_hasher *h)
{
	uint64_t end_ns = rp_loop_clock_ns() + REPORTING_NS;

	do {
		struct auth_hash_request *r = take_turn(&h->unreported);

		if (!r)
			return;
		report(h, r);
	} while (rp_loop_clock_ns() < end_ns);
}

bool auth_hasher_run(struct auth_hasher *h)
{
	if (h->task_count == 0)
		return false;
	collect_tasks(h);
	start_tasks(h);
	report_results(h);
	return h->task_count > 0;
}

struct auth_hasher *auth_hasher_new(uint64_t *hashes)
{
	const struct rp_pool_config config = {
		.name = "rp-bcrypt", .run = task_run, .tasks_per_thread = 1, .event_fd = -1};
	struct auth_hasher *h = rp_zalloc(sizeof(*h));

	h->pool = rp_pool_new(&config);
	h->hashes = hashes;
	rp_turns_init(&h->unhashed);
	h->unhashed.favours_newcomers = true;
	rp_turns_init(&h->unreported);
	return h;
}

static void queue_free(struct auth_hasher *h, struct rp_turns *queue)
{
	for (struct auth_hash_request *r = take_turn(queue); r; r = take_turn(queue))
		auth_hasher_cancel(h, r);
	rp_turns_free(queue);
}

void auth_hasher_free(struct auth_hasher *h)
{
	rp_pool_stop(h->pool);
	collect_tasks(h);
	rp_pool_destroy(h->pool);
	queue_free(h, &h->unhashed);
	queue_free(h, &h->unreported);
	rp_hmap_free(&h->by_digest);
	free(h);
}

/* ---- Hashing on the calling thread ---- */

char *auth_hash_make(const char *password, uint32_t cost)
{
	struct hash_task *task = task_new(password, (struct rp_span){0}, cost);
	char *hash;

	task_hash(task);
	hash = task->hash[0] != '\0' ? strdup(task->hash) : NULL;
	task_free(task);
	return hash;
}

bool auth_hash_matches(const char *password, const char *hash)
{
	struct hash_task *task = task_new(password, rp_span_of(hash), /* cost= */ 0);
	bool matches;

	task_hash(task);
	matches = task->matches;
	task_free(task);
	return matches;
}
