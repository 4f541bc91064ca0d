/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests the worker's side of the job service, ringpost.v1.Process.Work (docs/reference/job-api.md).
 */
#include "job_rig.h"

static Ringpost__V1__WorkItem *item_next(struct rig *r, struct rp_grpc_call *c)
{
	const struct fake_answer *a = fake_call_next(c);

	rig_answer_free(r);
	if (a)
		r->answer = ringpost__v1__work_item__unpack(NULL, a->length, a->data);
	return r->answer;
}

static void register_send(struct rp_grpc_call *c, Ringpost__V1__Register *what)
{
	Ringpost__V1__WorkEvent m = RINGPOST__V1__WORK_EVENT__INIT;

	m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_REGISTER;
	m.register_ = what;
	rig_send(c, &m);
}

/*
 * Opens a Work stream and registers on the queue "jobs". An empty `uuid` makes the worker
 * anonymous.
 */
static struct rp_grpc_call *worker(struct rig *r, const char *uuid)
{
	struct rp_grpc_call *c = fake_call_new(r->server, WORK, NULL);
	Ringpost__V1__Register what = RINGPOST__V1__REGISTER__INIT;
	const Ringpost__V1__WorkItem *m;

	what.queue = (char *)"jobs";
	what.uuid = (char *)uuid;
	register_send(c, &what);
	m = item_next(r, c);
	assert_non_null(m);
	assert_int_equal(m->item_case, RINGPOST__V1__WORK_ITEM__ITEM_REGISTERED);
	assert_int_equal(strlen(m->registered->uuid), 36);
	if (uuid[0])
		assert_string_equal(m->registered->uuid, uuid);
	return c;
}

/* Sends Output, or End if `end` is set. */
static void send_chunk(struct rp_grpc_call *c, uint64_t job, bool end, const char *data)
{
	Ringpost__V1__WorkEvent m = RINGPOST__V1__WORK_EVENT__INIT;
	Ringpost__V1__Output o = RINGPOST__V1__OUTPUT__INIT;
	Ringpost__V1__End e = RINGPOST__V1__END__INIT;

	m.job = job;
	if (end) {
		m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_END;
		m.end = &e;
		e.data = B(data);
	} else {
		m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_OUTPUT;
		m.output = &o;
		o.data = B(data);
	}
	rig_send(c, &m);
}

static void send_reject(struct rp_grpc_call *c, uint64_t job, const char *reason)
{
	Ringpost__V1__WorkEvent m = RINGPOST__V1__WORK_EVENT__INIT;
	Ringpost__V1__Reject reject = RINGPOST__V1__REJECT__INIT;

	m.job = job;
	m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_REJECT;
	m.reject = &reject;
	reject.reason = (char *)reason;
	rig_send(c, &m);
}

static void expect_settled(
	struct rig *r, struct rp_grpc_call *c, uint64_t job, int code, const char *text)
{
	const Ringpost__V1__WorkItem *m = item_next(r, c);

	assert_non_null(m);
	assert_int_equal(m->item_case, RINGPOST__V1__WORK_ITEM__ITEM_SETTLED);
	assert_int_equal(m->job, job);
	assert_int_equal(m->settled->status, code);
	if (text)
		assert_non_null(strstr(m->settled->message, text));
	else
		assert_string_equal(m->settled->message, "");
}

/* Delivers a job to the worker. Returns the result of the delivery. */
static int assign(struct rig *r, uint64_t idx, const char *data)
{
	struct rp_envelope e = {.ttl_ms = 1000};
	struct rp_span value;
	char *json = rp_envelope_write(
		&e, (struct rp_span){(const uint8_t *)data, strlen(data)}, &value.length);
	struct rp_delivery d = {.message_id = idx,
		.key = {(const uint8_t *)"tail", 4},
		.value = {(const uint8_t *)json, value.length},
		.reply_to = {(const uint8_t *)"replies", 7},
		.revision = 100,
		.attempt = 2,
		.job_id = 1000 + idx,
		.left_us = 900000,
		.priority = 4,
		.max_bytes = 4096};
	int rc;

	rc = consumer_of(r)->ops->deliver(consumer_of(r)->ctx, consumer_of(r)->handle, &d, 1);
	free(json);
	return rc;
}

