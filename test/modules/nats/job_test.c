/* SPDX-License-Identifier: Apache-2.0 */

/* Tests jobs over NATS, as plain requests and in sessions; see docs/reference/nats-jobs.md. */

#include <inttypes.h>
#include <stdio.h>

#include "dialogue.h"

#define TIMEOUT "Ringpost-Timeout-Ms"
#define NEEDS_GPU "Ringpost-Need: gpu\r\n"
#define WAITS "Ringpost-Wait: true\r\n"
#define FAILS_FAST "Ringpost-Fail-Fast: true\r\n"
/* The listener collects confirmations for a few milliseconds, and those of jobs for longer. */
#define LINGER_MS 10
#define END_LINGER_MS 100
#define MARK_LINGER_MS 1000

static const struct rp_queue_policy two_at_a_time = {.match = "q", .prefetch = 2};

/* Connects a worker that subscribes in a queue group, with the subscription id "w". */
static struct client *subscribe_worker(const char *queue)
{
	struct client *w = connect_client();

	say(w, "SUB $RP.JOB.%s workers w\r\n", queue);
	return w;
}

/* Takes the reply of a successful job. Only an error reply has headers. */
static const struct message *expect_result(struct client *c, const char *inbox, const char *payload)
{
	const struct message *m = expect(c, inbox, payload);

	assert_string_equal(m->headers, "");
	return m;
}

static void expect_error(struct client *c, const char *inbox, const char *code, const char *reason)
{
	const struct message *m = expect(c, inbox, "");

	assert_matches(m->headers, text("*\r\nNats-Service-Error-Code: %s\r\n*", code));
	assert_matches(m->headers, text("*\r\nNats-Service-Error: %s\r\n*", reason));
}

static struct rp_queues_totals totals(void)
{
	struct rp_queues_totals result;

	rp_queues_totals(rig.queues, &result);
	return result;
}

/* ---- Requests ---- */

static void a_request_is_a_job_for_a_subscriber_in_a_queue_group(void **state)
{
	static const size_t sizes[] = {0, 1, MIB};
	struct client *c = connect_client();
	struct client *w = subscribe_worker("eu%20a.b");
	struct client *spy = connect_client();

	say(spy, "SUB $RP.JOB.eu%%20a.b 1\r\nSUB $RP.JOB.> g 2\r\nSUB > 3\r\n");
	for (size_t i = 0; i < RP_ARRAY_SIZE(sizes); i++) {
		struct rp_span question = random_bytes(sizes[i]);
		struct rp_span answer = random_bytes(sizes[i]);
		const char *inbox = start_request(c, "$RP.JOB.eu%20a%2Eb", .raw_payload = question,
			.headers = "traceparent: 00-ab\r\nringpost-priority: 3\r\n");
		const struct message *job = take(w, "w");

		assert_payload(job, question);
		publish(w, job->reply, .raw_payload = answer);
		assert_payload(expect_result(c, inbox, "*"), answer);
	}
	expect_nothing(spy);
}

static void a_worker_gets_the_time_that_is_left_and_no_attributes(void **state)
{
	struct client *c = connect_client();
	const struct message *job;

	start_request(c, "$RP.JOB.q", "", "traceparent: 00-ab\r\nringpost-priority: 3\r\n");
	pass_ms(10500);
	job = take(subscribe_worker("q"), "w");
	assert_matches(job->headers, "*\r\n" TIMEOUT ": 19*");
	assert_matches(job->headers, "*\r\ntraceparent: 00-ab\r\n*");
	assert_int_equal(job->header_bytes,
		strlen("NATS/1.0\r\n" TIMEOUT ": 19500\r\ntraceparent: 00-ab\r\n\r\n"));
}

static void an_error_reply_fails_the_job(void **state)
{
	struct client *c = connect_client();
	struct client *w = subscribe_worker("q");
	const char *inbox = start_request(c, "$RP.JOB.q");

	publish(w, take(w, "w")->reply,
		.headers = "Nats-Service-Error: out of memory\r\nNats-Service-Error-Code: 507\r\n");
	expect_error(c, inbox, "507", "out of memory");
}

static void a_refusal_has_a_code_and_a_reason(void **state)
{
	static const struct {
		const char *subject, *headers, *code, *reason;
	} cases[] = {
		{"$RP.JOB.q", FAILS_FAST, "NO_WORKER", "*queue 'q': there is no worker*"},
		{"$RP.JOB.q", NEEDS_GPU, "NO_WORKER", "*"},
		{"$RP.JOB.q", TIMEOUT ": soon\r\n", "INVALID_ARGUMENT",
			"the header " TIMEOUT " must*"},
		{"$RP.JOB.q", "Ringpost-Colour: red\r\n", "INVALID_ARGUMENT",
			"the header Ringpost-Colour*"},
		{"$RP.PUB.q", TIMEOUT ": 20\r\n", "INVALID_ARGUMENT", "*"},
		{"$RP.JOB.a%2", NULL, "INVALID_ARGUMENT", "*"},
		{"$RP.JOB.a%2Fb", NULL, "INVALID_ARGUMENT", "*"},
		{"$RP.OTHER.x", NULL, "INVALID_ARGUMENT", "*"},
	};
	struct client *c = connect_client();

	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		const char *inbox = start_request(c, cases[i].subject, "", cases[i].headers);

		expect_error(c, inbox, cases[i].code, cases[i].reason);
	}
}

static void a_refusal_without_a_reply_subject_is_an_error_line(void **state)
{
	struct client *c = connect_client();

	publish(c, "$RP.JOB.q", "", FAILS_FAST);
	expect_line(c, "-ERR *NO_WORKER*");
}

static void check_deadline(const char *queue, const char *headers, unsigned deadline_ms)
{
	struct client *c = connect_client();
	const char *inbox = start_request(c, text("$RP.JOB.%s", queue), "", headers);

	pass_ms(deadline_ms - 1);
	expect_nothing(c);
	pass_ms(20);
	expect_error(
		c, inbox, "DEADLINE_EXCEEDED", text("*no worker of queue '%s' took it*", queue));
}

