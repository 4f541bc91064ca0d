/* SPDX-License-Identifier: Apache-2.0 */

/* Parses, prints, compares and copies the value of an option according to its type in types.def. */

#include "conf_priv.h"

#include <ctype.h>
#include <errno.h>
#include <string.h>
#include <strings.h>

#include <base/util/assert.h>
#include <base/util/duration.h>
#include <base/util/impair.h>
#include <base/util/size.h>
#include <model/subject.h>

#define AUTO "auto"
#define DIGITS "0123456789"
/* The longest origin or host. */
#define HOST_BYTES_MAX 300

bool rp_conf_bool_parse(const char *text, bool *value)
{
	static const struct {
		const char *text;
		bool value;
	} spellings[] = {
		{"true", true},
		{"yes", true},
		{"on", true},
		{"false", false},
		{"no", false},
		{"off", false},
	};

	for (unsigned i = 0; i < RP_ARRAY_SIZE(spellings); i++) {
		if (strcasecmp(text, spellings[i].text) == 0) {
			*value = spellings[i].value;
			return true;
		}
	}
	return false;
}

/* Parses a duration such as "1m30s". A plain number counts nanoseconds, as in etcd's file. */
static bool duration_parse(const char *text, uint64_t *ns)
{
	if (*text == '+')
		text++;
	if (strspn(text, DIGITS) == strlen(text))
		return conf_u64_parse(text, ns);
	return rp_duration_parse(text, ns);
}

/* Returns the length of the UTF-8 character that begins with a byte, or 0 if none can. */
static unsigned utf8_length(unsigned char first)
{
	if (first < 0x80)
		return 1;
	if ((first & 0xe0) == 0xc0)
		return 2;
	if ((first & 0xf0) == 0xe0)
		return 3;
	if ((first & 0xf8) == 0xf0)
		return 4;
	return 0;
}

/* Returns true for a code point that may be encoded. The surrogates of UTF-16 may not. */
static bool is_scalar_value(uint32_t code)
{
	if (code >= 0xd800 && code <= 0xdfff)
		return false;
	return code <= 0x10ffff;
}

/*
 * Decodes the UTF-8 character at `s` into `code`. Returns the character's length, or 0 if it is
 * malformed.
 */
static unsigned utf8_next(const unsigned char *s, uint32_t *code)
{
	/* The lowest code point that needs each length. */
	static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
	unsigned length = utf8_length(*s);

	if (length == 0)
		return 0;
	*code = *s;
	/* The high bits of the first byte only give the length. */
	if (length > 1)
		*code &= 0x7fu >> length;
	for (unsigned i = 1; i < length; i++) {
		bool is_continuation = (s[i] & 0xc0) == 0x80;

		if (!is_continuation)
			return 0;
		*code = *code << 6 | (s[i] & 0x3f);
	}
	if (*code < least[length] || !is_scalar_value(*code))
		return 0;
	return length;
}

bool conf_utf8_ok(const char *text)
{
	const unsigned char *s = (const unsigned char *)text;

	while (*s) {
		uint32_t code;
		unsigned length = utf8_next(s, &code);

		if (length == 0)
			return false;
		s += length;
	}
	return true;
}

static bool origin_ok(const char *text)
{
	const char *separator = strstr(text, "://");
	const char *host;

	if (!separator || strlen(text) > HOST_BYTES_MAX)
		return false;
	host = separator + strlen("://");
	return host[0] != '\0' && !strpbrk(host, "/* ");
}

static bool host_name_ok(const char *text)
{
	const char *colon = strchr(text, ':');

	if (text[0] == '\0' || strpbrk(text, "/* "))
		return false;
	/* An IPv6 address has several colons, and a name with a port has a single colon. */
	return !colon || strchr(colon + 1, ':');
}

/* Validates ADDRESS=ZONE. */
static bool zone_ok(const char *text)
{
	const char *equal = strrchr(text, '=');
	struct rp_conf_endpoint e;
	char host[HOST_BYTES_MAX];
	size_t length;
	int rc;

	if (!equal || equal[1] == '\0')
		return false;
	length = (size_t)(equal - text);
	if (length >= sizeof(host))
		return false;
	memcpy(host, text, length);
	host[length] = '\0';
	rc = rp_conf_endpoint_parse(host, 1, &e);
	return rc == 0 && !e.is_unix;
}

