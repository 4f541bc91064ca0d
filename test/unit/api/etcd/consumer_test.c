/* SPDX-License-Identifier: Apache-2.0 */
/* Tests queue consumers that use the Watch API (docs/reference/keys.md). */
#include <errno.h>

#include "rig.h"

#define CONSUMER "/q/jobs/consumer/" UUID

static void create(struct rp_grpc_call *c, const char *key, int64_t start)
{
	Etcdserverpb__WatchRequest w = ETCDSERVERPB__WATCH_REQUEST__INIT;
	Etcdserverpb__WatchCreateRequest m = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;

	w.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	w.create_request = &m;
	m.key = B(key);
	m.start_revision = start;
	rig_send(c, &w);
}

static Etcdserverpb__WatchResponse *next(struct rig *r, struct rp_grpc_call *c)
{
	const struct fake_answer *a = fake_call_next(c);

	rig_answer_free(r);
	if (!a)
		return NULL;
	r->answer = etcdserverpb__watch_response__unpack(NULL, a->length, a->data);
	return r->answer;
}

/*
 * Opens a stream with one consumer. If `revision` is not NULL, `*revision` receives the revision of
 * the confirmation.
 */
static struct rp_grpc_call *consumer(
	struct rig *r, const char *key, int64_t start, int64_t *revision)
{
	struct rp_grpc_call *c = fake_call_new(r->server, RIG_WATCH, NULL);
	Etcdserverpb__WatchResponse *m;

	create(c, key, start);
	m = next(r, c);
	assert_true(m->created);
	assert_false(m->canceled);
	if (revision)
		*revision = m->header->revision;
	fake_node_dispatch(&r->node);
	return c;
}

/* Writes a stream's responses to the socket, and returns the last event that has been reported. */
static int64_t written(struct rig *r, struct rp_grpc_call *c)
{
	fake_call_written(c);
	rp_service_flush(r->node.backend.service);
	return r->node.last_written;
}

static uint64_t first_handle(struct rig *r)
{
	return rp_list_entry(r->node.consumers.next, struct fake_consumer, link)->handle;
}

/* Passes a message of `bytes` bytes with the key "t" to the service. */
static void deliver(struct rig *r, uint64_t handle, uint64_t id, uint64_t event, size_t bytes)
{
	static uint8_t value[20000], batch[sizeof(value) + 16];
	const struct rp_message m = {.key = {(const uint8_t *)"t", 1}, .value = {value, bytes}};

	rp_message_write(batch, &m);
	rp_service_callbacks.deliver(r->node.backend.service, handle,
		&(struct rp_queue_delivery){.first_event = event,
			.first_id = id,
			.count = 1,
			.batch = {batch, rp_message_size(&m)}});
}

static void test_delivery(void **state)
{
	struct rig *r = *state;
	int64_t created;
	struct rp_grpc_call *c = consumer(r, CONSUMER "/", 0, &created);
	Etcdserverpb__WatchResponse *m;
	const Mvccpb__KeyValue *kv;

	rig_put(r, "/q/jobs/producer/job-1", "hello");
	m = next(r, c);
	assert_int_equal(m->n_events, 1);
	assert_int_equal(m->events[0]->type, MVCCPB__EVENT__EVENT_TYPE__PUT);
	assert_null(m->events[0]->prev_kv);
	kv = m->events[0]->kv;
	assert_true(b_is(kv->key, CONSUMER "/1/job-1"));
	assert_true(b_is(kv->value, "hello"));
	assert_int_equal(created, 1);
	assert_int_equal(kv->mod_revision, kv->create_revision);
	assert_int_equal(kv->mod_revision, m->header->revision);
	assert_int_equal(kv->version, 1);
	assert_int_equal(kv->lease, 0);
	assert_int_equal(rp_kv_revision(r->kv), 1); /* A delivery does not change the store. */
	assert_int_equal(r->node.last_written, 0);
	assert_int_equal(written(r, c), kv->mod_revision);
	fake_call_free(c);
	assert_int_equal(r->node.last_close, RP_QUEUE_CLOSE_LOST);
}

static void test_withdraw(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);
	Etcdserverpb__WatchResponse *m;
	int64_t put;

	rig_put(r, "/q/jobs/p/t", "hello");
	put = next(r, c)->header->revision;
	assert_int_equal(rig_delete(r, "/q/jobs/p/t", "")->deleted, 1);
	m = next(r, c);
	assert_int_equal(m->events[0]->type, MVCCPB__EVENT__EVENT_TYPE__DELETE);
	assert_true(b_is(m->events[0]->kv->key, CONSUMER "/1/t"));
	assert_true(m->header->revision > put);
	assert_int_equal(m->events[0]->kv->mod_revision, m->header->revision);
	assert_int_equal(m->events[0]->kv->version, 0);
	fake_call_free(c);
}

