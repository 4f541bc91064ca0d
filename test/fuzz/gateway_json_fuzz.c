/* SPDX-License-Identifier: Apache-2.0 */
/*
 * Fuzzes the conversion between JSON and protobuf. The first byte selects an etcd message type. The
 * remaining bytes are parsed as JSON if possible, and as protobuf otherwise.
 */
#include <stdlib.h>

#include <base/util/units.h>
#include <etcdserverpb/rpc.pb-c.h>

#include <api/gateway/json.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static const ProtobufCMessageDescriptor *const messages[] = {
	&etcdserverpb__txn_request__descriptor,
	&etcdserverpb__watch_request__descriptor,
	&etcdserverpb__range_request__descriptor,
	&etcdserverpb__txn_response__descriptor,
	&etcdserverpb__watch_response__descriptor,
	&etcdserverpb__status_response__descriptor,
};

/* Returns the JSON of a message as a tree, or NULL if the bytes are not such a message. */
static json_t *json_of(const ProtobufCMessageDescriptor *d, const uint8_t *data, size_t length)
{
	struct rp_bytebuf text = {0};
	json_t *json = NULL;

	if (rp_gateway_json_out(&text, d, data, length, NULL, SIZE_MAX) == 0) {
		json = json_loadb((const char *)text.data, text.length, JSON_ALLOW_NUL, NULL);
		if (!json)
			abort();
	}
	rp_bytebuf_free(&text);
	return json;
}

/* Checks that the bytes converted from JSON are a valid message and survive a round trip. */
static void check(const ProtobufCMessageDescriptor *d, const struct rp_bytebuf *bytes)
{
	json_t *json = json_of(d, bytes->data, bytes->length);
	ProtobufCMessage *m = protobuf_c_message_unpack(d, NULL, bytes->length, bytes->data);
	struct rp_bytebuf again = {0};
	const char *why;
	json_t *second;

	if (!json || !m || !rp_gateway_json_in(&again, d, json, &why))
		abort();
	second = json_of(d, again.data, again.length);
	if (!second || !json_equal(json, second))
		abort();
	json_decref(second);
	json_decref(json);
	rp_bytebuf_free(&again);
	protobuf_c_message_free_unpacked(m, NULL);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const ProtobufCMessageDescriptor *d;
	struct rp_bytebuf bytes = {0};
	json_error_t error;
	const char *why;
	json_t *json;

	if (size == 0)
		return 0;
	d = messages[data[0] % RP_ARRAY_SIZE(messages)];
	json = json_loadb((const char *)data + 1, size - 1,
		JSON_DISABLE_EOF_CHECK | JSON_DECODE_ANY | JSON_ALLOW_NUL, &error);
	if (!json)
		json_decref(json_of(d, data + 1, size - 1));
	else if (rp_gateway_json_in(&bytes, d, json, &why))
		check(d, &bytes);
	json_decref(json);
	rp_bytebuf_free(&bytes);
	return 0;
}