bool conf_value_item_ok(const struct conf_entry *e, const char *text)
{
	struct rp_conf_endpoint endpoint;
	enum rp_log_component component;
	enum rp_log_level level;
	uint8_t address[16], bits, mac[6];
	bool six;

	if (!conf_utf8_ok(text))
		return false;
	if (e->type == CONF_T_IP4NETS)
		return rp_conf_ip4net_parse(text, address, &bits) == 0;
	if (e->type == CONF_T_IP6NETS)
		return rp_conf_ip6net_parse(text, address, &bits) == 0;
	if (e->type == CONF_T_IPS)
		return rp_conf_ip_parse(text, address, &six) == 0;
	if (e->type == CONF_T_NEIGHS)
		return rp_conf_neighbour_parse(text, address, &six, mac) == 0;
	if (e->type == CONF_T_URLS)
		return rp_conf_endpoint_parse(text, 2379, &endpoint) == 0;
	if (e->type == CONF_T_ZONES)
		return zone_ok(text);
	if (e->type == CONF_T_ORIGINS)
		return strcmp(text, "*") == 0 || origin_ok(text);
	if (e->type == CONF_T_HOSTS)
		return strcmp(text, "*") == 0 || host_name_ok(text);
	if (e->type == CONF_T_LEVELS)
		return rp_conf_level_parse(text, &component, &level) == 0;
	return text[0] != '\0';
}

/* Parses an address that has a port or is a unix socket. */
static bool full_address_parse(const char *text, struct rp_conf_endpoint *e)
{
	int rc = rp_conf_endpoint_parse(text, 0, e);

	if (rc != 0)
		return false;
	return e->port != 0 || e->is_unix;
}

int rp_conf_endpoints_parse(const char *text, struct rp_conf_endpoints *out)
{
	struct rp_span rest = {(const uint8_t *)text, strlen(text)};

	out->count = 0;
	if (rest.length == 0)
		return 0;
	while (rest.data) {
		struct rp_span item = rp_subject_cut(&rest, ',');
		char copy[HOST_BYTES_MAX];
		bool is_valid;

		if (out->count == RP_CONF_ENDPOINTS_MAX || item.length >= sizeof(copy))
			return -EINVAL;
		memcpy(copy, item.data, item.length);
		copy[item.length] = '\0';
		is_valid = full_address_parse(copy + strspn(copy, " "), &out->items[out->count]);
		if (!is_valid)
			return -EINVAL;
		out->count++;
	}
	return 0;
}

/* Validates the value of an option that is stored as a string. */
static bool text_ok(const struct conf_entry *e, const char *text, char *why, size_t why_size)
{
	uint8_t address[16];
	unsigned cpus[RP_SHARDS_MAX];
	struct rp_conf_endpoint endpoint;
	struct rp_conf_endpoints endpoints;
	struct rp_impair_spec spec;

	if (!conf_utf8_ok(text)) {
		snprintf(why, why_size, "not UTF-8");
		return false;
	}
	if (e->type == CONF_T_CPUS)
		return strcmp(text, AUTO) == 0 || rp_conf_cpus_parse(text, cpus, RP_SHARDS_MAX) > 0;
	if (e->type == CONF_T_PATH) {
		bool needs_shell = text[0] == '~' || text[0] == '$';

		if (needs_shell)
			snprintf(why, why_size,
				"the node expands neither ~ nor variables; write the whole path");
		return !needs_shell;
	}
	if (text[0] == '\0' || e->type == CONF_T_STR || e->type == CONF_T_SECRET)
		return true;
	if (e->type == CONF_T_UUID)
		return rp_conf_uuid_parse(text, address) == 0;
	if (e->type == CONF_T_ENDPOINT)
		return full_address_parse(text, &endpoint);
	if (e->type == CONF_T_ENDPOINTS)
		return rp_conf_endpoints_parse(text, &endpoints) == 0;
	RP_ASSERT(e->type == CONF_T_IMPAIR);
	return rp_impair_parse(text, &spec, why, why_size) == 0;
}

static bool number_parse(const struct conf_entry *e, const char *text, uint64_t *value)
{
	bool is_valid;

	if (e->type == CONF_T_BYTES)
		is_valid = rp_size_parse(text, value);
	else if (e->type == CONF_T_DURATION)
		is_valid = duration_parse(text, value);
	else
		is_valid =
			conf_u64_parse(text, value) || rp_duration_parse_in(text, e->unit, value);
	if (!is_valid)
		return false;
	return *value >= e->min && *value <= e->max;
}

void conf_number_store(const struct conf_entry *e, uint64_t value, void *field)
{
	if (e->type == CONF_T_U16)
		*(uint16_t *)field = (uint16_t)value;
	else if (e->type == CONF_T_U32 || e->type == CONF_T_U32_AUTO)
		*(uint32_t *)field = (uint32_t)value;
	else
		*(uint64_t *)field = value;
}

