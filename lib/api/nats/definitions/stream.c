/* SPDX-License-Identifier: Apache-2.0 */

/* Translates between definitions and the configurations of JetStream. See stream_priv.h. */

#include <errno.h>
#include <stdio.h>

#include <base/util/alloc.h>
#include <api/nats/definitions/stream_priv.h>
#include <catalog/overlap.h>

/* The subjects of all streams together. */
#define ROUTES_MAX 8192
/* The cost of parsing a byte of JSON, in the units of nats_conflicts.work. */
#define JSON_BYTE_COST 8
#define TIME_UNKNOWN "0001-01-01T00:00:00Z"

/* ---- Names ---- */

bool nats_key_of(char key[NATS_KEY_BYTES], const struct rp_definition_key *from)
{
	struct rp_span group = from->path;
	bool is_group = from->kind == RP_DEFINITION_GROUP;

	if (is_group) {
		nats_skip(&group, from->name);
		nats_skip(&group, SPAN(RP_DEFINITION_GROUPS));
	}
	snprintf(key, NATS_KEY_BYTES, "%.*s%s%.*s", SPAN_ARGS(from->name), is_group ? "." : "",
		is_group ? (int)group.length : 0, group.data);
	return (is_group || from->kind == RP_DEFINITION_QUEUE) && nats_name_is_valid(from->name) &&
	       nats_name_is_valid(group);
}

char *nats_path_of(struct rp_span key)
{
	size_t size = key.length + sizeof(RP_DEFINITION_GROUPS);
	struct rp_span stream = rp_subject_cut(&key, '.');
	char *path = rp_malloc(size);

	snprintf(path, size, "%.*s%s%.*s", SPAN_ARGS(stream), key.data ? RP_DEFINITION_GROUPS : "",
		(int)key.length, key.data ?: stream.data);
	return path;
}

/* ---- From a definition to a configuration ---- */

/* Returns true if a field is a limit that NATS has as a number. A duration is in nanoseconds. */
static bool is_limit(const struct rp_queue_field *f)
{
	return f->nats_name[0] && !f->choices && f != &rp_queue_fields[RP_FIELD_copies];
}

static void report_policy(json_t *config, const struct rp_queue_policy *p, unsigned replicas_max)
{
	for (const struct rp_queue_field *f = rp_queue_fields; f < rp_queue_fields + RP_FIELD_COUNT;
		f++) {
		if (is_limit(f) && rp_queue_field_is_set(f, p))
			json_object_set_new(config, f->nats_name,
				json_integer((json_int_t)(rp_queue_field_number(f, p) * f->scale)));
	}
	if (p->depth_max || p->bytes_max || p->drop_oldest)
		json_object_set_new(config, "discard", json_string(p->drop_oldest ? "old" : "new"));
	json_object_set_new(
		config, "storage", json_string(p->durability == RP_QUEUE_DISK ? "file" : "memory"));
	json_object_set_new(config, "num_replicas",
		json_integer(rp_queue_policy_copies(p, RP_MAX(replicas_max, 1u))));
}

/* Returns the configuration that the fields `stream` and `subjects` of a value give, or NULL. */
static json_t *stored_config(const json_t *value, const char *name, struct nats_error *error)
{
	json_t *request = json_pack("{s:s}", "retention", "workqueue"), *config;
	json_t *subjects = json_object_get(value, "subjects");

	json_object_update(request, json_object_get(value, "stream"));
	json_object_del(request, "created");
	json_object_del(request, "subjects");
	if (subjects)
		json_object_set(request, "subjects", subjects);
	config = nats_stream_config(request, name, 0, error);
	if (json_array_size(subjects) == 0)
		json_object_del(config, "subjects");
	json_decref(request);
	return config;
}

static json_t *record_new(const json_t *holder, json_t *config)
{
	const char *created = nats_string(holder, "created");

	return config ? json_pack("{s:s,s:o}", "created", created[0] ? created : TIME_UNKNOWN,
				"config", config)
		      : NULL;
}

json_t *nats_stream_record(const struct rp_definition *d, const struct rp_queue_policy *in_force,
	unsigned replicas_max, struct nats_error *error)
{
	json_t *value = json_loads(d->value, 0, NULL);
	json_t *config = stored_config(value, (const char *)d->key.path.data, error), *record;

	if (config)
		report_policy(config, in_force, replicas_max);
	record = record_new(json_object_get(value, "stream"), config);
	json_decref(value);
	return record;
}

json_t *nats_consumer_record(const struct rp_definition *d, struct nats_error *error)
{
	json_t *value = json_loads(d->value, 0, NULL), *stored = json_object_get(value, "config");
	json_t *config = NULL, *record;

	if (!json_is_object(stored) ||
		json_object_size(value) > 1u + json_is_string(json_object_get(value, "created")))
		nats_fail(error, ERROR_BAD_REQUEST,
			"expected {\"config\":{...}} with the options of a JetStream consumer");
	else
		config = nats_consumer_config(stored, 0, error);
	record = record_new(value, config);
	json_decref(value);
	return record;
}

