/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Reloads the configuration of a running node. The new configuration is compared with the running
 * one, option by option. An option that requires a restart is reset to its running value, and the
 * result is validated again.
 */

#include "conf_priv.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <node/conf/budget.h>

#define HIDDEN "(hidden)"
#define LISTS_MAX 8

/* The state of one comparison between the running and the new configuration. */
struct compare {
	const struct rp_conf *running;
	struct rp_conf_changes *changes; /**< may be NULL */
	unsigned kept;
	/** For each list, the number of items that exist in both configurations. */
	const struct conf_entry *lists[LISTS_MAX];
	unsigned seen[LISTS_MAX], list_count;
};

static char *value_text(const struct rp_conf *conf, struct conf_at at)
{
	const struct conf_entry *e = at.entry;
	const void *field = conf_field_to_read(conf, at);
	char *text = NULL;
	size_t size;
	FILE *f;

	if (e->type == CONF_T_SECRET && (*(const char *const *)field)[0] != '\0')
		return strdup(HIDDEN);
	if (conf_is_unnamed_durability(conf, at))
		return strdup("null");
	f = open_memstream(&text, &size);
	if (!f)
		return NULL;
	conf_value_print(e, field, f);
	fclose(f);
	return text;
}

static void change_free(struct rp_conf_change *c)
{
	free(c->path);
	free(c->was);
	free(c->is);
}

/*
 * Records one difference, and takes ownership of `was` and `is`. If memory is short, only the
 * counts are updated.
 */
static void change_add(struct compare *k, const char *path, char *was, char *is, bool fixed)
{
	struct rp_conf_changes *list = k->changes;
	struct rp_conf_change c = {.path = strdup(path), .was = was, .is = is, .fixed = fixed};
	struct rp_conf_change *grown;

	k->kept += fixed;
	if (!list) {
		change_free(&c);
		return;
	}
	list->fixed += fixed;
	list->live += !fixed;
	grown = c.path && was && is ? realloc(list->items, (list->count + 1) * sizeof(c)) : NULL;
	if (!grown) {
		change_free(&c);
		return;
	}
	list->items = grown;
	list->items[list->count++] = c;
}

static void set_back(struct compare *k, struct rp_conf *next, struct conf_at at)
{
	conf_value_copy(
		at.entry, conf_field(next, at), conf_field_to_read(k->running, at), next->memory);
	*conf_origin(next, at) = *conf_origin(k->running, at);
}

static void same(struct compare *k)
{
	if (k->changes)
		k->changes->same++;
}

static unsigned seen_of(const struct compare *k, const struct conf_entry *list)
{
	for (unsigned i = 0; i < k->list_count; i++)
		if (k->lists[i] == list)
			return k->seen[i];
	return 0;
}

static bool is_fixed(const struct rp_conf *running, const struct conf_entry *e)
{
	/* The cluster tests only at a join that the name of an edge node is free. */
	return e->change == CONF_FIXED || (running->edge && e == conf_find("", "name"));
}

/* Compares one value, and resets the value if a change requires a restart. */
static void compare_one(struct rp_conf *next, struct conf_at at, void *arg)
{
	struct compare *k = arg;
	const struct conf_origin *origin = conf_origin(next, at);
	bool fixed = is_fixed(k->running, at.entry);
	char path[128], *was, *is;

	if (at.list && at.index >= seen_of(k, at.list)) {
		/* compare_list() has reported this item, which is new or has been restored. */
		if (fixed)
			set_back(k, next, at);
		return;
	}
	if (conf_origin(k->running, at)->withdrawn && origin->kind == CONF_FROM_DEFAULT)
		set_back(k, next, at);
	if (conf_value_equal(
		    at.entry, conf_field_to_read(k->running, at), conf_field_to_read(next, at)) &&
		conf_is_unnamed_durability(k->running, at) ==
			conf_is_unnamed_durability(next, at)) {
		same(k);
		return;
	}
	was = value_text(k->running, at);
	is = value_text(next, at);
	/*
	 * An `auto` that was resolved at startup is unchanged if the new configuration also says
	 * `auto`.
	 */
	if (fixed && conf_origin(k->running, at)->resolved && is && strcmp(is, "auto") == 0) {
		same(k);
		free(was);
		free(is);
	} else {
		conf_path(at, path, sizeof(path));
		change_add(k, path, was, is, fixed);
	}
	if (fixed)
		set_back(k, next, at);
}

