/* SPDX-License-Identifier: Apache-2.0 */

/* Recognizes and validates the JSON envelope that turns a put into a job (envelope.h). */

#include <string.h>

#include <model/envelope.h>
#include <model/json.h>
#include <model/key.h>

enum member {
	V,
	TTL,
	REPLY_TO,
	MAX_BYTES,
	PRIORITY,
	DELAY,
	GROUP,
	AFFINITY,
	FAIL_FAST,
	WAIT,
	IDEMPOTENT,
	NEED,
	HEADERS,
	DATA,
	BASE64
};

static const char *const member_names[] = {"v", "ttl_ms", "reply_to", "max_bytes", "priority",
	"delay_ms", "group", "affinity", "fail_fast", "wait", "idempotent", "need", "headers",
	"data", "data_base64"};

static bool contains(struct rp_span value, const char *text)
{
	return memmem(value.data, value.length, text, strlen(text)) != NULL;
}

bool rp_envelope_is_possible(struct rp_span value)
{
	size_t i = 0;

	while (i < value.length && (value.data[i] == ' ' || value.data[i] == '\t' ||
					   value.data[i] == '\n' || value.data[i] == '\r'))
		i++;
	return i < value.length && value.data[i] == '{' &&
	       (contains(value, "\"ttl_ms\"") || contains(value, "\\u00"));
}

/* Returns false if a member is present and is not a whole number from `min` to `max`. */
static bool read_number(struct rp_span v, uint64_t min, uint64_t max, uint64_t *out)
{
	return v.length == 0 || (rp_json_unsigned(v, out) && *out >= min && *out <= max);
}

/* Returns false if a member is present and is not a boolean. */
static bool read_boolean(struct rp_span v, bool *out)
{
	*out = rp_json_is(v, 't');
	return v.length == 0 || *out || rp_json_is(v, 'f');
}

/* Decodes a string of which `size` bytes are kept. Any other value yields an empty span. */
static struct rp_span read_string(struct rp_span v, uint8_t *out, size_t size)
{
	return (struct rp_span){out, rp_json_is(v, '"') ? rp_json_string_read(out, size, v) : 0};
}

/*
 * Returns true if `s` can appear in a consumer record, which uses commas and semicolons as
 * separators.
 */
static bool is_capability(struct rp_span s)
{
	for (size_t i = 0; i < s.length; i++) {
		if (s.data[i] == ',' || s.data[i] == ';' || s.data[i] <= ' ')
			return false;
	}
	return s.length > 0;
}

/* Returns an error text or NULL. */
static const char *read_need(struct rp_envelope *e, struct rp_span list)
{
	size_t bytes = 0;

	if (list.length == 0)
		return NULL;
	if (!rp_json_is(list, '['))
		return "job envelope: need: expected a list of strings";
	for (struct rp_span item; (item = rp_json_next(&list)).length > 0;) {
		struct rp_span s =
			read_string(item, e->need_bytes + bytes, sizeof(e->need_bytes) - bytes);

		if (e->need_count == RP_PROCESS_NEEDS_MAX)
			return "job envelope: need: more than 16 capabilities";
		if (!is_capability(s))
			return "job envelope: need: a capability must be a string without spaces, "
			       "commas or semicolons";
		bytes += s.length;
		if (bytes > RP_PROCESS_NEED_BYTES_MAX)
			return "job envelope: need: the capabilities exceed 255 bytes in total";
		e->need[e->need_count++] = s;
	}
	return NULL;
}

/* Returns false if a member is present and is not a valid group or affinity key. */
static bool read_name(
	struct rp_envelope *e, enum rp_attribute which, struct rp_span v, uint8_t *out)
{
	return v.length == 0 || !rp_attribute_set(&e->attributes, which,
					read_string(v, out, RP_ATTRIBUTE_BYTES_MAX + 1));
}

/* Returns an error text or NULL. */
static const char *read_members(struct rp_envelope *e, const struct rp_span *m)
{
	uint64_t version, priority = 0, delay_ms = 0;

	if (!read_number(m[V], 1, UINT64_MAX, &version))
		return "job envelope: v: expected a whole number, 1 or more";
	if (!read_number(m[TTL], 1, RP_ENVELOPE_TTL_MS_MAX, &e->ttl_ms))
		return "job envelope: ttl_ms: out of range; expected a whole number of "
		       "milliseconds, from 1 to 2^40";
	e->reply_to = read_string(m[REPLY_TO], e->reply_to_bytes, sizeof(e->reply_to_bytes));
	if (e->has_reply_to && !rp_queue_name_is_valid(e->reply_to))
		return "job envelope: reply_to: expected a queue name, 1 to 255 bytes "
		       "without a slash";
	if (!read_number(m[MAX_BYTES], 1, INT64_MAX, &e->max_bytes))
		return "job envelope: max_bytes: expected a whole number, 1 or more";
	if (!read_number(m[PRIORITY], 0, RP_PROCESS_PRIORITY_MAX, &priority))
		return "job envelope: priority: expected a whole number from 0 to 9";
	if (!read_number(m[DELAY], 0, UINT32_MAX, &delay_ms))
		return "job envelope: delay_ms: expected a whole number of milliseconds below 2^32";
	if (!read_name(e, RP_ATTRIBUTE_GROUP, m[GROUP], e->group_bytes))
		return "job envelope: group: expected a string of 1 to 255 bytes";
	if (!read_name(e, RP_ATTRIBUTE_AFFINITY, m[AFFINITY], e->affinity_bytes))
		return "job envelope: affinity: expected a string of 1 to 255 bytes";
	if (!read_boolean(m[FAIL_FAST], &e->fail_fast))
		return "job envelope: fail_fast: expected true or false";
	if (!read_boolean(m[WAIT], &e->wait))
		return "job envelope: wait: expected true or false";
	if (!read_boolean(m[IDEMPOTENT], &e->idempotent))
		return "job envelope: idempotent: expected true or false";
	e->attributes.delay_ms = (uint32_t)delay_ms;
	e->attributes.priority = (uint8_t)priority;
	e->attributes.has_priority = m[PRIORITY].length > 0;
	e->headers = m[HEADERS];
	e->data = rp_data_member_of(m[DATA], m[BASE64]);
	return read_need(e, m[NEED]);
}

enum rp_envelope_kind rp_envelope_parse(
	struct rp_envelope *out, struct rp_span value, const char **why)
{
	struct rp_span m[RP_ARRAY_SIZE(member_names)];
	struct rp_json_summary summary;

	*why = NULL;
	if (!rp_envelope_is_possible(value) ||
		!rp_json_scan(value, member_names, RP_ARRAY_SIZE(m), m, &summary) ||
		m[TTL].length == 0 || m[V].length == 0 || m[V].data[0] < '1' || m[V].data[0] > '9')
		return RP_ENVELOPE_NONE;
	*out = (struct rp_envelope){.has_reply_to = m[REPLY_TO].length > 0};
	if (summary.repeated)
		*why = "job envelope: a field name appears twice";
	else if (summary.depth > RP_ENVELOPE_DEPTH_MAX)
		*why = "job envelope: the JSON is nested more than 64 levels deep";
	else
		*why = read_members(out, m);
	return *why ? RP_ENVELOPE_BAD : RP_ENVELOPE_OK;
}
