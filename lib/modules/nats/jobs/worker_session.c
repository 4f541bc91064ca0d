/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Opens, reconfigures and closes a worker's session and its subscription. See
 * worker_session_priv.h.
 */

#include <errno.h>
#include <stdio.h>

#include <modules/nats/jobs/running_priv.h>
#include <modules/nats/jobs/worker_command_priv.h>
#include <modules/nats/jobs/worker_delivery_priv.h>
#include <modules/nats/jobs/worker_priv.h>
#include <modules/nats/jobs/worker_session_priv.h>
#include <modules/nats/jobs/worker_state_priv.h>

/* Returns true if the worker has a subscription, which the queue may have ended since the open. */
static bool is_subscribed(const struct worker *w)
{
	return w->subscriber.by_handle.key != 0;
}

/* Opens or reconfigures the subscription. Returns as rp_subscriber_open() does. */
static int subscribe(struct worker *w)
{
	struct rp_nats_conn *conn = w->session.conn;
	const char *user = rp_rights_user(conn->client.rights);
	struct rp_queue_subscription request = {
		.unrecorded = true,
		.client = rp_client_info_of(conn->client.address, user),
	};

	/* A prefetch of 0 leaves the choice to the queue, whereas 0 slots stop the deliveries. */
	request.settings = (struct rp_consumer_settings){
		.cap = nats_span(w->capabilities),
		.prefetch = w->slots > 0 ? (uint32_t)w->slots : 0,
		.stopped = w->slots == 0,
		.name = nats_span(w->name),
		.silent = conn->jobs.is_silent,
		.fixed = true,
		.exact_slots = w->exact_slots,
		.reruns_jobs = w->reruns_jobs,
		.recovers = w->recovers,
		.names_deliveries = w->takes_tasks && !job_session_is_basic(&w->session),
		.busy = w->busy,
		.busy_event = w->busy_event,
		.basic = job_session_is_basic(&w->session),
	};
	if (is_subscribed(w))
		return rp_subscriber_configure(&w->subscriber, &request.settings);
	return rp_subscriber_open(conn->nats->config.service, &w->subscriber, &request);
}

/* Returns true while a command has no result, or a job or a basic worker's task may still run. */
static bool has_jobs(const struct job_session *s)
{
	const struct worker *w = (const struct worker *)s;

	if (!rp_list_empty(&w->commands) || w->running.by_id.count > 0)
		return true;
	if (job_session_is_basic(s) && !rp_list_empty(&w->deferred))
		return true;
	/*
	 * The service keeps a job whose reply went to another node, but no job outlives its
	 * deadline.
	 */
	return rp_subscriber_has_jobs(&w->subscriber) &&
	       s->conn->nats->now_ns < w->last_deadline_ns;
}

static bool is_idle(const struct worker *w)
{
	return !has_jobs(&w->session) && w->unacked == 0;
}

/* Handles the result of check_oldest_task(). */
static void on_task_checked(struct rp_operation *op, const struct rp_queue_result *result)
{
	struct command *c = RP_CONTAINER_OF(op, struct command, op);
	struct worker *w = c->worker;
	struct running_task *t = running_find_assigned(&w->running, c->id);

	if (t && command_status_is_permanent(result->status)) {
		running_remove(&w->running, t);
		job_session_tick_in(&w->session, 0);
	}
	worker_command_free(c);
}

/*
 * Asks the queue, once a second, whether a stopped basic worker still has its oldest task. A task
 * has no deadline, so a drain would wait for good for a reply that has gone to another shard.
 */
static void check_oldest_task(struct worker *w)
{
	struct rp_queue_request request = command_request(RP_QUEUE_GET, w->subscriber.name);
	struct rp_service *service = w->session.conn->nats->config.service;
	struct rp_queue_get get = {.omits_value = true};
	const struct running_task *t = running_oldest(&w->running);
	struct command *c;
	int rc;

	if (!t)
		return;
	job_session_tick_in(&w->session, RP_NS_PER_S);
	/* The previous question may still be open. */
	if (!rp_list_empty(&w->commands))
		return;
	get.message.id = t->by_id.key;
	memcpy(get.message.consumer, w->subscriber.uuid, RP_UUID_BYTES);
	c = worker_command_new(w, get.message.id, COUNT_END, 0);
	c->op.done = on_task_checked;
	rc = rp_service_submit(service, &c->op, &request, SPAN_OF(get), SPAN(""));
	if (rc != 0)
		command_refuse_for_now(c);
}

/* Brings the report of a basic worker up to date. */
static void count_revoked_tasks(struct worker *w)
{
	uint64_t due_ns = running_expire(&w->running);
	uint32_t busy = w->running.revoked_count + w->late_replies;

	if (due_ns != RP_NEVER)
		job_session_tick_in(&w->session, due_ns);
	if (busy != w->busy)
		w->must_configure = true;
	w->busy = busy;
}

