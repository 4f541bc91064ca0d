/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Loads a configuration: the defaults first, then the file (yaml.c), then the flags (flags.c), and
 * finally the validation (check.c). Both readers store their values through conf_set() in this
 * file.
 */

#include "conf_priv.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/text_file.h>

#define FILE_DEFAULT "config.yml"

/* Records the origin of a value that was just stored. */
static void mark(struct conf_loader *l, struct conf_at at, struct conf_place place)
{
	struct conf_origin *o = conf_origin(l->conf, at);

	o->kind = l->kind;
	o->line = place.line;
	o->column = place.column;
}

/* Reports an invalid value together with a description of the valid values. */
static void report_bad_value(struct conf_loader *l, struct conf_at at, const char *text,
	struct conf_place place, const char *why)
{
	/* Hide everything before the last '@', because that part of a URL can be a password. */
	const char *host = strrchr(text, '@');
	char path[128], expected[256];

	/* A connection string can have its password anywhere. */
	if (at.entry->type == CONF_T_SECRET)
		host = "";
	conf_path(at, path, sizeof(path));
	conf_expected(at.entry, expected, sizeof(expected));
	conf_report_add(l->report, RP_CONF_ERROR, place, path, "got \"%s%.64s\", expected %s%s%s",
		host ? "(hidden)" : "", host ? host : text, expected, why[0] ? ": " : "", why);
	conf_origin(l->conf, at)->bad = true;
}

/* Returns why a text of any type is not what its author has meant, or NULL. */
static const char *slip_of(const char *text)
{
	if (rp_text_has_placeholder(text))
		return "the node does not expand ${...}; write the value itself";
	if (rp_text_begins_with_curly_quote(text))
		return "the value begins with a curly quote; use straight quotes";
	return NULL;
}

/*
 * Stores one string as the value of a list option. A SPLIT type is split at commas. Spaces around
 * an entry are removed, and empty entries are skipped.
 */
static void set_split(
	struct conf_loader *l, struct conf_at at, const char *text, struct conf_place place)
{
	bool splits = conf_type_info(at.entry->type)->shape == CONF_SPLIT;
	const char *items[256];
	struct conf_place places[256];
	char *copy = strdup(text), *save = NULL;
	unsigned count = 0;

	if (!copy) {
		l->conf->memory->out_of_memory = true;
		return;
	}
	for (char *p = splits ? strtok_r(copy, ",", &save) : copy; p;
		p = splits ? strtok_r(NULL, ",", &save) : NULL) {
		char *end;

		p += strspn(p, " \t\n");
		for (end = p + strlen(p); end > p && strchr(" \t\n", end[-1]);)
			*--end = '\0';
		if (*p == '\0')
			continue;
		if (count == RP_ARRAY_SIZE(items)) {
			report_bad_value(l, at, text, place, "more than 256 entries in one string");
			break;
		}
		places[count] = place;
		items[count++] = p;
	}
	conf_set_items(l, at, items, places, count, place);
	free(copy);
}

void conf_set(struct conf_loader *l, struct conf_at at, const char *text, struct conf_place place)
{
	char why[160];

	/* A comma in the password would make its first part an entry, which an error shows. */
	if (at.entry->type == CONF_T_URLS && strchr(text, '@') && !strstr(text, "unix:")) {
		report_bad_value(l, at, text, place, "these URLs take no user and no password");
		return;
	}
	if (conf_is_list(at.entry)) {
		set_split(l, at, text, place);
		return;
	}
	if (slip_of(text))
		report_bad_value(l, at, text, place, slip_of(text));
	else if (conf_value_parse(at.entry, text, conf_field(l->conf, at), l->conf->memory, why,
			 sizeof(why)))
		mark(l, at, place);
	else
		report_bad_value(l, at, text, place, why);
}

void conf_set_items(struct conf_loader *l, struct conf_at at, const char *const *items,
	const struct conf_place *places, unsigned count, struct conf_place place)
{
	struct rp_conf_list *list = conf_field(l->conf, at);
	struct rp_conf_memory *m = l->conf->memory;
	/*
	 * The first flag replaces the list from the file, and each repetition appends to the list.
	 */
	bool adds = l->kind == CONF_FROM_FLAG && conf_origin(l->conf, at)->kind == CONF_FROM_FLAG;
	struct rp_conf_list old = adds ? *list : (struct rp_conf_list){0};
	const char **merged = conf_items_new(m, old.count + count);
	unsigned n = old.count;

	if (!merged && old.count + count > 0)
		return;
	for (unsigned i = 0; i < old.count; i++)
		merged[i] = old.items[i];
	for (unsigned i = 0; i < count; i++) {
		if (!slip_of(items[i]) && conf_value_item_ok(at.entry, items[i]))
			merged[n++] = conf_text_copy(m, items[i], strlen(items[i]));
		else
			report_bad_value(l, at, items[i], places[i], slip_of(items[i]) ?: "");
	}
	list->items = merged;
	list->count = n;
	mark(l, at, place);
}

static void set_default(struct conf_loader *l, struct conf_at at)
{
	struct conf_loader quiet = *l;
	unsigned errors = l->report->errors;

	quiet.kind = CONF_FROM_DEFAULT;
	if (conf_is_list(at.entry))
		*(struct rp_conf_list *)conf_field(l->conf, at) = (struct rp_conf_list){0};
	conf_set(&quiet, at, at.entry->text, (struct conf_place){"default", 0, 0});
	RP_ASSERT(l->report->errors == errors);
}

