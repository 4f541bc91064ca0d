/* SPDX-License-Identifier: Apache-2.0 */

/* The requesters of jobs over NATS. See job_request_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <model/key.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/core/inbox_priv.h>
#include <modules/nats/jobs/job_request_priv.h>

#define TTL_MS_DEFAULT 30000
/* The limit on a requester's jobs. */
#define JOBS_MAX 32768
/* The limit on a connection's unanswered rejoins, to which no limit of their queues applies. */
#define REJOINS_MAX 1024
#define TICKET_TEXT_BYTES (2 * JOB_TOKEN_BYTES)
/* The most jobs that an ending requester releases in a loop iteration. */
#define RELEASES_MAX 1024
/*
 * A requester is asked to confirm after this many bytes, in which an event counts as EVENT_BYTES.
 */
#define MARK_BYTES (64u << 10)
#define EVENT_BYTES 256
/*
 * Fewer bytes wait this long for their mark, so that the tokens of a language model share one. The
 * answer must still arrive well within the engine's accept timeout of 5 s.
 */
#define MARK_LINGER_NS RP_NS_PER_S

#define TEXT_BAD_RESUME \
	"open: a resume needs the earlier inbox, and a list of up to 65536 distinct [job, chunks] pairs"
#define TEXT_NO_MEMORY \
	"the node has no memory for the user's responses (limits.queue_memory_bytes); resume at another node"

/* Why a job has failed. Only the node sets the cause, whereas a handler can choose any code. */
enum cause {
	CAUSE_ENDED,   /* The job is over. */
	CAUSE_REFUSED, /* This submission was not enqueued. */
	CAUSE_LOST,    /* A node has lost the job, which may still be running. */
};

/* The commands that submit a leg of a job. */
enum leg_kind {
	LEG_FIRST,  /* submit */
	LEG_AGAIN,  /* resubmit */
	LEG_REJOIN, /* rejoin */
};

/* The arguments of those commands. */
struct leg {
	enum leg_kind kind;
	uint64_t age_ms;     /* The time since the job's first submission. */
	uint64_t timeout_ms; /* Counts from the first submission. 0 selects the default. */
	struct rp_span queue;
	struct rp_rejoin rejoin;
};

struct requester {
	struct job_session session;
	struct rp_inbox inbox;
	struct rp_hash_key id_key; /* Turns the number of a job into the job's id, at any node. */
	uint32_t job_count;
	uint32_t unchecked_count; /* The first jobs of the inbox, which new rights may forbid. */
	bool recovers;		  /* The client has the ability JOB_RECOVERY. */
	bool takes_tracebacks;	  /* The client has the ability JOB_HISTORY. */
	bool has_resumed_jobs;
	bool has_earlier_jobs;	  /* The client has resumed jobs, or is about to recover some. */
	bool is_submitting;	  /* A refusal during submit() comes from this node. */
	bool has_lost_permission; /* The user has lost a write permission since the resume. */
	/* The event `mark` asks the client to confirm the chunks so far, which frees them. */
	uint64_t taken_event;  /* The queue's event of the last chunk that has been sent. */
	uint64_t marked_event; /* The `taken_event` in the last mark. */
	uint64_t unmarked_bytes;
	/* During a resume: the part of the payload of `open` that lists the remaining jobs. */
	size_t list_at, list_bytes;
};

/* A job whose reply stream has not ended. The service frees the job through on_released(). */
struct submitted {
	struct rp_job job;
	uint64_t number;	    /* 0 in a basic session. */
	bool answered;		    /* An error has been sent, so later chunks are dropped. */
	bool is_open_rejoin;	    /* The job counts in nats_conn_jobs.rejoin_count. */
	struct nats_parts response; /* The chunks for a basic requester. */
	uint8_t queue_bytes;	    /* 0 for a job that the requester has resumed. */
	uint16_t reply_bytes;
	uint8_t reply[]; /* The address of a basic requester's reply, and the queue's name. */
};

static struct requester *requester_of(const struct rp_job *job)
{
	return RP_CONTAINER_OF(job->inbox, struct requester, inbox);
}

static struct submitted *submitted_of(struct rp_job *job)
{
	return RP_CONTAINER_OF(job, struct submitted, job);
}

/*
 * Allocates the record of a job, and counts it for the requester and in the connection's memory.
 * The record keeps `reply` to address a basic requester's response, and `queue` for error texts and
 * for later checks of the rights.
 */
static struct submitted *submitted_new(
	struct requester *r, uint64_t number, struct rp_span queue, struct rp_span reply)
{
	size_t bytes = sizeof(struct submitted) + reply.length + queue.length;
	struct submitted *j = rp_slab_alloc(&r->session.conn->nats->jobs.slab, bytes);

	*j = (struct submitted){.number = number,
		.queue_bytes = (uint8_t)queue.length,
		.reply_bytes = (uint16_t)reply.length};
	rp_list_init(&j->response.older);
	rp_span_write(j->reply, reply);
	rp_span_write(j->reply + reply.length, queue);
	nats_charge(r->session.conn, (int64_t)bytes);
	r->job_count++;
	return j;
}

static void set_open_rejoin(struct requester *r, struct submitted *j, bool is_open)
{
	r->session.conn->jobs.rejoin_count += is_open - j->is_open_rejoin;
	j->is_open_rejoin = is_open;
}

static void submitted_free(struct requester *r, struct submitted *j)
{
	set_open_rejoin(r, j, false);
	if (j->response.bytes > 0)
		nats_parts_free(r->session.conn, &j->response);
	nats_charge(r->session.conn, -(int64_t)(sizeof(*j) + j->reply_bytes + j->queue_bytes));
	r->job_count--;
	rp_slab_free(j);
}

/* Returns the id of a job, which has 63 bits and is never 0. */
static uint64_t id_of(const struct rp_hash_key *id_key, uint64_t number)
{
	return (rp_hash_u64(id_key, number) >> 1) | 1;
}

