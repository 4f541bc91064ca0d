/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reads the configuration file. libyaml parses the file into a tree, and the reader walks the tree
 * along the table of options. The table limits the depth of the walk, so recursive aliases cannot
 * cause a loop.
 */

#include "conf_priv.h"

#include <stdlib.h>
#include <string.h>
#include <yaml.h>

/* The limit on the keys of one mapping, far above the size of any section. */
#define KEYS_MAX 4096
/* Each unknown key costs a search for a similar one, so the reader gives up on a hopeless file. */
#define ERRORS_MAX 4096
/* libyaml's time grows with the square of the depth, and of the anchors, aliases and directives. */
#define DEPTH_MAX 64
#define ANCHORS_MAX 1024
/* A text that is copied from a web page has these, and YAML takes them for letters. */
#define NO_BREAK_SPACE "\xc2\xa0"

struct reader {
	struct conf_loader *l;
	yaml_document_t doc;
	size_t text_bytes; /**< The keys and values so far, which count again for each alias. */
};

static struct conf_place node_place(const struct reader *r, const yaml_node_t *n)
{
	return (struct conf_place){
		r->l->file, (unsigned)n->start_mark.line + 1, (unsigned)n->start_mark.column + 1};
}

static const char *kind_name(const yaml_node_t *n)
{
	return n->type == YAML_MAPPING_NODE    ? "a mapping"
	       : n->type == YAML_SEQUENCE_NODE ? "a sequence"
					       : "a scalar";
}

static const char *scalar(const yaml_node_t *n)
{
	return (const char *)n->data.scalar.value;
}

/* Returns true for an empty value, "~" or "null". Such a value leaves the default in place. */
static bool is_null(const yaml_node_t *n)
{
	return n->type == YAML_SCALAR_NODE && n->data.scalar.style == YAML_PLAIN_SCALAR_STYLE &&
	       (n->data.scalar.length == 0 || strcmp(scalar(n), "~") == 0 ||
		       strcasecmp(scalar(n), "null") == 0);
}

static bool has_given_up(const struct reader *r)
{
	return r->text_bytes > CONF_FILE_BYTES_MAX || r->l->report->errors >= ERRORS_MAX;
}

static bool node_text_ok(struct reader *r, const yaml_node_t *n, const char *path)
{
	if (has_given_up(r))
		return false;
	r->text_bytes += n->data.scalar.length + 1;
	if (r->text_bytes > CONF_FILE_BYTES_MAX) {
		conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, n), path,
			"the aliases expand the file to more than 1 MiB; use fewer aliases");
		return false;
	}
	if (n->data.scalar.style == YAML_PLAIN_SCALAR_STYLE && strstr(scalar(n), NO_BREAK_SPACE)) {
		conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, n), path,
			"contains a no-break space; use a plain space, or quote the text");
		return false;
	}
	if (strlen(scalar(n)) == n->data.scalar.length)
		return true;
	conf_report_add(
		r->l->report, RP_CONF_ERROR, node_place(r, n), path, "contains a zero byte");
	return false;
}

static void report_wrong_kind(
	struct reader *r, const yaml_node_t *n, const char *path, const char *expected)
{
	conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, n), path, "got %s, expected %s",
		kind_name(n), expected);
}

static void read_items(struct reader *r, struct conf_at at, const yaml_node_t *n, const char *path)
{
	unsigned count = (unsigned)(n->data.sequence.items.top - n->data.sequence.items.start);
	const char **items = calloc(count + 1, sizeof(*items));
	struct conf_place *places = calloc(count + 1, sizeof(*places));
	unsigned used = 0;

	for (unsigned i = 0; items && places && i < count && !has_given_up(r); i++) {
		yaml_node_t *item =
			yaml_document_get_node(&r->doc, n->data.sequence.items.start[i]);

		if (item->type != YAML_SCALAR_NODE) {
			report_wrong_kind(r, item, path, "a string");
		} else if (node_text_ok(r, item, path)) {
			items[used] = scalar(item);
			places[used++] = node_place(r, item);
		}
	}
	if (items && places)
		conf_set_items(r->l, at, items, places, used, node_place(r, n));
	else
		r->l->conf->memory->out_of_memory = true;
	free(items);
	free(places);
}

/* Reads a sequence such as [0, 1] as the string "0,1". */
static void read_joined(struct reader *r, struct conf_at at, const yaml_node_t *n, const char *path)
{
	char text[256] = "";
	size_t used = 0;

	for (yaml_node_item_t *i = n->data.sequence.items.start; i < n->data.sequence.items.top;
		i++) {
		const yaml_node_t *item = yaml_document_get_node(&r->doc, *i);

		if (item->type != YAML_SCALAR_NODE) {
			report_wrong_kind(r, item, path, "a scalar");
			return;
		}
		if (!node_text_ok(r, item, path))
			return;
		if (used < sizeof(text))
			used += (size_t)snprintf(text + used, sizeof(text) - used, "%s%s",
				used ? "," : "", scalar(item));
	}
	conf_set(r->l, at, text, node_place(r, n));
}

