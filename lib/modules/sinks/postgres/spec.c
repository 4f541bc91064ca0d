/* SPDX-License-Identifier: Apache-2.0 */

/* Parses the option postgres.upsert into entries. postgres.h describes the syntax. */

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <modules/sinks/postgres/postgres_priv.h>
#include <base/util/alloc.h>
#include <model/key.h>

static struct rp_span trim(const char *from, const char *to)
{
	while (from < to && strchr(" \t\r", *from))
		from++;
	while (to > from && strchr(" \t\r", to[-1]))
		to--;
	return (struct rp_span){(const uint8_t *)from, (size_t)(to - from)};
}

static bool is_queue_key(struct rp_span event, struct rp_span *name)
{
	static const char *const roots[] = {"/q/", "/queue/"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(roots); i++) {
		size_t n = strlen(roots[i]);

		if (event.length > n && memcmp(event.data, roots[i], n) == 0) {
			*name = (struct rp_span){event.data + n, event.length - n};
			return true;
		}
	}
	return false;
}

static const char *event_parse(struct pg_spec *s, struct rp_span event)
{
	if (event.length == 0)
		return "the queue name or key prefix before '=' is missing";
	if (is_queue_key(event, &event)) {
		s->is_prefix = false;
	} else if (event.data[0] == '/') {
		s->is_prefix = true;
	}
	if (!s->is_prefix && !rp_queue_name_is_valid(event))
		return "the queue name is invalid; expected 1 to 255 bytes without '/' or a zero byte";
	s->event = rp_format("%.*s", (int)event.length, (const char *)event.data);
	return NULL;
}

static const char *table_parse(struct pg_spec *s, struct rp_span table)
{
	const uint8_t *dot = table.length ? memchr(table.data, '.', table.length) : NULL;
	struct rp_span schema = {table.data, dot ? (size_t)(dot - table.data) : 0}, rest = table;
	char *a, *b;

	if (dot)
		rest = (struct rp_span){dot + 1, table.length - schema.length - 1};
	if (!dot || schema.length == 0 || rest.length == 0)
		return "expected schema.table";
	a = pg_quote(schema);
	b = pg_quote(rest);
	s->table = rp_format("%s.%s", a, b);
	free(a);
	free(b);
	return NULL;
}

static const char *columns_parse(struct pg_spec *s, const char *from, const char *to)
{
	for (;;) {
		const char *comma = memchr(from, ',', (size_t)(to - from));
		struct rp_span name = trim(from, comma ? comma : to);

		if (name.length == 0)
			return "a key column's name is empty";
		if (s->key_count == PG_COLUMNS_MAX)
			return "an entry can have at most 16 key columns";
		s->key[s->key_count++] =
			rp_format("%.*s", (int)name.length, (const char *)name.data);
		if (!comma)
			return NULL;
		from = comma + 1;
	}
}

/* Names the parking queue after the table and the key columns, such as pg:public.config:name. */
static const char *parking_parse(struct pg_spec *s, struct rp_span table)
{
	s->parking = rp_format("pg:%.*s", (int)table.length, (const char *)table.data);
	for (unsigned i = 0; i < s->key_count; i++) {
		char *longer = rp_format("%s%c%s", s->parking, i ? ',' : ':', s->key[i]);

		free(s->parking);
		s->parking = longer;
	}
	for (char *c = s->parking; (c = strpbrk(c, "/*?"));)
		*c = '_';
	return strlen(s->parking) > RP_NAME_BYTES_MAX
		       ? "the table and the key columns of a prefix name its parking queue; use at most 252 bytes for them"
		       : NULL;
}

/*
 * Appends the entry of a prefix's parking queue, unless the queue has one. Returns the new count.
 */
static int parking_add(struct pg_spec *specs, int count, const struct pg_spec *prefix)
{
	for (int i = 0; i < count; i++)
		if (strcmp(specs[i].event, prefix->parking) == 0)
			return count;
	specs[count] = (struct pg_spec){.event = rp_format("%s", prefix->parking),
		.table = rp_format("%s", prefix->table),
		.key_count = prefix->key_count};
	for (unsigned i = 0; i < prefix->key_count; i++)
		specs[count].key[i] = rp_format("%s", prefix->key[i]);
	return count + 1;
}