static struct rp_span reply_address(const struct submitted *j)
{
	return (struct rp_span){j->reply, j->reply_bytes};
}

static struct rp_span queue_of(const struct submitted *j)
{
	return (struct rp_span){j->reply + j->reply_bytes, j->queue_bytes};
}

/* ---- Responses ---- */

/* Sends the event `error`, which ends the job `number` for a client of the full protocol. */
static void send_error_event(
	struct requester *r, uint64_t number, const struct job_error *error, enum cause cause)
{
	static const char *const words[] = {
		[CAUSE_ENDED] = "", [CAUSE_REFUSED] = "refused", [CAUSE_LOST] = "lost"};
	const struct job_event e = {.verb = SPAN("error"),
		.count = 1,
		.numbers = {number},
		.key = nats_span(r->recovers ? words[cause] : "")};
	struct rp_nats_conn *conn = r->session.conn;
	size_t bytes = error->code.length + 1 + error->reason.length;
	uint8_t *p = job_event_begin(conn, r->session.by_key.key, &e, bytes, bytes);

	/* The first line of the payload is the code, and the rest is the reason. */
	for (size_t i = 0; i < error->code.length; i++)
		*p++ = error->code.data[i] == '\n' ? ' ' : error->code.data[i];
	*p++ = '\n';
	p = rp_span_write(p, error->reason);
	nats_message_commit(conn, p);
}

/* Reports the failure of a job to its requester. A basic requester gets at most one reply. */
static void send_error(struct submitted *j, const struct job_error *error, enum cause cause)
{
	struct requester *r = requester_of(&j->job);
	/* The client reports such a job as lost when it gives up. */
	bool may_recover = j->is_open_rejoin || (r->recovers && cause == CAUSE_LOST);

	if (!j->answered && !may_recover)
		r->session.conn->nats->counters.jobs_failed++;
	if (j->number)
		send_error_event(r, j->number, error, cause);
	else if (!j->answered)
		job_send_error(r->session.conn, reply_address(j), error);
	j->answered = true;
}

/* Sends the error with which a worker has ended a job. */
static void send_failure(struct submitted *j, const struct rp_message *chunk)
{
	struct job_error error;

	error.code = chunk->key;
	error.reason = rp_message_body(chunk);
	if (requester_of(&j->job)->takes_tracebacks && !(chunk->flags & RP_MESSAGE_ENCODED))
		error.reason = chunk->value;
	send_error(j, &error, chunk->flags & RP_MESSAGE_LOST ? CAUSE_LOST : CAUSE_ENDED);
}

/*
 * Sends the first `count` chunks of a delivery as an event. `bytes` is the size of their bodies,
 * and `last` is the last of those bodies.
 */
static void send_chunks(struct submitted *j, const struct rp_queue_delivery *d, uint32_t count,
	size_t bytes, struct rp_span last, bool is_final)
{
	const struct job_event e = {.verb = is_final ? SPAN("final") : SPAN("chunks"),
		.count = 3,
		.numbers = {j->number, d->number, count}};
	const struct job_session *s = &requester_of(&j->job)->session;
	size_t earlier_bytes = bytes - last.length + (count - 1) * sizeof(uint32_t);
	uint8_t *p = job_event_begin(s->conn, s->by_key.key, &e, earlier_bytes + last.length,
		earlier_bytes + nats_copied_bytes(d->buffer, last));

	/* Every chunk but the last one is preceded by its size. */
	for (struct rp_span batch = d->batch; count > 1; count--) {
		const struct rp_message m = rp_batch_take(&batch);
		const struct rp_span body = rp_message_body(&m);
		const uint32_t length = htobe32((uint32_t)body.length);

		p = rp_span_write(p, SPAN_OF(length));
		p = rp_span_write(p, body);
	}
	p = nats_output_put(s->conn, p, d->buffer, last);
	nats_message_commit(s->conn, p);
}

static void send_mark(struct requester *r)
{
	if (r->marked_event == r->taken_event)
		return;
	r->marked_event = r->taken_event;
	r->unmarked_bytes = 0;
	job_event_send(&r->session,
		&(struct job_event){.verb = SPAN("mark"), .count = 1, .numbers = {r->marked_event}},
		SPAN(""));
}

/* Sends a job's chunks to a requester of the full protocol. Returns the number taken. */
static uint32_t on_chunks(struct rp_job *job, const struct rp_queue_delivery *d)
{
	struct requester *r = requester_of(job);
	struct rp_span batch = d->batch, body = {0};
	struct rp_message last = {0};
	uint32_t count = 0;
	size_t bytes = 0;
	bool has_failed;

	if (!job_session_admit(&r->session))
		return 0;
	/* Counts the chunks that precede a failure, which can only be the last message. */
	while (count < d->count) {
		last = rp_batch_take(&batch);
		if (last.flags & RP_MESSAGE_FAILED)
			break;
		body = rp_message_body(&last);
		bytes += body.length;
		count++;
	}
	has_failed = count < d->count;
	if (count > 0)
		send_chunks(submitted_of(job), d, count, bytes, body, d->ends_job && !has_failed);
	if (has_failed)
		send_failure(submitted_of(job), &last);
	/*
	 * The inbox keeps the chunks for a resume until the client confirms them. A mark asks for
	 * that now after many bytes, and otherwise from the timer. MARK_BYTES is far below the
	 * credit of a job, so no worker waits for the timer. Chunks become urgent before they fill
	 * the inbox's window, so no response waits for MARK_LINGER_NS.
	 */
	r->taken_event = rp_queue_last_event(d);
	r->unmarked_bytes += d->batch.length + EVENT_BYTES;
	if (r->unmarked_bytes >= MARK_BYTES)
		send_mark(r);
	else if (d->is_urgent)
		job_session_tick_in(&r->session, JOB_LINGER_NS);
	else
		job_session_tick_in(&r->session, MARK_LINGER_NS);
	return d->count;
}

