/* SPDX-License-Identifier: Apache-2.0 */

/* Puts and deletes queue keys, and converts the data of jobs; see keys.h. */

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/random.h>

#include <etcdserverpb/rpc.pb-c.h>
#include <ringpost/v1/admin.pb-c.h>

#include <base/util/alloc.h>
#include <base/util/assert.h>
#include <base/util/base64.h>
#include <catalog/definition.h>
#include <model/json.h>

#include "keys.h"

/** The most bytes to read from standard input, which is the upper bound of limits.message_bytes. */
#define VALUE_BYTES_MAX (64u << 20)
/** Text is sent as a JSON string unless base64 is shorter by more than this margin. */
#define ESCAPE_BYTES_MAX 4096

int queue_name_check(const char *queue)
{
	if (rp_queue_name_is_valid(span_of(bytes_of(queue))))
		return 0;
	return bad_usage("a queue name must have 1 to 255 bytes and no slash");
}

int headers_fill(json_t *headers, const struct options *o)
{
	for (uint32_t i = 0; i < o->header_count; i++) {
		char *text = rp_format("%s", o->headers[i]), *value = text;
		const char *name = strsep(&value, ":");
		int rc = 0;

		if (!json_object_get(headers, name))
			json_object_set_new(headers, name, json_array());
		if (!value || json_array_append_new(json_object_get(headers, name),
				      json_string(value + strspn(value, " "))) != 0)
			rc = bad_usage("--header: \"%s\" is not NAME:VALUE in UTF-8", name);
		free(text);
		if (rc != 0)
			return rc;
	}
	/* The node also gives a worker a list only for a repeated name. */
	for (void *i = json_object_iter(headers); i; i = json_object_iter_next(headers, i))
		if (json_array_size(json_object_iter_value(i)) == 1)
			json_object_iter_set(
				headers, i, json_array_get(json_object_iter_value(i), 0));
	return 0;
}

/* Writes the setting for --header, which has HEADERS_SETTING_BYTES of space. Returns 0 or 2. */
static int headers_format(char *at, const struct options *o)
{
	static const char slash[] = "\\u002f";
	const char *end = at + HEADERS_SETTING_BYTES - sizeof(slash);
	json_t *headers = json_object();
	int rc = headers_fill(headers, o);
	char *object = json_dumps(headers, JSON_COMPACT);
	const char *next = object;

	RP_ASSERT(object != NULL);
	at = stpcpy(at, ";headers=");
	/* A slash would end the segment. */
	for (; *next != '\0' && at < end; next++) {
		if (*next == '/')
			at = stpcpy(at, slash);
		else
			*at++ = *next;
	}
	*at = '\0';
	if (rc == 0 && *next != '\0')
		rc = bad_usage(
			"--header: the headers are too long; move large values into the data");
	free(object);
	json_decref(headers);
	return rc;
}

int settings_format(char text[SETTINGS_BYTES], const struct options *o)
{
	char *at = stpcpy(text, "/");

	if (strpbrk(o->group ?: "", "/;") || strpbrk(o->affinity ?: "", "/;"))
		return bad_usage(
			"--group and --affinity of a message or a task cannot contain / or ;");
	if (o->priority >= 0)
		at += sprintf(at, ";priority=%d", o->priority);
	if (o->delay_ms > 0)
		at += sprintf(at, ";delay_ms=%u", o->delay_ms);
	if (o->group)
		at = stpcpy(stpcpy(at, ";group="), o->group);
	if (o->affinity)
		at = stpcpy(stpcpy(at, ";affinity="), o->affinity);
	if (o->attempts > 0)
		at += sprintf(at, ";attempts=%u", o->attempts);
	if (o->keep_ns > 0)
		at += sprintf(at, ";keep_ms=%" PRIu64, (uint64_t)(o->keep_ns / RP_NS_PER_MS));
	if (o->header_count > 0)
		return headers_format(at, o);
	if (at == text + 1)
		text[0] = '\0';
	return 0;
}

void uuid_make(char text[RP_UUID_TEXT_BYTES + 1])
{
	uint8_t uuid[RP_UUID_BYTES];
	ssize_t length = getrandom(uuid, sizeof(uuid), 0);

	RP_ASSERT(length == sizeof(uuid));
	/* RFC 9562, 5.4: version 4. */
	uuid[6] = (uuid[6] & 0x0f) | 0x40;
	uuid[8] = (uuid[8] & 0x3f) | 0x80;
	rp_uuid_format(uuid, text);
	text[RP_UUID_TEXT_BYTES] = '\0';
}

int key_put(struct client *c, const char *key, ProtobufCBinaryData value)
{
	Etcdserverpb__PutRequest q = ETCDSERVERPB__PUT_REQUEST__INIT;
	struct response a;
	int rc;

	q.key = bytes_of(key);
	q.value = value;
	rc = call(c, KV_PUT, &q.base, &a);
	free(a.data);
	return rc;
}

