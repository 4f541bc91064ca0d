/* SPDX-License-Identifier: Apache-2.0 */

/* Answers JetStream API requests. See api_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <api/auth/audit.h>
#include <api/nats/core/access_priv.h>
#include <api/nats/jetstream/api_priv.h>
#include <api/nats/definitions/catalog_priv.h>
#include <api/nats/definitions/presence_priv.h>
#include <api/nats/jetstream/report_priv.h>
#include <api/nats/conn/request_priv.h>
#include <api/nats/core/route_priv.h>
#include <api/nats/definitions/stream_priv.h>
#include <base/util/alloc.h>
#include <base/util/glob.h>
#include <model/key.h>

#define REQUEST_BYTES_MAX 8192
#define NAMES_PAGE 1024
#define LIST_PAGE 64
/* How often a request starts again because another shard or node has changed the definitions. */
#define ATTEMPTS_MAX 64

#define ERROR_NO_STREAM 404, 10059, "stream not found"
#define ERROR_NO_CONSUMER 404, 10014, "consumer not found"
#define TIME_UNKNOWN "0001-01-01T00:00:00Z"

/* What a client must be permitted to do with the queue. */
enum access {
	ACCESS_NONE,
	ACCESS_SEE,	/* Publish, consume, or read the queue's record. */
	ACCESS_CONSUME, /* Consume. */
	ACCESS_DEFINE,	/* Write the queue's record. */
	ACCESS_EMPTY,	/* Write the queue's record, and consume. */
};

struct method {
	const char *subject;
	const char *response;
	unsigned names; /* The number of names that must follow the subject. */
	enum access access;
	/* Prepares the call's response and remaining work, or returns false with an error. */
	bool (*run)(struct nats_call *call);
};

struct nats_call {
	struct rp_nats *nats;
	struct rp_nats_conn *conn; /* NULL for the deletion of an inactive consumer. */
	const struct method *method;
	struct nats_reply reply;
	char stream[RP_NAME_BYTES_MAX + 1], consumer[RP_NAME_BYTES_MAX + 1];
	struct nats_definition *found; /* The last result of find_stream(). */
	json_t *request, *response;
	struct nats_error error;
	unsigned attempts;
	size_t charged_bytes;

	/* The work that remains before the response is complete. */
	struct rp_nats_write write;
	bool (*then)(struct nats_call *call); /* Runs after the write, like method.run(). */
	bool purges;
	bool removes, has_removed, lacks_mark; /* See stream_delete(). */
	struct rp_queue_purge range;
	uint64_t purged;
	/* The parts of the response that need a count of messages; see count_later(). */
	json_t *uncounted;
	bool starts_queues; /* See start_queue(). */
};

/* ---- Helpers ---- */

static struct rp_nats *nats_of(const struct nats_call *call)
{
	return call->nats;
}

static void set_number(json_t *object, const char *name, uint64_t value)
{
	json_object_set_new(object, name, json_integer((json_int_t)value));
}

static const char *check_access(struct rp_nats_conn *conn, struct rp_span queue, enum access access)
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_span none = {0};
	struct rp_span record = {text, (size_t)rp_route_key_dispatcher(queue, text, sizeof(text))};
	const char *why = rp_rights_check_queue(conn->rights, queue);

	if (access == ACCESS_SEE)
		return rp_rights_check(conn->rights, false, record, none) &&
				       rp_rights_check_publish(conn->rights, queue, none)
			       ? nats_check_consume(conn, queue)
			       : NULL;
	if (!why && access >= ACCESS_DEFINE)
		why = rp_rights_check(conn->rights, true, record, none);
	if (!why && access == ACCESS_CONSUME)
		why = rp_rights_check_consume(conn->rights, queue, conn->uuid);
	if (!why && access == ACCESS_EMPTY)
		why = nats_check_consume(conn, queue);
	return why;
}

static struct nats_definition *find_stream(struct nats_call *call)
{
	nats_definition_free(nats_of(call), call->found);
	call->found = nats_catalog_stream(nats_of(call), nats_span(call->stream));
	if (!call->found)
		nats_fail(&call->error, ERROR_NO_STREAM);
	return call->found;
}

#define KEY_SIZE NATS_KEY_BYTES

static struct nats_definition *find_consumer(struct nats_call *call, char key[KEY_SIZE])
{
	struct nats_definition *d;

	snprintf(key, KEY_SIZE, "%s.%s", call->stream, call->consumer);
	d = nats_catalog_find(nats_of(call), nats_span(key));
	if (!d)
		nats_fail(&call->error, ERROR_NO_CONSUMER);
	return d;
}

/* Adds a change to the call's write. A NULL `record` deletes the definition. */
static void change_add(struct nats_call *call, const char *key, const json_t *record)
{
	struct rp_nats_write *w = &call->write;

	/* The array doubles whenever its size reaches a power of two. */
	if ((w->count & (w->count - 1)) == 0)
		w->changes = reallocarray(w->changes, 2 * w->count + 1, sizeof(w->changes[0]));
	RP_ASSERT(w->changes != NULL);
	w->changes[w->count++] = (struct rp_nats_change){
		nats_path_of(nats_span(key)),
		record ? json_dumps(record, JSON_COMPACT) : NULL,
	};
}

static void changes_free(struct nats_call *call)
{
	for (uint32_t i = 0; i < call->write.count; i++) {
		free(call->write.changes[i].path);
		free(call->write.changes[i].value);
	}
	free(call->write.changes);
	call->write = (struct rp_nats_write){0};
}

static void delete_consumers(struct nats_call *call)
{
	char all[KEY_SIZE];

	snprintf(all, sizeof(all), "%s.", call->stream);
	change_add(call, all, NULL);
}