static bool on_ticket(struct rp_job *job, const struct rp_ticket *ticket, uint64_t event)
{
	const struct job_event e = {
		.verb = SPAN("ticket"), .count = 1, .numbers = {submitted_of(job)->number}};
	struct requester *r = requester_of(job);
	uint8_t text[TICKET_TEXT_BYTES];

	if (!job_session_admit(&r->session))
		return false;
	if (ticket) {
		job_token_write(text, ticket->worker);
		job_token_write(text + JOB_TOKEN_BYTES, ticket->secret);
	}
	job_event_send(&r->session, &e, ticket ? SPAN_OF(text) : SPAN(""));
	set_open_rejoin(r, submitted_of(job), false);
	r->taken_event = event;
	job_session_tick_in(&r->session, MARK_LINGER_NS);
	return true;
}

/* Adds a chunk to the joined response of a basic requester, and sends a complete response. */
static void join_chunk(struct submitted *j, const struct rp_message *m, struct rp_buffer *buffer)
{
	struct rp_nats_conn *conn = requester_of(&j->job)->session.conn;
	const struct rp_span body = rp_message_body(m);
	struct nats_parts *parts = &j->response;
	uint32_t bytes_max = conn->nats->settings.payload_bytes_max;
	bool is_final = m->flags & RP_MESSAGE_FINAL;
	struct job_error error;
	uint8_t *p;

	if (m->flags & RP_MESSAGE_FAILED) {
		send_failure(j, m);
		return;
	}
	if (parts->bytes + body.length > bytes_max) {
		job_fail_with(&error, "TOO_LARGE",
			"the joined response exceeds limits.message_bytes (%u); stream the job with an SDK",
			bytes_max);
		send_error(j, &error, CAUSE_ENDED);
		rp_job_cancel(&j->job);
		return;
	}
	/* The usual response has one chunk, which need not be collected. */
	if (is_final && parts->bytes == 0) {
		job_message_send(conn, reply_address(j), SPAN(""), buffer, body);
		return;
	}
	nats_parts_add(conn, parts, buffer, body);
	if (!is_final)
		return;
	/*
	 * Only the newest part is copied into the output. The older parts move there as they are.
	 */
	p = job_message_begin(conn, reply_address(j), SPAN(""), parts->bytes, parts->newest.length);
	p = nats_parts_put(conn, p, parts);
	nats_message_commit(conn, p);
}

/* Collects a job's chunks for a basic requester. Returns the number taken. */
static uint32_t on_basic_chunks(struct rp_job *job, const struct rp_queue_delivery *d)
{
	struct submitted *j = submitted_of(job);
	struct rp_span batch = d->batch;

	if (!job_session_admit(&requester_of(job)->session))
		return 0;
	for (uint32_t i = 0; i < d->count && !j->answered; i++) {
		const struct rp_message m = rp_batch_take(&batch);

		join_chunk(j, &m, d->buffer);
	}
	/* A basic requester cannot resume, so the inbox need not keep the chunks. */
	rp_subscriber_written(&job->inbox->subscriber, rp_queue_last_event(d));
	return d->count;
}

static void on_lost(struct rp_job *job, enum rp_qstatus status)
{
	struct submitted *j = submitted_of(job);
	struct requester *r = requester_of(job);
	bool lacks_memory_here = r->is_submitting && status == RP_Q_QUEUE_BUFFERS;
	struct job_error error;

	job_fail_by_status(&error, queue_of(j), status);
	send_error(j, &error, status == RP_Q_UNREACHABLE ? CAUSE_LOST : CAUSE_REFUSED);
	/* The job is running, and another node may have the memory for its next rejoin. */
	if (j->is_open_rejoin && lacks_memory_here && !r->session.conn->nats->settings.alone)
		job_session_send_on(&r->session, TEXT_NO_MEMORY);
}

static void on_released(struct rp_job *job)
{
	submitted_free(requester_of(job), submitted_of(job));
}

static void on_ended(struct rp_inbox *inbox, enum rp_queue_end reason)
{
	struct requester *r = RP_CONTAINER_OF(inbox, struct requester, inbox);

	if (job_session_is_ending(&r->session))
		return;
	if (reason == RP_QUEUE_END_OUTPUTS_LOST && r->job_count > 0)
		r->session.conn->jobs.has_lost_jobs = true;
	/* A final refusal would fail running jobs, although another node may have the memory. */
	if (reason == RP_QUEUE_END_LIMIT && r->has_earlier_jobs) {
		r->session.is_refused = true;
		job_session_send_on(&r->session, TEXT_NO_MEMORY);
	} else {
		job_session_on_ended(&r->session, reason);
	}
}

/* ---- Changes of the rights ---- */

/* Returns true if the client's present rights permit a job, or false with an error. */
static bool check_job(struct requester *r, const struct submitted *j, struct job_error *error)
{
	if (j->queue_bytes > 0)
		return job_check_producer(r->session.conn, queue_of(j), /* key= */ SPAN(""), error);
	/* A resume does not name a job's queue, so any lost permission may concern the job. */
	if (r->has_lost_permission)
		return job_fail_with(error, "PERMISSION_DENIED",
			"the user has lost a write permission since the job was resumed; submit the job again");
	return true;
}

/* Cancels the first job if the rights forbid it. Otherwise moves it behind the others. */
static void check_first_job(struct requester *r)
{
	struct rp_job *job = rp_list_entry(r->inbox.jobs.next, struct rp_job, link);
	struct job_error error;

	r->session.conn->nats->budget -= RP_COST_ITEM;
	if (check_job(r, submitted_of(job), &error)) {
		rp_list_remove(&job->link);
		rp_list_push_back(&r->inbox.jobs, &job->link);
		return;
	}
	send_error(submitted_of(job), &error, CAUSE_ENDED);
	rp_job_drop(job);
}

