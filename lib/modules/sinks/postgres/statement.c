/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Builds the upsert statements for a value. The value travels as a parameter, so only quoted names
 * become SQL text.
 *
 * A statement names no type except the table's row type, so a value is always converted to the
 * columns' present types.
 */

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/bytebuf.h>
#include <base/util/fnv.h>
#include <modules/sinks/postgres/postgres_priv.h>

/* PostgreSQL truncates longer identifiers (NAMEDATALEN - 1). */
#define COLUMN_NAME_BYTES_MAX 63
/* Only the server interprets numbers, so an integer of any size must pass. */
#define PARSE_FLAGS JSON_DECODE_INT_AS_REAL

char *pg_quote(struct rp_span name)
{
	char *text = rp_zalloc(2 * name.length + 3), *at = text;

	*at++ = '"';
	for (size_t i = 0; i < name.length; i++) {
		if (name.data[i] == '"')
			*at++ = '"';
		*at++ = (char)name.data[i];
	}
	*at = '"';
	return text;
}

static char *quote_text(const char *name)
{
	return pg_quote((struct rp_span){(const uint8_t *)name, strlen(name)});
}

/* ---- The text of a statement ---- */

static bool is_key(const struct pg_spec *s, const char *name)
{
	for (unsigned i = 0; i < s->key_count; i++)
		if (strcmp(s->key[i], name) == 0)
			return true;
	return false;
}

/* Appends an item to a list, and frees `item`. */
static void append(struct rp_bytebuf *list, const char *separator, char *item)
{
	if (list->length > 0)
		rp_bytebuf_append(list, separator, strlen(separator));
	rp_bytebuf_append(list, item, strlen(item));
	*rp_bytebuf_reserve(list, 1) = '\0';
	free(item);
}

/** The lists from which the statements are made. Each is a string, unless its length is 0. */
struct clauses {
	struct rp_bytebuf columns, keys;
	struct rp_bytebuf sets;	   /**< Assigns the columns that are no keys. */
	struct rp_bytebuf matches; /**< Compares the keys of `stored` and `excluded`. */
};

static struct clauses clauses_of(const struct pg_spec *spec, json_t *fields)
{
	struct clauses c = {0};
	const char *name;
	json_t *unused;

	json_object_foreach(fields, name, unused)
	{
		char *quoted = quote_text(name);

		if (!is_key(spec, name))
			append(&c.sets, ",", rp_format("%s=excluded.%s", quoted, quoted));
		append(&c.columns, ",", quoted);
	}
	for (unsigned i = 0; i < spec->key_count; i++) {
		char *quoted = quote_text(spec->key[i]);

		append(&c.matches, " and ", rp_format("stored.%s=excluded.%s", quoted, quoted));
		append(&c.keys, ",", quoted);
	}
	return c;
}

/* Builds the WITH clause that updates the row of one object. `found` has a row if one matches. */
static char *update_clause(const char *table, const char *base, const struct clauses *c)
{
	char *found, *sql;

	if (c->sets.length > 0)
		found = rp_format(
			"update %s stored set %s from given excluded where %s returning 1", table,
			c->sets.data, c->matches.data);
	else
		found = rp_format(
			"select from %s stored, given excluded where %s", table, c->matches.data);
	sql = rp_format("with given as (select * from jsonb_populate_record(%s, $1::jsonb -> 0)), "
			"found as (%s) ",
		base, found);
	free(found);
	return sql;
}

/*
 * Builds the upsert for objects with the given fields.
 *
 * The base record of the JSON functions is a row of nulls. With a null in its place, a function
 * would check the omitted columns, and fail on a domain that is NOT NULL.
 */
static char *statement(const struct pg_spec *spec, json_t *fields, bool updates_first)
{
	struct clauses c = clauses_of(spec, fields);
	char *base = rp_format("row((null::%s).*)::%s", spec->table, spec->table);
	char *update = updates_first ? update_clause(spec->table, base, &c) : NULL;
	char *source = updates_first ? rp_format("given where not exists (select from found)")
				     : rp_format("jsonb_populate_recordset(%s, $1::jsonb)", base);
	char *sql = rp_format("%sinsert into %s (%s) select %s from %s on conflict (%s) do %s%s",
		update ?: "", spec->table, c.columns.data, c.columns.data, source, c.keys.data,
		c.sets.length > 0 ? "update set " : "nothing",
		c.sets.length > 0 ? (char *)c.sets.data : "");

	free(base);
	free(update);
	free(source);
	rp_bytebuf_free(&c.columns);
	rp_bytebuf_free(&c.keys);
	rp_bytebuf_free(&c.sets);
	rp_bytebuf_free(&c.matches);
	return sql;
}

void pg_statement_forget(struct pg_entry *e)
{
	json_decref(e->last_fields);
	free(e->last_sql);
	e->last_fields = NULL;
	e->last_sql = NULL;
}

