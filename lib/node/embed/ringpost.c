/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Implements the embedding API of ringpost.h. Most functions only convert between the public types
 * and those of the control thread's local client. The public header can therefore stay free of
 * internal types.
 */

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/journald.h>
#include <base/util/list.h>
#include <base/util/log.h>
#include <base/util/log_queue.h>
#include <node/conf/conf.h>
#include <node/control/clients/local_client.h>
#include <node/control/operations.h>
#include <base/loop/loop.h>
#include <kv/mvcc/kv.h>
#include <node/startup/node.h>
#include <node/embed/ringpost.h>
#include <model/name_hash.h>
#include <model/record.h>
#include <node/metrics/metrics.h>
#include <queue/protocol.h>

/**
 * A function that rp_ringpost_post() or rp_ringpost_after() has scheduled for the node's thread.
 */
struct posted {
	struct rp_list node;
	struct rp_loop_timer timer;
	rp_ringpost_fn fn;
	void *ctx;
};

struct rp_ringpost {
	struct rp_conf conf;
	struct rp_conf_plan plan;
	struct rp_ringpost_config config;
	void (*tracer)(void *ctx, const struct rp_ringpost_span *span);
	void *tracer_ctx;
	char **argv; /**< the caller's flags, preceded by a program name */
	struct rp_node *node;
	struct rp_control *ctl;
	struct rp_list timed; /**< struct posted, from rp_ringpost_after() */
	/* The result of the last rp_ringpost_get(), kept alive for the caller. */
	struct rp_kv_version *last_get;
	struct rp_list watches, clients, hooks;
	bool was_alone, is_stopping;
	/* Any thread may access the next two fields. */
	pthread_mutex_t mutex;
	struct rp_list posted; /**< struct posted, from rp_ringpost_post(); protected by `mutex` */
};

struct rp_ringpost_watch {
	struct rp_list node;
	struct rp_local_client_watch *watch;
	void (*event)(void *ctx, const struct rp_ringpost_kv *kv);
	void (*end)(void *ctx, int64_t compacted_revision);
	void *ctx;
};

/** A client that the node's thread polls. */
struct polled_client {
	struct rp_list node;
	struct rp_loop *loop;
	struct rp_client *client;
	struct rp_loop_fd watch;
	struct rp_loop_timer again; /**< continues after the node's other work */
	void (*on_event)(void *ctx, const struct rp_client_event *event);
	void *ctx;
};

/** A function from rp_ringpost_on_shard(). */
struct shard_hook {
	struct rp_list node;
	bool (*poll)(void *ctx);
	void *ctx;
};

static struct rp_span span_of(struct rp_ringpost_bytes b)
{
	return (struct rp_span){b.data, b.length};
}

static struct rp_ringpost_bytes bytes_of(struct rp_span s)
{
	return (struct rp_ringpost_bytes){s.data, s.length};
}

/* ---- log ---- */

typedef void (*program_log_fn)(const char *component, const char *level, const char *text);

/* These variables are global because the log is global to the process. */
static _Atomic(program_log_fn) program_log;
static FILE *log_stream;

/* Passes a line of log_to_program() to the program, on the log's own thread. */
static void on_log_line(char *line)
{
	program_log_fn log = program_log;
	const char *component = strsep(&line, " ");
	const char *level = strsep(&line, " ");

	if (log && line)
		log(component, level, line);
}

static void log_to_program(
	enum rp_log_component component, enum rp_log_level level, const char *text)
{
	fprintf(log_stream, "%s %s %s\n", rp_log_component_name(component),
		rp_log_level_name(level), text);
}

static void log_to_stderr(
	enum rp_log_component component, enum rp_log_level level, const char *text)
{
	fprintf(log_stream, "%s[%s] %s: %s\n", rp_journald_prefix(stderr, level),
		rp_log_component_name(component), rp_log_level_name(level), text);
}

/* Passes the log through its queue. Returns 0, or an exit status with a message in `error`. */
static int log_open(program_log_fn log, char *error, size_t error_size)
{
	program_log = log;
	log_stream = rp_log_queue_open(log ? on_log_line : NULL);
	if (!log_stream) {
		snprintf(error, error_size,
			"cannot start the log's thread: %s; raise the limit on threads or memory",
			strerror(errno));
		return RP_EXIT_HOST;
	}
	rp_log_set_sink(log ? log_to_program : log_to_stderr);
	return RP_EXIT_OK;
}