/* Checks the unchecked jobs, as far as the budget permits. */
static void check_jobs(struct requester *r)
{
	struct rp_nats *nats = r->session.conn->nats;

	/* Jobs may have ended since the rights changed. */
	r->unchecked_count = RP_MIN(r->unchecked_count, r->job_count);
	while (r->unchecked_count > 0 && !job_session_is_ending(&r->session)) {
		r->unchecked_count--;
		check_first_job(r);
		if (nats->budget <= 0) {
			nats_timer_set(nats, &r->session.timer, NEXT_ITERATION_NS);
			return;
		}
	}
}

static void on_recheck(struct job_session *s, const struct rp_rights *earlier)
{
	struct requester *r = (struct requester *)s;

	if (r->has_resumed_jobs && rp_rights_writes_less(s->conn->client.rights, earlier))
		r->has_lost_permission = true;
	r->unchecked_count = r->job_count;
	if (r->unchecked_count > 0)
		job_session_tick_in(s, 0);
}

/* ---- Sessions ---- */

static void on_tick(struct job_session *s)
{
	check_jobs((struct requester *)s);
	if (!job_session_is_ending(s))
		send_mark((struct requester *)s);
}

static bool has_jobs(const struct job_session *s)
{
	return ((const struct requester *)s)->job_count > 0;
}

/* A basic requester cannot resume, so its jobs are cancelled at once. */
static enum rp_queue_close close_kind(const struct job_session *s, enum rp_queue_close how)
{
	return job_session_is_basic(s) ? RP_QUEUE_CLOSE_CRASHED : how;
}

static bool on_shrink(struct job_session *s)
{
	struct requester *r = (struct requester *)s;

	s->conn->nats->budget -= RP_COST_STEP * RP_MIN(r->job_count, RELEASES_MAX);
	if (r->job_count <= RELEASES_MAX)
		return true;
	rp_inbox_shrink(&r->inbox, close_kind(s, s->how), RELEASES_MAX);
	return false;
}

static void on_close(struct job_session *s, enum rp_queue_close how)
{
	rp_inbox_close(&((struct requester *)s)->inbox, close_kind(s, how));
}

static struct job_session *session_of_requester(struct rp_subscriber *sub)
{
	return &RP_CONTAINER_OF(sub, struct requester, inbox.subscriber)->session;
}

/* Returns a requester whose inbox is not open yet, or NULL with an error. */
static struct requester *requester_new(
	struct rp_nats_conn *conn, uint64_t key, struct job_error *error)
{
	static const struct job_role role = {
		on_tick, has_jobs, on_close, false, on_shrink, on_recheck, session_of_requester};
	static const struct rp_inbox_ops basic = {on_basic_chunks, on_lost, on_released, NULL};
	static const struct rp_inbox_ops full = {
		on_chunks, on_lost, on_released, on_ended, on_ticket};
	const struct rp_client_info client =
		rp_client_info_of(conn->client.address, rp_rights_user(conn->client.rights));
	struct requester *r = job_session_new(conn, &role, key, sizeof(*r), error);

	if (!r)
		return NULL;
	rp_inbox_init(&r->inbox, conn->nats->config.service, key == JOB_BASIC_KEY ? &basic : &full,
		&client);
	r->session.subscriber = &r->inbox.subscriber;
	return r;
}

/* Reads [JOB, CHUNKS]: the number of a job, and the number of chunks that the client has. */
static bool pair_read(struct rp_span pair, uint64_t *number, uint64_t *chunks)
{
	struct rp_span item;

	if (!rp_json_is(pair, '['))
		return false;
	item = rp_json_next(&pair);
	if (!rp_json_unsigned(item, number))
		return false;
	item = rp_json_next(&pair);
	if (!rp_json_unsigned(item, chunks))
		return false;
	return *number > 0 && *chunks <= UINT32_MAX;
}

/* Adds a job that a resuming requester has listed. Returns false if the item is invalid. */
static bool adopt_job(struct requester *r, struct rp_span pair)
{
	uint64_t number, chunks, id;
	struct submitted *j;

	if (!pair_read(pair, &number, &chunks))
		return false;
	id = id_of(&r->id_key, number);
	/* The list names a job twice. */
	if (rp_inbox_find(&r->inbox, id))
		return false;
	/* The list also has jobs that have ended, or that have never arrived. */
	if (r->job_count == 2 * JOBS_MAX)
		return false;
	j = submitted_new(r, number, SPAN(""), SPAN(""));
	rp_inbox_adopt(&r->inbox, &j->job, id, (uint32_t)chunks);
	/* execute_submit() treats the numbers up to `last_job` as repetitions. */
	r->session.last_job = RP_MAX(r->session.last_job, number);
	return true;
}

/*
 * Adds further listed jobs. Returns 0 after the last, -EAGAIN when the budget is spent, or -EINVAL.
 */
static int adopt_jobs(struct requester *r, struct rp_span payload)
{
	struct rp_nats *nats = r->session.conn->nats;

	while (r->list_bytes > 0) {
		struct rp_span list = {payload.data + r->list_at, r->list_bytes};
		struct rp_span pair = rp_json_next(&list);

		if (pair.length == 0)
			break;
		if (!adopt_job(r, pair))
			return -EINVAL;
		nats->budget -= RP_COST_ITEM + (int64_t)(r->list_bytes - list.length);
		r->list_at = (size_t)(list.data - payload.data);
		r->list_bytes = list.length;
		if (nats->budget <= 0)
			return -EAGAIN;
	}
	r->list_bytes = 0;
	return 0;
}