static void the_deadline_comes_from_the_header_the_policy_or_the_default(void **state)
{
	static const struct rp_queue_policy policy = {.match = "brief", .job_ttl_ms = 50};

	rig_set_policy(&policy);
	check_deadline("brief", TIMEOUT ": 500\r\n", 500);
	check_deadline("brief", NULL, 50);
	check_deadline("q", NULL, 30000);
	check_deadline("q", NEEDS_GPU WAITS TIMEOUT ": 20\r\n", 20);
}

static void the_size_limit_counts_only_the_body(void **state)
{
	struct rp_span body = random_bytes(PAYLOAD_BYTES_MAX);
	struct client *c = connect_client();
	struct client *w = subscribe_worker("q");
	const char *inbox =
		start_request(c, "$RP.JOB.q", .raw_payload = body, .headers = "k: v\r\n");
	const struct message *job = take(w, "w");

	assert_payload(job, body);
	publish(w, job->reply, .raw_payload = body, .raw_block = rp_span_of(job->headers));
	assert_payload(expect_result(c, inbox, "*"), body);

	say(c, "HPUB $RP.JOB.q 12 %d\r\n", PAYLOAD_BYTES_MAX + 13);
	expect_line(c, "-ERR 'Maximum Payload Violation'");
	pass_ms(LINGER_MS);
	assert_true(is_closed(c));
}

static void a_plain_message_is_retried_after_an_error_and_acked_by_a_reply(void **state)
{
	struct client *c = connect_client();
	struct client *w = subscribe_worker("q");
	const struct message *m = request(c, "$RP.PUB.q", "m", "k: v\r\n");

	assert_true(strtoull(string_at(m, "id"), NULL, 10) > 0);
	publish(w, expect(w, "w", "m")->reply, .headers = "Nats-Service-Error: later\r\n");
	pass_ms(990);
	expect_nothing(w);
	pass_ms(50);
	m = expect(w, "w", "m");
	assert_string_equal(m->headers, "NATS/1.0\r\nk: v\r\n\r\n");
	publish(w, m->reply);
	assert_int_equal(totals().messages, 0);
}

/* ---- Workers that are subscribers ---- */

static void unsub_stops_a_worker_without_failing_or_losing_a_job(void **state)
{
	struct client *c = connect_client();
	struct client *first, *second;
	const char *inboxes[3];

	rig_set_policy(&two_at_a_time);
	first = subscribe_worker("q");
	for (unsigned i = 0; i < 3; i++)
		inboxes[i] = start_request(c, "$RP.JOB.q", text("%u", i));
	say(first, "UNSUB w\r\n");
	publish(first, expect(first, "w", "0")->reply, "first");
	publish(first, expect(first, "w", "1")->reply, "first");
	expect_nothing(first);

	second = subscribe_worker("q");
	publish(second, expect(second, "w", "2")->reply, "second");
	expect_result(c, inboxes[0], "first");
	expect_result(c, inboxes[1], "first");
	expect_result(c, inboxes[2], "second");
}

static void the_sid_of_a_worker_is_free_again_after_unsub(void **state)
{
	struct client *c = connect_client();
	struct client *w = connect_client();
	const struct message *first, *second;

	rig_set_policy(&two_at_a_time);
	publish(c, "$RP.JOB.q", "0");
	publish(c, "$RP.JOB.q", "1");
	say(w, "SUB $RP.JOB.q workers w\r\nUNSUB w 1\r\n");
	first = expect(w, "w", "0");
	expect_nothing(w);
	say(w, "SUB $RP.JOB.q workers w\r\n");
	pass_ms(200);
	second = expect(w, "w", "1");

	/* A job in transit must block neither the worker nor the node. */
	say(w, "%s%sUNSUB w\r\n", frame(first->reply), frame(second->reply));
	pass_ms(200);
	assert_int_equal(totals().consumers, 0);
	assert_int_equal(totals().messages, 0);
}

static void a_worker_may_reply_on_a_new_connection(void **state)
{
	struct client *c = connect_client();
	struct client *w = subscribe_worker("q");
	const char *inbox = start_request(c, "$RP.JOB.q");
	const struct message *job = take(w, "w");

	hang_up(w);
	pass_ms(4000);
	publish(connect_client(), job->reply, "elsewhere");
	expect_result(c, inbox, "elsewhere");
}

static void the_job_of_a_lost_worker_fails_and_does_not_run_again(void **state)
{
	struct client *c = connect_client();
	struct client *w = subscribe_worker("q");
	const char *inbox = start_request(c, "$RP.JOB.q", "once");

	expect(w, "w", "once");
	hang_up(w);
	w = subscribe_worker("q");
	pass_ms(5100);
	expect_error(c, inbox, "WORKER_LOST", "*");
	expect_nothing(w);
}

/* ---- Sessions ---- */

/* A session is the only one on its connection, and has the number 1. */
struct session {
	struct client *client;
	const char *token;
	const char *inbox; /* Only a requester has an inbox. */
	uint64_t revision; /* A worker resumes from this revision. */
};

#define command(s, name, ...) publish((s)->client, text("$RP.C.1.%s", name), __VA_ARGS__)

/* Takes the next event that is not a mark. Marks stay unanswered. */
static const struct message *expect_event(struct session *s, const char *name, const char *payload)
{
	const struct message *m;

	pass_ms(LINGER_MS);
	if (strcmp(name, "confirmed") == 0 && count_mail(s->client, "e") == 0)
		pass_ms(END_LINGER_MS);
	do
		m = take(s->client, "e");
	while (rp_span_has_prefix(rp_span_of(m->subject), rp_span_of("$RP.E.1.mark.")));
	assert_matches(m->subject, text("$RP.E.1.%s", name));
	assert_matches(m->payload, payload);
	return m;
}

static const char *new_token(void)
{
	static unsigned count;

	return text("%032x", ++count);
}

static struct session send_open(const char *token, const char *members)
{
	struct session s = {.client = connect_client(), .token = token};

	say(s.client, "SUB $RP.E.> e\r\n");
	command(&s, "open", text("{'token':'%s',%s}", token, members));
	return s;
}

