/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses a JetStream API request, and takes the call through its writes and commands to the
 * response. See api_priv.h.
 */

#include <errno.h>
#include <stdio.h>

#include <api/auth/audit.h>
#include <base/util/alloc.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/presence_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>
#include <modules/nats/jetstream/api_consumer_priv.h>
#include <modules/nats/jetstream/api_describe_priv.h>
#include <modules/nats/jetstream/api_list_priv.h>
#include <modules/nats/jetstream/api_priv.h>
#include <modules/nats/jetstream/api_stream_priv.h>
#include <modules/nats/jetstream/report_priv.h>

#define REQUEST_BYTES_MAX 8192
/* How often a request starts again because another shard or node has changed the definitions. */
#define ATTEMPTS_MAX 64

/* Parsed JSON can take this multiple of the size of its text. */
#define JSON_MEMORY_FACTOR 32

static const struct method methods[] = {
	{"INFO", "account_info", 0, ACCESS_NONE, api_account_info},
	{"STREAM.CREATE", "stream_create", 1, ACCESS_DEFINE, api_stream_create},
	{"STREAM.UPDATE", "stream_update", 1, ACCESS_DEFINE, api_stream_update},
	{"STREAM.INFO", "stream_info", 1, ACCESS_SEE, api_stream_info},
	{"STREAM.DELETE", "stream_delete", 1, ACCESS_EMPTY, api_stream_delete},
	{"STREAM.PURGE", "stream_purge", 1, ACCESS_EMPTY, api_stream_purge},
	{"STREAM.NAMES", "stream_names", 0, ACCESS_NONE, api_list_names},
	{"STREAM.LIST", "stream_list", 0, ACCESS_NONE, api_list_descriptions},
	{"CONSUMER.CREATE", "consumer_create", 1, ACCESS_CONSUME, api_consumer_create},
	{"CONSUMER.DURABLE.CREATE", "consumer_create", 2, ACCESS_CONSUME, api_consumer_create},
	{"CONSUMER.INFO", "consumer_info", 2, ACCESS_SEE, api_consumer_info},
	{"CONSUMER.DELETE", "consumer_delete", 2, ACCESS_CONSUME, api_consumer_delete},
	{"CONSUMER.NAMES", "consumer_names", 1, ACCESS_SEE, api_list_names},
	{"CONSUMER.LIST", "consumer_list", 1, ACCESS_SEE, api_list_descriptions},
};

void nats_api_free(struct rp_nats_conn *conn)
{
	struct nats_call *call = conn->jetstream.call;

	if (!call)
		return;
	api_changes_free(call);
	nats_definition_free(conn->nats, call->found);
	json_decref(call->request);
	json_decref(call->response);
	json_decref(call->uncounted);
	json_decref(call->undescribed);
	json_decref(call->unencoded);
	nats_bytebuf_free(conn, &call->page_text);
	nats_timer_set(conn->nats, &call->step, RP_NEVER);
	nats_charge(conn, -(int64_t)call->charged_bytes);
	free(call);
	conn->jetstream.call = NULL;
}

/* Sends the call's response or its error, and frees the call. */
static void finish(struct nats_call *call, bool success)
{
	json_t *response = success ? json_incref(call->response) : nats_error_json(&call->error);
	struct rp_nats_conn *conn = call->conn;

	if (!success)
		conn->nats->config.node->api_errors++;
	if (call->method)
		json_object_set_new(response, "type",
			json_sprintf(
				"io.nats.jetstream.api.v1.%s_response", call->method->response));
	if (success && call->unencoded)
		api_send_page(call);
	else
		nats_send_json(conn, nats_reply_span(&call->reply), json_incref(response));
	json_decref(response);
	nats_api_free(conn);
	nats_resume(conn);
}

static void on_queue_result(const struct nats_request *r, const struct rp_queue_result *result);
static void attempt(struct nats_call *call);

/*
 * Sends a command with the body `head` and `filter` to a queue. on_queue_result() continues the
 * call.
 */