static void log_close(void)
{
	rp_log_queue_flush();
	rp_log_set_sink(NULL);
	program_log = NULL;
}

/* ---- creation and destruction ---- */

static void on_shards_ready(void *ctx)
{
	struct rp_ringpost *rp = ctx;

	if (rp->config.events.ready && !rp->is_stopping)
		rp->config.events.ready(rp->config.ctx, rp->was_alone);
}

/* The program's clients write directly to the shards, and could overtake the node's new state. */
static void on_ready(void *ctx, bool alone)
{
	struct rp_ringpost *rp = ctx;

	rp->was_alone = alone;
	rp_control_await_shards(rp->ctl, on_shards_ready, rp);
}

static void on_node_state(void *ctx, uint64_t node, enum rp_node_state state)
{
	static const enum rp_ringpost_node_state states[] = {
		[RP_NODE_GONE] = RP_RINGPOST_NODE_GONE,
		[RP_NODE_DOWN] = RP_RINGPOST_NODE_DOWN,
		[RP_NODE_SYNCING] = RP_RINGPOST_NODE_SYNCING,
		[RP_NODE_ONLINE] = RP_RINGPOST_NODE_ONLINE,
	};
	struct rp_ringpost *rp = ctx;

	if (rp->config.events.node_state)
		rp->config.events.node_state(rp->config.ctx, node, states[state]);
}

static void on_reconfigured(void *ctx)
{
	struct rp_ringpost *rp = ctx;

	if (rp->config.events.reconfigured)
		rp->config.events.reconfigured(rp->config.ctx);
}

static void on_stopping(void *ctx)
{
	struct rp_ringpost *rp = ctx;

	rp->is_stopping = true;
	if (rp->config.events.stopping)
		rp->config.events.stopping(rp->config.ctx);
}

static void report_print(const struct rp_conf_report *report, char *error, size_t error_size)
{
	size_t at = 0;

	for (unsigned i = 0; i < report->count && at < error_size; i++) {
		char line[1024];

		if (report->messages[i].severity != RP_CONF_ERROR)
			continue;
		rp_conf_message_format(&report->messages[i], line, sizeof(line));
		at += (size_t)snprintf(error + at, error_size - at, "%s\n", line);
	}
}

static struct rp_conf_source source_of(const struct rp_ringpost *rp)
{
	return (struct rp_conf_source){
		.argc = rp->config.argc + 1, .argv = rp->argv, .embedded = true};
}

/* Loads and plans the configuration. Returns 0, or an exit status with the messages in `error`. */
static int conf_load(struct rp_ringpost *rp, char *error, size_t error_size)
{
	struct rp_conf_report report;
	struct rp_conf_source source;
	int rc;

	rp->argv = rp_zalloc(((size_t)rp->config.argc + 2) * sizeof(*rp->argv));
	rp->argv[0] = (char *)"ringpost";
	for (int i = 0; i < rp->config.argc; i++)
		rp->argv[i + 1] = (char *)rp->config.argv[i];
	source = source_of(rp);
	rp_conf_load_source(&source, &rp->conf, &report);
	rc = report.exit_code;
	if (rc == RP_EXIT_OK && report.request != RP_CONF_RUN) {
		snprintf(error, error_size,
			"an embedded node does not accept flags that only print, such as --help");
		rc = RP_EXIT_USAGE;
	} else if (rc == RP_EXIT_OK) {
		unsigned first = report.count;

		if (rp_node_plan(&rp->conf, &rp->plan, &report) != 0)
			rc = report.exit_code;
		for (unsigned i = first; i < report.count; i++)
			if (report.messages[i].severity == RP_CONF_WARNING)
				RP_LOG(RP_LOG_NODE, RP_LOG_WARNING, "%s: %s",
					report.messages[i].path, report.messages[i].text);
	}
	if (rc != RP_EXIT_OK && error[0] == '\0')
		report_print(&report, error, error_size);
	rp_conf_report_free(&report);
	return rc;
}

