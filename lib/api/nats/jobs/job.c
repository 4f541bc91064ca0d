/* SPDX-License-Identifier: Apache-2.0 */

/* Passes the operations on the subjects of jobs to the requesters and workers. See job_priv.h. */

#include <errno.h>

#include <api/nats/core/inbox_priv.h>
#include <api/nats/jobs/job_priv.h>
#include <api/nats/jobs/requester_priv.h>

/* A longer `open` has many jobs to resume, and waits for its turn in a lane. */
#define OPEN_QUICK_BYTES 4096
#define TEXT_MOVE "the node is draining or cannot serve the session; resume at another node"

static struct job_session *session_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct job_session, link);
}

/* ---- The commands of the full protocol ---- */

/* Returns 0, -EAGAIN, or -EINVAL with an error. */
static int open_session(
	struct rp_nats_conn *conn, uint64_t number, struct rp_span payload, struct job_error *error)
{
	static const char *const names[] = {
		"role", "token", "inbox", "jobs", "queue", "slots", "capabilities", "revision"};
	struct rp_span v[RP_ARRAY_SIZE(names)], role;
	uint8_t text[JOB_TOKEN_BYTES + 1];
	struct rp_json_summary summary;
	struct job_open open = {.session = number};
	int rc = -EINVAL;

	conn->nats->budget -= 4 * (int64_t)payload.length;
	if (conn->state != CONN_OPEN || conn->jobs.must_move) {
		job_fail_with(error, "retry", TEXT_MOVE);
		return rc;
	}
	if (!rp_json_scan(payload, names, RP_ARRAY_SIZE(names), v, &summary) ||
		!job_uuid_of(conn, job_string_read(text, sizeof(text), v[1]), open.uuid)) {
		job_fail_with(error, "INVALID_ARGUMENT",
			"open: the payload must be a JSON object whose token has 32 hexadecimal digits");
		return rc;
	}
	role = job_string_read(text, sizeof(text), v[0]);
	open.inbox = v[2];
	open.jobs = v[3];
	open.queue = v[4];
	open.slots = v[5];
	open.capabilities = v[6];
	open.revision = v[7];
	if (rp_span_equal(role, SPAN("requester")))
		rc = job_requester_open(conn, &open, error);
	else if (rp_span_equal(role, SPAN("worker")))
		rc = job_worker_open(conn, &open, error);
	else
		job_fail_with(
			error, "INVALID_ARGUMENT", "open: the role must be requester or worker");
	return rc;
}

/* Executes "SESSION.VERB.ARGUMENTS". Returns false if the command has to wait. */
static bool execute(struct rp_nats_conn *conn, struct rp_span rest, const struct nats_message *m)
{
	struct job_error error;
	struct job_session *s;
	struct rp_span verb;
	uint64_t number;
	int rc = 0;

	if (!job_take_number(&rest, &number) || number >= JOB_BASIC_KEY) {
		nats_send_violation(
			conn, "Publish", m->subject, "the session must be a number below 2^63");
		return true;
	}
	verb = rp_subject_cut(&rest, '.');
	s = job_session_find(conn, number);
	if (!s && rp_span_equal(verb, SPAN("open"))) {
		job_chunks_flush(conn->nats);
		if (!conn->jobs.subscribed)
			nats_send_violation(
				conn, "Publish", m->subject, "subscribe to $RP.E.> first");
		else if (m->payload.length > OPEN_QUICK_BYTES &&
			 !nats_lane_enter(conn, LANE_RESUMES))
			return false;
		else if ((rc = open_session(conn, number, m->payload, &error)) == -EINVAL)
			job_send_closed(conn, number, 0, &error);
	} else if (!s || s->why) {
		return true;
	} else if (rp_span_equal(verb, SPAN("close"))) {
		job_session_end(s, "left", "", RP_QUEUE_CLOSE_LEFT);
	} else {
		rc = s->role->is_worker ? job_worker_execute(s, verb, rest, m)
					: job_requester_execute(s, verb, rest, m);
		if (rc == -EINVAL)
			job_session_end(s, "INVALID_ARGUMENT",
				"the session has sent an unknown command, or one with invalid arguments",
				RP_QUEUE_CLOSE_CRASHED);
	}
	if (rc == -EAGAIN)
		nats_wake_input(conn);
	return rc != -EAGAIN;
}

/* ---- The operations of the NATS protocol ---- */

