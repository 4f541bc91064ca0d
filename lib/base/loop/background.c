/* SPDX-License-Identifier: Apache-2.0 */

/* Runs blocking work on a thread, which signals an eventfd at its end; see background.h. */

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include <base/loop/background.h>
#include <base/util/alloc.h>
#include <base/util/crash.h>

#define ABANDON_WAIT_S 2

struct rp_background {
	atomic_uint references; /* The loop and the thread each hold a reference. */
	const struct rp_background_ops *ops;
	void *ctx;
	int event_fd;
	pthread_t thread;
	struct rp_loop_fd watch;
};

static void background_free(struct rp_background *work)
{
	work->ops->release(work->ctx);
	if (work->event_fd >= 0)
		close(work->event_fd);
	free(work);
}

static void background_unref(struct rp_background *work)
{
	unsigned references = atomic_fetch_sub(&work->references, 1);

	if (references == 1)
		background_free(work);
}

static void *background_main(void *arg)
{
	struct rp_background *work = arg;

	work->ops->run(work->ctx);
	eventfd_write(work->event_fd, 1);
	background_unref(work);
	return NULL;
}

static void background_on_end(void *ctx, uint32_t events)
{
	struct rp_background *work = ctx;

	rp_loop_fd_remove(&work->watch);
	/* The thread is about to exit, and the join makes its results visible. */
	pthread_join(work->thread, NULL);
	work->ops->done(work->ctx);
	background_unref(work);
}

/*
 * Starts the thread with all signals blocked, except the signal that drops a thread's privileges.
 */
static int background_spawn(struct rp_background *work)
{
	sigset_t blocked, before;
	int error;

	rp_crash_helper_mask(&blocked);
	pthread_sigmask(SIG_SETMASK, &blocked, &before);
	error = pthread_create(&work->thread, NULL, background_main, work);
	pthread_sigmask(SIG_SETMASK, &before, NULL);
	return -error;
}

struct rp_background *rp_background_start(
	struct rp_loop *loop, const struct rp_background_ops *ops, void *ctx)
{
	struct rp_background *work = rp_zalloc(sizeof(*work));
	int rc = -1;

	atomic_init(&work->references, 2);
	work->ops = ops;
	work->ctx = ctx;
	work->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	rp_loop_fd_setup(&work->watch, background_on_end, work);
	if (work->event_fd >= 0)
		rc = rp_loop_fd_add(loop, &work->watch, work->event_fd, EPOLLIN);
	if (rc == 0)
		rc = background_spawn(work);
	if (rc == 0)
		return work;
	rp_loop_fd_remove(&work->watch);
	background_free(work);
	return NULL;
}

void rp_background_abandon(struct rp_background *work)
{
	struct timespec deadline;
	int error;

	if (!work)
		return;
	rp_loop_fd_remove(&work->watch);
	clock_gettime(CLOCK_REALTIME, &deadline);
	deadline.tv_sec += ABANDON_WAIT_S;
	error = pthread_timedjoin_np(work->thread, NULL, &deadline);
	if (error != 0)
		pthread_detach(work->thread);
	background_unref(work);
}
