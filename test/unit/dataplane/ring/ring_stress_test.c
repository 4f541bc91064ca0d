/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Stress test of the rings, with a control thread and two shards on tiny rings that are nearly
 * always full.
 *
 * Each thread sends requests, responses and one-way messages as fast as the rings allow, and sleeps
 * without a timeout when idle. A lost wakeup therefore hangs the test until meson's timeout. The
 * optional argument is the random seed.
 */

#include <poll.h>
#include <pthread.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

#include <base/util/assert.h>
#include <base/util/rand.h>
#include <dataplane/ring/ring.h>
#include <dataplane/ring/message.h>

#include "../../../eal.h"

#define PARTIES 3
static const unsigned party_id[PARTIES] = {RP_RING_CONTROL, 0, 1};

/* A thread's record of its traffic with one other thread. */
struct channel {
	uint64_t sent[2], got[2]; /**< One-way messages, by class. */
	uint64_t requests_pending, responded, responses_received, requests_received;
	uint64_t responses_owed[64]; /**< Tokens of the requests that await a response. */
	unsigned owed_count;
};

/* The state of one thread. */
struct party {
	struct rp_ring_set *x;
	unsigned index;
	uint64_t per_channel, seed;
	struct channel channel[PARTIES];
};

enum { KIND_NORMAL, KIND_RESERVE, KIND_REQUEST, KIND_RESPONSE };

static bool between_shards(unsigned a, unsigned b)
{
	return a != 0 && b != 0;
}

/* Counts a message and checks that one-way messages arrive in order. */
static void party_receive(struct party *p, unsigned other, const struct rp_ring_msg *m)
{
	struct channel *l = &p->channel[other];

	switch (m->type) {
	case KIND_NORMAL:
	case KIND_RESERVE:
		RP_ASSERT(m->command.token == l->got[m->type]);
		l->got[m->type]++;
		break;
	case KIND_REQUEST:
		l->requests_received++;
		RP_ASSERT(l->owed_count < RP_ARRAY_SIZE(l->responses_owed));
		l->responses_owed[l->owed_count++] = m->command.token;
		break;
	case KIND_RESPONSE:
		RP_ASSERT(m->command.token < l->requests_pending);
		l->responses_received++;
		break;
	default:
		RP_ASSERT(false);
	}
}

static bool party_send(struct party *p, struct rp_ring_endpoint *e, unsigned other, unsigned kind,
	uint64_t token, unsigned flags)
{
	struct rp_ring_msg m = {.type = (uint8_t)kind, .command.token = token};

	return rp_ring_send(e, party_id[other], &m, flags) == 0;
}

/** Sends a random amount of each kind of message. Returns true if anything was sent. */
static bool party_work(
	struct party *p, struct rp_ring_endpoint *e, unsigned other, struct rp_rand *rand)
{
	struct channel *l = &p->channel[other];
	bool shards = between_shards(p->index, other), moved = false;

	for (unsigned k = 0; k < 2; k++) {
		unsigned flags = shards ? RP_RING_NORMAL : k;

		while (l->sent[k] < p->per_channel && rp_rand_below(rand, 8) != 0 &&
			party_send(p, e, other, k, l->sent[k], flags)) {
			l->sent[k]++;
			moved = true;
		}
	}
	if (shards)
		return moved;
	while (l->requests_pending < p->per_channel && rp_rand_below(rand, 4) != 0) {
		unsigned class = rp_rand_below(rand, 8) ? RP_RING_NORMAL : RP_RING_RESERVE;

		if (!party_send(p, e, other, KIND_REQUEST, l->requests_pending,
			    class | RP_RING_REQUEST))
			break;
		l->requests_pending++;
		moved = true;
	}
	while (l->owed_count > 0 && rp_rand_below(rand, 4) != 0) {
		RP_ASSERT(party_send(p, e, other, KIND_RESPONSE, l->responses_owed[--l->owed_count],
			RP_RING_RESPONSE));
		l->responded++;
		moved = true;
	}
	return moved;
}

static bool channel_done(const struct party *p, unsigned other)
{
	const struct channel *l = &p->channel[other];
	bool shards = between_shards(p->index, other);

	for (unsigned k = 0; k < 2; k++)
		if (l->sent[k] < p->per_channel || l->got[k] < p->per_channel)
			return false;
	return shards ||
	       (l->responses_received == p->per_channel && l->responded == p->per_channel);
}

/** Returns true if the thread could send a message now, and therefore must not sleep. */
static bool channel_busy(const struct party *p, struct rp_ring_endpoint *e, unsigned other)
{
	const struct channel *l = &p->channel[other];
	unsigned to = party_id[other];
	bool shards = between_shards(p->index, other);

	for (unsigned k = 0; k < 2; k++)
		if (l->sent[k] < p->per_channel &&
			rp_ring_space(e, to, shards ? RP_RING_NORMAL : k) > 0)
			return true;
	if (shards)
		return false;
	return l->owed_count > 0 ||
	       (l->requests_pending < p->per_channel &&
		       (rp_ring_space(e, to, RP_RING_NORMAL | RP_RING_REQUEST) > 0 ||
			       rp_ring_space(e, to, RP_RING_RESERVE | RP_RING_REQUEST) > 0));
}

