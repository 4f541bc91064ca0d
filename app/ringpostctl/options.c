/* SPDX-License-Identifier: Apache-2.0 */

/*
 * Parses the command line with getopt_long(), driven by commands.def. The parser starts with only
 * the global options, and adds a command's options as soon as it has read the command's name.
 */

#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <limits.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <base/util/assert.h>
#include <base/util/duration.h>
#include <base/util/edit_distance.h>
#include <base/util/units.h>
#include <model/attributes.h>
#include <queue/task.h>

#include "help.h"
#include "options.h"

/** getopt_long() returns this value plus the index in `table` for a long option. */
#define LONG_OPTION_BASE 256
/** The value that getopt_long() returns for a positional argument. */
#define POSITIONAL 1
/** A longer time could overflow when it is added to a clock. */
#define DURATION_NS_MAX (1000000000 * RP_NS_PER_S)
/** The only option that may be written with "=true" or "=false", as etcdctl's users do. */
#define SKIP_VERIFY "--insecure-skip-tls-verify"

/** The lines of commands.def. The options before the first command are global. */
static const struct entry {
	const char *words; /**< the command's name, or NULL for an option */
	const char *arguments, *short_name, *long_name;
} table[] = {
#define RP_COMMAND(words, arguments, function, help) {words, arguments, NULL, NULL},
#define RP_OPTION(short_name, long_name, value, help) {NULL, value, short_name, long_name},
#include "commands.def"
};

#define TABLE_END (table + RP_ARRAY_SIZE(table))

/** The state of a parse. */
struct parser {
	struct options *o;
	const struct entry *command; /**< NULL until the command's last word has been read */
	char typed[128];	     /**< the words of the command's name so far */
	/* The arguments for getopt_long(): the global options, and later also the command's. */
	char shorts[2 * RP_ARRAY_SIZE(table)];
	struct option longs[RP_ARRAY_SIZE(table)];
	const struct entry *by_letter[UCHAR_MAX + 1];
	size_t long_count;
};

int bad_usage(const char *format, ...)
{
	va_list args;

	fputs("ringpostctl: ", stderr);
	va_start(args, format);
	vfprintf(stderr, format, args);
	va_end(args);
	fputs("\n", stderr);
	return 2;
}

/* ---- option values ---- */

/* Parses a decimal number from `min` to `max`. Returns 0 or 2. */
static int number_parse(
	const char *name, const char *text, uint64_t min, uint64_t max, uint64_t *number)
{
	char *end;

	errno = 0;
	*number = strtoull(text, &end, 10);
	if (text[0] < '0' || text[0] > '9' || *end != '\0' || errno || *number < min ||
		*number > max)
		return bad_usage("%s: \"%s\" is not a number from %" PRIu64 " to %" PRIu64, name,
			text, min, max);
	return 0;
}

int options_message_id(const char *text, uint64_t *id)
{
	char *end;

	*id = strtoull(text, &end, 10);
	if (text[0] < '1' || text[0] > '9' || *end != '\0' || *id == UINT64_MAX)
		return bad_usage("\"%s\" is not a message id", text);
	return 0;
}

static int u32_parse(const char *name, const char *text, uint32_t min, uint32_t *number)
{
	uint64_t wide;
	int rc = number_parse(name, text, min, UINT32_MAX, &wide);

	*number = (uint32_t)wide;
	return rc;
}

/* Parses seconds, which may have a fraction. The limit keeps the time within 64-bit nanoseconds. */
static int seconds_parse(const char *name, const char *text, double *seconds)
{
	char *end;

	*seconds = strtod(text, &end);
	if (end == text || *end != '\0' || !(*seconds >= 0 && *seconds < 1e9))
		return bad_usage("%s: \"%s\" is not a number of seconds", name, text);
	return 0;
}

/* Parses a duration as etcdctl does, such as "5s" or "1m30s", or one in days. Returns 0 or 2. */
static int duration_parse(const char *name, const char *text, uint64_t min_ns, uint64_t *ns)
{
	if (!rp_duration_parse(text, ns) || *ns < min_ns || *ns >= DURATION_NS_MAX)
		return bad_usage("%s: \"%s\" is not a duration such as 5s or 500ms", name, text);
	return 0;
}

static int timeout_parse(const char *name, const char *text, uint64_t *timeout_ns)
{
	return duration_parse(name, text, 1, timeout_ns);
}

