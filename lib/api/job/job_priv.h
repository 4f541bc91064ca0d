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
#define PROCESS_RUNS_MAX 128
/** What a worker said that is not answered: with more of it, it is not read. */
#define PROCESS_UNANSWERED_BYTES (256u << 10)
#define PROCESS_UNANSWERED_MAX 64u

struct process_message;
struct process_stream;

struct process_stream_ops {
	const ProtobufCMessageDescriptor *request;
	void (*on_message)(struct process_stream *s, const ProtobufCMessage *m);
	void (*on_half_close)(struct process_stream *s);
	void (*on_space)(struct process_stream *s);
	void (*on_written)(struct process_stream *s, const struct process_message *m);
	void (*refuse)(struct process_stream *s, int code, const char *message);
	void (*stop)(struct process_stream *s, int code, const char *message);
	void (*recheck)(struct process_stream *s, const struct rp_etcd_caller *caller);
	bool (*retry)(struct process_stream *s);
};

struct etcd_process {
	struct rp_rpc *rpc;
	struct rp_auth *auth;
	const struct rp_etcd_process_backend *backend;
	struct rp_list streams;	 /**< struct process_stream */
	struct rp_list openings; /**< struct work_opening */
	struct rp_hmap runs;	 /**< struct run by handle */
	struct rp_hmap works;	 /**< struct work_stream by its consumer's handle */
	struct rp_hmap says;	 /**< struct work_say by token */
	uint64_t run_last, handle_last;
};

/** What Run and Work share; the first member of theirs. */
struct process_stream {
	struct rp_list link;
	struct etcd_process *p;
	const struct process_stream_ops *ops;
	struct rp_grpc_call *call;
	struct rp_list parked; /**< struct process_message: not given to the connection yet */
	struct rp_list given;  /**< the same: not in the socket yet, in order */
	struct rp_etcd_login login;
	bool half_closed;
	bool stuck; /**< it fits, yet was not taken: tried again by etcd_process_run() */
};

/** On its way to the client. */
struct process_message {
	struct rp_list link;
	uint64_t of;	/**< the Run, or the job */
	uint32_t bytes; /**< Run: of its event's value */
	bool is_job;	/**< Work: to be told as accepted */
	size_t length;
	uint8_t *data;
};

/** Behind what is parked. take: nothing of `m`. */
void process_send(struct process_stream *s, const ProtobufCMessage *m, uint64_t of, uint32_t bytes);
/** Now or not at all: -EAGAIN, and the stream's room function is called later. */
int process_offer(struct process_stream *s, const ProtobufCMessage *m, uint64_t of);
/** What was parked, as far as there is room. */
void process_pump(struct process_stream *s);
void process_stream_begin(struct process_stream *s, struct etcd_process *p,
	struct rp_grpc_call *call, const struct process_stream_ops *ops);
/** Frees what is on its way; the call is the caller's. */
void process_stream_clear(struct process_stream *s);
/** The status of an answer as text, as rp_rpc_queue_status_text() has it. */
void process_status_text(
	enum rp_qstatus status, const char *message, struct rp_span name, char *out, size_t size);
/**
 * Checks that the caller may use the queue, and records the caller as the user of the stream.
 *
 * @param queue A name that process_name_fault() accepts.
 * @param worker The uuid of a worker that consumes from the queue, or NULL to submit a job.
 * @return 0, or a gRPC status with a text in *message.
 */
int process_check(struct process_stream *s, const struct rp_etcd_caller *caller,
	struct rp_span queue, const uint8_t *worker, const char **message);
/** NULL, or why it is no name of a queue. */
const char *process_name_fault(struct rp_span queue);
/** Malloc'ed. */
uint8_t *process_copy(const void *data, size_t length);

/* What a call of either does. */
void etcd_process_on_message(
	struct rp_grpc_call *call, const uint8_t *data, size_t length, void *ctx);
void etcd_process_on_half_close(struct rp_grpc_call *call, void *ctx);
void etcd_process_on_room(struct rp_grpc_call *call, void *ctx);
void etcd_process_on_written(struct rp_grpc_call *call, uint64_t cookie, void *ctx);

extern const struct rp_grpc_call_ops etcd_run_ops, etcd_work_ops;

/** At the end: what the backend never answered. */
void work_says_free(struct etcd_process *p);