/* Sleeps without a timeout, so that a lost wakeup hangs the test. */
static void sleep_until_woken(struct rp_ring_endpoint *e)
{
	struct pollfd p = {.fd = rp_ring_fd(e), .events = POLLIN};

	if (!rp_ring_sleep_begin(e))
		return;
	poll(&p, 1, -1);
	rp_ring_sleep_end(e);
}

static void *party_run(void *arg)
{
	struct party *p = arg;
	struct rp_ring_endpoint *e = rp_ring_endpoint(p->x, party_id[p->index]);
	struct rp_rand rand = {.state = p->seed + p->index};
	cpu_set_t all;

	/* The EAL has pinned the main thread to one core, and new threads inherit that affinity. */
	memset(&all, 0xff, sizeof(all));
	pthread_setaffinity_np(pthread_self(), sizeof(all), &all);
	for (;;) {
		struct rp_ring_msg m[8];
		bool done = true, busy = false;

		for (unsigned other = 0; other < PARTIES; other++) {
			unsigned n;

			if (other == p->index)
				continue;
			n = rp_ring_recv(
				e, party_id[other], m, 1 + (unsigned)rp_rand_below(&rand, 8));
			for (unsigned i = 0; i < n; i++)
				party_receive(p, other, &m[i]);
			if (party_work(p, e, other, &rand) || n > 0)
				busy = true;
			done = done && channel_done(p, other);
		}
		if (rp_ring_flush(e) == 0 && done)
			return NULL;
		for (unsigned other = 0; other < PARTIES && !busy; other++)
			busy = other != p->index && channel_busy(p, e, other);
		if (!busy)
			sleep_until_woken(e);
	}
}

static void run(unsigned control_slots, uint64_t per_channel, uint64_t seed)
{
	struct rp_ring_config c = {
		.shard_count = 2,
		.control_socket = -1,
		.shard_socket = {-1, -1},
		.control_slots = control_slots,
		.control_reserve_slots = control_slots / 4,
		.control_response_slots = control_slots / 2,
		.control_backlog_slots = 2,
		.shard_slots = 4,
		.shard_backlog_slots = 3,
	};
	struct rp_ring_set *x = rp_ring_set_create(&c);
	struct party p[PARTIES];
	pthread_t t[PARTIES];
	struct rp_ring_stats total = {0};

	assert_non_null(x);
	for (unsigned i = 0; i < PARTIES; i++) {
		memset(&p[i], 0, sizeof(p[i]));
		p[i].x = x;
		p[i].index = i;
		p[i].per_channel = per_channel;
		p[i].seed = seed;
		assert_int_equal(pthread_create(&t[i], NULL, party_run, &p[i]), 0);
	}
	for (unsigned i = 0; i < PARTIES; i++)
		assert_int_equal(pthread_join(t[i], NULL), 0);
	for (unsigned i = 0; i < PARTIES; i++) {
		struct rp_ring_stats s;

		rp_ring_get_stats(rp_ring_endpoint(x, party_id[i]), &s);
		total.sent += s.sent;
		total.received += s.received;
		total.no_token += s.no_token;
		total.wakeups += s.wakeups;
		total.sleeps += s.sleeps;
		total.backlogged += s.backlogged;
	}
	/*
	 * The four rings of the control thread carry four kinds each, and the two others two kinds.
	 */
	assert_int_equal(total.sent, per_channel * (4 * 4 + 2 * 2));
	assert_int_equal(total.received, total.sent);
	assert_true(total.no_token > 0);
	assert_true(total.backlogged > 0);
	assert_true(total.sleeps > 0 && total.wakeups > 0);
	printf("slots %u: %llu messages, %llu without token, %llu sleeps, %llu rings\n",
		control_slots, (unsigned long long)total.sent, (unsigned long long)total.no_token,
		(unsigned long long)total.sleeps, (unsigned long long)total.wakeups);
	rp_ring_set_destroy(x);
}

static uint64_t seed_from_args = 1;

static void no_message_and_no_wakeup_is_lost(void **state)
{
	(void)state;
	printf("seed %llu\n", (unsigned long long)seed_from_args);
	run(4, 20000, seed_from_args);
	run(8, 20000, seed_from_args + 10);
	run(64, 40000, seed_from_args + 20);
}

int main(int argc, char **argv)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(no_message_and_no_wakeup_is_lost),
	};

	if (argc > 1)
		seed_from_args = strtoull(argv[1], NULL, 0);
	if (test_eal_init(64) < 0)
		return 1;
	return cmocka_run_group_tests(tests, NULL, NULL);
}
