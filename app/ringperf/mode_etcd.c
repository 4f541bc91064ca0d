/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The modes etcd-put, etcd-range and etcd-watch. They work against any etcd v3 server, so that
 * ringpostd and etcd can be compared with one client.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <etcdserverpb/rpc.pb-c.h>

#include "calls.h"

#define PREFIX "/ringperf/"

static ProtobufCBinaryData bytes_of(const void *data, size_t length)
{
	return (ProtobufCBinaryData){.data = (uint8_t *)data, .len = length};
}

/* Builds a put whose value has --size bytes. */
static size_t put_request(struct calls *c, const char *key, const uint8_t **data)
{
	Etcdserverpb__PutRequest m = ETCDSERVERPB__PUT_REQUEST__INIT;

	m.key = bytes_of(key, strlen(key));
	m.value = bytes_of(c->value, c->run->options->size);
	*data = c->buffer;
	return etcdserverpb__put_request__pack(&m, c->buffer);
}

static const char *key_of(struct calls *c, uint64_t n)
{
	static char key[64];

	snprintf(key, sizeof(key), PREFIX "%08u", (unsigned)(n % c->run->options->keys));
	return key;
}

/* ---- etcd-put ---- */

static size_t etcd_put_request(struct calls *c, uint64_t n, const uint8_t **data)
{
	return put_request(c, key_of(c, n), data);
}

static int etcd_put_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct calls_ops ops = {
		.path = "/etcdserverpb.KV/Put", .request = etcd_put_request};

	return calls_begin(r, &ops);
}

const struct perf_mode perf_mode_etcd_put = {
	.name = "etcd-put",
	.text = "Put keys on an etcd server",
	.needs = PERF_NEEDS_SOCKETS,
	.measures = "round trip",
	.window = 1,
	.begin = etcd_put_begin,
	.poll = calls_poll,
	.end = calls_end,
};

/* ---- etcd-range ---- */

/** The most puts, and about the most bytes, that are in flight before the run. */
#define FILLING_MAX 256u
#define FILLING_BYTES_MAX (16u << 20)

struct filling {
	unsigned put, answered;
};

static void filled(
	void *ctx, enum rp_grpc_code code, const char *message, const uint8_t *data, size_t length)
{
	struct calls *c = ctx;
	struct filling *f = c->mode;

	f->answered++;
	if (code != RP_GRPC_OK)
		calls_fail(c, message);
}

/* Writes the keys that the run will read. Returns true when all keys exist. */
static bool range_ready(struct calls *c)
{
	struct filling *f = c->mode;
	unsigned window = RP_MIN(FILLING_BYTES_MAX / c->run->options->size + 1, FILLING_MAX);

	while (f->put < c->run->options->keys && f->put - f->answered < window) {
		const uint8_t *data;
		size_t length = put_request(c, key_of(c, f->put), &data);

		if (!rp_grpc_channel_unary(c->channels[0], "/etcdserverpb.KV/Put", NULL, 0,
			    RP_NEVER, data, length, filled, c)) {
			calls_fail(c, "out of memory");
			return false;
		}
		f->put++;
	}
	return f->answered == c->run->options->keys;
}

static size_t etcd_range_request(struct calls *c, uint64_t n, const uint8_t **data)
{
	Etcdserverpb__RangeRequest m = ETCDSERVERPB__RANGE_REQUEST__INIT;
	const char *key = key_of(c, n);

	m.key = bytes_of(key, strlen(key));
	*data = c->buffer;
	return etcdserverpb__range_request__pack(&m, c->buffer);
}

static int etcd_range_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct calls_ops ops = {.path = "/etcdserverpb.KV/Range",
		.request = etcd_range_request,
		.ready = range_ready};
	int rc = calls_begin(r, &ops);
	struct calls *c = r->state;

	if (rc == 0)
		c->mode = calloc(1, sizeof(struct filling));
	return rc == 0 && !c->mode ? -1 : rc;
}

const struct perf_mode perf_mode_etcd_range = {
	.name = "etcd-range",
	.text = "Read single keys from an etcd server",
	.needs = PERF_NEEDS_SOCKETS,
	.measures = "round trip",
	.window = 1,
	.begin = etcd_range_begin,
	.poll = calls_poll,
	.end = calls_end,
};

/* ---- etcd-watch ---- */

/** The start of the watched value, in host byte order. */
struct put_times {
	uint64_t planned_ns, begun_ns;
};

