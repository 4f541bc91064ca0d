/* SPDX-License-Identifier: Apache-2.0 */

/* Translates between definitions and the configurations of JetStream. See stream_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <modules/nats/definitions/stream_priv.h>
#include <base/util/alloc.h>
#include <base/util/cost.h>
#include <catalog/overlap.h>

/* The subjects of all streams together. */
#define ROUTES_MAX 8192
/* Stands in for the name of a stream where only the other options matter. */
#define ANY_NAME "s"

/* ---- Names ---- */

bool nats_key_of(char key[NATS_KEY_BYTES], const struct rp_definition_key *from)
{
	struct rp_span consumer = from->path;

	if (!nats_name_is_valid(from->name))
		return false;
	if (from->kind == RP_DEFINITION_QUEUE) {
		snprintf(key, NATS_KEY_BYTES, "%.*s", SPAN_ARGS(from->name));
		return nats_name_is_valid(from->path);
	}
	if (from->kind != RP_DEFINITION_GROUP)
		return false;
	nats_skip(&consumer, from->name);
	nats_skip(&consumer, SPAN(RP_DEFINITION_GROUPS));
	snprintf(key, NATS_KEY_BYTES, "%.*s.%.*s", SPAN_ARGS(from->name), SPAN_ARGS(consumer));
	return nats_name_is_valid(consumer);
}

char *nats_path_of(struct rp_span key)
{
	size_t size = key.length + sizeof(RP_DEFINITION_GROUPS);
	struct rp_span consumer = key;
	struct rp_span stream = rp_subject_cut(&consumer, '.');
	char *path = rp_malloc(size);

	if (consumer.data)
		snprintf(path, size, "%.*s" RP_DEFINITION_GROUPS "%.*s", SPAN_ARGS(stream),
			SPAN_ARGS(consumer));
	else
		snprintf(path, size, "%.*s", SPAN_ARGS(stream));
	return path;
}

/* ---- Options of other versions ---- */

/* Returns the member of a definition's value that has the NATS options. */
static const char *options_member(const struct rp_definition *d)
{
	return d->key.kind == RP_DEFINITION_GROUP ? "config" : "stream";
}

void rp_nats_find_ignored(struct rp_definition *d)
{
	const bool is_group = d->key.kind == RP_DEFINITION_GROUP;
	const char *member = options_member(d);
	json_t *value, *unsupported, *setting;
	const char *name;

	/* Most definitions have no NATS options, and need not be parsed again. */
	if (!strstr(d->value, member) || json_object_get(d->ignored, member))
		return;
	value = json_loads(d->value, 0, NULL);
	unsupported = nats_unsupported_options(json_object_get(value, member), is_group);
	if (!is_group)
		json_object_del(unsupported, "created");
	if (json_object_size(unsupported) > 0)
		rp_definition_ignore(d, member, unsupported);
	json_object_foreach(is_group ? value : NULL, name, setting)
	{
		if (strcmp(name, member) != 0 && strcmp(name, "created") != 0)
			rp_definition_ignore(d, name, setting);
	}
	json_decref(unsupported);
	json_decref(value);
}

/* Removes the members of `object` that `unwanted` has with the same value. Each may be NULL. */
static void remove_members(json_t *object, json_t *unwanted)
{
	const char *name;
	json_t *value;

	json_object_foreach(unwanted, name, value)
	{
		if (json_equal(value, json_object_get(object, name)))
			json_object_del(object, name);
	}
}

/*
 * Returns the value of `d` as a new object, without the settings in `ignored`, which may be NULL.
 */
static json_t *load_value(const struct rp_definition *d, json_t *ignored)
{
	const char *member = options_member(d);
	json_t *value = json_loads(d->value, 0, NULL);

	remove_members(json_object_get(value, member), json_object_get(ignored, member));
	remove_members(value, ignored);
	return value;
}

/* ---- From a definition to a configuration ---- */

/* Returns true if a field is a limit that NATS has as a number. A duration is in nanoseconds. */
static bool is_limit(const struct rp_queue_field *f)
{
	return f->nats_name[0] && !f->choices && f != &rp_queue_fields[RP_FIELD_copies];
}

static bool has_size_limit(const struct rp_queue_policy *policy)
{
	return policy->depth_max || policy->bytes_max;
}

