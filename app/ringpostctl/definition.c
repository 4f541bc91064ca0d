/* SPDX-License-Identifier: Apache-2.0 */

/*
 * The commands for definitions and quotas (docs/reference/definitions.md): `queue set`, `unset`,
 * `pause` and `resume`, and `quotas`. A change reads the key and writes the key back by
 * compare-and-swap.
 */

#include <inttypes.h>
#include <stdlib.h>

#include <etcdserverpb/rpc.pb-c.h>

#include <base/util/duration.h>
#include <base/util/help_text.h>
#include <base/util/size.h>
#include <base/util/text_file.h>
#include <catalog/definition.h>
#include <node/conf/conf.h>

#include "commands.h"
#include "definition.h"
#include "json.h"
#include "keys.h"
#include "table.h"

/** How often a change starts again because somebody else has changed the definition. */
#define ATTEMPTS_MAX 64
/** The node may wait for a silent peer before it confirms a change. */
#define CHANGE_TIMEOUT_NS (30 * RP_NS_PER_S)

/* ---- Settings ---- */

Ringpost__V1__SettingsReply *settings_fetch(struct client *c, char *queue)
{
	Ringpost__V1__SettingsRequest q = RINGPOST__V1__SETTINGS_REQUEST__INIT;

	q.queue = queue;
	return call_unpack(c, "/ringpost.v1.Admin/Settings", &q.base,
		&ringpost__v1__settings_reply__descriptor);
}

static bool is_automatic_durability(
	const Ringpost__V1__SettingsReply *settings, const Ringpost__V1__QueueSetting *s)
{
	return settings->automatic && strcmp(s->name, "durability") == 0;
}

void settings_print(const Ringpost__V1__SettingsReply *settings)
{
	static const struct table_column columns[] = {
		{"SETTING", ALIGN_LEFT},
		{"VALUE", ALIGN_LEFT},
		{"SOURCE", ALIGN_LEFT},
		{0},
	};
	struct table t;

	table_init(&t, columns);
	for (size_t i = 0; i < settings->n_settings; i++) {
		const Ringpost__V1__QueueSetting *s = settings->settings[i];
		const char *value = s->applies[0] ? s->applies : s->value;
		char(*row)[TABLE_CELL_SIZE] = table_row(&t);

		if (is_automatic_durability(settings, s))
			value = "automatic";
		snprintf(row[0], TABLE_CELL_SIZE, "%s", s->name);
		snprintf(row[1], TABLE_CELL_SIZE, "%s", value[0] ? value : "-");
		snprintf(row[2], TABLE_CELL_SIZE, "%s", s->source);
	}
	table_print(&t);
}

/* Parses a plain number, or a size or a time with its unit, into the unit of a field. */
static bool number_parse(const struct rp_queue_field *f, const char *text, uint64_t *number)
{
	bool has_unit = text[strspn(text, "0123456789")] != '\0';

	if (f->kind == RP_FIELD_NUMBER && has_unit)
		return rp_duration_parse_in(text, f->unit, number);
	return (f->kind == RP_FIELD_NUMBER || f->kind == RP_FIELD_BYTES) &&
	       rp_size_parse(text, number);
}

/* Returns the JSON for the text of a field. The parser of definitions explains a wrong value. */
static json_t *value_of(const char *name, const char *text)
{
	const struct rp_queue_field *f = rp_queue_field_find(name);
	uint64_t number;
	bool is_true;
	json_t *list;

	if (strcmp(name, "subjects") == 0) {
		for (list = json_array(); *(text += strspn(text, ", "));
			text += strcspn(text, ", "))
			json_array_append_new(
				list, json_stringn(text, strcspn(text, ", ")) ?: json_null());
		return list;
	}
	if (strcmp(name, "stream") == 0)
		return json_loads(text, 0, NULL) ?: json_null();
	/* A newer node may know the field, as a number or a boolean. */
	if (!f)
		return json_loads(text, JSON_DECODE_ANY, NULL) ?: json_text(text);
	if (f->kind == RP_FIELD_BOOL && rp_conf_bool_parse(text, &is_true))
		return json_boolean(is_true);
	for (unsigned i = 0; f->choices && f->choices[i]; i++)
		if (strcasecmp(text, f->choices[i]) == 0)
			return json_string(f->choices[i]);
	if (number_parse(f, text, &number))
		return json_integer((json_int_t)RP_MIN(number, (uint64_t)INT64_MAX));
	return json_string(text) ?: json_null();
}

