/* SPDX-License-Identifier: Apache-2.0 */

/* Faults that meet messages on their way, or held. */

#include <string.h>

#include "queue_priv.h"
#include "trouble.h"

/* Confirmations were lost with a link, and the acknowledges are quicker than the repeats. */
static void test_repeats_come_behind_their_acknowledges(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);
	struct rp_qmsg m;
	struct client *cl;
	struct queue *q;

	open_consumer(c, 0, Q, 1, 0, ";match=none");
	settle(c);
	cl = open_consumer(c, 1, Q, 2, 0, NULL);
	for (unsigned i = 0; i < 256; i++)
		put(c, 0, Q, "t", i);
	settle(c);
	assert_int_equal(cl->event_count, 256);
	for (unsigned i = 0; i < 256; i++)
		ack(c, 1, Q, 2, cl->events[i].idx, 0);
	settle(c);
	q = queue_find(c->nodes[0].qs, span_of(Q));
	assert_int_equal(q->depth, 0);
	m = qmsg_for(q, RP_QMSG_DELIVER);
	m.flags = RP_QMSG_REPEAT;
	m.alloc_node = c->nodes[0].id;
	m.token = consumer_find(c->nodes[0].qs, q, cl->uuid)->life;
	m.attempt = m.tail_length = 1;
	memcpy(m.uuid, cl->uuid, RP_UUID_BYTES);
	for (unsigned i = 0; i < 256; i++) {
		m.idx = cl->events[i].idx;
		m.payload = payload_with("t", "", 0, i);
		assert_int_equal(peer_send(c->nodes[0].qs, c->nodes[1].id, &m, c->now_ns), 0);
	}
	settle(c);
	assert_int_equal(cl->event_count, 256);
	assert_int_equal(totals_of(c, 1).deliveries_duplicate, 256);
	cluster_free(c);
}

/* Node 0 dispatches; a consumer at node 1 holds one message. */
static struct client *held_at_1(struct cluster *c)
{
	struct client *cl;

	open_consumer(c, 0, Q, 1, 0, ";match=none");
	settle(c);
	cl = open_consumer(c, 1, Q, 2, 0, NULL);
	put(c, 0, Q, "t", 1);
	settle(c);
	SHOWS(cl, 1);
	return cl;
}

static struct client *goes_on_at_2(struct cluster *c, struct client *cl)
{
	close_consumer(c, cl, RP_QUEUE_CLOSE_SERVER);
	cl = open_consumer(c, 2, Q, 2, cl->events[cl->event_count - 1].revision + 1, NULL);
	settle(c);
	return cl;
}

static void test_new_host_takes_back(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = goes_on_at_2(c, held_at_1(c));

	cluster_cut(c, 0, 2);
	cluster_run(c, 3100 * MS);
	assert_int_equal(shown(cl, false), 0);
	assert_int_equal(shown(cl, true), 1);
	cluster_free(c);
}

static void test_taken_back_before_it_goes_on(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);

	cluster_cut(c, 0, 1);
	cluster_run(c, 3100 * MS);
	assert_int_equal(shown(cl, true), 1);
	SHOWS(goes_on_at_2(c, cl), 1);
	cluster_free(c);
}

static void test_former_dispatcher_follows_the_record(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);

	taken_by_1(c);
	settle(c);
	goes_on_at_2(c, cl);
	cluster_cut(c, 0, 1);
	cluster_run(c, 5 * SEC);
	assert_int_equal(info_of(c, 0, Q).in_flight, 1);
	cluster_free(c);
}

static void test_doubt_is_no_proof(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);
	struct client *cl = held_at_1(c);

	rp_queue_set_consumer(c->nodes[0].qs, span_of(Q), cl->uuid, span_of(""), c->now_ns);
	cluster_run(c, 1500 * MS);
	assert_int_equal(info_of(c, 0, Q).in_flight, 1);
	cluster_cut(c, 0, 1);
	cluster_run(c, 3100 * MS);
	assert_int_equal(info_of(c, 0, Q).in_flight, 1);
	cluster_run(c, 1500 * MS);
	assert_int_equal(info_of(c, 0, Q).in_flight, 0);
	cluster_free(c);
}