/* Overwrites the limits of a stream with the queue's settings that are in force. */
static void report_limits(json_t *config, const struct rp_queue_policy *policy)
{
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];

		if (is_limit(f) && rp_queue_field_is_set(f, policy))
			nats_set_number(
				config, f->nats_name, rp_queue_field_number(f, policy) * f->scale);
	}
	if (has_size_limit(policy) || policy->drop_oldest)
		json_object_set_new(
			config, "discard", json_string(policy->drop_oldest ? "old" : "new"));
}

/* Returns the configuration that the fields `stream` and `subjects` of a value give, or NULL. */
static json_t *stored_config(const json_t *value, const char *name, struct nats_error *error)
{
	/*
	 * The stored options are turned into a request, so that they get its checks and defaults.
	 */
	json_t *request = json_pack("{s:s}", "retention", "workqueue");
	json_t *subjects = json_object_get(value, "subjects");
	json_t *config;

	json_object_update(request, json_object_get(value, "stream"));
	json_object_del(request, "created");
	json_object_del(request, "subjects");
	/* nats_storage_report() adds this option. */
	json_object_del(request, "num_replicas");
	if (subjects)
		json_object_set(request, "subjects", subjects);
	config = nats_stream_config(request, name, 0, error);
	/* Only a client's request gets the stream's name as its default subject. */
	if (json_array_size(subjects) == 0)
		json_object_del(config, "subjects");
	json_decref(request);
	return config;
}

/*
 * Returns a record that takes over `config`, or NULL without one. `holder` has the member
 * "created".
 */
static json_t *record_new(const json_t *holder, json_t *config)
{
	const char *created = TIME_UNKNOWN;

	if (!config)
		return NULL;
	if (nats_has_string(holder, "created"))
		created = nats_string(holder, "created");
	return json_pack("{s:s,s:o}", "created", created, "config", config);
}

json_t *nats_stream_record(const struct rp_definition *d, const struct rp_queue_policy *in_force,
	unsigned replicas_max, struct nats_error *error)
{
	json_t *value = load_value(d, d->ignored);
	json_t *config = stored_config(value, (const char *)d->key.path.data, error);
	json_t *requests = nats_storage_requests(value);
	json_t *record;

	if (config) {
		report_limits(config, in_force);
		nats_storage_report(config, requests, in_force, replicas_max);
	}
	record = record_new(json_object_get(value, "stream"), config);
	json_decref(requests);
	json_decref(value);
	return record;
}

json_t *nats_consumer_record(const struct rp_definition *d, struct nats_error *error)
{
	json_t *value = load_value(d, d->ignored);
	json_t *stored = json_object_get(value, "config");
	/* The value may have only the member "config", and optionally "created". */
	size_t known_members = json_is_string(json_object_get(value, "created")) ? 2 : 1;
	json_t *config = NULL;
	json_t *record;

	if (json_is_object(stored) && json_object_size(value) <= known_members)
		config = nats_consumer_config(stored, 0, error);
	else
		nats_fail(error, ERROR_BAD_REQUEST,
			"expected {\"config\":{...}} with the options of a JetStream consumer");
	record = record_new(value, config);
	json_decref(value);
	return record;
}

/* ---- From a configuration to a definition ---- */

/* Sets, keeps or removes the field for one numeric limit of a stream. */
static void define_limit(
	json_t *value, const struct nats_stream_change *c, enum rp_queue_field_index index)
{
	const struct rp_queue_field *f = &rp_queue_fields[index];
	/* `scale` converts the option's unit, such as nanoseconds, to that of the field. */
	uint64_t rounded_up = (nats_positive(c->config, f->nats_name) + f->scale - 1) / f->scale;
	uint64_t asked = RP_MIN(rounded_up, f->max);

	if (asked > 0) {
		/* A value that repeats the one in force may be inherited, and so is not written. */
		if (c->is_new || asked != rp_queue_field_number(f, &c->in_force))
			nats_set_field(value, index, asked);
		return;
	}
	/* Only an update lifts a limit. A queue that becomes a stream keeps its own. */
	if (!c->is_new && nats_positive(value, f->name))
		json_object_del(value, f->name);
}

/*
 * Sets the field `overflow` from the option `discard`. Clients send "old", which drops the oldest
 * messages, by default. That counts only with a limit of the stream's own, so that a limit that the
 * node has set never loses messages.
 */
