/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses the command line of ringpostd. Every option is a flag: links.per_peer is --links-per-peer.
 * The command line is read three times: for --config, for the flags that the file overrides, such
 * as --default-data-dir, and for the flags that override the file. A fourth pass appends the
 * default policies, which come last because the first matching policy wins.
 *
 * The parser does not use getopt_long(), for four reasons. The flags of list items contain an index
 * (--ports-1-mtu), and etcd's --experimental-* flags are an open set, so no fixed table lists them
 * all. A boolean flag may be followed by its value or stand alone. getopt_long() accepts
 * abbreviations, which would turn an unknown flag into a different one. Finally, getopt_long()
 * keeps global state, and a reload or an embedded node would disturb the host program's use of that
 * state.
 */

#include <base/util/edit_distance.h>

#include "conf_priv.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#define DEFAULT_PREFIX "default-"

/* A parsed flag, with its value. */
struct flag {
	/** `name` excludes the "--"; `value` is NULL if the flag has no value */
	const char *name, *value;
	size_t name_length;
	struct conf_at at; /**< the option; at.entry is NULL if the flag is not a Ringpost option */
	bool indexed;	   /**< the flag names an item of a list by its index */
	const struct conf_other_key *other; /**< the ignored etcd option, or NULL */
	bool taken_next;		    /**< the value is the next argument */
	bool is_default; /**< the flag has DEFAULT_PREFIX, which `name` excludes */
};

static const struct {
	const char *name;
	enum rp_conf_request request;
} requests[] = {
	{"check-config", RP_CONF_CHECK},
	{"dump-config", RP_CONF_DUMP},
	{"dry-run", RP_CONF_DRY_RUN},
	{"version", RP_CONF_VERSION},
	{"help", RP_CONF_HELP},
	{"help-all", RP_CONF_HELP_ALL},
};

static const struct conf_place at_flag = {"flag", 0, 0};

static void usage(struct conf_loader *l, const char *argument, const char *text, const char *more)
{
	conf_report_add(l->report, RP_CONF_ERROR, at_flag, argument, "%s%s", text, more);
	l->report->exit_code = RP_EXIT_USAGE;
}

/* Reports an unknown argument. The value is omitted, because it may be a password. */
static void unknown(struct conf_loader *l, const char *argument, const char *text, const char *more)
{
	char name[128];

	snprintf(name, sizeof(name), "%.*s", (int)strcspn(argument, "=:"), argument);
	usage(l, name, text, more);
}

static void to_flag(const char *section, const char *name, char *text, size_t size)
{
	snprintf(text, size, "%s%s%s", section, section[0] ? "-" : "", name);
	for (char *c = text; *c; c++) {
		if (*c == '_')
			*c = '-';
	}
}

void conf_flag_name(struct conf_at at, char *text, size_t size)
{
	const struct conf_entry *e = at.list ? at.list : at.entry;
	char head[64], tail[64] = "";

	to_flag(e->section, e->name, head, sizeof(head));
	if (at.list)
		to_flag("", at.entry->name, tail, sizeof(tail));
	snprintf(text, size, "--%s%s%s", head, at.list ? "-" : "", tail);
}

static bool name_is(const struct flag *f, const char *name)
{
	return strlen(name) == f->name_length && memcmp(name, f->name, f->name_length) == 0;
}

/* Matches a flag of a list item, with or without an index: "ports-mtu" or "ports-0-mtu". */
static bool find_item(struct flag *f, const struct conf_entry *list)
{
	char name[128], head[64];
	const char *rest;
	unsigned long index = 0;

	to_flag(list->section, list->name, head, sizeof(head));
	if (f->name_length <= strlen(head) + 1 || memcmp(f->name, head, strlen(head)) != 0 ||
		f->name[strlen(head)] != '-')
		return false;
	rest = f->name + strlen(head) + 1;
	if (isdigit((unsigned char)*rest)) {
		char *end;

		index = strtoul(rest, &end, 10);
		if (*end != '-')
			return false;
		rest = end + 1;
		f->indexed = true;
	}
	for (unsigned i = 0; i < conf_item_entries_count; i++) {
		const struct conf_entry *e = &conf_item_entries[i];

		if (strcmp(e->section, list->item) != 0)
			continue;
		to_flag("", e->name, name, sizeof(name));
		if (strlen(name) == (size_t)(f->name + f->name_length - rest) &&
			memcmp(name, rest, strlen(name)) == 0) {
			f->at = conf_at_item(list, (unsigned)RP_MIN(index, 1000000ul), e);
			return true;
		}
	}
	return false;
}