/* Returns true if two objects have the same field names, in any order. */
static bool fields_same(json_t *a, json_t *b)
{
	const char *name;
	json_t *unused;

	json_object_foreach(a, name, unused)
	{
		if (!json_object_get(b, name))
			return false;
	}
	return json_object_size(a) == json_object_size(b);
}

/* Returns the statement for an object. Consecutive objects usually share the cached statement. */
static const char *statement_of(struct pg_entry *e, json_t *object, bool updates_first)
{
	const char *name;
	json_t *unused;

	if (e->last_sql && e->last_updates_first == updates_first &&
		fields_same(e->last_fields, object))
		return e->last_sql;
	pg_statement_forget(e);
	e->last_fields = json_object();
	json_object_foreach(object, name, unused)
	{
		json_object_set_new(e->last_fields, name, json_true());
	}
	e->last_updates_first = updates_first;
	e->last_sql = statement(&e->spec, object, updates_first);
	return e->last_sql;
}

/* ---- The objects of a value ---- */

/* Checks one element of a value, and adds its field names to *hash, whatever their order. */
static bool object_check(json_t *object, uint32_t *hash, char error[PG_ERROR_SIZE])
{
	const char *name;
	json_t *unused;

	if (!json_is_object(object)) {
		snprintf(error, PG_ERROR_SIZE, "expected an object or an array of objects");
		return false;
	}
	if (json_object_size(object) == 0) {
		snprintf(error, PG_ERROR_SIZE, "an object has no fields");
		return false;
	}
	json_object_foreach(object, name, unused)
	{
		size_t length = strlen(name);

		if (length == 0 || length > COLUMN_NAME_BYTES_MAX) {
			snprintf(error, PG_ERROR_SIZE,
				"a field name has %zu bytes; a column name has 1 to %d", length,
				COLUMN_NAME_BYTES_MAX);
			return false;
		}
		*hash += (uint32_t)rp_fnv1a(RP_FNV1A_BASIS, name, length);
	}
	return true;
}

static uint32_t *update_slot(const struct pg_value *v)
{
	return &v->e->update_field_hashes[v->field_hash % PG_UPDATE_FIELD_SETS];
}

void pg_statements_update_first(const struct pg_value *v, bool on)
{
	*update_slot(v) = on ? v->field_hash : 0;
}

/* Returns the end of the object that follows `at` in the text of a valid array. */
static const char *object_skip(const char *at, const char *end)
{
	json_error_t progress;

	at = memchr(at, '{', (size_t)(end - at));
	json_decref(json_loadb(
		at, (size_t)(end - at), PARSE_FLAGS | JSON_DISABLE_EOF_CHECK, &progress));
	return at + progress.position;
}

/*
 * Returns the index after the run of objects that begins at `first`. An UPDATE would apply only one
 * of two objects with the same key, so each object that updates first is a run.
 */
static size_t run_end(const struct pg_value *v, json_t *objects, size_t first)
{
	size_t i = first + 1;

	while (!v->updates_first && i < json_array_size(objects) &&
		fields_same(json_array_get(objects, first), json_array_get(objects, i)))
		i++;
	return i;
}

/* The parameters are cut from the value's own text, which keeps every digit of a number. */
static void runs_emit(struct pg_value *v, json_t *objects, pg_statement_fn fn, void *ctx)
{
	const char *at = (const char *)v->value, *end = at + v->length;
	size_t count = json_array_size(objects);

	for (size_t first = 0, next; first < count; first = next) {
		const char *from = memchr(at, '{', (size_t)(end - at));
		char *json;

		next = run_end(v, objects, first);
		if (next == count)
			at = (const char *)memrchr(from, '}', (size_t)(end - from)) + 1;
		for (size_t i = first; next < count && i < next; i++)
			at = object_skip(at, end);
		json = rp_format("[%.*s]", (int)(at - from), from);
		fn(ctx, statement_of(v->e, json_array_get(objects, first), v->updates_first), json);
		free(json);
	}
}

enum pg_shape pg_statements(
	struct pg_value *v, pg_statement_fn fn, void *ctx, char error[PG_ERROR_SIZE])
{
	json_error_t problem;
	json_t *objects = json_loadb((const char *)v->value, v->length, PARSE_FLAGS, &problem);
	enum pg_shape shape;
	uint32_t hash = 0;

	if (!objects) {
		snprintf(error, PG_ERROR_SIZE, "invalid JSON: %s", problem.text);
		return PG_SHAPE_BAD;
	}
	if (!json_is_array(objects))
		objects = json_pack("[o]", objects);
	shape = json_array_size(objects) > 0 ? PG_SHAPE_OK : PG_SHAPE_EMPTY;
	for (size_t i = 0; shape == PG_SHAPE_OK && i < json_array_size(objects); i++)
		if (!object_check(json_array_get(objects, i), &hash, error))
			shape = PG_SHAPE_BAD;
	if (shape == PG_SHAPE_OK) {
		v->field_hash = hash ?: 1;
		v->updates_first = *update_slot(v) == v->field_hash;
		runs_emit(v, objects, fn, ctx);
	}
	json_decref(objects);
	return shape;
}