/*
 * Confirms nothing until the client has answered a mark. The service skips the chunks of the jobs
 * that a resume has not listed, and a late resume lacks the jobs that its client has begun since.
 */
static void await_sign_of_life(struct requester *r)
{
	/* The number 1 lies before every event. */
	r->taken_event = RP_MAX(r->taken_event, (uint64_t)1);
	r->inbox.subscriber.awaited_event = r->taken_event;
	job_session_tick_in(&r->session, JOB_LINGER_NS);
}

bool job_requester_resume(struct job_session *s, struct rp_span payload)
{
	struct requester *r = (struct requester *)s;
	int rc = adopt_jobs(r, payload);

	if (rc == 0)
		rc = rp_inbox_open(&r->inbox, SPAN_OF(r->inbox.name), (const uint8_t *)&r->id_key);
	if (rc == -EAGAIN)
		return false;
	if (rc == 0) {
		job_send_open(s, SPAN_OF(r->inbox.name));
		await_sign_of_life(r);
		/* The rights may have changed while the jobs were being adopted. */
		if (r->has_lost_permission)
			on_recheck(s, s->conn->client.rights);
		return true;
	}
	/* The event `closed` must not report a job as taken. */
	s->last_job = 0;
	job_session_end(s, "INVALID_ARGUMENT", TEXT_BAD_RESUME, RP_QUEUE_CLOSE_LOST);
	return true;
}

/* Returns true if the member `jobs` of `open`, which is absent or a list, has an item. */
static bool lists_jobs(struct rp_span jobs)
{
	return jobs.length > 0 && rp_json_next(&jobs).length > 0;
}

/* Returns true if the members of `open` fit together. `inbox` is the name of the earlier inbox. */
static bool is_valid_open(struct rp_span inbox, struct rp_span jobs)
{
	if (jobs.length > 0 && !rp_json_is(jobs, '['))
		return false;
	if (inbox.length > 0)
		return rp_inbox_home(inbox) != 0;
	/* The responses to earlier jobs go to the earlier inbox. */
	return !lists_jobs(jobs);
}

/* Begins to resume the earlier inbox `name`. Returns 0, or -EAGAIN if the command has to wait. */
static int start_resume(struct requester *r, const struct job_open *open, struct rp_span name)
{
	bool is_done;

	memcpy(r->inbox.name, name.data, sizeof(r->inbox.name));
	r->has_resumed_jobs = open->jobs.length > 0;
	r->list_bytes = open->jobs.length;
	if (r->list_bytes > 0)
		r->list_at = (size_t)(open->jobs.data - open->payload.data);
	is_done = job_requester_resume(&r->session, open->payload);
	r->session.conn->jobs.is_resuming = !is_done;
	return is_done ? 0 : -EAGAIN;
}

int job_requester_open(
	struct rp_nats_conn *conn, const struct job_open *open, struct job_error *error)
{
	uint8_t text[2 * RP_INBOX_NAME_BYTES];
	const struct rp_span name = job_string_read(text, sizeof(text), open->inbox);
	struct requester *r;
	int rc;

	if (!is_valid_open(name, open->jobs)) {
		job_fail_with(error, "INVALID_ARGUMENT", TEXT_BAD_RESUME);
		return -EINVAL;
	}
	if (name.length > 0 && rp_rights_is_read_only(conn->client.rights)) {
		conn->nats->counters.denials++;
		job_fail_with(error, "PERMISSION_DENIED",
			"open: the user has no write permission, and so cannot resume jobs");
		return -EINVAL;
	}
	r = requester_new(conn, open->session, error);
	if (!r)
		return -EINVAL;
	r->recovers = job_open_has_ability(open, JOB_RECOVERY);
	r->takes_tracebacks = job_open_has_ability(open, JOB_HISTORY);
	r->has_earlier_jobs = lists_jobs(open->jobs) || rp_span_is(open->recovering, "true");
	/* A client need not say that it is about to rejoin the jobs that it has just lost. */
	r->has_earlier_jobs |= conn->jobs.has_lost_jobs;
	conn->jobs.has_lost_jobs = false;
	/* The UUID survives a resume, so a job's number yields the same id at every node. */
	memcpy(&r->id_key, open->uuid, RP_UUID_BYTES);
	if (name.length > 0)
		return start_resume(r, open, name);
	rc = rp_inbox_open(&r->inbox, name, open->uuid);
	if (rc == 0)
		job_send_open(&r->session, SPAN_OF(r->inbox.name));
	else
		job_session_free(&r->session, RP_QUEUE_CLOSE_LOST);
	return rc;
}

/* ---- Submitting ---- */

bool job_submission_read(struct rp_nats_conn *conn, struct rp_span queue,
	const struct nats_message *m, enum job_kind kind, uint8_t name[RP_NAME_BYTES_MAX],
	struct rp_job_request *request, struct job_error *error)
{
	const struct rp_nats_config *config = &conn->nats->config;
	bool is_job = kind == JOB_KIND_JOB;

	if (!job_queue_read(conn, queue, name, &request->queue, error))
		return false;
	if (!job_request_read(conn, m, kind, request, error))
		return false;
	/*
	 * Every job has a deadline. Without a timeout from the client, the queue's policy gives
	 * one.
	 */
	if (is_job && request->fields.ttl_us == 0) {
		uint64_t ttl_ms = config->policy(config->ctx, request->queue).job_ttl_ms;

		request->fields.ttl_us = 1000 * (ttl_ms ? ttl_ms : TTL_MS_DEFAULT);
	}
	/*
	 * A stopping node without peers has disconnected the idle workers, so the job could not
	 * run.
	 */
	if (is_job && conn->state > CONN_OPEN && conn->nats->settings.alone)
		return job_fail_with(
			error, "UNAVAILABLE", "the node is stopping, and no other node serves");
	if (conn->state >= CONN_REFUSING)
		return job_fail_with(
			error, "UNAVAILABLE", "the node is draining; connect to another node");
	return true;
}

