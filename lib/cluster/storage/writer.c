/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The two threads that write to the data directory. Snapshots have their own thread, so that a
 * large snapshot does not hold up the log.
 */

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include <base/util/crash.h>

#include "storage_priv.h"

#define SNAPSHOT_BUFFER_BYTES (1u << 20)
/* A snapshot is synced in parts. One large sync would delay the syncs of the log. */
#define SNAPSHOT_SYNC_BYTES (16u << 20)

int storage_write_all(int fd, const void *data, size_t length)
{
	for (size_t done = 0; done < length;) {
		ssize_t n = write(fd, (const uint8_t *)data + done, length - done);

		if (n < 0 && errno != EINTR)
			return errno == EDQUOT || errno == EFBIG ? -ENOSPC : -errno;
		done += (size_t)RP_MAX(n, 0);
	}
	return 0;
}

int storage_publish(struct rp_storage *s, int fd, const char *from, const char *to)
{
	if (fsync(fd) != 0 || renameat(s->directory_fd, from, s->directory_fd, to) != 0 ||
		fsync(s->directory_fd) != 0)
		return -errno;
	return 0;
}

/* ---- snapshots ---- */

struct output {
	int fd, status;
	uint64_t bytes, synced;
	struct rp_bytebuf pending;
};

static void output_flush(struct output *o)
{
	if (o->status == 0)
		o->status = storage_write_all(o->fd, o->pending.data, o->pending.length);
	o->bytes += o->pending.length;
	o->pending.length = 0;
	if (o->status == 0 && o->bytes - o->synced >= SNAPSHOT_SYNC_BYTES) {
		o->synced = o->bytes;
		o->status = fdatasync(o->fd) == 0 ? 0 : -errno;
	}
}

static void output_put(void *ctx, const void *data, size_t length)
{
	struct output *o = ctx;

	for (size_t done = 0, n; done < length && o->status == 0; done += n) {
		n = RP_MIN(length - done, (size_t)SNAPSHOT_BUFFER_BYTES);
		rp_bytebuf_append(&o->pending, (const uint8_t *)data + done, n);
		if (o->pending.length >= SNAPSHOT_BUFFER_BYTES)
			output_flush(o);
	}
}

static int snapshot_write(struct rp_storage *s, const void *request, uint64_t *bytes)
{
	struct output o = {.fd = openat(s->directory_fd, STORAGE_SNAPSHOT_NEW,
				   O_RDWR | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW, 0600)};

	if (o.fd < 0)
		return errno == EDQUOT ? -ENOSPC : -errno;
	rp_raft_snapshot_write(request, output_put, &o);
	output_flush(&o);
	rp_bytebuf_free(&o.pending);
	*bytes = o.bytes;
	if (o.status == 0)
		o.status = storage_publish(s, o.fd, STORAGE_SNAPSHOT_NEW, STORAGE_SNAPSHOT);
	if (o.status == 0) {
		s->saved_fd = o.fd;
		return 0;
	}
	unlinkat(s->directory_fd, STORAGE_SNAPSHOT_NEW, 0);
	close(o.fd);
	return o.status;
}

bool rp_storage_snapshot_read(struct rp_storage *s, uint64_t offset, void *out, size_t length)
{
	return pread(s->snapshot_fd, out, length, (off_t)offset) == (ssize_t)length;
}

/* ---- the threads ---- */

static uint64_t clock_ns(void)
{
	struct timespec t;

	clock_gettime(CLOCK_MONOTONIC, &t);
	return (uint64_t)t.tv_sec * RP_NS_PER_S + (uint64_t)t.tv_nsec;
}

/* Waits for a request. Returns NULL if the thread must end. */
static const void *request_wait(struct storage_worker *w)
{
	const void *request;

	pthread_mutex_lock(&w->lock);
	while (!w->request && !w->stopping)
		pthread_cond_wait(&w->wake, &w->lock);
	request = w->request;
	w->request = NULL;
	pthread_mutex_unlock(&w->lock);
	return request;
}

static void *worker_main(void *arg)
{
	struct storage_worker *w = arg;
	const void *request;

	while ((request = request_wait(w))) {
		struct rp_storage_result result = {.done = true};
		uint64_t start_ns = clock_ns();

		result.status = w->perform(w->storage, request, &result.bytes);
		result.duration_ns = clock_ns() - start_ns;
		pthread_mutex_lock(&w->lock);
		w->result = result;
		pthread_mutex_unlock(&w->lock);
		eventfd_write(w->storage->event_fd, 1);
	}
	return NULL;
}

static int worker_start(struct rp_storage *s, struct storage_worker *w, const char *name)
{
	sigset_t all, old;
	int status;

	w->storage = s;
	pthread_mutex_init(&w->lock, NULL);
	pthread_cond_init(&w->wake, NULL);
	rp_crash_helper_mask(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	status = pthread_create(&w->thread, NULL, worker_main, w);
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	w->started = status == 0;
	if (w->started)
		pthread_setname_np(w->thread, name);
	return -status;
}

static void worker_post(struct storage_worker *w, const void *request)
{
	pthread_mutex_lock(&w->lock);
	if (request)
		w->request = request;
	else
		w->stopping = true;
	pthread_mutex_unlock(&w->lock);
	pthread_cond_signal(&w->wake);
}

static struct rp_storage_result worker_collect(struct storage_worker *w)
{
	struct rp_storage_result result;

	pthread_mutex_lock(&w->lock);
	result = w->result;
	w->result.done = false;
	pthread_mutex_unlock(&w->lock);
	return result;
}

void storage_worker_stop(struct storage_worker *w)
{
	if (!w->started)
		return;
	worker_post(w, NULL);
	pthread_join(w->thread, NULL);
	w->started = false;
}

int rp_storage_start(struct rp_storage *s, uint64_t headroom_bytes)
{
	int status;

	storage_unload(s);
	storage_log_reserve(s, headroom_bytes);
	s->event_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	if (s->event_fd < 0)
		return -errno;
	s->log_worker.perform = storage_log_write;
	s->snapshot_worker.perform = snapshot_write;
	status = worker_start(s, &s->log_worker, "rp-raft-log");
	return status != 0 ? status : worker_start(s, &s->snapshot_worker, "rp-raft-snap");
}

int rp_storage_fd(const struct rp_storage *s)
{
	return s->event_fd;
}

void rp_storage_write(struct rp_storage *s, const struct rp_raft_write *w)
{
	worker_post(&s->log_worker, w);
}

void rp_storage_snapshot_save(struct rp_storage *s, const struct rp_raft_snapshot *snapshot)
{
	worker_post(&s->snapshot_worker, snapshot);
}

void rp_storage_poll(
	struct rp_storage *s, struct rp_storage_result *log, struct rp_storage_result *snapshot)
{
	eventfd_t count;

	eventfd_read(s->event_fd, &count);
	*log = worker_collect(&s->log_worker);
	*snapshot = worker_collect(&s->snapshot_worker);
	if (!snapshot->done || snapshot->status != 0)
		return;
	if (s->snapshot_fd >= 0)
		close(s->snapshot_fd);
	s->snapshot_fd = s->saved_fd;
	s->saved_fd = -1;
}
