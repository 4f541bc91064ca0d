/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests lcore quiescing with real threads and with EAL's interrupt thread. Each poller sets the
 * flag `inside` while it would use a port. No thread may see that flag set while the lcores are
 * quiesced.
 */
#include <errno.h>
#include <pthread.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <rte_alarm.h>
#include <rte_interrupts.h>

#include <base/util/units.h>
#include <net/port/eal.h>
#include <net/port/quiesce.h>
#include <net/port/port_priv.h>

#define POLLERS 3
#define PATIENCE_MS 60000

struct poller {
	pthread_t thread;
	atomic_bool stop;
	atomic_bool sleeps; /* the poller sleeps until this flag is cleared */
	atomic_uint asleep;
	atomic_uint inside; /* set while the poller would use a port */
	_Atomic uint64_t loops;
	struct rp_quiesce_lcore *lcore;
	atomic_bool joined;
};

static struct poller pollers[POLLERS];

static void nap(uint64_t ns)
{
	struct timespec ts = {
		.tv_sec = (time_t)(ns / RP_NS_PER_S), .tv_nsec = (long)(ns % RP_NS_PER_S)};

	nanosleep(&ts, NULL);
}

static void wait_until(atomic_uint *counter, unsigned value)
{
	for (unsigned i = 0; i < PATIENCE_MS && atomic_load(counter) < value; i++)
		nap(RP_NS_PER_MS);
	assert_true(atomic_load(counter) >= value);
}

static void *poll_loop(void *arg)
{
	struct poller *p = arg;

	p->lcore = rp_quiesce_join();
	atomic_store(&p->joined, p->lcore != NULL);
	while (p->lcore && !atomic_load_explicit(&p->stop, memory_order_relaxed)) {
		rp_quiesce_point(p->lcore);
		atomic_store_explicit(&p->inside, 1, memory_order_relaxed);
		for (unsigned i = 0; i < 50; i++)
			__asm__ volatile("" ::: "memory");
		atomic_store_explicit(&p->inside, 0, memory_order_relaxed);
		atomic_fetch_add_explicit(&p->loops, 1, memory_order_relaxed);
		if (atomic_load_explicit(&p->sleeps, memory_order_relaxed)) {
			rp_quiesce_rest_begin(p->lcore);
			atomic_store(&p->asleep, 1);
			for (unsigned i = 0; i < PATIENCE_MS && atomic_load(&p->sleeps); i++)
				nap(RP_NS_PER_MS);
			atomic_store(&p->asleep, 0);
			rp_quiesce_rest_end(p->lcore);
		}
	}
	rp_quiesce_leave(p->lcore);
	return NULL;
}

static void start(bool sleeps)
{
	for (unsigned i = 0; i < POLLERS; i++) {
		memset(&pollers[i], 0, sizeof(pollers[i]));
		atomic_store(&pollers[i].sleeps, sleeps);
		assert_int_equal(
			pthread_create(&pollers[i].thread, NULL, poll_loop, &pollers[i]), 0);
	}
	for (unsigned i = 0; i < POLLERS; i++)
		while (!atomic_load(&pollers[i].joined) || atomic_load(&pollers[i].loops) == 0)
			nap(100000);
}

static void stop(void)
{
	for (unsigned i = 0; i < POLLERS; i++)
		atomic_store(&pollers[i].stop, true);
	for (unsigned i = 0; i < POLLERS; i++)
		pthread_join(pollers[i].thread, NULL);
}

static unsigned inside(void)
{
	unsigned n = 0;

	for (unsigned i = 0; i < POLLERS; i++)
		n += atomic_load(&pollers[i].inside);
	return n;
}

static uint64_t loops(void)
{
	uint64_t n = 0;

	for (unsigned i = 0; i < POLLERS; i++)
		n += atomic_load(&pollers[i].loops);
	return n;
}

