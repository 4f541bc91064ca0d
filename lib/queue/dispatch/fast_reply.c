/* SPDX-License-Identifier: Apache-2.0 */

/* Fast replies, and the responses that an inbox keeps for a resume. See fast_reply.h. */

#include <queue/consumer/send.h>
#include <queue/dispatch/fast_reply.h>
#include <queue/dispatch/reply_stream.h>
#include <queue/relay/command_run.h>

static struct fast_reply *fast_reply_of(struct fast_record *record)
{
	return RP_CONTAINER_OF(record, struct fast_reply, record);
}

static struct rp_span fast_reply_queue(const struct fast_reply *reply)
{
	return (struct rp_span){reply->queue, reply->queue_bytes};
}

static void fast_reply_free(struct state *s, struct fast_reply *reply)
{
	fast_table_remove(s, &reply->record);
	memory_free(s->memory, reply, sizeof(*reply) + reply->queue_bytes);
}

/* Returns true if reply_open() would accept a job, and the job needs no timer for now. */
static bool may_reply_fast(
	const struct state *s, const struct rp_queue_job_open *in, struct rp_span queue)
{
	if (!reply_opening_is_valid(s, in, queue) || in->is_resent || in->mode == RP_JOB_REJOIN)
		return false;
	if (!fast_outlasts_record(in->ttl_us * RP_NS_PER_US))
		return false;
	/* A step has yet to end the jobs of an earlier requester, or to return their chunks. */
	if (state_has_leavers(s) || replies_are_routing(s))
		return false;
	if (s->replies.by_key.count > 0 && reply_find(s, (struct rp_span){0}, in->job.id))
		return false;
	return fast_table_has_space(s, in->job.id) &&
	       memory_fits(s->memory, sizeof(struct reply_stream), MEMORY_NEW_WORK);
}

bool fast_reply_open(struct state *s, const struct rp_queue_job_open *in, struct rp_span queue)
{
	bool is_skipped = fast_table_skips_job(s);
	struct fast_reply *reply;

	if (is_skipped || !may_reply_fast(s, in, queue))
		return false;
	reply = memory_alloc(s->memory, sizeof(*reply) + queue.length);
	reply->open = *in;
	reply->queue_bytes = (uint8_t)queue.length;
	rp_span_write(reply->queue, queue);
	fast_table_add(s, &reply->record, in->job.id);
	STATE_COUNT(s, reply_streams, 1);
	return true;
}

/* ---- The success ---- */

/* Returns true if a command has a job's whole response, and its result may settle the job. */
static bool is_prompt_success(const struct state *s, const struct fast_reply *reply,
	const struct rp_queue_respond *in, struct rp_span chunk)
{
	struct rp_batch_summary summary;

	if (in->count != 1 || in->number != 0 ||
		(in->flags & ~RP_RESPOND_WINDOWED) != RP_RESPOND_SETTLES)
		return false;
	if (!rp_chunks_check(chunk, 1, &summary) ||
		(summary.flags & ~RP_MESSAGE_RAW) != RP_MESSAGE_FINAL)
		return false;
	return summary.value_bytes_max <= FAST_BODY_BYTES_MAX &&
	       !reply_body_is_too_large(s, reply->open.max_bytes, summary.value_bytes_max);
}

static void keep_response(struct state *s, const struct rp_queue_delivery *d)
{
	struct fast_response *kept = vector_append(
		s->client_memory, &s->fast->responses, sizeof(*kept) + d->batch.length);

	*kept = (struct fast_response){
		d->job_id, d->first_event, d->first_id, (uint32_t)d->batch.length};
	rp_span_write(kept->chunk, d->batch);
	s->fast_count++;
	s->fast_events++;
}

