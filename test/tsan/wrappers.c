/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Adapts a program to ThreadSanitizer, which cannot see the synchronization inside DPDK's compiled
 * libraries. The linker sends the program's calls through these functions.
 */

#include <errno.h>
#include <sanitizer/tsan_interface.h>
#include <sys/types.h>

#include <rte_launch.h>
#include <rte_mempool.h>

int __real_rte_eal_remote_launch(lcore_function_t *fn, void *arg, unsigned lcore);
int __wrap_rte_eal_remote_launch(lcore_function_t *fn, void *arg, unsigned lcore);
int __real_rte_eal_wait_lcore(unsigned lcore);
int __wrap_rte_eal_wait_lcore(unsigned lcore);
int __real_rte_mempool_set_ops_byname(struct rte_mempool *pool, const char *name, void *config);
int __wrap_rte_mempool_set_ops_byname(struct rte_mempool *pool, const char *name, void *config);
int __wrap_tgkill(pid_t process, pid_t thread, int signo);

static struct launch {
	lcore_function_t *fn;
	void *arg;
} launches[RTE_MAX_LCORE];

/* The original functions of each kind of pool. */
static struct rte_mempool_ops plain_ops[RTE_MEMPOOL_MAX_OPS_IDX];

static int run_launched(void *arg)
{
	struct launch *launch = arg;
	int rc;

	__tsan_acquire(launch);
	rc = launch->fn(launch->arg);
	__tsan_release(launch);
	return rc;
}

int __wrap_rte_eal_remote_launch(lcore_function_t *fn, void *arg, unsigned lcore)
{
	launches[lcore] = (struct launch){fn, arg};
	__tsan_release(&launches[lcore]);
	return __real_rte_eal_remote_launch(run_launched, &launches[lcore], lcore);
}

int __wrap_rte_eal_wait_lcore(unsigned lcore)
{
	int rc = __real_rte_eal_wait_lcore(lcore);

	__tsan_acquire(&launches[lcore]);
	return rc;
}

static int enqueue(struct rte_mempool *pool, void *const *objects, unsigned count)
{
	for (unsigned i = 0; i < count; i++)
		__tsan_release(objects[i]);
	return plain_ops[pool->ops_index].enqueue(pool, objects, count);
}

static int dequeue(struct rte_mempool *pool, void **objects, unsigned count)
{
	int rc = plain_ops[pool->ops_index].dequeue(pool, objects, count);

	for (unsigned i = 0; rc == 0 && i < count; i++)
		__tsan_acquire(objects[i]);
	return rc;
}

/* Lets the sanitizer follow an mbuf through its pool to another thread. */
int __wrap_rte_mempool_set_ops_byname(struct rte_mempool *pool, const char *name, void *config)
{
	int rc = __real_rte_mempool_set_ops_byname(pool, name, config);
	struct rte_mempool_ops *ops = rte_mempool_get_ops(pool->ops_index);

	if (rc == 0 && ops->enqueue != enqueue) {
		plain_ops[pool->ops_index] = *ops;
		ops->enqueue = enqueue;
		ops->dequeue = dequeue;
	}
	return rc;
}

/*
 * A node signals each of its threads to drop that thread's privileges. The sanitizer defers
 * signals, and its own thread blocks them, so the node would wait in vain. The node skips a thread
 * that has ended, so the other threads keep their privileges in this build.
 */
int __wrap_tgkill(pid_t process, pid_t thread, int signo)
{
	errno = ESRCH;
	return -1;
}