/*
 * Returns true if an event begins with a whole entry. The event of "a=s.t:id b=s.u:id" would be
 * "a=s.t:id b", because a name may contain '='.
 */
static bool hides_entry(struct rp_span event)
{
	static const char *const marks[] = {"=", ".:", " \t\r,"};
	size_t found = 0;

	for (size_t i = 0; i < event.length && found < RP_ARRAY_SIZE(marks); i++)
		found += strchr(marks[found], event.data[i]) != NULL;
	return found == RP_ARRAY_SIZE(marks);
}

/* Two entries of one queue would each get a part of its messages. Returns NULL, or the error. */
static const char *duplicate_check(const struct pg_spec *specs, int last)
{
	for (int i = 0; i < last && !specs[last].is_prefix; i++)
		if (strcmp(specs[i].event, specs[last].event) == 0)
			return "the queue already has an entry; a queue can feed only one table";
	return NULL;
}

/* Parses one entry. Returns NULL, or the error message. */
static const char *spec_parse(struct pg_spec *s, struct rp_span text, const char *dead_letter)
{
	const char *from = (const char *)text.data, *end = from + text.length;
	const char *equal = memrchr(from, '=', text.length);
	const char *colon = memrchr(from, ':', text.length), *problem;

	if (!equal || !colon || colon < equal)
		return "expected <event>=<schema.table>:<column>[,<column>]";
	if (hides_entry(trim(from, equal)))
		return "this looks like several entries; separate them with semicolons, or write "
		       "`upsert: |` in YAML and put each on a line";
	problem = event_parse(s, trim(from, equal));
	if (!problem)
		problem = table_parse(s, trim(equal + 1, colon));
	if (!problem)
		problem = columns_parse(s, colon + 1, end);
	if (!problem && s->is_prefix)
		problem = parking_parse(s, trim(equal + 1, colon));
	if (!problem && strcmp(s->parking ?: s->event, dead_letter) == 0)
		problem = "an entry cannot consume the queue of postgres.dead_letter";
	return problem;
}

void pg_spec_free(struct pg_spec *s)
{
	free(s->event);
	free(s->table);
	free(s->parking);
	for (unsigned i = 0; i < s->key_count; i++)
		free(s->key[i]);
	*s = (struct pg_spec){0};
}

int pg_specs_parse(const char *text, const char *dead_letter,
	struct pg_spec specs[RP_POSTGRES_ENTRIES_MAX], char *error, size_t error_size)
{
	int count = 0;

	while (*text) {
		size_t n = strcspn(text, ";\n");
		struct rp_span entry = trim(text, text + n);
		const char *problem = NULL;

		text += n + (text[n] != '\0');
		if (entry.length == 0)
			continue;
		if (count == RP_POSTGRES_ENTRIES_MAX / 2) {
			problem = "at most 64 entries are allowed";
		} else {
			specs[count] = (struct pg_spec){0};
			problem = spec_parse(&specs[count], entry, dead_letter);
			if (!problem)
				problem = duplicate_check(specs, count);
			count++;
		}
		if (!problem)
			continue;
		snprintf(error, error_size, "%.*s: %s", (int)RP_MIN(entry.length, 200u),
			(const char *)entry.data, problem);
		while (count > 0)
			pg_spec_free(&specs[--count]);
		return -EINVAL;
	}
	for (int i = 0; i < count; i++)
		if (specs[i].is_prefix)
			count = parking_add(specs, count, &specs[i]);
	return count;
}

int rp_postgres_check(const char *upsert, const char *dead_letter, char *error, size_t error_size)
{
	struct pg_spec *specs = rp_zalloc(RP_POSTGRES_ENTRIES_MAX * sizeof(*specs));
	int count = pg_specs_parse(upsert, dead_letter, specs, error, error_size);

	for (int i = 0; i < count; i++)
		pg_spec_free(&specs[i]);
	free(specs);
	return count < 0 ? count : 0;
}
