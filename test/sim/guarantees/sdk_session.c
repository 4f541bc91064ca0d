/* SPDX-License-Identifier: Apache-2.0 */

/* The session of an SDK's worker. See sdk_session.h. */

#include <stdio.h>
#include <stdlib.h>

#include <base/util/assert.h>
#include <base/util/span.h>
#include <model/key.h>
#include <model/subject.h>

#include "sdk_session.h"

#define USER "worker"
#define JSON_BYTES 384

static struct sdk_session *sdk_of(struct sim_session *session)
{
	return RP_CONTAINER_OF(session, struct sdk_session, session);
}

static void choose_token(struct sdk_session *s)
{
	const uint8_t secret[RP_UUID_BYTES] = {(uint8_t)s->number, (uint8_t)s->crashes};

	job_texts_token(s->token, secret);
	sim_token_uuid(USER, s->token, s->uuid);
}

void sdk_session_init(struct sdk_session *s, const struct sdk_handlers *handlers,
	const struct queue *q, unsigned number, unsigned slots)
{
	*s = (struct sdk_session){
		.handlers = handlers, .queue = q, .number = number, .slots = slots};
	choose_token(s);
}

void sdk_session_report(struct sdk_session *s)
{
	if (s->session.is_open)
		SDK_SEND(s, NO_PAYLOAD, "slots.%u.%u.%" PRId64, s->slots,
			s->handlers->count_busy(s), s->revision - 1);
}

/* ---- Events ---- */

/* Takes the argument EVENT, which is 0 if the listener itself has caused the event. */
static int64_t take_revision(struct sdk_session *s, struct sim_event *e)
{
	int64_t revision = (int64_t)sim_event_number(e);

	if (revision == 0)
		return 0;
	checker_check_revision(s->number, revision, s->revision);
	s->revision = revision + 1;
	return revision;
}

/* Reads "ID.EVENT", with which every delivery begins. */
static struct sim_delivery take_delivery(struct sdk_session *s, struct sim_event *e)
{
	struct sim_delivery d = {.arrived_ns = e->arrived_ns, .value = e->payload};

	d.message_id = sim_event_number(e);
	d.revision = take_revision(s, e);
	return d;
}

/* Reads "LEFT_MS.WAITED_MS.JOB_ID.WANTS_TICKET.IS_IDEMPOTENT". */
static void read_job(struct sim_delivery *d, struct sim_event *e)
{
	d->key = e->key.length > 0 ? e->key : rp_subject_cut(&d->value, '\n');
	d->deadline_ns = e->arrived_ns + sim_event_number(e) * MS;
	sim_event_number(e);
	d->job_id = sim_event_number(e);
	d->wants_ticket = sim_event_number(e) == 1;
	d->is_idempotent = sim_event_number(e) == 1;
}

/* Handles the events `job`, `task` and `message`. */
static void on_delivery(struct sdk_session *s, struct sim_event *e)
{
	struct sim_delivery d = take_delivery(s, e);
	struct message *m;

	d.attempt = (uint32_t)sim_event_number(e);
	if (rp_span_is(e->verb, "job")) {
		read_job(&d, e);
	} else {
		/* Only a task has the three numbers before its key. */
		for (unsigned i = rp_span_is(e->verb, "task") ? 3 : 0; i > 0; i--)
			sim_event_number(e);
		d.key = e->arguments;
	}
	m = checker_on_delivery(s->queue, s->number, s->node, &d);
	if (!m)
		return;
	checker_check_lead(m, s->slots);
	s->handlers->delivered(s, m, &d);
}

static void on_rejoin(struct sdk_session *s, struct sim_event *e)
{
	struct sim_delivery d = take_delivery(s, e);

	d.rejoin.job_id = sim_event_number(e);
	d.rejoin.leg = (uint32_t)sim_event_number(e);
	d.rejoin.chunk_count = (uint32_t)sim_event_number(e);
	rp_uuid_parse(e->payload.data, e->payload.length, d.rejoin.ticket.secret);
	if (s->handlers->rejoined)
		s->handlers->rejoined(s, &d);
}