uint64_t conf_number_load(const struct conf_entry *e, const void *field)
{
	if (e->type == CONF_T_U16)
		return *(const uint16_t *)field;
	if (e->type == CONF_T_U32)
		return *(const uint32_t *)field;
	if (e->type == CONF_T_U32_AUTO) {
		uint32_t v = *(const uint32_t *)field;

		return v == RP_CONF_AUTO_U32 ? RP_CONF_AUTO_U64 : v;
	}
	return *(const uint64_t *)field;
}

static bool may_be_auto(enum conf_type type)
{
	return type == CONF_T_U32_AUTO || type == CONF_T_U64_AUTO;
}

static bool is_number(enum conf_type type)
{
	bool is_plain = type == CONF_T_U16 || type == CONF_T_U32 || type == CONF_T_U64;
	bool has_unit = type == CONF_T_BYTES || type == CONF_T_DURATION;

	return is_plain || has_unit || may_be_auto(type);
}

static bool choice_parse(const struct conf_type_info *info, const char *text, unsigned *value)
{
	bool on;

	for (unsigned i = 0; i < info->choices_count; i++) {
		if (strcasecmp(text, info->choices[i]) == 0) {
			*value = i;
			return true;
		}
	}
	/* Accept YAML's other spellings of on and off, such as true and no. */
	if (!rp_conf_bool_parse(text, &on))
		return false;
	for (unsigned i = 0; i < info->choices_count; i++) {
		if (strcmp(on ? "on" : "off", info->choices[i]) == 0) {
			*value = i;
			return true;
		}
	}
	return false;
}

bool conf_value_parse(const struct conf_entry *e, const char *text, void *field,
	struct rp_conf_memory *m, char *why, size_t why_size)
{
	const struct conf_type_info *info = conf_type_info(e->type);
	uint64_t number;

	RP_ASSERT(!conf_is_list(e));
	why[0] = '\0';
	if (info->choices)
		return choice_parse(info, text, field);
	if (e->type == CONF_T_BOOL)
		return rp_conf_bool_parse(text, field);
	if (e->type == CONF_T_LOGLEVEL)
		return conf_log_level_parse(text, field);
	if (may_be_auto(e->type) && strcasecmp(text, AUTO) == 0) {
		conf_number_store(e, RP_CONF_AUTO_U64, field);
		return true;
	}
	if (is_number(e->type)) {
		if (!number_parse(e, text, &number))
			return false;
		conf_number_store(e, number, field);
		return true;
	}
	/* The users of a text option compare its value with the word in lower case. */
	if (strcmp(e->text, AUTO) == 0 && strcasecmp(text, AUTO) == 0)
		text = AUTO;
	if (!text_ok(e, text, why, why_size))
		return false;
	*(const char **)field = conf_text_copy(m, text, strlen(text));
	return true;
}

/* Returns true if a code point may appear unescaped in a quoted YAML scalar. */
static bool yaml_printable(uint32_t code)
{
	/* These are the control characters of ASCII and of Latin-1. */
	if (code < 0x20 || (code >= 0x7f && code < 0xa0))
		return false;
	/* YAML takes these as line breaks. */
	if (code == 0x2028 || code == 0x2029)
		return false;
	/* These are the byte order mark and two noncharacters. */
	return code != 0xfeff && code != 0xfffe && code != 0xffff;
}

static bool yaml_plain_ok(const char *text)
{
	size_t length = strlen(text);

	if (!isalnum((unsigned char)text[0]) && text[0] != '/')
		return false;
	for (const char *c = text; *c; c++) {
		if (!isalnum((unsigned char)*c) && !strchr("_./:-", *c))
			return false;
	}
	return text[length - 1] != ':' && strcasecmp(text, "null") != 0;
}

void conf_text_print_yaml(const char *text, FILE *out)
{
	const unsigned char *s = (const unsigned char *)text;

	if (yaml_plain_ok(text)) {
		fputs(text, out);
		return;
	}
	fputc('"', out);
	while (*s) {
		uint32_t code = *s;
		unsigned length = utf8_next(s, &code);

		if (code == '"' || code == '\\')
			fprintf(out, "\\%c", (char)code);
		else if (length > 0 && yaml_printable(code))
			fwrite(s, 1, length, out);
		else if (code <= 0xffff)
			fprintf(out, "\\u%04x", code);
		else
			fprintf(out, "\\U%08x", code);
		s += length ? length : 1;
	}
	fputc('"', out);
}

static void bytes_print(uint64_t bytes, FILE *out)
{
	static const char *const units[] = {"", " KiB", " MiB", " GiB", " TiB"};
	unsigned unit = 0;

	while (bytes > 0 && bytes % 1024 == 0 && unit + 1 < RP_ARRAY_SIZE(units)) {
		bytes /= 1024;
		unit++;
	}
	fprintf(out, "%llu%s", (unsigned long long)bytes, units[unit]);
}

