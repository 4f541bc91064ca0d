/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The mode job, which submits jobs through libringpost. The process with --serve is the worker.
 *
 * A job says how the worker must respond, so the worker needs no options for the load. A job and
 * each of its response chunks consist of a head and of a fixed binary pattern, and have the same
 * size. Both ends compare every byte.
 */

#include <errno.h>
#include <stdlib.h>
#include <string.h>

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
	uint64_t job;	     /**< The requester's number for the job. */
	uint16_t chunks;     /**< The number of chunks in the whole response. */
	uint16_t interleave; /**< 1 if the worker must turn to its next job after each chunk. */
	uint32_t chunk;	     /**< The number of this chunk, from 1. A job has 0. */
};

_Static_assert(sizeof(struct head) <= PERF_MESSAGE_MIN, "the smallest job has a head");

/** A job that the requester has submitted. */
struct submitted {
	uint64_t planned_ns, begun_ns; /**< `begun_ns` is 0 in a free entry. */
	uint32_t received;	       /**< The number of chunks so far. */
};

/** A job that the worker has received. */
struct running {
	struct rp_client_consumer *consumer;
	uint64_t id;
	uint32_t bytes;
	struct head next; /**< The head of the next chunk. */
};

struct state {
	struct queues queues;
	uint32_t window;
	uint32_t open; /**< The used entries of `submitted` or of `running`. */
	uint64_t last_job;
	union {
		struct submitted submitted[JOBS_MAX]; /**< Indexed by the job's number. */
		struct running running[JOBS_MAX];     /**< In the order of arrival. */
	};
	uint8_t data[PERF_MESSAGE_MAX]; /**< Space for a head, followed by the pattern. */
};

/* Returns true if an event's value has the pattern after its head. */
static bool has_pattern(const struct state *s, const struct rp_client_event *e)
{
	const size_t head = sizeof(struct head);

	return e->value_bytes >= head && e->value_bytes <= sizeof(s->data) &&
	       memcmp((const uint8_t *)e->value + head, s->data + head, e->value_bytes - head) == 0;
}

/* ---- The requester ---- */

static struct head head_of(const struct perf_options *o, uint64_t job, uint32_t chunk)
{
	return (struct head){job, (uint16_t)o->chunks, o->interleave, chunk};
}

static void on_response(struct perf_run *r, const struct rp_client_event *e, uint64_t now_ns)
{
	const struct perf_options *o = r->options;
	struct state *s = r->state;
	struct submitted *job = &s->submitted[e->id % JOBS_MAX];
	const struct head expected = head_of(o, e->id, ++job->received);
	bool last = e->type == RP_CLIENT_JOB_DONE;

	if (e->status != RP_CLIENT_OK) {
		perf_pace_lost(&r->pace, job->planned_ns);
		perf_run_fail(r, "a job failed with %s: %s; is `ringperf job --serve` running?",
			rp_client_status_name(e->status), e->reason);
	} else if (job->begun_ns == 0 || last != (job->received == o->chunks) ||
		   e->value_bytes != o->size || !has_pattern(s, e) ||
		   memcmp(e->value, &expected, sizeof(expected)) != 0) {
		r->faults++;
		perf_run_fail(r, "chunk %u of a job is wrong; does queue %s have another worker?",
			job->received, o->queue);
	} else if (last) {
		perf_pace_done(&r->pace, job->planned_ns, job->begun_ns, o->chunks, now_ns);
		job->begun_ns = 0;
		s->open--;
	}
}

/* Submits the jobs that are due. Returns false if the window or the client is full. */
static bool submit(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	const struct perf_options *o = r->options;
	const struct rp_client_job job = {
		.queue = o->queue,
		.data = s->data,
		.data_bytes = o->size,
		.ttl_ms = o->connect_ns / RP_NS_PER_MS,
	};

	for (unsigned n = 0; n < BATCH_MAX && perf_pace_due(&r->pace, now_ns); n++) {
		const struct head head = head_of(o, s->last_job + 1, 0);
		struct submitted *entry = &s->submitted[head.job % JOBS_MAX];
		int64_t rc;

		if (s->open >= s->window || entry->begun_ns != 0)
			return false;
		memcpy(s->data, &head, sizeof(head));
		rc = rp_client_submit(s->queues.clients[0], &job);
		if (rc < 0) {
			if (rc != -EAGAIN)
				perf_run_fail(r, "cannot submit a job: %s", strerror((int)-rc));
			return false;
		}
		*entry = (struct submitted){perf_pace_take(&r->pace, now_ns), now_ns, 0};
		s->last_job++;
		s->open++;
	}
	return true;
}