/* Delivers a job, and checks that the worker receives the job. */
static void take(struct rig *r, struct rp_grpc_call *c, uint64_t idx, const char *data)
{
	const Ringpost__V1__WorkItem *m;

	assert_int_equal(assign(r, idx, data), 1);
	m = item_next(r, c);
	assert_non_null(m);
	assert_int_equal(m->item_case, RINGPOST__V1__WORK_ITEM__ITEM_ASSIGNED);
	assert_int_equal(m->job, idx);
	assert_true(b_is(m->assigned->data, data));
}

/* Completes the chunk with the given index in `asked.tokens`. */
static void answer(struct rig *r, uint32_t output, enum rp_qstatus status)
{
	const struct rp_result a = {.status = status};

	asked.requests[output].done(asked.requests[output].ctx, &a);
}

static void test_work(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = worker(r, UUID);
	const Ringpost__V1__WorkItem *m;
	const Ringpost__V1__Assigned *a;

	assert_int_equal(assign(r, 7, "do it"), 1);
	m = item_next(r, c);
	a = m->assigned;
	assert_int_equal(m->job, 7);
	assert_true(b_is(a->data, "do it") && b_is(a->tail, "tail"));
	assert_int_equal(a->left_us, 900000);
	assert_int_equal(a->attempt, 2);
	assert_int_equal(a->priority, 4);
	assert_int_equal(a->max_bytes, 4096);
	assert_int_equal(r->node.accepted, 0);
	fake_call_written(c);
	assert_int_equal(r->node.accepted, 1);
	assert_int_equal(r->node.last_written, 100);
	send_chunk(c, 7, false, "part");
	assert_int_equal(asked.outputs, 1);
	assert_memory_equal(asked.output.name.data, "replies", 7);
	assert_int_equal(asked.output.hash, rp_queue_hash("replies", 7));
	assert_memory_equal(asked.output.key.data, "tail", 4);
	assert_string_equal(asked.said, "{\"v\":1,\"data\":\"part\"}");
	answer(r, 0, RP_Q_OK);
	assert_null(item_next(r, c));
	send_chunk(c, 7, true, "");
	assert_string_equal(asked.said, "{\"v\":1,\"final\":true}");
	/* A report after End is refused, both before and after the End is settled. */
	send_chunk(c, 7, false, "more");
	expect_settled(r, c, 7, RP_GRPC_FAILED_PRECONDITION, "already ended or rejected");
	answer(r, 1, RP_Q_OK);
	expect_settled(r, c, 7, RP_GRPC_OK, NULL);
	send_chunk(c, 7, true, "");
	expect_settled(r, c, 7, RP_GRPC_FAILED_PRECONDITION, "not assigned to the worker");
	/* The worker can take further jobs. */
	take(r, c, 8, "again");
	send_chunk(c, 8, false, "part");
	send_reject(c, 8, "no time");
	/* The reject waits until the reply queue has the chunk. */
	assert_int_equal(r->node.ops, 0);
	answer(r, 2, RP_Q_OK);
	rig_run(r);
	assert_int_equal(r->node.last_op.type, RP_REQUEST_REJECT);
	expect_settled(r, c, 8, RP_GRPC_NOT_FOUND, "");
	fake_call_free(c);
	assert_int_equal(r->node.last_close, RP_API_CONSUMER_LOST);
	assert_int_equal(asked.leaves, 0);
}

