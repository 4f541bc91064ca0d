/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declarations that the files of the job service share.
 *
 *   stream.c   the output queue and the gRPC callbacks that both kinds of stream use
 *   run.c      Run streams, on which requesters submit jobs
 *   work.c     Work streams, on which workers receive jobs and report results
 *   service.c  the life cycle, and operations on all streams
 *
 * All functions run on the control thread.
 */

#include <api/job/requester.h>
#include <api/job/service.h>
#include <base/util/list.h>

/** The most jobs that one Run stream may have in progress. */
#define JOB_STREAM_JOBS_MAX 128
/**
 * Limits on the reports of one worker that await a result. At either limit the service stops
 * reading the worker's stream.
 */
#define JOB_PENDING_REPORT_BYTES (256u << 10)
#define JOB_PENDING_REPORTS_MAX 64u

struct job_message;
struct job_stream;

/**
 * The behaviour that differs between Run and Work streams. Every callback may
 * free the stream.
 */
struct job_stream_ops {
	/** The type of the messages that the client sends. */
	const ProtobufCMessageDescriptor *request;
	/** Handles a decoded message, which is borrowed for the call. */
	void (*on_message)(struct job_stream *s, const ProtobufCMessage *m);
	/** Called when the client has finished sending. */
	void (*on_half_close)(struct job_stream *s);
	/** Called when the connection has space again, after the backlog has been flushed. */
	void (*on_space)(struct job_stream *s);
	/** Ends the stream because of an error by the client. */
	void (*refuse)(struct job_stream *s, int code, const char *message);
	/** Ends the stream because the node is shutting down. */
	void (*stop)(struct job_stream *s, int code, const char *message);
	/** Ends the stream if `caller` has lost a permission that the stream needs. */
	void (*recheck)(struct job_stream *s, const struct rp_api_caller *caller);
	/** Retries work that the backend refused. Returns true if work still waits. May be NULL. */
	bool (*retry)(struct job_stream *s);
};

/** The state of the job service. */
struct rp_job_service {
	struct rp_rpc *rpc;
	struct rp_auth *auth;
	/** NULL if the node does not offer jobs. */
	const struct rp_job_backend *backend;
	struct rp_list streams; /**< All open streams (struct job_stream). */
	/** The worker records being written (struct work_registration). */
	struct rp_list registrations;
	struct rp_requester_pool requesters; /**< Shared by the Run streams. */
	/** The open workers (struct work_stream), by consumer handle. */
	struct rp_hmap workers;
	/** The reports that await a result although their worker has gone (struct work_report). */
	struct rp_list orphaned_reports;
};

/**
 * The part that Run and Work streams have in common. Both embed this struct as their first member.
 */
struct job_stream {
	/** In rp_job_service.streams. */
	struct rp_list link;
	struct rp_job_service *p;
	const struct job_stream_ops *ops;
	struct rp_grpc_call *call;
	/** The messages that the connection has not taken yet (struct job_message). */
	struct rp_list backlog;
	/**
	 * The messages that the connection has taken but not yet written to the socket, in order.
	 */
	struct rp_list unwritten;
	struct rp_api_login login;
	/** The handle of the stream's consumer, or 0 while the stream has none. */
	uint64_t consumer;
	/** A delivery found no space, so the backend waits for a notification. */
	bool starved;
	/** The client has finished sending. */
	bool half_closed;
	/**
	 * The connection refused a message although the message fitted the window. No on_space
	 * follows in that case, so rp_job_service_run() retries.
	 */
	bool needs_retry;
};

/** A message on its way to the client. */
struct job_message {
	struct rp_list link;
	int64_t revision; /**< The last delivery that counts as written with this message, or 0. */
	/** The encoded message. `data` is NULL once the connection has a copy. */
	size_t length;
	uint8_t *data;
};

/**
 * Sends a message, or appends the message to the backlog if the connection has no space.
 *
 * @param m Encoded at once; the caller keeps ownership.
 */
void job_stream_send(struct job_stream *s, const ProtobufCMessage *m);

/**
 * Sends a delivery only if the connection can take the delivery now.
 *
 * @param revision The delivery's revision, which is reported to the backend once it is written.
 * @return 0, or -EAGAIN if nothing was sent. The backend is then notified when space returns.
 */
int job_stream_try_send(struct job_stream *s, const ProtobufCMessage *m, int64_t revision);

/** Reports a delivery that needs no message as written, after the deliveries before it. */
void job_stream_skip(struct job_stream *s, int64_t revision);

/**
 * Sends as much of the stream's backlog as the connection accepts, in order. The remaining messages
 * stay in the backlog.
 */
void job_stream_flush(struct job_stream *s);

/**
 * Initialises a zeroed stream, adds the stream to the service, and attaches the stream to `call`.
 */
void job_stream_init(struct job_stream *s, struct rp_job_service *p, struct rp_grpc_call *call,
	const struct job_stream_ops *ops);

/**
 * Frees the queued messages and removes the stream from the service. Does not finish the gRPC call.
 */
void job_stream_fini(struct job_stream *s);

/**
 * Checks that the caller may use the queue, and records the caller as the user of the stream.
 *
 * @param queue A name that job_queue_name_error() accepts.
 * @param worker The uuid of a worker that consumes from the queue, or NULL to submit a job.
 * @return 0, or a gRPC status with a text in *message.
 */
int job_stream_check_access(struct job_stream *s, const struct rp_api_caller *caller,
	struct rp_span queue, const uint8_t *worker, const char **message);

/**
 * Validates the name of a queue. Returns NULL if the name is valid, or else a static error text.
 */
const char *job_queue_name_error(struct rp_span queue);

/** Returns a heap copy of `length` bytes, which the caller frees. Never returns NULL. */
uint8_t *job_copy_bytes(const void *data, size_t length);

/*
 * Decodes a message from the client and passes the message on. This function is the gRPC
 * `on_message`.
 */
void job_stream_on_message(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx);

/** Records that the client has finished sending. This function is the gRPC `on_half_close`. */
void job_stream_on_half_close(struct rp_grpc_call *call, void *ctx);

/**
 * Flushes the backlog and notifies the stream. The gRPC server calls this function when space
 * returns.
 */
void job_stream_on_space(struct rp_grpc_call *call, void *ctx);

/**
 * Reports and frees every message up to the one that `cookie` names. This function is the gRPC
 * `on_written`.
 */
void job_stream_on_written(struct rp_grpc_call *call, uint64_t cookie, void *ctx);

/** The gRPC handlers of Run and Work. */
extern const struct rp_grpc_call_ops job_run_ops, job_work_ops;

/**
 * Frees the registrations and reports that the backend never completed. Call this function only at
 * shutdown.
 */
void work_free_pending(struct rp_job_service *p);

/** The callbacks through which a Run stream receives the events of its jobs. */
extern const struct rp_requester_ops job_run_requester_ops;