int64_t key_delete(struct client *c, ProtobufCBinaryData key)
{
	Etcdserverpb__DeleteRangeRequest q = ETCDSERVERPB__DELETE_RANGE_REQUEST__INIT;
	Etcdserverpb__DeleteRangeResponse *r;
	int64_t deleted;

	q.key = key;
	r = call_unpack(c, KV_DELETE, &q.base, &etcdserverpb__delete_range_response__descriptor);
	deleted = r ? r->deleted : -1;
	etcdserverpb__delete_range_response__free_unpacked(r, NULL);
	return deleted;
}

int value_read(const struct options *o, struct rp_bytebuf *value)
{
	char chunk[65536];
	size_t length;

	if (o->argc > 1)
		rp_gateway_append(value, o->argv[1], strlen(o->argv[1]));
	while (o->argc == 1 && value->length <= VALUE_BYTES_MAX &&
		(length = fread(chunk, 1, sizeof(chunk), stdin)))
		rp_gateway_append(value, chunk, length);
	if (!ferror(stdin) && !value->bad && value->length <= VALUE_BYTES_MAX)
		return 0;
	fprintf(stderr, "ringpostctl: cannot read the value from standard input: %s\n",
		strerror(ferror(stdin) ? errno : EFBIG));
	return 1;
}

char *data_encode(struct rp_span data)
{
	size_t as_text = rp_json_string_size(data), as_base64 = rp_base64_size(data.length);
	bool is_text = as_text > 0 && as_text <= as_base64 + ESCAPE_BYTES_MAX;
	char *member = malloc((is_text ? as_text + RP_JSON_SLACK_BYTES : as_base64) +
			      sizeof("\"data_base64\":\"\""));
	uint8_t *at;

	RP_ASSERT(member != NULL);
	at = (uint8_t *)stpcpy(member, is_text ? "\"data\":" : "\"data_base64\":\"");
	at = is_text ? rp_json_string_write(at, data) : rp_base64_encode(at, data);
	strcpy((char *)at, is_text ? "" : "\"");
	return member;
}

ProtobufCBinaryData data_decode(struct rp_data_member member, struct rp_span otherwise)
{
	uint8_t *data = malloc(member.text.length + otherwise.length + 1);
	ssize_t length = -1;

	RP_ASSERT(data != NULL);
	if (rp_json_is(member.text, '"'))
		length = (ssize_t)rp_json_string_read(data, member.text.length, member.text);
	else if (member.text.length > 0)
		length = (ssize_t)rp_json_compact(data, member.text);
	if (member.is_base64)
		length = rp_base64_decode(data, (struct rp_span){data, (size_t)length});
	if (length < 0 && otherwise.length > 0)
		memcpy(data, otherwise.data, otherwise.length);
	return (ProtobufCBinaryData){
		.data = data, .len = length < 0 ? otherwise.length : (size_t)length};
}

/* Returns 1 if a key exists, 0 if not, and -1 if unknown. A user may lack the right to ask. */
static int key_count(struct client *c, const char *key)
{
	Etcdserverpb__RangeRequest q = ETCDSERVERPB__RANGE_REQUEST__INIT;
	Etcdserverpb__RangeResponse *r = NULL;
	struct response a;
	int count;

	q.key = bytes_of(key);
	call_silently(c, KV_RANGE, &q.base, &a);
	if (!a.failed)
		r = etcdserverpb__range_response__unpack(NULL, a.length, a.data);
	count = r ? r->n_kvs > 0 : -1;
	etcdserverpb__range_response__free_unpacked(r, NULL);
	free(a.data);
	return count;
}

/* Returns true if the node routes a queue. Its record may not have arrived yet. */
static bool has_route(struct client *c, const char *queue)
{
	Ringpost__V1__RouteRequest q = RINGPOST__V1__ROUTE_REQUEST__INIT;
	Ringpost__V1__RouteReply *r = NULL;
	struct response a;
	bool found;

	q.queue = (char *)queue;
	call_silently(c, "/ringpost.v1.Admin/Route", &q.base, &a);
	if (!a.failed)
		r = ringpost__v1__route_reply__unpack(NULL, a.length, a.data);
	found = r && r->dispatcher;
	ringpost__v1__route_reply__free_unpacked(r, NULL);
	free(a.data);
	return found;
}

bool queue_is_unused(struct client *c, const char *queue)
{
	char record[KEY_BYTES];

	snprintf(record, sizeof(record), "/q/%s", queue);
	return key_count(c, record) == 0 && !has_route(c, queue);
}

bool queue_is_unknown(struct client *c, const char *queue)
{
	char definition[RP_DEFINITION_KEY_BYTES];

	rp_definition_key_format(definition, rp_span_of(queue));
	return queue_is_unused(c, queue) && key_count(c, definition) <= 0;
}