/* ---- From a configuration to a definition ---- */

static void set_field(json_t *value, enum rp_queue_field_index index, uint64_t number)
{
	const struct rp_queue_field *f = &rp_queue_fields[index];

	json_object_set_new(value, f->name,
		f->choices ? json_string(f->choices[number]) : json_integer((json_int_t)number));
}

static void define_limits(json_t *value, const struct nats_stream_change *c)
{
	bool drops = strcmp(nats_string(c->config, "discard"), "old") == 0;
	bool had_limit = c->old && (c->old->policy.depth_max || c->old->policy.bytes_max);

	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];
		uint64_t asked;

		if (!is_limit(f))
			continue;
		asked = RP_MIN(
			(nats_positive(c->config, f->nats_name) + f->scale - 1) / f->scale, f->max);
		if (asked && (c->is_new || asked != rp_queue_field_number(f, &c->in_force)))
			set_field(value, i, asked);
		else if (!asked && !c->is_new && nats_positive(value, f->name))
			json_object_del(value, f->name);
	}
	/* Without a limit of the stream, `discard` must not lose messages at a limit of the node.
	 */
	if (nats_positive(c->config, "max_msgs") || nats_positive(c->config, "max_bytes")) {
		if (c->is_new || drops != c->in_force.drop_oldest)
			set_field(value, RP_FIELD_overflow, drops);
	} else if (had_limit && !c->is_new) {
		json_object_del(value, "overflow");
	} else if (!drops && c->in_force.drop_oldest) {
		set_field(value, RP_FIELD_overflow, false);
	}
}

static void define_storage(json_t *value, const struct nats_stream_change *c)
{
	unsigned copies = (unsigned)nats_positive(c->config, "num_replicas");
	unsigned durability = strcmp(nats_string(c->config, "storage"), "file") == 0 ? RP_QUEUE_DISK
			      : copies > 1 ? RP_QUEUE_REPLICATED
					   : RP_QUEUE_MEMORY;
	unsigned own = c->old ? c->old->policy.durability : RP_QUEUE_MEMORY;

	if (c->is_new && own >= durability && own)
		copies = RP_MAX(copies, rp_queue_policy_copies(&c->old->policy, c->replicas_max));
	if (c->is_new ? durability > own
		      : durability && (durability < own || durability > c->in_force.durability))
		set_field(value, RP_FIELD_durability, durability);
	if (durability &&
		(c->is_new || copies != rp_queue_policy_copies(&c->in_force, c->replicas_max)))
		set_field(value, RP_FIELD_copies, copies);
	if (!durability && own && !c->is_new) {
		json_object_del(value, "durability");
		json_object_del(value, "copies");
		json_object_del(value, "min_copies");
	}
}

/* Returns true if the field `stream` cannot have this option, because another field has it. */
static bool has_own_field(const char *option)
{
	for (unsigned i = 0; option[0] && i < RP_FIELD_COUNT; i++) {
		if (i != RP_FIELD_overflow && strcmp(rp_queue_fields[i].nats_name, option) == 0)
			return true;
	}
	return strcmp(option, "subjects") == 0 || strcmp(option, "name") == 0;
}

/* Returns the options that belong in the field `stream`, apart from those with their defaults. */
static json_t *other_options(json_t *config)
{
	struct nats_error error;
	json_t *defaults = stored_config(NULL, "s", &error), *options = json_object(), *value;
	const char *name;

	json_object_foreach(config, name, value)
	{
		if (!has_own_field(name) && !json_equal(value, json_object_get(defaults, name)))
			json_object_set(options, name, value);
	}
	json_decref(defaults);
	return options;
}

