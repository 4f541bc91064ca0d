/* SPDX-License-Identifier: Apache-2.0 */

/* Prints a configuration as YAML, for --dump-config and `ringpostctl config`. */

#include "conf_priv.h"

#include <string.h>

/* Prints a value's origin as a YAML comment, so that the dump remains a valid configuration. */
static void print_origin(const struct rp_conf *conf, struct conf_at at, FILE *out)
{
	const struct conf_origin *o = conf_origin(conf, at);
	const char *was = "";

	if (o->resolved)
		was = ", was auto";
	else if (o->withdrawn)
		was = " was unavailable";
	else if (o->derived)
		was = " for the cgroup's memory limit";
	switch (o->kind) {
	case CONF_FROM_DEFAULT:
		fprintf(out, " # default%s\n", was);
		break;
	case CONF_FROM_FILE:
		fputs(" # ", out);
		/*
		 * Replace control characters, because a newline in the file name would end the
		 * comment.
		 */
		for (const char *c = conf->memory->file; *c; c++)
			fputc((unsigned char)*c < 0x20 || *c == 0x7f ? '?' : *c, out);
		fprintf(out, ":%u%s\n", o->line, was);
		break;
	case CONF_FROM_FLAG:
		fprintf(out, " # flag%s\n", was);
		break;
	}
}

/* The arguments of one dump. `hides` replaces values that may contain a password. */
struct dump {
	struct rp_conf *conf;
	FILE *out;
	bool hides;
};

static void print_value(const struct dump *d, struct conf_at at, const char *indent)
{
	const void *field = conf_field(d->conf, at);

	fprintf(d->out, "%s%s: ", indent, at.entry->name);
	if (d->hides && at.entry->type == CONF_T_SECRET && (*(const char *const *)field)[0])
		fputs("\"(hidden)\"", d->out);
	else if (conf_is_unnamed_durability(d->conf, at))
		fputs("null", d->out);
	else
		conf_value_print(at.entry, field, d->out);
	print_origin(d->conf, at, d->out);
}

static void print_list(const struct dump *d, const struct conf_entry *list)
{
	struct rp_conf *conf = d->conf;
	FILE *out = d->out;
	const char *indent = list->section[0] ? "  " : "";
	char first[16], other[16];

	if (*conf_list_count(conf, list) == 0) {
		fprintf(out, "%s%s: [] # default\n", indent, list->name);
		return;
	}
	fprintf(out, "%s%s:\n", indent, list->name);
	snprintf(first, sizeof(first), "%s  - ", indent);
	snprintf(other, sizeof(other), "%s    ", indent);
	for (unsigned n = 0; n < *conf_list_count(conf, list); n++) {
		bool is_first = true;

		for (unsigned i = 0; i < conf_item_entries_count; i++) {
			const struct conf_entry *e = &conf_item_entries[i];

			if (strcmp(e->section, list->item) != 0)
				continue;
			print_value(d, conf_at_item(list, n, e), is_first ? first : other);
			is_first = false;
		}
	}
}

void rp_conf_dump(const struct rp_conf *conf, FILE *out, bool hides)
{
	/* conf_field() takes a pointer that is not const, but the dump only reads. */
	const struct dump d = {(struct rp_conf *)(uintptr_t)conf, out, hides};

	for (unsigned i = 0; i < conf_entries_count; i++) {
		const struct conf_entry *e = &conf_entries[i];

		if (e->kind == CONF_SECTION)
			fprintf(out, "%s:\n", e->name);
		else if (e->kind == CONF_LIST)
			print_list(&d, e);
		else
			print_value(&d, (struct conf_at){.entry = e}, e->section[0] ? "  " : "");
	}
}
