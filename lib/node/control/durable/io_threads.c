/* SPDX-License-Identifier: Apache-2.0 */

/* Runs the threads that perform the I/O of a shard's durable queues. See io_threads.h. */

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>

#include <rte_ring.h>

#include <base/util/alloc.h>
#include <node/control/durable/io_threads.h>

/* The size of an rte_ring is a power of two, and one more than its capacity. */
#define BATCH_RING_SIZE 2

_Static_assert(IO_THREADS_MESSAGES_MAX <= RP_RING_HELPER_SLOTS / 2,
	"the other helper threads need slots too");

struct io_thread {
	struct io_threads *group;
	struct rte_ring *batches;
	sem_t wake; /* Posted once for each batch, and once for the stop. */
	pthread_t thread;
	bool is_started;
};

struct io_threads {
	struct rp_durable_files *files;
	struct rp_ring_set *rings;
	uint32_t shard;
	atomic_bool is_full_unread; /* A DISK_FULL is in the shard's ring. */
	atomic_bool is_stopping;
	struct io_thread workers[RP_DURABLE_WORKER_COUNT];
};

/* Sleeps until the shard sends a batch. Returns false if the thread must end instead. */
static bool await_batch(struct io_thread *t, struct rp_ring_msg *m)
{
	int rc;

	while (sem_wait(&t->wake) != 0)
		RP_ASSERT(errno == EINTR);
	if (atomic_load(&t->group->is_stopping))
		return false;
	rc = rte_ring_sc_dequeue_elem(t->batches, m, sizeof(*m));
	RP_ASSERT(rc == 0 && m->type == RP_RING_MSG_DISK_BATCH);
	return true;
}

static void run_batch(struct io_threads *group, const struct rp_ring_disk_batch *batch)
{
	struct rp_ring_msg m = {.type = RP_RING_MSG_DISK_DONE, .disk_done.worker = batch->worker};

	m.disk_done.ok = rp_durable_files_run(
		group->files, group->shard, batch->worker, batch->operations, batch->count);
	if (batch->worker != RP_DURABLE_READER)
		m.disk_done.free_bytes = rp_durable_files_free_bytes(group->files);
	rp_ring_helper_send(group->rings, group->shard, &m);
}

static void *io_thread_main(void *ctx)
{
	struct io_thread *t = ctx;
	struct rp_ring_msg m;

	while (await_batch(t, &m))
		run_batch(t->group, &m.disk_batch);
	return NULL;
}

void io_threads_submit(struct io_threads *threads, const struct rp_ring_msg *m)
{
	struct io_thread *t = &threads->workers[m->disk_batch.worker];
	unsigned sent = rte_ring_sp_enqueue_bulk_elem(t->batches, m, sizeof(*m), 1, NULL);

	RP_ASSERT(sent == 1);
	sem_post(&t->wake);
}

void io_threads_report_full(struct io_threads *threads)
{
	const struct rp_ring_msg m = {.type = RP_RING_MSG_DISK_FULL};
	bool was_unread = atomic_exchange(&threads->is_full_unread, true);

	if (!was_unread)
		rp_ring_helper_send(threads->rings, threads->shard, &m);
}

void io_threads_on_full_received(struct io_threads *threads)
{
	atomic_store(&threads->is_full_unread, false);
}

/* The ring is in ordinary memory, so that the ring needs neither a memzone nor a unique name. */
static struct rte_ring *batch_ring_create(void)
{
	ssize_t bytes = rte_ring_get_memsize_elem(sizeof(struct rp_ring_msg), BATCH_RING_SIZE);
	struct rte_ring *ring = aligned_alloc(RTE_CACHE_LINE_SIZE, (size_t)bytes);
	int rc;

	RP_ASSERT(ring != NULL);
	rc = rte_ring_init(ring, "disk batches", BATCH_RING_SIZE, RING_F_SP_ENQ | RING_F_SC_DEQ);
	RP_ASSERT(rc == 0);
	return ring;
}

struct io_threads *io_threads_start(
	struct rp_durable_files *files, struct rp_ring_set *rings, uint32_t shard)
{
	static const char *const names[RP_DURABLE_WORKER_COUNT] = {
		[RP_DURABLE_LOG_WRITER] = "ringpost-write",
		[RP_DURABLE_QUEUE_WRITER] = "ringpost-store",
		[RP_DURABLE_READER] = "ringpost-read",
	};
	struct io_threads *threads = rp_zalloc(sizeof(*threads));

	threads->files = files;
	threads->rings = rings;
	threads->shard = shard;
	for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++) {
		struct io_thread *t = &threads->workers[worker];

		t->group = threads;
		t->batches = batch_ring_create();
		sem_init(&t->wake, 0, 0);
	}
	for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++) {
		struct io_thread *t = &threads->workers[worker];
		int error = pthread_create(&t->thread, NULL, io_thread_main, t);

		if (error != 0) {
			io_threads_stop(threads);
			errno = error;
			return NULL;
		}
		t->is_started = true;
		pthread_setname_np(t->thread, names[worker]);
	}
	return threads;
}

void io_threads_stop(struct io_threads *threads)
{
	if (!threads)
		return;
	atomic_store(&threads->is_stopping, true);
	for (unsigned worker = 0; worker < RP_DURABLE_WORKER_COUNT; worker++) {
		struct io_thread *t = &threads->workers[worker];

		if (t->is_started) {
			sem_post(&t->wake);
			pthread_join(t->thread, NULL);
		}
		sem_destroy(&t->wake);
		free(t->batches);
	}
	free(threads);
}
