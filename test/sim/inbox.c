/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The session of a requester, as lib/sdk/python/ringpost/_requester.py has it. The scenario decides
 * what follows the loss of a job.
 */

#include <endian.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/bytebuf.h>
#include <base/util/span.h>
#include <model/key.h>
#include <model/subject.h>

#include "session.h"
#include "sim_priv.h"

#define FOR_JOBS(job, inbox)                                              \
	for (struct sim_job *job = job_after(inbox, &(inbox)->jobs); job; \
		job = job_after(inbox, &job->link))

static struct sim_job *job_after(const struct sim_inbox *inbox, const struct rp_list *link)
{
	return link->next == &inbox->jobs ? NULL : rp_list_entry(link->next, struct sim_job, link);
}

static struct sim_job *find_job(const struct sim_inbox *inbox, uint64_t number)
{
	FOR_JOBS (job, inbox) {
		if (job->number == number)
			return job;
	}
	return NULL;
}

static void remove_job(struct sim_job *job)
{
	rp_list_unlink(&job->link);
	job->number = 0;
}

/* ---- Commands ---- */

static uint64_t ms_of(uint64_t ns)
{
	return (ns + RP_NS_PER_MS - 1) / RP_NS_PER_MS;
}

/* Returns false if the job needs no headers, because the block has nothing but the key. */
static bool write_headers(char out[SIM_HEADERS_BYTES], const struct sim_job *job)
{
	const struct rp_attributes *a = &job->attributes;
	const char *after_key;

	out += sprintf(out, "NATS/1.0\r\n" SIM_KEY_HEADER ": %s\r\n", job->key);
	after_key = out;
	if (a->has_priority)
		out += sprintf(out, "Ringpost-Priority: %u\r\n", a->priority);
	if (a->delay_ms > 0)
		out += sprintf(out, "Ringpost-Delay-Ms: %u\r\n", a->delay_ms);
	if (a->group.length > 0)
		out += sprintf(
			out, "Ringpost-Group: %.*s\r\n", (int)a->group.length, a->group.data);
	if (a->affinity.length > 0)
		out += sprintf(out, "Ringpost-Affinity: %.*s\r\n", (int)a->affinity.length,
			a->affinity.data);
	if (job->is_idempotent)
		out += sprintf(out, "Ringpost-Idempotent: true\r\n");
	sprintf(out, "\r\n");
	return out > after_key;
}

static void send_rejoin(struct sim_inbox *inbox, struct sim_job *job, uint64_t age_ms)
{
	char headers[SIM_HEADERS_BYTES];

	write_headers(headers, job);
	job->leg++;
	sim_session_send(&inbox->session, headers, rp_span_of(job->ticket),
		"rejoin.%" PRIu64 ".%" PRIu64 ".%u.%u.%" PRIu64 ".%" PRIu64 ".%s", job->number,
		job->ticket_number, job->leg, job->chunk_count, age_ms, ms_of(job->ttl_ns),
		job->queue);
}

/* A job goes without headers if it can, because only such a job can start with a direct call. */
static void send_submission(struct sim_inbox *inbox, const struct sim_job *job, uint64_t left_ms)
{
	char headers[SIM_HEADERS_BYTES];
	bool has_headers = write_headers(headers, job);
	struct rp_bytebuf payload = {0};

	if (!has_headers) {
		rp_bytebuf_append(&payload, job->key, strlen(job->key));
		rp_bytebuf_append(&payload, "\n", 1);
	}
	if (job->value.length > 0)
		rp_bytebuf_append(&payload, job->value.data, job->value.length);
	/* To the scenario, a resubmission is a new job, and so has the age 0. */
	sim_session_send(&inbox->session, has_headers ? headers : "", rp_bytebuf_span(&payload),
		job->is_resubmitted ? "resubmit.%" PRIu64 ".0.%" PRIu64 ".%s"
				    : "submit.%" PRIu64 ".%" PRIu64 ".%s",
		job->number, left_ms, job->queue);
	rp_bytebuf_free(&payload);
}

/* Sends the present leg of a job, for the first time or after a resume. */
static void send_leg(struct sim_inbox *inbox, struct sim_job *job)
{
	uint64_t age_ns = inbox->sim->now_ns - job->submitted_ns;
	uint64_t left_ms = age_ns < job->ttl_ns ? ms_of(job->ttl_ns - age_ns) : 1;

	if (job->number == 0) {
		inbox->last_number++;
		job->number = inbox->last_number;
	}
	if (job->is_rejoin)
		send_rejoin(inbox, job, age_ns / RP_NS_PER_MS);
	else
		send_submission(inbox, job, left_ms);
}

/* With a ticket, the cancellation needs a leg that has reached the handler. */
static void send_cancel(struct sim_inbox *inbox, const struct sim_job *job)
{
	bool has_ticket = sim_job_has_ticket(job);

	if (!job->cancelled || job->number == 0 || (has_ticket && !job->has_arrived))
		return;
	sim_session_send(&inbox->session, "", (struct rp_span){0}, "cancel.%" PRIu64 "%s",
		job->number, has_ticket ? ".wait" : "");
}