/* Returns false, with an error, if the limit forbids a further job. */
static bool check_room(const struct requester *r, struct job_error *error)
{
	if (r->job_count >= JOBS_MAX)
		return job_fail_with(error, "OVERLOADED",
			"the requester has %d jobs; wait for some of them to end", JOBS_MAX);
	return true;
}

/* Submits a new job. Returns 0 or -EAGAIN. `reply` is empty unless the session is basic. */
static int submit(
	struct requester *r, uint64_t number, struct rp_span reply, struct rp_job_request *request)
{
	struct submitted *j = submitted_new(r, number, request->queue, reply);
	bool is_rejoin = request->fields.meta.mode == RP_JOB_REJOIN;
	int rc;

	set_open_rejoin(r, j, is_rejoin);
	r->is_submitting = true;
	rc = rp_inbox_submit(&r->inbox, &j->job, request);
	r->is_submitting = false;
	if (rc != 0) {
		submitted_free(r, j);
		return rc;
	}
	if (!is_rejoin)
		r->session.conn->nats->counters.jobs++;
	return 0;
}

/* Works as submit() for a job that the client repeats after a resume. */
static int submit_again(struct requester *r, struct rp_job *job, struct rp_job_request *request)
{
	if (request->fields.meta.mode == RP_JOB_REJOIN && !job->has_arrived)
		set_open_rejoin(r, submitted_of(job), true);
	return rp_inbox_resubmit(job, request);
}

/* Fails a job of the full protocol. `job` is NULL if the job was never submitted. */
static void refuse(
	struct requester *r, uint64_t number, struct rp_job *job, const struct job_error *error)
{
	if (job) {
		send_error(submitted_of(job), error, CAUSE_ENDED);
		rp_job_drop(job);
		return;
	}
	r->session.conn->nats->counters.jobs_failed++;
	send_error_event(r, number, error, CAUSE_REFUSED);
}

/* Reads the text that on_ticket() has written. Returns false if the text is malformed. */
static bool ticket_read(struct rp_ticket *ticket, struct rp_span text)
{
	if (text.length != TICKET_TEXT_BYTES)
		return false;
	if (rp_uuid_parse(text.data, JOB_TOKEN_BYTES, ticket->worker) != 0)
		return false;
	return rp_uuid_parse(text.data + JOB_TOKEN_BYTES, JOB_TOKEN_BYTES, ticket->secret) == 0;
}

/* Takes "FIRST_JOB.LEG.CHUNKS", and reads the token and the ticket. Returns false if malformed. */
static bool rejoin_read(const struct rp_nats_conn *conn, struct rp_rejoin *rejoin,
	struct rp_span *arguments, struct rp_span payload)
{
	const struct rp_span token = rp_subject_cut(&payload, ' ');
	uint64_t first_job, leg, chunk_count;
	bool has_job = job_take_number(arguments, &first_job);
	bool has_leg = job_take_number(arguments, &leg);
	bool has_count = job_take_number(arguments, &chunk_count);
	struct rp_hash_key id_key;

	if (!has_job || !has_leg || !has_count)
		return false;
	if (leg > UINT32_MAX || chunk_count >= UINT32_MAX - RP_CHUNKS_MAX)
		return false;
	if (!job_uuid_of(conn, token, (uint8_t *)&id_key))
		return false;
	/*
	 * The id depends on the user, so the worker refuses a ticket that another user has stolen.
	 */
	rejoin->job_id = id_of(&id_key, first_job);
	rejoin->leg = (uint32_t)leg;
	rejoin->chunk_count = (uint32_t)chunk_count;
	return ticket_read(&rejoin->ticket, payload);
}

/* Reads the arguments after JOB into a leg whose kind is set. Returns false if malformed. */
static bool leg_read(const struct requester *r, struct leg *leg, struct rp_span arguments,
	struct rp_span payload)
{
	if (leg->kind == LEG_REJOIN) {
		if (!rejoin_read(r->session.conn, &leg->rejoin, &arguments, payload))
			return false;
	}
	if (leg->kind != LEG_FIRST) {
		if (!r->recovers || !job_take_number(&arguments, &leg->age_ms))
			return false;
	}
	if (!job_take_number(&arguments, &leg->timeout_ms))
		return false;
	leg->rejoin.age_ms = leg->age_ms;
	leg->queue = arguments;
	return true;
}

/* Gives a later leg the deadline and the start of the first. Returns false if the job is late. */
static bool keep_times(const struct rp_nats *nats, struct rp_job_request *request, uint64_t age_ms,
	struct job_error *error)
{
	uint64_t max_ms = nats->config.policy(nats->config.ctx, request->queue).job_ttl_max_ms;
	struct rp_attributes *attributes = &request->fields.attributes;
	uint64_t ttl_ms = request->fields.ttl_us / 1000;

	if (max_ms)
		ttl_ms = RP_MIN(ttl_ms, max_ms);
	if (ttl_ms <= age_ms)
		return job_fail_by_status(error, request->queue, RP_Q_DEADLINE);
	request->fields.ttl_us = 1000 * (ttl_ms - age_ms);
	attributes->delay_ms -= (uint32_t)RP_MIN(age_ms, (uint64_t)attributes->delay_ms);
	return true;
}

/* Turns a request into a rejoin, which has no data. Returns false with an error. */
static bool make_rejoin(const struct rp_nats_conn *conn, struct rp_job_request *request,
	const struct rp_rejoin *rejoin, struct job_error *error)
{
	struct rp_fields *f = &request->fields;

	if (conn->jobs.rejoin_count >= REJOINS_MAX)
		return job_fail_with(error, "UNAVAILABLE",
			"the connection has %d unanswered rejoins; try again later", REJOINS_MAX);
	request->value = (struct rp_span){0};
	request->buffer = NULL;
	f->headers = (struct rp_span){0};
	f->is_idempotent = false;
	f->attributes.delay_ms = 0;
	f->attributes.affinity = (struct rp_span){0};
	f->meta = (struct rp_meta){
		.max_bytes = f->meta.max_bytes, .mode = RP_JOB_REJOIN, .rejoin = rejoin};
	return true;
}

