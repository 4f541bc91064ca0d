/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode job, which submits jobs through libringpost. The process with --serve is the worker.
 *
 * A job says how the worker must respond, so the worker needs no options for the load. A job and
 * each of its response chunks consist of a head and of a fixed binary pattern, and have the same
 * size. Both ends compare every byte.
 *
 * In a sweep, each job also names its service time (workload.h). The worker simulates that time by
 * withholding the response, so one thread can be many workers.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>

#include "queues.h"

#define WORKER_WINDOW_DEFAULT 1024u
/** A power of two above the largest --window, because jobs may overtake each other. */
#define JOBS_MAX 32768u
/** The most jobs in one loop iteration, so that the node can work on the previous ones. */
#define BATCH_MAX 256u
/** The most turns that the worker gives its jobs in one loop iteration. */
#define TURNS_MAX 128u

/** The start of a job and of a chunk, in host byte order. */
struct head {
	uint32_t job;	     /**< The low bits of the requester's number for the job. */
	uint32_t service_ns; /**< The time for which the worker withholds the response. */
	uint16_t chunks;     /**< The number of chunks in the whole response. */
	uint16_t interleave; /**< 1 if the worker must turn to its next job after each chunk. */
	uint32_t chunk;	     /**< The number of this chunk, from 1. A job has 0. */
};

_Static_assert(sizeof(struct head) <= PERF_MESSAGE_MIN, "the smallest job has a head");

/** A job that the requester has submitted. */
struct submitted {
	uint64_t planned_ns, begun_ns; /**< `begun_ns` is 0 in a free entry. */
	uint32_t received;	       /**< The number of chunks so far. */
	uint32_t service_ns;
};

/** A job that the worker has received. */
struct running {
	struct rp_client_consumer *consumer;
	uint64_t id;
	uint64_t served_ns; /**< The end of the service time. */
	uint32_t bytes;
	struct head next; /**< The head of the next chunk. */
};

struct state {
	struct queues queues;
	uint32_t window;
	uint32_t open; /**< The used entries of `submitted` or of `running`. */
	uint64_t last_job;
	uint64_t next_job_ns; /**< No job is due before this time. */
	union {
		struct submitted submitted[JOBS_MAX]; /**< Indexed by the job's number. */
		struct running running[JOBS_MAX];     /**< In the order of arrival. */
	};
	uint8_t *data; /**< Space for a head, followed by the pattern. */
	size_t data_bytes;
};

/* Makes `data` longer. The pattern has every byte value, and differs between nearby offsets. */
static void extend_pattern(struct state *s, size_t bytes)
{
	uint8_t *data = rp_malloc(bytes);

	for (uint32_t i = 0; i < bytes; i++)
		data[i] = (uint8_t)(i * 2654435761u >> 24);
	free(s->data);
	s->data = data;
	s->data_bytes = bytes;
}

/* Returns true if an event's value has the pattern after its head. */
static inline bool has_pattern(struct state *s, const struct rp_client_event *e)
{
	const size_t head = sizeof(struct head);

	if (e->value_bytes > s->data_bytes)
		extend_pattern(s, e->value_bytes);
	return e->value_bytes >= head &&
	       memcmp((const uint8_t *)e->value + head, s->data + head, e->value_bytes - head) == 0;
}

/* ---- The requester ---- */

static struct head head_of(
	const struct perf_options *o, uint64_t job, uint32_t service_ns, uint32_t chunk)
{
	return (struct head){(uint32_t)job, service_ns, (uint16_t)o->chunks, o->interleave, chunk};
}

static bool has_schedule(const struct perf_run *r)
{
	return r->pace.begin_ns > 0;
}

static void start_schedule(struct perf_run *r, uint64_t now_ns)
{
	perf_run_pace(r, now_ns);
	/* The arrivals have the time as their seed, and the service times need another seed. */
	if (perf_is_sweep(r->options))
		perf_workload_begin(&r->workload, &r->options->workload, ~now_ns);
}

