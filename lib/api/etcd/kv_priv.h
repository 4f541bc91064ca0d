/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * Declarations that the files of the KV service share; kv_service.c has an overview. All functions
 * run on the control thread.
 */

#include <api/rpc/queue_status.h>
#include <base/util/bytebuf.h>
#include <queue/service.h>

#include "convert_priv.h"
#include "etcd_priv.h"

struct etcd_outline;

/**
 * The deepest nesting of txns that is decoded. etcd's default limit of operations allows no more.
 */
#define ETCD_TXN_DEPTH_MAX 128u

/* ---- kv_call.c ---- */

/**
 * The method and the path of a pending KV call, which together determine the type of the response.
 */
enum etcd_call_kind {
	ETCD_CALL_PUT,
	ETCD_CALL_DELETE,
	ETCD_CALL_TXN,
	ETCD_CALL_QUEUE_PUT,
	ETCD_CALL_QUEUE_ACK,
	ETCD_CALL_QUEUE_GET,
	ETCD_CALL_QUEUE_TXN,
	ETCD_CALL_COMPACT,
	ETCD_CALL_COMPACT_PROPOSED,
};

/** The settings and the rights of a request on the key of a task. */
struct etcd_task {
	struct rp_task_ref ref;
	enum rp_task_access access;
	uint32_t wait_ms;	 /**< For a get. */
	struct rp_fields fields; /**< For a submission. */
};

/** A put, delete or range on a message key. The spans point into the client's request. */
struct etcd_queue_op {
	enum rp_kv_op_type type;
	enum rp_queue_command command; /**< A range with RP_QUEUE_RESPOND counts a job's chunks. */
	struct rp_route_key key;
	struct rp_span client_key; /**< The key as the client spelled it, for the response. */
	struct rp_span value;	   /**< A message, a chunk, a result, or a reason. */
	struct rp_span code; /**< The code with which RP_QUEUE_FINISH fails a message, or empty. */
	uint32_t delay_ms;
	uint32_t attempt; /**< The delivery that a retry, a reject or a failure names, or 0. */
	bool is_fault;	  /**< The worker marks a retry as its own fault. */
	uint64_t returned_event; /**< The delivery that a return names. */
	bool wants_message;	 /**< The response includes the message. */
	struct etcd_task *task;	 /**< NULL unless the key is that of a task. */
	struct etcd_scan *scan;	 /**< The result of etcd_command_scan(), or NULL. */
};

/** A KV call that waits for a write, a queue operation or a compaction. */
struct etcd_call {
	struct rp_call base;
	/** In the user's backlog, in rp_etcd_service.task_gets or .compactions, or in no list. */
	struct rp_list link;
	struct rp_etcd_service *e;
	enum etcd_call_kind kind;
	struct rp_span key; /**< The key as the client spelled it, for the response. */
	/** For a Txn: the txn as the client sent it, before deletes were split. */
	const struct rp_kv_txn *txn;
	/** For a Txn with a queue operation: the result of the compares and the reads. */
	struct rp_kv_result guard;
	/** The queue operations, in the arena. Several operations form one batch. */
	struct etcd_queue_op *ops;
	uint32_t op_count;
	struct rp_operation operation; /**< Waits for the result of those operations. */
	uint64_t user;		       /**< rp_auth_user_hash() of the caller. */
	struct rp_api_login *login;    /**< The caller of a call that may wait, in the arena. */
	struct etcd_backlog *backlog;  /**< Set by etcd_call_queue(). */
	struct rp_span reply_to;       /**< The reply queue of a job, in the arena. */
	bool submits_job;
	bool needs_scan;    /**< etcd_command_scan() has to run before the call is submitted. */
	bool is_converting; /**< The call waits for etcd_command_convert(). */
	struct rp_bytebuf converted; /**< Contains the scan that etcd_command_convert() has made. */
	struct rp_kv *kv;	     /**< For a Txn: the store of its keys. */
	bool current;		     /**< For a Txn in Raft mode: the call has passed a barrier. */
	bool waits;		     /**< The call waits in the user's backlog. */
	/** Continues the call in the caller's turn, after a barrier or after the result. */
	struct rp_http_work resumption;
	/** Sends the response for `result`, and frees the call now or later. */
	void (*respond)(struct etcd_call *c);
	/** The checked result. The call has a reference to the buffer, if there is one. */
	struct rp_queue_result result;
	/** The share of the user's backlog in which the call keeps or expects a result. */
	size_t result_bytes;
	size_t postponed_bytes;	  /**< The size of a result that the call has had to drop. */
	struct etcd_reply *reply; /**< The response in progress, which the call owns, or NULL. */
};

/**
 * Creates a pending KV call; see rp_call_new().
 *
 * @param request The decoded request, or NULL. Ownership passes even if this function fails.
 * @return The call, or NULL if the gRPC call has been refused because too many calls are pending.
 */
struct etcd_call *etcd_call_new(struct rp_etcd_service *e, struct rp_grpc_call *call,
	enum etcd_call_kind kind, ProtobufCMessage *request);

/**
 * Completes the Put, DeleteRange or Txn call `done_ctx` with the result of its write. This function
 * is an rp_api_done_fn.
 */
void etcd_write_done(void *done_ctx, int status, const char *message, const struct rp_kv_result *r);

/** Completes the physical Compact calls once the store has finished compacting. */
void etcd_compactions_run(struct rp_etcd_service *e);

/* ---- kv_backlog.c ---- */

/**
 * Submits the queue operations of a call, or lets the call wait for etcd_calls_run(). The call may
 * have been completed and freed on return.
 */
