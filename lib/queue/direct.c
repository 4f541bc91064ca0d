/* SPDX-License-Identifier: Apache-2.0 */

/* Starts and ends the jobs of this shard's own clients. See direct.h. */

#include <queue/direct.h>
#include <queue/dispatch/dispatcher.h>
#include <queue/dispatch/fast.h>
#include <queue/dispatch/fast_job.h>
#include <queue/dispatch/fast_reply.h>
#include <queue/dispatch/reply_stream.h>
#include <queue/relay/command_run.h>
#include <queue/relay/subscriber.h>
#include <queue/transfer/transfer.h>

#include "submit_priv.h"

/*
 * A direct call does not count against a client's window. The service must therefore use commands
 * while this many bytes of the shard's commands wait for results.
 */
#define DIRECT_PENDING_BYTES_MAX (RP_QUEUE_WINDOW_BYTES_MIN / 4)

enum rp_qstatus rp_queue_open_job(struct rp_queues *qs, uint64_t handle,
	const struct rp_queue_job_open *job, struct rp_span key, struct rp_span queue,
	uint64_t now_ns)
{
	struct queue *q = subscriber_queue(qs, handle);
	bool is_open;

	if (!q || !may_execute_at_once(qs, q))
		return RP_Q_STALL;
	if (!transfer_is_settled(qs, q) || reply_needs_step(queue_state_unpromoted(q)))
		return RP_Q_STALL;
	qs->now_ns = now_ns;
	is_open = fast_reply_open(queue_state_unpromoted(q), job, queue);
	if (is_open)
		return RP_Q_OK;
	return reply_open(queue_state(q), job, key, queue, /* age_ns= */ 0, /* is_local= */ true);
}

/* Returns true if a direct call may add a command for a queue's dispatcher on another node. */
static bool may_forward(const struct rp_queues *qs, const struct queue *q)
{
	if (qs->mode != RP_QUEUES_SERVING || qs->pending_bytes >= DIRECT_PENDING_BYTES_MAX)
		return false;
	return publisher_is_remote(qs, q);
}

/* ---- The start ---- */

static bool start_here(struct rp_queues *qs, struct queue *q, const struct rp_job_request *job)
{
	int64_t balance = work_balance(qs);
	bool is_started;

	if (!transfer_is_settled(qs, q) || !work_admits_command(qs, q->roles))
		return false;
	is_started = fast_job_start_request(queue_state_unpromoted(q), job);
	if (!is_started)
		return false;
	COUNT(qs, q, puts, 1);
	work_count_command(qs, q->roles, balance);
	return true;
}

static bool start_elsewhere(
	struct rp_queues *qs, struct queue *q, uint64_t handle, const struct rp_job_request *job)
{
	size_t fields_bytes = rp_fields_size(&job->fields);
	size_t bytes = rp_job_bytes(job, fields_bytes);
	struct rp_queue_run_item *item;
	uint8_t *message;

	if (bytes > RUN_ITEM_BYTES_MAX || publisher_admit(q, RP_QUEUE_PUBLISH, bytes) != RP_Q_OK)
		return false;
	item = publisher_extend_run(qs, q, RP_QUEUE_PUBLISH_RUN, bytes, submit_on_result);
	if (!item)
		return false;
	message = run_job_write(item, /* token= */ 0, job->publish_flags, bytes);
	item->inbox_handle = handle;
	rp_span_write(rp_job_head_write(message, job, fields_bytes), job->value);
	return true;
}

bool rp_queue_start_job(
	struct rp_queues *qs, uint64_t handle, const struct rp_job_request *job, uint64_t now_ns)
{
	struct queue *q = directory_find_again(qs, &qs->last_job_queue, job->queue);

	if (!q || !q->roles)
		return false;
	qs->now_ns = now_ns;
	if (may_forward(qs, q))
		return start_elsewhere(qs, q, handle, job);
	return may_execute_fast(qs, q) && start_here(qs, q, job);
}

/* ---- The end ---- */

/* The start of the body of an RP_QUEUE_RESPOND for an inbox. */
struct inbox_respond {
	struct rp_queue_respond fixed;
	uint8_t key[RP_INBOX_KEY_BYTES];
};
_Static_assert(sizeof(struct inbox_respond) == sizeof(struct rp_queue_respond) + RP_INBOX_KEY_BYTES,
	"the key follows without padding");

