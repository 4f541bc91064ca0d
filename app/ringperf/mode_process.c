/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode process: jobs through a running ringpostd (docs/reference/job-api.md). The client
 * submits jobs. The process with --serve is the worker, and answers each job with --outputs
 * response chunks.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <ringpost/v1/process.pb-c.h>

#include <base/util/assert.h>

#include "calls.h"

#define QUEUE "ringperf"
#define JOB_TTL_MS 20000
#define WORKER_PREFETCH 128u
/** The server's limit on open jobs for each stream. */
#define JOBS_MAX 128u
#define PERF_STREAMS_MAX 1024u

typedef Ringpost__V1__RunEvent RunEvent;
typedef Ringpost__V1__WorkItem WorkItem;

/** One stream for each connection: Run for the requester, Work for the worker. */
struct process {
	struct rp_grpc_client_call *streams[PERF_STREAMS_MAX];
};

static uint8_t payload[PERF_MESSAGE_MAX];

static bool send_on(struct calls *c, struct rp_grpc_client_call *stream, const ProtobufCMessage *m)
{
	size_t length = protobuf_c_message_get_packed_size(m);

	RP_ASSERT(length <= CALLS_REQUEST_MAX);
	protobuf_c_message_pack(m, c->buffer);
	return rp_grpc_client_call_send(stream, c->buffer, length) == 0;
}

static void on_finish(
	struct rp_grpc_client_call *call, enum rp_grpc_code code, const char *message, void *ctx)
{
	if (code != RP_GRPC_CANCELLED)
		calls_fail(ctx, message[0] ? message : "ringpostd ended the stream");
}

/* Opens a stream on each channel. Returns false and fails the run on error. */
static bool open_streams(struct calls *c, const char *path, const struct rp_grpc_client_ops *ops)
{
	struct process *p = c->mode;

	for (unsigned i = 0; i < c->channel_count; i++) {
		p->streams[i] =
			rp_grpc_channel_call(c->channels[i], path, NULL, 0, RP_NEVER, ops, c);
		if (!p->streams[i]) {
			calls_fail(c, "cannot open a gRPC stream");
			return false;
		}
	}
	return true;
}

/* ---- Requester ---- */

static void run_message(
	struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct calls *c = ctx;
	struct perf_run *r = c->run;
	RunEvent *e = ringpost__v1__run_event__unpack(NULL, length, data);

	if (!e || e->id == 0 || e->id > c->slot_count) {
		calls_fail(c, "cannot decode a RunEvent");
	} else if (e->event_case == RINGPOST__V1__RUN_EVENT__EVENT_OUTPUT) {
		r->pace.units += perf_pace_in_window(&r->pace, rp_loop_clock_ns());
		r->faults += e->output->data.len != r->options->size;
	} else if (e->event_case == RINGPOST__V1__RUN_EVENT__EVENT_END) {
		calls_slot_end(&c->slots[e->id - 1], NULL);
	} else if (e->event_case == RINGPOST__V1__RUN_EVENT__EVENT_FAILED) {
		calls_slot_end(&c->slots[e->id - 1], e->failed->reason);
	}
	ringpost__v1__run_event__free_unpacked(e, NULL);
}

static bool run_ready(struct calls *c)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = run_message, .on_finish = on_finish};

	return open_streams(c, "/ringpost.v1.Process/Run", &ops);
}

static bool run_begin(struct calls *c, struct calls_slot *s)
{
	Ringpost__V1__RunRequest m = RINGPOST__V1__RUN_REQUEST__INIT;
	Ringpost__V1__Job job = RINGPOST__V1__JOB__INIT;
	unsigned index = (unsigned)(s - c->slots);
	struct process *p = c->mode;

	job.queue = (char *)QUEUE;
	job.data = (ProtobufCBinaryData){.data = payload, .len = c->run->options->size};
	job.ttl_ms = JOB_TTL_MS;
	m.id = index + 1;
	m.act_case = RINGPOST__V1__RUN_REQUEST__ACT_JOB;
	m.job = &job;
	return send_on(c, p->streams[index % c->channel_count], &m.base);
}