/* Returns a new record with `config`, and writes the record unless `old` has that configuration. */
static json_t *define(
	struct nats_call *call, const char *key, const struct nats_definition *old, json_t *config)
{
	json_t *record = json_pack("{s:o,s:O}", "created",
		old ? json_string(nats_string(old->record, "created"))
		    : nats_time_json(nats_of(call), 0),
		"config", config);

	if (!old || !json_equal(old->config, config))
		change_add(call, key, record);
	return record;
}

static bool has_room(struct nats_call *call, int err_code)
{
	const struct rp_nats *nats = nats_of(call);

	return nats->definition_count < nats->settings.definitions_max ||
	       nats_fail(&call->error, 400, err_code,
		       "ringpost: the maximum of %u streams and consumers is reached; delete some or "
		       "raise nats.definitions",
		       nats->settings.definitions_max);
}

/* ---- Descriptions ---- */

/* The items of an entry in nats_call.uncounted. */
enum uncounted_item {
	UNCOUNTED_QUEUE,
	UNCOUNTED_SELECTION, /* The body of RP_QUEUE_STAT. */
	UNCOUNTED_INFO,
	UNCOUNTED_MAY_START, /* True for a replicated stream, until start_queue() has been tried. */
};

static bool is_replicated(const json_t *stream_config)
{
	return nats_positive(stream_config, "num_replicas") > 1;
}

/* Leaves the counts and the copies in `info` to the queue's dispatcher. */
static void count_later(struct nats_call *call, const char *queue, const char *filter,
	const char *group, const json_t *stream_config, json_t *info)
{
	bool replicated = is_replicated(stream_config);
	json_t *selection =
		json_sprintf("%s;%s%s", filter, group, replicated ? RP_QUEUE_STAT_COPIES : "");

	json_array_append_new(
		call->uncounted, json_pack("[s,o,O,b]", queue, selection, info, replicated));
}

static json_t *describe_stream(struct nats_call *call, const json_t *record, const char *name)
{
	json_t *info = json_copy((json_t *)record), *state = json_object();
	uint32_t consumers = 0;

	if (rp_catalog_find(nats_of(call)->catalog, nats_span(name)))
		nats_catalog_consumers(nats_of(call), nats_span(name), &consumers);
	set_number(state, "consumer_count", consumers);
	json_object_set_new(info, "state", state);
	json_object_set_new(info, "ts", nats_time_json(nats_of(call), 0));
	count_later(call, name, "", "", json_object_get(record, "config"), info);
	return info;
}

/* `d` is the consumer's present definition, or NULL for a new one. find_stream() has succeeded. */
static json_t *describe_consumer(
	struct nats_call *call, const json_t *record, const struct nats_definition *d)
{
	const json_t *config = json_object_get(record, "config");
	json_t *info = json_copy((json_t *)record);
	char *filter = nats_consumer_filter(config), group[RP_NAME_BYTES_MAX + 1];
	const struct rp_list *n;
	uint64_t waiting = 0;

	if (d && nats_is_push(d)) {
		if (nats_is_present(nats_of(call), d))
			json_object_set_new(info, "push_bound", json_true());
	} else if (d) {
		rp_list_foreach (n, &d->groups)
			waiting += rp_list_entry(n, struct nats_group, by_definition)->pull_count;
	}
	json_object_set_new(info, "stream_name", json_string(call->stream));
	json_object_set(info, "name", json_object_get(config, "name"));
	json_object_set_new(info, "ts", nats_time_json(nats_of(call), 0));
	set_number(info, "num_waiting", waiting);
	nats_group_name(group, nats_span(nats_string(config, "name")));
	count_later(call, call->stream, filter, group, call->found->config, info);
	free(filter);
	return info;
}

static void fill_counts(const struct rp_nats *nats, json_t *info, const struct rp_queue_stat *stat)
{
	uint64_t last = RP_MAX(rp_route_idx_sequence(stat->next_id), 1u) - 1;
	uint64_t first = stat->first_id ? rp_route_idx_sequence(stat->first_id) : last + (last > 0);
	json_t *state = json_object_get(info, "state");

	if (state) {
		set_number(state, "messages", stat->depth);
		set_number(state, "bytes", stat->bytes);
		set_number(state, "first_seq", first);
		set_number(state, "last_seq", last);
		json_object_set_new(state, "first_ts",
			stat->first_id ? nats_time_json(nats, stat->first_age_ns)
				       : json_string(TIME_UNKNOWN));
		json_object_set_new(state, "last_ts", json_string(TIME_UNKNOWN));
		return;
	}
	set_number(info, "num_pending", stat->undelivered);
	set_number(info, "num_ack_pending", stat->delivered);
	set_number(info, "num_redelivered", stat->redelivered);
	json_object_set_new(info, "delivered",
		json_pack("{s:i,s:I}", "consumer_seq", 0, "stream_seq",
			(json_int_t)(last - RP_MIN(last, stat->undelivered))));
	json_object_set_new(info, "ack_floor",
		json_pack("{s:i,s:I}", "consumer_seq", 0, "stream_seq",
			(json_int_t)(first - (first > 0))));
}

/* ---- Streams ---- */

static bool account_info(struct nats_call *call)
{
	call->response = nats_report_account(nats_of(call));
	return true;
}

static bool has_subject(const struct nats_definition *d, struct rp_span pattern)
{
	for (uint32_t i = 0; i < d->subject_count; i++) {
		if (rp_subject_overlaps(d->subjects[i].text, pattern))
			return true;
	}
	return false;
}

