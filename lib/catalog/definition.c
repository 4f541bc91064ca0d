/* SPDX-License-Identifier: Apache-2.0 */

/* Parses the keys and the values of definitions. See definition.h. */

#include <ctype.h>
#include <inttypes.h>
#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/edit_distance.h>
#include <base/util/text_file.h>
#include <catalog/definition.h>
#include <model/inbox.h>
#include <model/key.h>
#include <model/subject.h>

_Static_assert(RP_FIELD_COUNT <= 32, "rp_definition.set has a bit for each field");

/* The filter of a consumer group that sets none. */
#define FILTER_ALL ">"

const char *const rp_quota_resource_names[RP_QUOTA_RESOURCE_COUNT] = {
#define X(name, help) #name,
	RP_QUOTA_RESOURCES(X)
#undef X
};

static bool skip(struct rp_span *text, const char *prefix)
{
	size_t length = strlen(prefix);

	if (text->length < length || memcmp(text->data, prefix, length) != 0)
		return false;
	*text = (struct rp_span){text->data + length, text->length - length};
	return true;
}

bool rp_catalog_has_key(struct rp_span key)
{
	return skip(&key, RP_CATALOG_PREFIX);
}

struct rp_definition_key rp_definition_key_parse(struct rp_span key)
{
	struct rp_definition_key k = {RP_DEFINITION_NONE};
	struct rp_span whole = key;
	bool is_pattern;

	if (skip(&key, RP_QUOTA_PREFIX) && (key.length == 0 || rp_queue_name_is_valid(key)))
		return (struct rp_definition_key){
			RP_DEFINITION_QUOTA, {key.data - 1, key.length + 1}, key};
	if (!skip(&whole, RP_DEFINITION_PREFIX))
		return k;
	k.path = key = whole;
	k.name = rp_subject_cut(&key, '/');
	/* A path that starts with a slash would be that of a quota. */
	if (!rp_queue_name_is_valid(k.name) || rp_queue_is_temporary(k.name))
		return (struct rp_definition_key){RP_DEFINITION_NONE};
	is_pattern =
		memchr(k.name.data, '*', k.name.length) || memchr(k.name.data, '?', k.name.length);
	if (!key.data)
		k.kind = is_pattern ? RP_DEFINITION_PATTERN : RP_DEFINITION_QUEUE;
	else if (!is_pattern && skip(&key, &RP_DEFINITION_GROUPS[1]) && rp_queue_name_is_valid(key))
		k.kind = RP_DEFINITION_GROUP;
	return k;
}

struct rp_span rp_definition_key_format(char text[RP_DEFINITION_KEY_BYTES], struct rp_span path)
{
	const char *prefix = skip(&path, "/") ? RP_QUOTA_PREFIX : RP_DEFINITION_PREFIX;

	snprintf(text, RP_DEFINITION_KEY_BYTES, "%s%.*s", prefix, (int)path.length, path.data);
	return rp_span_of(text);
}

bool rp_definition_fail(char error[RP_DEFINITION_ERROR_BYTES], const char *format, ...)
{
	va_list arguments;

	va_start(arguments, format);
	vsnprintf(error, RP_DEFINITION_ERROR_BYTES, format, arguments);
	va_end(arguments);
	/* The text goes into log lines and into the headers of gRPC. */
	for (; *error; error++)
		*error = *error >= ' ' && *error <= '~' ? *error : '?';
	return false;
}

/* Appends bytes and a NUL at `*at`, and returns the copy. */
static char *append(char **at, const void *bytes, size_t length)
{
	char *copy = memcpy(*at, bytes, length);

	copy[length] = '\0';
	*at += length + 1;
	return copy;
}

static bool parse_choice(
	struct rp_queue_policy *p, const struct rp_queue_field *f, const json_t *value, char *error)
{
	char all[128] = "";