_Static_assert(sizeof(struct put_times) <= PERF_MESSAGE_MIN, "every --size must hold the times");

struct watching {
	bool asked;
	unsigned created;
	/*
	 * An arena for decoding one response. With malloc(), this client would be slower than the
	 * server.
	 */
	size_t used;
	max_align_t parts[1024];
};

static void *part_alloc(void *ctx, size_t size)
{
	struct watching *w = ctx;
	size_t count = size / sizeof(w->parts[0]) + 1;

	if (count > RP_ARRAY_SIZE(w->parts) - w->used)
		return malloc(size);
	w->used += count;
	return &w->parts[w->used - count];
}

static void part_free(void *ctx, void *part)
{
	const struct watching *w = ctx;

	if ((uintptr_t)part - (uintptr_t)w->parts >= sizeof(w->parts))
		free(part);
}

/* Records each event as one completion of the put that caused the event. */
static void watch_message(
	struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct calls *c = ctx;
	struct watching *w = c->mode;
	ProtobufCAllocator parts = {part_alloc, part_free, w};
	Etcdserverpb__WatchResponse *m = etcdserverpb__watch_response__unpack(&parts, length, data);
	uint64_t now_ns = rp_loop_clock_ns();
	struct put_times times;

	w->used = 0;
	if (!m || m->canceled) {
		calls_fail(
			c, m ? "the server cancelled a watch" : "cannot decode a watch response");
		etcdserverpb__watch_response__free_unpacked(m, &parts);
		return;
	}
	w->created += m->created;
	for (size_t i = 0; i < m->n_events; i++) {
		const ProtobufCBinaryData *v = &m->events[i]->kv->value;

		if (v->len < sizeof(times)) {
			c->run->faults++;
			continue;
		}
		memcpy(&times, v->data, sizeof(times));
		perf_pace_done(&c->run->pace, times.planned_ns, times.begun_ns, 1, now_ns);
	}
	etcdserverpb__watch_response__free_unpacked(m, &parts);
}

static void watch_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message, void *ctx)
{
	if (code != RP_GRPC_CANCELLED)
		calls_fail(ctx, message);
}

static bool watch_ready(struct calls *c)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = watch_message, .on_finish = watch_finish};
	Etcdserverpb__WatchRequest m = ETCDSERVERPB__WATCH_REQUEST__INIT;
	Etcdserverpb__WatchCreateRequest create = ETCDSERVERPB__WATCH_CREATE_REQUEST__INIT;
	struct watching *w = c->mode;
	uint8_t data[256];
	size_t length;

	if (w->asked)
		return w->created == c->run->options->watchers;
	w->asked = true;
	create.key = bytes_of(PREFIX "watched", strlen(PREFIX "watched"));
	m.request_union_case = ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST;
	m.create_request = &create;
	length = etcdserverpb__watch_request__pack(&m, data);
	/* Give each watcher its own stream, as separate clients would have. */
	for (unsigned i = 0; i < c->run->options->watchers; i++) {
		struct rp_grpc_client_call *call =
			rp_grpc_channel_call(c->channels[i % c->channel_count],
				"/etcdserverpb.Watch/Watch", NULL, 0, RP_NEVER, &ops, c);

		if (!call || rp_grpc_client_call_send(call, data, length) != 0) {
			calls_fail(c, "cannot start a watch");
			return false;
		}
	}
	return false;
}

static size_t etcd_watch_request(struct calls *c, uint64_t n, const uint8_t **data)
{
	const struct put_times times = {c->building->planned_ns, c->building->begun_ns};

	memcpy(c->value, &times, sizeof(times));
	return put_request(c, PREFIX "watched", data);
}

static int etcd_watch_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct calls_ops ops = {.path = "/etcdserverpb.KV/Put",
		.request = etcd_watch_request,
		.ready = watch_ready,
		.silent = true};
	int rc = calls_begin(r, &ops);
	struct calls *c = r->state;

	if (rc == 0)
		c->mode = calloc(1, sizeof(struct watching));
	return rc == 0 && !c->mode ? -1 : rc;
}

const struct perf_mode perf_mode_etcd_watch = {
	.name = "etcd-watch",
	.text = "Put one key on an etcd server and receive the events on many watches",
	.needs = PERF_NEEDS_SOCKETS,
	.measures = "one way from put to event",
	.unit = "events",
	.fan_out = true,
	.window = 1,
	.begin = etcd_watch_begin,
	.poll = calls_poll,
	.end = calls_end,
};