/* Checks the permission for the subjects that a stream gains, and then looks for overlaps. */
static bool check_subjects(
	struct nats_call *call, const struct rp_definition *old, const json_t *subjects)
{
	struct nats_conflicts conflicts = {nats_of(call)->catalog, old, NATS_CONFLICTS_WORK};
	uint8_t list[SUBJECTS_PER_STREAM_MAX * (SUBJECT_BYTES_MAX + 1)], *end = list;

	for (size_t i = 0; i < json_array_size(subjects); i++) {
		struct rp_span subject = nats_span(json_string_value(json_array_get(subjects, i)));
		const char *why = rp_rights_check_capture(call->conn->rights, subject);

		if (why && !rp_definition_lists_subject(old ? old->subjects : NULL, subject)) {
			nats_of(call)->counters.denials++;
			return nats_fail(&call->error, ERROR_DENIED,
				"subject %.128s: %s; a stream needs read and write permission on "
				"/nats/SUBJECT, unless the subject starts with the stream's name",
				subject.data, why);
		}
		end = rp_span_write(end, subject);
		*end++ = ' ';
	}
	if (end == list)
		return true;
	end[-1] = '\0';
	return nats_check_routes(
		&conflicts, nats_span(call->stream), (const char *)list, &call->error);
}

/* `changes` is true if the call would change an option that has an effect. */
static bool stream_is_acceptable(struct nats_call *call, const struct nats_definition *old,
	json_t *config, bool update, bool changes)
{
	static const char *const denials[] = {"deny_purge", "deny_delete"};
	bool is_file = strcmp(nats_string(config, "storage"), "file") == 0;
	bool exists = old && old->subject_count > 0;
	const struct rp_definition *own =
		rp_catalog_find(nats_of(call)->catalog, nats_span(call->stream));
	const char *why;

	if (!changes)
		return true;
	if ((is_file || nats_positive(config, "num_replicas") > 1) &&
		(why = rp_rights_check_durable(call->conn->rights, nats_span(call->stream))))
		return nats_fail(&call->error, 500, 10052, "%s", why);
	if (exists && !update)
		return nats_fail(&call->error, 400, 10058,
			"stream name already in use with a different configuration");
	/* A pattern or a policy may have put a stream on disk that asks for memory. */
	if (update && (is_file ? exists && strcmp(nats_string(old->config, "storage"), "file") != 0
			       : own->policy.durability == RP_QUEUE_DISK))
		return nats_fail(&call->error, 500, 10052,
			"stream configuration update can not change storage type");
	for (size_t i = 0; old && i < RP_ARRAY_SIZE(denials); i++) {
		if (json_is_true(json_object_get(old->config, denials[i])) &&
			!json_is_true(json_object_get(config, denials[i])))
			return nats_fail(&call->error, 500, 10052,
				"stream configuration update can not cancel %s", denials[i]);
	}
	return (exists || has_room(call, 10027)) &&
	       check_subjects(call, own, json_object_get(config, "subjects"));
}

static bool stream_describe(struct nats_call *call)
{
	const struct nats_definition *d = find_stream(call);

	if (d)
		call->response = describe_stream(call, d->record, d->key);
	return d;
}

/* Returns true if the option nats.as_workqueue lists the call's stream. */
static bool is_listed_as_workqueue(const struct nats_call *call)
{
	for (const char *p = nats_of(call)->settings.as_workqueue; *p; p += strlen(p) + 1) {
		if (rp_glob_match(p, call->stream, strlen(call->stream)))
			return true;
	}
	return false;
}

/* Applies nats.as_workqueue to the call's request. Returns true if the retention was changed. */
static bool convert_retention(struct nats_call *call)
{
	const char *retention = nats_string(call->request, "retention");

	if ((retention[0] && strcmp(retention, "limits") != 0 &&
		    strcmp(retention, "interest") != 0) ||
		!is_listed_as_workqueue(call))
		return false;
	json_object_set_new(call->request, "retention", json_string("workqueue"));
	return true;
}

static bool stream_define(struct nats_call *call, bool update)
{
	struct rp_nats *nats = nats_of(call);
	const struct rp_span queue = nats_span(call->stream);
	const struct nats_definition *old = find_stream(call);
	const char *name = nats_string(call->request, "name");
	struct nats_stream_change change = {.replicas_max = nats->settings.replicas_max,
		.in_force = nats->config.policy(nats->config.ctx, queue),
		.old = old ? rp_catalog_find(nats->catalog, queue) : NULL,
		.is_new = !old || (!update && old->subject_count == 0)};
	enum nats_stream_difference difference;
	json_t *value;
	bool acceptable;
	bool converted = convert_retention(call);

	if (name[0] && strcmp(name, call->stream) != 0)
		return nats_fail(
			&call->error, 400, 10056, "stream name in subject does not match request");
	if (update && !old)
		return false;
	if (old && old->is_being_removed)
		return nats_fail(&call->error, ERROR_UNAVAILABLE,
			"ringpost: the stream is being deleted; retry, or delete the stream again if its deletion has failed");
	if (strchr(call->stream, '?'))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: a '?' makes the name of a stream a pattern; use another name");
	change.config = nats_stream_config(
		call->request, call->stream, nats->settings.replicas_max, &call->error);
	if (!change.config)
		return false;
	if (update && old->subject_count == 0 &&
		nats_is_unset(json_object_get(call->request, "subjects")))
		json_object_del(change.config, "subjects");
	value = nats_stream_definition(&change, nats_time_json(nats, 0), &difference);
	acceptable = stream_is_acceptable(
		call, old, change.config, update, difference == NATS_STREAM_DIFFERS);
	if (acceptable && !old && nats->settings.replicas_max == 0 &&
		strcmp(nats_string(call->request, "storage"), "memory") != 0)
		NATS_WARN(nats,
			"%s did not ask for memory storage, but stream %s is kept in memory and loses its "
			"messages if its node crashes; set data_dir, or set the stream's storage to memory",
			call->conn->address, call->stream);
	if (acceptable && change.is_new && converted)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"nats: %s did not ask for work-queue retention, but nats.as_workqueue makes "
			"stream %s a work queue, from which an ack removes a message",
			call->conn->address, call->stream);
	/* Consumers may be left over from a definition that an etcd client has deleted. */
	if (acceptable && !old)
		delete_consumers(call);
	if (acceptable && difference != NATS_STREAM_SAME)
		change_add(call, call->stream, value);
	/* The response has the values in force, which are known after the write. */
	call->then = stream_describe;
	json_decref(value);
	json_decref(change.config);
	return acceptable;
}