	for (unsigned i = 0; f->choices[i]; i++) {
		if (strcmp(json_string_value(value) ?: "", f->choices[i]) == 0) {
			rp_queue_field_set_number(f, p, i);
			return true;
		}
		snprintf(all + strlen(all), sizeof(all) - strlen(all), "%s\"%s\"",
			i == 0		    ? ""
			: f->choices[i + 1] ? ", "
					    : " or ",
			f->choices[i]);
	}
	return rp_definition_fail(error, "%s: expected %s", f->name, all);
}

static bool parse_queue(struct rp_queue_policy *p, const struct rp_queue_field *f,
	const json_t *value, char **at, char *error)
{
	struct rp_span name = {
		(const uint8_t *)json_string_value(value), json_string_length(value)};

	if (!name.data)
		return rp_definition_fail(error,
			"%s: expected the name of a queue, as a string of at most %d bytes without a slash",
			f->name, RP_NAME_BYTES_MAX);
	rp_queue_field_set_queue(f, p, append(at, name.data, name.length));
	return true;
}

static bool parse_field(struct rp_queue_policy *p, const struct rp_queue_field *f,
	const json_t *value, char **at, char *error)
{
	if (f->kind == RP_FIELD_QUEUE)
		return parse_queue(p, f, value, at, error);
	if (f->kind == RP_FIELD_CHOICE)
		return parse_choice(p, f, value, error);
	if (f->kind == RP_FIELD_BOOL && !json_is_boolean(value))
		return rp_definition_fail(error, "%s: expected true or false", f->name);
	if (f->kind != RP_FIELD_BOOL &&
		(!json_is_integer(value) || (uint64_t)json_integer_value(value) > f->max))
		return rp_definition_fail(error,
			"%s: expected a whole number from 0 to %" PRIu64 "%s%s", f->name, f->max,
			f->unit[0] ? " " : "", f->unit);
	rp_queue_field_set_number(f, p, (uint64_t)json_integer_value(value) + json_is_true(value));
	return true;
}

/* Appends a pattern to a list, which must end at `*at`. Returns false for any other value. */
static bool append_subject(const char **list, const json_t *item, char **at)
{
	struct rp_span subject = {
		(const uint8_t *)json_string_value(item), json_string_length(item)};

	if (!subject.data || !rp_subject_is_valid(subject, true))
		return false;
	if (*list)
		(*at)[-1] = ' ';
	else
		*list = *at;
	append(at, subject.data, subject.length);
	return true;
}

static bool parse_subjects(struct rp_definition *d, const json_t *subjects, char **at, char *error)
{
	bool valid = json_is_array(subjects);

	for (size_t i = 0; valid && i < json_array_size(subjects); i++)
		valid = append_subject(&d->subjects, json_array_get(subjects, i), at);
	if (valid)
		return true;
	d->subjects = NULL;
	return rp_definition_fail(
		error, "subjects: expected a list of NATS subjects, such as [\"orders.>\"]");
}

/* Copies the options of a consumer group that concern other definitions or permissions. */
static void parse_group(struct rp_definition *d, const json_t *config, char **at)
{
	const json_t *filters = json_object_get(config, "filter_subjects");

	append_subject(&d->deliver_subject, json_object_get(config, "deliver_subject"), at);
	append_subject(&d->filters, json_object_get(config, "filter_subject"), at);
	for (size_t i = 0; i < json_array_size(filters); i++)
		append_subject(&d->filters, json_array_get(filters, i), at);
	if (!d->filters)
		d->filters = append(at, FILTER_ALL, strlen(FILTER_ALL));
}

static bool parse_removing(struct rp_definition *d, const json_t *value, char *error)
{
	if (d->key.kind != RP_DEFINITION_QUEUE || !json_is_true(value))
		return rp_definition_fail(error, RP_DEFINITION_REMOVING
			": only the removal of a queue sets this field; omit the field");
	d->is_being_removed = true;
	return true;
}

static bool refuse_unknown(const char *name, char *error)
{
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];

		if ((name[0] && strcmp(name, f->nats_name) == 0) ||
			rp_edit_distance(name, f->name) <= 2)
			return rp_definition_fail(
				error, "%.64s: no such field; did you mean %s?", name, f->name);
	}
	return rp_definition_fail(error,
		"%.64s: no such field; `ringpostctl queue set --help` lists the fields", name);
}

