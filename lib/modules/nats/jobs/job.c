/* SPDX-License-Identifier: Apache-2.0 */

/* Passes the operations on the subjects of jobs to the requesters and workers. See job_priv.h. */

#include <errno.h>

#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/jobs/job_priv.h>
#include <modules/nats/jobs/job_request_priv.h>
#include <modules/nats/jobs/task_priv.h>

/* A longer `open` has many jobs to resume, and waits for its turn in a lane. */
#define OPEN_QUICK_BYTES 4096
#define ROLE_BYTES_MAX 32
/* The session number of the commands `leader` and `count`, which concern the connection. */
#define NO_SESSION 0
#define TEXT_MOVE "the node is draining or cannot serve the session; resume at another node"

static struct job_session *session_of(const struct rp_list *n)
{
	return rp_list_entry(n, struct job_session, link);
}

/* ---- The commands of the full protocol ---- */

/* The members of the command `open`. */
enum open_member {
	OPEN_ROLE,
	OPEN_TOKEN,
	OPEN_INBOX,
	OPEN_JOBS,
	OPEN_QUEUE,
	OPEN_SLOTS,
	OPEN_CAPABILITIES,
	OPEN_REVISION,
	OPEN_NAME,
	OPEN_ABILITIES,
	OPEN_BUSY,
	OPEN_RECOVERING,
	OPEN_MEMBER_COUNT,
};

/*
 * Reads the payload of `open`, and stores the JSON value of the role. Returns false if malformed.
 */
static bool open_read(const struct rp_nats_conn *conn, struct rp_span payload,
	struct job_open *open, struct rp_span *role)
{
	static const char *const names[OPEN_MEMBER_COUNT] = {"role", "token", "inbox", "jobs",
		"queue", "slots", "capabilities", "revision", "name", "abilities", "busy",
		"recovering"};
	struct rp_span values[OPEN_MEMBER_COUNT];
	uint8_t text[JOB_TOKEN_BYTES + 1];
	struct rp_json_summary summary;
	struct rp_span token;

	if (!rp_json_scan(payload, names, OPEN_MEMBER_COUNT, values, &summary))
		return false;
	*role = values[OPEN_ROLE];
	open->inbox = values[OPEN_INBOX];
	open->jobs = values[OPEN_JOBS];
	open->recovering = values[OPEN_RECOVERING];
	open->queue = values[OPEN_QUEUE];
	open->slots = values[OPEN_SLOTS];
	open->capabilities = values[OPEN_CAPABILITIES];
	open->revision = values[OPEN_REVISION];
	open->name = values[OPEN_NAME];
	open->abilities = values[OPEN_ABILITIES];
	open->busy = values[OPEN_BUSY];
	token = job_string_read(text, sizeof(text), values[OPEN_TOKEN]);
	return job_uuid_of(conn, token, open->uuid);
}

/*
 * Opens the session `number` as the requester or worker that the JSON `payload` describes. Returns
 * 0, -EAGAIN, or -EINVAL with an error.
 */
static int open_session(
	struct rp_nats_conn *conn, uint64_t number, struct rp_span payload, struct job_error *error)
{
	struct job_open open = {.session = number, .payload = payload};
	uint8_t text[ROLE_BYTES_MAX + 1];
	struct rp_span role;

	conn->nats->budget -= rp_cost_parse(payload.length);
	/*
	 * The connection is about to leave this node. The code "retry" sends the client elsewhere.
	 */
	if (conn->state != CONN_OPEN || conn->jobs.must_move) {
		job_fail_with(error, "retry", TEXT_MOVE);
		return -EINVAL;
	}
	if (!open_read(conn, payload, &open, &role)) {
		job_fail_with(error, "INVALID_ARGUMENT",
			"open: the payload must be a JSON object whose token has 32 hexadecimal digits");
		return -EINVAL;
	}
	role = job_string_read(text, sizeof(text), role);
	if (rp_span_equal(role, SPAN("requester")))
		return job_requester_open(conn, &open, error);
	if (rp_span_equal(role, SPAN("worker")))
		return job_worker_open(conn, &open, error);
	job_fail_with(error, "INVALID_ARGUMENT", "open: the role must be requester or worker");
	return -EINVAL;
}

