/* SPDX-License-Identifier: Apache-2.0 */

/* Answers JetStream API requests. See api_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <api/auth/audit.h>
#include <modules/nats/conn/request_priv.h>
#include <modules/nats/core/access_priv.h>
#include <modules/nats/core/route_priv.h>
#include <modules/nats/definitions/binding_priv.h>
#include <modules/nats/definitions/catalog_priv.h>
#include <modules/nats/definitions/presence_priv.h>
#include <modules/nats/definitions/stream_priv.h>
#include <modules/nats/jetstream/api_priv.h>
#include <modules/nats/jetstream/report_priv.h>
#include <base/util/alloc.h>
#include <base/util/glob.h>
#include <model/key.h>

#define REQUEST_BYTES_MAX 8192
#define NAMES_PAGE 1024
#define LIST_PAGE 64
/* A page ends early when the page's names, or the stored definitions, have this size. */
#define PAGE_BYTES (64u << 10)
/* How often a request starts again because another shard or node has changed the definitions. */
#define ATTEMPTS_MAX 64

#define ERROR_NO_CONSUMER 404, 10014, "consumer not found"
/* Parsed JSON can take this multiple of the size of its text. */
#define JSON_MEMORY_FACTOR 32

/* The space for an advisory's subject without the stream and the consumer. */
#define ADVISORY_PREFIX_BYTES 64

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

/*
 * A request in progress. plan() fills in the response and the remaining work, and advance() does
 * that work in the order of the fields. A call waits for at most one write or one command.
 */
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
	char actor[RP_AUDIT_ACTOR_BYTES];     /* Names the client in the log. */
	bool (*then)(struct nats_call *call); /* Runs after the write, like method.run(). */
	bool has_gone_to_disk; /* A write has found that the stream's automatic queue is on disk. */
	/* For stream_delete(). */
	bool removes;	  /* The queue has to be removed. */
	bool has_removed; /* The first removal is done, so the definition can be deleted. */
	bool lacks_mark;  /* The store has refused the mark that stops the publishes. */
	bool purges;
	struct rp_queue_purge range; /* The ids that have yet to be purged. */
	uint64_t purged;
	/* The parts of the response that need a count of messages; see count_later(). */
	json_t *uncounted;
	json_t *undescribed; /* The names of the streams that a list has yet to describe. */
	bool starts_queues;  /* See start_queue(). */
	/* For a list. */
	json_t *unencoded;	     /* The items that have yet to be added to `page_text`. */
	struct rp_bytebuf page_text; /* The start of the response, up to the last encoded item. */
	struct nats_timer step;
};

/* ---- Helpers ---- */

/* Returns NULL if the client may read or write the record of a queue, or the reason. */
static const char *check_record(struct rp_nats_conn *conn, struct rp_span queue, bool writes)
{
	uint8_t text[RP_REGISTRY_KEY_BYTES_MAX];
	struct rp_span key = {text, (size_t)rp_route_key_dispatcher(queue, text, sizeof(text))};

	return rp_rights_check(conn->client.rights, writes, key, (struct rp_span){0});
}

/*
 * Returns NULL if the client has the permissions that enum access lists for `access`, or the
 * reason.
 */
static const char *check_access(struct rp_nats_conn *conn, struct rp_span queue, enum access access)
{
	const char *why;

	if (access == ACCESS_NONE)
		return NULL;
	if (access == ACCESS_SEE) {
		if (check_record(conn, queue, /* writes= */ false) == NULL)
			return NULL;
		if (rp_rights_check_publish(conn->client.rights, queue, (struct rp_span){0}) ==
			NULL)
			return NULL;
		return nats_check_consume(conn, queue);
	}
	why = rp_rights_check_queue(conn->client.rights, queue);
	if (why)
		return why;
	if (access == ACCESS_CONSUME)
		return rp_rights_check_consume(conn->client.rights, queue, conn->client.uuid);
	why = check_record(conn, queue, /* writes= */ true);
	if (why || access == ACCESS_DEFINE)
		return why;
	return nats_check_consume(conn, queue);
}

/* Returns the catalog's definition of the call's stream, or NULL. */
static const struct rp_definition *stored_stream(const struct nats_call *call)
{
	return rp_catalog_find(call->nats->definitions.catalog, nats_span(call->stream));
}

/* Returns the call's stream, which is valid until the next call, or NULL with an error. */
static struct nats_definition *find_stream(struct nats_call *call)
{
	nats_definition_free(call->nats, call->found);
	call->found = nats_catalog_stream(call->nats, nats_span(call->stream));
	if (!call->found)
		nats_fail(&call->error, ERROR_NO_STREAM);
	return call->found;
}

/* Writes the key of the call's consumer. Returns the consumer, or NULL with an error. */
static struct nats_definition *find_consumer(struct nats_call *call, char key[NATS_KEY_BYTES])
{
	struct nats_definition *d;

	snprintf(key, NATS_KEY_BYTES, "%s.%s", call->stream, call->consumer);
	d = nats_catalog_find(call->nats, nats_span(key));
	if (!d)
		nats_fail(&call->error, ERROR_NO_CONSUMER);
	return d;
}