static void submit(struct nats_call *call, enum rp_queue_command type, const char *queue,
	struct rp_span head, const char *filter)
{
	nats_submit(call->conn, &(struct nats_command){
					.type = type,
					.queue = nats_span(queue),
					.hash = rp_queue_hash(queue, strlen(queue)),
					.head = head,
					.rest = nats_span(filter),
					.done = on_queue_result,
					.result_cost = RP_COST_SLOW_ITEM,
				});
}

static void submit_stat(struct nats_call *call, const json_t *part)
{
	const json_t *filter_bytes = json_array_get(part, UNCOUNTED_FILTER_BYTES);
	const struct rp_queue_stat stat = {
		.filter_bytes = (uint32_t)json_integer_value(filter_bytes),
		.wants_copies = json_is_true(json_array_get(part, UNCOUNTED_IS_REPLICATED))};

	submit(call, RP_QUEUE_STAT, json_string_value(json_array_get(part, UNCOUNTED_QUEUE)),
		SPAN_OF(stat), json_string_value(json_array_get(part, UNCOUNTED_SELECTION)));
}

/* Returns the part of the response that is counted next, or NULL. */
static json_t *last_uncounted(const struct nats_call *call)
{
	return json_array_get(call->uncounted, json_array_size(call->uncounted) - 1);
}

static void start_write(struct nats_call *call)
{
	struct rp_nats *nats = call->nats;

	call->write.version = nats->definitions.catalog->version;
	call->write.author = call->conn ? call->actor : NULL;
	/* Other changes wait for this one, so that they do not fail as out of date. */
	nats_set_writing(nats, /* is_writing= */ true);
	nats->config.write(nats->config.ctx, &call->write);
}

static bool has_steps_left(const struct nats_call *call)
{
	return json_array_size(call->unencoded) > 0 || json_array_size(call->undescribed) > 0;
}

/*
 * Starts the next piece of a call's remaining work: the write of definitions, the step `then`, the
 * removal or purge of the queue, the counts, and the steps of a list. Each completion calls this
 * function again. When nothing is left, the response is sent and the call is freed.
 */
static void advance(struct nats_call *call)
{
	const json_t *part = last_uncounted(call);

	if (call->write.count > 0) {
		start_write(call);
	} else if (call->then) {
		bool success = call->then(call);

		call->then = NULL;
		if (success)
			advance(call);
		else
			finish(call, /* success= */ false);
	} else if (call->removes) {
		submit(call, RP_QUEUE_REMOVE, call->stream, (struct rp_span){0}, "");
	} else if (call->purges) {
		submit(call, RP_QUEUE_PURGE, call->stream, SPAN_OF(call->range),
			nats_string(call->request, "filter"));
	} else if (part && call->conn->state != CONN_CLOSED) {
		submit_stat(call, part);
	} else if (has_steps_left(call) && call->conn->state != CONN_CLOSED) {
		/* The counts of many lists can arrive together, and results have no budget. */
		nats_timer_set(call->nats, &call->step, NEXT_ITERATION_NS);
	} else {
		finish(call, /* success= */ true);
	}
}

static void on_step(struct nats_timer *timer)
{
	struct nats_call *call = RP_CONTAINER_OF(timer, struct nats_call, step);

	if (json_array_size(call->unencoded) == 0) {
		api_describe_next_stream(call);
		advance(call);
		return;
	}
	do {
		api_encode_next_item(call);
	} while (call->nats->budget > 0 && json_array_size(call->unencoded) > 0);
	advance(call);
}

/*
 * A replicated queue that nobody uses has neither a dispatcher nor copies, which a monitoring tool
 * would report as an outage. An import without messages makes the cluster create the queue.
 */
static void start_queue(struct nats_call *call, json_t *part)
{
	static const struct rp_queue_import nothing;

	json_array_set_new(part, UNCOUNTED_MAY_START, json_false());
	submit(call, RP_QUEUE_IMPORT, json_string_value(json_array_get(part, UNCOUNTED_QUEUE)),
		SPAN_OF(nothing), "");
}