/* A worker also receives plain messages, and acks a plain message with an empty End. */
static void test_plain(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = worker(r, "");
	const Ringpost__V1__WorkItem *m;
	uint64_t job;

	rig_put(r, "/q/jobs/p/t", "{\"v\":1,\"data\":\"as it is\"}");
	m = item_next(r, c);
	job = m->job;
	assert_int_equal(m->assigned->left_us, 0);
	assert_true(b_is(m->assigned->data, "{\"v\":1,\"data\":\"as it is\"}"));
	send_chunk(c, job, false, "x");
	expect_settled(r, c, job, RP_GRPC_FAILED_PRECONDITION, "has no requester");
	send_chunk(c, job, true, "x");
	expect_settled(r, c, job, RP_GRPC_FAILED_PRECONDITION, "has no requester");
	send_chunk(c, job, true, "");
	expect_settled(r, c, job, RP_GRPC_OK, NULL);
	assert_int_equal(r->node.last_op.type, RP_REQUEST_ACK);
	assert_true(rp_list_empty(&r->node.messages));
	assert_int_equal(asked.outputs, 0);
	fake_call_free(c);
	/* An anonymous worker that disconnects counts as having left. */
	assert_int_equal(asked.leaves, 1);
}

static void test_register(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, WORK, NULL);
	Ringpost__V1__Register what = RINGPOST__V1__REGISTER__INIT;
	char *caps[] = {(char *)"a", (char *)"b"};
	static const struct {
		const char *queue, *uuid, *cap, *match, *text;
		bool resume;
	} bad[] = {
		{"", "", "x", "", "name is missing", false},
		{"jobs", "no uuid", "x", "", "not a valid UUID", false},
		{"jobs", "", "x", "", "resume requires the uuid", true},
		{"jobs", "", "x;y", "", "a capability must not be empty or contain", false},
		{"jobs", "", "x", "a;b", "a message key prefix", false},
	};
	const Etcdserverpb__RangeResponse *record;
	struct rp_api_stats stats;

	what.queue = (char *)"jobs";
	what.uuid = (char *)UUID;
	what.cap = caps;
	what.n_cap = 2;
	what.prefetch = 3;
	what.max_bytes = 99;
	what.match = (char *)"t-";
	register_send(c, &what);
	record = rig_get(r, "/q/jobs/c/" UUID, "");
	assert_int_equal(record->count, 1);
	assert_true(b_is(record->kvs[0]->value, ";cap=a,b;max_bytes=99;prefetch=3;match=t-"));
	rp_api_stats_get(r->e, &stats);
	assert_int_equal(stats.workers, 1);
	register_send(c, &what);
	assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
	assert_int_equal(asked.leaves, 1);
	fake_call_free(c);
	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++) {
		c = fake_call_new(r->server, WORK, NULL);
		ringpost__v1__register__init(&what);
		caps[0] = (char *)bad[i].cap;
		what.queue = (char *)bad[i].queue;
		what.uuid = (char *)bad[i].uuid;
		what.cap = caps;
		what.n_cap = 1;
		what.match = (char *)bad[i].match;
		what.resume = bad[i].resume;
		register_send(c, &what);
		assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
		assert_non_null(strstr(c->message, bad[i].text));
		fake_call_free(c);
	}
	c = fake_call_new(r->server, WORK, NULL);
	send_chunk(c, 1, false, "x");
	assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
	fake_call_free(c);
	c = fake_call_new(r->server, WORK, NULL);
	fake_call_send(c, "\xff", 1);
	assert_int_equal(c->code, RP_GRPC_INTERNAL);
	fake_call_free(c);
	c = fake_call_new(r->server, WORK, NULL);
	ringpost__v1__register__init(&what);
	what.queue = (char *)"closed";
	register_send(c, &what);
	assert_int_equal(c->code, RP_GRPC_UNAVAILABLE);
	assert_non_null(strstr(c->message, "closed for the test"));
	fake_call_free(c);
	rp_api_stats_get(r->e, &stats);
	assert_int_equal(stats.workers, 0);
}

static rp_api_done_fn held_done;
static void *held_ctx;

/* A record_write callback that never completes by itself. */
static void record_held(void *ctx, const struct rp_route_key *key, struct rp_span value,
	int64_t lease, bool prev_kv, const struct rp_api_caller *caller, rp_api_done_fn done,
	void *done_ctx)
{
	held_done = done;
	held_ctx = done_ctx;
}

/*
 * A worker may disconnect while its record is being written. A worker that resumes receives its
 * unacked message again.
 */
