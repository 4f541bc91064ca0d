/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Tests the embedding API, node/embed/ringpost.h: keys, watches, queues, metrics and a custom gRPC
 * service. The node runs on its own thread with the flags of the command line. The main thread
 * posts each step to that thread and waits for the result.
 */

#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <time.h>

#include <ringpost/node.h>
#include <ringpost/service.h>

#define CHECK(cond)                                                                \
	do {                                                                       \
		if (!(cond)) {                                                     \
			fprintf(stderr, "%s:%d: %s\n", __FILE__, __LINE__, #cond); \
			abort();                                                   \
		}                                                                  \
	} while (0)
#define T rp_ringpost_text

static struct rp_ringpost *node;
static pthread_t node_thread;
static sem_t created, done;
static int run_status = -1, create_status;
static const char *const *flags;
static int flag_count;
static bool ready_alone, was_ready;
static unsigned stops, reconfigured;

/* ---- running things on the node's thread ---- */

static void wait_on(sem_t *s)
{
	struct timespec ts;

	clock_gettime(CLOCK_REALTIME, &ts);
	ts.tv_sec += 60;
	CHECK(sem_timedwait(s, &ts) == 0);
}

/* Runs fn() on the node's thread and waits until `done` is posted. */
static void run(rp_ringpost_fn fn, void *ctx)
{
	rp_ringpost_post(node, fn, ctx);
	wait_on(&done);
}

struct outcome {
	int status;
	int64_t result;
	char message[200];
};

static bool inside;
static struct outcome last;

static void on_done(void *ctx, int status, const char *message, int64_t result)
{
	/* A completion never runs inside the call that started the operation. */
	CHECK(!inside && pthread_equal(pthread_self(), node_thread));
	last = (struct outcome){status, result, ""};
	snprintf(last.message, sizeof(last.message), "%s", message);
	sem_post(&done);
}

/* ---- keys ---- */

struct pair {
	const char *key, *value;
};

static void put_now(void *ctx)
{
	struct pair *p = ctx;

	inside = true;
	rp_ringpost_put(node, T(p->key), T(p->value), on_done, NULL);
	inside = false;
}

static int put(const char *key, const char *value)
{
	struct pair p = {key, value};

	run(put_now, &p);
	return last.status;
}

static void delete_now(void *ctx)
{
	inside = true;
	rp_ringpost_delete(node, T(ctx), on_done, NULL);
	inside = false;
}

static bool is(struct rp_ringpost_bytes b, const char *text)
{
	return b.length == strlen(text) && memcmp(b.data, text, b.length) == 0;
}

static bool count_key(void *ctx, const struct rp_ringpost_kv *kv)
{
	unsigned *n = ctx;

	CHECK(kv->key.length > 0 && kv->mod_revision > 0);
	return ++*n < 3;
}

static void read_now(void *ctx)
{
	struct rp_ringpost_kv kv;
	unsigned n = 0;

	CHECK(rp_ringpost_get(node, T("a/1"), &kv) && is(kv.value, "one") && kv.version == 1);
	CHECK(rp_ringpost_get(node, T("a/2"), &kv) && is(kv.value, "two again"));
	CHECK(kv.version == 2 && kv.mod_revision > kv.create_revision);
	CHECK(!rp_ringpost_get(node, T("a/4"), &kv));
	CHECK(rp_ringpost_prefix(node, T("a/"), count_key, &n) == 3 && n == 3);
	n = 0;
	CHECK(rp_ringpost_prefix(node, T("b"), count_key, &n) == 0);
	n = 0;
	CHECK(rp_ringpost_prefix(node, T(""), count_key, &n) == 3);
	n = 0;
	CHECK(rp_ringpost_prefix(node, T("\xff\xff"), count_key, &n) == 1);
	sem_post(&done);
}

static struct rp_ringpost_watch *watch;
static unsigned events;
static char seen[512];

static void on_event(void *ctx, const struct rp_ringpost_kv *kv)
{
	char text[64];

	snprintf(text, sizeof(text), "%s%.*s=%.*s ", kv->deleted ? "-" : "", (int)kv->key.length,
		(const char *)kv->key.data, (int)kv->value.length, (const char *)kv->value.data);
	strncat(seen, text, sizeof(seen) - strlen(seen) - 1);
	events++;
	/* A callback may write keys, which causes further events, and may cancel its own watch. */
	if (events == 1)
		rp_ringpost_put(node, T("w/2"), T("from within"), NULL, NULL);
	if (events == 2)
		rp_ringpost_delete(node, T("w/1"), NULL, NULL);
	if (kv->deleted) {
		rp_ringpost_unwatch(watch);
		sem_post(&done);
	}
}

static void watch_now(void *ctx)
{
	watch = rp_ringpost_watch(node, T("w/"), false, 0, on_event, NULL, NULL);
	rp_ringpost_put(node, T("w/1"), T("x"), NULL, NULL);
	rp_ringpost_put(node, T("v/1"), T("not watched"), NULL, NULL);
	rp_ringpost_put(node, T("w"), T("not watched"), NULL, NULL);
}

static unsigned old_events;

static void on_old(void *ctx, const struct rp_ringpost_kv *kv)
{
	if (++old_events == 2)
		sem_post(&done);
}

/* Watches from a past revision, which must replay both versions of a/2. */
static void history_now(void *ctx)
{
	struct rp_ringpost_kv kv;

	CHECK(rp_ringpost_get(node, T("a/2"), &kv));
	watch = rp_ringpost_watch(node, kv.key, true, kv.create_revision, on_old, NULL, NULL);
}

static void unwatch_now(void *ctx)
{
	rp_ringpost_unwatch(watch);
	sem_post(&done);
}

static void test_keys(void)
{
	CHECK(put("a/1", "one") == 0 && last.result > 0);
	CHECK(put("a/2", "two") == 0 && put("a/2", "two again") == 0 && put("a/3", "") == 0);
	CHECK(put("\xff\xff", "the last") == 0);
	run(read_now, NULL);
	run(history_now, NULL);
	run(unwatch_now, NULL);
	run(delete_now, (void *)"a/3");
	CHECK(last.status == 0 && last.result == 1);
	run(delete_now, (void *)"a/3");
	CHECK(last.status == 0 && last.result == 0);
	/* Reserved keys, message keys, malformed queue keys and the empty key are refused. */
	CHECK(put("/_ringpost/node/7", "x") == 7);
	CHECK(put("/q/jobs/p/x", "y") == 3 && put("/q/jobs/nonsense", "y") == 3);
	CHECK(put("", "y") == 3);
	/* readonly_prefix restricts clients, but not the embedding program. */
	CHECK(put("readonly/here", "by the program") == 0);
	run(watch_now, NULL);
	CHECK(events == 3 && !strcmp(seen, "w/1=x w/2=from within -w/1= "));
	printf("keys: %s\n", seen);
}

/* ---- queues ---- */

/* A client for the main thread, one that the node's thread polls, and one on a shard's lcore. */
static struct rp_client *own, *polled, *on_shard;
static struct rp_client_queue *to_polled;

/* Forwards each message of the queue `first` to the queue `second`, on the shard. */
static bool poll_on_shard(void *ctx)
{
	struct rp_client_event e;

	CHECK(!pthread_equal(pthread_self(), node_thread));
	if (rp_client_poll(on_shard, &e, 1, 0) == 0)
		return false;
	CHECK(e.status == RP_CLIENT_OK);
	if (e.type == RP_CLIENT_MESSAGE) {
		CHECK(rp_client_publish(to_polled, e.key, e.key_bytes, e.value, e.value_bytes) > 0);
		CHECK(rp_client_ack(e.consumer, e.id) == 0);
	}
	return true;
}

/* Forwards each message of the queue `second` to the queue in `ctx`, on the node's thread. */
static void on_polled_event(void *ctx, const struct rp_client_event *e)
{
	struct rp_client_queue **to = ctx;

	CHECK(pthread_equal(pthread_self(), node_thread) && e->status == RP_CLIENT_OK);
	if (e->type == RP_CLIENT_MESSAGE) {
		CHECK(rp_client_publish(*to, e->key, e->key_bytes, e->value, e->value_bytes) > 0);
		CHECK(rp_client_ack(e->consumer, e->id) == 0);
	}
}

static void connect_clients(void)
{
	static struct rp_client_queue *to_own;

	own = rp_ringpost_connect(node, NULL, NULL, NULL);
	polled = rp_ringpost_connect(node, NULL, on_polled_event, &to_own);
	on_shard = rp_ringpost_connect(node, "first", NULL, NULL);
	CHECK(own && polled && on_shard);
	to_polled = rp_client_queue_open(on_shard, "second");
	to_own = rp_client_queue_open(polled, "jobs");
	CHECK(rp_client_subscribe(on_shard, "first", NULL) &&
		rp_client_subscribe(polled, "second", NULL));
	CHECK(rp_ringpost_on_shard(node, "first", poll_on_shard, NULL) == 0);
}

static void dispatcher_now(void *ctx)
{
	*(uint64_t *)ctx = rp_ringpost_queue_dispatcher(node, T("jobs"));
	sem_post(&done);
}

/* Four messages pass through all three clients, and stay unacked at the end. */
static void test_queues(void)
{
	struct rp_client_queue *first = rp_client_queue_open(own, "first");
	uint64_t dispatcher = 0;
	struct rp_client_event e;

	CHECK(first && rp_client_subscribe(own, "jobs", NULL));
	for (char key = '1'; key <= '4'; key++)
		CHECK(rp_client_publish(first, &key, 1, "a job", 5) > 0);
	for (char key = '1'; key <= '4'; key += e.type == RP_CLIENT_MESSAGE) {
		CHECK(rp_client_poll(own, &e, 1, 60000) == 1 && e.status == RP_CLIENT_OK);
		if (e.type == RP_CLIENT_MESSAGE)
			CHECK(e.key[0] == key &&
				is((struct rp_ringpost_bytes){e.value, e.value_bytes}, "a job"));
	}
	for (unsigned i = 0; i < 6000 && !dispatcher; i++) {
		run(dispatcher_now, &dispatcher);
		usleep(dispatcher ? 0 : 10000);
	}
	CHECK(dispatcher == rp_ringpost_node(node));
	printf("queues: passed through three clients\n");
}

#define LARGE_BYTES 100000u

static void *reserve_large(struct rp_client_queue *queue)
{
	void *value;

	CHECK(rp_client_reserve(queue, "k", 1, LARGE_BYTES, &value) > 0);
	return memset(value, 'v', LARGE_BYTES);
}

static bool is_large_value(const char *value)
{
	return value[0] == 'v' && memcmp(value, value + 1, LARGE_BYTES - 1) == 0;
}

static const void *receive_large(void)
{
	struct rp_client_event e;

	do
		CHECK(rp_client_poll(own, &e, 1, 60000) == 1 && e.status == RP_CLIENT_OK);
	while (e.type != RP_CLIENT_MESSAGE);
	CHECK(e.value_bytes == LARGE_BYTES);
	return e.value;
}

/* Returns the value of the client's last event, which is a large message. */
static const void *test_large(struct rp_client_queue *queue)
{
	const void *written;

	CHECK(rp_client_subscribe(own, "large", NULL));
	written = reserve_large(queue);
	CHECK(receive_large() == written);
	return written;
}

static void link_now(void *ctx)
{
	struct rp_ringpost_kv kv;

	CHECK(rp_ringpost_queue_link(node, T("asks"), T("answers")) == 0);
	CHECK(rp_ringpost_queue_link(node, T(""), T("answers")) == -EINVAL);
	CHECK(rp_ringpost_get(node, T("/q/asks"), &kv));
	CHECK(memmem(kv.value.data, kv.value.length, ";reply_to=answers", 17));
	sem_post(&done);
}

static bool pinned;

static void pinned_now(void *ctx)
{
	struct rp_ringpost_kv kv;

	pinned = rp_ringpost_queue_dispatcher(node, T("answers")) == rp_ringpost_node(node) &&
		 rp_ringpost_get(node, T("/q/answers"), &kv) &&
		 memmem(kv.value.data, kv.value.length, ";pinned", 7);
	sem_post(&done);
}

static void test_link(void)
{
	run(link_now, NULL);
	for (unsigned i = 0; i < 200 && !pinned; i++) {
		usleep(10000);
		run(pinned_now, NULL);
	}
	CHECK(pinned);
}

/* ---- the node ---- */

static uint64_t puts_counted;
static unsigned metric_count;

static void on_metric(void *ctx, const char *name, const char *labels, uint64_t value)
{
	metric_count++;
	if (!strcmp(name, "ringpost_queue_puts") && strstr(labels, "shard="))
		puts_counted += value;
}

static void on_metrics(void *ctx)
{
	sem_post(&done);
}

static void metrics_now(void *ctx)
{
	rp_ringpost_metrics(node, on_metric, on_metrics, NULL);
}

static void node_now(void *ctx)
{
	char error[512];

	rp_ringpost_restart(node);
	CHECK(rp_ringpost_reload(node, error, sizeof(error)) && error[0] == '\0');
	rp_ringpost_pause(node, 50 * 1000 * 1000);
	rp_ringpost_after(node, 1000 * 1000, on_metrics, NULL);
}

static void drain_now(void *ctx)
{
	rp_ringpost_drain(node, true);
	rp_ringpost_drain(node, false);
	sem_post(&done);
}

static void test_node(void)
{
	test_link();
	run(metrics_now, NULL);
	CHECK(metric_count > 100 && puts_counted == 12);
	run(node_now, NULL);
	CHECK(reconfigured == 1);
}

/* ---- a service of the program's own ---- */

static void on_hello(struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx)
{
	rp_grpc_call_reply(call, data, length);
}

static const struct rp_grpc_call_ops hello_ops = {.on_message = on_hello};
static struct rp_grpc_method hello = {.path = "/example.Echo/Hello", .ops = &hello_ops};

/* ---- the node's thread ---- */

static void on_ready(void *ctx, bool alone)
{
	was_ready = true;
	ready_alone = alone;
	sem_post(&done);
}

static void on_reconfigured(void *ctx)
{
	reconfigured++;
}

static void on_stopping(void *ctx)
{
	stops++;
}

static void on_span(void *ctx, const struct rp_ringpost_span *span)
{
	CHECK(span->start_ns / 1000000000 + 600 > (uint64_t)time(NULL));
	printf("span %s %d %s\n", span->method, span->status, span->traceparent ?: "none");
}

static void *node_main(void *ctx)
{
	struct rp_ringpost_config config = {
		.argc = flag_count,
		.argv = flags,
		.events = {.ready = on_ready,
			.reconfigured = on_reconfigured,
			.stopping = on_stopping},
	};
	char error[1024];

	node = rp_ringpost_create(&config, &create_status, error, sizeof(error));
	if (!node) {
		printf("not created: %s\n", error);
		sem_post(&created);
		return NULL;
	}
	CHECK(rp_grpc_server_add_methods(rp_ringpost_server(node), &hello, 1) == 0);
	rp_ringpost_set_tracer(node, on_span, NULL);
	connect_clients();
	sem_post(&created);
	run_status = rp_ringpost_run(node);
	rp_ringpost_destroy(node);
	return NULL;
}

static void start(int count, const char *const *list)
{
	flag_count = count;
	flags = list;
	sem_init(&created, 0, 0);
	sem_init(&done, 0, 0);
	CHECK(pthread_create(&node_thread, NULL, node_main, NULL) == 0);
	wait_on(&created);
}

int main(int argc, char *argv[])
{
	static const char *const wrong[] = {"--limits.queue-depht", "5"};
	struct rp_client_queue *large;
	const void *kept;
	char line[16];

	/* An invalid flag makes the creation fail without ending the process. */
	start(2, wrong);
	pthread_join(node_thread, NULL);
	CHECK(!node && create_status == 2);
	start(argc - 1, (const char *const *)argv + 1);
	CHECK(node != NULL);
	wait_on(&done);
	CHECK(was_ready && ready_alone);
	test_keys();
	test_queues();
	test_node();
	large = rp_client_queue_open(own, "large");
	kept = test_large(large);
	run(drain_now, NULL);
	printf("port %u\n", rp_ringpost_port(node));
	fflush(stdout);
	/* Wait until test_embed.py has called the custom service. */
	if (!fgets(line, sizeof(line), stdin))
		return 1;
	rp_ringpost_stop(node);
	pthread_join(node_thread, NULL);
	/* The tests leave messages in the queues, so the stop reports a loss. */
	CHECK(run_status == 16 && stops == 1);
	/* A client outlives its node, and so does the memory that the client has got. */
	CHECK(is_large_value(kept) && is_large_value(reserve_large(large)));
	rp_client_close(own);
	rp_client_close(on_shard);
	printf("passed\n");
	return 0;
}
