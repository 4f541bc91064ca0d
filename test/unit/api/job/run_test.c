/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Tests the requester's side of the job service, ringpost.v1.Process.Run
 * (docs/reference/job-api.md).
 */
#include "job_rig.h"

/* Submits a job, or cancels the job `id` if `job` is NULL. */
static void run_send(struct rp_grpc_call *c, uint64_t id, Ringpost__V1__Job *job)
{
	Ringpost__V1__RunRequest m = RINGPOST__V1__RUN_REQUEST__INIT;
	Ringpost__V1__Cancel cancel = RINGPOST__V1__CANCEL__INIT;

	m.id = id;
	if (job) {
		m.act_case = RINGPOST__V1__RUN_REQUEST__ACT_JOB;
		m.job = job;
	} else {
		m.act_case = RINGPOST__V1__RUN_REQUEST__ACT_CANCEL;
		m.cancel = &cancel;
	}
	rig_send(c, &m);
}

static void run_job(struct rp_grpc_call *c, uint64_t id, const char *data)
{
	Ringpost__V1__Job job = RINGPOST__V1__JOB__INIT;

	job.queue = (char *)"jobs";
	job.data = B(data);
	job.ttl_ms = 5000;
	run_send(c, id, &job);
}

static Ringpost__V1__RunEvent *event_next(struct rig *r, struct rp_grpc_call *c)
{
	const struct fake_answer *a = fake_call_next(c);

	rig_answer_free(r);
	if (a)
		r->answer = ringpost__v1__run_event__unpack(NULL, a->length, a->data);
	return r->answer;
}

static void expect_taken(struct rig *r, struct rp_grpc_call *c, uint64_t id)
{
	const Ringpost__V1__RunEvent *m = event_next(r, c);

	assert_non_null(m);
	assert_int_equal(m->event_case, RINGPOST__V1__RUN_EVENT__EVENT_TAKEN);
	assert_int_equal(m->id, id);
}

static void expect_failed(
	struct rig *r, struct rp_grpc_call *c, uint64_t id, const char *code, const char *reason)
{
	const Ringpost__V1__RunEvent *m = event_next(r, c);

	assert_non_null(m);
	assert_int_equal(m->event_case, RINGPOST__V1__RUN_EVENT__EVENT_FAILED);
	assert_int_equal(m->id, id);
	assert_string_equal(m->failed->code, code);
	if (reason)
		assert_non_null(strstr(m->failed->reason, reason));
}

enum chunk_kind { OUTPUT, FINAL, FAILED };

static int64_t revision;

/* Delivers a chunk for the job with `key`, as the node would. Returns the result of the delivery.
 */
static int deliver(struct rig *r, const char *key, struct rp_span value, bool final)
{
	const struct rp_delivery d = {.key = {(const uint8_t *)key, strlen(key)},
		.value = value,
		.revision = revision += 2,
		.is_output = true,
		.is_final = final};

	return consumer_of(r)->ops->deliver(consumer_of(r)->ctx, consumer_of(r)->handle, &d, 1);
}

/* Encodes and delivers a chunk. */
static int notify(struct rig *r, const char *key, enum chunk_kind kind, const char *data)
{
	size_t length;
	char *json = kind == FAILED ? rp_failure_write(RP_PROCESS_CANCELLED, NULL, &length)
				    : rp_output_write((struct rp_span){(const uint8_t *)data,
							      data ? strlen(data) : 0},
					      kind == FINAL, &length);
	int rc = deliver(r, key, (struct rp_span){(const uint8_t *)json, length}, kind != OUTPUT);

	free(json);
	return rc;
}

