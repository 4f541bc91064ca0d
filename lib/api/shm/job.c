/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The jobs that clients submit. Each connection is a requester (api/job/requester.h) on the control
 * thread, which passes the data of each response chunk to the connection's shard.
 */

#include <stdlib.h>

#include <model/key.h>
#include <model/subject.h>

#include "server_priv.h"

#define CONNECTION_JOBS_MAX 1024

static struct shm_connection *connection_of(struct rp_requester *r)
{
	return RP_CONTAINER_OF(r, struct shm_connection, requester);
}

/* ---- Events for the client ---- */

static void post(
	struct shm_connection *c, struct shm_event event, struct rp_span body, int64_t revision)
{
	struct shm_parcel *parcel = shm_parcel_new(event, body);

	parcel->reply_consumer = revision ? c->requester.consumer : 0;
	parcel->last_event = (uint64_t)revision;
	rp_mailbox_post(c->session->poller->mailbox, shm_on_parcel, c->session, parcel);
}

static void post_failure(
	struct shm_connection *c, uint64_t tag, enum rp_client_status status, const char *reason)
{
	post(c,
		(struct shm_event){
			.type = SHM_RESULT, .status = (uint8_t)status, .tag = (uint16_t)tag},
		shm_text(reason), 0);
}

static void on_charge(struct rp_requester *r, ssize_t bytes)
{
	atomic_fetch_add(&connection_of(r)->session->job_bytes, (uint64_t)bytes);
}

static void on_refused(
	struct rp_requester *r, uint64_t id, struct rp_span queue, const struct rp_result *result)
{
	post_failure(connection_of(r), id, shm_status_of(result->status),
		result->error ? result->error : rp_qstatus_text(result->status));
}

/* The queue limits the unwritten chunks, so this function takes every chunk. */
static int on_chunk(struct rp_requester *r, uint64_t id, const struct rp_requester_chunk *chunk)
{
	static const enum rp_client_status statuses[RP_PROCESS_CODE_COUNT] = {
		[RP_PROCESS_DEADLINE_EXCEEDED] = RP_CLIENT_DEADLINE_EXCEEDED,
		[RP_PROCESS_CANCELLED] = RP_CLIENT_CANCELLED,
		[RP_PROCESS_NO_CONSUMER] = RP_CLIENT_NO_CONSUMER,
		[RP_PROCESS_REJECTED] = RP_CLIENT_REJECTED,
		[RP_PROCESS_WORKER_LOST] = RP_CLIENT_WORKER_LOST,
		[RP_PROCESS_TOO_LARGE] = RP_CLIENT_TOO_LARGE,
		[RP_PROCESS_OVERLOADED] = RP_CLIENT_FULL,
		[RP_PROCESS_INTERNAL] = RP_CLIENT_INTERNAL,
	};
	const struct shm_event event = {.type = chunk->final ? SHM_RESULT : SHM_OUTPUT,
		.status = (uint8_t)(chunk->failure ? statuses[chunk->code] : RP_CLIENT_OK),
		.tag = (uint16_t)id};

	post(connection_of(r), event, chunk->failure ? shm_text(chunk->failure) : chunk->data,
		chunk->revision);
	return 0;
}

/* Sends an event without messages, so that the event `revision` counts as written in order. */
static void on_skip(struct rp_requester *r, int64_t revision)
{
	post(connection_of(r), (struct shm_event){.type = SHM_MESSAGES}, (struct rp_span){0},
		revision);
}

static void on_lost(struct rp_requester *r, uint64_t id)
{
	post_failure(connection_of(r), id, RP_CLIENT_UNKNOWN,
		"job: the node is draining, stopping or cut off from the cluster");
}

void shm_on_job_written(void *connection, void *arg)
{
	const struct shm_connection *c = connection;
	const struct rp_api_backend *b = c->shm->config.backend;
	struct shm_parcel *parcel = arg;

	if (parcel->reply_consumer == c->requester.consumer)
		b->consumer_written(b->ctx, parcel->reply_consumer, (int64_t)parcel->last_event);
	free(parcel);
}

/* ---- Requests ---- */