/* Sends what the node may lack of a job. */
static void send_job(struct sim_inbox *inbox, struct sim_job *job)
{
	bool is_wanted = !job->cancelled || sim_job_has_ticket(job);

	if (job->number == 0 || (is_wanted && !job->has_arrived))
		send_leg(inbox, job);
	send_cancel(inbox, job);
}

/* ---- Events ---- */

static void on_open(struct sim_inbox *inbox, struct rp_span json)
{
	static const char member[] = "\"inbox\":\"";
	const char *at = memmem(json.data, json.length, member, strlen(member));

	RP_ASSERT(at != NULL);
	memcpy(inbox->name, at + strlen(member), RP_INBOX_NAME_BYTES);
	FOR_JOBS (job, inbox)
		send_job(inbox, job);
}

static void note_arrival(struct sim_inbox *inbox, struct sim_job *job)
{
	bool owes_cancel = job->is_rejoin && !job->has_arrived;

	job->has_arrived = true;
	if (owes_cancel)
		send_cancel(inbox, job);
}

static void on_ticket(struct sim_inbox *inbox, struct sim_job *job, struct rp_span text)
{
	const struct sim_hooks *hooks = &inbox->sim->hooks;
	const size_t half = JOB_TEXTS_TOKEN_BYTES - 1;
	struct rp_ticket ticket;

	if (!job->is_rejoin) {
		job->ticket_number = job->number;
		job->ticket[0] = '\0';
		if (text.length > 0)
			snprintf(job->ticket, sizeof(job->ticket), "%s %.*s", inbox->token,
				(int)text.length, text.data);
	}
	note_arrival(inbox, job);
	if (text.length > 0) {
		rp_uuid_parse(text.data, half, ticket.worker);
		rp_uuid_parse(text.data + half, half, ticket.secret);
	}
	hooks->ticket(hooks->ctx, job, text.length > 0 ? &ticket : NULL);
}

/* Removes a chunk that is preceded by its size from a payload. */
static struct rp_span take_chunk(struct rp_span *payload)
{
	const uint8_t *data = payload->data + sizeof(uint32_t);
	uint32_t length;

	memcpy(&length, payload->data, sizeof(length));
	length = be32toh(length);
	RP_ASSERT(sizeof(length) + length <= payload->length);
	*payload = (struct rp_span){data + length, payload->length - sizeof(length) - length};
	return (struct rp_span){data, length};
}

static void on_chunks(struct sim_inbox *inbox, struct sim_job *job, struct sim_event *e)
{
	const struct sim_hooks *hooks = &inbox->sim->hooks;
	struct sim_delivery d = {.key = rp_span_of(job->key), .is_chunk = true};
	uint64_t count;

	d.number = (uint32_t)sim_event_number(e);
	count = sim_event_number(e);
	note_arrival(inbox, job);
	for (uint64_t left = count; left > 0; left--) {
		d.value = left > 1 ? take_chunk(&e->payload) : e->payload;
		d.is_final = left == 1 && rp_span_is(e->verb, "final");
		if (d.is_final)
			remove_job(job);
		else
			job->chunk_count++;
		hooks->chunk(hooks->ctx, job, &d);
		d.number++;
	}
}

static void lose_job(struct sim_inbox *inbox, struct sim_job *job, enum rp_qstatus status)
{
	remove_job(job);
	inbox->sim->hooks.job_lost(inbox->sim->hooks.ctx, job, status);
}

/* Returns true if a leg was not enqueued. Only a requester that recovers is told the cause. */
static bool is_refusal(const struct sim_inbox *inbox, struct rp_span cause, struct rp_span code,
	enum rp_qstatus status)
{
	if (inbox->recovers)
		return rp_span_is(cause, "refused");
	return status < RP_QSTATUS_COUNT || rp_span_is(code, "UNAVAILABLE");
}

static void on_error(struct sim_inbox *inbox, struct sim_job *job, const struct sim_event *e)
{
	const struct sim_hooks *hooks = &inbox->sim->hooks;
	struct sim_delivery d = {.key = rp_span_of(job->key),
		.value = e->payload,
		.is_lost = rp_span_is(e->arguments, "lost"),
		.is_chunk = true,
		.is_final = true,
		.number = job->chunk_count};
	enum rp_qstatus status;

	d.code = rp_subject_cut(&d.value, '\n');
	status = job_texts_status(d.value);
	if (status == RP_Q_UNREACHABLE) {
		lose_job(inbox, job, status);
	} else if (is_refusal(inbox, e->arguments, d.code, status)) {
		/* Without a status, the listener itself has refused the job. */
		lose_job(inbox, job, status < RP_QSTATUS_COUNT ? status : RP_Q_STOPPING);
	} else {
		remove_job(job);
		hooks->chunk(hooks->ctx, job, &d);
	}
}