static void test_run(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);
	Ringpost__V1__Job job = RINGPOST__V1__JOB__INIT;
	char *needs[] = {(char *)"gpu", (char *)"x"};
	const Ringpost__V1__RunEvent *m;
	struct rp_envelope e;
	const char *why;
	uint8_t *data;
	size_t length;

	job.queue = (char *)"jobs";
	job.data = B("do it");
	job.ttl_ms = 5000;
	job.max_bytes = 77;
	job.need = needs;
	job.n_need = 2;
	job.fail_fast = 1;
	job.chosen_case = RINGPOST__V1__JOB__CHOSEN_PRIORITY;
	job.priority = 7;
	run_send(c, 0, &job);
	assert_string_equal(asked.queue, "jobs");
	assert_int_equal(
		rp_envelope_parse(&e,
			(struct rp_span){(const uint8_t *)asked.value, strlen(asked.value)}, &why),
		RP_ENVELOPE_OK);
	assert_int_equal(e.ttl_ms, 5000);
	assert_int_equal(e.max_bytes, 77);
	assert_true(e.has_priority && e.fail_fast);
	assert_int_equal(e.priority, 7);
	assert_int_equal(e.need_count, 2);
	assert_memory_equal(e.need[0].data, "gpu", 3);
	/* The envelope names the reply queue, for workers that use the etcd API. */
	assert_int_equal(e.reply_to.length, 4);
	assert_memory_equal(e.reply_to.data, "runs", 4);
	rp_envelope_clear(&e);
	assert_true(
		rp_process_data((struct rp_span){(const uint8_t *)asked.value, strlen(asked.value)},
			&data, &length));
	assert_int_equal(length, 5);
	assert_memory_equal(data, "do it", 5);
	free(data);
	expect_taken(r, c, 0);
	notify(r, asked.key, OUTPUT, "one");
	m = event_next(r, c);
	assert_int_equal(m->event_case, RINGPOST__V1__RUN_EVENT__EVENT_OUTPUT);
	assert_true(b_is(m->output->data, "one"));
	assert_int_equal(r->node.accepted, 0);
	fake_call_written(c);
	assert_int_equal(r->node.last_written, revision);
	fake_call_half_close(c);
	assert_false(c->over);
	notify(r, asked.key, FINAL, "two");
	m = event_next(r, c);
	assert_int_equal(m->event_case, RINGPOST__V1__RUN_EVENT__EVENT_END);
	assert_true(b_is(m->end->data, "two"));
	rig_run(r);
	assert_true(c->over);
	assert_int_equal(c->code, RP_GRPC_OK);
	assert_int_equal(asked.cancels, 0);
	fake_call_free(c);
}

/*
 * A final chunk may have no data, and a chunk from a worker that uses the etcd API need not be
 * JSON.
 */
static void test_values(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);
	const Ringpost__V1__RunEvent *m;

	run_job(c, 9, "x");
	expect_taken(r, c, 9);
	deliver(r, asked.key, (struct rp_span){(const uint8_t *)"raw\0x", 5}, false);
	m = event_next(r, c);
	assert_int_equal(m->output->data.len, 5);
	assert_memory_equal(m->output->data.data, "raw\0x", 5);
	notify(r, asked.key, FINAL, NULL);
	m = event_next(r, c);
	assert_int_equal(m->event_case, RINGPOST__V1__RUN_EVENT__EVENT_END);
	assert_int_equal(m->end->data.len, 0);
	/* The stream stays open, and the id can be used again. */
	run_job(c, 9, "y");
	expect_taken(r, c, 9);
	assert_int_equal(asked.starts, 2);
	fake_call_free(c);
	assert_int_equal(asked.leaves, 1);
}