static void test_reconnect(void **state)
{
	struct rig *r = *state;
	Ringpost__V1__Register what = RINGPOST__V1__REGISTER__INIT;
	struct rp_grpc_call *c = fake_call_new(r->server, WORK, NULL);
	void (*record_write)(void *, const struct rp_route_key *, struct rp_span, int64_t, bool,
		const struct rp_api_caller *, rp_api_done_fn, void *);
	const struct rp_kv_result done = {.error = RP_KV_OK};
	const Ringpost__V1__WorkItem *m;
	uint64_t job;

	what.queue = (char *)"jobs";
	what.uuid = (char *)UUID;
	record_write = r->node.backend.record_write;
	r->node.backend.record_write = record_held;
	register_send(c, &what);
	assert_null(item_next(r, c));
	fake_call_half_close(c);
	assert_false(c->over);
	fake_call_cancel(c, RP_GRPC_CANCEL_LOST);
	held_done(held_ctx, 0, NULL, &done);
	r->node.backend.record_write = record_write;
	assert_true(rp_list_empty(&r->node.consumers));
	fake_call_free(c);
	c = worker(r, UUID);
	rig_put(r, "/q/jobs/p/t", "v");
	job = item_next(r, c)->job;
	fake_call_free(c);
	c = fake_call_new(r->server, WORK, NULL);
	what.resume = 1;
	register_send(c, &what);
	assert_int_equal(item_next(r, c)->item_case, RINGPOST__V1__WORK_ITEM__ITEM_REGISTERED);
	fake_node_dispatch(&r->node);
	m = item_next(r, c);
	assert_int_equal(m->item_case, RINGPOST__V1__WORK_ITEM__ITEM_ASSIGNED);
	assert_int_equal(m->job, job);
	fake_call_free(c);
}

static void test_stop(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = worker(r, "");
	const Ringpost__V1__WorkItem *m;

	take(r, c, 1, "x");
	consumer_of(r)->ops->withdraw(consumer_of(r)->ctx, consumer_of(r)->handle, 1,
		(struct rp_span){(const uint8_t *)"tail", 4}, 200);
	m = item_next(r, c);
	assert_int_equal(m->item_case, RINGPOST__V1__WORK_ITEM__ITEM_STOP);
	assert_int_equal(m->job, 1);
	send_chunk(c, 1, false, "late");
	expect_settled(r, c, 1, RP_GRPC_FAILED_PRECONDITION, "not assigned to the worker");
	assert_int_equal(asked.outputs, 0);
	/* The job has ended at the node before the worker learns of the end. */
	take(r, c, 2, "x");
	send_chunk(c, 2, false, "late");
	answer(r, 0, RP_Q_NOT_LIVE);
	expect_settled(r, c, 2, RP_GRPC_FAILED_PRECONDITION, "");
	send_chunk(c, 2, true, "");
	expect_settled(r, c, 2, RP_GRPC_FAILED_PRECONDITION, "not assigned to the worker");
	/* After a temporary failure the worker may repeat the report. */
	take(r, c, 3, "x");
	send_chunk(c, 3, true, "e");
	answer(r, 1, RP_Q_UNREACHABLE);
	expect_settled(r, c, 3, RP_GRPC_UNAVAILABLE, "");
	send_chunk(c, 3, true, "e");
	answer(r, 2, RP_Q_OK);
	expect_settled(r, c, 3, RP_GRPC_OK, NULL);
	consumer_of(r)->ops->end(consumer_of(r)->ctx, consumer_of(r)->handle,
		"queue consumer: replaced by a later watch of the same uuid", false);
	assert_int_equal(c->code, RP_GRPC_ABORTED);
	assert_int_equal(r->node.closes, 0);
	fake_call_free(c);
}

