/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The commands that workers of both levels send to the queues, with their results and
 * confirmations.
 */

#include <modules/nats/jobs/worker_state_priv.h>

/* The `count` of a command that ends a job or settles a message. */
#define COUNT_END UINT64_MAX

struct kept_reply {
	struct rp_verdict verdict; /* Has a reference to its buffer. */
	bool is_late;		   /* The reply counts in worker.late_replies. */
	uint8_t text[];		   /* The code, the reason, and a result without a buffer. */
};

/* The latest value of the command `progress`. */
struct kept_progress {
	bool is_unsent; /* The value has arrived after the command was last submitted. */
	uint16_t bytes;
	uint8_t text[RP_TASK_PROGRESS_BYTES_MAX];
};

/* Chunks, or a command that settles a message, that wait for their result. */
struct command {
	struct rp_operation op;
	struct rp_list link;
	struct worker *worker;
	uint64_t id;
	uint64_t count; /* The job's number of chunks after the command, or COUNT_END. */
	uint32_t body_bytes;
	bool is_query;	      /* The command has no chunks, and waits until the job has credit. */
	bool is_question;     /* The command is in worker.questions. */
	uint8_t reports_left; /* For a result without space: the progress reports until `resend`. */
	uint32_t attempt;     /* The delivery that a question concerns, or 0 if unknown. */
	uint16_t attempts; /* For the command `limit`, which is a progress report with an answer. */
	struct rp_hmap_node by_id;
	struct rp_buffer *reply;	/* Contains a struct kept_reply, or is NULL. */
	struct kept_progress *progress; /* NULL unless the command is a report with a value. */
};

void confirmations_flush(struct worker *w);

/** In the protocol, a greeting is a revocation of the id 0. */
void worker_send_notice(struct worker *w, const struct rp_queue_notice *notice);

struct kept_reply *kept_reply_of(const struct command *c);

void worker_command_free(struct command *c);

/** Returns true if repeating a command cannot help, so that the worker should give the job up. */
bool command_status_is_permanent(enum rp_qstatus status);

void command_on_result(struct rp_operation *op, const struct rp_queue_result *result);

/**
 * Handles the result of the command `return`. The message may come again at once with the same id
 * and attempt, and no answer must seem to concern that delivery.
 */
void command_on_returned(struct rp_operation *op, const struct rp_queue_result *result);

/** Returns a command for the message `id`. The connection also pays for `body_bytes`. */
struct command *worker_command_new(
	struct worker *w, uint64_t id, uint64_t count, size_t body_bytes);

/** Makes a later tick submit a command's kept reply, or else a progress report. */
void worker_command_defer(struct command *c);

/** Frees a command, whose result is then ignored. */
void worker_command_abandon(struct command *c);

struct command *question_find(const struct worker *w, uint64_t id);

/** Makes a command the open question for its message, in place of an earlier one. */
void question_open(struct command *c);

/**
 * Handles the result of a command that ends a delivery. A result waits for a commit, so a new
 * delivery of the message can overtake a refusal. A revocation would then take a message from the
 * worker that the dispatcher has assigned to it. The node therefore first asks with a progress
 * report, which questions_overtake() protects from that race.
 */
void command_on_settled(struct rp_operation *op, const struct rp_queue_result *result);

/** Handles the result of `result` or `fail`. */
void command_on_finished(struct rp_operation *op, const struct rp_queue_result *result);

/** Handles the result of the command `progress`, which the worker itself never repeats. */
void command_on_progress(struct rp_operation *op, const struct rp_queue_result *result);

/** Drops the open questions about earlier attempts of the messages in a delivery. */
void questions_overtake(struct worker *w, const struct rp_queue_delivery *d);

/** Works as rp_service_respond(), and charges the user of a connection. */
int respond_by_lookup(const struct rp_nats_conn *conn, struct rp_operation *op,
	struct rp_span queue, const uint8_t uuid[RP_UUID_BYTES], struct rp_response response);

/** Submits chunks. Returns 0, -EAGAIN, or RP_SERVICE_DONE if response->result has been filled. */
int command_submit_chunks(struct command *c, const struct rp_response *response);

struct rp_queue_request command_request(enum rp_queue_command type, struct rp_span queue);

/** Acks a plain message. Returns 0 or -EAGAIN. */
int worker_submit_ack(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref);

/** Rejects a message. Returns 0 or -EAGAIN. */
int worker_submit_reject(struct rp_service *service, struct rp_operation *op, struct rp_span queue,
	const struct rp_queue_message_ref *ref, uint32_t attempt, struct rp_span reason);

/** Ends a command that the service cannot take now, so that the command is sent again. */
void command_refuse_for_now(struct command *c);

/** Submits a verdict, to which the function adds the worker and the message of the command. */
void command_submit_verdict(struct command *c, struct rp_verdict *verdict);

void command_submit_progress(struct command *c);

void command_submit_kept_reply(struct command *c);

/** Submits the commands again that have failed for now, within the budget. */
void commands_repeat(struct worker *w);

void chunk_append(struct rp_bytebuf *batch, struct rp_span key, struct rp_span body, uint8_t flags);

/**
 * Appends the last chunk to a batch, and returns the whole batch. A large body is not copied: if it
 * lies in `*buffer` with enough headroom, the batch is copied in front of it instead. Otherwise
 * `*buffer` becomes NULL.
 */
struct rp_span chunk_finish(
	struct rp_bytebuf *batch, struct rp_buffer **buffer, struct rp_span body, uint8_t flags);

/** Adds the final chunk of a job that has failed. The key of that chunk is the error code. */
void failure_append(
	struct rp_bytebuf *batch, struct rp_span code, struct rp_span reason, uint8_t flags);