static bool stream_create(struct nats_call *call)
{
	return stream_define(call, false);
}

static bool stream_update(struct nats_call *call)
{
	return stream_define(call, true);
}

static bool stream_info(struct nats_call *call)
{
	call->starts_queues = true;
	if (!stream_describe(call))
		return false;
	if (!nats_is_unset(json_object_get(call->request, "subjects_filter")))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: counts by subject are not supported; leave subjects_filter unset");
	return true;
}

/* Returns true if the call's stream exists, and has the mark of a removal. */
static bool is_marked(const struct nats_call *call)
{
	const struct rp_definition *d =
		rp_catalog_find(nats_of(call)->catalog, nats_span(call->stream));

	return d && d->policy.is_being_removed;
}

/* Adds a change that sets or clears the mark of a removal. The stream must exist. */
static void change_mark(struct nats_call *call, bool marks)
{
	const struct rp_definition *d =
		rp_catalog_find(nats_of(call)->catalog, nats_span(call->stream));
	json_t *value = json_loads(d->value, 0, NULL);

	if (marks)
		json_object_set_new(value, RP_DEFINITION_REMOVING, json_true());
	else
		json_object_del(value, RP_DEFINITION_REMOVING);
	change_add(call, call->stream, value);
	json_decref(value);
}

/*
 * A deletion marks the definition, which stops the publishes on all nodes, and removes the queue.
 * The function then runs again, and deletes the definition. If the mark has gone meanwhile, the
 * stream may have new messages, and the deletion starts over.
 *
 * A store that refuses the mark, for example because the store is full, must not prevent the
 * deletion. A second removal then takes the messages that were published after the first.
 */
static bool stream_delete(struct nats_call *call)
{
	if (!find_stream(call))
		return false;
	json_object_clear(call->request);
	call->has_removed &= call->lacks_mark || is_marked(call);
	if (!call->has_removed) {
		call->removes = true;
		change_mark(call, true);
		return true;
	}
	call->removes = call->lacks_mark;
	delete_consumers(call);
	change_add(call, call->stream, NULL);
	call->response = json_pack("{s:b}", "success", true);
	return true;
}

static bool stream_purge(struct nats_call *call)
{
	struct rp_span filter = nats_span(nats_string(call->request, "filter"));
	const struct nats_definition *d = find_stream(call);

	if (!d)
		return false;
	if (json_is_true(json_object_get(d->config, "deny_purge")))
		return nats_fail(&call->error, 500, 10110, "stream purge not permitted");
	if (nats_positive(call->request, "seq") || nats_positive(call->request, "keep"))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: a purge with seq or keep is not supported; purge by subject or purge all");
	if (filter.length > SUBJECT_BYTES_MAX ||
		(filter.length && !rp_subject_is_valid(filter, true)))
		return nats_fail(&call->error, ERROR_BAD_REQUEST, "invalid filter subject");
	call->purges = true;
	call->response = json_pack("{s:b,s:i}", "success", true, "purged", 0);
	return true;
}

/* Lists the streams, or the consumers of the call's stream, by name or with their descriptions. */
static bool list(struct nats_call *call, bool describe)
{
	struct rp_span subject = nats_span(nats_string(call->request, "subject"));
	uint64_t offset = nats_positive(call->request, "offset"), total = 0;
	uint64_t limit = describe ? LIST_PAGE : NAMES_PAGE;
	const struct rp_nats *nats = nats_of(call);
	uint32_t first = 0, count = nats->definition_count;
	bool streams = !call->stream[0];
	json_t *items;

	if (!streams && !find_stream(call))
		return false;
	if (!streams)
		first = nats_catalog_consumers(nats, nats_span(call->stream), &count);
	subject.length = RP_MIN(subject.length, SUBJECT_BYTES_MAX + 1u);
	items = json_array();
	for (uint32_t i = first; i < first + count; i++) {
		const struct nats_definition *d = nats->definitions[i];

		if (streams &&
			(d->consumer.length > 0 || (subject.length && !has_subject(d, subject)) ||
				check_access(call->conn, d->stream, ACCESS_SEE)))
			continue;
		if (total++ < offset || json_array_size(items) == limit)
			continue;
		if (!describe) {
			json_array_append(items, json_object_get(d->config, "name"));
		} else if (streams) {
			struct nats_definition *now = nats_catalog_stream(nats_of(call), d->stream);

			json_array_append_new(items, describe_stream(call, now->record, d->key));
			nats_definition_free(nats_of(call), now);
		} else {
			json_array_append_new(items, describe_consumer(call, d->record, d));
		}
	}
	call->response = json_pack("{s:I,s:I,s:I,s:o}", "total", (json_int_t)total, "offset",
		(json_int_t)RP_MIN(offset, total), "limit", (json_int_t)limit,
		streams ? "streams" : "consumers", items);
	return true;
}