static void read_option(struct reader *r, struct conf_at at, const yaml_node_t *n)
{
	char path[128], expected[256];

	conf_path(at, path, sizeof(path));
	if (is_null(n))
		return;
	if (n->type == YAML_SEQUENCE_NODE && conf_is_list(at.entry)) {
		read_items(r, at, n, path);
	} else if (n->type == YAML_SEQUENCE_NODE &&
		   conf_type_info(at.entry->type)->shape == CONF_JOINED) {
		read_joined(r, at, n, path);
	} else if (n->type != YAML_SCALAR_NODE) {
		conf_expected(at.entry, expected, sizeof(expected));
		report_wrong_kind(r, n, path, expected);
	} else if (node_text_ok(r, n, path)) {
		conf_set(r->l, at, scalar(n), node_place(r, n));
	}
}

/*
 * Reports a key that occurred earlier in the same mapping. Hyphens and underscores are equivalent.
 */
static bool is_duplicate(struct reader *r, const yaml_node_t *mapping, const yaml_node_pair_t *pair,
	const char *path)
{
	const yaml_node_t *key = yaml_document_get_node(&r->doc, pair->key);

	for (const yaml_node_pair_t *p = mapping->data.mapping.pairs.start; p < pair; p++) {
		const yaml_node_t *k = yaml_document_get_node(&r->doc, p->key);
		const char *a = scalar(k), *b = scalar(key);

		if (k->type != YAML_SCALAR_NODE)
			continue;
		for (; *a && (*a == *b || (strchr("-_", *a) && *b && strchr("-_", *b))); a++)
			b++;
		if (*a || *b)
			continue;
		conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, key), path,
			"given twice, first in line %zu", k->start_mark.line + 1);
		return true;
	}
	return false;
}

static void report_unknown_key(struct reader *r, const yaml_node_t *key, const char *prefix,
	const char *section, bool is_item)
{
	char path[256], nearest[128];

	snprintf(path, sizeof(path), "%s%s%.64s", prefix, prefix[0] ? "." : "", scalar(key));
	if (is_item && strcmp(scalar(key), "backend") == 0 && strncmp(prefix, "queues.", 7) == 0) {
		conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, key), path,
			"the Redis backend for queues no longer exists; remove this option, and for a queue that must survive a restart, use a durable queue (durability: replicated or disk)");
		return;
	}
	conf_nearest(section, is_item, scalar(key), nearest, sizeof(nearest));
	conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, key), path,
		"unknown key, expected a key of %s%s%s%s", prefix[0] ? prefix : "the configuration",
		nearest[0] ? "; did you mean " : "", nearest, nearest[0] ? "?" : "");
}

/*
 * Advances to the next pair of a mapping, reporting and skipping invalid and duplicate keys.
 * `*pair` is NULL for the first call. Returns false at the end.
 */
static bool next_pair(struct reader *r, const yaml_node_t *mapping, const char *prefix,
	yaml_node_pair_t **pair, const yaml_node_t **key, const yaml_node_t **value)
{
	char path[256];

	/* The search for duplicates is quadratic, so the number of keys is limited. */
	if (!*pair &&
		mapping->data.mapping.pairs.top - mapping->data.mapping.pairs.start > KEYS_MAX) {
		conf_report_add(r->l->report, RP_CONF_ERROR, node_place(r, mapping), prefix,
			"more than %d keys in one mapping", KEYS_MAX);
		return false;
	}
	*pair = *pair ? *pair + 1 : mapping->data.mapping.pairs.start;
	for (; *pair < mapping->data.mapping.pairs.top && !has_given_up(r); (*pair)++) {
		*key = yaml_document_get_node(&r->doc, (*pair)->key);
		*value = yaml_document_get_node(&r->doc, (*pair)->value);
		if ((*key)->type != YAML_SCALAR_NODE) {
			report_wrong_kind(r, *key, prefix, "a key");
			continue;
		}
		snprintf(path, sizeof(path), "%s%s%.64s", prefix, prefix[0] ? "." : "",
			scalar(*key));
		if (node_text_ok(r, *key, prefix) && !is_duplicate(r, mapping, *pair, path))
			return true;
	}
	return false;
}

static void read_list_item(
	struct reader *r, const struct conf_entry *list, unsigned index, const yaml_node_t *n)
{
	const yaml_node_t *key, *value;
	yaml_node_pair_t *pair = NULL;
	char prefix[64];