void worker_on_tick(struct job_session *s)
{
	struct worker *w = (struct worker *)s;

	confirmations_flush(w);
	if (job_session_is_ending(s))
		return;
	commands_repeat(w);
	if (w->has_stopped)
		check_oldest_task(w);
	if (job_session_is_basic(s))
		count_revoked_tasks(w);
	/* A basic worker that has unsubscribed ends after its last reply. */
	if (w->unsubscribed && is_idle(w)) {
		job_session_end(s, "left", "", RP_QUEUE_CLOSE_LEFT);
		return;
	}
	if (w->must_configure || !is_subscribed(w)) {
		int rc;

		/* Revision 0 would start afresh and requeue the jobs that the worker has. */
		if (w->deliveries > 0 && w->subscriber.next_event == 0)
			w->subscriber.next_event = 1;
		/* A revocation during the call asks for another report. */
		w->must_configure = false;
		rc = subscribe(w);
		if (rc != 0)
			w->must_configure = true;
	}
	/* No event reports that the deadline of an unsubscribed worker's last job has passed. */
	if (w->must_configure)
		job_session_tick_in(s, REOPEN_NS);
	else if (w->unsubscribed)
		job_session_tick_in(s, RP_NS_PER_S);
}

/*
 * Abandons the worker's open commands, and closes its subscription. `how` decides what the queue
 * does with the unacked messages.
 */
static void on_close(struct job_session *s, enum rp_queue_close how)
{
	struct worker *w = (struct worker *)s;

	/* The jobs that are on their way to an idle basic worker may go to another worker. */
	if (job_session_is_basic(s) && is_idle(w))
		how = RP_QUEUE_CLOSE_LEFT;
	rp_list_splice_back(&w->commands, &w->deferred);
	while (!rp_list_empty(&w->commands))
		worker_command_abandon(rp_list_entry(w->commands.next, struct command, link));
	rp_hmap_free(&w->questions);
	rp_subscriber_close(&w->subscriber, how);
	running_free(&w->running);
	nats_bytebuf_free(s->conn, &w->confirmations);
	s->conn->jobs.worker_count--;
}

static void on_recheck(struct job_session *s, const struct rp_rights *earlier)
{
	const char *why = nats_check_consume(s->conn, s->subscriber->name);

	if (!why)
		return;
	/* A basic session has no event that could carry the reason. */
	if (job_session_is_basic(s))
		nats_send_violation(s->conn, "Subscription", SPAN(JOB_PREFIX "JOB.>"), why);
	job_session_end(s, "PERMISSION_DENIED", why, RP_QUEUE_CLOSE_CRASHED);
}

static struct job_session *session_of_worker(struct rp_subscriber *sub)
{
	return &worker_of(sub)->session;
}

struct worker *worker_new(struct rp_nats_conn *conn, uint64_t key, struct rp_span queue,
	const uint8_t uuid[RP_UUID_BYTES], size_t address_bytes, struct job_error *error)
{
	static const struct job_role role = {
		worker_on_tick, has_jobs, on_close, true, NULL, on_recheck, session_of_worker};
	struct worker *w;

	if (!job_check_worker(conn, queue, error))
		return NULL;
	w = job_session_new(conn, &role, key, sizeof(*w) + queue.length + address_bytes, error);
	if (!w)
		return NULL;
	w->session.subscriber = &w->subscriber;
	/*
	 * The service remembers the reply address of each delivered job. Only a worker of the full
	 * protocol can send chunks again after a refusal.
	 */
	w->subscriber = (struct rp_subscriber){.ops = &worker_subscriber_ops,
		.name = {w->text, queue.length},
		.resends = !job_session_is_basic(&w->session)};
	memcpy(w->subscriber.uuid, uuid, RP_UUID_BYTES);
	rp_span_write(w->text, queue);
	w->address = (struct rp_span){w->text + queue.length, address_bytes};
	w->slots = SLOTS_DEFAULT;
	w->takes_tasks = job_session_is_basic(&w->session);
	w->questions.secret = &conn->nats->config.node->hash_key;
	running_init(&w->running, conn, w->subscriber.name);
	rp_list_init(&w->commands);
	rp_list_init(&w->deferred);
	conn->jobs.worker_count++;
	nats_conn_check_in(conn, JOB_WORKER_PING_NS);
	return w;
}

/* Returns true if a text is exactly one capability, by the rules for the needs of a job. */
static bool is_capability(struct rp_span name)
{
	struct rp_meta parsed = {0};

	if (!rp_meta_add_needs(&parsed, name))
		return false;
	return parsed.need_count == 1 && !memchr(name.data, ',', name.length);
}

