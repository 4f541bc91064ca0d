/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Handles the settings of etcd that Ringpost does not implement, whether they come from a file, a
 * flag or the environment. Most of them cause a warning. A setting that restricts access causes an
 * error, because a node that ignored it would admit callers that etcd keeps out.
 */

#include "conf_priv.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#define ENVIRONMENT_PREFIX "ETCD_"
#define USE_SECRET "set links.secret_file, with which peers authenticate each other"
#define USE_OWN_CA "set tls.ca_file to a CA that signs only the allowed clients"

/** An option of etcd that restricts access. */
struct restriction {
	/** The name as a flag or a top-level key, or NULL. */
	const char *name;
	/** The section and the key that set the option in etcd's file, or NULL. */
	const char *section, *key;
	/** A value that restricts nothing, or NULL. */
	const char *harmless;
	const char *remedy;
};

static const struct restriction restrictions[] = {
	{"cipher_suites", NULL, NULL, NULL, "set tls.cipher_suites"},
	{"client_cert_allowed_hostname", "client_transport_security", "allowed_hostname", NULL,
		USE_OWN_CA},
	{"client_cert_auth", "client_transport_security", "client_cert_auth", "false",
		"set tls.client_cert_auth and tls.ca_file"},
	{"client_crl_file", NULL, NULL, NULL, "set tls.crl_file"},
	{NULL, "client_transport_security", "allowed_cn", NULL, USE_OWN_CA},
	{"peer_cert_allowed_cn", "peer_transport_security", "allowed_cn", NULL, USE_SECRET},
	{"peer_cert_allowed_hostname", "peer_transport_security", "allowed_hostname", NULL,
		USE_SECRET},
	{"peer_client_cert_auth", "peer_transport_security", "client_cert_auth", "false",
		USE_SECRET},
	{"peer_crl_file", NULL, NULL, NULL, "set tls.crl_file"},
	{"peer_trusted_ca_file", "peer_transport_security", "trusted_ca_file", NULL,
		"set tls.peer_ca_file and links.secret_file"},
	{"tls_min_version", NULL, NULL, "TLS1.2", "list only TLS 1.3 suites in tls.cipher_suites"},
	{"trusted_ca_file", "client_transport_security", "trusted_ca_file", NULL,
		"set tls.ca_file"},
};

/* Reports an error at `path` and returns true if `value` turns the restriction on. */
static bool refuse(struct rp_conf_report *report, const struct restriction *r, const char *path,
	const char *value, struct conf_place place)
{
	if (!value[0] || (r->harmless && strcasecmp(value, r->harmless) == 0))
		return false;
	conf_report_add(report, RP_CONF_ERROR, place, path,
		"this etcd option is not supported, and ignoring it would weaken security; remove it, and %s",
		r->remedy);
	return true;
}

static const struct restriction *restriction_find(const char *name)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(restrictions); i++)
		if (restrictions[i].name && strcmp(restrictions[i].name, name) == 0)
			return &restrictions[i];
	return NULL;
}

void conf_note_unused(struct conf_loader *l, const struct conf_other_key *key, const char *value,
	struct conf_place place)
{
	const char *name = key->name, *instead = key->instead;
	const struct restriction *r = restriction_find(name);
	size_t at = strlen(l->others);

	if (r && refuse(l->report, r, name, value, place))
		return;
	if (!l->others_seen)
		l->others_place = place;
	at += (size_t)snprintf(
		l->others + at, sizeof(l->others) - at, "%s%s", l->others_seen ? ", " : "", name);
	l->others_seen = true;
	if (instead && at < sizeof(l->others))
		snprintf(l->others + at, sizeof(l->others) - at, " (use %s)", instead);
}

void conf_note_unused_member(struct conf_loader *l, const struct conf_other_key *section,
	const char *key, const char *value, struct conf_place place)
{
	for (unsigned i = 0; i < RP_ARRAY_SIZE(restrictions); i++) {
		const struct restriction *r = &restrictions[i];
		char path[128];

		if (!r->section || strcmp(r->section, section->name) != 0 ||
			!conf_name_is(r->key, key))
			continue;
		snprintf(path, sizeof(path), "%s.%s", r->section, r->key);
		refuse(l->report, r, path, value, place);
	}
}

/* Returns true if etcd reads the value of a variable as false. */
static bool is_false(const char *value)
{
	return strcasecmp(value, "false") == 0 || strcasecmp(value, "f") == 0 ||
	       strcmp(value, "0") == 0;
}

void rp_conf_check_environment(char *const environment[], struct rp_conf_report *report)
{
	static const struct conf_place place = {"environment", 0, 0};

	for (; *environment; environment++) {
		const char *value = strchr(*environment, '=');
		const struct restriction *r;
		char variable[96], name[sizeof(variable)] = "";

		if (!value || !value[1] ||
			strncmp(*environment, ENVIRONMENT_PREFIX, strlen(ENVIRONMENT_PREFIX)) != 0)
			continue;
		snprintf(variable, sizeof(variable), "%.*s", (int)(value - *environment),
			*environment);
		for (size_t i = 0; variable[strlen(ENVIRONMENT_PREFIX) + i]; i++)
			name[i] = (char)tolower(
				(unsigned char)variable[strlen(ENVIRONMENT_PREFIX) + i]);
		r = restriction_find(name);
		if (r && refuse(report, r, variable, value + 1, place))
			continue;
		if (strcmp(name, "force_new_cluster") == 0 && !is_false(value + 1)) {
			conf_report_add(report, RP_CONF_WARNING, place, variable,
				CONF_TEXT_FORCE_IS_COMMAND);
			continue;
		}
		/*
		 * Other variables, such as ETCD_SERVICE_HOST in Kubernetes, do not configure etcd.
		 */
		if (conf_find("", name) || conf_other_find(name))
			conf_report_add(report, RP_CONF_WARNING, place, variable,
				"ignored; Ringpost takes its options only from the configuration file and from flags");
	}
}