static struct session open_requester(void)
{
	struct session r = send_open(new_token(), "'role':'requester'");

	r.inbox = string_at(expect_event(&r, "open", "*"), "inbox");
	return r;
}

/* Opens a worker of the queue "q", which has four slots and a GPU. */
static struct session open_worker_as(const char *token, uint64_t revision)
{
	struct session w = send_open(token,
		text("'role':'worker','queue':'q','slots':4,'capabilities':['gpu'],'revision':%" PRIu64,
			revision));

	assert_int_equal(
		number_at(expect_event(&w, "open", "*"), "message_bytes"), PAYLOAD_BYTES_MAX);
	return w;
}

static struct session open_worker(void)
{
	return open_worker_as(new_token(), 0);
}

/* Resumes a requester on a new connection. `jobs` lists the open jobs as JSON. */
static void resume_requester(struct session *r, const char *jobs)
{
	const char *members = text("'role':'requester','inbox':'%s','jobs':%s", r->inbox, jobs);

	r->client = send_open(r->token, members).client;
	expect_event(r, "open", "*");
}

static void submit(struct session *r, unsigned number)
{
	command(r, text("submit.%u.60000.q", number), text("%u", number));
}

/* Takes the next job, and returns the job's id. */
static const char *expect_job(struct session *w, const char *data)
{
	const struct message *m = expect_event(w, "job.*", data);
	uint64_t id, event;

	assert_int_equal(sscanf(m->subject, "$RP.E.1.job.%" SCNu64 ".%" SCNu64, &id, &event), 2);
	w->revision = event + 1;
	return text("%" PRIu64, id);
}

/* Returns the payload for two chunks of one byte each. */
static struct rp_span two_chunks(char first, char second)
{
	return (struct rp_span){(const uint8_t *)text("%c%c%c\1%c%c", 0, 0, 0, first, second), 6};
}

static void a_resume_and_an_end_with_many_jobs_take_several_iterations(void **state)
{
	enum { JOBS = 20000 };
	static char jobs[16 * JOBS];
	struct session w = open_worker(), r = open_requester();
	const char *job;
	char *end = jobs;

	submit(&r, 1);
	job = expect_job(&w, "*");
	for (unsigned number = 1; number <= JOBS; number++)
		end += sprintf(end, "%c[%u,0]", number == 1 ? '[' : ',', number);
	strcpy(end, "]");
	hang_up(r.client);
	resume_requester(&r, jobs);

	/* The chunk arrives while the ending session has released only some of its jobs. */
	hang_up(r.client);
	rig.now_ns += 20 * RP_NS_PER_US;
	rig_run(/* iterations_max= */ 3);
	assert_int_equal(rig.node.limits[RP_NATS_LIMIT_SESSIONS].used, 2);
	command(&w, text("final.%s.0.1", job), "result");
	pass_ms(1);
	resume_requester(&r, jobs);
	expect_event(&r, "final.1.0.1", "result");
}

static void an_invalid_open_is_refused(void **state)
{
	static const char *const cases[] = {
		"'role':'nobody'",
		"'role':'worker','queue':'q','slots':-1",
		"'role':'worker','queue':'q','capabilities':['a;b']",
		"'role':'worker','queue':'q','name':'a b'",
		"'role':'worker','queue':'q','name':''",
		"'role':'worker','queue':'q','abilities':'exact_slots'",
		"'role':'worker','queue':'q','busy':-1",
		"'role':'requester','jobs':[[1,0]]",
	};
	struct session s = send_open("x", "'role':'worker','queue':'q'");

	expect_event(&s, "closed.INVALID_ARGUMENT.0", "*token*");
	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		s = send_open(new_token(), cases[i]);
		expect_event(&s, "closed.INVALID_ARGUMENT.0", "*");
	}
}

static void the_sid_of_the_events_is_free_again_after_unsub(void **state)
{
	struct client *c = connect_client();

	say(c, "SUB $RP.E.> e\r\nUNSUB e\r\nSUB news e\r\nUNSUB e\r\n");
	publish(c, "news");
	publish(c, "$RP.C.1.open");
	expect_line(c, "-ERR *subscribe to $RP.E.> first*");
	expect_nothing(c);
}

static void a_malformed_command_closes_only_its_session(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();

	submit(&r, 1);
	command(&w, text("chunks.%s.0.2", expect_job(&w, "1")), "\xff\xff\xff\xffx");
	expect_event(&w, "closed.INVALID_ARGUMENT.0", "*");
	say(w.client, "PING\r\n");
	expect_line(w.client, "PONG");
}

static void a_worker_session_gets_the_headers_without_the_attributes(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();

	command(&r, "submit.1.60000.q", "1", "k: v\r\n" NEEDS_GPU WAITS);
	assert_string_equal(expect_event(&w, "job.*", "1")->headers, "NATS/1.0\r\nk: v\r\n\r\n");
}

static void chunks_are_confirmed_and_a_gap_is_refused(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	const char *id;

	submit(&r, 1);
	id = expect_job(&w, "1");
	command(&w, text("sync.%s.0.2", id), .raw_payload = two_chunks('a', 'b'));
	expect_event(&w, "confirmed", text("%s 2", id));
	assert_payload(expect_event(&r, "chunks.1.0.2", "*"), two_chunks('a', 'b'));
	command(&w, text("chunks.%s.3.1", id), "gap");
	expect_event(&w, text("resend.%s", id), "*");
	command(&w, text("final.%s.2.1", id), "c");
	expect_event(&w, "confirmed", text("%s end", id));
	expect_event(&r, "final.1.2.1", "c");
}

static void a_request_gets_the_joined_chunks_up_to_the_size_limit(void **state)
{
	struct client *c = connect_client();
	struct session w = open_worker();
	const char *inbox = start_request(c, "$RP.JOB.q");
	const char *id = expect_job(&w, "");

	command(&w, text("chunks.%s.0.1", id), "a");
	command(&w, text("chunks.%s.1.1", id), "");
	command(&w, text("chunks.%s.2.1", id), "bc");
	command(&w, text("final.%s.3.1", id), "");
	expect_result(c, inbox, "abc");
	expect_event(&w, "confirmed", text("%s end", id));

	inbox = start_request(c, "$RP.JOB.q");
	id = expect_job(&w, "");
	command(&w, text("chunks.%s.0.1", id), .raw_payload = random_bytes(PAYLOAD_BYTES_MAX));
	expect_nothing(c);
	command(&w, text("chunks.%s.1.1", id), "x");
	expect_error(c, inbox, "TOO_LARGE", "*");
}