/* Parses the delay of a message, and rounds the delay up. Returns 0 or 2. */
static int delay_parse(const char *name, const char *text, uint32_t *delay_ms)
{
	uint64_t ns = 0;

	if (duration_parse(name, text, 0, &ns) != 0)
		return 2;
	if (ns > UINT32_MAX * RP_NS_PER_MS)
		return bad_usage("%s: %s is too long; the limit is 49 days", name, text);
	*delay_ms = (uint32_t)((ns + RP_NS_PER_MS - 1) / RP_NS_PER_MS);
	return 0;
}

/* Parses the attempts of a task. Returns 0 or 2. */
static int attempts_parse(const char *name, const char *text, uint32_t *attempts)
{
	uint64_t wide;
	int rc = number_parse(name, text, 1, RP_TASK_ATTEMPTS_MAX, &wide);

	*attempts = (uint32_t)wide;
	return rc;
}

/* Parses the time for which a queue keeps the outcome of a task. Returns 0 or 2. */
static int keep_parse(const char *name, const char *text, uint64_t *keep_ns)
{
	uint64_t keep_ms;

	if (duration_parse(name, text, 0, keep_ns) != 0)
		return 2;
	keep_ms = *keep_ns / RP_NS_PER_MS;
	if (keep_ms < RP_TASK_KEEP_MS_MIN || keep_ms > RP_TASK_KEEP_MS_MAX)
		return bad_usage("%s: the time must be from 1s to 366d", name);
	return 0;
}

static const char *option_name(const struct entry *e)
{
	return e->long_name[0] ? e->long_name : e->short_name;
}

static bool is_path(const struct entry *e)
{
	return strcmp(e->arguments, "FILE") == 0 || strcmp(e->arguments, "FOLDER") == 0;
}

/* Reads a boolean as etcdctl does. */
static bool is_true(const char *text)
{
	return strcasecmp(text, "true") == 0 || strcasecmp(text, "t") == 0 ||
	       strcmp(text, "1") == 0;
}

/* Appends to the list of endpoints, because etcdctl lets the option be repeated. */
static void endpoints_add(struct options *o, const char *value)
{
	static char *list;
	char *old = list;

	RP_ASSERT(asprintf(&list, "%s%s%s", old ? old : "", old ? "," : "", value) >= 0);
	free(old);
	o->endpoints = list;
}