/* Joins a list of capabilities with commas. Returns false if the list is malformed or too long. */
static bool capabilities_read(char out[RP_CAP_BYTES_MAX + 1], struct rp_span list)
{
	uint8_t text[RP_CAP_BYTES_MAX + 1];
	size_t length = 0;

	/* The list may be absent or null. */
	if (!rp_json_is(list, '['))
		return list.length == 0 || rp_json_is(list, 'n');
	for (struct rp_span item = rp_json_next(&list); item.length > 0;
		item = rp_json_next(&list)) {
		const struct rp_span name = job_string_read(text, sizeof(text), item);
		const char *separator = length > 0 ? "," : "";

		if (!is_capability(name))
			return false;
		if (length + strlen(separator) + name.length > RP_CAP_BYTES_MAX)
			return false;
		length += (size_t)sprintf(out + length, "%s%.*s", separator, SPAN_ARGS(name));
	}
	return true;
}

/* Reads the worker's name, which may be absent or null. subscribe() checks the characters. */
static bool name_read(struct worker *w, struct rp_span value)
{
	struct rp_span name;

	if (value.length == 0 || rp_json_is(value, 'n'))
		return true;
	name = job_string_read((uint8_t *)w->name, sizeof(w->name), value);
	w->name[name.length] = '\0';
	return name.length > 0 && strlen(w->name) == name.length;
}

/* Reads the worker's abilities, and ignores unknown ones. Returns false for a malformed list. */
static bool abilities_read(struct worker *w, const struct job_open *open)
{
	const struct rp_span list = open->abilities;

	w->exact_slots = job_open_has_ability(open, JOB_EXACT_SLOTS);
	w->reruns_jobs = job_open_has_ability(open, JOB_RERUNS_JOBS) &&
			 !job_open_has_ability(open, JOB_AT_MOST_ONCE);
	w->sets_limits = job_open_has_ability(open, JOB_LIMITS);
	w->takes_tasks = job_open_has_ability(open, JOB_TASKS);
	w->recovers = job_open_has_ability(open, JOB_RECOVERY);
	w->takes_waits = job_open_has_ability(open, JOB_HISTORY);
	/* The list may be absent or null. */
	return list.length == 0 || rp_json_is(list, 'n') || rp_json_is(list, '[');
}

void worker_set_busy(struct worker *w, uint64_t busy, uint64_t event)
{
	/* A higher number could take no further slot. */
	w->busy = (uint32_t)RP_MIN(busy, (uint64_t)SLOTS_MAX);
	w->busy_event = event;
}

/* Applies the optional members of the command `open`. Returns false if one of them is invalid. */
static bool options_read(struct worker *w, const struct job_open *open)
{
	uint64_t busy = 0;

	if (open->slots.length > 0) {
		uint64_t slots;

		if (!rp_json_unsigned(open->slots, &slots))
			return false;
		if (slots > SLOTS_MAX)
			return false;
		w->slots = (int64_t)slots;
	}
	if (open->revision.length > 0) {
		if (!rp_json_unsigned(open->revision, &w->subscriber.next_event))
			return false;
	}
	if (open->busy.length > 0) {
		if (!rp_json_unsigned(open->busy, &busy))
			return false;
	}
	if (!name_read(w, open->name))
		return false;
	if (!abilities_read(w, open))
		return false;
	/* The revision is the event after the last that the worker has received, or 0. */
	if (w->exact_slots)
		worker_set_busy(w, busy, RP_MAX(w->subscriber.next_event, (uint64_t)1) - 1);
	return capabilities_read(w->capabilities, open->capabilities);
}

int job_worker_open(struct rp_nats_conn *conn, const struct job_open *open, struct job_error *error)
{
	uint8_t text[RP_NAME_BYTES_MAX + 1];
	const struct rp_span queue = job_string_read(text, sizeof(text), open->queue);
	const char *why = job_queue_fault(conn, queue);
	struct worker *w;
	int rc = -EINVAL;

	if (why) {
		job_fail_with(
			error, "INVALID_ARGUMENT", "queue \"%.*s\": %s", SPAN_ARGS(queue), why);
		return -EINVAL;
	}
	w = worker_new(conn, open->session, queue, open->uuid, 0, error);
	if (!w)
		return -EINVAL;
	if (options_read(w, open))
		rc = subscribe(w);
	if (rc == 0) {
		job_send_open(&w->session, SPAN(""));
		return 0;
	}
	/* This text applies to -EINVAL. After -EAGAIN, the caller repeats the command. */
	job_session_free(&w->session, RP_QUEUE_CLOSE_LOST);
	job_fail_with(error, "INVALID_ARGUMENT",
		"open: revision and busy must be numbers, slots from 0 to %d, name 1 to %d visible ASCII "
		"characters without ';', abilities a list, and capabilities a list of names without spaces, "
		"commas or semicolons, with %d bytes in total",
		SLOTS_MAX, RP_CONSUMER_NAME_BYTES_MAX, RP_CAP_BYTES_MAX);
	return rc;
}