/* Executes `open` for a session that does not exist. Returns false if the command has to wait. */
static bool execute_open(struct rp_nats_conn *conn, uint64_t number, const struct nats_message *m)
{
	bool is_slow = m->payload.length > OPEN_QUICK_BYTES;
	struct job_error error;
	int rc;

	job_chunks_flush(conn->nats);
	if (!conn->jobs.subscribed) {
		nats_send_violation(conn, "Publish", m->subject, "subscribe to $RP.E.> first");
		return true;
	}
	if (is_slow && !nats_lane_enter(conn))
		return false;
	rc = open_session(conn, number, m->payload, &error);
	/* The command stays in the input, and the next loop iteration parses it again. */
	if (rc == -EAGAIN) {
		nats_wake_input(conn);
		return false;
	}
	if (rc == -EINVAL)
		job_send_closed(conn, number, 0, &error, /* cause= */ SPAN(""));
	return true;
}

/*
 * Continues a resume, unless the session `s` has ended. Returns false if the command has to wait.
 */
static bool continue_open(
	struct rp_nats_conn *conn, struct job_session *s, const struct nats_message *m)
{
	bool is_done = true;

	if (s && !job_session_is_ending(s))
		is_done = job_requester_resume(s, m->payload);
	conn->jobs.is_resuming = !is_done;
	if (!is_done)
		nats_wake_input(conn);
	return is_done;
}

/* Executes a command of an open session. Returns false if the command has to wait. */
static bool execute_command(struct job_session *s, struct rp_span verb, struct rp_span arguments,
	const struct nats_message *m)
{
	int rc;

	if (rp_span_equal(verb, SPAN("close"))) {
		/* The number is optional. */
		if (s->role->is_worker)
			job_take_number(&arguments, &s->subscriber->begun_task_event);
		job_session_end(s, "left", "", RP_QUEUE_CLOSE_LEFT);
		return true;
	}
	if (rp_span_equal(verb, SPAN("abort"))) {
		job_session_end(s, "left", "", RP_QUEUE_CLOSE_CRASHED);
		return true;
	}
	if (s->role->is_worker)
		rc = job_worker_execute(s, verb, arguments, m);
	else
		rc = job_requester_execute(s, verb, arguments, m);
	/* The command stays in the input, and the next loop iteration parses it again. */
	if (rc == -EAGAIN) {
		nats_wake_input(s->conn);
		return false;
	}
	if (rc == -EINVAL)
		job_session_end(s, "INVALID_ARGUMENT",
			"the session has sent an unknown command, or one with invalid arguments",
			RP_QUEUE_CLOSE_CRASHED);
	return true;
}

/* The event repeats a member of INFO, because some client libraries hide unknown members. */
void nats_jobs_report_leader(struct rp_nats_conn *conn)
{
	enum rp_nats_leader leader = conn->nats->settings.leader;
	const struct job_event event = {
		.verb = SPAN("leader"), .count = 1, .numbers = {leader == RP_NATS_LEADER_KNOWN}};

	if (!conn->jobs.wants_leader || !conn->jobs.subscribed || leader == RP_NATS_LEADER_UNUSED)
		return;
	nats_message_commit(conn, job_event_begin(conn, NO_SESSION, &event, 0, 0));
}

/* Executes "count.WHAT". Only a requester knows how the recovery of a job has ended. */
static void count_recovery(struct rp_nats_conn *conn, struct rp_span what)
{
	if (rp_rights_is_read_only(conn->client.rights))
		return;
	if (rp_span_is(what, "rejoined"))
		conn->nats->counters.jobs_rejoined++;
	else if (rp_span_is(what, "resubmitted"))
		conn->nats->counters.jobs_resubmitted++;
	else if (rp_span_is(what, "lost"))
		conn->nats->counters.jobs_lost++;
}