static void record_done(struct perf_run *r, const struct submitted *job, uint64_t now_ns)
{
	perf_pace_done(&r->pace, job->planned_ns, job->begun_ns, r->options->chunks, now_ns);
	if (perf_is_sweep(r->options) && perf_pace_in_window(&r->pace, job->planned_ns))
		perf_workload_done(&r->workload, now_ns - job->planned_ns, job->service_ns);
}

/* Returns true if a job's failure is a result of --rate, and does not end the run. */
static bool is_shed(const struct perf_run *r, enum rp_client_status status)
{
	/* A run with --count sends no first job that proves the presence of a worker. */
	bool has_worker = r->options->count > 0 ? r->pace.done > 0 : has_schedule(r);

	if (r->rate == 0 || perf_is_sweep(r->options) || !has_worker)
		return false;
	return status == RP_CLIENT_FULL || status == RP_CLIENT_DEADLINE_EXCEEDED;
}

static void on_response(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	const struct perf_options *o = r->options;
	struct state *s = r->state;
	struct submitted *job = &s->submitted[e->id % JOBS_MAX];
	const struct head expected = head_of(o, e->id, job->service_ns, ++job->received);
	bool last = e->type == RP_CLIENT_JOB_DONE;

	if (e->status != RP_CLIENT_OK) {
		bool lacks_worker = e->status == RP_CLIENT_DEADLINE_EXCEEDED ||
				    e->status == RP_CLIENT_NO_CONSUMER;

		perf_pace_lost(&r->pace, job->planned_ns);
		job->begun_ns = 0;
		s->open--;
		if (is_shed(r, e->status))
			return;
		perf_run_fail(r, "a job failed with %s: %s; %s", rp_client_status_name(e->status),
			e->reason,
			lacks_worker ? "is `ringperf job --serve` running, with the same --queues?"
				     : "see the worker's output and `ringpostctl doctor`");
	} else if (job->begun_ns == 0 || last != (job->received == o->chunks) ||
		   e->value_bytes != o->size || !has_pattern(s, e) ||
		   memcmp(e->value, &expected, sizeof(expected)) != 0) {
		r->faults++;
		perf_run_fail(r, "chunk %u of a job is wrong; does queue %s have another worker?",
			job->received, s->queues.main_queue);
	} else if (last) {
		if (has_schedule(r))
			record_done(r, job, now_ns);
		else
			start_schedule(r, now_ns);
		job->begun_ns = 0;
		s->open--;
	}
}

/* Submits one job. Returns its entry, or NULL if the window or the client is full. */
static struct submitted *submit_one(
	struct perf_run *r, struct state *s, uint32_t service_ns, uint64_t now_ns)
{
	const struct perf_options *o = r->options;
	const struct rp_client_job job = {
		.queue = s->queues.main_queue,
		.data = s->data,
		.data_bytes = o->size,
		.ttl_ms = o->connect_ns / RP_NS_PER_MS,
	};
	const struct head head = head_of(o, s->last_job + 1, service_ns, 0);
	struct submitted *entry = &s->submitted[head.job % JOBS_MAX];
	int64_t rc;

	if (s->open >= s->window || entry->begun_ns != 0) {
		perf_pace_block(&r->pace, PERF_WINDOW_FULL);
		return NULL;
	}
	memcpy(s->data, &head, sizeof(head));
	rc = rp_client_submit(s->queues.clients[0], &job);
	if (rc < 0) {
		if (rc != -EAGAIN)
			queues_fail(&s->queues, "submit a job", rc);
		perf_pace_block(&r->pace, PERF_BACKPRESSURE);
		return NULL;
	}
	*entry = (struct submitted){.begun_ns = now_ns, .service_ns = service_ns};
	s->last_job++;
	s->open++;
	return entry;
}