/* Adds a change to the call's write. A NULL `record` deletes the definition. */
static void change_add(struct nats_call *call, const char *key, const json_t *record)
{
	struct rp_nats_write *w = &call->write;

	/* A write has at most two changes. */
	w->changes = reallocarray(w->changes, w->count + 1, sizeof(w->changes[0]));
	RP_ASSERT(w->changes != NULL);
	w->changes[w->count] = (struct rp_nats_change){
		.path = nats_path_of(nats_span(key)),
		.value = record ? json_dumps(record, JSON_COMPACT) : NULL,
	};
	w->count++;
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
	char all[NATS_KEY_BYTES];

	snprintf(all, sizeof(all), "%s.", call->stream);
	change_add(call, all, /* record= */ NULL);
}

/* Returns a new record with `config`, and writes the record unless `old` has that configuration. */
static json_t *define(
	struct nats_call *call, const char *key, const struct nats_definition *old, json_t *config)
{
	json_t *created = old ? json_string(nats_string(old->record, "created"))
			      : nats_time_json(call->nats, 0);
	json_t *record = json_pack("{s:o,s:O}", "created", created, "config", config);

	if (!old || !json_equal(old->config, config))
		change_add(call, key, record);
	return record;
}

/* Returns false, with the error `err_code`, if the limit forbids a further definition. */
static bool check_room(struct nats_call *call, int err_code)
{
	const struct rp_nats *nats = call->nats;

	if (nats->definitions.count < nats->settings.definitions_max)
		return true;
	if (rp_catalog_is_within_part(nats->definitions.catalog, RP_CATALOG_STREAMS,
		    nats_span(call->stream), /* added= */ 1, nats->settings.definitions_max))
		return true;
	return nats_fail(&call->error, 400, err_code,
		"ringpost: the maximum of %u streams and consumers is reached; delete some or "
		"raise nats.definitions",
		nats->settings.definitions_max);
}

/* ---- Descriptions ---- */

/* The items of an entry in nats_call.uncounted. */
enum uncounted_item {
	UNCOUNTED_QUEUE,
	UNCOUNTED_SELECTION, /* The filter, and then the name of the consumer group. */
	UNCOUNTED_FILTER_BYTES,
	UNCOUNTED_IS_REPLICATED,
	UNCOUNTED_INFO,
	UNCOUNTED_MAY_START, /* True for a replicated stream, until start_queue() has been tried. */
};

static bool is_replicated(const json_t *stream_config)
{
	return nats_positive(stream_config, "num_replicas") > 1;
}

/*
 * Notes that the description `info` needs counts that only the queue's dispatcher has. advance()
 * asks for them, for the messages that match `filter` and the consumer `group`, which may be empty.
 */
static void count_later(struct nats_call *call, const char *queue, const char *filter,
	const char *group, const json_t *stream_config, json_t *info)
{
	bool replicated = is_replicated(stream_config);
	json_t *selection = json_sprintf("%s%s", filter, group);

	json_array_append_new(
		call->uncounted, json_pack("[s,o,i,b,O,b]", queue, selection, (int)strlen(filter),
					 replicated, info, replicated));
}

/* Returns a new object with a stream's info, whose counts are filled in later. */
static json_t *describe_stream(struct nats_call *call, const json_t *record, const char *name)
{
	json_t *info = json_copy((json_t *)record);
	json_t *state = json_object();
	uint32_t consumers = 0;

	if (rp_catalog_find(call->nats->definitions.catalog, nats_span(name)))
		nats_catalog_consumers(call->nats, nats_span(name), &consumers);
	nats_set_number(state, "consumer_count", consumers);
	json_object_set_new(info, "state", state);
	json_object_set_new(info, "ts", nats_time_json(call->nats, 0));
	count_later(call, name, "", "", json_object_get(record, "config"), info);
	return info;
}

/*
 * Returns a new object with the info of the consumer that `record` defines. The counts are filled
 * in later. `d` is the consumer's present definition, or NULL for a new one. find_stream() has
 * succeeded.
 */
static json_t *describe_consumer(
	struct nats_call *call, const json_t *record, const struct nats_definition *d)
{
	const json_t *config = json_object_get(record, "config");
	json_t *info = json_copy((json_t *)record);
	char *filter = nats_consumer_filter(config);
	char group[RP_NAME_BYTES_MAX + 1];
	uint64_t waiting = 0;

	if (d && nats_is_push(d)) {
		if (nats_is_present(call->nats, d))
			json_object_set_new(info, "push_bound", json_true());
	} else if (d) {
		waiting = nats_pull_count(d);
	}
	json_object_set_new(info, "stream_name", json_string(call->stream));
	json_object_set(info, "name", json_object_get(config, "name"));
	json_object_set_new(info, "ts", nats_time_json(call->nats, 0));
	nats_set_number(info, "num_waiting", waiting);
	nats_group_name(group, nats_span(nats_string(config, "name")));
	count_later(call, call->stream, filter, group, call->found->config, info);
	free(filter);
	return info;
}

/* Returns the sequence number of the newest message that a queue has ever had, or 0. */
static uint64_t last_sequence(const struct rp_queue_counts *stat)
{
	uint64_t next = rp_route_idx_sequence(stat->next_id);

	return next > 0 ? next - 1 : 0;
}

/* Returns the sequence number of the oldest message. An empty queue reports the next one, or 0. */
static uint64_t first_sequence(const struct rp_queue_counts *stat)
{
	uint64_t last = last_sequence(stat);

	if (stat->first_id)
		return rp_route_idx_sequence(stat->first_id);
	return last > 0 ? last + 1 : 0;
}