bool nats_job_publish(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct rp_span rest = m->subject;
	struct nats_reply reply;
	struct job_error error;
	bool done = true;

	if (nats_skip(&rest, SPAN(JOB_PREFIX "C.")))
		return execute(conn, rest, m);
	job_chunks_flush(conn->nats);
	if (nats_skip(&rest, SPAN(JOB_PREFIX "JOB."))) {
		done = job_request(conn, rest, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "R."))) {
		done = job_worker_reply(conn, rest, true, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "A."))) {
		done = job_worker_reply(conn, rest, false, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "PUB."))) {
		job_publish(conn, rest, m);
	} else {
		nats_inbox_reserve(conn, m->reply, &reply);
		job_fail_with(&error, "INVALID_ARGUMENT",
			"the subjects under $RP. are reserved; use $RP.JOB.QUEUE or $RP.PUB.QUEUE");
		job_send_error(conn, nats_reply_span(&reply), &error);
	}
	if (!done)
		nats_wake_input(conn);
	return done;
}

void nats_job_subscribe(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span group, struct rp_span sid)
{
	struct rp_span queue = subject;

	job_chunks_flush(conn->nats);
	if (rp_span_equal(subject, SPAN(JOB_PREFIX "E.>"))) {
		rp_span_write(conn->jobs.sid, sid);
		conn->jobs.sid_bytes = (uint8_t)sid.length;
		conn->jobs.subscribed = true;
	} else if (group.length > 0 && nats_skip(&queue, SPAN(JOB_PREFIX "JOB.")) &&
		   (rp_subject_is_valid(subject, false) || !rp_subject_is_valid(subject, true))) {
		job_worker_subscribe(conn, subject, queue, sid);
	}
}

static void end_sessions(struct rp_nats_conn *conn, bool basic_too, enum rp_queue_close how)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jobs.all) {
		if (basic_too || !job_session_is_basic(session_of(n)))
			job_session_end(session_of(n), "retry", TEXT_MOVE, how);
	}
}

bool nats_job_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	if (conn->jobs.subscribed &&
		rp_span_equal(sid, (struct rp_span){conn->jobs.sid, conn->jobs.sid_bytes})) {
		conn->jobs.subscribed = false;
		conn->nats->budget -= 16 * (int64_t)conn->jobs.by_key.count;
		end_sessions(conn, false, RP_QUEUE_CLOSE_LOST);
		return true;
	}
	if (conn->jobs.by_key.count == 0)
		return false;
	job_chunks_flush(conn->nats);
	return job_worker_unsubscribe(conn, sid, count);
}

/* ---- The state of the connection ---- */

void nats_jobs_end(struct rp_nats_conn *conn, enum rp_queue_close how)
{
	end_sessions(conn, true, how);
}

void nats_jobs_free(struct rp_nats_conn *conn)
{
	while (!rp_list_empty(&conn->jobs.all))
		job_session_free(session_of(conn->jobs.all.next), RP_QUEUE_CLOSE_EVICTED);
}

void nats_jobs_leave(struct rp_nats_conn *conn)
{
	struct rp_list *n;

	/* Without another node, the workers have to finish the jobs that are waiting. */
	if (conn->nats->settings.alone && !conn->jobs.must_move)
		return;
	end_sessions(conn, false, RP_QUEUE_CLOSE_EVICTED);
	rp_list_foreach (n, &conn->jobs.all) {
		if (session_of(n)->role->is_worker && !session_of(n)->why)
			job_worker_stop(session_of(n));
	}
}

bool nats_jobs_are_running(const struct rp_nats_conn *conn)
{
	const struct rp_list *n;

	rp_list_foreach (n, &conn->jobs.all) {
		if (!session_of(n)->why && session_of(n)->role->has_jobs(session_of(n)))
			return true;
	}
	return false;
}

void nats_jobs_check_rights(struct rp_nats_conn *conn)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jobs.all) {
		struct job_session *s = session_of(n);
		const char *why = s->role->is_worker && !s->why
					  ? nats_check_consume(conn, s->subscriber->name)
					  : NULL;

		if (why && job_session_is_basic(s))
			nats_send_violation(conn, "Subscription", SPAN(JOB_PREFIX "JOB.>"), why);
		if (why)
			job_session_end(s, "PERMISSION_DENIED", why, RP_QUEUE_CLOSE_CRASHED);
	}
}