static void on_wake(void *ctx);

struct rp_ringpost *rp_ringpost_create(
	const struct rp_ringpost_config *config, int *status, char *error, size_t error_size)
{
	struct rp_ringpost *rp = rp_zalloc(sizeof(*rp));
	struct rp_node_process process = {0};

	error[0] = '\0';
	rp->config = *config;
	rp_list_init(&rp->timed);
	rp_list_init(&rp->posted);
	rp_list_init(&rp->watches);
	rp_list_init(&rp->clients);
	rp_list_init(&rp->hooks);
	pthread_mutex_init(&rp->mutex, NULL);
	*status = log_open(config->log, error, error_size);
	if (*status == RP_EXIT_OK)
		*status = conf_load(rp, error, error_size);
	if (*status != RP_EXIT_OK) {
		rp_ringpost_destroy(rp);
		return NULL;
	}
	rp_conf_levels_use(&rp->conf);
	process.source = source_of(rp);
	process.reconfigured = rp_conf_levels_use;
	process.no_signals = !config->signals;
	process.drop_privileges = config->drop_privileges;
	process.events = (struct rp_control_events){.ready = on_ready,
		.node_state = on_node_state,
		.reconfigured = on_reconfigured,
		.stopping = on_stopping,
		.ctx = rp};
	rp->node = rp_node_create(&rp->conf, &rp->plan, &process, status, error, error_size);
	if (!rp->node) {
		rp_ringpost_destroy(rp);
		return NULL;
	}
	rp->ctl = rp_node_control(rp->node);
	rp_control_on_wake(rp->ctl, on_wake, rp);
	return rp;
}

int rp_ringpost_run(struct rp_ringpost *rp)
{
	return rp_node_run(rp->node);
}

void rp_ringpost_stop(struct rp_ringpost *rp)
{
	rp_node_request_stop(rp->node);
}

static void wrappers_free(struct rp_ringpost *rp)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(&rp->watches)))
		free(rp_list_entry(n, struct rp_ringpost_watch, node));
	while ((n = rp_list_pop_front(&rp->hooks)))
		free(rp_list_entry(n, struct shard_hook, node));
}

static void polled_client_free(struct polled_client *p)
{
	rp_list_remove(&p->node);
	rp_loop_fd_remove(&p->watch);
	rp_loop_timer_cancel(&p->again);
	rp_client_close(p->client);
	free(p);
}

static void posted_free(struct rp_list *list)
{
	struct rp_list *n;

	while ((n = rp_list_pop_front(list))) {
		struct posted *p = rp_list_entry(n, struct posted, node);

		rp_loop_timer_cancel(&p->timer);
		free(p);
	}
}

void rp_ringpost_destroy(struct rp_ringpost *rp)
{
	if (!rp)
		return;
	while (!rp_list_empty(&rp->clients))
		polled_client_free(rp_list_entry(rp->clients.next, struct polled_client, node));
	posted_free(&rp->timed);
	posted_free(&rp->posted);
	if (rp->last_get)
		rp_kv_version_unref(rp->last_get);
	rp_node_destroy(rp->node);
	wrappers_free(rp);
	log_close();
	rp_conf_free(&rp->conf);
	pthread_mutex_destroy(&rp->mutex);
	free(rp->argv);
	free(rp);
}

/* ---- calls from other threads ---- */

void rp_ringpost_post(struct rp_ringpost *rp, rp_ringpost_fn fn, void *ctx)
{
	struct posted *p = rp_zalloc(sizeof(*p));

	p->fn = fn;
	p->ctx = ctx;
	pthread_mutex_lock(&rp->mutex);
	rp_list_push_back(&rp->posted, &p->node);
	pthread_mutex_unlock(&rp->mutex);
	rp_control_wake(rp->ctl);
}

static void on_wake(void *ctx)
{
	struct rp_ringpost *rp = ctx;
	struct rp_list batch, *n;

	rp_list_init(&batch);
	pthread_mutex_lock(&rp->mutex);
	rp_list_splice_back(&batch, &rp->posted);
	pthread_mutex_unlock(&rp->mutex);
	while ((n = rp_list_pop_front(&batch))) {
		struct posted p = *rp_list_entry(n, struct posted, node);

		free(rp_list_entry(n, struct posted, node));
		p.fn(p.ctx);
	}
}