/* Stores one option in its field. Returns 0 or 2. */
static int option_store(struct options *o, const struct entry *e, char *value)
{
	const char *name = option_name(e);
	const struct {
		const char *name;
		bool *flag;
		char **text;
	} plain[] = {
		{"--help", &o->help},
		{"--help-all", &o->help_all},
		{"--version", &o->version},
		{"--json", &o->json},
		{"--long", &o->details},
		{"--exact", &o->exact},
		{"--reset", &o->reset},
		{"--sum", &o->sum},
		{"--exit", &o->exit},
		{"--force", &o->force},
		{"--all", &o->all},
		{"--outcomes", &o->outcomes},
		{"--state", NULL, &o->task_state},
		{"--code", NULL, &o->task_code},
		{"--function", NULL, &o->task_function},
		{"--id", NULL, &o->task_id},
		{"--dry-run", &o->dry_run},
		{"--accept-loss", &o->accept_loss},
		{"--without-messages", &o->without_messages},
		{"--local", &o->local},
		{"--wait", &o->wait},
		{"--fail-fast", &o->fail_fast},
		{"--idempotent", &o->idempotent},
		{"--no-at-most-once", &o->reruns_jobs},
		{"--need", NULL, &o->need},
		{"--capabilities", NULL, &o->capabilities},
		{"--name", NULL, &o->worker_name},
		{"--dir", NULL, &o->directory},
		{"--from", NULL, &o->from_file},
		{"--ready", NULL, &o->ready_check},
		{"--password", NULL, &o->password},
		{"--node", NULL, &o->node},
		{"--message-key", NULL, &o->message_key},
		{"--user", NULL, &o->user},
		{"--cacert", NULL, &o->cacert},
		{"--cert", NULL, &o->cert},
		{"--key", NULL, &o->key},
		{"--conn", NULL, &o->conn},
		{"--peer", NULL, &o->peer},
		{"-w", NULL, &o->output},
	};

	/* A shell leaves the ~ of --dir=~/cluster alone. */
	if (is_path(e) && value[0] == '~')
		return bad_usage(
			"%s: the ~ of \"%s\" is not expanded; write $HOME instead", name, value);
	if ((!strcmp(name, "--code") || !strcmp(name, "--function")) && value[0] == '\0')
		return bad_usage("%s: the value is empty; give a value, or omit the option", name);
	for (size_t i = 0; i < RP_ARRAY_SIZE(plain); i++) {
		if (strcmp(name, plain[i].name) != 0)
			continue;
		if (plain[i].flag)
			*plain[i].flag = true;
		else
			*plain[i].text = value;
		return 0;
	}
	if (!strcmp(name, SKIP_VERIFY)) {
		o->skip_verify = !value || is_true(value);
		o->skip_verify_given = true;
		return 0;
	}
	if (!strcmp(name, "--endpoints")) {
		endpoints_add(o, value);
		return 0;
	}
	if (!strcmp(name, "--dial-timeout"))
		return timeout_parse(name, value, &o->dial_timeout_ns);
	if (!strcmp(name, "--command-timeout"))
		return timeout_parse(name, value, &o->command_timeout_ns);
	if (!strcmp(name, "--timeout"))
		return timeout_parse(name, value, &o->timeout_ns);
	if (!strcmp(name, "--header")) {
		o->headers[o->header_count++] = value;
		return 0;
	}
	if (!strcmp(name, "--priority")) {
		uint64_t level;
		int rc = number_parse(name, value, 0, 9, &level);

		o->priority = (int)level;
		return rc;
	}
	if (!strcmp(name, "--attempts"))
		return attempts_parse(name, value, &o->attempts);
	if (!strcmp(name, "--keep"))
		return keep_parse(name, value, &o->keep_ns);
	if (!strcmp(name, "--since"))
		return keep_parse(name, value, &o->since_ns);
	if (!strcmp(name, "--slots"))
		return u32_parse(name, value, 1, &o->slots);
	if (!strcmp(name, "--count"))
		return u32_parse(name, value, 1, &o->count);
	if (!strcmp(name, "--group") || !strcmp(name, "--affinity")) {
		*(strcmp(name, "--group") ? &o->affinity : &o->group) = value;
		if (value[0] == '\0' || strlen(value) > RP_ATTRIBUTE_BYTES_MAX)
			return bad_usage("%s: the value must have 1 to 255 bytes", name);
		return 0;
	}
	if (!strcmp(name, "--delay") && !strcmp(e->arguments, "TIME"))
		return delay_parse(name, value, &o->delay_ms);
	if (!strcmp(name, "--delay"))
		return seconds_parse(name, value, &o->delay);
	if (!strcmp(name, "--seconds"))
		return seconds_parse(name, value, &o->seconds);
	if (!strcmp(name, "--snaplen"))
		return u32_parse(name, value, 0, &o->snaplen);
	if (!strcmp(name, "--packets"))
		return number_parse(name, value, 0, UINT64_MAX, &o->packets);
	RP_ASSERT(!strcmp(name, "--port"));
	if (o->port_count == OPTIONS_PORTS_MAX)
		return bad_usage("--port may be given at most %d times", OPTIONS_PORTS_MAX);
	return u32_parse(name, value, 0, &o->ports[o->port_count++]);
}

/* Returns RINGPOSTCTL_NAME, or else ETCDCTL_NAME. Returns NULL if both are unset or empty. */
static char *environment_get(const char *name)
{
	static const char *const prefixes[] = {"RINGPOSTCTL", "ETCDCTL"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(prefixes); i++) {
		char variable[64], *value;

		snprintf(variable, sizeof(variable), "%s_%s", prefixes[i], name);
		value = getenv(variable);
		if (value && value[0] != '\0')
			return value;
	}
	return NULL;
}

/* Takes the connection options that the command line lacks from the environment. Returns 0 or 2. */
static int environment_read(struct options *o)
{
	const char *skip = environment_get("INSECURE_SKIP_TLS_VERIFY");
	const char *dial = environment_get("DIAL_TIMEOUT");
	const char *command = environment_get("COMMAND_TIMEOUT");

	o->tls_flag = o->cacert || o->cert || o->key || o->skip_verify;
	/* A --user with a colon has its own password, which the environment must not replace. */
	if (!o->password && !(o->user && strchr(o->user, ':')))
		o->password = environment_get("PASSWORD");
	o->endpoints = o->endpoints ? o->endpoints : environment_get("ENDPOINTS");
	o->user = o->user ? o->user : environment_get("USER");
	o->cacert = o->cacert ? o->cacert : environment_get("CACERT");
	o->cert = o->cert ? o->cert : environment_get("CERT");
	o->key = o->key ? o->key : environment_get("KEY");
	o->skip_verify |= !o->skip_verify_given && skip && is_true(skip);
	if (dial && !o->dial_timeout_ns &&
		timeout_parse("DIAL_TIMEOUT in the environment", dial, &o->dial_timeout_ns) != 0)
		return 2;
	if (command && !o->command_timeout_ns)
		return timeout_parse(
			"COMMAND_TIMEOUT in the environment", command, &o->command_timeout_ns);
	return 0;
}

