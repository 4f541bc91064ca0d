/* SPDX-License-Identifier: Apache-2.0 */
#pragma once

/*
 * The encoding of runs of commands. The small jobs that one loop iteration brings for a queue on
 * another node travel in one command, called a *run*, and get one result. The responses for one
 * inbox also form a run. Each item of a run is executed and answered like a separate command.
 *
 * The functions keep no state, and change only their arguments.
 */

#include <model/inbox.h>
#include <queue/base/directory.h>

/** The size of the largest item, not counting the item's struct. */
#define RUN_ITEM_BYTES_MAX 2560

/** An item, decoded into the equivalent single command. */
struct run_command {
	uint64_t token;
	uint64_t inbox_handle; /**< Not 0 if the item is a job without a token. */
	enum rp_queue_command type;
	union {
		struct rp_queue_publish publish;
		struct rp_queue_respond respond;
	} head;
	struct rp_span rest; /**< Lies in the run. */
};

/** A buffer that is large enough for the result data of any item. */
struct RP_PACKED run_settlement {
	struct rp_queue_job_settle fixed;
	uint8_t key[RP_INBOX_KEY_BYTES], queue[RP_NAME_BYTES_MAX];
};

/** Returns true for RP_QUEUE_PUBLISH_RUN and RP_QUEUE_RESPOND_RUN. */
static inline bool command_is_run(uint8_t type)
{
	return type == RP_QUEUE_PUBLISH_RUN || type == RP_QUEUE_RESPOND_RUN;
}

/** Returns the struct of an item's command. */
static inline struct rp_span run_command_head(const struct run_command *c)
{
	return (struct rp_span){(const uint8_t *)&c->head, rp_command_bytes(c->type)};
}

/** Returns the type of the run in which a request for `q` can travel, or 0. */
enum rp_queue_command run_type_for(const struct queue *q, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest);

/** Returns the size of what follows the item's struct, for such a request. */
static inline uint32_t run_item_bytes(const struct rp_queue_request *request)
{
	return request->body_bytes - (uint32_t)rp_command_bytes(request->type);
}

/** Fills the item of a job whose message has `bytes` bytes, and returns the message's address. */
static inline uint8_t *run_job_write(
	struct rp_queue_run_item *item, uint64_t token, uint8_t publish_flags, size_t bytes)
{
	*item = (struct rp_queue_run_item){
		.token = token, .bytes = (uint16_t)bytes, .flags = publish_flags};
	return (uint8_t *)(item + 1);
}

/** Works as run_job_write() for a response, whose key and chunk have `bytes` bytes. */
static inline uint8_t *run_response_write(struct rp_queue_run_item *item, uint64_t token,
	const struct rp_queue_respond *respond, size_t bytes)
{
	*item = (struct rp_queue_run_item){.token = token,
		.job_id = respond->job_id,
		.attempt = respond->attempt,
		.bytes = (uint16_t)bytes,
		.flags = respond->flags};
	return (uint8_t *)(item + 1);
}

/** Encodes a request that run_type_for() has accepted as an item. */
void run_item_write(struct rp_queue_run_item *item, const struct rp_queue_request *request,
	struct rp_span head, struct rp_span rest);

/** Removes the first item from a run of `type`. Returns false if no complete item is left. */
bool run_item_take(uint8_t type, struct rp_span *items, struct run_command *out);

/** Appends the result of a response that settles its job, which belongs to `queue`. */
void run_settlement_write(struct memory *m, struct vector *data, uint64_t first_chunk_us,
	bool is_fault, struct rp_span queue);

/** Replaces the data of an item's result, which ends `data` from `offset` on, with that result. */
void run_result_write(struct memory *m, struct vector *data, size_t offset,
	const struct run_command *command, enum rp_qstatus status);

/**
 * Removes the result of the next item from the data of a run's success, and sets the status and the
 * data of `out`. That data lies in `settlement`.
 */
void run_result_take(struct rp_span *data, const struct run_command *command,
	struct rp_queue_result *out, struct run_settlement *settlement);