static void define_overflow(json_t *value, const struct nats_stream_change *c)
{
	bool drops = nats_string_is(c->config, "discard", "old");
	bool has_limit =
		nats_positive(c->config, "max_msgs") || nats_positive(c->config, "max_bytes");
	const struct rp_queue_policy old = nats_old_policy(c);
	bool had_limit = has_size_limit(&old);

	if (has_limit) {
		if (c->is_new || drops != c->in_force.drop_oldest)
			nats_set_field(value, RP_FIELD_overflow, drops);
	} else if (had_limit && !c->is_new) {
		/* The update lifts the last limit, and the field goes with that limit. */
		json_object_del(value, "overflow");
	} else if (!drops && c->in_force.drop_oldest) {
		/* The client may always forbid the loss that a pattern or a policy allows. */
		nats_set_field(value, RP_FIELD_overflow, /* number= */ false);
	}
}

static void define_limits(json_t *value, const struct nats_stream_change *c)
{
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		if (is_limit(&rp_queue_fields[i]))
			define_limit(value, c, i);
	}
	define_overflow(value, c);
}

/* Returns true if the field `stream` cannot have this option, because another field has it. */
static bool has_own_field(const char *option)
{
	/* The empty name belongs to the fields that NATS lacks. */
	if (!option[0])
		return false;
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		/* `discard` is reported back even while no limit gives it an effect. */
		if (i != RP_FIELD_overflow && strcmp(rp_queue_fields[i].nats_name, option) == 0)
			return true;
	}
	return strcmp(option, "subjects") == 0 || strcmp(option, "name") == 0;
}

/* Returns the options that belong in the field `stream`, apart from those with their defaults. */
static json_t *other_options(json_t *config)
{
	struct nats_error error;
	json_t *defaults = stored_config(/* value= */ NULL, ANY_NAME, &error);
	json_t *options = json_object();
	const char *name;
	json_t *value;

	json_object_foreach(config, name, value)
	{
		if (!has_own_field(name) && !json_equal(value, json_object_get(defaults, name)))
			json_object_set(options, name, value);
	}
	json_decref(defaults);
	return options;
}

/* Compares a result of other_options() with the options in the earlier value of a definition. */
static enum nats_stream_difference compare_options(json_t *options, const json_t *before)
{
	struct nats_error error;
	json_t *old_config = stored_config(before, ANY_NAME, &error);
	json_t *old_options = other_options(old_config);
	json_t *new_options = json_copy(options);
	enum nats_stream_difference difference = NATS_STREAM_SAME;

	if (!json_equal(new_options, old_options)) {
		/* Any effect of `discard` shows in the field `overflow`. */
		json_object_del(new_options, "discard");
		json_object_del(old_options, "discard");
		difference = json_equal(new_options, old_options) ? NATS_STREAM_EQUIVALENT
								  : NATS_STREAM_DIFFERS;
	}
	json_decref(new_options);
	json_decref(old_options);
	json_decref(old_config);
	return difference;
}

json_t *nats_stream_definition(
	const struct nats_stream_change *c, json_t *now, enum nats_stream_difference *difference)
{
	json_t *before = json_loads(c->old ? c->old->value : "{}", 0, NULL);
	json_t *created = json_object_get(json_object_get(before, "stream"), "created");
	json_t *subjects = json_object_get(c->config, "subjects");
	json_t *options = other_options(c->config);
	json_t *old_requests = nats_storage_requests(before);
	json_t *requests = json_copy(old_requests);
	json_t *value = json_copy(before);

	define_limits(value, c);
	nats_storage_define(value, requests, c);
	if (subjects)
		json_object_set(value, "subjects", subjects);
	/* So far, `value` still has the old field `stream`. */
	if (c->old && json_equal(value, before))
		*difference = compare_options(options, before);
	else
		*difference = NATS_STREAM_DIFFERS;
	if (*difference == NATS_STREAM_SAME && !json_equal(requests, old_requests))
		*difference = NATS_STREAM_EQUIVALENT;
	json_object_update_new(options, requests);
	json_object_set(options, "created", created ? created : now);
	json_object_set_new(value, "stream", options);
	json_decref(old_requests);
	json_decref(before);
	json_decref(now);
	return value;
}

/* ---- Conflicts ---- */

