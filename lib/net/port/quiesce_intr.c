/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Interposes EAL's interrupt registration. Drivers are plugins that EAL loads, so their calls go
 * through the dynamic symbol table, where the executable's definitions come before librte_eal's.
 *
 * A callback that is registered under the quiesce mutex belongs to a driver whose file asks for
 * quiescing (memif). This file wraps such a callback so that it runs with the lcores quiesced.
 * Every other callback goes to EAL unchanged.
 */
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <rte_interrupts.h>

#include <base/util/list.h>
#include <net/port/quiesce.h>

#include "port_priv.h"

/** EAL's wildcard for "any argument" in an unregistration. */
#define ANY_ARG ((void *)-1)
/** An unregistration waits this many steps for a cancelled callback to return. */
#define CANCEL_STEPS 20000
#define CANCEL_STEP_NS 50000
/** Seconds to wait for EAL's interrupt thread to end. */
#define END_WAIT_S 2

/* A driver's callback that has been registered with EAL through call_quiesced(). */
struct registration {
	struct rp_list node; /* protected by table_lock */
	/* protected by table_lock; the table and each finder hold a reference */
	unsigned references;
	int fd;
	dev_t device; /* with inode, identifies the file, because descriptor numbers are reused */
	ino_t inode;
	rte_intr_callback_fn callback;
	void *arg;
	rte_intr_unregister_callback_fn on_unregister;
	bool cancelled;				     /* set by quiesce_cancel() */
	const struct rte_intr_handle *cancel_handle; /* set before `cancelled` */
	bool cancel_pending;			     /* private to the interrupt thread */
	/* EAL has removed the callback after a cancellation */
	atomic_bool gone;
};

typedef int (*register_fn)(const struct rte_intr_handle *, rte_intr_callback_fn, void *);
typedef int (*pending_fn)(const struct rte_intr_handle *, rte_intr_callback_fn, void *,
	rte_intr_unregister_callback_fn);

static struct {
	register_fn add, remove, remove_sync;
	pending_fn remove_pending;
} eal;

static pthread_once_t bind_once = PTHREAD_ONCE_INIT;
static pthread_mutex_t table_lock = PTHREAD_MUTEX_INITIALIZER;
static struct rp_list table = {&table, &table};
static _Thread_local const struct registration *running;
static sem_t ended_event;

/*
 * Checks that a driver's calls resolve to this file. The check fails when a program links
 * librte_eal before the embedding library, or loads that library with RTLD_LOCAL.
 */
static bool drivers_reach_wrappers(void)
{
	void *program = dlopen(NULL, RTLD_LAZY);
	void *first = dlsym(program, "rte_intr_callback_register");
	Dl_info found, self;

	dlclose(program);
	return first && dladdr(first, &found) && dladdr(&eal, &self) &&
	       found.dli_fbase == self.dli_fbase;
}

static void bind_to_eal(void)
{
	if (!drivers_reach_wrappers())
		return;
	eal.add = (register_fn)dlsym(RTLD_NEXT, "rte_intr_callback_register");
	eal.remove = (register_fn)dlsym(RTLD_NEXT, "rte_intr_callback_unregister");
	eal.remove_sync = (register_fn)dlsym(RTLD_NEXT, "rte_intr_callback_unregister_sync");
	eal.remove_pending = (pending_fn)dlsym(RTLD_NEXT, "rte_intr_callback_unregister_pending");
}

int quiesce_intr_bind(void)
{
	pthread_once(&bind_once, bind_to_eal);
	return eal.add && eal.remove && eal.remove_sync && eal.remove_pending ? 0 : -ENOSYS;
}

/* Runs a driver's callback on EAL's interrupt thread, with the lcores quiesced. */
static void call_quiesced(void *arg);

static void cancelled_for_good(struct rte_intr_handle *handle, void *arg)
{
	struct registration *r = arg;

	atomic_store_explicit(&r->gone, true, memory_order_release);
}

/*
 * Asks EAL to remove a cancelled callback when it returns, because the descriptor may stay
 * readable.
 */
static void leave_cancelled(struct registration *r)
{
	if (r->cancel_pending)
		return;
	r->cancel_pending =
		eal.remove_pending(r->cancel_handle, call_quiesced, r, cancelled_for_good) > 0;
	quiesce_count_cancelled();
}

