/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the handshake thread with a ring of three slots. The test plays the shard, and replaces the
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
#include <node/control/clients/handshaker.h>

#include "../../../eal.h"

#define SLOTS 3
#define DEADLINE_MS 60000

struct rp_tls_session {
	_Atomic unsigned destroyed;
	bool is_destroyed_by_shard;
};

static struct rp_ring_set *rings;
static struct control_handshaker *handshaker;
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
	control_handshaker_step(handshaker, 0, session);
	sem_wait(&step_began);
}

/* Sleeps as a shard does until TLS_STEP_DONE arrives, and ends the loan. */
static void receive_step_done(void)
{
	struct rp_ring_endpoint *shard = rp_ring_endpoint(rings, 0);
	struct pollfd wakeup = {.fd = rp_ring_fd(shard), .events = POLLIN};
	struct rp_ring_msg m;

	assert_int_equal(poll(&wakeup, 1, DEADLINE_MS), 1);
	rp_ring_sleep_end(shard);
	assert_true(rp_ring_helper_recv(shard, &m));
	assert_int_equal(m.type, RP_RING_MSG_TLS_STEP_DONE);
	assert_int_equal(m.tls_step_done.rc, -EAGAIN);
	control_handshaker_step_done(handshaker, 0);
}

static void shard_destroys_the_sessions_that_do_not_fit(void **state)
{
	struct rp_tls_session lent = {0}, closed[SLOTS + 1] = {0};

	begin_step(&lent);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(closed); i++)
		control_handshaker_release(handshaker, 0, &closed[i]);
	sem_post(&step_may_end);
	receive_step_done();
	/* The next step fits, whether or not the thread has executed the releases. */
	begin_step(&lent);
	sem_post(&step_may_end);
	receive_step_done();
	control_handshaker_stop(handshaker);

	for (unsigned i = 0; i < RP_ARRAY_SIZE(closed); i++) {
		assert_int_equal(closed[i].destroyed, 1);
		assert_int_equal(closed[i].is_destroyed_by_shard, i >= SLOTS - 1);
	}
}

static void lent_session_outlives_its_step(void **state)
{
	struct rp_tls_session lent = {0}, closed[SLOTS] = {0};

	begin_step(&lent);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(closed); i++)
		control_handshaker_release(handshaker, 0, &closed[i]);
	control_handshaker_release(handshaker, 0, &lent);
	assert_int_equal(lent.destroyed, 0);
	sem_post(&step_may_end);
	receive_step_done();
	control_handshaker_stop(handshaker);
	assert_int_equal(lent.destroyed, 1);
}

static void stop_finishes_the_last_step(void **state)
{
	struct rp_tls_session lent = {0};

	sem_post(&step_may_end);
	control_handshaker_step(handshaker, 0, &lent);
	control_handshaker_release(handshaker, 0, &lent);
	control_handshaker_stop(handshaker);
	receive_step_done();
	assert_int_equal(lent.destroyed, 1);
}

static int setup(void **state)
{
	rings = rp_ring_set_create(&(struct rp_ring_config){
		.shard_count = 1, .control_socket = -1, .shard_socket = {-1}});
	assert_non_null(rings);
	shard_thread = pthread_self();
	sem_init(&step_began, 0, 0);
	sem_init(&step_may_end, 0, 0);
	handshaker = control_handshaker_create(rings, 1, SLOTS);
	assert_non_null(handshaker);
	return 0;
}

static int teardown(void **state)
{
	control_handshaker_destroy(handshaker);
	rp_ring_set_destroy(rings);
	return 0;
}

#define T(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		T(shard_destroys_the_sessions_that_do_not_fit),
		T(lent_session_outlives_its_step),
		T(stop_finishes_the_last_step),
	};

	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