/* Writes a queue's statistics into the member `state` of a stream's info. */
static void fill_stream_state(
	const struct rp_nats *nats, json_t *state, const struct rp_queue_counts *stat)
{
	json_t *first_time = stat->first_id ? nats_time_json(nats, stat->first_age_ns)
					    : json_string(TIME_UNKNOWN);

	nats_set_number(state, "messages", stat->depth);
	nats_set_number(state, "bytes", stat->bytes);
	nats_set_number(state, "first_seq", first_sequence(stat));
	nats_set_number(state, "last_seq", last_sequence(stat));
	json_object_set_new(state, "first_ts", first_time);
	json_object_set_new(state, "last_ts", json_string(TIME_UNKNOWN));
}

/* Returns a new object for a place in a stream. The queue does not know the consumer sequence. */
static json_t *place_json(uint64_t sequence)
{
	return json_pack("{s:i,s:I}", "consumer_seq", 0, "stream_seq", (json_int_t)sequence);
}

static void fill_consumer_counts(json_t *info, const struct rp_queue_counts *stat)
{
	uint64_t first = first_sequence(stat);
	uint64_t last = last_sequence(stat);

	nats_set_number(info, "num_pending", stat->undelivered);
	nats_set_number(info, "num_ack_pending", stat->delivered);
	nats_set_number(info, "num_redelivered", stat->redelivered);
	json_object_set_new(info, "delivered", place_json(last - RP_MIN(last, stat->undelivered)));
	json_object_set_new(info, "ack_floor", place_json(first > 0 ? first - 1 : 0));
}

/* Completes the description of a stream, which has the member `state`, or of a consumer. */
static void fill_counts(
	const struct rp_nats *nats, json_t *info, const struct rp_queue_counts *stat)
{
	json_t *state = json_object_get(info, "state");

	if (state)
		fill_stream_state(nats, state, stat);
	else
		fill_consumer_counts(info, stat);
}

/* ---- Streams ---- */