void etcd_call_queue(struct etcd_call *c, const struct rp_api_caller *caller);

/**
 * Counts a result of `bytes` bytes for the call's user, and sets `result_bytes`. The client must
 * still be connected.
 *
 * @return False if the call drops the result, and reads again when the user has space.
 */
bool etcd_call_admit_result(struct etcd_call *c, size_t bytes);

/** Fails the calls that wait in a backlog or for a task, if their caller has lost a permission. */
void etcd_calls_recheck(struct rp_etcd_service *e);

/** Fails the calls that wait for a task with UNAVAILABLE and `message`. */
void etcd_task_gets_stop(struct rp_etcd_service *e, const char *message);

/** Removes a call that is being freed from the user's backlog, if the call has a backlog. */
void etcd_call_leave_backlog(struct etcd_call *c);

/** Gives each user with waiting calls a turn to submit their queue operations. */
void etcd_calls_run(struct rp_etcd_service *e);

/* ---- kv_command.c ---- */

/** Parses the JSON values of a call in advance, which shortens etcd_command_submit(). */
void etcd_command_scan(struct etcd_call *c);

/**
 * Starts to parse and convert the value of a call's only operation on another thread. The call
 * must not be submitted while `is_converting` is set.
 *
 * @return 0, or -errno if memory or descriptors run out.
 */
int etcd_command_convert(struct etcd_call *c);

/** Returns true if the queue's shard has space for the queue operations of a call. */
bool etcd_command_can_submit(struct etcd_call *c);

/**
 * Submits the queue operations of a call as one command, after etcd_command_can_submit(). The call
 * may have been completed and freed on return.
 */
void etcd_command_submit(struct etcd_call *c);

/**
 * Checks the result of a call's command.
 *
 * @param rest Receives a copy of the result without the buffer. For an ack, `count` becomes the
 *   number of removed messages.
 * @return False after failing and freeing the call.
 */
bool etcd_command_check(
	struct etcd_call *c, const struct rp_queue_result *result, struct rp_queue_result *rest);

/* ---- kv_result.c ---- */

/** Completes the `operation` of a call. Calls `respond` now or later, unless the call fails. */
void etcd_call_on_result(struct rp_operation *operation, const struct rp_queue_result *result);

/**
 * Creates the reply of a call whose client is connected, with a header for the present revision.
 * etcd_reply_send() then frees the call, now or later.
 */
struct etcd_reply *etcd_call_begin_reply(struct etcd_call *c);

/* ---- kv_task.c ---- */

/**
 * Handles a Range, a Put or a DeleteRange on the key of a task, including the check of the caller's
 * rights. The call is completed at once or later.
 *
 * @param request Ownership passes to this function.
 * @param op,key The operation and its parsed key, which point into `request`.
 */
void etcd_task_call(struct rp_etcd_service *e, struct rp_grpc_call *call, ProtobufCMessage *request,
	const struct rp_kv_op *op, const struct rp_route_key *key);

/* ---- the KV service ---- */

/** The gRPC handlers of the KV service. */
extern const struct rp_grpc_call_ops etcd_range_ops, etcd_put_ops, etcd_delete_ops, etcd_txn_ops,
	etcd_compact_ops;

/**
 * Passes a write to the backend, and completes the call with etcd_write_done().
 *
 * @param txn Must stay valid until the call is freed, so allocate the txn in the arena of the call.
 */
void etcd_propose(struct etcd_call *c, const struct rp_kv_txn *txn);

/**
 * Keeps ranged deletes away from the records below /q/ and /queue/. Each delete that overlaps these
 * prefixes becomes a nested txn of up to three deletes around the prefixes.
 *
 * @return `t` itself if no delete overlaps, or else a modified copy in the arena `a`.
 */
const struct rp_kv_txn *etcd_txn_split_deletes(struct rp_arena *a, const struct rp_kv_txn *t);

/**
 * Handles a Put on a message key, which enqueues a message or requeues a delivered message. The
 * call is completed at once or later.
 *
 * @param request Ownership passes to this function.
 * @param key The parsed key, which points into `request`.
 */
void etcd_queue_put(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__PutRequest *request, const struct rp_route_key *key);

/** Handles a DeleteRange on a message key, which acks or cancels; see etcd_queue_put(). */
void etcd_queue_delete(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__DeleteRangeRequest *request, const struct rp_route_key *key);

/** Handles a Range on the key of a delivered message; see etcd_queue_put(). */
void etcd_queue_get(struct rp_etcd_service *e, struct rp_grpc_call *call,
	Etcdserverpb__RangeRequest *request, const struct rp_route_key *key);

/**
 * Translates a put, delete or range on a message key, and checks the value of a put.
 *
 * @param out Receives the operation, which points into the same bytes as `op` and `key`.
 * @return 0, or a gRPC status with a static text in `*message`.
 */
int etcd_queue_op_of(struct rp_etcd_service *e, struct etcd_queue_op *out,
	const struct rp_kv_op *op, const struct rp_route_key *key,
	const struct rp_api_caller *caller, const char **message);

/** Checks that the caller may write to the reply queue that a put on a queue's record names. */
int etcd_queue_check_record(struct rp_etcd_service *e, struct rp_span value,
	const struct rp_api_caller *caller, const char **message);

/**
 * Adds the response to a queue operation to the outline of a TxnResponse.
 *
 * @param rest The result from etcd_command_check(), whose data must outlive the encoding. The
 *   function removes the share of `op`, so the operations of a batch must be passed in order.
 */
void etcd_queue_outline_op(struct etcd_outline *o, const struct etcd_queue_op *op,
	struct rp_queue_result *rest, int64_t revision);