/* Submits the jobs that are due. Returns false if the window or the client is full. */
static bool submit_due(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	for (unsigned n = 0; n < BATCH_MAX && perf_pace_due(&r->pace, now_ns); n++) {
		struct submitted *entry = submit_one(r, s, r->workload.next_service_ns, now_ns);

		if (!entry)
			return false;
		entry->planned_ns = perf_pace_take(&r->pace, now_ns);
		if (perf_is_sweep(r->options))
			perf_workload_arrive(&r->workload, entry->planned_ns,
				perf_pace_in_window(&r->pace, entry->planned_ns));
	}
	return true;
}

/*
 * Submits one unmeasured job, whose response starts the schedule. A timed run would otherwise
 * measure the start of the worker and of the queue. A run with --count measures every job.
 */
static bool await_worker(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	bool worked;

	if (r->options->count > 0) {
		start_schedule(r, now_ns);
		return true;
	}
	if (s->last_job == 0)
		(void)submit_one(r, s, 0, now_ns);
	worked = queues_poll(&s->queues);
	if (!worked)
		queues_sleep(&s->queues, RP_NEVER, now_ns);
	return worked;
}

/* The deadlines of the jobs limit the wait for the last responses. */
static bool requester_poll(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	uint64_t last_job = s->last_job;
	bool worked, has_space = true;

	if (!has_schedule(r))
		return await_worker(r, s, now_ns);
	worked = queues_poll(&s->queues);
	if (worked)
		now_ns = perf_now_ns();
	if (now_ns >= s->next_job_ns) {
		has_space = submit_due(r, s, now_ns);
		s->next_job_ns = perf_pace_next(&r->pace, now_ns);
	}
	if (worked || s->last_job > last_job) {
		queues_flush(&s->queues);
		return true;
	}
	if (perf_pace_over(&r->pace, now_ns) && s->open == 0)
		r->finished = true;
	else if (r->options->adaptive)
		queues_sleep(&s->queues, has_space ? s->next_job_ns : RP_NEVER, now_ns);
	return false;
}

/* ---- The worker ---- */

static void on_job(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	struct state *s = r->state;
	struct running *job = &s->running[s->open];

	if (e->type == RP_CLIENT_REVOKED) {
		for (job = s->running; job < s->running + s->open; job++)
			if (job->id == e->id)
				job->next.chunks = 0;
	} else if (!has_pattern(s, e)) {
		perf_run_fail(r, "a job has wrong data; does queue %s have another requester?",
			s->queues.main_queue);
	} else if (s->open == JOBS_MAX) {
		perf_run_fail(r, "the node has delivered more jobs than --window allows");
	} else {
		*job = (struct running){
			.consumer = e->consumer, .id = e->id, .bytes = (uint32_t)e->value_bytes};
		memcpy(&job->next, e->value, sizeof(job->next));
		job->next.chunk = 1;
		job->served_ns = now_ns + job->next.service_ns;
		s->open++;
		r->pace.ended_in_window++;
	}
}

/* A refused chunk fails its job, which the requester reports. The worker continues. */
static void on_confirmed(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
}

static bool has_chunks_left(const struct running *job)
{
	return job->next.chunk <= job->next.chunks;
}

/* Sends the next chunk of a job. Returns false if the client applies backpressure, or fails. */
static bool respond(struct perf_run *r, struct state *s, struct running *job)
{
	int64_t rc;

	memcpy(s->data, &job->next, sizeof(job->next));
	rc = rp_client_respond(
		job->consumer, job->id, s->data, job->bytes, job->next.chunk == job->next.chunks);
	if (rc < 0 && rc != -EAGAIN)
		queues_fail(&s->queues, "respond to a job", rc);
	job->next.chunk += rc >= 0;
	return rc >= 0;
}

/* Sends the chunks of one turn of a job. Returns true if a chunk was sent. */
static bool take_turn(struct perf_run *r, struct state *s, struct running *job)
{
	bool sent = false;

	while (has_chunks_left(job)) {
		if (!respond(r, s, job))
			break;
		sent = true;
		if (job->next.interleave)
			break;
	}
	return sent;
}