static void on_due(void *ctx)
{
	struct posted *p = ctx;
	rp_ringpost_fn fn = p->fn;
	void *user = p->ctx;

	rp_list_unlink(&p->node);
	free(p);
	fn(user);
}

void rp_ringpost_after(struct rp_ringpost *rp, uint64_t ns, rp_ringpost_fn fn, void *ctx)
{
	struct posted *p = rp_zalloc(sizeof(*p));

	p->fn = fn;
	p->ctx = ctx;
	rp_list_push_back(&rp->timed, &p->node);
	rp_loop_timer_setup(&p->timer, on_due, p);
	rp_loop_timer_in(rp_control_loop(rp->ctl), &p->timer, ns);
}

/* ---- the node ---- */

uint64_t rp_ringpost_node(const struct rp_ringpost *rp)
{
	return rp_node_id(rp->node);
}

uint16_t rp_ringpost_port(const struct rp_ringpost *rp)
{
	return rp_control_client_port(rp->ctl);
}

struct rp_grpc_server *rp_ringpost_server(struct rp_ringpost *rp)
{
	return rp_control_server(rp->ctl);
}

static void on_call_ended(void *ctx, const struct rp_grpc_call *call, const char *path,
	enum rp_grpc_code code, uint64_t started_ns)
{
	struct rp_ringpost *rp = ctx;
	struct rp_ringpost_span span = {.method = path,
		.status = (int)code,
		.duration_ns = rp_loop_now_ns(rp_control_loop(rp->ctl)) - started_ns,
		.traceparent = rp_grpc_call_metadata(call, "traceparent", NULL),
		.tracestate = rp_grpc_call_metadata(call, "tracestate", NULL)};
	struct timespec now;

	clock_gettime(CLOCK_REALTIME, &now);
	span.start_ns =
		(uint64_t)now.tv_sec * RP_NS_PER_S + (uint64_t)now.tv_nsec - span.duration_ns;
	rp->tracer(rp->tracer_ctx, &span);
}

void rp_ringpost_set_tracer(struct rp_ringpost *rp,
	void (*tracer)(void *ctx, const struct rp_ringpost_span *span), void *ctx)
{
	rp->tracer = tracer;
	rp->tracer_ctx = ctx;
	rp_grpc_server_set_tracer(rp_control_server(rp->ctl), tracer ? on_call_ended : NULL, rp);
}

struct rp_loop *rp_ringpost_loop(struct rp_ringpost *rp)
{
	return rp_control_loop(rp->ctl);
}

bool rp_ringpost_reload(struct rp_ringpost *rp, char *error, size_t error_size)
{
	return rp_control_reload(rp->ctl, error, error_size);
}

void rp_ringpost_restart(struct rp_ringpost *rp)
{
	rp_control_restart(rp->ctl);
}

void rp_ringpost_pause(struct rp_ringpost *rp, uint64_t ns)
{
	rp_control_pause(rp->ctl, ns);
}

void rp_ringpost_drain(struct rp_ringpost *rp, bool on)
{
	rp_control_drain(rp->ctl, on);
}

struct metrics_call {
	rp_ringpost_metric_fn fn;
	rp_ringpost_fn done;
	void *ctx;
};

static void on_metrics(void *ctx, const struct rp_metrics *m)
{
	struct metrics_call call = *(struct metrics_call *)ctx;

	free(ctx);
	for (size_t i = 0; i < m->count; i++)
		call.fn(call.ctx, rp_metric_info(&m->items[i])->name, m->items[i].labels,
			m->items[i].value);
	if (call.done)
		call.done(call.ctx);
}

void rp_ringpost_metrics(
	struct rp_ringpost *rp, rp_ringpost_metric_fn fn, rp_ringpost_fn done, void *ctx)
{
	struct metrics_call *call = rp_zalloc(sizeof(*call));

	*call = (struct metrics_call){.fn = fn, .done = done, .ctx = ctx};
	rp_control_metrics(rp->ctl, on_metrics, call);
}

/* ---- keys ---- */