static bool list_names(struct nats_call *call)
{
	return list(call, false);
}

static bool list_descriptions(struct nats_call *call)
{
	call->starts_queues = true;
	return list(call, true);
}

/* ---- Consumers ---- */

/* On a work queue, no two consumers may be able to get the same message. */
static bool check_siblings(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, const json_t *config)
{
	const struct rp_nats *nats = nats_of(call);
	struct nats_conflicts conflicts = {nats->catalog, .work = NATS_CONFLICTS_WORK};
	uint64_t max = nats_positive(stream->config, "max_consumers");
	char key[KEY_SIZE], *filter, *path;
	uint32_t count;
	bool is_unique;

	nats_catalog_consumers(nats, stream->stream, &count);
	if (!old && max && count >= max)
		return nats_fail(&call->error, 400, 10026, "maximum consumers limit reached");
	snprintf(key, sizeof(key), "%s.%s", call->stream, call->consumer);
	path = nats_path_of(nats_span(key));
	filter = nats_consumer_filter(config);
	conflicts.old = rp_catalog_find(nats->catalog, nats_span(path));
	is_unique = nats_check_filters(&conflicts, nats_span(path), filter, &call->error);
	free(filter);
	free(path);
	if (!is_unique)
		return false;
	return old || has_room(call, 10026);
}

/* Checks the options of a consumer that depend on other definitions. */
static bool check_delivery(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, const json_t *config)
{
	static const char *const fixed[] = {"idle_heartbeat", "flow_control"};
	struct rp_span subject = nats_span(nats_string(config, "deliver_subject"));
	const struct nats_pattern *route =
		subject.length > 0 ? nats_catalog_route(nats_of(call), subject) : NULL;
	const char *why;

	/* A push consumer sends its messages, or refusals, to whoever subscribes to the subject. */
	if (subject.length > 0 && !(old && rp_span_equal(old->presence.deliver_subject, subject)) &&
		(why = nats_check_publish(call->conn, subject))) {
		nats_of(call)->counters.denials++;
		return nats_fail(&call->error, ERROR_DENIED, "deliver_subject %.*s: %s",
			SPAN_ARGS(subject), why);
	}
	if (route && rp_span_equal(route->owner->stream, stream->stream))
		return nats_fail(
			&call->error, 400, 10081, "consumer deliver subject forms a cycle");
	if (route)
		return nats_fail(&call->error, 500, 10012,
			"ringpost: a consumer cannot deliver into the stream %s; choose another deliver_subject",
			route->owner->key);
	if (!old)
		return true;
	for (size_t i = 0; i < RP_ARRAY_SIZE(fixed); i++) {
		json_t *a = json_object_get(old->config, fixed[i]),
		       *b = json_object_get(config, fixed[i]);

		if ((a || b) && !json_equal(a, b))
			return nats_fail(
				&call->error, 500, 10012, "%s can not be updated", fixed[i]);
	}
	if (nats_is_push(old) != (subject.length > 0))
		return nats_fail(&call->error, 500, 10012, "can not update %s based",
			nats_is_push(old) ? "push consumer to pull" : "pull consumer to push");
	if (!rp_span_equal(old->presence.deliver_subject, subject) &&
		nats_is_present(nats_of(call), old))
		return nats_fail(&call->error, 400, 10013, "consumer name already in use");
	return true;
}

static bool consumer_store(
	struct nats_call *call, const struct nats_definition *stream, json_t *config)
{
	const char *action = nats_string(call->request, "action");
	const struct nats_definition *old;
	char key[KEY_SIZE];
	json_t *record;
	bool same;

	if (call->consumer[0] && strcmp(call->consumer, nats_string(config, "name")) != 0)
		return nats_fail(&call->error, 400, 10017,
			"consumer name in subject does not match durable name in request");
	snprintf(call->consumer, sizeof(call->consumer), "%s", nats_string(config, "name"));
	old = find_consumer(call, key);
	/* The default of ack_wait must not make the repeated creation of a consumer a conflict. */
	if (old && strcmp(action, "create") == 0 && !nats_positive(old->config, "ack_wait") &&
		!nats_positive(json_object_get(call->request, "config"), "ack_wait"))
		json_object_del(config, "ack_wait");
	/* Version 0.3.0 has stored a num_replicas of 1 as 0. */
	if (old && strcmp(action, "create") == 0 && !nats_positive(old->config, "num_replicas") &&
		nats_positive(config, "num_replicas") == 1)
		set_number(config, "num_replicas", 0);
	same = old && json_equal(old->config, config);
	if (!same && nats_positive(config, "num_replicas") >
			     nats_positive(stream->config, "num_replicas"))
		return nats_fail(&call->error, ERROR_CONSUMER_REPLICAS);
	if (old && !same && strcmp(action, "create") == 0)
		return nats_fail(&call->error, 400, 10148, "consumer already exists");
	if (!old && strcmp(action, "update") == 0)
		return nats_fail(&call->error, 400, 10149, "consumer does not exist");
	if (!same && (!check_delivery(call, stream, old, config) ||
			     !check_siblings(call, stream, old, config)))
		return false;
	record = define(call, key, old, config);
	call->response = describe_consumer(call, record, old);
	json_decref(record);
	return true;
}