static void a_paused_job_gets_no_confirmation_and_another_job_does(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	const char *paused, *running;

	submit(&r, 1);
	paused = expect_job(&w, "1");
	command(&r, "pause.1", "");
	submit(&r, 2);
	running = expect_job(&w, "2");
	command(&w, text("sync.%s.0.1", paused), "x");
	command(&w, text("sync.%s.0.1", running), "x");
	expect_event(&w, "confirmed", text("%s 1", running));
	expect_nothing(w.client);

	command(&r, "continue.1", "");
	expect_event(&w, "confirmed", text("%s 1", paused));
}

static void a_cancelled_job_keeps_the_slot_of_a_subscriber_until_the_reply(void **state)
{
	struct session r = open_requester();
	struct client *c = connect_client();
	struct client *w = subscribe_worker("q");
	const struct message *cancelled;
	const char *inbox;

	submit(&r, 1);
	cancelled = expect(w, "w", "1");
	command(&r, "cancel.1", "");
	expect_event(&r, "error.1", "CANCELLED\n*");
	inbox = start_request(c, "$RP.JOB.q", "next");
	pass_ms(10000);
	expect_nothing(w);

	publish(w, cancelled->reply);
	publish(w, expect(w, "w", "next")->reply, "done");
	expect_result(c, inbox, "done");
}

static void the_disconnect_of_a_requester_revokes_its_request(void **state)
{
	struct client *c = connect_client();
	struct session w = open_worker();
	const char *id;

	start_request(c, "$RP.JOB.q");
	id = expect_job(&w, "");
	hang_up(c);
	expect_event(&w, text("revoked.%s.*", id), "*");
}

static void a_resent_submission_starts_no_second_job_after_a_resume(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	const char *streaming, *ended, *running, *unsent;

	for (unsigned number = 1; number <= 3; number++)
		submit(&r, number);
	streaming = expect_job(&w, "1");
	ended = expect_job(&w, "2");
	running = expect_job(&w, "3");
	command(&w, text("chunks.%s.0.2", streaming), .raw_payload = two_chunks('a', 'b'));
	hang_up(r.client);
	command(&w, text("final.%s.0.1", ended), "unseen");
	expect_event(&w, "confirmed", text("%s end", ended));
	hang_up(w.client);

	/* The requester has received one chunk of job 1, and job 4 has never reached the node. */
	resume_requester(&r, "[[1,1],[2,0],[3,0],[4,0]]");
	expect_event(&r, "chunks.1.1.1", "b");
	expect_event(&r, "final.2.0.1", "unseen");
	w = open_worker_as(w.token, w.revision);
	for (unsigned number = 2; number <= 4; number++)
		submit(&r, number);
	submit(&r, 4);
	unsent = expect_job(&w, "4");
	expect_nothing(w.client);

	/* The worker learns how many chunks have arrived, and a repeated chunk is dropped. */
	command(&w, text("sync.%s.0.0", streaming), "");
	expect_event(&w, "confirmed", text("%s 2", streaming));
	command(&w, text("final.%s.1.2", streaming), .raw_payload = two_chunks('b', 'c'));
	expect_event(&r, "final.1.2.1", "c");
	command(&w, text("error.%s.0", running), "NO_GPU\nthe card is gone");
	expect_event(&r, "error.3", "NO_GPU\nthe card is gone");
	command(&w, text("final.%s.0.1", unsent), "");
	expect_event(&r, "final.4.0.1", "");
}

static void a_resume_of_an_inbox_that_is_gone_starts_no_job(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();

	command(&r, "close", "");
	expect_event(&r, "closed.left.*", "");
	resume_requester(&r, "[[1,0]]");
	submit(&r, 1);
	expect_event(&r, "closed.lost.1", "*");
	expect_nothing(w.client);
}

/* ---- Late resumes ---- */

static void a_late_resume_lets_the_live_worker_resume_again(void **state)
{
	struct session r = open_requester();
	struct session live = open_worker();
	struct session late;
	const char *id;

	submit(&r, 1);
	id = expect_job(&live, "1");
	late = open_worker_as(live.token, /* revision= */ 1);
	hang_up(late.client);
	expect_event(&live, "closed.retry.0", "*perhaps late*");
	pass_ms(100);
	assert_true(is_closed(live.client));

	live = open_worker_as(live.token, live.revision);
	command(&live, text("final.%s.0.1", id), "done");
	expect_event(&r, "final.1.0.1", "done");
}

static void a_late_resume_leaves_the_responses_of_newer_jobs_in_the_inbox(void **state)
{
	struct session live = open_requester();
	struct session late = live;
	struct session w = open_worker();
	const char *id;

	submit(&live, 1);
	expect_job(&w, "1");
	submit(&live, 2);
	id = expect_job(&w, "2");
	resume_requester(&late, "[[1,0]]");
	expect_event(&live, "closed.retry.2", "*");
	command(&w, text("final.%s.0.1", id), "newer");
	pass_ms(LINGER_MS);
	hang_up(late.client);

	resume_requester(&live, "[[1,0],[2,0]]");
	expect_event(&live, "final.2.0.1", "newer");
}

static void a_replacement_on_the_same_connection_is_final(void **state)
{
	struct session w = open_worker();

	publish(w.client, "$RP.C.2.open",
		text("{'token':'%s','role':'worker','queue':'q','revision':1}", w.token));
	assert_matches(take(w.client, "e")->subject, "$RP.E.2.open");
	expect_event(&w, "closed.REPLACED.0", "*");
	pass_ms(100);
	assert_false(is_closed(w.client));
}