static void put(struct registration *r)
{
	bool last;

	pthread_mutex_lock(&table_lock);
	last = --r->references == 0;
	pthread_mutex_unlock(&table_lock);
	if (last)
		free(r);
}

/*
 * Removes a registration from the table. The interrupt thread and an unregistering thread may both
 * call this.
 */
static void forget(struct registration *r)
{
	bool listed;

	pthread_mutex_lock(&table_lock);
	listed = !rp_list_empty(&r->node);
	rp_list_unlink(&r->node);
	pthread_mutex_unlock(&table_lock);
	if (!listed)
		return;
	quiesce_count_wrapped(-1);
	put(r);
}

static bool is_stale(const struct registration *r)
{
	struct stat st;

	return fstat(r->fd, &st) < 0 || st.st_dev != r->device || st.st_ino != r->inode;
}

/*
 * Returns a reference to a registration whose descriptor was closed, or NULL. The caller must put()
 * it.
 */
static struct registration *find_stale(void)
{
	struct registration *found = NULL;
	struct rp_list *n;

	pthread_mutex_lock(&table_lock);
	rp_list_foreach (n, &table) {
		struct registration *r = rp_list_entry(n, struct registration, node);

		if (is_stale(r)) {
			found = r;
			r->references++;
			break;
		}
	}
	pthread_mutex_unlock(&table_lock);
	return found;
}

/*
 * Unregisters callbacks whose descriptor has been closed. If a client disconnects before the
 * greeting, memif closes the socket but leaves its callback registered. EAL would panic on that
 * descriptor when it rebuilds its epoll set after the current callback.
 */
static void remove_stale(void)
{
	struct rte_intr_handle *handle = rte_intr_instance_alloc(RTE_INTR_INSTANCE_F_PRIVATE);
	struct registration *r;

	while (handle && (r = find_stale()) != NULL) {
		rte_intr_fd_set(handle, r->fd);
		if (eal.remove(handle, call_quiesced, r) == -EAGAIN) {
			put(r);
			break; /* this callback is running, and EAL removes it on failure */
		}
		forget(r);
		put(r);
		quiesce_count_stale();
	}
	rte_intr_instance_free(handle);
}

static void call_quiesced(void *arg)
{
	struct registration *r = arg;
	const struct registration *outer = running;

	if (!quiesce_mutex_lock(&r->cancelled)) {
		leave_cancelled(r);
		return;
	}
	rp_quiesce_all();
	running = r;
	quiesce_count_callback();
	r->callback(r->arg);
	running = outer;
	remove_stale();
	rp_quiesce_release();
	quiesce_mutex_unlock();
}

static void end_this_thread(void *arg)
{
	sem_post(&ended_event);
	pthread_exit(NULL);
}

void quiesce_intr_end(void)
{
	/* EAL keeps using the descriptor of a callback that never returned, so it stays open. */
	struct rte_intr_handle *handle = rte_intr_instance_alloc(RTE_INTR_INSTANCE_F_PRIVATE);
	int fd = eventfd(1, EFD_CLOEXEC);
	struct timespec until;

	clock_gettime(CLOCK_REALTIME, &until);
	until.tv_sec += END_WAIT_S;
	if (handle && sem_init(&ended_event, 0, 0) == 0 && rte_intr_fd_set(handle, fd) == 0 &&
		rte_intr_type_set(handle, RTE_INTR_HANDLE_EXT) == 0 &&
		eal.add(handle, end_this_thread, NULL) == 0)
		while (sem_timedwait(&ended_event, &until) < 0 && errno == EINTR)
			;
	rte_intr_instance_free(handle);
}

/* EAL holds its interrupt lock here, so this function must not take the quiesce mutex. */
static void unregistered(struct rte_intr_handle *handle, void *arg)
{
	struct registration *r = arg;

	if (r->on_unregister)
		r->on_unregister(handle, r->arg);
	forget(r);
}

/* Returns a reference to the first matching registration, or NULL. The caller must put() it. */
static struct registration *find(int fd, rte_intr_callback_fn callback, void *arg)
{
	struct registration *found = NULL;
	struct rp_list *n;

	pthread_mutex_lock(&table_lock);
	rp_list_foreach (n, &table) {
		struct registration *r = rp_list_entry(n, struct registration, node);

		if (r->fd == fd && r->callback == callback && (arg == ANY_ARG || r->arg == arg)) {
			found = r;
			r->references++;
			break;
		}
	}
	pthread_mutex_unlock(&table_lock);
	return found;
}