/* Looks a flag up among Ringpost's options and then among the ignored etcd options. */
static bool find_option(struct flag *f)
{
	char name[128], copy[128];

	for (unsigned i = 0; i < conf_entries_count; i++) {
		const struct conf_entry *e = &conf_entries[i];

		if (e->kind == CONF_LIST && find_item(f, e))
			return true;
		if (e->kind != CONF_OPTION)
			continue;
		to_flag(e->section, e->name, name, sizeof(name));
		if (name_is(f, name)) {
			f->at.entry = e;
			return true;
		}
	}
	if (f->name_length < sizeof(copy)) {
		memcpy(copy, f->name, f->name_length);
		copy[f->name_length] = '\0';
		f->other = conf_other_find(copy);
		/* An experimental flag of etcd can be the former name of an option. */
		if (f->other && strncmp(copy, "experimental-", 13) == 0)
			f->at.entry = conf_find("", copy);
		if (f->at.entry)
			f->other = NULL;
	}
	return f->at.entry || f->other;
}

static const struct conf_entry *is_bool(const struct flag *f)
{
	return f->at.entry && f->at.entry->type == CONF_T_BOOL ? f->at.entry : NULL;
}

/*
 * Takes the next argument as the flag's value, if that argument can be a value. A boolean flag and
 * an ignored etcd flag may have no value.
 */
static void take_value(struct flag *f, const char *next)
{
	bool boolean;

	if (f->value || !next)
		return;
	if (is_bool(f) && !rp_conf_bool_parse(next, &boolean))
		return;
	if (f->other && next[0] == '-')
		return;
	if (strncmp(next, "--", 2) == 0)
		return;
	f->value = next;
	f->taken_next = true;
}

static struct flag split(const char *argument)
{
	struct flag f = {.name = argument + 2};
	const char *equal = strchr(f.name, '=');

	f.is_default = strncmp(f.name, DEFAULT_PREFIX, strlen(DEFAULT_PREFIX)) == 0;
	if (f.is_default)
		f.name += strlen(DEFAULT_PREFIX);
	f.name_length = equal ? (size_t)(equal - f.name) : strlen(f.name);
	f.value = equal ? equal + 1 : NULL;
	return f;
}

/* Suggests the existing flag that is most similar to an unknown flag. */
static void nearest_flag(const struct flag *f, char *text, size_t size)
{
	char wanted[64], name[128];
	unsigned best = (unsigned)RP_MAX(f->name_length / 4, (size_t)1) + 1;

	text[0] = '\0';
	if (f->name_length >= sizeof(wanted))
		return;
	memcpy(wanted, f->name, f->name_length);
	wanted[f->name_length] = '\0';
	for (unsigned i = 0; i < conf_entries_count; i++) {
		unsigned distance;

		if (conf_entries[i].kind != CONF_OPTION)
			continue;
		conf_flag_name((struct conf_at){.entry = &conf_entries[i]}, name, sizeof(name));
		distance = rp_edit_distance(wanted, name + 2);
		if (distance < best) {
			best = distance;
			snprintf(text, size, "; did you mean %s?", name);
		}
	}
}