/* Opens the worker's token on a new connection, and checks how the earlier session ends. */
static void replace_worker(struct session *w, const char *event)
{
	struct session earlier = *w;

	*w = open_worker_as(w->token, /* revision= */ 1);
	expect_event(&earlier, event, "*");
}

static void repeated_replacements_are_final_until_they_cease(void **state)
{
	struct session w = open_worker();
	struct session other = open_worker();

	for (unsigned i = 0; i < 4; i++) {
		replace_worker(&w, "closed.retry.0");
		pass_ms(20000);
	}
	replace_worker(&w, "closed.REPLACED.0");
	replace_worker(&other, "closed.retry.0");
	pass_ms(31000);
	replace_worker(&w, "closed.retry.0");
}

/* ---- Exact slots ---- */

static struct session open_exact_worker(unsigned slots)
{
	struct session w = send_open(
		new_token(), text("'role':'worker','queue':'q','slots':%u,'name':'gpu3:4711',"
				  "'abilities':['unknown',7,'exact_slots']",
				     slots));

	expect_event(&w, "open", "*abilities*exact_slots*");
	return w;
}

static void report_slots(struct session *w, unsigned slots, unsigned busy)
{
	command(w, text("slots.%u.%u.%" PRIu64, slots, busy, w->revision - 1), "");
}

static void a_job_event_has_the_waiting_time_and_the_id_of_the_job(void **state)
{
	struct session r = open_requester();
	struct session w = open_exact_worker(0);

	submit(&r, 1);
	pass_ms(2500);
	expect_nothing(w.client);
	command(&w, "slots.1.0.0", "");
	expect_event(&w, "job.*.*.1.57500.2500.*", "1");
}

static void a_cancelled_job_keeps_its_slot_until_the_report(void **state)
{
	struct session r = open_requester();
	struct session w = open_exact_worker(1);
	const char *id;

	submit(&r, 1);
	submit(&r, 2);
	id = expect_job(&w, "1");
	command(&r, "cancel.1", "");
	w.revision += RP_QUEUE_EVENT_STRIDE;
	expect_event(&w, text("revoked.%s.%" PRIu64, id, w.revision - 1), "");
	report_slots(&w, 1, 1);
	pass_ms(1000);
	expect_nothing(w.client);
	report_slots(&w, 1, 0);
	expect_job(&w, "2");
}

static void no_answer_to_a_return_concerns_the_next_delivery(void **state)
{
	struct session r = open_requester();
	struct session w = open_exact_worker(2);
	const char *id, *give_back;

	submit(&r, 1);
	id = expect_job(&w, "1");
	give_back = text("return.%s.%" PRIu64, id, w.revision - 1);
	command(&w, give_back, "");
	expect_event(&w, "confirmed", text("%s end", id));
	expect_event(&w, text("job.%s.*.1.*.*.*", id), "1");

	command(&w, give_back, "");
	pass_ms(LINGER_MS);
	expect_nothing(w.client);
	command(&w, text("final.%s.0.1", id), "done");
	expect_event(&r, "final.1.0.1", "done");
}

static void a_job_that_its_only_worker_rejects_fails_with_the_reason(void **state)
{
	struct session r = open_requester();
	struct session w = open_exact_worker(1);

	submit(&r, 1);
	command(&w, text("reject.%s", expect_job(&w, "1")), "no backend");
	expect_event(&w, "confirmed", "* end");
	expect_event(&r, "error.1", "REJECTED\n*no backend");
}

static void a_job_that_is_returned_after_a_chunk_does_not_run_again(void **state)
{
	struct session r = open_requester();
	struct session w = open_exact_worker(2);
	const char *id;

	submit(&r, 1);
	id = expect_job(&w, "1");
	command(&w, text("chunks.%s.0.1", id), "a");
	command(&w, text("return.%s.%" PRIu64, id, w.revision - 1), "");
	expect_event(&r, "chunks.1.0.1", "a");
	expect_event(&r, "error.1", "REJECTED\n*");
	expect_event(&w, "confirmed", text("%s end", id));
	expect_nothing(w.client);
}

static void a_report_does_not_undo_a_stop(void **state)
{
	struct session r = open_requester();
	struct session w = open_exact_worker(1);

	command(&w, "stop", "");
	command(&w, "slots.4.0.0", "");
	pass_ms(LINGER_MS);
	submit(&r, 1);
	pass_ms(LINGER_MS);
	expect_nothing(w.client);
}

static void a_malformed_report_or_return_closes_the_session(void **state)
{
	static const char *const cases[] = {
		"slots.1.0", "slots.1000001.0.0", "slots.1.x.0", "return.5"};
	struct session w = open_worker();

	/* This worker has not announced the ability. */
	command(&w, "slots.1.0.0", "");
	expect_event(&w, "closed.INVALID_ARGUMENT.0", "*");
	for (size_t i = 0; i < RP_ARRAY_SIZE(cases); i++) {
		w = open_exact_worker(1);
		command(&w, cases[i], "");
		expect_event(&w, "closed.INVALID_ARGUMENT.0", "*");
	}
}

/* ---- Liveness ---- */

/* Takes the PINGs that a frozen client has collected, and answers. */
static void thaw(struct client *c)
{
	expect_line(c, "PING");
	c->is_frozen = false;
	say(c, "PONG\r\n");
}

static void a_silent_worker_gets_no_job_until_it_speaks(void **state)
{
	struct client *c = connect_client();
	struct session w = open_worker();
	struct client *basic = subscribe_worker("basic");

	/* An idle worker that answers is never silent. */
	pass_ms(60000);
	start_request(c, "$RP.JOB.q", "first");
	expect_job(&w, "first");

	w.client->is_frozen = true;
	basic->is_frozen = true;
	pass_ms(11000);
	start_request(c, "$RP.JOB.q", "second");
	start_request(c, "$RP.JOB.basic", "third");
	pass_ms(1000);
	assert_int_equal(count_mail(w.client, "e"), 0);
	assert_int_equal(count_mail(basic, "w"), 0);

	thaw(w.client);
	thaw(basic);
	expect_job(&w, "second");
	expect(basic, "w", "third");
}