json_t *settings_json(const Ringpost__V1__SettingsReply *settings)
{
	json_t *all = json_object();

	for (size_t i = 0; i < settings->n_settings; i++) {
		const Ringpost__V1__QueueSetting *s = settings->settings[i];
		json_t *setting = json_pack("{s:o, s:o}", "value", value_of(s->name, s->value),
			"source", json_text(s->source));

		if (is_automatic_durability(settings, s))
			json_object_set_new(setting, "automatic", json_true());
		json_object_set_new(all, s->name, setting);
	}
	return all;
}

/** The column in which the help describes a field. */
#define FIELD_COLUMN 21

static bool is_common(const struct rp_queue_field *f)
{
	switch (f - rp_queue_fields) {
	case RP_FIELD_durability:
	case RP_FIELD_copies:
	case RP_FIELD_depth_max:
	case RP_FIELD_ttl_ms:
	case RP_FIELD_deliveries_max:
	case RP_FIELD_dead_letter:
	case RP_FIELD_ack_timeout_ms:
	case RP_FIELD_rate_limit:
		return true;
	default:
		return false;
	}
}

static void append(char *text, size_t size, const char *separator, const char *word)
{
	size_t length = strlen(text);

	snprintf(text + length, size - length, "%s%s", separator, word);
}

static void field_usage(FILE *out, const struct rp_queue_field *f)
{
	char text[512];

	snprintf(text, sizeof(text), "%s", f->help);
	for (unsigned i = 0; f->choices && f->choices[i]; i++)
		append(text, sizeof(text), i ? ", " : ". One of: ", f->choices[i]);
	rp_help_item(out, f->name, FIELD_COLUMN, text);
}

void settings_usage(FILE *out, bool describes_all)
{
	char others[512] = "subjects, stream";

	fputs(describes_all ? "\nFields:\n" : "\nCommon fields:\n", out);
	for (unsigned i = 0; i < RP_FIELD_COUNT; i++) {
		const struct rp_queue_field *f = &rp_queue_fields[i];

		if (describes_all || is_common(f))
			field_usage(out, f);
		else
			append(others, sizeof(others), ", ", f->name);
	}
	if (describes_all) {
		rp_help_item(out, "subjects", FIELD_COLUMN,
			"The NATS subjects that the queue captures, separated by commas");
		rp_help_item(out, "stream", FIELD_COLUMN,
			"The other options of the NATS stream, as a JSON object");
		return;
	}
	fputs("\nOther fields, which `ringpostctl queue set --help-all` describes:\n", out);
	rp_help_paragraph(out, 2, others);
}

/* ---- set and unset ---- */

/*
 * Returns true if a field takes a time or a size, and the text is neither. The parser of
 * definitions explains a time that is too short for the field's unit.
 */
static bool unit_is_unreadable(const char *name, const char *text)
{
	const struct rp_queue_field *f = rp_queue_field_find(name);
	uint64_t number;

	if (!f || number_parse(f, text, &number))
		return false;
	if (f->kind == RP_FIELD_NUMBER && f->unit[0])
		return !rp_duration_parse(text, &number);
	return f->kind == RP_FIELD_BYTES;
}

/* Applies the arguments to a definition. Returns 0, or 2 after printing a usage error. */
static int arguments_apply(const struct options *o, bool sets, json_t *definition)
{
	for (int i = 1; i < o->argc; i++) {
		const char *equals = strchr(o->argv[i], '=');
		char name[65];

		snprintf(name, sizeof(name), "%.*s", (int)strcspn(o->argv[i], "="), o->argv[i]);
		if (sets != (equals != NULL))
			return bad_usage("got \"%s\", expected %s", ESCAPED(o->argv[i]),
				sets ? "FIELD=VALUE" : "the name of a field");
		if (sets && rp_text_begins_with_curly_quote(equals + 1))
			return bad_usage(
				"%s: the value begins with a curly quote; use straight quotes, or none",
				ESCAPED(name));
		if (sets && unit_is_unreadable(name, equals + 1))
			return bad_usage(
				"%s: expected a whole number, or a time or size with its unit, such as 10s, 2m or 128M",
				name);
		if (sets && json_object_set_new(definition, name, value_of(name, equals + 1)) == 0)
			continue;
		if (sets || (json_object_del(definition, name) != 0 && !rp_queue_field_find(name) &&
				    strcmp(name, "subjects") != 0 && strcmp(name, "stream") != 0))
			return bad_usage("%s: no such field", ESCAPED(name));
	}
	return 0;
}

