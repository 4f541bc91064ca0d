/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Inside of the Process service.
 *
 *   process.c       streams: what goes out, in order and with room; refusals, end
 *   process_run.c   requesters
 *   process_work.c  workers
 */

#include <api/job/service.h>
#include <base/util/list.h>

/** Requests of one stream at a time; each may have so much unread as the engine lets it. */
#define JOB_STREAM_JOBS_MAX 128
/** What a worker said that is not answered: with more of it, it is not read. */
#define JOB_PENDING_REPORT_BYTES (256u << 10)
#define JOB_PENDING_REPORTS_MAX 64u

struct job_message;
struct job_stream;

struct job_stream_ops {
	const ProtobufCMessageDescriptor *request;
	void (*on_message)(struct job_stream *s, const ProtobufCMessage *m);
	void (*on_half_close)(struct job_stream *s);
	void (*on_space)(struct job_stream *s);
	void (*on_written)(struct job_stream *s, const struct job_message *m);
	void (*refuse)(struct job_stream *s, int code, const char *message);
	void (*stop)(struct job_stream *s, int code, const char *message);
	void (*recheck)(struct job_stream *s, const struct rp_etcd_caller *caller);
	bool (*retry)(struct job_stream *s);
};

struct rp_job_service {
	struct rp_rpc *rpc;
	struct rp_auth *auth;
	const struct rp_etcd_process_backend *backend;
	struct rp_list streams;	      /**< struct job_stream */
	struct rp_list registrations; /**< struct work_registration */
	struct rp_hmap jobs;	      /**< struct run by handle */
	struct rp_hmap workers;	      /**< struct work_stream by its consumer's handle */
	struct rp_hmap reports;	      /**< struct work_report by token */
	uint64_t job_last, handle_last;
};

/** What Run and Work share; the first member of theirs. */
struct job_stream {
	struct rp_list link;
	struct rp_job_service *p;
	const struct job_stream_ops *ops;
	struct rp_grpc_call *call;
	struct rp_list backlog;	  /**< struct job_message: not unwritten to the connection yet */
	struct rp_list unwritten; /**< the same: not in the socket yet, in order */
	struct rp_etcd_login login;
	bool half_closed;
	bool needs_retry; /**< it fits, yet was not taken: tried again by rp_job_service_run() */
};

/** On its way to the client. */
struct job_message {
	struct rp_list link;
	uint64_t id;	  /**< the Run, or the job */
	uint32_t bytes;	  /**< Run: of its event's value */
	bool is_delivery; /**< Work: to be told as accepted */
	size_t length;
	uint8_t *data;
};

/** Behind what is backlog. take: nothing of `m`. */
void job_stream_send(struct job_stream *s, const ProtobufCMessage *m, uint64_t id, uint32_t bytes);
/** Now or not at all: -EAGAIN, and the stream's room function is called later. */
int job_stream_try_send(struct job_stream *s, const ProtobufCMessage *m, uint64_t id);
/** What was backlog, as far as there is room. */
void job_stream_flush(struct job_stream *s);
void job_stream_init(struct job_stream *s, struct rp_job_service *p, struct rp_grpc_call *call,
	const struct job_stream_ops *ops);
/** Frees what is on its way; the call is the caller's. */
void job_stream_fini(struct job_stream *s);
/** The status of an answer as text, as rp_rpc_queue_status_text() has it. */
void job_status_text(
	enum rp_qstatus status, const char *message, struct rp_span name, char *out, size_t size);
/**
 * Checks that the caller may use the queue, and records the caller as the user of the stream.
 *
 * @param queue A name that job_queue_name_error() accepts.
 * @param worker The uuid of a worker that consumes from the queue, or NULL to submit a job.
 * @return 0, or a gRPC status with a text in *message.
 */
int job_stream_check_access(struct job_stream *s, const struct rp_etcd_caller *caller,
	struct rp_span queue, const uint8_t *worker, const char **message);
/** NULL, or why it is no name of a queue. */
const char *job_queue_name_error(struct rp_span queue);
/** Malloc'ed. */
uint8_t *job_copy_bytes(const void *data, size_t length);

/* What a call of either does. */
void job_stream_on_message(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx);
void job_stream_on_half_close(struct rp_grpc_call *call, void *ctx);
void job_stream_on_space(struct rp_grpc_call *call, void *ctx);
void job_stream_on_written(struct rp_grpc_call *call, uint64_t cookie, void *ctx);

extern const struct rp_grpc_call_ops job_run_ops, job_work_ops;

/** At the end: what the backend never answered. */
void work_free_pending(struct rp_job_service *p);
