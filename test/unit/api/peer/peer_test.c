/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the Peer service. The fake node accepts the proof "secret" and echoes every other request.
 */

#include <errno.h>

#include "rig.h"

static struct rp_grpc_call *peer_send(
	struct rig *r, struct rp_http_conn *conn, const char *path, const void *data, size_t length)
{
	struct rp_grpc_call *c = fake_call_new(r->server, path, conn);

	fake_call_send(c, data, length);
	return c;
}

/* Calls Prove with `secret`. Returns non-zero if the connection now counts as a peer. */
static int prove(struct rig *r, struct rp_http_conn *conn, const char *secret)
{
	struct rp_peer_prove p = {
		.node = 42, .frame = {.data = (const uint8_t *)secret, .length = strlen(secret)}};
	struct rp_peer_prove_reply reply;
	const struct fake_answer *a;
	struct rp_grpc_call *c;
	size_t length;
	void *m = rp_peer_encode_prove(&p, &length);
	int proved;

	c = peer_send(r, conn, RP_PEER_PATH_PROVE, m, length);
	free(m);
	a = fake_call_next(c);
	assert_non_null(a);
	assert_int_equal(rp_peer_decode_prove_reply(
				 (struct rp_span){.data = a->data, .length = a->length}, &reply),
		0);
	assert_int_equal(reply.frame.length, strlen(secret));
	proved = reply.proved;
	assert_int_equal(reply.node, 1);
	fake_call_free(c);
	return proved;
}

/* Only a connection that has passed Prove may call the other methods. */
static void test_peer(void **state)
{
	struct rig *r = *state;
	struct rp_http_conn *conn = fake_conn_new(true);
	struct rp_span frame = {.data = (const uint8_t *)"frame", .length = 5};
	struct rp_api_stats stats;
	struct rp_grpc_call *c;
	const struct fake_answer *a;
	size_t length;
	void *m = rp_peer_encode_frame(frame, &length);

	c = peer_send(r, conn, RP_PEER_PATH_DELIVER_ONE, m, length);
	assert_int_equal(c->code, RP_GRPC_PERMISSION_DENIED);
	fake_call_free(c);
	assert_false(prove(r, conn, "guess"));
	c = peer_send(r, conn, RP_PEER_PATH_APPLY, "x", 1);
	assert_int_equal(c->code, RP_GRPC_PERMISSION_DENIED);
	fake_call_free(c);
	rp_api_stats_get(r->e, &stats);
	assert_int_equal(stats.peer_unproved, 2);
	assert_true(prove(r, conn, "secret"));
	c = peer_send(r, conn, RP_PEER_PATH_DELIVER_ONE, m, length);
	a = fake_call_next(c);
	assert_int_equal(a->length, frame.length); /* The fake node echoes the bare frame. */
	fake_call_free(c);
	c = peer_send(r, conn, RP_PEER_PATH_APPLY, "bytes", 5);
	a = fake_call_next(c);
	assert_int_equal(a->length, 5);
	fake_call_free(c);
	c = peer_send(r, conn, RP_PEER_PATH_SYNC, "", 0);
	assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
	fake_call_free(c);
	fake_conn_free(conn);
	/* A new connection must call Prove again. */
	conn = fake_conn_new(true);
	c = peer_send(r, conn, RP_PEER_PATH_DELIVER_ONE, m, length);
	assert_int_equal(c->code, RP_GRPC_PERMISSION_DENIED);
	fake_call_free(c);
	fake_conn_free(conn);
	free(m);
}

/* The metadata x-peer counts only on a connection that has passed Prove. */
static void test_peer_header(void **state)
{
	struct rig *r = *state;
	struct rp_http_conn *conn = fake_conn_new(true);
	Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
	struct rp_grpc_call *c = fake_call_new(r->server, RIG_PUT, conn);

	put.key = B("/q/jobs/p/t");
	c->x_peer = true;
	rig_send(c, &put);
	assert_false(r->node.last_caller.peer);
	assert_false(r->node.last_caller.loopback);
	fake_call_free(c);
	assert_true(prove(r, conn, "secret"));
	c = fake_call_new(r->server, RIG_PUT, conn);
	rig_send(c, &put);
	assert_false(r->node.last_caller.peer);
	fake_call_free(c);
	c = fake_call_new(r->server, RIG_PUT, conn);
	c->x_peer = true;
	rig_send(c, &put);
	assert_true(r->node.last_caller.peer);
	fake_call_free(c);
	fake_conn_free(conn);
}

static void test_decode_status(void **state)
{
	struct rig *r = *state;
	Etcdserverpb__StatusRequest m = ETCDSERVERPB__STATUS_REQUEST__INIT;
	struct rp_grpc_call *c = fake_call_new(r->server, "/etcdserverpb.Maintenance/Status", NULL);
	const struct fake_answer *a;
	uint64_t member, cluster;

	rig_send(c, &m);
	a = fake_call_next(c);
	assert_int_equal(
		rp_peer_decode_status(
			(struct rp_span){.data = a->data, .length = a->length}, &member, &cluster),
		0);
	assert_int_equal(member, RIG_MEMBER);
	assert_int_equal(cluster, RIG_CLUSTER);
	assert_int_equal(
		rp_peer_decode_status((struct rp_span){.data = a->data, .length = a->length - 1},
			&member, &cluster),
		-EBADMSG);
	fake_call_free(c);
}

int main(void)
{
#define T(f) cmocka_unit_test_setup_teardown(f, rig_setup, rig_teardown)
	const struct CMUnitTest tests[] = {
		T(test_peer),
		T(test_peer_header),
		T(test_decode_status),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