/* Completes the request for a leg, which must outlive the request. Returns false with an error. */
static bool leg_apply(const struct requester *r, const struct leg *leg,
	struct rp_job_request *request, struct job_error *error)
{
	const struct rp_nats_conn *conn = r->session.conn;

	if (r->recovers)
		request->fields.meta.mode = RP_JOB_RECOVERABLE;
	if (leg->kind == LEG_FIRST)
		return true;
	if (!keep_times(conn->nats, request, leg->age_ms, error))
		return false;
	if (leg->kind == LEG_REJOIN)
		return make_rejoin(conn, request, &leg->rejoin, error);
	request->publish_flags |= RP_QUEUE_PUBLISH_RESUBMITTED;
	return true;
}

/*
 * Executes submit, resubmit or rejoin for the job `number`. After
 * a resume, the client repeats its unanswered jobs. Returns 0, also after a refusal that was sent
 * as an event, -EAGAIN if the command has to wait, or -EINVAL if it is malformed.
 */
static int execute_submit(struct requester *r, enum leg_kind kind, uint64_t number,
	struct rp_span arguments, const struct nats_message *m)
{
	struct rp_job_request request = {.fields.job_id = id_of(&r->id_key, number)};
	uint8_t name[RP_NAME_BYTES_MAX];
	struct rp_job *resent = NULL;
	struct job_error error;
	struct leg leg = {.kind = kind};
	bool is_valid;
	int rc = 0;

	if (!leg_read(r, &leg, arguments, m->payload))
		return -EINVAL;
	/* Job numbers only grow, so such a number belongs to a job that the client repeats. */
	if (number <= r->session.last_job) {
		resent = rp_inbox_find(&r->inbox, request.fields.job_id);
		/* The job has ended meanwhile. */
		if (!resent)
			return 0;
	}
	request.fields.ttl_us =
		1000 * RP_MIN(leg.timeout_ms, (uint64_t)RP_PROCESS_LEFT_US_MAX / 1000);
	is_valid = job_submission_read(
		r->session.conn, leg.queue, m, JOB_KIND_JOB, name, &request, &error);
	if (is_valid)
		is_valid = leg_apply(r, &leg, &request, &error);
	if (is_valid && !resent)
		is_valid = check_room(r, &error);
	/* UNAVAILABLE would tell the requester that the earlier submission has not run either. */
	if (!is_valid && resent && rp_span_equal(error.code, SPAN("UNAVAILABLE")))
		rp_job_give_up(resent);
	else if (!is_valid)
		refuse(r, number, resent, &error);
	else if (resent)
		rc = submit_again(r, resent, &request);
	else
		rc = submit(r, number, SPAN(""), &request);
	/*
	 * A command that has to wait is executed again, and must not look like a repetition then.
	 */
	if (rc == 0)
		r->session.last_job = RP_MAX(r->session.last_job, number);
	return rc;
}

/* Executes pause, continue or cancel. The job may have ended. Returns 0 or -EINVAL. */
static int execute_control(
	struct requester *r, struct rp_span verb, uint64_t number, struct rp_span arguments)
{
	struct rp_job *job = rp_inbox_find(&r->inbox, id_of(&r->id_key, number));
	bool is_pause = rp_span_equal(verb, SPAN("pause"));
	struct job_error error;

	if (is_pause || rp_span_equal(verb, SPAN("continue"))) {
		if (job)
			rp_job_pause(job, is_pause);
		return 0;
	}
	if (!rp_span_equal(verb, SPAN("cancel")))
		return -EINVAL;
	if (job && rp_span_equal(arguments, SPAN("wait"))) {
		/* The inbox ends the job when it knows whether the worker will be told. */
		rp_job_cancel(job);
	} else if (job) {
		job_fail_with(&error, "CANCELLED", "the requester has cancelled the job");
		refuse(r, number, job, &error);
	}
	return 0;
}

int job_requester_execute(struct job_session *s, struct rp_span verb, struct rp_span arguments,
	const struct nats_message *m)
{
	struct requester *r = (struct requester *)s;
	uint64_t number;

	if (!job_take_number(&arguments, &number))
		return -EINVAL;
	/* The numbers of jobs and events start at 1. */
	if (number == 0)
		return -EINVAL;
	if (rp_span_equal(verb, SPAN("submit")))
		return execute_submit(r, LEG_FIRST, number, arguments, m);
	if (rp_span_equal(verb, SPAN("resubmit")))
		return execute_submit(r, LEG_AGAIN, number, arguments, m);
	if (rp_span_equal(verb, SPAN("rejoin")))
		return execute_submit(r, LEG_REJOIN, number, arguments, m);
	/* The number of `mark` is an event, and that of the other verbs is a job. */
	if (rp_span_equal(verb, SPAN("mark"))) {
		/*
		 * The inbox frees the confirmed chunks. A client cannot confirm beyond the last
		 * mark.
		 */
		rp_subscriber_written(s->subscriber, RP_MIN(number, r->marked_event));
		return 0;
	}
	return execute_control(r, verb, number, arguments);
}

/* Reports the refusal of a job that has no reply subject, as a -ERR line. */
static void on_detached(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct job_error error;

	if (result->status == RP_Q_OK)
		return;
	r->conn->nats->counters.jobs_failed++;
	job_fail_by_status(&error, r->command.queue, result->status);
	job_send_error(r->conn, SPAN(""), &error);
}

