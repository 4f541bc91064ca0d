/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the handshake threads with a small ring. The test plays the shard, and replaces the
 * TLS library with sessions whose step lasts until the test ends the step.
 */

#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <base/tls/tls.h>
#include <dataplane/ring/handshaker.h>

#include "../../../eal.h"

#define RELEASE_SLOTS 2
#define SLOTS (RP_HANDSHAKER_LENT_MAX + RELEASE_SLOTS)
#define THREADS 2
#define DEADLINE_MS 60000

struct conn {
	bool is_back;
};

struct rp_tls_session {
	struct conn conn;
	_Atomic unsigned destroyed;
	bool is_destroyed_by_shard;
};

static struct rp_ring_set *rings;
static struct rp_handshaker *handshaker;
static pthread_t shard_thread;
static sem_t step_began, step_may_end;

int rp_tls_handshake(struct rp_tls_session *session)
{
	sem_post(&step_began);
	sem_wait(&step_may_end);
	return session->destroyed ? -EFAULT : -EAGAIN;
}

void rp_tls_session_destroy(struct rp_tls_session *session)
{
	session->is_destroyed_by_shard = pthread_equal(pthread_self(), shard_thread);
	session->destroyed++;
}

static void begin_step(struct rp_tls_session *session)
{
	rp_handshaker_step(handshaker, 0, &session->conn, session);
	sem_wait(&step_began);
}

/* Sleeps as a shard does until TLS_STEP_DONE arrives. */
static void receive_step_done(void)
{
	struct rp_ring_endpoint *shard = rp_ring_endpoint(rings, 0);
	struct pollfd wakeup = {.fd = rp_ring_fd(shard), .events = POLLIN};
	struct rp_ring_msg m;

	while (!rp_ring_helper_recv(shard, &m)) {
		assert_int_equal(poll(&wakeup, 1, DEADLINE_MS), 1);
		rp_ring_sleep_end(shard);
	}
	assert_int_equal(m.type, RP_RING_MSG_TLS_STEP_DONE);
	assert_int_equal(m.tls_step_done.rc, -EAGAIN);
	((struct conn *)m.tls_step_done.conn)->is_back = true;
}

static void shard_destroys_the_sessions_that_do_not_fit(void **state)
{
	struct rp_tls_session lent[THREADS] = {0}, closed[RELEASE_SLOTS + 2] = {0};

	/* Each call returns only when its step is running, so the steps run at the same time. */
	for (unsigned i = 0; i < THREADS; i++)
		begin_step(&lent[i]);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(closed); i++)
		rp_handshaker_release(handshaker, 0, &closed[i]);
	for (unsigned i = 0; i < THREADS; i++) {
		sem_post(&step_may_end);
		receive_step_done();
	}
	rp_handshaker_stop(handshaker);

	for (unsigned i = 0; i < THREADS; i++)
		assert_true(lent[i].conn.is_back);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(closed); i++) {
		assert_int_equal(closed[i].destroyed, 1);
		assert_int_equal(closed[i].is_destroyed_by_shard, i >= RELEASE_SLOTS);
	}
}

static void stop_finishes_the_last_steps(void **state)
{
	struct rp_tls_session lent[RP_HANDSHAKER_LENT_MAX] = {0};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(lent); i++) {
		sem_post(&step_may_end);
		rp_handshaker_step(handshaker, 0, &lent[i].conn, &lent[i]);
	}
	rp_handshaker_stop(handshaker);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(lent); i++)
		receive_step_done();
	for (unsigned i = 0; i < RP_ARRAY_SIZE(lent); i++)
		assert_true(lent[i].conn.is_back);
}

static int setup(void **state)
{
	rings = rp_ring_set_create(&(struct rp_ring_config){
		.shard_count = 1, .control_socket = -1, .shard_socket = {-1}});
	assert_non_null(rings);
	shard_thread = pthread_self();
	sem_init(&step_began, 0, 0);
	sem_init(&step_may_end, 0, 0);
	handshaker = rp_handshaker_create(rings, RP_RING_MSG_TLS_STEP_DONE, 1, THREADS, SLOTS);
	assert_non_null(handshaker);
	return 0;
}

static int teardown(void **state)
{
	rp_handshaker_destroy(handshaker);
	rp_ring_set_destroy(rings);
	return 0;
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(shard_destroys_the_sessions_that_do_not_fit),
		T(stop_finishes_the_last_steps),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