/* Completes the last uncounted part of the response with the result of RP_QUEUE_STAT. */
static void on_counted(struct nats_call *call, const struct rp_queue_result *result)
{
	const struct rp_nats *nats = call->nats;
	json_t *part = last_uncounted(call);
	json_t *info = json_array_get(part, UNCOUNTED_INFO);
	bool may_start = json_is_true(json_array_get(part, UNCOUNTED_MAY_START));
	bool exists = result->data.length >= sizeof(struct rp_queue_counts);
	bool has_copies = nats->settings.replicas_max > 0;
	struct rp_queue_counts stat = {0};
	struct rp_span copies = {0};

	/* The part stays on the list, and is counted again once the queue exists. */
	if (!exists && may_start && call->starts_queues) {
		start_queue(call, part);
		return;
	}
	/* The statistics are followed by the states of the queue's copies. */
	if (exists) {
		memcpy(&stat, result->data.data, sizeof(stat));
		copies.data = result->data.data + sizeof(stat);
		copies.length = result->data.length - sizeof(stat);
	}
	api_fill_counts(nats, info, &stat);
	if (has_copies)
		json_object_set_new(info, "cluster",
			nats_report_cluster(nats, exists ? result->node : 0, copies));
	json_array_remove(call->uncounted, json_array_size(call->uncounted) - 1);
	advance(call);
}

/* A step for nats_call.then that fails with the error that the call already has. */
static bool report_error(struct nats_call *call)
{
	return false;
}

/* Fails a call with its error. A stream whose queue could not be removed takes messages again. */
static void give_up(struct nats_call *call)
{
	if (call->removes && api_is_marked(call))
		api_change_mark(call, /* marks= */ false);
	call->removes = false;
	call->then = report_error;
	advance(call);
}

static void on_removed(struct nats_call *call)
{
	/* After the first removal, api_stream_delete() runs again and deletes the definition. */
	if (!call->has_removed) {
		call->has_removed = true;
		attempt(call);
		return;
	}
	call->removes = false;
	advance(call);
}

static void on_purged(struct nats_call *call, const struct rp_queue_result *result)
{
	call->purged += result->changed;
	nats_set_number(call->response, "purged", call->purged);
	/* The queue purges in bounded steps, and returns the range that is left, if any. */
	call->purges = result->data.length == sizeof(call->range);
	if (call->purges)
		memcpy(&call->range, result->data.data, sizeof(call->range));
	advance(call);
}

/* Continues a call with the result of the command that advance() has submitted. */
static void on_queue_result(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct nats_call *call = r->conn->jetstream.call;

	/* A queue that cannot start is reported without a leader, and so are the later ones. */
	if (r->command.type == RP_QUEUE_IMPORT) {
		call->starts_queues = result->status == RP_Q_OK;
		advance(call);
		return;
	}
	/* A queue that nobody has used yet does not exist, and counts as empty. */
	if (result->status != RP_Q_OK && result->status != RP_Q_NOT_FOUND) {
		nats_fail(&call->error, ERROR_UNAVAILABLE, "ringpost: queue %.*s: %s",
			SPAN_ARGS(r->command.queue), rp_qstatus_text(result->status));
		give_up(call);
		return;
	}
	if (r->command.type == RP_QUEUE_STAT)
		on_counted(call, result);
	else if (r->command.type == RP_QUEUE_REMOVE)
		on_removed(call);
	else
		on_purged(call, result);
}

/* Logs who deletes or purges a stream. */
static void audit(const struct nats_call *call)
{
	const char *filter = nats_string(call->request, "filter");

	rp_audit(call->actor, "%s the NATS stream \"%s\"%s%s", call->removes ? "delete" : "purge",
		call->stream, filter[0] ? " of the subjects " : "", filter);
}

/* Works out the response and the remaining work, without changing a queue or a definition. */
static bool plan(struct nats_call *call)
{
	json_decref(call->response);
	call->response = NULL;
	call->then = NULL;
	json_array_clear(call->uncounted);
	call->range = (struct rp_queue_purge){/* first_id= */ 0, /* end_id= */ UINT64_MAX};
	return call->method->run(call);
}

