/* SPDX-License-Identifier: Apache-2.0 */

/* Threads for slow computations; see pool.h. */

#include <pthread.h>
#include <sched.h>
#include <stdlib.h>
#include <sys/eventfd.h>

#include <base/loop/pool.h>
#include <base/util/alloc.h>
#include <base/util/assert.h>

#define THREADS_MAX 16

struct rp_pool {
	struct rp_pool_config config;

	/* Only the loop's thread uses these fields. */
	pthread_t threads[THREADS_MAX];
	uint32_t thread_count, threads_max;
	uint32_t task_count; /* The tasks that have been submitted and not taken. */

	/* The mutex protects the fields after it. */
	pthread_mutex_t mutex;
	pthread_cond_t has_work;
	struct rp_list todo, done;
	bool is_stopping;
};

/* Runs a task, and passes the task to rp_pool_take(). The mutex must not be held. */
static void run_task(struct rp_pool *pool, struct rp_pool_task *task)
{
	pool->config.run(task);
	pthread_mutex_lock(&pool->mutex);
	rp_list_push_back(&pool->done, &task->link);
	pthread_mutex_unlock(&pool->mutex);
	if (pool->config.event_fd >= 0)
		eventfd_write(pool->config.event_fd, 1);
}

/* Waits for a task. Returns NULL when the pool stops and no task is left. */
static struct rp_pool_task *await_task(struct rp_pool *pool)
{
	struct rp_list *link;

	pthread_mutex_lock(&pool->mutex);
	while (rp_list_empty(&pool->todo) && !pool->is_stopping)
		pthread_cond_wait(&pool->has_work, &pool->mutex);
	link = rp_list_pop_front(&pool->todo);
	pthread_mutex_unlock(&pool->mutex);
	return link ? rp_list_entry(link, struct rp_pool_task, link) : NULL;
}

static void *thread_main(void *ctx)
{
	struct rp_pool *pool = ctx;

	pthread_setname_np(pthread_self(), pool->config.name);
	for (struct rp_pool_task *task = await_task(pool); task; task = await_task(pool))
		run_task(pool, task);
	return NULL;
}

uint32_t rp_pool_threads_max(void)
{
	cpu_set_t cpus;

	if (sched_getaffinity(0, sizeof(cpus), &cpus) != 0)
		return 1;
	return (uint32_t)RP_MIN(CPU_COUNT(&cpus), THREADS_MAX);
}

struct rp_pool *rp_pool_new(const struct rp_pool_config *config)
{
	struct rp_pool *pool = rp_zalloc(sizeof(*pool));

	pool->config = *config;
	pool->threads_max = rp_pool_threads_max();
	pthread_mutex_init(&pool->mutex, NULL);
	pthread_cond_init(&pool->has_work, NULL);
	rp_list_init(&pool->todo);
	rp_list_init(&pool->done);
	return pool;
}

void rp_pool_stop(struct rp_pool *pool)
{
	pthread_mutex_lock(&pool->mutex);
	pool->is_stopping = true;
	pthread_cond_broadcast(&pool->has_work);
	pthread_mutex_unlock(&pool->mutex);
	for (uint32_t i = 0; i < pool->thread_count; i++)
		pthread_join(pool->threads[i], NULL);
	pool->thread_count = 0;
}

void rp_pool_destroy(struct rp_pool *pool)
{
	RP_ASSERT(pool->thread_count == 0 && pool->task_count == 0);
	pthread_cond_destroy(&pool->has_work);
	pthread_mutex_destroy(&pool->mutex);
	free(pool);
}

bool rp_pool_has_space(const struct rp_pool *pool)
{
	return pool->task_count < pool->threads_max * pool->config.tasks_per_thread;
}

/* A failure leaves the work to the existing threads, and the next task tries again. */
static void start_thread(struct rp_pool *pool)
{
	int rc = pthread_create(&pool->threads[pool->thread_count], NULL, thread_main, pool);

	if (rc == 0)
		pool->thread_count++;
}

void rp_pool_submit(struct rp_pool *pool, struct rp_pool_task *task)
{
	pool->task_count++;
	if (pool->thread_count < RP_MIN(pool->task_count, pool->threads_max))
		start_thread(pool);
	if (pool->thread_count == 0) {
		run_task(pool, task);
		return;
	}
	pthread_mutex_lock(&pool->mutex);
	rp_list_push_back(&pool->todo, &task->link);
	pthread_mutex_unlock(&pool->mutex);
	pthread_cond_signal(&pool->has_work);
}

struct rp_pool_task *rp_pool_take(struct rp_pool *pool)
{
	struct rp_list *link;

	if (pool->task_count == 0)
		return NULL;
	pthread_mutex_lock(&pool->mutex);
	link = rp_list_pop_front(&pool->done);
	pthread_mutex_unlock(&pool->mutex);
	if (!link)
		return NULL;
	pool->task_count--;
	return rp_list_entry(link, struct rp_pool_task, link);
}