static void list_print(const struct rp_conf_list *list, FILE *out)
{
	fputc('[', out);
	for (unsigned i = 0; i < list->count; i++) {
		if (i > 0)
			fputs(", ", out);
		conf_text_print_yaml(list->items[i], out);
	}
	fputc(']', out);
}

void conf_value_print(const struct conf_entry *e, const void *field, FILE *out)
{
	const struct conf_type_info *info = conf_type_info(e->type);

	if (info->choices) {
		fputs(info->choices[*(const unsigned *)field], out);
	} else if (conf_is_list(e)) {
		list_print(field, out);
	} else if (e->type == CONF_T_BOOL) {
		fputs(*(const bool *)field ? "true" : "false", out);
	} else if (e->type == CONF_T_LOGLEVEL) {
		fputs(rp_log_level_name(*(const enum rp_log_level *)field), out);
	} else if (e->type == CONF_T_BYTES) {
		bytes_print(conf_number_load(e, field), out);
	} else if (e->type == CONF_T_DURATION) {
		rp_duration_print(conf_number_load(e, field), out);
	} else if (is_number(e->type)) {
		uint64_t v = conf_number_load(e, field);

		if (may_be_auto(e->type) && v == RP_CONF_AUTO_U64)
			fputs(AUTO, out);
		else
			fprintf(out, "%llu", (unsigned long long)v);
	} else {
		conf_text_print_yaml(*(const char *const *)field, out);
	}
}

static bool list_equal(const struct rp_conf_list *a, const struct rp_conf_list *b)
{
	if (a->count != b->count)
		return false;
	for (unsigned i = 0; i < a->count; i++) {
		if (strcmp(a->items[i], b->items[i]) != 0)
			return false;
	}
	return true;
}

bool conf_value_equal(const struct conf_entry *e, const void *a, const void *b)
{
	const struct conf_type_info *info = conf_type_info(e->type);

	if (conf_is_list(e))
		return list_equal(a, b);
	if (info->choices || e->type == CONF_T_LOGLEVEL)
		return *(const unsigned *)a == *(const unsigned *)b;
	if (e->type == CONF_T_BOOL)
		return *(const bool *)a == *(const bool *)b;
	if (is_number(e->type))
		return conf_number_load(e, a) == conf_number_load(e, b);
	return strcmp(*(const char *const *)a, *(const char *const *)b) == 0;
}

void conf_value_copy(
	const struct conf_entry *e, void *to, const void *from, struct rp_conf_memory *m)
{
	const struct conf_type_info *info = conf_type_info(e->type);

	if (conf_is_list(e)) {
		const struct rp_conf_list *f = from;
		struct rp_conf_list *t = to;

		t->items = conf_items_new(m, f->count);
		t->count = t->items ? f->count : 0;
		for (unsigned i = 0; i < t->count; i++)
			t->items[i] = conf_text_copy(m, f->items[i], strlen(f->items[i]));
	} else if (info->choices || e->type == CONF_T_LOGLEVEL) {
		*(unsigned *)to = *(const unsigned *)from;
	} else if (e->type == CONF_T_BOOL) {
		*(bool *)to = *(const bool *)from;
	} else if (is_number(e->type)) {
		conf_number_store(e, conf_number_load(e, from), to);
	} else {
		const char *text = *(const char *const *)from;

		*(const char **)to = conf_text_copy(m, text, strlen(text));
	}
}

/* Lists the values of an enumerated type, such as "auto, tcp or ktcp". */
static void choices_print(const struct conf_type_info *info, char *text, size_t size)
{
	size_t at = 0;

	for (unsigned i = 0; i < info->choices_count && at < size; i++) {
		const char *before = ", ";

		if (i == 0)
			before = "";
		else if (i + 1 == info->choices_count)
			before = " or ";
		at += (size_t)snprintf(text + at, size - at, "%s%s", before, info->choices[i]);
	}
}

void conf_expected(const struct conf_entry *e, char *text, size_t size)
{
	const struct conf_type_info *info = conf_type_info(e->type);
	const char *space = e->unit[0] ? " " : "";

	if (info->choices)
		choices_print(info, text, size);
	else if (is_number(e->type) && e->type != CONF_T_DURATION)
		snprintf(text, size, "%s from %llu to %llu%s%s", info->expected,
			(unsigned long long)e->min, (unsigned long long)e->max, space, e->unit);
	else
		snprintf(text, size, "%s", info->expected);
}