/* Checks that a worker's job fails, and does not go to another worker, after `drop`. */
static void check_dropped_worker(void (*drop)(struct client *worker))
{
	struct client *c = connect_client();
	struct session w = open_worker();
	const char *inbox = start_request(c, "$RP.JOB.q", "once", TIMEOUT ": 100000\r\n");
	struct session spare;

	expect_job(&w, "once");
	spare = open_worker();
	drop(w.client);
	pass_ms(40000);
	assert_true(is_closed(w.client));
	expect_error(c, inbox, "WORKER_LOST", "*");
	expect_nothing(spare.client);
	hang_up(spare.client);
	pass_ms(6000);
}

static void freeze(struct client *worker)
{
	worker->is_frozen = true;
}

static void stop_reading(struct client *worker)
{
	worker->socket.is_deaf = true;
}

static void cut_network(struct client *worker)
{
	worker->socket.has_timed_out = true;
	hang_up(worker);
}

static void the_job_of_a_dropped_worker_does_not_run_again(void **state)
{
	check_dropped_worker(stop_reading);
	check_dropped_worker(cut_network);
	node_options.settings.ping_interval_ns = 5 * RP_NS_PER_S;
	reconfigure();
	check_dropped_worker(freeze);
}

/* ---- Backpressure ---- */

/* Confirms all chunks that a requester has been sent. */
static void answer_marks(struct session *r)
{
	pass_ms(MARK_LINGER_MS + LINGER_MS);
	command(r, text("mark.%" PRIu64, UINT64_MAX), "");
}

/* Submits the job `number` and pauses it. Returns the id, once the worker waits for credit. */
static const char *start_blocked_job(struct session *r, struct session *w, unsigned number)
{
	const char *id;

	command(r, text("submit.%u.600000.q", number), "blocked");
	id = expect_job(w, "blocked");
	command(r, text("pause.%u", number), "");
	command(w, text("sync.%s.0.1", id), "x");
	expect_event(r, text("chunks.%u.0.1", number), "x");
	answer_marks(r);
	return id;
}

static struct session open_worker_with_slots(unsigned slots)
{
	struct session w =
		send_open(new_token(), text("'role':'worker','queue':'q','slots':%u", slots));

	expect_event(&w, "open", "*");
	return w;
}

static void a_pause_survives_the_resume_of_the_worker(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	const char *id = start_blocked_job(&r, &w, 1);

	hang_up(w.client);
	w = open_worker_as(w.token, w.revision);
	command(&w, text("chunks.%s.0.1", id), "x");
	command(&w, text("sync.%s.1.0", id), "");
	pass_ms(30000);
	expect_nothing(w.client);

	command(&r, "continue.1", "");
	pass_ms(500);
	expect_event(&w, "confirmed", text("%s 1", id));
}

static void paused_jobs_do_not_use_up_the_memory_of_the_listener(void **state)
{
	struct rp_span chunk = random_bytes(64 * KIB);
	struct session r = open_requester();
	struct session w = open_worker_with_slots(100);

	node_options.settings.memory_bytes = 2 * MIB;
	reconfigure();
	for (unsigned number = 1; number <= 50; number++) {
		const char *id = start_blocked_job(&r, &w, number);

		command(&w, text("sync.%s.1.1", id), .raw_payload = chunk);
		expect_event(&r, text("chunks.%u.1.1", number), "*");
	}
	expect_nothing(w.client);
	assert_false(is_closed(w.client));
}

static void chunks_far_beyond_the_window_are_refused(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	const char *id = start_blocked_job(&r, &w, 1);

	for (unsigned number = 1; number <= 4; number++)
		command(&w, text("chunks.%s.%u.1", id, number), .raw_payload = random_bytes(MIB));
	expect_event(&w, text("resend.%s", id), "*");
}

static void a_blocked_job_fails_only_while_others_wait(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker_with_slots(1);
	const char *id = start_blocked_job(&r, &w, 1);

	pass_ms(100000);
	expect_nothing(w.client);
	submit(&r, 2);
	pass_ms(2000);
	expect_event(&r, "error.1", "CANCELLED\n*the requester did not read*ack_timeout_ms");
	expect_event(&w, text("revoked.%s.*", id), "*");
	expect_job(&w, "2");
}

static const struct rp_queue_policy brief_blockage = {
	.match = "q", .ack_timeout_ns = 5 * RP_NS_PER_S};

/*
 * Lets a requester read a chunk of `bytes` bytes after every pause of 2 s, while another job waits.
 * Returns true if the job has survived 20 s.
 */
static bool survives_reading(size_t bytes)
{
	struct session r = open_requester();
	struct session w = open_worker_with_slots(1);
	const char *id = start_blocked_job(&r, &w, 1);

	rig_set_policy(&brief_blockage);
	submit(&r, 2);
	for (unsigned number = 1; number <= 10; number++) {
		pass_ms(2000);
		if (count_mail(w.client, "e") > 0)
			return false;
		command(&r, "continue.1", "");
		pass_ms(200);
		if (strcmp(expect_event(&w, "*", "*")->subject, "$RP.E.1.confirmed") != 0)
			return false;
		command(&r, "pause.1", "");
		command(&w, text("sync.%s.%u.1", id, number), .raw_payload = random_bytes(bytes));
		answer_marks(&r);
	}
	return true;
}

static void a_trickle_does_not_save_a_blocked_job(void **state)
{
	assert_false(survives_reading(100));
}

static void steady_reading_saves_a_blocked_job(void **state)
{
	assert_true(survives_reading(200 * KIB));
}

static void an_unread_final_chunk_holds_no_slot(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker_with_slots(1);
	const char *id = start_blocked_job(&r, &w, 1);

	submit(&r, 2);
	command(&w, text("final.%s.1.1", id), "y");
	expect_job(&w, "2");
	expect_event(&r, "final.1.1.1", "y");
}

/* ---- The cost of a job ---- */

/* Takes a requester's events, answers the marks among them, and returns the number of marks. */
static unsigned count_marks(struct session *r)
{
	unsigned marks = 0;

	while (count_mail(r->client, "e") > 0) {
		const char *verb = take(r->client, "e")->subject + strlen("$RP.E.1.");

		if (rp_span_starts_with(rp_span_of(verb), "mark.")) {
			command(r, verb, "");
			marks++;
		}
	}
	return marks;
}