static void test_backpressure(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);
	struct rp_api_stats stats;

	fake_call_window(c, 10);
	rig_put(r, "/q/jobs/p/t", "a value that does not fit");
	assert_null(next(r, c));
	rp_api_stats_get(r->e, &stats);
	assert_int_equal(stats.deliveries_no_space, 1);
	fake_call_window(c, 20); /* The delivery still does not fit. */
	rp_api_stats_get(r->e, &stats);
	assert_int_equal(stats.deliveries_no_space, 2);
	assert_null(next(r, c));
	fake_call_window(c, 10000);
	assert_int_equal(next(r, c)->n_events, 1);
	fake_call_free(c);
}

static void test_second_watch(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *a = consumer(r, CONSUMER, 0, NULL);
	struct rp_grpc_call *b = consumer(r, "/queue/jobs/c/" UUID, 0, NULL);
	Etcdserverpb__WatchResponse *m = next(r, a);

	assert_true(m->canceled);
	assert_string_equal(m->cancel_reason, "queue: another watch has taken over this consumer");
	assert_int_equal(r->node.closes, 1);
	assert_int_equal(r->node.last_close, RP_QUEUE_CLOSE_LOST);
	rig_put(r, "/q/jobs/p/t", "x");
	assert_null(next(r, a));
	assert_true(b_is(next(r, b)->events[0]->kv->key, "/queue/jobs/c/" UUID "/1/t"));
	fake_call_free(a);
	assert_int_equal(r->node.closes, 1);
	fake_call_free(b);
	assert_int_equal(r->node.closes, 2);
}

static void test_refused(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = fake_call_new(r->server, RIG_WATCH, NULL);
	Etcdserverpb__WatchRequest w = ETCDSERVERPB__WATCH_REQUEST__INIT;
	Etcdserverpb__WatchCreateRequest m = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
	Etcdserverpb__WatchCreateRequest__FilterType no_put =
		ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NOPUT;
	Etcdserverpb__WatchResponse *answer;

	w.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	w.create_request = &m;
	m.key = B(CONSUMER);
	m.filters = &no_put;
	m.n_filters = 1;
	rig_send(c, &w);
	answer = next(r, c);
	assert_int_equal(answer->watch_id, -1);
	assert_string_equal(
		answer->cancel_reason, "queue: a consumer's watch cannot use the NOPUT filter");
	create(c, "/q/jobs/c/nobody", 0);
	answer = next(r, c);
	assert_true(answer->created && answer->canceled);
	assert_memory_equal(answer->cancel_reason, "queue key: the consumer is not a uuid", 37);
	create(c, CONSUMER, INT64_MAX);
	assert_non_null(strstr(next(r, c)->cancel_reason, "the start revision is too high"));
	assert_true(rp_list_empty(&r->node.consumers));
	fake_call_free(c);
	assert_int_equal(r->node.closes, 0);
}

static void test_resume(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);
	Etcdserverpb__WatchResponse *m;
	int64_t revision, created;

	rig_put(r, "/q/jobs/p/t", "x");
	revision = next(r, c)->header->revision;
	fake_call_free(c);
	c = consumer(r, CONSUMER, revision, &created);
	assert_int_equal(created, revision - 1);
	m = next(r, c);
	assert_int_equal(m->header->revision, revision); /* The same delivery is sent again. */
	assert_int_equal(m->events[0]->kv->version, 1);
	fake_call_free(c);
	c = consumer(r, CONSUMER, revision + 1, NULL);
	assert_null(next(r, c));
	fake_call_free(c);
	c = consumer(r, CONSUMER, 0, NULL);
	/* A new generation gets a redelivery. */
	assert_int_equal(next(r, c)->events[0]->kv->version, 2);
	fake_call_free(c);
}

static void test_progress(void **state)
{
	struct rig *r = *state;
	int64_t created, sent;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, &created);
	Etcdserverpb__WatchRequest w = ETCDSERVERPB__WATCH_REQUEST__INIT;
	Etcdserverpb__WatchProgressRequest p = ETCDSERVERPB__WATCH_PROGRESS_REQUEST__INIT;
	Etcdserverpb__WatchResponse *m;

	create(c, "plain", 0);
	next(r, c);
	rig_put(r, "/q/jobs/p/t", "x");
	sent = next(r, c)->header->revision;
	w.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST;
	w.progress_request = &p;
	rig_send(c, &w);
	for (int i = 0; i < 2; i++) {
		m = next(r, c);
		assert_int_equal(m->n_events, 0);
		assert_int_equal(m->header->revision, m->watch_id == 0 ? sent + 1 : 1);
	}
	assert_null(next(r, c));
	fake_call_free(c);
}