static void carry_out(struct nats_call *call)
{
	bool starts_deletion = call->removes && !call->has_removed && call->attempts == 0;

	if (call->purges || starts_deletion)
		audit(call);
	advance(call);
}

/* Plans a call anew against the present definitions, and carries the plan out. */
static void attempt(struct nats_call *call)
{
	if (plan(call))
		carry_out(call);
	else
		finish(call, /* success= */ false);
}

void nats_api_expire(struct rp_nats *nats)
{
	const struct nats_definition *d = nats_presence_next_expired(nats);
	struct nats_call *call;

	if (!d)
		return;
	call = rp_malloc(sizeof(*call));
	*call = (struct nats_call){.nats = nats};
	nats->jetstream.expiring = call;
	api_change_add(call, d->key, /* record= */ NULL);
	start_write(call);
}

void nats_api_expiry_free(struct rp_nats *nats)
{
	if (nats->jetstream.expiring)
		api_changes_free(nats->jetstream.expiring);
	free(nats->jetstream.expiring);
	nats->jetstream.expiring = NULL;
}

/* An attempt checks permissions, which a closed connection lacks. A deletion is past its checks. */
static bool may_attempt_again(const struct nats_call *call)
{
	return call->attempts < ATTEMPTS_MAX && (call->conn->client.rights || call->has_removed);
}

/*
 * Continues a call whose write has met a newer catalog or a queue's record, and has changed
 * nothing.
 */
static void on_write_stale(struct nats_call *call)
{
	call->attempts++;
	if (may_attempt_again(call)) {
		attempt(call);
		return;
	}
	nats_fail(&call->error, ERROR_UNAVAILABLE,
		"ringpost: the definition was not stored: other clients keep changing "
		"definitions; retry");
	finish(call, /* success= */ false);
}

/* Continues a call whose write was refused, or has an unknown outcome. */
static void on_write_failed(struct nats_call *call, int rc, const char *reason)
{
	bool was_mark = call->removes && !call->has_removed;

	/* A node that is slow to confirm the mark must not prevent the deletion. */
	if (was_mark && api_is_marked(call)) {
		advance(call);
		return;
	}
	/* Nor must a store that refuses the mark; see api_stream_delete(). */
	if (was_mark && rc == -EPERM) {
		call->lacks_mark = true;
		advance(call);
		return;
	}
	/* A reason with this prefix is a complete error text already. */
	if (rp_span_starts_with(nats_span(reason), "ringpost: "))
		nats_fail(&call->error, ERROR_UNAVAILABLE, "%s", reason);
	else
		nats_fail(&call->error, ERROR_UNAVAILABLE,
			"ringpost: the definition was not stored: %s", reason);
	finish(call, /* success= */ false);
}

void rp_nats_write_done(struct rp_nats_write *write, int rc, const char *reason)
{
	struct nats_call *call = RP_CONTAINER_OF(write, struct nats_call, write);

	nats_set_writing(call->nats, /* is_writing= */ false);
	api_changes_free(call);
	if (rc == -EEXIST)
		call->has_gone_to_disk = true;
	/* A failed deletion of an inactive consumer is repeated by nats_presence_next_expired(). */
	if (!call->conn)
		nats_api_expiry_free(call->nats);
	else if (rc == 0)
		advance(call);
	else if (rc == -ESTALE || rc == -EEXIST)
		on_write_stale(call);
	else
		on_write_failed(call, rc, reason);
}

/* Removes the method from a subject, and leaves the names. Returns NULL for an unknown method. */
static const struct method *take_method(struct rp_span *subject)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(methods); i++) {
		struct rp_span rest = *subject;
		bool matches;

		if (!nats_skip(&rest, nats_span(methods[i].subject)))
			continue;
		if (methods[i].names == 0)
			matches = rest.length == 0;
		else
			matches = nats_skip(&rest, SPAN("."));
		if (matches) {
			*subject = rest;
			return &methods[i];
		}
	}
	return NULL;
}