/*
 * Replaces the key's value with `text`, or deletes the key if `text` is NULL. A broadcast cluster
 * refuses compares of revisions, so the txn compares the value.
 *
 * @param old The key as it was read, or NULL if the key did not exist.
 * @return 0, 1 after printing a failure, or -1 if the key has changed.
 */
static int swap(struct client *c, const char *key, const Mvccpb__KeyValue *old, const char *text)
{
	Etcdserverpb__Compare compare = ETCDSERVERPB__COMPARE__INIT, *compares = &compare;
	Etcdserverpb__RequestOp op = ETCDSERVERPB__REQUEST_OP__INIT, *ops = &op;
	Etcdserverpb__DeleteRangeRequest del = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Etcdserverpb__PutRequest put = ETCDSERVERPB__PUT_REQUEST__INIT;
	Etcdserverpb__TxnRequest txn = ETCDSERVERPB__TXN_REQUEST__INIT;
	Etcdserverpb__TxnResponse *r;
	int rc;

	compare.key = put.key = del.key = bytes_of(key);
	compare.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_VERSION;
	if (old) {
		compare.target = ETCDSERVERPB__COMPARE__COMPARE_TARGET__VALUE;
		compare.target_union_case = ETCDSERVERPB__COMPARE__TARGET_UNION_VALUE;
		compare.value = old->value;
	}
	if (text) {
		put.value = bytes_of(text);
		op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_PUT;
		op.request_put = &put;
	} else {
		op.request_case = ETCDSERVERPB__REQUEST_OP__REQUEST_REQUEST_DELETE_RANGE;
		op.request_delete_range = &del;
	}
	txn.n_compare = txn.n_success = 1;
	txn.compare = &compares;
	txn.success = &ops;
	r = call_unpack(
		c, "/etcdserverpb.KV/Txn", &txn.base, &etcdserverpb__txn_response__descriptor);
	rc = !r ? 1 : r->succeeded ? 0 : -1;
	etcdserverpb__txn_response__free_unpacked(r, NULL);
	return rc;
}

#define EDIT_NOTHING (-2)

/*
 * Changes a definition, which is empty if the key does not exist. Returns 0, an exit status, or
 * EDIT_NOTHING if the key needs no write.
 */
typedef int edit_fn(const void *ctx, json_t *definition);

static int edit_set(const void *options, json_t *definition)
{
	return arguments_apply(options, true, definition);
}

static int edit_unset(const void *options, json_t *definition)
{
	return arguments_apply(options, false, definition);
}

/* Returns an exit status, or -1 if somebody else has changed the definition meanwhile. */
static int change_once(
	struct client *c, const char *key, edit_fn *edit, const void *ctx, bool prints)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	Etcdserverpb__RangeResponse *r;
	const Mvccpb__KeyValue *old;
	json_t *definition;
	char *text;
	int rc;

	q.key = bytes_of(key);
	r = call_unpack(
		c, "/etcdserverpb.KV/Range", &q.base, &etcdserverpb__range_response__descriptor);
	if (!r)
		return 1;
	old = r->n_kvs > 0 ? r->kvs[0] : NULL;
	definition =
		old ? json_loadb((const char *)old->value.data, old->value.len, 0, NULL) : NULL;
	if (!json_is_object(definition)) {
		json_decref(definition);
		definition = json_object();
	}
	rc = edit(ctx, definition);
	text = json_dumps(definition, JSON_COMPACT);
	if (rc == 0)
		rc = swap(c, key, old, json_object_size(definition) > 0 ? text : NULL);
	if (rc == 0 && prints)
		puts(text);
	if (rc == EDIT_NOTHING)
		rc = 0;
	free(text);
	json_decref(definition);
	etcdserverpb__range_response__free_unpacked(r, NULL);
	return rc;
}

static int edit_definition(
	struct client *c, const char *queue, edit_fn *edit, const void *ctx, bool prints)
{
	char key[RP_DEFINITION_KEY_BYTES];
	int rc = queue_name_check(queue);

	if (rc != 0)
		return rc;
	c->timeout_ns = CHANGE_TIMEOUT_NS;
	rp_definition_key_format(key, rp_span_of(queue));
	for (unsigned i = 0; i < ATTEMPTS_MAX; i++) {
		if ((rc = change_once(c, key, edit, ctx, prints)) >= 0)
			return rc;
	}
	fprintf(stderr, "ringpostctl: other clients keep changing %s; try again\n", ESCAPED(key));
	return 1;
}