static bool account_info(struct nats_call *call)
{
	call->response = nats_report_account(call->nats);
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

/*
 * Checks the subjects of a new or changed stream: the client must be permitted to capture those
 * that `old` lacks, and none may overlap another stream's. Returns false with an error.
 */
static bool check_subjects(
	struct nats_call *call, const struct rp_definition *old, const json_t *subjects)
{
	struct nats_conflicts conflicts = {
		call->nats->definitions.catalog, old, NATS_CONFLICTS_WORK};
	uint8_t list[SUBJECTS_PER_STREAM_MAX * (SUBJECT_BYTES_MAX + 1)];
	const char *kept = old ? old->subjects : NULL;
	uint8_t *end = list;
	bool is_valid;

	for (size_t i = 0; i < json_array_size(subjects); i++) {
		struct rp_span subject = nats_span(json_string_value(json_array_get(subjects, i)));
		const char *why = rp_rights_check_capture(call->conn->client.rights, subject);

		if (why && !rp_definition_lists_subject(kept, subject)) {
			call->nats->counters.denials++;
			return nats_fail(&call->error, ERROR_DENIED,
				"subject %.128s: %s; a stream needs read and write permission on "
				"/nats/SUBJECT, unless the subject starts with the stream's name",
				subject.data, why);
		}
		end = rp_span_write(end, subject);
		*end++ = ' ';
	}
	/*
	 * `list` has the subjects with a space after each. The last space becomes the end of the
	 * string.
	 */
	if (end == list)
		return true;
	end[-1] = '\0';
	is_valid = nats_check_routes(
		&conflicts, nats_span(call->stream), (const char *)list, &call->error);
	call->nats->budget -= NATS_CONFLICTS_WORK - conflicts.work;
	return is_valid;
}

/* Returns true if an update moves a stream between memory and disk. */
static bool changes_storage(
	const struct nats_call *call, const struct nats_definition *old, const json_t *config)
{
	const struct rp_nats_config *c = &call->nats->config;

	/* The stream has asked for memory before, whatever storage its queue has. */
	if (nats_string_is(config, "storage", "memory") &&
		nats_string_is(old->config, "storage", "memory"))
		return false;
	/* A pattern or a policy may have put a stream on disk that asks for memory. */
	if (!nats_string_is(config, "storage", "file"))
		return rp_definition_policy(stored_stream(call)).durability == RP_QUEUE_DISK ||
		       c->policy(c->ctx, nats_span(call->stream)).is_automatic;
	return old->subject_count > 0 && !nats_string_is(old->config, "storage", "file");
}

/* Checks that a new configuration keeps the prohibitions of the old one. */
static bool check_denials(
	struct nats_call *call, const struct nats_definition *old, const json_t *config)
{
	static const char *const denials[] = {"deny_purge", "deny_delete"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(denials); i++) {
		if (nats_flag(old->config, denials[i]) && !nats_flag(config, denials[i]))
			return nats_fail(&call->error, ERROR_STREAM,
				"stream configuration update can not cancel %s", denials[i]);
	}
	return true;
}

/*
 * Returns true if a stream may get `config`, which differs from what is stored. Otherwise sets the
 * call's error. `old` is the queue's definition, or NULL.
 */
static bool check_stream_change(
	struct nats_call *call, const struct nats_definition *old, json_t *config, bool update)
{
	bool is_durable = nats_string_is(config, "storage", "file") || is_replicated(config);
	/* A queue without subjects is not yet a stream that a creation could collide with. */
	bool exists = old && old->subject_count > 0;

	if (is_durable || call->has_gone_to_disk) {
		const char *why =
			rp_rights_check_durable(call->conn->client.rights, nats_span(call->stream));

		if (why)
			return nats_fail(&call->error, ERROR_STREAM, "%s", why);
	}
	if (exists && !update)
		return nats_fail(&call->error, 400, 10058,
			"stream name already in use with a different configuration");
	if (update && changes_storage(call, old, config))
		return nats_fail(&call->error, ERROR_STREAM,
			"stream configuration update can not change storage type");
	if (old && !check_denials(call, old, config))
		return false;
	if (!exists && !check_room(call, ERR_CODE_STREAM_LIMIT))
		return false;
	return check_subjects(call, stored_stream(call), json_object_get(config, "subjects"));
}

static bool stream_describe(struct nats_call *call)
{
	const struct nats_definition *d = find_stream(call);

	if (!d)
		return false;
	call->response = describe_stream(call, d->record, d->key);
	return true;
}

/* Returns true if the option nats.as_workqueue lists the call's stream. */
static bool is_listed_as_workqueue(const struct nats_call *call)
{
	for (const char *p = call->nats->settings.as_workqueue; *p; p += strlen(p) + 1) {
		if (rp_glob_match(p, call->stream, strlen(call->stream)))
			return true;
	}
	return false;
}

/* Applies nats.as_workqueue to the call's request. Returns true if the retention was changed. */
static bool convert_retention(struct nats_call *call)
{
	const char *retention = nats_string(call->request, "retention");
	bool is_convertible = !retention[0] || strcmp(retention, "limits") == 0 ||
			      strcmp(retention, "interest") == 0;

	if (!is_convertible || !is_listed_as_workqueue(call))
		return false;
	json_object_set_new(call->request, "retention", json_string("workqueue"));
	return true;
}

/* Checks that the call's stream may be created or updated. `old` is a result of find_stream(). */
static bool check_stream_name(
	struct nats_call *call, const struct nats_definition *old, bool update)
{
	if (nats_has_string(call->request, "name") &&
		!nats_string_is(call->request, "name", call->stream))
		return nats_fail(
			&call->error, 400, 10056, "stream name in subject does not match request");
	if (update && !old)
		return nats_fail(&call->error, ERROR_NO_STREAM);
	if (old && old->is_being_removed)
		return nats_fail(&call->error, ERROR_UNAVAILABLE,
			"ringpost: the stream is being deleted; retry, or delete the stream again if its deletion has failed");
	if (strchr(call->stream, '?'))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: a '?' makes the name of a stream a pattern; use another name");
	return true;
}

/* Logs where a new stream differs from what its client expects. */
static void warn_of_substitutions(
	struct nats_call *call, const struct nats_stream_change *change, bool converted_retention)
{
	bool expects_disk = !nats_string_is(call->request, "storage", "memory");

	if (!change->old && expects_disk && change->replicas_max == 0)
		NATS_WARN(call->nats,
			"%s did not ask for memory storage, but stream %s is kept in memory and loses its "
			"messages if its node crashes; set data_dir, or set the stream's storage to memory",
			call->conn->client.address, call->stream);
	if (change->is_new && converted_retention)
		RP_LOG(RP_LOG_QUEUE, RP_LOG_WARNING,
			"nats: %s did not ask for work-queue retention, but nats.as_workqueue makes "
			"stream %s a work queue, from which an ack removes a message",
			call->conn->client.address, call->stream);
}

/*
 * Plans the creation or the update of a stream: converts the request to a definition, checks it,
 * and adds the write unless nothing changes. Returns false with an error.
 */
static bool stream_define(struct nats_call *call, bool update)
{
	struct rp_nats *nats = call->nats;
	const struct nats_definition *old = find_stream(call);
	bool is_plain_queue = old && old->subject_count == 0;
	struct nats_stream_change change = {
		.replicas_max = nats->settings.replicas_max,
		.in_force = nats->config.policy(nats->config.ctx, nats_span(call->stream)),
		.old = old ? stored_stream(call) : NULL,
		.is_new = !old || (is_plain_queue && !update),
		.is_update = update,
		.has_gone_to_disk = call->has_gone_to_disk,
	};
	bool converted_retention = convert_retention(call);
	enum nats_stream_difference difference;
	bool is_acceptable = true;
	json_t *value;

	if (!check_stream_name(call, old, update))
		return false;
	change.config =
		nats_stream_config(call->request, call->stream, change.replicas_max, &call->error);
	if (!change.config)
		return false;
	/* An update does not give a plain queue the default subject. */
	if (update && is_plain_queue && nats_is_unset(json_object_get(call->request, "subjects")))
		json_object_del(change.config, "subjects");
	value = nats_stream_definition(&change, nats_time_json(nats, 0), &difference);
	/* A client may repeat a creation, so a request without an effect needs no further check. */
	if (difference == NATS_STREAM_DIFFERS)
		is_acceptable = check_stream_change(call, old, change.config, update);
	if (is_acceptable) {
		warn_of_substitutions(call, &change, converted_retention);
		/* Consumers may be left over from a definition that an etcd client has deleted. */
		if (!old)
			delete_consumers(call);
		if (difference != NATS_STREAM_SAME)
			change_add(call, call->stream, value);
		call->write.expects_no_record =
			nats_storage_depends_on_record(&change) && !call->has_gone_to_disk;
		/* The response has the values in force, which are known after the write. */
		call->then = stream_describe;
	}
	json_decref(value);
	json_decref(change.config);
	return is_acceptable;
}

static bool stream_create(struct nats_call *call)
{
	return stream_define(call, /* update= */ false);
}

static bool stream_update(struct nats_call *call)
{
	return stream_define(call, /* update= */ true);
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
	const struct rp_definition *d = stored_stream(call);

	return d && d->is_being_removed;
}

/* Adds a change that sets or clears the mark of a removal. The stream must exist. */
static void change_mark(struct nats_call *call, bool marks)
{
	const struct rp_definition *d = stored_stream(call);
	json_t *value = json_loads(d->value, 0, NULL);

	if (marks)
		json_object_set_new(value, RP_DEFINITION_REMOVING, json_true());
	else
		json_object_del(value, RP_DEFINITION_REMOVING);
	change_add(call, call->stream, value);
	json_decref(value);
}

/*
 * Plans the next phase of a stream's deletion. A deletion marks the definition, which stops the
 * publishes on all nodes, and removes the queue. The function then runs again, and deletes the
 * definition. If the mark has gone meanwhile, the stream may have new messages, and the deletion
 * starts over. A store that refuses the mark, for example because the store is full, must not
 * prevent the deletion. A second removal then takes the messages that were published after the
 * first.
 */
static bool stream_delete(struct nats_call *call)
{
	if (!find_stream(call))
		return false;
	/* The request has no options, and audit() must not report a filter. */
	json_object_clear(call->request);
	/* Without the mark, an earlier removal does not count. */
	if (!call->lacks_mark && !is_marked(call))
		call->has_removed = false;
	if (!call->has_removed) {
		call->removes = true;
		change_mark(call, /* marks= */ true);
		return true;
	}
	/*
	 * The second phase deletes the definitions. Only an unmarked stream needs a second removal.
	 */
	call->removes = call->lacks_mark;
	delete_consumers(call);
	change_add(call, call->stream, /* record= */ NULL);
	call->response = json_pack("{s:b}", "success", true);
	return true;
}

/*
 * Checks a purge, and plans it. advance() removes the messages, and on_purged() fills in their
 * number.
 */
static bool stream_purge(struct nats_call *call)
{
	struct rp_span filter = nats_span(nats_string(call->request, "filter"));
	const struct nats_definition *d = find_stream(call);

	if (!d)
		return false;
	if (nats_flag(d->config, "deny_purge"))
		return nats_fail(&call->error, 500, 10110, "stream purge not permitted");
	if (nats_positive(call->request, "seq") || nats_positive(call->request, "keep"))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: a purge with seq or keep is not supported; purge by subject or purge all");
	if (filter.length > 0 && !nats_is_pattern(filter))
		return nats_fail(&call->error, ERROR_BAD_REQUEST, "invalid filter subject");
	call->purges = true;
	call->response = json_pack("{s:b,s:i}", "success", true, "purged", 0);
	return true;
}

/* The part of a list that a single response contains. */
struct page {
	bool describes; /* The items are descriptions, and not only names. */
	uint64_t offset, limit;
	uint64_t total; /* Counts the items of all pages. */
	uint64_t count, bytes;
	json_t *items;
};

/*
 * Counts a stream or a consumer for a list, and adds the item to the page if the item belongs
 * there.
 */
static void page_add(struct nats_call *call, struct page *page, const struct nats_definition *d)
{
	size_t bytes = page->describes ? d->text_bytes : strlen(d->key);
	json_t *name;

	page->total++;
	if (page->total <= page->offset || page->count == page->limit)
		return;
	page->count++;
	page->bytes += bytes;
	/* Some clients advance their offset by the limit, and not by the items received. */
	if (page->bytes >= PAGE_BYTES)
		page->limit = page->count;
	name = json_object_get(d->config, "name");
	if (!page->describes) {
		json_array_append(page->items, name);
		return;
	}
	call->nats->budget -= nats_definition_cost(bytes);
	if (nats_is_consumer(d))
		json_array_append_new(page->items, describe_consumer(call, d->record, d));
	else
		json_array_append(call->undescribed, name);
}

/* Returns true if the client may see a stream, and the stream has the subject if any. */
static bool is_listed_stream(
	struct nats_call *call, const struct nats_definition *d, struct rp_span subject)
{
	if (check_access(call->conn, d->stream, ACCESS_SEE) != NULL)
		return false;
	if (subject.length == 0)
		return true;
	call->nats->budget -= RP_COST_STEP * d->subject_count;
	return has_subject(d, subject);
}

/* Lists the streams. Consumers, and the streams outside the client's roles, are skipped in bulk. */
static void list_streams(struct nats_call *call, struct page *page)
{
	struct rp_span subject = nats_span(nats_string(call->request, "subject"));
	struct rp_nats *nats = call->nats;
	uint32_t at = 0;

	/* The cut bounds the cost of comparing the subject with those of every stream. */
	subject.length = RP_MIN(subject.length, SUBJECT_BYTES_MAX + 1u);
	while (at < nats->definitions.count) {
		const struct nats_definition *d = nats->definitions.sorted[at];
		struct rp_span next = rp_rights_next_queue(call->conn->client.rights, d->stream);
		uint32_t count;

		nats->budget -= RP_COST_ITEM;
		if (next.length == 0)
			return;
		if (nats_is_consumer(d)) {
			at = nats_catalog_consumers(nats, d->stream, &count);
			at += count;
		} else if (rp_span_equal(next, d->stream)) {
			if (is_listed_stream(call, d, subject))
				page_add(call, page, d);
			at++;
		} else {
			at = nats_catalog_seek(nats, next);
		}
	}
}

static void list_consumers(struct nats_call *call, struct page *page)
{
	uint32_t count;
	uint32_t first = nats_catalog_consumers(call->nats, nats_span(call->stream), &count);

	for (uint32_t i = first; i < first + count; i++)
		page_add(call, page, call->nats->definitions.sorted[i]);
}

/* Lists the streams, or the consumers of the call's stream, by name or with their descriptions. */
static bool list(struct nats_call *call, bool describe)
{
	bool lists_streams = !call->stream[0];
	struct page page = {
		.describes = describe,
		.offset = nats_positive(call->request, "offset"),
		.limit = describe ? LIST_PAGE : NAMES_PAGE,
	};

	if (!lists_streams) {
		if (!find_stream(call))
			return false;
	}
	page.items = json_array();
	call->unencoded = page.items;
	if (lists_streams)
		list_streams(call, &page);
	else
		list_consumers(call, &page);
	call->response = json_object();
	nats_set_number(call->response, "total", page.total);
	nats_set_number(call->response, "offset", RP_MIN(page.offset, page.total));
	nats_set_number(call->response, "limit", page.limit);
	nats_bytebuf_write(call->conn, &call->page_text,
		lists_streams ? SPAN("{\"streams\":[") : SPAN("{\"consumers\":["));
	return true;
}

/*
 * Adds the next stream to the page of a list, unless the stream has been deleted meanwhile. The
 * stream is parsed anew, because the policy that applies to it may have changed. That is too slow
 * for a whole page at once.
 */
static void describe_next_stream(struct nats_call *call)
{
	const char *name = json_string_value(json_array_get(call->undescribed, 0));
	struct nats_definition *d = nats_catalog_stream(call->nats, nats_span(name));

	if (d)
		json_array_append_new(call->unencoded, describe_stream(call, d->record, d->key));
	nats_definition_free(call->nats, d);
	json_array_remove(call->undescribed, 0);
}

/* Moves the next item of a list, whose counts are complete, to the text of the page. */
static void encode_next_item(struct nats_call *call)
{
	struct rp_bytebuf *page_text = &call->page_text;
	bool is_first = page_text->data[page_text->length - 1] == '[';
	char *text = nats_json_text(call->nats, json_array_get(call->unencoded, 0));

	if (!is_first)
		nats_bytebuf_write(call->conn, page_text, SPAN(","));
	nats_bytebuf_write(call->conn, page_text, nats_span(text));
	free(text);
	json_array_remove(call->unencoded, 0);
}

/* Sends the encoded items of a list together with the other members of the response. */
static void send_page(struct nats_call *call)
{
	char *text = nats_json_text(call->nats, call->response);

	nats_bytebuf_write(call->conn, &call->page_text, SPAN("],"));
	nats_bytebuf_write(call->conn, &call->page_text, nats_span(text + strlen("{")));
	free(text);
	nats_send_reply(
		call->conn, nats_reply_span(&call->reply), rp_bytebuf_span(&call->page_text));
}

static bool list_names(struct nats_call *call)
{
	return list(call, /* describe= */ false);
}

static bool list_descriptions(struct nats_call *call)
{
	call->starts_queues = true;
	return list(call, /* describe= */ true);
}

/* ---- Consumers ---- */

/*
 * Checks a new or changed consumer against the others: the limits on their number, and the rule of
 * work queues that no two consumers can get the same message. `old` is NULL for a new consumer.
 */
static bool check_siblings(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, const json_t *config)
{
	const struct rp_nats *nats = call->nats;
	struct nats_conflicts conflicts = {nats->definitions.catalog, .work = NATS_CONFLICTS_WORK};
	uint64_t max = nats_positive(stream->config, "max_consumers");
	char key[NATS_KEY_BYTES];
	char *filter, *path;
	uint32_t count;
	bool is_unique;

	nats_catalog_consumers(nats, stream->stream, &count);
	if (!old && max && count >= max)
		return nats_fail(&call->error, 400, ERR_CODE_CONSUMER_LIMIT,
			"maximum consumers limit reached");
	snprintf(key, sizeof(key), "%s.%s", call->stream, call->consumer);
	path = nats_path_of(nats_span(key));
	filter = nats_consumer_filter(config);
	conflicts.old = rp_catalog_find(nats->definitions.catalog, nats_span(path));
	is_unique = nats_check_filters(&conflicts, nats_span(path), filter, &call->error);
	call->nats->budget -= NATS_CONFLICTS_WORK - conflicts.work;
	free(filter);
	free(path);
	if (!is_unique)
		return false;
	if (old)
		return true;
	return check_room(call, ERR_CODE_CONSUMER_LIMIT);
}

/* Checks the deliver subject of a push consumer against the permissions and the streams. */
static bool check_deliver_subject(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, struct rp_span subject)
{
	const struct nats_pattern *route = nats_catalog_route(call->nats, subject);
	bool is_unchanged = old && rp_span_equal(old->presence.deliver_subject, subject);
	const char *why = NULL;

	/* A push consumer sends its messages, or refusals, to whoever subscribes to the subject. */
	if (!is_unchanged)
		why = nats_check_publish(call->conn, subject);
	if (why) {
		call->nats->counters.denials++;
		return nats_fail(&call->error, ERROR_DENIED, "deliver_subject %.*s: %s",
			SPAN_ARGS(subject), why);
	}
	/* No stream may capture the deliver subject. */
	if (!route)
		return true;
	if (rp_span_equal(route->owner->stream, stream->stream))
		return nats_fail(
			&call->error, 400, 10081, "consumer deliver subject forms a cycle");
	return nats_fail(&call->error, ERROR_CONSUMER,
		"ringpost: a consumer cannot deliver into the stream %s; choose another deliver_subject",
		route->owner->key);
}

/* Checks that an update leaves the way in which a consumer reaches its clients alone. */
static bool check_consumer_update(
	struct nats_call *call, const struct nats_definition *old, const json_t *config)
{
	static const char *const fixed[] = {"idle_heartbeat", "flow_control"};
	struct rp_span subject = nats_span(nats_string(config, "deliver_subject"));
	bool is_push = subject.length > 0;

	for (size_t i = 0; i < RP_ARRAY_SIZE(fixed); i++) {
		json_t *before = json_object_get(old->config, fixed[i]);
		json_t *after = json_object_get(config, fixed[i]);

		/* json_equal() is false for two absent values. */
		if ((before || after) && !json_equal(before, after))
			return nats_fail(
				&call->error, ERROR_CONSUMER, "%s can not be updated", fixed[i]);
	}
	if (nats_is_push(old) != is_push)
		return nats_fail(&call->error, ERROR_CONSUMER, "can not update %s based",
			is_push ? "pull consumer to push" : "push consumer to pull");
	/* The deliver subject may change only while nobody subscribes to the old one. */
	if (!rp_span_equal(old->presence.deliver_subject, subject) &&
		nats_is_present(call->nats, old))
		return nats_fail(&call->error, 400, 10013, "consumer name already in use");
	return true;
}

/* Checks a consumer that is new, or whose configuration differs from that of `old`. */
static bool check_consumer_change(struct nats_call *call, const struct nats_definition *stream,
	const struct nats_definition *old, const json_t *config)
{
	struct rp_span subject = nats_span(nats_string(config, "deliver_subject"));

	if (nats_positive(config, "num_replicas") > nats_positive(stream->config, "num_replicas"))
		return nats_fail(&call->error, ERROR_CONSUMER_REPLICAS);
	if (old && nats_string_is(call->request, "action", "create"))
		return nats_fail(&call->error, 400, 10148, "consumer already exists");
	if (!old && nats_string_is(call->request, "action", "update"))
		return nats_fail(&call->error, 400, 10149, "consumer does not exist");
	if (subject.length > 0 && !check_deliver_subject(call, stream, old, subject))
		return false;
	if (old && !check_consumer_update(call, old, config))
		return false;
	return check_siblings(call, stream, old, config);
}

/* Removes the differences that must not make the repeated creation of a consumer a conflict. */
static void align_with_old(
	const struct nats_call *call, const struct nats_definition *old, json_t *config)
{
	const json_t *requested = json_object_get(call->request, "config");

	/* The consumer is older than the node's default for ack_wait. */
	if (!nats_positive(old->config, "ack_wait") && !nats_positive(requested, "ack_wait"))
		json_object_del(config, "ack_wait");
	/* A request for one replica also matches a consumer that has named no number. */
	if (!nats_positive(old->config, "num_replicas") &&
		nats_positive(config, "num_replicas") == 1)
		nats_set_number(config, "num_replicas", 0);
}

/* Plans the write of a consumer with a converted configuration, and the response. */
static bool consumer_store(
	struct nats_call *call, const struct nats_definition *stream, json_t *config)
{
	const struct nats_definition *old;
	char key[NATS_KEY_BYTES];
	json_t *record;
	bool is_same;

	if (call->consumer[0] && !nats_string_is(config, "name", call->consumer))
		return nats_fail(&call->error, 400, 10017,
			"consumer name in subject does not match durable name in request");
	snprintf(call->consumer, sizeof(call->consumer), "%s", nats_string(config, "name"));
	/* For a new consumer, this sets an error that nobody reads. */
	old = find_consumer(call, key);
	if (old && nats_string_is(call->request, "action", "create"))
		align_with_old(call, old, config);
	/* Repeating a creation with the same configuration succeeds, and writes nothing. */
	is_same = old && json_equal(old->config, config);
	if (!is_same && !check_consumer_change(call, stream, old, config))
		return false;
	record = define(call, key, old, config);
	call->response = describe_consumer(call, record, old);
	json_decref(record);
	return true;
}

/*
 * Settles the name in a consumer's `requested` configuration. A consumer without a name gets the
 * one in the subject, or a random one.
 */
static void name_consumer(struct nats_call *call, json_t *requested)
{
	const char *durable_name = nats_string(requested, "durable_name");
	json_t *name;

	/* nats.go may send both names, and expects the one in the subject to win. */
	if (durable_name[0] && strcmp(durable_name, call->consumer) == 0)
		json_object_del(requested, "name");
	if (durable_name[0] || nats_has_string(requested, "name"))
		return;
	if (call->consumer[0])
		name = json_string(call->consumer);
	else
		name = json_sprintf("%016" PRIx64, rp_rand_u64(&call->nats->rand));
	json_object_set_new(requested, "name", name);
}

/* Returns true for the codes with which nats-server enforces its rules for work queues. */
static bool is_workqueue_rule(int err_code)
{
	return err_code == ERR_CODE_PULL_NEEDS_ACK ||
	       (err_code >= ERR_CODE_WORKQUEUE_NEEDS_ACK &&
		       err_code <= ERR_CODE_WORKQUEUE_DELIVER_ALL);
}

/* Tells a client that did not ask for a work queue why the stream has the rules of one. */
static void explain_conversion(struct nats_call *call)
{
	const struct nats_error plain = call->error;

	if (is_workqueue_rule(plain.err_code) && is_listed_as_workqueue(call))
		nats_fail(&call->error, plain.code, plain.err_code,
			"%s; ringpost: nats.as_workqueue makes this stream a work queue, which gives a "
			"message to one consumer and cannot replay; let all workers share one consumer "
			"with explicit acks",
			plain.text);
}

/* Plans the creation or the update of a consumer. */
static bool consumer_create(struct nats_call *call)
{
	json_t *requested = json_object_get(call->request, "config");
	const struct nats_definition *stream = find_stream(call);
	bool stored = false;
	json_t *config;

	if (!nats_string_is(call->request, "stream_name", call->stream))
		return nats_fail(
			&call->error, 400, 10056, "stream name in subject does not match request");
	if (!json_is_object(requested))
		return nats_fail(&call->error, 400, 10078, "consumer config required");
	if (!stream)
		return false;
	name_consumer(call, requested);
	config = nats_consumer_config(requested, call->nats->settings.ack_wait_ms, &call->error);
	if (config)
		stored = consumer_store(call, stream, config);
	json_decref(config);
	if (!stored)
		explain_conversion(call);
	return stored;
}

static bool consumer_info(struct nats_call *call)
{
	const struct nats_definition *d;
	char key[NATS_KEY_BYTES];

	if (!find_stream(call))
		return false;
	d = find_consumer(call, key);
	if (!d)
		return false;
	call->response = describe_consumer(call, d->record, d);
	return true;
}

static bool consumer_delete(struct nats_call *call)
{
	char key[NATS_KEY_BYTES];

	if (!find_stream(call))
		return false;
	if (!find_consumer(call, key))
		return false;
	change_add(call, key, /* record= */ NULL);
	call->response = json_pack("{s:b}", "success", true);
	return true;
}

/* ---- Advisories ---- */

/* Returns the prefix of a stream's quota, or else the stream's name. */
static struct rp_span tenant_of(const struct rp_nats *nats, struct rp_span stream)
{
	const struct rp_quota *quota = rp_catalog_quota(nats->definitions.catalog, stream);

	return quota ? nats_span(quota->prefix) : stream;
}

void rp_nats_on_exhausted(struct rp_nats *nats, struct rp_span stream, struct rp_span consumer,
	uint64_t id, uint32_t deliveries)
{
	uint8_t name[RP_NAME_BYTES_MAX];
	char subject[NATS_KEY_BYTES + ADVISORY_PREFIX_BYTES];
	json_t *event;
	char *text;

	/* This undoes nats_group_name(). */
	for (size_t i = 0; i < consumer.length; i++)
		name[i] = consumer.data[i] == '/' ? ';' : consumer.data[i];
	consumer.data = name;
	/* A queue or a group of another protocol may have a name that no subject can carry. */
	if (!nats_name_is_valid(stream) || !nats_name_is_valid(consumer))
		return;
	snprintf(subject, sizeof(subject), "$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.%.*s.%.*s",
		SPAN_ARGS(stream), SPAN_ARGS(consumer));
	/* The JSON is built only if somebody may have subscribed to the advisory. */
	if (!nats_tree_may_match(&nats->mesh.interests.tree, nats_span(subject)))
		return;
	event = json_pack("{s:s}", "type", "io.nats.jetstream.advisory.v1.max_deliver");
	json_object_set_new(event, "id", json_sprintf("%022" PRIX64, rp_rand_u64(&nats->rand)));
	json_object_set_new(event, "timestamp", nats_time_json(nats, 0));
	json_object_set_new(
		event, "stream", json_stringn((const char *)stream.data, stream.length));
	json_object_set_new(
		event, "consumer", json_stringn((const char *)consumer.data, consumer.length));
	nats_set_number(event, "stream_seq", rp_route_idx_sequence(id));
	nats_set_number(event, "deliveries", deliveries);
	text = json_dumps(event, JSON_COMPACT);
	nats_route_post(nats, tenant_of(nats, stream), nats_span(subject), nats_span(text));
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
	struct nats_call *call = conn->jetstream.call;

	if (!call)
		return;
	changes_free(call);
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
		send_page(call);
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
		describe_next_stream(call);
		advance(call);
		return;
	}
	do {
		encode_next_item(call);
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
	fill_counts(nats, info, &stat);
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
	if (call->removes && is_marked(call))
		change_mark(call, /* marks= */ false);
	call->removes = false;
	call->then = report_error;
	advance(call);
}

static void on_removed(struct nats_call *call)
{
	/* After the first removal, stream_delete() runs again and deletes the definition. */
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
	change_add(call, d->key, /* record= */ NULL);
	start_write(call);
}

void nats_api_expiry_free(struct rp_nats *nats)
{
	if (nats->jetstream.expiring)
		changes_free(nats->jetstream.expiring);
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
	if (was_mark && is_marked(call)) {
		advance(call);
		return;
	}
	/* Nor must a store that refuses the mark; see stream_delete(). */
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
	changes_free(call);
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
	allows_surplus = call->method->run == consumer_create;
	if (count < call->method->names || (has_surplus && !allows_surplus))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: the subject of %s needs %u names", call->method->subject,
			call->method->names);
	return true;
}

/* Checks the client's permission for the call's method, and parses the body. */
static bool parse_request(struct nats_call *call, struct rp_span body)
{
	const char *why = check_access(call->conn, nats_span(call->stream), call->method->access);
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
		call->method->run == account_info)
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