static void test_second_life_has_other_indexes(void **state)
{
	struct cluster *c = cluster_new(1, 1, NULL);
	unsigned first = put(c, 0, Q, "t", 1), second;

	settle(c);
	cluster_kill(c, 0);
	cluster_restart(c, 0);
	second = put(c, 0, Q, "t", 2);
	settle(c);
	assert_true(answer_of(c, second)->idx > answer_of(c, first)->idx);
	cluster_free(c);
}

/* A put of node 2 has arrived at node 0, and what that says of it is lost. */
static unsigned put_unconfirmed(struct cluster *c)
{
	unsigned t;

	put(c, 0, Q, "t", 1);
	settle(c);
	t = put(c, 2, Q, "t", 2);
	cluster_run(c, MS * 7 / 10);
	assert_int_equal(info_of(c, 0, Q).depth, 2);
	cluster_silence(c, 0, 2, true);
	return t;
}

static void test_repeat_after_the_hand_over(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	unsigned t = put_unconfirmed(c);

	taken_by_1(c);
	settle(c);
	cluster_silence(c, 0, 2, false);
	settle(c);
	ok(c, t);
	assert_int_equal(totals_of(c, 0).forwards_duplicate, 1);
	assert_int_equal(info_of(c, 1, Q).depth, 2);
	cluster_free(c);
}

static void test_repeat_to_another_life(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	unsigned t = put_unconfirmed(c);

	cluster_state(c, 0, RP_NODE_DOWN);
	cluster_state(c, 0, RP_NODE_ONLINE);
	cluster_silence(c, 0, 2, false);
	settle(c);
	status_is(c, t, RP_Q_UNREACHABLE);
	cluster_free(c);
}

static void test_refused_stays_refused(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);
	struct rp_queue_limits limits = {.message_bytes_max = 20,
		.queue_depth_max = 10,
		.queue_bytes_max = 4096,
		.resume_ns = SEC,
		.idle_ns = 600 * SEC};
	unsigned large, small;

	put(c, 0, Q, "t", 1);
	settle(c);
	rp_queue_set_limits(c->nodes[0].qs, &limits);
	large = put(c, 1, Q, "t", 39);
	small = put(c, 1, Q, "t", 2);
	cluster_run(c, MS * 7 / 10);
	assert_int_equal(info_of(c, 0, Q).depth, 2);
	cluster_silence(c, 0, 1, true);
	limits.message_bytes_max = 4096;
	rp_queue_set_limits(c->nodes[0].qs, &limits);
	cluster_silence(c, 0, 1, false);
	settle(c);
	status_is(c, large, RP_Q_LIMIT);
	ok(c, small);
	cluster_free(c);
}

/* Node 2, where it has gone on, cannot say so; another consumer is ready at the dispatcher. */
static void stays_its_own(struct cluster *c, struct client *cl)
{
	struct client *other = open_consumer(c, 0, Q, 3, 0, NULL);

	c->step_ns = MS;
	cluster_run(c, 20 * SEC);
	cluster_join(c, 0, 2);
	cluster_join(c, 1, 2);
	cluster_run(c, 8 * SEC);
	assert_int_equal(other->event_count + cl->event_count, 0);
	assert_int_equal(info_of(c, 0, Q).in_flight, 1);
	cluster_free(c);
}

static void test_sent_away_to_a_node_that_nobody_hears(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);

	cluster_cut(c, 0, 2);
	cluster_cut(c, 1, 2);
	c->registry_ns = 25 * SEC;
	rp_queue_drain(c->nodes[1].qs, true, c->now_ns);
	settle(c);
	rp_queue_drain(c->nodes[1].qs, false, c->now_ns);
	stays_its_own(c, open_consumer(c, 2, Q, 2, cl->events[0].revision + 1, NULL));
}

