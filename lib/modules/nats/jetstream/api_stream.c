/* SPDX-License-Identifier: Apache-2.0 */

/* The JetStream API requests for the account and for one stream. See api_stream_priv.h. */

#include <base/util/glob.h>
#include <modules/nats/definitions/stream_priv.h>
#include <modules/nats/jetstream/api_call_priv.h>
#include <modules/nats/jetstream/api_describe_priv.h>
#include <modules/nats/jetstream/api_stream_priv.h>
#include <modules/nats/jetstream/report_priv.h>

bool api_account_info(struct nats_call *call)
{
	call->response = nats_report_account(call->nats);
	return true;
}

bool api_has_subject(const struct nats_definition *d, struct rp_span pattern)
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
		return rp_definition_policy(api_stored_stream(call)).durability == RP_QUEUE_DISK ||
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
	bool is_durable = nats_string_is(config, "storage", "file") || api_is_replicated(config);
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
	if (!exists && !api_check_room(call, ERR_CODE_STREAM_LIMIT))
		return false;
	return check_subjects(call, api_stored_stream(call), json_object_get(config, "subjects"));
}

static bool stream_describe(struct nats_call *call)
{
	const struct nats_definition *d = api_find_stream(call);

	if (!d)
		return false;
	call->response = api_describe_stream(call, d->record, d->key);
	return true;
}

bool api_is_listed_as_workqueue(const struct nats_call *call)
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

	if (!is_convertible || !api_is_listed_as_workqueue(call))
		return false;
	json_object_set_new(call->request, "retention", json_string("workqueue"));
	return true;
}

/*
 * Checks that the call's stream may be created or updated. `old` is a result of api_find_stream().
 */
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
	const struct nats_definition *old = api_find_stream(call);
	bool is_plain_queue = old && old->subject_count == 0;
	struct nats_stream_change change = {
		.replicas_max = nats->settings.replicas_max,
		.in_force = nats->config.policy(nats->config.ctx, nats_span(call->stream)),
		.old = old ? api_stored_stream(call) : NULL,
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
			api_delete_consumers(call);
		if (difference != NATS_STREAM_SAME)
			api_change_add(call, call->stream, value);
		call->write.expects_no_record =
			nats_storage_depends_on_record(&change) && !call->has_gone_to_disk;
		/* The response has the values in force, which are known after the write. */
		call->then = stream_describe;
	}
	json_decref(value);
	json_decref(change.config);
	return is_acceptable;
}

bool api_stream_create(struct nats_call *call)
{
	return stream_define(call, /* update= */ false);
}

bool api_stream_update(struct nats_call *call)
{
	return stream_define(call, /* update= */ true);
}

bool api_stream_info(struct nats_call *call)
{
	call->starts_queues = true;
	if (!stream_describe(call))
		return false;
	if (!nats_is_unset(json_object_get(call->request, "subjects_filter")))
		return nats_fail(&call->error, ERROR_BAD_REQUEST,
			"ringpost: counts by subject are not supported; leave subjects_filter unset");
	return true;
}

bool api_is_marked(const struct nats_call *call)
{
	const struct rp_definition *d = api_stored_stream(call);

	return d && d->is_being_removed;
}

void api_change_mark(struct nats_call *call, bool marks)
{
	const struct rp_definition *d = api_stored_stream(call);
	json_t *value = json_loads(d->value, 0, NULL);

	if (marks)
		json_object_set_new(value, RP_DEFINITION_REMOVING, json_true());
	else
		json_object_del(value, RP_DEFINITION_REMOVING);
	api_change_add(call, call->stream, value);
	json_decref(value);
}

bool api_stream_delete(struct nats_call *call)
{
	if (!api_find_stream(call))
		return false;
	/* The request has no options, and audit() must not report a filter. */
	json_object_clear(call->request);
	/* Without the mark, an earlier removal does not count. */
	if (!call->lacks_mark && !api_is_marked(call))
		call->has_removed = false;
	if (!call->has_removed) {
		call->removes = true;
		api_change_mark(call, /* marks= */ true);
		return true;
	}
	/*
	 * The second phase deletes the definitions. Only an unmarked stream needs a second removal.
	 */
	call->removes = call->lacks_mark;
	api_delete_consumers(call);
	api_change_add(call, call->stream, /* record= */ NULL);
	call->response = json_pack("{s:b}", "success", true);
	return true;
}

bool api_stream_purge(struct nats_call *call)
{
	struct rp_span filter = nats_span(nats_string(call->request, "filter"));
	const struct nats_definition *d = api_find_stream(call);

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
