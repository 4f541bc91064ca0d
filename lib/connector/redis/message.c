/* SPDX-License-Identifier: Apache-2.0 */

/* Parses and formats msgbus messages with jansson (see message.h). */

#include <connector/redis/message.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>

#include <jansson.h>
#include <mbedtls/base64.h>

#include <base/util/assert.h>

/** A larger expiration would overflow in milliseconds, and counts as unlimited. */
#define EXPIRATION_MAX_S (INT64_MAX / 4000)

static void *alloc(size_t size)
{
	void *p = calloc(1, size);

	RP_ASSERT(p != NULL);
	return p;
}

static char *text_new(const char *text, size_t length)
{
	char *copy = alloc(length + 1);

	memcpy(copy, text, length);
	return copy;
}

void rp_msgbus_text_set(char **field, const char *text)
{
	char *copy = text_new(text, strlen(text));

	free(*field);
	*field = copy;
}

struct rp_msgbus_message *rp_msgbus_message_new(void)
{
	struct rp_msgbus_message *m = alloc(sizeof(*m));
	char **texts[] = {&m->id, &m->command, &m->data, &m->tag, &m->reply, &m->schema, &m->error};

	m->version = 1;
	for (size_t i = 0; i < RP_ARRAY_SIZE(texts); i++)
		*texts[i] = text_new("", 0);
	return m;
}

void rp_msgbus_message_free(struct rp_msgbus_message *m)
{
	if (!m)
		return;
	free(m->id);
	free(m->command);
	free(m->data);
	free(m->tag);
	free(m->destinations);
	free(m->reply);
	free(m->schema);
	free(m->error);
	json_decref(m->rest);
	free(m);
}

struct rp_msgbus_message *rp_msgbus_message_copy(const struct rp_msgbus_message *m)
{
	struct rp_msgbus_message *c = alloc(sizeof(*c));

	*c = *m;
	c->id = text_new(m->id, strlen(m->id));
	c->command = text_new(m->command, strlen(m->command));
	c->data = text_new(m->data, strlen(m->data));
	c->tag = text_new(m->tag, strlen(m->tag));
	c->reply = text_new(m->reply, strlen(m->reply));
	c->schema = text_new(m->schema, strlen(m->schema));
	c->error = text_new(m->error, strlen(m->error));
	c->destinations = alloc((m->destination_count + 1) * sizeof(uint32_t));
	if (m->destination_count)
		memcpy(c->destinations, m->destinations, m->destination_count * sizeof(uint32_t));
	c->rest = m->rest ? json_deep_copy(m->rest) : NULL;
	return c;
}

void rp_msgbus_message_set_destination(struct rp_msgbus_message *m, uint32_t destination)
{
	free(m->destinations);
	m->destinations = alloc(sizeof(uint32_t));
	m->destinations[0] = destination;
	m->destination_count = 1;
}

void rp_msgbus_message_set_data(struct rp_msgbus_message *m, struct rp_span bytes)
{
	size_t size = (bytes.length + 2) / 3 * 4 + 1, length;
	char *text = alloc(size);

	if (bytes.length > 0)
		RP_ASSERT(mbedtls_base64_encode((unsigned char *)text, size, &length, bytes.data,
				  bytes.length) == 0);
	free(m->data);
	m->data = text;
}

uint8_t *rp_msgbus_message_data(const struct rp_msgbus_message *m, size_t *length)
{
	size_t n = strlen(m->data), size = n / 4 * 3 + 4;
	uint8_t *bytes = alloc(size);

	*length = 0;
	if (n == 0 ||
		mbedtls_base64_decode(bytes, size, length, (const unsigned char *)m->data, n) == 0)
		return bytes;
	free(bytes);
	return NULL;
}

/* ---- JSON ---- */

/* Moves a string field out of the object. Sets *bad if the field has another type. */
static void read_string(json_t *o, const char *name, char **field, bool *bad)
{
	json_t *v = json_object_get(o, name);

	if (json_is_string(v)) {
		free(*field);
		*field = text_new(json_string_value(v), json_string_length(v));
	} else if (v && !json_is_null(v)) {
		*bad = true;
	}
	json_object_del(o, name);
}

static void read_number(json_t *o, const char *name, int64_t *field, bool *bad)
{
	json_t *v = json_object_get(o, name);

	if (json_is_integer(v))
		*field = json_integer_value(v);
	else if (json_is_real(v) && json_real_value(v) > -9e15 && json_real_value(v) < 9e15)
		*field = (int64_t)json_real_value(v);
	else if (v && !json_is_null(v))
		*bad = true;
	json_object_del(o, name);
}

static bool is_u32(const json_t *v)
{
	return json_is_integer(v) && json_integer_value(v) >= 0 &&
	       json_integer_value(v) <= UINT32_MAX;
}