/* ---- Worker ---- */

static bool work_send(struct calls *c, struct rp_grpc_client_call *call, uint64_t job, bool end)
{
	Ringpost__V1__WorkEvent m = RINGPOST__V1__WORK_EVENT__INIT;
	Ringpost__V1__Output output = RINGPOST__V1__OUTPUT__INIT;
	Ringpost__V1__End last = RINGPOST__V1__END__INIT;

	m.job = job;
	if (end) {
		m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_END;
		m.end = &last;
	} else {
		output.data = (ProtobufCBinaryData){.data = payload, .len = c->run->options->size};
		m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_OUTPUT;
		m.output = &output;
	}
	return send_on(c, call, &m.base);
}

static void work_message(
	struct rp_grpc_client_call *call, const uint8_t *data, size_t length, void *ctx)
{
	struct calls *c = ctx;
	WorkItem *w = ringpost__v1__work_item__unpack(NULL, length, data);

	if (!w) {
		calls_fail(c, "cannot decode a WorkItem");
		return;
	}
	if (w->item_case == RINGPOST__V1__WORK_ITEM__ITEM_ASSIGNED) {
		bool sent = true;

		c->run->pace.ended_in_window++;
		for (uint32_t i = 0; i < c->run->options->outputs && sent; i++)
			sent = work_send(c, call, w->job, false);
		if (!sent || !work_send(c, call, w->job, true))
			calls_fail(c, "ringpostd is not reading the Work stream");
	} else if (w->item_case == RINGPOST__V1__WORK_ITEM__ITEM_SETTLED) {
		c->run->faults += w->settled->status != 0;
	}
	ringpost__v1__work_item__free_unpacked(w, NULL);
}

static bool work_begin(struct calls *c)
{
	static const struct rp_grpc_client_ops ops = {
		.on_message = work_message, .on_finish = on_finish};
	Ringpost__V1__WorkEvent m = RINGPOST__V1__WORK_EVENT__INIT;
	Ringpost__V1__Register reg = RINGPOST__V1__REGISTER__INIT;
	struct process *p = c->mode;

	reg.queue = (char *)QUEUE;
	reg.prefetch = WORKER_PREFETCH;
	m.event_case = RINGPOST__V1__WORK_EVENT__EVENT_REGISTER;
	m.register_ = &reg;
	if (!open_streams(c, "/ringpost.v1.Process/Work", &ops))
		return false;
	for (unsigned i = 0; i < c->channel_count; i++)
		if (!send_on(c, p->streams[i], &m.base))
			calls_fail(c, "cannot register the worker");
	return !c->failed;
}

/* ---- Mode callbacks ---- */

static int process_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct calls_ops ops = {.ready = run_ready, .begin = run_begin};
	struct calls *c;
	int rc;

	if (r->options->window > JOBS_MAX || r->options->connections > PERF_STREAMS_MAX) {
		r->why = "--window must be at most 128, and --connections at most 1024";
		return -EINVAL;
	}
	rc = calls_begin(r, &ops);
	if (rc)
		return rc;
	c = r->state;
	c->mode = calloc(1, sizeof(struct process));
	return c->mode ? 0 : -ENOMEM;
}

static bool process_poll(struct perf_run *r, uint64_t now_ns)
{
	struct calls *c = r->state;

	if (!r->options->server)
		return calls_poll(r, now_ns);
	if (!c->started && c->ready_count == c->channel_count)
		c->started = work_begin(c);
	if (rp_loop_run_once(c->loop, 10 * RP_NS_PER_MS) < 0)
		calls_fail(c, "epoll_wait failed");
	return true;
}

const struct perf_mode perf_mode_process = {
	.name = "process",
	.text = "Submit jobs to a ringpostd; --serve is the worker",
	.details = "Both processes use the job API of the node at --peer and --port.",
	.needs = PERF_NEEDS_SOCKETS,
	.measures = "round trip from job submission to completion",
	.unit = "outputs",
	.begin = process_begin,
	.poll = process_poll,
	.end = calls_end,
};