/*
 * Gives a turn to each job whose service time is over, and removes the jobs that have ended.
 * Returns true if a chunk was sent.
 */
static bool take_turns(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	uint32_t kept = 0;
	bool sent = false;

	for (struct running *job = s->running; job < s->running + s->open; job++) {
		if (job->served_ns <= now_ns)
			sent |= take_turn(r, s, job);
		if (has_chunks_left(job))
			s->running[kept++] = *job;
	}
	s->open = kept;
	return sent;
}

/* Returns the next end of a service time after `now_ns`, or RP_NEVER. */
static uint64_t next_served_ns(const struct state *s, uint64_t now_ns)
{
	uint64_t next_ns = RP_NEVER;

	for (const struct running *job = s->running; job < s->running + s->open; job++)
		if (job->served_ns > now_ns)
			next_ns = RP_MIN(next_ns, job->served_ns);
	return next_ns;
}

static bool worker_poll(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	bool worked = queues_poll(&s->queues);

	if (worked)
		now_ns = s->queues.event_ns;
	for (unsigned n = 0; s->open > 0 && n < TURNS_MAX; n++) {
		if (!take_turns(r, s, now_ns))
			break;
		worked = true;
	}
	if (worked)
		queues_flush(&s->queues);
	else if (r->options->adaptive)
		queues_sleep(&s->queues, next_served_ns(s, now_ns), now_ns);
	return worked;
}

/* ---- The mode ---- */

static uint32_t window_of(const struct perf_run *r)
{
	const struct perf_options *o = r->options;

	if (o->server && o->window == 0)
		return o->workload.workers > 0 ? 1 : WORKER_WINDOW_DEFAULT;
	return perf_run_window(r);
}

static int job_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct queues_ops requester = {.on_job = on_response};
	static const struct queues_ops worker = {.on_job = on_job, .on_confirmed = on_confirmed};
	const struct perf_options *o = r->options;
	struct state *s = calloc(1, sizeof(*s));

	r->state = s;
	if (!s)
		return -ENOMEM;
	extend_pattern(s, o->size);
	s->queues = (struct queues){.run = r, .ops = o->server ? &worker : &requester};
	if (o->workload.workers > 0)
		s->queues.further_consumers = o->workload.workers - 1;
	s->window = window_of(r);
	return queues_open(&s->queues, o->server ? NULL : "", o->server ? "" : NULL, s->window)
		       ? 0
		       : -EIO;
}

static bool job_poll(struct perf_run *r, uint64_t now_ns)
{
	return r->options->server ? worker_poll(r, r->state, now_ns)
				  : requester_poll(r, r->state, now_ns);
}

static void job_end(struct perf_run *r, uint64_t now_ns)
{
	struct state *s = r->state;

	if (s) {
		queues_close(&s->queues);
		free(s->data);
	}
	free(s);
	r->state = NULL;
}

const struct perf_mode perf_mode_job = {
	.name = "job",
	.text = "Submit jobs and verify their responses; --serve is the worker",
	.details =
		"The mode uses libringpost, and needs a node with shm.socket. A job and each of "
		"its response chunks have --size bytes, and --connect-s is a job's deadline. The "
		"first failed job or wrong chunk ends the run, but with --rate a job that is shed or "
		"expires counts as lost. The default window of a closed loop is 1. The worker "
		"responds as each job requests. Its --window is its prefetch, by default 1024. "
		"With --load, the requester makes one run with Poisson arrivals for each load, until "
		"the system is saturated, and compares the latency with that of an ideal central "
		"queue. Give both ends the same --workers and --queues." QUEUES_DETAILS,
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "round trip from job submission to the last chunk",
	.unit = "chunks",
	.window = 1,
	.is_divisible = true,
	.begin = job_begin,
	.poll = job_poll,
	.end = job_end,
};