void conf_set_item_defaults(struct conf_loader *l, const struct conf_entry *list, unsigned index)
{
	for (unsigned i = 0; i < conf_item_entries_count; i++) {
		const struct conf_entry *e = &conf_item_entries[i];

		if (strcmp(e->section, list->item) == 0)
			set_default(l, conf_at_item(list, index, e));
	}
}

bool conf_list_add(struct conf_loader *l, const struct conf_entry *list, struct conf_place place)
{
	unsigned *count = conf_list_count(l->conf, list);
	char path[128];

	if (*count == list->bound) {
		conf_path((struct conf_at){.entry = list}, path, sizeof(path));
		conf_report_add(
			l->report, RP_CONF_ERROR, place, path, "more than %u entries", list->bound);
		return false;
	}
	conf_set_item_defaults(l, list, *count);
	for (unsigned i = 0; i < conf_item_entries_count; i++) {
		struct conf_origin *o =
			conf_origin(l->conf, conf_at_item(list, *count, &conf_item_entries[i]));

		o->line = place.line;
		o->column = place.column;
	}
	(*count)++;
	return true;
}

static void set_all_defaults(struct conf_loader *l)
{
	for (unsigned i = 0; i < conf_entries_count; i++) {
		const struct conf_entry *e = &conf_entries[i];

		if (e->kind == CONF_OPTION)
			set_default(l, (struct conf_at){.entry = e});
	}
}

static void report_ignored_options(struct conf_loader *l)
{
	if (l->others_seen)
		conf_report_add(l->report, RP_CONF_WARNING, l->others_place, "",
			"these etcd options are ignored: %s", l->others);
}

static void load_file(struct conf_loader *l, const struct conf_flags *flags)
{
	const char *path = flags->file ?: flags->default_file ?: FILE_DEFAULT;
	size_t length = 0;
	char *text = rp_text_file_read(path, CONF_FILE_BYTES_MAX, &length);

	if (text) {
		l->file = path;
		l->kind = CONF_FROM_FILE;
		l->conf->memory->file = strdup(path);
		conf_read_yaml(l, text, length);
		free(text);
	} else if (errno == ENOENT && !flags->file) {
		return;
	} else if (errno == ENOENT) {
		/* The node would otherwise serve without the file's data_dir, TLS and logins. */
		conf_report_add(l->report, RP_CONF_ERROR, (struct conf_place){path, 0, 0}, "",
			"no such file; create or restore the file, or correct --config");
	} else {
		conf_report_add(l->report, RP_CONF_ERROR, (struct conf_place){path, 0, 0}, "",
			"cannot be read: %s; expected a YAML file of at most 1 MiB",
			strerror(errno));
	}
}

static bool needs_configuration(enum rp_conf_request request)
{
	return request != RP_CONF_HELP && request != RP_CONF_HELP_ALL && request != RP_CONF_VERSION;
}

static int load(const char *file, const void *text, size_t length,
	const struct rp_conf_source *source, struct rp_conf *conf, struct rp_conf_report *report)
{
	struct conf_loader l = {.conf = conf, .report = report, .file = file};
	struct conf_flags flags = {.request = RP_CONF_RUN};

	memset(conf, 0, sizeof(*conf));
	memset(report, 0, sizeof(*report));
	conf->memory = conf_memory_new();
	if (!conf->memory) {
		report->exit_code = RP_EXIT_CONF;
		return -ENOMEM;
	}
	set_all_defaults(&l);
	conf_flags_scan(&l, source->argc, source->argv, &flags);
	report->request = flags.request;
	if (report->errors == 0 && !needs_configuration(flags.request))
		return 0;
	l.kind = CONF_FROM_DEFAULT;
	conf_flags_apply(&l, source->argc, source->argv);
	if (text) {
		l.kind = CONF_FROM_FILE;
		conf->memory->file = strdup(file);
		conf_read_yaml(&l, text, length);
	} else {
		load_file(&l, &flags);
	}
	l.kind = CONF_FROM_FLAG;
	conf_flags_apply(&l, source->argc, source->argv);
	report_ignored_options(&l);
	conf_read_url_files(conf, report);
	conf_derive_defaults(conf, source->embedded);
	/* An image's default policies are durable, and must not keep a node from broadcast mode. */
	if (conf->data_dir[0] != '\0')
		conf_flags_append_policies(&l, source->argc, source->argv);
	conf_fit_message_bytes(conf, report);
	conf_check(conf, report);
	if (conf->memory->out_of_memory) {
		report->exit_code = RP_EXIT_CONF;
		return -ENOMEM;
	}
	return report->errors ? -EINVAL : 0;
}

int rp_conf_load(int argc, char *const argv[], struct rp_conf *conf, struct rp_conf_report *report)
{
	return load(
		"", NULL, 0, &(struct rp_conf_source){.argc = argc, .argv = argv}, conf, report);
}

int rp_conf_load_source(
	const struct rp_conf_source *source, struct rp_conf *conf, struct rp_conf_report *report)
{
	return load("", NULL, 0, source, conf, report);
}

int rp_conf_load_text(const char *file, const void *text, size_t length, int argc,
	char *const argv[], struct rp_conf *conf, struct rp_conf_report *report)
{
	return load(file, text, length, &(struct rp_conf_source){.argc = argc, .argv = argv}, conf,
		report);
}