uint64_t fast_reply_pass(struct state *s, struct fast_record *record,
	const struct rp_queue_respond *in, struct rp_span key, struct rp_span chunk)
{
	struct fast_reply *reply = fast_reply_of(record);
	struct consumer *requester = inbox_requester(s);
	struct rp_queue_delivery delivery = {.first_id = s->queue->next_id,
		.count = 1,
		.deliveries = 1,
		.batch = chunk,
		.job_id = in->job_id,
		.job_key = key,
		.ends_job = true};
	int rc;

	if (!is_prompt_success(s, reply, in, chunk) || key.length != RP_INBOX_KEY_BYTES)
		return 0;
	/* The inbox may have to keep the response. One small response needs no admission. */
	if (s->fast_events > 0 && !memory_fits(s->client_memory, chunk.length, MEMORY_NEW_WORK))
		return 0;
	rc = consumer_pass_chunks(requester, &delivery);
	if (rc < 0)
		return 0;
	if (rc != RP_QUEUE_WRITTEN) {
		keep_response(s, &delivery);
		consumer_count_passed_chunks(requester, &delivery);
	}
	s->queue->next_id++;
	STATE_COUNT(s, outputs, 1);
	return reply_first_chunk_us(record->since_ns, s->qs->now_ns);
}

void fast_reply_end(struct state *s, struct fast_record *record)
{
	s->fast->successes++;
	fast_reply_free(s, fast_reply_of(record));
}

bool fast_reply_succeed(struct state *s, struct fast_record *record,
	const struct rp_queue_respond *in, struct rp_span key, struct rp_span chunk, bool is_item)
{
	const struct rp_span queue = fast_reply_queue(fast_reply_of(record));
	uint64_t first_chunk_us = fast_reply_pass(s, record, in, key, chunk);
	struct rp_queues *qs = s->qs;

	if (first_chunk_us == 0)
		return false;
	if (is_item)
		run_settlement_write(
			&qs->memory, &qs->found, first_chunk_us, /* is_fault= */ false, queue);
	else
		reply_report_settlement(qs,
			&(struct rp_queue_job_settle){.job = {in->job_id, in->key_bytes},
				.first_chunk_us = first_chunk_us,
				.outcome = RP_QUEUE_COMPLETED},
			key, queue);
	fast_reply_end(s, record);
	return true;
}

/* ---- Kept responses ---- */

static const struct fast_response *response_at(const struct state *s, size_t offset)
{
	return (const void *)(s->fast->responses.data + offset);
}

static size_t response_bytes(const struct fast_response *kept)
{
	return sizeof(*kept) + kept->chunk_bytes;
}

void fast_responses_written(struct state *s, uint64_t event)
{
	struct vector *responses = &s->fast->responses;
	size_t at = 0;

	while (at < responses->length && response_at(s, at)->event <= event) {
		at += response_bytes(response_at(s, at));
		s->fast_count--;
		s->fast_events--;
	}
	responses->length -= at;
	if (responses->length > 0)
		memmove(responses->data, responses->data + at, responses->length);
	else
		vector_free(s->client_memory, responses);
}

void fast_responses_promote(struct state *s)
{
	struct vector *responses = &s->fast->responses;

	s->fast_count -= s->fast_events;
	s->fast_events = 0;
	for (size_t at = 0; at < responses->length; at += response_bytes(response_at(s, at))) {
		const struct fast_response *kept = response_at(s, at);

		reply_add_completed(s, kept->job_id, kept->event, kept->chunk_id,
			(struct rp_span){kept->chunk, kept->chunk_bytes});
		work_spend(s->qs, RP_COST_ITEM);
	}
	vector_free(s->client_memory, responses);
}

void fast_replies_promote(struct state *s)
{
	while (!rp_list_empty(&s->fast->records)) {
		struct fast_reply *reply = fast_reply_of(fast_table_oldest(s->fast));
		uint8_t key[RP_INBOX_KEY_BYTES];
		struct reply_stream *stream;

		rp_inbox_key_write(key, reply->record.job_id);
		stream = reply_start(s, &reply->open, (struct rp_span){key, sizeof(key)},
			fast_reply_queue(reply), s->qs->now_ns - reply->record.since_ns);
		stream->is_published = true;
		stream->sought_ns = reply->record.since_ns;
		work_spend(s->qs, RP_COST_ITEM);
		fast_reply_free(s, reply);
	}
}