static void read_destinations(json_t *o, struct rp_msgbus_message *m, bool *bad)
{
	json_t *list = json_object_get(o, "dst"), *v;
	size_t i;

	if (json_is_array(list)) {
		m->destinations = alloc((json_array_size(list) + 1) * sizeof(uint32_t));
		json_array_foreach(list, i, v)
		{
			*bad |= !is_u32(v);
			m->destinations[m->destination_count++] =
				is_u32(v) ? (uint32_t)json_integer_value(v) : 0;
		}
	} else if (list && !json_is_null(list)) {
		*bad = true;
	}
	json_object_del(o, "dst");
}

struct rp_msgbus_message *rp_msgbus_message_parse(struct rp_span json)
{
	json_t *o = json_loadb((const char *)json.data, json.length, 0, NULL);
	struct rp_msgbus_message *m;
	int64_t source = 0;
	bool bad = false;

	if (!json_is_object(o)) {
		json_decref(o);
		return NULL;
	}
	m = rp_msgbus_message_new();
	read_number(o, "ver", &m->version, &bad);
	read_string(o, "uid", &m->id, &bad);
	read_string(o, "cmd", &m->command, &bad);
	read_number(o, "exp", &m->expiration, &bad);
	read_number(o, "try", &m->retry, &bad);
	read_string(o, "dat", &m->data, &bad);
	read_string(o, "tag", &m->tag, &bad);
	read_number(o, "src", &source, &bad);
	read_destinations(o, m, &bad);
	read_string(o, "ret", &m->reply, &bad);
	read_string(o, "shm", &m->schema, &bad);
	read_number(o, "now", &m->now, &bad);
	read_string(o, "err", &m->error, &bad);
	m->source = (uint32_t)source;
	if (json_object_size(o) > 0)
		m->rest = o;
	else
		json_decref(o);
	if (!bad && source >= 0 && source <= UINT32_MAX)
		return m;
	rp_msgbus_message_free(m);
	return NULL;
}

char *rp_msgbus_message_format(const struct rp_msgbus_message *m, size_t *length)
{
	json_t *destinations = json_array(), *o;
	char *text;

	for (uint32_t i = 0; i < m->destination_count; i++)
		json_array_append_new(destinations, json_integer(m->destinations[i]));
	o = json_pack("{s:I, s:s, s:s, s:I, s:I, s:s, s:s, s:I, s:o, s:s, s:s, s:I, s:s}", "ver",
		(json_int_t)m->version, "uid", m->id, "cmd", m->command, "exp",
		(json_int_t)m->expiration, "try", (json_int_t)m->retry, "dat", m->data, "tag",
		m->tag, "src", (json_int_t)m->source, "dst", destinations, "ret", m->reply, "shm",
		m->schema, "now", (json_int_t)m->now, "err", m->error);
	if (o && m->rest)
		json_object_update_missing(o, m->rest);
	text = o ? json_dumps(o, JSON_COMPACT) : NULL;
	json_decref(o);
	if (length)
		*length = text ? strlen(text) : 0;
	return text;
}

/* ---- expiry ---- */

bool rp_msgbus_message_ttl(const struct rp_msgbus_message *m, uint64_t wall_ms, uint64_t *ttl_ms)
{
	int64_t life_ms, spent_ms = 0;

	*ttl_ms = 0;
	if (m->expiration <= 0 || m->expiration > EXPIRATION_MAX_S)
		return false;
	life_ms = m->expiration * 1000;
	/* A creation time in the future counts as an age of zero. */
	if (m->now > 0 && m->now <= EXPIRATION_MAX_S)
		spent_ms = RP_MAX((int64_t)wall_ms - m->now * 1000, 0);
	*ttl_ms = spent_ms < life_ms ? (uint64_t)(life_ms - spent_ms) : 0;
	return true;
}

/* ---- ids ---- */

void rp_msgbus_id_format(const uint8_t random[RP_UUID_BYTES], char id[RP_MSGBUS_ID_SIZE])
{
	static const char digits[] = "0123456789abcdef";
	char *at = id;

	for (unsigned i = 0; i < RP_UUID_BYTES; i++) {
		uint8_t b = random[i];

		if (i == 6)
			b = 0x40 | (b & 0x0f);
		if (i == 8)
			b = 0x80 | (b & 0x3f);
		if (i == 4 || i == 6 || i == 8 || i == 10)
			*at++ = '-';
		*at++ = digits[b >> 4];
		*at++ = digits[b & 15];
	}
	*at = '\0';
}

void rp_msgbus_id_new(char id[RP_MSGBUS_ID_SIZE])
{
	uint8_t random[RP_UUID_BYTES];

	while (getrandom(random, sizeof(random), 0) != (ssize_t)sizeof(random))
		;
	rp_msgbus_id_format(random, id);
}

/* ---- command names ---- */

bool rp_msgbus_command_valid(struct rp_span command)
{
	static const char *const reserved[] = {"system.", "backlog.", "sender.", "held."};

	for (size_t i = 0; i < RP_ARRAY_SIZE(reserved); i++) {
		size_t length = strlen(reserved[i]);

		if (command.length >= length && memcmp(command.data, reserved[i], length) == 0)
			return false;
	}
	return command.length > 0 && !memchr(command.data, 0, command.length);
}