/* Executes "SESSION.VERB.ARGUMENTS". Returns false if the command has to wait. */
static bool execute(struct rp_nats_conn *conn, struct rp_span rest, const struct nats_message *m)
{
	uint64_t number;
	bool has_number = job_take_number(&rest, &number);
	struct job_session *s;
	struct rp_span verb;

	if (!has_number || number >= JOB_BASIC_KEY) {
		nats_send_violation(
			conn, "Publish", m->subject, "the session must be a number below 2^63");
		return true;
	}
	verb = rp_subject_cut(&rest, '.');
	s = job_session_find(conn, number);
	if (conn->jobs.is_resuming)
		return continue_open(conn, s, m);
	if (!s && rp_span_equal(verb, SPAN("open")))
		return execute_open(conn, number, m);
	if (number == NO_SESSION && rp_span_equal(verb, SPAN("leader"))) {
		conn->jobs.wants_leader = true;
		nats_jobs_report_leader(conn);
		return true;
	}
	if (number == NO_SESSION && rp_span_equal(verb, SPAN("count"))) {
		count_recovery(conn, rest);
		return true;
	}
	/* The client may have sent the command before it got the event `closed`. */
	if (!s || job_session_is_ending(s))
		return true;
	return execute_command(s, verb, rest, m);
}

/* ---- The operations of the NATS protocol ---- */

bool nats_job_publish(struct rp_nats_conn *conn, const struct nats_message *m)
{
	struct rp_span rest = m->subject;
	struct nats_reply reply;
	struct job_error error;
	bool done = true;

	/*
	 * "C." is a command of a session. "R.", "A." and "T." are the reply subjects that a basic
	 * worker has got with a job, a plain message and a task.
	 */
	if (nats_skip(&rest, SPAN(JOB_PREFIX "C.")))
		return execute(conn, rest, m);
	job_chunks_flush(conn->nats);
	if (nats_skip(&rest, SPAN(JOB_PREFIX "JOB."))) {
		done = job_request(conn, rest, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "R."))) {
		done = job_worker_reply(conn, rest, JOB_KIND_JOB, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "A."))) {
		done = job_worker_reply(conn, rest, JOB_KIND_MESSAGE, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "T."))) {
		done = job_worker_reply(conn, rest, JOB_KIND_TASK, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "TASK."))) {
		done = task_request(conn, rest, m);
	} else if (nats_skip(&rest, SPAN(JOB_PREFIX "PUB."))) {
		conn->commands.has_used_pub = true;
		job_publish(conn, rest, m);
	} else {
		nats_inbox_reserve(conn, m->reply, &reply);
		job_fail_with(&error, "INVALID_ARGUMENT",
			"the subjects under $RP. are reserved; use $RP.JOB.QUEUE, $RP.PUB.QUEUE "
			"or $RP.TASK.VERB.QUEUE");
		job_send_error(conn, nats_reply_span(&reply), &error);
	}
	if (!done)
		nats_wake_input(conn);
	return done;
}

void nats_job_subscribe(
	struct rp_nats_conn *conn, struct rp_span subject, struct rp_span group, struct rp_span sid)
{
	/* A malformed subject is passed on as well, so that the client gets an error. */
	bool has_wildcard = rp_subject_is_valid(subject, /* wildcards= */ true) &&
			    !rp_subject_is_valid(subject, /* wildcards= */ false);
	struct rp_span queue = subject;

	job_chunks_flush(conn->nats);
	/* This subscription receives the events of all sessions of the connection. */
	if (rp_span_equal(subject, SPAN(JOB_PREFIX "E.>"))) {
		rp_span_write(conn->jobs.sid, sid);
		conn->jobs.sid_bytes = (uint8_t)sid.length;
		conn->jobs.subscribed = true;
		return;
	}
	/*
	 * Only a member of a queue group for one queue is a worker. Other subscriptions get
	 * nothing.
	 */
	if (group.length == 0 || has_wildcard)
		return;
	if (nats_skip(&queue, SPAN(JOB_PREFIX "JOB.")))
		job_worker_subscribe(conn, subject, queue, sid);
}

