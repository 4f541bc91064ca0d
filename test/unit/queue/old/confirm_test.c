/* SPDX-License-Identifier: Apache-2.0 */

/* What is handed over has one deliverable copy, whichever word is lost and whoever dies. */

#include "queue_priv.h"
#include "trouble.h"

static void taken_by(struct cluster *c, unsigned node)
{
	char text[64];

	snprintf(text, sizeof(text), "%u;epoch=%u", 101 + node, info_of(c, 1, Q).epoch + 1);
	publish_record(c, Q, text);
}

/* Three messages of node 0 have arrived at node 1, and the answer has not left. */
static struct cluster *arrived(void)
{
	struct cluster *c = cluster_new(3, 1, NULL);

	for (unsigned i = 1; i <= 3; i++)
		put(c, 0, Q, "t", i);
	settle(c);
	c->delay_min_ns = c->delay_max_ns = 5 * MS;
	taken_by(c, 1);
	for (unsigned i = 0; i < 1000 && info_of(c, 1, Q).forwards < 3; i++)
		cluster_run(c, MS / 10);
	assert_int_equal(info_of(c, 1, Q).forwards, 3);
	assert_int_equal(info_of(c, 1, Q).depth, 0);
	c->step_ns = MS;
	return c;
}

/* Node 0 has dropped its copies, and its word is on its way. */
static struct cluster *answered(void)
{
	struct cluster *c = arrived();

	cluster_run(c, 7 * MS);
	assert_int_equal(info_of(c, 0, Q).forwards, 0);
	assert_int_equal(info_of(c, 1, Q).depth, 0);
	return c;
}

/* Each sees the other in that state, and they share no record. */
static void set_apart(struct cluster *c, enum rp_node_state state)
{
	if (state == RP_NODE_ONLINE)
		cluster_join(c, 0, 1);
	else
		cluster_cut(c, 0, 1);
	c->registry_ns = state == RP_NODE_ONLINE ? MS : 30 * SEC;
	rp_queue_set_node(c->nodes[0].qs, c->nodes[1].id, state, c->now_ns);
	rp_queue_set_node(c->nodes[1].qs, c->nodes[0].id, state, c->now_ns);
}

static void answer_is_lost(enum rp_node_state state)
{
	struct cluster *c = arrived();
	struct client *old, *new;

	set_apart(c, state);
	old = open_consumer(c, 0, Q, 1, 0, NULL);
	new = open_consumer(c, 1, Q, 2, 0, NULL);
	put(c, 1, Q, "t", 4);
	cluster_run(c, 20 * SEC);
	SHOWS(old, 1, 2, 3);
	SHOWS(new, 4);
	set_apart(c, RP_NODE_ONLINE);
	cluster_run(c, 20 * SEC);
	SHOWS(old, 1, 2, 3);
	SHOWS(new, 4);
	assert_int_equal(totals_of(c, 1).transfers_aborted, 3);
	cluster_free(c);
}

static void test_answer_is_lost(void **state)
{
	answer_is_lost(RP_NODE_DOWN);
}

static void test_removal_is_undone(void **state)
{
	answer_is_lost(RP_NODE_GONE);
}

/* What was taken back goes to the same taker again, which is told of the first copy besides. */
static void test_handed_over_twice(void **state)
{
	struct cluster *c = arrived();
	struct client *cl;

	cluster_cut(c, 0, 1);
	rp_queue_set_node(c->nodes[0].qs, c->nodes[1].id, RP_NODE_DOWN, c->now_ns);
	cluster_run(c, SEC);
	assert_int_equal(info_of(c, 0, Q).depth, 3);
	set_apart(c, RP_NODE_ONLINE);
	cl = open_consumer(c, 1, Q, 2, 0, NULL);
	cluster_run(c, 5 * SEC);
	SHOWS(cl, 1, 2, 3);
	cluster_free(c);
}

static void test_word_is_lost(void **state)
{
	struct cluster *c = answered();
	struct client *cl = open_consumer(c, 1, Q, 2, 0, NULL);

	cluster_silence(c, 0, 1, true);
	put(c, 1, Q, "t", 4);
	cluster_run(c, SEC);
	cluster_silence(c, 0, 1, false);
	cluster_run(c, SEC);
	SHOWS(cl, 1, 2, 3, 4);
	cluster_free(c);
}

static void test_giver_starts_again(void **state)
{
	struct cluster *c = answered();
	struct client *cl = open_consumer(c, 1, Q, 2, 0, NULL);

	cluster_kill(c, 0);
	put(c, 1, Q, "t", 4);
	cluster_run(c, 100 * SEC);
	SHOWS(cl, 4);
	cluster_restart(c, 0);
	cluster_run(c, SEC);
	SHOWS(cl, 4, 1, 2, 3);
	cluster_free(c);
}