static void on_closed(struct sim_inbox *inbox, struct sim_event *e)
{
	bool is_lost = rp_span_is(rp_subject_cut(&e->arguments, '.'), "lost");
	/* The event says nothing about the jobs that an earlier session has carried. */
	uint64_t last_number = sim_event_number(e);
	struct sim_job *job, *next;

	last_number = RP_MAX(last_number, inbox->resumed_number);
	/* The jobs that a hook submits must wait for the next session. */
	inbox->session.is_open = false;
	for (job = job_after(inbox, &inbox->jobs); job; job = next) {
		next = job_after(inbox, &job->link);
		if (job->number > last_number)
			job->number = 0;
		else if (job->number != 0 && is_lost)
			lose_job(inbox, job, RP_Q_UNREACHABLE);
	}
}

static void on_job_event(struct sim_inbox *inbox, struct sim_event *e)
{
	struct sim_job *job = find_job(inbox, sim_event_number(e));

	if (!job)
		return;
	if (rp_span_is(e->verb, "ticket"))
		on_ticket(inbox, job, e->payload);
	else if (rp_span_is(e->verb, "error"))
		on_error(inbox, job, e);
	else
		on_chunks(inbox, job, e);
}

static void on_event(struct sim_session *session, struct sim_event *e)
{
	struct sim_inbox *inbox = RP_CONTAINER_OF(session, struct sim_inbox, session);

	if (rp_span_is(e->verb, "open"))
		on_open(inbox, e->payload);
	else if (rp_span_is(e->verb, "closed"))
		on_closed(inbox, e);
	else if (rp_span_is(e->verb, "mark"))
		sim_session_send(session, "", e->payload, "mark.%" PRIu64, sim_event_number(e));
	else
		on_job_event(inbox, e);
}

static void on_ended(struct sim_session *session, enum sim_end reason)
{
	struct sim_inbox *inbox = RP_CONTAINER_OF(session, struct sim_inbox, session);

	inbox->sim->hooks.inbox_ended(inbox->sim->hooks.ctx, inbox, reason);
}

/* ---- The functions of sim.h ---- */

/* Returns the payload of `open`, which the caller frees. `jobs` is NULL except in a resume. */
static char *describe(const struct sim_inbox *inbox, const char *jobs, bool is_recovering)
{
	char *json;
	int rc = asprintf(&json,
		"{\"role\":\"requester\",\"token\":\"%s\",\"abilities\":[%s],\"inbox\":\"%s\","
		"\"jobs\":[%s],\"recovering\":%s}",
		inbox->token, inbox->recovers ? "\"recovery\"" : "", jobs ? inbox->name : "",
		jobs ?: "", is_recovering ? "true" : "false");

	RP_ASSERT(rc > 0);
	return json;
}

void sim_inbox_connect(struct sim *s, unsigned node, struct sim_inbox *inbox)
{
	static const struct sim_session_ops ops = {on_event, on_ended};
	struct rp_bytebuf list = {0};
	uint8_t secret[RP_UUID_BYTES];
	bool is_recovering = false;
	char *json;

	inbox->sim = s;
	inbox->resumed_number = inbox->last_number;
	/* Some requesters share a user. A requester resumes as the same user. */
	if (!inbox->user)
		inbox->user = node % 2 ? "odd" : "even";
	FOR_JOBS (job, inbox) {
		char pair[48];

		is_recovering |= job->is_rejoin || job->is_resubmitted;
		if (job->number == 0)
			continue;
		snprintf(pair, sizeof(pair), "%s[%" PRIu64 ",%u]", list.data ? "," : "",
			job->number, job->chunk_count);
		rp_bytebuf_append(&list, pair, strlen(pair));
	}
	if (list.data) {
		rp_bytebuf_append(&list, "", 1);
	} else {
		sim_random_bytes(s, secret, sizeof(secret));
		job_texts_token(inbox->token, secret);
		inbox->name[0] = '\0';
	}
	json = describe(inbox, (const char *)list.data, is_recovering);
	sim_session_open(s, &inbox->session, &ops,
		&(struct sim_opening){.node = node, .user = inbox->user, .json = json});
	free(json);
	rp_bytebuf_free(&list);
}

void sim_inbox_resume_late(struct sim_inbox *inbox, unsigned node, uint64_t for_ns)
{
	char *json = describe(inbox, /* jobs= */ "", /* is_recovering= */ false);

	sim_session_open_late(inbox->sim,
		&(struct sim_opening){.node = node, .user = inbox->user, .json = json}, for_ns);
	free(json);
}

void sim_inbox_submit(struct sim_inbox *inbox, struct sim_job *job)
{
	if (!job->is_rejoin)
		job->submitted_ns = inbox->sim->now_ns;
	job->has_arrived = false;
	rp_list_push_back(&inbox->jobs, &job->link);
	if (inbox->session.is_open)
		send_job(inbox, job);
}

void sim_inbox_cancel(struct sim_inbox *inbox, struct sim_job *job)
{
	job->cancelled = true;
	send_cancel(inbox, job);
}

struct sim_job *sim_inbox_forget(struct sim_inbox *inbox)
{
	struct sim_job *job = job_after(inbox, &inbox->jobs);

	if (job)
		remove_job(job);
	return job;
}