static enum rp_job_ending end_here(struct state *s, struct fast_job *job, struct queue *inbox,
	const struct inbox_respond *head, struct rp_span chunk)
{
	struct state *replies = queue_state_unpromoted(inbox);
	struct fast_record *reply = fast_table_find(replies, head->fixed.job_id);
	uint64_t first_chunk_us;

	if (!reply)
		return RP_JOB_HELD;
	first_chunk_us =
		fast_reply_pass(replies, reply, &head->fixed, RP_COMMAND_SPAN(head->key), chunk);
	if (first_chunk_us == 0)
		return RP_JOB_HELD;
	fast_reply_end(replies, reply);
	fast_job_complete(s, job, first_chunk_us);
	return RP_JOB_DONE;
}

static __attribute__((noinline)) void respond_alone(struct rp_queues *qs, struct queue *inbox,
	const struct inbox_respond *head, const struct rp_job_end *end)
{
	const struct rp_queue_request request = {.type = RP_QUEUE_RESPOND,
		.token = end->token,
		.body_bytes = (uint32_t)(sizeof(*head) + end->chunk.length)};

	publisher_submit_request(
		qs, inbox, &request, RP_COMMAND_SPAN(*head), end->chunk, submit_on_response);
}

/* Sends a response to another node, and frees the worker's slot. The result settles the job. */
static enum rp_job_ending end_elsewhere(struct rp_queues *qs, struct fast_job *job,
	struct queue *inbox, const struct inbox_respond *head, const struct rp_job_end *end)
{
	uint32_t bytes = (uint32_t)(sizeof(head->key) + end->chunk.length);
	struct rp_queue_run_item *item;

	if (publisher_admit(inbox, RP_QUEUE_RESPOND, sizeof(head->fixed) + bytes) != RP_Q_OK)
		return RP_JOB_HELD;
	item = publisher_extend_run(qs, inbox, RP_QUEUE_RESPOND_RUN, bytes, submit_on_response);
	if (item) {
		uint8_t *key = run_response_write(item, end->token, &head->fixed, bytes);

		rp_span_write(rp_span_write(key, RP_COMMAND_SPAN(head->key)), end->chunk);
	} else {
		respond_alone(qs, inbox, head, end);
	}
	fast_job_free_slot(job);
	return RP_JOB_SENT;
}

static bool is_small_success(struct rp_span chunk)
{
	const struct rp_message_header *h = (const void *)chunk.data;

	if (chunk.length < sizeof(*h) || chunk.length > sizeof(*h) + FAST_BODY_BYTES_MAX)
		return false;
	return (h->flags & ~RP_MESSAGE_RAW) == RP_MESSAGE_FINAL;
}

static enum rp_job_ending end_job(
	struct state *s, struct fast_job *job, const struct rp_job_end *end)
{
	const struct rp_message m = rp_message_read(job->message);
	const struct rp_span reply_to = rp_job_reply_to(&m);
	struct inbox_respond head = {{.job_id = job->record.job_id,
		.attempt = 1,
		.count = 1,
		.key_bytes = RP_INBOX_KEY_BYTES,
		.flags = end->flags | RP_RESPOND_SETTLES}};
	struct rp_queues *qs = s->qs;
	struct queue *inbox;

	if (!is_small_success(end->chunk) || (end->flags & ~RP_RESPOND_WINDOWED))
		return RP_JOB_HELD;
	if (!may_execute_fast(qs, s->queue) || fast_job_has_namesake(s, job))
		return RP_JOB_HELD;
	inbox = directory_find_again(qs, &qs->last_inbox, reply_to);
	if (!inbox || !inbox->is_inbox || !inbox->roles || m.key.length != RP_INBOX_KEY_BYTES)
		return RP_JOB_HELD;
	memcpy(head.key, m.key.data, RP_INBOX_KEY_BYTES);
	if (may_forward(qs, inbox))
		return end_elsewhere(qs, job, inbox, &head, end);
	if (may_execute_at_once(qs, inbox))
		return end_here(s, job, inbox, &head, end->chunk);
	return RP_JOB_HELD;
}

enum rp_job_ending rp_queue_end_job(
	struct rp_queues *qs, const struct rp_job_end *end, uint64_t now_ns)
{
	struct queue *q = directory_find_again(qs, &qs->last_job_queue, end->queue);
	struct state *s = q && q->roles ? queue_state_unpromoted(q) : NULL;
	struct fast_job *job = s ? fast_job_by_message(s, end->message_id) : NULL;
	enum rp_job_ending ending;

	if (!job || job->holder != end->holder)
		return RP_JOB_HELD;
	qs->now_ns = now_ns;
	job->holder = 0;
	ending = end_job(s, job, end);
	if (ending == RP_JOB_HELD)
		fast_job_hold(s, job, end->holder);
	return ending;
}