/* Removes a variable, and erases its value, which /proc/PID/environ would still show. */
static void environment_erase(const struct options *o, const char *name)
{
	char *value = getenv(name);
	/* A reconnection needs these values. The user's name has already lost its password. */
	bool is_in_use = value == o->user || value == o->cert || value == o->key;

	if (value && !is_in_use)
		explicit_bzero(value, strlen(value));
	unsetenv(name);
}

void options_erase_logins(const struct options *o)
{
	static const char *const names[] = {"RINGPOSTCTL_USER", "RINGPOSTCTL_PASSWORD",
		"RINGPOSTCTL_CERT", "RINGPOSTCTL_KEY", "ETCDCTL_USER", "ETCDCTL_PASSWORD",
		"ETCDCTL_CERT", "ETCDCTL_KEY", "ETCDCTL_AUTH_JWT_TOKEN", "NATS_USER",
		"NATS_PASSWORD", "NATS_CERT", "NATS_KEY", "NATS_TOKEN", "NATS_CREDS", "NATS_NKEY",
		"NATS_JWT", "NATS_SEED", "NATS_CONTEXT", "RINGPOST_USER", "RINGPOST_PASSWORD",
		"RINGPOST_TOKEN", "RINGPOST_CERT", "RINGPOST_KEY"};
	static const char *const urls[] = {"NATS_URL", "RINGPOST_SERVERS"};

	for (size_t i = 0; i < RP_ARRAY_SIZE(names); i++)
		environment_erase(o, names[i]);
	/* A URL can have the form nats://USER:PASSWORD@HOST. */
	for (size_t i = 0; i < RP_ARRAY_SIZE(urls); i++) {
		const char *url = getenv(urls[i]);

		if (url && strchr(url, '@'))
			environment_erase(o, urls[i]);
	}
}

/* ---- commands ---- */

/* Reports an unknown or incomplete command, and suggests the most similar command. Returns 2. */
static int unknown_command(const char *typed)
{
	size_t first = strcspn(typed, " ");
	const char *best = NULL;
	char group[256] = "";
	unsigned least = 3;

	for (const struct entry *e = table; e < TABLE_END; e++) {
		unsigned distance;

		if (!e->words)
			continue;
		distance = strncmp(typed, e->words, strlen(typed)) == 0
				   ? 0
				   : rp_edit_distance(typed, e->words);
		if (distance < least) {
			least = distance;
			best = e->words;
		}
	}
	/* The first word may name a group of commands, such as "queue". */
	for (const struct entry *e = table; e < TABLE_END; e++)
		if (e->words && strncmp(typed, e->words, first) == 0 && e->words[first] == ' ')
			snprintf(group + strlen(group), sizeof(group) - strlen(group), "%s\"%s\"",
				group[0] ? ", " : "", e->words);
	if (group[0] && !typed[first])
		return bad_usage(
			"\"%s\" is a group of commands; try %s, or see ringpostctl %s --help",
			typed, group, typed);
	if (best)
		return bad_usage("unknown command \"%s\"; did you mean \"%s\"?", typed, best);
	if (group[0])
		return bad_usage(
			"unknown command \"%s\"; try %s, or see ringpostctl --help", typed, group);
	return bad_usage("unknown command \"%s\"; see ringpostctl --help", typed);
}

/* Makes getopt_long() accept the options from `first` up to the next command. */
static void accept_options(struct parser *p, const struct entry *first)
{
	for (const struct entry *e = first; e < TABLE_END && !e->words; e++) {
		bool has_value = e->arguments[0] != '\0';
		int if_flag = strcmp(e->long_name, SKIP_VERIFY) ? no_argument : optional_argument;

		if (e->short_name[0]) {
			p->by_letter[(unsigned char)e->short_name[1]] = e;
			strcat(p->shorts, e->short_name + 1);
			strcat(p->shorts, has_value ? ":" : "");
		}
		if (e->long_name[0])
			p->longs[p->long_count++] = (struct option){e->long_name + 2,
				has_value ? required_argument : if_flag, NULL,
				LONG_OPTION_BASE + (int)(e - table)};
	}
}

