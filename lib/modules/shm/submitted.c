/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Submits the jobs of a client. The chunks of a job come to the session's inbox on the same shard.
 */

#include <errno.h>

#include <model/subject.h>

#include <modules/shm/session.h>

struct shm_submitted {
	struct rp_job job;
	uint16_t tag;
	bool denied; /* The client has received a result, and the job only waits to be cancelled. */
	uint8_t queue_bytes;
	uint8_t queue[];
};

static struct shm_session *session_of_job(const struct rp_job *job)
{
	return RP_CONTAINER_OF(job->inbox, struct shm_session, inbox);
}

static struct shm_submitted *submitted_of(struct rp_job *job)
{
	return RP_CONTAINER_OF(job, struct shm_submitted, job);
}

/* ---- Chunks ---- */

/* Sends a final chunk as the job's result. */
static bool offer_final(
	struct shm_session *s, uint16_t tag, const uint8_t *chunk, struct rp_buffer *buffer)
{
	const struct rp_message m = rp_message_read(chunk);
	const struct rp_span nul = shm_span("", 1),
			     parts[] = {rp_message_body(&m), nul, m.key, nul};
	bool failed = m.flags & RP_MESSAGE_FAILED;
	const struct shm_event event = {.type = SHM_RESULT,
		.status = failed ? RP_CLIENT_FAILED : RP_CLIENT_OK,
		.tag = tag,
		.count = (uint32_t)parts[0].length + 1};

	return shm_outbox_offer(
		s, &s->inbox_waiter, event, parts, failed ? RP_ARRAY_SIZE(parts) : 1, buffer);
}

/* Sends a chunk from the etcd API, without the bytes that follow the body. */
static bool offer_encoded(
	struct shm_session *s, uint16_t tag, const uint8_t *chunk, struct rp_buffer *buffer)
{
	const struct rp_message m = rp_message_read(chunk);
	const struct shm_message head = {.value_bytes = (uint32_t)rp_message_body(&m).length};
	const struct rp_span parts[] = {shm_span(&head, sizeof(head)), rp_message_body(&m)};

	return shm_outbox_offer(s, &s->inbox_waiter,
		(struct shm_event){.type = SHM_OUTPUT, .tag = tag, .count = 1}, parts, 2, buffer);
}

/* Sends one event with chunks from the start of a delivery. Returns the number of chunks sent. */
static uint32_t offer_chunks(struct shm_session *s, uint16_t tag, const struct rp_queue_delivery *d)
{
	struct shm_event event = {.type = SHM_OUTPUT, .tag = tag};
	struct rp_span part = {d->batch.data, 0};

	for (; event.count < d->count; event.count++) {
		const uint8_t *at = part.data + part.length;

		if (rp_message_read(at).flags & (RP_MESSAGE_FINAL | RP_MESSAGE_ENCODED))
			break;
		part.length += rp_message_bytes(at);
	}
	if (event.count > 0)
		return shm_outbox_offer(s, &s->inbox_waiter, event, &part, 1, d->buffer)
			       ? event.count
			       : 0;
	return rp_message_read(part.data).flags & RP_MESSAGE_FINAL
		       ? offer_final(s, tag, part.data, d->buffer)
		       : offer_encoded(s, tag, part.data, d->buffer);
}

/* Offers the chunks of a delivery that follow the first `taken`. Returns the new number taken. */
static uint32_t offer_rest(
	struct shm_session *s, uint16_t tag, const struct rp_queue_delivery *d, uint32_t taken)
{
	struct rp_queue_delivery rest = *d;

	for (uint32_t count = taken; count > 0 && taken < d->count; taken += count) {
		rp_delivery_skip(&rest, count);
		count = offer_chunks(s, tag, &rest);
	}
	return taken;
}

static uint32_t on_chunks(struct rp_job *job, const struct rp_queue_delivery *d)
{
	const struct shm_submitted *j = submitted_of(job);
	struct shm_session *s = session_of_job(job);
	uint32_t taken = j->denied ? d->count : offer_chunks(s, j->tag, d);

	if (taken < d->count)
		taken = offer_rest(s, j->tag, d, taken);
	if (taken > 0)
		shm_outbox_written(
			s, &s->inbox_waiter, d->first_event + RP_QUEUE_EVENT_STRIDE * (taken - 1));
	return taken;
}

/* ---- The end of a job ---- */

static void on_lost(struct rp_job *job, enum rp_qstatus status)
{
	const struct shm_submitted *j = submitted_of(job);

	if (!j->denied)
		shm_outbox_result(session_of_job(job), j->tag, shm_status_of(status),
			rp_qstatus_text(status));
}

static void submitted_free(struct shm_session *s, struct shm_submitted *j)
{
	if (!j->denied)
		s->jobs[j->tag] = NULL;
	s->job_count--;
	rp_slab_free(j);
}

static void on_job_released(struct rp_job *job)
{
	submitted_free(session_of_job(job), submitted_of(job));
}

void shm_requester_init(struct shm_session *s)
{
	static const struct rp_inbox_ops ops = {
		.chunks = on_chunks, .lost = on_lost, .released = on_job_released};

	rp_inbox_init(&s->inbox, s->poller->service, &ops, &s->client);
	s->inbox.subscriber.backlog_bytes = &s->backlog_bytes;
	s->inbox_waiter.subscriber = &s->inbox.subscriber;
	rp_list_init(&s->inbox_waiter.link);
}