/* The deadlines of the jobs limit the wait for the last responses. */
static bool requester_poll(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	uint64_t last_job = s->last_job;
	bool worked = queues_poll(&s->queues), has_space;

	if (r->pace.begin_ns == 0)
		perf_run_pace(r, now_ns);
	if (worked)
		now_ns = perf_now_ns();
	has_space = submit(r, s, now_ns);
	if (worked || s->last_job > last_job) {
		queues_flush(&s->queues);
		return true;
	}
	if (perf_pace_over(&r->pace, now_ns) && s->open == 0)
		r->finished = true;
	else
		queues_sleep(&s->queues, has_space ? perf_pace_next(&r->pace, now_ns) : RP_NEVER,
			now_ns);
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
			r->options->queue);
	} else if (s->open == JOBS_MAX) {
		perf_run_fail(r, "the node has delivered more jobs than --window allows");
	} else {
		*job = (struct running){e->consumer, e->id, (uint32_t)e->value_bytes, {0}};
		memcpy(&job->next, e->value, sizeof(job->next));
		job->next.chunk = 1;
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
		perf_run_fail(r, "cannot respond to a job: %s", strerror((int)-rc));
	job->next.chunk += rc >= 0;
	return rc >= 0;
}

/* Gives each job a turn, and removes the jobs that have ended. Returns true if a chunk was sent. */
static bool take_turns(struct perf_run *r, struct state *s)
{
	uint32_t kept = 0;
	bool sent = false;

	for (struct running *job = s->running; job < s->running + s->open; job++) {
		while (has_chunks_left(job) && respond(r, s, job)) {
			sent = true;
			if (job->next.interleave)
				break;
		}
		if (has_chunks_left(job))
			s->running[kept++] = *job;
	}
	s->open = kept;
	return sent;
}

static bool worker_poll(struct perf_run *r, struct state *s, uint64_t now_ns)
{
	bool worked = queues_poll(&s->queues);

	for (unsigned n = 0; n < TURNS_MAX && take_turns(r, s); n++)
		worked = true;
	if (worked)
		queues_flush(&s->queues);
	else
		queues_sleep(&s->queues, RP_NEVER, now_ns);
	return worked;
}

/* ---- The mode ---- */

static int job_begin(struct perf_run *r, uint64_t now_ns)
{
	static const struct queues_ops requester = {.on_job = on_response};
	static const struct queues_ops worker = {.on_job = on_job, .on_confirmed = on_confirmed};
	const struct perf_options *o = r->options;
	struct state *s = calloc(1, sizeof(*s));

	r->state = s;
	if (!s)
		return -ENOMEM;
	/* The pattern has every byte value, and differs between nearby offsets. */
	for (uint32_t i = 0; i < sizeof(s->data); i++)
		s->data[i] = (uint8_t)(i * 2654435761u >> 24);
	s->queues = (struct queues){.run = r, .ops = o->server ? &worker : &requester};
	s->window = o->window > 0 ? o->window : o->server ? WORKER_WINDOW_DEFAULT : 1;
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

	if (s)
		queues_close(&s->queues);
	free(s);
	r->state = NULL;
}

const struct perf_mode perf_mode_job = {
	.name = "job",
	.text = "Submit jobs and verify their responses; --serve is the worker",
	.details =
		"The mode uses libringpost, and needs a node with shm.socket. A job and each of "
		"its response chunks have --size bytes, and --connect-s is a job's deadline. The "
		"first failed job or wrong chunk ends the run. The default window is 1. The worker "
		"responds as each job requests. Its --window is its prefetch, by default 1024.",
	.needs = PERF_NEEDS_SOCKETS,
	.uses_libringpost = true,
	.measures = "round trip from job submission to the last chunk",
	.unit = "chunks",
	.begin = job_begin,
	.poll = job_poll,
	.end = job_end,
};