/* The service stops reading a worker that has too many pending reports. */
static void test_throttle(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = worker(r, "");
	static char large[100001];
	uint32_t sent;

	memset(large, 'x', sizeof(large) - 1);
	take(r, c, 1, "x");
	send_chunk(c, 1, false, large);
	send_chunk(c, 1, false, large);
	assert_false(c->paused);
	send_chunk(c, 1, false, large);
	assert_true(c->paused);
	answer(r, 0, RP_Q_OK);
	assert_true(c->paused);
	answer(r, 1, RP_Q_OK);
	assert_false(c->paused);
	answer(r, 2, RP_Q_OK);
	/* The number of reports is limited too. Reports wait while the backend has no space. */
	asked.full = true;
	sent = asked.outputs;
	for (unsigned i = 0; i < 64; i++)
		send_chunk(c, 1, false, i ? "y" : "first");
	assert_true(c->paused);
	assert_int_equal(asked.outputs, sent);
	rig_run(r);
	assert_int_equal(asked.outputs, sent);
	assert_true(rp_api_run(r->e, r->now_ns) <= r->now_ns + RP_NS_PER_MS);
	asked.full = false;
	rig_run(r);
	assert_int_equal(asked.outputs, sent + 64);
	for (unsigned i = 0; i < 64; i++)
		answer(r, sent + i, RP_Q_OK);
	assert_false(c->paused);
	/*
	 * A delivery that does not fit the window is refused, and the backend is notified when
	 * space returns.
	 */
	fake_call_window(c, 10);
	assert_int_equal(assign(r, 2, "a job that does not fit"), -EAGAIN);
	assert_int_equal(r->node.rooms, 0);
	fake_call_window(c, 1000);
	assert_int_equal(r->node.rooms, 1);
	fake_call_free(c);
}

/* A worker that half-closes its stream leaves once all its reports are settled. */
static void test_leaves(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = worker(r, UUID);
	Ringpost__V1__Register what;
	void (*record_write)(void *, const struct rp_route_key *, struct rp_span, int64_t, bool,
		const struct rp_api_caller *, rp_api_done_fn, void *) =
		r->node.backend.record_write;

	take(r, c, 1, "x");
	take(r, c, 2, "x");
	send_chunk(c, 1, true, "e");
	fake_call_half_close(c);
	assert_false(c->over);
	answer(r, 0, RP_Q_OK);
	expect_settled(r, c, 1, RP_GRPC_OK, NULL);
	assert_true(c->over);
	assert_int_equal(c->code, RP_GRPC_OK);
	assert_int_equal(asked.leaves, 1);
	fake_call_free(c);
	/*
	 * A worker disconnects with a record write or with reports outstanding. Some results arrive
	 * later, and the rest never arrive.
	 */
	r->node.backend.record_write = record_held;
	c = fake_call_new(r->server, WORK, NULL);
	ringpost__v1__register__init(&what);
	what.queue = (char *)"other";
	register_send(c, &what);
	fake_call_free(c);
	r->node.backend.record_write = record_write;
	c = worker(r, UUID);
	take(r, c, 1, "x");
	send_chunk(c, 1, false, "a");
	send_chunk(c, 1, false, "b");
	asked.full = true;
	send_chunk(c, 1, false, "c");
	fake_call_free(c);
	answer(r, 1, RP_Q_OK);
	rig_run(r);
	assert_int_equal(asked.outputs, 3);
	/* Stopping the node ends the stream. */
	asked.full = false;
	c = worker(r, UUID);
	rp_api_stop(r->e);
	assert_int_equal(c->code, RP_GRPC_UNAVAILABLE);
	assert_int_equal(r->node.last_close, RP_API_CONSUMER_STOPPED);
	fake_call_free(c);
}

/* A worker without access to the queue is refused before its record is written. */
static void test_policy(void **state)
{
	struct rig *r = *state;
	struct rp_http_conn *remote = fake_conn_new(true);
	struct rp_grpc_call *c = fake_call_new(r->server, WORK, remote);
	Ringpost__V1__Register what = RINGPOST__V1__REGISTER__INIT;

	r->node.denied = "/q/jobs/";
	what.queue = (char *)"jobs";
	register_send(c, &what);
	assert_int_equal(c->code, RP_GRPC_PERMISSION_DENIED);
	assert_int_equal(r->node.records, 0);
	fake_call_free(c);
	fake_conn_free(remote);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_work, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_plain, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_register, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_reconnect, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_stop, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_throttle, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_leaves, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_policy, setup, rig_teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