void shm_requester_cancel(struct shm_session *s, uint16_t tag)
{
	if (tag < SHM_TAGS_MAX && s->jobs[tag])
		rp_job_cancel(&s->jobs[tag]->job);
}

void shm_requester_recheck(struct shm_session *s)
{
	for (uint16_t tag = 0; s->job_count > 0 && tag < SHM_TAGS_MAX; tag++) {
		struct shm_submitted *j = s->jobs[tag];
		uint8_t key[RP_INBOX_KEY_BYTES];
		const char *fault;

		if (!j)
			continue;
		rp_inbox_key_write(key, j->job.id.key);
		fault = rp_rights_check_publish(
			s->rights, shm_span(j->queue, j->queue_bytes), shm_span(key, sizeof(key)));
		if (!fault)
			continue;
		shm_outbox_result(s, tag, RP_CLIENT_DENIED, fault);
		j->denied = true;
		s->jobs[tag] = NULL;
		rp_job_cancel(&j->job);
	}
}

/* ---- Submitting ---- */

/*
 * Decodes the body of an SHM_SUBMIT record, whose size has been checked. Returns a fault or NULL.
 */
static const char *request_read(struct rp_job_request *r, struct rp_span body)
{
	const struct shm_job *head = (const void *)body.data;
	const uint8_t *need = body.data + sizeof(*head) + head->queue_bytes;
	const uint8_t *data = need + head->need_bytes + head->headers_bytes;
	uint64_t ttl_ms = head->ttl_ms;

	rp_job_request_init(r);
	r->queue = shm_span(head + 1, head->queue_bytes);
	r->value = shm_span(data, body.length - (size_t)(data - body.data));
	r->message_flags = RP_MESSAGE_RAW;
	r->publish_flags = (head->fail_fast ? RP_QUEUE_PUBLISH_FAIL_FAST : 0) |
			   (head->wait ? RP_QUEUE_PUBLISH_WAIT : 0);
	r->fields.ttl_us = RP_MIN(ttl_ms, (uint64_t)RP_PROCESS_LEFT_US_MAX / 1000) * 1000;
	r->fields.is_idempotent = head->flags & SHM_JOB_IDEMPOTENT;
	r->fields.headers = shm_span(need + head->need_bytes, head->headers_bytes);
	r->fields.meta.max_bytes = head->max_bytes;
	if ((head->flags & SHM_MESSAGE_ATTRIBUTES) &&
		!rp_attributes_take(&r->fields.attributes, &r->fields.headers))
		return "job: the attributes are malformed";
	r->fields.attributes.has_priority = head->flags & SHM_JOB_PRIORITY;
	r->fields.attributes.priority = head->flags & SHM_JOB_PRIORITY ? head->priority : 0;
	if (r->fields.attributes.priority > RP_PROCESS_PRIORITY_MAX)
		return "job: the priority must be from 0 to 9";
	if (head->need_bytes > 0 &&
		!rp_meta_add_needs(&r->fields.meta, shm_span(need, head->need_bytes)))
		return "job: need must be a list of up to 16 capabilities with 255 bytes in total, without spaces or semicolons";
	if (r->fields.headers.length > 0 && !rp_headers_check(r->fields.headers))
		return SHM_TEXT_HEADER;
	return NULL;
}

/* Returns why the client may not submit a job, or NULL. */
static const char *denial_of(const struct shm_session *s, const struct rp_job_request *r)
{
	uint8_t text[RP_INBOX_KEY_BYTES];
	const char *fault;
	struct rp_span key;

	if (rp_rights_is_unrestricted(s->rights))
		return NULL;
	key = rp_inbox_next_key(s->poller->service, text);
	fault = rp_rights_check_publish(s->rights, r->queue, key);
	return fault ? fault : rp_rights_check_value(s->rights, key, r->value);
}

static int submit(struct shm_session *s, uint16_t tag, struct rp_job_request *r)
{
	struct shm_submitted *j = rp_slab_alloc(&s->poller->slab, sizeof(*j) + r->queue.length);

	*j = (struct shm_submitted){.tag = tag, .queue_bytes = (uint8_t)r->queue.length};
	memcpy(j->queue, r->queue.data, r->queue.length);
	s->jobs[tag] = j;
	s->job_count++;
	r->buffer = s->large;
	if (rp_inbox_submit(&s->inbox, &j->job, r) == 0)
		return 0;
	submitted_free(s, j);
	return -EAGAIN;
}

int shm_requester_submit(struct shm_session *s, uint16_t tag, struct rp_span body)
{
	const struct shm_job *head = (const void *)body.data;
	struct rp_job_request request;
	const char *fault;

	if (tag >= SHM_TAGS_MAX || s->jobs[tag] || body.length < sizeof(*head) ||
		head->ttl_ms == 0 || head->headers_bytes > shm_fields_bytes_max(head->flags) ||
		body.length - sizeof(*head) <
			(size_t)head->queue_bytes + head->need_bytes + head->headers_bytes)
		return -EPROTO;
	if ((fault = request_read(&request, body)) ||
		(fault = rp_rights_check_queue(s->rights, request.queue)))
		shm_outbox_result(s, tag, RP_CLIENT_INVALID, fault);
	else if ((fault = denial_of(s, &request)))
		shm_outbox_result(s, tag, RP_CLIENT_DENIED, fault);
	else if (s->job_count == SHM_JOBS_MAX)
		shm_outbox_result(s, tag, RP_CLIENT_FULL,
			"job: the client already has 1024 jobs in progress");
	else
		return submit(s, tag, &request);
	return 0;
}