int rte_intr_callback_register(
	const struct rte_intr_handle *handle, rte_intr_callback_fn cb, void *cb_arg)
{
	struct registration *r;
	struct stat st;
	int rc;

	if (quiesce_intr_bind() < 0)
		return -ENOSYS;
	if (!handle || !cb || !quiesce_mutex_is_mine())
		return eal.add(handle, cb, cb_arg);
	r = calloc(1, sizeof(*r));
	if (!r)
		return -ENOMEM;
	r->fd = rte_intr_fd_get(handle);
	if (fstat(r->fd, &st) == 0) {
		r->device = st.st_dev;
		r->inode = st.st_ino;
	}
	r->references = 1;
	r->callback = cb;
	r->arg = cb_arg;
	pthread_mutex_lock(&table_lock);
	rp_list_push_back(&table, &r->node);
	pthread_mutex_unlock(&table_lock);
	quiesce_count_wrapped(1);
	rc = eal.add(handle, call_quiesced, r);
	if (rc < 0)
		forget(r);
	return rc;
}

/*
 * Cancels a callback that waits for the quiesce mutex while the calling thread holds that mutex.
 * Unregistering would otherwise return -EAGAIN forever. The callback's device is being closed, so
 * its event is not needed.
 */
static int remove_waiting(const struct rte_intr_handle *handle, struct registration *r)
{
	int rc = -EAGAIN;

	r->cancel_handle = handle;
	quiesce_cancel(&r->cancelled);
	for (unsigned i = 0; i < CANCEL_STEPS && rc == -EAGAIN; i++) {
		struct timespec ts = {.tv_nsec = CANCEL_STEP_NS};

		nanosleep(&ts, NULL);
		if (atomic_load_explicit(&r->gone, memory_order_acquire))
			return 1;
		/*
		 * A callback that was already returning does not see the flag, so retry the
		 * removal.
		 */
		rc = eal.remove(handle, call_quiesced, r);
	}
	return rc == -ENOENT && atomic_load_explicit(&r->gone, memory_order_acquire) ? 1 : rc;
}

int rte_intr_callback_unregister(
	const struct rte_intr_handle *handle, rte_intr_callback_fn cb, void *cb_arg)
{
	struct registration *r;
	int removed = 0, fd, rc = -ENOENT;

	if (quiesce_intr_bind() < 0)
		return -ENOSYS;
	fd = handle ? rte_intr_fd_get(handle) : -1;
	r = find(fd, cb, cb_arg);
	if (!r)
		return eal.remove(handle, cb, cb_arg);
	for (; r; r = find(fd, cb, cb_arg)) {
		rc = eal.remove(handle, call_quiesced, r);
		if (rc == -EAGAIN && quiesce_mutex_is_mine() && running == NULL)
			rc = remove_waiting(handle, r);
		/* -ENOENT means that EAL dropped the source when its descriptor was closed. */
		if (rc >= 0 || rc == -ENOENT)
			forget(r);
		put(r);
		if (rc < 0 && rc != -ENOENT)
			return rc;
		if (rc > 0)
			removed += rc;
		if (cb_arg != ANY_ARG)
			break;
	}
	return removed > 0 ? removed : rc;
}

int rte_intr_callback_unregister_sync(
	const struct rte_intr_handle *handle, rte_intr_callback_fn cb, void *cb_arg)
{
	int rc;

	while ((rc = rte_intr_callback_unregister(handle, cb, cb_arg)) == -EAGAIN) {
		struct timespec ts = {.tv_nsec = CANCEL_STEP_NS};

		nanosleep(&ts, NULL);
	}
	return rc;
}

int rte_intr_callback_unregister_pending(const struct rte_intr_handle *handle,
	rte_intr_callback_fn cb, void *cb_arg, rte_intr_unregister_callback_fn on_unregister)
{
	struct registration *r;
	int rc;

	if (quiesce_intr_bind() < 0)
		return -ENOSYS;
	r = handle ? find(rte_intr_fd_get(handle), cb, cb_arg) : NULL;
	if (!r)
		return eal.remove_pending(handle, cb, cb_arg, on_unregister);
	r->on_unregister = on_unregister;
	rc = eal.remove_pending(handle, call_quiesced, r, unregistered);
	put(r);
	return rc;
}