/* Submits a job whose response nobody waits for. Returns false if the job has to wait. */
static bool submit_detached(struct rp_nats_conn *conn, struct rp_job_request *request)
{
	struct rp_operation *op = nats_operation_new(
		conn, request->value.length + request->fields.headers.length, on_detached);
	uint8_t key[JOB_TOKEN_BYTES];

	/* The job gets a random message key. */
	job_token_new(conn->nats, key);
	request->key = (struct rp_span){key, sizeof(key)};
	if (rp_service_submit_job(conn->nats->config.service, op, request) != 0) {
		nats_operation_free(op);
		return false;
	}
	conn->nats->counters.jobs++;
	return true;
}

/*
 * Returns the connection's basic requester if that may have a further job, or NULL with an error.
 */
static struct requester *basic_requester_open(struct rp_nats_conn *conn, struct job_error *error)
{
	struct requester *r = (struct requester *)job_session_find(conn, JOB_BASIC_KEY);

	if (!r)
		r = requester_new(conn, JOB_BASIC_KEY, error);
	if (!r)
		return NULL;
	return check_room(r, error) ? r : NULL;
}

/* Answers a plain request with an error. `inbox` is that of `reply`, or NULL. */
static void refuse_basic(struct rp_nats_conn *conn, struct nats_inbox *inbox,
	const struct nats_reply *reply, const struct job_error *error)
{
	conn->nats->counters.jobs_failed++;
	job_send_error(conn, nats_reply_span(reply), error);
	if (inbox)
		nats_inbox_count(conn, inbox);
}

bool job_request(struct rp_nats_conn *conn, struct rp_span queue, const struct nats_message *m)
{
	struct rp_job_request request = {0};
	uint8_t name[RP_NAME_BYTES_MAX];
	struct nats_reply reply;
	struct nats_inbox *inbox = nats_inbox_find(conn, m->reply, &reply);
	struct job_error error;
	struct requester *r;

	nats_note_publish(conn);
	if (!job_submission_read(conn, queue, m, JOB_KIND_JOB, name, &request, &error)) {
		refuse_basic(conn, inbox, &reply, &error);
		return true;
	}
	/* Without a reply subject, the job runs and its response is discarded. */
	if (m->reply.length == 0)
		return submit_detached(conn, &request);
	if (!inbox) {
		nats_send_violation(conn, "Publish", m->subject,
			"the reply of a job goes only to its requester's connection; subscribe to the "
			"reply subject there");
		return true;
	}
	r = basic_requester_open(conn, &error);
	if (!r) {
		refuse_basic(conn, inbox, &reply, &error);
		return true;
	}
	if (submit(r, 0, nats_reply_span(&reply), &request) != 0)
		return false;
	/* The reply is counted only now, because a request that has to wait is executed again. */
	nats_inbox_count(conn, inbox);
	return true;
}

/* ---- Plain messages ---- */

/*
 * Answers a publish to $RP.PUB with the message's id or an error. The command's `data` is the
 * address of the reply.
 */
static void on_published(const struct nats_request *r, const struct rp_queue_result *result)
{
	/* The result has the id either in a list of one entry, or in `first_id`. */
	const struct rp_queue_published *listed = (const void *)result->data.data;
	uint64_t id = result->data.length == sizeof(*listed) ? listed->id : result->first_id;
	struct job_error error;
	char text[48];

	if (result->status != RP_Q_OK) {
		r->conn->nats->counters.publishes_refused++;
		job_fail_by_status(&error, r->command.queue, result->status);
		job_send_error(r->conn, r->command.data, &error);
		return;
	}
	r->conn->nats->counters.publishes++;
	snprintf(text, sizeof(text), "{\"id\":\"%" PRIu64 "\"}", id);
	nats_send_reply(r->conn, r->command.data, nats_span(text));
}

/*
 * Returns the body of RP_QUEUE_PUBLISH for one message, up to the value. `head` holds the result.
 */
static struct rp_span publish_head_write(struct rp_bytebuf *head, const struct rp_job_request *r)
{
	const struct rp_queue_publish start = {/* count= */ 1, RP_QUEUE_PUBLISH_WANT_IDS};
	size_t fields_bytes = rp_fields_size(&r->fields);
	size_t bytes = rp_job_bytes(r, fields_bytes) - r->value.length;

	head->length = 0;
	nats_bytebuf_write(/* conn= */ NULL, head, SPAN_OF(start));
	rp_job_head_write(nats_bytebuf_append(/* conn= */ NULL, head, bytes), r, fields_bytes);
	return rp_bytebuf_span(head);
}

void job_publish(struct rp_nats_conn *conn, struct rp_span queue, const struct nats_message *m)
{
	uint8_t name[RP_NAME_BYTES_MAX], key[JOB_TOKEN_BYTES];
	struct rp_span head;
	struct rp_job_request r = {0};
	struct nats_reply reply;
	struct job_error error;

	nats_note_publish(conn);
	nats_inbox_reserve(conn, m->reply, &reply);
	if (!job_submission_read(conn, queue, m, JOB_KIND_MESSAGE, name, &r, &error)) {
		conn->nats->counters.publishes_refused++;
		job_send_error(conn, nats_reply_span(&reply), &error);
		return;
	}
	/* Without the header Ringpost-Key, the message gets a random key. */
	if (r.key.length == 0) {
		job_token_new(conn->nats, key);
		r.key = (struct rp_span){key, sizeof(key)};
	}
	head = publish_head_write(&conn->nats->jobs.publish_head, &r);
	nats_submit(conn, &(struct nats_command){.type = RP_QUEUE_PUBLISH,
				  .queue = r.queue,
				  .hash = rp_queue_hash(r.queue.data, r.queue.length),
				  .head = head,
				  .rest = r.value,
				  .buffer = r.buffer,
				  .done = on_published,
				  .data = nats_reply_span(&reply)});
}