static int change(struct client *c, const struct options *o, bool sets, bool prints)
{
	return edit_definition(c, o->argv[0], sets ? edit_set : edit_unset, o, prints);
}

int queue_set(struct client *c, const struct options *o)
{
	return change(c, o, true, true);
}

int queue_unset(struct client *c, const struct options *o)
{
	return change(c, o, false, true);
}

static int edit_mark(const void *marks, json_t *definition)
{
	bool should_have_mark = *(const bool *)marks;
	bool has_mark = json_object_get(definition, RP_DEFINITION_REMOVING) != NULL;
	bool is_stream = json_object_get(definition, "subjects") != NULL;

	if (!is_stream || has_mark == should_have_mark)
		return EDIT_NOTHING;
	if (should_have_mark)
		json_object_set_new(definition, RP_DEFINITION_REMOVING, json_true());
	else
		json_object_del(definition, RP_DEFINITION_REMOVING);
	return 0;
}

int definition_mark(struct client *c, const char *queue, bool marks)
{
	return edit_definition(c, queue, edit_mark, &marks, false);
}

int definition_delete(struct client *c, const char *queue)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	char key[RP_DEFINITION_KEY_BYTES], first[sizeof(key) + 1], end[sizeof(key) + 1];
	Etcdserverpb__DeleteRangeResponse *r;
	bool failed;

	/* A pattern belongs to other queues too. */
	if (rp_definition_key_parse(rp_definition_key_format(key, rp_span_of(queue))).kind !=
		RP_DEFINITION_QUEUE)
		return 0;
	snprintf(first, sizeof(first), "%s/", key);
	snprintf(end, sizeof(end), "%s0", key);
	q.key = bytes_of(first);
	q.range_end = bytes_of(end);
	r = call_unpack(c, "/etcdserverpb.KV/DeleteRange", &q.base,
		&etcdserverpb__delete_range_response__descriptor);
	failed = !r || key_delete(c, bytes_of(key)) < 0;
	etcdserverpb__delete_range_response__free_unpacked(r, NULL);
	return failed;
}

/* ---- pause and resume ---- */

bool is_pattern(const char *name)
{
	return strpbrk(name, "*?") != NULL;
}

/* Sets or removes the field `paused`. Returns the exit status. */
static int paused_change(struct client *c, char *queue, bool pauses)
{
	char *words[] = {queue, pauses ? (char[]){"paused=true"} : (char[]){"paused"}};

	return change(c, &(struct options){.argc = 2, .argv = words}, pauses, false);
}

/*
 * Finds the source of a queue's field `paused`, which is "" if the queue is not paused. Returns
 * false if the node does not say, for example to a user without the right to ask.
 */
static bool paused_source(struct client *c, char *queue, char source[KEY_BYTES])
{
	Ringpost__V1__SettingsRequest q = RINGPOST__V1__SETTINGS_REQUEST__INIT;
	Ringpost__V1__SettingsReply *r = NULL;
	struct response a;
	bool known;

	q.queue = queue;
	source[0] = '\0';
	call_silently(c, "/ringpost.v1.Admin/Settings", &q.base, &a);
	if (!a.failed)
		r = ringpost__v1__settings_reply__unpack(NULL, a.length, a.data);
	known = r != NULL;
	for (size_t i = 0; known && i < r->n_settings; i++) {
		if (!strcmp(r->settings[i]->name, "paused") &&
			!strcmp(r->settings[i]->value, "true"))
			snprintf(source, KEY_BYTES, "%s", r->settings[i]->source);
	}
	ringpost__v1__settings_reply__free_unpacked(r, NULL);
	free(a.data);
	return known;
}

int queue_pause(struct client *c, const struct options *o)
{
	char *queue = o->argv[0];
	int rc = queue_name_check(queue) ?: client_connect(c);
	bool is_unknown;

	if (rc != 0)
		return rc;
	/* The pause defines the queue, so the question must come first. */
	is_unknown = !is_pattern(queue) && queue_is_unknown(c, queue);
	rc = paused_change(c, queue, true);
	if (rc != 0)
		return rc;
	printf("paused %s\n", ESCAPED(queue));
	if (is_unknown)
		fprintf(stderr,
			"ringpostctl: queue \"%s\" is not in use at present; if the name is mistyped, undo the pause with `queue resume`\n",
			ESCAPED(queue));
	return 0;
}