	snprintf(prefix, sizeof(prefix), "%s%s%s[%u]", list->section, list->section[0] ? "." : "",
		list->name, index);
	while (next_pair(r, n, prefix, &pair, &key, &value)) {
		const struct conf_entry *e = conf_item_find(list->item, scalar(key));

		if (e)
			read_option(r, conf_at_item(list, index, e), value);
		else
			report_unknown_key(r, key, prefix, list->item, true);
	}
}

static void read_list(struct reader *r, const struct conf_entry *list, const yaml_node_t *n)
{
	char path[128];

	conf_path((struct conf_at){.entry = list}, path, sizeof(path));
	if (is_null(n))
		return;
	if (n->type != YAML_SEQUENCE_NODE) {
		report_wrong_kind(r, n, path, "a sequence of mappings");
		return;
	}
	for (yaml_node_item_t *i = n->data.sequence.items.start; i < n->data.sequence.items.top;
		i++) {
		const yaml_node_t *item = yaml_document_get_node(&r->doc, *i);

		if (item->type != YAML_MAPPING_NODE) {
			report_wrong_kind(r, item, path, "a mapping");
			continue;
		}
		if (!conf_list_add(r->l, list, node_place(r, item)))
			return;
		read_list_item(r, list, *conf_list_count(r->l->conf, list) - 1, item);
	}
}

static void read_section(struct reader *r, const struct conf_entry *section, const yaml_node_t *n)
{
	const yaml_node_t *key, *value;
	yaml_node_pair_t *pair = NULL;
	/*
	 * A section's name with a scalar value, such as "metrics: basic", is etcd's option of that
	 * name.
	 */
	const struct conf_other_key *other = conf_other_find(section->name);

	if (is_null(n))
		return;
	if (n->type == YAML_SCALAR_NODE && other) {
		conf_note_unused(r->l, other, scalar(n), node_place(r, n));
		return;
	}
	if (n->type != YAML_MAPPING_NODE) {
		report_wrong_kind(r, n, section->name, "a mapping");
		return;
	}
	while (next_pair(r, n, section->name, &pair, &key, &value)) {
		const struct conf_entry *e = conf_find(section->name, scalar(key));

		if (!e)
			report_unknown_key(r, key, section->name, section->name, false);
		else if (e->kind == CONF_LIST)
			read_list(r, e, value);
		else
			read_option(r, (struct conf_at){.entry = e}, value);
	}
}

/* Returns a scalar's text, "" for a null or an empty sequence, and a placeholder otherwise. */
static const char *node_value_text(const yaml_node_t *n)
{
	if (is_null(n) || (n->type == YAML_SEQUENCE_NODE &&
				  n->data.sequence.items.start == n->data.sequence.items.top))
		return "";
	return n->type == YAML_SCALAR_NODE ? scalar(n) : kind_name(n);
}

/* Reads an option of etcd that Ringpost does not implement. The value may be a section. */
static void read_unused(struct reader *r, const struct conf_other_key *other,
	const yaml_node_t *name, const yaml_node_t *n)
{
	const yaml_node_t *key, *value;
	yaml_node_pair_t *pair = NULL;

	conf_note_unused(r->l, other, node_value_text(n), node_place(r, name));
	while (n->type == YAML_MAPPING_NODE && next_pair(r, n, other->name, &pair, &key, &value))
		conf_note_unused_member(
			r->l, other, scalar(key), node_value_text(value), node_place(r, key));
}

static void read_top(struct reader *r, const yaml_node_t *n)
{
	const yaml_node_t *key, *value;
	yaml_node_pair_t *pair = NULL;

	if (is_null(n))
		return;
	if (n->type != YAML_MAPPING_NODE) {
		report_wrong_kind(r, n, "", "a mapping of options");
		return;
	}
	while (next_pair(r, n, "", &pair, &key, &value)) {
		const struct conf_entry *e = conf_find("", scalar(key));
		const struct conf_other_key *other = conf_other_find(scalar(key));

		if (e && e->kind == CONF_SECTION)
			read_section(r, e, value);
		else if (e && e->kind == CONF_LIST)
			read_list(r, e, value);
		else if (e)
			read_option(r, (struct conf_at){.entry = e}, value);
		else if (other)
			read_unused(r, other, key, value);
		else
			report_unknown_key(r, key, "", "", false);
	}
}

/* Returns true if a line, which counts from 0, is indented with a tab. */
static bool is_indented_with_tab(const char *text, size_t length, size_t line)
{
	size_t at = 0;

	for (; line > 0 && at < length; at++)
		line -= text[at] == '\n';
	while (at < length && (text[at] == ' ' || text[at] == '-'))
		at++;
	return at < length && text[at] == '\t';
}

/*
 * Reports an error of libyaml. For an encoding error, libyaml gives only a byte offset, so this
 * function computes the line and the column.
 */