static void no_lcore_polls_while_quiesced(void **state)
{
	struct rp_quiesce_stats before, after;

	start(false);
	rp_quiesce_stats(&before);
	for (unsigned i = 0; i < 300; i++) {
		uint64_t now;

		rp_quiesce_all();
		now = loops();
		for (unsigned j = 0; j < 100; j++)
			assert_int_equal(inside(), 0);
		assert_int_equal(loops(), now);
		rp_quiesce_release();
		if (i % 16 == 0)
			nap(100000);
	}
	rp_quiesce_stats(&after);
	assert_int_equal(after.quiesces - before.quiesces, 300);
	for (unsigned i = 0; i < POLLERS; i++)
		assert_true(atomic_load(&pollers[i].lcore->quiesced_count) > 0);
	stop();
}

static void a_sleeping_lcore_is_quiesced_at_once(void **state)
{
	start(true);
	for (unsigned i = 0; i < POLLERS; i++)
		wait_until(&pollers[i].asleep, 1);
	rp_quiesce_all();
	for (unsigned i = 0; i < POLLERS; i++) {
		assert_int_equal(atomic_load(&pollers[i].asleep), 1);
		assert_int_equal(atomic_load(&pollers[i].loops), 1);
		atomic_store(&pollers[i].sleeps, false);
	}
	rp_quiesce_release();
	stop();
}

static void one_thread_may_nest(void **state)
{
	start(false);
	rp_quiesce_all();
	rp_quiesce_all();
	rp_quiesce_release();
	for (unsigned j = 0; j < 1000; j++)
		assert_int_equal(inside(), 0);
	rp_quiesce_release();
	for (uint64_t was = loops(); loops() == was;)
		nap(100000);
	stop();
}

/* A polling thread that quiesces the others does not wait for its own lcore. */
static void a_poller_may_quiesce(void **state)
{
	struct rp_quiesce_lcore *own = rp_quiesce_join();

	assert_non_null(own);
	start(false);
	rp_quiesce_all();
	rp_quiesce_point(own);
	assert_int_equal(inside(), 0);
	rp_quiesce_release();
	rp_quiesce_point(own);
	stop();
	rp_quiesce_leave(own);
	rp_quiesce_leave(NULL);
}

static void *quiesce_often(void *arg)
{
	atomic_uint *quiesced = arg;

	for (unsigned i = 0; i < 200; i++) {
		rp_quiesce_all();
		if (atomic_fetch_add(quiesced, 1) != 0 || inside() != 0)
			atomic_fetch_add(quiesced, 1000);
		atomic_fetch_sub(quiesced, 1);
		rp_quiesce_release();
	}
	return NULL;
}

static void quiesceers_exclude_each_other(void **state)
{
	pthread_t threads[3];
	atomic_uint quiesced = 0;

	start(false);
	for (unsigned i = 0; i < 3; i++)
		assert_int_equal(pthread_create(&threads[i], NULL, quiesce_often, &quiesced), 0);
	for (unsigned i = 0; i < 3; i++)
		pthread_join(threads[i], NULL);
	assert_int_equal(atomic_load(&quiesced), 0);
	stop();
}

static void slots_are_reused(void **state)
{
	for (unsigned i = 0; i < 3 * RP_QUIESCE_LCORES_MAX; i++) {
		struct rp_quiesce_lcore *lcore = rp_quiesce_join();

		assert_non_null(lcore);
		rp_quiesce_leave(lcore);
	}
}

/* The state of the tests that use EAL's interrupt thread. */

static struct {
	atomic_uint calls, unsafe, unregistered;
	int fd;
	struct rte_intr_handle *handle;
	bool unregisters_itself;
	void *arg_seen;
} source;

static void on_unregistered(struct rte_intr_handle *handle, void *arg)
{
	source.arg_seen = arg;
	atomic_fetch_add(&source.unregistered, 1);
	/* During this delay, a concurrent unregister call still finds the callback. */
	nap(20 * RP_NS_PER_MS);
}

static void on_event(void *arg)
{
	uint64_t value;

	if (read(source.fd, &value, sizeof(value)) != sizeof(value))
		return;
	for (unsigned j = 0; j < 1000; j++)
		if (inside() != 0)
			atomic_fetch_add(&source.unsafe, 1);
	if (source.unregisters_itself) {
		/* memif does the same when its peer disconnects. */
		if (rte_intr_callback_unregister(source.handle, on_event, arg) != -EAGAIN)
			atomic_fetch_add(&source.unsafe, 1);
		if (rte_intr_callback_unregister_pending(
			    source.handle, on_event, arg, on_unregistered) < 0)
			atomic_fetch_add(&source.unsafe, 1);
	}
	atomic_fetch_add(&source.calls, 1);
}