static void test_last_host_says_where_it_went(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);
	struct rp_queues *qs = c->nodes[0].qs;

	cluster_cut(c, 0, 2);
	cluster_cut(c, 1, 2);
	cl = goes_on_at_2(c, cl);
	settle_verify(qs, consumer_find(qs, queue_find(qs, span_of(Q)), cl->uuid), c->now_ns);
	stays_its_own(c, cl);
}

/* A delivery that the old node wrote without reporting it would be repeated at the new node. */
static void test_eviction_waits_for_pending_writes(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);

	cl->mute = true;
	ok(c, put(c, 0, Q, "t", 2));
	settle(c);
	rp_queue_drain(c->nodes[1].qs, true, c->now_ns);
	settle(c);
	ok(c, put(c, 0, Q, "t", 3));
	settle(c);
	assert_false(cl->ended);

	cl->mute = false;
	settle(c);
	SHOWS(cl, 1, 2);
	assert_true(cl->ended);
	cl = open_consumer(c, 2, Q, 2, cl->events[1].revision + 1, NULL);
	cluster_run(c, SEC);
	SHOWS(cl, 3);
	cluster_free(c);
}

/* Its dispatcher is cut off as it goes on: the node where it is by then takes back in time. */
static void test_goes_on_as_its_dispatcher_is_cut_off(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c), *other = open_consumer(c, 0, Q, 3, 0, NULL);

	cluster_cut(c, 0, 1);
	cluster_cut(c, 0, 2);
	c->apart[2][0] = true; /* no record crosses either */
	cl = goes_on_at_2(c, cl);
	c->step_ns = MS;
	cluster_run(c, 6 * SEC);
	SHOWS(other, 1);
	assert_int_equal(shown(cl, true), 1);
	assert_true(cl->events[0].at_ns < other->events[0].at_ns);
	cluster_free(c);
}

/* The drain begins in a cut that nobody has noticed: it stays until its node has taken back. */
static void test_not_sent_away_behind_its_dispatchers_back(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);

	cluster_silence(c, 0, 1, true);
	rp_queue_drain(c->nodes[1].qs, true, c->now_ns);
	c->step_ns = MS;
	cluster_run(c, 2 * SEC);
	assert_false(cl->ended);
	cluster_silence(c, 0, 1, false);
	cluster_run(c, 2 * SEC);
	assert_true(cl->ended);
	cluster_free(c);
}

/* It may be at node 2, of which nothing is heard, when the node that sent it away is lost. */
static void test_sent_away_by_a_node_that_is_lost(void **state)
{
	for (unsigned heard = 0; heard < 2; heard++) {
		struct cluster *c = cluster_new(3, 1, NULL);
		struct client *cl = held_at_1(c), *other = open_consumer(c, 0, Q, 3, 0, NULL);

		cluster_cut(c, 0, 2);
		rp_queue_drain(c->nodes[1].qs, true, c->now_ns);
		settle(c);
		assert_true(cl->ended);
		cluster_kill(c, 1);
		c->step_ns = MS;
		cluster_run(c, 20 * SEC);
		assert_int_equal(other->event_count, 0);
		if (heard)
			cluster_join(c, 0, 2);
		cluster_run(c, (heard ? 3 : 43) * SEC);
		SHOWS(other, 1);
		cluster_free(c);
	}
}

/* Its last host had not heard that it is settled: the next one does not keep it for ever. */
static void test_carries_what_is_settled(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c);
	struct rp_queue_totals t;

	cluster_cut(c, 0, 1);
	deleted(c, ack(c, 0, Q, 2, cl->events[0].idx, 0), 1);
	cl = goes_on_at_2(c, cl);
	settle(c);
	rp_queue_get_totals(c->nodes[2].qs, &t);
	assert_int_equal(t.holds, 1);
	c->step_ns = MS;
	cluster_run(c, 10 * SEC);
	rp_queue_get_totals(c->nodes[2].qs, &t);
	assert_int_equal(t.holds + cl->event_count, 0);
	cluster_free(c);
}