static void on_revoked(struct sdk_session *s, struct sim_event *e)
{
	struct revocation r = {.id = sim_event_number(e), .status = job_texts_status(e->payload)};
	int64_t revision = take_revision(s, e);

	r.is_lost = rp_span_is(e->arguments, "lost");
	NOTE("consumer %u: id %" PRIx64 " is %s, revision %" PRId64 " %.*s", s->number, r.id,
		r.is_lost ? "lost" : "revoked", revision, (int)e->payload.length, e->payload.data);
	s->handlers->revoked(s, r);
	sdk_session_report(s);
}

static void on_confirmed(struct sdk_session *s, struct rp_span pairs)
{
	/* The line break after the payload ends the last number. */
	while (pairs.length > 0) {
		const char *id = (const char *)rp_subject_cut(&pairs, ' ').data;
		const char *count = (const char *)rp_subject_cut(&pairs, ' ').data;

		s->handlers->confirmed(s, strtoull(id, NULL, 10),
			count[0] == 'e' ? COUNT_END : strtoull(count, NULL, 10));
	}
}

static void on_resend(struct sdk_session *s, struct sim_event *e)
{
	uint64_t id = sim_event_number(e);

	NOTE("consumer %u must resend id %" PRIx64 ": %.*s", s->number, id, (int)e->payload.length,
		e->payload.data);
	s->handlers->resend(s, id, job_texts_status(e->payload));
}

static void on_event(struct sim_session *session, struct sim_event *e)
{
	struct sdk_session *s = sdk_of(session);

	if (rp_span_is(e->verb, "open")) {
		/* A handler may have ended since the command `open`. */
		sdk_session_report(s);
		s->handlers->opened(s);
	} else if (rp_span_is(e->verb, "confirmed")) {
		on_confirmed(s, e->payload);
	} else if (rp_span_is(e->verb, "revoked")) {
		on_revoked(s, e);
	} else if (rp_span_is(e->verb, "resend")) {
		on_resend(s, e);
	} else if (rp_span_is(e->verb, "rejoin")) {
		on_rejoin(s, e);
	} else if (rp_span_is(e->verb, "closed")) {
		NOTE("the session of consumer %u is closed: %.*s", s->number,
			(int)e->payload.length, e->payload.data);
	} else {
		on_delivery(s, e);
	}
}

static void on_ended(struct sim_session *session, enum sim_end reason)
{
	sdk_of(session)->ended(sdk_of(session)->number, reason);
}

/* ---- Connections ---- */

static struct sim_opening describe(
	const struct sdk_session *s, unsigned node, int64_t revision, char json[JSON_BYTES])
{
	snprintf(json, JSON_BYTES,
		"{\"role\":\"worker\",\"token\":\"%s\",\"queue\":\"%s\",\"slots\":%u,\"busy\":%u,"
		"\"revision\":%" PRId64 ",\"abilities\":[\"exact_slots\",\"tasks\",\"recovery\","
		"\"history\",\"limits\",\"at_most_once\"]}",
		s->token, s->queue->name, s->slots, s->handlers->count_busy(s), revision);
	return (struct sim_opening){node, s->queue->name, USER, json};
}

void sdk_session_connect(struct sdk_session *s, unsigned node)
{
	static const struct sim_session_ops ops = {on_event, on_ended};
	char json[JSON_BYTES];
	const struct sim_opening opening = describe(s, node, s->revision, json);

	s->node = node;
	sim_session_open(scenario.sim, &s->session, &ops, &opening);
	/* A worker resumes even before the first event has arrived. */
	s->revision = RP_MAX(s->revision, 1);
	s->resumed_revision = s->revision;
}

void sdk_session_resume_late(struct sdk_session *s, unsigned node, uint64_t for_ns)
{
	char json[JSON_BYTES];
	const struct sim_opening opening = describe(s, node, s->resumed_revision, json);

	/* A client that learned of its replacement too late to resume would count as a failure. */
	sim_session_stall(&s->session, 0);
	sim_session_open_late(scenario.sim, &opening, for_ns);
}

void sdk_session_crash(struct sdk_session *s)
{
	s->session.is_open = false;
	s->handlers->crashed(s);
	s->revision = 0;
	s->crashes++;
	choose_token(s);
}