static struct rp_quota *quota_new(const char *prefix)
{
	struct rp_quota *quota = malloc(sizeof(*quota));
	struct rp_quota_usage *usage = calloc(1, sizeof(*usage));

	RP_ASSERT(quota != NULL && usage != NULL);
	*quota = (struct rp_quota){.prefix = prefix, .usage = usage};
	usage->references = 1;
	for (unsigned i = 0; i < RP_QUOTA_RESOURCE_COUNT; i++)
		quota->limits[i] = RP_QUOTA_UNLIMITED;
	return quota;
}

static bool parse_limit(struct rp_quota *quota, const char *name, const json_t *value, char *error)
{
	for (unsigned i = 0; i < RP_QUOTA_RESOURCE_COUNT; i++) {
		if (strcmp(name, rp_quota_resource_names[i]) != 0)
			continue;
		if (!json_is_integer(value) || json_integer_value(value) < 0)
			return rp_definition_fail(
				error, "%s: expected a whole number from 0", name);
		quota->limits[i] = json_integer_value(value);
		return true;
	}
#define X(name, help) " " #name
	return rp_definition_fail(
		error, "%.64s: no such field; a quota has these:" RP_QUOTA_RESOURCES(X), name);
#undef X
}

static bool parse_member(struct rp_definition *d, struct rp_queue_policy *p, const char *name,
	const json_t *value, char **at, char *error)
{
	const struct rp_queue_field *f = rp_queue_field_find(name);

	if (d->quota)
		return parse_limit((struct rp_quota *)d->quota, name, value, error);
	if (f) {
		d->set |= 1u << (f - rp_queue_fields);
		return parse_field(p, f, value, at, error);
	}
	if (strcmp(name, RP_DEFINITION_REMOVING) == 0)
		return parse_removing(d, value, error);
	if (strcmp(name, "subjects") != 0 && strcmp(name, "stream") != 0)
		return refuse_unknown(name, error);
	if (d->key.kind == RP_DEFINITION_PATTERN)
		return rp_definition_fail(
			error, "%s: a pattern cannot be a NATS stream; name one queue", name);
	if (strcmp(name, "subjects") == 0)
		return parse_subjects(d, value, at, error);
	d->has_stream_options = true;
	return json_is_object(value) ||
	       rp_definition_fail(
		       error, "stream: expected an object with options of a NATS stream");
}

/* Takes an invalid setting out of a definition, if `tolerated` has that setting with that value. */
static bool tolerate(struct rp_definition *d, struct rp_queue_policy *p, const char *name,
	json_t *value, const json_t *tolerated)
{
	const struct rp_queue_field *f = d->quota ? NULL : rp_queue_field_find(name);

	if (!json_equal(value, json_object_get(tolerated, name)))
		return false;
	rp_definition_ignore(d, name, value);
	if (f == &rp_queue_fields[RP_FIELD_durability]) {
		/* The default, which is memory, could lose messages that the queue should keep. */
		p->durability = RP_QUEUE_DISK;
	} else if (f) {
		d->set &= ~(1u << (f - rp_queue_fields));
		memset((char *)p + f->offset, 0, f->bytes);
	}
	return true;
}

static bool check_fields(struct rp_definition *d, struct rp_queue_policy *p, const json_t *object,
	const json_t *tolerated, char *error)
{
	char cause[RP_FIELD_ERROR_BYTES];

	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];

		if (rp_queue_field_check(f, p, cause))
			continue;
		if (!tolerate(d, p, f->name, json_object_get(object, f->name), tolerated))
			return rp_definition_fail(error, "%s: %s", f->name, cause);
	}
	return true;
}

/* Keeps the fields of `p` that a definition sets, for rp_definition_policy(). */
static void pack_fields(struct rp_definition *d, const struct rp_queue_policy *p)
{
	char *at = d->text;

	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];

		if (!(d->set & 1u << i))
			continue;
		memcpy(at, (const char *)p + f->offset, f->bytes);
		at += f->bytes;
	}
	d->dead_letter = p->dead_letter;
}

