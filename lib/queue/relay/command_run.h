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

/** Returns the size of the item for a request that run_type_for() has accepted. */
static inline uint32_t run_item_bytes(const struct rp_queue_request *request)
{
	return (uint32_t)(sizeof(struct rp_queue_run_item) + request->body_bytes -
			  rp_command_bytes(request->type));
}

/** Encodes a request that run_type_for() has accepted as an item at `out`. */
void run_item_write(uint8_t *out, const struct rp_queue_request *request, struct rp_span head,
	struct rp_span rest);

/** Removes the first item from a run of `type`. Returns false if no complete item is left. */
bool run_item_take(uint8_t type, struct rp_span *items, struct run_command *out);

/** Replaces the data of an item's result, which ends `data` from `offset` on, with that result. */
void run_result_write(struct memory *m, struct vector *data, size_t offset,
	const struct run_command *command, enum rp_qstatus status);

/**
 * Removes the result of the next item from the data of a run's success, and sets the status and the
 * data of `out`. That data lies in `settlement`.
 */
void run_result_take(struct rp_span *data, const struct run_command *command,
	struct rp_queue_result *out, struct run_settlement *settlement);
