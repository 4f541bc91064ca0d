/* SPDX-License-Identifier: Apache-2.0 */

/* Describes and logs the changes of definitions; see change_log.h. */

#include <jansson.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include <base/util/alloc.h>
#include <base/util/log.h>
#include <catalog/definition.h>
#include <node/control/catalog/change_log.h>

/* A log line has at most 1023 bytes, and begins with the author. */
#define TEXT_BYTES 900
#define VALUE_BYTES_MAX 100
/* A short request can delete thousands of definitions, and parsing all would stall the thread. */
#define DETAILED_DELETIONS_MAX 64

struct control_change {
	struct control_change *next;
	int64_t revision;
	uint32_t position;    /* The number of earlier changes with this revision. */
	uint32_t field_count; /* The number of fields that differ. */
	char text[TEXT_BYTES];
};

/* Appends to the text. A text that does not fit ends with three dots. */
__attribute__((format(printf, 2, 3))) static void append(
	struct control_change *c, const char *format, ...)
{
	size_t used = strlen(c->text);
	va_list args;
	int length;

	va_start(args, format);
	length = vsnprintf(c->text + used, TEXT_BYTES - used, format, args);
	va_end(args);
	if (used + (size_t)length >= TEXT_BYTES)
		strcpy(c->text + TEXT_BYTES - sizeof("..."), "...");
}

static void append_subject(struct control_change *c, struct rp_definition_key key)
{
	const char *kind = key.kind == RP_DEFINITION_PATTERN ? "pattern"
			   : key.kind == RP_DEFINITION_QUOTA ? "quota"
							     : "queue";

	if (key.kind == RP_DEFINITION_GROUP) {
		size_t offset = key.name.length + strlen(RP_DEFINITION_GROUPS);

		append(c, "the consumer group \"%.*s\" of ", (int)(key.path.length - offset),
			(const char *)key.path.data + offset);
	}
	append(c, "the %s \"%.*s\"", kind, (int)key.name.length, (const char *)key.name.data);
}

static void append_value(struct control_change *c, const json_t *value)
{
	char *text = value ? json_dumps(value, JSON_COMPACT | JSON_ENCODE_ANY) : NULL;
	bool is_cut = text && strlen(text) > VALUE_BYTES_MAX;

	append(c, "%.*s%s", VALUE_BYTES_MAX, text ? text : "unset", is_cut ? "..." : "");
	free(text);
}

static void append_field(struct control_change *c, const char *path, json_t *was, json_t *is)
{
	append(c, "%s%s ", c->field_count == 0 ? ": " : ", ", path);
	append_value(c, was);
	append(c, " -> ");
	append_value(c, is);
	c->field_count++;
}

/*
 * Lists the members in which two objects differ. Either object may be NULL.
 *
 * @param prefix "" for a whole definition, or the name of a nested object and a dot.
 */
static void append_differences(
	struct control_change *c, const char *prefix, json_t *was, json_t *is)
{
	json_t *names = json_object(), *unused;
	const char *name;

	json_object_update(names, is);
	json_object_update(names, was);
	json_object_foreach(names, name, unused)
	{
		json_t *old = json_object_get(was, name), *new = json_object_get(is, name);
		bool is_nested = !prefix[0] && json_is_object(old) && json_is_object(new);
		char path[128];

		if (json_equal(old, new))
			continue;
		snprintf(path, sizeof(path), "%s%s%s", prefix, name, is_nested ? "." : "");
		if (is_nested)
			append_differences(c, path, old, new);
		else
			append_field(c, path, old, new);
	}
	json_decref(names);
}

static bool exists(const struct rp_kv_version *v)
{
	return v && !v->deleted;
}

/* Returns the parsed value of a key, or NULL if the key does not exist. */
static json_t *fields_of(const struct rp_kv_version *v)
{
	struct rp_span value;

	if (!exists(v))
		return NULL;
	value = rp_kv_version_value(v);
	return json_loadb((const char *)value.data, value.length, 0, NULL);
}

void control_changes_note(
	struct control_changes *changes, int64_t revision, const struct rp_kv_event *event)
{
	struct rp_definition_key key = rp_definition_key_parse(rp_kv_version_key(event->kv));
	const char *verb = !exists(event->kv)	 ? "deleted"
			   : exists(event->prev) ? "changed"
						 : "created";
	struct control_change *c;
	json_t *was = NULL, *is;

	if (key.kind == RP_DEFINITION_NONE)
		return;
	c = rp_zalloc(sizeof(*c));
	c->revision = revision;
	if (changes->last && changes->last->revision == revision)
		c->position = changes->last->position + 1;
	if (exists(event->kv) || c->position < DETAILED_DELETIONS_MAX)
		was = fields_of(event->prev);
	is = fields_of(event->kv);
	append(c, "%s the definition of ", verb);
	append_subject(c, key);
	append_differences(c, "", was, is);
	json_decref(was);
	json_decref(is);
	/* Many clients put the same definition again at each start. */
	if (exists(event->prev) && exists(event->kv) && c->field_count == 0) {
		free(c);
		return;
	}
	if (changes->last)
		changes->last->next = c;
	else
		changes->first = c;
	changes->last = c;
}

void control_changes_log(
	const struct control_changes *changes, int64_t revision, const char *author)
{
	for (const struct control_change *c = changes->first; c; c = c->next) {
		if (c->revision == revision)
			RP_LOG(RP_LOG_ETCD, RP_LOG_INFO, "audit: %s %s", author, c->text);
	}
}

void control_changes_clear(struct control_changes *changes)
{
	while (changes->first) {
		struct control_change *c = changes->first;

		changes->first = c->next;
		free(c);
	}
	changes->last = NULL;
}