void rp_ringpost_put(struct rp_ringpost *rp, struct rp_ringpost_bytes key,
	struct rp_ringpost_bytes value, rp_ringpost_done_fn done, void *ctx)
{
	rp_local_client_put(rp_control_client(rp->ctl), span_of(key), span_of(value), done, ctx);
}

void rp_ringpost_delete(
	struct rp_ringpost *rp, struct rp_ringpost_bytes key, rp_ringpost_done_fn done, void *ctx)
{
	rp_local_client_delete(rp_control_client(rp->ctl), span_of(key), done, ctx);
}

static struct rp_ringpost_kv kv_of(const struct rp_kv_version *v)
{
	return (struct rp_ringpost_kv){
		.key = bytes_of(rp_kv_version_key(v)),
		.value = bytes_of(rp_kv_version_value(v)),
		.create_revision = v->create_revision,
		.mod_revision = v->mod_revision,
		.version = v->version,
		.lease = v->lease,
		.deleted = v->deleted,
	};
}

static bool keep_version(void *ctx, const struct rp_kv_version *v)
{
	struct rp_ringpost *rp = ctx;

	rp->last_get = rp_kv_version_ref((struct rp_kv_version *)v);
	return false;
}

bool rp_ringpost_get(
	struct rp_ringpost *rp, struct rp_ringpost_bytes key, struct rp_ringpost_kv *out)
{
	if (rp->last_get)
		rp_kv_version_unref(rp->last_get);
	rp->last_get = NULL;
	rp_local_client_range(
		rp_control_client(rp->ctl), span_of(key), (struct rp_span){0}, 1, keep_version, rp);
	if (rp->last_get)
		*out = kv_of(rp->last_get);
	return rp->last_get != NULL;
}

/* Returns the end of the etcd key range that covers a prefix. The caller frees *storage. */
static struct rp_span prefix_end(struct rp_ringpost_bytes prefix, uint8_t **storage)
{
	size_t n = prefix.length;

	*storage = rp_zalloc(n + 1);
	if (n > 0)
		memcpy(*storage, prefix.data, n);
	while (n > 0 && (*storage)[n - 1] == 0xff)
		n--;
	if (n == 0)
		return (struct rp_span){(const uint8_t *)"", 1};
	(*storage)[n - 1]++;
	return (struct rp_span){*storage, n};
}

/* Returns the start of that range. Keys cannot be empty, so the smallest key is one zero byte. */
static struct rp_span prefix_start(struct rp_ringpost_bytes prefix)
{
	return prefix.length > 0 ? span_of(prefix) : (struct rp_span){(const uint8_t *)"", 1};
}

struct prefix_call {
	bool (*fn)(void *ctx, const struct rp_ringpost_kv *kv);
	void *ctx;
};

static bool on_prefix(void *ctx, const struct rp_kv_version *v)
{
	struct prefix_call *call = ctx;
	struct rp_ringpost_kv kv = kv_of(v);

	return call->fn(call->ctx, &kv);
}

ssize_t rp_ringpost_prefix(struct rp_ringpost *rp, struct rp_ringpost_bytes prefix,
	bool (*fn)(void *ctx, const struct rp_ringpost_kv *kv), void *ctx)
{
	struct prefix_call call = {fn, ctx};
	uint8_t *storage;
	struct rp_span end = prefix_end(prefix, &storage);
	ssize_t n = rp_local_client_range(
		rp_control_client(rp->ctl), prefix_start(prefix), end, 0, on_prefix, &call);

	free(storage);
	return n;
}

static void on_watch_event(void *ctx, const struct rp_kv_version *v)
{
	struct rp_ringpost_watch *w = ctx;
	struct rp_ringpost_kv kv = kv_of(v);

	w->event(w->ctx, &kv);
}

static void on_watch_end(void *ctx, int64_t compacted_revision)
{
	struct rp_ringpost_watch w = *(struct rp_ringpost_watch *)ctx;

	rp_list_unlink(&((struct rp_ringpost_watch *)ctx)->node);
	free(ctx);
	if (w.end)
		w.end(w.ctx, compacted_revision);
}