static char *entries_text(unsigned count)
{
	char text[32];

	snprintf(text, sizeof(text), "%u entries", count);
	return strdup(text);
}

static bool list_is_fixed(const struct conf_entry *list)
{
	for (unsigned i = 0; i < conf_item_entries_count; i++)
		if (strcmp(conf_item_entries[i].section, list->item) == 0 &&
			conf_item_entries[i].change == CONF_FIXED)
			return true;
	return false;
}

/*
 * Compares the lengths of a list, and restores the running length if the list requires a restart.
 * compare_one() then compares the items.
 */
static void compare_list(struct compare *k, struct rp_conf *next, const struct conf_entry *list)
{
	unsigned was = *conf_list_count((struct rp_conf *)(uintptr_t)k->running, list);
	unsigned *is = conf_list_count(next, list);
	struct rp_conf_report none = {0};
	struct conf_loader l = {.conf = next, .report = &none};
	char path[128];

	RP_ASSERT(k->list_count < LISTS_MAX);
	k->lists[k->list_count] = list;
	k->seen[k->list_count++] = RP_MIN(was, *is);
	if (was == *is)
		return;
	snprintf(path, sizeof(path), "%s%s%s", list->section, list->section[0] ? "." : "",
		list->name);
	change_add(k, path, entries_text(was), entries_text(*is), list_is_fixed(list));
	if (!list_is_fixed(list))
		return;
	/*
	 * Initialize the restored items, so that compare_one() can overwrite each of their values.
	 */
	for (; *is < was; ++*is)
		conf_set_item_defaults(&l, list, *is);
	*is = was;
}

unsigned rp_conf_keep_fixed(
	const struct rp_conf *running, struct rp_conf *next, struct rp_conf_changes *changes)
{
	struct compare k = {.running = running, .changes = changes};

	for (unsigned i = 0; i < conf_entries_count; i++)
		if (conf_entries[i].kind == CONF_LIST)
			compare_list(&k, next, &conf_entries[i]);
	conf_visit(next, compare_one, &k);
	return k.kept;
}

/*
 * Validates the combination of the new values and the retained old values. Only errors are
 * reported, because the load has already given the warnings.
 */
static void check_together(struct rp_conf *next, struct rp_conf_report *report)
{
	struct rp_conf_report again = {0};

	conf_check(next, &again);
	for (unsigned i = 0; i < again.count; i++) {
		const struct rp_conf_message *m = &again.messages[i];

		if (m->severity == RP_CONF_ERROR)
			conf_report_add(report, RP_CONF_ERROR,
				(struct conf_place){m->origin, m->line, m->column}, m->path,
				"%s (together with the options that cannot change without a restart)",
				m->text);
	}
	rp_conf_report_free(&again);
}

int rp_conf_reload(const struct rp_conf *running, const struct rp_conf_source *source,
	struct rp_conf *next, struct rp_conf_report *report, struct rp_conf_changes *changes)
{
	int rc = rp_conf_load_source(source, next, report);

	memset(changes, 0, sizeof(*changes));
	/*
	 * The default file may be missing at startup, but in a reload that would reset every option
	 * to its default.
	 */
	if (next->memory && running->memory->file && !next->memory->file && report->errors == 0)
		conf_report_add(report, RP_CONF_ERROR,
			(struct conf_place){running->memory->file, 0, 0}, "",
			"no such file; restore the file that this node was started with");
	if (rc != 0 || report->errors > 0)
		return rc ? rc : -EINVAL;
	rp_conf_budgets_refit(running, next, report);
	rp_conf_keep_fixed(running, next, changes);
	check_together(next, report);
	if (next->memory->out_of_memory)
		return -ENOMEM;
	return report->errors > 0 ? -EINVAL : 0;
}

void rp_conf_changes_note(
	struct rp_conf_changes *changes, const char *path, const char *was, const char *is)
{
	struct compare k = {.changes = changes};

	if (changes->same > 0)
		changes->same--;
	change_add(&k, path, strdup(was), strdup(is), false);
}

void rp_conf_changes_free(struct rp_conf_changes *changes)
{
	for (unsigned i = 0; i < changes->count; i++)
		change_free(&changes->items[i]);
	free(changes->items);
	memset(changes, 0, sizeof(*changes));
}