/*
 * Searches for an overlap with each pattern of a list that the list `kept` lacks. The patterns that
 * a definition has had before are not checked again. Returns as rp_catalog_find_overlap() does.
 */
static int find_overlap(struct nats_conflicts *c, struct rp_catalog_subject wanted,
	const char *list, const char *kept)
{
	int rc = 0;

	while (list && rc == 0) {
		wanted.subject = rp_definition_take_subject(&list);
		if (!rp_definition_lists_subject(kept, wanted.subject))
			rc = rp_catalog_find_overlap(c->catalog, wanted, &c->work, &c->found);
	}
	return rc;
}

static uint32_t count_subjects(const char *list)
{
	uint32_t count = 0;

	for (; list; count++)
		rp_definition_take_subject(&list);
	return count;
}

/* Returns true if a list has a pattern that is too wide, and that the list `kept` lacks. */
static bool adds_wide_pattern(const char *list, const char *kept)
{
	while (list) {
		struct rp_span pattern = rp_definition_take_subject(&list);

		if (nats_tree_is_too_wide(pattern) && !rp_definition_lists_subject(kept, pattern))
			return true;
	}
	return false;
}

/* Returns true if a stream may have `added` more subjects than the catalog lists for it. */
static bool has_room_for_routes(
	const struct rp_catalog *catalog, struct rp_span name, int64_t added)
{
	if (catalog->counts[RP_CATALOG_SUBJECTS] + added <= ROUTES_MAX)
		return true;
	return rp_catalog_is_within_part(catalog, RP_CATALOG_SUBJECTS, name, added, ROUTES_MAX);
}

bool nats_check_routes(struct nats_conflicts *c, struct rp_span name, const char *subjects,
	struct nats_error *error)
{
	const struct rp_definition *listed = rp_catalog_find(c->catalog, name);
	const char *kept = c->old ? c->old->subjects : NULL;
	uint32_t count = count_subjects(subjects);
	int64_t added = (int64_t)count - count_subjects(listed ? listed->subjects : NULL);
	int rc = find_overlap(c, (struct rp_catalog_subject){.path = name}, subjects, kept);

	if (rc == -EEXIST)
		return nats_fail(error, 400, 10065, "subjects overlap with an existing stream");
	if (rc == -E2BIG)
		return nats_fail(error, 400, ERR_CODE_STREAM_LIMIT,
			"ringpost: the subjects resemble too many subjects of other streams to be "
			"checked for overlaps; use fewer wildcards, or other first tokens");
	if (adds_wide_pattern(subjects, kept))
		return nats_fail(error, ERROR_STREAM, WIDE_PATTERN_TEXT);
	/* A stream that gains no subject stays valid even beyond the limit. */
	if (count > count_subjects(kept) && !has_room_for_routes(c->catalog, name, added))
		return nats_fail(error, 400, ERR_CODE_STREAM_LIMIT,
			"ringpost: all streams together have at most %d subjects; use wildcards",
			ROUTES_MAX);
	return true;
}

bool nats_check_filters(
	struct nats_conflicts *c, struct rp_span path, const char *filter, struct nats_error *error)
{
	struct rp_span rest = path;
	struct rp_catalog_subject wanted = {.queue = rp_subject_cut(&rest, '/'), .path = path};
	const char *kept = c->old ? c->old->filters : NULL;
	bool has_filter = filter[0] != '\0';
	/* A consumer without a filter gets every subject, like the pattern ">". */
	int rc = find_overlap(c, wanted, has_filter ? filter : ">", kept);

	if (rc == -EEXIST && has_filter)
		return nats_fail(error, 400, ERR_CODE_WORKQUEUE_NOT_UNIQUE,
			"filtered consumer not unique on workqueue stream");
	if (rc == -EEXIST)
		return nats_fail(error, 400, ERR_CODE_WORKQUEUE_UNFILTERED,
			"multiple non-filtered consumers not allowed on workqueue stream");
	if (rc == -E2BIG)
		return nats_fail(error, 400, ERR_CODE_CONSUMER_LIMIT,
			"ringpost: the filter resembles too many filters of other consumers to be "
			"checked for overlaps; use fewer wildcards");
	return true;
}