static void open_source(void)
{
	memset(&source, 0, sizeof(source));
	source.fd = eventfd(0, EFD_NONBLOCK);
	source.handle = rte_intr_instance_alloc(RTE_INTR_INSTANCE_F_PRIVATE);
	assert_non_null(source.handle);
	rte_intr_fd_set(source.handle, source.fd);
	rte_intr_type_set(source.handle, RTE_INTR_HANDLE_EXT);
}

static void fire(void)
{
	uint64_t one = 1;

	assert_int_equal(write(source.fd, &one, sizeof(one)), sizeof(one));
}

static void close_source(void)
{
	close(source.fd);
	rte_intr_instance_free(source.handle);
}

/* Registers a callback like a driver whose driver file enables quiescing. */
static void register_quiesced(rte_intr_callback_fn callback)
{
	quiesce_mutex_lock(NULL);
	assert_int_equal(rte_intr_callback_register(source.handle, callback, &source), 0);
	quiesce_mutex_unlock();
}

static void other_callbacks_do_not_wait_for_the_mutex(void **state)
{
	struct rp_quiesce_stats before, after;

	open_source();
	assert_int_equal(rte_intr_callback_register(source.handle, on_event, &source), 0);
	rp_quiesce_stats(&before);
	quiesce_mutex_lock(NULL);
	fire();
	wait_until(&source.calls, 1);
	quiesce_mutex_unlock();
	rp_quiesce_stats(&after);
	assert_int_equal(after.quiesces, before.quiesces);
	assert_int_equal(rte_intr_callback_unregister_sync(source.handle, on_event, &source), 1);
	close_source();
}

static void callbacks_run_quiesced(void **state)
{
	struct rp_quiesce_stats before, after;

	start(false);
	open_source();
	rp_quiesce_stats(&before);
	register_quiesced(on_event);
	for (unsigned i = 1; i <= 20; i++) {
		fire();
		wait_until(&source.calls, i);
	}
	rp_quiesce_stats(&after);
	assert_int_equal(atomic_load(&source.unsafe), 0);
	assert_int_equal(after.callbacks - before.callbacks, 20);
	assert_int_equal(after.wrapped - before.wrapped, 1);
	assert_int_equal(rte_intr_callback_unregister(source.handle, on_event, NULL), 0);
	/* The last call may not have returned yet. */
	assert_int_equal(rte_intr_callback_unregister_sync(source.handle, on_event, &source), 1);
	rp_quiesce_stats(&after);
	assert_int_equal(after.wrapped, before.wrapped);
	close_source();
	stop();
}

static void a_callback_may_unregister_itself(void **state)
{
	start(false);
	open_source();
	source.unregisters_itself = true;
	register_quiesced(on_event);
	fire();
	wait_until(&source.unregistered, 1);
	assert_ptr_equal(source.arg_seen, &source);
	assert_int_equal(atomic_load(&source.unsafe), 0);
	assert_int_equal(rte_intr_callback_unregister(source.handle, on_event, &source), -ENOENT);
	close_source();
	stop();
}

/* A thread stops a port while the port's callback waits for that thread. */
static void a_waiting_callback_is_cancelled(void **state)
{
	struct rp_quiesce_stats before, after;

	start(false);
	open_source();
	rp_quiesce_stats(&before);
	register_quiesced(on_event);
	rp_quiesce_all();
	fire();
	nap(500 * RP_NS_PER_MS); /* the interrupt thread now waits for the quiesce mutex */
	assert_int_equal(rte_intr_callback_unregister_sync(source.handle, on_event, (void *)-1), 1);
	rp_quiesce_release();
	nap(20 * RP_NS_PER_MS);
	rp_quiesce_stats(&after);
	assert_int_equal(atomic_load(&source.calls), 0);
	assert_int_equal(after.cancelled - before.cancelled, 1);
	close_source();
	stop();
}