static void test_giver_is_removed(void **state)
{
	struct cluster *c = answered();
	struct client *cl = open_consumer(c, 1, Q, 2, 0, NULL);

	cluster_kill(c, 0);
	cluster_state(c, 0, RP_NODE_GONE);
	/* Its replacement does not take its place in the tables. */
	rp_queue_set_node(c->nodes[1].qs, 999, RP_NODE_DOWN, c->now_ns);
	cluster_run(c, 59 * SEC);
	assert_int_equal(cl->event_count, 0);
	cluster_run(c, 2 * SEC);
	SHOWS(cl, 1, 2, 3);
	cluster_free(c);
}

/* It cannot wait; by then a third node dispatches. */
static void test_taker_stops(void **state)
{
	struct cluster *c = answered();
	struct client *cl;

	cluster_kill(c, 0);
	rp_queue_stop(c->nodes[1].qs, c->now_ns);
	cl = open_consumer(c, 2, Q, 2, 0, NULL);
	for (unsigned i = 0; i < 1000 && rp_queue_is_moving(c->nodes[1].qs); i++)
		cluster_run(c, MS);
	assert_int_equal(info_of(c, 1, Q).forwards + info_of(c, 1, Q).depth, 0);
	cluster_run(c, SEC);
	SHOWS(cl, 1, 2, 3);
	cluster_free(c);
}

static void test_taker_loses_the_queue(void **state)
{
	struct cluster *c = arrived();
	struct client *cl;

	taken_by(c, 2);
	cl = open_consumer(c, 2, Q, 2, 0, NULL);
	put(c, 0, Q, "t", 4);
	cluster_run(c, SEC);
	SHOWS(cl, 1, 2, 3, 4);
	cluster_free(c);
}

/* As node 0 would hand it over to node 1. */
static int handed(struct cluster *c, uint64_t token)
{
	struct rp_qmsg m = qmsg_for(queue_find(c->nodes[1].qs, span_of(Q)), RP_QMSG_FORWARD);
	uint64_t dispatcher;
	uint32_t epoch;
	int status;

	m.producer_node = m.producer_boot = m.tail_length = 1;
	m.producer_seq = m.token = token;
	m.count = confirm_boot(c->nodes[0].qs);
	m.payload = payload_with("t", "", 0, token);
	status =
		rp_queue_on_msg(c->nodes[1].qs, c->nodes[0].id, &m, &epoch, &dispatcher, c->now_ns);
	if (status != RP_Q_OK)
		rte_pktmbuf_free(m.payload);
	return status;
}

/* One that was refused is no repeat, whatever was taken behind it. */
static void test_overtaken(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);
	struct client *cl = open_consumer(c, 1, Q, 2, 0, NULL);

	settle(c);
	assert_int_equal(handed(c, 6), RP_Q_OK);
	assert_int_equal(handed(c, 5), RP_Q_OK);
	assert_int_equal(handed(c, 6), RP_Q_DUPLICATE);
	cluster_run(c, SEC);
	SHOWS(cl, 5, 6);
	cluster_free(c);
}

static void test_comes_behind_its_withdrawal(void **state)
{
	struct cluster *c = cluster_new(2, 1, NULL);

	open_consumer(c, 1, Q, 2, 0, NULL);
	settle(c);
	notice_confirm(c->nodes[0].qs, queue_find(c->nodes[0].qs, span_of(Q)), c->nodes[1].id, 5, 5,
		RP_Q_NOT_FOUND);
	settle(c);
	assert_int_equal(handed(c, 5), RP_Q_DUPLICATE);
	cluster_free(c);
}

/* It has lost the queue, and has nothing but what cannot leave just now. */
static void test_giver_stops(void **state)
{
	struct cluster *c = arrived();

	cluster_silence(c, 0, 1, true);
	rp_queue_stop(c->nodes[0].qs, c->now_ns);
	cluster_run(c, 500 * MS);
	assert_true(rp_queue_is_moving(c->nodes[0].qs));
	cluster_silence(c, 0, 1, false);
	cluster_run(c, 500 * MS);
	assert_false(rp_queue_is_moving(c->nodes[0].qs));
	assert_int_equal(info_of(c, 1, Q).depth, 3);
	cluster_free(c);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(test_answer_is_lost),
		cmocka_unit_test(test_removal_is_undone),
		cmocka_unit_test(test_handed_over_twice),
		cmocka_unit_test(test_word_is_lost),
		cmocka_unit_test(test_giver_starts_again),
		cmocka_unit_test(test_giver_is_removed),
		cmocka_unit_test(test_overtaken),
		cmocka_unit_test(test_comes_behind_its_withdrawal),
		cmocka_unit_test(test_giver_stops),
		cmocka_unit_test(test_taker_stops),
		cmocka_unit_test(test_taker_loses_the_queue),
	};

	return cmocka_run_group_tests(tests, cluster_group_setup, NULL);
}