/* Takes a word of the command's name or, once the command is known, an argument. Returns 0 or 2. */
static int on_positional(struct parser *p, char *word)
{
	size_t length = strlen(p->typed);
	bool is_prefix = false;
	int position = 0;

	if (p->command) {
		p->o->argv[p->o->argc++] = word;
		return 0;
	}
	if (length == 0 && strcmp(word, "help") == 0) {
		p->o->help = true;
		return 0;
	}
	snprintf(p->typed + length, sizeof(p->typed) - length, "%s%.50s", length ? " " : "", word);
	length = strlen(p->typed);
	for (const struct entry *e = table; e < TABLE_END; e++) {
		if (!e->words)
			continue;
		if (strcmp(e->words, p->typed) == 0) {
			p->command = e;
			p->o->command = position;
			accept_options(p, e + 1);
			return 0;
		}
		is_prefix |= strncmp(e->words, p->typed, length) == 0 && e->words[length] == ' ';
		position++;
	}
	if (!is_prefix)
		return unknown_command(p->typed);
	p->o->family = word;
	return 0;
}

/* Returns the option for a result of getopt_long() or for optopt, or NULL if it is unknown. */
static const struct entry *option_of(const struct parser *p, int code)
{
	return code >= LONG_OPTION_BASE ? &table[code - LONG_OPTION_BASE]
					: p->by_letter[(unsigned char)code];
}

/* Reports the error `code` of getopt_long(). `argument` is the last argument that it consumed. */
static int option_error(const struct parser *p, int code, const char *argument)
{
	const struct entry *e = option_of(p, optopt);
	char name[64];

	if (e)
		return bad_usage(code == ':' ? "%s: a value is missing" : "%s: takes no value",
			option_name(e));
	/* Leave out the value, because a mistyped --user can carry a password. */
	if (optopt)
		snprintf(name, sizeof(name), "-%c", optopt);
	else
		snprintf(name, sizeof(name), "%.*s", (int)strcspn(argument, "="), argument);
	if (p->command)
		return bad_usage("%s: unknown option for this command", name);
	return bad_usage("%s: unknown option; the options of a command go after the command", name);
}

/* Checks the positional arguments against a synopsis such as "QUEUE KEY [JOB]". Returns 0 or 2. */
static int arguments_check(const struct options *o, const char *synopsis)
{
	int count = 0;

	for (const char *word = synopsis; *word; count++) {
		int length;

		if (strncmp(word, "-- ", 3) == 0)
			word += 3;
		length = (int)strcspn(word, " ");
		if (word[0] != '[' && (count >= o->argc || (count == 0 && o->argv[0][0] == '\0')))
			return bad_usage("%.*s is missing", length, word);
		word += length + (word[length] == ' ');
	}
	if (o->argc > count && !strstr(synopsis, "..."))
		return bad_usage("unexpected argument \"%s\"", o->argv[count]);
	return 0;
}

int options_parse(struct options *o, int argc, char **argv)
{
	/* "-" returns positional arguments in order, and ":" suppresses its error messages. */
	struct parser p = {.o = o, .shorts = "-:"};
	int code, rc = 0;

	*o = (struct options){.command = -1, .delay = -1, .seconds = -1, .priority = -1};
	o->argv = calloc((size_t)argc + 1, sizeof(*o->argv));
	o->headers = calloc((size_t)argc, sizeof(*o->headers));
	RP_ASSERT(o->argv != NULL && o->headers != NULL);
	accept_options(&p, table);
	while (rc == 0 && (code = getopt_long(argc, argv, p.shorts, p.longs, NULL)) != -1) {
		if (code == POSITIONAL)
			rc = on_positional(&p, optarg);
		else if (code == '?' || code == ':')
			rc = option_error(&p, code, argv[optind - 1]);
		else
			rc = option_store(o, option_of(&p, code), optarg);
	}
	/* Everything after "--" is positional. */
	for (int i = optind; rc == 0 && i < argc; i++)
		rc = on_positional(&p, argv[i]);
	if (rc != 0)
		return rc;
	if (o->help || o->help_all || o->version)
		return 0;
	if (!p.command && p.typed[0])
		return unknown_command(p.typed);
	if (!p.command) {
		help_overview(stderr);
		return 2;
	}
	if (o->node && o->local)
		return bad_usage("--node and --local exclude each other");
	if (o->wait && !o->need)
		return bad_usage(
			"--wait concerns the capabilities of a job; add --need, or omit --wait");
	if (o->password && !o->user && !environment_get("USER"))
		return bad_usage("--password needs --user");
	if (o->cacert && o->skip_verify)
		return bad_usage("--cacert and " SKIP_VERIFY " exclude each other");
	rc = environment_read(o);
	return rc != 0 ? rc : arguments_check(o, p.command->arguments);
}