/* Finds the method of a subject, and reads the names that follow the method. */
static bool parse_subject(struct nats_call *call, struct rp_span subject)
{
	char *names[] = {call->stream, call->consumer};
	unsigned count = 0;
	bool has_surplus, allows_surplus;

	call->method = take_method(&subject);
	if (!call->method)
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: $JS.API.%.*s is not supported; Ringpost serves only work-queue streams "
			"and their consumers",
			(int)RP_MIN(subject.length, 128u), subject.data);
	if (call->method->names == 0)
		return true;
	for (; subject.data && count < RP_ARRAY_SIZE(names); count++) {
		struct rp_span name = rp_subject_cut(&subject, '.');

		if (!nats_name_is_valid(name))
			return nats_fail(&call->error, ERROR_BAD_REQUEST,
				"ringpost: a name must have at most 255 ASCII characters, without white "
				"space and without . * > / \\ \"");
		memcpy(names[count], name.data, name.length);
		names[count][name.length] = '\0';
	}
	has_surplus = count > call->method->names || subject.length > 0;
	/*
	 * A new consumer's name and filter may follow the stream. The request repeats the filter.
	 */
	allows_surplus = call->method->run == api_consumer_create;
	if (count < call->method->names || (has_surplus && !allows_surplus))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: the subject of %s needs %u names", call->method->subject,
			call->method->names);
	return true;
}

/* Checks the client's permission for the call's method, and parses the body. */
static bool parse_request(struct nats_call *call, struct rp_span body)
{
	const char *why =
		api_check_access(call->conn, nats_span(call->stream), call->method->access);
	json_error_t error = {.text = "the request is not an object"};

	if (why) {
		call->nats->counters.denials++;
		return nats_fail(&call->error, ERROR_DENIED, "stream %s: %s", call->stream, why);
	}
	if (body.length > REQUEST_BYTES_MAX)
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: an API request has at most %d bytes; shorten the description and metadata",
			REQUEST_BYTES_MAX);
	/* nats-server ignores the body of a request for the account, and async-nats sends "[]". */
	if (body.length == 0 || rp_span_equal(body, SPAN("null")) ||
		call->method->run == api_account_info)
		body = SPAN("{}");
	call->nats->budget -= nats_definition_cost(body.length);
	call->request = json_loadb((const char *)body.data, body.length, 0, &error);
	/* The connection pays for the parsed request until nats_api_free(). */
	call->charged_bytes += JSON_MEMORY_FACTOR * body.length;
	nats_charge(call->conn, JSON_MEMORY_FACTOR * (int64_t)body.length);
	if (!json_is_object(call->request))
		return nats_fail(&call->error, ERROR_JSON, "invalid JSON: %s", error.text);
	return true;
}

/* Parses and plans a new call. Returns false with an error. */
static bool prepare(struct nats_call *call, const struct nats_api_request *request)
{
	if (!parse_subject(call, request->subject))
		return false;
	if (!parse_request(call, request->body))
		return false;
	return plan(call);
}

bool nats_api(struct rp_nats_conn *conn, const struct nats_api_request *request, bool may_write)
{
	const char *user = rp_rights_user(conn->client.rights);
	struct nats_call *call = rp_malloc(sizeof(*call));
	bool writes;

	RP_ASSERT(!conn->jetstream.call);
	*call = (struct nats_call){.nats = conn->nats,
		.conn = conn,
		.reply = request->reply,
		.uncounted = json_array(),
		.undescribed = json_array(),
		.charged_bytes = sizeof(*call)};
	rp_audit_actor(call->actor, user[0] ? user : NULL, conn->client.address);
	nats_timer_init(&call->step, conn->work.turns, on_step);
	conn->jetstream.call = call;
	nats_charge(conn, sizeof(*call));
	if (!prepare(call, request)) {
		finish(call, /* success= */ false);
		return true;
	}
	/* The removal of a queue is followed by the deletion of its definition. */
	writes = call->write.count > 0 || call->removes;
	/*
	 * The plan has changed nothing, so the caller can repeat the request at its turn to write.
	 */
	if (writes && !may_write) {
		nats_api_free(conn);
		return false;
	}
	carry_out(call);
	return true;
}
