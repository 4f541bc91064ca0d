/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Finds and parses driver files (drivers-config/), which hold the defaults and quirks of each DPDK
 * driver. The `fields` table lists every key with its type, bounds and place in struct port_driver.
 */
#include <errno.h>
#include <glob.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <yaml.h>

#include <base/util/text_file.h>
#include <base/util/units.h>

#include "port_priv.h"

/** Maximum size of a driver file. */
#define FILE_BYTES_MAX (64u << 10)
#define GENERIC "generic"

enum kind {
	KIND_TEXT,
	KIND_UINT,
	KIND_BOOL,
	KIND_CHECKSUM,
	KIND_REDIAL,
	KIND_BINDING,
	KIND_TESTED, /* validated; only the documentation uses it */
	KIND_REMARK, /* a string that only documents */
	KIND_MATCH,
	KIND_DEVARGS,
	KIND_NOTES, /* a list that only documents */
};

struct field {
	const char *section; /* "" for the top level */
	const char *key;
	enum kind kind;
	size_t offset;
	size_t size; /* buffer size of a KIND_TEXT field */
	uint32_t min, max;
};

#define TEXT(section, key, member)                                             \
	{                                                                      \
		section, key, KIND_TEXT, offsetof(struct port_driver, member), \
			sizeof(((struct port_driver *)0)->member), 0, 0        \
	}
#define UINT(section, key, member, min, max)                                               \
	{                                                                                  \
		section, key, KIND_UINT, offsetof(struct port_driver, member), 0, min, max \
	}
#define OTHER(section, key, kind, member)                                         \
	{                                                                         \
		section, key, kind, offsetof(struct port_driver, member), 0, 0, 0 \
	}

static const struct field fields[] = {
	TEXT("", "driver", name),
	TEXT("", "description", description),
	TEXT("", "remedy", remedy),
	OTHER("", "devargs", KIND_DEVARGS, devargs),
	OTHER("", "quirks", KIND_NOTES, origin),
	OTHER("", "sources", KIND_NOTES, origin),
	OTHER("", "match", KIND_MATCH, match),
	OTHER("", "binding", KIND_BINDING, bifurcated),
	OTHER("", "tested", KIND_TESTED, origin),
	OTHER("", "tested_note", KIND_REMARK, origin),
	UINT("segments", "frame_max", frame_segments_max, 0, 65535),
	UINT("segments", "tso_max", tso_segments_max, 0, 65535),
	UINT("segments", "tso_segment_max", tso_window_segments_max, 0, 65535),
	UINT("segments", "tso_buffer_bytes_max", tso_buffer_bytes_max, 0, 65535),
	OTHER("interrupts", "park", KIND_BOOL, quiesce_interrupts),
	OTHER("interrupts", "rx", KIND_BOOL, rx_interrupts),
	UINT("rings", "rx", rings_rx, 1, 32768),
	UINT("rings", "tx", rings_tx, 1, 32768),
	UINT("rings", "tx_free", rings_tx_free, 0, 32768),
	OTHER("rings", "keeps", KIND_BOOL, keeps_mbufs),
	UINT("queues", "max", queues_max, 1, 256),
	TEXT("queues", "devarg", queues_devarg),
	OTHER("queues", "power_of_two", KIND_BOOL, queues_power_of_two),
	UINT("wire", "mtu_max", mtu_max, 68, 65535),
	OTHER("wire", "set_mtu", KIND_BOOL, set_mtu),
	OTHER("wire", "isolated", KIND_BOOL, isolated),
	OTHER("wire", "own_mac", KIND_BOOL, own_mac),
	OTHER("wire", "mac_devarg", KIND_BOOL, mac_devarg),
	OTHER("wire", "promiscuous", KIND_BOOL, promiscuous),
	OTHER("offloads", "checksum", KIND_CHECKSUM, checksum_hw),
	OTHER("offloads", "chains", KIND_BOOL, chains),
	OTHER("offloads", "external_by_va", KIND_BOOL, external_by_va),
	OTHER("offloads", "scatter", KIND_BOOL, scatter),
	OTHER("offloads", "checksum_trims", KIND_BOOL, checksum_trims),
	OTHER("offloads", "tso", KIND_BOOL, tso),
	OTHER("offloads", "lro", KIND_BOOL, lro),
	UINT("offloads", "lro_bytes_max", lro_bytes_max, 0, 65535),
	OTHER("offloads", "vhost", KIND_BOOL, vhost),
	TEXT("socket", "devarg", socket_devarg),
	TEXT("socket", "bound_when", socket_bound_when),
	TEXT("socket", "abstract_when", socket_abstract_when),
	OTHER("redial", "action", KIND_REDIAL, redial),
	TEXT("redial", "when", redial_when),
	UINT("redial", "after_ms", redial_after_ms, 100, 600000),
};