struct rp_ringpost_watch *rp_ringpost_watch(struct rp_ringpost *rp, struct rp_ringpost_bytes prefix,
	bool exact, int64_t start_revision,
	void (*event)(void *ctx, const struct rp_ringpost_kv *kv),
	void (*end)(void *ctx, int64_t compacted_revision), void *ctx)
{
	static const struct rp_local_client_watch_ops ops = {
		.event = on_watch_event, .end = on_watch_end};
	struct rp_ringpost_watch *w = rp_zalloc(sizeof(*w));
	uint8_t *storage = NULL;
	struct rp_span last = exact ? (struct rp_span){0} : prefix_end(prefix, &storage);

	*w = (struct rp_ringpost_watch){.event = event, .end = end, .ctx = ctx};
	rp_list_push_back(&rp->watches, &w->node);
	w->watch = rp_local_client_watch(
		rp_control_client(rp->ctl), prefix_start(prefix), last, start_revision, &ops, w);
	free(storage);
	if (w->watch)
		return w;
	rp_ringpost_unwatch(w);
	errno = EINVAL;
	return NULL;
}

void rp_ringpost_unwatch(struct rp_ringpost_watch *w)
{
	if (!w)
		return;
	rp_local_client_unwatch(w->watch);
	rp_list_unlink(&w->node);
	free(w);
}

/* ---- queues ---- */

static void poll_client(void *ctx)
{
	struct polled_client *p = ctx;
	struct rp_client_event events[256];

	for (unsigned round = 0; round < 4; round++) {
		int count = rp_client_poll(p->client, events, RP_ARRAY_SIZE(events), 0);

		if (count <= 0)
			return;
		for (int i = 0; i < count; i++)
			p->on_event(p->ctx, &events[i]);
	}
	rp_loop_timer_in(p->loop, &p->again, 0);
}

static void on_client_readable(void *ctx, uint32_t events)
{
	poll_client(ctx);
}

struct rp_client *rp_ringpost_connect(struct rp_ringpost *rp, const char *main_queue,
	void (*on_event)(void *ctx, const struct rp_client_event *event), void *ctx)
{
	int rc = rp_control_connect_local(rp->ctl, main_queue);
	struct rp_client *client = rc < 0 ? NULL : rp_client_adopt(rc);
	struct polled_client *p;

	if (rc < 0)
		errno = -rc;
	if (!client || !on_event)
		return client;
	p = rp_zalloc(sizeof(*p));
	*p = (struct polled_client){.loop = rp_control_loop(rp->ctl),
		.client = client,
		.on_event = on_event,
		.ctx = ctx};
	rp_list_push_back(&rp->clients, &p->node);
	rp_loop_fd_setup(&p->watch, on_client_readable, p);
	rp_loop_timer_setup(&p->again, poll_client, p);
	rp_loop_timer_in(p->loop, &p->again, 0);
	rc = rp_loop_fd_add(p->loop, &p->watch, rp_client_fd(client), EPOLLIN);
	if (rc == 0)
		return client;
	polled_client_free(p);
	errno = -rc;
	return NULL;
}

static bool run_hook(void *ctx, uint64_t now_ns)
{
	const struct shard_hook *hook = ctx;

	return hook->poll(hook->ctx);
}

int rp_ringpost_on_shard(
	struct rp_ringpost *rp, const char *main_queue, bool (*poll)(void *ctx), void *ctx)
{
	struct shard_hook *hook = rp_zalloc(sizeof(*hook));
	const struct rp_protocol protocol = {
		.receive = run_hook, .fd = -1, .source = RP_PROTOCOL_PROGRAM, .ctx = hook};

	*hook = (struct shard_hook){.poll = poll, .ctx = ctx};
	rp_list_push_back(&rp->hooks, &hook->node);
	return rp_node_add_protocol(
		rp->node, rp_queue_hash(main_queue, strlen(main_queue)), &protocol);
}

int rp_ringpost_queue_link(
	struct rp_ringpost *rp, struct rp_ringpost_bytes request, struct rp_ringpost_bytes reply)
{
	return rp_control_queue_link(rp->ctl, span_of(request), span_of(reply));
}

uint64_t rp_ringpost_queue_dispatcher(struct rp_ringpost *rp, struct rp_ringpost_bytes queue)
{
	return rp_control_queue_dispatcher(rp->ctl, span_of(queue));
}