static void test_run_refused(void **state)
{
	struct rig *r = *state;
	struct rp_http_conn *remote = fake_conn_new(true);
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, remote);
	static const struct {
		const char *queue, *need, *text;
		uint64_t ttl_ms;
		uint32_t priority, needs;
	} bad[] = {
		{"", "x", "name is missing", 1, 0, 0},
		{"a/b", "x", "'/'", 1, 0, 0},
		{"jobs", "x", "ttl_ms", 0, 0, 0},
		{"jobs", "x", "ttl_ms", UINT64_MAX, 0, 0},
		{"jobs", "x", "between 0 and 9", 1, 10, 0},
		{"jobs", "x", "too many", 1, 0, 17},
		{"jobs", "a,b", "a capability must not be empty or contain", 1, 0, 1},
		{"jobs", "", "a capability must not be empty or contain", 1, 0, 1},
		{"jobs", "0123456789012345678901234567890123456789", "too long", 1, 0, 16},
	};
	struct rp_api_stats stats;

	for (size_t i = 0; i < RP_ARRAY_SIZE(bad); i++) {
		Ringpost__V1__Job job = RINGPOST__V1__JOB__INIT;
		char *needs[17];

		for (unsigned n = 0; n < 17; n++)
			needs[n] = (char *)bad[i].need;
		job.queue = (char *)bad[i].queue;
		job.ttl_ms = bad[i].ttl_ms;
		job.chosen_case = RINGPOST__V1__JOB__CHOSEN_PRIORITY;
		job.priority = bad[i].priority;
		job.need = needs;
		job.n_need = bad[i].needs;
		run_send(c, i, &job);
		expect_failed(r, c, i, "INVALID_ARGUMENT", bad[i].text);
	}
	assert_int_equal(asked.starts, 0);
	r->node.denied = "/q/jobs/";
	run_job(c, 1, "x");
	expect_failed(r, c, 1, "PERMISSION_DENIED", "policy");
	assert_int_equal(asked.starts, 0);
	r->node.denied = NULL;
	asked.answer = RP_Q_NO_CONSUMER;
	run_job(c, 1, "x");
	expect_failed(r, c, 1, "FAILED_PRECONDITION", "\"jobs\"");
	asked.answer = RP_Q_OK;
	for (unsigned i = 0; i < 128; i++) {
		run_job(c, i, "x");
		expect_taken(r, c, i);
	}
	run_job(c, 128, "x");
	expect_failed(r, c, 128, "RESOURCE_EXHAUSTED", "open another");
	rp_api_stats_get(r->e, &stats);
	assert_int_equal(stats.jobs, RP_ARRAY_SIZE(bad) + 2 + 128 + 1);
	assert_int_equal(stats.jobs_refused, RP_ARRAY_SIZE(bad) + 3);
	/* Reusing the id of a job in progress ends the stream. */
	run_job(c, 5, "x");
	assert_true(c->over);
	assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
	assert_int_equal(asked.leaves, 1);
	fake_call_free(c);
	fake_conn_free(remote);
	c = fake_call_new(r->server, RUN, NULL);
	fake_call_send(c, "\xff", 1);
	assert_int_equal(c->code, RP_GRPC_INTERNAL);
	fake_call_free(c);
	c = fake_call_new(r->server, RUN, NULL);
	fake_call_send(c, "", 0);
	assert_int_equal(c->code, RP_GRPC_INVALID_ARGUMENT);
	fake_call_free(c);
}

/* If a requester does not read, the backend keeps the chunks in order. */
static void test_backpressure(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);

	asked.full = true;
	run_job(c, 1, "x");
	assert_null(event_next(r, c));
	asked.full = false;
	rig_run(r);
	expect_taken(r, c, 1);
	fake_call_window(c, 0);
	assert_int_equal(notify(r, asked.key, FINAL, "end"), -EAGAIN);
	assert_int_equal(r->node.rooms, 0);
	fake_call_window(c, 100000);
	assert_int_equal(r->node.rooms, 1);
	assert_int_equal(notify(r, asked.key, FINAL, "end"), 1);
	assert_true(b_is(event_next(r, c)->end->data, "end"));
	fake_call_free(c);
}

/* A job that waits for space in the backend delays only the later jobs of the same stream. */
static void test_waiting_job(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *stuck = fake_call_new(r->server, RUN, NULL);
	struct rp_grpc_call *other = fake_call_new(r->server, RUN, NULL);

	asked.full = true;
	run_job(stuck, 1, "x");
	asked.full = false;
	run_job(other, 1, "x");
	expect_taken(r, other, 1);
	run_job(stuck, 2, "x");
	rig_run(r);
	expect_taken(r, stuck, 1);
	expect_taken(r, stuck, 2);

	asked.full = true;
	run_send(other, 1, NULL);
	run_job(stuck, 3, "x");
	fake_call_free(stuck);
	asked.full = false;
	rig_run(r);
	assert_int_equal(asked.cancels, 1);
	assert_int_equal(asked.starts, 3);
	fake_call_free(other);
}