/* The common arguments of DPDK's EAL. Each name is between spaces. */
static const struct {
	const char *names, *remedy;
} eal_arguments[] = {
	{" -l --lcores --main-lcore ", "; list the shards' CPUs in --shards-cpus (shards.cpus)"},
	{" -c ",
		"; list the shards' CPUs in --shards-cpus (shards.cpus), or name a file with --config"},
	{" -a -w -b --allow --block --vdev --no-pci ",
		"; the node uses exactly the devices of --ports-device (ports[].device)"},
	{" -m --socket-mem ", "; use --dpdk-memory-mib (dpdk.memory_mib)"},
	{" --no-huge ", "; use --dpdk-hugepages=off (dpdk.hugepages)"},
	{" --telemetry --no-telemetry ", "; use --dpdk-telemetry (dpdk.telemetry)"},
	{" --file-prefix --in-memory --no-shconf --single-file-segments --huge-dir --huge-unlink --proc-type ",
		"; omit the argument, because the node shares no DPDK files with other processes"},
	{" -n -d --iova-mode --vfio-intr --vfio-vf-token --base-virtaddr --force-max-simd-bitwidth ",
		"; list the argument in dpdk.extra_args"},
	{" -- ", "; omit the separator, and list special EAL arguments in dpdk.extra_args"},
};

/* Reports an EAL argument with its equivalent. Returns false for any other argument. */
static bool refuse_eal_argument(struct conf_loader *l, const char *argument)
{
	/* A short option may have a number attached, as in -l0-1. */
	int length = (int)strcspn(argument, "=0123456789");
	char word[64];

	snprintf(word, sizeof(word), " %.*s ", length, argument);
	for (unsigned i = 0; i < RP_ARRAY_SIZE(eal_arguments); i++) {
		if (strstr(eal_arguments[i].names, word)) {
			unknown(l, argument, "the node takes no EAL arguments",
				eal_arguments[i].remedy);
			return true;
		}
	}
	return false;
}

/* Handles --config and the action flags such as --help. Returns false for any other flag. */
static bool scan_request(struct conf_loader *l, struct flag *f, const char *argument,
	const char *next, struct conf_flags *flags)
{
	if (name_is(f, "config")) {
		const char **file = f->is_default ? &flags->default_file : &flags->file;

		take_value(f, next);
		if (!f->value || !f->value[0])
			usage(l, argument, "needs a value, expected the path of a file", "");
		else if (*file)
			usage(l, argument, "given twice", "");
		*file = f->value;
		return true;
	}
	if (f->is_default)
		return false;
	for (unsigned i = 0; i < RP_ARRAY_SIZE(requests); i++) {
		if (!name_is(f, requests[i].name))
			continue;
		if (f->value)
			usage(l, argument, "takes no value", "");
		if (flags->request != RP_CONF_RUN && flags->request != requests[i].request)
			usage(l, argument,
				"conflicts with an earlier flag; give only one of --check-config, --dump-config, --dry-run, --version and --help",
				"");
		flags->request = requests[i].request;
		return true;
	}
	return false;
}

void conf_flags_scan(struct conf_loader *l, int argc, char *const argv[], struct conf_flags *flags)
{
	for (int i = 1; i < argc; i++) {
		const char *next = i + 1 < argc ? argv[i + 1] : NULL;
		char nearest[160];
		struct flag f;

		if (refuse_eal_argument(l, argv[i])) {
			/* Skip the argument's value. */
			if (next && next[0] != '-')
				i++;
			continue;
		}
		if (strncmp(argv[i], "--", 2) != 0 || argv[i][2] == '\0') {
			unknown(l, argv[i], "unexpected argument, expected --flag or --flag=value",
				"");
			continue;
		}
		f = split(argv[i]);
		if (!scan_request(l, &f, argv[i], next, flags)) {
			if (!find_option(&f)) {
				nearest_flag(&f, nearest, sizeof(nearest));
				unknown(l, argv[i], "unknown flag", nearest);
				/*
				 * Skip the unknown flag's value, so that the value causes no second
				 * error.
				 */
				if (!f.value && next && next[0] != '-')
					i++;
				continue;
			}
			take_value(&f, next);
			if (!f.value && !f.other && !is_bool(&f))
				usage(l, argv[i], "needs a value; write --flag=value", "");
			if (f.is_default && f.at.list && strcmp(f.at.list->item, "policy") != 0)
				unknown(l, argv[i], "the entries of a list take no default",
					"; omit \"" DEFAULT_PREFIX "\"");
		}
		i += f.taken_next;
	}
}