/** The state of parsing a file. */
struct reading {
	yaml_document_t *doc;
	const char *origin;
	struct port_driver *driver;
	char *error;
	size_t error_size;
};

static int fail_at(
	const struct reading *r, const yaml_node_t *n, const char *what, const char *text)
{
	return port_fail(r->error, r->error_size, -EINVAL, "%s:%zu:%zu: %s%s%s", r->origin,
		n->start_mark.line + 1, n->start_mark.column + 1, what, *text ? ": " : "", text);
}

static const char *scalar(const yaml_node_t *n)
{
	return (const char *)n->data.scalar.value;
}

static int read_word(const struct reading *r, const yaml_node_t *n, const char *const *words,
	unsigned count, const char *expected)
{
	for (unsigned i = 0; i < count; i++)
		if (strcmp(scalar(n), words[i]) == 0)
			return (int)i;
	return fail_at(r, n, expected, scalar(n));
}

static int read_uint(const struct reading *r, const yaml_node_t *n, const struct field *f)
{
	char *end;
	unsigned long value;
	char range[64];

	errno = 0;
	value = strtoul(scalar(n), &end, 10);
	if (errno != 0 || *end != '\0' || end == scalar(n) || *scalar(n) == '-' || value < f->min ||
		value > f->max) {
		snprintf(range, sizeof(range), "%s must be a number from %u to %u", f->key, f->min,
			f->max);
		return fail_at(r, n, range, scalar(n));
	}
	*(uint32_t *)((char *)r->driver + f->offset) = (uint32_t)value;
	return 0;
}

static int read_devargs(const struct reading *r, const yaml_node_t *n)
{
	struct port_driver *d = r->driver;

	if (n->type != YAML_MAPPING_NODE)
		return fail_at(r, n, "devargs must be a mapping", "");
	for (yaml_node_pair_t *p = n->data.mapping.pairs.start; p < n->data.mapping.pairs.top;
		p++) {
		const yaml_node_t *k = yaml_document_get_node(r->doc, p->key);
		const yaml_node_t *v = yaml_document_get_node(r->doc, p->value);
		struct port_arg *a = &d->devargs[d->devarg_count];

		if (k->type != YAML_SCALAR_NODE || v->type != YAML_SCALAR_NODE)
			return fail_at(r, k, "an argument must be a plain value", "");
		if (d->devarg_count >= PORT_ARGS_MAX ||
			snprintf(a->key, sizeof(a->key), "%s", scalar(k)) >= (int)sizeof(a->key) ||
			snprintf(a->value, sizeof(a->value), "%s", scalar(v)) >=
				(int)sizeof(a->value))
			return fail_at(r, k, "too many or too long arguments", scalar(k));
		d->devarg_count++;
	}
	return 0;
}

static int read_match(const struct reading *r, const yaml_node_t *n)
{
	struct port_driver *d = r->driver;

	if (n->type != YAML_SEQUENCE_NODE)
		return fail_at(r, n, "must be a list", "match");
	for (yaml_node_item_t *i = n->data.sequence.items.start; i < n->data.sequence.items.top;
		i++) {
		const yaml_node_t *v = yaml_document_get_node(r->doc, *i);

		if (v->type != YAML_SCALAR_NODE)
			return fail_at(r, v, "a driver name must be a plain value", "");
		if (d->match_count >= PORT_DRIVER_MATCH_MAX || strlen(scalar(v)) >= PORT_KEY_SIZE)
			return fail_at(r, v, "too many or too long driver names", scalar(v));
		snprintf(d->match[d->match_count++], PORT_KEY_SIZE, "%s", scalar(v));
	}
	return 0;
}