static void tokens_share_a_mark(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	unsigned marks = 0;
	const char *id;

	submit(&r, 1);
	id = expect_job(&w, "1");
	for (unsigned number = 0; number < 100; number++) {
		command(&w, text("chunks.%s.%u.1", id, number), "token");
		expect_event(&r, text("chunks.1.%u.1", number), "token");
		pass_ms(20);
		marks += count_marks(&r);
	}
	assert_in_range(marks, 2, 3);
	pass_ms(MARK_LINGER_MS);
	assert_int_equal(count_marks(&r), 1);
}

static void a_node_that_is_short_of_memory_asks_for_a_mark_at_once(void **state)
{
	struct client *producer;
	struct session r, w;
	const char *id;

	node_options.queue_memory_bytes = 8 * MIB;
	restart();
	r = open_requester();
	w = open_worker();
	producer = connect_client();
	submit(&r, 1);
	id = expect_job(&w, "1");
	/* The backlog takes more than three quarters of the memory. */
	for (unsigned i = 0; i < 100; i++)
		publish(producer, "$RP.PUB.backlog", .raw_payload = random_bytes(64 * KIB));
	command(&w, text("chunks.%s.0.1", id), "token");
	expect_event(&r, "chunks.1.0.1", "token");
	assert_int_equal(count_marks(&r), 1);
}

/* Runs a job whose response has `bytes` bytes. The requester does not look at its events. */
static void run_job(struct session *r, struct session *w, unsigned number, size_t bytes)
{
	const char *id;

	while (count_mail(w->client, "e") > 0)
		take(w->client, "e");
	submit(r, number);
	id = expect_job(w, "*");
	command(w, text("final.%s.0.1", id), .raw_payload = random_bytes(bytes));
}

/* Opens more inboxes of 9 KiB than a user can have on a node with 8 MiB. */
static void fill_share_of_user(void)
{
	struct client *hog = connect_client();

	say(hog, "SUB $RP.E.> e\r\n");
	for (unsigned i = 1; i <= 500; i++)
		publish(hog, text("$RP.C.%u.open", i),
			text("{'token':'%s','role':'requester'}", new_token()));
}

/* Checks that a requester with further members in `open` is refused, and whether it must move. */
static void expect_refusal(const char *members, const char *event, bool must_move)
{
	struct session r = send_open(new_token(), text("'role':'requester'%s", members));

	expect_event(&r, "open", "*");
	expect_event(&r, event, "*memory*");
	pass_ms(100);
	assert_int_equal(is_closed(r.client), must_move);
}

static void a_node_without_memory_sends_on_only_a_requester_with_earlier_jobs(void **state)
{
	/* The inbox was at another node, and its user has not logged in. */
	const char *resume = ",'inbox':'inbox:0123456789abcdef0000000000000001'";

	node_options.queue_memory_bytes = 8 * MIB;
	restart();
	fill_share_of_user();
	expect_refusal("", "closed.OVERLOADED.0", /* must_move= */ false);
	expect_refusal(",'recovering':false", "closed.OVERLOADED.0", /* must_move= */ false);
	expect_refusal(text("%s,'jobs':[]", resume), "closed.OVERLOADED.0", /* must_move= */ false);
	expect_refusal(
		text("%s,'jobs':[[7,1]]", resume), "closed.retry.7.refused", /* must_move= */ true);
	expect_refusal(",'recovering':true", "closed.retry.0.refused", /* must_move= */ true);
}

static void a_node_without_memory_sends_on_the_successor_of_a_lost_inbox(void **state)
{
	struct session r;

	node_options.queue_memory_bytes = 8 * MIB;
	restart();
	r = open_requester();
	command(&r, "close", "");
	resume_requester(&r, "[[1,0]]");
	expect_event(&r, "closed.lost.1", "*");
	fill_share_of_user();

	command(&r, "open", text("{'token':'%s','role':'requester'}", new_token()));
	expect_event(&r, "open", "*");
	expect_event(&r, "closed.retry.0.refused", "*memory*");
}

static void a_node_without_memory_for_a_rejoin_sends_the_requester_on(void **state)
{
	struct session r;

	node_options.queue_memory_bytes = 8 * MIB;
	node_options.settings.alone = false;
	restart();
	r = send_open(new_token(), "'role':'requester','abilities':['recovery']");
	expect_event(&r, "open", "*");
	fill_share_of_user();

	submit(&r, 1);
	expect_event(&r, "error.1.refused", "OVERLOADED*");
	pass_ms(100);
	expect_nothing(r.client);
	command(&r, "rejoin.2.1.1.0.0.60000.q", text("%s %064d", r.token, 0));
	expect_event(&r, "error.2.refused", "OVERLOADED*");
	expect_event(&r, "closed.retry.2", "*memory*");
}

/* The large responses leave less of the inbox's window than the bytes that cause a mark. */
static void no_response_waits_for_a_lingering_mark(void **state)
{
	static const size_t sizes[] = {970 * KIB, 1000 * KIB, 1020 * KIB};
	struct session r = open_requester();
	struct session w = open_worker();
	unsigned number = 0;

	for (unsigned i = 0; i < RP_ARRAY_SIZE(sizes); i++) {
		/* The second response leaves before the answer to the first one's mark arrives. */
		run_job(&r, &w, ++number, sizes[i]);
		run_job(&r, &w, ++number, KIB);
		for (unsigned small = 0; small < 64; small++) {
			pass_ms(LINGER_MS);
			count_marks(&r);
			run_job(&r, &w, ++number, KIB);
			expect_event(&r, text("final.%u.0.1", number), "*");
		}
		pass_ms(MARK_LINGER_MS);
		count_marks(&r);
	}
}