/* The command does not set paused=false, which would hide a later pause of a pattern. */
int queue_resume(struct client *c, const struct options *o)
{
	char *queue = o->argv[0], source[KEY_BYTES];
	int rc = queue_name_check(queue) ?: client_connect(c);

	if (rc != 0)
		return rc;
	if (!is_pattern(queue) && paused_source(c, queue, source) && !source[0]) {
		printf("%s is not paused\n", ESCAPED(queue));
		return 0;
	}
	if ((rc = paused_change(c, queue, false)) != 0)
		return rc;
	if (!is_pattern(queue) && paused_source(c, queue, source) && source[0]) {
		fprintf(stderr,
			"ringpostctl: queue \"%s\" is still paused by %s; end that pause, or exempt the queue with `queue set QUEUE paused=false`\n",
			ESCAPED(queue), ESCAPED(source));
		return 1;
	}
	printf("resumed %s\n", ESCAPED(queue));
	return 0;
}

/* ---- quotas ---- */

static void amount_text(char *cell, const Ringpost__V1__QuotaView *q, uint64_t amount)
{
	if (strstr(q->resource, "_bytes"))
		text_bytes(cell, amount);
	else
		snprintf(cell, TABLE_CELL_SIZE, "%" PRIu64, amount);
}

static void quotas_print(const Ringpost__V1__QuotasReply *r)
{
	static const struct table_column columns[] = {
		{"PREFIX", ALIGN_LEFT},
		{"RESOURCE", ALIGN_LEFT},
		{"USED", ALIGN_RIGHT},
		{"LIMIT", ALIGN_RIGHT},
		{"REFUSALS", ALIGN_RIGHT},
		{0},
	};
	struct table t;

	table_init(&t, columns);
	for (size_t i = 0; i < r->n_quotas; i++) {
		const Ringpost__V1__QuotaView *x = r->quotas[i];
		char(*row)[TABLE_CELL_SIZE] = table_row(&t);

		snprintf(row[0], TABLE_CELL_SIZE, "%s", x->prefix[0] ? x->prefix : "\"\"");
		snprintf(row[1], TABLE_CELL_SIZE, "%s", x->resource);
		amount_text(row[2], x, x->used);
		if (x->limited)
			amount_text(row[3], x, x->limit);
		else
			snprintf(row[3], TABLE_CELL_SIZE, "-");
		snprintf(row[4], TABLE_CELL_SIZE, "%" PRIu64, x->refusals);
	}
	table_print(&t);
}

static void users_print(const Ringpost__V1__QuotasReply *r)
{
	static const struct table_column columns[] = {
		{"USER", ALIGN_LEFT},
		{"CONNECTIONS", ALIGN_RIGHT},
		{"SESSIONS", ALIGN_RIGHT},
		{"CONSUMERS", ALIGN_RIGHT},
		{"SUBSCRIPTIONS", ALIGN_RIGHT},
		{"CONNECTION MEMORY", ALIGN_RIGHT},
		{"INBOX MEMORY", ALIGN_RIGHT},
		{0},
	};
	struct table t;

	table_init(&t, columns);
	for (size_t i = 0; i < r->n_users; i++) {
		const Ringpost__V1__UserView *x = r->users[i];
		char(*row)[TABLE_CELL_SIZE] = table_row(&t);

		snprintf(row[0], TABLE_CELL_SIZE, "%s", x->name[0] ? x->name : "(other nodes)");
		snprintf(row[1], TABLE_CELL_SIZE, "%" PRIu64, x->connections);
		snprintf(row[2], TABLE_CELL_SIZE, "%" PRIu64, x->sessions);
		snprintf(row[3], TABLE_CELL_SIZE, "%" PRIu64, x->consumers);
		snprintf(row[4], TABLE_CELL_SIZE, "%" PRIu64, x->subscriptions);
		text_bytes(row[5], x->connection_bytes);
		text_bytes(row[6], x->inbox_bytes);
	}
	table_print(&t);
	if (r->users_omitted)
		puts("Smaller users are not shown.");
}

int quotas(struct client *c, const struct options *o)
{
	Ringpost__V1__QuotasRequest q = RINGPOST__V1__QUOTAS_REQUEST__INIT;
	Ringpost__V1__QuotasReply *r = call_unpack(
		c, "/ringpost.v1.Admin/Quotas", &q.base, &ringpost__v1__quotas_reply__descriptor);

	if (!r)
		return 1;
	quotas_print(r);
	if (r->n_users > 0) {
		putchar('\n');
		users_print(r);
	}
	ringpost__v1__quotas_reply__free_unpacked(r, NULL);
	return 0;
}