/* Returns why the client may not submit jobs to a queue, or NULL. The job service has this rule. */
static const char *denial(const struct shm_connection *c, struct rp_span queue)
{
	return rp_rights_check_publish(
		c->rights, queue, (struct rp_span){(const uint8_t *)"run", 3});
}

/* Submits a job, whose fields the broker checks. Returns false if the needs are malformed. */
static bool encode_and_submit(
	struct shm_connection *c, const struct shm_request *r, struct rp_span queue)
{
	const struct shm_job *head = (const void *)(r + 1);
	struct rp_span need = {queue.data + queue.length, head->need_bytes};
	struct rp_span data = {need.data + need.length, 0};
	struct rp_envelope e = {
		.ttl_ms = head->ttl_ms,
		.max_bytes = head->max_bytes,
		.has_priority = head->has_priority,
		.priority = head->priority,
		.fail_fast = head->fail_fast,
	};

	data.length = r->bytes - (size_t)(data.data - (const uint8_t *)r);
	while (need.length > 0 && e.need_count < RP_PROCESS_NEEDS_MAX)
		e.need[e.need_count++] = rp_subject_cut(&need, ',');
	return need.length == 0 && rp_requester_submit(&c->requester, r->tag, queue, e, data) == 0;
}

/* Submits a job, or sends the client a refusal. */
static void submit(struct shm_connection *c, const struct shm_request *r)
{
	const struct shm_job *head = (const void *)(r + 1);
	struct rp_span queue = {(const uint8_t *)(head + 1), head->queue_bytes};
	enum rp_client_status status = RP_CLIENT_INVALID;
	const char *fault = NULL;

	if (!rp_queue_name_is_valid(queue)) {
		fault = "job: the queue name must have 1 to 255 bytes, without a slash or a zero byte";
	} else if ((fault = denial(c, queue))) {
		status = RP_CLIENT_DENIED;
	} else if (c->requester.job_count == CONNECTION_JOBS_MAX) {
		status = RP_CLIENT_FULL;
		fault = "job: the client already has 1024 jobs in progress";
	} else if ((fault = rp_requester_open(&c->requester, &c->session->client))) {
		status = RP_CLIENT_UNAVAILABLE;
	} else if (!encode_and_submit(c, r, queue)) {
		fault = "job: need must be a list of up to 16 capabilities in UTF-8";
	}
	if (fault)
		post_failure(c, r->tag, status, fault);
}

void shm_on_job_request(void *connection, void *request)
{
	struct shm_connection *c = connection;
	struct shm_request *r = request;
	uint64_t charge = SHM_JOB_REQUEST_COST + r->bytes;

	if (c->state == SHM_CONNECTION_SERVING && r->type == SHM_CANCEL)
		rp_requester_cancel(&c->requester, r->tag);
	else if (c->state == SHM_CONNECTION_SERVING)
		submit(c, r);
	atomic_fetch_sub(&c->session->poller->job_request_bytes, charge);
	atomic_fetch_sub(&c->session->job_bytes, charge);
	free(r);
}

static bool fail_if_denied(struct rp_requester *r, uint64_t id, struct rp_span queue, void *ctx)
{
	const char *fault = denial(connection_of(r), queue);

	if (fault)
		post_failure(connection_of(r), id, RP_CLIENT_DENIED, fault);
	return fault != NULL;
}

void shm_jobs_recheck(struct shm_connection *c)
{
	rp_requester_revoke(&c->requester, fail_if_denied, NULL);
}

/* ---- The server's pool of requesters ---- */

static void retry_soon(struct rp_requester_pool *pool)
{
	struct rp_shm *shm = RP_CONTAINER_OF(pool, struct rp_shm, requesters);

	rp_loop_timer_in(shm->config.loop, &shm->job_timer, RP_NS_PER_MS);
}

static void on_timer(void *pool)
{
	if (rp_requester_pool_retry(pool))
		retry_soon(pool);
}

void shm_jobs_init(struct rp_shm *shm)
{
	static const struct rp_requester_ops ops = {.charge = on_charge,
		.refused = on_refused,
		.chunk = on_chunk,
		.skip = on_skip,
		.lost = on_lost};

	rp_requester_pool_init(&shm->requesters, shm->config.backend, &ops, retry_soon);
	rp_loop_timer_setup(&shm->job_timer, on_timer, &shm->requesters);
}