static int read_value(const struct reading *r, const struct field *f, const yaml_node_t *n)
{
	static const char *const bools[] = {"false", "true"};
	static const char *const checksums[] = {"sw", "hw"};
	static const char *const redials[] = {"none", "restart", "replug"};
	static const char *const bindings[] = {"vfio-pci", "kernel", "uio_hv_generic"};
	static const char *const tests[] = {"run", "modelled", "read"};
	char *at = (char *)r->driver + f->offset;
	int word = 0;

	if (f->kind == KIND_DEVARGS)
		return read_devargs(r, n);
	if (f->kind == KIND_MATCH)
		return read_match(r, n);
	if (f->kind == KIND_NOTES)
		return n->type == YAML_SEQUENCE_NODE ? 0 : fail_at(r, n, "must be a list", f->key);
	if (n->type != YAML_SCALAR_NODE)
		return fail_at(r, n, "must be a plain value", f->key);
	switch (f->kind) {
	case KIND_TEXT:
		if (snprintf(at, f->size, "%s", scalar(n)) >= (int)f->size)
			return fail_at(r, n, "text too long", f->key);
		return 0;
	case KIND_UINT:
		return read_uint(r, n, f);
	case KIND_BOOL:
		word = read_word(r, n, bools, RP_ARRAY_SIZE(bools), "must be true or false");
		break;
	case KIND_CHECKSUM:
		word = read_word(r, n, checksums, RP_ARRAY_SIZE(checksums), "must be sw or hw");
		break;
	case KIND_REDIAL:
		word = read_word(
			r, n, redials, RP_ARRAY_SIZE(redials), "must be none, restart or replug");
		if (word >= 0)
			*(uint32_t *)at = (uint32_t)word;
		return word < 0 ? word : 0;
	case KIND_BINDING:
		word = read_word(r, n, bindings, RP_ARRAY_SIZE(bindings),
			"must be vfio-pci, kernel or uio_hv_generic");
		r->driver->pci = true;
		break;
	case KIND_TESTED:
		word = read_word(
			r, n, tests, RP_ARRAY_SIZE(tests), "must be run, modelled or read");
		return word < 0 ? word : 0;
	case KIND_REMARK:
	case KIND_MATCH:
	case KIND_DEVARGS:
	case KIND_NOTES:
		return 0;
	}
	if (word >= 0)
		*(bool *)at = word == 1;
	return word < 0 ? word : 0;
}

static const struct field *find_field(const char *section, const char *key)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(fields); i++)
		if (strcmp(fields[i].section, section) == 0 && strcmp(fields[i].key, key) == 0)
			return &fields[i];
	return NULL;
}

static bool is_section(const char *name)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(fields); i++)
		if (*name && strcmp(fields[i].section, name) == 0)
			return true;
	return false;
}

static int read_section(const struct reading *r, const char *section, const yaml_node_t *n)
{
	if (n->type != YAML_MAPPING_NODE)
		return fail_at(r, n, "must be a mapping", section);
	for (yaml_node_pair_t *p = n->data.mapping.pairs.start; p < n->data.mapping.pairs.top;
		p++) {
		const yaml_node_t *k = yaml_document_get_node(r->doc, p->key);
		const yaml_node_t *v = yaml_document_get_node(r->doc, p->value);
		const struct field *f;
		int rc;

		if (k->type != YAML_SCALAR_NODE)
			return fail_at(r, k, "a key must be a plain value", "");
		f = find_field(section, scalar(k));
		if (f)
			rc = read_value(r, f, v);
		else if (*section == '\0' && is_section(scalar(k)))
			rc = read_section(r, scalar(k), v);
		else
			rc = fail_at(r, k, "unknown key", scalar(k));
		if (rc < 0)
			return rc;
	}
	return 0;
}