/* Gives a consumer without a name the one in the subject, or a random one. */
static void name_consumer(struct nats_call *call, json_t *requested)
{
	const char *durable_name = nats_string(requested, "durable_name");

	/* nats.go may send both names, and expects the one in the subject to win. */
	if (durable_name[0] && strcmp(durable_name, call->consumer) == 0)
		json_object_del(requested, "name");
	if (durable_name[0] || nats_string(requested, "name")[0])
		return;
	json_object_set_new(requested, "name",
		call->consumer[0] ? json_string(call->consumer)
				  : json_sprintf("%016" PRIx64, rp_rand_u64(&nats_of(call)->rand)));
}

/* Tells a client that did not ask for a work queue why the stream has the rules of one. */
static void explain_conversion(struct nats_call *call)
{
	struct nats_error *e = &call->error, plain = *e;

	/* These are the codes of nats-server's rules for work queues. */
	if ((e->err_code == 10084 || (e->err_code >= 10098 && e->err_code <= 10101)) &&
		is_listed_as_workqueue(call))
		nats_fail(e, plain.code, plain.err_code,
			"%s; ringpost: nats.as_workqueue makes this stream a work queue, which gives a "
			"message to one consumer and cannot replay; let all workers share one consumer "
			"with explicit acks",
			plain.text);
}

static bool consumer_create(struct nats_call *call)
{
	json_t *requested = json_object_get(call->request, "config"), *config;
	const struct nats_definition *stream = find_stream(call);
	bool stored;

	if (strcmp(nats_string(call->request, "stream_name"), call->stream) != 0)
		return nats_fail(
			&call->error, 400, 10056, "stream name in subject does not match request");
	if (!json_is_object(requested))
		return nats_fail(&call->error, 400, 10078, "consumer config required");
	if (!stream)
		return false;
	name_consumer(call, requested);
	config = nats_consumer_config(requested, nats_of(call)->settings.ack_wait_ms, &call->error);
	stored = config && consumer_store(call, stream, config);
	json_decref(config);
	if (!stored)
		explain_conversion(call);
	return stored;
}

static bool consumer_info(struct nats_call *call)
{
	char key[KEY_SIZE];
	const struct nats_definition *d = find_stream(call) ? find_consumer(call, key) : NULL;

	if (d)
		call->response = describe_consumer(call, d->record, d);
	return d;
}

static bool consumer_delete(struct nats_call *call)
{
	char key[KEY_SIZE];

	if (!find_stream(call) || !find_consumer(call, key))
		return false;
	change_add(call, key, NULL);
	call->response = json_pack("{s:b}", "success", true);
	return true;
}

/* ---- Advisories ---- */

void rp_nats_on_exhausted(struct rp_nats *nats, struct rp_span stream, struct rp_span consumer,
	uint64_t id, uint32_t deliveries)
{
	uint8_t name[RP_NAME_BYTES_MAX];
	char subject[KEY_SIZE + 64], *text;
	json_t *event;

	for (size_t i = 0; i < consumer.length; i++)
		name[i] = consumer.data[i] == '/' ? ';' : consumer.data[i];
	consumer.data = name;
	if (!nats_name_is_valid(stream) || !nats_name_is_valid(consumer))
		return;
	snprintf(subject, sizeof(subject), "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.%.*s.%.*s",
		SPAN_ARGS(stream), SPAN_ARGS(consumer));
	if (!nats_tree_may_match(&nats->interests.tree, nats_span(subject)))
		return;
	event = json_pack("{s:s,s:o,s:o,s:s%,s:s%,s:I,s:I}", "type",
		"io.nats.jetstream.advisory.v1.max_deliver", "id",
		json_sprintf("%022" PRIX64, rp_rand_u64(&nats->rand)), "timestamp",
		nats_time_json(nats, 0), "stream", stream.data, stream.length, "consumer",
		consumer.data, consumer.length, "stream_seq", (json_int_t)rp_route_idx_sequence(id),
		"deliveries", (json_int_t)deliveries);
	text = json_dumps(event, JSON_COMPACT);
	nats_route_post(nats, nats_span(subject), nats_span(text));
	free(text);
	json_decref(event);
}

/* ---- The course of a call ---- */

static const struct method methods[] = {
	{"INFO", "account_info", 0, ACCESS_NONE, account_info},
	{"STREAM.CREATE", "stream_create", 1, ACCESS_DEFINE, stream_create},
	{"STREAM.UPDATE", "stream_update", 1, ACCESS_DEFINE, stream_update},
	{"STREAM.INFO", "stream_info", 1, ACCESS_SEE, stream_info},
	{"STREAM.DELETE", "stream_delete", 1, ACCESS_EMPTY, stream_delete},
	{"STREAM.PURGE", "stream_purge", 1, ACCESS_EMPTY, stream_purge},
	{"STREAM.NAMES", "stream_names", 0, ACCESS_NONE, list_names},
	{"STREAM.LIST", "stream_list", 0, ACCESS_NONE, list_descriptions},
	{"CONSUMER.CREATE", "consumer_create", 1, ACCESS_CONSUME, consumer_create},
	{"CONSUMER.DURABLE.CREATE", "consumer_create", 2, ACCESS_CONSUME, consumer_create},
	{"CONSUMER.INFO", "consumer_info", 2, ACCESS_SEE, consumer_info},
	{"CONSUMER.DELETE", "consumer_delete", 2, ACCESS_CONSUME, consumer_delete},
	{"CONSUMER.NAMES", "consumer_names", 1, ACCESS_SEE, list_names},
	{"CONSUMER.LIST", "consumer_list", 1, ACCESS_SEE, list_descriptions},
};

