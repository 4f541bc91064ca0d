/* SPDX-License-Identifier: Apache-2.0 */

/* Refuses the options of the modules that a program lacks. */

#include "conf_priv.h"

#include <string.h>

/* An option belongs to a module if the option's path begins with the prefix. */
static const struct {
	const char *prefix, *module;
} owners[] = {
	{"shm.", "shm"},
	{"store.", "rmb"},
	{"clickhouse", "sinks"},
	{"postgres.", "sinks"},
	{"nats.", "nats"},
	{"metrics.", "metrics"},
};

/* Returns the name of the module that serves an option, or NULL for an option of the core. */
static const char *owner_of(const char *path)
{
	for (size_t i = 0; i < RP_ARRAY_SIZE(owners); i++)
		if (strncmp(path, owners[i].prefix, strlen(owners[i].prefix)) == 0)
			return owners[i].module;
	return NULL;
}

/* Returns true if the operator has set an option, other than to the "" that turns a feature off. */
static bool is_requested(const struct rp_conf *conf, struct conf_at at)
{
	enum conf_type type = at.entry->type;
	bool is_text = type == CONF_T_STR || type == CONF_T_PATH || type == CONF_T_SECRET ||
		       type == CONF_T_ENDPOINT || type == CONF_T_ENDPOINTS;

	if (conf_origin(conf, at)->kind == CONF_FROM_DEFAULT)
		return false;
	return !is_text || **(const char *const *)conf_field_to_read(conf, at) != '\0';
}

void rp_conf_check_modules(const struct rp_conf *conf, bool (*has_module)(const char *name),
	struct rp_conf_report *report)
{
	for (unsigned i = 0; i < conf_entries_count; i++) {
		const struct conf_at at = {.entry = &conf_entries[i]};
		const char *module;
		char path[128];

		if (at.entry->kind != CONF_OPTION)
			continue;
		conf_path(at, path, sizeof(path));
		module = owner_of(path);
		if (!module || has_module(module) || !is_requested(conf, at))
			continue;
		conf_report_add(report, RP_CONF_ERROR, (struct conf_place){"", 0, 0}, path,
			"this program was built without the module %s; use a program that has the "
			"module, or remove the option",
			module);
	}
}