int port_driver_parse(struct port_driver *driver, const char *text, const char *origin, char *error,
	size_t error_size)
{
	yaml_parser_t parser;
	yaml_document_t doc;
	const yaml_node_t *root;
	struct reading r = {&doc, origin, driver, error, error_size};
	int rc;

	*driver = (struct port_driver){
		.rings_rx = 1024,
		.rings_tx = 1024,
		.queues_max = 256,
		.mtu_max = 65535,
		.chains = true,
		.scatter = true,
		.redial_after_ms = 1000,
	};
	snprintf(driver->origin, sizeof(driver->origin), "%s", origin);
	if (!yaml_parser_initialize(&parser))
		return port_fail(error, error_size, -ENOMEM, "%s: out of memory", origin);
	yaml_parser_set_input_string(&parser, (const unsigned char *)text, strlen(text));
	if (!yaml_parser_load(&parser, &doc)) {
		rc = port_fail(error, error_size, -EINVAL, "%s:%zu:%zu: %s", origin,
			parser.problem_mark.line + 1, parser.problem_mark.column + 1,
			parser.problem ? parser.problem : "not YAML");
		yaml_parser_delete(&parser);
		return rc;
	}
	root = yaml_document_get_root_node(&doc);
	if (!root)
		rc = port_fail(error, error_size, -EINVAL, "%s:1:1: the file is empty", origin);
	else
		rc = read_section(&r, "", root);
	if (rc == 0 && driver->name[0] == '\0')
		rc = fail_at(&r, root, "the key driver is missing", "");
	yaml_document_delete(&doc);
	yaml_parser_delete(&parser);
	return rc;
}

static int parse_file(struct port_driver *driver, const char *path, char *error, size_t error_size)
{
	size_t length;
	char *text = rp_text_file_read(path, FILE_BYTES_MAX, &length);
	int rc;

	if (!text && errno == EFBIG)
		return port_fail(error, error_size, -EFBIG, "%s is longer than %u bytes", path,
			FILE_BYTES_MAX);
	if (!text)
		return port_fail(
			error, error_size, -errno, "cannot read %s: %s", path, strerror(errno));
	rc = port_driver_parse(driver, text, path, error, error_size);
	free(text);
	return rc;
}

/*
 * Rates how well a file fits `name`; 0 means not at all. An entry of `match` must be equal to the
 * name. A virtual device is named by its driver and any suffix ("net_memif0"), and the longest
 * driver name wins.
 */
static size_t fit(const struct port_driver *d, const char *name)
{
	size_t length = strlen(d->name);

	for (unsigned i = 0; i < d->match_count; i++)
		if (strcmp(d->match[i], name) == 0)
			return SIZE_MAX;
	if (!d->pci && strncmp(name, d->name, length) == 0)
		return 1 + length;
	return strcmp(d->name, GENERIC) == 0 ? 1 : 0;
}

/* Keeps `candidate` in `best` if it fits at least as well, so that the later of two files wins. */
static void consider(struct port_driver *best, size_t *best_fit,
	const struct port_driver *candidate, const char *name)
{
	size_t candidate_fit = fit(candidate, name);

	if (candidate_fit > 0 && candidate_fit >= *best_fit) {
		*best = *candidate;
		*best_fit = candidate_fit;
	}
}

int port_driver_find(struct port_driver *driver, const char *name, const char *folder, char *error,
	size_t error_size)
{
	struct port_driver candidate;
	char pattern[PATH_MAX];
	size_t best_fit = 0;
	glob_t files;
	int rc = 0;

	for (const struct port_driver_text *t = port_driver_texts; t->name; t++) {
		rc = port_driver_parse(&candidate, t->text, "built-in", error, error_size);
		if (rc < 0)
			return rc;
		consider(driver, &best_fit, &candidate, name);
	}
	snprintf(pattern, sizeof(pattern), "%s/*.yaml", folder);
	if (glob(pattern, 0, NULL, &files) != 0)
		return 0;
	for (size_t i = 0; rc == 0 && i < files.gl_pathc; i++) {
		if (strcmp(strrchr(files.gl_pathv[i], '/'), "/schema.yaml") == 0)
			continue;
		rc = parse_file(&candidate, files.gl_pathv[i], error, error_size);
		if (rc == 0)
			consider(driver, &best_fit, &candidate, name);
	}
	globfree(&files);
	return rc;
}

int port_driver_load(struct port_driver *driver, const char *name, const char *path, char *error,
	size_t error_size)
{
	/* The tarball has no fixed place, so its launcher names the folder. */
	const char *folder = secure_getenv("RP_DRIVERS_DIR") ?: RP_DRIVERS_DIR;

	if (path && *path && strcmp(path, "auto") != 0)
		return parse_file(driver, path, error, error_size);
	return port_driver_find(driver, name, folder, error, error_size);
}