void nats_api_free(struct rp_nats_conn *conn)
{
	struct nats_call *call = conn->call;

	if (!call)
		return;
	changes_free(call);
	nats_definition_free(conn->nats, call->found);
	json_decref(call->request);
	json_decref(call->response);
	json_decref(call->uncounted);
	nats_charge(conn, -(int64_t)call->charged_bytes);
	free(call);
	conn->call = NULL;
}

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
	nats_send_json(conn, nats_reply_span(&call->reply), response);
	nats_api_free(conn);
	nats_resume(conn);
}

static void on_queue_result(const struct nats_request *r, const struct rp_queue_result *result);
static void attempt(struct nats_call *call);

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
				});
}

static json_t *last_uncounted(const struct nats_call *call)
{
	return json_array_get(call->uncounted, json_array_size(call->uncounted) - 1);
}

static void start_write(struct nats_call *call)
{
	struct rp_nats *nats = nats_of(call);

	call->write.version = nats->catalog->version;
	/* Other changes wait for this one, so that they do not fail as out of date. */
	nats->lanes[LANE_WRITES].held = true;
	nats->config.write(nats->config.ctx, &call->write);
}

/* Starts the next piece of the remaining work. The call may be freed. */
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
			finish(call, false);
	} else if (call->removes) {
		submit(call, RP_QUEUE_REMOVE, call->stream, (struct rp_span){0}, "");
	} else if (call->purges) {
		submit(call, RP_QUEUE_PURGE, call->stream,
			(struct rp_span){(const uint8_t *)&call->range, sizeof(call->range)},
			nats_string(call->request, "filter"));
	} else if (part && call->conn->state != CONN_CLOSED) {
		submit(call, RP_QUEUE_STAT,
			json_string_value(json_array_get(part, UNCOUNTED_QUEUE)),
			(struct rp_span){0},
			json_string_value(json_array_get(part, UNCOUNTED_SELECTION)));
	} else {
		finish(call, true);
	}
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
		(struct rp_span){(const uint8_t *)&nothing, sizeof(nothing)}, "");
}

/* Completes the last uncounted part of the response with the result of RP_QUEUE_STAT. */
static void on_counted(struct nats_call *call, const struct rp_queue_result *result)
{
	const struct rp_nats *nats = nats_of(call);
	json_t *part = last_uncounted(call);
	json_t *info = json_array_get(part, UNCOUNTED_INFO);
	bool may_start = json_is_true(json_array_get(part, UNCOUNTED_MAY_START));
	bool exists = result->data.length >= sizeof(struct rp_queue_stat);
	bool has_copies = nats->settings.replicas_max > 0;
	struct rp_queue_stat stat = {0};
	struct rp_span copies = {0};

	if (!exists && may_start && call->starts_queues) {
		start_queue(call, part);
		return;
	}
	if (exists) {
		memcpy(&stat, result->data.data, sizeof(stat));
		copies.data = result->data.data + sizeof(stat);
		copies.length = result->data.length - sizeof(stat);
	}
	fill_counts(nats, info, &stat);
	if (has_copies)
		json_object_set_new(info, "cluster",
			nats_report_cluster(nats, exists ? result->node : 0, copies));
	json_array_remove(call->uncounted, json_array_size(call->uncounted) - 1);
	advance(call);
}

static bool report_error(struct nats_call *call)
{
	return false;
}

/* Fails a call with its error. A stream whose queue could not be removed takes messages again. */
static void give_up(struct nats_call *call)
{
	if (call->removes && is_marked(call))
		change_mark(call, false);
	call->removes = false;
	call->then = report_error;
	advance(call);
}

static void on_queue_result(const struct nats_request *r, const struct rp_queue_result *result)
{
	struct nats_call *call = r->conn->call;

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
	if (r->command.type == RP_QUEUE_STAT) {
		on_counted(call, result);
		return;
	}
	if (r->command.type == RP_QUEUE_REMOVE && !call->has_removed) {
		call->has_removed = true;
		attempt(call);
		return;
	}
	if (r->command.type == RP_QUEUE_REMOVE)
		call->removes = false;
	if (r->command.type == RP_QUEUE_PURGE) {
		call->purged += result->count;
		call->purges = result->data.length == sizeof(call->range);
		if (call->purges)
			memcpy(&call->range, result->data.data, sizeof(call->range));
		if (json_object_get(call->response, "purged"))
			set_number(call->response, "purged", call->purged);
	}
	advance(call);
}

/* Logs who deletes or purges a stream. */
static void audit(const struct nats_call *call)
{
	const char *user = rp_rights_user(call->conn->rights);
	const char *filter = nats_string(call->request, "filter");
	char actor[RP_AUDIT_ACTOR_BYTES];

	rp_audit(rp_audit_actor(actor, user[0] ? user : NULL, call->conn->address),
		"%s the NATS stream \"%s\"%s%s", call->removes ? "delete" : "purge", call->stream,
		filter[0] ? " of the subjects " : "", filter);
}

/* Works out the response and the remaining work, without changing a queue or a definition. */
static bool plan(struct nats_call *call)
{
	json_decref(call->response);
	call->response = NULL;
	call->then = NULL;
	json_array_clear(call->uncounted);
	call->range = (struct rp_queue_purge){0, UINT64_MAX};
	return call->method->run(call);
}

static void carry_out(struct nats_call *call)
{
	if (call->purges || (call->removes && !call->has_removed && call->attempts == 0))
		audit(call);
	advance(call);
}

static void attempt(struct nats_call *call)
{
	if (plan(call))
		carry_out(call);
	else
		finish(call, false);
}