#define COUNTED_MAX (64)

/*
 * Counts the occurrences of each list flag without an index. The n-th occurrence sets the n-th
 * item.
 */
struct seen {
	const struct conf_entry *list[COUNTED_MAX], *entry[COUNTED_MAX];
	unsigned times[COUNTED_MAX], count;
	bool appends_policies; /**< the pass takes only the default policies */
	unsigned first_index;  /**< the item that the index 0 of a flag stands for */
};

static unsigned seen_next(struct seen *s, struct conf_at at)
{
	for (unsigned i = 0; i < s->count; i++) {
		if (s->list[i] == at.list && s->entry[i] == at.entry)
			return ++s->times[i];
	}
	if (s->count < COUNTED_MAX) {
		s->list[s->count] = at.list;
		s->entry[s->count++] = at.entry;
	}
	return 0;
}

/*
 * Stores the value of one flag, and appends a list item if the flag addresses the next free index.
 * A flag that belongs to the other pass is skipped.
 */
static void apply(struct conf_loader *l, struct flag *f, struct seen *seen)
{
	unsigned errors = l->report->errors;

	if (f->is_default != (l->kind == CONF_FROM_DEFAULT))
		return;
	if (seen->appends_policies != (f->is_default && f->at.list))
		return;
	if (f->other) {
		conf_note_unused(l, f->other, f->value ? f->value : "true", at_flag);
		return;
	}
	if (f->at.list) {
		unsigned count = *conf_list_count(l->conf, f->at.list);

		if (!f->indexed)
			f->at.index = seen_next(seen, f->at);
		f->at.index += seen->first_index;
		if (f->at.index > count) {
			char name[160];

			snprintf(name, sizeof(name), "--%.*s", (int)f->name_length, f->name);
			conf_report_add(l->report, RP_CONF_ERROR, at_flag, name,
				"index %u leaves a gap in the list; the next free index is %u",
				f->at.index, count);
			l->report->exit_code = RP_EXIT_USAGE;
			return;
		}
		if (f->at.index == count && !conf_list_add(l, f->at.list, at_flag)) {
			l->report->exit_code = RP_EXIT_USAGE;
			return;
		}
	}
	conf_set(l, f->at, f->value ? f->value : "true", at_flag);
	if (f->is_default)
		conf_origin(l->conf, f->at)->has_default_flag = true;
	if (l->report->errors != errors)
		l->report->exit_code = RP_EXIT_USAGE;
}

static void apply_all(struct conf_loader *l, int argc, char *const argv[], struct seen *seen)
{
	for (int i = 1; i < argc; i++) {
		const char *next = i + 1 < argc ? argv[i + 1] : NULL;
		struct flag f;

		if (strncmp(argv[i], "--", 2) != 0)
			continue;
		f = split(argv[i]);
		if (name_is(&f, "config")) {
			take_value(&f, next);
		} else if (find_option(&f)) {
			take_value(&f, next);
			if (f.other || f.value || is_bool(&f))
				apply(l, &f, seen);
		}
		i += f.taken_next;
	}
}

void conf_flags_apply(struct conf_loader *l, int argc, char *const argv[])
{
	struct seen seen = {.count = 0};

	apply_all(l, argc, argv, &seen);
}

void conf_flags_append_policies(struct conf_loader *l, int argc, char *const argv[])
{
	struct seen seen = {
		.appends_policies = true, .first_index = l->conf->queues.policies_count};

	l->kind = CONF_FROM_DEFAULT;
	apply_all(l, argc, argv, &seen);
}