static void report_parser_error(
	struct conf_loader *l, const yaml_parser_t *p, const char *text, size_t length)
{
	struct conf_place place = {
		l->file, (unsigned)p->problem_mark.line + 1, (unsigned)p->problem_mark.column + 1};

	if (p->error == YAML_MEMORY_ERROR) {
		l->conf->memory->out_of_memory = true;
		return;
	}
	if (p->error == YAML_READER_ERROR) {
		size_t offset = RP_MIN(p->problem_offset, length);

		place.line = place.column = 1;
		for (size_t i = 0; i < offset; i++) {
			place.column = text[i] == '\n' ? 1 : place.column + 1;
			place.line += text[i] == '\n';
		}
	} else if (is_indented_with_tab(text, length, p->problem_mark.line)) {
		conf_report_add(l->report, RP_CONF_ERROR, place, "",
			"invalid YAML: the line is indented with a tab; use spaces");
		return;
	}
	conf_report_add(l->report, RP_CONF_ERROR, place, "", "invalid YAML: %s%s%s%s",
		p->problem ? p->problem : "cannot be parsed", p->context ? ", " : "",
		p->context ? p->context : "",
		memmem(text, length, NO_BREAK_SPACE, strlen(NO_BREAK_SPACE))
			? "; the file has a no-break space, so replace that with a plain space"
			: "");
}

/* Returns the change of the depth at a token. */
static int depth_change(yaml_token_type_t type)
{
	if (type == YAML_BLOCK_SEQUENCE_START_TOKEN || type == YAML_BLOCK_MAPPING_START_TOKEN)
		return 1;
	if (type == YAML_FLOW_SEQUENCE_START_TOKEN || type == YAML_FLOW_MAPPING_START_TOKEN)
		return 1;
	if (type == YAML_FLOW_SEQUENCE_END_TOKEN || type == YAML_FLOW_MAPPING_END_TOKEN)
		return -1;
	return type == YAML_BLOCK_END_TOKEN ? -1 : 0;
}

/* Counts the tokens before libyaml builds a tree. Returns false after reporting an excess. */
static bool is_within_limits(struct conf_loader *l, const void *text, size_t length)
{
	struct conf_place place = {l->file, 1, 1};
	int depth = 0, anchors = 0;
	yaml_parser_t parser;
	yaml_token_t token;

	/* The caller's own parser then fails too, as it does for a syntax error. */
	if (!yaml_parser_initialize(&parser))
		return true;
	yaml_parser_set_input_string(&parser, text, length);
	while (depth <= DEPTH_MAX && anchors <= ANCHORS_MAX) {
		if (!yaml_parser_scan(&parser, &token) || token.type == YAML_STREAM_END_TOKEN)
			break;
		depth = RP_MAX(depth + depth_change(token.type), 0);
		anchors += token.type == YAML_ANCHOR_TOKEN || token.type == YAML_ALIAS_TOKEN ||
			   token.type == YAML_TAG_DIRECTIVE_TOKEN;
		place.line = (unsigned)token.start_mark.line + 1;
		place.column = (unsigned)token.start_mark.column + 1;
		yaml_token_delete(&token);
	}
	yaml_parser_delete(&parser);
	if (depth > DEPTH_MAX)
		conf_report_add(l->report, RP_CONF_ERROR, place, "",
			"the file is nested more than %d levels deep; no option needs more than 5",
			DEPTH_MAX);
	if (anchors > ANCHORS_MAX)
		conf_report_add(l->report, RP_CONF_ERROR, place, "",
			"the file has more than %d anchors, aliases and directives; write the values out",
			ANCHORS_MAX);
	return depth <= DEPTH_MAX && anchors <= ANCHORS_MAX;
}

void conf_read_yaml(struct conf_loader *l, const void *text, size_t length)
{
	struct reader r = {.l = l};
	yaml_document_t second;
	yaml_parser_t parser;
	yaml_node_t *root;

	if (!is_within_limits(l, text, length))
		return;
	if (!yaml_parser_initialize(&parser)) {
		l->conf->memory->out_of_memory = true;
		return;
	}
	yaml_parser_set_input_string(&parser, text, length);
	if (!yaml_parser_load(&parser, &r.doc)) {
		report_parser_error(l, &parser, text, length);
		yaml_parser_delete(&parser);
		return;
	}
	root = yaml_document_get_root_node(&r.doc);
	if (root)
		read_top(&r, root);
	if (root && !yaml_parser_load(&parser, &second)) {
		report_parser_error(l, &parser, text, length);
	} else if (root) {
		const yaml_node_t *more = yaml_document_get_root_node(&second);

		if (more)
			conf_report_add(l->report, RP_CONF_ERROR, node_place(&r, more), "",
				"the file has a second YAML document; remove it");
		yaml_document_delete(&second);
	}
	yaml_document_delete(&r.doc);
	yaml_parser_delete(&parser);
}