/* It is back in time, at a node that is heard a moment too late. */
static void test_goes_on_behind_a_short_cut(void **state)
{
	struct cluster *c = cluster_new(3, 1, NULL);
	struct client *cl = held_at_1(c), *other = open_consumer(c, 0, Q, 3, 0, NULL);

	cluster_cut(c, 0, 2);
	cluster_cut(c, 1, 2);
	c->registry_ns = 2 * SEC;
	cl = goes_on_at_2(c, cl);
	cluster_run(c, 2 * SEC);
	cluster_join(c, 0, 2);
	cluster_join(c, 1, 2);
	cluster_run(c, 3 * SEC);
	assert_int_equal(other->event_count + cl->event_count, 0);
	cluster_free(c);
}

/* Each hears of the other's claims, as through a third node, and takes that one for dead. */
static void test_claims_take_turns(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);
	unsigned tokens[1000];

	held_at_1(c);
	for (unsigned i = 0; i < 2; i++)
		rp_queue_set_node(c->nodes[i].qs, c->nodes[1 - i].id, RP_NODE_GONE, c->now_ns);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(tokens); i++) {
		tokens[i] = put(c, i % 2, Q, "t", i);
		cluster_run(c, MS);
	}
	cluster_run(c, SEC);
	assert_in_range(totals_of(c, 0).claims, 2, 10);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(tokens); i++)
		assert_true(answer_of(c, tokens[i])->done &&
			    answer_of(c, tokens[i])->status == RP_Q_OK);
	cluster_free(c);
}

/* No way to it was ever known to be lost. */
static void test_former_dispatcher_asks_a_host_that_started_again(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);
	struct client *cl = held_at_1(c);
	struct rp_queues *qs = c->nodes[1].qs;

	taken_by_1(c);
	settle(c);
	hold_forget(qs, hold_find(qs, host_find(qs, cl->handle), cl->events[0].idx));
	qs = c->nodes[0].qs;
	consumer_find(qs, queue_find(qs, span_of(Q)), cl->uuid)->away = true;
	rp_queue_set_node(qs, c->nodes[1].id, RP_NODE_GONE, c->now_ns);
	rp_queue_set_node(qs, c->nodes[1].id, RP_NODE_ONLINE, c->now_ns);
	settle(c);
	assert_int_equal(shown(cl, false), 2);
	cluster_free(c);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_repeats_come_behind_their_acknowledges),
		cmocka_unit_test(test_new_host_takes_back),
		cmocka_unit_test(test_taken_back_before_it_goes_on),
		cmocka_unit_test(test_former_dispatcher_follows_the_record),
		cmocka_unit_test(test_doubt_is_no_proof),
		cmocka_unit_test(test_second_life_has_other_indexes),
		cmocka_unit_test(test_repeat_after_the_hand_over),
		cmocka_unit_test(test_repeat_to_another_life),
		cmocka_unit_test(test_refused_stays_refused),
		cmocka_unit_test(test_sent_away_to_a_node_that_nobody_hears),
		cmocka_unit_test(test_last_host_says_where_it_went),
		cmocka_unit_test(test_eviction_waits_for_pending_writes),
		cmocka_unit_test(test_goes_on_as_its_dispatcher_is_cut_off),
		cmocka_unit_test(test_not_sent_away_behind_its_dispatchers_back),
		cmocka_unit_test(test_sent_away_by_a_node_that_is_lost),
		cmocka_unit_test(test_carries_what_is_settled),
		cmocka_unit_test(test_goes_on_behind_a_short_cut),
		cmocka_unit_test(test_claims_take_turns),
		cmocka_unit_test(test_former_dispatcher_asks_a_host_that_started_again),
	};

	return cmocka_run_group_tests(tests, cluster_group_setup, NULL);
}