static void end_sessions(struct rp_nats_conn *conn, bool basic_too, enum rp_queue_close how)
{
	struct rp_list *n;

	conn->nats->budget -= RP_COST_STEP * (int64_t)conn->jobs.by_key.count;
	rp_list_foreach (n, &conn->jobs.all) {
		if (basic_too || !job_session_is_basic(session_of(n)))
			job_session_end(session_of(n), "retry", TEXT_MOVE, how);
	}
}

bool nats_job_unsubscribe(struct rp_nats_conn *conn, struct rp_span sid, uint64_t count)
{
	const struct rp_span events_sid = {conn->jobs.sid, conn->jobs.sid_bytes};

	/* The sessions of the full protocol cannot go on without their events. */
	if (conn->jobs.subscribed && rp_span_equal(sid, events_sid)) {
		conn->jobs.subscribed = false;
		end_sessions(conn, /* basic_too= */ false, RP_QUEUE_CLOSE_LOST);
		return true;
	}
	if (conn->jobs.by_key.count == 0)
		return false;
	job_chunks_flush(conn->nats);
	return job_worker_unsubscribe(conn, sid, count);
}

/* ---- The state of the connection ---- */

void nats_jobs_conn_init(struct rp_nats_conn *conn)
{
	conn->jobs.by_key.secret = &conn->nats->config.node->hash_key;
	rp_list_init(&conn->jobs.all);
	rp_list_init(&conn->jobs.blocked);
}

void nats_jobs_end(struct rp_nats_conn *conn, enum rp_queue_close how)
{
	end_sessions(conn, /* basic_too= */ true, how);
}

void nats_jobs_yield(struct rp_nats_conn *conn)
{
	job_session_yield(conn);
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
	end_sessions(conn, /* basic_too= */ false,
		conn->nats->settings.lame_duck ? RP_QUEUE_CLOSE_DRAINED : RP_QUEUE_CLOSE_EVICTED);
	/*
	 * The remaining workers are basic ones. They cannot resume, so they finish their jobs here.
	 */
	rp_list_foreach (n, &conn->jobs.all) {
		if (session_of(n)->role->is_worker && !job_session_is_ending(session_of(n)))
			job_worker_stop(session_of(n));
	}
}

void nats_jobs_set_silent(struct rp_nats_conn *conn, bool is_silent)
{
	struct rp_list *n;

	if (conn->jobs.is_silent == is_silent)
		return;
	conn->jobs.is_silent = is_silent;
	conn->nats->budget -= RP_COST_STEP * (int64_t)conn->jobs.by_key.count;
	rp_list_foreach (n, &conn->jobs.all) {
		if (session_of(n)->role->is_worker)
			job_worker_reconfigure(session_of(n));
	}
}

bool nats_jobs_are_running(const struct rp_nats_conn *conn)
{
	const struct rp_list *n;

	rp_list_foreach (n, &conn->jobs.all) {
		conn->nats->budget -= RP_COST_STEP;
		if (!job_session_is_ending(session_of(n)) &&
			session_of(n)->role->has_jobs(session_of(n)))
			return true;
	}
	return false;
}

void nats_jobs_check_rights(struct rp_nats_conn *conn, const struct rp_rights *earlier)
{
	struct rp_list *n;

	rp_list_foreach (n, &conn->jobs.all) {
		struct job_session *s = session_of(n);

		if (!job_session_is_ending(s))
			s->role->recheck(s, earlier);
	}
}

void nats_jobs_shard_init(struct rp_nats *nats)
{
	rp_slab_init(&nats->jobs.slab);
}

void nats_jobs_shard_free(struct rp_nats *nats)
{
	rp_slab_destroy(&nats->jobs.slab);
	rp_bytebuf_free(&nats->jobs.chunks.batch);
	rp_bytebuf_free(&nats->jobs.header_list);
	rp_bytebuf_free(&nats->jobs.publish_head);
	rp_bytebuf_free(&nats->jobs.delivery_block);
	rp_bytebuf_free(&nats->jobs.delivery_headers);
}