/* Checks the parsed `value` of a stream's definition. Otherwise writes an error to `text`. */
static bool check_stream(
	struct nats_conflicts *c, const struct rp_definition *d, const json_t *value, char *text)
{
	json_t *options = json_object_get(value, "stream");
	json_t *config, *member;
	struct nats_error error;
	const char *name;
	bool valid;

	json_object_foreach(options, name, member)
	{
		if (has_own_field(name) && !nats_storage_is_request(name, member))
			return rp_definition_fail(text,
				"stream: %s belongs in another field of the definition; remove the option",
				name);
	}
	config = stored_config(value, (const char *)d->key.path.data, &error);
	valid = config && nats_check_routes(c, d->key.name, d->subjects, &error);
	json_decref(config);
	if (valid)
		return true;
	/* The error names the field of the definition that has the offending option. */
	return rp_definition_fail(
		text, "%s: %s", strstr(error.text, "subject") ? "subjects" : "stream", error.text);
}

/* Checks that the value of a consumer group is a valid consumer with the name in its key. */
static bool check_group_options(const struct rp_definition *d, char *text)
{
	const char *name = strrchr((const char *)d->key.path.data, '/') + 1;
	struct nats_error error;
	json_t *record = nats_consumer_record(d, &error);
	bool has_name = nats_string_is(json_object_get(record, "config"), "name", name);

	if (!record)
		return rp_definition_fail(text, "config: %s", error.text);
	json_decref(record);
	if (!has_name)
		return rp_definition_fail(
			text, "config: the name must be the last part of the key");
	return true;
}

/* Checks that the max_consumers of a stream allows a new consumer group. */
static bool check_group_count(struct nats_conflicts *c, const struct rp_definition *d, char *text)
{
	const struct rp_definition *stream = rp_catalog_find(c->catalog, d->key.name);
	/* The prefix "STREAM/" of the stream's groups. */
	struct rp_span siblings = {d->key.path.data, d->key.name.length + 1};
	json_t *value;
	uint64_t max;

	if (c->old || !stream)
		return true;
	c->work -= rp_cost_parse(strlen(stream->value));
	value = json_loads(stream->value, 0, NULL);
	max = nats_positive(json_object_get(value, "stream"), "max_consumers");
	json_decref(value);
	/* The catalog has the new group already, so the count may equal the limit. */
	if (max > 0 && rp_catalog_count(c->catalog, siblings).groups > max)
		return rp_definition_fail(text,
			"the stream allows no more consumers; delete some or raise its max_consumers");
	return true;
}

/* Checks the definition of a consumer group. Otherwise writes an error to `text`. */
static bool check_group(struct nats_conflicts *c, const struct rp_definition *d, char *text)
{
	struct nats_error error;

	if (!check_group_options(d, text))
		return false;
	if (!check_group_count(c, d, text))
		return false;
	if (nats_check_filters(c, d->key.path, d->filters, &error))
		return true;
	/* The search has given up, and has found no definition that the error could name. */
	if (c->work < 0)
		return rp_definition_fail(text, "config: %s", error.text);
	return rp_definition_fail(text,
		"config: the filter overlaps that of %.128s, but only one group may receive a "
		"message; narrow a filter",
		c->found.data);
}

bool rp_nats_check_definition(const struct rp_catalog *catalog, const struct rp_definition *old,
	const struct rp_definition *d, int64_t *work, char error[RP_DEFINITION_ERROR_BYTES])
{
	const int64_t allowance = RP_MIN(*work, (int64_t)NATS_CONFLICTS_WORK);
	struct nats_conflicts conflicts = {catalog, old, allowance};
	json_t *value = load_value(d, old ? old->ignored : NULL);
	bool is_group = d->key.kind == RP_DEFINITION_GROUP;
	bool is_stream = d->subjects || json_object_get(value, "stream");
	char key[NATS_KEY_BYTES];
	bool valid;

	if (!is_group && !is_stream)
		valid = true;
	else if (!nats_key_of(key, &d->key))
		valid = rp_definition_fail(error,
			"the name of a NATS stream or consumer must be ASCII, without white space and "
			"without . * > / \\ \"; use another name");
	else if (is_group)
		valid = check_group(&conflicts, d, error);
	else
		valid = check_stream(&conflicts, d, value, error);
	json_decref(value);
	/* The caller's allowance falls by what the search for conflicts has used. */
	*work -= allowance - conflicts.work;
	return valid;
}