struct rp_queue_policy rp_definition_policy(const struct rp_definition *d)
{
	struct rp_queue_policy p = {0};
	const char *at = d->text;

	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];

		if (!(d->set & 1u << i))
			continue;
		memcpy((char *)&p + f->offset, at, f->bytes);
		at += f->bytes;
	}
	return p;
}

const char *rp_definition_queue(const struct rp_definition *d, const struct rp_queue_field *f)
{
	const struct rp_queue_policy p = rp_definition_policy(d);

	return rp_queue_field_queue(f, &p);
}

/* Returns the space that pack_fields() needs for the members of an object. */
static size_t field_bytes(const json_t *object)
{
	size_t bytes = 0;

	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		if (json_object_get(object, rp_queue_fields[i].name))
			bytes += rp_queue_fields[i].bytes;
	}
	return bytes;
}

/* Names the stray character that a message of jansson is about, or returns NULL. */
static const char *character_fault(const char *message)
{
	const char *near = strstr(message, " near '");

	if (!near)
		return NULL;
	near += strlen(" near '");
	if (rp_text_begins_with_curly_quote(near))
		return "the value has curly quotes; replace them with straight ones";
	if (strcmp(near, "\u00a0'") == 0)
		return "the value has a no-break space; replace it with a plain space";
	if (strcmp(near, "\ufeff'") == 0)
		return "the value has a byte order mark; save the file without one";
	if (strcmp(near, "/'") == 0 || strcmp(near, "#'") == 0)
		return "the value has a comment; remove it";
	if (strcmp(message, "string or '}' expected near '}'") == 0)
		return "a comma follows the last field; remove it";
	return NULL;
}

/* Returns the JSON object in a value, which the caller releases, or NULL. */
static json_t *load_object(struct rp_span value, char *error)
{
	const char *text = value.length > 0 ? (const char *)value.data : "";
	json_error_t fault = {.text = "the value is not an object"};
	json_t *object = json_loadb(text, value.length, JSON_REJECT_DUPLICATES, &fault);
	const char *cause;

	if (json_is_object(object))
		return object;
	json_decref(object);
	/* The parser quotes the character at which it has stopped, which an error cannot show. */
	cause = character_fault(fault.text) ?: fault.text;
	rp_definition_fail(error, "expected a JSON object such as {\"ttl_ms\":60000}%s%s",
		cause[0] ? ": " : "", cause);
	return NULL;
}

static bool parse_object(
	struct rp_definition *d, json_t *object, const json_t *tolerated, char *at, char *error)
{
	struct rp_queue_policy policy = {0};
	const char *name;
	json_t *value;

	if (d->key.kind == RP_DEFINITION_GROUP) {
		parse_group(d, json_object_get(object, "config"), &at);
		return true;
	}
	json_object_foreach(object, name, value)
	{
		if (parse_member(d, &policy, name, value, &at, error))
			continue;
		if (!tolerate(d, &policy, name, value, tolerated))
			return false;
	}
	if (!check_fields(d, &policy, object, tolerated, error))
		return false;
	pack_fields(d, &policy);
	return true;
}

/* Returns a bound on the size of the strings that parse_object() copies, with their NULs. */
static size_t string_bytes(struct rp_span value)
{
	bool in_string = false;
	size_t bytes = 0, start = 0;

	for (size_t i = 0; i < value.length; i += 1 + (value.data[i] == '\\')) {
		if (value.data[i] != '"')
			continue;
		in_string = !in_string;
		if (in_string)
			start = i;
		else if (i + 1 == value.length || value.data[i + 1] != ':')
			bytes += i - start;
	}
	return bytes;
}

static uint32_t count_subjects(const char *list)
{
	uint32_t count = 0;

	for (; list; count++)
		rp_definition_take_subject(&list);
	return count;
}