/* A revision that does not increase makes the client reconnect. */
static void test_repeated_revision(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);

	for (unsigned i = 0; i < 2; i++) {
		assert_int_equal(r->node.closes, 0);
		deliver(r, first_handle(r), 1, 5000000, 8);
		rp_service_flush(r->node.backend.service);
	}
	assert_int_equal(r->node.closes, 1);
	for (unsigned i = 0; i < 100 && !c->over; i++)
		rig_run(r);
	assert_int_equal(c->code, RP_GRPC_UNAVAILABLE);
	fake_call_free(c);
}

static void test_ended(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);

	deliver(r, first_handle(r), 1, 5000000, 8);
	rp_service_callbacks.ended(r->node.backend.service, first_handle(r), RP_QUEUE_END_REMOVED);
	assert_int_equal(next(r, c)->n_events, 1);
	assert_string_equal(next(r, c)->cancel_reason, rp_queue_end_text(RP_QUEUE_END_REMOVED));
	deliver(r, first_handle(r), 2, 5000002, 8);
	/* The consumer has ended, so the write is not reported. */
	assert_int_equal(written(r, c), 0);
	assert_null(next(r, c));
	fake_call_free(c);
	assert_int_equal(r->node.closes, 0);
}

/* The delete ends a consumer even if no shard has written the consumer's record yet. */
static void test_deleted_at_once(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);

	rig_delete(r, CONSUMER, "");
	assert_int_equal(r->node.closes, 1);
	assert_int_equal(r->node.last_close, RP_QUEUE_CLOSE_REMOVED);
	assert_string_equal(next(r, c)->cancel_reason, rp_queue_end_text(RP_QUEUE_END_REMOVED));
	fake_call_free(c);
}

/* A single response carries many small deliveries, but a large delivery travels alone. */
static void test_batches(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);
	Etcdserverpb__WatchResponse *m;

	for (unsigned i = 0; i < 4; i++)
		deliver(r, first_handle(r), 1 + i, 10 + 2 * i, i == 2 ? 20000 : 8);
	rp_service_flush(r->node.backend.service);
	m = next(r, c);
	assert_int_equal(m->n_events, 2);
	assert_true(b_is(m->events[1]->kv->key, CONSUMER "/2/t"));
	assert_int_equal(m->header->revision, 12);
	assert_int_equal(next(r, c)->n_events, 1);
	assert_int_equal(next(r, c)->n_events, 1);
	assert_int_equal(written(r, c), 16);
	/* A withdrawal without a message is a progress notification. */
	rp_service_callbacks.notify(r->node.backend.service, first_handle(r),
		&(struct rp_queue_notice){RP_NOTICE_GREETING, .event = 100});
	assert_int_equal(written(r, c), 100);
	m = next(r, c);
	assert_int_equal(m->n_events, 0);
	assert_int_equal(m->header->revision, 101);
	fake_call_free(c);
}

static void test_many(void **state)
{
	struct rig *r = *state;
	struct rp_grpc_call *c = consumer(r, CONSUMER, 0, NULL);
	struct rp_grpc_call *d = consumer(r, "/q/jobs/consumer/" UUID2, 0, NULL);
	int events = 0;

	for (int i = 0; i < 16; i++)
		rig_put(r, "/q/jobs/p/t", "x");
	while (next(r, c))
		events++;
	assert_int_equal(events, 8);
	while (next(r, d))
		events++;
	assert_int_equal(events, 16);
	rig_put(r, "/q/jobs/p/t", "x");
	assert_refused(r, RP_GRPC_RESOURCE_EXHAUSTED,
		"queue \"jobs\": queue is full: limits.queue_depth or the policy's depth_max");
	assert_int_equal(written(r, c), r->node.clock_us - 2);
	assert_int_equal(written(r, d), r->node.clock_us);
	rp_api_stop(r->e);
	assert_int_equal(r->node.last_close, RP_QUEUE_CLOSE_EVICTED);
	fake_call_free(c);
	fake_call_free(d);
}

int main(void)
{
#define T(f) cmocka_unit_test_setup_teardown(f, rig_setup, rig_teardown)
	const struct CMUnitTest tests[] = {
		T(test_delivery),
		T(test_withdraw),
		T(test_backpressure),
		T(test_second_watch),
		T(test_refused),
		T(test_resume),
		T(test_progress),
		T(test_repeated_revision),
		T(test_ended),
		T(test_deleted_at_once),
		T(test_batches),
		T(test_many),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