/* A job whose submission has an unknown outcome may be queued, and is therefore cancelled. */
static void test_unknown_outcome(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);

	asked.answer = RP_Q_UNREACHABLE;
	run_job(c, 1, "x");
	expect_failed(r, c, 1, "UNAVAILABLE", NULL);
	assert_string_equal(asked.cancelled, asked.key);
	fake_call_free(c);
}

/* The confirmation of a job can come after the chunks, a cancellation or the end of the stream.
 */
static void test_late_confirmation(void **state)
{
	const struct rp_result ok = {.status = RP_Q_OK};
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);

	asked.hold = true;
	run_job(c, 1, "x");
	notify(r, asked.key, FINAL, "end");
	expect_taken(r, c, 1);
	assert_true(b_is(event_next(r, c)->end->data, "end"));
	asked.job.done(asked.job.ctx, &ok);
	assert_null(event_next(r, c));

	run_job(c, 2, "x");
	run_send(c, 2, NULL);
	assert_int_equal(asked.cancels, 0);
	asked.job.done(asked.job.ctx, &ok);
	rig_run(r);
	assert_int_equal(asked.cancels, 1);

	run_job(c, 3, "x");
	fake_call_free(c);
	asked.job.done(asked.job.ctx, &ok);
	assert_string_equal(asked.cancelled, asked.key);
}

/* A node that drains fails the running jobs, and the stream can submit again afterwards. */
static void test_eviction(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);
	struct fake_consumer evicted;

	run_job(c, 1, "x");
	expect_taken(r, c, 1);
	evicted = *consumer_of(r);
	r->node.backend.consumer_close(&r->node, evicted.handle, RP_API_CONSUMER_STOPPED);
	evicted.ops->end(evicted.ctx, evicted.handle, "draining", true);
	expect_failed(r, c, 1, "INTERNAL", "draining");
	assert_int_equal(asked.cancels, 1);
	run_job(c, 1, "x");
	expect_taken(r, c, 1);
	assert_int_not_equal(consumer_of(r)->handle, evicted.handle);
	fake_call_free(c);
}

static void test_cancel(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RUN, NULL);
	char one[sizeof(asked.key)];

	run_job(c, 1, "x");
	memcpy(one, asked.key, sizeof(one));
	run_job(c, 2, "x");
	expect_taken(r, c, 1);
	expect_taken(r, c, 2);
	run_send(c, 3, NULL);
	assert_int_equal(asked.cancels, 0);
	run_send(c, 1, NULL);
	assert_string_equal(asked.cancelled, one);
	notify(r, one, FAILED, NULL);
	expect_failed(r, c, 1, "CANCELLED", NULL);
	/* Events after the end of a job are ignored. */
	notify(r, one, OUTPUT, "late");
	assert_null(event_next(r, c));
	fake_call_written(c);
	assert_int_equal(r->node.last_written, revision);
	fake_call_cancel(c, RP_GRPC_CANCEL_RESET);
	assert_int_equal(asked.leaves, 1);
	fake_call_free(c);
	/* Stopping the node ends the stream and drops the stream's jobs. */
	c = fake_call_new(r->server, RUN, NULL);
	run_job(c, 1, "x");
	rp_api_stop(r->e);
	assert_int_equal(c->code, RP_GRPC_UNAVAILABLE);
	assert_int_equal(asked.leaves, 2);
	fake_call_free(c);
	c = fake_call_new(r->server, RUN, NULL);
	assert_int_equal(c->code, RP_GRPC_UNAVAILABLE);
	fake_call_free(c);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(test_run, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_values, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_run_refused, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_backpressure, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_waiting_job, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_unknown_outcome, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_late_confirmation, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_eviction, setup, rig_teardown),
		cmocka_unit_test_setup_teardown(test_cancel, setup, rig_teardown),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