void nats_api_expire(struct rp_nats *nats)
{
	const struct nats_definition *d = nats_presence_next_expired(nats);
	struct nats_call *call;

	if (!d)
		return;
	call = nats->expiring = rp_malloc(sizeof(*call));
	*call = (struct nats_call){.nats = nats};
	change_add(call, d->key, NULL);
	start_write(call);
}

void nats_api_expiry_free(struct rp_nats *nats)
{
	if (nats->expiring)
		changes_free(nats->expiring);
	free(nats->expiring);
	nats->expiring = NULL;
}

/* An attempt checks permissions, which a closed connection lacks. A deletion is past its checks. */
static bool may_attempt_again(const struct nats_call *call)
{
	return call->attempts < ATTEMPTS_MAX && (call->conn->rights || call->has_removed);
}

void rp_nats_write_done(struct rp_nats_write *write, int rc, const char *reason)
{
	struct nats_call *call = RP_CONTAINER_OF(write, struct nats_call, write);
	bool was_mark = call->removes && !call->has_removed;
	/* A node that is slow to apply the mark must not prevent the deletion. */
	bool is_marked_unconfirmed = was_mark && rc != -ESTALE && is_marked(call);
	bool is_mark_refused = was_mark && rc == -EPERM && !is_marked_unconfirmed;

	call->lacks_mark |= is_mark_refused;
	nats_of(call)->lanes[LANE_WRITES].held = false;
	changes_free(call);
	call->attempts += rc == -ESTALE;
	if (!call->conn)
		nats_api_expiry_free(nats_of(call));
	else if (rc == 0 || is_marked_unconfirmed || is_mark_refused)
		advance(call);
	else if (rc == -ESTALE && may_attempt_again(call))
		attempt(call);
	else if (rc == -ESTALE)
		finish(call,
			nats_fail(&call->error, ERROR_UNAVAILABLE,
				"ringpost: the definition was not stored: other clients keep changing "
				"definitions; retry"));
	else
		finish(call, nats_fail(&call->error, ERROR_UNAVAILABLE, "%s%s",
				     strstr(reason, "ringpost: ") == reason
					     ? ""
					     : "ringpost: the definition was not stored: ",
				     reason));
}

/* Finds the method of a subject, and reads the names that follow the method. */
static bool parse_subject(struct nats_call *call, struct rp_span subject)
{
	char *names[] = {call->stream, call->consumer};
	unsigned count = 0;
	struct rp_span rest = {0};

	for (size_t i = 0; i < RP_ARRAY_SIZE(methods) && !call->method; i++) {
		rest = subject;
		if (nats_skip(&rest, nats_span(methods[i].subject)) &&
			(methods[i].names == 0 ? rest.length == 0 : nats_skip(&rest, SPAN("."))))
			call->method = &methods[i];
	}
	if (!call->method)
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: $JS.API.%.*s is not supported; Ringpost serves only work-queue streams "
			"and their consumers",
			(int)RP_MIN(subject.length, 128u), subject.data);
	/* A consumer's filter may follow its name. The request repeats that filter. */
	for (; call->method->names > 0 && rest.data && count < RP_ARRAY_SIZE(names); count++) {
		struct rp_span name = rp_subject_cut(&rest, '.');

		if (!nats_name_is_valid(name))
			return nats_fail(&call->error, ERROR_BAD_REQUEST,
				"ringpost: a name must have at most 255 ASCII characters, without white "
				"space and without . * > / \\ \"");
		*rp_span_write((uint8_t *)names[count], name) = '\0';
	}
	if (count < call->method->names ||
		(call->method->run != consumer_create &&
			(count > call->method->names || rest.length > 0)))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: the subject of %s needs %u names", call->method->subject,
			call->method->names);
	return true;
}

static bool parse_request(struct nats_call *call, struct rp_span body)
{
	const char *why =
		call->method->access == ACCESS_NONE
			? NULL
			: check_access(call->conn, nats_span(call->stream), call->method->access);
	json_error_t error = {.text = "the request is not an object"};

	if (why) {
		nats_of(call)->counters.denials++;
		return nats_fail(&call->error, ERROR_DENIED, "stream %s: %s", call->stream, why);
	}
	if (body.length > REQUEST_BYTES_MAX)
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: an API request has at most %d bytes; shorten the description and metadata",
			REQUEST_BYTES_MAX);
	/* nats-server ignores the body of a request for the account, and async-nats sends "[]". */
	if (body.length == 0 || rp_span_equal(body, SPAN("null")) ||
		call->method->run == account_info)
		body = SPAN("{}");
	call->request = json_loadb((const char *)body.data, body.length, 0, &error);
	/* Parsed JSON can take far more memory than its text. */
	call->charged_bytes += 32 * body.length;
	nats_charge(call->conn, 32 * (int64_t)body.length);
	return json_is_object(call->request) ||
	       nats_fail(&call->error, 400, 10025, "invalid JSON: %s", error.text);
}

bool nats_api(struct rp_nats_conn *conn, const struct nats_api_request *request, bool may_write)
{
	struct nats_call *call = rp_malloc(sizeof(*call));
	bool is_planned;

	*call = (struct nats_call){.nats = conn->nats,
		.conn = conn,
		.reply = request->reply,
		.uncounted = json_array(),
		.charged_bytes = sizeof(*call)};
	conn->call = call;
	nats_charge(conn, sizeof(*call));
	is_planned = parse_subject(call, request->subject) && parse_request(call, request->body) &&
		     plan(call);
	if (!is_planned) {
		finish(call, false);
		return true;
	}
	/* The removal of a queue is followed by the deletion of its definition. */
	if (!may_write && (call->write.count > 0 || call->removes)) {
		nats_api_free(conn);
		return false;
	}
	carry_out(call);
	return true;
}