/* Parses a value. Only a stored value, or a setting that `tolerated` has, may be invalid. */
static struct rp_definition *parse(struct rp_span key, struct rp_span value, bool is_stored,
	const json_t *tolerated, char error[RP_DEFINITION_ERROR_BYTES])
{
	struct rp_definition_key k = rp_definition_key_parse(key);
	struct rp_definition *d;
	size_t packed_bytes;
	json_t *object;
	bool valid;
	char *at;

	if (k.kind == RP_DEFINITION_NONE) {
		rp_definition_fail(error,
			"the prefix " RP_CATALOG_PREFIX
			" is for definitions; use " RP_DEFINITION_PREFIX "NAME or " RP_QUOTA_PREFIX
			"PREFIX, where a name has at most %d bytes and no slash, or a key with another prefix",
			RP_NAME_BYTES_MAX);
		return NULL;
	}
	if (value.length > RP_DEFINITION_VALUE_BYTES_MAX) {
		rp_definition_fail(error, "the value has more than %d bytes; shorten the value",
			RP_DEFINITION_VALUE_BYTES_MAX);
		return NULL;
	}
	object = load_object(value, error);
	if (!object)
		return NULL;
	packed_bytes = field_bytes(object);
	d = rp_zalloc(sizeof(*d) + packed_bytes + k.path.length + value.length + 2 +
		      string_bytes(value) + sizeof(FILTER_ALL));
	at = d->text + packed_bytes;
	d->references = 1;
	d->key = k;
	d->key.path.data = (uint8_t *)append(&at, k.path.data, k.path.length);
	d->key.name.data = d->key.path.data + (k.name.data - k.path.data);
	if (k.kind == RP_DEFINITION_QUOTA)
		d->quota = quota_new((const char *)d->key.name.data);
	d->value = append(&at, value.data, value.length);
	valid = parse_object(d, object, is_stored ? object : tolerated, at, error);
	json_decref(object);
	if (!valid) {
		rp_definition_unref(d);
		return NULL;
	}
	d->subject_count = count_subjects(d->filters ?: d->subjects);
	return d;
}

struct rp_definition *rp_definition_parse(
	struct rp_span key, struct rp_span value, char error[RP_DEFINITION_ERROR_BYTES])
{
	return rp_definition_parse_change(key, value, NULL, error);
}

struct rp_definition *rp_definition_parse_stored(
	struct rp_span key, struct rp_span value, char error[RP_DEFINITION_ERROR_BYTES])
{
	return parse(key, value, /* is_stored= */ true, NULL, error);
}

struct rp_definition *rp_definition_parse_change(struct rp_span key, struct rp_span value,
	const struct rp_definition *old, char error[RP_DEFINITION_ERROR_BYTES])
{
	return parse(key, value, /* is_stored= */ false, old ? old->ignored : NULL, error);
}

void rp_definition_ignore(struct rp_definition *d, const char *name, json_t *value)
{
	if (!d->ignored)
		d->ignored = json_object();
	json_object_set(d->ignored, name, value);
}

const char *rp_definition_describe_ignored(
	const struct rp_definition *d, char text[RP_DEFINITION_ERROR_BYTES])
{
	char *settings = json_dumps(d->ignored, JSON_COMPACT);
	char key[RP_DEFINITION_KEY_BYTES];

	RP_ASSERT(settings != NULL);
	rp_definition_key_format(key, d->key.path);
	rp_definition_fail(
		text, "%s has settings that this version cannot apply: %s", key, settings);
	free(settings);
	return text;
}

struct rp_span rp_definition_take_subject(const char **list)
{
	const char *space = strchr(*list, ' ');
	struct rp_span item = {
		(const uint8_t *)*list, space ? (size_t)(space - *list) : strlen(*list)};

	*list = space ? space + 1 : NULL;
	return item;
}

bool rp_definition_lists_subject(const char *list, struct rp_span subject)
{
	while (list) {
		struct rp_span item = rp_definition_take_subject(&list);

		if (rp_span_equal(item, subject))
			return true;
	}
	return false;
}

void rp_definition_unref(struct rp_definition *d)
{
	if (!d || --d->references > 0)
		return;
	if (d->quota && --d->quota->usage->references == 0)
		free(d->quota->usage);
	free((void *)d->quota);
	json_decref(d->ignored);
	free(d);
}