static void on_forgotten(void *arg)
{
	atomic_fetch_add(&source.unsafe, 1);
}

/* Imitates memif's listener when a client disconnects before the hello message. */
static void on_hasty_client(void *arg)
{
	struct rte_intr_handle *handle = rte_intr_instance_alloc(RTE_INTR_INSTANCE_F_PRIVATE);
	int fd = eventfd(1, EFD_NONBLOCK);
	uint64_t value;

	if (read(source.fd, &value, sizeof(value)) != sizeof(value))
		return;
	rte_intr_fd_set(handle, fd);
	rte_intr_type_set(handle, RTE_INTR_HANDLE_EXT);
	if (rte_intr_callback_register(handle, on_forgotten, NULL) < 0)
		atomic_fetch_add(&source.unsafe, 1);
	close(fd);
	rte_intr_instance_free(handle);
	atomic_fetch_add(&source.calls, 1);
}

static void a_closed_descriptor_is_removed(void **state)
{
	struct rp_quiesce_stats before, after;

	start(false);
	open_source();
	rp_quiesce_stats(&before);
	register_quiesced(on_hasty_client);
	for (unsigned i = 1; i <= 20; i++) {
		fire();
		wait_until(&source.calls, i);
	}
	assert_int_equal(
		rte_intr_callback_unregister_sync(source.handle, on_hasty_client, &source), 1);
	rp_quiesce_stats(&after);
	assert_int_equal(atomic_load(&source.unsafe), 0);
	assert_int_equal(after.stale - before.stale, 20);
	assert_int_equal(after.wrapped, before.wrapped);
	close_source();
	stop();
}

static atomic_uint alarms;

static void on_alarm(void *arg)
{
	if (inside() == 0)
		atomic_fetch_add(&alarms, 1);
}

/*
 * EAL's alarms register their callback from inside librte_eal. If the alarms run quiesced, the
 * interposed function also receives the calls of shared libraries.
 */
static void alarms_of_the_library_run_quiesced(void **state)
{
	struct rp_quiesce_stats before, after;

	start(false);
	rp_quiesce_stats(&before);
	for (unsigned i = 1; i <= 5; i++) {
		quiesce_mutex_lock(NULL);
		assert_int_equal(rte_eal_alarm_set(1000, on_alarm, NULL), 0);
		quiesce_mutex_unlock();
		wait_until(&alarms, i);
	}
	rp_quiesce_stats(&after);
	assert_true(after.callbacks - before.callbacks >= 5);
	stop();
}

static int start_eal(void **state)
{
	struct rp_eal_config c;
	char error[RP_PORT_ERROR_SIZE], prefix[32];

	rp_eal_config_init(&c);
	snprintf(prefix, sizeof(prefix), "quiesce-test-%d", (int)getpid());
	c.file_prefix = prefix;
	c.hugepages = RP_EAL_HUGEPAGES_OFF;
	c.memory_mib = 64;
	if (rp_eal_start(&c, NULL, error, sizeof(error)) < 0) {
		fprintf(stderr, "%s\n", error);
		return -1;
	}
	return 0;
}

static int stop_eal(void **state)
{
	rp_eal_stop();
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_lcore_polls_while_quiesced),
		cmocka_unit_test(a_sleeping_lcore_is_quiesced_at_once),
		cmocka_unit_test(one_thread_may_nest),
		cmocka_unit_test(a_poller_may_quiesce),
		cmocka_unit_test(quiesceers_exclude_each_other),
		cmocka_unit_test(slots_are_reused),
		cmocka_unit_test(other_callbacks_do_not_wait_for_the_mutex),
		cmocka_unit_test(callbacks_run_quiesced),
		cmocka_unit_test(a_callback_may_unregister_itself),
		cmocka_unit_test(a_waiting_callback_is_cancelled),
		cmocka_unit_test(a_closed_descriptor_is_removed),
		cmocka_unit_test(alarms_of_the_library_run_quiesced),
	};

	return cmocka_run_group_tests(tests, start_eal, stop_eal);
}