static void small_responses_share_a_confirmation_and_a_large_one_does_not_wait(void **state)
{
	struct session r = open_requester();
	struct session w = open_worker();
	const char *ids[3];

	for (unsigned i = 0; i < RP_ARRAY_SIZE(ids); i++) {
		submit(&r, i + 1);
		ids[i] = expect_job(&w, "*");
	}
	command(&w, text("final.%s.0.1", ids[0]), "small");
	pass_ms(END_LINGER_MS / 2);
	command(&w, text("final.%s.0.1", ids[1]), "small");
	expect_event(&w, "confirmed", text("%s end %s end", ids[0], ids[1]));

	command(&w, text("final.%s.0.1", ids[2]), .raw_payload = random_bytes(64 * KIB));
	assert_int_equal(count_mail(w.client, "e"), 1);
}

/*
 * The error of a cancelled job repeats the job's number, which the listener has read and written.
 */
static void check_job_number(struct session *r, uint64_t number)
{
	command(r, text("submit.%" PRIu64 ".60000.q", number), "");
	command(r, text("cancel.%" PRIu64, number), "");
	expect_event(r, text("error.%" PRIu64, number), "CANCELLED*");
	count_marks(r);
}

static void numbers_of_every_length_are_read_and_written(void **state)
{
	static const char *const malformed[] = {"18446744073709551616", "99999999999999999999",
		"184467440737095516150", "1234567:9", "/23456789", "123456789012345x7"};
	struct session r = open_requester();
	uint64_t power = 1;

	for (unsigned digits = 1; digits < 20; digits++) {
		power *= 10;
		check_job_number(&r, power - 1);
		check_job_number(&r, power);
	}
	check_job_number(&r, 12345678901234567890u);
	check_job_number(&r, UINT64_MAX);
	for (size_t i = 0; i < RP_ARRAY_SIZE(malformed); i++) {
		r = open_requester();
		command(&r, text("cancel.%s", malformed[i]), "");
		expect_event(&r, "closed.INVALID_ARGUMENT.0", "*");
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		DIALOGUE(a_request_is_a_job_for_a_subscriber_in_a_queue_group),
		DIALOGUE(a_worker_gets_the_time_that_is_left_and_no_attributes),
		DIALOGUE(an_error_reply_fails_the_job),
		DIALOGUE(a_refusal_has_a_code_and_a_reason),
		DIALOGUE(a_refusal_without_a_reply_subject_is_an_error_line),
		DIALOGUE(the_deadline_comes_from_the_header_the_policy_or_the_default),
		DIALOGUE(the_size_limit_counts_only_the_body),
		DIALOGUE(a_plain_message_is_retried_after_an_error_and_acked_by_a_reply),
		DIALOGUE(unsub_stops_a_worker_without_failing_or_losing_a_job),
		DIALOGUE(the_sid_of_a_worker_is_free_again_after_unsub),
		DIALOGUE(a_worker_may_reply_on_a_new_connection),
		DIALOGUE(the_job_of_a_lost_worker_fails_and_does_not_run_again),
		DIALOGUE(an_invalid_open_is_refused),
		DIALOGUE(a_resume_and_an_end_with_many_jobs_take_several_iterations),
		DIALOGUE(the_sid_of_the_events_is_free_again_after_unsub),
		DIALOGUE(a_malformed_command_closes_only_its_session),
		DIALOGUE(a_worker_session_gets_the_headers_without_the_attributes),
		DIALOGUE(chunks_are_confirmed_and_a_gap_is_refused),
		DIALOGUE(a_request_gets_the_joined_chunks_up_to_the_size_limit),
		DIALOGUE(a_paused_job_gets_no_confirmation_and_another_job_does),
		DIALOGUE(a_cancelled_job_keeps_the_slot_of_a_subscriber_until_the_reply),
		DIALOGUE(the_disconnect_of_a_requester_revokes_its_request),
		DIALOGUE(a_resent_submission_starts_no_second_job_after_a_resume),
		DIALOGUE(a_resume_of_an_inbox_that_is_gone_starts_no_job),
		DIALOGUE(a_late_resume_lets_the_live_worker_resume_again),
		DIALOGUE(a_late_resume_leaves_the_responses_of_newer_jobs_in_the_inbox),
		DIALOGUE(a_replacement_on_the_same_connection_is_final),
		DIALOGUE(repeated_replacements_are_final_until_they_cease),
		DIALOGUE(a_job_event_has_the_waiting_time_and_the_id_of_the_job),
		DIALOGUE(a_cancelled_job_keeps_its_slot_until_the_report),
		DIALOGUE(no_answer_to_a_return_concerns_the_next_delivery),
		DIALOGUE(a_job_that_its_only_worker_rejects_fails_with_the_reason),
		DIALOGUE(a_job_that_is_returned_after_a_chunk_does_not_run_again),
		DIALOGUE(a_report_does_not_undo_a_stop),
		DIALOGUE(a_malformed_report_or_return_closes_the_session),
		DIALOGUE(a_silent_worker_gets_no_job_until_it_speaks),
		DIALOGUE(the_job_of_a_dropped_worker_does_not_run_again),
		DIALOGUE(a_pause_survives_the_resume_of_the_worker),
		DIALOGUE(paused_jobs_do_not_use_up_the_memory_of_the_listener),
		DIALOGUE(chunks_far_beyond_the_window_are_refused),
		DIALOGUE(a_blocked_job_fails_only_while_others_wait),
		DIALOGUE(a_trickle_does_not_save_a_blocked_job),
		DIALOGUE(steady_reading_saves_a_blocked_job),
		DIALOGUE(an_unread_final_chunk_holds_no_slot),
		DIALOGUE(tokens_share_a_mark),
		DIALOGUE(a_node_that_is_short_of_memory_asks_for_a_mark_at_once),
		DIALOGUE(a_node_without_memory_sends_on_only_a_requester_with_earlier_jobs),
		DIALOGUE(a_node_without_memory_sends_on_the_successor_of_a_lost_inbox),
		DIALOGUE(a_node_without_memory_for_a_rejoin_sends_the_requester_on),
		DIALOGUE(no_response_waits_for_a_lingering_mark),
		DIALOGUE(small_responses_share_a_confirmation_and_a_large_one_does_not_wait),
		DIALOGUE(numbers_of_every_length_are_read_and_written),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