json_t *nats_stream_definition(
	const struct nats_stream_change *c, json_t *now, enum nats_stream_difference *difference)
{
	json_t *before = json_loads(c->old ? c->old->value : "{}", 0, NULL);
	json_t *value = json_copy(before), *options = other_options(c->config), *copy;
	json_t *created = json_object_get(json_object_get(before, "stream"), "created");
	json_t *subjects = json_object_get(c->config, "subjects"), *config, *old_options;
	struct nats_error error;

	define_limits(value, c);
	define_storage(value, c);
	if (subjects)
		json_object_set(value, "subjects", subjects);
	config = stored_config(before, "s", &error);
	old_options = other_options(config);
	copy = json_copy(options);
	*difference = json_equal(options, old_options) ? NATS_STREAM_SAME : NATS_STREAM_EQUIVALENT;
	json_object_del(copy, "discard");
	json_object_del(old_options, "discard");
	if (!c->old || !json_equal(value, before) || !json_equal(copy, old_options))
		*difference = NATS_STREAM_DIFFERS;
	json_object_set(options, "created", created ?: now);
	json_object_set_new(value, "stream", options);
	json_decref(old_options);
	json_decref(config);
	json_decref(before);
	json_decref(copy);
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

bool nats_check_routes(struct nats_conflicts *c, struct rp_span name, const char *subjects,
	struct nats_error *error)
{
	const struct rp_definition *listed = rp_catalog_find(c->catalog, name);
	const char *kept = c->old ? c->old->subjects : NULL;
	uint32_t count = count_subjects(subjects);
	uint32_t others = c->catalog->counts[RP_CATALOG_SUBJECTS] -
			  count_subjects(listed ? listed->subjects : NULL);
	int rc = find_overlap(c, (struct rp_catalog_subject){.path = name}, subjects, kept);

	if (rc == -EEXIST)
		return nats_fail(error, 400, 10065, "subjects overlap with an existing stream");
	if (rc == -E2BIG)
		return nats_fail(error, 400, 10027,
			"ringpost: the subjects resemble too many subjects of other streams to be "
			"checked for overlaps; use fewer wildcards, or other first tokens");
	if (count > count_subjects(kept) && others + count > ROUTES_MAX)
		return nats_fail(error, 400, 10027,
			"ringpost: all streams together have at most %d subjects; use wildcards",
			ROUTES_MAX);
	return true;
}

bool nats_check_filters(
	struct nats_conflicts *c, struct rp_span path, const char *filter, struct nats_error *error)
{
	struct rp_span rest = path;
	struct rp_catalog_subject wanted = {.queue = rp_subject_cut(&rest, '/'), .path = path};
	int rc = find_overlap(c, wanted, filter[0] ? filter : ">", c->old ? c->old->filters : NULL);

	if (rc == -EEXIST && filter[0])
		return nats_fail(
			error, 400, 10100, "filtered consumer not unique on workqueue stream");
	if (rc == -EEXIST)
		return nats_fail(error, 400, 10099,
			"multiple non-filtered consumers not allowed on workqueue stream");
	if (rc == -E2BIG)
		return nats_fail(error, 400, 10026,
			"ringpost: the filter resembles too many filters of other consumers to be "
			"checked for overlaps; use fewer wildcards");
	return true;
}

static bool check_stream(
	struct nats_conflicts *c, const struct rp_definition *d, const json_t *value, char *text)
{
	json_t *options = json_object_get(value, "stream"), *config, *member;
	struct nats_error error;
	const char *name;
	bool valid;

	json_object_foreach(options, name, member)
	{
		if (has_own_field(name))
			return rp_definition_fail(text,
				"stream: %s belongs in another field of the definition; remove the option",
				name);
	}
	config = stored_config(value, (const char *)d->key.path.data, &error);
	valid = config && nats_check_routes(c, d->key.name, d->subjects, &error);
	json_decref(config);
	return valid || rp_definition_fail(text, "%s: %s",
				strstr(error.text, "subject") ? "subjects" : "stream", error.text);
}

static bool check_group_options(const struct rp_definition *d, char *text)
{
	const char *name = strrchr((const char *)d->key.path.data, '/') + 1;
	struct nats_error error;
	json_t *record = nats_consumer_record(d, &error);
	bool has_name = strcmp(nats_string(json_object_get(record, "config"), "name"), name) == 0;

	if (!record)
		return rp_definition_fail(text, "config: %s", error.text);
	json_decref(record);
	return has_name ||
	       rp_definition_fail(text, "config: the name must be the last part of the key");
}

/* Checks that the max_consumers of a stream allows a new consumer group. */
static bool check_group_count(struct nats_conflicts *c, const struct rp_definition *d, char *text)
{
	const struct rp_definition *stream = rp_catalog_find(c->catalog, d->key.name);
	struct rp_span siblings = {d->key.path.data, d->key.name.length + 1};
	json_t *value;
	uint64_t max;

	if (c->old || !stream)
		return true;
	c->work -= JSON_BYTE_COST * (int64_t)strlen(stream->value);
	value = json_loads(stream->value, 0, NULL);
	max = nats_positive(json_object_get(value, "stream"), "max_consumers");
	json_decref(value);
	return max == 0 || rp_catalog_count(c->catalog, siblings).groups <= max ||
	       rp_definition_fail(text,
		       "the stream allows no more consumers; delete some or raise its max_consumers");
}

static bool check_group(struct nats_conflicts *c, const struct rp_definition *d, char *text)
{
	struct nats_error error;

	if (!check_group_options(d, text) || !check_group_count(c, d, text))
		return false;
	if (nats_check_filters(c, d->key.path, d->filters, &error))
		return true;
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
	struct nats_conflicts conflicts = {catalog, old, NATS_CONFLICTS_WORK};
	bool is_group = d->key.kind == RP_DEFINITION_GROUP, valid;
	json_t *value = json_loads(d->value, 0, NULL);
	char key[NATS_KEY_BYTES];

	if (!is_group && !d->subjects && !json_object_get(value, "stream"))
		valid = true;
	else if (!nats_key_of(key, &d->key))
		valid = rp_definition_fail(error,
			"the name of a NATS stream or consumer must be ASCII, without white space and "
			"without . * > / \\ \"; use another name");
	else
		valid = is_group ? check_group(&conflicts, d, error)
				 : check_stream(&conflicts, d, value, error);
	json_decref(value);
	*work -= NATS_CONFLICTS_WORK - conflicts.work;
	return valid;
}
